//! The options that FT.SEARCH and FT.AGGREGATE share: how the query is read and scored.

use super::check::Positions;
use super::distances::Distances;
use super::plan::{Bounds, Part};
use super::scorer::DocumentScorer;
use super::scores::Scoring;
use super::search::Search;
use crate::arguments::{ABSENT, MALFORMED, bad};
use crate::budget::refusal;
use crate::catalog::{Index, SharedIndex};
use crate::query::{self, Expander, Node, Proximity, Query, Reading, Test, metres_in};
use crate::schema::{FieldKind, KeyType, Schema};
use crate::text::{Language, utf8_lossy};
use dovetail_base::double::parse_score;
use dovetail_base::number::{parse_i64, parse_u64};
use dovetail_command::Ctx;
use dovetail_command::budget::Budget;
use dovetail_command::options::{Options, is};
use dovetail_config::{Scorer, Search as Directives};
use dovetail_indexes::geo;
use dovetail_resp::Protocol;
use dovetail_seam::index::{Condition, Point, TextFields};
use std::collections::BTreeSet;
use std::num::NonZeroU64;
use std::ops::Bound;
use std::rc::Rc;

pub(crate) const BAD_DIALECT: &str = "DIALECT requires a non negative integer >=1 and <= 4";
const TANH_FACTOR_DEFAULT: u64 = 4;

/// Whether a search must compute the scores of its hits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scores {
    Needed,
    Unneeded,
}

/// The options of a request that concern its query.
#[derive(Debug, Default)]
pub(crate) struct Request<'a> {
    /// TIMEOUT: how long the request may wait for its index, and how long it may then run.
    pub(crate) timeout_ms: Option<u64>,
    /// `FORMAT EXPAND`: the reply has JSON values and numbers with the types of RESP3.
    pub(crate) is_expanded: bool,
    is_verbatim: bool,
    expander: Expander,
    keeps_stop_words: bool,
    /// INFIELDS; empty for all.
    fields: BTreeSet<&'a [u8]>,
    keys: Option<Vec<&'a [u8]>>,
    proximity: Proximity,
    language: Option<Language>,
    scorer: Option<Scorer>,
    tanh_factor: Option<u64>,
    payload: &'a [u8],
    parameters: Vec<(&'a [u8], &'a [u8])>,
    dialect: Option<u8>,
    /// A request without DIALECT has at least this one.
    pub(crate) least_dialect: u8,
    /// FILTER and GEOFILTER, with the names of their fields.
    filters: Vec<(&'a [u8], Condition)>,
}

/// The dialect of a request that has no DIALECT.
pub(crate) fn default_dialect(config: &Directives) -> u8 {
    config.default_dialect.try_into().unwrap_or(1)
}

/// Reads the value of `option`.
fn value<'a>(options: &mut Options<'a>, option: &str) -> Result<&'a [u8], String> {
    options.next().ok_or_else(|| bad(option, ABSENT))
}

/// Reads a count, and then that many arguments. Unlike `arguments::counted`, it takes a negative count for malformed.
pub(crate) fn read_list<'a>(
    options: &mut Options<'a>,
    option: &str,
) -> Result<Vec<&'a [u8]>, String> {
    let count = parse_u64(value(options, option)?).ok_or_else(|| bad(option, MALFORMED))?;
    (0..count).map(|_| value(options, option)).collect()
}

impl<'a> Request<'a> {
    /// PARAMS: names and values.
    pub(crate) fn parameters(&self) -> &[(&'a [u8], &'a [u8])] {
        &self.parameters
    }

    /// Reads the next option with its values. Returns false, and reads nothing, if it is not one of the shared options.
    pub(crate) fn read_option(&mut self, options: &mut Options<'a>) -> Result<bool, String> {
        if options.take("dialect") {
            let [digit @ b'1'..=b'4'] = options.next().ok_or("Need an argument for DIALECT")?
            else {
                return Err(BAD_DIALECT.to_owned());
            };
            self.dialect = Some(digit - b'0');
        } else if options.take("params") {
            self.set_parameters(&read_list(options, "PARAMS")?)?;
        } else if options.take("timeout") {
            let timeout = options.next().ok_or("Need argument for TIMEOUT")?;
            let timeout = parse_u64(timeout).ok_or("TIMEOUT requires a non negative integer")?;
            self.timeout_ms = Some(timeout);
        } else if options.take("format") {
            self.is_expanded = read_format(options)?;
        } else if options.take("verbatim") {
            self.is_verbatim = true;
        } else if options.take("nostopwords") {
            self.keeps_stop_words = true;
        } else if options.take("inorder") {
            self.proximity.is_in_order = true;
        } else if options.take("slop") {
            let slop = parse_i64(value(options, "SLOP")?).ok_or_else(|| bad("SLOP", MALFORMED))?;
            self.proximity.slop = u32::try_from(slop).ok();
        } else if options.take("infields") {
            self.fields.clear();
            self.fields.extend(read_list(options, "INFIELDS")?);
        } else if options.take("inkeys") {
            self.keys = Some(read_list(options, "INKEYS")?);
        } else if options.take("language") {
            let language = Language::from_name(value(options, "LANGUAGE")?);
            let language = language.ok_or("No such language")?;
            language.check_feature()?;
            self.language = Some(language);
        } else if options.take("expander") {
            let name = value(options, "EXPANDER")?;
            let unknown = || format!("No such expander {}", utf8_lossy(name));
            self.expander = Expander::named(name).ok_or_else(unknown)?;
        } else if options.take("scorer") {
            let name = value(options, "SCORER")?;
            let unknown = || format!("No such scorer {}", utf8_lossy(name));
            self.scorer = Some(Scorer::named(name).ok_or_else(unknown)?);
        } else if options.take("bm25std_tanh_factor") {
            let factor = parse_u64(value(options, "BM25STD_TANH_FACTOR")?);
            let factor = factor.filter(|factor| (1..=10_000).contains(factor));
            self.tanh_factor =
                Some(factor.ok_or("BM25STD_TANH_FACTOR must be between 1 and 10000 inclusive")?);
        } else if options.take("payload") {
            self.payload = value(options, "PAYLOAD")?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Stores the pairs of PARAMS, sorted by name for binary search.
    fn set_parameters(&mut self, args: &[&'a [u8]]) -> Result<(), String> {
        if !self.parameters.is_empty() {
            return Err(
                "Multiple PARAMS are not allowed. Parameters can be defined only once".to_owned(),
            );
        }
        if args.is_empty() || !args.len().is_multiple_of(2) {
            return Err("Parameters must be specified in PARAM VALUE pairs".to_owned());
        }

        self.parameters = args
            .as_chunks::<2>()
            .0
            .iter()
            .map(|pair| (pair[0], pair[1]))
            .collect();
        self.parameters.sort_by_key(|(name, _)| *name);
        match self
            .parameters
            .windows(2)
            .find(|pair| pair[0].0 == pair[1].0)
        {
            Some(twice) => Err(format!("Duplicate parameter `{}`", utf8_lossy(twice[0].0))),
            None => Ok(()),
        }
    }

    /// Like [`Self::read_option`], for FILTER and GEOFILTER of FT.SEARCH.
    pub(crate) fn read_filter(&mut self, options: &mut Options<'a>) -> Result<bool, String> {
        if options.take("filter") {
            let [field, low, high] = exactly(options, "FILTER")?;
            let range = Condition::Range(bound(low, "lower")?, bound(high, "upper")?);
            self.filters.push((field, range));
        } else if options.take("geofilter") {
            let [field, rest @ ..] = exactly::<5>(options, "GEOFILTER")?;
            self.filters.push((field, circle(rest)?));
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Call it after the last option. Clients of Valkey send a `query` for vectors without DIALECT.
    pub(crate) fn allow_vectors_in(&mut self, query: &[u8]) {
        if self.dialect.is_none() && !self.parameters.is_empty() && query::has_vectors(query) {
            self.least_dialect = 2;
        }
    }

    /// The dialect of the query and of the reply.
    pub(crate) fn dialect(&self, config: &Directives) -> u8 {
        let least = if self.is_expanded {
            3
        } else {
            self.least_dialect
        };
        self.dialect
            .unwrap_or_else(|| default_dialect(config).max(least))
    }

    /// Checks that a client with this `protocol` can get the format that it asks for.
    pub(crate) fn check_format(&self, schema: &Schema, protocol: Protocol) -> Result<(), String> {
        let problem = match self.dialect {
            _ if !self.is_expanded => return Ok(()),
            _ if protocol != Protocol::Resp3 => "is only supported with RESP3",
            _ if schema.key_type != KeyType::Json => "is only supported with JSON",
            Some(..3) => "requires dialect 3 or greater",
            _ => return Ok(()),
        };
        Err(format!("EXPAND format {problem}"))
    }

    /// Parses the query, and joins it with the filters.
    pub(crate) fn query(
        &self,
        index: &Index,
        text: &[u8],
        config: &Directives,
        budget: &Budget,
    ) -> Result<Query, String> {
        let schema = index.schema();
        let reading = Reading {
            schema,
            dialect: self.dialect(config),
            parameters: &self.parameters,
            language: self.language.unwrap_or(schema.language),
            has_unsplit_texts: index.has_unsplit_texts(),
            is_verbatim: self.is_verbatim,
            expander: self.expander,
            keeps_stop_words: self.keeps_stop_words,
            fields: if self.fields.is_empty() {
                TextFields::MAX
            } else {
                schema.text_bits(|field| self.fields.contains(&field.name[..]))
            },
            proximity: self.proximity,
        };

        let Query { mut root, knn } = query::parse(text, &reading, budget)?;
        let filter_bytes = self.filters.len() * (size_of::<Node>() + size_of::<Part>());
        budget.reserve(filter_bytes as u64).map_err(refusal)?;
        if !self.filters.is_empty() {
            let filters = self
                .filters
                .iter()
                .map(|(name, condition)| filter(schema, name, condition));
            root = Test::And(filters.chain([root]).collect(), Proximity::default()).into();
        }
        Ok(Query { root, knn })
    }

    /// Prepares the search for the query `text`. It takes the memory of its tree and its sets from `budget`.
    pub(crate) fn start(
        &self,
        ctx: &Ctx<'_>,
        shared: &SharedIndex,
        text: &[u8],
        scores: Scores,
        budget: Budget,
    ) -> Result<Search, String> {
        let query = self.query(&shared.borrow(), text, &ctx.config.search, &budget)?;
        Ok(self.search(ctx, shared, query, scores, budget))
    }

    /// Like [`Self::start`], for a query that is parsed.
    pub(crate) fn search(
        &self,
        ctx: &Ctx<'_>,
        shared: &SharedIndex,
        query: Query,
        scores: Scores,
        budget: Budget,
    ) -> Search {
        let config = &ctx.config.search;
        let index = shared.borrow();
        index.note_dialect(self.dialect(config));

        let scoring = Scoring {
            scorer: self.scorer.unwrap_or(config.default_scorer),
            documents: index.counted_docs(),
            mean_length: index.mean_length(),
            payload: self.payload.to_vec(),
            tanh_factor: self.tanh_factor.unwrap_or(TANH_FACTOR_DEFAULT) as f64,
        };
        let docs = |keys: &[&[u8]]| keys.iter().filter_map(|key| index.doc_of(key)).collect();
        let scorer = DocumentScorer {
            needs_scores: scores == Scores::Needed && !scoring.is_void(),
            scoring,
            keys: self.keys.as_deref().map(docs),
            scratch: Positions::new(ctx.limits().steps),
            distances: Distances::default(),
        };
        let bounds = Bounds {
            min_prefix: config.min_prefix,
            max_expansions: NonZeroU64::new(config.max_prefix_expansions),
        };
        Search::new(Rc::clone(shared), query, bounds, scorer, budget)
    }
}

/// Reads the value of `FORMAT`, and returns whether it is `EXPAND`.
fn read_format(options: &mut Options<'_>) -> Result<bool, String> {
    match options.next().ok_or("Need an argument for FORMAT")? {
        format if is(format, "STRING") || is(format, "EXPAND") => Ok(is(format, "EXPAND")),
        format => Err(format!("FORMAT {} is not supported", utf8_lossy(format))),
    }
}

/// Reads the `N` values of `option`.
fn exactly<'a, const N: usize>(
    options: &mut Options<'a>,
    option: &str,
) -> Result<[&'a [u8]; N], String> {
    if options.left() < N {
        return Err(format!("{option} requires {N} arguments"));
    }
    Ok(std::array::from_fn(|_| options.next().unwrap_or_default()))
}

/// The lower or upper bound of FILTER.
fn bound(arg: &[u8], which: &str) -> Result<Bound<f64>, String> {
    let bound = match arg {
        [b'(', number @ ..] => parse_score(number).map(Bound::Excluded),
        number => parse_score(number).map(Bound::Included),
    };
    bound.ok_or_else(|| format!("Bad {which} range: {}", utf8_lossy(arg)))
}

/// The circle of GEOFILTER.
fn circle([x, y, radius, unit]: [&[u8]; 4]) -> Result<Condition, String> {
    let number = |arg, name| parse_score(arg).ok_or_else(|| bad(name, MALFORMED));
    let x = number(x, "<lon>")?;
    let y = number(y, "<lat>")?;
    let radius = number(radius, "<radius>")?;
    let metres =
        metres_in(unit).ok_or_else(|| format!("Unknown distance unit {}", utf8_lossy(unit)))?;
    if !geo::is_on_map(Point { x, y }) {
        return Err("Invalid GeoFilter lat/lon".to_owned());
    }
    if radius <= 0.0 {
        return Err("Invalid GeoFilter radius".to_owned());
    }
    Ok(Condition::Circle(Point { x, y }, radius * metres))
}

/// The node for FILTER or GEOFILTER. It matches nothing if the schema has no such field of this type.
fn filter(schema: &Schema, name: &[u8], condition: &Condition) -> Node {
    let field = schema.field(name).filter(|(_, field)| {
        matches!(
            (&field.kind, condition),
            (FieldKind::Numeric, Condition::Range(..)) | (FieldKind::Geo, Condition::Circle(..))
        ) && field.is_indexed
    });
    Test::of_field(field, condition.clone()).into()
}
