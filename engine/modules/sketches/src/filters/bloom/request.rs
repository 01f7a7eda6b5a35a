//! The options of BF.RESERVE and BF.INSERT, and the creation of the filter that they describe.

use super::Shape;
use super::redis::RedisBloom;
use super::valkey::{FIXED_SEED, Growth, Seed, ValkeyBloom};
use crate::filters::tables::{Bounds, Refused, TABLES_MAX, TOO_MANY_TABLES};
use crate::filters::{BAD_CAPACITY, NOT_FOUND, UNKNOWN_ARGUMENT, check_keyword, stored};
use crate::has_only_options;
use crate::table::TooLarge;
use dovetail_base::number::{parse_double, parse_i64};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Ctx, Options, Outcome};
use dovetail_config::BloomFormat;
use dovetail_dataset::keyspace::Key;
use dovetail_resp::Args;

/// The keyspace notification for a new filter.
pub(super) const RESERVE_EVENT: &str = "bloom.reserve";
/// The error for a filter in Valkey's format that would exceed `bf.bloom-memory-usage-limit`.
pub(super) const OVER_VALKEY_LIMIT: CmdError =
    CmdError::fixed("ERR operation exceeds bloom object memory limit");
/// The expansion that Redis saves for a filter that does not grow.
const UNUSED_EXPANSION: u32 = 2;

const INSERT_KEYWORDS: [&str; 9] = [
    "items",
    "capacity",
    "error",
    "expansion",
    "nocreate",
    "nonscaling",
    "tightening",
    "seed",
    "validatescaleto",
];

pub(super) const FULL: CmdError = CmdError::Conflict("ERR non scaling filter is full");

/// The error for an item or a new filter that was refused.
pub(super) fn refusal(reason: Refused, format: BloomFormat) -> CmdError {
    match (reason, format) {
        (Refused::Full, _) => FULL,
        (Refused::TooLarge, BloomFormat::Redis) => TooLarge.into(),
        (Refused::TooLarge, BloomFormat::Valkey) => OVER_VALKEY_LIMIT,
        (Refused::TooManyTables, _) => TOO_MANY_TABLES,
    }
}

/// The limits for the growth of a filter in this format.
pub(super) fn bounds(ctx: &Ctx<'_>, format: BloomFormat) -> Bounds {
    let bytes = match format {
        BloomFormat::Redis => u64::MAX,
        BloomFormat::Valkey => ctx.config.sketches.bf_memory_usage_limit,
    };
    Bounds::of(ctx, bytes, TABLES_MAX)
}

/// Whether `bf-format` says that clients expect the filters and the replies of Valkey.
pub(super) fn acts_as_valkey(ctx: &Ctx<'_>) -> bool {
    ctx.config.sketches.bf_format == BloomFormat::Valkey
}

/// The options for a new filter. The configuration has the defaults of those that are `None`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Request {
    capacity: Option<u64>,
    error: Option<f64>,
    expansion: Option<u32>,
    /// NONSCALING: the filter does not grow.
    is_fixed: bool,
    /// NOCREATE: a missing key is an error.
    must_exist: bool,
    tightening: Option<f64>,
    seed: Option<Seed>,
    /// VALIDATESCALETO: the number of items to which the filter must be able to grow.
    scale_to: Option<u64>,
}

fn fraction(number: f64) -> Option<f64> {
    (0.0 < number && number < 1.0).then_some(number)
}

fn positive<T: TryFrom<i64>>(number: i64) -> Option<T> {
    T::try_from(number).ok().filter(|_| number > 0)
}

impl Request {
    /// Reads the arguments of BF.RESERVE.
    pub(super) fn of_reserve(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<Self, CmdError> {
        let error = parse_double(args.get(2)).ok_or(CmdError::fixed("ERR bad error rate"))?;
        let error = fraction(error).ok_or(CmdError::fixed("ERR (0 < error rate range < 1) "))?;
        let capacity = parse_i64(args.get(3)).ok_or(CmdError::fixed("ERR bad capacity"))?;
        let capacity =
            positive(capacity).ok_or(CmdError::fixed("ERR (capacity should be larger than 0)"))?;

        let mut request = Self {
            capacity: Some(capacity),
            error: Some(error),
            is_fixed: args.iter_from(4).any(|arg| is(arg, "nonscaling")),
            ..Self::default()
        };

        let mut rest = args.iter_from(4);
        if rest.any(|arg| is(arg, "expansion")) {
            let arg = rest.next().ok_or(CmdError::fixed("ERR no expansion"))?;
            if request.is_fixed {
                return Err(CmdError::fixed("Nonscaling filters cannot expand"));
            }
            let expansion = parse_i64(arg).filter(|number| *number <= u32::MAX.into());
            let expansion = positive(expansion.ok_or(CmdError::fixed("ERR bad expansion"))?);
            let too_low = CmdError::fixed("ERR expansion should be greater or equal to 1");
            request.expansion = Some(expansion.ok_or(too_low)?);
        }

        if !has_only_options(ctx, args, 4, &[("expansion", 1), ("nonscaling", 0)]) {
            return Err(UNKNOWN_ARGUMENT);
        }
        Ok(request)
    }

    /// Reads the options of BF.INSERT. Also returns the index of the first item.
    pub(super) fn of_insert(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<(Self, usize), CmdError> {
        if args.len() < 4 && !acts_as_valkey(ctx) {
            return Err(ctx.arity_error());
        }

        let mut request = Self::default();
        let mut options = Options::from(args, 2);
        // As long as no option is malformed, a number that is out of range fails only at the end.
        let mut is_in_range = true;
        let mut has_items = false;
        while let Some(arg) = options.next() {
            check_keyword(ctx, arg, &INSERT_KEYWORDS)?;
            let mut value = || options.next().ok_or_else(|| ctx.arity_error());
            let letter = |index: usize| arg.get(index).map_or(0, u8::to_ascii_lowercase);
            match (letter(0), letter(1), letter(2)) {
                (b'i', ..) => {
                    has_items = options.left() > 0;
                    break;
                }
                (b'c', ..) => {
                    request.capacity = positive(parse_i64(value()?).ok_or(BAD_CAPACITY)?);
                    is_in_range &= request.capacity.is_some();
                }
                (b'e', b'r', _) => {
                    let error = parse_double(value()?).ok_or(CmdError::fixed("Bad error rate"))?;
                    request.error = fraction(error);
                    is_in_range &= request.error.is_some();
                }
                (b'e', ..) => {
                    let factor = parse_i64(value()?).ok_or(CmdError::fixed("Bad expansion"))?;
                    request.expansion = positive(factor);
                    is_in_range &= request.expansion.is_some();
                }
                (b'n', _, b'c') => request.must_exist = true,
                (b'n', ..) => request.is_fixed = true,
                _ if is(arg, "tightening") => request.tightening = Some(tightening(value()?)?),
                _ if is(arg, "seed") => {
                    let seed = Seed::try_from(value()?);
                    request.seed = Some(seed.map_err(|_| CmdError::fixed("ERR invalid seed"))?);
                }
                _ if is(arg, "validatescaleto") => {
                    let items = parse_i64(value()?).and_then(positive);
                    request.scale_to = Some(items.ok_or(CmdError::fixed("ERR bad capacity"))?);
                }
                _ => return Err(UNKNOWN_ARGUMENT),
            }
        }

        // Only Valkey creates a filter without items.
        if !has_items && request.format(ctx) == BloomFormat::Redis {
            return Err(ctx.arity_error());
        }
        if !is_in_range {
            return Err(CmdError::fixed("Bad argument received"));
        }
        request.check_scale(ctx)?;
        Ok((request, options.position()))
    }

    /// The format of the new filter. `bf-format` does not apply to commands from the AOF or the primary. Those commands
    /// have the option SEED whenever they create a filter in Valkey's format.
    fn format(&self, ctx: &Ctx<'_>) -> BloomFormat {
        let needs_valkey =
            self.seed.is_some() || self.tightening.is_some() || self.scale_to.is_some();
        if needs_valkey || acts_as_valkey(ctx) && !ctx.replays_records() {
            BloomFormat::Valkey
        } else {
            BloomFormat::Redis
        }
    }

    fn shape(&self, ctx: &Ctx<'_>) -> Shape {
        let defaults = &ctx.config.sketches;
        let expansion = self.expansion.unwrap_or(defaults.bf_expansion_factor);
        let is_scaling = !self.is_fixed && expansion > 0;
        Shape {
            capacity: self.capacity.unwrap_or(defaults.bf_initial_size),
            error: self.error.unwrap_or(defaults.bf_error_rate.get()),
            expansion: if is_scaling {
                expansion
            } else {
                self.expansion.unwrap_or(UNUSED_EXPANSION)
            },
            is_scaling,
        }
    }

    fn growth(&self, ctx: &Ctx<'_>) -> Growth {
        let default = ctx.config.sketches.bf_tightening_ratio.get();
        Growth::of(self.shape(ctx), self.tightening.unwrap_or(default))
    }

    /// Checks that the filter could grow as far as VALIDATESCALETO demands.
    fn check_scale(&self, ctx: &Ctx<'_>) -> Outcome {
        let Some(wanted) = self.scale_to.filter(|_| !ctx.replays_records()) else {
            return Ok(());
        };
        let shape = self.shape(ctx);
        let bounds = bounds(ctx, BloomFormat::Valkey);
        let text = match self.growth(ctx).capacity_max(shape.capacity, bounds) {
            _ if !shape.is_scaling => {
                "ERR cannot use NONSCALING and VALIDATESCALETO options together"
            }
            (possible, _) if possible >= wanted => return Ok(()),
            (_, Refused::TooLarge) => {
                "ERR provided VALIDATESCALETO causes bloom object to exceed memory limit"
            }
            _ => "ERR provided VALIDATESCALETO causes false positive to degrade to 0",
        };
        Err(CmdError::fixed(text))
    }

    /// Creates the filter at `key`, which does not exist, and propagates its creation.
    pub(super) fn create(&self, ctx: &mut Ctx<'_>, key: &Key<'_>) -> Outcome {
        if self.must_exist {
            return Err(NOT_FOUND);
        }

        let shape = self.shape(ctx);
        let format = self.format(ctx);
        let bounds = bounds(ctx, format).within_budget(ctx, key);
        let refusal = |reason| refusal(reason, format);
        if format == BloomFormat::Redis {
            let filter = RedisBloom::new(shape, bounds).map_err(refusal)?;
            stored::create(ctx, key, filter, RESERVE_EVENT);
            return Ok(());
        }

        let growth = self.growth(ctx);
        let mut seed = self.seed.unwrap_or(FIXED_SEED);
        if self.seed.is_none() && ctx.config.sketches.bf_use_random_seed {
            ctx.rng.fill(&mut seed);
        }
        let filter = ValkeyBloom::new(shape.capacity, growth, seed, bounds).map_err(refusal)?;
        propagate_valkey(ctx, key, shape.capacity, growth, &seed);
        stored::put(ctx, key, Box::new(filter), RESERVE_EVENT);
        Ok(())
    }
}

fn tightening(arg: &[u8]) -> Result<f64, CmdError> {
    let ratio = parse_double(arg).ok_or(CmdError::fixed("ERR bad tightening ratio"))?;
    fraction(ratio).ok_or(CmdError::fixed("ERR (0 < tightening ratio range < 1)"))
}

/// Propagates the creation of a filter in Valkey's format as Valkey does: as BF.INSERT with all parameters.
fn propagate_valkey(ctx: &mut Ctx<'_>, key: &Key<'_>, capacity: u64, growth: Growth, seed: &Seed) {
    if !ctx.propagation.is_recording() {
        return;
    }
    let error = growth.error;
    let tightening = growth.tightening;
    let scaling = match growth.expansion {
        0 => "NONSCALING".to_owned(),
        expansion => format!("EXPANSION {expansion}"),
    };
    let options = format!("CAPACITY {capacity} ERROR {error} TIGHTENING {tightening} {scaling}");
    let mut argv = vec![&b"BF.INSERT"[..], key.bytes, b"SEED", seed];
    argv.extend(options.split(' ').map(str::as_bytes));
    ctx.propagate_as(&argv);
}
