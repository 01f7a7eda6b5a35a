//! Checks that a disk keeps the contract of the `Disk` trait.

#[cfg(test)]
pub(crate) mod built_in;
mod cases;
#[cfg(test)]
mod space;

use crate::wait::Wait;
use dovetail_backends::disk::ChosenDisk;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_seam::disk::{Disk, DiskEntry, FileId, FinishedSync, Open};
use dovetail_seam::poller::Wake;
use std::fs::File;
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tempfile::TempDir;

/// Counts how often it was woken. Like the waker of a server, it also has an eventfd that the kernel can signal.
#[derive(Debug)]
struct WakeCounter {
    count: AtomicU64,
    waker: Waker,
}

impl WakeCounter {
    fn new() -> Arc<Self> {
        let (count, waker) = (AtomicU64::new(0), Waker::new().unwrap());
        Arc::new(Self { count, waker })
    }

    fn count(&self) -> u64 {
        self.count.load(Ordering::SeqCst)
    }

    /// Whether it was woken in either way since the last call.
    fn take(&self) -> bool {
        let mut eventfd = File::from(self.waker.as_fd().try_clone_to_owned().unwrap());
        eventfd.read(&mut [0; size_of::<u64>()]).is_ok()
    }
}

impl Wake for WakeCounter {
    fn wake(&self) {
        self.count.fetch_add(1, Ordering::SeqCst);
        self.waker.nudge();
    }

    fn eventfd(&self) -> Option<i32> {
        self.waker.eventfd()
    }
}

/// A disk under test and an empty folder on it.
trait TestFolder {
    fn disk(&mut self) -> &mut dyn Disk;
    fn folder(&self) -> &Path;
    fn wakes(&self) -> Arc<WakeCounter>;
    /// Lets background jobs continue for a moment.
    fn advance_background(&mut self);
    /// Opens the same files with a new disk, as after a restart of the process.
    fn reopen(&mut self);
}

/// A real folder.
struct RealFolder {
    entry: DiskEntry,
    disk: Box<dyn Disk + Send>,
    wakes: Arc<WakeCounter>,
    folder: TempDir,
}

impl RealFolder {
    fn new(entry: DiskEntry) -> Self {
        let (folder, wakes) = (tempfile::tempdir().unwrap(), WakeCounter::new());
        (entry.probe)(folder.path()).unwrap();
        Self {
            entry,
            disk: Self::open(entry, &wakes),
            wakes,
            folder,
        }
    }

    fn open(entry: DiskEntry, wakes: &Arc<WakeCounter>) -> Box<dyn Disk + Send> {
        let disk = ChosenDisk::new(entry).open(Arc::<WakeCounter>::clone(wakes));
        disk.borrow().new_handle()
    }
}

impl TestFolder for RealFolder {
    fn disk(&mut self) -> &mut dyn Disk {
        &mut *self.disk
    }

    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn wakes(&self) -> Arc<WakeCounter> {
        Arc::clone(&self.wakes)
    }

    fn advance_background(&mut self) {
        std::thread::yield_now();
    }

    fn reopen(&mut self) {
        self.disk = Self::open(self.entry, &self.wakes);
    }
}

/// A folder, with the steps that several cases need.
struct Fixture<P: TestFolder> {
    folder_on_disk: P,
}

impl<P: TestFolder> Fixture<P> {
    fn disk(&mut self) -> &mut dyn Disk {
        self.folder_on_disk.disk()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder_on_disk.folder().join(name)
    }

    fn open(&mut self, name: &str, how: Open) -> FileId {
        let path = self.path(name);
        self.disk().open(&path, how).unwrap()
    }

    /// Writes all of `bytes`, with several calls if necessary.
    fn write(&mut self, file: FileId, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let taken = self.disk().write(file, bytes).unwrap();
            assert!((1..=bytes.len()).contains(&taken), "{taken} were taken");
            bytes = &bytes[taken..];
        }
    }

    fn create(&mut self, name: &str, bytes: &[u8]) -> FileId {
        let file = self.open(name, Open::Create);
        self.write(file, bytes);
        file
    }

    /// Reads a whole file in small pieces.
    fn read(&mut self, file: FileId) -> Vec<u8> {
        let mut all = Vec::new();
        let mut piece = [0; 7];
        let mut wait = Wait::until("a read reaches the end of the file");
        loop {
            wait.step();
            let got = self
                .disk()
                .read(file, all.len() as u64, &mut piece)
                .unwrap();
            all.extend_from_slice(&piece[..got]);
            if got < piece.len() {
                return all;
            }
        }
    }

    fn contents(&mut self, name: &str) -> Vec<u8> {
        let file = self.open(name, Open::Read);
        let bytes = self.read(file);
        self.disk().close(file);
        bytes
    }

    fn names(&mut self) -> Vec<String> {
        let folder = self.folder_on_disk.folder().to_path_buf();
        let mut names = self.disk().file_names(&folder).unwrap();
        names.sort();
        names
    }

    /// Waits until `done` returns true.
    fn until(&mut self, what: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let mut wait = Wait::until(what);
        while !done(self) {
            wait.step();
            self.folder_on_disk.advance_background();
        }
    }

    /// Waits for the next finished background sync.
    fn synced(&mut self) -> FinishedSync {
        let mut found = None;
        self.until("a sync has ended", |fixture| {
            found = fixture.disk().take_finished_sync();
            found.is_some()
        });
        found.unwrap()
    }

    /// Like [`Self::synced`], but asks the disk only when it has woken the event loop.
    fn synced_after_wake(&mut self) -> FinishedSync {
        let wakes = self.folder_on_disk.wakes();
        let mut found = None;
        self.until("the end of a sync has woken the event loop", |fixture| {
            if wakes.take() {
                found = fixture.disk().take_finished_sync();
            }
            found.is_some()
        });
        found.unwrap()
    }
}

/// Calls the macro at this path with `$arguments`, followed by each case and the rules that it checks.
#[doc(hidden)]
#[macro_export]
macro_rules! with_disk_cases {
    ($($callback:ident)::+!($($arguments:tt)*)) => {
        $($callback)::+! { $($arguments)*
            written_bytes_are_read_in_order [1],
            a_file_opened_for_writing_can_be_read [2],
            every_open_mode_works_as_documented [],
            a_file_opened_for_reading_cannot_be_written [],
            appending_continues_at_the_end_of_the_file [1],
            writing_continues_at_the_new_end_after_truncate [1],
            two_appending_handles_do_not_overwrite_each_other [1],
            reading_stops_at_the_end [],
            an_empty_write_writes_nothing [],
            the_next_process_finds_what_was_written [2],
            calls_with_closed_files_fail [],
            file_ids_are_never_reused [],
            renaming_replaces_an_existing_file [2],
            an_open_file_stays_valid_after_a_rename [2],
            removing_a_file_keeps_open_handles_valid [2],
            removing_a_missing_file_fails [],
            background_removals_free_the_name_at_once [2],
            folders_cannot_be_opened_as_files [],
            creating_an_existing_folder_is_harmless [],
            only_files_are_listed [],
            syncing_succeeds [3],
            a_background_sync_reports_the_length_at_its_start [3],
            sync_requests_during_a_sync_are_merged_into_one [3],
            a_sync_of_a_closed_file_is_still_reported [3],
            syncs_of_several_files_all_end [3],
            a_sync_of_a_closed_file_id_is_reported_as_failed [],
            every_finished_sync_wakes_the_loop [],
            jobs_run_in_order_and_wake_the_loop [],
            a_job_uses_the_same_files [2],
            errors_name_the_file_and_the_call [],
            deferred_writes_are_visible_at_once_and_survive_after_their_sync [2, 3],
            deferred_writes_survive_once_deferring_ends [2],
        }
    };
}

/// Makes a function of each case, which runs it in a real folder.
macro_rules! on_entry {
    ($($case:ident $rules:tt,)*) => { $(
        pub fn $case(entry: DiskEntry) {
            crate::rules::DISK.check(&$rules, move || {
                let folder_on_disk = RealFolder::new(entry);
                cases::$case(&mut Fixture { folder_on_disk });
            });
        }
    )* };
}

with_disk_cases!(on_entry!());

/// Tests the `Disk` of a `DiskEntry`, with its default parameters: `disk!(mine: MINE);`.
///
/// The cases cannot cut the power, so they do not notice a sync that makes nothing durable. `dovetail-bench persistence` does.
#[macro_export]
macro_rules! disk {
    (@cases $attributes:tt $entry:expr => $($case:ident $rules:tt,)*) => {
        $($crate::disk!(@case $attributes $entry => $case);)*
    };
    (@case [$(#[$attribute:meta])*] $entry:expr => $case:ident) => {
        #[test]
        $(#[$attribute])*
        fn $case() {
            $crate::disk::$case($entry);
        }
    };
    ($($(#[$attribute:meta])* $module:ident: $entry:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            use $crate::disk as suite;
            $crate::with_disk_cases!(suite!(@cases [$(#[$attribute])*] $entry =>));
        }
    )* };
}
