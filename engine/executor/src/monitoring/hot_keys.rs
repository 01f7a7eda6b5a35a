//! Counts the keys of commands, to know which ones are used most.

use crate::request_info::first_slot;
use crate::world::World;
use dovetail_base::hash_slot::slot_of;
use dovetail_context::keys::find_key;
use dovetail_context::spec::KeyFlags;
use dovetail_context::{CommandId, Ctx};
use dovetail_monitoring::slot_usage::SlotUsage;
use dovetail_monitoring::slowlog::RunCost;
use dovetail_resp::Args;

/// Counts the keys of a command that has just run.
#[cold]
pub(super) fn count_keys(ctx: &mut Ctx<'_>, command: CommandId, args: &Args<'_>, cost: RunCost) {
    count_if_incompatible(ctx, command, args);

    let spec = ctx.commands.row(command).spec;
    let mut keys = 0;
    let visit = |found: &mut dyn FnMut(usize)| {
        // Ignore the error: a request with invalid key arguments was refused, so it has used no keys.
        let _ignored = find_key(spec, args, |word| {
            if !word.flags.intersects(KeyFlags::NOT_KEY) {
                found(word.index);
            }
            false
        });
    };
    let mut first = None;
    visit(&mut |word| {
        keys += 1;
        first.get_or_insert(word);
    });
    if let (Some(usages), Some(word)) = (&mut ctx.observed.slot_usages, first) {
        let usage = SlotUsage {
            nanos: cost.nanos,
            bytes_in: args.wire_bytes() as u64,
            bytes_out: cost.reply_bytes as u64,
        };
        usages.add(slot_of(args.get(word)), usage);
    }
    let session = ctx.observed.hot_keys.session.as_ref();
    let cost = match session.is_some_and(|session| session.is_active()) {
        true => RunCost {
            request_bytes: args.wire_bytes(),
            ..cost
        },
        false => cost,
    };
    let number = ctx.observed.stats.commands;
    let share = (ctx.observed.hot_keys).count(number, keys, cost, ctx.rng);
    visit(&mut |word| {
        let key = ctx.keyspace.key(args.get(word));
        (ctx.observed.hot_keys).add(ctx.db, key.bytes, key.hash, share);
    });
    if let Some(session) = &mut ctx.observed.hot_keys.session
        && session.is_active()
    {
        let counted_ns = (ctx.stopwatch)();
        session.counting_nanos += counted_ns.saturating_sub(ctx.measured_ns);
        // Do not charge the time for counting to the next command.
        ctx.measured_ns = counted_ns;
    }
}

/// Ages the hot-key counts, so that old requests weigh less, and ends a HOTKEYS session whose time is over.
pub(crate) fn age_hot_keys(world: &mut World) {
    let (hot_keys, now) = (&mut world.observed.hot_keys, world.now.monotonic);
    hot_keys.tick(world.observed.stats.commands, now);
    if hot_keys.is_session_over(now) {
        hot_keys.stop_session(now, world.host.process_stats().cpu);
    }
}

/// If this request is sampled and its keys are in different hash slots, counts it as one that a cluster would
/// refuse.
pub(crate) fn count_if_incompatible(ctx: &mut Ctx<'_>, command: CommandId, args: &Args<'_>) {
    if ctx.observed.samples_compatibility() && first_slot(ctx, command, args).1 {
        ctx.observed.count_incompatible();
    }
}
