//! Checks that replies are well-formed. Only builds with debug assertions do this.

use dovetail_base::number::parse_i64;
use dovetail_resp::ReplyBuf;

/// Longer replies are not checked: tests would take much longer.
const CHECKED_REPLY_BYTES: usize = 4096;

/// Whether the replies from position `from` on are complete RESP values; replies cut at the output limit pass. If an
/// array has fewer or more elements than it announces, the client mixes up its replies.
pub(crate) fn are_replies_whole(replies: &ReplyBuf, from: usize) -> bool {
    if replies.is_cut() {
        return true;
    }
    let Some(all) = replies.as_contiguous() else {
        return true;
    };
    let Some(mut rest) = all.get(from..) else {
        return false;
    };
    if rest.len() > CHECKED_REPLY_BYTES {
        return true;
    }

    // The number of values that array and map headers have announced, and that have not been seen yet.
    let mut missing = 0_i64;
    while !rest.is_empty() {
        let Some(end) = rest.windows(2).position(|two| two == b"\r\n") else {
            return false;
        };
        let line = &rest[..end];
        let after = &rest[end + 2..];
        let Some((kind, number)) = line.split_first() else {
            return false;
        };

        let (elements, text_bytes) = match (*kind, parse_i64(number)) {
            (b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(', _) => (0, 0),
            (b'*' | b'~' | b'>' | b'$', Some(-1)) => (0, 0),
            (b'*' | b'~' | b'>', Some(count @ 0..)) => (count, 0),
            (b'%', Some(pairs @ 0..)) => (2 * pairs, 0),
            // RESP3 attributes are followed by the value that they describe, so expect one more.
            (b'|', Some(pairs @ 0..)) => (2 * pairs + 1, 0),
            (b'$' | b'=' | b'!', Some(len @ 0..)) => (0, usize::try_from(len).unwrap_or(0) + 2),
            _ => return false,
        };

        let Some((text, after)) = after.split_at_checked(text_bytes) else {
            return false;
        };
        if !text.is_empty() && !text.ends_with(b"\r\n") {
            return false;
        }

        // This value is one of the missing ones, unless it is a reply of its own.
        missing = (missing - 1).max(0) + elements;
        rest = after;
    }
    missing == 0
}
