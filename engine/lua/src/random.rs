//! Random numbers for scripts: the same generator and the same start value as in Redis.

use crate::api::{Lua, first_integer};
use crate::call::to_decimal;
use crate::raise::{self, Result};
use crate::sys::{Return, Value};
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
        let product = self.state.get().wrapping_mul(0x5_deec_e66d);
        let state = product.wrapping_add(0xb) & MASK;
        self.state.set(state);
        state >> 17
    }

    /// Draws a fraction without arguments; an integer up to one bound, or between two bounds.
    fn draw(&self, lua: &Lua<'_>) -> Result<f64> {
        let fraction = (self.next() % RANGE) as f64 / RANGE as f64;
        debug_assert!(
            (0.0..1.0).contains(&fraction),
            "{fraction} would give a number above the upper bound"
        );

        let bound = |index: usize| {
            let bound = lua.arg(index).and_then(to_decimal).map(f64::trunc);
            bound.ok_or_else(|| lua.wrong_type(index, "number"))
        };
        let (low, high) = match lua.arg_count() {
            0 => return Ok(fraction),
            1 => (1.0, bound(0)?),
            2 => (bound(0)?, bound(1)?),
            _ => return Err(raise::text(lua, "wrong number of arguments")),
        };
        if low > high {
            return Err(lua.bad(lua.arg_count(), "interval is empty"));
        }

        let count = match lua.arg_count() {
            1 => high,
            _ => high - low + 1.0,
        };
        Ok((fraction * count).floor() + low)
    }
}

/// `math.random`.
pub(super) fn random(lua: &mut Lua<'_>) -> Result<Return> {
    lua.result(Value::Number(lua.context().random.draw(lua)?))
}

/// `math.randomseed`.
pub(super) fn random_seed(lua: &mut Lua<'_>) -> Result<Return> {
    let seed = first_integer(lua).ok_or_else(|| lua.wrong_type(0, "number"))?;
    lua.context().random.seed(seed);
    Ok(Return::Values(0))
}
