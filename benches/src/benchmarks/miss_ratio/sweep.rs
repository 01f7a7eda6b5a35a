//! Sweeps the parameters of policies: `policy=2q,lru kin=0.1,0.25` gives `2q kin=0.1`, `2q kin=0.25` and `lru`.
//!
//! A plain name such as `kin` applies to each policy that has that parameter. A qualified name such as `2q.kin` applies
//! to one policy, and takes precedence there.

use anyhow::{Context as _, Result, bail};
use dovetail_seam::eviction::{Parameter, ParameterValues, PolicyEntry, Scope};

use crate::parameters::{Parameters, number};
use crate::plugins;
use crate::record::distinct;
use crate::round::Benchmark;
use crate::server::variants;

/// A policy with one value for each of its swept parameters.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Variant {
    /// The policy as the user has named it, such as `volatile-2q`.
    pub(crate) policy: String,
    /// Each swept parameter, as `NAME=VALUE`.
    pub(crate) settings: Vec<String>,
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

    /// The name in tables, such as `2q kin=0.1`.
    pub(crate) fn name(&self) -> String {
        let settings = self.settings.iter();
        settings.fold(self.policy.clone(), |name, setting| name + " " + setting)
    }

    /// The value of `maxmemory-policy-parameters` that gives a server these settings.
    pub(crate) fn directive(&self) -> String {
        let policy = without_scope(&self.policy);
        let qualified = self
            .settings
            .iter()
            .map(|setting| format!("{policy}.{setting}"));
        qualified.collect::<Vec<_>>().join(" ")
    }
}

fn without_scope(policy: &str) -> &str {
    let scopes = [Scope::AllKeys, Scope::Volatile];
    let bare = scopes
        .iter()
        .find_map(|scope| policy.strip_prefix(scope.prefix()));
    bare.unwrap_or(policy)
}

fn qualified(entry: &PolicyEntry, parameter: &Parameter) -> String {
    format!("{}.{}", entry.name, parameter.name)
}

/// Each parameter of each of the policies.
fn parameters_of(entries: &[PolicyEntry]) -> impl Iterator<Item = (&PolicyEntry, &Parameter)> {
    entries.iter().flat_map(|entry| {
        let parameters = entry.parameters.iter();
        parameters.map(move |parameter| (entry, parameter))
    })
}

/// The policies whose parameters the benchmark can sweep.
fn policies_of(benchmark: &Benchmark) -> &'static [PolicyEntry] {
    if benchmark.params.iter().any(|param| param.name == "policy") {
        plugins::backends().eviction_policies()
    } else {
        &[]
    }
}

/// Whether the benchmark takes `name` as a parameter of a policy. Its own parameters and directives take precedence.
pub(crate) fn is_swept(benchmark: &Benchmark, name: &str) -> bool {
    let is_taken = benchmark.params.iter().any(|param| param.name == name)
        || (benchmark.has_servers && variants::is_known(name));
    let mut all = parameters_of(policies_of(benchmark));
    !is_taken
        && all
            .any(|(entry, parameter)| name == parameter.name || name == qualified(entry, parameter))
}

/// The qualified names of the parameters that the benchmark can sweep, each with its declaration.
pub(crate) fn available(benchmark: &Benchmark) -> Vec<(String, Parameter)> {
    let all = parameters_of(policies_of(benchmark));
    all.map(|(entry, parameter)| (qualified(entry, parameter), *parameter))
        .collect()
}

/// The variants of `policies` that the parameters of a benchmark ask for.
pub(crate) fn variants_of(
    benchmark: &Benchmark,
    params: &Parameters,
    policies: &[String],
) -> Result<Vec<Variant>> {
    let mut swept = params.clone();
    swept.retain(|(name, _)| is_swept(benchmark, name));
    combine(policies_of(benchmark), policies, &swept)
}

/// Gives each policy all combinations of the values of its parameters. Fails if a value is invalid, or if one of `swept`
/// would have no effect.
fn combine(
    entries: &[PolicyEntry],
    policies: &[String],
    swept: &Parameters,
) -> Result<Vec<Variant>> {
    let given = |name: &str| swept.iter().find(|(other, _)| other == name);
    let mut used = Vec::new();
    let mut all = Vec::new();
    for policy in policies {
        let mut variants = vec![Variant::plain(policy)];
        let own = parameters_of(entries).filter(|(entry, _)| entry.name == without_scope(policy));
        for (entry, parameter) in own {
            if let Some((name, texts)) =
                given(&qualified(entry, parameter)).or(given(parameter.name))
            {
                variants = with_each_value(&variants, entry, parameter, texts)?;
                used.push(name);
            }
        }
        all.extend(variants);
    }

    if let Some((name, _)) = swept.iter().find(|(name, _)| !used.contains(&name)) {
        bail!(why_unused(entries, policies, name));
    }
    Ok(all)
}

/// The message for a swept parameter that none of `policies` has taken.
fn why_unused(entries: &[PolicyEntry], policies: &[String], name: &str) -> String {
    let mut owners = Vec::new();
    for (entry, parameter) in parameters_of(entries) {
        let full_name = qualified(entry, parameter);
        if name != parameter.name && name != full_name {
            continue;
        }
        if policies
            .iter()
            .any(|policy| without_scope(policy) == entry.name)
        {
            return format!(
                "'{name}' would have no effect, because '{full_name}' overrides it: leave out one of them"
            );
        }
        owners.push(entry.name);
    }
    format!(
        "'{name}' would have no effect. It is a parameter of {}: add that to policy=",
        owners.join(" and ")
    )
}

/// Copies each of the variants once for each value in `texts`.
fn with_each_value(
    variants: &[Variant],
    entry: &PolicyEntry,
    parameter: &Parameter,
    texts: &[String],
) -> Result<Vec<Variant>> {
    let name = parameter.name;
    let parsed = |text: &String| {
        let value = number(text).or(text.parse().ok());
        value.with_context(|| format!("{name}={text} is not a number"))
    };
    let numbers = distinct(texts.iter().map(parsed).collect::<Result<Vec<f64>>>()?);

    let mut all = Vec::new();
    for variant in variants {
        for &value in &numbers {
            let mut values = variant
                .values
                .unwrap_or(ParameterValues::defaults(entry.parameters));
            let set = values.set(name, value);
            set.with_context(|| format!("{}.{name}={value}", entry.name))?;

            let mut copy = variant.clone();
            copy.settings.push(format!("{name}={value}"));
            copy.values = Some(values);
            all.push(copy);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use dovetail_backends::eviction::POLICIES;

    use super::*;
    use crate::parameters::{owned, parse_parameters};

    const SHARE: Parameter = Parameter::real("share", 0.5, 0.0..=1.0, "");
    const PARTS: Parameter = Parameter::integer("parts", 4, 1..=2000, "");

    fn swept(policies: &[&str], text: &str) -> Result<Vec<Variant>> {
        let entry = |name| PolicyEntry::new(name, POLICIES[0].open);
        let entries = [
            entry("one").with_parameters(&[SHARE]),
            entry("two").with_parameters(&[SHARE, PARTS]),
            entry("plain"),
        ];
        combine(
            &entries,
            &owned(policies),
            &parse_parameters(text.split(' '))?,
        )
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
        assert_eq!(variants[2].directive(), "two.share=0.1 two.parts=1000");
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
                "'parts' would have no effect. It is a parameter of two:",
            ),
            (
                "share=0.1 one.share=0.2",
                "'share' would have no effect, because 'one.share' overrides it",
            ),
        ] {
            let error = format!("{:#}", swept(&["one", "plain"], text).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }
}
