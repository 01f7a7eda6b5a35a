//! The error replies of commands.
//!
//! The texts must stay byte for byte: client libraries compare them.

use std::borrow::Cow;
use std::fmt;

/// Why a handler has ended without writing a reply: an error for the client, or [`Self::Waits`].
/// `Display` writes the whole line of the error reply, prefix included.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum CmdError {
    /// The key holds a value of another type.
    WrongType,
    /// A syntax error in the arguments.
    Syntax,
    /// Not a 64-bit integer.
    NotInteger,
    /// Not a double.
    NotFloat,
    /// Not a positive integer.
    NotPositive,
    /// The result of INCR or a similar command does not fit 64 bits.
    Overflow,
    /// The result of INCRBYFLOAT or a similar command is not a finite number.
    NanOrInfinity,
    /// The key does not exist.
    NoSuchKey,
    /// An index outside the list.
    IndexOutOfRange,
    /// An offset that is negative.
    OffsetOutOfRange,
    /// The string would be longer than `proto-max-bulk-len`, or would not fit in memory.
    StringTooLong,
    /// An invalid expire time; holds the command's name.
    InvalidExpire(Box<str>),
    /// There is no database with this number.
    DbOutOfRange,
    /// Source and destination are the same key.
    SameObject,
    /// Not a cursor of SCAN.
    InvalidCursor,
    /// Wrong number of arguments; holds the command's full name.
    Arity(Box<str>),
    /// The client must authenticate first.
    NoAuth,
    /// Not a failure: the request is [`Waiting`](crate::Waiting), and gets its reply later.
    Waits,
    /// Another error of the kind [`CmdErrorKind::DependsOnData`], including its prefix.
    Conflict(&'static str),
    /// Like [`Self::Conflict`], for a text that is made at run time. See [`Self::into_conflict`].
    ConflictBytes(Box<[u8]>),
    /// Any other error text, including its prefix, such as `ERR`.
    Text(Cow<'static, str>),
    /// Any other error, as bytes because it quotes the request. Includes the prefix.
    Bytes(Box<[u8]>),
}

/// The cause of a [`CmdError`]. Callers branch on it, so that rewording a message cannot change their behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CmdErrorKind {
    /// The request conflicts with what its keys hold, and could succeed with other data. A replica whose data may differ
    /// skips such a write. Commands that only read need not use this kind.
    DependsOnData,
    /// Anything else, such as an invalid argument or a limit of this server.
    Other,
}

impl CmdError {
    /// Returns the cause. A replica uses it to decide whether it may skip a failed write.
    #[must_use]
    pub const fn kind(&self) -> CmdErrorKind {
        match self {
            Self::WrongType
            | Self::Overflow
            | Self::NanOrInfinity
            | Self::NoSuchKey
            | Self::IndexOutOfRange
            | Self::Conflict(_)
            | Self::ConflictBytes(_) => CmdErrorKind::DependsOnData,
            Self::Syntax
            | Self::NotInteger
            | Self::NotFloat
            | Self::NotPositive
            | Self::OffsetOutOfRange
            | Self::StringTooLong
            | Self::InvalidExpire(_)
            | Self::DbOutOfRange
            | Self::SameObject
            | Self::InvalidCursor
            | Self::Arity(_)
            | Self::NoAuth
            | Self::Waits
            | Self::Text(_)
            | Self::Bytes(_) => CmdErrorKind::Other,
        }
    }

    /// The same reply, with the kind [`CmdErrorKind::DependsOnData`].
    #[cold]
    #[must_use]
    pub fn into_conflict(self) -> Self {
        Self::ConflictBytes(self.line().into())
    }

    /// Returns the value, or WRONGTYPE for `None`. For hot paths: `ok_or` would build and drop the error in each call.
    ///
    /// # Errors
    /// [`Self::WrongType`].
    #[inline]
    pub fn unless_wrong_type<T>(value: Option<T>) -> Result<T, Self> {
        match value {
            Some(value) => Ok(value),
            None => Err(Self::WrongType),
        }
    }

    /// Whether the request only waits, and has not failed.
    #[must_use]
    pub const fn is_waiting(&self) -> bool {
        matches!(self, Self::Waits)
    }

    /// The command needs the dataset, which is being loaded.
    pub const LOADING: Self = Self::fixed("LOADING Redis is loading the dataset in memory");
    /// The result of a command would exceed `maxmemory-clients` or `client-output-buffer-limit`.
    pub const RESULT_TOO_LARGE: Self = Self::fixed(
        "ERR the result is larger than maxmemory-clients or client-output-buffer-limit allows",
    );

    /// An error with a fixed text, prefix included.
    #[must_use]
    pub const fn fixed(text: &'static str) -> Self {
        debug_assert!(
            matches!(text.as_bytes(), [b'A'..=b'Z', ..]),
            "an error begins with its code, such as ERR"
        );
        Self::Text(Cow::Borrowed(text))
    }

    /// An error with a formatted text, prefix included.
    #[must_use]
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(Cow::Owned(text.into()))
    }

    /// An error that quotes an argument of the request; `before` includes the prefix.
    #[must_use]
    pub fn quoting(before: &str, arg: &[u8], after: &str) -> Self {
        debug_assert!(
            before.starts_with(|first: char| first.is_ascii_uppercase()),
            "an error begins with its code, such as ERR: {before}"
        );
        Self::Bytes([before.as_bytes(), arg, after.as_bytes()].concat().into())
    }

    /// The whole line, prefix included.
    #[must_use]
    pub fn line(&self) -> Cow<'_, [u8]> {
        match self {
            Self::Bytes(line) | Self::ConflictBytes(line) => Cow::Borrowed(line),
            _ => Cow::Owned(self.to_string().into_bytes()),
        }
    }
}

/// Lets a handler write `.ok_or("ERR no such thing")?`.
impl From<&'static str> for CmdError {
    fn from(text: &'static str) -> Self {
        Self::fixed(text)
    }
}

/// Ends a handler with an error.
///
/// # Errors
/// Always: the error is `text`, which includes its prefix, such as `ERR`.
pub const fn refuse<T>(text: &'static str) -> Result<T, CmdError> {
    Err(CmdError::fixed(text))
}

/// The error of RESTORE for a payload with an unsupported version or a wrong checksum.
pub const UNREADABLE_FOOTER: CmdError =
    CmdError::fixed("ERR DUMP payload version or checksum are wrong");
/// The error of RESTORE for a payload whose value this server cannot decode.
pub const UNREADABLE_VALUE: CmdError = CmdError::fixed("ERR Bad data format");

/// The errors which mean that this server cannot replay a change because it lacks something: a database, a type of
/// value, or memory for a long string.
pub const UNSUPPORTED: [CmdError; 4] = [
    CmdError::DbOutOfRange,
    UNREADABLE_FOOTER,
    UNREADABLE_VALUE,
    CmdError::StringTooLong,
];

impl fmt::Display for CmdError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Self::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
            Self::Syntax => "ERR syntax error",
            Self::NotInteger => "ERR value is not an integer or out of range",
            Self::NotFloat => "ERR value is not a valid float",
            Self::NotPositive => "ERR value is out of range, must be positive",
            Self::Overflow => "ERR increment or decrement would overflow",
            Self::NanOrInfinity => "ERR increment would produce NaN or Infinity",
            Self::NoSuchKey => "ERR no such key",
            Self::IndexOutOfRange => "ERR index out of range",
            Self::OffsetOutOfRange => "ERR offset is out of range",
            Self::StringTooLong => "ERR string exceeds maximum allowed size (proto-max-bulk-len)",
            Self::DbOutOfRange => "ERR DB index is out of range",
            Self::SameObject => "ERR source and destination objects are the same",
            Self::InvalidCursor => "ERR invalid cursor",
            Self::NoAuth => "NOAUTH Authentication required.",
            // A client sees this only if a handler returns `Waits` without having begun a wait.
            Self::Waits => "ERR the command has ended without a reply",
            Self::InvalidExpire(command) => {
                return write!(out, "ERR invalid expire time in '{command}' command");
            }
            Self::Arity(command) => {
                return write!(out, "ERR wrong number of arguments for '{command}' command");
            }
            Self::Conflict(text) => text,
            Self::Text(text) => text,
            Self::Bytes(line) | Self::ConflictBytes(line) => {
                return out.write_str(&String::from_utf8_lossy(line));
            }
        };
        out.write_str(text)
    }
}

impl std::error::Error for CmdError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatted_errors_have_the_text_that_clients_expect() {
        let arity = CmdError::Arity("config|get".into());
        assert_eq!(
            arity.to_string(),
            "ERR wrong number of arguments for 'config|get' command"
        );
        let quoting = CmdError::quoting("ERR No such user '", b"\xff", "'");
        assert_eq!(&*quoting.line(), b"ERR No such user '\xff'");
        let expire = CmdError::InvalidExpire("set".into());
        assert_eq!(
            expire.to_string(),
            "ERR invalid expire time in 'set' command"
        );
    }
}
