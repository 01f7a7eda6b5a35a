//! The CPU time, I/O and disk space that a load costs a server, including its background work.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::thread;
use std::time::Duration;

use anyhow::Result;
use dovetail_backends::sys::file::evict_from_cache;

use crate::load::{Worker, wait_until};
use crate::server::{Server, await_idle};

/// A server is idle if it uses less than this share of a core.
const IDLE: f64 = 0.03;
/// How long background work may go on after a load.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(1200);
/// The pause between two visits of all files.
const PAUSE: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
pub(super) struct Cost {
    /// The CPU time of all threads and child processes.
    pub(super) cpu_us: f64,
    /// The bytes that the kernel has read from the disk.
    pub(super) read: f64,
    /// The bytes that the kernel has been given to write to the disk.
    pub(super) written: f64,
}

impl Cost {
    /// Runs `work`. Returns its cost, divided by `count`.
    pub(super) fn of(
        server: &Server,
        count: u32,
        work: impl FnOnce() -> Result<()>,
    ) -> Result<Self> {
        let before = server.process.fields_of("io")?;
        let ((), usage) = server.process.usage_during(work)?;
        let after = server.process.fields_of("io")?;
        let count = f64::from(count);
        let each = |name| anyhow::Ok((after.integer(name)? - before.integer(name)?) as f64 / count);
        Ok(Self {
            cpu_us: 1e6 * usage.cpu / count,
            read: each("read_bytes")?,
            written: each("write_bytes")?,
        })
    }
}

/// Waits until no save runs, and the server has been idle for `span`.
pub(super) fn settle(server: &Server, span: Duration) -> Result<()> {
    wait_until(SETTLE_TIMEOUT, "the server does not become idle", || {
        await_idle(&mut server.client()?)?;
        let before = server.process.usage()?;
        thread::sleep(span);
        Ok(server.process.usage()?.since(before).cpu < IDLE * span.as_secs_f64())
    })
}

/// The files in the directory of a server.
#[derive(Clone, Debug)]
pub(super) struct Files(pub(super) PathBuf);

impl Files {
    /// The bytes that the files take on the disk.
    pub(super) fn space(&self) -> u64 {
        let mut blocks = 0;
        visit(&self.0, &mut |file| {
            blocks += file.metadata().map_or(0, |metadata| metadata.blocks());
        });
        512 * blocks
    }

    /// Writes them to the disk, and drops them from the page cache.
    pub(super) fn sync_and_evict(&self) {
        visit(&self.0, &mut |file| {
            file.sync_data().ok();
            evict(file);
        });
    }

    /// Runs `work`. Returns its result, and the most space that the files have taken meanwhile.
    pub(super) fn peak_during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, u64)> {
        self.repeat_during(Self::space, work)
    }

    /// Runs `work` as on a machine that has no memory to spare for the page cache.
    pub(super) fn uncached<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.sync_and_evict();
        let evict_all = |files: &Self| {
            visit(&files.0, &mut evict);
            0
        };
        Ok(self.repeat_during(evict_all, work)?.0)
    }

    /// Returns the result of `work`, and the highest result of `step`.
    fn repeat_during<T>(
        &self,
        step: fn(&Self) -> u64,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, u64)> {
        let files = self.clone();
        let worker = Worker::start(move |stop| {
            let mut highest = 0;
            while !stop.load(Ordering::Relaxed) {
                thread::sleep(PAUSE);
                highest = step(&files).max(highest);
            }
            Ok(highest)
        });
        let result = work();
        let highest = worker.finish();
        Ok((result?, highest?))
    }
}

fn evict(file: &File) {
    evict_from_cache(file).ok();
}

/// Opens each file below a directory. The server may remove some meanwhile.
fn visit(directory: &Path, action: &mut dyn FnMut(&File)) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let path = entry.path();
        if path.is_dir() {
            visit(&path, action);
        } else if let Ok(file) = File::open(path) {
            action(&file);
        }
    }
}
