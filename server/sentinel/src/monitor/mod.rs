//! The monitoring half of a sentinel: the watched primaries, the other sentinels, and the configuration file that
//! stores them.
//!
//! Shape: replies update the state and mark primaries in `to_review`. A timer sends what is due to every node. The
//! end of the iteration checks the marked primaries and saves the file; only then are commands and replies sent.
//! Invariant: a vote is on disk before another sentinel learns of it, so that a restarted sentinel cannot vote twice
//! in one epoch.

mod discovery;
mod replies;
mod trust;

pub(crate) use trust::Caller;

use crate::address::Address;
use crate::config::{Config, PrimaryConfig, Settings};
use crate::election::{Urgency, Vote};
use crate::failover::{Abort, Cause, Retry};
use crate::group::Selection;
use crate::ids::{PrimaryId, ServerId};
use crate::peers::Peers;
use crate::state::SentinelState;
use crate::watched_primary::WatchedPrimary;
use dovetail_base::Micros;
use dovetail_seam::log_event::{self, LogLevel};
use std::collections::{BTreeMap, BTreeSet};

/// The timer ticks 10 to 19 times a second. The rate is random, so that sentinels that were started
/// together do not all act at the same moment.
const TICKS_PER_SECOND_MIN: u64 = 10;

/// Watches all primaries of a sentinel.
#[derive(Debug)]
pub(crate) struct Monitor {
    pub(crate) state: SentinelState,
    primaries: BTreeMap<PrimaryId, WatchedPrimary>,
    pub(crate) peers: Peers,
    /// The primaries whose state has changed. The end of the iteration checks whether they are down or need a failover.
    to_review: BTreeSet<PrimaryId>,
    /// The time of the next periodic tick. The event loop must wake up by then.
    pub(crate) next_tick_at: Micros,
    /// The earliest time at which another ignored hello is logged.
    next_complaint_at: Micros,
    pub(crate) has_stopped: bool,
}

/// Startup, the work of each iteration, and shutdown.
impl Monitor {
    /// Watches the primaries of `config`.
    pub(crate) fn new(config: &Config, state: SentinelState) -> Self {
        let mut monitor = Self {
            next_tick_at: state.time(),
            next_complaint_at: state.time(),
            state,
            primaries: BTreeMap::new(),
            peers: Peers::default(),
            to_review: BTreeSet::new(),
            has_stopped: false,
        };
        for primary in &config.watched {
            let watched = WatchedPrimary::new(primary, &mut monitor.peers, &mut monitor.state);
            monitor.primaries.insert(watched.group.id, watched);
        }
        monitor
    }

    /// Logs the id of the sentinel, and what it watches.
    pub(crate) fn introduce(&mut self) {
        let line = format!("Sentinel ID is {}", self.state.id);
        let event = log_event::STARTING.at(LogLevel::Warning);
        self.state.host.log(event, &line);
        for watched in self.primaries.values() {
            announce_monitored(watched, &mut self.state);
        }
    }

    /// Ends an iteration: runs the periodic tick if due, reviews the primaries whose state has changed, and saves the
    /// state.
    pub(crate) fn before_sleep(&mut self) {
        // Remove the connections that the poller could not start. Their nodes try again later.
        while self.state.connections.outbound.next_failed().is_some() {}
        if self.state.time() >= self.next_tick_at {
            self.tick();
        }
        for id in std::mem::take(&mut self.to_review) {
            if !self.state.tilt.is_on() && self.primaries.contains_key(&id) {
                self.review(id);
            }
        }
        if self.state.file.is_save_due(self.state.time()) && !self.has_stopped {
            self.save_state();
        }
    }

    /// Runs 10 to 19 times a second: handles signals and scripts, and sends the PING, INFO and hellos that are due.
    fn tick(&mut self) {
        let rate = TICKS_PER_SECOND_MIN + self.state.rng.below(TICKS_PER_SECOND_MIN);
        self.next_tick_at = self.state.time().plus(Micros(1_000_000 / rate));
        if !self.state.host.take_signals().is_empty() {
            self.shut_down();
        }
        self.state.run_scripts();
        for peer in self.peers.by_id().keys().copied().collect::<Vec<_>>() {
            self.maintain_peer(peer);
        }
        for (id, watched) in &mut self.primaries {
            watched.on_tick(&self.peers, &mut self.state);
            self.to_review.insert(*id);
        }
    }

    /// Checks whether a primary, its replicas and its sentinels are down; begins or advances a failover.
    fn review(&mut self, id: PrimaryId) {
        let (watched, peers, state) = self.parts(id);
        let has_begun = watched.detect_failure(peers, state) && self.elect(id, Cause::PrimaryDown);
        let (watched, peers, state) = self.parts(id);
        if has_begun {
            watched.ask_peers(Urgency::Now, peers, state);
        }
        watched.advance_failover(peers, state);
        watched.ask_peers(Urgency::Due, peers, state);
    }

    /// Borrows the primary `id` together with the `Peers` and the `SentinelState`, which its methods need.
    fn parts(&mut self, id: PrimaryId) -> (&mut WatchedPrimary, &Peers, &mut SentinelState) {
        let watched = self.primaries.get_mut(&id).expect("the primary is watched");
        (watched, &self.peers, &mut self.state)
    }

    /// Begins a failover, and votes for this sentinel. Returns `false` if the vote cannot be written to disk.
    fn elect(&mut self, id: PrimaryId, cause: Cause) -> bool {
        let (watched, _, state) = self.parts(id);
        watched.begin_attempt(cause, state);
        let own_id = state.id.clone();
        let epoch = state.epoch();
        let vote = self.vote(id, &own_id, epoch);
        let has_voted = vote.epoch == epoch && vote.candidate == Some(own_id);
        if !has_voted {
            let (watched, _, state) = self.parts(id);
            let abort = Abort(log_event::MINUS_ABORT_NOT_ELECTED, Retry::Late);
            watched.end_attempt(abort, state);
        }
        has_voted
    }

    /// Votes for `candidate` in `epoch`, unless this sentinel has voted in that epoch already. Returns this
    /// sentinel's latest vote.
    pub(crate) fn vote(&mut self, id: PrimaryId, candidate: &str, epoch: u64) -> Vote {
        let (watched, _, state) = self.parts(id);
        state.adopt_epoch(epoch);
        let attempt_at = state.soon();
        if let Some(before) = watched.election.cast(candidate, epoch, state) {
            let is_saved = self.save_state();
            let (watched, _, state) = self.parts(id);
            if is_saved {
                watched.announce_vote(candidate, attempt_at, state)
            } else {
                // The vote is not on disk, so withdraw it: after a restart this sentinel could vote again in this
                // epoch.
                watched.election.own_vote = before
            }
        }
        self.primaries[&id].election.own_vote.clone()
    }

    /// Writes the configuration file; returns whether that succeeded. After a failure, later iterations try again.
    pub(crate) fn save_state(&mut self) -> bool {
        let primaries = self.primaries.values();
        let state = &mut self.state;
        let config = Config {
            options: state.options.clone(),
            id: Some(state.id.clone()),
            epoch: state.epoch(),
            watched: primaries
                .map(|watched| watched.to_config(&self.peers))
                .collect(),
        };
        let now = state.time();
        state.file.store(&config, &mut *state.host, now)
    }

    /// Saves the state and ends the process after this iteration.
    pub(crate) fn shut_down(&mut self) {
        if std::mem::replace(&mut self.has_stopped, true) {
            return;
        }
        let line = "User requested shutdown...";
        self.state.host.log(log_event::STOP_REQUESTED, line);
        if self.state.file.is_unsaved() {
            self.save_state();
        }
        let line = "Sentinel is now ready to exit, bye bye...";
        self.state.host.log(log_event::STOPPED, line);
    }

    /// Asserts the invariants that hold between two iterations. That an epoch has only one leader involves several
    /// sentinels, so the simulation checks that instead.
    pub(crate) fn check_invariants(&self) {
        self.state.connections.outbound.check();
        for watched in self.primaries.values() {
            watched.check_epochs(self.state.epoch());
        }
        assert!(
            self.peers.by_id().keys().eq(&self.all_voters()),
            "a sentinel is kept that watches no primary of this one, or is missing"
        );
    }
}

/// The queries and changes that command handlers use.
impl Monitor {
    pub(crate) fn primaries(&self) -> impl ExactSizeIterator<Item = &WatchedPrimary> {
        self.primaries.values()
    }

    /// The watched primary called `name`.
    pub(crate) fn by_name(&self, name: &[u8]) -> Option<&WatchedPrimary> {
        let mut all = self.primaries.values();
        all.find(|watched| watched.group.name.as_bytes() == name)
    }

    /// The watched primary at `address`. Returns `None` while a new hostname is still being resolved.
    pub(crate) fn by_address(&mut self, address: &Address) -> Option<&WatchedPrimary> {
        if !self.state.is_resolved(address) {
            let _known_later = self.state.resolve_host(address);
        }
        let mut all = self.primaries.values();
        all.find(|watched| self.state.is_same(&watched.group.primary.address, address))
    }

    /// Starts watching a primary.
    pub(crate) fn add_primary(&mut self, config: &PrimaryConfig) {
        let watched = WatchedPrimary::new(config, &mut self.peers, &mut self.state);
        announce_monitored(&watched, &mut self.state);
        self.primaries.insert(watched.group.id, watched);
    }

    /// Stops watching a primary: closes its connections and forgets its state.
    pub(crate) fn remove_primary(&mut self, id: PrimaryId) {
        let (watched, _, state) = self.parts(id);
        let group = &watched.group;
        group.emit(log_event::MINUS_MONITOR, ServerId::Primary, state);
        group.disconnect_all(state);
        self.primaries.remove(&id);
        self.remove_idle_peers();
    }

    /// Forgets the replicas and sentinels of a primary, to discover them again.
    pub(crate) fn reset_primary(&mut self, id: PrimaryId) {
        let (watched, _, state) = self.parts(id);
        watched.rediscover(state);
        self.remove_idle_peers();
    }

    /// Replaces the settings of a primary, and emits `+set` for each of the `changes`.
    pub(crate) fn change_settings(
        &mut self,
        id: PrimaryId,
        settings: Settings,
        changes: &[String],
    ) {
        let (watched, _, state) = self.parts(id);
        let group = &mut watched.group;
        group.set_settings(settings);
        for change in changes {
            group.emit_with(log_event::PLUS_SET, ServerId::Primary, change, state);
        }
    }

    /// Reconnects to a primary and its replicas, after a client has set their credentials.
    pub(crate) fn log_in_to_servers(&mut self, id: PrimaryId) {
        let (watched, _, state) = self.parts(id);
        for server in watched.group.servers() {
            watched.group.node_mut(server).log_in_again(state);
        }
    }

    /// Reconnects to the other sentinels, after a client has set their credentials.
    pub(crate) fn log_in_to_peers(&mut self) {
        for peer in self.peers.by_id().keys().copied().collect::<Vec<_>>() {
            if let Some(node) = self.peers.node_of(peer) {
                node.log_in_again(&mut self.state);
            }
        }
    }

    /// Logs why the replicas of a primary cannot be promoted.
    pub(crate) fn log_passed_over(&mut self, id: PrimaryId, selection: &Selection) {
        let (watched, _, state) = self.parts(id);
        watched.group.log_passed_over(selection, state);
    }

    /// Begins the failover that a client has requested. Returns `false` if its epoch cannot be written to disk.
    pub(crate) fn request_failover(&mut self, id: PrimaryId, cause: Cause) -> bool {
        self.to_review.insert(id);
        self.elect(id, cause)
    }
}

/// Emits `+monitor` for a primary that this sentinel has started to watch.
fn announce_monitored(watched: &WatchedPrimary, state: &mut SentinelState) {
    let group = &watched.group;
    let more = format!(" quorum {}", group.settings().quorum);
    group.emit_with(log_event::PLUS_MONITOR, ServerId::Primary, &more, state);
}
