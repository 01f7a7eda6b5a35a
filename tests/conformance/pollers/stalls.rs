//! Fails a case as soon as the kernel proves that the poller has stalled, long before the case would give up.
//!
//! A poller has stalled if the same work stays due through many of its waits, without an event for it. A slow machine
//! makes fewer waits in the same time, so it cannot cause this failure.

use crate::rules::POLLER;
use dovetail_backends::poller::due::Due;
use dovetail_base::ConnId;
use std::time::{Duration, Instant};

/// Asking the kernel takes a scan of all sockets, so this many waits lie between two checks.
const WAITS_PER_CHECK: u64 = 50;
/// Far more waits than a round over all connections of any case takes.
const WAITS_MAX: u64 = 500;
/// The waits must also span this time. A poller may spin while a thread of the kernel does its work.
const SPAN_MIN: Duration = Duration::from_secs(2);

/// Work that every check has found due since a certain wait.
#[derive(Debug)]
struct Suspect {
    work: Due,
    first_wait: u64,
    since: Instant,
}

/// Compares the events of a poller with the work that is due.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    waits: u64,
    suspects: Vec<Suspect>,
}

impl Stalls {
    /// Notes an event of a connection, or with `None` one of a listener or of the waker.
    pub(crate) fn on_event(&mut self, conn: Option<ConnId>) {
        self.suspects
            .retain(|suspect| conn_of(suspect.work) != conn);
    }

    /// Notes the end of an iteration. `due` asks the kernel.
    ///
    /// # Panics
    /// If the poller has stalled.
    pub(crate) fn on_iteration(&mut self, due: impl FnOnce() -> Vec<Due>) {
        self.waits += 1;
        if !self.waits.is_multiple_of(WAITS_PER_CHECK) {
            return;
        }

        let due = due();
        self.suspects.retain(|suspect| due.contains(&suspect.work));
        for work in due {
            match self.suspects.iter().find(|suspect| suspect.work == work) {
                Some(suspect) => suspect.check(self.waits),
                None => self.suspects.push(Suspect {
                    work,
                    first_wait: self.waits,
                    since: Instant::now(),
                }),
            }
        }
    }
}

impl Suspect {
    fn check(&self, waits: u64) {
        let missed = waits - self.first_wait;
        if missed < WAITS_MAX || self.since.elapsed() < SPAN_MIN {
            return;
        }

        let rule = |number| format!("rule {number} of `Poller`: {}", POLLER.rule(number));
        let (evidence, broken) = match self.work {
            Due::Receive(_) => ("the kernel holds input of a connection", rule(2)),
            Due::Send(_) => ("the kernel has room for unsent replies", rule(9)),
            Due::Accept(_) => ("a client waits at a listener", promise("Poller::listen")),
            Due::Connect(_) => ("a connect has ended", promise("Poller::connect")),
            Due::Wake => ("the waker was woken", promise("Wake::wake")),
        };
        // The summary of a failure is its first line.
        let broken = broken.replace("\n    ", " ");
        panic!(
            "the poller has stalled: {evidence}, but {missed} waits have brought no event for it. That breaks {broken}\n\
             If a `ReadySource` does not repeat its events, it must say so in `TRIGGER`."
        );
    }
}

fn promise(method: &str) -> String {
    format!("the promise of `{method}`.")
}

const fn conn_of(work: Due) -> Option<ConnId> {
    match work {
        Due::Connect(conn) | Due::Receive(conn) | Due::Send(conn) => Some(conn),
        Due::Accept(_) | Due::Wake => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pollers::cases::{listeners, scheduling, streams};
    use crate::pollers::environment::KernelSockets;
    use dovetail_backends::poller::readiness::{Readiness, ReadySource, Trigger};
    use dovetail_backends::sys::poll::{self, Entry};
    use dovetail_backends::sys::ready::{Interest, Ready};
    use dovetail_base::Micros;
    use dovetail_seam::poller::{OpenOptions, SystemError};
    use std::os::fd::{AsRawFd as _, BorrowedFd};
    use std::thread;

    /// A one-shot source on poll(2). It is broken unless it admits that.
    struct Forgetful<const ADMITS_IT: bool>(Vec<(u64, Entry)>);

    impl<const ADMITS_IT: bool> ReadySource for Forgetful<ADMITS_IT> {
        const NAME: &'static str = "forgetful";
        const TRIGGER: Trigger = if ADMITS_IT {
            Trigger::OneShot
        } else {
            Trigger::Level
        };

        fn open(_options: OpenOptions) -> Result<Self, SystemError> {
            Ok(Self(Vec::new()))
        }

        fn change(
            &mut self,
            fd: BorrowedFd<'_>,
            token: u64,
            _was: Interest,
            wanted: Interest,
        ) -> Result<(), SystemError> {
            self.0.retain(|&(armed, _)| armed != token);
            if wanted != Interest::NONE {
                self.0.push((token, Entry::new(fd.as_raw_fd(), wanted)));
            }
            Ok(())
        }

        fn wait(
            &mut self,
            timeout: Option<Micros>,
            ready: &mut Vec<Ready>,
        ) -> Result<(), SystemError> {
            let (tokens, mut entries): (Vec<_>, Vec<_>) = self.0.drain(..).unzip();
            let waited = poll::wait(&mut entries, timeout);
            for (token, entry) in tokens.into_iter().zip(entries) {
                match entry.readiness() {
                    Interest::NONE => self.0.push((token, entry)),
                    can => ready.push(Ready { token, can }),
                }
            }
            waited.map(drop)
        }
    }

    /// Cases that need more than one event of a descriptor, each with what a stall in it breaks.
    fn cases<const ADMITS_IT: bool>() -> [(fn(), &'static str); 4] {
        type Sockets<const ADMITS_IT: bool> = KernelSockets<Readiness<Forgetful<ADMITS_IT>>>;
        [
            (
                streams::a_burst_arrives_in_order::<Sockets<ADMITS_IT>>,
                "rule 2 of `Poller`: *Streams.*",
            ),
            (
                streams::a_large_reply_waits_until_the_peer_reads::<Sockets<ADMITS_IT>>,
                "rule 9 of `Poller`: *Catching up.*",
            ),
            (
                scheduling::a_listener_accepts_one_share_in_an_iteration::<Sockets<ADMITS_IT>>,
                "the promise of `Poller::listen`",
            ),
            (
                listeners::several_wakes_are_merged_and_a_later_wake_gives_a_new_event::<
                    Sockets<ADMITS_IT>,
                >,
                "the promise of `Wake::wake`",
            ),
        ]
    }

    #[test]
    fn a_source_that_stalls_fails_with_the_rule_that_it_breaks() {
        let start = |(case, broken)| (thread::spawn(move || POLLER.check(&[], case)), broken);
        for (running, broken) in cases::<false>().map(start) {
            let failure: Box<String> = running.join().unwrap_err().downcast().unwrap();
            assert!(failure.starts_with("the poller has stalled"), "{failure}");
            assert!(failure.contains(broken), "{failure}");
        }
    }

    #[test]
    fn the_same_source_passes_once_it_is_declared_as_one_shot() {
        for (case, _) in cases::<true>() {
            POLLER.check(&[], case);
        }
    }

    /// Watches a connection that has had input for a long time, but not for many waits.
    fn after_a_long_pause(conn: ConnId) -> Stalls {
        let suspect = Suspect {
            work: Due::Receive(conn),
            first_wait: 0,
            since: Instant::now() - SPAN_MIN,
        };
        Stalls {
            waits: 0,
            suspects: vec![suspect],
        }
    }

    #[test]
    fn only_waits_without_an_event_of_the_connection_prove_a_stall() {
        let (conn, other) = (ConnId::from_bits(1), ConnId::from_bits(2));
        let stalls_in = |waits, served| {
            std::panic::catch_unwind(|| {
                let mut stalls = after_a_long_pause(conn);
                for _ in 0..waits {
                    stalls.on_event(Some(served));
                    stalls.on_iteration(|| vec![Due::Receive(conn)]);
                }
            })
            .is_err()
        };

        assert!(!stalls_in(WAITS_MAX - 1, other));
        assert!(stalls_in(WAITS_MAX, other));
        assert!(!stalls_in(WAITS_MAX, conn));
    }
}
