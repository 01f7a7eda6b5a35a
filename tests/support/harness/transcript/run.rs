//! Runs the cases of a transcript on a server.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use anyhow::{Context, Result, bail, ensure};

use super::parse::{Case, Step, Transcript};
use super::pattern::matched;
use super::replies::{CLOSED, Protocol, UNRECORDED, expand};
use crate::process::has_io_threads;
use crate::value::escape;
use crate::{Client, Server, Value, tiered, until};

/// Runs all cases, and returns a message for each one that fails in a protocol.
pub(super) fn failures(transcript: &Transcript, server: &Server) -> Vec<String> {
    let mut failures = Vec::new();
    for case in &transcript.cases {
        for &protocol in &transcript.protocols {
            let outcome = case.run(server, protocol, |step, replies| {
                compare(&step.replies(protocol), &replies, protocol)
            });
            if let Err(error) = outcome {
                failures.push(format!("{} ({protocol:?}): {error:#}", case.name));
            }
        }
    }
    failures
}

/// Fails unless `replies` are exactly the `expected` ones.
pub(super) fn compare(expected: &[&str], replies: &[Value], protocol: Protocol) -> Result<()> {
    let bytes: Vec<u8> = replies.iter().flat_map(Value::encode).collect();
    if expected.contains(&UNRECORDED) {
        bail!("the reply is not recorded yet: got {}", escape(&bytes));
    }

    let lines = protocol_lines(expected, protocol)?;
    let mut rest = bytes.as_slice();
    for line in &lines {
        let Some(after) = matched(rest, line)? else {
            bail!("\n got {}\nwant {}", escape(&bytes), lines.join("\\r\\n"));
        };
        rest = after;
    }
    ensure!(rest.is_empty(), "too much: {}", escape(rest));
    Ok(())
}

/// The lines of the protocol that the `expected` replies stand for.
fn protocol_lines(expected: &[&str], protocol: Protocol) -> Result<Vec<String>> {
    let mut lines = Vec::new();
    for reply in expected.strip_suffix(&[CLOSED]).unwrap_or(expected) {
        lines.extend(expand(reply, protocol)?);
    }
    Ok(lines)
}

impl Case {
    /// Runs the case with new connections and an empty dataset. Passes each step with the replies
    /// that it got to `on_replies`, and stops if that fails.
    pub(super) fn run(
        &self,
        server: &Server,
        protocol: Protocol,
        mut on_replies: impl FnMut(&Step, Vec<Value>) -> Result<()>,
    ) -> Result<()> {
        let mut first = server.client()?;
        first.await_clients(1)?;
        first.expect("FLUSHALL", "+OK\r\n")?;
        drop(first);

        let mut clients: BTreeMap<char, Client> = BTreeMap::new();
        for step in &self.steps {
            let client = match clients.entry(step.connection) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => entry.insert(match protocol {
                    Protocol::Resp2 => server.client()?,
                    Protocol::Resp3 => server.client_resp3()?,
                }),
            };
            let place = || format!("line {}: {}", step.line_index + 1, step.line);
            let replies = step.run(client, protocol).with_context(place)?;
            on_replies(step, replies).with_context(place)?;
            if step.expected.is_empty() && (has_io_threads() || tiered::is_on()) {
                step.await_arrival(client, server)?;
            }
        }

        for (connection, client) in &clients {
            if !client.unread().is_empty() {
                let unread = escape(client.unread());
                bail!("connection {connection} got more: {unread}");
            }
        }
        Ok(())
    }
}

impl Step {
    /// Runs the step, and returns its replies. A step that repeats returns the expected replies, or
    /// else those that it gets after the deadline.
    fn run(&self, client: &mut Client, protocol: Protocol) -> Result<Vec<Value>> {
        let expected = self.replies(protocol);
        if self.repeats && !expected.contains(&UNRECORDED) {
            let awaited = until("the expected reply", || {
                let replies = self.exchange(client, protocol)?;
                let is_expected = compare(&expected, &replies, protocol).is_ok();
                Ok(is_expected.then_some(replies))
            });
            if awaited.is_ok() {
                return awaited;
            }
        }
        self.exchange(client, protocol)
    }

    /// Sends the command, if the step has one, and reads as many replies as the step expects.
    fn exchange(&self, client: &mut Client, protocol: Protocol) -> Result<Vec<Value>> {
        if let Some(command) = &self.command {
            client.send(command)?;
        }

        let mut expected = self.replies(protocol);
        let closes = expected.pop_if(|reply| *reply == CLOSED).is_some();
        // Several raw lines can be one reply, so the lines of the protocol tell when all have come.
        let line_count = if expected.iter().any(|reply| reply.starts_with("raw ")) {
            protocol_lines(&expected, protocol)?.len()
        } else {
            usize::MAX
        };

        let mut replies = Vec::new();
        let mut bytes = Vec::new();
        while replies.len() < expected.len() && count_lines(&bytes) < line_count {
            let reply = client.read();
            let reply = reply.with_context(|| format!("so far {}", escape(&bytes)))?;
            bytes.extend(reply.encode());
            replies.push(reply);
        }

        if closes {
            let more = client.read_to_close()?;
            ensure!(more.is_empty(), "before closing came {}", escape(&more));
        }
        Ok(replies)
    }

    /// Waits until the server has begun to run the command, which has no reply yet. Otherwise a later command of another
    /// connection may overtake it, because another thread receives it, or because it waits for cold values.
    fn await_arrival(&self, client: &Client, server: &Server) -> Result<()> {
        let Some(name) = self.command.as_ref().and_then(|args| args.first()) else {
            return Ok(());
        };
        let name = String::from_utf8_lossy(name).to_lowercase();
        let address = format!(" addr={} ", client.local_address()?);
        let mut observer = server.client()?;

        until(&format!("{name} has arrived"), || {
            let list = observer.say("CLIENT LIST")?.text();
            let line = list.lines().find(|line| line.contains(&address));
            let has_arrived = line.is_none_or(|line| line.contains(&format!(" cmd={name}")));
            let waits = tiered::is_on()
                && observer
                    .info_of("tiered")?
                    .number("tiered_clients_waiting")?
                    > 0;
            Ok((has_arrived && !waits).then_some(()))
        })
    }
}

fn count_lines(bytes: &[u8]) -> usize {
    bytes.windows(2).filter(|pair| pair == b"\r\n").count()
}
