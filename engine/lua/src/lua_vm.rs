//! A Lua VM on a stack of its own, which can be suspended in the middle of a script.
//!
//! Shape: a coroutine that creates the Lua state and then runs the loop of `serve` until the VM ends. The functions
//! that scripts call suspend the coroutine when they need the executor.
//! Invariants: 1. No Lua value exists outside the coroutine. 2. The coroutine runs to its end before it is dropped,
//! because C frames must not be unwound.

use crate::api::Api;
use crate::debugger::Debugger;
use crate::exchange::{Resume, SharedBuffers, Yield};
use crate::link::EngineLink;
use crate::memory::GARBAGE_BYTES_MIN;
use crate::{serve, sys};
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use std::rc::Rc;

/// The size of the stack. Lua nests at most 200 C calls. Pattern matching and the conversion of nested tables go
/// deeper and have their own limits. Unoptimized code has larger frames. The system only allocates the pages in use.
const STACK_BYTES: usize = if cfg!(debug_assertions) {
    64 << 20
} else {
    16 << 20
};
/// The error when a VM cannot be created, or has ended.
pub(super) const NO_VM: &str = "ERR not enough memory for a Lua VM";

/// Whether a VM runs scripts or functions. Scripts find their keys and arguments in global variables; functions get
/// them as parameters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Environment {
    /// The scripts of EVAL.
    Scripts,
    /// Libraries of functions.
    Functions,
}

type Routine = Coroutine<Resume, Yield, (), DefaultStack>;

/// A Lua VM.
pub struct LuaVm {
    routine: Routine,
    buffers: Rc<SharedBuffers>,
    /// Whether the VM has worked since the last [`Self::trim`].
    was_used: bool,
    /// The memory that was in use at the start, or after the last collection of [`Self::trim`], in bytes.
    trimmed_bytes: usize,
}

impl std::fmt::Debug for LuaVm {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.debug_struct("LuaVm").finish_non_exhaustive()
    }
}

impl LuaVm {
    /// Creates a VM. `None` if there is no memory for it.
    #[must_use]
    pub fn new(environment: Environment) -> Option<Self> {
        Self::start(environment, None)
    }

    /// Creates a VM. With a `debugger`, it runs one script under its control.
    pub(super) fn start(environment: Environment, debugger: Option<Debugger>) -> Option<Self> {
        let buffers = Rc::new(SharedBuffers::default());
        let stack = DefaultStack::new(STACK_BYTES).ok()?;
        let vm_buffers = Rc::clone(&buffers);
        let routine = Coroutine::with_stack(stack, move |yielder: &Yielder<Resume, Yield>, _| {
            let api = Api::new(EngineLink::new(yielder, &vm_buffers), debugger);
            // After an internal error, the coroutine ends, and `resume` returns `None`.
            sys::run(&api, |lua| serve::serve(lua, environment)).ok();
        });
        let mut vm = Self {
            routine,
            buffers,
            was_used: false,
            trimmed_bytes: 0,
        };
        let is_ready = vm.resume(Resume::Continue)? == Yield::Ready;
        vm.trimmed_bytes = vm.buffers.memory.get();
        is_ready.then_some(vm)
    }

    /// The buffers that the VM and the executor share.
    #[must_use]
    pub fn buffers(&self) -> &SharedBuffers {
        &self.buffers
    }

    /// Gives the VM the source for the next [`Resume::Compile`] or [`Resume::Load`].
    pub(super) fn set_source(&self, source: &[u8]) {
        source.clone_into(&mut self.buffers.text.borrow_mut());
    }

    /// Whether the VM has ended after an internal error, and its code is lost.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.routine.done()
    }

    /// Collects garbage if the VM has not worked since the last call. Lua collects only while it allocates, so an idle
    /// VM would keep its garbage for ever. No script may be running.
    pub(super) fn trim(&mut self) {
        if std::mem::take(&mut self.was_used) {
            return;
        }
        self.buffers.clear_and_shrink();

        // A collection visits all that is alive, so the garbage must be a fair part of that.
        let worthwhile = self.trimmed_bytes + self.trimmed_bytes / 4 + GARBAGE_BYTES_MIN;
        if self.buffers.memory.get() < worthwhile {
            return;
        }

        self.resume(Resume::Collect);
        self.trimmed_bytes = self.buffers.memory.get();
    }

    /// Makes [`Self::trim`] collect although the VM has not grown, because code was removed.
    pub(super) const fn expect_garbage(&mut self) {
        self.trimmed_bytes = 0;
    }

    /// Runs the VM until it yields again. `None` when it has ended.
    #[inline]
    pub fn resume(&mut self, with: Resume) -> Option<Yield> {
        if self.routine.done() {
            return None;
        }
        self.was_used = true;
        match self.routine.resume(with) {
            CoroutineResult::Yield(step) => Some(step),
            CoroutineResult::Return(()) => None,
        }
    }
}

impl Drop for LuaVm {
    fn drop(&mut self) {
        while self.resume(Resume::Quit).is_some() {}
    }
}
