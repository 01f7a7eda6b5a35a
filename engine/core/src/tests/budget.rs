//! The budget of a command.

use super::*;
use dovetail_base::budget::OverBudget;

/// An engine with small limits, and a client.
fn rig(steps: u64, memory: u64) -> (Rig, usize) {
    let mut rig = Rig::new();
    let client = rig.connect();
    let limits = format!("CONFIG SET command-max-steps {steps} command-max-memory {memory}");
    assert_eq!(rig.run(client, &[&limits]), "+OK\r\n");
    (rig, client)
}

fn error(over: OverBudget) -> String {
    format!("-{over}\r\n")
}

/// `start`, followed by `words` `times` times.
fn repeated(start: &str, words: &str, times: usize) -> String {
    format!("{start}{}", format!(" {words}").repeat(times))
}

#[test]
fn a_read_that_repeats_a_value_gets_an_error_and_keeps_its_connection() {
    let text = "x".repeat(1000);
    for request in [
        repeated("MGET", "k", 100),
        repeated("HMGET h", "f", 100),
        repeated("SORT_RO l BY nosort", "GET #", 100),
        "SRANDMEMBER s -100".to_owned(),
        "HRANDFIELD h -100000 WITHVALUES".to_owned(),
    ] {
        for (steps, memory, over) in [
            (0, 20_000, OverBudget::Memory),
            (2000, 0, OverBudget::Steps),
        ] {
            let (mut rig, client) = rig(steps, memory);
            for write in ["SET k", "HSET h f", "RPUSH l", "SADD s"] {
                rig.run(client, &[&format!("{write} {text}")]);
            }
            let replies = rig.run(client, &["EXISTS k", &request, "STRLEN k"]);
            let expected = format!(":1\r\n{}:1000\r\n", error(over));
            assert_eq!(replies, expected, "{request:.20}");
        }
    }
}

#[test]
fn a_read_may_show_each_of_its_values_whatever_the_limits() {
    let (mut rig, client) = rig(10, 100);
    let text = "x".repeat(1000);
    let keys: Vec<_> = (0..50).map(|n| format!("k{n}")).collect();
    for key in &keys {
        rig.run(
            client,
            &[&format!("SET {key} {text}"), &format!("RPUSH l {text}")],
        );
    }
    let expected = format!("*50\r\n{}", format!("$1000\r\n{text}\r\n").repeat(50));
    let mget = format!("MGET {}", keys.join(" "));
    for read in [&mget, "LRANGE l 0 -1", "SORT_RO l ALPHA"] {
        assert_eq!(rig.run(client, &[read]), expected, "{read:.20}");
    }
}

#[test]
fn each_read_of_a_pipeline_a_transaction_or_a_script_has_a_budget_of_its_own() {
    let (mut rig, client) = rig(0, 20_000);
    rig.run(client, &[&format!("SET k {}", "x".repeat(1000))]);
    let fits = repeated("MGET", "k", 15);
    let exceeds = repeated("MGET", "k", 100);
    let one = rig.run(client, &[&fits]);
    assert_eq!(rig.run(client, &[fits.as_str(); 3]), one.repeat(3));

    let refused = error(OverBudget::Memory);
    assert_eq!(
        rig.run(client, &["MULTI", &fits, &exceeds, &fits, "EXEC"]),
        format!(
            "+OK\r\n{}*3\r\n{one}{refused}{one}",
            "+QUEUED\r\n".repeat(3)
        )
    );
    let script = repeated(
        "EVAL \"return redis.pcall('mget', unpack(KEYS))\" 100",
        "k",
        100,
    );
    assert_eq!(rig.run(client, &[&script]), refused);
}

#[test]
fn a_usual_pattern_may_read_any_number_of_keys() {
    let (mut rig, client) = rig(100, 0);
    for number in 0..200 {
        let request = format!("SET shop:production:cache:views:products:{number}:fragment 1");
        rig.run(client, &[&request]);
    }
    rig.run(client, &["SET Typo 1"]);
    assert_eq!(
        rig.run(client, &["KEYS *[^a-z0-9:]*"]),
        "*1\r\n$4\r\nTypo\r\n"
    );
}

#[test]
fn a_large_operand_that_is_named_twice_differs_from_another_of_its_size() {
    let mut rig = Rig::new();
    let client = rig.connect();
    for (key, numbers) in [("a", 0..300), ("b", 1..301)] {
        let members: String = numbers.map(|nth| format!(" m{nth}")).collect();
        rig.run(client, &[&format!("SADD {key}{members}")]);
        rig.run(client, &[&format!("ZUNIONSTORE z{key} 1 {key}")]);
    }

    for (request, count) in [
        ("SINTERCARD 2 a a", 300),
        ("SINTERCARD 3 a a b", 299),
        ("SDIFFCARD 3 a b a", 0),
        ("SDIFFCARD 3 a b b", 1),
        ("SDIFFSTORE out a b a", 0),
        ("SDIFFSTORE out a b b", 1),
        ("ZDIFFSTORE out 3 za zb za", 0),
        ("ZDIFFSTORE out 3 za zb zb", 1),
    ] {
        let reply = rig.run(client, &[request]);
        assert_eq!(reply, format!(":{count}\r\n"), "{request}");
    }
}
