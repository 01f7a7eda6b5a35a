//! Applies changed users to their clients, and writes the ACL log.

use crate::client::{describe, kill_client};
use crate::ctx::ServerCtx;
use crate::stats::Counter;
use dovetail_acl::{Denied, DeniedFor, DeniedIn};
use dovetail_command::acl::{Denial, Request};
use dovetail_config::{Apply, Changes, SetError};

/// Applies changed ACL rules to all clients; call it after any change of the users. Closes clients whose user is
/// gone, or may no longer receive their subscriptions, MONITOR output or replication stream.
pub(crate) fn update_users(ctx: &mut ServerCtx<'_>) {
    for conn in ctx.server.clients.update_users(ctx.acl) {
        kill_client(ctx, conn);
    }
}

/// Adds a denied request to the statistics and to ACL LOG.
pub(crate) fn note_denial(
    ctx: &mut ServerCtx<'_>,
    request: &Request<'_>,
    denial: Denial,
    context: DeniedIn,
) {
    let object = request.object(denial).into();
    let user = ctx.user().map(|user| user.name().into());
    log_denial(
        ctx,
        Denied {
            reason: denial.reason,
            context,
            object,
            user: user.unwrap_or_default(),
        },
    );
}

/// Adds a denied request or login to the statistics and to ACL LOG.
#[cold]
pub(crate) fn log_denial(ctx: &mut ServerCtx<'_>, denied: Denied) {
    let counter = match denied.reason {
        DeniedFor::Login => Counter::AuthFailures,
        DeniedFor::Certificate => Counter::DeniedCertificates,
        DeniedFor::Command => Counter::DeniedCommands,
        DeniedFor::Key => Counter::DeniedKeys,
        DeniedFor::Channel => Counter::DeniedChannels,
        DeniedFor::Database => Counter::DeniedDatabases,
    };
    ctx.server.stats.add(counter, 1);
    let conn = ctx.server.clients.get(ctx.conn);
    let ages = ctx.server.clients.ages(ctx.now);
    let client = conn.map(|conn| describe::describe(conn, ctx.server.tracking, ctx.commands, ages));
    let most = ctx.config.security.acllog_max_len;
    let client = client.unwrap_or_default();
    ctx.acl.log.note(denied, client, ctx.now, most);
}

/// Applies CONFIG SET. A new `requirepass` becomes the only password of the default user.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    if changes.affect(Apply::DefaultUser) {
        let security = &ctx.config.security;
        ctx.acl.set_default_password(security.requirepass.expose());
        update_users(ctx);
    }
    Ok(())
}
