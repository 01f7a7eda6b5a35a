//! Rewrites of large collections that clients keep changing.

use super::consumer::{envelope, replay};
use super::random::COLD;
use super::server::Server;
use dovetail_tests::sim::StoredRecord;

const ELEMENTS: usize = 1_500;
/// A rewrite that takes more writes than this counts as endless.
const WRITES_MAX: usize = 1_000;

/// With room for one batch only, each iteration takes one step.
fn slow_server(lines: &[&str]) -> Server {
    let slow = ["cdc-buffer-size 16kb", "cdc-interval-ms 0"];
    let mut server = Server::new(1, &[&slow, lines].concat());
    server.catch_up();
    server
}

/// Replaces `{}` by `number`, and `{v}` by a long value that contains it.
fn expand(template: &str, number: usize) -> String {
    let value = format!("{number:v>100}");
    template
        .replace("{}", &number.to_string())
        .replace("{v}", &value)
}

/// Creates collections in one iteration, so that no rewrite has begun before.
fn fill(server: &mut Server, templates: &[&str]) {
    let calls = templates.iter().map(|template| {
        let args = format!("'{}'", template.replace(' ', "','"));
        let args = args.replace("'{}'", "n").replace("'{v}'", "value");
        format!("redis.call({args}) ")
    });
    let script = format!(
        "for n = 1, {ELEMENTS} do local value = string.rep('v', 100 - #tostring(n)) .. n {} end",
        calls.collect::<String>()
    );
    let reply = server.call(&["EVAL", &script, "0"]);
    assert!(!reply.is_error(), "{reply:?}");
}

fn records_of(server: &Server, key: &str) -> Vec<StoredRecord> {
    let mut records = server.topic.records();
    records.retain(|record| *record.key.name == *key.as_bytes());
    records
}

fn is_complete(record: &StoredRecord) -> bool {
    envelope(record).is_some_and(|envelope| envelope["after"]["complete"] == true)
}

fn heads(records: &[StoredRecord]) -> usize {
    records.iter().filter(|record| record.key.part == 0).count()
}

/// Repeats `writes` in turn until `is_done`. Their numbers jump between both sides of the cursor.
fn write_until(server: &mut Server, writes: &[&str], is_done: impl Fn(&Server) -> bool) {
    for (count, write) in writes.iter().cycle().take(WRITES_MAX).enumerate() {
        server.say(&expand(write, 1 + count * 617 % (ELEMENTS - 200)));
        server.wait(1);
        if is_done(server) {
            return;
        }
    }
    panic!("the rewrite does not end during {writes:?}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_rewrite_ends_in_one_pass_while_clients_write() {
    let cases: [(&str, &[&str]); 6] = [
        (
            "HSET k {} {v}",
            &[
                "HSET k new{} {v}",
                "HDEL k {}",
                "HSET k {} x",
                "EXPIRE k 9{}",
            ],
        ),
        ("SADD k {v}", &["SADD k new{}", "SREM k {v}"]),
        (
            "ZADD k {} {v}",
            &[
                "ZINCRBY k 2000 {v}",
                "ZINCRBY k -2000 {v}",
                "ZPOPMIN k 2",
                "ZPOPMAX k 2",
            ],
        ),
        (
            "RPUSH k {v}",
            &[
                "LREM k 1 {v}",
                "LPUSH k a b c",
                "LSET k {} x",
                "LPOP k 2",
                "RPUSH k a b",
                "LREM k -2 a",
                "RPOP k",
            ],
        ),
        (
            "XADD k {} f {v}",
            &["XADD k MAXLEN 1490 * f {v}", "XDEL k {}"],
        ),
        ("ARRING k 1500 {v}", &["ARRING k 1500 a b", "ARSET k {} x"]),
    ];

    for lines in [&[][..], &COLD] {
        for (template, writes) in cases {
            let mut server = slow_server(lines);
            fill(&mut server, &[template]);
            write_until(&mut server, writes, |server| {
                let records = records_of(server, "k");
                records.iter().rev().take(4).any(is_complete)
            });

            // A copy would need a second head, or would keep the changes back until it is published.
            let records = records_of(&server, "k");
            let pass = records.split(is_complete).next().unwrap();
            assert_eq!(heads(pass), 1, "{template} {lines:?}");
            let mut envelopes = pass.iter().filter_map(envelope);
            let time_of_head = envelopes.next().unwrap()["source"]["ts_ms"].clone();
            assert!(
                envelopes.any(|envelope| envelope["source"]["ts_ms"] != time_of_head),
                "no change was published during the pass: {template} {lines:?}"
            );
            server.verify().unwrap();
        }
    }
}

/// Each write keeps the length, so a consumer that has too few or too many elements has not seen a real value.
#[test]
fn a_complete_value_is_one_that_the_key_has_had() {
    let mut server = slow_server(&[]);
    fill(&mut server, &["RPUSH k {v}"]);
    write_until(&mut server, &["LMOVE k k RIGHT LEFT"], |server| {
        records_of(server, "k").iter().any(is_complete)
    });

    let records = records_of(&server, "k");
    let end = records.iter().position(is_complete).unwrap();
    let copy = replay(&records[..=end]);
    assert_eq!(copy.0[&(0, b"k".to_vec())].elements.len(), ELEMENTS);
}

/// Each case adds one element with each write, so a complete value has a length that the test can check.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_collection_becomes_complete_while_changes_without_a_description_keep_coming() {
    let cases = [
        ("RPUSH k {v}", "LINSERT k BEFORE {v} new{}"),
        ("SADD k {v}", "SUNIONSTORE k k extra"),
        ("ZADD k {} {v}", "ZUNIONSTORE k 2 k extra"),
    ];

    for lines in [&[][..], &COLD] {
        for (template, write) in cases {
            let mut server = slow_server(lines);
            fill(&mut server, &[template, "SADD other {v}"]);

            // The number of elements that the key had when its latest head was published.
            let (mut head_count, mut len_at_head) = (0, 0);
            let is_completed = (1..WRITES_MAX).any(|count| {
                server.say(&format!("SADD extra {count}"));
                // Outside a script, a union of cold pages runs in slices, and the first pass would end meanwhile.
                let write = expand(write, count);
                server.say(&format!("EVAL return(redis.call(unpack(ARGV))) 0 {write}"));
                server.wait(1);
                let records = records_of(&server, "k");
                let is_completed = records.iter().any(is_complete);
                if !is_completed && heads(&records) > head_count {
                    (head_count, len_at_head) = (heads(&records), ELEMENTS + count);
                }
                is_completed
            });
            assert!(is_completed, "{write} {lines:?}");

            // The head can reach the topic one write late.
            let records = records_of(&server, "k");
            let end = records.iter().position(is_complete).unwrap();
            let copy = replay(&records[..=end]);
            let len = copy.0[&(0, b"k".to_vec())].elements.len();
            assert!(
                (len_at_head - 1..=len_at_head).contains(&len),
                "{write} {lines:?}: {len} instead of {len_at_head}"
            );

            // Only the second pass has made a copy, and the first has not held up other keys.
            assert_eq!(head_count, 2, "{write} {lines:?}");
            assert!(records_of(&server, "other").iter().any(is_complete));
            server.verify().unwrap();
        }
    }
}

#[test]
fn described_changes_follow_the_rewrite_of_a_copy() {
    for lines in [&[][..], &COLD] {
        let mut server = slow_server(lines);
        fill(&mut server, &["RPUSH k {v}"]);
        let heads_of_key = |server: &Server| heads(&records_of(server, "k"));
        write_until(&mut server, &["PING"], |server| heads_of_key(server) == 1);
        server.say(&expand("LINSERT k BEFORE {v} x", 700));
        write_until(&mut server, &["PING"], |server| heads_of_key(server) == 2);

        let writes = ["LPOP k 2", "LSET k {} x", "LREM k 1 {v}", "RPUSH k a"];
        write_until(&mut server, &writes, |server| {
            records_of(server, "k").iter().any(is_complete)
        });
        server.verify().unwrap();
        assert_eq!(heads_of_key(&server), 2);
    }
}

#[test]
fn a_sorted_set_that_grows_ahead_of_the_scan_holds_up_no_rewrite() {
    const GROW: &str = "for n = 1, 300 do local card = redis.call('ZCARD', 'k') \
        redis.call('ZADD', 'k', -card, string.rep('v', 100) .. '-' .. card) end";

    let mut server = slow_server(&[]);
    fill(&mut server, &["ZADD k {} {v}"]);
    write_until(&mut server, &["PING"], |server| {
        heads(&records_of(server, "k")) > 0
    });

    // The members come faster than the scan reads them, and overflow the journal.
    fill(&mut server, &["SADD other {v}"]);
    let is_published = (0..WRITES_MAX / 10).any(|_| {
        server.call(&["EVAL", GROW, "0"]);
        server.wait(1);
        heads(&records_of(&server, "other")) > 0
    });
    assert!(is_published);
    server.verify().unwrap();
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_collection_can_be_replaced_or_removed_during_its_rewrite() {
    for lines in [&[][..], &COLD] {
        for line in ["DEL k", "SET k v", "PEXPIRE k 1", "FLUSHALL", "SWAPDB 0 1"] {
            let mut server = slow_server(lines);
            fill(&mut server, &["SADD k {v}"]);
            write_until(&mut server, &["PING"], |server| {
                records_of(server, "k").len() > 1
            });
            assert!(!records_of(&server, "k").iter().any(is_complete));
            server.say(line);
            server.verify().unwrap();
        }
    }
}
