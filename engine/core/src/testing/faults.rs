//! The faults that TEST.FAULT has set up, and how they hit requests.
//!
//! A request is judged once, after all other checks have admitted it. A transaction is one request, which is judged at EXEC.

use super::testing;
use crate::client::{Awaited, Clients, Conn, Session, SessionFlags, kill_client};
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{Refusal, commands_of_exec, each_key};
use dovetail_base::glob::{self, CaseFold};
use dovetail_base::{ConnId, Micros};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, CommandId, Group};
use dovetail_resp::Args;
use std::collections::BTreeMap;

/// What happens to a request that a fault hits.
#[derive(Clone, Debug)]
pub(super) enum Effect {
    /// The request does not run, and gets this error.
    Error(String),
    /// The request runs after this much real time.
    Delay(Micros),
    /// The request does not run, and the connection is closed.
    Disconnect,
    /// The request runs, and the connection is closed without its reply.
    LoseReply,
}

/// A fault that waits for requests.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) effect: Effect,
    /// Only this command, or its subcommands. `None` stands for all commands that work on data.
    pub(super) command: Option<CommandId>,
    /// Only commands with a key that matches this pattern.
    pub(super) key: Option<Vec<u8>>,
    /// How many matching requests pass before the first hit.
    pub(super) skip: u64,
    /// How many requests are still to be hit; `None` if there is no limit.
    pub(super) times: Option<u64>,
    pub(super) hits: u64,
}

impl Fault {
    /// Whether the filters match the request or, for EXEC, one of the queued commands.
    fn matches_request(&self, ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
        let mut queue = commands_of_exec(ctx, command);
        self.matches(ctx, command, args)
            || queue.any(|queued| self.matches(ctx, queued.command, &queued.args))
    }

    fn matches(&self, ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> bool {
        let row = ctx.commands.row(command);
        let is_named = match self.command {
            Some(named) => named == command || Some(named) == row.container,
            // Libraries send these on their own, to set up and check connections.
            None => !matches!(
                row.spec.group,
                Group::Connection
                    | Group::Server
                    | Group::Cluster
                    | Group::Sentinel
                    | Group::Transactions
            ),
        };
        let Some(pattern) = &self.key else {
            return is_named;
        };

        let mut has_key = false;
        each_key(ctx, command, args, &mut |key| {
            has_key |= glob::matches(pattern, key, CaseFold::Sensitive);
        });
        is_named && has_key
    }
}

/// The pending faults, and the requests that they have hit.
#[derive(Debug, Default)]
pub(super) struct Faults {
    /// The faults, oldest first.
    pending: Vec<Fault>,
    /// The number of each client's last request that was judged. A postponed request runs again with the same number.
    judged: BTreeMap<ConnId, u64>,
    /// The delayed clients in the order of arrival, with the real time at which each goes on.
    delayed: Vec<(ConnId, Micros)>,
    /// Set by TEST.FAULT OUTAGE ON.
    pub(super) has_outage: bool,
}

impl Faults {
    pub(super) fn add(&mut self, fault: Fault) {
        self.pending.push(fault);
    }

    pub(super) fn pending(&self) -> &[Fault] {
        &self.pending
    }

    /// Removes all faults, and ends an outage and the delays that have begun.
    pub(super) fn clear(&mut self) {
        self.has_outage = false;
        self.pending.clear();
        for (_, until) in &mut self.delayed {
            *until = Micros(0);
        }
    }

    /// The real time at which the first delay ends.
    pub(super) fn next_end_of_delay(&self) -> Micros {
        let ends = self.delayed.iter().map(|(_, until)| *until);
        ends.min().unwrap_or(Micros::NEVER)
    }

    /// Takes the clients whose delay is over.
    pub(super) fn take_delayed(&mut self, now: Micros) -> Vec<ConnId> {
        let over = self.delayed.extract_if(.., |(_, until)| *until <= now);
        over.map(|(conn, _)| conn).collect()
    }

    pub(super) fn forget(&mut self, conn: ConnId) {
        self.judged.remove(&conn);
    }

    /// Counts a request for the faults at the indexes `matching`, up to the first one that hits it.
    fn hit(&mut self, matching: &[usize]) -> Option<Effect> {
        for &index in matching {
            let fault = &mut self.pending[index];
            if fault.skip > 0 {
                fault.skip -= 1;
                continue;
            }

            fault.hits += 1;
            fault.times = fault.times.map(|times| times - 1);
            let effect = fault.effect.clone();
            if fault.times == Some(0) {
                self.pending.remove(index);
            }
            return Some(effect);
        }
        None
    }
}

/// Lets the oldest matching fault hit a client's request, which all other checks have admitted.
///
/// # Errors
/// If the request must not run now.
pub(crate) fn inject_fault(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
) -> Result<(), Refusal> {
    let conn = ctx.conn;
    let session = ctx.session();
    let request = session.commands();
    let flags = session.flags();
    let is_server = is_server(session);

    let traits = ctx.commands.row(command).spec.traits;
    let is_queued =
        flags.intersects(SessionFlags::MULTI) && !traits.intersects(Traits::RUNS_INSIDE_MULTI);
    let judged = &mut testing(ctx.server.clients).faults.judged;
    let is_repeated = judged.insert(conn, request) == Some(request);
    if is_server || is_queued || is_repeated {
        return Ok(());
    }

    let matching = matching_faults(ctx, command, args);
    let faults = &mut testing(ctx.server.clients).faults;
    match faults.hit(&matching) {
        None => Ok(()),
        Some(Effect::Error(text)) => Err(CmdError::text(text).into()),
        Some(Effect::Delay(delay)) => {
            faults.delayed.push((conn, ctx.now.monotonic.plus(delay)));
            Err(Refusal::Postponed(Awaited::EndOfDelay))
        }
        Some(Effect::Disconnect) => {
            ctx.server.clients.close_after_reply(conn);
            Err(Refusal::Closing)
        }
        Some(Effect::LoseReply) => {
            let silent = SessionFlags::LOSES_REPLY | SessionFlags::REPLY_OFF;
            ctx.session().set_flags(silent);
            Ok(())
        }
    }
}

/// Whether the connection belongs to a replica or a sentinel, which no fault hits.
fn is_server(session: &Session) -> bool {
    session.has(SessionFlags::REPLICA) || session.is_sentinel()
}

/// Whether there is an outage, and it concerns this client.
fn is_cut_off(clients: &Clients, conn: &Conn) -> bool {
    clients.testing().is_some_and(|testing| {
        testing.faults.has_outage && !testing.is_controller(conn.id()) && !is_server(conn.session())
    })
}

/// Closes the connections that an outage concerns, and that wait for a reply or for messages.
///
/// An idle connection is closed only when it sends a request. Otherwise it would fail once more after the outage.
pub(super) fn close_waiting_clients(ctx: &mut ServerCtx<'_>) {
    let clients = &*ctx.server.clients;
    let waits = SessionFlags::WAITING | SessionFlags::PUBSUB | SessionFlags::MONITOR;
    let conns = (0..clients.slots()).filter_map(|slot| clients.at(slot));
    let waiting = conns.filter(|conn| conn.session().has(waits) && is_cut_off(clients, conn));
    for conn in waiting.map(Conn::id).collect::<Vec<_>>() {
        kill_client(ctx, conn);
    }
}

/// Closes the connection of a request that arrives during an outage. Returns whether it did.
pub(crate) fn close_during_outage(ctx: &mut ServerCtx<'_>, command: CommandId) -> bool {
    let clients = &*ctx.server.clients;
    let conn = clients.get(ctx.conn);
    // A new control connection must be able to log in, or it could never end the outage.
    let is_closed = conn.is_some_and(|conn| is_cut_off(clients, conn))
        && &*ctx.commands.row(command).full_name != "auth";
    if is_closed {
        ctx.server.clients.close_after_reply(ctx.conn);
    }
    is_closed
}

/// The indexes of the pending faults that match a request.
fn matching_faults(ctx: &ServerCtx<'_>, command: CommandId, args: &Args<'_>) -> Vec<usize> {
    let testing = ctx.server.clients.testing();
    let pending = testing.map_or(&[][..], |testing| testing.faults.pending());
    let indexes = 0..pending.len();
    indexes
        .filter(|&index| pending[index].matches_request(ctx, command, args))
        .collect()
}

/// Closes a connection that loses its reply, if the request at hand comes after the one that the fault has hit. Returns
/// whether it did.
pub(crate) fn close_behind_lost_reply(ctx: &mut ServerCtx<'_>) -> bool {
    let session = ctx.session();
    if !session.has(SessionFlags::LOSES_REPLY) {
        return false;
    }

    let request = session.commands();
    let judged = &testing(ctx.server.clients).faults.judged;
    let is_behind = judged.get(&ctx.conn) != Some(&request);
    if is_behind {
        ctx.server.clients.close_after_reply(ctx.conn);
    }
    is_behind
}

/// Closes the connections whose request has ended without its reply.
pub(super) fn close_after_lost_replies(clients: &mut Clients) {
    let conns = (0..clients.slots()).filter_map(|slot| clients.at(slot));
    let ended = conns.filter(|conn| {
        let session = conn.session();
        session.has(SessionFlags::LOSES_REPLY)
            && !session.has(SessionFlags::WAITING | SessionFlags::CLOSING)
    });
    for conn in ended.map(Conn::id).collect::<Vec<_>>() {
        clients.close_after_reply(conn);
    }
}
