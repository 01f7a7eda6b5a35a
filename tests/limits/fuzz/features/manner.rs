//! The ways in which a client can send a request: with either protocol, with tracking, and inside a transaction or a script.

use anyhow::{Result, ensure};
use dovetail_tests::value::write_request;
use dovetail_tests::{Client, Server, Value};
use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use std::fmt;

const TRACKING_MODES: [&str; 7] = [
    "OFF",
    "OFF",
    "ON",
    "ON NOLOOP",
    "ON OPTIN",
    "ON OPTOUT",
    "ON BCAST",
];

/// What a request is sent in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wrapper {
    Alone,
    Transaction,
    Script,
}

/// How one request is sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct Manner {
    protocol: &'static str,
    /// The arguments of CLIENT TRACKING.
    tracking: &'static str,
    pub(super) wrapper: Wrapper,
}

impl Manner {
    /// A client with a cache. With NOLOOP, the server tracks the keys of its writes too.
    pub(super) const CACHING: Self = Self {
        protocol: "3",
        tracking: "ON NOLOOP",
        wrapper: Wrapper::Alone,
    };

    pub(super) fn random(rng: &mut SmallRng) -> Self {
        let wrapper = match rng.random_range(0..4) {
            0 => Wrapper::Transaction,
            1 => Wrapper::Script,
            _ => Wrapper::Alone,
        };
        if rng.random_bool(0.5) {
            return Self {
                wrapper,
                ..Self::CACHING
            };
        }
        Self {
            protocol: if rng.random_bool(0.3) { "3" } else { "2" },
            tracking: TRACKING_MODES.choose(rng).expect("the list has entries"),
            wrapper,
        }
    }

    pub(super) fn has_resp3_and_tracking(self) -> bool {
        self.protocol == "3" && self.tracking != "OFF"
    }

    /// Sends `request`, and returns its error if it fails. Afterwards, the connection is like a new one.
    pub(super) fn send(self, client: &mut Client, request: &[Vec<u8>]) -> Result<Option<String>> {
        // A request can have any number of replies, so a marker shows where they end.
        let mut bytes = self.encode(request);
        bytes.extend_from_slice(b"RESET\r\nECHO end-of-replies\r\n");
        client.send_raw(&bytes)?;
        for reply in client.read_many(2)? {
            ensure!(!reply.is_error(), "HELLO or CLIENT TRACKING: {reply}");
        }

        let mut error = None;
        loop {
            let reply = client.read()?;
            if reply == Value::bulk("end-of-replies") {
                return Ok(error);
            }
            // EXEC and commands such as TS.MADD have their errors inside an array.
            let first = reply.elements().first().unwrap_or(&reply);
            if first.is_error() && error.is_none() {
                error = Some(first.text());
            }
        }
    }

    /// Sends `request` on a new connection, and checks only that the server still answers others.
    pub(super) fn send_and_close(self, server: &Server, request: &[Vec<u8>]) -> Result<()> {
        let mut client = server.client()?;
        client.send_raw(&self.encode(request))?;
        // The server may have closed the connection already.
        client.finish_sending().unwrap_or_default();
        client.read_to_close()?;
        server.client()?.expect("PING", "+PONG\r\n")
    }

    fn encode(self, request: &[Vec<u8>]) -> Vec<u8> {
        let Self {
            protocol,
            tracking,
            wrapper,
        } = self;
        let mut bytes = format!("HELLO {protocol}\r\nCLIENT TRACKING {tracking}\r\n").into_bytes();
        match wrapper {
            Wrapper::Alone => write_request(request, &mut bytes),
            Wrapper::Transaction => {
                write_request(&["MULTI"], &mut bytes);
                write_request(request, &mut bytes);
                write_request(&["EXEC"], &mut bytes);
            }
            Wrapper::Script => {
                let script = format!("redis.setresp({protocol}) return redis.pcall(unpack(ARGV))");
                let eval = ["EVAL", &script, "0"].map(Vec::from);
                write_request(&[&eval[..], request].concat(), &mut bytes);
            }
        }
        bytes
    }
}

impl fmt::Display for Manner {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "RESP{}, tracking {}, {:?}",
            self.protocol, self.tracking, self.wrapper
        )
    }
}
