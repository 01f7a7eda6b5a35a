//! Tests of the model that `eviction` derives from a recording.

use super::*;

/// A file from `record` that has left out so many keys. The `commands` are ten seconds apart unless a comma joins them.
/// Then `entries` other keys are refilled.
fn file(left_out: u32, entries: usize, commands: &str) -> String {
    let others = (0..entries).map(|key| {
        let key = format!("page:{key}");
        format!("GET {key},SET {key} v EX 3600,MGET {key} {key} {key}")
    });
    let mut text =
        format!(r#"1.000000 [0 recorder] "ECHO" "{{\"start\":{{\"left_out\":{left_out}}}}}""#)
            + "\n";
    for (group, tens) in commands
        .split(';')
        .map(str::to_owned)
        .chain(others)
        .zip(1..)
    {
        for command in group.split(',') {
            let client = if command.starts_with("RESTORE") {
                RECORDER
            } else {
                "lua"
            };
            text += &format!(
                "{tens}0.000000 [0 {client}] \"{}\"\n",
                command.replace(' ', "\" \"")
            );
        }
    }
    text
}

fn derived(text: &str, misses: Option<u64>) -> Result<Application> {
    let totals = Totals {
        misses,
        ..Totals::default()
    };
    derive(text.as_bytes(), REQUESTS, Some(totals))
}

/// The actions on the key with this number.
fn actions(application: &Application, key: u32) -> String {
    let own = application.steps.iter().filter(|step| step.key == key);
    let name = |step: &Step| {
        format!("{:?}", step.action)
            .split('(')
            .take(1)
            .collect::<String>()
    };
    Vec::from_iter(own.map(name)).join(" ")
}

#[test]
fn only_what_the_application_recomputes_is_refilled() {
    #[rustfmt::skip]
    let cases = [
        (20, "GET home,SET home v;GET home", "Lookup Lookup"),
        (20, "GET home,SETEX home 5 v;GET home,SET home w", "Lookup Delete Lookup"),
        (20, "GET missing", "Read"),
        (20, "RESTORE home 15000 v;GET home", "Refill Lookup Delete"),
        (20, "RESTORE cart 0 v;GET cart,SET cart w", "Store Check Store"),
        (20, "RESTORE login 999999999 v;GET login", "Store Read"),
        (20, "SET version 1;GET version", "Check Store Read"),
        (20, "GET session,SET session a;GET session,SET session b", "Check Store Check Store"),
        (20, "LLEN queue,LPUSH queue job", "Check Store"),
        (0, "GET lock,SETEX lock 99 v;DEL lock", "Check Store Delete"),
    ];
    for (entries, commands, expected) in cases {
        let application = derived(&file(0, entries, commands), None).unwrap();
        assert_eq!(actions(&application, 0), expected, "{commands}");
    }
}

#[test]
fn idle_keys_stay_and_are_like_the_used_keys_of_their_family() {
    // The sessions have the TTL of the pages.
    let copies = (0..2000)
        .map(|key| format!("RESTORE session:{key} 3600000 v,RESTORE page:9{key} 3600000 v"));
    let commands = Vec::from_iter(copies).join(",") + ";GET session:0,SETEX session:0 3600 w";
    let application = derived(&file(0, 20, &commands), None).unwrap();

    let keys = application.working_set();
    assert_eq!((keys.permanent.len(), keys.entries.len()), (2000, 2020));
    assert_eq!(application.cache_database, CacheDatabase::Unused(1));
}

#[test]
fn key_that_was_not_copied_has_missed_only_if_the_server_says_so() {
    let text = file(1000, 30, "PING");
    assert_eq!(
        actions(&derived(&text, Some(30)).unwrap(), 0),
        "Lookup Lookup Lookup Lookup"
    );
    assert_eq!(
        actions(&derived(&text, Some(0)).unwrap(), 0),
        "Check Store Read Read Read"
    );

    let error = derived(&text, None).unwrap_err().to_string();
    assert!(error.starts_with("no verdict"), "{error}");
}

#[test]
fn compressed_copy_has_the_size_of_its_string() {
    let text = br#"1.000000 [0 recorder] "RESTORE" "k" "0" "\x00\xc3\x30\x57\x70rest""#;
    assert_eq!(
        bytes_saved_by_dump(&Line::parse(text).unwrap()),
        Some(6000 - 48)
    );
}

#[test]
fn caption_reports_a_missing_end_mark_and_missing_keys() {
    let text = file(7, 0, "SET job 1");
    let caption = derive(text.as_bytes(), REQUESTS, None).unwrap().description;
    assert!(
        caption.contains(TRUNCATED) && caption.contains("lacks 7"),
        "{caption}"
    );
    assert!(
        !derived(&text, None)
            .unwrap()
            .description
            .contains(TRUNCATED)
    );
}

#[test]
fn recording_that_cannot_be_followed_gets_no_verdict() {
    for commands in ["GET a", "SET a v;FLUSHALL"] {
        let error = derived(&file(0, 0, commands), None)
            .unwrap_err()
            .to_string();
        assert!(error.starts_with("no verdict"), "{error}");
    }
}
