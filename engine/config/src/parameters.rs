//! The value of `backend-parameters`.
//!
//! Only the syntax is checked here. The engine checks the names and the values, because it knows the backends.

use super::error::ConfigError;
use super::eviction::{after_clearing, inherited, joined, or_empty_quotes, words};
use super::setting::{Kind, Setting, Source};
use std::fmt;

const NOT_PARAMETERS: ConfigError = ConfigError::Syntax(
    "each argument must be name=value or backend.name=value, without quotes, such as 'kin=0.1' or '2q.kin=0.1'",
);

/// The value of one parameter of a backend, such as `2q.kin=0.1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParameterSetting {
    /// The name of the backend; that of a policy lacks `allkeys-` or `volatile-`. `None` stands for the backends in use.
    pub backend: Option<String>,
    /// The name of the parameter.
    pub name: String,
    /// The value as it was written. Only the backend's entry says whether it is a number.
    pub value: String,
}

impl ParameterSetting {
    fn parse(word: &str) -> Option<Self> {
        let (name, value) = word.split_once('=')?;
        // CONFIG REWRITE could not write these back. The last one stands for invalid UTF-8.
        let is_unwritable = value.contains(char::is_control)
            || value.contains(['"', '\'', char::REPLACEMENT_CHARACTER]);
        // The name of a backend may have dots, but that of a parameter has none.
        let (backend, name) = match name.rsplit_once('.') {
            Some((backend, name)) => (Some(backend.to_ascii_lowercase()), name),
            None => (None, name),
        };
        (!name.is_empty() && !is_unwritable).then(|| Self {
            backend,
            name: name.to_owned(),
            value: value.to_owned(),
        })
    }
}

impl fmt::Display for ParameterSetting {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(backend) = &self.backend {
            write!(f, "{backend}.")?;
        }
        write!(f, "{}={}", self.name, self.value)
    }
}

/// The parameters of backends that differ from their defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackendParameters(pub Vec<ParameterSetting>);

impl BackendParameters {
    /// Adds `setting` at the end, and removes an earlier value of the same parameter.
    pub fn insert(&mut self, setting: ParameterSetting) {
        self.0
            .retain(|old| old.backend != setting.backend || old.name != setting.name);
        self.0.push(setting);
    }
}

impl Setting for BackendParameters {
    fn parse(&self, _: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let words = words(argv);
        let mut parameters = inherited(self, &words, source);
        for word in &words {
            parameters.insert(ParameterSetting::parse(word).ok_or(NOT_PARAMETERS)?);
        }
        Ok(parameters)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        joined(self.0.iter().map(ToString::to_string))
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        or_empty_quotes(self.render(kind))
    }

    fn replacing_lines(&self, kind: &Kind) -> Vec<Vec<u8>> {
        after_clearing(self.render(kind))
    }
}
