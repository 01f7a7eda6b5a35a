//! The limits of a server in the soak: its resident memory, its space on the disk, and its open files.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::{fmt, fs};

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::Server;

use super::Settings;

const MB: u64 = 1 << 20;
/// The memory of the buffers of the store, the AOF and the clients, and what the allocator keeps.
const BUFFERS: u64 = 48 * MB;
/// The space of the store's reserve, and of its files that are not full.
const RESERVE: u64 = 96 * MB;
/// The store has about 200 files, and keeps some more for the last checkpoint.
const OPEN_FILES: u64 = 512;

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
    disk: Gauge,
    files: Gauge,
}

impl Limits {
    /// The limits for a server that is still empty.
    pub(super) fn new(server: &Server, settings: &Settings) -> Result<Self> {
        // One copy is a backup or a snapshot for a replica. Without checkpoints, a rewrite also needs two base files
        // that contain all values.
        let copies = if settings.backend == "checkpoint" {
            4
        } else {
            7
        };
        let disk = copies * settings.data_bytes() + settings.backlog_bytes() + RESERVE;
        let gauge = |name, limit| Gauge {
            name,
            limit,
            peak: 0,
        };
        let memory = peak_resident_bytes(server)? + settings.maxmemory * 3 / 2 + BUFFERS;
        Ok(Self {
            memory: gauge("resident MB", memory / MB),
            disk: gauge("MB on disk", disk / MB),
            files: gauge("open files", OPEN_FILES),
        })
    }

    pub(super) fn check(&mut self, server: &Server) -> Result<()> {
        self.memory.note(peak_resident_bytes(server)? / MB)?;
        self.disk.note(space_of(server.dir()) / MB)?;
        let files = fs::read_dir(format!("/proc/{}/fd", server.pid()))?;
        self.files.note(files.count() as u64)
    }
}

impl fmt::Display for Limits {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {}, {}", self.memory, self.disk, self.files)
    }
}

fn peak_resident_bytes(server: &Server) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
    let mut from_field = status.split_whitespace().skip_while(|it| *it != "VmHWM:");
    let kilobytes = from_field.nth(1).context("the server has ended")?;
    Ok(1024 * kilobytes.parse::<u64>()?)
}

/// The bytes that all files below `path` take on the disk. The server may remove some meanwhile.
fn space_of(path: &Path) -> u64 {
    let own = fs::metadata(path).map_or(0, |file| 512 * file.blocks());
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    own + entries.map(|entry| space_of(&entry.path())).sum::<u64>()
}
