//! The VM's connection to the executor: how a script yields, and how it is killed.

use crate::api::Lua;
use crate::exchange::{KillReason, Resume, SharedBuffers, Yield};
use crate::lua_vm::Environment;
use crate::memory::Memory;
use crate::pace;
use crate::raise::{Error, Result, ScriptError};
use crate::sys::HookEvent;
use corosensei::Yielder;
use std::cell::Cell;
use std::ops::ControlFlow;

/// Why the hook also runs at every call. Ordinary scripts give it no reason, and so do not pay for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Watch {
    /// One of Lua's own functions can call a C function many times, without running an instruction.
    Callbacks,
    /// There are coroutines. Each counts its own instructions, so it could run for a while even after a kill.
    Coroutines,
}

/// The VM's connection to the executor.
pub(super) struct EngineLink<'a> {
    yielder: &'a Yielder<Resume, Yield>,
    pub(super) buffers: &'a SharedBuffers,
    pub(super) memory: Memory<'a>,
    /// Set from a kill until the script has ended.
    killed: Cell<Option<KillReason>>,
    /// How many instructions run between two yields to the executor (ticks). `None` in the debugger, which sets the
    /// hook itself.
    interval: Cell<Option<u32>>,
    /// Set while calls count like instructions.
    watch: Cell<Option<Watch>>,
    /// The steps that [`Self::charge`] has counted since the last tick.
    builtin_steps: Cell<usize>,
}

impl<'a> EngineLink<'a> {
    pub(super) fn new(yielder: &'a Yielder<Resume, Yield>, buffers: &'a SharedBuffers) -> Self {
        Self {
            yielder,
            buffers,
            memory: Memory::new(buffers),
            killed: Cell::default(),
            interval: Cell::default(),
            watch: Cell::default(),
            builtin_steps: Cell::default(),
        }
    }

    /// Yields to the executor while no script runs, and returns the next piece of work.
    pub(super) fn wait_for_work(&self, lua: &Lua<'_>, step: Yield) -> Resume {
        self.buffers.memory.set(lua.heap().reserved());
        self.buffers.garbage.set(self.memory.garbage(lua));
        self.yielder.suspend(step)
    }

    /// Yields to the executor and returns its answer. An error when the script must end.
    #[inline]
    pub(super) fn suspend(&self, lua: &Lua<'_>, step: Yield) -> Result<Resume> {
        // A script may have caught the error of its kill in another coroutine. It must not run any more commands.
        self.check_kill(lua)?;
        self.exchange(step).map_err(|reason| self.kill(lua, reason))
    }

    /// Yields to the executor and returns its answer, or the reason why the script must end.
    #[inline]
    fn exchange(&self, step: Yield) -> std::result::Result<Resume, KillReason> {
        match self.yielder.suspend(step) {
            Resume::Kill(reason) => Err(reason),
            Resume::Quit => Err(KillReason::ByUser),
            answer => Ok(answer),
        }
    }

    /// Yields a tick without touching the Lua state. After a break, the caller must call [`Self::check_kill`].
    pub(super) fn tick_in_parser(&self) -> ControlFlow<()> {
        if let Err(reason) = self.exchange(Yield::Tick) {
            self.killed.set(Some(reason));
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }

    /// Ends the script. Returns the error that the caller must raise.
    ///
    /// A script may catch that error, so the hook raises it again at every instruction and call. Other coroutines have
    /// hooks of their own, which notice the kill at their next call ([`Watch::Coroutines`]).
    #[cold]
    pub(super) fn kill(&self, lua: &Lua<'_>, reason: KillReason) -> Error {
        self.killed.set(Some(reason));
        lua.set_hook(1, HookEvent::Call);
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

    /// Notes that one of Lua's own functions is about to take up to `steps` steps, and yields a tick if one is due. An
    /// error if the script was killed.
    #[inline]
    pub(super) fn charge(&self, lua: &Lua<'_>, steps: usize) -> Result<()> {
        let total = self.builtin_steps.get().saturating_add(steps);
        self.builtin_steps.set(total);
        if total < pace::BUILTIN_STEPS_MAX {
            return self.check_kill(lua);
        }
        self.tick(lua)
    }

    /// Makes the hook run at every call, at least until the script ends. New coroutines inherit that.
    pub(super) fn watch_calls(&self, lua: &Lua<'_>, reason: Watch) {
        let before = self.watch.get();
        self.watch.set(before.max(Some(reason)));
        // Setting the hook restarts the count of instructions, so a loop must not be able to repeat it.
        if before.is_none() {
            self.renew_hook(lua);
        }
    }

    /// Undoes [`Self::watch_calls`] after a script has ended.
    pub(super) fn unwatch_calls(&self, lua: &Lua<'_>, environment: Environment) {
        match (self.watch.get(), environment) {
            // A library can keep a coroutine in a variable, and resume it in a later call.
            (None, _) | (Some(Watch::Coroutines), Environment::Functions) => {}
            (Some(_), _) => {
                self.watch.set(None);
                self.renew_hook(lua);
            }
        }
    }

    /// Counts a call that the hook has seen. No more calls than instructions run between two ticks.
    pub(super) fn charge_call(&self, lua: &Lua<'_>) -> Result<()> {
        // The hook of the debugger always sees calls.
        if self.watch.get().is_none() {
            return Ok(());
        }
        let every = self.interval.get().unwrap_or(pace::INSTRUCTIONS_MAX);
        let steps = pace::BUILTIN_STEPS_MAX / every as usize;
        self.charge(lua, steps.max(pace::CALL_STEPS))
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
        self.renew_hook(lua);
    }

    fn renew_hook(&self, lua: &Lua<'_>) {
        let Some(instructions) = self.interval.get() else {
            return;
        };
        let finest = match self.watch.get() {
            Some(_) => HookEvent::Call,
            None => HookEvent::Count,
        };
        lua.set_hook(instructions, finest);
    }
}
