//! A primary after a restart: it may have lost data that other servers still have.
//!
//! Shape: for some seconds, the server waits for the servers that have followed it. If one of them has data that this server
//! has lost, that one offers them ([`super::keep_data`]). In a cluster, the replica then takes over. Elsewhere this server
//! copies what it lacks from the replica, and is the primary again ([`Loan`]). Meanwhile it refuses commands: if that takes
//! long, Sentinel makes the replica the primary.
//! Not here: the errors that clients get, which are in `context::replication`.

use super::super::{Engine, NEVER};
use dovetail_base::{Micros, Now};
use dovetail_config::ReplicationMode;
use dovetail_context::command::roles;
use dovetail_context::replication::{Loan, Offer, RestartCheck, Sacrifice};
use dovetail_dataset::keyspace::Db;
use dovetail_seam::log_event;
use dovetail_seam::machine::Outbox;
use dovetail_seam::replication::{LINK_HOST, LinkStatus};

/// How long the server waits for replicas to connect, and for a connection to one that has more data.
const WAIT: Micros = Micros::from_secs(5);
/// After the first offer, the server waits so long for better ones: replicas try to connect every second.
const WAIT_FOR_OTHERS: Micros = Micros::from_millis(1500);
/// How long the server waits for the log between the servers to say what it has. After a crash, that may still have the
/// connection of the former process.
const WAIT_FOR_LOG: Micros = Micros::from_secs(60);
/// How long Sentinel has to make another server the primary if that does not give the data back.
const SENTINEL_WAIT: Micros = Micros::from_secs(60);

impl Engine {
    /// Begins to wait for replicas after a restart, unless this server has all its data, or has never had replicas.
    pub(super) fn begin_restart_check(&mut self, now: Now) {
        let is_empty = self.keyspace.iter().all(Db::is_empty);
        // Otherwise the data come from a log, or no replica has followed them.
        let may_lack_data =
            is_empty || self.replication.last_change.is_some() || self.replication.waits_for_acks();
        let bus = self.cluster.as_deref();
        if self.replication.is_complete
            || !may_lack_data
            || bus.is_some_and(|bus| !bus.has_replicas())
        {
            return;
        }
        let changes = self.keyspace.change_count();
        let check = RestartCheck::new(now.monotonic, changes, !is_empty);
        self.replication.restart_check = Some(check);
        self.hold_writes(now);
    }

    /// Ends the wait for replicas if it is over, and gets back what this server has lost.
    pub(super) fn continue_restart_check(&mut self, now: Now, out: &mut Outbox) {
        self.continue_loan(now, out);
        if let Some(check) = &self.replication.restart_check {
            match check.gives_way_since {
                Some(since) => self.continue_giving_way(now, since),
                None if self.has_heard_replicas(now, check) => {
                    let offer = check.best_offer().cloned();
                    match offer {
                        Some(offer) => self.accept_offer(now, offer, out),
                        None => self.end_restart_check(now),
                    }
                }
                None => {}
            }
        }
        self.hold_writes(now);
    }

    /// Whether the time to wait is over, or enough replicas have said what they have.
    fn has_heard_replicas(&self, now: Now, check: &RestartCheck) -> bool {
        let awaits_log = self.awaits_log(check);
        let heard = self.replication.replicas.iter().count() + check.offers();
        let waited = now.monotonic.minus(check.since);
        let is_over = match awaits_log {
            true => waited >= WAIT_FOR_LOG,
            false => waited >= WAIT || heard >= self.witnesses(),
        };
        is_over
            && check
                .first_offer_at()
                .is_none_or(|at| now.monotonic >= at.plus(WAIT_FOR_OTHERS))
    }

    /// Whether there is a log between the servers that has not said yet what it has.
    fn awaits_log(&self, check: &RestartCheck) -> bool {
        let links = self.replication.added_links.iter();
        let mut states = links.filter_map(|link| Some(link.status()?.state));
        let has_asked = self
            .replication
            .replicas
            .iter()
            .any(|row| row.conn.is_link());
        self.replication.must_compare
            && !has_asked
            && !check.has_offer_of(LINK_HOST)
            && states.any(|state| state != LinkStatus::REFUSED)
    }

    fn end_restart_check(&mut self, now: Now) {
        self.replication.restart_check = None;
        (self.replication).update_restriction(now.monotonic, &self.config);
    }

    /// Another server has data that this one has lost.
    fn accept_offer(&mut self, now: Now, offer: Offer, out: &mut Outbox) {
        let Some(check) = &mut self.replication.restart_check else {
            return;
        };
        let address = format!("{} {}", offer.host.to_text(), offer.port);
        let has_new_data = self.keyspace.change_count() != check.changes;
        let line = if let Some(bus) = &mut self.cluster {
            check.gives_way_since = Some(now.monotonic);
            bus.offer_takeover();
            format!("The replica {address} has data that this server has lost, and takes over")
        } else if has_new_data && !self.has_arbiter() {
            self.replication.restart_check = None;
            format!(
                "{address} has data that this server has lost. But clients have already written to this server, so both keep \
                 what they have. REPLICAOF {address} takes over the other data, if that is a primary"
            )
        } else {
            self.borrow_data(now, &offer, out);
            format!("{address} has data that this server has lost: getting them back")
        };
        self.host.log(log_event::RESTART_FENCED, &line);
        (self.replication).update_restriction(now.monotonic, &self.config);
    }

    /// Whether the writes that this server has accepted since its start are not safe in any case: they wait for replicas, or
    /// Sentinel replaces primaries that fail.
    fn has_arbiter(&self) -> bool {
        self.replication.waits_for_acks() || self.sentinel_clients().next().is_some()
    }

    /// Follows another server until this one has its data.
    fn borrow_data(&mut self, now: Now, offer: &Offer, out: &mut Outbox) {
        self.as_internal(now, |runner| {
            runner.ctx.flush_propagation();
            runner.ctx.replication.return_to_previous_id();
            let host = offer.host.clone();
            roles::become_replica_of(&mut runner.ctx, host, offer.port, Sacrifice::Everything);
            runner.apply_own_role_change(out);
        });
        if let Some(primary) = self.replication.primary.as_deref_mut() {
            primary.loan = Some(Loan {
                id: offer.id,
                offset: offer.offset,
                since: now.monotonic,
            });
        }
    }

    /// Becomes the primary again when this server has all data that it had lost, or cannot get them.
    fn continue_loan(&mut self, now: Now, out: &mut Outbox) {
        let Some(primary) = self.replication.primary.as_deref_mut() else {
            return;
        };
        let Some(loan) = primary.loan else {
            return;
        };
        let is_online = primary.is_online();
        let is_replica = primary.host.as_bytes() != LINK_HOST.as_bytes();
        let has_id = self.replication.history.id == loan.id;
        if is_online && is_replica && !has_id {
            // Meanwhile the other server has become the primary.
            primary.loan = None;
            return (self.replication).update_restriction(now.monotonic, &self.config);
        }
        let has_all = is_online && has_id && self.replication.backlog.end() >= loan.offset;
        let is_stuck = !is_online && !primary.is_syncing();
        let (event, line) = if has_all {
            let line = "This server has the data again that it had lost: continuing as master";
            (log_event::ROLE_CHANGED, line)
        } else if is_stuck && now.monotonic.minus(loan.since) >= self.replacement_wait() {
            let line = "The lost data could not be copied: continuing as master without them. The other server keeps them";
            (log_event::WRITES_MAY_BE_LOST, line)
        } else {
            return;
        };
        self.host.log(event, line);
        self.as_internal(now, |runner| {
            roles::become_primary(&mut runner.ctx);
            runner.apply_own_role_change(out);
        });
        self.replication.must_compare = !has_all;
    }

    /// In a cluster: asks again, until a replica has taken over or the time is up.
    fn continue_giving_way(&mut self, now: Now, since: Micros) {
        if now.monotonic.minus(since) < self.replacement_wait() {
            if let Some(bus) = &mut self.cluster {
                bus.offer_takeover();
            }
            return;
        }
        let line = "No replica has taken over in time: continuing as master without the data that this server has lost. The \
                    replica keeps them";
        self.host.log(log_event::WRITES_MAY_BE_LOST, line);
        self.end_restart_check(now);
    }

    /// How long this server waits until another one is the primary, or has given data back.
    fn replacement_wait(&self) -> Micros {
        match self.cluster.is_some() {
            true => Micros::from_millis(self.config.cluster.cluster_node_timeout_ms).plus(WAIT),
            false if self.sentinel_clients().next().is_some() => SENTINEL_WAIT,
            false => WAIT,
        }
    }

    /// Lets writes wait while this server may lack data.
    fn hold_writes(&mut self, now: Now) {
        let check = self.replication.restart_check.as_ref();
        let primary = self.replication.primary.as_deref();
        let is_wanted = check.is_some_and(|check| check.holds_writes)
            || primary.is_some_and(|primary| primary.loan.is_some());
        let held = &mut self.replication_tasks.holds_writes;
        if std::mem::replace(held, is_wanted) != is_wanted {
            self.as_internal(now, |runner| match is_wanted {
                true => runner.ctx.pause_writes(),
                false => runner.resume_writes(),
            });
        }
    }

    /// When this work is due if there is no event before.
    pub(super) fn next_restart_check(&self) -> Micros {
        let check = self.replication.restart_check.as_ref();
        // While this server gives way, the turns of the bus are frequent enough.
        let check = check.filter(|check| check.gives_way_since.is_none());
        let others = check.and_then(|check| Some(check.first_offer_at()?.plus(WAIT_FOR_OTHERS)));
        let loan = self.replication.primary.as_deref().and_then(|it| it.loan);
        let ends = [
            check.map(|check| check.since.plus(WAIT)),
            check.map(|check| check.since.plus(WAIT_FOR_LOG)),
            others,
            loan.map(|loan| loan.since.plus(self.replacement_wait())),
        ];
        let now = self.cron.now();
        let ends = ends.into_iter().flatten().filter(|end| *end > now);
        ends.min().unwrap_or(NEVER)
    }

    /// Among this many servers at least one has every acknowledged write.
    fn witnesses(&self) -> usize {
        let settings = &self.config.replication;
        match settings.replication_mode {
            ReplicationMode::Quorum => settings.replication_copies.div_ceil(2) as usize,
            ReplicationMode::All | ReplicationMode::Async => 1,
        }
    }
}
