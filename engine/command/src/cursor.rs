//! The cursor of SCAN, HSCAN, SSCAN and ZSCAN: a position in a hash table, and a tag that identifies the order of that table.
//!
//! A position is valid only in the order in which it was made, and that order follows from the hash function. The tag lets a
//! server with another hash function notice this, and start the scan over instead of skipping keys.
//!
//! Shape: many programs keep a cursor in an `int`, so position and tag share 30 bits, and the tag gets what the position
//! leaves. The magnitude of the number tells its [`Layout`]. Bit 30 is [`HAS_RESTARTED`].

use crate::{CmdError, refuse};
use dovetail_base::double::after_space;
use dovetail_base::number::parse_u64;
use dovetail_dataset::value::ElementHasher;

/// The bit of a cursor that says that its scan has already started over. It is so high that neither a cursor of Redis nor a
/// number that a benchmark makes up has it.
const HAS_RESTARTED: u64 = 1 << 30;

/// How a range of numbers is divided between the position and the tag.
#[derive(Clone, Copy, Debug)]
struct Layout {
    /// The lowest number of the range.
    start: u64,
    position_bits: u32,
    tag_bits: u32,
}

/// A cursor has the first layout that its position fits. The comments give the largest keyspace that does.
const LAYOUTS: [Layout; 5] = [
    Layout::new(0, 14, 13),       // 30,000 keys
    Layout::new(1 << 27, 18, 9),  // 500,000
    Layout::new(1 << 28, 22, 6),  // 7 million
    Layout::new(1 << 29, 26, 3),  // 110 million
    Layout::new(1 << 30, 35, 10), // Beyond an `int`, but below 10^14, which Lua still prints in full.
];

impl Layout {
    const fn new(start: u64, position_bits: u32, tag_bits: u32) -> Self {
        Self {
            start,
            position_bits,
            tag_bits,
        }
    }

    fn for_position(position: u64) -> Self {
        let fits = |layout: &Self| position.bit_width() <= layout.position_bits;
        let layout = LAYOUTS.into_iter().find(fits);
        layout.expect("no table has that many positions")
    }

    fn of_number(number: u64) -> Self {
        let layout = LAYOUTS.into_iter().rfind(|layout| layout.start <= number);
        layout.expect("the first layout starts at 0")
    }

    /// The tag of the tables that `hasher` orders.
    fn tag(self, hasher: &ElementHasher) -> u64 {
        hasher.hash_one(b"cursor") % (1 << self.tag_bits)
    }
}

/// The cursor of a request.
#[derive(Clone, Copy, Debug)]
pub struct Cursor {
    layout: Layout,
    position: u64,
    tag: u64,
    has_restarted: bool,
}

impl Cursor {
    /// Parses a cursor. Any number is one.
    ///
    /// # Errors
    /// [`CmdError::InvalidCursor`].
    pub fn read(arg: &[u8]) -> Result<Self, CmdError> {
        parse_number(arg).map(Self::decode)
    }

    /// The position in the hash table.
    #[must_use]
    pub const fn position(self) -> u64 {
        self.position
    }

    /// Whether the position belongs to another order than the one of `hasher`.
    pub(crate) fn is_foreign(self, hasher: &ElementHasher) -> bool {
        self.position != 0 && self.tag != self.layout.tag(hasher)
    }

    /// The number with which the same scan goes on at `position`, in the order of `hasher`.
    pub(crate) fn continue_at(self, position: u64, hasher: &ElementHasher) -> u64 {
        let layout = Layout::for_position(position);
        let next = Self {
            layout,
            position,
            tag: layout.tag(hasher),
            ..self
        };
        next.encode()
    }

    /// The number with which the scan begins again. It does so only once: a client whose requests are spread over servers with
    /// different orders would never finish.
    pub(crate) fn restart(self) -> Result<u64, CmdError> {
        if self.has_restarted {
            return refuse(
                "ERR invalid cursor: it comes from another server. Start again from 0, and send the whole scan to one \
                 server, or give all servers the same hash-seed",
            );
        }
        Ok(HAS_RESTARTED)
    }

    fn encode(self) -> u64 {
        let packed = self.layout.start + (self.position << self.layout.tag_bits | self.tag);
        let (high, low) = (packed / HAS_RESTARTED, packed % HAS_RESTARTED);
        (2 * high + u64::from(self.has_restarted)) * HAS_RESTARTED + low
    }

    fn decode(number: u64) -> Self {
        let (high, low) = (number / (2 * HAS_RESTARTED), number % HAS_RESTARTED);
        let packed = high * HAS_RESTARTED + low;

        let layout = Layout::of_number(packed);
        let fields = packed - layout.start;
        Self {
            layout,
            position: (fields >> layout.tag_bits) % (1 << layout.position_bits),
            tag: fields % (1 << layout.tag_bits),
            has_restarted: number & HAS_RESTARTED != 0,
        }
    }
}

/// Parses a number, with optional spaces and a plus sign in front.
fn parse_number(arg: &[u8]) -> Result<u64, CmdError> {
    let digits = after_space(arg);
    let digits = digits.strip_prefix(b"+").unwrap_or(digits);
    let zeros = digits.iter().take_while(|byte| **byte == b'0').count();
    match (&digits[zeros..], digits) {
        (_, []) => Err(CmdError::InvalidCursor),
        ([], _) => Ok(0),
        (number, _) => parse_u64(number).ok_or(CmdError::InvalidCursor),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lowest and the highest position of each width.
    fn positions() -> impl Iterator<Item = u64> {
        (1..=35).flat_map(|bits| [1 << (bits - 1), (1 << bits) - 1])
    }

    #[test]
    fn a_cursor_keeps_its_position_and_whether_its_scan_has_restarted() {
        for (seed, position) in (0..).zip(positions()) {
            let hasher = ElementHasher::new(seed);
            for first in [0, HAS_RESTARTED] {
                let number = Cursor::decode(first).continue_at(position, &hasher);
                assert_eq!(i32::try_from(number).is_ok(), position < 1 << 26);
                assert!(number < 10_u64.pow(14), "Lua would print {number} rounded");

                let cursor = Cursor::decode(number);
                assert_eq!(cursor.position(), position);
                assert_eq!(cursor.has_restarted, first != 0);
                assert!(!cursor.is_foreign(&hasher));
            }
        }
    }

    #[test]
    fn most_other_orders_are_recognised() {
        for position in positions() {
            let number = Cursor::decode(0).continue_at(position, &ElementHasher::new(0));
            let cursor = Cursor::decode(number);
            let missed = (1..=1024).filter(|seed| !cursor.is_foreign(&ElementHasher::new(*seed)));
            let expected = 1024 >> cursor.layout.tag_bits;
            assert!(missed.count() <= 2 * expected + 8, "{position}");
        }
    }

    #[test]
    fn cursors_may_have_leading_spaces_zeros_and_a_plus() {
        for (arg, cursor) in [
            ("0", 0),
            ("00", 0),
            (" 12", 12),
            ("+7", 7),
            ("007", 7),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse_number(arg.as_bytes()), Ok(cursor), "{arg}");
        }
        for arg in [
            "",
            " ",
            "+",
            "-1",
            "1x",
            "0x0",
            "18446744073709551616",
            "1 ",
            "++1",
        ] {
            assert_eq!(
                parse_number(arg.as_bytes()),
                Err(CmdError::InvalidCursor),
                "{arg}"
            );
        }
    }
}
