//! Builds the directory of a server from the files of a history.

use super::history::{Chain, Goal, History, Plan};
use super::read::{Flush, FlushFinder, Input, damaged};
use crate::checkpoint;
use crate::folder::folder_of;
use crate::log::Position;
use crate::repair::io_error;
use crate::report::Damage;
use crate::text_report::date_text;
use anyhow::{Result, bail};
use dovetail_aof::history::Base;
use dovetail_aof::{AofItem, Manifest, ManifestEntry, names};
use dovetail_config::{Persistence, Tiered};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Fails unless `target` is a new name outside of the directory `history`.
pub(super) fn refuse_target(target: &Path, history: &Path) -> Result<()> {
    let shown = target.display();
    if target.symlink_metadata().is_ok() {
        bail!("{shown} exists already, and is not replaced. Name a new directory");
    }
    let resolve = |path: &Path| path.canonicalize().map_err(failed("find", path));
    if resolve(folder_of(target))?.starts_with(resolve(history)?) {
        bail!("{shown} is inside the history. Name a directory outside of it");
    }
    Ok(())
}

/// Creates `target`, and returns the flushes that it has left out. After an error, nothing remains.
pub(super) fn write(
    history: &History,
    plan: &Plan<'_>,
    goal: &Goal,
    target: &Path,
    allows_loss: bool,
) -> Result<Vec<Flush>> {
    let Chain { base, segments } = plan.chain;
    let parent = folder_of(target);
    let root = tempfile::TempDir::with_prefix_in("temp-restore-", parent)
        .map_err(failed("write to", parent))?;
    let defaults = Persistence::default();
    let prefix = defaults.appendfilename.to_string();
    let folder = root.path().join(defaults.appenddirname.to_string());
    fs::create_dir(&folder).map_err(failed("create", &folder))?;

    // With the old numbers, a server could mistake the result for the AOF of the timeline, and continue that.
    let seqs = history.catalog.segments.iter().map(|segment| segment.seq);
    let first_seq = seqs.fold(base.seq, u64::max).saturating_add(1);
    let lens = segments.iter().map(|segment| segment.len);
    let mut input = Input::new(&history.folder, lens.chain([base.len]));

    let base_name = names::base(&prefix, first_seq, base.format);
    let base_path = folder.join(&base_name);
    input.verify_base(base, history.catalog.cold_files_of(base))?;
    link_or_copy(&history.folder.join(base.to_string()), &base_path)?;
    if plan.chain.is_checkpoint() {
        let store = root.path().join(Tiered::default().dir.to_string());
        write_store(history, base, &store)?;
        if !allows_loss {
            verify_store(base, &base_path, &store)?;
        }
    }

    let mut manifest = Manifest {
        base: Some(ManifestEntry::new(base_name, first_seq)),
        ..Manifest::default()
    };
    let mut left_out = Vec::new();
    for (seq, segments) in (first_seq..=u64::MAX).zip(plan.chain.files()) {
        let name = names::incr(&prefix, seq);
        let path = folder.join(&name);
        let file = File::create_new(&path).map_err(failed("create", &path))?;
        let mut edits = Edits::default();
        input.read_log(segments, &file, |item, at| edits.note(item, at, goal))?;
        edits.apply(&file).map_err(failed("write", &path))?;

        manifest.incrs.push(ManifestEntry::new(name, seq));
        left_out.extend(edits.flushes);
        if edits.cut.is_some() {
            break;
        }
    }
    if let Some(second) = goal.without_flush
        && left_out.is_empty()
    {
        let time = date_text(second);
        bail!(
            "timeline {} has no flush at {time}. `--restore HISTORY` lists the flushes",
            base.timeline
        );
    }

    let path = folder.join(names::manifest(&prefix));
    fs::write(&path, manifest.to_bytes()).map_err(failed("write", &path))?;
    sync(&path)?;
    sync(&folder)?;
    sync(root.path())?;
    fs::rename(root.path(), target).map_err(failed("create", target))?;
    sync(parent)?;
    Ok(left_out)
}

fn write_store(history: &History, base: &Base, store: &Path) -> Result<()> {
    fs::create_dir(store).map_err(failed("create", store))?;
    for cold in history.catalog.cold_files_of(base) {
        link_or_copy(
            &history.folder.join(cold.to_string()),
            &store.join(&cold.name),
        )?;
    }
    sync(store)
}

/// Reads every cold value. Their files have no checksum in their names, and a starting server does not read them.
fn verify_store(base: &Base, checkpoint: &Path, store: &Path) -> Result<()> {
    let values = checkpoint::verify(checkpoint, Some(store)).map_err(|why| damaged(base, why))?;
    if values.is_damaged() {
        let damage = Damage::Cold(values.damaged_keys.len());
        let advice = "To use the rest, add --allow-loss, and run --fix on the result";
        return Err(damaged(base, format!("{damage}. {advice}")));
    }
    Ok(())
}

/// The changes that the copy of an incremental file needs.
#[derive(Debug, Default)]
struct Edits {
    finder: FlushFinder,
    /// The flushes to leave out.
    flushes: Vec<Flush>,
    /// The offsets of the checksum lines after them. Checksums are chained, so none of these would match.
    checksum_lines: Vec<u64>,
    /// The length of the file without the writes after the goal, if it has any.
    cut: Option<u64>,
}

impl Edits {
    #[inline]
    fn note(&mut self, item: AofItem<'_>, at: Position, goal: &Goal) {
        if self.cut.is_some() {
            return;
        }
        match item {
            AofItem::Timestamp(second) if second > goal.second && !goal.is_latest => {
                self.cut = Some(at.cut)
            }
            AofItem::Verified(_) if !self.flushes.is_empty() => self.checksum_lines.push(at.start),
            _ => {
                if let Some(flush) = self.finder.pass(item)
                    && goal.without_flush == Some(flush.second)
                {
                    self.flushes.push(flush);
                }
            }
        }
    }

    /// Edits and syncs the file. What is left out becomes an annotation of the same length, which servers ignore.
    fn apply(&self, file: &File) -> io::Result<()> {
        for Flush { bytes, .. } in &self.flushes {
            let width = bytes.clone().count() - "\r\n".len();
            let annotation = format!("{:width$}\r\n", "#flush left out");
            file.write_all_at(annotation.as_bytes(), bytes.start)?;
        }
        for start in &self.checksum_lines {
            file.write_all_at(b"#--", *start)?;
        }
        if let Some(len) = self.cut {
            file.set_len(len)?;
        }
        file.sync_all()
    }
}

fn link_or_copy(source: &Path, path: &Path) -> Result<()> {
    // Resolve it first: a hard link to a relative symbolic link would point elsewhere.
    let source = source.canonicalize().map_err(failed("find", source))?;
    if fs::hard_link(&source, path).is_err() {
        let copy = || io::copy(&mut File::open(&source)?, &mut File::create_new(path)?);
        copy().map_err(failed("copy", &source))?;
    }
    sync(path)
}

fn sync(path: &Path) -> Result<()> {
    let synced = File::open(path).and_then(|file| file.sync_all());
    synced.map_err(failed("sync", path))
}

fn failed(doing: &str, path: &Path) -> impl FnOnce(io::Error) -> anyhow::Error {
    move |error| io_error(doing, path, &error)
}
