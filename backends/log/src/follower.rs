//! Reads changes from the log for a replica.
//!
//! Shape: the follower acts as the engine's primary. It answers `PSYNC` with the messages after the requested
//! position, or with the last announced snapshot. It compares offsets to skip messages, or parts of messages, that
//! the engine has already. If a message is missing, the engine stops before the gap, and gets a new snapshot.
//! Invariant: the engine gets each byte of the stream once, and in order.

use crate::broker::{Broker, Pieces};
use crate::control::Control;
use crate::log::{Start, find};
use crate::message::{Announcement, Message, Position};
use crate::pipe::TaskEnd;
use crate::tail::{Next, Tail};
use anyhow::{Context as _, Result, bail};
use dovetail_aof::{AofItem, Reader};
use dovetail_base::number::parse_u64;
use dovetail_core::psync::ReplicationId;
use futures_util::StreamExt as _;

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
    let log = match B::open_existing(client).await {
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
            let Some((known, snapshot)) = open_snapshot(&log, announced.filter(is_new)).await?
            else {
                let why = if log.ask_for_snapshot().await {
                    "The log lacks changes, and a new snapshot is on its way"
                } else {
                    "The log lacks changes, and no primary writes a new snapshot"
                };
                refuse(why).await?;
                bail!("{why}");
            };
            send_snapshot(pipe, known.snapshot, snapshot).await?;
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

/// Adds the length and the bytes of its snapshot to an announcement. `None` if the broker has deleted them.
pub(crate) async fn open_snapshot(
    log: &impl Broker,
    known: Option<Announcement>,
) -> Result<Option<(Announcement, (u64, Pieces))>> {
    let Some(known) = known else {
        return Ok(None);
    };
    let found = log.get_snapshot(&known.object).await;
    let found = found.with_context(|| format!("cannot read the snapshot {}", known.object))?;
    Ok(found.map(|snapshot| (known, snapshot)))
}

async fn send_snapshot(
    pipe: &TaskEnd,
    Position { id, offset }: Position,
    (bytes, mut pieces): (u64, Pieces),
) -> Result<()> {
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
    let mut tail = Tail::open(log, start.sequence).await?;
    loop {
        let (sequence, message) = match tail.next().await? {
            Next::Message(sequence, message) => (sequence, message),
            quiet => {
                if let Next::Again(sequence) = quiet {
                    control.note(format!("Reading the log again from message {sequence}"));
                }
                pipe.report_alive();
                continue;
            }
        };
        control.report_sequence(sequence);
        let position = Position {
            id: start.id,
            offset,
        };
        let changes = match message {
            Ok(Message::Changes(changes)) => changes,
            Ok(Message::Snapshot(known))
                if known.begin == sequence && known.snapshot != position =>
            {
                control.note(format!(
                    "The log continues with other data: snapshot {}",
                    known.object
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
        let known = usize::try_from(offset - changes.start.offset).unwrap_or(usize::MAX);
        pipe.send(changes.bytes[known..].to_vec()).await?;
        offset = end;
    }
}
