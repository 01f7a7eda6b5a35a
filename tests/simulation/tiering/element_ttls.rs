//! Hashes and sets whose elements have TTLs leave memory like all others, and their elements still expire on time.

use super::behaviour::Rig;
use super::pages::{BIG_CONFIG, BIG_TYPES, add_elements, with_big, with_element};
use super::replica::Replica;
use dovetail_base::{DbIndex, Micros};
use dovetail_dataset::value::expiring::hidden_len;
use dovetail_tests::Value;
use dovetail_tests::setup::cases_by_depth;

const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always";
const COMMANDS_ONLY: &str = "appendonly yes\nappendfsync always\naof-use-rdb-preamble no";

/// For each type of [`BIG_TYPES`], commands that leave some state in or beside the value. `#` is an element.
const STATES: [&[&str]; 5] = [
    &["EXPIRE big 1000", "LSET big 7 changed"],
    &[
        "XGROUP CREATE big group 0",
        "XREADGROUP GROUP group reader COUNT 5 STREAMS big >",
        "XADD big IDMP producer id * f v",
    ],
    &[
        "HEXPIRE big 1000 FIELDS 1 7",
        "HGETEX big EX 1000 FIELDS 1 8",
        "HSETEX big EX 1000 FIELDS 1 9 value",
        "HPERSIST big FIELDS 1 8",
        "HRANDFIELD big 3",
        "FT.CREATE index PREFIX 1 big SCHEMA 7 TAG",
    ],
    &[
        "SEXPIRE big 1000 MEMBERS 1 #",
        "SADDEX big EX 1000 MEMBERS 1 new",
        "SPERSIST big MEMBERS 1 new",
        "SPOP big",
    ],
    &["EXPIRE big 1000", "ZINCRBY big 1 #"],
];

/// The data are larger than `maxmemory`, so a write is refused if they stay in memory.
fn expect_room_for_writes(rig: &mut Rig, after: &str) {
    rig.pass(Micros::from_millis(200));
    assert_eq!(rig.ask("SET other value"), Value::ok(), "after {after}");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_state_of_a_large_collection_keeps_it_in_memory() {
    for ([add, ..], commands) in cases_by_depth(3, BIG_TYPES.into_iter().zip(STATES)) {
        let mut rig = Rig::new("");
        add_elements(&mut rig.node, add, 3_000);
        for template in commands {
            let command = template.replace('#', &with_element("#", 7));
            let fetches = rig.metric("tiered_total_fetches");
            assert!(!rig.ask(&command).is_error(), "{template}");
            let fetched = rig.metric("tiered_total_fetches") - fetches;
            assert!(fetched <= 4, "{template} has read {fetched} pages");
            expect_room_for_writes(&mut rig, template);
        }
    }
}

#[test]
fn a_search_ends_when_all_indexed_fields_of_a_paged_hash_have_expired() {
    let mut rig = Rig::new("");
    rig.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    add_elements(&mut rig.node, "HSET big * #", 3_000);
    rig.ask("HSET big tag red");
    rig.ask("FT.CREATE index PREFIX 1 big SCHEMA tag TAG");
    rig.ask("HEXPIRE big 1 FIELDS 1 tag");
    rig.ask("CONFIG SET tiered-spill-all yes");

    let hits = |rig: &mut Rig, query: &str| {
        let reply = rig.ask(&format!("FT.SEARCH index {query} LIMIT 0 0"));
        reply.elements()[0].integer()
    };
    rig.pass(Micros::from_millis(200));
    assert_eq!(hits(&mut rig, "@tag:{red}"), Some(1));
    rig.pass(Micros::from_secs(1));
    assert_eq!(hits(&mut rig, "@tag:{red}"), Some(0));
    assert_eq!(hits(&mut rig, "*"), Some(1));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn of_a_stream_whose_entries_are_all_pending_only_the_pending_list_stays() {
    const ENTRIES: u64 = 6_000;

    let mut rig = Rig::new("maxmemory 600kb");
    rig.ask("XGROUP CREATE big group 0 MKSTREAM");
    for _ in 0..ENTRIES / 100 {
        let add = format!("XADD big * field {}", "v".repeat(500));
        for _ in 0..100 {
            assert!(!rig.ask(&add).is_error());
        }
        rig.ask("XREADGROUP GROUP group reader STREAMS big >");
    }
    expect_room_for_writes(&mut rig, "XREADGROUP");

    let pending = rig.ask("XPENDING big group").elements()[0].integer();
    assert_eq!(pending, Some(ENTRIES.cast_signed()));

    // The pending list counts as used memory, at the size that the sizing guide states.
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_millis(200));
    rig.ask("CONFIG SET tiered-spill-all no");
    let usage = |rig: &mut Rig| rig.ask("MEMORY USAGE big").integer().expect("a number");
    let before = usage(&mut rig);
    rig.ask("XGROUP DESTROY big group");
    let per_entry = (before - usage(&mut rig)) / ENTRIES.cast_signed();
    assert!((16..=40).contains(&per_entry), "{per_entry} bytes");
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_large_hash_with_a_ttl_is_loaded_within_memory() {
    let mut rig = with_big("HSET big * #");
    rig.ask("HPEXPIREAT big 9999999999999 FIELDS 1 7");
    rig.send(&["SHUTDOWN SAVE"]);

    let mut rig = rig.restarted(BIG_CONFIG);
    let peak = rig.node.meter.take_peak();
    assert!(peak < 2 << 20, "loading has taken {peak} bytes");
    let expire_time = rig.ask("HPEXPIRETIME big FIELDS 1 7");
    assert_eq!(expire_time.elements(), [Value::Integer(9_999_999_999_999)]);
}

#[test]
fn many_small_and_medium_collections_with_ttls_exceed_memory() {
    let long = "#".repeat(25);
    let templates = [
        "HSETEX h* EX 1000 FIELDS 3 a # b # c #".to_owned(),
        format!("HSETEX h* EX 1000 FIELDS 1 a {long}"),
        "SADDEX s* EX 1000 MEMBERS 3 a# b# c#".to_owned(),
    ];
    for template in cases_by_depth(1, templates) {
        let mut rig = Rig::new("maxmemory 600kb");
        add_elements(&mut rig.node, &template, 1_500);
        expect_room_for_writes(&mut rig, &template);

        // Nothing is left of these values, so their removal needs no read.
        let fetches = rig.metric("tiered_total_fetches");
        rig.node
            .advance(rig.node.now.plus(Micros::from_secs(1_000)));
        rig.until(
            "expired_subkeys",
            if template.contains(" 3 ") {
                4_500
            } else {
                1_500
            },
        );
        assert_eq!(rig.ask("DBSIZE"), Value::Integer(1));
        assert_eq!(rig.metric("tiered_total_fetches"), fetches);
    }
}

/// Each of these hashes has a field `soon` that expires in 100 seconds, a field `later`, and a field `never`.
const HASHES: [&str; 3] = ["big", "medium", "small"];

/// A server on whose disk are the [`HASHES`]: one in pages, one table, and one listpack.
fn with_expiring_hashes(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    add_elements(&mut rig.node, "HSET big * #", 2_000);
    add_elements(&mut rig.node, "HSET medium * *", 20);
    for key in HASHES {
        let other = "v".repeat(40);
        rig.ask(&format!(
            "HSET {key} soon <soon-of-{key}> later {other} never {other}"
        ));
        rig.ask(&format!("HEXPIRE {key} 100 FIELDS 1 soon"));
        rig.ask(&format!("HEXPIRE {key} 9000 FIELDS 1 later"));
    }

    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.until("tiered_entries", 2);
    rig.pass(Micros::from_millis(200));
    rig.ask("CONFIG SET tiered-spill-all no");
    rig.until("tiered_pending_stash_bytes", 0);
    rig
}

fn let_soon_expire(rig: &mut Rig) {
    rig.node.advance(rig.node.now.plus(Micros::from_secs(100)));
}

fn expect_only_soon_gone(rig: &mut Rig) {
    for key in HASHES {
        let ttls = rig.ask(&format!("HTTL {key} FIELDS 3 soon later never"));
        let ttls: Vec<_> = ttls.elements().iter().filter_map(Value::integer).collect();
        assert!(
            matches!(ttls[..], [-2, 8_000..9_000, -1]),
            "{key}: {ttls:?}"
        );
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn fields_on_disk_keep_their_ttls_after_a_restart_and_expire_without_a_command() {
    for lines in [CHECKPOINTS, COMMANDS_ONLY] {
        let mut rig = with_expiring_hashes(lines);
        rig.until("aof_rewrite_in_progress", 0);
        rig.ask("BGREWRITEAOF FAST");
        rig.until("aof_rewrite_in_progress", 0);
        if lines == CHECKPOINTS {
            assert!(rig.metric("aof_base_size") < 100_000, "it has no values");
        }

        let mut rig = rig.after_power_failure(lines);
        let_soon_expire(&mut rig);
        rig.until("expired_subkeys", 3);
        expect_only_soon_gone(&mut rig);
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_replica_gets_the_ttls_of_fields_on_disk_and_their_removal() {
    let mut rig = with_expiring_hashes("repl-diskless-sync-delay 0");
    let mut replica = Replica::with_config("maxmemory 300kb", 2, rig.node.now);
    let conn = replica.node.connect();
    let mut follow = |rig: &mut Rig| {
        for _ in 0..300 {
            let now = rig.node.now.plus(Micros::from_millis(5));
            rig.node.advance(now);
            replica.node.advance(now);
            replica.exchange(&mut rig.node);
        }
        assert!(replica.has_received_all());
        let digest = replica.node.ask(conn, "DEBUG DIGEST");
        assert_eq!(digest, rig.ask("DEBUG DIGEST"));

        let keyspace = replica.node.engine.keyspace();
        for key in HASHES {
            let entry = keyspace
                .peek_db(DbIndex(0))
                .peek(&keyspace.key(key.as_bytes()));
            assert_eq!(entry.map(hidden_len), Some(0), "expired fields in {key}");
        }
    };

    follow(&mut rig);
    let_soon_expire(&mut rig);
    follow(&mut rig);
    expect_only_soon_gone(&mut rig);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_field_that_cannot_be_read_is_hidden_and_holds_up_no_other() {
    for damaged in HASHES {
        let mut rig = with_expiring_hashes("");
        rig.cold.damage(format!("<soon-of-{damaged}>").as_bytes());
        let_soon_expire(&mut rig);
        rig.until("expired_subkeys", 2);

        let reads = rig.cold.stats().reads;
        rig.pass(Micros::from_secs(3));
        let attempts = rig.cold.stats().reads - reads;
        assert!(
            attempts <= 12,
            "{damaged}: {attempts} reads in three seconds"
        );
        assert_eq!(rig.ask(&format!("DEL {damaged}")), Value::Integer(1));
    }
}
