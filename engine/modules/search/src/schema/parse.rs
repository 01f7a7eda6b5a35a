//! Reads the arguments of FT.CREATE and FT.ALTER.

use super::{
    Field, FieldKind, KeyType, Members, NARROW_TEXT_FIELDS, Schema, TagOptions, TextOptions, vector,
};
use crate::arguments::{self, ABSENT, MALFORMED, counted, whole_number};
use crate::expression::Expression;
use crate::text::{Language, StopWords, utf8_lossy};
use dovetail_base::number::parse_double;
use dovetail_command::Options as ArgReader;

/// The longest time after TEMPORARY: about a century.
pub(super) const IDLE_SECONDS_MAX: usize = u32::MAX as usize;

const PHONETIC_FORMAT: &str = "Matcher Format: <2 chars algorithm>:<2 chars language>. Support algorithms: double \
    metaphone (dm). Supported languages: English (en), French (fr), Portuguese (pt) and Spanish (es)";

/// Reads a count, and copies that many arguments.
fn owned_list(options: &mut ArgReader<'_>) -> Result<Vec<Vec<u8>>, &'static str> {
    counted(options, usize::MAX).map(|list| list.into_iter().map(Vec::from).collect())
}

impl Schema {
    /// Reads the arguments of FT.CREATE that follow the name of the index.
    pub(crate) fn parse(
        name: &[u8],
        options: &mut ArgReader<'_>,
        members: &Members,
    ) -> Result<Self, String> {
        let mut schema = Self::new(name);
        while !options.take("SCHEMA") {
            let option = options.next().ok_or("No schema found")?;
            schema.read_option(option, options)?;
        }
        if options.left() == 0 {
            return Err("Fields arguments are missing".into());
        }
        schema.read_fields(options, members)?;
        schema.options.max_text_fields |= schema.text_fields() > NARROW_TEXT_FIELDS;
        Ok(schema)
    }

    /// This schema with the fields that follow in `options`.
    pub(crate) fn with_fields(
        &self,
        options: &mut ArgReader<'_>,
        members: &Members,
    ) -> Result<Self, String> {
        let mut schema = self.clone();
        schema.read_fields(options, members)?;
        if schema.text_fields() > NARROW_TEXT_FIELDS && !schema.options.max_text_fields {
            let error = "Cannot add more fields. Declare index with wide fields to allow adding unlimited fields";
            return Err(error.into());
        }
        Ok(schema)
    }

    /// Reads the values of `option`, one of the options of FT.CREATE before `SCHEMA`.
    fn read_option(&mut self, option: &[u8], options: &mut ArgReader<'_>) -> Result<(), String> {
        let name = utf8_lossy(option).to_ascii_uppercase();
        let bad = |problem: &str| arguments::bad(&name, problem);
        let mut value = || options.next().ok_or_else(|| bad(ABSENT));

        match name.as_str() {
            "ON" => {
                let arg = value()?;
                let invalid = || format!("Invalid rule type: {}", utf8_lossy(arg));
                self.key_type = KeyType::from_name(arg).ok_or_else(invalid)?;
            }
            "FILTER" => self.filter = Some(Expression::parse(value()?)?),
            "LANGUAGE" => {
                self.language = Language::from_name(value()?).ok_or("Invalid language")?
            }
            "LANGUAGE_FIELD" => self.language_field = Some(value()?.to_vec()),
            "SCORE" => {
                let score = parse_double(value()?).filter(|score| (0.0..=1.0).contains(score));
                self.score = score.ok_or("Invalid score")?;
            }
            "SCORE_FIELD" => self.score_field = Some(value()?.to_vec()),
            "PAYLOAD_FIELD" => self.payload_field = Some(value()?.to_vec()),
            "PREFIX" => {
                self.prefixes = owned_list(options).map_err(bad)?;
                if self.prefixes.is_empty() {
                    self.prefixes.push(Vec::new());
                }
            }
            "STOPWORDS" => self.stop_words = StopWords::own(owned_list(options).map_err(bad)?),
            "TEMPORARY" => {
                let seconds = whole_number(options.next(), 0..=IDLE_SECONDS_MAX).map_err(bad)?;
                self.temporary_ms = Some(seconds as u64 * 1000);
            }
            "NOOFFSETS" => (self.options.no_offsets, self.options.no_highlight) = (true, true),
            "NOHL" => self.options.no_highlight = true,
            "NOFIELDS" => self.options.no_fields = true,
            "NOFREQS" => self.options.no_frequencies = true,
            "MAXTEXTFIELDS" => self.options.max_text_fields = true,
            "SKIPINITIALSCAN" => self.options.skip_initial_scan = true,
            // Existing keys are always indexed in the background, so this option changes nothing.
            "ASYNC" => {}
            // The set of all documents is always kept, so this option of Redis 8 changes nothing either.
            "INDEXALL" => {
                if !options.take("ENABLE") && !options.take("DISABLE") {
                    return Err(bad("Use ENABLE or DISABLE"));
                }
            }
            _ => return Err(format!("Unknown argument `{}`", utf8_lossy(option))),
        }
        Ok(())
    }

    /// Reads all remaining arguments as fields: `path [AS name] type [option ...]`.
    fn read_fields(
        &mut self,
        options: &mut ArgReader<'_>,
        members: &Members,
    ) -> Result<(), String> {
        while let Some(path) = options.next() {
            let name = if options.take("AS") {
                options.next().ok_or("AS requires an argument")?
            } else {
                path
            };
            let mut field = Field {
                name: name.to_vec(),
                path: path.to_vec(),
                kind: self.read_kind(name, options, members)?,
                is_sortable: false,
                is_unnormalized: false,
                is_indexed: true,
                indexes_empty: false,
                indexes_missing: false,
                has_suffixes: false,
            };

            while field.read_option(options)? {}
            field.read_last_options(options, self.key_type);
            self.add(field)?;
        }
        Ok(())
    }

    /// Reads the type of the field `name`.
    fn read_kind(
        &self,
        name: &[u8],
        options: &mut ArgReader<'_>,
        members: &Members,
    ) -> Result<FieldKind, String> {
        let name = utf8_lossy(name);
        let untyped = || format!("Field `{name}` does not have a type");
        let kind = options.next().ok_or_else(untyped)?.to_ascii_uppercase();
        Ok(match kind.as_slice() {
            b"TEXT" => FieldKind::Text(TextOptions {
                number: None,
                weight: 1.0,
                has_stems: true,
                is_phonetic: false,
            }),
            b"TAG" => FieldKind::Tag(TagOptions {
                separator: (self.key_type == KeyType::Hash).then_some(b','),
                is_case_sensitive: false,
            }),
            b"NUMERIC" => FieldKind::Numeric,
            b"GEO" => FieldKind::Geo,
            b"GEOSHAPE" => FieldKind::Shape {
                is_spherical: options.take("SPHERICAL") || !options.take("FLAT"),
            },
            b"VECTOR" => vector::parse(options, members)?,
            _ => return Err(format!("Invalid field type for field `{name}`")),
        })
    }
}

impl Field {
    /// Reads one of the options that directly follow the type. Returns false if the next argument is none of them.
    fn read_option(&mut self, options: &mut ArgReader<'_>) -> Result<bool, String> {
        let has_terms = matches!(self.kind, FieldKind::Text(_) | FieldKind::Tag(_));
        match &mut self.kind {
            FieldKind::Text(text) if options.take("NOSTEM") => text.has_stems = false,
            FieldKind::Text(text) if options.take("WEIGHT") => {
                let weight = options.next().and_then(parse_double);
                text.weight = weight.ok_or_else(|| arguments::bad("weight", MALFORMED))?;
            }
            FieldKind::Text(text) if options.take("PHONETIC") => {
                let matcher = options.next().ok_or("PHONETIC requires an argument")?;
                if !matches!(matcher, b"dm:en" | b"dm:fr" | b"dm:pt" | b"dm:es") {
                    return Err(PHONETIC_FORMAT.into());
                }
                text.is_phonetic = true;
            }
            FieldKind::Tag(tags) if options.take("SEPARATOR") => {
                let arg = options.next().ok_or("SEPARATOR requires an argument")?;
                let &[byte] = arg else {
                    let arg = utf8_lossy(arg);
                    return Err(format!(
                        "Tag separator must be a single character. Got `{arg}`"
                    ));
                };
                tags.separator = (byte != 0).then_some(byte);
            }
            FieldKind::Tag(tags) if options.take("CASESENSITIVE") => tags.is_case_sensitive = true,
            _ if has_terms && options.take("WITHSUFFIXTRIE") => self.has_suffixes = true,
            _ if has_terms && options.take("INDEXEMPTY") => self.indexes_empty = true,
            _ if options.take("INDEXMISSING") => self.indexes_missing = true,
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Reads SORTABLE, UNF and NOINDEX.
    fn read_last_options(&mut self, options: &mut ArgReader<'_>, key_type: KeyType) {
        let is_exact = match self.kind {
            FieldKind::Vector(..) => return,
            FieldKind::Numeric => true,
            _ => self.is_case_sensitive() || key_type == KeyType::Json,
        };
        loop {
            if options.take("SORTABLE") {
                self.is_sortable = true;
                self.is_unnormalized = options.take("UNF") || is_exact;
            } else if options.take("NOINDEX") {
                self.is_indexed = false;
            } else {
                return;
            }
        }
    }
}
