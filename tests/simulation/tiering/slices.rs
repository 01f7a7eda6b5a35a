//! Commands that go through a collection larger than memory: other clients never wait for the disk, and the pages stay cold.

use super::behaviour::Rig;
use super::contents::{in_fixed_order, shortened};
use super::node::{Disks, Node};
use super::pages::{BIG_CONFIG, BIG_TYPES, add_elements, with_element};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::sim::SimDisk;
use dovetail_tests::value::request;

/// So many elements take twice the memory of the server, and several slices.
const ELEMENTS: usize = 3_000;
const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always";
const LIST: &str = BIG_TYPES[0][0];
pub(super) const HASH: &str = BIG_TYPES[2][0];
const SET: &str = BIG_TYPES[3][0];
const ZSET: &str = BIG_TYPES[4][0];

/// A server with the key `big`, which the command `add` has filled.
pub(super) fn with_big(add: &str) -> Rig {
    with_elements(add, ELEMENTS)
}

fn with_elements(add: &str, count: usize) -> Rig {
    let mut rig = Rig::new(&format!("{BIG_CONFIG}\nmaxmemory {}", count * 100));
    add_elements(&mut rig.node, add, count);
    rig
}

/// With so many elements, a value has too many pages to be paged in as a whole. Those of a sorted set are larger.
fn many(add: &str) -> usize {
    if add == ZSET { 12_000 } else { ELEMENTS }
}

/// A server without tiering, and a connection to it.
pub(super) fn untiered() -> (Node, ConnId) {
    let disks = Disks::untiered(SimDisk::new(1));
    let mut node = Node::start(&disks, "", 1, Micros::from_secs(1));
    let conn = node.connect();
    (node, conn)
}

/// The same with the key `big`.
fn untiered_with_big(add: &str) -> (Node, ConnId) {
    let (mut node, conn) = untiered();
    add_elements(&mut node, add, many(add));
    (node, conn)
}

pub(super) fn reply_of(node: &mut Node, conn: ConnId) -> Value {
    let mut replies = Vec::new();
    node.until("the reply arrives", |node| {
        replies = node.take_replies(conn);
        !replies.is_empty()
    });
    replies.remove(0)
}

/// Compares the replies to `commands` with those of a server without tiering. `#` is element 2345.
fn expect_equal_replies(add: &str, commands: &[&str]) {
    let (mut rig, (mut plain, conn)) = (with_elements(add, many(add)), untiered_with_big(add));
    for template in commands {
        let command = with_element(template, 2_345);
        let blocking_reads = rig.metric("tiered_blocking_reads");
        let spills = rig.metric("tiered_total_stashes_skipped");
        let found = in_fixed_order(&command, &rig.ask(&command));
        let expected = in_fixed_order(&command, &plain.ask(conn, &command));
        assert!(!expected.is_error(), "{template}: {expected}");
        assert!(
            found == expected,
            "{template}: {}",
            shortened(&found.to_string())
        );
        // Pages that come into memory push others out.
        let spills = rig.metric("tiered_total_stashes_skipped") - spills;
        let blocking_reads = rig.metric("tiered_blocking_reads") - blocking_reads;
        assert_eq!(blocking_reads, 0, "{template} has blocked all clients");
        assert!(spills <= 32, "{template} has pushed out {spills} pages");
    }
    assert_eq!(
        rig.ask("DEBUG DIGEST"),
        plain.ask(conn, "DEBUG DIGEST"),
        "{add}"
    );
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_list_is_searched_and_listed_in_slices() {
    let commands = [
        "LRANGE big 3 -3",
        "LPOS big #",
        "LPOS big none RANK -1",
        "LINSERT big AFTER # new",
        "LINSERT big BEFORE none new",
        "COPY big copy",
        "LREM big 0 #",
        "LREM big -1 new",
        "LPOS copy new COUNT 0",
    ];
    expect_equal_replies(LIST, &commands);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_hash_is_listed_in_slices() {
    let commands = [
        "HGETALL big",
        "HKEYS big",
        "COPY big copy",
        "HDEL big 1 2 3",
        "HVALS copy",
    ];
    expect_equal_replies(HASH, &commands);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_set_is_listed_in_slices_and_intersected_by_lookups() {
    let commands = [
        "SMEMBERS big",
        "SADD few # none",
        "SINTER big few",
        "SDIFF few big",
    ];
    expect_equal_replies(SET, &commands);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_sorted_set_is_listed_in_slices() {
    let commands = [
        "ZRANGE big 5 -5 WITHSCORES",
        "ZREVRANGEBYSCORE big 11990 (7 LIMIT 3 11900",
        "ZADD few 1 # 2 none",
        "ZINTER 2 big few WITHSCORES",
    ];
    expect_equal_replies(ZSET, &commands);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_reply_in_slices_shows_the_value_at_its_beginning() {
    let mut rig = with_big(HASH);
    let reader = rig.send(&["HKEYS big"]);
    assert_eq!(rig.ask("DEL big"), Value::Integer(1));
    assert_eq!(rig.node.take_replies(reader), []);
    assert_eq!(reply_of(&mut rig.node, reader).elements().len(), ELEMENTS);
    rig.until("tiered_pages", 0);
}

#[test]
fn a_search_in_slices_sees_the_changes_that_were_made_meanwhile() {
    let mut rig = with_big(LIST);
    let reader = rig.send(&["LPOS big new COUNT 0"]);
    rig.ask("LPUSH big new first");
    assert_eq!(rig.node.take_replies(reader), []);
    assert_eq!(
        reply_of(&mut rig.node, reader).elements(),
        [Value::Integer(1)]
    );
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn random_elements_need_only_their_pages() {
    let draws = [
        (SET, "SPOP"),
        (SET, "SRANDMEMBER"),
        (HASH, "HRANDFIELD"),
        (ZSET, "ZRANDMEMBER"),
    ];
    for (add, draw) in cases_by_depth(1, draws) {
        let mut rig = with_big(add);
        let fetches = rig.metric("tiered_total_fetches");
        assert!(rig.ask(&format!("{draw} big")).bytes().is_some(), "{draw}");
        assert_eq!(
            rig.ask(&format!("{draw} big 5")).elements().len(),
            5,
            "{draw}"
        );
        assert!(rig.metric("tiered_total_fetches") <= fetches + 6, "{draw}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_pattern_of_sort_reads_only_the_page_of_its_field() {
    let mut rig = with_big(HASH);
    rig.ask("RPUSH names big");
    let reads = rig.metric("tiered_blocking_reads");
    let expected = Value::bulks(&[with_element("#", 77)]);
    assert_eq!(rig.ask("SORT names BY nosort GET *->77"), expected);
    // A page with a delta takes two reads.
    assert!(rig.metric("tiered_blocking_reads") <= reads + 2);
}

/// Lets the server of `rig` send the key `big` to `target` with MIGRATE.
fn migrate(rig: &mut Rig, (target, target_conn): &mut (Node, ConnId)) -> Value {
    let client = rig.send(&["MIGRATE 127.0.0.1 7000 big 0 60000"]);
    let source = &mut rig.node;
    source.until("it connects", |node| !node.dialled.is_empty());
    let ticket = source.dialled.remove(0);
    let link = source.complete(ticket);
    let mut sent = Vec::new();
    source.until("RESTORE is sent", |node| {
        sent.extend(node.take_bytes(link).expect("the link is open"));
        Value::decode_all(&sent).is_ok_and(|all| all.iter().any(|it| it.elements().len() > 3))
    });
    for request in Value::decode_all(&sent).expect("requests") {
        target.deliver(*target_conn, &mut request.encode());
        source.deliver(link, &mut reply_of(target, *target_conn).encode());
    }
    reply_of(source, client)
}

#[test]
fn dump_and_migrate_write_a_large_collection_in_slices() {
    for [add, ..] in cases_by_depth(1, BIG_TYPES) {
        let (mut rig, mut target) = (with_elements(add, many(add)), untiered());
        let digest = rig.ask("DEBUG DIGEST-VALUE big");
        let blocking_reads = rig.metric("tiered_blocking_reads");
        let payload = rig.ask("DUMP big");
        let restore = [
            b"RESTORE",
            &b"dumped"[..],
            b"0",
            payload.bytes().expect("a payload"),
        ];
        target.0.deliver(target.1, &mut request(&restore));
        assert_eq!(reply_of(&mut target.0, target.1), Value::ok(), "{add}");

        assert_eq!(migrate(&mut rig, &mut target), Value::ok(), "{add}");
        assert_eq!(rig.metric("tiered_blocking_reads"), blocking_reads, "{add}");
        for key in ["dumped", "big"] {
            let found = target.0.ask(target.1, &format!("DEBUG DIGEST-VALUE {key}"));
            assert_eq!(found, digest, "{add}: {key}");
        }
        rig.until("tiered_pages", 0);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_checkpoint_during_a_reply_in_slices_keeps_a_copy_and_frees_the_deleted_original() {
    let config = format!("{BIG_CONFIG}\nmaxmemory 300kb\n{CHECKPOINTS}");
    let mut rig = Rig::new(&config);
    add_elements(&mut rig.node, HASH, ELEMENTS);
    rig.ask("COPY big copy");
    rig.ask("COPY big changed");
    rig.ask("HDEL changed 1 2 3");
    let reader = rig.send(&["HKEYS big"]);
    // Only the reply has the value of `big` now.
    let writer = rig.send(&["DEL big", "BGREWRITEAOF FAST"]);
    assert_eq!(rig.node.take_replies(reader), []);
    assert_eq!(reply_of(&mut rig.node, reader).elements().len(), ELEMENTS);
    assert_eq!(rig.replies(writer)[0], "1");
    rig.until("aof_rewrite_in_progress", 0);
    let digest = rig.ask("DEBUG DIGEST");

    let mut rig = rig.after_power_failure(&config);
    assert_eq!(rig.ask("DEBUG DIGEST"), digest);
    rig.ask("DEL copy changed");
    rig.until("tiered_pages", 0);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn the_elements_in_memory_are_paged_out_in_slices_before_a_copy() {
    let mut rig = Rig::new("maxmemory 1mb");
    add_elements(&mut rig.node, HASH, 4 * ELEMENTS);
    let bytes = rig.metric("tiered_pages_bytes");
    let client = rig.send(&["COPY big copy"]);
    assert_eq!(rig.node.take_replies(client), []);
    assert_eq!(reply_of(&mut rig.node, client), Value::Integer(1));
    // Each element is in one page, which both keys have.
    let all = rig.metric("tiered_pages_bytes");
    assert!(
        all > bytes && all / (4 * ELEMENTS as u64) == 207,
        "{bytes} bytes have become {all}"
    );
    assert_eq!(rig.ask("HKEYS copy").elements().len(), 4 * ELEMENTS);
}
