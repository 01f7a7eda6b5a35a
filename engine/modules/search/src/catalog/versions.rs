//! MVCC: the old versions of documents, which an index keeps for the queries that began before they changed.
//!
//! A query that pauses *pins* the documents that it needs. A pinned document never changes in the index: a write
//! *retires* it, and the new version gets another number. The value of its key is copied before it changes.
//! Invariant: each pin that needs a retired document has an entry for it in `kept`. The last entry frees it.

use super::claims::Claim;
use dovetail_command::CmdError;
use dovetail_command::cold::unreadable;
use dovetail_dataset::keyspace::cold::Tier;
use dovetail_dataset::keyspace::{Contents, Entry, ReadTime};
use dovetail_dataset::value::shared_bytes;
use dovetail_memory::Body;
use dovetail_seam::index::{DocId, DocSet};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The largest value that is copied. The write that changes it waits for the copy.
const COPY_MAX: usize = 32 << 20;
/// The memory of an entry in [`PinState::kept`], and of the box of a copy.
const ENTRY_BYTES: usize = 160;

const TOO_MANY_CHANGES: CmdError = CmdError::fixed(
    "ERR too many documents have changed since the query began: their old versions need more memory than \
     command-max-memory allows; repeat the query, read its cursor sooner, or raise the limit",
);
const TOO_LARGE: CmdError = CmdError::fixed(
    "ERR a document of more than 32 MB has changed since the query began; repeat the query",
);

/// The copy of a value, which all pins share, or the reason why there is none.
type Copied = Result<Rc<RefCell<Contents>>, CmdError>;

/// A key as it was when a query began.
#[derive(Clone, Debug)]
pub(super) enum OldKey {
    Expired,
    /// The query reads no values.
    Alive,
    Value(Copied),
}

/// The old version that a pin holds of a document that has changed.
#[derive(Debug)]
struct Kept {
    key: OldKey,
    bytes: usize,
}

/// Keeps the documents that one query needs as they were at its start.
#[derive(Debug)]
pub(super) struct Pin {
    pub(super) time: ReadTime,
    reads_values: bool,
    /// About how much memory the index has for one document.
    document_bytes: usize,
    /// Gets `true` when there is something to free.
    has_garbage: Rc<Cell<bool>>,
    state: RefCell<PinState>,
}

#[derive(Debug)]
struct PinState {
    needed: DocSet,
    kept: BTreeMap<DocId, Kept>,
    /// Entries of `kept` that are no longer needed.
    released: Vec<(DocId, Kept)>,
    claim: Claim,
    is_closed: bool,
    /// Why the pin was closed before its query ended.
    failure: Option<CmdError>,
}

impl Pin {
    /// A pin for a query that reads the `needed` documents as they are at `time`.
    pub(super) fn new(
        time: ReadTime,
        needed: DocSet,
        claim: Claim,
        reads_values: bool,
        document_bytes: usize,
        has_garbage: Rc<Cell<bool>>,
    ) -> Self {
        // This set and that of the view each take about one bit per document id.
        let bytes = needed.max().unwrap_or(0) as usize / 4;
        let state = RefCell::new(PinState {
            needed,
            kept: BTreeMap::new(),
            released: Vec::new(),
            claim,
            is_closed: false,
            failure: None,
        });
        let pin = Self {
            time,
            reads_values,
            document_bytes,
            has_garbage,
            state,
        };

        pin.charge(bytes);
        pin
    }

    /// Counts more memory. If there is none, closes the pin and returns false: writes never wait for a query.
    fn charge(&self, bytes: usize) -> bool {
        let mut state = self.state.borrow_mut();
        let total = state.claim.bytes() + bytes;
        let Err(error) = state.claim.resize(total) else {
            return true;
        };
        state.failure = Some(if state.kept.is_empty() {
            error
        } else {
            TOO_MANY_CHANGES
        });
        drop(state);
        self.close();
        false
    }

    pub(super) fn failure(&self) -> Option<CmdError> {
        self.state.borrow().failure.clone()
    }

    pub(super) fn needs(&self, doc: DocId) -> bool {
        self.state.borrow().needed.contains(doc)
    }

    /// The documents of `docs` that it does not need.
    pub(super) fn others(&self, docs: DocSet) -> DocSet {
        docs - &self.state.borrow().needed
    }

    /// `None` if the key of `doc` has not changed.
    pub(super) fn old_key(&self, doc: DocId) -> Option<OldKey> {
        Some(self.state.borrow().kept.get(&doc)?.key.clone())
    }

    /// Lets go of all documents but `docs`.
    pub(super) fn narrow(&self, docs: &DocSet) {
        let state = &mut *self.state.borrow_mut();
        state.needed &= docs;
        let unneeded = state.kept.extract_if(.., |doc, _| !docs.contains(*doc));
        state.released.extend(unneeded);
        self.note_released(state);
    }

    /// Lets go of one document.
    pub(super) fn release(&self, doc: DocId) {
        let state = &mut *self.state.borrow_mut();
        state.needed.remove(doc);
        state.released.extend(state.kept.remove_entry(&doc));
        self.note_released(state);
    }

    fn note_released(&self, state: &PinState) {
        if !state.released.is_empty() {
            self.has_garbage.set(true);
        }
    }

    /// Lets go of everything.
    pub(super) fn close(&self) {
        let mut state = self.state.borrow_mut();
        state.needed.clear();
        state.is_closed = true;
        self.has_garbage.set(true);
    }

    /// Frees an entry that is no longer needed, and returns its document.
    fn free_one(&self) -> Option<DocId> {
        let state = &mut *self.state.borrow_mut();
        let (doc, kept) = match state.released.pop() {
            None if state.is_closed => state.kept.pop_first()?,
            released => released?,
        };
        state.claim.release(kept.bytes);
        Some(doc)
    }
}

/// The pins of one index.
#[derive(Debug, Default)]
pub(super) struct Pins(Vec<Rc<Pin>>);

impl Pins {
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn add(&mut self, pin: Rc<Pin>) {
        self.0.push(pin);
    }

    pub(super) fn need(&self, doc: DocId) -> bool {
        self.0.iter().any(|pin| pin.needs(doc))
    }

    pub(super) fn close(&self) {
        self.0.iter().for_each(|pin| pin.close());
    }

    /// Keeps `entry`, the key of `doc`, for each pin that needs the document and has not kept it yet.
    pub(super) fn keep(&self, doc: DocId, entry: Entry<'_>, tier: Option<&Tier>) {
        let mut copy: Option<(Copied, usize)> = None;
        for pin in &self.0 {
            if !pin.needs(doc) || pin.old_key(doc).is_some() {
                continue;
            }

            let (key, mut bytes) = if !pin.time.was_alive(entry) {
                (OldKey::Expired, 0)
            } else if !pin.reads_values {
                (OldKey::Alive, 0)
            } else {
                // The memory of the copy counts once, for the oldest pin.
                let (copied, bytes) = copy.get_or_insert_with(|| copy_of(entry, tier));
                (OldKey::Value(copied.clone()), std::mem::take(bytes))
            };

            bytes += ENTRY_BYTES + pin.document_bytes;
            if pin.charge(bytes) {
                let kept = Kept { key, bytes };
                pin.state.borrow_mut().kept.insert(doc, kept);
            }
        }
    }

    /// Frees an entry that a pin no longer needs, and returns its document. `None` if there is no such entry; closed
    /// pins are then gone.
    pub(super) fn free_one(&mut self) -> Option<DocId> {
        let doc = self.0.iter().find_map(|pin| pin.free_one());
        if doc.is_none() {
            self.0.retain(|pin| !pin.state.borrow().is_closed);
        }
        doc
    }
}

/// Copies the value of `entry`. Also returns the memory of the copy.
fn copy_of(entry: Entry<'_>, tier: Option<&Tier>) -> (Copied, usize) {
    let copy = |entry: Entry<'_>| {
        let bytes = match entry.body() {
            Body::Object(value) => value.memory(),
            _ => entry.record_bytes() + shared_bytes(entry),
        };
        if bytes <= COPY_MAX {
            (Ok(Rc::new(RefCell::new(Contents::copy_of(entry)))), bytes)
        } else {
            (Err(TOO_LARGE), 0)
        }
    };
    // The copy of a value with cold pages shares them.
    let tier = match tier {
        Some(tier) if entry.is_cold() => tier,
        _ => return copy(entry),
    };
    let copied = tier.with_value(entry, copy);
    copied.unwrap_or_else(|error| (Err(unreadable(entry.key(), &error)), 0))
}
