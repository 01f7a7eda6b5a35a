//! The counters of outside backends reach `INFO backends`.

use super::parameter_tests::start_with;
use super::*;
use crate::Server;
use dovetail_backends::disk::{Layer, Layered};
use dovetail_backends::poller::poll;
use dovetail_backends::poller::readiness::{Readiness, ReadySource};
use dovetail_backends::sys::ready::{Interest, Ready};
use dovetail_base::{ConnId, Micros};
use dovetail_seam::counters::Counters;
use dovetail_seam::disk::Disk;
use dovetail_seam::poller::OpenOptions;
use dovetail_seam::replication::{
    AckPolicy, Feed, LinkRole, LinkStatus, LinkUpdate, ReplicationLink,
};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::os::fd::BorrowedFd;
use std::task::Poll;
use std::time::Duration;

/// So many that `poller_syscalls` shows the calls of the source and those for sockets in different digits.
const CALLS_PER_WAIT: u64 = 1_000_000;

struct CountingSource {
    inner: poll::Source,
    waits: u64,
}

impl ReadySource for CountingSource {
    const NAME: &'static str = "counting";

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        poll::Source::open(options).map(|inner| Self { inner, waits: 0 })
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        self.inner.change(fd, token, was, wanted)
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        self.waits += 1;
        self.inner.wait(timeout, ready)
    }

    fn syscalls(&self) -> Option<u64> {
        Some(self.waits * CALLS_PER_WAIT)
    }

    fn report_counters(&self, counters: &mut Counters) {
        counters.total("waits", self.waits);
        counters.level("instances", 1);
    }
}

/// A backend of several seams that only reports a number.
#[derive(Debug)]
struct Reporting;

impl Layer for Reporting {
    fn for_new_handle(&self) -> Self {
        Self
    }

    fn report_counters(&self, _: &dyn Disk, counters: &mut Counters) {
        counters.total("syncs", 2);
    }
}

impl AckPolicy for Reporting {
    fn name(&self) -> &'static str {
        "reporting"
    }

    fn needs_acks(&self) -> bool {
        false
    }

    fn on_ack(&mut self, _: ConnId, _: u64) {}

    fn on_replica_gone(&mut self, _: ConnId) {}

    fn released_offset(&self) -> u64 {
        u64::MAX
    }

    fn report_counters(&self, counters: &mut Counters) {
        counters.total("acks", 3);
    }
}

impl ReplicationLink for Reporting {
    fn set_role(&mut self, _: LinkRole) {}

    fn next_update(&mut self, _: Micros) -> Option<LinkUpdate> {
        None
    }

    fn status(&self) -> LinkStatus {
        LinkStatus {
            state: "idle",
            sequence: 0,
            problem: String::new(),
        }
    }

    fn report_counters(&self, counters: &mut Counters) {
        counters.level("queue", 4);
    }
}

fn backends() -> Result<Backends, BackendError> {
    let disk = DiskEntry::new("reporting", |settings| {
        Layered::shared(Reporting, &settings.system)
    });
    Backends::default()
        .with_poller(PollerEntry::of::<Readiness<CountingSource>>())?
        .with_disk(disk)?
        .with_ack_policy(AckPolicyEntry::new("reporting", |_, _| Box::new(Reporting)))?
        .with_link(LinkEntry::new("reporting", |_| Ok(Box::new(Reporting))))
}

fn start(directives: &[(&str, &str)]) -> Server {
    start_with(backends().unwrap(), directives).unwrap()
}

struct Client(BufReader<TcpStream>);

impl Client {
    fn of(server: &Server) -> Self {
        Self(BufReader::new(
            TcpStream::connect(server.addresses()[0]).unwrap(),
        ))
    }

    /// The first line of the reply to `request`.
    fn call(&mut self, request: &str) -> String {
        let request = format!("{request}\r\n");
        self.0.get_mut().write_all(request.as_bytes()).unwrap();
        let mut line = String::new();
        self.0.read_line(&mut line).unwrap();
        line
    }

    fn info(&mut self, sections: &str) -> String {
        let header = self.call(&format!("INFO {sections}"));
        let len: usize = header[1..].trim_end().parse().unwrap();
        let mut text = vec![0; len + 2];
        self.0.read_exact(&mut text).unwrap();
        text.truncate(len);
        String::from_utf8(text).unwrap()
    }
}

fn field(info: &str, name: &str) -> u64 {
    let value = info
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect(info).parse().unwrap()
}

#[test]
fn section_names_the_backends_in_use_and_is_not_shown_by_default() {
    let server = start(&[("poller", "poll"), ("persistence-backend", "rdb")]);
    let mut client = Client::of(&server);

    let expected = "# Backends\r\n\
        backend_poller:poll\r\n\
        backend_persistence:rdb\r\n\
        backend_disk:system\r\n\
        backend_eviction:noeviction\r\n\
        backend_ack:async\r\n\
        backend_link:none\r\n\
        backend_cold:none\r\n";
    assert_eq!(client.info("backends"), expected);
    assert!(client.info("all").contains("# Backends"));
    assert!(!client.info("default").contains("# Backends"));
}

/// An eviction policy runs only under `maxmemory`, which needs the allocator of a real server.
#[test]
fn disks_ack_policies_and_links_show_their_counters() {
    let server = start(&[
        ("disk", "reporting"),
        ("replication-mode", "reporting"),
        ("replication-link", "reporting"),
    ]);
    let mut client = Client::of(&server);

    let expected = "backend_ack:reporting\r\n\
        backend_link:reporting\r\n\
        backend_cold:none\r\n\
        backend_total_disk_syncs:2\r\n\
        backend_total_ack_acks:3\r\n\
        backend_level_link_queue:4\r\n";
    let info = client.info("backends");
    assert!(info.ends_with(expected), "{info}");
}

#[test]
fn system_calls_include_those_of_the_source_and_of_the_last_request() {
    const REQUESTS: u64 = 10;
    let server = start(&[("poller", "counting")]);
    let mut client = Client::of(&server);
    for _ in 0..REQUESTS {
        client.call("PING");
    }

    let info = client.info("stats backends");
    let syscalls = field(&info, "poller_syscalls");
    let waits = field(&info, "backend_total_poller_waits");
    assert_eq!(syscalls / CALLS_PER_WAIT, waits, "{info}");
    // Two calls accept the client, and each request takes a receive and a send.
    assert!(syscalls % CALLS_PER_WAIT >= 2 + 2 * REQUESTS, "{info}");
}

#[test]
fn counters_of_io_threads_are_added_and_their_totals_outlast_them() {
    let server = start(&[
        ("poller", "counting"),
        ("io-threads", "2"),
        ("io-threads-always-active", "yes"),
    ]);
    // Enough clients that the I/O thread serves some.
    let mut clients: Vec<_> = (0..8).map(|_| Client::of(&server)).collect();

    await_poller_instances(&mut clients, 2);
    assert_eq!(
        clients[0].call("CONFIG SET io-threads-always-active no"),
        "+OK\r\n"
    );
    await_poller_instances(&mut clients, 1);
}

/// Waits until `count` instances of the poller report, and checks that none of their waits gets lost meanwhile.
fn await_poller_instances(clients: &mut [Client], count: u64) {
    for turn in 0..12_000 {
        let info = clients[turn % clients.len()].info("stats backends");
        let waits = field(&info, "poller_syscalls") / CALLS_PER_WAIT;
        assert_eq!(field(&info, "backend_total_poller_waits"), waits, "{info}");
        if field(&info, "backend_level_poller_instances") == count {
            return;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    panic!("the poller never had {count} instances");
}

#[test]
fn feed_reports_the_counters_of_its_consumer() {
    let feed = Feed::new(Arc::new(Waker::new().unwrap()), |_| Poll::Ready(Ok(())));
    let feed = feed.with_counters(|counters| counters.total("syncs", 5));

    let mut counters = Counters::default();
    feed.report_counters(&mut counters);

    let values: Vec<_> = counters.iter().map(|it| (it.name, it.value)).collect();
    assert_eq!(values, [("syncs", 5)]);
}
