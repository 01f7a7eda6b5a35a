//! The position of a scan, which goes through the keys in ascending order.

use crate::records;
use crate::table::Table;
use crate::threads::Chunk;
use dovetail_seam::cold::{ColdResult, Handle};
use std::ops::Range;

/// A step of a scan ends after this many bytes of records.
const STEP_BYTES: usize = 64 << 10;

/// A running scan.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The keys that are not visited yet. Values that come after the beginning of the scan have higher keys.
    pub(crate) keys: Range<u64>,
    /// The number of values that are not visited yet.
    pub(crate) missing: u64,
    /// The records from the library that are being visited.
    pub(crate) current: Chunk,
    /// The records after `current`, when a thread has read them.
    pub(crate) next: Option<ColdResult<Chunk>>,
    /// Whether a thread is reading `next`.
    pub(crate) is_reading: bool,
}

impl Scan {
    /// A scan of the `values` values that have keys below `end`.
    pub(crate) fn new(end: u64, values: u64) -> Self {
        Self {
            keys: 0..end,
            missing: values,
            ..Self::default()
        }
    }

    /// The keys that a thread should read ahead now, if any. The library has all values below `written_end`.
    pub(crate) fn wanted(&self, written_end: u64) -> Option<Range<u64>> {
        let keys = self.keys.start.max(self.current.end)..self.keys.end.min(written_end);
        (!self.is_reading && self.next.is_none() && !keys.is_empty()).then_some(keys)
    }
}

/// Calls `visit` with the first few of `records`, which must be all records in the range `keys`. Skips the records of
/// removed values. Returns the key at which the scan continues and the number of visited values. The error is the
/// handle of a damaged value.
pub(crate) fn visit_some<'a>(
    records: impl Iterator<Item = (u64, &'a [u8])>,
    keys: Range<u64>,
    table: &Table,
    visit: &mut dyn FnMut(Handle, &[u8]),
) -> Result<(u64, u64), Handle> {
    let mut bytes = 0;
    let mut visited = 0;
    for (key, record) in records.take_while(|(key, _)| *key < keys.end) {
        if bytes >= STEP_BYTES {
            return Ok((key, visited));
        }
        bytes += record.len();

        let has_key =
            |handle: &Handle| table.get(*handle).is_some_and(|place| { place.key } == key);
        if let Some(handle) = records::handle_of(record).filter(has_key) {
            visit(handle, records::value_of(key, record).ok_or(handle)?);
            visited += 1;
        }
    }
    Ok((keys.end, visited))
}
