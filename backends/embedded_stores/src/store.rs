//! The `ColdStore` over a library: the part that runs on the event loop.
//!
//! Memory: the buffers and the caches of the library are charged to an [`Account`] of the store, which gives
//! `buffer_memory` exactly. So a method enters the account while it allocates or frees buffers, but not while it calls
//! the engine or changes the table.

use crate::Kind;
use crate::error::classify;
use crate::records::{self, TRAILER_BYTES};
use crate::scan::{self, Scan};
use crate::table::{Place, Table};
use crate::threads::{Done, Read, Threads};
use crate::writes::Writes;
use dovetail_backends::sys::alloc::Account;
use dovetail_backends::sys::file::try_lock;
use dovetail_base::Micros;
use dovetail_seam::cold::{
    ColdError, ColdResult, ColdSettings, ColdSizes, ColdStore, Handle, ReadVisitor, Refusal,
    Scanned, Scanner, StartFrom,
};
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

/// The percentage of the limit that values may use, counted by [`Kind::space`]. The rest is for removed values, for
/// the pages that a transaction copies, and for gaps.
const VALUES_PERCENT: u64 = 70;
/// The percentage of the limit that values may use together with removed ones that the library still has.
const WITH_REMOVED_PERCENT: u64 = 76;

/// Makes a store that keeps its values in a library of this kind.
#[must_use]
pub fn open(kind: Kind, settings: ColdSettings) -> Box<dyn ColdStore> {
    Box::new(Store {
        kind,
        settings,
        threads: None,
        lock: None,
        account: Account::open(),
        is_counted_by_engine: Account::current() == Account::PROCESS,
        table: Table::new(),
        writes: Writes::new(),
        has_written: false,
        wanted: Vec::new(),
        ready: Vec::new(),
        scan: None,
        scan_number: 0,
        limit: 0,
        live_space: 0,
        removed_space: 0,
        sizes: ColdSizes::default(),
    })
}

struct Store {
    kind: Kind,
    settings: ColdSettings,
    /// `None` before the start.
    threads: Option<Threads>,
    /// The directory, once it is locked.
    lock: Option<File>,
    account: Account,
    /// Whether the engine counts the memory of the whole process. An engine with its own [`Account`] does not count the
    /// buffers of the store, so `buffer_memory` is 0 for it.
    is_counted_by_engine: bool,
    table: Table,
    writes: Writes,
    /// Whether a write has ended in this iteration.
    has_written: bool,
    /// The reads that the threads get at the end of this iteration.
    wanted: Vec<Read>,
    /// The records of the reads that have ended.
    ready: Vec<(Handle, ColdResult<Vec<u8>>)>,
    scan: Option<Scan>,
    /// Counts the scans, so that a chunk for an ended scan is recognized.
    scan_number: u64,
    limit: u64,
    /// The space of the values, counted by [`Kind::space`].
    live_space: u64,
    /// The space of the removed values that the library still has.
    removed_space: u64,
    sizes: ColdSizes,
}

impl fmt::Debug for Store {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Store({})", self.file().display())
    }
}

impl Store {
    fn file(&self) -> PathBuf {
        self.settings.folder.join(self.kind.file)
    }

    fn damaged(&self, handle: Handle) -> ColdError {
        let file = self.file();
        let number = handle.0;
        ColdError::damaged(format!("value {number} in {} is damaged", file.display()))
    }

    /// Checks the record that was read for `handle`, and returns its value.
    fn value<'a>(&self, handle: Handle, read: &'a ColdResult<Vec<u8>>) -> ColdResult<&'a [u8]> {
        let record = read.as_ref().map_err(ColdError::clone)?;
        let place = self.table.get(handle);
        let value = place.and_then(|place| records::value_of(place.key, record));
        value.ok_or_else(|| self.damaged(handle))
    }

    fn lock_folder(&self) -> io::Result<File> {
        fs::create_dir_all(&self.settings.folder)?;
        let folder = File::open(&self.settings.folder)?;
        if try_lock(&folder) {
            Ok(folder)
        } else {
            Err(io::Error::new(
                io::ErrorKind::ResourceBusy,
                "another process keeps its cold values here; give each server its own tiered-dir",
            ))
        }
    }

    fn remove_files(&self) -> io::Result<()> {
        for name in self.kind.other_files.iter().chain([&self.kind.file]) {
            match fs::remove_file(self.settings.folder.join(name)) {
                Err(cause) if cause.kind() != io::ErrorKind::NotFound => return Err(cause),
                _ => {}
            }
        }
        Ok(())
    }

    /// Whether the space of the values plus `more` bytes is above this percentage of the limit.
    fn has_reached(&self, percent: u64, more: u64) -> bool {
        self.limit > 0 && self.live_space + more > self.limit / 100 * percent
    }

    /// Whether a write must end before the store takes more values.
    fn is_busy(&self) -> bool {
        let needs_space = self.has_reached(WITH_REMOVED_PERCENT, self.removed_space);
        self.writes.is_batch_full() || (needs_space && self.removed_space > 0)
    }

    /// Gives the thread the next write, unless one is running.
    fn start_write(&mut self) {
        let _entered = self.account.enter();
        if let Some(threads) = &self.threads
            && let Some(write) = self.writes.start()
        {
            threads.write(write);
        }
    }

    /// Takes the results of the threads.
    fn collect(&mut self) {
        // Charge the allocations in this function to the store's own memory account.
        let _entered = self.account.enter();
        for done in self.threads.iter().flat_map(Threads::take_done) {
            match done {
                Done::Value(handle, read) => self.ready.push((handle, read)),
                Done::Chunk(number, chunk) => {
                    // Drop a chunk that was read for an earlier scan.
                    if number == self.scan_number
                        && let Some(scan) = &mut self.scan
                    {
                        scan.next = Some(chunk);
                        scan.is_reading = false;
                    }
                }
                Done::Write {
                    result,
                    written_bytes,
                    disk_bytes,
                } => {
                    self.writes.finish(result, |freed| {
                        // `space` estimates the bytes that such a record takes in the file.
                        self.removed_space -= (self.kind.space)(freed.len.into());
                    });
                    self.sizes.written_bytes += written_bytes;
                    self.sizes.disk_bytes = disk_bytes;
                    self.has_written = true;
                }
            }
        }
    }

    /// Makes the next chunk of the scan the current one when that is used up, and reads ahead. Returns false if the
    /// scan must wait for a thread.
    fn supply_scan(&mut self) -> ColdResult<bool> {
        self.collect();
        let (Some(scan), Some(threads)) = (&mut self.scan, &self.threads) else {
            return Ok(true);
        };
        if let Some(Err(error)) = &scan.next {
            return Err(error.clone());
        }

        let _entered = self.account.enter();
        if scan.keys.start >= scan.current.end
            && let Some(Ok(chunk)) = scan.next.take()
        {
            scan.current = chunk;
        }
        if let Some(keys) = scan.wanted(self.writes.written_end) {
            scan.is_reading = true;
            threads.read([Read::Chunk(self.scan_number, keys)]);
        }
        Ok(scan.keys.start < scan.current.end || !scan.is_reading)
    }
}

impl ColdStore for Store {
    fn start(&mut self, _nonce: u64, from: StartFrom<'_>) -> ColdResult<()> {
        from.without_index()?;
        let folder = self.settings.folder.display();
        let failed = |cause: &(dyn std::error::Error + 'static)| {
            classify("open", format!("can't use {folder}: {cause}"), cause)
        };
        self.lock = Some(self.lock_folder().map_err(|why| failed(&why))?);
        self.remove_files().map_err(|why| failed(&why))?;
        let _entered = self.account.enter();
        let library = (self.kind.create)(&self.file()).map_err(|why| failed(&*why))?;
        let threads = Threads::start(library, self.file(), Arc::clone(&self.settings.wake));
        self.threads = Some(threads.map_err(|why| failed(&why))?);
        Ok(())
    }

    fn set_limit(&mut self, bytes: u64) {
        self.limit = bytes;
        self.writes.set_limit(bytes);
    }

    fn put(&mut self, parts: &[&[u8]]) -> Result<Handle, Refusal> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }

        let len = TRAILER_BYTES + parts.iter().map(|part| part.len()).sum::<usize>();
        let place = Place {
            key: self.writes.next_key,
            len: u32::try_from(len).map_err(|_| Refusal::Full)?,
        };
        let handle = self.table.add(place);
        self.writes.next_key += 1;
        self.sizes.values += 1;
        self.sizes.live_bytes += len as u64;
        self.live_space += (self.kind.space)(place.len.into());

        // Charge the batch that collects new values to the store's own memory account.
        let entered = self.account.enter();
        self.writes
            .filling
            .push_value(place.key, len, handle, parts);
        drop(entered);

        // The store takes no more values until a write has ended, so start one now if possible.
        if self.is_busy() {
            self.collect();
            if self.writes.failure.is_none() {
                self.start_write();
            }
        }
        Ok(handle)
    }

    fn remove(&mut self, handle: Handle) {
        let Some(place) = self.table.remove(handle) else {
            return;
        };
        let space = (self.kind.space)(place.len.into());
        self.sizes.values -= 1;
        self.sizes.live_bytes -= u64::from(place.len);
        self.live_space -= space;
        let _entered = self.account.enter();
        if self.writes.remove(place) {
            self.removed_space += space;
        }
    }

    fn value_bytes(&self, handle: Handle) -> u64 {
        self.table.get(handle).map_or(0, |place| place.len.into())
    }

    fn start_read(&mut self, handle: Handle) {
        let _entered = self.account.enter();
        match self.table.get(handle) {
            None => self.ready.push((handle, Ok(Vec::new()))),
            Some(place) => match self.writes.get(place.key) {
                Some(record) => self.ready.push((handle, Ok(record.to_vec()))),
                None => self.wanted.push(Read::Value(handle, place)),
            },
        }
    }

    fn take_reads(&mut self, visit: &mut ReadVisitor<'_>) {
        self.collect();
        for (handle, read) in &self.ready {
            visit(*handle, self.value(*handle, read));
        }
        let _entered = self.account.enter();
        self.ready.clear();
    }

    fn read_now(&mut self, handle: Handle, into: &mut Vec<u8>) -> ColdResult<()> {
        let (Some(place), Some(threads)) = (self.table.get(handle), &self.threads) else {
            return Err(self.damaged(handle));
        };
        let entered = self.account.enter();
        let unwritten = self.writes.get(place.key);
        let read = unwritten.map_or_else(|| threads.read_now(place), |record| Ok(record.to_vec()));
        drop(entered);
        let result = self
            .value(handle, &read)
            .map(|value| value.clone_into(into));
        let _entered = self.account.enter();
        drop(read);
        result
    }

    fn tick(&mut self, now: Micros) -> Micros {
        self.collect();
        if let Some(threads) = self.threads.as_ref().filter(|_| !self.wanted.is_empty()) {
            let _entered = self.account.enter();
            threads.read(self.wanted.drain(..));
        }
        let mut due = self.writes.due(now, self.is_busy());
        if due <= now {
            self.start_write();
            due = Micros::NEVER;
        }
        // The end of a write may have ended a refusal that the engine has seen in this iteration.
        if std::mem::take(&mut self.has_written) || !self.ready.is_empty() {
            now
        } else {
            due
        }
    }

    fn refusal(&self) -> Option<Refusal> {
        if let Some(error) = &self.writes.failure {
            Some(Refusal::Failed(error.clone()))
        } else if self.has_reached(VALUES_PERCENT, 0) || self.table.is_full() {
            Some(Refusal::Full)
        } else {
            self.is_busy().then_some(Refusal::Busy)
        }
    }

    fn wait_until_ready(&mut self) {
        while self.refusal() == Some(Refusal::Busy) {
            self.start_write();
            match &self.threads {
                Some(threads) if self.is_busy() => threads.wait(),
                _ => return,
            }
            self.collect();
        }
    }

    fn begin_scan(&mut self) {
        self.end_scan();
        self.scan = Some(Scan::new(self.writes.next_key, self.sizes.values));
    }

    fn scan(&mut self, by: Scanner, visit: &mut dyn FnMut(Handle, &[u8])) -> ColdResult<Scanned> {
        if by == Scanner::Child {
            let file = self.file();
            return Err(ColdError::unsupported(format!(
                "a child cannot read {}",
                file.display()
            )));
        }

        // Wait until a thread has read the next chunk, unless the caller must not block.
        while !self.supply_scan()? {
            match &self.threads {
                Some(threads) if by == Scanner::Blocking => threads.wait(),
                _ => return Ok(Scanned::Waiting),
            }
        }

        let Some(scan) = &mut self.scan else {
            return Ok(Scanned::End);
        };
        // The scan goes through the chunks from the library, and then through the unwritten values.
        let from = scan.keys.start;
        let step = if from < scan.current.end {
            let records = scan.current.records.iter_from(from);
            scan::visit_some(records, from..scan.current.end, &self.table, visit)
        } else {
            let records = self.writes.iter_from(from);
            scan::visit_some(records, scan.keys.clone(), &self.table, visit)
        };
        let (next_key, visited) = match step {
            Ok(step) => step,
            Err(handle) => return Err(self.damaged(handle)),
        };

        scan.keys.start = next_key;
        scan.missing = scan.missing.saturating_sub(visited);
        match (scan.keys.is_empty(), scan.missing) {
            (false, _) => Ok(Scanned::More),
            (true, 0) => Ok(Scanned::End),
            (true, missing) => Err(ColdError::damaged(format!(
                "{} is damaged: {missing} values are missing",
                self.file().display()
            ))),
        }
    }

    fn end_scan(&mut self) {
        let _entered = self.account.enter();
        self.scan = None;
        self.scan_number += 1;
    }

    fn allows_child(&self) -> bool {
        false
    }

    fn sizes(&self) -> ColdSizes {
        ColdSizes {
            waiting_bytes: self.writes.waiting_bytes() as u64,
            index_memory: self.table.memory() as u64,
            ..self.sizes
        }
    }

    fn buffer_memory(&self) -> usize {
        if self.is_counted_by_engine {
            self.account.used()
        } else {
            0
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        self.threads = None;
        if self.lock.is_some() {
            // If files stay, the next start removes them or says why it cannot.
            drop(self.remove_files());
        }
    }
}
