//! The parts of a query that ask for vectors: `KNN` and `VECTOR_RANGE`, and `VSIM` of FT.HYBRID.

use super::attributes::Attribute;
use super::lexer::{Kind, Token};
use super::parser::Parser;
use super::ranges::{NUMBERS, invalid_number};
use super::terms::TERMS;
use super::{Knn, Node, Proximity, Query, Test};
use crate::expression::number_text;
use crate::schema::vector::{FLAT, HNSW, VAMANA};
use crate::schema::{Field, FieldKind, Schema};
use crate::text::utf8_lossy;
use dovetail_base::number::parse_double;
use dovetail_command::options::is;
use dovetail_seam::index::{Condition, Metric};

/// The attribute that names the distance.
const YIELD: &str = "yield_distance_as";
/// The names of [`Options`], as attributes.
const OPTIONS: [&str; 7] = [
    "ef_runtime",
    "epsilon",
    "batch_size",
    "hybrid_policy",
    "search_window_size",
    "search_buffer_capacity",
    "use_search_history",
];
/// With this effort, an index compares all allowed vectors.
const EXACT_EFFORT: usize = u32::MAX as usize;

/// The kinds of searches for vectors. Each allows other options.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Search {
    Nearest,
    /// The nearest that pass a filter.
    Hybrid,
    Range,
}

/// How a search for vectors runs. `BATCH_SIZE` and `HYBRID_POLICY` are only checked: indexes filter while they search.
/// So is `USE_SEARCH_HISTORY`: a walk always remembers where it was.
#[derive(Clone, Copy, Debug, Default)]
struct Options {
    /// Also `SEARCH_WINDOW_SIZE`.
    ef_runtime: Option<usize>,
    buffer_capacity: Option<usize>,
    has_history_option: bool,
    epsilon: Option<f64>,
    batch_size: Option<usize>,
    is_ad_hoc: Option<bool>,
}

/// The options in the brackets of a KNN clause.
#[derive(Default)]
struct KnnOptions<'q> {
    options: Vec<Attribute<'q>>,
    /// The name after `AS`.
    distance_as: Option<Vec<u8>>,
}

impl<'q> Parser<'q> {
    /// Parses what follows `filter=>`: `[KNN count @field $vector [option value ...] [AS name]]`,
    /// and attributes after it.
    pub(super) fn knn(&mut self, mut filter: Node) -> Result<Query, String> {
        self.require(b'[')?;
        let keyword = self.take(&[Kind::Word])?;
        let count = self.count()?;
        let name = self.take(&[Kind::Field])?;
        let vector = self.take(&[Kind::Parameter])?;
        if !keyword.is_word("KNN") {
            return Err(keyword.error("Syntax error: Expecting Vector Similarity command"));
        }

        let KnnOptions {
            mut options,
            mut distance_as,
        } = self.knn_options()?;
        self.require(b']')?;

        if self.kind() == Kind::Arrow {
            let mut attributes = self.attributes()?;
            options.extend(take_named(&mut attributes, &OPTIONS));
            take_distance_name(&mut attributes, &mut distance_as)?;
            for attribute in attributes {
                self.set(&mut filter, attribute)?;
            }
        }

        let Some((field, found)) = self.field(name, Some("VECTOR"))? else {
            return Ok(Query {
                root: Test::Nothing.into(),
                knn: None,
            });
        };
        let distance_as =
            distance_as.unwrap_or_else(|| [b"__", &found.name[..], b"_score"].concat());
        // Fail if a field or another distance has this name already.
        self.claim(&distance_as)?;
        let search = match filter.test {
            Test::All => Search::Nearest,
            _ => Search::Hybrid,
        };
        let knn = Some(Knn {
            field,
            count,
            vector: self.vector(found, vector)?,
            ef_runtime: Options::read(algorithm_of(found), search, &options)?.candidates(),
            distance_as,
        });
        Ok(Query { root: filter, knn })
    }

    /// Parses the end of a KNN clause: `[option value ...] [AS name]`.
    fn knn_options(&mut self) -> Result<KnnOptions<'q>, String> {
        let mut parsed = KnnOptions::default();
        while self.kind() == Kind::Word {
            let option = self.lexer.advance();
            let value = self.take(TERMS)?;
            let value = self.value(value)?;
            if option.is_word("AS") {
                parsed.distance_as = Some(value.to_vec());
                break;
            }
            parsed.options.push((option.text, value));
        }
        Ok(parsed)
    }

    /// Parses what follows `@name:[VECTOR_RANGE radius`.
    pub(super) fn vector_range(
        &mut self,
        name: Token<'q>,
        keyword: Token<'q>,
        radius: Token<'q>,
    ) -> Result<Test, String> {
        let vector = self.take(&[Kind::Parameter])?;
        self.require(b']')?;
        if !keyword.is_word("VECTOR_RANGE") {
            return Err(keyword.error("Syntax error: expecting vector similarity range command"));
        }

        let radius = self.number(radius)?;
        let Some((field, found)) = self.field(name, Some("VECTOR"))? else {
            return Ok(Test::Nothing);
        };
        let vector = self.vector(found, vector)?;
        if radius < 0.0 {
            return Err(format!(
                "Error parsing vector similarity query: negative radius ({}) given in a range query",
                number_text(radius)
            ));
        }
        let condition = Condition::Near {
            vector,
            radius,
            epsilon: None,
        };
        Ok(Test::of_field(Some((field, found)), condition))
    }

    /// Takes the attributes that belong to a range of vectors out of the list. Returns the epsilon.
    pub(super) fn range_options(
        &mut self,
        field: usize,
        attributes: &mut Vec<Attribute<'q>>,
        distance_as: &mut Option<Vec<u8>>,
    ) -> Result<Option<f64>, String> {
        let had_name = distance_as.is_some();
        take_distance_name(attributes, distance_as)?;
        if !had_name && let Some(name) = distance_as {
            self.claim(name)?;
        }
        let field = &self.reading.schema.fields[field];
        Ok(Options::read(
            algorithm_of(field),
            Search::Range,
            &take_named(attributes, &OPTIONS),
        )?
        .epsilon)
    }

    /// The `k` of KNN.
    fn count(&mut self) -> Result<usize, String> {
        let token = self.take(NUMBERS)?;
        let value = self.value(token)?;
        whole(value).ok_or_else(|| match token.kind {
            Kind::Parameter => invalid_number(token, value),
            _ => token.error("Syntax error"),
        })
    }

    /// The value of a parameter, which must be a vector for `field`.
    fn vector(&mut self, field: &Field, parameter: Token<'q>) -> Result<Vec<u8>, String> {
        checked(field, self.value(parameter)?)
    }

    /// Reserves the name of a distance.
    fn claim(&mut self, name: &[u8]) -> Result<(), String> {
        let problem = if self.reading.schema.field(name).is_some() {
            "already exists in schema"
        } else if self.distance_names.insert(name.to_vec()) {
            return Ok(());
        } else {
            "specified more than once"
        };
        Err(format!("Property `{}` {problem}", utf8_lossy(name)))
    }
}

/// Which vectors a [`Similarity`] asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Reach {
    Nearest(usize),
    Within(f64),
}

/// A search for vectors that a request gives as arguments, not in a query.
#[derive(Debug)]
pub(crate) struct Similarity<'a> {
    pub(crate) field: &'a [u8],
    /// `$` and the name of a parameter, or the vector itself.
    pub(crate) vector: &'a [u8],
    pub(crate) reach: Reach,
    /// The names and values of [`Options`].
    pub(crate) options: Vec<Attribute<'a>>,
}

impl Similarity<'_> {
    fn field<'s>(&self, schema: &'s Schema) -> Result<(usize, &'s Field, Metric), String> {
        let name = utf8_lossy(self.field);
        let found = schema
            .field(self.field)
            .filter(|(_, field)| field.is_indexed);
        let (position, field) = found.ok_or_else(|| format!("Unknown field `{name}`"))?;
        match field.kind {
            FieldKind::Vector(_, settings) => Ok((position, field, settings.metric)),
            _ => Err(format!("Expected a VECTOR field `{name}`")),
        }
    }

    pub(crate) fn metric(&self, schema: &Schema) -> Result<Metric, String> {
        Ok(self.field(schema)?.2)
    }

    fn vector(&self, field: &Field, parameters: &[Attribute<'_>]) -> Result<Vec<u8>, String> {
        let Some(name) = self.vector.strip_prefix(b"$") else {
            return checked(field, self.vector);
        };
        match parameters.iter().find(|(parameter, _)| *parameter == name) {
            Some((_, vector)) => checked(field, vector),
            // Without PARAMS, it can be a vector that begins with the byte of `$`.
            None => match checked(field, self.vector) {
                Ok(vector) if parameters.is_empty() || !name.is_ascii() => Ok(vector),
                _ => Err(format!("No such parameter `{}`", utf8_lossy(name))),
            },
        }
    }

    /// The query for the vectors among the documents of `filter`. Its hits have one distance.
    pub(crate) fn query(
        &self,
        schema: &Schema,
        parameters: &[Attribute<'_>],
        filter: Node,
    ) -> Result<Query, String> {
        let (field, found, _) = self.field(schema)?;
        let vector = self.vector(found, parameters)?;

        let search = match self.reach {
            Reach::Nearest(_) => Search::Hybrid,
            Reach::Within(_) => Search::Range,
        };
        // RedisVL sends the options of graphs for all fields. An exact search meets any of them.
        let algorithm = match algorithm_of(found) {
            FLAT => HNSW,
            other => other,
        };
        let options = Options::read(algorithm, search, &self.options)?;
        let is_exact = options.is_ad_hoc == Some(true);

        Ok(match self.reach {
            Reach::Nearest(count) => Query {
                root: filter,
                knn: Some(Knn {
                    field,
                    count,
                    vector,
                    ef_runtime: if is_exact {
                        Some(EXACT_EFFORT)
                    } else {
                        options.candidates()
                    },
                    distance_as: Vec::new(),
                }),
            },
            Reach::Within(radius) => {
                let range = Test::Field {
                    field,
                    condition: Condition::Near {
                        vector,
                        radius,
                        epsilon: options.epsilon,
                    },
                    distance_as: Some(Vec::new()),
                };
                Node::from(Test::And(vec![range.into(), filter], Proximity::default())).into()
            }
        })
    }
}

/// A copy of `vector`, which must fit `field`.
fn checked(field: &Field, vector: &[u8]) -> Result<Vec<u8>, String> {
    match field.kind {
        FieldKind::Vector(_, settings) if settings.bytes() != vector.len() => Err(format!(
            "Error parsing vector similarity query: query vector blob size ({}) does not match index's \
             expected size ({}).",
            vector.len(),
            settings.bytes()
        )),
        _ => Ok(vector.to_vec()),
    }
}

impl Options {
    /// Checks the options of a search in a field with this `algorithm`.
    fn read(algorithm: &str, search: Search, all: &[Attribute<'_>]) -> Result<Self, String> {
        let mut options = Self::default();
        let set = |&(name, value): &Attribute<'_>| options.set(algorithm, search, name, value);
        let read = all.iter().try_for_each(set);

        let problem = match (read, options.is_ad_hoc == Some(true)) {
            (Err(problem), _) => problem,
            (_, true) if options.batch_size.is_some() => {
                "'batch size' is irrelevant for 'ADHOC_BF' policy"
            }
            (_, true) if options.ef_runtime.is_some() => {
                "'EF_RUNTIME' is irrelevant for 'ADHOC_BF' policy"
            }
            _ => return Ok(options),
        };
        Err(format!(
            "Error parsing vector similarity parameters: {problem}"
        ))
    }

    /// The number of candidates that a walk keeps, if the query gives it.
    fn candidates(self) -> Option<usize> {
        self.ef_runtime.max(self.buffer_capacity)
    }

    /// Sets one option. Fails if it does not apply to `algorithm` and `search`, or is set already.
    fn set(
        &mut self,
        algorithm: &str,
        search: Search,
        name: &[u8],
        value: &[u8],
    ) -> Result<(), &'static str> {
        const INVALID: &str = "Invalid value was given";
        let has_graph = algorithm != FLAT;
        let is_vamana = algorithm == VAMANA;
        let positive = whole(value).filter(|number| *number > 0).ok_or(INVALID);

        let was_set = match &name.to_ascii_lowercase()[..] {
            b"ef_runtime" if has_graph && search != Search::Range => {
                self.ef_runtime.replace(positive?).is_some()
            }
            b"search_window_size" if is_vamana => self.ef_runtime.replace(positive?).is_some(),
            b"search_buffer_capacity" if is_vamana => {
                self.buffer_capacity.replace(positive?).is_some()
            }
            b"use_search_history" if is_vamana => {
                if !["ON", "OFF", "AUTO"].iter().any(|mode| is(value, mode)) {
                    return Err(INVALID);
                }
                std::mem::replace(&mut self.has_history_option, true)
            }
            b"epsilon" if has_graph && search != Search::Range => {
                return Err("range query attributes were sent for a non-range query");
            }
            b"epsilon" if has_graph => {
                let epsilon = parse_double(value)
                    .filter(|epsilon| *epsilon > 0.0)
                    .ok_or(INVALID)?;
                self.epsilon.replace(epsilon).is_some()
            }
            b"batch_size" | b"hybrid_policy" if search != Search::Hybrid => {
                return Err("hybrid query attributes were sent for a non-hybrid query");
            }
            b"batch_size" => self.batch_size.replace(positive?).is_some(),
            b"hybrid_policy" => {
                let is_ad_hoc = value.eq_ignore_ascii_case(b"adhoc_bf");
                if !is_ad_hoc && !value.eq_ignore_ascii_case(b"batches") {
                    return Err("invalid hybrid policy was given");
                }
                self.is_ad_hoc.replace(is_ad_hoc).is_some()
            }
            _ => return Err("Invalid option"),
        };

        if was_set {
            return Err("Parameter was specified twice");
        }
        Ok(())
    }
}

fn algorithm_of(field: &Field) -> &'static str {
    match field.kind {
        FieldKind::Vector(algorithm, _) => algorithm,
        _ => FLAT,
    }
}

/// A whole number that is not negative.
fn whole(text: &[u8]) -> Option<usize> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Takes the attributes with one of these names out of the list.
fn take_named<'q>(attributes: &mut Vec<Attribute<'q>>, names: &[&str]) -> Vec<Attribute<'q>> {
    let is_named = |(given, _): &mut Attribute<'q>| names.iter().any(|name| is(given, name));
    attributes.extract_if(.., is_named).collect()
}

/// Moves the name of the distance from the list into `name`.
fn take_distance_name(
    attributes: &mut Vec<Attribute<'_>>,
    name: &mut Option<Vec<u8>>,
) -> Result<(), String> {
    for (_, second) in take_named(attributes, &[YIELD]) {
        if let Some(first) = name.replace(second.to_vec()) {
            let first = utf8_lossy(&first);
            let second = utf8_lossy(second);
            return Err(format!(
                "Distance field was specified twice for vector query: {first} and {second}"
            ));
        }
    }
    Ok(())
}
