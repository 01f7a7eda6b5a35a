//! EVAL and its variants, and SCRIPT.
//!
//! Not here: running a script (`eval`), and the Lua environment (`dovetail_lua`).

use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use crate::evict::OUT_OF_MEMORY;
use dovetail_base::number::parse_i64;
use dovetail_command::options::{is, is_flush_mode};
use dovetail_command::rows::{ALL_NODES, CHANGE, READ};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Flags, Group, Keys, Outcome, refuse};
use dovetail_lua::{Callee, ScriptRun};
use dovetail_resp::Args;

pub(super) const RUNS: Flags = Flags::NOSCRIPT
    .union(Flags::STALE)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::MOVABLE_KEYS);

pub(super) const ANY_USE: &[Keys] = &[Keys::counted(2, CHANGE)
    .note("We cannot tell how the keys will be used so we assume the worst, RW and UPDATE")];
pub(super) const ANY_READ: &[Keys] = &[Keys::counted(2, READ)
    .note("We cannot tell how the keys will be used so we assume the worst, RO and ACCESS")];
const SYNTAX: &str = "script numkeys [key [key ...]] [arg [arg ...]]";
const SHA_SYNTAX: &str = "sha1 numkeys [key [key ...]] [arg [arg ...]]";

const fn runs(name: &'static str, since: &'static str, run: ServerHandler) -> ServerSpec {
    server_spec(name, -3, run)
        .of(
            Group::Scripting,
            since,
            "Depends on the script that is executed.",
        )
        .flags(RUNS)
}

pub(crate) const SPECS: &[ServerSpec] = &[
    runs("eval", "2.6.0", |ctx, args| {
        evaluate(ctx, args, Access::ReadWrite)
    })
    .flags(RUNS.union(Flags::MAY_REPLICATE))
    .keys(ANY_USE)
    .doc(SYNTAX, "Runs a Lua script."),
    runs("eval_ro", "7.0.0", |ctx, args| {
        evaluate(ctx, args, Access::ReadOnly)
    })
    .flags(RUNS.union(Flags::READONLY))
    .keys(ANY_READ)
    .doc(SYNTAX, "Runs a Lua script that may not write."),
    runs("evalsha", "2.6.0", |ctx, args| {
        evaluate_cached(ctx, args, Access::ReadWrite)
    })
    .traits(Traits::RUNS_CACHED_SCRIPT)
    .flags(RUNS.union(Flags::MAY_REPLICATE))
    .keys(&[Keys::counted(2, CHANGE)])
    .doc(SHA_SYNTAX, "Runs a cached Lua script."),
    runs("evalsha_ro", "7.0.0", |ctx, args| {
        evaluate_cached(ctx, args, Access::ReadOnly)
    })
    .traits(Traits::RUNS_CACHED_SCRIPT)
    .flags(RUNS.union(Flags::READONLY))
    .keys(&[Keys::counted(2, READ)])
    .doc(SHA_SYNTAX, "Runs a cached Lua script that may not write."),
];

const fn sub(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Scripting, since, "O(1)")
        .flags(Flags::NOSCRIPT)
}

pub(crate) const CONTAINER_SPECS: &[ServerSpec] = &[container("script", Group::Scripting, "2.6.0")
    .doc("", "Manages the cache of Lua scripts.")
    .subcommands(&[
        sub("debug", 3, "3.2.0", debug)
            .doc("<YES | SYNC | NO>", "Lets the client debug its scripts."),
        sub("exists", -3, "2.6.0", exists)
            .cost("O(N) where N is the number of names")
            .tips(&[
                "request_policy:all_shards",
                "response_policy:agg_logical_and",
            ])
            .doc("sha1 [sha1 ...]", "Checks which scripts are in the cache."),
        sub("flush", -2, "2.6.0", flush)
            .cost("O(N) where N is the number of scripts")
            .tips(ALL_NODES)
            .history(&[("6.2.0", "`ASYNC` and `SYNC`.")])
            .doc("[ASYNC | SYNC]", "Removes all scripts from the cache."),
        help(Group::Scripting, "5.0.0"),
        sub("kill", 2, "2.6.0", |ctx, _| kill_running(ctx, Kind::Script))
            .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY))
            .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
            .doc("", "Ends the running script if it has not written yet."),
        sub("load", 3, "2.6.0", load)
            .cost("O(N) where N is the length of the script")
            .flags(Flags::NOSCRIPT.union(Flags::STALE))
            .tips(ALL_NODES)
            .doc("script", "Adds a script to the cache."),
        sub("show", 3, "8.0.0", show)
            .flags(Flags::NOSCRIPT.union(Flags::STALE))
            .doc("sha1", "Returns the text of a script in the cache."),
    ])];

/// Tells EVAL and FCALL, which may write, from their read-only `_RO` variants.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Access {
    ReadWrite,
    ReadOnly,
}

fn evaluate(ctx: &mut ServerCtx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    let outcome = find_or_compile(ctx, args, access);
    let flags = ctx.session().flags();
    if outcome.is_err()
        && flags.intersects(SessionFlags::DEBUGGER)
        && !flags.intersects(SessionFlags::EXECUTING)
    {
        // The client's debugger (`redis-cli --ldb`) waits for this end-of-session message.
        ctx.reply.raw(b"*1\r\n+<endsession>\r\n");
        ctx.server.clients.close_after_reply(ctx.conn);
    }
    outcome
}

/// The bytes of sources that the script cache may hold even if memory is full. Clients need some scripts then, such as
/// those that delete keys.
fn cache_share(ctx: &ServerCtx<'_>) -> usize {
    const MAXMEMORY_SHARE: u64 = 10;
    const BYTES_MIN: usize = 1 << 20;

    let maxmemory = ctx.config.memory.maxmemory.bytes;
    if maxmemory == 0 {
        return usize::MAX;
    }
    usize::try_from(maxmemory / MAXMEMORY_SHARE).map_or(usize::MAX, |bytes| bytes.max(BYTES_MIN))
}

fn find_or_compile(ctx: &mut ServerCtx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    let keys = key_count(args, CmdError::NotInteger)?;
    let script = if ctx.replays_records() {
        // Keep the script in the cache: the AOF or the primary may call it by its digest at any later time.
        ctx.server.scripts.load(args.get(1))
    } else {
        let bytes_max = cache_share(ctx);
        ctx.server
            .scripts
            .find_or_compile_within(args.get(1), bytes_max)
    };
    let script = script.map_err(error_line)?;
    prepare_run(ctx, args, Callee::Script(script), keys, access)
}

fn evaluate_cached(ctx: &mut ServerCtx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    if ctx.session().has(SessionFlags::DEBUGGER) {
        return refuse("ERR Please use EVAL instead of EVALSHA for debugging");
    }
    let missing = "NOSCRIPT No matching script. Please use EVAL.";
    let name = args.get(1);
    if name.len() != size_of::<dovetail_lua::Sha>() {
        return refuse(missing);
    }
    let keys = key_count(args, CmdError::NotInteger)?;
    let script = ctx.server.scripts.find(name).ok_or(missing)?;
    prepare_run(ctx, args, Callee::Script(script), keys, access)
}

/// Parses the `numkeys` argument. `no_number` is the error if it is not a number.
pub(super) fn key_count(args: &Args<'_>, no_number: CmdError) -> Result<usize, CmdError> {
    let count = parse_i64(args.get(2)).ok_or(no_number)?;
    let count = usize::try_from(count).map_err(|_| "ERR Number of keys can't be negative")?;
    if count > args.len() - 3 {
        return refuse("ERR Number of keys can't be greater than number of args");
    }
    Ok(count)
}

/// Prepares a script or function for the dispatcher, which runs it after the handler has returned.
/// `keys` is the number of arguments that are keys.
pub(super) fn prepare_run(
    ctx: &mut ServerCtx<'_>,
    args: &Args<'_>,
    callee: Callee,
    keys: usize,
    access: Access,
) -> Outcome {
    debug_assert!(
        keys + 3 <= args.len(),
        "the request has fewer arguments than {keys} keys"
    );

    let declared = ctx.server.scripts.declared_by(&callee);
    // `declared.any` means that the script declares its flags, as in a `#!` line.
    if access == Access::ReadOnly && declared.any && !declared.no_writes {
        return refuse("ERR Can not execute a script with write flag using *_ro command.");
    }
    if declared.no_cluster && !ctx.replays_records() {
        if ctx.server.cluster.is_some() {
            return refuse("ERR Can not run script on cluster, 'no-cluster' flag is set.");
        }
        ctx.server.stats.count_incompatible();
    }

    let read_only = access == Access::ReadOnly || declared.no_writes;
    let vm = ctx.server.scripts.vm_of(&callee);
    debug_assert!(
        vm.is_some(),
        "a script is in the cache, but no VM has compiled it"
    );
    // KEYS and ARGV follow the command, the script and the number of keys.
    if let Some(vm) = vm {
        let mut argv = vm.buffers().argv.borrow_mut();
        argv.clear();
        for arg in args.iter_from(3) {
            if !argv.push(arg) {
                return refuse("ERR the request is too long");
            }
        }
    }

    debug_assert!(
        ctx.server.scripts.next.is_none(),
        "the script of another client would not run"
    );
    ctx.server.scripts.set_next(ScriptRun {
        callee,
        keys,
        read_only,
    });
    ctx.server.effects.run_script();
    Ok(())
}

pub(super) fn error_line(line: Vec<u8>) -> CmdError {
    CmdError::Bytes(line.into())
}

/// `SCRIPT DEBUG YES|SYNC|NO`: chooses whether the client's next scripts run in the debugger.
fn debug(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let conn = ctx.server.clients.get(ctx.conn);
    let has_unsent = conn.is_some_and(|conn| conn.unsent() > 0);
    if has_unsent || !ctx.reply.buf.is_empty() {
        // The client could mistake a pending reply for output of the debugger.
        return refuse("ERR SCRIPT DEBUG must be called outside a pipeline");
    }

    let mode = match args.get(2) {
        arg if is(arg, "no") => SessionFlags::default(),
        arg if is(arg, "yes") => SessionFlags::DEBUGS_COPY,
        arg if is(arg, "sync") => SessionFlags::DEBUGS_SYNC,
        _ => return refuse("ERR Use SCRIPT DEBUG YES/SYNC/NO"),
    };
    if mode != SessionFlags::default() && !ctx.server.scripts.has_debugger() {
        return refuse("ERR The Lua debugger is not available");
    }

    let session = ctx.session();
    session.clear_flags(SessionFlags::DEBUGGER);
    session.set_flags(mode);
    ctx.reply.ok();
    Ok(())
}

fn exists(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    ctx.reply.array(args.len() - 2);
    for name in args.iter_from(2) {
        let is_there = ctx.server.scripts.find(name).is_some();
        ctx.reply.integer(i64::from(is_there));
    }
    Ok(())
}

fn show(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let source = ctx.server.scripts.source(args.get(2));
    ctx.reply
        .bulk_shared(source.ok_or("NOSCRIPT No matching script.")?);
    Ok(())
}

fn flush(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 || !args.try_get(2).is_none_or(is_flush_mode) {
        return refuse("ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    }
    debug_assert!(
        !ctx.server.scripts.is_running,
        "the running script would have no end"
    );
    ctx.server.scripts.flush();
    ctx.reply.ok();
    Ok(())
}

/// The target of a kill command: a script (SCRIPT KILL) or a function (FUNCTION KILL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Script,
    Function,
}

/// Ends the slow script or function, if it is of this kind and has not written yet.
pub(super) fn kill_running(ctx: &mut ServerCtx<'_>, kind: Kind) -> Outcome {
    let busy = ctx.server.scripts.busy.as_mut();
    let busy = busy.ok_or("NOTBUSY No scripts in execution right now.")?;
    if busy.function.is_some() != (kind == Kind::Function) {
        return Err(CmdError::fixed(busy.error()));
    }
    // A script in the debugger may be killed even after a write: the debugger's command `abort` could stop it at the
    // same point.
    if busy.has_written && !busy.is_debugged {
        return refuse(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You \
             can either wait the script termination or kill the server in a hard way using the \
             SHUTDOWN NOSAVE command.",
        );
    }
    busy.is_killed = true;
    ctx.reply.ok();
    Ok(())
}

fn load(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let source = args.get(2);
    // A cache that evicts keys is a little over `maxmemory` after most writes, so a small excess is no reason to refuse.
    if ctx.server.scripts.cache_memory() + source.len() > cache_share(ctx)
        && !ctx.server.scripts.is_loaded(source)
        && ctx.is_far_over_maxmemory()
    {
        return Err(OUT_OF_MEMORY);
    }

    let script = ctx.server.scripts.load(source).map_err(error_line)?;
    let name = ctx.server.scripts.sha(script);
    debug_assert_eq!(
        ctx.server.scripts.find(&name),
        Some(script),
        "EVALSHA would not find the script"
    );
    ctx.reply.bulk(&name);
    Ok(())
}
