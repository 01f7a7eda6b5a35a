//! Starts a primary and its replicas, each as a process, and reads their state from INFO. Replicas run on the generator's
//! core if there are two cores, so that they do not disturb the primary.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::Result;
use dovetail_testkit::proxy::Proxy;

use crate::benchmarks::common::fill_strings;
use crate::load::{Client, Fields, wait_until};
use crate::parameters::owned;
use crate::round::Trial;
use crate::server::Server;

/// How long replicas may take to get the dataset or to catch up.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(300);

/// An option for every server: start a full resync at once, without waiting for more replicas.
const NO_SYNC_DELAY: [&str; 2] = ["--repl-diskless-sync-delay", "0"];

#[derive(Debug)]
pub(super) struct Group {
    pub(super) primary: Server,
    pub(super) replicas: Vec<Server>,
    /// Further options for each server.
    options: Vec<String>,
}

impl Group {
    /// Starts a primary, and writes as many keys as the parameter `keys` says.
    pub(super) fn of_primary(trial: Trial<'_>, options: &[&str]) -> Result<Self> {
        let options = [&NO_SYNC_DELAY, options].concat();
        let primary = trial.start_server(&options)?;
        fill_strings(trial, &primary, trial.scenario.u32_of("keys"))?;
        Ok(Self {
            primary,
            replicas: Vec::new(),
            options: owned(&options),
        })
    }

    /// Starts a server that is to become a replica.
    pub(super) fn start_replica(&self, trial: Trial<'_>) -> Result<Server> {
        let system = trial.system.with_options(&self.options);
        let testbed = trial.testbed;
        testbed.start_in(&system, testbed.scratch()?, testbed.pinning.client)
    }

    /// Starts replicas, which reach the primary through a proxy if there is one. Waits until all have the whole dataset.
    pub(super) fn add_replicas(
        &mut self,
        trial: Trial<'_>,
        count: usize,
        proxy: Option<&Proxy>,
    ) -> Result<()> {
        for _ in 0..count {
            let replica = self.start_replica(trial)?;
            let mut addr = self.primary.addr;
            addr.set_port(proxy.map_or(addr.port(), Proxy::port));
            follow(trial, &mut replica.client()?, addr)?;
            self.replicas.push(replica);
        }
        let mut client = self.primary.client()?;
        wait_until(SYNC_TIMEOUT, "some replicas are not online", || {
            Ok(online_replicas(&client.info("replication")?) == count)
        })
    }
}

/// Makes a server a replica of the one at `addr`, and waits until it has all keys.
pub(super) fn follow(trial: Trial<'_>, client: &mut Client, addr: SocketAddr) -> Result<()> {
    client.follow(addr)?;
    let keys = u64::from(trial.scenario.u32_of("keys"));
    wait_until(SYNC_TIMEOUT, "the replica does not have all keys", || {
        Ok(client.has_primary()? && client.call_for_number(&["DBSIZE"])? == keys)
    })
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
    replicas.filter(|it| it.contains("state=online")).count()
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
