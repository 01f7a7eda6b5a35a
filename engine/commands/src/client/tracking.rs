//! CLIENT TRACKING, CACHING, GETREDIR and TRACKINGINFO: client-side caching.

use dovetail_base::number::parse_i64;
use dovetail_connections::SessionFlags;
use dovetail_context::modes::{stop_tracking, update_tracking};
use dovetail_context::options::is;
use dovetail_context::{CmdError, Ctx, Options, Outcome};
use dovetail_messages::tracking::{self, Exception, Mode};
use dovetail_resp::Args;

const OTHER_BROADCAST: &str = "ERR You can't switch BCAST mode on/off before disabling tracking for this client, \
    and then re-enabling it with a different mode.";
const OTHER_CHOICE: &str = "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and \
    then re-enabling it with a different mode.";

/// A list with only the empty prefix, which matches every key.
const ANY_KEY: &[&[u8]] = &[b""];

/// The options of a CLIENT TRACKING.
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
    fn parse(ctx: &Ctx<'_>, args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 3);
        while let Some(word) = options.next() {
            if is(word, "redirect") && options.left() > 0 {
                if request.redirect.is_some() {
                    return Err(CmdError::fixed(
                        "ERR A client can only redirect to a single other client",
                    ));
                }
                let id = parse_i64(options.value()?).ok_or(CmdError::NotInteger)?;
                let id = u64::try_from(id).ok();
                let known = id.filter(|id| ctx.clients.find(*id).is_some());
                let missing = "ERR The client ID you want redirect to does not exist";
                request.redirect = Some(known.ok_or(CmdError::fixed(missing))?);
            } else if is(word, "prefix") && options.left() > 0 {
                request.prefixes.push(options.value()?);
            } else if is(word, "bcast") {
                request.broadcast = true;
            } else if is(word, "optin") {
                request.opt_in = true;
            } else if is(word, "optout") {
                request.opt_out = true;
            } else if is(word, "noloop") {
                request.no_loop = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(request)
    }

    /// The tracking mode that the options ask for. `current` is the client's mode if tracking is already on.
    fn mode(&self, current: Option<Mode>) -> Result<Mode, CmdError> {
        let refuse = |text| Err(CmdError::fixed(text));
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
    fn check_prefixes(&self, ctx: &Ctx<'_>) -> Result<(), CmdError> {
        let overlap = |prefix: &[u8], what: &str, other: &[u8]| {
            let parts: [&[u8]; 7] = [
                b"ERR Prefix '",
                prefix,
                b"' overlaps with ",
                what.as_bytes(),
                b" prefix '",
                other,
                b"'. Prefixes for a single client must not overlap.",
            ];
            Err(CmdError::Bytes(parts.concat().into()))
        };
        let client = ctx.tracking.get(ctx.conn);
        for (at, prefix) in self.prefixes.iter().enumerate() {
            let overlaps = |other: &&[u8]| other.starts_with(prefix) || prefix.starts_with(other);
            let mut existing = client.into_iter().flat_map(|client| client.prefixes());
            if let Some(other) = existing.find(overlaps) {
                return overlap(prefix, "an existing", other);
            }
            let mut provided = self.prefixes[at + 1..].iter().copied();
            if let Some(other) = provided.find(overlaps) {
                return overlap(prefix, "another provided", other);
            }
        }
        Ok(())
    }
}

pub(super) fn tracking(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = TrackingOptions::parse(ctx, args)?;
    let conn = ctx.conn;
    match args.get(2) {
        word if is(word, "off") => stop_tracking(ctx, conn),
        word if is(word, "on") => {
            let current = ctx.tracking.get(conn).map(|client| client.options.mode);
            let mode = request.mode(current)?;
            request.check_prefixes(ctx)?;
            start(ctx, mode, &request);
        }
        _ => return Err(CmdError::Syntax),
    }
    ctx.reply.ok();
    Ok(())
}

fn start(ctx: &mut Ctx<'_>, mode: Mode, request: &TrackingOptions<'_>) {
    let options = tracking::Options {
        mode,
        no_loop: request.no_loop,
        redirect: request.redirect,
    };
    let prefixes = match request.prefixes.as_slice() {
        [] if mode == Mode::Broadcast => ANY_KEY,
        prefixes => prefixes,
    };
    let (conn, session) = (ctx.conn, ctx.session());
    session.flags.clear(SessionFlags::TRACKING_STATE);
    session.flags.set(SessionFlags::TRACKING);
    let is_broadcast = mode == Mode::Broadcast;
    let flag = SessionFlags::TRACKING_BROADCAST;
    session.flags.put(flag, is_broadcast);
    let client_id = session.client_id;
    let memory = ctx.tracking.start(conn, client_id, options, prefixes);
    ctx.session().prefixes_bytes += memory;
    ctx.clients.update_memory(conn);
    update_tracking(ctx);
}

pub(super) fn caching(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let (conn, flags) = (ctx.conn, ctx.session().flags);
    let Some(client) = ctx.tracking.get_mut(conn) else {
        return Err(CmdError::fixed(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode \
             enabled",
        ));
    };
    let mode = client.options.mode;
    match args.get(2) {
        word if is(word, "yes") && mode != Mode::OptIn => {
            return Err(CmdError::fixed(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            ));
        }
        word if is(word, "no") && mode != Mode::OptOut => {
            return Err(CmdError::fixed(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            ));
        }
        word if is(word, "yes") || is(word, "no") => {
            client.exception = match flags.intersects(SessionFlags::EXECUTING) {
                true => Exception::Now,
                false => Exception::Next,
            }
        }
        _ => return Err(CmdError::Syntax),
    }
    ctx.reply.ok();
    Ok(())
}

pub(super) fn getredir(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let redirect = ctx.tracking.redirect(ctx.conn);
    ctx.reply.integer(redirect);
    Ok(())
}

pub(super) fn trackinginfo(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    let session_flags = ctx.session().flags;
    let client = ctx.tracking.get(ctx.conn);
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
        ("noloop", client.is_some_and(|it| it.options.no_loop)),
        (
            "broken_redirect",
            session_flags.intersects(SessionFlags::TRACKING_REDIRECT_LOST),
        ),
    ];
    let flags: Vec<&str> = (table.iter())
        .filter(|(_, is_set)| *is_set)
        .map(|(name, _)| *name)
        .collect();
    let reply = &mut ctx.reply;
    reply.map(3);
    reply.field("flags").set(flags.len());
    for flag in flags {
        reply.bulk(flag.as_bytes());
    }
    reply
        .field("redirect")
        .integer(ctx.tracking.redirect(ctx.conn));
    reply
        .field("prefixes")
        .array(client.map_or(0, |client| client.prefixes().len()));
    for prefix in client.into_iter().flat_map(|client| client.prefixes()) {
        reply.bulk(prefix);
    }
    Ok(())
}
