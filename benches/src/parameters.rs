//! The parameters of the benchmarks. They are given with their values: `clients=1,16 keys=5M`.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::benchmarks::miss_ratio::{CACHE, CacheSize};
use crate::escape::shell_line;
use crate::record::distinct;

/// Separates the ends of a range.
const RANGE: &str = "..";

/// Parameters with their values, in the order in which they were given.
pub(crate) type Parameters = Vec<(String, Vec<String>)>;

/// Parses parameters of the form `NAME=VALUE,VALUE`. A text with a space, such as a command, is not split at commas;
/// to give several such values, repeat the parameter.
pub(crate) fn parse_parameters<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Parameters> {
    let mut params = Parameters::new();
    for text in texts {
        let parts = text.split_once('=');
        let (param, list) =
            parts.with_context(|| format!("'{text}' is not of the form NAME=VALUE,VALUE"))?;
        let is_single_value = list.contains(' ');
        let values = list.split(|letter| letter == ',' && !is_single_value);
        let values: Vec<String> = values.map(str::to_owned).collect();
        ensure!(
            !values.iter().any(String::is_empty),
            "'{text}' has an empty value"
        );

        match params.iter_mut().find(|(name, _)| name == param) {
            None => params.push((param.to_owned(), values)),
            Some((_, earlier)) if is_single_value => earlier.extend(values),
            Some(_) => bail!("'{param}' is given twice: separate its values with commas"),
        }
    }
    Ok(params)
}

/// Formats parameters as `NAME=VALUE,VALUE` arguments: the inverse of [`parse_parameters`].
pub(crate) fn texts_of(params: &Parameters) -> Vec<String> {
    let mut texts = Vec::new();
    for (param, values) in params {
        let is_alone = |value: &&str| value.contains(' ');
        let (alone, listed): (Vec<_>, Vec<_>) =
            values.iter().map(String::as_str).partition(is_alone);
        texts.extend((!listed.is_empty()).then(|| format!("{param}={}", listed.join(","))));
        texts.extend(alone.iter().map(|value| format!("{param}={value}")));
    }
    texts
}

/// The values of the parameter `param`; empty if it is missing.
pub(crate) fn values_of<'a>(params: &'a Parameters, param: &str) -> &'a [String] {
    let found = params.iter().find(|(known, _)| known == param);
    found.map_or(&[], |(_, values)| values)
}

pub(crate) fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// Whether `name` can be the name of a server or a backend: it has only letters, digits, `-`, `_` and `.`.
pub(crate) fn is_plain_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    !name.is_empty() && name.chars().all(is_plain)
}

/// The whole part of `value`. Values outside the range of the result give its nearest end.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
pub(crate) fn rounded_down(value: f64) -> u32 {
    value as u32
}

/// The number in a text such as `16`, `0.5`, `5M` or `1G`. Units are powers of a thousand.
pub(crate) fn number(text: &str) -> Option<f64> {
    let (digits, factor) = match text.chars().last()? {
        'k' | 'K' => (&text[..text.len() - 1], 1e3),
        'm' | 'M' => (&text[..text.len() - 1], 1e6),
        'g' | 'G' => (&text[..text.len() - 1], 1e9),
        _ => (text, 1.0),
    };
    if !digits.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    Some(digits.parse::<f64>().ok()? * factor)
}

/// The two ends of a range such as `100..4k`.
pub(crate) fn range(text: &str) -> Option<[f64; 2]> {
    let (least, most) = text.split_once(RANGE)?;
    Some([number(least)?, number(most)?])
}

/// The seconds in a text such as `30s`, `10min`, `1.5h` or `2d`, if they are a whole number above 0.
pub(crate) fn seconds(text: &str) -> Option<u32> {
    let mut units = [("s", 1.0), ("min", 60.0), ("h", 3600.0), ("d", 86_400.0)].into_iter();
    let value = units
        .find_map(|(unit, factor)| Some(text.strip_suffix(unit)?.parse::<f64>().ok()? * factor))?;
    whole(value)
        .map(rounded_down)
        .filter(|&seconds| seconds > 0)
}

/// The nearest whole number, if only a rounding error is between them: `1.1k` may not come out as exactly 1100.
pub(crate) fn whole(value: f64) -> Option<f64> {
    ((value - value.round()).abs() < 1e-3).then(|| value.round())
}

/// Writes a number with the largest unit that divides it, so that equal numbers are equal texts.
pub(crate) fn with_unit(value: f64) -> String {
    let mut units = [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter();
    let unit = units.find(|(factor, _)| value > 0.0 && value % factor == 0.0);
    let (factor, unit) = unit.unwrap_or((1.0, ""));
    format!("{}{unit}", value / factor)
}

/// The definition of a parameter that a benchmark accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Parameter {
    /// The text before `=`.
    pub(crate) name: &'static str,
    /// The default values, separated by commas; empty if there are none.
    pub(crate) default: &'static str,
    pub(crate) help: &'static str,
    pub(crate) role: Role,
    /// The name of another parameter whose default values are dropped if this one is given.
    pub(crate) replaces: &'static str,
    /// The word that stands for the value in the results, which users share. Empty if they may show the value.
    pub(crate) placeholder: &'static str,
    values: Values,
}

/// How a benchmark uses the values of a parameter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    /// Each value is measured separately, and gets its own rows of results.
    Rows,
    /// Each value gets its own rows of results, and needs different data in the servers.
    Data,
    /// The parameter has one value, which applies to all rows of results.
    Setting,
    /// The benchmark uses all values together: as the systems to compare, or as the steps of one measurement.
    List,
    /// The parameter has one value, which says how to run the benchmark, and is no part of its scenarios.
    Execution,
}

#[derive(Clone, Copy, Debug)]
enum Values {
    /// The value must be a whole number between this minimum and this maximum.
    Integer(f64, f64),
    /// Like `Integer`, but the value can also be a range of such numbers: `100..4k`.
    IntegerOrRange(f64, f64),
    Number(f64, f64),
    /// Like `Number`, but the value can end in `%`.
    Percent(f64, f64),
    /// The value must be a whole number, a percentage below 100 such as `20%`, or a time such as `10min`.
    CountOrPercent,
    /// The value must be one of the names that this function returns.
    OneOf(fn() -> Vec<&'static str>),
    /// This function checks the value, and returns its canonical spelling.
    Checked(fn(&str) -> Result<String>),
    /// Glob patterns, which together count as one value.
    Patterns,
    Text,
}

impl Parameter {
    pub(crate) const fn text(
        name: &'static str,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            name,
            default,
            help,
            role: Role::Rows,
            replaces: "",
            placeholder: "",
            values: Values::Text,
        }
    }

    /// A parameter whose values are whole numbers above 0.
    pub(crate) const fn integer(
        name: &'static str,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            values: Values::Integer(1.0, u32::MAX as f64),
            ..Self::text(name, default, help)
        }
    }

    /// A parameter without a default whose values are parts of something. See [`Scenario::part_of`].
    pub(crate) const fn count_or_percent(name: &'static str, help: &'static str) -> Self {
        Self {
            values: Values::CountOrPercent,
            ..Self::text(name, "", help)
        }
    }

    /// A parameter whose values are glob patterns. A scenario has them all, separated by commas.
    pub(crate) const fn patterns(name: &'static str, help: &'static str) -> Self {
        Self {
            values: Values::Patterns,
            ..Self::text(name, "", help).with_role(Role::Setting)
        }
    }

    /// Defines a parameter that takes one value, `yes` or `no`.
    pub(crate) const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::text(name, "", help)
            .one_of(|| vec!["yes", "no"])
            .with_role(Role::Setting)
    }

    /// Allows only numbers from `least` to `most`. They may have decimals, unless the parameter takes whole numbers.
    pub(crate) const fn within(mut self, least: f64, most: f64) -> Self {
        self.values = match self.values {
            Values::Integer(..) => Values::Integer(least, most),
            _ => Values::Number(least, most),
        };
        self
    }

    /// Allows only whole numbers from `least` to `most`, and ranges of them. See [`range`].
    pub(crate) const fn ranges_within(mut self, least: f64, most: f64) -> Self {
        self.values = Values::IntegerOrRange(least, most);
        self
    }

    /// Allows only percentages from `least` to `most`, with or without `%`.
    pub(crate) const fn percent_within(mut self, least: f64, most: f64) -> Self {
        self.values = Values::Percent(least, most);
        self
    }

    /// Allows only the values that `names` returns.
    pub(crate) const fn one_of(mut self, names: fn() -> Vec<&'static str>) -> Self {
        self.values = Values::OneOf(names);
        self
    }

    /// Allows only the values that `normalize` accepts, and spells them as it does.
    pub(crate) const fn checked_by(mut self, normalize: fn(&str) -> Result<String>) -> Self {
        self.values = Values::Checked(normalize);
        self
    }

    /// Sets the default values. `all` stands for all names that the parameter allows.
    pub(crate) const fn with_default(self, default: &'static str) -> Self {
        Self { default, ..self }
    }

    pub(crate) const fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// Makes this parameter an alternative to `replaces`: giving it drops the default values of that one.
    pub(crate) const fn instead_of(self, replaces: &'static str) -> Self {
        Self { replaces, ..self }
    }

    /// Keeps the value out of the results.
    pub(crate) const fn private(self, placeholder: &'static str) -> Self {
        Self {
            placeholder,
            ..self
        }
    }

    /// The names that the parameter allows; empty if its values are numbers or any text.
    pub(crate) fn allowed_names(&self) -> Vec<&'static str> {
        match self.values {
            Values::OneOf(names) => names(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn default_values(&self) -> Vec<String> {
        owned(&match self.default {
            "all" => self.allowed_names(),
            list => list.split_terminator(',').collect(),
        })
    }

    /// Validates the values, normalizes their spelling, and drops duplicates.
    pub(crate) fn checked(&self, values: &[String]) -> Result<Vec<String>> {
        let values = values.iter().map(|text| self.normalized(text));
        let checked = distinct(values.collect::<Result<Vec<_>>>()?);
        if matches!(self.values, Values::Patterns) && !checked.is_empty() {
            return Ok(vec![checked.join(",")]);
        }
        if matches!(self.role, Role::Setting | Role::Execution) && checked.len() > 1 {
            bail!("'{}' takes only one value", self.name);
        }
        Ok(checked)
    }

    /// Checks a value of this parameter, and returns its canonical spelling.
    fn normalized(&self, text: &str) -> Result<String> {
        let param = self.name;
        let (min, max, is_integer) = match self.values {
            Values::IntegerOrRange(min, max) if text.contains(RANGE) => {
                return self.normalized_range(text, min, max);
            }
            Values::Integer(min, max) | Values::IntegerOrRange(min, max) => (min, max, true),
            Values::Number(min, max) | Values::Percent(min, max) => (min, max, false),
            Values::CountOrPercent => {
                let checked = match text.strip_suffix('%').and_then(number) {
                    Some(100.0..) => {
                        bail!("{param}={text} leaves nothing to measure: choose less than 100%")
                    }
                    Some(percent) => Some(format!("{percent}%")),
                    None if seconds(text).is_some() => Some(text.to_owned()),
                    None if text.ends_with('m') && number(text).is_some() => {
                        let digits = text.trim_end_matches('m');
                        bail!(
                            "{param}={text} is ambiguous: write {digits}M for requests, or {text}in for minutes"
                        )
                    }
                    None => number(text).and_then(whole).map(with_unit),
                };
                return checked.with_context(|| {
                    format!("{param}={text} is neither a whole number such as 100k, a percentage such as 20%, nor a time such as 10min")
                });
            }
            Values::Checked(normalize) => return normalize(text),
            Values::Text | Values::Patterns => return Ok(text.to_owned()),
            Values::OneOf(names) => {
                let names = names();
                let Some(&found) = names.iter().find(|name| name.eq_ignore_ascii_case(text)) else {
                    bail!("unknown {param} '{text}'; known are {}", names.join(", "));
                };
                return Ok(found.to_owned());
            }
        };

        ensure!(
            range(text).is_none(),
            "{param}={text} is a range, but this benchmark needs one number. To measure several, separate them with commas"
        );

        let digits = match self.values {
            Values::Percent(..) => text.strip_suffix('%').unwrap_or(text),
            _ => text,
        };
        let value = number(digits).and_then(|value| {
            if is_integer {
                whole(value)
            } else {
                Some(value)
            }
        });

        let Some(value) = value.filter(|value| (min..=max).contains(value)) else {
            let kind = if is_integer { "whole number" } else { "number" };
            let min = with_unit(min);
            let max = with_unit(max);
            bail!("{param}={text} is not a {kind} from {min} to {max}");
        };
        Ok(with_unit(value))
    }

    fn normalized_range(&self, text: &str, min: f64, max: f64) -> Result<String> {
        let param = self.name;
        let allowed = |end| whole(end).filter(|end| (min..=max).contains(end));
        let Some([Some(least), Some(most)]) = range(text).map(|ends| ends.map(allowed)) else {
            let [min, max] = [min, max].map(with_unit);
            bail!(
                "{param}={text} is not a range such as 100..4k, of whole numbers from {min} to {max}"
            );
        };
        ensure!(
            least <= most,
            "{param}={text} must begin with the smaller number"
        );

        let ends = distinct([least, most].map(with_unit));
        Ok(ends.join(RANGE))
    }
}

/// The parameters of one measurement, each with one validated value. A missing numeric parameter counts as 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub(crate) struct Scenario(pub(crate) Vec<(String, String)>);

impl Scenario {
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

/// Parses a scenario from a text such as `clients=1 keys=5`.
#[cfg(test)]
pub(crate) fn scenario(text: &str) -> Scenario {
    Scenario::from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_keep_their_commas_and_may_repeat_a_parameter() {
        let texts = ["a=1,2", "a=EVAL x,y 0", "live=b=c:1"];
        let params = parse_parameters(texts).unwrap();
        assert_eq!(values_of(&params, "a"), ["1", "2", "EVAL x,y 0"]);
        assert_eq!(texts_of(&params), texts);
    }

    #[test]
    fn numbers_may_have_units_and_duplicates_are_dropped() {
        let checked = |param: Parameter, list: &'static str| {
            param.checked(&param.with_default(list).default_values())
        };
        let keys = Parameter::integer("keys", "", "");
        assert_eq!(
            checked(keys, "5000000,5M,1.1k,1024").unwrap(),
            ["5M", "1100", "1024"]
        );
        for wrong in ["0", "0.5", "5G", "infinite"] {
            assert!(checked(keys, wrong).is_err(), "{wrong}");
        }
        assert!(checked(keys.with_role(Role::Setting), "1,2").is_err());
    }

    #[test]
    fn ranges_are_checked_and_have_one_spelling() {
        let bytes = Parameter::integer("bytes", "", "").ranges_within(0.0, 1e6);
        let values = owned(&["100..4000", "0.1k..4k", "7..7", "16"]);
        assert_eq!(bytes.checked(&values).unwrap(), ["100..4k", "7", "16"]);

        for wrong in [
            "4k..100", "1..", "..1", "1..2M", "0.5..2", "1...4", "1..2..3",
        ] {
            let error = bytes.checked(&owned(&[wrong])).unwrap_err().to_string();
            assert!(error.starts_with(&format!("bytes={wrong} ")), "{error}");
        }
    }

    #[test]
    fn range_is_named_in_tables_and_sentences() {
        let scenario = scenario("workload=../set bytes=100..4k");
        assert_eq!(scenario.short_name(), "../set, bytes 100..4k");
        assert_eq!(scenario.in_words("bytes"), "100 to 4k");
    }

    #[test]
    fn only_percentages_take_a_percent_sign() {
        let values = owned(&["10%", "10", "0.5%"]);
        let share = Parameter::text("share", "", "");
        assert_eq!(
            share.percent_within(0.1, 100.0).checked(&values).unwrap(),
            ["10", "0.5"]
        );
        assert!(share.within(0.1, 100.0).checked(&values).is_err());

        let error = Parameter::count_or_percent("warm-up", "").checked(&owned(&["100%"]));
        assert_eq!(
            error.unwrap_err().to_string(),
            "warm-up=100% leaves nothing to measure: choose less than 100%"
        );
    }
}
