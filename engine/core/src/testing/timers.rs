//! The timers of blocked clients, on the test clock.
//!
//! `blocking` knows these clients as having no deadline. When a timer is due, it gets one that has passed.
//! Cost: a pass over the blocked clients in each iteration. A server under test has few.

use super::clock::Clock;
use crate::blocking::Blocked;
use dovetail_base::{ConnId, Micros};
use std::collections::BTreeMap;

/// The timers of one blocked client.
#[derive(Clone, Copy, Debug)]
struct Timer {
    /// The waited time at which the client times out.
    timeout: Micros,
    /// The elapsed time at which the command runs again even if no key has changed.
    retry: Micros,
}

/// The timers of all blocked clients.
#[derive(Debug, Default)]
pub(super) struct Timers(BTreeMap<ConnId, Timer>);

impl Timers {
    /// Replaces the timers of a client that has just blocked.
    pub(super) fn set_timeout(&mut self, conn: ConnId, timeout: Option<Micros>) {
        let timer = Timer {
            timeout: timeout.unwrap_or(Micros::NEVER),
            retry: Micros::NEVER,
        };
        self.0.insert(conn, timer);
    }

    pub(super) fn set_retry(&mut self, conn: ConnId, retry: Option<Micros>) {
        if let Some(timer) = self.0.get_mut(&conn) {
            timer.retry = retry.unwrap_or(Micros::NEVER);
        }
    }

    /// Hands the timers that are due to `blocked`, and forgets the clients that no longer wait.
    pub(super) fn fire(&mut self, clock: &Clock, blocked: &mut Blocked) {
        let (elapsed, waited) = (clock.elapsed(), clock.waited());
        self.0.retain(|&conn, timer| {
            // One jump may pass both times. The retry counts only if it would have come first.
            let since_timeout = waited.minus(timer.timeout);
            if timer.retry <= elapsed && elapsed.minus(timer.retry) >= since_timeout {
                timer.retry = Micros::NEVER;
                blocked.retry_at_once(conn);
            }
            if timer.timeout <= waited {
                blocked.time_out_at_once(conn);
                return false;
            }
            blocked.awaited_by(conn).is_some()
        });
    }

    /// The real time until the first timer is due.
    pub(super) fn real_wait(&self, clock: &Clock) -> Micros {
        let waits = self.0.values().map(|timer| {
            let until_timeout = timer.timeout.minus(clock.waited());
            until_timeout.min(clock.real_wait_until(timer.retry))
        });
        waits.min().unwrap_or(Micros::NEVER)
    }
}
