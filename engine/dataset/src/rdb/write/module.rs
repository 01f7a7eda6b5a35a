//! Writes module values: the id of the type, the items that the value gives, and an end mark.

use super::parts::{Next, PART_BYTES};
use super::{Sink, WriteResult, Writer, push_length};
use crate::rdb::module::{ModuleBlock, item_kinds};
use crate::rdb::opcodes;
use dovetail_seam::value_type::{ItemWriter, ModuleItem, ModuleValue, Position};

/// Encodes the items of one part of a value.
struct Items<'w, S: Sink> {
    writer: &'w mut Writer<S>,
    key: &'w [u8],
    /// The part is full when the writer has written this many bytes.
    until: u64,
    /// The first error of the sink. Nothing is written after it.
    result: WriteResult<S>,
}

impl<S: Sink> Items<'_, S> {
    fn write(&mut self, write: impl FnOnce(&mut Writer<S>) -> WriteResult<S>) {
        if self.result.is_ok() {
            self.result = write(self.writer);
        }
    }

    fn write_item(&mut self, kind: u64, data: impl FnOnce(&mut Writer<S>) -> WriteResult<S>) {
        self.write(|writer| {
            push_length(&mut writer.buffer, kind);
            data(writer)
        });
    }

    fn write_integer(&mut self, kind: u64, number: u64) {
        self.write_item(kind, |writer| {
            push_length(&mut writer.buffer, number);
            writer.flush_if_full()
        });
    }
}

impl<S: Sink> ItemWriter for Items<'_, S> {
    fn key(&self) -> &[u8] {
        self.key
    }

    fn any_item(&mut self, item: &ModuleItem) {
        match item {
            ModuleItem::Signed(number) => self.write_integer(item_kinds::SIGNED, *number),
            ModuleItem::Unsigned(number) => self.write_integer(item_kinds::UNSIGNED, *number),
            ModuleItem::Float(number) => {
                self.write_item(item_kinds::FLOAT, |out| out.raw(&number.to_le_bytes()));
            }
            ModuleItem::Double(number) => {
                self.write_item(item_kinds::DOUBLE, |out| out.raw(&number.to_le_bytes()));
            }
            ModuleItem::Text(text) => self.text(text),
        }
    }

    fn text(&mut self, text: &[u8]) {
        self.write_item(item_kinds::TEXT, |writer| writer.text(text));
    }

    fn begin_text(&mut self, len: usize) {
        self.write_item(item_kinds::TEXT, |writer| writer.begin_long_text(len));
    }

    fn text_part(&mut self, part: &[u8]) {
        self.write(|writer| writer.raw_long(part));
    }

    fn is_sliced(&self) -> bool {
        self.writer.serves_clients
    }

    fn is_full(&self) -> bool {
        self.result.is_err() || self.writer.written() >= self.until
    }
}

/// Writes the part of the module value of `key` that begins at `from`.
pub(super) fn write_part<S: Sink>(
    writer: &mut Writer<S>,
    key: &[u8],
    value: &dyn ModuleValue,
    from: Position,
) -> Next<S, Position> {
    if from == Position::START {
        push_length(&mut writer.buffer, value.id().0);
    }
    write_items(writer, key, value, from)
}

/// Writes a block of a module's data beside the keys.
pub(super) fn write_block<S: Sink>(writer: &mut Writer<S>, block: &ModuleBlock) -> WriteResult<S> {
    writer.buffer.push(opcodes::MODULE_AUX);
    for number in [block.data.id().0, item_kinds::UNSIGNED, block.place as u64] {
        push_length(&mut writer.buffer, number);
    }
    let mut from = Position::START;
    while let Some(next) = write_items(writer, &[], &block.data, from)? {
        from = next;
    }
    Ok(())
}

/// Writes the items of one part of `value`, and the end mark after its last part.
fn write_items<S: Sink>(
    writer: &mut Writer<S>,
    key: &[u8],
    value: &dyn ModuleValue,
    from: Position,
) -> Next<S, Position> {
    let mut items = Items {
        until: writer.written() + PART_BYTES,
        writer,
        key,
        result: Ok(()),
    };
    let next = value.save(from, &mut items);
    debug_assert_ne!(next, Some(from), "saving the value would never end");
    if next.is_none() {
        items.write_item(item_kinds::END, Writer::flush_if_full);
    }
    items.result.map(|()| next)
}
