//! A group of real servers that runs a script: how it takes a step, and when it is quiet again.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::node::logs;
use dovetail_tests::{Info, Value, until};

use crate::data::MOVED_KEYS;
use crate::files::{configure, lose_data};
use crate::host::{Host, unfinished_work};
use crate::layout::{Layout, Name};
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
    hosts: Vec<Host>,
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
        let hosts = layout.names().map(|_| Host::new());
        let hosts = hosts.collect::<Result<Vec<_>>>()?;
        for (host, member) in hosts.iter().zip(&layout.0) {
            let primary = member.file.primary.map(|name| hosts[name.0].node.port());
            configure(&host.node, member.file.persistence, primary)?;
        }
        Ok(Self { kind, hosts })
    }

    pub(crate) fn host(&mut self, name: Name) -> &mut Host {
        &mut self.hosts[name.0]
    }

    fn port(&self, name: Name) -> u16 {
        self.hosts[name.0].node.port()
    }

    /// Takes a step, whose result is `layout`. It does not wait for the consequences.
    pub(crate) fn take(&mut self, step: &Step, layout: &Layout) -> Result<()> {
        self.hosts.iter_mut().for_each(Host::begin_step);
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
                self.host(server).start(program, loads_slowly)?;
                self.check_first_role(server, layout)?;
                self.finish_loading(server)?;
                self.send(server, early_writes)?;
                self.signal(&late_replicas, "CONT")
            }
            Step::Stop(server) => self.host(server).stop(),
            Step::Crash(server) => self.host(server).node.kill(),
            Step::LoseFiles(server) => lose_data(&self.host(server).node),
            Step::BackUp(server) => self.host(server).back_up(),
            Step::Restore(server) => self.host(server).restore(),
            Step::TurnOnAof(server) => self.send(server, &["CONFIG SET appendonly yes"]),
            Step::Send(server, ref commands) => self.send(server, commands),
            Step::Follow {
                server,
                primary,
                host,
            } => {
                let command = format!("REPLICAOF {host} {}", self.port(primary));
                self.send(server, &[command])
            }
            Step::Migrate { from, to, host } => self.migrate(from, host, self.port(to)),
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
            self.host(server).run(command.as_ref())?;
        }
        Ok(())
    }

    fn migrate(&mut self, from: Name, host: &str, port: u16) -> Result<()> {
        let (port, timeout) = (port.to_string(), TIMEOUT.as_millis().to_string());
        let mut words = vec!["MIGRATE", host, &port, "", "0", &timeout, "REPLACE", "KEYS"];
        words.extend(MOVED_KEYS.split(' '));
        let reply = self.host(from).client()?.call(&words)?;
        ensure!(!reply.is_error(), "MIGRATE: {reply}");
        Ok(())
    }

    fn signal(&mut self, servers: &[Name], signal: &str) -> Result<()> {
        for server in servers {
            self.host(*server).node.server()?.signal(signal)?;
        }
        Ok(())
    }

    /// Checks that a server that has just started reports its configured role, whether or not it is still loading.
    fn check_first_role(&mut self, server: Name, layout: &Layout) -> Result<()> {
        let host = self.host(server);
        let questions = [vec!["INFO", "replication"], vec!["ROLE"], vec!["HELLO"]];
        let Ok(replies) = host.client()?.pipeline(&questions) else {
            let code = host.node.server_mut()?.wait_exit()?;
            bail!("{server} does not start: its exit code is {code}");
        };
        let info = Info::new(replies[0].text());
        let in_role = replies[1].elements().first().map(Value::text);
        let hello = replies[2].elements().iter().map(Value::text);
        let in_hello = hello.skip_while(|word| word != "role").nth(1);

        let roles = [
            info.text("role")?,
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
        let host = self.host(server);
        host.run("CONFIG SET key-load-delay 0")?;
        until("the end of loading", || {
            Ok((host.info()?.number("loading")? == 0).then_some(()))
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
                .host(server)
                .info()
                .with_context(|| server.to_string())?;
            if let Some(work) = unfinished_work(&info)? {
                return Ok(Some(format!("{server} has {work}")));
            }
        }
        Ok(None)
    }

    fn unrest_of_link(&mut self, server: Name, layout: &Layout) -> Result<Unrest> {
        let info = self.host(server).info()?;
        let Some(primary) = layout[server].live.primary else {
            return Ok((info.text("role")? != "master").then(|| "is no primary".to_owned()));
        };
        if info.get("master_port") != Some(&self.port(primary).to_string()) {
            return Ok(Some(format!("is no replica of {primary}")));
        }

        let is_connected = info.text("master_link_status")? == "up";
        if !layout[primary].is_running {
            return Ok(is_connected.then(|| format!("has not noticed that {primary} is down")));
        }
        // A replica that is cut off from all writes keeps its own replicas, but accepts no new ones.
        if layout.source_of(server).is_none() {
            return Ok(None);
        }

        let of_primary = self.host(primary).info()?;
        let port = self.port(server).to_string();
        let is_online = of_primary
            .online_replicas()
            .any(|replica| replica.get("port") == Some(&port));
        let has_caught_up = is_connected && is_online && position(&info)? == position(&of_primary)?;
        Ok((!has_caught_up).then(|| format!("does not follow {primary}")))
    }

    /// The end of each server's log.
    pub(crate) fn logs(&self) -> String {
        let hosts = self.hosts.iter().enumerate();
        hosts
            .map(|(index, host)| format!("\n{}:{}", Name(index), logs([&host.node])))
            .collect()
    }
}

fn position(info: &Info) -> Result<(&str, &str)> {
    Ok((
        info.text("master_replid")?,
        info.text("master_repl_offset")?,
    ))
}
