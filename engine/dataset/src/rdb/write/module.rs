//! Writes module values: the id of the type, the items that the value gives, and an end mark.

use super::Encoder;
use super::parts::PART_BYTES;
use crate::rdb::module::{ModuleBlock, item_kinds};
use crate::rdb::opcodes;
use dovetail_seam::value_type::{ItemWriter, ModuleItem, ModuleValue, Page, Position, ProduceText};

/// Encodes the items of one part of a value.
struct Items<'w, 's> {
    out: &'w mut Encoder<'s>,
    key: &'w [u8],
    /// The part is full when `out` has written this many bytes.
    until: u64,
}

impl<'s> Items<'_, 's> {
    /// Writes the `kind` of an item. The caller writes its data to the returned encoder.
    fn begin(&mut self, kind: u64) -> &mut Encoder<'s> {
        self.out.length(kind);
        self.out
    }
}

impl ItemWriter for Items<'_, '_> {
    fn key(&self) -> &[u8] {
        self.key
    }

    fn any_item(&mut self, item: &ModuleItem) {
        match item {
            ModuleItem::Signed(number) => self.begin(item_kinds::SIGNED).length(*number),
            ModuleItem::Unsigned(number) => self.begin(item_kinds::UNSIGNED).length(*number),
            ModuleItem::Float(number) => self.begin(item_kinds::FLOAT).raw(&number.to_le_bytes()),
            ModuleItem::Double(number) => self.begin(item_kinds::DOUBLE).raw(&number.to_le_bytes()),
            ModuleItem::Text(text) => self.text(text),
        }
        self.out.flush_if_full();
    }

    fn text(&mut self, text: &[u8]) {
        self.begin(item_kinds::TEXT).text(text);
    }

    fn read_page(&mut self, page: &Page) -> Option<Vec<u8>> {
        self.out.read_page(page)
    }

    fn begin_text(&mut self, len: usize) {
        self.begin(item_kinds::TEXT).begin_long_text(len);
    }

    fn text_part(&mut self, part: &[u8]) {
        self.out.raw_long(part);
    }

    fn produced_text(&mut self, produce: ProduceText<'_>) {
        self.begin(item_kinds::TEXT).produced_text(produce);
    }

    fn is_sliced(&self) -> bool {
        self.out.serves_clients
    }

    fn is_full(&self) -> bool {
        self.out.output.has_failed() || self.out.written() >= self.until
    }
}

/// Writes a block of a module's data beside the keys.
pub(super) fn write_block(out: &mut Encoder<'_>, block: &ModuleBlock) {
    out.buffer.push(opcodes::MODULE_AUX);
    for number in [
        block.data.id().0,
        item_kinds::UNSIGNED,
        block.position as u64,
    ] {
        out.length(number);
    }
    let mut from = Position::START;
    while let Some(next) = write_items(out, &[], &block.data, from)
        && !out.output.has_failed()
    {
        from = next;
    }
}

/// Writes the items of one part of `value`, and the end mark after its last part. Returns where the next part begins.
pub(super) fn write_items(
    out: &mut Encoder<'_>,
    key: &[u8],
    value: &dyn ModuleValue,
    from: Position,
) -> Option<Position> {
    let until = out.written() + PART_BYTES;
    let mut items = Items { out, key, until };
    let next = value.save(from, &mut items);
    debug_assert_ne!(next, Some(from), "saving the value would never end");
    if next.is_none() {
        items.begin(item_kinds::END).flush_if_full();
    }
    next
}
