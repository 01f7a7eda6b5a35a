//! INCREX: a counter with bounds and an expire time, so that a rate limiter needs only one command.

use super::counters::digits_in;
use super::options::Timing;
use super::{expire_at_once, propagate_set, row};
use crate::common::overwrites::without_overwrite_events;
use dovetail_base::long_double::LongDouble;
use dovetail_base::number::{Digits, parse_double, parse_i64};
use dovetail_command::collections::notify_write;
use dovetail_command::expire::{Unit, add_jitter, expire_time};
use dovetail_command::options::{integer, is};
use dovetail_command::paged_strings::PAGES_OF_SHORT_STRING;
use dovetail_command::rows::{CHANGE, FAST_GROW};
use dovetail_command::{CmdError, Ctx, Keys, Options, Outcome, Spec, refuse};
use dovetail_dataset::keyspace::{Entry, EventClasses, ExpireTime, Key};
use dovetail_dataset::value::string::{TAG_STRING, text_body_of};
use dovetail_memory::{Body, NewBody};
use dovetail_resp::{Args, Protocol, Reply};
use std::cmp::Ordering;

pub(crate) const SPECS: &[Spec] = &[row("increx", -2, "8.8.0", FAST_GROW, increx)
    .pages(PAGES_OF_SHORT_STRING)
    .keys(&[Keys::first(CHANGE)])
    .doc(
        "key [BYINT increment | BYFLOAT increment] [LBOUND lower-bound] [UBOUND upper-bound] [SATURATE] \
         [NX | XX] [EX seconds | PX milliseconds | EXAT unix-time-seconds | \
         PXAT unix-time-milliseconds | PERSIST] [ENX]",
        "Adds to the number at a key, within bounds, and sets or removes its expire time.",
    )];

/// Replies: an array of the counter's value and the amount added. If the sum is out of bounds, or the condition does
/// not hold, nothing changes. Effects: notifies `incrby` or `incrbyfloat`, then `expire` or `persist`; only `del` if
/// the expire time is in the past.
fn increx(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let request = IncrexOptions::read(args)?;
    let counter = request.counter()?;
    if request.only_first_expire_time && request.timing == Timing::Plain {
        return refuse("ERR ENX flag requires an expiration");
    }
    let unix_ms = match request.timing {
        Timing::Set(unit, arg) => {
            let unix_ms = expire_time(ctx, arg, unit)?;
            Some(add_jitter(ctx, unix_ms, unit))
        }
        _ => None,
    };

    let key = ctx.key(args.get(1));
    let entry = ctx.keyspace.peek_db(ctx.db).find(&key);
    let exists = entry.is_some();
    let had_ttl = entry.is_some_and(|entry| entry.expire_time().is_some());
    let old = counter.current(entry)?;
    let step = match request.must_exist {
        Some(must_exist) if must_exist != exists => None,
        _ => counter.step(old, request.saturates)?,
    };

    ctx.reply.array(2);
    let Some(Addition { sum, added }) = step else {
        old.reply(&mut ctx.reply);
        counter.zero().reply(&mut ctx.reply);
        return Ok(());
    };
    sum.reply(&mut ctx.reply);
    added.reply(&mut ctx.reply);

    let expire_time = match (unix_ms, request.timing) {
        (Some(_), _) if request.only_first_expire_time && had_ttl => ExpireTime::Keep,
        (Some(unix_ms), _) => ExpireTime::At(unix_ms),
        (None, Timing::Persist) => ExpireTime::Clear,
        _ => ExpireTime::Keep,
    };
    if matches!(expire_time, ExpireTime::At(unix_ms) if ctx.keyspace.is_past(unix_ms)) {
        expire_at_once(ctx, &key);
    } else {
        store(ctx, &key, sum, expire_time, had_ttl);
    }
    Ok(())
}

/// The result of adding the increment to a counter.
#[derive(Clone, Copy)]
struct Addition {
    /// The new value of the counter.
    sum: Number,
    /// The amount that was added. With SATURATE, it may differ from the increment.
    added: Number,
}

/// Stores the new number, adds the notifications, and propagates the result.
fn store(ctx: &mut Ctx<'_>, key: &Key<'_>, sum: Number, expire_time: ExpireTime, had_ttl: bool) {
    let mut text = Vec::new();
    let (body, event) = match sum {
        Number::Int(sum) => {
            text.extend_from_slice(Digits::of(sum).as_bytes());
            (NewBody::Int(sum), "incrby")
        }
        Number::Float(sum) => {
            sum.write(&mut text);
            (text_body_of(&text), "incrbyfloat")
        }
    };

    // The counter only changes its value, so it does not count as overwritten.
    let stored = without_overwrite_events(ctx.keyspace, ctx.db, |db| {
        db.put(key, TAG_STRING, body, expire_time)
    });

    notify_write(ctx, key, stored, EventClasses::STRING, event);
    match expire_time {
        ExpireTime::At(_) => ctx.notify(EventClasses::GENERIC, "expire", key.bytes),
        ExpireTime::Clear if had_ttl => ctx.notify(EventClasses::GENERIC, "persist", key.bytes),
        _ => {}
    }
    propagate_set(ctx, key.bytes, &text, expire_time);
}

#[derive(Clone, Copy, Debug, Default)]
struct IncrexOptions<'a> {
    /// BYINT.
    by_int: Option<i64>,
    /// BYFLOAT.
    by_float: Option<LongDouble>,
    low: Option<&'a [u8]>,
    high: Option<&'a [u8]>,
    saturates: bool,
    /// `Some(true)` for XX (the key must exist), `Some(false)` for NX (it must not).
    must_exist: Option<bool>,
    timing: Timing<'a>,
    /// ENX: a key that has an expire time keeps it.
    only_first_expire_time: bool,
}

impl<'a> IncrexOptions<'a> {
    /// Reads the arguments from 2 on. No option may be repeated.
    fn read(args: &Args<'a>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 2);
        while let Some(arg) = options.next() {
            let lacks_increment = request.by_int.is_none() && request.by_float.is_none();
            if lacks_increment && is(arg, "byint") {
                request.by_int = Some(named_integer("Increment", options.value()?)?);
            } else if lacks_increment && is(arg, "byfloat") {
                let by = named_float("Increment", options.value()?)?;
                request.by_float =
                    Some(finite(by).ok_or("ERR BYFLOAT increment cannot be Infinity")?);
            } else if request.low.is_none() && is(arg, "lbound") {
                request.low = Some(options.value()?);
            } else if request.high.is_none() && is(arg, "ubound") {
                request.high = Some(options.value()?);
            } else if !request.saturates && is(arg, "saturate") {
                request.saturates = true;
            } else if !request.only_first_expire_time && is(arg, "enx") {
                request.only_first_expire_time = true;
            } else if request.must_exist.is_none() && (is(arg, "nx") || is(arg, "xx")) {
                request.must_exist = Some(is(arg, "xx"));
            } else if request.timing == Timing::Plain && is(arg, "persist") {
                request.timing = Timing::Persist;
            } else if request.timing == Timing::Plain
                && let Some(unit) = Unit::named(arg)
            {
                request.timing = Timing::Set(unit, options.value()?);
            } else {
                return Err(CmdError::Syntax);
            }
        }

        if request.only_first_expire_time && request.timing == Timing::Persist {
            return Err(CmdError::Syntax);
        }
        Ok(request)
    }

    /// Parses the increment and the bounds of INCREX: as floats with BYFLOAT, otherwise as integers.
    fn counter(&self) -> Result<Counter, CmdError> {
        let counter = match self.by_float {
            None => {
                let bound = |name, arg: Option<&[u8]>| arg.map(|arg| named_integer(name, arg));
                Counter::Int {
                    by: self.by_int.unwrap_or(1),
                    low: bound("LBOUND", self.low).unwrap_or(Ok(i64::MIN))?,
                    high: bound("UBOUND", self.high).unwrap_or(Ok(i64::MAX))?,
                }
            }
            Some(by) => {
                let bound = |name, arg: Option<&[u8]>| arg.map(|arg| named_float(name, arg));
                Counter::Float {
                    by,
                    low: bound("LBOUND", self.low).unwrap_or(Ok(LongDouble::MAX.negated()))?,
                    high: bound("UBOUND", self.high).unwrap_or(Ok(LongDouble::MAX))?,
                }
            }
        };

        if counter.has_reversed_bounds() {
            refuse("ERR LBOUND can't be greater than UBOUND")
        } else {
            Ok(counter)
        }
    }
}

/// Parses `arg` as an integer. The error has the `name` of the argument.
fn named_integer(name: &str, arg: &[u8]) -> Result<i64, CmdError> {
    parse_i64(arg)
        .ok_or_else(|| CmdError::text(format!("ERR {name} is not an integer or out of range")))
}

/// Parses `arg` as a floating-point number, which may be infinite. The error has the `name` of the argument.
fn named_float(name: &str, arg: &[u8]) -> Result<LongDouble, CmdError> {
    LongDouble::parse(arg).ok_or_else(|| CmdError::text(format!("ERR {name} is not a valid float")))
}

/// `number`, unless it is infinite.
fn finite(number: LongDouble) -> Option<LongDouble> {
    number.plus(LongDouble::ZERO)
}

/// The value of a counter: an integer or a floating-point number.
#[derive(Clone, Copy, Debug)]
enum Number {
    Int(i64),
    Float(LongDouble),
}

impl Number {
    /// Writes the number to the reply.
    fn reply(self, reply: &mut Reply<'_>) {
        match self {
            Self::Int(number) => reply.integer(number),
            Self::Float(number) => {
                let mut text = Vec::new();
                number.write(&mut text);
                // RESP2 has all digits of the counter; RESP3 has the nearest double.
                match reply.protocol {
                    Protocol::Resp2 => reply.bulk(&text),
                    Protocol::Resp3 => {
                        let infinite = if text.starts_with(b"-") {
                            f64::NEG_INFINITY
                        } else {
                            f64::INFINITY
                        };
                        reply.double(parse_double(&text).unwrap_or(infinite));
                    }
                }
            }
        }
    }
}

/// The number that INCREX adds to a counter, and the bounds of the sum.
#[derive(Clone, Copy, Debug)]
enum Counter {
    Int {
        by: i64,
        low: i64,
        high: i64,
    },
    Float {
        by: LongDouble,
        low: LongDouble,
        high: LongDouble,
    },
}

impl Counter {
    fn has_reversed_bounds(self) -> bool {
        match self {
            Self::Int { low, high, .. } => low > high,
            Self::Float { low, high, .. } => low.compare(high) == Ordering::Greater,
        }
    }

    fn zero(self) -> Number {
        match self {
            Self::Int { .. } => Number::Int(0),
            Self::Float { .. } => Number::Float(LongDouble::ZERO),
        }
    }

    /// The number in `entry`; a missing key counts as 0.
    fn current(self, entry: Option<Entry<'_>>) -> Result<Number, CmdError> {
        let Some(entry) = entry else {
            return Ok(self.zero());
        };
        Ok(match (self, entry.body()) {
            (Self::Int { .. }, Body::Int(number)) => Number::Int(number),
            (Self::Int { .. }, _) => {
                Number::Int(integer(digits_in(entry)?.as_bytes()).map_err(CmdError::into_conflict)?)
            }
            (Self::Float { .. }, _) => {
                let number = LongDouble::parse(digits_in(entry)?.as_bytes())
                    .ok_or_else(|| CmdError::NotFloat.into_conflict())?;
                Number::Float(
                    finite(number).ok_or(CmdError::Conflict("ERR value cannot be Infinity"))?,
                )
            }
        })
    }

    /// Adds the increment to `old`. `None` if the sum is out of bounds. With `saturates`, such a sum
    /// becomes the nearest bound.
    fn step(self, old: Number, saturates: bool) -> Result<Option<Addition>, CmdError> {
        match (self, old) {
            (Self::Int { by, low, high }, Number::Int(old)) => {
                let exact = i128::from(old) + i128::from(by);
                let sum = exact.clamp(low.into(), high.into());
                if sum != exact && !saturates {
                    return Ok(None);
                }

                let narrow = |number| {
                    i64::try_from(number)
                        .map_err(|_| CmdError::Conflict("ERR applied increment would overflow"))
                };
                Ok(Some(Addition {
                    sum: Number::Int(narrow(sum)?),
                    added: Number::Int(narrow(sum - i128::from(old))?),
                }))
            }
            (Self::Float { by, low, high }, Number::Float(old)) => {
                let exact = old.plus(by).ok_or(CmdError::NanOrInfinity)?;
                let sum = if exact.compare(low).is_lt() {
                    low
                } else if exact.compare(high).is_gt() {
                    high
                } else {
                    exact
                };
                if sum != exact && !saturates {
                    return Ok(None);
                }

                let added = sum.plus(old.negated()).ok_or(CmdError::NanOrInfinity)?;
                Ok(Some(Addition {
                    sum: Number::Float(sum),
                    added: Number::Float(added),
                }))
            }
            _ => unreachable!("the old number has the kind of the increment"),
        }
    }
}
