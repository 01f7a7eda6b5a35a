//! Monitors one primary. It combines three parts, and decides in which order they act: the `Group` of the servers,
//! the `Election` among the sentinels, and the `Failover`.

mod repair;

use crate::address::Address;
use crate::config::{PrimaryConfig, Settings};
use crate::connections::{ConnectionKind, PendingRequest};
use crate::election::{Election, Urgency};
use crate::failover::{Attempt, Cause, Failover, Promotion};
use crate::group::Group;
use crate::hello::Announcement;
use crate::ids::{PeerId, PrimaryId, ReplicaId, ServerId};
use crate::peers::{Peer, Peers};
use crate::world::World;
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// The work that the watcher must do after a server's reply.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FollowUp {
    Nothing,
    /// At the end of the turn, check again whether the primary is down and whether a failover can advance.
    Review,
    /// Save the configuration file, call [`Watch::announce_promotion`], then check the primary's state again.
    Save(Promotion),
}

/// Everything that a sentinel knows about one primary.
#[derive(Debug)]
pub(crate) struct Watch {
    group: Group,
    election: Election,
    failover: Failover,
}

impl Watch {
    /// Starts watching a primary, and the replicas and sentinels that `config` names.
    pub(crate) fn new(config: &PrimaryConfig, peers: &mut Peers, world: &mut World) -> Self {
        let now = world.time();
        let mut group = Group::new(PrimaryId(world.next_id()), config, now);
        for address in &config.replicas {
            group.add_replica(ReplicaId(world.next_id()), address.clone(), now);
        }
        let mut election = Election::new(config.leader_epoch);
        for (run_id, address) in &config.peers {
            if *run_id != world.id {
                election.note_voter(peers.find_or_add(run_id, address, world), now);
            }
        }
        Self {
            group,
            election,
            failover: Failover::default(),
        }
    }

    pub(crate) const fn group(&self) -> &Group {
        &self.group
    }

    pub(crate) const fn election(&self) -> &Election {
        &self.election
    }

    /// Gives mutable access to the election, to record other sentinels' down reports and this sentinel's vote.
    pub(crate) const fn election_mut(&mut self) -> &mut Election {
        &mut self.election
    }

    /// The failover attempt that this sentinel is running for the primary, if there is one.
    pub(crate) const fn running_failover(&self) -> Option<&Attempt> {
        self.failover.attempt()
    }

    /// The server to which clients are sent: the promoted replica, once there is one.
    pub(crate) fn current_primary(&self) -> ServerId {
        let promoted = self.failover.attempt().and_then(Attempt::promoted);
        promoted.map_or(ServerId::Primary, ServerId::Replica)
    }

    pub(crate) fn current_address(&self) -> &Address {
        &self.group.node(self.current_primary()).address
    }

    /// The primary's state for the configuration file. After a promotion it already has the new address, so that a
    /// restart in the middle of the failover does not return to the old one.
    pub(crate) fn to_config(&self, peers: &Peers) -> PrimaryConfig {
        let (group, address) = (&self.group, self.current_address());
        let others = group.nodes().map(|node| &node.address);
        let voters = self.election.views().keys().map(|id| &peers.by_id()[id]);
        let entry = |peer: &Peer| (peer.run_id.clone(), peer.node.address.clone());
        PrimaryConfig {
            name: group.name().to_owned(),
            address: address.clone(),
            settings: group.settings().clone(),
            config_epoch: group.config_epoch(),
            leader_epoch: self.election.own_vote().epoch,
            replicas: others.filter(|it| *it != address).cloned().collect(),
            peers: voters.map(entry).collect(),
        }
    }

    pub(crate) fn configure(&mut self, settings: Settings) {
        self.group.set_settings(settings);
    }

    /// Whether the primary is objectively down or a failover runs, so that a replica may have to be selected soon.
    fn is_urgent(&self) -> bool {
        self.election.odown_since().is_some() || self.failover.attempt().is_some()
    }

    /// Keeps contact with the servers, and sends the hellos that are due.
    pub(crate) fn on_tick(&mut self, peers: &Peers, world: &mut World) {
        let primary = self.current_primary();
        for server in self.group.servers() {
            self.group.maintain(server, self.is_urgent(), world);
            self.group.send_hello(server, primary, world);
        }
        let about = self.group.announcement(primary, world);
        self.election
            .send_hellos(&about, Urgency::Due, peers, world);
    }

    /// Sets up a connection to a server that has just opened.
    pub(crate) fn on_connected_to(
        &mut self,
        server: ServerId,
        kind: ConnectionKind,
        world: &mut World,
    ) {
        let (is_urgent, primary) = (self.is_urgent(), self.current_primary());
        self.group.greet_server(server, kind, is_urgent, world);
        if kind == ConnectionKind::Commands {
            self.group.send_hello(server, primary, world);
        }
    }

    /// Handles a server's reply to a command, and returns what the watcher must do next.
    pub(crate) fn on_server_reply(
        &mut self,
        server: ServerId,
        request: PendingRequest,
        value: Value,
        world: &mut World,
    ) -> FollowUp {
        let group = &mut self.group;
        if request.logs_errors() {
            group.node(server).log_refusal(&value, world);
        }
        match (request, server) {
            (PendingRequest::Ping, _) => group.apply_pong(server, &value, world),
            (PendingRequest::Info, _) => return self.on_info_reply(server, value, world),
            (PendingRequest::Fence(epoch), ServerId::Replica(id))
                if self.failover.on_fence_reply(id, epoch, &value) =>
            {
                return FollowUp::Review;
            }
            (PendingRequest::Handover(epoch), _) => {
                self.failover.on_handover_reply(epoch, &value, group, world);
            }
            _ => {}
        }
        FollowUp::Nothing
    }

    fn on_info_reply(&mut self, server: ServerId, value: Value, world: &mut World) -> FollowUp {
        if !self.group.apply_info(server, value, world) {
            return FollowUp::Nothing;
        }
        if world.tilt.is_on() {
            return FollowUp::Review;
        }
        if self.failover.attempt().is_none() {
            self.repair(server, world);
        }
        let promotion = self.failover.on_info(server, &mut self.group, world);
        promotion.map_or(FollowUp::Review, FollowUp::Save)
    }

    /// Tells servers, scripts and other sentinels of a promotion that is in the configuration file.
    pub(crate) fn announce_promotion(
        &mut self,
        promotion: Promotion,
        peers: &Peers,
        world: &mut World,
    ) {
        let (primary, group) = (self.current_primary(), &mut self.group);
        self.failover.on_promotion_saved(promotion, group, world);
        group.send_hellos_now(primary, world);
        let about = group.announcement(primary, world);
        self.election
            .send_hellos(&about, Urgency::Now, peers, world);
    }

    /// Updates which servers and sentinels are down. Returns whether a failover must begin.
    pub(crate) fn detect_failure(&mut self, peers: &Peers, world: &mut World) -> bool {
        self.group.check_servers_down(world);
        self.election.check_voters_down(&self.group, peers, world);
        self.election.check_objectively_down(&self.group, world);
        self.election.odown_since().is_some() && self.failover.may_begin(&self.group, world)
    }

    /// Begins a failover in a new epoch. This sentinel must then vote for itself, or call [`Self::cancel_failover`].
    pub(crate) fn run_for_leader(&mut self, cause: Cause, world: &mut World) {
        self.election.forget_votes();
        self.failover.begin(cause, &mut self.group, world);
    }

    pub(crate) fn cancel_failover(&mut self, world: &mut World) {
        self.failover.cancel(&self.group, world);
    }

    /// Announces a vote that is saved in the configuration file. A vote for another sentinel delays this sentinel's
    /// next attempt, counted from `attempt_at`.
    pub(crate) fn announce_vote(&mut self, candidate: &str, attempt_at: Micros, world: &mut World) {
        let text = format!("{candidate} {}", self.election.own_vote().epoch);
        let event = log_event::PLUS_VOTE_FOR_LEADER;
        self.group.emit_text(event, text, world);
        if candidate != world.id {
            self.failover.give_way(attempt_at);
        }
    }

    /// Asks the other sentinels whether the primary is down, and during a failover for their votes.
    pub(crate) fn ask_peers(&mut self, urgency: Urgency, peers: &Peers, world: &mut World) {
        let (is_candidate, group) = (self.failover.attempt().is_some(), &self.group);
        self.election
            .ask_voters(is_candidate, urgency, group, peers, world);
    }

    /// Advances a failover as far as possible now.
    pub(crate) fn advance_failover(&mut self, peers: &Peers, world: &mut World) {
        let (group, election) = (&mut self.group, &self.election);
        if let Some(address) = self.failover.advance(group, election, peers, world) {
            self.switch_primary(&address, world);
        }
    }

    /// Switches to the primary named in another sentinel's hello, if the hello has a newer configuration epoch, or
    /// if the watched primary turns out to be a replica of that server.
    pub(crate) fn follow_hello(
        &mut self,
        about: &Announcement<'_>,
        from: PeerId,
        peers: &Peers,
        world: &mut World,
    ) {
        self.election.note_voter(from, world.time());
        let to = &about.address;
        if about.config_epoch > self.group.config_epoch() {
            self.group.set_config_epoch(about.config_epoch);
            world.file.note_change();
            if !world.is_same(self.current_address(), to) {
                let event = log_event::PLUS_CONFIG_UPDATE_FROM;
                self.group
                    .emit_about_peer(event, &peers.by_id()[&from], world);
                self.group.queue_reconfig_script("observer", to, world);
                self.switch_primary(to, world);
            }
        } else if self.watches_replica_of(to, world) {
            self.switch_primary(to, world);
        }
    }

    /// Whether the configured primary is in fact a replica of `address`, which another sentinel takes for the
    /// primary. Without this check, the two would never agree. Always false once a failover has chosen the address.
    fn watches_replica_of(&self, address: &Address, world: &World) -> bool {
        let node = self.group.primary();
        self.group.config_epoch() == 0
            && self.failover.attempt().is_none()
            && !node.was_primary
            && node.server_info.is_primary_link_up
            && node.follows(address, world)
            && world.may_watch(address)
    }

    fn switch_primary(&mut self, to: &Address, world: &mut World) {
        self.failover.start_over();
        self.election.forget_reports();
        self.group.switch_to(to, world);
    }

    /// Forgets the replicas and the sentinels, to discover them again.
    pub(crate) fn rediscover(&mut self, world: &mut World) {
        self.group.restart_at(self.current_address().clone(), world);
        self.failover.start_over();
        self.election.forget_reports();
        self.election.forget_voters();
        let event = log_event::PLUS_RESET_MASTER;
        self.group.emit(event, ServerId::Primary, world);
    }

    /// Asserts that no epoch of this watch is newer than `epoch`, the sentinel's current epoch.
    pub(crate) fn check_epochs(&self, epoch: u64) {
        let (name, config_epoch) = (self.group.name(), self.group.config_epoch());
        let (voted, attempted) = (self.election.own_vote().epoch, self.failover.last_epoch());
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
