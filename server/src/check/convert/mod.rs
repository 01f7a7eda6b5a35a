//! Rewrites a snapshot or an AOF for another server: `--convert`.
//!
//! A snapshot is converted key by key. The effect of a command can depend on the whole dataset, so an AOF is run first
//! (`replay`), and the result is converted as a snapshot.
//! Invariant: the input is never changed. The output appears when it is complete, and nothing is left out of it that
//! the user has not agreed to.

mod output;
mod replay;
mod report;
mod snapshot;

pub(crate) use replay::{begin_replay, replay_more};

use super::check::{FileType, detect_type, manifest_at};
use super::repair::io_error;
use super::report::{Status, Unreadable};
use super::source::SourceFile;
use dovetail_backends::sys::file::is_device_or_pipe;
use dovetail_dataset::rdb::{Format, RdbError, RdbErrorKind};
use output::Output;
use std::io;
use std::path::Path;

/// The input, output and options of a conversion.
#[derive(Debug)]
pub(crate) struct Request<'r> {
    pub(crate) input: &'r Path,
    pub(crate) output: &'r Path,
    pub(crate) format: Format,
    /// Whether data that the format cannot store may be left out.
    pub(crate) allows_loss: bool,
    /// The types whose keys and blocks are left out. The word `all` stands for those of all modules.
    pub(crate) dropped_types: &'r [String],
    /// Longest allowed argument of a command in an AOF.
    pub(crate) arg_bytes: u64,
    /// The directory with the cold values of a checkpoint, unless it is the default one.
    pub(crate) tiered_dir: Option<&'r Path>,
}

/// Why a conversion produced no output.
#[derive(Debug)]
pub(crate) struct ConvertError {
    /// The status that decides the exit code. `None` for data loss without the user's consent, which has its own
    /// exit code.
    pub(crate) status: Option<Status>,
    pub(crate) why: String,
}

impl ConvertError {
    fn new(status: Status, why: impl ToString) -> Self {
        Self {
            status: Some(status),
            why: why.to_string(),
        }
    }

    fn input(path: &Path, why: &Unreadable) -> Self {
        Self::new(Status::Unreadable, format!("{}: {why}", path.display()))
    }

    /// The snapshot at `path` is damaged, or has something that this version does not support.
    fn snapshot(path: &Path, error: &RdbError) -> Self {
        let status = match error.reason {
            RdbErrorKind::Unsupported(_)
            | RdbErrorKind::OldModuleValue(_)
            | RdbErrorKind::Version(_)
            | RdbErrorKind::UnknownOpcode(_) => Status::Unreadable,
            _ => Status::Damaged,
        };
        Self::new(status, format!("{}: {error}", path.display()))
    }

    fn log(why: impl ToString) -> Self {
        Self::new(Status::Damaged, why)
    }

    /// Returns the function that makes the error for a failed system call on the output. `doing` names the action.
    fn output(doing: &str, path: &Path) -> impl Fn(io::Error) -> Self {
        move |error| Self::new(Status::Unreadable, io_error(doing, path, &error))
    }
}

/// Converts a snapshot or an AOF. Returns what to tell the user about the output.
pub(crate) fn convert(request: &Request<'_>) -> Result<String, ConvertError> {
    if !is_device_or_pipe(request.output) {
        output::ensure_free(request.output)?;
    }

    let unreadable = |why| ConvertError::input(request.input, &why);
    let contents = if let Some(manifest) = manifest_at(request.input).map_err(unreadable)? {
        let output = match request.format {
            // Redis 6 has no multi-part AOF, so write a single file.
            Format::Redis6 => Output::file(request.output),
            _ => Output::folder(request.output, &manifest)?,
        };
        replay::convert_log(request, &manifest, output)?
    } else {
        let source = SourceFile::open(request.input).map_err(unreadable)?;
        let converted = match detect_type(source.head(), request.input) {
            Some(FileType::Snapshot | FileType::EmptySnapshot) => {
                snapshot::convert_file(request, source)?
            }
            Some(FileType::Log) => None,
            _ => return Err(unreadable(Unreadable::UNKNOWN_TYPE)),
        };
        match converted {
            Some(contents) => contents,
            // The file has commands, either alone or after a snapshot, as in AOFs of Redis 4 to 6.
            None => replay::convert_log(request, request.input, Output::file(request.output))?,
        }
    };

    Ok(contents.text(request))
}
