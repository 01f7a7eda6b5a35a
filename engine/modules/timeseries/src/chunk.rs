//! A chunk: consecutive samples of a series, in the encoding (Gorilla compression) that Redis uses in its files.
//!
//! The compressed encoding is that of the Gorilla paper (Pelkonen et al., 2015). The first sample is stored beside
//! the bits. Each later one appends the change of the interval between timestamps, and the bits in which its value
//! differs from the one before. Bits fill 64-bit words from the lowest bit on.
//! The uncompressed encoding has two words for each sample.

use dovetail_base::varint;
use dovetail_config::ChunkEncoding;
use dovetail_memory::{Mover, heap_bytes};
use dovetail_seam::value_type::{Damaged, DirectoryReader, DirectoryWriter, Page, PageWriter};

/// The number of bits that hold a change of the interval, by the number of ones in the prefix of its code.
const CHANGE_BITS: [u32; 7] = [0, 5, 8, 11, 15, 32, 64];
/// The longest prefix of a timestamp's code: six ones, without a closing zero.
const PREFIX_MAX: u32 = 6;
/// The bits of one uncompressed sample.
const PLAIN_BITS: u32 = 128;
/// The largest chunk in a file. Clients can choose 1 MiB, and Redis lets a chunk grow by a fifth before it splits it.
const LOADED_BYTES_MAX: usize = 2 << 20;
/// A chunk with fewer bytes is not paged out.
const PAGE_BYTES_MIN: usize = 64;
/// The memory that stays for a cold chunk.
const COLD_BYTES: usize = size_of::<Chunk>() + Page::MEMORY_BYTES;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Sample {
    /// Milliseconds; usually unix time.
    pub(crate) time: u64,
    pub(crate) value: f64,
}

/// The state of the encoder after a sample: everything that the code of the next sample depends on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tail {
    pub(crate) last: Sample,
    /// The time between the last two samples.
    pub(crate) interval: u64,
    /// The number of bits that the samples take.
    pub(crate) bits: u32,
    /// The zero bits above and below the window in which the last values have changed.
    pub(crate) leading: u8,
    pub(crate) trailing: u8,
}

impl Tail {
    /// The state after the first sample of a chunk.
    pub(crate) const fn new(first: Sample) -> Self {
        Self {
            last: first,
            interval: 0,
            bits: 0,
            leading: 32,
            trailing: 32,
        }
    }

    fn window(&self) -> u32 {
        64 - u32::from(self.leading + self.trailing)
    }

    /// Decodes the compressed sample that follows this state in `words`. Any bits are a valid code.
    #[inline]
    fn advance(&mut self, words: &[u64]) {
        let mut head = bits_at(words, self.bits);
        // The time is stored as the change of the interval (delta of delta). A zero bit means no change.
        if head & 1 == 0 {
            self.bits += 1;
            head >>= 1;
        } else {
            let ones = head.trailing_ones().min(PREFIX_MAX);
            let start = self.bits + PREFIX_MAX.min(ones + 1);
            let width = CHANGE_BITS[ones as usize];
            let change = (bits_at(words, start) << (64 - width)).cast_signed() >> (64 - width);
            self.interval = self.interval.wrapping_add_signed(change);
            self.bits = start + width;
            head = bits_at(words, self.bits);
        }
        self.last.time = self.last.time.wrapping_add(self.interval);

        // The value is stored as its XOR with the previous one. A zero bit means that they are equal.
        if head & 1 == 0 {
            self.bits += 1;
            return;
        }
        self.bits += 2;
        // A second set bit announces a new window: 5 bits for the leading zeros, 6 for the width.
        if head & 2 != 0 {
            self.leading = (head >> 2 & 31) as u8;
            self.trailing = (63 - self.leading).saturating_sub((head >> 7 & 63) as u8);
            self.bits += 11;
        }

        let width = self.window();
        let difference = lowest(bits_at(words, self.bits), width) << self.trailing;
        self.last.value = f64::from_bits(self.last.value.to_bits() ^ difference);
        self.bits += width;
    }
}

/// The 64 bits from bit `at` on. Bits beyond the end of `words` are zero.
#[inline]
fn bits_at(words: &[u64], at: u32) -> u64 {
    let word = |index: u32| words.get(index as usize).copied().unwrap_or(0);
    word(at / 64) >> (at % 64) | word(at / 64 + 1) << 1 << (63 - at % 64)
}

/// The lowest `width` bits of `number`.
#[inline]
fn lowest(number: u64, width: u32) -> u64 {
    number & u64::MAX.unbounded_shr(64 - width)
}

/// A bit field to write: its value, and its width in bits.
type Field = (u64, u32);

/// The prefix and the rest of the code for a change of the interval between timestamps.
fn time_code(change: u64) -> [Field; 2] {
    if change == 0 {
        return [(0, 1), (0, 0)];
    }
    let needed = 65 - change.leading_zeros().max(change.leading_ones());
    let fits = |ones: &u32| CHANGE_BITS[*ones as usize] >= needed;
    let ones = (1..PREFIX_MAX).find(fits).unwrap_or(PREFIX_MAX);
    let width = CHANGE_BITS[ones as usize];
    let prefix = ((1 << ones) - 1, PREFIX_MAX.min(ones + 1));
    [prefix, (lowest(change, width), width)]
}

/// The prefix and the rest of the code for a value that differs from the last one in the bits `difference`. Moves
/// the window of `tail` if the difference does not fit into it, or a new window is shorter.
#[expect(clippy::cast_possible_truncation, reason = "counts of bits in a word")]
fn value_code(difference: u64, tail: &mut Tail) -> [Field; 2] {
    if difference == 0 {
        return [(0, 1), (0, 0)];
    }
    let leading = difference.leading_zeros().min(31) as u8;
    let trailing = difference.trailing_zeros() as u8;
    let width = 64 - u32::from(leading + trailing);
    if leading >= tail.leading && trailing >= tail.trailing && 11 + width > tail.window() {
        return [(0b01, 2), (difference >> tail.trailing, tail.window())];
    }
    tail.leading = leading;
    tail.trailing = trailing;
    let prefix = 0b11 | u64::from(leading) << 2 | u64::from(width - 1) << 7;
    [(prefix, 13), (difference >> trailing, width)]
}

/// At least one sample, in ascending order of time. Its memory grows with the samples, up to `size`.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    /// The encoded samples. Unused bits are zero. Empty while the chunk is cold.
    words: Vec<u64>,
    /// The `words` in the cold store, in little-endian order, until they change.
    page: Option<Page>,
    first: Sample,
    tail: Tail,
    len: u32,
    /// The number of bytes at which the chunk is full.
    size: u32,
}

impl Chunk {
    /// A chunk of `size` bytes with its first sample.
    pub(crate) fn new(first: Sample, size: u32, encoding: ChunkEncoding) -> Self {
        let mut chunk = Self {
            words: Vec::new(),
            page: None,
            first,
            tail: Tail::new(first),
            len: 1,
            size,
        };
        if encoding == ChunkEncoding::Uncompressed {
            chunk.write(&[(first.time, 64), (first.value.to_bits(), 64)]);
        }
        chunk
    }

    /// The chunk of `len` samples, at least one, that a file stores as `bytes`. `first` is the first sample if the
    /// chunk is compressed, and `None` otherwise.
    pub(crate) fn load(bytes: &[u8], len: u32, first: Option<Sample>) -> Result<Self, Damaged> {
        const TOO_SHORT: Damaged = Damaged("a chunk has fewer samples than it says");
        let size = match u32::try_from(bytes.len()) {
            Ok(size) if bytes.len() <= LOADED_BYTES_MAX => size / 8 * 8,
            _ => return Err(Damaged("a chunk is too large")),
        };

        let words = bytes.as_chunks().0.iter();
        let mut words: Vec<u64> = words.map(|word| u64::from_le_bytes(*word)).collect();
        let is_compressed = first.is_some();
        let first = first.unwrap_or_else(|| plain_at(&words, 0));

        // Decoding all samples checks them, and restores the state that appending needs.
        let mut tail = Tail::new(first);
        tail.bits = if is_compressed { 0 } else { PLAIN_BITS };
        for _ in 1..len {
            let before = tail.last.time;
            if is_compressed {
                tail.advance(&words);
            } else {
                tail.last = plain_at(&words, tail.bits);
                tail.bits += PLAIN_BITS;
            }
            if tail.bits > size * 8 {
                return Err(TOO_SHORT);
            }
            if tail.last.time <= before {
                return Err(Damaged("the samples of a chunk are not in order"));
            }
        }
        if tail.bits > size * 8 {
            return Err(TOO_SHORT);
        }

        keep_bits(&mut words, tail.bits);
        words.shrink_to_fit();
        Ok(Self {
            words,
            page: None,
            first,
            tail,
            len,
            size,
        })
    }

    pub(crate) const fn first(&self) -> Sample {
        self.first
    }

    pub(crate) const fn last(&self) -> Sample {
        self.tail.last
    }

    pub(crate) const fn tail(&self) -> Tail {
        self.tail
    }

    pub(crate) const fn len(&self) -> usize {
        self.len as usize
    }

    pub(crate) const fn size(&self) -> u32 {
        self.size
    }

    /// The bytes of memory that the encoded samples use.
    pub(crate) const fn memory(&self) -> usize {
        heap_bytes(self.words.capacity() * 8)
    }

    /// The page of a chunk whose samples are only in the cold store. Of these, it knows just the first and the last.
    pub(crate) fn cold_page(&self) -> Option<&Page> {
        self.page.as_ref().filter(|_| self.words.is_empty())
    }

    pub(crate) fn is_cold(&self) -> bool {
        self.cold_page().is_some()
    }

    /// Whether `out` should get this chunk. One that is hardly larger than the reference to a page stays in memory.
    pub(crate) fn suits(&self, out: &dyn PageWriter) -> bool {
        let min_bytes = PAGE_BYTES_MIN.min(out.page_bytes()).max(1);
        self.words.len() * 8 >= min_bytes && out.wants_kind(self.page.is_some())
    }

    /// Makes the chunk cold, unless the store refuses it.
    pub(crate) fn page_out(&mut self, out: &mut dyn PageWriter) {
        if self.page.is_none() {
            self.page = out.write(&self.page_bytes(), COLD_BYTES);
        }

        if self.page.is_some() {
            self.words = Vec::new();
        }
    }

    fn page_bytes(&self) -> Vec<u8> {
        self.words
            .iter()
            .flat_map(|word| word.to_le_bytes())
            .collect()
    }

    /// Adds the chunk to the directory of its series. A compressed chunk with one sample has no bits, and so no page.
    pub(crate) fn save_directory(&self, out: &mut dyn DirectoryWriter) {
        match &self.page {
            Some(page) => out.page(page),
            None if self.words.is_empty() => {}
            None => out.elements(&self.page_bytes(), COLD_BYTES),
        }

        let (tail, bytes) = (self.tail, out.bytes());
        for sample in [self.first, tail.last] {
            varint::push(bytes, sample.time);
            bytes.extend(sample.value.to_le_bytes());
        }
        varint::push(bytes, tail.interval);
        for number in [
            tail.bits,
            tail.leading.into(),
            tail.trailing.into(),
            self.len,
            self.size,
        ] {
            varint::push(bytes, number.into());
        }
    }

    /// Loads what [`Self::save_directory`] has written. `None` if the page of the chunk is lost.
    pub(crate) fn load_directory(from: &mut DirectoryReader<'_>) -> Result<Option<Self>, Damaged> {
        const IMPOSSIBLE: Damaged = Damaged("its directory has an impossible chunk");

        let mut sample = || {
            let time = from.number()?;
            let value = f64::from_le_bytes(from.array()?);
            Ok::<_, Damaged>(Sample { time, value })
        };
        let first = sample()?;
        let tail = Tail {
            last: sample()?,
            interval: from.number()?,
            bits: from.number()?,
            leading: from.number()?,
            trailing: from.number()?,
        };
        let len: u32 = from.number()?;
        let size: u32 = from.number()?;

        // Each sample after the first takes at least one bit, and the zeros before and after the
        // XOR window must fit into a 64-bit value.
        let is_possible = size as usize <= LOADED_BYTES_MAX
            && tail.bits <= size * 8
            && (1..=tail.bits + 1).contains(&len)
            && first.time <= tail.last.time
            && tail.leading.saturating_add(tail.trailing) <= 64;
        if !is_possible {
            return Err(IMPOSSIBLE);
        }

        let mut page = None;
        if tail.bits > 0 {
            let Some(stored) = from.next_page().ok_or(IMPOSSIBLE)? else {
                return Ok(None);
            };
            if stored.bytes() != tail.bits.div_ceil(64) as usize * 8 {
                return Err(IMPOSSIBLE);
            }
            page = Some(stored);
        }

        Ok(Some(Self {
            words: Vec::new(),
            page,
            first,
            tail,
            len,
            size,
        }))
    }

    /// Gives a cold chunk the `bytes` of its page.
    pub(crate) fn page_in(&mut self, bytes: &[u8]) {
        let words = bytes.as_chunks().0.iter();
        self.words = words.map(|word| u64::from_le_bytes(*word)).collect();
    }

    /// A copy of a cold chunk that has the `bytes` of its page.
    pub(crate) fn with_bytes(&self, bytes: &[u8]) -> Self {
        let mut copy = self.clone();
        copy.page_in(bytes);
        copy
    }

    /// Drops the page before the samples change.
    fn begin_change(&mut self) {
        assert!(!self.is_cold(), "a cold chunk is changed");
        self.page = None;
    }

    /// Replaces the contents of `out` by the `size` bytes that a file stores.
    pub(crate) fn copy_bytes(&self, out: &mut Vec<u8>) {
        assert!(!self.is_cold(), "a cold chunk is saved");
        out.clear();
        out.extend(self.words.iter().flat_map(|word| word.to_le_bytes()));
        out.resize(self.size as usize, 0);
    }

    /// Appends a sample that is later than the last one. Returns false, and changes nothing, if the chunk is full.
    pub(crate) fn push(&mut self, sample: Sample, encoding: ChunkEncoding) -> bool {
        debug_assert!(sample.time > self.last().time, "samples are in order");
        let mut tail = self.tail;

        // Each field is some bits and their number. The time is coded as the change of the
        // interval, and the value as its XOR with the previous one.
        let fields = if encoding == ChunkEncoding::Compressed {
            tail.interval = sample.time - tail.last.time;
            let [a, b] = time_code(tail.interval.wrapping_sub(self.tail.interval));
            let difference = sample.value.to_bits() ^ tail.last.value.to_bits();
            let [c, d] = value_code(difference, &mut tail);
            [a, b, c, d]
        } else {
            let value = sample.value.to_bits();
            [(sample.time, 64), (value, 64), (0, 0), (0, 0)]
        };

        if tail.bits + fields.iter().map(|field| field.1).sum::<u32>() > self.size * 8 {
            return false;
        }

        self.begin_change();
        tail.last = sample;
        self.tail = tail;
        self.len += 1;
        self.write(&fields);
        true
    }

    /// Removes the last sample. `before` is the tail that the chunk had before that sample was appended.
    pub(crate) fn pop(&mut self, before: Tail) {
        self.begin_change();
        keep_bits(&mut self.words, before.bits);
        self.tail = before;
        self.len -= 1;
    }

    /// Appends the bits of `fields`.
    fn write(&mut self, fields: &[Field]) {
        for &(bits, width) in fields {
            let used = self.tail.bits % 64;
            let mut free = 0;
            if used > 0
                && let Some(word) = self.words.last_mut()
            {
                *word |= bits << used;
                free = 64 - used;
            }

            if width > free {
                let len = self.words.len();
                if len == self.words.capacity() {
                    // Double the capacity, as any vector does, but not beyond the size of a full chunk.
                    let capacity = (2 * len).clamp(2, 2.max(self.size as usize / 8));
                    self.words.reserve_exact(capacity - len);
                }
                self.words.push(bits >> free);
            }
            self.tail.bits += width;
        }
    }

    /// Appends the samples from time `from` to time `to` to `out`.
    pub(crate) fn decode(
        &self,
        from: u64,
        to: u64,
        encoding: ChunkEncoding,
        out: &mut Vec<Sample>,
    ) {
        assert!(!self.is_cold(), "a cold chunk is decoded");

        let mut tail = Tail::new(self.first);
        for index in 0..self.len {
            match encoding {
                ChunkEncoding::Uncompressed => {
                    tail.last = plain_at(&self.words, index * PLAIN_BITS)
                }
                ChunkEncoding::Compressed if index > 0 => tail.advance(&self.words),
                ChunkEncoding::Compressed => {}
            }
            if tail.last.time > to {
                break;
            }
            if tail.last.time >= from {
                out.push(tail.last);
            }
        }
    }

    /// Shows the heap blocks to active defrag.
    pub(crate) fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.words);
    }
}

/// The uncompressed sample at bit `at`.
fn plain_at(words: &[u64], at: u32) -> Sample {
    Sample {
        time: bits_at(words, at),
        value: f64::from_bits(bits_at(words, at + 64)),
    }
}

/// Removes all bits of `words` after the first `bits`.
fn keep_bits(words: &mut Vec<u64>, bits: u32) {
    words.truncate(bits.div_ceil(64) as usize);
    if let Some(partial) = words.get_mut(bits as usize / 64) {
        *partial = lowest(*partial, bits % 64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ChunkEncoding::Compressed;

    fn chunk_of(samples: &[(u64, f64)], size: u32) -> (Chunk, Vec<Sample>) {
        let samples = samples.iter().map(|&(time, value)| Sample { time, value });
        let samples: Vec<Sample> = samples.collect();
        let mut chunk = Chunk::new(samples[0], size, Compressed);
        assert!(
            samples[1..]
                .iter()
                .all(|sample| chunk.push(*sample, Compressed))
        );
        (chunk, samples)
    }

    #[test]
    fn the_bits_are_those_that_redis_writes() {
        let times = [1000, 1020, 1040, 1061, 6061, 10061];
        let samples: Vec<_> = times
            .into_iter()
            .zip([1.5, 1.5, 2.0, 2.25, -3.0, -3.0])
            .collect();
        let (chunk, samples) = chunk_of(&samples, 64);
        let mut bytes = Vec::new();
        let tail = chunk.tail();
        chunk.copy_bytes(&mut bytes);
        assert_eq!((tail.bits, tail.leading, tail.trailing), (123, 0, 49));
        assert_eq!(
            bytes[..16],
            0xa3e0_b0fc_7f61_077c_7393_8153_003c_0c02_u128.to_be_bytes()
        );
        assert_eq!(bytes[16..], [0; 48]);
        let mut read = Vec::new();
        let loaded = Chunk::load(&bytes, 6, Some(samples[0])).unwrap();
        loaded.decode(0, u64::MAX, Compressed, &mut read);
        assert_eq!(read, samples);
    }

    #[test]
    fn intervals_at_the_edges_of_each_code_are_read_back() {
        let mut samples = vec![(0, f64::MIN_POSITIVE)];
        let mut time = 0;
        for width in [5, 8, 11, 15, 32, 58] {
            for interval in [
                1 << (width - 1),
                1,
                (1 << (width - 1)) + 1,
                1,
                (1 << (width - 1)) + 2,
                1,
            ] {
                time += interval;
                samples.push((time, -1.0 / interval as f64 * f64::from(width)));
            }
        }
        let (chunk, samples) = chunk_of(&samples, 4096);
        let mut read = Vec::new();
        chunk.decode(0, u64::MAX, Compressed, &mut read);
        assert_eq!(read, samples);
    }

    #[test]
    fn a_chunk_that_claims_too_many_samples_is_refused() {
        let first = Some(Sample::default());
        assert!(Chunk::load(&[0x55; 64], u32::MAX, first).is_err());
        assert!(Chunk::load(&[0xff; 64], u32::MAX, first).is_err());
        assert!(Chunk::load(&[1; 8], 1, None).is_err());
    }
}
