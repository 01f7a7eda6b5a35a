//! The names of the safety rules, so that the model can take one out and show that it is needed.
//!
//! Outside the tests of this package, each rule is a constant `true`.

/// A rule of decision 0021 or 0038.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rule {
    /// The source accepts no write after it has queued the last change.
    PauseHoldsWrites,
    /// The source pauses only when `nodes.conf` records the grant that may follow.
    GrantIsSavedFirst,
    /// The target takes over only with a grant.
    TargetNeedsGrant,
    /// The target ignores a grant that arrives after its lease.
    TargetKeepsLease,
    /// A client cannot cancel an export after the grant.
    GrantCannotBeCancelled,
    /// A broken connection does not end an export after the grant.
    GrantOutlivesConnection,
    /// A message that the source cannot use does not end an export after the grant.
    GrantOutlivesFaults,
    /// The source draws no conclusion before the grant has expired.
    SourceWaitsForExpiry,
    /// Without a lease, a grant is valid for as long as it can arrive.
    OnlyLeasesExpire,
    /// An answer of the target ends the export only if the source still owns the slots on the bus.
    ClaimIsRespected,
    /// The source does not give up on a target that does not answer. Only an operator does.
    SilentTargetIsAwaited,
    /// The loss of some slots does not end an export after the grant.
    GrantOutlivesPartialLoss,
    /// An export succeeds only if the slots have gone to the shard of the target.
    SuccessNeedsTarget,
    /// The source revokes a grant only while it reaches a majority of the primaries.
    RevocationNeedsMajority,
    /// The source accepts writes again only when `nodes.conf` has the epoch that revokes the grant.
    RevocationIsSavedFirst,
    /// A linearizable source sends the grant only when a majority of its shard has the offer.
    OfferIsConfirmedFirst,
}

#[cfg(test)]
thread_local! {
    static OMITTED: std::cell::Cell<Option<Rule>> = const { std::cell::Cell::new(None) };
}

impl Rule {
    /// Whether the rule applies.
    #[cfg(not(test))]
    pub(super) const fn holds(self) -> bool {
        true
    }

    /// Whether the rule applies.
    #[cfg(test)]
    pub(super) fn holds(self) -> bool {
        OMITTED.get() != Some(self)
    }

    /// Runs `test` without this rule, for all machines in this thread.
    #[cfg(test)]
    pub(super) fn without<T>(self, test: impl FnOnce() -> T) -> T {
        let before = OMITTED.replace(Some(self));
        let result = test();
        OMITTED.set(before);
        result
    }
}
