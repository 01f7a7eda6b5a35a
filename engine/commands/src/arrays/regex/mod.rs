//! The regular expressions of ARGREP: the extended ones of POSIX, on bytes.
//!
//! The engine is the lazy DFA of `regex-automata`. A search takes one table lookup for each byte. Only a transition that is used for
//! the first time costs more, and the budget pays for each one.

mod translate;

use dovetail_base::glob::CaseFold;
use dovetail_command::CmdError;
use dovetail_command::budget::{Budget, OverBudget};
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{self, WhichCaptures};
use regex_automata::util::{start, syntax};

/// The largest size of an NFA, in bytes.
const NFA_BYTES_MAX: usize = 1 << 20;
/// The bytes of the transitions that are kept, unless a large NFA needs more.
const CACHE_BYTES: usize = 128 << 10;
/// The compiler is recursive.
const DEPTH_MAX: u32 = 100;
/// Searching this many bytes takes one step.
const BYTES_PER_STEP: u64 = 4;
/// The steps for compiling any pattern, and the further steps for each of its bytes.
const COMPILE_STEPS: u64 = 2000;
const COMPILE_STEPS_PER_BYTE: u64 = 50;
/// The memory that a pattern is charged for, as a multiple of the size of its NFA.
const NFA_MEMORY_FACTOR: u64 = 4;
/// The steps for computing a DFA transition, besides one for each NFA state and each byte class.
const TRANSITION_BASE_STEPS: usize = 20;
const NEVER_FAILS: &str = "this DFA has no quit bytes, and may clear its cache any number of times";

pub(super) struct Regex {
    dfa: DFA,
    cache: Cache,
    /// The steps for computing one transition.
    transition_steps: u64,
}

/// The error for a pattern that is invalid.
fn invalid(reason: &str) -> CmdError {
    CmdError::text(format!("ERR invalid regular expression: {reason}"))
}

impl Regex {
    /// Compiles `pattern` to a lazy DFA, and takes the time and the memory for that from `budget`.
    pub(super) fn new(pattern: &[u8], fold: CaseFold, budget: &Budget) -> Result<Self, CmdError> {
        // Charge for compiling before it starts.
        budget.spend(COMPILE_STEPS + COMPILE_STEPS_PER_BYTE * pattern.len() as u64)?;

        let syntax = syntax::Config::new()
            .unicode(false)
            .utf8(false)
            .dot_matches_new_line(true)
            .case_insensitive(fold == CaseFold::Insensitive)
            .nest_limit(DEPTH_MAX);
        let nfa = thompson::Config::new()
            .utf8(false)
            .which_captures(WhichCaptures::None);
        let config = DFA::config()
            .cache_capacity(CACHE_BYTES)
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder()
            .configure(config)
            .syntax(syntax)
            .thompson(nfa.nfa_size_limit(Some(NFA_BYTES_MAX)))
            .build(&translate::translate(pattern)?)
            .map_err(|_| invalid("it is too large, or nested too deeply"))?;

        let nfa = dfa.get_nfa();
        budget.reserve(NFA_MEMORY_FACTOR * nfa.memory_usage() as u64)?;
        let byte_classes = dfa.byte_classes().alphabet_len();
        let transition_steps = (TRANSITION_BASE_STEPS + nfa.states().len() + byte_classes) as u64;
        Ok(Self {
            cache: dfa.create_cache(),
            dfa,
            transition_steps,
        })
    }

    /// Whether any part of `text` matches.
    pub(super) fn is_match(&mut self, text: &[u8], budget: &Budget) -> Result<bool, OverBudget> {
        let Self {
            dfa,
            cache,
            transition_steps,
        } = self;
        budget.spend(text.len() as u64 / BYTES_PER_STEP)?;

        let mut state = dfa
            .start_state(cache, &start::Config::new())
            .expect(NEVER_FAILS);
        for &byte in text {
            // A tagged state is a match state or the dead state. More bytes cannot change the result.
            if state.is_tagged() {
                break;
            }
            let mut next = dfa.next_state_untagged(cache, state, byte);
            // The DFA is lazy: a transition that is not cached yet costs steps and memory.
            if next.is_unknown() {
                budget.spend(*transition_steps)?;
                let before = cache.memory_usage();
                next = dfa.next_state(cache, state, byte).expect(NEVER_FAILS);
                budget.release(before as u64);
                budget.hold(cache.memory_usage() as u64)?;
            }
            state = next;
        }

        if !state.is_tagged() {
            state = dfa.next_eoi_state(cache, state).expect(NEVER_FAILS);
        }
        Ok(state.is_match())
    }
}
