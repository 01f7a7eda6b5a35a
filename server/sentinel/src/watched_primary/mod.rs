//! Monitors one primary. It combines three parts, and decides in which order they act: the `Group` of the servers,
//! the `Election` among the sentinels, and the `Attempt` of a failover.

mod attempts;
mod repair;

use crate::address::Address;
use crate::config::PrimaryConfig;
use crate::connections::{ConnectionKind, PendingRequest};
use crate::election::{Election, Urgency};
use crate::failover::{Attempt, FollowUp};
use crate::group::Group;
use crate::hello::Announcement;
use crate::ids::{PeerId, PrimaryId, ReplicaId, ServerId};
use crate::peers::{Peer, Peers};
use crate::state::SentinelState;
use attempts::NextAttempt;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// Everything that a sentinel knows about one primary.
#[derive(Debug)]
pub(crate) struct WatchedPrimary {
    pub(crate) group: Group,
    pub(crate) election: Election,
    /// The failover that this sentinel is running for the primary, if there is one.
    pub(crate) attempt: Option<Attempt>,
    /// The epoch of this sentinel's latest attempt.
    attempt_epoch: u64,
    next_attempt: NextAttempt,
}

impl WatchedPrimary {
    /// Starts watching a primary, and the replicas and sentinels that `config` names.
    pub(crate) fn new(
        config: &PrimaryConfig,
        peers: &mut Peers,
        state: &mut SentinelState,
    ) -> Self {
        let now = state.time();
        let mut group = Group::new(PrimaryId(state.next_id()), config, now);
        for address in &config.replicas {
            let id = ReplicaId(state.next_id());
            group.add_replica(id, address.clone(), now);
            let node = group.node_mut(ServerId::Replica(id));
            node.dispensable = config.dispensable.get(address).copied();
        }

        let mut election = Election::new(config.leader_epoch);
        for (run_id, address) in &config.peers {
            if *run_id != state.id {
                election.note_voter(peers.find_or_add(run_id, address, state), now);
            }
        }

        Self {
            group,
            election,
            attempt: None,
            attempt_epoch: 0,
            next_attempt: NextAttempt::NOW,
        }
    }

    /// The server to which clients are sent: the promoted replica, once there is one.
    pub(crate) fn current_primary(&self) -> ServerId {
        let promoted = self.attempt.as_ref().and_then(Attempt::promoted);
        promoted.map_or(ServerId::Primary, ServerId::Replica)
    }

    pub(crate) fn current_address(&self) -> &Address {
        &self.group.node(self.current_primary()).address
    }

    /// The primary's state for the configuration file. After a promotion it already has the new address, so that a
    /// restart in the middle of the failover does not return to the old one.
    pub(crate) fn to_config(&self, peers: &Peers) -> PrimaryConfig {
        let group = &self.group;
        let address = self.current_address();
        let replicas = || group.nodes().filter(|node| node.address != *address);
        let dispensable = replicas().filter_map(|it| Some((it.address.clone(), it.dispensable?)));
        let voters = self.election.views.keys().map(|id| &peers.by_id()[id]);
        let entry = |peer: &Peer| (peer.run_id.clone(), peer.node.address.clone());
        PrimaryConfig {
            name: group.name.clone(),
            address: address.clone(),
            settings: group.settings().clone(),
            config_epoch: group.config_epoch,
            leader_epoch: self.election.own_vote.epoch,
            replicas: replicas().map(|node| node.address.clone()).collect(),
            dispensable: dispensable.collect(),
            peers: voters.map(entry).collect(),
        }
    }

    /// Whether the primary is down or a failover runs, so that a replica may have to be selected or corrected soon.
    fn is_urgent(&self) -> bool {
        !self.group.primary.is_up() || self.attempt.is_some()
    }

    /// Keeps contact with the servers, and sends the hellos that are due.
    pub(crate) fn on_tick(&mut self, peers: &Peers, state: &mut SentinelState) {
        let primary = self.current_primary();
        for server in self.group.servers() {
            self.group.maintain(server, self.is_urgent(), state);
            self.group.send_hello(server, primary, state);
        }
        if self.attempt.is_none() {
            self.group.close_late_clients(state);
        }
        let about = self.group.announcement(primary, state);
        self.election
            .send_hellos(&about, Urgency::Due, peers, state);
    }

    /// Sets up a connection to a server that has just opened.
    pub(crate) fn on_connected_to(
        &mut self,
        server: ServerId,
        kind: ConnectionKind,
        state: &mut SentinelState,
    ) {
        let periods = self.group.periods(server, self.is_urgent(), state);
        self.group.node_mut(server).greet(kind, periods, state);
        if kind == ConnectionKind::Commands {
            self.group.send_hello(server, self.current_primary(), state);
        }
    }

    /// Handles a server's reply to a command, and returns what the monitor must do next.
    pub(crate) fn on_server_reply(
        &mut self,
        server: ServerId,
        request: PendingRequest,
        value: Value,
        state: &mut SentinelState,
    ) -> FollowUp {
        let group = &mut self.group;
        if request.logs_errors() {
            group.node(server).log_refusal(&value, state);
        }

        let result = match (request, &mut self.attempt) {
            (PendingRequest::Ping, _) => {
                group.apply_pong(server, &value, state);
                Ok(FollowUp::Nothing)
            }
            (PendingRequest::Info, _) => return self.on_info_reply(server, value, state),
            (_, Some(attempt)) => attempt.follow_reply(request, &value, group, state),
            (_, None) => Ok(FollowUp::Nothing),
        };
        result.unwrap_or_else(|abort| {
            self.end_attempt(abort, state);
            FollowUp::Nothing
        })
    }

    fn on_info_reply(
        &mut self,
        server: ServerId,
        value: Value,
        state: &mut SentinelState,
    ) -> FollowUp {
        if !self.group.apply_info(server, value, state) {
            return FollowUp::Nothing;
        }
        match &mut self.attempt {
            _ if state.tilt.is_on() => {}
            None => self.repair(server, state),
            Some(attempt) => match attempt.follow_info(server, &mut self.group, state) {
                Ok(follow_up) => return follow_up,
                Err(abort) => self.end_attempt(abort, state),
            },
        }
        FollowUp::Review
    }

    /// Asks the other sentinels whether the primary is down, and during a failover for their votes.
    pub(crate) fn ask_peers(&mut self, urgency: Urgency, peers: &Peers, state: &mut SentinelState) {
        let is_candidate = self.attempt.is_some();
        let group = &self.group;
        self.election
            .ask_voters(is_candidate, urgency, group, peers, state);
    }

    /// Switches to the primary named in another sentinel's hello, if the hello has a newer configuration epoch, or
    /// if the watched primary turns out to be a replica of that server.
    pub(crate) fn follow_hello(
        &mut self,
        about: &Announcement<'_>,
        from: PeerId,
        peers: &Peers,
        state: &mut SentinelState,
    ) {
        self.election.note_voter(from, state.time());

        let to = &about.address;
        if about.config_epoch > self.group.config_epoch {
            self.group.config_epoch = about.config_epoch;
            state.file.note_change();
            if !state.is_same(self.current_address(), to) {
                let event = log_event::PLUS_CONFIG_UPDATE_FROM;
                self.group
                    .emit_about_peer(event, &peers.by_id()[&from], state);
                self.group.queue_reconfig_script("observer", to, state);
                self.switch_primary(to, state);
            }
        } else if self.watches_replica_of(to, state) {
            self.switch_primary(to, state);
        }
    }

    /// Whether the configured primary is in fact a replica of `address`, which another sentinel takes for the
    /// primary. Without this check, the two sentinels would never agree. Always false once a failover has chosen the
    /// address.
    fn watches_replica_of(&self, address: &Address, state: &SentinelState) -> bool {
        let node = &self.group.primary;
        self.group.config_epoch == 0
            && self.attempt.is_none()
            && !node.was_primary
            && node.server_info.is_primary_link_up
            && node.follows(address, state)
            && state.may_watch(address)
    }

    /// Forgets the replicas and the sentinels, to discover them again.
    pub(crate) fn rediscover(&mut self, state: &mut SentinelState) {
        self.group.restart_at(self.current_address().clone(), state);
        self.start_over();
        self.election.forget_voters();
        let event = log_event::PLUS_RESET_MASTER;
        self.group.emit(event, ServerId::Primary, state);
    }

    /// Asserts that no epoch of this primary is newer than `epoch`, the sentinel's current epoch.
    pub(crate) fn check_epochs(&self, epoch: u64) {
        let name = &self.group.name;
        let config_epoch = self.group.config_epoch;
        let voted = self.election.own_vote.epoch;
        let attempted = self.attempt_epoch;
        assert!(
            voted <= epoch,
            "this sentinel has voted about {name} in epoch {voted}, but its own epoch is {epoch}: its next \
             failover would not get its own vote"
        );
        assert!(
            config_epoch <= epoch,
            "the address of {name} is from epoch {config_epoch}, but this sentinel's epoch is {epoch}: the other \
             sentinels would ignore the result of its next failover"
        );
        assert!(
            attempted <= epoch,
            "the failover of {name} has the epoch {attempted}, which is still to come"
        );
    }
}
