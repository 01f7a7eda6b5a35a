//! NODEAUTH, by which a node or a member proves to another one that it knows the password that the other one would send.

use crate::acl::log_denial;
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use crate::outbound::server_password;
use dovetail_acl::{Challenge, Denied, DeniedFor, DeniedIn};
use dovetail_base::Endpoint;
use dovetail_cluster::{ClusterBus, ClusterView};
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::Args;
use dovetail_seam::host::Lookup;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// Replies: this node's proof. The command logs nobody in.
pub(super) fn nodeauth(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let view = ctx.server.cluster.as_deref().map(ClusterBus::view);
    if view.is_none() && !ctx.server.replication.is_linearizable() {
        return refuse("ERR This instance has cluster support disabled");
    }

    let challenge = Challenge {
        user: args.get(1),
        initiator: args.get(2),
        responder: args.get(3),
        address: args.get(4),
        nonce: args.get(5),
    };
    let user = ctx.acl.find(challenge.user).map(Rc::as_ref);
    let own_password = server_password(ctx.config);
    // The other node proves itself first. Otherwise any client would get a MAC against which it can test guesses.
    let Some(response) = challenge.respond(args.get(6), user, own_password) else {
        log_denial(
            ctx,
            Denied {
                reason: DeniedFor::Login,
                context: DeniedIn::Request,
                object: args.get(0).into(),
                user: challenge.user.into(),
            },
        );
        return refuse("WRONGPASS invalid username-password pair or user is disabled.");
    };

    // Refuse a challenge that was sent to another node or address: the server there may have relayed it.
    match view {
        Some(view) => check_node(ctx, &view, &challenge)?,
        None => check_member(ctx, &challenge)?,
    }
    ctx.reply.bulk(&response);
    Ok(())
}

/// Checks that the `challenge` is meant for this node of a cluster.
fn check_node(ctx: &mut ServerCtx<'_>, view: &ClusterView, challenge: &Challenge<'_>) -> Outcome {
    let is_encrypted = ctx.session().has(SessionFlags::ENCRYPTED);
    let announced = ctx.config.cluster.cluster_announce_ip.to_text();
    let addresses = own_addresses(ctx, &announced, view.me().port(is_encrypted));

    let id = view.me().id;
    if challenge.responder == id.digits() && is_sent_to(challenge, &addresses) {
        return Ok(());
    }
    let address = addresses.join(" or ");
    Err(CmdError::text(format!(
        "WRONGNODE this is node {id} at {address}; behind NAT, set cluster-announce-ip and cluster-announce-port"
    )))
}

/// Checks that the `challenge` is meant for this server: it was sent to the address of the socket, or to the announced one.
/// A member that announces none also accepts the entry of `quorum-members` under which it has reached itself.
fn check_member(ctx: &mut ServerCtx<'_>, challenge: &Challenge<'_>) -> Outcome {
    let local_port = match &ctx.session().socket_info().local {
        Endpoint::Ip(address) => address.port(),
        Endpoint::Unix(_) => 0,
    };
    let mut addresses = own_addresses(ctx, "", local_port);

    let announced = ctx.config.replication.replica_announce_ip.to_text();
    match ctx.config.replication.replica_announce_port {
        0 if announced.is_empty() => {
            addresses.extend(ctx.server.replication.find_own_entry(challenge))
        }
        0 => addresses.extend(own_addresses(ctx, &announced, local_port)),
        port => addresses.extend(own_addresses(ctx, &announced, port)),
    }

    if is_sent_to(challenge, &addresses) {
        return Ok(());
    }
    addresses.dedup();
    let address = addresses.join(" or ");
    Err(CmdError::text(format!(
        "WRONGNODE this is the server at {address}; behind NAT, set replica-announce-ip and replica-announce-port"
    )))
}

fn is_sent_to(challenge: &Challenge<'_>, addresses: &[String]) -> bool {
    addresses
        .iter()
        .any(|address| address.as_bytes() == challenge.address)
}

/// The addresses at which others reach this server, given the host that it has `announced`. The bus has no say in them.
fn own_addresses(ctx: &mut ServerCtx<'_>, announced: &str, port: u16) -> Vec<String> {
    let with_port = |ip: IpAddr| SocketAddr::new(ip.to_canonical(), port).to_string();
    if let Ok(ip) = announced.parse() {
        return vec![with_port(ip)];
    }

    let mut addresses = Vec::from_iter(ctx.session().local_ip().map(with_port));
    // Behind NAT, the announced name has another address. While it is being resolved, the other node is refused, and tries again.
    if !announced.is_empty()
        && let Lookup::Known(Endpoint::Ip(resolved)) = ctx.host.resolve(announced, 0)
    {
        addresses.push(with_port(resolved.ip()));
    }
    addresses
}
