//! Serves a blocked client when one of its keys is ready, or at its retry time (`handleClientsBlockedOnKeys` in Redis).

use super::reply_kind::{end_late_reply, note_reply_start};
use crate::client::{SessionFlags, limit_late_reply};
use crate::dispatch::{Dispatcher, Flow, Source};
use crate::persistence::PersistenceRestriction;
use crate::pubsub::pass_on_changes;
use crate::replication::ReplicationRestriction;
use crate::server_state::ServerState;
use crate::stats::reply_with_error;
use crate::timers::refresh_time;
use crate::tracking::send_broadcasts;
use crate::{AT_ONCE, NEVER};
use dovetail_base::{ConnId, DbIndex, Micros};
use dovetail_command::CommandId;
use dovetail_command::ctx::WakeOn;
use dovetail_dataset::value::unblocks_clients;
use dovetail_resp::{Args, Reply};
use std::collections::BTreeSet;

impl Dispatcher<'_> {
    /// Serves the clients that are blocked on keys that have changed, in the order of arrival.
    pub(crate) fn serve_ready_keys(&mut self) {
        // A command that is served may change keys that other clients wait for.
        while self.ctx.keyspace.has_ready() {
            // The change may come from a slow script. The idle time of a delivered entry must not include that.
            refresh_time(&mut self.ctx);
            for (db, key) in self.ctx.keyspace.take_ready() {
                self.serve_clients_blocked_on(db, &key);
            }
        }
    }

    /// Retries the commands of the clients that are blocked on `key`, in their order of arrival, as
    /// long as the key can serve them.
    fn serve_clients_blocked_on(&mut self, db: DbIndex, key: &[u8]) {
        // The lowest ticket (position in the key's queue) that was not visited yet.
        let mut next_ticket = 0;
        // The consumer groups that have turned out to have no entries left for their consumers.
        let mut idle_groups = BTreeSet::new();
        loop {
            let key = self.ctx.keyspace.key(key);
            let keyspace = &*self.ctx.keyspace;
            let entry = keyspace.peek_db(db).peek(&key);
            let can_serve = entry.is_some_and(unblocks_clients);
            // Readers of a consumer group must also be woken if their stream is gone.
            if !can_serve && !keyspace.peek_db(db).has_waiting_group(key.bytes) {
                return;
            }
            let Some((ticket, conn)) = keyspace.peek_db(db).next_waiter(key.bytes, next_ticket)
            else {
                return;
            };
            next_ticket = ticket + 1;
            #[cfg(test)]
            self.ctx.server.blocked.visits.update(|count| count + 1);
            debug_assert!(
                self.ctx.server.blocked.wake_of(conn).is_some(),
                "{conn:?} stands in the queue of a key but is not blocked"
            );
            let group = match self.ctx.server.blocked.wake_of(conn) {
                Some(WakeOn::Group { readers, .. }) if idle_groups.contains(&readers) => continue,
                Some(WakeOn::Group { readers, .. }) => Some(readers),
                Some(wake) if wake.accepts(entry) => None,
                _ => continue,
            };
            let has_run = self.retry(conn);
            let has_blocked_again = has_run && self.ctx.server.blocked.wake_of(conn).is_some();
            if has_blocked_again {
                // The client's group, if any, has no entries left.
                idle_groups.extend(group);

                // Do not walk past all the other consumers of these groups for each new entry.
                let groups = self.ctx.keyspace.peek_db(db).only_waiting_groups(key.bytes);
                if groups == Some(idle_groups.len()) {
                    return;
                }
            }
        }
    }

    /// Runs the command of a blocked client again. If the command does not block this time, the client has its reply and resumes
    /// at the end of this iteration. Returns false if the client is being unblocked or closed: its command would remove an
    /// element and never deliver it.
    fn retry(&mut self, conn: ConnId) -> bool {
        debug_assert!(
            conn != self.ctx.conn,
            "a running client cannot be blocked: its replies would change their order"
        );
        let clients = &mut *self.ctx.server.clients;
        if clients.is_closing(conn) || clients.has_flag(conn, SessionFlags::UNBLOCKED) {
            return false;
        }
        #[cfg(test)]
        clients.waiters.reruns.update(|count| count + 1);

        let (Some((command, args)), Some(other)) = (
            self.ctx.server.blocked.request_of(conn),
            clients.conn_to_write_to(conn),
        ) else {
            return false;
        };
        // Run the command with the blocked client's own database, protocol and output buffer.
        let mut output = std::mem::take(other.output_mut());
        let capacity = output.capacity();
        let db = other.session().db();
        let protocol = other.session().protocol();
        let mut nested = self.nested(
            conn,
            db,
            Reply {
                buf: &mut output,
                protocol,
            },
        );
        nested.run_again(command, &args.args());
        let measured_ns = nested.ctx.measured_ns;
        drop(nested);
        self.ctx.measured_ns = measured_ns;
        if let Some(other) = self.ctx.server.clients.get_mut(conn) {
            // Messages that the client has got meanwhile follow its reply.
            output.append(other.output_mut());
            *other.output_mut() = output;
        }
        limit_late_reply(&mut self.ctx, conn, capacity);
        true
    }

    /// Runs the command of the blocked client that this runner belongs to.
    fn run_again(&mut self, command: CommandId, args: &Args<'_>) {
        if self.run_late(command, args) {
            let ctx = &mut self.ctx;
            ctx.server.blocked.remove(ctx.conn, ctx.keyspace);
            ctx.server.clients.unblock(ctx.conn);
        }
    }

    /// Runs a command after its client has waited. Returns whether it has replied.
    pub(super) fn run_late(&mut self, command: CommandId, args: &Args<'_>) -> bool {
        let mark = self.ctx.reply.buf.mark();
        let reply_start = note_reply_start(&mut self.ctx);
        let flow = self.run(Source::Blocked, command, args);
        let ctx = &mut self.ctx;
        if let Err(error) = &flow {
            ctx.server.stats.count_rejected(command);
            reply_with_error(ctx, error);
        }
        end_late_reply(ctx, command, mark, reply_start);
        flow != Ok(Flow::Blocked)
    }
}

/// Whether a blocked command that may write can be retried now: there is no pause, and writes are not refused.
fn may_retry(server: &ServerState) -> bool {
    !server.clients.is_paused()
        && server.clients.held_slots().is_none()
        && server.persistence.restriction() == PersistenceRestriction::None
        && server.replication.restriction() == ReplicationRestriction::None
}

/// Runs again the blocked commands whose retry time is reached.
#[inline]
pub(crate) fn retry_due_clients(server: &mut ServerState) {
    if server.blocked.next_retry() > server.now.monotonic || !may_retry(server) {
        return;
    }
    let due = server.blocked.take_due(server.now);
    let mut dispatcher = server.own_dispatcher();
    for conn in due {
        dispatcher.retry(conn);
    }
}

/// When the blocked clients must be checked next, if no event comes before.
#[inline]
pub(crate) fn next_end_of_wait(server: &ServerState) -> Micros {
    if server.blocked.has_work(server.now) || server.blocked.flush_waits.needs_iteration() {
        return AT_ONCE;
    }
    let retry = Some(server.blocked.next_retry()).filter(|at| *at != NEVER && may_retry(server));
    let pause = server.clients.next_end_of_pause();
    server
        .blocked
        .deadline()
        .min(pause)
        .min(retry.unwrap_or(NEVER))
}

/// Sends invalidation messages for the keys that the server itself has changed in this iteration, by expiry or a full
/// resync. Tracking clients in BCAST mode get the messages for all changes of the iteration.
#[inline]
pub(crate) fn announce_own_changes(server: &mut ServerState) {
    if !server.keyspace.has_changes() {
        return;
    }
    let mut dispatcher = server.own_dispatcher();
    pass_on_changes(&mut dispatcher.ctx);
    dispatcher.serve_ready_keys();
    send_broadcasts(&mut dispatcher.ctx);
}
