//! Tests of the model that `eviction` derives from a recording.

use super::*;

/// A file from `record` that has left out so many keys. The `commands` are ten seconds apart unless a comma joins them.
/// Then `entries` other keys are refilled.
fn file(left_out: u32, entries: usize, commands: &str) -> String {
    let others = (0..entries).map(|key| {
        let key = format!("page:{key}");
        format!("GET {key},SET {key} v EX 3600,MGET {key} {key} {key}")
    });
    let mut text = format!(
        r#"1.000000 [0 recorder] "ECHO" "{{\"start\":{{\"left_out\":{left_out},\"databases\":[0]}}}}""#
    ) + "\n";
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

/// Adds an end mark with the server's count of `misses`.
fn derived(text: &str, misses: Option<u64>) -> Result<Application> {
    let totals = Totals {
        misses,
        ..Totals::default()
    };
    let mark = serde_json::to_string(&Mark::End(totals))?;
    let text = format!("{text}9999.000000 [0 recorder] \"ECHO\" {mark:?}\n");
    derive(text.as_bytes(), REQUESTS, &[])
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
}

#[test]
fn user_decides_which_keys_are_entries_and_all_others_are_protected() {
    let checks = Vec::from_iter((0..20).map(|token| format!("GET revoked:{token}"))).join(",");
    #[rustfmt::skip]
    let cases = [
        (0, "GET revoked:1,SET revoked:1 v EX 3600", "page:*", OtherKeys::WithTtl, "Check Store"),
        (0, "SET revoked:1 v;EXPIRE revoked:1 99999", "page:*", OtherKeys::WithTtl, "Check Store Check Store"),
        (0, "SETEX page:a 99999 v,RENAME page:a token", "page:*", OtherKeys::WithTtl, "Refill Read"),
        (0, &checks, "page:*", OtherKeys::Unseen, "Read"),
        (0, "LPUSH orders 1", "page:*", OtherKeys::WithoutTtl, "Check Store"),
        (0, "SET home v;GET home", "page:*,home", OtherKeys::None, "Refill Lookup"),
        (9, "LPUSH orders 1", "page:*", OtherKeys::Unseen, "Check Store"),
        (9, "SET home v", "*", OtherKeys::None, "Refill"),
    ];
    for (left_out, commands, evictable, other_keys, expected) in cases {
        let evictable = Vec::from_iter(evictable.split(','));
        let application = derive(
            file(left_out, 20, commands).as_bytes(),
            REQUESTS,
            &evictable,
        )
        .unwrap();
        assert_eq!(application.other_keys, Some(other_keys), "{commands}");
        assert_eq!(actions(&application, 0), expected, "{commands}");
    }

    let text = file(0, 20, "PING");
    assert_eq!(derived(&text, None).unwrap().other_keys, None);
    assert!(derive(text.as_bytes(), REQUESTS, &["page:*", "pgae:*"]).is_err());
}

#[test]
fn keys_beyond_the_replayed_part_and_large_keys_are_protected_too() {
    let late = file(0, 20, "PING") + "900.000000 [0 a] \"SETEX\" \"token\" \"60\" \"v\"\n";
    let large = r#"1,\"large_keys\":[{\"db\":0,\"name\":[98],\"bytes\":99000000,\"ttl_ms\":5}],"#;
    for text in [late, file(7, 20, "PING").replacen("7,", large, 1)] {
        let application = derive(text.as_bytes(), 50, &["page:*"]).unwrap();
        assert_eq!(application.other_keys, Some(OtherKeys::WithTtl));
        assert_eq!(application.cache_database, Some(CacheDatabase::Unused(1)));
        assert_eq!(application.families.len(), 2);
    }
}

#[test]
fn no_database_counts_as_unused_if_the_file_lacks_keys_and_their_databases() {
    let verdict = |left_out| {
        let text = file(left_out, 20, "PING").replace(r#",\"databases\":[0]"#, "");
        derive(text.as_bytes(), REQUESTS, &["page:*"])
    };
    assert_eq!(
        verdict(0).unwrap().cache_database,
        Some(CacheDatabase::Own(0))
    );
    let error = verdict(7).unwrap_err().to_string();
    assert!(error.contains("in which databases"), "{error}");
}

#[test]
fn policies_are_ranked_only_after_enough_reads() {
    let too_short = |passes: usize| {
        let pass = Vec::from_iter((0..100).map(|key| format!("GET page:{key}"))).join(",");
        let text = file(0, 100, "PING") + &file(0, 0, &vec![pass; passes].join(","));
        derive(text.as_bytes(), REQUESTS, &["*"]).unwrap().too_short
    };
    assert!(too_short(46).unwrap().contains("times as long"));
    assert_eq!(too_short(120), None);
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
    let caption = derive(text.as_bytes(), REQUESTS, &[]).unwrap().description;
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
