//! Hash slots: the parts into which a cluster divides all keys.
//!
//! The slot of a key is its CRC-16 (XMODEM) modulo the number of slots. If a key has braces, such as `{user1}.name`,
//! only the part between the first braces is hashed. So keys that belong together can be stored together.

use dovetail_memory::crc16_without;
use memchr::memchr;

/// The number of hash slots of a cluster.
pub const SLOTS: u16 = 16_384;

/// The hash slot of a key, or of a shard channel.
#[must_use]
#[inline]
pub fn slot_of(key: &[u8]) -> u16 {
    match crc16_without(key, b'{') {
        Some(crc) => crc % SLOTS,
        None => slot_of_part(key),
    }
}

/// The hash slot of a key that contains `{`, and so may have a hash tag.
#[inline(never)]
fn slot_of_part(key: &[u8]) -> u16 {
    let part = hashed_part(key);
    // The fast CRC stops at a `}`. Only a key without a valid hash tag has one here; it takes the slow fallback.
    let crc = crc16_without(part, b'}');
    crc.unwrap_or_else(|| part.iter().copied().fold(0, crc_with)) % SLOTS
}

/// Updates the checksum `crc` with one more byte.
const fn crc_with(crc: u16, byte: u8) -> u16 {
    // Computes the CRC without a table: the shifts follow from the polynomial x^16 + x^12 + x^5 + 1.
    let top = (crc >> 8) ^ byte as u16;
    let top = top ^ (top >> 4);
    (crc << 8) ^ (top << 12) ^ (top << 5) ^ top
}

/// A short hash tag that maps to `slot`, for use between braces in a key.
///
/// # Panics
/// When there is no such slot.
#[must_use]
pub fn tag_of(slot: u16) -> [u8; 3] {
    let letters = || (b'0'..=b'9').chain(b'A'..=b'Z').chain(b'a'..=b'z');
    for first in letters() {
        for second in letters() {
            let crc = crc_with(crc_with(0, first), second);
            let third = letters().find(|third| crc_with(crc, *third) % SLOTS == slot);
            if let Some(third) = third {
                return [first, second, third];
            }
        }
    }
    panic!("a test has found a tag for each of the {SLOTS} slots, but {slot} has none");
}

/// The bytes that are hashed: the part between the first braces, or the whole key if that part is missing or empty.
fn hashed_part(key: &[u8]) -> &[u8] {
    let Some(open) = memchr(b'{', key) else {
        return key;
    };
    let rest = &key[open + 1..];
    match memchr(b'}', rest) {
        None | Some(0) => key,
        Some(end) => &rest[..end],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_slot_is_that_of_redis() {
        assert_eq!(slot_of(b"a"), 15_495);
        assert_eq!(slot_of(b"b"), 3300);
        assert_eq!(slot_of(b"foo"), 12_182);
        assert_eq!(slot_of(b"foo{bar}"), 5061);
        assert_eq!(slot_of(b""), 0);
    }

    #[test]
    fn each_slot_has_a_tag() {
        for slot in 0..SLOTS {
            assert_eq!(slot_of(&tag_of(slot)), slot);
        }
    }

    #[test]
    fn only_the_part_between_the_first_braces_counts() {
        assert_eq!(slot_of(b"{user1}.name"), slot_of(b"user1"));
        assert_eq!(slot_of(b"x{a}{b}"), slot_of(b"a"));
        assert_eq!(slot_of(b"x{{a}}"), slot_of(b"{a"));
        assert_eq!(hashed_part(b"x{}{a}"), b"x{}{a}");
        assert_eq!(hashed_part(b"x}{a"), b"x}{a");
    }

    #[test]
    fn braces_that_do_not_count_are_a_part_of_the_key() {
        let crc = |key: &[u8]| key.iter().copied().fold(0, crc_with) % SLOTS;
        for key in [&b"{}{a}"[..], b"}{a", b"a}b{", b"{", b"{a"] {
            assert_eq!(slot_of(key), crc(key), "{}", key.escape_ascii());
        }
    }
}
