//! Refuses a client's write of a vector that no index can take, because no search would find its document.
//!
//! Indexes with different dimensions can share a field, so one that takes the vector is enough. Vectors that are stored
//! already are not judged again.

use super::fields::vector;
use super::source::{DIALECT_OF_ARRAYS, Source, Values};
use super::{Catalog, DB, Index};
use crate::budget::RowBudget;
use crate::expression::Value;
use crate::schema::{Field, FieldKind, KeyType};
use crate::text::utf8_lossy;
use dovetail_command::cold::with_fields;
use dovetail_command::module::PlannedWrite;
use dovetail_command::{CmdError, Ctx, Outcome};
use dovetail_dataset::keyspace::Entry;
use dovetail_json::{ValueRef, planned_document};
use std::cell::Ref;
use std::rc::Rc;

impl Catalog {
    pub(super) fn has_vector_index_for(&self, key: &[u8]) -> bool {
        let prefixes = self.prefixes.borrow();
        let mut indexes = prefixes.covering(key);
        indexes.any(|index| index.borrow().schema().fields.iter().any(is_vector))
    }

    pub(super) fn check_vectors(
        &self,
        ctx: &Ctx<'_>,
        key: &[u8],
        write: PlannedWrite<'_>,
    ) -> Outcome {
        let write = Write::new(ctx, key, write);
        let prefixes = self.prefixes.borrow();
        let mut indexes: Vec<Ref<'_, Index>> =
            prefixes.covering(key).map(|index| index.borrow()).collect();
        indexes.retain(|index| index.schema().key_type == write.key_type());

        for index in &indexes {
            for field in index
                .schema()
                .fields
                .iter()
                .filter(|field| is_vector(field))
            {
                let Some(problem) = write.misfit(field) else {
                    continue;
                };
                let is_tolerated = !write.passes_filter(index)?
                    || write.keeps(field)?
                    || write.is_taken_by_another(field, &indexes)?
                    || write.is_base64(field)
                    || write.is_redisvl_migration(index, field);
                if !is_tolerated {
                    let [field, index] =
                        [&field.name, &index.schema().name].map(|name| utf8_lossy(name));
                    return Err(CmdError::text(format!(
                        "ERR The vector does not fit the field '{field}' of the index '{index}': {problem}"
                    )));
                }
            }
        }
        Ok(())
    }
}

const fn is_vector(field: &Field) -> bool {
    matches!(field.kind, FieldKind::Vector(..))
}

/// A write that is being judged.
struct Write<'w, 'c> {
    ctx: &'w Ctx<'c>,
    key: &'w [u8],
    /// The fields of a hash, each followed by its value.
    fields: &'w [&'w [u8]],
    /// The new JSON document.
    document: Option<ValueRef<'w>>,
}

impl<'w, 'c> Write<'w, 'c> {
    fn new(ctx: &'w Ctx<'c>, key: &'w [u8], write: PlannedWrite<'w>) -> Self {
        let fields = match write {
            PlannedWrite::Fields(fields) => fields,
            PlannedWrite::Json(_) => &[],
        };
        Self {
            ctx,
            key,
            fields,
            document: planned_document(write),
        }
    }

    const fn key_type(&self) -> KeyType {
        if self.document.is_some() {
            KeyType::Json
        } else {
            KeyType::Hash
        }
    }

    /// The last value that the write has for the field `name` of the hash.
    fn written(&self, name: &[u8]) -> Option<&'w [u8]> {
        let mut pairs = self.fields.as_chunks().0.iter();
        pairs
            .rfind(|[field, _]| *field == name)
            .map(|[_, value]| *value)
    }

    fn old_entry(&self) -> Option<Entry<'w>> {
        let keyspace = &*self.ctx.keyspace;
        keyspace.peek_db(DB).peek(&keyspace.key(self.key))
    }

    /// Calls `read` with the value that the key has now, of which it may look at these `paths`.
    fn with_old<T>(
        &self,
        paths: &[Vec<u8>],
        read: impl FnOnce(Option<Source<'_>>) -> T,
    ) -> Result<T, CmdError> {
        match self.old_entry() {
            Some(entry) => with_fields(self.ctx.keyspace, entry, paths, |entry| {
                read(Source::of(entry, self.key_type()))
            }),
            None => Ok(read(None)),
        }
    }

    /// Why `field` cannot take the value that it would get.
    fn misfit(&self, field: &Field) -> Option<String> {
        if let Some(root) = self.document {
            let mut values = Values::default();
            let read = Source::Json(root).read(field, &mut values, &RowBudget::default());
            return read.ok().and(values.misfit);
        }

        let FieldKind::Vector(_, settings) = field.kind else {
            return None;
        };
        let blob = self.written(&field.path).filter(|blob| !blob.is_empty())?;
        vector(blob, settings.bytes()).err()
    }

    fn passes_filter(&self, index: &Index) -> Result<bool, CmdError> {
        if self.document.is_some() || index.schema().filter.is_none() {
            let source = self.document.map(Source::Json);
            return Ok(index.passes_filter(self.key, source.as_ref(), &|_| None));
        }
        self.with_old(&index.schema().paths(), |old| {
            index.passes_filter(self.key, old.as_ref(), &|name| self.written(name))
        })
    }

    /// Whether the write leaves the value of `field` in the JSON document as it is.
    fn keeps(&self, field: &Field) -> Result<bool, CmdError> {
        let Some(root) = self.document else {
            return Ok(false);
        };
        let new = json_at(Source::Json(root), field);
        self.with_old(&[], |old| old.is_some_and(|old| json_at(old, field) == new))
    }

    /// Whether a field of any of the `indexes` takes the value that `field` does not.
    fn is_taken_by_another(
        &self,
        field: &Field,
        indexes: &[Ref<'_, Index>],
    ) -> Result<bool, CmdError> {
        // Two JSONPaths can spell the same place.
        let has_same_value = |other: &Field| match self.document.map(Source::Json) {
            Some(source) => json_at(source, other) == json_at(source, field),
            None => other.path == field.path,
        };
        let takes = |other: &Field| {
            is_vector(other) && self.misfit(other).is_none() && has_same_value(other)
        };

        for index in indexes {
            if index.schema().fields.iter().any(takes) && self.passes_filter(index)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Whether the hash gets a vector of the right size in Base64. Redis OM for Python stores all vectors of a `HashModel`
    /// so, and reads them back (`test_hashmodel_vector_field_with_list`).
    fn is_base64(&self, field: &Field) -> bool {
        let (FieldKind::Vector(_, settings), Some(text)) = (&field.kind, self.written(&field.path))
        else {
            return false;
        };
        let is_digit = |byte: &&u8| byte.is_ascii_alphanumeric() || b"+/".contains(byte);
        let (digits, padding) = text.split_at(text.iter().take_while(is_digit).count());

        text.len().is_multiple_of(4)
            && digits.len() == (4 * settings.bytes()).div_ceil(3)
            && matches!(padding, b"" | b"=" | b"==")
    }

    /// Whether RedisVL writes a vector with another type of components into an index that is in use. It does so to roll back a
    /// quantization, before it replaces the index, and to provoke failures (`TestHashIndexingFailuresValidation`).
    fn is_redisvl_migration(&self, index: &Index, field: &Field) -> bool {
        let (FieldKind::Vector(_, settings), Some(blob)) = (&field.kind, self.written(&field.path))
        else {
            return false;
        };
        let library = self.ctx.server.library_name(self.ctx.conn);
        let sizes = [1, 2, 4, 8].map(|component_bytes| component_bytes * settings.dimension);

        library.starts_with(b"redis-py(redisvl_")
            && sizes.contains(&blob.len())
            && (index.counted_docs() > 0 || self.old_entry().is_some())
    }
}

/// The JSON text of all matches of the path of `field`.
fn json_at(source: Source<'_>, field: &Field) -> Option<Rc<[u8]>> {
    let budget = RowBudget::default();
    match source.within(&budget, || {
        source.load(&field.path, DIALECT_OF_ARRAYS, &budget)
    }) {
        Ok(Some(Value::Text(text))) => Some(text),
        _ => None,
    }
}
