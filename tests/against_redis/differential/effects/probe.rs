//! Runs one request on fresh keys, and observes its effects.

use anyhow::{Context as _, Result};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::value::request as encoded;
use dovetail_tests::{Client, Info, Value};

use super::variants::{Catalog, Request};

/// What the connection that receives the events sends first.
pub(super) const SUBSCRIBE: &str = "PSUBSCRIBE __keyevent@*";

/// The messages on this channel enclose the events of a request.
const MARKER: &str = "__keyevent@";

/// Returns all keys with their types and values, and whether they expire.
const READ_DATA: &str = "
    local reads = {
        string = {'GET'}, list = {'LRANGE', 0, -1}, set = {'SMEMBERS'}, hash = {'HGETALL'},
        zset = {'ZRANGE', 0, -1, 'WITHSCORES'}, stream = {'XRANGE', '-', '+'}, array = {'ARSCAN', 0, 1000},
    }
    local keys = redis.call('KEYS', '*')
    table.sort(keys)
    for at, key in ipairs(keys) do
        local kind = redis.call('TYPE', key).ok
        local value = redis.call(reads[kind][1], key, unpack(reads[kind], 2))
        if kind == 'set' or kind == 'hash' then table.sort(value) end
        keys[at] = {key, kind, value, redis.call('PTTL', key) > 0}
    end
    return keys";

/// Where a request runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Context {
    Alone,
    Transaction,
    Script,
}

/// What a request has caused on one server.
#[derive(Debug)]
pub(super) struct Effects {
    pub(super) reply: Value,
    pub(super) data: Value,
    pub(super) events: Vec<String>,
    pub(super) aborts: bool,
    /// Hits and misses.
    pub(super) lookups: [i64; 2],
    /// Keys and fields.
    pub(super) expired: [i64; 2],
    pub(super) changes: i64,
    pub(super) calls: Vec<String>,
}

/// A request, with the commands that prepare it.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) request: Command,
    pub(super) context: Context,
    preparation: Vec<Command>,
}

impl Probe {
    pub(super) fn new(
        catalog: &Catalog,
        original: &Request,
        request: Command,
        context: Context,
    ) -> Self {
        let keys = original.keys_in(&request);
        let mut preparation = vec![words("FLUSHALL")];
        preparation.extend(catalog.creation_of(&keys));
        preparation.push([words("WATCH"), keys].concat());
        preparation.push(words(&format!("PUBLISH {MARKER} begin")));
        preparation.push(words("CONFIG RESETSTAT"));

        // No command blocks in a script.
        let may_block = original.is_blocking || request.contains(&b"BLOCK".to_vec());
        let context = match context {
            Context::Alone if may_block => Context::Script,
            other => other,
        };
        Self {
            request,
            context,
            preparation,
        }
    }

    /// The bytes to send. [`Self::read`] reads the replies in the same order.
    pub(super) fn encode(&self) -> Vec<u8> {
        let script = |source: &str| vec![b"EVAL".to_vec(), source.into(), b"0".to_vec()];
        let request = self.request.clone();

        let mut commands = self.preparation.clone();
        commands.push(words("INFO persistence"));
        match self.context {
            Context::Alone => commands.push(request),
            Context::Transaction => commands.extend([words("MULTI"), request, words("EXEC")]),
            Context::Script => {
                commands.push([script("return redis.pcall(unpack(ARGV))"), request].concat())
            }
        }
        commands.extend([
            words("INFO stats commandstats errorstats persistence"),
            words(&format!("PUBLISH {MARKER} end")),
            words("MULTI"),
            words("EXEC"),
            script(READ_DATA),
        ]);
        commands
            .iter()
            .flat_map(|command| encoded(command))
            .collect()
    }

    pub(super) fn read(&self, sender: &mut Client, listener: &mut Client) -> Result<Effects> {
        skip(sender, self.preparation.len())?;
        let before = Info::new(sender.read()?.text());
        let reply = if self.context == Context::Transaction {
            skip(sender, 2)?;
            match sender.read()? {
                Value::Array(mut replies) if replies.len() == 1 => replies.remove(0),
                refusal => refusal,
            }
        } else {
            sender.read()?
        };
        let after = Info::new(sender.read()?.text());
        skip(sender, 2)?;
        let aborts = sender.read()?.is_null();
        let data = sender.read()?;

        let changes = "rdb_changes_since_last_save";
        Ok(Effects {
            reply,
            data,
            events: read_events(listener)?,
            aborts,
            lookups: [
                after.parse("keyspace_hits")?,
                after.parse("keyspace_misses")?,
            ],
            expired: [
                after.parse("expired_keys")?,
                after.parse("expired_subkeys")?,
            ],
            changes: after.parse::<i64>(changes)? - before.parse::<i64>(changes)?,
            calls: calls(&after),
        })
    }
}

fn skip(client: &mut Client, replies: usize) -> Result<()> {
    for _ in 0..replies {
        client.read()?;
    }
    Ok(())
}

/// The events between the next two markers.
fn read_events(listener: &mut Client) -> Result<Vec<String>> {
    let mut events = Vec::new();
    loop {
        let parts = listener.read()?.items().context("a message is an array")?;
        let (channel, payload) = (parts[2].text(), parts[3].text());
        match (channel.as_str(), payload.as_str()) {
            (MARKER, "begin") => events.clear(),
            (MARKER, _) => return Ok(events),
            _ => events.push(format!("{} {payload}", channel.trim_start_matches(MARKER))),
        }
    }
}

/// The lines of INFO that count calls and errors, without the fields that depend on durations.
fn calls(info: &Info) -> Vec<String> {
    let prefixes = ["cmdstat_", "errorstat_", "total_error_replies"];
    let mut lines = Vec::new();
    for (name, value) in info.fields() {
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            let counts = value
                .split(',')
                .filter(|field| !field.starts_with("usec") && !field.starts_with("slowlog"));
            lines.push(format!("{name}:{}", counts.collect::<Vec<_>>().join(",")));
        }
    }
    lines.sort();
    lines
}
