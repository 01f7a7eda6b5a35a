//! VSIM: similarity search for the nearest neighbours of a vector.

use super::arguments::{
    INVALID_VECTOR, POSITIVE, components, ef, is_finite, number, take_with_value, wrong_dimension,
    wrong_input,
};
use super::{empty, read, score};
use crate::filter::{Expression, Invalid};
use crate::set::VectorSet;
use dovetail_base::double::parse_score;
use dovetail_command::budget::{Budget, OverBudget};
use dovetail_command::options::Options;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_indexes::vectors::hnsw::{Filter, Near};
use dovetail_resp::{Args, Reply};

const COUNT_DEFAULT: usize = 10;
const EF_DEFAULT: usize = 100;
/// Without FILTER-EF, a search with a filter visits this many elements for each wanted result before it compares all.
const EFFORT_PER_RESULT: usize = 100;

/// The options of VSIM.
#[derive(Default)]
struct Query<'a> {
    with_scores: bool,
    with_attributes: bool,
    count: Option<usize>,
    /// EPSILON: how far below 1 the score of a result may be.
    epsilon: Option<f64>,
    ef: Option<usize>,
    filter: Option<Expression<'a>>,
    /// FILTER-EF
    effort: Option<usize>,
    /// TRUTH: compare all elements.
    is_exact: bool,
}

/// Replies: the names, the most similar first. As in Redis, the arguments are only checked if the key exists.
pub(super) fn similar(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let budget = ctx.budget(args);
    read(ctx, args, empty, |set, reply| {
        let mut options = Options::from(args, 2);
        let vector = query_vector(set, &mut options)?;
        let query = Query::parse(options)?;
        query.reply(set, &query.search(set, &vector, &budget)?, reply);
        Ok(())
    })
}

/// Reads the vector to compare with, and brings it into the format of `set`.
fn query_vector(set: &VectorSet, options: &mut Options<'_>) -> Result<Vec<u8>, CmdError> {
    let format = set.format();
    if options.take("ele") {
        let node = set.find(options.value()?);
        let node = node.ok_or(CmdError::fixed("ERR element not found in set"))?;
        // Redis uses the vector that VEMB returns. Its scores differ a little from those of the stored one.
        return Ok(format.encode(&format.decode(set.vector(node))));
    }
    let given = components(options).ok_or(INVALID_VECTOR)?;
    let vector = match set.projection() {
        _ if given.len() == format.dimension => format.encode(&given),
        Some(projection) if given.len() == projection.input() => {
            format.encode(&projection.apply(&given))
        }
        Some(projection) => return Err(wrong_input(given.len(), projection.input())),
        None => return Err(wrong_dimension(given.len(), format)),
    };
    is_finite(&vector).then_some(vector).ok_or(INVALID_VECTOR)
}

fn expression(text: &[u8]) -> Result<Expression<'_>, CmdError> {
    Expression::parse(text).map_err(|invalid| match invalid {
        Invalid::Near(text) => {
            CmdError::quoting("ERR syntax error in FILTER expression near: ", text, "")
        }
        Invalid::TooLong => CmdError::fixed("ERR the FILTER expression is too long"),
    })
}

impl<'a> Query<'a> {
    /// Parses the options of VSIM that follow the vector.
    fn parse(mut options: Options<'a>) -> Result<Self, CmdError> {
        let mut query = Self::default();
        let positive = |arg, error| number(arg, POSITIVE).ok_or(CmdError::fixed(error));

        while options.left() > 0 {
            if options.take("withscores") {
                query.with_scores = true;
            } else if options.take("withattribs") {
                query.with_attributes = true;
            } else if options.take("truth") {
                query.is_exact = true;
            } else if take_with_value(&mut options, "count") {
                query.count = Some(positive(options.next(), "ERR invalid COUNT")?);
            } else if take_with_value(&mut options, "epsilon") {
                let epsilon = options
                    .next()
                    .and_then(parse_score)
                    .filter(|epsilon| *epsilon > 0.0);
                query.epsilon = Some(epsilon.ok_or(CmdError::fixed("ERR invalid EPSILON"))?);
            } else if take_with_value(&mut options, "ef") {
                query.ef = Some(ef(options.next())?);
            } else if take_with_value(&mut options, "filter") {
                query.filter = Some(expression(options.value()?)?);
            } else if take_with_value(&mut options, "filter-ef") {
                query.effort = Some(positive(options.next(), "ERR invalid FILTER-EF")?);
            } else if !options.take("nothread") {
                return Err(CmdError::fixed("ERR syntax error in VSIM command"));
            }
        }
        Ok(query)
    }

    /// The results, the nearest first.
    fn search(
        &self,
        set: &VectorSet,
        vector: &[u8],
        budget: &Budget,
    ) -> Result<Vec<Near>, CmdError> {
        let count = self.count.unwrap_or(COUNT_DEFAULT);
        let mut matcher = self.filter.as_ref().map(|filter| filter.matcher(budget));
        let accepts = &mut |node| match &mut matcher {
            Some(matcher) => set
                .attributes(node)
                .is_some_and(|attributes| matcher.matches(attributes)),
            None => true,
        };

        let mut found = if self.is_exact {
            set.graph().search_exactly(vector, count, accepts)
        } else {
            // Approximate search in the graph. `effort` (FILTER-EF) bounds the search for elements
            // that pass the filter, and `ef` is the size of the candidate list.
            let usual = count.saturating_mul(EFFORT_PER_RESULT);
            let effort = self.effort.unwrap_or(usual);
            let filter = self.filter.is_some().then_some(Filter {
                accepts: &mut *accepts,
                effort,
            });
            let ef = self.ef.unwrap_or(EF_DEFAULT);
            set.graph().search(vector, count, ef, filter)
        };

        // A short reply says that there are no more matches, which the graph cannot tell.
        if found.len() < count.min(set.len()) && !self.is_exact && self.effort.is_none() {
            found = set.graph().search_exactly(vector, count, accepts);
        }

        if matcher.is_some_and(|matcher| matcher.is_exhausted()) {
            return Err(OverBudget::Steps.into());
        }
        if let Some(epsilon) = self.epsilon {
            // The cosine distance ranges from 0 to 2, and EPSILON from 0 to 1.
            found.retain(|near| f64::from(near.distance()) / 2.0 <= epsilon);
        }
        Ok(found)
    }

    /// With scores or attributes, the reply is a map in RESP3, and a flat array in RESP2.
    fn reply(&self, set: &VectorSet, found: &[Near], reply: &mut Reply<'_>) {
        let extras = usize::from(self.with_scores) + usize::from(self.with_attributes);
        let is_map = extras > 0 && reply.is_resp3();
        if is_map {
            reply.map(found.len())
        } else {
            reply.array(found.len() * (1 + extras))
        }

        for near in found {
            reply.bulk(set.name(near.node()));
            if is_map && extras > 1 {
                reply.array(extras);
            }
            if self.with_scores {
                reply.double(score(*near));
            }
            if self.with_attributes {
                reply.bulk_or_null(set.attributes(near.node()));
            }
        }
    }
}
