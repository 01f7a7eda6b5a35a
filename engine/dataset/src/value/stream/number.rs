//! Encodes numbers, strings and ids inside a stream node, as varints.

use super::StreamId;
pub(super) use dovetail_base::varint::{
    len, push, push_text, take, take_text, text_len, try_take, try_take_text,
};

/// Appends `id` as two numbers.
pub(super) fn push_id(out: &mut Vec<u8>, id: StreamId) {
    push(out, id.ms);
    push(out, id.seq);
}

/// Decodes an id that [`push_id`] has written at the beginning of `bytes`, and advances past it. `None` if it is incomplete.
pub(super) fn take_id(bytes: &mut &[u8]) -> Option<StreamId> {
    Some(StreamId {
        ms: try_take(bytes)?,
        seq: try_take(bytes)?,
    })
}
