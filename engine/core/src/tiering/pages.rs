//! Brings the cold pages that a command needs into memory, before the command runs.
//!
//! The row of a command says which pages it needs (`Spec::pages`). Without that, it needs all pages of its keys.

use super::fetch::{Reads, needs_value};
use crate::ctx::ServerCtx;
use crate::dispatch::commands_of_exec;
use crate::evict::note_time;
use crate::stats::Job;
use dovetail_base::DbIndex;
use dovetail_command::cold::unreadable;
use dovetail_command::external::Operands;
use dovetail_command::keys::find_key;
use dovetail_command::paged::too_many_pages;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, CommandId, Group, Server as _};
use dovetail_dataset::keyspace::cold::{PageFetch, ReadMode, Tier, TieredKeyspace};
use dovetail_dataset::value::Value;
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::value_type::PageReader as _;

/// Whether no command of `group` looks at the elements of the paged `value`.
const fn is_wrong_type(group: Group, value: &Value) -> bool {
    match group {
        Group::String | Group::Bitmap | Group::Hyperloglog => {
            !matches!(value, Value::PagedString(_))
        }
        Group::Array => true,
        Group::List => !matches!(value, Value::List(_)),
        Group::Hash => !matches!(value, Value::Hash(_)),
        Group::Set => !matches!(value, Value::Set(_)),
        Group::SortedSet | Group::Geo => !matches!(value, Value::Zset(_) | Value::Set(_)),
        Group::Stream => !matches!(value, Value::Stream(_)),
        _ => false,
    }
}

/// Requests the pages that a command needs in `db`, through `fetch`. Returns the argument index of
/// the last key that still lacks pages.
fn request_pages(
    ctx: &mut ServerCtx<'_>,
    db: DbIndex,
    command: CommandId,
    args: &Args<'_>,
    fetch: &mut PageFetch<'_>,
) -> Option<usize> {
    let row = ctx.commands.row(command);
    // The commands of a script ask for themselves.
    if row.spec.traits.intersects(Traits::IGNORES_VALUES) || row.spec.group == Group::Scripting {
        return None;
    }

    if let Some(membership) = Operands::membership_of(row.spec) {
        // A handler that lacks pages runs an external operation, which reads them itself.
        let request = ctx.server.request_number(ctx.conn);
        if ctx.server.continuations().has(ctx.conn, request) {
            return None;
        }
        let operands = Operands::of_request(ctx.keyspace, db, row.spec, args, membership)?;
        if operands.need_too_many_pages(ctx.keyspace) {
            return None;
        }
        return operands.page_in(ctx.keyspace, fetch);
    }

    let mut lacking = None;
    let _invalid = find_key(row.spec, args, |key_arg| {
        let key = ctx.keyspace.key(args.get(key_arg.index));
        let missing_before = fetch.missing;
        if ctx.keyspace.peek_db(db).has_cold_pages(&key) && needs_value(row, key_arg.flags, args) {
            // No command reads a key that has expired.
            if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
                && let Some(value) = tiering.paged_value(db, &key)
            {
                // Use the command's own plan of the pages it needs. Without one, it needs none for a
                // value of the wrong type, or else all pages.
                match row.spec.pages {
                    Some(plan) => plan(args, key_arg.index, value, fetch),
                    None if is_wrong_type(row.spec.group, value) => {}
                    None => value.page_in(fetch),
                }
            }
        }
        if fetch.missing > missing_before {
            lacking = Some(key_arg.index);
        }
        // The first failure ends the search.
        fetch.failure.is_some()
    });
    lacking
}

/// The bytes of all missing pages; `None` if none is missing.
///
/// # Errors
/// When they do not fit into memory. A change that was accepted once is never refused.
fn measure(
    ctx: &mut ServerCtx<'_>,
    tier: &Tier,
    command: CommandId,
    args: &Args<'_>,
) -> Result<Option<u64>, CmdError> {
    let mut fetch = PageFetch::new(tier, ReadMode::Measure);
    if request_pages(ctx, ctx.db, command, args, &mut fetch).is_none() {
        return Ok(None);
    }
    if tier.ensure_fits(fetch.missing_bytes).is_err() && !ctx.replays_records() {
        return Err(too_many_pages(fetch.missing_bytes));
    }
    Ok(Some(fetch.missing_bytes))
}

/// Installs the pages of a client's request that have arrived, and starts to read the others. For
/// EXEC, that includes the pages which its commands would need now.
///
/// # Errors
/// When the pages do not fit into memory.
pub(super) fn start_reads(
    ctx: &mut ServerCtx<'_>,
    tier: &Tier,
    command: CommandId,
    args: &Args<'_>,
) -> Result<Reads, CmdError> {
    let mut fetch = PageFetch::new(tier, ReadMode::Background);
    let lacking = request_pages(ctx, ctx.db, command, args, &mut fetch);
    // Whether this wait counts towards the limit on how often a request may wait.
    let mut counts_as_attempt = fetch.has_started;

    // A request that needs many pages gets them in several batches. Its key is protected from
    // spilling meanwhile, and then a wait that has made progress does not count as an attempt.
    if fetch.is_full()
        && let Some(key_index) = lacking
    {
        let bytes = measure(ctx, tier, command, args)?.unwrap_or(0);
        let limit = ctx.config.memory.maxmemory.bytes;
        let hash = ctx.keyspace.key(args.get(key_index)).hash;
        let is_protected =
            (limit == 0 || bytes <= limit / 2) && tier.gather(hash, ctx.conn, ctx.now.monotonic);
        let has_made_progress = fetch.taken > 0;
        if is_protected && has_made_progress {
            counts_as_attempt = false;
        }
    }

    let queue: Vec<_> = commands_of_exec(ctx, command)
        .map(|queued| (queued.command, OwnedArgs::copy_of(&queued.args)))
        .collect();
    for (command, args) in &queue {
        let spec = ctx.commands.row(*command).spec;
        // The commands after a SELECT use another database. They read their pages when they run.
        if spec.traits.intersects(Traits::SELECTS_DATABASE) {
            break;
        }
        request_pages(ctx, ctx.db, *command, &args.args(), &mut fetch);
        counts_as_attempt |= fetch.has_started;
    }

    let last = fetch.reads.last().copied();
    Ok(Reads {
        last,
        counts_as_attempt,
    })
}

/// Starts to read the pages of a command that will run soon in `db`.
pub(super) fn read_ahead<'t>(
    ctx: &mut ServerCtx<'_>,
    tier: &'t Tier,
    db: DbIndex,
    command: CommandId,
    args: &Args<'_>,
) -> PageFetch<'t> {
    let mut fetch = PageFetch::new(tier, ReadMode::Ahead);
    if tier.has_pages() {
        request_pages(ctx, db, command, args, &mut fetch);
    }
    fetch
}

/// Pages in all that a command needs, while all clients wait.
///
/// # Errors
/// When a page cannot be read, or the pages do not fit into memory.
pub(super) fn read_now(
    ctx: &mut ServerCtx<'_>,
    tier: &Tier,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if measure(ctx, tier, command, args)?.is_none() {
        return Ok(());
    }

    let begun = (ctx.clock_ns)();
    let reads_before = tier.stats().blocking_reads;
    let mut fetch = PageFetch::new(tier, ReadMode::Blocking);
    let lacking = request_pages(ctx, ctx.db, command, args, &mut fetch);
    if tier.stats().blocking_reads > reads_before {
        let nanos = note_time(ctx, Job::BlockingRead, "tiered-blocking-read", begun);
        ctx.server.stats.tiered_mut().add_blocking_read(nanos);
    }

    match lacking.zip(fetch.failure) {
        Some((key_index, error)) => Err(unreadable(args.get(key_index), &error)),
        None => Ok(()),
    }
}
