//! The files that the engine loads, and those that it writes.

use std::path::PathBuf;

/// The most bytes of `dbfilename` that are used in the name of a snapshot's temporary file.
const STEM_BYTES_MAX: usize = 128;

/// All stored files of the dataset.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredFiles {
    /// The files in the order in which they must be loaded.
    pub files: Vec<StoredFile>,
    /// Messages for the server's log.
    pub notes: Vec<String>,
}

/// A stored file that the engine must load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredFile {
    /// The path of the file.
    pub path: PathBuf,
    /// The name of the file, for error messages.
    pub name: String,
    /// Snapshot, base or increment.
    pub role: FileRole,
    /// The length of the file in bytes.
    pub len: u64,
}

/// The role of a stored file, which decides its possible contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileRole {
    /// A snapshot.
    Snapshot,
    /// The base of an AOF: a snapshot, commands, or a snapshot followed by commands. The first bytes tell
    /// whether it begins with a snapshot.
    Base,
    /// An incremental file of the AOF: the commands that follow the base file.
    Increment,
}

/// A snapshot or base file that is being written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Save {
    /// Snapshot or base file.
    pub purpose: SaveKind,
    /// The format of the file.
    pub format: Format,
    /// The path of the file while it is written.
    pub temporary: PathBuf,
    /// The path to which the writer renames the file when it is complete and synced.
    pub target: PathBuf,
    /// Write the file back to the disk each time this many bytes were written, so that its sync is short.
    pub sync_bytes: Option<u64>,
    /// Whether only the server's user may read the file, whatever the umask allows.
    pub is_private: bool,
}

/// The purpose of a file with the whole dataset.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SaveKind {
    /// A snapshot.
    Snapshot,
    /// The base file of the AOF. It includes all changes that were appended to the AOF before.
    Base,
}

/// The format of a snapshot or base file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// RDB.
    Rdb,
    /// The commands that rebuild the dataset.
    Commands,
    /// Only for a base file: like RDB, but the cold values stay in their store, and the file says where they lie. The engine
    /// makes the store durable before it calls `finish_save`. Without tiering, it writes RDB instead.
    Checkpoint,
}

/// Shortens `dbfilename` for use in the name of a snapshot's temporary file, which must not exceed the 255 bytes
/// that file systems allow.
#[must_use]
pub fn unfinished_stem(dbfilename: &str) -> &str {
    &dbfilename[..dbfilename.floor_char_boundary(STEM_BYTES_MAX)]
}

/// The `appenddirname` of a server with this `dbfilename` that cannot have the standard one.
#[must_use]
pub fn own_aof_folder(dbfilename: &str) -> String {
    format!("{}.appendonlydir", unfinished_stem(dbfilename))
}
