//! The declaration of a parameter: its name, its type, its default and the values that it allows.

use std::marker::PhantomData;

use anyhow::{Context as _, Result, bail, ensure};

use super::{
    Names, Parameters, RANGE, Value, Values, number, owned, range, seconds, values_of, whole,
    with_unit,
};
use crate::record::distinct;

/// The list of a benchmark's parameters, whatever their types.
macro_rules! parameters {
    ($($parameter:expr),* $(,)?) => { &[$($parameter.untyped()),*] };
}
pub(crate) use parameters;

/// A parameter that a benchmark accepts. `trial.get(PARAMETER)` reads it as a `T`.
#[derive(Debug)]
pub(crate) struct Parameter<T = ()> {
    /// The text before `=`.
    pub(crate) name: &'static str,
    /// The default values, separated by commas; empty if there are none.
    pub(crate) default: &'static str,
    pub(crate) help: &'static str,
    pub(crate) role: Role,
    /// The name of another parameter whose default values are dropped if this one is given.
    pub(crate) replaces: &'static str,
    /// The word that stands for the value in the results, which users share.
    pub(crate) placeholder: &'static str,
    /// The values for which that word stands.
    pub(crate) is_private: fn(&str) -> bool,
    /// When the benchmark uses the parameter. A value that would have no effect is refused.
    pub(crate) only: Only,
    values: Values,
    value_type: PhantomData<fn() -> T>,
}

// Deriving these would require them of `T`.
impl<T> Copy for Parameter<T> {}
impl<T> Clone for Parameter<T> {
    fn clone(&self) -> Self {
        *self
    }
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

/// When a benchmark uses a parameter or a directive. Each condition names another parameter.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Only {
    Always,
    /// If the other has one of these values.
    With(&'static str, &'static dyn Names),
    /// If the other is missing, or has a value besides these.
    Unless(&'static str, &'static dyn Names),
    /// If the other is given.
    Beside(&'static str),
    /// If the other is not given.
    Without(&'static str),
    /// The benchmark sets this directive itself.
    Never,
}

impl Only {
    /// What `params` lack to meet the condition; `None` if they meet it.
    pub(crate) fn need(self, params: &Parameters) -> Option<String> {
        let values = |other| values_of(params, other).iter().map(String::as_str);
        let is_given = |other| values(other).next().is_some();
        match self {
            Self::With(other, list)
                if !values(other).any(|value| list.names().contains(&value)) =>
            {
                Some(format!("{other}={}", list.names().join(" or ")))
            }
            Self::Unless(other, list)
                if is_given(other) && values(other).all(|value| list.names().contains(&value)) =>
            {
                Some(format!(
                    "a value of {other} besides {}",
                    list.names().join(", ")
                ))
            }
            Self::Beside(other) if !is_given(other) => Some(format!("the parameter {other}")),
            Self::Without(other) if is_given(other) => {
                Some(format!("a run without {other}, which already decides that"))
            }
            Self::Never => {
                Some("another benchmark, because this one sets that directive itself".to_owned())
            }
            _ => None,
        }
    }
}

impl<T: Value> Parameter<T> {
    /// A parameter that allows all values of its type. Only an `Option` or a `bool` can do without a default.
    pub(crate) const fn new(name: &'static str, default: &'static str, help: &'static str) -> Self {
        assert!(
            T::IS_OPTIONAL || !default.is_empty(),
            "a default is missing"
        );
        Self::declared(name, default, help)
    }

    /// A parameter whose values the benchmark uses together. See [`Role::List`].
    pub(crate) const fn list(
        name: &'static str,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self::declared(name, default, help).with_role(Role::List)
    }

    const fn declared(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self {
            name,
            default,
            help,
            role: Role::Rows,
            replaces: "",
            placeholder: "",
            is_private: |_| false,
            only: Only::Always,
            values: T::VALUES,
            value_type: PhantomData,
        }
    }

    /// All values of the parameter in a run.
    pub(crate) fn all_in(self, params: &Parameters) -> Vec<T::Read<'_>> {
        let texts = values_of(params, self.name).iter();
        texts.filter_map(|text| T::parse(text)).collect()
    }

    /// The first value of the parameter in a run.
    pub(crate) fn first_in(self, params: &Parameters) -> T::Read<'_> {
        self.read(values_of(params, self.name).first().map(String::as_str))
    }

    /// The value of `text`. Without one, an optional parameter is absent, and any other has its first default.
    pub(super) fn read(self, text: Option<&str>) -> T::Read<'_> {
        let value = text.and_then(T::parse).or_else(T::absent);
        value
            .or_else(|| T::parse(self.defaults().first().copied()?))
            .unwrap_or_else(|| unreachable!("the default of '{}' is not of its type", self.name))
    }
}

impl Parameter<bool> {
    /// A parameter that takes one value, `yes` or `no`.
    pub(crate) const fn switch(name: &'static str, help: &'static str) -> Self {
        Self::new(name, "", help).with_role(Role::Setting)
    }
}

impl Parameter<Option<&str>> {
    /// A parameter without a default whose values are parts of something: counts, percentages or times.
    pub(crate) const fn count_or_percent(name: &'static str, help: &'static str) -> Self {
        Self {
            values: Values::CountOrPercent,
            ..Self::new(name, "", help)
        }
    }

    /// A parameter whose values are glob patterns. A scenario has them all, separated by commas.
    pub(crate) const fn patterns(name: &'static str, help: &'static str) -> Self {
        Self {
            values: Values::Patterns,
            ..Self::new(name, "", help).with_role(Role::Setting)
        }
    }
}

impl<T> Parameter<T> {
    /// The declaration without its type, for [`parameters`].
    pub(crate) const fn untyped(self) -> Parameter {
        Parameter {
            name: self.name,
            default: self.default,
            help: self.help,
            role: self.role,
            replaces: self.replaces,
            placeholder: self.placeholder,
            is_private: self.is_private,
            only: self.only,
            values: self.values,
            value_type: PhantomData,
        }
    }

    /// The benchmark uses this parameter only if `other` has one of these values.
    pub(crate) const fn only_with<U>(
        mut self,
        other: Parameter<U>,
        values: &'static dyn Names,
    ) -> Self {
        self.only = Only::With(other.name, values);
        self
    }

    /// The benchmark does not use this parameter if `other` has only these values.
    pub(crate) const fn unless<U>(
        mut self,
        other: Parameter<U>,
        values: &'static dyn Names,
    ) -> Self {
        self.only = Only::Unless(other.name, values);
        self
    }

    /// The benchmark uses this parameter only if `other` is given.
    pub(crate) const fn only_beside<U>(mut self, other: Parameter<U>) -> Self {
        self.only = Only::Beside(other.name);
        self
    }

    /// The benchmark does not use this parameter if `other` is given.
    pub(crate) const fn only_without<U>(mut self, other: Parameter<U>) -> Self {
        self.only = Only::Without(other.name);
        self
    }

    /// Allows only numbers from `least` to `most`. They may have decimals, unless the parameter takes whole numbers.
    pub(crate) const fn within(mut self, least: f64, most: f64) -> Self {
        self.values = match self.values {
            Values::Integer(..) => Values::Integer(least, most),
            _ => Values::Number(least, most),
        };
        self
    }

    /// Allows only percentages from `least` to `most`, with or without `%`.
    pub(crate) const fn percent_within(mut self, least: f64, most: f64) -> Self {
        self.values = Values::Percent(least, most);
        self
    }

    /// Allows only the values that `names` returns: those of backends, or of the rows of a table. Others are a [`super::Choice`].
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

    pub(crate) const fn with_help(self, help: &'static str) -> Self {
        Self { help, ..self }
    }

    pub(crate) const fn with_role(self, role: Role) -> Self {
        Self { role, ..self }
    }

    /// Makes this parameter an alternative to `other`: giving it drops the default values of that one.
    pub(crate) const fn instead_of<U>(mut self, other: Parameter<U>) -> Self {
        self.replaces = other.name;
        self
    }

    /// Keeps the value out of the results.
    pub(crate) const fn private(self, placeholder: &'static str) -> Self {
        self.private_if(placeholder, |_| true)
    }

    /// Keeps some values out of the results.
    pub(crate) const fn private_if(
        self,
        placeholder: &'static str,
        is_private: fn(&str) -> bool,
    ) -> Self {
        Self {
            placeholder,
            is_private,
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
        owned(&self.defaults())
    }

    fn defaults(&self) -> Vec<&'static str> {
        match self.default {
            "all" => self.allowed_names(),
            list => list.split_terminator(',').collect(),
        }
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
                return count_or_percent(param, text);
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

/// Checks a count, a percentage or a time, and returns its canonical spelling.
fn count_or_percent(param: &str, text: &str) -> Result<String> {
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
    checked.with_context(|| {
                    format!("{param}={text} is neither a whole number such as 100k, a percentage such as 20%, nor a time such as 10min")
                })
}
