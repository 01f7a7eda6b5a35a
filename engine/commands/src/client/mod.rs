//! CLIENT: listing, naming, pausing, unblocking and closing connections.

mod filter;
mod modes;
mod tracking;

use crate::common::timeout_millis;
use crate::rows::{ADMIN, ALL_NODES, CLIENTS_ONLY, VARIES, container, help};
use dovetail_base::number::parse_i64;
use dovetail_base::{ConnId, Micros};
use dovetail_connections::{Pause, PauseScope, SessionFlags};
use dovetail_context::client_info;
use dovetail_context::ctx::UnblockReason;
use dovetail_context::options::is;
use dovetail_context::spec::{Handler, Traits};
use dovetail_context::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_resp::Args;
use filter::Filter;

const QUICK: Flags = CLIENTS_ONLY.union(Flags::ALLOW_BUSY);

const FILTERS: &str = "[TYPE <NORMAL | MASTER | PRIMARY | SLAVE | REPLICA | PUBSUB>] \
    [ID client-id [client-id ...]] [USER username] [ADDR ip:port] [LADDR ip:port] \
    [SKIPME <YES | NO>] [MAXAGE maxage] [NAME name] [IDLE idle] [FLAGS flags] [LIB-NAME lib-name] \
    [LIB-VER lib-ver] [DB db] [CAPA capa] [IP ip] [NOT-TYPE type] [NOT-ID client-id [client-id ...]] \
    [NOT-USER username] [NOT-ADDR ip:port] [NOT-LADDR ip:port] [NOT-NAME name] [NOT-FLAGS flags] \
    [NOT-LIB-NAME lib-name] [NOT-LIB-VER lib-ver] [NOT-DB db] [NOT-CAPA capa] [NOT-IP ip]";

const fn sub(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::Connection, since, "O(1)")
        .flags(QUICK)
}

const fn over_all(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(
            Group::Connection,
            since,
            "O(N) where N is the number of connections",
        )
        .flags(ADMIN)
}

pub(crate) const SPECS: &[Spec] = &[container("client", Group::Connection, "2.4.0")
    .traits(Traits::KEEPS_CACHING_CHOICE)
    .doc("", "Manages client connections.")
    .subcommands(&[
        sub("caching", 3, tracking::caching, "6.0.0")
            .flags(CLIENTS_ONLY)
            .doc(
                "<YES | NO>",
                "Decides whether the keys of the next command are tracked, in the modes OPTIN and OPTOUT.",
            ),
        sub("capa", -3, modes::capa, "8.0.0").doc(
            "capability [capability ...]",
            "Announces the capabilities of the client.",
        ),
        sub("getname", 2, getname, "2.6.9").doc("", "Returns the name of the connection."),
        sub("getredir", 2, tracking::getredir, "6.0.0").doc(
            "",
            "Returns the id of the connection that receives this one's invalidation messages, -1 for none.",
        ),
        help(Group::Connection, "5.0.0"),
        sub("id", 2, id, "5.0.0").doc("", "Returns the id of the connection."),
        sub("import-source", 3, modes::import_source, "8.1.0")
            .flags(CLIENTS_ONLY)
            .doc(
                "<ON | OFF>",
                "Marks the connection as the source of a data import.",
            ),
        sub("info", 2, info, "6.2.0")
            .flags(CLIENTS_ONLY)
            .doc("", "Describes the connection in one line.")
            .tips(VARIES),
        over_all("kill", -3, kill, "2.4.0")
            .doc("<ip:port | filter [filter ...]>", "Closes connections.")
            .history(&[
                ("2.8.12", "Filters."),
                ("3.2.0", "`TYPE master`."),
                ("5.0.0", "`TYPE replica`."),
                ("6.2.0", "`LADDR`."),
                ("7.4.0", "`MAXAGE`."),
            ]),
        over_all("list", -2, list, "2.4.0")
            .doc(FILTERS, "Describes connections, one per line.")
            .tips(VARIES),
        sub("no-evict", 3, modes::no_evict, "7.0.0")
            .flags(QUICK.union(Flags::ADMIN))
            .doc(
                "<ON | OFF>",
                "Protects the connection from client eviction.",
            ),
        sub("no-touch", 3, modes::no_touch, "7.2.0").doc(
            "<ON | OFF>",
            "Controls whether commands of the connection update the access time of keys.",
        ),
        over_all("pause", -3, pause, "3.0.0")
            .of(Group::Connection, "3.0.0", "O(1)")
            .doc(
                "timeout [WRITE | ALL]",
                "Pauses the commands of all clients.",
            )
            .history(&[("6.2.0", "`WRITE` and `ALL`.")]),
        sub("reply", 3, modes::reply, "3.2.0")
            .flags(QUICK.union(Flags::NO_MULTI))
            .doc(
                "<ON | OFF | SKIP>",
                "Switches the replies to the connection on or off.",
            ),
        sub("setinfo", 4, modes::setinfo, "7.2.0")
            .doc(
                "<LIB-NAME libname | LIB-VER libver>",
                "Sets the name or version of the client's library.",
            )
            .tips(ALL_NODES),
        sub("setname", 3, modes::setname, "2.6.9")
            .doc("connection-name", "Sets the name of the connection.")
            .tips(ALL_NODES),
        sub("tracking", -3, tracking::tracking, "6.0.0")
            .of(
                Group::Connection,
                "6.0.0",
                "O(1); some options may add complexity",
            )
            .flags(CLIENTS_ONLY)
            .doc(
                "<ON | OFF> [REDIRECT client-id] [PREFIX prefix [PREFIX prefix ...]] [BCAST] [OPTIN] \
                 [OPTOUT] [NOLOOP]",
                "Controls whether the server tells the connection when keys change that it has read.",
            ),
        sub("trackinginfo", 2, tracking::trackinginfo, "6.2.0")
            .flags(CLIENTS_ONLY)
            .doc(
                "",
                "Returns the options of CLIENT TRACKING for the connection.",
            ),
        over_all("unblock", -3, unblock, "5.0.0")
            .of(
                Group::Connection,
                "5.0.0",
                "O(log N) where N is the number of connections",
            )
            .doc("client-id [TIMEOUT | ERROR]", "Unblocks a blocked client."),
        over_all("unpause", 2, unpause, "6.2.0")
            .of(
                Group::Connection,
                "6.2.0",
                "O(N) where N is the number of paused connections",
            )
            .doc("", "Ends the pause of CLIENT PAUSE."),
    ])];

fn getname(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let name = ctx.session().name.clone();
    ctx.reply
        .bulk_or_null(Some(name).filter(|name| !name.is_empty()));
    Ok(())
}

fn id(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let id = ctx.session().client_id;
    ctx.reply.unsigned(id);
    Ok(())
}

fn info(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let mut text = String::new();
    if let Some(conn) = ctx.clients.get(ctx.conn) {
        client_info::write(&mut text, conn, ctx.tracking, ctx.commands, ctx.now);
    }
    text.push('\n');
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// Replies: OK for the old form with an address; the number of closed connections for filters.
fn kill(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() == 3 {
        let wanted = args.get(2);
        let found = ctx
            .clients
            .in_order()
            .into_iter()
            .find(|conn| conn.session.peer_text().as_bytes() == wanted)
            .map(|conn| conn.id);
        let found = found.ok_or(CmdError::fixed("ERR No such client"))?;
        ctx.effects().kill.push(found);
        ctx.reply.ok();
        return Ok(());
    }
    let filter = Filter::parse(ctx, args, 2, filter::SkipMe::Yes)?;
    let victims = matching(ctx, &filter);
    ctx.reply.count(victims.len());
    ctx.effects().kill.extend(victims);
    Ok(())
}

/// The connections that match a filter, oldest first.
fn matching(ctx: &Ctx<'_>, filter: &Filter<'_>) -> Vec<ConnId> {
    let all = ctx.clients.in_order();
    let chosen = all
        .into_iter()
        .filter(|conn| filter.matches(conn, ctx.conn, ctx.now.monotonic));
    chosen.map(|conn| conn.id).collect()
}

fn list(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let filter = Filter::parse(ctx, args, 2, filter::SkipMe::No)?;
    let mut text = String::new();
    for id in matching(ctx, &filter) {
        if let Some(conn) = ctx.clients.get(id) {
            client_info::write(&mut text, conn, ctx.tracking, ctx.commands, ctx.now);
            text.push('\n');
        }
    }
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

fn pause(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let scope = match args.try_get(3) {
        None => PauseScope::All,
        Some(word) if is(word, "all") => PauseScope::All,
        Some(word) if is(word, "write") => PauseScope::Writes,
        Some(_) => {
            return Err(CmdError::fixed(
                "ERR CLIENT PAUSE mode must be WRITE or ALL",
            ));
        }
    };
    if args.len() > 4 {
        return Err(CmdError::Syntax);
    }
    let millis = timeout_millis(args.get(2))?;
    let mut until = ctx.now.monotonic.plus(Micros::from_millis(millis));
    let mut scope = scope;
    if let Some(running) = ctx
        .clients
        .pause
        .filter(|pause| pause.until > ctx.now.monotonic)
    {
        // A new pause does not shorten or relax the current one.
        until = until.max(running.until);
        if running.scope == PauseScope::All {
            scope = PauseScope::All;
        }
    }
    ctx.effects().pause = Some(Some(Pause { until, scope }));
    ctx.reply.ok();
    Ok(())
}

fn unblock(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let how = match args.try_get(3) {
        None => UnblockReason::Timeout,
        Some(word) if is(word, "timeout") => UnblockReason::Timeout,
        Some(word) if is(word, "error") => UnblockReason::Error,
        Some(_) => {
            return Err(CmdError::fixed(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
    };
    let id = parse_i64(args.get(2)).ok_or(CmdError::NotInteger)?;
    let found = u64::try_from(id).ok().and_then(|id| ctx.clients.find(id));
    let blocked = found
        .and_then(|conn| ctx.clients.get_mut(conn))
        .filter(|conn| {
            let over = SessionFlags(SessionFlags::UNBLOCKED.0 | SessionFlags::CLOSE_ASAP.0);
            conn.session.flags.intersects(SessionFlags::BLOCKED)
                && !conn.session.flags.intersects(over)
        });
    let is_blocked = blocked.is_some();
    if let Some(conn) = blocked {
        // The client gets its reply at the end of the turn. The flag makes a second CLIENT UNBLOCK
        // return 0 until then.
        conn.session.flags.set(SessionFlags::UNBLOCKED);
        let id = conn.id;
        debug_assert_ne!(id, ctx.conn, "a client that runs a command is not blocked");
        ctx.effects().unblock.push((id, how));
    }
    ctx.reply.integer(i64::from(is_blocked));
    Ok(())
}

fn unpause(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.effects().pause = Some(None);
    ctx.reply.ok();
    Ok(())
}

/// Parses a client id; it must be positive.
fn client_id(word: &[u8]) -> Option<u64> {
    let id = parse_i64(word).and_then(|id| u64::try_from(id).ok());
    id.filter(|id| *id > 0)
}
