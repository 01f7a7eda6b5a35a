//! The last stage of a failover: makes the old primary and the other replicas follow the promoted replica.

use crate::group::Group;
use crate::ids::{ReplicaId, ServerId};
use crate::server_info::Role;
use crate::state::SentinelState;
use dovetail_base::Micros;
use dovetail_seam::log_event;
use std::collections::BTreeMap;

/// The progress of a replica in switching to the new primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reconf {
    /// REPLICAOF was sent at this time.
    Sent(Micros),
    /// The replica follows the new primary but is not in sync yet.
    InProgress,
    Done,
}

/// Which servers were told to follow the new primary.
#[derive(Debug)]
pub(super) struct Reconfiguration {
    promoted: ServerId,
    progress: BTreeMap<ReplicaId, Reconf>,
    is_primary_told: bool,
}

impl Reconfiguration {
    pub(super) const fn new(promoted: ServerId) -> Self {
        Self {
            promoted,
            progress: BTreeMap::new(),
            is_primary_told: false,
        }
    }

    pub(super) fn progress_of(&self, replica: ReplicaId) -> Option<Reconf> {
        self.progress.get(&replica).copied()
    }

    /// Makes the old primary follow the new one. If it is still alive, it must not accept more writes: they would be lost.
    pub(super) fn tell_old_primary(&mut self, group: &mut Group, state: &mut SentinelState) {
        self.is_primary_told |= self.tell(ServerId::Primary, group, state);
    }

    fn tell(&self, server: ServerId, group: &mut Group, state: &mut SentinelState) -> bool {
        group.send_replicaof(server, Some(self.promoted), state)
    }

    /// Tells more replicas to follow the new primary: `parallel-syncs` at a time, and after the timeout all that are
    /// left. Returns whether the failover is over.
    pub(super) fn proceed(
        &mut self,
        has_timed_out: bool,
        group: &mut Group,
        state: &mut SentinelState,
    ) -> bool {
        self.skip_stuck_replicas(group, state);

        let mut others: Vec<ReplicaId> = group.replicas.keys().copied().collect();
        others.retain(|id| ServerId::Replica(*id) != self.promoted);
        let is_left = |id: &ReplicaId| {
            self.progress_of(*id) != Some(Reconf::Done)
                && group.node(ServerId::Replica(*id)).is_up()
        };
        let is_primary_left = group.primary.is_up() && !self.is_primary_told;
        // End the failover if the new primary is down too, so that this sentinel can begin the next one.
        let is_lost = !group.node(self.promoted).is_up();
        let has_work_left = is_primary_left || others.iter().any(is_left);
        let is_over = has_timed_out || is_lost || !has_work_left;

        if is_primary_left {
            self.tell_old_primary(group, state);
        }

        if has_timed_out {
            let timeout = log_event::PLUS_FAILOVER_END_FOR_TIMEOUT;
            group.emit(timeout, ServerId::Primary, state);
        }
        if is_over {
            group.emit(log_event::PLUS_FAILOVER_END, ServerId::Primary, state);
        }

        others.retain(|id| !self.progress.contains_key(id));
        self.tell_replicas(&others, has_timed_out, group, state);
        is_over
    }

    /// Tells as many of `replicas` to follow the new primary as `parallel-syncs` allows.
    fn tell_replicas(
        &mut self,
        replicas: &[ReplicaId],
        has_timed_out: bool,
        group: &mut Group,
        state: &mut SentinelState,
    ) {
        let parallel_syncs = group.settings().parallel_syncs as usize;
        let progress = self.progress.values();
        let mut syncing = progress.filter(|reconf| **reconf != Reconf::Done).count();
        let event = if has_timed_out {
            log_event::PLUS_SLAVE_RECONF_SENT_BE
        } else {
            log_event::PLUS_SLAVE_RECONF_SENT
        };

        for &id in replicas {
            if !has_timed_out && syncing >= parallel_syncs {
                break;
            }
            if self.tell(ServerId::Replica(id), group, state) {
                syncing += 1;
                self.progress.insert(id, Reconf::Sent(state.time()));
                group.emit(event, ServerId::Replica(id), state);
            }
        }
    }

    /// Stops waiting for replicas that do not follow the new primary in time, so that the next ones can
    /// start.
    fn skip_stuck_replicas(&mut self, group: &Group, state: &mut SentinelState) {
        for (id, reconf) in &mut self.progress {
            if matches!(*reconf, Reconf::Sent(at) if state.since(at) > state.timers.reconf_timeout)
            {
                *reconf = Reconf::Done;
                let event = log_event::MINUS_SLAVE_RECONF_SENT_TIMEOUT;
                group.emit(event, ServerId::Replica(*id), state);
            }
        }
    }

    /// Updates the progress of a replica from its reply to INFO.
    pub(super) fn note_progress(
        &mut self,
        id: ReplicaId,
        group: &Group,
        state: &mut SentinelState,
    ) {
        let server = ServerId::Replica(id);
        let node = group.node(server);
        let follows = node.server_info.role == Some(Role::Replica)
            && node.follows(&group.node(self.promoted).address, state);
        if !follows {
            return;
        }
        let Some(reconf) = self.progress.get_mut(&id) else {
            return;
        };

        if matches!(reconf, Reconf::Sent(_)) {
            *reconf = Reconf::InProgress;
            group.emit(log_event::PLUS_SLAVE_RECONF_INPROG, server, state);
        }
        if *reconf == Reconf::InProgress && node.server_info.is_primary_link_up {
            *reconf = Reconf::Done;
            group.emit(log_event::PLUS_SLAVE_RECONF_DONE, server, state);
        }
    }
}
