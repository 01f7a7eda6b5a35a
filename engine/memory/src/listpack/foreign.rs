//! Validates untrusted listpacks, such as those of RDB files, before they are used.
//!
//! [`Listpack`](super::Listpack) trusts its bytes and could panic with invalid ones. This module trusts
//! nothing.

use super::item::{Encoded, Item, back_of, head_and_text, step};
use super::{COUNT_UNKNOWN, FILE_EXTRA_BYTES, HEAD_BYTES};

/// The size of the total-length field at the start of a listpack in a snapshot.
const TOTAL_BYTES: usize = 4;
/// The last byte of a listpack in a snapshot.
const END_MARK: u8 = 0xff;

/// Why a listpack is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// The length of the listpack differs from the stated one, or it is too short to state one.
    Length,
    /// The listpack does not end with the end mark.
    End,
    /// An element is longer than the rest of the listpack, or has an unknown encoding.
    Element,
    /// The back-length stored after an element does not match the element's length.
    Back,
    /// The number of elements differs from the stated one.
    Count,
}

/// The result of examining a valid listpack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readable {
    /// The number of elements.
    pub count: usize,
    /// Set if the listpack is encoded exactly as this server would encode it, so that it can be kept as it is.
    /// Otherwise its elements must be encoded again.
    pub is_canonical: bool,
}

/// Returns the part of a listpack in a snapshot that is kept in memory: the count and the elements.
///
/// # Errors
/// When its length or its end mark is wrong.
pub fn strip(file: &[u8]) -> Result<&[u8], Unreadable> {
    if file.len() < HEAD_BYTES + FILE_EXTRA_BYTES {
        return Err(Unreadable::Length);
    }
    let stated = u32::from_le_bytes([file[0], file[1], file[2], file[3]]);
    if u32::try_from(file.len()) != Ok(stated) {
        return Err(Unreadable::Length);
    }
    let (pack, end) = file[TOTAL_BYTES..].split_at(file.len() - FILE_EXTRA_BYTES);
    if end != [END_MARK] {
        return Err(Unreadable::End);
    }
    Ok(pack)
}

/// Reads the elements of an untrusted listpack one by one, for a caller that converts it in one pass.
#[derive(Debug)]
pub struct Elements<'a> {
    rest: &'a [u8],
    stated: u16,
    count: usize,
}

impl<'a> Elements<'a> {
    /// Begins to read `pack`, which [`strip`] has returned.
    ///
    /// # Errors
    /// When it is too short to have a count.
    pub fn new(pack: &'a [u8]) -> Result<Self, Unreadable> {
        let (stated, rest) = pack.split_first_chunk().ok_or(Unreadable::Length)?;
        Ok(Self {
            rest,
            stated: u16::from_le_bytes(*stated),
            count: 0,
        })
    }

    /// The size of the elements that were not read yet.
    #[must_use]
    #[inline]
    pub const fn bytes_left(&self) -> usize {
        self.rest.len()
    }

    /// The next element; `None` at the end.
    ///
    /// # Errors
    /// When the element is invalid, or the listpack ends after another number of elements than it states.
    #[inline(always)]
    pub fn read(&mut self) -> Result<Option<Item<'a>>, Unreadable> {
        let (item, len) = match self.rest {
            [small @ ..=0x7f, 1, ..] => (Item::Int(i64::from(*small)), 2),
            [_, ..] => element(self.rest)?,
            [] if self.stated == COUNT_UNKNOWN || usize::from(self.stated) == self.count => {
                return Ok(None);
            }
            [] => return Err(Unreadable::Count),
        };
        self.rest = &self.rest[len..];
        self.count += 1;
        Ok(Some(item))
    }
}

/// Checks all elements of `pack`, which [`strip`] has returned, and calls `visit` for each.
///
/// `is_integer`: whether a text is the decimal form of an integer, so that it should be stored as an integer.
///
/// # Errors
/// When the listpack is invalid. `visit` may have been called for some elements before.
pub fn examine<'a>(
    pack: &'a [u8],
    is_integer: &impl Fn(&[u8]) -> bool,
    visit: &mut impl FnMut(Item<'a>),
) -> Result<Readable, Unreadable> {
    let [low, high, elements @ ..] = pack else {
        return Err(Unreadable::Length);
    };
    let stated = u16::from_le_bytes([*low, *high]);

    let mut rest = elements;
    let mut count = 0;
    let mut is_canonical = true;
    while !rest.is_empty() {
        let (item, len) = element(rest)?;
        is_canonical = is_canonical && has_own_encoding(item, &rest[..len], is_integer);
        visit(item);
        rest = &rest[len..];
        count += 1;
    }

    if stated != COUNT_UNKNOWN && usize::from(stated) != count {
        return Err(Unreadable::Count);
    }
    is_canonical = is_canonical && usize::from(stated) == count.min(usize::from(COUNT_UNKNOWN));
    Ok(Readable {
        count,
        is_canonical,
    })
}

/// The element at the beginning of `bytes`, and its size in bytes.
#[inline(always)]
fn element(bytes: &[u8]) -> Result<(Item<'_>, usize), Unreadable> {
    // Most elements are short texts, whose head and back-length have one byte each.
    if let [head @ 0x80..=0xbf, rest @ ..] = bytes
        && let len = head & 0x3f
        && let Some((text, [back, ..])) = rest.split_at_checked(len.into())
        && *back == len + 1
    {
        return Ok((Item::Bytes(text), text.len() + 2));
    }

    let len = stated_len(bytes).ok_or(Unreadable::Element)?;
    let after = bytes.get(len..).ok_or(Unreadable::Element)?;

    // The element ends with its length again, for reading backwards.
    let (back, width) = back_of(len);
    let width = usize::from(width);
    let is_repeated = match after.get(..width) {
        Some([only]) => *only == back[0],
        stored => stored == Some(&back[..width]),
    };
    if !is_repeated {
        return Err(Unreadable::Back);
    }
    Ok((step(bytes).0, len + width))
}

/// The size that the element at the beginning of `bytes` states, without its back-length. `None` if its head is invalid.
#[inline(always)]
pub(super) fn stated_len(bytes: &[u8]) -> Option<usize> {
    let head = match bytes.first()? {
        0xf5.. => return None,
        0xe0..=0xef => 2,
        0xf0 => 5,
        _ => 1,
    };
    (bytes.len() >= head).then(|| head_and_text(bytes))
}

/// Whether `item` is encoded in `bytes` exactly as this server would encode it.
#[inline]
fn has_own_encoding(item: Item<'_>, bytes: &[u8], is_integer: &impl Fn(&[u8]) -> bool) -> bool {
    match (bytes[0], item) {
        (..=0x7f, _) => true,
        (0x80..=0xbf, Item::Bytes(text)) => !is_integer(text),
        (_, Item::Bytes(text)) if is_integer(text) => false,
        // The encodings of one item all differ in their lengths.
        _ => bytes.len() == Encoded::new(item).len(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Readable, Unreadable, examine, strip};
    use crate::listpack::{self, EMPTY, Encoded, Item};
    use proptest::prelude::*;

    fn pack_of(items: &[Item<'_>]) -> Vec<u8> {
        let mut pack = EMPTY.to_vec();
        for item in items {
            listpack::push(&mut pack, &Encoded::new(*item));
        }
        pack
    }

    fn look(pack: &[u8]) -> Result<Readable, Unreadable> {
        examine(pack, &|text| text == b"1", &mut |_| {})
    }

    #[test]
    fn own_listpacks_are_readable_and_canonical() {
        let long = vec![b'x'; 5000];
        let items = [
            Item::Int(-4096),
            Item::Int(4095),
            Item::Int(300_000),
            Item::Int(i64::MIN),
            Item::Bytes(b""),
            Item::Bytes(&long[..64]),
            Item::Bytes(&long),
        ];
        let count = items.len();
        let expected = Readable {
            count,
            is_canonical: true,
        };
        assert_eq!(look(&pack_of(&items)), Ok(expected));
    }

    #[test]
    fn other_encodings_of_the_same_elements_are_readable_and_not_canonical() {
        let other = |bytes: &[u8]| look(bytes).map(|found| (found.count, found.is_canonical));
        // "1" as text, 1 in two bytes, 1 in eight bytes, a text of one byte with a head of two bytes, unknown
        // count.
        assert_eq!(other(&[1, 0, 0x81, b'1', 2]), Ok((1, false)));
        assert_eq!(other(&[1, 0, 0xc0, 1, 2]), Ok((1, false)));
        let wide = [1, 0, 0xf4, 1, 0, 0, 0, 0, 0, 0, 0, 9];
        assert_eq!(other(&wide), Ok((1, false)));
        assert_eq!(other(&[1, 0, 0xe0, 1, b'a', 3]), Ok((1, false)));
        assert_eq!(other(&[255, 255, 5, 1]), Ok((1, false)));
    }

    #[test]
    fn invalid_listpacks_are_reported() {
        assert_eq!(look(&[0]), Err(Unreadable::Length));
        assert_eq!(look(&[2, 0, 5, 1]), Err(Unreadable::Count));
        assert_eq!(look(&[1, 0, 5, 2]), Err(Unreadable::Back));
        assert_eq!(look(&[1, 0, 5]), Err(Unreadable::Back));
        assert_eq!(look(&[1, 0, 0x85, b'a', 1]), Err(Unreadable::Element));
        assert_eq!(look(&[1, 0, 0xff]), Err(Unreadable::Element));
        assert_eq!(look(&[1, 0, 0xf0, 1, 1]), Err(Unreadable::Element));
        let huge = [1, 0, 0xf0, 255, 255, 255, 255, 1];
        assert_eq!(look(&huge), Err(Unreadable::Element));
        assert_eq!(strip(&[7, 0, 0, 0, 0, 0, 254]), Err(Unreadable::End));
        assert_eq!(strip(&[8, 0, 0, 0, 0, 0, 255]), Err(Unreadable::Length));
        assert_eq!(strip(&[7, 0, 0, 0, 0, 0, 255]), Ok(&[0, 0][..]));
    }

    proptest! {
        #[test]
        fn any_bytes_can_be_examined(
            bytes in proptest::collection::vec(any::<u8>(), 0..100)
        ) {
            let _either = look(&bytes);
        }

        #[test]
        fn readable_bytes_have_the_same_elements_as_a_listpack(
            heads in proptest::collection::vec(any::<i64>(), 0..20), at in 0_usize..200, bit in 0_u32..8
        ) {
            let items: Vec<Item<'_>> = heads.iter().map(|value| Item::Int(*value)).collect();
            let mut pack = pack_of(&items);
            let len = pack.len();
            pack[at % len] ^= 1_u8 << bit;
            let mut seen = Vec::new();
            if examine(&pack, &|_| false, &mut |item| seen.push(item)).is_ok() {
                prop_assert!(listpack::Listpack::new(&pack).iter().eq(seen.iter().copied()));
            }
        }
    }
}
