//! READONLY, READWRITE and ASKING: how a connection uses the nodes of a cluster.

use super::require_cluster;
use dovetail_connections::SessionFlags;
use dovetail_context::{Ctx, Outcome};
use dovetail_resp::Args;

pub(super) fn asking(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    set(ctx, SessionFlags::ASKING, true)
}

pub(super) fn readonly(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    set(ctx, SessionFlags::READS_REPLICA, true)
}

pub(super) fn readwrite(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    set(ctx, SessionFlags::READS_REPLICA, false)
}

fn set(ctx: &mut Ctx<'_>, mode: SessionFlags, is_on: bool) -> Outcome {
    require_cluster(ctx)?;
    ctx.session().flags.put(mode, is_on);
    ctx.reply.ok();
    Ok(())
}
