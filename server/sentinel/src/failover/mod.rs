//! The failovers of one primary: when the next attempt may begin, and what happens to the running one.
//!
//! | module | what it does |
//! | --- | --- |
//! | `attempt` | goes through the stages, from the election to the promotion |
//! | `fence` | collects the promises of the replicas |
//! | `handover` | asks a primary that still works to hand over |
//! | `reconfigure` | makes the other servers follow the new primary |

mod attempt;
mod fence;
mod handover;
mod reconfigure;

pub(crate) use attempt::{Attempt, Cause, Promotion};
pub(crate) use reconfigure::Reconf;

use crate::address::Address;
use crate::election::Election;
use crate::group::Group;
use crate::ids::{ReplicaId, ServerId};
use crate::peers::Peers;
use crate::world::World;
use attempt::{Abort, Retry, Step};
use dovetail_base::Micros;
use dovetail_resp::Value;
use dovetail_seam::log_event;

/// Upper bound of a random delay before the next attempt, so that the sentinels do not all start their
/// own failover at the same moment when one has failed.
const RANDOM_DELAY_MAX: Micros = Micros::from_secs(1);

/// The present time plus a random delay.
pub(crate) fn soon(world: &mut World) -> Micros {
    let delay = Micros(world.random_below(RANDOM_DELAY_MAX.0));
    world.time().plus(delay)
}

/// The earliest time of the next automatic failover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum NextAttempt {
    /// A failover may begin at once.
    #[default]
    Now,
    /// This or another sentinel made an attempt at this time. The next failover may begin two failover timeouts
    /// later.
    AfterAttempt(Micros),
    /// A failover may begin at this time.
    At(Micros),
}

/// This sentinel's attempts to replace one primary.
#[derive(Debug, Default)]
pub(crate) struct Failover {
    attempt: Option<Attempt>,
    /// The epoch of the last attempt.
    last_epoch: u64,
    next: NextAttempt,
}

impl Failover {
    /// The failover attempt that this sentinel is running, if there is one.
    pub(crate) const fn attempt(&self) -> Option<&Attempt> {
        self.attempt.as_ref()
    }

    pub(crate) const fn last_epoch(&self) -> u64 {
        self.last_epoch
    }

    /// Whether an automatic failover may begin: none is running, and the delay after the last attempt is over.
    pub(crate) fn may_begin(&self, group: &Group, world: &World) -> bool {
        let timeout = group.settings().failover_timeout;
        let is_time = match self.next {
            NextAttempt::Now => true,
            NextAttempt::At(then) => world.time() >= then,
            NextAttempt::AfterAttempt(then) => world.since(then) > timeout.plus(timeout),
        };
        is_time && self.attempt.is_none()
    }

    /// Whether the sentinel that this one voted for may be running a failover right now.
    pub(crate) fn may_run_elsewhere(&self, group: &Group, world: &World) -> bool {
        let timeout = group.settings().failover_timeout;
        matches!(self.next, NextAttempt::AfterAttempt(at) if world.since(at) <= timeout)
    }

    /// Delays this sentinel's next attempt, because another sentinel makes an attempt at the time `at`.
    pub(crate) const fn give_way(&mut self, at: Micros) {
        self.next = NextAttempt::AfterAttempt(at);
    }

    /// Resets the state after the primary was replaced, so that a failover of the new primary need not wait.
    pub(crate) fn start_over(&mut self) {
        (self.attempt, self.next) = (None, NextAttempt::Now);
    }

    /// Begins an attempt in a new epoch.
    pub(crate) fn begin(&mut self, cause: Cause, group: &mut Group, world: &mut World) {
        self.next = NextAttempt::AfterAttempt(soon(world));
        self.last_epoch = world.epoch() + 1;
        self.attempt = Some(Attempt::new(self.last_epoch, cause, world.time()));
        world.adopt_epoch(self.last_epoch);
        group.emit(log_event::PLUS_TRY_FAILOVER, ServerId::Primary, world);
        // Request INFO now: the selection of a replica needs replies from after the start of the failover.
        group.request_all_infos(world);
    }

    /// Ends the attempt that has just begun, because this sentinel cannot vote for itself.
    pub(crate) fn cancel(&mut self, group: &Group, world: &mut World) {
        let abort = Abort(log_event::MINUS_ABORT_NOT_ELECTED, Retry::Late);
        self.end_attempt(abort, group, world);
    }

    /// Advances the attempt as far as possible now. Returns the address of the new primary when it is complete.
    pub(crate) fn advance(
        &mut self,
        group: &mut Group,
        election: &Election,
        peers: &Peers,
        world: &mut World,
    ) -> Option<Address> {
        loop {
            match self.attempt.as_mut()?.step(group, election, peers, world) {
                Ok(Step::Wait) => return None,
                Ok(Step::Next) => {}
                Ok(Step::Done(primary)) => return Some(group.node(primary).address.clone()),
                Err(abort) => self.end_attempt(abort, group, world),
            }
        }
    }

    /// Passes a server's reply to INFO to the attempt. Returns a `Promotion` if the selected replica is now primary.
    pub(crate) fn on_info(
        &mut self,
        server: ServerId,
        group: &mut Group,
        world: &mut World,
    ) -> Option<Promotion> {
        let result = self.attempt.as_mut()?.follow_info(server, group, world);
        result.unwrap_or_else(|abort| {
            self.end_attempt(abort, group, world);
            None
        })
    }

    /// Announces the promotion to the servers and the scripts. Call it once the configuration file names the
    /// promoted replica.
    pub(crate) fn on_promotion_saved(
        &mut self,
        promotion: Promotion,
        group: &mut Group,
        world: &mut World,
    ) {
        if let Some(attempt) = &mut self.attempt {
            attempt.confirm_promotion(promotion, group, world);
        }
    }

    /// Handles a replica's reply to FAILOVER FENCE for `epoch`. Returns whether the attempt waits for such replies.
    pub(crate) fn on_fence_reply(&mut self, replica: ReplicaId, epoch: u64, value: &Value) -> bool {
        let attempt = self.attempt_of(epoch);
        attempt.is_some_and(|attempt| attempt.follow_fence_reply(replica, value))
    }

    /// Handles the primary's reply to the FAILOVER TO of the attempt with `epoch`.
    pub(crate) fn on_handover_reply(
        &mut self,
        epoch: u64,
        value: &Value,
        group: &mut Group,
        world: &mut World,
    ) {
        if let Some(attempt) = self.attempt_of(epoch)
            && let Err(abort) = attempt.follow_handover_reply(value, group, world)
        {
            self.end_attempt(abort, group, world);
        }
    }

    fn attempt_of(&mut self, epoch: u64) -> Option<&mut Attempt> {
        self.attempt.as_mut().filter(|_| self.last_epoch == epoch)
    }

    fn end_attempt(&mut self, Abort(event, retry): Abort, group: &Group, world: &mut World) {
        group.emit(event, ServerId::Primary, world);
        self.attempt = None;
        match retry {
            Retry::Late => {}
            Retry::Soon => self.next = NextAttempt::At(soon(world)),
            Retry::AtOnce => self.next = NextAttempt::Now,
        }
    }
}
