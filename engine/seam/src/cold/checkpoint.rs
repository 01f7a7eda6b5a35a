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
use std::path::PathBuf;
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

/// Describes the files of a store, so that a new replica can be seeded with those of its primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileLayout {
    /// Names the format of the files and the index, without spaces. Only stores with the same format exchange files.
    pub format: String,
    /// The directory of the files. The engine receives files there, under names that begin with `incoming.`.
    pub folder: PathBuf,
}

/// One of the [`Checkpoints::held_files`] of another store, as the engine has received it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportedFile {
    /// The name that the other store has given it. It is not trusted.
    pub name: String,
    /// Where it is now, in [`FileLayout::folder`]. Its bytes are durable.
    pub path: PathBuf,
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

    /// The layout of the files of a started store. `None` if it exchanges no files with other stores, which is the default.
    fn file_layout(&mut self) -> Option<FileLayout> {
        None
    }

    /// Whether [`Self::import`] is possible: the store has no values, and no checkpoint needs any of its files.
    fn can_import(&mut self) -> bool {
        false
    }

    /// Takes over the values of another store's checkpoint, under the same handles, without reading them. `files` are its
    /// [`Self::held_files`], which the store moves or removes. `index` is not trusted. It may wait for the disk.
    ///
    /// The store holds no checkpoint afterwards. So a start removes the imported files, unless a later checkpoint names them.
    ///
    /// # Errors
    /// When the store cannot import, the index is damaged or does not match the files, or the disk fails. The store has
    /// the same values as before. Some of `files` may remain.
    fn import(&mut self, _files: &[ImportedFile], _index: &mut dyn Read) -> ColdResult<()> {
        Err(ColdError::unsupported("this tiered-store imports no files"))
    }

    /// Calls `visit` with the handle of each value. After a start from an index, the engine removes those that no key has.
    fn handles(&mut self, visit: &mut dyn FnMut(Handle));
}
