//! The loop of a VM: it compiles and runs what the executor asks for, and reports the results.

use crate::api::Lua;
use crate::call::{address, as_bytes, type_name};
use crate::exchange::{Resume, ScriptOutcome, Yield};
use crate::lua_vm::Environment;
use crate::memory::MEMORY_BYTES_MAX;
use crate::raise::{self, Result};
use crate::stored::Stored;
use crate::sys::{Failed, Return, Value};
use crate::{convert, debugger, pace, sandbox};
use dovetail_resp::{Protocol, Reply};
use std::ffi::CStr;
use std::ops::Range;

/// The chunk name of libraries.
const LIBRARY: &CStr = c"@user_function";
/// Added to the error of a script that has run out of memory under a budget.
const MEMORY_HINT: &[u8] =
    b" (command-max-memory and the free memory limit the memory of a script)";

/// Prepares a new Lua state, and serves the executor until it ends the VM.
pub(super) fn serve(lua: &Lua<'_>, environment: Environment) -> Result<()> {
    sandbox::install(lua, environment)?;
    lua.push_table(0, 0, |_| Result::Ok(()))?;
    Stored::Compiled.pop(lua);
    lua.link().memory.add_sandbox(lua);
    match lua.context().debugger {
        None => lua.link().tick_every(lua, pace::INSTRUCTIONS_MAX),
        Some(_) => debugger::watch_lines(lua),
    }

    lua.push_native(note_failure);
    lua.pop_with(|on_error| {
        let runner = Runner {
            lua,
            environment,
            on_error,
        };
        runner.serve()
    })
}

/// Pops a function or nil, and keeps it as the script or function with this id.
pub(super) fn keep_compiled(lua: &Lua<'_>, id: usize) -> Result<()> {
    lua.pop_with(|function| {
        Stored::Compiled.with_table(lua, |compiled| {
            lua.push(key_of(id));
            lua.push(function);
            Ok(compiled.set()?)
        })
    })
}

/// Ids start at 0, and Lua's arrays at 1.
fn key_of(id: usize) -> Value<'static> {
    Value::Number((id + 1) as f64)
}

struct Runner<'l, 'a> {
    lua: &'l Lua<'a>,
    environment: Environment,
    /// The error handler of every script: [`note_failure`].
    on_error: Value<'l>,
}

impl Runner<'_, '_> {
    fn serve(&self) -> Result<()> {
        let lua = self.lua;
        let mut step = Yield::Ready;
        loop {
            step = match lua.link().wait_for_work(lua, step) {
                Resume::Run {
                    id,
                    keys,
                    protocol,
                    restarts_random,
                } => {
                    lua.context().begin(restarts_random);
                    Yield::Finished(self.run(id, keys, protocol)?)
                }
                Resume::Compile { id } => match self.compile(debugger::SCRIPT) {
                    Ok(code_bytes) => {
                        keep_compiled(lua, id)?;
                        lua.link().memory.set_code(id, code_bytes);
                        Yield::Compiled
                    }
                    Err(Failed) => Yield::CompileFailed,
                },
                Resume::Load { first_id } => match self.compile(LIBRARY) {
                    Ok(code_bytes) => Yield::Finished(self.load_library(first_id, code_bytes)?),
                    Err(Failed) => Yield::CompileFailed,
                },
                Resume::Forget { id } => {
                    lua.push(Value::Nil);
                    keep_compiled(lua, id)?;
                    lua.link().memory.forget_code(id);
                    Yield::Ready
                }
                Resume::Collect => {
                    self.drop_arguments()?;
                    lua.link().memory.collect_all(lua);
                    Yield::Ready
                }
                Resume::Quit => return Ok(()),
                _ => Yield::Ready,
            };
        }
    }

    /// Compiles the source in the buffer `text` and pushes its function, or writes the error to that buffer. Returns
    /// the bytes that it has allocated.
    fn compile(&self, chunk: &CStr) -> std::result::Result<usize, Failed> {
        let lua = self.lua;
        let mut source = lua.link().buffers.text.borrow_mut();
        lua.heap().set_limit(MEMORY_BYTES_MAX);
        let (compiled, bytes) = lua.heap().measure(|| lua.compile(&source, chunk));

        source.clear();
        if compiled.is_err() {
            lua.pop_with(|error| source.extend_from_slice(&as_bytes(error).unwrap_or_default()));
        }
        compiled.map(|()| bytes)
    }

    /// Runs script or function `id`. The first `key_count` arguments in the shared buffer `argv` are its keys.
    fn run(&self, id: usize, key_count: usize, protocol: Protocol) -> Result<ScriptOutcome> {
        let lua = self.lua;
        let link = lua.link();
        let (count, bytes) = {
            let argv = link.buffers.argv.borrow();
            (argv.len(), argv.bytes())
        };
        if bytes >= pace::LONG_BYTES {
            // Instructions on long arguments may be slow, so yield to the executor more often.
            link.hurry(lua);
        }

        Stored::Compiled.push_entry(lua, key_of(id));
        let args = match self.environment {
            Environment::Scripts => {
                self.set_keys_and_argv(0..key_count, key_count..count)?;
                0
            }
            Environment::Functions => {
                link.memory.settle_code(lua);
                self.push_arguments(0..key_count)?;
                self.push_arguments(key_count..count)?;
                2
            }
        };
        self.call(args, |result| self.store_reply(result, protocol))
    }

    /// Empties the global variables KEYS and ARGV, which keep alive whatever the last script has put into them.
    fn drop_arguments(&self) -> Result<()> {
        match self.environment {
            Environment::Scripts => self.set_keys_and_argv(0..0, 0..0),
            Environment::Functions => Ok(()),
        }
    }

    fn set_keys_and_argv(&self, keys: Range<usize>, args: Range<usize>) -> Result<()> {
        let lua = self.lua;
        Stored::Globals.with_table(lua, |globals| {
            Stored::Keys.set_field(lua, globals, || self.push_arguments(keys))?;
            Stored::Argv.set_field(lua, globals, || self.push_arguments(args))
        })
    }

    /// Pushes a table with this range of the shared buffer `argv`.
    fn push_arguments(&self, range: Range<usize>) -> Result<()> {
        let lua = self.lua;
        let argv = lua.link().buffers.argv.borrow();
        let args = argv.args();
        lua.push_table(range.len(), 0, |table| {
            for (arg, index) in range.zip(1..) {
                lua.push(Value::String(args.get(arg)));
                table.set_index(index)?;
            }
            Ok(())
        })
    }

    /// Pops the code of a library and runs it, so that it registers its functions with ids from `first_id` on.
    fn load_library(&self, first_id: usize, code_bytes: usize) -> Result<ScriptOutcome> {
        let lua = self.lua;
        let api = lua.context();
        let restarts_random = false;
        api.begin(restarts_random);

        let memory = &lua.link().memory;
        memory.set_code(first_id, code_bytes);
        api.loading.set(Some(first_id));
        sandbox::show_globals(lua, Stored::GlobalsWhileLoading)?;
        let (outcome, value_bytes) = lua
            .heap()
            .measure(|| self.call(0, |_| ScriptOutcome::Replied));
        let outcome = outcome?;
        sandbox::show_globals(lua, Stored::Globals)?;
        api.loading.set(None);

        if outcome == ScriptOutcome::Replied {
            // The values that the library has created count as code, but only up to the budget. Otherwise each library
            // could multiply the limit of the next one.
            memory.set_code(first_id, code_bytes + value_bytes.min(memory.budget()));
        } else {
            memory.forget_code(first_id);
        }
        Ok(outcome)
    }

    /// Pops a function and its `args` arguments, and calls it under the limits of a script. `on_result` gets its result.
    fn call(
        &self,
        args: u8,
        on_result: impl FnOnce(Value<'_>) -> ScriptOutcome,
    ) -> Result<ScriptOutcome> {
        let lua = self.lua;
        let link = lua.link();
        sandbox::follow_settings(lua)?;
        // Compiled scripts or a lower budget may have brought the limit near.
        link.memory.collect_if_near_limit(lua);
        lua.heap().set_limit(link.memory.limit());

        let called = lua.call(args, 1, Some(self.on_error));
        let mut outcome = lua.pop_with(|value| match called {
            _ if link.is_killed() => ScriptOutcome::Failed { counted: false },
            Ok(()) => on_result(value),
            Err(Failed) => self.store_error(value),
        });
        link.unwatch_calls(lua, self.environment);

        // The kill can also have come while the result was converted.
        if let Some(reason) = link.take_kill() {
            link.tick_every(lua, pace::INSTRUCTIONS_MAX);
            link.buffers.result.borrow_mut().clear(0);
            *link.buffers.text.borrow_mut() = format!("ERR {}", reason.text()).into_bytes();
            outcome = ScriptOutcome::Failed { counted: false };
        }

        if link.memory.is_near_limit(lua) {
            // All that survives this collection takes memory away from the next script.
            self.drop_arguments()?;
            link.memory.collect_if_near_limit(lua);
        }
        Ok(outcome)
    }

    /// Converts the `result` of a script to its reply, in the shared buffers.
    fn store_reply(&self, result: Value<'_>, protocol: Protocol) -> ScriptOutcome {
        let lua = self.lua;
        let link = lua.link();
        let mut buf = link.buffers.result.borrow_mut();
        // A table can hold one string many times.
        let bytes_max = buf.most().min(link.memory.copy_limit(lua));
        buf.limit(bytes_max);
        let mut reply = Reply {
            buf: &mut buf,
            protocol,
        };

        // The heap is the input of the conversion: it pays for writing each value once.
        let steps = link.buffers.budget_steps.get().unwrap_or(usize::MAX);
        let steps = steps.saturating_add(lua.heap().used());
        let (outcome, nested) = convert::to_reply(lua, result, steps, &mut reply);
        link.buffers.nested.replace(nested);
        outcome
    }

    /// Completes the text in the shared buffers for the `error` with which a script has ended.
    fn store_error(&self, error: Value<'_>) -> ScriptOutcome {
        let link = self.lua.link();
        let mut text = link.buffers.text.borrow_mut();

        // `counted` says whether the error statistics already include this error.
        let counted = self.lua.context().failure.take().unwrap_or_else(|| {
            // Lua did not call the error handler: it ran out of memory, or the handler itself failed.
            let message = as_bytes(error).unwrap_or_default();
            *text = [b"ERR ".as_slice(), &message].concat();
            *link.buffers.location.borrow_mut() = None;
            false
        });

        if text.ends_with(b"not enough memory") && link.memory.limit() < MEMORY_BYTES_MAX {
            text.extend_from_slice(MEMORY_HINT);
        }
        ScriptOutcome::Failed { counted }
    }
}

/// Handles an error that the script did not catch: stores the error line and its position in the shared buffers.
fn note_failure(lua: &mut Lua<'_>) -> Result<Return> {
    let (line, counted) = error_line(lua, lua.arg(0).unwrap_or(Value::Nil));
    let buffers = lua.link().buffers;
    *buffers.text.borrow_mut() = convert::as_line(&line).to_vec();
    *buffers.location.borrow_mut() = raise::script_location(lua);
    lua.context().failure.set(Some(counted));
    Ok(Return::Values(0))
}

/// The error line for an error that a script has raised, and whether the error statistics already include it.
pub(super) fn error_line(lua: &Lua<'_>, error: Value<'_>) -> (Vec<u8>, bool) {
    let text = match error {
        Value::Table(table) => {
            let line =
                Stored::Err.with_field(lua, table, |line| Some(as_bytes(line)?.into_owned()));
            match line {
                Some(line) => return (line, convert::is_counted(lua, table)),
                None => b"unknown error".to_vec(),
            }
        }
        Value::String(_) | Value::Number(_) => as_bytes(error).unwrap_or_default().into_owned(),
        Value::Nil => b"nil".to_vec(),
        Value::Boolean(value) => value.to_string().into_bytes(),
        Value::Null => b"null".to_vec(),
        Value::Function(_) | Value::Thread(_) => {
            format!("{}: {:#x}", type_name(error), address(error)).into_bytes()
        }
    };
    ([b"ERR ".as_slice(), &text].concat(), false)
}
