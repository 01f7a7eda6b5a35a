//! Reads changes from the log for a replica.
//!
//! Shape: the follower acts as the engine's primary. It answers `PSYNC` with the messages after the requested
//! position, or with the last announced snapshot. It compares offsets to skip messages, or parts of messages, that
//! the engine has already. If a message is missing, the engine stops before the gap, and gets a new snapshot.
//! Invariant: the engine gets each byte of the stream once, and in order.

use crate::broker::{Broker, Pieces};
use crate::control::Control;
use crate::log::{Start, find, find_end};
use crate::message::{Announcement, Message, Position};
use crate::pipe::TaskEnd;
use crate::tail::{Next, Tail};
use anyhow::{Context as _, Result, bail};
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::handshake;
use futures_util::StreamExt as _;
use std::time::Duration;
use tokio::time::Instant;

/// A follower reports a problem after so long without a message. An idle primary writes a heartbeat every ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const SILENT: &str = "No primary has written to the log for a minute, not even a heartbeat, so the data may be old. \
    See replication_log_problem on the primary";

const BEHIND: &str = "The log ends before the data of this server, for example because it was restored from a backup. \
    This server keeps its data until a primary writes to the log";

/// A gap in the log: changes that the follower needs are missing there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Gap {
    /// The stream offset at which the gap begins: the follower has all changes before it.
    offset: u64,
    /// The sequence of the first message after the gap.
    sequence: u64,
}

/// Serves one connection of the engine until it ends. `gap` is the gap in the log that the previous connection
/// found.
pub(crate) async fn serve<B: Broker>(
    control: &Control,
    client: &B::Client,
    pipe: TaskEnd,
    gap: &mut Option<Gap>,
) {
    let ended = tokio::select! {
        ended = follow::<B>(control, client, &pipe, gap) => ended,
        () = control.until_primary(true) => Ok(()),
    };
    match ended {
        Ok(()) => control.report_state("idle"),
        Err(error) => {
            control.report_problem("waiting", format!("No changes from the log: {error:#}"))
        }
    }
}

/// Answers the engine's PSYNC with a partial or a full resync, and then streams the changes of the
/// log to it. Returns `Ok` when the engine closes the connection or must send a new PSYNC.
async fn follow<B: Broker>(
    control: &Control,
    client: &B::Client,
    pipe: &TaskEnd,
    gap: &mut Option<Gap>,
) -> Result<()> {
    let position = read_request(pipe).await?;

    let log = match B::open_existing(client).await {
        Ok(log) => log,
        Err(error) => {
            refuse(pipe, "The log cannot be reached").await?;
            return Err(error);
        }
    };

    // A log that ends before the gap is a new one.
    let last = log.extent().await?.last;
    gap.take_if(|gap| gap.sequence > last);

    // If the engine has stopped at a gap, only a snapshot from after that gap lets it continue.
    let known_gap =
        gap.filter(|gap| position.is_some_and(|position| position.offset == gap.offset));
    let start = match position {
        Some(position) if known_gap.is_none() => {
            find(&log, position).await?.map(|start| (start, position))
        }
        _ => None,
    };
    let (start, offset) = match start {
        Some((start, position)) => {
            pipe.send(handshake::partial_resync(start.id)).await?;
            (start, position.offset)
        }
        None if is_ahead(&log, position).await? => {
            refuse(pipe, BEHIND).await?;
            bail!(BEHIND);
        }
        None => full_resync(&log, pipe, known_gap).await?,
    };

    control.report_state("following");
    tokio::select! {
        ended = send_changes(control, &log, pipe, start, offset, gap) => ended,
        ended = skip_acknowledgements(pipe) => ended,
        () = log.until_cut_off() => bail!("its servers cannot be reached"),
    }
}

/// Whether a follower at `position` has all changes of the log, and more. A snapshot would only take it back in time.
async fn is_ahead(log: &impl Broker, position: Option<Position>) -> Result<bool> {
    let Some(own) = position else {
        return Ok(false);
    };
    let end = find_end(log).await?.position;
    Ok(end.is_some_and(|end| end.id == own.id && end.offset < own.offset))
}

/// Answers the engine's PSYNC with an error, after which it tries again.
async fn refuse(pipe: &TaskEnd, why: &str) -> Result<()> {
    Ok(pipe.send(handshake::refusal(why)).await?)
}

/// Sends the last snapshot to the engine. Returns where the log continues after it, and the offset
/// of the snapshot. If there is none from after `gap`, asks the primary for one and fails.
async fn full_resync(log: &impl Broker, pipe: &TaskEnd, gap: Option<Gap>) -> Result<(Start, u64)> {
    let announcement = log.last_announcement().await?.map(|(_, last)| last);
    let is_after_gap = |announcement: &Announcement| {
        gap.is_none_or(|gap| announcement.next_sequence >= gap.sequence)
    };
    let Some(snapshot) = open_snapshot(log, announcement.filter(is_after_gap)).await? else {
        let why = if log.ask_for_snapshot().await {
            "The log lacks changes, and the primary was asked for a new snapshot. If this lasts, raise the retention \
             of the broker: it may delete each snapshot, or the changes after it, before they are read"
        } else {
            "The log lacks changes, and no primary writes a new snapshot"
        };
        refuse(pipe, why).await?;
        bail!("{why}");
    };

    let position = snapshot.announcement.snapshot;
    let start = Start {
        sequence: snapshot.announcement.next_sequence,
        id: position.id,
    };
    send_snapshot(pipe, snapshot).await?;
    Ok((start, position.offset))
}

/// Answers the handshake of the engine, up to its PSYNC. Returns the position from which the engine wants to
/// continue, or `None` if it asks for a full resync.
async fn read_request(pipe: &TaskEnd) -> Result<Option<Position>> {
    let mut input = Vec::new();
    loop {
        let received = pipe.receive().await?.bytes;
        // Tell the pipe that these bytes are consumed.
        pipe.settle(received.len());
        input.extend(received);

        let mut answers = Vec::new();
        let request = handshake::answer(&mut input, &mut answers)
            .context("the server has sent no request")?;
        pipe.send(answers).await?;
        if let Some(request) = request {
            return Ok(request.position.and_then(|wanted| {
                let id = ReplicationId::parse(wanted.id.as_bytes())?;
                let offset = wanted.offset;
                Some(Position { id, offset })
            }));
        }
    }
}

/// Discards the acknowledgements that the engine sends every second. Returns when the engine closes the connection.
async fn skip_acknowledgements(pipe: &TaskEnd) -> Result<()> {
    while let Ok(received) = pipe.receive().await {
        pipe.settle(received.bytes.len());
    }
    Ok(())
}

/// A snapshot that is being read from the broker.
struct OpenSnapshot {
    announcement: Announcement,
    /// The length in bytes.
    len: u64,
    pieces: Pieces,
}

/// Begins to read an announced snapshot. `None` without an announcement, or if the broker has
/// deleted the snapshot.
async fn open_snapshot(
    log: &impl Broker,
    announcement: Option<Announcement>,
) -> Result<Option<OpenSnapshot>> {
    let Some(announcement) = announcement else {
        return Ok(None);
    };

    let name = &announcement.object;
    let found = log.get_snapshot(name).await;
    let found = found.with_context(|| format!("cannot read the snapshot {name}"))?;
    Ok(found.map(|(len, pieces)| OpenSnapshot {
        announcement,
        len,
        pieces,
    }))
}

/// Sends a snapshot to the engine, as a primary does for a full resync.
async fn send_snapshot(pipe: &TaskEnd, mut snapshot: OpenSnapshot) -> Result<()> {
    let Position { id, offset } = snapshot.announcement.snapshot;
    let answer = handshake::full_resync(id, offset, snapshot.len);
    pipe.send(answer).await?;
    while let Some(piece) = snapshot.pieces.next().await {
        pipe.send(piece.context("the snapshot is damaged")?).await?;
    }
    Ok(())
}

/// Streams the log from `start` on to the engine, which has all changes before `offset`.
///
/// Returns `Ok` if the log continues with another dataset or primary, so that the engine must send
/// a new PSYNC. If changes are missing, records that in `gap` and fails.
async fn send_changes(
    control: &Control,
    log: &impl Broker,
    pipe: &TaskEnd,
    start: Start,
    mut offset: u64,
    gap: &mut Option<Gap>,
) -> Result<()> {
    let mut tail = Tail::open(log, start.sequence).await?;
    let mut last_message = Instant::now();
    loop {
        let (sequence, message) = match tail.next().await? {
            Next::Message(sequence, message) => (sequence, message),
            Next::Again(sequence) => {
                control.note(format!("Reading the log again from message {sequence}"));
                pipe.report_alive();
                continue;
            }
            Next::Silence => {
                if last_message.elapsed() >= SILENCE_MAX {
                    control.report_problem("following", SILENT.to_owned());
                }
                pipe.report_alive();
                continue;
            }
        };
        if last_message.elapsed() >= SILENCE_MAX {
            control.report_state("following");
        }
        last_message = Instant::now();
        control.report_sequence(sequence);

        let position = Position {
            id: start.id,
            offset,
        };
        let changes = match message {
            Ok(Message::Changes(changes)) => changes,
            // An announcement whose `begin` is its own sequence starts the log over.
            Ok(Message::Snapshot(announcement))
                if announcement.begin == sequence && announcement.snapshot != position =>
            {
                control.note(format!(
                    "The log continues with other data: snapshot {}",
                    announcement.object
                ));
                return Ok(());
            }
            Ok(Message::Snapshot(_)) => continue,
            Err(why) => {
                let problem = format!("Message {sequence} of the log is ignored: {why}");
                control.report_problem("following", problem);
                continue;
            }
        };

        let end = changes.end().offset;
        if changes.start.offset > offset {
            *gap = Some(Gap { offset, sequence });
            let missing = changes.start.offset - offset;
            bail!(
                "{missing} bytes of changes are missing before message {sequence}: a new snapshot is needed"
            );
        }
        if end <= offset {
            continue;
        }
        if changes.start.id != start.id {
            // End this connection: the engine learns the new replication ID with its next PSYNC.
            control.note(format!(
                "The log has another primary now, with id {}",
                changes.start.id
            ));
            return Ok(());
        }

        // The engine may have the first part of this message already.
        let skipped = usize::try_from(offset - changes.start.offset).unwrap_or(usize::MAX);
        pipe.send(changes.bytes[skipped..].to_vec()).await?;
        offset = end;
    }
}
