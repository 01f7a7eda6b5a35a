//! Sweeps the parameters of backends: `policy=2q,lru kin=0.1,0.25` gives `2q kin=0.1`, `2q kin=0.25` and `lru`.
//!
//! A plain name such as `kin` applies to each backend in use that has that parameter. A qualified name such as `2q.kin`
//! applies to one backend, and takes precedence there.
//!
//! A server gets its variants as soon as its backends are known: in [`Sweep::of_servers`] if its options select them, in
//! [`Sweep::of_choice`] if a parameter of the benchmark does, and in [`variants_of`] for the policies that a benchmark compares.

use anyhow::{Context as _, Result, bail};
use dovetail_seam::eviction::Scope;
use dovetail_seam::parameters::{Parameter, ParameterValues, Seam, Tunable};

use crate::parameters::{Parameters, Role, Scenario, number, values_of};
use crate::plugins::{self, WITH_POLICY};
use crate::record::distinct;
use crate::round::{Benchmark, Round};
use crate::server::{Kind, System, variants};

/// The directive that gives a server the values of parameters.
pub(crate) const DIRECTIVE: &str = "backend-parameters";

/// The value of one swept parameter.
#[derive(Clone, Debug, PartialEq)]
struct Setting {
    backend: &'static str,
    parameter: &'static str,
    value: String,
    /// The name of its column: that of the parameter, which is qualified if it would be ambiguous.
    column: String,
}

/// A policy with one value for each of its swept parameters.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Variant {
    /// The policy as the user has named it, such as `volatile-2q`.
    pub(crate) policy: String,
    settings: Vec<Setting>,
    /// The values of all parameters; `None` if none is swept.
    pub(crate) values: Option<ParameterValues>,
}

impl Variant {
    /// The policy with its default parameters.
    pub(crate) fn plain(policy: &str) -> Self {
        Self {
            policy: policy.to_owned(),
            settings: Vec::new(),
            values: None,
        }
    }

    /// The swept parameters.
    pub(crate) fn columns(&self) -> Scenario {
        columns_of(&self.settings)
    }

    /// The name in tables, such as `2q kin=0.1`.
    pub(crate) fn name(&self) -> String {
        [vec![self.policy.clone()], self.columns().into()]
            .concat()
            .join(" ")
    }

    /// `server` with the option that gives it these values.
    pub(crate) fn applied_to(&self, server: &System) -> System {
        with_values(server, &self.settings)
    }
}

/// `server` with the option for `settings`, which repeats the values that it has already.
fn with_values(server: &System, settings: &[Setting]) -> System {
    if settings.is_empty() {
        return server.clone();
    }
    let mut words = Vec::from_iter(server.directives().remove(DIRECTIVE));
    for Setting {
        backend,
        parameter,
        value,
        ..
    } in settings
    {
        words.push(format!("{backend}.{parameter}={value}"));
    }
    server.with_options([format!("--{DIRECTIVE}"), words.join(" ")])
}

fn columns_of(settings: &[Setting]) -> Scenario {
    let pair = |setting: &Setting| (setting.column.clone(), setting.value.clone());
    Scenario(settings.iter().map(pair).collect())
}

fn without_scope(policy: &str) -> &str {
    let scopes = [Scope::AllKeys, Scope::Volatile];
    let bare = scopes
        .iter()
        .find_map(|scope| policy.strip_prefix(scope.prefix()));
    bare.unwrap_or(policy)
}

fn qualified(backend: &Tunable, parameter: &Parameter) -> String {
    format!("{}.{}", backend.name, parameter.name)
}

/// Each parameter of each of the backends, but for the folders that the benchmark chooses itself.
fn parameters_of(backends: &[Tunable]) -> impl Iterator<Item = (&Tunable, &Parameter)> {
    backends.iter().flat_map(|backend| {
        backend
            .parameters
            .iter()
            .filter(|parameter| !parameter.is_shared_folder())
            .map(move |parameter| (backend, parameter))
    })
}

/// Those of `backends` that have a parameter with this plain or qualified name.
fn owners_of<'a>(backends: &'a [Tunable], name: &str) -> Vec<&'a Tunable> {
    let named = parameters_of(backends).filter(|(backend, parameter)| {
        name == parameter.name || name == qualified(backend, parameter)
    });
    named.map(|(backend, _)| backend).collect()
}

/// Whether `param=value` selects `backend`, if `param` is a parameter of the benchmark itself.
fn selects(param: &str, value: &str, backend: &Tunable) -> bool {
    match (param, backend.seam) {
        ("policy", Seam::EvictionPolicy) => without_scope(value) == backend.name,
        ("ack", Seam::AckPolicy | Seam::Link) => {
            value.split(WITH_POLICY).any(|name| name == backend.name)
        }
        ("persistence", Seam::Persistence) => value == backend.name,
        _ => false,
    }
}

fn declares(benchmark: &Benchmark, name: &str) -> bool {
    benchmark.parameter(name).is_some()
}

/// Whether the benchmark compares policies, each as a system of its own. It then calls [`variants_of`].
fn compares_policies(benchmark: &Benchmark) -> bool {
    benchmark
        .parameter("policy")
        .is_some_and(|param| param.role == Role::List)
}

/// The backends whose parameters the benchmark can sweep.
fn backends_of(benchmark: &Benchmark) -> Vec<Tunable> {
    let mut all = plugins::backends().tunables();
    all.retain(|backend| {
        benchmark.has_servers()
            || (backend.seam == Seam::EvictionPolicy && compares_policies(benchmark))
    });
    all
}

/// Whether `name` is a parameter of the benchmark itself, or a directive.
fn is_taken(benchmark: &Benchmark, name: &str) -> bool {
    declares(benchmark, name) || (benchmark.has_servers() && variants::is_known(name))
}

/// Whether the benchmark takes `name` as a parameter of a backend. Its own parameters and directives take precedence.
pub(crate) fn is_swept(benchmark: &Benchmark, name: &str) -> bool {
    Sweep::new(benchmark, &Parameters::new()).is_swept(name)
}

/// The qualified names of the parameters to list for the benchmark, each with its declaration. Policies have many, so
/// only a benchmark about policies lists theirs.
pub(crate) fn listed(benchmark: &Benchmark) -> Vec<(String, Parameter)> {
    let mut backends = backends_of(benchmark);
    backends
        .retain(|backend| backend.seam != Seam::EvictionPolicy || declares(benchmark, "policy"));
    let all = parameters_of(&backends);
    all.map(|(backend, parameter)| (qualified(backend, parameter), *parameter))
        .collect()
}

/// The variants of `policies` that the parameters of a round ask for. Fails if a value is invalid, or if a swept parameter
/// would have no effect.
pub(crate) fn variants_of(round: &Round, policies: &[String]) -> Result<Vec<Variant>> {
    Sweep::new(round.benchmark, &round.params).of_policies(policies, &round.systems)
}

/// The parameters of backends that a benchmark was given.
#[derive(Debug)]
pub(crate) struct Sweep<'a> {
    benchmark: &'a Benchmark,
    /// All parameters of the run, swept or not.
    params: &'a Parameters,
    backends: Vec<Tunable>,
}

impl<'a> Sweep<'a> {
    pub(crate) fn new(benchmark: &'a Benchmark, params: &'a Parameters) -> Self {
        Self {
            benchmark,
            params,
            backends: backends_of(benchmark),
        }
    }

    /// Replaces each of Dovetail's `servers` by its variants, for the backends that its options select.
    pub(crate) fn of_servers(&self, servers: &[System]) -> Result<Vec<System>> {
        let mut all = Vec::new();
        for server in servers {
            all.extend(self.split(server, &self.selected_by(server))?);
        }
        Ok(all)
    }

    /// The variants of `server`, for which the benchmark selects the backend that `param=value` names.
    pub(crate) fn of_choice(
        &self,
        server: &System,
        param: &str,
        value: &str,
    ) -> Result<Vec<System>> {
        let selected = self.selected_by(server);
        let mut chosen = self.chosen_by(param, &[value.to_owned()]);
        chosen.retain(|backend| !selected.contains(backend));
        self.split(server, &chosen)
    }

    /// What the swept parameter `name` lacks to have an effect on one of `servers`; `None` if it has one.
    pub(crate) fn need_of(&self, name: &str, servers: &[System]) -> Option<String> {
        // Only the benchmark knows its policies, so it checks that itself.
        if compares_policies(self.benchmark) {
            return None;
        }
        let mut in_use = Vec::new();
        for server in servers.iter().filter(|server| is_dovetail(server)) {
            in_use.extend(self.selected_by(server));
            for param in self.benchmark.parameters() {
                in_use.extend(self.chosen_by(param.name, values_of(self.params, param.name)));
            }
        }
        self.need_among(name, &in_use)
    }

    /// See [`variants_of`].
    pub(crate) fn of_policies(
        &self,
        policies: &[String],
        servers: &[System],
    ) -> Result<Vec<Variant>> {
        let mut in_use = self.chosen_by("policy", policies);
        in_use.extend(servers.iter().flat_map(|server| self.selected_by(server)));
        for (name, _) in self.params {
            if self.is_swept(name)
                && let Some(need) = self.need_among(name, &in_use)
            {
                bail!("'{name}' would have no effect: it needs {need}");
            }
        }

        let mut all = Vec::new();
        for policy in policies {
            let chosen = self.chosen_by("policy", std::slice::from_ref(policy));
            for settings in self.combinations(&chosen)? {
                let mut variant = Variant::plain(policy);
                for setting in &settings {
                    let defaults = ParameterValues::defaults(chosen[0].parameters);
                    let values = variant.values.get_or_insert(defaults);
                    values.parse(setting.parameter, &setting.value)?;
                }
                all.push(Variant {
                    settings,
                    ..variant
                });
            }
        }
        Ok(all)
    }

    fn is_swept(&self, name: &str) -> bool {
        !is_taken(self.benchmark, name) && !owners_of(&self.backends, name).is_empty()
    }

    /// The backends that `param` selects with one of these values.
    fn chosen_by(&self, param: &str, values: &[String]) -> Vec<Tunable> {
        let mut chosen = self.backends.clone();
        chosen.retain(|backend| values.iter().any(|value| selects(param, value, backend)));
        chosen
    }

    /// The backends that `server` uses in all of its measurements.
    fn selected_by(&self, server: &System) -> Vec<Tunable> {
        if !is_dovetail(server) {
            return Vec::new();
        }
        let config = server.config();
        let mut selected = self.backends.clone();
        selected.retain(|backend| match backend.seam {
            Seam::EvictionPolicy if compares_policies(self.benchmark) => false,
            // The policy is part of the scenario, which sets it in the running server.
            Seam::EvictionPolicy if declares(self.benchmark, "policy") => {
                let mut policies = values_of(self.params, "policy").iter();
                policies.any(|policy| selects("policy", policy, backend))
            }
            _ => plugins::backends().is_in_use(backend, &config),
        });
        selected
    }

    /// One copy of `server` for each combination of the values for `backends`. Only Dovetail has parameters.
    fn split(&self, server: &System, backends: &[Tunable]) -> Result<Vec<System>> {
        if !is_dovetail(server) {
            return Ok(vec![server.clone()]);
        }
        let mut all = Vec::new();
        for settings in self.combinations(backends)? {
            let mut variant = with_values(server, &settings);
            for (column, value) in columns_of(&settings).pairs() {
                variant.name = format!("{} {column}={value}", variant.name);
                variant.settings.push(column, value);
            }
            all.push(variant);
        }
        Ok(all)
    }

    /// The name under which the run has values for a parameter of `backend`, and those values.
    fn given(&self, backend: &Tunable, parameter: &Parameter) -> Option<&(String, Vec<String>)> {
        let named = |name: &str| {
            let found = self.params.iter().find(|(other, _)| other == name);
            found.filter(|_| !is_taken(self.benchmark, name))
        };
        named(&qualified(backend, parameter)).or(named(parameter.name))
    }

    /// All combinations of the given values for the parameters of `backends`. Without any, there is one empty combination.
    fn combinations(&self, backends: &[Tunable]) -> Result<Vec<Vec<Setting>>> {
        let mut all = vec![Vec::new()];
        for (backend, parameter) in parameters_of(backends) {
            let Some((_, texts)) = self.given(backend, parameter) else {
                continue;
            };
            let is_ambiguous = is_taken(self.benchmark, parameter.name)
                || owners_of(backends, parameter.name).len() > 1;
            let name = if is_ambiguous {
                qualified(backend, parameter)
            } else {
                parameter.name.to_owned()
            };

            let values = checked_values(backend, parameter, texts)?;
            for earlier in std::mem::take(&mut all) {
                for value in &values {
                    let mut settings = earlier.clone();
                    settings.push(Setting {
                        backend: backend.name,
                        parameter: parameter.name,
                        value: value.clone(),
                        column: name.clone(),
                    });
                    all.push(settings);
                }
            }
        }
        Ok(all)
    }

    /// What the swept parameter `name` lacks to reach one of the backends `in_use`; `None` if it reaches one.
    fn need_among(&self, name: &str, in_use: &[Tunable]) -> Option<String> {
        let mut overriding = None;
        for (backend, parameter) in parameters_of(in_use) {
            match self.given(backend, parameter) {
                Some((given, _)) if given == name => return None,
                Some((given, _)) if parameter.name == name => overriding = Some(given),
                _ => {}
            }
        }
        if let Some(other) = overriding {
            return Some(format!("a run without {other}, which overrides it"));
        }

        let owners = owners_of(&self.backends, name);
        let names = Vec::from_iter(owners.iter().map(|backend| backend.name));
        Some(format!(
            "a run of Dovetail with the backend {}",
            names.join(" or ")
        ))
    }
}

const fn is_dovetail(server: &System) -> bool {
    matches!(server.kind, Kind::Dovetail(_))
}

/// The different values in `texts`, as a server takes them. Fails if the parameter does not accept one.
fn checked_values(
    backend: &Tunable,
    parameter: &Parameter,
    texts: &[String],
) -> Result<Vec<String>> {
    if !parameter.is_number() {
        return Ok(distinct(texts.to_vec()));
    }

    let name = parameter.name;
    let mut numbers = Vec::new();
    for text in texts {
        let value = number(text).or(text.parse().ok());
        let value = value.with_context(|| format!("{name}={text} is not a number"))?;
        let accepted = ParameterValues::defaults(backend.parameters).set(name, value);
        accepted.with_context(|| format!("{}.{name}={value}", backend.name))?;
        numbers.push(value.to_string());
    }
    Ok(distinct(numbers))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::suite::benchmark;
    use crate::parameters::{owned, parse_parameters};

    const SHARE: Parameter = Parameter::real("share", 0.5, 0.0..=1.0, "");
    const PARTS: Parameter = Parameter::integer("parts", 4, 1..=2000, "");
    const KEYS: Parameter = Parameter::integer("keys", 4, 1..=9, "");
    const ADDRESS: Parameter = Parameter::text("address", "", "");

    fn sweep<'a>(name: &str, params: &'a Parameters) -> Sweep<'a> {
        let backend = |seam, name, parameters| Tunable {
            seam,
            name,
            parameters,
        };
        Sweep {
            benchmark: benchmark(name).unwrap(),
            params,
            backends: vec![
                backend(Seam::EvictionPolicy, "one", &[SHARE]),
                backend(Seam::EvictionPolicy, "two", &[SHARE, PARTS]),
                backend(Seam::Persistence, "hybrid", &[SHARE, KEYS]),
                backend(Seam::Poller, "poll", &[SHARE]),
                backend(Seam::AckPolicy, "quorum", &[PARTS]),
                backend(Seam::Link, "remote", &[ADDRESS]),
            ],
        }
    }

    fn server(poller: &str, options: &str) -> System {
        let server = System::new("own", Kind::Dovetail(poller.to_owned()), ["server"]);
        server.with_options(options.split_whitespace())
    }

    fn names(systems: &[System]) -> Vec<&str> {
        systems.iter().map(|system| system.name.as_str()).collect()
    }

    fn swept(policies: &[&str], text: &str) -> Result<Vec<Variant>> {
        sweep("miss-ratio", &parse_parameters(text.split(' '))?).of_policies(&owned(policies), &[])
    }

    #[test]
    fn server_gets_the_values_for_the_backends_that_it_uses() {
        let params = parse_parameters(["share=0,1", "hybrid.keys=2", "keys=7"]).unwrap();
        let servers = [
            server("select", ""),
            server("select", "--appendonly yes"),
            System::new("peer", Kind::Peer, ["server"]).with_options(["--appendonly", "yes"]),
        ];
        let all = sweep("requests", &params).of_servers(&servers).unwrap();
        let expected = [
            "own",
            "own share=0 hybrid.keys=2",
            "own share=1 hybrid.keys=2",
            "peer",
        ];
        assert_eq!(names(&all), expected);
        assert_eq!(all[2].settings.to_string(), "share=1 hybrid.keys=2");
        assert_eq!(
            all[2].directives()[DIRECTIVE],
            "hybrid.share=1 hybrid.keys=2"
        );
    }

    #[test]
    fn values_for_several_seams_add_up() {
        let params = parse_parameters(["share=1", "parts=2,3", "ack=async,quorum"]).unwrap();
        let sweep = sweep("requests", &params);
        let both = sweep
            .of_servers(&[server("poll", "--appendonly yes")])
            .unwrap();
        assert_eq!(names(&both), ["own hybrid.share=1 poll.share=1"]);

        assert_eq!(sweep.of_choice(&both[0], "ack", "async").unwrap(), both);
        let quorum = sweep.of_choice(&both[0], "ack", "quorum").unwrap();
        let expected = "hybrid.share=1 poll.share=1 quorum.parts=3";
        assert_eq!(quorum[1].directives()[DIRECTIVE], expected);

        let servers = [server("select", "")];
        assert_eq!(sweep.need_of("parts", &servers), None);
        let need = "a run of Dovetail with the backend one or two or hybrid or poll";
        assert_eq!(sweep.need_of("share", &servers).unwrap(), need);
    }

    #[test]
    fn texts_reach_a_link_as_they_were_written() {
        let params = parse_parameters(["address=1k,log:07"]).unwrap();
        let all = sweep("requests", &params)
            .of_choice(&server("select", ""), "ack", "remote")
            .unwrap();
        assert_eq!(names(&all), ["own address=1k", "own address=log:07"]);
        assert_eq!(all[1].directives()[DIRECTIVE], "remote.address=log:07");
    }

    #[test]
    fn each_policy_runs_with_all_combinations_of_its_own_parameters() {
        let policies = ["one", "volatile-two", "plain", "fifo"];
        let variants = swept(&policies, "parts=2,1k share=0.1,0.10,1 one.share=0.3").unwrap();
        let expected = [
            "one share=0.3",
            "volatile-two share=0.1 parts=2",
            "volatile-two share=0.1 parts=1000",
            "volatile-two share=1 parts=2",
            "volatile-two share=1 parts=1000",
            "plain",
            "fifo",
        ];
        assert_eq!(Vec::from_iter(variants.iter().map(Variant::name)), expected);

        let values = variants[2].values.unwrap();
        assert_eq!((values.get(SHARE), values.get(PARTS)), (0.1, 1000.0));
        let directives = variants[2].applied_to(&server("poll", "")).directives();
        assert_eq!(directives[DIRECTIVE], "two.share=0.1 two.parts=1000");
    }

    #[test]
    fn invalid_and_ineffective_parameters_are_refused() {
        for (text, part) in [
            (
                "share=2",
                "one.share=2: 'share' must be a number from 0 to 1",
            ),
            ("share=half", "share=half is not a number"),
            (
                "parts=2",
                "'parts' would have no effect: it needs a run of Dovetail with the backend two",
            ),
            (
                "share=0.1 one.share=0.2",
                "'share' would have no effect: it needs a run without one.share, which overrides it",
            ),
        ] {
            let error = format!("{:#}", swept(&["one", "plain"], text).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }
}
