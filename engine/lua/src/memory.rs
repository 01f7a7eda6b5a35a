//! How much memory a VM may use, and when it collects garbage.
//!
//! The limit consists of the budget of the running script, the memory that is free, and room for the loaded code. What the
//! process has left caps their sum.
//! Invariant: only loading code adds to that room. Nothing that a script or a function leaves in the heap does.

use crate::api::Lua;
use crate::exchange::SharedBuffers;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The memory limit for all scripts together, in bytes. It must stay below 2 GB, because it also keeps the length of a token
/// within the `int` of Lua's lexer.
pub(super) const MEMORY_BYTES_MAX: usize = 1 << 30;
/// A script may take this many times its budget. Lua collects garbage only when its memory has doubled, and not when an
/// allocation fails; and its values take more bytes than their text.
pub(super) const HEAP_FACTOR: usize = 4;
/// Less garbage than this is not worth a full collection.
pub(super) const GARBAGE_BYTES_MIN: usize = 64 << 10;

/// A script that has filled its heap can still pass short arguments and return a short result.
const COPY_BYTES_MIN: usize = 64 << 10;

/// The memory accounts of a VM.
pub(super) struct Memory<'a> {
    buffers: &'a SharedBuffers,
    /// The bytes that were in use after the last full garbage collection.
    live_bytes: Cell<usize>,
    /// The bytes that loading each script or library has allocated, by its id or the id of its first function.
    loaded: RefCell<BTreeMap<usize, usize>>,
    /// The sum of `loaded` and the size of the sandbox. This is an upper bound, because loading also creates garbage.
    code_bytes: Cell<usize>,
    /// The bytes that were alive when the first function ran after loading a library. Unlike `code_bytes`, this does not
    /// include the garbage of loading, whose room functions could otherwise fill with their own values.
    settled_bytes: Cell<Option<usize>>,
}

impl<'a> Memory<'a> {
    pub(super) fn new(buffers: &'a SharedBuffers) -> Self {
        Self {
            buffers,
            live_bytes: Cell::default(),
            loaded: RefCell::default(),
            code_bytes: Cell::default(),
            settled_bytes: Cell::default(),
        }
    }

    /// Makes room for the sandbox, which is all that a new VM has in its heap.
    pub(super) fn add_sandbox(&self, lua: &Lua<'_>) {
        self.code_bytes.set(lua.heap().used());
    }

    /// Makes room for the script or library `id`, which takes at most `bytes`. Replaces an earlier size.
    pub(super) fn set_code(&self, id: usize, bytes: usize) {
        let before = self.loaded.borrow_mut().insert(id, bytes).unwrap_or(0);
        self.code_bytes.update(|sum| sum - before + bytes);
        self.settled_bytes.set(None);
    }

    /// Takes back the room for the garbage that loading libraries has created. Collects only if code was loaded since the
    /// last call, so that loading many libraries costs one collection.
    pub(super) fn settle_code(&self, lua: &Lua<'_>) {
        if self.settled_bytes.get().is_none() {
            self.collect_down_to(lua, 0);
            self.settled_bytes.set(Some(self.live_bytes.get()));
        }
    }

    /// Takes back the room of the script or library `id`.
    pub(super) fn forget_code(&self, id: usize) {
        let bytes = self.loaded.borrow_mut().remove(&id).unwrap_or(0);
        self.code_bytes.update(|sum| sum - bytes);
        // The variables of a library are garbage now, too.
        self.live_bytes.set(self.live_code_bytes());
    }

    /// The bytes that the budget of its command allows the present script.
    pub(super) fn budget(&self) -> usize {
        self.buffers.budget_bytes.get().unwrap_or(usize::MAX)
    }

    /// The memory limit of the VM while the present script runs.
    pub(super) fn limit(&self) -> usize {
        let free = self.buffers.free_bytes.get();
        self.share().saturating_add(free).min(self.ceiling())
    }

    fn ceiling(&self) -> usize {
        let of_process = self.buffers.ceiling_bytes.get();
        of_process.unwrap_or(usize::MAX).min(MEMORY_BYTES_MAX)
    }

    /// The bytes that one call or reply may copy out of the VM: all that it holds once, and its share or its
    /// unused memory for repeated strings. Lua keeps equal strings only once, even if they are the values of many keys.
    pub(super) fn copy_limit(&self, lua: &Lua<'_>) -> usize {
        // Only half, because the buffer for the copy grows by doubling.
        let repeated = self.share().max(lua.heap().left() / 2);
        let allowed = repeated.saturating_add(lua.heap().used());

        // The process must hold the copy twice: in its buffer, and as a value or a reply. The ceiling has three quarters of its room.
        let ceiling = self.buffers.ceiling_bytes.get().unwrap_or(usize::MAX);
        let possible = ceiling.saturating_sub(lua.heap().used()) / 3 * 2;
        allowed
            .min(possible.max(COPY_BYTES_MIN))
            .min(MEMORY_BYTES_MAX)
    }

    /// The bytes that are neither code nor known to be alive, while no script runs. What functions have added to their
    /// variables is among them only until the next full collection, which one budget of growth causes.
    pub(super) fn garbage(&self, lua: &Lua<'_>) -> usize {
        let kept = self.live_bytes.get().max(self.code_bytes.get());
        let bytes = lua.heap().reserved().saturating_sub(kept);
        // `maxmemory` counts whole blocks of the global allocator, which are up to a quarter larger.
        bytes + bytes / 4
    }

    /// The memory that the VM may use even if `maxmemory` has nothing free.
    fn share(&self) -> usize {
        let bytes = self.budget().saturating_add(self.live_code_bytes());
        bytes.saturating_mul(HEAP_FACTOR).min(MEMORY_BYTES_MAX)
    }

    fn live_code_bytes(&self) -> usize {
        let bytes = self.live_bytes.get().min(self.code_bytes.get());
        bytes.min(self.settled_bytes.get().unwrap_or(usize::MAX))
    }

    /// Whether the heap has grown so much since the last collection that its garbage could make a script fail.
    pub(super) fn is_near_limit(&self, lua: &Lua<'_>) -> bool {
        let live = self.live_bytes.get();
        let room = self.limit().saturating_sub(live);
        lua.heap().used() > live + self.budget().min(room / HEAP_FACTOR)
    }

    /// Collects garbage if the VM is near its limit. Lua would wait until memory use has doubled.
    pub(super) fn collect_if_near_limit(&self, lua: &Lua<'_>) {
        if self.is_near_limit(lua) {
            self.collect_down_to(lua, self.code_bytes.get());
        }
    }

    /// Frees all garbage.
    pub(super) fn collect_all(&self, lua: &Lua<'_>) {
        self.collect_down_to(lua, 0);
        lua.heap().release_spare();
    }

    /// Collects until the heap has at most `bytes`, or stops shrinking. One collection only halves Lua's string table and
    /// its buffer for concatenation.
    fn collect_down_to(&self, lua: &Lua<'_>, bytes: usize) {
        let heap = lua.heap();
        loop {
            let before = heap.used();
            lua.collect_garbage();
            if heap.used() <= bytes || before.saturating_sub(heap.used()) < GARBAGE_BYTES_MIN {
                break;
            }
        }
        self.live_bytes.set(heap.used());
    }
}
