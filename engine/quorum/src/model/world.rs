//! The states of the model, and the events between them.
//!
//! The decisions are those of [`Voter`] and [`Members`]. This file adds what `dovetail_core` does around them.

use crate::{
    Answer, CampaignAction, Epoch, Marker, Members, Report, Role, Rule, ServerId, ShardId, Voter,
};
use std::rc::Rc;

/// The number of members in a new shard.
const COPIES: usize = 3;

/// The limits on the events that may still happen in the model.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Limits {
    /// The highest number of an epoch.
    pub(super) epochs: u64,
    /// How many markers may name other members. A whole change needs two.
    pub(super) changes: u8,
    /// How often a server may lose the end of its log, or all its files.
    pub(super) losses: u8,
    pub(super) has_leases: bool,
}

/// One step. Numbers name servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The first server is told to follow the second, which is a nominee or a primary. They exchange reports. If the replica
    /// may sync, it gets the next marker, and acknowledges what it has.
    Follow(usize, usize),
    /// The second server is nominated anew, and the first one follows it.
    Nominate(usize, usize),
    /// The first server follows the second, which reports as a replica. A nominee copies in this way, too.
    Copy(usize, usize),
    /// A primary executes the one write of the model.
    Write(usize),
    /// A primary changes the members towards `copies`. The replicas in the bits of `working` seem to work.
    Change {
        primary: usize,
        copies: usize,
        working: u8,
    },
    /// A server restarts with all that it has acknowledged.
    Restart(usize),
    /// A server restarts with only so many markers.
    Forget(usize, usize),
    /// A server restarts without files.
    Wipe(usize),
    /// The leases end that a server has granted.
    EndLease(usize),
}

/// A marker, and whether the data before it have the write.
type Entry = Rc<(Marker, bool)>;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Term {
    /// The length of the log that each replica has acknowledged.
    acknowledged: Vec<(ServerId, usize)>,
    /// The length of the log with the last marker that has named other members, until a majority has it.
    members_end: Option<usize>,
    /// The replicas that confirm a read which lacks the write: by a round that began after the write was shown, or by a lease.
    readers: Vec<ServerId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    /// A replica. A server becomes one only when it promises or syncs: before, it could only do less.
    Idle,
    Nominated(Option<Epoch>, Vec<Report>),
    Leading(Term),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Server {
    voter: Voter,
    log: Vec<Entry>,
    stage: Stage,
    is_leased: bool,
}

impl Server {
    fn new(id: usize) -> Self {
        Self {
            voter: Voter::new(ServerId(id as u64)),
            log: Vec::new(),
            stage: Stage::Idle,
            is_leased: false,
        }
    }

    fn has_write(&self) -> bool {
        self.log.last().is_some_and(|entry| entry.1)
    }

    fn last_marker(&self) -> Option<Marker> {
        self.log.last().map(|entry| entry.0.clone())
    }

    fn report(&self, role: Role) -> Report {
        Report {
            is_leased: self.is_leased,
            ..self.voter.report(role)
        }
    }

    fn term(&self) -> Option<&Term> {
        match &self.stage {
            Stage::Leading(term) => Some(term),
            _ => None,
        }
    }

    fn restart(&mut self, was_durable: bool) {
        let (old, marker) = (&self.voter, self.last_marker());
        self.voter = Voter::restarted(old.id(), old.promise(), old.shard(), marker, was_durable);
        self.stage = Stage::Idle;
    }

    /// Appends the marker of this primary to its log.
    fn append(&mut self, has_write: bool, names_members: bool) {
        let marker = self.voter.marker().unwrap().clone();
        self.log.push(Rc::new((marker, has_write)));
        if names_members && let Stage::Leading(term) = &mut self.stage {
            term.members_end = Some(self.log.len());
        }
    }

    /// Takes one step of a partial resync, or makes a full one.
    fn sync(&mut self, log: &[Entry]) {
        if !log.starts_with(&self.log) {
            self.log = log.to_vec();
            self.voter.replace_data(self.last_marker());
        } else if let Some(next) = log.get(self.log.len()) {
            self.log.push(Rc::clone(next));
            self.voter.replace_data(self.last_marker());
        }
    }

    /// Acts as a nominee on the report of a replica.
    fn campaign(&mut self, report: Report) {
        let (mut begun, mut reports) = match std::mem::replace(&mut self.stage, Stage::Idle) {
            Stage::Nominated(begun, reports) => (begun, reports),
            _ => (None, Vec::new()),
        };
        reports.retain(|other| other.id != report.id);
        reports.push(report);
        reports.sort_by_key(|report| report.id);
        match self.voter.campaign(begun, &reports, self.is_leased, COPIES) {
            CampaignAction::Wait => {}
            CampaignAction::Copy(_) => return,
            CampaignAction::Begin(epoch) => {
                self.voter.begin_epoch(epoch);
                begun = Some(epoch);
            }
            CampaignAction::Found(epoch, members) => {
                let shard = ShardId(epoch.number << 8 | epoch.primary.0);
                self.voter.found(shard, epoch, members);
                self.stage = Stage::Leading(Term::default());
                return self.append(self.has_write(), true);
            }
            CampaignAction::Win => {
                self.voter.win();
                self.stage = Stage::Leading(Term::default());
                return self.append(self.has_write(), true);
            }
        }
        // Other reports have had their effect. Without them there are fewer states.
        reports.retain(|report| begun.is_none_or(|epoch| report.promise == epoch));
        self.stage = Stage::Nominated(begun, reports);
    }

    /// Whether this primary and the replicas for which `agrees` holds confirm a round.
    fn is_confirmed(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        let members = &self.voter.marker().unwrap().members;
        !Rule::RoundNeedsMajority.holds()
            || members.has_majority(|id| id == self.voter.id() || agrees(id))
    }

    /// Whether a majority has so much of this primary's log, with a marker of its own epoch.
    fn has_confirmed(&self, length: usize) -> bool {
        self.term().is_some_and(|term| {
            let has = |id| {
                term.acknowledged
                    .iter()
                    .any(|it| it.0 == id && it.1 >= length)
            };
            self.log[length - 1].0.position.epoch == self.voter.promise() && self.is_confirmed(has)
        })
    }
}

/// All servers, and what clients have seen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct World {
    servers: Vec<Rc<Server>>,
    pub(super) limits: Limits,
    is_written: bool,
    /// A client has got a reply that shows the write: its own, or that of a read.
    is_shown: bool,
}

impl World {
    /// Servers that have never met.
    pub(super) fn new(servers: usize, limits: Limits) -> Self {
        Self {
            servers: (0..servers).map(Server::new).map(Rc::new).collect(),
            limits,
            is_written: false,
            is_shown: false,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.servers.len()
    }

    fn server(&mut self, at: usize) -> &mut Server {
        Rc::make_mut(&mut self.servers[at])
    }

    pub(super) fn is_within_limits(&self) -> bool {
        let mut servers = self.servers.iter();
        servers.all(|server| server.voter.promise().number <= self.limits.epochs)
    }

    /// Whether a primary can answer a read without the write, which has begun after a reply that showed it.
    pub(super) fn has_stale_read(&self) -> bool {
        let answers = |server: &Server, term: &Term| {
            !Rule::ReadsWaitForRound.holds() || server.is_confirmed(|id| term.readers.contains(&id))
        };
        let mut stale = self.servers.iter().filter(|server| !server.has_write());
        self.is_shown && stale.any(|server| server.term().is_some_and(|it| answers(server, it)))
    }

    /// Whether a majority has all data of this server, as their primary.
    pub(super) fn serves(&self, at: usize) -> bool {
        self.servers[at].has_confirmed(self.servers[at].log.len())
    }

    /// Whether a primary serves with a settled set of members, one of which has got its ID by [`Event::Wipe`].
    pub(super) fn has_replaced_a_wiped_member(&self) -> bool {
        let is_new = |id: ServerId| id.0 >= self.len() as u64;
        (0..self.len()).any(|at| {
            let members = self.servers[at].voter.marker().map(|it| &it.members);
            members.is_some_and(|it| it.is_settled() && it.iter().any(is_new)) && self.serves(at)
        })
    }

    /// Whether the first server is a primary, and the second can never follow it in its epoch.
    pub(super) fn is_outbid(&self, at: usize, by: usize) -> bool {
        let (server, report) = (&self.servers[at], self.servers[by].report(Role::Replica));
        server.term().is_some() && server.voter.is_outbid_by(&report)
    }

    /// Whether the first server has newer data than the second.
    pub(super) fn is_ahead(&self, at: usize, of: usize) -> bool {
        self.servers[at].voter.position() > self.servers[of].voter.position()
    }

    /// All that may happen next.
    pub(super) fn events(&self) -> Vec<Event> {
        let mut events = Vec::new();
        for (at, server) in self.servers.iter().enumerate() {
            let others = (0..self.len()).filter(|other| *other != at);
            for other in others.clone() {
                events.push(Event::Copy(other, at));
                let can_begin = server.voter.promise().number < self.limits.epochs;
                let can_begin = can_begin && !self.is_ahead(other, at);
                events.extend(can_begin.then_some(Event::Nominate(other, at)));
                events.extend((server.stage != Stage::Idle).then_some(Event::Follow(other, at)));
            }
            events.extend((server.stage == Stage::Idle).then_some(Event::Restart(at)));
            events.extend(server.is_leased.then_some(Event::EndLease(at)));
            // Nothing is promised if a second server loses data before the first has them again.
            let mut others = others.map(|other| &self.servers[other]);
            if self.limits.losses > 0 && others.all(|other| other.voter.is_complete()) {
                events.extend((0..=server.log.len()).map(|kept| Event::Forget(at, kept)));
                events.push(Event::Wipe(at));
            }
            let Some(term) = server.term() else {
                continue;
            };
            events.extend((!self.is_written).then_some(Event::Write(at)));
            let is_settled = term.members_end.is_none() || !Rule::OneChangeAtATime.holds();
            if self.limits.changes > 0 && is_settled {
                let follows =
                    |it: &Rc<Server>| term.acknowledged.iter().any(|ack| ack.0 == it.voter.id());
                let followers: u8 = self
                    .servers
                    .iter()
                    .rfold(0, |bits, it| bits << 1 | u8::from(follows(it)));
                for working in (0..=followers).filter(|bits| bits & !followers == 0) {
                    events.extend((COPIES..=self.len()).map(|copies| Event::Change {
                        primary: at,
                        copies,
                        working,
                    }));
                }
            }
        }
        events
    }

    pub(super) fn apply(&mut self, event: Event) {
        match event {
            Event::Follow(replica, primary) => self.follow(replica, primary),
            Event::Nominate(replica, nominee) => {
                self.server(nominee).stage = Stage::Idle;
                self.follow(replica, nominee);
            }
            Event::Copy(replica, source) => drop(self.ask(replica, source, Role::Replica)),
            Event::Write(at) => {
                self.is_written = true;
                self.server(at).voter.next_marker();
                self.server(at).append(true, false);
            }
            Event::Change {
                primary,
                copies,
                working,
            } => self.change(primary, copies, working),
            Event::Restart(at) => {
                let was_durable = self.servers[at].voter.is_complete();
                self.server(at).restart(was_durable);
            }
            Event::Forget(at, kept) => {
                self.limits.losses -= 1;
                self.server(at).log.truncate(kept);
                self.server(at).restart(false);
            }
            Event::Wipe(at) => {
                // Its member stays lost until the members change.
                self.limits.losses = 0;
                self.servers[at] = Rc::new(Server::new(at + self.len()));
            }
            Event::EndLease(at) => self.end_lease(at),
        }
        self.confirm_rounds();
    }

    /// Lets a replica answer the report of another server. Returns whether it syncs.
    fn ask(&mut self, replica: usize, other: usize, role: Role) -> bool {
        let other = Rc::clone(&self.servers[other]);
        let mut voter = self.servers[replica].voter.clone();
        // Each `REPLICAOF` allows a replica to leave. Only one that names another shard overrules this one.
        let answer = voter.answer(&other.report(role), other.log.is_empty());
        let is_equal = role == Role::Replica && self.servers[replica].log == other.log;
        if answer == Answer::Report || (answer == Answer::Sync && !is_equal) {
            let replica = self.server(replica);
            (replica.voter, replica.stage) = (voter, Stage::Idle);
            if answer == Answer::Sync {
                replica.sync(&other.log);
            }
        }
        answer == Answer::Sync
    }

    fn follow(&mut self, replica: usize, primary: usize) {
        if self.servers[primary].term().is_none() {
            // The reply is written before the nominee acts.
            let report = self.servers[replica].report(Role::Replica);
            self.ask(replica, primary, Role::Nominee);
            return self.server(primary).campaign(report);
        }
        if !self.ask(replica, primary, Role::Primary) {
            return;
        }
        let has_leases = self.limits.has_leases;
        let is_stale = self.is_shown && !self.servers[primary].has_write();
        let replica = self.server(replica);
        replica.is_leased |= has_leases;
        let (id, length) = (replica.voter.id(), replica.log.len());
        let has_all = length == self.servers[primary].log.len();
        if let Stage::Leading(term) = &mut self.server(primary).stage {
            term.acknowledged.retain(|it| it.0 != id);
            term.acknowledged.push((id, length));
            term.acknowledged.sort_unstable();
            if has_all && (is_stale || has_leases) && !term.readers.contains(&id) {
                term.readers.push(id);
                term.readers.sort_unstable();
            }
        }
    }

    fn change(&mut self, primary: usize, copies: usize, working: u8) {
        let replicas = (0..self.len()).filter(|at| working >> at & 1 == 1);
        let working = std::iter::once(primary).chain(replicas);
        let working: Vec<_> = working.map(|at| self.servers[at].voter.id()).collect();
        let members: &Members = &self.servers[primary].voter.marker().unwrap().members;
        if let Some(members) = members.changed(copies, &working) {
            self.limits.changes -= 1;
            let server = self.server(primary);
            server.voter.next_marker().unwrap().members = members;
            server.append(server.has_write(), true);
        }
    }

    /// A primary's clock ends a lease before that of the replica does.
    fn end_lease(&mut self, at: usize) {
        self.server(at).is_leased = false;
        let id = self.servers[at].voter.id();
        for primary in 0..self.len() {
            if let Stage::Leading(term) = &mut self.server(primary).stage {
                term.readers.retain(|reader| *reader != id);
            }
        }
    }

    /// Primaries count acknowledgements at once: a later reply would allow no other history.
    fn confirm_rounds(&mut self) {
        for at in 0..self.len() {
            let marker = self.servers[at].voter.marker();
            if marker.is_some_and(|it| it.members.are_founders()) && self.serves(at) {
                // This change is due at once, and does not count towards the limit.
                self.limits.changes += 1;
                self.change(at, COPIES, 0);
            }
            let server = &self.servers[at];
            let Some(term) = server.term() else {
                continue;
            };
            let shows = |length: usize| server.log[length - 1].1 && server.has_confirmed(length);
            self.is_shown |= (1..=server.log.len()).any(shows);
            if term
                .members_end
                .is_some_and(|end| server.has_confirmed(end))
                && let Stage::Leading(term) = &mut self.server(at).stage
            {
                term.members_end = None;
            }
        }
    }
}
