//! A safe interface to Lua's C API. This is the only `unsafe` code of the crate.
//!
//! Lua reports errors with `longjmp`, which would skip Rust's destructors. So no error may be raised while safe code
//! is on the C stack above the nearest protected call. These rules rule out each source of errors:
//!
//! 1. The heap fails only while Lua code runs. Rust code can exceed the memory limit, and is checked on return.
//! 2. There is no userdata, so the collector never runs a finalizer.
//! 3. Tables are accessed without metamethods, and invalid keys are refused before Lua sees them.
//! 4. [`Stack`] counts its slots, and checks each push and pop.
//! 5. Rust calls Lua code only in protected mode.
//! 6. A [`Native`] returns its error, and [`enter`] raises it after all Rust frames but its own are gone.
//!
//! Lua's own libraries are not memory safe for all arguments. The functions that no wrapper could make safe are
//! removed here, and `sandbox` checks the arguments of the others. See decision 0049.

mod compile;
mod heap;
mod inspect;
mod stack;
#[cfg(test)]
mod tests;

pub(crate) use inspect::Frame;
pub(crate) use stack::{PAIR_SLOTS, Refusal, STRING_BYTES_MAX, Stack, Table, Value};

use heap::Heap;
use mlua_sys::{self as ffi, lua_CFunction, lua_Debug, lua_State};
use stack::Common;
use std::cell::Cell;
use std::ffi::{CStr, c_int, c_uint, c_void};
use std::ops::{ControlFlow, Deref};
use std::ptr::{self, NonNull};

/// The most bytes of freed blocks that the heap keeps for reuse. The unit tests keep none, so that a sanitizer sees
/// every use after free.
const SPARE_BYTES_MAX: usize = if cfg!(test) { 0 } else { 512 << 10 };
/// The global functions that are removed from a new state. `newproxy` creates userdata, `load` runs Lua code inside the
/// parser, and the others use files.
const REMOVED: &[&CStr] = &[c"dofile", c"load", c"loadfile", c"newproxy", c"print"];
/// The messages that Lua creates outside its own protected calls, where a failed allocation would end the process. They
/// need no allocation while an equal string is alive.
const KEPT_MESSAGES: &[&CStr] = &[
    c"C stack overflow",
    c"cannot resume non-suspended coroutine",
    c"error in error handling",
];

/// The upvalues of a native function: its Rust code, the C function that it guards, and its data.
const CODE: c_int = ffi::lua_upvalueindex(1);
const BUILTIN: c_int = ffi::lua_upvalueindex(2);
const DATA: c_int = ffi::lua_upvalueindex(3);

/// The Rust state that the native functions of one Lua state share.
pub(crate) trait Context: Sized {
    /// The error of a native function or of the hook.
    type Error: From<Refusal>;

    /// Pushes the Lua value that stands for `error`. There are four free slots.
    fn push_error(lua: &Lua<Self>, error: Self::Error);

    /// Handles an event that [`Lua::set_hook`] has asked for. Level 0 of the call stack is the interrupted function.
    fn on_hook(lua: &Lua<Self>, event: HookEvent) -> Result<(), Self::Error>;

    /// Called after a forced garbage collection at the end of a native function. There may be no free slot.
    fn on_collection(lua: &Lua<Self>) -> Result<(), Self::Error>;

    /// Called between two pieces of [`Lua::compile_in_pieces`]. It gets no stack, because the parser is using it.
    fn on_source_piece(&self) -> ControlFlow<()>;
}

/// Why the hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HookEvent {
    Count,
    Call,
    Line,
}

/// A Rust function that Lua code can call.
pub(crate) type Native<C> = fn(&mut Lua<C>) -> Result<Return, <C as Context>::Error>;

/// What a native function returns to its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Return {
    /// This many values from the top of the stack.
    Values(usize),
    /// The results of the guarded C function for the same arguments. It runs in the same call, so its errors have the
    /// same name and position as without a guard.
    Builtin,
    /// Like [`Self::Builtin`], with the pushed values as the arguments.
    BuiltinWithPushed,
    /// The results of the one pushed value, when it is called with the same arguments.
    Forward,
}

/// A call or a compilation has failed. The error is on top of the stack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Failed;

/// What the allocator's user data points to.
struct Shared<C> {
    common: Common,
    context: NonNull<C>,
}

/// One call from Lua into Rust: its [`Stack`], and the [`Context`] of the state.
pub(crate) struct Lua<C> {
    stack: Stack,
    context: NonNull<C>,
}

impl<C> Deref for Lua<C> {
    type Target = Stack;

    #[inline]
    fn deref(&self) -> &Stack {
        &self.stack
    }
}

/// Creates a Lua state with the libraries `base`, `table`, `string` and `math`, runs `body` in it, and closes it.
pub(crate) fn run<C: Context, R>(context: &C, body: impl FnOnce(&Lua<C>) -> R) -> R {
    let shared = Shared {
        common: Common {
            heap: Heap::new(SPARE_BYTES_MAX),
            traversals: Cell::new(0),
        },
        context: NonNull::from(context),
    };
    let user_data = ptr::from_ref(&shared).cast_mut().cast();
    // SAFETY: `shared` is what `allocate` expects, and outlives the state. Its heap does not fail, so there is a state.
    let state = unsafe { ffi::lua_newstate(allocate::<C>, user_data) };
    let _close = Close(state);
    // SAFETY: the state is new, and is closed only after the last use of `lua`.
    let lua = unsafe { Lua::<C>::new(state, false) };

    let libraries: [lua_CFunction; 4] = [
        ffi::luaopen_base,
        ffi::luaopen_table,
        ffi::luaopen_string,
        ffi::luaopen_math,
    ];
    for open in libraries {
        lua.expect_push();
        // SAFETY: there is room, and the heap does not fail.
        unsafe { ffi::lua_pushcclosure(state, open, 0) };
        lua.call(0, 0, None).expect("only memory could be missing");
    }
    for name in REMOVED {
        lua.push(Value::Nil);
        lua.expect_change(1, 0);
        // SAFETY: the globals have no metatable yet.
        unsafe { ffi::lua_setglobal(state, name.as_ptr()) };
    }
    for message in KEPT_MESSAGES {
        lua.push(Value::Boolean(true));
        lua.expect_change(1, 0);
        // SAFETY: the registry has no metatable.
        unsafe { ffi::lua_setfield(state, ffi::LUA_REGISTRYINDEX, message.as_ptr()) };
    }

    body(&lua)
}

/// Closes a Lua state when it is dropped.
struct Close(*mut lua_State);

impl Drop for Close {
    fn drop(&mut self) {
        // SAFETY: `run` drops this after its `Lua`, when no call is running, and before the heap.
        unsafe { ffi::lua_close(self.0) };
    }
}

impl<C: Context> Lua<C> {
    /// Takes over the running call of `state`, and stops the heap from failing.
    ///
    /// # Safety
    /// [`run`] must have created `state` or its main coroutine with this `C`. See also [`Stack::new`].
    #[inline]
    unsafe fn new(state: *mut lua_State, is_native: bool) -> Self {
        let mut user_data = ptr::null_mut();
        // SAFETY: the state is alive.
        unsafe { ffi::lua_getallocf(state, &raw mut user_data) };
        // SAFETY: `run` has set this pointer, and its target outlives the state.
        let shared = unsafe { &*user_data.cast::<Shared<C>>() };
        shared.common.heap.may_fail.set(false);
        Self {
            // SAFETY: the caller's promise, and the heap does not fail.
            stack: unsafe { Stack::new(state, NonNull::from(&shared.common), is_native) },
            context: shared.context,
        }
    }

    #[inline]
    pub(crate) const fn context(&self) -> &C {
        // SAFETY: `run` borrows the context for as long as the state exists.
        unsafe { self.context.as_ref() }
    }

    /// Pushes a function.
    pub(crate) fn push_native(&self, native: Native<C>) {
        self.push(Value::Nil);
        self.push_closure(native);
    }

    /// Pops a value, and pushes a function that can read it with [`Self::push_data`].
    pub(crate) fn push_closure(&self, native: Native<C>) {
        self.push(Value::Nil);
        self.insert_below(1);
        self.close_over(native);
    }

    /// Pops a function of Lua's own libraries, and pushes a function that can pass calls on to it with
    /// [`Return::Builtin`]. Panics if the popped function has upvalues, since it would find those of its guard.
    pub(crate) fn push_guard(&self, native: Native<C>) {
        self.push(Value::Nil);
        self.expect_change(2, 2);
        // SAFETY: the slot is in use.
        let is_c_function = unsafe { ffi::lua_iscfunction(self.state, -2) } != 0;
        // SAFETY: as above. If there is an upvalue, it lands in Lua's own spare slots, and the assertion fails.
        let has_upvalue = !unsafe { ffi::lua_getupvalue(self.state, -2, 1) }.is_null();
        assert!(is_c_function && !has_upvalue, "this cannot be guarded");
        self.close_over(native);
    }

    /// Pops the upvalues [`BUILTIN`] and [`DATA`], and pushes the function.
    fn close_over(&self, native: Native<C>) {
        self.expect_push();
        // SAFETY: there is room.
        unsafe { ffi::lua_pushlightuserdata(self.state, native as *mut c_void) };
        self.insert_below(2);
        self.expect_change(3, 1);
        // SAFETY: the upvalues are those that `enter` expects, and the heap does not fail.
        unsafe { ffi::lua_pushcclosure(self.state, enter::<C>, 3) };
    }

    /// Pushes the data of the running function, or nil if it has none.
    #[inline]
    pub(crate) fn push_data(&self) {
        assert!(self.is_native, "only a native function has data");
        self.expect_push();
        // SAFETY: there is room, and the running function has this upvalue.
        unsafe { ffi::lua_pushvalue(self.state, DATA) };
    }

    /// Pops a table, and makes it the global variables of all code that is compiled afterwards.
    pub(crate) fn set_globals(&self) {
        assert_eq!(self.type_at(self.top()), ffi::LUA_TTABLE);
        self.expect_change(1, 0);
        // SAFETY: the value is a table.
        unsafe { ffi::lua_replace(self.state, ffi::LUA_GLOBALSINDEX) };
    }

    /// Pushes a function that applies Lua's `<` to its two arguments. It is meant for [`Self::push_guard`].
    pub(crate) fn push_less_than(&self) {
        self.expect_push();
        // SAFETY: there is room, and the heap does not fail.
        unsafe { ffi::lua_pushcclosure(self.state, less_than, 0) };
    }

    /// Pops a function and its `args` arguments, calls it, and pushes `results` results. If it raises an error,
    /// `handler` is called before the stack unwinds, and the handler's result is pushed instead.
    #[inline]
    pub(crate) fn call(
        &self,
        args: u8,
        results: u8,
        handler: Option<Value<'_>>,
    ) -> Result<(), Failed> {
        let (args, results) = (c_int::from(args), c_int::from(results));
        let function = self.top() - args;
        let handler = handler.map_or(0, |handler| self.slot_of_function(handler));
        self.expect_change(args + 1, results.max(1));

        // SAFETY: the function and its arguments are not pinned, and there is room for the results or the error.
        let called =
            self.protected(|| unsafe { ffi::lua_pcall(self.state, args, results, handler) });
        self.note_top(function - 1 + if called.is_ok() { results } else { 1 });
        called
    }

    /// Calls the first argument with the others, as `pcall` does. Afterwards the arguments are `true` and all results,
    /// or `true` and the error.
    #[inline]
    pub(crate) fn call_args(&mut self) -> Result<(), Failed> {
        assert!(self.is_native && self.arg_count() > 0 && self.unpinned() == 0);
        let args = self.top() - 1;
        self.push(Value::Boolean(true));
        // SAFETY: the slots are in use. They are pinned, but `&mut self` proves that no value is borrowed.
        unsafe { ffi::lua_insert(self.state, 1) };

        // SAFETY: as above. Lua makes room for all results.
        let called =
            self.protected(|| unsafe { ffi::lua_pcall(self.state, args, ffi::LUA_MULTRET, 0) });
        self.stack.adopt_as_args();
        called
    }

    /// Runs a function of the C API that catches all errors and returns a status, with the memory limit on.
    #[inline]
    fn protected(&self, run: impl FnOnce() -> c_int) -> Result<(), Failed> {
        self.expect_no_traversal();
        self.heap().may_fail.set(true);
        let status = run();
        self.heap().may_fail.set(false);
        if status == ffi::LUA_OK {
            Ok(())
        } else {
            Err(Failed)
        }
    }

    /// Runs a full garbage collection.
    pub(crate) fn collect_garbage(&self) {
        // SAFETY: the heap does not fail, and there are no finalizers.
        unsafe { ffi::lua_gc(self.state, ffi::LUA_GCCOLLECT, 0) };
    }

    /// Makes the running coroutine call [`Context::on_hook`] after each `instructions` instructions. With
    /// [`HookEvent::Call`] it also does so before each call, and with [`HookEvent::Line`] before each call and each line.
    /// New coroutines inherit the setting.
    pub(crate) fn set_hook(&self, instructions: u32, finest: HookEvent) {
        let mask = match finest {
            HookEvent::Count => ffi::LUA_MASKCOUNT,
            HookEvent::Call => ffi::LUA_MASKCOUNT | ffi::LUA_MASKCALL,
            HookEvent::Line => ffi::LUA_MASKCOUNT | ffi::LUA_MASKCALL | ffi::LUA_MASKLINE,
        };
        let count = c_int::try_from(instructions).unwrap_or(c_int::MAX);
        // SAFETY: this only sets fields of the state, and `hook` fits the state's context.
        unsafe { ffi::lua_sethook(self.state, Some(hook::<C>), mask, count) };
    }

    /// Leaves only the value of `error` above the arguments.
    #[cold]
    fn prepare_error(&self, error: C::Error) {
        self.clear();
        C::push_error(self, error);
        assert_eq!(self.unpinned(), 1, "an error is one value");
    }

    /// Ends a native function with `error`. Its arguments go first, because they may fill the stack.
    #[cold]
    fn prepare_raise(&mut self, error: C::Error) -> Exit {
        self.stack.keep_as_args(0);
        self.prepare_error(error);
        Exit::Raise
    }

    /// Frees garbage, and returns an error if the heap is still too large.
    #[cold]
    fn enforce_limit(&self) -> Result<(), C::Error> {
        self.collect_garbage();
        C::on_collection(self)?;
        if self.heap().is_over_limit() {
            return Err(Refusal::OutOfMemory.into());
        }
        Ok(())
    }

    /// Arranges the stack for `returned`.
    #[inline]
    fn prepare_exit(&mut self, returned: Return) -> Result<Exit, C::Error> {
        match returned {
            Return::Values(count) => {
                let count = c_int::try_from(count).unwrap_or(c_int::MAX);
                assert!(count <= self.top(), "the results are not on the stack");
                return Ok(Exit::Values(count));
            }
            Return::Forward => {
                assert_eq!(self.unpinned(), 1, "a call needs one function");
                return Ok(Exit::Forward);
            }
            Return::Builtin => self.clear(),
            Return::BuiltinWithPushed => self.stack.replace_args()?,
        }
        // SAFETY: the running function has this upvalue.
        let builtin = unsafe { ffi::lua_tocfunction(self.state, BUILTIN) };
        Ok(Exit::Builtin(builtin.expect("only a guard has a builtin")))
    }
}

/// How [`enter`] ends a native function. These steps can raise Lua errors, so they run after its Rust code has returned.
#[derive(Clone, Copy)]
enum Exit {
    Values(c_int),
    Builtin(lua_CFunction),
    Forward,
    Raise,
}

/// The C function behind every [`Native`]. Errors jump over this frame, so it has nothing to drop.
unsafe extern "C-unwind" fn enter<C: Context>(state: *mut lua_State) -> c_int {
    // SAFETY: Lua has just called a function that `close_over` has created.
    match unsafe { run_native::<C>(state) } {
        Exit::Values(count) => count,
        // SAFETY: the stack has only arguments and `LUA_MINSTACK` free slots, and the function reads no upvalue.
        Exit::Builtin(builtin) => unsafe { builtin(state) },
        Exit::Forward => {
            // SAFETY: the function is on top of its arguments.
            unsafe { ffi::lua_insert(state, 1) };
            // SAFETY: the state is alive.
            let args = unsafe { ffi::lua_gettop(state) } - 1;
            // SAFETY: the stack has the function and its arguments, and Lua makes room for all results.
            unsafe { ffi::lua_call(state, args, ffi::LUA_MULTRET) };
            // SAFETY: the state is alive.
            unsafe { ffi::lua_gettop(state) }
        }
        // SAFETY: the error is on top.
        Exit::Raise => unsafe { ffi::lua_error(state) },
    }
}

/// Runs the Rust code of a native function, and drops all that it has created.
///
/// # Safety
/// Lua must have just called a function that [`Lua::close_over`] has created with this `C`.
#[inline]
unsafe fn run_native<C: Context>(state: *mut lua_State) -> Exit {
    // SAFETY: the caller's promise.
    let mut lua = unsafe { Lua::<C>::new(state, true) };
    // SAFETY: the running function has this upvalue.
    let code = unsafe { ffi::lua_touserdata(state, CODE) };
    // SAFETY: `close_over` has made this pointer from a `Native<C>`, and nothing can change an upvalue.
    let native = unsafe { std::mem::transmute::<*mut c_void, Native<C>>(code) };
    let was_over_limit = lua.heap().is_over_limit();
    let used_before = lua.heap().used();

    let mut exit = match native(&mut lua).and_then(|returned| lua.prepare_exit(returned)) {
        Ok(exit) => exit,
        Err(error) => lua.prepare_raise(error),
    };

    // One call may cross the limit, such as for a long reply. Without this check, a script could go on growing
    // through native functions alone.
    if was_over_limit
        && lua.heap().used() > used_before
        && let Err(error) = lua.enforce_limit()
    {
        exit = lua.prepare_raise(error);
    }
    lua.heap().may_fail.set(true);
    exit
}

/// The function of [`Lua::push_less_than`]. Errors jump over this frame, so it has nothing to drop.
unsafe extern "C-unwind" fn less_than(state: *mut lua_State) -> c_int {
    // SAFETY: Lua has called this function, and treats a missing argument as not less.
    let is_less = unsafe { ffi::lua_lessthan(state, 1, 2) };
    // SAFETY: a call has free slots.
    unsafe { ffi::lua_pushboolean(state, is_less) };
    1
}

/// The hook of every state. Errors jump over this frame, so it has nothing to drop when it raises one.
unsafe extern "C-unwind" fn hook<C: Context>(state: *mut lua_State, record: *mut lua_Debug) {
    // SAFETY: Lua passes a valid record.
    let event = match unsafe { (*record).event } {
        ffi::LUA_HOOKCALL => HookEvent::Call,
        ffi::LUA_HOOKLINE => HookEvent::Line,
        _ => HookEvent::Count,
    };
    // SAFETY: `set_hook` has installed this function for a state with this `C`, and a hook has free slots like a call.
    let lua = unsafe { Lua::<C>::new(state, false) };
    let handled = C::on_hook(&lua, event).map_err(|error| lua.prepare_error(error));
    lua.heap().may_fail.set(true);

    if handled.is_err() {
        // SAFETY: the error is on top.
        unsafe { ffi::lua_error(state) };
    }
}

/// The `lua_Alloc` of every state.
unsafe extern "C" fn allocate<C>(
    user_data: *mut c_void,
    block: *mut c_void,
    old_len: usize,
    new_len: usize,
) -> *mut c_void {
    // SAFETY: `run` has passed this pointer, and its target outlives the state.
    let shared = unsafe { &*user_data.cast::<Shared<C>>() };
    // SAFETY: Lua passes only its own blocks, with their lengths.
    unsafe {
        shared
            .common
            .heap
            .reallocate(block.cast(), old_len, new_len)
    }
    .cast()
}

/// The hash by which our patched Lua finds a string in its string table: see `build/patch.rs`.
///
/// # Safety
/// Unless `len` is 0, `bytes` must point to that many readable bytes.
#[unsafe(no_mangle)]
#[expect(
    clippy::cast_possible_truncation,
    reason = "any 32 bits of the hash do"
)]
unsafe extern "C" fn dovetail_lua_string_hash(bytes: *const u8, len: usize) -> c_uint {
    if len == 0 {
        return 0;
    }
    // SAFETY: the caller's promise.
    let bytes = unsafe { std::slice::from_raw_parts(bytes, len) };
    xxhash_rust::xxh3::xxh3_64(bytes) as c_uint
}
