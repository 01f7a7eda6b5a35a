//! The lines that MONITOR clients get.

use super::redact::redacted;
use crate::acl::shows_request;
use crate::client::{SessionFlags, send_message};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_acl::KeyScope;
use dovetail_command::CommandId;
use dovetail_command::spec::Flags;
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::poller::Endpoint;
use std::fmt::Write;

/// Sends a command to all MONITOR clients. The line names `origin`, or the client's address if there is none.
#[cold]
pub(crate) fn feed_monitors(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    origin: Option<&str>,
) {
    let row = ctx.commands.row(command);
    let skipped = row
        .flags
        .intersects(Flags::SKIP_MONITOR.union(Flags::ADMIN));
    if skipped {
        return;
    }
    let redacted = redacted(row, args);
    write_to_monitors(
        ctx,
        &redacted.as_ref().map_or(*args, OwnedArgs::args),
        origin,
    );
}

/// Shows a command that runs a script to all MONITOR clients, before the commands of the script. It is shown even if
/// the script does not exist.
pub(crate) fn show_script_to_monitors(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) {
    let flags = ctx.commands.row(command).flags;
    if flags.intersects(Flags::SKIP_MONITOR) {
        write_to_monitors(ctx, args, None);
    }
}

/// Sends a line to the MONITOR clients that may read its keys. It names `origin`, or the client's address if there is none.
#[cold]
fn write_to_monitors(ctx: &mut ServerCtx<'_>, args: &Args<'_>, origin: Option<&str>) {
    let mut line = ReplyBuf::new();
    *line.tail() = monitor_line(ctx, args, origin).into_bytes();

    let command = ctx.acl.command(b"monitor").unwrap_or_default();
    for monitor in ctx.server.clients.monitors().to_vec() {
        let conn = ctx.server.clients.get(monitor);
        if conn.is_none_or(|conn| conn.session().has(SessionFlags::REPLY_OFF)) {
            continue;
        }
        debug_assert!(
            conn.is_some_and(|conn| conn.session().has(SessionFlags::MONITOR)),
            "{monitor:?} would see the commands of all clients"
        );
        let scope = KeyScope::new(conn.and_then(|conn| conn.session().user()), command);
        if shows_request(&scope, ctx.commands, Some(ctx.db), args) {
            send_message(ctx, monitor, &mut line);
        }
    }
}

/// Formats a command as MONITOR shows it: the time, the database, the origin, and each argument in
/// quotes with escapes. The line is a complete RESP simple string.
fn monitor_line(ctx: &mut ServerCtx<'_>, args: &Args<'_>, origin: Option<&str>) -> String {
    let now = ctx.now.unix_us;
    let secs = now / 1_000_000;
    let micros = now % 1_000_000;
    let socket = ctx.session().socket_info();
    let from = match (origin, &socket.peer, &socket.local) {
        (Some(origin), _, _) => origin.to_owned(),
        (None, peer @ Endpoint::Ip(_), _) => peer.to_string(),
        (None, Endpoint::Unix(_), Endpoint::Unix(path)) => format!("unix:{path}"),
        (None, Endpoint::Unix(_), Endpoint::Ip(_)) => return String::new(),
    };

    let mut line = format!("+{secs}.{micros:06} [{} {from}]", ctx.db.0);
    line.reserve(args.wire_bytes());
    for arg in args.iter_from(0) {
        line.push(' ');
        push_quoted(&mut line, arg);
    }
    line.push_str("\r\n");
    line
}

/// Appends `arg` in double quotes, with escapes for all bytes but printable ASCII.
fn push_quoted(line: &mut String, arg: &[u8]) {
    const BELL: u8 = 0x07;
    const BACKSPACE: u8 = 0x08;

    line.push('"');
    for &byte in arg {
        match byte {
            b'\\' | b'"' => line.extend(['\\', char::from(byte)]),
            b'\n' => line.push_str("\\n"),
            b'\r' => line.push_str("\\r"),
            b'\t' => line.push_str("\\t"),
            BELL => line.push_str("\\a"),
            BACKSPACE => line.push_str("\\b"),
            b' '..=b'~' => line.push(char::from(byte)),
            _ => {
                // Writing to a string cannot fail.
                let _ = write!(line, "\\x{byte:02x}");
            }
        }
    }
    line.push('"');
}
