//! Sorted sets: the bounds of ranges by score and by name, such as `(5` and `[a`.

use dovetail_base::double::parse_bound;
use dovetail_command::{CmdError, Ctx, Outcome, refuse};
use dovetail_dataset::value::zset::{Zset, ZsetRef};
use dovetail_seam::value_type::PageReader;
use std::ops::Range;

/// Tells whether a member with its score comes before a bound.
trait Cut: Fn(f64, &[u8]) -> bool {}

impl<F: Fn(f64, &[u8]) -> bool> Cut for F {}

/// The two ends of a range.
struct Cuts<S, E> {
    /// True for the members before the range.
    start: S,
    /// True for the members before the range and in it.
    end: E,
}

/// Pages in what [`between`] needs. Returns whether that is in memory.
fn page_in_cuts(
    zset: &mut Zset,
    cuts: &Cuts<impl Cut, impl Cut>,
    from: &mut dyn PageReader,
) -> bool {
    let has_start = zset.page_in_partition(&cuts.start, from);
    zset.page_in_partition(&cuts.end, from) && has_start
}

/// The ranks between the two `cuts` in `zset`; empty if the bounds are reversed.
fn between(zset: ZsetRef<'_>, cuts: &Cuts<impl Cut, impl Cut>) -> Range<usize> {
    let start = zset.partition_point(&cuts.start);
    let end = zset.partition_point(&cuts.end).max(start);
    debug_assert!(end <= zset.len(), "the range ends after the last member");
    start..end
}

const NOT_A_FLOAT: &str = "ERR min or max is not a float";

/// The lower or upper bound of a range of scores.
#[derive(Clone, Copy, Debug)]
struct ScoreBound {
    score: f64,
    is_exclusive: bool,
    /// Whether the bound has no number, which Redis reads as 0.
    is_empty: bool,
}

impl ScoreBound {
    fn read(arg: &[u8]) -> Result<Self, CmdError> {
        let (text, is_exclusive) = match arg {
            [b'(', text @ ..] => (text, true),
            _ => (arg, false),
        };
        let score = parse_bound(text).ok_or(NOT_A_FLOAT)?;
        debug_assert!(!score.is_nan(), "no score is above or below this bound");
        Ok(Self {
            score,
            is_exclusive,
            is_empty: text.is_empty(),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct ScoreRange {
    min: ScoreBound,
    max: ScoreBound,
}

impl ScoreRange {
    pub(super) fn read(min: &[u8], max: &[u8]) -> Result<Self, CmdError> {
        let min = ScoreBound::read(min)?;
        let max = ScoreBound::read(max)?;
        Ok(Self { min, max })
    }

    /// Refuses a client's write with a bound that has no number, as from an unset variable. Reads page with such bounds.
    pub(super) fn check_for_write(&self, ctx: &Ctx<'_>) -> Outcome {
        if (self.min.is_empty || self.max.is_empty) && !ctx.replays_records() {
            return refuse(NOT_A_FLOAT);
        }
        Ok(())
    }

    fn cuts(&self) -> Cuts<impl Cut, impl Cut> {
        let Self { min, max } = *self;
        Cuts {
            start: move |score, _: &[u8]| {
                score < min.score || min.is_exclusive && score == min.score
            },
            end: move |score, _: &[u8]| {
                score < max.score || !max.is_exclusive && score == max.score
            },
        }
    }

    /// The ranks of the members in the range.
    pub(super) fn ranks(&self, zset: ZsetRef<'_>) -> Range<usize> {
        let cuts = self.cuts();
        let start = zset.partition_by_score(&cuts.start);
        start..zset.partition_by_score(&cuts.end).max(start)
    }

    /// Pages in what [`Self::ranks`] needs. Returns whether that is there.
    pub(super) fn page_in_bounds(&self, zset: &mut Zset, from: &mut dyn PageReader) -> bool {
        page_in_cuts(zset, &self.cuts(), from)
    }
}

/// The lower or upper bound of a range of names.
#[derive(Clone, Copy, Debug)]
enum LexBound<'a> {
    /// `-`: before all names.
    Lowest,
    /// `+`: after all names.
    Highest,
    /// `[name`: `name` is in the range.
    With(&'a [u8]),
    /// `(name`: `name` is not in the range.
    Without(&'a [u8]),
}

impl<'a> LexBound<'a> {
    fn read(arg: &'a [u8]) -> Result<Self, CmdError> {
        match arg {
            b"-" => Ok(Self::Lowest),
            b"+" => Ok(Self::Highest),
            [b'[', name @ ..] => Ok(Self::With(name)),
            [b'(', name @ ..] => Ok(Self::Without(name)),
            _ => refuse("ERR min or max not valid string range item"),
        }
    }

    /// Whether `name` is before the position where this bound cuts the names. `is_upper` says which end of the range the
    /// bound is: `[a` as a lower bound cuts before `a`, and as an upper bound after `a`.
    fn cuts_after(self, name: &[u8], is_upper: bool) -> bool {
        match (self, is_upper) {
            (Self::Lowest, _) => false,
            (Self::Highest, _) => true,
            (Self::With(bound), false) | (Self::Without(bound), true) => name < bound,
            (Self::With(bound), true) | (Self::Without(bound), false) => name <= bound,
        }
    }
}

/// A range of names; it is only defined for members that all have the same score.
#[derive(Clone, Copy, Debug)]
pub(super) struct LexRange<'a> {
    min: LexBound<'a>,
    max: LexBound<'a>,
}

impl<'a> LexRange<'a> {
    pub(super) fn read(min: &'a [u8], max: &'a [u8]) -> Result<Self, CmdError> {
        let min = LexBound::read(min)?;
        let max = LexBound::read(max)?;
        Ok(Self { min, max })
    }

    fn cuts(&self) -> Cuts<impl Cut, impl Cut> {
        let Self { min, max } = *self;
        Cuts {
            start: move |_, name: &[u8]| min.cuts_after(name, false),
            end: move |_, name: &[u8]| max.cuts_after(name, true),
        }
    }

    /// The ranks of the members in the range.
    pub(super) fn ranks(&self, zset: ZsetRef<'_>) -> Range<usize> {
        between(zset, &self.cuts())
    }

    /// Pages in what [`Self::ranks`] needs. Returns whether that is there.
    pub(super) fn page_in_bounds(&self, zset: &mut Zset, from: &mut dyn PageReader) -> bool {
        page_in_cuts(zset, &self.cuts(), from)
    }
}
