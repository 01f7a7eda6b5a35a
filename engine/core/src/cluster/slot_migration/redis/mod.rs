//! The dialect of Redis 8.4 and later. `import` and `export` do the work as with any node; this folder has the connections.
//!
//! The target opens two connections to the source, and logs in on each with the internal secret from the bus. The messages
//! are `CLUSTER SYNCSLOTS` with these subcommands.
//!
//! | connection | from | what | afterwards |
//! | --- | --- | --- | --- |
//! | main | target | `CONF NODE-ID`, then `SYNC` with the name and the slots | `+OK`, `+RDBCHANNELSYNCSLOTS` |
//! | snapshot | target | `RDBCHANNEL` with the name | `+SLOTSSNAPSHOT` |
//! | snapshot | source | the keys as commands, `SNAPSHOT-EOF` | the connection is closed |
//! | main | source | the changes after the snapshot | the target executes them after `SNAPSHOT-EOF` |
//! | main | target | `ACK`: how many bytes of changes it has executed | the source holds back writes to these slots |
//! | main | source | the last changes, `STREAM-EOF` | the target owns the slots, and tells all nodes |
//!
//! A node gives up by closing the connections. A target that runs Redis then tries again each second, under the same name.

mod inspection;
pub(crate) mod internal;
pub(super) mod source;
pub(super) mod target;

use crate::server_state::ServerState;
use dovetail_aof::write::command;
use dovetail_cluster::NodeId;

/// Writes the `AUTH` for `node`. It gets only the secret that it has announced itself.
fn write_internal_login(
    out: &mut Vec<u8>,
    server: &ServerState,
    node: NodeId,
) -> Result<(), String> {
    let secret = server
        .cluster
        .as_deref()
        .and_then(|bus| bus.secret_of(node));
    let secret = secret.ok_or("the other node does not run Redis 8 any more")?;
    command(out, [b"AUTH", internal::INTERNAL_USER, secret.expose()]);
    Ok(())
}
