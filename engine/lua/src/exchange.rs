//! The messages between the Lua VM and the executor, and the buffers that both use.
//!
//! Messages own their data. Large data (the arguments of a call, its reply, the reply of the script) is in
//! [`SharedBuffers`], which are reused.

use super::debugger::Transcript;
use super::shebang::Declared;
use dovetail_config::{ClaimedVersion, Config};
use dovetail_resp::{Args, Protocol, ReplyBuf, Span};
use dovetail_seam::log_event::LogLevel;
use dovetail_seam::replication::ChangeTargets;
use std::cell::{Cell, RefCell};

/// A message that the VM yields to the executor: a request of the script, or a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Yield {
    /// The VM is idle and waits for work.
    Ready,
    /// Asks the executor to run the command in the shared buffer `argv`, and to write its reply to the buffer
    /// `reply`.
    Call,
    /// The script has run a number of instructions or steps: the executor may suspend it here.
    Tick,
    /// Asks the executor to write a line to the server's log.
    Log {
        /// The level that the script has chosen.
        level: LogLevel,
        /// The line.
        line: String,
    },
    /// The debugged script has stopped at a line, and waits for a debugger command. The buffer `transcript` has the
    /// output.
    Stopped,
    /// Asks the executor whether the ACL rules allow the command in the shared buffer `argv`.
    AclCheck,
    /// Asks the executor for the time used, for `os.clock`.
    Clock,
    /// The script is compiled.
    Compiled,
    /// The script or library cannot be compiled. The error is in the shared buffer `text`.
    CompileFailed,
    /// The script has ended, or the library is loaded.
    Finished(ScriptOutcome),
}

/// How a script has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ScriptOutcome {
    /// The script has returned a reply, which is in the shared buffer `result`.
    Replied,
    /// The script has returned an error reply, which is in the shared buffer `result`.
    RepliedError {
        /// Whether the error statistics already include the error, because a command failed with it.
        counted: bool,
    },
    /// An uncaught error has ended the script. The message is in the shared buffer `text`.
    Failed {
        /// Whether the error statistics already include the error, because a command failed with it.
        counted: bool,
    },
}

/// Errors inside a reply that is not an error itself, such as elements of an array.
#[derive(Debug, Default)]
pub struct NestedErrors {
    /// How many of them are already in the error statistics, because a command of the script failed
    /// with them.
    pub counted: u64,
    /// The first word of each error that the error statistics do not include yet.
    pub uncounted: Vec<Box<[u8]>>,
}

/// A message with which the executor resumes the VM: the answer to a [`Yield`], or work for an idle
/// VM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Resume {
    /// The command that the script called has run. Its reply is in the shared buffer `reply`.
    Reply,
    /// Continue.
    Continue,
    /// Continue, and yield more often: the script ran too long before the last `Yield::Tick`.
    Hurry,
    /// The answer to `Yield::AclCheck`.
    Permission(Permission),
    /// The answer to `Yield::Clock`: the time used, in nanoseconds, for `os.clock`.
    Clock(u64),
    /// End the script with an error that it cannot catch.
    Kill(KillReason),
    /// Run the debugger command that is in the shared buffer `argv`.
    Command,
    /// Run to the end without the debugger, because its client has gone.
    Detach,
    /// The script has run for too long without a stop: the debugger must stop it here.
    TimeUp,
    /// Compile the source in `text` as script `id`.
    Compile {
        /// The position of the script in the cache.
        id: usize,
    },
    /// Compile the library in `text` and run it, so that it registers its functions in `registered`.
    Load {
        /// The id that the library's first function gets. Its other functions get the following ids.
        first_id: usize,
    },
    /// Drop the compiled code of a script or a function.
    Forget {
        /// The position of the script in the cache, or the number of the function.
        id: usize,
    },
    /// Run a script or a function; `argv` has its keys, then its arguments.
    Run {
        /// The position of the script in the cache, or the number of the function.
        id: usize,
        /// How many of the arguments are keys.
        keys: usize,
        /// The protocol of the client.
        protocol: Protocol,
        /// Whether `math.random` is reset to its initial seed, as it is for each script in Redis 6 and older.
        restarts_random: bool,
    },
    /// Drop the arguments of the last script, and free all garbage.
    Collect,
    /// End the VM.
    Quit,
}

/// Why a script is killed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum KillReason {
    /// SCRIPT KILL or FUNCTION KILL.
    #[default]
    ByUser,
    /// The command `abort` of the debugger.
    Aborted,
    /// The client of the debugger has sent input that is not a valid request.
    BadInput,
}

impl KillReason {
    /// The text of the error reply.
    #[must_use]
    pub const fn text(self) -> &'static str {
        match self {
            Self::ByUser => "Script killed by user with SCRIPT KILL...",
            Self::Aborted => "script aborted for user request",
            Self::BadInput => "protocol error",
        }
    }
}

/// The directives that change the global variables of scripts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApiSettings {
    /// The value of `redis.REDIS_VERSION`.
    pub(super) version: ClaimedVersion,
    /// Whether scripts have `getfenv` and `setfenv`.
    pub(super) has_deprecated_api: bool,
}

impl ApiSettings {
    /// The settings in `config`.
    #[must_use]
    pub const fn of(config: &Config) -> Self {
        Self {
            version: config.process.redis_version,
            has_deprecated_api: config.test_aids.lua_enable_deprecated_api,
        }
    }
}

/// The answer to [`Yield::AclCheck`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// The ACL rules allow the command.
    Allowed,
    /// The ACL rules forbid the command, or one of its keys or channels.
    Denied,
    /// There is no such command.
    UnknownCommand,
    /// The command does not take this number of arguments.
    WrongArity,
}

/// A function that a library has registered while it was loaded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The name of the function.
    pub name: Vec<u8>,
    /// The description that the library has given for the function.
    pub description: Option<Vec<u8>>,
    /// The flags of the function.
    pub flags: Declared,
}

/// The arguments of a request in one buffer.
#[derive(Debug, Default)]
pub struct ArgBuffer {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

/// The longest request in bytes, because positions have 32 bits.
const ARGS_BYTES_MAX: usize = 1 << 31;
const _: () = assert!(
    ARGS_BYTES_MAX <= u32::MAX as usize,
    "a position would not fit in a span"
);
/// A buffer up to this size is kept for reuse; a larger one is freed after use.
const KEPT_BYTES: usize = 64 * 1024;

impl ArgBuffer {
    /// Removes all arguments. Keeps the allocation unless it is large.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.spans.clear();
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes = Vec::new();
        }
        self.spans.shrink_to(KEPT_BYTES / size_of::<Span>());
    }

    /// Appends an argument. Returns false when the request would be too long.
    #[must_use]
    pub fn push(&mut self, arg: &[u8]) -> bool {
        if self.bytes.len() + arg.len() > ARGS_BYTES_MAX {
            return false;
        }
        self.spans.push(Span::inline(self.bytes.len(), arg.len()));
        self.bytes.extend_from_slice(arg);
        true
    }

    /// Appends an argument that `write` writes.
    pub fn push_with(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        let at = self.bytes.len();
        write(&mut self.bytes);
        debug_assert!(at <= self.bytes.len(), "a word removes the one before it");
        self.spans.push(Span::inline(at, self.bytes.len() - at));
    }

    /// How many arguments there are.
    #[must_use]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// The length of all arguments together.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether there are no arguments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// The arguments as a request.
    #[must_use]
    pub fn args(&self) -> Args<'_> {
        Args::new(&self.bytes, &self.spans, &[])
    }
}

/// Buffers that the VM and the executor both use.
#[derive(Debug, Default)]
pub struct SharedBuffers {
    /// Arguments of a call, or the keys and arguments of a script.
    pub argv: RefCell<ArgBuffer>,
    /// The reply of a command that the script called.
    pub reply: RefCell<ReplyBuf>,
    /// The reply of the script.
    pub result: RefCell<ReplyBuf>,
    /// The errors nested inside the script's reply, such as elements of an array.
    pub nested: RefCell<NestedErrors>,
    /// The source to compile, or the error line after a failure.
    pub text: RefCell<Vec<u8>>,
    /// The functions of the library that is being loaded, in the order of their numbers.
    pub registered: RefCell<Vec<Registration>>,
    /// Where an error was raised: the chunk's name and the line.
    pub location: RefCell<Option<(String, usize)>>,
    /// The protocol that the script has chosen for the replies of its calls.
    pub protocol: Cell<Protocol>,
    /// Whether the AOF and the replicas get the changes of the script's next commands.
    pub change_targets: Cell<ChangeTargets>,
    /// Memory of the VM in bytes.
    pub memory: Cell<usize>,
    /// The most bytes that finished scripts have left to the garbage collector.
    pub garbage: Cell<usize>,
    /// The settings for the next script or library.
    pub settings: Cell<ApiSettings>,
    /// The bytes that the budget of its command allows the next script; `None` for no limit but that of the VM.
    pub budget_bytes: Cell<Option<usize>>,
    /// The bytes that `maxmemory` has free, or that the machine can spare. The heap of the next script may take them on top of its budget.
    pub free_bytes: Cell<usize>,
    /// The size of the heap at which the process would run out of memory. It overrules the budget. `None` if it is not known.
    pub(crate) ceiling_bytes: Cell<Option<usize>>,
    /// The steps that the budget of its command allows for the reply of the next script; `None` for no limit but that of the VM.
    pub budget_steps: Cell<Option<usize>>,
    /// The executor has refused the last command that the script called. Only the debugger clears this.
    pub is_refused: Cell<bool>,
    /// The output of the debugger that has not been sent to the client yet.
    pub transcript: RefCell<Transcript>,
}

impl SharedBuffers {
    /// Keeps the next script within the `spare` bytes that the process has left, whatever its budget is. `None` is no limit.
    pub fn limit_growth(&self, spare: Option<u64>) {
        // A worker must be able to take a job off its queue when memory is full.
        const GROWTH_BYTES_MIN: usize = 1 << 20;

        let ceiling = spare.map(|spare| {
            // The allocator rounds blocks up by as much as a quarter.
            let growth = usize::try_from(spare / 4 * 3).unwrap_or(usize::MAX);
            self.memory
                .get()
                .saturating_add(growth.max(GROWTH_BYTES_MIN))
        });
        self.ceiling_bytes.set(ceiling);
    }

    /// Clears the buffers, and frees large ones.
    pub fn clear_and_shrink(&self) {
        self.argv.borrow_mut().clear();
        self.reply.borrow_mut().clear(KEPT_BYTES);
        self.result.borrow_mut().clear(KEPT_BYTES);
        let mut text = self.text.borrow_mut();
        text.clear();
        if text.capacity() > KEPT_BYTES {
            *text = Vec::new();
        }
    }
}
