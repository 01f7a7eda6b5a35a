//! Shared code of the string and bitmap commands that edit a string in place.

use super::{CmdError, Ctx, Outcome};
use crate::budget::GROWS_TOO_MUCH;
use bytes::Bytes;
use dovetail_dataset::keyspace::cold::TieredKeyspace;
use dovetail_dataset::keyspace::{Entry, ExpireTime, Key, Stored};
use dovetail_dataset::value::string::{
    INLINE_BYTES_MAX, SPARSE_ZERO_BYTES, StringRef, TAG_STRING_EDITED, as_paged, body_of_paged,
    body_of_parts, body_of_shared, len_of,
};
use dovetail_resp::Args;
use std::ops::Range;

/// A long string without pages is copied whenever it has grown by an eighth, so all its copies add up to this many times its
/// length. The allocator keeps their memory for seconds.
const COPIES_OF_GROWING_STRING: u64 = 9;

/// When a replayed change makes a string longer than this, the server first tests whether it can allocate the
/// memory.
const TRIED_BYTES: usize = 64 << 20;

/// The string in `entry`.
///
/// # Errors
/// When the key holds another type.
#[inline]
pub fn text_of(entry: Entry<'_>) -> Result<StringRef<'_>, CmdError> {
    CmdError::unless_wrong_type(StringRef::of(entry))
}

/// The length of the string in `entry`, in bytes. Unlike [`text_of`], it decompresses nothing.
///
/// # Errors
/// When the key holds another type.
#[inline]
pub fn text_len(entry: Entry<'_>) -> Result<usize, CmdError> {
    CmdError::unless_wrong_type(len_of(entry))
}

/// Call this first in a command that works on a part of the string at argument 1. If the whole string had to be fetched for
/// it, the string is split into pages, so that later commands fetch only their parts.
#[inline]
pub fn note_partial_access(ctx: &mut Ctx<'_>, args: &Args<'_>) {
    if ctx.keyspace.tier().is_some() {
        split_if_fetched(ctx, args);
    }
}

#[inline(never)]
fn split_if_fetched(ctx: &mut Ctx<'_>, args: &Args<'_>) {
    let key = ctx.key(args.get(1));
    if !must_keep_form(ctx, &key)
        && let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
    {
        tiering.split_fetched_string(ctx.db, &key);
    }
}

/// A migration pins a string while it sends it in parts, so its form must stay. A replayed change pins its own key.
fn must_keep_form(ctx: &Ctx<'_>, key: &Key<'_>) -> bool {
    let tier = ctx.keyspace.tier();
    tier.is_some_and(|tier| tier.is_pinned(key.hash)) && !ctx.replays_records()
}

/// How long a string may become.
#[derive(Clone, Copy, Debug)]
pub enum LengthLimit {
    /// For commands of clients: `proto-max-bulk-len`.
    Bytes(u64),
    /// For changes replayed from the AOF or the primary: only memory limits the length, because `proto-max-bulk-len`
    /// may have been higher when they were propagated.
    Memory,
}

impl LengthLimit {
    /// The limit for the running command.
    #[must_use]
    pub fn of(ctx: &Ctx<'_>) -> Self {
        if ctx.replays_records() {
            Self::Memory
        } else {
            Self::Bytes(ctx.config.limits.proto_max_bulk_len)
        }
    }

    /// Adds two lengths, and checks that a string of the total length is within this limit.
    ///
    /// # Errors
    /// When the string would be too long.
    pub fn check_sum(self, one: usize, other: usize) -> Result<usize, CmdError> {
        let len = one.checked_add(other).ok_or(CmdError::StringTooLong)?;
        let fits = match self {
            Self::Bytes(limit) => u64::try_from(len).is_ok_and(|len| len <= limit),
            // A huge offset in a damaged AOF must not crash the process, so test whether the allocation succeeds.
            Self::Memory => len <= TRIED_BYTES || Vec::<u8>::new().try_reserve_exact(len).is_ok(),
        };
        if fits {
            Ok(len)
        } else {
            Err(CmdError::StringTooLong)
        }
    }
}

/// Prepares to pad the string at `key` to `len` bytes, which the caller must do next. With tiering, the string is split into pages if
/// it gets much padding, or if it is long and memory is short. The zeros then take no memory.
///
/// # Errors
/// An `OOM` error if the padding exceeds [`Ctx::allocation_limit`], or fails [`Ctx::check_hard_limit`].
#[inline]
pub fn prepare_padding(ctx: &mut Ctx<'_>, key: &Key<'_>, len: usize) -> Outcome {
    if len <= INLINE_BYTES_MAX {
        return Ok(());
    }
    let may_be_sparse = len > SPARSE_ZERO_BYTES && ctx.keyspace.tier().is_some();
    if may_be_sparse && pad_with_absent_pages(ctx, key, len) {
        return Ok(());
    }

    let added = |ctx: &Ctx<'_>| -> Result<u64, CmdError> {
        let entry = ctx.keyspace.peek_db(ctx.db).peek(key);
        let old_len = entry.map(text_len).transpose()?.unwrap_or(0);
        Ok(len.saturating_sub(old_len) as u64)
    };
    if len as u64 <= ctx.limits().memory {
        return ctx.check_hard_limit(|ctx| added(ctx).unwrap_or(0));
    }

    let added = added(ctx)?;
    if added > ctx.allocation_limit(added) {
        return Err(GROWS_TOO_MUCH);
    }
    Ok(())
}

/// Returns whether padding the string at `key` to `len` bytes takes no memory, and splits the string if it needs that.
#[inline(never)]
fn pad_with_absent_pages(ctx: &mut Ctx<'_>, key: &Key<'_>, len: usize) -> bool {
    let Some(tier) = ctx.keyspace.tier().cloned() else {
        return false;
    };
    let Some(entry) = ctx.keyspace.peek_db(ctx.db).peek(key) else {
        // `create_padded` makes a sparse string.
        return tier.page_bytes_for_padding(len).is_some();
    };
    if as_paged(entry).is_some() {
        return true;
    }

    let zeros = len_of(entry).map_or(0, |old_len| len.saturating_sub(old_len));
    let copied_bytes = (len as u64).saturating_mul(COPIES_OF_GROWING_STRING);
    let page_bytes = match tier.page_bytes_for_padding(zeros) {
        Some(page_bytes) => Some(page_bytes),
        None if zeros > 0 && ctx.excess_memory_after(copied_bytes) > 0 => tier.size_of_new_pages(),
        None => None,
    };
    let Some(page_bytes) = page_bytes else {
        return false;
    };

    // A short string must not get pages for a write that is refused afterwards.
    if must_keep_form(ctx, key) || LengthLimit::of(ctx).check_sum(len, 0).is_err() {
        return false;
    }
    if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace) {
        tiering.split_for_edit(ctx.db, key, page_bytes);
    }
    true
}

/// Stores `offset` zero bytes followed by `value` at a key that does not exist.
pub fn create_padded(ctx: &mut Ctx<'_>, key: &Key<'_>, offset: usize, value: &[u8]) -> Stored {
    static ZEROES: [u8; INLINE_BYTES_MAX] = [0; INLINE_BYTES_MAX];
    debug_assert!(!value.is_empty(), "an edit of nothing creates no key");

    let len = offset + value.len();
    let parts;
    let body = if len <= INLINE_BYTES_MAX {
        parts = [&ZEROES[..offset], value];
        body_of_parts(&parts)
    } else if let Some(mut text) = ctx.keyspace.tier().and_then(|tier| tier.sparse_string(len)) {
        text.write(offset, value);
        body_of_paged(text)
    } else {
        let mut bytes = vec![0; len];
        bytes[offset..].copy_from_slice(value);
        body_of_shared(Bytes::from(bytes))
    };

    let db = ctx.keyspace.db(ctx.db);
    db.put(key, TAG_STRING_EDITED, body, ExpireTime::Clear)
}

/// The positions from `start` to `end`, both included, in a string of `len` bytes or bits. Negative positions
/// count from the end; positions outside the string are moved to the nearest one inside.
#[must_use]
pub fn clip(start: i64, end: i64, len: usize) -> Range<usize> {
    let signed_len = i64::try_from(len).unwrap_or(i64::MAX);
    let from_start = |at: i64| if at < 0 { (at + signed_len).max(0) } else { at };
    let start = from_start(start);
    let end = from_start(end).min(signed_len - 1);
    if start > end {
        return 0..0;
    }
    let index = |at: i64| usize::try_from(at).unwrap_or(0);
    let part = index(start)..index(end) + 1;
    debug_assert!(part.end <= len, "the part ends after the string");
    part
}

/// Whether `start` and `end` are both negative and `start` is after `end`. GETRANGE and BITCOUNT then find nothing,
/// even if [`clip`] would clamp both to position 0.
#[must_use]
pub const fn is_reversed(start: i64, end: i64) -> bool {
    start < 0 && end < 0 && start > end
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clipped_as_in_redis() {
        let text = "Hello World";
        for (start, end, part) in [
            (0, -1, "Hello World"),
            (-5, -1, "World"),
            (5, 3, ""),
            (-1, -5, ""),
            (-100, -50, "H"),
            (-100, 2, "Hel"),
            (3, 100, "lo World"),
            (20, 30, ""),
            (-3, -100, ""),
            (0, 0, "H"),
            (0, -100, "H"),
            (i64::MIN, i64::MAX, "Hello World"),
            (i64::MAX, i64::MIN, ""),
        ] {
            assert_eq!(&text[clip(start, end, text.len())], part, "{start} {end}");
        }
        for (start, end) in [(0, -1), (0, 0), (-1, -1), (i64::MIN, i64::MAX)] {
            assert_eq!(clip(start, end, 0), 0..0);
        }
        assert!(is_reversed(-1, -2));
        assert!(!is_reversed(-2, -1) && !is_reversed(1, 0) && !is_reversed(1, -1));
    }

    #[test]
    fn lengths_beyond_the_limit_or_the_address_space_are_refused() {
        let too_long = Err(CmdError::StringTooLong);
        assert_eq!(LengthLimit::Bytes(7).check_sum(3, 4), Ok(7));
        assert_eq!(LengthLimit::Bytes(6).check_sum(3, 4), too_long);
        assert_eq!(LengthLimit::Memory.check_sum(usize::MAX, 1), too_long);
        assert_eq!(LengthLimit::Memory.check_sum(usize::MAX / 2, 1), too_long);
    }
}
