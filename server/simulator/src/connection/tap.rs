//! Observes a client's connection: writes its commands and replies to the timeline, and loses the planned replies.

use crate::error::{Error, ErrorKind};
use crate::simulation::Simulation;
use crate::wire;
use crate::world::{Node, PlannedLoss};
use dovetail_resp::{Value, ValueReader, split_args};
use std::collections::VecDeque;

/// What happens to bytes from the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Delivered,
    /// The client never gets them, because it is about to lose a reply.
    Dropped,
    /// They complete the reply that is lost.
    Reset,
}

/// How the short timeline treats a command. Libraries begin each connection with a handshake, which would crowd out the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Ordinary,
    /// `HELLO`: only an error is shown.
    Hello,
    /// A part of the handshake whose errors libraries ignore.
    Optional,
}

impl Kind {
    fn of(words: &[Value]) -> Self {
        if starts_with(words, &["HELLO"]) {
            Self::Hello
        } else if starts_with(words, &["CLIENT", "SETINFO"])
            || starts_with(words, &["CLIENT", "MAINT_NOTIFICATIONS"])
        {
            Self::Optional
        } else {
            Self::Ordinary
        }
    }

    fn shows(self, reply: &Value) -> bool {
        self == Self::Ordinary || (self == Self::Hello && matches!(reply, Value::Error(_)))
    }
}

/// What the client has asked for with `CLIENT REPLY`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplyMode {
    On,
    Off,
    Skip,
}

impl ReplyMode {
    /// Follows a command, and returns whether the server replies to it. The server refuses `CLIENT REPLY` in a transaction.
    fn on_command(&mut self, words: &[Value], is_in_transaction: bool) -> bool {
        let is_accepted = words.len() == 3 && !is_in_transaction;
        let asks_for = |mode: &str| is_accepted && starts_with(words, &["CLIENT", "REPLY", mode]);

        let (next, has_reply) = if asks_for("ON") {
            (Self::On, true)
        } else if starts_with(words, &["RESET"]) {
            (Self::On, *self != Self::Skip)
        } else if asks_for("OFF") || *self == Self::Off {
            (Self::Off, false)
        } else if asks_for("SKIP") {
            (Self::Skip, false)
        } else {
            (Self::On, *self == Self::On)
        };

        *self = next;
        has_reply
    }
}

/// A command that waits for its reply.
#[derive(Debug)]
struct Unanswered {
    name: String,
    kind: Kind,
    /// How many values are still to come. `SUBSCRIBE` and its relatives get one for each argument.
    values_left: usize,
}

impl Unanswered {
    fn is_about_subscriptions(&self) -> bool {
        self.name.to_ascii_lowercase().ends_with("subscribe")
    }
}

/// The numbers of subscriptions that the server has confirmed in RESP2, where messages look like replies.
#[derive(Debug, Default)]
struct Subscriptions {
    channels_and_patterns: i64,
    shard_channels: i64,
}

impl Subscriptions {
    /// Follows a value from the server. If it is a message or a confirmation in RESP2, returns it as a push of RESP3.
    fn on_value(&mut self, value: &Value, expects_confirmation: bool) -> Option<Value> {
        let is_subscribed = self.channels_and_patterns > 0 || self.shard_channels > 0;
        if !is_subscribed && !expects_confirmation {
            return None;
        }

        let items = match value {
            Value::Array(items) => items,
            Value::Status(_) => {
                // On a subscribed connection, only RESET and QUIT have such a reply.
                *self = Self::default();
                return None;
            }
            _ => return None,
        };

        match (wire::text(items.first()?).as_str(), items.last()?) {
            ("pong", _) => return None,
            ("ssubscribe" | "sunsubscribe", Value::Integer(count)) => self.shard_channels = *count,
            (_, Value::Integer(count)) => self.channels_and_patterns = *count,
            _ => {}
        }
        Some(Value::Push(items.clone()))
    }
}

/// The observer of one connection.
#[derive(Debug)]
pub(super) struct Tap {
    simulation: Simulation,
    client: Node,
    server: String,
    /// The parsers of both directions. Each is `None` after bytes that it cannot parse.
    requests: Option<ValueReader>,
    replies: Option<ValueReader>,
    /// The start of an inline command whose line has not ended yet.
    inline: Vec<u8>,
    reply_mode: ReplyMode,
    is_in_transaction: bool,
    subscriptions: Subscriptions,
    /// The oldest command is first.
    unanswered: VecDeque<Unanswered>,
    /// The connection is reset when this many more replies have arrived.
    replies_until_reset: Option<usize>,
}

impl Tap {
    pub(super) fn new(simulation: Simulation, client: Node, server: String) -> Self {
        Self {
            simulation,
            client,
            server,
            requests: Some(ValueReader::new(wire::VALUE_BYTES_MAX)),
            replies: Some(ValueReader::new(wire::VALUE_BYTES_MAX)),
            inline: Vec::new(),
            reply_mode: ReplyMode::On,
            is_in_transaction: false,
            subscriptions: Subscriptions::default(),
            unanswered: VecDeque::new(),
            replies_until_reset: None,
        }
    }

    pub(super) fn on_sent(&mut self, bytes: &[u8]) {
        // Each request ends with a line, and the next one may be in the other format.
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let is_between_requests = self.requests.as_ref().is_some_and(ValueReader::is_empty);
            if !self.inline.is_empty() || (is_between_requests && !line.starts_with(b"*")) {
                self.on_inline(line);
                continue;
            }

            for request in parse(&mut self.requests, line) {
                self.on_command(wire::items(&request));
            }
        }
    }

    /// Reads a line of an inline command, or a part of it.
    fn on_inline(&mut self, bytes: &[u8]) {
        self.inline.extend_from_slice(bytes);
        if !bytes.ends_with(b"\n") {
            return;
        }

        // The server closes the connection if the quotes are unbalanced.
        let line = std::mem::take(&mut self.inline);
        let words = split_args::split(line.trim_ascii_end()).unwrap_or_default();
        self.on_command(&words.into_iter().map(Value::Bulk).collect::<Vec<_>>());
    }

    /// Writes a command to the timeline, and decides whether its reply is lost.
    fn on_command(&mut self, words: &[Value]) {
        // The server ignores an empty request.
        let Some(name) = words.first().map(wire::text) else {
            return;
        };
        let kind = Kind::of(words);
        self.write(
            "->",
            &wire::summarize_request(words),
            kind == Kind::Ordinary,
        );

        match name.to_ascii_uppercase().as_str() {
            "MULTI" => self.is_in_transaction = true,
            "EXEC" | "DISCARD" | "RESET" => self.is_in_transaction = false,
            _ => {}
        }
        if !self.reply_mode.on_command(words, self.is_in_transaction) {
            return;
        }

        let mut command = Unanswered {
            name: name.clone(),
            kind,
            values_left: 1,
        };
        if command.is_about_subscriptions() {
            command.values_left = (words.len() - 1).max(1);
        }
        self.unanswered.push_back(command);
        if self.replies_until_reset.is_some() {
            return;
        }

        let applies = |loss: &PlannedLoss| {
            let command = loss.command.as_deref();
            loss.client == self.client
                && command.is_none_or(|command| command.eq_ignore_ascii_case(&name))
        };
        let mut world = self.simulation.world();
        if let Some(at) = world.planned_losses.iter().position(applies) {
            world.planned_losses.remove(at);
            self.replies_until_reset = Some(self.unanswered.len());
        }
    }

    pub(super) fn on_received(&mut self, bytes: &[u8]) -> Fate {
        for reply in parse(&mut self.replies, bytes) {
            let answered = self.answer(&reply);
            let is_notable = self.replies_until_reset.is_some()
                || answered.is_none_or(|kind| kind.shows(&reply));

            let mut summary = wire::summarize(&reply);
            if let Some(left) = &mut self.replies_until_reset {
                *left = left.saturating_sub(usize::from(answered.is_some()));
                summary.push_str(" (this reply is lost)");
            }
            self.write("<-", &summary, is_notable);
        }

        match self.replies_until_reset {
            None => Fate::Delivered,
            Some(left) if left > 0 && self.replies.is_some() => Fate::Dropped,
            Some(_) => Fate::Reset,
        }
    }

    /// If `value` completes the reply to the oldest command, removes that command and returns its kind.
    fn answer(&mut self, value: &Value) -> Option<Kind> {
        let oldest = self.unanswered.front();
        let expects_confirmation = oldest.is_some_and(Unanswered::is_about_subscriptions);
        let push = self.subscriptions.on_value(value, expects_confirmation);
        let value = push.as_ref().unwrap_or(value);

        let oldest = self.unanswered.front_mut()?;
        if !wire::can_answer(value, oldest.name.as_bytes()) {
            return None;
        }

        // Any other value, such as an error, is the whole reply.
        oldest.values_left -= 1;
        if matches!(value, Value::Push(_)) && oldest.values_left > 0 {
            return None;
        }
        self.unanswered.pop_front().map(|command| command.kind)
    }

    /// Writes an error to the timeline, unless it only ends a poll, and returns it.
    pub(super) fn fail(&self, error: Error) -> Error {
        if error.kind() != ErrorKind::WouldBlock {
            self.note(&error.to_string());
        }
        error
    }

    pub(super) fn note(&self, text: &str) {
        self.write("--", text, true);
    }

    /// Adds a line to the verbose timeline, and a notable one also to the short timeline.
    fn write(&self, arrow: &str, text: &str, is_notable: bool) {
        let line = format!("{arrow} {}  {text}", self.server);
        let mut world = self.simulation.world();
        if is_notable {
            world.note_about(self.client, &line);
        } else {
            world.detail_about(self.client, &line);
        }
    }
}

/// Whether a command starts with these words, in any case.
fn starts_with(words: &[Value], prefix: &[&str]) -> bool {
    prefix.iter().enumerate().all(|(at, name)| {
        matches!(words.get(at), Some(Value::Bulk(word)) if word.eq_ignore_ascii_case(name.as_bytes()))
    })
}

/// The values that `bytes` complete. Drops the parser if they are not RESP.
fn parse(parser: &mut Option<ValueReader>, bytes: &[u8]) -> Vec<Value> {
    let mut values = Vec::new();
    let Some(reader) = parser else {
        return values;
    };

    reader.push(bytes);
    loop {
        match reader.pull() {
            Ok(Some(value)) => values.push(value),
            Ok(None) => return values,
            Err(_) => {
                *parser = None;
                return values;
            }
        }
    }
}
