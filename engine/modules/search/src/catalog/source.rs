//! Reads the fields of a hash or a JSON document, for indexing and for replies.

use crate::budget::{RowBudget, is_refusal, refusal};
use crate::expression::Value;
use crate::schema::{Field, FieldKind, KeyType, Schema, json_path};
use crate::text::{Language, utf8_lossy};
use dovetail_base::double::parse_score;
use dovetail_command::budget::ELEMENT_BYTES;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::hash::HashRef;
use dovetail_dataset::value::with_text;
use dovetail_indexes::vectors::encode;
use dovetail_json::path::{Node as _, Number, PathError, View};
use dovetail_json::{ValueRef, document_of, print};
use dovetail_seam::cold::Handle;
use dovetail_seam::index::VectorSettings;
use std::hash::{Hash, Hasher};
use std::ops::ControlFlow;
use std::rc::Rc;

/// The steps for finding a key whose value is in memory.
pub(crate) const KEY_STEPS: u64 = 150;
/// The steps for reading a value from disk.
pub(super) const COLD_STEPS: u64 = 10_000;
/// From this dialect on, a JSONPath gives an array of all its matches.
pub(crate) const DIALECT_OF_ARRAYS: u8 = 3;
/// The last dialect in which a JSONPath gives only its first match.
pub(crate) const DIALECT_OF_FIRST_MATCH: u8 = 2;
/// The steps for indexing a byte of a value, and for each value.
const BYTE_STEPS: usize = 4;
const VALUE_STEPS: usize = 64;
/// A buffer is shrunk to this many entries before its next use.
const KEPT_CAPACITY: usize = 1 << 16;

/// The value of a key that is a document.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Source<'e> {
    Hash(HashRef<'e>),
    Json(ValueRef<'e>),
}

/// The values of one field: numbers for a numeric field, strings for all others.
#[derive(Debug, Default)]
pub(super) struct Values {
    pub(super) numbers: Vec<f64>,
    /// Whether a JSONPath has given an array or several matches.
    pub(super) is_list: bool,
    /// Why a value was left out, if one does not fit the type of the field.
    pub(super) misfit: Option<String>,
    bytes: Vec<u8>,
    /// Where each string ends in `bytes`.
    ends: Vec<usize>,
}

impl Values {
    pub(super) fn clear(&mut self) {
        self.is_list = false;
        self.misfit = None;
        self.numbers.clear();
        self.numbers.shrink_to(KEPT_CAPACITY);
        self.bytes.clear();
        self.bytes.shrink_to(KEPT_CAPACITY);
        self.ends.clear();
        self.ends.shrink_to(KEPT_CAPACITY);
    }

    pub(super) fn push(&mut self, string: &[u8]) {
        self.bytes.extend_from_slice(string);
        self.ends.push(self.bytes.len());
    }

    pub(super) fn strings(&self) -> impl Iterator<Item = &[u8]> {
        let mut start = 0;
        self.ends
            .iter()
            .map(move |&end| &self.bytes[std::mem::replace(&mut start, end)..end])
    }

    /// Notes why a value is left out.
    pub(super) fn skip(&mut self, problem: impl Into<String>) {
        self.misfit.get_or_insert_with(|| problem.into());
    }

    /// Adds the value of a JSONPath that has a single match, if its type fits `kind`.
    fn add_match(
        &mut self,
        node: ValueRef<'_>,
        kind: &FieldKind,
        budget: &RowBudget,
    ) -> Result<(), String> {
        let problem = match (node.view(), kind) {
            (View::String(_), FieldKind::Numeric | FieldKind::Vector(..)) => {
                "String type can represent only TEXT, TAG, GEO or GEOMETRY field"
            }
            (View::Bool(value), FieldKind::Tag(_)) => {
                self.push(if value { b"true" } else { b"false" });
                return Ok(());
            }
            (View::Null | View::String(_), _)
            | (View::Number(_), FieldKind::Numeric)
            | (View::Array, FieldKind::Vector(..)) => return self.add_element(node, kind, budget),
            (View::Array, FieldKind::Shape { .. }) => "Array type cannot represent GEOMETRY field",
            (View::Array, _) => {
                self.is_list = true;
                return node
                    .children()
                    .try_for_each(|(_, child)| self.add_element(child, kind, budget));
            }
            (View::Bool(_), _) => "Boolean type can be represent only TAG field",
            (View::Number(_), _) => "Numeric type can represent only NUMERIC field",
            (View::Object, _) => "Object type can represent only GEOMETRY fields",
        };
        self.skip(format!("Invalid JSON type: {problem}"));
        Ok(())
    }

    /// Adds one of several values.
    fn add_element(
        &mut self,
        node: ValueRef<'_>,
        kind: &FieldKind,
        budget: &RowBudget,
    ) -> Result<(), String> {
        let bytes = match (node.view(), kind) {
            (_, FieldKind::Vector(_, settings)) => settings.bytes(),
            (View::String(text), _) => text.len(),
            _ => 0,
        };
        charge_for_value(bytes, budget)?;

        match (node.view(), kind) {
            (View::Null, _) => {}
            // Object mappers write an empty array or string for a vector that is not computed yet.
            (View::Array, FieldKind::Vector(..)) if node.child_count() == 0 => {}
            (View::Number(number), FieldKind::Numeric) => self.numbers.push(float(number)),
            (_, FieldKind::Numeric) => {
                self.skip("NUMERIC fields can only contain numeric or nulls")
            }
            (_, FieldKind::Vector(_, settings)) => {
                if let Err(problem) = self.add_vector(node, settings) {
                    self.skip(problem);
                }
            }
            (View::String(text), _) => self.push(text),
            _ => self.skip("TEXT/TAG fields can only contain strings or nulls"),
        }
        Ok(())
    }

    /// Adds a JSON array of numbers as a vector, in the encoding of the field.
    fn add_vector(&mut self, node: ValueRef<'_>, settings: &VectorSettings) -> Result<(), String> {
        let wanted = settings.dimension;
        let length = node.child_count();
        if node.view() != View::Array {
            return Err("Empty array for vector field on JSON document".into());
        }
        if length != wanted {
            return Err(format!(
                "Invalid vector length. Expected {wanted}, got {length}"
            ));
        }

        let mut count = 0;
        let numbers = node.children().map_while(|(_, child)| match child.view() {
            View::Number(number) => Some(float(number)),
            _ => None,
        });
        let numbers = numbers.inspect(|_| count += 1);
        encode(settings.component, numbers, &mut self.bytes);
        self.ends.push(self.bytes.len());
        if count != wanted {
            return Err(format!("Invalid vector element at index {count}"));
        }
        Ok(())
    }
}

impl Hash for Values {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.is_list, self.misfit.is_some()).hash(state);
        self.numbers
            .iter()
            .for_each(|number| number.to_bits().hash(state));
        self.strings().for_each(|string| string.hash(state));
    }
}

impl<'e> Source<'e> {
    /// The value of `entry`, which must not be cold. `None` if it has another type.
    pub(crate) fn of(entry: Entry<'e>, key_type: KeyType) -> Option<Self> {
        match key_type {
            KeyType::Hash => HashRef::of(entry).map(Self::Hash),
            KeyType::Json => document_of(entry).map(Self::Json),
        }
    }

    /// A field of the hash, or what a JSONPath gives: its first match, or from dialect 3 on the text of all.
    pub(crate) fn load(
        &self,
        path: &[u8],
        dialect: u8,
        budget: &RowBudget,
    ) -> Result<Option<Value>, String> {
        let copy = |text: &[u8]| budget.reserve(text.len()).map(|()| Value::text(text));
        let root = match *self {
            Self::Hash(hash) => {
                budget.spend(lookup_steps(hash, path))?;
                return hash.get(path).map(|item| with_text(item, copy)).transpose();
            }
            Self::Json(root) => root,
        };

        let matches = select(root, path, budget)?;
        let Some(first) = matches.first() else {
            return Ok(None);
        };
        Ok(Some(match first.view() {
            View::Null if dialect < DIALECT_OF_ARRAYS => Value::Null,
            View::Bool(value) if dialect < DIALECT_OF_ARRAYS => Value::Number(value.into()),
            View::Number(number) if dialect < DIALECT_OF_ARRAYS => Value::Number(float(number)),
            View::String(text) if dialect < DIALECT_OF_ARRAYS => copy(text)?,
            _ => Value::Text(json_text(&matches, dialect, budget)?.into()),
        }))
    }

    /// The language of the document: the one that its LANGUAGE_FIELD names, or else the index's.
    pub(crate) fn language(&self, schema: &Schema) -> Language {
        let has_text = || schema.fields.iter().any(|field| field.text_bit() != 0);
        text_at(self, schema.language_field.as_deref())
            .filter(|_| has_text())
            .and_then(|name| Language::from_name(&name).or_else(|| Language::from_tag(&name)))
            .unwrap_or(schema.language)
    }

    /// The bytes of input that it counts as. They do not depend on its encoding, so all servers get the same.
    pub(super) fn input(&self) -> u64 {
        match *self {
            Self::Hash(hash) => {
                let mut bytes = 0;
                let len = |item| with_text(item, <[u8]>::len) as u64;
                hash.for_each(|field, value| bytes += ELEMENT_BYTES + len(field) + len(value));
                bytes
            }
            Self::Json(root) => json_input(root),
        }
    }

    /// Visits all fields of the hash with their values, or `$` with the text of the whole document. That is one
    /// pass, which needs no budget.
    pub(crate) fn each(&self, dialect: u8, visit: &mut dyn FnMut(&[u8], &[u8])) {
        match *self {
            Self::Hash(hash) => hash.for_each(|field, value| {
                with_text(field, |field| with_text(value, |value| visit(field, value)));
            }),
            Self::Json(root) => {
                let is_array = dialect >= DIALECT_OF_ARRAYS;
                let mut text = Vec::from_iter(is_array.then_some(b'['));
                print(root, &mut text);
                text.extend(is_array.then_some(b']'));
                visit(b"$", &text);
            }
        }
    }

    /// Replaces `values` by those of `field`. Returns false if the field is absent, and an error if it exceeds a
    /// limit.
    pub(super) fn read(
        &self,
        field: &Field,
        values: &mut Values,
        budget: &RowBudget,
    ) -> Result<bool, String> {
        self.within(budget, || self.read_once(field, values, budget))
    }

    /// Runs `work` for indexing. If that exceeds the budget, it adds the size of the document to
    /// the budget and tries again. Measuring the document takes a pass over it, so it is not done
    /// earlier.
    pub(super) fn within<T>(
        &self,
        budget: &RowBudget,
        mut work: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let mut result = work();
        if result.as_ref().is_err_and(|error| is_refusal(error))
            && budget.allow_document(|| self.input())
        {
            result = work();
        }

        result.map_err(|error| {
            if is_refusal(&error) {
                "The fields and synonyms of the index repeat too much of this document".to_owned()
            } else {
                error
            }
        })
    }

    /// Replaces `values` with those of `field`. Returns false if the document lacks the field.
    fn read_once(
        &self,
        field: &Field,
        values: &mut Values,
        budget: &RowBudget,
    ) -> Result<bool, String> {
        values.clear();
        match *self {
            Self::Hash(hash) => {
                let Some(item) = hash.get(&field.path) else {
                    return Ok(false);
                };
                with_text(item, |text| {
                    charge_for_value(text.len(), budget)?;
                    match field.kind {
                        FieldKind::Numeric => match number(text) {
                            Ok(number) => values.numbers.push(number),
                            Err(problem) => values.skip(problem),
                        },
                        FieldKind::Vector(..) if text.is_empty() => {}
                        _ => values.push(text),
                    }
                    Ok(true)
                })
            }

            Self::Json(root) => {
                match select(root, &field.path, budget)?.as_slice() {
                    [] => return Ok(false),
                    [single] => values.add_match(*single, &field.kind, budget)?,
                    several => {
                        values.is_list = true;
                        for node in several {
                            values.add_element(*node, &field.kind, budget)?;
                        }
                    }
                }
                Ok(true)
            }
        }
    }
}

/// Takes the steps for indexing a value of `bytes` bytes. Call it before the value is copied.
fn charge_for_value(bytes: usize, budget: &RowBudget) -> Result<(), String> {
    budget.spend(VALUE_STEPS + BYTE_STEPS * bytes)
}

/// The steps for finding the field `name`.
fn lookup_steps(hash: HashRef<'_>, name: &[u8]) -> usize {
    let passed = match hash {
        HashRef::Small(_) | HashRef::Shared(_) => hash.len(),
        HashRef::Large(_) | HashRef::Live(_) => 0,
    };
    8 + passed + name.len() / 16
}

/// See [`Source::input`].
fn json_input(node: ValueRef<'_>) -> u64 {
    let own = match node.view() {
        View::String(text) => text.len() as u64,
        _ => node.children().map(|(_, child)| json_input(child)).sum(),
    };
    ELEMENT_BYTES + own
}

/// The steps for finding the key `entry` and reading its value, which may be on disk.
pub(super) fn load_steps(keyspace: &Keyspace, entry: Entry<'_>) -> u64 {
    let Some((tier, stub)) = keyspace.tier().zip(entry.stub()) else {
        return KEY_STEPS;
    };
    let batched = tier.batched_bytes(Handle(stub.handle));
    batched.map_or(COLD_STEPS, |bytes| 2 * KEY_STEPS + bytes.len() as u64 / 16)
}

/// The string at `path`, if there is a path.
pub(super) fn text_at(source: &Source<'_>, path: Option<&[u8]>) -> Option<Rc<[u8]>> {
    match source.load(path?, 1, &RowBudget::default()).ok()?? {
        Value::Text(text) => Some(text),
        _ => None,
    }
}

/// The number at `path`.
pub(super) fn number_at(source: &Source<'_>, path: &[u8], budget: &RowBudget) -> Option<f64> {
    match (source.load(path, 1, budget).ok()??, source) {
        (Value::Number(number), _) => Some(number),
        (Value::Text(text), Source::Hash(_)) => number(&text).ok(),
        _ => None,
    }
}

/// A number in a hash.
pub(super) fn number(text: &[u8]) -> Result<f64, String> {
    /// The most bytes of the text that the error shows.
    const QUOTED_MAX: usize = 128;
    parse_score(text).ok_or_else(|| {
        let start = utf8_lossy(&text[..text.len().min(QUOTED_MAX)]);
        format!("Invalid numeric value: '{start}'")
    })
}

const fn float(number: Number) -> f64 {
    match number {
        Number::Signed(value) => value as f64,
        Number::Unsigned(value) => value as f64,
        Number::Float(value) => value,
    }
}

/// The matches of a path. An invalid path has none.
fn select<'e>(
    root: ValueRef<'e>,
    path: &[u8],
    budget: &RowBudget,
) -> Result<Vec<ValueRef<'e>>, String> {
    budget.spend(8 + path.len())?;
    let mut matches = Vec::new();
    let mut reserved = Ok(());
    let Some(path) = json_path(path) else {
        return Ok(matches);
    };

    let selected = path.select(root, budget.paths(), &mut |node, _| {
        reserved = budget.reserve(size_of_val(&node));
        if reserved.is_err() {
            return ControlFlow::Break(());
        }
        matches.push(node);
        ControlFlow::Continue(())
    });

    selected.map_err(|error| match error {
        PathError::OverBudget(over) => refusal(over),
        other => other.to_string(),
    })?;
    reserved.map(|()| matches)
}

/// The text of the first of `matches`, or of an array of all. There is at least one.
fn json_text(matches: &[ValueRef<'_>], dialect: u8, budget: &RowBudget) -> Result<Vec<u8>, String> {
    let mut text = Vec::new();
    // A match is no larger than the document, so it may be counted after it is printed.
    let add = |node, text: &mut Vec<u8>| {
        let before = text.len();
        print(node, text);
        budget.reserve(text.len() - before)?;
        budget.spend((text.len() - before) / 2)
    };
    if dialect < DIALECT_OF_ARRAYS {
        return add(matches[0], &mut text).map(|()| text);
    }
    for node in matches {
        text.push(if text.is_empty() { b'[' } else { b',' });
        add(*node, &mut text)?;
    }
    text.push(b']');
    Ok(text)
}
