//! The values of `backend-parameters` reach the backends that keep them until a restart.

use super::*;
use crate::Server;
use dovetail_backends::cold::InMemory;
use dovetail_backends::poller::poll;
use dovetail_backends::poller::readiness::{Readiness, ReadySource};
use dovetail_backends::sys::ready::{Interest, Ready};
use dovetail_base::Micros;
use dovetail_config::{Source, find};
use dovetail_seam::poller::OpenOptions;
use dovetail_seam::replication::ASYNCHRONOUS;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::fd::BorrowedFd;
use std::sync::Mutex;

const LEVEL: Parameter = Parameter::integer("level", 0, 0..=9, "");
const ADDRESS: Parameter = Parameter::text("address", "nowhere", "");

/// The name of each backend that was opened, with its level.
static OPENED: Mutex<BTreeSet<(&str, u32)>> = Mutex::new(BTreeSet::new());

fn note(name: &'static str, values: ParameterValues) {
    OPENED
        .lock()
        .unwrap()
        .insert((name, values.get_integer(LEVEL)));
}

fn was_opened(name: &'static str, level: u32) -> bool {
    OPENED.lock().unwrap().contains(&(name, level))
}

struct Noting(poll::Source);

impl ReadySource for Noting {
    const NAME: &'static str = "Poller.v2";

    fn open(options: OpenOptions) -> Result<Self, SystemError> {
        note(Self::NAME, options.parameters);
        poll::Source::open(options).map(Self)
    }

    fn change(
        &mut self,
        fd: BorrowedFd<'_>,
        token: u64,
        was: Interest,
        wanted: Interest,
    ) -> Result<(), SystemError> {
        self.0.change(fd, token, was, wanted)
    }

    fn wait(&mut self, timeout: Option<Micros>, ready: &mut Vec<Ready>) -> Result<(), SystemError> {
        self.0.wait(timeout, ready)
    }
}

/// The link and the sink fail to open, which is enough to see their values.
fn backends() -> Result<Backends, BackendError> {
    let ack = AckPolicyEntry::new("ack", |copies, values| {
        note("ack", values);
        (ASYNCHRONOUS.open)(copies, values)
    });
    let store = ColdStoreEntry::new("store", |settings| {
        note("store", settings.parameters);
        Ok(Box::new(InMemory::default()))
    });
    let compressor = CompressorEntry::new("compressor", |dictionary, values| {
        note("compressor", values);
        COMPRESSORS[0].start(dictionary)
    });
    let link = LinkEntry::new("link", |settings| {
        note("link", settings.parameters);
        Err(io::Error::other(settings.texts.get(ADDRESS)))
    });
    let sink = SinkEntry::new("sink", |_, _, values| {
        note("sink", values);
        Err(io::ErrorKind::Unsupported.into())
    });
    Backends::default()
        .with_poller(PollerEntry::of::<Readiness<Noting>>().with_parameters(&[LEVEL]))?
        .with_ack_policy(ack.with_parameters(&[LEVEL]))?
        .with_cold_store(store.with_parameters(&[LEVEL]))?
        .with_compressor(compressor.with_parameters(&[LEVEL]))?
        .with_link(link.with_parameters(&[LEVEL, ADDRESS]))?
        .with_change_sink(sink.with_parameters(&[LEVEL]))
}

fn start(directives: &[(&str, &str)]) -> Result<Server, crate::Error> {
    start_with(backends().unwrap(), directives)
}

pub(super) fn start_with(
    backends: Backends,
    directives: &[(&str, &str)],
) -> Result<Server, crate::Error> {
    let mut config = backends.default_config();
    let free = TcpListener::bind("127.0.0.1:0").unwrap();
    config.network.port = free.local_addr().unwrap().port();
    drop(free);

    let quiet = [("bind", "127.0.0.1"), ("loglevel", "nothing"), ("save", "")];
    for (name, value) in quiet.iter().chain(directives) {
        let (_, row) = find(name.as_bytes()).unwrap();
        row.set(&mut config, &[value.as_bytes()], Source::FirstLine)
            .unwrap();
    }
    Server::start_with(config, backends)
}

#[test]
fn backends_get_their_values_and_a_change_needs_a_restart() {
    let server = start(&[
        ("poller", "poller.v2"),
        ("tiered-store", "store"),
        ("replication-mode", "ack"),
        (
            "backend-parameters",
            "level=1 poller.v2.level=2 compressor.level=3",
        ),
    ]);
    let server = server.unwrap();
    let mut client = BufReader::new(TcpStream::connect(server.addresses()[0]).unwrap());
    let mut set = |pair: &str| {
        write!(client.get_mut(), "CONFIG SET {pair}\r\n").unwrap();
        let mut reply = String::new();
        client.read_line(&mut reply).unwrap();
        reply
    };

    assert_eq!(set("value-compression compressor"), "+OK\r\n");
    for (name, level) in [
        (Noting::NAME, 2),
        ("store", 1),
        ("ack", 1),
        ("compressor", 3),
    ] {
        assert!(was_opened(name, level), "{name}: {OPENED:?}");
    }

    let refusal = set("backend-parameters 2q.kin=0.1");
    let reason = "changing Poller.v2.level to 0 needs a restart. Until then, keep Poller.v2.level=2 in the list";
    assert!(refusal.contains(reason), "{refusal}");
    let kept = "level=1 Poller.v2.level=2 compressor.level=3";
    let refusal = set(&format!("backend-parameters 'link.address=a {kept}'"));
    assert!(refusal.contains("keep link.address=nowhere"), "{refusal}");
    assert_eq!(
        set(&format!("backend-parameters '2q.kin=0.1 {kept}'")),
        "+OK\r\n"
    );
}

#[test]
fn link_gets_its_text_as_it_was_written() {
    for (settings, address) in [
        ("level=5", "nowhere"),
        ("address=007", "007"),
        ("link.address=Log.example:1/a=b", "Log.example:1/a=b"),
    ] {
        let directives = [
            ("replication-link", "link"),
            ("backend-parameters", settings),
        ];
        let error = start(&directives).unwrap_err().to_string();
        assert!(error.ends_with(&format!("link: {address}")), "{error}");
    }
}

#[test]
fn link_and_sink_get_their_values() {
    for (name, selection) in [
        ("link", ("replication-link", "link")),
        ("sink", ("cdc-url", "sink://here")),
    ] {
        let error = start(&[selection, ("backend-parameters", "level=4")]).unwrap_err();
        assert!(was_opened(name, 4), "{error}");
    }
}
