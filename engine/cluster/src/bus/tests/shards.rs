//! A shard keeps one primary, its nodes and its slots, although messages come late or not at all.

use super::*;
use crate::failover::best_replica;
use std::ops::Range;

/// The shard of the node under test, and its slots.
const MINE: u64 = 100;
const MY_SLOTS: Range<u16> = 0..5001;
const OTHER: u64 = 200;

/// The state that another node announces about itself.
#[derive(Clone)]
struct Peer {
    number: u64,
    primary: Option<u64>,
    epoch: u64,
    slots: Range<u16>,
    shard: Option<u64>,
}

/// The fourth node, when it has replaced the first one.
const SUCCESSOR: Peer = Peer {
    number: 4,
    primary: None,
    epoch: 5,
    slots: MY_SLOTS,
    shard: Some(MINE),
};

/// The primary of another shard.
const STRANGER: Peer = Peer {
    number: 2,
    primary: None,
    epoch: 2,
    slots: 5001..10_001,
    shard: Some(OTHER),
};

/// A node that has this shard's ID, but has got its slots from another shard.
const OUTSIDER: Peer = Peer {
    number: 3,
    primary: None,
    epoch: 9,
    slots: 10_001..11_000,
    shard: Some(MINE),
};

impl Rig {
    fn in_shard(is_linearizable: bool) -> Self {
        let mut rig = Self::new(1);
        rig.bus.state.table.me_mut().shard = Some(id(MINE));
        rig.bus.set_replication(ReplicationStatus {
            is_linearizable,
            ..ReplicationStatus::default()
        });
        rig.bus.maintain_failover();
        rig
    }

    /// Restarts from `nodes.conf`.
    fn restart(&mut self) {
        let status = self.bus.state.replication;
        let record = ClusterRecord::read(self.bus.record().write().as_bytes());
        let options = BusOptions {
            record: record.expect("a whole file"),
            ..parts(1)
        };
        *self = Self::new(1);
        self.bus = ClusterBus::new(options, self.now);
        self.bus.set_replication(status);
        self.end_iteration();
    }

    fn check_mates(&mut self, members: &[u64], foreign: &[u64]) {
        self.bus.set_checked_mates(CheckedMates {
            members: members.iter().copied().map(id).collect(),
            foreign: foreign.iter().copied().map(id).collect(),
        });
    }

    fn hear(&mut self, peer: &Peer) {
        let mut facts = Vec::new();
        if let Some(shard) = peer.shard {
            Extension::Shard(id(shard)).write(&mut facts);
        }
        let extensions = Extensions::new(peer.shard.is_some().into(), &facts);
        let pong = Body::Heartbeat(Heartbeat::Pong, Gossip::default(), extensions);
        self.receive(peer, &pong, MessageFlags::EXTENSIONS);
    }

    fn receive(&mut self, peer: &Peer, body: &Body<'_>, message_flags: MessageFlags) {
        let slots: SlotSet = peer.slots.clone().collect();
        let header = Header {
            address: NodeAddress {
                name: None,
                port: 6379,
                secondary_port: 0,
                bus_port: 16_379,
                ip: format!("10.0.0.{}", peer.number).parse().ok(),
            },
            current_epoch: peer.epoch.max(self.bus.state.current_epoch),
            config_epoch: peer.epoch,
            offset: 0,
            sender: id(peer.number),
            slots: slots.bits(),
            primary: peer.primary.map(id),
            flags: NodeFlags::LIGHT_PUBLISH
                | peer
                    .primary
                    .map_or(NodeFlags::PRIMARY, |_| NodeFlags::REPLICA),
            is_cluster_ok: true,
            message_flags,
        };
        let mut bytes = Vec::new();
        message::write(&mut bytes, &header, body);
        let conn = self.accept();
        self.send(conn, &mut bytes);
        self.end_iteration();
        self.bus.maintain_failover();
    }

    fn primary(&self) -> Option<NodeId> {
        self.bus.state.table.me().primary
    }
}

#[test]
fn a_promoted_node_does_not_follow_its_replica_because_of_a_late_message() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&SUCCESSOR);
    assert!(rig.bus.failover(FailoverMode::Takeover).is_ok());
    // The former primary has taken the same epoch, and has then given way.
    let late = Peer {
        epoch: 6,
        ..SUCCESSOR
    };
    rig.hear(&Peer {
        primary: Some(1),
        ..late.clone()
    });
    rig.hear(&late);
    assert_eq!((rig.primary(), rig.bus.owns(0)), (None, true));
}

#[test]
fn a_replica_pauses_no_writes_for_the_manual_failover_of_its_former_replica() {
    let mut rig = Rig::in_shard(false);
    rig.hear(&SUCCESSOR);
    let behind = Peer {
        number: 3,
        primary: Some(1),
        epoch: 1,
        ..SUCCESSOR
    };
    rig.receive(&behind, &Body::StartManualFailover, MessageFlags::empty());
    assert!(!rig.bus.state.failover.must_pause_writes());
}

#[test]
fn a_primary_asks_a_replica_that_answers_to_take_over() {
    let ping = Body::Heartbeat(Heartbeat::Ping, Gossip::default(), Extensions::new(0, &[]));
    for (dovetail, redis) in [(3, 4), (4, 3)] {
        let mut rig = Rig::in_shard(false);
        for (number, flags) in [
            (dovetail, MessageFlags::READS_PROVISIONAL),
            (redis, MessageFlags::empty()),
        ] {
            let replica = Peer {
                number,
                primary: Some(1),
                epoch: 1,
                ..SUCCESSOR
            };
            rig.receive(&replica, &ping, flags);
        }

        let (asked, _) = best_replica(&rig.bus.state).expect("a replica");
        assert_eq!(Some(asked), rig.bus.state.table.find(id(dovetail)));
    }
}

#[test]
fn a_primary_follows_its_successor_only_when_that_has_all_its_slots() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&Peer {
        slots: 0..100,
        ..SUCCESSOR
    });
    assert_eq!((rig.primary(), rig.bus.owns(100)), (None, true));
    rig.hear(&SUCCESSOR);
    assert_eq!(rig.primary(), Some(id(4)));
}

#[test]
fn a_primary_takes_the_slots_of_an_older_one_only_in_its_own_shard() {
    let mut rig = Rig::in_shard(true);
    rig.bus.state.take_new_epoch();
    rig.hear(&STRANGER);
    assert!(!rig.bus.owns(5001));
    rig.check_mates(&[2], &[]);
    rig.hear(&Peer {
        shard: Some(MINE),
        ..STRANGER
    });
    assert!(rig.bus.owns(5001));
}

#[test]
fn a_replica_is_not_promoted_before_it_knows_the_id_of_its_shard() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&Peer {
        shard: None,
        ..STRANGER
    });
    rig.bus.remove_own_slots();
    assert!(rig.bus.replicate(id(2), false).is_ok());
    assert!(rig.bus.failover(FailoverMode::Takeover).is_err());
    assert!(rig.bus.failover(FailoverMode::Force).is_ok());
    rig.end_iteration();
    assert!(!rig.bus.state.failover.is_electing());
    rig.hear(&STRANGER);
    assert!(rig.bus.failover(FailoverMode::Takeover).is_ok());
    assert_eq!(rig.bus.my_shard(), id(OTHER));
}

#[test]
fn a_replica_stays_in_its_shard_when_its_former_primary_moves_to_another_one() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&STRANGER);
    rig.hear(&SUCCESSOR);
    rig.hear(&Peer {
        number: 4,
        primary: Some(2),
        ..STRANGER
    });
    assert_eq!((rig.primary(), rig.bus.my_shard()), (Some(id(4)), id(MINE)));
    // There it is promoted, with a newer epoch than the primary of this shard has.
    rig.hear(&Peer {
        number: 4,
        epoch: 7,
        ..STRANGER
    });
    assert!(rig.bus.failover(FailoverMode::Takeover).is_err());
    rig.check_mates(&[3], &[]);
    rig.hear(&Peer {
        number: 3,
        epoch: 6,
        ..SUCCESSOR
    });
    assert_eq!(rig.primary(), Some(id(3)));
}

#[test]
fn a_replica_gets_no_vote_to_replace_the_primary_of_another_shard() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&STRANGER);
    for (shard, vote) in [(MINE, 0), (OTHER, 5)] {
        let replica = Peer {
            number: 4,
            primary: Some(2),
            shard: Some(shard),
            ..STRANGER
        };
        rig.hear(&replica);
        rig.bus.state.current_epoch = 5;
        rig.receive(&replica, &Body::VoteRequest, MessageFlags::FORCED_VOTE);
        assert_eq!(rig.bus.state.last_vote_epoch, vote);
    }
}

#[test]
fn an_operator_can_send_a_replica_after_its_primary_into_another_shard() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&SUCCESSOR);
    rig.hear(&Peer {
        number: 4,
        epoch: 7,
        ..STRANGER
    });
    assert!(rig.bus.replicate(id(4), true).is_ok());
    assert_eq!(rig.bus.my_shard(), id(OTHER));
    assert!(rig.bus.shares_shard_id());
}

#[test]
fn an_elected_node_takes_its_slots_back_from_a_newer_primary_of_its_shard() {
    let mut rig = Rig::in_shard(true);
    rig.bus.state.replication.leadership = Leadership::Elected(id(1));
    rig.hear(&SUCCESSOR);
    assert_eq!((rig.primary(), rig.bus.owns(0)), (None, false));

    rig.bus.lead_shard();
    assert!(rig.bus.owns(0));
    let epoch = rig.bus.state.table.me().config_epoch;
    assert!(epoch > SUCCESSOR.epoch);

    rig.bus.lead_shard();
    assert_eq!(rig.bus.state.table.me().config_epoch, epoch);
}

#[test]
fn an_elected_node_leaves_a_former_member_the_slots_of_its_new_shard() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&STRANGER);
    rig.hear(&SUCCESSOR);
    // The primary of this node has moved to the other shard and has been promoted there. Only a third node reports that.
    let slots: SlotSet = STRANGER.slots.clone().collect();
    let update = Body::Update {
        config_epoch: 7,
        owner: id(4),
        slots: slots.bits(),
    };
    rig.receive(&STRANGER, &update, MessageFlags::empty());

    let saved = ClusterRecord::read(rig.bus.record().write().as_bytes()).expect("a whole file");
    assert_eq!(saved.doubtful_slots, slots);
    rig.bus.lead_shard();
    assert_eq!((rig.bus.owns(0), rig.bus.owns(5001)), (true, false));
}

#[test]
fn a_replica_follows_a_node_with_its_shard_id_only_once_that_is_a_member() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&SUCCESSOR);
    rig.check_mates(&[4], &[3]);
    rig.hear(&OUTSIDER);
    rig.restart();
    rig.hear(&OUTSIDER);
    assert_eq!(rig.primary(), Some(id(4)));

    rig.check_mates(&[3], &[]);
    rig.hear(&OUTSIDER);
    assert_eq!(rig.primary(), Some(id(3)));
}

#[test]
fn an_elected_node_takes_no_slots_from_a_node_that_has_not_answered_as_a_member() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&OUTSIDER);
    rig.bus.lead_shard();
    rig.hear(&OUTSIDER);
    assert!(!rig.bus.owns(10_001));
}

#[test]
fn a_shard_without_slots_does_not_follow_an_outsider() {
    let mut rig = Rig::in_shard(true);
    rig.bus.remove_own_slots();
    rig.hear(&OUTSIDER);
    assert_eq!(rig.primary(), None);
}

#[test]
fn an_outsider_with_a_few_slots_of_the_shard_has_not_replaced_its_primary() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&SUCCESSOR);
    rig.check_mates(&[], &[3]);
    let outsider = Peer {
        slots: 0..10,
        ..OUTSIDER
    };
    rig.hear(&outsider);
    rig.hear(&outsider);
    assert_eq!(rig.primary(), Some(id(4)));

    rig.bus.lead_shard();
    assert_eq!((rig.bus.owns(0), rig.bus.owns(10)), (false, true));
}

#[test]
fn a_node_that_becomes_linearizable_doubts_the_slots_of_other_primaries() {
    let mut rig = Rig::in_shard(false);
    rig.hear(&OUTSIDER);
    rig.bus.state.replication.is_linearizable = true;
    rig.restart();
    rig.bus.lead_shard();
    assert!(!rig.bus.owns(10_001));
}

#[test]
fn a_foreign_node_that_has_replaced_the_primary_is_followed_after_a_restart() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&Peer {
        primary: Some(1),
        epoch: 1,
        ..SUCCESSOR
    });
    rig.bus.state.replication.leadership = Leadership::Elected(id(1));
    rig.hear(&SUCCESSOR);

    rig.bus.state.replication.leadership = Leadership::ByPrimaries;
    rig.restart();
    rig.check_mates(&[], &[4]);
    rig.hear(&SUCCESSOR);
    assert_eq!(rig.primary(), Some(id(4)));
}

#[test]
fn an_elected_node_takes_reported_slots_unless_another_node_serves_them() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&STRANGER);
    rig.hear(&OUTSIDER);
    let vacant: SlotSet = (12_000..13_000).collect();
    assert!(rig.bus.remove_slots(&vacant).is_ok());

    let reported: SlotSet = [5001, 10_001, 12_000].into_iter().collect();
    let member = Peer {
        primary: Some(1),
        epoch: 1,
        ..SUCCESSOR
    };
    let report = |rig: &mut Rig, config_epoch| {
        let update = Body::Update {
            config_epoch,
            owner: id(1),
            slots: reported.bits(),
        };
        rig.receive(&member, &update, MessageFlags::empty());
        rig.bus.state.table.me().slots.common(&reported).ranges()
    };

    assert_eq!(report(&mut rig, 1), [], "this node is not elected");
    rig.bus.state.replication.leadership = Leadership::Elected(id(1));
    assert_eq!(report(&mut rig, 0), [], "the report is outdated");
    assert_eq!(report(&mut rig, 1), [(12_000, 12_000)]);
}

/// The first node's slots in the headers and UPDATE messages that have left in the last iteration.
fn sent_claims(rig: &Rig) -> Vec<u16> {
    let mut claims = Vec::new();
    for (_, output) in &rig.output {
        let mut reader = FrameReader::default();
        let mut rest = &output[..];
        while let Some(frame) = reader.next_frame(&mut rest, usize::MAX).expect("the bus") {
            if let Ok(Message::Full(header, body)) = message::decode(frame) {
                claims.push(SlotSet::from_bits(header.slots).len());
                if let Body::Update { slots, .. } = body {
                    claims.push(SlotSet::from_bits(slots).len());
                }
            }
        }
    }
    claims
}

#[test]
fn a_provisional_claim_goes_only_to_nodes_that_recognize_it() {
    let new_owner = Peer {
        slots: 5000..10_001,
        ..STRANGER
    };
    let ping = Body::Heartbeat(Heartbeat::Ping, Gossip::default(), Extensions::new(0, &[]));

    for (is_provisional, flags, is_claimed) in [
        (true, MessageFlags::empty(), false),
        (true, MessageFlags::READS_PROVISIONAL, true),
        (false, MessageFlags::empty(), true),
    ] {
        let mut rig = Rig::in_shard(true);
        rig.bus.state.replication.is_provisional = is_provisional;
        rig.bus.state.take_new_epoch();
        rig.connect();

        rig.receive(&new_owner, &ping, flags);
        let claims = sent_claims(&rig);
        assert!(!claims.is_empty());
        assert_eq!(claims.iter().any(|len| *len > 0), is_claimed, "{claims:?}");
    }
}

#[test]
fn a_provisional_claim_takes_no_slots_from_a_node_without_a_shard_id() {
    let mut rig = Rig::in_shard(false);
    rig.hear(&STRANGER);
    let elected = Peer {
        epoch: 9,
        slots: 5001..10_002,
        ..STRANGER
    };
    let pong = Body::Heartbeat(Heartbeat::Pong, Gossip::default(), Extensions::new(0, &[]));
    rig.receive(&elected, &pong, MessageFlags::PROVISIONAL);
    assert!(rig.bus.is_owned_by_shard_of(id(3), 10_001));
}

#[test]
fn the_slots_that_a_removed_node_has_taken_from_the_shard_are_not_vacant() {
    let mut rig = Rig::in_shard(true);
    rig.hear(&Peer {
        slots: 5000..10_001,
        ..STRANGER
    });
    assert!(rig.bus.forget(id(2)).is_ok());
    rig.bus.limit_orphaned_slots(&MY_SLOTS.collect());
    rig.restart();

    let both: SlotSet = [5000, 5001].into_iter().collect();
    assert_eq!(rig.bus.vacant_slots(&both).ranges(), [(5001, 5001)]);

    assert!(rig.bus.add_slots(&both).is_ok());
    rig.bus.limit_orphaned_slots(&MY_SLOTS.collect());
    assert!(rig.bus.orphaned_slots().is_empty());
}

#[test]
fn a_failed_primary_is_listed_in_the_shard_of_its_successor() {
    let mut rig = Rig::in_shard(false);
    let successor = Peer {
        number: 4,
        epoch: 9,
        ..STRANGER
    };
    rig.hear(&STRANGER);
    let table = &mut rig.bus.state.table;
    let failed = table.find_member(id(STRANGER.number)).expect("a member");
    table.get_mut(failed).expect("a member").flags |= NodeFlags::FAILED;
    rig.hear(&successor);

    let shards = rig.bus.shards();
    let shards = Vec::from_iter(shards.iter().filter(|shard| shard.id == Some(id(OTHER))));
    assert_eq!(shards.len(), 1);
    assert_eq!(shards[0].slots, [(5001, 10_000)]);
    let nodes = shards[0].nodes.iter().map(|member| member.node.id);
    assert!(nodes.eq([id(successor.number), id(STRANGER.number)]));
}
