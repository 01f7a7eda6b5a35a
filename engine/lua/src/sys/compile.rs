//! Compiles Lua source, at once or in pieces.

use super::{Context, Failed, Lua};
use mlua_sys::{self as ffi, lua_State};
use std::ffi::{CStr, c_char, c_void};

/// The first byte of a chunk of Lua byte code, which Lua would run without verifying it.
const BYTE_CODE_MARK: u8 = 0x1b;

/// The state of [`read`].
struct Reader<'a, C> {
    context: &'a C,
    rest: &'a [u8],
    piece_bytes: usize,
    has_begun: bool,
}

impl<C: Context> Lua<C> {
    /// Compiles `source`, and pushes its function. Byte code is a syntax error.
    pub(crate) fn compile(&self, source: &[u8], chunk: &CStr) -> Result<(), Failed> {
        self.compile_in_pieces(source, chunk, usize::MAX)
    }

    /// Like [`Self::compile`], but calls [`Context::on_source_piece`] after each `piece_bytes` bytes. If that breaks, the
    /// source ends there, and the caller must discard the result.
    pub(crate) fn compile_in_pieces(
        &self,
        source: &[u8],
        chunk: &CStr,
        piece_bytes: usize,
    ) -> Result<(), Failed> {
        if source.first() == Some(&BYTE_CODE_MARK) {
            // A space in front makes Lua parse byte code as text.
            return self.compile_in_pieces(&[b" ", source].concat(), chunk, piece_bytes);
        }

        let mut reader = Reader {
            context: self.context(),
            rest: source,
            piece_bytes,
            has_begun: false,
        };
        let reader = (&raw mut reader).cast();
        self.expect_push();
        // SAFETY: there is room for the function or the error, the parser runs in protected mode, and `reader` is what
        // `read` expects.
        self.protected(|| unsafe { ffi::lua_load(self.state, read::<C>, reader, chunk.as_ptr()) })
    }
}

/// A `lua_Reader`. An empty piece ends the source.
unsafe extern "C-unwind" fn read<C: Context>(
    _: *mut lua_State,
    reader: *mut c_void,
    len: *mut usize,
) -> *const c_char {
    // SAFETY: `compile_in_pieces` has passed this pointer, and does not use its target while the parser runs.
    let reader = unsafe { &mut *reader.cast::<Reader<'_, C>>() };
    if reader.has_begun && !reader.rest.is_empty() && reader.context.on_source_piece().is_break() {
        reader.rest = &[];
    }
    reader.has_begun = true;

    let (piece, rest) = reader
        .rest
        .split_at(reader.rest.len().min(reader.piece_bytes));
    reader.rest = rest;
    // SAFETY: Lua passes a valid pointer.
    unsafe { len.write(piece.len()) };
    piece.as_ptr().cast()
}
