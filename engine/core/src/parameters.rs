//! Checks `backend-parameters` against the backends of all seams, and finds the backends that each setting means.

use crate::persistence;
use dovetail_config::{BackendParameters, Config, ConfigError, ParameterSetting, Unsupported};
use dovetail_dataset::keyspace::policies_in_use;
use dovetail_seam::eviction::PolicyEntry;
use dovetail_seam::parameters::{ParameterValues, Seam, Tunable};

pub(crate) const DIRECTIVE: &str = "backend-parameters";

/// Whether `config` selects `backend`. `policies` are all registered eviction policies.
#[must_use]
pub fn is_in_use(backend: &Tunable, config: &Config, policies: &'static [PolicyEntry]) -> bool {
    let name = backend.name;
    match backend.seam {
        Seam::Poller => config.network.poller == name,
        Seam::Persistence => persistence::selected_name(config) == name,
        Seam::EvictionPolicy => {
            let in_use = policies_in_use(config, policies);
            in_use.iter().any(|policy| policy.name == name)
        }
        Seam::Disk => config.persistence.disk == name,
        Seam::AckPolicy => config.replication.replication_mode == name,
        Seam::Link => config.replication.replication_link == name,
        Seam::ChangeSink => {
            let address = config.cdc.url.expose().strip_prefix(name.as_bytes());
            address.is_some_and(|address| address.starts_with(b"://"))
        }
        Seam::ColdStore => config.tiered.store == name,
        Seam::Compressor => config.compression.backend == name,
    }
}

/// Checks `backend-parameters`, and gives each parameter without the name of a backend the names of the `backends` in use
/// that have it. So it stays with them, and a later change of backend cannot make the configuration invalid.
///
/// # Errors
/// If a backend or a parameter does not exist, or a value is out of range. `config` is unchanged then.
pub fn resolve(
    config: &mut Config,
    backends: &[Tunable],
    policies: &'static [PolicyEntry],
) -> Result<(), Unsupported> {
    let refused = |reason| Unsupported {
        directive: DIRECTIVE,
        reason: ConfigError::Other(reason),
    };

    let mut qualified = BackendParameters::default();
    for setting in &config.process.backend_parameters.0 {
        let mut owners = Vec::from_iter(backends.iter().filter(|it| !it.parameters.is_empty()));
        owners.retain(|backend| match &setting.backend {
            Some(name) => backend.name.eq_ignore_ascii_case(name),
            None => is_in_use(backend, config, policies),
        });
        let declares = |backend: &&Tunable| backend.parameter(&setting.name).is_some();
        if !owners.iter().any(declares) {
            return Err(refused(why_unknown(setting, &owners, backends)));
        }

        owners.retain(declares);
        for backend in owners {
            check(backend, setting).map_err(refused)?;
            qualified.insert(ParameterSetting {
                // As the directive is parsed, so that a later setting of the same parameter replaces this one.
                backend: Some(backend.name.to_ascii_lowercase()),
                ..setting.clone()
            });
        }
    }
    config.process.backend_parameters = qualified;
    Ok(())
}

fn check(backend: &Tunable, setting: &ParameterSetting) -> Result<(), String> {
    let mut values = ParameterValues::defaults(backend.parameters);
    let accepted = values.parse(&setting.name, &setting.value);
    accepted.map_err(|error| format!("{}: {error}", backend.name))
}

/// The message for a setting whose parameter none of the backends that it could mean, the `candidates`, has.
fn why_unknown(setting: &ParameterSetting, candidates: &[&Tunable], all: &[Tunable]) -> String {
    let refusals = candidates.iter().map(|backend| check(backend, setting));
    let refusals = Vec::from_iter(refusals.filter_map(Result::err)).join("; ");
    let advice = format!("For a backend that is not in use, write BACKEND.{setting}");

    match &setting.backend {
        None if candidates.is_empty() => format!("no backend in use has parameters. {advice}"),
        None => format!("{refusals}. {advice}"),
        Some(name) if candidates.is_empty() => {
            let tunable = all.iter().filter(|it| !it.parameters.is_empty());
            match Vec::from_iter(tunable.map(|backend| backend.name)).join(", ") {
                names if names.is_empty() => "no backend has parameters".to_owned(),
                names => format!("'{name}' is not among the backends with parameters: {names}"),
            }
        }
        Some(_) => refusals,
    }
}

/// For CONFIG SET: checks that each parameter which differs from `before` reaches its backend. Only eviction policies and
/// persistence backends take new values; the others keep those of the start, also when they are opened again.
pub(crate) fn check_changes(
    before: &Config,
    config: &Config,
    backends: &[Tunable],
) -> Result<(), String> {
    let takes_changes = |seam| matches!(seam, Seam::EvictionPolicy | Seam::Persistence);
    for backend in backends.iter().filter(|it| !takes_changes(it.seam)) {
        for &parameter in backend.parameters {
            let [old, new] = [before, config].map(|config| backend.shown(parameter, config));
            if old != new {
                let name = format!("{}.{}", backend.name, parameter.name);
                return Err(format!(
                    "changing {name} to {new} needs a restart. Until then, keep {name}={old} in the list"
                ));
            }
        }
    }
    Ok(())
}
