//! Expire times in the arguments of commands: EX, PX, EXAT, PXAT.

use super::options::{integer, is};
use super::{CmdError, Ctx};

/// Whether a number is relative to now or to the unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Relative to now.
    Now,
    /// Relative to the unix epoch.
    Epoch,
}

/// The unit of an expire time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unit {
    /// Milliseconds per unit.
    pub millis: i64,
    /// What the number is relative to.
    pub origin: Origin,
}

impl Unit {
    /// EX: seconds from now.
    pub const EX: Self = Self {
        millis: 1000,
        origin: Origin::Now,
    };
    /// PX: milliseconds from now.
    pub const PX: Self = Self {
        millis: 1,
        origin: Origin::Now,
    };
    /// EXAT: unix seconds.
    pub const EXAT: Self = Self {
        millis: 1000,
        origin: Origin::Epoch,
    };
    /// PXAT: unix milliseconds.
    pub const PXAT: Self = Self {
        millis: 1,
        origin: Origin::Epoch,
    };

    /// The unit for the option `word`: EX, PX, EXAT or PXAT. `None` for any other word.
    #[must_use]
    pub fn named(word: &[u8]) -> Option<Self> {
        let table = [
            ("ex", Self::EX),
            ("px", Self::PX),
            ("exat", Self::EXAT),
            ("pxat", Self::PXAT),
        ];
        table
            .into_iter()
            .find(|(name, _)| is(word, name))
            .map(|(_, unit)| unit)
    }
}

/// Parses an expire time given in `unit`. Returns unix milliseconds.
///
/// # Errors
/// When it is not an integer, not positive, or too large.
pub fn deadline(ctx: &Ctx<'_>, word: &[u8], unit: Unit) -> Result<u64, CmdError> {
    let number = integer(word)?;
    let invalid = || CmdError::InvalidExpire(ctx.command_name().into());
    if number <= 0 {
        return Err(invalid());
    }
    to_unix_ms(ctx, number, unit)
        .and_then(|at| u64::try_from(at).ok())
        .ok_or_else(invalid)
}

/// Adds the random delay of `expire-jitter` to the expire time `at` (unix milliseconds). An absolute
/// time (EXAT, PXAT) stays as it is.
pub fn add_jitter(ctx: &mut Ctx<'_>, at: u64, unit: Unit) -> u64 {
    debug_assert!(
        i64::try_from(at).is_ok(),
        "commands show expire times as signed numbers"
    );
    let percent = u64::from(ctx.config.memory.expire_jitter_percent);
    if percent == 0 || unit.origin == Origin::Epoch {
        return at;
    }
    let ttl = u128::from(at.saturating_sub(ctx.now.unix_ms()));
    let most = u64::try_from(ttl * u128::from(percent) / 100).unwrap_or(0);
    let later = at.saturating_add(ctx.rng.below(most + 1));
    let later = later.min(i64::MAX.cast_unsigned());
    debug_assert!(at <= later, "a key would expire before its time");
    later
}

/// Converts `number` in `unit` to unix milliseconds; negative before 1970. `None` when the result does
/// not fit 64 bits.
#[must_use]
pub fn to_unix_ms(ctx: &Ctx<'_>, number: i64, unit: Unit) -> Option<i64> {
    let millis = number.checked_mul(unit.millis)?;
    match unit.origin {
        Origin::Epoch => Some(millis),
        Origin::Now => i64::try_from(ctx.now.unix_ms()).ok()?.checked_add(millis),
    }
}
