//! Turns the records of any format into a [`Trace`]: numbers the keys, and collects the statistics.

use std::collections::HashMap;

use anyhow::{Result, ensure};

use super::spool::Writer;
use super::stats::Operations;
use super::{NEVER, Op, Request, Trace, TraceStats};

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

/// The statistics of a key, from the requests so far.
#[derive(Clone, Copy, Default)]
struct Key {
    /// Saturates.
    requests: u32,
    /// The size of the object after the last write, as far as it is known.
    size: u32,
    largest: u32,
    /// The TTL of the last write.
    ttl: u32,
}

pub(super) struct Builder {
    spool: Writer,
    /// The most requests to take.
    limit: u64,
    numbers: HashMap<u64, u32>,
    keys: Vec<Key>,
    first_time: Option<u64>,
    operations: Operations,
    has_operations: bool,
}

impl Builder {
    pub(super) fn new(limit: Option<u64>) -> Result<Self> {
        Ok(Self {
            spool: Writer::new()?,
            limit: limit.unwrap_or(u64::MAX),
            numbers: HashMap::new(),
            keys: Vec::new(),
            first_time: None,
            operations: Operations::default(),
            has_operations: false,
        })
    }

    /// Whether the reader can stop.
    pub(super) fn is_full(&self) -> bool {
        self.spool.len() >= self.limit
    }

    pub(super) fn requests(&self) -> u64 {
        self.spool.len()
    }

    /// Adds a request of a format without operations: a read. A key keeps the size of its first request, and a size of
    /// 0 counts as 1.
    pub(super) fn add_access(&mut self, key: u64, size: u32) -> Result<()> {
        let number = self.number_of(key)?;
        let size = match self.keys[number as usize].size {
            0 => size.max(1),
            first => first,
        };
        self.push(
            number,
            Record {
                key,
                op: Op::Get,
                size,
                time: 0,
                ttl: 0,
            },
        )
    }

    /// Adds a request of a format with operations.
    pub(super) fn add(&mut self, record: Record) -> Result<()> {
        self.has_operations = true;
        let number = self.number_of(record.key)?;
        self.push(number, record)
    }

    fn number_of(&mut self, key: u64) -> Result<u32> {
        let next = u32::try_from(self.keys.len())?;
        ensure!(
            next < u32::MAX,
            "has more than 4 billion keys: use a part of it"
        );
        let number = *self.numbers.entry(key).or_insert(next);
        if number == next {
            self.keys.push(Key::default());
        }
        Ok(number)
    }

    /// Counts a record of the key with this number, and appends it to the spool as a request.
    fn push(&mut self, number: u32, record: Record) -> Result<()> {
        let Record { op, size, .. } = record;
        let key = &mut self.keys[number as usize];
        let counts = &mut self.operations;
        match op {
            Op::Get => {
                counts.reads += 1;
                counts.cold_reads += u64::from(key.requests == 0);
                key.size = if size > 0 { size } else { key.size };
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
        key.requests = key.requests.saturating_add(1);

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

        self.spool.push(&Request {
            key: number,
            op,
            size,
            time: counts.seconds,
            ttl: key.ttl,
            next_read: NEVER,
        })
    }

    /// Completes the statistics and the spool. Fails if the trace has no reads.
    pub(super) fn finish(self, name: &str) -> Result<Trace> {
        ensure!(self.operations.reads > 0, "has no requests that read");
        let mut counts: Vec<u32> = self.keys.iter().map(|key| key.requests).collect();
        counts.sort_unstable();
        let hot = counts.iter().rev().take(counts.len().div_ceil(10));
        let bytes = self.keys.iter().map(|key| u64::from(key.largest)).sum();

        let stats = TraceStats {
            trace: name.to_owned(),
            requests: usize::try_from(self.spool.len())?,
            keys: counts.len(),
            one_hit_wonders: counts.iter().filter(|&&count| count == 1).count(),
            hot_requests: hot.map(|&count| count as usize).sum(),
            bytes: self
                .keys
                .iter()
                .any(|key| key.largest != 1)
                .then_some(bytes),
            operations: self.has_operations.then_some(self.operations),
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
        let expected = TraceStats {
            trace: "t".to_owned(),
            requests: 26,
            keys: 20,
            one_hit_wonders: 17,
            hot_requests: 7,
            bytes: Some(40),
            operations: None,
        };
        assert_eq!(Trace::of(&keys, &[2; 20]).stats, expected);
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
