//! Rejects a client's request (`rejectCommand` in Redis): sends the error, and marks or aborts the client's transaction.

use super::Flow;
use super::checks::slots::is_redirection;
use super::request_info::runs_queue;
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx, ServerSpec};
use crate::stats::{error_text, reply_with_error};
use crate::tracking::begin_tracked_request;
use crate::transaction::discard_transaction;
use dovetail_command::table::LookupError;
use dovetail_command::{CmdError, CommandId, opaque};
use dovetail_resp::{Args, HTTP_WARNING, is_http};
use dovetail_seam::log_event;

/// The error for an unknown command repeats at most this much of its arguments.
const QUOTED_ARGS_BYTES: usize = 128;

/// Disconnects a replica that sent a command with a reply. The reply would be mixed into the replica's stream of
/// changes, and the replica would execute it as a change.
pub(super) fn disconnect_replica(
    ctx: &mut ServerCtx<'_>,
    command: Option<CommandId>,
    reply: &[u8],
) -> Flow {
    let name = command.map_or("<unknown>", |command| &*ctx.commands.row(command).full_name);
    let replica = ctx.server.clients.peer_text(ctx.conn);
    let line =
        format!("Replica generated a reply to command '{name}', disconnecting it: {replica}");
    ctx.host.log(log_event::REPLICA_REPLIED, &line);

    if let Some(error) = reply.strip_prefix(b"-").map(error_text) {
        let line = format!(
            "== CRITICAL == This master is sending an error to its replica: '{error}' after processing \
                 the command '{name}'"
        );
        ctx.host.log(log_event::REPLICA_REPLIED, &line);
    }

    ctx.server.clients.close_now(ctx.conn);
    Flow::Halt
}

/// Replies with an error instead of running the command. Inside MULTI, EXEC will fail because of it.
#[cold]
pub(crate) fn refuse(ctx: &mut ServerCtx<'_>, command: CommandId, error: &CmdError) -> Flow {
    ctx.server.stats.count_rejected(command);
    if runs_queue(ctx, command) {
        return refuse_exec(ctx, command, error);
    }
    ctx.session().transaction_mut().abort();
    send_refusal(ctx, Some(command), error)
}

/// Refuses an EXEC, which ends the transaction if there is one.
fn refuse_exec(ctx: &mut ServerCtx<'_>, command: CommandId, error: &CmdError) -> Flow {
    discard_transaction(ctx);
    debug_assert!(
        runs_queue(ctx, command),
        "only EXEC ends a transaction that is refused"
    );
    if is_redirection(error) {
        return send_refusal(ctx, Some(command), error);
    }
    let text = error.to_string();
    let reason = text.strip_prefix("ERR ").unwrap_or(&text);
    let text = format!("EXECABORT Transaction discarded because of: {reason}");
    send_refusal(ctx, Some(command), &CmdError::text(text))
}

/// Sends the error for a refused request. `command` is `None` if the request names no known command.
fn send_refusal(ctx: &mut ServerCtx<'_>, command: Option<CommandId>, error: &CmdError) -> Flow {
    let mark = ctx.reply.buf.mark();
    reply_with_error(ctx, error);
    let session = ctx.session();
    if session.has(SessionFlags::REPLY_OFF | SessionFlags::REPLY_SKIP_NEXT) {
        session.clear_flags(SessionFlags::REPLY_SKIP_NEXT);
        ctx.reply.buf.truncate(mark);
    } else if session.has(SessionFlags::REPLICA) {
        return disconnect_replica(ctx, command, &[b"-", &*error.line()].concat());
    }
    Flow::Continue
}

/// Refuses a request for an unknown command, or with the wrong number of arguments.
#[cold]
pub(super) fn refuse_malformed(
    ctx: &mut ServerCtx<'_>,
    command: Result<CommandId, LookupError>,
    args: &Args<'_>,
) -> Flow {
    let flags = ctx.session().flags();
    if flags.intersects(SessionFlags::CLOSING) {
        return Flow::Halt;
    }
    if flags.intersects(SessionFlags::TRACKING) {
        begin_tracked_request(ctx, None);
    }

    ctx.session().note_unknown_command();
    match command {
        Ok(command) => {
            ctx.session().note_command(command);
            let name = ctx.commands.row(command).full_name.clone();
            refuse(ctx, command, &CmdError::Arity(name))
        }
        Err(LookupError::Subcommand(container)) => {
            let container = ctx.commands.row(container).full_name.to_uppercase();
            let hint = format!("'. Try {container} HELP.");
            let sub = args.get(1);
            let sub = &sub[..sub.len().min(QUOTED_ARGS_BYTES)];
            ctx.session().transaction_mut().abort();
            send_refusal(
                ctx,
                None,
                &CmdError::quoting("ERR unknown subcommand '", sub, &hint),
            )
        }
        Err(LookupError::Command) => {
            let name = args.get(0);
            if is_http(name) {
                return close_http(ctx);
            }
            ctx.session().transaction_mut().abort();
            // In Sentinel mode, give no hint: the command may be valid, but only on data servers.
            let hint = match ctx.host.sentinel() {
                Some(_) => None,
                None => hint_for(ctx, args),
            };
            let error = unknown_command(args, hint);
            send_refusal(ctx, None, &CmdError::Bytes(error))
        }
    }
}

/// Closes a connection that speaks HTTP, without a reply: a web page may abuse a user's browser to send
/// commands.
fn close_http(ctx: &mut ServerCtx<'_>) -> Flow {
    let now = ctx.now;
    if ctx.server.clients.may_warn(log_event::HTTP_REFUSED, now) {
        ctx.host.log(log_event::HTTP_REFUSED, HTTP_WARNING);
    }
    ctx.server.clients.close_now(ctx.conn);
    Flow::Halt
}

/// The hint for an unknown command: the option or the module that it needs.
///
/// Anybody can ask for it without a login, so it must be cheap, and must not depend on the names of other commands, which
/// `rename-command` may have made secret.
fn hint_for(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Option<String> {
    let is_named = |spec: &ServerSpec| spec.info.name.as_bytes().eq_ignore_ascii_case(args.get(0));
    if ctx.server.clients.testing().is_none() && crate::commands::TEST.iter().any(is_named) {
        return Some("start the server with --test-server or enable-test-commands".to_owned());
    }

    let is_authenticated = !ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::AUTH_REQUIRED);
    opaque::reason_for_unknown_command(ctx, args, is_authenticated)
}

/// The error for an unknown command repeats at most this many bytes of its name.
const QUOTED_NAME_BYTES: usize = 128;

/// The error for an unknown command. It repeats the arguments up to a length, and ends with the `hint`.
fn unknown_command(args: &Args<'_>, hint: Option<String>) -> Box<[u8]> {
    let name = args.get(0);

    let mut quoted_args = Vec::new();
    for arg in args.iter_from(1) {
        if quoted_args.len() >= QUOTED_ARGS_BYTES {
            break;
        }
        let room = QUOTED_ARGS_BYTES - quoted_args.len();
        quoted_args.push(b'\'');
        quoted_args.extend_from_slice(&arg[..arg.len().min(room)]);
        quoted_args.extend_from_slice(b"' ");
    }

    let name = &name[..name.len().min(QUOTED_NAME_BYTES)];
    let hint = hint.map(|hint| format!("({hint})")).unwrap_or_default();
    let separator: &[u8] = if args.len() > 1 {
        b"', with args beginning with: "
    } else if hint.is_empty() {
        b"'"
    } else {
        b"' "
    };

    let parts: [&[u8]; 5] = [
        b"ERR unknown command '",
        name,
        separator,
        &quoted_args,
        hint.as_bytes(),
    ];
    parts.concat().into()
}
