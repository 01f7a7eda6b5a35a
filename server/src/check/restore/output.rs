//! Builds the directory of a server from the files of a history.

use super::history::{Chain, Goal, History, Plan};
use super::read::{Flush, FlushFinder, Input, damaged, expect_same_file, open};
use crate::checkpoint;
use crate::folder::{PRIVATE_FOLDER, folder_of};
use crate::repair::io_error;
use crate::report::Damage;
use anyhow::{Result, bail};
use dovetail_aof::history::Base;
use dovetail_aof::{AofItem, Manifest, ManifestEntry, names};
use dovetail_config::{Persistence, Tiered};
use std::fmt::Display;
use std::fs::{self, DirBuilder, File, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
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

/// Creates `target`, and returns the first flush in the restored second. After an error, nothing remains.
pub(super) fn write(
    history: &History,
    plan: &Plan<'_>,
    goal: &Goal,
    target: &Path,
    allows_loss: bool,
) -> Result<Option<Flush>> {
    let Chain { base, segments, .. } = plan.chain;
    let parent = folder_of(target);
    let root = tempfile::Builder::new()
        .prefix("temp-restore-")
        .permissions(Permissions::from_mode(PRIVATE_FOLDER))
        .tempdir_in(parent)
        .map_err(failed("write to", parent))?;
    let defaults = Persistence::default();
    let prefix = defaults.appendfilename.to_string();
    let folder = root.path().join(defaults.appenddirname.to_string());
    create_folder(&folder)?;

    // With the old numbers, a server could mistake the result for the AOF of the timeline, and continue that.
    let seqs = history.catalog.segments.iter().map(|segment| segment.seq);
    let base_seqs = history.catalog.bases.iter().map(|base| base.seq);
    let first_seq = seqs
        .chain(base_seqs)
        .fold(base.seq, u64::max)
        .saturating_add(1);
    let lens = segments.iter().map(|segment| segment.len);
    let mut input = Input::new(&history.folder, lens.chain([base.len]));

    let base_name = names::base(&prefix, first_seq, base.format);
    let base_path = folder.join(&base_name);
    input.verify_base(base, history.catalog.cold_files_of(base))?;
    link_or_copy(history, base, base.len, &base_path)?;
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
    let mut ending = Ending::default();
    for (seq, segments) in (first_seq..=u64::MAX).zip(plan.chain.files()) {
        let name = names::incr(&prefix, seq);
        let path = folder.join(&name);
        let copy = File::create_new(&path).map_err(failed("create", &path))?;
        let file = manifest.incrs.len();
        input.read_log(segments, copy, |item, len| {
            ending.note(item, Cut { file, len }, goal)
        })?;
        manifest.incrs.push(ManifestEntry::new(name, seq));
    }
    if let Some(cut) = ending.cut.filter(|_| !goal.is_latest) {
        cut.apply(&folder, &mut manifest)?;
    }
    for entry in &manifest.incrs {
        sync(&folder.join(&entry.name))?;
    }

    let path = folder.join(names::manifest(&prefix));
    fs::write(&path, manifest.to_bytes()).map_err(failed("write", &path))?;
    sync(&path)?;
    sync(&folder)?;
    sync(root.path())?;
    fs::rename(root.path(), target).map_err(failed("create", target))?;
    sync(parent)?;
    Ok(ending.flush)
}

fn write_store(history: &History, base: &Base, store: &Path) -> Result<()> {
    create_folder(store)?;
    for cold in history.catalog.cold_files_of(base) {
        link_or_copy(history, cold, cold.len, &store.join(&cold.name))?;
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

/// Finds the end of the goal's second in the log.
#[derive(Debug, Default)]
struct Ending {
    finder: FlushFinder,
    /// The first flush in that second.
    flush: Option<Flush>,
    /// Where the later writes begin, if there are any.
    cut: Option<Cut>,
}

impl Ending {
    #[inline]
    fn note(&mut self, item: AofItem<'_>, before: Cut, goal: &Goal) {
        match item {
            AofItem::Timestamp(second) if second > goal.second => {
                self.cut = self.cut.or(Some(before))
            }
            // Any later time before this one came from a clock that was ahead.
            AofItem::Timestamp(_) => self.cut = None,
            _ => {}
        }
        if let Some(flush) = self.finder.pass(item)
            && flush.second == goal.second
        {
            self.flush.get_or_insert(flush);
        }
    }
}

/// A place in the new AOF: after `len` bytes of the incremental file with the index `file`.
#[derive(Clone, Copy, Debug)]
struct Cut {
    file: usize,
    len: u64,
}

impl Cut {
    /// Removes everything after this place.
    fn apply(self, folder: &Path, manifest: &mut Manifest) -> Result<()> {
        for later in manifest.incrs.split_off(self.file + 1) {
            let path = folder.join(later.name);
            fs::remove_file(&path).map_err(failed("remove", &path))?;
        }

        let path = folder.join(&manifest.incrs[self.file].name);
        let file = File::options().write(true).open(&path);
        file.and_then(|file| file.set_len(self.len))
            .map_err(failed("truncate", &path))
    }
}

fn create_folder(path: &Path) -> Result<()> {
    let created = DirBuilder::new().mode(PRIVATE_FOLDER).create(path);
    created.map_err(failed("create", path))
}

fn link_or_copy(history: &History, name: &impl Display, len: u64, path: &Path) -> Result<()> {
    let mut file = open(&history.folder, name, len)?;
    let source = history.folder.join(name.to_string());
    if fs::hard_link(&source, path).is_ok() {
        expect_same_file(name, &file, path)?;
    } else {
        let copied = File::create_new(path).and_then(|mut copy| io::copy(&mut file, &mut copy));
        copied.map_err(failed("copy", &source))?;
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
