//! The parts of a query that ask for terms and tags.

use super::lexer::{Kind, Token};
use super::parser::{Parser, Part};
use super::{Expander, Node, Proximity, Test};
use crate::text::{
    self, Language, PHONETIC_MARK, STEM_MARK, SYNONYM_MARK, chinese, phonetic, unescape,
};
use dovetail_seam::index::{Pattern, TextFields};
use std::ops::Range;

/// The tokens that stand for one term.
pub(super) const TERMS: &[Kind] = &[Kind::Word, Kind::Number, Kind::Parameter, Kind::Quoted];
/// The tokens that select many terms.
pub(super) const PATTERNS: &[Kind] = &[Kind::Prefix, Kind::Suffix, Kind::Infix, Kind::Wildcard];

/// The most bytes between a star of a wildcard and the next one. They are compared at each position of a term.
const WILDCARD_PART_MAX: usize = 128;

/// The steps for splitting a byte of Chinese text.
const SPLIT_STEPS: u64 = 4;

const NEEDS_INDEXEMPTY: &str =
    "Use `INDEXEMPTY` in field creation in order to index and query for empty strings";

/// Whether a term keeps its case. Only the tags of a CASESENSITIVE field do.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Case {
    Keep,
    Lower,
}

/// Whether terms stand between quotes. There they match exactly, without stems or synonyms.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quoting {
    Quoted,
    Unquoted,
}

/// Whether these alternatives are a term followed by its stems, synonyms and phonetic code.
pub(super) fn is_expansion(parts: &[Node]) -> bool {
    matches!(parts.get(1).map(|part| &part.test),
        Some(Test::Term(Pattern::Exact(term), _)) if !text::is_plain_word(term))
}

/// A term of the query as the index has it.
fn plain(raw: &[u8]) -> Vec<u8> {
    text::lower(&unescape(raw)).into_owned()
}

impl<'q> Parser<'q> {
    /// Parses a term, a pattern or a phrase; in dialect 1 also several terms side by side. The
    /// result is `None` if there are only stop words.
    pub(super) fn terms(&mut self) -> Part {
        self.reading.schema.check_features()?;
        match self.kind() {
            Kind::Mark(b'%') => self.fuzzy().map(Some),
            Kind::Mark(b'"') => self.terms_in_quotes().map(Some),
            Kind::Quoted => self.phrase().map(Some),
            kind if PATTERNS.contains(&kind) => {
                let pattern = self.pattern(Case::Lower)?;
                self.split_pattern(pattern).map(Some)
            }
            _ if self.is_at_stop_word() => {
                self.lexer.advance();
                Ok(None)
            }
            _ if self.is_dialect_1() => {
                let terms = self.adjacent_terms(Quoting::Unquoted)?;
                Ok(self.all_of(terms))
            }
            _ => {
                let token = self.take(TERMS)?;
                let words = self.words(token, Quoting::Unquoted)?;
                Ok(self.all_of(words))
            }
        }
    }

    /// Parses what follows `@name:{`: tags with `|` between them, and the closing brace.
    pub(super) fn tags(&mut self, name: Token<'q>) -> Result<Test, String> {
        let tag_field = self.field(name, Some("TAG"))?;
        let case = match tag_field {
            Some((_, field)) if field.is_case_sensitive() => Case::Keep,
            _ => Case::Lower,
        };

        let mut patterns = Vec::new();
        let mut has_empty_literal = false;
        loop {
            let is_parameter = self.lexer.token.is_parameter;
            let pattern = self.tag(case)?;
            has_empty_literal |= !is_parameter && pattern == Pattern::Exact(Vec::new());
            patterns.push(pattern);
            // Dialect 1 takes any number of closing braces, and goes on with the list after them.
            while self.is_dialect_1() && self.eat(b'}') {}
            if !self.eat(b'|') {
                break;
            }
        }
        if !self.is_dialect_1() {
            self.require(b'}')?;
        }

        let Some((field, definition)) = tag_field else {
            return Ok(Test::Nothing);
        };
        if has_empty_literal && !definition.indexes_empty {
            return Err(NEEDS_INDEXEMPTY.to_owned());
        }
        Ok(Test::Tags { field, patterns })
    }

    /// One tag of a list. Its terms get single spaces between them.
    fn tag(&mut self, case: Case) -> Result<Pattern, String> {
        if PATTERNS.contains(&self.kind()) {
            return self.pattern(case);
        }
        let mut tag = Vec::new();
        loop {
            let token = self.take(TERMS)?;
            tag.extend(unescape(self.value(token)?));
            if !TERMS.contains(&self.kind()) {
                break;
            }
            tag.push(b' ');
        }
        if case == Case::Lower {
            tag = text::lower(&tag).into_owned();
        }
        Ok(Pattern::Exact(tag))
    }

    /// One of [`PATTERNS`].
    fn pattern(&mut self, case: Case) -> Result<Pattern, String> {
        let token = self.take(PATTERNS)?;
        let mut value = self.value(token)?.to_vec();
        if case == Case::Lower {
            value = text::lower(&value).into_owned();
        }
        Ok(match token.kind {
            Kind::Prefix => Pattern::Prefix(unescape(&value)),
            Kind::Suffix => Pattern::Suffix(unescape(&value)),
            Kind::Infix => Pattern::Infix(unescape(&value)),
            _ if longest_part(&value) > WILDCARD_PART_MAX => {
                return Err(format!(
                    "A wildcard may have at most {WILDCARD_PART_MAX} bytes after each `*`"
                ));
            }
            _ => Pattern::Wildcard(value),
        })
    }

    /// A term between one, two or three pairs of `%`.
    fn fuzzy(&mut self) -> Result<Node, String> {
        let mut distance = 0;
        while distance < 3 && self.eat(b'%') {
            distance += 1;
        }
        let token = self.take(TERMS)?;
        (0..distance).try_for_each(|_| self.require(b'%'))?;
        let term = plain(self.value(token)?);
        self.check_findable(&term)?;
        Ok(self.leaf(Pattern::Fuzzy(term, distance)))
    }

    /// A text in quotes, from dialect 2. It is split like a document, but keeps its stop words.
    fn phrase(&mut self) -> Result<Node, String> {
        let token = self.lexer.advance();
        if token.text.is_empty() {
            let empty = self.term(token)?;
            return Ok(self.leaf(Pattern::Exact(empty)));
        }

        self.check_findable(token.text)?;
        let language = self.reading.language;
        if self.needs_split(token.text) {
            self.spend(SPLIT_STEPS * token.text.len() as u64)?;
        }

        // No document has a stop word, but it can have one joined to the word on the next line.
        let mut all = Vec::new();
        let mut done = 0;
        for joined in text::joined_words(token.text) {
            let words = &token.text[joined.clone()];
            let is_stop_word = |span: Range<usize>| self.is_stop_word(&text::lower(&words[span]));
            if text::spans(words, language).any(is_stop_word) {
                self.push_words(&token.text[done..joined.start], &mut all)?;
                self.push_word(words, &mut all)?;
                done = joined.end;
            }
        }
        self.push_words(&token.text[done..], &mut all)?;
        Ok(phrase_of(all))
    }

    fn push_words(&self, text: &[u8], phrase: &mut Vec<Node>) -> Result<(), String> {
        text::spans(text, self.reading.language)
            .try_for_each(|span| self.push_word(&text[span], phrase))
    }

    fn push_word(&self, raw: &[u8], phrase: &mut Vec<Node>) -> Result<(), String> {
        let mut term = Vec::new();
        text::normalize(raw, self.reading.language, &mut term);
        self.use_room(term.len())?;
        if !term.is_empty() {
            phrase.push(self.leaf(Pattern::Exact(term)));
        }
        Ok(())
    }

    /// A phrase in dialect 1, where each quote is a token. In the others such a token is a quote that is never closed.
    fn terms_in_quotes(&mut self) -> Result<Node, String> {
        self.lexer.advance();
        if !self.is_dialect_1() || self.is_at_stop_word() {
            return Err(self.unexpected());
        }
        let mut terms = self.adjacent_terms(Quoting::Quoted)?;
        self.require(b'"')?;
        Ok(match terms.len() {
            1 => Node {
                is_quoted: true,
                ..terms.remove(0)
            },
            _ => phrase_of(terms),
        })
    }

    /// Terms side by side in dialect 1. Only in quotes may stop words and numbers follow the second term.
    fn adjacent_terms(&mut self, quoting: Quoting) -> Result<Vec<Node>, String> {
        let is_quoted = quoting == Quoting::Quoted;
        let first = self.take(TERMS)?;
        let mut terms = self.words(first, quoting)?;
        let mut is_second = true;
        loop {
            let is_stop_word = self.is_at_stop_word();
            let belongs = match self.kind() {
                Kind::Word => !is_stop_word || (is_quoted && !is_second),
                Kind::Number => is_quoted || is_second,
                _ => false,
            };
            if !belongs {
                return Ok(terms);
            }

            let token = self.lexer.advance();
            if !is_stop_word {
                terms.extend(self.words(token, quoting)?);
                is_second = false;
            }
        }
    }

    fn is_at_stop_word(&self) -> bool {
        self.kind() == Kind::Word && self.is_stop_word(&text::lower(self.lexer.token.text))
    }

    fn is_stop_word(&self, word: &[u8]) -> bool {
        !self.reading.keeps_stop_words && self.reading.schema.stop_words.contains(word)
    }

    /// Refuses a Chinese term if this build could not split all documents into words, because it would miss them.
    fn check_findable(&self, term: &[u8]) -> Result<(), String> {
        if self.reading.has_unsplit_texts && chinese::has_han(term) {
            return Language::CHINESE.check_feature();
        }
        Ok(())
    }

    /// Whether `term` may be several words. Unlike stems, they are needed in each part of a query.
    fn needs_split(&self, term: &[u8]) -> bool {
        self.reading.language.is_chinese() && !term.is_ascii()
    }

    /// The words of a Chinese term, without the stop words.
    fn split(&self, term: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        self.spend(SPLIT_STEPS * term.len() as u64)?;
        let mut words = Vec::new();
        for span in chinese::Words::new(term, 0..term.len()) {
            self.use_room(span.len())?;
            let mut word = term[span].to_vec();
            chinese::narrow(&mut word, 0);
            if !self.is_stop_word(&word) {
                words.push(word);
            }
        }
        Ok(words)
    }

    /// The node for `pattern`. In Chinese, the text beside its stars can be a piece of one word or
    /// several words, so the node matches either.
    fn split_pattern(&self, pattern: Pattern) -> Result<Node, String> {
        if let Pattern::Prefix(text) | Pattern::Suffix(text) | Pattern::Wildcard(text) = &pattern {
            self.check_findable(text)?;
        }
        let (Pattern::Prefix(text) | Pattern::Suffix(text) | Pattern::Infix(text)) = &pattern
        else {
            return Ok(self.leaf(pattern));
        };
        if !self.needs_split(text) {
            return Ok(self.leaf(pattern));
        }

        // The left star goes to the first word, and the right star to the last.
        let has_left_star = matches!(pattern, Pattern::Suffix(_) | Pattern::Infix(_));
        let has_right_star = matches!(pattern, Pattern::Prefix(_) | Pattern::Infix(_));
        let words = self.split(text)?;
        let count = words.len();
        let parts = words.into_iter().zip(1..).map(|(word, number)| {
            let is_open_left = has_left_star && number == 1;
            let is_open_right = has_right_star && number == count;
            self.leaf(match (is_open_left, is_open_right) {
                (true, true) => Pattern::Infix(word),
                (true, false) => Pattern::Suffix(word),
                (false, true) => Pattern::Prefix(word),
                (false, false) => Pattern::Exact(word),
            })
        });

        let whole = self.leaf(pattern);
        Ok(match self.all_of(parts.collect()) {
            Some(words) if words != whole => Test::Or(vec![whole, words]).into(),
            _ => whole,
        })
    }

    /// The words of a token: one, except in Chinese.
    fn words(&mut self, token: Token<'q>, quoting: Quoting) -> Result<Vec<Node>, String> {
        let term = self.term(token)?;
        let is_number = token.kind == Kind::Number && !self.is_dialect_1();
        let node = |word| {
            if quoting == Quoting::Quoted || is_number || self.is_verbatim {
                Ok(self.leaf(Pattern::Exact(word)))
            } else {
                self.expanded(word)
            }
        };
        if self.needs_split(&term) {
            self.split(&term)?.into_iter().map(node).collect()
        } else {
            Ok(vec![node(term)?])
        }
    }

    /// Query expansion: a node that matches `term`, its synonyms, terms that sound alike or have
    /// the same stem, and that stem itself.
    fn expanded(&self, term: Vec<u8>) -> Result<Node, String> {
        let expander = self.reading.expander;
        let schema = &self.reading.schema;
        let fields = self.fields();

        let mut others = Vec::new();
        if expander.includes(Expander::Synonyms) {
            for group in schema.synonyms.groups_of(&term) {
                others.push(([&[SYNONYM_MARK][..], group].concat(), fields));
            }
        }
        if expander.includes(Expander::Phonetic)
            && self.has_phonetic(fields)
            && let Some(code) = phonetic::code(&term)
        {
            others.push(([&[PHONETIC_MARK], code.as_bytes()].concat(), fields));
        }

        // A field with NOSTEM has no marked stems, but it can have the stem as a word of its own.
        let stemmed_fields = fields & !schema.unstemmed_fields;
        let has_only_unstemmed_fields = fields != 0 && stemmed_fields == 0;
        if expander.includes(Expander::Stems)
            && !has_only_unstemmed_fields
            && let Some(stem) = self.reading.language.stem(&term)
        {
            others.push(([&[STEM_MARK], stem.as_bytes()].concat(), fields));
            if stem.as_bytes() != term {
                others.push((stem.as_bytes().to_vec(), stemmed_fields));
            }
        }

        let term = self.leaf(Pattern::Exact(term));
        if others.is_empty() {
            return Ok(term);
        }
        let mut parts = vec![term];
        for (other, fields) in others {
            self.use_room(other.len())?;
            parts.push(Test::Term(Pattern::Exact(other), fields).into());
        }
        Ok(Test::Or(parts).into())
    }

    /// The term of a token. The empty one needs a field that can have it, unless it is the value of a parameter.
    fn term(&mut self, token: Token<'q>) -> Result<Vec<u8>, String> {
        let term = plain(self.value(token)?);
        self.check_findable(&term)?;
        if term.is_empty()
            && !token.is_parameter
            && let Some(scope @ 1..) = self.scope
            && self.reading.schema.text_bits(|field| field.indexes_empty) & scope == 0
        {
            return Err(NEEDS_INDEXEMPTY.to_owned());
        }
        Ok(term)
    }

    /// Whether one of `fields` has PHONETIC.
    pub(super) const fn has_phonetic(&self, fields: TextFields) -> bool {
        self.reading.schema.phonetic_fields & fields != 0
    }

    /// Asks for `pattern` in the fields that are selected here.
    fn leaf(&self, pattern: Pattern) -> Node {
        Test::Term(pattern, self.fields()).into()
    }
}

/// These terms next to each other.
fn phrase_of(all: Vec<Node>) -> Node {
    if all.is_empty() {
        return Test::Nothing.into();
    }
    let proximity = Proximity {
        slop: Some(0),
        is_in_order: true,
        is_phrase: true,
    };
    Test::And(all, proximity).into()
}

/// The length of the longest part of a wildcard that follows a star.
fn longest_part(wildcard: &[u8]) -> usize {
    let mut longest = 0;
    let mut part = None;
    let mut bytes = wildcard.iter();
    while let Some(byte) = bytes.next() {
        part = match byte {
            b'*' => Some(0),
            _ => part.map(|len| len + 1),
        };
        if *byte == b'\\' {
            bytes.next();
        }
        longest = longest.max(part.unwrap_or(0));
    }
    longest
}
