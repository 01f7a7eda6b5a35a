//! The commands that a sentinel serves. This module has the handlers that differ from an ordinary server's.

mod alter;
mod describe;
mod query;
mod server;
mod table;

pub(crate) use table::FAMILIES;
pub use table::catalog;

use crate::engine_host::SharedMonitor;
use crate::monitor::{Caller, Monitor};
use crate::watched_primary::WatchedPrimary;
use dovetail_command::{CmdError, Outcome};
use dovetail_core::ServerCtx;
use dovetail_core::commands::{has_given_password, is_stranger};
use dovetail_resp::{Args, Reply};
use dovetail_seam::host::Host;
use std::cell::RefMut;

const PROTECTED: &str = "DENIED This sentinel has no password, so it takes this command only over the loopback \
    interface or a Unix socket. Set 'requirepass' on all sentinels and restart them, or turn this protection off \
    with 'protected-mode no'.";

/// A request of a client, and the buffer for its reply.
#[derive(Debug)]
struct Call<'a> {
    caller: Caller,
    args: Args<'a>,
    reply: Reply<'a>,
}

/// Borrows the sentinel's `Monitor` from the engine's host. The host cannot be used until the borrow ends.
fn monitor_of(host: &dyn Host) -> RefMut<'_, Monitor> {
    let monitor = host
        .sentinel()
        .and_then(|any| any.downcast_ref::<SharedMonitor>());
    monitor
        .expect("only a sentinel has these commands")
        .borrow_mut()
}

/// Runs a handler that needs nothing but the monitor.
fn serve(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
    run: fn(&mut Monitor, &mut Call<'_>) -> Outcome,
) -> Outcome {
    let caller = caller_of(ctx);
    let reply = Reply {
        buf: ctx.reply.buf,
        protocol: ctx.reply.protocol,
    };
    run(
        &mut monitor_of(ctx.host),
        &mut Call {
            caller,
            args: *args,
            reply,
        },
    )
}

fn caller_of(ctx: &mut ServerCtx<'_>) -> Caller {
    let is_protected = monitor_of(ctx.host).state.network.protects_configuration;
    if has_given_password(ctx) {
        Caller::LoggedIn
    } else if is_protected && is_stranger(ctx) {
        Caller::Stranger
    } else {
        Caller::Operator
    }
}

/// Refuses a client that may ask, but not reconfigure or stop the sentinel, or read its passwords.
fn check_is_operator(ctx: &mut ServerCtx<'_>) -> Outcome {
    if caller_of(ctx) == Caller::Stranger {
        return Err(CmdError::fixed(PROTECTED));
    }
    Ok(())
}

/// An error reply with the prefix `ERR`.
fn error(text: impl AsRef<str>) -> CmdError {
    CmdError::text(format!("ERR {}", text.as_ref()))
}

/// Looks up the watched primary whose name is the first argument of a SENTINEL subcommand.
fn named<'w>(monitor: &'w Monitor, call: &Call<'_>) -> Result<&'w WatchedPrimary, CmdError> {
    let found = monitor.by_name(call.args.get(2));
    found.ok_or(CmdError::fixed("ERR No such master with that name"))
}
