//! The state that a module keeps beside the keys, such as the indexes of search.
//!
//! Shape: the state follows the keys of database 0, and does its long work in the background. It
//! gives its persistent parts to each snapshot as [blocks](ModuleState::blocks). After a load it
//! finds them in [`Keyspace::module_blocks`].
//! Invariant: no state is borrowed between two commands.

use super::Module;
use super::report::{Audience, Condition, Report};
use crate::{Ctx, Outcome};
use dovetail_base::{DbIndex, Micros};
use dovetail_dataset::keyspace::{KeyFilter, Keyspace};
use dovetail_dataset::rdb::ModuleBlock;
use dovetail_seam::index::IndexType;
use dovetail_seam::value_type::{ModuleId, ModuleValue as _};
use std::any::{Any, TypeId};
use std::cell::{Ref, RefCell, RefMut};
use std::fmt;
use std::marker::PhantomData;
use std::rc::Rc;

/// The calls that the server makes to the state of a module.
///
/// A state that remembers which key has changed last:
///
/// ```
/// use dovetail_base::Micros;
/// use dovetail_command::Ctx;
/// use dovetail_command::module::ModuleState;
/// use dovetail_dataset::keyspace::Keyspace;
/// use dovetail_seam::value_type::ModuleId;
///
/// #[derive(Debug, Default)]
/// struct LastChanged(Option<Vec<u8>>);
///
/// impl ModuleState for LastChanged {
///     fn follows_keys(&self) -> bool {
///         true
///     }
///     fn key_changed(&mut self, _: &Keyspace, key: &[u8]) {
///         self.0 = Some(key.to_vec());
///     }
///     fn dataset_replaced(&mut self, _: &Keyspace) {
///         self.0 = None;
///     }
///     // It saves nothing, and has no background work.
///     fn reads_block(&self, _: ModuleId) -> bool {
///         false
///     }
///     fn commands(&self, _: &mut dyn FnMut(&[&[u8]])) {}
///     fn due(&self) -> Micros {
///         Micros::NEVER
///     }
///     fn work(&mut self, _: &mut Ctx<'_>) {}
///     fn check(&self, _: &Keyspace) {}
/// }
///
/// let keyspace = Keyspace::new(1, 0, std::rc::Rc::new(dovetail_memory::HeapPages));
/// let mut state = LastChanged::default();
/// state.key_changed(&keyspace, b"user:7");
/// assert_eq!(state.0, Some(b"user:7".to_vec()));
/// ```
pub trait ModuleState: Any {
    /// Offers the indexes that the program has registered besides the built-in ones. The call comes before all others.
    fn add_index_types(&mut self, _types: &[&'static IndexType]) {}

    /// Whether the state wants [`Self::key_changed`]. While no state does, writes cost nothing more. The server asks
    /// after [`state_changed`], [`Self::dataset_replaced`] and [`Self::work`].
    fn follows_keys(&self) -> bool;

    /// The keys that it follows. A write to another key costs only this test, unless another state follows that key.
    /// The test runs while the state may be borrowed.
    fn followed_keys(&self) -> KeyFilter {
        KeyFilter::new(|_| true)
    }

    /// A key of database 0 was created, changed or removed, by a command, by expiry or by eviction. The call comes
    /// before the next command, also in a transaction or a script, and may be repeated. The value may be cold: read it
    /// with [`with_value`](crate::cold::with_value).
    fn key_changed(&mut self, keyspace: &Keyspace, key: &[u8]);

    /// Whether [`Self::check_write`] may refuse a write to this key of database 0. It must be quick.
    fn checks_writes_to(&self, _key: &[u8]) -> bool {
        false
    }

    /// Judges a client's write to `key`, before anything is changed.
    ///
    /// # Errors
    /// The reply, if the state could not follow that write.
    fn check_write(&self, _ctx: &Ctx<'_>, _key: &[u8], _write: PlannedWrite<'_>) -> Outcome {
        Ok(())
    }

    /// All keys of database 0 were replaced, and perhaps the blocks too. A snapshot has brought its own blocks, after
    /// a flush those of this state are gone, and SWAPDB leaves them as they were.
    fn dataset_replaced(&mut self, keyspace: &Keyspace);

    /// The key prefixes that parts of the state belong to, as an index does. A flush of database 0 drops those parts, so its
    /// user must be allowed to write all these prefixes.
    fn key_prefixes(&self) -> Vec<Vec<u8>> {
        Vec::new()
    }
    /// Whether the state reads the blocks with this type and version. All others are opaque to the server.
    fn reads_block(&self, id: ModuleId) -> bool;

    /// If `block` belongs to this module but cannot be read, names what clients would miss, such as `the index "books"`.
    /// It lets `dovetail-check` judge a block without loading it.
    fn unreadable_parts(&self, _block: &ModuleBlock) -> Vec<String> {
        Vec::new()
    }

    /// Makes the blocks that a snapshot gets besides [`Keyspace::module_blocks`]. They are made only for that, so a change
    /// of the state need not copy all of it. The state first removes the blocks of the keyspace that these replace.
    fn blocks(&self) -> Vec<ModuleBlock> {
        Vec::new()
    }

    /// The types and versions of [`Self::blocks`]. It must be quick.
    fn block_ids(&self) -> Vec<ModuleId> {
        Vec::new()
    }

    /// Gives `out` the commands that build what the blocks of this state say, for an AOF that is rewritten without a
    /// snapshot. They run in database 0, before it has keys.
    fn commands(&self, out: &mut dyn FnMut(&[&[u8]]));

    /// Extra data for snapshots, from which the state is built faster after a load. The parts are
    /// made later, while the state is not borrowed, and perhaps in a child process.
    fn cache(&self) -> CacheParts {
        Box::new(std::iter::empty())
    }

    /// Offers a part from a snapshot, after [`Self::dataset_replaced`] and before [`Self::work`]. It may belong to
    /// another state, be damaged, or not fit the keys.
    fn load_cache(&mut self, _part: &CachePart) {}

    /// In a cluster: the request for a node that has got slots from this one, if it should know what this state knows.
    /// The node may have got it before. An error goes to the server's log.
    fn copy_request(&self) -> Option<Vec<Vec<u8>>> {
        None
    }

    /// False while the state is built again from loaded keys, so that its commands wait or fail. `/readyz` shows it.
    fn is_ready(&self) -> bool {
        true
    }

    /// The metrics for INFO, `/metrics` and the status page. It may be called once a second, so it must not iterate over keys.
    fn report(&self, _keyspace: &Keyspace, _audience: Audience<'_>) -> Option<Report> {
        None
    }

    /// All conditions of this state that can become alerts, whether they hold or not. The server asks once a second.
    fn conditions(&mut self, _keyspace: &Keyspace) -> Vec<Condition> {
        Vec::new()
    }

    /// When [`Self::work`] has something to do, in monotonic time: `Micros(0)` for at once, or [`Micros::NEVER`].
    fn due(&self) -> Micros;

    /// Does one step of about 20 microseconds. The server repeats it in slices while the state is due, but not while it
    /// loads the dataset or a script is suspended. `ctx` has no client, and the state is borrowed: do not call
    /// [`state_changed`].
    ///
    /// A step may remove keys and change the blocks if it tells [`propagate`]. It must not while
    /// [`Ctx::keeps_expired`] is true, as on a replica and in a pause; the state then has to be due at a later time.
    fn work(&mut self, ctx: &mut Ctx<'_>);

    /// Asserts that the state agrees with itself and with the keys. Simulations call it between iterations.
    fn check(&self, keyspace: &Keyspace);
}

/// What a client is about to store in a key.
#[derive(Clone, Copy, Debug)]
pub enum PlannedWrite<'a> {
    /// Fields of a hash, each followed by its value.
    Fields(&'a [&'a [u8]]),
    /// The whole value of a JSON key, in the packed form of its module.
    Json(&'a [u8]),
}

// With `Debug` as a supertrait, the program would contain the formatting code of all implementations.
impl fmt::Debug for dyn ModuleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModuleState").finish_non_exhaustive()
    }
}

/// A state, as the server and the handlers of its module share it.
pub type SharedState = Rc<RefCell<dyn ModuleState>>;

/// The states of all modules.
#[derive(Debug)]
pub struct ModuleStates(Vec<Opened>);

#[derive(Debug)]
struct Opened {
    /// The type of `state`, which can be compared while the state is borrowed.
    type_id: TypeId,
    state: SharedState,
}

impl ModuleStates {
    /// Makes the states of those `modules` that have one.
    #[must_use]
    pub fn open(modules: &[&Module], indexes: &[&'static IndexType], seed: u64) -> Self {
        let opened = modules.iter().filter_map(|module| {
            let state = module.state?(seed);
            state.borrow_mut().add_index_types(indexes);
            let type_id = (&*state.borrow() as &dyn Any).type_id();
            Some(Opened { type_id, state })
        });
        Self(opened.collect())
    }

    /// All states, in the order of their modules.
    pub fn iter(&self) -> impl Iterator<Item = &SharedState> {
        self.0.iter().map(|opened| &opened.state)
    }

    /// Whether a state reads the blocks with `id`. If not, they are opaque.
    #[must_use]
    pub fn reads_block(&self, id: ModuleId) -> bool {
        self.iter().any(|state| state.borrow().reads_block(id))
    }

    /// When the first state has work to do.
    #[must_use]
    #[inline]
    pub fn due(&self) -> Micros {
        let times = self.iter().map(|state| state.borrow().due());
        times.min().unwrap_or(Micros::NEVER)
    }

    /// Tells `keyspace` which of its keys the states follow.
    pub fn update_following(&self, keyspace: &mut Keyspace) {
        let followers = self.iter().filter(|state| state.borrow().follows_keys());
        let filters = followers.map(|state| state.borrow().followed_keys());
        keyspace.set_followed(filters.reduce(|first, second| {
            KeyFilter::new(move |key| first.selects(key) || second.selects(key))
        }));
    }

    /// The blocks for a snapshot: those of `keyspace`, and those of all states.
    #[must_use]
    pub fn blocks(&self, keyspace: &Keyspace) -> Vec<ModuleBlock> {
        let mut blocks = keyspace.module_blocks().to_vec();
        blocks.extend(self.iter().flat_map(|state| state.borrow().blocks()));
        blocks
    }

    /// The types and versions of [`Self::blocks`].
    #[must_use]
    pub fn block_ids(&self, keyspace: &Keyspace) -> Vec<ModuleId> {
        let blocks = keyspace.module_blocks();
        let own = self.iter().flat_map(|state| state.borrow().block_ids());
        blocks
            .iter()
            .map(|block| block.data.id())
            .chain(own)
            .collect()
    }

    /// Gives `out` the commands that build all states.
    pub fn commands(&self, out: &mut dyn FnMut(&[&[u8]])) {
        self.iter().for_each(|state| state.borrow().commands(out));
    }

    /// The reports of all states that have one.
    #[must_use]
    pub fn reports(&self, keyspace: &Keyspace, audience: Audience<'_>) -> Vec<Report> {
        let reports = self
            .iter()
            .filter_map(|state| state.borrow().report(keyspace, audience));
        reports.collect()
    }

    /// The caches of all states.
    pub fn caches(&self) -> CacheParts {
        let caches: Vec<_> = self.iter().map(|state| state.borrow().cache()).collect();
        Box::new(caches.into_iter().flatten())
    }
}

/// A handle to the state of the type `T`. It does not borrow the [`Ctx`].
#[derive(Debug)]
pub struct StateRef<T>(SharedState, PhantomData<T>);

/// The assertion message for a [`StateRef`] to a state of another type.
const CHECKED: &str = "the type was checked when the handle was made";

impl<T: ModuleState> StateRef<T> {
    /// The state, for reading.
    ///
    /// # Panics
    /// While it is borrowed for a change.
    #[must_use]
    pub fn borrow(&self) -> Ref<'_, T> {
        Ref::map(self.0.borrow(), |state| {
            (state as &dyn Any).downcast_ref().expect(CHECKED)
        })
    }

    /// The state, for a change.
    ///
    /// # Panics
    /// While it is borrowed.
    #[must_use]
    pub fn borrow_mut(&self) -> RefMut<'_, T> {
        RefMut::map(self.0.borrow_mut(), |state| {
            (state as &mut dyn Any).downcast_mut().expect(CHECKED)
        })
    }
}

/// The state of the type `T`.
///
/// # Panics
/// When no module of the server has such a state.
#[must_use]
pub fn state<T: ModuleState>(ctx: &Ctx<'_>) -> StateRef<T> {
    let mut all = ctx.modules.0.iter();
    let found = all.find(|opened| opened.type_id == TypeId::of::<T>());
    let found = found.expect("a handler asks for the state of its own module");
    StateRef(Rc::clone(&found.state), PhantomData)
}

/// Reports that a handler has changed what its state saves: counts the change, so that the AOF and the replicas get
/// the command. Call it while the state is not borrowed.
pub fn state_changed(ctx: &mut Ctx<'_>) {
    ctx.keyspace.count_change();
    ctx.modules.update_following(ctx.keyspace);
}

/// Counts a change that [`ModuleState::work`] has made, and gives the AOF and the replicas the command `argv`, which
/// repeats it in database 0.
pub fn propagate(ctx: &mut Ctx<'_>, argv: &[&[u8]]) {
    ctx.keyspace.count_change();
    if ctx.propagation.is_recording() {
        ctx.propagation.record(DbIndex(0), argv);
    }
}

/// Whether the running command must call [`check_write`] before it changes `key`. Replayed changes keep their effect.
#[must_use]
#[inline]
pub fn checks_writes_to(ctx: &Ctx<'_>, key: &[u8]) -> bool {
    ctx.keyspace.is_followed()
        && ctx.db == DbIndex(0)
        && !ctx.replays_records()
        && ctx
            .modules
            .iter()
            .any(|state| state.borrow().checks_writes_to(key))
}

/// Lets all states judge a write to `key`.
///
/// # Errors
/// The reply of the first state that refuses it.
pub fn check_write(ctx: &Ctx<'_>, key: &[u8], write: PlannedWrite<'_>) -> Outcome {
    let mut states = ctx.modules.iter();
    states.try_for_each(|state| state.borrow().check_write(ctx, key, write))
}

/// Like [`check_write`], for the fields and values `argv` of a hash. It does nothing unless a state [asks for that](checks_writes_to).
///
/// # Errors
/// The reply of the first state that refuses them.
#[inline]
pub fn check_fields<'a>(
    ctx: &Ctx<'_>,
    key: &[u8],
    argv: impl Iterator<Item = &'a [u8]>,
) -> Outcome {
    if !checks_writes_to(ctx, key) {
        return Ok(());
    }
    check_write(ctx, key, PlannedWrite::Fields(&argv.collect::<Vec<_>>()))
}

/// Tells all states that the keys of database 0, or the blocks, were replaced.
pub fn dataset_replaced(ctx: &mut Ctx<'_>) {
    for state in ctx.modules.iter() {
        let mut state = state.borrow_mut();
        state.dataset_replaced(ctx.keyspace);
    }
    ctx.modules.update_following(ctx.keyspace);
}

/// Drops the blocks that states read, because database 0 is flushed. Opaque blocks stay.
pub fn drop_blocks(ctx: &mut Ctx<'_>) {
    let mut blocks = ctx.keyspace.module_blocks().to_vec();
    let before = ctx.modules.block_ids(ctx.keyspace).len();
    blocks.retain(|block| !ctx.modules.reads_block(block.data.id()));
    if blocks.len() < before {
        ctx.keyspace.set_module_blocks(blocks);
        ctx.keyspace.count_change();
    }
}

/// A part of a cache.
#[derive(Clone, Debug)]
pub struct CachePart {
    /// Tells the module what the part belongs to. It begins with the name of the module.
    pub label: Vec<u8>,
    /// An empty part is not written.
    pub bytes: Rc<[u8]>,
}

/// Makes the parts of a cache. Each takes a fraction of a millisecond, and commands may run between two of them.
pub type CacheParts = Box<dyn Iterator<Item = CachePart>>;
