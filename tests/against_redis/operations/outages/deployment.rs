//! Real servers and their watcher: how they take a step, and what must hold afterwards.

use std::collections::BTreeSet;
use std::fs;
use std::ops::Range;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::durable::{children, send_signal};
use dovetail_tests::node::logs;
use dovetail_tests::process::CONFIG_FILE;
use dovetail_tests::{Info, Node, Value, until};

use super::cluster::Cluster;
use super::eventually;
use super::script::{FIRST_PRIMARY, Mode, Script, Step};
use super::sentinel::Sentinel;
use super::watcher::Watcher;
use crate::files::{configure, lose_data};
use crate::group::Kind;
use crate::host::{launch, unfinished_work};
use crate::layout::Name;
use crate::script::Program;

/// With this pause after each key, a save outlasts a failover.
const SLOW_SAVE_MICROS_PER_KEY: u64 = 300_000;

pub(super) type Keys = BTreeSet<String>;

pub(super) struct Deployment {
    kind: Kind,
    servers: Vec<Server>,
    watcher: Box<dyn Watcher>,
    /// The nodes that servers have moved away from. They keep other tests from getting their ports.
    former_nodes: Vec<Node>,
}

struct Server {
    name: Name,
    node: Node,
    life: Life,
    /// Its configuration before any failover.
    first_config: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Life {
    /// It has not crashed.
    First,
    Crashed,
    Restarted(Program),
}

impl Deployment {
    /// Makes the folders and configuration files. No process runs yet.
    pub(super) fn new(kind: Kind, script: &Script) -> Result<Self> {
        let program = kind.program(script.watcher_in_mix);
        let watcher: Box<dyn Watcher> = match script.mode {
            Mode::Sentinel => Box::new(Sentinel::new(program, script.host)?),
            Mode::Cluster(validity) => Box::new(Cluster::new(program, validity, script.host)?),
        };

        let mut servers = Vec::new();
        for (index, persistence) in script.servers.iter().enumerate() {
            let mut node = Node::new(&launch(program)?)?;
            configure(&node, *persistence, None)?;
            watcher.configure(&mut node)?;
            servers.push(Server {
                name: Name(index),
                node,
                life: Life::First,
                first_config: String::new(),
            });
        }
        Ok(Self {
            kind,
            servers,
            watcher,
            former_nodes: Vec::new(),
        })
    }

    pub(super) fn take(&mut self, step: &Step) -> Result<()> {
        match *step {
            Step::Start { server, in_mix } => self.start(server, self.kind.program(in_mix)),
            Step::Watch => self.watcher.start(&self.servers[FIRST_PRIMARY.0].node),
            Step::Replicate => self.replicate(),
            Step::Remove(server) => self.remove(server),
            Step::Move { server, in_mix } => self.move_away(server, self.kind.program(in_mix)),
            Step::Write(ref numbers) => self.write(numbers.clone()),
            Step::Settle => eventually(|| self.check_quiet()),
            Step::Save(server) => self.node(server).run("SAVE").map(drop),
            Step::SaveSlowly(server, command) => self.save_slowly(server, command),
            Step::Crash(ref servers) => self.crash(servers),
            Step::LoseFiles(server) => lose_data(self.node(server)),
            Step::Detect => self.detect(),
            Step::CrashAll => self.crash_all(),
            Step::Recover => self.recover(),
        }
    }

    fn start(&mut self, name: Name, program: Program) -> Result<()> {
        let server = &mut self.servers[name.0];
        if server.life == Life::Crashed {
            server.life = Life::Restarted(program);
        }
        server.node.set_launch(&launch(program)?);
        server.node.spawn()?;
        server.node.await_field("loading", "0")
    }

    fn replicate(&mut self) -> Result<()> {
        for replica in &self.servers[1..] {
            self.watcher
                .attach(&replica.node, self.node(FIRST_PRIMARY))?;
        }
        for server in &mut self.servers {
            server.first_config = fs::read_to_string(server.node.dir().join(CONFIG_FILE))?;
        }
        // Otherwise the next write could still become part of a full sync.
        eventually(|| self.check_quiet())
    }

    fn remove(&mut self, name: Name) -> Result<()> {
        kill_with_children(&mut self.servers[name.0].node)?;
        eventually(|| self.watcher.check_gone(self.node(name).port()))
    }

    fn move_away(&mut self, name: Name, program: Program) -> Result<()> {
        self.remove(name)?;
        let old = self.node(name);
        lose_data(old)?;

        let mut new = Node::new(&launch(program)?)?;
        for entry in fs::read_dir(old.dir())? {
            let entry = entry?;
            fs::copy(entry.path(), new.dir().join(entry.file_name()))?;
        }
        self.watcher.configure(&mut new)?;
        let old = std::mem::replace(&mut self.servers[name.0].node, new);
        self.former_nodes.push(old);

        self.start(name, program)?;
        eventually(|| self.check_quiet())
    }

    /// The write is repeated until all is quiet, because a primary that has just returned can still be replaced.
    fn write(&self, numbers: Range<usize>) -> Result<()> {
        let pairs: Vec<String> = numbers.map(|n| format!("{{shop}}order:{n} paid")).collect();
        let command = format!("MSET {}", pairs.join(" "));
        eventually(|| {
            let primary = self.common_primary()?;
            primary.run(&command)?;
            let written = keys(primary)?;

            self.check_quiet()?;
            ensure!(self.common_keys()? == written, "the write was lost");
            Ok(())
        })
    }

    fn save_slowly(&self, server: Name, command: &str) -> Result<()> {
        let node = self.node(server);
        node.run(&format!(
            "CONFIG SET rdb-key-save-delay {SLOW_SAVE_MICROS_PER_KEY}"
        ))?;
        node.run(command)?;
        // The running save keeps its pace.
        node.run("CONFIG SET rdb-key-save-delay 0").map(drop)
    }

    fn crash(&mut self, names: &[Name]) -> Result<()> {
        for name in names {
            let server = &mut self.servers[name.0];
            server.life = Life::Crashed;
            kill_with_children(&mut server.node)?;
        }
        Ok(())
    }

    fn crash_all(&mut self) -> Result<()> {
        // A sentinel saves its quorum, and would be armed at its next start.
        self.watcher.disarm(&self.running_nodes())?;
        self.watcher.crash()?;

        let names: Vec<Name> = self.running().map(|server| server.name).collect();
        self.crash(&names)?;
        for server in &self.servers {
            fs::write(server.node.dir().join(CONFIG_FILE), &server.first_config)?;
        }
        Ok(())
    }

    /// Starts the watcher again. It must find back to the servers, whichever primary it remembers.
    fn recover(&mut self) -> Result<()> {
        self.watcher.restart()?;
        // Otherwise the speed of a sync would decide which data survive.
        eventually(|| self.common_keys())?;

        let servers = self.running_nodes();
        self.watcher.arm(&servers)?;
        eventually(|| self.check_quiet())?;
        self.watcher.disarm(&servers)
    }

    /// Lets the watcher act on the crash of the primary. It must promote a replica if one qualifies, and only then.
    fn detect(&self) -> Result<()> {
        let replicas = self.running_nodes();
        // What the watcher remembers from before the crash must not decide.
        eventually(|| {
            for replica in &replicas {
                let is_cut_off = info(replica)?.text("master_link_status")? == "down";
                ensure!(is_cut_off, "a replica has not noticed the crash");
            }
            self.watcher.check_view(&replicas)
        })?;
        let has_candidate = self.has_candidate()?;

        self.watcher.arm(&replicas)?;
        let promoted = eventually(|| {
            let has_refused = !has_candidate && self.watcher.has_tried(&replicas)?;
            let promoted = self.find_primary()?;
            ensure!(promoted.is_some() || has_refused, "no replica is promoted");
            Ok(promoted)
        })?;
        let Some(Server { name, .. }) = promoted else {
            return Ok(());
        };
        ensure!(
            has_candidate,
            "{name} is promoted, although it has no usable copy of the data"
        );

        // The old primary must not return in the middle of the failover.
        eventually(|| self.watcher.check_view(&replicas))?;
        self.watcher.disarm(&replicas)
    }

    /// Whether a running replica qualifies as the new primary.
    fn has_candidate(&self) -> Result<bool> {
        for server in self.running() {
            let Life::Restarted(program) = server.life else {
                return Ok(true);
            };
            // A replica without the data of its primary refuses KEYS.
            let has_keys = server
                .node
                .client()?
                .info_of("keyspace")?
                .get("db0")
                .is_some();
            if self.watcher.accepts_restarted(program, has_keys) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Fails unless all running servers and the watcher agree on the roles, and all files are written.
    fn check_quiet(&self) -> Result<()> {
        self.common_primary()?;
        for Server { name, node, .. } in self.running() {
            if let Some(work) = unfinished_work(&info(node)?)? {
                bail!("{name} has {work}");
            }
        }
        self.watcher.check_view(&self.running_nodes())
    }

    fn find_primary(&self) -> Result<Option<&Server>> {
        for server in self.running() {
            if info(&server.node)?.text("role")? == "master" {
                return Ok(Some(server));
            }
        }
        Ok(None)
    }

    /// The server that all other running servers follow.
    fn common_primary(&self) -> Result<&Node> {
        let primary = self.find_primary()?.context("there is no primary")?;
        for replica in self.running().filter(|server| server.name != primary.name) {
            let info = info(&replica.node)?;
            // See findings/restarted-replica-follows-another-replica.sh.
            let may_be_chained = replica.life == Life::Restarted(Program::Redis);
            let is_direct = info.get("master_port") == Some(&primary.node.port().to_string());
            let follows =
                info.get("master_link_status") == Some("up") && (is_direct || may_be_chained);
            ensure!(follows, "{} does not follow {}", replica.name, primary.name);
        }
        Ok(&primary.node)
    }

    /// The keys of the primary. Fails unless all running servers have the same.
    pub(super) fn common_keys(&self) -> Result<Keys> {
        let of_primary = keys(self.common_primary()?)?;
        for Server { name, node, .. } in self.running() {
            ensure!(
                keys(node)? == of_primary,
                "{name} has other keys than its primary"
            );
        }
        Ok(of_primary)
    }

    fn node(&self, name: Name) -> &Node {
        &self.servers[name.0].node
    }

    fn running(&self) -> impl Iterator<Item = &Server> {
        self.servers
            .iter()
            .filter(|server| server.node.is_running())
    }

    fn running_nodes(&self) -> Vec<&Node> {
        self.running().map(|server| &server.node).collect()
    }

    /// The end of each log.
    pub(super) fn logs(&self) -> String {
        self.servers
            .iter()
            .map(|it| format!("\n{}:{}", it.name, logs([&it.node])))
            .chain([self.watcher.logs()])
            .collect()
    }
}

/// Also kills the child that saves. That of Redis would outlive its parent, and keep the connections open.
fn kill_with_children(node: &mut Node) -> Result<()> {
    // This keeps it from starting another child.
    node.pause()?;
    until("the end of the child processes", || {
        let children = children(node.server()?.pid())?;
        for child in &children {
            send_signal(*child, "KILL")?;
        }
        Ok(children.is_empty().then_some(()))
    })?;
    node.kill()
}

fn info(node: &Node) -> Result<Info> {
    node.client()?.info_of("replication persistence")
}

fn keys(node: &Node) -> Result<Keys> {
    Ok(node
        .run("KEYS *")?
        .elements()
        .iter()
        .map(Value::text)
        .collect())
}
