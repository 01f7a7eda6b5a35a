//! Compares who is logged in. A random script changes passwords, users and the ACL file, while connections come, log in and
//! reset. Each connection must be allowed exactly what Redis allows it.
//!
//! `DOVETAIL_SEED` repeats a run.

use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use dovetail_tests::client::Client;
use dovetail_tests::compare::{exec_mismatch, mismatch};
use dovetail_tests::durable::seed;
use dovetail_tests::generate::{Command, words};
use dovetail_tests::process::TempDir;
use dovetail_tests::server_pair::{ClientPair, ServerPair};
use dovetail_tests::setup::is_long;
use dovetail_tests::value::shown;
use dovetail_tests::{Setup, Value, one_poller};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

/// The number of connections that are open at a time, besides the operator's.
const CONNECTIONS: usize = 5;
/// A failure shows this many of the last requests.
const SHOWN_REQUESTS: usize = 60;

/// The user of the connection that keeps all rights, whatever the script does.
const OPERATOR: &str = "user operator on >operator ~* &* +@all";
const USERS: &[&str] = &["default", "default", "ann", "bob"];
const PASSWORDS: &[&str] = &["one", "two"];
const RULES: &[&str] = &[
    "on",
    "on",
    "off",
    "nopass",
    "nopass",
    "resetpass",
    ">one",
    ">two",
    "reset",
    "-get",
    "resetkeys",
    "resetchannels",
    "-@all",
    "on ~* &* +@all",
    "on ~* &* +@all",
    "on ~* &* +@all",
];

/// Requests whose replies show what a connection may do, and as whom.
const PROBES: &[&str] = &[
    "GET salary",
    "INCR visits",
    "PING",
    "ACL WHOAMI",
    "CLIENT GETNAME",
    "EVAL return(redis.call('get','salary')) 0",
    "GET",
    "NOSUCH command",
    "GTE salary",
    "CLIENT NOSUCH",
    "EXEC",
];

/// Both servers, and the connections on which they get the same requests.
struct Script {
    servers: ServerPair,
    acl_file: PathBuf,
    operator: ClientPair,
    connections: Vec<ClientPair>,
    rng: SmallRng,
    log: Vec<String>,
}

/// Who sends a request.
#[derive(Clone, Copy, Debug)]
enum Sender {
    Operator,
    Connection(usize),
}

impl Script {
    fn start(setup: &Setup, acl_file: PathBuf, seed: u64) -> Result<Self> {
        fs::write(&acl_file, OPERATOR)?;
        let servers = ServerPair::start(setup, &[("aclfile", &acl_file.to_string_lossy())])?;
        let mut operator = servers.pair()?;
        operator.expect_same(&words("AUTH operator operator"))?;
        operator.expect_same(&words("SET salary 100"))?;

        let connections = (0..CONNECTIONS).map(|_| open(&servers));
        Ok(Self {
            connections: connections.collect::<Result<_>>()?,
            servers,
            acl_file,
            operator,
            rng: SmallRng::seed_from_u64(seed),
            log: Vec::new(),
        })
    }

    fn step(&mut self) -> Result<()> {
        let index = self.rng.random_range(0..CONNECTIONS);
        let connection = Sender::Connection(index);
        match self.rng.random_range(0..20) {
            0..2 => self.reopen(index),
            2..5 => self.change_users(),
            5 => self.change_in_transaction(Sender::Operator),
            6 => self.change_in_transaction(connection),
            7 => self.change_while_blocked(index),
            8 => self.change_while_subscribed(index),
            9 => {
                let change = self.random_change();
                self.send(connection, &change).map(drop)
            }
            10..13 => {
                let login = self.random_login();
                self.send(connection, &login).map(drop)
            }
            _ => {
                let probe = self.pick(PROBES);
                self.send(connection, &words(probe)).map(drop)
            }
        }
    }

    fn pick(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn random_login(&mut self) -> Command {
        let (user, password) = (self.pick(USERS), self.pick(PASSWORDS));
        let protocol = self.pick(&["2", "3"]);
        words(&match self.rng.random_range(0..7) {
            0 => format!("AUTH {password}"),
            1 => format!("AUTH {user} {password}"),
            2 => format!("HELLO {protocol} AUTH {user} {password}"),
            3 => format!("HELLO {protocol} SETNAME {user}"),
            4 => "HELLO".to_owned(),
            _ => "RESET".to_owned(),
        })
    }

    fn random_rules(&mut self) -> String {
        let count = self.rng.random_range(1..4);
        let rules: Vec<&str> = (0..count).map(|_| self.pick(RULES)).collect();
        rules.join(" ")
    }

    fn random_change(&mut self) -> Command {
        let user = self.pick(USERS);
        match self.rng.random_range(0..8) {
            0 => words(&format!("ACL DELUSER {user}")),
            1 | 2 => set_requirepass(""),
            3 | 4 => set_requirepass(self.pick(PASSWORDS)),
            _ => words(&format!("ACL SETUSER {user} {}", self.random_rules())),
        }
    }

    /// The operator changes the users, with one command or through the ACL file.
    fn change_users(&mut self) -> Result<()> {
        match self.rng.random_range(0..8) {
            0 => self.write_acl_file()?,
            1 => self.operate("ACL SAVE")?,
            _ => {
                let change = self.random_change();
                return self.send(Sender::Operator, &change).map(drop);
            }
        }
        self.operate("ACL LOAD")
    }

    fn write_acl_file(&mut self) -> Result<()> {
        let mut lines = vec![OPERATOR.to_owned()];
        for user in ["default", "ann", "bob"] {
            if self.rng.random_bool(0.8) {
                lines.push(format!("user {user} {}", self.random_rules()));
            } else if user == "default" {
                // With such a file, Redis ignores `requirepass`. Dovetail deliberately does not.
                self.send(Sender::Operator, &set_requirepass(""))?;
            }
        }
        self.log.push(format!("the ACL file: {lines:?}"));
        Ok(fs::write(&self.acl_file, lines.join("\n"))?)
    }

    /// Makes several changes at once, so that nobody else can use the states between them.
    fn change_in_transaction(&mut self, sender: Sender) -> Result<()> {
        if self.send(sender, &words("MULTI"))? != Some(Value::ok()) {
            return Ok(());
        }

        let mut queued = Vec::new();
        for _ in 0..self.rng.random_range(2..5) {
            let request = match (sender, self.rng.random_range(0..4)) {
                (Sender::Connection(_), 0) => words("ACL WHOAMI"),
                // This login cannot fail. Redis would leave the error of one that does out of the reply to EXEC.
                (Sender::Connection(_), 1) => words("AUTH operator operator"),
                _ => self.random_change(),
            };
            self.send(sender, &request)?;
            queued.push(request);
        }
        if matches!(sender, Sender::Connection(_)) && self.rng.random_bool(0.3) {
            self.change_users()?;
        }

        let differs = |ours: &Value, theirs: &Value| exec_mismatch(&queued, ours, theirs).is_some();
        self.write(sender, &words("EXEC"));
        self.read(sender, differs).map(drop)
    }

    /// Changes the users while a connection waits for an element, and then pushes one.
    fn change_while_blocked(&mut self, index: usize) -> Result<()> {
        let (connection, pop) = (Sender::Connection(index), words("BLPOP jobs 0"));
        self.operate("RPUSH jobs first")?;
        let reply = self.send(connection, &pop)?;

        if reply.is_some_and(|reply| !reply.is_error()) {
            self.write(connection, &pop);
            self.await_blocked_client()?;
            self.change_users()?;
            self.operate("RPUSH jobs second")?;
            self.read(connection, |ours, theirs| ours != theirs)?;
        }
        self.operate("DEL jobs")
    }

    /// Changes the users while a connection is subscribed, and then publishes.
    fn change_while_subscribed(&mut self, index: usize) -> Result<()> {
        let connection = Sender::Connection(index);
        let reply = self.send(connection, &words("SUBSCRIBE news"))?;
        if reply.is_none_or(|reply| reply.is_error()) {
            return Ok(());
        }

        // Dovetail applies new rules to subscribers in more cases than Redis, so this uses those in which they agree.
        let change = self.random_change();
        self.send(Sender::Operator, &change)?;
        self.operate("PUBLISH news today")?;
        self.read(connection, |ours, theirs| ours != theirs)?;
        self.send(connection, &words("RESET")).map(drop)
    }

    fn reopen(&mut self, index: usize) -> Result<()> {
        self.log.push(format!("Connection({index}) is new"));
        self.connections[index] = open(&self.servers)?;
        Ok(())
    }

    fn await_blocked_client(&mut self) -> Result<()> {
        self.operator.subject.await_field("blocked_clients", "1")?;
        self.operator.oracle.await_field("blocked_clients", "1")
    }

    fn operate(&mut self, line: &str) -> Result<()> {
        self.send(Sender::Operator, &words(line)).map(drop)
    }

    /// Sends a request to both servers, and compares the replies. `None` if both have closed the connection.
    fn send(&mut self, sender: Sender, request: &[Vec<u8>]) -> Result<Option<Value>> {
        self.write(sender, request);
        self.read(sender, |ours, theirs| {
            mismatch(request, ours, theirs).is_some()
        })
    }

    fn write(&mut self, sender: Sender, request: &[Vec<u8>]) {
        self.log.push(format!("{sender:?}> {}", shown(request)));
        for client in self.clients(sender) {
            // If the server has closed the connection, the next read notices it.
            let _closed = client.send(request);
        }
    }

    fn read(
        &mut self,
        sender: Sender,
        differs: impl Fn(&Value, &Value) -> bool,
    ) -> Result<Option<Value>> {
        let [ours, theirs] = self.clients(sender).map(|client| client.read().ok());
        let is_same = match (&ours, &theirs) {
            (Some(ours), Some(theirs)) => !differs(ours, theirs),
            (ours, theirs) => ours == theirs,
        };

        let [got, want] = [&ours, &theirs].map(|reply| match reply {
            Some(reply) => reply.to_string(),
            None => "no reply".to_owned(),
        });
        ensure!(is_same, "\n got {got}\nwant {want}");
        self.log.push(format!("    {got}"));
        Ok(ours)
    }

    fn clients(&mut self, sender: Sender) -> [&mut Client; 2] {
        let pair = match sender {
            Sender::Operator => &mut self.operator,
            Sender::Connection(index) => &mut self.connections[index],
        };
        [&mut pair.subject, &mut pair.oracle]
    }

    fn last_requests(&self) -> String {
        // A request and its reply are two entries.
        self.log[self.log.len().saturating_sub(2 * SHOWN_REQUESTS)..].join("\n")
    }
}

/// Connects to both servers, and waits until they have accepted the connection. That moment decides whether it is logged in.
fn open(servers: &ServerPair) -> Result<ClientPair> {
    let mut pair = servers.pair()?;
    pair.expect_same(&words("PING"))?;
    Ok(pair)
}

fn set_requirepass(password: &str) -> Command {
    let mut request = words("CONFIG SET requirepass");
    request.push(password.into());
    request
}

fn connections_may_do_what_the_oracle_lets_them(setup: &Setup) -> Result<()> {
    let (folder, seed) = (TempDir::new()?, seed()?);
    let mut script = Script::start(setup, folder.path().join("users.acl"), seed)?;

    let steps = if is_long() { 200_000 } else { 5_000 };
    for step in 0..steps {
        let outcome = script.step();
        outcome
            .with_context(|| format!("seed {seed}, step {step}:\n{}", script.last_requests()))?;
    }
    Ok(())
}

one_poller!(connections_may_do_what_the_oracle_lets_them);
