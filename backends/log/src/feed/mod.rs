//! The feed of changes (change data capture): reads the log, and writes each command as a line of JSON.
//!
//! Invariant: the lines are all changes after the first position, each once and in order. Otherwise the feed ends with
//! a [`Gap`].

mod decoder;

use crate::broker::Broker;
use crate::follower::open_snapshot;
use crate::log::find;
use crate::message::{Message, Part, Position};
use crate::tail::{Next, Tail};
use anyhow::{Context as _, Result};
use decoder::Decoder;
use dovetail_command::CommandTable;
use futures_util::StreamExt as _;
use std::convert::Infallible;
use std::fmt;
use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

/// Where the feed begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Begin {
    /// After the line that has this position.
    After(Position),
    /// At the last snapshot in the log. With a path, the feed first saves the snapshot there.
    AtSnapshot(Option<PathBuf>),
}

/// Whether the feed has the commands by which a slot migration adds keys to one shard and deletes them from another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Migrations {
    /// They are left out, because they change nothing in the cluster as a whole.
    Hidden,
    /// Their lines have `"migration":true`. A copy of a single shard needs them.
    Shown,
}

/// The error of a feed whose next changes are not in the log. Another attempt from the same position does not help.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gap {
    /// The position up to which the consumer has all changes.
    pub after: Position,
    /// The reason why the log does not continue from that position.
    pub why: &'static str,
}

impl fmt::Display for Gap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "The log does not have the changes after {}: {}",
            self.after, self.why
        )
    }
}

impl std::error::Error for Gap {}

/// Writes the feed of the log `name` to `out`, until something fails. `commands` knows which arguments are keys.
///
/// # Errors
/// A [`Gap`]; or the broker, `out` or the file for the snapshot has failed.
pub fn run<B: Broker>(
    addresses: &str,
    name: &str,
    begin: &Begin,
    migrations: Migrations,
    commands: &CommandTable,
    out: &mut dyn Write,
) -> Result<Infallible> {
    let address = B::parse(addresses, name)?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;

    runtime.block_on(async {
        let client = B::connect(address).await?;
        let log = B::open_existing(&client).await?;
        let (position, sequence) = match begin {
            Begin::After(position) => (*position, sequence_after(&log, *position).await?),
            Begin::AtSnapshot(path) => last_snapshot(&log, path.as_deref()).await?,
        };

        let mut decoder = Decoder::new(position, commands, migrations);
        let mut tail = Tail::open(&log, change_begin(&log, sequence).await?).await?;
        loop {
            // An invalid message counts as missing. If it had changes, the next valid one shows the gap.
            if let Next::Message(sequence, Ok(message)) = tail.next().await? {
                let lines = match decoder.add(sequence, message) {
                    Ok(lines) => lines,
                    Err(error) => {
                        // The consumer needs a snapshot from after the gap.
                        log.ask_for_snapshot().await;
                        return Err(error);
                    }
                };
                let written = out.write_all(&lines).and_then(|()| out.flush());
                written.context("cannot write the feed")?;
            }
        }
    })
}

/// The sequence from which to read the changes after the position `after`, or a [`Gap`].
async fn sequence_after(log: &impl Broker, after: Position) -> Result<u64> {
    let why = "they were deleted, the log has started over from a snapshot, or it has never had this position";
    let start = find(log, after).await?;
    Ok(start.ok_or(Gap { after, why })?.sequence)
}

/// Returns the position of the last snapshot, and the sequence from which to read after it.
async fn last_snapshot(log: &impl Broker, path: Option<&Path>) -> Result<(Position, u64)> {
    let announcement = log.last_announcement().await?.map(|(_, last)| last);
    let first = log.extent().await?.first;
    // A snapshot is useless if retention has deleted the changes that follow it.
    let announcement = announcement.filter(|last| last.next_sequence >= first);
    let Some(mut snapshot) = open_snapshot(log, announcement).await? else {
        anyhow::bail!(if log.ask_for_snapshot().await {
            "The log has no snapshot. A new one is on its way: try again"
        } else {
            "The log has no snapshot, and no primary writes one"
        });
    };

    if let Some(path) = path {
        let failed = || format!("cannot write {}", path.display());
        // The file appears when it is complete.
        let partial = path.with_added_extension("partial");
        let mut file = File::create(&partial).with_context(failed)?;
        while let Some(piece) = snapshot.pieces.next().await {
            let piece = piece.context("the snapshot is damaged")?;
            file.write_all(&piece).with_context(failed)?;
        }
        file.sync_all().with_context(failed)?;
        std::fs::rename(partial, path).with_context(failed)?;
    }

    let announcement = snapshot.announcement;
    Ok((announcement.snapshot, announcement.next_sequence))
}

/// Goes back to the first part, if the message at `sequence` continues a long change.
async fn change_begin(log: &impl Broker, sequence: u64) -> Result<u64> {
    let first = log.extent().await?.first;
    for earlier in (first..=sequence).rev() {
        if let Some(Message::Changes(changes)) = log.read(earlier).await? {
            if matches!(changes.part, Part::Whole | Part::First) {
                return Ok(earlier);
            }
        } else if earlier == sequence {
            break;
        }
    }
    Ok(sequence)
}
