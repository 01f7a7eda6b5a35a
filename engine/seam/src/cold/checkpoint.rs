//! Checkpoints make a cold store durable, so that a start reads no value.
//!
//! A checkpoint is the store at one instant. The store describes it in an *index*, which says where each value lies. The engine
//! saves that index in one file with the keys, and gives it back to [`ColdStore::start`](super::ColdStore::start). The store
//! *holds* whatever the index names, also after the values are removed, until a later checkpoint replaces it.
//!
//! Contract (`tests/conformance/cold` checks it for every backend that has checkpoints):
//! 1. *Point in time.* A start from an index has exactly the values that the store had at [`Checkpoints::begin`], under the same
//!    handles.
//! 2. *Durability.* That holds after a crash or power failure at any moment after [`Checkpoints::poll_durable`] has succeeded, until
//!    the checkpoint is discarded, replaced or released. It also holds for the index from which the store has started.
//! 3. *No other bytes.* A start from an index that is damaged, no longer held, or from another store fails, or its reads do.
//! 4. *Damage stays local.* A damaged value fails its own reads. It fails no start and no checkpoint.

use super::{ColdError, ColdResult, Handle};
use crate::backup::BackupFile;
use std::fmt;
use std::io::Read;
use std::task::Poll;

/// The initial contents of a store.
pub enum StartFrom<'a> {
    /// Nothing, and old files are removed. If they belong to a [`CheckpointEnd::Committed`] checkpoint, the start fails instead:
    /// they may have the only copy of its values.
    Empty,
    /// Nothing, and all old files are removed. The engine has found newer data than any checkpoint.
    Replaced,
    /// The values of the checkpoint with this index. The bytes are not trusted. The store holds that checkpoint, and removes
    /// all other old files.
    Index(&'a mut dyn Read),
}

impl StartFrom<'_> {
    /// The check with which a store without checkpoints begins its start.
    ///
    /// # Errors
    /// For [`Self::Index`].
    pub fn without_index(&self) -> ColdResult<()> {
        let why =
            "this tiered-store has no checkpoints. Start with the one that has made the checkpoint";
        match self {
            Self::Index(_) => Err(ColdError::unsupported(why)),
            Self::Empty | Self::Replaced => Ok(()),
        }
    }
}

impl fmt::Debug for StartFrom<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Empty => "Empty",
            Self::Replaced => "Replaced",
            Self::Index(_) => "Index",
        })
    }
}

/// The outcome of saving the file with the index of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckpointEnd {
    /// No start will use it. The store holds the earlier checkpoints as before.
    Discarded,
    /// The next start uses it, or an earlier one, or none. The store holds this checkpoint and the earlier ones.
    Possible,
    /// The next start uses it, and no other file has its values. The store holds only this checkpoint.
    Committed,
}

/// The checkpoints of a [`ColdStore`](super::ColdStore). One is made at a time, and all other calls to the store work meanwhile.
/// Dropping a store that holds a checkpoint leaves its files.
///
/// ```
/// use dovetail_seam::cold::{CheckpointEnd, Checkpoints, ColdResult};
///
/// /// Makes a checkpoint while everything waits. `save` stores the index durably.
/// fn checkpoint(store: &mut dyn Checkpoints, save: impl FnOnce(&[u8])) -> ColdResult<()> {
///     store.begin();
///     let mut index = Vec::new();
///     while store.write_index(&mut index) {}
///     let durable = store.wait_until_durable();
///     durable.inspect_err(|_| store.end(CheckpointEnd::Discarded))?;
///     save(&index);
///     store.end(CheckpointEnd::Committed);
///     Ok(())
/// }
/// ```
pub trait Checkpoints {
    /// Begins a checkpoint of the present values, and starts to make them durable. The engine removes no value until
    /// [`Self::write_index`] has returned false, or the checkpoint has ended.
    fn begin(&mut self);

    /// Appends the next part of the index to `out`, about 64 KB at most. Returns whether more follows. It must not wait for the
    /// disk. [`StartFrom::Index`] must find the end of the index by itself.
    fn write_index(&mut self, out: &mut Vec<u8>) -> bool;

    /// Whether the values of the checkpoint survive a power failure. The store wakes the event loop when that changes.
    ///
    /// # Errors
    /// When they cannot be written or synced. The engine discards the checkpoint, and begins another one later.
    fn poll_durable(&mut self) -> Poll<ColdResult<()>>;

    /// Like [`Self::poll_durable`], but waits for the disk.
    ///
    /// # Errors
    /// See there.
    fn wait_until_durable(&mut self) -> ColdResult<()>;

    /// Ends the checkpoint. Only one that is durable can end in another way than as [`CheckpointEnd::Discarded`].
    fn end(&mut self, end: CheckpointEnd);

    /// Stops holding all checkpoints that have ended, because no start will use them.
    fn release(&mut self);

    /// The files that a start from one of the ended checkpoints needs, for a hot backup. It must not wait for the disk. The
    /// files stay in place for as long as the store holds these checkpoints.
    ///
    /// # Errors
    /// When the store cannot describe its checkpoints as files, which is the default.
    fn held_files(&mut self) -> ColdResult<Vec<BackupFile>> {
        Err(ColdError::unsupported(
            "this tiered-store makes no hot backups. Use BGSAVE",
        ))
    }

    /// Calls `visit` with the handle of each value. After a start from an index, the engine removes those that no key has.
    fn handles(&mut self, visit: &mut dyn FnMut(Handle));
}
