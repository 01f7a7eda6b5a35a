//! The directory `set-aside`, which has at most two copies of the dataset: the newest, and the largest of the others.
//!
//! ```text
//! set-aside/dump-1767435000123-20000-keys/dump.rdb    a copy: its time in unix milliseconds, and its number of keys
//! set-aside/dump-1767435000123-20000-keys.txt         why it was made
//! ```
//!
//! Invariants:
//! - The note ends in `.unfinished` until the copy is durable, and again while it is being removed.
//! - An older copy is removed only after a newer one is durable, or for lack of space. Files with other names are never touched.

use crate::persistence::backup::COLD_FOLDER;
use crate::persistence::{folder, replace_text, with_file};
use dovetail_config::Config;
use dovetail_seam::disk::{Access, Disk, DiskResult, Open, Sync};
use dovetail_seam::persistence::{SharedDisk, unfinished_stem};
use std::path::{Path, PathBuf};

const FOLDER: &str = "set-aside";
const COMPLETE: &str = ".txt";
const UNFINISHED: &str = ".unfinished";
const COPIED_BLOCK_BYTES: usize = 1 << 20;

/// Identifies a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct CopyName {
    pub(super) unix_ms: u64,
    pub(super) keys: u64,
}

/// The copies of one server.
pub(super) struct Shelf {
    disk: SharedDisk,
    /// The server's `dir`.
    dir: PathBuf,
    /// The beginning of each name. It comes from `dbfilename`, because servers may share their `dir`.
    owner: String,
    /// `appenddirname`.
    aof_folder: String,
}

impl Shelf {
    pub(super) fn new(disk: SharedDisk, config: &Config) -> Self {
        let snapshot = config.persistence.dbfilename.to_text();
        let stem = snapshot.strip_suffix(".rdb").unwrap_or(&snapshot);
        Self {
            disk,
            dir: folder(config),
            owner: unfinished_stem(stem).to_owned(),
            aof_folder: config.persistence.appenddirname.to_text(),
        }
    }

    pub(super) fn root(&self) -> PathBuf {
        self.dir.join(FOLDER)
    }

    pub(super) fn text_of(&self, name: CopyName) -> String {
        format!("{}-{}-{}-keys", self.owner, name.unix_ms, name.keys)
    }

    pub(super) fn path_of(&self, name: CopyName) -> PathBuf {
        self.root().join(self.text_of(name))
    }

    fn note_of(&self, name: CopyName, suffix: &str) -> PathBuf {
        self.root().join(self.text_of(name) + suffix)
    }

    /// The directories that the files of a copy can be in, the innermost first.
    fn folders_of(&self, name: CopyName) -> [PathBuf; 3] {
        let path = self.path_of(name);
        [path.join(&self.aof_folder), path.join(COLD_FOLDER), path]
    }

    /// The copies whose notes end with `suffix`.
    fn noted(&self, suffix: &str) -> DiskResult<Vec<CopyName>> {
        let parse = |file: &String| {
            let rest = file.strip_prefix(&self.owner)?.strip_prefix('-')?;
            let numbers = rest.strip_suffix(suffix)?.strip_suffix("-keys")?;
            let (unix_ms, keys) = numbers.split_once('-')?;
            Some(CopyName {
                unix_ms: unix_ms.parse().ok()?,
                keys: keys.parse().ok()?,
            })
        };

        let files = self.disk.borrow_mut().file_names(&self.root())?;
        Ok(files.iter().filter_map(parse).collect())
    }

    /// The complete copies, except for those whose directories an operator has removed.
    pub(super) fn copies(&self) -> DiskResult<Vec<CopyName>> {
        let mut copies = Vec::new();
        for name in self.noted(COMPLETE)? {
            if !self.files_of(name)?.is_empty() {
                copies.push(name);
            }
        }
        Ok(copies)
    }

    /// The paths of all files of a copy.
    fn files_of(&self, name: CopyName) -> DiskResult<Vec<PathBuf>> {
        let mut paths = Vec::new();
        for folder in self.folders_of(name) {
            let names = self.disk.borrow_mut().file_names(&folder)?;
            paths.extend(names.iter().map(|file| folder.join(file)));
        }
        Ok(paths)
    }

    /// The space that removing a copy would free. A file that has another name, such as the live snapshot, frees none.
    pub(super) fn own_bytes(&self, name: CopyName) -> DiskResult<u64> {
        let mut bytes = 0;
        for path in self.files_of(name)? {
            let disk = &mut *self.disk.borrow_mut();
            if !disk.is_linked(&path) {
                bytes += with_file(disk, &path, Open::Read, |disk, file| disk.len(file))?;
            }
        }
        Ok(bytes)
    }

    /// Removes a complete copy, and waits until its space is free.
    pub(super) fn remove_now(&self, name: CopyName) -> DiskResult<()> {
        // A full disk may refuse even a new name. The copy must go all the same.
        let note = match self.rename_note(name, COMPLETE, UNFINISHED) {
            Ok(()) => UNFINISHED,
            Err(_) => COMPLETE,
        };
        for path in self.files_of(name)? {
            self.disk.borrow_mut().remove(&path)?;
        }
        self.remove_copy(name, note)
    }

    /// Removes what earlier attempts have left, and writes the note of a new copy.
    pub(super) fn begin_copy(&self, name: CopyName, reason: &str) -> DiskResult<()> {
        self.disk.borrow_mut().make_folder(&self.root())?;
        self.disk.borrow_mut().sync_folder(&self.dir)?;
        self.remove_unfinished()?;

        let text = format!(
            "{reason}.\nA replica has set its data aside in the directory {}, from which a server can start.\n",
            self.text_of(name)
        );
        let note = self.note_of(name, UNFINISHED);
        replace_text(&mut *self.disk.borrow_mut(), &note, &text)
    }

    /// Gives the file `snapshot` a second name in the copy. On a file system without hard links, the event loop copies it.
    pub(super) fn add_snapshot(&self, name: CopyName, snapshot: &Path) -> DiskResult<()> {
        let disk = &mut *self.disk.borrow_mut();
        let path = self.path_of(name);
        disk.make_folder(&path)?;

        let target = path.join(snapshot.file_name().unwrap_or_default());
        disk.link(snapshot, &target)
            .or_else(|_| copy_file(disk, snapshot, &target))
    }

    /// Makes a copy durable whose directory has all its files.
    pub(super) fn finish_copy(&self, name: CopyName) -> DiskResult<()> {
        self.disk.borrow_mut().sync_folder(&self.path_of(name))?;
        self.disk.borrow_mut().sync_folder(&self.root())?;
        self.rename_note(name, UNFINISHED, COMPLETE)
    }

    /// Removes the copies that the `newest` one displaces, and tells `report` of each.
    pub(super) fn remove_displaced_by(
        &self,
        newest: CopyName,
        mut report: impl FnMut(CopyName),
    ) -> DiskResult<()> {
        let mut older = self.copies()?;
        older.retain(|copy| *copy != newest);
        let largest = older.iter().max_by_key(|copy| (copy.keys, copy.unix_ms));
        for name in self.noted(COMPLETE)? {
            if name == newest || Some(&name) == largest {
                continue;
            }
            // Of a copy that an operator has removed, only the note is left.
            if older.contains(&name) {
                report(name);
            }
            self.rename_note(name, COMPLETE, UNFINISHED)?;
        }
        self.remove_unfinished()
    }

    fn rename_note(&self, name: CopyName, from: &str, to: &str) -> DiskResult<()> {
        let mut disk = self.disk.borrow_mut();
        disk.rename(&self.note_of(name, from), &self.note_of(name, to))?;
        disk.sync_folder(&self.root())
    }

    /// Removes the copies that are not complete.
    pub(super) fn remove_unfinished(&self) -> DiskResult<()> {
        for name in self.noted(UNFINISHED)? {
            self.remove_copy(name, UNFINISHED)?;
        }
        Ok(())
    }

    /// Removes a copy whose note ends with `suffix`. Its space is freed in the background.
    fn remove_copy(&self, name: CopyName, suffix: &str) -> DiskResult<()> {
        for path in self.files_of(name)? {
            self.disk.borrow_mut().start_removal(&path);
        }

        let mut disk = self.disk.borrow_mut();
        for folder in self.folders_of(name) {
            // Most copies have only some of these directories.
            drop(disk.remove_folder(&folder));
        }
        disk.remove(&self.note_of(name, suffix))
    }
}

/// Copies the file `from` durably.
fn copy_file(disk: &mut dyn Disk, from: &Path, to: &Path) -> DiskResult<()> {
    let target = disk.open_with(to, Open::Create, Access::Like(from))?;
    let copied = with_file(disk, from, Open::Read, |disk, source| {
        let (mut offset, mut block) = (0, vec![0; COPIED_BLOCK_BYTES]);
        while let len @ 1.. = disk.read(source, offset, &mut block)? {
            offset += disk.write(target, &block[..len])? as u64;
        }
        disk.sync(target, Sync::Data)
    });
    disk.close(target);
    copied
}
