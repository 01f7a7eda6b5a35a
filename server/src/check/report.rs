//! The results of a check.

use super::checkpoint::ColdValues;
use super::log::{EnclosedCommands, Log};
use super::preallocated::Preallocated;
use super::snapshot::Snapshot;
use super::text_report::plural;
use dovetail_aof::{AofError, ManifestError, Tail};
use dovetail_command::opaque::LOG_ADVICE;
use dovetail_dataset::rdb::RdbError;
use dovetail_seam::persistence::PersistError;
use std::borrow::Cow;
use std::path::PathBuf;
use std::{fmt, io};

/// The overall status, which becomes the exit code. With several files, the highest status wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Status {
    Whole,
    Damaged,
    /// A file cannot be read, or a requested change was not made.
    Unreadable,
}

impl Status {
    /// The name in the JSON report.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Whole => "intact",
            Self::Damaged => "damaged",
            Self::Unreadable => "unreadable",
        }
    }
}

/// Why a file could not be read, or not to its end.
#[derive(Debug)]
pub(crate) enum Unreadable {
    /// A system call failed. The text names the action.
    Io(&'static str, io::Error),
    /// Any other reason, as a sentence about the file.
    Other(Cow<'static, str>),
}

impl Unreadable {
    pub(crate) const NO_FILE: Self = Self::because("it is not a regular file");
    pub(crate) const UNKNOWN_TYPE: Self = Self::because(
        "neither its content nor its name is that of a snapshot, a log, a manifest or a configuration (*.conf)",
    );

    pub(crate) const fn because(why: &'static str) -> Self {
        Self::Other(Cow::Borrowed(why))
    }

    pub(crate) fn reading(error: io::Error) -> Self {
        Self::Io("read", error)
    }
}

impl fmt::Display for Unreadable {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io(doing, error) => write!(out, "cannot {doing} it: {error}"),
            Self::Other(why) => out.write_str(why),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Damage {
    Snapshot(RdbError),
    Log(AofError),
    /// The file has an incomplete end, although it is not the last file of its AOF.
    TornInMiddle(Tail),
    /// The footer of the file proves that a confirmed write has changed.
    Write(PersistError),
    /// The manifest lists the file, but it does not exist.
    Missing,
    /// The file is empty, although its name says that it should be a snapshot.
    Empty,
    Manifest(ManifestError),
    /// The file does not match the checksum in the manifest of its hot backup.
    Checksum,
    /// The store of a checkpoint has lost values or pages of this number of keys, or a file.
    Cold(usize),
}

impl fmt::Display for Damage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Snapshot(error) => error.fmt(out),
            Self::Log(error) => error.fmt(out),
            Self::Write(error) => error.fmt(out),
            Self::TornInMiddle(tail) => write!(
                out,
                "it {}, but more files follow in the manifest",
                tail_text(*tail)
            ),
            Self::Missing => out.write_str("the manifest lists it, but it does not exist"),
            Self::Empty => out.write_str("it is empty, but a snapshot never is"),
            Self::Manifest(error) => error.fmt(out),
            Self::Checksum => out.write_str("it does not match its checksum in the manifest"),
            Self::Cold(0) => out.write_str("a file in tiered-dir is not as it was written"),
            Self::Cold(keys) => write!(
                out,
                "cold data of {} cannot be read",
                plural(*keys as u64, "key")
            ),
        }
    }
}

/// Describes the end of an AOF for a message, such as "ends within a record".
fn tail_text(tail: Tail) -> String {
    match tail {
        Tail::Complete => "ends after a complete record".to_owned(),
        Tail::Record { cut } => {
            format!("ends within a record (the complete records end at byte {cut})")
        }
        Tail::Transaction { cut } => {
            format!("ends within the transaction that begins at byte {cut}")
        }
        Tail::Zeros { cut, zeros } => format!(
            "ends with zeros from byte {zeros} on, as after a crash (the complete records end at \
             byte {cut})"
        ),
        Tail::Hole { cut, .. } => format!(
            "has a torn value among its unsynced writes, as after a power failure (the intact records end at byte {cut})"
        ),
        Tail::Edited { cut } => {
            format!("ends with the checksum of removed commands, from byte {cut} on")
        }
    }
}

#[derive(Debug)]
pub(crate) enum Verdict {
    Whole,
    /// The file is the last one of an AOF and has an incomplete end, which can be removed.
    Torn {
        tail: Tail,
        /// Complete commands inside the incomplete record: a sign of other damage.
        enclosed: Option<EnclosedCommands>,
    },
    Damaged(Damage),
    /// The format is intact, but a server does not load the file, for this reason.
    Refused(String),
    /// The file has a newer format, or a type of value that this version does not support.
    Unsupported(RdbError),
    /// A server loads the file, but cannot use the keys and indexes in [`FileReport::problems`].
    Unusable,
    /// The AOF contains a command of a module that Dovetail does not have.
    Module {
        command: String,
        /// A description of the module that has the command.
        module: String,
    },
    Unreadable(Unreadable),
}

impl Verdict {
    pub(crate) const fn status(&self) -> Status {
        match self {
            Self::Whole => Status::Whole,
            Self::Torn { .. } | Self::Damaged(_) | Self::Refused(_) => Status::Damaged,
            Self::Unsupported(_) | Self::Module { .. } | Self::Unusable | Self::Unreadable(_) => {
                Status::Unreadable
            }
        }
    }

    /// The name in the JSON report.
    pub(crate) const fn as_str(&self) -> &'static str {
        match self {
            Self::Whole => "intact",
            Self::Torn { .. } => "torn",
            Self::Damaged(_) => "damaged",
            Self::Refused(_) | Self::Unsupported(_) | Self::Module { .. } => "refused",
            Self::Unusable => "unusable",
            Self::Unreadable(_) => "unreadable",
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole => out.write_str("intact"),
            Self::Torn { tail, .. } => write!(out, "torn: it {}", tail_text(*tail)),
            Self::Damaged(damage) => write!(out, "damaged: {damage}"),
            Self::Refused(why) => write!(out, "refused by a server: {why}"),
            Self::Unsupported(error) => write!(out, "not readable by this version: {error}"),
            Self::Unusable => out.write_str(
                "not fully readable by this version: a server keeps some data that it cannot use",
            ),
            Self::Module { command, module } => write!(
                out,
                "not readable by this version: it has the command {command} of {module}; {LOG_ADVICE}"
            ),
            Self::Unreadable(why) => write!(out, "not readable: {why}"),
        }
    }
}

/// The role of a file in its AOF.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// The file was given on the command line, not found through a manifest.
    Alone,
    /// The manifest lists the file as the base.
    Base,
    /// The manifest lists the file as an incremental file.
    Increment,
    Manifest,
}

impl Role {
    /// The name in the JSON report.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Alone => "alone",
            Self::Base => "base",
            Self::Increment => "increment",
            Self::Manifest => "manifest",
        }
    }
}

#[derive(Debug)]
pub(crate) struct FileReport {
    pub(crate) path: PathBuf,
    pub(crate) role: Role,
    /// The length of the file, or of its intact data if it has preallocated space.
    pub(crate) bytes: u64,
    pub(crate) preallocated: Option<Preallocated>,
    /// The snapshot in the file, as far as it was read.
    pub(crate) snapshot: Option<Snapshot>,
    /// The cold values, if the file is an intact checkpoint.
    pub(crate) cold: Option<ColdValues>,
    /// The commands in the file, as far as they were read.
    pub(crate) log: Option<Log>,
    /// Bytes after the end of the snapshot; servers ignore them.
    pub(crate) unused: u64,
    /// For a snapshot that could not be read to its end: whether the checksum at the end of the file is right,
    /// which means that the file is unchanged. `None` if there is no checksum to compare.
    pub(crate) is_checksum_right: Option<bool>,
    /// The lines of a configuration that a server refuses, or the keys and indexes that it cannot use.
    pub(crate) problems: Vec<String>,
    pub(crate) verdict: Verdict,
}

impl FileReport {
    /// Creates a report that has only a verdict, and no details about the file's contents yet.
    pub(crate) fn new(path: PathBuf, role: Role, verdict: Verdict) -> Self {
        Self {
            path,
            role,
            bytes: 0,
            preallocated: None,
            snapshot: None,
            cold: None,
            log: None,
            unused: 0,
            is_checksum_right: None,
            problems: Vec::new(),
            verdict,
        }
    }

    /// The length of the file with any preallocated space.
    pub(crate) fn size(&self) -> u64 {
        self.preallocated.as_ref().map_or(self.bytes, |it| it.size)
    }

    /// The bytes of data that a truncation to `len` removes.
    pub(crate) fn data_after(&self, len: u64) -> u64 {
        let preallocated = self.preallocated.as_ref();
        preallocated.map_or(self.bytes, |it| it.end.later.end) - len
    }
}

#[derive(Debug)]
pub(crate) struct Checked {
    pub(crate) path: PathBuf,
    /// Files that the manifest marks as history: a rewrite has replaced them, and they are not loaded.
    pub(crate) history: Vec<String>,
    /// The manifest, if there is one, and then the files in loading order.
    pub(crate) files: Vec<FileReport>,
}

impl Checked {
    pub(crate) fn status(&self) -> Status {
        let all = self.files.iter().map(|file| file.verdict.status());
        all.max().unwrap_or(Status::Whole)
    }
}
