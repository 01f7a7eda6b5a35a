//! `quorum-discovery-port`, on which a member of a shard passes for a sentinel.
//!
//! Some clients refuse a discovery address unless INFO, HELLO or ROLE call it a sentinel. The ordinary port cannot say
//! that, because the same clients also check their connections to the primary. Those three commands look at
//! [`SessionFlags::DISCOVERY`](super::SessionFlags::DISCOVERY), and this module keeps all other use away from the port.

use crate::ctx::ServerCtx;
use crate::replication::knows_primary;
use dovetail_base::Endpoint;
use dovetail_command::{CmdError, CommandId, Group, Outcome};
use dovetail_config::Config;

/// What client libraries send to a sentinel, apart from SENTINEL.
const COMMANDS: &str = "auth hello ping quit info role subscribe unsubscribe psubscribe punsubscribe client|id \
    client|getname client|setname client|setinfo";

/// Whether a connection with the address `local` has arrived on the discovery port.
pub(super) fn is_discovery_port(config: &Config, local: &Endpoint) -> bool {
    let port = config.replication.quorum_discovery_port;
    port != 0 && matches!(local, Endpoint::Ip(address) if address.port() == port)
}

/// Checks a command that has arrived on the discovery port.
///
/// # Errors
/// If a client does not need it to find the primary.
pub(crate) fn check_discovery_command(ctx: &ServerCtx<'_>, command: CommandId) -> Outcome {
    let row = ctx.commands.row(command);
    let mut offered = COMMANDS.split(' ');
    if row.spec.group == Group::Sentinel || offered.any(|name| *name == *row.full_name) {
        return Ok(());
    }

    // Libraries that probe for optional commands recognize the first words.
    Err(CmdError::fixed(
        "ERR unknown command on quorum-discovery-port. Ask SENTINEL GET-MASTER-ADDR-BY-NAME for the primary",
    ))
}

/// Whether to close the connection instead of running `command`, so that the client asks another member.
///
/// Lettuce does that only if its handshake fails. No error would do: redis-py gives up after all but LOADING, and after that one,
/// Redisson repeats its handshake for ever.
pub(crate) fn ends_handshake(ctx: &ServerCtx<'_>, command: CommandId) -> bool {
    let is_hello = ctx.commands.row(command).spec.name == "hello";
    is_hello && !knows_primary(ctx.server.replication, ctx.now.monotonic)
}
