//! The sparse encoding: runs of equal registers, in order.
//!
//! | bits | run |
//! | --- | --- |
//! | `00xxxxxx` | x + 1 registers are 0 |
//! | `01xxxxxx yyyyyyyy` | 256 x + y + 1 registers are 0 |
//! | `1vvvvvxx` | x + 1 registers are v + 1 |
//!
//! The same registers can be described by different runs. Which ones a change makes is therefore part of the format:
//! the bytes must be those that Redis makes.

use super::{Corrupted, Element, HEADER_BYTES, REGISTERS};
use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

/// The largest value that a run can have.
const VALUE_MAX: u8 = 32;
/// The maximum number of registers in one run of a non-zero value.
const VALUE_RUN_MAX: usize = 4;
/// The longest run of zeros that takes one byte.
const SHORT_ZEROS_MAX: usize = 64;
/// How many runs are checked for merging after a change: the changed run splits into up to three, plus one neighbour
/// on each side.
const JOINED_RUNS: usize = 5;

/// Neighbouring registers with the same value. `Display` writes it as PFDEBUG DECODE shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    value: u8,
    registers: usize,
    /// The number of bytes that encode the run.
    bytes: usize,
}

impl fmt::Display for Run {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.value;
        let registers = self.registers;
        match (value, self.bytes) {
            (0, 1) => write!(out, "z:{registers}"),
            (0, _) => write!(out, "Z:{registers}"),
            _ => write!(out, "v:{value},{registers}"),
        }
    }
}

impl Run {
    /// The run at the start of `bytes`; `None` if they end before it does.
    #[inline]
    fn read(bytes: &[u8]) -> Option<Self> {
        let (&first, rest) = bytes.split_first()?;
        let low = usize::from(first & 0x3f);
        let (value, registers, bytes) = match first >> 6 {
            0 => (0, low + 1, 1),
            1 => (0, (low << 8 | usize::from(*rest.first()?)) + 1, 2),
            _ => ((first >> 2 & 0x1f) + 1, (low & 3) + 1, 1),
        };
        Some(Self {
            value,
            registers,
            bytes,
        })
    }
}

/// The runs in `bytes`. Ends before a run that is incomplete.
pub(super) fn runs(mut bytes: &[u8]) -> impl Iterator<Item = Run> {
    std::iter::from_fn(move || {
        let run = Run::read(bytes)?;
        bytes = &bytes[run.bytes..];
        Some(run)
    })
}

/// Calls `each` with the range of registers and the value of each run in `bytes`.
pub(super) fn each_run(
    bytes: &[u8],
    mut each: impl FnMut(Range<usize>, u8),
) -> Result<(), Corrupted> {
    let mut at = 0;
    let mut register = 0;
    while at < bytes.len() {
        let run = Run::read(&bytes[at..]).ok_or(Corrupted)?;
        let end = register + run.registers;
        if end > REGISTERS {
            return Err(Corrupted);
        }
        each(register..end, run.value);
        at += run.bytes;
        register = end;
    }

    match register {
        REGISTERS => Ok(()),
        _ => Err(Corrupted),
    }
}

/// Where a run begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The first byte of the run.
    at: usize,
    /// The first register of the run.
    register: usize,
}

impl Cursor {
    pub(super) const FIRST: Self = Self {
        at: HEADER_BYTES,
        register: 0,
    };
}

/// Searches from the run at `from` for the run that contains `register`. Returns that run and three positions: those of
/// the two runs before it, and its own.
fn find(bytes: &[u8], from: Cursor, register: usize) -> Result<(Run, [Cursor; 3]), Corrupted> {
    debug_assert!(from.register <= register, "the search begins too late");
    let mut before_previous = from;
    let mut previous = from;
    let mut position = from;
    loop {
        let run = Run::read(&bytes[position.at..]).ok_or(Corrupted)?;
        let end = position.register + run.registers;
        if register < end {
            if position == from && from != Cursor::FIRST {
                // A change needs the previous run too, so search again from the start.
                return find(bytes, Cursor::FIRST, register);
            }
            return Ok((run, [before_previous, previous, position]));
        }

        before_previous = previous;
        previous = position;
        position.at += run.bytes;
        position.register = end;
    }
}

/// The result of [`raise`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Raised {
    /// Nothing changed: the register was high enough.
    No,
    /// The register was raised.
    Yes,
    /// Nothing changed: the sparse encoding cannot store this value, or would become too long.
    NeedsDenseEncoding,
}

/// Sets the register that `element` selects to the element's value, if that is higher. `bytes` includes the header.
/// The search for the register begins at `cursor` and moves it forward, so ascending registers are found quickly.
/// The dense encoding is needed if the value is too high for a run, or the bytes would exceed
/// `bytes_max`.
pub(super) fn raise(
    bytes: &mut Cow<'_, [u8]>,
    cursor: &mut Cursor,
    element: Element,
    bytes_max: usize,
) -> Result<Raised, Corrupted> {
    let (run, [before_previous, previous, position]) = find(bytes, *cursor, element.register)?;
    *cursor = before_previous;
    if run.value >= element.value {
        return Ok(Raised::No);
    }
    if element.value > VALUE_MAX {
        return Ok(Raised::NeedsDenseEncoding);
    }

    // Split the run into three: the registers before this one, itself, and those after it.
    let mut runs = Replacement::default();
    let before = element.register - position.register;
    runs.push(run.value, before);
    runs.push(element.value, 1);
    runs.push(run.value, run.registers - before - 1);
    // As in Redis, check the length before runs are joined, even though joining may shorten it.
    let is_longer = runs.len > run.bytes;
    if is_longer && bytes.len() - run.bytes + runs.len > bytes_max {
        return Ok(Raised::NeedsDenseEncoding);
    }

    let bytes = bytes.to_mut();
    let new = runs.bytes.into_iter().take(runs.len);
    bytes.splice(position.at..position.at + run.bytes, new);
    join_runs(bytes, previous.at);
    Ok(Raised::Yes)
}

/// The up to three runs that replace a run when one of its registers changes.
#[derive(Debug, Default)]
struct Replacement {
    bytes: [u8; 5],
    len: usize,
}

impl Replacement {
    /// Adds a run, unless it has no registers.
    fn push(&mut self, value: u8, registers: usize) {
        debug_assert!(value <= VALUE_MAX, "no run has the value {value}");
        debug_assert!(
            value == 0 || registers <= VALUE_RUN_MAX,
            "the run is too long for a value"
        );
        let Some(more) = registers.checked_sub(1) else {
            return;
        };
        let [low, high, ..] = more.to_le_bytes();
        if value > 0 {
            self.push_byte(0x80 | (value - 1) << 2 | low);
        } else if registers <= SHORT_ZEROS_MAX {
            self.push_byte(low);
        } else {
            self.push_byte(0x40 | high);
            self.push_byte(low);
        }
    }

    fn push_byte(&mut self, byte: u8) {
        self.bytes[self.len] = byte;
        self.len += 1;
    }
}

/// Joins neighbouring runs of the same value, from the run at byte `at` on.
fn join_runs(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..JOINED_RUNS {
        let Some(run) = Run::read(&bytes[at..]) else {
            return;
        };
        let next = Run::read(&bytes[at + run.bytes..]);
        match next {
            Some(next)
                if run.value > 0
                    && next.value == run.value
                    && run.registers + next.registers <= VALUE_RUN_MAX =>
            {
                let mut joined = Replacement::default();
                joined.push(run.value, run.registers + next.registers);
                bytes[at] = joined.bytes[0];
                bytes.remove(at + 1);
            }
            _ => at += run.bytes,
        }
    }
}
