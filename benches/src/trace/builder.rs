//! Turns the records of any format into a [`Trace`]: numbers the keys, and collects the statistics.

use std::hint::select_unpredictable;

use anyhow::{Result, ensure};

use super::numbering::{Hash, Numbering};
use super::spool::{CHUNK_REQUESTS, Writer};
use super::stats::Operations;
use super::{Accesses, NEVER, Op, Request, Trace, TraceStats};

/// A request as a file has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Record {
    /// The key, or its hash.
    pub(super) key: u64,
    pub(super) op: Op,
    /// As [`Request::size`].
    pub(super) size: u32,
    /// Seconds since any point in time.
    pub(super) time: u64,
    /// The TTL that a write sets, in seconds; 0 for none.
    pub(super) ttl: u32,
}

/// The accesses that are not in the spool yet. Each step of their processing is a short loop over the whole batch.
struct Batch {
    hashes: [Hash; CHUNK_REQUESTS],
    sizes: [u32; CHUNK_REQUESTS],
    /// Scratch space for the numbers of the keys.
    numbers: [u32; CHUNK_REQUESTS],
    len: usize,
}

/// The state of a key in a trace with operations, after the requests so far.
#[derive(Clone, Copy, Default)]
struct Key {
    /// The size of the object after the last write, as far as it is known.
    size: u32,
    largest: u32,
    /// The TTL of the last write.
    ttl: u32,
}

/// Takes either accesses or records with operations, never both.
pub(super) struct Builder {
    spool: Writer,
    /// The most requests to take.
    limit: u64,
    requests: u64,
    numbering: Numbering,
    batch: Box<Batch>,
    /// The number of accesses of size 0.
    skipped: u64,
    /// As [`TraceStats::bytes`].
    bytes: u64,
    has_sizes: bool,
    /// Empty unless the trace has operations.
    keys: Vec<Key>,
    first_time: Option<u64>,
    operations: Operations,
    /// As [`TraceStats::checksum`].
    checksum: u64,
}

/// Adds two numbers to a checksum. This runs for each request, so it takes only one multiplication.
#[inline]
fn mixed(checksum: u64, high: u32, low: u32) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let word = u64::from(high) << 32 | u64::from(low);
    (checksum.rotate_left(23) ^ word).wrapping_mul(GOLDEN_RATIO)
}

impl Builder {
    pub(super) fn new(limit: Option<u64>) -> Result<Self> {
        Ok(Self {
            spool: Writer::new()?,
            limit: limit.unwrap_or(u64::MAX),
            requests: 0,
            numbering: Numbering::new(),
            batch: Box::new(Batch {
                hashes: [Hash::of(0); CHUNK_REQUESTS],
                sizes: [0; CHUNK_REQUESTS],
                numbers: [0; CHUNK_REQUESTS],
                len: 0,
            }),
            skipped: 0,
            bytes: 0,
            has_sizes: false,
            keys: Vec::new(),
            first_time: None,
            operations: Operations::default(),
            checksum: 0,
        })
    }

    /// Whether the reader can stop.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.requests >= self.limit
    }

    /// Adds a request of a format without operations: a read. One of size 0 is skipped, as in libCacheSim.
    #[inline(always)]
    pub(super) fn add_access(&mut self, key: u64, size: u32) -> Result<()> {
        if size == 0 {
            self.skipped += 1;
            return Ok(());
        }

        self.requests += 1;
        let index = self.batch.len;
        self.batch.hashes[index] = Hash::of(key);
        self.batch.sizes[index] = size;
        self.batch.len = index + 1;
        if self.batch.len == CHUNK_REQUESTS {
            self.flush_batch()?;
        }
        Ok(())
    }

    fn flush_batch(&mut self) -> Result<()> {
        let len = std::mem::take(&mut self.batch.len);
        let (numbers, sizes) = (&mut self.batch.numbers[..len], &self.batch.sizes[..len]);
        let mut next_number = self.numbering.keys();
        self.numbering
            .count_all(&self.batch.hashes[..len], numbers)?;

        // New keys come at random, so a branch would often be mispredicted.
        let (mut checksum, mut bytes) = (self.checksum, self.bytes);
        for (&number, &size) in numbers.iter().zip(sizes) {
            let is_new = number as usize == next_number;
            next_number += usize::from(is_new);
            bytes += select_unpredictable(is_new, u64::from(size), 0);
            checksum = mixed(checksum, number, size);
        }
        (self.checksum, self.bytes) = (checksum, bytes);
        self.has_sizes = self.has_sizes || sizes.iter().any(|&size| size != 1);

        self.spool.push_accesses(Accesses {
            keys: numbers,
            sizes,
        })
    }

    /// Adds a request of a format with operations.
    pub(super) fn add(&mut self, record: Record) -> Result<()> {
        self.requests += 1;
        let number = self.numbering.count(Hash::of(record.key))?;
        let is_new = number as usize == self.keys.len();
        if is_new {
            self.keys.push(Key::default());
        }

        let Record { op, size, .. } = record;
        let key = &mut self.keys[number as usize];
        let counts = &mut self.operations;
        match op {
            Op::Get => {
                counts.reads += 1;
                counts.cold_reads += u64::from(is_new);
                key.size = if size > 0 { size } else { key.size };
                if record.ttl > 0 {
                    key.ttl = record.ttl;
                    counts.writes_with_ttl += 1;
                }
            }
            Op::Set | Op::Add | Op::Replace => {
                counts.writes += 1;
                counts.writes_with_ttl += u64::from(record.ttl > 0);
                key.size = size;
                key.ttl = record.ttl;
            }
            Op::Append => {
                counts.writes += 1;
                key.size = key.size.saturating_add(size);
            }
            Op::Delete => counts.deletes += 1,
        }
        key.largest = key.largest.max(key.size);

        // Merged logs are not quite in order, but the time of a cache never runs backwards.
        let since = record
            .time
            .saturating_sub(*self.first_time.get_or_insert(record.time));
        ensure!(
            since < u32::MAX.into(),
            "the time {} is not in seconds",
            record.time
        );
        counts.seconds = counts.seconds.max(u32::try_from(since)?);

        for (high, low) in [(number, size), (counts.seconds, key.ttl), (0, op as u32)] {
            self.checksum = mixed(self.checksum, high, low);
        }
        self.spool.push_operation(&Request {
            key: number,
            op,
            size,
            time: counts.seconds,
            ttl: key.ttl,
            next_read: NEVER,
        })
    }

    /// Completes the statistics and the spool. `read_as` is for [`TraceStats::read_as`]. Fails if the trace has no reads.
    pub(super) fn finish(mut self, name: &str, mut read_as: String) -> Result<Trace> {
        if self.batch.len > 0 {
            self.flush_batch()?;
        }
        let operations = (!self.keys.is_empty()).then_some(self.operations);
        let reads = operations.map_or(self.requests, |operations| operations.reads);
        ensure!(reads > 0, "has no requests that read an object");
        for key in &self.keys {
            self.bytes += u64::from(key.largest);
            self.has_sizes |= key.largest != 1;
        }
        if self.skipped > 0 {
            read_as += &format!(", skipping {} requests of size 0", self.skipped);
        }

        let mut counts = self.numbering.into_request_counts();
        let cold_keys = counts.len() - counts.len().div_ceil(10);
        counts.select_nth_unstable(cold_keys);
        let stats = TraceStats {
            trace: name.to_owned(),
            requests: usize::try_from(self.requests)?,
            keys: counts.len(),
            one_hit_wonders: counts.iter().filter(|&&count| count == 1).count(),
            hot_requests: counts[cold_keys..]
                .iter()
                .map(|&count| count as usize)
                .sum(),
            bytes: self.has_sizes.then_some(self.bytes),
            operations,
            read_as,
            checksum: Some(self.checksum),
        };
        let spool = self.spool.finish(counts.len())?;
        Ok(Trace { stats, spool })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rare_and_hot_keys_are_counted() {
        let keys: Vec<u32> = (0..20).chain([3, 3, 3, 9, 9, 5]).collect();
        let stats = Trace::of(&keys, &[2; 20]).stats;
        let expected = TraceStats {
            trace: "t".to_owned(),
            requests: 26,
            keys: 20,
            one_hit_wonders: 17,
            hot_requests: 7,
            bytes: Some(40),
            operations: None,
            read_as: String::new(),
            checksum: stats.checksum,
        };
        assert_eq!(stats, expected);
    }

    #[test]
    fn next_read_is_found_across_chunks_and_not_across_writes() {
        let keys: Vec<u32> = (0..20_000).chain(0..20_000).collect();
        let next =
            |trace: Trace| Vec::from_iter(trace.requests().iter().map(|request| request.next_read));
        let expected: Vec<u64> = (20_000..40_000).chain([NEVER; 20_000]).collect();
        assert_eq!(next(Trace::of_keys("t", &keys).unwrap()), expected);
        let lines = ["get", "set", "append", "get", "delete", "get"]
            .map(|op| format!("0,a,1,1,0,{op},0\n"));
        assert_eq!(
            next(Trace::of_csv(&lines.concat())),
            [NEVER, 3, 3, NEVER, 5, NEVER]
        );
    }
}
