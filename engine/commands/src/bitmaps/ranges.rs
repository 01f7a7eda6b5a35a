//! BITCOUNT and BITPOS.

use super::{bits, row};
use bytes::Bytes;
use dovetail_command::collections::read;
use dovetail_command::computation::{
    AT_ONCE_BYTES, STEP_BYTES, Steps, compute, continue_computation,
};
use dovetail_command::options::{choice, integer};
use dovetail_command::paged_strings::{Scan, page_in_if_short, scan};
use dovetail_command::rows::READ;
use dovetail_command::string_edits::{clip, is_reversed, text_of};
use dovetail_command::{CmdError, Ctx, Flags, Keys, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::Entry;
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, Reply};
use dovetail_seam::value_type::PageReader;
use std::ops::{ControlFlow, Range};

const COST: &str = "O(N) where N is the length of the range";

pub(crate) const SPECS: &[Spec] = &[
    row("bitcount", -2, "2.6.0", Flags::READONLY, bitcount)
        .pages(|args, _, value, from| page_in_bounds(Bounds::of_bitcount(args), value, from))
        .cost(COST)
        .keys(&[Keys::first(READ)])
        .doc(
            "key [start [end [BYTE | BIT]]]",
            "Counts the bits that are set in a string or a part of it.",
        )
        .history(&[("7.0.0", "`BYTE` and `BIT`.")]),
    row("bitpos", -3, "2.8.7", Flags::READONLY, bitpos)
        .pages(|args, _, value, from| page_in_bounds(Bounds::of_bitpos(args), value, from))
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
    continue_computation(ctx)?;

    let bounds = Bounds::of_bitcount(args)?;
    let counted_bits = |len| {
        if is_reversed(bounds.start, bounds.end) {
            return 0..0;
        }
        bounds.bits(len)
    };

    let begin_scan = |len| {
        let bits = counted_bits(len);
        (bytes_of(&bits), Count { bits, ones: 0 })
    };
    if let Some(done) = scan(ctx, args, begin_scan)? {
        ctx.reply.count(done.ones);
        return Ok(());
    }

    // A long range is counted afterwards, in steps, when the value is no longer borrowed.
    let mut long = None;
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        let text = text_of(entry)?;
        let bits = counted_bits(text.as_bytes().len());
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
        let done = compute(ctx, args, 1..2, vec![text], count)?;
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

impl Scan for Count {
    fn skips_zeros(&self) -> bool {
        true
    }

    fn visit(&mut self, offset: usize, bytes: &[u8]) -> ControlFlow<()> {
        self.ones += bits::count(bytes, bits_within(&self.bits, offset, bytes));
        ControlFlow::Continue(())
    }
}

/// `BITPOS key bit [start [end [BYTE | BIT]]]`.
/// Replies: the position of the bit, or -1. Without `end`, the string counts as padded with zeros, so a 0 is always
/// found, unless `start` is after the end of the string. A missing key has a 0 at position 0, whatever the range is.
fn bitpos(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    continue_computation(ctx)?;

    let is_set = match integer(args.get(2))? {
        0 => false,
        1 => true,
        _ => return refuse("ERR The bit argument must be 1 or 0."),
    };
    let bounds = Bounds::of_bitpos(args)?;
    let begin_search = |len| {
        let bits = bounds.bits(len);
        let is_padded = !is_set && args.len() < 5 && !bits.is_empty();
        Search {
            is_set,
            bits,
            first_padding_bit: is_padded.then_some(len * 8),
            found: None,
        }
    };

    let begin_scan = |len| {
        let search = begin_search(len);
        (bytes_of(&search.bits), search)
    };
    if let Some(done) = scan(ctx, args, begin_scan)? {
        done.reply(&mut ctx.reply);
        return Ok(());
    }

    let missing = if is_set { -1 } else { 0 };
    let mut long = None;
    let found = |entry: Entry<'_>, reply: &mut Reply<'_>| {
        let text = text_of(entry)?;
        let mut search = begin_search(text.as_bytes().len());

        // Search the first part at once: most searches find their bit there, even in a long string.
        let first = take_part(&mut search.bits, AT_ONCE_BYTES);
        search.found = bits::find(text.as_bytes(), is_set, first);
        if search.found.is_some() || search.bits.is_empty() {
            search.reply(reply);
        } else {
            long = Some((text.to_bytes(), search));
        }
        Ok(())
    };
    read(ctx, args, |reply| reply.integer(missing), found)?;

    if let Some((text, search)) = long {
        // Search the rest in steps; the key is argument 1. The request may wait here, and then runs
        // again for the result.
        let done = compute(ctx, args, 1..2, vec![text], search)?;
        done.reply(&mut ctx.reply);
    }
    Ok(())
}

/// The state of a BITPOS. A long string is searched in several steps.
#[derive(Clone, Debug)]
struct Search {
    is_set: bool,
    /// The bits to search. Each step removes those that it has searched.
    bits: Range<usize>,
    /// The result if the string has no such bit, and counts as padded with zeros.
    first_padding_bit: Option<usize>,
    found: Option<usize>,
}

impl Search {
    /// Replies with the position of the bit, or -1 if there is none.
    fn reply(&self, reply: &mut Reply<'_>) {
        match self.found.or(self.first_padding_bit) {
            Some(at) => reply.count(at),
            None => reply.integer(-1),
        }
    }
}

impl Scan for Search {
    fn skips_zeros(&self) -> bool {
        self.is_set
    }

    fn visit(&mut self, offset: usize, bytes: &[u8]) -> ControlFlow<()> {
        let searched = bits_within(&self.bits, offset, bytes);
        let Some(bit) = bits::find(bytes, self.is_set, searched) else {
            return ControlFlow::Continue(());
        };
        self.found = Some(offset * 8 + bit);
        ControlFlow::Break(())
    }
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

/// The range of bytes that contains `bits`.
const fn bytes_of(bits: &Range<usize>) -> Range<usize> {
    bits.start / 8..bits.end.div_ceil(8)
}

/// The part of the range `bits` of a string that is in its `bytes` at `offset`, counted from the first of these bytes.
fn bits_within(bits: &Range<usize>, offset: usize, bytes: &[u8]) -> Range<usize> {
    let within = |bit: usize| bit.saturating_sub(offset * 8).min(bytes.len() * 8);
    within(bits.start)..within(bits.end)
}

/// The plan of both commands. One with invalid arguments needs no pages.
fn page_in_bounds(bounds: Result<Bounds, CmdError>, value: &mut Value, from: &mut dyn PageReader) {
    if let (Ok(bounds), Value::PagedString(text)) = (bounds, value) {
        page_in_if_short(text, bytes_of(&bounds.bits(text.len())), from);
    }
}

/// The inclusive `start` and `end` of a request, in units of `unit` bits.
#[derive(Clone, Copy, Debug)]
struct Bounds {
    start: i64,
    end: i64,
    unit: usize,
}

impl Bounds {
    fn of_bitcount(args: &Args<'_>) -> Result<Self, CmdError> {
        if args.len() > 5 {
            return Err(CmdError::Syntax);
        }
        Ok(Self {
            start: args.try_get(2).map_or(Ok(0), integer)?,
            end: args.try_get(3).map_or(Ok(-1), integer)?,
            unit: unit_bits(args, 4)?,
        })
    }

    /// Like Redis, it reports an invalid unit before an invalid `end`.
    fn of_bitpos(args: &Args<'_>) -> Result<Self, CmdError> {
        if args.len() > 6 {
            return Err(CmdError::Syntax);
        }
        Ok(Self {
            start: args.try_get(3).map_or(Ok(0), integer)?,
            unit: unit_bits(args, 5)?,
            end: args.try_get(4).map_or(Ok(-1), integer)?,
        })
    }

    /// The range of bits in a string of `len` bytes.
    fn bits(self, len: usize) -> Range<usize> {
        let units = clip(self.start, self.end, len * 8 / self.unit);
        units.start * self.unit..units.end * self.unit
    }
}
