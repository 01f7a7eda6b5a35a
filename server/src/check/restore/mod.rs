//! `--restore`: lists the times that a history directory can restore, and builds the directory of a server for one of them.
//!
//! | module | what it does |
//! | --- | --- |
//! | `history` | chooses the files for a time, from their names alone |
//! | `read` | reads and verifies those files |
//! | `list` | shows the ranges and the flushes |
//! | `output` | writes the new directory |
//! | `time` | parses times |
//!
//! Invariants:
//! - The history is only read. The output shares with it only files that no server writes to again.
//! - The output gets its name when it is verified and durable.
//! - A damaged file counts as a missing one, so another base or timeline can take its place.
//!
//! Cost: the files are read once, and no command is executed.
//! Source: `docs/formats/history.md`.

mod history;
mod list;
mod output;
mod read;
mod time;

use super::print;
use super::report::Status;
use super::text_report::date_text;
use anyhow::{Result, bail};
use dovetail_aof::history::Role;
use dovetail_server::command_line::check::Arguments;
use history::{Goal, History, Plan};
use read::{DamagedFile, Flush};
use std::io::{self, Write as _};
use std::path::Path;

/// Lists or restores, as the command line says.
pub(crate) fn run(args: &Arguments) -> Status {
    let has_goal = args.to.is_some() || args.without_flush.is_some();
    let outcome = match (&*args.files, has_goal) {
        ([folder], false) => History::open(folder, args.timeline).and_then(list::list),
        ([folder, target], true) => restore(folder, target, args),
        _ => {
            warn(
                "Use `--restore HISTORY` to list the times, or `--restore HISTORY --to TIME NEW-DIR`.",
            );
            return Status::Unreadable;
        }
    };
    outcome.unwrap_or_else(|error| {
        warn(&format!("Cannot restore: {error:#}"));
        Status::Unreadable
    })
}

fn restore(folder: &Path, target: &Path, args: &Arguments) -> Result<Status> {
    let mut history = History::open(folder, args.timeline)?;
    output::refuse_target(target, folder)?;
    let to = args.to.as_deref().filter(|text| *text != "latest");
    let goal = Goal {
        second: to.map_or_else(|| history.last_second(), time::parse)?,
        is_latest: to.is_none(),
        without_flush: args.without_flush.as_deref().map(time::parse).transpose()?,
    };
    if goal.without_flush > Some(goal.second) && !goal.is_latest {
        bail!("the time of --without-flush is after that of --to");
    }

    loop {
        let plan = history.plan(&goal)?;
        match output::write(&history, &plan, &goal, target, args.allow_loss) {
            Ok(left_out) => {
                report(&plan, &goal, &left_out, target);
                return Ok(Status::Whole);
            }
            Err(error) => {
                let damaged: DamagedFile = error.downcast()?;
                warn(&damaged.to_string());
                history.forget(&damaged);
            }
        }
    }
}

fn report(plan: &Plan<'_>, goal: &Goal, left_out: &[Flush], target: &Path) {
    let target = target.display();
    let time = date_text(goal.second);
    let timeline = plan.chain.base.timeline;
    print(&format!(
        "Restored {time} of timeline {timeline} into {target}.\n"
    ));
    for flush in left_out {
        print(&format!("Left out: {flush}\n"));
    }
    if plan.role == Role::Replica {
        print("This is what a replica had received by then. Its primary may have been ahead.\n");
    }

    let tiering = if plan.chain.is_checkpoint() {
        " --tiering yes"
    } else {
        ""
    };
    print(&format!(
        "To look at the data, run:\n  \
         dovetail-server --port 6390 --dir {target} --appendonly yes{tiering} --save '' --import-mode yes\n\
         Without import-mode, a server deletes the keys whose TTL has passed since then.\n"
    ));
}

fn warn(text: &str) {
    // Nothing can be done if standard error is closed.
    let _ignored = writeln!(io::stderr(), "{text}");
}
