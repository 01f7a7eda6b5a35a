//! Reads changes from the log for a replica.
//!
//! Shape: the follower acts as the engine's primary. It answers `PSYNC` with the messages after the requested
//! position, or with the last announced snapshot. It compares offsets to skip messages, or parts of messages, that
//! the engine has already. If a message is missing, the engine stops before the gap, and gets a new snapshot.
//! Invariant: the engine gets each byte of the stream once, and in order.

use crate::broker::Broker;
use crate::control::Control;
use crate::log::{Start, find};
use crate::message::{Announcement, Message, Position};
use crate::pipe::TaskEnd;
use anyhow::{Context as _, Result, bail};
use dovetail_aof::{AofItem, Reader};
use dovetail_base::number::parse_u64;
use dovetail_core::psync::ReplicationId;
use futures_util::StreamExt as _;
use std::time::Duration;
use tokio::time::timeout;

/// After so long without a message, the follower checks whether the log was replaced, and whether it has more
/// messages.
const SILENCE: Duration = Duration::from_secs(5);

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

async fn follow<B: Broker>(
    control: &Control,
    client: &B::Client,
    pipe: &TaskEnd,
    gap: &mut Option<Gap>,
) -> Result<()> {
    let position = read_request(pipe).await?;
    let refuse = async |why: &str| {
        let line = format!("-NOMASTERLINK {why}\r\n");
        pipe.send(line.into_bytes()).await
    };
    let log = match B::open(client).await {
        Ok(log) => log,
        Err(error) => {
            refuse("The log cannot be reached").await?;
            return Err(error);
        }
    };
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
            let line = format!("+CONTINUE {}\r\n", start.id);
            pipe.send(line.into_bytes()).await?;
            (start, position.offset)
        }
        None => {
            let announced = log.last_announcement().await?.map(|(_, known)| known);
            let is_new = |known: &Announcement| {
                known_gap.is_none_or(|gap| known.next_sequence >= gap.sequence)
            };
            let Some(known) = announced.filter(is_new) else {
                let why = if log.ask_for_snapshot().await {
                    "The log lacks changes, and a new snapshot is on its way"
                } else {
                    "The log lacks changes, and no primary writes a new snapshot"
                };
                refuse(why).await?;
                bail!("{why}");
            };
            send_snapshot(&log, pipe, &known).await?;
            let start = Start {
                sequence: known.next_sequence,
                id: known.snapshot.id,
            };
            (start, known.snapshot.offset)
        }
    };
    control.report_state("following");
    tokio::select! {
        ended = send_changes(control, &log, pipe, start, offset, gap) => ended,
        ended = skip_acknowledgements(pipe) => ended,
        () = log.until_cut_off() => bail!("its servers cannot be reached"),
    }
}

/// Answers the handshake of the engine, up to its PSYNC. Returns the position from which the engine wants to
/// continue.
async fn read_request(pipe: &TaskEnd) -> Result<Option<Position>> {
    let mut reader = Reader::for_stream(0);
    loop {
        let mut answer = Vec::new();
        while let Some(item) = reader
            .next_item()
            .context("the server has sent no request")?
        {
            let AofItem::Command { args, .. } = item else {
                continue;
            };
            let word = args.get(0).to_ascii_uppercase();
            match word.as_slice() {
                b"PING" => answer.extend_from_slice(b"+PONG\r\n"),
                b"PSYNC" => {
                    pipe.send(answer).await?;
                    let id = args.try_get(1).and_then(ReplicationId::parse);
                    let next = args.try_get(2).and_then(parse_u64);
                    let offset = next.and_then(|next| next.checked_sub(1));
                    return Ok(id.zip(offset).map(|(id, offset)| Position { id, offset }));
                }
                _ => answer.extend_from_slice(b"+OK\r\n"),
            }
        }
        pipe.send(answer).await?;
        let received = pipe.receive().await?.bytes;
        pipe.settle(received.len());
        reader.push(&received);
    }
}

/// Discards the acknowledgements that the engine sends every second. Returns when the engine closes the connection.
async fn skip_acknowledgements(pipe: &TaskEnd) -> Result<()> {
    while let Ok(received) = pipe.receive().await {
        pipe.settle(received.bytes.len());
    }
    Ok(())
}

async fn send_snapshot(log: &impl Broker, pipe: &TaskEnd, known: &Announcement) -> Result<()> {
    let found = log.get_snapshot(&known.object).await;
    let (bytes, mut pieces) =
        found.with_context(|| format!("cannot read the snapshot {}", known.object))?;
    let Position { id, offset } = known.snapshot;
    let line = format!("+FULLRESYNC {id} {offset}\r\n${bytes}\r\n");
    pipe.send(line.into_bytes()).await?;
    while let Some(piece) = pieces.next().await {
        pipe.send(piece.context("the snapshot is damaged")?).await?;
    }
    Ok(())
}

async fn send_changes(
    control: &Control,
    log: &impl Broker,
    pipe: &TaskEnd,
    start: Start,
    mut offset: u64,
    gap: &mut Option<Gap>,
) -> Result<()> {
    let mut messages = log.read_from(start.sequence).await?;
    let mut last = start.sequence.saturating_sub(1);
    loop {
        let Ok(next) = timeout(SILENCE, messages.next()).await else {
            let newest = log.extent().await?.last;
            if newest < last {
                bail!("it was replaced by an older one or an empty one");
            }
            if newest > last {
                // Messages exist but do not arrive: the server that was sending them may have been killed.
                control.note(format!("Reading the log again from message {}", last + 1));
                messages = log.read_from(last + 1).await?;
            }
            pipe.report_alive();
            continue;
        };
        let (sequence, message) = next
            .context("the log has ended")?
            .context("cannot read the log")?;
        last = sequence;
        control.report_sequence(last);
        let position = Position {
            id: start.id,
            offset,
        };
        let changes = match message {
            Ok(Message::Changes(changes)) => changes,
            Ok(Message::Snapshot(known)) if known.begin == last && known.snapshot != position => {
                control.note(format!(
                    "The log continues with other data: snapshot {}",
                    known.object
                ));
                return Ok(());
            }
            Ok(Message::Snapshot(_)) => continue,
            Err(why) => {
                let problem = format!("Message {last} of the log is ignored: {why}");
                control.report_problem("following", problem);
                continue;
            }
        };
        let end = changes.end().offset;
        if changes.start.offset > offset {
            *gap = Some(Gap { offset, sequence });
            let missing = changes.start.offset - offset;
            bail!(
                "{missing} bytes of changes are missing before message {last}: a new snapshot is needed"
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
        let known = usize::try_from(offset - changes.start.offset).unwrap_or(usize::MAX);
        pipe.send(changes.bytes[known..].to_vec()).await?;
        offset = end;
    }
}
