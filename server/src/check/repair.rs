//! Truncates AOFs: decides what may be removed, asks the user, and truncates the file.

use super::folder;
use super::log::EnclosedCommands;
use super::preview::first_words;
use super::report::{Checked, Damage, FileReport, Role, Status, Verdict};
use super::salvage::{replace_file, unshare};
use super::text_report::{date_text, enclosed_text, grouped, plural, seconds_of};
use anyhow::{Error, Result, anyhow, bail};
use dovetail_aof::Manifest;
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::persistence::verify_backup_file;
use dovetail_seam::disk::{Claim, Disk as _};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::persistence::{PersistError, keep_cut_off};
use std::fs::{self, OpenOptions};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

/// The part of an AOF that the user wants to remove.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CutRequest {
    /// An incomplete end of the AOF, as a crash leaves it.
    Tail,
    /// All commands after this time, in unix seconds.
    Later(i64),
    /// The first damaged write and all later ones. They are kept in other files.
    Damaged,
}

/// A file that was truncated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cut {
    pub(crate) path: PathBuf,
    /// The old length.
    pub(crate) len: u64,
    /// The new length.
    pub(crate) to: u64,
    /// The later files of the AOF, which were deleted.
    pub(crate) removed: Vec<PathBuf>,
    /// The copies of all removed bytes, if the request keeps them.
    pub(crate) kept: Vec<PathBuf>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Nothing,
    Done(Cut),
    Declined,
}

/// A planned truncation that has passed all safety checks.
#[derive(Debug)]
struct Plan<'c> {
    file: &'c FileReport,
    to: u64,
    why: String,
    doubt: Option<EnclosedCommands>,
    /// The files that follow `file` in the manifest. They are removed.
    later_files: &'c [FileReport],
}

impl Plan<'_> {
    /// Whether it removes only preallocated space.
    fn is_lossless(&self) -> bool {
        self.file.data_after(self.to) == 0 && self.later_files.is_empty()
    }
}

/// Truncates an AOF as requested, if that is allowed and the user agrees. `has_agreed` is the option `--yes`; without it,
/// a question is written to `talk`, and the answer is read from standard input. An error says why nothing was cut.
pub(crate) fn repair(
    checked: &Checked,
    request: CutRequest,
    has_agreed: bool,
    talk: &mut dyn Write,
) -> Result<Outcome> {
    let plan = match request {
        CutRequest::Tail => tail_plan(checked)?,
        CutRequest::Later(until) => time_plan(checked, until)?,
        CutRequest::Damaged => damage_plan(checked)?,
    };
    let Some(plan) = plan else {
        return Ok(Outcome::Nothing);
    };

    let path = &plan.file.path;
    let folder = folder::folder_of(path);
    let listing = folder::manifest_listing(path);
    let listing = listing.map_err(|why| anyhow!("{}: {why}", folder.display()))?;

    // A file given without its manifest may be followed by others, and must then not be cut.
    if plan.file.role == Role::Alone
        && let Some((manifest, listed)) = &listing
        && listed
            .loaded()
            .last()
            .is_some_and(|last| !path.ends_with(&last.name))
    {
        return Err(not_last(path, manifest));
    }
    // Complete commands inside the torn record cast doubt on the cut, so `--yes` is not enough.
    if has_agreed && let Some(doubt) = &plan.doubt {
        bail!(
            "{}. Run without --yes to decide yourself",
            enclosed_text(doubt)
        );
    }

    // The claim lasts until the cut is done.
    let mut disk = SystemDisk::new();
    let name = listing
        .as_ref()
        .and_then(|(manifest, _)| folder::aof_name(manifest));
    if let Err(error) = disk.claim_folder(folder, name.map_or(Claim::Shared, Claim::of_aof))
        && error.kind() == ErrorKind::Locked
    {
        bail!("a running server uses {}; stop it first", folder.display());
    }

    let failed = |error| io_error("ask about", &plan.file.path, &error);
    explain(&plan, talk).map_err(failed)?;
    if has_agreed || plan.is_lossless() || ask(&mut io::stdin().lock(), talk).map_err(failed)? {
        let kept = match request {
            CutRequest::Damaged => keep_removed(&mut disk, &plan)?,
            CutRequest::Tail | CutRequest::Later(_) => Vec::new(),
        };
        cut(&plan, checked, kept).map(Outcome::Done)
    } else {
        Ok(Outcome::Declined)
    }
}

fn damage(file: &FileReport) -> Error {
    let path = file.path.display();
    let verdict = &file.verdict;
    match verdict {
        Verdict::Unusable | Verdict::Unreadable(_) => anyhow!("{path} is {verdict}"),
        _ => anyhow!("{path} has other damage than a torn tail: {verdict}"),
    }
}

fn not_last(path: &Path, manifest: &Path) -> Error {
    let path = path.display();
    let manifest = manifest.display();
    anyhow!(
        "{path} is not the last file that {manifest} lists, and the files after it depend on all of its commands"
    )
}

/// The error for a failed system call. `doing` names the action, such as `open`.
pub(crate) fn io_error(doing: &str, path: &Path, error: &io::Error) -> Error {
    anyhow!("cannot {doing} {}: {error}", path.display())
}

/// Unix seconds, and the same time as a date.
fn time_text(unix_secs: i64) -> String {
    format!("{unix_secs} ({})", date_text(unix_secs))
}

/// Fails if one of the files is unreadable, or has damage other than an incomplete end.
fn refuse_damage(files: &[FileReport]) -> Result<()> {
    let is_wrong =
        |file: &&FileReport| matches!(file.verdict, Verdict::Damaged(_) | Verdict::Unreadable(_));
    let wrong = files.iter().find(is_wrong);
    wrong.map_or(Ok(()), |file| Err(damage(file)))
}

/// Plans the removal of the AOF's incomplete end, and of preallocated space. It is allowed only if all other files are intact.
fn tail_plan(checked: &Checked) -> Result<Option<Plan<'_>>> {
    refuse_damage(&checked.files)?;
    for file in &checked.files {
        if let Verdict::Torn { tail, enclosed } = &file.verdict {
            return Ok(tail.cut().map(|to| Plan {
                file,
                to,
                why: file.verdict.to_string(),
                doubt: *enclosed,
                later_files: &[],
            }));
        }
    }

    // Other servers may load what ours refuses, so no verdict keeps the preallocated space.
    if let Some(file) = checked.files.iter().find(|it| it.preallocated.is_some()) {
        return Ok(Some(Plan {
            file,
            to: file.bytes,
            why: "it ends with preallocated space".to_owned(),
            doubt: None,
            later_files: &[],
        }));
    }

    let mut files = checked.files.iter();
    let first = files.find(|file| file.verdict.status() != Status::Whole);
    first.map_or(Ok(None), |file| Err(damage(file)))
}

/// Plans the removal of the first damaged write and all later ones. Without one, it removes an incomplete end.
fn damage_plan(checked: &Checked) -> Result<Option<Plan<'_>>> {
    for (index, file) in checked.files.iter().enumerate() {
        let to = match (&file.verdict, &file.log) {
            (Verdict::Damaged(Damage::Write(PersistError::DamagedWrite(_, bytes))), _) => {
                bytes.start
            }
            (
                Verdict::Damaged(Damage::Log(_) | Damage::TornInMiddle(_)) | Verdict::Torn { .. },
                Some(log),
            ) => log.whole_to,
            // A check of cold values needs options that the server's message does not have.
            (Verdict::Damaged(Damage::Cold(_)), _) => continue,
            (Verdict::Damaged(_), _) => return Err(damage(file)),
            _ => continue,
        };
        return Ok(Some(Plan {
            file,
            to,
            why: "it is intact only up to the following write".to_owned(),
            doubt: None,
            later_files: &checked.files[index + 1..],
        }));
    }
    Ok(None)
}

/// Copies all bytes that `plan` removes. Returns the paths of the copies.
fn keep_removed(disk: &mut SystemDisk, plan: &Plan<'_>) -> Result<Vec<PathBuf>> {
    let later = plan.later_files.iter().map(|file| (file, 0));
    let parts = [(plan.file, plan.to)].into_iter().chain(later);
    parts
        .filter(|(file, from)| file.data_after(*from) > 0)
        .map(|(file, from)| {
            keep_cut_off(disk, &file.path, from..file.data_after(0))
                .map_err(|error| anyhow!("cannot keep the removed bytes: {error}"))
        })
        .collect()
}

/// Plans the removal of all commands after the time `until`. It is allowed only if everything before them is intact.
/// Damage after the cut does not matter, as it is removed too.
fn time_plan(checked: &Checked, until: i64) -> Result<Option<Plan<'_>>> {
    let logs = || checked.files.iter().filter_map(|file| file.log.as_ref());
    // `later` is the first timestamp after `until`, with the offset at which to cut.
    let mut files = checked.files.iter().enumerate();
    let found = files.find_map(|(index, file)| Some((index, file.log.as_ref()?.later?)));

    let Some((index, later)) = found else {
        refuse_damage(&checked.files)?;
        if logs().next().is_none() {
            bail!("there are no commands to remove");
        }
        refuse_later_snapshot(&checked.files, until)?;
        if logs().all(|log| log.timestamps == 0) {
            bail!(
                "there are no timestamps in the log, because it was written with aof-timestamp-enabled no"
            );
        }
        return Ok(None);
    };
    let before = &checked.files[..index];
    refuse_damage(before)?;

    let file = &checked.files[index];
    refuse_later_snapshot(&checked.files[..=index], until)?;

    let time = time_text(later.time);
    let has_data = |file: &FileReport| file.bytes > 0 && file.role != Role::Manifest;
    // A base of commands has one timestamp, that of its rewrite. No part of it is an earlier state of the data.
    let times = file.log.as_ref().and_then(|log| log.time_range);
    let is_later_base = file.role == Role::Base
        && file.snapshot.is_none()
        && times.is_some_and(|(first, _)| first > until);
    if is_later_base || later.cut == 0 && !before.iter().any(has_data) {
        bail!("nothing would be left: the first timestamp is {time}");
    }
    let why = format!("what follows was written at {time}");
    Ok(Some(Plan {
        file,
        to: later.cut,
        why,
        doubt: None,
        later_files: &checked.files[index + 1..],
    }))
}

/// Fails if one of `files` has a snapshot that was written after the time `until`.
fn refuse_later_snapshot(files: &[FileReport], until: i64) -> Result<()> {
    for file in files {
        if let Some(snapshot) = &file.snapshot
            && let Some(written) = snapshot.aux("ctime").and_then(seconds_of)
            && written > until
        {
            let path = file.path.display();
            let time = time_text(written);
            bail!("the snapshot in {path} was written after the requested time: {time}");
        }
    }
    Ok(())
}

/// Prints what will be removed.
fn explain(plan: &Plan<'_>, talk: &mut dyn Write) -> io::Result<()> {
    let path = plan.file.path.display();
    writeln!(talk, "{path}: {}", plan.why)?;
    if let Some(doubt) = &plan.doubt {
        writeln!(talk, "WARNING: {}", enclosed_text(doubt))?;
    }
    if !plan.is_lossless() {
        let len = plan.file.data_after(plan.to);
        let removed = plural(len, "byte");
        writeln!(talk, "To be removed: {removed}, from byte {} on:", plan.to)?;
        for line in first_words(&plan.file.path, plan.to, len)? {
            writeln!(talk, "  {line}")?;
        }
    }
    for later in plan.later_files {
        let bytes = plural(later.bytes, "byte");
        writeln!(talk, "To be removed: {}, {bytes}", later.path.display())?;
    }
    let new = grouped(plan.to);
    let old = grouped(plan.file.size());
    writeln!(talk, "{path} will have {new} bytes instead of {old}.")
}

/// Asks whether to continue. Only an answer that starts with `y` means yes.
pub(crate) fn ask(answers: &mut dyn BufRead, talk: &mut dyn Write) -> io::Result<bool> {
    write!(talk, "Continue? [y/N]: ")?;
    talk.flush()?;
    let mut answer = Vec::new();
    answers.read_until(b'\n', &mut answer)?;
    Ok(matches!(answer.first(), Some(b'y' | b'Y')))
}

/// Removes the later files, and then truncates the file. A crash between any two steps leaves a valid AOF.
fn cut(plan: &Plan<'_>, checked: &Checked, kept: Vec<PathBuf>) -> Result<Cut> {
    let path = &plan.file.path;
    let failed = |doing| move |error| io_error(doing, path, &error);
    refuse_change(plan.file)?;
    plan.later_files.iter().try_for_each(refuse_change)?;

    unshare(path).map_err(failed("copy"))?;
    let file = OpenOptions::new().write(true).open(path);
    let file = file.map_err(failed("open"))?;
    if !plan.later_files.is_empty() {
        remove_later_files(plan, &checked.files[0].path)?;
    }

    super::backup::shorten_checksum(path, plan.to)?;
    file.set_len(plan.to).map_err(failed("cut"))?;
    file.sync_all().map_err(failed("sync"))?;
    let removed = plan.later_files.iter().map(|file| file.path.clone());
    Ok(Cut {
        path: path.clone(),
        len: plan.file.size(),
        to: plan.to,
        removed: removed.collect(),
        kept,
    })
}

/// Fails if the length of a file has changed since the check.
fn refuse_change(file: &FileReport) -> Result<()> {
    if fs::metadata(&file.path).is_ok_and(|now| now.len() != file.size()) {
        let path = file.path.display();
        bail!(
            "the length of {path} changed during the check; stop the server that writes to it first"
        );
    }
    Ok(())
}

/// Makes the file of the plan the last one in `manifest`, and deletes those after it.
fn remove_later_files(plan: &Plan<'_>, manifest: &Path) -> Result<()> {
    let text = folder::read_manifest(manifest);
    let text = text.map_err(|why| anyhow!("{}: {why}", manifest.display()))?;
    let mut listed = Manifest::parse(&text)?;
    let is_later = |name: &str| plan.later_files.iter().any(|it| it.path.ends_with(name));
    listed.incrs.retain(|entry| !is_later(&entry.name));

    let last = listed.incrs.last_mut().or(listed.base.as_mut());
    let Some(last) = last.filter(|last| plan.file.path.ends_with(&last.name)) else {
        bail!("the manifest changed during the check; stop the server that writes to it first");
    };
    verify_backup_file(&SystemDisk::new(), &plan.file.path, last)?;
    last.end_offset = None;
    // A server refuses a file that is shorter than the manifest says. In a backup, the length changes with the checksum.
    if !last.has_checksum() {
        last.bytes = None;
    }
    let replaced = replace_file(manifest, |file| file.write_all(&listed.to_bytes()));
    replaced.map_err(|error| io_error("rewrite", manifest, &error))?;

    for file in plan.later_files.iter().filter(|file| file.path.exists()) {
        fs::remove_file(&file.path).map_err(|error| io_error("remove", &file.path, &error))?;
    }
    Ok(())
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
