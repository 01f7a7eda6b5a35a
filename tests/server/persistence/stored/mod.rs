//! Opens the files that earlier versions have stored, and compares their contents with what those versions have replied.
//!
//! `tests/server/stored/VERSION/CASE` has the files in `data`, and the replies in `contents.txt`. Neither ever changes: if a test here
//! fails, the reader is wrong. With `DOVETAIL_RECORD_STORED=VERSION`, each test first adds its case for that version.

mod cases;
mod fixture;
mod later_versions;
mod query;
mod writer;

use std::env;
use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::durable::{Findings, last_increment, start_in_dir};
use dovetail_tests::setup::ShortError;

use fixture::Fixture;
use writer::Stored;

/// Makes a test of each of these functions of [`cases`]. Its name is also that of its directories.
macro_rules! cases {
    ($($case:ident),+ $(,)?) => {
        const CASES: &[&str] = &[$(stringify!($case)),+];
        mod opens { $(
            #[test]
            fn $case() -> Result<(), super::ShortError> {
                Ok(super::open_in_all_versions(stringify!($case), super::cases::$case)?)
            }
        )+ }
    };
}

cases! {
    snapshot_redis7, snapshot_redis8, snapshot_redis88, snapshot_valkey9, snapshot_with_every_type,
    hybrid_stopped, hybrid_killed, aof_stopped, aof_killed, direct_stopped, direct_killed,
    checkpoint_stopped, checkpoint_killed, hot_backup, markers, history, history_of_checkpoints,
    backlog_stopped, backlog_killed, replica_stopped, replica_killed,
    cluster_node, cluster_journal, quorum_member, sentinel, acl_file, rewritten_config,
}

fn open_in_all_versions(case: &str, write: fn() -> Result<Stored>) -> Result<()> {
    if let Ok(version) = env::var("DOVETAIL_RECORD_STORED") {
        Fixture::of(&version, case).create(&write()?)?;
    }

    let mut fixtures = Fixture::all()?;
    fixtures.retain(|fixture| fixture.case == case);
    ensure!(!fixtures.is_empty(), "no version has the case {case}");

    let mut findings = Findings::default();
    for fixture in fixtures {
        findings.row(&fixture.version, fixture.copy()?.open());
    }
    findings.verdict()
}

#[test]
fn every_directory_has_a_test() -> Result<(), ShortError> {
    for Fixture { version, case } in Fixture::all()? {
        assert!(CASES.contains(&case.as_str()), "{version}/{case}");
    }
    Ok(())
}

#[test]
fn a_file_with_the_first_footer_becomes_an_ordinary_one() -> Result<(), ShortError> {
    Ok(migrate_first_footer()?)
}

fn migrate_first_footer() -> Result<()> {
    let has_footer = |bytes: &[u8]| bytes.windows(8).any(|it| it == b"DVTLEND1");
    let fixture = Fixture::of("b8538144", "direct_killed");

    let fixed = fixture.copy()?;
    let path = last_increment(fixed.dir.path())?;
    ensure!(has_footer(&fs::read(&path)?));
    let (said, is_done) = fixed.check(&["--fix", "appendonlydir"])?;
    ensure!(is_done && !has_footer(&fs::read(&path)?), "{said}");
    fixed.open()?;

    // Writes that follow the old data survive the next crash.
    let copy = fixture.copy()?;
    let launch = copy.launch()?.option("aof-load-truncated", "no");
    let server = start_in_dir(&launch, copy.dir)?;
    server.client()?.expect("SET next 1", "+OK\r\n")?;
    let server = start_in_dir(&launch, server.into_dir())?;
    let both = "*2\r\n$9\r\ntwo words\r\n$1\r\n1\r\n";
    server.client()?.expect("MGET tail_few:text next", both)
}
