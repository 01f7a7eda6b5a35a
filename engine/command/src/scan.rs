//! Shared code of SCAN, HSCAN, SSCAN and ZSCAN: the options, the walk and the reply.

use super::options::is;
use super::{CmdError, Options};
use crate::budget::{Budget, ELEMENT_BYTES, OverBudget};
use crate::cursor::Cursor;
use crate::refuse;
use dovetail_base::glob::{CaseFold, literal_prefix, matches_within, usual_steps};
use dovetail_base::number::Digits;
use dovetail_dataset::value::ElementHasher;
use dovetail_resp::{Args, Reply};
use std::cell::Cell;

/// The default of COUNT.
const COUNT_DEFAULT: u64 = 10;
/// A call visits at most COUNT times this many slots of the hash table, empty ones included.
const STEPS_PER_ELEMENT: u64 = 10;

/// The commands of the SCAN family, which accept different options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScanCommand {
    /// SCAN, which takes TYPE.
    Keys,
    /// CLUSTERSCAN, which takes TYPE and SLOT.
    Slots,
    /// HSCAN, which takes NOVALUES.
    Fields,
    /// SSCAN.
    Members,
    /// ZSCAN, which takes NOSCORES.
    Scores,
}

/// Matches one pattern against many names, within the budget of the command.
#[derive(Debug)]
pub struct NameFilter<'a> {
    /// `None` accepts all names.
    pattern: Option<&'a [u8]>,
    /// All matching names begin with this, which rejects most others without the matcher.
    prefix: &'a [u8],
    fold: CaseFold,
    budget: &'a Budget,
    refusal: Cell<Option<OverBudget>>,
}

impl<'a> NameFilter<'a> {
    /// A filter that accepts the names which match `pattern`, or all without one.
    #[must_use]
    pub fn new(pattern: Option<&'a [u8]>, fold: CaseFold, budget: &'a Budget) -> Self {
        let prefix = match (pattern, fold) {
            (Some(pattern), CaseFold::Sensitive) => literal_prefix(pattern),
            _ => b"",
        };
        Self {
            pattern,
            prefix,
            fold,
            budget,
            refusal: Cell::new(None),
        }
    }

    /// Whether `name` matches. After the budget is used up, no name does, and [`Self::finish`] fails.
    #[must_use]
    #[inline]
    pub fn accepts(&self, name: &[u8]) -> bool {
        self.pattern
            .is_none_or(|pattern| self.has_prefix(name) && self.matches(pattern, name))
    }

    /// Looks at the first byte before it compares the rest, because a call of `memcmp` can take longer than all other work
    /// for a key.
    #[inline]
    fn has_prefix(&self, name: &[u8]) -> bool {
        self.prefix.is_empty()
            || (name.first() == self.prefix.first() && name.starts_with(self.prefix))
    }

    fn matches(&self, pattern: &[u8], name: &[u8]) -> bool {
        if self.refusal.get().is_some() {
            return false;
        }
        self.budget
            .add_input(ELEMENT_BYTES + name.len() as u64 + usual_steps(pattern, name));
        let is_match = matches_within(pattern, name, self.fold, self.budget);
        self.refusal.set(is_match.err());
        is_match == Ok(true)
    }

    /// Checks that all answers of [`Self::accepts`] were right.
    ///
    /// # Errors
    /// When the command is over its budget.
    pub fn finish(&self) -> Result<(), OverBudget> {
        self.refusal.get().map_or(Ok(()), Err)
    }
}

/// The options of a scan.
#[derive(Clone, Copy, Debug)]
pub struct ScanOptions<'a> {
    /// MATCH: the pattern that names must match; `None` for all.
    pub pattern: Option<&'a [u8]>,
    /// TYPE: the type that keys must have; `None` for all.
    pub kind: Option<&'a [u8]>,
    /// SLOT: the hash slot whose keys are wanted; `None` for all.
    pub slot: Option<&'a [u8]>,
    /// COUNT: how many elements to visit.
    pub count: u64,
    /// NOVALUES, NOSCORES: reply with names only.
    pub names_only: bool,
}

impl<'a> ScanOptions<'a> {
    /// Reads the arguments from `from` on.
    ///
    /// # Errors
    /// An option that the command does not take, or a count below 1.
    pub fn read(args: &Args<'a>, from: usize, command: ScanCommand) -> Result<Self, CmdError> {
        let mut found = Self {
            pattern: None,
            kind: None,
            slot: None,
            count: COUNT_DEFAULT,
            names_only: false,
        };

        let mut options = Options::from(args, from);
        while let Some(arg) = options.next() {
            if is(arg, "count") {
                found.count = u64::try_from(options.integer()?).unwrap_or(0);
                if found.count == 0 {
                    return Err(CmdError::Syntax);
                }
            } else if is(arg, "match") {
                found.pattern = Some(options.value()?).filter(|pattern| *pattern != b"*");
            } else if is(arg, "type") && matches!(command, ScanCommand::Keys | ScanCommand::Slots) {
                found.kind = Some(options.value()?);
            } else if is(arg, "slot") && command == ScanCommand::Slots {
                found.slot = Some(options.value()?);
            } else if is(arg, "novalues") {
                if command != ScanCommand::Fields {
                    return refuse("ERR NOVALUES option can only be used in HSCAN");
                }
                found.names_only = true;
            } else if is(arg, "noscores") {
                if command != ScanCommand::Scores {
                    return refuse("ERR NOSCORES option can only be used in ZSCAN");
                }
                found.names_only = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(found)
    }

    /// The filter for the MATCH pattern.
    #[must_use]
    pub fn filter(&self, budget: &'a Budget) -> NameFilter<'a> {
        NameFilter::new(self.pattern, CaseFold::Sensitive, budget)
    }

    /// Calls `step` from `cursor` on until enough elements are visited, and returns the cursor for the reply. Each
    /// `step` visits one position of the hash table, adds to the number of visited elements and returns the next position.
    ///
    /// `hasher` orders the table. A cursor of another order visits nothing, and the scan starts over, because it would
    /// otherwise miss elements.
    ///
    /// # Errors
    /// When the scan has started over before.
    pub fn walk(
        &self,
        cursor: Cursor,
        hasher: &ElementHasher,
        steps_min: u64,
        mut step: impl FnMut(u64, &mut u64) -> u64,
    ) -> Result<u64, CmdError> {
        debug_assert!(self.count > 0, "a scan that visits nothing never ends");
        if cursor.is_foreign(hasher) {
            return cursor.restart();
        }

        let mut position = cursor.position();
        let mut seen = 0;
        let mut steps = self.count.saturating_mul(STEPS_PER_ELEMENT).max(steps_min);
        loop {
            let next = step(position, &mut seen);
            steps -= 1;
            if next == 0 {
                return Ok(0);
            }
            // The position stands still at a page that is on disk.
            if next == position || seen >= self.count || steps == 0 {
                return Ok(cursor.continue_at(next, hasher));
            }
            position = next;
        }
    }
}

/// Inserts the next cursor and the array header at position `start` of the reply, before the
/// `count` elements: neither is known until the scan has ended.
pub fn reply_scan(reply: &mut Reply<'_>, start: usize, cursor: u64, count: usize) {
    reply_scan_at(reply, start, Digits::of_u64(cursor).as_bytes(), count);
}

/// Like [`reply_scan`], for a cursor that is not a number.
pub fn reply_scan_at(reply: &mut Reply<'_>, start: usize, cursor: &[u8], count: usize) {
    debug_assert!(
        start <= reply.position(),
        "the elements begin after the end of the reply"
    );

    let len = Digits::of_u64(cursor.len() as u64);
    let count = Digits::of_u64(count as u64);
    let head = [
        b"*2\r\n$",
        len.as_bytes(),
        b"\r\n",
        cursor,
        b"\r\n*",
        count.as_bytes(),
        b"\r\n",
    ];
    reply.insert(start, &head.concat());
}

/// Replies to a scan of a key that does not exist.
pub fn reply_empty_scan(reply: &mut Reply<'_>) {
    let start = reply.position();
    reply_scan(reply, start, 0, 0);
}
