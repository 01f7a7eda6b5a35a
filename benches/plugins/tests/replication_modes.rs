//! The benchmark `replication` fails a real primary in each mode, with the policy and the link of this crate.

#[path = "../../tests/common/replication.rs"]
mod common;

use common::run;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-plugins");

#[test]
fn log_and_outside_backends_are_compared_with_a_majority() {
    let screen = run("replication ack=quorum,first-replica,log,to-file rate=100 seconds=0.05");
    let lost = |mode: &str| {
        // On a busy machine, "(INVALID)" may follow the name.
        let starts = [format!("{mode}  "), format!("{mode} (")];
        let line = screen
            .lines()
            .find(|line| starts.iter().any(|start| line.starts_with(start)));
        line.and_then(|line| line.split("   ").filter(|cell| !cell.is_empty()).nth(1))
            .expect(&screen)
            .trim()
    };
    assert_eq!(lost("quorum"), "nothing", "{screen}");
    assert_eq!(lost("first-replica"), "nothing", "{screen}");
    assert_ne!(lost("log"), "not measured", "{screen}");
    assert_ne!(lost("to-file"), "not measured", "{screen}");
}

#[test]
fn link_is_measured_with_and_without_waiting_for_each_pause() {
    let screen = run("replication ack=to-file,to-file+link pause=0,50000 rate=20 seconds=0.3");
    let throughput = |name: &str| -> f64 {
        let line = screen.lines().find(|line| line.starts_with(name));
        let last_cell = line.and_then(|line| line.split_whitespace().last());
        let digits = last_cell.expect(&screen).replace(',', "");
        digits.parse().expect(&screen)
    };
    for name in [
        "to-file pause=0",
        "to-file pause=50000",
        "to-file+link pause=0",
    ] {
        assert!(throughput(name) > 0.0, "{screen}");
    }
    // An fsync has at most one write of each of the two clients. A slow machine only lowers the rate.
    assert!(throughput("to-file+link pause=50000") < 60.0, "{screen}");
    assert!(screen.contains("link ack (ms)"), "{screen}");
    assert!(!screen.contains("To lose no"), "{screen}");
}
