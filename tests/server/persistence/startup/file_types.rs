//! Folders, pipes and devices with the names of persistence files: the start must fail with a clear error,
//! and not hang.

use std::fs;
use std::os::unix::fs::{FileTypeExt as _, symlink};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, aof_folder, refused, start_in_dir, stop};
use dovetail_tests::process::{TempDir, tail};
use dovetail_tests::{Launch, Setup, one_poller};

use super::{BASE, Folder, INCR, LONE, PAIR, logging, two};

/// The name of the manifest.
const MANIFEST: &str = "appendonly.aof.manifest";
/// The types of files, with the expected error text.
const KINDS: [(&str, &str); 4] = [
    ("pipe", "not a regular file"),
    ("device", "not a regular file"),
    ("folder", "Is a directory"),
    ("socket", "No such device or address"),
];

/// Creates a file of this type.
fn put(kind: &str, path: &Path) -> Result<()> {
    drop(fs::remove_file(path));
    match kind {
        "pipe" => {
            let status = Command::new("mkfifo").arg(path).status();
            ensure!(status.context("running mkfifo, of coreutils")?.success());
        }
        "device" => symlink("/dev/zero", path)?,
        "folder" => fs::create_dir(path)?,
        _ => drop(UnixListener::bind(path)?),
    }
    Ok(())
}

/// Checks that the server refuses to start, with the name of the file and the reason.
fn refuses(launch: &Launch, dir: TempDir, name: &str, reason: &str) -> Result<()> {
    let refusal = refused(launch, dir)?;
    let is_said = |line: &str| line.contains(name) && line.contains(reason);
    ensure!(
        refusal.log.lines().any(is_said),
        "the error for {name} does not contain {reason:?}:\n{}",
        tail(&refusal.log)
    );
    Ok(())
}

fn folders_pipes_and_other_non_files_stop_the_start(setup: &Setup) -> Result<()> {
    let mut findings = Findings::default();
    let launch = logging(setup);
    for (kind, reason) in KINDS {
        let dir = TempDir::new()?;
        put(kind, &dir.path().join("dump.rdb"))?;
        let verdict = refuses(&setup.launch(), dir, "dump.rdb", reason);
        findings.row(&format!("{kind} for a snapshot"), verdict);
        for (name, manifest) in [(BASE, PAIR), (INCR, LONE), (MANIFEST, LONE)] {
            let dir = Folder::new(manifest).file(BASE, two()).file(INCR, two());
            let dir = dir.make()?;
            put(kind, &aof_folder(dir.path()).join(name))?;
            // Folders do not count when the server looks for files.
            let is_unseen = kind == "folder" && name == MANIFEST;
            let (file, reason) = if is_unseen {
                (BASE, "no manifest")
            } else {
                (name, reason)
            };
            let verdict = refuses(&launch, dir, file, reason);
            findings.row(&format!("{kind} for {name}"), verdict);
        }
    }
    findings.verdict()
}

/// A symbolic link to a file works like the file itself.
fn links_to_files_are_followed(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("SAVE", "+OK\r\n")?;
    let dir = stop(server)?;
    let name = dir.path().join("dump.rdb");
    let other = dir.path().join("other.rdb");
    fs::rename(&name, &other)?;
    symlink(&other, &name)?;
    let server = start_in_dir(&setup.launch(), dir)?;
    server.client()?.expect("GET a", "$1\r\n1\r\n")
}

/// A snapshot in a pipe could not be loaded again, so saving fails.
fn a_snapshot_does_not_replace_a_pipe(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    put("pipe", &server.dir().join("dump.rdb"))?;
    let reply = client.say("DEBUG RELOAD NOSAVE")?.to_string();
    ensure!(reply.starts_with("\"-ERR"), "{reply}");
    client.expect("SET a 1", "+OK\r\n")?;

    let reply = client.say("SAVE")?.text();
    ensure!(reply.contains("/dump.rdb: not a regular file"), "{reply}");
    let kind = fs::metadata(server.dir().join("dump.rdb"))?.file_type();
    ensure!(kind.is_fifo(), "the pipe was replaced");
    Ok(())
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    folders_pipes_and_other_non_files_stop_the_start,
    links_to_files_are_followed,
    a_snapshot_does_not_replace_a_pipe,
);
