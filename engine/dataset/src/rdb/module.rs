//! Reads the items of a module value, and of the data that a module writes beside the keys.
//!
//! Format: each item is a number that names its kind, then its data. The kind 0 ends the list.

use super::error::{RdbErrorKind, StepResult};
use super::input::{Input, Source, StringLocation};
use dovetail_seam::value_type::ModuleItem;

/// The numbers that name the kinds of items.
pub(super) mod item_kinds {
    pub(in crate::rdb) const END: u64 = 0;
    pub(in crate::rdb) const SIGNED: u64 = 1;
    pub(in crate::rdb) const UNSIGNED: u64 = 2;
    pub(in crate::rdb) const FLOAT: u64 = 3;
    pub(in crate::rdb) const DOUBLE: u64 = 4;
    pub(in crate::rdb) const TEXT: u64 = 5;
}

/// One step of reading items ends after this many bytes.
const STEP_BYTES: u64 = 256 << 10;

/// Appends the next items to `items`. Returns true at the end of the list, and false if more items follow.
pub(super) fn read_items<S: Source>(
    input: &mut Input<S>,
    items: &mut Vec<ModuleItem>,
) -> StepResult<bool, S::Error> {
    let until = input.offset() + STEP_BYTES;
    while input.offset() < until {
        items.push(match input.length()? {
            item_kinds::END => return Ok(true),
            item_kinds::SIGNED => ModuleItem::Signed(input.length()?),
            item_kinds::UNSIGNED => ModuleItem::Unsigned(input.length()?),
            item_kinds::FLOAT => ModuleItem::Float(f32::from_le_bytes(input.array()?)),
            item_kinds::DOUBLE => ModuleItem::Double(f64::from_le_bytes(input.array()?)),
            item_kinds::TEXT => ModuleItem::Text(read_text(input)?),
            kind => return Err(RdbErrorKind::ModuleItem(kind).into()),
        });
    }
    Ok(false)
}

fn read_text<S: Source>(input: &mut Input<S>) -> StepResult<Vec<u8>, S::Error> {
    let mut text = match input.string()? {
        StringLocation::Scratch => input.take_scratch(),
        short => input.bytes(&short).to_vec(),
    };
    text.shrink_to_fit();
    Ok(text)
}
