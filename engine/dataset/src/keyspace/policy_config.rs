//! Turns the directives for eviction into a policy for each database, and checks them against the registered policies.

use dovetail_base::DbIndex;
use dovetail_config::{BackendName, Config, Memory, ParameterSetting, PolicyParameters};
use dovetail_seam::eviction::{
    NO_EVICTION, ParameterValues, PolicyEntry, Scope, maxmemory_policies,
};
use std::collections::BTreeMap;
use std::fmt;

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

/// The values of the parameters of `entry`, from settings that [`resolve_policy_config`] has accepted.
pub(super) fn parameters_of(entry: &PolicyEntry, settings: &PolicyParameters) -> ParameterValues {
    let mut values = ParameterValues::defaults(entry.parameters);
    for setting in &settings.0 {
        if setting.policy.as_deref() == Some(entry.name) {
            let accepted = values.set(&setting.name, setting.value);
            debug_assert!(accepted.is_ok(), "{setting} was never checked");
        }
    }
    values
}

/// A directive for eviction whose value cannot take effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PolicyConfigError {
    /// The name of the directive.
    pub directive: &'static str,
    /// The message for the operator. It names the invalid value and the accepted ones, so that they can correct it.
    pub reason: String,
}

impl fmt::Display for PolicyConfigError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}: {}", self.directive, self.reason)
    }
}

impl std::error::Error for PolicyConfigError {}

/// Checks `maxmemory-policy-db` and `maxmemory-policy-parameters` against the registered `policies`.
///
/// A parameter without the name of a policy gets the names of the policies in use that have it. So it stays with them,
/// and a later change of policy cannot make the configuration invalid.
///
/// # Errors
/// If a database, a policy or a parameter does not exist, or a value is out of range. `config` is unchanged then.
pub fn resolve_policy_config(
    config: &mut Config,
    policies: &'static [PolicyEntry],
) -> Result<(), PolicyConfigError> {
    check_databases(config, policies).map_err(|reason| PolicyConfigError {
        directive: "maxmemory-policy-db",
        reason,
    })?;

    let qualified = qualified_parameters(config, policies).map_err(|reason| PolicyConfigError {
        directive: "maxmemory-policy-parameters",
        reason,
    })?;
    config.memory.maxmemory_policy_parameters = qualified;
    Ok(())
}

fn check_databases(config: &Config, policies: &[PolicyEntry]) -> Result<(), String> {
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

/// The parameters in `config`, each with the name of its policy.
fn qualified_parameters(
    config: &Config,
    policies: &'static [PolicyEntry],
) -> Result<PolicyParameters, String> {
    let mut qualified = PolicyParameters::default();
    for setting in &config.memory.maxmemory_policy_parameters.0 {
        let owners = match &setting.policy {
            Some(name) => vec![named_policy(policies, name)?],
            None => owners_of(setting, policies_in_use(config, policies))?,
        };
        for entry in owners {
            check_parameter(entry, setting)?;
            qualified.insert(ParameterSetting {
                policy: Some(entry.name.to_owned()),
                ..setting.clone()
            });
        }
    }
    Ok(qualified)
}

fn named_policy(
    policies: &'static [PolicyEntry],
    name: &str,
) -> Result<&'static PolicyEntry, String> {
    find_entry(policies, name).ok_or_else(|| {
        let tunable = policies.iter().filter(|it| !it.parameters.is_empty());
        let names: Vec<_> = tunable.map(|entry| entry.name).collect();
        if names.is_empty() {
            return format!("unknown policy '{name}': no policy has parameters");
        }
        let names = names.join(", ");
        format!("unknown policy '{name}': the policies with parameters are {names}")
    })
}

/// The policies that run in some database when `maxmemory` is set, each once.
fn policies_in_use(config: &Config, policies: &'static [PolicyEntry]) -> Vec<&'static PolicyEntry> {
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

/// The policies among `in_use` that have the parameter of `setting`. It is an error if there are none.
fn owners_of(
    setting: &ParameterSetting,
    mut in_use: Vec<&'static PolicyEntry>,
) -> Result<Vec<&'static PolicyEntry>, String> {
    let declares = |entry: &&PolicyEntry| entry.parameters.iter().any(|it| it.name == setting.name);
    if in_use.iter().any(declares) {
        in_use.retain(declares);
        return Ok(in_use);
    }

    let refusals = in_use.iter().map(|entry| check_parameter(entry, setting));
    let mut reasons: Vec<_> = refusals.filter_map(Result::err).collect();
    if reasons.is_empty() {
        reasons.push(format!("{NO_EVICTION} has no parameters"));
    }
    let reasons = reasons.join("; ");
    Err(format!(
        "{reasons}. For a policy that is not in use, write POLICY.{setting}"
    ))
}

fn check_parameter(entry: &PolicyEntry, setting: &ParameterSetting) -> Result<(), String> {
    let mut values = ParameterValues::defaults(entry.parameters);
    let accepted = values.set(&setting.name, setting.value);
    accepted.map_err(|error| format!("{}: {error}", entry.name))
}
