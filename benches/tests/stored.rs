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
            for table in tables {
                let today = run.folder.path().join(table.strip_prefix(&stored)?);
                assert_eq!(fs::read_to_string(today)?, fs::read_to_string(table)?);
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
fn stored_journal_of_an_unfinished_sweep_is_not_overwritten() -> Result<()> {
    for release in releases()? {
        let journal = fs::read_to_string(release.join("sweep/sweep.json.journal"))?;
        let unfinished = journal.trim_end_matches("\"end\"\n");
        let run = Run::of(SWEEP, "sweep.json.journal", unfinished)?;
        let reason = "an unfinished sweep with another build";
        assert!(!run.is_success && run.text.contains(reason), "{}", run.text);
    }
    Ok(())
}

#[test]
fn stored_file_of_a_later_version_is_refused_by_name() -> Result<()> {
    let json = "{\"version\":2,\"rest\":\"unknown\"}\n";
    let recording = r#"1.000000 [0 recorder] "ECHO" "{\"version\":2}"
2.000000 [0 a] "SET" "k" "v"
"#;
    for (line, name, contents) in [
        ("compare later.json", "later.json", json),
        (SWEEP, "sweep.json", json),
        (SWEEP, "sweep.json.journal", json),
        ("pollers workload=app.txt cores=free", "app.txt", recording),
        ("eviction workload=app.txt cores=free", "app.txt", recording),
        ("miss-ratio trace=app.txt", "app.txt", recording),
        ("advise app.txt --maxmemory 1gb", "app.txt", recording),
    ] {
        let run = Run::of(line, name, contents)?;
        let is_named = run.text.contains(name) && run.text.contains("the file has version 2");
        assert!(!run.is_success && is_named, "{line}: {}", run.text);
    }
    Ok(())
}
