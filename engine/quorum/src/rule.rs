//! The names of the rules, so that a test can take one out and show that it is needed.
//!
//! Without debug assertions each rule is a constant `true`. With them, only Rust code can take one out.

/// A rule of decision 0038, or a part of one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// 1: the reply to a read waits for a round.
    ReadsWaitForRound,
    /// 1: a majority acknowledges a round.
    RoundNeedsMajority,
    /// 2: a server acknowledges only to the primary of the epoch that it has promised.
    PromiseBinds,
    /// 2: a restart keeps the promise.
    PromiseIsStored,
    /// 3: a nominee needs the promises of a majority.
    NomineeNeedsMajority,
    /// 3: a nominee is not behind any of its voters.
    NomineeCatchesUp,
    /// 4: a server does not sync from one that is behind it.
    PositionNeverFalls,
    /// 5: a server that may have forgotten something has no vote.
    ForgetfulHaveNoVote,
    /// 6: during a change of the members, majorities of both sets count.
    JointConsensus,
    /// 6: the members change again only after a majority has confirmed them.
    OneChangeAtATime,
    /// 7: a majority of `replication-copies` cannot found a shard.
    AllCopiesFound,
    /// 7: all founders acknowledge the first round.
    FoundersAgree,
    /// 8: a nominee waits until the leases of its voters have ended.
    LeasesEndFirst,
    /// 8: a read skips its round only if the lease is still valid after the read has run.
    ReadsCheckLease,
    /// 8: under a lease, a read still waits for the unconfirmed changes of its keys.
    ReadsWaitForTheirKeys,
}

#[cfg(any(test, debug_assertions))]
thread_local! {
    static OMITTED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    /// Whether the rule applies.
    #[cfg(not(any(test, debug_assertions)))]
    #[inline]
    #[must_use]
    pub const fn holds(self) -> bool {
        true
    }

    /// Whether the rule applies.
    #[cfg(any(test, debug_assertions))]
    #[must_use]
    pub fn holds(self) -> bool {
        OMITTED.get() != Some(self)
    }

    /// Runs `test` without this rule, for all servers in this thread.
    #[cfg(any(test, debug_assertions))]
    pub fn without<T>(self, test: impl FnOnce() -> T) -> T {
        let before = OMITTED.replace(Some(self));
        let result = test();
        OMITTED.set(before);
        result
    }
}
