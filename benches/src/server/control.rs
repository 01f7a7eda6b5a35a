//! Kills, pauses, restarts, adds and promotes the servers of a deployment while a load runs.
//!
//! Servers keep their numbers through a failover: 0 is the first primary, and the replicas follow in the order of their start.

use anyhow::{Context as _, Result, ensure};
use dovetail_seam::replication::LINK_HOST;
use dovetail_testkit::Node;

use super::ack::Route;
use super::deployment::Deployment;
use super::process::Server;
use super::replicas::offset;
use super::systems::System;
use super::testbed::Testbed;
use crate::load::{Client, Endpoint};
use crate::measure::Process;
use crate::parameters::choice;

choice! {
    /// What can happen to the process of a server.
    pub(crate) enum Action {
        Kill = "kill",
        Pause = "pause",
        Resume = "resume",
        Restart = "restart",
        AddReplica = "add-replica",
        Promote = "promote",
    }
}

#[derive(Debug)]
pub(crate) struct Control<'a> {
    deployment: &'a mut Deployment,
    system: &'a System,
    testbed: &'a Testbed,
    added: Vec<Node>,
    /// The number of the present primary.
    primary: usize,
    /// The servers that are down, and those that are paused, each from the first to the latest.
    killed: Vec<usize>,
    paused: Vec<usize>,
}

impl<'a> Control<'a> {
    pub(crate) fn new(
        deployment: &'a mut Deployment,
        system: &'a System,
        testbed: &'a Testbed,
    ) -> Self {
        Self {
            deployment,
            system,
            testbed,
            added: Vec::new(),
            primary: 0,
            killed: Vec::new(),
            paused: Vec::new(),
        }
    }

    /// The direct way to a server, or by default to the present primary.
    pub(crate) fn endpoint(&self, server: Option<usize>) -> Result<Endpoint> {
        match server.unwrap_or(self.primary) {
            0 => Ok(self.deployment.endpoint.clone()),
            replica => Ok(self.node(replica)?.into()),
        }
    }

    /// The processes of the present primaries. There are none for a remote server, and for one that is down.
    pub(crate) fn processes(&self) -> Vec<Process> {
        let nodes = match self.primary {
            0 => Vec::from_iter(self.deployment.primaries.iter().map(Server::node)),
            replica => Vec::from_iter(self.node(replica)),
        };
        let processes = nodes.into_iter().flat_map(Process::of);
        processes
            .filter(|_| !self.killed.contains(&self.primary))
            .collect()
    }

    /// Without a `server`, `resume` and `restart` take the latest that was paused or killed, and `promote` the best replica.
    /// All else is for the primary.
    pub(crate) fn act(&mut self, action: Action, server: Option<usize>) -> Result<()> {
        self.system.ensure_killable()?;
        let stopped = match action {
            Action::Resume => self.paused.last().copied(),
            Action::Restart => self.killed.last().copied(),
            _ => None,
        };
        let number = server.or(stopped).unwrap_or(self.primary);
        match action {
            Action::Kill => {
                ensure!(
                    !self.killed.contains(&number),
                    "that server is down already"
                );
                self.node_mut(number)?.send_kill()?;
                self.paused.retain(|&other| other != number);
                self.killed.push(number);
            }
            Action::Pause => {
                self.node_mut(number)?.pause()?;
                self.paused.push(number);
            }
            Action::Resume => {
                ensure!(self.paused.contains(&number), "that server is not paused");
                self.resume(number)?;
            }
            Action::Restart => self.restart(number)?,
            Action::AddReplica => self.add_replica(number)?,
            Action::Promote => self.promote(server)?,
        }
        Ok(())
    }

    /// Lets all paused servers go on, so that their clients get their last replies.
    pub(crate) fn resume_all(&mut self) -> Result<()> {
        while let Some(&number) = self.paused.last() {
            self.resume(number)?;
        }
        Ok(())
    }

    /// Fails with the log of a server that has exited although no event has killed it.
    pub(crate) fn ensure_alive(&mut self) -> Result<()> {
        if !self.killed.contains(&0) {
            self.deployment.watched(|_| Ok(()))?;
        }
        for number in 1..self.nodes().count() {
            if !self.killed.contains(&number) {
                self.node_mut(number)?.server_mut()?.assert_alive()?;
            }
        }
        Ok(())
    }

    fn resume(&mut self, number: usize) -> Result<()> {
        self.paused.retain(|&other| other != number);
        self.node_mut(number)?.resume()
    }

    /// Starts a server again with its files. Unless it is the primary, it then follows that.
    fn restart(&mut self, number: usize) -> Result<()> {
        self.killed.retain(|&other| other != number);
        self.paused.retain(|&other| other != number);
        self.node_mut(number)?.spawn()?;
        if number == self.primary {
            return Ok(());
        }

        let node = self.node(number)?;
        node.await_ready()?;
        let is_added = number >= self.nodes().count() - self.added.len();
        match self.route() {
            Route::Members if !is_added => Ok(()),
            Route::Log | Route::Outside if !is_added => {
                node.run(&format!("REPLICAOF {LINK_HOST} 0")).map(drop)
            }
            _ => node.follow(self.node(self.primary)?.public_address()),
        }
    }

    /// Starts an empty server that follows the `source` directly, whatever the way of the other replicas.
    fn add_replica(&mut self, source: usize) -> Result<()> {
        let system = match &self.deployment.replicas {
            Some(replicas) if replicas.route == Route::Direct => replicas.of_replica.clone(),
            _ => self.system.plain(),
        };
        let mut replica = self.testbed.replicas(&system, 1)?.remove(0);
        replica.restart()?;
        replica.follow(self.node(source)?.public_address())?;
        self.added.push(replica);
        Ok(())
    }

    /// Makes a replica the primary, and lets the running servers follow it. Members elect one themselves.
    fn promote(&mut self, chosen: Option<usize>) -> Result<()> {
        if let Some(replicas) = &self.deployment.replicas
            && replicas.route != Route::Direct
        {
            ensure!(
                chosen.is_none(),
                "with this ack, promote chooses the replica itself"
            );
            let port = replicas
                .promote()?
                .context("the server has no replicas")?
                .port();
            self.primary = self.nodes().take_while(|node| node.port() != port).count();
            return Ok(());
        }

        let mut offsets = Vec::new();
        for (number, node) in self.nodes().enumerate() {
            if number != self.primary
                && node.is_running()
                && chosen.is_none_or(|chosen| chosen == number)
            {
                offsets.push((offset(&mut Client::connect(node)?)?, number));
            }
        }
        let best = offsets.into_iter().max();
        (_, self.primary) =
            best.context("no such replica runs: give replicas=2, or an event add-replica")?;

        let primary = self.node(self.primary)?;
        primary.run("REPLICAOF NO ONE")?;
        let mut others = self
            .nodes()
            .filter(|node| node.is_running() && node.port() != primary.port());
        others.try_for_each(|node| node.follow(primary.public_address()))
    }

    fn route(&self) -> Route {
        let replicas = self.deployment.replicas.as_ref();
        replicas.map_or(Route::Direct, |replicas| replicas.route)
    }

    fn nodes(&self) -> impl Iterator<Item = &Node> {
        let first = self.deployment.primaries.first().map(Server::node);
        let replicas = self.deployment.replicas.iter().flat_map(|all| &all.nodes);
        first.into_iter().chain(replicas).chain(&self.added)
    }

    fn node(&self, number: usize) -> Result<&Node> {
        self.nodes()
            .nth(number)
            .with_context(|| missing_replica(number))
    }

    fn node_mut(&mut self, number: usize) -> Result<&mut Node> {
        let first = self.deployment.primaries.first_mut().map(Server::node_mut);
        let replicas = self
            .deployment
            .replicas
            .iter_mut()
            .flat_map(|all| &mut all.nodes);
        let mut nodes = first.into_iter().chain(replicas).chain(&mut self.added);
        nodes.nth(number).with_context(|| missing_replica(number))
    }
}

/// The error for the number of a replica that does not exist.
pub(crate) fn missing_replica(number: usize) -> String {
    format!("there is no replica{number}: give replicas={number}")
}
