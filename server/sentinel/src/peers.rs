//! The other sentinels. Each has one connection, however many primaries it shares with this sentinel.

use crate::address::Address;
use crate::ids::{NodeId, PeerId};
use crate::node::Node;
use crate::state::SentinelState;
use std::collections::{BTreeMap, BTreeSet};

/// Another sentinel.
#[derive(Debug)]
pub(crate) struct Peer {
    pub(crate) run_id: String,
    pub(crate) node: Node,
}

/// All other sentinels that watch one of this sentinel's primaries.
#[derive(Debug, Default)]
pub(crate) struct Peers(BTreeMap<PeerId, Peer>);

impl Peers {
    pub(crate) const fn by_id(&self) -> &BTreeMap<PeerId, Peer> {
        &self.0
    }

    pub(crate) fn node_of(&mut self, id: PeerId) -> Option<&mut Node> {
        Some(&mut self.0.get_mut(&id)?.node)
    }

    /// Whether the connection to a sentinel is open.
    pub(crate) fn can_reach(&self, id: PeerId, state: &SentinelState) -> bool {
        let peer = self.0.get(&id);
        peer.is_some_and(|peer| peer.node.is_connected(state))
    }

    /// The sentinel with this run id.
    pub(crate) fn with_run_id(&self, run_id: &str) -> Option<PeerId> {
        let found = self.0.iter().find(|(_, peer)| peer.run_id == run_id);
        found.map(|(id, _)| *id)
    }

    /// The sentinel at this address.
    pub(crate) fn at_address(&self, address: &Address, state: &SentinelState) -> Option<PeerId> {
        let mut all = self.0.iter();
        let found = all.find(|(_, peer)| state.is_same(&peer.node.address, address));
        found.map(|(id, _)| *id)
    }

    /// The sentinel with this run id; it is added if it is new.
    pub(crate) fn find_or_add(
        &mut self,
        run_id: &str,
        at: &Address,
        state: &mut SentinelState,
    ) -> PeerId {
        self.with_run_id(run_id).unwrap_or_else(|| {
            let id = PeerId(state.next_id());
            let node = Node::new(NodeId::Peer(id), at.clone(), None, state.time());
            let run_id = run_id.to_owned();
            self.0.insert(id, Peer { run_id, node });
            id
        })
    }

    /// Forgets the sentinels that are not in `kept`, and closes their connections.
    pub(crate) fn keep_only(&mut self, kept: &BTreeSet<PeerId>, state: &mut SentinelState) {
        for (_, peer) in self.0.extract_if(.., |id, _| !kept.contains(id)) {
            peer.node.disconnect(state);
        }
    }
}
