//! Turns the lines of a recording into steps, and works out which steps must wait for which.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::Read;
use std::time::Duration;

use anyhow::{Result, ensure};
use dovetail_engine::command::options::is;
use dovetail_engine::core::KeyUse;
use dovetail_testkit::value::write_request;

use super::command::{
    SKIPPED, is_message, is_subscription, keeps_expire_time, make_portable, name_of, take_timeout,
};
use super::expired::Expired;
use super::{Action, CONTROL, LargeKey, MAX_CONNECTIONS, Mark, RECORDER, Recording, Step};
use crate::trace::Text;
use crate::trace::monitor::{Decoder, Expiry, Line, Lines, Mention};

/// Clients beyond [`MAX_CONNECTIONS`] share the last connections, this many.
const SHARED_CONNECTIONS: usize = 100;
/// The steps are kept in memory, so that a replay spends no time on parsing.
const MAX_BYTES: usize = 2 << 30;
/// An idle server notices a timeout only at its next tick, and serves the client until then.
const TIMEOUT_DELAY: Duration = Duration::from_millis(100);
/// MONITOR does not show pipelines. But a request that runs so soon after its client's last one has left no time for a round trip.
const PIPELINE_GAP: Duration = Duration::from_micros(15);

pub(super) fn read(input: impl Read) -> Result<Recording> {
    let mut lines = Lines::new(Text::open(input)?);
    let mut reader = Reader::default();
    reader.connections.push(Connection::default());

    let mut next = lines.read()?;
    while let Some(line) = next {
        let mut effects = Vec::new();
        next = lines.read()?;
        while let Some(effect) = next.take_if(|line| line.client == "lua") {
            effects.push(effect);
            next = lines.read()?;
        }
        reader.add(Call { line, effects })?;
        ensure!(
            reader.bytes <= MAX_BYTES,
            "its requests take more than 2 GiB: replay a part of it"
        );
    }
    reader.push_expired();
    if lines.skipped > 0 {
        let name = "lines without a request".to_owned();
        reader.recording.skipped.insert(name, lines.skipped);
    }

    ensure!(!reader.is_copying, "it ends before its keys are copied");
    let mut recording = reader.recording;
    ensure!(
        recording.requests().next().is_some(),
        "it has no command that can be replayed"
    );
    recording.clients = reader.clients.len();
    let open = usize::try_from(recording.server.connections)?.min(MAX_CONNECTIONS);
    recording.connections = open.max(reader.connections.len() - 1);
    // Rates must be finite.
    recording.length = recording.length.max(Duration::from_micros(1));
    Ok(recording)
}

/// A command of a client. If it calls a script, the effects are the commands that the script has run.
struct Call {
    line: Line,
    effects: Vec<Line>,
}

/// A step in the making.
#[derive(Default)]
struct Draft {
    connection: usize,
    bytes: Vec<u8>,
    commands: u32,
    /// The ID of each key, and whether the step may change it.
    keys: Vec<(u64, bool)>,
    /// Whether it keeps its order with all other steps, as FLUSHALL must.
    is_barrier: bool,
    is_pipelined: bool,
    uses_large_key: bool,
}

impl Draft {
    fn on(connection: usize) -> Self {
        Self {
            connection,
            ..Self::default()
        }
    }

    fn write(&mut self, args: &[impl AsRef<[u8]>]) {
        write_request(args, &mut self.bytes);
        self.commands += 1;
    }

    fn action(&self) -> Action {
        if self.connection == CONTROL {
            Action::Upkeep
        } else if self.keys.iter().any(|&(_, is_changed)| is_changed) {
            Action::Write
        } else {
            Action::Read
        }
    }
}

#[derive(Default)]
struct Connection {
    db: u32,
    /// The keys of its last command, if that may still block.
    awaited: Option<Vec<(u64, bool)>>,
    /// The least [`Step::after`] of its next step.
    after: usize,
    /// The Unix time at which its last command has run.
    last_time: Option<Duration>,
}

/// The latest of some steps, as values for [`Step::after`].
#[derive(Default)]
struct Latest {
    connection: usize,
    of_connection: usize,
    of_others: usize,
}

impl Latest {
    /// A connection keeps its own steps in order, so it waits only for those of others.
    fn awaited_by(&self, connection: usize) -> usize {
        if connection == self.connection {
            self.of_others
        } else {
            self.of_connection
        }
    }

    fn set(&mut self, connection: usize, after: usize) {
        *self = Self {
            connection,
            of_connection: after,
            of_others: self.awaited_by(connection),
        };
    }
}

#[derive(Default)]
struct KeyHistory {
    used: Latest,
    changed: Latest,
    /// Whether a copy or a command has replaced its whole value, so that the replay has the same as the original.
    is_known: bool,
}

/// Something that the clock did in the original.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Timer {
    Expire { id: u64, db: u32, name: Vec<u8> },
    Unblock(usize),
}

#[derive(Default)]
struct Timers {
    times: HashMap<Timer, Duration>,
    in_order: BTreeSet<(Duration, Timer)>,
}

impl Timers {
    /// `Duration::MAX` cancels the timer.
    fn set(&mut self, timer: Timer, time: Duration) {
        if let Some((timer, old)) = self.times.remove_entry(&timer) {
            self.in_order.remove(&(old, timer));
        }
        if time < Duration::MAX {
            self.times.insert(timer.clone(), time);
            self.in_order.insert((time, timer));
        }
    }

    fn take_due(&mut self, now: Duration) -> Option<(Duration, Timer)> {
        self.in_order.first().filter(|(time, _)| *time < now)?;
        let (time, timer) = self.in_order.pop_first()?;
        self.times.remove(&timer);
        Some((time, timer))
    }
}

#[derive(Default)]
struct Reader {
    recording: Recording,
    bytes: usize,
    decoder: Decoder,
    is_copying: bool,
    /// The Unix time at which the measured part begins.
    origin: Option<Duration>,
    /// The connection of each client, and the calls of each open transaction.
    clients: HashMap<String, usize>,
    transactions: HashMap<String, Vec<Call>>,
    connections: Vec<Connection>,
    keys: HashMap<u64, KeyHistory>,
    barrier: Latest,
    timers: Timers,
    expired: Expired,
    /// The IDs of the keys that were too large to copy.
    large_keys: HashSet<u64>,
    has_created_index: bool,
    /// The hashes of the scripts whose texts the replay has sent.
    scripts: HashSet<Vec<u8>>,
}

impl Reader {
    fn add(&mut self, call: Call) -> Result<()> {
        let name = name_of(&call.line);
        let client = call.line.client.clone();
        let ends_transaction = matches!(name.as_str(), "EXEC" | "DISCARD");
        if SKIPPED.contains(&name.as_str()) {
            self.skip(name);
            return Ok(());
        }
        if is_subscription(&call.line) {
            self.add_subscription(&call.line);
            return Ok(());
        }
        if ends_transaction && !self.transactions.contains_key(&client) {
            self.skip(format!("{name} without MULTI"));
            return Ok(());
        }

        // A transaction takes effect at its EXEC. Other clients can come between that and its MULTI.
        if !ends_transaction && let Some(calls) = self.transactions.get_mut(&client) {
            calls.extend((name != "MULTI").then_some(call));
            return Ok(());
        }
        self.run_timers(call.line.time);
        if name == "MULTI" {
            self.transactions.insert(client, vec![call]);
        } else if let Some(mark) = Mark::in_line(&call.line)? {
            self.add_mark(mark, call.line.time);
        } else {
            let mut calls = self.transactions.remove(&client).unwrap_or_default();
            calls.push(call);
            let connection = self.connection_of(client);
            self.add_request(connection, calls);
        }
        Ok(())
    }

    fn skip(&mut self, name: String) {
        *self.recording.skipped.entry(name).or_default() += 1;
    }

    fn add_mark(&mut self, mark: Mark, time: Duration) {
        self.push_expired();
        match mark {
            Mark::Copy => self.is_copying = true,
            Mark::Start(server) => {
                self.is_copying = false;
                self.origin = Some(time);
                self.large_keys = server.large_keys.iter().map(LargeKey::id).collect();
                self.recording = Recording {
                    start: self.recording.steps.len(),
                    steps: std::mem::take(&mut self.recording.steps),
                    subscribers: std::mem::take(&mut self.recording.subscribers),
                    left_out: Some(server.left_out),
                    server,
                    ..Recording::default()
                };
            }
            Mark::End(totals) => self.recording.totals = Some(totals),
        }
    }

    /// A subscriber gets a connection for that purpose, because messages could not be told from the replies to its other commands.
    fn add_subscription(&mut self, line: &Line) {
        let subscriber = format!("{} as a subscriber", line.client);
        let has_room = self.clients.len() < MAX_CONNECTIONS - SHARED_CONNECTIONS;
        if !has_room && !self.clients.contains_key(&subscriber) {
            return self.skip(name_of(line));
        }

        self.run_timers(line.time);
        let connection = self.connection_of(subscriber);
        if self.recording.subscribers.insert(connection) {
            self.recording.subscribed_at = self.recording.length;
        }
        let mut draft = Draft::on(connection);
        draft.write(&line.args);
        self.push(Action::Subscribe, draft);
    }

    fn connection_of(&mut self, client: String) -> usize {
        if client == RECORDER {
            return CONTROL;
        }
        let earlier = self.clients.len();
        *self.clients.entry(client).or_insert_with(|| {
            if earlier >= MAX_CONNECTIONS {
                return MAX_CONNECTIONS - earlier % SHARED_CONNECTIONS;
            }
            self.connections.push(Connection::default());
            earlier + 1
        })
    }

    fn run_timers(&mut self, now: Duration) {
        while let Some((time, timer)) = self.timers.take_due(now) {
            self.advance_to(time);
            match timer {
                Timer::Unblock(connection) => self.unblock(connection),
                Timer::Expire { id, db, name } => {
                    self.expired.add(id, db, name);
                    if self.expired.is_full() {
                        self.push_expired();
                    }
                }
            }
        }
        self.advance_to(now);
    }

    /// Removes the keys that have expired, in a step of its own.
    fn push_expired(&mut self) {
        let mut draft = Draft::on(CONTROL);
        self.prepend_expired(&mut draft, self.connections[CONTROL].db);
        if draft.commands > 0 {
            self.push(Action::Upkeep, draft);
        }
    }

    /// Makes a step, which begins in the database `db`, first remove the keys that have expired.
    fn prepend_expired(&mut self, draft: &mut Draft, db: u32) {
        let expired = std::mem::take(&mut self.expired);
        let (bytes, commands) = expired.removal(db);
        draft.bytes.splice(..0, bytes);
        draft.commands += commands;
        draft.keys.extend(expired.ids().map(|id| (id, true)));
    }

    fn advance_to(&mut self, time: Duration) {
        // The clock of the recorded server may have been set back.
        let elapsed = time.saturating_sub(*self.origin.get_or_insert(time));
        self.recording.length = self.recording.length.max(elapsed);
    }

    fn unblock(&mut self, connection: usize) {
        if let Some(keys) = self.connections[connection].awaited.take() {
            self.timers.set(Timer::Unblock(connection), Duration::MAX);
            let draft = Draft {
                keys,
                commands: 1,
                ..Draft::on(CONTROL)
            };
            self.push(Action::Unblock(connection), draft);
            self.connections[connection].after = self.recording.steps.len();
        }
    }

    /// Adds a single call, or those of a transaction.
    fn add_request(&mut self, connection: usize, mut calls: Vec<Call>) {
        // The client speaks again, so its last command has returned.
        self.unblock(connection);

        let mut draft = Draft::on(connection);
        let db = self.connections[connection].db;
        let last = &calls[calls.len() - 1];
        let end = last.effects.last().unwrap_or(&last.line).time;
        let previous = self.connections[connection].last_time.replace(end);
        draft.is_pipelined = previous.is_some_and(|time| calls[0].line.time <= time + PIPELINE_GAP);

        let is_transaction = calls.len() > 1;
        let first = &mut calls[0].line;
        let deadline =
            take_timeout(first).map(|timeout| timeout.saturating_add(first.time + TIMEOUT_DELAY));
        if deadline.is_some() {
            draft.write(&["PING"]);
        }
        for call in calls {
            self.add_call(&mut draft, call, is_transaction);
        }

        let mut action = draft.action();
        if let Some(deadline) = deadline {
            action = Action::Block;
            let awaited = draft.keys.iter().map(|&(id, _)| (id, true));
            self.connections[connection].awaited = Some(awaited.collect());
            self.timers.set(Timer::Unblock(connection), deadline);
        }

        let needs_removal = |&(id, _): &(u64, bool)| self.expired.ids().any(|other| other == id);
        if action == Action::Write || draft.is_barrier || draft.keys.iter().any(needs_removal) {
            self.prepend_expired(&mut draft, db);
        }
        self.push(action, draft);
    }

    fn add_call(&mut self, draft: &mut Draft, call: Call, is_in_transaction: bool) {
        let lines = call.effects.iter().chain([&call.line]);
        self.recording.messages += lines.filter(|line| is_message(line)).count() as u64;

        if self.can_send(draft, &call.line) {
            self.write(draft, call.line);
            for effect in &call.effects {
                self.note_keys(draft, effect);
            }
            return;
        }

        self.recording.has_unknown_scripts |= !call.effects.is_empty();
        self.select(draft, call.line.db);
        if !is_in_transaction {
            draft.write(&["MULTI"]);
        }
        for effect in call.effects {
            if !SKIPPED.contains(&name_of(&effect).as_str()) {
                self.write(draft, effect);
            }
        }
        if !is_in_transaction {
            draft.write(&["EXEC"]);
        }
    }

    /// False for the call of a script that must be replaced by its effects. Remembers the scripts that `line` defines.
    fn can_send(&mut self, draft: &mut Draft, line: &Line) -> bool {
        let text = match (name_of(line).as_str(), &line.args[1..]) {
            ("FCALL" | "FCALL_RO", _) => return false,
            // While keys are missing, a script would take other branches.
            ("EVAL" | "EVAL_RO" | "EVALSHA" | "EVALSHA_RO", _) if self.is_copying => return false,
            ("EVALSHA" | "EVALSHA_RO", [hash, ..]) => {
                return self.scripts.contains(&hash.to_ascii_lowercase());
            }
            ("EVAL" | "EVAL_RO", [text, ..]) => text,
            ("SCRIPT", [verb, text]) if is(verb, "load") => text,
            ("SCRIPT", [verb, ..]) if is(verb, "flush") => {
                self.scripts.clear();
                draft.is_barrier = true;
                return true;
            }
            _ => return true,
        };
        let hash = sha1_smol::Sha1::from(text).digest().to_string();
        draft.is_barrier |= self.scripts.insert(hash.into_bytes());
        true
    }

    fn write(&mut self, draft: &mut Draft, mut line: Line) {
        // The line of a SELECT has the database that the command has selected.
        if is(&line.args[0], "select") {
            self.connections[draft.connection].db = line.db;
        }
        self.select(draft, line.db);
        match name_of(&line).as_str() {
            "FT.CREATE" => self.has_created_index = true,
            "FT.SEARCH" | "FT.AGGREGATE" | "FT.HYBRID" => {
                self.recording.lacks_index |= !self.has_created_index
            }
            _ => {}
        }
        make_portable(&mut line);
        draft.write(&line.args);
        self.note_keys(draft, &line);
    }

    fn select(&mut self, draft: &mut Draft, db: u32) {
        if std::mem::replace(&mut self.connections[draft.connection].db, db) != db {
            draft.write(&["SELECT", &db.to_string()]);
        }
    }

    fn note_keys(&mut self, draft: &mut Draft, line: &Line) {
        let ignored_before = self.decoder.ignored;
        let any_may_be_large = self.recording.server.memory().is_none();
        for mention in self.decoder.mentions(line, u64::MAX) {
            let key = self.keys.entry(mention.id).or_default();
            key.is_known |= mention.is_whole;
            draft.uses_large_key |=
                !key.is_known && (any_may_be_large || self.large_keys.contains(&mention.id));

            let is_changed = mention.kind != KeyUse::Read;
            draft.keys.push((mention.id, is_changed));
            if is_changed {
                self.note_expiry(line, mention);
            }
        }
        draft.is_barrier |= self.decoder.ignored > ignored_before;
    }

    fn note_expiry(&mut self, line: &Line, mention: Mention) {
        let new = match mention.expiry {
            Expiry::Keep => return,
            Expiry::Clear => Duration::MAX,
            // A key outlives the millisecond of its expire time.
            Expiry::At(millis) => Duration::from_millis(millis.saturating_add(1)),
        };
        let Mention { id, db, name, .. } = mention;
        let timer = Timer::Expire { id, db, name };
        let old = self.timers.times.get(&timer);
        if !old.is_some_and(|&old| keeps_expire_time(line, old, new)) {
            self.timers.set(timer, new);
        }
    }

    fn push(&mut self, action: Action, draft: Draft) {
        let (connection, index) = (draft.connection, self.recording.steps.len());
        let mut after = self
            .barrier
            .awaited_by(connection)
            .max(self.connections[connection].after);
        let mut is_plain_copy =
            action == Action::Upkeep && draft.commands == 1 && !draft.keys.is_empty();
        for (id, is_changed) in draft.keys {
            let key = self.keys.entry(id).or_default();
            is_plain_copy &= key.changed.of_connection == 0;
            let conflicting = if is_changed { &key.used } else { &key.changed };
            after = after.max(conflicting.awaited_by(connection));
            key.used.set(connection, index + 1);
            if is_changed {
                key.changed.set(connection, index + 1);
            }
        }
        if draft.is_barrier {
            after = index;
            self.barrier.set(connection, index + 1);
        }

        self.bytes += size_of::<Step>() + draft.bytes.len();
        self.recording.reads += u64::from(action == Action::Read);
        self.recording.writes += u64::from(action == Action::Write);
        self.recording.requests_for_large_keys += u64::from(draft.uses_large_key);
        // A pipeline leaves in one piece.
        let previous = self.recording.steps[self.recording.start..].last();
        let previous = previous.filter(|step| draft.is_pipelined && step.connection == connection);
        self.recording.steps.push(Step {
            time: previous.map_or(self.recording.length, |step| step.time),
            connection,
            action,
            after,
            is_pipelined: draft.is_pipelined,
            is_plain_copy,
            commands: draft.commands,
            bytes: draft.bytes.into(),
        });
    }
}
