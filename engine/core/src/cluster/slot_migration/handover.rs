//! Slot migration between linearizable shards: keeps this node and the bus in line with the slot record.
//!
//! Shape: a two-phase commit in which the target decides. The source records an offer, and sends `FAILOVER-GRANTED` when
//! a majority has confirmed that. The target records a receipt. Then the source asks for the outcome (`inquiry`).
//! Invariant: at most one shard serves a slot. No timeout and no message of the bus reopens a slot or deletes its keys.

use super::export::Exports;
use super::inquiry::Inquiries;
use super::jobs::{TICK, fail_migration, hide_arriving_keys};
use super::record::SlotRecord;
use super::table::SlotEvent;
use crate::cluster::SlotMigrations;
use crate::replication::Replication;
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_base::Micros;
use dovetail_cluster::{NodeId, SLOTS, SlotSet};
use dovetail_seam::log_event;

/// Why slots cannot move between two nodes of which only one is linearizable.
pub(in crate::cluster) const OTHER_MODE: &str = "only one of the two nodes runs Dovetail with replication-mode \
    quorum or all. Use one of these modes on both, or async on all nodes while the slots move";

/// This node's copy of the slot record. It is empty unless the shard is linearizable.
#[derive(Debug, Default)]
pub(crate) struct KnownRecord {
    text: String,
    pub(in crate::cluster) record: SlotRecord,
    /// The slots that this shard must not serve.
    pub(super) closed: SlotSet,
    /// Another version has written the record. All slots are closed then.
    is_unreadable: bool,
}

impl KnownRecord {
    fn read(text: &str) -> Self {
        let record = SlotRecord::parse(text);
        let closed = record.as_ref().map(SlotRecord::closed);
        Self {
            text: text.to_owned(),
            is_unreadable: record.is_none(),
            record: record.unwrap_or_default(),
            closed: closed.unwrap_or_else(|| (0..SLOTS).collect()),
        }
    }
}

impl SlotMigrations {
    /// Whether this node may change the slot record, and act on it.
    pub(in crate::cluster) fn keeps_record(&self, replication: &Replication) -> bool {
        replication.is_confirmed_primary() && !self.known.is_unreadable
    }

    /// Changes the slot record. The change takes effect here at once, and is replicated like a write.
    pub(in crate::cluster) fn change_record(
        &mut self,
        replication: &mut Replication,
        change: impl FnOnce(&mut SlotRecord),
    ) {
        change(&mut self.known.record);
        self.known.text = self.known.record.write();
        self.known.closed = self.known.record.closed();
        let is_set = replication.set_shard_state(self.known.text.clone());
        debug_assert!(is_set, "only a confirmed primary decides");
        self.has_news = true;
    }
}

pub(super) fn keeps_record(server: &ServerState) -> bool {
    server.migrations.keeps_record(&server.replication)
}

pub(super) fn change_record(server: &mut ServerState, change: impl FnOnce(&mut SlotRecord)) {
    server
        .migrations
        .change_record(&mut server.replication, change);
}

/// Whether the keys of `slot` may be deleted as leftovers of a migration.
pub(in crate::cluster) fn may_delete(server: &ServerState, slot: u16) -> bool {
    !server.replication.is_linearizable()
        || keeps_record(server) && server.migrations.known.record.foreign().has(slot)
}

/// The role of this node, as far as migrations are concerned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Role {
    /// The shard is not linearizable, and has no record.
    #[default]
    Asynchronous,
    /// A replica or a nominee.
    Reader,
    /// The confirmed primary.
    Keeper,
}

/// Slots that the record lists as added, and that the bus gives to other shards. The bus can be outdated, so this node asks the
/// owners before it releases the slots.
#[derive(Debug)]
struct Dispute {
    slots: SlotSet,
    since: Micros,
    next_check: Micros,
}

/// The work that the slot record asks of this node.
#[derive(Debug, Default)]
pub(in crate::cluster) struct Handovers {
    role: Role,
    /// The bus lacks slots of the record. They are claimed once the confirmation of this offset shows that the record is current: the claim of a
    /// replaced primary would depose its successor.
    claim: Option<u64>,
    dispute: Option<Dispute>,
    pub(super) inquiries: Inquiries,
}

impl Handovers {
    /// Follows the replicated record and the role. Call it after each change of either, before the next command.
    pub(in crate::cluster) fn follow_record(&mut self, server: &mut ServerState) {
        let is_linearizable = server.replication.is_linearizable();
        if !is_linearizable && self.role == Role::Asynchronous {
            return;
        }

        let text = match server.replication.shard_state() {
            Some(text) if is_linearizable => text,
            _ => "",
        };
        if text != server.migrations.known.text {
            server.migrations.known = KnownRecord::read(text);
            share_record(server);
            hide_arriving_keys(server);
        }

        let role = match (is_linearizable, keeps_record(server)) {
            (false, _) => Role::Asynchronous,
            (true, false) => Role::Reader,
            (true, true) => Role::Keeper,
        };
        if std::mem::replace(&mut self.role, role) != role {
            self.begin_role(server);
        }
    }

    /// Ends the migrations, because the data that they began with may have been replaced.
    fn begin_role(&mut self, server: &mut ServerState) {
        // A grant without a slot record must run until its outcome is known: only its job keeps the slots closed.
        // CONFIG SET refuses to change the mode meanwhile, but a restart can change it.
        let running = server.migrations.running();
        let ending = running.filter(|job| !job.has_handed_over() || job.source_shard.is_some());
        for name in ending.map(|job| job.name).collect::<Vec<NodeId>>() {
            let why = "this node has got another role in its shard";
            fail_migration(server, name, why);
        }

        self.claim = None;
        self.dispute = None;
        self.inquiries.end_all(server);
        server.migrations.slots.forget_foreign();

        // A former primary may have left keys of other shards behind.
        if self.role == Role::Keeper {
            let foreign = server.migrations.known.record.foreign().iter();
            let left: Vec<u16> = foreign.filter(|slot| server.has_keys_in(*slot)).collect();
            server.migrations.slots.apply(SlotEvent::Lost, left);
            drop_disowned(server);
            self.compare_with_bus(server);
        }
        hide_arriving_keys(server);
    }

    /// Whether this node's claim on the bus can include slots that its shard has given up.
    pub(in crate::cluster) fn is_provisional(&self, replication: &Replication) -> bool {
        replication.is_linearizable()
            && !replication.is_without_shard()
            && self.role != Role::Keeper
    }

    /// Looks for differences between the record and the bus, and begins to resolve them.
    pub(in crate::cluster) fn compare_with_bus(&mut self, server: &mut ServerState) {
        share_record(server);
        release_orphaned(server);
        let Some(bus) = server.cluster.as_deref().filter(|_| keeps_record(server)) else {
            return;
        };
        let known = &server.migrations.known;

        let disputed = bus.slots_of_other_shards(known.record.added());
        if disputed.is_empty() {
            self.dispute = None;
        } else if self
            .dispute
            .as_ref()
            .is_none_or(|open| open.slots != disputed)
        {
            self.dispute = Some(Dispute {
                slots: disputed,
                since: server.now.monotonic,
                next_check: AT_ONCE,
            });
        }

        // The record does not list the slots that this node had before its shard formed.
        let unlisted = bus
            .stable_slots()
            .without(&known.closed)
            .without(&known.record.claimed());
        if !unlisted.is_empty() {
            change_record(server, |record| record.add(&unlisted));
        }

        if self.claim.is_none() && !unclaimed(server).is_empty() {
            self.claim = Some(server.replication.confirm(&server.propagation));
        }
    }

    /// Releases the disputed slots that another shard serves, if a check is due. Their keys here are outdated from then on.
    pub(super) fn settle_dispute(&mut self, server: &mut ServerState) {
        let now = server.now.monotonic;
        let Some(dispute) = self.dispute.as_mut().filter(|open| open.next_check <= now) else {
            return;
        };
        let Some(bus) = server.cluster.as_deref_mut() else {
            return;
        };
        dispute.next_check = now.plus(TICK);

        let served = bus.check_other_shards(&dispute.slots, dispute.since);
        let lost = served.common(server.migrations.known.record.added());
        if !lost.is_empty() {
            change_record(server, |record| record.release(&lost));
        }
        // Compare again, because no new view is published when an owner only stops claiming its slots.
        self.compare_with_bus(server);
    }

    /// When there is work without a new event.
    pub(super) fn due(&self, server: &ServerState, exports: &Exports) -> Micros {
        if self.role != Role::Keeper {
            NEVER
        } else if self.is_claim_due(server) {
            AT_ONCE
        } else {
            let check = self.dispute.as_ref().map_or(NEVER, |open| open.next_check);
            check.min(self.inquiries.due(server, |name| exports.is_fresh(name)))
        }
    }

    fn is_claim_due(&self, server: &ServerState) -> bool {
        self.claim
            .is_some_and(|offset| server.replication.has_confirmed(offset))
    }

    /// Corrects the bus, if a claim is due.
    pub(super) fn claim_slots(&mut self, server: &mut ServerState) {
        if !self.is_claim_due(server) {
            return;
        }
        self.claim = None;
        let slots = unclaimed(server);
        if let Some(bus) = server.cluster.as_deref_mut()
            && !slots.is_empty()
        {
            // The bus refuses if it has just made this node a replica. Then the new primary claims the slots.
            let _ignored = bus.adopt_slots(&slots);
        }
    }
}

/// Tells the bus which slots this node must not take from the other members, and which it can lose to another shard.
fn share_record(server: &mut ServerState) {
    if let Some(bus) = server.cluster.as_deref_mut() {
        let record = &server.migrations.known.record;
        bus.set_disowned_slots(record.disowned());

        // A released slot stays orphaned, because a crash or a failover can still undo the release.
        if !bus.orphaned_slots().is_empty() {
            let listed = record.added().iter().chain(record.released().iter());
            bus.limit_orphaned_slots(&listed.collect());
        }
    }
}

/// Releases the disputed slots whose other owner was removed before it could be asked. It may have served them.
fn release_orphaned(server: &mut ServerState) {
    let Some(bus) = server.cluster.as_deref().filter(|_| keeps_record(server)) else {
        return;
    };
    let added = server.migrations.known.record.added();
    let slots = bus.orphaned_slots().common(added);
    if slots.is_empty() {
        return;
    }

    let line = format!(
        "A node that had taken {} slots from this shard was removed from the cluster. These slots stay unassigned, because \
         their keys here may be outdated. CLUSTER ADDSLOTS serves them again",
        slots.len()
    );
    server.host.log(log_event::FOREIGN_KEYS, &line);
    change_record(server, |record| record.release(&slots));
    share_record(server);
}

/// Stops claiming the slots that the shard has given up. This node may have taken them before it had the current record.
fn drop_disowned(server: &mut ServerState) {
    let Some(bus) = server.cluster.as_deref_mut() else {
        return;
    };
    let slots = bus
        .stable_slots()
        .common(&server.migrations.known.record.disowned());
    if !slots.is_empty() {
        // The bus refuses only slots without an owner.
        let _ignored = bus.remove_slots(&slots);
    }
}

/// The slots that this shard owns by its record, but not on the bus.
fn unclaimed(server: &ServerState) -> SlotSet {
    let Some(bus) = server.cluster.as_deref() else {
        return SlotSet::default();
    };
    let record = &server.migrations.known.record;
    let mut slots = bus.vacant_slots(record.added());
    slots.extend(record.owned().iter().filter(|slot| !bus.owns(*slot)));
    slots
}
