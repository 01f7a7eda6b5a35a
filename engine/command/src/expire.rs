//! Expire times (TTLs) in the arguments of commands: EX, PX, EXAT, PXAT.

use super::options::integer;
use super::{CmdError, Ctx};
use crate::options::choice;

/// The unit of an expire time, and the moment from which it counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    /// Milliseconds per unit.
    pub millis: u64,
    /// Whether the time counts from now. Otherwise it counts from the unix epoch.
    is_relative: bool,
}

impl Unit {
    /// Seconds from now.
    pub const EX: Self = Self::new(1000, true);
    /// Milliseconds from now.
    pub const PX: Self = Self::new(1, true);
    /// Unix seconds.
    pub const EXAT: Self = Self::new(1000, false);
    /// Unix milliseconds.
    pub const PXAT: Self = Self::new(1, false);

    const fn new(millis: u64, is_relative: bool) -> Self {
        Self {
            millis,
            is_relative,
        }
    }

    /// The unit for the option `arg`: EX, PX, EXAT or PXAT. `None` for any other argument.
    #[must_use]
    pub fn named(arg: &[u8]) -> Option<Self> {
        let table = [
            ("ex", Self::EX),
            ("px", Self::PX),
            ("exat", Self::EXAT),
            ("pxat", Self::PXAT),
        ];
        choice(arg, &table)
    }

    /// The moment from which a time in this unit counts, in unix milliseconds.
    #[must_use]
    pub fn origin_ms(self, ctx: &Ctx<'_>) -> u64 {
        if self.is_relative {
            ctx.now.unix_ms()
        } else {
            0
        }
    }
}

/// The option NX, XX, GT or LT of EXPIRE and HEXPIRE: a condition for setting an expire time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpireCondition {
    /// NX: there is no expire time yet.
    Absent,
    /// XX: there is an expire time already.
    Present,
    /// GT: the new expire time is later than the old one. No expire time counts as later than any time.
    Later,
    /// LT: the new expire time is earlier than the old one.
    Earlier,
}

impl ExpireCondition {
    /// Parses NX, XX, GT or LT. `None` for any other argument.
    #[must_use]
    pub fn named(arg: &[u8]) -> Option<Self> {
        let table = [
            ("nx", Self::Absent),
            ("xx", Self::Present),
            ("gt", Self::Later),
            ("lt", Self::Earlier),
        ];
        choice(arg, &table)
    }

    /// Whether the expire time `old` may be replaced by `new`, which is negative before 1970.
    #[must_use]
    pub fn allows(self, old: Option<u64>, new: i128) -> bool {
        match self {
            Self::Absent => old.is_none(),
            Self::Present => old.is_some(),
            Self::Later => old.is_some_and(|old| new > i128::from(old)),
            Self::Earlier => old.is_none_or(|old| new < i128::from(old)),
        }
    }
}

/// Parses an expire time given in `unit`. Returns unix milliseconds.
///
/// # Errors
/// When it is not an integer, not positive, or too large.
pub fn expire_time(ctx: &Ctx<'_>, arg: &[u8], unit: Unit) -> Result<u64, CmdError> {
    let number = integer(arg)?;
    let invalid = || CmdError::InvalidExpire(ctx.command_name().into());
    if number <= 0 {
        return Err(invalid());
    }
    let unix_ms = to_unix_ms(ctx, number, unit).and_then(|unix_ms| u64::try_from(unix_ms).ok());
    unix_ms.ok_or_else(invalid)
}

/// Adds the random delay of `expire-jitter` to the expire time `at` (unix milliseconds). An absolute
/// time (EXAT, PXAT) stays as it is.
pub fn add_jitter(ctx: &mut Ctx<'_>, at: u64, unit: Unit) -> u64 {
    debug_assert!(
        i64::try_from(at).is_ok(),
        "commands show expire times as signed numbers"
    );
    let percent = u64::from(ctx.config.memory.expire_jitter_percent);
    if percent == 0 || !unit.is_relative {
        return at;
    }

    let ttl = u128::from(at.saturating_sub(ctx.now.unix_ms()));
    let jitter_max = u64::try_from(ttl * u128::from(percent) / 100).unwrap_or(0);
    let later = at.saturating_add(ctx.rng.below(jitter_max + 1));
    let later = later.min(i64::MAX.cast_unsigned());
    debug_assert!(at <= later, "a key would expire before its time");
    later
}

/// Converts `number` in `unit` to unix milliseconds; negative before 1970. `None` when the result does
/// not fit 64 bits.
#[must_use]
pub fn to_unix_ms(ctx: &Ctx<'_>, number: i64, unit: Unit) -> Option<i64> {
    let millis = number.checked_mul(unit.millis.cast_signed())?;
    millis.checked_add_unsigned(unit.origin_ms(ctx))
}
