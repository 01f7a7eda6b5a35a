//! The Lua stack of one call, and the values on it.
//!
//! The bottom of the stack is *pinned*: it has the arguments, and every value that a closure is looking at. Pinned
//! values cannot be popped or replaced, so the collector keeps them, and a [`Value`] can borrow their bytes. Values
//! above them have no handles, and are consumed by the operations that pop them.

use super::heap::Heap;
use mlua_sys::{self as ffi, lua_State};
use std::cell::Cell;
use std::ffi::c_int;
use std::ptr::{self, NonNull};

/// The slots that filling or traversing a table needs, for a key and its value.
pub(crate) const PAIR_SLOTS: usize = 2;
/// The longest string. Our patched Lua has 32 bits for a length, and adds one for the final NUL. Lua code reaches the
/// memory limit long before.
pub(crate) const STRING_BYTES_MAX: usize = u32::MAX as usize - 1;
/// The most slots that one call may use.
const SLOTS_MAX: c_int = 8000;
/// The most elements or fields for which a new table gets room in advance.
const TABLE_HINT_MAX: c_int = 1 << 24;
/// Lua raises an error if a table outgrows 2^26 fields, which take more memory than this.
const GROWING_HEAP_BYTES_MAX: usize = 1 << 31;

/// An operation that was not started, because Lua would have raised an error in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    OutOfMemory,
    /// The call would use more than [`SLOTS_MAX`] slots.
    StackFull,
    NilKey,
    NanKey,
}

/// A pinned value.
#[derive(Clone, Copy)]
pub(crate) enum Value<'v> {
    Nil,
    Boolean(bool),
    Number(f64),
    String(&'v [u8]),
    /// The light userdata `cjson.null`. There is no other userdata.
    Null,
    Table(Table<'v>),
    Function(Object<'v>),
    Thread(Object<'v>),
}

/// A pinned table, function or coroutine.
#[derive(Clone, Copy)]
pub(crate) struct Object<'v> {
    stack: &'v Stack,
    slot: c_int,
}

/// A pinned table. All its operations are raw: they ignore metatables.
#[derive(Clone, Copy)]
pub(crate) struct Table<'v>(Object<'v>);

/// The part of a Lua state that all its calls share.
pub(super) struct Common {
    pub(super) heap: Heap,
    /// How many calls of [`Table::try_for_each`] are running.
    pub(super) traversals: Cell<u32>,
}

/// The stack of one call. Pushing a value cannot fail: the first twenty slots are always there, and code that needs
/// more calls [`Self::reserve`]. A push without room, or a pop of a pinned value, panics.
pub(crate) struct Stack {
    pub(super) state: *mut lua_State,
    common: NonNull<Common>,
    /// The slot of the first argument is 1, and this is the last one.
    args: c_int,
    /// The last pinned slot.
    pinned: Cell<c_int>,
    /// The last used slot, as `lua_gettop` would return it.
    top: Cell<c_int>,
    /// The last slot that may be used.
    room: Cell<c_int>,
    /// Whether the running function is a native function, and not the hook or the body of `run`.
    pub(super) is_native: bool,
}

impl Stack {
    /// Takes over the running call of `state`. The values on its stack become the arguments.
    ///
    /// # Safety
    /// `state` and `common` must belong together and outlive the result. Lua must have just given control to this
    /// call, so that `LUA_MINSTACK` slots are free, and the heap must not fail while the result is in use.
    #[inline]
    pub(super) unsafe fn new(
        state: *mut lua_State,
        common: NonNull<Common>,
        is_native: bool,
    ) -> Self {
        // SAFETY: the state is alive.
        let top = unsafe { ffi::lua_gettop(state) };
        Self {
            state,
            common,
            args: top,
            pinned: Cell::new(top),
            top: Cell::new(top),
            room: Cell::new(top + ffi::LUA_MINSTACK),
            is_native,
        }
    }

    #[inline]
    pub(super) const fn common(&self) -> &Common {
        // SAFETY: `new` requires that it outlives `self`.
        unsafe { self.common.as_ref() }
    }

    /// The memory of the Lua state.
    #[inline]
    pub(crate) const fn heap(&self) -> &Heap {
        &self.common().heap
    }

    /// The number of arguments.
    #[inline]
    pub(crate) const fn arg_count(&self) -> usize {
        self.args.unsigned_abs() as usize
    }

    /// The argument at `index`, counted from 0.
    #[inline]
    pub(crate) fn arg(&self, index: usize) -> Option<Value<'_>> {
        self.arg_slot(index).map(|slot| self.value_at(slot))
    }

    /// All arguments.
    #[inline]
    pub(crate) fn args(&self) -> impl Iterator<Item = Value<'_>> {
        (1..self.args + 1).map(|slot| self.value_at(slot))
    }

    /// The argument at `index`, if it is a number, or a string that Lua converts to one.
    #[inline]
    pub(crate) fn arg_as_number(&self, index: usize) -> Option<f64> {
        self.number_at(self.arg_slot(index)?)
    }

    #[inline]
    fn arg_slot(&self, index: usize) -> Option<c_int> {
        let index = c_int::try_from(index).ok()?;
        (index < self.args).then(|| index + 1)
    }

    #[inline]
    fn number_at(&self, slot: c_int) -> Option<f64> {
        // SAFETY: the slot is in use. The conversion neither changes it nor allocates.
        let number = unsafe { ffi::lua_tonumber(self.state, slot) };
        // SAFETY: as above.
        (number != 0.0 || unsafe { ffi::lua_isnumber(self.state, slot) } != 0).then_some(number)
    }

    /// The value in `slot`. The caller must keep the slot pinned for as long as it hands out the result.
    #[inline]
    fn value_at(&self, slot: c_int) -> Value<'_> {
        debug_assert!((1..=self.pinned.get()).contains(&slot), "not pinned");
        let object = Object { stack: self, slot };
        match self.type_at(slot) {
            ffi::LUA_TSTRING => {
                let mut len = 0;
                // SAFETY: the slot has a string, so nothing is converted.
                let bytes = unsafe { ffi::lua_tolstring(self.state, slot, &raw mut len) };
                // SAFETY: strings never move or change, and the pinned slot keeps this one alive.
                Value::String(unsafe { std::slice::from_raw_parts(bytes.cast(), len) })
            }
            // SAFETY: the slot has a number.
            ffi::LUA_TNUMBER => Value::Number(unsafe { ffi::lua_tonumber(self.state, slot) }),
            ffi::LUA_TBOOLEAN => {
                // SAFETY: the slot has a boolean.
                Value::Boolean(unsafe { ffi::lua_toboolean(self.state, slot) } != 0)
            }
            ffi::LUA_TTABLE => Value::Table(Table(object)),
            ffi::LUA_TFUNCTION => Value::Function(object),
            ffi::LUA_TTHREAD => Value::Thread(object),
            ffi::LUA_TLIGHTUSERDATA => Value::Null,
            _ => Value::Nil,
        }
    }

    #[inline]
    pub(super) fn type_at(&self, slot: c_int) -> c_int {
        // SAFETY: this only reads, and reports a slot above the top as having no type.
        unsafe { ffi::lua_type(self.state, slot) }
    }

    /// Makes room for `slots` more values.
    #[inline]
    pub(crate) fn reserve(&self, slots: usize) -> Result<(), Refusal> {
        let slots = c_int::try_from(slots).map_err(|_| Refusal::StackFull)?;
        if slots <= self.room.get() - self.top.get() {
            return Ok(());
        }
        if slots > SLOTS_MAX - self.top.get() {
            return Err(Refusal::StackFull);
        }

        // The stack grows by doubling, and a script could fill the new half. So its calls must stay within the limit.
        self.heap().may_fail.set(self.is_native);
        // SAFETY: in the Lua of `lua-src`, this reports a failed allocation instead of raising an error.
        let has_grown = unsafe { ffi::lua_checkstack(self.state, slots) } != 0;
        self.heap().may_fail.set(false);
        if !has_grown {
            return Err(Refusal::OutOfMemory);
        }
        self.room.set(self.top.get() + slots);
        Ok(())
    }

    /// Accounts for an operation that is about to pop `pops` values and push `pushes`. Panics if it may not.
    #[inline]
    pub(super) fn expect_change(&self, pops: c_int, pushes: c_int) {
        // SAFETY: the state is alive.
        debug_assert_eq!(self.top.get(), unsafe { ffi::lua_gettop(self.state) });
        let rest = self.top.get() - pops;
        assert!(rest >= self.pinned.get(), "a pinned value would be popped");
        assert!(rest + pushes <= self.room.get(), "no slot was reserved");
        self.top.set(rest + pushes);
    }

    /// Accounts for a push.
    #[inline]
    pub(super) fn expect_push(&self) {
        assert!(self.top.get() < self.room.get(), "no slot was reserved");
        self.top.set(self.top.get() + 1);
    }

    /// The number of values that have been pushed and can be popped.
    #[inline]
    pub(super) const fn unpinned(&self) -> c_int {
        self.top.get() - self.pinned.get()
    }

    /// The last used slot.
    #[inline]
    pub(super) const fn top(&self) -> c_int {
        self.top.get()
    }

    /// Pushes a value. For a string that is an argument, [`Self::push_arg`] is faster.
    #[inline]
    pub(crate) fn push(&self, value: Value<'_>) {
        self.expect_push();
        let state = self.state;
        match value {
            // SAFETY: there is room, and the heap does not fail. The same holds for each of these calls.
            Value::Nil => unsafe { ffi::lua_pushnil(state) },
            // SAFETY: as above.
            Value::Boolean(value) => unsafe { ffi::lua_pushboolean(state, value.into()) },
            // SAFETY: as above.
            Value::Number(value) => unsafe { ffi::lua_pushnumber(state, value) },
            Value::String(bytes) => {
                assert!(bytes.len() <= STRING_BYTES_MAX, "a string is too long");
                // SAFETY: as above. Lua copies the bytes. If they are its own, their string is pinned.
                unsafe { ffi::lua_pushlstring_(state, bytes.as_ptr().cast(), bytes.len()) };
            }
            // SAFETY: as above.
            Value::Null => unsafe { ffi::lua_pushlightuserdata(state, ptr::null_mut()) },
            Value::Table(Table(object)) | Value::Function(object) | Value::Thread(object) => {
                assert!(ptr::eq(object.stack, self), "a value of another call");
                // SAFETY: there is room, and the object's slot is in use.
                unsafe { ffi::lua_pushvalue(state, object.slot) };
            }
        }
    }

    /// Pushes the argument at `index`, or nil if it is missing.
    #[inline]
    pub(crate) fn push_arg(&self, index: usize) {
        let Some(slot) = self.arg_slot(index) else {
            return self.push(Value::Nil);
        };
        self.expect_push();
        // SAFETY: there is room, and the slot is in use.
        unsafe { ffi::lua_pushvalue(self.state, slot) };
    }

    /// Pushes a new table with room for `elements` and `fields`, and lets `fill` add them.
    #[inline]
    pub(crate) fn push_table<E: From<Refusal>>(
        &self,
        elements: usize,
        fields: usize,
        fill: impl FnOnce(Table<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let hint = |count: usize| c_int::try_from(count).unwrap_or(0).min(TABLE_HINT_MAX);
        self.reserve(1 + PAIR_SLOTS)?;
        self.expect_push();
        // SAFETY: there is room, the heap does not fail, and the sizes are below Lua's limit.
        unsafe { ffi::lua_createtable(self.state, hint(elements), hint(fields)) };

        let slot = self.top.get();
        let pinned = self.pinned.replace(slot);
        let filled = fill(Table(Object { stack: self, slot }));
        self.pinned.set(pinned);
        self.truncate(slot);
        filled
    }

    /// Pops a value and shows it to `look`. Values that `look` leaves on the stack are dropped too.
    #[inline]
    pub(crate) fn pop_with<R>(&self, look: impl FnOnce(Value<'_>) -> R) -> R {
        let (slot, seen) = self.look_at_top(look);
        self.truncate(slot - 1);
        seen
    }

    /// Like [`Self::pop_with`], but keeps the values that `look` pushes.
    #[inline]
    pub(crate) fn replace_with<R>(&self, look: impl FnOnce(Value<'_>) -> R) -> R {
        let (slot, seen) = self.look_at_top(look);
        self.top.set(self.top.get() - 1);
        // SAFETY: the slot is in use, and neither it nor those above it are pinned.
        unsafe { ffi::lua_remove(self.state, slot) };
        seen
    }

    /// Pins the top value while `look` runs. Returns its slot, and the result of `look`.
    #[inline]
    fn look_at_top<R>(&self, look: impl FnOnce(Value<'_>) -> R) -> (c_int, R) {
        assert!(self.unpinned() > 0, "a pinned value would be popped");
        let slot = self.top.get();
        let pinned = self.pinned.replace(slot);
        let seen = look(self.value_at(slot));
        self.pinned.set(pinned);
        (slot, seen)
    }

    /// Pops a value. Returns it if it is a number, or a string that Lua converts to one.
    pub(crate) fn pop_number(&self) -> Option<f64> {
        let slot = self.top.get();
        self.pop_with(|_| self.number_at(slot))
    }

    /// Moves the top value below the `count` values under it.
    pub(crate) fn insert_below(&self, count: usize) {
        let moved = c_int::try_from(count + 1).expect("the stack has at most 8,000 slots");
        self.expect_change(moved, moved);
        // SAFETY: these slots are in use, and none is pinned.
        unsafe { ffi::lua_insert(self.state, -moved) };
    }

    /// Pops a value and keeps it under `number` for the life of the state.
    pub(crate) fn store(&self, number: u8) {
        self.expect_change(1, 0);
        // SAFETY: the registry is a table, and the heap does not fail.
        unsafe { ffi::lua_rawseti_(self.state, ffi::LUA_REGISTRYINDEX, number.into()) };
    }

    /// Pushes the value that was stored under `number`, or nil.
    #[inline]
    pub(crate) fn push_stored(&self, number: u8) {
        self.expect_push();
        // SAFETY: there is room, and the registry is a table.
        unsafe { ffi::lua_rawgeti_(self.state, ffi::LUA_REGISTRYINDEX, number.into()) };
    }

    /// Pops all values above `slot`.
    #[inline]
    pub(super) fn truncate(&self, slot: c_int) {
        assert!(slot >= self.pinned.get(), "a pinned value would be popped");
        if slot < self.top.get() {
            self.top.set(slot);
            // SAFETY: this only pops values that are not pinned.
            unsafe { ffi::lua_settop(self.state, slot) };
        }
    }

    /// Pops all values that are not pinned.
    pub(super) fn clear(&self) {
        self.truncate(self.pinned.get());
    }

    /// Makes all values on the stack the arguments, after Lua has replaced them.
    pub(super) fn adopt_as_args(&mut self) {
        // SAFETY: the state is alive.
        self.args = unsafe { ffi::lua_gettop(self.state) };
        self.pinned.set(self.args);
        self.top.set(self.args);
        self.room.set(self.room.get().max(self.args));
    }

    /// Replaces the arguments by the pushed values, and leaves as much room as a new call has.
    pub(super) fn replace_args(&mut self) -> Result<(), Refusal> {
        let pushed = self.unpinned();
        // Each value moves down, so none is overwritten before it has been read.
        for slot in 1..=pushed {
            self.expect_push();
            // SAFETY: there is room, and the slot is in use.
            unsafe { ffi::lua_pushvalue(self.state, self.args + slot) };
            self.expect_change(1, 0);
            // SAFETY: the slot is in use, and `&mut self` proves that its value is not borrowed.
            unsafe { ffi::lua_replace(self.state, slot) };
        }
        self.keep_as_args(pushed);
        self.reserve(ffi::LUA_MINSTACK as usize)
    }

    /// Pops all values above `slot`, even arguments, and makes the others the arguments.
    pub(super) fn keep_as_args(&mut self, slot: c_int) {
        assert!((0..=self.top.get()).contains(&slot));
        // SAFETY: this only pops values, and `&mut self` proves that none is borrowed.
        unsafe { ffi::lua_settop(self.state, slot) };
        self.adopt_as_args();
    }

    /// Corrects the count of used slots, after a call of Lua that has pushed less than it might have.
    #[inline]
    pub(super) fn note_top(&self, slot: c_int) {
        self.top.set(slot);
    }

    /// The slot of a function of this call. Panics for other values.
    #[inline]
    pub(super) fn slot_of_function(&self, value: Value<'_>) -> c_int {
        match value {
            Value::Function(object) if ptr::eq(object.stack, self) => object.slot,
            _ => panic!("not a function of this call"),
        }
    }

    /// Panics while a table is being traversed: after a change, `lua_next` may not find its key and raise an error.
    #[inline]
    pub(super) fn expect_no_traversal(&self) {
        let traversals = self.common().traversals.get();
        assert!(traversals == 0, "a traversed table could change");
    }
}

impl Object<'_> {
    /// The address that identifies the object while it is alive.
    pub(crate) fn address(self) -> usize {
        // SAFETY: the slot is in use.
        unsafe { ffi::lua_topointer(self.stack.state, self.slot) }.addr()
    }

    /// Whether this is a function that is written in C or Rust.
    pub(crate) fn is_c_function(self) -> bool {
        // SAFETY: the slot is in use.
        unsafe { ffi::lua_iscfunction(self.stack.state, self.slot) != 0 }
    }
}

impl Table<'_> {
    /// The address that identifies the table while it is alive.
    pub(crate) fn address(self) -> usize {
        self.0.address()
    }

    /// The result of Lua's `#` operator.
    pub(crate) fn border(self) -> usize {
        // SAFETY: the slot has a table, so nothing is converted.
        unsafe { ffi::lua_objlen(self.0.stack.state, self.0.slot) }
    }

    /// Pushes the metatable and returns true, if there is one.
    #[inline]
    pub(crate) fn push_metatable(self) -> bool {
        let Object { stack, slot } = self.0;
        stack.expect_push();
        // SAFETY: there is room, and the slot is in use.
        let has_metatable = unsafe { ffi::lua_getmetatable(stack.state, slot) } != 0;
        if !has_metatable {
            stack.top.set(stack.top.get() - 1);
        }
        has_metatable
    }

    pub(crate) fn has_metatable(self) -> bool {
        self.push_metatable() && self.0.stack.pop_with(|_metatable| true)
    }

    /// Makes `metatable` the metatable of this table.
    pub(crate) fn set_metatable(self, metatable: Table<'_>) {
        let Object { stack, slot } = self.0;
        stack.push(Value::Table(metatable));
        stack.expect_change(1, 0);
        // SAFETY: both values are tables.
        unsafe { ffi::lua_setmetatable(stack.state, slot) };
    }

    /// Pops a key, and pushes its value.
    #[inline]
    pub(crate) fn get(self) {
        let Object { stack, slot } = self.0;
        stack.expect_change(1, 1);
        // SAFETY: the slot has a table, and a raw read cannot fail.
        unsafe { ffi::lua_rawget_(stack.state, slot) };
    }

    /// Pushes the element at `index`.
    #[inline]
    pub(crate) fn get_index(self, index: i32) {
        let Object { stack, slot } = self.0;
        stack.expect_push();
        // SAFETY: there is room, the slot has a table, and a raw read cannot fail.
        unsafe { ffi::lua_rawgeti_(stack.state, slot, index) };
    }

    /// Pops a value and the key below it, and adds them to the table.
    #[inline]
    pub(crate) fn set(self) -> Result<(), Refusal> {
        let Object { stack, slot } = self.0;
        assert!(stack.unpinned() >= 2, "a pinned value would be popped");
        let key = stack.top.get() - 1;
        let checked = match stack.type_at(key) {
            ffi::LUA_TNIL => Err(Refusal::NilKey),
            ffi::LUA_TNUMBER if stack.number_at(key).is_some_and(f64::is_nan) => {
                Err(Refusal::NanKey)
            }
            _ => self.check_growth(),
        };
        checked.inspect_err(|_| stack.truncate(key - 1))?;

        stack.expect_change(2, 0);
        // SAFETY: the slot has a table, the key is valid, the table can grow, and the heap does not fail.
        unsafe { ffi::lua_rawset(stack.state, slot) };
        Ok(())
    }

    /// Pops a value, and makes it the element at `index`.
    #[inline]
    pub(crate) fn set_index(self, index: usize) -> Result<(), Refusal> {
        let Object { stack, slot } = self.0;
        let index = c_int::try_from(index).map_err(|_| Refusal::OutOfMemory)?;
        self.check_growth()?;
        stack.expect_change(1, 0);
        // SAFETY: the slot has a table, the table can grow, and the heap does not fail.
        unsafe { ffi::lua_rawseti_(stack.state, slot, index) };
        Ok(())
    }

    #[inline]
    fn check_growth(self) -> Result<(), Refusal> {
        let stack = self.0.stack;
        stack.expect_no_traversal();
        if stack.heap().used() > GROWING_HEAP_BYTES_MAX {
            return Err(Refusal::OutOfMemory);
        }
        Ok(())
    }

    /// Shows each key and its value to `visit`, until it fails. Needs [`PAIR_SLOTS`] free slots. `visit` must not change any
    /// table or run Lua code, which panics.
    #[inline]
    pub(crate) fn try_for_each<E>(
        self,
        mut visit: impl FnMut(Value<'_>, Value<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Object { stack, slot } = self.0;
        stack.push(Value::Nil);
        let key = stack.top.get();
        assert!(key < stack.room.get(), "no slot was reserved");
        let pinned = stack.pinned.get();
        let traversals = &stack.common().traversals;
        traversals.set(traversals.get() + 1);

        let visited = loop {
            // SAFETY: the slot has a table, and there is room for a value. The key on top is nil or came from this
            // table, which has not changed since.
            if unsafe { ffi::lua_next(stack.state, slot) } == 0 {
                stack.top.set(key - 1);
                break Ok(());
            }
            stack.top.set(key + 1);
            stack.pinned.set(key + 1);
            let visited = visit(stack.value_at(key), stack.value_at(key + 1));
            stack.pinned.set(pinned);
            if visited.is_err() {
                stack.truncate(key - 1);
                break visited;
            }
            stack.truncate(key);
        };

        traversals.set(traversals.get() - 1);
        visited
    }
}
