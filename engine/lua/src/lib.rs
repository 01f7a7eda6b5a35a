//! Server-side scripts and functions: the Lua VM, its environment, the script cache, and the libraries.
//!
//! Shape: [`LuaVm`] runs Lua on a stack of its own and can be suspended in the middle of a script. It
//! yields requests to the executor ([`Yield`]) and is resumed with answers ([`Resume`]); larger data is
//! in [`SharedBuffers`]. [`Scripts`] is the part that commands use: the cache of sources, the libraries of
//! [`Functions`], and whether a slow script blocks the server. A function runs as a script does. The executor checks
//! and runs the commands that both call.
//! Invariant: nothing here reads a clock; the executor decides how long a script may run.

mod api;
mod cache;
mod call;
mod convert;
mod debugger;
mod exchange;
mod functions;
mod libraries;
mod link;
mod lua_vm;
mod memory;
mod numbers;
mod pace;
mod raise;
mod random;
mod register;
mod sandbox;
mod serve;
pub mod shebang;
mod stored;
#[expect(unsafe_code, reason = "this module wraps Lua's C API")]
mod sys;
mod tables;
#[cfg(test)]
mod tests;

pub use cache::{ScriptId, Scripts, Sha};
pub use debugger::Transcript;
pub use exchange::{
    ApiSettings, ArgBuffer, KillReason, NestedErrors, Permission, Registration, Resume,
    ScriptOutcome, SharedBuffers, Yield,
};
pub use functions::{Function, Functions, Library, Loader, RestorePolicy};
pub use lua_vm::{Environment, LuaVm};
pub use shebang::Declared;

use bytes::Bytes;
use dovetail_base::Now;
use dovetail_resp::Protocol;
use std::rc::Rc;

/// A suspended script: it has run longer than `busy-reply-threshold`, is debugged, or waits for MIGRATE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BusyScript {
    /// The script has changed the dataset, so SCRIPT KILL is refused.
    pub has_written: bool,
    /// SCRIPT KILL was called; the script ends at the next opportunity.
    pub is_killed: bool,
    /// The script runs in the debugger: other clients wait until the debugging session ends.
    pub is_debugged: bool,
    /// The script is within its time limit, and only waits for MIGRATE: other clients wait instead of getting BUSY.
    pub is_within_limit: bool,
    /// The real current time, which only TIME returns, so that a script can wait for the clock to advance. The
    /// script's other commands see a frozen time.
    pub now: Now,
    /// The details of the running function for FUNCTION STATS. `None` for an EVAL script.
    pub function: Option<BusyFunction>,
}

/// A function that has run longer than `busy-reply-threshold`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BusyFunction {
    /// The name of the function.
    pub name: Bytes,
    /// The arguments of the FCALL.
    pub argv: Vec<Bytes>,
    /// When the function began.
    pub since: Now,
}

impl BusyScript {
    /// The BUSY error that other clients get while the script runs.
    #[must_use]
    pub const fn error(&self) -> &'static str {
        match self.function {
            None => {
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE."
            }
            Some(_) => {
                "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE."
            }
        }
    }
}

/// The script or function that a client has called.
#[derive(Clone, Debug)]
pub enum Callee {
    /// A script of the cache.
    Script(ScriptId),
    /// A function of a library.
    Function(Rc<Function>),
}

/// A script or a function that is ready to run. Its keys and arguments are in [`SharedBuffers::argv`].
#[derive(Clone, Debug)]
pub struct ScriptRun {
    /// The script or function to run.
    pub callee: Callee,
    /// How many of the arguments are keys (KEYS); the others are ARGV.
    pub keys: usize,
    /// Whether write commands are refused.
    pub read_only: bool,
}

impl ScriptRun {
    /// Whether this is an EVAL script rather than a function of FCALL.
    #[must_use]
    pub const fn is_script(&self) -> bool {
        matches!(self.callee, Callee::Script(_))
    }

    /// The message that makes the VM start this run. For `restarts_random`, see [`Resume::Run`].
    #[must_use]
    pub fn begin(&self, protocol: Protocol, restarts_random: bool) -> Resume {
        let id = match &self.callee {
            Callee::Script(id) => *id,
            Callee::Function(function) => function.id,
        };
        Resume::Run {
            id,
            keys: self.keys,
            protocol,
            restarts_random,
        }
    }
}
