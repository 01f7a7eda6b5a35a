//! Checks that the stores of this package keep the contract of the `ColdStore` trait.
//!
//! Without the features `lmdb` and `redb`, it checks the code that they share, over a map in memory.

#![forbid(unsafe_code)]
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

#[macro_use]
#[path = "../../../tests/conformance/cold/suite/mod.rs"]
mod suite;

use dovetail_backends::sys::alloc::Counting;
use dovetail_libraries::{Kind, Library, Outcome, RecordVisitor};
use dovetail_seam::cold::ColdStoreEntry;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Mutex;

/// With this allocator, the cases see the memory of the libraries, too.
#[global_allocator]
static ALLOCATOR: Counting = Counting;

#[cfg(feature = "lmdb")]
conforms! {
    lmdb: dovetail_libraries::lmdb::STORE => values, scans, files, no_child, no_keep;
}

#[cfg(feature = "redb")]
conforms! {
    redb: dovetail_libraries::redb::STORE => values, scans, files, no_child, no_keep;
}

conforms! {
    map: MAP => values, scans, no_child, no_keep;
}

const MAP: ColdStoreEntry = ColdStoreEntry {
    name: "map",
    open: |settings| {
        let kind = Kind {
            file: "none",
            other_files: &[],
            create: |_| Ok(Box::new(Map::default())),
            space: |len| len,
        };
        Ok(dovetail_libraries::open(kind, settings))
    },
};

/// A library without a file. It is stricter than a real one: it fails if a removed key does not exist.
#[derive(Default)]
struct Map(Mutex<BTreeMap<u64, Vec<u8>>>);

impl Library for Map {
    fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome {
        let mut map = self.0.lock().unwrap();
        for (key, record) in records {
            if map.range(key..).next().is_some() {
                return Err("the keys do not ascend".into());
            }
            map.insert(key, record.to_vec());
        }
        Ok(())
    }

    fn remove(&self, keys: &[u64]) -> Outcome {
        let mut map = self.0.lock().unwrap();
        for key in keys {
            map.remove(key).ok_or("there is no such key")?;
        }
        Ok(())
    }

    fn get(&self, key: u64, visit: &mut dyn FnMut(&[u8])) -> Outcome {
        visit(
            self.0
                .lock()
                .unwrap()
                .get(&key)
                .ok_or("there is no such key")?,
        );
        Ok(())
    }

    fn range(&self, keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome {
        let map = self.0.lock().unwrap();
        map.range(keys)
            .any(|(key, record)| visit(*key, record).is_break());
        Ok(())
    }
}
