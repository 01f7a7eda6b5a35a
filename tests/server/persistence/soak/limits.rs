//! The limits of a server in the soak: its resident memory, its disk space, its files, its descriptors and its dictionaries.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::Server;

use super::round::{MB, Round};

/// The memory of the buffers of the store, the AOF and the clients, and what the allocator keeps.
const BUFFERS: u64 = 48 * MB;
/// The space of the store's reserve, and of its files that are not full.
const RESERVE: u64 = 96 * MB;
/// The store has about 200 files, and keeps some more for the last checkpoint.
const OPEN_FILES: u64 = 512;
/// A backup links the files of the store, and the backlog on disk has up to 256.
const FILES: u64 = 2 * OPEN_FILES + 256;
/// The default of `client-output-buffer-limit replica`.
const REPLICA_OUTPUT: u64 = 256 * MB;
const DICTIONARIES: u64 = 16;

/// A value with its limit.
struct Gauge {
    name: &'static str,
    limit: u64,
    peak: u64,
}

impl Gauge {
    fn note(&mut self, value: u64) -> Result<()> {
        self.peak = self.peak.max(value);
        ensure!(value <= self.limit, "above the limit: {self}");
        Ok(())
    }
}

impl fmt::Display for Gauge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} of {}", self.name, self.peak, self.limit)
    }
}

pub(super) struct Limits {
    memory: Gauge,
    /// The limit of the memory in bytes, without the writes that wait for a replica.
    own_memory: u64,
    disk: Gauge,
    files: Gauge,
    open_files: Gauge,
    dictionaries: Gauge,
}

impl Limits {
    /// The limits for a server that is still empty.
    pub(super) fn new(server: &Server, round: &Round) -> Result<Self> {
        // One copy is a backup or a snapshot for a replica. Without checkpoints, a rewrite also needs two base files
        // that contain all values.
        let copies = if round.has_checkpoints() { 4 } else { 7 };
        let disk = copies * round.data_bytes() + round.backlog_bytes() + RESERVE;

        // Without tiering, a replica can hold two datasets while it loads one.
        let values = if round.has("tiering") {
            round.maxmemory() * 2
        } else {
            round.data_bytes() * 4
        };
        // A replica can be two bursts behind, and a third can wait for the disk.
        let memory = peak_resident_bytes(server)? + values + 3 * round.burst_bytes() + BUFFERS;

        let gauge = |name, limit| Gauge {
            name,
            limit,
            peak: 0,
        };
        Ok(Self {
            memory: gauge("resident MB", memory / MB),
            own_memory: memory,
            disk: gauge("MB on disk", disk / MB),
            files: gauge("files", FILES),
            open_files: gauge("open files", OPEN_FILES),
            dictionaries: gauge("dictionaries", DICTIONARIES),
        })
    }

    /// Raises the limit of the memory for the writes during a full resync, whose amount depends on the speed of the machine.
    pub(super) fn allow_waiting_writes(&mut self, bytes: u64) {
        let limit = (self.own_memory + bytes.min(REPLICA_OUTPUT)) / MB;
        self.memory.limit = self.memory.limit.max(limit);
    }

    pub(super) fn check(&mut self, server: &Server, dictionaries: u64) -> Result<()> {
        self.memory.note(peak_resident_bytes(server)? / MB)?;
        self.dictionaries.note(dictionaries)?;

        let mut usage = Usage::default();
        usage.add(server.dir());
        self.disk.note(usage.bytes / MB)?;
        self.files.note(usage.files)?;

        let descriptors = fs::read_dir(format!("/proc/{}/fd", server.pid()))?;
        self.open_files.note(descriptors.count() as u64)
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}, ", self.memory, self.disk, self.files)?;
        write!(f, "{}, {}", self.open_files, self.dictionaries)
    }
}

pub(super) fn peak_resident_bytes(server: &Server) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
    let mut from_field = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
    let kilobytes = from_field.nth(1).context("the server has ended")?;
    Ok(1024 * kilobytes.parse::<u64>()?)
}

/// The number of some files, and the bytes that they take on the disk.
#[derive(Default)]
struct Usage {
    files: u64,
    bytes: u64,
}

impl Usage {
    /// Adds `path` and all files below it. The server may remove some meanwhile.
    fn add(&mut self, path: &Path) {
        self.files += 1;
        self.bytes += fs::metadata(path).map_or(0, |file| 512 * file.blocks());
        for entry in fs::read_dir(path).into_iter().flatten().flatten() {
            self.add(&entry.path());
        }
    }
}
