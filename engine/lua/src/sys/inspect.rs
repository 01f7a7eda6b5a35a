//! The call stack of a Lua coroutine, for error messages and the debugger.

use super::stack::Stack;
use mlua_sys::{self as ffi, lua_Debug};
use std::ffi::{CStr, c_char, c_int};

/// A function on the call stack. It stays there until the call that inspects it has returned.
pub(crate) struct Frame<'s> {
    stack: &'s Stack,
    record: lua_Debug,
}

impl Stack {
    /// The function at `level` of the call stack. Level 0 is the running function, and level 1 is its caller.
    pub(crate) fn frame(&self, level: usize) -> Option<Frame<'_>> {
        let level = c_int::try_from(level).ok()?;
        // SAFETY: the record has only integers and raw pointers.
        let mut record: lua_Debug = unsafe { std::mem::zeroed() };
        // SAFETY: this only writes to the record.
        if unsafe { ffi::lua_getstack(self.state, level, &raw mut record) } == 0 {
            return None;
        }
        // SAFETY: the record describes an active call, and these options push nothing.
        unsafe { ffi::lua_getinfo(self.state, c"Sln".as_ptr(), &raw mut record) };
        Some(Frame {
            stack: self,
            record,
        })
    }
}

impl<'s> Frame<'s> {
    /// The name of the function's chunk, such as `@user_script`.
    pub(crate) fn chunk(&self) -> &'s [u8] {
        self.text(self.record.source).unwrap_or_default()
    }

    /// The name of the chunk as error messages show it.
    pub(crate) fn short_chunk(&self) -> Vec<u8> {
        let bytes = self.record.short_src.iter();
        let bytes = bytes.map(|byte| byte.to_ne_bytes()[0]);
        bytes.take_while(|byte| *byte != 0).collect()
    }

    /// The current line. `None` unless this is a Lua function.
    pub(crate) fn line(&self) -> Option<usize> {
        usize::try_from(self.record.currentline).ok()
    }

    /// The name by which the function was called, if Lua knows one.
    pub(crate) fn name(&self) -> Option<&'s [u8]> {
        self.text(self.record.name)
    }

    /// Whether the function was called as in `text:rep(3)`.
    pub(crate) fn is_method(&self) -> bool {
        self.text(self.record.namewhat) == Some(b"method")
    }

    /// Pushes the local variable with this `number`, counted from 1, and returns its name. Pushes nothing if there is
    /// no such variable.
    pub(crate) fn push_local(&self, number: c_int) -> Option<&'s [u8]> {
        // The slots of other functions are not variables, and may hold values that scripts must not see.
        self.line()?;
        let top = self.stack.top();
        self.stack.expect_push();
        // SAFETY: the record describes an active call, and there is room.
        let name = unsafe { ffi::lua_getlocal(self.stack.state, &raw const self.record, number) };
        if name.is_null() {
            self.stack.note_top(top);
        }
        self.text(name)
    }

    fn text(&self, text: *const c_char) -> Option<&'s [u8]> {
        // SAFETY: Lua's debug strings end in a NUL. They are static, or belong to a function on the call stack.
        (!text.is_null()).then(|| unsafe { CStr::from_ptr(text) }.to_bytes())
    }
}
