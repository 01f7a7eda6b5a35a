//! Encodes numbers, strings and ids inside a stream node, as varints.

use super::StreamId;
pub(super) use dovetail_base::varint::{len, push, push_text, take, take_text, text_len};

/// Appends `id` as two numbers.
pub(super) fn push_id(out: &mut Vec<u8>, id: StreamId) {
    push(out, id.ms);
    push(out, id.seq);
}

/// Decodes an id that [`push_id`] has written at the beginning of `bytes`, and advances past it.
pub(super) fn take_id(bytes: &mut &[u8]) -> StreamId {
    StreamId {
        ms: take(bytes),
        seq: take(bytes),
    }
}
