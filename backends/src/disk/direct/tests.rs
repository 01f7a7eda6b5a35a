//! Crashes of the disk `direct`. The conformance suite checks the rest of its contract.

use super::space::Space;
use super::*;
use crate::disk::ChosenDisk;
use crate::sys::aligned::ALIGNMENT;
use crate::sys::eventfd::Waker;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};
use std::time::{Duration, Instant};
use tempfile::TempDir;

const SECTOR: usize = 512;
const AHEAD: usize = 16 << 10;
const KEY: u64 = 7;

/// A file with deferred writes, and all that was written to it.
struct Log {
    disk: Box<dyn Disk + Send>,
    file: FileId,
    written: Vec<u8>,
    folder: TempDir,
}

fn new_disk() -> Box<dyn Disk + Send> {
    let mut chosen = ChosenDisk::new(DIRECT);
    let ahead_kb = (AHEAD >> 10) as f64;
    chosen.parameters.set(AHEAD_KB.name, ahead_kb).unwrap();
    let disk = chosen.open(Arc::new(Waker::new().unwrap()));
    disk.borrow().new_handle()
}

fn contents(disk: &mut dyn Disk, path: &Path) -> Vec<u8> {
    let file = disk.open(path, Open::Read).unwrap();
    let len = in_memory(disk.len(file).unwrap());
    let mut bytes = vec![0; len + SECTOR];
    assert_eq!(disk.read(file, 0, &mut bytes).unwrap(), len);
    disk.close(file);
    bytes.truncate(len);
    bytes
}

impl Log {
    /// `None` on a file system where this disk does not start, after checking that it says so.
    fn new() -> Option<Self> {
        let (mut disk, folder) = (new_disk(), TempDir::new().unwrap());
        if let Err(refusal) = probe(folder.path()) {
            assert_eq!(refusal.cause, UNTESTED_FILE_SYSTEM);
            return None;
        }

        disk.allow_footers(Some(KEY));
        let file = disk.open(&folder.path().join("log"), Open::CreateNew);
        let file = file.unwrap();
        disk.defer_writes(file, true).unwrap();
        Some(Self {
            disk,
            file,
            written: Vec::new(),
            folder,
        })
    }

    fn path(&self) -> PathBuf {
        self.folder.path().join("log")
    }

    /// What another program sees.
    fn image(&self) -> Vec<u8> {
        fs::read(self.path()).unwrap()
    }

    fn write(&mut self, bytes: &[u8]) {
        assert_eq!(self.disk.write(self.file, bytes).unwrap(), bytes.len());
        self.written.extend(bytes);
    }

    fn write_durably(&mut self, bytes: &[u8]) {
        self.write(bytes);
        self.disk.start_sync(self.file, Sync::Data);
        let sync = self.finished_sync();
        assert_eq!((sync.len, sync.result), (self.written.len() as u64, Ok(())));
    }

    fn finished_sync(&mut self) -> FinishedSync {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            if let Some(sync) = self.disk.take_finished_sync() {
                return sync;
            }
            assert!(Instant::now() < deadline, "the sync has not ended");
            std::thread::yield_now();
        }
    }

    /// Checks that a new process gets at least `confirmed` of the written bytes from `image`, and nothing else.
    fn check_recovery(&self, image: &[u8], confirmed: usize) {
        let end = end_of(image);
        assert!(!end.is_damaged, "{end:?}");
        let len = in_memory(end.later.start);
        assert!(len >= confirmed, "{len} of {confirmed} bytes");
        assert!(
            self.written.starts_with(&image[..len]),
            "wrong bytes in {len}"
        );
    }
}

fn end_of(image: &[u8]) -> footer::DataEnd {
    let read = |at: u64, mut into: &mut [u8]| io::Write::write(&mut into, &image[in_memory(at)..]);
    let end = footer::find_end(image.len() as u64, Some(KEY), |at, into| {
        read(at, into).map(drop)
    });
    end.unwrap().expect("the file has a footer")
}

/// Text, bytes with a few zeros, or mostly zeros.
fn random_bytes(random: &mut SmallRng) -> Vec<u8> {
    let longest = [10, SECTOR, 8 * SECTOR][random.random_range(0..3)];
    let zeros = [0.0, 0.01, 0.999][random.random_range(0..3)];
    let len = random.random_range(1..=longest);
    let mut byte = || u8::from(!random.random_bool(zeros)) * random.random_range(1..=u8::MAX);
    (0..len).map(|_| byte()).collect()
}

/// A write that was cut off: each piece of `unit` bytes is old or new. The footer's sector is not torn.
fn torn(before: &[u8], after: &[u8], unit: usize, random: &mut SmallRng) -> Vec<u8> {
    let footer_at = before.len() - ALIGNMENT;
    let mut image = before.to_vec();
    let (data, footer) = image.split_at_mut(footer_at);

    for (old, new) in data.chunks_mut(unit).zip(after.chunks(unit)) {
        if random.random_bool(0.7) {
            old.copy_from_slice(new);
        }
    }
    if random.random_bool(0.5) {
        footer.copy_from_slice(&after[footer_at..]);
    }
    image
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn torn_and_reordered_sectors_lose_no_confirmed_byte_and_invent_none() {
    let Some(mut log) = Log::new() else { return };
    let mut random = SmallRng::seed_from_u64(1);
    log.write_durably(b"first");

    let mut growths = 0;
    for _ in 0..150 {
        let (before, confirmed) = (log.image(), log.written.len());
        log.write_durably(&random_bytes(&mut random));
        let after = log.image();
        log.check_recovery(&after, log.written.len());

        if after.len() > before.len() {
            growths += 1;
            continue;
        }
        for unit in [SECTOR, SECTOR, 16] {
            log.check_recovery(&torn(&before, &after, unit, &mut random), confirmed);
        }
    }
    assert!(growths >= 3, "{growths}");
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn a_crash_while_the_file_grows_does_not_take_the_old_footer_for_data() {
    let Some(mut log) = Log::new() else { return };
    log.write_durably(&[b'x'; AHEAD - 1]);
    let full = log.image();

    let zeros = AHEAD as u64..2 * AHEAD as u64;
    let file = open_direct(&log.path()).unwrap();
    let footer = footer::Footer::of_write(AHEAD as u64 - 1, &[], 0).to_bytes(KEY);
    Space::grow(&file, AHEAD as u64 - 1, zeros, &footer).unwrap();
    let mut image = log.image();
    image[..full.len()].copy_from_slice(&full);
    log.check_recovery(&image, AHEAD - 1);
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn a_hole_before_the_last_writes_is_not_the_end() {
    let Some(mut log) = Log::new() else { return };
    for _ in 0..100 {
        log.write_durably(&[b'x'; 100]);
    }

    let mut image = log.image();
    image[12 * SECTOR..13 * SECTOR].fill(0);
    assert_eq!(end_of(&image).later, 10_000..10_000);
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn buffers_are_reported_until_the_file_is_trimmed() {
    let Some(mut log) = Log::new() else { return };
    log.write(&[b'x'; AHEAD]);
    assert!(log.disk.buffer_memory() >= AHEAD);

    log.disk.sync(log.file, Sync::All).unwrap();
    assert_eq!(log.disk.buffer_memory(), 0);
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn other_handles_read_deferred_bytes_but_cannot_change_the_file() {
    let Some(mut log) = Log::new() else { return };
    let mut other = log.disk.new_handle();
    log.write_durably(b"durable, ");
    log.write(b"deferred");
    assert_eq!(contents(&mut *other, &log.path()), b"durable, deferred");

    let file = other.open(&log.path(), Open::Append).unwrap();
    let refusal = other.write(file, b"!").unwrap_err();
    assert_eq!(refusal.cause.errno, libc::EBUSY);
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn each_blocking_call_leaves_an_ordinary_file_and_reports_the_running_sync() {
    let calls: [fn(&mut Log); 4] = [
        |log| log.disk.sync(log.file, Sync::All).unwrap(),
        |log| log.disk.defer_writes(log.file, false).unwrap(),
        |log| log.write(&vec![b'x'; DEFERRED_BYTES_MAX]),
        |log| log.disk.close(log.file),
    ];
    for call in calls {
        let Some(mut log) = Log::new() else { return };
        log.write_durably(b"durable, ");
        log.write(b"syncing, ");
        log.disk.start_sync(log.file, Sync::Data);
        log.write(b"deferred");

        call(&mut log);
        assert!(log.image() == log.written);
        assert_eq!(log.finished_sync().result, Ok(()));
    }
}

#[test]
#[ignore = "needs io_uring and direct I/O"]
fn a_trimmed_file_is_written_directly_again() {
    let Some(mut log) = Log::new() else { return };
    log.write(b"\0through the page cache\0");
    log.disk.sync(log.file, Sync::Data).unwrap();
    log.write_durably(&[b'x'; 3 * AHEAD]);

    let image = log.image();
    assert!(image.len() > log.written.len());
    log.check_recovery(&image, log.written.len());
}

#[test]
fn no_write_is_deferred_unless_footers_are_allowed() {
    let (mut disk, folder) = (new_disk(), TempDir::new().unwrap());
    let path = folder.path().join("log");
    let file = disk.open(&path, Open::CreateNew).unwrap();
    disk.defer_writes(file, true).unwrap();

    disk.write(file, b"data").unwrap();
    assert_eq!(fs::read(path).unwrap(), b"data");
}

#[test]
fn other_file_systems_are_refused() {
    let in_memory = Path::new("/dev");
    assert_eq!(probe(in_memory).unwrap_err().cause, UNTESTED_FILE_SYSTEM);
    let refusal = new_disk().claim_folder(in_memory, Claim::Shared);
    assert_eq!(refusal.unwrap_err().cause, UNTESTED_FILE_SYSTEM);
}
