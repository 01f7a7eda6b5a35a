//! CLIENT subcommands that change the connection that sent the command.

use crate::client::connection_commands::{client_name, is_plain};
use crate::client::flags::SessionFlags;
use crate::client::session::ReplyMode;
use crate::ctx::{Caller as _, ServerCtx};
use bytes::Bytes;
use dovetail_command::options::{choice, is};
use dovetail_command::{CmdError, Outcome, refuse};
use dovetail_resp::Args;

fn switch(arg: &[u8]) -> Result<bool, CmdError> {
    choice(arg, &[("on", true), ("off", false)]).ok_or(CmdError::Syntax)
}

pub(super) fn capa(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.iter_from(2).any(|arg| is(arg, "redirect")) {
        ctx.session().flags.insert(SessionFlags::CAPA_REDIRECT);
    }
    ctx.reply.ok();
    Ok(())
}

pub(super) fn import_source(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let on = switch(args.get(2))?;
    if on && !ctx.config.replication.import_mode {
        return refuse("ERR Server is not in import mode");
    }
    ctx.session().flags.set(SessionFlags::IMPORT_SOURCE, on);
    ctx.reply.ok();
    Ok(())
}

pub(super) fn no_evict(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let on = switch(args.get(2))?;
    ctx.session().flags.set(SessionFlags::NO_EVICT, on);
    ctx.server.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

pub(super) fn no_touch(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let on = switch(args.get(2))?;
    ctx.session().flags.set(SessionFlags::NO_TOUCH, on);
    ctx.keyspace.set_touching(!on);
    ctx.reply.ok();
    Ok(())
}

/// Replies: OK for ON, nothing otherwise.
pub(super) fn reply(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mode = match args.get(2) {
        arg if is(arg, "on") => ReplyMode::On,
        arg if is(arg, "off") => ReplyMode::Off,
        arg if is(arg, "skip") => ReplyMode::Skip,
        _ => return Err(CmdError::Syntax),
    };
    let session = ctx.session();
    if mode == ReplyMode::Skip && session.flags.intersects(SessionFlags::REPLY_OFF) {
        return Ok(());
    }
    session.set_reply_mode(mode);
    if mode == ReplyMode::On {
        ctx.reply.ok();
    }
    Ok(())
}

/// `CLIENT SETINFO LIB-NAME|LIB-VER value`
pub(super) fn setinfo(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let attribute = args.get(2);
    let value = args.get(3);
    let is_name = is(attribute, "lib-name");
    if !is_name && !is(attribute, "lib-ver") {
        let before = "ERR Unrecognized option '";
        return Err(CmdError::quoting(before, attribute, "'"));
    }
    if !is_plain(value) {
        let after = " cannot contain spaces, newlines or special characters.";
        return Err(CmdError::quoting("ERR ", attribute, after));
    }

    let value = Bytes::copy_from_slice(value);
    let session = ctx.session();
    if is_name {
        session.lib_name = value;
    } else {
        session.lib_ver = value;
    }
    ctx.server.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}

/// An empty name removes the name of the connection.
pub(super) fn setname(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.session().name = client_name(args.get(2))?;
    ctx.server.clients.update_memory(ctx.conn);
    ctx.reply.ok();
    Ok(())
}
