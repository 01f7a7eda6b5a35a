//! Reads the encodings of old versions (ziplist, zipmap, scores as text) and converts them to listpacks.

use super::error::{RdbErrorKind, StepResult};
use super::input::Input;
use crate::value::restore::InvalidValue;
use crate::value::{Item, canonical, item_of};
use dovetail_base::double::parse_score;
use dovetail_memory::listpack::{EMPTY, Encoded, Listpack, push};

/// Bytes of the header of a ziplist: total length, offset of the last element, number of elements.
const ZIPLIST_HEAD: usize = 10;
/// The count in the header of a ziplist whose real number of elements does not fit there.
const ZIPLIST_COUNT_UNKNOWN: u16 = u16::MAX;
/// The last byte of a ziplist or zipmap.
const END_MARK: u8 = 0xff;
/// In a ziplist or zipmap, this byte says that a four-byte length follows.
const LONG_LENGTH: u8 = 0xfe;

const DAMAGED: RdbErrorKind = RdbErrorKind::LegacyEncoding("a ziplist is damaged");
const DAMAGED_MAP: RdbErrorKind = RdbErrorKind::LegacyEncoding("a zipmap is damaged");

/// Calls `visit` for each element of a ziplist.
pub(super) fn ziplist(blob: &[u8], visit: &mut dyn FnMut(Item<'_>)) -> StepResult<()> {
    // The header: the total bytes, the offset of the last element, and the number of elements.
    let (head, body) = blob.split_at_checked(ZIPLIST_HEAD).ok_or(DAMAGED)?;
    let total = u32::from_le_bytes([head[0], head[1], head[2], head[3]]);
    let tail = u32::from_le_bytes([head[4], head[5], head[6], head[7]]) as usize;
    let count = u16::from_le_bytes([head[8], head[9]]);
    let (end, mut rest) = body.split_last().ok_or(DAMAGED)?;
    if u32::try_from(blob.len()) != Ok(total) || *end != END_MARK {
        return Err(DAMAGED);
    }

    let mut previous_len = 0;
    let mut last_offset = ZIPLIST_HEAD;
    let mut seen = 0_usize;
    while !rest.is_empty() {
        last_offset = blob.len() - 1 - rest.len();
        // Each element begins with the length of the previous one.
        let (stated, after) = read_length(rest).ok_or(DAMAGED)?;
        let (item, after) = ziplist_item(after).ok_or(DAMAGED)?;
        if stated != previous_len {
            return Err(DAMAGED);
        }
        visit(item);
        previous_len = rest.len() - after.len();
        rest = after;
        seen += 1;
    }

    let is_counted = count == ZIPLIST_COUNT_UNKNOWN || usize::from(count) == seen;
    if is_counted && tail == last_offset {
        Ok(())
    } else {
        Err(DAMAGED)
    }
}

/// Reads a length of a ziplist or zipmap (one or five bytes). Returns it and the rest of the bytes.
fn read_length(bytes: &[u8]) -> Option<(usize, &[u8])> {
    match bytes.split_first()? {
        (&LONG_LENGTH, after) => {
            let (len, after) = after.split_first_chunk::<4>()?;
            Some((u32::from_le_bytes(*len) as usize, after))
        }
        (&END_MARK, _) => None,
        (len, after) => Some((usize::from(*len), after)),
    }
}

/// Decodes a ziplist element; `bytes` begins after its previous-length field. Returns it and the rest of the bytes.
fn ziplist_item(bytes: &[u8]) -> Option<(Item<'_>, &[u8])> {
    let (&head, after) = bytes.split_first()?;
    let (len, after) = match head {
        0..=0x3f => (usize::from(head), after),
        0x40..=0x7f => {
            let (low, after) = after.split_first()?;
            (usize::from(head & 0x3f) << 8 | usize::from(*low), after)
        }
        0x80 => {
            let (len, after) = after.split_first_chunk::<4>()?;
            (u32::from_be_bytes(*len) as usize, after)
        }
        _ => return ziplist_integer(head, after),
    };
    let (text, after) = after.split_at_checked(len)?;
    Some((Item::Bytes(text), after))
}

fn ziplist_integer(head: u8, after: &[u8]) -> Option<(Item<'_>, &[u8])> {
    let width = match head {
        0xf1..=0xfd => return Some((Item::Int(i64::from(head & 0x0f) - 1), after)),
        0xfe => 1,
        0xc0 => 2,
        0xf0 => 3,
        0xd0 => 4,
        0xe0 => 8,
        _ => return None,
    };
    let (bytes, after) = after.split_at_checked(width)?;
    let mut wide = [0; 8];
    wide[..width].copy_from_slice(bytes);
    let unused = 64 - 8 * width;
    let value = i64::from_le_bytes(wide) << unused >> unused;
    Some((Item::Int(value), after))
}

pub(super) fn pack_of_ziplist(blob: &[u8]) -> Result<Vec<u8>, RdbErrorKind> {
    let mut pack = EMPTY.to_vec();
    ziplist(blob, &mut |item| {
        push(&mut pack, &Encoded::new(canonical(item)))
    })?;
    Ok(pack)
}

/// Converts a zipmap, the old encoding of small hashes, to a listpack of fields and values.
pub(super) fn pack_of_zipmap(blob: &[u8]) -> Result<Vec<u8>, RdbErrorKind> {
    let (&count, body) = blob.split_first().ok_or(DAMAGED_MAP)?;
    let (end, mut rest) = body.split_last().ok_or(DAMAGED_MAP)?;
    if *end != END_MARK {
        return Err(DAMAGED_MAP);
    }

    let mut pack = EMPTY.to_vec();
    let mut pairs = 0_usize;
    while !rest.is_empty() {
        let (field, value, after) = zipmap_pair(rest).ok_or(DAMAGED_MAP)?;
        push(&mut pack, &Encoded::new(item_of(field)));
        push(&mut pack, &Encoded::new(item_of(value)));
        rest = after;
        pairs += 1;
    }

    // A count of `LONG_LENGTH` or more means that the number of pairs is unknown.
    if count < LONG_LENGTH && usize::from(count) != pairs {
        return Err(DAMAGED_MAP);
    }
    debug_assert_eq!(
        Listpack::new(&pack).len(),
        2 * pairs,
        "each field has a value"
    );
    Ok(pack)
}

/// Reads a field and its value, and skips the unused bytes after the value. Returns both and the rest.
fn zipmap_pair(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (len, after) = read_length(bytes)?;
    let (field, after) = after.split_at_checked(len)?;
    let (len, after) = read_length(after)?;
    let (unused, after) = after.split_first()?;
    let (value, after) = after.split_at_checked(len)?;
    let (_, after) = after.split_at_checked(usize::from(*unused))?;
    Some((field, value, after))
}

/// Reads a score that is written as text. NaN and the two infinities are each encoded as a single byte; NaN is
/// refused.
pub(super) fn text_score(input: &mut Input<'_>) -> StepResult<f64> {
    let mut text = [0; 252];
    let len = match input.byte()? {
        253 => return Err(InvalidValue::Score.into()),
        254 => return Ok(f64::INFINITY),
        255 => return Ok(f64::NEG_INFINITY),
        len => usize::from(len),
    };
    for byte in &mut text[..len] {
        *byte = input.byte()?;
    }
    parse_score(&text[..len]).ok_or_else(|| InvalidValue::Score.into())
}
