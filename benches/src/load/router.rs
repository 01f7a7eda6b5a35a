//! Routes encoded requests to the nodes of a cluster by hash slot, and puts the replies back in order.
//!
//! The server says where a command has its key (`COMMAND GETKEYS`), once for each name and number of arguments.
//! Redirections are not followed: MOVED, ASK and CROSSSLOT are error replies like any other.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dovetail_base::hash_slot::slot_of;
use dovetail_resp::split_header;
use dovetail_testkit::Client as Connection;

use super::endpoint::Endpoint;

/// These commands change the state of a connection. The next request may go to another node, which lacks that state.
const STATEFUL: [&str; 5] = ["MULTI", "WATCH", "HELLO", "CLIENT", "SELECT"];

#[derive(Debug)]
pub(super) struct Router {
    owners: Arc<[usize]>,
    /// The connection for `COMMAND GETKEYS`.
    connection: Connection,
    known: Vec<KeyPosition>,
}

/// Which argument is the first key, for the requests with one name and number of arguments.
#[derive(Debug)]
struct KeyPosition {
    name: Vec<u8>,
    args: usize,
    key: Option<usize>,
}

impl Router {
    /// A router for the endpoint; `None` if that is no cluster.
    pub(super) fn of(endpoint: &Endpoint) -> Result<Option<Self>> {
        if endpoint.owners.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self {
            owners: Arc::clone(&endpoint.owners),
            connection: endpoint.connect(&endpoint.nodes[0])?,
            known: Vec::new(),
        }))
    }

    /// Calls `deliver` with each of the requests and the index of its node, which is `None` if it has no key.
    pub(super) fn split(
        &mut self,
        mut requests: &[u8],
        mut deliver: impl FnMut(Option<usize>, &[u8]),
    ) -> Result<()> {
        let mut args = Vec::new();
        while !requests.is_empty() {
            let rest = parse(requests, &mut args);
            let rest = rest.context("a request for a cluster is not a RESP array")?;
            let slot = self.key_position(&args)?.map(|at| slot_of(args[at]));
            let node = slot.map(|slot| self.owners[usize::from(slot)]);
            deliver(node, &requests[..requests.len() - rest.len()]);
            requests = rest;
        }
        Ok(())
    }

    /// The index of the first key in `args`, if there is one. The server is asked once for each
    /// command name and number of arguments.
    fn key_position(&mut self, args: &[&[u8]]) -> Result<Option<usize>> {
        let mut known = self.known.iter();
        if let Some(found) = known.find(|entry| entry.args == args.len() && entry.name == args[0]) {
            return Ok(found.key);
        }

        let name = String::from_utf8_lossy(args[0]).to_ascii_uppercase();
        ensure!(
            !STATEFUL.contains(&name.as_str()),
            "{name} cannot be sent to a cluster: each request goes to the node of its own key"
        );
        let question = [&[&b"COMMAND"[..], b"GETKEYS"], args].concat();
        let reply = self.connection.call(&question)?;
        // The reply for a command without keys is an error, too.
        let text = reply.text();
        ensure!(!text.starts_with("NOPERM"), "COMMAND GETKEYS: {text}");

        let first = reply.elements().first().and_then(|key| key.bytes());
        let key = (1..args.len()).find(|&index| Some(args[index]) == first);
        self.known.push(KeyPosition {
            name: args[0].to_vec(),
            args: args.len(),
            key,
        });
        Ok(key)
    }
}

/// Stores the arguments of the first request in `args`, and returns the bytes after it.
fn parse<'a>(bytes: &'a [u8], args: &mut Vec<&'a [u8]>) -> Option<&'a [u8]> {
    args.clear();
    let (count, mut rest) = split_header(bytes, b'*').ok()?;
    for _ in 0..count {
        let (length, body) = split_header(rest, b'$').ok()?;
        args.push(body.get(..length)?);
        rest = body.get(length + 2..)?;
    }
    (count > 0).then_some(rest)
}

/// The replies to one client of a cluster. A reply counts when all earlier ones have arrived, as on one connection.
#[derive(Clone, Debug)]
pub(super) struct InOrder {
    /// The node of each request whose reply has not counted yet.
    awaited: VecDeque<usize>,
    /// For each node, the replies that have arrived and have not counted yet.
    early: Vec<u64>,
}

impl InOrder {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            awaited: VecDeque::new(),
            early: vec![0; nodes],
        }
    }

    pub(super) fn sent_to(&mut self, node: usize) {
        self.awaited.push_back(node);
    }

    /// Notes that `replies` have arrived from `node`. Returns how many replies count now.
    pub(super) fn arrived(&mut self, node: usize, replies: u64) -> u64 {
        self.early[node] += replies;
        let mut counted = 0;
        while let Some(&next) = self.awaited.front() {
            if self.early[next] == 0 {
                return counted;
            }
            self.early[next] -= 1;
            self.awaited.pop_front();
            counted += 1;
        }
        // The rest are messages to a subscriber.
        counted + self.early.iter_mut().map(std::mem::take).sum::<u64>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_ends_after_its_last_argument() {
        let mut args = Vec::new();
        let rest = parse(b"*2\r\n$3\r\nGET\r\n$3\r\n\r\n*\r\nrest", &mut args);
        assert_eq!(rest, Some(&b"rest"[..]));
        assert_eq!(args, [b"GET", b"\r\n*"]);
        for bad in [&b"PING\r\n"[..], b"*0\r\n", b"*1\r\n$4\r\nPI"] {
            assert_eq!(parse(bad, &mut args), None);
        }
    }

    #[test]
    fn reply_waits_for_earlier_replies_of_other_nodes() {
        let mut order = InOrder::new(2);
        for node in [0, 1, 1, 0] {
            order.sent_to(node);
        }
        let counted = [(1, 2), (0, 1), (0, 1), (1, 5)].map(|(node, n)| order.arrived(node, n));
        assert_eq!(counted, [0, 3, 1, 5]);
    }
}
