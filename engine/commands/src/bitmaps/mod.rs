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
use dovetail_command::string_edits::{LengthLimit, afford_length, create_padded, text_of};
use dovetail_command::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{EventClasses, Stored};
use dovetail_dataset::value::string::edit;
use dovetail_resp::Args;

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
        .keys(&[Keys::first(CHANGE)])
        .doc(
            "key offset value",
            "Sets or clears one bit of the string at a key, and returns the old bit.",
        ),
    row("getbit", 3, "2.2.0", FAST_READ, getbit)
        .keys(&[Keys::first(READ)])
        .doc("key offset", "Returns one bit of the string at a key."),
];

/// `SETBIT key offset value`.
/// Replies: the old bit. Effects: the string grows up to this bit; notifies `setbit` if it has changed.
fn setbit(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let limit = LengthLimit::of(ctx);
    let offset = bit_offset(limit, args.get(2), 1)?;
    let bit = match args.get(3) {
        b"0" => false,
        b"1" => true,
        _ => return refuse("ERR bit is not an integer or out of range"),
    };

    let byte_index = offset / 8;
    let mask = 0x80_u8 >> (offset % 8);
    let new = if bit { mask } else { 0 };
    let key = ctx.key(args.get(1));
    // Refuse before any change if padding the string would take too much memory.
    afford_length(ctx, &key, byte_index + 1)?;

    let db = ctx.keyspace.db(ctx.db);
    let (old, stored) = match db.edit(&key) {
        Some(mut entry) => {
            let is_longer = byte_index >= text_of(entry.as_ref())?.as_bytes().len();
            if is_longer {
                check_growth(limit, byte_index + 1)?;
            }
            let old = edit(&mut entry, byte_index + 1, |bytes| {
                let old = bytes[byte_index] & mask != 0;
                bytes[byte_index] = (bytes[byte_index] & !mask) | new;
                old
            });

            if old == bit && !is_longer {
                ctx.reply.integer(i64::from(old));
                return Ok(());
            }
            db.changed(key.bytes);
            (old, Stored::Replaced)
        }
        None => {
            check_growth(limit, byte_index + 1)?;
            (false, create_padded(ctx, &key, byte_index, &[new]))
        }
    };

    notify_write(ctx, &key, stored, EventClasses::STRING, "setbit");
    ctx.reply.integer(i64::from(old));
    Ok(())
}

/// Replies: the bit; 0 after the end of the string.
fn getbit(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let offset = bit_offset(LengthLimit::of(ctx), args.get(2), 1)?;
    read_number(ctx, args, |entry| {
        let text = text_of(entry)?;
        let byte = text.as_bytes().get(offset / 8).copied().unwrap_or(0);
        Ok(usize::from(byte >> (7 - offset % 8) & 1))
    })
}

/// Parses `arg` and multiplies it by `unit` to get a bit offset. Fails if the offset is negative or beyond `limit`.
fn bit_offset(limit: LengthLimit, arg: &[u8], unit: u32) -> Result<usize, CmdError> {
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
