//! CLIENT: listing, naming, pausing, unblocking and closing connections.

mod filter;
mod modes;

use super::close::kill_client;
use super::connection::Conn;
use super::describe::append_description;
use super::flags::SessionFlags;
use super::pause::{Pause, PauseScope, set_client_pause};
use crate::blocking::UnblockReason;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use crate::tracking::commands as tracking;
use dovetail_base::{ConnId, Micros};
use dovetail_command::ctx::BlockedOn;
use dovetail_command::options::{choice, integer, is, timeout_millis};
use dovetail_command::rows::{ADMIN, ALL_NODES, CLIENTS_ONLY, VARIES};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Flags, Group, Outcome, refuse};
use dovetail_resp::Args;
use filter::{Address, Filter, FilterUse};

const QUICK: Flags = CLIENTS_ONLY.union(Flags::ALLOW_BUSY);

const FILTERS: &str = "[TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] \
    [ID client-id [client-id ...]] [USER username] [ADDR ip:port] [LADDR ip:port] \
    [SKIPME <YES | NO>] [MAXAGE maxage] [NAME name] [IDLE idle] [FLAGS flags] [LIB-NAME lib-name] \
    [LIB-VER lib-ver] [DB db] [CAPA capa] [IP ip] [NOT-TYPE type] [NOT-ID client-id [client-id ...]] \
    [NOT-USER username] [NOT-ADDR ip:port] [NOT-LADDR ip:port] [NOT-NAME name] [NOT-FLAGS flags] \
    [NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver] [NOT-DB db] [NOT-CAPA capa] [NOT-IP ip]";

const fn sub(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Connection, since, "O(1)")
        .flags(QUICK)
}

const fn over_all(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(
            Group::Connection,
            since,
            "O(N) where N is the number of connections",
        )
        .flags(ADMIN)
}

pub(crate) const SPECS: &[ServerSpec] = &[container("client", Group::Connection, "2.4.0")
    .traits(Traits::KEEPS_CACHING_CHOICE)
    .doc("", "Manages client connections.")
    .subcommands(&[
        sub("caching", 3, "6.0.0", tracking::caching)
            .flags(CLIENTS_ONLY)
            .doc(
                "<YES | NO>",
                "Decides whether the keys of the next command are tracked, in the modes OPTIN and OPTOUT.",
            ),
        sub("capa", -3, "8.0.0", modes::capa).doc(
            "capability [capability ...]",
            "Announces the capabilities of the client.",
        ),
        sub("getname", 2, "2.6.9", getname).doc("", "Returns the name of the connection."),
        sub("getredir", 2, "6.0.0", tracking::getredir).doc(
            "",
            "Returns the id of the connection that receives this one's invalidation messages, -1 for none.",
        ),
        help(Group::Connection, "5.0.0"),
        sub("id", 2, "5.0.0", id).doc("", "Returns the id of the connection."),
        sub("import-source", 3, "8.1.0", modes::import_source)
            .flags(CLIENTS_ONLY)
            .doc(
                "<ON | OFF>",
                "Marks the connection as the source of a data import.",
            ),
        sub("info", 2, "6.2.0", |ctx, _| describe(ctx, &[ctx.conn]))
            .flags(CLIENTS_ONLY)
            .doc("", "Describes the connection in one line.")
            .tips(VARIES),
        over_all("kill", -3, "2.4.0", kill)
            .doc("<ip:port | filter [filter ...]>", "Closes connections.")
            .history(&[
                ("2.8.12", "Filters."),
                ("3.2.0", "`TYPE master`."),
                ("5.0.0", "`TYPE replica`."),
                ("6.2.0", "`LADDR`."),
                ("7.4.0", "`MAXAGE`."),
            ]),
        over_all("list", -2, "2.4.0", list)
            .doc(FILTERS, "Describes connections, one per line.")
            .tips(VARIES),
        sub("no-evict", 3, "7.0.0", modes::no_evict)
            .flags(QUICK.union(Flags::ADMIN))
            .doc(
                "<ON | OFF>",
                "Protects the connection from client eviction.",
            ),
        sub("no-touch", 3, "7.2.0", modes::no_touch).doc(
            "<ON | OFF>",
            "Controls whether commands of the connection update the access time of keys.",
        ),
        over_all("pause", -3, "3.0.0", pause)
            .cost("O(1)")
            .doc(
                "timeout [WRITE | ALL]",
                "Pauses the commands of all clients.",
            )
            .history(&[("6.2.0", "`WRITE` and `ALL`.")]),
        sub("reply", 3, "3.2.0", modes::reply)
            .flags(QUICK.union(Flags::NO_MULTI))
            .doc(
                "<ON | OFF | SKIP>",
                "Switches the replies to the connection on or off.",
            ),
        sub("setinfo", 4, "7.2.0", modes::setinfo)
            .doc(
                "<LIB-NAME libname | LIB-VER libver>",
                "Sets the name or version of the client's library.",
            )
            .tips(ALL_NODES),
        sub("setname", 3, "2.6.9", modes::setname)
            .doc("connection-name", "Sets the name of the connection.")
            .tips(ALL_NODES),
        sub("tracking", -3, "6.0.0", tracking::tracking)
            .cost("O(1); some options may add complexity")
            .flags(CLIENTS_ONLY)
            .doc(
                "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] \
                 [OPTOUT] [NOLOOP]",
                "Controls whether the server tells the connection when keys change that it has read.",
            ),
        sub("trackinginfo", 2, "6.2.0", tracking::trackinginfo)
            .flags(CLIENTS_ONLY)
            .doc(
                "",
                "Returns the options of CLIENT TRACKING for the connection.",
            ),
        over_all("unblock", -3, "5.0.0", unblock)
            .cost("O(log N) where N is the number of connections")
            .doc("client-id [TIMEOUT | ERROR]", "Unblocks a blocked client."),
        over_all("unpause", 2, "6.2.0", unpause)
            .cost("O(N) where N is the number of paused connections")
            .doc("", "Ends the pause of CLIENT PAUSE."),
    ])];

fn getname(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let name = ctx.session().name.clone();
    ctx.reply
        .bulk_or_null(Some(name).filter(|name| !name.is_empty()));
    Ok(())
}

fn id(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let id = ctx.session().client_id;
    ctx.reply.unsigned(id);
    Ok(())
}

/// Replies with a line for each of the connections `ids`.
fn describe(ctx: &mut ServerCtx<'_>, ids: &[ConnId]) -> Outcome {
    let ages = ctx.server.clients.ages(ctx.now);
    let mut text = Vec::new();
    for conn in ids.iter().filter_map(|id| ctx.server.clients.get(*id)) {
        append_description(&mut text, conn, ctx.server.tracking, ctx.commands, ages);
        text.push(b'\n');
    }
    ctx.reply.verbatim("txt", &text);
    Ok(())
}

/// Replies: OK for the old form with an address; the number of closed connections for filters.
fn kill(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() == 3 {
        let address = Address::parse(args.get(2));
        let has_address = |conn: &Conn| address.matches(conn.session.shown_peer());
        let found = ctx.server.clients.in_order_where(has_address);
        let found = found.first().ok_or("ERR No such client")?.id;
        kill_client(ctx, found);
        ctx.reply.ok();
        return Ok(());
    }
    let filter = Filter::parse(ctx, args, FilterUse::Kill)?;
    let victims = matching(ctx, &filter);
    ctx.reply.count(victims.len());
    for victim in victims {
        kill_client(ctx, victim);
    }
    Ok(())
}

/// The connections that match a filter, oldest first.
fn matching(ctx: &ServerCtx<'_>, filter: &Filter<'_>) -> Vec<ConnId> {
    let clients = &ctx.server.clients;
    let is_wanted = |conn: &Conn| filter.matches(conn, ctx.conn, clients.ages(ctx.now));
    let chosen = match filter.client_ids() {
        Some(ids) => {
            let named = clients.with_client_ids(ids);
            named.filter(|conn| is_wanted(conn)).collect()
        }
        None => clients.in_order_where(is_wanted),
    };
    chosen.iter().map(|conn| conn.id).collect()
}

fn list(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let filter = Filter::parse(ctx, args, FilterUse::List)?;
    describe(ctx, &matching(ctx, &filter))
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`
fn pause(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let scopes = [("all", PauseScope::All), ("write", PauseScope::Writes)];
    let scope = choice(args.try_get(3).unwrap_or(b"all"), &scopes);
    let mut scope = scope.ok_or("ERR CLIENT PAUSE mode must be WRITE or ALL")?;
    if args.len() > 4 {
        return Err(CmdError::Syntax);
    }

    let millis = timeout_millis(args.get(2))?;
    let mut until = ctx.now.monotonic.plus(Micros::from_millis(millis));
    if let Some(running) = ctx.server.clients.pause
        && running.until > ctx.now.monotonic
    {
        // A new pause does not shorten or relax the current one.
        until = until.max(running.until);
        if running.scope == PauseScope::All {
            scope = PauseScope::All;
        }
    }

    set_client_pause(ctx, Some(Pause { until, scope }));
    ctx.reply.ok();
    Ok(())
}

/// `CLIENT UNBLOCK client-id [TIMEOUT|ERROR]`: replies with 1 if the client was blocked, else 0.
fn unblock(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let reason = match args.try_get(3).unwrap_or(b"timeout") {
        arg if is(arg, "timeout") => UnblockReason::Timeout,
        arg if is(arg, "error") => UnblockReason::Error,
        _ => return refuse("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
    };

    let id = u64::try_from(integer(args.get(2))?).ok();
    let found = id.and_then(|id| ctx.server.clients.find(id));
    // A flush has happened already, so neither a timeout nor an error would be true.
    let found =
        found.filter(|conn| ctx.server.blocked.awaited_by(*conn) != Some(&BlockedOn::Flush));

    let ending = SessionFlags::UNBLOCKED | SessionFlags::CLOSE_ASAP;
    if let Some(conn) = found.and_then(|conn| ctx.server.clients.get_mut(conn))
        && conn.session.flags.intersects(SessionFlags::BLOCKED)
        && !conn.session.flags.intersects(ending)
    {
        // The client gets its reply at the end of the iteration. Until then, the flag makes a second CLIENT UNBLOCK
        // return 0.
        conn.session.flags.insert(SessionFlags::UNBLOCKED);
        let id = conn.id;
        debug_assert_ne!(id, ctx.conn, "a client that runs a command is not blocked");
        ctx.server.blocked.unblock(id, reason);
        ctx.reply.integer(1);
    } else {
        ctx.reply.integer(0);
    }
    Ok(())
}

fn unpause(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    set_client_pause(ctx, None);
    ctx.reply.ok();
    Ok(())
}
