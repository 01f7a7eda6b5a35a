//! Detects whether a path on the command line is a snapshot, an AOF, a manifest or a directory, and checks its files.

use super::report::{Checked, Damage, FileReport, Role, Unreadable, Verdict};
use super::source::SourceFile;
use super::text_report::plural;
use super::{backup, checkpoint, folder, log, preallocated, snapshot};
use dovetail_aof::names::BaseFormat;
use dovetail_aof::{Manifest, Tail};
use dovetail_command::opaque::module_of_command;
use dovetail_dataset::rdb::{RdbError, RdbErrorKind};
use dovetail_resp::split_args;
use dovetail_seam::persistence::PersistError;
use dovetail_server::command_line::check::Arguments;
use dovetail_server::{Backends, config_problems};
use std::io;
use std::path::{Path, PathBuf};

/// The keywords that can start a line of a manifest.
const MANIFEST_KEYS: [&[u8]; 5] = [b"file", b"seq", b"type", b"startoffset", b"endoffset"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FileType {
    /// A snapshot. Commands may follow it.
    Snapshot,
    /// Commands, as in an append-only file.
    Log,
    /// A manifest, which lists the files of a multi-part AOF.
    Manifest,
    /// An empty file with the suffix `.rdb`.
    EmptySnapshot,
}

/// Where a file stands in its AOF. Only the last file may have an incomplete end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Place {
    Last,
    BeforeOthers,
}

/// Checks the file, manifest or directory at `path`.
pub(crate) fn check(path: &Path, args: &Arguments) -> Checked {
    let file = match manifest_at(path) {
        Ok(Some(manifest)) => return check_manifest(path, manifest, args),
        Ok(None) if has_suffix(path, "conf") => check_config(path),
        Ok(None) => check_file(path.to_owned(), Role::Alone, Place::Last, args),
        Err(why) => FileReport::new(path.to_owned(), Role::Alone, Verdict::Unreadable(why)),
    };
    Checked {
        path: path.to_owned(),
        history: Vec::new(),
        files: vec![file],
    }
}

/// The path of the manifest: `path` itself, or the manifest in the directory `path`. `None` if `path` is another kind
/// of file.
pub(crate) fn manifest_at(path: &Path) -> Result<Option<PathBuf>, Unreadable> {
    if path.is_dir() {
        return folder::manifest_in(path).map(Some);
    }
    let source = SourceFile::open(path)?;
    let is_manifest = detect_type(source.head(), path) == Some(FileType::Manifest);
    Ok(is_manifest.then(|| path.to_owned()))
}

fn has_suffix(path: &Path, suffix: &str) -> bool {
    path.extension().is_some_and(|own| own == suffix)
}

/// Detects the type of a file from its first bytes, or else from its name; `None` if both are unknown.
pub(crate) fn detect_type(head: &[u8], path: &Path) -> Option<FileType> {
    if BaseFormat::of(head) != BaseFormat::Commands {
        return Some(FileType::Snapshot);
    }

    let mut lines = head.split_inclusive(|byte| *byte == b'\n');
    // Skip lines with `#`: they can be comments of a manifest or annotations of an AOF.
    let first_line = lines.find(|line| !line.starts_with(b"#"));
    let is_key = |word: &[u8]| {
        MANIFEST_KEYS
            .iter()
            .any(|key| word.eq_ignore_ascii_case(key))
    };
    let is_manifest_line = |line: &[u8]| {
        let words = split_args::split(line).unwrap_or_default();
        words.first().is_some_and(|word| is_key(word))
    };

    match first_line {
        Some([b'*', ..]) => Some(FileType::Log),
        Some(line) if is_manifest_line(line) => Some(FileType::Manifest),
        _ if has_suffix(path, "manifest") => Some(FileType::Manifest),
        _ if has_suffix(path, "rdb") && head.is_empty() => Some(FileType::EmptySnapshot),
        _ if has_suffix(path, "rdb") => Some(FileType::Snapshot),
        _ => (has_suffix(path, "aof") || first_line.is_none()).then_some(FileType::Log),
    }
}

/// Checks the configuration file of a server, with the files that it includes.
fn check_config(path: &Path) -> FileReport {
    let mut report = FileReport::new(path.to_owned(), Role::Alone, Verdict::Whole);
    report.bytes = path.metadata().map_or(0, |file| file.len());
    match config_problems(path, &Backends::default()) {
        Ok(problems) if problems.is_empty() => {}
        Ok(problems) => {
            report.verdict = Verdict::Refused(plural(problems.len() as u64, "problem"));
            report.problems = problems;
        }
        Err(error) => report.verdict = Verdict::Unreadable(Unreadable::reading(error)),
    }
    report
}

/// Checks a manifest, and each file that a server would load from it. `path` is as the user gave it.
fn check_manifest(path: &Path, manifest: PathBuf, args: &Arguments) -> Checked {
    let mut report = FileReport::new(manifest, Role::Manifest, Verdict::Whole);
    let listed = match folder::read_manifest(&report.path) {
        Ok(text) => {
            report.bytes = text.len() as u64;
            Manifest::parse(&text).unwrap_or_else(|error| {
                report.verdict = Verdict::Damaged(Damage::Manifest(error));
                Manifest::default()
            })
        }
        Err(why) => {
            report.verdict = Verdict::Unreadable(why);
            Manifest::default()
        }
    };

    let folder = report.path.parent().map(Path::to_owned).unwrap_or_default();
    let mut files = vec![report];
    let count = listed.loaded().count();
    for (index, entry) in listed.loaded().enumerate() {
        let role = if index == 0 && listed.base.is_some() {
            Role::Base
        } else {
            Role::Increment
        };
        let place = if index + 1 == count {
            Place::Last
        } else {
            Place::BeforeOthers
        };
        let mut file = check_file(folder.join(&entry.name), role, place, args);
        backup::verify(&mut file, entry);
        files.push(file);
    }

    Checked {
        path: path.to_owned(),
        history: listed.history.into_iter().map(|file| file.name).collect(),
        files,
    }
}

/// Checks one file. A file that a manifest lists is damaged if it is missing.
fn check_file(path: PathBuf, role: Role, place: Place, args: &Arguments) -> FileReport {
    let mut report = FileReport::new(path, role, Verdict::Whole);
    let verdict = read_file(&mut report, place, args).unwrap_or_else(|why| match why {
        Unreadable::Io(_, error)
            if role != Role::Alone && error.kind() == io::ErrorKind::NotFound =>
        {
            Verdict::Damaged(Damage::Missing)
        }
        why => Verdict::Unreadable(why),
    });
    report.verdict = verdict;
    report
}

/// Detects the type of the file at `report.path` and checks it.
fn read_file(
    report: &mut FileReport,
    place: Place,
    args: &Arguments,
) -> Result<Verdict, Unreadable> {
    let source = SourceFile::open(&report.path)?;
    report.bytes = source.len();

    let head = source.head();
    let file_type = match report.role {
        Role::Increment => FileType::Log,
        // A base file can be a snapshot or commands. Its content decides, or else its name.
        Role::Base => match detect_type(head, &report.path) {
            Some(FileType::Manifest) | None => FileType::Log,
            Some(file_type) => file_type,
        },
        Role::Alone | Role::Manifest => {
            detect_type(head, &report.path).ok_or(Unreadable::UNKNOWN_TYPE)?
        }
    };

    match file_type {
        FileType::EmptySnapshot => Ok(Verdict::Damaged(Damage::Empty)),
        FileType::Snapshot => check_snapshot(report, source, place, args),
        // The commands begin at offset 0.
        FileType::Log => check_log(report, source, 0, place, args),
        // The file was replaced by a manifest after its type was first checked.
        FileType::Manifest => Err(Unreadable::UNKNOWN_TYPE),
    }
}

/// Checks the snapshot at the start of `source`, its cold values if it is a checkpoint, and the
/// commands that follow it if the file is an AOF.
fn check_snapshot(
    report: &mut FileReport,
    source: SourceFile,
    place: Place,
    args: &Arguments,
) -> Result<Verdict, Unreadable> {
    let len = source.len();
    let (snapshot, rest) = snapshot::read(source, args).map_err(Unreadable::reading)?;
    let end = snapshot.end;
    let is_base = snapshot.is_base();
    let is_checkpoint = snapshot.is_checkpoint();
    let refusal = snapshot.refusal.clone();
    let is_not_rdb = matches!(&rest, Err(error) if error.reason == RdbErrorKind::NotRdb);
    report.snapshot = (!is_not_rdb).then_some(snapshot);

    let mut source = match rest {
        Ok(source) => source,
        Err(error) => return not_a_snapshot(report, error),
    };
    // The snapshot can be read, but a server would refuse to load it.
    if let Some(why) = refusal {
        return Ok(Verdict::Refused(why));
    }

    if is_checkpoint {
        let values = checkpoint::verify(&report.path, args.tiered_dir.as_deref())?;
        let values = report.cold.insert(values);
        if values.is_damaged() {
            return Ok(Verdict::Damaged(Damage::Cold(values.damaged_keys.len())));
        }
    }

    report.unused = len - end;
    if report.unused == 0 {
        return Ok(Verdict::Whole);
    }

    // Bytes after the snapshot are commands if the file is an AOF, and otherwise unused.
    let next = source.peek().map_err(Unreadable::reading)?;
    let is_log = report.role == Role::Base
        || is_base
        || matches!(next, Some(b'*' | b'#'))
        || has_suffix(&report.path, "aof");
    if !is_log {
        return Ok(Verdict::Whole);
    }
    report.unused = 0;
    check_log(report, source, end, place, args)
}

/// Decides whether a snapshot that could not be read to its end is damaged, or only unsupported by this version. If
/// the file contains nothing but the snapshot, its checksum tells the two cases apart.
fn not_a_snapshot(report: &mut FileReport, error: RdbError) -> Result<Verdict, Unreadable> {
    let needs_checksum = !matches!(
        error.reason,
        RdbErrorKind::Checksum { .. } | RdbErrorKind::Truncated | RdbErrorKind::NotRdb
    );
    if needs_checksum {
        let again = SourceFile::open(&report.path)?;
        let is_right = snapshot::is_checksum_right(again).map_err(Unreadable::reading)?;
        // In a file that is not named `*.rdb`, an AOF may follow the snapshot. The last bytes are then not a
        // checksum, so a mismatch means nothing.
        let is_all = has_suffix(&report.path, "rdb");
        report.is_checksum_right = is_right.filter(|is_right| *is_right || is_all);
    }

    let is_foreign = match error.reason {
        RdbErrorKind::Unsupported(_)
        | RdbErrorKind::Foreign { .. }
        | RdbErrorKind::OldModuleValue(_)
        | RdbErrorKind::Version(_) => report.is_checksum_right != Some(false),
        RdbErrorKind::UnknownOpcode(_) => report.is_checksum_right == Some(true),
        _ => false,
    };
    Ok(if is_foreign {
        Verdict::Unsupported(error)
    } else {
        Verdict::Damaged(Damage::Snapshot(error))
    })
}

/// Checks the commands that begin at the offset `from`, which is the position of `source`.
fn check_log(
    report: &mut FileReport,
    source: SourceFile,
    from: u64,
    place: Place,
    args: &Arguments,
) -> Result<Verdict, Unreadable> {
    let outcome =
        log::read(source, from, place == Place::Last, args).map_err(Unreadable::reading)?;
    // A command of a module that Dovetail does not have gives a verdict of its own.
    let of_module = outcome
        .log
        .names
        .rows()
        .find_map(|(name, _)| verdict_on_command(name));
    report.log = Some(outcome.log);
    report.preallocated = outcome.preallocated;

    let mut tail = match outcome.end {
        Ok(tail) => tail,
        Err(_) if report.role == Role::Alone && preallocated::lacks_key(report) => {
            return Err(preallocated::NEEDS_MANIFEST);
        }
        Err(error) => return Ok(Verdict::Damaged(Damage::Log(error))),
    };
    if let Some(end) = report.preallocated.as_ref().map(|it| &it.end) {
        if end.is_damaged {
            let error = PersistError::DamagedWrite(report.path.clone(), end.later.clone());
            return Ok(Verdict::Damaged(Damage::Write(error)));
        }
        if tail == Tail::Complete && !end.later.is_empty() {
            tail = Tail::Record { cut: report.bytes };
        }
    }

    Ok(match tail {
        Tail::Complete => of_module.unwrap_or(Verdict::Whole),
        _ if place == Place::BeforeOthers => Verdict::Damaged(Damage::TornInMiddle(tail)),
        Tail::Record { .. } => {
            // Complete commands inside the torn record suggest a damaged length, not a crash.
            let record = outcome.unfinished;
            let arg_bytes = args.proto_max_bulk_len;
            let found = log::find_enclosed_commands(&report.path, record, report.bytes, arg_bytes);
            let enclosed = found.map_err(Unreadable::reading)?;
            Verdict::Torn { tail, enclosed }
        }
        _ => Verdict::Torn {
            tail,
            enclosed: None,
        },
    })
}

/// The verdict on an AOF with the command `name`, if that belongs to a module that Dovetail does not have.
fn verdict_on_command(name: &[u8]) -> Option<Verdict> {
    Some(Verdict::Module {
        module: module_of_command(Backends::default().modules(), name)?,
        command: name.escape_ascii().to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_type_is_detected_from_the_content_and_then_from_the_name() {
        let log = Some(FileType::Log);
        let cases: [(&[u8], &str, Option<FileType>); 14] = [
            (b"REDIS0010", "a.aof", Some(FileType::Snapshot)),
            (b"VALKEY080", "a", Some(FileType::Snapshot)),
            (b"*1\r\n$4\r\nPING\r\n", "a.rdb", log),
            (b"#TS:17\r\n*1\r\n", "a.manifest", log),
            (b"#TS:17\r\n", "a", log),
            (
                b"# list\nfile a seq 1 type b\n",
                "a",
                Some(FileType::Manifest),
            ),
            (b"SEQ 1 file a type b\n", "a.aof", Some(FileType::Manifest)),
            (b"nonsense\n", "a.manifest", Some(FileType::Manifest)),
            (b"", "a.manifest", Some(FileType::Manifest)),
            (b"", "a.aof", log),
            (b"", "a.rdb", Some(FileType::EmptySnapshot)),
            (b"\0\0\0", "a.aof", log),
            (b"REDI", "a.rdb", Some(FileType::Snapshot)),
            (b"\x7fELF", "a", None),
        ];
        for (head, name, expected) in cases {
            let found = detect_type(head, Path::new(name));
            assert_eq!(found, expected, "{} in {name}", head.escape_ascii());
        }
    }
}
