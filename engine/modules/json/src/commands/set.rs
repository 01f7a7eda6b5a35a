//! The commands that store values: `JSON.SET`, `JSON.MSET` and `JSON.MERGE`.

use super::access::{ErrorCode, budget_of, check_growth, parse_json, parse_path, peek};
use super::change::{Change, Match, check_document, check_edits};
use super::errors::{NO_PATH, NOT_AT_ROOT, error};
use super::patch::{self, Patch};
use crate::document::edit::{self, Action, Edit};
use crate::document::{DEPTH_MAX, Document, ValueRef, packed};
use crate::path::{Node, Path, PathBudget, PathStep, View};
use crate::text::{self, Narrow, Parsed};
use dovetail_command::budget::{Budget, Limits};
use dovetail_command::module::checks_writes_to;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Options, Outcome};
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Args;
use std::collections::BTreeSet;

/// The options NX and XX.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfMissing,
    IfExists,
}

/// The change that a command of this file makes at one key.
enum Write<'v> {
    Nothing,
    /// The packed value becomes the whole document.
    Whole(&'v [u8]),
    /// The document gets these edits, at least one.
    Edits(Vec<Edit<'v>>),
}

impl Write<'_> {
    /// Fails if the search indexes refuse the result.
    fn check(&mut self, ctx: &Ctx<'_>, key: &Key<'_>) -> Outcome {
        match self {
            Self::Nothing => Ok(()),
            Self::Whole(value) => check_document(ctx, key, value),
            Self::Edits(edits) => check_edits(ctx, key, edits),
        }
    }

    /// Makes the change, and returns true unless there was nothing to do.
    fn perform(
        self,
        ctx: &mut Ctx<'_>,
        change: &mut Change,
        key: &Key<'_>,
        event: &'static str,
    ) -> bool {
        match self {
            Self::Nothing => return false,
            Self::Whole(value) => change.store(ctx, key, value, event),
            Self::Edits(edits) => change.commit(ctx, key, edits, event),
        }
        true
    }
}

/// `JSON.SET key path value [NX | XX] [FPHA type] [FORMAT format]`. Replies: OK, or null if the
/// condition does not hold or the parent of the path is missing.
pub(super) fn set(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    // `narrow` is the option FPHA: a float format of under 64 bits, to which arrays are rounded.
    let (condition, narrow) = set_options(ctx, args)?;
    let key = ctx.key(args.get(1));
    let root = peek(ctx, &key)?;

    let mut value = parse_json(ctx, args.get(3), ErrorCode::Omitted)?;
    if let Some(narrow) = narrow {
        let mut rounded = Vec::new();
        let fits = narrow.round_arrays(&value.bytes, &mut rounded);
        fits.ok_or(error("ERR value out of range for the FPHA type"))?;
        value.bytes = rounded;
    }

    let mut write = plan_set(
        ctx,
        change,
        &budget_of(ctx, args),
        root,
        args.get(2),
        &value,
        condition,
    )?;
    write.check(ctx, &key)?;
    let is_done = write.perform(ctx, change, &key, "json.set");

    if is_done && change.is_propagated_itself() && args.iter_from(4).any(|arg| is(arg, "fpha")) {
        // Servers before Redis 8.8 do not know the option.
        let json = text::text_of(ValueRef::packed(&value.bytes));
        ctx.propagate_as(&[args.get(0), key.bytes, args.get(2), &json]);
    }
    reply_done(ctx, is_done)
}

fn reply_done(ctx: &mut Ctx<'_>, is_done: bool) -> Outcome {
    if is_done {
        ctx.reply.ok()
    } else {
        ctx.reply.null()
    }
    Ok(())
}

/// Returns the condition of `JSON.SET`, and the format to which the option FPHA rounds arrays of floats.
fn set_options(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<(Condition, Option<Narrow>), CmdError> {
    let mut condition = Condition::Always;
    let mut narrow = None;
    let mut options = Options::from(args, 4);
    while let Some(arg) = options.next() {
        if is(arg, "nx") && condition == Condition::Always {
            condition = Condition::IfMissing;
        } else if is(arg, "xx") && condition == Condition::Always {
            condition = Condition::IfExists;
        } else if is(arg, "fpha") {
            narrow = match options.next().ok_or_else(|| ctx.arity_error())? {
                name if is(name, "bf16") => Some(Narrow::BF16),
                name if is(name, "fp16") => Some(Narrow::F16),
                name if is(name, "fp32") => Some(Narrow::F32),
                name if is(name, "fp64") => None,
                _ => return Err(error("ERR invalid FPHA type")),
            };
        } else {
            format_option(ctx, arg, &mut options)?;
        }
    }
    Ok((condition, narrow))
}

/// Checks that `arg` is the option FORMAT, and that the next argument says that the value is JSON text.
fn format_option(ctx: &Ctx<'_>, arg: &[u8], options: &mut Options<'_>) -> Outcome {
    if !is(arg, "format") {
        return Err(CmdError::Syntax);
    }
    match options.next().ok_or_else(|| ctx.arity_error())? {
        format if is(format, "json") || is(format, "string") => Ok(()),
        _ => Err(error("ERR wrong format")),
    }
}

/// Plans to store `value` at the path `arg` of the document `root`, which is `None` if the key does not exist.
fn plan_set<'v>(
    ctx: &Ctx<'_>,
    change: &mut Change,
    budget: &PathBudget,
    root: Option<ValueRef<'_>>,
    arg: &[u8],
    value: &'v Parsed,
    condition: Condition,
) -> Result<Write<'v>, CmdError> {
    let Some(root) = root else {
        return match condition {
            Condition::IfExists => Ok(Write::Nothing),
            _ => create(arg, value),
        };
    };

    let path = change.parse_path(ctx, arg)?;
    if path.is_root() && condition != Condition::IfMissing {
        return Ok(Write::Whole(&value.bytes));
    }

    let matches = change.locate(&path, root, budget)?;
    // Only a static path, one that has `steps`, can name a new member. So NX with any other path
    // ends in the error of `add_member`, even if the path has matches.
    match (matches.is_empty(), condition) {
        (true, Condition::IfExists) => return Ok(Write::Nothing),
        (false, Condition::IfMissing) if path.steps().is_some() => return Ok(Write::Nothing),
        (true, _) | (_, Condition::IfMissing) => return add_member(ctx, root, &path, value),
        (false, _) => check_growth(ctx, budget, root, matches.len(), value.bytes.len())?,
    }

    let mut edits = Vec::with_capacity(matches.len());
    for found in matches {
        found.check_depth(ctx, value.depth)?;
        edits.push(found.edit(Action::Set(value.bytes.as_slice().into())));
    }
    Ok(Write::Edits(edits))
}

/// Plans to create a key. A new key accepts only the path of the root.
fn create<'v>(arg: &[u8], value: &'v Parsed) -> Result<Write<'v>, CmdError> {
    match arg {
        b"$" | b"." => Ok(Write::Whole(&value.bytes)),
        _ => Err(NOT_AT_ROOT),
    }
}

/// Plans to add `value` at a path that has no match, as the last member of the object that the path leads through.
fn add_member<'v>(
    ctx: &Ctx<'_>,
    root: ValueRef<'_>,
    path: &Path<'_>,
    value: &Parsed,
) -> Result<Write<'v>, CmdError> {
    let steps = path
        .steps()
        .ok_or(CmdError::Conflict("Err wrong static path"))?;
    let Some((parent_count, PathStep::Name(name))) = steps.clone().enumerate().last() else {
        return Err(CmdError::Conflict("ERR array index out of range"));
    };

    let mut parent = Match::root(root);
    for step in steps.take(parent_count) {
        let Some((position, child)) = step.follow(parent.value) else {
            return Ok(Write::Nothing);
        };
        parent.descend(position, child);
    }
    if parent.value.view() != View::Object {
        return Ok(Write::Nothing);
    }

    parent.check_depth(ctx, 1 + value.depth)?;
    let mut member = Vec::with_capacity(name.len() + value.bytes.len() + 2);
    packed::push_string(&mut member, name);
    member.extend_from_slice(&value.bytes);
    parent.location.push(Edit::END);
    let edit = parent.edit(Action::Insert(member.into()));
    Ok(Write::Edits(vec![edit]))
}

/// `JSON.MSET key path value [key path value ...]`. Checks all writes against the documents as they
/// are, then performs them in order. If the path of one has no place, either at the check or because an
/// earlier write removes that place, a client gets an error. A replayed command skips that write, as Redis has.
pub(super) fn mset(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    if args.len() % 3 != 1 {
        return Err(ctx.arity_error());
    }

    let budget = budget_of(ctx, args);
    let mut writes = Vec::with_capacity(args.len() / 3);
    for key_index in (1..args.len()).step_by(3) {
        let key = ctx.key(args.get(key_index));
        let arg = args.get(key_index + 1);
        let root = peek(ctx, &key)?;
        let value = parse_json(ctx, args.get(key_index + 2), ErrorCode::Omitted)?;
        budget.set_document(key.hash);
        match plan_set(ctx, change, &budget, root, arg, &value, Condition::Always)? {
            Write::Nothing if ctx.replays_records() => {}
            Write::Nothing => return Err(NO_PATH),
            _ => writes.push((key_index, value)),
        }
    }

    let mut by_key: Vec<_> = writes.iter().collect();
    by_key.sort_by_key(|(key_index, _)| args.get(*key_index));
    for writes in by_key.chunk_by(|one, next| args.get(one.0) == args.get(next.0)) {
        let key = ctx.key(args.get(writes[0].0));
        // Redis 8.2 finds all places before the first write, so it can end with another document.
        if writes.len() > 1 {
            change.propagate_effects(ctx);
        }

        // The first check could not see that an earlier write multiplies the matches of a later path, or removes its place.
        let paths = writes.iter().map(|(key_index, _)| args.get(key_index + 1));
        let needs_check = writes.len() > 1 && !ctx.replays_records() && !are_independent(paths)?;
        let is_indexed = checks_writes_to(ctx, key.bytes);
        // A new key accepts only the path of the root.
        if (needs_check || is_indexed || change.is_trial())
            && let Some(root) = peek(ctx, &key)?
        {
            budget.set_document(key.hash);
            let copy = dry_run(ctx, args, change, &budget, root, writes)?;
            if change.is_trial() {
                change.store(ctx, &key, &copy.root().to_packed(), "json.mset");
            } else if is_indexed {
                check_document(ctx, &key, &copy.root().to_packed())?;
            }
        } else if let Some((_, value)) = writes.last() {
            check_document(ctx, &key, &value.bytes)?;
        }
    }
    if change.is_trial() {
        return Ok(());
    }

    // The writes are paid for. From here on, running out of budget would leave some of them undone.
    let paid = PathBudget::new(Budget::new(Limits::NONE));
    for (key_index, value) in &writes {
        let key = ctx.key(args.get(*key_index));
        let arg = args.get(key_index + 1);
        let plan = |root| plan_set(ctx, change, &paid, root, arg, value, Condition::Always);
        if let Ok(write) = peek(ctx, &key).and_then(plan) {
            write.perform(ctx, change, &key, "json.mset");
        }
    }
    reply_done(ctx, true)
}

/// Whether all `paths` are static, and none can lead through the value that an earlier one replaces.
fn are_independent<'p>(paths: impl Iterator<Item = &'p [u8]>) -> Result<bool, CmdError> {
    let mut earlier = BTreeSet::<Vec<Option<Vec<u8>>>>::new();
    for arg in paths {
        let path = parse_path(arg)?;
        let Some(steps) = path.steps() else {
            return Ok(false);
        };

        // All indexes count as the same, because `[0]` and `[-1]` can be.
        let name = |step| match step {
            PathStep::Name(name) => Some(name.to_vec()),
            PathStep::Index(_) => None,
        };
        let names: Vec<_> = steps.take(DEPTH_MAX + 1).map(name).collect();
        if (0..names.len()).any(|len| earlier.contains(&names[..len])) {
            return Ok(false);
        }
        earlier.insert(names);
    }
    Ok(true)
}

/// Returns a copy of the document `root` after `writes`, each of which comes with the index of its key in `args`. Fails if
/// a write of a client exceeds a limit, or has no place.
fn dry_run(
    ctx: &Ctx<'_>,
    args: &Args<'_>,
    change: &mut Change,
    budget: &PathBudget,
    root: ValueRef<'_>,
    writes: &[&(usize, Parsed)],
) -> Result<Document, CmdError> {
    // The original is measured now, so that the copy cannot raise the limits by growing.
    budget.allow_for(root);
    // The copy briefly exists twice: packed, and as a document.
    budget.reserve(root, 2 * root.memory())?;

    let mut copy = Document::new(&root.to_packed());
    for (key_index, value) in writes {
        let path = args.get(key_index + 1);
        let write = plan_set(
            ctx,
            change,
            budget,
            Some(copy.root()),
            path,
            value,
            Condition::Always,
        );
        match write {
            Ok(Write::Whole(value)) => copy = Document::new(value),
            Ok(Write::Edits(mut edits)) => {
                edit::sort(&mut edits);
                copy.apply(&edits);
            }
            _ if ctx.replays_records() => {}
            Ok(Write::Nothing) => return Err(NO_PATH),
            Err(error) => return Err(error),
        }
    }

    budget.release(2 * root.memory());
    Ok(copy)
}

/// `JSON.MERGE key path patch`. Replies: OK, or null if the parent of the path is missing.
pub(super) fn merge(ctx: &mut Ctx<'_>, args: &Args<'_>, change: &mut Change) -> Outcome {
    let mut options = Options::from(args, 4);
    while let Some(arg) = options.next() {
        format_option(ctx, arg, &mut options)?;
    }

    let key = ctx.key(args.get(1));
    let arg = args.get(2);
    let root = peek(ctx, &key)?;
    let value = parse_json(ctx, args.get(3), ErrorCode::Omitted)?;
    let patch = Patch::new(&value.bytes);

    let mut write = match root {
        None => create(arg, &value)?,
        Some(root) => {
            let path = change.parse_path(ctx, arg)?;
            let budget = budget_of(ctx, args);
            let matches = change.locate(&path, root, &budget)?;
            check_growth(ctx, &budget, root, matches.len(), patch::cost(&value.bytes))?;
            for found in &matches {
                found.check_depth(ctx, value.depth)?;
            }
            if matches.is_empty() {
                add_member(ctx, root, &path, &value)?
            } else {
                Write::Edits(patch.edits(matches))
            }
        }
    };

    write.check(ctx, &key)?;
    let is_done = write.perform(ctx, change, &key, "json.merge");
    reply_done(ctx, is_done)
}
