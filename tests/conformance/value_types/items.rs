//! Takes a module value apart into its items, and makes payloads of DUMP from items.

use crate::wait::Wait;
use dovetail_base::crc64::checksum;
use dovetail_dataset::rdb::{VERSION, value_types};
use dovetail_seam::value_type::{ItemWriter, ModuleId, ModuleItem, ModuleValue, Position};

/// No sample has this many parts, even with one item in each.
const SMALL_PARTS_MAX: u64 = 10_000_000;

/// The items that a value has saved.
#[derive(Default)]
pub(super) struct Saved {
    pub(super) items: Vec<ModuleItem>,
    /// The number of bytes in the largest part.
    pub(super) largest_part: usize,
    /// A part is full at this number of bytes; `None` if the value is saved at once.
    part_limit: Option<usize>,
    part_bytes: usize,
    /// The number of bytes that the last string still lacks.
    missing: usize,
}

impl Saved {
    /// Saves `value`, in parts of `part_limit` bytes if that is given.
    pub(super) fn of(value: &dyn ModuleValue, part_limit: Option<usize>) -> Self {
        let mut saved = Self {
            part_limit,
            ..Self::default()
        };
        let mut from = Some(Position::START);
        let mut wait = Wait::until("the last part is saved").in_steps(SMALL_PARTS_MAX);
        while let Some(position) = from {
            wait.step();
            from = value.save(position, &mut saved);
            assert!(
                from != Some(position) && from != Some(Position::START),
                "saving would never end"
            );
            saved.largest_part = saved
                .largest_part
                .max(std::mem::take(&mut saved.part_bytes));
        }
        assert_eq!(saved.missing, 0, "the last string is incomplete");
        saved
    }
}

impl ItemWriter for Saved {
    fn key(&self) -> &[u8] {
        super::fixture::KEY.as_bytes()
    }

    fn any_item(&mut self, item: &ModuleItem) {
        assert_eq!(self.missing, 0, "the string before this item is incomplete");
        self.part_bytes += match item {
            ModuleItem::Text(text) => 1 + text.len(),
            _ => 8,
        };
        self.items.push(item.clone());
    }

    fn text(&mut self, text: &[u8]) {
        self.any_item(&ModuleItem::Text(text.to_vec()));
    }

    fn begin_text(&mut self, len: usize) {
        self.text(&[]);
        self.missing = len;
    }

    fn text_part(&mut self, part: &[u8]) {
        let Some(ModuleItem::Text(text)) = self.items.last_mut() else {
            panic!("no string was begun");
        };
        text.extend_from_slice(part);
        self.part_bytes += part.len();
        self.missing = self
            .missing
            .checked_sub(part.len())
            .expect("the string is as long as announced");
    }

    fn is_sliced(&self) -> bool {
        self.part_limit.is_some()
    }

    fn is_full(&self) -> bool {
        self.part_limit
            .is_some_and(|limit| self.part_bytes >= limit)
    }
}

/// The payload of the module value that consists of `items`.
pub(super) fn payload(id: ModuleId, items: &[ModuleItem]) -> Vec<u8> {
    let long = |number: u64| [&[0x81][..], &number.to_be_bytes()].concat();
    let mut bytes = [vec![value_types::MODULE], long(id.0)].concat();
    for item in items {
        let (kind, data) = match item {
            ModuleItem::Signed(number) => (1, long(*number)),
            ModuleItem::Unsigned(number) => (2, long(*number)),
            ModuleItem::Float(number) => (3, number.to_le_bytes().to_vec()),
            ModuleItem::Double(number) => (4, number.to_le_bytes().to_vec()),
            ModuleItem::Text(text) => (5, [&long(text.len() as u64), &text[..]].concat()),
        };
        bytes.push(kind);
        bytes.extend(data);
    }
    bytes.push(0);
    bytes.extend(VERSION.to_le_bytes());
    with_checksum(bytes)
}

/// Completes a payload that ends with its version.
pub(super) fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(checksum(&bytes).to_le_bytes());
    bytes
}
