//! Rewrites a snapshot or a log for another server: `--convert`.
//!
//! A snapshot is converted key by key. The effect of a command can depend on the whole dataset, so a log is run first
//! (`replay`), and the result is converted as a snapshot.
//! Invariant: the input is never changed. The output appears when it is complete, and nothing is left out of it that
//! the user has not agreed to.

mod output;
mod replay;
mod report;
mod snapshot;

use super::check::{FileType, detect_type, manifest_at};
use super::report::{Status, Unreadable};
use super::source::SourceFile;
use dovetail_dataset::rdb::{Format, RdbError, RdbErrorKind};
use output::Output;
use report::Contents;
use std::fmt;
use std::io;
use std::path::{Path, PathBuf};

/// The input, output and options of a conversion.
#[derive(Debug)]
pub(crate) struct Request<'r> {
    /// The snapshot, log, manifest or folder to read.
    pub(crate) input: &'r Path,
    /// The file or folder to write.
    pub(crate) output: &'r Path,
    /// The format of the output.
    pub(crate) format: Format,
    /// Whether data that the format cannot store may be left out.
    pub(crate) allows_loss: bool,
    /// The module types whose values and blocks are left out. The word `all` stands for every one.
    pub(crate) dropped_types: &'r [String],
    /// Longest allowed argument of a command in a log.
    pub(crate) word_bytes: u64,
}

/// Why a conversion produced no output.
#[derive(Debug)]
pub(crate) enum ConvertError {
    /// A file or folder already exists at the output path.
    Exists(PathBuf),
    /// The input cannot be read.
    Input(PathBuf, Unreadable),
    /// The snapshot is damaged, or has something that this version does not support.
    Snapshot(PathBuf, RdbError),
    /// Replaying the commands of the log failed, for this reason.
    Log(String),
    /// A system call for the output failed. The text names the action.
    Output(&'static str, PathBuf, io::Error),
    /// The format cannot store a part of the data, and the user has not agreed to leave it out.
    Loss(Contents),
}

impl fmt::Display for ConvertError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exists(path) => write!(
                out,
                "{} exists already, and is not replaced: name another output",
                path.display()
            ),
            Self::Input(path, why) => write!(out, "{}: {why}", path.display()),
            Self::Snapshot(path, error) => write!(out, "{}: {error}", path.display()),
            Self::Log(why) => out.write_str(why),
            Self::Output(doing, path, error) => {
                write!(out, "cannot {doing} {}: {error}", path.display())
            }
            Self::Loss(contents) => write!(
                out,
                "this format cannot store some of the data. With --allow-loss, these parts are left out:\n{}",
                contents.losses().trim_end()
            ),
        }
    }
}

impl std::error::Error for ConvertError {}

impl ConvertError {
    /// The status that decides the exit code. `None` for data loss without the user's consent, which has its own
    /// exit code.
    pub(crate) fn status(&self) -> Option<Status> {
        match self {
            Self::Loss(_) => None,
            Self::Log(_) => Some(Status::Damaged),
            Self::Snapshot(_, error) => Some(match error.reason {
                RdbErrorKind::Unsupported(_)
                | RdbErrorKind::OldModuleValue(_)
                | RdbErrorKind::Version(_)
                | RdbErrorKind::UnknownOpcode(_) => Status::Unreadable,
                _ => Status::Damaged,
            }),
            Self::Exists(_) | Self::Input(..) | Self::Output(..) => Some(Status::Unreadable),
        }
    }
}

/// Converts a snapshot or a log. Returns what to tell the user about the output.
pub(crate) fn convert(request: &Request<'_>) -> Result<String, ConvertError> {
    output::ensure_free(request.output)?;
    let unreadable = |why| ConvertError::Input(request.input.to_owned(), why);
    let contents = if let Some(manifest) = manifest_at(request.input).map_err(unreadable)? {
        let output = match request.format {
            // Redis 6 has no multi-part log, so write a single file.
            Format::Redis6 => Output::file(request.output)?,
            _ => Output::folder(request.output, &manifest)?,
        };
        replay::convert_log(request, &manifest, output)?
    } else {
        let source = SourceFile::open(request.input).map_err(unreadable)?;
        let is_log = match detect_type(source.head(), request.input) {
            Some(FileType::Snapshot | FileType::EmptySnapshot) => false,
            Some(FileType::Log) => true,
            _ => return Err(unreadable(Unreadable::Unknown)),
        };
        let converted = match is_log {
            true => None,
            false => {
                let output = Output::file(request.output)?;
                snapshot::convert_file(request, source, output)?
            }
        };
        match converted {
            Some(contents) => contents,
            // Commands follow the snapshot in the same file, as in logs of Redis 4 to 6.
            None => replay::convert_log(request, request.input, Output::file(request.output)?)?,
        }
    };
    Ok(contents.text(request))
}
