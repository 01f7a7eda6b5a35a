//! BITCOUNT and BITPOS.

use super::{bits, row};
use bytes::Bytes;
use dovetail_command::collections::read;
use dovetail_command::computation::{AT_ONCE_BYTES, STEP_BYTES, Steps};
use dovetail_command::options::{choice, integer};
use dovetail_command::rows::READ;
use dovetail_command::string_edits::{clip, is_reversed, text_of};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_resp::{Args, Reply};
use std::ops::Range;

const COST: &str = "O(N) where N is the length of the range";

pub(crate) const SPECS: &[Spec] = &[
    row("bitcount", -2, "2.6.0", Flags::READONLY, bitcount)
        .cost(COST)
        .keys(&[Keys::first(READ)])
        .doc(
            "key [start [end [BYTE | BIT]]]",
            "Counts the bits that are set in a string or a part of it.",
        )
        .history(&[("7.0.0", "`BYTE` and `BIT`.")]),
    row("bitpos", -3, "2.8.7", Flags::READONLY, bitpos)
        .cost(COST)
        .keys(&[Keys::first(READ)])
        .doc(
            "key bit [start [end [BYTE | BIT]]]",
            "Finds the first bit that is set, or the first that is not set, in a string or a part of it.",
        )
        .history(&[("7.0.0", "`BYTE` and `BIT`.")]),
];

/// `BITCOUNT key [start [end [BYTE | BIT]]]`.
/// Replies: 0 for a missing key. As in Valkey, `end` is optional.
fn bitcount(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 5 {
        return Err(CmdError::Syntax);
    }
    let start = args.try_get(2).map_or(Ok(0), integer)?;
    let end = args.try_get(3).map_or(Ok(-1), integer)?;
    let unit = unit_bits(args, 4)?;

    // A long range is counted afterwards, in steps, when the value is no longer borrowed.
    let mut long = None;
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        let text = text_of(entry)?;
        let len = text.as_bytes().len();
        if is_reversed(start, end) {
            reply.integer(0);
            return Ok(());
        }
        let bits = bit_range(start, end, unit, len);
        if bits.len() <= AT_ONCE_BYTES * 8 {
            reply.count(bits::count(text.as_bytes(), bits));
        } else {
            long = Some((text.to_bytes(), Count { bits, ones: 0 }));
        }
        Ok(())
    };
    read(ctx, args, |reply| reply.integer(0), found)?;

    if let Some((text, count)) = long {
        // The key is argument 1. The request may wait here, and then runs again for the result.
        let done = ctx.compute(args, 1..2, vec![text], count)?;
        ctx.reply.count(done.ones);
    }
    Ok(())
}

/// The state of a BITCOUNT on a long string, which is counted in several steps.
#[derive(Clone, Debug)]
struct Count {
    /// The bits that are not counted yet.
    bits: Range<usize>,
    /// The number of set bits counted so far.
    ones: usize,
}

impl Steps for Count {
    fn advance(&mut self, strings: &[Bytes]) -> bool {
        let part = take_part(&mut self.bits, STEP_BYTES);
        self.ones += bits::count(&strings[0], part);
        self.bits.is_empty()
    }

    fn share(&self) -> Option<Box<dyn Steps>> {
        Some(Box::new(self.clone()))
    }
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`.
/// Replies: the position of the bit, or -1. Without `end`, the string counts as padded with zeros, so a 0 is always
/// found, unless `start` is after the end of the string. A missing key has a 0 at position 0, whatever the range is.
fn bitpos(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let is_set = match integer(args.get(2))? {
        0 => false,
        1 => true,
        _ => return refuse("ERR The bit argument must be 1 or 0."),
    };
    if args.len() > 6 {
        return Err(CmdError::Syntax);
    }
    let start = args.try_get(3).map_or(Ok(0), integer)?;
    let unit = unit_bits(args, 5)?;
    let end = args.try_get(4).map_or(Ok(-1), integer)?;

    let missing = if is_set { -1 } else { 0 };
    let mut long = None;
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        let text = text_of(entry)?;
        let len = text.as_bytes().len();
        let mut bits = bit_range(start, end, unit, len);
        let is_padded = !is_set && args.len() < 5 && !bits.is_empty();
        let first_padding_bit = is_padded.then_some(len * 8);

        // Search the first part at once: most searches find their bit there, even in a long string.
        let first = take_part(&mut bits, AT_ONCE_BYTES);
        let found = bits::find(text.as_bytes(), is_set, first);
        if found.is_some() || bits.is_empty() {
            reply_position(reply, found.or(first_padding_bit));
        } else {
            let search = Search {
                is_set,
                bits,
                found,
            };
            long = Some((text.to_bytes(), search, first_padding_bit));
        }
        Ok(())
    };
    read(ctx, args, |reply| reply.integer(missing), found)?;

    if let Some((text, search, first_padding_bit)) = long {
        // Search the rest in steps; the key is argument 1. The request may wait here, and then runs
        // again for the result.
        let done = ctx.compute(args, 1..2, vec![text], search)?;
        reply_position(&mut ctx.reply, done.found.or(first_padding_bit));
    }
    Ok(())
}

/// Replies with the position of a bit, or -1 if there is none.
fn reply_position(reply: &mut Reply<'_>, position: Option<usize>) {
    match position {
        Some(at) => reply.count(at),
        None => reply.integer(-1),
    }
}

/// The state of a BITPOS on a long string, which is searched in several steps.
#[derive(Clone, Debug)]
struct Search {
    is_set: bool,
    /// The bits that were not searched yet.
    bits: Range<usize>,
    found: Option<usize>,
}

impl Steps for Search {
    fn advance(&mut self, strings: &[Bytes]) -> bool {
        let part = take_part(&mut self.bits, STEP_BYTES);
        self.found = bits::find(&strings[0], self.is_set, part);
        self.found.is_some() || self.bits.is_empty()
    }

    fn share(&self) -> Option<Box<dyn Steps>> {
        Some(Box::new(self.clone()))
    }
}

/// Removes up to `bytes * 8` bits from the front of the range `bits`, and returns them.
fn take_part(bits: &mut Range<usize>, bytes: usize) -> Range<usize> {
    let start = bits.start;
    bits.start += bits.len().min(bytes * 8);
    start..bits.start
}

/// Parses the unit of `start` and `end` at argument `at`, and returns its size in bits. The default is BYTE.
fn unit_bits(args: &Args<'_>, at: usize) -> Result<usize, CmdError> {
    let arg = args.try_get(at).unwrap_or(b"byte");
    choice(arg, &[("byte", 8), ("bit", 1)]).ok_or(CmdError::Syntax)
}

/// Converts the inclusive `start` and `end`, in units of `unit` bits, to a range of bits in a string of `len` bytes.
fn bit_range(start: i64, end: i64, unit: usize, len: usize) -> Range<usize> {
    let units = clip(start, end, len * 8 / unit);
    units.start * unit..units.end * unit
}
