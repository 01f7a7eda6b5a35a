//! Lua scripts and functions: EVAL, FCALL and the debugger. The VM is in `dovetail_lua`.

pub(crate) mod commands;
mod debugger;
mod eval;
pub(crate) mod function_commands;
mod queue_prefetch;
mod reply;
mod suspension;

pub(crate) use debugger::{end_debug_child, next_relay, relay_to_children};
pub(crate) use eval::{ScriptEnd, SuspendedScript, is_script_ready, run_script_slice};
pub(crate) use queue_prefetch::{QueuePrefetch, on_cron};
pub(crate) use suspension::{check_suspension, kill_script_without_writes, real_time};
