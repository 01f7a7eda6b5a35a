//! The parameters that tune a backend, which a server configures and a benchmark sweeps.
//!
//! The entry of a backend declares them with `with_parameters`, and its `open` gets their [`ParameterValues`]. The directive
//! `backend-parameters` sets them. They are numbers, but a link can also have [`ParameterTexts`].

use dovetail_config::{BackendParameters, Config, ParameterSetting};
use std::collections::BTreeMap;
use std::fmt;
use std::ops::RangeInclusive;

/// The most parameters that one backend can declare.
pub const PARAMETERS_MAX: usize = 8;

/// Returns `parameters`, for the `with_parameters` of an entry.
///
/// # Panics
/// If there are more than [`PARAMETERS_MAX`], or one is no number. In a constant, that is a compile error.
#[must_use]
pub const fn declared(parameters: &'static [Parameter]) -> &'static [Parameter] {
    let mut rest = parameters;
    while let [first, later @ ..] = rest {
        assert!(first.is_number(), "only a link can have a text parameter");
        rest = later;
    }
    declared_with_texts(parameters)
}

/// Like [`declared`], for a backend that also gets [`ParameterTexts`].
pub(crate) const fn declared_with_texts(parameters: &'static [Parameter]) -> &'static [Parameter] {
    assert!(
        parameters.len() <= PARAMETERS_MAX,
        "a backend can have at most eight parameters"
    );
    parameters
}

/// A number or a text that tunes a backend.
///
/// ```
/// use dovetail_seam::parameters::{Parameter, ParameterValues};
///
/// const KIN: Parameter = Parameter::real("kin", 0.25, 0.0..=1.0, "the share of the cache for new keys");
///
/// let mut values = ParameterValues::defaults(&[KIN]);
/// assert_eq!(values.get(KIN), 0.25);
/// values.set("kin", 0.1)?;
/// assert_eq!(values.get(KIN), 0.1);
/// assert_eq!(values.set("kin", 2.0).unwrap_err().to_string(), "'kin' must be a number from 0 to 1");
/// # Ok::<(), dovetail_seam::parameters::ParameterError>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct Parameter {
    /// The name in directives and on the command line of a benchmark: letters, digits, `-` and `_`.
    pub name: &'static str,
    /// The value of a number unless another one is set.
    pub default: f64,
    /// The smallest valid value.
    pub min: f64,
    /// The largest valid value.
    pub max: f64,
    /// Which values are valid.
    pub kind: ParameterKind,
    /// What the parameter means, in a few words.
    pub help: &'static str,
}

/// The type of a [`Parameter`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParameterKind {
    /// Any number in the range.
    Real,
    /// A whole number in the range.
    Integer,
    /// A text with this default.
    Text(&'static str),
    /// A path with this default. See [`Parameter::shared_folder`].
    SharedFolder(&'static str),
}

// No number is NaN, because the default is within the range.
impl Eq for Parameter {}

impl Parameter {
    /// A parameter that takes any number in `range`.
    ///
    /// # Panics
    /// If `default` is outside of `range`. In a constant, that is a compile error.
    #[must_use]
    pub const fn real(
        name: &'static str,
        default: f64,
        range: RangeInclusive<f64>,
        help: &'static str,
    ) -> Self {
        let (min, max) = (*range.start(), *range.end());
        assert!(
            min <= default && default <= max,
            "the default of a parameter must be within its range"
        );
        Self {
            name,
            default,
            min,
            max,
            kind: ParameterKind::Real,
            help,
        }
    }

    /// A parameter that takes the whole numbers in `range`.
    ///
    /// # Panics
    /// If `default` is outside of `range`. In a constant, that is a compile error.
    #[must_use]
    pub const fn integer(
        name: &'static str,
        default: u32,
        range: RangeInclusive<u32>,
        help: &'static str,
    ) -> Self {
        let range = *range.start() as f64..=*range.end() as f64;
        let mut parameter = Self::real(name, default as f64, range, help);
        parameter.kind = ParameterKind::Integer;
        parameter
    }

    /// A parameter of a link that takes a text without spaces or quotes, such as an address. `CONFIG GET` and the reports of
    /// benchmarks show it, so it must hold no password.
    #[must_use]
    pub const fn text(name: &'static str, default: &'static str, help: &'static str) -> Self {
        Self {
            kind: ParameterKind::Text(default),
            ..Self::real(name, 0.0, 0.0..=0.0, help)
        }
    }

    /// A [text](Self::text) that names a folder which a primary and its followers share. It may be relative to the server's
    /// `dir`. The benchmarks and the conformance suite set it to a new, empty folder for each group of servers.
    #[must_use]
    pub const fn shared_folder(
        name: &'static str,
        default: &'static str,
        help: &'static str,
    ) -> Self {
        Self {
            kind: ParameterKind::SharedFolder(default),
            ..Self::text(name, default, help)
        }
    }

    /// Whether the value is in [`ParameterValues`], and not in [`ParameterTexts`].
    #[must_use]
    pub const fn is_number(&self) -> bool {
        matches!(self.kind, ParameterKind::Real | ParameterKind::Integer)
    }

    /// Whether it was made by [`Self::shared_folder`].
    #[must_use]
    pub const fn is_shared_folder(&self) -> bool {
        matches!(self.kind, ParameterKind::SharedFolder(_))
    }

    /// The default, as a user would write it.
    #[must_use]
    pub fn default_text(&self) -> String {
        match self.kind {
            ParameterKind::Real | ParameterKind::Integer => self.default.to_string(),
            ParameterKind::Text(text) | ParameterKind::SharedFolder(text) => text.to_owned(),
        }
    }

    /// The valid values in words, such as "an integer from 1 to 8".
    #[must_use]
    pub fn range_text(&self) -> String {
        let kind = match self.kind {
            ParameterKind::Real => "a number",
            ParameterKind::Integer => "an integer",
            ParameterKind::Text(_) => return "a text".to_owned(),
            ParameterKind::SharedFolder(_) => return "a path".to_owned(),
        };
        format!("{kind} from {} to {}", self.min, self.max)
    }

    fn accepts(&self, value: f64) -> bool {
        let is_in_range = (self.min..=self.max).contains(&value);
        match self.kind {
            ParameterKind::Real => is_in_range,
            ParameterKind::Integer => is_in_range && value.fract() == 0.0,
            ParameterKind::Text(_) | ParameterKind::SharedFolder(_) => false,
        }
    }
}

/// A value for each numeric parameter of one backend. The default has no parameters.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ParameterValues {
    declared: &'static [Parameter],
    /// In the order of `declared`.
    values: [f64; PARAMETERS_MAX],
}

// A parameter does not accept NaN.
impl Eq for ParameterValues {}

impl ParameterValues {
    /// The values for a backend without parameters. [`Self::get`] returns the default of any parameter.
    pub const NONE: Self = Self {
        declared: &[],
        values: [0.0; PARAMETERS_MAX],
    };

    /// The default of each parameter.
    ///
    /// # Panics
    /// If there are more than [`PARAMETERS_MAX`] parameters.
    #[must_use]
    pub fn defaults(declared: &'static [Parameter]) -> Self {
        let mut values = [0.0; PARAMETERS_MAX];
        for (index, parameter) in declared.iter().enumerate() {
            values[index] = parameter.default;
        }
        Self { declared, values }
    }

    /// The values that `settings` give the parameters of the backend `name`. The engine has checked the settings, and has
    /// added the name of a backend to each.
    #[must_use]
    pub fn configured(
        name: &str,
        declared: &'static [Parameter],
        settings: &BackendParameters,
    ) -> Self {
        let mut values = Self::defaults(declared);
        for setting in settings_of(name, settings) {
            // A backend of another seam can have the same name, but then its parameters have other names.
            if values.index_of(&setting.name).is_some() {
                let accepted = values.parse(&setting.name, &setting.value);
                debug_assert!(accepted.is_ok(), "{setting} was never checked");
            }
        }
        values
    }

    /// The value of a parameter. If the backend's entry does not declare it, nothing can set it, and this is its default.
    #[must_use]
    pub fn get(&self, parameter: Parameter) -> f64 {
        match self.index_of(parameter.name) {
            Some(index) => self.values[index],
            None => parameter.default,
        }
    }

    /// The value of a parameter that was made by [`Parameter::integer`].
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range of an integer parameter is within that of u32"
    )]
    pub fn get_integer(&self, parameter: Parameter) -> u32 {
        self.get(parameter) as u32
    }

    /// Sets the parameter called `name`.
    ///
    /// # Errors
    /// If there is no such parameter, or it does not accept `value`. Nothing changes then.
    pub fn set(&mut self, name: &str, value: f64) -> Result<(), ParameterError> {
        let Some(index) = self.index_of(name) else {
            return Err(ParameterError::Unknown {
                name: name.to_owned(),
                declared: self.declared,
            });
        };
        let parameter = self.declared[index];
        if !parameter.accepts(value) {
            return Err(ParameterError::InvalidValue(parameter));
        }

        self.values[index] = value;
        Ok(())
    }

    /// Like [`Self::set`], for a value as it was written. A text parameter takes any, and changes nothing here.
    ///
    /// # Errors
    /// As [`Self::set`].
    pub fn parse(&mut self, name: &str, value: &str) -> Result<(), ParameterError> {
        match self.index_of(name) {
            Some(index) if !self.declared[index].is_number() => Ok(()),
            // No parameter accepts NaN.
            _ => self.set(name, value.parse().unwrap_or(f64::NAN)),
        }
    }

    fn index_of(&self, name: &str) -> Option<usize> {
        let mut declared = self.declared.iter();
        declared.position(|parameter| parameter.name == name)
    }
}

fn settings_of<'a>(
    backend: &str,
    settings: &'a BackendParameters,
) -> impl Iterator<Item = &'a ParameterSetting> {
    settings.0.iter().filter(move |setting| {
        let name = setting.backend.as_deref();
        name.is_some_and(|name| name.eq_ignore_ascii_case(backend))
    })
}

/// The values of the text parameters of one link. They are apart from [`ParameterValues`], which must stay cheap to copy.
///
/// ```
/// use dovetail_seam::parameters::{Parameter, ParameterTexts};
///
/// const ADDRESS: Parameter = Parameter::text("address", "localhost:9000", "where the log runs");
///
/// let mut texts = ParameterTexts::default();
/// assert_eq!(texts.get(ADDRESS), "localhost:9000");
/// texts.set(ADDRESS, "log.example:9000");
/// assert_eq!(texts.get(ADDRESS), "log.example:9000");
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ParameterTexts(BTreeMap<&'static str, String>);

impl ParameterTexts {
    /// The value of a text parameter, or its default.
    #[must_use]
    pub fn get(&self, parameter: Parameter) -> String {
        let text = self.0.get(parameter.name).cloned();
        text.unwrap_or_else(|| parameter.default_text())
    }

    /// Sets a text parameter.
    pub fn set(&mut self, parameter: Parameter, text: &str) {
        self.0.insert(parameter.name, text.to_owned());
    }
}

/// The seams whose backends can have parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seam {
    /// [`Poller`](crate::poller::Poller).
    Poller,
    /// [`Persistence`](crate::persistence::Persistence).
    Persistence,
    /// [`Disk`](crate::disk::Disk).
    Disk,
    /// [`EvictionPolicy`](crate::eviction::EvictionPolicy).
    EvictionPolicy,
    /// [`AckPolicy`](crate::replication::AckPolicy).
    AckPolicy,
    /// [`ReplicationLink`](crate::replication::ReplicationLink).
    Link,
    /// [`ChangeSink`](crate::cdc::ChangeSink).
    ChangeSink,
    /// [`ColdStore`](crate::cold::ColdStore).
    ColdStore,
    /// [`Compressor`](crate::compression::Compressor).
    Compressor,
}

/// A backend of any seam, with the parameters that it has declared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tunable {
    /// The trait that it implements.
    pub seam: Seam,
    /// The name under which it is registered.
    pub name: &'static str,
    /// Its parameters. There may be none.
    pub parameters: &'static [Parameter],
}

impl Tunable {
    /// The parameter called `name`, if the backend has it.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&'static Parameter> {
        let mut parameters = self.parameters.iter();
        parameters.find(|parameter| parameter.name == name)
    }

    /// The values that `backend-parameters` gives the backend. See [`ParameterValues::configured`].
    #[must_use]
    pub fn values(&self, config: &Config) -> ParameterValues {
        let settings = &config.process.backend_parameters;
        ParameterValues::configured(self.name, self.parameters, settings)
    }

    /// The texts that `backend-parameters` gives the backend.
    #[must_use]
    pub fn texts(&self, config: &Config) -> ParameterTexts {
        let mut texts = ParameterTexts::default();
        for setting in settings_of(self.name, &config.process.backend_parameters) {
            if let Some(parameter) = self.parameter(&setting.name).filter(|it| !it.is_number()) {
                texts.set(*parameter, &setting.value);
            }
        }
        texts
    }

    /// The value that `config` gives a parameter of any kind. Equal numbers are spelled alike.
    #[must_use]
    pub fn shown(&self, parameter: Parameter, config: &Config) -> String {
        if parameter.is_number() {
            self.values(config).get(parameter).to_string()
        } else {
            self.texts(config).get(parameter)
        }
    }
}

/// The section of `docs/reference/config.md` that lists the parameters of `backends`.
#[must_use]
pub fn render_markdown(backends: &[Tunable]) -> String {
    let mut out = "\n## Parameters of backends\n\n\
        The directive `backend-parameters` sets these [parameters](../backends.md#parameters).\n\n\
        | parameter | default | range | what it does |\n\
        | --- | --- | --- | --- |\n"
        .to_owned();
    for backend in backends {
        for parameter in backend.parameters {
            let Parameter { name, help, .. } = parameter;
            let (backend, range) = (backend.name, parameter.range_text());
            let default = parameter.default_text();
            out += &format!("| `{backend}.{name}` | {default} | {range} | {help} |\n");
        }
    }
    out
}

/// Why a parameter could not be set.
#[derive(Clone, Debug, PartialEq)]
pub enum ParameterError {
    /// The backend has no parameter of this name.
    Unknown {
        /// The name that was given.
        name: String,
        /// The parameters that the backend has.
        declared: &'static [Parameter],
    },
    /// The value is outside of this parameter's range, or is not a whole number and must be.
    InvalidValue(Parameter),
}

impl fmt::Display for ParameterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown { name, declared: [] } => {
                write!(f, "unknown parameter '{name}': the backend has none")
            }
            Self::Unknown { name, declared } => {
                let names: Vec<_> = declared.iter().map(|parameter| parameter.name).collect();
                let names = names.join(", ");
                write!(f, "unknown parameter '{name}': the backend has {names}")
            }
            Self::InvalidValue(parameter) => {
                write!(f, "'{}' must be {}", parameter.name, parameter.range_text())
            }
        }
    }
}

impl std::error::Error for ParameterError {}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENTS: Parameter = Parameter::integer("segments", 4, 1..=16, "");
    const SHARE: Parameter = Parameter::real("share", 0.5, 0.0..=1.0, "");

    #[test]
    fn refused_value_is_explained_and_changes_nothing() {
        let defaults = ParameterValues::defaults(&[SEGMENTS, SHARE]);
        let cases = [
            (
                "segments",
                2.5,
                "'segments' must be an integer from 1 to 16",
            ),
            (
                "segments",
                0.0,
                "'segments' must be an integer from 1 to 16",
            ),
            ("share", f64::NAN, "'share' must be a number from 0 to 1"),
            (
                "kin",
                1.0,
                "unknown parameter 'kin': the backend has segments, share",
            ),
        ];
        for (name, value, message) in cases {
            let mut values = defaults;
            assert_eq!(values.set(name, value).unwrap_err().to_string(), message);
            assert_eq!(values, defaults);
        }
    }

    #[test]
    #[should_panic(expected = "only a link can have a text parameter")]
    fn text_is_refused_where_it_would_not_arrive() {
        const ADDRESS: Parameter = Parameter::text("address", "", "");
        assert_eq!(declared(&[SHARE, ADDRESS]).len(), 2);
    }

    #[test]
    fn each_parameter_has_its_own_value() {
        let mut values = ParameterValues::defaults(&[SEGMENTS, SHARE]);
        values.set("segments", 16.0).unwrap();
        assert_eq!((values.get_integer(SEGMENTS), values.get(SHARE)), (16, 0.5));
    }
}
