//! Samples the keys of commands, to find the hot keys.

use crate::ctx::ServerCtx;
use crate::dispatch::request_slots;
use crate::server_state::ServerState;
use crate::stats::Counter;
use crate::stats::slot_usage::SlotUsage;
use crate::stats::slowlog::log::RunCost;
use dovetail_base::hash_slot::slot_of;
use dovetail_command::CommandId;
use dovetail_command::keys::find_key;
use dovetail_command::spec::KeyFlags;
use dovetail_resp::Args;

/// Counts the keys of a command that has just run.
#[cold]
#[inline(never)]
pub(in crate::stats) fn count_keys(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    cost: RunCost,
) {
    count_if_incompatible(ctx, command, args);

    let spec = ctx.commands.row(command).spec;
    // Calls `found` with the index of each key argument, and whether it is a real key. Returning
    // false makes `find_key` go on to the next one.
    let visit = |found: &mut dyn FnMut(usize, bool)| {
        // Ignore the error: a request with invalid key arguments was refused, so it has used no keys.
        let _ignored = find_key(spec, args, |key_arg| {
            found(key_arg.index, !key_arg.flags.intersects(KeyFlags::NOT_KEY));
            false
        });
    };

    // A shard channel is no key, but it has a slot.
    let mut keys = 0;
    let mut first = None;
    visit(&mut |index, is_key| {
        if is_key {
            keys += 1;
        }
        first.get_or_insert(index);
    });
    let slot = || first.map(|index| slot_of(args.get(index)));

    // The reply to a replicated write is not sent.
    let sent_bytes = if ctx.replays_records() {
        0
    } else {
        cost.reply_bytes
    };
    if let Some(usages) = &mut ctx.server.stats.slot_usages
        && let Some(slot) = slot()
    {
        let usage = SlotUsage {
            nanos: cost.nanos,
            bytes_in: args.wire_bytes() as u64,
            bytes_out: sent_bytes as u64,
        };
        usages.add(slot, usage);
    }

    let session = ctx.server.stats.hot_keys.session.as_ref();
    let (cost, slot) = if session.is_some_and(|session| session.is_active()) {
        let cost = RunCost {
            request_bytes: args.wire_bytes(),
            ..cost
        };
        (cost, slot())
    } else {
        (cost, None)
    };
    let number = ctx.server.stats.counter(Counter::Commands);
    let hot_keys = &mut ctx.server.stats.hot_keys;
    let share = hot_keys.count(number, keys, slot, cost, ctx.rng);
    visit(&mut |index, is_key| {
        if is_key {
            let key = ctx.keyspace.key(args.get(index));
            hot_keys.add(ctx.db, key.bytes, key.hash, share);
        }
    });

    charge_counting_time(ctx);
}

/// During a HOTKEYS session, charges the time for counting to it, and not to the next command.
fn charge_counting_time(ctx: &mut ServerCtx<'_>) {
    if let Some(session) = &mut ctx.server.stats.hot_keys.session
        && session.is_active()
    {
        let counted_ns = (ctx.clock_ns)();
        session.counting_nanos += counted_ns.saturating_sub(ctx.measured_ns);
        ctx.measured_ns = counted_ns;
    }
}

/// Ages the hot-key counts, so that old requests weigh less, and ends a HOTKEYS session whose time is over.
pub(crate) fn age_hot_keys(server: &mut ServerState) {
    let commands = server.stats.counter(Counter::Commands);
    let hot_keys = &mut server.stats.hot_keys;
    let now = server.now.monotonic;
    hot_keys.tick(commands, now);
    if hot_keys.is_session_over(now) {
        hot_keys.stop_session(now, server.host.process_stats().cpu);
    }
}

/// If this request is sampled and its keys are in different hash slots, counts it as one that a cluster would
/// refuse.
pub(crate) fn count_if_incompatible(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>) {
    if ctx.server.stats.samples_compatibility() && request_slots(ctx, command, args).is_cross_slot {
        ctx.server.stats.count_incompatible();
    }
}
