//! The options that FT.SEARCH and FT.AGGREGATE share: how the query is read and scored.

use super::check::Places;
use super::judge::Judge;
use super::plan::{Bounds, text_fields};
use super::scores::Scoring;
use super::search::Search;
use crate::catalog::{Limits, SharedIndex};
use crate::query::{self, Node, Proximity, Query, Reading, Test};
use crate::schema::{FieldKind, Schema};
use crate::text::Language;
use dovetail_base::double::parse_score;
use dovetail_base::number::{parse_i64, parse_u64};
use dovetail_config::Scorer;
use dovetail_context::options::is;
use dovetail_resp::Args;
use dovetail_seam::index::{Condition, Point, TextFields};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

const TANH_FACTOR_DEFAULT: u64 = 4;
const LATITUDE_MAX: f64 = 85.051_128_78;

/// The options of a request that concern its query.
#[derive(Debug, Default)]
pub(crate) struct Request<'a> {
    is_verbatim: bool,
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
    /// FILTER and GEOFILTER, with the names of their fields.
    filters: Vec<(&'a [u8], Condition)>,
}

/// Takes the word at `at`, which is a value of `option`.
pub(crate) fn word<'a>(args: &Args<'a>, at: &mut usize, option: &str) -> Result<&'a [u8], String> {
    *at += 1;
    args.try_get(*at - 1).ok_or_else(|| missing(option))
}

/// Takes a number, and then so many words.
pub(crate) fn counted<'a>(
    args: &Args<'a>,
    at: &mut usize,
    option: &str,
) -> Result<Vec<&'a [u8]>, String> {
    let count = parse_u64(word(args, at, option)?).ok_or_else(|| unfit(option))?;
    let count = usize::try_from(count)
        .ok()
        .filter(|it| *it <= args.len() - *at);
    let count = count.ok_or_else(|| missing(option))?;
    *at += count;
    Ok((*at - count..*at).map(|it| args.get(it)).collect())
}

fn missing(option: &str) -> String {
    format!("Bad arguments for {option}: Expected an argument, but none provided")
}

fn unfit(option: &str) -> String {
    format!("Bad arguments for {option}: Could not convert argument to expected type")
}

/// `before`, and then a word of the client.
fn naming(before: &str, word: &[u8]) -> String {
    format!("{before}{}", String::from_utf8_lossy(word))
}

impl<'a> Request<'a> {
    /// Takes the option at `at` with its values. Returns false, and takes nothing, if it is not one of these options.
    pub(crate) fn read_option(&mut self, args: &Args<'a>, at: &mut usize) -> Result<bool, String> {
        let option = args.try_get(*at).unwrap_or_default();
        let next = &mut (*at + 1);
        if is(option, "dialect") {
            let dialect = word(args, next, "").map_err(|_| "Need an argument for DIALECT")?;
            let [digit @ b'1'..=b'4'] = dialect else {
                return Err("DIALECT requires a non negative integer >=1 and <= 4".to_owned());
            };
            self.dialect = Some(digit - b'0');
        } else if is(option, "params") {
            self.set_parameters(&counted(args, next, "PARAMS")?)?;
        } else if is(option, "timeout") {
            let timeout = word(args, next, "").map_err(|_| "Need argument for TIMEOUT")?;
            parse_u64(timeout).ok_or("TIMEOUT requires a non negative integer")?;
        } else if is(option, "verbatim") {
            self.is_verbatim = true;
        } else if is(option, "nostopwords") {
            self.keeps_stop_words = true;
        } else if is(option, "inorder") {
            self.proximity.is_in_order = true;
        } else if is(option, "slop") {
            let slop = parse_i64(word(args, next, "SLOP")?).ok_or_else(|| unfit("SLOP"))?;
            self.proximity.slop = u32::try_from(slop).ok();
        } else if is(option, "infields") {
            self.fields = counted(args, next, "INFIELDS")?.into_iter().collect();
        } else if is(option, "inkeys") {
            self.keys = Some(counted(args, next, "INKEYS")?);
        } else if is(option, "language") {
            let language = Language::from_name(word(args, next, "LANGUAGE")?);
            self.language = Some(language.ok_or("No such language")?);
        } else if is(option, "expander") {
            let name = word(args, next, "EXPANDER")?;
            if !is(name, "default") {
                return Err(naming("No such expander ", name));
            }
        } else if is(option, "scorer") {
            let name = word(args, next, "SCORER")?;
            self.scorer = Some(Scorer::named(name).ok_or_else(|| naming("No such scorer ", name))?);
        } else if is(option, "bm25std_tanh_factor") {
            let factor = parse_u64(word(args, next, "BM25STD_TANH_FACTOR")?);
            let factor = factor.filter(|it| (1..=10_000).contains(it));
            self.tanh_factor =
                Some(factor.ok_or("BM25STD_TANH_FACTOR must be between 1 and 10000 inclusive")?);
        } else if is(option, "payload") {
            self.payload = word(args, next, "PAYLOAD")?;
        } else {
            return Ok(false);
        }
        *at = *next;
        Ok(true)
    }

    fn set_parameters(&mut self, words: &[&'a [u8]]) -> Result<(), String> {
        if !self.parameters.is_empty() {
            return Err(
                "Multiple PARAMS are not allowed. Parameters can be defined only once".to_owned(),
            );
        }
        if words.is_empty() || !words.len().is_multiple_of(2) {
            return Err("Parameters must be specified in PARAM VALUE pairs".to_owned());
        }
        self.parameters = words.chunks_exact(2).map(|it| (it[0], it[1])).collect();
        self.parameters.sort_unstable_by_key(|it| it.0);
        match self.parameters.windows(2).find(|it| it[0].0 == it[1].0) {
            Some(twice) => Err(naming("Duplicate parameter `", twice[0].0) + "`"),
            None => Ok(()),
        }
    }

    /// Like [`Self::read_option`], for FILTER and GEOFILTER of FT.SEARCH.
    pub(crate) fn read_filter(&mut self, args: &Args<'a>, at: &mut usize) -> Result<bool, String> {
        let (option, left) = (args.get(*at), args.len() - *at - 1);
        let value = |n| args.get(*at + n);
        let (condition, values) = if is(option, "filter") {
            if left < 3 {
                return Err("FILTER requires 3 arguments".to_owned());
            }
            (
                Condition::Range(bound(value(2), "lower")?, bound(value(3), "upper")?),
                3,
            )
        } else if is(option, "geofilter") {
            if left < 5 {
                return Err("GEOFILTER requires 5 arguments".to_owned());
            }
            (circle([2, 3, 4, 5].map(value))?, 5)
        } else {
            return Ok(false);
        };
        self.filters.push((value(1), condition));
        *at += 1 + values;
        Ok(true)
    }

    /// The dialect of the query and of the reply.
    pub(crate) fn dialect(&self, limits: &Limits) -> u8 {
        self.dialect.unwrap_or(limits.default_dialect)
    }

    /// The language of the query.
    pub(crate) fn language(&self, schema: &Schema) -> Language {
        self.language.unwrap_or(schema.language)
    }

    /// Parses the query, and joins it with the filters.
    pub(crate) fn query(
        &self,
        schema: &Schema,
        text: &[u8],
        limits: &Limits,
    ) -> Result<Query, String> {
        let reading = Reading {
            schema,
            dialect: self.dialect(limits),
            parameters: &self.parameters,
            language: self.language(schema),
            is_verbatim: self.is_verbatim,
            keeps_stop_words: self.keeps_stop_words,
            fields: match self.fields.is_empty() {
                true => TextFields::MAX,
                false => text_fields(schema, |name| self.fields.contains(name)),
            },
            proximity: self.proximity,
        };
        let Query { mut root, knn } = query::parse(text, &reading)?;
        if !self.filters.is_empty() {
            let filters = self
                .filters
                .iter()
                .map(|(name, condition)| filter(schema, name, condition));
            let all = filters.chain([root]).collect();
            root = Node {
                test: Test::And {
                    all,
                    proximity: Proximity::default(),
                },
                weight: 1.0,
            };
        }
        Ok(Query { root, knn })
    }

    /// Prepares the search for the query `text`.
    pub(crate) fn start(
        &self,
        shared: &SharedIndex,
        text: &[u8],
        limits: &Limits,
        needs_scores: bool,
    ) -> Result<Search, String> {
        let index = shared.borrow();
        index.note_dialect(self.dialect(limits));
        let query = self.query(index.schema(), text, limits)?;
        let scoring = Scoring {
            scorer: self.scorer.unwrap_or(limits.default_scorer),
            documents: index.counted_docs(),
            mean_length: index.mean_length(),
            payload: self.payload.to_vec(),
            tanh_factor: self.tanh_factor.unwrap_or(TANH_FACTOR_DEFAULT) as f64,
        };
        let judge = Judge {
            needs_scores: needs_scores && !scoring.is_void(),
            scoring,
            keys: self
                .keys
                .as_ref()
                .map(|keys| keys.iter().map(|it| it.to_vec()).collect()),
            places: Places::default(),
        };
        let bounds = Bounds {
            min_prefix: limits.min_prefix,
            max_expansions: limits.max_expansions,
        };
        Ok(Search::new(Rc::clone(shared), query, bounds, judge))
    }
}

/// The lower or upper bound of FILTER.
fn bound(word: &[u8], which: &str) -> Result<Bound<f64>, String> {
    let bound = match word {
        [b'(', number @ ..] => parse_score(number).map(Bound::Excluded),
        number => parse_score(number).map(Bound::Included),
    };
    bound.ok_or_else(|| naming(&format!("Bad {which} range: "), word))
}

/// The circle of GEOFILTER.
fn circle([x, y, radius, unit]: [&[u8]; 4]) -> Result<Condition, String> {
    let number = |word, name| parse_score(word).ok_or_else(|| unfit(name));
    let (x, y, radius) = (
        number(x, "<lon>")?,
        number(y, "<lat>")?,
        number(radius, "<radius>")?,
    );
    let units = [("m", 1.0), ("km", 1000.0), ("mi", 1609.34), ("ft", 0.3048)];
    let known = units.iter().find(|it| is(unit, it.0));
    let (_, metres) = known.ok_or_else(|| naming("Unknown distance unit ", unit))?;
    if x.abs() > 180.0 || y.abs() > LATITUDE_MAX {
        return Err("Invalid GeoFilter lat/lon".to_owned());
    }
    if radius <= 0.0 {
        return Err("Invalid GeoFilter radius".to_owned());
    }
    Ok(Condition::Circle(Point { x, y }, radius * metres))
}

/// The node for FILTER or GEOFILTER. It matches nothing if the schema has no such field of this type.
fn filter(schema: &Schema, name: &[u8], condition: &Condition) -> Node {
    let field = schema.field(name).filter(|(_, it)| {
        matches!(
            (&it.kind, condition),
            (FieldKind::Numeric, Condition::Range(..)) | (FieldKind::Geo, Condition::Circle(..))
        ) && it.is_indexed
    });
    let test = field.map_or(Test::Nothing, |(field, _)| Test::Field {
        field,
        condition: condition.clone(),
        distance_as: None,
    });
    Node { test, weight: 1.0 }
}
