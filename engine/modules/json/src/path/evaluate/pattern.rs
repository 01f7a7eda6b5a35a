//! Compiles and runs the regular expressions of filters, and counts the steps that this takes.
//!
//! The syntax is that of the crate `regex`, and the engine is its Pike VM, which is the quickest to compile. A search
//! takes at most the length of the text times the size of the pattern, and this product is counted before it starts. A
//! pattern that is used much gets a lazy DFA, which pays that price only for the transitions that it has not seen before.

use regex_automata::Input;
use regex_automata::hybrid::dfa::{self, DFA};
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

/// A pattern gets a lazy DFA once its searches would take more steps than this.
const DFA_AFTER_STEPS: usize = 50_000;

/// The most bytes for the states of one lazy DFA. It forgets them all when they need more.
const DFA_CACHE_BYTES: usize = 512 << 10;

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
    dfa: LazyDfa,
}

enum LazyDfa {
    /// It is not worth building yet. The searches so far have taken these steps.
    Unbuilt(usize),
    Built(Box<(DFA, dfa::Cache)>),
    /// The pattern cannot have one.
    Unsuitable,
}

impl Compiled {
    fn is_match(&mut self, text: &[u8], spend: Spend<'_>) -> Result<bool, Stop> {
        let worst_steps = (text.len() + 1).saturating_mul(self.steps_per_byte);
        if let LazyDfa::Unbuilt(steps) = &mut self.dfa {
            *steps = steps.saturating_add(worst_steps);
            if *steps > DFA_AFTER_STEPS {
                let automaton = self.engine.get_nfa();
                spend(automaton.memory_usage() / 8)?;
                let config = DFA::config()
                    .cache_capacity(DFA_CACHE_BYTES)
                    .unicode_word_boundary(true);
                self.dfa = match DFA::builder()
                    .configure(config)
                    .build_from_nfa(automaton.clone())
                {
                    Ok(dfa) => {
                        let cache = dfa.create_cache();
                        LazyDfa::Built(Box::new((dfa, cache)))
                    }
                    Err(_) => LazyDfa::Unsuitable,
                };
            }
        }

        if let Some(is_match) = self.search_with_dfa(text, spend)? {
            return Ok(is_match);
        }
        spend(worst_steps)?;
        Ok(self.engine.is_match(&mut self.cache, text))
    }

    /// Returns `None` if there is no DFA, or it cannot decide, as for `\b` in a text beyond ASCII.
    fn search_with_dfa(&mut self, text: &[u8], spend: Spend<'_>) -> Result<Option<bool>, Stop> {
        let LazyDfa::Built(built) = &mut self.dfa else {
            return Ok(None);
        };
        let (dfa, cache) = &mut **built;
        // A DFA would also find an empty match between the bytes of one character.
        if dfa.get_nfa().has_empty() && !text.is_ascii() {
            return Ok(None);
        }

        let transition_steps = 50 + 2 * self.steps_per_byte;
        spend(4 + text.len() / 2)?;
        let Ok(mut state) = dfa.start_state_forward(cache, &Input::new(text)) else {
            return Ok(None);
        };
        for &byte in text {
            if state.is_tagged() {
                break;
            }
            let known = dfa.next_state_untagged(cache, state, byte);
            if !known.is_unknown() {
                state = known;
                continue;
            }
            spend(transition_steps)?;
            let Ok(computed) = dfa.next_state(cache, state, byte) else {
                return Ok(None);
            };
            state = computed;
        }

        // A tagged state ends the search: it is a match, a dead end, or the point at which the DFA gives up.
        if !state.is_tagged() {
            let Ok(last) = dfa.next_eoi_state(cache, state) else {
                return Ok(None);
            };
            state = last;
        }
        Ok((!state.is_quit()).then(|| state.is_match()))
    }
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
        compiled.is_match(text, spend).map(Some)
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
        dfa: LazyDfa::Unbuilt(0),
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
