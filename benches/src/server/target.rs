//! Any server under test: a local process or a local cluster, with or without TLS, or one that runs elsewhere.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::certificates::Certificates;
use dovetail_testkit::process::free_port;
use rustls::crypto::ring::kx_group;

use super::lease::Lease;
use super::process::Server;
use super::remote::Remote;
use super::systems::System;
use super::testbed::Testbed;
use super::{cluster, tls};
use crate::load::{Client, Endpoint, Fields};
use crate::measure::{Process, Usage};

/// An empty server or cluster for a benchmark that only sends requests. A benchmark that needs the process or its
/// files uses a [`Server`].
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) endpoint: Endpoint,
    /// The local processes; none for a remote server.
    servers: Vec<Server>,
    _certificates: Option<Certificates>,
    _lease: Option<Lease>,
}

impl Target {
    pub(crate) fn start(system: &System, testbed: &Testbed) -> Result<Self> {
        match &system.remote {
            Some(remote) => Self::borrow(system, remote, testbed),
            None => Self::spawn(system, testbed, None),
        }
    }

    /// Starts a local server with a copy of the RDB file at the path `rdb`.
    pub(crate) fn loading(system: &System, testbed: &Testbed, rdb: &str) -> Result<Self> {
        ensure!(
            system.remote.is_none() && system.shards == 0,
            "a remote server or a cluster cannot start from an RDB file"
        );
        let target = Self::spawn(system, testbed, Some(rdb))?;
        ensure!(
            target.client()?.info("keyspace")?.0.contains("keys="),
            "the server has loaded no key from {rdb}; with an AOF, a server may ignore the RDB file"
        );
        // After loading the file of a primary, Dovetail holds writes while it waits for replicas. That must not be measured.
        target
            .client()?
            .call(&["DEL", "dovetail-bench: no such key"])?;
        Ok(target)
    }

    fn borrow(system: &System, remote: &Remote, testbed: &Testbed) -> Result<Self> {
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
            servers: Vec::new(),
            _certificates: None,
            _lease: Some(lease),
        })
    }

    /// Starts each node, with a copy of `rdb` if given. Joins shards into a cluster.
    fn spawn(system: &System, testbed: &Testbed, rdb: Option<&str>) -> Result<Self> {
        let certificates = system.is_tls.then(Certificates::new).transpose()?;
        let (mut servers, mut addrs, mut bus_ports) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..system.shards.max(1) {
            let mut node = system.clone();
            (node.is_tls, node.shards) = (false, 0);
            let mut tls_port = None;
            if let Some(certificates) = &certificates {
                let port = *tls_port.insert(free_port()?);
                node.options.extend(tls::server_options(certificates, port));
            }
            if system.shards > 0 {
                let port = free_port()?;
                node.options.extend(cluster::node_options(port));
                bus_ports.push(port);
            }

            let directory = testbed.scratch()?;
            if let Some(rdb) = rdb {
                std::fs::copy(rdb, directory.path().join("dump.rdb")).context(rdb.to_owned())?;
            }
            let server = testbed.start_in(&node, directory, testbed.pinning.server)?;
            let mut addr = server.addr;
            addr.set_port(tls_port.unwrap_or(addr.port()));
            addrs.push(addr);
            servers.push(server);
        }

        let mut endpoint = Endpoint::from(addrs[0]);
        endpoint.nodes = addrs.into_iter().map(Into::into).collect();
        if let Some(certificates) = &certificates {
            endpoint.tls = Some(Arc::new(tls::client_config(
                certificates,
                kx_group::X25519,
            )?));
        }
        if system.shards > 0 {
            endpoint.owners = cluster::join(&servers, &bus_ports)?;
        }

        Ok(Self {
            endpoint,
            servers,
            _certificates: certificates,
            _lease: None,
        })
    }

    pub(crate) fn client(&self) -> Result<Client> {
        Client::connect(&self.endpoint)
    }

    pub(crate) fn is_remote(&self) -> bool {
        self.servers.is_empty()
    }

    /// The process, if the target is exactly one local process.
    pub(crate) fn process(&self) -> Option<Process> {
        match &self.servers[..] {
            [server] => Some(server.process),
            _ => None,
        }
    }

    /// The sum of a value over the local processes; `None` for a remote server.
    pub(crate) fn sum_of(&self, value: fn(Process) -> Result<u64>) -> Result<Option<u64>> {
        let values = self.servers.iter().map(|server| value(server.process));
        (!self.is_remote()).then(|| values.sum()).transpose()
    }

    /// Runs `work`. Returns its result, and the resources that all nodes together have used
    /// meanwhile. For a remote server they come from its INFO. A value that INFO lacks is NaN,
    /// which rows leave out.
    pub(crate) fn usage_during<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<(T, Usage)> {
        // Connect first, so that the handshake and the login do not count.
        let mut client = self.is_remote().then(|| self.client()).transpose()?;
        let mut read = || -> Result<Vec<Usage>> {
            match &mut client {
                Some(client) => Ok(client.info_of_each("cpu")?.iter().map(usage_in).collect()),
                None => self
                    .servers
                    .iter()
                    .map(|server| server.process.usage())
                    .collect(),
            }
        };

        let before = read()?;
        let result = work()?;
        let mut sum = Usage::default();
        for (after, before) in read()?.into_iter().zip(before) {
            let used = after.since(before);
            sum.cpu += used.cpu;
            sum.main_thread += used.main_thread;
            sum.user += used.user;
            sum.system += used.system;
            sum.children += used.children;
            sum.sleeps += used.sleeps;
        }
        Ok((result, sum))
    }

    /// Runs `work`. If a local server has exited meanwhile, the error reports the exit.
    pub(crate) fn watched<T>(&mut self, work: impl FnOnce(&Self) -> Result<T>) -> Result<T> {
        let result = work(self);
        for server in &mut self.servers {
            server.watched(|_| Ok(()))?;
        }
        result
    }
}

impl From<Server> for Target {
    fn from(server: Server) -> Self {
        Self {
            endpoint: server.addr.into(),
            servers: vec![server],
            _certificates: None,
            _lease: None,
        }
    }
}

impl From<&Target> for Endpoint {
    fn from(target: &Target) -> Self {
        target.endpoint.clone()
    }
}

impl From<&Server> for Endpoint {
    fn from(server: &Server) -> Self {
        server.addr.into()
    }
}

/// The CPU times in `INFO cpu`. A child counts there only when it has ended.
fn usage_in(info: &Fields) -> Usage {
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
