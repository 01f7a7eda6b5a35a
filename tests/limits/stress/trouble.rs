//! The troubles: a peer or a disk that does not keep up. The server may disconnect such a peer, which then comes back.

use std::time::Duration;
use std::{fs, thread};

use anyhow::{Context as _, Result};
use dovetail_tests::proxy::{Direction, ProxyConditions};
use dovetail_tests::{Address, Client};

use crate::MB;
use crate::data::{command, command_with, letters};
use crate::round::{Stop, TICK};
use crate::servers::Servers;

/// The bytes per second of a slow disk.
pub(crate) const DISK_RATE: u64 = 50 * MB;
/// The bytes per second of the link to a slow replica: 100 Mbit/s.
pub(crate) const LINK_RATE: u64 = 12_500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    None,
    Reader(Pace),
    Subscriber(Pace),
    Replica(Pace),
    SlowDisk,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    Slow,
    Frozen,
}

pub(crate) const TROUBLES: [(&str, Trouble); 8] = [
    ("no-trouble", Trouble::None),
    ("frozen-reader", Trouble::Reader(Pace::Frozen)),
    ("slow-reader", Trouble::Reader(Pace::Slow)),
    ("frozen-subscriber", Trouble::Subscriber(Pace::Frozen)),
    ("slow-subscriber", Trouble::Subscriber(Pace::Slow)),
    ("frozen-replica", Trouble::Replica(Pace::Frozen)),
    ("slow-replica", Trouble::Replica(Pace::Slow)),
    ("slow-disk", Trouble::SlowDisk),
];

impl Trouble {
    /// Causes the trouble until `stop`, and then ends it.
    pub(crate) fn run(self, servers: &Servers, stop: &Stop) -> Result<()> {
        let address = servers.primary.address();
        match self {
            Self::None => Ok(()),
            Self::Reader(pace) => lag_as_readers(&address, pace, stop),
            Self::Subscriber(pace) => lag_as_subscribers(&address, pace, stop),
            Self::Replica(pace) => {
                let conditions = ProxyConditions {
                    silent: pace == Pace::Frozen,
                    bytes_per_second: Some(LINK_RATE),
                    fault: None,
                };
                set_link(servers, conditions);
                stop.wait();
                set_link(servers, ProxyConditions::default());
                Ok(())
            }
            Self::SlowDisk => {
                let switch = servers.primary.dir().join("slow-disk");
                fs::write(&switch, "")?;
                stop.wait();
                Ok(fs::remove_file(switch)?)
            }
        }
    }
}

fn set_link(servers: &Servers, conditions: ProxyConditions) {
    for direction in [Direction::FromServer, Direction::ToServer] {
        servers.link.set(direction, conditions);
    }
}

/// One reader asks for replies that the server must copy. The other asks for the strings that some loads keep changing.
fn lag_as_readers(address: &Address, pace: Pace, stop: &Stop) -> Result<()> {
    let mut readers = [
        Laggard::new("PING", command("HGETALL doc:0").repeat(200)),
        Laggard::new(
            "PING",
            [command("GET large:0"), command("GET bitmap")].concat(),
        ),
    ];
    while !stop.is_requested() {
        for reader in &mut readers {
            reader.tick(address, pace)?;
        }
        thread::sleep(TICK);
    }
    Ok(())
}

/// There is one client for each kind of output that the server sends unasked, and a healthy publisher.
fn lag_as_subscribers(address: &Address, pace: Pace, stop: &Stop) -> Result<()> {
    let greetings = [
        "SUBSCRIBE news events",
        // Each pattern gets a copy, so this one reaches its limit soon, without much traffic to replicas.
        "PSUBSCRIBE * e* ev* eve* even* event* *s *ts",
        "HELLO 3\r\nCLIENT TRACKING ON BCAST",
        "MONITOR",
    ];
    let mut subscribers = greetings.map(|greeting| Laggard::new(greeting, command("PING")));
    let mut publisher = Client::connect(address)?;
    let event = command_with("PUBLISH events", letters(40_000, 0));

    while !stop.is_requested() {
        for subscriber in &mut subscribers {
            subscriber.tick(address, pace)?;
        }
        publisher.send_raw(&event)?;
        publisher.read().context("the publisher")?;
        thread::sleep(TICK);
    }
    Ok(())
}

/// A client that reads less than it is sent.
struct Laggard {
    /// The inline commands with which each connection begins.
    greeting: &'static str,
    /// What it sends in each tick. That is also how it notices a disconnect.
    requests: Vec<u8>,
    connection: Option<Client>,
}

impl Laggard {
    /// It reconnects if the server takes or sends nothing for this long.
    const TIMEOUT: Duration = Duration::from_secs(5);

    fn new(greeting: &'static str, requests: Vec<u8>) -> Self {
        Self {
            greeting,
            requests,
            connection: None,
        }
    }

    fn tick(&mut self, address: &Address, pace: Pace) -> Result<()> {
        let Some(client) = &mut self.connection else {
            let client = Client::connect_with_timeout(address, Self::TIMEOUT)?;
            let greeting = format!("{}\r\n", self.greeting);
            return self.connection.insert(client).send_raw(greeting.as_bytes());
        };

        let mut outcome = client.send_raw(&self.requests);
        if outcome.is_ok() && pace == Pace::Slow {
            // One read takes at most 64 KB.
            outcome = client.read_raw().map(drop);
        }
        if outcome.is_err() {
            self.connection = None;
        }
        Ok(())
    }
}
