//! The backends of this program, with those that another crate has added, and the server that runs with them.

use std::cell::RefCell;
use std::ffi::OsString;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::OnceLock;

use anyhow::{Result, anyhow, ensure};
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::poller::{AUTO, PollerEntry, STANDARD, choose};
use dovetail_seam::parameters::ParameterValues;
use dovetail_seam::persistence::{Format, Fsync, PersistenceEntry, Settings};
use dovetail_server::Backends;

use crate::benchmarks::miss_ratio::reference::REFERENCES;
use crate::benchmarks::persistence::sync_journal;
use crate::benchmarks::vectors::indexes;
use crate::server::{ack, broker};

/// The value of the parameter `ack` for writes that are followed by WAIT.
pub(crate) const WAIT: &str = "wait";
/// The value of the parameter `ack` for a quorum with leases.
pub(crate) const LEASE: &str = "lease";
/// The value of the parameter `ack` for a shard of `quorum-members`, which syncs each write and elects its primary.
pub(crate) const DURABLE: &str = "durable";
/// The value of the parameter `ack` for replication through a log outside the primary.
pub(crate) const LOG: &str = "log";

/// Joins the names of a link and of a policy that waits for it.
pub(crate) const WITH_POLICY: char = '+';

/// Set once, when the program starts.
static BACKENDS: OnceLock<Backends> = OnceLock::new();

/// Makes `backends` those of this process. Fails if a name means something else in the benchmarks.
pub(crate) fn install(backends: Backends) -> Result<()> {
    check_names(&backends)?;
    let set = BACKENDS.set(backends);
    set.map_err(|_| anyhow!("`main_with` may be called only once"))
}

fn check_names(backends: &Backends) -> Result<()> {
    let policies = backends.eviction_policies().iter().map(|row| row.name);
    ensure_unique("policy", policies.chain(REFERENCES.map(|row| row.0)))?;
    ensure_unique("ack", ack::names(backends).iter().map(String::as_str))?;
    ensure_unique("index", indexes::index_types(backends).map(|row| row.name))
}

fn ensure_unique<'a>(parameter: &str, names: impl Iterator<Item = &'a str>) -> Result<()> {
    let mut known = Vec::new();
    for name in names {
        ensure!(
            !known.contains(&name),
            "{parameter} '{name}' exists already: choose another name"
        );
        known.push(name);
    }
    Ok(())
}

/// All backends, built-in and added.
pub(crate) fn backends() -> &'static Backends {
    BACKENDS.get_or_init(Backends::default)
}

/// Whether another crate has added a backend that is measured in a server: all but indexes.
pub(crate) fn needs_server() -> bool {
    let count = |backends: &Backends| {
        backends.pollers().len()
            + backends.eviction_policies().len()
            + backends.persistence().len()
            + backends.disks().len()
            + backends.ack_policies().len()
            + backends.links().len()
            + backends.cold_stores().len()
            + backends.compressors().len()
    };
    count(backends()) > count(&Backends::default())
}

/// Whether a persistence backend has an AOF. Only an instance can tell, and opening one does not touch the disk.
pub(crate) fn keeps_aof(backend: &PersistenceEntry) -> bool {
    let settings = Settings {
        dir: ".".into(),
        pid: 0,
        snapshot: "dump.rdb".to_owned(),
        log: "appendonly.aof".to_owned(),
        aof_folder: "appendonlydir".to_owned(),
        fsync: Fsync::EverySec,
        no_fsync_on_rewrite: false,
        base_format: Format::Rdb,
        timestamps: false,
        checksums: false,
        keeps_replaced_files: false,
        drops_torn_tail: true,
        waiting_bytes_max: 256 << 20,
        snapshot_sync_bytes: None,
        base_sync_bytes: None,
        parameters: ParameterValues::defaults(backend.parameters),
    };
    let disk = Rc::new(RefCell::new(SystemDisk::new()));
    (backend.open)(disk, &settings).log().is_some()
}

/// The poller of that name, or the best one for `auto`. Fails if the kernel does not support it.
pub(crate) fn poller(name: &str) -> Result<&'static PollerEntry> {
    Ok(choose(backends().pollers(), name)?.entry)
}

/// The name of the poller that the server chooses on this machine.
pub(crate) fn default_poller() -> &'static str {
    poller(AUTO).map_or(STANDARD, |entry| entry.name)
}

/// Runs Dovetail's server with all backends until it is stopped. `journaled` names a disk whose fsyncs are recorded.
pub(crate) fn serve(journaled: Option<&str>, mut options: Vec<OsString>) -> Result<ExitCode> {
    let all = broker::add_if_asked(*backends())?;
    let all = journaled.map_or(Ok(all), |name| sync_journal::add_to(all, name))?;
    options.insert(0, "dovetail-server".into());
    Ok(dovetail_server::main_with(options, all))
}

#[cfg(test)]
mod tests {
    use dovetail_seam::replication::{ASYNCHRONOUS, AckPolicyEntry};

    use super::*;

    #[test]
    fn a_backend_cannot_have_a_name_that_the_benchmarks_use() {
        let entry = AckPolicyEntry::new(WAIT, ASYNCHRONOUS.open);
        let backends = Backends::default().with_ack_policy(entry).unwrap();
        let error = check_names(&backends).unwrap_err().to_string();
        assert_eq!(error, "ack 'wait' exists already: choose another name");
    }
}
