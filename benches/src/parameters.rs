//! The parameters of the benchmarks. They are called words, and are given with their values: `clients=1,16 keys=5M`.

use std::fmt;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use crate::record::distinct;

/// Parameters with their values, in the order in which they were given.
pub(crate) type Words = Vec<(String, Vec<String>)>;

/// Parses parameters of the form `NAME=VALUE,VALUE`. A text with a space, such as a command, is not split at commas;
/// to give several such values, repeat the parameter.
pub(crate) fn parse_words<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<Words> {
    let mut words = Words::new();
    for text in texts {
        let parts = text.split_once('=');
        let (word, list) =
            parts.with_context(|| format!("'{text}' is not of the form WORD=VALUE,VALUE"))?;
        let is_one = list.contains(' ');
        let values = list.split(|letter| letter == ',' && !is_one);
        let values: Vec<String> = values.map(str::to_owned).collect();
        ensure!(
            !values.iter().any(String::is_empty),
            "'{text}' has an empty value"
        );
        match words.iter_mut().find(|(known, _)| known == word) {
            None => words.push((word.to_owned(), values)),
            Some((_, known)) if is_one => known.extend(values),
            Some(_) => bail!("'{word}' is given twice: separate its values with commas"),
        }
    }
    Ok(words)
}

/// Formats parameters as `NAME=VALUE,VALUE` arguments: the inverse of [`parse_words`].
pub(crate) fn texts_of(words: &Words) -> Vec<String> {
    let mut texts = Vec::new();
    for (word, values) in words {
        let is_alone = |value: &&str| value.contains(' ');
        let (alone, listed): (Vec<_>, Vec<_>) =
            values.iter().map(String::as_str).partition(is_alone);
        texts.extend((!listed.is_empty()).then(|| format!("{word}={}", listed.join(","))));
        texts.extend(alone.iter().map(|value| format!("{word}={value}")));
    }
    texts
}

/// The values of the parameter `word`; empty if it is missing.
pub(crate) fn values_of<'a>(words: &'a Words, word: &str) -> &'a [String] {
    let found = words.iter().find(|(known, _)| known == word);
    found.map_or(&[], |(_, values)| values)
}

pub(crate) fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

/// Whether `name` can be the name of a server or a part: it has only letters, digits, `-`, `_` and `.`.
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
    let is_number = digits.starts_with(|first: char| first.is_ascii_digit());
    let value = digits.parse::<f64>().ok().filter(|_| is_number)?;
    Some(value * factor)
}

/// Writes a number with the largest unit that divides it, so that equal numbers are equal texts.
fn with_unit(value: f64) -> String {
    let mut units = [(1e9, "G"), (1e6, "M"), (1e3, "k")].into_iter();
    let unit = units.find(|(factor, _)| value > 0.0 && value % factor == 0.0);
    let (factor, unit) = unit.unwrap_or((1.0, ""));
    format!("{}{unit}", value / factor)
}

/// The definition of a parameter that a benchmark accepts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Word {
    /// The text before `=`.
    pub(crate) name: &'static str,
    /// The default values, separated by commas; empty if there are none.
    pub(crate) usual: &'static str,
    pub(crate) help: &'static str,
    pub(crate) role: Role,
    /// The name of another parameter whose default values are dropped if this one is given.
    pub(crate) replaces: &'static str,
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
}

#[derive(Clone, Copy, Debug)]
enum Values {
    /// The value must be a whole number between this minimum and this maximum.
    Whole(f64, f64),
    Number(f64, f64),
    /// The value must be one of the names that this function returns.
    OneOf(fn() -> Vec<&'static str>),
    Text,
}

impl Word {
    pub(crate) const fn text(name: &'static str, usual: &'static str, help: &'static str) -> Self {
        Self {
            name,
            usual,
            help,
            role: Role::Rows,
            replaces: "",
            values: Values::Text,
        }
    }

    /// A parameter whose values are whole numbers above 0.
    pub(crate) const fn whole(name: &'static str, usual: &'static str, help: &'static str) -> Self {
        Self {
            values: Values::Whole(1.0, u32::MAX as f64),
            ..Self::text(name, usual, help)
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
            Values::Whole(..) => Values::Whole(least, most),
            _ => Values::Number(least, most),
        };
        self
    }

    /// Allows only the values that `names` returns.
    pub(crate) const fn one_of(mut self, names: fn() -> Vec<&'static str>) -> Self {
        self.values = Values::OneOf(names);
        self
    }

    /// Sets the default values. `all` stands for all names that the parameter allows.
    pub(crate) const fn usually(self, usual: &'static str) -> Self {
        Self { usual, ..self }
    }

    pub(crate) const fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// Makes this parameter an alternative to `replaces`: giving it drops the default values of that one.
    pub(crate) const fn instead_of(self, replaces: &'static str) -> Self {
        Self { replaces, ..self }
    }

    /// The names that the parameter allows; empty if its values are numbers or any text.
    pub(crate) fn allowed_names(&self) -> Vec<&'static str> {
        match self.values {
            Values::OneOf(names) => names(),
            _ => Vec::new(),
        }
    }

    pub(crate) fn usual_values(&self) -> Vec<String> {
        owned(&match self.usual {
            "all" => self.allowed_names(),
            list => list.split_terminator(',').collect(),
        })
    }

    /// Validates the values, normalizes their spelling, and drops duplicates.
    pub(crate) fn checked(&self, values: &[String]) -> Result<Vec<String>> {
        let values = values.iter().map(|text| self.usual_form(text));
        let checked = distinct(values.collect::<Result<Vec<_>>>()?);
        if self.role == Role::Setting && checked.len() > 1 {
            bail!("'{}' takes only one value", self.name);
        }
        Ok(checked)
    }

    fn usual_form(&self, text: &str) -> Result<String> {
        let word = self.name;
        let (least, most, is_whole) = match self.values {
            Values::Whole(least, most) => (least, most, true),
            Values::Number(least, most) => (least, most, false),
            Values::Text => return Ok(text.to_owned()),
            Values::OneOf(names) => {
                let names = names();
                let Some(&found) = names.iter().find(|it| it.eq_ignore_ascii_case(text)) else {
                    bail!("unknown {word} '{text}'; known are {}", names.join(", "));
                };
                return Ok(found.to_owned());
            }
        };
        // Allow a small rounding error: in floating point, `1.1k` may not come out as exactly 1100.
        let whole = |value: f64| ((value - value.round()).abs() < 1e-3).then(|| value.round());
        let value =
            number(text).and_then(|value| if is_whole { whole(value) } else { Some(value) });
        let Some(value) = value.filter(|value| (least..=most).contains(value)) else {
            let kind = if is_whole { "whole number" } else { "number" };
            let least = with_unit(least);
            let most = with_unit(most);
            bail!("{word}={text} is not a {kind} from {least} to {most}");
        };
        Ok(with_unit(value))
    }
}

/// The parameters of one measurement, each with one validated value. A missing numeric parameter counts as 0.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<String>", into = "Vec<String>")]
pub(crate) struct Load(pub(crate) Vec<(String, String)>);

impl Load {
    /// The value of the parameter `word`, if the load has it.
    pub(crate) fn given(&self, word: &str) -> Option<&str> {
        let found = self.0.iter().find(|(known, _)| known == word);
        found.map(|(_, value)| value.as_str())
    }

    /// The value of the parameter `word`; empty if there is none.
    pub(crate) fn text_of(&self, word: &str) -> &str {
        self.given(word).unwrap_or_default()
    }

    pub(crate) fn number_of(&self, word: &str) -> f64 {
        number(self.text_of(word)).unwrap_or(0.0)
    }

    pub(crate) fn whole_of(&self, word: &str) -> u32 {
        rounded_down(self.number_of(word))
    }

    pub(crate) fn size_of(&self, word: &str) -> usize {
        self.whole_of(word) as usize
    }

    /// The value of the parameter `word`, which is in seconds, as a duration.
    pub(crate) fn time_of(&self, word: &str) -> Duration {
        Duration::from_secs_f64(self.number_of(word))
    }

    /// A copy with only the parameters that `keep` selects.
    pub(crate) fn only(&self, keep: impl Fn(&str) -> bool) -> Self {
        let kept = self.0.iter().filter(|(word, _)| keep(word));
        Self(kept.cloned().collect())
    }

    /// A name for a table, such as `get, clients 16`. Only numeric values are preceded by the name of their
    /// parameter.
    pub(crate) fn short_name(&self) -> String {
        let texts = self.0.iter().map(|(word, value)| match number(value) {
            Some(_) => format!("{word} {value}"),
            None => value.clone(),
        });
        texts.collect::<Vec<_>>().join(", ")
    }
}

impl From<Vec<String>> for Load {
    fn from(texts: Vec<String>) -> Self {
        let pairs = texts.iter().filter_map(|text| text.split_once('='));
        let pairs = pairs.map(|(word, value)| (word.to_owned(), value.to_owned()));
        Self(pairs.collect())
    }
}

impl From<Load> for Vec<String> {
    fn from(load: Load) -> Self {
        let text = |(word, value)| format!("{word}={value}");
        load.0.into_iter().map(text).collect()
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shell_line(&Vec::from(self.clone())))
    }
}

/// Joins `words` into a command line for a shell.
pub(crate) fn shell_line(words: &[String]) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_=,.:/+%@".contains(letter);
    let quoted = words.iter().map(|word| {
        if !word.is_empty() && word.chars().all(is_plain) {
            word.clone()
        } else {
            format!("'{}'", word.replace('\'', "'\\''"))
        }
    });
    quoted.collect::<Vec<_>>().join(" ")
}

/// Parses a load from a text such as `clients=1 keys=5`.
#[cfg(test)]
pub(crate) fn load(text: &str) -> Load {
    Load::from(text.split(' ').map(str::to_owned).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_keep_their_commas_and_may_repeat_a_word() {
        let texts = ["a=1,2", "a=EVAL x,y 0", "live=b=c:1"];
        let words = parse_words(texts).unwrap();
        assert_eq!(values_of(&words, "a"), ["1", "2", "EVAL x,y 0"]);
        assert_eq!(texts_of(&words), texts);
    }

    #[test]
    fn numbers_may_have_units_and_duplicates_are_dropped() {
        let checked =
            |word: Word, list: &'static str| word.checked(&word.usually(list).usual_values());
        let keys = Word::whole("keys", "", "");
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
    fn words_with_spaces_are_quoted() {
        let words = ["a=b,c", "it's", "x y"].map(str::to_owned);
        assert_eq!(shell_line(&words), "a=b,c 'it'\\''s' 'x y'");
    }
}
