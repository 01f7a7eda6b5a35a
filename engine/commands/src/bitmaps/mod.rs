//! Bitmaps: strings whose single bits are read and changed. Bit 0 is the highest bit of the first byte.
//!
//! Here are SETBIT and GETBIT, and code that all these commands share. Not here: BITCOUNT and BITPOS
//! (`ranges`), with the search for bits (`bits`); BITOP (`operations`); BITFIELD (`fields`).

mod bits;
pub(crate) mod fields;
pub(crate) mod operations;
pub(crate) mod ranges;

use dovetail_base::number::parse_i64;
use dovetail_command::collections::{notify_write, read_number};
use dovetail_command::rows::{CHANGE, FAST_READ, GROW, READ};
use dovetail_command::spec::Handler;
use dovetail_command::string_edits::{
    LengthLimit, create_padded, note_partial_access, prepare_padding, text_len, text_of,
};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, Stored};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::string::{PagedString, as_paged, as_paged_mut, edit};
use dovetail_resp::Args;
use dovetail_seam::value_type::PageReader;

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Bitmap, since, "O(1)")
}

pub(crate) const SPECS: &[Spec] = &[
    row("setbit", 4, "2.2.0", GROW, setbit)
        .pages(page_of_bit)
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key offset value",
            "Sets or clears one bit of the string at a key, and returns the old bit.",
        ),
    row("getbit", 3, "2.2.0", FAST_READ, getbit)
        .pages(page_of_bit)
        .keys(&[Keys::first(READ)])
        .doc("key offset", "Returns one bit of the string at a key."),
];

/// The plan of SETBIT and GETBIT.
fn page_of_bit(args: &Args<'_>, _: usize, value: &mut Value, from: &mut dyn PageReader) {
    if let Value::PagedString(text) = value
        && let Ok(offset) = bit_offset(LengthLimit::Memory, args.get(2))
    {
        text.page_in_range(offset / 8..offset / 8 + 1, from);
    }
}

/// `SETBIT key offset value`.
/// Replies: the old bit. Effects: the string grows up to this bit; notifies `setbit` if it has changed.
fn setbit(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let limit = LengthLimit::of(ctx);
    let offset = bit_offset(limit, args.get(2))?;
    let new_bit = match args.get(3) {
        b"0" => false,
        b"1" => true,
        _ => return refuse("ERR bit is not an integer or out of range"),
    };

    let byte_index = offset / 8;
    let needed_len = byte_index + 1;
    note_partial_access(ctx, args);
    let key = ctx.key(args.get(1));
    // Refuse before any change if padding the string would take too much memory.
    prepare_padding(ctx, &key, needed_len)?;

    let db = ctx.keyspace.db(ctx.db);
    let Some(mut entry) = db.edit(&key) else {
        // The new string consists of zeros, except for the byte that has the bit.
        check_growth(limit, needed_len)?;
        let mut last_byte = 0;
        replace_bit(&mut last_byte, offset, new_bit);
        let stored = create_padded(ctx, &key, byte_index, &[last_byte]);
        notify_write(ctx, &key, stored, EventClasses::STRING, "setbit");
        ctx.reply.integer(0);
        return Ok(());
    };

    let grows = needed_len > text_len(entry.as_ref())?;
    if grows {
        check_growth(limit, needed_len)?;
    }
    // Both `write` and `edit` pad the string with zeros to `needed_len` bytes.
    let old_bit = if let Some(text) = as_paged_mut(&mut entry) {
        let mut byte = byte_at(text, byte_index);
        let old_bit = replace_bit(&mut byte, offset, new_bit);
        text.write(byte_index, &[byte]);
        old_bit
    } else {
        edit(&mut entry, needed_len, |bytes| {
            replace_bit(&mut bytes[byte_index], offset, new_bit)
        })
    };

    if grows || old_bit != new_bit {
        db.changed(key.bytes);
        notify_write(ctx, &key, Stored::Replaced, EventClasses::STRING, "setbit");
    }
    ctx.reply.integer(i64::from(old_bit));
    Ok(())
}

/// The byte at `index`; 0 after the end of the string.
fn byte_at(text: &PagedString, index: usize) -> u8 {
    let mut byte = [0];
    text.read_into(index, &mut byte);
    byte[0]
}

/// Sets the bit at `offset` of a string to `new_bit`, and returns its old value. `byte` is the byte
/// of the string that has this bit.
#[inline]
fn replace_bit(byte: &mut u8, offset: usize, new_bit: bool) -> bool {
    const HIGHEST_BIT: u8 = 0b1000_0000;
    let mask = HIGHEST_BIT >> (offset % 8);
    let old_bit = *byte & mask != 0;
    *byte = if new_bit { *byte | mask } else { *byte & !mask };
    old_bit
}

/// Replies: the bit; 0 after the end of the string.
fn getbit(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let offset = bit_offset(LengthLimit::of(ctx), args.get(2))?;
    note_partial_access(ctx, args);
    read_number(ctx, args, |entry| {
        let byte = match as_paged(entry) {
            Some(text) => byte_at(text, offset / 8),
            None => text_of(entry)?
                .as_bytes()
                .get(offset / 8)
                .copied()
                .unwrap_or(0),
        };
        Ok(usize::from(byte >> (7 - offset % 8) & 1))
    })
}

/// Parses the offset of a bit. Fails if it is negative or beyond `limit`.
fn bit_offset(limit: LengthLimit, arg: &[u8]) -> Result<usize, CmdError> {
    scaled_bit_offset(limit, arg, 1)
}

/// Like [`bit_offset`], for an `arg` that counts in units of `unit` bits.
fn scaled_bit_offset(limit: LengthLimit, arg: &[u8], unit: u32) -> Result<usize, CmdError> {
    let offset = parse_i64(arg).and_then(|offset| offset.checked_mul(unit.into()));
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    let is_allowed = |offset: &usize| match limit {
        LengthLimit::Bytes(limit) => u64::try_from(offset / 8).is_ok_and(|at| at < limit),
        LengthLimit::Memory => true,
    };
    let offset = offset.filter(is_allowed);
    Ok(offset.ok_or("ERR bit offset is not an integer or out of range")?)
}

/// Checks whether a string may grow to `len` bytes. A limit in bytes needs no check here: [`bit_offset`] has
/// enforced it.
fn check_growth(limit: LengthLimit, len: usize) -> Result<(), CmdError> {
    match limit {
        LengthLimit::Bytes(_) => Ok(()),
        LengthLimit::Memory => limit.check_sum(len, 0).map(drop),
    }
}
