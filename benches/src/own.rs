//! The parts that another crate has added to the built-in ones, and the server that runs with them.

use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::OnceLock;

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::eviction::POLICIES;
use dovetail_backends::persistence::PERSISTENCE_MODES;
use dovetail_backends::poller::{POLLERS, PollerEntry, choose};
use dovetail_config::ReplicationMode;
use dovetail_seam::cold::ColdStoreEntry;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::index::IndexType;
use dovetail_seam::persistence::PersistenceEntry;
use dovetail_seam::replication::AckPolicyEntry;
use dovetail_server::{Backends, OpenLink};

use crate::subjects::eviction::reference::REFERENCES;
use crate::subjects::indexes;
use crate::words::is_plain_name;

/// The value of the parameter `link` for a server without an added link.
pub(crate) const NO_LINK: &str = "none";
/// The built-in values of the parameter `ack`.
pub(crate) const BUILT_IN_ACKS: [&str; 4] = ["async", "wait", "quorum", "all"];

/// The options of [`serve`] that name an added persistence, acknowledgement policy and link.
pub(crate) const PERSISTENCE_OPTION: &str = "--own-persistence";
pub(crate) const ACK_OPTION: &str = "--own-ack";
pub(crate) const LINK_OPTION: &str = "--own-link";
/// A policy added by another crate has no `replication-mode` of its own, so it takes over this built-in value.
pub(crate) const ACK_PLACE: &str = ReplicationMode::Quorum.word();

/// The parts that another crate has added. They are set once, when the program starts.
static OWN: OnceLock<Own> = OnceLock::new();

/// The implementations (of pollers, policies and so on) that another crate adds to the benchmarks.
#[derive(Debug, Default)]
pub(crate) struct Own {
    pub(crate) policies: Vec<PolicyEntry>,
    pub(crate) pollers: Vec<PollerEntry>,
    pub(crate) persistence: Vec<PersistenceEntry>,
    pub(crate) acks: Vec<AckPolicyEntry>,
    pub(crate) links: Vec<(&'static str, OpenLink)>,
    pub(crate) cold_stores: Vec<ColdStoreEntry>,
    pub(crate) indexes: Vec<&'static IndexType>,
}

impl Own {
    /// Registers the parts for this process. Fails if a name is in use already, or cannot be the value of a word.
    pub(crate) fn add(self) -> Result<()> {
        self.check_names()?;
        let set = OWN.set(self);
        set.map_err(|_| anyhow::anyhow!("a program has one laboratory"))
    }

    fn check_names(&self) -> Result<()> {
        let policies = POLICIES.iter().chain(&self.policies).map(|row| row.name);
        check_names("policy", policies.chain(REFERENCES.map(|row| row.0)))?;
        let pollers = POLLERS.iter().chain(&self.pollers);
        check_names("poller", pollers.map(|row| row.name))?;
        let kinds = PERSISTENCE_MODES.iter().chain(&self.persistence);
        check_names("persistence", kinds.map(|row| row.name))?;
        let acks = self.acks.iter().map(|row| row.name);
        check_names("ack", acks.chain(BUILT_IN_ACKS))?;
        let built_in = Backends::default().cold_stores;
        let stores = built_in.iter().chain(&self.cold_stores);
        check_names("cold", stores.map(|row| row.name).chain(["none"]))?;
        check_names("index", indexes::members(self).map(|row| row.name))?;
        check_names("link", self.links.iter().map(|row| row.0).chain([NO_LINK]))
    }

    /// Whether another crate has added a part that can be measured only in a server: all but policies and indexes.
    pub(crate) fn needs_server(&self) -> bool {
        self.pollers.len() + self.persistence.len() + self.acks.len() + self.links.len() > 0
            || !self.cold_stores.is_empty()
    }
}

fn check_names(word: &str, names: impl Iterator<Item = &'static str>) -> Result<()> {
    let mut known = Vec::new();
    for name in names {
        ensure!(
            is_plain_name(name),
            "{word} '{name}': a name consists of letters, digits, '-', '_' and '.'"
        );
        ensure!(
            !known.contains(&name),
            "{word} '{name}' exists already: choose another name"
        );
        known.push(name);
    }
    Ok(())
}

/// Returns the pollers, policies and other parts that another crate has added; empty if there are none.
pub(crate) fn added() -> &'static Own {
    OWN.get_or_init(Own::default)
}

/// All eviction policies, built-in and added.
pub(crate) fn policies() -> impl Iterator<Item = &'static PolicyEntry> {
    POLICIES.iter().chain(&added().policies)
}

/// All pollers, built-in and added.
pub(crate) fn pollers() -> impl Iterator<Item = &'static PollerEntry> {
    POLLERS.iter().chain(&added().pollers)
}

/// The poller of that name, or the best one for `auto`. Fails if the kernel does not support it.
pub(crate) fn poller(name: &str) -> Result<&'static PollerEntry> {
    let Some(own) = added().pollers.iter().find(|row| row.name == name) else {
        return Ok(choose(name)?.entry);
    };
    (own.probe)().with_context(|| format!("the kernel does not support the poller '{name}'"))?;
    Ok(own)
}

/// Runs Dovetail's server until it is stopped. `options` are the server's options, plus those that name added parts.
///
/// The configuration only knows the built-in names. So an added persistence replaces all built-in ones, and an added
/// acknowledgement policy replaces the one named [`ACK_PLACE`].
pub(crate) fn serve(mut options: Vec<OsString>) -> Result<ExitCode> {
    let mut take = |option: &str| {
        let at = options.windows(2).position(|pair| pair[0] == option)?;
        let value = options.drain(at..at + 2).next_back()?;
        Some(value.to_string_lossy().into_owned())
    };
    let mut backends = Backends {
        poller: take("--poller").map(|name| poller(&name)).transpose()?,
        ..Backends::default()
    };
    backends.cold_stores = [backends.cold_stores, &added().cold_stores].concat().leak();
    if let Some(name) = take(PERSISTENCE_OPTION) {
        let own = added().persistence.iter().find(|row| row.name == name);
        let own = own.with_context(|| format!("unknown persistence '{name}'"))?;
        let replaced = |row: &PersistenceEntry| PersistenceEntry {
            name: row.name,
            ..*own
        };
        backends.persistence = Vec::from_iter(PERSISTENCE_MODES.iter().map(replaced)).leak();
    }
    if let Some(name) = take(ACK_OPTION) {
        let own = added().acks.iter().find(|row| row.name == name);
        let open = own.with_context(|| format!("unknown ack '{name}'"))?.open;
        let name = ACK_PLACE;
        backends.ack_policies = vec![AckPolicyEntry { name, open }].leak();
    }
    if let Some(name) = take(LINK_OPTION) {
        let own = added().links.iter().find(|row| row.0 == name);
        backends.link = Some(own.with_context(|| format!("unknown link '{name}'"))?.1);
    }
    options.insert(0, "dovetail-server".into());
    Ok(dovetail_server::main_with(options, backends))
}

#[cfg(test)]
mod tests {
    use dovetail_seam::replication::ASYNCHRONOUS;

    use super::*;

    #[test]
    fn names_must_be_new_and_plain() {
        let check = |names: &[&'static str]| {
            let entry = |&name| AckPolicyEntry {
                name,
                ..ASYNCHRONOUS
            };
            let own = Own {
                acks: names.iter().map(entry).collect(),
                ..Own::default()
            };
            own.check_names().map_err(|error| error.to_string())
        };
        assert_eq!(check(&["first", "second"]), Ok(()));
        let taken = |name| Err(format!("ack '{name}' exists already: choose another name"));
        assert_eq!(check(&["wait"]), taken("wait"));
        assert_eq!(check(&["twice", "twice"]), taken("twice"));
        assert!(check(&["a,b"]).unwrap_err().contains("consists of letters"));
    }
}
