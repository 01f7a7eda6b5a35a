//! Commands on the server as a whole: configuration, statistics, saving, flushing, shutdown.
//!
//! Not here: connections (`client`), keys (`keys`).

pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod debug;
mod digest;
pub(crate) mod flush;
pub(crate) mod hotkeys;
pub(crate) mod info;
pub(crate) mod latency;
pub(crate) mod lolwut;
pub(crate) mod memory;
pub(crate) mod misc;
pub(crate) mod saving;
pub(crate) mod shutdown;
pub(crate) mod slowlog;
pub(crate) mod status;

use dovetail_config::{Locality, Permission};
use dovetail_context::{CmdError, Ctx, Outcome};

/// Classifies the client's connection as local or remote, for directives such as `enable-debug-command`.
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
