//! How a handler computes from collections that are too large for memory (`dovetail_dataset::keyspace::cold::external`).
//!
//! The handler calls [`run`] before it looks at any key. That ends the handler with [`Waiting`] after each slice, and returns the
//! result in the last run. The handler then stores it or replies with it, so the command stays atomic.
//!
//! Invariants (decision 0027):
//! - An operation changes nothing before its last slice.
//! - A result that is stored belongs to the inputs as they are in the last run. So the AOF and the replicas, which get
//!   the command itself, compute the same result.

mod operands;
mod reply;

pub use dovetail_dataset::keyspace::cold::external::{
    Combination, Input, Membership, Order, Output, PagedResult, Plan, SortKey, Target,
};
pub use operands::Operands;
pub use reply::reply;

use crate::cold::unreadable;
use crate::collections::{notify_key_miss, notify_write};
use crate::module::{keep, may_suspend, resume};
use crate::paged::{await_pages, pause};
use crate::{CmdError, Ctx, Wait, Waiting};
use dovetail_dataset::keyspace::cold::external::{ExternalOp, Stop};
use dovetail_dataset::keyspace::cold::{Tier, has_more_pages};
use dovetail_dataset::keyspace::{Entry, EventClasses, ExpireTime, InputLock, Key, Lane};
use dovetail_dataset::value::Value;
use dovetail_dataset::value::expiring::hidden_len;
use dovetail_resp::Args;
use dovetail_seam::cold::Refusal;
use std::ops::Range;
use std::rc::Rc;

/// The error of SORT for an element that is not a number.
pub const NOT_A_NUMBER: CmdError =
    CmdError::Conflict("ERR One or more scores can't be converted into double");

/// Describes the operation for the running command. `None` if the command can run in memory, or will fail.
type Planner<'p> = dyn Fn(&mut Ctx<'_>) -> Option<Plan> + 'p;

/// An operation between two slices.
struct Progress {
    op: ExternalOp,
    /// `None` if the command cannot wait.
    lock: Option<InputLock>,
    /// Whether the result may show the inputs as they were in an earlier slice.
    may_be_old: bool,
}

/// Runs the operation that `plan` describes. It also counts the hits and misses of the inputs, and notifies `keymiss`.
///
/// Returns `None` if `plan` does. The handler then runs in memory, and has the pages for that.
///
/// # Errors
/// [`CmdError::Waits`] between the slices. Another error when a page cannot be read or written.
#[inline]
pub fn run(ctx: &mut Ctx<'_>, plan: &Planner<'_>) -> Result<Option<Output>, CmdError> {
    match ctx.keyspace.tier().cloned() {
        Some(tier) => run_slice(ctx, &tier, plan),
        None => Ok(None),
    }
}

#[cold]
fn run_slice(
    ctx: &mut Ctx<'_>,
    tier: &Rc<Tier>,
    plan: &Planner<'_>,
) -> Result<Option<Output>, CmdError> {
    let progress = match resume::<Progress>(ctx) {
        Some(progress) if progress.is_current(ctx) => Some(progress),
        Some(Progress { lock, .. }) => {
            begin(ctx, tier, plan, lock.map(InputLock::for_next_attempt))?
        }
        None => begin(ctx, tier, plan, None)?,
    };
    let Some(mut progress) = progress else {
        return Ok(None);
    };

    let may_pause = progress.lock.as_ref().is_some_and(InputLock::allows_slices);
    let stop = match progress.op.advance(ctx.keyspace, may_pause) {
        Ok(output) => {
            count_lookups(ctx, &progress.op);
            return Ok(Some(output));
        }
        Err(stop) => stop,
    };

    if let Some(lock) = &progress.lock
        && progress.may_be_old
        && progress.op.has_read_inputs()
    {
        lock.release_inputs();
    }
    handle_stop(ctx, tier, progress, stop).map(|()| None)
}

impl Progress {
    /// Whether the work so far is still of use.
    fn is_current(&self, ctx: &Ctx<'_>) -> bool {
        let lock = self.lock.as_ref().filter(|lock| lock.guards_inputs());
        lock.is_none_or(|lock| !lock.has_input_changed() && self.op.is_current(ctx.keyspace))
    }
}

/// Starts an attempt, unless the command needs no operation. A request that has a `lock` from an earlier attempt keeps it.
fn begin(
    ctx: &mut Ctx<'_>,
    tier: &Rc<Tier>,
    plan: &Planner<'_>,
    mut lock: Option<InputLock>,
) -> Result<Option<Progress>, Waiting> {
    if !tier.has_pages() {
        return Ok(None);
    }
    let Some(plan) = plan(ctx) else {
        return Ok(None);
    };

    if lock.is_none() && may_suspend(ctx) {
        lock = ctx.keyspace.try_lock_inputs(Lane::External, ctx.conn);
        if lock.is_none() {
            return Err(ctx.server.wait(Wait::Lock(Lane::External)));
        }
    }
    if let Some(lock) = &lock {
        let keys = plan.inputs.iter().map(|input| &*input.key);
        lock.guard(ctx.keyspace, ctx.db, keys);
    }

    // A client that caches keys would get the invalidation first, and then keep the old result.
    let only_replies = matches!(
        plan.target,
        Target::Reply | Target::Count(_) | Target::Estimate
    );
    Ok(Some(Progress {
        may_be_old: only_replies && !ctx.server.is_tracking(ctx.conn),
        op: ExternalOp::new(tier, ctx.keyspace, ctx.db, plan),
        lock,
    }))
}

/// Makes the request wait or fail after a slice without a result. Returns `Ok` if the handler must run in memory instead.
fn handle_stop(
    ctx: &mut Ctx<'_>,
    tier: &Tier,
    progress: Progress,
    stop: Stop,
) -> Result<(), CmdError> {
    match stop {
        Stop::Pause(reason) => Err(pause(ctx, reason, progress).into()),
        Stop::StoreIsBusy => {
            keep(ctx, progress);
            Err(ctx.server.wait(Wait::RoomInStore).into())
        }

        // A replayed change was accepted once already, so it cannot be refused here.
        Stop::NoRoom | Stop::TooLarge if ctx.replays_records() => page_in_inputs(ctx, &progress.op),
        Stop::NoRoom => Err(no_room(tier)),
        Stop::TooLarge => Err(CmdError::fixed(
            "OOM the result of this command must be in memory, and needs more than 'maxmemory'. Use smaller inputs or a smaller LIMIT",
        )),

        Stop::NotANumber => {
            count_lookups(ctx, &progress.op);
            Err(NOT_A_NUMBER)
        }
        Stop::Unreadable { input, error } => {
            let input = input.and_then(|index| progress.op.inputs().nth(index));
            Err(match input {
                Some((input, _)) => unreadable(&input.key, &error),
                None => CmdError::text(format!(
                    "IOERR a temporary page of this command cannot be read from disk: {error}"
                )),
            })
        }
    }
}

fn no_room(tier: &Tier) -> CmdError {
    let cause = match tier.refusal() {
        Some(Refusal::Failed(error)) => format!("Cold values cannot be written: {error}"),
        _ => "Raise 'tiered-max-disk', or delete keys".to_owned(),
    };
    CmdError::text(format!(
        "OOM this command needs more space in the cold store. {cause}"
    ))
}

fn page_in_inputs(ctx: &mut Ctx<'_>, op: &ExternalOp) -> Result<(), CmdError> {
    for (input, _) in op.inputs() {
        let key = ctx.keyspace.key(&input.key);
        await_pages(ctx, &key, &|value, from| match (value, &input.ranks) {
            (Value::Zset(zset), Some(ranks)) => zset.page_in_ranks(ranks.clone(), from),
            (value, _) => value.page_in(from),
        })?;
    }
    Ok(())
}

/// Counts one access and a hit or miss for each input, as a command that runs in memory does.
fn count_lookups(ctx: &mut Ctx<'_>, op: &ExternalOp) {
    for (input, len) in op.inputs() {
        let key = ctx.keyspace.key(&input.key);
        let db = ctx.keyspace.peek_db(ctx.db);
        db.find(&key);
        db.count_lookup(len > 0);
        if len == 0 {
            notify_key_miss(ctx, &key);
        }
    }
}

/// The indexes of the `keys` of a union, an intersection or a difference, in the order in which an operation should read them:
/// the shortest set first, except for a difference.
///
/// `None` if the command has the pages to run in memory. Also `None` if it will fail: `has_type` is false for one of the keys,
/// or they are repeated too often.
pub fn operand_order(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    keys: Range<usize>,
    membership: Membership,
    has_type: fn(Entry<'_>) -> bool,
) -> Option<Vec<usize>> {
    let operands = Operands::new(ctx.keyspace, ctx.db, args, keys.clone(), membership)?;
    let lacks_pages = has_more_pages(0, |count| {
        operands.page_in(ctx.keyspace, count);
    });

    let names = keys.clone().map(|index| args.get(index));
    let db = ctx.keyspace.peek_db(ctx.db);
    let mut entries = names.clone().filter_map(|name| db.peek(&ctx.key(name)));
    if !lacks_pages || !entries.all(has_type) || ctx.check_repeated_keys(args, names).is_err() {
        return None;
    }

    Some(match membership {
        Membership::Any | Membership::All => operands.by_len(),
        Membership::OnlyFirst => keys.collect(),
    })
}

/// The inputs whose keys have these `indexes` in `args`.
#[must_use]
pub fn inputs_at(args: &Args<'_>, indexes: &[usize]) -> Vec<Input> {
    let names = indexes.iter().map(|index| args.get(*index));
    names.map(Input::whole).collect()
}

/// Whether one of `inputs` still stores expired members. The AOF and the replicas then need the result instead of the command,
/// so it must be [`in_memory`].
#[must_use]
pub fn has_expired_members(ctx: &Ctx<'_>, inputs: &[Input]) -> bool {
    let db = ctx.keyspace.peek_db(ctx.db);
    let mut entries = inputs
        .iter()
        .filter_map(|input| db.peek(&ctx.key(&input.key)));
    entries.any(|entry| hidden_len(entry) > 0)
}

/// The target for a result that the handler needs in memory, whatever its size.
#[must_use]
pub fn in_memory(ctx: &Ctx<'_>) -> Target {
    let tier = ctx.keyspace.tier();
    Target::Memory(tier.map_or(u64::MAX, |tier| tier.whole_bytes_max()))
}

/// Stores `result` at `key` in place of any old value, and notifies `event`.
///
/// Replies: how many elements the result has.
pub fn store(
    ctx: &mut Ctx<'_>,
    key: &Key<'_>,
    result: PagedResult,
    class: EventClasses,
    event: &'static str,
) {
    let count = result.elements();
    let db = ctx.keyspace.db(ctx.db);
    let stored = result.store(|tag, body| db.put(key, tag, body, ExpireTime::Clear));
    notify_write(ctx, key, stored, class, event);
    ctx.reply.count(count);
}
