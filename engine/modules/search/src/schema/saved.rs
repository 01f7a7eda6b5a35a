//! A schema in an RDB file, in the format of Redis.
//!
//! Format: name, flags, the fields, the type of keys, the prefixes, FILTER and the three special fields, score,
//! language, stop words, synonyms, TEMPORARY. Lists begin with their length, and all strings but stop words end with a
//! NUL.

use super::parse::IDLE_SECONDS_MAX;
use super::vector::{
    COMPONENTS, COMPRESSIONS, DIMENSIONS, EFFORTS, FLAT, HNSW, LINKS, METRICS, THRESHOLDS, VAMANA,
    VAMANA_LINKS, check_compression, number_of,
};
use super::{
    Field, FieldKind, KeyType, Members, NARROW_TEXT_FIELDS, Options, Schema, TagOptions,
    TextOptions, json_path,
};
use crate::expression::Expression;
use crate::text::{Language, StopWords};
use dovetail_seam::index::{Compression, VectorSettings};
use dovetail_seam::value_type::{Damaged, ItemReader, ModuleItem};
use std::ops::RangeInclusive;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The version of the format that is written.
pub(crate) const VERSION: u16 = 23;
/// Redis 8.0 adds a number after the language.
const SINCE_INDEX_ALL: u16 = 24;
/// Redis 8.2 adds SVS-VAMANA, and changes the layout of all vector fields.
const SINCE_VAMANA: u16 = 25;
/// Redis 8.10 adds a number to HNSW fields.
const SINCE_RERANK: u16 = 27;
/// Two more numbers in HNSW fields, presumably since Redis 8.12.
const SINCE_HNSW_COMPRESSION: u16 = 28;
/// The versions that are read. Add one only when its layout is known.
pub(crate) const VERSIONS: RangeInclusive<u16> = VERSION..=SINCE_HNSW_COMPRESSION;

/// The flags of a schema.
const OFFSETS: u64 = 1;
const FIELD_MARKS: u64 = 2;
const OWN_STOP_WORDS: u64 = 8;
const FREQUENCIES: u64 = 0x10;
const HIGHLIGHTING: u64 = 0x40;
const WIDE: u64 = 0x80;
const SYNONYMS: u64 = 0x100;
const TEMPORARY: u64 = 0x200;
const HAS_PHONETIC: u64 = 0x400;
const SKIPS_SCAN: u64 = 0x1000;
const HAS_PATH: u64 = 0x4000;
const HAS_VECTOR: u64 = 0x8000;
const HAS_SUFFIXES: u64 = 0x1_0000;
const HAS_SHAPE: u64 = 0x4_0000;
const HAS_NON_EMPTY: u64 = 0x8_0000;

/// The types of fields.
const TEXT: u64 = 1;
const NUMERIC: u64 = 2;
const GEO: u64 = 4;
const TAG: u64 = 8;
const VECTOR: u64 = 16;
const SHAPE: u64 = 32;

/// The options of a field.
const SORTABLE: u64 = 1;
const NO_STEMS: u64 = 2;
const NOT_INDEXED: u64 = 4;
const PHONETIC: u64 = 8;
const UNNORMALIZED: u64 = 0x20;
const SUFFIXES: u64 = 0x40;
const INDEXES_EMPTY: u64 = 0x100;
const INDEXES_MISSING: u64 = 0x200;

/// The flags of a tag field, to which 1 is added for CASESENSITIVE.
const TAG_FLAGS: u64 = 6;
/// The codes of the algorithms for vectors. HNSW has three numbers. `NAMED_ALGORITHM` is unknown to Redis; the name of
/// an `IndexType` follows it. `COMPRESSED` is unknown too; a compression and an algorithm follow it.
const FLAT_ALGORITHM: u64 = 0;
const HNSW_ALGORITHM: u64 = 1;
const TIERED_ALGORITHM: u64 = 2;
const VAMANA_ALGORITHM: u64 = 3;
const GRAPH_ALGORITHM: [u64; 3] = [TIERED_ALGORITHM, HNSW_ALGORITHM, 0];
const NAMED_ALGORITHM: u64 = 1000;
const COMPRESSED: u64 = 1001;
/// The default of INITIAL_CAP and BLOCK_SIZE.
const CAPACITY: u64 = 1024;

const INVALID: Damaged = Damaged("the definition of an index is not valid");

/// Collects the items of a block.
#[derive(Debug, Default)]
pub(crate) struct Items(pub(crate) Vec<ModuleItem>);

impl Items {
    fn number(&mut self, number: impl Into<u64>) -> &mut Self {
        self.0.push(ModuleItem::Unsigned(number.into()));
        self
    }

    pub(crate) fn count(&mut self, count: usize) -> &mut Self {
        self.number(count as u64)
    }

    pub(crate) fn double(&mut self, number: f64) -> &mut Self {
        self.0.push(ModuleItem::Double(number));
        self
    }

    pub(crate) fn string(&mut self, string: &[u8]) -> &mut Self {
        self.0.push(ModuleItem::Text([string, b"\0"].concat()));
        self
    }

    pub(crate) fn strings(&mut self, strings: &[Vec<u8>]) {
        self.count(strings.len());
        for string in strings {
            self.string(string);
        }
    }

    fn optional(&mut self, string: Option<&[u8]>) {
        self.number(string.is_some());
        if let Some(string) = string {
            self.string(string);
        }
    }
}

/// Reads a string, and removes its NUL.
pub(crate) fn string(items: &mut ItemReader) -> Result<Vec<u8>, Damaged> {
    let mut string = items.text()?;
    string.pop_if(|last| *last == 0).ok_or(INVALID)?;
    Ok(string)
}

/// Reads a length, and then that many elements.
pub(crate) fn list<T>(
    items: &mut ItemReader,
    mut element: impl FnMut(&mut ItemReader) -> Result<T, Damaged>,
) -> Result<Vec<T>, Damaged> {
    (0..items.unsigned()?).map(|_| element(items)).collect()
}

fn optional(items: &mut ItemReader) -> Result<Option<Vec<u8>>, Damaged> {
    (items.unsigned()? != 0).then(|| string(items)).transpose()
}

fn within(items: &mut ItemReader, bounds: RangeInclusive<usize>) -> Result<usize, Damaged> {
    let number = items.number()?;
    bounds.contains(&number).then_some(number).ok_or(INVALID)
}

/// The sum of those bits that are set.
fn bits(flags: &[(bool, u64)]) -> u64 {
    flags
        .iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, bit)| *bit)
        .sum()
}

impl Schema {
    /// Appends the items of the schema.
    pub(crate) fn save(&self, items: &mut Items) {
        items
            .string(&self.name)
            .number(self.flags())
            .count(self.fields.len());

        let mut sortable = 0..;
        for field in &self.fields {
            items.string(&field.name);
            items.optional((field.path != field.name).then_some(&field.path));
            // A sortable field has its position among the sortable ones. All others have -1.
            let position = if field.is_sortable {
                sortable.next()
            } else {
                None
            };
            items.number(field.kind_code()).number(field.option_bits());
            items.number(position.unwrap_or(u64::MAX));
            field.save_kind(items, self.key_type);
        }

        items
            .string(self.key_type.name().as_bytes())
            .strings(&self.prefixes);
        for text in self.optional_texts() {
            items.optional(text);
        }
        items.double(self.score).number(self.language.number());

        if let Some(terms) = self.stop_words.own_words() {
            items
                .count(terms.len())
                .0
                .extend(terms.iter().cloned().map(ModuleItem::Text));
        }
        if !self.synonyms.is_empty() {
            items.count(self.synonyms.iter().len());
            for (term, groups) in self.synonyms.iter() {
                items.string(term).strings(groups);
            }
        }
        // The idle time in milliseconds. An index that is not temporary has -1 second.
        items.number(self.temporary_ms.unwrap_or((-1000_i64).cast_unsigned()));
    }

    /// A checksum by which the shards of a cluster compare their definitions. The order in which fields and synonyms were
    /// added does not count. It guards against accidents, not against forgery: ACL checks do not depend on it.
    pub(crate) fn checksum(&self, members: &Members) -> u64 {
        // A shard may have loaded its definition or got a copy, so only what the format keeps may count.
        let mut items = Items::default();
        self.save(&mut items);
        let kept = Self::load(&mut ItemReader::new(items.0), VERSION, members);
        let mut kept = kept.unwrap_or_else(|_| self.clone());
        kept.fields.sort_by(|one, other| one.name.cmp(&other.name));
        let mut sum = 0_u64;
        kept.commands(&mut |argv| {
            let hash = argv
                .iter()
                .fold(0, |seed, term| xxh3_64_with_seed(term, seed));
            sum = sum.wrapping_add(hash);
        });
        sum
    }

    /// The flags of the index: its options, and a summary of its fields.
    fn flags(&self) -> u64 {
        let of_field = |field: &Field| {
            let kind = field.kind_code();
            let refuses_empty = matches!(kind, TEXT | TAG) && !field.indexes_empty;
            bits(&[
                (field.is_phonetic(), HAS_PHONETIC),
                (field.path != field.name, HAS_PATH),
                (kind == VECTOR, HAS_VECTOR),
                (kind == TEXT && field.has_suffixes, HAS_SUFFIXES),
                (kind == SHAPE, HAS_SHAPE),
                (refuses_empty, HAS_NON_EMPTY),
            ])
        };

        let own = bits(&[
            (!self.options.no_offsets, OFFSETS),
            (!self.options.no_fields, FIELD_MARKS),
            (self.stop_words.own_words().is_some(), OWN_STOP_WORDS),
            (!self.options.no_frequencies, FREQUENCIES),
            (!self.options.no_highlight, HIGHLIGHTING),
            (self.options.max_text_fields, WIDE),
            (!self.synonyms.is_empty(), SYNONYMS),
            (self.temporary_ms.is_some(), TEMPORARY),
            (self.options.skip_initial_scan, SKIPS_SCAN),
        ]);
        self.fields
            .iter()
            .fold(own, |all, field| all | of_field(field))
    }

    /// Reads a schema in the format `version`, and checks it as FT.CREATE would.
    pub(crate) fn load(
        items: &mut ItemReader,
        version: u16,
        members: &Members,
    ) -> Result<Self, Damaged> {
        let mut schema = Self::new(&string(items)?);
        let flags = items.unsigned()?;
        let fields = list(items, |items| Field::load(items, version, members))?;
        schema.key_type = KeyType::from_name(&string(items)?).ok_or(INVALID)?;
        for field in fields {
            schema.add(field).map_err(|_| INVALID)?;
        }

        schema.prefixes = list(items, string)?;
        let filter = optional(items)?.map(|text| Expression::parse(&text));
        schema.filter = filter.transpose().map_err(|_| INVALID)?;
        schema.language_field = optional(items)?;
        schema.score_field = optional(items)?;
        schema.payload_field = optional(items)?;
        schema.score = items.double()?;
        schema.language = Language::from_number(items.unsigned()?).ok_or(INVALID)?;
        if version >= SINCE_INDEX_ALL {
            // INDEXALL: whether to keep the set of all documents, which is always kept here.
            items.unsigned()?;
        }

        if flags & OWN_STOP_WORDS != 0 {
            schema.stop_words = StopWords::own(list(items, ItemReader::text)?);
        }
        if flags & SYNONYMS != 0 {
            for (term, groups) in list(items, |items| Ok((string(items)?, list(items, string)?)))? {
                for group in groups {
                    schema.synonyms.add(&group, &term);
                }
            }
        }

        let idle_ms = items.unsigned()?.min(IDLE_SECONDS_MAX as u64 * 1000);
        schema.temporary_ms = (flags & TEMPORARY != 0).then_some(idle_ms);
        schema.options = Options {
            no_offsets: flags & OFFSETS == 0,
            no_highlight: flags & HIGHLIGHTING == 0,
            no_fields: flags & FIELD_MARKS == 0,
            no_frequencies: flags & FREQUENCIES == 0,
            max_text_fields: flags & WIDE != 0 || schema.text_fields() > NARROW_TEXT_FIELDS,
            skip_initial_scan: flags & SKIPS_SCAN != 0,
        };

        let is_valid = !schema.fields.is_empty()
            && !schema.prefixes.is_empty()
            && (0.0..=1.0).contains(&schema.score);
        if !is_valid {
            return Err(INVALID);
        }
        Ok(schema)
    }
}

impl Field {
    const fn kind_code(&self) -> u64 {
        match self.kind {
            FieldKind::Text(_) => TEXT,
            FieldKind::Tag(_) => TAG,
            FieldKind::Numeric => NUMERIC,
            FieldKind::Geo => GEO,
            FieldKind::Shape { .. } => SHAPE,
            FieldKind::Vector(..) => VECTOR,
        }
    }

    fn option_bits(&self) -> u64 {
        bits(&[
            (self.lacks_stems(), NO_STEMS),
            (self.is_phonetic(), PHONETIC),
            (self.is_sortable, SORTABLE),
            (!self.is_indexed, NOT_INDEXED),
            (self.is_unnormalized, UNNORMALIZED),
            (self.has_suffixes, SUFFIXES),
            (self.indexes_empty, INDEXES_EMPTY),
            (self.indexes_missing, INDEXES_MISSING),
        ])
    }

    /// Appends the items that depend on the type of the field.
    fn save_kind(&self, items: &mut Items, key_type: KeyType) {
        match self.kind {
            FieldKind::Text(text) => {
                let number = text.number.map_or(u16::MAX, u16::from);
                items.number(number).double(text.weight);
            }
            FieldKind::Tag(tags) => {
                let separator = ModuleItem::Text(vec![tags.separator.unwrap_or(0)]);
                items.number(TAG_FLAGS + u64::from(tags.is_case_sensitive));
                items.0.push(separator);
            }
            FieldKind::Numeric | FieldKind::Geo => {}
            FieldKind::Shape { is_spherical } => {
                items.number(is_spherical);
            }
            FieldKind::Vector(algorithm, settings) => {
                let path = json_path(&self.path);
                let has_several =
                    key_type == KeyType::Json && path.is_some_and(|path| path.steps().is_none());
                save_vector(items, algorithm, &settings, has_several);
            }
        }
    }

    /// Reads a field. Options that do not apply to its type are dropped.
    fn load(items: &mut ItemReader, version: u16, members: &Members) -> Result<Self, Damaged> {
        let name = string(items)?;
        let path = optional(items)?.unwrap_or_else(|| name.clone());
        let kind = items.unsigned()?;
        let options = items.unsigned()?;
        let _position = items.unsigned()?;
        let has = |option: u64| options & option != 0;
        let has_terms = matches!(kind, TEXT | TAG);
        let is_vector = kind == VECTOR;

        let kind = match kind {
            TEXT => {
                let _number = items.unsigned()?;
                let weight = items.double()?;
                if weight.is_nan() {
                    return Err(INVALID);
                }
                FieldKind::Text(TextOptions {
                    number: None,
                    weight,
                    has_stems: !has(NO_STEMS),
                    is_phonetic: has(PHONETIC),
                })
            }
            TAG => FieldKind::Tag(TagOptions {
                is_case_sensitive: items.unsigned()? & 1 != 0,
                separator: items.text()?.first().copied().filter(|byte| *byte != 0),
            }),
            NUMERIC => FieldKind::Numeric,
            GEO => FieldKind::Geo,
            SHAPE => FieldKind::Shape {
                is_spherical: items.unsigned()? != 0,
            },
            VECTOR if version >= SINCE_VAMANA => load_newer_vector(items, version, members)?,
            VECTOR => load_vector(items, members)?,
            _ => return Err(INVALID),
        };

        let is_sortable = has(SORTABLE) && !is_vector;
        Ok(Self {
            name,
            path,
            kind,
            is_sortable,
            is_unnormalized: is_sortable && has(UNNORMALIZED),
            is_indexed: is_vector || !has(NOT_INDEXED),
            indexes_empty: has_terms && has(INDEXES_EMPTY),
            indexes_missing: has(INDEXES_MISSING),
            has_suffixes: has_terms && has(SUFFIXES),
        })
    }
}

/// Appends the settings of a vector field. `has_several` says that a document may have several
/// vectors in it. The format has no place for EPSILON.
fn save_vector(items: &mut Items, algorithm: &str, settings: &VectorSettings, has_several: bool) {
    items.count(settings.bytes());
    if let Some(compression) = settings.compression {
        items.number(COMPRESSED).string(compression.name.as_bytes());
        // An optional number is stored plus 1, so that 0 can mean none.
        for number in [compression.reduce, compression.training_threshold] {
            items.count(number.map_or(0, |number| number + 1));
        }
    }

    match algorithm {
        FLAT => items.number(FLAT_ALGORITHM),
        HNSW => GRAPH_ALGORITHM.into_iter().fold(&mut *items, Items::number),
        _ => items.number(NAMED_ALGORITHM).string(algorithm.as_bytes()),
    };

    items
        .count(number_of(COMPONENTS, &settings.component))
        .count(settings.dimension);
    items.count(number_of(METRICS, &settings.metric));
    items.number(has_several).number(CAPACITY);
    match algorithm {
        // FLAT has the default BLOCK_SIZE here, after the default INITIAL_CAP above.
        FLAT => items.number(CAPACITY),
        _ => items
            .count(settings.links)
            .count(settings.ef_construction)
            .count(settings.ef_runtime),
    };
}

fn load_compression(items: &mut ItemReader) -> Result<Compression, Damaged> {
    let name = string(items)?;
    let name = COMPRESSIONS
        .into_iter()
        .find(|known| known.as_bytes() == name);
    // 0 means that there is no number, and any other is saved as one more.
    let mut optional = |bounds: RangeInclusive<usize>| {
        let number = within(items, 0..=bounds.end() + 1)?.checked_sub(1);
        if number.is_some_and(|number| !bounds.contains(&number)) {
            return Err(INVALID);
        }
        Ok(number)
    };
    Ok(Compression {
        name: name.ok_or(INVALID)?,
        reduce: optional(DIMENSIONS)?,
        training_threshold: optional(THRESHOLDS)?,
    })
}

/// Reads what [`save_vector`] has written.
fn load_vector(items: &mut ItemReader, members: &Members) -> Result<FieldKind, Damaged> {
    let _bytes = items.unsigned()?;
    let mut first = items.unsigned()?;
    let mut compression = None;
    if first == COMPRESSED {
        compression = Some(load_compression(items)?);
        first = items.unsigned()?;
    }
    let name = match first {
        FLAT_ALGORITHM => FLAT.into(),
        NAMED_ALGORITHM => string(items)?,
        // HNSW is stored as three numbers. All are read, but only the first two must match.
        _ if [first, items.unsigned()?, items.unsigned()?][..2] == GRAPH_ALGORITHM[..2] => {
            HNSW.into()
        }
        _ => return Err(INVALID),
    };
    let algorithm = members.algorithm(&name).ok_or(INVALID)?;

    let mut settings = load_vector_shape(items)?;
    settings.compression = compression;
    check_compression(&settings).map_err(|_| INVALID)?;

    let _capacity = items.unsigned()?;
    if algorithm == FLAT {
        // BLOCK_SIZE, which has no effect here.
        items.unsigned()?;
    } else {
        settings.links = within(items, LINKS)?;
        settings.ef_construction = within(items, EFFORTS)?;
        settings.ef_runtime = within(items, EFFORTS)?;
    }
    Ok(FieldKind::Vector(algorithm, settings))
}

/// Reads the four numbers that all algorithms have in all versions.
fn load_vector_shape(items: &mut ItemReader) -> Result<VectorSettings, Damaged> {
    let component = COMPONENTS[within(items, 0..=COMPONENTS.len() - 1)?].0;
    let dimension = within(items, DIMENSIONS)?;
    let metric = METRICS[within(items, 0..=METRICS.len() - 1)?].0;
    let _has_several = items.unsigned()?;
    Ok(VectorSettings::new(component, dimension, metric))
}

/// Reads a vector field in the layout that begins with [`SINCE_VAMANA`].
fn load_newer_vector(
    items: &mut ItemReader,
    version: u16,
    members: &Members,
) -> Result<FieldKind, Damaged> {
    let _bytes = items.unsigned()?;
    let (name, settings) = match items.unsigned()? {
        FLAT_ALGORITHM => (FLAT, load_vector_shape(items)?),
        TIERED_ALGORITHM => match items.unsigned()? {
            HNSW_ALGORITHM => (HNSW, load_hnsw(items, version)?),
            VAMANA_ALGORITHM => (VAMANA, load_vamana(items)?),
            _ => return Err(INVALID),
        },
        _ => return Err(INVALID),
    };

    check_compression(&settings).map_err(|_| INVALID)?;
    let algorithm = members.algorithm(name.as_bytes()).ok_or(INVALID)?;
    Ok(FieldKind::Vector(algorithm, settings))
}

fn load_hnsw(items: &mut ItemReader, version: u16) -> Result<VectorSettings, Damaged> {
    let _swap_threshold = items.unsigned()?;
    let mut settings = load_vector_shape(items)?;
    settings.links = parameter(items, LINKS)?.unwrap_or(settings.links);
    settings.ef_construction = parameter(items, EFFORTS)?.unwrap_or(settings.ef_construction);
    settings.ef_runtime = parameter(items, EFFORTS)?.unwrap_or(settings.ef_runtime);
    settings.epsilon = epsilon(items)?.unwrap_or(settings.epsilon);

    if version >= SINCE_HNSW_COMPRESSION {
        let code = items.unsigned()?;
        settings.compression = compression_of(code, parameter(items, THRESHOLDS)?);
    }
    if version >= SINCE_RERANK {
        // Distances are always exact here.
        let _reranks = items.unsigned()?;
    }
    Ok(settings)
}

fn load_vamana(items: &mut ItemReader) -> Result<VectorSettings, Damaged> {
    let training_threshold = parameter(items, THRESHOLDS)?;
    let mut settings = load_vector_shape(items)?;
    settings.compression = compression_of(items.unsigned()?, training_threshold);
    settings.links = parameter(items, LINKS)?.unwrap_or(VAMANA_LINKS);
    settings.ef_construction = parameter(items, EFFORTS)?.unwrap_or(settings.ef_construction);
    let _reduced_dimension = items.unsigned()?;
    settings.ef_runtime = parameter(items, EFFORTS)?.unwrap_or(settings.ef_runtime);
    settings.epsilon = epsilon(items)?.unwrap_or(settings.epsilon);
    Ok(settings)
}

/// Reads a parameter of a graph. `None` for 0, which stands for the default.
fn parameter(
    items: &mut ItemReader,
    bounds: RangeInclusive<usize>,
) -> Result<Option<usize>, Damaged> {
    match items.number()? {
        0 => Ok(None),
        number if bounds.contains(&number) => Ok(Some(number)),
        _ => Err(INVALID),
    }
}

/// Like [`parameter`], for EPSILON.
fn epsilon(items: &mut ItemReader) -> Result<Option<f64>, Damaged> {
    let share = items.double()?;
    Ok((share > 0.0).then_some(share))
}

/// Every compression of Redis becomes SQ8, which the built-in backends use for all of them.
fn compression_of(code: u64, training_threshold: Option<usize>) -> Option<Compression> {
    (code != 0).then_some(Compression {
        name: COMPRESSIONS[0],
        reduce: None,
        training_threshold,
    })
}
