//! The two forms of listpacks in snapshots, which no RDB version tells apart.
//!
//! They differ only for an element whose length fills all bits of its back-length: the old form then has an additional
//! leading zero. A server knows only one form, and finds the next element at the wrong byte in the other.
//! Listpacks in memory always have the current form.

use super::HEAD_BYTES;
use super::foreign::stated_len;
use super::item::back_width;
use std::iter::from_fn;

/// The sizes of the elements, without their back-length, that the forms encode differently.
const DISPUTED_BYTES: [usize; 3] = [(1 << 14) - 1, (1 << 21) - 1, (1 << 28) - 1];
/// The size of the head of such an element.
const LONG_HEAD_BYTES: usize = 5;

/// The form of a listpack in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// The form of Redis 8.8 and Valkey 9.1.
    Current,
    /// The form of earlier versions.
    Old,
}

impl Form {
    /// Whether the forms encode a text of `len` bytes differently.
    #[must_use]
    #[inline]
    pub fn matters_for(len: usize) -> bool {
        DISPUTED_BYTES.contains(&(len + LONG_HEAD_BYTES))
    }

    /// Whether a listpack of `len` bytes has room for an element that the forms encode differently.
    #[must_use]
    #[inline]
    pub const fn may_matter_in(len: usize) -> bool {
        len > DISPUTED_BYTES[0]
    }

    /// The form of `pack`, which may be invalid. `None` if it is the same in both forms.
    #[must_use]
    #[inline]
    pub fn of(pack: &[u8]) -> Option<Self> {
        if !Self::may_matter_in(pack.len()) {
            return None;
        }
        disputed_back_lengths(pack).next().map(|(_, form)| form)
    }

    /// Returns `pack` in this form. An invalid listpack stays invalid.
    #[must_use]
    pub fn convert(self, pack: &[u8]) -> Vec<u8> {
        let mut converted = Vec::with_capacity(pack.len());
        let mut copied = 0;
        for (at, found) in disputed_back_lengths(pack) {
            converted.extend_from_slice(&pack[copied..at]);
            converted.extend_from_slice(self.prefix());
            copied = at + found.prefix().len();
        }
        converted.extend_from_slice(&pack[copied..]);
        converted
    }

    /// How the back-length of a disputed element begins. The rest is the same in both forms.
    const fn prefix(self) -> &'static [u8] {
        match self {
            Self::Current => &[0x7f],
            Self::Old => &[0, 0xff],
        }
    }
}

/// The position and the form of each back-length in `pack` that depends on the form. Ends at an invalid element.
fn disputed_back_lengths(pack: &[u8]) -> impl Iterator<Item = (usize, Form)> {
    let mut next = HEAD_BYTES;
    from_fn(move || {
        loop {
            let len = stated_len(pack.get(next..)?)?;
            let at = next + len;
            let back = pack.get(at..)?;
            next = at + back_width(len);
            if DISPUTED_BYTES.contains(&len) {
                let mut forms = [Form::Current, Form::Old].into_iter();
                let form = forms.find(|form| back.starts_with(form.prefix()))?;
                next += form.prefix().len() - Form::Current.prefix().len();
                return Some((at, form));
            }
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listpack::foreign::examine;
    use crate::listpack::{EMPTY, Encoded, Item, push};

    /// A listpack with a text of `len` bytes twice, and other elements around them.
    fn pack_with(len: usize) -> Vec<u8> {
        let text = vec![b'x'; len];
        let long = Item::Bytes(&text);
        let mut pack = EMPTY.to_vec();
        for item in [Item::Int(300), long, Item::Bytes(b"short"), long] {
            push(&mut pack, &Encoded::new(item));
        }
        pack
    }

    #[test]
    fn the_old_form_has_one_more_byte_after_an_element_of_a_disputed_length() {
        let endings: [(usize, &[u8], &[u8]); 2] = [
            (16_378, b"x\x7f\xff", b"x\0\xff\xff"),
            (2_097_146, b"x\x7f\xff\xff", b"x\0\xff\xff\xff"),
        ];
        for (len, current_end, old_end) in endings {
            let current = pack_with(len);
            let old = Form::Old.convert(&current);
            assert!(Form::matters_for(len));
            assert!(current.ends_with(current_end) && old.ends_with(old_end));
            assert_eq!(old.len(), current.len() + 2);
            assert_eq!(Form::of(&current), Some(Form::Current));
            assert_eq!(Form::of(&old), Some(Form::Old));
            assert_eq!(Form::Current.convert(&old), current);
        }
    }

    #[test]
    fn other_lengths_are_the_same_in_both_forms() {
        for len in [125, 16_377, 16_379] {
            let pack = pack_with(len);
            assert!(!Form::matters_for(len));
            assert_eq!(Form::of(&pack), None);
            assert_eq!(Form::Old.convert(&pack), pack);
        }
    }

    #[test]
    fn a_truncated_listpack_stays_invalid() {
        let old = Form::Old.convert(&pack_with(16_378));
        for len in (0..12).chain(old.len() - 6..old.len()) {
            let converted = Form::Current.convert(&old[..len]);
            assert!(examine(&converted, &|_| false, &mut |_| {}).is_err());
        }
    }
}
