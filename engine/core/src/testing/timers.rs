//! The timeouts of blocked clients, in the elapsed time of the test clock.
//!
//! `blocking` knows these clients as having no deadline. When a timer is due, it gets one that has passed.
//! Cost: a pass over the blocked clients in each iteration. A server under test has few.

use crate::blocking::Blocked;
use dovetail_base::{ConnId, Micros, OrderedMap};

/// The timers of one blocked client.
#[derive(Clone, Copy, Debug)]
struct Timer {
    timeout: Micros,
    /// When the command runs again even if no key has changed.
    retry: Micros,
}

/// The timers of all blocked clients.
#[derive(Debug, Default)]
pub(super) struct Timers(OrderedMap<ConnId, Timer>);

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

    /// Hands the timers that are due at `elapsed` to `blocked`, and forgets the clients that no longer wait.
    pub(super) fn fire(&mut self, elapsed: Micros, blocked: &mut Blocked) {
        self.0.retain(|&conn, timer| {
            // One jump may pass both times. The retry counts only if it would have come first.
            if timer.retry <= elapsed.min(timer.timeout) {
                timer.retry = Micros::NEVER;
                blocked.retry_at_once(conn);
            }
            if timer.timeout <= elapsed {
                blocked.time_out_at_once(conn);
                return false;
            }
            blocked.awaited_by(conn).is_some()
        });
    }

    /// The elapsed time at which the first timer is due.
    pub(super) fn next(&self) -> Micros {
        let times = self.0.values().map(|timer| timer.timeout.min(timer.retry));
        times.min().unwrap_or(Micros::NEVER)
    }
}
