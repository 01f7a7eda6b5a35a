//! The guards around Lua's parser and lexer, which lack the fixes that Redis made in 2025. All input here is harmless.

use super::*;
use crate::exchange::SharedBuffers;
use crate::memory::{MEMORY_BYTES_MAX, Memory};

/// Lua's own `load` would stop reading at the syntax error in the first piece.
#[test]
fn the_reader_of_load_has_ended_before_the_parser_begins() {
    let source = "local pieces, calls = { ') ', 'a ', 'b ' }, 0 \
                  assert(not load(function() calls = calls + 1 return pieces[calls] end)) \
                  return calls";
    assert_eq!(result_of(source), ":4\r\n");
}

#[test]
fn files_cannot_reach_the_parser() {
    for name in ["dofile", "loadfile"] {
        let result = result_of(&format!("return type({name})"));
        assert!(result.contains("nonexistent global variable"), "{result}");
    }
}

/// The lexer keeps a token in the heap, and counts some of its characters in an `int`.
#[test]
fn no_budget_leaves_room_for_a_token_that_the_lexer_cannot_count() {
    let buffers = SharedBuffers::default();
    buffers.budget_bytes.set(None);
    buffers.free_bytes.set(usize::MAX);

    assert_eq!(Memory::new(&buffers).limit(), MEMORY_BYTES_MAX);
    assert!(i32::try_from(MEMORY_BYTES_MAX).is_ok());
}
