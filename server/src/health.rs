//! `--check-ready` and `--check-alive`: asks the server that runs with the same configuration for its health. The
//! server decides whether it is ready, and tells that without a login.

use crate::backends::Backends;
use crate::config_file;
use crate::container;
use crate::invocation::{Invocation, Question, Sources};
use crate::listeners::Bind;
use crate::secrets;
use crate::sentinel;
use anyhow::{Context as _, Result, anyhow, bail};
use dovetail_backends::tls::encrypt_to_itself;
use dovetail_config::Config;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// How long to wait for a server that accepts the connection and says nothing. Supervisors have their own limits,
/// which are usually shorter.
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum number of bytes of the reply that are read.
const REPLY_BYTES_MAX: u64 = 1 << 16;

/// Runs a health check against the running server that has the command line `server` and `backends`.
pub(crate) fn check(question: Question, server: Invocation, backends: &Backends) -> Result<()> {
    let mut server = match server {
        Invocation::Server(sources) if sources == Sources::default() => {
            container::find_server().unwrap_or(Invocation::Server(sources))
        }
        other => other,
    };
    if let Invocation::Server(sources) | Invocation::Sentinel(sources) = &mut server {
        secrets::add_from_environment(sources);
    }

    let config = match &server {
        Invocation::Server(sources) => config_file::load(sources, backends)?.config,
        Invocation::Sentinel(sources) => sentinel::load(sources, backends)?.0.config,
        _ => bail!("there is no server to ask"),
    };
    let reply = ask(&config)?;

    // Any reply, even an error, shows that the server is alive.
    if question == Question::IsReady && reply != "+ready" {
        bail!("not ready: {}", reply.trim_start_matches(['+', '-']));
    }
    Ok(())
}

/// Asks the server over TCP, or else over TLS, or else over its unix socket.
fn ask(config: &Config) -> Result<String> {
    let unix = &config.network.unixsocket;
    let port = config.network.port;
    let tls_port = config.tls.tls_port;
    if port == 0 && tls_port == 0 && !unix.is_empty() {
        let path = unix.to_text();
        let socket = UnixStream::connect(&path).with_context(|| path.clone())?;
        socket.set_read_timeout(Some(PATIENCE))?;
        return probe(socket);
    }
    let socket = connect(config, if port == 0 { tls_port } else { port })?;
    socket.set_read_timeout(Some(PATIENCE))?;
    if port != 0 {
        return probe(socket);
    }
    let encrypted = encrypt_to_itself(&config.tls, socket).map_err(|why| anyhow!(why))?;
    probe(encrypted)
}

/// Connects to an address on which the server listens.
fn connect(config: &Config, port: u16) -> Result<TcpStream> {
    let mut failures = Vec::new();
    let mut addresses = Vec::new();
    for word in &config.network.bind.0 {
        match Bind::parse(&word.to_text()).resolve(port) {
            Ok(address) => addresses.push(from_this_machine(address)),
            Err(why) => failures.push(format!("{word}: {why}")),
        }
    }

    // Try loopback first: there, protected mode does not apply, and a full server has reserved connections.
    addresses.sort_by_key(|address| !address.ip().is_loopback());
    for address in addresses {
        match TcpStream::connect_timeout(&address, PATIENCE) {
            Ok(socket) => return Ok(socket),
            Err(error) => failures.push(format!("{address}: {error}")),
        }
    }

    if failures.is_empty() {
        bail!("there is no address to connect to, because bind is empty");
    }
    bail!(failures.join("; "))
}

/// Replaces a wildcard listening address, such as `0.0.0.0`, by the loopback address, so that one can connect to it.
fn from_this_machine(mut address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        address.set_ip(match address {
            SocketAddr::V4(_) => IpAddr::V4(Ipv4Addr::LOCALHOST),
            SocketAddr::V6(_) => IpAddr::V6(Ipv6Addr::LOCALHOST),
        });
    }
    address
}

/// Sends `HELLO READY`, and returns the line of the reply.
fn probe(mut socket: impl Read + Write) -> Result<String> {
    socket.write_all(b"HELLO READY\r\n")?;

    let mut reply = String::new();
    let mut reader = BufReader::new(socket.take(REPLY_BYTES_MAX));
    if reader.read_line(&mut reply).context("no reply")? == 0 {
        bail!("the server has closed the connection");
    }
    Ok(reply.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_on_all_addresses_is_asked_on_this_machine() {
        let address = |text: &str| text.parse::<SocketAddr>().unwrap();
        for (listens, asked) in [
            ("0.0.0.0:1", "127.0.0.1:1"),
            ("[::]:1", "[::1]:1"),
            ("10.0.0.7:1", "10.0.0.7:1"),
        ] {
            assert_eq!(from_this_machine(address(listens)), address(asked));
        }
    }
}
