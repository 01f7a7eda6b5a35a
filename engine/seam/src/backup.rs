//! Hot backups: a directory of hard links from which a server can start.
//!
//! The cold store and the persistence backend each describe their part of the dataset as a list of [`BackupFile`]s. The list
//! does not depend on hard links: it says which bytes belong under which name, so the store's list also seeds a new replica.
//!
//! Invariant: a file is [`Contents::Immutable`] only if no server writes to it again, neither the running one nor one that
//! starts from the backup. Servers only ever remove their own names for such a file.

use std::path::PathBuf;

/// Where the bytes of a [`BackupFile`] come from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Contents {
    /// The whole file at this path, which never changes again. The backup gets a hard link, or else a copy.
    Immutable(PathBuf),
    /// The first `len` bytes of a file that can still grow. The backup gets a copy.
    Prefix {
        /// The file of the running server.
        path: PathBuf,
        /// The number of bytes that the backup needs.
        len: u64,
    },
    /// These bytes.
    Bytes(Vec<u8>),
}

/// One file of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupFile {
    /// The name of the file in its directory.
    pub name: String,
    /// The source of its bytes.
    pub contents: Contents,
}

/// A subdirectory of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupPart {
    /// The name of the subdirectory.
    pub name: String,
    /// Its files.
    pub files: Vec<BackupFile>,
}

/// A backup that the engine asks a persistence backend to make.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupRequest {
    /// The directory that holds all backups. It is created if necessary.
    pub parent: PathBuf,
    /// The name of the backup's directory in `parent`. That directory must be empty or absent.
    pub name: String,
    /// The files of the cold store. They stay in place until the backend has installed another base file or is closed.
    pub cold: Option<BackupPart>,
    /// Whether it becomes the [`LastBackup`]. A copy that the server makes on its own must not hide overdue backups.
    pub is_recorded: bool,
}

/// The sizes of a finished backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupSizes {
    /// The number of files.
    pub files: u64,
    /// The bytes that the backup shares with the running server.
    pub linked_bytes: u64,
    /// The bytes that were written for the backup.
    pub copied_bytes: u64,
}

/// The latest complete backup of an AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LastBackup {
    /// When the backup began, in unix seconds. It has all changes before that time.
    pub unix_secs: u64,
    /// The total length of its files, linked or copied.
    pub bytes: u64,
}
