//! The definition of an index: which keys are its documents, and which of their fields are indexed.
//!
//! | module | task |
//! | --- | --- |
//! | `vector` | the attributes of a vector field |
//! | `parse` | reads the arguments of FT.CREATE and FT.ALTER |
//! | `describe` | writes such arguments |
//! | `saved` | the form in snapshots |

mod describe;
mod parse;
pub(crate) mod saved;
pub(crate) mod vector;

pub(crate) use describe::surface_name;

use crate::expression::Expression;
use crate::text::{Language, StopWords, Synonyms, lacks_feature, utf8_lossy};
use dovetail_json::path::Path;
use dovetail_seam::index::{FieldIndex, IndexType, Kind, Settings, TextFields, VectorSettings};
use std::collections::BTreeMap;

/// The start of the error for a field whose name is taken.
pub(crate) const DUPLICATE_FIELD: &str = "Duplicate field";
/// The most fields of a schema.
const FIELDS_MAX: usize = 1024;
/// The most text fields of a schema without MAXTEXTFIELDS.
const NARROW_TEXT_FIELDS: usize = 32;

/// The type of the keys that are documents.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum KeyType {
    #[default]
    Hash,
    Json,
}

impl KeyType {
    /// The argument after ON.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Hash => "HASH",
            Self::Json => "JSON",
        }
    }

    fn from_name(name: &[u8]) -> Option<Self> {
        let mut all = [Self::Hash, Self::Json].into_iter();
        all.find(|key_type| name.eq_ignore_ascii_case(key_type.name().as_bytes()))
    }
}

/// Everything that FT.CREATE, FT.ALTER and FT.SYNUPDATE have said about an index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Schema {
    pub(crate) name: Vec<u8>,
    pub(crate) key_type: KeyType,
    /// There is at least one prefix. The empty prefix stands for all keys.
    pub(crate) prefixes: Vec<Vec<u8>>,
    pub(crate) filter: Option<Expression>,
    pub(crate) language: Language,
    pub(crate) language_field: Option<Vec<u8>>,
    /// The score of a document that has no `score_field`.
    pub(crate) score: f64,
    pub(crate) score_field: Option<Vec<u8>>,
    pub(crate) payload_field: Option<Vec<u8>>,
    pub(crate) stop_words: StopWords,
    pub(crate) synonyms: Synonyms,
    /// TEMPORARY: the index and its documents are deleted after this many milliseconds without a use.
    pub(crate) temporary_ms: Option<u64>,
    pub(crate) options: Options,
    /// FT.ALTER appends fields, so the position of a field never changes.
    pub(crate) fields: Vec<Field>,
    /// The bits of the text fields with PHONETIC.
    pub(crate) phonetic_fields: TextFields,
    /// The bits of the text fields with NOSTEM.
    pub(crate) unstemmed_fields: TextFields,
    /// The position of each name in `fields`.
    positions: BTreeMap<Vec<u8>, usize>,
}

/// The options of FT.CREATE that have no value.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    pub(crate) no_offsets: bool,
    pub(crate) no_highlight: bool,
    pub(crate) no_fields: bool,
    pub(crate) no_frequencies: bool,
    pub(crate) max_text_fields: bool,
    pub(crate) skip_initial_scan: bool,
}

/// A field of a schema.
#[derive(Clone, Debug)]
pub(crate) struct Field {
    /// The name in queries and replies.
    pub(crate) name: Vec<u8>,
    /// The field of the hash, or the JSONPath.
    pub(crate) path: Vec<u8>,
    pub(crate) kind: FieldKind,
    pub(crate) is_sortable: bool,
    /// UNF: text is sorted as it is, not in lower case.
    pub(crate) is_unnormalized: bool,
    /// False after NOINDEX.
    pub(crate) is_indexed: bool,
    pub(crate) indexes_empty: bool,
    pub(crate) indexes_missing: bool,
    /// WITHSUFFIXTRIE, which is only shown and saved.
    pub(crate) has_suffixes: bool,
}

/// The type of a field, with its options.
#[derive(Clone, Debug)]
pub(crate) enum FieldKind {
    Text(TextOptions),
    Tag(TagOptions),
    Numeric,
    Geo,
    Shape {
        is_spherical: bool,
    },
    /// The algorithm, which is the name of an [`IndexType`], and its attributes.
    Vector(&'static str, VectorSettings),
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TextOptions {
    /// The position of the field's bit in [`TextFields`]; `None` with NOINDEX.
    pub(crate) number: Option<u8>,
    pub(crate) weight: f64,
    pub(crate) has_stems: bool,
    pub(crate) is_phonetic: bool,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct TagOptions {
    /// `None` if a whole value is one tag.
    pub(crate) separator: Option<u8>,
    pub(crate) is_case_sensitive: bool,
}

impl Field {
    /// The bit of an indexed text field; 0 for any other field.
    pub(crate) fn text_bit(&self) -> TextFields {
        match self.kind {
            FieldKind::Text(text) => text.number.map_or(0, |number| 1 << number),
            _ => 0,
        }
    }

    /// Whether it is a text field with NOSTEM.
    const fn lacks_stems(&self) -> bool {
        matches!(self.kind, FieldKind::Text(text) if !text.has_stems)
    }

    pub(crate) const fn is_phonetic(&self) -> bool {
        matches!(self.kind, FieldKind::Text(text) if text.is_phonetic)
    }

    pub(crate) const fn is_case_sensitive(&self) -> bool {
        matches!(self.kind, FieldKind::Tag(tags) if tags.is_case_sensitive)
    }
}

impl Schema {
    /// Whether a field of a hash holds the document's payload, score or language. Replies leave such fields out.
    pub(crate) fn hides(&self, name: &[u8]) -> bool {
        let special = [&self.payload_field, &self.score_field, &self.language_field];
        self.key_type == KeyType::Hash && special.iter().any(|field| field.as_deref() == Some(name))
    }

    /// A schema of all hashes, without options and fields.
    fn new(name: &[u8]) -> Self {
        Self {
            name: name.to_vec(),
            prefixes: vec![Vec::new()],
            score: 1.0,
            ..Self::default()
        }
    }

    /// Refuses a schema whose texts this build cannot index. One from a snapshot or a primary is kept all the same, but
    /// answers no query for a term.
    pub(crate) fn check_features(&self) -> Result<(), String> {
        if self.phonetic_fields != 0 && !cfg!(feature = "phonetic") {
            return Err(lacks_feature("PHONETIC", "phonetic"));
        }
        self.language.check_feature()
    }

    /// All fields of a hash that indexing it may look at.
    pub(crate) fn paths(&self) -> Vec<Vec<u8>> {
        let special = [&self.language_field, &self.score_field, &self.payload_field];
        let filtered = self.filter.iter().flat_map(|filter| filter.properties());
        let paths = self.fields.iter().map(|field| &field.path);
        paths
            .chain(special.into_iter().flatten())
            .chain(filtered)
            .cloned()
            .collect()
    }

    /// Whether `key` has one of the prefixes.
    #[inline]
    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The number of text fields that are indexed.
    fn text_fields(&self) -> usize {
        self.fields
            .iter()
            .filter(|field| field.text_bit() != 0)
            .count()
    }

    /// The bits of those text fields that are `wanted`.
    pub(crate) fn text_bits(&self, wanted: impl Fn(&Field) -> bool) -> TextFields {
        let fields = self.fields.iter().filter(|field| wanted(field));
        fields.fold(0, |bits, field| bits | field.text_bit())
    }

    /// Appends a field if it fits, and gives a text field its number.
    fn add(&mut self, mut field: Field) -> Result<(), String> {
        let name = utf8_lossy(&field.name);
        if self.field(&field.name).is_some() {
            return Err(format!("{DUPLICATE_FIELD} in schema - {name}"));
        }
        if self.fields.len() == FIELDS_MAX {
            return Err(format!("Schema is limited to {FIELDS_MAX} fields"));
        }
        if self.key_type == KeyType::Json && json_path(&field.path).is_none() {
            let path = utf8_lossy(&field.path);
            let index = utf8_lossy(&self.name);
            return Err(format!(
                "Invalid JSONPath '{path}' in attribute '{name}' in index '{index}'"
            ));
        }
        if field.indexes_missing && !field.is_indexed {
            return Err(format!(
                "'Field `{name}` cannot be defined with both `NOINDEX` and `INDEXMISSING`'"
            ));
        }

        if let FieldKind::Text(text) = &mut field.kind
            && field.is_indexed
        {
            let next = u8::try_from(self.text_fields()).ok();
            let next = next.filter(|next| u32::from(*next) < TextFields::BITS);
            text.number = Some(next.ok_or("Schema is limited to 128 TEXT fields")?);
        }
        if field.is_phonetic() {
            self.phonetic_fields |= field.text_bit();
        }
        if field.lacks_stems() {
            self.unstemmed_fields |= field.text_bit();
        }

        self.positions.insert(field.name.clone(), self.fields.len());
        self.fields.push(field);
        Ok(())
    }

    /// The field that queries call `name`, with its position.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(usize, &Field)> {
        // A few names are compared faster one by one.
        if self.fields.len() <= 16 {
            return self
                .fields
                .iter()
                .enumerate()
                .find(|(_, field)| field.name == name);
        }
        let position = *self.positions.get(name)?;
        Some((position, &self.fields[position]))
    }
}

/// The backends of [`FieldIndex`] that can index fields.
#[derive(Debug, Default)]
pub(crate) struct Members {
    pub(crate) seed: u64,
    /// At least one of each kind. The first that fits is used.
    pub(crate) types: Vec<&'static IndexType>,
    /// Whether the values of keys may be on disk.
    pub(crate) is_tiered: bool,
}

impl Members {
    /// The name of the algorithm for vectors that is called `name`, in any case.
    fn algorithm(&self, name: &[u8]) -> Option<&'static str> {
        let mut algorithms = self.vector_backends().chain([vector::VAMANA]);
        algorithms.find(|algorithm| name.eq_ignore_ascii_case(algorithm.as_bytes()))
    }

    fn vector_backends(&self) -> impl Iterator<Item = &'static str> {
        let for_vectors = self
            .types
            .iter()
            .filter(|member| member.kind == Kind::Vector);
        for_vectors.map(|member| member.name)
    }

    /// The backend that serves `algorithm`: that of its name, or else HNSW.
    pub(crate) fn backend_of(&self, algorithm: &str) -> &'static str {
        self.vector_backends()
            .find(|backend| *backend == algorithm)
            .unwrap_or(vector::HNSW)
    }

    /// An empty index for all text fields.
    pub(crate) fn open_text(&self) -> Box<dyn FieldIndex> {
        self.open_first(Kind::Text, None, Settings::default())
    }

    /// An empty index for `field`. `None` for text, and after NOINDEX.
    pub(crate) fn open(&self, field: &Field, key_type: KeyType) -> Option<Box<dyn FieldIndex>> {
        let mut name = None;
        let mut wanted = Settings::default();
        let kind = match field.kind {
            FieldKind::Text(_) => return None,
            FieldKind::Tag(_) => Kind::Tag,
            FieldKind::Numeric => Kind::Number,
            FieldKind::Geo => Kind::Geo,
            FieldKind::Shape { is_spherical } => {
                wanted.is_spherical = is_spherical;
                Kind::Shape
            }
            FieldKind::Vector(algorithm, settings) => {
                let backend = self.backend_of(algorithm);
                name = Some(backend);
                // A node of HNSW has room for twice `M` links.
                let links = if backend == algorithm {
                    settings.links
                } else {
                    settings.links.div_ceil(2)
                };
                wanted.vector = Some(VectorSettings { links, ..settings });
                wanted.may_be_lossy = settings.compression.is_some()
                    || (key_type == KeyType::Hash && !self.is_tiered);
                Kind::Vector
            }
        };

        if !field.is_indexed {
            return None;
        }
        Some(self.open_first(kind, name, wanted))
    }

    /// Opens an index with the first backend of this `kind`, and of this `name` if one is given.
    fn open_first(
        &self,
        kind: Kind,
        name: Option<&str>,
        settings: Settings,
    ) -> Box<dyn FieldIndex> {
        let mut types = self.types.iter();
        let member =
            types.find(|member| member.kind == kind && name.is_none_or(|name| name == member.name));
        let seed = self.seed;
        (member.expect("each kind has a member").open)(&Settings { seed, ..settings })
    }
}

/// A path that selects parts of a JSON document. A plain name stands for a member of the root.
pub(crate) fn json_path(text: &[u8]) -> Option<Path<'_>> {
    let path = Path::parse(std::str::from_utf8(text).ok()?).ok();
    path.filter(|path| !path.is_computed())
}
