//! How a nominated primary chooses its next action from the reports of its replicas.

use crate::{Epoch, Members, Report, Role, Rule, ServerId, Voter};

/// The next action of a nominee.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CampaignAction {
    /// It waits for more reports.
    Wait,
    /// It copies the data of this replica, which is ahead.
    Copy(ServerId),
    /// It promises this epoch itself, and asks the replicas for the same.
    Begin(Epoch),
    /// It is the primary of the epoch that it has begun.
    Win,
    /// No server has a position: it founds a shard with these members.
    Found(Epoch, Members),
}

impl Voter {
    /// Decides the next action of this nominee. `begun` is the epoch that it has begun since it was nominated, and that is on
    /// disk. `replicas` has one report of each server. `is_leased` is as in a report, and `copies` includes this server.
    ///
    /// A nominee is a server that was made a primary, and that no majority has confirmed yet.
    /// `Rule::holds` is always true, except in tests that leave a rule out.
    #[must_use]
    pub fn campaign(
        &self,
        begun: Option<Epoch>,
        replicas: &[Report],
        is_leased: bool,
        copies: usize,
    ) -> CampaignAction {
        let own = Report {
            is_leased,
            ..self.report(Role::Nominee)
        };

        // A nominee must have the newest data before it can win.
        let replicas: Vec<_> = replicas
            .iter()
            .filter(|report| self.may_count(report))
            .collect();
        let ahead = replicas
            .iter()
            .filter(|report| report.position() > own.position());
        if let Some(best) = ahead.max_by_key(|report| report.position())
            && Rule::NomineeCatchesUp.holds()
        {
            return CampaignAction::Copy(best.id);
        }

        let all = || std::iter::once(&own).chain(replicas.iter().copied());
        let highest = all().map(Report::highest_epoch).max().unwrap_or_default();
        let next = Epoch {
            number: highest.number + 1,
            primary: self.id(),
        };

        // Without a marker there is no shard yet, so this nominee founds one.
        let Some(marker) = self.marker() else {
            let needed = if Rule::AllCopiesFound.holds() {
                copies
            } else {
                copies / 2 + 1
            };
            return if all().count() >= needed {
                CampaignAction::Found(
                    next,
                    Members::founders(all().take(copies).map(|report| report.id)),
                )
            } else {
                CampaignAction::Wait
            };
        };

        if begun != Some(highest) {
            // A server that nobody follows takes no epoch: it would depose the primary when it becomes a replica again.
            return if replicas.is_empty() {
                CampaignAction::Wait
            } else {
                CampaignAction::Begin(next)
            };
        }

        // A vote is a promise for this epoch from a server whose lease has ended. A server that may have lost
        // data has no vote, unless all members have answered.
        let is_free = |report: &Report| !report.is_leased || !Rule::LeasesEndFirst.holds();
        let vote = |id| {
            all().find(|report| report.id == id && report.promise == highest && is_free(report))
        };
        let counts = |report: &Report| report.is_complete || !Rule::ForgetfulHaveNoVote.holds();
        let members = &marker.members;
        let has_majority = members.has_majority(|id| vote(id).is_some_and(counts))
            || !Rule::NomineeNeedsMajority.holds();
        if has_majority || members.iter().all(|id| vote(id).is_some()) {
            CampaignAction::Win
        } else {
            CampaignAction::Wait
        }
    }

    /// Whether this primary must begin a higher epoch, because the server of `replica` cannot follow it otherwise.
    #[must_use]
    pub fn is_outbid_by(&self, replica: &Report) -> bool {
        self.may_count(replica) && replica.highest_epoch() > self.promise()
    }

    /// Whether a report is that of another server, whose data can be compared with those here.
    fn may_count(&self, report: &Report) -> bool {
        let shards = self.marker().zip(report.data);
        report.id != self.id() && shards.is_none_or(|(own, (shard, _))| own.shard == shard)
    }
}
