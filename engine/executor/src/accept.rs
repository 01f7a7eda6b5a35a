//! Clients that connect and disconnect, and the limits on their input and output.

use super::Engine;
use dovetail_acl::{Denied, DeniedFor, DeniedIn};
use dovetail_base::{ConnId, Micros, Now};
use dovetail_context::conn::{Clients, Conn, SessionFlags};
use dovetail_context::pubsub::{Pubsub, Topic};
use dovetail_resp::{Reply, ReplyBuf};
use dovetail_seam::log_event::{self, LogEvent, LogLevel, LogValue};
use dovetail_seam::machine::{Action, Outbox};
use dovetail_seam::poller::{CertificateUsers, Close, SocketInfo, SystemError};

/// The error for a client from another machine in protected mode.
const PROTECTED_MODE_ERROR: &str = "DENIED Redis is running in protected mode because protected mode is \
    enabled and no password is set for the default user. In this mode connections are only accepted \
    from the loopback interface. If you want to connect from external computers, either set a \
    password with 'requirepass', or turn this protection off with 'protected-mode no'.";

/// When the log may have the next line of a kind. Clients could fill the log otherwise.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct NextWarnings {
    /// `maxclients` is reached.
    full: Micros,
    /// A client uses TLS on a port without it.
    pub(super) tls: Micros,
}

impl Engine {
    /// A client has connected.
    pub(super) fn on_accepted(
        &mut self,
        now: Now,
        id: ConnId,
        socket_info: SocketInfo,
        certificate_users: Option<&CertificateUsers>,
    ) {
        let client_id = self.clients.take_client_id();
        let mut conn = Box::new(Conn::new(id, client_id, socket_info, now.monotonic));
        conn.session.log_out(self.acl.default_user());
        let most = self.clients.places(self.config.limits.maxclients);
        let mut is_full = self.clients.len() >= most;
        if is_full {
            self.warn_of_maxclients(now.monotonic);
            let with_operators = most + self.config.limits.maxclients_reserved as usize;
            if conn.session.is_local() && self.clients.len() < with_operators {
                conn.session.flags.set(SessionFlags::OPERATOR);
                is_full = false;
            }
        }
        let is_stranger = self.is_refused_by_protected_mode(&conn);
        self.clients.add(conn);
        if is_full || is_stranger {
            let text = if is_full {
                "ERR max number of clients reached"
            } else {
                PROTECTED_MODE_ERROR
            };
            self.observed.stats.rejected_connections += 1;
            self.refuse_connection(id, text);
        } else {
            self.observed.stats.connections += 1;
            if let Some(users) = certificate_users {
                self.log_in_by_certificate(now, id, users);
            }
        }
    }

    /// The client becomes the first user in its certificate who may log in. If there is none, it stays the default
    /// user, and may send AUTH.
    fn log_in_by_certificate(&mut self, now: Now, id: ConnId, users: &CertificateUsers) {
        let known = users.names.iter().filter_map(|name| self.acl.find(name));
        let user = known.into_iter().find(|user| user.is_on()).cloned();
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        if let Some(user) = user {
            return conn.session.log_in(&user);
        }
        let peer = conn.session.peer_text();
        let reason = match users.names.last() {
            None => "has no field with a user name",
            Some(name) => {
                let denied = Denied {
                    reason: DeniedFor::Certificate,
                    context: DeniedIn::Request,
                    object: Box::default(),
                    user: name.clone(),
                };
                let mut unused = ReplyBuf::new();
                self.runner_for(now, id, &mut unused).ctx.log_denial(denied);
                "names no user who may log in: see ACL LOG"
            }
        };
        let line = format!("The TLS certificate of client addr={peer} {reason}");
        self.host.log(log_event::CERTIFICATE_WITHOUT_USER, &line);
    }

    /// Logs that new clients are refused, once a minute at most.
    fn warn_of_maxclients(&mut self, now: Micros) {
        if now < self.next_warnings.full {
            return;
        }
        self.next_warnings.full = now.plus(FULL_WARNING_INTERVAL);
        let (clients, reserved) = (self.clients.len(), self.config.limits.maxclients_reserved);
        let line = format!(
            "{clients} clients are connected, as many as maxclients allows. New ones are refused, except for \
             {reserved} of this machine that may use commands such as INFO, CLIENT and CONFIG \
             (maxclients-reserved)"
        );
        self.host.log(log_event::CLIENTS_LIMIT, &line);
    }

    /// In protected mode a server whose clients need not log in accepts only those of the same machine.
    fn is_refused_by_protected_mode(&self, conn: &Conn) -> bool {
        self.config.network.protected_mode
            && !self.acl.default_user().needs_login()
            && !conn.session.is_local()
    }

    /// Replies with an error and closes the connection.
    fn refuse_connection(&mut self, id: ConnId, text: &str) {
        self.observed.stats.count_error(text);
        if let Some(conn) = self.clients.conn_to_write_to(id) {
            let protocol = conn.session.protocol;
            Reply {
                buf: &mut conn.output,
                protocol,
            }
            .error(text.as_bytes());
        }
        self.clients.close_after_reply(id);
    }

    /// A listener could not accept a connection.
    pub(super) fn on_accept_failed(&mut self, error: SystemError) {
        let line = format!("Error accepting a client connection: {error}");
        self.host.log(log_event::ACCEPT_FAILED, &line);
    }

    /// The poller could send only a part of a connection's output: `unsent` bytes remain.
    pub(super) fn on_stalled(&mut self, now: Now, id: ConnId, unsent: usize) {
        debug_assert!(unsent > 0, "all output of {id:?} was sent");
        if let Some(conn) = self.clients.get_mut(id) {
            conn.unsent = unsent;
        }
        self.clients.update_memory(id);
        self.check_output_limit(now.monotonic, id);
    }

    /// The poller has sent the remaining output of a connection.
    pub(super) fn on_drained(&mut self, now: Now, id: ConnId) {
        if let Some(conn) = self.clients.get_mut(id) {
            conn.unsent = 0;
            conn.session.last_active = now.monotonic;
            conn.over_soft_limit_since = Micros::NEVER;
        }
        self.clients.update_memory(id);
    }

    /// A client has disconnected: removes it everywhere.
    pub(super) fn on_closed(&mut self, now: Now, id: ConnId) {
        if let Some(suspended) = &mut self.suspended_script
            && suspended.conn == id
        {
            // The client's script is still running: the connection is removed when it has ended.
            suspended.is_closed = true;
            self.clients.detach(id);
            return;
        }
        self.cancel_waits_and_subscriptions(id);
        let Some(conn) = self.clients.remove(id) else {
            return;
        };
        if !self.replication.replicas.is_empty() {
            self.forget_replica(now, id);
        }
        if conn.session.flags.intersects(SessionFlags::SLOT_SOURCE) {
            self.on_slot_source_closed(now, id);
        }
        debug_assert!(
            !conn.session.flags.intersects(SessionFlags::EXECUTING),
            "{id:?} is removed in the middle of its transaction or script"
        );
        for watched in &conn.session.watched {
            self.keyspace.db(watched.db).unwatch(&watched.key, id);
        }
        if conn.session.flags.intersects(SessionFlags::TRACKING) {
            self.as_internal(now, |runner| runner.forget_caching_client(id));
        }
        if self.is_level_logged(LogLevel::Verbose) {
            let peer = &conn.session.socket_info.peer;
            self.host.log(
                log_event::CLIENT_CLOSED,
                &format!("Client closed connection addr={peer}"),
            );
        }
    }

    /// Ends all that the connection waits for: subscriptions, MONITOR, and a blocked command, which gets no
    /// reply.
    fn cancel_waits_and_subscriptions(&mut self, id: ConnId) {
        drop_subscriptions(&mut self.clients, &mut self.pubsub, id);
        let waited = self.blocked.forget(id, &mut self.keyspace);
        self.migrations.has_misled_replicas |= waited.is_some_and(|on| on.completes_import());
        self.cancel_computation(id);
        self.end_copy(id);
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        let flags = conn.session.flags;
        conn.session.flags.clear(SessionFlags::WAITING);
        conn.session.flags.clear(SessionFlags::MONITOR);
        let had_timeout = conn.session.flags.take(SessionFlags::HAS_TIMEOUT);
        self.clients.with_timeout -= usize::from(had_timeout);
        if flags.intersects(SessionFlags::WAITING) {
            self.clients.blocked -= 1;
        }
        if flags.intersects(SessionFlags::MONITOR) {
            self.clients.monitors.retain(|monitor| *monitor != id);
        }
    }

    /// If the client will send nothing more, closes the connection after the replies so far. A blocked
    /// command such as BLPOP might never end, so it is cancelled. Scripts, MIGRATE, DEBUG RELOAD and long
    /// computations do end: a client that waits for one is marked to be closed again afterwards.
    fn close_if_peer_finished(&mut self, id: ConnId) {
        let Some(conn) = self.clients.get(id) else {
            return;
        };
        let flags = conn.session.flags;
        let is_behind = flags.intersects(SessionFlags::PAUSED) && self.clients.pause.is_none();
        let is_busy = is_behind
            || self.is_computing_for(id)
            || self.blocked.waits_for_migration(id)
            || self.reload.is_some_and(|(_, conn)| conn == id)
            || self.debugged_copies.contains(&id)
            || self
                .suspended_script
                .as_ref()
                .is_some_and(|it| it.conn == id);
        if !flags.intersects(SessionFlags::HALF_CLOSED)
            || flags.intersects(SessionFlags::CLOSING)
            || is_busy
        {
            return;
        }
        self.cancel_waits_and_subscriptions(id);
        if let Some(conn) = self.clients.get_mut(id) {
            conn.session.flags.set(SessionFlags::CLOSE_AFTER_REPLY);
        }
    }

    /// Whether lines of this level are logged.
    pub(super) fn is_level_logged(&self, level: LogLevel) -> bool {
        level.is_logged_at(self.config.logging.loglevel)
    }

    /// Closes a connection whose replies were cut, because they had more bytes than there is room for.
    #[cold]
    pub(super) fn close_after_cut(&mut self, id: ConnId, output: ReplyBuf) {
        drop(output);
        // The allocator would keep the pages of the buffer, and take others for the next one.
        self.host.purge_memory();
        self.observed.stats.output_limit_closes += 1;
        let (room, directive) = self
            .client_limit
            .output_room(id, &self.clients, &self.config);
        let reason = format!("output of more than {room} bytes is over {directive}");
        self.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
    }

    /// Logs why and closes a connection at the end of the turn, without sending its replies.
    pub(super) fn log_and_close(&mut self, id: ConnId, event: LogEvent, reason: &str) {
        if let Some(conn) = self.clients.get(id) {
            if self.is_level_logged(event.level) {
                let peer = conn.session.peer_text();
                let line = format!("Closing client addr={peer}: {reason}");
                let fields = [
                    ("client", LogValue::Text(&peer)),
                    ("reason", LogValue::Text(reason)),
                ];
                self.host.log_with(event, &line, &fields);
            }
            self.clients.close_now(id);
        }
    }

    /// Closes a connection whose unfinished requests, with those queued by MULTI, are larger than
    /// `client-query-buffer-limit`.
    pub(super) fn check_input_limit(&mut self, id: ConnId) {
        let limit = self
            .config
            .limits
            .client_query_buffer_limit
            .min(INPUT_BYTES_MAX);
        let Some(conn) = self.clients.get(id) else {
            return;
        };
        let multi = conn.session.multi.as_ref();
        let held = conn.input.len() + multi.map_or(0, |multi| multi.memory());
        if held as u64 > limit {
            self.observed.stats.query_limit_closes += 1;
            let reason =
                format!("unfinished requests of {held} bytes are over client-query-buffer-limit");
            self.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
        }
    }

    /// Closes a connection whose unsent output is over its `client-output-buffer-limit`.
    pub(super) fn check_output_limit(&mut self, now: Micros, id: ConnId) {
        let unsent = self.clients.get(id).map_or(0, |conn| conn.output_bytes());
        let used = self.unshared_output_bytes(id, unsent as u64);
        let Some(conn) = self.clients.get_mut(id) else {
            return;
        };
        if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
            return;
        }
        let unknown = conn.session.flags.intersects(SessionFlags::UNAUTHENTICATED);
        if unknown && used > UNAUTHENTICATED_OUTPUT_BYTES {
            let reason = "an unauthenticated client does not read its output";
            self.log_and_close(id, log_event::CLIENT_DROPPED, reason);
            return;
        }
        let limit = self.config.limits.output_limit(conn.session.class());
        let over_hard = limit.hard_bytes > 0 && used >= limit.hard_bytes;
        let over_soft = limit.soft_bytes > 0 && used >= limit.soft_bytes;
        conn.over_soft_limit_since = match over_soft {
            true => conn.over_soft_limit_since.min(now),
            false => Micros::NEVER,
        };
        let soft_time = Micros::from_secs(limit.soft_secs);
        let too_long = now.minus(conn.over_soft_limit_since) > soft_time;
        if over_hard || too_long {
            self.observed.stats.output_limit_closes += 1;
            let reason = format!("output of {used} bytes is over client-output-buffer-limit");
            self.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
        }
    }

    /// Closes the connections that were marked in this turn.
    pub(super) fn close_marked_connections(&mut self, out: &mut Outbox) {
        for id in std::mem::take(&mut self.clients.to_close) {
            self.close_if_peer_finished(id);
            let Some(conn) = self.clients.get(id) else {
                continue;
            };
            let how = if conn.session.flags.intersects(SessionFlags::CLOSE_ASAP) {
                Close::Now
            } else if conn
                .session
                .flags
                .intersects(SessionFlags::CLOSE_AFTER_REPLY)
            {
                if self.is_close_delayed(id) {
                    // It is marked again when its last delayed reply has been sent.
                    continue;
                }
                Close::Graceful
            } else {
                continue;
            };
            let Some(conn) = self.clients.get_mut(id) else {
                continue;
            };
            if !conn.closing || how == Close::Now {
                conn.closing = true;
                out.actions.push(Action::Close(id, how));
            }
        }
    }
}

/// The shortest time between two lines of the log that say that `maxclients` is reached.
const FULL_WARNING_INTERVAL: Micros = Micros::from_secs(60);
/// The limit on unfinished requests of a connection even if the directive allows more, because the parser
/// counts offsets in 32 bits.
const INPUT_BYTES_MAX: u64 = 2 << 30;
/// Unsent output that an unauthenticated client may have.
const UNAUTHENTICATED_OUTPUT_BYTES: u64 = 1024;

/// Ends the subscriptions of a connection that is closed or will be.
pub(super) fn drop_subscriptions(clients: &mut Clients, pubsub: &mut Pubsub, id: ConnId) {
    let Some(conn) = clients.get_mut(id) else {
        return;
    };
    let Some(subs) = conn.session.subscriptions.take() else {
        return;
    };
    debug_assert!(
        conn.session.flags.intersects(SessionFlags::PUBSUB),
        "{id:?} has subscriptions but was not counted as a subscriber"
    );
    conn.session.flags.clear(SessionFlags::PUBSUB);
    pubsub.subscribers -= 1;
    clients.update_memory(id);
    let sets = [
        (Topic::Channel, subs.channels),
        (Topic::Pattern, subs.patterns),
        (Topic::Shard, subs.shard_channels),
    ];
    for (topic, names) in sets {
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_unstable();
        for name in names {
            pubsub.unsubscribe(topic, &name, id);
        }
    }
}
