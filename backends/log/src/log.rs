//! Finds positions in the log: its end, and the message at which a follower continues.
//!
//! Invariant: an invalid message counts as missing. So messages that another program writes into the log never
//! affect the changes that a follower reads.

use crate::broker::{Broker, Extent};
use crate::message::{Announcement, Changes, Message, Part, Position};
use anyhow::Result;
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::Epoch;
use std::ops::Range;

/// The commands that a primary sends only to hear from its replicas.
const HEARTBEATS: [&[u8]; 2] = [
    b"*1\r\n$4\r\nPING\r\n",
    b"*3\r\n$8\r\nREPLCONF\r\n$6\r\nGETACK\r\n$1\r\n*\r\n",
];
/// The maximum number of messages that are searched for the last change. An idle primary writes that many in an hour.
const HEARTBEATS_MAX: usize = 360;

/// The end of the log, where a publisher appends its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// Where the last complete change ends. `None` if the log has no valid message.
    pub(crate) position: Option<Position>,
    /// The database that is selected at `position`.
    pub(crate) db: u32,
    /// The sequence of the last message, valid or not.
    pub(crate) last: u64,
    /// The epoch of the last valid message, if a linearizable shard has written it.
    pub(crate) epoch: Option<Epoch>,
}

/// Where a follower continues to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The sequence of the first message to read.
    pub(crate) sequence: u64,
    /// The replication ID of the next changes.
    pub(crate) id: ReplicationId,
}

/// Finds the end of the last complete change in the log, where a publisher continues. The result
/// has its position (`None` if there is none), the database that is selected there, and the
/// sequence number of the log's last message.
pub(crate) async fn find_end(log: &impl Broker) -> Result<End> {
    let Extent { first, last } = log.extent().await?;
    let mut last_epoch = None;
    // On a quiet log, retention may have left nothing but the announcement of a renewed snapshot.
    let mut renewed_at = None;
    for sequence in (first.max(1)..=last).rev() {
        let Some(message) = log.read(sequence).await? else {
            continue;
        };
        let epoch = *last_epoch.get_or_insert(message.epoch());

        let (position, db) = match message {
            // Skip a long change whose last part is missing: the publisher writes that change again.
            Message::Changes(changes) if changes.part.is_unfinished() => continue,
            Message::Changes(changes) => (changes.end(), changes.next_db),
            // An announcement that starts the log over replaces all that came before it.
            Message::Snapshot(announcement) if announcement.begin == sequence => {
                (announcement.at, 0)
            }
            Message::Snapshot(Announcement { at, snapshot, .. }) => {
                renewed_at = renewed_at.or((at.offset == snapshot.offset).then_some(at));
                continue;
            }
        };
        return Ok(End {
            position: Some(position),
            db,
            last,
            epoch,
        });
    }

    Ok(End {
        position: renewed_at,
        db: 0,
        last,
        epoch: last_epoch.flatten(),
    })
}

/// Returns the position before the heartbeats with which the log ends at `end`. A server at that
/// position has all data of the log.
pub(crate) async fn before_heartbeats(log: &impl Broker, end: Position) -> Result<Position> {
    let Extent { first, last } = log.extent().await?;
    let mut position = end;

    for sequence in (first.max(1)..=last).rev().take(HEARTBEATS_MAX) {
        let changes = match log.read(sequence).await? {
            Some(Message::Changes(changes)) => changes,
            // The log starts over with this announcement, so earlier messages do not count.
            Some(Message::Snapshot(announcement)) if announcement.begin == sequence => break,
            Some(Message::Snapshot(_)) | None => continue,
        };
        if changes.part != Part::Whole || changes.end().offset != position.offset {
            break;
        }

        // The end of an argument may look like a heartbeat. That does no harm, because no server's
        // position is in the middle of a command.
        let mut rest = &changes.bytes[..];
        while let Some(shorter) = HEARTBEATS.iter().find_map(|beat| rest.strip_suffix(*beat)) {
            rest = shorter;
        }
        position = Position {
            id: changes.start.id,
            offset: changes.start.offset + rest.len() as u64,
        };
        if !rest.is_empty() {
            break;
        }
    }
    Ok(position)
}

/// Finds the message at which a follower continues, if it has executed everything before `position`. `None` if
/// the log lacks some of the changes after `position`.
pub(crate) async fn find(log: &impl Broker, position: Position) -> Result<Option<Start>> {
    let announcement = log.last_announcement().await?;
    let extent = log.extent().await?;
    // A follower that has just loaded the last snapshot continues where its announcement says.
    if let Some((own, announcement)) = &announcement
        && announcement.snapshot == position
        && extent.first <= announcement.first_needed(*own)
    {
        let sequence = announcement.next_sequence.max(extent.first);
        let id = next_id(log, sequence, extent.last, position).await?;
        return Ok(Some(Start { sequence, id }));
    }

    // Without an announcement, retention has deleted it together with all that came before it.
    let first = announcement
        .map_or(1, |(_, announcement)| announcement.begin)
        .max(extent.first);
    let Some((sequence, changes)) = last_before(log, first..extent.last + 1, position).await?
    else {
        // The log may begin exactly at `position`.
        let next = next_changes(log, first, extent.last + 1).await?;
        let next = next.filter(|(_, next)| next.start == position);
        return Ok(next.map(|(sequence, _)| Start {
            sequence,
            id: position.id,
        }));
    };

    // That message must have the follower's history, and must reach its position.
    if changes.start.id != position.id || changes.end().offset < position.offset {
        return Ok(None);
    }
    // If the follower is exactly at the end of the message, the next changes may be those of a
    // new primary, with another replication ID.
    let id = if changes.end() == position {
        next_id(log, sequence + 1, extent.last, position).await?
    } else {
        position.id
    };
    Ok(Some(Start { sequence, id }))
}

/// Binary search among `sequences` for the last message that begins before `position`. That message
/// has the last change of a follower at `position`.
async fn last_before(
    log: &impl Broker,
    sequences: Range<u64>,
    position: Position,
) -> Result<Option<(u64, Changes)>> {
    let mut low = sequences.start;
    let mut high = sequences.end;
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        match next_changes(log, middle, high).await? {
            Some((sequence, changes)) if changes.start.offset < position.offset => {
                found = Some((sequence, changes));
                low = sequence + 1;
            }
            _ => high = middle,
        }
    }
    Ok(found)
}

/// The replication ID of the changes that follow `position`. It differs from the ID in `position` after a change
/// of the primary.
async fn next_id(
    log: &impl Broker,
    from: u64,
    last: u64,
    position: Position,
) -> Result<ReplicationId> {
    let next = next_changes(log, from, last + 1).await?;
    let next = next.filter(|(_, next)| next.start.offset == position.offset);
    Ok(next.map_or(position.id, |(_, next)| next.start.id))
}

/// The first message that has changes, among the sequences `from..end`.
async fn next_changes(log: &impl Broker, from: u64, end: u64) -> Result<Option<(u64, Changes)>> {
    for sequence in from..end {
        if let Some(Message::Changes(changes)) = log.read(sequence).await? {
            return Ok(Some((sequence, changes)));
        }
    }
    Ok(None)
}
