//! The errors of persistence.

use crate::disk::DiskError;
use crate::error::{ErrorKind, SeamError};
use std::fmt;
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Why the dataset cannot be loaded or stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum PersistError {
    /// A call to the disk has failed.
    Disk(DiskError),
    /// The manifest at this path is invalid, for this reason.
    Manifest(PathBuf, String),
    /// The AOF file at this path ends with a footer of this version, which only a later server can read.
    LaterFooter(PathBuf, u8),
    /// The manifest names a file that does not exist, at this path.
    Missing(PathBuf),
    /// This directory has files of an AOF but no manifest. The string is the name of one file.
    NoManifest(PathBuf, String),
    /// The AOF file at this path is too short: the manifest says that it had this many bytes.
    Truncated(PathBuf, u64),
    /// The file at this path belongs to a hot backup, and lacks the length or the checksum that the manifest gives it.
    DamagedBackup(PathBuf),
    /// The footer of the AOF file at this path proves that these bytes begin with damage, and contain confirmed writes.
    DamagedWrite(PathBuf, Range<u64>),
    /// The AOF file at this path has a footer, and its data end with these bytes of a torn write, which may not be dropped.
    TornWrite(PathBuf, Range<u64>),
    /// Another server uses the AOF in this directory.
    InUse(PathBuf),
    /// Another server writes the snapshot at this path.
    SnapshotInUse(PathBuf),
    /// The file at this path has changed its length since it was loaded.
    Changed(PathBuf),
    /// The backend was asked for a base file, but has no AOF.
    NoLog,
    /// The engine runs without persistence.
    NoPersistence,
}

impl PersistError {
    /// The class of the error.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        match self {
            Self::Disk(error) => error.kind(),
            Self::Manifest(..)
            | Self::Missing(_)
            | Self::NoManifest(..)
            | Self::Truncated(..)
            | Self::DamagedBackup(_)
            | Self::DamagedWrite(..)
            | Self::TornWrite(..)
            | Self::Changed(_) => ErrorKind::Damaged,
            Self::InUse(_) | Self::SnapshotInUse(_) => ErrorKind::Locked,
            Self::LaterFooter(..) | Self::NoLog | Self::NoPersistence => ErrorKind::Unsupported,
        }
    }
}

impl From<DiskError> for PersistError {
    fn from(error: DiskError) -> Self {
        Self::Disk(error)
    }
}

impl fmt::Display for PersistError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(error) => error.fmt(out),
            Self::Manifest(path, reason) => {
                write!(out, "the manifest {} is invalid: {reason}", path.display())
            }
            Self::LaterFooter(path, version) => write!(
                out,
                "{} ends with a footer of the version DVTLEND{version}, which needs a later Dovetail. Start the server that wrote it, \
                 and shut that down cleanly",
                path.display()
            ),
            Self::Missing(path) => {
                let name = path.file_name().unwrap_or_default().display();
                let folder = path.parent().unwrap_or(path).display();
                write!(
                    out,
                    "{name} is in the manifest, but not in {folder}: No such file or directory"
                )
            }
            Self::NoManifest(folder, name) => write!(
                out,
                "{} has files of an append-only log ({name}) but no manifest; restore the manifest, \
                 or move these files away to start with an empty log",
                folder.display()
            ),
            Self::Truncated(path, bytes) => write!(
                out,
                "{} is truncated: it had {bytes} bytes, according to the manifest",
                path.display()
            ),
            Self::DamagedBackup(path) => write!(
                out,
                "{} does not match its checksum in the manifest, so this hot backup is damaged. Restore another copy",
                path.display()
            ),
            Self::DamagedWrite(path, bytes) => write!(
                out,
                "a confirmed write at byte {at} has changed, or the file was copied while its server ran. Restore a backup, or \
                 promote a replica. To start without that write and all later ones, which are {} bytes, run: {}",
                bytes.end - bytes.start,
                drop_damaged_command(path),
                at = bytes.start
            ),
            Self::TornWrite(path, bytes) => write!(
                out,
                "the AOF ends with {} bytes of an incomplete write. To drop them, set aof-load-truncated to yes, or run: \
                 dovetail-check --fix {}",
                bytes.end - bytes.start,
                shell_word(path)
            ),
            Self::InUse(folder) => write!(
                out,
                "the AOF in {} is in use by another server. Stop that server, or give this one its own --dir or --appendfilename",
                folder.display()
            ),
            Self::SnapshotInUse(path) => write!(
                out,
                "the snapshot {} is in use by another server. Stop that server, or give this one its own --dir or --dbfilename",
                path.display()
            ),
            Self::Changed(path) => {
                write!(out, "{} has changed since it was loaded", path.display())
            }
            Self::NoLog => out.write_str("this persistence backend has no AOF. Use BGSAVE"),
            Self::NoPersistence => out.write_str("this server runs without persistence"),
        }
    }
}

/// The command that moves the damage in the AOF file at `path`, and all later writes, into files of their own.
#[must_use]
pub fn drop_damaged_command(path: &Path) -> String {
    format!("dovetail-check --drop-damaged --yes {}", shell_word(path))
}

/// A path as one word of a command that an operator can paste.
#[must_use]
pub fn shell_word(path: &Path) -> String {
    let path = path.to_string_lossy();
    // Only a zero byte could make this fail.
    let quoted = shlex::Quoter::new().allow_nul(true).quote(&path);
    quoted.unwrap_or_default().into_owned()
}

impl std::error::Error for PersistError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Disk(error) => error.source(),
            _ => None,
        }
    }
}

impl From<PersistError> for SeamError {
    fn from(error: PersistError) -> Self {
        Self::new(error.kind(), error.to_string()).with_source(error)
    }
}

/// The result of a call to a persistence backend.
pub type PersistResult<T> = Result<T, PersistError>;
