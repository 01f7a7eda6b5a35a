//! Values that need several records.
//!
//! Shape: such a value is a small log of its own. Its *head* has the ordinary record key, and tells consumers to forget the old
//! value. Numbered *parts* follow, first with all elements and later with those that have changed. A *rewrite* starts again with
//! the head, reuses the numbers, and ends with tombstones for the parts that are left over. So compaction keeps exactly the
//! records that a new consumer needs. A value is rewritten when a change cannot be described, or when its changes take more
//! room than its elements.

use super::envelope::{Cause, Header, Records, Subject, Update};
use super::publisher::stored;
use super::reader::{Access, Read, Reader, add_whole};
use crate::tiering::HeldValue;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{DbIndex, Micros};
use dovetail_command::cold::with_value;
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::keyspace::journal::{Edits, Element, SharedJournal};
use dovetail_dataset::keyspace::{Entry, KeyName, Keyspace};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::stream::StreamId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A value is rewritten at most at this rate, so that one that changes all the time cannot use up a core.
const REWRITE_BYTES_PER_MICRO: usize = 10;
/// One step adds at most this many tombstones.
const TOMBSTONES_PER_STEP: u64 = 256;
/// One step adds changed elements until their memory reaches this many bytes.
const CHANGED_BYTES_PER_STEP: usize = 64 << 10;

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
}

#[derive(Debug)]
struct Rewrite {
    key: KeyName,
    cause: Cause,
    stage: Stage,
    /// Keeps the value in memory, and its elements in order.
    held: HeldValue,
}

#[derive(Debug)]
enum Stage {
    Head(Access),
    Parts(Header, Reader),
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
    elements: std::vec::IntoIter<Element>,
    /// The bytes of memory of `elements`.
    memory: usize,
}

/// The keys that have parts in the topic, or are about to get some.
#[derive(Debug)]
pub(super) struct LargeValues {
    journal: SharedJournal,
    known: Known,
    schedule: BTreeSet<(Micros, KeyName)>,
    rewrite: Option<Rewrite>,
    /// Rewrites pause while this is not empty, because older elements must not follow a new head.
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
        let is_described = self
            .journal
            .borrow_mut()
            .edit(db, name, |edits| edits.is_complete())
            == Some(true);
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
                let (trimmed_before, elements) = self
                    .journal
                    .borrow_mut()
                    .edit(db, name, Edits::take)
                    .unwrap_or_default();
                self.backlog.push_back(Changes {
                    key: (db, name.into()),
                    cause,
                    header: Header::of(entry),
                    trimmed_before,
                    memory: elements.iter().map(memory_of).sum(),
                    elements: elements.into_iter(),
                });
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
        let mut memory = 0;
        while memory < CHANGED_BYTES_PER_STEP
            && let Some(element) = changes.elements.next()
        {
            memory += memory_of(&element);
            elements.push(element);
        }
        changes.memory -= memory;

        let subject = Subject {
            db: changes.key.0,
            name: &changes.key.1,
            cause: changes.cause,
        };
        let update = Update {
            header: changes.header,
            trimmed_before: changes.trimmed_before.take(),
            elements: &elements,
            is_complete: changes.elements.as_slice().is_empty(),
        };
        let large = large_of(&mut self.known, subject);
        large.update_bytes += large.add_parts(subject, &update, out);
        if update.is_complete {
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
        let Some(rewrite) = &self.rewrite else {
            return self.schedule.first().map_or(NEVER, |(due, _)| *due);
        };
        let awaits_page = matches!(&rewrite.stage, Stage::Parts(_, reader) if reader.is_awaited());
        if awaits_page || rewrite.held.is_awaited() {
            NEVER
        } else {
            AT_ONCE
        }
    }

    /// The number of keys that wait for the end of a rewrite, or are in the backlog.
    pub(super) fn pending(&self) -> usize {
        self.schedule.len() + usize::from(self.rewrite.is_some()) + self.backlog.len()
    }

    /// The bytes of memory that the backlog and the running rewrite hold.
    pub(super) fn memory(&self) -> usize {
        let backlog: usize = self.backlog.iter().map(|changes| changes.memory).sum();
        match self.rewrite.as_ref().map(|rewrite| &rewrite.stage) {
            Some(Stage::Parts(_, reader)) => backlog + reader.memory(),
            _ => backlog,
        }
    }

    /// Works on the backlog, and then on a rewrite. Returns false if there is nothing to do now.
    pub(super) fn step(&mut self, keyspace: &mut Keyspace, out: &mut Records) -> bool {
        let has_published = self.step_backlog(out);
        let has_rewritten = !self.has_backlog() && self.step_rewrite(keyspace, out);
        has_published || has_rewritten
    }

    fn step_rewrite(&mut self, keyspace: &mut Keyspace, out: &mut Records) -> bool {
        let now = keyspace.now().monotonic;
        if self.due() > now {
            return false;
        }
        let Some(mut rewrite) = self.rewrite.take().or_else(|| self.begin_rewrite()) else {
            return false;
        };

        let (db, name) = rewrite.key.clone();
        let subject = Subject {
            db,
            name: &name,
            cause: rewrite.cause,
        };
        let large = large_of(&mut self.known, subject);
        match rewrite.stage {
            Stage::Head(access) => rewrite.add_head(keyspace, &self.journal, access, large, out),
            Stage::Parts(..) => rewrite.add_next_part(keyspace, &self.journal, large, out),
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

    fn begin_rewrite(&mut self) -> Option<Rewrite> {
        let (_, key) = self.schedule.pop_first()?;
        self.known.get_mut(&key.0)?.get_mut(&key.1)?.due = None;
        Some(Rewrite {
            key,
            cause: Cause::Snapshot,
            stage: Stage::Head(Access::InPlace),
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
        }
    }
}

fn memory_of(element: &Element) -> usize {
    size_of::<Element>() + element.bytes()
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
            out.add_tombstone(subject, part);
        }
        self.highest_part = kept;
    }
}

impl Rewrite {
    /// Replaces all that consumers know of the key, once its value is in memory.
    fn add_head(
        &mut self,
        keyspace: &mut Keyspace,
        journal: &SharedJournal,
        access: Access,
        large: &mut Large,
        out: &mut Records,
    ) {
        let (db, name) = (self.key.0, &*self.key.1);
        let fetched = self.held.hold(keyspace, db, name);
        if matches!(fetched, Ok(false)) {
            return;
        }

        self.cause = large.waiting.take().unwrap_or(self.cause);
        self.stage = Stage::Tombstones;
        large.last_part = 0;
        large.rewritten_bytes = 0;
        large.update_bytes = 0;
        journal.borrow_mut().unfollow(db, name);

        let subject = Subject {
            db,
            name,
            cause: self.cause,
        };
        let Some(entry) = stored(keyspace, db, &keyspace.key(name)) else {
            return out.add_deletion(subject);
        };
        let header = Header::of(entry);
        let mut begin = |entry: Entry<'_>, access| {
            (!add_whole(out, subject, entry)).then(|| Reader::new(keyspace, entry, access))
        };

        // An expired key is not fetched, but it stays in the topic until it is removed.
        let is_paged_module = matches!(paged_value(entry), Some(Value::Module(_)));
        let reader = fetched.and_then(|_| {
            if entry.is_cold() || is_paged_module {
                with_value(keyspace, entry, |entry| begin(entry, Access::Copy))
            } else {
                Ok(begin(entry, access))
            }
        });
        match reader {
            Ok(Some(reader)) => {
                out.add_head(subject, header);
                journal.borrow_mut().follow(db, name);
                self.stage = Stage::Parts(header, reader);
            }
            Ok(None) => {}
            Err(_) => out.add_unreadable(subject, header),
        }
    }

    fn add_next_part(
        &mut self,
        keyspace: &Keyspace,
        journal: &SharedJournal,
        large: &mut Large,
        out: &mut Records,
    ) {
        let (db, name) = (self.key.0, &*self.key.1);
        let subject = Subject {
            db,
            name,
            cause: self.cause,
        };
        let Stage::Parts(header, reader) = &mut self.stage else {
            return;
        };
        let entry = stored(keyspace, db, &keyspace.key(name));

        // Most large values are idle, and are read in place. One that changes meanwhile is read again from a copy.
        let is_unchanged = journal
            .borrow_mut()
            .edit(db, name, |edits| edits.is_unchanged())
            == Some(true);
        if matches!(reader, Reader::InPlace(_)) && !is_unchanged {
            self.stage = Stage::Head(Access::Copy);
            return;
        }
        if !reader.read_ahead() {
            return;
        }

        let header = *header;
        let (elements, is_complete) = match reader.step(entry, out.room(subject)) {
            Read::More(elements) => (elements, false),
            Read::Last(elements) => (elements, true),
            Read::Failed => {
                out.add_unreadable(subject, header);
                journal.borrow_mut().unfollow(db, name);
                large.last_part = 0;
                self.stage = Stage::Tombstones;
                return;
            }
        };
        let update = Update {
            header,
            trimmed_before: None,
            elements: &elements,
            is_complete,
        };
        large.rewritten_bytes += large.add_parts(subject, &update, out);
        if is_complete {
            self.stage = Stage::Tombstones;
        }
    }
}
