//! DNS: looks up host names in threads, because the system may take seconds to answer.
//!
//! Shape: a table of names, shared with the threads. Each lookup has its own thread, so that a slow
//! name server delays only one name. Each answer wakes the event loop.
//! Invariants: no call here blocks. An answer stays until it was read once, and then for one second
//! only, so that a changed address is noticed soon.

use crate::lock;
use crate::sys::clock;
use crate::sys::cpus::spawn_background;
use dovetail_base::Micros;
use dovetail_seam::poller::Wake;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::sync::{Arc, Mutex};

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
        let Self::Answered { at, is_read, .. } = *self else {
            return false;
        };
        let ttl = if is_read {
            READ_ANSWER_TTL
        } else {
            UNREAD_ANSWER_TTL
        };
        now.minus(at) > ttl
    }
}

/// The names that are being looked up, or were looked up recently.
type Rows = Mutex<Vec<(String, Row)>>;

/// Looks up the addresses of hosts.
#[derive(Debug)]
pub struct Resolver {
    rows: Arc<Rows>,
    wake: Arc<dyn Wake>,
    resolve: fn(&str) -> Option<IpAddr>,
}

impl Resolver {
    /// A resolver that wakes the event loop with `wake`.
    #[must_use]
    pub fn new(wake: Arc<dyn Wake>) -> Self {
        Self {
            rows: Arc::default(),
            wake,
            resolve: resolve_with_system,
        }
    }

    /// Returns the address of `name`, as far as it is known. Starts a lookup if the name is new or
    /// its answer has expired.
    pub fn resolve(&mut self, name: &str) -> Answer {
        let now = clock::monotonic();
        let mut rows = lock(&self.rows);
        rows.retain(|(_, row)| !row.is_expired(now));

        match find(&mut rows, name) {
            Some(Row::Pending) => return Answer::Pending,
            Some(Row::Answered {
                address, is_read, ..
            }) => {
                *is_read = true;
                return address.map_or(Answer::Unknown, Answer::Address);
            }
            None => {}
        }

        // If too many lookups run, the caller's next call tries again.
        let running = rows.iter().filter(|(_, row)| matches!(row, Row::Pending));
        if running.count() < LOOKUPS_MAX {
            rows.push((name.to_owned(), Row::Pending));
            drop(rows);
            self.start(name.to_owned());
        }
        Answer::Pending
    }

    fn start(&self, name: String) {
        let rows = Arc::clone(&self.rows);
        let wake = Arc::clone(&self.wake);
        let resolve = self.resolve;
        let failed_name = name.clone();
        let work = move || {
            let address = resolve(&name);
            answer(&rows, &name, address);
            wake.wake();
        };
        if spawn_background("resolver", Box::new(work)).is_err() {
            answer(&self.rows, &failed_name, None);
        }
    }
}

fn find<'r>(rows: &'r mut [(String, Row)], name: &str) -> Option<&'r mut Row> {
    Some(&mut rows.iter_mut().find(|(other, _)| other == name)?.1)
}

/// Stores the result of a lookup. The row of `name` exists, because a pending row never expires.
fn answer(rows: &Rows, name: &str, address: Option<IpAddr>) {
    let at = clock::monotonic();
    let is_read = false;
    if let Some(row) = find(&mut lock(rows), name) {
        *row = Row::Answered {
            address,
            at,
            is_read,
        };
    }
}

/// Looks up `name`, and blocks until the system has answered.
#[must_use]
pub fn resolve_with_system(name: &str) -> Option<IpAddr> {
    let found = (name, 0).to_socket_addrs().ok()?;
    // Prefer IPv4: servers listen on IPv6 only where an operator has configured it.
    let addresses: Vec<IpAddr> = found.map(|found| found.ip()).collect();
    let first = addresses.iter().find(|address| address.is_ipv4());
    first.or(addresses.first()).copied()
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
        assert_eq!(resolver.resolve("here"), Answer::Pending);
        wait(&woken);
        let address = Answer::Address([10, 0, 0, 1].into());
        assert_eq!(resolver.resolve("here"), address);
        assert_eq!(resolver.resolve("nowhere"), Answer::Pending);
        wait(&woken);
        assert_eq!(resolver.resolve("nowhere"), Answer::Unknown);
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
