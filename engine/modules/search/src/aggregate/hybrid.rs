//! FT.HYBRID as an aggregation: reads its clauses SEARCH, VSIM and COMBINE, and prepares its searches and its stages.

use super::fusion::{COMBINED, Fusion, Method, SCORE, TEXT, VECTOR};
use super::plan::Plan;
use super::request::{PipelineStep, RowSource};
use super::stage::Stage;
use crate::arguments::{ABSENT, MALFORMED, OUT_OF_BOUNDS, bad, counted, unknown, whole_number};
use crate::catalog::SharedIndex;
use crate::expression::{Expression, HIDDEN};
use crate::matching::{self, Search};
use crate::query::{Node, Reach, Similarity, Test};
use crate::schema::Schema;
use crate::text::utf8_lossy;
use dovetail_base::number::{parse_double, parse_u64};
use dovetail_command::Ctx;
use dovetail_command::budget::Budget;
use dovetail_command::options::{Options, is};

const K_DEFAULT: usize = 10;
const WINDOW_DEFAULT: usize = 20;
const CONSTANT_DEFAULT: f64 = 60.0;
const WEIGHTS_DEFAULT: [f64; 2] = [0.3, 0.7];
/// The most arguments that a clause may count.
const CLAUSE_MAX: usize = 32;

const YIELD: &str = "YIELD_SCORE_AS";
const KEY_NAME: &[u8] = b"__key";
const SCORE_NAME: &[u8] = b"__score";
/// The column after the scores.
const KEY: usize = SCORE + 1;

/// The options of FT.HYBRID, besides its text query and its steps.
pub(super) struct Hybrid<'a> {
    similarity: Similarity<'a>,
    /// The query that limits the vector search.
    filter: Option<&'a [u8]>,
    /// `SHARD_K_RATIO`: the share of K that each shard looks for.
    shard_ratio: f64,
    method: Method,
    window: usize,
    /// The names of the columns [`TEXT`], [`VECTOR`] and [`COMBINED`].
    names: [Option<&'a [u8]>; 3],
    /// `NOSORT`.
    pub(super) is_unsorted: bool,
}

/// The options of a clause such as `KNN count name value ...`.
struct Clause<'a> {
    title: &'static str,
    pairs: Vec<(&'a [u8], &'a [u8])>,
}

impl<'a> Clause<'a> {
    /// Reads the count and the options. Without a count, there are none.
    fn read(title: &'static str, options: &mut Options<'a>) -> Result<Self, String> {
        let mut args = Vec::new();
        if options.peek().and_then(parse_double).is_some() {
            args = counted(options, CLAUSE_MAX).map_err(|problem| bad(title, problem))?;
        }
        if !args.len().is_multiple_of(2) {
            return Err(bad(title, "Expected pairs of a name and a value"));
        }
        let pairs = args
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| (pair[0], pair[1]))
            .collect();
        Ok(Self { title, pairs })
    }

    /// Removes `option`, and returns its value.
    fn take(&mut self, option: &str) -> Option<&'a [u8]> {
        let position = self.pairs.iter().position(|(name, _)| is(name, option))?;
        Some(self.pairs.remove(position).1)
    }

    /// Takes a positive integer.
    fn positive(&mut self, option: &str) -> Result<Option<usize>, String> {
        let read =
            |arg| whole_number(Some(arg), 1..=usize::MAX).map_err(|problem| bad(option, problem));
        self.take(option).map(read).transpose()
    }

    /// Takes a finite number for which `fits` is true.
    fn number(&mut self, option: &str, fits: fn(f64) -> bool) -> Result<Option<f64>, String> {
        let read = |arg| match parse_double(arg) {
            Some(number) if number.is_finite() && fits(number) => Ok(number),
            Some(_) => Err(bad(option, OUT_OF_BOUNDS)),
            None => Err(bad(option, MALFORMED)),
        };
        self.take(option).map(read).transpose()
    }

    fn missing(&self, option: &str) -> String {
        bad(self.title, &format!("{option} is required"))
    }
}

/// Reads the value of `option`.
fn value<'a>(options: &mut Options<'a>, option: &str) -> Result<&'a [u8], String> {
    options.next().ok_or_else(|| bad(option, ABSENT))
}

impl<'a> Hybrid<'a> {
    /// Reads from the options of SEARCH to the end of COMBINE. Errors count positions from the
    /// argument at `from`.
    pub(super) fn read(
        options: &mut Options<'a>,
        from: usize,
        matching: &mut matching::Request<'a>,
    ) -> Result<Self, String> {
        let mut names = [None; 3];
        while !options.take("VSIM") {
            let arg = options.peek().ok_or("VSIM is required")?;
            if options.take(YIELD) {
                names[TEXT] = Some(value(options, YIELD)?);
            } else if !matching.read_option(options)? {
                return Err(unknown(arg, options.position() - from, "SEARCH"));
            }
        }

        let field = value(options, "VSIM")?.strip_prefix(b"@");
        let mut hybrid = Self {
            similarity: Similarity {
                field: field.ok_or("Missing @ prefix for vector field name")?,
                vector: value(options, "VSIM")?,
                reach: Reach::Nearest(K_DEFAULT),
                options: Vec::new(),
            },
            filter: None,
            shard_ratio: 1.0,
            method: Method::Reciprocal {
                constant: CONSTANT_DEFAULT,
            },
            window: WINDOW_DEFAULT,
            names,
            is_unsorted: false,
        };

        hybrid.read_reach(options)?;
        // `YIELD_SCORE_AS` for the vector score may come before or after the FILTER.
        hybrid.read_name(VECTOR, options)?;
        if options.take("FILTER") {
            hybrid.read_filter(options)?;
            hybrid.read_name(VECTOR, options)?;
        }

        if options.take("COMBINE") {
            hybrid.read_method(options)?;
            hybrid.read_name(COMBINED, options)?;
        }
        Ok(hybrid)
    }

    /// Reads `YIELD_SCORE_AS`, if it comes next and the column has no name yet.
    fn read_name(&mut self, column: usize, options: &mut Options<'a>) -> Result<(), String> {
        if self.names[column].is_none() && options.take(YIELD) {
            self.names[column] = Some(value(options, YIELD)?);
        }
        Ok(())
    }

    /// Reads KNN or RANGE, if one comes next.
    fn read_reach(&mut self, options: &mut Options<'a>) -> Result<(), String> {
        let Some(title) = ["KNN", "RANGE"]
            .into_iter()
            .find(|title| options.take(title))
        else {
            return Ok(());
        };
        let mut clause = Clause::read(title, options)?;
        self.similarity.reach = if title == "KNN" {
            let ratio = clause.number("SHARD_K_RATIO", |ratio| ratio > 0.0 && ratio <= 1.0)?;
            self.shard_ratio = ratio.unwrap_or(1.0);
            Reach::Nearest(clause.positive("K")?.unwrap_or(K_DEFAULT))
        } else {
            let radius = clause.number("RADIUS", |radius| radius >= 0.0)?;
            Reach::Within(radius.ok_or_else(|| clause.missing("RADIUS"))?)
        };
        self.names[VECTOR] = clause.take(YIELD);
        self.similarity.options = clause.pairs;
        Ok(())
    }

    /// Reads what follows the FILTER of VSIM. Redis 8.4 has no count there, and later versions have one.
    fn read_filter(&mut self, options: &mut Options<'a>) -> Result<(), String> {
        let count = options.peek().and_then(parse_u64);
        if count.is_some() {
            options.skip(1);
        }
        let start = options.position();
        self.filter = Some(value(options, "FILTER")?);

        loop {
            if options.take("POLICY") {
                let policy = value(options, "POLICY")?;
                let policy: &[u8] = if is(policy, "ADHOC") {
                    b"adhoc_bf"
                } else {
                    policy
                };
                self.similarity.options.push((b"hybrid_policy", policy));
            } else if options.take("BATCH_SIZE") {
                let size = value(options, "BATCH_SIZE")?;
                self.similarity.options.push((b"batch_size", size));
            } else {
                break;
            }
        }

        if count.is_some_and(|count| count != (options.position() - start) as u64) {
            return Err(bad("FILTER", "The count does not match its arguments"));
        }
        Ok(())
    }

    /// Reads what follows COMBINE.
    fn read_method(&mut self, options: &mut Options<'a>) -> Result<(), String> {
        let title = ["RRF", "LINEAR"]
            .into_iter()
            .find(|title| options.take(title));
        let title = title.ok_or_else(|| bad("COMBINE", "Expected RRF or LINEAR"))?;
        let mut clause = Clause::read(title, options)?;

        self.method = if title == "RRF" {
            let constant = clause.number("CONSTANT", |constant| constant >= 0.0)?;
            Method::Reciprocal {
                constant: constant.unwrap_or(CONSTANT_DEFAULT),
            }
        } else {
            let alpha = clause.number("ALPHA", |_| true)?;
            let beta = clause.number("BETA", |_| true)?;
            Method::Linear(match (alpha, beta) {
                (Some(alpha), Some(beta)) => [alpha, beta],
                (Some(_), None) => return Err(clause.missing("BETA")),
                (None, Some(_)) => return Err(clause.missing("ALPHA")),
                (None, None) => WEIGHTS_DEFAULT,
            })
        };

        self.window = clause.positive("WINDOW")?.unwrap_or(WINDOW_DEFAULT);
        self.names[COMBINED] = clause.take(YIELD);
        if let Some((name, _)) = clause.pairs.first() {
            let problem = format!("Unknown or repeated option `{}`", utf8_lossy(name));
            return Err(bad(title, &problem));
        }
        Ok(())
    }

    /// Prepares the search for `text` and the vector search, and returns them in this order. Both
    /// use one view of the index. `shards` is the number of nodes that share the vector search.
    pub(super) fn searches(
        &self,
        ctx: &Ctx<'_>,
        shared: &SharedIndex,
        text: &[u8],
        options: &matching::Request<'_>,
        shards: usize,
        budget: Budget,
    ) -> Result<[Search; 2], String> {
        let index = shared.borrow();
        let parse = |text, clause| {
            let query = options.query(&index, text, &ctx.config.search, &budget)?;
            let root = query.without_vectors();
            root.ok_or_else(|| format!("Vector expressions are not allowed in FT.HYBRID {clause}"))
        };

        let mut text = parse(text, "SEARCH")?;
        text.unscore_tags();

        let filter = self
            .filter
            .map(|filter| parse(filter, "FILTER"))
            .transpose()?;
        let filter = filter.unwrap_or_else(|| Node::from(Test::All));
        let mut similar = (self.similarity).query(index.schema(), options.parameters(), filter)?;
        if let Some(knn) = &mut similar.knn {
            // `SHARD_K_RATIO` lowers K, but all shards together must still find enough hits.
            let wanted = knn.count.min(self.window);
            knn.count = share(wanted, self.shard_ratio).max(wanted.div_ceil(shards));
        }
        drop(index);

        let mut text = options.search(ctx, shared, text.into(), matching::Scores::Needed, budget);
        // The vector search ranks by distance.
        let mut similar = options.search(
            ctx,
            shared,
            similar,
            matching::Scores::Unneeded,
            ctx.pooled_budget(),
        );
        similar.share_view(&mut text);
        Ok([text, similar])
    }

    /// The names of the columns that the fusion fills. Fails if a `YIELD_SCORE_AS` name is taken.
    pub(super) fn columns(&self, schema: &Schema) -> Result<Vec<Vec<u8>>, String> {
        let mut columns: Vec<Vec<u8>> = Vec::new();
        for name in self.names {
            let Some(name) = name else {
                columns.push(HIDDEN.to_vec());
                continue;
            };
            let refuse = |problem: &str| Err(format!("Property `{}` {problem}", utf8_lossy(name)));
            if schema.field(name).is_some() {
                return refuse("already exists in schema");
            }
            if name == KEY_NAME || name == SCORE_NAME {
                return refuse("is reserved");
            }
            if columns.iter().any(|column| column == name) {
                return refuse("specified more than once");
            }
            columns.push(name.to_vec());
        }

        columns.push(SCORE_NAME.to_vec());
        Ok(columns)
    }

    /// The stage that joins the searches that `row_source` runs.
    fn fusion(&self, row_source: RowSource, schema: &Schema) -> Result<Fusion, String> {
        let vectors = match self.similarity.reach {
            Reach::Nearest(count) => count.min(self.window),
            Reach::Within(_) => self.window,
        };
        let method = match row_source {
            RowSource::Text | RowSource::Vectors => Method::Linear([1.0; 2]),
            _ => self.method,
        };
        let metric = self.similarity.metric(schema)?;
        let sizes = [self.window, vectors];
        Ok(Fusion::new(method, metric, sizes, !self.is_unsorted))
    }

    /// Whether the fusion fills the column `name`.
    fn is_score(&self, name: &[u8]) -> bool {
        name == SCORE_NAME || self.names.contains(&Some(name))
    }

    /// Refuses to load anything else under the name of the key or of a score: LOAD skips a column that has a value.
    fn refuse_reserved_names(&self, paths: &[(&[u8], &[u8])]) -> Result<(), String> {
        let mut renamed = paths.iter().filter(|(path, name)| path != name);
        match renamed.find(|(_, name)| *name == KEY_NAME || self.is_score(name)) {
            Some((_, name)) => Err(format!("Property `{}` is reserved", utf8_lossy(name))),
            None => Ok(()),
        }
    }

    /// Adds the fusion and the `steps` to a plan that has the [columns](Self::columns). Steps can always read the key
    /// and the score. A reply shows them if there is no LOAD, or if a LOAD or APPLY names them.
    pub(super) fn plan(
        &self,
        plan: &mut Plan<'_>,
        row_source: RowSource,
        steps: Vec<PipelineStep<'_>>,
        budget: &Budget,
    ) -> Result<(), String> {
        plan.stages
            .push(Stage::Fuse(self.fusion(row_source, plan.schema)?));
        plan.add(PipelineStep::Load(vec![(KEY_NAME, KEY_NAME)]), budget)?;

        let is_load =
            |step: &PipelineStep<'_>| matches!(step, PipelineStep::Load(_) | PipelineStep::LoadAll);
        let mut shows_key = !steps.iter().any(is_load);
        let mut shows_score = shows_key && self.names[COMBINED].is_none();

        for mut step in steps {
            if let PipelineStep::Apply(_, name) = step {
                shows_key |= name == KEY_NAME;
                shows_score |= name == SCORE_NAME;
            } else if let PipelineStep::Load(paths) = &mut step {
                shows_key |= paths.iter().any(|(_, name)| *name == KEY_NAME);
                shows_score |= paths.iter().any(|(_, name)| *name == SCORE_NAME);
                self.refuse_reserved_names(paths)?;
                // A score is not in the document, so loading it means copying its column.
                for (score, name) in paths.extract_if(.., |(path, _)| self.is_score(path)) {
                    plan.add(
                        PipelineStep::Apply(Expression::of_property(score), name),
                        budget,
                    )?;
                }
            }
            plan.add(step, budget)?;
        }

        for (column, is_shown) in [(SCORE, shows_score), (KEY, shows_key)] {
            if !is_shown && !plan.is_grouped {
                plan.names[column] = HIDDEN.to_vec();
            }
        }
        Ok(())
    }
}

/// `ratio` of `count`, rounded up.
#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the ratio is between 0 and 1"
)]
fn share(count: usize, ratio: f64) -> usize {
    (count as f64 * ratio).ceil() as usize
}
