//! How a nominated primary chooses its next action from the reports of its replicas.

use crate::ids::COUNTER_MAX;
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
        // No server could read such an epoch, not even this one from its own file.
        if next.number > COUNTER_MAX && begun != Some(highest) {
            return CampaignAction::Wait;
        }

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
        report.id != self.id()
            && self.is_plausible(report)
            && shards.is_none_or(|(own, (shard, _))| own.shard == shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Answer, Marker, Position, ShardId};

    /// The server 1 of a shard of three, at the beginning of the epoch `number`.
    fn voter(number: u64) -> Voter {
        let text = format!("quorum:{number}@1+0:f:1,2,3:");
        let marker = Marker::read(text.as_bytes(), None).unwrap();
        let epoch = marker.position.epoch;
        Voter::restarted(ServerId(1), epoch, Some(ShardId(0xf)), Some(marker), true)
    }

    fn report(role: &str, promise: u64) -> Report {
        Report::parse(&format!("2:{role}:{promise}@2:true:false:0:f:1@1+0")).unwrap()
    }

    #[test]
    fn an_epoch_that_no_elections_can_have_reached_is_ignored() {
        let mut voter = voter(1);
        assert!(voter.is_outbid_by(&report("replica", 1 << 30)));

        let replica = report("replica", COUNTER_MAX - 1);
        assert!(!voter.is_outbid_by(&replica));
        assert_eq!(
            voter.campaign(None, &[replica], false, 3),
            CampaignAction::Wait
        );
        assert_eq!(
            voter.answer(&report("nominee", COUNTER_MAX - 1), false),
            Answer::Wait
        );
        assert_eq!(voter.promise().number, 1);
    }

    #[test]
    fn a_nominee_begins_only_epochs_that_it_can_read() {
        let campaign =
            |number| voter(number).campaign(None, &[report("replica", number)], false, 3);
        let last = Epoch::parse(&format!("{COUNTER_MAX}@1")).unwrap();
        assert_eq!(campaign(COUNTER_MAX - 1), CampaignAction::Begin(last));
        assert_eq!(campaign(COUNTER_MAX), CampaignAction::Wait);
    }

    #[test]
    fn numbers_and_lists_beyond_their_limits_are_not_read() {
        assert_eq!(Position::parse(&format!("1@1+{}", COUNTER_MAX + 1)), None);
        assert!(Report::parse("2:primary:1@2:true:false:60000").is_some());
        assert_eq!(Report::parse("2:primary:1@2:true:false:60001"), None);
        assert!(Members::parse(&["1"; 1000].join(",")).is_some());
        assert_eq!(Members::parse(&["1"; 1001].join(",")), None);
    }
}
