//! Runs the election on every network of three and five members.

use crate::{Epoch, Health, Members, Position, Report, Role, ServerId, ShardId, Status, VoteState};

/// Each member decides at most this often before the shard has settled.
const ROUNDS_MAX: usize = 8;

/// Members that see each other's latest status over the links that work.
#[derive(Clone)]
struct Shard(Vec<Status>);

impl Shard {
    /// A connected shard without a primary, in which later members have newer data.
    fn new(size: u64) -> Self {
        let ids: Vec<String> = (0..size).map(|id| ServerId(id).to_string()).collect();
        let member = |index| Status {
            report: Report {
                id: ServerId(index),
                role: Role::Replica,
                promise: Epoch::default(),
                data: Some((
                    ShardId(1),
                    Position {
                        epoch: Epoch::default(),
                        index,
                    },
                )),
                is_complete: true,
                is_leased: false,
                lease_ms: 0,
            },
            members: Members::parse(&ids.join(",")),
            reaches: Vec::new(),
            health: Health::Good,
            priority: 100,
            has_keys: false,
            is_claiming: false,
            is_serving: false,
            vote: VoteState::default(),
            allows_replica_reads: false,
            discovery_port: 0,
        };

        let mut shard = Self((0..size).map(member).collect());
        shard.connect(|_, _| true);
        shard
    }

    /// Lets each member reach those for which `works(from, to)` holds.
    fn connect(&mut self, works: impl Fn(u64, u64) -> bool) {
        let size = self.0.len() as u64;
        for member in &mut self.0 {
            let from = member.id().0;
            let reached = (0..size).filter(|to| *to != from && works(from, *to));
            member.reaches = reached.map(ServerId).collect();
        }
    }

    fn peers_of(&self, member: &Status) -> Vec<&Status> {
        let all = self.0.iter();
        all.filter(|peer| member.reaches.contains(&peer.id()))
            .collect()
    }

    /// Lets all members decide at the same time until nothing changes. Returns the elected ones.
    fn settle(&mut self) -> Vec<u64> {
        for _ in 0..ROUNDS_MAX {
            let before = self.clone();
            for member in &mut self.0 {
                member.vote = member.decide(&before.peers_of(member), before.0.len());
            }

            if self.0 == before.0 {
                let elected = self.0.iter().filter(|member| member.vote.is_elected);
                return elected.map(|member| member.id().0).collect();
            }
        }
        panic!("the election does not settle: {:#?}", self.0);
    }

    /// Whether `member` is healthy, and connected to a healthy majority.
    fn could_serve(&self, member: &Status) -> bool {
        let mut peers = self.peers_of(member);
        peers.retain(|peer| member.is_connected_to(peer) && peer.health == Health::Good);
        member.health == Health::Good && peers.len() + 1 > self.0.len() / 2
    }
}

/// Checks the rule of availability after a change of the network or of the disks.
fn assert_available(mut shard: Shard) {
    let elected = shard.settle();
    assert!(elected.len() <= 1, "{:#?}", shard.0);

    let serves = |member: &Status| member.vote.is_elected && shard.could_serve(member);
    let could_serve = shard.0.iter().any(|member| shard.could_serve(member));
    assert_eq!(shard.0.iter().any(serves), could_serve, "{:#?}", shard.0);
}

#[test]
fn five_members_serve_whenever_one_is_connected_to_a_healthy_majority() {
    let mut settled = Shard::new(5);
    assert_eq!(settled.settle(), [4]);

    // Each of the ten pairs has a bit that says whether it is connected.
    let bit = |low: u64, high: u64| 1 << (high * (high - 1) / 2 + low);
    for network in 0..1 << 10 {
        for failed_disk in [None, Some(0), Some(4)] {
            let mut shard = settled.clone();
            shard.connect(|from, to| network & bit(from.min(to), from.max(to)) != 0);
            if let Some(member) = failed_disk {
                shard.0[member].health = Health::DiskFailed;
            }
            assert_available(shard);
        }
    }
}

#[test]
fn three_members_serve_after_any_two_changes_of_one_way_links() {
    let network = |links: u64| {
        move |from: u64, to: u64| links >> (from * 2 + to - u64::from(to > from)) & 1 == 1
    };

    for first in 0..1 << 6 {
        let mut before = Shard::new(3);
        before.connect(network(first));
        before.settle();

        for second in 0..1 << 6 {
            let mut shard = before.clone();
            shard.connect(network(second));
            assert_available(shard);
        }
    }
}

#[test]
fn a_better_member_that_comes_and_goes_does_not_disturb_the_primary() {
    let mut shard = Shard::new(3);
    shard.connect(|from, to| from != 2 && to != 2);
    assert_eq!(shard.settle(), [1]);

    shard.connect(|_, _| true);
    assert_eq!(shard.settle(), [1]);
    shard.connect(|from, to| from == 0 || to == 0);
    assert_eq!(shard.settle(), [1]);
}

#[test]
fn priority_comes_before_data_and_a_claim_before_both() {
    let mut shard = Shard::new(3);
    shard.0[1].priority = 10;
    shard.0[0].priority = 0;
    assert_eq!(shard.settle(), [1]);

    shard.0[0].is_claiming = true;
    assert_eq!(shard.settle(), [0]);
    shard.0[0].is_claiming = false;
    assert_eq!(shard.settle(), [0]);
}

#[test]
fn a_member_that_may_have_lost_writes_counts_only_if_all_are_present() {
    let mut shard = Shard::new(3);
    shard.0[0].report.is_complete = false;
    shard.0[1].report.is_complete = false;
    shard.connect(|from, to| from != 0 && to != 0);
    assert_eq!(shard.settle(), []);

    shard.connect(|_, _| true);
    assert_eq!(shard.settle(), [2]);
}

#[test]
fn a_new_shard_waits_for_all_servers_and_starts_from_the_one_with_keys() {
    let mut shard = Shard::new(3);
    for member in &mut shard.0 {
        member.report.data = None;
        member.members = None;
    }
    shard.0[1].has_keys = true;
    shard.0[1].priority = 0;
    shard.connect(|from, to| from != 1 && to != 1);
    assert_eq!(shard.settle(), []);

    shard.connect(|_, _| true);
    assert_eq!(shard.settle(), [1]);
}

#[test]
fn a_status_survives_its_text() {
    let mut shard = Shard::new(3);
    shard.connect(|from, to| from != 0 && to != 0);
    shard.settle();

    for member in shard.0 {
        assert_eq!(Status::parse(&format!("{member} later=1")), Some(member));
    }
    assert_eq!(Status::parse("report=1"), None);
}
