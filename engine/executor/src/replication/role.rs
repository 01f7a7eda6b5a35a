//! Changes of role: what is closed when this server becomes a primary or a replica, and its role at the
//! start.

use super::super::{CommandRunner, Engine};
use dovetail_base::Now;
use dovetail_config::AppendFsync;
use dovetail_context::command::ctx::{BlockedOn, UnblockReason};
use dovetail_context::command::roles;
use dovetail_context::conn::{Conn, PRIMARY, SessionFlags};
use dovetail_context::replication::{Link, ReplicationId, Sacrifice, StreamPosition};
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::poller::{Close, Endpoint, SocketInfo};

impl CommandRunner<'_> {
    /// Closes the connections and blocked commands that a change of role ends, after a command has made it.
    pub(crate) fn apply_role_change(&mut self) {
        let is_replica = self.ctx.replication.is_replica();
        if !is_replica {
            // Replicas reconnect and learn the new replication id. Those of a server that becomes a replica stay
            // connected: they have the same data, until that server has received other data.
            let rows = self.ctx.replication.replicas.iter().map(|row| row.conn);
            // `PSYNC ... FAILOVER` makes this server the primary. The connection that sent it becomes a replica.
            let replicas: Vec<_> = rows.filter(|conn| *conn != self.ctx.conn).collect();
            for conn in replicas {
                self.ctx.clients.close_now(conn);
            }
        } else {
            // Blocked clients wait for writes, which a replica does not accept: they would never get a reply. But SHUTDOWN
            // goes on: in a cluster, it has made another node the primary.
            let ends = self.blocked.waiting_for(&BlockedOn::Shutdown);
            for conn in self.blocked.in_order_of_arrival() {
                if !ends.contains(&conn) {
                    self.blocked.unblock(conn, UnblockReason::RoleChange);
                }
            }
            // As a replica, this server gets no acknowledgements and cannot know whether these
            // writes are safe: close the connections.
            self.ctx.clients.assign_write_replies();
            let clients = self.ctx.clients.in_order().into_iter();
            let unsure = clients.filter(|conn| conn.delayed.has_changes());
            for conn in unsure.map(|conn| conn.id).collect::<Vec<_>>() {
                self.ctx.clients.close_now(conn);
            }
        }
        match (is_replica, self.ctx.clients.get(PRIMARY).is_some()) {
            (true, false) => {
                let mut conn = primary_conn(self.ctx.now);
                conn.session.db = self.ctx.replication.db;
                self.ctx.clients.add_detached(Box::new(conn));
            }
            (false, true) => drop(self.ctx.clients.remove(PRIMARY)),
            _ => {}
        }
    }

    /// Applies a change of role that the server itself has made.
    pub(crate) fn apply_own_role_change(&mut self, out: &mut Outbox) {
        let effects = std::mem::take(self.ctx.effects);
        debug_assert!(
            effects.block.is_none() && effects.publish.is_empty(),
            "the effects of a command would be lost"
        );
        for link in effects.close_links {
            self.close_primary_link(link, out);
        }
        self.apply_role_change();
    }

    /// Closes the connection to the primary. The server reconnects.
    pub(crate) fn disconnect_primary(&self, out: &mut Outbox) {
        let primary = self.ctx.replication.primary.as_deref();
        if let Some(ticket) = primary.and_then(|primary| primary.link.ticket()) {
            self.outbound.disconnect(ticket, &mut out.actions);
        }
    }

    /// Closes the connection to a former primary, and removes a half-received snapshot.
    pub(crate) fn close_primary_link(&mut self, left: Link, out: &mut Outbox) {
        if let Some(conn) = self.ctx.clients.get_mut(PRIMARY) {
            conn.session.client_id = 0;
        }
        if let Some(ticket) = left.ticket() {
            self.outbound.close(ticket, Close::Now, &mut out.actions);
        }
        if let Link::Receiving(_, receiving) = left
            && let Some(file) = receiving.file
        {
            let disk = self.ctx.persist.disk();
            disk.borrow_mut().close(file.id);
            disk.borrow_mut().start_removal(&file.path);
        }
    }
}

fn primary_conn(now: Now) -> Conn {
    let here = Endpoint::Unix(String::new());
    let socket_info = SocketInfo {
        peer: here.clone(),
        local: here,
        descriptor: -1,
    };
    let mut conn = Conn::new(PRIMARY, 0, socket_info, now.monotonic);
    conn.session.flags.set(SessionFlags::PRIMARY);
    // As inside a transaction, its commands must never block.
    conn.session.flags.set(SessionFlags::EXECUTING);
    conn
}

impl Engine {
    /// Begins as a primary or a replica, as configured, after the stored dataset was loaded. `place` is the
    /// position in a replication stream that the dataset belongs to, if that is known. `has_log` is whether it comes from a
    /// log, which has everything.
    pub(crate) fn begin_role(
        &mut self,
        now: Now,
        place: Option<StreamPosition>,
        has_log: bool,
        out: &mut Outbox,
    ) {
        debug_assert!(
            self.loading.is_none() && !self.replication.is_replica(),
            "the role at the start is chosen once, when the stored dataset is loaded"
        );
        let replicaof = match self.cluster.is_some() {
            true => self.primary_in_cluster(),
            false => self.config.replication.replicaof.0.clone(),
        };
        if let Some(place) = place {
            self.replication.resume(place);
            self.replication.no_replicas_since = Some(now.monotonic);
            if replicaof.is_none() {
                // Replicas that have everything can continue. New changes get an id of their own, because
                // the former primary may have made others after this position.
                let id = ReplicationId::draw(&mut self.rng);
                self.replication.change_id(id);
            }
        }
        if has_log && place.is_none() {
            self.replication.ancestors.add_unknown();
        }
        if replicaof.is_none() {
            // With `appendfsync always` each write is on disk before its reply is sent.
            let is_complete = has_log && self.config.persistence.appendfsync == AppendFsync::Always;
            (self.replication.is_complete, self.replication.must_compare) = (is_complete, !has_log);
            self.begin_restart_check(now);
        }
        self.as_internal(now, |runner| {
            runner.ctx.update_recording();
            let end = runner.ctx.propagation.end_offset();
            runner.ctx.replication.align(end);
            if let Some((host, port)) = replicaof {
                roles::become_replica_of(&mut runner.ctx, host, port, Sacrifice::Nothing);
                runner.apply_own_role_change(out);
                let line = "Before turning into a replica, using my own master parameters to synthesize \
                            a cached master: I may be able to synchronize with the new master with just \
                            a partial transfer.";
                runner.ctx.host.log(log_event::ROLE_CHANGED, line);
            } else if runner.ctx.replication.waits_for_acks() {
                roles::start_streaming(&mut runner.ctx);
            }
        });
        self.replication
            .update_restriction(now.monotonic, &self.config);
    }
}
