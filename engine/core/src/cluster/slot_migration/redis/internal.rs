//! The internal connections of Redis, on which a target that runs Redis asks this node for slots.
//!
//! Invariant: such a connection runs no command. Its input is read here, and can only begin and acknowledge an export.
//! Invariant: the secret alone admits no client, because any host that reaches the bus can choose it (decision 0031).

use super::target::{on_ack, on_snapshot_connection};
use crate::client::SessionFlags;
use crate::cluster::commands::{check_export, slot_pairs};
use crate::cluster::slot_migration::export::Exports;
use crate::cluster::slot_migration::handover::OTHER_MODE;
use crate::cluster::slot_migration::state::{Dialect, Job, Operation};
use crate::ctx::{Caller as _, ServerCtx};
use crate::server_state::ServerState;
use dovetail_base::number::parse_u64;
use dovetail_base::{ConnId, Endpoint};
use dovetail_cluster::{NodeId, SlotSet};
use dovetail_command::options::is;
use dovetail_command::{CmdError, refuse};
use dovetail_resp::{Value, ValueReader};
use std::collections::BTreeMap;

/// The user in `AUTH`. No ACL user has a name with a space.
pub(crate) const INTERNAL_USER: &[u8] = b"internal connection";
/// The maximum length of a message, in bytes. It is enough for a `SYNC` that names each slot as a range.
const MESSAGE_BYTES_MAX: usize = 1 << 20;

const UNEXPECTED: CmdError =
    CmdError::fixed("ERR An internal connection can only ask this node for slots");

/// Makes the client an internal connection. Returns false if no node has announced `secret`.
///
/// # Errors
/// When the client may not become one, whatever it knows.
pub(crate) fn log_in_internal(ctx: &mut ServerCtx<'_>, secret: &[u8]) -> Result<bool, CmdError> {
    if ctx.server.cluster.is_none() || ctx.session().has(SessionFlags::EXECUTING) {
        return Ok(false);
    }

    let peer = ctx.session().socket_info().peer.clone();
    if !is_trusted(ctx, &peer, b"cluster|migrateslots") {
        return refuse(
            "WRONGPASS the internal secret is accepted only from cluster-trusted-networks",
        );
    }

    let is_right = ctx
        .server
        .cluster
        .as_deref()
        .is_some_and(|bus| bus.is_secret(secret));
    if is_right {
        let flags = SessionFlags::SLOT_PEER | SessionFlags::INTERNAL | SessionFlags::NO_EVICT;
        ctx.session().set_flags(flags);
        ctx.server.clients.update_memory(ctx.conn);
    }
    Ok(is_right)
}

/// Whether the bus admits only nodes with certificates, the operator trusts the address of `peer`, or any client could do the same
/// with the command `equivalent`.
pub(super) fn is_trusted(ctx: &ServerCtx<'_>, peer: &Endpoint, equivalent: &[u8]) -> bool {
    let ip = match peer {
        Endpoint::Ip(address) => Some(address.ip().to_canonical()),
        Endpoint::Unix(_) => None,
    };

    let default_user = ctx.acl.default_user();
    let equivalent = ctx.commands.find_full(equivalent);
    let is_open = !default_user.needs_login()
        && equivalent.is_some_and(|command| default_user.may_run(command))
        && ctx.config.replication.masterauth.expose().is_empty();
    is_open || ctx.config.tls.tls_cluster || ip.is_some_and(|ip| ctx.config.cluster.trusts(ip))
}

#[derive(Debug)]
struct Connection {
    reader: ValueReader,
    /// The node that it has named with `CONF NODE-ID`.
    node: Option<NodeId>,
}

/// The internal connections that have sent something since their login.
#[derive(Debug, Default)]
pub(crate) struct InternalConnections(BTreeMap<ConnId, Connection>);

impl InternalConnections {
    pub(in crate::cluster) fn forget(&mut self, conn: ConnId) {
        self.0.remove(&conn);
    }

    /// Answers the messages in `bytes`. Closes the connection after an error.
    pub(in crate::cluster) fn on_received(
        &mut self,
        server: &mut ServerState,
        exports: &mut Exports,
        conn: ConnId,
        bytes: &[u8],
    ) {
        let connection = self.0.entry(conn).or_insert_with(|| Connection {
            reader: ValueReader::new(MESSAGE_BYTES_MAX),
            node: None,
        });
        connection.reader.push(bytes);

        let error = loop {
            let reply = match connection.reader.pull() {
                Ok(None) => return,
                Ok(Some(Value::Array(message))) => {
                    answer(server, exports, conn, &mut connection.node, &message)
                }
                _ => Err(UNEXPECTED),
            };
            match reply {
                Ok(reply) => server.append_output(conn, reply.as_bytes()),
                Err(error) => break error,
            }
        };

        server.append_output(conn, format!("-{error}\r\n").as_bytes());
        server.clients.close_after_reply(conn);
    }
}

/// Handles one `CLUSTER SYNCSLOTS` message, and returns its reply. `node` is the ID that the
/// connection has given with `CONF NODE-ID`.
fn answer(
    server: &mut ServerState,
    exports: &mut Exports,
    conn: ConnId,
    node: &mut Option<NodeId>,
    message: &[Value],
) -> Result<&'static str, CmdError> {
    let args = message.iter().map(|arg| match arg {
        Value::Bulk(arg) => Some(arg.as_slice()),
        _ => None,
    });
    let args: Vec<&[u8]> = args.collect::<Option<_>>().ok_or(UNEXPECTED)?;
    let (step, rest) = match args.as_slice() {
        [name, sub, step, rest @ ..] if is(name, "cluster") && is(sub, "syncslots") => {
            (*step, rest)
        }
        _ => return Err(UNEXPECTED),
    };

    let id = |arg: &[u8]| NodeId::parse(arg).ok_or(CmdError::Syntax);
    match rest {
        [option, value] if is(step, "conf") && is(option, "node-id") => {
            *node = Some(id(value)?);
            Ok("+OK\r\n")
        }
        [name, ranges @ ..] if is(step, "sync") && !ranges.is_empty() => {
            let slots = slot_pairs(ranges.iter().copied())?;
            begin_export(
                server,
                conn,
                id(name)?,
                node.take().ok_or(UNEXPECTED)?,
                slots,
            )?;
            Ok("+RDBCHANNELSYNCSLOTS\r\n")
        }
        [name] if is(step, "rdbchannel") => {
            let name = id(name)?;
            let is_main = server
                .migrations
                .running()
                .any(|job| job.conn == Some(conn));
            let export = exports
                .all
                .iter_mut()
                .find(|export| export.name == name && !is_main);
            if !export.is_some_and(|export| on_snapshot_connection(export, conn)) {
                return refuse("ERR No slot migration waits for this connection");
            }
            Ok("+SLOTSSNAPSHOT\r\n")
        }
        [_state, executed] if is(step, "ack") => {
            let executed = parse_u64(executed).ok_or(CmdError::Syntax)?;
            for export in &mut exports.all {
                on_ack(server, export, conn, executed);
            }
            Ok("")
        }
        _ => Err(UNEXPECTED),
    }
}

/// Adds the job that `SYNC` asks for, if this node can give `slots` to `target`.
fn begin_export(
    server: &mut ServerState,
    conn: ConnId,
    name: NodeId,
    target: NodeId,
    slots: SlotSet,
) -> Result<(), CmdError> {
    if server.replication.is_linearizable() {
        return Err(CmdError::text(format!("ERR {OTHER_MODE}")));
    }
    let Some(bus) = server.cluster.as_deref().filter(|_| !server.is_loading()) else {
        return refuse("LOADING The source is loading its dataset");
    };
    let view = bus.view();
    let is_primary = view
        .nodes
        .iter()
        .any(|node| node.id == target && node.primary.is_none());
    if !is_primary || bus.secret_of(target).is_none() {
        return refuse("ERR The source does not know the target as a primary that runs Redis");
    }
    check_export(&view, &server.migrations, &slots)?;

    // Redis tries a failed migration again under the same name.
    match server.migrations.find(name) {
        Some(job) if !job.stage.is_over() => {
            return refuse("ERR This migration is running already");
        }
        // Redis shows this error in CLUSTER MIGRATION STATUS.
        Some(job) if job.is_given_up => {
            let advice = "Use CLUSTER MIGRATION CANCEL on the target";
            let text = format!("ERR The source has given up: {}. {advice}", job.message);
            return Err(CmdError::text(text));
        }
        _ => {}
    }

    let mut others = server.keyspace.iter().skip(1).filter(|db| !db.is_empty());
    if others.any(|db| slots.iter().any(|slot| db.count_in_slot(slot) > 0)) {
        return refuse("ERR The slots have keys outside of database 0, which Redis cannot store");
    }

    let nodes = [view.me().id, target];
    let mut job = Job::new(name, Operation::Export, slots, nodes, server.now.unix_ms());
    job.dialect = Dialect::Redis;
    job.conn = Some(conn);
    let most = server.config.cluster.cluster_slot_migration_log_max_len;
    server.migrations.add(job, most);
    Ok(())
}
