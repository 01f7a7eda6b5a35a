//! Values that need several records.
//!
//! Shape: such a value is a small log of its own. Its *head* has the ordinary record key, and tells consumers to forget the old
//! value. Numbered *parts* follow, first with all elements and later with those that have changed. A *rewrite* starts again with
//! the head, reuses the numbers, and ends by deleting the parts that are left over. So compaction keeps exactly the
//! records that a new consumer needs. A value is rewritten when a change cannot be described, or when its changes take more
//! room than its elements.
//!
//! A rewrite scans the live collection, and takes turns with the changes that clients make meanwhile. Each part has the state of its
//! elements at the time when they were read, and the parts of a key are in the order of those times.
//! Invariant: a part says that the value is complete only if the parts up to it add up to a value that the key has had. After a
//! change without a description, the scan goes on without ever saying so, and another rewrite follows. Starting over at once would
//! leave consumers with only the first elements for as long as such changes keep coming. The next rewrite scans a copy, so that
//! it completes the value whatever clients do. Their changes wait for its end.

use super::envelope::{Cause, Header, Records, Subject, Update};
use super::publisher::stored;
use super::reader::{CollectionReader, STEP_BYTES, TextReader, add_whole};
use crate::tiering::HeldValue;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{DbIndex, Micros};
use dovetail_command::CmdError;
use dovetail_command::cold::{unreadable, with_value};
use dovetail_dataset::keyspace::cold::TieredKeyspace;
use dovetail_dataset::keyspace::journal::{
    ChangedElements, Edits, Element, ListPositions, SharedJournal,
};
use dovetail_dataset::keyspace::{Entry, KeyName, Keyspace};
use dovetail_dataset::value::object_in_memory;
use dovetail_dataset::value::stream::StreamId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A value is rewritten at most at this rate, so that one that changes all the time cannot use up a core.
const REWRITE_BYTES_PER_MICRO: usize = 10;
/// One step deletes at most this many parts.
const TOMBSTONES_PER_STEP: u64 = 256;

type Known = BTreeMap<DbIndex, BTreeMap<Box<[u8]>, Large>>;

/// What the topic has of a large value.
#[derive(Debug, Default)]
struct Large {
    /// The number of the last part since the head.
    last_part: u64,
    /// The highest number that a part in the topic can have.
    highest_part: u64,
    /// The bytes of the last rewrite, and of the parts after it.
    rewritten_bytes: usize,
    update_bytes: usize,
    /// The earliest time for the next rewrite.
    not_before: Micros,
    /// When the next rewrite is due, if one is scheduled.
    due: Option<Micros>,
    /// The latest change that waits for the start or the end of a rewrite.
    waiting: Option<Cause>,
    /// Whether the last scan has met a change without a description. The next one would probably meet one too.
    needs_copy: bool,
}

#[derive(Debug)]
struct Rewrite {
    key: KeyName,
    cause: Cause,
    stage: Stage,
    /// Keeps a value in memory that would otherwise be spilled as a whole, and fetched again for each step.
    held: HeldValue,
}

#[derive(Debug)]
enum Stage {
    Head,
    Text(Header, TextReader),
    Elements {
        reader: CollectionReader,
        /// How many bytes ([`Element::memory`]) the scan must read before the next changes are published. This starts at twice
        /// the size of the last changes, so the scan outruns a collection that grows.
        credit: usize,
    },
    /// The value is published. Parts of its former versions can remain.
    Tombstones,
}

/// Changed elements that have left the journal, but have no records yet.
#[derive(Debug)]
struct Changes {
    key: KeyName,
    cause: Cause,
    header: Header,
    trimmed_before: Option<StreamId>,
    elements: ChangedElements,
    /// Whether consumers have the whole value after these elements. They do not in the middle of a rewrite.
    completes_value: bool,
}

impl Changes {
    /// Takes the edits of `subject`, which must describe all changes up to its present record `entry`.
    fn take(journal: &SharedJournal, subject: Subject<'_>, entry: Entry<'_>) -> Self {
        let Subject { db, name, cause } = subject;
        let taken = journal.borrow_mut().edit(db, name, Edits::take);
        let (trimmed_before, elements) = taken.unwrap_or_default();
        Self {
            key: (db, name.into()),
            cause,
            header: Header::of(entry),
            trimmed_before,
            elements,
            completes_value: true,
        }
    }
}

/// The keys that have parts in the topic, or are about to get some.
#[derive(Debug)]
pub(super) struct LargeValues {
    journal: SharedJournal,
    known: Known,
    schedule: BTreeSet<(Micros, KeyName)>,
    rewrite: Option<Rewrite>,
    /// The rewrite of a key pauses while the key is in here, because older elements must not follow newer ones.
    backlog: VecDeque<Changes>,
}

impl LargeValues {
    pub(super) fn new(journal: SharedJournal) -> Self {
        // The edits that an earlier session has left are relative to parts that may never have been stored.
        journal.borrow_mut().unfollow_all();
        Self {
            journal,
            known: BTreeMap::new(),
            schedule: BTreeSet::new(),
            rewrite: None,
            backlog: VecDeque::new(),
        }
    }

    /// Whether all records about `subject` must come from here.
    pub(super) fn has(&self, subject: Subject<'_>) -> bool {
        self.known
            .get(&subject.db)
            .is_some_and(|keys| keys.contains_key(subject.name))
    }

    /// Publishes the changed elements of `subject`, or schedules a rewrite.
    pub(super) fn publish(&mut self, keyspace: &Keyspace, subject: Subject<'_>, out: &mut Records) {
        let Subject { db, name, cause } = subject;
        let now = keyspace.now().monotonic;
        let entry = stored(keyspace, db, &keyspace.key(name));
        let is_rewriting = self
            .rewrite
            .as_ref()
            .is_some_and(|rewrite| rewrite.key.0 == db && *rewrite.key.1 == *name);
        let is_described = is_described(&self.journal, subject);
        let large = large_of(&mut self.known, subject);

        let is_bloated = large.update_bytes > large.rewritten_bytes && large.not_before <= now;
        let has_leftovers = large.highest_part > large.last_part;
        let needs_rewrite = large.due.is_some() || !is_described || is_bloated || has_leftovers;
        if let Some(entry) = entry
            && !needs_rewrite
            && !is_rewriting
        {
            // A snapshot has nothing to add to a value that this session has written and followed.
            if cause != Cause::Snapshot {
                let changes = Changes::take(&self.journal, subject, entry);
                self.backlog.push_back(changes);
                self.step_backlog(out);
            }
            return;
        }

        if cause != Cause::Snapshot || large.waiting.is_none() {
            large.waiting = Some(cause);
        }
        if !is_rewriting {
            // A deletion is cheap, so it need not wait.
            let due = if entry.is_some() {
                large.not_before
            } else {
                AT_ONCE
            };
            if let Some(before) = large.due.replace(due) {
                self.schedule.remove(&(before, (db, name.into())));
            }
            self.schedule.insert((due, (db, name.into())));
        }
    }

    /// Whether changed elements wait for further steps. No more should be taken from the journal, which limits their memory.
    pub(super) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Publishes the next changed elements. Returns false if there are none.
    fn step_backlog(&mut self, out: &mut Records) -> bool {
        let Some(changes) = self.backlog.front_mut() else {
            return false;
        };
        let mut elements = Vec::new();
        let mut size = 0;
        while size < STEP_BYTES
            && let Some(element) = changes.elements.next()
        {
            size += element.size();
            elements.push(element);
        }
        let is_last = changes.elements.is_empty();

        let subject = Subject {
            db: changes.key.0,
            name: &changes.key.1,
            cause: changes.cause,
        };
        let update = Update {
            header: changes.header,
            trimmed_before: changes.trimmed_before.take(),
            elements: &elements,
            is_complete: is_last && changes.completes_value,
        };
        let large = large_of(&mut self.known, subject);
        large.update_bytes += large.add_parts(subject, &update, out);
        if is_last {
            self.backlog.pop_front();
        }
        true
    }

    /// Notes that the topic has this part of `subject`, perhaps from another server. Call [`Self::publish`] afterwards.
    pub(super) fn note_part(&mut self, subject: Subject<'_>, part: u64) {
        let large = large_of(&mut self.known, subject);
        large.highest_part = large.highest_part.max(part);
    }

    /// Forgets the keys whose names `is_kept` rejects, because another server publishes them.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&[u8]) -> bool) {
        self.rewrite.take_if(|rewrite| !is_kept(&rewrite.key.1));
        self.backlog.retain(|changes| is_kept(&changes.key.1));
        self.schedule.retain(|(_, (_, name))| is_kept(name));
        for (db, keys) in &mut self.known {
            for (name, _) in keys.extract_if(.., |name, _| !is_kept(name)) {
                self.journal.borrow_mut().unfollow(*db, &name);
            }
        }
    }

    /// When [`Self::step`] has work. The cold store wakes the event loop by itself.
    pub(super) fn due(&self) -> Micros {
        if self.has_backlog() {
            return AT_ONCE;
        }
        match &self.rewrite {
            None => self.schedule.first().map_or(NEVER, |(due, _)| *due),
            Some(rewrite) if rewrite.is_awaited() => NEVER,
            Some(_) => AT_ONCE,
        }
    }

    /// The number of keys that wait for the end of a rewrite, or are in the backlog.
    pub(super) fn pending(&self) -> usize {
        self.schedule.len() + usize::from(self.rewrite.is_some()) + self.backlog.len()
    }

    /// The bytes of memory that the backlog and the running rewrite hold.
    pub(super) fn memory(&self) -> usize {
        let backlog = self.backlog.iter().map(|changes| changes.elements.memory());
        let rewrite = match self.rewrite.as_ref().map(|rewrite| &rewrite.stage) {
            Some(Stage::Text(_, reader)) => reader.memory(),
            Some(Stage::Elements { reader, .. }) => reader.memory(),
            _ => 0,
        };
        backlog.sum::<usize>() + rewrite
    }

    /// Works on the backlog, and on a rewrite. Returns false if there is nothing to do now.
    pub(super) fn step(&mut self, keyspace: &mut Keyspace, out: &mut Records) -> bool {
        let has_published = self.step_backlog(out);
        let has_rewritten = self.step_rewrite(keyspace, out);
        has_published || has_rewritten
    }

    fn step_rewrite(&mut self, keyspace: &mut Keyspace, out: &mut Records) -> bool {
        if self.rewrite.is_none() {
            self.rewrite = self.begin_rewrite(keyspace.now().monotonic);
        }
        let can_go_on = |rewrite: &mut Rewrite| {
            let has_backlog = self
                .backlog
                .iter()
                .any(|changes| changes.key == rewrite.key);
            !has_backlog && !rewrite.is_awaited()
        };
        let Some(mut rewrite) = self.rewrite.take_if(can_go_on) else {
            return false;
        };

        let (db, name) = rewrite.key.clone();
        let subject = Subject {
            db,
            name: &name,
            cause: rewrite.cause,
        };
        let large = large_of(&mut self.known, subject);
        match &mut rewrite.stage {
            Stage::Head => rewrite.add_head(keyspace, &self.journal, large, out),
            Stage::Text(header, reader) => {
                let update = Update {
                    header: *header,
                    trimmed_before: None,
                    elements: &[reader.step(out.room(subject))],
                    is_complete: reader.is_done(),
                };
                large.rewritten_bytes += large.add_parts(subject, &update, out);
                if update.is_complete {
                    rewrite.stage = Stage::Tombstones;
                }
            }
            Stage::Elements { .. } => {
                let changes = rewrite.add_elements(keyspace, &self.journal, subject, large, out);
                self.backlog.extend(changes);
            }
            Stage::Tombstones if large.highest_part > large.last_part => {
                large.add_tombstones(subject, out)
            }
            Stage::Tombstones => {
                self.end_rewrite(keyspace, subject, out);
                return true;
            }
        }
        self.rewrite = Some(rewrite);
        true
    }

    /// Takes the next rewrite from the schedule, if it is due.
    fn begin_rewrite(&mut self, now: Micros) -> Option<Rewrite> {
        if self.schedule.first()?.0 > now {
            return None;
        }
        let (_, key) = self.schedule.pop_first()?;
        self.known.get_mut(&key.0)?.get_mut(&key.1)?.due = None;
        Some(Rewrite {
            key,
            cause: Cause::Snapshot,
            stage: Stage::Head,
            held: HeldValue::default(),
        })
    }

    fn end_rewrite(&mut self, keyspace: &Keyspace, subject: Subject<'_>, out: &mut Records) {
        let large = large_of(&mut self.known, subject);
        let pause = Micros((large.rewritten_bytes / REWRITE_BYTES_PER_MICRO) as u64);
        large.not_before = keyspace.now().monotonic.plus(pause);

        if let Some(cause) = large.waiting.take() {
            self.publish(keyspace, Subject { cause, ..subject }, out);
        } else if large.last_part == 0
            && let Some(keys) = self.known.get_mut(&subject.db)
        {
            // The key is gone, or its value fits into one record again.
            keys.remove(subject.name);
            self.journal.borrow_mut().unfollow(subject.db, subject.name);
        }
    }
}

/// Whether the journal has a description of each change of `subject` since its head.
fn is_described(journal: &SharedJournal, subject: Subject<'_>) -> bool {
    let mut journal = journal.borrow_mut();
    journal.edit(subject.db, subject.name, |edits| edits.is_complete()) == Some(true)
}

fn large_of<'k>(known: &'k mut Known, subject: Subject<'_>) -> &'k mut Large {
    known
        .entry(subject.db)
        .or_default()
        .entry(subject.name.into())
        .or_default()
}

impl Large {
    /// Adds `update` after the parts so far. Returns the bytes of the new records.
    fn add_parts(&mut self, subject: Subject<'_>, update: &Update<'_>, out: &mut Records) -> usize {
        let before = out.batch.bytes();
        out.add_parts(subject, update, &mut self.last_part);
        self.highest_part = self.highest_part.max(self.last_part);
        out.batch.bytes() - before
    }

    fn add_tombstones(&mut self, subject: Subject<'_>, out: &mut Records) {
        let kept = self
            .last_part
            .max(self.highest_part.saturating_sub(TOMBSTONES_PER_STEP));
        for part in kept + 1..=self.highest_part {
            out.add_deletion(subject, part);
        }
        self.highest_part = kept;
    }
}

impl Rewrite {
    fn is_awaited(&self) -> bool {
        let awaits_page =
            matches!(&self.stage, Stage::Elements { reader, .. } if reader.is_awaited());
        awaits_page || self.held.is_awaited()
    }

    /// Brings the value into memory, except for the cold pages of a collection. Returns false while that is in progress.
    ///
    /// # Errors
    /// When the cold store cannot read the value.
    fn fetch(&mut self, keyspace: &mut Keyspace) -> Result<bool, CmdError> {
        let (db, name) = (self.key.0, &*self.key.1);
        let key = keyspace.key(name);
        if stored(keyspace, db, &key).is_none() {
            return Ok(true);
        }
        if !self.held.hold(keyspace, db, name)? || !self.held.page_in_string(keyspace, db, name)? {
            return Ok(false);
        }

        // An expired key is not fetched in the background, but it stays in the topic until it is removed.
        if stored(keyspace, db, &key).is_some_and(|entry| entry.is_cold())
            && let Some(mut tiering) = TieredKeyspace::of(keyspace)
        {
            let fetched = tiering.fetch_now(db, &key);
            fetched.map_err(|error| unreadable(name, &error))?;
        }

        // Do not hold a paged value: every page that clients touch would stay in memory, and they might not all fit.
        if let Some(tier) = keyspace.tier()
            && let Some(value) = stored(keyspace, db, &key).and_then(object_in_memory)
            && tier.moves_in_pages(value)
        {
            self.held.release();
        }
        Ok(true)
    }

    /// Replaces all that consumers know of the key, once its value is in memory.
    fn add_head(
        &mut self,
        keyspace: &mut Keyspace,
        journal: &SharedJournal,
        large: &mut Large,
        out: &mut Records,
    ) {
        let fetched = self.fetch(keyspace);
        if matches!(fetched, Ok(false)) {
            return;
        }

        let (db, name) = (self.key.0, &*self.key.1);
        self.cause = large.waiting.take().unwrap_or(self.cause);
        self.stage = Stage::Tombstones;
        large.last_part = 0;
        large.rewritten_bytes = 0;
        large.update_bytes = 0;
        let needs_copy = std::mem::take(&mut large.needs_copy);
        journal.borrow_mut().unfollow(db, name);

        let subject = Subject {
            db,
            name,
            cause: self.cause,
        };
        let Some(entry) = stored(keyspace, db, &keyspace.key(name)) else {
            return out.add_deletion(subject, 0);
        };
        let header = Header::of(entry);

        // The next stage is `None` if one record was enough.
        let next_stage = fetched.and_then(|_| match CollectionReader::of(keyspace, entry) {
            Some(_) if add_whole(out, subject, entry) => Ok(None),
            Some(mut reader) => {
                if needs_copy {
                    reader.copy_value(entry, out.max_copy);
                }
                Ok(Some(Stage::Elements { reader, credit: 0 }))
            }
            // A string can have cold pages, and so can the value of a module if its key has expired.
            None => with_value(keyspace, entry, |entry| {
                let is_whole = add_whole(out, subject, entry);
                (!is_whole).then(|| Stage::Text(header, TextReader::new(entry)))
            }),
        });
        match next_stage {
            Ok(Some(stage)) => {
                out.add_head(subject, header);
                journal.borrow_mut().follow(db, name);
                self.stage = stage;
            }
            Ok(None) => {}
            Err(_) => out.add_unreadable(subject, header),
        }
    }

    /// Publishes the next slice of a collection. Returns the changes that must be published before the rewrite goes on.
    fn add_elements(
        &mut self,
        keyspace: &mut Keyspace,
        journal: &SharedJournal,
        subject: Subject<'_>,
        large: &mut Large,
        out: &mut Records,
    ) -> Option<Changes> {
        let fetched = self.fetch(keyspace);
        if matches!(fetched, Ok(false)) {
            return None;
        }
        let Stage::Elements { reader, credit } = &mut self.stage else {
            return None;
        };

        // If the collection is gone, the journal or a snapshot causes the next rewrite.
        let Subject { db, name, .. } = subject;
        let entry = stored(keyspace, db, &keyspace.key(name));
        let Some(entry) = entry.filter(|entry| reader.can_read(*entry)) else {
            self.end_scan(keyspace);
            return None;
        };

        let header = Header::of(entry);
        let read = fetched.ok().and_then(|_| {
            let mut step = |positions: &ListPositions| reader.step(entry, positions).ok();
            let mut journal = journal.borrow_mut();
            let followed = journal.edit(db, name, |edits| step(edits.positions()));
            followed.unwrap_or_else(|| step(&ListPositions::default()))
        });
        let Some(elements) = read else {
            out.add_unreadable(subject, header);
            journal.borrow_mut().unfollow(db, name);
            large.last_part = 0;
            self.end_scan(keyspace);
            return None;
        };

        // A copy never changes. The edits since the head stay in the journal until the rewrite has ended.
        let has_no_edits = journal
            .borrow_mut()
            .edit(db, name, |edits| edits.is_unchanged());
        let is_unchanged = reader.has_copy() || has_no_edits == Some(true);
        let is_done = reader.is_done();
        let update = Update {
            header,
            trimmed_before: None,
            elements: &elements,
            is_complete: is_done && is_unchanged,
        };
        if update.is_complete || !elements.is_empty() {
            large.rewritten_bytes += large.add_parts(subject, &update, out);
        }
        *credit = credit.saturating_sub(elements.iter().map(Element::memory).sum());

        // Changes wait for their turn in the journal, except that the last ones complete the value at once.
        let has_turn = *credit == 0 && matches!(large.waiting, Some(Cause::Change(..)));
        let mut changes = None;
        if (has_turn || is_done) && !is_unchanged && is_described(journal, subject) {
            let cause = large.waiting.take().unwrap_or(subject.cause);
            let taken = Changes {
                completes_value: is_done,
                ..Changes::take(journal, Subject { cause, ..subject }, entry)
            };
            *credit = 2 * taken.elements.memory();
            changes = Some(taken);
        }

        // A pass that cannot complete the value must not hold up the other rewrites forever.
        large.needs_copy = !is_described(journal, subject);
        if is_done || (reader.is_chasing() && large.needs_copy && !reader.has_copy()) {
            self.end_scan(keyspace);
        }
        changes
    }

    fn end_scan(&mut self, keyspace: &Keyspace) {
        if let Stage::Elements { reader, .. } = &mut self.stage {
            reader.close(keyspace);
        }
        self.stage = Stage::Tombstones;
    }
}
