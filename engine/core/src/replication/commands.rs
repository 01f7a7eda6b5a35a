//! REPLICAOF, ROLE, and the commands that replicas and primaries send to each other, such as PSYNC and REPLCONF.

use super::info::awaited_primary;
use super::primary::failover::FailoverPhase;
use super::primary::replicas::{Replica, SnapshotParts, Stage};
use super::primary::{failover, restart};
use super::quorum;
use super::replica::handshake::COMPLETE;
use super::replica::lost_data::{confirms_writes, may_give_data_back};
use super::replica::primary_state::{PrimaryConn, Upstream};
use super::roles::{self, Relation, Target};
use super::stream::history::ReplicationId;
use super::trust::{DataLossPolicy, Offer};
use crate::client::{SessionFlags, WritePause, pause_writes};
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, server_spec};
use bytes::Bytes;
use dovetail_base::Micros;
use dovetail_base::number::parse_u64;
use dovetail_command::options::{integer, is};
use dovetail_command::rows::{ADMIN, CLIENTS_ONLY};
use dovetail_command::spec::{Categories, Traits};
use dovetail_command::{CmdError, Flags, Group, Outcome, refuse};
use dovetail_config::Text;
use dovetail_resp::{Args, split_args};
use dovetail_seam::log_event::{self, LogLevel};
use dovetail_seam::machine::Action;
use dovetail_seam::poller::Share;
use dovetail_seam::replication::LINK_HOST;

/// The row of a command of this family. Its cost is O(1) unless `Spec::cost` sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: ServerHandler,
) -> ServerSpec {
    let spec = server_spec(name, arity, run).flags(flags);
    spec.of(Group::Server, since, "O(1)")
}

const OPERATORS: Flags = Flags::ADMIN
    .union(Flags::NOSCRIPT)
    .union(Flags::STALE)
    .union(Flags::NO_ASYNC_LOADING);
const REPLICAS: Flags = Flags::ADMIN
    .union(Flags::NOSCRIPT)
    .union(Flags::NO_MULTI)
    .union(Flags::NO_ASYNC_LOADING);

pub(crate) const SPECS: &[ServerSpec] = &[
    row("replicaof", 3, "5.0.0", OPERATORS, replicaof)
        .traits(Traits::LEAVES_PRIMARY)
        .doc(
            "<host port | NO ONE>",
            "Makes this server a replica of another, or a primary.",
        ),
    row("slaveof", 3, "1.0.0", OPERATORS, replicaof)
        .traits(Traits::LEAVES_PRIMARY)
        .deprecated("5.0.0", "`REPLICAOF`")
        .doc(
            "<host port | NO ONE>",
            "Makes this server a replica of another, or a primary.",
        ),
    server_spec("failover", -1, failover::failover)
        .traits(Traits::LEAVES_PRIMARY)
        .of(Group::Server, "6.2.0", "O(1)")
        .flags(Flags::ADMIN.union(Flags::NOSCRIPT).union(Flags::STALE))
        .doc(
            "[TO host port [FORCE]] [ABORT] [TIMEOUT milliseconds]",
            "Promotes a replica to primary, and makes this server its replica.",
        ),
    row("role", 1, "2.8.12", CLIENTS_ONLY.union(Flags::FAST), role)
        .categories(Categories::ADMIN.union(Categories::DANGEROUS))
        .doc("", "Returns the role of the server in replication."),
    server_spec("replconf", -1, replconf)
        .of(Group::Server, "3.0.0", "O(1)")
        .flags(ADMIN.union(Flags::ALLOW_BUSY))
        .doc(
            "",
            "Exchanges settings and offsets between replicas and primaries.",
        ),
    row("psync", -3, "2.8.0", REPLICAS, psync)
        .traits(Traits::LEAVES_PRIMARY)
        .doc(
            "replicationid offset",
            "Starts replication from an offset, or with a full resync.",
        ),
    row("sync", 1, "1.0.0", REPLICAS, |ctx, _| {
        start_sync(ctx, Stage::SyncRequested)
    })
    .doc("", "Starts replication with a full resync."),
];

/// `REPLICAOF host port | NO ONE`: makes this server a replica of that address, or a primary.
fn replicaof(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.server.cluster.is_some() {
        return refuse("ERR REPLICAOF not allowed in cluster mode.");
    }
    quorum::check_role_change(ctx)?;
    if ctx.config.has_members() {
        return refuse(
            "ERR REPLICAOF not allowed with quorum-members. Use FAILOVER to move the primary.",
        );
    }

    let host = args.get(1);
    let port = args.get(2);
    let client = ctx.session().peer_text();
    if ctx.server.replication.failover() != FailoverPhase::None {
        return refuse("ERR REPLICAOF not allowed while failing over.");
    }

    if is(host, "no") && is(port, "one") {
        if ctx.server.replication.is_replica() {
            let line = format!("MASTER MODE enabled (user request from '{client}')");
            ctx.host.log(log_event::ROLE_CHANGED, &line);
        }
        roles::change_in_command(ctx, Target::Primary);
        ctx.reply.ok();
        return Ok(());
    }

    if ctx.session().has(SessionFlags::REPLICA) {
        return refuse("ERR Command is not valid when client is a replica.");
    }
    let number = parse_u64(port).and_then(|port| u16::try_from(port).ok());
    let port = number.ok_or("ERR Invalid master port")?;
    if host == LINK_HOST.as_bytes() {
        let link = ctx.server.replication.link.as_mut();
        if link.and_then(|open| open.link.upstream()).is_none() {
            return refuse(
                "ERR This server has no replication link that it can follow. See the directive replication-log.",
            );
        }
    }

    let keeps_data = confirms_writes(ctx.server.replication);
    // A nominee (a primary that awaits its majority) follows a replica only to copy its data. For
    // it, the same address is a real change of role.
    if !ctx.server.replication.is_copying_as_nominee()
        && let Some(primary) = ctx.server.replication.primary_mut()
        && primary.port == port
        && primary.host.as_bytes().eq_ignore_ascii_case(host)
    {
        retry_same_primary(primary, keeps_data, ctx.now.monotonic)?;
        ctx.reply.simple("OK Already connected to specified master");
        return Ok(());
    }

    let name = String::from_utf8_lossy(host);
    let line = format!("REPLICAOF {name}:{port} enabled (user request from '{client}')");
    ctx.host.log(log_event::ROLE_CHANGED, &line);
    // The policy says how much of its own data this server may lose by following the new primary.
    let is_from_sentinel = ctx.session().is_sentinel();
    let data_loss_policy = if is_from_sentinel {
        DataLossPolicy::LastWrites
    } else {
        DataLossPolicy::Everything
    };
    ctx.config.supplied_primary = is_from_sentinel.then(|| Text::from(host));
    let address = (Text::from(host), port);
    let target = Target::Replica(address, data_loss_policy, Relation::Unknown);
    roles::change_in_command(ctx, target);
    ctx.reply.ok();
    Ok(())
}

/// Handles a REPLICAOF that names the current `primary`. Fails if this replica refuses to follow it, and
/// `keeps_data` until an operator decides.
fn retry_same_primary(primary: &mut Upstream, keeps_data: bool, now: Micros) -> Outcome {
    if keeps_data && let Some(reason) = &primary.refusal {
        return Err(CmdError::text(format!(
            "ERR The master has lost data: {reason}. This replica keeps its own. To follow the master in spite of that, \
             send REPLICAOF NO ONE first"
        )));
    }
    if let PrimaryConn::Down(next_attempt) = &mut primary.conn {
        // Reconnect now: after several failures, the next attempt could be far in the future.
        *next_attempt = now;
    }
    Ok(())
}

/// `ROLE`: a replica replies with its primary, the state of the connection and its offset. A
/// primary replies with its offset, and the address and acknowledged offset of each replica.
fn role(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    if ctx.session().has(SessionFlags::DISCOVERY) {
        let name = ctx.config.replication.quorum_name.as_bytes();
        ctx.reply.array(2);
        ctx.reply.bulk(b"sentinel");
        ctx.reply.array(1);
        ctx.reply.bulk(name);
        return Ok(());
    }
    if let Some((host, port)) = awaited_primary(ctx) {
        ctx.reply.array(5);
        ctx.reply.bulk(b"slave");
        ctx.reply.bulk(host.as_bytes());
        ctx.reply.integer(i64::from(port));
        ctx.reply.bulk(b"connect");
        ctx.reply.integer(-1);
        return Ok(());
    }

    let offset = ctx.server.replication.backlog.end();
    if let Some(primary) = ctx.server.replication.primary() {
        let has_data = matches!(primary.conn, PrimaryConn::Online(..));
        ctx.reply.array(5);
        ctx.reply.bulk(b"slave");
        ctx.reply.bulk(primary.host.as_bytes());
        ctx.reply.integer(i64::from(primary.port));
        ctx.reply.bulk(primary.conn.name().as_bytes());
        let offset = i64::try_from(offset).unwrap_or(i64::MAX);
        ctx.reply.integer(if has_data { offset } else { -1 });
        return Ok(());
    }

    let describe = |replica: &Replica| {
        let port = replica.port.to_string();
        let offset = replica.acked_offset.to_string();
        Some([
            roles::replica_address(replica, ctx.server.clients)?,
            port,
            offset,
        ])
    };
    let online: Vec<_> = ctx
        .server
        .replication
        .replicas
        .servers()
        .filter(|replica| matches!(replica.stage, Stage::Loading | Stage::Online))
        .filter_map(describe)
        .collect();

    ctx.reply.array(3);
    ctx.reply.bulk(b"master");
    ctx.reply.unsigned(offset);
    ctx.reply.array(online.len());
    for replica in online {
        ctx.reply.bulks(replica);
    }
    Ok(())
}

/// `REPLCONF option value [option value ...]`: a replica describes itself, or acknowledges an
/// offset. Replies OK, but nothing to ACK and GETACK.
fn replconf(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len().is_multiple_of(2) {
        return Err(CmdError::Syntax);
    }

    let argv: Vec<&[u8]> = args.iter_from(1).collect();
    let conn = ctx.conn;
    let now = ctx.now.monotonic;
    for pair in argv.chunks(2) {
        let option = pair[0];
        let value = pair[1];
        if is(option, "ack") {
            acknowledge(ctx, &argv);
            return Ok(());
        }
        if is(option, "restate") {
            return quorum::repair::on_restate_request(ctx, &argv);
        }
        if is(option, "getack") {
            // Ignore GETACK here: only a primary sends it, and the primary's commands do not reach this handler.
            return Ok(());
        }
        if is(option, "heartbeat") {
            return quorum::on_heartbeat(ctx, value);
        }
        if is(option, "quorum") && ctx.server.replication.is_linearizable() {
            return take_report(ctx, &argv);
        }

        let row = ctx.server.replication.replicas.get_or_insert(conn, now);
        if is(option, "listening-port") {
            row.port = u16::try_from(integer(value)?).unwrap_or(0);
        } else if is(option, "ip-address") {
            if value.len() > ADDRESS_BYTES_MAX {
                let len = value.len();
                return Err(CmdError::text(format!(
                    "ERR REPLCONF ip-address provided by replica instance is too long: {len} bytes"
                )));
            }
            // INFO shows the address among other fields, and Sentinel believes all of them.
            let fits = |byte: &u8| byte.is_ascii_graphic() && !b",=".contains(byte);
            if !value.iter().all(fits) {
                return Err(CmdError::fixed(
                    "ERR REPLCONF ip-address must be an IP address or a host name",
                ));
            }
            row.address = Bytes::copy_from_slice(value);
        } else if is(option, "capa") {
            row.add_capability(value);
        } else if is(option, "keeps-data") {
            return take_offer(ctx, value);
        } else if is(option, "rdb-only") {
            row.wants_snapshot_only = integer(value)? != 0;
        } else if is(option, "rdb-no-compress") {
            row.skips_compression = integer(value)? != 0;
        } else if is(option, "rdb-no-checksum") {
            row.skips_checksum = integer(value)? != 0;
        } else if is(option, "rdb-filter-only") {
            row.parts = snapshot_parts(value)?;
        } else if is(option, "version") {
            let mut numbers = value.split(|byte| *byte == b'.').map_while(parse_u64);
            let (major, minor) = (numbers.next(), numbers.next());
            row.version = major.map(|major| (major, minor.unwrap_or(0)));
        } else {
            let text = "ERR Unrecognized REPLCONF option: ";
            return Err(CmdError::quoting(text, option, ""));
        }
    }

    ctx.reply.ok();
    Ok(())
}

/// Parses the value of REPLCONF `rdb-filter-only`, which limits the contents of the snapshot. Only `functions` is
/// valid.
fn snapshot_parts(names: &[u8]) -> Result<SnapshotParts, CmdError> {
    let names = split_args::split(names).map_err(|_| "ERR Missing rdb-filter-only values")?;
    if let Some(name) = names.iter().find(|name| !is(name, "functions")) {
        let text = "ERR Unsupported rdb-filter-only option: ";
        return Err(CmdError::quoting(text, name, ""));
    }
    let functions = !names.is_empty();
    let keys = false;
    Ok(SnapshotParts { functions, keys })
}

/// Handles `REPLCONF keeps-data replicationid:offset`.
///
/// With it, a replica offers data that this server has lost in a restart.
fn take_offer(ctx: &mut ServerCtx<'_>, position: &[u8]) -> Outcome {
    let mut parts = position.splitn(2, |byte| *byte == b':');
    let id = parts.next().and_then(ReplicationId::parse);
    let offset = parts.next().and_then(parse_u64);
    let (id, offset) = id.zip(offset).ok_or(CmdError::Syntax)?;

    // This server's AOF may be an old backup. A replication log can tell, because it compares exact positions. Without
    // a log, the position is exact only after a clean shutdown: no replica can be ahead then, not even by an unacknowledged write.
    let replication = &ctx.server.replication;
    let leading = replication.role.leading();
    let is_exact = replication.history.previous.is_some()
        && leading.is_some_and(|leading| !leading.has_crashed)
        && replication.ancestors.can_judge(id)
        && !replication.has_confirming_link()
        && !replication.is_linearizable();
    if leading.is_some_and(|leading| leading.is_complete) && !ctx.conn.is_link() && !is_exact {
        ctx.reply.simple(&COMPLETE[1..]);
        return Ok(());
    }
    if !ctx.may_run("replicaof") {
        return refuse("NOPERM Only a user who may run REPLICAOF can give data back");
    }

    let conn = ctx.conn;
    let now = ctx.now.monotonic;
    let row = ctx.server.replication.replicas.get_or_insert(conn, now);
    let address = roles::replica_address(row, ctx.server.clients);
    let port = row.port;
    let is_listed = |host: &String| ctx.server.replication.is_listed(host, port);
    if ctx.config.has_members() && !conn.is_link() && !address.as_ref().is_some_and(is_listed) {
        return refuse("ERR Only a server in quorum-members can give data back");
    }

    // The replica repeats its offer while this server copies the data, from it or from another one.
    if ctx.server.replication.is_copying_lost_data() && !conn.is_link() {
        ctx.reply.ok();
        return Ok(());
    }

    restart::end_recovery_after_write(ctx);
    restart::reopen_check_if_empty(ctx);
    let check = ctx.server.replication.restart_check_mut();
    let Some((check, address)) = check.zip(address.as_ref()) else {
        return refuse("ERR This server takes no data back, or has already served clients");
    };

    let host = Text::from(address.as_str());
    let offer = Offer {
        id,
        offset,
        host,
        port,
    };
    check.add_offer(now, offer);
    // The next request of this iteration may be a write.
    pause_writes(ctx, WritePause::RestartCheck);
    ctx.reply.ok();
    Ok(())
}

const ADDRESS_BYTES_MAX: usize = 255;

/// The value of the option `name` among the pairs of REPLCONF.
fn value_of<'a>(argv: &[&'a [u8]], name: &str) -> Option<&'a [u8]> {
    let pair = argv.chunks(2).find(|pair| is(pair[0], name));
    pair.map(|pair| pair[1])
}

/// Handles `REPLCONF quorum report [node id] [run name] [failover replicationid]`. The last option is like that of PSYNC.
fn take_report(ctx: &mut ServerCtx<'_>, argv: &[&[u8]]) -> Outcome {
    quorum::check_member_login(ctx)?;
    if let Some(id) = value_of(argv, "failover") {
        let is_busy = ctx.server.is_unit_suspended() || ctx.server.persistence.is_loading();
        if is_busy || ctx.server.cluster.is_some() || !ctx.may_block() {
            return refuse("ERR This server cannot take over now");
        }
        accept_failover(ctx, ReplicationId::parse(id))?;
    }
    let report = value_of(argv, "quorum").unwrap_or_default();
    let run = value_of(argv, "run").and_then(parse_u64);
    quorum::on_report(ctx, report, value_of(argv, "node"), run)
}

/// Handles `REPLCONF ACK offset [FACK offset] [VOTE offset] [RECEIVED offset]`, with which a replica reports its replication offset.
fn acknowledge(ctx: &mut ServerCtx<'_>, argv: &[&[u8]]) {
    let value = |name| value_of(argv, name).and_then(parse_u64);
    if let Some(offset) = value("ack") {
        let conn = ctx.conn;
        let now = ctx.now.monotonic;
        let vote = value("vote");
        let replication = &mut *ctx.server.replication;
        replication.note_progress(conn, now, [value("received"), Some(offset), vote]);
        replication.acknowledge(conn, now, offset, value("fack"), vote);
        ctx.server.replication.update_restriction(now, ctx.config);
    }
}

/// Replies: CONTINUE or FULLRESYNC, followed by the data; the executor sends this at the end of the
/// iteration.
fn psync(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let next = integer(args.get(2)).inspect_err(|_| {
        let replica = replica_name(ctx);
        let line = format!("{replica} asks for synchronization but with a wrong offset");
        ctx.host.log(log_event::REPLICA_REFUSED, &line);
    })?;
    let offset = u64::try_from(next.saturating_sub(1)).ok();
    let id = ReplicationId::parse(args.get(1));
    if args.try_get(3).is_some_and(|word| is(word, "failover")) {
        if ctx.server.replication.is_linearizable() {
            quorum::check_member_login(ctx)?;
        }
        accept_failover(ctx, id)?;
    }
    start_sync(ctx, Stage::PsyncRequested(id.zip(offset)))
}

/// Handles PSYNC FAILOVER: the current primary asks this server to take over.
fn accept_failover(ctx: &mut ServerCtx<'_>, id: Option<ReplicationId>) -> Outcome {
    let client = ctx.session().peer_text();
    let id_text = id.map_or_else(|| "?".to_owned(), |id| id.to_string());
    let line = format!("Failover request received for replid {id_text}.");
    ctx.host
        .log(log_event::FAILOVER_REQUESTED.at(LogLevel::Warning), &line);

    if id != Some(ctx.server.replication.history.id) {
        return refuse("ERR PSYNC FAILOVER replid must match my replid.");
    }
    if ctx.server.replication.failover() != FailoverPhase::None {
        return refuse("ERR PSYNC FAILOVER not allowed while failing over.");
    }

    let line = format!("MASTER MODE enabled (failover request from '{client}')");
    ctx.host.log(log_event::ROLE_CHANGED, &line);
    roles::change_in_command(ctx, Target::Primary);
    ctx.server
        .replication
        .claim_election(ctx.now.monotonic, ctx.config);
    Ok(())
}

/// The error for a replica that connects while this server, itself a replica, has no connection to its
/// primary.
const PRIMARY_IS_DISCONNECTED: &str = "NOMASTERLINK Can't SYNC while not connected with my master";

/// The error when the connecting replica is this server's own primary, so that each is the replica of the other. The
/// server that gets this error writes it to its log.
const PRIMARY_IS_CALLER: &str = "NOMASTERLINK Can't SYNC because I am your replica: run REPLICAOF NO ONE on one of the two servers";

/// The client as a replica, for log lines: its address, and the port on which it listens.
fn replica_name(ctx: &mut ServerCtx<'_>) -> String {
    let conn = ctx.conn;
    let now = ctx.now.monotonic;
    let row = ctx.server.replication.replicas.get_or_insert(conn, now);
    let address = roles::replica_address(row, ctx.server.clients).unwrap_or_default();
    match row.port {
        0 => format!("Replica {address}:<unknown-replica-port>"),
        port => format!("Replica {address}:{port}"),
    }
}

/// Registers the client as a replica that has sent SYNC or PSYNC, as `stage` says. The reply comes
/// later in the iteration, when all such requests are answered together.
fn start_sync(ctx: &mut ServerCtx<'_>, stage: Stage) -> Outcome {
    if ctx.session().has(SessionFlags::REPLICA) {
        // Ignore a repeated SYNC or PSYNC: this client is already a replica.
        return Ok(());
    }

    let row = ctx.server.replication.replicas.get_mut(ctx.conn);
    let wants_data_back = row.as_ref().is_some_and(|row| row.is_recovering);
    let (port, ballot) = row.map_or((0, None), |row| (row.port, row.ballot));
    if ctx.server.replication.has_diverged_keys() {
        if ballot.is_some_and(|ballot| ballot.is_of_nominee()) {
            quorum::repair::give_up_position(ctx);
        }
        return refuse("NOMASTERLINK Can't SYNC before my diverged keys are repaired");
    }

    let peer = ctx.session().socket_info().peer.clone();
    // A replica without a working connection to its own primary refuses to sync others.
    if let Some(primary) = ctx.server.replication.primary()
        && !primary.is_online()
    {
        // There are two exceptions. This server's own primary may get back data that it has lost,
        // and a nominee (a primary that awaits its majority) may copy this server's data.
        let is_recovering = wants_data_back && may_give_data_back(ctx.server.replication);
        let is_nominee = ballot.is_some_and(|ballot| ballot.is_of_nominee());
        if !is_recovering && !is_nominee {
            // Behind a load balancer or a port mapping, the primary calls from another address than this replica knows.
            return refuse(if wants_data_back || primary.is_served_by(&peer, port) {
                PRIMARY_IS_CALLER
            } else {
                PRIMARY_IS_DISCONNECTED
            });
        }
    }

    let conn = ctx.conn;
    let now = ctx.now.monotonic;
    let row = ctx.server.replication.replicas.get_or_insert(conn, now);
    if row.parts != SnapshotParts::ALL && !row.supports_eof {
        // Only a diskless snapshot can be filtered, because an RDB file always has the whole dataset. The length of
        // a diskless snapshot is not known in advance, so the replica must support the EOF marker.
        return refuse("ERR Filtered replica requires EOF capability");
    }

    let line = format!("{} asks for synchronization", replica_name(ctx));
    ctx.host.log(log_event::REPLICA_CONNECTED, &line);
    debug_assert!(
        matches!(stage, Stage::PsyncRequested(_) | Stage::SyncRequested),
        "the executor only answers requests"
    );
    let row = ctx.server.replication.replicas.get_or_insert(conn, now);
    row.stage = stage;
    row.sync_since = now;
    row.last_heard = now;
    ctx.session().set_flags(SessionFlags::REPLICA);
    ctx.server.clients.update_memory(conn);
    if !conn.is_link() {
        // The limits of a client's socket would make the replica fall behind.
        let as_server = Action::SetShare(conn, Share::Server);
        ctx.server.out.actions.push(as_server);
    }
    Ok(())
}
