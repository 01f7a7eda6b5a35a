//! FAILOVER: a replica becomes the primary.

use super::state::{FailoverPhase, PendingFailover};
use crate::client::{WritePause, pause_writes};
use crate::ctx::ServerCtx;
use crate::replication::replicas::Stage;
use crate::replication::roles::{self, replica_address};
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use dovetail_command::options::is;
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_resp::Args;
use dovetail_seam::log_event;

#[derive(Debug, Default)]
struct FailoverRequest {
    target: Option<(String, u16)>,
    is_forced: bool,
    is_abort: bool,
    timeout: Option<Micros>,
}

impl FailoverRequest {
    fn parse(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 1);
        while let Some(arg) = options.next() {
            if is(arg, "to") && request.target.is_none() && options.left() >= 2 {
                let host = String::from_utf8_lossy(options.value()?).into_owned();
                let port = u16::try_from(options.integer()?).map_err(|_| CmdError::NotInteger)?;
                request.target = Some((host, port));
            } else if is(arg, "timeout") && request.timeout.is_none() {
                let millis = u64::try_from(options.integer()?).unwrap_or(0);
                if millis == 0 {
                    return refuse("ERR FAILOVER timeout must be greater than 0");
                }
                request.timeout = Some(Micros::from_millis(millis));
            } else if is(arg, "force") && !request.is_forced {
                request.is_forced = true;
            } else if is(arg, "abort") && args.len() == 2 {
                request.is_abort = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(request)
    }
}

/// Replies: OK when the failover has begun or was cancelled; for FENCE this server's replication
/// offset.
pub(in crate::replication) fn failover(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.server.cluster.is_some() {
        return refuse(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        );
    }
    if args.len() == 3 && is(args.get(1), "fence") {
        let epoch = parse_u64(args.get(2)).ok_or(CmdError::NotInteger)?;
        return fence(ctx, epoch);
    }
    let request = FailoverRequest::parse(args)?;
    let state = ctx.server.replication.failover();
    if request.is_abort {
        if state == FailoverPhase::None {
            return refuse("ERR No failover in progress.");
        }
        ctx.server.effects().abort_failover = true;
        ctx.reply.ok();
        return Ok(());
    }
    if let Some(text) = refusal(ctx, &request, state) {
        return refuse(text);
    }
    let to = match &request.target {
        Some((host, port)) => format!("{host}:{port}"),
        None => "any replica".to_owned(),
    };
    let line = format!("FAILOVER requested to {to}.");
    ctx.host.log(log_event::FAILOVER_REQUESTED, &line);
    debug_assert!(
        ctx.server.replication.pending_failover.is_none(),
        "the writes that the other failover has stopped would never run"
    );
    pause_writes(ctx, WritePause::Failover);
    let timeout = request.timeout.unwrap_or(Micros::NEVER);
    ctx.server.replication.pending_failover = Some(PendingFailover {
        target: request.target,
        deadline: ctx.now.monotonic.plus(timeout),
        is_forced: request.is_forced,
    });
    debug_assert!(
        ctx.server.replication.failover() == FailoverPhase::WaitingForSync,
        "a second FAILOVER or a REPLICAOF would not be refused"
    );
    ctx.reply.ok();
    Ok(())
}

/// Returns the error text if FAILOVER cannot begin now; `None` if it can.
fn refusal(
    ctx: &ServerCtx<'_>,
    request: &FailoverRequest,
    state: FailoverPhase,
) -> Option<&'static str> {
    let replication = &ctx.server.replication;
    let is_heir = |row: &&crate::replication::replicas::Replica| {
        let address = replica_address(row, ctx.server.clients).map(|address| (address, row.port));
        request.target.is_none() || address == request.target
    };
    let heir = replication.replicas.servers().find(is_heir);
    let no_time = request.timeout.is_none() || request.target.is_none();
    if state != FailoverPhase::None {
        Some("ERR FAILOVER already in progress.")
    } else if replication.is_replica() {
        Some("ERR FAILOVER is not valid when server is a replica.")
    } else if replication.replicas.count() == 0 {
        Some("ERR FAILOVER requires connected replicas.")
    } else if request.is_forced && no_time {
        Some("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
    } else if heir.is_none() {
        Some("ERR FAILOVER target HOST and PORT is not a replica.")
    } else if request.target.is_some() && heir.is_some_and(|row| row.stage != Stage::Online) {
        Some("ERR FAILOVER target replica is not online.")
    } else if replication.fence.is_active {
        Some("ERR FAILOVER is not valid while another server is about to become the master.")
    } else {
        None
    }
}

fn fence(ctx: &mut ServerCtx<'_>, epoch: u64) -> Outcome {
    roles::fence(ctx, epoch)?;
    debug_assert!(
        ctx.server.replication.fence.is_active && ctx.server.replication.fence.epoch == epoch,
        "this server has promised to accept no writes"
    );
    let offset = ctx.server.replication.backlog.end();
    let line = format!(
        "Accepting no changes until a sentinel has chosen the master (epoch {epoch}, offset {offset})"
    );
    ctx.host.log(log_event::FENCED, &line);
    ctx.reply.unsigned(offset);
    Ok(())
}
