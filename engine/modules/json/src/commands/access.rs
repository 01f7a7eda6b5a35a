//! The steps that all JSON commands share: reading arguments, finding a document and the matches of a path.

use super::errors::{GROWS_TOO_MUCH, NOT_INTEGER, NOT_UTF8, WRONG_KEY_TYPE};
use crate::document::tree::PACKED_MAX;
use crate::document::{DEPTH_MAX, LOADED_DEPTH_MAX, ValueRef, packed};
use crate::document_of;
use crate::path::{Path, PathBudget, PathStep};
use crate::text::{self, Parsed};
use dovetail_base::number::parse_i64;
use dovetail_command::collections::notify_key_miss;
use dovetail_command::string_edits::LengthLimit;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::{Entry, Key};
use dovetail_resp::{Args, Reply};
use std::ops::ControlFlow;

/// The path of a request that has none.
pub(super) const DEFAULT_PATH: &[u8] = b".";

/// Returns the path of a request of the form `COMMAND key [path]`.
pub(super) fn path_arg<'a>(args: &Args<'a>) -> &'a [u8] {
    args.try_get(2).unwrap_or(DEFAULT_PATH)
}

/// Returns true if the path `arg`, which need not be valid, is of the legacy dialect.
pub(super) fn is_legacy(arg: &[u8]) -> bool {
    !matches!(arg, [b'$'] | [b'$', b'.' | b'[', ..])
}

pub(super) fn utf8(arg: &[u8]) -> Result<&str, CmdError> {
    str::from_utf8(arg).map_err(|_| NOT_UTF8)
}

pub(super) fn parse_path(arg: &[u8]) -> Result<Path<'_>, CmdError> {
    Ok(Path::parse(utf8(arg)?)?)
}

/// Whether the running command is replayed after a snapshot of a Redis older than `version`.
pub(super) fn replays_redis_before(ctx: &Ctx<'_>, version: (u64, u64)) -> bool {
    let is_older = |written_by| written_by < version;
    ctx.replays_records() && ctx.server.redis_of_snapshot().is_some_and(is_older)
}

pub(super) fn parse_index(arg: &[u8]) -> Result<i64, CmdError> {
    parse_i64(arg).ok_or(NOT_INTEGER)
}

/// Returns the position for `index` in an array of `len` elements, or `None` if it is before the first one. A
/// negative index counts from the end.
pub(super) fn position_of(index: i64, len: usize) -> Option<usize> {
    let distance = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    match index {
        0.. => Some(distance),
        _ => len.checked_sub(distance),
    }
}

/// Returns the most levels that the running command may give a document.
pub(super) fn depth_max(ctx: &Ctx<'_>) -> usize {
    if ctx.replays_records() {
        LOADED_DEPTH_MAX
    } else {
        DEPTH_MAX
    }
}

/// How the error for invalid JSON begins. As in Redis, this differs between commands.
#[derive(Clone, Copy, Debug)]
pub(super) enum ErrorCode {
    /// With `ERR`.
    Generic,
    /// With the message itself.
    Omitted,
}

/// Parses an argument as JSON.
pub(super) fn parse_json(ctx: &Ctx<'_>, arg: &[u8], code: ErrorCode) -> Result<Parsed, CmdError> {
    // Redis 8.2 accepts text after the value. Its replica must follow, and its AOF must load.
    let parse = if ctx.replays_records() {
        text::parse_first
    } else {
        text::parse
    };
    let parsed = parse(utf8(arg)?, depth_max(ctx));
    parsed.map_err(|error| match code {
        ErrorCode::Generic => CmdError::text(format!("ERR {error}")),
        ErrorCode::Omitted => CmdError::text(error.to_string()),
    })
}

/// Returns the budget for all paths of the running command.
pub(super) fn budget_of(ctx: &Ctx<'_>, args: &Args<'_>) -> PathBudget {
    PathBudget::new(ctx.budget(args))
}

/// Checks that a command may add `bytes` to `root` at each of several `matches`, which multiplies the size of its request.
pub(super) fn check_growth(
    ctx: &Ctx<'_>,
    budget: &PathBudget,
    root: ValueRef<'_>,
    matches: usize,
    bytes: usize,
) -> Outcome {
    if matches > 1 {
        let checked = LengthLimit::of(ctx).check_sum(matches.saturating_mul(bytes), 0);
        budget.reserve(root, checked.map_err(|_| GROWS_TOO_MUCH)?)?;
    }
    Ok(())
}

/// Takes from `budget` what it costs to write `values` of the document `root` to a reply.
pub(super) fn charge_reply(
    budget: &PathBudget,
    root: ValueRef<'_>,
    values: &[ValueRef<'_>],
) -> Outcome {
    let bytes: usize = values.iter().map(|value| value.memory()).sum();
    // Text is put together and then copied, and small values take more steps than their bytes.
    budget.reserve(root, 2 * bytes)?;
    Ok(budget.spend(root, bytes / 4)?)
}

/// Returns the steps for counting or searching the children of `value`, of which at most one packed piece is passed.
pub(super) fn scan_steps(value: ValueRef<'_>) -> usize {
    value.memory().min(PACKED_MAX) / 4
}

fn root_of(entry: Option<Entry<'_>>) -> Result<Option<ValueRef<'_>>, CmdError> {
    let root_of = |entry| document_of(entry).ok_or(WRONG_KEY_TYPE);
    entry.map(root_of).transpose()
}

/// Returns the document at `key` for a command that is going to change it; `None` if the key does not exist.
pub(super) fn peek<'c>(ctx: &'c Ctx<'_>, key: &Key<'_>) -> Result<Option<ValueRef<'c>>, CmdError> {
    root_of(ctx.keyspace.peek_db(ctx.db).peek(key))
}

/// Calls `with` with the document at `key`, for a command that only reads; with `None` if there is no such key.
pub(super) fn read(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    with: &mut dyn FnMut(Option<ValueRef<'_>>, &mut Reply<'_>) -> Outcome,
) -> Outcome {
    let root = root_of(ctx.keyspace.peek_db(ctx.db).read(key))?;
    let outcome = with(root, &mut ctx.reply);
    if root.is_none() {
        notify_key_miss(ctx, key);
    }
    outcome
}

/// Returns the only match of a static path.
pub(super) fn follow<'a, 'p>(
    mut steps: impl Iterator<Item = PathStep<'p>>,
    root: ValueRef<'a>,
) -> Option<ValueRef<'a>> {
    steps.try_fold(root, |value, step| Some(step.follow(value)?.1))
}

/// Calls `with` with the matches of `path`, in order. A static path needs no allocation.
pub(super) fn with_matches(
    path: &Path<'_>,
    root: ValueRef<'_>,
    budget: &PathBudget,
    with: &mut dyn FnMut(&[ValueRef<'_>]) -> Outcome,
) -> Outcome {
    if let Some(steps) = path.steps() {
        return with(follow(steps, root).as_slice());
    }
    let mut matches = Vec::with_capacity(16);
    path.select(root, budget, &mut |value, _| {
        matches.push(value);
        ControlFlow::Continue(())
    })?;
    with(&matches)
}

/// Like [`with_matches`], but also accepts a path that computes values.
pub(super) fn with_values(
    path: &Path<'_>,
    root: ValueRef<'_>,
    budget: &PathBudget,
    with: &mut dyn FnMut(&[ValueRef<'_>]) -> Outcome,
) -> Outcome {
    if !path.is_computed() {
        return with_matches(path, root, budget, with);
    }

    let mut bytes = Vec::new();
    for value in &path.compute(root, budget)? {
        packed::push_node(&mut bytes, value);
    }
    let run = packed::Run::elements(&bytes);
    with(
        &run.map(|entry| ValueRef::packed(entry.value))
            .collect::<Vec<_>>(),
    )
}
