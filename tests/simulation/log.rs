//! An append-only log on the simulated disk, with power losses: all synced records must be read again, no
//! record that was not written, and the log must continue from there.

use dovetail_aof::{AofError, AofItem, ChecksumWriter, Reader, Tail, write};
use dovetail_base::rng::Rng;
use dovetail_seam::disk::{Disk, FileId, Open, Sync};
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::{Call, SimDisk, TornWrite};
use std::path::{Path, PathBuf};

/// A log of numbered transactions that survives several power losses.
struct LogRun {
    disk: SimDisk,
    rng: Rng,
    path: PathBuf,
    /// The first number that has not been written.
    next: u64,
    /// Numbers below this one are synced.
    safe: u64,
    /// Bytes that are synced.
    safe_bytes: u64,
}

/// The result of reading the log: the next number, the state of the end, and the checksum writer to continue with.
struct Found {
    next: u64,
    verdict: Result<Tail, AofError>,
    checksum_writer: ChecksumWriter,
}

impl LogRun {
    fn new(seed: u64, torn_writes: &[TornWrite]) -> Self {
        let disk = SimDisk::new(seed);
        disk.set_torn_writes(torn_writes);
        disk.set_short_writes(30);
        let path = Path::new(SimDisk::HOME).join("log");
        disk.put_file(&path, b"");
        Self {
            disk,
            rng: Rng::new(seed),
            path,
            next: 0,
            safe: 0,
            safe_bytes: 0,
        }
    }

    /// Reads the whole log. The numbers must be consecutive, from 0 on.
    fn read(&mut self) -> Found {
        let file = self.disk.open(&self.path, Open::Read).unwrap();
        let mut reader = Reader::new(0);
        let mut at = 0;
        let mut next = 0;
        let mut in_transaction = Vec::new();
        let verdict = loop {
            match reader.next_item() {
                Ok(Some(AofItem::Command { args, .. })) => match args.get(0) {
                    b"MULTI" => in_transaction.clear(),
                    b"SET" => in_transaction.push(args.get(2).to_vec()),
                    b"EXEC" => {
                        let text = next.to_string().into_bytes();
                        assert_eq!(in_transaction, [text.clone(), text]);
                        next += 1;
                    }
                    other => panic!("{} was never written", other.escape_ascii()),
                },
                Ok(Some(_)) => {}
                Ok(None) => {
                    let room = reader.room();
                    let most = room
                        .len()
                        .min(1 + usize::try_from(self.rng.below(4000)).unwrap());
                    let got = self.disk.read(file, at, &mut room[..most]).unwrap();
                    reader.mark_filled(got);
                    at += got as u64;
                    if got == 0 {
                        break reader.end();
                    }
                }
                Err(error) => break Err(error),
            }
        };
        self.disk.close(file);
        Found {
            next,
            verdict,
            checksum_writer: reader.checksum_writer(),
        }
    }

    /// Appends a random number of batches and syncs some of them. Stops at the first failed sync.
    fn write(&mut self, checksum_writer: &mut ChecksumWriter) {
        let file = self.disk.open(&self.path, Open::Append).unwrap();
        for _ in 0..1 + self.rng.below(30) {
            let mut batch = Vec::new();
            let first = self.next;
            for number in first..=first + self.rng.below(3) {
                let text = number.to_string();
                write::multi(&mut batch);
                write::command(&mut batch, ["SET", "a", &text]);
                write::command(&mut batch, ["SET", &"b".repeat(200), &text]);
                write::exec(&mut batch);
                self.next = number + 1;
            }
            checksum_writer.append_line(&mut batch, 0);
            self.append(file, &batch);
            if self.rng.below(4) == 0 {
                if self.disk.sync(file, Sync::Data).is_err() {
                    return;
                }
                self.safe = self.next;
                self.safe_bytes = self.disk.len(file).unwrap();
            }
        }
    }

    fn append(&mut self, file: FileId, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let taken = self.disk.write(file, bytes).unwrap();
            bytes = &bytes[taken..];
        }
    }

    /// Reads the log after a power loss, checks it, and truncates a torn end. Returns `None` if the file is
    /// refused.
    fn recover(&mut self) -> Option<ChecksumWriter> {
        let found = self.read();
        assert!(
            found.next <= self.next,
            "nothing is read that was not written"
        );
        match found.verdict {
            Ok(tail) => {
                assert!(found.next >= self.safe, "what was synced is read again");
                self.next = found.next;
                let file = self.disk.open(&self.path, Open::Append).unwrap();
                if let Some(cut) = tail.cut() {
                    assert!(cut >= self.safe_bytes);
                    self.disk.truncate(file, cut).unwrap();
                }
                self.disk.sync(file, Sync::Data).unwrap();
                self.safe = self.next;
                self.safe_bytes = self.disk.len(file).unwrap();
                self.disk.close(file);
                Some(found.checksum_writer)
            }
            Err(AofError::Format { at, .. } | AofError::Corrupt { to: at, .. }) => {
                assert!(at >= self.safe_bytes, "what was synced is not damaged");
                None
            }
            Err(other) => panic!("{other}"),
        }
    }
}

/// Writes, loses power and recovers several times. Returns 1 if the log was refused in the end, and otherwise
/// 0.
fn run(seed: u64, torn_writes: &[TornWrite], sync_failures: u64) -> u64 {
    let mut log_run = LogRun::new(seed, torn_writes);
    let mut checksum_writer = ChecksumWriter::new();
    for _ in 0..6 {
        log_run
            .disk
            .fail_often(Call::Sync, sync_failures, libc::EIO);
        log_run.write(&mut checksum_writer);
        log_run.disk.fail_often(Call::Sync, 0, libc::EIO);
        log_run.disk.crash_power();
        match log_run.recover() {
            Some(next) => checksum_writer = next,
            None => return 1,
        }
    }
    0
}

#[test]
fn a_torn_log_is_always_read_up_to_its_torn_end() {
    for seed in 0..by_depth(10, 150) {
        assert_eq!(run(seed, &[TornWrite::Prefix], 0), 0, "seed {seed}");
        assert_eq!(run(seed, &[TornWrite::Prefix], 60), 0, "seed {seed}");
    }
}

#[test]
fn unwritten_sectors_are_never_loaded_as_data() {
    let runs = by_depth(40, 300);
    let refused: u64 = (0..runs)
        .map(|seed| {
            run(
                seed,
                &[TornWrite::Prefix, TornWrite::Zeros, TornWrite::Garbage],
                20,
            )
        })
        .sum();
    // Some files have unwritten sectors before written ones: the reader refuses them.
    assert!((1..runs).contains(&refused), "{refused} of {runs}");
}
