//! The ids of stream entries: a time in unix milliseconds and a sequence number.

use dovetail_base::number::{Digits, parse_u64};

/// The maximum number of bytes of an id as text: two numbers of 20 digits, and the dash.
const TEXT_MAX: usize = 41;

/// The id of an entry. Ids are ordered by time, then by sequence number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Unix milliseconds.
    pub ms: u64,
    /// The sequence number among the entries of this millisecond.
    pub seq: u64,
}

impl StreamId {
    /// The lowest id. No entry has it: it means "before all entries".
    pub const MIN: Self = Self { ms: 0, seq: 0 };
    /// The highest id.
    pub const MAX: Self = Self {
        ms: u64::MAX,
        seq: u64::MAX,
    };

    /// The id as one number, in the same order.
    pub(super) const fn to_bits(self) -> u128 {
        (self.ms as u128) << u64::BITS | self.seq as u128
    }

    /// Undoes [`Self::to_bits`].
    #[expect(clippy::cast_possible_truncation, reason = "each half is a field")]
    pub(super) const fn from_bits(bits: u128) -> Self {
        Self {
            ms: (bits >> u64::BITS) as u64,
            seq: bits as u64,
        }
    }

    /// The next higher id; `None` after [`Self::MAX`].
    #[must_use]
    pub const fn next(self) -> Option<Self> {
        let Self { ms, seq } = self;
        match (seq.checked_add(1), ms.checked_add(1)) {
            (Some(seq), _) => Some(Self { ms, seq }),
            (None, Some(ms)) => Some(Self { ms, seq: 0 }),
            (None, None) => None,
        }
    }

    /// The next lower id; `None` before [`Self::MIN`].
    #[must_use]
    pub const fn previous(self) -> Option<Self> {
        let Self { ms, seq } = self;
        match (seq.checked_sub(1), ms.checked_sub(1)) {
            (Some(seq), _) => Some(Self { ms, seq }),
            (None, Some(ms)) => Some(Self { ms, seq: u64::MAX }),
            (None, None) => None,
        }
    }

    /// Parses `ms-seq`, or `ms` alone with `missing_seq` as its sequence number.
    #[must_use]
    #[inline]
    pub fn parse(text: &[u8], missing_seq: u64) -> Option<Self> {
        let (ms, seq) = match text.iter().position(|byte| *byte == b'-') {
            Some(dash) => (&text[..dash], parse_number(&text[dash + 1..])?),
            None => (text, missing_seq),
        };
        let ms = parse_number(ms)?;
        Some(Self { ms, seq })
    }

    /// The id as clients see it.
    #[must_use]
    #[inline]
    pub fn text(self) -> IdText {
        let ms = Digits::of_u64(self.ms);
        let seq = Digits::of_u64(self.seq);
        let ms = ms.as_bytes();
        let seq = seq.as_bytes();
        let mut buffer = [0; TEXT_MAX];
        let len = ms.len() + 1 + seq.len();
        buffer[..ms.len()].copy_from_slice(ms);
        buffer[ms.len()] = b'-';
        buffer[ms.len() + 1..len].copy_from_slice(seq);
        IdText { buffer, len }
    }

    /// Encodes the id as in snapshots: both numbers in big-endian order.
    #[must_use]
    pub fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.ms) << 64 | u128::from(self.seq)).to_be_bytes()
    }

    /// Decodes an id that [`Self::to_bytes`] has encoded.
    #[must_use]
    pub fn from_bytes(bytes: [u8; 16]) -> Self {
        let [ms, seq] = [0, 8].map(|at| {
            let mut half = [0; 8];
            half.copy_from_slice(&bytes[at..at + 8]);
            u64::from_be_bytes(half)
        });
        Self { ms, seq }
    }
}

/// Parses a part of an id. As in Redis it may have leading zeros, and spaces and a plus before them.
fn parse_number(text: &[u8]) -> Option<u64> {
    let plain = parse_u64(text);
    if plain.is_some() {
        return plain;
    }
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"+").unwrap_or(text);
    let zeros = text.iter().take_while(|digit| **digit == b'0').count();
    match &text[zeros..] {
        [] if zeros > 0 => Some(0),
        digits => parse_u64(digits),
    }
}

/// The text of an id, in a buffer of fixed size.
#[derive(Clone, Copy, Debug)]
pub struct IdText {
    buffer: [u8; TEXT_MAX],
    len: usize,
}

impl IdText {
    /// The text.
    #[must_use]
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        &self.buffer[..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::StreamId;

    const fn id(ms: u64, seq: u64) -> StreamId {
        StreamId { ms, seq }
    }

    #[test]
    fn ids_are_parsed_as_redis_parses_them() {
        let parse = |text: &str| StreamId::parse(text.as_bytes(), 7);
        assert_eq!(parse("5"), Some(id(5, 7)));
        for text in ["1-2", "+1-2", "01-0002", " 1-2", "1- 2", "1-+2"] {
            assert_eq!(parse(text), Some(id(1, 2)), "{text}");
        }
        let highest = "18446744073709551615-18446744073709551615";
        assert_eq!(parse(highest), Some(StreamId::MAX));
        assert_eq!(parse("0-0"), Some(StreamId::MIN));
        for text in [
            "",
            "-",
            "1-",
            "-1",
            "1-+",
            "*",
            "$",
            "1--1",
            "1-2 ",
            "1-2-3",
            "0x1",
            "18446744073709551616",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn neighbours_cross_the_end_of_a_millisecond() {
        assert_eq!(id(1, u64::MAX).next(), Some(id(2, 0)));
        assert_eq!(id(2, 0).previous(), Some(id(1, u64::MAX)));
        assert_eq!(id(1, 1).previous(), Some(id(1, 0)));
        assert_eq!(StreamId::MAX.next(), None);
        assert_eq!(StreamId::MIN.previous(), None);
    }

    #[test]
    fn texts_and_bytes_are_read_back() {
        for id in [StreamId::MIN, id(1, 2), id(u64::MAX, 0), StreamId::MAX] {
            assert_eq!(StreamId::parse(id.text().as_bytes(), 0), Some(id));
            assert_eq!(StreamId::from_bytes(id.to_bytes()), id);
        }
        assert_eq!(id(1, 2).to_bytes()[7..9], [1, 0]);
    }
}
