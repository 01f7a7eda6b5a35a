//! How the members of a shard choose their own nominee (decision 0038).
//!
//! Shape: each member publishes its choice, and [`Status::decide`] revises that choice from the statuses of the members
//! that it is connected to. A member is elected while a majority chooses it. Choices are pre-votes: they change no epoch and
//! are not stored. Safety does not depend on them, because the elected member must still win its [`crate::Voter::campaign`].
//! Source: the pre-vote of Raft, and the quorum-connected leader election of Omni-Paxos (Ng et al., EuroSys 2023).

use crate::{Fitness, Health, Members, Role, ServerId, Status, VoteState};
use std::cmp::Reverse;

impl Status {
    /// Returns the next vote state of this member. `peers` has the latest status of each member that has answered recently,
    /// and `copies` is the number of servers that a new shard needs.
    #[must_use]
    pub fn decide(&self, peers: &[&Self], copies: usize) -> VoteState {
        let connected = peers.iter().filter(|peer| self.is_connected_to(peer));
        let peers: Vec<&Self> = connected.copied().collect();
        let electorate = Electorate::new(self, &peers, copies);
        let supports_this =
            |member: &Self| member.id() == self.id() || member.vote.choice == Some(self.id());

        // Compare this member with the others as they will see it.
        let mut own = self.clone();
        own.vote.fitness = electorate.fitness();
        own.vote.is_elected &= electorate.has_majority(supports_this);
        let choice = choose(&own, &peers);

        let has_won = own.vote.is_elected || electorate.could_confirm(supports_this);
        let supporters = peers.iter().filter(|peer| supports_this(peer));
        VoteState {
            choice,
            supporters: supporters.map(|peer| peer.id()).collect(),
            is_elected: choice == Some(self.id()) && has_won,
            fitness: own.vote.fitness,
        }
    }

    /// Whether `peer`, which answers this member, can also open connections to it, and is in no other shard.
    #[must_use]
    pub fn is_connected_to(&self, peer: &Self) -> bool {
        peer.reaches.contains(&self.id()) && !self.is_in_other_shard(peer)
    }

    /// Whether both servers have the data of a shard, but not of the same one.
    #[must_use]
    pub fn is_in_other_shard(&self, peer: &Self) -> bool {
        let both = self.report.data.zip(peer.report.data);
        both.is_some_and(|((own, _), (other, _))| own != other)
    }

    /// Orders the candidates, with the best one last. All members use the same order, so the best of all is the choice of
    /// everyone that it is connected to.
    fn rank(&self) -> impl Ord + use<> {
        let position = self.report.position();
        (
            self.vote.fitness,
            position.map(|position| position.epoch),
            // A primary that has only lost contact for a moment continues without a new epoch.
            self.report.role == Role::Primary,
            // A new shard starts from the server that has data.
            position.is_none() && self.has_keys,
            Reverse(self.priority),
            position,
            Reverse(self.id()),
        )
    }
}

/// Returns the member that `own` wants as the primary.
fn choose(own: &Status, peers: &[&Status]) -> Option<ServerId> {
    let all = || peers.iter().copied().chain([own]);
    let best = |is_wanted: &dyn Fn(&Status) -> bool| {
        let wanted = all().filter(|member| is_wanted(member));
        wanted.max_by_key(|member| member.rank()).map(Status::id)
    };
    let is_fit = |member: &Status| member.vote.fitness == Fitness::Fit;

    // An elected member stays until a fit one can do better. This keeps a member that comes and goes from disturbing it.
    let has_fit_member = all().any(is_fit);
    let may_stay = |member: &Status| member.vote.is_elected && (is_fit(member) || !has_fit_member);
    let is_present_choice = |member: &Status| Some(member.id()) == own.vote.choice;
    // Such a member is about to lose its majority. Going back to it could make two members take turns for ever.
    let counts_on_former_choice = |member: &Status| member.vote.supporters.contains(&own.id());

    best(&|member| member.is_claiming && is_fit(member))
        .or_else(|| best(&|member| may_stay(member) && is_present_choice(member)))
        .or_else(|| best(&|member| may_stay(member) && !counts_on_former_choice(member)))
        .or_else(|| best(&|member| member.vote.fitness > Fitness::Unfit))
}

/// A member and the peers that it is connected to.
struct Electorate<'a> {
    own: &'a Status,
    peers: &'a [&'a Status],
    /// The members according to the newest data. `None` if the shard does not exist yet.
    members: Option<&'a Members>,
    copies: usize,
}

impl<'a> Electorate<'a> {
    fn new(own: &'a Status, peers: &'a [&'a Status], copies: usize) -> Self {
        let all = peers.iter().copied().chain([own]);
        let newest = all.max_by_key(|member| member.report.position());
        Self {
            own,
            peers,
            members: newest.and_then(|member| member.members.as_ref()),
            copies,
        }
    }

    fn all(&self) -> impl Iterator<Item = &'a Status> {
        self.peers.iter().copied().chain([self.own])
    }

    fn includes(&self, id: ServerId, counts: impl Fn(&Status) -> bool) -> bool {
        self.all().any(|member| member.id() == id && counts(member))
    }

    /// Whether the members for which `counts` holds are a majority, or are enough to create the shard.
    fn has_majority(&self, counts: impl Fn(&Status) -> bool) -> bool {
        match self.members {
            Some(members) => members.has_majority(|id| self.includes(id, &counts)),
            None => self.all().filter(|member| counts(member)).count() >= self.copies,
        }
    }

    /// Whether the members for which `counts` holds could confirm this one as the primary, by the rules of the campaign.
    fn could_confirm(&self, counts: impl Fn(&Status) -> bool) -> bool {
        // A primary needs no campaign: members that may have forgotten writes catch up from it, and then count again.
        let needs_campaign = self.own.report.role != Role::Primary;
        let Some(members) = self.members.filter(|_| needs_campaign) else {
            return self.has_majority(counts);
        };

        self.has_majority(|member| counts(member) && member.report.is_complete)
            || members.iter().all(|id| self.includes(id, &counts))
    }

    fn fitness(&self) -> Fitness {
        let own = self.own;
        let must_found = self.members.is_none() && own.has_keys;
        let is_candidate = own.priority > 0 || own.is_claiming || own.vote.is_elected || must_found;
        let can_vote = |member: &Status| member.health != Health::DiskFailed;

        if !is_candidate || own.health == Health::Busy || !self.could_confirm(|_| true) {
            Fitness::Unfit
        } else if own.health == Health::Good && self.could_confirm(can_vote) {
            Fitness::Fit
        } else {
            Fitness::Impaired
        }
    }
}

#[cfg(test)]
mod tests;
