//! A scenario: one value of each parameter, as in one row of results.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Parameter, RANGE, Value, number, range, rounded_down};
use crate::benchmarks::miss_ratio::{CACHE, CacheSize};
use crate::escape::shell_line;

/// The parameters of one measurement, each with one validated value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub(crate) struct Scenario(pub(crate) Vec<(String, String)>);

impl Scenario {
    /// The value of a parameter. If the scenario lacks it, that is `None` or `false` where the type allows it, and
    /// otherwise the default.
    pub(crate) fn get<T: Value>(&self, param: Parameter<T>) -> T::Read<'_> {
        param.read(self.given(param.name))
    }

    /// The value of a parameter, if the scenario has it.
    pub(crate) fn find<T: Value>(&self, param: Parameter<T>) -> Option<T::Read<'_>> {
        T::parse(self.given(param.name)?)
    }

    pub(crate) fn has<T>(&self, param: Parameter<T>) -> bool {
        self.given(param.name).is_some()
    }

    /// The value of the parameter `param`, if the scenario has it.
    pub(crate) fn given(&self, param: &str) -> Option<&str> {
        let found = self.0.iter().find(|(known, _)| known == param);
        found.map(|(_, value)| value.as_str())
    }

    /// The value of the parameter `param`; empty if there is none.
    pub(crate) fn text_of(&self, param: &str) -> &str {
        self.given(param).unwrap_or_default()
    }

    /// The value of the parameter `param` for a sentence, in which a range reads `100 to 4k`.
    pub(crate) fn in_words(&self, param: &str) -> String {
        self.text_of(param).replace(RANGE, " to ")
    }

    /// Changes the value of the parameter `param`, if the scenario has it.
    pub(crate) fn set(&mut self, param: &str, value: &str) {
        if let Some((_, known)) = self.0.iter_mut().find(|(known, _)| known == param) {
            value.clone_into(known);
        }
    }

    pub(crate) fn number_of(&self, param: &str) -> f64 {
        number(self.text_of(param)).unwrap_or(0.0)
    }

    pub(crate) fn u32_of(&self, param: &str) -> u32 {
        rounded_down(self.number_of(param))
    }

    pub(crate) fn usize_of(&self, param: &str) -> usize {
        self.u32_of(param) as usize
    }

    /// The value of the parameter `param`, which is a count or a percentage of `total`.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the cast saturates"
    )]
    pub(crate) fn part_of(&self, param: &str, total: u64) -> u64 {
        let part = match self.text_of(param).strip_suffix('%').and_then(number) {
            Some(percent) => total as f64 * percent / 100.0,
            None => self.number_of(param),
        };
        part as u64
    }

    /// The value of the parameter `param`, which is in seconds, as a duration.
    pub(crate) fn duration_of(&self, param: &str) -> Duration {
        Duration::from_secs_f64(self.number_of(param))
    }

    /// A copy with only the parameters that `keep` selects.
    pub(crate) fn only(&self, keep: impl Fn(&str) -> bool) -> Self {
        let kept = self.0.iter().filter(|(param, _)| keep(param));
        Self(kept.cloned().collect())
    }

    /// A name for a table, such as `get, clients 16`. Only numbers, ranges and cache sizes are preceded by the name
    /// of their parameter.
    pub(crate) fn short_name(&self) -> String {
        let texts = self.0.iter().map(|(param, value)| match number(value) {
            Some(_) => format!("{param} {value}"),
            None if range(value).is_some() => format!("{param} {value}"),
            None if param == CACHE && CacheSize::parse(value).is_ok() => format!("{param} {value}"),
            None => value.clone(),
        });
        texts.collect::<Vec<_>>().join(", ")
    }
}

impl From<Vec<String>> for Scenario {
    fn from(texts: Vec<String>) -> Self {
        let pairs = texts.iter().filter_map(|text| text.split_once('='));
        let pairs = pairs.map(|(param, value)| (param.to_owned(), value.to_owned()));
        Self(pairs.collect())
    }
}

impl From<Scenario> for Vec<String> {
    fn from(scenario: Scenario) -> Self {
        let text = |(param, value)| format!("{param}={value}");
        scenario.0.into_iter().map(text).collect()
    }
}

impl fmt::Display for Scenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shell_line(&Vec::from(self.clone())))
    }
}
