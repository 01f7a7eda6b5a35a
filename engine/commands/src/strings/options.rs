//! The options that SET, MSETEX and GETEX share.

use super::compare::Comparison;
use dovetail_command::expire::{Unit, add_jitter, expire_time};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Options};
use dovetail_dataset::keyspace::ExpireTime;
use dovetail_resp::Args;

/// Tells the option parser which command it parses for: SET, MSETEX or GETEX.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accepts {
    /// The options of SET: conditions, GET, expire times, KEEPTTL.
    Everything,
    /// The options of MSETEX: NX, XX, expire times, KEEPTTL.
    Presence,
    /// The options of GETEX: expire times, PERSIST.
    Persist,
}

/// The condition under which a string is written: always, NX, XX, or a comparison such as IFEQ.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum When<'a> {
    #[default]
    Always,
    Absent,
    Present,
    Compared(Comparison<'a>),
}

/// The expiry option of a string command, such as EX or KEEPTTL.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Timing<'a> {
    /// No option is given.
    #[default]
    Plain,
    /// KEEPTTL: the expire time stays.
    Keep,
    /// PERSIST: the expire time is removed.
    Persist,
    /// EX, PX, EXAT or PXAT: the unit, and the argument, which has not been validated yet.
    Set(Unit, &'a [u8]),
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SetOptions<'a> {
    pub(super) when: When<'a>,
    pub(super) returns_old: bool,
    pub(super) timing: Timing<'a>,
    /// Another server has accepted and propagated the command.
    is_replayed: bool,
}

impl<'a> SetOptions<'a> {
    /// Reads the arguments from `from` on. An option may be repeated; of two expire times in the same unit, the last
    /// one counts.
    pub(super) fn read(
        ctx: &Ctx<'_>,
        args: &Args<'a>,
        from: usize,
        accepts: Accepts,
    ) -> Result<Self, CmdError> {
        let mut found = Self {
            is_replayed: ctx.replays_records(),
            ..Self::default()
        };

        let mut options = Options::from(args, from);
        while let Some(arg) = options.next() {
            if accepts != Accepts::Persist && found.read_condition(arg, accepts, &mut options)? {
                continue;
            }

            let is_getex = accepts == Accepts::Persist;
            let timing = match Unit::named(arg) {
                Some(unit) => Timing::Set(unit, options.value()?),
                None if is(arg, "keepttl") && !is_getex => Timing::Keep,
                None if is(arg, "persist") && is_getex => Timing::Persist,
                None => return Err(CmdError::Syntax),
            };

            let is_repeated = match (found.timing, timing) {
                (Timing::Set(earlier_unit, _), Timing::Set(unit, _)) => earlier_unit == unit,
                (earlier, _) => earlier == timing,
            };
            // In a propagated command, only the last of several expire times has become PXAT.
            let may_replace = found.is_replayed || is_repeated;
            if found.timing != Timing::Plain && !may_replace {
                return Err(CmdError::Syntax);
            }
            found.timing = timing;
        }

        debug_assert!(
            accepts == Accepts::Everything
                || (!found.returns_old && !matches!(found.when, When::Compared(_))),
            "only SET knows GET and the conditions on the old value"
        );
        Ok(found)
    }

    /// Handles `arg` if it is a condition or GET. Returns whether it was.
    fn read_condition(
        &mut self,
        arg: &[u8],
        accepts: Accepts,
        options: &mut Options<'a>,
    ) -> Result<bool, CmdError> {
        let extended = accepts == Accepts::Everything;
        // Redis 8.8 also propagates NX, XX or the same comparison after a comparison.
        if extended && self.is_replayed {
            if let Some(comparison) = Comparison::read(arg, options)? {
                self.when = When::Compared(comparison);
                return Ok(true);
            }
            if matches!(self.when, When::Compared(_)) && (is(arg, "nx") || is(arg, "xx")) {
                // The command was propagated because it has written, so this condition holds.
                return Ok(true);
            }
        }

        let allows = |when: When<'_>| self.when == When::Always || self.when == when;
        if is(arg, "nx") && allows(When::Absent) {
            self.when = When::Absent;
        } else if is(arg, "xx") && allows(When::Present) {
            self.when = When::Present;
        } else if extended && is(arg, "get") {
            self.returns_old = true;
        } else if extended && let Some(comparison) = Comparison::read(arg, options)? {
            let is_allowed = match self.when {
                When::Always => true,
                When::Compared(earlier) => earlier.is_same_option(comparison),
                When::Absent | When::Present => false,
            };
            if !is_allowed {
                return Err(CmdError::Syntax);
            }
            self.when = When::Compared(comparison);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Converts the expiry option to the key's new expire time. Fails if the time is invalid.
    pub(super) fn expire_time(&self, ctx: &mut Ctx<'_>) -> Result<ExpireTime, CmdError> {
        debug_assert_ne!(
            self.timing,
            Timing::Persist,
            "GETEX changes the expire time without a write"
        );
        Ok(match self.timing {
            Timing::Plain | Timing::Persist => ExpireTime::Clear,
            Timing::Keep => ExpireTime::Keep,
            Timing::Set(unit, arg) => {
                let at = expire_time(ctx, arg, unit)?;
                ExpireTime::At(add_jitter(ctx, at, unit))
            }
        })
    }
}
