//! Writes the changes of a primary to the log.
//!
//! Shape: the publisher acts as a replica of the engine, and asks for all changes after the end of the log. If the
//! engine no longer has them, or has another dataset, it sends a snapshot first. Messages are pipelined if the broker
//! can fence them all; see [`Writer::IS_FENCED_BY_NAME`].
//! Invariants: the engine keeps a change until the log has confirmed it. Only one of two primaries can write: the
//! other one's next message is refused, and it stops. In a linearizable shard, the engine sends only changes that a
//! majority has confirmed, and a snapshot is announced only when such changes have reached or passed it.

use crate::admission::{Admitted, Attempt, admit, readmit, unchanged_end};
use crate::broker::{Broker, Confirmation, StoredSnapshot, Writer};
use crate::control::Control;
use crate::cutter::{Cutter, PAYLOAD_BYTES_MAX};
use crate::fencing::Claim;
use crate::limits::{MessageLimit, Redundancy};
use crate::log::End;
use crate::message::{Announcement, Changes, Message, Position};
use crate::pacing::Pacing;
use crate::renewal::{Finding, INSPECTION_INTERVAL, Inspection, Renewal, Step, Written, inspect};
use crate::requests::Responder;
use crate::source::{ALIVE_INTERVAL, Answer, Source, Wanted, ask, remove_unannounced};
use anyhow::{Context as _, Result, bail, ensure};
use dovetail_base::DbIndex;
use dovetail_core::psync::{ReplicationId, SnapshotEnd};
use dovetail_seam::replication::Epoch;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::{FuturesOrdered, StreamExt as _};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep};

/// Under load, changes are collected for this long before they are sent, because one message costs as much time as
/// some hundred changes.
const LINGER: Duration = Duration::from_millis(4);
/// How often the publisher tells the engine which changes the log has confirmed.
const ACK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause before the publisher tries again after a failure.
const RETRY: Duration = Duration::from_secs(1);
/// The first pause before the publisher starts over. After a failover, the first attempt may only have crossed the last
/// message of the former primary.
const RESTART: Duration = Duration::from_millis(250);
/// While the publisher has to start over again and again, its pause doubles up to this. Each start may cost a snapshot.
const RETRY_MAX: Duration = Duration::from_secs(8);
/// The pause before the publisher tries again after a refusal, for example because another primary writes to the
/// log.
const REFUSED_RETRY: Duration = Duration::from_secs(5);
/// The maximum number of messages that wait for their confirmation.
const IN_FLIGHT_MAX: usize = 64;
/// No further message is sent while so many bytes wait for their confirmation. The broker's client may copy them, and on
/// a slow network the last of them must still be confirmed in time.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;
/// The minimum number of bytes of changes between two snapshots. The changes must also be at least as large as the
/// last snapshot.
const SNAPSHOT_INTERVAL_BYTES: u64 = 128 << 20;
/// So many failed inspections in a row raise the alert. Fewer can come from a broker that changes its leader.
const FAILED_INSPECTIONS_MAX: u32 = 5;
const SINGLE_COPY: &str =
    "The log has a single copy, because there is one broker. The loss of its disk loses the log";
const FUTILE_SNAPSHOTS: &str = "Followers keep asking for a new snapshot, so this server writes them less and less often. \
    The broker may delete a snapshot, or the changes after it, before a follower has read them. Raise its retention";
const FUTILE_RENEWAL: &str = "There is no new snapshot in the log: the broker deletes each one, or the changes after it, \
    within seconds. A primary that loses its data could not recover. Raise the retention of the broker";

/// Writes changes to the log whenever this server is a primary, and retries after errors, until shutdown.
pub(crate) async fn run<B: Broker>(control: &Arc<Control>, client: &B::Client) {
    loop {
        control.until_primary(true).await;
        if control.has_ended() {
            return;
        }

        let epoch = control.epoch();
        tokio::select! {
            // A publisher must not take another step in an epoch that is over.
            biased;
            () = control.until_replaced(epoch) => control.report_state("idle"),
            () = publish_with_retries::<B>(control, client, epoch) => {}
        }
    }
}

/// Starts over after each error. Never returns.
async fn publish_with_retries<B: Broker>(
    control: &Arc<Control>,
    client: &B::Client,
    epoch: Option<Epoch>,
) {
    let mut pause = RESTART;
    loop {
        let begun = Instant::now();
        let Err(error) = publish::<B>(control, client, epoch).await else {
            // The log has refused this server. Either the server adopts the log's data, or an operator must act.
            sleep(REFUSED_RETRY).await;
            continue;
        };
        let problem = format!("Changes do not reach the log: {error:#}");
        control.report_problem("waiting", problem);

        // An attempt that has lasted long has either worked, or has waited for the broker.
        if begun.elapsed() > RETRY_MAX {
            pause = RESTART;
        }
        sleep(pause).await;
        pause = (pause * 2).min(RETRY_MAX);
    }
}

/// A message that the log has not confirmed.
#[derive(Debug)]
struct Sent {
    changes: Changes,
    sequence: u64,
}

/// Where a message begins in the replication stream and in the log.
#[derive(Clone, Copy, Debug)]
struct Mark {
    offset: u64,
    /// The lowest sequence that the broker may have given the message.
    sequence: u64,
}

/// A snapshot that was stored while the publisher kept writing changes.
#[derive(Debug)]
struct Stored {
    position: Position,
    object: StoredSnapshot,
}

/// The state with which a publisher starts to append to the log.
struct Beginning {
    epoch: Option<Epoch>,
    /// The replication ID of the next changes.
    id: ReplicationId,
    /// The stream position at which the changes in the log end.
    confirmed: Position,
    /// The database that is selected at the end of the log.
    db: u32,
    next_sequence: u64,
    last_snapshot: Option<Announcement>,
    /// The sequence of that announcement.
    announced_at: u64,
    /// The size of the last snapshot in bytes.
    snapshot_bytes: u64,
    payload_bytes: u64,
}

/// Writes the changes of a primary to the log, until an error makes it start over.
struct Publisher<'a, B: Broker> {
    control: &'a Arc<Control>,
    client: &'a B::Client,
    log: B,
    writer: B::Writer,
    source: Source,
    id: ReplicationId,
    /// The epoch of this primary, if it leads a linearizable shard.
    epoch: Option<Epoch>,
    cutter: Cutter,
    /// The size that the cutter's messages do not reach.
    payload_bytes: u64,
    /// Messages that wait for room among the unconfirmed ones.
    queued: VecDeque<Changes>,
    /// The end of the changes that the log has confirmed.
    confirmed: Position,
    /// The sequence of the next message. A broker that skips sequences may give it a later one.
    next_sequence: u64,
    unconfirmed: VecDeque<Sent>,
    /// Set when the log has refused or lost a message, until it confirms one again.
    is_waiting: bool,
    confirmations: FuturesOrdered<Confirmation>,
    /// The sequence at which the gapless part of the log begins; see [`Announcement::begin`].
    begin: u64,
    /// The announcement of the latest snapshot in the log.
    last_snapshot: Option<Announcement>,
    /// The sequence of that announcement.
    announced_at: u64,
    /// The size of the last snapshot in bytes.
    snapshot_bytes: u64,
    /// Bytes of changes since the last snapshot.
    since_snapshot: u64,
    /// The upload, if one runs. It ends with the publisher, because no other would announce it.
    running_snapshot: JoinSet<Result<Stored>>,
    /// A snapshot that is announced once the log has all changes before it.
    stored_snapshot: Option<Stored>,
    /// The tasks that remove old messages and snapshots in the background.
    removal: JoinSet<()>,
    /// The messages that were sent since the running snapshot began.
    marks: VecDeque<Mark>,
    requests: Responder,
    pacing: Pacing,
    /// The inspection of the log, if one runs.
    inspection: FuturesOrdered<LocalBoxFuture<'a, Result<Inspection<B>>>>,
    /// How many inspections in a row have failed.
    failed_inspections: u32,
    renewal: Renewal,
    /// What the last inspection has found.
    redundancy: Option<Redundancy>,
}

/// Writes changes to the log until an error. Returns `Ok` at once if the log refuses this server.
async fn publish<B: Broker>(
    control: &Arc<Control>,
    client: &B::Client,
    epoch: Option<Epoch>,
) -> Result<()> {
    let open = B::open(client);
    let log = control.watch("its servers do not answer", open).await?;
    let payload_bytes = choose_payload_bytes(control, log.message_limit().await?)?;
    let cause = "this server waits for the broker, or for the answer of another primary";
    let Some(Admitted {
        end,
        requests,
        mut writer,
    }) = control.watch(cause, admit(control, &log, epoch)).await?
    else {
        return Ok(());
    };

    // Ask the engine for the changes after the end of the log, as a replica would.
    let cause = "this server sends it no data yet, because of another save, paused writes, a slow script or \
        repl-diskless-sync-delay";
    let asked = ask(control, Wanted::ChangesAfter(end.position));
    let mut source = control.watch(cause, asked).await?;
    let (announced_at, last_snapshot) = log.last_announcement().await?.unzip();
    // Record which part of the log this server is about to write, also for its next start.
    control.claim(Claim {
        id: source.answer.id(),
        after: end.position,
    });

    let start = match source.answer {
        Answer::Changes(id) => {
            let confirmed = end.position.context("the log is empty")?;
            control.note(format!(
                "The log has all changes before {confirmed}: continuing there"
            ));
            let snapshot_bytes = match &last_snapshot {
                Some(announcement) => log.snapshot_bytes(&announcement.object).await,
                None => 0,
            };
            Beginning {
                epoch,
                id,
                confirmed,
                db: end.db,
                next_sequence: end.last + 1,
                last_snapshot: last_snapshot.clone(),
                announced_at: announced_at.unwrap_or(0),
                snapshot_bytes,
                payload_bytes,
            }
        }
        Answer::Snapshot(position, snapshot_end) => {
            if let Some(lost) = end.position {
                control.warn(format!(
                    "This server cannot continue the log after {lost}, so its readers have a gap and need a snapshot. \
                     See last_full_sync_reason in INFO"
                ));
            }
            control.note(format!("Writing a snapshot of {position} to the log"));
            let stored = source.store_snapshot(control, &log, position, snapshot_end);
            let object = control.watch("a snapshot is being written", stored).await?;

            if matches!(snapshot_end, SnapshotEnd::Marker(_)) {
                // The engine sends changes only when it knows that the snapshot has arrived.
                source.acknowledge(position.offset).await?;
            }
            if epoch.is_some() {
                let cause = "no majority has confirmed the data in its first snapshot";
                let confirmed = source.await_change(position.offset);
                control.watch(cause, confirmed).await?;
            }

            // This snapshot also serves the followers that have asked for one meanwhile.
            let stored = Stored { position, object };
            let beginning =
                begin_with_snapshot(&log, &mut writer, &end, stored, epoch, payload_bytes).await?;
            requests.take_snapshot_request();
            beginning
        }
    };

    requests.set_id(start.id);
    control.report_state("publishing");
    control.report_sequence(start.next_sequence - 1);
    let mut publisher = Publisher::new(control, client, log, writer, source, requests, start);
    publisher.start_removal(last_snapshot);
    publisher.run().await
}

/// The size that no message may reach. Tells the operator if the broker's `limit` lowers it.
fn choose_payload_bytes(control: &Control, limit: MessageLimit) -> Result<u64> {
    let payload_bytes = limit.fit(PAYLOAD_BYTES_MAX)?;
    if payload_bytes < PAYLOAD_BYTES_MAX {
        let MessageLimit { bytes, setting } = limit;
        control.note(format!(
            "The broker limits messages to {bytes} bytes, so the log uses smaller ones. Raise {setting} if it falls behind"
        ));
    }
    Ok(payload_bytes)
}

/// Announces a snapshot from which the log starts over, whatever it held before.
async fn begin_with_snapshot(
    log: &impl Broker,
    writer: &mut impl Writer,
    end: &End,
    Stored { position, object }: Stored,
    epoch: Option<Epoch>,
    payload_bytes: u64,
) -> Result<Beginning> {
    let sequence = unchanged_end(log, end.position).await?.last + 1;
    let announcement = Announcement {
        at: position,
        object: object.name,
        snapshot: position,
        next_sequence: sequence + 1,
        begin: sequence,
        epoch,
    };

    // Followers recognize a restart of the log by an announcement whose sequence is its `begin`.
    let stored = announce(writer, &announcement, sequence).await?;
    ensure!(
        stored == sequence,
        "another program has written to it meanwhile"
    );

    Ok(Beginning {
        epoch,
        id: position.id,
        confirmed: position,
        db: 0,
        next_sequence: sequence + 1,
        last_snapshot: Some(announcement),
        announced_at: sequence,
        snapshot_bytes: object.bytes,
        payload_bytes,
    })
}

/// Writes a snapshot announcement to the log, at `sequence` or later. Returns its sequence.
async fn announce(
    writer: &mut impl Writer,
    announcement: &Announcement,
    sequence: u64,
) -> Result<u64> {
    let message = Message::Snapshot(announcement.clone());
    let sent = writer.append(&message, sequence).await;
    let confirmed = sent.context("cannot announce a snapshot")?.await;
    confirmed.context("cannot announce a snapshot")
}

impl<'a, B: Broker> Publisher<'a, B> {
    fn new(
        control: &'a Arc<Control>,
        client: &'a B::Client,
        log: B,
        writer: B::Writer,
        source: Source,
        requests: Responder,
        start: Beginning,
    ) -> Self {
        let position = Position {
            id: start.id,
            offset: start.confirmed.offset,
        };
        Self {
            control,
            client,
            log,
            writer,
            source,
            id: start.id,
            epoch: start.epoch,
            cutter: Cutter::new(
                position,
                DbIndex(start.db),
                start.epoch,
                start.payload_bytes,
            ),
            payload_bytes: start.payload_bytes,
            queued: VecDeque::new(),
            confirmed: start.confirmed,
            next_sequence: start.next_sequence,
            unconfirmed: VecDeque::new(),
            is_waiting: false,
            confirmations: FuturesOrdered::new(),
            begin: start.last_snapshot.as_ref().map_or(0, |last| last.begin),
            last_snapshot: start.last_snapshot,
            announced_at: start.announced_at,
            snapshot_bytes: start.snapshot_bytes,
            since_snapshot: 0,
            running_snapshot: JoinSet::new(),
            stored_snapshot: None,
            removal: JoinSet::new(),
            marks: VecDeque::new(),
            requests,
            pacing: Pacing::default(),
            inspection: FuturesOrdered::new(),
            failed_inspections: 0,
            renewal: Renewal::default(),
            redundancy: None,
        }
    }

    /// Reports that changes reach the log. That ends all earlier problems, except for snapshots that help no follower,
    /// and for missing copies.
    fn report_publishing(&self) {
        if self.pacing.is_futile() {
            let problem = FUTILE_SNAPSHOTS.to_owned();
            self.control.report_problem("publishing", problem);
        } else if let Some(problem) = self.redundancy.and_then(Redundancy::shortage) {
            self.control.report_problem("publishing", problem);
        } else {
            self.control.report_state("publishing");
        }
    }

    /// Sends the engine's changes to the log, and acknowledges them to the engine once the log has
    /// confirmed them. Returns only with an error.
    async fn run(mut self) -> Result<()> {
        let mut acks = ticks(ACK_INTERVAL);
        let mut alive = ticks(ALIVE_INTERVAL);
        let mut inspections = ticks(INSPECTION_INTERVAL);
        let mut received = std::mem::take(&mut self.source.unread);
        let mut next_read = Instant::now();
        let mut acknowledged = self.confirmed.offset;

        loop {
            if !received.bytes.is_empty() {
                // Let changes collect briefly: one message costs as much as hundreds of changes.
                if !self.source.pipe.has_complete_piece() {
                    next_read = Instant::now() + LINGER;
                }
                let mut messages = Vec::new();
                self.cutter
                    .add(std::mem::take(&mut received), &mut messages)?;
                self.queued.extend(messages);
            }

            self.continue_snapshot().await?;
            self.send_queued().await?;
            // With too many messages in flight, stop reading: the engine's backlog keeps the changes.
            let has_room = self.has_room();
            let pipe = &self.source.pipe;
            let read = async {
                tokio::time::sleep_until(next_read).await;
                pipe.receive().await
            };
            tokio::select! {
                read = read, if has_room => received = read?,
                Some(confirmation) = self.confirmations.next() => self.on_confirmation(confirmation).await?,
                _ = acks.tick(), if acknowledged != self.confirmed.offset => {
                    acknowledged = self.confirmed.offset;
                    self.source.acknowledge(acknowledged).await?;
                }
                // Acknowledge even without progress: the engine drops a replica that is silent.
                _ = alive.tick() => self.source.acknowledge(self.confirmed.offset).await?,
                // Reap a finished removal of old messages, so that the next snapshot may start.
                Some(_) = self.removal.join_next() => {}
                _ = inspections.tick(), if self.inspection.is_empty() => self.start_inspection(),
                Some(inspection) = self.inspection.next() => match inspection {
                    Ok(inspection) => self.on_inspection(inspection).await?,
                    Err(error) => self.on_failed_inspection(&error),
                },
            }
        }
    }

    /// Whether another message may be sent before the log has confirmed the earlier ones.
    fn has_room(&self) -> bool {
        let may_pipeline = B::Writer::IS_FENCED_BY_NAME;
        let in_flight_max = if may_pipeline { IN_FLIGHT_MAX } else { 1 };
        let lengths = self.unconfirmed.iter().map(|sent| sent.changes.bytes.len());
        self.unconfirmed.len() < in_flight_max && lengths.sum::<usize>() < IN_FLIGHT_BYTES_MAX
    }

    /// Appends queued messages to the log, as long as there is room.
    async fn send_queued(&mut self) -> Result<()> {
        while self.has_room()
            && let Some(changes) = self.queued.pop_front()
        {
            self.since_snapshot += changes.bytes.len() as u64;
            let sequence = self.next_sequence;
            self.next_sequence += 1;
            if self.is_taking_snapshot() {
                self.marks.push_back(Mark {
                    offset: changes.start.offset,
                    sequence,
                });
            }
            let sent = self.send(&changes, sequence).await;
            self.unconfirmed.push_back(Sent { changes, sequence });
            if let Err(error) = sent {
                self.recover(&error).await?;
            }
        }
        Ok(())
    }

    async fn send(&mut self, changes: &Changes, sequence: u64) -> Result<()> {
        let message = Message::Changes(changes.clone());
        let confirmation = self.writer.append(&message, sequence).await?;
        self.confirmations.push_back(confirmation);
        Ok(())
    }

    /// Handles the answer of the log to the oldest unconfirmed message.
    async fn on_confirmation(&mut self, confirmation: Result<u64>) -> Result<()> {
        match confirmation.and_then(|sequence| self.confirm(sequence)) {
            Ok(()) => Ok(()),
            Err(error) => self.recover(&error).await,
        }
    }

    /// Notes that the log has stored the oldest unconfirmed message, as `sequence`.
    fn confirm(&mut self, sequence: u64) -> Result<()> {
        let sent = self.unconfirmed.pop_front();
        let sent = sent.context("the log confirms a message that was not sent")?;
        // If the broker has skipped sequences, those of the messages in flight are higher too.
        let after_unconfirmed = sequence + 1 + self.unconfirmed.len() as u64;
        self.next_sequence = self.next_sequence.max(after_unconfirmed);
        self.confirmed = sent.changes.end();
        self.source.pipe.settle(sent.changes.bytes.len());
        self.source.pipe.reuse(sent.changes.bytes);
        self.control.report_sequence(sequence);
        if std::mem::take(&mut self.is_waiting) {
            self.report_publishing();
            let text = "The log takes changes again: continuing where it ended";
            self.control.note(text.to_owned());
        }
        Ok(())
    }

    /// Recovers from an unconfirmed message: waits until the log is reachable, and resends what it lacks.
    ///
    /// # Errors
    /// When the log does not end with a message of this server, or the changes must be cut into smaller messages.
    async fn recover(&mut self, error: &anyhow::Error) -> Result<()> {
        // This error explains the failed inspections too.
        self.failed_inspections = 0;

        let mut problem = format!("{error:#}");
        // Pause after a repeated failure: a reachable log may refuse every message, for example when it is full.
        let mut must_pause = std::mem::replace(&mut self.is_waiting, true);
        if must_pause {
            self.writer.on_repeated_error(error).await;
        }

        loop {
            self.confirmations.clear();
            let text = format!("Changes wait for the log: {problem}");
            self.control.report_problem("waiting", text);

            // Acknowledge even without progress: the engine keeps the changes only while this connection lives.
            self.source.acknowledge(self.confirmed.offset).await?;
            if must_pause {
                sleep(RETRY).await;
            }
            must_pause = true;

            let error = match self.find_end_again().await? {
                Attempt::Found(end) => {
                    self.confirm_up_to(&end)?;
                    self.ensure_messages_fit().await?;
                    match self.resend_after(&end).await {
                        Ok(()) => return Ok(()),
                        Err(error) => error,
                    }
                }
                Attempt::Retry(error) => error,
            };
            problem = format!("{error:#}");
        }
    }

    /// Finds the end of the log after an error, and replaces the writer if the error has ended it.
    /// Keeps acknowledging meanwhile, so that the engine does not drop the connection.
    async fn find_end_again(&mut self) -> Result<Attempt> {
        let keep_alive = async {
            loop {
                sleep(ALIVE_INTERVAL).await;
                if let Err(error) = self.source.acknowledge(self.confirmed.offset).await {
                    return error;
                }
            }
        };
        let is_own = |position: Position| position == self.confirmed || position.id == self.id;
        tokio::select! {
            end = readmit(self.client, &self.log, &mut self.writer, self.epoch, is_own) => end,
            error = keep_alive => Err(error),
        }
    }

    /// Confirms the messages that the log has stored, although their confirmations were lost.
    ///
    /// # Errors
    /// When the log does not end with the last confirmed message afterwards.
    fn confirm_up_to(&mut self, end: &End) -> Result<()> {
        while let Some(sent) = self.unconfirmed.front()
            && let Some(position) = end.position
            && position.id == self.id
            && position.offset >= sent.changes.end().offset
        {
            let sequence = sent.sequence;
            self.confirm(sequence)?;
        }

        if end.position != Some(self.confirmed) {
            let found = match end.position {
                Some(position) => position.to_string(),
                None => "nothing".to_owned(),
            };
            let wanted = self.confirmed;
            bail!("it was changed: it ends at {found}, and not at {wanted}");
        }
        Ok(())
    }

    /// Fails if the broker has lowered its limit, because it would refuse the same message for ever.
    async fn ensure_messages_fit(&self) -> Result<()> {
        // If the broker has failed again, the next attempt asks once more.
        let limit = self.log.message_limit().await.unwrap_or(MessageLimit::NONE);
        ensure!(
            limit.fit(self.payload_bytes)? == self.payload_bytes,
            "the broker has lowered {}",
            limit.setting
        );
        Ok(())
    }

    /// Sends all unconfirmed messages again, with the sequences that follow `end`.
    async fn resend_after(&mut self, end: &End) -> Result<()> {
        self.next_sequence = end.last + 1;
        for index in 0..self.unconfirmed.len() {
            let sequence = self.next_sequence;
            self.next_sequence += 1;
            self.unconfirmed[index].sequence = sequence;
            let changes = self.unconfirmed[index].changes.clone();
            self.send(&changes, sequence).await?;
        }
        Ok(())
    }

    fn is_taking_snapshot(&self) -> bool {
        !self.running_snapshot.is_empty() || self.stored_snapshot.is_some()
    }

    /// Whether a snapshot may start. The removal of old ones would delete it too.
    fn may_start_snapshot(&self) -> bool {
        !self.is_taking_snapshot() && self.removal.is_empty()
    }

    fn start_inspection(&mut self) {
        let written = Written {
            snapshot: self.last_snapshot.clone(),
            announced_at: self.announced_at,
            sequence: self.next_sequence - 1 - self.unconfirmed.len() as u64,
            offset: self.confirmed.offset,
        };
        let inspection = inspect(self.client, self.log.clone(), written);
        self.inspection.push_back(Box::pin(inspection));
    }

    /// Changes may still reach the log while its snapshots cannot be read, so nothing else would report this.
    fn on_failed_inspection(&mut self, error: &anyhow::Error) {
        self.failed_inspections = self.failed_inspections.saturating_add(1);
        if self.failed_inspections >= FAILED_INSPECTIONS_MAX && !self.is_waiting {
            let problem = format!("The snapshot in the log cannot be checked: {error:#}");
            self.control.report_problem("publishing", problem);
        }
    }

    /// Reports a change in the number of copies, or in the number of brokers that could keep one.
    fn on_redundancy(&mut self, mut found: Option<Redundancy>) {
        // Brokers that are down are not listed, and their failure must not end the alert.
        if let (Some(found), Some(former)) = (&mut found, self.redundancy) {
            found.brokers = found.brokers.max(former.brokers);
        }

        let former = std::mem::replace(&mut self.redundancy, found);
        let shortage = found.and_then(Redundancy::shortage);
        if shortage != former.and_then(Redundancy::shortage) && !self.is_waiting {
            self.report_publishing();
        }
        if found != former && shortage.is_none() && found.is_some_and(|found| found.copies == 1) {
            self.control.warn(SINGLE_COPY.to_owned());
        }
    }

    /// Starts a snapshot if the broker has deleted the last one, or will do so.
    ///
    /// # Errors
    /// When the log was replaced. This server must then be admitted again.
    async fn on_inspection(&mut self, inspection: Inspection<B>) -> Result<()> {
        let failures = std::mem::take(&mut self.failed_inspections);
        if failures >= FAILED_INSPECTIONS_MAX && !self.is_waiting {
            self.report_publishing();
        }

        let Inspection {
            finding,
            redundancy,
            reopened,
        } = inspection;
        self.on_redundancy(redundancy);
        ensure!(
            finding != Finding::Replaced,
            "it was deleted, or replaced by an older one"
        );
        // After an error here, the next inspection opens the log again.
        if let Some(log) = reopened
            && self.requests.move_to(&log).await.is_ok()
        {
            self.log = log;
        }
        if finding == Finding::Intact || !self.may_start_snapshot() {
            return Ok(());
        }

        match self.renewal.next_step(finding, Instant::now()) {
            Step::Renew if finding == Finding::Lost => {
                let text = "The broker has deleted the last snapshot, or changes after it: writing a new one";
                self.control.warn(text.to_owned());
                self.start_snapshot();
            }
            Step::Renew => {
                let text = "Writing a new snapshot to the log, before the broker's retention ends for the last one";
                self.control.note(text.to_owned());
                self.start_snapshot();
            }
            Step::RenewAgain => {
                let text = "Writing a new snapshot to the log, before the broker's retention ends for the last one, which \
                    is only seconds old. Raise the retention, because each snapshot costs a fork and an upload";
                self.control.warn(text.to_owned());
                self.start_snapshot();
            }
            Step::WaitAfterSecondLoss if !self.is_waiting => {
                let problem = FUTILE_RENEWAL.to_owned();
                self.control.report_problem("publishing", problem);
            }
            Step::WaitAfterSecondLoss | Step::WaitAfterFailure => {}
        }
        Ok(())
    }

    /// Starts a snapshot when one is due, and announces it once it is stored. New followers start from that
    /// snapshot, so older messages can be removed.
    async fn continue_snapshot(&mut self) -> Result<()> {
        if let Some(ended) = self.running_snapshot.try_join_next() {
            match ended? {
                Ok(stored) => self.stored_snapshot = Some(stored),
                Err(error) => {
                    self.pacing.on_snapshot_ended(Instant::now());
                    self.renewal.on_failed(Instant::now());
                    let text = format!("There is no new snapshot in the log: {error:#}");
                    self.control.report_problem("publishing", text);
                }
            }
        }

        // A snapshot that is ahead of the log may have changes that no majority ever confirms.
        let is_reached = |stored: &mut Stored| stored.position.offset <= self.confirmed.offset;
        if let Some(stored) = self.stored_snapshot.take_if(is_reached) {
            self.announce_snapshot(stored).await?;
            self.pacing.on_snapshot_ended(Instant::now());
            // This snapshot also serves the followers that have asked for one meanwhile.
            self.requests.take_snapshot_request();
            return Ok(());
        }

        let is_due = self.since_snapshot >= SNAPSHOT_INTERVAL_BYTES.max(self.snapshot_bytes);
        if !self.may_start_snapshot() {
            return Ok(());
        }

        let now = Instant::now();
        if self.pacing.end_quiet_series(now) && !self.is_waiting {
            self.report_publishing();
        }
        let is_requested = self.requests.take_snapshot_request() && self.pacing.admit(now);
        if is_requested || is_due {
            self.start_snapshot();
        }
        Ok(())
    }

    fn start_snapshot(&mut self) {
        self.since_snapshot = 0;
        self.marks.clear();
        let control = Arc::clone(self.control);
        let log = self.log.clone();
        self.running_snapshot.spawn_local(async move {
            let mut source = ask(&control, Wanted::SnapshotOnly).await?;
            let Answer::Snapshot(position, end) = source.answer else {
                bail!("the server has sent none");
            };
            let object = source.store_snapshot(&control, &log, position, end).await?;
            Ok(Stored { position, object })
        });
    }

    /// Announces a stored snapshot in the log, and starts to remove what is no longer needed.
    async fn announce_snapshot(&mut self, stored: Stored) -> Result<()> {
        // The announcement names the position that the log has reached, so wait for all confirmations.
        while !self.unconfirmed.is_empty()
            && let Some(confirmation) = self.confirmations.next().await
        {
            self.on_confirmation(confirmation).await?;
        }

        // Find the last message that begins before the snapshot's offset. Followers skip the changes that they have.
        let mut marks = self.marks.iter();
        let next_sequence = match marks.rfind(|mark| mark.offset <= stored.position.offset) {
            Some(mark) => Some(mark.sequence),
            None => self
                .marks
                .front()
                .map(|first| first.sequence.saturating_sub(1)),
        };
        let sequence = self.next_sequence;
        let announcement = Announcement {
            at: self.confirmed,
            object: stored.object.name,
            snapshot: stored.position,
            next_sequence: next_sequence.unwrap_or(sequence),
            begin: self.begin,
            epoch: self.epoch,
        };

        let sequence = match announce(&mut self.writer, &announcement, sequence).await {
            Ok(sequence) => sequence,
            Err(error) => {
                self.renewal.on_failed(Instant::now());
                return self.recover(&error).await;
            }
        };
        self.next_sequence = sequence + 1;
        self.control.report_sequence(sequence);
        // This ends the problem of an earlier snapshot that has failed.
        self.report_publishing();
        self.snapshot_bytes = stored.object.bytes;
        self.announced_at = sequence;
        self.renewal.on_announced(Instant::now());
        // A running inspection is about the former snapshot.
        self.inspection.clear();

        let former = self.last_snapshot.replace(announcement);
        self.start_removal(former);
        Ok(())
    }

    /// Starts to remove what no follower needs: all before the `former` snapshot if a new one has followed it, and
    /// otherwise what an earlier publisher was uploading when it ended.
    fn start_removal(&mut self, former: Option<Announcement>) {
        let control = Arc::clone(self.control);
        let log = self.log.clone();
        let snapshots = former.zip(self.last_snapshot.clone());

        self.removal.spawn_local(async move {
            let Some((former, last)) = snapshots.filter(|(former, last)| former != last) else {
                return remove_unannounced(&control, &log).await;
            };
            if let Err(error) = log.remove_before(&former, &last).await {
                // The removal is tried again after the next snapshot.
                let text = format!("Old messages and snapshots stay in the log: {error:#}");
                control.report_problem("publishing", text);
            }
        });
    }
}

/// A timer that does not catch up on missed ticks.
fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
