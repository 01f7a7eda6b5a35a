//! The values of a document that the reply of FT.SEARCH shows, or by which it is sorted.

use super::options::Options;
use crate::catalog::{Index, Source, View};
use crate::expression::Value;
use crate::query::{Marking, Query};
use crate::schema::{Field, FieldKind, KeyType, Schema};
use crate::text::{Language, shown};
use dovetail_context::CmdError;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_resp::Reply;
use dovetail_seam::index::DocId;
use std::collections::BTreeSet;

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

/// A hit, as far as its values depend on it: its document and its distances.
type Found<'f> = (DocId, &'f [Option<f64>]);

/// Where the values of documents are read.
pub(super) type Data<'d> = (&'d View, &'d Index, &'d Keyspace);

/// What a reply shows of each document.
pub(super) struct Columns {
    /// Values with their names.
    named: Vec<(Vec<u8>, Origin)>,
    content: Content,
    sort: Option<Origin>,
    /// Whether the index lacks the values by which hits are sorted.
    sorts_by_key: bool,
    marking: Marking,
    language: Language,
    dialect: u8,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Content {
    None,
    /// RETURN.
    Named,
    /// The whole document follows the named values.
    Whole,
}

impl Columns {
    /// Finds what the names in `options` mean. Distances come first, then the value by which the hits are sorted.
    pub(super) fn new(
        options: Options<'_>,
        schema: &Schema,
        distances: &[Vec<u8>],
        dialect: u8,
    ) -> Result<Self, String> {
        options.marking.check(schema)?;
        let distance = |name: &[u8]| distances.iter().position(|it| it == name);
        let known = |name: &[u8]| {
            let field = || schema.field(name).map(|it| Origin::Field(it.0));
            distance(name).map(Origin::Distance).or_else(field)
        };
        let unknown = |name| format!("Property `{}` not loaded nor in schema", shown(name));
        let sort = options.sort.map(|it| known(it).ok_or_else(|| unknown(it)));
        let sort = sort.transpose()?;
        let (content, mut wanted) = match options.returned {
            _ if options.has_no_content => (Content::None, Vec::new()),
            Some(returned) => (Content::Named, returned),
            None => {
                let names = distances.iter().map(Vec::as_slice).chain(options.sort);
                (Content::Whole, names.map(|it| (it, it)).collect())
            }
        };
        let mut names = BTreeSet::new();
        wanted.retain(|(_, name)| names.insert(*name));
        let position = |name| distance(name).unwrap_or(usize::MAX);
        wanted.sort_by_key(|&(_, name)| (position(name), Some(name) != options.sort));
        let origin = |path: &[u8]| match known(path) {
            Some(origin) => origin,
            None if path == b"__key" => Origin::Key,
            None => Origin::Path(path.to_vec()),
        };
        let named = wanted.iter().map(|it| (it.1.to_vec(), origin(it.0)));
        let is_in_index = |it: &Field| it.is_sortable || matches!(it.kind, FieldKind::Numeric);
        Ok(Self {
            sorts_by_key: matches!(sort, Some(Origin::Field(at)) if !is_in_index(&schema.fields[at])),
            named: named.collect(),
            content,
            sort,
            marking: options.marking,
            language: options.request.language(schema),
            dialect,
        })
    }

    /// Whether there is a SORTBY.
    pub(super) const fn is_sorted(&self) -> bool {
        self.sort.is_some()
    }

    /// Whether the reply has the content of documents, if only an empty one.
    pub(super) fn has_content(&self) -> bool {
        self.content != Content::None
    }

    /// Whether the content needs the values of the keys.
    pub(super) fn reads_values(&self) -> bool {
        let reads = |it: &(_, Origin)| matches!(it.1, Origin::Field(_) | Origin::Path(_));
        self.content == Content::Whole || self.named.iter().any(reads)
    }

    /// Whether the content or the order needs the values of the keys.
    pub(super) fn needs_values(&self) -> bool {
        self.reads_values() || self.sorts_by_key
    }

    /// The steps for writing `bytes` bytes of rows.
    pub(super) const fn writing(&self, bytes: usize) -> u64 {
        bytes as u64 * if self.marking.is_used() { 16 } else { 1 } / 8
    }

    /// The value by which a hit is sorted. Adds what it has cost to `steps`.
    #[inline]
    pub(super) fn sort_value(
        &self,
        (view, index, keyspace): Data<'_>,
        (doc, distances): Found<'_>,
        steps: &mut u64,
    ) -> Result<Option<Value>, CmdError> {
        let at = match self.sort {
            Some(Origin::Distance(at)) => return Ok(distances[at].map(Value::Number)),
            Some(Origin::Field(at)) => at,
            _ => return Ok(None),
        };
        let field = &index.schema().fields[at];
        if matches!(field.kind, FieldKind::Numeric) {
            return Ok(index.sort_number(at, doc).map(Value::Number));
        }
        if field.is_sortable {
            *steps += 4;
            return Ok(index.sort_value(at, doc));
        }
        // Use dialect 2, in which a JSONPath gives its first match instead of an array of all matches.
        let load = |source: Source<'_>| source.load(&field.path, 2);
        Ok(view
            .read((index, keyspace), doc, false, steps, load)?
            .flatten())
    }

    /// Writes the content of a hit, whose value is `source` if the content [needs it](Self::reads_values).
    pub(super) fn reply(
        &self,
        (index, query): (&Index, &Query),
        source: Option<Source<'_>>,
        found: Found<'_>,
        reply: &mut Reply<'_>,
    ) {
        let schema = index.schema();
        let text = |name: &[u8], text: &[u8], reply: &mut Reply<'_>| {
            let mark = || self.marking.apply(query, schema, self.language, name, text);
            let marked = self.marking.is_used().then(mark);
            reply.bulk(marked.flatten().as_deref().unwrap_or(text));
        };
        let (start, mut pairs) = (reply.position(), 0);
        for (name, origin) in &self.named {
            let value = match origin {
                Origin::Distance(at) => found.1[*at].map(Value::Number),
                Origin::Key => index.document(found.0).map(|it| Value::text(it.key)),
                Origin::Path(path) if is_hidden(schema, path) => None,
                Origin::Path(path) => source.and_then(|it| it.load(path, self.dialect)),
                Origin::Field(at) => source.and_then(|it| self.field(index, &it, *at, found.0)),
            };
            let Some(value) = value else { continue };
            reply.bulk(name);
            match &value {
                Value::Text(value) => text(name, value, reply),
                other => other.reply(reply),
            }
            pairs += 1;
        }
        if let Some(source) = source.filter(|_| self.content == Content::Whole) {
            source.each(self.dialect, &mut |name, value| {
                if !is_hidden(schema, name) && self.named.iter().all(|it| it.0 != name) {
                    reply.bulk(name);
                    text(name, value, reply);
                    pairs += 1;
                }
            });
        }
        reply.map_since(start, pairs);
    }

    /// The value of a field of the schema. A number in a hash is shown in its shortest form (`1.50` as `1.5`), except
    /// when the reply shows the whole document.
    fn field(&self, index: &Index, source: &Source<'_>, at: usize, doc: DocId) -> Option<Value> {
        let (key_type, field) = (index.schema().key_type, &index.schema().fields[at]);
        let is_as_stored = self.content == Content::Whole && field.name == field.path;
        let is_number =
            key_type == KeyType::Hash && matches!(field.kind, FieldKind::Numeric) && !is_as_stored;
        let number = is_number.then(|| index.sort_number(at, doc)).flatten();
        let stored = || source.load(&field.path, self.dialect);
        number.map(Value::Number).or_else(stored)
    }
}

/// Whether a field of a hash holds the document's payload, score or language. Replies leave such fields out.
fn is_hidden(schema: &Schema, name: &[u8]) -> bool {
    let special = [
        &schema.payload_field,
        &schema.score_field,
        &schema.language_field,
    ];
    schema.key_type == KeyType::Hash && special.iter().any(|it| it.as_deref() == Some(name))
}
