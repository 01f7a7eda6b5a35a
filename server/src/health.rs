//! `--check-ready` and `--check-alive`: asks the server that runs with the same configuration for its health.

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
use dovetail_resp::split_header;
use std::io::{BufRead as _, BufReader, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::time::Duration;

/// How long to wait for a server that accepts the connection and says nothing. Supervisors have their own limits,
/// which are usually shorter.
const PATIENCE: Duration = Duration::from_secs(30);
/// The maximum number of bytes of replies that are read.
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
    let answer = ask(&config)?;
    match obstacle(&answer) {
        Some(why) if question == Question::IsReady => bail!("not ready: {why}"),
        // An error reply, such as a demand for a password, also shows that the server works.
        _ => Ok(()),
    }
}

/// Why the server is not ready for clients; `None` if it is ready.
fn obstacle(answer: &Answer) -> Option<&str> {
    let refusal = answer.pong.strip_prefix('-');
    let is_unready = |text: &&str| text.starts_with("LOADING") || text.starts_with("MASTERDOWN");
    if let Some(text) = refusal.filter(is_unready) {
        return Some(text);
    }
    let has = |field: &str| answer.replication.lines().any(|line| line == field);
    if has("quorum_election:searching") {
        return Some("the members have not elected a primary");
    }

    let lacks_data = has("master_link_status:down") && has("slave_repl_offset:0");
    (lacks_data || has("master_sync_in_progress:1"))
        .then_some("the replica does not have the data of its primary yet")
}

/// The replies of the server to a health check.
#[derive(Debug)]
struct Answer {
    pong: String,
    /// The reply to INFO replication; empty if it was an error.
    replication: String,
}

/// Asks the server over TCP, or else over TLS, or else over its unix socket.
fn ask(config: &Config) -> Result<Answer> {
    let unix = &config.network.unixsocket;
    let port = config.network.port;
    let tls_port = config.tls.tls_port;
    if port == 0 && tls_port == 0 && !unix.is_empty() {
        let path = unix.to_text();
        let socket = UnixStream::connect(&path).with_context(|| path.clone())?;
        socket.set_read_timeout(Some(PATIENCE))?;
        return ping(config, socket);
    }
    let socket = connect(config, if port == 0 { tls_port } else { port })?;
    socket.set_read_timeout(Some(PATIENCE))?;
    if port != 0 {
        return ping(config, socket);
    }
    let encrypted = encrypt_to_itself(&config.tls, socket).map_err(|why| anyhow!(why))?;
    ping(config, encrypted)
}

/// Connects to the first address on which the server listens.
fn connect(config: &Config, port: u16) -> Result<TcpStream> {
    let mut failure = anyhow!("there is no address to connect to, because bind is empty");
    for word in &config.network.bind.0 {
        let tried = Bind::parse(&word.to_text())
            .resolve(port)
            .map_err(|why| anyhow!("{word}: {why}"))
            .map(from_this_machine)
            .and_then(|address| {
                TcpStream::connect_timeout(&address, PATIENCE).with_context(|| address.to_string())
            });
        match tried {
            Ok(socket) => return Ok(socket),
            Err(error) => failure = error,
        }
    }
    Err(failure)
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

/// Logs in if there is a password, and sends PING and INFO.
fn ping(config: &Config, mut socket: impl Read + Write) -> Result<Answer> {
    let password = config.security.requirepass.expose();
    let mut request = Vec::new();
    if !password.is_empty() {
        write!(request, "*2\r\n$4\r\nAUTH\r\n${}\r\n", password.len())?;
        request.extend_from_slice(password);
        request.extend_from_slice(b"\r\n");
    }
    request.extend_from_slice(b"*1\r\n$4\r\nPING\r\n");
    request.extend_from_slice(b"*2\r\n$4\r\nINFO\r\n$11\r\nreplication\r\n");
    socket.write_all(&request)?;

    let mut replies = BufReader::new(socket.take(REPLY_BYTES_MAX));
    let mut reply = String::new();
    if !password.is_empty() {
        replies.read_line(&mut reply)?;
        reply.clear();
    }
    replies.read_line(&mut reply).context("no reply")?;
    let pong = reply.trim_end().to_owned();
    if pong.is_empty() {
        bail!("the server has closed the connection");
    }

    // The reply to INFO is a bulk string. After an error there is no length, and nothing more to read.
    let mut header = String::new();
    replies.read_line(&mut header)?;
    let length = split_header(header.as_bytes(), b'$').map_or(0, |(length, _)| length);
    let mut replication = String::new();
    replies
        .take(length as u64)
        .read_to_string(&mut replication)?;
    Ok(Answer { pong, replication })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replica_without_data_is_not_ready() {
        let of = |pong: &str, replication: &str| Answer {
            pong: pong.to_owned(),
            replication: replication.to_owned(),
        };
        let down = "role:slave\r\nmaster_link_status:down\r\n";
        for (answer, is_ready) in [
            (of("+PONG", "role:master\r\nslave_repl_offset:0\r\n"), true),
            (
                of("+PONG", &format!("{down}slave_repl_offset:0\r\n")),
                false,
            ),
            (of("+PONG", &format!("{down}slave_repl_offset:7\r\n")), true),
            (of("+PONG", "master_sync_in_progress:1\r\n"), false),
            (of("+PONG", "quorum_election:searching\r\n"), false),
            (of("-MASTERDOWN Link with MASTER is down", ""), false),
            (of("-NOAUTH Authentication required.", ""), true),
        ] {
            assert_eq!(obstacle(&answer).is_none(), is_ready, "{answer:?}");
        }
    }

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
