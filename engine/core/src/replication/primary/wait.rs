//! WAIT and WAITAOF: waiting until replicas or disks have the writes of this connection.

use crate::admin::generic_row;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec};
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::{integer, integer_within, parse_as, timeout_deadline};
use dovetail_command::{Categories, CmdError, Flags, Outcome, Server as _, Wait, refuse};
use dovetail_resp::Args;

/// The error of WAITAOF when it should wait for the local disk and there is no append-only file.
pub(crate) const WAITAOF_NEEDS_AOF: &str =
    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

const fn waiter(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    generic_row(name, arity, since, Flags::BLOCKING, run)
        .categories(Categories::CONNECTION)
        .tips(&["request_policy:all_shards", "response_policy:agg_min"])
}

pub(crate) const SPECS: &[ServerSpec] = &[
    waiter("wait", 3, "3.0.0", wait).doc(
        "numreplicas timeout",
        "Waits until a number of replicas have received all writes of this connection.",
    ),
    waiter("waitaof", 4, "7.2.0", waitaof).doc(
        "numlocal numreplicas timeout",
        "Waits until all writes of this connection are on the local disk and on the disks of replicas.",
    ),
];

/// Replies: how many replicas have acknowledged the last write; after the timeout this may be fewer
/// than requested.
fn wait(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    refuse_on_replica(ctx, "WAIT")?;
    let wanted = integer(args.get(1))?;
    let deadline = timeout_deadline(ctx, args.get(2))?;
    let offset = match ctx.session().last_write_offset() {
        0 => 0,
        end => ctx.server.replication.stream_offset(end),
    };
    let count = ctx.server.replication.replicas.count_acked(offset);
    match u64::try_from(wanted) {
        Ok(wanted) if (count as u64) < wanted && ctx.may_block() => {
            let on = BlockedOn::Replicas { offset, wanted };
            ctx.server.replication.request_acks();
            return Err(ctx.server.wait(Wait::Event(on, deadline)).into());
        }
        _ => ctx.reply.count(count),
    }
    Ok(())
}

fn refuse_on_replica(ctx: &ServerCtx<'_>, name: &str) -> Outcome {
    if !ctx.server.replication.is_replica() {
        return Ok(());
    }
    Err(CmdError::text(format!(
        "ERR {name} cannot be used with replica instances. Please also note that since Redis 4.0 if a \
         replica is configured to be writable (which is not the default) writes to replicas are just local \
         and are not propagated."
    )))
}

/// `WAITAOF numlocal numreplicas timeout`: blocks until the client's last write is on enough disks.
/// Replies whether it is on the local disk (0 or 1), and how many replicas have it on disk.
fn waitaof(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    refuse_on_replica(ctx, "WAITAOF")?;
    let local = u64::try_from(integer_within(args.get(1), 0, 1)?).unwrap_or(0);
    let replicas: u64 = parse_as(args.get(2)).ok_or(CmdError::NotPositive)?;
    let deadline = timeout_deadline(ctx, args.get(3))?;
    if local > 0 && !ctx.config.persistence.appendonly {
        return refuse(WAITAOF_NEEDS_AOF);
    }

    let offset = ctx.session().last_write_offset();
    let is_durable = ctx.server.persistence.is_in_aof(offset);
    let stream_offset = ctx.server.replication.stream_offset(offset);
    let durable = ctx.server.replication.replicas.count_durable(stream_offset);
    let is_done = durable as u64 >= replicas && (local == 0 || is_durable);

    if !is_done && ctx.may_block() {
        if replicas > 0 {
            ctx.server.replication.request_acks();
        }
        let on = BlockedOn::Durability {
            offset,
            local,
            replicas,
        };
        return Err(ctx.server.wait(Wait::Event(on, deadline)).into());
    }

    ctx.reply.array(2);
    ctx.reply.integer(i64::from(is_durable));
    ctx.reply.count(durable);
    Ok(())
}
