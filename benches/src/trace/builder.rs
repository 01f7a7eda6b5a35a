//! Turns the records of any format into a [`Trace`]: samples and numbers the keys, and collects the statistics.
//!
//! The first keys are numbered in memory, and the requests go to a draft of the spool. Later keys get their numbers from
//! `overflow` when the trace has ended. A last pass over the draft puts these in.

use std::hint::select_unpredictable;

use anyhow::{Result, ensure};

use super::numbering::{Hash, Numbering};
use super::overflow::{Numbers, Overflow, positions_from};
use super::rows::lines_without_request;
use super::spool::{CHUNK_REQUESTS, Spool, Writer};
use super::stats::{Operations, Popularity};
use super::timeline::Timeline;
use super::{Accesses, Lookahead, NEVER, Op, Request, Sample, Trace, TraceStats};

/// How many keys are numbered in memory, in the order of their first requests. They take 4 MB.
const EARLY_KEYS: u32 = 1 << 17;
/// The timeline of a sampled trace gets a mark after this many requests.
const MARK_REQUESTS: u64 = 4096;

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
    /// The TTL that a write sets, in seconds; 0 for none. A read with a TTL sets it too, for the next time that the key is
    /// stored.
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
    draft: Writer,
    /// The most requests to take, including those that are not in the sample.
    limit: u64,
    sample: Option<Sample>,
    timeline: Timeline,
    numbering: Numbering,
    overflow: Overflow,
    batch: Box<Batch>,
    /// The number of accesses of size 0.
    skipped: u64,
    skipped_lines: u64,
    has_operations: bool,
}

impl Builder {
    pub(super) fn new(limit: Option<u64>) -> Result<Self> {
        Ok(Self {
            draft: Writer::new()?,
            limit: limit.unwrap_or(u64::MAX),
            sample: None,
            timeline: Timeline::default(),
            numbering: Numbering::new(EARLY_KEYS),
            overflow: Overflow::new(EARLY_KEYS)?,
            batch: Box::new(Batch {
                hashes: [Hash::of(0); CHUNK_REQUESTS],
                sizes: [0; CHUNK_REQUESTS],
                numbers: [0; CHUNK_REQUESTS],
                len: 0,
            }),
            skipped: 0,
            skipped_lines: 0,
            has_operations: false,
        })
    }

    /// Keeps only the requests for the keys of a sample, if there is one.
    pub(super) fn with_sample(self, sample: Option<Sample>) -> Self {
        Self { sample, ..self }
    }

    /// Whether the reader can stop.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.timeline.end.requests >= self.limit
    }

    /// Sets the time of the next accesses, in seconds since any point in time.
    #[inline]
    pub(super) fn set_time(&mut self, time: u64) {
        self.timeline.set_time(time);
    }

    /// Counts lines of a text that are no requests, such as titles, comments and empty lines.
    pub(super) fn skip_lines(&mut self, count: u64) {
        self.skipped_lines += count;
    }

    /// Counts a request of the full trace. Returns whether it is kept.
    #[inline(always)]
    fn count(&mut self, key: u64, op: Op, size: u32) -> bool {
        let is_kept = self.sample.is_none_or(|sample| sample.contains(key));
        let totals = &mut self.timeline.end;
        totals.requests += 1;
        totals.kept += u64::from(is_kept);
        if op == Op::Get {
            totals.reads += 1;
            totals.read_bytes += u64::from(size);
        }

        if self.sample.is_some() && totals.requests.is_multiple_of(MARK_REQUESTS) {
            self.timeline.mark();
        }
        is_kept
    }

    /// Adds a request of a format without operations: a read. One of size 0 is skipped, as in libCacheSim.
    #[inline(always)]
    pub(super) fn add_access(&mut self, key: u64, size: u32) -> Result<()> {
        if size == 0 {
            self.skipped += 1;
            return Ok(());
        }
        if !self.count(key, Op::Get, size) {
            return Ok(());
        }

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
        let (hashes, numbers) = (&self.batch.hashes[..len], &mut self.batch.numbers[..len]);
        self.numbering.count_all(hashes, numbers);
        if self.numbering.is_full() {
            for index in positions_from(Numbering::NO_NUMBER, numbers) {
                numbers[index] = self.overflow.push(hashes[index])?;
            }
        }

        self.draft.push_accesses(Accesses {
            keys: numbers,
            sizes: &self.batch.sizes[..len],
        })
    }

    /// Adds a request of a format with operations.
    pub(super) fn add(&mut self, record: Record) -> Result<()> {
        let Record { op, size, ttl, .. } = record;
        self.has_operations = true;
        self.set_time(record.time);
        let time = self.timeline.seconds();
        ensure!(
            time < u32::MAX,
            "the time {} is not in seconds",
            record.time
        );
        if !self.count(record.key, op, size) {
            return Ok(());
        }

        let hash = Hash::of(record.key);
        let key = match self.numbering.count(hash) {
            Numbering::NO_NUMBER => self.overflow.push(hash)?,
            number => number,
        };
        self.draft.push_operation(&Request {
            key,
            op,
            size,
            time,
            ttl,
            next_read: NEVER,
        })
    }

    /// Completes the statistics and the spool. `read_as` is for [`TraceStats::read_as`]. Fails if the trace has no reads.
    pub(super) fn finish(mut self, name: &str, mut read_as: String) -> Result<Trace> {
        if self.batch.len > 0 {
            self.flush_batch()?;
        }
        let totals = self.timeline.end;
        ensure!(totals.reads > 0, "has no requests that read an object");
        // Without operations, nothing but a warm-up depends on the times.
        if self.has_operations {
            self.timeline.ensure_in_order()?;
        }
        if self.skipped_lines > 0 {
            read_as += &format!(", skipping {}", lines_without_request(self.skipped_lines));
        }
        if self.skipped > 0 {
            read_as += &format!(", skipping {} requests of size 0", self.skipped);
        }

        let mut popularity = Popularity::default();
        self.numbering.drain_into(&mut popularity);
        drop(self.numbering);
        let late_numbers = if self.overflow.is_empty() {
            None
        } else {
            Some(self.overflow.finish(&mut popularity)?)
        };

        let keys = popularity.keys();
        let draft = self.draft.finish(keys)?;
        let mut tally = Tally::new(keys);
        let (spool, operations) = if self.has_operations {
            let (spool, mut operations) = tally.operations(&draft, late_numbers)?;
            operations.seconds = self.timeline.seconds();
            (spool, Some(operations))
        } else {
            (tally.accesses(draft, late_numbers)?, None)
        };
        ensure!(
            operations.map_or(totals.kept, |operations| operations.reads) > 0,
            "the sample has none of the reads of {name}: take a larger one"
        );

        let stats = TraceStats {
            trace: name.to_owned(),
            requests: usize::try_from(totals.kept)?,
            keys,
            one_hit_wonders: popularity.one_hit_wonders(),
            hot_requests: popularity.requests_for_hottest(keys.div_ceil(10)),
            bytes: tally.has_sizes.then_some(tally.bytes),
            operations,
            read_as,
            checksum: tally.checksum,
            sample: self.sample,
        };
        Ok(Trace {
            stats,
            timeline: self.timeline,
            spool,
        })
    }
}

/// Adds two numbers to a checksum. This runs for each request, so it takes only one multiplication.
#[inline]
fn mixed(checksum: u64, high: u32, low: u32) -> u64 {
    const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;
    let word = u64::from(high) << 32 | u64::from(low);
    (checksum.rotate_left(23) ^ word).wrapping_mul(GOLDEN_RATIO)
}

/// The last pass, which makes the spool from its draft, and collects the statistics that need the numbers of the keys.
struct Tally {
    keys: usize,
    /// A bit for each key, which its first request sets.
    seen: Vec<u64>,
    /// As [`TraceStats::bytes`].
    bytes: u64,
    has_sizes: bool,
    /// As [`TraceStats::checksum`].
    checksum: u64,
}

impl Tally {
    fn new(keys: usize) -> Self {
        Self {
            keys,
            seen: vec![0; keys.div_ceil(64)],
            bytes: 0,
            has_sizes: false,
            checksum: 0,
        }
    }

    /// Records a request for a key. Returns whether it is the first.
    #[inline]
    fn is_new(&mut self, key: u32) -> bool {
        let (word, bit) = (&mut self.seen[key as usize / 64], 1 << (key % 64));
        let is_new = *word & bit == 0;
        *word |= bit;
        is_new
    }

    fn add_accesses(&mut self, Accesses { keys, sizes }: Accesses<'_>) {
        // New keys come at random, so a branch would often be mispredicted.
        let (mut checksum, mut bytes) = (self.checksum, self.bytes);
        for (&key, &size) in keys.iter().zip(sizes) {
            bytes += select_unpredictable(self.is_new(key), u64::from(size), 0);
            checksum = mixed(checksum, key, size);
        }
        (self.checksum, self.bytes) = (checksum, bytes);
        self.has_sizes = self.has_sizes || sizes.iter().any(|&size| size != 1);
    }

    fn accesses(&mut self, draft: Spool, late_numbers: Option<Numbers>) -> Result<Spool> {
        let Some(mut late_numbers) = late_numbers else {
            draft.each_chunk_of_accesses(|accesses| {
                self.add_accesses(accesses);
                Ok(())
            })?;
            return Ok(draft);
        };

        let mut spool = Writer::new()?;
        draft.each_chunk_of_accesses(|Accesses { keys, sizes }| {
            let mut keys = keys.to_vec();
            late_numbers.resolve(&mut keys)?;
            let accesses = Accesses { keys: &keys, sizes };
            self.add_accesses(accesses);
            spool.push_accesses(accesses)
        })?;
        spool.finish(self.keys)
    }

    /// Also gives each request the TTL of its key.
    fn operations(
        &mut self,
        draft: &Spool,
        mut late_numbers: Option<Numbers>,
    ) -> Result<(Spool, Operations)> {
        let mut spool = Writer::new()?;
        let mut states = vec![Key::default(); self.keys];
        let mut counts = Operations::default();
        draft.each_chunk(Lookahead::Nothing, |requests| {
            let mut keys = Vec::from_iter(requests.iter().map(|request| request.key));
            if let Some(late_numbers) = &mut late_numbers {
                late_numbers.resolve(&mut keys)?;
            }

            for (request, key) in requests.iter().zip(keys) {
                let Request { op, size, time, .. } = *request;
                let state = &mut states[key as usize];
                state.apply(request, &mut counts);
                counts.cold_reads += u64::from(self.is_new(key) && op == Op::Get);

                let ttl = state.ttl;
                for (high, low) in [(key, size), (time, ttl), (0, op as u32)] {
                    self.checksum = mixed(self.checksum, high, low);
                }
                spool.push_operation(&Request {
                    key,
                    ttl,
                    ..*request
                })?;
            }
            Ok(())
        })?;

        self.bytes = states.iter().map(|key| u64::from(key.largest)).sum();
        self.has_sizes = states.iter().any(|key| key.largest != 1);
        Ok((spool.finish(self.keys)?, counts))
    }
}

impl Key {
    /// Applies a request with the TTL of its record, and adds it to `counts`.
    fn apply(&mut self, request: &Request, counts: &mut Operations) {
        let Request { op, size, ttl, .. } = *request;
        match op {
            Op::Get => {
                counts.reads += 1;
                counts.reads_with_ttl += u64::from(ttl > 0);
                self.size = if size > 0 { size } else { self.size };
                self.ttl = if ttl > 0 { ttl } else { self.ttl };
            }
            Op::Set | Op::Add | Op::Replace => {
                counts.writes += 1;
                counts.writes_with_ttl += u64::from(ttl > 0);
                self.size = size;
                self.ttl = ttl;
            }
            Op::Append => {
                counts.writes += 1;
                self.size = self.size.saturating_add(size);
            }
            Op::Delete => counts.deletes += 1,
        }
        self.largest = self.largest.max(self.size);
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
            sample: None,
        };
        assert_eq!(stats, expected);
    }

    /// Builds a trace in which `early` keys are numbered in memory.
    fn with_early_keys(early: u32, add: impl Fn(&mut Builder) -> Result<()>) -> Trace {
        let built = Trace::parsed(|all| {
            all.numbering = Numbering::new(early);
            all.overflow = Overflow::new(early)?;
            add(all).map(|()| String::new())
        });
        built.expect("a temporary file")
    }

    #[test]
    fn keys_beyond_the_memory_change_nothing_but_their_numbers() {
        // The hot key fills several blocks of its partition.
        let key_at = |at: u32| {
            u64::from(if at > 999 && at % 2 == 1 {
                1 << 30
            } else {
                at * at % 2003
            })
        };
        let accesses = |all: &mut Builder| {
            (0..10_000).try_for_each(|at| all.add_access(key_at(at), at % 7 + 1))
        };
        let operations = |all: &mut Builder| {
            (0..10_000).try_for_each(|at| {
                all.add(Record {
                    key: key_at(at),
                    op: [Op::Get, Op::Set, Op::Get, Op::Append, Op::Delete][at as usize % 5],
                    size: at % 7,
                    time: u64::from(at / 100),
                    ttl: at % 3,
                })
            })
        };

        for add in [
            &accesses as &dyn Fn(&mut Builder) -> Result<()>,
            &operations,
        ] {
            let [small, large] = [100, EARLY_KEYS].map(|early| with_early_keys(early, add));
            assert_ne!(small.stats.checksum, large.stats.checksum);
            let checksum = large.stats.checksum;
            assert_eq!(
                TraceStats {
                    checksum,
                    ..small.stats.clone()
                },
                large.stats
            );

            let mut renamed = vec![None; small.distinct()];
            for (found, expected) in small.requests().into_iter().zip(large.requests()) {
                let key = *renamed[found.key as usize].get_or_insert(expected.key);
                assert_eq!(Request { key, ..found }, expected);
            }
        }
    }

    #[test]
    fn read_with_a_ttl_sets_the_ttl_of_its_key() {
        let trace = with_early_keys(EARLY_KEYS, |all| {
            [0, 9, 0].into_iter().try_for_each(|ttl| {
                all.add(Record {
                    key: 7,
                    op: Op::Get,
                    size: 1,
                    time: 0,
                    ttl,
                })
            })
        });
        let ttls = Vec::from_iter(trace.requests().iter().map(|request| request.ttl));
        assert_eq!(ttls, [0, 9, 9]);
        assert!(trace.has_ttls());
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
