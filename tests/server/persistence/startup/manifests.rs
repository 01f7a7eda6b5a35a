//! Manifests, missing and unknown files, and the layouts of older servers.

use std::fs;
use std::path::Path;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    Contents, Findings, Start, aof_folder, contents, ensure_same, manifest, records, start_in,
    start_in_dir, strings,
};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::{Setup, one_poller, until};

use super::{
    BASE, Folder, INCR, LONE, PAIR, SNAPSHOT, loads, logging, refuses, refuses_at, snapshot, two,
};

/// Malformed lines of a manifest.
const LINES: &[(&str, &str)] = &[
    (
        "blank line",
        "\nfile appendonly.aof.1.incr.aof seq 1 type i\n",
    ),
    ("few words", "file appendonly.aof.1.incr.aof seq 1\n"),
    (
        "odd words",
        "file appendonly.aof.1.incr.aof seq 1 type i more\n",
    ),
    ("no file", "seq 1 type i other x\n"),
    (
        "no number",
        "file appendonly.aof.1.incr.aof type i other x\n",
    ),
    ("no type", "file appendonly.aof.1.incr.aof seq 1 other x\n"),
    ("number 0", "file appendonly.aof.1.incr.aof seq 0 type i\n"),
    (
        "open quote",
        "file \"appendonly.aof.1.incr.aof seq 1 type i\n",
    ),
];

fn malformed_manifests_are_refused(setup: &Setup) -> Result<()> {
    let long = format!("file {} seq 1 type i\n", "x".repeat(2000));
    let second = format!("{PAIR}file appendonly.aof.2.base.aof seq 2 type b\n");
    let falling = format!("file appendonly.aof.2.incr.aof seq 2 type i\n{LONE}");
    let too_long = "The AOF manifest file contains too long line";
    let unknown = "file appendonly.aof.1.incr.aof seq 1 type x\n";
    let mut rows = vec![
        ("empty", "", "Found an empty AOF manifest"),
        ("no end of line", LONE.trim_end(), too_long),
        ("long line", &long, too_long),
        ("type x", unknown, "Unknown AOF file type"),
        (
            "two bases",
            &second,
            "Found duplicate base file information",
        ),
        (
            "numbers that fall",
            &falling,
            "Found a non-monotonic sequence number",
        ),
        ("a path", "file ../x/incr.aof seq 1 type i\n", "path"),
    ];
    for (name, text) in LINES {
        rows.push((name, text, "Invalid AOF manifest file format"));
    }
    let mut findings = Findings::default();
    for (name, manifest, says) in rows {
        let folder = Folder::new(manifest)
            .file(INCR, two())
            .file(BASE, "")
            .file("appendonly.aof.2.incr.aof", "")
            .file("appendonly.aof.2.base.aof", "");
        let verdict = refuses(&logging(setup), folder.make()?, &[says]).map(drop);
        findings.row(name, verdict);
    }
    findings.verdict()
}

fn unusual_but_valid_manifests_are_accepted(setup: &Setup) -> Result<()> {
    let rows: &[(&str, String)] = &[
        ("comment", format!("# a comment\n{LONE}")),
        (
            "other order",
            "type i seq 1 file appendonly.aof.1.incr.aof\n".to_owned(),
        ),
        (
            "more pairs",
            "file appendonly.aof.1.incr.aof seq 1 type i colour red\n".to_owned(),
        ),
        (
            "offsets",
            "file appendonly.aof.1.incr.aof seq 1 type i startoffset 1024 endoffset 2048\n"
                .to_owned(),
        ),
        (
            "quotes",
            "file \"appendonly.aof.1.incr.aof\" seq \"1\" type i\n".to_owned(),
        ),
        (
            "gap in the numbers",
            format!("{LONE}file appendonly.aof.7.incr.aof seq 7 type i\n"),
        ),
    ];
    let mut findings = Findings::default();
    for (name, manifest) in rows {
        let folder = Folder::new(manifest)
            .file(INCR, two())
            .file("appendonly.aof.7.incr.aof", "");
        let verdict = loads(&logging(setup), folder.make()?, &[("a", "1"), ("b", "2")]);
        findings.row(name, verdict.map(drop));
    }
    findings.verdict()
}

fn missing_files_of_the_manifest_stop_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let launch = logging(setup);
    let no_base = Folder::new(PAIR).file(INCR, two());
    let says = [BASE, "No such file or directory"];
    findings.row("base", refuses(&launch, no_base.make()?, &says).map(drop));
    let no_incr = Folder::new(PAIR).file(BASE, two());
    let says = [INCR, "No such file or directory"];
    findings.row("incr", refuses(&launch, no_incr.make()?, &says).map(drop));
    findings.verdict()
}

fn a_manifest_with_only_a_base_or_only_increments_is_enough(setup: &Setup) -> Result<()> {
    let pairs = [("a", "1"), ("b", "2")];
    let launch = logging(setup);
    let only_base = "file appendonly.aof.1.base.aof seq 1 type b\n";
    let (dir, _) = loads(
        &launch,
        Folder::new(only_base).file(BASE, two()).make()?,
        &pairs,
    )
    .context("only a base")?;
    let lines = manifest(dir.path())?;
    ensure!(lines.len() == 2 && lines[1].2 == "i", "{lines:?}");
    loads(&launch, Folder::new(LONE).file(INCR, two()).make()?, &pairs).context("only incr")?;
    let both = Folder::new(PAIR).file(BASE, "").file(INCR, "");
    loads(&launch, both.make()?, &[]).context("both empty")?;
    Ok(())
}

/// The start removes history files from the folder and the manifest. Files that the manifest does not name
/// stay.
fn history_files_are_removed_and_unknown_files_stay(setup: &Setup) -> Result<()> {
    let text = "file appendonly.aof.2.base.aof seq 2 type b\n\
                file appendonly.aof.1.base.aof seq 1 type h\n\
                file appendonly.aof.1.incr.aof seq 1 type h\n\
                file appendonly.aof.2.incr.aof seq 2 type i\n";
    let folder = Folder::new(text)
        .file(BASE, records(&["SET old 1"]))
        .file(INCR, records(&["SET older 1"]))
        .file("appendonly.aof.2.base.aof", two())
        .file("appendonly.aof.2.incr.aof", "")
        .file("appendonly.aof.9.incr.aof", records(&["SET stranger 1"]));
    let server = start_in_dir(&logging(setup), folder.make()?)?;
    let mut client = server.client()?;
    ensure_same(&strings(&[("a", "1"), ("b", "2")]), &contents(&mut client)?)?;
    let folder = aof_folder(server.dir());
    until("the history files are removed", || {
        let lines = manifest(server.dir())?;
        let gone = !folder.join(BASE).exists() && !folder.join(INCR).exists();
        Ok((gone && lines.iter().all(|line| line.2 != "h")).then_some(()))
    })?;
    ensure!(
        folder.join("appendonly.aof.9.incr.aof").exists(),
        "a file that the manifest does not name is still there"
    );
    Ok(())
}

/// Log files without a manifest may contain data, so the server must not begin a new log over them.
fn a_lost_manifest_stops_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    for (name, files) in [
        ("an increment", vec![INCR]),
        ("a base", vec![SNAPSHOT]),
        (
            "a later pair",
            vec!["appendonly.aof.5.base.rdb", "appendonly.aof.7.incr.aof"],
        ),
    ] {
        let mut folder = Folder::default();
        for file in &files {
            folder = folder.file(file, two());
        }
        let says = ["manifest", "appendonlydir"];
        let verdict = refuses(&logging(setup), folder.make()?, &says).and_then(|log| {
            let is_named = files.iter().any(|file| log.contains(file));
            ensure!(is_named, "no file is named:\n{}", tail(&log));
            Ok(())
        });
        findings.row(name, verdict);
    }
    findings.verdict()
}

/// Older servers use one file, which the new server moves into the folder of the log.
fn a_single_file_log_of_older_servers_is_converted(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let whole = two();
    let snapshot = snapshot()?;
    let tail = records(&["SELECT 0", "SET b 2"]);
    let torn = [&whole[..], b"*3\r\n$3\r\nSET\r\n$1\r\n"].concat();
    for (name, bytes) in [
        ("commands", whole.clone()),
        ("torn", torn.clone()),
        ("snapshot and commands", [&snapshot[..], &tail].concat()),
        (
            "snapshot and torn commands",
            [&snapshot[..], &tail, b"*3\r\n$3\r\nSE"].concat(),
        ),
    ] {
        let dir = TempDir::new()?;
        fs::write(dir.path().join("appendonly.aof"), &bytes)?;
        let verdict = loads(&logging(setup), dir, &[("a", "1"), ("b", "2")]);
        findings.row(name, verdict.and_then(|(dir, _)| moved(dir.path())));
    }
    let strict = logging(setup).option("aof-load-truncated", "no");
    let dir = TempDir::new()?;
    fs::write(dir.path().join("appendonly.aof"), &torn)?;
    let says = ["Unexpected end of file reading the append only file"];
    let at = whole.len()..torn.len() + 1;
    let verdict = refuses_at(&strict, dir, &says, "appendonly.aof", at);
    findings.row("torn, strictly", verdict);
    findings.verdict()
}

/// Redis writes the manifest before it moves the file. It may have been killed between the two.
fn an_interrupted_conversion_of_a_single_file_log_is_finished(setup: &Setup) -> Result<()> {
    let manifest = "file appendonly.aof seq 1 type b\n";
    let dir = Folder::new(manifest).make()?;
    fs::write(dir.path().join("appendonly.aof"), two())?;
    let (dir, _) = loads(&logging(setup), dir, &[("a", "1"), ("b", "2")])?;
    moved(dir.path())?;
    // A file in the folder is newer than one beside it.
    let dir = Folder::new(manifest).file("appendonly.aof", two()).make()?;
    fs::write(dir.path().join("appendonly.aof"), records(&["SET old 1"]))?;
    loads(&logging(setup), dir, &[("a", "1"), ("b", "2")])?;
    // With an increment after it, the base was already moved once: another file is not it.
    let dir = Folder::new(&format!("{manifest}{LONE}"))
        .file(INCR, two())
        .make()?;
    fs::write(dir.path().join("appendonly.aof"), two())?;
    let says = [
        "appendonly.aof is in the manifest",
        "No such file or directory",
    ];
    refuses(&logging(setup), dir, &says).map(drop)
}

fn moved(dir: &Path) -> Result<()> {
    ensure!(!dir.join("appendonly.aof").exists(), "it is still there");
    ensure!(aof_folder(dir).join("appendonly.aof").is_file(), "moved");
    let lines = manifest(dir)?;
    let base = ("appendonly.aof".to_owned(), 1, "b".to_owned());
    ensure!(lines[0] == base && lines.len() == 2, "{lines:?}");
    Ok(())
}

/// With `appendonly yes` and a snapshot but no log, the output must mention the snapshot, whether the server
/// loads it or not.
fn an_ignored_snapshot_is_mentioned_in_the_log_output(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let bytes = snapshot()?;
    fs::write(dir.path().join("dump.rdb"), &bytes)?;
    let server = match start_in(&logging(setup), dir)? {
        Start::Refused(refusal) => {
            refusal.ensure_clean_exit()?;
            ensure!(refusal.log.contains("dump.rdb"), "{}", refusal.log);
            return Ok(());
        }
        Start::Up(server) => server,
    };
    let held: Contents = contents(&mut server.client()?)?;
    ensure!(
        held == strings(&[("a", "1")]) || held.is_empty() && server.log().contains("dump.rdb"),
        "{} keys; the log:\n{}",
        held.len(),
        tail(&server.log())
    );
    let now = fs::read(server.dir().join("dump.rdb"))?;
    ensure!(now == bytes, "the snapshot has changed");
    Ok(())
}

/// With `appendonly no` and both a snapshot and a log, the server loads the snapshot and mentions the log. Without a
/// snapshot, it does not start.
fn an_ignored_append_only_log_is_mentioned_in_the_log_output(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "no");
    let folder = Folder::new(LONE).file(INCR, records(&["SET log 1"]));
    refuses(&launch, folder.make()?, &["the only copy", "appendonlydir"])?;

    let dir = folder.make()?;
    fs::write(dir.path().join("dump.rdb"), snapshot()?)?;
    let server = start_in_dir(&launch, dir)?;
    ensure_same(&strings(&[("a", "1")]), &contents(&mut server.client()?)?)?;
    let log = server.log();
    ensure!(log.contains("appendonlydir is ignored"), "{}", tail(&log));
    Ok(())
}

fn an_empty_folder_is_an_empty_dataset(setup: &Setup) -> Result<()> {
    let (dir, _) = loads(&logging(setup), TempDir::new()?, &[])?;
    let lines = manifest(dir.path())?;
    let named: Vec<(&str, u64)> = lines.iter().map(|l| (l.2.as_str(), l.1)).collect();
    ensure!(named == [("b", 1), ("i", 1)], "{lines:?}");
    let empty = TempDir::new()?;
    fs::create_dir(aof_folder(empty.path()))?;
    loads(&logging(setup), empty, &[]).context("an empty folder")?;
    Ok(())
}

fn configured_file_names_are_used(setup: &Setup) -> Result<()> {
    let launch = logging(setup)
        .option("appendfilename", "own.log")
        .option("appenddirname", "own");
    let (dir, _) = loads(&launch, TempDir::new()?, &[])?;
    let folder = dir.path().join("own");
    ensure!(folder.join("own.log.manifest").is_file(), "the manifest");
    ensure!(folder.join("own.log.1.incr.aof").is_file(), "an increment");
    ensure!(!aof_folder(dir.path()).exists(), "and no other folder");
    Ok(())
}

fn a_file_with_the_name_of_the_log_folder_stops_the_start(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    fs::write(aof_folder(dir.path()), "not a folder")?;
    refuses(&logging(setup), dir, &["appendonlydir"]).map(drop)
}

/// Keys of a snapshot that have expired are not loaded. Those of a log are loaded and then expire.
fn keys_that_expired_while_the_server_was_down_are_gone(setup: &Setup) -> Result<()> {
    let log = records(&["SELECT 0", "SET gone 1 PXAT 1000", "SET a 1", "SET late 2"]);
    let log = [log, records(&["PEXPIREAT late 2000", "INCR gone"])].concat();
    let dir = Folder::new(LONE).file(INCR, log).make()?;
    let server = start_in_dir(&logging(setup), dir)?;
    let mut client = server.client()?;
    for key in ["gone", "late"] {
        client.expect(&format!("GET {key}"), "$-1\r\n")?;
    }
    client.expect("GET a", "$1\r\n1\r\n")
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    malformed_manifests_are_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    unusual_but_valid_manifests_are_accepted,
    missing_files_of_the_manifest_stop_the_start,
    a_manifest_with_only_a_base_or_only_increments_is_enough,
    history_files_are_removed_and_unknown_files_stay,
    a_lost_manifest_stops_the_start,
    #[ignore = "needs Redis 7.0"]
    a_single_file_log_of_older_servers_is_converted,
    an_interrupted_conversion_of_a_single_file_log_is_finished,
    #[ignore = "needs Redis 7.0"]
    an_ignored_snapshot_is_mentioned_in_the_log_output,
    #[ignore = "needs Redis 7.0"]
    an_ignored_append_only_log_is_mentioned_in_the_log_output,
    an_empty_folder_is_an_empty_dataset,
    configured_file_names_are_used,
    a_file_with_the_name_of_the_log_folder_stops_the_start,
    keys_that_expired_while_the_server_was_down_are_gone,
);
