//! Whatever a command changes, all who must know are told: WATCH, caching clients, subscribers and replicas.
//!
//! Shape: the digests of all keys before and after each generated command show what it has really changed.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{Findings, seed};
use dovetail_tests::generate::Family::{BadArguments, ModuleExtras};
use dovetail_tests::generate::{Command, RELAY, words};
use dovetail_tests::process::tail;
use dovetail_tests::replicas::start_chain;
use dovetail_tests::setup::by_depth;
use dovetail_tests::value::shown;
use dovetail_tests::{Client, Server, Setup, Value, one_poller};

use crate::workload::{Digests, different, digests, is_one_of, launch, plan, rounds};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    every_change_is_announced_and_replicated,
    every_change_in_a_script_is_announced_and_replicated,
}

/// Commands that would change keys later, or in another database than the one that is observed.
const LEFT_OUT: &[&str] = &[
    "PEXPIRE", "SELECT", "MOVE", "SWAPDB", "FLUSHDB", "HELLO", "RESET",
];

/// The clients of a primary and of its replica.
struct Observers {
    sender: Client,
    /// Watches all keys.
    watcher: Client,
    /// Gets the invalidation messages and the keyspace notifications of all keys.
    listener: Client,
    replica: Client,
    /// The digests after the latest command.
    keys: Digests,
}

impl Observers {
    fn connect(primary: &Server, replica: &Server) -> Result<Self> {
        let mut listener = primary.client_resp3()?;
        listener.expect("CONFIG SET notify-keyspace-events EA", "+OK\r\n")?;
        listener.expect("CLIENT TRACKING ON BCAST", "+OK\r\n")?;
        listener.say("PSUBSCRIBE __keyevent@*")?;
        Ok(Self {
            sender: primary.client()?,
            watcher: primary.client()?,
            listener,
            replica: replica.client()?,
            keys: Digests::new(),
        })
    }

    /// The keys for which the listener has got a push of each kind, as pairs of the kind and the key.
    fn pushes(&mut self) -> Result<BTreeSet<(String, Vec<u8>)>> {
        let mut found = BTreeSet::new();
        for push in self.listener.drain("end")? {
            let parts = push.items().context("a push")?;
            let last = parts.last().context("a push")?;
            for key in last.items().unwrap_or_else(|| vec![last.clone()]) {
                found.insert((parts[0].text(), key.bytes().unwrap_or_default().to_vec()));
            }
        }
        Ok(found)
    }

    /// Sends `sent`, which runs `command`, and checks what the observers learn.
    fn observe(&mut self, command: &Command, sent: &Command) -> Result<()> {
        let watched = self.keys.keys().map(|(_, key)| key).chain(command);
        self.watcher
            .call(&[words("WATCH"), watched.cloned().collect()].concat())?;
        let reply = self.sender.call(sent)?;
        let is_aborted = self.watcher.pipeline(&[words("MULTI"), words("EXEC")])?[1].is_null();
        let is_read_only = self.is_read_only(command)?;
        let before = std::mem::replace(&mut self.keys, digests(&mut self.watcher)?);
        let pushes = self.pushes()?;
        let changed: Vec<_> = different(&before, &self.keys)
            .into_iter()
            .filter(|(db, _)| *db == 0)
            .collect();
        if reply.is_error() || is_read_only {
            ensure!(
                changed.is_empty() && !is_aborted && pushes.is_empty(),
                "it must change nothing: {reply}"
            );
            return Ok(());
        }
        for (_, key) in changed {
            let name = key.escape_ascii();
            let has = |kind: &str| pushes.contains(&(kind.to_owned(), key.clone()));
            ensure!(is_aborted, "{name} has changed, but WATCH does not notice");
            ensure!(
                has("invalidate"),
                "{name} has changed, but caching clients are not told"
            );
            ensure!(
                has("pmessage") || !command.contains(key),
                "{name} has changed without a notification"
            );
        }
        self.sender.expect("WAIT 1 0", ":1\r\n")?;
        let digest = self.watcher.say("DEBUG DIGEST")?;
        if self.replica.say("DEBUG DIGEST")? != digest {
            // Without the different data, the following commands can still be checked.
            self.sender
                .pipeline(&[words("FLUSHALL"), words("WAIT 1 0")])?;
            self.keys.clear();
            self.pushes()?;
            anyhow::bail!("the replica has other data");
        }
        Ok(())
    }

    fn is_read_only(&mut self, command: &Command) -> Result<bool> {
        let info = self
            .watcher
            .call(&[b"COMMAND".as_slice(), b"INFO", &command[0]])?;
        let flags = info
            .items()
            .and_then(|all| all.first()?.items()?.get(2)?.items());
        Ok(flags
            .context("flags")?
            .contains(&Value::Simple(b"readonly".to_vec())))
    }
}

/// Observes generated commands. `wrap` makes the request that runs a command.
fn observe_all(setup: &Setup, seed: u64, wrap: fn(&Command) -> Command) -> Result<()> {
    let mut servers = start_chain(&[launch(setup), launch(setup)])?;
    let mut observers = Observers::connect(&servers[0], &servers[1])?;
    let mut findings = Findings::default();
    let mut failed = BTreeSet::new();
    let count = by_depth(200, 1_000);
    let commands = (0..rounds())
        .flat_map(|round| plan(seed + round, count, &[ModuleExtras, BadArguments]).commands());
    for command in commands.filter(|command| !is_one_of(command, LEFT_OUT)) {
        let verdict = observers.observe(&command, &wrap(&command));
        // The first failure of each command is enough.
        if verdict.is_err() && failed.insert(command[0].to_ascii_uppercase()) {
            findings.row(&format!("seed {seed}, {}", shown(&command)), verdict);
            for server in &mut servers {
                let is_alive = server
                    .client()
                    .and_then(|mut client| client.say("PING"))
                    .is_ok();
                ensure!(is_alive, "{}\n{}", shown(&command), tail(&server.log()));
            }
        }
    }
    findings.verdict()
}

fn every_change_is_announced_and_replicated(setup: &Setup) -> Result<()> {
    observe_all(setup, seed()?, Command::clone)
}

fn every_change_in_a_script_is_announced_and_replicated(setup: &Setup) -> Result<()> {
    observe_all(setup, seed()? + 100, |command| {
        [
            vec!["EVAL".into(), RELAY.into(), "0".into()],
            command.clone(),
        ]
        .concat()
    })
}
