//! The cost of a TLS connection: its handshake, and its memory while it is idle. `requests tls=yes` measures requests.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use dovetail_testkit::certificates::Certificates;
use dovetail_testkit::process::free_port;
use rustls::client::Resumption;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};

use super::common::{CORES, growth_of_each};
use crate::parameters::{Parameter, choice, parameters};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Server, tls};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "tls-handshakes",
    title: "TLS: handshakes and memory per connection",
    text: "TLS 1.3 with the same certificate and cipher suite for all servers. A resumed handshake uses a session \
        ticket.",
    examples: ["", "server=dovetail --rounds 1"],
    params: parameters![
        TEST,
        HANDSHAKES.unless(TEST, &[Test::Idle]),
        IDLE.only_with(TEST, &[Test::Idle]),
        CORES,
    ],
    rounds: 5,
    measure: round,
    is_random: false,
    ..Benchmark::DEFAULT
};

const TEST: Parameter<Test> = Parameter::new("test", "all", "tests to run");
const HANDSHAKES: Parameter<u32> = Parameter::new("handshakes", "2k", "handshakes of a test");
const IDLE: Parameter<u32> =
    Parameter::new("idle", "500", "idle connections whose memory is measured").within(1.0, 1e4);

const RSS_PER_CONNECTION: Metric =
    Metric::lower_is_better("RSS per idle TLS connection", Unit::Bytes);
const CPU: Metric =
    Metric::lower_is_better("server CPU time per TLS handshake and PING", Unit::Micros);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handshake {
    Full,
    /// Resumes a session with the ticket of an earlier connection. The first handshake is a full one.
    Resumed,
}

/// The elliptic curve for the key exchange. It decides most of the cost of a handshake.
#[derive(Clone, Copy, Debug)]
enum KeyExchange {
    /// The default of OpenSSL 3.0.
    X25519,
    /// The NIST curve that many organisations require.
    P384,
}

choice! {
    /// The resident memory of idle connections, or the cost of a kind of handshake with one PING.
    enum Test {
        Idle = "idle",
        FullX25519 = "full-X25519",
        ResumedX25519 = "resumed-X25519",
        FullP384 = "full-P384",
        ResumedP384 = "resumed-P384",
    }
}

impl Test {
    const fn handshake(self) -> Option<(Handshake, KeyExchange)> {
        match self {
            Self::Idle => None,
            Self::FullX25519 => Some((Handshake::Full, KeyExchange::X25519)),
            Self::ResumedX25519 => Some((Handshake::Resumed, KeyExchange::X25519)),
            Self::FullP384 => Some((Handshake::Full, KeyExchange::P384)),
            Self::ResumedP384 => Some((Handshake::Resumed, KeyExchange::P384)),
        }
    }
}

fn round(round: &mut Round) -> Result<()> {
    let certificates = Certificates::new()?;
    let start = |trial: Trial<'_>| {
        let port = free_port()?;
        let system = trial
            .system
            .with_options(tls::server_options(&certificates, port));
        Ok((trial.testbed.start_empty(&system)?, port))
    };
    // A server that has had connections would reuse their memory for the idle ones.
    round.measure_reusing(
        start,
        |_| false,
        |trial, (server, port), row| {
            server.watched(|server| measure(trial, server, *port, &certificates, row))
        },
    )
}

/// Measures the memory of idle TLS connections, or the CPU time of one kind of handshake.
fn measure(
    trial: Trial<'_>,
    server: &Server,
    port: u16,
    certificates: &Certificates,
    row: &mut Row,
) -> Result<()> {
    let scenario = trial.scenario;
    let process = server.process;
    match trial.get(TEST).handshake() {
        None => {
            let before = process.resident_bytes()?;
            let count = scenario.get(IDLE);
            let client = client_config(certificates, Handshake::Full, KeyExchange::X25519)?;
            let connections = (0..count).map(|_| ping(port, &client));
            let connections = connections.collect::<Result<Vec<_>>>()?;
            let each = growth_of_each(before, process.resident_bytes()?, count);
            row.put(RSS_PER_CONNECTION, each);
            drop(connections);
        }
        Some((handshake, key_exchange)) => {
            let client = client_config(certificates, handshake, key_exchange)?;
            let count = scenario.get(HANDSHAKES);
            // The first handshake is not measured. It gives the client a session to resume.
            ping(port, &client)?;

            let connect = |_| {
                let kind = ping(port, &client)?.conn.handshake_kind();
                if (kind == Some(HandshakeKind::Resumed)) != (handshake == Handshake::Resumed) {
                    bail!("expected the handshake {handshake:?}, but it was {kind:?}");
                }
                Ok(())
            };
            let ((), usage) = process.usage_during(|| (0..count).try_for_each(connect))?;
            row.put(CPU, 1e6 * usage.cpu / f64::from(count));
        }
    }
    Ok(())
}

fn client_config(
    certificates: &Certificates,
    handshake: Handshake,
    key_exchange: KeyExchange,
) -> Result<Arc<ClientConfig>> {
    let group = match key_exchange {
        KeyExchange::X25519 => kx_group::X25519,
        KeyExchange::P384 => kx_group::SECP384R1,
    };
    let mut config = tls::client_config(certificates, group)?;
    if handshake == Handshake::Full {
        config.resumption = Resumption::disabled();
    }
    Ok(Arc::new(config))
}

/// Opens an encrypted connection and waits for the reply to a PING.
fn ping(port: u16, client: &Arc<ClientConfig>) -> Result<StreamOwned<ClientConnection, TcpStream>> {
    let socket = TcpStream::connect(("127.0.0.1", port))?;
    socket.set_nodelay(true)?;
    let session = ClientConnection::new(Arc::clone(client), ServerName::try_from("127.0.0.1")?)?;
    let mut stream = StreamOwned::new(session, socket);
    stream.write_all(b"PING\r\n")?;
    let mut reply = [0; 7];
    stream.read_exact(&mut reply)?;
    let shown = reply.escape_ascii();
    ensure!(reply == *b"+PONG\r\n", "PING got the reply {shown}");
    Ok(stream)
}
