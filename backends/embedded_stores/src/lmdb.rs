//! The store `lmdb`: a B-tree in a memory-mapped file, through the crate `heed`.
//!
//! LMDB has no cache of its own. The pages that were read count as resident memory of the process, although the kernel
//! takes them back when it needs them. The file never shrinks; its free pages are used again. A read that the disk
//! fails ends the process with `SIGBUS`, as with any mapped file.

use crate::{Kind, Library, Outcome, RecordVisitor};
use dovetail_backends::sys::process::page_bytes;
use dovetail_seam::cold::ColdStoreEntry;
use heed::byteorder::BigEndian;
use heed::types::{Bytes, U64};
use heed::{CommitOrAbort, Database, Env, EnvFlags, EnvOpenOptions, PutFlags, WithoutTls};
use std::convert::Infallible;
use std::io::ErrorKind;
use std::ops::Range;
use std::path::Path;
use std::sync::LazyLock;

/// The row for `tiered-store lmdb`.
pub const STORE: ColdStoreEntry = ColdStoreEntry {
    name: "lmdb",
    open: |settings| Ok(crate::open(KIND, settings)),
};

const KIND: Kind = Kind {
    file: "values.lmdb",
    other_files: &["values.lmdb-lock"],
    create,
    space,
};

/// The file cannot grow beyond the size of its map. The map takes addresses only, but a process may have too few of
/// them; then a smaller size in this range is used.
const MAP_BYTES: Range<usize> = 1 << 28..1 << 43;
/// The bytes that a page of the tree has for each record: its key, its header and its offset.
const NODE_BYTES: u64 = 18;
const PAGE_HEADER_BYTES: u64 = 16;

struct Lmdb {
    env: Env<WithoutTls>,
    records: Database<'static, U64<BigEndian>, Bytes>,
}

/// A record that takes more than half a page gets whole pages of its own. Shorter ones count twice, because random
/// removals leave their pages less than half full.
fn space(len: u64) -> u64 {
    static PAGE_BYTES: LazyLock<u64> = LazyLock::new(|| page_bytes() as u64);
    if len + NODE_BYTES + PAGE_HEADER_BYTES > *PAGE_BYTES / 2 {
        NODE_BYTES + (len + PAGE_HEADER_BYTES).next_multiple_of(*PAGE_BYTES)
    } else {
        2 * (NODE_BYTES + len)
    }
}

fn create(file: &Path) -> Outcome<Box<dyn Library>> {
    let mut map_bytes = MAP_BYTES.end;
    let env = loop {
        match map(file, map_bytes) {
            Err(heed::Error::Io(cause))
                if cause.kind() == ErrorKind::OutOfMemory && map_bytes > MAP_BYTES.start =>
            {
                map_bytes /= 2;
            }
            mapped => break mapped?,
        }
    };
    let created = env.create_databases_and_commit(env.write_txn()?, |opener, transaction| {
        let records = opener.create_database::<U64<BigEndian>, Bytes>(transaction, None);
        records.map(CommitOrAbort::<_, Infallible>::Commit)
    });
    let CommitOrAbort::Commit(records) = created?;
    Ok(Box::new(Lmdb { env, records }))
}

#[expect(unsafe_code, reason = "heed has no safe way to open a database")]
fn map(file: &Path, bytes: usize) -> heed::Result<Env<WithoutTls>> {
    let mut options = EnvOpenOptions::new().read_txn_without_tls();
    options.map_size(bytes);
    // Reading ahead would fill the memory with the neighbours of each value.
    let flags = EnvFlags::NO_SUB_DIR | EnvFlags::NO_SYNC | EnvFlags::NO_READ_AHEAD;
    // SAFETY: without syncs, a crash of the machine can damage the file. No later process opens it.
    unsafe { options.flags(flags) };
    // SAFETY: only LMDB may change the mapped file. The file is new, its directory is locked against other servers,
    // and the store never calls the library in a forked child.
    unsafe { options.open(file) }
}

impl Library for Lmdb {
    fn append(&self, records: &mut dyn Iterator<Item = (u64, &[u8])>) -> Outcome {
        let mut transaction = self.env.write_txn()?;
        for (key, record) in records {
            // With this flag, LMDB fills each page completely instead of splitting it in the middle.
            self.records
                .put_with_flags(&mut transaction, PutFlags::APPEND, &key, record)?;
        }
        Ok(transaction.commit()?)
    }

    fn remove(&self, keys: &[u64]) -> Outcome {
        let mut transaction = self.env.write_txn()?;
        for key in keys {
            self.records.delete(&mut transaction, key)?;
        }
        Ok(transaction.commit()?)
    }

    fn get(&self, key: u64, visit: &mut dyn FnMut(&[u8])) -> Outcome {
        let transaction = self.env.read_txn()?;
        if let Some(record) = self.records.get(&transaction, &key)? {
            visit(record);
        }
        Ok(())
    }

    fn range(&self, keys: Range<u64>, visit: &mut RecordVisitor<'_>) -> Outcome {
        let transaction = self.env.read_txn()?;
        for entry in self.records.range(&transaction, &keys)? {
            let (key, record) = entry?;
            if visit(key, record).is_break() {
                break;
            }
        }
        Ok(())
    }
}
