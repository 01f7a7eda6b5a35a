//! `--restore`: lists the times that a history directory can restore, and builds the directory of a server for one of them.
//!
//! | module | what it does |
//! | --- | --- |
//! | `history` | chooses the files for a time |
//! | `read` | reads and verifies those files |
//! | `list` | shows the ranges and the flushes |
//! | `output` | writes the new directory |
//! | `time` | parses times |
//!
//! Invariants:
//! - The history is only read. The output shares with it only files that no server writes to again.
//! - The output gets its name when it is verified and durable.
//! - Root may restore a history that another user can write to. So no symbolic link in it is followed, and the output is private.
//! - A damaged file counts as a missing one, so another base or timeline can take its place.
//!
//! Cost: the files are read once, and no command is executed.
//! Source: `docs/internals/formats/history.md`.

mod history;
mod list;
mod output;
mod read;
mod time;

use super::report::Status;
use super::terminal::{print, warn};
use super::text_report::date_text;
use anyhow::Result;
use dovetail_aof::history::Role;
use dovetail_seam::persistence::shell_word;
use dovetail_server::command_line::check::Arguments;
use history::{Goal, History, Plan, Source};
use read::{DamagedFile, Flush};
use std::path::Path;

/// Lists or restores, as the command line says.
pub(crate) fn run(args: &Arguments) -> Status {
    let outcome = match (&*args.files, &args.to) {
        ([folder], None) => History::open(folder, args.timeline).and_then(list::list),
        ([folder, target], Some(_)) => restore(folder, target, args),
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
    };

    loop {
        let plan = history.plan(&goal)?;
        match output::write(&history, &plan, &goal, target, args.allow_loss) {
            Ok(flush) => {
                report(&plan, &goal, flush, target);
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

fn report(plan: &Plan<'_>, goal: &Goal, flush: Option<Flush>, target: &Path) {
    let time = date_text(goal.second);
    let timeline = plan.chain.base.timeline;
    print(&format!(
        "Restored {time} of timeline {timeline} into {}.\n",
        target.display()
    ));
    match plan.source {
        Source::Log(Role::Primary) => {}
        Source::Log(Role::Replica) => {
            print("This is what a replica had received by then. Its primary may have been ahead.\n")
        }
        Source::Snapshot => warn(
            "Warning: this is a snapshot from within that second, so it may lack the last writes of the second. \
             If its server was a replica, the primary may have been ahead.",
        ),
    }
    if let Some(flush) = flush {
        let before = date_text(flush.second - 1);
        warn(&format!(
            "Warning: the result has the data after this flush: {flush}\nTo undo it, restore '{before}'."
        ));
    }

    let tiering = if plan.chain.is_checkpoint() {
        " --tiering yes"
    } else {
        ""
    };
    let socket = shell_word(&target.join("socket"));
    let target = shell_word(target);
    print(&format!(
        "To look at the data, run:\n  \
         dovetail-server --dir {target} --port 0 --unixsocket socket --appendonly yes{tiering} --save '' --import-mode yes\n  \
         redis-cli -s {socket}\n\
         Without import-mode, a server deletes the keys whose TTL has passed since then.\n"
    ));
}
