//! When a step of `before_sleep` must run next. Each feature says that for its own steps.

use crate::NEVER;
use dovetail_base::Micros;

/// What data commands must do to give a step work before its deadline. Each variant includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Trigger {
    /// They cannot give it work.
    Nothing,
    /// A change for the AOF or the replicas, or from the primary.
    Change,
    /// Any request. This is also for a step that polls, and is the safe choice if you are in doubt.
    Request,
}

/// When a step must run next, if no other event comes before than the input of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Due {
    pub(crate) at: Micros,
    pub(crate) trigger: Trigger,
}

impl Due {
    /// A step that data commands give no work, so that it can be dormant until its `deadline`.
    #[inline]
    pub(crate) const fn only_at(deadline: Micros) -> Self {
        Self {
            at: deadline,
            trigger: Trigger::Nothing,
        }
    }

    /// Lets the step also run after `trigger`, if `condition` holds.
    #[inline]
    #[must_use]
    pub(crate) fn and_after(mut self, trigger: Trigger, condition: bool) -> Self {
        if condition {
            self.trigger = self.trigger.max(trigger);
        }
        self
    }

    /// When the first of several steps is due.
    #[inline]
    pub(crate) fn first<const N: usize>(steps: [Self; N]) -> Self {
        steps.iter().fold(Self::only_at(NEVER), |all, step| Self {
            at: all.at.min(step.at),
            trigger: all.trigger.max(step.trigger),
        })
    }
}
