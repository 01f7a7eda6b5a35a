//! Commands on the connection itself: AUTH, HELLO, PING, SELECT, QUIT, RESET and ECHO.
//!
//! Not here: CLIENT (`client::commands`).

use super::flags::SessionFlags;
use crate::acl::log_denial;
use crate::cluster::NO_MIGRATION_WITH_REDIS;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, server_spec};
use crate::pubsub::drop_subscriptions;
use crate::readiness;
use crate::replication::info::awaited_primary;
use crate::replication::warn_of_sentinel;
use crate::replication::{is_busy_notice, on_busy_notice};
use crate::tracking::stop_tracking;
use crate::transaction::discard_transaction;
use bytes::Bytes;
use dovetail_acl::{DEFAULT_USER, Denied, DeniedFor, DeniedIn};
use dovetail_base::DbIndex;
use dovetail_base::number::parse_i64;
use dovetail_command::options::{db_in_cluster, is};
use dovetail_command::rows::{ALL_SHARDS, FAST_ANY_STATE};
use dovetail_command::spec::{Databases, Traits};
use dovetail_command::{CmdError, Flags, Group, Options, Outcome, module, refuse};
use dovetail_resp::{Args, Protocol};
use std::rc::Rc;

/// The row of a command of this family. Its cost is O(1) unless `Spec::cost` sets another.
const fn row(
    name: &'static str,
    arity: i16,
    since: &'static str,
    flags: Flags,
    run: ServerHandler,
) -> ServerSpec {
    let spec = server_spec(name, arity, run).flags(flags);
    spec.of(Group::Connection, since, "O(1)")
}

const FIRST: Flags = FAST_ANY_STATE
    .union(Flags::NOSCRIPT)
    .union(Flags::NO_AUTH)
    .union(Flags::ALLOW_BUSY);

pub(crate) const SPECS: &[ServerSpec] = &[
    row("auth", -2, "1.0.0", FIRST, auth)
        .cost("O(N) where N is the number of passwords of the user")
        .doc("[username] password", "Authenticates the connection.")
        .history(&[("6.0.0", "`username`.")]),
    row("echo", 2, "1.0.0", FAST_ANY_STATE, echo).doc("message", "Returns the message."),
    row("hello", -1, "6.0.0", FIRST, hello)
        .doc(
            "[protover [AUTH username password] [SETNAME clientname]]",
            "Selects the protocol version and returns facts about the server.",
        )
        .history(&[("6.2.0", "`protover` may be left out.")]),
    row("ping", -1, "1.0.0", Flags::FAST, ping)
        .traits(Traits::FOR_SUBSCRIBERS.union(Traits::REPORTS_DISK_ERRORS))
        .tips(ALL_SHARDS)
        .doc("[message]", "Returns PONG, or the message."),
    row("quit", -1, "1.0.0", FIRST, quit)
        .traits(Traits::RUNS_INSIDE_MULTI.union(Traits::FOR_SUBSCRIBERS))
        .deprecated("7.2.0", "just closing the connection")
        .doc(
            "",
            "Closes the connection after its replies have been sent.",
        ),
    row("reset", 1, "6.2.0", FIRST, reset)
        .traits(Traits::RUNS_INSIDE_MULTI.union(Traits::FOR_SUBSCRIBERS))
        .doc("", "Resets the connection to the state of a new one."),
    server_spec("select", 2, select)
        .traits(Traits::SELECTS_DATABASE)
        .of(Group::Connection, "1.0.0", "O(1)")
        .flags(FAST_ANY_STATE.union(Flags::ALLOW_BUSY))
        .databases(Databases::Named(1, 1))
        .doc("index", "Selects another database."),
];

/// `AUTH [username] password`
fn auth(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let (user, password) = match args.len() {
        2 => (DEFAULT_USER, args.get(1)),
        3 => (args.get(1), args.get(2)),
        _ => return Err(CmdError::Syntax),
    };
    if args.len() == 2 && ctx.acl.default_user().has_no_password() {
        return refuse(
            "ERR AUTH <password> called without any password configured for the default user. Are \
             you sure your configuration is correct?",
        );
    }

    if is_busy_notice(ctx.server.replication, args) {
        return on_busy_notice(ctx, args.get(1), password);
    }

    // A node of Redis logs in under this name to import slots. No ACL user has a space in its name.
    if user == b"internal connection" && ctx.server.cluster.is_some() {
        return Err(NO_MIGRATION_WITH_REDIS);
    }

    authenticate(ctx, user, password, args)?;
    ctx.reply.ok();
    Ok(())
}

/// Logs the client in, or replies with an error that does not say whether the user exists.
fn authenticate(ctx: &mut ServerCtx<'_>, user: &[u8], password: &[u8], args: &Args<'_>) -> Outcome {
    if let Some(user) = ctx.acl.authenticate(user, password).cloned() {
        ctx.session().log_in(&user);
        let conn = ctx.server.clients.get(ctx.conn);
        if conn.is_some_and(|conn| !conn.session.may_stay_connected(ctx.acl)) {
            // Close the connection: the new user may not receive what the previous user has subscribed to.
            ctx.server.clients.close_after_reply(ctx.conn);
            ctx.server.effects.recheck_client();
        }
        return Ok(());
    }
    log_failed_login(ctx, user, args);
    refuse("WRONGPASS invalid username-password pair or user is disabled.")
}

fn log_failed_login(ctx: &mut ServerCtx<'_>, user: &[u8], args: &Args<'_>) {
    let is_queued = ctx.session().flags.intersects(SessionFlags::EXECUTING);
    log_denial(
        ctx,
        Denied {
            reason: DeniedFor::Login,
            context: if is_queued {
                DeniedIn::Transaction
            } else {
                DeniedIn::Request
            },
            object: args.get(0).into(),
            user: user.into(),
        },
    );
}

fn echo(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.reply.bulk(args.get(1));
    Ok(())
}

/// `HELLO [protover [AUTH username password] [SETNAME name]]`. If one option is invalid, none of them
/// takes effect. `HELLO READY` only asks for the server's readiness.
fn hello(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if readiness::is_probe(args) {
        readiness::answer_probe(ctx);
        return Ok(());
    }

    let protocol = match args.try_get(1).map(parse_i64) {
        None => None,
        Some(None) => return refuse("ERR Protocol version is not an integer or out of range"),
        Some(Some(2)) => Some(Protocol::Resp2),
        Some(Some(3)) => Some(Protocol::Resp3),
        Some(Some(_)) => return refuse("NOPROTO unsupported protocol version"),
    };

    let mut login = None;
    let mut name = None;
    let mut options = Options::from(args, 2);
    while let Some(arg) = options.next() {
        if is(arg, "auth") && options.left() >= 2 {
            login = Some((options.value()?, options.value()?));
        } else if is(arg, "setname") && options.left() >= 1 {
            name = Some(client_name(options.value()?)?);
        } else {
            let before = "ERR Syntax error in HELLO option '";
            return Err(CmdError::quoting(before, arg, "'"));
        }
    }

    if let Some((user, password)) = login {
        authenticate(ctx, user, password, args)?;
    }
    let flags = ctx.session().flags;
    if flags.intersects(SessionFlags::UNAUTHENTICATED) {
        return refuse(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO \
             <proto> AUTH <user> <pass> option can be used to authenticate the client and select \
             the RESP protocol version at the same time",
        );
    }

    if let Some(name) = name {
        ctx.session().name = name;
        ctx.server.clients.update_memory(ctx.conn);
    }
    if let Some(protocol) = protocol {
        ctx.session().protocol = protocol;
        ctx.reply.protocol = protocol;
    }

    describe_server(ctx);
    Ok(())
}

/// Writes the reply of HELLO: a map of facts about the server and the connection.
fn describe_server(ctx: &mut ServerCtx<'_>) {
    let session = ctx.session();
    let id = session.client_id;
    let next_protocol = session.protocol;
    debug_assert_eq!(
        ctx.reply.protocol, next_protocol,
        "the next reply would have another protocol"
    );

    let protocol = if ctx.reply.is_resp3() { 3 } else { 2 };
    let zone = &ctx.config.network.availability_zone;
    let is_sentinel = ctx.host.sentinel().is_some()
        || ctx
            .server
            .clients
            .has_flag(ctx.conn, SessionFlags::DISCOVERY);
    let mode = if ctx.server.cluster.is_some() {
        "cluster"
    } else if is_sentinel {
        "sentinel"
    } else {
        "standalone"
    };

    // Six fields are always there; `role` and `availability_zone` are optional.
    let mut field_count = 6;
    if !is_sentinel {
        field_count += 1;
    }
    if !zone.is_empty() {
        field_count += 1;
    }

    let is_replica = ctx.server.replication.is_replica() || awaited_primary(ctx).is_some();
    let reply = &mut ctx.reply;
    reply.map(field_count);
    reply.field("server").bulk(b"redis");
    let version = ctx.config.process.redis_version.to_string();
    reply.field("version").bulk(version.as_bytes());
    reply.field("proto").integer(protocol);
    reply.field("id").unsigned(id);
    reply.field("mode").bulk(mode.as_bytes());
    if !is_sentinel {
        let role = if is_replica { "replica" } else { "master" };
        reply.field("role").bulk(role.as_bytes());
    }
    module::reply_list(reply.field("modules"), ctx.commands.modules());
    if !zone.is_empty() {
        reply.field("availability_zone").bulk(zone.as_bytes());
    }
}

/// `PING [message]`
fn ping(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 2 {
        return Err(CmdError::Arity("ping".into()));
    }

    // Every sentinel sends PING once a second.
    warn_of_sentinel(ctx);

    let message = args.try_get(1);
    let is_subscribed = ctx.session().flags.intersects(SessionFlags::PUBSUB);
    if is_subscribed && !ctx.reply.is_resp3() {
        ctx.reply.bulks([b"pong", message.unwrap_or_default()]);
        return Ok(());
    }
    match message {
        None => ctx.reply.raw(b"+PONG\r\n"),
        Some(message) => ctx.reply.bulk(message),
    }
    Ok(())
}

fn quit(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.ok();
    ctx.server.clients.close_after_reply(ctx.conn);
    ctx.server.effects.recheck_client();
    Ok(())
}

/// `RESET`: returns the connection to the state of a new one.
fn reset(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let conn = ctx.conn;
    let session = ctx.session();
    session.flags.remove(SessionFlags::NO_TOUCH);
    session.flags.remove(SessionFlags::NO_EVICT);
    session.flags.remove(SessionFlags::IMPORT_SOURCE);
    // CLIENT REPLY SKIP still applies to the reply of RESET, so its flag stays.
    session.flags.remove(SessionFlags::REPLY_OFF);
    session.flags.remove(SessionFlags::DEBUGGER);
    session.flags.remove(SessionFlags::READS_REPLICA);
    session.flags.remove(SessionFlags::ASKING_STATE);
    session.name = Bytes::new();
    session.protocol = Protocol::Resp2;

    ctx.server.clients.remove_monitor(conn);
    ctx.server.stats.end_key_trace(conn);
    discard_transaction(ctx);
    drop_subscriptions(ctx.server.clients, ctx.server.pubsub, conn);
    stop_tracking(ctx, conn);
    ctx.server.clients.update_memory(conn);
    // CLIENT NO-TOUCH has ended, so lookups update the idle time and LFU counter of keys again.
    ctx.keyspace.set_touching(true);

    ctx.reply.protocol = Protocol::Resp2;
    ctx.select(DbIndex(0));
    let default = Rc::clone(ctx.acl.default_user());
    ctx.session().log_out(&default);

    ctx.reply.simple("RESET");
    Ok(())
}

fn select(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let refusal = "ERR SELECT is not allowed in cluster mode";
    let db = db_in_cluster(ctx, args.get(1), refusal)?;
    if db != DbIndex(0) {
        ctx.server.stats.count_incompatible();
    }
    ctx.select(db);
    ctx.reply.ok();
    Ok(())
}

/// Whether the text has only printable ASCII characters and no spaces.
pub(crate) fn is_plain(text: &[u8]) -> bool {
    text.iter().all(u8::is_ascii_graphic)
}

/// Checks that `arg` is a valid client name, and copies it.
pub(crate) fn client_name(arg: &[u8]) -> Result<Bytes, CmdError> {
    if !is_plain(arg) {
        return refuse("ERR Client names cannot contain spaces, newlines or special characters.");
    }
    Ok(Bytes::copy_from_slice(arg))
}
