//! Logs that end in the middle of a record, or in zeros.

use std::fs;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, aof_folder, contents, records, start_in_dir, stop};
use dovetail_tests::{Setup, one_poller};

use super::{BASE, Folder, HYBRID, INCR, LONE, PAIR, SNAPSHOT};
use super::{loads, logging, refuses, refuses_at, snapshot, two};

/// Torn ends that may follow complete commands in the last file of a log.
fn ends() -> Vec<(&'static str, Vec<u8>)> {
    let whole = records(&["MULTI", "SET a 9", "SET c 9"]);
    let multi = |tail: &[u8]| [&whole[..], tail].concat();
    vec![
        ("one byte", b"*".to_vec()),
        ("within the count", b"*3".to_vec()),
        ("after the count", b"*3\r\n".to_vec()),
        ("within a length", b"*3\r\n$3\r\nSET\r\n$1".to_vec()),
        (
            "within a word",
            b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$1\r\n".to_vec(),
        ),
        (
            "before the last end",
            b"*2\r\n$3\r\nDEL\r\n$1\r\na\r".to_vec(),
        ),
        ("within an annotation", b"#TS:17000".to_vec()),
        ("after MULTI", records(&["MULTI"])),
        ("within a transaction", whole.clone()),
        (
            "within a record of a transaction",
            multi(b"*3\r\n$3\r\nSET"),
        ),
        ("within EXEC", multi(b"*1\r\n$4\r\nEXEC\r")),
        ("a zero", b"\0".to_vec()),
        ("zeros", vec![0; 5000]),
        ("many zeros", vec![0; 100_000]),
        ("zeros within a count", [&b"*3"[..], &[0; 100]].concat()),
        (
            "zeros within a word",
            [&b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$9\r\nxx"[..], &[0; 4096]].concat(),
        ),
        ("zeros within a transaction", multi(&[0; 4096])),
        (
            "zeros within a record of a transaction",
            multi(&[&b"*3\r\n$3\r\nS"[..], &[0; 4096]].concat()),
        ),
    ]
}

/// The server truncates the file after the last complete record or transaction, and logs the offset. Later
/// writes must not be lost.
fn a_torn_end_of_the_last_file_is_truncated(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let whole = two();
    for (name, end) in ends() {
        let bytes = [&whole[..], &end].concat();
        let dir = Folder::new(LONE).file(INCR, bytes).make()?;
        // Without a timestamp, the bytes after the cut are known.
        let launch = logging(setup).option("aof-timestamp-enabled", "no");
        let launch = if setup.is_dovetail() {
            launch.option("aof-checksum", "no")
        } else {
            launch
        };
        let verdict = loads(&launch, dir, &[("a", "1"), ("b", "2")]);
        let verdict = verdict.and_then(|(dir, log)| {
            let file = fs::read(aof_folder(dir.path()).join(INCR))?;
            let tail = &file[whole.len()..];
            ensure!(file.starts_with(&whole), "more was cut");
            let next = records(&["SELECT 0", "SET added 1"]);
            let start = next.len().min(tail.len());
            let is_plain = tail[..start] == next[..start] || !setup.is_dovetail();
            ensure!(is_plain, "{}", tail.escape_ascii());
            ensure!(log.contains(INCR), "the file isn't named:\n{log}");
            let offsets = dovetail_tests::durable::offsets(&log);
            let at = whole.len() as u64;
            ensure!(offsets.contains(&at), "{at} isn't named:\n{log}");
            Ok(())
        });
        findings.row(name, verdict);
    }
    findings.verdict()
}

/// Redis truncates only the torn record of a transaction, and then appends confirmed writes behind its MULTI.
fn writes_between_an_open_transaction_and_the_next_are_loaded(setup: &Setup) -> Result<()> {
    let log = records(&["MULTI", "SET a 1", "SET b 2", "MULTI", "SET c 3", "EXEC"]);
    let dir = Folder::new(LONE).file(INCR, log).make()?;
    loads(&logging(setup), dir, &[("a", "1"), ("b", "2"), ("c", "3")])?;
    Ok(())
}

fn with_aof_load_truncated_no_a_torn_end_stops_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let whole = two();
    let strict = logging(setup).option("aof-load-truncated", "no");
    for (name, end) in ends() {
        let bytes = [&whole[..], &end].concat();
        let at = whole.len()..bytes.len() + 1;
        let dir = Folder::new(LONE).file(INCR, bytes).make()?;
        let says = ["Unexpected end of file reading the append only file"];
        findings.row(name, refuses_at(&strict, dir, &says, INCR, at));
    }
    findings.verdict()
}

fn a_damaged_end_is_dropped_up_to_the_configured_size(setup: &Setup) -> Result<()> {
    let whole = two();
    let damage = [
        &records(&["MULTI", "SET a 9"])[..],
        b"garbage\r\n",
        &records(&["SET b 9"]),
    ]
    .concat();
    let bytes = [&whole[..], &damage].concat();
    let allowing =
        |size: usize| logging(setup).option("aof-load-corrupt-tail-max-size", &size.to_string());

    let dir = Folder::new(LONE).file(INCR, bytes.clone()).make()?;
    let (_, log) = loads(&allowing(damage.len()), dir, &[("a", "1"), ("b", "2")])?;
    ensure!(
        log.contains(&format!("drops {} bytes", damage.len())),
        "{log}"
    );

    let at = whole.len()..bytes.len();
    let remedy = format!("the tail has {} bytes", damage.len());
    let path = format!("/{INCR}");
    for size in [0, damage.len() - 1] {
        let dir = Folder::new(LONE).file(INCR, bytes.clone()).make()?;
        refuses_at(&allowing(size), dir, &[&remedy, &path], INCR, at.clone())?;
    }
    let dir = Folder::new(PAIR).file(BASE, bytes).file(INCR, Vec::new());
    refuses_at(
        &allowing(damage.len()),
        dir.make()?,
        &["not the last file"],
        BASE,
        at,
    )
}

/// Only the last file can be torn by a crash. In other files the same is damage.
fn a_torn_end_of_an_earlier_file_is_refused(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let whole = two();
    for (name, end) in ends() {
        let bytes = [&whole[..], &end].concat();
        let at = whole.len()..bytes.len() + 1;
        for (kind, last) in [("", Vec::new()), (", before more", records(&["SET c 3"]))] {
            let dir = Folder::new(PAIR).file(BASE, bytes.clone()).file(INCR, last);
            let verdict = refuses_at(&logging(setup), dir.make()?, &[], BASE, at.clone());
            findings.row(&format!("{name}{kind}"), verdict);
        }
    }
    findings.verdict()
}

/// Unusual but complete ends.
fn a_complete_end_is_not_changed(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    for (name, end) in [
        ("nothing", Vec::new()),
        ("an annotation", b"#TS:1700000000\r\n".to_vec()),
        ("an annotation of another kind", b"#hello\n".to_vec()),
        (
            "a transaction",
            records(&["MULTI", "SET a 1", "SELECT 0", "SET b 2", "EXEC"]),
        ),
        ("an empty transaction", records(&["MULTI", "EXEC"])),
        ("another spelling", records(&["sEt a 1", "select 0"])),
    ] {
        let bytes = [two(), end].concat();
        let strict = logging(setup).option("aof-load-truncated", "no");
        let dir = Folder::new(LONE).file(INCR, bytes.clone()).make()?;
        let verdict = loads(&strict, dir, &[("a", "1"), ("b", "2")]).and_then(|(dir, _)| {
            let file = fs::read(aof_folder(dir.path()).join(INCR))?;
            ensure!(file.starts_with(&bytes), "something was cut");
            Ok(())
        });
        findings.row(name, verdict);
    }
    findings.verdict()
}

/// Snapshots must be complete, even with `aof-load-truncated yes`.
fn truncated_and_damaged_snapshots_stop_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let whole = snapshot()?;
    let short = whole[..whole.len() - 3].to_vec();
    let mut damaged = whole.clone();
    damaged[whole.len() - 12] ^= 1;
    let mut other = whole.clone();
    other[5..9].copy_from_slice(b"0099");
    for (name, bytes) in [
        ("empty", Vec::new()),
        ("short", short),
        ("damaged", damaged),
        ("of tomorrow", other),
    ] {
        let folder = Folder::new(HYBRID).file(SNAPSHOT, bytes.clone());
        let dir = folder.file(INCR, two()).make()?;
        let verdict = refuses(&logging(setup), dir, &[SNAPSHOT]);
        findings.row(name, verdict.map(drop));
        let alone = Folder::new("file appendonly.aof.1.base.rdb seq 1 type b\n");
        let dir = alone.file(SNAPSHOT, bytes.clone()).make()?;
        let verdict = refuses(&logging(setup), dir, &[SNAPSHOT]);
        findings.row(&format!("{name}, alone"), verdict.map(drop));
        let dir = dovetail_tests::process::TempDir::new()?;
        fs::write(dir.path().join("dump.rdb"), bytes)?;
        let verdict = refuses(&setup.launch(), dir, &["dump.rdb"]);
        findings.row(&format!("{name}, no log"), verdict.map(drop));
    }
    findings.verdict()
}

/// A transaction must be complete within one file.
fn a_transaction_that_continues_in_the_next_file_is_refused(setup: &Setup) -> Result<()> {
    let open = [two(), records(&["MULTI", "SET a 5"])].concat();
    let at = two().len()..open.len() + 1;
    let folder = Folder::new(PAIR)
        .file(BASE, open)
        .file(INCR, records(&["SET b 5", "EXEC"]));
    refuses_at(&logging(setup), folder.make()?, &[], BASE, at)
}

/// Tears the log again at the same offset after the server has repaired it.
fn a_log_can_be_torn_and_truncated_several_times(setup: &Setup) -> Result<()> {
    let mut dir = Folder::new(LONE).file(INCR, two()).make()?;
    for round in 1..5 {
        let path = aof_folder(dir.path()).join(INCR);
        let mut bytes = fs::read(&path)?;
        bytes.extend_from_slice(&records(&["MULTI", "SET a 9"]));
        bytes.truncate(bytes.len() - round);
        fs::write(&path, bytes)?;
        let server =
            start_in_dir(&logging(setup), dir).with_context(|| format!("round {round}"))?;
        let mut client = server.client()?;
        client.expect("GET a", "$1\r\n1\r\n")?;
        client.expect("INCR rounds", &format!(":{round}\r\n"))?;
        let held = contents(&mut client)?;
        ensure!(held.len() == 3, "round {round}: {} keys", held.len());
        dir = stop(server)?;
    }
    Ok(())
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_torn_end_of_the_last_file_is_truncated,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    with_aof_load_truncated_no_a_torn_end_stops_the_start,
    a_damaged_end_is_dropped_up_to_the_configured_size,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_torn_end_of_an_earlier_file_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_complete_end_is_not_changed,
    #[ignore = "needs Redis 7.0"]
    truncated_and_damaged_snapshots_stop_the_start,
    a_transaction_that_continues_in_the_next_file_is_refused,
    a_log_can_be_torn_and_truncated_several_times,
    writes_between_an_open_transaction_and_the_next_are_loaded,
);
