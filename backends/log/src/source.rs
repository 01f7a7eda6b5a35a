//! Asks the engine for its changes, as a replica does.

use crate::broker::{Broker, StoredSnapshot};
use crate::control::Control;
use crate::log::{before_heartbeats, find};
use crate::message::Position;
use crate::pipe::{Received, TaskEnd};
use anyhow::{Context as _, Result, bail};
use dovetail_aof::write::command;
use dovetail_core::psync::{
    Ancestors, DataLossPolicy, DatasetSummary, Handshake, HandshakeEvent, ReceiveState,
    ReplicaInfo, ReplicationId, ServerReport, SnapshotEnd, SnapshotReceiver,
};
use std::time::{Duration, UNIX_EPOCH};
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;

/// The server version that the publisher reports to the engine, so that the followers can read the snapshots.
const READABLE_VERSION: &str = "9.0.0";
/// The size of the buffer for a snapshot on its way from the engine to the broker.
const SNAPSHOT_BUFFER_BYTES: usize = 1 << 20;
/// How often the publisher acknowledges even without progress, because the engine drops a replica that is silent for
/// long.
pub(crate) const ALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The reason for not writing to a log that has changes which this server lacks. An operator must decide which data
/// to keep.
const OLDER: &str = "The log has changes that this server has lost, or has never had. REPLICAOF replication-log 0 takes \
    them over. REPLICAOF NO ONE writes the data of this server to the log instead";
const OTHER: &str = "The log has the data of another server. Datasets of their own need a replication-log-name each. \
    REPLICAOF replication-log 0 takes over the data of the log. REPLICAOF NO ONE writes those of this server to it instead";
const STALE_AOF: &str = "The log has changes that the AOF of this server may lack. REPLICAOF replication-log 0 takes over \
    the data of the log. To write those of this server to it instead, delete the log";
const REPLACED: &str = "Another primary has written changes to the log that this server lacks. REPLICAOF replication-log 0 \
    takes over the data of the log. To write those of this server to it instead, delete the log";
const FOREIGN: &str = "The log has changes that this shard lacks. Datasets of their own need a replication-log-name \
    each. To write the data of this shard to it instead, delete the log";
/// No operator is needed here: the engine has accepted the offer of the log.
const RECOVERING: &str =
    "The log has more than the AOF of this server, which reads the rest from it now";

/// A connection to the engine, after the engine has answered PSYNC.
#[derive(Debug)]
pub(crate) struct Source {
    pub(crate) pipe: TaskEnd,
    /// The bytes that the engine has sent after the answer.
    pub(crate) unread: Received,
    pub(crate) answer: Answer,
}

/// The engine's answer to PSYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Answer {
    /// Partial resync: the changes after the requested position follow, under this replication ID.
    Changes(ReplicationId),
    /// Full resync: a snapshot taken at this position comes first.
    Snapshot(Position, SnapshotEnd),
}

impl Answer {
    /// The replication ID of the changes that follow.
    pub(crate) const fn id(self) -> ReplicationId {
        match self {
            Self::Changes(id) | Self::Snapshot(Position { id, .. }, _) => id,
        }
    }
}

/// The data that [`ask`] requests from the engine.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wanted {
    /// The changes after this position, or all data if there is none. The engine may answer with a
    /// snapshot and the changes after it.
    ChangesAfter(Option<Position>),
    /// A snapshot, and no changes after it.
    SnapshotOnly,
}

/// Connects to the engine as a replica, sends PSYNC, and reads the answer.
///
/// # Errors
/// When the engine cannot serve a replica now.
pub(crate) async fn ask(control: &Control, wanted: Wanted) -> Result<Source> {
    let position = match wanted {
        Wanted::ChangesAfter(position) => position,
        Wanted::SnapshotOnly => None,
    };

    let pipe = control.connect_to_engine();
    let mut handshake = Handshake::default();
    let mut request = Vec::new();
    let introduction = ReplicaInfo {
        version: READABLE_VERSION,
        wants_snapshot_only: matches!(wanted, Wanted::SnapshotOnly),
        ..ReplicaInfo::default()
    };
    handshake.start(&introduction, &mut request);

    let mut unread = Received::default();
    let mut announced = None;
    loop {
        pipe.send(std::mem::take(&mut request)).await?;
        let mut rest = unread.bytes.as_slice();
        let step = handshake.read_line(&mut rest, &mut request);
        let read = unread.bytes.len() - rest.len();
        unread.bytes.drain(..read);
        // Tell the pipe that these bytes are consumed.
        pipe.settle(read);

        let answer = match step {
            None => {
                unread.append(pipe.receive().await?);
                continue;
            }
            Some(HandshakeEvent::Wait) => continue,
            Some(HandshakeEvent::Done) => {
                let position = position.map(|position| (position.id, position.offset));
                handshake.send_psync(position, &mut request);
                continue;
            }
            Some(HandshakeEvent::FullResync(id, offset)) => {
                announced = Some(Position { id, offset });
                continue;
            }
            Some(HandshakeEvent::Continue(id)) => {
                let requested_id = position.map(|position| position.id);
                Answer::Changes(
                    id.or(requested_id)
                        .context("the server continues nothing")?,
                )
            }
            Some(HandshakeEvent::Snapshot(end)) => {
                Answer::Snapshot(announced.context("the server names no offset")?, end)
            }
            Some(
                HandshakeEvent::RetryLater(why)
                | HandshakeEvent::Failed(why)
                | HandshakeEvent::PromotionRejected(why),
            ) => {
                bail!("this server sends no changes now: {why}")
            }
            Some(HandshakeEvent::Seed(_)) => {
                bail!("this server sends files, which nobody has asked for")
            }
            Some(HandshakeEvent::SyncSent) => bail!("this server refuses PSYNC"),
        };
        return Ok(Source {
            pipe,
            unread,
            answer,
        });
    }
}

/// Returns the reason why the engine must not write to the log, which ends at `position`; `None` if the engine has
/// all changes in the log. If the log has more, also offers its data to an engine that has just become a primary.
///
/// # Errors
/// When the engine or the log do not answer now.
pub(crate) async fn refusal(
    control: &Control,
    log: &impl Broker,
    position: Position,
) -> Result<Option<String>> {
    let pipe = control.connect_to_engine();
    let report = report(&pipe).await?;

    // If the log has the point at which the engine's history forked, both have a common ancestor.
    let mut ancestors = Ancestors::default();
    if let Some((id, offset)) = report.history.previous
        && find(log, Position { id, offset }).await?.is_some()
    {
        ancestors.add(id, offset);
    }

    // Judge as a replica with the data of the log would judge a primary that has restarted.
    let dataset_summary = DatasetSummary {
        source: None,
        position: Some((position.id, position.offset)),
        ancestors,
        tail_dropped_at: None,
        // The log's key count is unknown. Report 1, because any server may overwrite a dataset with 0 keys.
        keys: 1,
        keys_min_percent: 100,
        are_acknowledged: true,
    };
    let Some(loss) = dataset_summary.loss(&report, DataLossPolicy::Nothing) else {
        return Ok(None);
    };

    // `must_compare` says that this primary may have lost changes that it wrote to the log.
    let has_aof = !control.must_compare();
    let is_leader = control.epoch().is_some();
    // Another primary may have written to the log in place of this server.
    if has_aof && !is_leader && control.with_fencing(|fencing| fencing.may_be_replaced(position)) {
        return Ok(Some(REPLACED.to_owned()));
    }

    // Do not offer to replace data of unknown origin: this server may have the only copy.
    let has_origin = report.history.previous.is_some() || report.keys == 0;
    let is_offer = loss.can_be_offered && has_origin && !is_leader;
    let is_accepted = is_offer && offer(&pipe, position).await?;
    if !has_aof {
        return Ok(Some(if is_offer { OLDER } else { OTHER }.to_owned()));
    }
    if is_accepted {
        return Ok(Some(RECOVERING.to_owned()));
    }

    // A server that lacks only heartbeats loses nothing if it starts the log over from a snapshot.
    let last_change = before_heartbeats(log, position).await?;
    let changes_only = DatasetSummary {
        position: Some((last_change.id, last_change.offset)),
        ..dataset_summary
    };
    let loss = changes_only.loss(&report, DataLossPolicy::Nothing);
    let why = if is_leader { FOREIGN } else { STALE_AOF };
    Ok(loss.map(|_| why.to_owned()))
}

/// Returns the reason why an elected primary must not continue the log of its own shard, which ends at `position`.
///
/// The log has only confirmed changes, and an election never loses one. So a log that is ahead of the primary's history
/// shows that the shard was restored from a backup. A log that is far behind shows nothing, and gets a new snapshot.
///
/// # Errors
/// When the engine or the log do not answer now.
pub(crate) async fn refusal_of_successor(
    control: &Control,
    log: &impl Broker,
    position: Position,
) -> Result<Option<String>> {
    let report = report(&control.connect_to_engine()).await?;
    let is_ahead = |Position { id, offset }| report.has_forked_before(id, offset);

    // Heartbeats need no majority, so the successor may lack the last ones.
    let is_restored = is_ahead(position) && is_ahead(before_heartbeats(log, position).await?);
    Ok(is_restored.then(|| FOREIGN.to_owned()))
}

/// Asks the engine for the history of its dataset, which it reports in the handshake of a replica.
async fn report(pipe: &TaskEnd) -> Result<ServerReport> {
    let mut handshake = Handshake::default();
    let mut request = Vec::new();
    handshake.start(&ReplicaInfo::default(), &mut request);
    read_reply(pipe, &mut handshake, &mut request).await?;

    let report = handshake.report.take();
    report.context("this server does not know its data")
}

/// Offers the engine the data of the log, which end at `position`. Returns whether it takes them.
async fn offer(pipe: &TaskEnd, position: Position) -> Result<bool> {
    let mut request = Vec::new();
    Handshake::default().send_offer(position.id, position.offset, &mut request);
    pipe.send(request).await?;

    let reply = pipe.receive().await?.bytes;
    pipe.settle(reply.len());
    Ok(reply.starts_with(b"+OK"))
}

/// Sends `request` to the engine, and continues the replication handshake until it is complete.
async fn read_reply(
    pipe: &TaskEnd,
    handshake: &mut Handshake,
    request: &mut Vec<u8>,
) -> Result<()> {
    loop {
        pipe.send(std::mem::take(request)).await?;
        let received = pipe.receive().await?.bytes;
        pipe.settle(received.len());
        let mut rest = received.as_slice();
        while !rest.is_empty() {
            match handshake.read_line(&mut rest, request) {
                None | Some(HandshakeEvent::Wait) => {}
                Some(HandshakeEvent::Done) => return Ok(()),
                Some(step) => bail!("this server does not answer now: {step:?}"),
            }
        }
    }
}

/// Removes interrupted snapshots from the broker. No upload of this server may be running.
pub(crate) async fn remove_unannounced(control: &Control, log: &impl Broker) {
    if let Err(error) = log.remove_unannounced().await {
        control.warn(format!(
            "Interrupted snapshots may stay in the broker until the next snapshot: {error:#}"
        ));
    }
}

impl Source {
    /// Stores the snapshot that the engine sends next, under a name made of `position` and the time.
    ///
    /// # Errors
    /// When the engine or the log fail.
    pub(crate) async fn store_snapshot(
        &mut self,
        control: &Control,
        log: &impl Broker,
        position: Position,
        end: SnapshotEnd,
    ) -> Result<StoredSnapshot> {
        // What an earlier attempt has left may take the room that this one needs.
        remove_unannounced(control, log).await;

        // On a quiet log, a renewed snapshot has the same position. It must not replace the one that followers are loading.
        let millis = UNIX_EPOCH.elapsed().unwrap_or_default().as_millis();
        let name = format!("{}-{}-{millis}.rdb", position.id, position.offset);
        let (writer, reader) = tokio::io::duplex(SNAPSHOT_BUFFER_BYTES);
        // An error cancels the upload, which would otherwise store the first part as a whole snapshot.
        match tokio::try_join!(self.feed(writer, end), log.put_snapshot(&name, reader)) {
            Ok(((), stored)) => Ok(stored),
            Err(error) => {
                remove_unannounced(control, log).await;
                Err(error.context("cannot store a snapshot in the log"))
            }
        }
    }

    /// Copies the snapshot that the engine sends to `writer`. Fails if its checksum is wrong.
    async fn feed(&mut self, mut writer: tokio::io::DuplexStream, end: SnapshotEnd) -> Result<()> {
        let mut receiver = SnapshotReceiver::new(end);
        loop {
            let mut rest = self.unread.bytes.as_slice();
            let mut part = Vec::new();
            let state = receiver.receive(&mut rest, &mut |bytes| {
                part.extend_from_slice(bytes);
                Ok::<(), std::convert::Infallible>(())
            });
            let Ok(state) = state;

            let read = self.unread.bytes.len() - rest.len();
            self.unread.bytes.drain(..read);
            writer.write_all(&part).await?;
            self.pipe.settle(read);

            match state {
                ReceiveState::Complete => return Ok(writer.shutdown().await?),
                ReceiveState::Damaged => bail!("the snapshot has a wrong checksum"),
                ReceiveState::Incomplete => self.unread = self.pipe.receive().await?,
            }
        }
    }

    /// Waits until the engine sends a change after the snapshot at `offset`. In a linearizable shard, that shows that a
    /// majority has all that is in the snapshot.
    ///
    /// # Errors
    /// When the engine has closed the connection.
    pub(crate) async fn await_change(&mut self, offset: u64) -> Result<()> {
        while self.unread.bytes.is_empty() {
            match timeout(ALIVE_INTERVAL, self.pipe.receive()).await {
                Ok(received) => self.unread.append(received?),
                Err(_) => self.acknowledge(offset).await?,
            }
        }
        Ok(())
    }

    /// Tells the engine that the log has all changes before `offset`.
    ///
    /// # Errors
    /// When the engine has closed the connection.
    pub(crate) async fn acknowledge(&self, offset: u64) -> Result<()> {
        let mut request = Vec::new();
        let offset = offset.to_string();
        command(
            &mut request,
            [b"REPLCONF".as_slice(), b"ACK", offset.as_bytes()],
        );
        Ok(self.pipe.send(request).await?)
    }
}
