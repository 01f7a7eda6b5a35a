//! What runs in an experiment: a server, a primary with replicas or a cluster, with or without TLS, here or elsewhere.
//!
//! A [`System`] says which program runs with which backends, and a [`Setup`] adds the replicas and the first files. Only the
//! primaries are measured. They run on the servers' core, and all other servers on the core of the load generator.

use std::fs;
use std::iter;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_testkit::certificates::Certificates;
use dovetail_testkit::process::{TempDir, free_port};
use dovetail_testkit::{Cluster, Node};
use rustls::crypto::ring::kx_group;

use super::counters::Counters;
use super::lease::Lease;
use super::process::Server;
use super::remote::Remote;
use super::replicas::Replicas;
use super::setup::{Files, Setup};
use super::systems::System;
use super::testbed::Testbed;
use super::{ack, tls};
use crate::load::{Client, Endpoint, Fields};
use crate::measure::{Process, Usage};
use crate::record::Row;

/// Servers that are ready for a load. On drop the local ones are killed, and a remote one is emptied and restored.
#[derive(Debug)]
pub(crate) struct Deployment {
    pub(crate) endpoint: Endpoint,
    /// One process for each shard; none for a remote server.
    pub(super) primaries: Vec<Server>,
    pub(super) replicas: Option<Replicas>,
    _certificates: Option<Certificates>,
    _lease: Option<Lease>,
}

impl Deployment {
    /// Starts `system` without data.
    pub(crate) fn empty(system: &System, testbed: &Testbed) -> Result<Self> {
        Self::start(system, testbed, Setup::default())
    }

    /// Starts `system`, and waits until its replicas have all data. Refuses a combination that has no meaning.
    pub(crate) fn start(system: &System, testbed: &Testbed, setup: Setup) -> Result<Self> {
        if system.kind.is_null() {
            return Self::spawn(system, testbed, Setup::default());
        }
        ensure!(
            system.takes_files() || matches!(setup.files, Files::None),
            "a remote server or a cluster cannot start from an RDB file"
        );
        if let Some(remote) = &system.remote {
            return Self::borrow(system, remote, testbed, &setup);
        }

        let has_rdb = matches!(setup.files, Files::Rdb(_));
        let deployment = Self::spawn(system, testbed, setup)?;
        if has_rdb {
            let mut client = deployment.client()?;
            ensure!(
                client.keys_in_all_databases()? > 0,
                "the server has loaded no key from the RDB file; with an AOF, a server may ignore that file"
            );
            // After loading the file of a primary, Dovetail holds writes while it waits for replicas. That must not be measured.
            client.call(&["DEL", "dovetail-bench: no such key"])?;
        }
        Ok(deployment)
    }

    fn borrow(system: &System, remote: &Remote, testbed: &Testbed, setup: &Setup) -> Result<Self> {
        ensure!(
            setup.replicas.is_none()
                && setup.delay.is_none()
                && (ack::of(system).is_none() || ack::waits(system)),
            "a remote server has its own replicas and network: compare values of replication-mode, or use ack=wait"
        );

        let endpoint = remote.endpoint()?;
        let lease = Lease::acquire(&endpoint, &system.options)?;
        let mut version = Client::connect(&endpoint)?.product_version();
        if !endpoint.owners.is_empty() {
            version += &format!(", cluster of {} primaries", endpoint.nodes.len());
        }
        testbed.note_version(&system.name, &format!("{version}, remote"), None);
        testbed.note_settings(system);
        Ok(Self {
            endpoint,
            primaries: Vec::new(),
            replicas: None,
            _certificates: None,
            _lease: Some(lease),
        })
    }

    fn spawn(system: &System, testbed: &Testbed, setup: Setup) -> Result<Self> {
        let certificates = system.is_tls.then(Certificates::new).transpose()?;
        let shards = system.shards;
        let mut replicas = Replicas::plan(&system.plain(), testbed, &setup, shards)?;
        let system = replicas
            .as_ref()
            .map_or_else(|| system.plain(), |replicas| replicas.of_primary.clone());

        let mut files = Some(directory_with(setup.files, testbed)?);
        let mut nodes = Vec::new();
        let mut addrs = Vec::new();
        for _ in 0..shards.max(1) {
            let directory = files.take().map_or_else(|| testbed.scratch(), Ok)?;
            let (node, addr) = primary(&system, testbed, directory, certificates.as_ref())?;
            nodes.push(node);
            addrs.push(addr);
        }

        let mut endpoint = Endpoint::from(addrs[0]);
        endpoint.nodes = addrs.into_iter().map(Into::into).collect();
        if let Some(certificates) = &certificates {
            let config = tls::client_config(certificates, kx_group::X25519)?;
            endpoint.tls = Some(Arc::new(config));
        }

        let primaries = match (shards, &mut replicas) {
            (0, None) => vec![Server::start_on(nodes.remove(0))?],
            (0, Some(replicas)) => vec![Server::of(replicas.start(nodes.remove(0), testbed)?)?],
            (_, replicas) => {
                let slots = Cluster::even_slots(shards);
                endpoint.owners = (slots.iter().enumerate())
                    .flat_map(|(owner, range)| iter::repeat_n(owner, range.len()))
                    .collect();
                let nodes = match replicas {
                    Some(replicas) => replicas.start_cluster(nodes, &slots, testbed)?,
                    None => Cluster::of(nodes, &slots)?.nodes,
                };
                nodes.into_iter().map(Server::of).collect::<Result<_>>()?
            }
        };
        testbed.note(&system, primaries[0].node())?;

        Ok(Self {
            endpoint,
            primaries,
            replicas,
            _certificates: certificates,
            _lease: None,
        })
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(&self.endpoint)
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.primaries.is_empty()
    }

    /// The primary, for a measurement that needs its process or its files.
    pub(crate) fn server(&self) -> Result<&Server> {
        match &self.primaries[..] {
            [] => bail!(
                "this benchmark must start the server itself, so it cannot measure a remote one"
            ),
            [server] if self.endpoint.owners.is_empty() => Ok(server),
            _ => bail!(
                "this benchmark kills one server or reads its files, so it cannot measure a cluster"
            ),
        }
    }

    pub(crate) fn replicas(&self) -> Result<&Replicas> {
        self.replicas.as_ref().context("the server has no replicas")
    }

    /// The process of the primary, if there is exactly one, and it is local.
    pub(crate) fn process(&self) -> Option<Process> {
        match &self.primaries[..] {
            [server] => Some(server.process),
            _ => None,
        }
    }

    /// The sum of a value over the local primaries; `None` for a remote server.
    pub(crate) fn sum_of(&self, value: fn(Process) -> Result<u64>) -> Result<Option<u64>> {
        let values = self.primaries.iter().map(|server| value(server.process));
        (!self.is_remote()).then(|| values.sum()).transpose()
    }

    /// Runs `work`. Returns its result, and the resources that all primaries together have used
    /// meanwhile. For a remote server they come from its INFO. A value that INFO lacks is NaN,
    /// which rows leave out.
    pub(crate) fn usage_during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Usage)> {
        // Connect first, so that the handshake and the login do not count.
        let mut client = self.is_remote().then(|| self.client()).transpose()?;
        let mut read = || -> Result<Vec<Usage>> {
            match &mut client {
                Some(client) => Ok(client.info_of_each("cpu")?.iter().map(usage_in).collect()),
                None => self
                    .primaries
                    .iter()
                    .map(|server| server.process.usage())
                    .collect(),
            }
        };

        let before = read()?;
        let result = work()?;
        let mut sum = Usage::default();
        for (after, before) in read()?.into_iter().zip(before) {
            sum = sum.plus(after.since(before));
        }
        Ok((result, sum))
    }

    /// Runs `work`. Returns its result, and how much the counters of all primaries have grown meanwhile.
    pub(crate) fn counters_during<T>(
        &self,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<(T, Counters)> {
        let mut observer = self.client()?;
        let before = observer.info_of_each("everything")?;
        let result = work()?;
        let after = observer.info_of_each("everything")?;
        Ok((result, Counters::between(&before, &after)))
    }

    /// Runs `work`. If a local server has exited meanwhile, the error reports the exit.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        for server in &mut self.primaries {
            server.watched(|_| Ok(()))?;
        }
        result
    }

    /// Notes in the row what a reader must know about the replication.
    pub(crate) fn describe(&self, row: &mut Row) {
        if let Some(replicas) = &self.replicas {
            replicas.describe(row);
        }
    }

    /// Ends the primary as a failure of its machine does: what it has sent and what has not arrived yet is lost.
    pub(crate) fn fail_primary(&mut self) -> Result<()> {
        self.server()?;
        if let Some(replicas) = &mut self.replicas {
            replicas.lose_uplink();
        }
        self.primaries[0].kill_now()
    }

    /// Kills all servers, and returns the files of the primary.
    pub(crate) fn crash(mut self) -> Result<TempDir> {
        self.server()?;
        Ok(self.primaries.remove(0).crash())
    }
}

impl From<&Deployment> for Endpoint {
    fn from(deployment: &Deployment) -> Self {
        deployment.endpoint.clone()
    }
}

fn directory_with(files: Files, testbed: &Testbed) -> Result<TempDir> {
    match files {
        Files::None => testbed.scratch(),
        Files::Folder(directory) => Ok(directory),
        Files::Rdb(path) => {
            let directory = testbed.scratch()?;
            fs::copy(&path, directory.path().join("dump.rdb"))
                .with_context(|| path.display().to_string())?;
            Ok(directory)
        }
    }
}

/// A primary that does not run yet, and its address for clients. Other servers reach it without TLS.
fn primary(
    system: &System,
    testbed: &Testbed,
    directory: TempDir,
    certificates: Option<&Certificates>,
) -> Result<(Node, SocketAddr)> {
    let core = testbed.pinning.server;
    let Some(certificates) = certificates else {
        let node = system.node(directory, core)?;
        let addr = node.public_address();
        return Ok((node, addr));
    };

    let port = free_port()?;
    let system = system.with_options(tls::server_options(certificates, port));
    Ok((
        system.node(directory, core)?,
        (Ipv4Addr::LOCALHOST, port).into(),
    ))
}

/// The CPU times in `INFO cpu`. A child counts there only when it has ended.
pub(crate) fn usage_in(info: &Fields) -> Usage {
    let seconds = |name| {
        info.field(name)
            .and_then(|text| text.parse().ok())
            .unwrap_or(f64::NAN)
    };
    // A server that never forks may lack these fields.
    let children_user = seconds("used_cpu_user_children").max(0.0);
    let children_system = seconds("used_cpu_sys_children").max(0.0);
    let user = seconds("used_cpu_user") + children_user;
    let system = seconds("used_cpu_sys") + children_system;
    Usage {
        cpu: user + system,
        main_thread: seconds("used_cpu_user_main_thread") + seconds("used_cpu_sys_main_thread"),
        user,
        system,
        children: children_user + children_system,
        sleeps: f64::NAN,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn children_of_a_remote_server_count() {
        let info =
            "used_cpu_sys:1\nused_cpu_user:2\nused_cpu_sys_children:4\nused_cpu_user_children:8";
        let usage = usage_in(&Fields(info.to_owned()));
        assert_eq!((usage.cpu, usage.children), (15.0, 12.0));
    }

    #[test]
    fn what_info_does_not_report_is_unknown_and_not_zero() {
        let usage = |text: &str| usage_in(&Fields(text.to_owned()));
        let before = usage("used_cpu_sys:1.0\nused_cpu_user:2.0");
        let used = usage("used_cpu_sys:1.5\nused_cpu_user:2.25").since(before);
        assert_eq!(used.cpu, 0.75);
        assert!(used.sleeps.is_nan() && usage("").since(usage("")).cpu.is_nan());
    }
}
