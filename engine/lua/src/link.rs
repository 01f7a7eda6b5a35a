//! The VM's connection to the executor: how a script yields, how it is killed, and how much memory it may use.

use crate::api::Lua;
use crate::exchange::{KillReason, Resume, SharedBuffers, Yield};
use crate::pace;
use crate::raise::{Error, Result, ScriptError};
use crate::sys::HookEvent;
use corosensei::Yielder;
use std::cell::Cell;

/// The memory limit for all scripts together, in bytes.
pub(super) const MEMORY_BYTES_MAX: usize = 1 << 30;
/// A script may take this many times its budget. Lua collects garbage only when its memory has doubled, and not when an
/// allocation fails; and its values take more bytes than their text.
pub(super) const HEAP_FACTOR: usize = 4;
/// Less garbage than this is not worth a full collection.
pub(super) const GARBAGE_BYTES_MIN: usize = 64 << 10;

/// The VM's connection to the executor.
pub(super) struct EngineLink<'a> {
    yielder: &'a Yielder<Resume, Yield>,
    pub(super) buffers: &'a SharedBuffers,
    /// Set from a kill until the script has ended.
    killed: Cell<Option<KillReason>>,
    /// How many instructions run between two yields to the executor (ticks). `None` in the debugger, which sets the
    /// hook itself.
    interval: Cell<Option<u32>>,
    /// The bytes that were in use after the last full garbage collection, such as those of compiled scripts.
    live_bytes: Cell<usize>,
    /// The steps that [`Self::charge`] has counted since the last tick.
    builtin_steps: Cell<usize>,
}

impl<'a> EngineLink<'a> {
    pub(super) fn new(yielder: &'a Yielder<Resume, Yield>, buffers: &'a SharedBuffers) -> Self {
        Self {
            yielder,
            buffers,
            killed: Cell::default(),
            interval: Cell::default(),
            live_bytes: Cell::default(),
            builtin_steps: Cell::default(),
        }
    }

    /// The memory limit of the VM while the present script runs.
    pub(super) fn memory_limit(&self) -> usize {
        let free = self.buffers.free_bytes.get();
        self.share().saturating_add(free).min(MEMORY_BYTES_MAX)
    }

    /// The bytes that one call or reply may copy out of the VM: all that it holds once, and its share for repeated strings.
    pub(super) fn copy_limit(&self, lua: &Lua<'_>) -> usize {
        (self.share() + lua.heap().used()).min(MEMORY_BYTES_MAX)
    }

    /// The memory that the VM may use even if `maxmemory` has nothing free.
    fn share(&self) -> usize {
        let budget = self.buffers.budget_bytes.get().unwrap_or(usize::MAX);
        let bytes = budget.saturating_add(self.live_bytes.get());
        bytes.saturating_mul(HEAP_FACTOR).min(MEMORY_BYTES_MAX)
    }

    pub(super) fn is_near_limit(&self, lua: &Lua<'_>) -> bool {
        lua.heap().used() > self.share() / HEAP_FACTOR
    }

    /// Collects garbage if the VM is near its limit. Lua would wait until memory use has doubled.
    pub(super) fn collect_if_near_limit(&self, lua: &Lua<'_>) {
        if self.is_near_limit(lua) {
            lua.collect_garbage();
            self.live_bytes.set(lua.heap().used());
        }
    }

    /// Frees all garbage. A collection only halves Lua's string table and its buffer for concatenation, so it takes several.
    pub(super) fn collect_all(&self, lua: &Lua<'_>) {
        let heap = lua.heap();
        loop {
            let before = heap.used();
            lua.collect_garbage();
            if before.saturating_sub(heap.used()) < GARBAGE_BYTES_MIN {
                break;
            }
        }
        self.live_bytes.set(heap.used());
        heap.release_spare();
    }

    /// Yields to the executor while no script runs, and returns the next piece of work.
    pub(super) fn wait_for_work(&self, lua: &Lua<'_>, step: Yield) -> Resume {
        self.buffers.memory.set(lua.heap().reserved());
        self.yielder.suspend(step)
    }

    /// Yields to the executor and returns its answer. An error when the script must end.
    #[inline]
    pub(super) fn suspend(&self, lua: &Lua<'_>, step: Yield) -> Result<Resume> {
        // A script may have caught the error of its kill in another coroutine. It must not run any more commands.
        self.check_kill(lua)?;
        match self.yielder.suspend(step) {
            Resume::Kill(reason) => Err(self.kill(lua, reason)),
            Resume::Quit => Err(self.kill(lua, KillReason::ByUser)),
            answer => Ok(answer),
        }
    }

    /// Ends the script. Returns the error that the caller must raise.
    ///
    /// A script may catch that error, so the hook raises it again at every instruction. Each coroutine has its own hook,
    /// which is changed when it next runs.
    #[cold]
    pub(super) fn kill(&self, lua: &Lua<'_>, reason: KillReason) -> Error {
        self.killed.set(Some(reason));
        lua.set_hook(1, HookEvent::Count);
        Box::new(ScriptError::Killed)
    }

    /// Returns an error if the script was killed.
    #[inline]
    pub(super) fn check_kill(&self, lua: &Lua<'_>) -> Result<()> {
        match self.killed.get() {
            Some(reason) => Err(self.kill(lua, reason)),
            None => Ok(()),
        }
    }

    /// Whether the script was killed and has not ended yet.
    pub(super) const fn is_killed(&self) -> bool {
        self.killed.get().is_some()
    }

    /// Lets Lua code run again after a kill, and returns its reason. The caller must set the hook.
    pub(super) fn take_kill(&self) -> Option<KillReason> {
        self.killed.take()
    }

    /// Notes that one of Lua's own functions is about to take up to `steps` steps, and yields a tick if one is due.
    #[inline]
    pub(super) fn charge(&self, lua: &Lua<'_>, steps: usize) -> Result<()> {
        let total = self.builtin_steps.get().saturating_add(steps);
        self.builtin_steps.set(total);
        if total < pace::BUILTIN_STEPS_MAX {
            return Ok(());
        }
        self.tick(lua)
    }

    /// Yields to the executor (a tick), and sets after how many instructions the next tick comes.
    #[cold]
    pub(super) fn tick(&self, lua: &Lua<'_>) -> Result<()> {
        self.builtin_steps.set(0);
        if self.suspend(lua, Yield::Tick)? == Resume::Hurry {
            self.hurry(lua);
        } else if let Some(every) = self.interval.get() {
            // Set the interval even if it is unchanged: each Lua coroutine has its own, and this one may still have
            // an old value.
            self.tick_every(lua, pace::INSTRUCTIONS_MAX.min(every * 2));
        }
        Ok(())
    }

    /// Like [`Self::hurry`], for a function that a script can call in a loop. Each call restarts the count of
    /// instructions, so the `steps` of the call have to cause the tick instead.
    pub(super) fn expect_slow_instructions(&self, lua: &Lua<'_>, steps: usize) -> Result<()> {
        self.charge(lua, steps)?;
        self.hurry(lua);
        Ok(())
    }

    /// Makes the script yield to the executor at the shortest interval, because its next instructions may be slow.
    pub(super) fn hurry(&self, lua: &Lua<'_>) {
        if self.interval.get().is_some() {
            self.tick_every(lua, pace::INSTRUCTIONS_MIN);
        }
    }

    pub(super) fn tick_every(&self, lua: &Lua<'_>, instructions: u32) {
        self.interval.set(Some(instructions));
        lua.set_hook(instructions, HookEvent::Count);
    }
}
