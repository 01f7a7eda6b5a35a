//! The index data of one field: the backend that finds documents, and the values that sort them.

use super::documents::FREE_STEPS;
use super::source::Values;
use super::texts::Texts;
use crate::schema::{Field, FieldKind};
use crate::text;
use dovetail_indexes::{Blocks, geo, shapes};
use dovetail_seam::index::{DocId, DocSet, FieldIndex, Progress, Steps, Value};
use std::borrow::Cow;
use std::rc::Rc;

/// Buffers that are reused for each document.
#[derive(Debug, Default)]
pub(super) struct Buffers {
    /// The values of the field that is being indexed.
    pub(super) values: Values,
    /// The values of the document's text fields so far.
    pub(super) texts: Texts,
    tags: Values,
    /// The steps of all documents since the caller has set it to 0.
    pub(super) spent: u64,
}

/// How often a value could not be indexed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    pub(crate) count: u64,
    /// The last error, and its key.
    pub(crate) last: Option<(String, Vec<u8>)>,
}

impl Failures {
    pub(super) fn note(&mut self, error: &str, key: &[u8]) {
        self.count += 1;
        self.last = Some((error.to_owned(), key.to_vec()));
    }
}

/// The state of one field.
#[derive(Debug, Default)]
pub(super) struct FieldState {
    /// The index of the field. `None` with NOINDEX, and for text, because all text fields share one index.
    pub(super) member: Option<Box<dyn FieldIndex>>,
    /// With INDEXMISSING, the documents that lack the field.
    pub(super) missing: DocSet,
    /// With SORTABLE, the documents that have a list, of which only the first value is kept for sorting.
    pub(super) lists: DocSet,
    pub(super) failures: Failures,
    /// Each document's first number, with its bits inverted. So the default 0 reads as NaN, which means that there is
    /// no number.
    numbers: Blocks<u64>,
    /// The first string of a SORTABLE field.
    strings: Blocks<Option<Rc<[u8]>>>,
    string_bytes: usize,
}

impl FieldState {
    pub(super) fn new(member: Option<Box<dyn FieldIndex>>) -> Self {
        Self {
            member,
            ..Self::default()
        }
    }

    #[inline]
    pub(super) fn number(&self, doc: DocId) -> Option<f64> {
        let number = f64::from_bits(!*self.numbers.get(doc)?);
        (!number.is_nan()).then_some(number)
    }

    pub(super) fn string(&self, doc: DocId) -> Option<&Rc<[u8]>> {
        self.strings.get(doc)?.as_ref()
    }

    /// Replaces the values of `doc` by `buffers.values`. Text is only added to `buffers.texts`. Returns why a value
    /// was left out, if one does not fit the field.
    pub(super) fn put(
        &mut self,
        doc: DocId,
        field: &Field,
        buffers: &mut Buffers,
    ) -> Option<String> {
        let mut misfit = buffers.values.misfit.take();
        if field.is_sortable {
            self.put_sort_value(doc, field, &buffers.values);
        }

        let values = &buffers.values;
        let parsed_shapes: Vec<_>;
        let indexed: Vec<_> = match field.kind {
            FieldKind::Text(_) => {
                buffers.texts.add(field, values);
                return misfit;
            }
            FieldKind::Tag(tags) => {
                let keeps_case = tags.is_case_sensitive;
                let keeps_empty = field.indexes_empty;
                buffers.tags.clear();
                for value in values.strings() {
                    let add = &mut |tag: &[u8]| buffers.tags.push(tag);
                    text::tags(value, tags.separator, keeps_case, keeps_empty, add);
                }
                buffers.tags.strings().map(Value::Tag).collect()
            }
            FieldKind::Numeric => {
                // The bits are inverted, so that an empty slot (0) does not mean the number 0.
                *self.numbers.slot(doc) =
                    values.numbers.first().map_or(0, |first| !first.to_bits());
                values.numbers.iter().copied().map(Value::Number).collect()
            }
            FieldKind::Geo => {
                let point = |text| geo::parse(text).ok_or_else(|| "Invalid geo string".to_owned());
                let points = values
                    .strings()
                    .map(|text| point(text).map(Value::GeoPoint));
                fitting(points, &mut misfit)
            }
            FieldKind::Shape { .. } => {
                let shape = |text| {
                    shapes::parse(text).map_err(|error| format!("Error indexing geoshape: {error}"))
                };
                parsed_shapes = fitting(values.strings().map(shape), &mut misfit);
                parsed_shapes.iter().map(Value::Shape).collect()
            }
            FieldKind::Vector(_, settings) => {
                let vectors = values
                    .strings()
                    .map(|bytes| vector(bytes, settings.bytes()));
                let vectors = fitting(vectors, &mut misfit);
                if misfit.is_some() {
                    return misfit;
                }
                vectors
            }
        };

        // `member` is the field's own index. A field with NOINDEX has none.
        if let Some(member) = &mut self.member {
            replace(member.as_mut(), doc, &indexed);
        }
        misfit
    }

    /// Stores the first of `values` as the text by which `doc` is sorted.
    fn put_sort_value(&mut self, doc: DocId, field: &Field, values: &Values) {
        if values.is_list {
            self.lists.insert(doc);
        } else {
            self.lists.remove(doc);
        }
        let sort_value = match values.strings().next() {
            Some(first) if field.is_unnormalized => Some(Cow::Borrowed(first)),
            Some(first) => Some(text::lower(first)),
            None => None,
        };
        self.set_string(doc, sort_value.as_deref());
    }

    fn set_string(&mut self, doc: DocId, string: Option<&[u8]>) {
        if self.string(doc).map(|current| &**current) != string {
            let old = std::mem::replace(self.strings.slot(doc), string.map(Rc::from));
            self.string_bytes += string.map_or(0, <[u8]>::len);
            self.string_bytes -= old.map_or(0, |old| old.len());
        }
    }

    pub(super) fn remove(&mut self, doc: DocId) {
        if let Some(member) = &mut self.member {
            member.remove(doc);
        }
        self.missing.remove(doc);
        self.lists.remove(doc);
        self.numbers.take(doc);
        self.numbers.shrink_at(doc, |bits| *bits == 0);
        self.set_string(doc, None);
        self.strings.shrink_at(doc, Option::is_none);
    }

    /// The memory of the values for sorting.
    pub(super) fn sort_bytes(&self) -> usize {
        self.numbers.bytes() + self.strings.bytes() + self.string_bytes
    }

    /// Frees a part. Returns whether nothing is left.
    pub(super) fn drain(&mut self, steps: &mut Steps) -> bool {
        drop(
            self.member
                .take_if(|member| member.drain(steps) == Progress::Done),
        );
        self.member.is_none()
            && self.numbers.drain(steps, |_| 1) == Progress::Done
            && self.strings.drain(steps, |_| FREE_STEPS) == Progress::Done
    }
}

/// Gives `doc` these values in `member`, which may be none.
pub(super) fn replace(member: &mut dyn FieldIndex, doc: DocId, values: &[Value<'_>]) {
    match values {
        [] => member.remove(doc),
        _ => member.replace(doc, values),
    }
}

/// The values that are valid. The first error goes to `misfit`, unless that has one.
fn fitting<T>(
    values: impl Iterator<Item = Result<T, String>>,
    misfit: &mut Option<String>,
) -> Vec<T> {
    let mut valid = Vec::new();
    for value in values {
        match value {
            Ok(value) => valid.push(value),
            Err(problem) => _ = misfit.get_or_insert(problem),
        }
    }
    valid
}

pub(super) fn vector(blob: &[u8], expected: usize) -> Result<Value<'_>, String> {
    match blob.len() {
        size if size == expected => Ok(Value::Vector(blob)),
        size => Err(format!(
            "Could not add vector with blob size {size} (expected size {expected})"
        )),
    }
}
