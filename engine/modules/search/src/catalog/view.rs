//! Snapshot isolation: an index and its keys as they were when a query began.
//!
//! This is the one rule for all queries that run in slices: they read only through a [`View`], so their answer is the
//! one that they would have given in one piece at their start. A view costs nothing until its query first pauses.

use super::claims::Claim;
use super::source::{KEY_STEPS, Source, load_steps};
use super::versions::{OldKey, Pin};
use super::{Catalog, DB, Index, SharedIndex};
use crate::budget::RowBudget;
use dovetail_command::cold::{with_fields, with_value};
use dovetail_command::module::state;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::keyspace::{Entry, Keyspace, ReadTime};
use dovetail_seam::index::{Condition, DocId, DocSet, FieldIndex, Progress, Steps, TermInfo};
use std::borrow::Cow;
use std::cell::{Cell, OnceCell, RefCell};
use std::rc::Rc;

/// The steps for looking a term up in a document, which is seldom in the CPU cache.
pub(crate) const LOOKUP: u64 = 12;
/// About how many documents of a set are copied or combined in one step.
pub(crate) const DENSE: u64 = 16;

/// Whether a read of a key counts as an access, for eviction and in the statistics.
#[derive(Clone, Copy)]
pub(crate) enum Access {
    Touch,
    NoTouch,
}

/// Where a query reads its documents, during one time slice.
#[derive(Clone, Copy)]
pub(crate) struct Data<'d> {
    pub(crate) view: &'d View,
    /// The index of `view`, which is borrowed.
    pub(crate) index: &'d Index,
    pub(crate) keyspace: &'d Keyspace,
}

impl Data<'_> {
    /// Calls `with` with the value that `doc` has in the view. Returns `None` if its key had
    /// expired.
    ///
    /// The cost of the read is added to `steps`, and the value counts as input for `budget`.
    /// `paths` returns the fields that `with` looks at, or `None` for all; it is called only for a
    /// hash with cold pages.
    pub(crate) fn read<R>(
        self,
        doc: DocId,
        access: Access,
        budget: &RowBudget,
        steps: &mut u64,
        paths: impl FnOnce() -> Option<Vec<Vec<u8>>>,
        with: impl FnOnce(Source<'_>) -> R,
    ) -> Result<Option<R>, CmdError> {
        let Self {
            view,
            index,
            keyspace,
        } = self;
        let with = |entry: Entry<'_>| {
            budget.allow_entry(entry);
            Source::of(entry, index.schema().key_type).map(with)
        };
        let read = |entry: Entry<'_>| match paged_value(entry).and_then(|_| paths()) {
            Some(paths) => with_fields(keyspace, entry, &paths, with),
            None => with_value(keyspace, entry, with),
        };

        // If the key has changed since the query began, the pin has its old version.
        let pin = view.as_pin();
        if let Some(pin) = pin
            && let Some(old) = pin.old_key(doc)
        {
            *steps += KEY_STEPS;
            return match old {
                OldKey::Value(copy) => pin.time.read_copy(&mut copy?.borrow_mut(), read),
                OldKey::Expired => Ok(None),
                OldKey::Alive => unreachable!("the query has said that it reads no values"),
            };
        }

        let Some(entry) = view.unchanged_entry(index, keyspace, doc, access) else {
            *steps += KEY_STEPS;
            return Ok(None);
        };
        *steps += load_steps(keyspace, entry);
        match pin {
            Some(pin) => pin.time.read(|| read(entry)),
            None => read(entry),
        }
    }
}

/// The index as one query sees it.
#[derive(Debug)]
pub(crate) struct View {
    pub(crate) index: SharedIndex,
    /// From the first pause on: the documents that were shown, and their pin.
    pinned: OnceCell<(DocSet, Rc<Pin>)>,
    /// See [`Self::keep_values`].
    keeps_values: Cell<bool>,
}

impl View {
    /// A view of the present state. Other commands may run only after [`Self::pin`].
    pub(crate) const fn of(index: SharedIndex) -> Self {
        Self {
            index,
            pinned: OnceCell::new(),
            keeps_values: Cell::new(false),
        }
    }

    /// Allows [`Data::read`], whatever [`Self::pin`] is told. Call it before that.
    pub(crate) fn keep_values(&self) {
        debug_assert!(self.keeps_values.get() || self.as_pin().is_none());
        self.keeps_values.set(true);
    }

    /// Like [`Self::pin`], for a query that reads only the index, and no values of keys.
    pub(crate) fn pin_index_only(&self, ctx: &mut Ctx<'_>) {
        let reads_values = false;
        self.pin(ctx, reads_values);
    }

    /// Keeps the view as it is while other commands run. Without `reads_values`, [`Data::read`] may
    /// not be called. Neither the catalog nor the index may be borrowed.
    pub(crate) fn pin(&self, ctx: &mut Ctx<'_>, reads_values: bool) {
        self.pinned.get_or_init(|| {
            let time = ReadTime::now(ctx.keyspace);
            let claim = Claim::new(ctx);
            let catalog = state::<Catalog>(ctx);
            let pinned = &catalog.borrow().pinned;
            pinned.add(&self.index, ctx.keyspace);

            let mut index = self.index.borrow_mut();
            let needed = index.all_docs() | index.hidden();
            let bytes = index.document_bytes();
            let has_garbage = Rc::clone(&pinned.has_garbage);
            let reads_values = reads_values || self.keeps_values.get();
            let pin = Pin::new(time, needed, claim, reads_values, bytes, has_garbage);
            let pin = Rc::new(pin);
            index.pins.add(Rc::clone(&pin));
            (index.all_docs().clone(), pin)
        });
    }

    fn as_pin(&self) -> Option<&Pin> {
        self.pinned.get().map(|(_, pin)| &**pin)
    }

    /// Fails if the old versions that the view needs were given up. Call it at the start of each slice.
    pub(crate) fn check(&self) -> Outcome {
        self.as_pin().and_then(Pin::failure).map_or(Ok(()), Err)
    }

    /// The documents that may be results. The indexes of fields also find others.
    pub(crate) fn docs<'v>(&'v self, index: &'v Index) -> &'v DocSet {
        self.pinned.get().map_or(index.all_docs(), |(docs, _)| docs)
    }

    /// Whether the indexes of fields find only documents of [`Self::docs`].
    pub(crate) fn sees_all(&self, index: &Index) -> bool {
        self.as_pin().is_none() && index.hidden().is_empty() && index.retired().is_empty()
    }

    /// Counts the documents of terms, with the hidden ones. Only until the view lets go of a document.
    pub(crate) fn counter<'i>(&self, index: &'i Index) -> Counter<'i> {
        Counter(match self.as_pin() {
            Some(pin) => Cow::Owned(pin.others(index.stored_docs())),
            None => Cow::Borrowed(index.retired()),
        })
    }

    /// Like [`Self::counter`], without the hidden documents.
    pub(crate) fn counter_of_visible(&self, index: &Index) -> Counter<'static> {
        Counter(Cow::Owned(index.stored_docs() - self.docs(index)))
    }

    /// Says that the query will ask only about `docs` from now on, so that no old versions of others are kept.
    pub(crate) fn narrow(&self, docs: &DocSet) {
        self.as_pin().inspect(|pin| pin.narrow(docs));
    }

    /// Says that the query will not ask about `doc` again.
    pub(crate) fn release(&self, doc: DocId) {
        self.as_pin().inspect(|pin| pin.release(doc));
    }

    /// Says that the query will ask about no document again.
    pub(crate) fn close(&self) {
        self.as_pin().inspect(|pin| pin.close());
    }

    /// Whether the key of a document had not expired.
    pub(crate) fn is_alive(&self, index: &Index, keyspace: &Keyspace, doc: DocId) -> bool {
        match self.as_pin().and_then(|pin| pin.old_key(doc)) {
            Some(old) => !matches!(old, OldKey::Expired),
            None => self
                .unchanged_entry(index, keyspace, doc, Access::NoTouch)
                .is_some(),
        }
    }

    /// The key of a document that has not changed, unless it had expired.
    fn unchanged_entry<'k>(
        &self,
        index: &Index,
        keyspace: &'k Keyspace,
        doc: DocId,
        access: Access,
    ) -> Option<Entry<'k>> {
        let db = keyspace.peek_db(DB);
        let key = keyspace.key(index.document(doc)?.key);
        let alive_now = match access {
            Access::Touch => db.read(&key),
            Access::NoTouch => db.peek(&key),
        };

        let Some(pin) = self.as_pin() else {
            return alive_now;
        };
        // A key that has expired since the query began still belongs to the view.
        let stored = alive_now.or_else(|| db.store().find(key.hash, key.bytes));
        stored.filter(|entry| pin.time.was_alive(*entry))
    }
}

impl Drop for View {
    fn drop(&mut self) {
        self.close();
    }
}

/// Counts the documents of a view that have a term. It holds those that the indexes of fields have besides.
pub(crate) struct Counter<'i>(Cow<'i, DocSet>);

impl Counter<'_> {
    /// The documents with `term`, which is one of `inverted`. Adds what it has cost to `steps`.
    pub(crate) fn count(
        &self,
        inverted: &dyn FieldIndex,
        term: TermInfo<'_>,
        steps: &mut u64,
    ) -> u64 {
        let others = &*self.0;
        if others.is_empty() {
            return term.documents;
        }
        let checking = others.len() * LOOKUP;
        let finding = 20 + term.documents / DENSE;
        *steps += checking.min(finding);
        if finding < checking {
            return self.documents_with(inverted, term.text).len();
        }
        let has_term = |doc: &DocId| inverted.occurrences(*doc, term.id, None).is_some();
        term.documents - others.iter().filter(has_term).count() as u64
    }

    /// Whether [`Self::count`] is more than 0.
    pub(crate) fn has(
        &self,
        inverted: &dyn FieldIndex,
        term: TermInfo<'_>,
        steps: &mut u64,
    ) -> bool {
        term.documents > self.0.len() || self.count(inverted, term, steps) > 0
    }

    /// The documents that have exactly this term or tag.
    pub(crate) fn documents_with(&self, inverted: &dyn FieldIndex, term: &[u8]) -> DocSet {
        let term = Condition::Term(term.to_vec());
        let mut found = DocSet::new();
        let _done = inverted.find(&term, &mut None, &mut { Steps::ALL }, &mut found);
        found - &*self.0
    }
}

/// The indexes that have pins.
#[derive(Debug, Default)]
pub(super) struct Pinned {
    /// The hook of the keyspace shares the list.
    indexes: Rc<RefCell<Vec<SharedIndex>>>,
    has_garbage: Rc<Cell<bool>>,
}

impl Pinned {
    /// Lets `index` see its keys before they change.
    fn add(&self, index: &SharedIndex, keyspace: &mut Keyspace) {
        let mut listed = self.indexes.borrow_mut();
        if !listed.iter().any(|other| Rc::ptr_eq(other, index)) {
            listed.push(Rc::clone(index));
        }

        // The hook holds no index, because the pins of an index hold parts of the keyspace.
        let indexes = Rc::downgrade(&self.indexes);
        let tier = keyspace.tier().cloned();
        keyspace.set_key_hook(Some(Rc::new(move |entry: Entry<'_>| {
            let Some(indexes) = indexes.upgrade() else {
                return;
            };
            for index in indexes.borrow().iter() {
                index.borrow().keep_old_key(entry, tier.as_deref());
            }
        })));
    }

    pub(super) fn has_garbage(&self) -> bool {
        self.has_garbage.get()
    }

    /// Frees some old versions that no query needs. Removes the hook with the last pin.
    pub(super) fn free_some(&self, keyspace: &mut Keyspace, mut steps: Steps) {
        let mut listed = self.indexes.borrow_mut();
        let mut has_more =
            |index: &SharedIndex| index.borrow_mut().free_old(&mut steps) == Progress::More;
        self.has_garbage.set(listed.iter().any(&mut has_more));
        listed.retain(|index| !index.borrow().pins.is_empty());
        if listed.is_empty() {
            keyspace.set_key_hook(None);
        }
    }
}
