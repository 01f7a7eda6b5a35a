//! The cold stores of Dovetail.
//!
//! The stores that need a library have their rows in `backends/embedded_stores/tests`, so that only a long run builds them.

use dovetail_backends::cold::value_log::{LogSizes, LogStore};
use dovetail_backends::cold::{COLD_STORES, Compressed};
use dovetail_config::Compression;
use dovetail_seam::cold::{ColdStore as _, ColdStoreEntry};
use dovetail_tests::sim::SimBlocks;

/// The log as it runs where the system refuses `io_uring`.
#[cfg(feature = "slow-tests")]
const LOG_WITH_THREADS: ColdStoreEntry = ColdStoreEntry::new("log", |settings| {
    use dovetail_backends::cold::value_log::{ReadsBy, SystemIo};

    let io = SystemIo::new(settings, ReadsBy::Threads)?;
    Ok(Box::new(LogStore::new(Box::new(io), LogSizes::DEFAULT)))
});

/// The log with tiny files and buffers, on the disk of the simulations.
const SIMULATED_LOG: ColdStoreEntry = ColdStoreEntry::new("log", |settings| {
    let io = SimBlocks::with_own_clock(1, settings.wake);
    Ok(Box::new(LogStore::new(Box::new(io), LogSizes::TINY)))
});

/// The log as the server uses it by default.
const COMPRESSED_LOG: ColdStoreEntry = ColdStoreEntry::new("log", |settings| {
    let mut store = Compressed::new((row("log").open)(settings)?);
    store.set_compression(Compression::Lz4)?;
    Ok(Box::new(store))
});

fn row(name: &str) -> ColdStoreEntry {
    *COLD_STORES.iter().find(|row| row.name == name).unwrap()
}

crate::cold_store! {
    #[cfg(feature = "slow-tests")]
    log: row("log") => values, scans, files, child, checkpoints;
    #[cfg(feature = "slow-tests")]
    log_with_threads: LOG_WITH_THREADS => values, scans, files, child, checkpoints;
    compressed_log: COMPRESSED_LOG => values, scans, files, child, checkpoints;
    simulated_log: SIMULATED_LOG => values, scans, child;
    memory: row("memory") => values, scans, child, no_checkpoints;
}

#[test]
fn no_store_is_left_out() {
    let mut rows: Vec<&str> = COLD_STORES.iter().map(|row| row.name).collect();
    rows.sort_unstable();
    assert_eq!(rows, ["log", "memory"]);
}
