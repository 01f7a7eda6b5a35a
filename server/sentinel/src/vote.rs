//! Elects the sentinel that leads a failover. In each epoch every sentinel has one vote per primary; a
//! candidate with a majority is the leader.
//!
//! Invariant: a vote is on disk before another sentinel learns of it, so that a restarted sentinel cannot
//! vote twice in one epoch.

use crate::primary::{NextFailover, Primary, PrimaryId};
use crate::sentinel::Sentinel;
use dovetail_base::Micros;
use dovetail_seam::log_event;
use std::collections::BTreeMap;

/// Upper bound of a random delay before the next attempt, so that the sentinels do not all start their
/// own failover at the same moment when one has failed.
pub(crate) const RANDOM_DELAY_MAX: Micros = Micros::from_secs(1);

/// The state of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ElectionState {
    /// This sentinel has a majority.
    Won(String),
    /// A candidate can still get a majority.
    Undecided,
    /// The votes are split: no candidate can get a majority any more.
    Split,
}

/// The state of an election: `cast` are the votes so far, `to_come` more are expected.
fn count_votes<'a>(
    cast: impl Iterator<Item = &'a str>,
    to_come: usize,
    needed: usize,
) -> ElectionState {
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for candidate in cast {
        *votes.entry(candidate).or_default() += 1;
    }
    match votes.iter().max_by_key(|(_, votes)| **votes) {
        Some((leader, votes)) if *votes >= needed => ElectionState::Won((*leader).to_owned()),
        best if best.map_or(0, |(_, votes)| *votes) + to_come >= needed => ElectionState::Undecided,
        _ => ElectionState::Split,
    }
}

impl Sentinel {
    /// Takes over `epoch` if it is newer than the current one.
    pub(crate) fn adopt_epoch(&mut self, epoch: u64) {
        if epoch > self.epoch {
            self.epoch = epoch;
            self.is_unsaved = true;
            self.emit_event(log_event::PLUS_NEW_EPOCH, None, &epoch.to_string());
        }
    }

    /// Votes for `candidate` in `epoch`, unless this sentinel has voted in it already. Returns the
    /// candidate and the epoch of its last vote.
    pub(crate) fn vote(
        &mut self,
        id: PrimaryId,
        candidate: &str,
        epoch: u64,
    ) -> (Option<String>, u64) {
        self.adopt_epoch(epoch);
        let (now, delay) = (self.time(), self.random_below(RANDOM_DELAY_MAX));
        let (current, is_own) = (self.epoch, candidate == self.id);
        let Some(primary) = self.primaries.get_mut(&id) else {
            return (None, 0);
        };
        let last = (primary.leader.clone(), primary.leader_epoch);
        if last.1 >= epoch || current > epoch {
            return last;
        }
        primary.leader = Some(candidate.to_owned());
        primary.leader_epoch = epoch;
        if !self.save() {
            // The vote is not on disk: withdraw it, or a restart could vote twice in this epoch.
            if let Some(primary) = self.primaries.get_mut(&id) {
                (primary.leader, primary.leader_epoch) = last.clone();
            }
            return last;
        }
        let text = format!("{candidate} {epoch}");
        self.emit_event(log_event::PLUS_VOTE_FOR_LEADER, Some(id), &text);
        if let Some(primary) = self.primaries.get_mut(&id).filter(|_| !is_own) {
            primary.next_failover = NextFailover::AfterAttempt(now.plus(delay));
        }
        (Some(candidate.to_owned()), epoch)
    }

    /// The state of the election of `epoch`.
    pub(crate) fn election_state(&self, primary: &Primary, epoch: u64) -> ElectionState {
        let own = (primary.leader_epoch == epoch)
            .then_some(primary.leader.as_deref())
            .flatten();
        let votes = primary
            .peer_views
            .values()
            .filter_map(|view| view.vote.as_ref());
        let votes = votes
            .filter(|vote| vote.epoch == epoch)
            .map(|vote| vote.candidate.as_str());
        let silent = primary
            .peer_views
            .iter()
            .filter(|(_, view)| view.vote.is_none());
        // Sentinels without a connection will not vote.
        let to_come = silent.filter(|(peer, _)| {
            let peer = self.peers.get(peer);
            peer.is_some_and(|peer| self.connections.is_open(peer.node.command_connection))
        });
        count_votes(votes.chain(own), to_come.count(), primary.votes_needed())
    }

    /// Whether enough sentinels are reachable to elect a leader.
    pub(crate) fn can_reach_majority(&self, primary: &Primary) -> bool {
        self.usable_sentinels(primary) >= primary.votes_needed()
    }

    /// The number of a primary's sentinels that answer, including this one.
    pub(crate) fn usable_sentinels(&self, primary: &Primary) -> usize {
        let is_usable = |peer| {
            let peer = self.peers.get(peer);
            peer.is_some_and(|peer| self.connections.is_open(peer.node.command_connection))
        };
        let peer_views = primary.peer_views.iter();
        let usable =
            peer_views.filter(|(peer, view)| view.sdown_since.is_none() && is_usable(peer));
        usable.count() + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn election_state(votes: &[&str], to_come: usize, needed: usize) -> ElectionState {
        count_votes(votes.iter().copied(), to_come, needed)
    }

    #[test]
    fn only_a_majority_wins_the_election() {
        assert_eq!(
            election_state(&["a", "b", "a"], 0, 2),
            ElectionState::Won("a".to_owned())
        );
        assert_eq!(election_state(&["a", "b"], 1, 2), ElectionState::Undecided);
        assert_eq!(election_state(&["a", "b", "c"], 0, 2), ElectionState::Split);
        assert_eq!(election_state(&["a"], 0, 2), ElectionState::Split);
        assert_eq!(election_state(&[], 2, 2), ElectionState::Undecided);
    }
}
