//! One session with the sink: claims hash slots, and turns changed keys into batches.
//!
//! Shape: there are four sources of records: the journal, the snapshot, values that were cold, and rewrites of large values. They
//! take turns within a time slice, so none can starve another. Each reads the present state of a key, so their order does not matter.

use super::envelope::{Cause, Header, NAME_BYTES_MAX, Records, Subject};
use super::large::LargeValues;
use super::outbox::Outbox;
use super::reader::add_whole;
use super::snapshot::{Phase, Snapshot};
use super::{half_buffer, report_problem, report_warning};
use crate::server_state::{ServerState, TimeSlice};
use crate::stats::Job;
use crate::tiering::{HeldValue, fetch_soon};
use crate::{AT_ONCE, NEVER};
use dovetail_base::hash_slot::slot_of;
use dovetail_base::slot_set::{SLOTS, SlotSet};
use dovetail_base::{DbIndex, Micros};
use dovetail_command::cold::with_value;
use dovetail_dataset::keyspace::journal::SharedJournal;
use dovetail_dataset::keyspace::{Entry, Key, KeyName, Keyspace};
use dovetail_seam::cdc::{Event, Listed, Listing, Request, Session, Takeover, fingerprint};
use dovetail_seam::error::SeamError;
use dovetail_seam::log_event;
use std::collections::VecDeque;

/// One step takes this many keys from the journal, unless their records reach [`STEP_BYTES`] first.
const KEYS_PER_STEP: usize = 64;
const STEP_BYTES: usize = 64 << 10;
/// A batch is created with room for at most this many records.
const EXPECTED_RECORDS_MAX: usize = 2048;
/// The hash table is prefetched for the key that follows after this many others.
const PREFETCH_DISTANCE: usize = 16;
/// No further keys are read while this many wait for the cold store.
const COLD_KEYS_MAX: usize = 128;
/// The journal frees its memory after this time without a change.
const IDLE: Micros = Micros::from_secs(1);

const CONTESTED: &str = "another server is writing to the topic. This ends by itself after a failover. If that server has another \
    dataset, give each its own cdc-topic";

#[derive(Debug)]
pub(super) struct Publisher {
    session: Box<dyn Session>,
    outbox: Outbox,
    journal: SharedJournal,

    /// The slots whose keys can be published: the session has claimed them, and this server still wants them.
    slots: SlotSet,
    /// The slots of the last claim, and whether the session has answered it.
    claim: SlotSet,
    is_claiming: bool,

    /// The slots that need a snapshot after the running one.
    unverified: SlotSet,
    snapshot: Option<Snapshot>,
    /// The session had no further part of the listing when it was last asked.
    awaits_listing: bool,

    /// The number of keys that are left of those that were in the journal when the present interval began.
    due_keys: usize,
    next_interval: Micros,
    /// Keys whose values are being fetched.
    cold: VecDeque<(KeyName, Cause)>,
    held: HeldValue,
    large: LargeValues,
}

/// The record of a key. An expired key counts until it is removed, because only its removal enters the journal.
pub(super) fn stored<'k>(keyspace: &'k Keyspace, db: DbIndex, key: &Key<'_>) -> Option<Entry<'k>> {
    // The topic can have keys from a server with more databases.
    let db = (db.index() < keyspace.count()).then(|| keyspace.peek_db(db))?;
    db.store().find(key.hash, key.bytes)
}

fn is_in(slots: &SlotSet, name: &[u8]) -> bool {
    slots.len() == SLOTS || slots.has(slot_of(name))
}

/// The session and its slots.
impl Publisher {
    pub(super) fn new(session: Box<dyn Session>, journal: SharedJournal) -> Self {
        Self {
            session,
            outbox: Outbox::default(),
            large: LargeValues::new(journal.clone()),
            journal,
            slots: SlotSet::default(),
            claim: SlotSet::default(),
            is_claiming: false,
            unverified: SlotSet::default(),
            snapshot: None,
            awaits_listing: false,
            due_keys: 0,
            next_interval: AT_ONCE,
            cold: VecDeque::new(),
            held: HeldValue::default(),
        }
    }

    /// Does the work of an iteration. `wanted` are the slots that this server should publish.
    ///
    /// # Errors
    /// When the session has failed.
    pub(super) fn tick(
        &mut self,
        server: &mut ServerState,
        wanted: &SlotSet,
        takeover: Takeover,
    ) -> Result<(), SeamError> {
        while let Some(event) = self.session.next_event() {
            match event {
                Event::Claimed => self.on_claimed(server),
                Event::Contested => report_problem(server, CONTESTED),
                Event::Written => {
                    if let Some(batch) = self.outbox.on_written() {
                        server
                            .stats
                            .cdc_mut()
                            .count_stored(batch.records, batch.bytes);
                    }
                }
                Event::Warning(warning) => report_warning(server, warning),
                Event::Failed(error) => return Err(error),
            }
        }

        if self.slots != *wanted {
            self.keep_only(wanted);
        }
        if !self.is_claiming && (self.slots != *wanted || self.claim != *wanted) {
            // A claim that waited would hold up the slots that the session has already.
            let takeover = if self.slots.is_empty() {
                takeover
            } else {
                Takeover::Now
            };
            self.claim = wanted.clone();
            self.is_claiming = true;
            self.outbox
                .push(server, Request::Claim(wanted.clone(), takeover));
        }

        if !self.slots.is_empty() {
            self.begin_due_work(server);
            self.run_slice(server);
            self.end_snapshot(server);
        }
        self.outbox.release(&server.replication, &mut *self.session);
        Ok(())
    }

    fn on_claimed(&mut self, server: &mut ServerState) {
        // During a problem, the claim can succeed and the writes fail once a second. That would fill the log.
        if self.slots.is_empty() && !server.stats.cdc().has_problem() {
            let line = format!(
                "Change data capture is publishing to {}",
                server.config.cdc.topic.to_text()
            );
            server.host.log(log_event::CDC, &line);
        }
        self.is_claiming = false;
        self.unverified
            .extend(self.claim.without(&self.slots).iter());
        self.slots = self.claim.clone();
    }

    /// Stops publishing the slots that are not `wanted`. Their keys may be deleted here in the next iteration.
    fn keep_only(&mut self, wanted: &SlotSet) {
        if self.slots.without(wanted).is_empty() {
            return;
        }
        self.slots = self.slots.common(wanted);
        self.unverified = self.unverified.common(wanted);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.slots = snapshot.slots.common(wanted);
        }
        self.cold.retain(|((_, name), _)| is_in(wanted, name));
        self.held.release();
        self.large.retain(|name| is_in(wanted, name));
    }

    /// The slots that this session is publishing.
    pub(super) const fn slots(&self) -> &SlotSet {
        &self.slots
    }

    /// Whether the session has no slots yet, and has asked for some that are no longer `wanted`.
    pub(super) fn awaits_lost_slots(&self, wanted: &SlotSet) -> bool {
        self.is_claiming && self.slots.is_empty() && !self.claim.without(wanted).is_empty()
    }

    /// When there is work without a new event.
    pub(super) fn due(&self, server: &ServerState) -> Micros {
        if self.slots.is_empty() || self.room(server) == 0 {
            return NEVER;
        }
        let journal = self.journal.borrow();
        let can_read = self.cold.len() < COLD_KEYS_MAX;
        let has_snapshot_work = match self.snapshot.as_ref().map(|snapshot| snapshot.phase) {
            None => journal.has_gap() || !self.unverified.is_empty(),
            Some(Phase::Listing) => !self.awaits_listing,
            Some(Phase::Scanning { .. }) => can_read,
            Some(Phase::Scanned) => false,
        };
        let has_fetched_key = !self.cold.is_empty() && !self.held.is_awaited();
        if has_snapshot_work || has_fetched_key || (can_read && self.due_keys > 0) {
            return AT_ONCE;
        }

        let next_interval = if can_read && !journal.is_empty() {
            self.next_interval
        } else {
            NEVER
        };
        next_interval.min(self.large.due())
    }

    /// The bytes that further batches can take.
    fn room(&self, server: &ServerState) -> usize {
        half_buffer(&server.config).saturating_sub(self.outbox.memory())
    }
}

/// For INFO.
impl Publisher {
    /// Whether the topic can differ from the dataset in keys that are not counted as pending.
    pub(super) const fn needs_snapshot(&self) -> bool {
        self.snapshot.is_some() || self.is_claiming
    }

    /// The number of keys that have left the journal, but have no records yet.
    pub(super) fn pending_keys(&self) -> usize {
        self.cold.len() + self.large.pending()
    }

    /// The time of the oldest change that is on its way to the topic, in unix milliseconds.
    pub(super) fn oldest_ms(&self) -> Option<u64> {
        self.outbox.oldest_ms()
    }

    /// The bytes of memory, not counting the journal.
    pub(super) fn memory(&self) -> usize {
        let snapshot = self.snapshot.as_ref().map_or(0, Snapshot::memory);
        self.outbox.memory() + self.large.memory() + self.session.memory() + snapshot
    }
}

/// The sources of records.
impl Publisher {
    /// Begins the next interval and the next snapshot, if they are due.
    fn begin_due_work(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let mut journal = self.journal.borrow_mut();
        if self.due_keys == 0 && self.next_interval <= now {
            self.due_keys = journal.len();
            if self.due_keys > 0 {
                self.next_interval =
                    now.plus(Micros::from_millis(server.config.cdc.interval_ms.into()));
            } else if self.next_interval.plus(IDLE) <= now {
                journal.shrink();
            }
        }

        // A running snapshot is not restarted, because with frequent gaps none would ever end.
        if self.snapshot.is_some() {
            return;
        }
        if journal.take_gap() {
            self.unverified = self.slots.clone();
        }
        if !self.unverified.is_empty() {
            let slots = std::mem::take(&mut self.unverified);
            self.outbox.push(server, Request::List(slots.clone()));
            self.snapshot = Some(Snapshot::new(slots));
            server.stats.cdc_mut().count_snapshot();
        }
    }

    /// Makes one batch.
    fn run_slice(&mut self, server: &mut ServerState) {
        let room = self.room(server);
        let has_work = self.due_keys > 0 || self.snapshot.is_some() || self.pending_keys() > 0;
        if room == 0 || !has_work {
            return;
        }

        let now_ms = server.now.unix_ms();
        let oldest_ms = self
            .journal
            .borrow()
            .oldest_ms()
            .filter(|_| self.due_keys > 0);
        let mut out = Records::new(
            &server.config,
            now_ms,
            self.due_keys.min(EXPECTED_RECORDS_MAX),
        );
        let mut slice = TimeSlice::begin(server, Job::Cdc);
        let keyspace = &mut server.keyspace;
        loop {
            let has_worked = [
                self.step_journal(keyspace, &mut out),
                self.step_snapshot(keyspace, &mut out),
                self.step_cold(keyspace, &mut out),
                self.large.step(keyspace, &mut out),
            ];
            if !has_worked.contains(&true) || out.batch.bytes() >= room || !slice.goes_on() {
                break;
            }
        }
        slice.finish(server);

        server
            .stats
            .cdc_mut()
            .count_omitted(out.omitted, server.now.monotonic);
        if !out.batch.is_empty() {
            self.outbox
                .push_batch(server, out.batch, oldest_ms.unwrap_or(now_ms));
        }
    }

    /// Publishes some changed keys. Like the other steps, it returns false if there is nothing to do now.
    fn step_journal(&mut self, keyspace: &Keyspace, out: &mut Records) -> bool {
        if self.due_keys == 0 || self.cold.len() >= COLD_KEYS_MAX || self.large.has_backlog() {
            return false;
        }

        let end = out.batch.bytes() + STEP_BYTES;
        let mut name = Vec::new();
        for _ in 0..self.due_keys.min(KEYS_PER_STEP) {
            let mut journal = self.journal.borrow_mut();
            if let Some(later) = journal.peek(PREFETCH_DISTANCE) {
                keyspace.peek_db(later.db).prefetch_bucket(later.hash);
            }
            if let Some(soon) = journal.peek(PREFETCH_DISTANCE / 2) {
                keyspace.peek_db(soon.db).prefetch_record(soon.hash);
            }
            self.due_keys -= 1;
            let Some(changed) = journal.pop(&mut name) else {
                continue;
            };
            drop(journal);

            let key = Key {
                bytes: &name,
                hash: changed.hash,
            };
            self.publish(
                keyspace,
                changed.db,
                &key,
                Cause::Change(changed.reason, changed.unix_ms),
                out,
            );
            if out.batch.bytes() >= end || self.large.has_backlog() {
                break;
            }
        }
        true
    }

    fn step_snapshot(&mut self, keyspace: &Keyspace, out: &mut Records) -> bool {
        let Some(snapshot) = &mut self.snapshot else {
            return false;
        };
        match snapshot.phase {
            Phase::Listing => {
                let listing = self.session.next_listing();
                self.awaits_listing = listing.is_none();
                match listing {
                    Some(Listing::Records(records)) => self.on_listed(keyspace, records, out),
                    Some(Listing::End) => self.end_listing(keyspace, out),
                    None => return false,
                }
            }
            Phase::Scanning { .. } if self.cold.len() < COLD_KEYS_MAX => {
                let mut keys = snapshot.scan(keyspace);
                keys.retain(|(_, name)| is_in(&snapshot.slots, name));
                for (db, name) in keys {
                    self.compare(keyspace, db, &name, out);
                }
            }
            Phase::Scanning { .. } | Phase::Scanned => return false,
        }
        true
    }

    /// Deletes the listed keys that no longer exist, and remembers the others.
    fn on_listed(&mut self, keyspace: &Keyspace, records: Vec<Listed>, out: &mut Records) {
        for Listed { key, fingerprint } in records {
            let Some(snapshot) = self
                .snapshot
                .as_mut()
                .filter(|snapshot| is_in(&snapshot.slots, &key.name))
            else {
                continue;
            };
            if key.part > 0 {
                let highest = snapshot.parts.entry((key.db, key.name)).or_default();
                *highest = key.part.max(*highest);
            } else if stored(keyspace, key.db, &keyspace.key(&key.name)).is_none() {
                self.compare(keyspace, key.db, &key.name, out);
            } else if let Some(fingerprint) = fingerprint {
                snapshot.add_fingerprint(fingerprint);
            }
        }
    }

    /// Hands the listed parts over to the large values, and begins the scan.
    fn end_listing(&mut self, keyspace: &Keyspace, out: &mut Records) {
        let Some(snapshot) = &mut self.snapshot else {
            return;
        };
        snapshot.phase = Phase::Scanning {
            db: DbIndex(0),
            cursor: 0,
        };

        for ((db, name), part) in std::mem::take(&mut snapshot.parts) {
            let subject = Subject {
                db,
                name: &name,
                cause: Cause::Snapshot,
            };
            if is_in(&snapshot.slots, &name) && name.len() <= NAME_BYTES_MAX {
                self.large.note_part(subject, part);
                self.large.publish(keyspace, subject, out);
            }
        }
    }

    /// Publishes a key for the snapshot. A key in the journal is left for later, so that its record has the real reason.
    fn compare(&mut self, keyspace: &Keyspace, db: DbIndex, name: &[u8], out: &mut Records) {
        let key = keyspace.key(name);
        if !self.journal.borrow().has(db, &key) {
            self.publish(keyspace, db, &key, Cause::Snapshot, out);
        }
    }

    fn end_snapshot(&mut self, server: &mut ServerState) {
        let is_scanned = self
            .snapshot
            .as_ref()
            .is_some_and(|snapshot| snapshot.phase == Phase::Scanned);
        if !is_scanned || self.cold.iter().any(|(_, cause)| *cause == Cause::Snapshot) {
            return;
        }
        self.snapshot = None;
        self.begin_due_work(server);
        server.host.log(
            log_event::CDC,
            "Change data capture has compared the topic with the dataset",
        );
    }

    /// Publishes the first key that was cold, once its value is in memory.
    fn step_cold(&mut self, keyspace: &mut Keyspace, out: &mut Records) -> bool {
        let Some(((db, name), cause)) = self.cold.pop_front() else {
            return false;
        };
        let fetched = self.held.hold(keyspace, db, &name);
        if matches!(fetched, Ok(false)) {
            self.cold.push_front(((db, name), cause));
            return false;
        }
        self.held.release();

        // If the key was removed meanwhile, the journal has that with its own reason.
        let subject = Subject {
            db,
            name: &name,
            cause,
        };
        let Some(entry) = stored(keyspace, db, &keyspace.key(&name)) else {
            return true;
        };
        if self.large.has(subject) {
            self.large.publish(keyspace, subject, out);
            return true;
        }

        // An expired key is not fetched, so its value is read here while all clients wait.
        let mut publish = |entry: Entry<'_>| self.publish_hot(keyspace, subject, entry, out);
        let published = match fetched {
            Ok(_) if entry.is_cold() => with_value(keyspace, entry, publish),
            other => other.map(|_| publish(entry)),
        };
        if published.is_err() {
            out.add_unreadable(subject, Header::of(entry));
        }
        true
    }

    /// Publishes the present state of a key, or queues it for another step.
    fn publish(
        &mut self,
        keyspace: &Keyspace,
        db: DbIndex,
        key: &Key<'_>,
        cause: Cause,
        out: &mut Records,
    ) {
        let name = key.bytes;
        let subject = Subject { db, name, cause };
        if !is_in(&self.slots, name) {
            return;
        }
        if name.len() > NAME_BYTES_MAX {
            out.omitted += 1;
            return;
        }
        if self.large.has(subject) {
            return self.large.publish(keyspace, subject, out);
        }

        match stored(keyspace, db, key) {
            None => out.add_deletion(subject, 0),
            Some(entry) if entry.is_cold() => {
                fetch_soon(keyspace, db, name);
                self.cold.push_back(((db, name.into()), cause));
            }
            Some(entry) => self.publish_hot(keyspace, subject, entry, out),
        }
    }

    fn publish_hot(
        &mut self,
        keyspace: &Keyspace,
        subject: Subject<'_>,
        entry: Entry<'_>,
        out: &mut Records,
    ) {
        if !add_whole(out, subject, entry) {
            return self.large.publish(keyspace, subject, out);
        }

        // Take the record back if the topic has an equal one.
        if subject.cause == Cause::Snapshot
            && let Some(snapshot) = &self.snapshot
        {
            let envelope = out.batch.iter().next_back().and_then(|record| record.value);
            if envelope
                .and_then(fingerprint)
                .is_some_and(|found| snapshot.has_fingerprint(found))
            {
                out.batch.pop();
            }
        }
    }
}
