//! Compiles and runs the regular expressions of filters, and counts the steps that this takes.
//!
//! The syntax is that of the crate `regex`, and the engine is its Pike VM, which is the quickest to compile. A search
//! takes at most the length of the text times the size of the pattern, and this product is counted before it starts.

use regex_automata::nfa::thompson::pikevm::{Cache, PikeVM};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Look, Repetition};

use super::budget::Stop;
use crate::path::syntax::PatternUse;

/// The longest pattern, in bytes.
const MAX_LENGTH: usize = 16 * 1024;

/// The largest size of a compiled pattern, in bytes.
const MAX_SIZE: usize = 4 << 20;

/// The deepest nesting of a pattern. The compiler is recursive.
const MAX_NESTING: u32 = 100;

/// The number of compiled patterns that one evaluation keeps.
const MAX_KEPT: usize = 16;

/// The steps for parsing a byte of a pattern, and the further steps for each class, which may have thousands of ranges.
const BYTE_STEPS: usize = 30;
const CLASS_STEPS: usize = 1000;

/// The steps for a large class that ignores case. The parser visits each of its characters.
const FOLDED_CLASS_STEPS: usize = 100_000;

/// A function that counts steps, and fails if there are too many.
type Spend<'s> = &'s mut dyn FnMut(usize) -> Result<(), Stop>;

#[derive(Default)]
pub(super) struct Patterns {
    kept: Vec<Pattern>,
}

struct Pattern {
    source: Vec<u8>,
    usage: PatternUse,
    /// True if the pattern is valid only for ASCII texts. Its Unicode classes are then small.
    for_ascii: bool,
    /// `None` for an invalid pattern.
    compiled: Option<Compiled>,
}

struct Compiled {
    engine: PikeVM,
    cache: Cache,
    /// The steps that a byte of text can take.
    steps_per_byte: usize,
}

impl Patterns {
    /// Returns whether the pattern `source` matches `text`, or `None` if it is invalid.
    pub(super) fn is_match(
        &mut self,
        source: &[u8],
        usage: PatternUse,
        text: &[u8],
        spend: Spend<'_>,
    ) -> Result<Option<bool>, Stop> {
        // Charge the budget for searching the cache `kept`, and for the ASCII test of the text.
        spend(8 + (source.len() * self.kept.len() + text.len()) / 32)?;

        let for_ascii = text.is_ascii();
        let is_wanted = |kept: &Pattern| {
            kept.usage == usage && kept.for_ascii == for_ascii && kept.source == source
        };
        let position = match self.kept.iter().position(is_wanted) {
            Some(position) => position,
            None => {
                let compiled = compile(source, usage, for_ascii, spend)?;
                self.kept.truncate(MAX_KEPT - 1);
                self.kept.push(Pattern {
                    source: source.to_vec(),
                    usage,
                    for_ascii,
                    compiled,
                });
                self.kept.len() - 1
            }
        };

        let Some(compiled) = &mut self.kept[position].compiled else {
            return Ok(None);
        };
        spend((text.len() + 1).saturating_mul(compiled.steps_per_byte))?;
        Ok(Some(compiled.engine.is_match(&mut compiled.cache, text)))
    }
}

/// Returns the automaton of a pattern, or `None` if it is invalid.
fn compile(
    source: &[u8],
    usage: PatternUse,
    for_ascii: bool,
    spend: Spend<'_>,
) -> Result<Option<Compiled>, Stop> {
    if source.len() > MAX_LENGTH {
        return Err(Stop::PatternTooLarge);
    }
    spend(parsing_steps(source))?;
    let Some(mut tree) = parse(source, usage) else {
        return Ok(None);
    };
    if for_ascii {
        tree = ascii_only(tree);
    }

    let config = thompson::Config::new()
        .which_captures(WhichCaptures::None)
        .nfa_size_limit(Some(MAX_SIZE));
    let automaton = thompson::Compiler::new()
        .configure(config)
        .build_from_hir(&tree)
        .map_err(|_| Stop::PatternTooLarge)?;
    spend(automaton.memory_usage() / 2)?;

    let engine = PikeVM::new_from_nfa(automaton).map_err(|_| Stop::PatternTooLarge)?;
    Ok(Some(Compiled {
        cache: engine.create_cache(),
        engine,
        steps_per_byte: 4 + size_of_pattern(&tree),
    }))
}

/// Estimates the steps for parsing `source`.
fn parsing_steps(source: &[u8]) -> usize {
    let sets_flags = |group: &[u8]| {
        let flags = group.strip_prefix(b"?").unwrap_or_default().iter();
        flags
            .take_while(|flag| flag.is_ascii_alphabetic())
            .any(|flag| *flag == b'i')
    };
    let may_ignore_case = source.split(|byte| *byte == b'(').any(sets_flags);
    let is_large = |pair: &[u8]| match pair {
        [b'\\', letter] => b"DPSUWpuwx".contains(letter),
        _ => pair == b"[^" || pair[0] >= 0xE0,
    };
    let class_steps = if may_ignore_case && source.windows(2).any(is_large) {
        FOLDED_CLASS_STEPS
    } else {
        CLASS_STEPS
    };

    let is_class = |pair: &&[u8]| match pair {
        [b'\\', letter] => b"dpsw".contains(&letter.to_ascii_lowercase()),
        _ => pair[0] == b'[',
    };
    200 + BYTE_STEPS * source.len() + class_steps * source.windows(2).filter(is_class).count()
}

/// Returns the tree of a pattern, or `None` if it is invalid.
fn parse(source: &[u8], usage: PatternUse) -> Option<Hir> {
    let source = str::from_utf8(source).ok()?;
    let mut builder = ParserBuilder::new();
    builder.nest_limit(MAX_NESTING);
    if usage == PatternUse::Operator {
        return builder.build().parse(source).ok();
    }

    // In an I-Regexp (RFC 9485), `.` matches no carriage return, and `&&` and `~~` are no operators in a class.
    let mut escaped = String::with_capacity(source.len());
    let mut is_escaped = false;
    for character in source.chars() {
        if matches!(character, '&' | '~') && !is_escaped {
            escaped.push('\\');
        }
        is_escaped = character == '\\' && !is_escaped;
        escaped.push(character);
    }
    let tree = builder.crlf(true).build().parse(&escaped).ok()?;

    Some(match usage {
        PatternUse::Match => Hir::concat(vec![Hir::look(Look::Start), tree, Hir::look(Look::End)]),
        PatternUse::Search | PatternUse::Operator => tree,
    })
}

/// Returns a pattern that matches the same ASCII texts. A Unicode class such as `\w` compiles to hundreds of states.
fn ascii_only(tree: Hir) -> Hir {
    let each = |parts: Vec<Hir>| parts.into_iter().map(ascii_only).collect();
    match tree.into_kind() {
        HirKind::Class(Class::Unicode(mut class)) => {
            class.intersect(&ClassUnicode::new([ClassUnicodeRange::new('\0', '\x7F')]));
            Hir::class(Class::Unicode(class))
        }
        HirKind::Class(class) => Hir::class(class),
        HirKind::Empty => Hir::empty(),
        HirKind::Literal(literal) => Hir::literal(literal.0),
        HirKind::Look(look) => Hir::look(look),
        HirKind::Capture(group) => ascii_only(*group.sub),
        HirKind::Concat(parts) => Hir::concat(each(parts)),
        HirKind::Alternation(parts) => Hir::alternation(each(parts)),
        HirKind::Repetition(repetition) => Hir::repetition(Repetition {
            sub: Box::new(ascii_only(*repetition.sub)),
            ..repetition
        }),
    }
}

/// Returns about how many states of the automaton can be active at once. Of the states of one class, only one can.
fn size_of_pattern(tree: &Hir) -> usize {
    let parts: usize = tree.kind().subs().iter().map(size_of_pattern).sum();
    match tree.kind() {
        HirKind::Literal(literal) => literal.0.len(),
        HirKind::Class(Class::Unicode(class)) if !class.is_ascii() => 4,
        HirKind::Repetition(Repetition { min, max, .. }) => {
            (1 + parts).saturating_mul(max.unwrap_or(*min).max(1) as usize)
        }
        _ => 1 + parts,
    }
}
