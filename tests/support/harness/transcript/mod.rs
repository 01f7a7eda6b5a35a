//! Transcripts: text files with commands and their exact replies.
//!
//! `docs/internals/contributing/transcripts.md` describes the format. `DOVETAIL_TRANSCRIPTS` selects
//! files, and `DOVETAIL_RECORD=1` rewrites their replies with those of the server under test.

mod notation;
mod parse;
mod pattern;
mod record;
mod replies;
mod run;

use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};
use std::{env, fs, panic, thread};

use anyhow::{Context, Result, ensure};

use self::parse::Transcript;
use crate::oracle::NewerServer;
use crate::{Launch, SOURCES, Setup};

/// Runs the transcripts in `path`, which is a file or a folder below `tests`. Each file gets a
/// server of its own.
///
/// # Errors
/// Lists the cases that fail.
pub fn run(setup: &Setup, path: &str) -> Result<()> {
    let is_recording = env::var("DOVETAIL_RECORD").is_ok_and(|value| value == "1");
    for_each_file(&selected_files(path)?, |file| {
        if is_recording {
            record_file(setup, file)?;
        }
        // After a recording, this finds the replies that change from run to run.
        let transcript = Transcript::parse(&fs::read_to_string(file)?)?;
        check(&transcript, &launch(setup, &transcript))
    })
}

/// Runs the transcripts in `path` that name `peer` in a line `@peer`, on that server.
///
/// # Errors
/// Lists the cases that fail. Also fails if the peer is not installed.
pub fn run_on_peer(peer: NewerServer, path: &str) -> Result<()> {
    let launch = peer.launch()?;
    for_each_file(&selected_files(path)?, |file| {
        let transcript = Transcript::parse(&fs::read_to_string(file)?)?;
        if transcript.peers.contains(&peer) {
            check(&transcript, &launch)?;
        }
        Ok(())
    })
}

/// A launch of the server under test. Only Dovetail gets the directives of the transcript.
fn launch(setup: &Setup, transcript: &Transcript) -> Launch {
    let mut launch = setup.launch();
    if setup.is_dovetail() {
        for (name, value) in &transcript.config {
            launch = launch.option(name, value);
        }
    }
    launch
}

fn check(transcript: &Transcript, launch: &Launch) -> Result<()> {
    let failures = run::failures(transcript, &launch.start()?);
    let count = failures.len();
    ensure!(count == 0, "{count} cases fail:\n{}", failures.join("\n"));
    Ok(())
}

/// Rewrites the replies in `file` that differ from those of the server under test.
fn record_file(setup: &Setup, file: &Path) -> Result<()> {
    // The tests of all pollers may run at once, and have the same files.
    static RECORDING: Mutex<()> = Mutex::new(());
    let _guard = RECORDING.lock().unwrap_or_else(PoisonError::into_inner);

    let text = fs::read_to_string(file)?;
    let transcript = Transcript::parse(&text)?;
    let server = launch(setup, &transcript).start()?;
    let recorded = record::record(&text, &transcript, &server);
    if recorded != text {
        fs::write(file, recorded)?;
    }
    Ok(())
}

/// The transcripts in `path`. If `DOVETAIL_TRANSCRIPTS` is set, only those whose path below `tests`
/// contains one of its comma-separated parts.
fn selected_files(path: &str) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    find_files(Path::new(SOURCES).join(path), &mut files)?;
    files.sort();

    if let Ok(parts) = env::var("DOVETAIL_TRANSCRIPTS") {
        files.retain(|file| {
            let name = short_name(file);
            parts.split(',').any(|part| name.contains(part))
        });
    }
    ensure!(!files.is_empty(), "no transcript in {path} is selected");
    Ok(files)
}

fn find_files(path: PathBuf, files: &mut Vec<PathBuf>) -> Result<()> {
    if path.extension().is_some_and(|extension| extension == "txt") {
        files.push(path);
    } else if path.is_dir() {
        for entry in fs::read_dir(&path)? {
            find_files(entry?.path(), files)?;
        }
    }
    Ok(())
}

/// The path of `file` below `tests`.
fn short_name(file: &Path) -> String {
    let below = file.strip_prefix(SOURCES).unwrap_or(file);
    below.display().to_string()
}

/// Calls `task` for all files, on one thread for each core. The error lists each file that failed.
fn for_each_file(files: &[PathBuf], task: impl Fn(&Path) -> Result<()> + Sync) -> Result<()> {
    let next = AtomicUsize::new(0);
    let work = || {
        let mut errors = Vec::new();
        while let Some(file) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
            if let Err(error) = task(file).with_context(|| short_name(file)) {
                errors.push(format!("{error:#}"));
            }
        }
        errors
    };

    let thread_count = thread::available_parallelism().map_or(1, NonZero::get);
    let mut errors = Vec::new();
    thread::scope(|scope| {
        let workers: Vec<_> = (0..thread_count).map(|_| scope.spawn(work)).collect();
        for worker in workers {
            match worker.join() {
                Ok(of_worker) => errors.extend(of_worker),
                Err(payload) => panic::resume_unwind(payload),
            }
        }
    });

    errors.sort();
    ensure!(errors.is_empty(), "\n{}", errors.join("\n\n"));
    Ok(())
}
