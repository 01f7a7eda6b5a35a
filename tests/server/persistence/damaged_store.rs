//! `dovetail-check` on checkpoints whose store is damaged: it names the keys, and its repair loses nothing else.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::ballast::write_ballast;
use dovetail_tests::durable::{
    Contents, aof_folder, contents, ensure_same, last_increment, refused, start_in_dir,
    with_plain_files,
};
use dovetail_tests::process::TempDir;
use dovetail_tests::programs::run_any;
use dovetail_tests::setup::{by_depth, checker};
use dovetail_tests::{Launch, Server, Setup, one_poller};

use crate::checkpoints::{checkpoint, kill, start_checkpointed, with_checkpoints};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_repair_loses_only_the_damaged_value_and_page,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    missing_and_short_files_are_named_and_repaired,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_repair_with_the_wrong_directory_is_refused,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_converted_checkpoint_has_all_values,
}

const ELEMENTS: usize = 3000;

/// Runs `dovetail-check`, and checks whether it succeeds and prints each of `texts`. Returns its output.
fn check(args: &[&str], path: &Path, succeeds: bool, texts: &[&str]) -> Result<String> {
    let (out, success) = run_any(Command::new(checker()?).arg(path).args(args), b"")?;
    ensure!(success == succeeds, "{args:?}: {out}");
    for text in texts {
        ensure!(out.contains(text), "{args:?}: no {text:?}: {out}");
    }
    Ok(out)
}

/// The data files of the store, with their bytes.
fn store_files(dir: &Path) -> Result<BTreeMap<PathBuf, Vec<u8>>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(dir.join("tiered"))? {
        let path = entry?.path();
        if path.to_string_lossy().contains("cold-log.0") {
            files.insert(path.clone(), fs::read(path)?);
        }
    }
    Ok(files)
}

/// Changes a byte wherever the store has `text`.
fn damage(dir: &Path, text: &str) -> Result<()> {
    for (path, mut bytes) in store_files(dir)? {
        // `str` has a fast search, and this keeps the offsets.
        let ascii = String::from_utf8(bytes.iter().map(|byte| byte & 0x7f).collect())?;
        let found = ascii.match_indices(text).map(|(at, _)| at);
        found.for_each(|at| bytes[at] ^= 1);
        fs::write(path, bytes)?;
    }
    Ok(())
}

/// Makes each value cold, and lets [`damage`] find it.
fn all_readable(launch: Launch) -> Launch {
    let launch = launch.option("tiered-spill-all", "yes");
    launch.option("tiered-compression", "none")
}

fn element(at: usize) -> String {
    format!("queued job {at:05} {}", "x".repeat(200))
}

/// Starts a server whose checkpoint has a paged list besides the ballast. Commands that need cold data follow.
fn start_with_list(launch: &Launch) -> Result<Server> {
    let server = launch.start()?;
    let mut client = server.client()?;
    let mut push = vec!["RPUSH".to_owned(), "queue".to_owned()];
    push.extend((0..ELEMENTS).map(element));
    client.call(&push)?;
    write_ballast(&server)?;
    checkpoint(&server)?;
    client.expect("APPEND ballast:3 later", ":4005\r\n")?;
    client.expect("LSET queue 100 later", "+OK\r\n")?;
    Ok(server)
}

/// Removes the keys that a report calls damaged from `contents`. Returns their number.
fn remove_named(contents: &mut Contents, report: &str) -> Result<usize> {
    let before = contents.len();
    for line in report.lines() {
        if let Some(rest) = line.strip_prefix("  damaged key in database ") {
            let (db, rest) = rest.split_once(": ").context("a key")?;
            let (key, _) = rest.rsplit_once(" (").context("what it loses")?;
            let removed = contents.remove(&(db.parse()?, key.into()));
            removed.with_context(|| format!("no such key: {line}"))?;
        }
    }
    Ok(before - contents.len())
}

fn a_repair_loses_only_the_damaged_value_and_page(setup: &Setup) -> Result<()> {
    let server = start_with_list(&with_plain_files(all_readable(with_checkpoints(setup))))?;
    let aof = aof_folder(server.dir());
    check(&[], &aof, false, &["stop it first"])?;
    let mut expected = contents(&mut server.client()?)?;
    let dir = kill(server)?;
    let files = store_files(dir.path())?;
    check(&[], &aof, true, &[", 0 damaged"])?;
    ensure!(files == store_files(dir.path())?, "the check has written");

    damage(dir.path(), &"00001234".repeat(500))?;
    damage(dir.path(), "queued job 01500")?;
    let mut increment = OpenOptions::new();
    let mut increment = increment.append(true).open(last_increment(dir.path())?)?;
    increment.write_all(b"*3\r\n$3\r\nSET")?;
    let named = ["0: ballast:1234 (its value)", "0: queue (1 of its "];
    let report = check(&[], &aof, false, &named)?;
    ensure!(remove_named(&mut expected, &report)? == 2, "{report}");
    check(&["--json"], &aof, false, &[r#""damaged_pages": 1"#])?;
    check(&["--fix"], &aof, false, &["the answer was not yes"])?;
    check(&["--fix", "--yes"], &aof, true, &["Repaired", "Cut to"])?;
    check(&[], &aof, true, &["given up by --fix, and not loaded: 2"])?;

    let server = start_in_dir(&with_checkpoints(setup), dir)?;
    ensure!(
        server
            .log()
            .contains("The key 'ballast:1234' in database 0")
    );
    let mut client = server.client()?;
    let left = client.say("LRANGE queue 0 -1")?;
    let left: Vec<_> = left.elements().iter().map(|it| it.text()).collect();
    let mut all: Vec<_> = (0..ELEMENTS).map(element).collect();
    all[100] = "later".to_owned();
    let gap = (0..left.len()).find(|&at| left[at] != all[at]);
    let (gap, lost) = (gap.context("nothing is lost")?, ELEMENTS - left.len());
    ensure!(lost < 50 && (gap..gap + lost).contains(&1500));
    ensure!(left[gap..] == all[gap + lost..]);
    client.expect("DEL queue", ":1\r\n")?;
    ensure_same(&expected, &contents(&mut client)?)?;
    client.expect("SAVE", "+OK\r\n")
}

fn missing_and_short_files_are_named_and_repaired(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-compression", "none");
    let server = start_checkpointed(&launch)?;
    // Chance decides which file has the keys of other types, and whether they lose only pages.
    let ballast = |server: &Server| -> Result<Contents> {
        let mut all = contents(&mut server.client()?)?;
        all.retain(|(_, key), _| key.starts_with(b"ballast:"));
        Ok(all)
    };
    let mut expected = ballast(&server)?;
    checkpoint(&server)?;
    let dir = kill(server)?;
    let aof = aof_folder(dir.path());
    let files = Vec::from_iter(store_files(dir.path())?);
    fs::remove_file(&files[1].0)?;
    fs::write(&files[2].0, &files[2].1[..100_001])?;
    let refusal = refused(&launch, dir)?;
    ensure!(refusal.log.contains("dovetail-check"));

    let name = |at: usize| files[at].0.file_name().unwrap_or_default().display();
    let missing = format!("{} is missing", name(1));
    let short = format!("{} is too short", name(2));
    let report = check(&["--fix", "--yes"], &aof, true, &[&missing, &short])?;
    let named = Vec::from_iter(report.lines().filter(|it| it.contains(": ballast:")));
    ensure!(remove_named(&mut expected, &named.join("\n"))? > by_depth(500, 1000));
    let server = start_in_dir(&launch, refusal.dir)?;
    ensure_same(&expected, &ballast(&server)?)?;
    checkpoint(&server)?;
    let dir = kill(server)?;
    let report = check(&[], &aof_folder(dir.path()), true, &[", 0 damaged"])?;
    ensure!(!report.contains("given up"), "{report}");
    Ok(())
}

fn a_repair_with_the_wrong_directory_is_refused(setup: &Setup) -> Result<()> {
    let launch = with_checkpoints(setup).option("tiered-dir", "ssd");
    let dir = kill(start_checkpointed(&launch)?)?;
    let other = kill(start_checkpointed(&launch)?)?;
    let aof = aof_folder(dir.path());
    check(&["--fix", "--yes"], &aof, false, &["with --tiered-dir"])?;
    for (folder, succeeds, text) in [
        (other.path().to_owned(), false, "no value in"),
        (other.path().join("ssd"), false, "move that file away"),
        (dir.path().join("ssd"), true, ", 0 damaged"),
    ] {
        let folder = folder.display().to_string();
        let args = ["--fix", "--yes", "--tiered-dir", &folder];
        check(&args, &aof, succeeds, &[text])?;
    }
    Ok(())
}

fn a_converted_checkpoint_has_all_values(setup: &Setup) -> Result<()> {
    let server = start_with_list(&with_checkpoints(setup))?;
    let expected = contents(&mut server.client()?)?;
    let dir = kill(server)?;
    let (aof, copy) = (aof_folder(dir.path()), TempDir::new()?);
    let target = aof_folder(copy.path()).display().to_string();
    let args = [&target, "--convert", "redis8"];
    let mut files = fs::read_dir(&aof)?.flatten().map(|entry| entry.path());
    let base = files.find(|path| path.extension().is_some_and(|it| it == "checkpoint"));
    let base = base.context("no checkpoint")?;
    check(&args, &base, false, &["this is a checkpoint"])?;
    check(&args, &aof, true, &[])?;
    let plain = start_in_dir(&setup.launch().option("appendonly", "yes"), copy)?;
    ensure_same(&expected, &contents(&mut plain.client()?)?)?;

    for (path, mut bytes) in store_files(dir.path())? {
        bytes.iter_mut().skip(2048).for_each(|byte| *byte = 0);
        fs::write(path, bytes)?;
    }
    let target = dir.path().join("incomplete");
    let args = [&*target.to_string_lossy(), "--convert", "redis8"];
    check(&args, &aof, false, &["Nothing was converted"])?;
    ensure!(!target.exists());
    Ok(())
}
