//! Matches the patterns of Lua 5.1, and counts the steps.
//!
//! A pattern has no alternatives, so it is matched from left to right. Each item with a quantifier pushes a
//! [`Choice`], and a mismatch backtracks to the latest one. As in Lua, an error in a pattern is found only when
//! matching reaches it, and a pattern ends at its first zero byte.

use crate::api::Lua;
use crate::pace::Steps;
use crate::raise::{self, Error, Result};
use std::ops::Range;

/// How many captures a pattern may have.
const CAPTURES_MAX: usize = 32;
/// The maximum number of backtracking points that a match may have at a time.
const CHOICES_MAX: usize = 32 * 1024;
/// A run of bytes is matched in pieces of about this many steps, which are counted together.
const RUN_STEPS: usize = 1024;

/// The text or position that a pair of parentheses has captured.
pub(super) enum Capture<'a> {
    Text(&'a [u8]),
    /// The position of `()`, counted from 1.
    Position(usize),
}

/// The state of a match in progress: its positions in the text and in the pattern, and its captures.
#[derive(Clone, Copy, Default)]
struct MatchState {
    /// The next byte of the text.
    at: usize,
    /// The next item of the pattern.
    item: usize,
    /// How many captures have begun.
    captures: usize,
    /// A bit for each capture that has not ended.
    open: u32,
}

/// A backtracking point. `state` is the match state just after a quantified item that can also match another length.
struct Choice {
    state: MatchState,
    change: Change,
}

enum Change {
    /// A greedy item: retry with one byte fewer, but not before this offset in the text.
    Fewer(usize),
    /// A lazy item (`-`): retry with one more byte, if it is in the class at this range of the pattern.
    More(Range<usize>),
}

/// Searches one text for one pattern.
pub(super) struct Matcher<'a> {
    lua: &'a Lua<'a>,
    text: &'a [u8],
    pattern: &'a [u8],
    /// Whether the pattern begins with the anchor `^`, and so matches only where the search begins.
    is_anchored: bool,
    /// The start and end offsets of each capture. A position capture `()` has no end.
    spans: [(usize, Option<usize>); CAPTURES_MAX],
    /// The state at the end of the last successful match.
    last: MatchState,
    choices: Vec<Choice>,
    steps: Steps<'a>,
    done: usize,
}

/// The meaning of a `^` at the beginning of a pattern.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Caret {
    Anchor,
    /// An ordinary byte, as in `gmatch`.
    Literal,
}

/// What a pair of parentheses captures.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CaptureKind {
    /// `()`: a position. This capture is complete at once.
    Position,
    /// The text up to the closing parenthesis.
    Text,
}

impl<'a> Matcher<'a> {
    /// A matcher for `pattern` in `text`. The pattern ends at its first NUL, as in Lua 5.1.
    pub(super) fn new(lua: &'a Lua<'a>, text: &'a [u8], pattern: &'a [u8], caret: Caret) -> Self {
        let pattern = &pattern[..memchr::memchr(0, pattern).unwrap_or(pattern.len())];
        let is_anchored = caret == Caret::Anchor && pattern.starts_with(b"^");
        Self {
            lua,
            text,
            pattern: &pattern[usize::from(is_anchored)..],
            is_anchored,
            spans: [(0, None); CAPTURES_MAX],
            last: MatchState::default(),
            choices: Vec::new(),
            steps: Steps::new(lua),
            done: 0,
        }
    }

    /// Whether the pattern is anchored by `^`, so that it matches at most once.
    pub(super) const fn is_anchored(&self) -> bool {
        self.is_anchored
    }

    /// The first match that begins at `from` or later.
    pub(super) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        for at in from..=self.text.len() {
            if self.matches_at(at)? {
                return Ok(Some(at..self.last.at));
            }
            if self.is_anchored {
                break;
            }
        }
        Ok(None)
    }

    /// How many captures the last match has.
    pub(super) const fn captures(&self) -> usize {
        self.last.captures
    }

    /// Capture `index` of the last match, whose range is `whole`. If the pattern has no captures, capture 0 is the
    /// whole match.
    pub(super) fn capture(&self, index: usize, whole: &Range<usize>) -> Result<Capture<'a>> {
        if index >= self.last.captures {
            return match index {
                0 => Ok(Capture::Text(&self.text[whole.clone()])),
                _ => Err(self.error("invalid capture index")),
            };
        }
        if self.last.open & 1 << index != 0 {
            return Err(self.error("unfinished capture"));
        }
        Ok(match self.spans[index] {
            (start, Some(end)) => Capture::Text(&self.text[start..end]),
            (start, None) => Capture::Position(start + 1),
        })
    }

    /// Counts `steps` of work, so that a long match yields to the executor. Returns an error if the script is
    /// killed.
    #[inline]
    pub(super) fn count(&mut self, steps: usize) -> Result<()> {
        self.done += steps;
        self.steps.reach(self.done)
    }

    fn error(&self, text: &str) -> Error {
        raise::text(self.lua, text)
    }

    fn matches_at(&mut self, at: usize) -> Result<bool> {
        let mut state = MatchState {
            at,
            ..MatchState::default()
        };
        self.choices.clear();
        while state.item < self.pattern.len() {
            self.count(1)?;
            if !self.advance(&mut state)? {
                match self.go_back()? {
                    Some(earlier) => state = earlier,
                    None => return Ok(false),
                }
            }
        }
        self.last = state;
        Ok(true)
    }

    /// Backtracks to the last choice that has an alternative left. `None` if there is none.
    fn go_back(&mut self) -> Result<Option<MatchState>> {
        while let Some(Choice { mut state, change }) = self.choices.pop() {
            match &change {
                Change::Fewer(least) if state.at > *least => state.at -= 1,
                Change::More(class) if self.has_class(state.at, class.clone())? => state.at += 1,
                _ => continue,
            }
            self.choices.push(Choice { state, change });
            return Ok(Some(state));
        }
        Ok(None)
    }

    /// Matches one item of the pattern and moves past it. False if the text does not match.
    #[inline]
    fn advance(&mut self, state: &mut MatchState) -> Result<bool> {
        // `len` is the length of the item in the pattern, and `end` the end of its match in the text.
        let (len, end) = match self.pattern[state.item..] {
            [b'(', b')', ..] => (2, self.begin_capture(state, CaptureKind::Position)?),
            [b'(', ..] => (1, self.begin_capture(state, CaptureKind::Text)?),
            [b')', ..] => (1, self.end_capture(state)?),
            [b'$'] => (1, (state.at == self.text.len()).then_some(state.at)),
            [b'%', b'b', first, last, ..] => (4, self.balanced(state.at, first, last)?),
            [b'%', b'b', ..] => return Err(self.error("unbalanced pattern")),
            [b'%', b'f', b'[', ..] => {
                let set = self.class_at(state.item + 2)?;
                self.count(set.len())?;
                (2 + set.len(), self.frontier(state.at, set))
            }
            [b'%', b'f', ..] => return Err(self.error("missing '[' after '%f' in pattern")),
            [b'%', digit @ b'0'..=b'9', ..] => (2, self.again(state, digit)?),
            _ => return self.repeat(state),
        };

        state.item += len;
        state.at = end.unwrap_or(state.at);
        Ok(end.is_some())
    }

    /// Matches a class of bytes with its optional quantifier (`*`, `+`, `-` or `?`), and returns
    /// whether it matches. `choose` records a point for backtracking, and returns true.
    #[inline]
    fn repeat(&mut self, state: &mut MatchState) -> Result<bool> {
        let class = self.class_at(state.item)?;
        state.item = class.end;
        let (count_min, count_max) = match self.pattern.get(class.end) {
            Some(b'?') => (0, 1),
            Some(b'*') => (0, usize::MAX),
            Some(b'+') => (1, usize::MAX),
            Some(b'-') => {
                // Match lazily: take nothing now, and one more byte on each backtrack.
                state.item += 1;
                self.count(class.len())?;
                return self.choose(*state, Change::More(class));
            }
            _ => {
                state.at += 1;
                return self.has_class(state.at - 1, class);
            }
        };

        state.item += 1;
        // Match greedily, and remember that fewer repetitions are possible too.
        let start = state.at;
        state.at += self.run_len(start, count_max, class)?;
        // Nothing can fail after the last item.
        if state.at > start + count_min && state.item < self.pattern.len() {
            self.choose(*state, Change::Fewer(start + count_min))
        } else {
            Ok(state.at >= start + count_min)
        }
    }

    /// How many bytes from offset `start` on are in `class`, a range of the pattern; at most `most`.
    fn run_len(&mut self, start: usize, most: usize, class: Range<usize>) -> Result<usize> {
        let class = &self.pattern[class];
        let rest = &self.text[start..];
        let mut len = 0;
        for piece in rest[..most.min(rest.len())].chunks(RUN_STEPS.div_ceil(class.len())) {
            let members = piece.iter().take_while(|byte| is_in(class, **byte)).count();
            len += members;
            self.count(members * class.len())?;
            if members < piece.len() {
                break;
            }
        }
        self.count(class.len())?;
        Ok(len)
    }

    fn choose(&mut self, state: MatchState, change: Change) -> Result<bool> {
        if self.choices.len() == CHOICES_MAX {
            return Err(self.error("pattern too complex"));
        }
        self.choices.push(Choice { state, change });
        Ok(true)
    }

    /// The range of the class that begins at `start`: a byte, `%` with a byte, or a set.
    #[inline]
    fn class_at(&self, start: usize) -> Result<Range<usize>> {
        let end = class_end(self.pattern, start).map_err(|why| self.error(why))?;
        Ok(start..end)
    }

    /// Whether the byte at offset `at` of the text is in `class`, a range of the pattern.
    #[inline]
    fn has_class(&mut self, at: usize, class: Range<usize>) -> Result<bool> {
        self.count(class.len())?;
        let class = &self.pattern[class];
        Ok(self.text.get(at).is_some_and(|byte| is_in(class, *byte)))
    }

    fn begin_capture(
        &mut self,
        state: &mut MatchState,
        kind: CaptureKind,
    ) -> Result<Option<usize>> {
        if state.captures == CAPTURES_MAX {
            return Err(self.error("too many captures"));
        }
        self.spans[state.captures] = (state.at, None);
        if kind == CaptureKind::Text {
            state.open |= 1 << state.captures;
        }
        state.captures += 1;
        Ok(Some(state.at))
    }

    fn end_capture(&mut self, state: &mut MatchState) -> Result<Option<usize>> {
        let Some(innermost) = state.open.checked_ilog2() else {
            return Err(self.error("invalid pattern capture"));
        };
        state.open &= !(1 << innermost);
        self.spans[innermost as usize].1 = Some(state.at);
        Ok(Some(state.at))
    }

    /// `%1` to `%9`: matches the text of that capture again, and returns the end of the match.
    fn again(&mut self, state: &MatchState, digit: u8) -> Result<Option<usize>> {
        let index = usize::from(digit).wrapping_sub(usize::from(b'1'));
        if index >= state.captures || state.open & 1 << index != 0 {
            return Err(self.error("invalid capture index"));
        }
        let (start, Some(end)) = self.spans[index] else {
            return Ok(None);
        };
        self.count(end - start)?;
        let is_there = self.text[state.at..].starts_with(&self.text[start..end]);
        Ok(is_there.then_some(state.at + end - start))
    }

    /// `%b`: the end of a text that begins with `first` and ends with the `last` that balances it.
    fn balanced(&mut self, at: usize, first: u8, last: u8) -> Result<Option<usize>> {
        if self.text.get(at) != Some(&first) {
            return Ok(None);
        }
        let mut depth = 1_usize;
        for end in at + 1..self.text.len() {
            self.count(1)?;
            match self.text[end] {
                byte if byte == last && depth == 1 => return Ok(Some(end + 1)),
                byte if byte == last => depth -= 1,
                byte if byte == first => depth += 1,
                _ => {}
            }
        }
        Ok(None)
    }

    /// `%f`: returns `at` if a run of bytes of the set begins there. The text counts as surrounded by zero bytes.
    fn frontier(&self, at: usize, set: Range<usize>) -> Option<usize> {
        let is_in_set = |at| is_in(&self.pattern[set.clone()], *self.text.get(at).unwrap_or(&0));
        (!is_in_set(at.wrapping_sub(1)) && is_in_set(at)).then_some(at)
    }
}

/// The end of the class that begins at `start`. The error is Lua's message.
#[inline]
fn class_end(pattern: &[u8], start: usize) -> std::result::Result<usize, &'static str> {
    let mut end = match pattern[start..] {
        [b'%'] => return Err("malformed pattern (ends with '%')"),
        [b'%', ..] => return Ok(start + 2),
        [b'[', b'^', ..] => start + 2,
        [b'[', ..] => start + 1,
        _ => return Ok(start + 1),
    };
    // Check for `]` only after the first byte: a `]` at the start of a set is an ordinary member.
    while let Some(byte) = pattern.get(end) {
        end += 1 + usize::from(*byte == b'%');
        if pattern.get(end) == Some(&b']') {
            return Ok(end + 1);
        }
    }
    Err("malformed pattern (missing ']')")
}

/// An upper bound for the number of items in a pattern that can cause backtracking.
pub(super) fn choices(pattern: &[u8]) -> usize {
    let mut at = 0;
    let mut choices = 0;
    let last = pattern.iter().rposition(|byte| *byte != b')').unwrap_or(0);
    while at < pattern.len() {
        // Nothing can fail after the last item, so it never backtracks.
        let is_sign = b"*+-?".contains(&pattern[at]) && at < last;
        let is_scan = matches!(pattern[at..], [b'%', b'b' | b'0'..=b'9', ..]);
        choices += usize::from(is_sign || is_scan);
        at = match pattern[at..] {
            [b'%', b'b', ..] => at + 4,
            _ => class_end(pattern, at).unwrap_or(pattern.len()),
        };
    }
    choices
}

#[inline(always)]
fn is_in(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', name] => is_named(*name, byte),
        [b'[', b'^', set @ ..] => !is_in_set(set, byte),
        [b'[', set @ ..] => is_in_set(set, byte),
        _ => class[0] == byte,
    }
}

/// Whether `byte` is in a set such as `[a-z]`. The slice `set` includes the closing `]`.
#[inline]
fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_member, len) = match *set {
            [] | [_] => return false,
            [b'%', name, ..] => (is_named(name, byte), 2),
            [low, b'-', high, _, ..] => ((low..=high).contains(&byte), 3),
            [member, ..] => (member == byte, 1),
        };
        if is_member {
            return true;
        }
        set = &set[len..];
    }
}

/// Whether `byte` is in the class `%name`, such as `%d`. An upper-case name means the complement.
#[inline]
fn is_named(name: u8, byte: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return name == byte,
    };
    is_member != name.is_ascii_uppercase()
}
