//! Keeps Sentinel from changing the roles in a linearizable shard, which elects its own primary (decision 0038).
//!
//! Dovetail's sentinels read the mode from INFO, and leave such a shard alone. redis-sentinel does not, and it ignores
//! error replies. So the server refuses its commands, and explains that in its own log.

use crate::ctx::{Caller as _, ServerCtx};
use dovetail_command::{CmdError, Outcome};
use dovetail_seam::log_event;

const EXPLANATION: &str = "Sentinel does not fail over a linearizable shard (replication-mode quorum or all). Set \
    quorum-members on its servers and remove it from the sentinels, or use replication-mode async";

fn is_unwanted_sentinel(ctx: &mut ServerCtx<'_>) -> bool {
    ctx.server.replication.is_linearizable() && ctx.session().is_sentinel()
}

/// Warns once if the client is a sentinel, so that the operator learns of the mistake before a failover is needed.
pub(crate) fn warn_of_sentinel(ctx: &mut ServerCtx<'_>) {
    if is_unwanted_sentinel(ctx)
        && let Some(quorum) = ctx.server.replication.quorum.as_deref_mut()
        && !std::mem::replace(&mut quorum.has_warned_of_sentinel, true)
    {
        let client = ctx.session().peer_text();
        let line = format!("A sentinel at {client} monitors this server. {EXPLANATION}");
        ctx.host.log(log_event::QUORUM_PROBLEM, &line);
    }
}

/// Checks that the client may change the role of this server.
///
/// # Errors
/// If it is a sentinel, and the shard is linearizable.
pub(in crate::replication) fn check_role_change(ctx: &mut ServerCtx<'_>) -> Outcome {
    if !is_unwanted_sentinel(ctx) {
        return Ok(());
    }

    let client = ctx.session().peer_text();
    let line = format!("Refused a role change from the sentinel at {client}. {EXPLANATION}");
    ctx.host.log(log_event::QUORUM_PROBLEM, &line);
    Err(CmdError::text(format!("ERR {EXPLANATION}")))
}
