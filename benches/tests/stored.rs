//! The files that earlier releases have written keep their meaning, and those of later ones are refused.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Result, ensure};
use dovetail_testkit::process::TempDir;

const SWEEP: &str =
    "miss-ratio policy=lru trace=zipf keys=1k requests=5k cache=10% --rounds 1 --json sweep.json";

fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    fs::read_dir(folder)?
        .map(|entry| Ok(entry?.path()))
        .collect()
}

fn releases() -> Result<Vec<PathBuf>> {
    let mut all = entries(&Path::new(env!("CARGO_MANIFEST_DIR")).join("stored"))?;
    all.retain(|path| path.is_dir());
    ensure!(all.len() >= 2, "a release is missing");
    Ok(all)
}

/// Runs a command line in a new folder with one file, which it must not change.
struct Run {
    folder: TempDir,
    is_success: bool,
    /// All that it has printed, on one line.
    text: String,
}

impl Run {
    fn of(line: &str, name: &str, contents: &str) -> Result<Self> {
        let folder = TempDir::new()?;
        let file = folder.path().join(name);
        fs::write(&file, contents)?;
        let output = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
            .current_dir(folder.path())
            .args(line.split(' '))
            .output()?;
        ensure!(
            fs::read_to_string(file)? == contents,
            "{line} changes {name}"
        );

        let text = String::from_utf8([output.stdout, output.stderr].concat())?;
        Ok(Self {
            folder,
            is_success: output.status.success(),
            text: text.split_whitespace().collect::<Vec<_>>().join(" "),
        })
    }
}

#[test]
fn stored_results_give_the_tables_that_their_release_exported() -> Result<()> {
    for release in releases()? {
        for name in ["requests", "sweep"] {
            let stored = release.join(name);
            let results = fs::read_to_string(stored.join(name).with_extension("json"))?;
            let run = Run::of("compare old.json --export .", "old.json", &results)?;
            assert!(run.is_success, "{}", run.text);

            let mut tables = entries(&stored)?;
            tables.retain(|path| path.extension().is_some_and(|ending| ending == "csv"));
            assert!(!tables.is_empty());
            let long = fs::read_to_string(run.folder.path().join("results.csv"))?;
            let (lines, start) = match name {
                "requests" => (2 * 5, "requests,requests,dovetail-poll,dovetail,get,"),
                _ => (4, "miss-ratio,miss-ratio,lru,dovetail,zipf,10%,"),
            };
            assert_eq!(long.lines().count(), 1 + lines);
            assert!(
                long.lines()
                    .nth(1)
                    .is_some_and(|line| line.starts_with(start)),
                "{long}"
            );
            for table in tables {
                let today = run.folder.path().join(table.strip_prefix(&stored)?);
                let (today, then) = (fs::read_to_string(today)?, fs::read_to_string(table)?);
                assert_eq!(today.lines().count(), then.lines().count());
                // A table may have gained columns at its end.
                for (new, old) in today.lines().zip(then.lines()) {
                    assert!(
                        format!("{new},").starts_with(&format!("{old},")),
                        "{new}\n{old}"
                    );
                }
            }
        }
    }
    Ok(())
}

#[test]
fn stored_recording_gets_a_verdict_on_snapshots_only_with_its_largest_key() -> Result<()> {
    let line = "persistence persistence=rdb workload=app.txt uptime=0.1 cores=free --rounds 1";
    for release in releases()? {
        for (name, is_withheld) in [("whole.txt", false), ("large-key.txt", true)] {
            let run = Run::of(line, "app.txt", &fs::read_to_string(release.join(name))?)?;
            assert!(run.is_success, "{}", run.text);
            let reason = "no verdict on snapshots, because the recording lacks keys";
            assert_eq!(run.text.contains(reason), is_withheld, "{}", run.text);
        }
    }
    Ok(())
}

#[test]
fn stored_sweep_of_another_build_is_neither_resumed_nor_lost() -> Result<()> {
    for release in releases()? {
        // Only the first releases had a journal.
        let journal =
            fs::read_to_string(release.join("sweep/sweep.json.journal")).unwrap_or_default();
        let run = Run::of(SWEEP, "sweep.json.journal", &journal)?;
        assert!(run.is_success, "{}", run.text);

        let (folder, stored) = (run.folder.path(), release.join("sweep/sweep.json"));
        fs::copy(&stored, folder.join("sweep.json"))?;
        let again = Command::new(env!("CARGO_BIN_EXE_dovetail-bench"))
            .current_dir(folder)
            .args(SWEEP.split(' '))
            .output()?;
        assert!(again.status.success(), "{again:?}");
        assert_eq!(fs::read(folder.join("sweep.json.old"))?, fs::read(stored)?);
        assert!(!fs::read_to_string(folder.join("sweep.json"))?.contains("sieve"));
    }
    Ok(())
}

#[test]
fn stored_file_of_a_later_version_is_refused_by_name() -> Result<()> {
    let json = "{\"version\":3,\"rest\":\"unknown\"}\n";
    let recording = r#"1.000000 [0 recorder] "ECHO" "{\"version\":3}"
2.000000 [0 a] "SET" "k" "v"
"#;
    for (line, name, contents) in [
        ("compare later.json", "later.json", json),
        (SWEEP, "sweep.json", json),
        ("pollers workload=app.txt cores=free", "app.txt", recording),
        ("eviction workload=app.txt cores=free", "app.txt", recording),
        ("miss-ratio trace=app.txt", "app.txt", recording),
        ("advise app.txt --maxmemory 1gb", "app.txt", recording),
    ] {
        let run = Run::of(line, name, contents)?;
        let is_named = run.text.contains(name) && run.text.contains("the file has version 3");
        assert!(!run.is_success && is_named, "{line}: {}", run.text);
    }
    Ok(())
}
