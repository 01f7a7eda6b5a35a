//! A Lua VM on a stack of its own, which can be suspended in the middle of a script.
//!
//! Shape: a coroutine that creates the Lua state and then runs the loop of prelude.lua until the VM
//! ends. Callbacks suspend the coroutine. They borrow its yielder, so they must be scoped functions.
//! Invariants: 1. No Lua value exists outside the coroutine. 2. The coroutine runs to its end before
//! it is dropped, because C frames must not be unwound. 3. The memory limit is off while Rust code runs
//! for a script, because Rust cannot handle a failed allocation there. What this code allocates is
//! bounded by the data of the script or the keyspace.

use super::api::{self, Api};
use super::debugger::{self, Debugged, Debugger};
use super::exchange::{KillReason, Registration, Resume, ScriptOutcome, SharedBuffers, Yield};
use super::pace::{self, TICK};
use super::raise::{self, ScriptError};
use super::{convert, libraries, register};
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult, Yielder};
use dovetail_resp::Reply;
use mlua::{
    BString, Either, Function, HookTriggers, IntoLuaMulti, Lua, LuaOptions, Scope, StdLib, Table,
    Value, VmState,
};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The size of the stack. Lua nests at most 200 C calls. Pattern matching and the conversion of nested
/// tables go deeper and have their own limits. The system only allocates the pages in use.
const STACK_BYTES: usize = 16 << 20;
/// The memory limit for all scripts together, in bytes.
pub(super) const MEMORY_BYTES_MAX: usize = 1 << 30;
/// The value that turns Lua's memory limit off.
pub(super) const NO_MEMORY_LIMIT: usize = 0;
/// The first byte of a chunk of Lua byte code.
const BYTE_CODE_MARK: u8 = 0x1b;
/// A script may take this many times its budget. Lua collects garbage only when its memory has doubled, and not when an
/// allocation fails; and its values take more bytes than their text.
const HEAP_FACTOR: usize = 4;
/// The error when a VM cannot be created, or has ended.
pub(super) const NO_VM: &str = "ERR not enough memory for a Lua VM";
/// Added to the error of a script that has run out of memory under a budget.
const MEMORY_HINT: &[u8] =
    b" (a script may use what maxmemory has free, and four times command-max-memory)";
/// How many more bytes a Lua function may allocate when a hook calls it.
const SPARE_BYTES: usize = 1 << 20;
/// Less garbage than this is not worth a full collection.
const GARBAGE_BYTES_MIN: usize = 64 << 10;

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

    /// Creates a VM. With `debugged`, it runs that one script in the debugger.
    pub(super) fn start(environment: Environment, debugged: Option<Debugged>) -> Option<Self> {
        let buffers = Rc::new(SharedBuffers::default());
        let stack = DefaultStack::new(STACK_BYTES).ok()?;
        let vm_buffers = Rc::clone(&buffers);
        let routine = Coroutine::with_stack(stack, move |yielder: &Yielder<Resume, Yield>, _| {
            // If the Lua state cannot be created, the coroutine ends, and `resume` below returns
            // `None`.
            run_vm(&vm_buffers, yielder, environment, debugged).ok();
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

        let mut step = self.resume(Resume::Collect);
        while step == Some(Yield::Tick) {
            step = self.resume(Resume::Continue);
        }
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

/// The VM's connection to the executor: callbacks use it to suspend the VM, and to check whether the script was
/// killed.
pub(super) struct EngineLink<'a> {
    yielder: &'a Yielder<Resume, Yield>,
    pub(super) buffers: &'a SharedBuffers,
    killed: Rc<Cell<bool>>,
    kill_reason: Cell<KillReason>,
    /// How many instructions run between two yields to the executor (ticks). `None` in the debugger, which has its
    /// own hook.
    interval: Cell<Option<u32>>,
    /// The bytes that were in use after the last full garbage collection, such as those of compiled scripts.
    live_bytes: Cell<usize>,
}

impl EngineLink<'_> {
    /// The memory limit of the VM while the present script runs.
    pub(super) fn memory_limit(&self) -> usize {
        let free = self.buffers.free_bytes.get();
        self.share().saturating_add(free).min(MEMORY_BYTES_MAX)
    }

    /// The bytes that one call or reply may copy out of the VM: all that it holds once, and its share for repeated strings.
    pub(super) fn copy_limit(&self, lua: &Lua) -> usize {
        (self.share() + lua.used_memory()).min(MEMORY_BYTES_MAX)
    }

    /// The memory that the VM may use even if `maxmemory` has nothing free.
    fn share(&self) -> usize {
        let budget = self.buffers.budget_bytes.get().unwrap_or(usize::MAX);
        let bytes = budget.saturating_add(self.live_bytes.get());
        bytes.saturating_mul(HEAP_FACTOR).min(MEMORY_BYTES_MAX)
    }

    /// Collects garbage if the VM is near its limit. Lua would wait until memory use has doubled.
    fn collect_if_near_limit(&self, lua: &Lua) -> mlua::Result<()> {
        if lua.used_memory() > self.share() / HEAP_FACTOR {
            lua.gc_collect()?;
            self.live_bytes.set(lua.used_memory());
        }
        Ok(())
    }

    /// Frees all garbage. A collection only halves Lua's string table and its buffer for concatenation, so it takes several.
    fn collect_all(&self, lua: &Lua) -> mlua::Result<()> {
        loop {
            let before = lua.used_memory();
            lua.gc_collect()?;
            self.live_bytes.set(lua.used_memory());
            if before.saturating_sub(lua.used_memory()) < GARBAGE_BYTES_MIN {
                return Ok(());
            }
        }
    }

    /// Yields to the executor and returns its answer. An error when the script must end.
    pub(super) fn suspend(&self, lua: &Lua, step: Yield) -> mlua::Result<Resume> {
        match self.yielder.suspend(step) {
            Resume::Kill(reason) => Err(self.kill(lua, reason)),
            Resume::Quit => Err(self.kill(lua, KillReason::ByUser)),
            answer => Ok(answer),
        }
    }

    /// Ends the script. Returns the error that the caller must raise.
    pub(super) fn kill(&self, lua: &Lua, reason: KillReason) -> mlua::Error {
        self.killed.set(true);
        self.kill_reason.set(reason);
        match install_hook(lua, &self.killed, 1) {
            Ok(()) => ScriptError::Killed.into(),
            Err(error) => error,
        }
    }

    /// Whether the script was killed and has not ended yet.
    pub(super) fn is_killed(&self) -> bool {
        self.killed.get()
    }

    /// Clears the killed flag, so that Lua code can run again. The caller must reinstall a hook.
    pub(super) fn forget_kill(&self) {
        self.killed.set(false);
    }

    /// Yields to the executor (a tick), and sets after how many instructions the next tick comes.
    fn tick(&self, lua: &Lua, is_slow: bool) -> mlua::Result<()> {
        if self.suspend(lua, Yield::Tick)? == Resume::Hurry || is_slow {
            return self.hurry(lua);
        }
        match self.interval.get() {
            // Set the interval even if it is unchanged: each Lua coroutine has its own, and this one may still have
            // an old value.
            Some(every) => self.tick_every(lua, pace::INSTRUCTIONS_MAX.min(every * 2)),
            None => Ok(()),
        }
    }

    /// Makes the script yield to the executor at the shortest interval, because its next instructions may be slow.
    pub(super) fn hurry(&self, lua: &Lua) -> mlua::Result<()> {
        match self.interval.get() {
            Some(_) => self.tick_every(lua, pace::INSTRUCTIONS_MIN),
            None => Ok(()),
        }
    }

    fn tick_every(&self, lua: &Lua, instructions: u32) -> mlua::Result<()> {
        self.interval.set(Some(instructions));
        install_hook(lua, &self.killed, instructions)
    }
}

/// Installs the hook that yields ticks. After a kill it runs at every instruction.
///
/// A script may catch the error that should end it. So the hook raises the error again at every
/// instruction of the script. It does not do so in the prelude, which must continue after the script.
fn install_hook(lua: &Lua, killed: &Rc<Cell<bool>>, every: u32) -> mlua::Result<()> {
    let killed = Rc::clone(killed);
    let triggers = HookTriggers::new().every_nth_instruction(every);
    lua.set_global_hook(triggers, move |lua, debug| {
        if killed.get() {
            // Each Lua coroutine has its own hook count, so install the hook again for this one.
            install_hook(lua, &killed, 1)?;
            let source = debug.source().source;
            if source.is_some_and(|name| name == raise::PRELUDE) {
                return Ok(VmState::Continue);
            }
            return Err(ScriptError::Killed.into());
        }
        pace::tick(lua)?;
        Ok(VmState::Continue)
    })
}

/// The bytes that the running script may still allocate.
pub(super) fn memory_left(lua: &Lua) -> mlua::Result<usize> {
    // The limit can only be read by replacing it.
    let limit = lua.set_memory_limit(NO_MEMORY_LIMIT)?;
    lua.set_memory_limit(limit)?;
    let limit = if limit == NO_MEMORY_LIMIT {
        MEMORY_BYTES_MAX
    } else {
        limit
    };
    Ok(limit.saturating_sub(lua.used_memory()))
}

/// Calls the function `name` of the Lua registry from a hook. The memory limit stays on, so that a Lua error cannot
/// jump out of the hook, but it is set to leave some spare memory for the call.
pub(super) fn call_from_hook(lua: &Lua, name: &str, args: impl IntoLuaMulti) -> mlua::Result<()> {
    let limit = lua.set_memory_limit(lua.used_memory() + SPARE_BYTES)?;
    let function = lua.named_registry_value::<Function>(name);
    let done = function.and_then(|function| function.call(args));
    lua.set_memory_limit(if limit == NO_MEMORY_LIMIT {
        MEMORY_BYTES_MAX
    } else {
        limit
    })?;
    done
}

/// Creates the table of global variables for scripts. prelude.lua protects it afterwards.
fn globals<'s, 'e>(
    lua: &Lua,
    scope: &'s Scope<'s, 'e>,
    api: &'s Api<'s>,
    environment: Environment,
) -> mlua::Result<Table> {
    let globals = lua.create_table()?;
    libraries::copy_base(lua, &globals)?;
    globals.raw_set("bit", libraries::bit(lua)?)?;
    globals.raw_set("cjson", libraries::cjson(lua, &api.json)?)?;
    globals.raw_set("cmsgpack", libraries::cmsgpack(lua)?)?;
    globals.raw_set("struct", libraries::lua_struct(lua)?)?;
    globals.raw_set("redis", api::redis(lua, scope, api, environment)?)?;
    api::add_clock_and_random(lua, scope, api, &globals)?;
    Ok(globals)
}

/// Creates the table of Rust functions that prelude.lua calls, except for the function that waits for the next
/// script.
fn native<'s, 'e>(lua: &Lua, scope: &'s Scope<'s, 'e>, api: &'s Api<'s>) -> mlua::Result<Table> {
    let native = lua.create_table()?;
    let note_failure = scope.create_function(move |lua, value: Value| {
        api.note_failure(lua, &value);
        Ok(())
    })?;
    native.raw_set("note_failure", note_failure)?;

    // A new coroutine counts its instructions from zero, and could so avoid the periodic yield to
    // the executor (the tick). Therefore every `COROUTINES`th call forces one.
    let calls = Cell::new(0_u32);
    let note_hidden_calls = scope.create_function(move |lua, ()| {
        api.hides_calls.set(true);
        calls.set((calls.get() + 1) % pace::COROUTINES);
        match calls.get() {
            0 => pace::tick(lua),
            _ => Ok(()),
        }
    })?;
    native.raw_set("note_hidden_calls", note_hidden_calls)?;

    let to_lua_error = lua.create_function(|lua, value: Value| {
        let is_killed = raise::script_error_in(&value) == Some(ScriptError::Killed);
        Ok((raise::to_lua_error(lua, value)?, is_killed))
    })?;
    native.raw_set("to_lua_error", to_lua_error)?;

    let install = lua.create_function(|lua, front: Table| lua.set_globals(front))?;
    native.raw_set("install", install)?;
    native.raw_set("long_texts", libraries::long_texts(lua)?)?;
    Ok(native)
}

/// The body of the coroutine: creates the Lua state and runs the loop of the prelude.
fn run_vm(
    buffers: &SharedBuffers,
    yielder: &Yielder<Resume, Yield>,
    environment: Environment,
    debugged: Option<Debugged>,
) -> mlua::Result<()> {
    let (lua, getlocal) = match &debugged {
        None => {
            let kept = StdLib::TABLE | StdLib::STRING | StdLib::MATH;
            (Lua::new_with(kept, LuaOptions::default())?, None)
        }
        Some(debugged) => (debugged.open)().map(|(lua, getlocal)| (lua, Some(getlocal)))?,
    };

    let link = EngineLink {
        yielder,
        buffers,
        killed: Rc::new(Cell::new(false)),
        kill_reason: Cell::default(),
        interval: Cell::default(),
        live_bytes: Cell::default(),
    };
    let api = Api::new(&lua, &link)?;
    let compiled = CompiledScripts::new(&lua, &api)?;
    let debugger = match debugged.zip(getlocal) {
        Some((debugged, getlocal)) => Some(Debugger::new(&lua, &api, getlocal, &debugged.source)?),
        None => None,
    };

    lua.scope(|scope| {
        let link = &link;
        let api = &api;
        let compiled = &compiled;
        let globals = globals(&lua, scope, api, environment)?;
        if let Some(debugger) = &debugger {
            debugger.install(&lua, scope, &globals.raw_get("redis")?)?;
        }
        let while_loading = match environment {
            Environment::Functions => {
                Some(register::redis_while_loading(&lua, scope, api, compiled)?)
            }
            Environment::Scripts => None,
        };

        let native = native(&lua, scope, api)?;
        let next_script =
            scope.create_function(move |lua, (ok, value, reusable): (bool, Value, bool)| {
                compiled.reusable.set(reusable);
                let next = compiled.finish_and_wait(lua, ok, value);
                // Compiled scripts or a lower budget may have brought the limit near.
                link.collect_if_near_limit(lua)?;
                lua.set_memory_limit(link.memory_limit())?;
                next.map(NextScript::into_lua_values)
            })?;
        native.raw_set("next_script", next_script)?;
        let tick = scope.create_function(move |lua, is_slow| link.tick(lua, is_slow))?;
        lua.set_named_registry_value(TICK, tick)?;

        let prelude = lua.load(include_str!("prelude.lua"));
        let prelude = prelude.set_name(raise::PRELUDE);
        let serve: Function = prelude.call((native, globals, while_loading))?;
        match debugger {
            None => link.tick_every(&lua, pace::INSTRUCTIONS_MAX)?,
            Some(_) => debugger::watch_lines(&lua)?,
        }
        serve.call::<()>(())
    })
}

/// The next job for the loop in prelude.lua.
enum NextScript {
    /// Run a script or a function with new tables of keys and arguments.
    Run {
        function: Function,
        keys: Table,
        args: Table,
    },
    /// Run it with the tables of the last run, which have been refilled.
    RunWithSameTables(Function),
    /// Run the code of a library, which registers its functions.
    LoadLibrary(Function),
    /// End the VM.
    Quit,
}

impl NextScript {
    /// The values that prelude.lua gets: the function, the keys, the arguments, and whether the
    /// function is a library.
    #[inline]
    fn into_lua_values(self) -> (Option<Function>, Option<Table>, Option<Table>, bool) {
        match self {
            Self::Run {
                function,
                keys,
                args,
            } => (Some(function), Some(keys), Some(args), false),
            Self::RunWithSameTables(function) => (Some(function), None, None, false),
            Self::LoadLibrary(library) => (Some(library), None, None, true),
            Self::Quit => (None, None, None, false),
        }
    }
}

/// The tables KEYS and ARGV of a script, with their lengths.
struct ArgumentTables {
    keys: Table,
    key_count: usize,
    args: Table,
    arg_count: usize,
}

/// Bytes in a form that mlua can push to Lua's stack; UTF-8 text is pushed without an extra copy.
fn pushable(bytes: &[u8]) -> Either<&str, BString> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Either::Left(text),
        Err(_) => Either::Right(BString::from(bytes)),
    }
}

/// The compiled scripts or functions.
pub(super) struct CompiledScripts<'a> {
    api: &'a Api<'a>,
    /// The scripts, by their position in the cache, or the functions, by their number; counted from 1. They are in
    /// a Lua table because Rust can hold only about 8000 references to Lua values at a time.
    functions: Table,
    /// While a library is being loaded: the id that its first function gets.
    loading: Cell<Option<usize>>,
    /// The tables of the last script.
    tables: RefCell<Option<ArgumentTables>>,
    /// Whether the tables KEYS and ARGV can be reused for the next script, because the last script did not change
    /// them.
    reusable: Cell<bool>,
    running: Cell<bool>,
    /// Set while the loop of the prelude runs the empty script of [`Self::empty_script`].
    collecting: Cell<bool>,
    protocol: Cell<dovetail_resp::Protocol>,
}

impl<'a> CompiledScripts<'a> {
    fn new(lua: &Lua, api: &'a Api<'a>) -> mlua::Result<Self> {
        Ok(Self {
            api,
            functions: lua.create_table()?,
            loading: Cell::default(),
            tables: RefCell::default(),
            reusable: Cell::default(),
            running: Cell::default(),
            collecting: Cell::default(),
            protocol: Cell::default(),
        })
    }

    /// Whether a library is being loaded.
    pub(super) fn is_loading(&self) -> bool {
        self.loading.get().is_some()
    }

    /// Adds a function of the library that is being loaded.
    pub(super) fn register(
        &self,
        lua: &Lua,
        registration: Registration,
        callback: &Function,
    ) -> mlua::Result<()> {
        let mut registered = self.api.link.buffers.registered.borrow_mut();
        if registered
            .iter()
            .any(|other| other.name == registration.name)
        {
            return Err(raise::reply("ERR Function already exists in the library"));
        }
        let id = self.loading.get().unwrap_or(0) + registered.len();

        // Many functions can have one long description, and each has a copy of it.
        let bytes = |function: &Registration| {
            function.name.len() + function.description.as_ref().map_or(0, Vec::len)
        };
        let copied = registered.iter().map(bytes).sum::<usize>() + bytes(&registration);
        if copied > lua.used_memory().saturating_mul(HEAP_FACTOR) {
            return Err(raise::text(lua, "not enough memory"));
        }

        // Ids start at 0, and Lua arrays at 1.
        self.functions.raw_set(id + 1, callback)?;
        registered.push(registration);
        Ok(())
    }

    /// Stores the result of the last script and waits for the next one. `value` is the script's
    /// return value if `ok` is true, and its error otherwise.
    fn finish_and_wait(&self, lua: &Lua, ok: bool, value: Value) -> mlua::Result<NextScript> {
        // A Lua memory error would jump out of this Rust code.
        lua.set_memory_limit(NO_MEMORY_LIMIT)?;
        let link = self.api.link;
        let was_library = self.loading.take().is_some();
        let was_running = self.running.take();

        if link.killed.take() {
            link.tick_every(lua, pace::INSTRUCTIONS_MAX)?;
            let line = format!("ERR {}", link.kill_reason.get().text());
            *link.buffers.text.borrow_mut() = line.into_bytes();
            let outcome = ScriptOutcome::Failed { counted: false };
            return self.wait_for_run(lua, Yield::Finished(outcome));
        }

        let step = if !was_running {
            Yield::Ready
        } else if !ok {
            Yield::Finished(self.store_error(&value))
        } else if was_library {
            Yield::Finished(ScriptOutcome::Replied)
        } else {
            Yield::Finished(self.store_reply(lua, &value))
        };
        drop(value);

        // The last script was the empty one with which `Resume::Collect` starts a full collection.
        if self.collecting.take() {
            link.collect_all(lua)?;
        }
        link.collect_if_near_limit(lua)?;
        self.wait_for_run(lua, step)
    }

    /// Converts the return `value` of a script to its reply, in the shared buffers.
    fn store_reply(&self, lua: &Lua, value: &Value) -> ScriptOutcome {
        let link = self.api.link;
        let mut result = link.buffers.result.borrow_mut();
        // A table can hold one string many times.
        let bytes_max = result.most().min(link.copy_limit(lua));
        result.limit(bytes_max);
        let mut reply = Reply {
            buf: &mut result,
            protocol: self.protocol.get(),
        };

        let script_protocol = link.buffers.protocol.get();
        // The heap is the input of the conversion: it pays for writing each value once.
        let steps = link.buffers.budget_steps.get().unwrap_or(usize::MAX);
        let steps = steps.saturating_add(lua.used_memory());
        let (outcome, nested) =
            convert::to_reply(value, script_protocol, &self.api.fields, steps, &mut reply);
        link.buffers.nested.replace(nested);
        outcome
    }

    /// Completes the text in the shared buffers for the error `value` with which a script has ended.
    fn store_error(&self, value: &Value) -> ScriptOutcome {
        let api = self.api;
        let link = self.api.link;

        // `counted` says whether the error statistics already include this error.
        let counted = api.failure.take().unwrap_or_else(|| {
            // Lua did not call the error handler: it ran out of memory, or the handler itself failed.
            let text = match value {
                Value::String(text) => text.as_bytes().to_vec(),
                _ => b"not enough memory".to_vec(),
            };
            *link.buffers.text.borrow_mut() = [b"ERR ".as_slice(), &text].concat();
            *link.buffers.location.borrow_mut() = None;
            false
        });

        let mut text = link.buffers.text.borrow_mut();
        if text.ends_with(b"not enough memory") && link.memory_limit() < MEMORY_BYTES_MAX {
            text.extend_from_slice(MEMORY_HINT);
        }
        ScriptOutcome::Failed { counted }
    }

    /// Yields `step`, then does the work that the executor asks for, until it asks to run a script
    /// or to end. The result is the next job for prelude.lua.
    fn wait_for_run(&self, lua: &Lua, mut step: Yield) -> mlua::Result<NextScript> {
        let api = self.api;
        let link = self.api.link;
        debug_assert!(
            !self.running.get(),
            "the next script begins before the last one has ended"
        );

        loop {
            link.buffers.memory.set(lua.used_memory());
            match link.yielder.suspend(step) {
                Resume::Run {
                    id,
                    keys,
                    may_keep_arguments,
                    protocol,
                    restarts_random,
                } => {
                    self.running.set(true);
                    self.protocol.set(protocol);
                    api.begin(restarts_random);
                    return self.next_script(lua, id, keys, may_keep_arguments);
                }
                Resume::Compile { id } => {
                    let script = self.compile(lua, debugger::SCRIPT);
                    step = if script.is_some() {
                        Yield::Compiled
                    } else {
                        Yield::CompileFailed
                    };
                    self.functions.raw_set(id + 1, script)?;
                }
                Resume::Load { first_id } => {
                    if let Some(library) = self.compile(lua, "@user_function") {
                        self.running.set(true);
                        self.loading.set(Some(first_id));
                        let restarts_random = false;
                        api.begin(restarts_random);
                        return Ok(NextScript::LoadLibrary(library));
                    }
                    step = Yield::CompileFailed;
                }
                Resume::Forget { id } => {
                    self.functions.raw_set(id + 1, Value::Nil)?;
                    step = Yield::Ready;
                }
                Resume::Collect => return self.empty_script(lua),
                Resume::Quit => return Ok(NextScript::Quit),
                _ => step = Yield::Ready,
            }
        }
    }

    /// Returns a script that does nothing, after which garbage is collected. The loop of the prelude holds the arguments
    /// and the result of a script until it has run the next one.
    fn empty_script(&self, lua: &Lua) -> mlua::Result<NextScript> {
        self.tables.take();
        self.collecting.set(true);

        let function = lua.create_function(|_, ()| Ok(()))?;
        let keys = lua.create_table()?;
        let args = lua.create_table()?;
        Ok(NextScript::Run {
            function,
            keys,
            args,
        })
    }

    /// Returns script or function `id` with its tables of keys and arguments. The first `key_count`
    /// arguments in the shared buffer `argv` are the keys.
    fn next_script(
        &self,
        lua: &Lua,
        id: usize,
        key_count: usize,
        may_keep_arguments: bool,
    ) -> mlua::Result<NextScript> {
        let Some(function) = self.functions.raw_get::<Option<Function>>(id + 1)? else {
            return Err(raise::reply("ERR the script is not in the cache any more"));
        };
        let argv = self.api.link.buffers.argv.borrow();
        if argv.bytes() >= pace::LONG_BYTES {
            // Instructions on long arguments may be slow, so yield to the executor more often.
            self.api.link.hurry(lua)?;
        }

        let args = argv.args();
        let arg = |index| pushable(args.get(index));
        debug_assert!(
            key_count <= args.len(),
            "{key_count} of {} arguments are keys of the script",
            args.len()
        );

        // Refilling the tables of the last run saves two allocations, if no script can have kept them.
        let arg_count = args.len() - key_count;
        let mut last_tables = self.tables.borrow_mut();
        if self.reusable.get()
            && !may_keep_arguments
            && let Some(tables) = &*last_tables
            && tables.key_count == key_count
            && tables.arg_count == arg_count
        {
            for index in 0..key_count {
                tables.keys.raw_seti(index + 1, arg(index))?;
            }
            for index in key_count..args.len() {
                tables.args.raw_seti(index + 1 - key_count, arg(index))?;
            }
            return Ok(NextScript::RunWithSameTables(function));
        }

        let keys = lua.create_sequence_from((0..key_count).map(arg))?;
        let args = lua.create_sequence_from((key_count..args.len()).map(arg))?;
        *last_tables = if may_keep_arguments {
            None
        } else {
            Some(ArgumentTables {
                keys: keys.clone(),
                key_count,
                args: args.clone(),
                arg_count,
            })
        };
        Ok(NextScript::Run {
            function,
            keys,
            args,
        })
    }

    /// Compiles the source in the buffer `text`, or writes the error there.
    fn compile(&self, lua: &Lua, chunk_name: &str) -> Option<Function> {
        debug_assert!(
            !self.running.get(),
            "the script that runs could be replaced"
        );
        let mut source = self.api.link.buffers.text.borrow_mut();
        if source.first() == Some(&BYTE_CODE_MARK) {
            // A space in front makes Lua parse byte code as text, and so refuse it.
            source.insert(0, b' ');
        }

        let chunk = lua.load(&source[..]).set_name(chunk_name);
        // Limit the memory only while Lua compiles.
        lua.set_memory_limit(MEMORY_BYTES_MAX).ok();
        let compiled = chunk.set_mode(mlua::chunk::ChunkMode::Text).into_function();
        lua.set_memory_limit(NO_MEMORY_LIMIT).ok();

        *source = match compiled {
            Ok(function) => {
                source.clear();
                return Some(function);
            }
            Err(mlua::Error::SyntaxError { message, .. }) => message.into_bytes(),
            Err(_) => b"not enough memory".to_vec(),
        };
        None
    }
}
