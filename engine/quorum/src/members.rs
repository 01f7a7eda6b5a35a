//! The servers whose votes count, and how they change (joint consensus).

use crate::{Rule, ServerId};
use std::fmt;

/// The members of a shard. During a change there are two sets, and a majority must be one of both.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Members {
    present: Vec<ServerId>,
    /// The set that replaces `present`. Empty if there is no change.
    next: Vec<ServerId>,
    /// The shard is new, and only all members together are a majority. So none of them can found another shard once
    /// this one has confirmed anything.
    are_founders: bool,
}

impl Members {
    /// The members of a new shard.
    #[must_use]
    pub fn founders(servers: impl IntoIterator<Item = ServerId>) -> Self {
        Self {
            present: sorted(servers),
            next: Vec::new(),
            are_founders: Rule::FoundersAgree.holds(),
        }
    }

    const fn of(present: Vec<ServerId>, next: Vec<ServerId>) -> Self {
        Self {
            present,
            next,
            are_founders: false,
        }
    }

    /// Whether the shard is new, so that the next change is due at once.
    #[must_use]
    pub const fn are_founders(&self) -> bool {
        self.are_founders
    }

    /// All members. During a change, those of both sets come twice.
    pub fn iter(&self) -> impl Iterator<Item = ServerId> {
        self.present.iter().chain(&self.next).copied()
    }

    /// Whether `id` is in one of the sets.
    #[must_use]
    pub fn contains(&self, id: ServerId) -> bool {
        self.iter().any(|member| member == id)
    }

    /// Whether there is one set, of which a plain majority counts.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        self.next.is_empty() && !self.are_founders
    }

    /// Whether the members for which `agrees` holds are a majority.
    pub fn has_majority(&self, agrees: impl Fn(ServerId) -> bool) -> bool {
        if self.are_founders {
            return self.iter().all(agrees);
        }
        let is_majority =
            |set: &[ServerId]| set.iter().filter(|id| agrees(**id)).count() > set.len() / 2;
        if self.next.is_empty() {
            return is_majority(&self.present);
        }
        is_majority(&self.next) && (is_majority(&self.present) || !Rule::JointConsensus.holds())
    }

    /// The next step towards `copies` working members, or `None` if there is nothing to change. `working` has the primary,
    /// and then the replicas that are in sync. A majority must have confirmed `self` in the primary's own epoch.
    #[must_use]
    pub fn changed(&self, copies: usize, working: &[ServerId]) -> Option<Self> {
        if self.are_founders {
            return Some(Self::of(self.present.clone(), Vec::new()));
        }
        if !self.next.is_empty() {
            return Some(Self::of(self.next.clone(), Vec::new()));
        }
        let (primary, replicas) = working.split_first()?;
        let is_member = |id: &&ServerId| self.present.contains(id);
        // A member that is gone stays until there is another server: it may come back.
        let by_preference = std::iter::once(primary)
            .chain(replicas.iter().filter(is_member))
            .chain(replicas.iter().filter(|id| !is_member(id)))
            .chain(self.present.iter().filter(|id| !working.contains(id)));
        let next = sorted(by_preference.take(copies).copied());
        (next != self.present).then(|| Self::of(self.present.clone(), next))
    }

    /// Parses `a,b,c`; or `a,b,c>a,b,d` for a change, or `!a,b,c` for founders.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let set = |text| ServerId::parse_list(text).filter(|ids| !ids.is_empty());
        if let Some(founders) = text.strip_prefix('!') {
            return Some(Self::founders(set(founders)?));
        }
        let (present, next) = match text.split_once('>') {
            Some((present, next)) => (set(present)?, set(next)?),
            None => (set(text)?, Vec::new()),
        };
        Some(Self::of(sorted(present), sorted(next)))
    }
}

fn sorted(servers: impl IntoIterator<Item = ServerId>) -> Vec<ServerId> {
    let mut servers: Vec<_> = servers.into_iter().collect();
    servers.sort_unstable();
    servers.dedup();
    servers
}

impl fmt::Display for Members {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = if self.are_founders { "!" } else { "" };
        for (before, set) in [(first, &self.present), (">", &self.next)] {
            for (index, id) in set.iter().enumerate() {
                write!(out, "{}{id}", if index == 0 { before } else { "," })?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn members(text: &str) -> Members {
        Members::parse(text).unwrap()
    }

    fn changed(text: &str, copies: usize, working: &[u64]) -> Option<Members> {
        let working: Vec<_> = working.iter().copied().map(ServerId).collect();
        members(text).changed(copies, &working)
    }

    #[test]
    fn during_a_change_a_majority_is_one_of_both_sets() {
        let joint = members("1,2,3>1,2,4");
        let agree = |ids: &[u64]| joint.has_majority(|id| ids.contains(&id.0));
        assert!(agree(&[1, 2]) && agree(&[1, 3, 4]));
        assert!(!agree(&[1, 3]) && !agree(&[1, 4]) && !agree(&[3, 4]));
        assert_eq!(Members::parse(&joint.to_string()), Some(joint));
    }

    #[test]
    fn a_member_is_replaced_only_if_it_is_gone_and_there_is_another_server() {
        assert_eq!(changed("1,2,3", 3, &[1, 2]), None);
        assert_eq!(changed("1,2,3", 3, &[1, 4, 2, 3]), None);
        assert_eq!(
            changed("1,2,3", 3, &[1, 4, 2]),
            Some(members("1,2,3>1,2,4"))
        );
        assert_eq!(changed("1,2,3>1,2,4", 3, &[1]), Some(members("1,2,4")));
    }

    #[test]
    fn the_members_include_the_primary_and_follow_the_number_of_copies() {
        assert_eq!(
            changed("1,2,3", 3, &[4, 2, 3]),
            Some(members("1,2,3>2,3,4"))
        );
        assert_eq!(
            changed("1,2,3", 5, &[1, 2, 4]),
            Some(members("1,2,3>1,2,3,4"))
        );
        assert_eq!(changed("1,2,3", 2, &[1, 3]), Some(members("1,2,3>1,3")));
    }
}
