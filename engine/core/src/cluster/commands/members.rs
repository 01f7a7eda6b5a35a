//! CLUSTER subcommands about nodes: the members of the cluster, and the role of this node.

use super::{bus, finish, has_keys, node_id, refusal};
use crate::ctx::ServerCtx;
use crate::replication::{change_shard, leave_shard, roles};
use dovetail_base::number::parse_i64;
use dovetail_cluster::{FailoverMode, NodeAddress};
use dovetail_command::options::{integer, is};
use dovetail_command::{CmdError, Outcome, module};
use dovetail_resp::Args;
use std::net::IpAddr;

/// The default offset from a node's client port to its cluster bus port, if CLUSTER MEET names no bus port.
const BUS_PORT_DISTANCE: u16 = 10_000;

pub(super) fn bump_epoch(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let (epoch, is_new) = bus(ctx)?.bump_epoch();
    let status = if is_new { "BUMPED" } else { "STILL" };
    ctx.reply.simple(&format!("{status} {epoch}"));
    Ok(())
}

pub(super) fn count_failure_reports(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let arg = args.get(2);
    let reports = bus(ctx)?.count_failure_reports(node_id(arg)?);
    let unknown = || CmdError::quoting("ERR Unknown node ", arg, "");
    ctx.reply.count(reports.ok_or_else(unknown)?);
    Ok(())
}

/// Replies: OK when the failover has begun.
pub(super) fn failover(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    bus(ctx)?;
    let mode = match (args.try_get(2), args.len()) {
        (_, 4..) => return Err(ctx.usage_error(args)),
        (None, _) => FailoverMode::Complete,
        (Some(arg), _) if is(arg, "force") => FailoverMode::Force,
        (Some(arg), _) if is(arg, "takeover") => FailoverMode::Takeover,
        (Some(_), _) => return Err(CmdError::Syntax),
    };
    let result = bus(ctx)?.failover(mode);
    finish(ctx, result)
}

pub(super) fn forget(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let result = bus(ctx)?.forget(node_id(args.get(2))?);
    finish(ctx, result)
}

/// `CLUSTER MEET ip port [bus-port]`: replies with OK at once. CLUSTER NODES shows whether the other
/// node has answered.
pub(super) fn meet(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    // Fails if cluster mode is off.
    bus(ctx)?;
    if args.len() > 5 {
        return Err(ctx.usage_error(args));
    }

    let number = |index: usize, what: &str| {
        let arg = args.get(index);
        let text = format!("ERR Invalid {what} port specified: ");
        parse_i64(arg).ok_or_else(|| CmdError::quoting(&text, arg, ""))
    };
    let port = number(3, "base")?;
    let bus_port = match args.len() {
        4 => port.saturating_add(i64::from(BUS_PORT_DISTANCE)),
        _ => number(4, "bus")?,
    };

    let ip = str::from_utf8(args.get(2)).ok();
    let ip = ip.and_then(|ip| ip.parse::<IpAddr>().ok());
    let usable = |port: i64| u16::try_from(port).ok().filter(|port| *port > 0);
    let (Some(ip), Some(port), Some(bus_port)) = (ip, usable(port), usable(bus_port)) else {
        let address = [args.get(2), b":", args.get(3)].concat();
        let text = "ERR Invalid node address specified: ";
        return Err(CmdError::quoting(text, &address, ""));
    };

    bus(ctx)?.meet(NodeAddress {
        ip: Some(ip),
        name: None,
        port,
        secondary_port: 0,
        bus_port,
    });
    ctx.reply.ok();
    Ok(())
}

/// `CLUSTER REPLICATE node-id | NO ONE`: makes this node a replica, or an empty primary again.
pub(super) fn replicate(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let has_keys = has_keys(ctx);
    let bus = bus(ctx)?;
    match args.len() {
        3 => {
            let shard = bus.my_shard();
            let result = bus.replicate(node_id(args.get(2))?, has_keys);
            // Only now is it known that an operator wants this. After a restart the node would keep its data.
            if bus.my_shard() != shard {
                change_shard(ctx);
            }
            finish(ctx, result)
        }
        4 if is(args.get(2), "no") && is(args.get(3), "one") => {
            if bus.leave_primary() {
                discard_copy(ctx);
            }
            ctx.reply.ok();
            Ok(())
        }
        _ => Err(ctx.usage_error(args)),
    }
}

pub(super) fn reset(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let has_keys = has_keys(ctx);
    bus(ctx)?;
    let is_hard = match (args.try_get(2), args.len()) {
        (_, 4..) => return Err(ctx.usage_error(args)),
        (None, _) => false,
        (Some(arg), _) if is(arg, "soft") => false,
        (Some(arg), _) if is(arg, "hard") => true,
        (Some(_), _) => return Err(CmdError::Syntax),
    };
    let was_replica = bus(ctx)?.reset(is_hard, has_keys).map_err(refusal)?;
    if was_replica {
        discard_copy(ctx);
    } else {
        leave_shard(ctx);
    }
    ctx.reply.ok();
    Ok(())
}

/// Turns this replica into an empty primary. Its keys are discarded, because they belong to its former primary.
fn discard_copy(ctx: &mut ServerCtx<'_>) {
    // Become a primary at once, so that no further change from the former primary arrives.
    roles::change_in_command(ctx, roles::Target::Primary);
    leave_shard(ctx);
    ctx.keyspace.flush_all();
    module::dataset_replaced(ctx);
    ctx.propagate_as(&[b"FLUSHALL"]);
    ctx.propagation.force();
}

pub(super) fn save_config(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let result = bus(ctx)?.save_now();
    finish(ctx, result)
}

pub(super) fn set_config_epoch(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    bus(ctx)?;
    let epoch = integer(args.get(2))?;
    let epoch = u64::try_from(epoch)
        .map_err(|_| CmdError::text(format!("ERR Invalid config epoch specified: {epoch}")))?;
    let result = bus(ctx)?.set_config_epoch(epoch);
    finish(ctx, result)
}
