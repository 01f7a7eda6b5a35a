//! Turns the directives for eviction into a policy for each database, and checks them against the registered policies.

use dovetail_base::DbIndex;
use dovetail_config::{BackendName, Config, Memory};
use dovetail_seam::eviction::{PolicyEntry, Scope, maxmemory_policies};
use std::collections::BTreeMap;

/// The policy that chooses the values to spill if the eviction policy cannot.
const SPILLING_DEFAULT: &str = "wtinylfu";

/// A value of `maxmemory-policy` other than `noeviction`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Choice {
    pub(super) scope: Scope,
    pub(super) entry: &'static PolicyEntry,
}

impl PartialEq for Choice {
    fn eq(&self, other: &Self) -> bool {
        self.scope == other.scope && std::ptr::eq(self.entry, other.entry)
    }
}

/// A value for most databases, and the exceptions.
#[derive(Clone, Debug, Default)]
pub(super) struct PerDatabase<T> {
    pub(super) usual: T,
    exceptions: BTreeMap<u32, T>,
}

impl<T> PerDatabase<T> {
    pub(super) const fn uniform(usual: T) -> Self {
        Self {
            usual,
            exceptions: BTreeMap::new(),
        }
    }

    pub(super) fn get(&self, db: DbIndex) -> &T {
        self.exceptions.get(&db.0).unwrap_or(&self.usual)
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &T> {
        std::iter::once(&self.usual).chain(self.exceptions.values())
    }

    pub(super) fn map<U>(&self, convert: impl Fn(&T) -> U) -> PerDatabase<U> {
        let exceptions = self.exceptions.iter();
        PerDatabase {
            usual: convert(&self.usual),
            exceptions: exceptions.map(|(db, it)| (*db, convert(it))).collect(),
        }
    }
}

fn find_entry(policies: &'static [PolicyEntry], name: &str) -> Option<&'static PolicyEntry> {
    let mut entries = policies.iter();
    entries.find(|entry| entry.name.eq_ignore_ascii_case(name))
}

/// The policy among `policies` that a value of `maxmemory-policy` selects. `None` for `noeviction`.
fn find_choice(policies: &'static [PolicyEntry], value: &str) -> Option<Choice> {
    let mut scopes = [Scope::AllKeys, Scope::Volatile].into_iter();
    scopes.find_map(|scope| {
        let entry = find_entry(policies, value.strip_prefix(scope.prefix())?)?;
        Some(Choice { scope, entry })
    })
}

/// The eviction policy of each database.
pub(super) fn configured_policies(
    memory: &Memory,
    policies: &'static [PolicyEntry],
) -> PerDatabase<Option<Choice>> {
    let named = memory.maxmemory_policy_db.0.iter();
    let exceptions = named.map(|(db, name)| (*db, find_choice(policies, name)));
    PerDatabase {
        usual: find_choice(policies, memory.maxmemory_policy.as_str()),
        exceptions: exceptions.collect(),
    }
}

/// The policy that runs in a database whose eviction policy is `evicting`. `tiered` is `tiered-policy` if there is a
/// store for cold values. The running policy then chooses the values to spill, among all keys.
pub(super) fn running_policy(
    evicting: Option<Choice>,
    tiered: Option<&BackendName>,
    policies: &'static [PolicyEntry],
) -> Option<Choice> {
    let Some(tiered) = tiered else {
        return evicting;
    };
    let name = match (tiered.as_str(), evicting) {
        (BackendName::AUTO, Some(choice)) if !choice.entry.volatile_only => choice.entry.name,
        (BackendName::AUTO, _) => SPILLING_DEFAULT,
        (named, _) => named,
    };
    Some(Choice {
        scope: Scope::AllKeys,
        entry: find_entry(policies, name)?,
    })
}

/// Checks `maxmemory-policy-db` against the registered `policies`.
///
/// # Errors
/// If a database or a policy does not exist. The message names the invalid value and the accepted ones.
pub fn check_database_policies(config: &Config, policies: &[PolicyEntry]) -> Result<(), String> {
    let count = config.databases();
    for (db, name) in &config.memory.maxmemory_policy_db.0 {
        if *db >= count {
            let directive = if config.cluster.cluster_enabled {
                "cluster-databases"
            } else {
                "databases"
            };
            return Err(format!(
                "there is no database {db}, because '{directive}' is {count}"
            ));
        }

        let names = maxmemory_policies(policies);
        if !names.iter().any(|known| known.eq_ignore_ascii_case(name)) {
            let names = names.join(", ");
            return Err(format!(
                "unknown policy '{name}' for database {db}: use one of {names}"
            ));
        }
    }
    Ok(())
}

/// The policies that run in some database when `maxmemory` is set, each once.
#[must_use]
pub fn policies_in_use(
    config: &Config,
    policies: &'static [PolicyEntry],
) -> Vec<&'static PolicyEntry> {
    let tiered = (config.tiered.store != BackendName::NONE).then_some(&config.tiered.policy);
    let mut in_use: Vec<_> = configured_policies(&config.memory, policies)
        .values()
        .filter_map(|evicting| running_policy(*evicting, tiered, policies))
        .map(|choice| choice.entry)
        .collect();
    in_use.sort_by_key(|entry| entry.name);
    in_use.dedup_by_key(|entry| entry.name);
    in_use
}
