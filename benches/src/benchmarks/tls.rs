//! The cost of encryption: requests, handshakes, and the memory of idle connections.
//!
//! All servers run for a whole round. redis-benchmark sends the requests; this program makes the handshakes.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Result, bail, ensure};
use dovetail_testkit::certificates::{Certificates, cryptography};
use dovetail_testkit::process::free_port;
use rustls::CipherSuite;
use rustls::client::Resumption;
use rustls::crypto::ring::kx_group;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, HandshakeKind, StreamOwned};

use super::common::{CLIENTS, CORES, PROGRAM, chosen, growth_of_each};
use super::redis_benchmark::run_redis_benchmark;
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "tls",
    title: "TLS: requests, handshakes and memory",
    text: "TLS 1.3 with the same certificate and cipher suite for all servers. A resumed handshake uses a session \
        ticket.",
    params: &[
        Parameter::text("test", "all", "tests to run")
            .one_of(|| TESTS.map(|(name, _)| name).into()),
        Parameter::integer(
            "requests",
            "50k",
            "requests of a test; ten times as many with pipelining, a fifth with 64 KiB",
        ),
        Parameter::integer("handshakes", "2k", "handshakes of a test"),
        Parameter::integer("idle", "500", "idle connections whose memory is measured")
            .within(1.0, 1e4),
        CLIENTS,
        PROGRAM,
        CORES,
    ],
    has_servers: true,
    rounds: 4,
    measure: round,
};

/// The only cipher suite, so that all servers do the same work.
const CIPHER_SUITE: &str = "TLS_AES_128_GCM_SHA256";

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

#[derive(Clone, Copy, Debug)]
enum Test {
    /// Measures the resident memory that idle connections take.
    Idle,
    /// Runs redis-benchmark with these options. The number scales the count of requests, in fifths of `requests`.
    Requests(&'static str, u32),
    /// Opens connections with this kind of handshake, and sends one PING on each.
    Handshakes(Handshake, KeyExchange),
}

/// The tests in their order. The memory test comes first, before the servers can reuse memory that earlier
/// connections have freed. Each SET comes before its GET.
#[rustfmt::skip]
const TESTS: [(&str, Test); 11] = [
    ("idle", Test::Idle),
    ("set", Test::Requests("-t set -d 16", 5)),
    ("get", Test::Requests("-t get -d 16", 5)),
    ("set-P16", Test::Requests("-t set -d 16 -P 16", 50)),
    ("get-P16", Test::Requests("-t get -d 16 -P 16", 50)),
    ("set-64KiB", Test::Requests("-t set -d 65536", 1)),
    ("get-64KiB", Test::Requests("-t get -d 65536", 1)),
    ("full-X25519", Test::Handshakes(Handshake::Full, KeyExchange::X25519)),
    ("resumed-X25519", Test::Handshakes(Handshake::Resumed, KeyExchange::X25519)),
    ("full-P384", Test::Handshakes(Handshake::Full, KeyExchange::P384)),
    ("resumed-P384", Test::Handshakes(Handshake::Resumed, KeyExchange::P384)),
];

fn round(round: &mut Round) -> Result<()> {
    let certificates = Certificates::new()?;
    let start = |trial: Trial<'_>| {
        let port = free_port()?;
        let system = trial
            .system
            .with_options(server_options(&certificates, port));
        Ok((trial.testbed.start_empty(&system)?, port))
    };
    round.measure_reusing(start, |trial, (server, port), row| {
        server.watched(|server| measure(trial, server, *port, &certificates, row))
    })
}

fn measure(
    trial: Trial<'_>,
    server: &Server,
    port: u16,
    certificates: &Certificates,
    row: &mut Row,
) -> Result<()> {
    let scenario = trial.scenario;
    let process = server.process;
    match *chosen(trial, "test", &TESTS)? {
        Test::Idle => {
            let before = process.resident_bytes()?;
            let count = scenario.u32_of("idle");
            let client = client_config(certificates, Handshake::Full, KeyExchange::X25519)?;
            let connections = (0..count).map(|_| ping(port, &client));
            let connections = connections.collect::<Result<Vec<_>>>()?;
            let each = growth_of_each(before, process.resident_bytes()?, count);
            row.lower_is_better("RSS per idle TLS connection, bytes", each);
            drop(connections);
        }
        Test::Requests(options, fifths) => {
            let requests = (u64::from(scenario.u32_of("requests")) * u64::from(fifths) / 5).max(1);
            // Few keys, so that SET has written them all before GET reads them.
            let options = format!("-p {port} -n {requests} -r 1000 {options}");
            let tls = ["--tls", "--cacert", &certificates.text("ca.crt")];
            let (_, usage) = process.usage_during(|| run_redis_benchmark(trial, &tls, &options))?;
            let cpu_us = 1e6 * usage.cpu / requests as f64;
            row.lower_is_better("server CPU time per TLS request, us", cpu_us);
        }
        Test::Handshakes(handshake, key_exchange) => {
            let client = client_config(certificates, handshake, key_exchange)?;
            let count = scenario.u32_of("handshakes");
            ping(port, &client)?;
            let connect = |_| {
                let kind = ping(port, &client)?.conn.handshake_kind();
                if (kind == Some(HandshakeKind::Resumed)) != (handshake == Handshake::Resumed) {
                    bail!("expected the handshake {handshake:?}, but it was {kind:?}");
                }
                Ok(())
            };
            let ((), usage) = process.usage_during(|| (0..count).try_for_each(connect))?;
            row.lower_is_better(
                "server CPU time per TLS handshake and PING, us",
                1e6 * usage.cpu / f64::from(count),
            );
        }
    }
    Ok(())
}

/// The options with which a server encrypts the connections of `port`.
fn server_options(certificates: &Certificates, port: u16) -> Vec<String> {
    let options = [
        ("--tls-port", port.to_string()),
        ("--tls-cert-file", certificates.text("server.crt")),
        ("--tls-key-file", certificates.text("server.key")),
        // Not `ca.crt`: OpenSSL would build a chain with it in each handshake, which is work that rustls does not do.
        ("--tls-ca-cert-file", certificates.text("server.crt")),
        ("--tls-auth-clients", "no".to_owned()),
        ("--tls-ciphersuites", CIPHER_SUITE.to_owned()),
    ];
    let args = options.map(|(name, value)| [name.to_owned(), value]);
    args.into_iter().flatten().collect()
}

fn client_config(
    certificates: &Certificates,
    handshake: Handshake,
    key_exchange: KeyExchange,
) -> Result<Arc<ClientConfig>> {
    let mut provider = cryptography();
    provider.kx_groups = vec![match key_exchange {
        KeyExchange::X25519 => kx_group::X25519,
        KeyExchange::P384 => kx_group::SECP384R1,
    }];
    provider
        .cipher_suites
        .retain(|suite| suite.suite() == CipherSuite::TLS13_AES_128_GCM_SHA256);
    let mut config = certificates.client_with(None, &[&rustls::version::TLS13], provider)?;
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
