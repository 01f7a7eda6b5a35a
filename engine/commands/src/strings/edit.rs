//! APPEND, SETRANGE, GETRANGE and STRLEN.

use super::{put_arg, row};
use dovetail_command::collections::{notify_write, read, read_number};
use dovetail_command::options::{integer, parse_as};
use dovetail_command::paged::{self, Replied};
use dovetail_command::rows::{FAST_GROW, FAST_READ, GROW, INSERT, READ, UPDATE};
use dovetail_command::spec::{Handler, NO_PAGES, Traits};
use dovetail_command::string_edits::{
    LengthLimit, clip, create_padded, is_reversed, note_partial_access, prepare_padding, text_len,
    text_of,
};
use dovetail_command::{CmdError, Ctx, Flags, KeyFlags, Keys, Outcome, Spec};
use dovetail_dataset::keyspace::cold::page_in_if_few;
use dovetail_dataset::keyspace::{EventClasses, ExpireTime, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{append as append_to, as_paged, as_paged_mut, edit, len_of};
use dovetail_memory::EntryMut;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::ops::Range;

const fn part_reader(name: &'static str, since: &'static str, run: Handler) -> Spec {
    row(name, 4, since, Flags::READONLY, run)
        .pages(pages_of_getrange)
        .traits(Traits::BOUNDS_OWN_REPLY)
        .cost("O(N) where N is the length of the part")
        .keys(const { &[Keys::first(READ)] })
        .doc(
            "key start end",
            "Returns the part of a string between two positions.",
        )
}

pub(crate) const SPECS: &[Spec] = &[
    row("append", 3, "2.0.0", FAST_GROW, append)
        .pages(last_page)
        .cost("O(1), amortised: a string that grows makes room to grow further")
        .keys(&[Keys::first(INSERT)])
        .doc(
            "key value",
            "Appends to the string at a key; a missing key counts as empty.",
        ),
    row("setrange", 4, "2.2.0", GROW, setrange)
        .pages(pages_of_setrange)
        .cost("O(1), or O(M) for a value of M bytes")
        .keys(&[Keys::first(UPDATE)])
        .doc(
            "key offset value",
            "Overwrites part of the string at a key, and pads it with zero bytes if necessary.",
        ),
    part_reader("getrange", "2.4.0", getrange),
    part_reader("substr", "1.0.0", getrange).deprecated("2.0.0", "`GETRANGE`"),
    row("strlen", 2, "2.2.0", FAST_READ, strlen)
        .pages(NO_PAGES)
        .keys(&[Keys::first(KeyFlags::RO)])
        .doc(
            "key",
            "Returns the length of the string at a key, in bytes.",
        ),
];

/// The plan of APPEND: the page in which the string ends, unless that is full.
fn last_page(_: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::PagedString(text) = value {
        text.page_in_range(text.len()..text.len() + 1, from);
    }
}

fn pages_of_setrange(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::PagedString(text) = value
        && let Some(offset) = parse_as::<usize>(args.get(2))
    {
        text.page_in_range(offset..offset.saturating_add(args.get(3).len()), from);
    }
}

fn pages_of_getrange(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::PagedString(text) = value
        && let (Ok(start), Ok(end)) = (integer(args.get(2)), integer(args.get(3)))
    {
        let part = part_between(start, end, text.len());
        page_in_if_few(from, |from| text.page_in_range(part.clone(), from));
    }
}

/// The bytes that GETRANGE returns of a string with `len` bytes.
fn part_between(start: i64, end: i64, len: usize) -> Range<usize> {
    if is_reversed(start, end) {
        0..0
    } else {
        clip(start, end, len)
    }
}

/// `APPEND key value`. Replies: the new length.
fn append(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let more = args.get(2);
    let limit = LengthLimit::of(ctx);
    note_partial_access(ctx, args);

    let db = ctx.keyspace.db(ctx.db);
    let (len, stored) = match db.edit(&key) {
        Some(mut entry) => {
            let len = text_len(entry.as_ref())?;
            let len = limit.check_sum(len, more.len())?;
            append_to(&mut entry, more);
            debug_assert!(has_len(&entry, len), "APPEND has not made {len} bytes");
            db.changed(key.bytes);
            (len, Stored::Replaced)
        }
        None => {
            let stored = put_arg(db, &key, args, 2, ExpireTime::Clear);
            debug_assert_eq!(stored, Stored::Created, "the key was not found");
            (more.len(), stored)
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "append");
    ctx.reply.count(len);
    Ok(())
}

/// `SETRANGE key offset value`. Replies: the new length. An empty value changes nothing.
fn setrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let offset = usize::try_from(integer(args.get(2))?);
    let offset = offset.map_err(|_| CmdError::OffsetOutOfRange)?;
    let value = args.get(3);
    let key = ctx.key(args.get(1));
    let limit = LengthLimit::of(ctx);
    note_partial_access(ctx, args);

    // Refuse before any change if padding the string would take too much memory. A length beyond
    // the limit is reported below, after the check of the type.
    if !value.is_empty()
        && let Ok(end) = limit.check_sum(offset, value.len())
    {
        prepare_padding(ctx, &key, end)?;
    }

    let db = ctx.keyspace.db(ctx.db);
    let (len, stored) = match db.edit(&key) {
        Some(mut entry) => {
            let old_len = text_len(entry.as_ref())?;
            if value.is_empty() {
                ctx.reply.count(old_len);
                return Ok(());
            }

            let end = limit.check_sum(offset, value.len())?;
            match as_paged_mut(&mut entry) {
                Some(text) => text.write(offset, value),
                None => edit(&mut entry, end, |bytes| {
                    bytes[offset..end].copy_from_slice(value)
                }),
            }
            let len = end.max(old_len);
            debug_assert!(has_len(&entry, len), "SETRANGE has not made {len} bytes");
            db.changed(key.bytes);
            (len, Stored::Replaced)
        }
        None if value.is_empty() => {
            ctx.reply.integer(0);
            return Ok(());
        }
        None => {
            let end = limit.check_sum(offset, value.len())?;
            (end, create_padded(ctx, &key, offset, value))
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "setrange");
    ctx.reply.count(len);
    Ok(())
}

fn getrange(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let start = integer(args.get(2))?;
    let end = integer(args.get(3))?;
    let missing = |reply: &mut Reply<'_>| reply.bulk(b"");
    note_partial_access(ctx, args);
    if ctx.keyspace.tier().is_some()
        && paged::reply_bytes(ctx, args, &|len| part_between(start, end, len))? == Replied::Yes
    {
        // `reply_bytes` has not counted the access.
        ctx.keyspace.peek_db(ctx.db).read(&ctx.key(args.get(1)));
        return Ok(());
    }

    read(ctx, args, missing, |entry, reply| {
        if let Some(text) = as_paged(entry) {
            reply.bulk_shared(&text.read(part_between(start, end, text.len())));
            return Ok(());
        }

        let text = text_of(entry)?;
        let part = part_between(start, end, text.as_bytes().len());
        if part.len() == text.as_bytes().len() {
            super::reply_text(reply, entry, &text);
        } else {
            // A shared part would keep the whole string in memory until it is sent, but count only with its own length.
            reply.bulk(&text.as_bytes()[part]);
        }
        Ok(())
    })
}

fn strlen(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    // This does not count as a partial access, or `redis-cli --bigkeys` would split and rewrite every medium string.
    read_number(ctx, args, text_len)
}

/// For debug assertions: whether `entry` holds a string of `len` bytes.
fn has_len(entry: &EntryMut<'_, Value>, len: usize) -> bool {
    len_of(entry.as_ref()) == Some(len)
}
