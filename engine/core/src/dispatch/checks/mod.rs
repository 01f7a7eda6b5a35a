//! The checks that decide whether a command may run (those of `processCommand` in Redis). All callers use this module.
//!
//! | check | client | transaction | script | primary | AOF |
//! | --- | --- | --- | --- | --- | --- |
//! | number of arguments | yes | when queued | yes | yes | yes |
//! | authentication, MONITOR, subscriptions, a slow script | yes | at EXEC | | | |
//! | connected in spite of `maxclients`, or to the discovery port | yes | | | | |
//! | ACL permissions | yes | when queued, at EXEC | yes | | |
//! | hash slots of the keys, in a cluster | yes | when queued, at EXEC | yes | | |
//! | redirection to the primary | yes | when queued, at EXEC | | | |
//! | kind of command | | when queued | not `noscript` | on data, or a script | on data, or a script |
//! | persistence | yes | at EXEC | first write | | |
//! | role of the server, number of replicas | yes | at EXEC | first write | | |
//! | stale data | yes | at EXEC | as at the start of the script | | |
//! | pause, input locks | yes | at EXEC | | | |
//! | a snapshot needs a huge value | yes | at EXEC | | yes | |
//! | a replica leaves its primary | yes | at EXEC | | | |
//! | memory | yes | when queued, at EXEC | as at the start of the script, until the first write | | |
//!
//! When the command of a blocked client runs again, only its login and ACL permissions are checked. Imported keys are checked like the
//! changes of a primary.
//!
//! A transaction or a script is one unit of work: whether it may write is decided once, before its first write.
//! A later event, such as the loss of a replica, does not stop it halfway.
//!
//! A replica must repeat what its primary did, and a restart what the AOF contains. So their commands skip
//! the checks that depend on the state of this server.
//!
//! The order of the checks is visible to clients: the first error is the reply.

pub(crate) mod redirect;
pub(crate) mod rules;
pub(crate) mod slots;
pub(crate) mod snapshot;
mod tested;

pub(crate) use tested::admit_tested_client;

use crate::ctx::{Caller as _, ServerCtx};
use redirect::check_redirect;
use rules::check_rules;
use slots::{ScriptSlots, check_slots};
use snapshot::request_awaits_snapshot;

use super::request_info::{
    ACCESSES_KEYS, RequestFlags, USES_DATA, commands_of_exec, each_key, effective_flags,
    request_flags, runs_queue, runs_script,
};
use crate::client::{
    Awaited, PauseScope, Session, SessionFlags, Throttle, check_discovery_command, ends_handshake,
};
use crate::evict::{Eviction, out_of_memory_in_script};
use crate::persistence::{PersistenceRestriction, watch_save};
use crate::readiness;
use crate::replication::{
    FailoverPhase, ReplicationId, ReplicationRestriction, awaits_members, check_publisher,
    is_busy_notice, no_quorum_error,
};
use crate::stats::Counter;
use dovetail_acl::DeniedIn;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::number::parse_u64;
use dovetail_command::keys::find_key;
use dovetail_command::options::is;
use dovetail_command::spec::{Flags, Traits};
use dovetail_command::{CmdError, CommandId, Group, KeyFlags};
use dovetail_config::ShutdownOptions;
use dovetail_dataset::keyspace::Lane;
use dovetail_resp::{Args, Protocol};
use rules::{check_rules_at_exec, denial};
use slots::{check_slot_of_blocked, check_slots_in_script};

/// Commands with one of these flags concern the server or the connection, not the dataset.
const NOT_ABOUT_DATA: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);

/// Where a command comes from.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'a> {
    /// A request of a client.
    Client,
    /// The queue of a transaction, at EXEC.
    Transaction,
    /// A script.
    Script(ScriptLimits<'a>),
    /// A blocked client, whose command runs again.
    Blocked,
    /// The primary that this server follows.
    Primary,
    /// The source node of a slot migration to this node.
    Import,
    /// The AOF, while it is loaded.
    Aof,
}

/// The limits for the commands of a script.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScriptLimits<'a> {
    /// The script may call only commands that read.
    pub(crate) is_read_only: bool,
    /// Memory is over `maxmemory`: the script's `denyoom` commands are refused.
    pub(crate) lacks_memory: bool,
    /// In a cluster: the hash slots that the script may use.
    pub(crate) slots: &'a ScriptSlots,
}

/// Why the request of a client may not run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// The client gets this error as its reply.
    Error(CmdError),
    /// The request must wait: for the end of a pause, of a long computation or of a SCRIPT DEBUG session, or for the
    /// primary's changes.
    Postponed(Awaited),
    /// The request only reads, and its reply could not reach the client.
    Skipped,
    /// The connection is being closed: there is no reply.
    Closing,
}

impl From<CmdError> for Refusal {
    fn from(error: CmdError) -> Self {
        Self::Error(error)
    }
}

/// Checks that a command may run. For every source except a client's request, which `admit_client` checks.
///
/// # Errors
///
/// The reason why the command is refused.
pub(crate) fn admit(
    ctx: &mut ServerCtx<'_>,
    source: Source<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    match source {
        Source::Transaction => check_rules_at_exec(ctx, command, args),
        Source::Script(limits) => admit_script(ctx, limits, command, args),
        // The users may have changed since the client was blocked, and its slot may have been handed over.
        Source::Blocked => {
            let flags = ctx.session().flags();
            check_login(ctx, flags, command)?;
            check_rules(ctx, flags, command, args)?;
            check_slot_of_blocked(ctx, command, args)
        }
        Source::Client => Err(CmdError::fixed(
            "ERR the request has not passed the checks for clients",
        )),
        Source::Primary | Source::Import => check_is_change(ctx, command, args, NOT_ABOUT_DATA),
        // AOFs of Redis 6 and older may contain EVAL.
        Source::Aof => check_is_change(ctx, command, args, Flags::ADMIN),
    }
}

/// Whether the state of the server may forbid or postpone the command, so that it needs [`admit_client`].
#[inline]
pub(crate) fn has_special_mode(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    let may_write = || {
        let writes = Flags::WRITE.union(Flags::SKIP_MONITOR).union(Flags::ADMIN);
        ctx.commands.row(command).flags.intersects(writes)
    };
    ctx.server.replication.may_restrict(may_write)
        || ctx.server.clients.may_delay()
        || ctx.keyspace.input_locks().is_any_held()
        || !ctx.server.clients.monitors().is_empty()
        || ctx.server.is_unit_suspended()
        || ctx.server.persistence.restriction() != PersistenceRestriction::None
        || ctx.server.persistence.is_save_full()
        || request_awaits_snapshot(ctx, command, args)
}

/// Evicts keys for an imported change if `maxmemory` is set. Returns the OOM error if that does not free enough memory.
pub(crate) fn check_maxmemory(
    ctx: &mut ServerCtx<'_>,
    eviction: &mut Eviction,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if ctx.config.memory.maxmemory.bytes == 0 {
        return Ok(());
    }
    let flags = effective_flags(ctx, command, args);
    eviction.out_of_memory_error(ctx, flags).map_or(Ok(()), Err)
}

/// Runs all checks for a client's request; `flags` are those of its session. Evicts keys if the command needs
/// memory.
///
/// # Errors
/// Why the request may not run.
pub(crate) fn admit_client(
    ctx: &mut ServerCtx<'_>,
    eviction: &mut Eviction,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), Refusal> {
    if flags.intersects(SessionFlags::CLOSING) {
        return Err(Refusal::Closing);
    }
    // The client may have given up on its replies, so a command like BLPOP must not take data for
    // it.
    if flags.intersects(SessionFlags::ABANDONED | SessionFlags::OUTPUT_LOST)
        && takes_or_blocks(ctx, flags, command)
    {
        ctx.server.clients.close_after_reply(ctx.conn);
        return Err(Refusal::Closing);
    }

    check_login(ctx, flags, command)?;
    // The client has one of the places beyond `maxclients` that are reserved for operators.
    if flags.intersects(SessionFlags::OPERATOR) {
        check_operator(ctx, command)?;
    }
    if flags.intersects(SessionFlags::DISCOVERY) {
        check_discovery_command(ctx, command)?;
        if ends_handshake(ctx, command) {
            ctx.server.clients.close_after_reply(ctx.conn);
            return Err(Refusal::Closing);
        }
    }

    check_rules(ctx, flags, command, args)?;
    check_slots(ctx, flags, command, args)?;
    check_redirect(ctx, flags, command, args)?;
    check_modes(ctx, flags, command, args)?;
    if flags.intersects(SessionFlags::OUTPUT_LOST) && only_replies(ctx, command, args) {
        return Err(Refusal::Skipped);
    }

    // A sentinel has no dataset, so the discovery port answers PING whatever the state of this one is.
    let request = request_flags(ctx, command, args);
    if !flags.intersects(SessionFlags::DISCOVERY) {
        check_persistence(ctx, command, request)?;
    }
    if ctx.server.replication.is_linearizable() {
        check_linearizable(ctx, flags, command, args, request)?;
    } else {
        check_role(ctx, request)?;
    }

    // Check for each request, because a short pipeline can make a snapshot capture any number of bytes.
    if ctx.server.persistence.is_save_full() {
        ctx.server.clients.set_throttled(Throttle::Snapshot, true);
    }
    // A replica's commands are postponed only if they write: it must still acknowledge earlier changes during a
    // pause.
    if !flags.intersects(SessionFlags::REPLICA) || request.any.intersects(Flags::WRITE) {
        let must_wait = must_wait_for_pause(ctx, request)
            && !is_busy_notice(ctx.server.replication, args)
            && !readiness::is_probe(args);
        if must_wait && !ctx.server.clients.is_paused() {
            return Err(Refusal::Postponed(Awaited::FlowControl));
        }
        if must_wait || uses_paused_slot(ctx, request, command, args) {
            return Err(Refusal::Postponed(Awaited::EndOfPause));
        }
        if changes_guarded_key(ctx, command, args) || request_awaits_snapshot(ctx, command, args) {
            return Err(Refusal::Postponed(Awaited::Keys));
        }
    }
    // A replica must execute the changes that it has received before it leaves its primary.
    if overtakes_changes(ctx, command, args) {
        return Err(Refusal::Postponed(Awaited::Changes));
    }
    if awaits_members(ctx, command) {
        return Err(Refusal::Postponed(Awaited::Members));
    }

    // Check the memory last, because this evicts keys: a command that is refused must not cause
    // that.
    if ctx.config.limits_memory() && !ctx.server.is_unit_suspended() {
        check_memory(ctx, eviction, request.any, command, args)?;
    }
    Ok(())
}

/// Checks that the client has logged in, unless the default user or the command needs no login.
fn check_login(
    ctx: &ServerCtx<'_>,
    session: SessionFlags,
    command: CommandId,
) -> Result<(), CmdError> {
    let needs_login = !ctx.commands.row(command).flags.intersects(Flags::NO_AUTH);
    if needs_login && session.intersects(SessionFlags::AUTH_REQUIRED) {
        return Err(CmdError::NoAuth);
    }
    Ok(())
}

/// Whether a command takes data if there are some, and otherwise blocks: BLPOP outside of a transaction, for example.
fn takes_or_blocks(ctx: &ServerCtx<'_>, session: SessionFlags, command: CommandId) -> bool {
    let flags = ctx.commands.row(command).flags;
    flags.intersects(Flags::BLOCKING)
        && flags.intersects(Flags::WRITE)
        && !session.intersects(SessionFlags::MULTI)
}

/// Whether a request has no effect but its reply: a read that does not block, or the EXEC of such reads. Inside MULTI a read is
/// still queued, because its checks can abort the transaction.
fn only_replies(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    let is_read = |command, args: &Args<'_>| {
        let flags = effective_flags(ctx, command, args);
        flags.intersects(USES_DATA)
            && !flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE | Flags::BLOCKING)
    };

    let mut queue = commands_of_exec(ctx, command);
    match ctx.multi() {
        None => is_read(command, args),
        Some(_) => {
            runs_queue(ctx, command) && queue.all(|queued| is_read(queued.command, &queued.args))
        }
    }
}

/// Checks a command of a client that was accepted beyond `maxclients`, which may run only server, connection and
/// sentinel commands. On any other command it becomes a normal client if there is room now, and is disconnected otherwise.
fn check_operator(ctx: &mut ServerCtx<'_>, command: CommandId) -> Result<(), CmdError> {
    let row = ctx.commands.row(command);
    // Members send NODEAUTH before they log in.
    let is_login = row.flags.intersects(Flags::NO_AUTH);
    if is_login
        || matches!(
            row.spec.group,
            Group::Server | Group::Connection | Group::Sentinel
        )
    {
        return Ok(());
    }
    let places = ctx.server.clients.places(ctx.config.limits.maxclients);
    if ctx.server.clients.counted() <= places {
        ctx.session().clear_flags(SessionFlags::OPERATOR);
        return Ok(());
    }
    ctx.server.stats.add(Counter::RejectedConnections, 1);
    ctx.server.clients.close_after_reply(ctx.conn);
    Err(CmdError::fixed(
        "ERR max number of clients reached. This connection is for operators: it can use commands such as INFO, \
             CLIENT and CONFIG only",
    ))
}

/// Refuses a command that the connection's mode (such as MONITOR or subscribed) or a busy script does not allow.
fn check_modes(
    ctx: &ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), Refusal> {
    let row = ctx.commands.row(command);
    if flags.intersects(SessionFlags::MONITOR) && row.flags.intersects(ACCESSES_KEYS) {
        let text = "ERR Replica can't interact with the keyspace";
        return Err(CmdError::fixed(text).into());
    }

    if flags.intersects(SessionFlags::PUBSUB)
        && ctx.reply.protocol == Protocol::Resp2
        && !row.spec.traits.intersects(Traits::FOR_SUBSCRIBERS)
    {
        let text = format!(
            "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / \
                 RESET are allowed in this context",
            row.full_name
        );
        return Err(CmdError::text(text).into());
    }

    check_busy_script(ctx, command, args)
}

/// Postpones or refuses a command that may not run while a script is suspended.
fn check_busy_script(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), Refusal> {
    let Some(script) = &ctx.server.scripts.busy else {
        return Ok(());
    };

    // Within the time limit, SCRIPT KILL and FUNCTION STATS wait too: for them, no script is busy yet.
    let is_too_early =
        script.is_within_limit && ctx.commands.row(command).spec.group == Group::Scripting;
    if !is_too_early && may_run_during_script(ctx, command, args) {
        Ok(())
    } else if script.is_within_limit || script.is_debugged {
        Err(Refusal::Postponed(Awaited::EndOfPause))
    } else {
        Err(CmdError::fixed(script.error()).into())
    }
}

/// Whether a command may run while a slow script is suspended. A script that has changed only a part of its
/// keys must not be saved, so SHUTDOWN needs NOSAVE.
fn may_run_during_script(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    let row = ctx.commands.row(command);
    let mut options = args.iter_from(1);
    let saves = row.spec.traits.intersects(Traits::SAVES_UNLESS_NOSAVE)
        && !options.any(|arg| arg.eq_ignore_ascii_case(b"nosave"));
    row.flags.intersects(Flags::ALLOW_BUSY) && !saves
}

/// Refuses a command that may not run while the dataset is loading, or while the disk cannot store writes.
fn check_persistence(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    request: RequestFlags,
) -> Result<(), CmdError> {
    // `request.all` has the flags that all commands of the request share, and `request.any` those
    // of at least one.
    match ctx.server.persistence.restriction() {
        PersistenceRestriction::Loading if !request.all.intersects(Flags::LOADING) => {
            Err(CmdError::LOADING)
        }
        PersistenceRestriction::AsyncLoading if request.any.intersects(Flags::NO_ASYNC_LOADING) => {
            Err(CmdError::LOADING)
        }
        PersistenceRestriction::ReadOnly => check_after_disk_error(ctx, command, request),
        PersistenceRestriction::None
        | PersistenceRestriction::Loading
        | PersistenceRestriction::AsyncLoading => Ok(()),
    }
}

/// Refuses writes while the disk cannot store them. PING fails too, so that health checks notice.
fn check_after_disk_error(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    request: RequestFlags,
) -> Result<(), CmdError> {
    let traits = ctx.commands.row(command).spec.traits;
    // Deletions are allowed if the cause is an unreadable value on disk, because no snapshot
    // succeeds until its key is gone.
    let is_allowed_deletion =
        traits.intersects(Traits::ONLY_DELETES) && ctx.server.persistence.allows_deletions();
    let is_refused_write = request.any.intersects(Flags::WRITE) && !is_allowed_deletion;
    if is_refused_write || traits.intersects(Traits::REPORTS_DISK_ERRORS) {
        return Err(CmdError::text(ctx.server.persistence.restriction_error()));
    }
    Ok(())
}

/// Refuses a command that the replication state forbids, such as a write on a read-only replica or with too few
/// replicas.
fn check_role(ctx: &ServerCtx<'_>, request: RequestFlags) -> Result<(), CmdError> {
    let writes = request.any.intersects(Flags::WRITE);
    let is_refused = match ctx.server.replication.restriction() {
        // `check_confirmed` decides what may run without a quorum.
        ReplicationRestriction::None | ReplicationRestriction::NoQuorum { .. } => false,
        ReplicationRestriction::Stale { .. } | ReplicationRestriction::BehindReplica => {
            !request.all.intersects(Flags::STALE)
        }
        ReplicationRestriction::AwaitsLog => request
            .any
            .intersects(USES_DATA.union(Flags::MAY_REPLICATE)),
        ReplicationRestriction::LacksData { .. } => request.any.intersects(USES_DATA),
        _ => writes,
    };

    if is_refused {
        let error = ctx.server.replication.restriction_error(writes);
        Err(CmdError::fixed(error))
    } else {
        Ok(())
    }
}

/// Whether a request reads or writes the dataset. An EXEC that checks keys reads it too.
fn uses_data(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    request: RequestFlags,
) -> bool {
    let session = ctx.server.clients.session(ctx.conn);
    let watches = || session.is_some_and(Session::is_watching);
    request.any.intersects(USES_DATA) || (runs_queue(ctx, command) && (args.len() > 1 || watches()))
}

/// Does the work of [`check_role`] in a linearizable shard, where reads and messages need a confirmed primary too.
fn check_linearizable(
    ctx: &mut ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
    args: &Args<'_>,
    request: RequestFlags,
) -> Result<(), CmdError> {
    // Refuse WATCH too. redis-py takes any refusal after it for a conflict, and would retry on this server for ever.
    let is_watch = || ctx.config.has_members() && ctx.commands.row(command).spec.name == "watch";
    if !uses_data(ctx, command, args, request) && !is_watch() {
        check_role(ctx, request)?;
        let row = ctx.commands.row(command);
        if row.spec.group == Group::Pubsub && row.flags.intersects(Flags::MAY_REPLICATE) {
            check_publisher(ctx)?;
        }
        return Ok(());
    }

    let role = check_role(ctx, request);
    let confirmed = check_confirmed(ctx, flags, command);
    let admitted = match ctx.server.replication.restriction() {
        // A client that wants the primary must look for it, and not wait for this replica.
        ReplicationRestriction::LacksData { .. } if !request.any.intersects(Flags::WRITE) => {
            confirmed.and(role)
        }
        _ => role.and(confirmed),
    };
    if admitted.is_err() {
        ctx.server.replication.note_refused_client(ctx.conn);
        return admitted;
    }

    let traits = |id| ctx.commands.row(id).spec.traits;
    let mut queue = commands_of_exec(ctx, command);
    if queue.any(|queued| traits(queued.command).intersects(Traits::LEAVES_PRIMARY)) {
        return Err(CmdError::fixed(
            "ERR In this replication-mode, a transaction cannot both use data and change the role of the server",
        ));
    }
    Ok(())
}

/// Refuses a request that uses data of a linearizable shard, if no majority could confirm its reply.
fn check_confirmed(
    ctx: &ServerCtx<'_>,
    flags: SessionFlags,
    command: CommandId,
) -> Result<(), CmdError> {
    if let ReplicationRestriction::NoQuorum { is_in_cluster } = ctx.server.replication.restriction()
    {
        // `redis-cli --cluster add-node` gives a new primary the functions before it can have replicas.
        let is_setup = &*ctx.commands.row(command).full_name == "function|restore";
        if is_setup && is_in_cluster && ctx.server.replication.is_without_shard() {
            return Ok(());
        }
        if ctx.server.replication.has_data_conflict() {
            return Err(CmdError::fixed(
                "READONLY The members have different data, and an operator must choose. See the log of this server.",
            ));
        }
        return Err(CmdError::fixed(no_quorum_error(is_in_cluster)));
    }

    // A client of a deposed primary does not know that it talks to a replica.
    let accepts_old_data = flags.intersects(SessionFlags::READS_REPLICA)
        || ctx.config.replication.quorum_replica_reads;
    if ctx.server.replication.is_replica() && !accepts_old_data {
        return Err(CmdError::fixed(
            "READONLY This server is a replica, and its data may be old. Ask the master, or send READONLY first.",
        ));
    }
    Ok(())
}

/// Makes room for a client's request with these `flags`, on a server that limits its memory. Returns the OOM error if the request
/// needs memory and none can be freed.
#[inline]
pub(crate) fn check_memory(
    ctx: &mut ServerCtx<'_>,
    eviction: &mut Eviction,
    flags: Flags,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    if flags.intersects(Flags::WRITE.union(Flags::MAY_REPLICATE)) {
        watch_save(ctx);
    }

    let error = match ctx.config.memory.maxmemory.bytes {
        0 => eviction.hard_limit_error(ctx, flags, command, args),
        _ => eviction.out_of_memory_error(ctx, flags),
    };
    error.map_or(Ok(()), Err)
}

/// Whether this command must wait for a pause (such as CLIENT PAUSE) to end, even if MULTI would only queue it.
fn must_wait_for_pause(ctx: &ServerCtx<'_>, request: RequestFlags) -> bool {
    let now = ctx.now.monotonic;
    let pause = ctx.server.clients.pause().filter(|pause| pause.until > now);
    if pause.is_some_and(|pause| pause.scope == PauseScope::All) {
        return true;
    }
    let clients = &ctx.server.clients;
    if pause.is_none() && !clients.are_writes_paused() && !clients.is_throttled() {
        return false;
    }
    if ctx.server.replication.awaits_log() && request.any.intersects(USES_DATA) {
        return true;
    }
    let writes = Flags::WRITE.union(Flags::MAY_REPLICATE);
    request.any.intersects(writes)
}

/// Whether a request may make this replica leave its primary while received changes are not executed yet.
fn overtakes_changes(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    // The changes cannot run during a script, and SHUTDOWN NOSAVE must be able to end it.
    if !ctx.server.replication.has_unexecuted_changes() || ctx.server.is_unit_suspended() {
        return false;
    }

    let mut queue = commands_of_exec(ctx, command);
    match ctx.multi() {
        None => leaves_primary(ctx, command, args),
        Some(_) => queue.any(|queued| leaves_primary(ctx, queued.command, &queued.args)),
    }
}

/// Whether a command may make this replica leave its primary. One that will be refused, or has no effect, must not end
/// a pause. In doubt the answer is yes, because received changes would be lost otherwise.
fn leaves_primary(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    let spec = ctx.commands.row(command).spec;
    if !spec.traits.intersects(Traits::LEAVES_PRIMARY) {
        return false;
    }

    let replication = &ctx.server.replication;
    let arg = |index| args.try_get(index).unwrap_or_default();
    match spec.name {
        "replicaof" | "slaveof" | "failover" if ctx.server.cluster.is_some() => false,
        "replicaof" | "slaveof" => replicaof_has_effect(ctx, arg(1), arg(2)),
        "failover" => is(arg(1), "abort") && replication.failover() != FailoverPhase::None,
        "psync" => is(arg(3), "failover") && ReplicationId::parse(arg(1)) == Some(replication.id()),
        "shutdown" => is_valid_shutdown(args),
        _ => true,
    }
}

/// Whether `REPLICAOF host port` is valid, and changes the primary of this replica.
fn replicaof_has_effect(ctx: &ServerCtx<'_>, host: &[u8], port: &[u8]) -> bool {
    let Some(Ok(port)) = parse_u64(port).map(u16::try_from) else {
        return is(host, "no") && is(port, "one");
    };

    let replication = &ctx.server.replication;
    let is_same = replication.primary().is_some_and(|primary| {
        primary.port() == port && primary.host().as_bytes().eq_ignore_ascii_case(host)
    });
    // Naming the same primary has no effect, unless this server only copies data from it in order
    // to become a primary itself.
    !is_same || replication.is_copying_as_nominee()
}

/// Whether `args` ask for a shutdown, unlike SHUTDOWN ABORT or a request with a syntax error.
fn is_valid_shutdown(args: &Args<'_>) -> bool {
    let mut options = ShutdownOptions::default();
    for arg in args.iter_from(1) {
        let Some(option) = options.named(arg) else {
            return false;
        };
        *option = true;
    }
    !(options.save && options.nosave)
}

/// Whether a command may write to a hash slot whose writes are paused, or read one whose reads are.
fn uses_paused_slot(
    ctx: &ServerCtx<'_>,
    request: RequestFlags,
    command: CommandId,
    args: &Args<'_>,
) -> bool {
    let writes = request
        .any
        .intersects(Flags::WRITE.union(Flags::MAY_REPLICATE));
    let Some(paused) = ctx.server.clients.held_slots() else {
        return false;
    };
    if !writes && paused.with_reads.is_empty() {
        return false;
    }

    let slots = if writes {
        &paused.slots
    } else {
        &paused.with_reads
    };

    let mut has_keys = false;
    let mut has_paused_key = false;
    each_key(ctx, command, args, &mut |key| {
        has_keys = true;
        has_paused_key |= slots.has(slot_of(key));
    });

    // A write without keys, such as FLUSHALL, and a script can change keys that they do not name.
    let writes_all = !has_keys && request.any.intersects(Flags::WRITE);
    let may_write_unnamed_keys = || writes && (writes_all || runs_script(ctx, command));
    has_paused_key || (paused.with_unnamed_keys && may_write_unnamed_keys())
}

/// Checks a command that a script calls. The first write also decides whether the script may write.
fn admit_script(
    ctx: &mut ServerCtx<'_>,
    script: ScriptLimits<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), CmdError> {
    let row = ctx.commands.row(command);
    if !row.spec.accepts(args) {
        return Err(CmdError::fixed(
            "ERR Wrong number of args calling Redis command from script",
        ));
    }

    let flags = row.flags;
    let is_debug = || ctx.server.scripts.may_call_debug && row.spec.name == "debug";
    if flags.intersects(Flags::NOSCRIPT) && !is_debug() {
        return Err(CmdError::fixed(
            "ERR This Redis command is not allowed from script",
        ));
    }
    let writes = flags.intersects(Flags::WRITE);
    if (writes || flags.intersects(Flags::MAY_REPLICATE)) && script.is_read_only {
        return Err(CmdError::fixed(
            "ERR Write commands are not allowed from read-only scripts.",
        ));
    }

    if ctx.replays_records() {
        // The script is being replayed. This command was allowed in the original run, so it must run now too.
        return Ok(());
    }

    let session_flags = ctx.session().flags();
    debug_assert!(
        session_flags.intersects(SessionFlags::EXECUTING),
        "outside of a unit, each command of a script would be admitted on its own"
    );
    if let Some((request, denial, user)) =
        denial(ctx, session_flags, command, args, DeniedIn::Script)
    {
        return Err(request.script_error(denial, &user));
    }
    check_slots_in_script(ctx, script.slots, command, args)?;
    // A write is checked only once (`MAY_WRITE`), so that the script is never refused halfway.
    if writes && !session_flags.intersects(SessionFlags::MAY_WRITE) {
        check_first_write(ctx)?;
    }
    if script.lacks_memory && flags.intersects(Flags::DENYOOM) {
        return Err(out_of_memory_in_script(ctx));
    }

    if session_flags.intersects(SessionFlags::DATA_IS_STALE) && !flags.intersects(Flags::STALE) {
        let error = if ctx.server.replication.is_replica() {
            "ERR Can not execute the command on a stale replica"
        } else {
            // `false` selects the error for a command that does not write.
            ctx.server.replication.restriction_error(false)
        };
        return Err(CmdError::fixed(error));
    }

    if writes {
        ctx.session().set_flags(SessionFlags::MAY_WRITE);
    }
    Ok(())
}

/// Refuses a script's first write if the disk or the replication state forbids writes. Stale data on a writable
/// replica is not checked here, because that forbids reads too.
fn check_first_write(ctx: &ServerCtx<'_>) -> Result<(), CmdError> {
    if ctx.server.persistence.restriction() == PersistenceRestriction::ReadOnly {
        return Err(CmdError::text(ctx.server.persistence.restriction_error()));
    }
    match ctx.server.replication.restriction() {
        ReplicationRestriction::None
        | ReplicationRestriction::Stale {
            is_read_only: false,
        } => Ok(()),
        _ => {
            let error = ctx.server.replication.restriction_error(true);
            Err(CmdError::fixed(error))
        }
    }
}

/// Checks that a command from the primary or the AOF is of a kind that can change the dataset.
/// `refused` has the flags that rule a command out.
fn check_is_change(
    ctx: &ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    refused: Flags,
) -> Result<(), CmdError> {
    let row = ctx.commands.row(command);
    if !row.spec.accepts(args) {
        return Err(CmdError::Arity(row.full_name.clone()));
    }

    // Allow admin commands that write or are replicated, such as PFDEBUG and CLUSTER SETSLOT.
    let changes = Flags::WRITE.union(Flags::MAY_REPLICATE);
    let refused = if row.flags.intersects(changes) {
        refused.difference(Flags::ADMIN)
    } else {
        refused
    };

    // Old Redis versions replicate and log a script itself, not its changes.
    let is_propagated =
        row.spec.group == Group::Scripting || row.spec.traits.intersects(Traits::CONCERNS_REPLICAS);
    if row.flags.intersects(refused) && !is_propagated {
        return Err(CmdError::fixed("ERR this command does not change data"));
    }
    if runs_queue(ctx, command) {
        return Err(CmdError::fixed("ERR EXEC without MULTI"));
    }
    Ok(())
}

/// Whether a request would change a key that another client's long command is reading, so that this had to start again.
fn changes_guarded_key(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
    // The holders of two locks could wait for each other.
    let locks = ctx.keyspace.input_locks();
    if !locks.is_any_held() || locks.is_held_by(ctx.conn) {
        return false;
    }

    let is_guarded = |name: &[u8]| {
        let hash = ctx.keyspace.key(name).hash;
        Lane::ALL
            .iter()
            .any(|lane| locks.guards(*lane, ctx.db, hash))
    };
    let changes = |command, args: &Args<'_>| {
        if !effective_flags(ctx, command, args).intersects(Flags::WRITE.union(Flags::MAY_REPLICATE))
        {
            return false;
        }
        let found = find_key(ctx.commands.row(command).spec, args, |key| {
            !key.flags.intersects(KeyFlags::RO.union(KeyFlags::NOT_KEY))
                && is_guarded(args.get(key.index))
        });
        found.is_ok_and(|key| key.is_some())
    };

    // Inside MULTI only EXEC can change the key: other commands are just queued.
    let mut queue = commands_of_exec(ctx, command);
    match ctx.multi() {
        None => changes(command, args),
        Some(_) => queue.any(|queued| changes(queued.command, &queued.args)),
    }
}
