//! HIGHLIGHT and SUMMARIZE: highlights the terms of a query in a text, and cuts the text to the fragments around them.

use super::{Node, Query, Test};
use crate::budget::RowBudget;
use crate::schema::{FieldKind, Schema, TextOptions};
use crate::text::{self, Language, PHONETIC_MARK, STEM_MARK, SYNONYM_MARK, phonetic, utf8_lossy};
use dovetail_base::number::parse_u64;
use dovetail_command::Options;
use dovetail_seam::index::Pattern;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

/// `LEN` is given in words, but is applied in bytes: each word counts as this many.
const WORD_BYTES: usize = 6;
/// Two hits with fewer words between them are in one fragment.
const FRAGMENT_GAP: usize = 8;
/// The longest tag or separator. The reply has one for each hit.
const MAX_MARK_BYTES: usize = 1024;

/// The steps for a byte of text, most of which find stems.
const BYTE_STEPS: usize = 16;

/// The options HIGHLIGHT and SUMMARIZE of a search.
#[derive(Clone, Debug, Default)]
pub(crate) struct Highlighter {
    highlight: Option<Highlight>,
    summary: Option<Summary>,
}

#[derive(Clone, Debug)]
struct Highlight {
    fields: BTreeSet<Vec<u8>>,
    open: Vec<u8>,
    close: Vec<u8>,
}

#[derive(Clone, Debug)]
struct Summary {
    fields: BTreeSet<Vec<u8>>,
    fragments: usize,
    /// The words in a fragment besides its hits.
    length: usize,
    separator: Vec<u8>,
}

/// A word of a text that the query asks for, or the parts of it.
#[derive(Debug)]
struct Hit {
    span: Range<usize>,
    /// The number of words before it.
    position: usize,
}

impl Highlighter {
    /// The steps that a byte of a document allows a row that is marked.
    pub(crate) const ALLOWANCE: u64 = 2 * BYTE_STEPS as u64;

    /// Reads HIGHLIGHT or SUMMARIZE with its values. Returns false if the next word is neither.
    pub(crate) fn read_option(&mut self, options: &mut Options<'_>) -> Result<bool, String> {
        if options.take("HIGHLIGHT") {
            self.highlight = Some(Highlight::read(options).ok_or("Bad arguments for HIGHLIGHT")?);
        } else if options.take("SUMMARIZE") {
            self.summary = Some(Summary::read(options).ok_or("Bad arguments for SUMMARIZE")?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether the search has one of the two options.
    pub(crate) const fn is_used(&self) -> bool {
        self.highlight.is_some() || self.summary.is_some()
    }

    /// Refuses fields that the schema does not have.
    pub(crate) fn check(&self, schema: &Schema) -> Result<(), String> {
        match self.named().find(|name| schema.field(name).is_none()) {
            Some(name) => Err(format!("No such property `{}`", utf8_lossy(name))),
            None => Ok(()),
        }
    }

    /// The text of a field as the reply has it; `None` if that is `text` itself. `language` is that of the document.
    pub(crate) fn apply(
        &self,
        query: &Query,
        schema: &Schema,
        language: Language,
        field_name: &[u8],
        text: &[u8],
        budget: &RowBudget,
    ) -> Result<Option<Vec<u8>>, String> {
        let Some(FieldKind::Text(options)) = schema.field(field_name).map(|(_, field)| &field.kind)
        else {
            return Ok(None);
        };

        // If only one of HIGHLIGHT and SUMMARIZE names FIELDS, the other applies to the same fields. If neither does,
        // both apply to all.
        let is_selected =
            self.named().next().is_none() || self.named().any(|name| name == field_name);
        let applies =
            |own: &BTreeSet<Vec<u8>>| own.contains(field_name) || (own.is_empty() && is_selected);
        let highlight = self
            .highlight
            .as_ref()
            .filter(|highlight| applies(&highlight.fields));
        let summary = self
            .summary
            .as_ref()
            .filter(|summary| applies(&summary.fields));
        if highlight.is_none() && summary.is_none() {
            return Ok(None);
        }

        budget.spend(BYTE_STEPS * text.len())?;
        let hits = hits(query, schema, *options, language, text, budget)?;
        let tags = highlight.map_or(0, |highlight| highlight.open.len() + highlight.close.len());
        let separators = summary.map_or(0, |summary| {
            summary.fragments.min(hits.len()) * summary.separator.len()
        });
        budget.reserve(text.len() + hits.len() * tags + separators)?;

        let mut out = Vec::new();
        match summary {
            Some(summary) => summary.write(text, language, &hits, highlight, &mut out),
            None => write_marked(text, 0..text.len(), &hits, highlight, &mut out),
        }
        Ok(Some(out))
    }

    /// The names after FIELDS, of both options.
    fn named(&self) -> impl Iterator<Item = &[u8]> {
        let highlighted = self
            .highlight
            .iter()
            .flat_map(|highlight| &highlight.fields);
        let summarized = self.summary.iter().flat_map(|summary| &summary.fields);
        highlighted.chain(summarized).map(Vec::as_slice)
    }
}

/// Reads FIELDS with its names, if it is there.
fn read_fields(options: &mut Options<'_>) -> Option<BTreeSet<Vec<u8>>> {
    let mut fields = BTreeSet::new();
    if options.take("FIELDS") {
        for _ in 0..read_count(options)? {
            fields.insert(options.next()?.to_vec());
        }
    }
    Some(fields)
}

fn read_count(options: &mut Options<'_>) -> Option<usize> {
    parse_u64(options.next()?)?.try_into().ok()
}

/// Reads a tag or a separator.
fn read_mark(options: &mut Options<'_>) -> Option<Vec<u8>> {
    let mark = options.next()?;
    (mark.len() <= MAX_MARK_BYTES).then(|| mark.to_vec())
}

impl Highlight {
    fn read(options: &mut Options<'_>) -> Option<Self> {
        let fields = read_fields(options)?;
        let (open, close) = if options.take("TAGS") {
            (read_mark(options)?, read_mark(options)?)
        } else {
            (b"<b>".to_vec(), b"</b>".to_vec())
        };
        Some(Self {
            fields,
            open,
            close,
        })
    }
}

impl Summary {
    fn read(options: &mut Options<'_>) -> Option<Self> {
        let mut summary = Self {
            fields: read_fields(options)?,
            fragments: 3,
            length: 20,
            separator: b"... ".to_vec(),
        };
        loop {
            if options.take("FRAGS") {
                summary.fragments = read_count(options)?;
            } else if options.take("LEN") {
                summary.length = read_count(options)?;
            } else if options.take("SEPARATOR") {
                summary.separator = read_mark(options)?;
            } else {
                return Some(summary);
            }
        }
    }

    /// Writes the fragments with the most hits in the order of the text, or its beginning if it has no hit.
    fn write(
        &self,
        text: &[u8],
        language: Language,
        hits: &[Hit],
        highlight: Option<&Highlight>,
        out: &mut Vec<u8>,
    ) {
        if hits.is_empty() {
            let terms = self.fragments.saturating_mul(self.length);
            let limit = terms.saturating_mul(WORD_BYTES);
            let last = text::spans(text, language).find(|span| span.end > limit);
            out.extend(squeezed(&text[..last.map_or(text.len(), |span| span.end)]));
            return;
        }

        let are_close = |a: &Hit, b: &Hit| b.position - a.position <= FRAGMENT_GAP;
        let mut fragments: Vec<_> = hits.chunk_by(are_close).collect();
        fragments.sort_by_key(|fragment| Reverse(fragment.len()));
        fragments.truncate(self.fragments);
        fragments.sort_by_key(|fragment| fragment[0].position);

        let terms: Vec<_> = text::spans(text, language).collect();
        // `free` is the position of the first word that no fragment has written yet.
        let mut free = 0;
        for (index, hits) in fragments.iter().enumerate() {
            let first = hits[0].position;
            let last = hits[hits.len() - 1].position;
            let between = last - first + 1 - hits.len();
            let context = (self.length.saturating_sub(between) / 2).saturating_mul(WORD_BYTES);
            let next = fragments.get(index + 1);
            let next = next.map_or(terms.len(), |fragment| fragment[0].position);

            // Add `context` bytes of words on each side, without overlapping the other fragments.
            let before = terms[free..first].iter().rev();
            let after = terms[last + 1..next].iter();
            let before = before.take_while(|span| terms[first].start - span.start < context);
            let after = after.take_while(|span| span.end - terms[last].end <= context);
            let start = terms[first - before.count()].start;
            free = last + 1 + after.count();

            let span = start..terms[free - 1].end;
            let mut fragment = Vec::new();
            write_marked(text, span, hits, highlight, &mut fragment);
            out.extend(squeezed(&fragment).chain(self.separator.iter().copied()));
        }
    }
}

/// The text with one space for each run of white space.
fn squeezed(text: &[u8]) -> impl Iterator<Item = u8> {
    let runs = text.chunk_by(|a, b| a.is_ascii_whitespace() && b.is_ascii_whitespace());
    runs.map(|run| {
        if run[0].is_ascii_whitespace() {
            b' '
        } else {
            run[0]
        }
    })
}

/// Writes a part of the text, with tags around its hits.
fn write_marked(
    text: &[u8],
    mut part: Range<usize>,
    hits: &[Hit],
    tags: Option<&Highlight>,
    out: &mut Vec<u8>,
) {
    if let Some(Highlight { open, close, .. }) = tags {
        for Hit { span, .. } in hits {
            let before = &text[part.start..span.start];
            let term = &text[span.clone()];
            for piece in [before, open, term, close] {
                out.extend_from_slice(piece);
            }
            part.start = span.end;
        }
    }
    out.extend_from_slice(&text[part]);
}

/// The words of a text that the query asks for in any field.
fn hits(
    query: &Query,
    schema: &Schema,
    options: TextOptions,
    language: Language,
    text: &[u8],
    budget: &RowBudget,
) -> Result<Vec<Hit>, String> {
    let mut terms = BTreeSet::new();
    let mut patterns = Vec::new();
    collect(&query.root, &mut terms, &mut patterns, budget)?;
    let selectors: Vec<_> = patterns
        .into_iter()
        .map(dovetail_indexes::selector)
        .collect();

    let is_wanted = |term: &[u8]| -> Result<bool, String> {
        let groups = schema.synonyms.groups_of(term);
        let group_steps = groups
            .iter()
            .map(|group| 8 + group.len() / 8)
            .sum::<usize>();
        budget.spend(selectors.len() * (2 + term.len()) + group_steps)?;
        Ok(terms.contains(term)
            || selectors.iter().any(|selects| selects(term))
            || groups
                .iter()
                .any(|group| has_marked(&terms, SYNONYM_MARK, group))
            || (options.has_stems && has_stem_of(&terms, term, language))
            || (options.is_phonetic && has_phonetic_code_of(&terms, term)))
    };

    let mut term = Vec::new();
    let mut hits = Vec::new();
    for (position, span) in text::spans(text, language).enumerate() {
        term.clear();
        text::normalize(&text[span.clone()], language, &mut term);
        if term.is_empty() || schema.stop_words.contains(&term) {
            continue;
        }

        let matched = if is_wanted(&term)? {
            Some(span)
        } else {
            matching_parts(text, span, language, is_wanted)?
        };
        hits.extend(matched.map(|span| Hit { span, position }));
    }
    Ok(hits)
}

/// The `terms` of a query include synonym groups, stems and phonetic codes, each with its `mark` in front.
fn has_marked(terms: &BTreeSet<&[u8]>, mark: u8, rest: &[u8]) -> bool {
    terms.contains(&[&[mark], rest].concat()[..])
}

fn has_stem_of(terms: &BTreeSet<&[u8]>, term: &[u8], language: Language) -> bool {
    let stem = language.indexed_stem(term);
    stem.is_some_and(|stem| has_marked(terms, STEM_MARK, stem.as_bytes()))
}

fn has_phonetic_code_of(terms: &BTreeSet<&[u8]>, term: &[u8]) -> bool {
    let code = phonetic::indexed_code(term);
    code.is_some_and(|code| has_marked(terms, PHONETIC_MARK, code.as_bytes()))
}

/// In Chinese, shorter words inside the one at `span` of `text` may match. Returns the span that
/// covers all of them for which `is_wanted` is true.
fn matching_parts(
    text: &[u8],
    span: Range<usize>,
    language: Language,
    is_wanted: impl Fn(&[u8]) -> Result<bool, String>,
) -> Result<Option<Range<usize>>, String> {
    let mut covering = None;
    for part in language.parts(&text[span.clone()]) {
        let part = span.start + part.start..span.start + part.end;
        if is_wanted(&text[part.clone()])? {
            let all = covering.get_or_insert(part.clone());
            *all = all.start.min(part.start)..all.end.max(part.end);
        }
    }
    Ok(covering)
}

/// Collects the words and the other patterns that are not negated.
fn collect<'q>(
    node: &'q Node,
    terms: &mut BTreeSet<&'q [u8]>,
    patterns: &mut Vec<&'q Pattern>,
    budget: &RowBudget,
) -> Result<(), String> {
    budget.spend(10)?;
    match &node.test {
        Test::Term(Pattern::Exact(term), _) => _ = terms.insert(term),
        Test::Term(pattern, _) => {
            if let Pattern::Fuzzy(term, _) = pattern {
                budget.spend(term.len())?;
            }
            patterns.push(pattern);
        }
        Test::Not(_) => {}
        _ => node
            .parts()
            .iter()
            .try_for_each(|part| collect(part, terms, patterns, budget))?,
    }
    Ok(())
}
