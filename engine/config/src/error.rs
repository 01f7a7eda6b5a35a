//! The errors for refused values, lines of configuration files, and CONFIG SET, with the texts of Redis.

use dovetail_base::nearest::nearest;
use std::fmt;

/// Why the server refuses a value of a directive. `Display` prints the reason without the directive.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConfigError {
    /// Not a decimal integer.
    NotInteger,
    /// Not an octal number.
    NotOctal,
    /// Not an integer with an optional unit.
    NotMemory,
    /// Neither a memory value nor a percentage.
    NotMemoryOrPercent,
    /// More than 100%.
    PercentTooHigh,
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
    /// None of these words.
    NotOneOf(&'static [&'static str]),
    /// Too few or too many values.
    WrongArity,
    /// A line with an unknown directive, or with a wrong number of arguments.
    BadDirective,
    /// A line with a missing closing quote, or with text directly after a closing quote.
    UnbalancedQuotes,
    /// CONFIG SET cannot change this directive.
    Immutable,
    /// `enable-protected-configs` does not allow this client to change the directive.
    Protected,
    /// One CONFIG SET names the directive twice.
    Duplicate,
    /// Not pairs of a positive number of seconds and a non-negative number of changes.
    SavePoints,
    /// Not four words per class: class, hard limit, soft limit, seconds.
    BufferLimitArity,
    /// An unknown class of clients.
    BufferLimitClass,
    /// A buffer limit or its duration is not a number.
    BufferLimitNumbers,
    /// An unknown event class letter.
    EventClass,
    /// An out-of-memory score outside of -2000 to 2000.
    OomScore,
    /// A percentile that is not a number.
    Percentile,
    /// A percentile below 0 or above 100.
    PercentileRange,
    /// More than [`super::MAX_BIND_ADDRESSES`] addresses.
    TooManyAddresses,
    /// A process title with an unknown variable, or one that would be empty.
    TitleTemplate,
    /// Both `save` and `nosave`.
    SaveAndNoSave,
    /// An invalid port of the primary.
    MasterPort,
    /// A second declaration of this user.
    DuplicateUser(String),
    /// `rename-command` names a command that does not exist.
    NoSuchCommand,
    /// `rename-command` gives a command a name that another command has.
    CommandExists,
    /// Too many levels of included files, for example because files include each other.
    IncludeDepth,
    /// The value needs a feature that this version does not have. The text tells the operator what to do
    /// instead.
    Missing(&'static str),
    /// Another reason, as a fixed text.
    Words(&'static str),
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
                write!(
                    f,
                    "argument(s) must be one of the following: {}",
                    words.join(", ")
                )
            }
            Self::DuplicateUser(name) => write!(
                f,
                "Error in user declaration '{name}': Duplicate user found. A user can only be \
                 defined once in config files"
            ),
            Self::Other(reason) => f.write_str(reason),
            other => f.write_str(other.fixed_text()),
        }
    }
}

impl std::error::Error for ConfigError {}

impl ConfigError {
    /// Whether the value has the wrong form or is out of range, so that the description of the directive helps.
    const fn is_about_syntax(&self) -> bool {
        match self {
            Self::NotInteger
            | Self::NotOctal
            | Self::NotMemory
            | Self::NotMemoryOrPercent
            | Self::PercentTooHigh
            | Self::OutOfRange { .. }
            | Self::OctalOutOfRange { .. }
            | Self::NotYesNo
            | Self::NotOneOf(_)
            | Self::WrongArity
            | Self::SavePoints
            | Self::BufferLimitArity
            | Self::BufferLimitClass
            | Self::BufferLimitNumbers
            | Self::EventClass
            | Self::OomScore
            | Self::Percentile
            | Self::PercentileRange
            | Self::TooManyAddresses
            | Self::TitleTemplate => true,
            Self::BadDirective
            | Self::UnbalancedQuotes
            | Self::Immutable
            | Self::Protected
            | Self::Duplicate
            | Self::SaveAndNoSave
            | Self::MasterPort
            | Self::DuplicateUser(_)
            | Self::NoSuchCommand
            | Self::CommandExists
            | Self::IncludeDepth
            | Self::Missing(_)
            | Self::Words(_)
            | Self::Other(_) => false,
        }
    }

    /// The text of errors without a variable part; empty for the others.
    const fn fixed_text(&self) -> &'static str {
        match self {
            Self::NotInteger => "argument couldn't be parsed into an integer",
            Self::NotOctal => "argument couldn't be parsed as an octal number",
            Self::NotMemory => "argument must be a memory value",
            Self::NotMemoryOrPercent => "argument must be a memory or percent value",
            Self::PercentTooHigh => "percentage argument must be less or equal to 100",
            Self::NotYesNo => "argument must be 'yes' or 'no'",
            Self::WrongArity => "wrong number of arguments",
            Self::BadDirective => "Bad directive or wrong number of arguments",
            Self::UnbalancedQuotes => "Unbalanced quotes in configuration line",
            Self::Immutable => "can't set immutable config",
            Self::Protected => "can't set protected config",
            Self::Duplicate => "duplicate parameter",
            Self::SavePoints => "Invalid save parameters",
            Self::BufferLimitArity => "Wrong number of arguments in buffer limit configuration.",
            Self::BufferLimitClass => {
                "Invalid client class specified in buffer limit configuration."
            }
            Self::BufferLimitNumbers => {
                "Error in hard, soft or soft_seconds setting in buffer limit configuration."
            }
            Self::EventClass => "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.",
            Self::OomScore => {
                "Invalid oom-score-adj-values, elements must be between -2000 and 2000."
            }
            Self::Percentile => "Invalid latency-tracking-info-percentiles parameters",
            Self::PercentileRange => {
                "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]"
            }
            Self::TooManyAddresses => "Too many bind addresses specified.",
            Self::TitleTemplate => "template format is invalid or contains unknown variables",
            Self::SaveAndNoSave => "shutdown options SAVE and NOSAVE can't be used simultaneously",
            Self::MasterPort => "Invalid master port",
            Self::NoSuchCommand => "No such command in rename-command",
            Self::CommandExists => "Target command name already exists",
            Self::IncludeDepth => "too many levels of include",
            Self::Missing(words) | Self::Words(words) => words,
            Self::OutOfRange { .. }
            | Self::OctalOutOfRange { .. }
            | Self::NotOneOf(_)
            | Self::DuplicateUser(_)
            | Self::Other(_) => "",
        }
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
        /// The name or alias that the client used, as the table spells it.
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
                match nearest(name, super::settable_names()) {
                    Some(known) => write!(f, ". Did you mean '{known}'?"),
                    None => f.write_str(" (CONFIG INFO * describes all directives)"),
                }
            }
            Self::Failed { name, reason } => {
                write!(
                    f,
                    "CONFIG SET failed (possibly related to argument '{name}') - {reason}"
                )?;
                match reason.is_about_syntax() {
                    true => write!(f, " (CONFIG INFO {name} describes it)"),
                    false => Ok(()),
                }
            }
        }
    }
}

impl std::error::Error for SetError {}
