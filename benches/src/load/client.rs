//! The test kit's blocking client, with the commands that the benchmarks need: INFO, CONFIG SET, and filling a server.
//!
//! In a cluster, a request goes to the node of its key, and one without a key goes to all nodes.

use std::collections::VecDeque;
use std::net::SocketAddr;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::value::request;

use super::configured::Configured;
use super::endpoint::Endpoint;
use super::replies::{ReplyCounts, Scanner};
use super::request::Request;
use super::router::Router;
use super::sizes::ValueSizes;
use crate::compare::interrupt;

/// When it fills a server, the client sends this many bytes of requests before it reads the replies. The replies
/// must fit into the socket buffers meanwhile.
const CHUNK_BYTES: usize = 32 * 1024;

/// The command that writes one key of a dataset of strings.
pub(crate) const SET: &str = "SET key:__key__ __data__";

/// Lines of the form `name:value`, as `INFO` and the files of `/proc` have them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields(pub(crate) String);

impl Fields {
    pub(crate) fn field<'a>(&'a self, name: &str) -> Option<&'a str> {
        let value = |line: &'a str| line.strip_prefix(name)?.strip_prefix(':');
        self.0.lines().find_map(value).map(str::trim)
    }

    /// The number at the start of the value of field `name`. Fails if there is none.
    pub(crate) fn integer(&self, name: &str) -> Result<u64> {
        let value = self.field(name);
        let number = value.and_then(|value| value.split(' ').next()?.parse().ok());
        number.with_context(|| format!("the field {name} is not reported"))
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    /// One connection to each node.
    nodes: Vec<dovetail_testkit::Client>,
    router: Option<Router>,
    /// In a cluster, the node of each request that is not answered yet; `None` for all nodes.
    awaited: VecDeque<Option<usize>>,
    scanner: Scanner,
    configured: Configured,
}

impl Client {
    pub(crate) fn connect(endpoint: impl Into<Endpoint>) -> Result<Self> {
        let endpoint = endpoint.into();
        let nodes = endpoint.nodes.iter().map(|node| endpoint.connect(node));
        Ok(Self {
            nodes: nodes.collect::<Result<_>>()?,
            router: Router::of(&endpoint)?,
            awaited: VecDeque::new(),
            scanner: Scanner::default(),
            configured: endpoint.configured,
        })
    }

    /// Sends one command and reads its reply, which may be an error.
    pub(crate) fn ask(&mut self, args: &[&str]) -> Result<Value> {
        self.configured.note(args);
        self.send_requests(&request(args))?;
        self.answer()
    }

    /// Sends one command, and fails if the reply is an error.
    pub(crate) fn call(&mut self, args: &[&str]) -> Result<Value> {
        match self.ask(args)? {
            reply if reply.is_error() => bail!("{}: {}", args.join(" "), reply.text()),
            reply => Ok(reply),
        }
    }

    /// Sends one command, and fails unless the reply is a number.
    pub(crate) fn call_for_number(&mut self, args: &[&str]) -> Result<u64> {
        match self.call(args)? {
            Value::Integer(number) => Ok(u64::try_from(number)?),
            other => bail!("{}: unexpected reply {other:?}", args.join(" ")),
        }
    }

    /// Changes a directive with CONFIG SET.
    pub(crate) fn configure(&mut self, directive: &str, value: &str) -> Result<()> {
        self.call(&["CONFIG", "SET", directive, value]).map(drop)
    }

    /// A section of `INFO`. Fails for a cluster, in which one node does not speak for all.
    pub(crate) fn info(&mut self, section: &str) -> Result<Fields> {
        ensure!(
            self.nodes.len() == 1,
            "this benchmark cannot measure a cluster"
        );
        Ok(self.info_of_each(section)?.remove(0))
    }

    /// A section of `INFO` from each node.
    pub(crate) fn info_of_each(&mut self, section: &str) -> Result<Vec<Fields>> {
        let ask = |node: &mut dovetail_testkit::Client| match node.call(&["INFO", section])? {
            reply if reply.is_error() => bail!("INFO {section}: {}", reply.text()),
            reply => Ok(Fields(reply.text())),
        };
        self.nodes.iter_mut().map(ask).collect()
    }

    /// The sum of `used_memory` in the INFO of all nodes; `None` if the server does not report it.
    pub(crate) fn used_memory(&mut self) -> Result<Option<u64>> {
        let all = self.info_of_each("memory")?;
        Ok(all
            .iter()
            .map(|info| info.integer("used_memory").ok())
            .sum())
    }

    /// The server's own version from `INFO`, in preference to the Redis version that compatible servers also report.
    pub(crate) fn product_version(&mut self) -> String {
        let info = self.info_of_each("server").map(|mut all| all.remove(0));
        let info = info.unwrap_or_default();
        for product in ["dovetail", "kvrocks", "valkey", "redis"] {
            if let Some(version) = info.field(&format!("{product}_version")) {
                return format!("{product} {version}");
            }
        }
        "none".to_owned()
    }

    /// Fails unless the server has exactly this many keys.
    pub(crate) fn ensure_keys(&mut self, expected: u32) -> Result<()> {
        let keys = self.call_for_number(&["DBSIZE"])?;
        ensure!(
            keys == u64::from(expected),
            "the server has {keys} keys instead of {expected}"
        );
        Ok(())
    }

    /// Makes the server a replica of the server at `primary`. Does not wait for the resync.
    pub(crate) fn follow(&mut self, primary: SocketAddr) -> Result<()> {
        let host = primary.ip().to_string();
        let port = primary.port().to_string();
        self.call(&["REPLICAOF", &host, &port]).map(drop)
    }

    /// Whether the server is a replica whose link to its primary is up.
    pub(crate) fn has_primary(&mut self) -> Result<bool> {
        Ok(self.info("replication")?.field("master_link_status") == Some("up"))
    }

    /// Sends encoded requests, and does not wait for their replies.
    pub(crate) fn send_requests(&mut self, requests: &[u8]) -> Result<()> {
        let Some(router) = &mut self.router else {
            return self.nodes[0].send_raw(requests);
        };
        let mut outputs = vec![Vec::new(); self.nodes.len()];
        router.split(requests, |node, request| {
            self.awaited.push_back(node);
            let chosen = node.map_or(0..outputs.len(), |node| node..node + 1);
            for output in &mut outputs[chosen] {
                output.extend_from_slice(request);
            }
        })?;
        let mut pairs = self.nodes.iter_mut().zip(&outputs);
        pairs.try_for_each(|(node, output)| node.send_raw(output))
    }

    /// The keys that FLUSHALL would delete.
    pub(crate) fn keys_in_all_databases(&mut self) -> Result<u64> {
        let count = |line: &str| {
            line.split_once(":keys=")?
                .1
                .split(',')
                .next()?
                .parse::<u64>()
                .ok()
        };
        let listed: u64 = self.info("keyspace")?.0.lines().filter_map(count).sum();
        // A proxy may not pass INFO on.
        Ok(listed.max(self.call_for_number(&["DBSIZE"])?))
    }

    /// Reads the next reply. If all nodes of a cluster answer, it is an error of any, the sum of their numbers, or the
    /// reply of the first.
    pub(crate) fn answer(&mut self) -> Result<Value> {
        if let Some(node) = self.awaited.pop_front().unwrap_or(Some(0)) {
            return self.nodes[node].read();
        }
        let mut merged = self.nodes[0].read()?;
        for node in &mut self.nodes[1..] {
            match (&mut merged, node.read()?) {
                (Value::Integer(sum), Value::Integer(number)) => *sum += number,
                (_, reply) if reply.is_error() => merged = reply,
                _ => {}
            }
        }
        Ok(merged)
    }

    /// Reads and counts the next `replies` replies, without decoding them.
    pub(crate) fn count_replies(&mut self, replies: u64, counts: &mut ReplyCounts) -> Result<()> {
        let mut missing = replies;
        while missing > 0 {
            let came = if self.router.is_some() {
                let reply = self.answer()?.encode();
                self.scanner.feed(&reply, counts)?
            } else {
                self.scanner.feed(self.nodes[0].read_raw()?, counts)?
            };
            missing = missing.saturating_sub(came);
        }
        Ok(())
    }

    /// Sends a command with placeholders `times` times, with `__key__` counting up from 0.
    pub(crate) fn repeat_command(
        &mut self,
        times: u32,
        command: &str,
        sizes: impl Into<ValueSizes>,
    ) -> Result<()> {
        let request = Request::parse(command, sizes)?;
        self.configured.note(command.split_whitespace());
        self.send_each(times, |number, out| request.write_numbered(number, out))
    }

    /// Sends `times` requests; `write` encodes each from its number. Fails if the server replies with an error.
    pub(crate) fn send_each(
        &mut self,
        times: u32,
        mut write: impl FnMut(u32, &mut Vec<u8>),
    ) -> Result<()> {
        self.send_groups(times, |number, out| {
            write(number, out);
            1
        })
    }

    /// Like [`Self::send_each`], but `write` encodes any number of requests, and returns how many.
    pub(crate) fn send_groups(
        &mut self,
        times: u32,
        mut write: impl FnMut(u32, &mut Vec<u8>) -> u64,
    ) -> Result<()> {
        let mut counts = ReplyCounts::default();
        let mut chunk = Vec::with_capacity(2 * CHUNK_BYTES);
        let mut next = 0;
        let mut in_flight = 0;

        loop {
            // The next chunk is encoded while the server works on the previous one.
            chunk.clear();
            let mut requests = 0;
            while next < times && chunk.len() < CHUNK_BYTES {
                requests += write(next, &mut chunk);
                next += 1;
            }

            self.count_replies(in_flight, &mut counts)?;
            counts.ensure_accepted()?;
            if requests == 0 {
                return Ok(());
            }
            interrupt::ensure_none()?;
            self.send_requests(&chunk)?;
            in_flight = requests;
        }
    }

    /// Asks for a snapshot as `redis-cli --rdb` does, and discards it. The server must send it without a file.
    pub(crate) fn discard_snapshot(mut self) -> Result<()> {
        self.call(&["REPLCONF", "capa", "eof"])?;
        self.call(&["REPLCONF", "rdb-only", "1"])?;
        self.send_requests(b"SYNC\r\n")?;

        // The primary sends line feeds until the snapshot begins with the line `$EOF:MARK`. It ends with the same mark.
        let mut tail = Vec::new();
        let mark = loop {
            tail.extend_from_slice(self.nodes[0].read_raw()?);
            let start = tail.trim_ascii_start();
            if let Some(end) = start.iter().position(|&byte| byte == b'\r') {
                let mark = start[..end].strip_prefix(b"$EOF:");
                let line = start[..end].escape_ascii();
                break mark
                    .with_context(|| format!("a snapshot begins with {line}"))?
                    .to_vec();
            }
        };

        // The mark in the first line is not the end.
        tail.drain(..tail.len() - tail.trim_ascii_start().len() + b"$EOF:".len() + mark.len());
        while !tail.ends_with(&mark) {
            let bytes = self.nodes[0]
                .read_raw()
                .context("the snapshot is incomplete")?;
            tail.drain(..tail.len().saturating_sub(mark.len()));
            tail.extend_from_slice(&bytes[bytes.len().saturating_sub(mark.len())..]);
        }
        Ok(())
    }
}

/// The strings among the elements of an array reply.
pub(crate) fn texts(reply: &Value) -> Vec<String> {
    let strings = reply
        .elements()
        .iter()
        .filter(|element| element.bytes().is_some());
    strings.map(Value::text).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn fields_are_found_by_their_whole_name() {
        let fields = Fields(
            "# Memory\r\nused_memory_peak:9\r\nused_memory:7\r\nVmRSS:\t 16 kB\n".to_owned(),
        );
        assert_eq!(fields.field("used_memory"), Some("7"));
        assert_eq!(fields.integer("VmRSS").unwrap(), 16);
        assert!(fields.integer("used").is_err());
    }
}
