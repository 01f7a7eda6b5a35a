//! Applies changed users to their clients, and writes the ACL log.

use crate::client::describe;
use crate::ctx::ServerCtx;
use dovetail_acl::{Denied, DeniedFor, DeniedIn};
use dovetail_command::acl::{Denial, Request};

/// Applies changed ACL rules to all clients; call it after any change of the users. Closes clients whose user is
/// gone, or may no longer receive their subscriptions, MONITOR output or replication stream.
pub(crate) fn update_users(ctx: &mut ServerCtx<'_>) {
    let lost = ctx.server.clients.update_users(ctx.acl);
    if !lost.is_empty() {
        ctx.server.effects().kill.extend(lost);
    }
}

/// Makes the password in `requirepass` the only one of the default user.
pub(crate) fn apply_requirepass(ctx: &mut ServerCtx<'_>) {
    let password = ctx.config.security.requirepass.expose();
    ctx.acl.set_default_password(password);
    update_users(ctx);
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
    let stats = &mut ctx.server.stats.counters;
    let counter = match denied.reason {
        DeniedFor::Login => &mut stats.auth_failures,
        DeniedFor::Certificate => &mut stats.denied_certificates,
        DeniedFor::Command => &mut stats.denied_commands,
        DeniedFor::Key => &mut stats.denied_keys,
        DeniedFor::Channel => &mut stats.denied_channels,
        DeniedFor::Database => &mut stats.denied_databases,
    };
    *counter += 1;
    let conn = ctx.server.clients.get(ctx.conn);
    let client =
        conn.map(|conn| describe::describe(conn, ctx.server.tracking, ctx.commands, ctx.now));
    let most = ctx.config.security.acllog_max_len;
    let client = client.unwrap_or_default();
    ctx.acl.log.note(denied, client, ctx.now, most);
}
