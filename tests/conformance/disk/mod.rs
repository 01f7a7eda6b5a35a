//! Checks that the real and the simulated disk keep the contract of the `Disk` trait.

mod cases;
mod space;

use dovetail_backends::disk::SystemDisk;
use dovetail_seam::disk::{Disk, FileId, FinishedSync, Open};
use dovetail_seam::poller::Wake;
use dovetail_tests::sim::SimDisk;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The longest time for a background job of a real disk.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Counts how often it was woken.
#[derive(Debug, Default)]
struct WakeCounter(AtomicU64);

impl Wake for WakeCounter {
    fn wake(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A disk under test and an empty folder on it.
trait TestFolder {
    type Backend: Disk;
    fn new(name: &str) -> Self;
    fn disk(&mut self) -> &mut Self::Backend;
    fn folder(&self) -> &Path;
    fn set_wake(&mut self, wake: Arc<dyn Wake>);
    /// Lets background jobs continue for a moment.
    fn advance_background(&mut self);
    /// Opens the same files with a new disk, as after a restart of the process.
    fn reopen(&mut self);
}

/// A real folder.
struct SystemFolder {
    disk: SystemDisk,
    folder: TempDir,
}

impl TestFolder for SystemFolder {
    type Backend = SystemDisk;

    fn new(_name: &str) -> Self {
        Self {
            disk: SystemDisk::new(),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn disk(&mut self) -> &mut SystemDisk {
        &mut self.disk
    }

    fn folder(&self) -> &Path {
        self.folder.path()
    }

    fn set_wake(&mut self, wake: Arc<dyn Wake>) {
        self.disk.waker().set(wake);
    }

    fn advance_background(&mut self) {
        std::thread::yield_now();
    }

    fn reopen(&mut self) {
        self.disk = SystemDisk::new();
    }
}

/// A folder on the simulated disk. Most writes accept only a part of the bytes.
struct SimulatedFolder(SimDisk);

impl TestFolder for SimulatedFolder {
    type Backend = SimDisk;

    fn new(name: &str) -> Self {
        let seed = name.bytes().fold(7, |sum: u64, byte| {
            sum.wrapping_mul(31).wrapping_add(u64::from(byte))
        });
        let disk = SimDisk::new(seed);
        disk.set_short_writes(180);
        Self(disk)
    }

    fn disk(&mut self) -> &mut SimDisk {
        &mut self.0
    }

    fn folder(&self) -> &Path {
        Path::new(SimDisk::HOME)
    }

    fn set_wake(&mut self, wake: Arc<dyn Wake>) {
        self.0.set_wake(wake);
    }

    fn advance_background(&mut self) {
        self.0.tick();
    }

    fn reopen(&mut self) {
        self.0.crash_process();
    }
}

/// A folder, with the steps that several cases need.
struct Fixture<P: TestFolder> {
    folder_on_disk: P,
}

impl<P: TestFolder> Fixture<P> {
    fn new(name: &str) -> Self {
        Self {
            folder_on_disk: P::new(name),
        }
    }

    fn disk(&mut self) -> &mut P::Backend {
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
        loop {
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
        let end = Instant::now() + TIMEOUT;
        while !done(self) {
            assert!(Instant::now() < end, "it takes too long until {what}");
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
}

/// Makes one module per disk with one test per case.
macro_rules! conforms {
    ($($module:ident: $folder_on_disk:ty;)*) => { $(
        mod $module {
            use super::*;
            conforms!(@cases $folder_on_disk:
                written_bytes_are_read_in_order,
                a_file_opened_for_writing_can_be_read,
                every_open_mode_works_as_documented,
                a_file_opened_for_reading_cannot_be_written,
                appending_continues_at_the_end_of_the_file,
                writing_continues_at_the_new_end_after_truncate,
                two_appending_handles_do_not_overwrite_each_other,
                reading_stops_at_the_end,
                an_empty_write_writes_nothing,
                the_next_process_finds_what_was_written,
                calls_with_closed_files_fail,
                file_ids_are_never_reused,
                renaming_replaces_an_existing_file,
                an_open_file_stays_valid_after_a_rename,
                removing_a_file_keeps_open_handles_valid,
                removing_a_missing_file_fails,
                background_removals_free_the_name_at_once,
                folders_cannot_be_opened_as_files,
                creating_an_existing_folder_is_harmless,
                only_files_are_listed,
                syncing_succeeds,
                a_background_sync_reports_the_length_at_its_start,
                sync_requests_during_a_sync_are_merged_into_one,
                a_sync_of_a_closed_file_is_still_reported,
                syncs_of_several_files_all_end,
                a_sync_of_a_closed_file_id_is_reported_as_failed,
                every_finished_sync_wakes_the_loop,
                jobs_run_in_order_and_wake_the_loop,
                a_job_uses_the_same_files,
                errors_name_the_file_and_the_call,
            );
        }
    )* };
    (@cases $folder_on_disk:ty: $($case:ident,)*) => { $(
        #[test]
        fn $case() {
            cases::$case(&mut Fixture::<$folder_on_disk>::new(stringify!($case)));
        }
    )* };
}

conforms! {
    system: SystemFolder;
    simulated: SimulatedFolder;
}
