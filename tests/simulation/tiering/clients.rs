//! Clients of a tiered server, and a twin without tiering that must give the same replies.
//!
//! Shape: the twin must run the commands in the same order and at the same time as the server, but only the server
//! knows them. So a client sends TIME and INFO after each command, and then looks for a key that does not exist. An observer
//! gets keyspace notifications for these misses, for evictions, and for the pops of blocking commands, all in the order
//! of execution. The twin skips the commands that the server has refused.

use super::contents::{in_fixed_order, shortened};
use super::node::Node;
use crate::recovery::server::at;
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use std::collections::VecDeque;

/// The number of clients. The last two only block for the lists `queue:0` and `queue:1`.
pub(super) const CLIENTS: usize = 7;
/// The first client that only blocks.
pub(super) const FIRST_BLOCKING: usize = CLIENTS - 2;
/// The number of commands that follow each unit: TIME, INFO and EXISTS.
const MARKS: usize = 3;
/// The configuration that the observer needs.
pub(super) const NOTIFICATIONS: &str = "notify-keyspace-events Emel\n";

/// Something that the observer was told.
#[derive(Debug)]
enum Notice {
    /// The oldest unit of this client has run.
    Ran(usize),
    /// The blocking command of this client has got an element.
    Popped(usize),
    Evicted(u32, String),
}

/// Something that has happened in the server, and that the twin has repeated if it had to.
#[derive(Debug)]
pub(super) enum Outcome {
    /// A command or a transaction has given the right reply, which this is.
    Ran(Vec<String>, Value),
    /// A command has failed because of the disk or of memory, with this error. The second text is that of
    /// `INFO tiered` just after it. The flag is set for a transaction.
    Refused(String, String, bool),
    /// A key of this database was evicted. The flag says whether it had no deadline.
    Evicted(u32, String, bool),
}

struct Client {
    conn: ConnId,
    twin_conn: ConnId,
    /// The commands and transactions whose replies are not checked yet.
    units: VecDeque<Vec<String>>,
    replies: VecDeque<Value>,
    /// Set if the twin has got the blocking command of this client.
    has_popped: bool,
}

/// The clients of one process.
pub(super) struct Clients {
    pub(super) twin: Node,
    twin_admin: ConnId,
    observer: ConnId,
    all: Vec<Client>,
    notices: VecDeque<Notice>,
}

impl Clients {
    /// Connects to a server and to a twin that have the same data.
    pub(super) fn connect(server: &mut Node, mut twin: Node) -> Self {
        let observer = server.connect();
        for event in ["keymiss", "evicted", "lpop"] {
            server.ask(observer, &format!("PSUBSCRIBE __keyevent@?__:{event}"));
        }
        let client = |_| Client {
            conn: server.connect(),
            twin_conn: twin.connect(),
            units: VecDeque::new(),
            replies: VecDeque::new(),
            has_popped: false,
        };
        Self {
            all: (0..CLIENTS).map(client).collect(),
            twin_admin: twin.connect(),
            twin,
            observer,
            notices: VecDeque::new(),
        }
    }

    /// The number of units of a client that are not checked yet.
    pub(super) fn pending(&self, client: usize) -> usize {
        self.all[client].units.len()
    }

    /// The commands of all clients whose replies are not checked yet.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = &String> {
        self.all.iter().flat_map(|it| it.units.iter().flatten())
    }

    /// Sends units as one pipeline. A unit is a command or a whole transaction.
    pub(super) fn send(&mut self, server: &mut Node, client: usize, units: Vec<Vec<String>>) {
        let marks = ["TIME", "INFO tiered", &format!("EXISTS ran:{client}")].map(str::to_owned);
        let commands: Vec<_> = units
            .iter()
            .flat_map(|it| it.iter().chain(&marks))
            .collect();
        server.send(self.all[client].conn, &commands);
        self.all[client].units.extend(units);
    }

    /// Takes the replies and notifications that the server has sent.
    pub(super) fn receive(&mut self, server: &mut Node) {
        for client in &mut self.all {
            client.replies.extend(server.take_replies(client.conn));
        }
        for message in server.take_replies(self.observer) {
            let message = message.items().expect("a message");
            let channel = message[2].text();
            let key = message[3].text();
            let number = |prefix| key.strip_prefix(prefix)?.parse::<usize>().ok();
            self.notices.extend(match channel.split_once("__:") {
                Some((db, "evicted")) => Some(Notice::Evicted(u32::from(db.ends_with('1')), key)),
                Some((_, "lpop")) => number("queue:").map(|it| Notice::Popped(FIRST_BLOCKING + it)),
                _ => number("ran:").map(Notice::Ran),
            });
        }
    }

    /// Lets the twin repeat the next thing that the server has done. `None` if its reply has not arrived.
    ///
    /// # Errors
    /// When the twin replies differently.
    pub(super) fn follow(&mut self) -> Result<Option<Outcome>, String> {
        match self.notices.pop_front() {
            None => Ok(None),
            Some(Notice::Evicted(db, key)) => {
                let commands = [
                    format!("SELECT {db}"),
                    format!("PTTL {key}"),
                    format!("DEL {key}"),
                ];
                let replies = self.twin.ask_all(self.twin_admin, &commands);
                Ok(Some(Outcome::Evicted(
                    db,
                    key,
                    replies[1] == Value::Integer(-1),
                )))
            }
            Some(Notice::Popped(client)) => {
                // The twin may not have the element yet. It blocks without a timeout until the push is repeated.
                let client = &mut self.all[client];
                let (command, _) = client.units[0][0].rsplit_once(' ').expect("a timeout");
                self.twin.send(client.twin_conn, &[format!("{command} 0")]);
                self.twin.tick();
                client.has_popped = true;
                self.follow()
            }
            Some(Notice::Ran(client)) => {
                let Client { units, replies, .. } = &mut self.all[client];
                if replies.len() < units[0].len() + MARKS {
                    self.notices.push_front(Notice::Ran(client));
                    return Ok(None);
                }
                let unit = units.pop_front().expect("the client has sent it");
                let replies: Vec<Value> = replies.drain(..unit.len() + MARKS).collect();
                let now = time_of(&replies[unit.len()]);
                self.twin.now = now;
                let outcome = self.repeat(client, unit, &replies);
                let lines = self.twin.process.take_lines();
                assert_eq!(self.twin.now, now, "the twin has waited: {lines:?}");
                outcome.map(Some)
            }
        }
    }

    fn repeat(
        &mut self,
        client: usize,
        unit: Vec<String>,
        replies: &[Value],
    ) -> Result<Outcome, String> {
        let conn = self.all[client].twin_conn;
        let reply = &replies[unit.len() - 1];
        let info = replies[unit.len() + 1].text();
        if let Some(error) = replies.iter().find_map(refusal) {
            if unit.len() > 1 {
                self.twin.ask(conn, "UNWATCH");
            }
            return Ok(Outcome::Refused(error, info, unit.len() > 1));
        }
        if unit.len() > 1 {
            return self.repeat_transaction(conn, unit, reply, info);
        }
        let command = &unit[0];
        let expected = if client >= FIRST_BLOCKING {
            if std::mem::take(&mut self.all[client].has_popped) {
                self.twin.take_replies(conn).pop()
            } else {
                reply.is_null().then(|| reply.clone())
            }
        } else if concerns_only_the_server(command, reply) {
            Some(reply.clone())
        } else {
            Some(self.twin.ask(conn, command))
        };
        ensure_equal(command, reply, &expected.unwrap_or(Value::Null))?;
        Ok(Outcome::Ran(unit, reply.clone()))
    }

    /// Repeats a transaction without the commands that could not read their values.
    fn repeat_transaction(
        &mut self,
        conn: ConnId,
        unit: Vec<String>,
        reply: &Value,
        info: String,
    ) -> Result<Outcome, String> {
        let queue = &unit[1..unit.len() - 1];
        let found = reply.items().unwrap_or_default();
        let has_run = |at: &usize| found.get(*at).and_then(refusal).is_none();
        let run: Vec<usize> = (0..queue.len()).filter(has_run).collect();
        let mut commands = vec!["MULTI"];
        commands.extend(run.iter().map(|at| queue[*at].as_str()).chain(["EXEC"]));
        let expected = self.twin.ask_all(conn, &commands).pop().expect("a reply");
        match &expected {
            Value::Array(expected) if found.len() == queue.len() => {
                for (at, expected) in run.into_iter().zip(expected) {
                    ensure_equal(&queue[at], &found[at], expected)?;
                }
            }
            _ => ensure_equal(&unit.join(" "), reply, &expected)?,
        }
        Ok(match found.iter().find_map(refusal) {
            Some(error) => Outcome::Refused(error, info, true),
            None => Outcome::Ran(unit, reply.clone()),
        })
    }
}

/// The text of `reply` if it is an error because of the disk for cold values, of memory, or of the eviction policies.
fn refusal(reply: &Value) -> Option<String> {
    let text = reply.is_error().then(|| reply.text())?;
    let causes = ["IOERR ", "OOM ", "ERR SWAPDB would"];
    causes.iter().any(|it| text.contains(it)).then_some(text)
}

/// Whether a command has left the data as they are, and the twin must not run it.
fn concerns_only_the_server(command: &str, reply: &Value) -> bool {
    let starts = ["CONFIG", "BG", "SAVE"];
    starts.iter().any(|it| command.starts_with(it))
        || (command == "DEBUG RELOAD" && reply.is_error())
}

fn ensure_equal(command: &str, found: &Value, expected: &Value) -> Result<(), String> {
    if found == expected || in_fixed_order(command, found) == in_fixed_order(command, expected) {
        return Ok(());
    }
    let [command, found, expected] =
        [command, &found.to_string(), &expected.to_string()].map(shortened);
    Err(format!("{command} gives {found} instead of {expected}"))
}

/// The monotonic time at which TIME has given this reply.
fn time_of(reply: &Value) -> Micros {
    let parts = reply
        .items()
        .unwrap_or_else(|| panic!("TIME gives {reply}"));
    let number = |at: usize| parts[at].text().parse::<u64>().expect("a number");
    Micros(number(0) * 1_000_000 + number(1) - at(0).unix_us)
}
