//! Keeps published messages off the disk: the AOF stores only their length, and a replica gets a filler in their place.
//!
//! Shape: each message is replaced by exactly one command of the same length, which changes nothing. The boundaries between
//! commands therefore keep their offsets, and a replica can resume at any of them, from any server.

use super::note::{Note, item_len, write_bytes};
use dovetail_aof::write;
use memchr::memchr_iter;

/// The longest message that is replaced. The loader allocates this much for a single annotation.
const MESSAGE_BYTES_MAX: usize = 16 << 20;
/// The beginnings of the commands that publish a message, in any letter case: Redis passes on the client's spelling.
const MESSAGE_HEADS: [&[u8]; 2] = [b"*3\r\n$7\r\nPUBLISH\r\n", b"*3\r\n$8\r\nSPUBLISH\r\n"];
/// Commands that every replica ignores, without their last argument, and each with its encoded length. PING alone cannot
/// have every length, because the argument's length gains a digit at each power of ten.
const FILLERS: [(&[&[u8]], usize); 2] = [(&[b"PING"], 14), (&[b"REPLCONF", b"capa"], 28)];
/// The bytes of an encoded argument besides its length and contents: `$` and two line ends.
const ARG_FRAMING_BYTES: usize = 5;

/// What the AOF stores of a published message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Messages {
    /// All of it, because a replication log passes messages on.
    Whole,
    LengthOnly,
}

impl Messages {
    /// Writes `stream`, which consists of complete commands, as annotations.
    pub(super) fn write_stream(self, out: &mut Vec<u8>, stream: &[u8]) {
        if self == Self::Whole || !may_have_message(stream) {
            write_bytes(out, stream);
            return;
        }

        let (mut written, mut at) = (0, 0);
        while at < stream.len() {
            let len = item_len(&stream[at..]);
            if starts_with_message(&stream[at..]) && filler_shape(len).is_some() {
                write_bytes(out, &stream[written..at]);
                Note::Message(len).write(out);
                written = at + len;
            }
            at += len;
        }
        write_bytes(out, &stream[written..]);
    }
}

fn starts_with_message(bytes: &[u8]) -> bool {
    MESSAGE_HEADS.iter().any(|head| {
        let start = bytes.get(..head.len());
        start.is_some_and(|start| start.eq_ignore_ascii_case(head))
    })
}

/// A quick test that saves parsing most streams. A value can also look like a message.
fn may_have_message(stream: &[u8]) -> bool {
    memchr_iter(b'*', stream).any(|at| starts_with_message(&stream[at..]))
}

/// A command of exactly `len` bytes that changes nothing. `None` if a message of this length is never replaced.
pub(super) fn filler(len: usize) -> Option<Vec<u8>> {
    let (words, padding_len) = filler_shape(len)?;
    let padding = vec![b'.'; padding_len];
    let mut out = Vec::with_capacity(len);
    write::command(&mut out, [words, &[padding.as_slice()]].concat());
    Some(out)
}

/// The first arguments of the filler with `len` bytes, and the length of its last argument.
fn filler_shape(len: usize) -> Option<(&'static [&'static [u8]], usize)> {
    if len > MESSAGE_BYTES_MAX {
        return None;
    }

    let digits_of = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 1;
    FILLERS.into_iter().find_map(|(words, words_len)| {
        let room = len.checked_sub(words_len + ARG_FRAMING_BYTES)?;
        let mut paddings = room.saturating_sub(digits_of(room))..room;
        let padding = paddings.find(|padding| padding + digits_of(*padding) == room)?;
        Some((words, padding))
    })
}
