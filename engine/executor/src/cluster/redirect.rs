//! Redirects blocked clients and unsubscribes shard subscribers when this node no longer serves their hash slots.

use crate::admission::judge_slots;
use crate::request_info::each_key;
use crate::waiting::finish_blocked_command;
use crate::world::World;
use dovetail_base::hash_slot::slot_of;
use dovetail_connections::SessionFlags;
use dovetail_context::ctx::BlockedOn;
use dovetail_context::modes::unsubscribe;
use dovetail_context::{CmdError, CommandId, Ctx};
use dovetail_messages::pubsub::Topic;
use dovetail_resp::Args;

/// Sends a redirection error to the clients that are blocked on keys which this node no longer serves.
pub(super) fn redirect_blocked_clients(world: &mut World) {
    let is_for_keys = |on: &BlockedOn| matches!(on, BlockedOn::Keys { .. });
    for conn in world.blocked.waiting_for(&is_for_keys) {
        let Some((command, args)) = world.blocked.request_of(conn) else {
            continue;
        };
        let error = world.as_client(conn, |runner| {
            redirection_of_blocked(&mut runner.ctx, command, &args.args())
        });
        if let Some(error) = error {
            finish_blocked_command(world, conn, Err(error), None);
        }
    }
}

/// Ends the subscriptions to shard channels whose slots belong to other nodes, and tells the subscribers.
pub(super) fn end_shard_subscriptions(world: &mut World) {
    let Some(bus) = world.cluster.as_deref() else {
        return;
    };
    let view = bus.view();
    let names = world.pubsub.names(Topic::Shard).into_iter();
    let lost = names.filter(|name| !view.is_in_my_shard(slot_of(name)));
    for name in lost.cloned().collect::<Vec<_>>() {
        for conn in world.pubsub.subscribers(Topic::Shard, &name).to_vec() {
            world.as_client(conn, |runner| {
                unsubscribe(&mut runner.ctx, Topic::Shard, &name);
                let (_, _, left) = runner.ctx.session().subscription_counts();
                let reply = &mut runner.ctx.reply;
                reply.push(3);
                reply.bulk(b"sunsubscribe");
                reply.bulk(&name);
                reply.count(left);
            });
        }
    }
}

/// The error for a blocked client whose keys this node no longer serves. A slot that is still migrating counts as
/// served.
fn redirection_of_blocked(
    ctx: &mut Ctx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Option<CmdError> {
    let flags = ctx.session().flags;
    let view = ctx.cluster.as_deref()?.view();
    let mut is_here = view.is_ok;
    each_key(ctx, command, args, &mut |key| {
        is_here &= view.is_mine(slot_of(key))
    });
    if is_here {
        return None;
    }
    let is_asking = flags.intersects(SessionFlags::ASKED);
    judge_slots(ctx, flags, is_asking, command, args).err()
}
