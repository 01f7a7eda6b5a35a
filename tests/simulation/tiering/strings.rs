//! Long strings move in pages once a command has needed only a part of them.

use super::behaviour::Rig;
use dovetail_base::Micros;
use dovetail_tests::Value;

const CONFIG: &str = "maxmemory 1mb\ntiered-page-size 1024\nappendfsync always";
const PAGE_BYTES: u64 = 1024;
const PAGES: u64 = 100;

/// Makes all values and pages cold. `tiered-spill-all` does not stay on, because it would make new pages tiny.
fn spill(rig: &mut Rig) {
    rig.ask("CONFIG SET tiered-spill-all yes");
    rig.pass(Micros::from_secs(1));
    rig.ask("CONFIG SET tiered-spill-all no");
    rig.until("tiered_pending_stash_bytes", 0);
}

/// A server whose string `b` has `PAGES` cold pages of letters, followed by a megabyte of zeros and a bit.
fn with_bitmap(lines: &str) -> Rig {
    let mut rig = Rig::new(lines);
    rig.ask(&format!("SET b {}", "a".repeat(102_400)));
    spill(&mut rig);
    assert_eq!(rig.ask("SETBIT b 9000000 1"), Value::Integer(0));
    spill(&mut rig);
    assert_eq!(rig.metric("tiered_pages"), PAGES + 1, "zeros have no pages");
    rig
}

#[test]
fn a_string_that_is_only_used_as_a_whole_gets_no_pages() {
    let mut rig = Rig::new(CONFIG);
    let text = "a".repeat(102_400);
    rig.ask(&format!("SET b {text}"));
    for _ in 0..2 {
        spill(&mut rig);
        assert!(rig.ask("GET b").text() == text);
    }
    assert_eq!(rig.metric("tiered_pages"), 0);
    assert_eq!(rig.metric("tiered_total_fetches"), 2);
}

#[test]
fn a_command_on_a_part_of_a_string_moves_only_its_pages() {
    let mut rig = with_bitmap(CONFIG);
    for (command, reads, writes) in [
        ("STRLEN b", 0, 0),
        ("GETBIT b 80001", 1, 0),
        ("GETBIT b 4000000", 0, 0),
        ("SETBIT b 80001 1", 1, 0),
        ("SETBIT b 80000 1", 1, 1),
        ("SETBIT b 4000000 0", 0, 0),
        ("SETBIT b 4000000 1", 0, 1),
        ("SETBIT b 4000000 0", 1, 0),
        ("GETRANGE b 1020 1030", 2, 0),
        ("SETRANGE b 2047 xy", 2, 2),
        ("BITFIELD b GET u8 0 INCRBY u8 40000 1", 2, 1),
        ("APPEND b end", 1, 1),
    ] {
        let counters = ["tiered_total_fetches", "tiered_total_stashes"];
        let [fetches, stashes] = counters.map(|name| rig.metric(name));
        assert!(!rig.ask(command).is_error(), "{command}");
        spill(&mut rig);
        let after = counters.map(|name| rig.metric(name));
        assert_eq!(after, [fetches + reads, stashes + writes], "{command}");
    }
}

#[test]
fn each_kind_of_aof_base_restores_a_paged_string() {
    for backend in ["checkpoint", "hybrid", "aof"] {
        let lines = format!("{CONFIG}\nappendonly yes\npersistence-backend {backend}");
        let mut rig = with_bitmap(&lines);
        // The base file gets a changed page, a new one, and one that has only zeros again.
        for command in ["SETBIT b 0 1", "SETBIT b 5000000 1", "SETBIT b 9000000 0"] {
            rig.ask(command);
        }
        rig.until("aof_rewrite_in_progress", 0);
        assert!(!rig.ask("BGREWRITEAOF").is_error());
        rig.until("aof_rewrite_in_progress", 0);
        if backend == "checkpoint" {
            assert!(rig.metric("aof_base_size") < 10 * PAGE_BYTES);
        }
        rig.ask("SETRANGE b 3000 later");
        let digest = rig.ask("DEBUG DIGEST");

        let mut rig = rig.after_power_failure(&lines);
        assert_eq!(rig.ask("DEBUG DIGEST"), digest, "{backend}");
        assert_eq!(rig.ask("STRLEN b"), Value::Integer(1_125_001), "{backend}");
    }
}
