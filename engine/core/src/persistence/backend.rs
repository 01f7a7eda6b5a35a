//! Selects the persistence backend (`persistence-backend`, `appendonly`), and switches to another one at run time.
//!
//! A switch between two backends that keep an AOF loses nothing: both get all changes until the new one has its base
//! file. The *marker*, a file in `dir`, names the backend whose AOF is complete. A restart loads that AOF, whatever the
//! configuration says, and then switches to the configured backend. Without such a switch there is no marker.

use super::copies::{Inspector, Tiering};
use super::state::{PersistenceState, folder};
use super::store::{Store, name_of};
use super::text_file::{read_text_if_present, remove_file, replace_text};
use dovetail_base::Now;
use dovetail_config::{BackendName, Config};
use dovetail_dataset::value::restore::Limits;
use dovetail_seam::disk::{Disk, DiskResult};
use dovetail_seam::persistence::{
    AofFailure, AofStart, Format, PersistError, PersistResult, PersistenceEntry, Progress, Save,
    SharedDisk, StoredFiles,
};
use std::path::{Path, PathBuf};

/// The backends among which `persistence-backend auto` chooses.
const SNAPSHOTS_ONLY: &str = "rdb";
const LOG: &str = "aof";
const LOG_ON_SNAPSHOT: &str = "hybrid";
/// The backend that shares the files of these two.
const LOG_ON_CHECKPOINT: &str = "checkpoint";

/// How the backend in use was selected, and the switch to another one.
#[derive(Debug)]
pub(super) struct BackendState {
    /// The directives that have selected the backend in use.
    selection: Selection,
    transition: Option<Transition>,
    /// The files to load, if the store for cold values has needed them before loading begins.
    found_at_start: Option<Result<StoredFiles, String>>,
    next_switch: Option<SwitchTime>,
}

/// When the server switches to the configured backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SwitchTime {
    /// When the dataset has been loaded from the backend that the marker names.
    AfterLoad,
    EndOfIteration,
}

impl BackendState {
    pub(super) fn new(config: &Config) -> Self {
        Self {
            selection: Selection::of(config),
            transition: None,
            found_at_start: None,
            next_switch: None,
        }
    }

    /// Whether an AOF is replacing another one, and still lacks its base file.
    pub(super) const fn is_in_transition(&self) -> bool {
        self.transition.is_some()
    }

    /// Whether the AOF that is being replaced still gets all changes.
    pub(super) const fn writes_old_aof(&self) -> bool {
        matches!(self.transition, Some(Transition { old: Some(_), .. }))
    }

    pub(super) const fn has_pending_switch(&self) -> bool {
        matches!(self.next_switch, Some(SwitchTime::EndOfIteration))
    }

    pub(super) const fn schedule_switch(&mut self) {
        self.next_switch = Some(SwitchTime::EndOfIteration);
    }

    pub(super) const fn on_scheduled_switch_begun(&mut self) {
        self.next_switch = None;
    }

    pub(super) fn on_loaded(&mut self) {
        if self.next_switch == Some(SwitchTime::AfterLoad) {
            self.schedule_switch();
        }
    }
}

/// The directives that select the backend.
#[derive(Clone, Debug)]
struct Selection {
    backend: BackendName,
    appendonly: bool,
    has_preamble: bool,
}

impl Selection {
    fn of(config: &Config) -> Self {
        Self {
            backend: config.persistence.backend.clone(),
            appendonly: config.persistence.appendonly,
            has_preamble: config.persistence.aof_use_rdb_preamble,
        }
    }

    /// Notes a change of `aof-use-rdb-preamble` that does not come from the choice of another backend.
    fn follow_preamble(&mut self, config: &Config) {
        if config.persistence.backend == self.backend {
            self.has_preamble = config.persistence.aof_use_rdb_preamble;
        }
    }
}

/// A switch from one AOF to another, until the new one has its base file.
#[derive(Debug)]
struct Transition {
    /// The backend that the marker names. `None` if its AOF is incomplete, so that writing it is of no use.
    old: Option<Store>,
    /// The snapshot that `old` has seen begin. Only the new backend learns of its end.
    snapshot: Option<Save>,
    marker: Marker,
}

/// The file that names the backend with the complete AOF.
#[derive(Debug)]
struct Marker {
    path: PathBuf,
}

impl Marker {
    fn of(config: &Config) -> Self {
        let dir = folder(config);
        let path = dir.join(format!("{}.backend", config.persistence.appendfilename));
        Self { path }
    }

    fn read(&self, disk: &mut dyn Disk) -> DiskResult<Option<String>> {
        let text = read_text_if_present(disk, &self.path)?;
        Ok(text.map(|text| text.trim().to_owned()))
    }

    /// Replaces the file atomically and durably.
    fn write(&self, disk: &mut dyn Disk, backend: &str) -> DiskResult<()> {
        replace_text(disk, &self.path, &format!("{backend}\n"))
    }

    fn remove(&self, disk: &mut dyn Disk) -> DiskResult<()> {
        remove_file(disk, &self.path)
    }
}

/// The backend that `config` selects. Only `auto` can find none, in an engine without a disk: it then stores nothing.
pub(super) fn selected(
    backends: &'static [PersistenceEntry],
    config: &Config,
) -> Option<&'static PersistenceEntry> {
    find(backends, selected_name(config))
}

/// The name of the backend that `config` selects.
pub(crate) fn selected_name(config: &Config) -> &str {
    match config.persistence.backend.as_str() {
        BackendName::AUTO if config.persistence.appendonly => built_in_aof_name(config),
        BackendName::AUTO => SNAPSHOTS_ONLY,
        name => name,
    }
}

/// The backend that `appendonly no` selects.
pub(super) fn without_aof(
    backends: &'static [PersistenceEntry],
) -> Option<&'static PersistenceEntry> {
    find(backends, SNAPSHOTS_ONLY)
}

/// Whether the backend with this `name` is one of those that share the AOF in `appenddirname`.
pub(super) fn has_built_in_aof(name: &str) -> bool {
    [LOG, LOG_ON_SNAPSHOT, LOG_ON_CHECKPOINT].contains(&name)
}

/// The backend that `appendonly yes` selects.
pub(super) fn built_in_aof(
    backends: &'static [PersistenceEntry],
    config: &Config,
) -> Option<&'static PersistenceEntry> {
    find(backends, built_in_aof_name(config))
}

const fn built_in_aof_name(config: &Config) -> &'static str {
    if config.persistence.aof_use_rdb_preamble {
        LOG_ON_SNAPSHOT
    } else {
        LOG
    }
}

/// The format of the AOF's base file.
pub(super) fn base_format(config: &Config) -> Format {
    match config.persistence.backend.as_str() {
        LOG_ON_CHECKPOINT => Format::Checkpoint,
        _ if config.persistence.aof_use_rdb_preamble => Format::Rdb,
        _ => Format::Commands,
    }
}

/// What the open backend of `entry` is once it has been told to write `base_format`. The built-in AOF backends share their
/// files and differ only in that format, so they turn into each other without a switch.
pub(super) fn entry_after(
    backends: &'static [PersistenceEntry],
    entry: &'static PersistenceEntry,
    base_format: Format,
) -> &'static PersistenceEntry {
    if !has_built_in_aof(entry.name) {
        return entry;
    }

    let name = match base_format {
        Format::Commands => LOG,
        Format::Rdb => LOG_ON_SNAPSHOT,
        Format::Checkpoint => LOG_ON_CHECKPOINT,
    };
    find(backends, name).unwrap_or(entry)
}

fn find(backends: &'static [PersistenceEntry], name: &str) -> Option<&'static PersistenceEntry> {
    backends.iter().find(|row| row.name == name)
}

/// Makes `appendonly` and `aof-use-rdb-preamble` say what the backend in `persistence-backend` does.
///
/// # Errors
/// When that would change a directive that `is_given`, with its name and the reason.
pub(super) fn follow_backend(
    backends: &'static [PersistenceEntry],
    disk: &SharedDisk,
    config: &mut Config,
    is_given: &dyn Fn(&str) -> bool,
) -> Result<(), (&'static str, String)> {
    if config.persistence.backend == BackendName::AUTO {
        // These two select the backend now, so a restart needs them.
        config.set_derived("appendonly", false);
        config.set_derived("aof-use-rdb-preamble", false);
        return Ok(());
    }

    let entry = selected(backends, config);
    let backend = name_of(entry);
    // The backend is opened only to ask it, so the process ID does not matter: pass 0.
    let keeps_aof = Store::open(entry, disk, config, 0).keeps_aof();
    let check = |directive: &'static str, implied: bool| {
        if !is_given(directive) {
            return Ok(());
        }
        let keyword = if implied { "yes" } else { "no" };
        let reason = format!(
            "persistence-backend {backend} means {directive} {keyword}. Choose another backend, or auto"
        );
        Err((directive, reason))
    };

    if config.persistence.appendonly != keeps_aof {
        check("appendonly", keeps_aof)?;
        config.persistence.appendonly = keeps_aof;
        // `appendonly no` needs its line where another directive makes `yes` the default.
        config.set_derived("appendonly", keeps_aof);
    }

    let has_preamble = backend == LOG_ON_SNAPSHOT;
    if [LOG, LOG_ON_SNAPSHOT].contains(&backend)
        && config.persistence.aof_use_rdb_preamble != has_preamble
    {
        check("aof-use-rdb-preamble", has_preamble)?;
        config.persistence.aof_use_rdb_preamble = has_preamble;
        config.set_derived("aof-use-rdb-preamble", true);
    }
    Ok(())
}

impl PersistenceState {
    /// Applies new settings, except those that select another backend: see [`Self::switch`].
    pub(crate) fn apply(&mut self, config: &Config) {
        self.backend.selection.follow_preamble(config);
        let (backends, pid) = (self.backends, self.pid);
        self.store.apply(backends, config, pid);
        if let Some(old) = self.old_backend() {
            old.apply(backends, config, pid);
        }
        self.update_restriction(config);
    }

    /// Whether the AOF is switched at the end of this iteration, because CONFIG SET could not do that at once. A load
    /// ends first.
    #[inline]
    pub(crate) const fn is_switch_scheduled(&self) -> bool {
        self.backend.has_pending_switch() && !self.is_loading() && !self.is_async_loading()
    }

    /// For CONFIG SET: makes `appendonly` and `aof-use-rdb-preamble` agree with `persistence-backend`.
    ///
    /// # Errors
    /// When a directive that `is_given` in the same command contradicts the backend, with its name and the reason.
    pub(crate) fn follow_backend(
        &self,
        config: &mut Config,
        is_given: &dyn Fn(&str) -> bool,
    ) -> Result<(), (&'static str, String)> {
        follow_backend(self.backends, &self.disk, config, is_given)
    }

    /// The files to load at the start: those of the backend that the marker names, or else of the configured one.
    ///
    /// # Errors
    /// When the files are damaged or cannot be read, this program lacks the backend that has written them, or newer files would be ignored.
    pub(super) fn stored_at_start(
        &mut self,
        limits: Limits,
        config: &Config,
    ) -> Result<StoredFiles, String> {
        let found = self.backend.found_at_start.take();
        found.unwrap_or_else(|| self.find_at_start(limits, Tiering::Off, config))
    }

    fn find_at_start(
        &mut self,
        limits: Limits,
        tiering: Tiering,
        config: &Config,
    ) -> Result<StoredFiles, String> {
        let inspector = Inspector::new(self.disk(), limits, config);
        if config.has_default_aof()
            && let Some(stored) = self.snapshot_before_default_aof(&inspector, tiering, config)?
        {
            return Ok(stored);
        }

        let note = if self.keeps_aof() {
            self.open_marked_backend(config)?
        } else {
            None
        };

        if note.is_some() {
            self.backend
                .next_switch
                .get_or_insert(SwitchTime::AfterLoad);
        }
        let mut stored = self.stored().map_err(|error| error.to_string())?;
        self.compare_copies(&stored.files, &inspector, tiering, config)?;
        stored.notes.extend(note);
        Ok(stored)
    }

    /// As [`Self::stored_at_start`], for a server with a store for cold values. Keeps the result for that method.
    pub(super) fn peek_stored_at_start(
        &mut self,
        limits: Limits,
        config: &Config,
    ) -> &Result<StoredFiles, String> {
        let stored = self.find_at_start(limits, Tiering::On, config);
        self.backend.found_at_start.insert(stored)
    }

    /// Removes the marker that an earlier AOF may have left.
    pub(super) fn remove_backend_marker(&self, config: &Config) -> DiskResult<()> {
        Marker::of(config).remove(&mut *self.disk.borrow_mut())
    }

    /// Opens the backend that the marker names, if that is not the present one. Returns a note for
    /// the server's log if the server must switch to the configured backend after loading.
    fn open_marked_backend(&mut self, config: &Config) -> Result<Option<String>, String> {
        let marker = Marker::of(config);
        let marked = marker.read(&mut *self.disk.borrow_mut());
        let marked = marked.map_err(|error| error.to_string())?;
        let Some(name) = marked.filter(|name| name != self.name()) else {
            return Ok(None);
        };
        let Some(entry) = find(self.backends, &name) else {
            return Err(format!(
                "the newest data are in the persistence backend '{name}', which this program does not \
                 have. To start with older data, remove {}",
                marker.path.display()
            ));
        };

        self.store = Store::open(Some(entry), &self.disk, config, self.pid);
        // The built-in AOF backends share their files, and turn into each other by their settings.
        self.apply(config);
        if !self.needs_switch(config) {
            return Ok(None);
        }

        self.backend.selection.backend = entry.name.into();
        Ok(Some(format!(
            "The newest data are in the persistence backend {name}: loading them, and then switching to {}",
            name_of(selected(self.backends, config))
        )))
    }

    /// Whether `config` selects another backend than the one in use.
    #[must_use]
    pub(super) fn needs_switch(&self, config: &Config) -> bool {
        config.persistence.appendonly != self.keeps_aof()
            || name_of(selected(self.backends, config)) != self.name()
    }

    /// Notes that the backend which `config` selects is in use.
    pub(super) fn confirm_selection(&mut self, config: &Config) {
        self.backend.selection = Selection::of(config);
    }

    /// After a failed switch: makes `config` select what it did at the last [`Self::confirm_selection`].
    pub(super) fn restore_selection(&mut self, config: &mut Config) {
        config.persistence.backend = self.backend.selection.backend.clone();
        config.persistence.appendonly = self.backend.selection.appendonly;
        config.persistence.aof_use_rdb_preamble = self.backend.selection.has_preamble;
        let followed = self.follow_backend(config, &|_| false);
        debug_assert!(followed.is_ok(), "no directive is given");
        self.apply(config);
    }

    /// Switches to the backend that `config` selects. `offset` is the current offset of the propagated changes. Returns
    /// the error of closing the old backend, if its AOF may lack changes.
    ///
    /// # Errors
    /// When the new files cannot be created. The old backend stays in use.
    pub(super) fn switch(
        &mut self,
        now: Now,
        offset: u64,
        config: &Config,
    ) -> PersistResult<Option<PersistError>> {
        if self.undo_switch(now, config) {
            return Ok(None);
        }

        // When one AOF replaces another, the old one stays open until the new one has its base
        // file.
        let had_aof = self.keeps_aof();
        let is_complete = !self.progress.needs_base && self.progress.failure.is_none();
        let keeps_old = had_aof
            && config.persistence.appendonly
            && is_complete
            && self.backend.transition.is_none();
        let lost = if keeps_old {
            None
        } else {
            self.store.close(now).err()
        };

        let mut next = self.begin_live(now, offset, config)?;
        // The marker names the backend that a restart must load.
        let marker = Marker::of(config);
        let marked = if keeps_old {
            marker.write(&mut *self.disk.borrow_mut(), self.name())
        } else if next.keeps_aof() && !had_aof {
            // An earlier AOF may have left a marker.
            marker.remove(&mut *self.disk.borrow_mut())
        } else {
            Ok(())
        };
        if let Err(error) = marked {
            let _unused = next.close(now);
            return Err(error.into());
        }

        if !next.keeps_aof() {
            let lost_by_old = self.close_old(now).err();
            self.backend.transition = None;
            self.schedule_snapshot_after_aof(config);
            self.install(next, now, config);
            if had_aof {
                self.release_aof_lock(config);
            }
            return Ok(lost.or(lost_by_old));
        }

        self.schedule.on_aof_begun();
        let old = std::mem::replace(&mut self.store, next);
        if had_aof && self.backend.transition.is_none() {
            self.backend.transition = Some(Transition {
                old: keeps_old.then_some(old),
                snapshot: self.running_file().cloned(),
                marker,
            });
        }
        self.on_store_replaced(now, config);
        Ok(lost)
    }

    /// If `config` selects the old backend of an unfinished switch, returns to that backend, which
    /// still has all changes. Returns whether it has done so.
    fn undo_switch(&mut self, now: Now, config: &Config) -> bool {
        let wanted = name_of(selected(self.backends, config));
        let is_wanted = |transition: &mut Transition| {
            transition
                .old
                .as_ref()
                .is_some_and(|old| old.name() == wanted)
        };
        let Some(Transition {
            old: Some(mut old),
            snapshot,
            ..
        }) = self.backend.transition.take_if(is_wanted)
        else {
            return false;
        };

        if self.running_file().is_none()
            && let Some(save) = snapshot
        {
            let _ended = old.finish_save(now, save);
        }
        let _incomplete = self.store.close(now);
        self.install(old, now, config);
        true
    }

    /// Schedules a snapshot if needed, after a switch to a backend without an AOF. No AOF has the
    /// data any more, and the new backend may have none of them. The store keeps the files of a
    /// checkpoint until the snapshot exists.
    fn schedule_snapshot_after_aof(&mut self, config: &Config) {
        if config.persistence.backend != BackendName::AUTO || self.checkpoint.is_held_by_store() {
            self.schedule.owe_snapshot(self.saves_begun);
        }
    }

    /// Begins a new AOF after a full resync: the old one belongs to the dataset that was replaced. `base` is a synced
    /// snapshot of the present dataset. Without one, the AOF needs a rewrite.
    ///
    /// # Errors
    /// When the new files cannot be created. The old AOF stays in use.
    pub(super) fn restart_aof(
        &mut self,
        now: Now,
        offset: u64,
        base: Option<&Path>,
        config: &Config,
    ) -> PersistResult<()> {
        let _obsolete = self.store.close(now);
        let with_base = base.and_then(|base| {
            let entry = selected(self.backends, config);
            let mut next = Store::open(entry, &self.disk, config, self.pid);
            next.log()?.begin_with_base(offset, base).ok()?;
            Some(next)
        });
        let next = match with_base {
            Some(next) => next,
            None => self.begin_live(now, offset, config)?,
        };

        let _obsolete = self.close_old(now);
        if next.name() != self.name() {
            self.backend.transition.get_or_insert_with(|| Transition {
                old: None,
                snapshot: None,
                marker: Marker::of(config),
            });
        }
        self.install(next, now, config);
        Ok(())
    }

    /// Opens the backend that `config` selects, whose files lack the present dataset.
    fn begin_live(&self, now: Now, offset: u64, config: &Config) -> PersistResult<Store> {
        debug_assert!(
            !self.is_loading(),
            "the new log would begin without the rest of the dataset"
        );
        debug_assert!(
            !self.is_rewriting(),
            "the new log would take over the base file of the old one"
        );
        let entry = selected(self.backends, config);
        let mut next = Store::open(entry, &self.disk, config, self.pid);
        next.begin(now, offset, AofStart::Live, None)?;
        Ok(next)
    }

    fn install(&mut self, next: Store, now: Now, config: &Config) {
        self.store = next;
        self.on_store_replaced(now, config);
    }

    fn on_store_replaced(&mut self, now: Now, config: &Config) {
        if self.running_file().is_some()
            && let Some(log) = self.store.log()
        {
            log.note_running_save();
        }
        self.update_progress(now);
        self.update_restriction(config);
    }

    /// The file that a background save is writing.
    fn running_file(&self) -> Option<&Save> {
        self.running.as_ref()?.save.as_ref()
    }

    /// The backend that is being replaced, and still gets all changes.
    pub(super) fn old_backend(&mut self) -> Option<&mut Store> {
        self.backend.transition.as_mut()?.old.as_mut()
    }

    fn close_old(&mut self, now: Now) -> PersistResult<()> {
        let old = self
            .backend
            .transition
            .as_mut()
            .and_then(|transition| transition.old.take());
        old.map_or(Ok(()), |mut old| old.close(now))
    }

    /// Ends the transition if the new AOF is complete, as its `progress` says. Until then, replies wait for both AOFs.
    #[cold]
    pub(super) fn advance_transition(&mut self, now: Now, progress: &mut Progress) {
        let Some(transition) = &mut self.backend.transition else {
            return;
        };
        if !progress.needs_base && progress.failure.is_none() {
            let name = self.store.name();
            let marked = transition.marker.write(&mut *self.disk.borrow_mut(), name);
            let Err(error) = marked else {
                let _obsolete = self.close_old(now);
                self.backend.transition = None;
                return;
            };
            progress.failure = Some(AofFailure::Write(error));
        }

        if let Some(old) = &mut transition.old {
            let old = old.advance(now);
            progress.released = progress.released.min(old.released);
            progress.durable_offset = progress.durable_offset.min(old.durable_offset);
            progress.delays_reads |= old.delays_reads;
            progress.failure = progress.failure.take().or(old.failure);
            progress.next_deadline = progress
                .next_deadline
                .into_iter()
                .chain(old.next_deadline)
                .min();
        }
    }
}
