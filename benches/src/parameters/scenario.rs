//! A scenario: one value of each parameter, as in one row of results.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::{Amount, Parameter, RANGE, Value, number, range};

use crate::escape::shell_line;

/// Parameters with one validated value each: those of a measurement, or the settings of a system.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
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

    /// The value of a parameter as it is written; empty if the scenario lacks it.
    pub(crate) fn text<T>(&self, param: Parameter<T>) -> &str {
        self.given(param.name).unwrap_or_default()
    }

    /// The value of a parameter for a sentence, in which a range reads `100 to 4k`.
    pub(crate) fn in_words<T>(&self, param: Parameter<T>) -> String {
        self.text(param).replace(RANGE, " to ")
    }

    /// The text of a parameter whose name comes from the results or from the user.
    pub(crate) fn given(&self, param: &str) -> Option<&str> {
        let found = self.0.iter().find(|(known, _)| known == param);
        found.map(|(_, value)| value.as_str())
    }

    /// Like [`Self::given`], for a parameter that is a number.
    pub(crate) fn number(&self, param: &str) -> Option<f64> {
        number(self.given(param)?)
    }

    /// Changes the value of the parameter `param`, if the scenario has it.
    pub(crate) fn set(&mut self, param: &str, value: &str) {
        if let Some((_, known)) = self.0.iter_mut().find(|(known, _)| known == param) {
            value.clone_into(known);
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn push(&mut self, param: &str, value: &str) {
        self.0.push((param.to_owned(), value.to_owned()));
    }

    /// The names and the values.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> + Clone {
        self.0.iter().map(|(param, value)| (&**param, &**value))
    }

    /// Whether `other` has each of these values too.
    pub(crate) fn is_part_of(&self, other: &Self) -> bool {
        self.0.iter().all(|pair| other.0.contains(pair))
    }

    /// These values, and then those of `other`.
    pub(crate) fn and(&self, other: &Self) -> Self {
        Self([&self.0[..], &other.0].concat())
    }

    /// A copy with only the parameters that `keep` selects.
    pub(crate) fn only(&self, keep: impl Fn(&str) -> bool) -> Self {
        let kept = self.0.iter().filter(|(param, _)| keep(param));
        Self(kept.cloned().collect())
    }

    /// A name for a table, such as `get, clients 16`. Only amounts are preceded by the name of their parameter.
    pub(crate) fn short_name(&self) -> String {
        let texts = self.0.iter().map(|(param, value)| {
            if is_amount(value) {
                format!("{param} {value}")
            } else {
                value.clone()
            }
        });
        texts.collect::<Vec<_>>().join(", ")
    }
}

/// Whether a value is a number, a range, a percentage or a size such as `64mb`.
fn is_amount(value: &str) -> bool {
    Amount::of(value).is_some() || range(value).is_some()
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
