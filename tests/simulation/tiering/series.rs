//! The samples of time series with labels or compaction rules leave memory, and queries and compactions stay right.

use super::behaviour::Rig;
use dovetail_base::Micros;
use dovetail_base::rng::Rng;
use dovetail_seam::machine::Machine as _;
use dovetail_tests::Value;

const SERIES: u64 = 6;
/// The samples of all series exceed `maxmemory`, and have more chunks than a query fetches.
const SAMPLES: u64 = 4_000;
const CHECKPOINTS: &str = "persistence-backend checkpoint\nappendfsync always";
const COMMANDS_ONLY: &str = "appendonly yes\nappendfsync always\naof-use-rdb-preamble no";

/// Adds samples at the `times`. The value of each is its time.
fn add_samples(rig: &mut Rig, key: &str, times: std::ops::Range<u64>) {
    let samples: Vec<_> = times.map(|time| format!("{key} {time} {time}")).collect();
    let reply = rig.ask(&format!("TS.MADD {}", samples.join(" ")));
    assert!(!reply.is_error(), "{reply:?}");
}

/// A server with the series `raw0` and so on. Each has a label, and a rule that counts its samples in `count0` and so on.
fn with_series(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    for number in 0..SERIES {
        for command in [
            format!("TS.CREATE raw{number} ENCODING UNCOMPRESSED CHUNK_SIZE 640 LABELS kind raw"),
            format!("TS.CREATE count{number} ENCODING UNCOMPRESSED"),
            format!("TS.CREATERULE raw{number} count{number} AGGREGATION count 10"),
        ] {
            assert_eq!(rig.ask(&command), Value::ok());
        }
    }

    for start in (0..SAMPLES).step_by(500) {
        for number in 0..SERIES {
            add_samples(&mut rig, &format!("raw{number}"), start..start + 500);
        }
    }
    rig
}

fn page_out_all(rig: &mut Rig) {
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_millis(200));
    rig.ask("CONFIG SET tiered-spill-all no");
    rig.until("tiered_pending_stash_bytes", 0);
}

/// The value in the only row of `rows`.
fn only_value(rows: &Value) -> String {
    assert_eq!(rows.elements().len(), 1, "{rows:?}");
    rows.elements()[0].elements()[1].text()
}

fn expect_all_samples(rig: &mut Rig) {
    let reply = rig.ask("TS.MRANGE - + AGGREGATION sum 1000000 FILTER kind=raw");
    assert_eq!(reply.elements().len() as u64, SERIES);
    for entry in reply.elements() {
        let sum = SAMPLES * (SAMPLES - 1) / 2;
        assert_eq!(only_value(&entry.elements()[2]), sum.to_string());
    }

    for number in 0..SERIES {
        let query = format!("TS.RANGE count{number} - + LATEST AGGREGATION sum 1000000");
        assert_eq!(only_value(&rig.ask(&query)), SAMPLES.to_string());
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn series_with_labels_and_rules_exceed_memory() {
    for policy in ["noeviction", "allkeys-lru"] {
        let mut rig = with_series(&format!("maxmemory-policy {policy}"));
        assert_eq!(rig.ask("SET other value"), Value::ok());
        assert_eq!(rig.metric("evicted_keys"), 0);
        expect_all_samples(&mut rig);
        rig.node.engine.check();
    }
}

#[test]
fn queries_read_only_their_chunks_and_keep_few_in_memory() {
    let mut rig = with_series("");
    page_out_all(&mut rig);

    for (command, most) in [
        ("TS.QUERYINDEX kind=raw", 0),
        ("TS.MGET FILTER kind=raw", 0),
        ("TS.GET count0 LATEST", 0),
        ("TS.ALTER raw0 RETENTION 0", 0),
        ("TS.INFO raw0", 1),
        ("TS.RANGE raw1 1000 1010", 1),
        ("TS.REVRANGE raw2 - + COUNT 5", 1),
        ("TS.MRANGE 2000 2010 FILTER kind=raw", SERIES),
        ("TS.ADD raw3 5000 1", 2),
    ] {
        let fetches = rig.metric("tiered_total_fetches");
        let blocking_reads = rig.metric("tiered_blocking_reads");
        assert!(!rig.ask(command).is_error(), "{command}");

        let fetched = rig.metric("tiered_total_fetches") - fetches;
        assert!(fetched <= most, "{command} has read {fetched} pages");
        assert_eq!(
            rig.metric("tiered_blocking_reads"),
            blocking_reads,
            "{command}"
        );
    }

    let fetches = rig.metric("tiered_total_fetches");
    let reply = rig.ask("TS.MRANGE - + AGGREGATION max 1000000 FILTER kind=raw");
    assert_eq!(reply.elements().len() as u64, SERIES);
    assert_eq!(
        rig.metric("tiered_total_fetches"),
        fetches,
        "chunks were kept"
    );
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn labels_rules_and_cold_samples_outlive_a_restart() {
    for lines in [CHECKPOINTS, COMMANDS_ONLY] {
        let mut rig = with_series(lines);
        rig.until("aof_rewrite_in_progress", 0);
        page_out_all(&mut rig);
        rig.ask("BGREWRITEAOF FAST");
        rig.until("aof_rewrite_in_progress", 0);
        if lines == CHECKPOINTS {
            assert!(rig.metric("aof_base_size") < 100_000, "it has no samples");
        }
        let digest = rig.ask("DEBUG DIGEST");

        let mut rig = rig.after_power_failure(lines);
        assert_eq!(rig.ask("DEBUG DIGEST"), digest);
        expect_all_samples(&mut rig);

        add_samples(&mut rig, "raw0", SAMPLES..SAMPLES + 11);
        let closed = rig.ask(&format!("TS.RANGE count0 {SAMPLES} +"));
        assert_eq!(only_value(&closed), "10");
        rig.node.engine.check();
    }
}

#[test]
fn a_chunk_that_cannot_be_read_is_an_error_and_nothing_changes() {
    let mut rig = with_series("tiered-compression none");
    rig.ask("TS.ADD count4 100 0.123456789 ON_DUPLICATE LAST");
    rig.ask("TS.ADD raw5 100 0.987654321 ON_DUPLICATE LAST");
    page_out_all(&mut rig);
    rig.cold.damage(&0.123_456_789_f64.to_le_bytes());
    rig.cold.damage(&0.987_654_321_f64.to_le_bytes());

    for (command, key) in [
        ("TS.MRANGE - + FILTER kind=raw", "raw5"),
        ("TS.MRANGE 100 100 FILTER kind=raw", "raw5"),
        ("TS.RANGE raw5 - +", "raw5"),
        ("TS.READ raw5 0", "raw5"),
        ("TS.DEL raw4 100 105", "count4"),
        ("TS.MADD raw0 9000 1 raw4 105 1", "count4"),
    ] {
        let reply = rig.ask(command).text();
        let expected = format!("IOERR the value of the key '{key}'");
        assert!(reply.starts_with(&expected), "{command}: {reply}");
    }
    assert_eq!(rig.ask("TS.RANGE raw4 100 105").elements().len(), 6);
    assert_eq!(rig.ask("TS.RANGE raw0 9000 +").elements().len(), 0);
}

const KEYS: [&str; 4] = ["raw", "sum", "twa", "kept"];

/// A command for the [`KEYS`]. `newest` is about the time of their newest sample.
fn random_command(rng: &mut Rng, newest: &mut u64) -> String {
    let key = match rng.below(12) {
        0 => "sum",
        1 => "twa",
        2 => "kept",
        _ => "raw",
    };
    let mut sample = |rng: &mut Rng| {
        *newest += rng.below(8);
        let time = match rng.below(6) {
            0 => rng.below(*newest + 1),
            1 => newest.saturating_sub(rng.below(30)),
            _ => *newest,
        };
        match rng.below(3) {
            0 => format!("{time} nan"),
            _ => format!("{time} {}", rng.below(1000)),
        }
    };
    let samples: Vec<_> = (0..4).map(|_| format!("{key} {}", sample(rng))).collect();

    let from = rng.below(*newest + 1);
    let to = from + rng.below(150);
    match rng.below(20) {
        0 => format!("TS.DEL {key} {from} {to}"),
        1 => format!("TS.DEL {key} {} +", newest.saturating_sub(rng.below(100))),
        2 => format!("TS.MRANGE {from} {to} LATEST AGGREGATION twa 7 EMPTY FILTER all=yes"),
        3 => format!("TS.MREVRANGE - {to} COUNT 9 FILTER all=yes GROUPBY all REDUCE max"),
        4 => format!("TS.NRANGE 2 raw twa {from} {to}"),
        5 => format!("TS.REVRANGE {key} - {to} FILTER_BY_VALUE 0 50 COUNT 3"),
        6 => format!("TS.READ {key} {from} MAX_COUNT 20"),
        7 => format!("TS.INCRBY {key} 1 TIMESTAMP {newest}"),
        8..12 => format!("TS.ADD {}", samples[0]),
        _ => format!("TS.MADD {}", samples.join(" ")),
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn random_commands_give_the_same_replies_with_all_chunks_cold_and_after_checkpoints() {
    for (seed, encoding) in [(1, "COMPRESSED"), (2, "UNCOMPRESSED")] {
        let mut hot = Rig::new("maxmemory 100mb");
        let lines = format!("maxmemory 100mb\ntiered-spill-all yes\n{CHECKPOINTS}");
        let mut cold = Rig::new(&lines);
        let mut compare = |cold: &mut Rig, command: &str| {
            assert_eq!(cold.ask(command), hot.ask(command), "{command}");
        };

        for key in KEYS {
            compare(
                &mut cold,
                &format!(
                    "TS.CREATE {key} ENCODING {encoding} CHUNK_SIZE 48 DUPLICATE_POLICY LAST LABELS all yes"
                ),
            );
        }
        compare(&mut cold, "TS.ALTER kept RETENTION 400");
        compare(&mut cold, "TS.CREATERULE raw sum AGGREGATION sum 40");
        compare(&mut cold, "TS.CREATERULE raw twa AGGREGATION twa 10");
        compare(&mut cold, "TS.CREATERULE raw kept AGGREGATION max 5");

        let mut rng = Rng::new(seed);
        let mut newest = 0;
        for _ in 0..3 {
            cold.until("aof_rewrite_in_progress", 0);
            cold.ask("BGREWRITEAOF");
            cold.until("aof_rewrite_in_progress", 0);
            cold = cold.after_power_failure(&lines);

            for _ in 0..200 {
                compare(&mut cold, &random_command(&mut rng, &mut newest));
            }
        }
        compare(&mut cold, "TS.MRANGE - + LATEST FILTER all=yes");
        compare(&mut cold, "DEBUG DIGEST");

        assert!(cold.metric("tiered_total_fetches") > 100);
        cold.node.engine.check();
    }
}
