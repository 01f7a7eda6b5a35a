//! The two rules of `docs/operations/sizing.md` for the memory and the disk space that a server needs beyond its data.

use crate::MB;
use crate::cell::{Cell, Writes};

/// To save, rewrite, sync and restart, a server needs this much more memory than at rest.
const SPARE_MEMORY_PERCENT: u64 = 25;
const SPARE_MEMORY_MIN: u64 = 32 * MB;

/// The disk needs space for so many snapshots.
const SNAPSHOTS: u64 = 2;
const SNAPSHOTS_WITH_AOF: u64 = 5;
/// A snapshot grows with the small writes, and the file system needs blocks to describe its files.
const SNAPSHOT_SLACK: u64 = 4 * MB;

/// The memory for a server that takes `at_rest` bytes with its data.
pub(crate) fn memory(at_rest: u64) -> u64 {
    at_rest + SPARE_MEMORY_MIN.max(at_rest * SPARE_MEMORY_PERCENT / 100)
}

/// Whether the guide promises that [`memory`] is enough for this cell.
pub(crate) fn promises_memory(cell: Cell) -> bool {
    cell.persists()
        && cell.writes == Writes::Light
        && cell.burst.is_none()
        && !cell.mostly_waits()
        && cell.has_usable_disk()
}

/// The free space of a small disk.
pub(crate) fn disk_space(cell: Cell, snapshot_bytes: u64) -> u64 {
    let snapshots = if cell.starts_with_aof() {
        SNAPSHOTS_WITH_AOF
    } else {
        SNAPSHOTS
    };
    snapshots * (snapshot_bytes + SNAPSHOT_SLACK)
}
