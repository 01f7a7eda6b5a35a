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

use dovetail_config::Locality;
use dovetail_context::spec::Handler;
use dovetail_context::{Ctx, Flags, Group, Spec};

/// The row of a command of this family. Its cost is O(1) unless [`Spec::cost()`] sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: Handler,
) -> Spec {
    let spec = Spec::new(name, arity, run).flags(flags);
    spec.of(Group::Server, since, "O(1)")
}

/// Classifies the client's connection as local or remote, for directives such as `enable-debug-command`.
fn locality(ctx: &mut Ctx<'_>) -> Locality {
    match ctx.session().is_local() {
        true => Locality::Local,
        false => Locality::Remote,
    }
}
