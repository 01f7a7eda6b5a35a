//! Reads the items of a module value, and of module aux data.
//!
//! Format: each item is a number that names its kind, then its data. The kind 0 ends the list.

use super::error::{RdbErrorKind, StepResult};
use super::input::Input;
use crate::value::module::Opaque;
use dovetail_seam::value_type::{ModuleId, ModuleItem};

/// The numbers that name the kinds of items.
pub(super) mod item_kinds {
    pub(in crate::rdb) const END: u64 = 0;
    pub(in crate::rdb) const SIGNED: u64 = 1;
    pub(in crate::rdb) const UNSIGNED: u64 = 2;
    pub(in crate::rdb) const FLOAT: u64 = 3;
    pub(in crate::rdb) const DOUBLE: u64 = 4;
    pub(in crate::rdb) const TEXT: u64 = 5;
}

/// The position of a [`ModuleBlock`] in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BlockPosition {
    /// The module reads the block before any key is loaded.
    BeforeKeys = 1,
    /// The module reads the block after all keys are loaded.
    AfterKeys = 2,
}

impl BlockPosition {
    /// The name of the position in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::BeforeKeys => "before_keys",
            Self::AfterKeys => "after_keys",
        }
    }
}

/// Data that a module has written into a snapshot beside the keys, such as the definitions of search indexes.
#[derive(Clone, Debug)]
pub struct ModuleBlock {
    /// The position at which the block is saved again.
    pub position: BlockPosition,
    /// The id of the module's type, and the items.
    pub data: Opaque,
    /// Bytes that the block took in the file from which it was read.
    pub file_bytes: u64,
}

/// Reads a block after its opcode. Returns `None` for an empty block, which has no items other than counts of 0: the
/// search module writes such blocks even if it is not used, and a server without that module would refuse them.
pub(super) fn read_block(input: &mut Input<'_>) -> StepResult<Option<ModuleBlock>> {
    let opcode_at = input.offset() - 1;
    let id = ModuleId(input.length()?);
    let position = match (input.length()?, input.length()?) {
        (item_kinds::UNSIGNED, 1) => BlockPosition::BeforeKeys,
        (item_kinds::UNSIGNED, 2) => BlockPosition::AfterKeys,
        _ => return Err(RdbErrorKind::ModuleBlock(id.name())),
    };
    let mut items = Vec::new();
    while !read_items(input, &mut items)? {}
    let is_empty = items.iter().all(|item| *item == ModuleItem::Unsigned(0));
    Ok((!is_empty).then(|| ModuleBlock {
        position,
        data: Opaque::new(id, items),
        file_bytes: input.offset() - opcode_at,
    }))
}

/// One step of reading items ends when they take this many bytes of memory.
const STEP_BYTES: usize = 256 << 10;

/// Appends the next items to `items`. Returns true at the end of the list, and false if more items follow.
pub(super) fn read_items(input: &mut Input<'_>, items: &mut Vec<ModuleItem>) -> StepResult<bool> {
    let mut bytes = 0;
    while bytes < STEP_BYTES {
        bytes += size_of::<ModuleItem>();
        items.push(match input.length()? {
            item_kinds::END => return Ok(true),
            item_kinds::SIGNED => ModuleItem::Signed(input.length()?),
            item_kinds::UNSIGNED => ModuleItem::Unsigned(input.length()?),
            item_kinds::FLOAT => ModuleItem::Float(f32::from_le_bytes(input.array()?)),
            item_kinds::DOUBLE => ModuleItem::Double(f64::from_le_bytes(input.array()?)),
            item_kinds::TEXT => {
                let start = input.offset();
                let text = read_text(input)?;
                // A check skips a long string, which takes time all the same.
                let stored = usize::try_from(input.offset() - start).unwrap_or(STEP_BYTES);
                bytes += text.len().max(stored);
                ModuleItem::Text(text)
            }
            kind => return Err(RdbErrorKind::ModuleItem(kind)),
        });
    }
    Ok(false)
}

fn read_text(input: &mut Input<'_>) -> StepResult<Vec<u8>> {
    let mut text = input.item_to_keep()?.into_owned();
    text.shrink_to_fit();
    Ok(text)
}
