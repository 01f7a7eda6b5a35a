//! Redirects blocked clients and unsubscribes shard subscribers when this node no longer serves their hash slots.

use crate::blocking::finish_blocked_command;
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{each_key, judge_slots};
use crate::pubsub::{Topic, unsubscribe};
use crate::server_state::ServerState;
use dovetail_base::Endpoint;
use dovetail_base::hash_slot::slot_of;
use dovetail_cluster::ClientSide;
use dovetail_command::ctx::BlockedOn;
use dovetail_command::{CmdError, CommandId};
use dovetail_resp::Args;

/// Sends a redirection error to the clients that are blocked on keys which this node no longer serves.
pub(super) fn redirect_blocked_clients(server: &mut ServerState) {
    let is_for_keys = |on: &BlockedOn| matches!(on, BlockedOn::Keys { .. });
    for conn in server.blocked.waiting_for(&is_for_keys) {
        let Some((command, args)) = server.blocked.request_of(conn) else {
            continue;
        };
        let error = server.as_client(conn, |dispatcher| {
            redirection_of_blocked(&mut dispatcher.ctx, command, &args.args())
        });
        if let Some(error) = error {
            finish_blocked_command(server, conn, Err(error), None);
        }
    }
}

/// Ends the subscriptions to shard channels whose slots belong to other nodes, and tells the subscribers.
pub(super) fn end_shard_subscriptions(server: &mut ServerState) {
    let Some(bus) = server.cluster.as_deref() else {
        return;
    };

    let view = bus.view();
    let lost = server
        .pubsub
        .names(Topic::Shard, |name| !view.is_in_my_shard(slot_of(name)));
    for name in lost.into_iter().cloned().collect::<Vec<_>>() {
        for conn in server.pubsub.subscribers(Topic::Shard, &name) {
            server.as_client(conn, |dispatcher| {
                unsubscribe(&mut dispatcher.ctx, Topic::Shard, &name);
                let left = dispatcher.ctx.session().subscriptions().count(Topic::Shard);
                let reply = &mut dispatcher.ctx.reply;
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
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Option<CmdError> {
    let flags = ctx.session().flags();
    let view = ctx.server.cluster.as_deref()?.view();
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

/// The facts that decide which addresses of cluster nodes this client is given, such as whether it uses TLS or
/// IPv6.
#[must_use]
pub(crate) fn client_side(ctx: &ServerCtx<'_>) -> ClientSide {
    let conn = ctx.server.clients.get(ctx.conn);
    let is_v6 = |peer: &Endpoint| match peer {
        Endpoint::Ip(address) => address.ip().to_canonical().is_ipv6(),
        Endpoint::Unix(_) => false,
    };
    ClientSide {
        preferred: ctx.config.cluster.cluster_preferred_endpoint_type,
        uses_tls: conn.is_some_and(|conn| conn.session().has(SessionFlags::ENCRYPTED)),
        uses_ipv6: conn.is_some_and(|conn| is_v6(&conn.session().socket_info().peer)),
    }
}
