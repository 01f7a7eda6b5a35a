//! The errors for refused values, lines of configuration files, and CONFIG SET, with the texts of Redis.

use super::suggest::suggestion_for;
use std::fmt;

/// Why the server refuses a value of a directive. `Display` prints the reason without the directive.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigError {
    /// A number below `low` or above `high`.
    OutOfRange {
        /// The lowest allowed number.
        low: i128,
        /// The highest allowed number.
        high: i128,
    },
    /// An octal number above `high`, which is printed in octal.
    OctalOutOfRange {
        /// The highest allowed number.
        high: u32,
    },
    /// Neither yes nor no.
    NotYesNo,
    /// The value is none of the allowed words, which are listed here.
    NotOneOf(&'static [&'static str]),
    /// The value is none of the registered backends, which are listed here.
    NotRegistered(Vec<String>),
    /// A line with an unknown directive, or with a wrong number of arguments.
    BadDirective,
    /// A line with a missing closing quote, or with text directly after a closing quote.
    UnbalancedQuotes,
    /// A second `user` line for the user with this name.
    DuplicateUser(String),
    /// `rename-command` names a command that does not exist.
    NoSuchCommand,
    /// `rename-command` gives a command a name that another command has.
    CommandExists,
    /// The value needs a feature that this version does not have. The text tells the operator what to do
    /// instead.
    Missing(&'static str),
    /// The value has the wrong syntax. The text is the error message.
    Syntax(&'static str),
    /// Any other invalid value. The text is the error message.
    Invalid(&'static str),
    /// An error of the system, or of applying the new value.
    Other(String),
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::OutOfRange { low, high } => {
                write!(f, "argument must be between {low} and {high} inclusive")
            }
            Self::OctalOutOfRange { high } => {
                write!(f, "argument must be between 0 and {high:o} inclusive")
            }
            Self::NotOneOf(words) => {
                let words = words.join(", ");
                write!(f, "argument(s) must be one of the following: {words}")
            }
            Self::NotRegistered(names) => {
                let names = names.join(", ");
                write!(f, "argument(s) must be one of the following: {names}")
            }
            Self::DuplicateUser(name) => write!(
                f,
                "Error in user declaration '{name}': Duplicate user found. A user can only be \
                 defined once in config files"
            ),
            Self::NotYesNo => f.write_str("argument must be 'yes' or 'no'"),
            Self::BadDirective => f.write_str("Bad directive or wrong number of arguments"),
            Self::UnbalancedQuotes => f.write_str("Unbalanced quotes in configuration line"),
            Self::NoSuchCommand => f.write_str("No such command in rename-command"),
            Self::CommandExists => f.write_str("Target command name already exists"),
            Self::Missing(text) | Self::Syntax(text) | Self::Invalid(text) => f.write_str(text),
            Self::Other(reason) => f.write_str(reason),
        }
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// Too few or too many values.
    pub(crate) const WRONG_ARITY: Self = Self::Syntax("wrong number of arguments");

    /// Refuses a value with the message `text`, unless it `is_valid`.
    pub(crate) const fn unless(is_valid: bool, text: &'static str) -> Result<(), Self> {
        if is_valid {
            Ok(())
        } else {
            Err(Self::Invalid(text))
        }
    }

    /// Whether the value is malformed or out of range. The error of CONFIG SET then points to CONFIG INFO.
    const fn is_about_syntax(&self) -> bool {
        matches!(
            self,
            Self::Syntax(_)
                | Self::OutOfRange { .. }
                | Self::OctalOutOfRange { .. }
                | Self::NotYesNo
                | Self::NotOneOf(_)
                | Self::NotRegistered(_)
        )
    }
}

/// Why CONFIG SET failed. `Display` prints the reply of Redis without its `ERR ` prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SetError {
    /// An unknown directive, as the client wrote its name.
    Unknown(Vec<u8>),
    /// The server refuses the value of a directive, or failed to apply it.
    Failed {
        /// The directive's name or alias that the client used, in the spelling of the table of directives.
        name: &'static str,
        /// Why.
        reason: ConfigError,
    },
}

impl SetError {
    /// The error when the server cannot apply a new value of `name`, such as a port that it cannot open.
    #[must_use]
    pub const fn refused(name: &'static str, reason: String) -> Self {
        Self::Failed {
            name,
            reason: ConfigError::Other(reason),
        }
    }
}

impl fmt::Display for SetError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown(name) => {
                write!(
                    f,
                    "Unknown option or number of arguments for CONFIG SET - '{}'",
                    String::from_utf8_lossy(name)
                )?;
                match suggestion_for(name) {
                    Some(suggestion) => write!(f, ". {suggestion}"),
                    None => f.write_str(" (CONFIG INFO * describes all directives)"),
                }
            }
            Self::Failed { name, reason } => {
                write!(
                    f,
                    "CONFIG SET failed (possibly related to argument '{name}') - {reason}"
                )?;
                if reason.is_about_syntax() {
                    write!(f, " (CONFIG INFO {name} describes it)")
                } else {
                    Ok(())
                }
            }
        }
    }
}

impl std::error::Error for SetError {}

/// A directive names a backend that is not registered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnknownBackend {
    /// The name of the directive.
    pub directive: &'static str,
    /// Its value.
    pub name: String,
    /// Lists the registered names.
    pub reason: ConfigError,
}

impl fmt::Display for UnknownBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.directive, self.name, self.reason)
    }
}

impl std::error::Error for UnknownBackend {}

/// A directive has a value that this server cannot carry out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unsupported {
    /// The name of the directive.
    pub directive: &'static str,
    /// Says why, and what to do instead.
    pub reason: ConfigError,
}

impl fmt::Display for Unsupported {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.directive, self.reason)
    }
}

impl std::error::Error for Unsupported {}

/// Why the configuration gives a node no port for the cluster bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusPortError {
    /// The node has no port for clients.
    NoClientPort,
    /// The port for clients plus 10000 is above 65535.
    TooHigh,
}

impl fmt::Display for BusPortError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
Self::NoClientPort => "A cluster node needs a client port: set 'port', or both 'tls-port' and 'tls-cluster yes'",
Self::TooHigh => "The cluster bus uses the client port plus 10000, which is more than 65535 here. Choose a lower \
    port, or set 'cluster-port'",
})
    }
}

impl std::error::Error for BusPortError {}
