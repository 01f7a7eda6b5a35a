//! The baseline performance of the disk alone, with direct I/O on a file as large as all values.

use std::fs::File;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::file::bypass_cache;
use dovetail_backends::sys::file_ring::{FileRing, Transfer, Transferable};
use dovetail_testkit::process::TempDir;
use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::DEPTH;
use crate::benchmarks::common::{BYTES, KEYS, SECONDS};
use crate::load::Worker;
use crate::measure::Latencies;
use crate::round::Trial;

/// Direct I/O needs addresses, offsets and lengths that are multiples of this.
const PAGE: usize = 4096;
/// The bytes of each write, and of each read from front to end.
const BLOCK: usize = 4 << 20;

/// The raw disk baseline, and what it has found in this round.
#[derive(Debug, Default)]
pub(super) struct Disk {
    file: Option<RawFile>,
    /// The first result of [`Self::reads_per_second`].
    random: Option<f64>,
}

#[derive(Debug)]
struct RawFile {
    file: Arc<File>,
    bytes: u64,
    /// The file is removed when this directory is dropped.
    directory: TempDir,
}

/// The bytes per second of going through the file from front to end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Speeds {
    /// The speed when the file is only read.
    pub(super) read: f64,
    /// The speed when each block is also written to another file on the same disk.
    pub(super) copy: f64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Reads {
    pub(super) per_second: f64,
    /// The median time of a read, in microseconds.
    pub(super) median: f64,
}

impl Disk {
    /// Frees the space of the file. It is written again if it is needed.
    pub(super) fn remove_file(&mut self) {
        self.file = None;
    }

    /// Reads the pages of one value at a time at random offsets, with `depth` reads in flight.
    pub(super) fn read_at_random(&mut self, trial: Trial<'_>, depth: usize) -> Result<Reads> {
        let length = trial.get(BYTES).next_multiple_of(PAGE);
        let raw = self.file(trial)?;
        let mut seeds = SmallRng::seed_from_u64(trial.seed ^ depth as u64);

        let begin = Instant::now();
        let read = |_| RandomRead {
            file: Arc::clone(&raw.file),
            blocks: raw.bytes / length as u64,
            rng: SmallRng::from_rng(&mut seeds),
            memory: Vec::new(),
            length,
            begin,
        };
        let reads: Vec<RandomRead> = (0..depth).map(read).collect();

        let end = begin + trial.get(SECONDS);
        let latencies = match FileRing::open(u32::try_from(depth)?) {
            Ok(ring) => repeat_in_ring(ring, reads, end)?,
            Err(_) => repeat_in_threads(reads, end)?,
        };
        Ok(Reads {
            per_second: latencies.at_least(Duration::ZERO) as f64 / begin.elapsed().as_secs_f64(),
            median: latencies.percentiles().p50,
        })
    }

    /// The reads per second at the parameter `depth`. They are measured once, so all servers get the same load.
    pub(super) fn reads_per_second(&mut self, trial: Trial<'_>) -> Result<f64> {
        if let Some(known) = self.random {
            return Ok(known);
        }
        let reads = self.read_at_random(trial, trial.get(DEPTH))?;
        Ok(*self.random.insert(reads.per_second))
    }

    /// Reads the file from front to end, and then copies it. Removes it afterwards.
    pub(super) fn speeds(&mut self, trial: Trial<'_>) -> Result<Speeds> {
        let raw = self.file(trial)?;
        let mut memory = Vec::new();
        let mut pass = |copy: Option<File>| {
            let buffer = aligned(&mut memory, BLOCK);
            let begin = Instant::now();
            for offset in (0..raw.bytes).step_by(BLOCK) {
                raw.file.read_exact_at(buffer, offset)?;
                if let Some(copy) = &copy {
                    copy.write_all_at(buffer, offset)?;
                }
            }
            copy.iter().try_for_each(File::sync_all)?;
            anyhow::Ok(raw.bytes as f64 / begin.elapsed().as_secs_f64())
        };

        let speeds = Speeds {
            read: pass(None)?,
            copy: pass(Some(create(&raw.directory.path().join("copy"))?))?,
        };
        self.remove_file();
        Ok(speeds)
    }

    /// Returns the file. If it is missing, it is written.
    fn file(&mut self, trial: Trial<'_>) -> Result<&RawFile> {
        if let Some(raw) = self.file.take() {
            return Ok(self.file.insert(raw));
        }

        let directory = trial.testbed.scratch()?;
        let file = create(&directory.path().join("raw"))?;
        let bytes = u64::from(trial.get(KEYS)) * trial.get(BYTES) as u64;

        let mut rng = SmallRng::seed_from_u64(trial.seed);
        let mut memory = Vec::new();
        let buffer = aligned(&mut memory, BLOCK);
        let bytes = bytes.next_multiple_of(BLOCK as u64);
        for offset in (0..bytes).step_by(BLOCK) {
            rng.fill_bytes(buffer);
            file.write_all_at(buffer, offset)
                .context("writing the file of the disk baseline")?;
        }
        file.sync_all()?;

        Ok(self.file.insert(RawFile {
            file: Arc::new(file),
            bytes,
            directory,
        }))
    }
}

/// Creates a file for direct I/O.
fn create(path: &Path) -> Result<File> {
    let mut options = File::options();
    options.read(true).write(true).create_new(true);
    let shown = path.display();
    let file = options
        .open(path)
        .with_context(|| format!("creating {shown}"))?;
    bypass_cache(&file)
        .with_context(|| format!("direct I/O for {shown}; --dir chooses another disk"))?;
    Ok(file)
}

/// A read that is repeated, each time at another random offset.
struct RandomRead {
    file: Arc<File>,
    /// The length of the file, divided by `length`.
    blocks: u64,
    rng: SmallRng,
    memory: Vec<u8>,
    length: usize,
    /// When the read was last started.
    begin: Instant,
}

impl RandomRead {
    /// Starts the time of the next read, and returns its offset.
    fn next_offset(&mut self) -> u64 {
        self.begin = Instant::now();
        self.rng.random_range(0..self.blocks) * self.length as u64
    }
}

impl Transferable for RandomRead {
    fn transfer(&mut self) -> Option<(BorrowedFd<'_>, u64, Transfer<'_>)> {
        let offset = self.next_offset();
        let into = aligned(&mut self.memory, self.length);
        Some((self.file.as_fd(), offset, Transfer::Read(into)))
    }
}

/// Keeps all reads in flight until `end`, with io_uring.
fn repeat_in_ring(
    mut ring: FileRing<RandomRead>,
    mut ready: Vec<RandomRead>,
    end: Instant,
) -> Result<Latencies> {
    let mut latencies = Latencies::default();
    loop {
        for read in ready.drain(..) {
            ensure!(ring.push(read).is_ok(), "io_uring does not take a read");
        }
        ensure!(ring.wait(), "io_uring has failed");
        while let Some((read, result)) = ring.pop() {
            result.context("the disk baseline cannot read its file")?;
            latencies.record(read.begin.elapsed(), 1);
            ready.push(read);
        }
        if Instant::now() >= end {
            return Ok(latencies);
        }
    }
}

/// Like [`repeat_in_ring`], for a system that refuses io_uring: each read has a thread.
fn repeat_in_threads(reads: Vec<RandomRead>, end: Instant) -> Result<Latencies> {
    let reader = |mut read: RandomRead| {
        Worker::start(move |_| {
            let mut latencies = Latencies::default();
            while read.begin < end {
                let offset = read.next_offset();
                read.file
                    .read_exact_at(aligned(&mut read.memory, read.length), offset)?;
                latencies.record(read.begin.elapsed(), 1);
            }
            Ok(latencies)
        })
    };
    let mut all = Latencies::default();
    for reader in reads.into_iter().map(reader).collect::<Vec<_>>() {
        all.add(&reader.finish()?);
    }
    Ok(all)
}

/// Makes `memory` large enough, and returns `length` of its bytes that begin at a page.
fn aligned(memory: &mut Vec<u8>, length: usize) -> &mut [u8] {
    memory.resize(length + PAGE, 0);
    let start = memory.as_ptr().addr().wrapping_neg() % PAGE;
    &mut memory[start..start + length]
}
