//! Where the operator has set the password of the default user, and which files hold passwords.

use super::{Config, Kind, find, text};
use std::collections::BTreeMap;
use std::fmt;

/// Where a line of the configuration comes from.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Place {
    /// There is no such line, or the program around the engine has not said where it is.
    #[default]
    Unknown,
    /// The line with this number in the file that CONFIG REWRITE updates.
    MainFile(usize, String),
    /// The line with this number in an included file, or in the ACL file.
    OtherFile(usize, String),
    /// Standard input.
    Input,
    /// An option.
    CommandLine,
    /// The variable `DOVETAIL_REQUIREPASS`.
    Environment,
}

impl Place {
    /// Whether it is the command line or the environment, which outrank all files.
    #[must_use]
    pub const fn outranks_files(&self) -> bool {
        matches!(self, Self::CommandLine | Self::Environment)
    }

    /// Whether it has a line that CONFIG REWRITE cannot change.
    #[must_use]
    pub const fn is_fixed(&self) -> bool {
        !matches!(self, Self::Unknown | Self::MainFile(..))
    }
}

impl fmt::Display for Place {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => out.write_str("in the configuration"),
            Self::MainFile(number, path) | Self::OtherFile(number, path) => {
                write!(out, "in line {number} of {path}")
            }
            Self::Input => out.write_str("on standard input"),
            Self::CommandLine => out.write_str("on the command line"),
            Self::Environment => out.write_str("in DOVETAIL_REQUIREPASS"),
        }
    }
}

/// The places in a configuration that give users their passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PasswordPlaces {
    /// The last `requirepass`, which is the one that counts.
    pub requirepass: Place,
    /// The line `user default`.
    pub default_user: Place,
    /// The users whose lines CONFIG REWRITE cannot change, by name. A second line for one of them would stop the start.
    pub fixed_users: BTreeMap<Vec<u8>, Place>,
}

impl PasswordPlaces {
    /// Notes the next `line` of the configuration. `place` is called only if the line concerns passwords.
    pub fn note(&mut self, line: &[u8], place: impl FnOnce() -> Place) {
        let words = text::split(line).unwrap_or_default();
        let row = words.first().and_then(|name| find(name));
        match (row.map(|(_, row)| row.name), words.get(1)) {
            (Some("requirepass"), _) => self.requirepass = place(),
            (Some("user"), Some(name)) => self.note_user(name, place()),
            _ => {}
        }
    }

    fn note_user(&mut self, name: &[u8], place: Place) {
        if name == b"default" {
            self.default_user = place.clone();
        }
        if place.is_fixed() {
            self.fixed_users.insert(name.to_vec(), place);
        }
    }
}

impl Config {
    /// The default values, with what this configuration knows about the origins of its own.
    #[must_use]
    pub fn defaults_with_origins(&self) -> Self {
        Self {
            container_subnets: self.container_subnets.clone(),
            derived: self.derived.clone(),
            from_environment: self.from_environment.clone(),
            password_places: self.password_places.clone(),
            ..Self::default()
        }
    }
}

/// Whether the text of a configuration file or an ACL file has a password, or the hash of one.
#[must_use]
pub fn holds_password(file: &[u8]) -> bool {
    text::lines(file).any(|(_, line)| {
        // The rules of an ACL file need not have balanced quotes.
        let words = line.split(u8::is_ascii_whitespace);
        let words = text::split(line).unwrap_or_else(|_| words.map(<[u8]>::to_vec).collect());
        let [name, values @ ..] = &words[..] else {
            return false;
        };
        let Some((_, row)) = find(name) else {
            return false;
        };

        let is_password_rule = |rule: &Vec<u8>| matches!(rule[..], [b'>' | b'#', _, ..]);
        match (row.name, values) {
            ("user", rules) => rules.iter().any(is_password_rule),
            ("sentinel", [option, ..]) => option.to_ascii_lowercase().ends_with(b"-pass"),
            (_, [value]) => matches!(row.kind, Kind::Secret) && !value.is_empty(),
            _ => false,
        }
    })
}
