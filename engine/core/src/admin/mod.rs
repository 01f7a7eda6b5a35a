//! Administrative commands on the server as a whole: CONFIG, INFO, DEBUG, COMMAND, FLUSHALL and others.
//!
//! Not here: connections (`client`), saving (`persistence`), SHUTDOWN (`shutdown`).

pub(crate) mod command;
pub(crate) mod config;
pub(crate) mod debug;
pub(crate) mod digest;
pub(crate) mod flush;
pub(crate) mod info;
pub(crate) mod lolwut;
pub(crate) mod misc;

pub(crate) use info::{
    InfoFields, Metric, MetricKind, Sample, SampleValue, View, counter, gauge, human, ratio,
    samples,
};

use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, server_spec};
use dovetail_command::{Flags, Group};
use dovetail_config::Locality;

/// The row of a command of this family. Its cost is O(1) unless `Spec::cost` sets another.
pub(crate) const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: ServerHandler,
) -> ServerSpec {
    let spec = server_spec(name, arity, run).flags(flags);
    spec.of(Group::Server, since, "O(1)")
}

/// Classifies the client's connection as local or remote, for directives such as `enable-debug-command`.
pub(crate) fn locality(ctx: &mut ServerCtx<'_>) -> Locality {
    if ctx.session().is_local() {
        Locality::Local
    } else {
        Locality::Remote
    }
}

/// Whether the client is on another machine, and acts as a user without a password.
pub fn is_stranger(ctx: &mut ServerCtx<'_>) -> bool {
    let session = ctx.session();
    !session.is_local() && session.user().is_some_and(|user| !user.needs_login())
}

/// Whether the client has logged in as a user who has a password.
pub fn has_given_password(ctx: &mut ServerCtx<'_>) -> bool {
    ctx.session().user().is_some_and(|user| user.needs_login())
}

/// The row of a command of the group `generic`.
pub(crate) const fn generic_row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: ServerHandler,
) -> ServerSpec {
    row(name, arity, since, flags, run).of(Group::Generic, since, "O(1)")
}
