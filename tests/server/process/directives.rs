//! Whatever directive is accepted takes effect. `start_and_set` in the tests of the core compares the ways to set one.

use anyhow::{Result, ensure};
use dovetail_config::{Effect, find};
use dovetail_tests::deadline::until;
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::{Setup, one_poller};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// Directives that no code reads, although they hold.
const NOT_READ: &[&str] = &[
    // Payloads are always checked in full.
    "sanitize-dump-payload",
    // The old data are always freed in the background.
    "replica-lazy-flush",
    // The loader of the configuration carries out or refuses these lines by their names.
    "include",
    "sentinel",
];

/// Adds the names that follow a dot in the source files below `folder`, except in tests.
fn add_member_names(folder: &Path, names: &mut BTreeSet<String>) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.file_stem().is_some_and(|stem| stem == "tests") {
            continue;
        }
        if path.is_dir() {
            add_member_names(&path, names)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            for after_dot in fs::read_to_string(&path)?.split('.') {
                let name = after_dot
                    .chars()
                    .take_while(|char| char.is_ascii_alphanumeric() || *char == '_');
                names.insert(name.collect());
            }
        }
    }
    Ok(())
}

/// The compiler cannot report a field of the configuration that nothing reads, because all of them are public.
#[test]
fn some_code_reads_each_directive_that_is_said_to_work() -> Result<()> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let mut read = BTreeSet::new();
    for folder in ["engine", "backends", "server"] {
        add_member_names(&root.join(folder), &mut read)?;
    }

    // A row of the table begins with `field: type = default,`, and has its name in the next line.
    let mut rows = 0;
    let mut unread = Vec::new();
    for entry in fs::read_dir(root.join("engine/config/src/directives"))? {
        let text = fs::read_to_string(entry?.path())?;
        for (first, second) in text.lines().zip(text.lines().skip(1)) {
            let name = second.split('"').nth(1).unwrap_or_default();
            let (Some((field, _)), Some((_, row))) =
                (first.trim().split_once(": "), find(name.as_bytes()))
            else {
                continue;
            };
            rows += 1;
            if row.effect == Effect::Live && !read.contains(field) && !NOT_READ.contains(&name) {
                unread.push(name.to_owned());
            }
        }
    }
    ensure!(
        rows >= dovetail_config::all().count(),
        "only {rows} rows were found"
    );
    ensure!(unread.is_empty(), "nothing reads {unread:?}");
    Ok(())
}

fn import_mode_keeps_expired_keys_on_disk_and_over_a_restart(setup: &Setup) -> Result<()> {
    let launch = setup
        .launch()
        .option("import-mode", "yes")
        .option("tiered-store", "log")
        .option("tiered-min-value-size", "0")
        .option("tiered-spill-all", "yes");
    let value = "v".repeat(200);
    let server = launch.start()?;
    let mut source = server.client()?;
    source.expect("CLIENT IMPORT-SOURCE ON", "+OK\r\n")?;
    source.expect(&format!("SET session {value} PX 50"), "+OK\r\n")?;

    let mut other = server.client()?;
    until("the end of the TTL", || {
        Ok((other.say("EXISTS session")?.integer() == Some(0)).then_some(()))
    })?;
    source.expect("APPEND session !", ":201\r\n")?;
    source.expect("SAVE", "+OK\r\n")?;

    let server = start_in_dir(&launch, stop(server)?)?;
    let mut source = server.client()?;
    source.expect("CLIENT IMPORT-SOURCE ON", "+OK\r\n")?;
    source.expect("EXPIRE session 3600", ":1\r\n")?;
    server.client()?.expect("STRLEN session", ":201\r\n")
}

one_poller!(import_mode_keeps_expired_keys_on_disk_and_over_a_restart);
