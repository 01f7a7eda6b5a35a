//! Learns from hellos which other sentinels watch which primaries, and keeps contact with these sentinels.

use super::Monitor;
use crate::hello::Hello;
use crate::ids::{PeerId, PrimaryId, ServerId};
use crate::node::Periods;
use crate::watched_primary::WatchedPrimary;
use dovetail_seam::log_event::{self, LogEvent};
use std::collections::BTreeSet;

/// The largest number of sentinels per primary. It is limited because any client that can publish can send
/// hellos of sentinels that do not exist.
const SENTINELS_MAX: usize = 256;

impl Monitor {
    /// Parses a hello, and finds its primary. `None` unless it is from another sentinel, and about a watched primary.
    pub(super) fn read_hello<'t>(&self, text: &'t [u8]) -> Option<(PrimaryId, Hello<'t>)> {
        let hello = Hello::read(text).filter(|hello| hello.run_id != self.state.id)?;
        let watched = self.by_name(hello.primary.name.as_bytes())?;
        Some((watched.group.id, hello))
    }

    /// Applies a hello whose sender is believed.
    pub(super) fn apply_hello(&mut self, id: PrimaryId, hello: &Hello<'_>) {
        let Some(peer) = self.register_peer(id, hello) else {
            return;
        };

        let (watched, peers, state) = self.parts(id);
        // In an edited configuration file, a primary's epoch may be newer than the sentinel's. The next failover
        // needs an epoch that is newer than both.
        state.adopt_epoch(hello.epoch.max(hello.primary.config_epoch));
        watched.follow_hello(&hello.primary, peer, peers, state);
    }

    /// Records that the sender of a hello watches the primary. Returns `None` if the primary has too many sentinels.
    fn register_peer(&mut self, id: PrimaryId, hello: &Hello<'_>) -> Option<PeerId> {
        let existing = self.peers.with_run_id(hello.run_id);
        if let Some(peer) = existing {
            self.update_address(peer, hello);
        } else if let Some(other) = self.peers.at_address(&hello.address, &self.state) {
            // A new run id at a known address: that sentinel has lost its configuration file. Forget its old id.
            self.remove_peer(other);
        }

        let views = &self.primaries[&id].election.views;
        if existing.is_some_and(|peer| views.contains_key(&peer)) {
            return existing;
        }
        if views.len() >= SENTINELS_MAX {
            return None;
        }

        let state = &mut self.state;
        let peer = self.peers.find_or_add(hello.run_id, &hello.address, state);
        let (watched, peers, state) = self.parts(id);
        watched.election.note_voter(peer, state.time());
        let group = &watched.group;
        group.emit_about_peer(log_event::PLUS_SENTINEL, &peers.by_id()[&peer], state);
        state.file.note_change();
        self.maintain_peer(peer);
        Some(peer)
    }

    /// Updates the address of a known sentinel to the one in its hello.
    fn update_address(&mut self, peer: PeerId, hello: &Hello<'_>) {
        let address = &hello.address;
        let state = &mut self.state;
        let node = self.peers.node_of(peer);
        let Some(node) = node.filter(|node| !state.is_same(&node.address, address)) else {
            return;
        };
        node.move_to(address.clone(), state);

        let host = &address.host;
        let port = address.port;
        let more = format!(" ip {host} port {port} for {}", hello.run_id);
        for watched in self
            .primaries
            .values()
            .filter(|watched| is_shared(watched, peer))
        {
            let event = log_event::PLUS_SENTINEL_ADDRESS_SWITCH;
            watched
                .group
                .emit_with(event, ServerId::Primary, &more, state);
        }
        state.file.note_change();
    }

    /// Forgets a sentinel whose address now belongs to another one.
    fn remove_peer(&mut self, peer: PeerId) {
        self.emit_for_peer(log_event::PLUS_SENTINEL_INVALID_ADDR, peer);
        for watched in self.primaries.values_mut() {
            watched.election.views.remove(&peer);
        }
        self.remove_idle_peers();
    }

    /// All other sentinels that watch at least one of this sentinel's primaries.
    pub(super) fn all_voters(&self) -> BTreeSet<PeerId> {
        let views = self
            .primaries
            .values()
            .map(|watched| &watched.election.views);
        views.flat_map(|views| views.keys().copied()).collect()
    }

    /// Forgets the sentinels that no longer watch any of this sentinel's primaries.
    pub(super) fn remove_idle_peers(&mut self) {
        self.peers.keep_only(&self.all_voters(), &mut self.state);
        self.state.file.note_change();
    }

    /// The watched primaries that the sentinel `peer` watches, too.
    pub(crate) fn shared_with(&self, peer: PeerId) -> impl Iterator<Item = &WatchedPrimary> {
        self.primaries
            .values()
            .filter(move |watched| is_shared(watched, peer))
    }

    /// The timing for monitoring `peer`. It uses the shortest `down-after-milliseconds` of the primaries that both
    /// watch.
    pub(super) fn periods_of(&self, peer: PeerId) -> Periods {
        let shared = self.shared_with(peer);
        let shortest = shared
            .map(|watched| watched.group.settings().down_after)
            .min();
        Periods {
            down_after: shortest.unwrap_or(self.state.timers.down_after),
            info: None,
        }
    }

    /// Reconnects to another sentinel if needed, and sends it PING when due.
    pub(super) fn maintain_peer(&mut self, peer: PeerId) {
        let periods = self.periods_of(peer);
        if let Some(node) = self.peers.node_of(peer) {
            for event in node.keep_contact(periods, &mut self.state) {
                self.emit_for_peer(event, peer);
            }
        }
    }

    /// Emits an event about another sentinel, once for each primary that both watch.
    fn emit_for_peer(&mut self, event: LogEvent, id: PeerId) {
        let peer = &self.peers.by_id()[&id];
        for watched in self
            .primaries
            .values()
            .filter(|watched| is_shared(watched, id))
        {
            watched.group.emit_about_peer(event, peer, &mut self.state);
        }
    }
}

fn is_shared(watched: &WatchedPrimary, peer: PeerId) -> bool {
    watched.election.views.contains_key(&peer)
}
