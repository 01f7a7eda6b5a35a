//! Fencing: keeps a former primary from overwriting the log when its successor ends.
//!
//! Shape: a publisher stores its [`Claim`] in a file, so after a restart it knows whether the log still ends with its own
//! changes. Only then may it read those that its AOF lacks without an operator's decision.
//! Invariant: a missing, old or torn file never lets a server overwrite the log.

use crate::message::Position;
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::LinkRole;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// How long a refused primary leaves a deleted log to the primary that has written to it.
const HEAD_START: Duration = Duration::from_secs(30);

/// The part of the log that a publisher writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim {
    /// The replication ID of its changes.
    pub(crate) id: ReplicationId,
    /// The end of the log before them. `None` if the log was empty.
    pub(crate) after: Option<Position>,
}

impl Claim {
    /// Whether no other primary has written to a log that ends at `end`, since this claim was made.
    fn covers(self, end: Position) -> bool {
        end.id == self.id || Some(end) == self.after
    }

    /// Reads the claim of an earlier process: a line with the ID, and the position if there is one.
    pub(crate) fn load(path: &Path) -> Option<Self> {
        let text = fs::read_to_string(path).ok()?;
        let mut words = text.split_whitespace();
        Some(Self {
            id: ReplicationId::parse(words.next()?.as_bytes())?,
            after: words.next().and_then(Position::parse),
        })
    }

    /// Writes the file, and syncs it.
    pub(crate) fn store(self, path: &Path) -> io::Result<()> {
        let after = self
            .after
            .map(|position| format!(" {position}"))
            .unwrap_or_default();
        let mut file = File::create(path)?;
        file.write_all(format!("{}{after}\n", self.id).as_bytes())?;
        file.sync_all()
    }
}

/// Why a server believes that it is the primary.
#[derive(Clone, Copy, Debug)]
enum Reason {
    /// Its configuration says so, which may be older than the last failover. The claim is that of its last process.
    Started(Option<Claim>),
    /// An operator or a failover has chosen it. That may lose the last writes.
    Chosen,
    /// It has been admitted to the log.
    Admitted(Claim),
}

/// Whether another primary has the first right to the log if that is deleted.
#[derive(Clone, Copy, Debug)]
enum HeadStart {
    None,
    /// Another primary has answered for a log that had data.
    Earned,
    /// The log has been found empty since then.
    Until(Instant),
}

/// A server's knowledge of other primaries of the log.
#[derive(Debug)]
pub(crate) struct FencingState {
    reason: Reason,
    has_role: bool,
    has_met_other: bool,
    head_start: HeadStart,
    /// Whether the server was a replica and has not written since. Its predecessor may still answer for a while.
    is_successor: bool,
}

impl FencingState {
    pub(crate) const fn new(last_claim: Option<Claim>) -> Self {
        Self {
            reason: Reason::Started(last_claim),
            has_role: false,
            has_met_other: false,
            head_start: HeadStart::None,
            is_successor: false,
        }
    }

    /// Records a new role. Only the first one comes from the configuration: an operator or a failover
    /// has chosen each later one.
    pub(crate) fn on_role(&mut self, role: LinkRole) {
        let is_first = !std::mem::replace(&mut self.has_role, true);
        self.has_met_other = false;
        self.head_start = HeadStart::None;
        self.is_successor |= role == LinkRole::Replica;
        if role == LinkRole::Replica || (!is_first && matches!(self.reason, Reason::Started(_))) {
            self.reason = Reason::Chosen;
        }
    }

    /// Records that this server has become the writer of the log.
    pub(crate) const fn on_admitted(&mut self, claim: Claim) {
        self.reason = Reason::Admitted(claim);
        self.has_met_other = false;
        self.head_start = HeadStart::None;
        self.is_successor = false;
    }

    /// Records that another primary has answered for a log that ends at `end`. A successor expects that of its predecessor.
    pub(crate) const fn on_other_primary(&mut self, end: Option<Position>) {
        self.has_met_other = !self.is_successor;
        // The members of a new shard all begin as primaries, and none of them has written anything.
        if end.is_some() {
            self.head_start = HeadStart::Earned;
        }
    }

    /// Records that the log is empty, and returns whether another primary may still fill it. An empty log accepts the
    /// first server that comes, and that must not be the one that was refused.
    pub(crate) fn must_leave_empty_log(&mut self, now: Instant) -> bool {
        if let HeadStart::Earned = self.head_start {
            self.head_start = HeadStart::Until(now + HEAD_START);
        }
        matches!(self.head_start, HeadStart::Until(end) if now < end)
    }

    /// Whether a log that ends at `end` may have changes that this server lacks. After a start it always may: even the
    /// right claim does not show that the AOF is complete.
    pub(crate) fn is_in_doubt(&self, end: Position) -> bool {
        matches!(self.reason, Reason::Started(_)) || self.may_be_replaced(end)
    }

    /// Whether another primary may have replaced this server in a log that ends at `end`.
    pub(crate) fn may_be_replaced(&self, end: Position) -> bool {
        match self.reason {
            Reason::Started(claim) => !claim.is_some_and(|claim| claim.covers(end)),
            Reason::Chosen => self.has_met_other,
            Reason::Admitted(claim) => !claim.covers(end),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn position(digit: u8, offset: u64) -> Position {
        let id = ReplicationId::parse(&[b'0' + digit; 40]).expect("forty digits");
        Position { id, offset }
    }

    #[test]
    fn restarted_primary_trusts_only_a_log_that_no_other_has_written_to() {
        let mut fencing = FencingState::new(Some(Claim {
            id: position(2, 0).id,
            after: Some(position(1, 70)),
        }));
        fencing.on_role(LinkRole::Primary);
        let ends = [(2, 90), (1, 70), (1, 71), (3, 90)];
        let verdicts = ends.map(|(id, offset)| fencing.may_be_replaced(position(id, offset)));
        assert_eq!(verdicts, [false, false, true, true]);
        assert!(fencing.is_in_doubt(position(2, 90)));
    }

    #[test]
    fn refused_primary_takes_an_empty_log_only_if_the_other_stays_away() {
        let (mut fencing, start) = (FencingState::new(None), Instant::now());
        fencing.on_other_primary(None);
        assert!(!fencing.must_leave_empty_log(start));

        // A promoted follower gives the head start too.
        fencing.on_role(LinkRole::Replica);
        fencing.on_role(LinkRole::Primary);
        for deleted_at in [start, start + 10 * HEAD_START] {
            fencing.on_other_primary(Some(position(1, 5)));
            assert!(fencing.must_leave_empty_log(deleted_at));
            assert!(!fencing.must_leave_empty_log(deleted_at + HEAD_START));
        }
    }

    #[test]
    fn primary_without_a_claim_compares_until_an_operator_chooses_it() {
        let mut fencing = FencingState::new(None);
        fencing.on_role(LinkRole::ReturnedPrimary);
        assert!(fencing.may_be_replaced(position(1, 5)));
        fencing.on_role(LinkRole::Primary);
        assert!(!fencing.may_be_replaced(position(1, 5)));
    }
}
