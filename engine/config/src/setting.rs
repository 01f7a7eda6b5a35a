//! The syntax of directive values, and how the field types of the configuration parse and print them.

use super::backend::Selector;
use super::error::ConfigError;
use super::number;
use super::text::quote;
use std::fmt;
use std::net::IpAddr;

const NOT_MEMORY_OR_PERCENT: ConfigError =
    ConfigError::Syntax("argument must be a memory or percent value");

/// The syntax of a directive's value.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `yes` or `no`.
    Bool,
    /// A decimal integer from `low` to `high`, both included.
    Int {
        /// The lowest allowed value.
        low: i64,
        /// The highest allowed value.
        high: i64,
    },
    /// A decimal integer. Values outside of `low` to `high` are accepted and set to the nearer bound.
    Clamped {
        /// The lowest effective value.
        low: i64,
        /// The highest effective value.
        high: i64,
    },
    /// File permissions in octal.
    Octal {
        /// The highest allowed value.
        high: u32,
    },
    /// Bytes with an optional unit, from `low` to `high`, both included.
    Memory {
        /// The lowest allowed value.
        low: u64,
        /// The highest allowed value.
        high: u64,
    },
    /// Bytes, or -1 for no limit.
    SignedMemory,
    /// Bytes, a percentage of maxmemory, or the keyword `auto`.
    MemoryOrPercent,
    /// The keyword `auto`, or a value of the inner syntax.
    OrAuto(&'static Self),
    /// One of these keywords.
    Choice(&'static [&'static str]),
    /// One or more of these keywords.
    Choices(&'static [&'static str]),
    /// The name of a registered backend.
    Backend(Selector),
    /// Any bytes; when empty, CONFIG REWRITE leaves the line out.
    Text,
    /// Any bytes; when empty, CONFIG REWRITE writes `""`.
    PlainText,
    /// A string whose syntax the function `check` validates.
    Checked {
        /// A description of the syntax, for the generated documents.
        shape: &'static str,
        /// Returns why the string is refused.
        check: fn(&[u8]) -> Result<(), ConfigError>,
    },
    /// Any bytes; they must not appear in the log.
    Secret,
    /// The event class letters of keyspace notifications.
    Letters,
    /// Several arguments.
    List {
        /// A description of the syntax, for the generated documents.
        shape: &'static str,
    },
}

impl Kind {
    /// Whether a directive of this kind takes several arguments, as `save` and `bind` do.
    #[must_use]
    pub const fn takes_many(&self) -> bool {
        matches!(self, Self::Choices(_) | Self::List { .. })
    }
}

impl fmt::Display for Kind {
    /// The syntax in words, for the generated documents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bound = |value: i64| match value {
            i64::MAX => "2^63-1".to_owned(),
            2_147_483_647 => "2^31-1".to_owned(),
            4_294_967_295 => "2^32-1".to_owned(),
            -2_147_483_648 => "-2^31".to_owned(),
            other => other.to_string(),
        };

        match self {
            Self::Bool => f.write_str("yes or no"),
            Self::Int { low, high } => write!(f, "integer {} to {}", bound(*low), bound(*high)),
            Self::Clamped { low, high } => write!(f, "integer, limited to {low} to {high}"),
            Self::Octal { high } => write!(f, "octal 0 to {high:o}"),
            Self::Memory { low: 0, .. } => f.write_str("memory"),
            Self::Memory { low, .. } => {
                write!(f, "memory, at least {}", number::memory_text(*low))
            }
            Self::SignedMemory => f.write_str("memory, or -1 for no limit"),
            Self::MemoryOrPercent => f.write_str("memory, a percentage of maxmemory, or auto"),
            Self::OrAuto(value) => write!(f, "{value}, or auto"),
            Self::Choice(keywords) => write!(f, "one of {}", keywords.join(", ")),
            Self::Choices(keywords) => write!(f, "one or more of {}", keywords.join(", ")),
            Self::Backend(_) => f.write_str("the name of a backend"),
            Self::Text | Self::PlainText => f.write_str("string"),
            Self::Checked { shape, .. } | Self::List { shape } => f.write_str(shape),
            Self::Secret => f.write_str("secret string"),
            Self::Letters => f.write_str("event letters"),
        }
    }
}

/// The origin of a directive's new value: CONFIG SET, or a line of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// CONFIG SET by a client.
    Client,
    /// The first line for the directive, in a file or a command-line option.
    FirstLine,
    /// Any later line for the same directive.
    LaterLine,
}

/// One line that CONFIG REWRITE may write for a directive.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// The line without the name of the directive.
    pub value: Vec<u8>,
    /// The condition under which CONFIG REWRITE writes this line.
    pub needed: Need,
}

impl Line {
    /// A line for CONFIG REWRITE. If `is_default`, it is written only in place of an existing line; otherwise
    /// always.
    pub(super) const fn new(value: Vec<u8>, is_default: bool) -> Self {
        let needed = if is_default {
            Need::IfPresent
        } else {
            Need::Always
        };
        Self { value, needed }
    }
}

/// The condition under which CONFIG REWRITE writes a line to the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// Always, because the value differs from the default.
    Always,
    /// Only in place of an existing line of the directive, because the value is the default.
    IfPresent,
    /// Only if the file has at least one line of the directive. Used for a default value that takes several lines.
    IfAnyPresent,
}

/// A type for the value of a directive.
///
/// ```
/// use dovetail_config::{Kind, Setting, Source};
///
/// let value = false.parse(&Kind::Bool, &[b"YES"], Source::Client)?;
/// assert_eq!(value.render(&Kind::Bool), b"yes");
/// assert!(value.parse(&Kind::Bool, &[b"maybe"], Source::Client).is_err());
/// # Ok::<(), dovetail_config::ConfigError>(())
/// ```
pub trait Setting: Clone + PartialEq {
    /// Parses a value. `self` is the current value, for directives whose lines add to it.
    ///
    /// # Errors
    /// When `argv` do not have the syntax of `kind`; the error text is the one of Redis.
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError>;

    /// Replaces the value by the result of [`Self::parse`]. A value that grows with each line does this in place.
    ///
    /// # Errors
    /// As [`Self::parse`]; the value is unchanged then.
    fn update(&mut self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<(), ConfigError> {
        *self = self.parse(kind, argv, source)?;
        Ok(())
    }

    /// The value as CONFIG GET shows it.
    fn render(&self, kind: &Kind) -> Vec<u8>;

    /// The value as CONFIG REWRITE writes it: with units, and quoted where needed.
    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        self.render(kind)
    }

    /// The lines that a configuration file needs for this value. The value `default` needs no line.
    fn lines(&self, kind: &Kind, default: &Self) -> Vec<Line> {
        vec![Line::new(self.file_text(kind), self == default)]
    }

    /// The lines that set this value, regardless of what earlier lines of the directive have set.
    fn replacing_lines(&self, kind: &Kind) -> Vec<Vec<u8>> {
        values_or_empty(self.lines(kind, self))
    }
}

/// The values of `lines`, or one empty value if there are none.
fn values_or_empty(lines: Vec<Line>) -> Vec<Vec<u8>> {
    if lines.is_empty() {
        return vec![EMPTY.to_vec()];
    }
    lines.into_iter().map(|line| line.value).collect()
}

/// The text `""`, which stands for an empty value in a configuration line.
pub(super) const EMPTY: &[u8] = b"\"\"";

/// The argument of a value that must be exactly one argument.
///
/// # Errors
/// When `argv` is empty or has several arguments.
pub(super) fn single<'a>(argv: &[&'a [u8]]) -> Result<&'a [u8], ConfigError> {
    match argv {
        [arg] => Ok(arg),
        _ => Err(ConfigError::WRONG_ARITY),
    }
}

impl Setting for bool {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let arg = single(argv)?;
        if arg.eq_ignore_ascii_case(b"yes") {
            Ok(true)
        } else if arg.eq_ignore_ascii_case(b"no") {
            Ok(false)
        } else {
            Err(ConfigError::NotYesNo)
        }
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        Vec::from(if *self { "yes" } else { "no" })
    }
}

macro_rules! number_settings {
    ($($type:ty),*) => {$(
        impl Setting for $type {
            fn parse(&self, kind: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
                let value = number::parse(kind, single(argv)?)?;
                let value = Self::try_from(value);
                debug_assert!(value.is_ok(), "the range in the table fits the type of the field");
                Ok(value.unwrap_or(Self::MAX))
            }

            fn render(&self, kind: &Kind) -> Vec<u8> {
                match kind {
                    Kind::Octal { .. } => format!("{self:o}").into_bytes(),
                    _ => self.to_string().into_bytes(),
                }
            }

            fn file_text(&self, kind: &Kind) -> Vec<u8> {
                match (kind, u64::try_from(*self)) {
                    (Kind::Memory { .. } | Kind::SignedMemory, Ok(bytes)) => {
                        number::memory_text(bytes).into_bytes()
                    }
                    _ => self.render(kind),
                }
            }
        }
    )*};
}

number_settings!(u16, u32, u64, i32, i64);

/// A string of any bytes.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Text(Box<[u8]>);

impl Text {
    /// The text as bytes.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The text as a string; bytes that are not UTF-8 are replaced.
    #[must_use]
    pub fn to_text(&self) -> String {
        String::from_utf8_lossy(&self.0).into_owned()
    }

    /// Whether the text has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        Self(text.as_bytes().into())
    }
}

impl From<&[u8]> for Text {
    fn from(bytes: &[u8]) -> Self {
        Self(bytes.into())
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

impl fmt::Display for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(&self.0))
    }
}

impl Setting for Text {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let arg = single(argv)?;
        if let Kind::Checked { check, .. } = kind {
            check(arg)?;
        }
        Ok(Self::from(arg))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        self.0.to_vec()
    }

    fn file_text(&self, _: &Kind) -> Vec<u8> {
        quote(&self.0)
    }

    fn lines(&self, kind: &Kind, default: &Self) -> Vec<Line> {
        if self.is_empty() && default.is_empty() && matches!(kind, Kind::Text | Kind::Secret) {
            return Vec::new();
        }
        vec![Line::new(self.file_text(kind), self == default)]
    }
}

/// A string that debug output does not show.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(Text);

impl Secret {
    /// The secret as bytes.
    #[must_use]
    pub fn expose(&self) -> &[u8] {
        self.0.as_bytes()
    }

    /// Whether the secret has no bytes.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl From<Vec<u8>> for Secret {
    fn from(bytes: Vec<u8>) -> Self {
        Self(Text(bytes.into()))
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = if self.is_empty() { "none" } else { "set" };
        write!(f, "Secret({state})")
    }
}

impl Setting for Secret {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        self.0.parse(kind, argv, source).map(Self)
    }

    fn render(&self, kind: &Kind) -> Vec<u8> {
        self.0.render(kind)
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        self.0.file_text(kind)
    }

    fn lines(&self, kind: &Kind, default: &Self) -> Vec<Line> {
        self.0.lines(kind, &default.0)
    }
}

/// Bytes, or a percentage of maxmemory.
#[derive(Clone, Copy, Debug, Eq)]
pub enum MemoryOrPercent {
    /// `auto`, with the number of bytes that the server has chosen, as for [`MemoryLimit`](super::MemoryLimit). The
    /// number is 0, no limit, until the server has chosen.
    Auto(u64),
    /// A number of bytes; 0 is no limit.
    Bytes(u64),
    /// 1 to 100 percent.
    Percent(u8),
}

/// Compares the values as configured: `auto` equals `auto`, even if the server has chosen different sizes for them.
impl PartialEq for MemoryOrPercent {
    fn eq(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Auto(_), Self::Auto(_)) => true,
            (Self::Bytes(one), Self::Bytes(other)) => one == other,
            (Self::Percent(one), Self::Percent(other)) => one == other,
            _ => false,
        }
    }
}

impl MemoryOrPercent {
    /// The limit in bytes for the given `maxmemory`; 0 is no limit.
    #[must_use]
    pub fn bytes(self, maxmemory: u64) -> u64 {
        match self {
            Self::Auto(bytes) | Self::Bytes(bytes) => bytes,
            Self::Percent(percent) => {
                debug_assert!(
                    (1..=100).contains(&percent),
                    "{percent}% of maxmemory would be no limit"
                );
                let share = u128::from(maxmemory) * u128::from(percent) / 100;
                u64::try_from(share).unwrap_or(u64::MAX)
            }
        }
    }
}

impl Setting for MemoryOrPercent {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let arg = single(argv)?;
        if arg.eq_ignore_ascii_case(AUTO) {
            return Ok(Self::Auto(0));
        }

        let Some((b'%', digits)) = arg.split_last() else {
            return number::parse_memory(arg)
                .map(Self::Bytes)
                .ok_or(NOT_MEMORY_OR_PERCENT);
        };

        let percent = dovetail_base::number::parse_i64(digits)
            .filter(|percent| *percent >= 0)
            .ok_or(NOT_MEMORY_OR_PERCENT)?;
        match u8::try_from(percent) {
            Ok(0) => Ok(Self::Bytes(0)),
            Ok(percent) if percent <= 100 => Ok(Self::Percent(percent)),
            _ => Err(ConfigError::Syntax(
                "percentage argument must be less or equal to 100",
            )),
        }
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        match self {
            // No number was chosen, and 0 would say that there is no limit.
            Self::Auto(0) => AUTO.to_vec(),
            // Show the number of bytes even for `auto`, because monitoring programs expect a number.
            Self::Auto(bytes) | Self::Bytes(bytes) => bytes.to_string().into_bytes(),
            Self::Percent(percent) => format!("{percent}%").into_bytes(),
        }
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        match self {
            Self::Auto(_) => AUTO.to_vec(),
            Self::Bytes(bytes) => number::memory_text(*bytes).into_bytes(),
            Self::Percent(_) => self.render(kind),
        }
    }
}

/// The value of `command-max-memory`. The number in `auto` is the machine's spare memory, and not the limit itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommandMemory(pub MemoryOrPercent);

impl Setting for CommandMemory {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        self.0.parse(kind, argv, source).map(Self)
    }

    fn render(&self, kind: &Kind) -> Vec<u8> {
        match self.0 {
            // A program that restores the setting from this text would make the spare memory the limit.
            MemoryOrPercent::Auto(_) => AUTO.to_vec(),
            limit => limit.render(kind),
        }
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        self.0.file_text(kind)
    }
}

/// The local address of outgoing connections.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceAddress {
    /// `None` lets the system choose it.
    pub ip: Option<IpAddr>,
    /// The host name, if one was given in place of the address.
    name: Option<String>,
}

impl SourceAddress {
    /// Finds the address of the host name with `look_up`, unless it is known.
    pub fn resolve(&mut self, look_up: impl FnOnce(&str) -> Option<IpAddr>) {
        self.ip = self.ip.or_else(|| look_up(self.name.as_ref()?));
    }
}

impl Setting for SourceAddress {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let arg = single(argv)?;
        let text = String::from_utf8_lossy(arg);
        let ip = text.parse().ok();
        if ip.is_some() || arg.is_empty() {
            return Ok(Self { ip, name: None });
        }

        let fits = |byte: &u8| byte.is_ascii_alphanumeric() || b"-._".contains(byte);
        let why = "argument must be an IP address or a host name of this machine, or empty";
        ConfigError::unless(arg.iter().all(fits), why)?;
        let name = Some(text.into_owned());
        Ok(Self { ip, name })
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let text = self.name.clone().or_else(|| Some(self.ip?.to_string()));
        text.unwrap_or_default().into_bytes()
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        quote(&self.render(kind))
    }
}

/// A value that the server can also choose itself; `None` is `auto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OrAuto<T>(pub Option<T>);

/// The keyword in the configuration that stands for `None` in an [`OrAuto`].
const AUTO: &[u8] = b"auto";

/// The syntax that `kind` allows besides the keyword `auto`.
const fn inner(kind: &Kind) -> &Kind {
    match kind {
        Kind::OrAuto(value) => value,
        other => other,
    }
}

impl<T: Setting + Default> Setting for OrAuto<T> {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        if single(argv)?.eq_ignore_ascii_case(AUTO) {
            return Ok(Self(None));
        }
        let value = T::default().parse(inner(kind), argv, source);
        value.map(|value| Self(Some(value)))
    }

    fn render(&self, kind: &Kind) -> Vec<u8> {
        let value = self.0.as_ref().map(|value| value.render(inner(kind)));
        value.unwrap_or_else(|| AUTO.to_vec())
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        let value = self.0.as_ref().map(|value| value.file_text(inner(kind)));
        value.unwrap_or_else(|| AUTO.to_vec())
    }
}
