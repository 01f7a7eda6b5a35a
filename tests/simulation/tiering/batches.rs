//! Indexes, queries and snapshots read cold documents in batches, and only the pages of the fields that they need.

use super::behaviour::Rig;
use super::node::Node;
use super::pages::with_element;
use super::slices::{HASH, untiered, with_big};
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;

const DOCUMENTS: usize = 1_000;
const CREATE: &str = "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC color TAG";
/// A query reads so many values at once, in the time slice in which it finds out which ones it needs.
const FIRST_READS: u64 = 3;

fn add_documents(node: &mut Node, conn: ConnId) {
    for number in 0..DOCUMENTS {
        let (n, color) = (number * 7 % DOCUMENTS, number % 5);
        node.ask(
            conn,
            &format!("HSET d:{number} n {n} color c{color} text {number:0200}"),
        );
    }
}

fn with_cold_documents() -> Rig {
    let mut rig = Rig::new("maxmemory 10mb\ntiered-page-size 0");
    let conn = rig.node.connect();
    add_documents(&mut rig.node, conn);
    rig.spill_all();
    rig
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn indexes_are_built_without_reads_for_which_all_clients_wait() {
    let mut rig = with_cold_documents();
    rig.stall(true);
    let conn = rig.send(&[CREATE, &CREATE.replace(" i ", " other ")]);
    rig.pass(Micros::from_millis(100));
    assert!(rig.metric("tiered_pending_read_cnt") >= 32);
    rig.stall(false);
    assert_eq!(rig.replies(conn).len(), 2);
    rig.ask(&CREATE.replace(" i ", " awaited "));
    for index in ["awaited", "i", "other"] {
        let found = rig.ask(&format!("FT.SEARCH {index} @color:{{c1}} LIMIT 0 0"));
        assert_eq!(found.elements(), [Value::Integer(200)], "{index}");
    }
    assert_eq!(rig.metric("tiered_blocking_reads"), 0);
    assert_eq!(rig.metric("tiered_entries"), DOCUMENTS as u64);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn queries_read_cold_documents_in_batches_and_leave_them_cold() {
    let (mut rig, (mut plain, conn)) = (with_cold_documents(), untiered());
    add_documents(&mut plain, conn);
    assert_eq!(rig.ask(CREATE), plain.ask(conn, CREATE));
    let queries = [
        "FT.AGGREGATE i * LOAD 1 @text GROUPBY 1 @color REDUCE SUM 1 @text AS sum SORTBY 1 @color",
        "FT.AGGREGATE i * SORTBY 2 @n DESC MAX 700 LOAD 1 @text",
        "FT.AGGREGATE i * LOAD 1 @text FILTER @text==77",
        "FT.SEARCH i @n:[77\t900] NOCONTENT SORTBY color LIMIT 0 1",
    ];
    for query in queries {
        let reads = rig.metric("tiered_blocking_reads");
        let (found, expected) = (rig.ask(query), plain.ask(conn, query));
        assert!(!expected.is_error(), "{query}: {expected}");
        // The order of equal hits follows from the order in which the index was built.
        let [found, expected] = [found, expected].map(|it| it.elements()[1..].to_vec());
        assert!(found == expected || query.contains("SEARCH"), "{query}");
        let reads = rig.metric("tiered_blocking_reads") - reads;
        assert!(reads <= FIRST_READS, "{query}: {reads} reads");
    }
    assert_eq!(rig.metric("tiered_entries"), DOCUMENTS as u64);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_new_value_never_gets_the_bytes_that_a_batch_has_read_for_its_handle() {
    let mut rig = with_cold_documents();
    rig.ask(CREATE);
    // The idle cursor keeps the cache of all batches.
    rig.ask("FT.AGGREGATE i * LOAD 1 @text WITHCURSOR COUNT 900");
    for number in 0..DOCUMENTS {
        rig.ask(&format!("HSET d:{number} text {:0200}", 1));
    }
    rig.spill_all();
    let found = rig.ask("FT.AGGREGATE i * LOAD 1 @text GROUPBY 0 REDUCE SUM 1 @text AS sum");
    assert_eq!(found.elements()[1], Value::bulks(&["sum", "1000"]));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn an_index_reads_only_the_pages_of_its_fields() {
    let mut rig = with_big(HASH);
    rig.ask("HSET big n 5 shown yes");
    let reads = rig.metric("tiered_blocking_reads");
    rig.ask("FT.CREATE i FILTER @shown=='yes' SCHEMA n NUMERIC");
    rig.ask("HINCRBY big n 1");
    let row = Value::bulks(&["77", &with_element("#", 77)]);
    let found = rig.ask("FT.SEARCH i @n:[6\t6] RETURN 1 77");
    assert_eq!(found.elements()[1..], [Value::bulk("big"), row.clone()]);
    assert_eq!(rig.ask("FT.AGGREGATE i * LOAD 1 77").elements()[1], row);
    assert!(rig.metric("tiered_blocking_reads") <= reads + 12);
}

#[test]
fn a_snapshot_reads_many_values_with_each_request() {
    let mut rig = with_cold_documents();
    assert_eq!(rig.ask("CONFIG SET snapshot-method slices"), Value::ok());
    let before = rig.cold.stats();
    rig.ask("BGSAVE");
    rig.until("rdb_changes_since_last_save", 0);
    let (reads, waits) = (
        rig.cold.stats().reads - before.reads,
        rig.cold.stats().waits - before.waits,
    );
    assert!(reads <= DOCUMENTS as u64 / 4, "{reads} reads");
    assert_eq!(waits, 0);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_snapshot_reads_pages_ahead() {
    let mut rig = with_big(HASH);
    rig.until("tiered_pending_stash_bytes", 0);
    let blocking_reads = rig.metric("tiered_blocking_reads");
    rig.stall(true);
    rig.ask("BGSAVE");
    rig.pass(Micros::from_millis(100));
    assert!(rig.metric("tiered_pending_read_cnt") >= 32);
    rig.stall(false);
    rig.until("rdb_changes_since_last_save", 0);
    assert_eq!(rig.metric("tiered_blocking_reads"), blocking_reads);
}
