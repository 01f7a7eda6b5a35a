//! All indexes, and how they follow the keys of database 0.
//!
//! | module | task |
//! | --- | --- |
//! | `source` | reads the fields of a hash or a JSON document |
//! | `prefixes` | finds the indexes that cover a key |
//! | `names` | the table of aliases, and that of deadlines |
//! | `dictionary` | the words of a dictionary for spell checking |
//! | `slots` | in a cluster: hides the documents of slots that are not served |
//! | `room` | whether there is memory for building indexes |
//! | `documents` | the numbers of the documents, and what is known of each |
//! | `expire_times` | when documents expire, or lose a field |
//! | `texts` | the texts of one document, on their way into terms |
//! | `fields` | what an index keeps of one field |
//! | `claims` | the memory of the rows of queries |
//! | `versions` | the old versions of documents that paused queries need |
//! | `index` | one index: how it takes a key, and scans the database |
//! | `admission` | refuses a vector that no index can take |
//! | `read_ahead` | reads the cold values of documents in batches |
//! | `view` | an index and its keys as they were when a query began |
//! | `originals` | the exact vectors of documents, for reranking |
//! | `cursors` | aggregations that wait for their next read |
//! | `copies` | in a cluster: definitions that are copied between shards |
//! | `report` | the metrics and alerts for operators |
//! | `saved` | the blocks in snapshots, and the commands for a rewritten AOF |

mod admission;
mod claims;
mod copies;
mod cursors;
mod dictionary;
mod documents;
mod expire_times;
mod fields;
mod index;
mod names;
mod originals;
mod prefixes;
mod read_ahead;
mod report;
mod room;
mod saved;
mod slots;
mod source;
#[cfg(test)]
mod tests;
mod texts;
mod versions;
mod view;

pub(crate) use claims::Claim;
pub(crate) use copies::{CatalogCopy, Definition};
pub(crate) use cursors::{CURSORS_MAX, Cursor, Cursors, PART_IDS, Remainder};
pub(crate) use dictionary::Dictionary;
pub(crate) use documents::{Document, Norms};
pub(crate) use fields::Failures;
pub(crate) use index::{Index, TableBytes};
pub(crate) use originals::Originals;
pub(crate) use read_ahead::QueryAhead;
pub use report::ALERTS;
pub(crate) use source::{DIALECT_OF_ARRAYS, DIALECT_OF_FIRST_MATCH, KEY_STEPS, Source};
pub(crate) use view::{Access, Counter, DENSE, Data, LOOKUP, View};

use crate::schema::{Members, Schema};
use copies::Copies;
use dovetail_base::{DbIndex, Micros};
use dovetail_command::module::report::{Audience, Condition, Report};
use dovetail_command::module::{self, CachePart, CacheParts, ModuleState, PlannedWrite};
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{EventClasses, KeyFilter, Keyspace};
use dovetail_dataset::rdb::ModuleBlock;
use dovetail_seam::index::{IndexType, Progress, Steps};
use dovetail_seam::value_type::ModuleId;
use fields::Buffers;
use names::Names;
use prefixes::Prefixes;
use room::Room;
use slots::Slots;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use view::Pinned;

/// The database whose keys are documents.
const DB: DbIndex = DbIndex(0);
/// The work of one step in the background.
const STEP: Steps = Steps(2000);
/// How many such steps a request that waits for an index does in a time slice.
const STEPS_OF_REQUEST: u64 = 10;
/// The same for a transaction or a script, which fails if they do not suffice. A low `command-max-steps` allows fewer.
const STEPS_OF_TRANSACTION: u64 = 1250;
/// A database with at most this many keys is scanned at once, so that the next command finds all documents.
const SMALL_DATABASE: usize = 256;
/// The work of that scan. The rest, such as large documents, is left to the background.
const SMALL_SCAN: Steps = Steps(600_000);
/// When the indexes have taken so many steps for one key, the remaining ones take it in the background.
const KEY_STEPS_MAX: u64 = 1_000_000;
/// How often temporary indexes are looked at, even if none is about to expire: the server may have changed its role.
const EXPIRY_RETRY: Micros = Micros::from_secs(1);

/// An index, as the catalog and the searches that are under way share it.
pub(crate) type SharedIndex = Rc<RefCell<Index>>;

/// Whether a new or changed index also indexes the keys that exist already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ExistingKeys {
    Scan,
    /// `SKIPINITIALSCAN`.
    Skip,
}

/// What happens to the documents of an index that is dropped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnDrop {
    KeepDocuments,
    DeleteDocuments,
}

/// The state of the module.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    pub(crate) dictionaries: BTreeMap<Vec<u8>, Dictionary>,
    pub(crate) cursors: Cursors,
    pub(crate) copies: Copies,
    /// For each alias, the name of an index that exists.
    pub(crate) aliases: Names<Vec<u8>>,
    pub(crate) members: Members,
    pub(crate) room: Room,
    /// The steps of a query in one time slice, if not the usual ones.
    pub(crate) slice: Option<Steps>,
    slots: Slots,
    pinned: Pinned,
    tally: report::Tally,
    indexes: BTreeMap<Vec<u8>, SharedIndex>,
    /// The same indexes by their prefixes. The keyspace shares them, to leave out the keys that no index covers.
    prefixes: Rc<RefCell<Prefixes<SharedIndex>>>,
    /// The indexes that have work to do, which take turns. Dropped ones stay until they are freed.
    busy: VecDeque<SharedIndex>,
    /// How many dropped indexes were left to `busy` since the start.
    queued_drops: u64,
    /// How many of those are freed.
    finished_drops: u64,
    /// For each temporary index, a time before which it does not expire. A use of the index does not change it.
    deadlines: Names<Micros>,
    /// When they are looked at next.
    next_expiry: Micros,
    /// The last time at which the server was seen to keep what has expired, as a replica does.
    expiry_paused_at: Micros,
    /// Whether the blocks that were loaded are out of date.
    has_changed: bool,
    /// The blocks of this module that could not be read. They are saved again as they are.
    carried: Vec<ModuleBlock>,
    buffers: Buffers,
}

impl Catalog {
    /// A catalog without indexes, whose fields will be indexed by the first of `types` that fits.
    pub(crate) fn new(seed: u64, types: Vec<&'static IndexType>) -> Self {
        Self {
            members: Members {
                seed,
                types,
                is_tiered: false,
            },
            next_expiry: Micros::NEVER,
            ..Self::default()
        }
    }

    pub(crate) fn names(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.indexes.keys().map(Vec::as_slice)
    }

    /// Whether an index, and not just an alias, has this name.
    pub(crate) fn has_index(&self, name: &[u8]) -> bool {
        self.indexes.contains_key(name)
    }

    /// The index with this name, or else with this alias.
    pub(crate) fn resolve(&self, name: &[u8]) -> Option<SharedIndex> {
        let by_alias = || self.indexes.get(self.aliases.get(name)?);
        self.indexes.get(name).or_else(by_alias).cloned()
    }

    /// Adds an index. If one has the name of `schema` already, it gets the additional fields.
    pub(crate) fn define(
        &mut self,
        keyspace: &Keyspace,
        schema: Schema,
        existing_keys: ExistingKeys,
    ) {
        self.members.is_tiered = keyspace.tier().is_some();
        schema.language.prepare();
        if let Some(shared) = self.indexes.get(&schema.name).cloned() {
            self.revise(keyspace, &shared, existing_keys, |old| *old = schema);
            return;
        }

        let name = schema.name.clone();
        let served = self.slots.served.clone();
        let mut index = Index::new(schema, &self.members, served, keyspace.now().monotonic);
        index.drops_before = self.queued_drops;
        if index.schema().temporary_ms.is_some() {
            self.deadlines.insert(name.clone(), index.expires_at());
            self.next_expiry = self.next_expiry.min(index.expires_at());
        }

        let shared = Rc::new(RefCell::new(index));
        self.prefixes
            .borrow_mut()
            .insert(&shared.borrow().schema().prefixes, &shared);
        self.indexes.insert(name, Rc::clone(&shared));
        self.begin_work(keyspace, &shared, existing_keys);
    }

    /// Adds fields or synonyms to the schema of an index.
    pub(crate) fn revise(
        &mut self,
        keyspace: &Keyspace,
        shared: &SharedIndex,
        existing_keys: ExistingKeys,
        change: impl FnOnce(&mut Schema),
    ) {
        shared.borrow_mut().revise(&self.members, change);
        self.begin_work(keyspace, shared, existing_keys);
    }

    fn begin_work(
        &mut self,
        keyspace: &Keyspace,
        shared: &SharedIndex,
        existing_keys: ExistingKeys,
    ) {
        let mut index = shared.borrow_mut();
        if existing_keys == ExistingKeys::Scan {
            index.begin_scan();
            if keyspace.peek_db(DB).len() <= SMALL_DATABASE {
                index.scan(keyspace, &mut self.buffers, SMALL_SCAN);
            }
        }
        enqueue(&mut self.busy, shared, &mut index);
    }

    /// Notes that the scan of an index, if one runs, is not the result of a client's command: clients have used the
    /// index before, here or on another server.
    pub(crate) fn mark_rebuild(&self, name: &[u8]) {
        if let Some(index) = self.resolve(name) {
            index.borrow_mut().mark_rebuild();
        }
    }

    /// Does a slice of the work that an index needs until it [is whole](Index::is_whole). Fails if that work cannot go
    /// on.
    pub(crate) fn build_some(
        &mut self,
        ctx: &mut Ctx<'_>,
        shared: &SharedIndex,
    ) -> Result<Progress, CmdError> {
        let mut index = shared.borrow_mut();
        // Memory is full, so the scan cannot go on. Wait, and fail if that has lasted a while.
        if !self.room.allows_growth(ctx) && index.scanned().is_some() {
            if self.room.blocks_scans(ctx.now.monotonic) {
                return Err(CmdError::fixed(
                    "OOM the index cannot be built within 'maxmemory'",
                ));
            }
            return Ok(Progress::More);
        }

        let mut steps = STEPS_OF_REQUEST;
        if !module::may_suspend(ctx) {
            // A transaction or a script cannot wait, and must see its own writes.
            let _done = index.take_deferred(ctx.keyspace, &mut self.buffers, &mut { Steps::ALL });
            index.follow_expiry(ctx.keyspace, &mut self.buffers, Steps::ALL);
            steps = (ctx.limits().steps / STEP.0).clamp(STEPS_OF_REQUEST, STEPS_OF_TRANSACTION);
        }

        let step = |_| index.build(ctx.keyspace, &mut self.buffers, STEP);
        let outcome = (0..steps).try_for_each(step);
        // Leave the remaining work to the background, even after an error.
        enqueue(&mut self.busy, shared, &mut index);
        outcome?;
        Ok(if index.is_whole(ctx.keyspace) {
            Progress::Done
        } else {
            Progress::More
        })
    }

    /// Ends the scan of an index in one piece, for a change from the primary or the AOF, which can neither wait nor fail.
    pub(crate) fn finish_scan(&mut self, keyspace: &Keyspace, shared: &SharedIndex) {
        shared
            .borrow_mut()
            .scan(keyspace, &mut self.buffers, Steps::ALL);
    }

    /// Drops an index with its aliases. Calls `propagate` with the commands that do the same.
    pub(crate) fn drop_index(
        &mut self,
        ctx: &mut Ctx<'_>,
        name: &[u8],
        on_drop: OnDrop,
        propagate: fn(&mut Ctx<'_>, &[&[u8]]),
    ) {
        let Some(shared) = self.indexes.remove(name) else {
            return;
        };

        self.copies.note_removal(name, ctx.now.monotonic);
        for alias in self.aliases.with_value(&name.to_vec()) {
            self.aliases.remove(&alias);
        }
        self.retire(&shared);

        if on_drop == OnDrop::DeleteDocuments {
            delete_documents(ctx, &shared.borrow(), 0, propagate);
        }
        self.free(ctx.keyspace, &shared);
        propagate(ctx, &[b"FT._DROPINDEXIFX", name, b"_FORCEKEEPDOCS"]);
    }

    /// Deletes some documents for FT.DROPINDEX DD. Returns `Done` when so few are left that [`Self::drop_index`] can
    /// delete them at once.
    pub(crate) fn thin_out(&mut self, ctx: &mut Ctx<'_>, shared: &SharedIndex) -> Progress {
        let mut index = shared.borrow_mut();
        // The scan must go on even while memory is full. What it finds is deleted at once.
        index.scan(ctx.keyspace, &mut self.buffers, STEP);
        enqueue(&mut self.busy, shared, &mut index);
        let spared = index.spare_fewer();
        if spared == 0 && !index.has_keys_to_take() {
            return Progress::Done;
        }
        // The views of queries look at the index when a key is deleted.
        drop(index);
        delete_documents(ctx, &shared.borrow(), spared, |ctx, argv| {
            ctx.propagate_as(argv)
        });
        Progress::More
    }

    /// Marks an index as dropped, so that it gets no more keys. Call [`Self::free`] next.
    fn retire(&mut self, shared: &SharedIndex) {
        let mut index = shared.borrow_mut();
        self.deadlines.remove(&index.schema().name);
        self.prefixes
            .borrow_mut()
            .remove(&index.schema().prefixes, |other| Rc::ptr_eq(other, shared));
        self.tally.retire(&index);
        index.mark_dropped();
    }

    /// Frees a dropped index in the background, or at once if it was built and dropped while an earlier one waited for
    /// that. A replay or a script can do so thousands of times before the background gets its next slice.
    fn free(&mut self, keyspace: &Keyspace, shared: &SharedIndex) {
        let mut index = shared.borrow_mut();
        if self.finished_drops >= index.drops_before {
            self.queued_drops += 1;
            enqueue(&mut self.busy, shared, &mut index);
            return;
        }

        while index.has_work() {
            index.work(keyspace, &mut self.buffers, STEP);
        }
        if std::mem::take(&mut index.is_queued) {
            self.busy.retain(|other| !Rc::ptr_eq(other, shared));
        }
    }

    /// Lets the index whose turn it is do one step of its work.
    fn step(&mut self, keyspace: &Keyspace) {
        if let Some(shared) = self.busy.pop_front() {
            let mut index = shared.borrow_mut();
            index.is_queued = false;
            if index.scanned().is_some() {
                index.keep_alive(keyspace.now().monotonic);
            }
            index.work(keyspace, &mut self.buffers, STEP);
            if index.is_dropped() && !index.has_work() {
                self.finished_drops += 1;
            }
            enqueue(&mut self.busy, &shared, &mut index);
        }
    }

    /// Looks at the temporary index with the earliest deadline, and drops it if it was idle for too long.
    fn expire(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now.monotonic;
        // A replica does not see the queries that its primary gets. After a failover, the idle time begins anew.
        if ctx.keeps_expired() && self.deadlines.lowest().is_some() {
            self.expiry_paused_at = now;
            self.next_expiry = now.plus(EXPIRY_RETRY);
            return;
        }

        if let Some((deadline, name)) = self.deadlines.lowest()
            && *deadline <= now
        {
            let name = name.clone();
            let mut index = self.indexes[&name].borrow_mut();
            // An index that ended during its scan would leave some of its documents behind.
            let is_scanning = index.scanned().is_some();
            index.keep_alive(if is_scanning {
                now
            } else {
                self.expiry_paused_at
            });
            let deadline = index.expires_at();
            drop(index);
            if deadline > now {
                self.deadlines.insert(name, deadline);
            } else {
                self.drop_index(ctx, &name, OnDrop::DeleteDocuments, module::propagate);
                self.note_change(ctx.keyspace);
            }
        }

        let next = |(deadline, _): &(Micros, _)| (*deadline).min(now.plus(EXPIRY_RETRY));
        self.next_expiry = self.deadlines.lowest().map_or(Micros::NEVER, next);
    }
}

/// Deletes the keys of the documents, until `spared` documents are left. Calls `propagate` with the commands that do
/// the same.
fn delete_documents(
    ctx: &mut Ctx<'_>,
    index: &Index,
    spared: u64,
    propagate: fn(&mut Ctx<'_>, &[&[u8]]),
) {
    let docs = index.all_docs();
    let doomed = docs.iter().zip(spared..docs.len());
    for document in doomed.filter_map(|(doc, _)| index.document(doc)) {
        let key = ctx.keyspace.key(document.key);
        if ctx.keyspace.db(DB).remove(&key) {
            ctx.keyspace
                .notify(EventClasses::GENERIC, "del", DB, document.key);
            propagate(ctx, &[b"DEL", document.key]);
        }
    }
}

/// Gives `index`, which is the content of `shared`, a place in the queue if it has work to do.
fn enqueue(busy: &mut VecDeque<SharedIndex>, shared: &SharedIndex, index: &mut Index) {
    if !index.is_queued && index.has_work() {
        index.is_queued = true;
        busy.push_back(Rc::clone(shared));
    }
}

impl ModuleState for Catalog {
    fn add_index_types(&mut self, types: &[&'static IndexType]) {
        self.members.types = [types, &self.members.types].concat();
    }

    fn follows_keys(&self) -> bool {
        !self.indexes.is_empty()
    }

    fn key_prefixes(&self) -> Vec<Vec<u8>> {
        let mut prefixes: Vec<_> = self.dictionaries.keys().cloned().collect();
        for index in self.indexes.values() {
            prefixes.extend_from_slice(&index.borrow().schema().prefixes);
        }
        prefixes
    }

    fn followed_keys(&self) -> KeyFilter {
        // The filter holds no index, because the pins of an index hold parts of the keyspace.
        let prefixes = Rc::downgrade(&self.prefixes);
        KeyFilter::new(move |key| {
            let prefixes = prefixes.upgrade();
            prefixes.is_some_and(|prefixes| prefixes.borrow().covering(key).next().is_some())
        })
    }

    fn key_changed(&mut self, keyspace: &Keyspace, key: &[u8]) {
        self.buffers.spent = 0;
        // An expired key stays a document, if a hidden one, until it is removed: on a replica it may yet lose its TTL.
        let store = keyspace.peek_db(DB).store();
        let entry = store.find(keyspace.key(key).hash, key);
        for shared in self.prefixes.borrow().covering(key) {
            let mut index = shared.borrow_mut();
            if self.buffers.spent < KEY_STEPS_MAX {
                index.follow(keyspace, key, entry, &mut self.buffers)
            } else {
                index.defer(keyspace, key, entry, &mut self.buffers)
            }
            enqueue(&mut self.busy, shared, &mut index);
        }
    }

    fn checks_writes_to(&self, key: &[u8]) -> bool {
        self.has_vector_index_for(key)
    }

    fn check_write(&self, ctx: &Ctx<'_>, key: &[u8], write: PlannedWrite<'_>) -> Outcome {
        self.check_vectors(ctx, key, write)
    }

    fn dataset_replaced(&mut self, keyspace: &Keyspace) {
        let aliases = self.aliases.iter().map(|(alias, _)| alias);
        for name in self.indexes.keys().chain(aliases) {
            self.copies.note_removal(name, keyspace.now().monotonic);
        }

        self.prefixes.take();
        for shared in std::mem::take(&mut self.indexes).values() {
            self.retire(shared);
            self.free(keyspace, shared);
        }
        self.aliases = Names::default();
        self.dictionaries.clear();
        self.load(keyspace);
    }

    fn reads_block(&self, id: ModuleId) -> bool {
        self.owns(id)
    }

    fn unreadable_parts(&self, block: &ModuleBlock) -> Vec<String> {
        self.lost_with(block)
    }

    fn blocks(&self) -> Vec<ModuleBlock> {
        self.own_ids().map(|id| self.block(id)).collect()
    }

    fn block_ids(&self) -> Vec<ModuleId> {
        self.own_ids().collect()
    }

    fn commands(&self, out: &mut dyn FnMut(&[&[u8]])) {
        for index in self.indexes.values() {
            index.borrow().schema().commands(out);
        }
        for (alias, name) in self.aliases.iter() {
            out(&[b"FT._ALIASADDIFNX", alias, name]);
        }
        for (name, dictionary) in &self.dictionaries {
            saved::dictionary_commands(name, dictionary.words().iter(), out);
        }
    }

    fn cache(&self) -> CacheParts {
        let indexes: Vec<_> = self.indexes.values().cloned().collect();
        Box::new(indexes.into_iter().flat_map(saved::cache_parts))
    }

    fn load_cache(&mut self, part: &CachePart) {
        if let Some((field, name)) = saved::read_label(&part.label)
            && let Some(shared) = self.indexes.get(name)
        {
            let mut index = shared.borrow_mut();
            index.load_cache(field, Rc::clone(&part.bytes));
            enqueue(&mut self.busy, shared, &mut index);
        }
    }

    fn copy_request(&self) -> Option<Vec<Vec<u8>>> {
        let has_any = !self.indexes.is_empty() || !self.dictionaries.is_empty();
        has_any.then(|| [vec![b"FT._SHARDCOPY".to_vec()], self.copy_args()].concat())
    }

    fn is_ready(&self) -> bool {
        let mut busy = self.busy.iter().map(|index| index.borrow());
        !busy.any(|index| !index.is_dropped() && index.is_rebuilding())
    }

    fn report(&self, keyspace: &Keyspace, audience: Audience<'_>) -> Option<Report> {
        Some(self.make_report(keyspace, audience))
    }

    fn conditions(&mut self, keyspace: &Keyspace) -> Vec<Condition> {
        self.check_conditions(keyspace)
    }

    fn due(&self) -> Micros {
        if self.pinned.has_garbage() {
            return Micros(0);
        }
        let timers = self.next_expiry.min(self.cursors.due());
        let all_wait_for_disk = self
            .busy
            .iter()
            .all(|index| index.borrow().awaited_batch().is_some());
        if all_wait_for_disk {
            timers
        } else {
            timers.min(self.room.retry_at)
        }
    }

    /// Does a slice of background work: frees old document versions, expires idle cursors and
    /// temporary indexes, and lets the first index in the queue `busy` do a step.
    fn work(&mut self, ctx: &mut Ctx<'_>) {
        let now = ctx.now.monotonic;
        if self.pinned.has_garbage() {
            self.pinned.free_some(ctx.keyspace, STEP);
        }
        if self.cursors.due() <= now {
            self.cursors.expire(now);
        }
        if self.next_expiry <= now {
            self.expire(ctx);
        }

        if !self.room.allows_growth(ctx) {
            // Memory is full. Only dropped indexes may work, because they free memory.
            let Some(dropped) = self
                .busy
                .iter()
                .position(|index| index.borrow().is_dropped())
            else {
                self.room.rest(now);
                return;
            };
            self.busy.swap(0, dropped);
        }
        self.step(ctx.keyspace);
    }

    fn check(&self, keyspace: &Keyspace) {
        for (name, index) in &self.indexes {
            let index = index.borrow();
            assert_eq!(*name, index.schema().name, "an index is under its name");
            assert!(
                index.is_queued || !index.has_work(),
                "work is not forgotten"
            );
            if keyspace.peek_db(DB).len() <= SMALL_DATABASE {
                index.check(keyspace);
            }
        }

        let mut targets = self.aliases.iter().map(|(_, target)| target);
        assert!(
            targets.all(|target| self.has_index(target)),
            "aliases have indexes"
        );
    }
}
