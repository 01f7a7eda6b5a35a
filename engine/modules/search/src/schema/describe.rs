//! The arguments that describe a schema: in FT.INFO, and in the commands that build it again.

use super::vector::attributes;
use super::{Field, FieldKind, Options, Schema};

/// The arguments of a command.
#[derive(Default)]
struct Command(Vec<Vec<u8>>);

impl Command {
    fn arg(&mut self, arg: impl AsRef<[u8]>) -> &mut Self {
        self.0.push(arg.as_ref().to_vec());
        self
    }

    fn number(&mut self, number: impl ToString) -> &mut Self {
        self.arg(number.to_string())
    }

    fn list(&mut self, argv: &[Vec<u8>]) {
        self.number(argv.len()).0.extend_from_slice(argv);
    }

    /// Gives the arguments to `out`, and begins the next command.
    fn send(&mut self, out: &mut dyn FnMut(&[&[u8]])) {
        out(&self.0.iter().map(Vec::as_slice).collect::<Vec<_>>());
        self.0.clear();
    }
}

/// The names of those `flags` that are set.
fn names(flags: &[(bool, &'static str)]) -> Vec<&'static str> {
    flags
        .iter()
        .filter(|(is_set, _)| *is_set)
        .map(|(_, name)| *name)
        .collect()
}

/// The coordinate system of a GEOSHAPE field, as FT.CREATE calls it.
pub(crate) const fn surface_name(is_spherical: bool) -> &'static str {
    if is_spherical { "SPHERICAL" } else { "FLAT" }
}

impl Options {
    /// The options as FT.INFO shows them.
    pub(crate) fn names(self) -> Vec<&'static str> {
        names(&[
            (self.no_frequencies, "NOFREQS"),
            (self.no_fields, "NOFIELDS"),
            (self.no_offsets, "NOOFFSETS"),
            (self.no_highlight, "NOHL"),
            (self.max_text_fields, "MAXTEXTFIELDS"),
        ])
    }
}

impl FieldKind {
    /// The type, as FT.CREATE calls it.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Text(_) => "TEXT",
            Self::Tag(_) => "TAG",
            Self::Numeric => "NUMERIC",
            Self::Geo => "GEO",
            Self::Shape { .. } => "GEOSHAPE",
            Self::Vector(..) => "VECTOR",
        }
    }
}

impl Field {
    /// The options that have no value, in the order of FT.INFO.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        names(&[
            (self.is_case_sensitive(), "CASESENSITIVE"),
            (self.is_sortable, "SORTABLE"),
            (self.is_unnormalized, "UNF"),
            (self.lacks_stems(), "NOSTEM"),
            (!self.is_indexed, "NOINDEX"),
            (self.has_suffixes, "WITHSUFFIXTRIE"),
            (self.indexes_empty, "INDEXEMPTY"),
            (self.indexes_missing, "INDEXMISSING"),
        ])
    }

    /// Appends the arguments that define this field in FT.CREATE or FT.ALTER.
    fn write(&self, command: &mut Command) {
        command
            .arg(&self.path)
            .arg("AS")
            .arg(&self.name)
            .arg(self.kind.name());

        match self.kind {
            FieldKind::Text(text) => {
                command.arg("WEIGHT").number(text.weight);
                if text.is_phonetic {
                    command.arg("PHONETIC").arg("dm:en");
                }
            }
            FieldKind::Tag(tags) => {
                let separator = [tags.separator.unwrap_or(0)];
                command.arg("SEPARATOR").arg(separator);
            }
            FieldKind::Numeric | FieldKind::Geo => {}
            FieldKind::Shape { is_spherical } => {
                command.arg(surface_name(is_spherical));
            }
            FieldKind::Vector(algorithm, settings) => {
                let attributes = attributes(algorithm, &settings);
                command.arg(algorithm).number(2 * attributes.len());
                for (name, value) in attributes {
                    command.arg(name).arg(value);
                }
            }
        }

        // The parser accepts these three flags only after all others.
        let is_last = |flag: &&str| matches!(*flag, "SORTABLE" | "UNF" | "NOINDEX");
        let (last, first): (Vec<_>, Vec<_>) = self.flags().into_iter().partition(is_last);
        command
            .0
            .extend(first.into_iter().chain(last).map(Vec::from));
    }
}

impl Schema {
    /// Gives `out` the commands that build this schema in an empty database. Each field has a command of its own:
    /// otherwise one that is named like an option would be taken for an option of the field before it.
    pub(crate) fn commands(&self, out: &mut dyn FnMut(&[&[u8]])) {
        let mut command = Command::default();
        command.arg("FT._CREATEIFNX").arg(&self.name);
        command.arg("ON").arg(self.key_type.name());
        command.arg("PREFIX").list(&self.prefixes);
        command.arg("LANGUAGE").arg(self.language.name());
        command.arg("SCORE").number(self.score);

        let options = ["FILTER", "LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD"];
        for (option, value) in options.into_iter().zip(self.optional_texts()) {
            if let Some(value) = value {
                command.arg(option).arg(value);
            }
        }
        if let Some(stop_words) = self.stop_words.own_words() {
            command.arg("STOPWORDS").list(stop_words);
        }
        if let Some(ms) = self.temporary_ms {
            command.arg("TEMPORARY").number(ms / 1000);
        }
        command
            .0
            .extend(self.options.names().into_iter().map(Vec::from));
        if self.options.skip_initial_scan {
            command.arg("SKIPINITIALSCAN");
        }

        command.arg("SCHEMA");
        for (position, field) in self.fields.iter().enumerate() {
            if position > 0 {
                command.arg("FT._ALTERIFNX").arg(&self.name);
                command.arg("SCHEMA").arg("ADD");
            }
            field.write(&mut command);
            command.send(out);
        }

        for (term, groups) in self.synonyms.iter() {
            for group in groups {
                out(&[b"FT.SYNUPDATE", &self.name, group, b"SKIPINITIALSCAN", term]);
            }
        }
    }

    /// The values of FILTER, LANGUAGE_FIELD, SCORE_FIELD and PAYLOAD_FIELD.
    pub(crate) fn optional_texts(&self) -> [Option<&[u8]>; 4] {
        [
            self.filter.as_ref().map(|filter| filter.text()),
            self.language_field.as_deref(),
            self.score_field.as_deref(),
            self.payload_field.as_deref(),
        ]
    }
}
