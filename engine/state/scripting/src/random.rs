//! Random numbers for scripts: the same generator and the same start value as in Redis.

use super::raise;
use mlua::{Lua, MultiValue, Value};
use std::cell::Cell;

/// POSIX's 48-bit linear congruential generator.
#[derive(Debug)]
pub(super) struct Random {
    state: Cell<u64>,
    /// The generator's state before a script called `math.randomseed`, saved so that it can be restored for the next
    /// script.
    shared: Cell<Option<u64>>,
}

impl Default for Random {
    /// Creates the generator in its fixed initial state.
    fn default() -> Self {
        Self {
            state: Cell::new(0x1234_abcd_330e),
            shared: Cell::default(),
        }
    }
}

const MASK: u64 = (1 << 48) - 1;
/// `math.random()` divides a random integer by this to get a fraction between 0 and 1.
const RANGE: u64 = 0x7fff_ffff;
const _: () = assert!(
    MASK >> 17 == RANGE,
    "the generator returns 31 of its 48 bits"
);

impl Random {
    /// Undoes the `math.randomseed` of an earlier script, so that no script can choose the numbers of the next one.
    pub(super) fn begin(&self) {
        if let Some(state) = self.shared.take() {
            self.state.set(state);
        }
    }

    /// Restarts the generator with a seed, until the script ends.
    pub(super) fn seed(&self, seed: i64) {
        if self.shared.get().is_none() {
            self.shared.set(Some(self.state.get()));
        }
        let low = seed.cast_unsigned() & 0xffff_ffff;
        self.state.set((low << 16) | 0x330e);
    }

    fn next(&self) -> u64 {
        let state = self
            .state
            .get()
            .wrapping_mul(0x5_deec_e66d)
            .wrapping_add(0xb)
            & MASK;
        self.state.set(state);
        state >> 17
    }

    /// `math.random`: a fraction without arguments; an integer up to one bound, or between two bounds.
    pub(super) fn draw(&self, lua: &Lua, args: &MultiValue) -> mlua::Result<f64> {
        #[expect(clippy::cast_precision_loss, reason = "31 bits")]
        let fraction = (self.next() % RANGE) as f64 / RANGE as f64;
        debug_assert!(
            (0.0..1.0).contains(&fraction),
            "{fraction} would give a number above the upper bound"
        );
        let bound = |index: usize| match args.get(index) {
            #[expect(clippy::cast_precision_loss, reason = "Lua has no wider type")]
            Some(Value::Integer(bound)) => Ok(*bound as f64),
            Some(Value::Number(bound)) => Ok(bound.trunc()),
            Some(Value::String(text)) => {
                match text.to_str().ok().and_then(|t| t.trim().parse().ok()) {
                    Some(bound) => Ok(f64::trunc(bound)),
                    None => Err(raise::wrong_type(
                        lua,
                        index + 1,
                        "random",
                        "number",
                        args.get(index),
                    )),
                }
            }
            other => Err(raise::wrong_type(lua, index + 1, "random", "number", other)),
        };
        match args.len() {
            0 => Ok(fraction),
            1 => {
                let high = bound(0)?;
                if high < 1.0 {
                    return Err(raise::bad_argument(lua, 1, "random", "interval is empty"));
                }
                Ok((fraction * high).floor() + 1.0)
            }
            2 => {
                let (low, high) = (bound(0)?, bound(1)?);
                if low > high {
                    return Err(raise::bad_argument(lua, 2, "random", "interval is empty"));
                }
                Ok((fraction * (high - low + 1.0)).floor() + low)
            }
            _ => Err(raise::text(lua, "wrong number of arguments")),
        }
    }
}
