//! The texts of one document. Most writes leave them as they are, and a fingerprint then saves the work of splitting
//! them.

use super::source::{Source, Values};
use crate::budget::RowBudget;
use crate::schema::{Field, FieldKind, Schema};
use crate::text::{Analysis, Language, Synonyms, Terms, TextField, normalize, spans};
use std::hash::{Hash, Hasher};

/// The positions that are left out between two values of a text field, so that no phrase spans both.
const GAP_BETWEEN_VALUES: u32 = 99;

/// The values of all text fields that are indexed.
#[derive(Debug, Default)]
pub(super) struct Texts {
    values: Values,
    /// Each field with the number of its values.
    fields: Vec<(TextField, usize)>,
    terms: Terms,
}

impl Texts {
    pub(super) fn clear(&mut self) {
        self.values.clear();
        self.fields.clear();
    }

    /// Adds the `values` of a field, if it is text and indexed.
    pub(super) fn add(&mut self, field: &Field, values: &Values) {
        if let FieldKind::Text(text) = field.kind
            && let Some(number) = text.number
        {
            let field = TextField {
                number,
                weight: text.weight,
                has_stems: text.has_stems,
                is_phonetic: text.is_phonetic,
                indexes_empty: field.indexes_empty,
            };
            values.strings().for_each(|text| self.values.push(text));
            self.fields.push((field, values.strings().count()));
        }
    }

    /// The language of these texts of `source`, or the reason why they cannot be indexed.
    pub(super) fn admit(
        &self,
        source: &Source<'_>,
        schema: &Schema,
        budget: &RowBudget,
    ) -> Result<Language, String> {
        let language = source.language(schema);
        source.within(budget, || {
            self.charge_for_synonyms(&schema.synonyms, language, budget)
        })?;
        Ok(language)
    }

    /// Charges `budget` for the synonyms: a term occurs once more for each of its groups.
    fn charge_for_synonyms(
        &self,
        synonyms: &Synonyms,
        language: Language,
        budget: &RowBudget,
    ) -> Result<(), String> {
        if synonyms.is_empty() {
            return Ok(());
        }

        let mut term = Vec::new();
        for text in self.values.strings() {
            for span in spans(text, language) {
                term.clear();
                normalize(&text[span], language, &mut term);
                let parts = language.parts(&term).into_iter().map(|range| &term[range]);
                for word in parts.chain([&term[..]]) {
                    for group in synonyms.groups_of(word) {
                        budget.spend(16 + group.len())?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Splits the texts into terms.
    pub(super) fn terms(&mut self, analysis: &Analysis<'_>) -> &Terms {
        self.terms.clear();
        let mut values = self.values.strings();
        for &(field, count) in &self.fields {
            for (position, value) in values.by_ref().take(count).enumerate() {
                if position > 0 {
                    self.terms.skip_positions(GAP_BETWEEN_VALUES);
                }
                self.terms.add(analysis, field, value);
            }
        }
        &self.terms
    }
}

impl Hash for Texts {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.fields.iter().for_each(|(_, count)| count.hash(state));
        self.values.strings().for_each(|text| text.hash(state));
    }
}
