//! A store for cold values: one file of slots whose sizes are powers of two.
//!
//! It implements `Library`, whose methods may wait for the disk. `embedded_stores::open` adds the threads, buffers, handles
//! and checksums of a `ColdStore`. A store that does its own asynchronous I/O implements `ColdStore` directly; begin with
//! `backends/src/cold/in_memory.rs` then.
//!
//! The errors of the file are passed on with `?`, so a full disk reaches the engine as `ErrorKind::NoSpace`. A record
//! with a wrong checksum becomes `ErrorKind::Damaged`. The group `files` of the conformance suite checks both.

use dovetail_bench::embedded_stores::{self, Kind, Library, Outcome, RecordVisitor};
use dovetail_bench::seam::cold::ColdStoreEntry;
use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The store, with the name that selects it on the command line: `tiering cold=slots`.
pub(crate) const STORE: ColdStoreEntry = ColdStoreEntry::new("slots", |settings| {
    Ok(embedded_stores::open(KIND, settings))
});

const KIND: Kind = Kind {
    file: "values.slots",
    other_files: &[],
    create,
    space: u64::next_power_of_two,
};

/// Writes each record into a free slot of its size, or at the end of the file.
struct Slots {
    file: File,
    index: Mutex<Index>,
}

#[derive(Default)]
struct Index {
    /// The offset and the length of each record. This takes more memory than a real store should.
    records: BTreeMap<u64, (u64, usize)>,
    /// The offsets of the free slots of each size.
    free: BTreeMap<usize, Vec<u64>>,
    /// The end of the last slot.
    end: u64,
}

impl Index {
    fn free_slots(&mut self, len: usize) -> &mut Vec<u64> {
        self.free.entry(len.next_power_of_two()).or_default()
    }

    fn take_slot(&mut self, len: usize) -> u64 {
        self.free_slots(len).pop().unwrap_or_else(|| {
            let offset = self.end;
            self.end += len.next_power_of_two() as u64;
            offset
        })
    }
}

fn create(path: &Path) -> Outcome<Box<dyn Library>> {
    let file = File::create_new(path)?;
    let index = Mutex::default();
    Ok(Box::new(Slots { file, index }))
}

impl Slots {
    fn index(&self) -> MutexGuard<'_, Index> {
        self.index.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Library for Slots {
    fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome {
        for (key, record) in records {
            // After a failure, the same records come again.
            self.remove(&[key])?;
            let offset = self.index().take_slot(record.len());
            self.index().records.insert(key, (offset, record.len()));
            self.file.write_all_at(record, offset)?;
        }
        Ok(())
    }

    fn remove(&self, keys: &[u64]) -> Outcome {
        let mut index = self.index();
        for key in keys {
            if let Some((offset, len)) = index.records.remove(key) {
                index.free_slots(len).push(offset);
            }
        }
        Ok(())
    }

    fn range(&self, mut keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome {
        let first = |keys: Range<u64>| {
            self.index()
                .records
                .range(keys)
                .next()
                .map(|(&key, &slot)| (key, slot))
        };
        while let Some((key, (offset, len))) = first(keys.clone()) {
            // The index is not locked during the read. If the record is removed meanwhile, the store ignores it.
            let mut record = vec![0; len];
            self.file.read_exact_at(&mut record, offset)?;
            if visit(key, &record).is_break() {
                break;
            }
            keys.start = key + 1;
        }
        Ok(())
    }
}
