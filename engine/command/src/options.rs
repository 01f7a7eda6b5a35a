//! A parser for the options of a command: one argument at a time, with conversion to numbers.

use super::{CmdError, Ctx, refuse};
use dovetail_base::double::parse_score;
use dovetail_base::number::parse_i64;
use dovetail_base::{DbIndex, Micros};
use dovetail_dataset::keyspace::Keyspace;
use dovetail_dataset::rdb::{Compression, Target};
use dovetail_resp::Args;

/// The arguments of a request that have not been read yet.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    args: Args<'a>,
    next: usize,
}

impl<'a> Options<'a> {
    /// Starts at argument `from`.
    #[must_use]
    #[inline]
    pub fn from(args: &Args<'a>, from: usize) -> Self {
        Self {
            args: *args,
            next: from,
        }
    }

    /// Index of the next argument.
    #[must_use]
    pub fn position(&self) -> usize {
        self.next
    }

    /// How many arguments are left.
    #[must_use]
    pub fn left(&self) -> usize {
        self.args.len().saturating_sub(self.next)
    }

    /// Reads the next argument, if there is one.
    #[inline]
    #[expect(
        clippy::should_implement_trait,
        reason = "not an iterator: steps are typed"
    )]
    pub fn next(&mut self) -> Option<&'a [u8]> {
        let arg = self.args.try_get(self.next)?;
        self.next += 1;
        Some(arg)
    }

    /// Returns the next argument without consuming it.
    #[must_use]
    pub fn peek(&self) -> Option<&'a [u8]> {
        self.args.try_get(self.next)
    }

    /// Consumes the next argument if it is `keyword`, ignoring case. Returns whether it did.
    pub fn take(&mut self, keyword: &str) -> bool {
        debug_assert!(!keyword.is_empty(), "an empty word is no option");
        let found = self.peek().is_some_and(|arg| is(arg, keyword));
        self.next += usize::from(found);
        found
    }

    /// Skips the next `count` arguments, which must exist.
    pub fn skip(&mut self, count: usize) {
        debug_assert!(count <= self.left(), "there are only {} words", self.left());
        self.next += count;
    }

    /// Checks that all arguments have been read.
    ///
    /// # Errors
    /// [`CmdError::Syntax`] when an argument is left.
    pub fn end(&self) -> Result<(), CmdError> {
        match self.peek() {
            Some(_) => Err(CmdError::Syntax),
            None => Ok(()),
        }
    }

    /// Reads the value of an option.
    ///
    /// # Errors
    /// [`CmdError::Syntax`] when there is no argument left.
    pub fn value(&mut self) -> Result<&'a [u8], CmdError> {
        self.next().ok_or(CmdError::Syntax)
    }

    /// Reads the value of an option as an integer.
    ///
    /// # Errors
    /// When there is no argument left, or the argument is not an integer.
    pub fn integer(&mut self) -> Result<i64, CmdError> {
        integer(self.value()?)
    }
}

/// Whether `arg` is `keyword`, ignoring case.
#[must_use]
#[inline]
pub fn is(arg: &[u8], keyword: &str) -> bool {
    // An inlined comparison grows with the keyword, and there are hundreds of them.
    if keyword.len() <= INLINE_KEYWORD_MAX {
        return arg.eq_ignore_ascii_case(keyword.as_bytes());
    }
    arg.len() == keyword.len() && has_same_letters(arg, keyword)
}

/// [`is`] compares keywords up to this length, such as `EX` and `NX`, without a call.
const INLINE_KEYWORD_MAX: usize = 2;

#[inline(never)]
fn has_same_letters(arg: &[u8], keyword: &str) -> bool {
    arg.eq_ignore_ascii_case(keyword.as_bytes())
}

/// The value that `table` has for the keyword `arg`, ignoring case.
#[must_use]
#[inline]
pub fn choice<T: Copy>(arg: &[u8], table: &[(&str, T)]) -> Option<T> {
    let found = table.iter().find(|(name, _)| is(arg, name));
    found.map(|(_, value)| *value)
}

/// One copy of [`parse_i64`] for the arguments of all commands.
#[inline(never)]
fn parse_integer(arg: &[u8]) -> Option<i64> {
    parse_i64(arg)
}

/// `arg` as an integer of the type `T`. `None` if it is not a signed 64-bit integer, or does not fit into `T`.
#[must_use]
#[inline]
pub fn parse_as<T: TryFrom<i64>>(arg: &[u8]) -> Option<T> {
    T::try_from(parse_integer(arg)?).ok()
}

/// `arg` as an integer above 0.
#[must_use]
#[inline]
pub fn parse_positive(arg: &[u8]) -> Option<usize> {
    parse_as(arg).filter(|number| *number > 0)
}

/// `arg` as an integer.
///
/// # Errors
/// [`CmdError::NotInteger`].
#[inline]
pub fn integer(arg: &[u8]) -> Result<i64, CmdError> {
    parse_integer(arg).ok_or(CmdError::NotInteger)
}

/// `arg` as an integer from `low` to `high`.
///
/// # Errors
/// When `arg` is not an integer, or is out of range.
pub fn integer_within(arg: &[u8], low: i64, high: i64) -> Result<i64, CmdError> {
    debug_assert!(low <= high, "no number is from {low} to {high}");
    let value = integer(arg)?;
    if (low..=high).contains(&value) {
        return Ok(value);
    }
    let text = format!("ERR value is out of range, value must between {low} and {high}");
    Err(CmdError::text(text))
}

/// `arg` as the number of a database.
///
/// # Errors
/// When `arg` is not a 32-bit integer, or there is no such database.
pub fn db_index(ctx: &Ctx<'_>, arg: &[u8]) -> Result<DbIndex, CmdError> {
    let number = integer_within(arg, i32::MIN.into(), i32::MAX.into())?;
    existing_db(ctx, number).ok_or(CmdError::DbOutOfRange)
}

/// The database with this `number`, if there is one.
#[must_use]
pub fn existing_db(ctx: &Ctx<'_>, number: i64) -> Option<DbIndex> {
    let index = u32::try_from(number).map(DbIndex).ok();
    index.filter(|index| index.index() < ctx.keyspace.count())
}

/// `arg` as a double.
///
/// # Errors
/// [`CmdError::NotFloat`].
pub fn double(arg: &[u8]) -> Result<f64, CmdError> {
    parse_score(arg).ok_or(CmdError::NotFloat)
}

/// Parses `arg` as a timeout in milliseconds.
///
/// # Errors
/// The error of Redis for an invalid argument.
pub fn timeout_millis(arg: &[u8]) -> Result<u64, CmdError> {
    let text = "ERR timeout is not an integer or out of range";
    let millis = parse_integer(arg).ok_or(text)?;
    u64::try_from(millis).map_err(|_| CmdError::fixed("ERR timeout is negative"))
}

/// Parses `arg` as a timeout in milliseconds, and returns when it ends. Returns `None` for 0, which means no
/// timeout.
///
/// # Errors
/// The error of Redis for an invalid argument.
pub fn timeout_deadline(ctx: &Ctx<'_>, arg: &[u8]) -> Result<Option<Micros>, CmdError> {
    deadline_in(ctx, timeout_millis(arg)?)
}

/// The end of a timeout of `millis`; `None` for 0, which waits forever.
///
/// # Errors
/// When it is too large.
pub fn deadline_in(ctx: &Ctx<'_>, millis: u64) -> Result<Option<Micros>, CmdError> {
    if ctx.now.unix_ms().saturating_add(millis) > i64::MAX.unsigned_abs() {
        return refuse("ERR timeout is out of range");
    }
    Ok((millis > 0).then(|| ctx.now.monotonic.plus(Micros::from_millis(millis))))
}

/// Whether serialized values are compressed, as `rdbcompression` says.
pub fn compression(ctx: &Ctx<'_>) -> Compression {
    if ctx.config.persistence.rdbcompression {
        Compression::On
    } else {
        Compression::Off
    }
}

/// The servers for which values are serialized, as `rdb-format` says.
pub fn payload_target(ctx: &Ctx<'_>) -> Target {
    ctx.keyspace.target(ctx.config.persistence.rdb_format)
}

/// The numbers of all databases.
pub fn db_indexes(keyspace: &Keyspace) -> impl Iterator<Item = DbIndex> + use<> {
    (0..).map(DbIndex).take(keyspace.count())
}

/// Parses `arg` as a database number. `refusal` is the error for another database in a cluster that has only
/// database 0.
///
/// # Errors
/// The error of Redis for an invalid argument.
pub fn db_in_cluster(
    ctx: &Ctx<'_>,
    arg: &[u8],
    refusal: &'static str,
) -> Result<DbIndex, CmdError> {
    db_index(ctx, arg).map_err(|error| match error {
        CmdError::DbOutOfRange if ctx.has_single_database() => CmdError::fixed(refusal),
        error => error,
    })
}

/// Whether `arg` is SYNC or ASYNC.
pub fn is_flush_mode(arg: &[u8]) -> bool {
    is(arg, "async") || is(arg, "sync")
}
