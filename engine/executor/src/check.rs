//! What must be true between two turns, and of each reply. Only tests call these functions.
//!
//! Shape: each part of the engine checks itself. This file passes it what it must agree with, and checks what
//! concerns several parts.

use super::{Engine, turn};
use dovetail_base::number::parse_i64;
use dovetail_context::conn::{Conn, SessionFlags};
use dovetail_context::conn::{LOADER, PRIMARY};
use dovetail_context::pubsub::Topic;
use dovetail_context::replication::{Promotion, Stage};
use dovetail_context::script::ChangeTargets;
use dovetail_resp::ReplyBuf;

/// Longer replies are not checked: tests would take much longer.
const CHECKED_REPLY_BYTES: usize = 4096;

impl Engine {
    /// Asserts all invariants of the engine except those of the stored keys and values. Cost: a pass over
    /// all connections and tables.
    pub(super) fn check_state(&self) {
        if self.shutdown != turn::Shutdown::Running {
            // The last turn leaves its work undone, because the process ends.
            return;
        }
        self.clients.check();
        if self.suspended_script.is_none() {
            // The transaction of a suspended script is counted with its client until it ends.
            let spare = self.spare_buffers.iter().map(ReplyBuf::capacity);
            self.clients.check_memory(spare.sum());
        }
        self.clients.check_users(&self.acl);
        self.check_subscriptions();
        self.check_tracking();
        self.check_keys();
        self.check_blocked_clients();
        self.check_delayed_replies();
        self.check_write_pauses();
        self.check_computation();
        self.check_recording();
        self.check_buffers();
        self.check_internal_clients();
        self.check_replica_flags();
        self.check_memory_rules();
        self.check_running_operations();
        self.scripts.check();
        self.observed.check();
        self.outbound.check();
        self.visitors.check();
        self.replication.check(&|conn| {
            let conn = self.clients.get(conn);
            conn.is_some_and(|conn| !is_closing(conn))
        });
    }

    fn check_subscriptions(&self) {
        for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
            let mut subscriptions = Vec::new();
            for conn in self.clients.all() {
                let Some(subs) = &conn.session.subscriptions else {
                    continue;
                };
                let names = match topic {
                    Topic::Channel => &subs.channels,
                    Topic::Pattern => &subs.patterns,
                    Topic::Shard => &subs.shard_channels,
                };
                subscriptions.extend(names.iter().map(|name| (conn.id, name)));
            }
            self.pubsub.check(topic, &subscriptions);
        }
        assert_eq!(
            self.pubsub.subscribers,
            self.clients.count_flagged(SessionFlags::PUBSUB),
            "the number of clients with subscriptions"
        );
    }

    fn check_tracking(&self) {
        self.tracking.check();
        assert_eq!(
            self.tracking.clients(),
            self.clients.count_flagged(SessionFlags::TRACKING),
            "the number of clients that keep copies of keys"
        );
        assert!(
            !self.tracking.is_on() || self.keyspace.records_removed,
            "clients would keep copies of keys that have expired"
        );
    }

    fn check_keys(&self) {
        let conns = self.clients.all();
        let watched = conns.flat_map(|conn| conn.session.watched.iter().map(|key| (conn.id, key)));
        self.keyspace
            .check(&watched.collect::<Vec<_>>(), &self.blocked.waiters());
    }

    fn check_blocked_clients(&self) {
        let busy = self.scripts.busy.as_ref();
        self.blocked
            .check(&self.clients, busy.is_some_and(|script| script.is_debugged));
        let by_script = self.suspended_script.is_some();
        let reloading = self.reload.and_then(|(_, conn)| self.clients.get(conn));
        assert_eq!(
            self.clients.count_flagged(SessionFlags::BLOCKED),
            self.blocked.len()
                + self.debugged_copies.len()
                + usize::from(by_script)
                + usize::from(reloading.is_some()),
            "a client is blocked, but nothing will unblock it"
        );
        if !by_script && self.loading.is_none() && !self.clients.is_paused() {
            self.blocked.check_served(&self.clients, &self.keyspace);
        }
        assert_eq!(
            (self.scripts.is_running, self.scripts.busy.is_some()),
            (by_script, by_script),
            "whether a script is running, and whether it blocks the server"
        );
    }

    fn check_delayed_replies(&self) {
        for conn in self.clients.all() {
            assert!(
                conn.delayed.is_empty()
                    || is_closing(conn)
                    || self.delayed_conns.contains(&conn.id),
                "delayed replies of {:?} will never be sent",
                conn.id
            );
        }
    }

    /// Each operation that pauses writes must resume them once: otherwise writes wait forever, or run
    /// while keys are on their way to another server.
    fn check_write_pauses(&self) {
        let primary = self.replication.primary.as_deref();
        let is_promoting = primary.is_some_and(|it| it.promotion != Promotion::NotNeeded);
        let operations = [
            self.migrating.is_some(),
            self.replication.handover.is_some(),
            self.replication.pending_shutdown.is_some(),
            is_promoting,
            self.cluster_tasks.has_paused_writes,
            self.replication_tasks.holds_writes,
        ];
        let running = operations.into_iter().filter(|is_running| *is_running);
        assert_eq!(
            self.clients.write_pauses() as usize,
            running.count(),
            "the number of operations that pause writes"
        );
        assert!(
            self.replication.sealed_offset.is_none() || self.clients.are_writes_paused(),
            "writes run although the stream is sealed for a handover"
        );
    }

    /// Every change must be in the log and in the stream before a reply can show it.
    fn check_recording(&self) {
        self.persist.check(self.propagation.end_offset());
        if self.is_loading() || self.suspended_script.is_some() {
            return;
        }
        self.propagation.check();
        assert_eq!(
            self.propagation.targets,
            ChangeTargets::ALL,
            "the log or the replicas would miss the next changes"
        );
        if self.replication.streams() {
            let end = self.propagation.end_offset();
            assert_eq!(
                self.replication.stream_offset(end),
                self.replication.backlog.end(),
                "replies would wait for the wrong offset of the replication stream"
            );
        }
        let has_reader = self.persist.keeps_log() || self.replication.has_active_link();
        assert!(
            !has_reader || (self.propagation.is_recording() && self.keyspace.records_removed),
            "changes are not recorded, but the log or replicas need them"
        );
        assert!(
            !has_reader || self.propagation.complete_units().is_empty(),
            "changes of this turn are neither in the log nor in the replication stream"
        );
    }

    /// Nothing of this turn may be left for the next one.
    fn check_buffers(&self) {
        assert!(
            !self.effects.any && !self.effects.run_script,
            "the effects of a command were not carried out"
        );
        assert!(
            self.coalesced.is_empty(),
            "requests were collected and not run"
        );
        assert!(
            self.spare_buffers.iter().all(ReplyBuf::is_empty),
            "a client would get the reply of another one"
        );
        assert_eq!(
            self.observed.commands.len(),
            self.commands.len(),
            "the number of commands with statistics"
        );
    }

    /// The commands of the primary and of the log run in the name of a client that is there only as long as they
    /// do.
    fn check_internal_clients(&self) {
        assert_eq!(
            self.clients.get(PRIMARY).is_some(),
            self.replication.is_replica(),
            "whether there is a client for the changes of the primary"
        );
        assert_eq!(
            self.clients.get(LOADER).is_some(),
            self.is_loading(),
            "whether there is a client for the commands of the log"
        );
        assert_eq!(
            self.persist.load.is_some(),
            self.is_loading(),
            "whether clients get the error LOADING"
        );
        let link = self.replication.primary.as_deref().map(|it| &it.link);
        if let Some(ticket) = link.and_then(|link| link.ticket()) {
            assert!(
                self.outbound.get(ticket).is_some(),
                "the connection to the primary is gone, and no other will be opened"
            );
        }
    }

    /// A client is marked as a replica exactly if it gets the replication stream.
    fn check_replica_flags(&self) {
        for conn in self.clients.all() {
            let mut rows = self.replication.replicas.iter();
            let row = rows.find(|row| row.conn == conn.id);
            let is_served = row.is_some_and(|row| row.stage != Stage::Handshaking);
            assert_eq!(
                conn.session.flags.intersects(SessionFlags::REPLICA),
                is_served,
                "whether {:?} is a replica",
                conn.id
            );
        }
    }

    /// Asserts the rules for removing keys. On a replica, while clients are paused and during an import, this server
    /// does not remove expired keys itself.
    fn check_memory_rules(&self) {
        self.eviction.check();
        let is_importing =
            self.config.replication.import_mode || self.migrations.has_arriving_keys();
        assert_eq!(
            self.keyspace.keeps_expired,
            self.clients.is_paused() || self.replication.is_replica() || is_importing,
            "whether expired keys stay"
        );
    }

    fn check_running_operations(&self) {
        if let Some(migrating) = &self.migrating {
            migrating.check();
            let client = migrating.client();
            assert!(
                self.clients.get(client).is_none() || self.blocked.waits_for_migration(client),
                "{client:?} does not wait for its MIGRATE"
            );
        }
        if let Some(script) = &self.suspended_script {
            let client = self.clients.get(script.conn);
            assert!(
                client.is_some_and(|conn| conn.session.flags.intersects(SessionFlags::BLOCKED)),
                "{:?} runs requests although its script has not ended",
                script.conn
            );
        }
        assert!(
            self.shutdown_after_script.is_none() || self.suspended_script.is_some(),
            "a signal has asked for a shutdown, but nothing will begin it"
        );
    }
}

/// Whether the replies from position `from` on are complete values of RESP, unless they are cut. If an array has fewer or more elements
/// than it announces, the client takes a part of one reply for another.
pub(super) fn are_replies_whole(replies: &ReplyBuf, from: usize) -> bool {
    let Some(all) = replies.as_contiguous().filter(|_| !replies.is_cut()) else {
        return true;
    };
    let Some(mut rest) = all.get(from..) else {
        return false;
    };
    if rest.len() > CHECKED_REPLY_BYTES {
        return true;
    }
    // How many values must follow, because collections have announced them.
    let mut missing = 0_i64;
    while !rest.is_empty() {
        let Some(end) = rest.windows(2).position(|two| two == b"\r\n") else {
            return false;
        };
        let (line, behind) = (&rest[..end], &rest[end + 2..]);
        let Some((kind, number)) = line.split_first() else {
            return false;
        };
        let (elements, text_bytes) = match (*kind, parse_i64(number)) {
            (b'+' | b'-' | b':' | b'_' | b'#' | b',' | b'(', _) => (0, 0),
            (b'*' | b'~' | b'>' | b'$', Some(-1)) => (0, 0),
            (b'*' | b'~' | b'>', Some(count @ 0..)) => (count, 0),
            (b'%', Some(pairs @ 0..)) => (2 * pairs, 0),
            // The value that has these attributes follows as well.
            (b'|', Some(pairs @ 0..)) => (2 * pairs + 1, 0),
            (b'$' | b'=' | b'!', Some(len @ 0..)) => (0, usize::try_from(len).unwrap_or(0) + 2),
            _ => return false,
        };
        let Some((text, behind)) = behind.split_at_checked(text_bytes) else {
            return false;
        };
        if !text.is_empty() && !text.ends_with(b"\r\n") {
            return false;
        }
        missing = (missing - 1).max(0) + elements;
        rest = behind;
    }
    missing == 0
}

/// Whether a connection is closed without sending the rest of its output.
fn is_closing(conn: &Conn) -> bool {
    conn.closing || conn.session.flags.intersects(SessionFlags::CLOSE_ASAP)
}
