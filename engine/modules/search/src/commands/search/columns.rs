//! The values of a document that the reply of FT.SEARCH shows, or by which it is sorted.

use super::options::Options;
use crate::budget::RowBudget;
use crate::catalog::{Access, DIALECT_OF_FIRST_MATCH, Data, Index, Source};
use crate::expression::Value;
use crate::query::{Highlighter, Query};
use crate::schema::{Field, FieldKind, KeyType, Schema};
use crate::text::utf8_lossy;
use dovetail_command::CmdError;
use dovetail_command::budget::Limits;
use dovetail_json::reply_text_expanded;
use dovetail_resp::Reply;
use dovetail_seam::index::DocId;
use std::collections::{BTreeMap, BTreeSet};

/// Where a value comes from.
#[derive(Clone)]
enum Origin {
    /// A position in the distances of a hit.
    Distance(usize),
    /// A position in the schema.
    Field(usize),
    /// A field of the hash, or a JSONPath.
    Path(Vec<u8>),
    Key,
}

/// A hit, as far as its values depend on it.
#[derive(Clone, Copy)]
pub(super) struct Found<'f> {
    pub(super) doc: DocId,
    pub(super) distances: &'f [Option<f64>],
}

/// The values that a reply shows for each document, and their format.
pub(super) struct Columns {
    /// Values with their names.
    named: Vec<(Vec<u8>, Origin)>,
    content: Content,
    sort: Option<Origin>,
    /// Whether the index lacks the values by which hits are sorted.
    sorts_by_key: bool,
    highlighter: Highlighter,
    dialect: u8,
    /// `FORMAT EXPAND`.
    pub(super) is_expanded: bool,
    /// The limits of each row.
    limits: Limits,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    None,
    /// RETURN.
    Named,
    /// The whole document follows the named values.
    Whole,
}

/// Finds the [`Origin`] of the names in a request. A distance hides a field of the same name.
struct Resolver<'r> {
    schema: &'r Schema,
    /// The position of each distance, by its name.
    distances: BTreeMap<&'r [u8], usize>,
}

impl<'r> Resolver<'r> {
    fn new(schema: &'r Schema, distances: &'r [Vec<u8>]) -> Self {
        let distances = distances.iter().map(Vec::as_slice).zip(0..).collect();
        Self { schema, distances }
    }

    fn distance(&self, name: &[u8]) -> Option<usize> {
        self.distances.get(name).copied()
    }

    fn distance_or_field(&self, name: &[u8]) -> Option<Origin> {
        if let Some(position) = self.distance(name) {
            return Some(Origin::Distance(position));
        }
        let (position, _) = self.schema.field(name)?;
        Some(Origin::Field(position))
    }

    /// The origin of the name after SORTBY.
    fn sort_origin(&self, name: &[u8]) -> Result<Origin, String> {
        self.distance_or_field(name)
            .ok_or_else(|| format!("Property `{}` not loaded nor in schema", utf8_lossy(name)))
    }

    /// The origin of a returned value. It need not be in the schema.
    fn origin(&self, path: &[u8]) -> Origin {
        match self.distance_or_field(path) {
            Some(origin) => origin,
            None if path == b"__key" => Origin::Key,
            None => Origin::Path(path.to_vec()),
        }
    }
}

/// Whether the index has the values of `field`, so that sorting need not read the documents.
const fn is_in_index(field: &Field) -> bool {
    field.is_sortable || matches!(field.kind, FieldKind::Numeric)
}

impl Columns {
    /// Resolves the names in `options`. In the reply, distances come first, then the value by which
    /// the hits are sorted.
    pub(super) fn new(
        options: Options<'_>,
        schema: &Schema,
        distances: &[Vec<u8>],
        dialect: u8,
        limits: Limits,
    ) -> Result<Self, String> {
        options.highlighter.check(schema)?;
        let resolver = Resolver::new(schema, distances);
        let sort = options.sort.map(|name| resolver.sort_origin(name));
        let sort = sort.transpose()?;

        let (content, mut wanted) = match options.returned {
            _ if options.has_no_content => (Content::None, Vec::new()),
            Some(returned) => (Content::Named, returned),
            None => {
                let names = distances.iter().map(Vec::as_slice).chain(options.sort);
                (Content::Whole, names.map(|name| (name, name)).collect())
            }
        };
        // Of several columns with the same name, only the first stays.
        let mut names = BTreeSet::new();
        wanted.retain(|(_, name)| names.insert(*name));
        wanted.sort_by_key(|&(_, name)| {
            let position = resolver.distance(name).unwrap_or(usize::MAX);
            (position, Some(name) != options.sort)
        });
        let named = wanted
            .iter()
            .map(|(path, name)| (name.to_vec(), resolver.origin(path)));

        let sorts_by_key = match sort {
            Some(Origin::Field(position)) => !is_in_index(&schema.fields[position]),
            _ => false,
        };
        Ok(Self {
            sorts_by_key,
            named: named.collect(),
            content,
            sort,
            highlighter: options.highlighter,
            dialect,
            is_expanded: options.request.is_expanded,
            limits,
        })
    }

    /// Whether there is a SORTBY.
    pub(super) const fn is_sorted(&self) -> bool {
        self.sort.is_some()
    }

    /// The position in the schema of the field after SORTBY.
    pub(super) const fn sort_field(&self) -> Option<usize> {
        match self.sort {
            Some(Origin::Field(position)) => Some(position),
            _ => None,
        }
    }

    /// Whether the reply has the content of documents, if only an empty one.
    pub(super) fn has_content(&self) -> bool {
        self.content != Content::None
    }

    /// Whether the content needs the values of the keys.
    pub(super) fn reads_values(&self) -> bool {
        let reads =
            |(_, origin): &(_, Origin)| matches!(origin, Origin::Field(_) | Origin::Path(_));
        self.content == Content::Whole || self.named.iter().any(reads)
    }

    /// The fields that the content needs; `None` for all.
    pub(super) fn paths(&self, schema: &Schema) -> Option<Vec<Vec<u8>>> {
        let paths = self.named.iter().filter_map(|(_, origin)| match origin {
            Origin::Field(position) => Some(schema.fields[*position].path.clone()),
            Origin::Path(path) => Some(path.clone()),
            Origin::Distance(_) | Origin::Key => None,
        });
        if self.content == Content::Whole {
            return None;
        }
        // Highlighting needs the language of the document.
        let language = if self.highlighter.is_used() {
            schema.language_field.as_ref()
        } else {
            None
        };
        Some(paths.chain(language.cloned()).collect())
    }

    /// Whether the order needs the values of the keys.
    pub(super) const fn sorts_by_key(&self) -> bool {
        self.sorts_by_key
    }

    /// Whether the content or the order needs the values of the keys.
    pub(super) fn needs_values(&self) -> bool {
        self.reads_values() || self.sorts_by_key
    }

    /// The budget of a row.
    pub(super) const fn budget(&self) -> RowBudget {
        if self.highlighter.is_used() {
            RowBudget::with_rate(self.limits, Highlighter::ALLOWANCE)
        } else {
            RowBudget::new(self.limits)
        }
    }

    /// The value by which a hit is sorted. Adds what it has cost to `steps`.
    #[inline]
    pub(super) fn sort_value(
        &self,
        data: Data<'_>,
        found: Found<'_>,
        steps: &mut u64,
    ) -> Result<Option<Value>, CmdError> {
        let Found { doc, distances } = found;
        let index = data.index;
        let position = match self.sort {
            Some(Origin::Distance(position)) => return Ok(distances[position].map(Value::Number)),
            Some(Origin::Field(position)) => position,
            _ => return Ok(None),
        };

        let field = &index.schema().fields[position];
        if matches!(field.kind, FieldKind::Numeric) {
            return Ok(index.sort_number(position, doc).map(Value::Number));
        }
        if field.is_sortable {
            let value = index.sort_value(position, doc);
            *steps += 4 + value.as_ref().map_or(0, |value| value.bytes() as u64 / 64);
            return Ok(value);
        }

        let budget = self.budget();
        let load = |source: Source<'_>| source.load(&field.path, DIALECT_OF_FIRST_MATCH, &budget);
        let paths = || Some(vec![field.path.clone()]);
        let value = data.read(doc, Access::NoTouch, &budget, steps, paths, load)?;
        *steps += budget.steps();
        value.unwrap_or(Ok(None)).map_err(CmdError::text)
    }

    /// Writes the content of a hit, whose value is `source` if the content [needs it](Self::reads_values).
    pub(super) fn reply(
        &self,
        index: &Index,
        query: &Query,
        source: Option<Source<'_>>,
        found: Found<'_>,
        budget: &RowBudget,
        reply: &mut Reply<'_>,
    ) -> Result<(), String> {
        let schema = index.schema();
        let write_text = |name: &[u8], text: &[u8], reply: &mut Reply<'_>| {
            let mut marked = None;
            if self.highlighter.is_used() {
                let language = source.map_or(schema.language, |source| source.language(schema));
                marked = self
                    .highlighter
                    .apply(query, schema, language, name, text, budget)?;
            }
            match marked.as_deref().unwrap_or(text) {
                json if self.is_expanded => reply_text_expanded(reply, json),
                text => reply.bulk(text),
            }
            Ok::<(), String>(())
        };

        let start = reply.position();
        let mut pairs = 0;
        // A name without a value hides no field of the document.
        let mut lacking = Vec::new();
        for (name, origin) in &self.named {
            budget.reserve(name.len() + 32)?;
            let Some(value) = self.value(origin, index, source, found, budget)? else {
                if self.content == Content::Whole {
                    lacking.push(&name[..]);
                }
                continue;
            };
            reply.bulk(name);
            match &value {
                Value::Text(value) if !matches!(origin, Origin::Key) => {
                    write_text(name, value, reply)?
                }
                other if self.is_expanded => other.reply_expanded(reply),
                other => other.reply(reply),
            }
            pairs += 1;
        }

        // Then the fields of the document, except those that a named value hides.
        let mut outcome = Ok(());
        if self.content == Content::Whole
            && let Some(source) = source
        {
            let is_hidden = |name: &[u8]| {
                schema.hides(name)
                    || (self.named.iter().any(|(other, _)| other == name)
                        && !lacking.contains(&name))
            };
            source.each(self.dialect, &mut |name, value| {
                if outcome.is_ok() && !self.named.is_empty() {
                    outcome = budget.spend(self.named.len());
                }
                if outcome.is_ok() && !is_hidden(name) {
                    reply.bulk(name);
                    outcome = write_text(name, value, reply);
                    pairs += 1;
                }
            });
        }
        outcome?;
        reply.map_since(start, pairs);
        Ok(())
    }

    /// The value that a hit has in a named column, if it has one.
    #[inline]
    fn value(
        &self,
        origin: &Origin,
        index: &Index,
        source: Option<Source<'_>>,
        found: Found<'_>,
        budget: &RowBudget,
    ) -> Result<Option<Value>, String> {
        match (origin, source) {
            (Origin::Distance(position), _) => Ok(found.distances[*position].map(Value::Number)),
            (Origin::Key, _) => {
                let document = index.document(found.doc);
                let key = document.map_or(&[][..], |document| document.key);
                budget.reserve(key.len())?;
                Ok(Some(Value::text(key)))
            }
            (Origin::Path(path), Some(source)) if !index.schema().hides(path) => {
                source.load(path, self.dialect, budget)
            }
            (Origin::Field(position), Some(source)) => {
                self.field(index, &source, *position, found.doc, budget)
            }
            _ => Ok(None),
        }
    }

    /// The value of a field of the schema. A number in a hash is shown in its shortest form (`1.50` as `1.5`), except
    /// when the reply shows the whole document.
    fn field(
        &self,
        index: &Index,
        source: &Source<'_>,
        position: usize,
        doc: DocId,
        budget: &RowBudget,
    ) -> Result<Option<Value>, String> {
        let key_type = index.schema().key_type;
        let field = &index.schema().fields[position];
        let is_as_stored = self.content == Content::Whole && field.name == field.path;
        let is_number =
            key_type == KeyType::Hash && matches!(field.kind, FieldKind::Numeric) && !is_as_stored;
        if is_number && let Some(number) = index.sort_number(position, doc) {
            return Ok(Some(Value::Number(number)));
        }
        source.load(&field.path, self.dialect, budget)
    }
}
