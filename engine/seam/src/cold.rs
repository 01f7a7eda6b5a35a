//! The seam for tiered storage: the cold store holds the values that the engine has spilled from memory.
//!
//! A store keeps byte strings, and gives each a [`Handle`]. It knows nothing of keys, types or databases. The engine
//! decides which values are cold, and keeps their handles in the table of keys. A store need not survive a crash, because
//! snapshots and the AOF have all values. One that implements [`Checkpoints`] does, and can hold the only copy.
//!
//! Contract (`tests/conformance/cold` checks it for every backend):
//! 1. *Exact bytes.* From the moment at which [`ColdStore::put`] returns until [`ColdStore::remove`], each read gives
//!    the bytes that were put, or an error. It never gives other bytes.
//! 2. *Stable, small handles.* The handle of a value never changes. Handles of removed values are used again, so that
//!    all handles stay near the largest number of values that the store has had.
//! 3. *No loss by failed writes.* Bytes that could not be written stay in memory and stay readable. The store refuses
//!    further values, and tries again at least once a second.
//! 4. *No waiting.* Only the methods that say so wait for the disk. When work ends in the background, the store wakes
//!    the event loop.
//! 5. *Bounded memory.* Besides a few bytes for each value, and the values that are being read, a store uses a fixed
//!    amount of memory.
//! 6. *No policy.* A store does not log, and removes no value by itself.
//! 7. *Errors have a [kind](crate::error::ErrorKind).* A full disk is `NoSpace`, a corrupt value or index is
//!    `Damaged`, a directory that another store uses is `Locked`, and an index for a store without
//!    checkpoints is `Unsupported`. If a system call has failed, its error is the source.
//!
//! The engine never removes a value while it is being read, or while a scan runs.

mod checkpoint;

pub use checkpoint::{CheckpointEnd, Checkpoints, FileLayout, ImportedFile, StartFrom};

use super::error::SeamError;
use super::poller::Wake;
use crate::counters::Counters;
use crate::parameters::{self, Parameter, ParameterValues, Seam, Tunable};
use dovetail_base::Micros;
use dovetail_config::Compression;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

/// The longest byte string that the engine puts into a store.
pub const VALUE_BYTES_MAX: usize = 128 << 20;

/// Names a value in a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Handle(pub u32);

/// A failure of a store. Its message names the file and the cause.
pub type ColdError = SeamError;

/// The result of a call to a store.
pub type ColdResult<T> = Result<T, ColdError>;

/// Why a store does not take a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// Too many bytes wait for the disk, or space must be reclaimed first. This ends without the engine's help.
    Busy,
    /// The values have reached the limit of [`ColdStore::set_limit`]. Removing values ends this at once.
    Full,
    /// The disk has failed, or has no space left.
    Failed(ColdError),
}

/// Says who runs a scan, and whether it may wait for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scanner {
    /// The event loop, between requests. The scan must not wait.
    Slices,
    /// The server's process, which does nothing else meanwhile. The scan may wait.
    Blocking,
    /// A process that was forked just after [`ColdStore::begin_scan`]. It has a copy of the store's memory, but
    /// none of its threads, and it must change no file. The scan may wait.
    Child,
}

/// The result of one step of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scanned {
    /// More values may follow at once.
    More,
    /// The next values are being read. The store wakes the event loop when they are there.
    Waiting,
    /// All values were shown.
    End,
}

/// The state of an erasure; see [`ColdStore::begin_erasure`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasing {
    /// Values are being copied out of the files that must go.
    Copying,
    /// The disk has no room for more copies, until the next checkpoint releases the files that were emptied so far.
    NeedsCheckpoint,
    /// Files of this many bytes only wait for their removal, or for the end of the checkpoints that hold them.
    Removing(u64),
    /// No file has the removed values any longer.
    Done,
}

/// The sizes and counters of a store. All are in bytes unless their names say otherwise.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdSizes {
    /// The number of values.
    pub values: u64,
    /// The space that the values need on the disk, with their headers.
    pub live_bytes: u64,
    /// About the space that the values would need besides `live_bytes` if they were not compressed.
    pub saved_bytes: u64,
    /// The space that the files take on the disk, including that of removed values.
    pub disk_bytes: u64,
    /// The part of `disk_bytes` that only checkpoints need. It does not count towards the limit of the store.
    pub checkpoint_bytes: u64,
    /// The bytes that were put and are not written yet.
    pub waiting_bytes: u64,
    /// The bytes that were written to the disk since the start, including those that were copied.
    pub written_bytes: u64,
    /// The bytes that were copied to reclaim the space of removed values.
    pub copied_bytes: u64,
    /// The memory that grows with the number of values: the table of their places.
    pub index_memory: u64,
}

/// Receives a value that was read, or the reason why it cannot be read.
pub type ReadVisitor<'a> = dyn FnMut(Handle, ColdResult<&[u8]>) + 'a;

/// Keeps values outside of memory. All calls come from the thread of the event loop.
///
/// Spilling and fetching with any store. `backends/src/cold/in_memory.rs` is the smallest backend.
///
/// ```
/// use dovetail_base::Micros;
/// use dovetail_seam::cold::{ColdResult, ColdStore, Handle, Refusal};
///
/// /// Spills a value, and waits if the disk is behind.
/// fn spill(store: &mut dyn ColdStore, value: &[u8]) -> Result<Handle, Refusal> {
///     if store.refusal() == Some(Refusal::Busy) {
///         store.wait_until_ready();
///     }
///     store.put(&[value])
/// }
///
/// /// Runs in each iteration after `start_read`, and returns the values that have arrived.
/// fn fetched(store: &mut dyn ColdStore, now: Micros) -> Vec<(Handle, ColdResult<Vec<u8>>)> {
///     store.tick(now);
///     let mut values = Vec::new();
///     store.take_reads(&mut |handle, read| values.push((handle, read.map(<[u8]>::to_vec))));
///     values
/// }
/// ```
pub trait ColdStore: fmt::Debug {
    /// Prepares the store. It is the first call, and may wait for the disk. `nonce` is a random number, with which a store can
    /// tell its files from those of all other processes.
    ///
    /// # Errors
    /// When the store cannot work, for example because its directory is not writable, or cannot start `from` there. It has
    /// changed no file then, unless it has failed to remove the old ones, and the engine may call this again.
    fn start(&mut self, nonce: u64, from: StartFrom<'_>) -> ColdResult<()>;

    /// Limits the space on the disk to about `bytes`; 0 is no limit. The store keeps a part of it free for removed
    /// values whose space is not reclaimed yet.
    fn set_limit(&mut self, bytes: u64);

    /// Chooses the codec for the values that are put from now on. A backend need not implement it: the server wraps each
    /// store in one that compresses.
    ///
    /// # Errors
    /// When the program was built without this codec. The old one stays in force.
    fn set_compression(&mut self, _compression: Compression) -> ColdResult<()> {
        Ok(())
    }

    /// Stores the concatenation of `parts`, which has between one and [`VALUE_BYTES_MAX`] bytes.
    ///
    /// # Errors
    /// Why the store has not taken the value.
    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal>;

    /// Forgets a value. Its space is reclaimed later.
    fn remove(&mut self, handle: Handle);

    /// The bytes that a value adds to [`ColdSizes::live_bytes`]; a sixteenth more is allowed. It must not wait for the
    /// disk.
    fn value_bytes(&self, handle: Handle) -> u64;

    /// Like [`Self::value_bytes`], but before compression. The engine limits the memory for reads with it.
    fn raw_bytes(&self, handle: Handle) -> u64 {
        self.value_bytes(handle)
    }

    /// Asks for a value. The read begins in one of the next calls of [`Self::tick`], and many run at the same time.
    /// The engine has one read at most for each value.
    fn start_read(&mut self, handle: Handle);

    /// Calls `visit` once for each read that has ended, in any order. A store should leave some for the next calls if
    /// there are many, because all other requests wait meanwhile.
    fn take_reads(&mut self, visit: &mut ReadVisitor<'_>);

    /// Replaces the contents of `into` by a value, and waits for the disk.
    ///
    /// # Errors
    /// When the value cannot be read, or is damaged.
    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()>;

    /// Runs at the end of each iteration of the event loop: starts reads and writes, and does a short step of reclaiming
    /// space. `now` is monotonic. Returns when it must run again if nothing wakes the loop: `now` if
    /// [`Self::take_reads`] has results, [`Micros::NEVER`] if there is nothing to do.
    fn tick(&mut self, now: Micros) -> Micros;

    /// The reason why [`Self::put`] would refuse a short value now, if there is one.
    fn refusal(&self) -> Option<Refusal>;

    /// Waits for the disk until [`Self::refusal`] is not [`Refusal::Busy`].
    fn wait_until_ready(&mut self);

    /// Begins a scan, which shows each value that the store has now exactly once, in the order that is fastest for
    /// the disk. It may also show later values. One scan runs at a time, and all other calls work meanwhile.
    fn begin_scan(&mut self);

    /// Calls `visit` with the next values of the scan, about 64 KB of them at most unless one is longer.
    ///
    /// # Errors
    /// When a value cannot be read, or is damaged. The scan must then be ended.
    fn scan(&mut self, by: Scanner, visit: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned>;

    /// Ends the scan, whether it is complete or not. If a child has run it, the child has exited or is being killed.
    fn end_scan(&mut self);

    /// Whether [`Scanner::Child`] may scan this store. If not, snapshots are written in slices.
    fn allows_child(&self) -> bool;

    /// Begins to erase the bytes of all values that were removed so far from the files. Returns false if the store cannot do
    /// that, which is the default.
    fn begin_erasure(&mut self) -> bool {
        false
    }

    /// Continues the erasure. The engine calls it about once a millisecond, unless it pauses or abandons the erasure. The store
    /// should then soon stop copying.
    ///
    /// # Errors
    /// When values cannot be copied, for example because the disk lacks the room. No value is lost.
    fn poll_erasure(&mut self) -> ColdResult<Erasing> {
        Ok(Erasing::Done)
    }

    /// The checkpoints of this store, if it has any. Without them, dropping the store removes its files, and each start loads
    /// all values from a snapshot or AOF.
    fn checkpoints(&mut self) -> Option<&mut dyn Checkpoints> {
        None
    }

    /// The sizes and counters.
    fn sizes(&self) -> ColdSizes;

    /// The bytes of memory in buffers that were taken from the global allocator. They do not count towards
    /// `maxmemory`: otherwise each spilled value would cause the next one to be spilled. Must cost O(1).
    fn buffer_memory(&self) -> usize;

    /// Reports the store's own counters. Only `INFO backends` calls it.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// Everything that a store gets when it is opened.
#[derive(Clone)]
pub struct ColdSettings {
    /// The directory for the files. It may not exist yet. The store locks it against other processes.
    pub folder: PathBuf,
    /// Wakes the event loop.
    pub wake: Arc<dyn Wake>,
    /// The descriptors that the store may use. Clients need the rest.
    pub descriptors: usize,
    /// The values of the parameters that the store's entry declares.
    pub parameters: ParameterValues,
}

impl fmt::Debug for ColdSettings {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut out = out.debug_struct("ColdSettings");
        out.field("folder", &self.folder).finish_non_exhaustive()
    }
}

/// A row in the table of stores.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct ColdStoreEntry {
    /// The value of `tiered-store` that selects the store.
    pub name: &'static str,
    /// Opens the store. It touches no values before [`ColdStore::start`].
    pub open: fn(ColdSettings) -> ColdResult<Box<dyn ColdStore>>,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
}

impl ColdStoreEntry {
    /// The store that `tiered-store NAME` selects.
    #[must_use]
    pub const fn new(
        name: &'static str,
        open: fn(ColdSettings) -> ColdResult<Box<dyn ColdStore>>,
    ) -> Self {
        Self {
            name,
            open,
            parameters: &[],
        }
    }

    /// Declares the numbers that tune the backend. Their values arrive in [`ColdSettings::parameters`].
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::ColdStore,
            name: self.name,
            parameters: self.parameters,
        }
    }
}
