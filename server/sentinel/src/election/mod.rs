//! The agreement among the sentinels of one primary: whether it is down, and who leads its failover. In each epoch
//! every sentinel has one vote; a candidate with a majority is the leader.

mod down;

pub(crate) use down::Urgency;

use crate::address::Address;
use crate::group::Group;
use crate::hello::Announcement;
use crate::ids::PeerId;
use crate::peers::Peers;
use crate::state::SentinelState;
use dovetail_base::Micros;
use std::collections::BTreeMap;

/// This sentinel's knowledge of another sentinel that watches the same primary.
#[derive(Debug, Default)]
pub(crate) struct PeerView {
    /// When the other sentinel's last hello about this primary arrived.
    pub(crate) hello_received_at: Micros,
    /// When the other sentinel was marked as down, by this primary's `down-after-milliseconds`; `None` if it is up.
    pub(crate) sdown_since: Option<Micros>,
    /// When the other sentinel last answered that the primary is down; `None` if its last answer was no.
    pub(crate) agreed_at: Option<Micros>,
    /// The last vote that the other sentinel has reported.
    pub(crate) vote: Option<Vote>,
    /// The last news that has arrived in the other sentinel's name, from a client without a password.
    pub(crate) claim: Option<Claim>,
    /// When this sentinel last sent the other one a hello about this primary.
    hello_sent_at: Option<Micros>,
    /// When this sentinel last asked the other one whether the primary is down.
    asked_at: Option<Micros>,
}

/// A new primary that a hello has named. It counts only when the sentinel that is said to have sent it has confirmed it.
#[derive(Debug)]
pub(crate) struct Claim {
    pub(crate) address: Address,
    pub(crate) config_epoch: u64,
    pub(crate) is_epoch_confirmed: bool,
    pub(crate) received_at: Micros,
}

/// The vote of a sentinel.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Vote {
    /// The run id of the sentinel that got the vote. `None` after a restart, because only the vote's epoch is saved.
    pub(crate) candidate: Option<String>,
    pub(crate) epoch: u64,
}

/// The state of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ElectionState {
    /// The sentinel with this run id has a majority.
    Won(String),
    /// A candidate can still get a majority.
    Undecided,
    /// The votes are split: no candidate can get a majority any more.
    Split,
}

/// The sentinels that watch one primary, with their reports and votes.
#[derive(Debug)]
pub(crate) struct Election {
    /// The state of each other sentinel that watches this primary.
    pub(crate) views: BTreeMap<PeerId, PeerView>,
    /// The last vote of this sentinel.
    pub(crate) own_vote: Vote,
    /// Since when the primary is objectively down (`+odown`): enough sentinels see it as down.
    pub(crate) odown_since: Option<Micros>,
}

impl Election {
    /// An election that knows no other sentinels yet. This sentinel last voted in `leader_epoch`.
    pub(crate) const fn new(leader_epoch: u64) -> Self {
        Self {
            views: BTreeMap::new(),
            own_vote: Vote {
                candidate: None,
                epoch: leader_epoch,
            },
            odown_since: None,
        }
    }

    /// Notes that another sentinel watches the primary, as its hello or the configuration file says.
    pub(crate) fn note_voter(&mut self, peer: PeerId, now: Micros) {
        self.views.entry(peer).or_default().hello_received_at = now;
    }

    /// Forgets the other sentinels, and which candidate this sentinel voted for.
    pub(crate) fn forget_voters(&mut self) {
        self.views.clear();
        self.own_vote.candidate = None;
    }

    /// Forgets the votes of the other sentinels, for a new election.
    pub(crate) fn forget_votes(&mut self) {
        for view in self.views.values_mut() {
            view.vote = None;
        }
    }

    /// Publishes a hello message directly to the other sentinels, not through a watched server.
    pub(crate) fn send_hellos(
        &mut self,
        about: &Announcement<'_>,
        urgency: Urgency,
        peers: &Peers,
        state: &mut SentinelState,
    ) {
        for (id, view) in &mut self.views {
            let period = state.timers.publish_period;
            let is_recent = |at: &Micros| urgency == Urgency::Due && state.since(*at) <= period;
            view.hello_sent_at = view.hello_sent_at.filter(is_recent);
            let node = &peers.by_id()[id].node;
            if view.hello_sent_at.is_none() && node.publish_hello(about, state) {
                view.hello_sent_at = Some(state.time());
            }
        }
    }

    /// Votes for `candidate` in `epoch`, and returns the previous vote. `None` if this sentinel has voted in that
    /// epoch already, or knows a newer epoch.
    pub(crate) fn cast(
        &mut self,
        candidate: &str,
        epoch: u64,
        state: &SentinelState,
    ) -> Option<Vote> {
        let candidate = Some(candidate.to_owned());
        let may_vote = self.own_vote.epoch < epoch && state.epoch() <= epoch;
        may_vote.then(|| std::mem::replace(&mut self.own_vote, Vote { candidate, epoch }))
    }

    /// Counts the votes of `epoch`, and returns whether the election is won, undecided or split.
    pub(crate) fn tally(
        &self,
        epoch: u64,
        group: &Group,
        peers: &Peers,
        state: &SentinelState,
    ) -> ElectionState {
        let votes = self.views.values().filter_map(|view| view.vote.as_ref());
        let votes = votes
            .chain([&self.own_vote])
            .filter(|vote| vote.epoch == epoch);
        // Expect further votes only from connected sentinels that have not voted yet.
        let views = self.views.iter();
        let to_come =
            views.filter(|(id, view)| view.vote.is_none() && peers.can_reach(**id, state));
        let cast: Vec<&str> = votes.filter_map(|vote| vote.candidate.as_deref()).collect();
        count_votes(&cast, to_come.count(), self.votes_needed(group))
    }

    /// The number of sentinels that watch the primary, including this one.
    pub(crate) fn voters(&self) -> usize {
        self.views.len() + 1
    }

    /// The smallest majority of all known sentinels.
    pub(crate) fn majority(&self) -> usize {
        self.voters() / 2 + 1
    }

    /// The votes that a leader needs: a majority, and at least the quorum.
    pub(crate) fn votes_needed(&self, group: &Group) -> usize {
        self.majority().max(group.settings().quorum as usize)
    }

    /// The other sentinels that do not answer.
    pub(crate) fn absent_voters(&self, peers: &Peers, state: &SentinelState) -> Vec<PeerId> {
        let all = self.views.iter();
        let absent =
            all.filter(|(id, view)| view.sdown_since.is_some() || !peers.can_reach(**id, state));
        absent.map(|(id, _)| *id).collect()
    }

    /// Whether enough sentinels are reachable to elect a failover leader: a majority, and at least the quorum.
    pub(crate) fn is_possible(&self, group: &Group, peers: &Peers, state: &SentinelState) -> bool {
        self.voters() - self.absent_voters(peers, state).len() >= self.votes_needed(group)
    }
}

/// Decides the state of an election. `cast` has the candidate of each vote so far, and `to_come` is the number of
/// votes still expected.
fn count_votes(cast: &[&str], to_come: usize, needed: usize) -> ElectionState {
    let mut sorted = cast.to_vec();
    sorted.sort();
    let candidates = sorted.chunk_by(|a, b| a == b);
    let best = candidates.map(|votes| (votes.len(), votes[0])).max();
    match best.unwrap_or_default() {
        (votes, leader) if votes >= needed => ElectionState::Won(leader.to_owned()),
        (votes, _) if votes + to_come >= needed => ElectionState::Undecided,
        _ => ElectionState::Split,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_wins_the_election() {
        assert_eq!(
            count_votes(&["a", "b", "a"], 0, 2),
            ElectionState::Won("a".to_owned())
        );
        assert_eq!(count_votes(&["a", "b"], 1, 2), ElectionState::Undecided);
        assert_eq!(count_votes(&["a", "b", "c"], 0, 2), ElectionState::Split);
        assert_eq!(count_votes(&["a"], 0, 2), ElectionState::Split);
        assert_eq!(count_votes(&[], 2, 2), ElectionState::Undecided);
    }
}
