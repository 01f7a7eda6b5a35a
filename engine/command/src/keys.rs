//! Finds the keys among the arguments of a request, by the key specs of the command (`getKeysFromCommand` in Redis).

use super::options::{is, parse_as};
use super::rows::{CHANGE, OVERWRITE, READ};
use super::spec::{Begin, Find, Flags, KeyFlags, Keys, Traits};
use crate::CommandInfo;
use dovetail_resp::Args;

/// A key of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyArg {
    /// The index of the argument.
    pub index: usize,
    /// How the command uses the key.
    pub flags: KeyFlags,
}

/// Why the keys of a request cannot be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeysError {
    /// The key count is not a number, is negative, or exceeds the number of arguments.
    Invalid,
}

/// The index of the first key in a request, if that index is fixed; otherwise 0.
pub(crate) fn fixed_first_key(spec: &CommandInfo) -> u16 {
    match spec.keys.first().map(|keys| (keys.begin, keys.find)) {
        Some((Begin::Index(index), Find::Range { .. })) => index,
        Some((Begin::Index(index), Find::KeyNum { first, .. })) => index + first,
        _ => 0,
    }
}

/// The index of the key in a request, if the command has exactly one key at a fixed position. Every request that passes the
/// arity check has this argument, so a command whose key is optional gets `None`.
#[must_use]
pub const fn only_key(spec: &CommandInfo) -> Option<u16> {
    let [keys] = spec.keys else { return None };
    match (keys.begin, keys.find) {
        (Begin::Index(index), Find::Range { last: 0, .. }) if index < spec.arity.unsigned_abs() => {
            Some(index)
        }
        _ => None,
    }
}

/// The index of the `member`, `field`, `item` or array `index` argument in a request without options, such as 2 for HGET; 0 if the
/// command has none. Used for prefetching.
#[must_use]
pub fn element_arg(spec: &CommandInfo) -> u16 {
    let mut index = 0;
    let mut depth = 0_usize;
    for part in spec.syntax.split_whitespace() {
        let opened = part.matches('[').count();
        if depth + opened == 0 {
            index += 1;
            let is_in_array = part == "index" && spec.group == super::Group::Array;
            if is_in_array || matches!(part, "member" | "field" | "item") {
                return if fixed_first_key(spec) > 0 { index } else { 0 };
            }
        }
        depth = (depth + opened).saturating_sub(part.matches(']').count());
    }
    0
}

/// The command's declared flags, plus `movablekeys` if its key positions depend on the arguments.
pub(crate) fn implied_flags(spec: &CommandInfo) -> Flags {
    let fixed = |keys: &Keys| {
        matches!(
            (keys.begin, keys.find),
            (Begin::Index(_), Find::Range { limit: 0, .. })
        )
    };
    let mut real = spec.keys.iter().filter(|keys| keys.are_real());
    if real.all(fixed) {
        return spec.flags;
    }
    spec.flags.union(Flags::MOVABLE_KEYS)
}

/// The first key, last key (negative: from the end) and step that COMMAND reports. `None` if the command has no keys
/// at fixed positions.
#[must_use]
pub fn legacy_range(spec: &CommandInfo) -> Option<(i64, i64, i64)> {
    let mut whole: Option<(i64, i64, i64)> = None;
    for keys in spec.keys {
        let (Begin::Index(index), Find::Range { last, step, .. }) = (keys.begin, keys.find) else {
            continue;
        };
        let first = i64::from(index);
        let last = i64::from(last) + if last >= 0 { first } else { 0 };
        whole = Some(match whole {
            None => (first, last, i64::from(step)),
            // Adjacent single keys form one range.
            Some((begin, end, 1)) if end >= 0 && first == end + 1 => (begin, last, 1),
            Some(range) => range,
        });
    }
    whole
}

/// All keys of a request that has passed its arity check.
///
/// # Errors
/// [`KeysError::Invalid`].
pub fn keys_of(spec: &CommandInfo, args: &Args<'_>) -> Result<Vec<KeyArg>, KeysError> {
    debug_assert!(
        spec.accepts(args),
        "the caller has checked the number of words"
    );

    let mut found = condition_keys(spec, args);
    for keys in spec.keys {
        let first = found.len();
        found.extend(key_indexes(spec, keys, args)?);
        // MIGRATE takes either one key at argument 3, or an empty argument there and keys after KEYS.
        let replaces_first = keys.flags.intersects(KeyFlags::INCOMPLETE) && found.len() > first;
        let is_named = |key: KeyArg| !args.get(key.index).is_empty();
        if replaces_first && found.drain(..first).any(is_named) {
            return Err(KeysError::Invalid);
        }
    }
    Ok(found)
}

/// The first key of a request for which `is_wanted` returns true. Allocates nothing for most commands.
///
/// # Errors
/// [`KeysError::Invalid`].
#[inline]
pub fn find_key(
    spec: &CommandInfo,
    args: &Args<'_>,
    mut is_wanted: impl FnMut(KeyArg) -> bool,
) -> Result<Option<KeyArg>, KeysError> {
    if let (Some(index), [keys]) = (only_key(spec), spec.keys) {
        // Fast path for most requests. The general code below costs several times as much.
        let flags = keys.flags.difference(KeyFlags::INCOMPLETE);
        let index = usize::from(index);
        let key = (index < args.len()).then_some(KeyArg { index, flags });
        return Ok(key.filter(|key| is_wanted(*key)));
    }

    let mut specified = spec.keys.iter();
    if specified.any(|keys| keys.flags.intersects(KeyFlags::INCOMPLETE)) {
        // The specification is incomplete: only `keys_of`, which sees all arguments, can tell which are keys.
        let keys = keys_of(spec, args)?;
        return Ok(keys.into_iter().find(|key| is_wanted(*key)));
    }

    for keys in spec.keys {
        if let Some(found) = key_indexes(spec, keys, args)?.find(|key| is_wanted(*key)) {
            return Ok(Some(found));
        }
    }

    let mut conditions = condition_keys(spec, args).into_iter();
    Ok(conditions.find(|key| is_wanted(*key)))
}

/// The keys that EXEC names in its optional conditions. They have no key specification, because COMMAND must report
/// EXEC without keys, as Redis does.
fn condition_keys(spec: &CommandInfo, args: &Args<'_>) -> Vec<KeyArg> {
    let mut found = Vec::new();
    if !spec.traits.intersects(Traits::RUNS_QUEUE) {
        return found;
    }

    let mut index = 1;
    while let Some(arg) = args.try_get(index) {
        let values = values_of_option(spec, arg);
        if values > 0 && index + 1 < args.len() {
            found.push(KeyArg {
                index: index + 1,
                flags: READ,
            });
        }
        index += 1 + values;
    }
    found
}

/// How a command uses a key. For `VARIABLE_FLAGS` this depends on the arguments of the request.
#[must_use]
#[inline]
pub fn resolved_flags(spec: &CommandInfo, flags: KeyFlags, request: &Args<'_>) -> KeyFlags {
    if flags.intersects(KeyFlags::VARIABLE_FLAGS) {
        variable_flags(spec, flags, request)
    } else {
        flags
    }
}

fn variable_flags(spec: &CommandInfo, flags: KeyFlags, request: &Args<'_>) -> KeyFlags {
    debug_assert!(
        matches!(spec.name, "set" | "bitfield" | "delex"),
        "the key flags of {} depend on its arguments, but nothing derives them",
        spec.name
    );
    let has = |keyword: &str| request.iter_from(3).any(|arg| is(arg, keyword));
    let reveals_old = || {
        ["get", "ifeq", "ifne", "ifdeq", "ifdne"]
            .into_iter()
            .any(has)
    };

    match spec.name {
        // With GET or a comparison such as IFEQ, the reply reveals something about the old value, so SET also counts
        // as a read.
        "set" if reveals_old() => CHANGE,
        "set" => OVERWRITE,
        "delex" if request.len() == 2 => KeyFlags::RM.union(KeyFlags::DELETE),
        "bitfield" if only_reads(request) => READ,
        "bitfield" => CHANGE,
        _ => flags,
    }
}

/// Whether a BITFIELD request only reads. As in Redis, an unknown or incomplete operation counts as a write.
fn only_reads(request: &Args<'_>) -> bool {
    let mut next = 2;
    while next < request.len() {
        let args_left = request.len() - next - 1;
        next += match request.get(next) {
            arg if is(arg, "get") && args_left >= 2 => 3,
            arg if is(arg, "overflow") && args_left >= 1 => 2,
            _ => return false,
        };
    }
    true
}

/// The keys of a request that one key specification selects.
#[inline]
fn key_indexes(
    spec: &CommandInfo,
    keys: &Keys,
    args: &Args<'_>,
) -> Result<impl Iterator<Item = KeyArg> + use<>, KeysError> {
    let Span { first, last, step } = match begin_of(spec, keys, args) {
        Some(begin) => span_of(keys, begin, args)?,
        None => NO_ARGS,
    };
    let flags = keys.flags.difference(KeyFlags::INCOMPLETE);
    let indexes = (first..=last).step_by(step.max(1));
    Ok(indexes.map(move |index| KeyArg { index, flags }))
}

/// The indexes of some keys among the arguments: from `first` to `last`, both included.
struct Span {
    first: usize,
    last: usize,
    step: usize,
}

const NO_ARGS: Span = Span {
    first: 1,
    last: 0,
    step: 1,
};

/// The index in the request at which the keys of one key specification begin.
fn begin_of(spec: &CommandInfo, keys: &Keys, args: &Args<'_>) -> Option<usize> {
    let begin = match keys.begin {
        Begin::Index(index) => Some(usize::from(index)),
        Begin::Keyword(keyword, _) | Begin::HiddenKeyword(keyword, _) => {
            // If all remaining arguments are keys, a later one that equals the keyword is a key too.
            let occurrence = match keys.find {
                Find::Range { last: -1, .. } => Occurrence::First,
                _ => Occurrence::Last,
            };
            find_option(spec, keyword, occurrence, args).map(|index| index + 1)
        }
        Begin::Unknown => None,
    };
    begin.filter(|begin| *begin < args.len())
}

/// Which occurrence of a repeated option counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Occurrence {
    First,
    Last,
}

/// The position of the option `keyword` in a request. Skips the values of other options, because a value may equal
/// the keyword: in `SORT key BY store STORE target`, the first `store` is a pattern.
pub(super) fn find_option(
    spec: &CommandInfo,
    keyword: &str,
    occurrence: Occurrence,
    args: &Args<'_>,
) -> Option<usize> {
    let begins_with_option = !spec
        .syntax
        .starts_with(|first: char| first.is_ascii_lowercase());
    let mut index = if begins_with_option {
        1
    } else {
        // The options begin after the mandatory arguments.
        usize::from(spec.arity.unsigned_abs())
    };

    let mut found = None;
    while let Some(arg) = args.try_get(index) {
        if is(arg, keyword) {
            found = Some(index);
            if occurrence == Occurrence::First {
                break;
            }
        }
        index += 1 + values_of_option(spec, arg);
    }
    found
}

/// How many values the option `arg` takes: the number of lower-case arguments after it in the command's syntax text.
fn values_of_option(spec: &CommandInfo, arg: &[u8]) -> usize {
    let parts = spec.syntax.split(|byte: char| " []<>|".contains(byte));
    let mut parts = parts.filter(|part| !part.is_empty());
    let is_option = |part: &str| part.starts_with(|first: char| first.is_ascii_uppercase());
    if parts.any(|part| is_option(part) && is(arg, part)) {
        parts.take_while(|part| !is_option(part)).count()
    } else {
        0
    }
}

/// The keys that one key specification selects, given the index at which they `begin`. Fails if
/// they would extend beyond the request.
fn span_of(keys: &Keys, begin: usize, args: &Args<'_>) -> Result<Span, KeysError> {
    let (first, last, step) = match keys.find {
        Find::Unknown => return Ok(NO_ARGS),
        Find::Range { last, step, limit } => {
            let last = if last >= 0 {
                begin + usize::from(last.unsigned_abs())
            } else if last == -1 && limit > 1 {
                // Only the first 1/`limit` of the remaining arguments are keys: half, in XREAD.
                begin + (args.len() - begin) / usize::from(limit) - 1
            } else {
                let from_end = usize::from(last.unsigned_abs());
                args.len().checked_sub(from_end).ok_or(KeysError::Invalid)?
            };
            (begin, last, usize::from(step))
        }
        Find::KeyNum { count, first, step } => {
            let count = args.try_get(begin + usize::from(count));
            let count: usize = count.and_then(parse_as).ok_or(KeysError::Invalid)?;
            if count == 0 {
                return Ok(NO_ARGS);
            }

            let first = begin + usize::from(first);
            let step = usize::from(step);
            let span = (count - 1).checked_mul(step).ok_or(KeysError::Invalid)?;
            let last = first.checked_add(span).ok_or(KeysError::Invalid)?;
            (first, last, step)
        }
    };

    debug_assert!(step > 0, "the keys have no distance from each other");
    if last < args.len() {
        Ok(Span { first, last, step })
    } else {
        Err(KeysError::Invalid)
    }
}
