//! Items of a module value that wait to be loaded, in about as little memory as they take in a snapshot.
//!
//! Shape: each item is a byte with its kind and the length of its number, and then that number without its high zero bytes.
//! The number of a string is its length. The bytes of a short string follow.

use super::ModuleItem;

/// A longer string keeps its own allocation, which the value can take over.
const COPIED_BYTES_MAX: usize = 16 << 10;

const SIGNED: u8 = 0;
const UNSIGNED: u8 = 1;
const FLOAT: u8 = 2;
const DOUBLE: u8 = 3;
const SHORT_TEXT: u8 = 4;
const LONG_TEXT: u8 = 5;

/// A sequence of items. Short ones share one allocation, so that freeing it makes room for blocks of any size.
#[derive(Debug)]
pub(super) struct PackedItems {
    bytes: Box<[u8]>,
    long_texts: Vec<Vec<u8>>,
}

impl PackedItems {
    pub(super) fn new(items: Vec<ModuleItem>) -> Self {
        let mut bytes = Vec::new();
        let mut long_texts = Vec::new();
        for item in items {
            match item {
                ModuleItem::Signed(number) => push(&mut bytes, SIGNED, number),
                ModuleItem::Unsigned(number) => push(&mut bytes, UNSIGNED, number),
                ModuleItem::Float(number) => push(&mut bytes, FLOAT, number.to_bits().into()),
                ModuleItem::Double(number) => push(&mut bytes, DOUBLE, number.to_bits()),
                ModuleItem::Text(text) if text.len() <= COPIED_BYTES_MAX => {
                    push(&mut bytes, SHORT_TEXT, text.len() as u64);
                    bytes.extend_from_slice(&text);
                }
                ModuleItem::Text(text) => {
                    push(&mut bytes, LONG_TEXT, 0);
                    long_texts.push(text);
                }
            }
        }

        // A copy leaves no gap behind it, as shrinking the vector would.
        let bytes = bytes.as_slice().into();
        Self { bytes, long_texts }
    }

    pub(super) fn unpack(self) -> Vec<ModuleItem> {
        let mut items = Vec::new();
        let mut long_texts = self.long_texts.into_iter();
        let mut rest = &*self.bytes;
        while let Some(&head) = rest.split_off_first() {
            let digits = take(&mut rest, usize::from(head & 0xf));
            let number = digits
                .iter()
                .fold(0, |high, low| high << 8 | u64::from(*low));
            items.push(match head >> 4 {
                SIGNED => ModuleItem::Signed(number),
                UNSIGNED => ModuleItem::Unsigned(number),
                FLOAT => {
                    let bits = u32::try_from(number).expect("a float has 32 bits");
                    ModuleItem::Float(f32::from_bits(bits))
                }
                DOUBLE => ModuleItem::Double(f64::from_bits(number)),
                SHORT_TEXT => {
                    let len = usize::try_from(number).expect("the string is short");
                    ModuleItem::Text(take(&mut rest, len).to_vec())
                }
                _ => ModuleItem::Text(long_texts.next().expect("each long string was kept")),
            });
        }
        items
    }
}

fn push(bytes: &mut Vec<u8>, kind: u8, number: u64) {
    let digits = &number.to_be_bytes()[number.leading_zeros() as usize / 8..];
    let len = u8::try_from(digits.len()).expect("a number has eight bytes");
    bytes.push(kind << 4 | len);
    bytes.extend_from_slice(digits);
}

fn take<'b>(rest: &mut &'b [u8], len: usize) -> &'b [u8] {
    rest.split_off(..len).expect("each item is complete")
}

#[cfg(test)]
mod tests {
    use super::super::ItemReader;
    use super::*;
    use dovetail_base::rng::Rng;

    fn any_item(rng: &mut Rng) -> ModuleItem {
        let number = rng.below(u64::MAX) >> rng.below(64);
        let byte = number.to_le_bytes()[0];
        match rng.below(6) {
            0 => ModuleItem::Signed(number),
            1 => ModuleItem::Unsigned(number),
            2 => ModuleItem::Float(f32::from(byte) / -7.0),
            3 => ModuleItem::Double(f64::from(byte) / 7.0),
            4 => ModuleItem::Text(vec![byte; usize::from(byte)]),
            _ => ModuleItem::Text(vec![byte; COPIED_BYTES_MAX + usize::from(byte % 2)]),
        }
    }

    #[test]
    fn items_that_arrive_in_parts_are_read_in_order_and_counted() {
        let rng = &mut Rng::new(1);
        let mut reader = ItemReader::default();
        let mut all = Vec::new();
        for _ in 0..200 {
            let part: Vec<_> = (0..rng.below(8)).map(|_| any_item(rng)).collect();
            all.extend_from_slice(&part);
            reader.append(part);
        }

        for (read, item) in all.iter().enumerate() {
            assert_eq!(reader.left(), all.len() - read);
            assert_eq!(reader.any_item().as_ref(), Some(item));
        }
        assert_eq!((reader.left(), reader.any_item()), (0, None));
    }
}
