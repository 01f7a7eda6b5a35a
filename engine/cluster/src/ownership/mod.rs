//! Decides which primary owns a slot: the one that claims it with the highest config epoch.
//!
//! This module also changes the role of a node that loses its last slot or wins an election. `setslot` handles the
//! slots that operators move, `linearizable` keeps a linearizable shard together, and `shard_evidence` keeps outsiders out of it.

mod linearizable;
mod setslot;
mod shard_evidence;

pub use setslot::SlotChange;

use crate::flags::NodeFlags;
use crate::message::{Body, Header};
use crate::node::{ME, Node, NodeKey};
use crate::nodes_conf::ClusterRecord;
use crate::state::NodeState;
use dovetail_base::node_id::NodeId;
use dovetail_base::slot_set::{SlotBits, SlotSet, slots_in};
use dovetail_seam::log_event;
use shard_evidence::ShardEvidence;
use std::collections::{BTreeMap, BTreeSet};

/// The state of slots, such as migrating or importing. Their owners are in `NodeTable`.
#[derive(Debug, Default)]
pub(crate) struct Ownership {
    /// The migrating slots, each with its target node.
    migrating: BTreeMap<u16, NodeId>,
    /// The importing slots, each with its source node.
    importing: BTreeMap<u16, NodeId>,
    /// Slots that their recorded owner no longer claims. The next node that claims one gets it, whatever its config
    /// epoch.
    unclaimed: SlotSet,
    /// Slots of other nodes for which this server holds only copies of the keys, because of a migration.
    copied_slots: SlotSet,
    /// The targets of migrations that may take over, with their slots.
    pub(crate) granted_slots: Vec<(NodeId, SlotSet)>,
    pub(crate) evidence: ShardEvidence,
    /// The slots that this linearizable shard has given up, according to this node's copy of the slot record.
    pub(crate) disowned: SlotSet,
    /// Slots that this linearizable shard has lost to a node of another shard, which an operator has removed since. That node may
    /// have served them, so the keys here may be outdated.
    pub(crate) orphaned: SlotSet,
    /// The highest config epoch in which a node of this linearizable shard has named another primary than this node.
    rival_epoch: Option<u64>,
}

impl Ownership {
    /// Restores the state of slots from the contents of `nodes.conf`.
    pub(crate) fn from_record(record: &ClusterRecord) -> Self {
        let mut ownership = Self {
            copied_slots: record.copied_slots.clone(),
            granted_slots: record.granted_slots.clone(),
            evidence: ShardEvidence::from_record(record),
            orphaned: record.orphaned_slots.clone(),
            ..Self::default()
        };

        let own = record
            .nodes
            .iter()
            .filter(|node| node.flags.intersects(NodeFlags::MYSELF));
        for open in own.flat_map(|node| &node.open_slots) {
            let list = if open.is_importing {
                &mut ownership.importing
            } else {
                &mut ownership.migrating
            };
            list.insert(open.slot, open.other);
        }
        ownership
    }

    /// Updates the role of the sender, primary or replica, from the header of its message.
    pub(crate) fn on_role(&mut self, state: &mut NodeState, sender: NodeKey, header: &Header<'_>) {
        let Some(node) = state.table.get_mut(sender) else {
            return;
        };
        // Do nothing if the role is unchanged, or if the sender names itself as its primary, which is invalid.
        if node.primary == header.primary || header.primary == Some(header.sender) {
            return;
        }

        if let Some(primary) = header.primary {
            // First give the sender's new primary its slots, so that no slot is without an owner meanwhile.
            if let Some(key) = state.table.find_member(primary) {
                self.pass_slots_to_primary(state, key, header);
            }
            state.table.take_slots(sender);
            self.redirect_migrations(state, sender, primary);
        }

        // In a linearizable shard it does not matter which of two primaries wins. If the message is a delayed one, each
        // would become the replica of the other.
        if !state.replication.is_linearizable {
            yield_epoch(state, sender, header);
        }

        if let Some(node) = state.table.get_mut(sender) {
            node.set_role(header.primary);
            state.note_change();
            let line = match header.primary {
                Some(id) => {
                    let primary = state.table.member(id);
                    let primary = primary.map_or_else(|| id.to_string(), Node::name_and_address);
                    format!("is a replica of {primary} now")
                }
                None => "is a primary now".to_owned(),
            };
            state.log_node(log_event::CLUSTER_ROLE, sender, &line);
        }
    }

    /// Applies the slots in the `header` of a new replica as a claim of its `primary`.
    fn pass_slots_to_primary(
        &mut self,
        state: &mut NodeState,
        primary: NodeKey,
        header: &Header<'_>,
    ) {
        // This node may not have heard of the promotion yet.
        let has_slots = slots_in(header.slots).next().is_some();
        let is_newer = header.config_epoch > state.table.shard_epoch(primary);
        if has_slots
            && is_newer
            && primary != ME
            && let Some(node) = state.table.get_mut(primary)
        {
            node.set_role(None);
        }

        self.apply_claim(state, primary, header.config_epoch, header.slots);
        if let Some(node) = state.table.get_mut(primary) {
            node.set(NodeFlags::TAKES_REPLICAS, true);
        }
    }

    /// Makes `primary` the other end of the slot migrations with `demoted`, which is its replica
    /// now. If `primary` is in this node's shard, these migrations end.
    fn redirect_migrations(&mut self, state: &NodeState, demoted: NodeKey, primary: NodeId) {
        let demoted = state.table.get(demoted).map(|node| node.id);
        let me = state.table.me();
        let is_my_shard = primary == me.id || Some(primary) == me.primary;

        for open in [&mut self.migrating, &mut self.importing] {
            if is_my_shard {
                open.retain(|_, other| Some(*other) != demoted);
            } else {
                for other in open.values_mut().filter(|other| Some(**other) == demoted) {
                    *other = primary;
                }
            }
        }
    }

    /// Applies the slots that a header claims: those of the sender, or of the sender's primary.
    pub(crate) fn on_claims(
        &mut self,
        state: &mut NodeState,
        sender: NodeKey,
        header: &Header<'_>,
    ) {
        let Some(claimant) = state.table.shard_primary(sender) else {
            return;
        };
        let Some(node) = state.table.get_mut(claimant) else {
            return;
        };

        // Nothing is new if this node has the same slots for the claimant, and an epoch at least as
        // high.
        let is_up_to_date =
            node.config_epoch >= header.config_epoch && node.slots.bits() == header.slots;
        if claimant == sender && node.config_epoch <= header.config_epoch {
            // The sender claims these slots, so they no longer count as unclaimed. A linearizable node keeps the mark on the
            // slots of other owners, so that the claim can win them with a lower epoch.
            if !state.replication.is_linearizable {
                self.unclaimed.remove_all(header.slots);
            } else if !self.unclaimed.is_empty() {
                let kept = node.slots.common(&SlotSet::from_bits(header.slots));
                self.unclaimed.remove_all(kept.bits());
            }
        }

        // A replica's report about its primary counts only if it has a newer epoch.
        if !is_up_to_date && (claimant == sender || header.config_epoch > node.config_epoch) {
            self.apply_claim(state, claimant, header.config_epoch, header.slots);
            // The sender leaves out a provisional claim until it has heard from this node on the same connection.
            let is_withheld = state.table.is(sender, |node| node.is_provisional)
                && slots_in(header.slots).next().is_none();
            // Another node can have passed on a newer claim. This node would take back a slot that the header seems to deny.
            let is_outdated = state.replication.is_linearizable
                && state.table.shard_epoch(claimant) > header.config_epoch;
            if claimant == sender && !is_withheld && !is_outdated {
                self.note_unclaimed(state, claimant, header.slots);
            }
        }

        // Correct the sender if some of its slots have a newer owner.
        if !is_up_to_date {
            self.send_updates(state, sender, claimant, header);
        }
        // Of two primaries with the same config epoch, one must take a new epoch.
        if claimant == sender {
            resolve_collision(state, sender, header.config_epoch);
        }
    }

    /// Sends UPDATE messages to `sender` if it claims slots that belong to nodes with a newer config epoch.
    fn send_updates(
        &self,
        state: &mut NodeState,
        sender: NodeKey,
        claimant: NodeKey,
        header: &Header<'_>,
    ) {
        let Some(link) = state.table.get(sender).and_then(|node| node.link) else {
            return;
        };
        let mut owners = BTreeSet::new();
        for slot in slots_in(header.slots) {
            let owner = state.table.owner(slot).filter(|owner| *owner != claimant);
            let owner = owner.filter(|owner| state.table.shard_epoch(*owner) > header.config_epoch);
            owners.extend(owner);
        }

        for owner in owners {
            let Some(node) = state.table.get(owner) else {
                continue;
            };
            let mut slots = node.slots.clone();

            // Do not pass a provisional claim on to Redis or Valkey. Also leave out the slots that the owner no longer claims.
            if !state.links.reads_provisional(link) {
                let is_own_shard = state.table.are_one_shard(ME, owner);
                if node.is_provisional || (is_own_shard && state.replication.is_provisional) {
                    continue;
                }
                slots = slots.without(&self.unclaimed);
            }

            let body = Body::Update {
                config_epoch: node.config_epoch,
                owner: node.id,
                slots: slots.bits(),
            };
            state.send_to(sender, &body);
        }
    }

    /// Notes the slots that `owner` no longer claims. They stay assigned to it until another node claims them,
    /// because the new owner's claim may reach this node late.
    fn note_unclaimed(&mut self, state: &NodeState, owner: NodeKey, claimed: &SlotBits) {
        if let Some(node) = state.table.get(owner) {
            let unclaimed = node.slots.without(&SlotSet::from_bits(claimed));
            self.unclaimed.extend(unclaimed.iter());
        }
    }

    /// The slots that their owners do not claim any more.
    pub(crate) fn unclaimed_slots(&self) -> &SlotSet {
        &self.unclaimed
    }

    /// Handles an UPDATE message: gives `slots` to `owner`, if `config_epoch` is newer than the known epoch of
    /// `owner`.
    pub(crate) fn on_update(
        &mut self,
        state: &mut NodeState,
        owner: NodeId,
        config_epoch: u64,
        slots: &SlotBits,
    ) {
        let Some(key) = state.table.find_member(owner) else {
            return;
        };
        if key == ME {
            self.on_missed_slots(state, config_epoch, &SlotSet::from_bits(slots));
            return;
        }

        let Some(node) = state
            .table
            .get_mut(key)
            .filter(|node| node.config_epoch < config_epoch)
        else {
            return;
        };

        if node.is_replica() {
            node.set_role(None);
            state.log_node(log_event::CLUSTER_ROLE, key, "is a primary now");
        }
        state.learn_epoch(config_epoch);
        self.apply_claim(state, key, config_epoch, slots);
    }

    /// Gives a primary the slots that it claims, except those that another node has claimed with a newer epoch.
    pub(crate) fn apply_claim(
        &mut self,
        state: &mut NodeState,
        claimant: NodeKey,
        epoch: u64,
        slots: &SlotBits,
    ) {
        let my_primary = state.table.shard_primary(ME);
        let Some(node) = state.table.get_mut(claimant) else {
            return;
        };
        if claimant == ME || !node.is_primary() {
            return;
        }

        if epoch > node.config_epoch {
            node.config_epoch = epoch;
            state.is_unsaved = true;
        }

        let mut taken = 0;
        let mut taken_from_my_shard = 0;
        for slot in slots_in(slots) {
            let owner = state.table.owner(slot);
            if !self.is_claim_valid(state, slot, claimant, epoch) {
                continue;
            }

            self.unclaimed.remove(slot);
            if owner == Some(claimant) {
                continue;
            }

            state.table.set_owner(slot, Some(claimant));
            self.evidence
                .note_new_owner(state, slot, owner, claimant, my_primary);
            if Some(claimant) == my_primary {
                // Do not clear `migrating`: this replica may already know that its primary is moving the slot to
                // another node.
                self.importing.remove(&slot);
            } else {
                // If another shard has taken the slot, forget that this replica's primary has finished importing it.
                let is_same_shard =
                    owner.is_some_and(|owner| state.table.are_one_shard(owner, claimant));
                if !is_same_shard && self.has_arrived(state, slot) {
                    self.importing.remove(&slot);
                }
                self.migrating.remove(&slot);
            }

            taken += 1;
            if owner.is_some() && owner == my_primary {
                taken_from_my_shard += 1;
            }
        }

        if taken > 0 {
            state.note_change();
            let line = format!("owns {taken} more slots");
            state.log_node(log_event::CLUSTER_SLOTS, claimant, &line);
        }
        if taken_from_my_shard > 0
            && let Some(node) = state.table.get_mut(claimant)
        {
            node.shard_confirmed_in = epoch;
        }

        // The claim may be outdated, so a linearizable shard keeps its nodes and their data.
        if taken_from_my_shard > 0 && !state.replication.is_linearizable {
            self.on_lost_slots(state, claimant, taken_from_my_shard);
        }
    }

    /// Whether a claim with `epoch` wins `slot`. It does unless another node still claims the slot, and either has an epoch at
    /// least as high, or is in another shard while the claim is provisional.
    fn is_claim_valid(&self, state: &NodeState, slot: u16, claimant: NodeKey, epoch: u64) -> bool {
        let owner = state.table.owner(slot).filter(|owner| *owner != claimant);
        let Some((key, owner)) = owner.and_then(|key| Some((key, state.table.get(key)?))) else {
            return true;
        };

        let must_wait = state.table.is(claimant, |node| {
            let is_other_shard = match (node.shard, owner.shard) {
                (None, _) => false,
                (Some(one), Some(other)) => one != other,
                // Redis 7.0 names no shard. If it is this node's primary, the claimant can be its successor.
                (Some(_), None) => state.table.primary_of(ME) != Some(key),
            };
            node.is_provisional && is_other_shard
        });
        (owner.config_epoch < epoch && !must_wait) || self.unclaimed.has(slot)
    }

    /// Handles the loss of slots from this node's shard to the primary `to`. If the shard has no slots left, this
    /// node may become a replica of the new owner.
    fn on_lost_slots(&mut self, state: &mut NodeState, to: NodeKey, lost: u16) {
        let mine = state.table.my_shard_primary();
        let has_slots = mine.is_some_and(Node::has_slots);
        let Some(new) = state.table.get(to) else {
            return;
        };

        // Assume a failover if the new owner has exactly the slots that this shard has lost.
        let is_failover = new.slots.len() == lost;
        // Choose the primary to replicate. Prefer a primary of this shard to `to`: after a failover, the last slot
        // may have moved to another shard.
        let new = new.id;
        let shard = state.table.my_shard();
        let is_successor = |(_, node): &(NodeKey, &Node)| {
            node.is_primary() && node.has_slots() && shard.is_some() && node.shard == shard
        };
        let successor = state.table.others().find(is_successor);
        let successor = successor.map(|(_, node)| node.id);

        let may_follow = successor.is_some() || is_failover || state.settings.allows_migration;
        if !has_slots && may_follow {
            self.follow(state, successor.unwrap_or(new));
        }
    }

    /// Makes this node a replica.
    pub(crate) fn follow(&mut self, state: &mut NodeState, primary: NodeId) {
        debug_assert_ne!(primary, state.table.me().id, "a node cannot copy itself");
        let shard = state.table.member(primary).and_then(|node| node.shard);
        if state.replication.offset > 0 && (shard.is_none() || shard != state.table.my_shard()) {
            state.has_foreign_data = true;
            state.replication.offset = 0;
            state.table.me_mut().offset = 0;
        }

        state.table.take_slots(ME);
        self.migrating.clear();
        self.importing.clear();
        state.failover.cancel();
        state.table.me_mut().set_role(Some(primary));
        self.evidence.note_new_role();
        state.note_change();
        if let Some(key) = state.table.find_member(primary) {
            // The primary has a replica now, namely this node, so it becomes a target for replica migration.
            if let Some(node) = state.table.get_mut(key) {
                node.set(NodeFlags::TAKES_REPLICAS, true);
            }
            let line = "is the primary of this node now";
            state.log_node(log_event::CLUSTER_ROLE, key, line);
        }
        // Announce the new role at once: the primary can hand over to this replica only when it knows of it.
        state.announce();
    }

    /// If this node's primary has become a replica itself, follows the primary of that node.
    pub(crate) fn follow_chain(&mut self, state: &mut NodeState) {
        // The primary may have moved to another shard. A linearizable shard that has an ID finds its primary by that.
        let is_linearizable = state.replication.is_linearizable;
        let primary = state.table.my_primary();
        let primary = primary.filter(|node| !is_linearizable || node.shard.is_none());
        let next = primary.and_then(|node| node.primary);
        // Follow only a known primary: in outdated information, two nodes can appear as replicas of each other.
        if let Some(next) = next.filter(|next| *next != state.table.me().id)
            && state.table.member(next).is_some_and(Node::is_primary)
        {
            self.follow(state, next);
        }
    }

    /// Promotes this replica to the primary of its shard. Its config epoch comes from an election, or from CLUSTER
    /// FAILOVER TAKEOVER.
    pub(crate) fn take_over(&mut self, state: &mut NodeState) {
        let former = state.table.primary_of(ME);
        let slots = former.map(|former| state.table.take_slots(former));
        self.promote(state, slots.unwrap_or_default());
    }

    /// Makes this node the primary of its shard and the owner of `slots`, and tells all nodes.
    fn promote(&mut self, state: &mut NodeState, mut slots: SlotSet) {
        // Also claim the slots whose import the former primary had finished; it may have told only its replicas.
        // Skip them if the last contact was long ago, because they may have moved back since.
        let longest = state.settings.node_timeouts(3);
        let is_recent = |at| state.time().minus(at) <= longest;
        if state.replication.last_contact.is_some_and(is_recent) {
            let open = self.importing.keys();
            slots.extend(open.copied().filter(|slot| self.has_arrived(state, *slot)));
        }

        // The shard keeps its name when its primary changes.
        let shard = state.table.my_shard();
        let me = state.table.me_mut();
        me.shard = shard;
        me.set_role(None);
        self.evidence.note_new_role();

        for slot in slots.iter() {
            state.table.set_owner(slot, Some(ME));
            self.unclaimed.remove(slot);
            self.importing.remove(&slot);
        }
        self.migrating
            .retain(|slot, _| state.table.owner(*slot) == Some(ME));

        state.failover.cancel();
        state.note_change();
        let line = format!(
            "This node is a primary now, with {} slots and config epoch {}",
            state.table.me().slots.len(),
            state.table.me().config_epoch
        );
        state.host.log(log_event::CLUSTER_ROLE, &line);
        state.announce();
    }
}

/// Lowers this primary's config epoch if its replica has become a primary with the same epoch. The replica won that
/// epoch in an election, while this node took it without a vote. The replica has the latest writes, so its claim
/// must win.
fn yield_epoch(state: &mut NodeState, replica: NodeKey, header: &Header<'_>) {
    let me = state.table.me();
    let node = state.table.get(replica);
    let is_replaced = header.primary.is_none()
        && node.is_some_and(|node| node.primary == Some(me.id))
        && slots_in(header.slots).next().is_some();
    // An elected node does not yield: the message is then a delayed one from its former primary, which is its
    // replica now.
    let was_elected = me.config_epoch == state.last_vote_epoch;
    if is_replaced && !was_elected && me.config_epoch == header.config_epoch {
        state.table.me_mut().config_epoch = header.config_epoch.saturating_sub(1);
    }
}

/// Resolves a tie between two primaries with the same config epoch: the one with the smaller name takes a new epoch.
fn resolve_collision(state: &mut NodeState, sender: NodeKey, epoch: u64) {
    let me = state.table.me();
    let node = state.table.get(sender);
    let is_mine = me.is_primary()
        && me.config_epoch == epoch
        && node.is_some_and(|node| node.is_primary() && me.id < node.id);
    if is_mine {
        let epoch = state.take_new_epoch();
        let line = format!(
            "Another primary has the same config epoch, so this node has changed its own to {epoch}"
        );
        state.host.log(log_event::CLUSTER_SLOTS, &line);
    }
}

/// Whether the owner of `slot` is `node`, or is in the same shard as `node`.
fn has_shard_of(state: &NodeState, node: NodeId, slot: u16) -> bool {
    let node = state.table.find_member(node);
    let both = node.zip(state.table.owner(slot));
    both.is_some_and(|(node, owner)| state.table.are_one_shard(node, owner))
}
