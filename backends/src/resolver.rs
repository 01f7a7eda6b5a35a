//! Looks up host names in threads, because the system may take seconds to answer.
//!
//! Shape: a table of names, shared with the threads. Each lookup has its own thread, so that a slow
//! name server delays only one name. Each answer wakes the event loop.
//! Invariants: no call here blocks. An answer stays until it was read once, and then for one second
//! only, so that a changed address is noticed soon.

use crate::sys::alloc::Account;
use crate::sys::clock;
use crate::sys::cpus::{self, Part};
use dovetail_base::Micros;
use dovetail_seam::poller::Wake;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// How long an answer stays valid after it was read.
const READ_ANSWER_TTL: Micros = Micros::from_secs(1);
/// How long an unread answer is kept.
const UNREAD_ANSWER_TTL: Micros = Micros::from_secs(60);
/// The maximum number of lookups at the same time. Other names wait until the caller asks again.
const LOOKUPS_MAX: usize = 16;

/// The result of a host name lookup, which may still be pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The host name has this address.
    Address(IpAddr),
    /// No name server knows the host name.
    Unknown,
    /// The lookup has not finished; the event loop is woken when it has.
    Pending,
}

#[derive(Clone, Copy, Debug)]
enum Row {
    Pending,
    Answered {
        address: Option<IpAddr>,
        at: Micros,
        is_read: bool,
    },
}

impl Row {
    fn is_expired(&self, now: Micros) -> bool {
        match self {
            Self::Pending => false,
            Self::Answered { at, is_read, .. } => {
                now.minus(*at)
                    > if *is_read {
                        READ_ANSWER_TTL
                    } else {
                        UNREAD_ANSWER_TTL
                    }
            }
        }
    }
}

type Rows = Mutex<BTreeMap<String, Row>>;

/// Looks up the addresses of hosts.
pub struct Resolver {
    rows: Arc<Rows>,
    wake: Arc<dyn Wake>,
    resolve: fn(&str) -> Option<IpAddr>,
}

impl fmt::Debug for Resolver {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows = lock(&self.rows);
        out.debug_struct("Resolver")
            .field("rows", &rows)
            .finish_non_exhaustive()
    }
}

impl Resolver {
    /// A resolver that wakes the event loop with `wake`.
    #[must_use]
    pub fn new(wake: Arc<dyn Wake>) -> Self {
        let rows = Arc::default();
        let resolve = resolve_with_system;
        Self {
            rows,
            wake,
            resolve,
        }
    }

    /// Returns the address of `name`, as far as it is known. Starts a lookup if the name is new or
    /// its answer has expired.
    pub fn look_up(&mut self, name: &str) -> Answer {
        let now = clock::monotonic();
        let mut rows = lock(&self.rows);
        rows.retain(|_, row| !row.is_expired(now));
        match rows.get_mut(name) {
            Some(Row::Pending) => return Answer::Pending,
            Some(Row::Answered {
                address, is_read, ..
            }) => {
                *is_read = true;
                return address.map_or(Answer::Unknown, Answer::Address);
            }
            None => {}
        }
        let running = rows.values().filter(|row| matches!(row, Row::Pending));
        if running.count() < LOOKUPS_MAX {
            rows.insert(name.to_owned(), Row::Pending);
            drop(rows);
            self.start(name.to_owned());
        }
        Answer::Pending
    }

    fn start(&self, name: String) {
        let (rows, wake, resolve) = (Arc::clone(&self.rows), Arc::clone(&self.wake), self.resolve);
        let (account, failed_name) = (Account::current(), name.clone());
        let started = std::thread::Builder::new()
            .name("resolver".to_owned())
            .spawn(move || {
                let _entered = account.enter();
                cpus::enter(Part::Background);
                let address = resolve(&name);
                answer(&rows, name, address);
                wake.wake();
            });
        if started.is_err() {
            answer(&self.rows, failed_name, None);
        }
    }
}

fn answer(rows: &Rows, name: String, address: Option<IpAddr>) {
    let row = Row::Answered {
        address,
        at: clock::monotonic(),
        is_read: false,
    };
    lock(rows).insert(name, row);
}

fn resolve_with_system(name: &str) -> Option<IpAddr> {
    let found = (name, 0).to_socket_addrs().ok()?;
    // Prefer IPv4: servers listen on IPv6 only where an operator has configured it.
    let addresses: Vec<IpAddr> = found.map(|found| found.ip()).collect();
    let first = addresses.iter().find(|address| address.is_ipv4());
    first.or(addresses.first()).copied()
}

/// Locks the table. A panicked thread cannot have left a row half written, so poisoning is ignored.
fn lock(rows: &Rows) -> MutexGuard<'_, BTreeMap<String, Row>> {
    rows.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::time::Duration;

    struct TestWaker(Mutex<Sender<()>>);

    impl Wake for TestWaker {
        fn wake(&self) {
            self.0.lock().unwrap().send(()).unwrap();
        }
    }

    fn resolver(resolve: fn(&str) -> Option<IpAddr>) -> (Resolver, Receiver<()>) {
        let (sender, woken) = channel();
        let mut resolver = Resolver::new(Arc::new(TestWaker(Mutex::new(sender))));
        resolver.resolve = resolve;
        (resolver, woken)
    }

    fn wait(woken: &Receiver<()>) {
        woken.recv_timeout(Duration::from_secs(20)).unwrap();
    }

    #[test]
    fn answer_wakes_the_loop_and_is_returned_by_the_next_call() {
        let (mut resolver, woken) =
            resolver(|name| (name == "here").then_some([10, 0, 0, 1].into()));
        assert_eq!(resolver.look_up("here"), Answer::Pending);
        wait(&woken);
        let address = Answer::Address([10, 0, 0, 1].into());
        assert_eq!(resolver.look_up("here"), address);
        assert_eq!(resolver.look_up("nowhere"), Answer::Pending);
        wait(&woken);
        assert_eq!(resolver.look_up("nowhere"), Answer::Unknown);
    }

    #[test]
    fn answer_that_was_read_expires_sooner_than_an_unread_one() {
        let answered = |is_read| Row::Answered {
            address: None,
            at: Micros::from_secs(10),
            is_read,
        };
        assert!(!answered(true).is_expired(Micros::from_secs(11)));
        assert!(answered(true).is_expired(Micros::from_secs(12)));
        assert!(!answered(false).is_expired(Micros::from_secs(12)));
        assert!(answered(false).is_expired(Micros::from_secs(71)));
    }

    #[test]
    fn system_resolves_localhost_but_not_a_reserved_name() {
        assert!(resolve_with_system("localhost").is_some_and(|address| address.is_loopback()));
        assert_eq!(resolve_with_system("no.such.host.invalid"), None);
    }
}
