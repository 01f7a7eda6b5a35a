//! Commands on the server as a whole: configuration, statistics, saving, flushing, shutdown.
//!
//! Not here: connections (`client`), keys (`keys`).

pub mod command;
pub mod config;
pub mod debug;
mod digest;
pub mod flush;
pub mod hotkeys;
pub mod info;
pub mod latency;
pub mod lolwut;
pub mod memory;
pub mod misc;
pub mod saving;
pub mod shutdown;
pub mod slowlog;
pub mod status;

use dovetail_config::{Locality, Permission};
use dovetail_context::command::{CmdError, Ctx, Flags, Outcome};
use dovetail_resp::Args;

/// The flags of commands that run in any state of the server.
const ALWAYS: Flags = Flags::LOADING.union(Flags::STALE);
/// The flags of commands for operators; scripts cannot call them.
const ADMIN: Flags = Flags::ADMIN
    .union(Flags::NOSCRIPT)
    .union(Flags::LOADING)
    .union(Flags::STALE);

/// The handler of a container command that was called without a subcommand.
fn missing_subcommand(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    Err(CmdError::Arity(ctx.command_name().into()))
}

/// Whether the client is connected locally or remotely.
fn locality(ctx: &mut Ctx<'_>) -> Locality {
    if ctx.session().is_local() {
        Locality::Local
    } else {
        Locality::Remote
    }
}

/// Returns an error unless `permission`, the value of `directive`, allows the client to run the command
/// `name`.
fn check_permission(
    ctx: &mut Ctx<'_>,
    permission: Permission,
    name: &str,
    directive: &str,
) -> Outcome {
    if permission.allows(locality(ctx)) {
        return Ok(());
    }
    Err(CmdError::text(format!(
        "ERR {name} command not allowed. If the {directive} option is set to \"local\", you can \
         run it from a local connection, otherwise you need to set this option in the \
         configuration file, and then restart the server."
    )))
}
