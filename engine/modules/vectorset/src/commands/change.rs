//! The commands that change a vector set: VADD, VREM and VSETATTR.

use super::arguments::{
    INVALID_VECTOR, components, ef, is_finite, number, take_with_value, wrong_dimension,
    wrong_input,
};
use crate::projection::{ENTRIES_MAX, Projection};
use crate::set::{DIMENSION_MAX, ELEMENTS_MAX, M_DEFAULT, M_RANGE, Put, VectorSet};
use crate::vector::{Quantization, Vector, VectorFormat};
use dovetail_command::budget::Budget;
use dovetail_command::collections::{notify_write, remove_emptied};
use dovetail_command::options::Options;
use dovetail_command::{CmdError, Ctx, Outcome, module};
use dovetail_dataset::keyspace::{EventClasses, ExpireTime};
use dovetail_dataset::value::module::boxed_mut;
use dovetail_resp::Args;

/// The number of candidates for the links of an element, if EF is not given.
const EF_DEFAULT: usize = 200;

/// The arguments of VADD.
struct Addition<'a> {
    /// REDUCE: the dimension after the projection.
    reduced: Option<usize>,
    components: Vec<f32>,
    name: &'a [u8],
    quantization: Quantization,
    ef: usize,
    attributes: Option<&'a [u8]>,
    m: usize,
    /// Whether the command comes from the AOF or the primary. Then a vector that is not finite is accepted: Redis
    /// accepts it from clients, and a replica must not lose the element.
    is_replayed: bool,
    /// The positions of the argument CAS, which is left out for the AOF and the replicas. It has no effect here; in
    /// Redis it moves the search to another thread.
    cas_at: Vec<usize>,
}

impl<'a> Addition<'a> {
    /// Parses `VADD key [REDUCE dimension] vector element [option ...]`.
    fn parse(ctx: &Ctx<'_>, args: &Args<'a>) -> Result<Self, CmdError> {
        let mut options = Options::from(args, 2);
        let reduced = options
            .take("reduce")
            .then(|| number(options.next(), 1..=DIMENSION_MAX).ok_or(INVALID_VECTOR));
        let mut wanted = Self {
            reduced: reduced.transpose()?,
            components: components(&mut options).ok_or(INVALID_VECTOR)?,
            name: options.next().ok_or_else(|| ctx.arity_error())?,
            quantization: Quantization::Q8,
            ef: EF_DEFAULT,
            attributes: None,
            m: M_DEFAULT,
            is_replayed: ctx.replays_records(),
            cas_at: Vec::new(),
        };

        while options.left() > 0 {
            if options.take("noquant") {
                wanted.quantization = Quantization::None;
            } else if options.take("q8") {
                wanted.quantization = Quantization::Q8;
            } else if options.take("bin") {
                wanted.quantization = Quantization::Binary;
            } else if take_with_value(&mut options, "ef") {
                wanted.ef = ef(options.next())?;
            } else if take_with_value(&mut options, "m") {
                wanted.m =
                    number(options.next(), M_RANGE).ok_or(CmdError::fixed("ERR invalid M"))?;
            } else if take_with_value(&mut options, "setattr") {
                wanted.attributes = options.next();
            } else if options.take("cas") {
                wanted.cas_at.push(options.position() - 1);
            } else {
                return Err(CmdError::fixed("ERR invalid option after element"));
            }
        }
        Ok(wanted)
    }

    /// The empty set that these options describe.
    fn new_set(&self, budget: &Budget) -> Result<VectorSet, CmdError> {
        let input = self.components.len();
        if input.saturating_mul(self.reduced.unwrap_or(0)) > ENTRIES_MAX {
            return Err(CmdError::text(format!(
                "ERR the matrix of REDUCE would have more than {ENTRIES_MAX} entries"
            )));
        }
        budget.reserve(4 * (input * self.reduced.unwrap_or(0)) as u64)?;
        let format = VectorFormat {
            dimension: self.reduced.unwrap_or(input),
            quantization: self.quantization,
        };
        let projection = self.reduced.map(|output| Projection::new(input, output));
        Ok(VectorSet::new(format, self.m, projection))
    }

    /// The vector in the format of `set`. Fails unless the options are those with which the set was made.
    fn vector_for(&self, set: &VectorSet) -> Result<Vec<u8>, CmdError> {
        let format = set.format();
        let given = self.components.len();
        if self.quantization != format.quantization {
            return Err(CmdError::Conflict(
                "ERR asked quantization mismatch with existing vector set",
            ));
        }
        if self.m != set.m() {
            return Err(CmdError::Conflict(
                "ERR asked M value mismatch with existing vector set",
            ));
        }

        match set.projection() {
            None if given != format.dimension => Err(wrong_dimension(given, format)),
            None if self.reduced.is_some() => Err(CmdError::Conflict(
                "ERR cannot add projection to existing set without projection",
            )),
            None => Ok(format.encode(&self.components)),
            Some(_) if self.reduced != Some(format.dimension) => {
                Err(wrong_dimension(given, format))
            }
            Some(projection) if given != projection.input() => {
                Err(wrong_input(given, projection.input()))
            }
            Some(projection) => Ok(format.encode(&projection.apply(&self.components))),
        }
    }

    /// Adds or changes the element. A change of only its attributes counts as [`Put::Replaced`].
    fn apply(&self, set: &mut VectorSet, budget: &Budget) -> Result<Put, CmdError> {
        let vector = self.vector_for(set)?;
        if !is_finite(&vector) && !self.is_replayed {
            return Err(INVALID_VECTOR);
        }
        if set.len() == ELEMENTS_MAX && set.find(self.name).is_none() {
            return Err(CmdError::Conflict("ERR the vector set is full"));
        }

        // Each candidate is compared with the links that were chosen before it.
        let candidates = self.ef.max(self.m).min(set.len());
        let distances = candidates * self.m.min(set.len());
        budget.spend(distances as u64 * (1 + vector.len() as u64 / 256))?;

        let (node, put) = set.put(self.name, Vector(&vector), self.ef);
        let has_changed = match self.attributes {
            Some(attributes) => set.set_attributes(node, attributes),
            None => false,
        };
        Ok(match put {
            Put::Unchanged if has_changed => Put::Replaced,
            _ => put,
        })
    }
}

/// Runs VADD. Replies: whether the element is new.
pub(super) fn add(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let wanted = Addition::parse(ctx, args)?;
    let key = ctx.key(args.get(1));
    let budget = ctx.budget(args);
    let db = ctx.keyspace.db(ctx.db);

    if let Some(mut entry) = db.edit(&key) {
        let put = wanted.apply(boxed_mut(&mut entry).ok_or(CmdError::WrongType)?, &budget)?;
        ctx.reply.boolean(put == Put::Added);
        if put == Put::Unchanged {
            return Ok(());
        }
        module::changed(ctx, &key, "vadd");
    } else {
        let mut set = wanted.new_set(&budget)?;
        wanted.apply(&mut set, &budget)?;
        let stored = db.put_module(&key, Box::new(set), ExpireTime::Clear);
        notify_write(ctx, &key, stored, EventClasses::MODULE, "vadd");
        ctx.reply.boolean(true);
    }

    // The command is propagated without its CAS options.
    if !wanted.cas_at.is_empty() {
        let is_kept = |index: &usize| wanted.cas_at.binary_search(index).is_err();
        let argv = (0..args.len()).filter(is_kept).map(|index| args.get(index));
        ctx.propagate_as(&argv.collect::<Vec<_>>());
    }
    Ok(())
}

/// Replies: whether the element existed.
pub(super) fn remove(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) else {
        ctx.reply.boolean(false);
        return Ok(());
    };
    let set: &mut VectorSet = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
    let existed = set.remove(args.get(2));
    let is_empty = set.len() == 0;
    if existed {
        module::changed(ctx, &key, "vrem");
    }
    if is_empty {
        remove_emptied(ctx, &key);
    }
    ctx.reply.boolean(existed);
    Ok(())
}

/// Replies: whether the element exists.
pub(super) fn set_attributes(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let key = ctx.key(args.get(1));
    let Some(mut entry) = ctx.keyspace.db(ctx.db).edit(&key) else {
        ctx.reply.boolean(false);
        return Ok(());
    };
    let set: &mut VectorSet = boxed_mut(&mut entry).ok_or(CmdError::WrongType)?;
    let node = set.find(args.get(2));
    if node.is_some_and(|node| set.set_attributes(node, args.get(3))) {
        module::changed(ctx, &key, "vsetattr");
    }
    ctx.reply.boolean(node.is_some());
    Ok(())
}
