//! The demonstrations of `notes` run on real servers, and their pages show what happened.

use std::fs;
use std::process::Command;

use dovetail_testkit::process::TempDir;

const PROGRAM: &str = env!("CARGO_BIN_EXE_dovetail-bench");

/// Runs one round of a lesson, whose experiment `params` make small. Returns the printed text, and the page.
fn lesson(name: &str, params: &str, more: &[&str]) -> (String, String) {
    let folder = TempDir::new().expect("a folder can be created");
    let output = Command::new(PROGRAM)
        .current_dir(folder.path())
        .args(["notes", "--rounds", "1", "--name", name])
        .args(params.split(' '))
        .args(more)
        .output()
        .expect("the program runs");
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    let page = fs::read_to_string(folder.path().join("notes.html")).expect(&printed);
    (printed, page)
}

/// Checks that Dovetail confirms so many demonstrations, and that the page has these lines of their transcripts.
fn assert_confirmed(name: &str, params: &str, count: usize, lines: &[&str]) {
    let (printed, page) = lesson(name, &format!("server=dovetail {params}"), &[]);
    let confirmed = printed.matches("Confirmed with Dovetail.").count();
    assert_eq!(confirmed, count, "{printed}");
    for line in lines {
        assert!(page.contains(line), "{line} is not in {page}");
    }
}

const SMALL_FSYNC: &str = "persistence=aof keys=100 clients=1 seconds=0.01 rate=1k";
const SMALL_RECOVERY: &str = "persistence=rdb restart=before-rewrite keys=100";

#[test]
fn aof_has_effects_instead_of_requests() {
    let lines = ["\nSREM cards ", "\nPEXPIREAT name "];
    // Only Dovetail's power failures are emulated, so only it takes this parameter.
    let params = format!("{SMALL_FSYNC} uptime=0.01");
    assert_confirmed("fsync", &params, 1, &lines);
}

#[test]
fn rewrite_and_replica_keep_every_write() {
    let lines = ["\nSET visits 3\n", "has set these files aside"];
    assert_confirmed("recovery", SMALL_RECOVERY, 2, &lines);
}

#[test]
fn partition_is_shown_under_each_policy() {
    let params = "ack=async delay=0 rate=100 clients=1 seconds=0.01";
    assert_confirmed("consistency", params, 4, &["\n(error) READONLY "]);
}

#[test]
fn sentinels_find_each_other_and_need_a_majority() {
    let lines = ["REPLICAOF NO ONE\nOK\n", "\n(error) NOQUORUM 2 usable"];
    assert_confirmed("failover", "down-after=1k", 3, &lines);
}

#[test]
fn replica_waits_for_the_deletion_of_an_expired_key() {
    let params = "expiry-cycle=ordered jitter=0 keys=100";
    assert_confirmed("expiry", params, 1, &["\nDEL session\n"]);
}

#[test]
fn server_that_behaves_otherwise_contradicts_the_lesson() {
    // Without `SPOP`, the AOF has no `SREM`.
    let peer = format!("odd={PROGRAM} serve --rename-command SPOP TAKE");
    let params = format!("server=odd {SMALL_FSYNC}");
    let (printed, page) = lesson("fsync", &params, &["--peer", &peer]);
    let warning = "odd contradicts the lesson. It did not show that <code>SPOP</code> is logged as <code>SREM</code>.";
    assert!(page.contains(warning), "{printed}");
    assert!(!page.contains("Confirmed"), "{printed}");
}
