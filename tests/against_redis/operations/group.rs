//! A group of real servers that runs a script: how it takes a step, and when it is quiet again.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::{Value, until};

use crate::layout::{Layout, Name};
use crate::node::{Info, Node};
use crate::script::{Program, Step};

/// The first pause between two looks at a group. Later ones are longer, to leave the CPU to hundreds of servers.
const FIRST_PAUSE: Duration = Duration::from_millis(20);

/// The programs that a group runs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kind {
    Redis,
    Dovetail,
    /// Each start chooses the program anew.
    Mixed,
}

pub(crate) struct Group {
    pub(crate) kind: Kind,
    nodes: Vec<Node>,
}

/// The reason why a group is not quiet yet.
type Unrest = Option<String>;

impl Kind {
    /// The program for a start at which the mixed group runs `in_mix`.
    pub(crate) const fn program(self, in_mix: Program) -> Program {
        match self {
            Self::Redis => Program::Redis,
            Self::Dovetail => Program::Dovetail,
            Self::Mixed => in_mix,
        }
    }
}

impl Group {
    /// Makes the folders and configuration files. No server runs yet.
    pub(crate) fn new(kind: Kind, layout: &Layout) -> Result<Self> {
        let nodes = layout.names().map(|_| Node::new());
        let nodes = nodes.collect::<Result<Vec<_>>>()?;
        for (node, member) in nodes.iter().zip(&layout.0) {
            let primary = member.file.primary.map(|name| nodes[name.0].port());
            node.configure(member.file.persistence, primary)?;
        }
        Ok(Self { kind, nodes })
    }

    pub(crate) fn node(&mut self, name: Name) -> &mut Node {
        &mut self.nodes[name.0]
    }

    fn port(&self, name: Name) -> u16 {
        self.nodes[name.0].port()
    }

    /// Takes a step, whose result is `layout`. It does not wait for the consequences.
    pub(crate) fn take(&mut self, step: &Step, layout: &Layout) -> Result<()> {
        self.nodes.iter_mut().for_each(Node::begin_step);
        match *step {
            Step::Start {
                server,
                in_mix,
                loads_slowly,
                ref early_writes,
            } => {
                let program = self.kind.program(in_mix);
                let late_replicas: Vec<Name> = layout
                    .replicas_of(server)
                    .filter(|_| !early_writes.is_empty())
                    .collect();

                self.signal(&late_replicas, "STOP")?;
                self.node(server).start(program, loads_slowly)?;
                self.check_first_role(server, layout)?;
                self.finish_loading(server)?;
                self.send(server, early_writes)?;
                self.signal(&late_replicas, "CONT")
            }
            Step::Stop(server) => self.node(server).stop(),
            Step::Crash(server) => self.node(server).kill(),
            Step::LoseFiles(server) => self.node(server).lose_files(),
            Step::BackUp(server) => self.node(server).back_up(),
            Step::Restore(server) => self.node(server).restore(),
            Step::TurnOnAof(server) => self.send(server, &["CONFIG SET appendonly yes"]),
            Step::Send(server, ref commands) => self.send(server, commands),
            Step::Follow { server, primary } => {
                let command = format!("REPLICAOF 127.0.0.1 {}", self.port(primary));
                self.send(server, &[command])
            }
            Step::Promote(server) => self.send(server, &["REPLICAOF NO ONE"]),
            Step::Failover { from, to } => {
                let command = format!("FAILOVER TO 127.0.0.1 {}", self.port(to));
                self.send(from, &[command])
            }
            Step::RewriteConfig(server) => self.send(server, &["CONFIG REWRITE"]),
        }
    }

    fn send(&mut self, server: Name, commands: &[impl AsRef<str>]) -> Result<()> {
        for command in commands {
            self.node(server).run(command.as_ref())?;
        }
        Ok(())
    }

    fn signal(&mut self, servers: &[Name], signal: &str) -> Result<()> {
        for server in servers {
            self.node(*server).server()?.signal(signal)?;
        }
        Ok(())
    }

    /// Checks that a server that has just started reports its configured role, whether or not it is still loading.
    fn check_first_role(&mut self, server: Name, layout: &Layout) -> Result<()> {
        let node = self.node(server);
        let questions = [vec!["INFO", "replication"], vec!["ROLE"], vec!["HELLO"]];
        let Ok(replies) = node.client()?.pipeline(&questions) else {
            let code = node.server()?.wait_exit()?;
            bail!("{server} does not start: its exit code is {code}");
        };
        let info = Info(replies[0].text());
        let in_role = replies[1].elements().first().map(Value::text);
        let hello = replies[2].elements().iter().map(Value::text);
        let in_hello = hello.skip_while(|word| word != "role").nth(1);

        let roles = [
            info.get("role"),
            &in_role.unwrap_or_default(),
            &in_hello.unwrap_or_default(),
        ]
        .join(", ");
        let expected = match layout[server].live.primary {
            Some(_) => "slave, slave, replica",
            None => "master, master, master",
        };
        ensure!(
            roles == expected,
            "while {server} loads, its roles in INFO, ROLE and HELLO are {roles}"
        );
        Ok(())
    }

    fn finish_loading(&mut self, server: Name) -> Result<()> {
        let node = self.node(server);
        node.run("CONFIG SET key-load-delay 0")?;
        until("the end of loading", || {
            Ok((node.info()?.get("loading") == "0").then_some(()))
        })
    }

    /// Waits until each server has its role, each replica that can reach a primary has caught up, and all files are written.
    pub(crate) fn await_quiet(&mut self, layout: &Layout) -> Result<()> {
        let start = Instant::now();
        loop {
            let Some(unrest) = self.unrest(layout)? else {
                return Ok(());
            };
            if start.elapsed() > TIMEOUT {
                bail!("after {} s, {unrest}", TIMEOUT.as_secs());
            }
            thread::sleep(FIRST_PAUSE + start.elapsed() / 5);
        }
    }

    fn unrest(&mut self, layout: &Layout) -> Result<Unrest> {
        for server in layout.running() {
            if let Some(unrest) = self.unrest_of_link(server, layout)? {
                return Ok(Some(format!("{server} {unrest}")));
            }
        }
        // Syncs start saves and rewrites, so look for those only when all syncs are over.
        for server in layout.running() {
            let info = self
                .node(server)
                .info()
                .with_context(|| server.to_string())?;
            if let Some(work) = info.unfinished_work() {
                return Ok(Some(format!("{server} has {work}")));
            }
        }
        Ok(None)
    }

    fn unrest_of_link(&mut self, server: Name, layout: &Layout) -> Result<Unrest> {
        let info = self.node(server).info()?;
        let Some(primary) = layout[server].live.primary else {
            return Ok((info.get("role") != "master").then(|| "is no primary".to_owned()));
        };
        if info.get("master_port") != self.port(primary).to_string() {
            return Ok(Some(format!("is no replica of {primary}")));
        }

        let is_connected = info.get("master_link_status") == "up";
        if !layout[primary].is_running {
            return Ok(is_connected.then(|| format!("has not noticed that {primary} is down")));
        }
        // A replica that is cut off from all writes keeps its own replicas, but accepts no new ones.
        if layout.source_of(server).is_none() {
            return Ok(None);
        }

        let of_primary = self.node(primary).info()?;
        let has_caught_up = is_connected
            && of_primary.has_online_replica(self.port(server))
            && position(&info) == position(&of_primary);
        Ok((!has_caught_up).then(|| format!("does not follow {primary}")))
    }

    /// The end of each server's log.
    pub(crate) fn logs(&self) -> String {
        let nodes = self.nodes.iter().enumerate();
        nodes
            .map(|(index, node)| node.end_of_log(Name(index)))
            .collect()
    }
}

fn position(info: &Info) -> (&str, &str) {
    (info.get("master_replid"), info.get("master_repl_offset"))
}
