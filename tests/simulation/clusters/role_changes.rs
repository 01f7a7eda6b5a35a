//! Crosses each state of a server with each cause of a change of role.
//!
//! Whether a cause is refused, has no effect or changes the role, nothing of the old state may stay behind: the engine
//! checks its invariants, a FAILOVER that has ended must not return, and the shard must serve again.

use super::group::{Group, SOON, Topology};
use super::run_more;
use dovetail_base::Micros;
use dovetail_tests::sim::Traffic;
use dovetail_tests::sim::cluster::{Cluster, CrashKind, NodeId};

/// The delay between the servers. It makes the states that last for a few round trips long enough to be seen.
const DELAY: Micros = Micros::from_millis(10);
const LOOK: Micros = Micros::from_millis(10);
const WATCH_PERIOD: Micros = Micros::from_millis(100);
const LIMIT: Micros = Micros::from_secs(30);
/// A cause has had its effect after this time.
const EFFECT: Micros = Micros::from_secs(2);
const FAILOVER_STATE: &str = "master_failover_state";
const FAILOVER_WAITS: &str = "waiting-for-sync";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mode {
    Async,
    /// `replication-mode quorum`, with an operator who chooses the primary.
    Quorum,
    /// `quorum-members`.
    Members,
}

#[derive(Clone, Copy, Debug)]
enum State {
    Leading,
    Stalled,
    CheckingRestart,
    Nominee,
    FailoverWaiting,
    HandingOver,
    Following,
    Disconnected,
    CopyingLostData,
    CopyingAsNominee,
}

#[derive(Clone, Copy, Debug)]
enum Cause {
    ReplicaOfNoOne,
    ReplicaOfOther,
    Failover,
    FailoverAbort,
    /// Its primary hands over to it.
    Handover,
    /// The others choose a primary and take a write. Without members, they are then told to follow this server again.
    OthersAreAhead,
    /// What it has waited for happens: an offer, the end of a copy, or the answer of a FAILOVER's target.
    NetworkReturns,
    Timeout,
}

const CAUSES: [Cause; 8] = [
    Cause::ReplicaOfNoOne,
    Cause::ReplicaOfOther,
    Cause::Failover,
    Cause::FailoverAbort,
    Cause::Handover,
    Cause::OthersAreAhead,
    Cause::NetworkReturns,
    Cause::Timeout,
];

/// Three servers, of which `subject` is the first primary.
struct Shard<'a> {
    cluster: &'a mut Cluster,
    mode: Mode,
    subject: NodeId,
    /// The server to which the subject hands over in its states.
    second: NodeId,
    third: NodeId,
    /// Whether the subject has reported that no FAILOVER waits, since it was last sent one.
    has_denied_failover: bool,
}

impl<'a> Shard<'a> {
    fn new(cluster: &'a mut Cluster, mode: Mode) -> Self {
        let (topology, lines) = match mode {
            Mode::Async => (
                Topology::Star,
                "recover-from-replica yes\nstall-guard-ms 100",
            ),
            Mode::Quorum => (Topology::Star, "replication-mode quorum"),
            Mode::Members => (Topology::Elected, "appendonly yes\nappendfsync always"),
        };
        let lines = [&SOON[..], &["databases 1\nrepl-timeout 5", lines]].concat();
        let servers = Group::new(cluster, 3, topology, &lines).servers;
        let mut shard = Self {
            cluster,
            mode,
            subject: servers[0],
            second: servers[1],
            third: servers[2],
            has_denied_failover: false,
        };

        let primary = shard.write_everywhere("first");
        let others: Vec<_> = servers.into_iter().filter(|it| *it != primary).collect();
        (shard.subject, shard.second, shard.third) = (primary, others[0], others[1]);
        for other in others {
            shard.cluster.set_delay(primary, other, DELAY..=DELAY);
            shard.cluster.set_delay(other, primary, DELAY..=DELAY);
        }
        shard
    }

    fn enter(&mut self, state: State) {
        let (subject, second) = (self.subject, self.second);
        match state {
            State::Leading => {}
            State::Stalled => {
                self.cluster.freeze(subject);
                self.isolate();
                self.cluster.run_for(Micros::from_millis(500));
                self.cluster.unfreeze(subject);
                assert!(self.say(subject, "SET k v").contains("was suspended"));
            }
            State::CheckingRestart => {
                self.restart_empty();
                self.isolate();
                self.await_field("master_replid_origin", "empty");
            }
            State::Nominee => {
                self.isolate();
                Group::command(self.cluster, subject, Some(second));
                Group::command(self.cluster, subject, None);
                self.await_field("quorum_state", "nominee");
            }
            State::FailoverWaiting => {
                self.cluster.partition(&[subject], &[second], Traffic::Held);
                assert_eq!(self.say(subject, "SET k unseen"), "OK");
                self.fail_over(subject, second, " TIMEOUT 8000");
                self.await_field(FAILOVER_STATE, FAILOVER_WAITS);
            }
            State::HandingOver => {
                self.cluster.partition(&[subject], &[second], Traffic::Held);
                self.fail_over(subject, second, " FORCE TIMEOUT 1");
                self.await_field(FAILOVER_STATE, "failover-in-progress");
            }
            State::Following => {
                self.fail_over(subject, second, "");
                // Under `quorum`, the new primary needs the vote of the third server, too.
                self.await_field("role", "slave");
                Group::command(self.cluster, self.third, Some(second));
                self.await_field("master_link_status", "up");
            }
            State::Disconnected => {
                self.enter(State::Following);
                self.cluster.reset_connections(subject, second);
                self.isolate();
                self.await_field("master_link_status", "down");
            }
            State::CopyingLostData => {
                self.restart_empty();
                self.await_field("role", "slave");
                self.isolate();
            }
            State::CopyingAsNominee => {
                self.let_others_advance();
                self.await_field("quorum_state", "copying");
                self.isolate();
            }
        }
    }

    fn apply(&mut self, cause: Cause) {
        let (subject, second, third) = (self.subject, self.second, self.third);
        match cause {
            Cause::ReplicaOfNoOne => drop(Group::command(self.cluster, subject, None)),
            Cause::ReplicaOfOther => {
                Group::command(self.cluster, third, None);
                Group::command(self.cluster, subject, Some(third));
            }
            Cause::Failover => self.fail_over(subject, third, ""),
            Cause::FailoverAbort => drop(self.say(subject, "FAILOVER ABORT")),
            Cause::Handover => self.fail_over(second, subject, ""),
            Cause::OthersAreAhead => self.let_others_advance(),
            Cause::NetworkReturns => self.reconnect(),
            Cause::Timeout => self.watch(Micros::from_secs(10)),
        }
        self.watch(EFFECT);
    }

    /// Ends all faults and failovers. The shard must then serve, under the subject unless it elects its primary.
    fn settle(&mut self) {
        self.reconnect();
        self.watch(EFFECT);
        for server in self.servers() {
            self.say(server, "FAILOVER ABORT");
        }
        self.nominate(self.subject, &[self.second, self.third]);

        let primary = self.write_everywhere("last");
        self.watch(EFFECT);
        assert_eq!(self.say(primary, "SET k v"), "OK");
    }

    fn let_others_advance(&mut self) {
        let others = [self.second, self.third];
        self.isolate();
        self.nominate(self.third, &[self.second]);
        self.until("another server takes a write", |shard| {
            let mut others = others.iter();
            others.any(|other| shard.say(*other, "SET k ahead") == "OK")
        });

        for other in others {
            Group::command(self.cluster, other, Some(self.subject));
        }
        self.reconnect();
    }

    /// Waits until a primary takes a write, and all servers have it. Returns that primary.
    fn write_everywhere(&mut self, value: &str) -> NodeId {
        let (servers, write) = (self.servers(), format!("SET k {value}"));
        let mut primary = None;
        self.until("a server takes a write", |shard| {
            primary = servers
                .into_iter()
                .find(|it| shard.say(*it, &write) == "OK");
            primary.is_some()
        });

        for server in servers {
            self.until("each server has the write", |shard| {
                let requests = [&["READONLY"][..], &["GET", "k"]];
                let replies = shard.cluster.ask_all(server, &requests);
                replies.is_some_and(|replies| replies[1].text() == value)
            });
        }
        primary.expect("a server has taken the write")
    }

    fn nominate(&mut self, primary: NodeId, replicas: &[NodeId]) {
        if self.mode != Mode::Members {
            Group::command(self.cluster, primary, None);
            for replica in replicas {
                Group::command(self.cluster, *replica, Some(primary));
            }
        }
    }

    fn fail_over(&mut self, from: NodeId, to: NodeId, options: &str) {
        let target = self.cluster.address(to);
        let request = format!("FAILOVER TO {} {}{options}", target.ip(), target.port());
        if self.say(from, &request) == "OK" && from == self.subject {
            self.has_denied_failover = false;
        }
    }

    fn restart_empty(&mut self) {
        self.cluster.kill(self.subject, CrashKind::Process);
        self.cluster.start(self.subject);
    }

    fn isolate(&mut self) {
        self.set_traffic(Traffic::Held);
    }

    fn reconnect(&mut self) {
        self.set_traffic(Traffic::Flows);
    }

    fn set_traffic(&mut self, traffic: Traffic) {
        let others = [self.second, self.third];
        self.cluster.partition(&[self.subject], &others, traffic);
    }

    const fn servers(&self) -> [NodeId; 3] {
        [self.subject, self.second, self.third]
    }

    fn say(&mut self, server: NodeId, request: &str) -> String {
        let words: Vec<_> = request.split(' ').collect();
        let reply = self.cluster.ask(server, &words);
        reply.map(|reply| reply.text()).unwrap_or_default()
    }

    fn shows(&mut self, name: &str, value: &str) -> bool {
        self.cluster.shows(self.subject, "replication", name, value)
    }

    fn await_field(&mut self, name: &str, value: &str) {
        self.until(value, |shard| shard.shows(name, value));
    }

    fn until(&mut self, what: &str, mut holds: impl FnMut(&mut Self) -> bool) {
        let deadline = self.cluster.now().plus(LIMIT);
        while !holds(self) {
            assert!(self.cluster.now() < deadline, "in vain: {what}");
            self.watch(LOOK);
        }
    }

    /// Lets time pass, and fails if the subject reports a FAILOVER that it has denied before.
    fn watch(&mut self, span: Micros) {
        let end = self.cluster.now().plus(span);
        while self.cluster.now() < end {
            let waits = self.shows(FAILOVER_STATE, FAILOVER_WAITS);
            assert!(!(waits && self.has_denied_failover), "a FAILOVER is back");
            self.has_denied_failover |= !waits;
            self.cluster.run_for(span.min(WATCH_PERIOD));
        }
    }
}

fn run_cell(mode: Mode, state: State, cause: Cause) {
    run_more(1, 8, &|cluster| {
        let mut shard = Shard::new(cluster, mode);
        shard.enter(state);
        shard.cluster.log_event(&format!("{cause:?} in {state:?}"));
        shard.apply(cause);
        shard.settle();
        Ok(())
    });
}

fn cross(mode: Mode, states: &[State]) {
    for state in states {
        for cause in CAUSES {
            run_cell(mode, *state, cause);
        }
    }
}

/// The states that each mode has.
const COMMON_STATES: [State; 5] = [
    State::Leading,
    State::FailoverWaiting,
    State::HandingOver,
    State::Following,
    State::Disconnected,
];

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_change_of_role_leaves_anything_behind_under_async() {
    let own = [
        State::Stalled,
        State::CheckingRestart,
        State::CopyingLostData,
    ];
    cross(Mode::Async, &[&COMMON_STATES[..], &own].concat());
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_change_of_role_leaves_anything_behind_under_quorum() {
    let own = [State::Nominee, State::CopyingAsNominee];
    cross(Mode::Quorum, &[&COMMON_STATES[..], &own].concat());
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn no_change_of_role_leaves_anything_behind_among_members() {
    cross(Mode::Members, &COMMON_STATES);
}

#[test]
fn a_nominee_that_begins_to_copy_ends_its_failover() {
    run_cell(Mode::Quorum, State::FailoverWaiting, Cause::OthersAreAhead);
}
