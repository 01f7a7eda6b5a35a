//! What the nodes of a cluster have told each other, and what must be true of it.

use dovetail_cluster::message::{Body, FrameReader, Message, decode};
use dovetail_cluster::{ClusterRecord, NodeFlags, NodeId, SlotBits, SlotSet};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

/// A limit that no message of a simulation reaches.
const BYTES_MAX: usize = 16 * 1024 * 1024;

#[derive(Debug, Default)]
struct State {
    /// The slots that each primary has claimed, by config epoch.
    claims: BTreeMap<u64, BTreeMap<NodeId, SlotSet>>,
    /// The votes that were given, by epoch.
    votes: BTreeSet<(u64, NodeId)>,
    /// The replicas that have asked for votes, by epoch.
    candidates: BTreeSet<(u64, NodeId)>,
    /// The highest config epoch that the file of each node has had.
    saved_epochs: BTreeMap<NodeId, u64>,
    /// Nodes that have taken the same epoch without a vote may claim the same slot.
    allows_unvoted_rivals: bool,
}

/// What the file of a node promises to others.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SavedEpochs {
    current: u64,
    last_vote: u64,
    config: u64,
}

impl SavedEpochs {
    pub(super) fn of(record: &ClusterRecord) -> Self {
        let mut nodes = record.nodes.iter();
        let own = nodes.find(|node| node.flags.intersects(NodeFlags::MYSELF));
        Self {
            current: record.current_epoch,
            last_vote: record.last_vote_epoch,
            config: own.map_or(0, |node| node.config_epoch),
        }
    }

    /// Whether a node that has `before` has forgotten nothing.
    pub(super) fn has_all_of(self, before: Self) -> bool {
        self.current >= before.current && self.last_vote >= before.last_vote
    }
}

/// The messages of all nodes. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct SlotHistory(Rc<RefCell<State>>);

impl SlotHistory {
    /// For linearizable shards, which do not rely on epochs: a primary claims its slots again, also during a takeover.
    pub fn allow_unvoted_rivals(&self) {
        self.0.borrow_mut().allows_unvoted_rivals = true;
    }

    /// Asserts that a node sends nothing that contradicts others, or that a restart would forget. `saved` is what its
    /// file contains.
    ///
    /// # Panics
    /// When it does.
    pub(super) fn check_output(&self, saved: SavedEpochs, mut output: &[u8]) {
        let mut reader = FrameReader::default();
        while let Some(frame) = reader
            .next_frame(&mut output, BYTES_MAX)
            .expect("messages of the bus")
        {
            if let Message::Full(header, body) = decode(frame).expect("a valid message") {
                let sender = header.sender;
                assert!(
                    header.current_epoch <= saved.current,
                    "{sender} tells epoch {}, but its file has {}",
                    header.current_epoch,
                    saved.current
                );
                if header.primary.is_none() {
                    self.check_saved_epoch(saved.config, sender, header.config_epoch);
                    self.record_claims(sender, header.config_epoch, header.slots);
                }
                if body == Body::VoteRequest {
                    let candidate = (header.current_epoch, sender);
                    self.0.borrow_mut().candidates.insert(candidate);
                }
                if body == Body::Vote {
                    assert!(
                        saved.last_vote >= header.current_epoch,
                        "the vote of {sender} is not in its file"
                    );
                    let is_first = self
                        .0
                        .borrow_mut()
                        .votes
                        .insert((header.current_epoch, sender));
                    assert!(
                        is_first,
                        "{sender} votes twice in epoch {}",
                        header.current_epoch
                    );
                }
            }
        }
        assert_eq!(reader.waiting_bytes(), 0, "whole messages leave");
    }

    /// A message that was written before the node became a replica may leave afterwards. Then the file already has the epoch of
    /// its primary.
    fn check_saved_epoch(&self, own: u64, sender: NodeId, epoch: u64) {
        let mut state = self.0.borrow_mut();
        let highest = state.saved_epochs.entry(sender).or_default();
        *highest = own.max(*highest);
        assert!(
            *highest >= epoch,
            "the file of {sender} has config epoch {own}, a message {epoch}"
        );
    }

    /// A slot has one owner in each epoch. There is an exception: a move of slots takes an epoch without a vote, and a replica
    /// on the other side of a cut can be elected in the same one. They get different epochs when they hear of each other.
    fn record_claims(&self, sender: NodeId, epoch: u64, slots: &SlotBits) {
        let mut state = self.0.borrow_mut();
        if state.allows_unvoted_rivals && !state.candidates.contains(&(epoch, sender)) {
            return;
        }
        let State {
            claims, candidates, ..
        } = &mut *state;
        let claims = claims.entry(epoch).or_default();
        let known = claims.get(&sender);
        if known.is_some_and(|known| known.bits() == slots) {
            return;
        }
        let slots = SlotSet::from_bits(slots);
        let has_stood = |node| candidates.contains(&(epoch, node));
        let rivals = claims.iter().filter(|(other, _)| **other != sender);
        for (other, claimed) in rivals.filter(|(other, _)| has_stood(**other) == has_stood(sender))
        {
            let shared = slots.iter().find(|slot| claimed.has(*slot));
            assert_eq!(
                shared, None,
                "{sender} and {other} both own a slot in epoch {epoch}"
            );
        }
        claims.insert(sender, slots);
    }
}
