//! The program `dovetail-check`: checks snapshots and AOFs, and shows what they contain.
//!
//! | module | what it does |
//! | --- | --- |
//! | `check` | detects the type of a file and reads it |
//! | `convert` | rewrites a snapshot or an AOF for another server |
//! | `restore` | lists a history directory, and restores the data of any second in it |
//! | `folder` | finds and reads manifests |
//! | `preallocated` | finds the end of the data in a file that `disk direct` has not trimmed |
//! | `source` | reads files in pieces and shows the progress |
//! | `snapshot`, `modules`, `log` | count the contents of snapshots and AOFs |
//! | `checkpoint`, `salvage` | verify the cold values of a checkpoint; give up the damaged ones, after asking |
//! | `backup` | verifies the checksums in the manifest of a hot backup, and updates them for a truncation |
//! | `trial` | loads an AOF as a server does |
//! | `unusable` | finds keys and indexes in formats that a server cannot read |
//! | `counts` | counters of bounded size |
//! | `report` | the results |
//! | `text_report`, `json_report` | print the results |
//! | `terminal` | prints text without its control characters |
//! | `repair` | truncates damaged AOFs, after asking |
//! | `preview` | shows the commands that a truncation removes |
//!
//! Not here: the command line, which is in the library (`command_line::check`), and the file formats, which are in `dataset::rdb` and `aof`.

#![forbid(unsafe_code)]

mod backup;
mod check;
mod checkpoint;
mod convert;
mod counts;
mod folder;
mod json_report;
mod log;
mod modules;
mod preallocated;
mod preview;
mod repair;
mod report;
mod restore;
mod salvage;
mod snapshot;
mod source;
mod terminal;
mod text_report;
mod trial;
mod unusable;

use clap::error::ErrorKind;
use clap::{CommandFactory as _, Parser as _};
use dovetail_backends::sys::file::is_device_or_pipe;
use dovetail_dataset::rdb::Format;
use dovetail_server::command_line::check::Arguments;
use json_report::Entry;
use repair::{CutRequest, Outcome};
use report::{Checked, Status};
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use terminal::{Escaped, print, warn};

/// The exit code of a conversion that would lose data.
const LOSS_CODE: u8 = 3;

fn main() -> ExitCode {
    let args = Arguments::parse();
    let status = match args.convert {
        Some(format) => convert(format, &args),
        None if args.restore => Some(restore::run(&args)),
        None => Some(run(&args)),
    };
    ExitCode::from(match status {
        Some(Status::Whole) => 0,
        Some(Status::Damaged) => 1,
        Some(Status::Unreadable) => 2,
        None => LOSS_CODE,
    })
}

/// Converts the first file. Returns `None` if that would lose data, and the user has not agreed to it.
fn convert(format: Format, args: &Arguments) -> Option<Status> {
    let [input, output] = &*args.files else {
        let why = "--convert needs two files: the one to read, and the one to write";
        let mut command = Arguments::command();
        command.error(ErrorKind::WrongNumberOfValues, why).exit();
    };

    let request = convert::Request {
        input,
        output,
        format,
        allows_loss: args.allow_loss,
        dropped_types: &args.drop_type,
        arg_bytes: args.proto_max_bulk_len,
        tiered_dir: args.tiered_dir.as_deref(),
    };
    match convert::convert(&request) {
        Ok(report) => {
            if is_device_or_pipe(output) {
                // The pipe may be standard output, where the report would become part of the snapshot.
                warn(report.trim_end());
            } else {
                print(&report);
            }
            Some(Status::Whole)
        }
        Err(error) => {
            warn(&format!("Nothing was converted: {}", error.why));
            error.status
        }
    }
}

fn run(args: &Arguments) -> Status {
    let mut status = Status::Whole;
    let mut entries = Vec::new();
    for path in &args.files {
        let (entry, own) = check_path(path, args);
        status = status.max(own);
        if args.json {
            entries.push(entry);
        }
    }
    if args.json {
        // JSON has escapes of its own. A closed pipe must not change the exit code.
        writeln!(io::stdout(), "{}", json_report::document(&entries, status)).ok();
    }
    status
}

/// Checks the format of the files at `path`, and whether a server loads them.
fn examine(path: &Path, args: &Arguments) -> Checked {
    let mut checked = check::check(path, args);
    // The command that a server prints lacks the options with which a trial would load the same files.
    if !args.drop_damaged {
        trial::load(&mut checked, args);
    }
    unusable::judge(&mut checked);
    checked
}

/// Checks one path of the command line, and repairs or truncates the AOF if requested.
fn check_path(path: &Path, args: &Arguments) -> (Entry, Status) {
    // The server names the damaged file, but the later files of its AOF must go too.
    let listing = args.drop_damaged.then(|| folder::manifest_listing(path));
    let manifest = listing.and_then(|it| Some(it.ok()??.0));
    let checked = examine(manifest.as_deref().unwrap_or(path), args);
    if !args.json {
        print(&text_report::whole_text(&checked));
    }
    let request = match args.truncate_to_timestamp {
        Some(until) => CutRequest::Later(until),
        None if args.drop_damaged => CutRequest::Damaged,
        None if args.fix => return fix(checked, args),
        None => {
            let status = checked.status();
            return (Entry::new(checked), status);
        }
    };
    cut_if_allowed(checked, request, args)
}

/// The stream for questions.
fn talk(args: &Arguments) -> Box<dyn Write> {
    if args.json {
        Box::new(Escaped(io::stderr()))
    } else {
        Box::new(Escaped(io::stdout()))
    }
}

/// Runs `--fix`: gives up damaged cold values, and then removes a torn tail. Returns the entry for
/// the report, and the status afterwards.
fn fix(mut checked: Checked, args: &Arguments) -> (Entry, Status) {
    let Some(damaged) = salvage::damaged(&checked) else {
        return cut_if_allowed(checked, CutRequest::Tail, args);
    };

    let (file, values) = damaged;
    let outcome = salvage::salvage(file, values, args.yes, &mut talk(args));
    let outcome = outcome.map(|()| values.clone());
    let remark = match &outcome {
        Ok(_) => {
            checked = examine(&checked.path, args);
            let verdicts = text_report::verdict_text(&checked);
            format!("Repaired and synced to the disk. Checked again:\n{verdicts}")
        }
        Err(why) => format!("Not repaired: {why}\n"),
    };
    if !args.json {
        print(&remark);
    }

    let (mut entry, status) = match checked.status() {
        Status::Damaged if outcome.is_ok() => cut_if_allowed(checked, CutRequest::Tail, args),
        status => (Entry::new(checked), status),
    };
    entry.salvage = Some(outcome.map_err(|why| why.to_string()));
    (entry, status)
}

/// Truncates the AOF as requested if that is safe and the user agrees, and then checks it again.
fn cut_if_allowed(checked: Checked, request: CutRequest, args: &Arguments) -> (Entry, Status) {
    let outcome = repair::repair(&checked, request, args.yes, &mut talk(args));
    let mut entry = Entry::new(checked);
    let remark = match outcome {
        Ok(Outcome::Done(cut)) => {
            entry.checked = examine(&entry.checked.path, args);
            let kept = cut.kept.iter();
            let kept: Vec<_> = kept
                .map(|path| format!("The removed bytes are kept in {}\n", path.display()))
                .collect();
            let remark = format!(
                "{}Cut to {} bytes and synced to the disk. Checked again:\n{}",
                kept.concat(),
                text_report::grouped(cut.to),
                text_report::verdict_text(&entry.checked)
            );
            entry.cut = Some(cut);
            remark
        }
        Ok(Outcome::Nothing) => "Nothing to cut.\n".to_owned(),
        Ok(Outcome::Declined) => {
            entry.not_cut = Some("the answer was not yes".to_owned());
            "\nNothing was cut.\n".to_owned()
        }
        Err(refusal) => {
            entry.not_cut = Some(refusal.to_string());
            format!("Nothing was cut: {refusal}\n")
        }
    };

    if !args.json {
        print(&remark);
    }

    // `--truncate-to-timestamp` has failed if later commands are still in the AOF, even if the AOF is intact.
    let is_left = entry.not_cut.is_some() && matches!(request, CutRequest::Later(_));
    let status = if is_left {
        Status::Unreadable
    } else if request == CutRequest::Damaged && entry.cut.is_some() {
        // The verdict on a checkpoint before the cut depends on `--tiered-dir`.
        Status::Whole
    } else {
        entry.checked.status()
    };
    (entry, status)
}
