//! Starts a primary and its replicas, each as a process, and reads their state from INFO. Replicas run on the generator's
//! core if there are two cores, so that they do not disturb the primary.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use anyhow::Result;
use dovetail_testkit::process::TempDir;
use dovetail_testkit::proxy::Proxy;

use crate::load::{Client, Fields, wait_until};
use crate::round::Trial;
use crate::server::Server;

/// How long replicas may take to get the dataset or to catch up.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// An option for every server: start a full resync at once, without waiting for more replicas.
pub(crate) const NO_SYNC_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) primary: Server,
    pub(crate) replicas: Vec<Server>,
}

impl Group {
    /// Starts a primary without data and without replicas.
    pub(crate) fn of_primary(trial: Trial<'_>) -> Result<Self> {
        Self::of_primary_in(trial, trial.testbed.scratch()?)
    }

    /// Starts a primary with the files in `directory`, and without replicas.
    pub(super) fn of_primary_in(trial: Trial<'_>, directory: TempDir) -> Result<Self> {
        let (system, testbed) = (trial.system.with_options(NO_SYNC_DELAY), trial.testbed);
        Ok(Self {
            primary: testbed.start_in(&system, directory, testbed.pinning.server)?,
            replicas: Vec::new(),
        })
    }

    /// Waits until a write reaches all replicas. A primary may begin to send changes only some time after a full resync.
    pub(crate) fn await_writes(&self) -> Result<()> {
        let count = self.replicas.len() as u64;
        wait_until(SYNC_TIMEOUT, "no write reaches the replicas", || {
            // A primary without a majority disconnects a client that it refuses.
            let mut client = self.primary.client()?;
            let mut accepts = |args: &[&str]| client.ask(args).map(|reply| !reply.is_error());
            let has_written = accepts(&["SET", "probe", ""])? && accepts(&["DEL", "probe"])?;
            Ok(has_written
                && client.call_for_number(&["WAIT", &count.to_string(), "1000"])? == count)
        })
    }

    /// Whether the `replication-mode` makes the shard linearizable. Sentinel does not manage such a shard.
    pub(crate) fn is_linearizable(&self) -> Result<bool> {
        let info = self.primary.client()?.info("replication")?;
        Ok(info.field("quorum_state").is_some())
    }

    /// Starts a server that is to become a replica, and returns a client of it.
    pub(super) fn start_replica(&mut self, trial: Trial<'_>) -> Result<Client> {
        let system = trial.system.with_options(NO_SYNC_DELAY);
        let testbed = trial.testbed;
        let replica = testbed.start_in(&system, testbed.scratch()?, testbed.pinning.client)?;
        let client = replica.client();
        self.replicas.push(replica);
        client
    }

    /// Starts replicas that reach the primary at `addr`, and waits until all are online.
    pub(crate) fn add_replicas(
        &mut self,
        trial: Trial<'_>,
        count: usize,
        addr: SocketAddr,
    ) -> Result<()> {
        for _ in 0..count {
            self.start_replica(trial)?.follow(addr)?;
        }
        self.await_links()?;
        self.await_online(count)
    }

    /// Waits until each replica reports that its link is up.
    pub(super) fn await_links(&self) -> Result<()> {
        self.replicas.iter().try_for_each(|replica| {
            let mut client = replica.client()?;
            wait_until(SYNC_TIMEOUT, "a replica has no link", || {
                client.has_primary()
            })
        })
    }

    /// Waits until the primary has exactly `count` replicas that are online.
    pub(super) fn await_online(&self, count: usize) -> Result<()> {
        let mut client = self.primary.client()?;
        let otherwise = format!("the primary does not have {count} replicas online");
        wait_until(SYNC_TIMEOUT, &otherwise, || {
            Ok(online_replicas(&client.info("replication")?) == count)
        })
    }
}

/// The address at which a proxy listens.
pub(crate) fn addr_of(proxy: &Proxy) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, proxy.port()).into()
}

/// The replication offset: the bytes that a primary has produced or a replica has applied.
pub(super) fn offset(client: &mut Client) -> Result<u64> {
    offset_in(&client.info("replication")?)
}

fn offset_in(info: &Fields) -> Result<u64> {
    let produced = info.integer("master_repl_offset");
    match info.field("role") {
        // A replica reports no offset before its first sync.
        Some("slave") => Ok(info.integer("slave_repl_offset").or(produced).unwrap_or(0)),
        _ => produced,
    }
}

fn online_replicas(info: &Fields) -> usize {
    let replicas = info.0.lines().filter(|line| line.starts_with("slave"));
    replicas
        .filter(|line| line.contains("state=online"))
        .count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn primary_reports_its_offset_and_online_replicas() {
        let info = Fields(
            "role:master\nslave0:state=online\nslave1:state=wait_bgsave\nmaster_repl_offset:70"
                .to_owned(),
        );
        assert_eq!((offset_in(&info).unwrap(), online_replicas(&info)), (70, 1));
        assert!(offset_in(&Fields("role:master".to_owned())).is_err());
    }

    #[test]
    fn replica_reports_its_applied_offset() {
        for (text, offset) in [("slave_repl_offset:5\nmaster_repl_offset:9", 5), ("", 0)] {
            assert_eq!(
                offset_in(&Fields(format!("role:slave\n{text}"))).unwrap(),
                offset
            );
        }
    }
}
