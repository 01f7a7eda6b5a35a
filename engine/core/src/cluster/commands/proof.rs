//! NODEAUTH, by which this node proves to another one that it knows the password that the other one would send.

use crate::acl::log_denial;
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_acl::{Challenge, Denied, DeniedFor, DeniedIn};
use dovetail_base::Endpoint;
use dovetail_cluster::ClusterBus;
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::Args;
use dovetail_seam::host::Lookup;
use std::net::{IpAddr, SocketAddr};
use std::rc::Rc;

/// Replies: this node's proof. The command logs nobody in.
pub(super) fn nodeauth(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let Some(view) = ctx.server.cluster.as_deref().map(ClusterBus::view) else {
        return refuse("ERR This instance has cluster support disabled");
    };
    let challenge = Challenge {
        user: args.get(1),
        initiator: args.get(2),
        responder: args.get(3),
        address: args.get(4),
        nonce: args.get(5),
    };
    let user = ctx.acl.find(challenge.user).map(Rc::as_ref);
    let own_password = ctx.config.replication.masterauth.expose();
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
    let is_encrypted = ctx.session().has(SessionFlags::ENCRYPTED);
    let port = view.me().port(is_encrypted);
    let addresses: Vec<String> = own_ips(ctx)
        .into_iter()
        .map(|ip| SocketAddr::new(ip.to_canonical(), port).to_string())
        .collect();
    let is_own_address = addresses
        .iter()
        .any(|address| address.as_bytes() == challenge.address);

    // Refuse a challenge that was sent to another node or address: the server there may have relayed it.
    let id = view.me().id;
    if challenge.responder != id.digits() || !is_own_address {
        let address = addresses.join(" or ");
        return Err(CmdError::text(format!(
            "WRONGNODE this is node {id} at {address}; behind NAT, set cluster-announce-ip and cluster-announce-port"
        )));
    }
    ctx.reply.bulk(&response);
    Ok(())
}

/// The IP addresses at which other nodes reach this one. The bus has no say in them.
fn own_ips(ctx: &mut ServerCtx<'_>) -> Vec<IpAddr> {
    let announced = ctx.config.cluster.cluster_announce_ip.to_text();
    if let Ok(ip) = announced.parse() {
        return vec![ip];
    }

    let mut ips = Vec::from_iter(ctx.session().local_ip());
    // Behind NAT, the announced name has another address. While it is being resolved, the other node is refused, and tries again.
    if !announced.is_empty()
        && let Lookup::Known(Endpoint::Ip(resolved)) = ctx.host.resolve(&announced, 0)
    {
        ips.push(resolved.ip());
    }
    ips
}
