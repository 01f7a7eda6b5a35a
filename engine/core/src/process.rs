//! Keeps the process and the event loop as the configuration says: poller, listeners, socket options, certificates.

use crate::ctx::ServerCtx;
use dovetail_config::{Apply, Changes, Config, SetError};
use dovetail_seam::host::HostError;
use dovetail_seam::log_event;
use dovetail_seam::machine::Action;

/// Prepares for an event loop with `poller`: at startup, and again after a switch to another poller.
pub(crate) fn use_poller(ctx: &mut ServerCtx<'_>, poller: &'static str) {
    let before = ctx.server.stats.poller();
    ctx.server.stats.set_poller(poller);
    update_socket_options(ctx);
    let supported = ctx.host.max_connections(poller);
    ctx.server.clients.set_supported(supported);
    let wanted = ctx.config.limits.maxclients as usize;
    if supported < wanted {
        let line = format!(
            "The poller {poller} supports only {supported} clients; maxclients is {wanted}"
        );
        ctx.host.log(log_event::POLLER_LIMIT, &line);
    }
    if !before.is_empty() && before != poller {
        let line = format!("Now using the poller {poller}");
        ctx.host.log(log_event::POLLER_CHOSEN, &line);
    }
}

/// Applies CONFIG SET to the process and the poller.
pub(crate) fn apply_config(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    if changes.affect(Apply::Poller) {
        let poller = ctx.host.choose_poller(ctx.config.network.poller.as_str());
        let poller = poller.map_err(|why| changes.failure(Apply::Poller, why.to_string()))?;
        // Naming the current poller cancels a switch that was asked for earlier in this iteration.
        ctx.server.out.switch_to = (poller != ctx.server.stats.poller()).then_some(poller);
    }
    let done = ctx.host.reconfigure(ctx.config);
    done.map_err(|why| changes.failure(Apply::Process, why.to_string()))?;
    // Also for the same values: a host name has to be resolved again.
    if changes.mention(Apply::SocketOptions) {
        update_socket_options(ctx);
    }
    if changes.affect(Apply::IoThreads) {
        ctx.host.check_io_threads(ctx.config);
    }
    Ok(())
}

/// Reads the certificates again, if CONFIG SET names a directive of TLS.
pub(crate) fn update_certificates(
    ctx: &mut ServerCtx<'_>,
    changes: &Changes,
) -> Result<(), SetError> {
    if changes.mention(Apply::Certificates) {
        let done = ctx.host.update_certificates(ctx.config);
        done.map_err(|why| changes.failure(Apply::Certificates, why.to_string()))?;
    }
    Ok(())
}

/// Opens the listeners that CONFIG SET has added, and closes those that it has removed.
pub(crate) fn update_listeners(ctx: &mut ServerCtx<'_>, changes: &Changes) -> Result<(), SetError> {
    // The event loop also learns in this way that it may have to encrypt.
    if changes.affect(Apply::Listeners) || changes.mention(Apply::Certificates) {
        listen(ctx).map_err(|why| changes.failure(Apply::Listeners, why.to_string()))?;
    }
    Ok(())
}

fn listen(ctx: &mut ServerCtx<'_>) -> Result<(), HostError> {
    let closed = ctx.host.update_listeners(ctx.config)?;
    let out = &mut ctx.server.out;
    out.actions.extend(closed.into_iter().map(Action::Unlisten));
    out.listeners_changed = true;
    Ok(())
}

/// Undoes what the engine before TEST.RESET has changed in the process. `former` is the last configuration of that engine.
pub(crate) fn restore_process(ctx: &mut ServerCtx<'_>, former: &Config) -> Result<(), HostError> {
    ctx.host.set_replica(false);
    ctx.host.reconfigure(ctx.config)?;

    let has_other_tls = former.tls != ctx.config.tls;
    if has_other_tls {
        ctx.host.update_certificates(ctx.config)?;
    }
    if has_other_tls || former.network != ctx.config.network {
        listen(ctx)?;
    }
    if former.network.poller != ctx.config.network.poller {
        let poller = ctx.host.choose_poller(ctx.config.network.poller.as_str())?;
        ctx.server.out.switch_to = Some(poller);
    }
    Ok(())
}

fn update_socket_options(ctx: &mut ServerCtx<'_>) {
    let source = &mut ctx.config.network.bind_source_addr;
    source.resolve(|name| ctx.host.resolve_own_name(name));
    let options = ctx.host.socket_options(ctx.config);
    ctx.server.out.actions.push(Action::Options(options));
}
