//! The directory of the AOF: its files, and the manifest that lists the ones to load.
//!
//! **Invariant:** the manifest lists a file only after the file and its name are durable. A file is
//! removed only after a manifest without it is durable. So a crash always leaves a manifest that can be
//! loaded.
//! An empty manifest means that a new AOF was about to start: other files in the directory are leftovers.
//! Files without any manifest are different: they are an AOF whose manifest was lost, so loading fails.

use super::backup;
use super::files::Files;
use super::retention::{KeptFiles, Retention};
use dovetail_aof::footer::DataEnd;
use dovetail_aof::names::{self, BaseFormat, FileKind as Kind};
use dovetail_aof::{Manifest, ManifestEntry};
use dovetail_seam::backup::LastBackup;
use dovetail_seam::disk::{Access, Claim, DiskResult, FileId, Open, create_replacement};
use dovetail_seam::error::ErrorKind;
use dovetail_seam::persistence::{
    BacklogFile, FileRole, Format, PersistError, PersistResult, Save, SaveKind, Settings,
    StoredFile,
};
use std::path::{Path, PathBuf};

/// Largest manifest that is read; one with a thousand files is far smaller.
const MANIFEST_BYTES_MAX: usize = 1 << 20;
/// The text of a manifest without files.
const EMPTY_MANIFEST: &[u8] = b"# This log has not begun.\n";
/// The longest text that describes the last hot backup: two numbers, a space and a newline.
const LAST_BACKUP_BYTES_MAX: usize = 42;

/// The result of replacing the manifest.
#[derive(Debug)]
#[must_use]
pub(super) struct Committed {
    /// The result of the directory sync after the rename. After an error, a power loss may bring the old manifest back.
    pub(super) synced: DiskResult<()>,
}

/// Which incremental AOF file stays in the manifest after a rewrite. The new base file replaces all others.
#[derive(Clone, Copy, Debug)]
pub(super) enum KeptIncrement {
    /// No incremental file stays, because `appendonly` is off.
    None,
    /// The last incremental file that the manifest lists.
    Last,
    /// The temporary incremental file, which then gets its final name.
    Temporary,
}

/// The result of adding a new base file to the manifest.
#[derive(Debug)]
pub(super) struct InstalledBase {
    pub(super) len: u64,
    /// The new path of the temporary incremental file, if that file was renamed.
    pub(super) renamed_increment: Option<PathBuf>,
    pub(super) manifest: Committed,
}

/// The AOF directory (`appenddirname`) and its manifest.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    files: Files,
    /// The parent directory, where snapshots and unfinished files are.
    pub(super) dir: PathBuf,
    path: PathBuf,
    /// The name of this directory (`appenddirname`).
    name: String,
    /// The beginning of the names of its files (`appendfilename`).
    prefix: String,
    manifest: Manifest,
    has_manifest: bool,
    retention: Retention,
    /// The replaced files that have left the manifest, and are still needed.
    kept: KeptFiles,
    last_backup: Option<LastBackup>,
}

impl Folder {
    pub(super) fn new(files: Files, settings: &Settings) -> Self {
        Self {
            files,
            dir: settings.dir.clone(),
            path: settings.dir.join(&settings.aof_folder),
            name: settings.aof_folder.clone(),
            prefix: settings.log.clone(),
            manifest: Manifest::default(),
            has_manifest: false,
            retention: Retention {
                keeps_all: settings.keeps_replaced_files,
                ..Retention::default()
            },
            kept: KeptFiles::default(),
            last_backup: None,
        }
    }

    /// Opens the AOF that the manifest at `path` lists, in any directory.
    pub(super) fn of_manifest(
        files: Files,
        settings: &Settings,
        path: &Path,
    ) -> PersistResult<Self> {
        let mut folder = Self::new(files, settings);
        folder.path = path.with_file_name("");
        folder.manifest = folder.read(path)?;
        Ok(folder)
    }

    /// The manifest, as last read or written.
    pub(super) const fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// The path of the file `name` in this directory.
    pub(super) fn at(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    /// The path of the base file, if the manifest lists one.
    pub(super) fn base_file(&self) -> Option<PathBuf> {
        self.manifest.base.as_ref().map(|base| self.at(&base.name))
    }

    fn manifest_path(&self) -> PathBuf {
        self.at(&names::manifest(&self.prefix))
    }

    /// The path of the temporary incremental file. No manifest lists it until a new base file is installed.
    pub(super) fn temporary_increment(&self) -> PathBuf {
        self.at(&names::incr_temporary(&self.prefix))
    }

    /// The path of the last incremental file, if the manifest lists one.
    pub(super) fn last_increment(&self) -> Option<PathBuf> {
        self.manifest.incrs.last().map(|last| self.at(&last.name))
    }

    /// Keeps other servers from this AOF, if its directory exists and can be locked. This comes before any change to it.
    pub(super) fn claim(&self) -> PersistResult<()> {
        let claim = Claim::of_aof(&self.prefix);
        let claimed = self.files.disk().claim_folder(&self.path, claim);
        match claimed {
            Err(error)
                if error.cause.errno == libc::ENOENT || error.kind() == ErrorKind::Unsupported =>
            {
                Ok(())
            }
            Err(error) if error.kind() == ErrorKind::Locked => {
                Err(PersistError::InUse(self.path.clone()))
            }
            claimed => Ok(claimed?),
        }
    }

    /// Ends the claim of a server that only had to change the directory once.
    pub(super) fn release(&self) {
        drop(self.files.disk().claim_folder(&self.path, Claim::Shared));
    }

    /// Lets the handle `writer` leave footers in the incremental files. Returns their key, which the manifest must have.
    pub(super) fn allow_footers(&self, writer: &Files) -> Option<u64> {
        let known = self.manifest.footer_key;
        writer.disk().allow_footers(known).or(known)
    }

    /// Makes the next manifest have this key for footers.
    pub(super) const fn set_footer_key(&mut self, key: Option<u64>) {
        self.manifest.footer_key = key;
    }

    /// The end of the data in the file at `path`, if it has a footer.
    pub(super) fn data_end(&self, path: &Path) -> DiskResult<Option<DataEnd>> {
        self.files.data_end(path, self.manifest.footer_key)
    }

    /// The length of the file at `path` without preallocated space; `None` if it does not exist.
    fn data_len(&self, path: &Path) -> DiskResult<Option<u64>> {
        let Some(size) = self.files.len_of(path)? else {
            return Ok(None);
        };
        let end = self.data_end(path)?;
        Ok(Some(end.map_or(size, |end| end.later.end)))
    }

    /// Reads the manifest. AOF files without a manifest are an error.
    pub(super) fn load(&mut self) -> PersistResult<()> {
        let found = self.files.names(&self.path)?;
        self.kept = KeptFiles::find(&self.path, &self.prefix, &found);
        if found.contains(&names::last_backup(&self.prefix)) {
            self.last_backup = self.read_last_backup();
        }

        let name = names::manifest(&self.prefix);
        if found.contains(&name) {
            self.manifest = self.read(&self.at(&name))?;
            self.has_manifest = true;
            return Ok(());
        }
        let orphans = found
            .into_iter()
            .filter(|name| is_data(names::file_kind(&self.prefix, name)));
        if let Some(name) = orphans.min() {
            return Err(PersistError::NoManifest(self.path.clone(), name));
        }
        self.manifest = Manifest::default();
        self.has_manifest = false;
        Ok(())
    }

    fn read(&self, path: &Path) -> PersistResult<Manifest> {
        let text = self.files.read_start(path, MANIFEST_BYTES_MAX + 1)?;
        let unusable = |flaw| PersistError::Manifest(path.to_path_buf(), flaw);
        if text.len() > MANIFEST_BYTES_MAX {
            let flaw = format!("it is longer than {MANIFEST_BYTES_MAX} bytes");
            return Err(unusable(flaw));
        }
        let manifest = Manifest::parse(&text).map_err(|error| unusable(error.to_string()))?;
        if manifest.is_empty() && text != EMPTY_MANIFEST {
            // Refuse an empty manifest that this server did not write: the directory may still hold AOF data.
            return Err(unusable("it names no file".to_owned()));
        }
        // A rewrite replaces a base too, and one flipped bit turns `type i` into `type h`. The start would delete that file.
        let is_increment = |file: &ManifestEntry| file.name.ends_with(".incr.aof");
        if let [file] = &*manifest.history
            && is_increment(file)
            && !self.retention.keeps_all
        {
            return Err(unusable(format!(
                "no rewrite seems to have replaced {}. To load that file, change its type from h to i. If the base has its \
                 writes, remove its line",
                file.name
            )));
        }
        Ok(manifest)
    }

    /// If the AOF is a hot backup, reads the files for which the manifest has a checksum. Fails if one is damaged.
    pub(super) fn verify_checksums(&self) -> PersistResult<()> {
        let mut listed = self.manifest.loaded();
        listed.try_for_each(|file| backup::verify(&self.files, &self.at(&file.name), file))
    }

    pub(super) const fn last_backup(&self) -> Option<LastBackup> {
        self.last_backup
    }

    /// Remembers a complete backup, also for the next start.
    pub(super) fn record_backup(&mut self, backup: LastBackup) {
        self.last_backup = Some(backup);
        let path = self.at(&names::last_backup(&self.prefix));
        let text = format!("{} {}\n", backup.unix_secs, backup.bytes);
        // A clone of this directory may share the old file. Only INFO needs the new one, so a failure is no error.
        self.files.discard(&path);
        let manifest = self.manifest_path();
        drop(self.files.make_like(&path, &manifest, text.as_bytes()));
    }

    /// `None` if the file is unreadable, or a crash has left it incomplete.
    fn read_last_backup(&self) -> Option<LastBackup> {
        let path = self.at(&names::last_backup(&self.prefix));
        let text = self.files.read_start(&path, LAST_BACKUP_BYTES_MAX).ok()?;
        let line = str::from_utf8(&text).ok()?.strip_suffix('\n')?;
        let (unix_secs, bytes) = line.split_once(' ')?;
        Some(LastBackup {
            unix_secs: unix_secs.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }

    /// Whether an AOF exists, that is, whether the manifest lists any file to load.
    pub(super) fn has_aof(&self) -> bool {
        self.manifest.loaded().next().is_some()
    }

    /// Returns the AOF files in loading order, the base file first. Fails if one is missing or too short.
    pub(super) fn stored_files(&self) -> PersistResult<Vec<StoredFile>> {
        let all = self.entries_to_load();
        all.map(|(file, role)| {
            let path = self.at(&file.name);
            let Some(len) = self.data_len(&path)? else {
                return Err(PersistError::Missing(path));
            };
            if let Some(bytes) = file.bytes.filter(|bytes| len < *bytes) {
                return Err(PersistError::Truncated(path, bytes));
            }
            let name = file.name.clone();
            Ok(StoredFile {
                path,
                name,
                role,
                len,
            })
        })
        .collect()
    }

    /// Like [`Self::stored_files`], but returns what is left of an AOF with missing or truncated files.
    pub(super) fn remaining_files(&self) -> PersistResult<Vec<StoredFile>> {
        let mut remaining = Vec::new();
        for (file, role) in self.entries_to_load() {
            let path = self.at(&file.name);
            if let Some(len) = self.data_len(&path)? {
                let name = file.name.clone();
                remaining.push(StoredFile {
                    path,
                    name,
                    role,
                    len,
                });
            }
        }
        Ok(remaining)
    }

    /// The files of a copy of this AOF: those to load, any others with data, and last the manifest.
    pub(super) fn names_to_keep(&self) -> DiskResult<Vec<String>> {
        let mut kept = self.files.names(&self.path)?;
        kept.retain(|name| {
            let is_listed = self.manifest.loaded().any(|file| file.name == *name);
            is_listed || is_data(names::file_kind(&self.prefix, name))
        });
        kept.push(names::manifest(&self.prefix));
        Ok(kept)
    }

    /// The single-file AOF of Redis 6 or older that [`Self::adopt_single_file_aof`] would move into this directory.
    pub(super) fn single_file_aof(&self) -> DiskResult<Option<StoredFile>> {
        if self.has_aof() || !self.files.names(&self.dir)?.contains(&self.prefix) {
            return Ok(None);
        }
        let path = self.dir.join(&self.prefix);
        Ok(Some(StoredFile {
            len: self.files.len(&path)?,
            path,
            name: self.prefix.clone(),
            role: FileRole::Base,
        }))
    }

    fn entries_to_load(&self) -> impl Iterator<Item = (&ManifestEntry, FileRole)> {
        let base = self.manifest.base.iter().map(|file| (file, FileRole::Base));
        let incrs = self.manifest.incrs.iter();
        base.chain(incrs.map(|file| (file, FileRole::Increment)))
    }

    /// Moves a single-file AOF of Redis 6 or older into this directory and lists it as the base. Returns
    /// its old path. Called only if the directory has no AOF.
    pub(super) fn adopt_single_file_aof(&mut self) -> PersistResult<Option<PathBuf>> {
        let old = self.dir.join(&self.prefix);
        let new = self.at(&self.prefix);
        let is_there = self.files.names(&self.dir)?.contains(&self.prefix);
        // The last process may have died after moving the file and before writing the manifest.
        let is_moved = self.files.names(&self.path)?.contains(&self.prefix);

        match (is_there, is_moved) {
            (false, false) => return Ok(None),
            (true, true) => {
                let name = self.prefix.clone();
                return Err(PersistError::NoManifest(self.path.clone(), name));
            }
            (true, false) => {
                self.files.sync_file(&old)?;
                self.make()?;
                self.files.rename(&old, &new)?;
            }
            (false, true) => {}
        }

        // The move must be durable before the manifest names the file.
        self.sync_names()?;
        self.files.sync_folder(&self.dir)?;
        let manifest = Manifest {
            base: Some(ManifestEntry::new(self.prefix.clone(), 1)),
            ..Manifest::default()
        };
        self.commit(manifest)?.synced?;
        Ok(Some(old))
    }

    /// Finishes an interrupted upgrade of a single-file AOF: Redis writes the manifest first, and then moves the
    /// file into this directory. Returns the file's old path if this call has moved it.
    pub(super) fn finish_adoption(&mut self) -> PersistResult<Option<PathBuf>> {
        let is_lone = self.manifest.incrs.is_empty();
        let base = self.manifest.base.as_ref().filter(|_| is_lone);
        if base.is_none_or(|base| base.name != self.prefix) {
            return Ok(None);
        }
        let old = self.dir.join(&self.prefix);
        let new = self.at(&self.prefix);
        if self.files.len_of(&new)?.is_some() || self.files.len_of(&old)?.is_none() {
            return Ok(None);
        }
        self.files.sync_file(&old)?;
        self.files.rename(&old, &new)?;
        self.sync_names()?;
        self.files.sync_folder(&self.dir)?;
        Ok(Some(old))
    }

    /// Creates the directory if needed, and claims it.
    pub(super) fn create(&self) -> PersistResult<()> {
        self.files.disk().make_folder(&self.path)?;
        self.claim()
    }

    /// Like [`Self::create`], and makes all file names durable: a killed process may not have synced them.
    pub(super) fn make(&self) -> PersistResult<()> {
        self.create()?;
        self.files.sync_folder(&self.dir)?;
        Ok(self.sync_names()?)
    }

    /// Makes the file names in this directory durable.
    pub(super) fn sync_names(&self) -> DiskResult<()> {
        self.files.sync_folder(&self.path)
    }

    /// Replaces the manifest. The files that it lists must be durable already. After an error, the old manifest is still
    /// in place.
    pub(super) fn commit(&mut self, manifest: Manifest) -> DiskResult<Committed> {
        let path = self.manifest_path();
        let temporary = self.at(&names::manifest_temporary(&self.prefix));
        let text = if manifest.is_empty() {
            EMPTY_MANIFEST.to_vec()
        } else {
            manifest.to_bytes()
        };
        self.files.make_like(&temporary, &path, &text)?;
        let renamed = self.files.rename(&temporary, &path);
        renamed.inspect_err(|_| self.files.discard(&temporary))?;
        self.manifest = manifest;
        self.has_manifest = true;
        let synced = self.sync_names();
        Ok(Committed { synced })
    }

    /// Writes an empty manifest if there is none. Without it, the next start would mistake the files of an
    /// unfinished AOF for an AOF whose manifest was lost.
    pub(super) fn ensure_manifest(&mut self) -> PersistResult<()> {
        if self.has_manifest {
            return Ok(());
        }
        Ok(self.commit(self.manifest.clone())?.synced?)
    }

    /// Returns the manifest entry for the next incremental file, with a name that is not in use.
    pub(super) fn next_incr(&self) -> DiskResult<ManifestEntry> {
        let listed = self.manifest.next_incr(&self.prefix);
        self.skip_used_names(listed, |seq| names::incr(&self.prefix, seq))
    }

    /// Creates an incremental file through the handle `writer`. It gets the mode of the last one that `manifest` lists.
    pub(super) fn create_increment(
        &self,
        writer: &Files,
        manifest: &Manifest,
        path: &Path,
    ) -> DiskResult<FileId> {
        let disk = &mut **writer.disk();
        match (manifest.incrs.last(), &manifest.base) {
            (Some(last), _) => {
                create_replacement(disk, path, Open::CreateNew, &self.at(&last.name))
            }
            // A base may be read-only, so the file gets only its readers.
            (None, Some(base)) => {
                disk.open_with(path, Open::CreateNew, Access::Like(&self.at(&base.name)))
            }
            (None, None) => disk.open(path, Open::CreateNew),
        }
    }

    /// Returns the manifest entry for the next base file, with a name that is not in use.
    pub(super) fn next_base(&self, format: Format) -> DiskResult<ManifestEntry> {
        let format = match format {
            Format::Rdb => BaseFormat::Rdb,
            Format::Commands => BaseFormat::Commands,
            Format::Checkpoint => BaseFormat::Checkpoint,
        };
        let listed = self.manifest.next_base(&self.prefix, format);
        self.skip_used_names(listed, |seq| names::base(&self.prefix, seq, format))
    }

    /// The file names for writing a new base. These files are in the parent directory, which may be more open than this
    /// one, so they are private until they move in.
    pub(super) fn base_save(&self, settings: &Settings) -> Save {
        let dir = &self.dir;
        let folder = &self.name;
        let log = &self.prefix;
        let pid = settings.pid;
        Save {
            purpose: SaveKind::Base,
            format: settings.base_format,
            temporary: dir.join(names::rewrite_temporary(folder, log, pid)),
            target: dir.join(names::rewrite_done(folder, log, pid)),
            sync_bytes: settings.base_sync_bytes,
            is_private: true,
        }
    }

    /// Lists the finished base file in the manifest in place of the older files, and removes those unless
    /// they are retained. After an error, the new base file is removed and the older files stay listed.
    pub(super) fn install_base(
        &mut self,
        save: &Save,
        kept: KeptIncrement,
    ) -> PersistResult<InstalledBase> {
        let moved = self.move_base_in(save);
        let (base, len) = moved.inspect_err(|_| self.discard_base(save))?;
        let path = self.at(&base.name);
        let listed = self.list_base(base, kept);
        let (manifest, renamed_increment) = listed.inspect_err(|_| self.files.discard(&path))?;
        // If the new manifest is not durable, a power loss may bring back one that lists the old files.
        if manifest.synced.is_ok() {
            self.remove_replaced_files();
            self.trim_kept_files();
        }
        Ok(InstalledBase {
            len,
            renamed_increment,
            manifest,
        })
    }

    /// Removes a finished base that cannot be installed.
    pub(super) fn discard_base(&self, save: &Save) {
        self.files.discard(&save.target);
    }

    /// Gives a finished base its final name. Returns its entry for the manifest, and its length.
    fn move_base_in(&mut self, save: &Save) -> PersistResult<(ManifestEntry, u64)> {
        let Some(len) = self.files.len_of(&save.target)? else {
            return Err(PersistError::Missing(save.target.clone()));
        };
        self.ensure_manifest()?;
        let base = self.next_base(save.format)?;
        let path = self.at(&base.name);
        self.files.rename(&save.target, &path)?;

        let replaced = self.base_file().or_else(|| self.last_increment());
        let model = replaced.unwrap_or_else(|| self.manifest_path());
        self.files.disk().copy_mode(&model, &path);
        Ok((base, len))
    }

    /// Syncs the name of `base`, and adds it to the manifest. Also returns the new path of a temporary incremental
    /// file.
    fn list_base(
        &mut self,
        base: ManifestEntry,
        kept: KeptIncrement,
    ) -> DiskResult<(Committed, Option<PathBuf>)> {
        self.sync_names()?;
        self.files.sync_folder(&self.dir)?;

        let mut manifest = self.manifest.clone();
        // Incremental files before this sequence number move to the history; `u64::MAX` is all.
        let first_kept = match (kept, manifest.incrs.last()) {
            (KeptIncrement::Last, Some(last)) => last.seq,
            _ => u64::MAX,
        };
        manifest.replace_base(base, first_kept);
        manifest.is_own = true;

        if !matches!(kept, KeptIncrement::Temporary) {
            return Ok((self.commit(manifest)?, None));
        }

        // The temporary incremental file gets its final name, and is listed after the base.
        let incr = self.next_incr()?;
        let from = self.temporary_increment();
        let to = self.at(&incr.name);
        self.files.rename(&from, &to)?;
        manifest.incrs.push(incr);
        match self.sync_names().and_then(|()| self.commit(manifest)) {
            Ok(committed) => Ok((committed, Some(to))),
            Err(error) => {
                // Undo the rename. If that fails too, the next attempt just starts a new incremental file.
                let _ignored = self.files.rename(&to, &from);
                Err(error)
            }
        }
    }

    /// Raises the sequence number until the name is unused: an unlisted file may still await removal.
    fn skip_used_names(
        &self,
        mut listed: ManifestEntry,
        name: impl Fn(u64) -> String,
    ) -> DiskResult<ManifestEntry> {
        let present = self.files.names(&self.path)?;
        while present.contains(&listed.name) {
            listed.seq += 1;
            listed.name = name(listed.seq);
        }
        Ok(listed)
    }

    /// Removes the files that a rewrite has replaced from the disk and the manifest, unless they are retained. A
    /// failure is ignored: the next rewrite or start tries again.
    pub(super) fn remove_replaced_files(&mut self) {
        if self.retention.keeps_all || self.manifest.history.is_empty() {
            return;
        }
        for file in self.manifest.history.clone() {
            if self.manifest.loaded().any(|kept| kept.name == file.name) {
                continue;
            }
            let path = self.at(&file.name);
            let is_kept = self.is_increment(&file)
                && self.retention.wants(file.seq)
                && self.kept.keep(&self.files, &self.prefix, &path, file.seq);
            if !is_kept {
                self.files.start_removal(&path);
            }
        }

        let manifest = Manifest {
            history: Vec::new(),
            ..self.manifest.clone()
        };
        // If this fails, the manifest still names the removed files, which is harmless.
        drop(self.commit(manifest));
    }

    fn is_increment(&self, file: &ManifestEntry) -> bool {
        matches!(
            names::file_kind(&self.prefix, &file.name),
            Some(Kind::Incr(_))
        )
    }

    /// Sets who needs replaced files from now on. At first, only the operator can.
    pub(super) const fn set_retention(&mut self, retention: Retention) {
        self.retention = retention;
    }

    /// Whether any replaced files are kept outside the manifest.
    pub(super) fn has_kept_files(&self) -> bool {
        !self.kept.files().is_empty()
    }

    /// Removes the kept files that nobody needs any more.
    pub(super) fn trim_kept_files(&mut self) {
        self.kept.trim(&self.files, self.retention);
    }

    /// Whether a kept file exceeds the limit, although the later files and `aof_bytes` of changes in the AOF reach it.
    pub(super) fn has_spare_backlog(&self, aof_bytes: u64) -> bool {
        self.kept.has_spare_file(aof_bytes)
    }

    /// Removes the kept file that exceeds the limit.
    pub(super) fn remove_spare_backlog(&mut self) {
        self.kept.remove_spare_file(&self.files);
    }

    /// All incremental files, replaced or not, oldest first.
    pub(super) fn backlog_files(&self) -> Vec<BacklogFile> {
        let history = self.manifest.history.iter();
        let history = history.filter(|file| self.is_increment(file));
        let listed = history.chain(&self.manifest.incrs).map(|file| BacklogFile {
            seq: file.seq,
            path: self.at(&file.name),
        });

        let mut files = self.kept.files().to_vec();
        files.extend(listed);
        files.sort_by_key(|file| file.seq);
        files
    }

    /// Removes the leftovers of a killed process: unfinished files, and replaced ones unless
    /// they are retained. Other unlisted files stay, because they may be data of the user.
    pub(super) fn remove_leftovers(&self) {
        let base_seq = self.manifest.base.as_ref().map_or(0, |file| file.seq);
        let incr_seq = self.manifest.incrs.last().map_or(0, |file| file.seq);
        let is_listed = |name: &str| {
            let mut listed = self.manifest.loaded().chain(&self.manifest.history);
            listed.any(|file| file.name == name)
        };
        let is_empty = |name: &str| matches!(self.files.len_of(&self.at(name)), Ok(Some(0)));

        for name in self.files.names(&self.path).unwrap_or_default() {
            let part = names::file_kind(&self.prefix, &name);
            let is_leftover = match part {
                // Remove the temporary file at once, not in the background: its name will be used again.
                Some(Kind::Temporary) => {
                    self.files.discard(&self.at(&name));
                    continue;
                }
                _ if is_listed(&name) => false,
                // The manifest lists no files, so base and incremental files are left from an AOF that never
                // started.
                _ if !self.has_aof() => is_data(part),
                // The next base is from an unfinished rewrite; lower numbers were replaced.
                Some(Kind::Base(seq)) => {
                    seq == base_seq + 1 || (seq < base_seq && !self.retention.keeps_all)
                }
                Some(Kind::Incr(seq)) if seq < incr_seq => !self.retention.keeps_all,
                // An unlisted later file is removed only if it has no data.
                Some(Kind::Incr(_)) => is_empty(&name),
                Some(Kind::Manifest) | None => false,
            };
            if is_leftover {
                self.files.start_removal(&self.at(&name));
            }
        }
    }

    /// Removes the unfinished base files that ended processes have left. `own` is the id of this process.
    pub(super) fn remove_leftover_rewrites(&self, own: u32) {
        self.files.remove_leftovers(&self.dir, own, &|name| {
            names::rewriting_process(&self.name, &self.prefix, name)
        });
    }
}

/// Whether a file of this kind holds data: a base file or an incremental file.
const fn is_data(part: Option<Kind>) -> bool {
    matches!(part, Some(Kind::Base(_) | Kind::Incr(_)))
}
