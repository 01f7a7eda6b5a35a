//! Truncates logs: decides what may be removed, asks the user, and truncates the file.

use super::folder;
use super::log::EnclosedCommands;
use super::preview::first_words;
use super::report::{Checked, FileReport, Role, Status, Unreadable, Verdict};
use super::text_report::{date_text, enclosed_text, grouped, plural};
use dovetail_aof::Manifest;
use std::fmt;
use std::fs::OpenOptions;
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

/// The part of a log that the user wants to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutRequest {
    /// An incomplete end of the log, as a crash leaves it.
    Tail,
    /// All commands after this time, in unix seconds.
    Later(i64),
}

/// How the user agrees to truncating a file: at a prompt, or in advance with `--yes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// The user is asked.
    Ask,
    /// The user has agreed on the command line, with `--yes`.
    Given,
}

/// A file that was truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) path: PathBuf,
    /// The old length.
    pub(crate) len: u64,
    /// The new length.
    pub(crate) to: u64,
}

/// The result of a repair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// There was nothing to remove.
    Nothing,
    /// The file was truncated.
    Done(Cut),
    /// The user did not agree.
    Declined,
}

/// Why a file is not truncated.
#[derive(Debug)]
pub(crate) enum RepairError {
    /// A file has damage other than an incomplete end.
    Damage(PathBuf, String),
    /// The file is not the last one of its log. The second path is the manifest.
    NotLast(PathBuf, PathBuf),
    /// The input contains no commands that could be removed.
    NoLog,
    /// The log has no timestamps.
    NoTimes,
    /// Nothing would be left, because the first timestamp is later than the requested time.
    NothingLeft(i64),
    /// The snapshot at the start of the log was written after the requested time.
    BaseLater(PathBuf, i64),
    /// The log seems to have an incomplete end, but complete commands inside it suggest other damage.
    Doubtful(EnclosedCommands),
    /// The length of the file changed during the check.
    Changed(PathBuf),
    /// A manifest in the same folder cannot be read.
    Manifest(PathBuf, Unreadable),
    /// A system call failed. The text names the action.
    Io(&'static str, PathBuf, io::Error),
}

impl fmt::Display for RepairError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Damage(path, verdict) => {
                write!(
                    out,
                    "{} has other damage than a torn tail: {verdict}",
                    path.display()
                )
            }
            Self::NotLast(path, manifest) => write!(
                out,
                "{} is not the last file that {} lists, and the files after it depend on all of its \
                 commands",
                path.display(),
                manifest.display()
            ),
            Self::NoLog => out.write_str("there are no commands to remove"),
            Self::NoTimes => out.write_str(
                "there are no timestamps in the log, because it was written with \
                 aof-timestamp-enabled no",
            ),
            Self::NothingLeft(time) => write!(
                out,
                "nothing would be left: the first timestamp is {time} ({})",
                date_text(*time)
            ),
            Self::BaseLater(path, time) => write!(
                out,
                "the snapshot in {} was written after the requested time: {time} ({})",
                path.display(),
                date_text(*time)
            ),
            Self::Doubtful(enclosed) => write!(
                out,
                "{}. Run without --yes to decide yourself",
                enclosed_text(enclosed)
            ),
            Self::Changed(path) => write!(
                out,
                "the length of {} changed during the check; stop the server that writes to it first",
                path.display()
            ),
            Self::Manifest(path, why) => write!(out, "{}: {why}", path.display()),
            Self::Io(doing, path, error) => {
                write!(out, "cannot {doing} {}: {error}", path.display())
            }
        }
    }
}

impl std::error::Error for RepairError {}

/// A planned truncation that has passed all safety checks.
#[derive(Debug)]
struct Plan<'c> {
    file: &'c FileReport,
    to: u64,
    why: String,
    doubt: Option<EnclosedCommands>,
}

/// Truncates a log as requested, if that is allowed and the user agrees. Questions are written to `talk`, and
/// answers read from `answers`.
pub(crate) fn repair(
    checked: &Checked,
    request: CutRequest,
    consent: Consent,
    answers: &mut dyn BufRead,
    talk: &mut dyn Write,
) -> Result<Outcome, RepairError> {
    let plan = match request {
        CutRequest::Tail => tail_plan(checked)?,
        CutRequest::Later(until) => time_plan(checked, until)?,
    };
    let Some(plan) = plan else {
        return Ok(Outcome::Nothing);
    };
    if plan.file.role == Role::Alone {
        refuse_before_others(&plan.file.path)?;
    }
    if let (Some(doubt), Consent::Given) = (plan.doubt, consent) {
        return Err(RepairError::Doubtful(doubt));
    }
    let said = explain(&plan, talk).and_then(|()| match consent {
        Consent::Given => Ok(true),
        Consent::Ask => ask(answers, talk),
    });
    match said {
        Ok(true) => cut(&plan).map(Outcome::Done),
        Ok(false) => Ok(Outcome::Declined),
        Err(error) => Err(RepairError::Io("ask about", plan.file.path.clone(), error)),
    }
}

fn damage(file: &FileReport) -> RepairError {
    RepairError::Damage(file.path.clone(), file.verdict.to_string())
}

/// Fails if one of the files is unreadable, or has damage other than an incomplete end.
fn refuse_damage(files: &[FileReport]) -> Result<(), RepairError> {
    let is_wrong =
        |file: &&FileReport| matches!(file.verdict, Verdict::Damaged(_) | Verdict::Unreadable(_));
    files
        .iter()
        .find(is_wrong)
        .map_or(Ok(()), |file| Err(damage(file)))
}

/// Plans the removal of the log's incomplete end. It is allowed only if all other files are intact.
fn tail_plan(checked: &Checked) -> Result<Option<Plan<'_>>, RepairError> {
    if checked.status() == Status::Whole {
        return Ok(None);
    }

    refuse_damage(&checked.files)?;
    for file in &checked.files {
        if let Verdict::Torn { tail, enclosed } = &file.verdict {
            return Ok(tail.cut().map(|to| Plan {
                file,
                to,
                why: file.verdict.to_string(),
                doubt: *enclosed,
            }));
        }
    }
    let first = checked
        .files
        .iter()
        .find(|file| file.verdict.status() != Status::Whole);
    first.map_or(Ok(None), |file| Err(damage(file)))
}

/// Plans the removal of all commands after the time `until`. It is allowed only if they are all in the last file and
/// everything before them is intact. Damage after the cut does not matter, as it is removed too.
fn time_plan(checked: &Checked, until: i64) -> Result<Option<Plan<'_>>, RepairError> {
    let logs = || checked.files.iter().filter_map(|file| file.log.as_ref());
    let found = checked.files.iter().position(|file| {
        let later = file.log.as_ref().and_then(|log| log.later);
        later.is_some()
    });
    let before = &checked.files[..found.unwrap_or(checked.files.len())];

    refuse_damage(before)?;
    let Some((index, later)) = found.zip(logs().find_map(|log| log.later)) else {
        return match logs().map(|log| log.timestamps).sum::<u64>() {
            _ if logs().next().is_none() => Err(RepairError::NoLog),
            0 => Err(RepairError::NoTimes),
            _ => Ok(None),
        };
    };
    let file = &checked.files[index];
    if index + 1 < checked.files.len() {
        let manifest = checked.files[0].path.clone();
        return Err(RepairError::NotLast(file.path.clone(), manifest));
    }
    for file in &checked.files[..=index] {
        let written = file
            .snapshot
            .as_ref()
            .and_then(|snapshot| snapshot.aux("ctime"));
        let written = written.and_then(|text| str::from_utf8(text).ok()?.parse::<i64>().ok());
        if let Some(written) = written.filter(|written| *written > until) {
            return Err(RepairError::BaseLater(file.path.clone(), written));
        }
    }
    let has_before = before
        .iter()
        .any(|file| file.bytes > 0 && file.role != Role::Manifest);
    if later.cut == 0 && !has_before {
        return Err(RepairError::NothingLeft(later.time));
    }
    let why = format!(
        "what follows was written at {} ({})",
        later.time,
        date_text(later.time)
    );
    Ok(Some(Plan {
        file,
        to: later.cut,
        why,
        doubt: None,
    }))
}

/// Fails if a manifest in the same folder lists the file at `path` and further files after it.
fn refuse_before_others(path: &Path) -> Result<(), RepairError> {
    let folder = folder::folder_of(path);
    let Some(name) = path.file_name().and_then(|name| name.to_str()) else {
        return Ok(());
    };
    let failed = |why| RepairError::Manifest(folder.to_owned(), why);
    for manifest in folder::manifests_in(folder).map_err(failed)? {
        let manifest = folder.join(manifest);
        let text = folder::read_manifest(&manifest);
        let text = text.map_err(|why| RepairError::Manifest(manifest.clone(), why))?;
        let listed = Manifest::parse(&text).unwrap_or_default();
        let names: Vec<&str> = listed.loaded().map(|file| file.name.as_str()).collect();
        let place = names.iter().position(|known| *known == name);
        if place.is_some_and(|place| place + 1 < names.len()) {
            return Err(RepairError::NotLast(path.to_owned(), manifest));
        }
    }
    Ok(())
}

/// Prints what will be removed.
fn explain(plan: &Plan<'_>, talk: &mut dyn Write) -> io::Result<()> {
    let (path, len) = (plan.file.path.display(), plan.file.bytes);
    let removed = plural(len - plan.to, "byte");
    writeln!(talk, "{path}: {}", plan.why)?;
    if let Some(doubt) = &plan.doubt {
        writeln!(talk, "WARNING: {}", enclosed_text(doubt))?;
    }
    writeln!(talk, "To be removed: {removed}, from byte {} on:", plan.to)?;
    for line in first_words(&plan.file.path, plan.to)? {
        writeln!(talk, "  {line}")?;
    }
    writeln!(
        talk,
        "{path} will have {} bytes instead of {}.",
        grouped(plan.to),
        grouped(len)
    )
}

/// Asks whether to continue. Only an answer that starts with `y` means yes.
fn ask(answers: &mut dyn BufRead, talk: &mut dyn Write) -> io::Result<bool> {
    write!(talk, "Continue? [y/N]: ")?;
    talk.flush()?;
    let mut answer = Vec::new();
    answers.read_until(b'\n', &mut answer)?;
    Ok(answer
        .first()
        .is_some_and(|first| first.eq_ignore_ascii_case(&b'y')))
}

fn cut(plan: &Plan<'_>) -> Result<Cut, RepairError> {
    let path = &plan.file.path;
    let failed = |doing| move |error| RepairError::Io(doing, path.clone(), error);
    let file = OpenOptions::new().write(true).open(path);
    let file = file.map_err(failed("open"))?;
    let len = file.metadata().map_err(failed("look at"))?.len();
    if len != plan.file.bytes {
        return Err(RepairError::Changed(path.clone()));
    }
    file.set_len(plan.to).map_err(failed("cut"))?;
    file.sync_all().map_err(failed("sync"))?;
    Ok(Cut {
        path: path.clone(),
        len,
        to: plan.to,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_answer_with_y_continues() {
        let cases: [(&[u8], bool); 7] = [
            (b"y\n", true),
            (b"Yes\n", true),
            (b"y", true),
            (b"n\n", false),
            (b"\n", false),
            (b"", false),
            (b" y\n", false),
        ];
        for (mut answer, expected) in cases {
            let shown = answer.escape_ascii().to_string();
            let mut talk = Vec::new();
            assert_eq!(ask(&mut answer, &mut talk).unwrap(), expected, "{shown}");
            assert_eq!(talk, b"Continue? [y/N]: ");
        }
    }
}
