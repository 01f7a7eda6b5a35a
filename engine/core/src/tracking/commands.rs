//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO: client-side caching.

use super::invalidate::{stop_tracking, update_tracking};
use super::table::{self, Exception, Mode};
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_command::options::{choice, is};
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_resp::Args;

const OTHER_BROADCAST: &str = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, \
    and then re-enabling it with a different mode.";
const OTHER_CHOICE: &str = "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and \
    then re-enabling it with a different mode.";

/// A list with only the empty prefix, which matches every key.
const ANY_KEY: &[&[u8]] = &[b""];

#[derive(Debug, Default)]
struct TrackingOptions<'a> {
    redirect: Option<u64>,
    prefixes: Vec<&'a [u8]>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
}

impl<'a> TrackingOptions<'a> {
    /// Parses the options after `CLIENT TRACKING ON|OFF`.
    fn parse(ctx: &ServerCtx<'_>, args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 3);
        while let Some(arg) = options.next() {
            if is(arg, "redirect") && options.left() > 0 {
                if request.redirect.is_some() {
                    return refuse("ERR A client can only redirect to a single other client");
                }
                let id = u64::try_from(options.integer()?).ok();
                let existing = id.filter(|id| ctx.server.clients.find(*id).is_some());
                let missing = "ERR The client ID you want redirect to does not exist";
                request.redirect = Some(existing.ok_or(missing)?);
            } else if is(arg, "prefix") {
                request.prefixes.push(options.value()?);
            } else if is(arg, "bcast") {
                request.broadcast = true;
            } else if is(arg, "optin") {
                request.opt_in = true;
            } else if is(arg, "optout") {
                request.opt_out = true;
            } else if is(arg, "noloop") {
                request.no_loop = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }

        Ok(request)
    }

    /// The tracking mode that the options ask for. `current` is the client's mode if tracking is already on.
    fn mode(&self, current: Option<Mode>) -> Result<Mode, CmdError> {
        if !self.broadcast && !self.prefixes.is_empty() {
            return refuse("ERR PREFIX option requires BCAST mode to be enabled");
        }
        if current.is_some_and(|mode| (mode == Mode::Broadcast) != self.broadcast) {
            return refuse(OTHER_BROADCAST);
        }
        match (self.broadcast, self.opt_in, self.opt_out) {
            (true, false, false) => Ok(Mode::Broadcast),
            (true, ..) => refuse("ERR OPTIN and OPTOUT are not compatible with BCAST"),
            (false, true, true) => refuse("ERR You can't specify both OPTIN mode and OPTOUT mode"),
            (false, true, false) if current == Some(Mode::OptOut) => refuse(OTHER_CHOICE),
            (false, false, true) if current == Some(Mode::OptIn) => refuse(OTHER_CHOICE),
            (false, true, false) => Ok(Mode::OptIn),
            (false, false, true) => Ok(Mode::OptOut),
            (false, false, false) => Ok(Mode::Read),
        }
    }

    /// Refuses a prefix that begins with another prefix: the client would get two invalidations for one key.
    fn check_prefixes(&self, ctx: &ServerCtx<'_>) -> Result<(), CmdError> {
        let overlap = |prefix: &[u8], what: &str, other: &[u8]| {
            let between = format!("' overlaps with {what} prefix '");
            let quoted = [prefix, between.as_bytes(), other];
            let after = "'. Prefixes for a single client must not overlap.";
            Err(CmdError::quoting("ERR Prefix '", &quoted.concat(), after))
        };

        let client = ctx.server.tracking.get(ctx.conn);
        for (index, prefix) in self.prefixes.iter().enumerate() {
            let overlaps = |other: &&[u8]| other.starts_with(prefix) || prefix.starts_with(other);
            let mut existing = client.into_iter().flat_map(|client| client.prefixes());
            if let Some(other) = existing.find(overlaps) {
                return overlap(prefix, "an existing", other);
            }
            let mut provided = self.prefixes[index + 1..].iter().copied();
            if let Some(other) = provided.find(overlaps) {
                return overlap(prefix, "another provided", other);
            }
        }
        Ok(())
    }
}

/// `CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]`
pub(crate) fn tracking(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let request = TrackingOptions::parse(ctx, args)?;
    let conn = ctx.conn;
    match args.get(2) {
        arg if is(arg, "off") => stop_tracking(ctx, conn),
        arg if is(arg, "on") => {
            let current = ctx
                .server
                .tracking
                .get(conn)
                .map(|client| client.options.mode);
            let mode = request.mode(current)?;
            request.check_prefixes(ctx)?;
            start(ctx, mode, &request);
        }
        _ => return Err(CmdError::Syntax),
    }
    ctx.reply.ok();
    Ok(())
}

/// Turns tracking on for this client, or changes its options.
fn start(ctx: &mut ServerCtx<'_>, mode: Mode, request: &TrackingOptions<'_>) {
    let options = table::Options {
        mode,
        no_loop: request.no_loop,
        redirect: request.redirect,
    };

    let prefixes = match request.prefixes.as_slice() {
        [] if mode == Mode::Broadcast => ANY_KEY,
        prefixes => prefixes,
    };

    let conn = ctx.conn;
    let client_id = ctx.session().client_id();
    let memory = ctx
        .server
        .tracking
        .start(conn, client_id, options, prefixes);
    ctx.session()
        .start_tracking(mode == Mode::Broadcast, memory);
    ctx.server.clients.update_memory(conn);
    update_tracking(ctx);
}

/// `CLIENT CACHING YES|NO`: makes an exception from OPTIN or OPTOUT for the client's next command.
pub(crate) fn caching(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let conn = ctx.conn;
    let flags = ctx.session().flags();

    let Some(client) = ctx.server.tracking.get_mut(conn) else {
        return refuse(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
             enabled",
        );
    };

    let mode = client.options.mode;
    let is_yes = choice(args.get(2), &[("yes", true), ("no", false)]).ok_or(CmdError::Syntax)?;
    if is_yes && mode != Mode::OptIn {
        return refuse(
            "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        );
    }
    if !is_yes && mode != Mode::OptOut {
        return refuse(
            "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
        );
    }

    // Inside a transaction, the exception applies to the rest of it.
    client.exception = if flags.intersects(SessionFlags::EXECUTING) {
        Exception::Now
    } else {
        Exception::Next
    };
    ctx.reply.ok();
    Ok(())
}

pub(crate) fn getredir(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let redirect = ctx.server.tracking.redirect(ctx.conn);
    ctx.reply.integer(redirect);
    Ok(())
}

/// `CLIENT TRACKINGINFO`
pub(crate) fn trackinginfo(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let flags = ctx.session().flags();
    let is_broken = flags.intersects(SessionFlags::TRACKING_REDIRECT_LOST);
    let client = ctx.server.tracking.get(ctx.conn);
    let mode = client.map(|client| client.options.mode);
    let is_exception = client.is_some_and(|client| client.has_exception());

    let table = [
        ("off", client.is_none()),
        ("on", client.is_some()),
        ("bcast", mode == Some(Mode::Broadcast)),
        ("optin", mode == Some(Mode::OptIn)),
        ("caching-yes", mode == Some(Mode::OptIn) && is_exception),
        ("optout", mode == Some(Mode::OptOut)),
        ("caching-no", mode == Some(Mode::OptOut) && is_exception),
        (
            "noloop",
            client.is_some_and(|client| client.options.no_loop),
        ),
        ("broken_redirect", is_broken),
    ];
    let flags = table.iter().filter(|(_, is_set)| *is_set);

    let reply = &mut ctx.reply;
    let redirect = ctx.server.tracking.redirect(ctx.conn);
    reply.map(3);
    reply.field("flags").set(flags.clone().count());
    for (name, _) in flags {
        reply.bulk(name.as_bytes());
    }
    reply.field("redirect").integer(redirect);
    match client {
        Some(client) => reply.field("prefixes").bulks(client.prefixes()),
        None => reply.field("prefixes").array(0),
    }
    Ok(())
}
