//! The commands that a sentinel serves. This module has the handlers that differ from an ordinary server's.

mod alter;
mod describe;
mod query;
mod server;
mod table;

pub(crate) use table::FAMILIES;
pub use table::catalog;

use crate::engine_host::SharedWatcher;
use crate::watch::Watch;
use crate::watcher::Watcher;
use dovetail_command::{CmdError, Outcome};
use dovetail_core::ServerCtx;
use dovetail_resp::{Args, Reply};
use dovetail_seam::host::Host;
use std::cell::RefMut;

/// A request of a client, and the buffer for its reply.
#[derive(Debug)]
struct Call<'a> {
    args: Args<'a>,
    reply: Reply<'a>,
}

/// Borrows the sentinel's `Watcher` from the engine's host. The host cannot be used until the borrow ends.
fn watcher_of(host: &dyn Host) -> RefMut<'_, Watcher> {
    let watcher = host
        .sentinel()
        .and_then(|any| any.downcast_ref::<SharedWatcher>());
    watcher
        .expect("only a sentinel has these commands")
        .borrow_mut()
}

/// Runs a handler that needs nothing but the watcher.
fn serve(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
    run: fn(&mut Watcher, &mut Call<'_>) -> Outcome,
) -> Outcome {
    let reply = Reply {
        buf: ctx.reply.buf,
        protocol: ctx.reply.protocol,
    };
    run(&mut watcher_of(ctx.host), &mut Call { args: *args, reply })
}

/// An error reply with the prefix `ERR`.
fn error(text: impl AsRef<str>) -> CmdError {
    CmdError::text(format!("ERR {}", text.as_ref()))
}

/// Looks up the watched primary whose name is the first argument of a SENTINEL subcommand.
fn named<'w>(watcher: &'w Watcher, call: &Call<'_>) -> Result<&'w Watch, CmdError> {
    let found = watcher.by_name(call.args.get(2));
    found.ok_or(CmdError::fixed("ERR No such master with that name"))
}
