//! EVAL and its variants, and SCRIPT.
//!
//! Not here: running a script (`executor::run::script`), and the Lua environment (`dovetail_scripting`).

pub(crate) mod functions;

use crate::rows::{ALL_NODES, CHANGE, READ, container, help};
use dovetail_base::number::parse_i64;
use dovetail_connections::SessionFlags;
use dovetail_context::options::is;
use dovetail_context::spec::{Handler, Traits};
use dovetail_context::{CmdError, Ctx, Flags, Group, Keys, Outcome, Spec};
use dovetail_resp::Args;
use dovetail_scripting::{Callee, ScriptRun};

const RUNS: Flags = Flags::NOSCRIPT
    .union(Flags::STALE)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::MOVABLE_KEYS);

const SYNTAX: &str = "script numkeys [key [key ...]] [arg [arg ...]]";
const SHA_SYNTAX: &str = "sha1 numkeys [key [key ...]] [arg [arg ...]]";

const fn runs(name: &'static str, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, -3, run)
        .of(
            Group::Scripting,
            since,
            "Depends on the script that is executed.",
        )
        .flags(RUNS)
}

/// The commands that run scripts.
pub(crate) const SPECS: &[Spec] = &[
    runs("eval", eval, "2.6.0")
        .flags(RUNS.union(Flags::MAY_REPLICATE))
        .keys(&[Keys::counted(2, CHANGE).note(
            "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE",
        )])
        .doc(SYNTAX, "Runs a Lua script."),
    runs("eval_ro", eval_ro, "7.0.0")
        .flags(RUNS.union(Flags::READONLY))
        .keys(&[Keys::counted(2, READ).note(
            "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS",
        )])
        .doc(SYNTAX, "Runs a Lua script that may not write."),
    runs("evalsha", evalsha, "2.6.0")
        .traits(Traits::RUNS_CACHED_SCRIPT)
        .flags(RUNS.union(Flags::MAY_REPLICATE))
        .keys(&[Keys::counted(2, CHANGE)])
        .doc(SHA_SYNTAX, "Runs a cached Lua script."),
    runs("evalsha_ro", evalsha_ro, "7.0.0")
        .traits(Traits::RUNS_CACHED_SCRIPT)
        .flags(RUNS.union(Flags::READONLY))
        .keys(&[Keys::counted(2, READ)])
        .doc(SHA_SYNTAX, "Runs a cached Lua script that may not write."),
];

const fn sub(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::Scripting, since, "O(1)")
        .flags(Flags::NOSCRIPT)
}

/// The commands that manage the script cache.
pub(crate) const CONTAINER_SPECS: &[Spec] = &[container("script", Group::Scripting, "2.6.0")
    .doc("", "Manages the cache of Lua scripts.")
    .subcommands(&[
        sub("debug", 3, debug, "3.2.0")
            .doc("<YES | SYNC | NO>", "Lets the client debug its scripts."),
        sub("exists", -3, exists, "2.6.0")
            .of(
                Group::Scripting,
                "2.6.0",
                "O(N) where N is the number of names",
            )
            .tips(&[
                "request_policy:all_shards",
                "response_policy:agg_logical_and",
            ])
            .doc("sha1 [sha1 ...]", "Checks which scripts are in the cache."),
        sub("flush", -2, flush, "2.6.0")
            .of(
                Group::Scripting,
                "2.6.0",
                "O(N) where N is the number of scripts",
            )
            .tips(ALL_NODES)
            .history(&[("6.2.0", "`ASYNC` and `SYNC`.")])
            .doc("[ASYNC | SYNC]", "Removes all scripts from the cache."),
        help(Group::Scripting, "5.0.0"),
        sub("kill", 2, kill, "2.6.0")
            .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY))
            .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
            .doc("", "Ends the running script if it has not written yet."),
        sub("load", 3, load, "2.6.0")
            .of(
                Group::Scripting,
                "2.6.0",
                "O(N) where N is the length of the script",
            )
            .flags(Flags::NOSCRIPT.union(Flags::STALE))
            .tips(ALL_NODES)
            .doc("script", "Adds a script to the cache."),
    ])];

/// Tells EVAL and FCALL, which may write, from their read-only `_RO` variants.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    ReadWrite,
    ReadOnly,
}

fn eval(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    evaluate(ctx, args, Access::ReadWrite)
}

fn eval_ro(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    evaluate(ctx, args, Access::ReadOnly)
}

fn evalsha(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    evaluate_cached(ctx, args, Access::ReadWrite)
}

fn evalsha_ro(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    evaluate_cached(ctx, args, Access::ReadOnly)
}

fn evaluate(ctx: &mut Ctx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    let outcome = find_or_compile(ctx, args, access);
    let flags = ctx.session().flags;
    if outcome.is_err()
        && flags.intersects(SessionFlags::DEBUGGER)
        && !flags.intersects(SessionFlags::EXECUTING)
    {
        // The client's debugger (`redis-cli --ldb`) waits for this end-of-session message.
        ctx.reply.raw(b"*1\r\n+<endsession>\r\n");
        ctx.clients.close_after_reply(ctx.conn);
    }
    outcome
}

fn find_or_compile(ctx: &mut Ctx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    let keys = key_count(args, CmdError::NotInteger)?;
    let script = match ctx.replays_records() {
        false => ctx.scripts.find_or_compile(args.get(1)),
        // Keep the script in the cache: the log or the primary may call it by its digest at any later time.
        true => ctx.scripts.load(args.get(1)),
    };
    let script = script.map_err(error_line)?;
    prepare_run(ctx, args, Callee::Script(script), keys, access)
}

fn evaluate_cached(ctx: &mut Ctx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    if ctx.session().flags.intersects(SessionFlags::DEBUGGER) {
        let text = "ERR Please use EVAL instead of EVALSHA for debugging";
        return Err(CmdError::fixed(text));
    }
    let missing = || CmdError::fixed("NOSCRIPT No matching script. Please use EVAL.");
    let name = args.get(1);
    if name.len() != size_of::<dovetail_scripting::Sha>() {
        return Err(missing());
    }
    let keys = key_count(args, CmdError::NotInteger)?;
    let script = ctx.scripts.find(name).ok_or_else(missing)?;
    prepare_run(ctx, args, Callee::Script(script), keys, access)
}

/// Parses the `numkeys` argument. `no_number` is the error if it is not a number.
fn key_count(args: &Args<'_>, no_number: CmdError) -> Result<usize, CmdError> {
    let count = parse_i64(args.get(2)).ok_or(no_number)?;
    let Ok(count) = usize::try_from(count) else {
        return Err(CmdError::fixed("ERR Number of keys can't be negative"));
    };
    if count > args.len() - 3 {
        let text = "ERR Number of keys can't be greater than number of args";
        return Err(CmdError::fixed(text));
    }
    Ok(count)
}

/// Prepares the script or function with its keys and arguments; the executor then runs it.
fn prepare_run(
    ctx: &mut Ctx<'_>,
    args: &Args<'_>,
    callee: Callee,
    keys: usize,
    access: Access,
) -> Outcome {
    debug_assert!(
        keys + 3 <= args.len(),
        "the request has fewer words than {keys} keys"
    );
    let declared = ctx.scripts.declared_by(&callee);
    if access == Access::ReadOnly && declared.any && !declared.no_writes {
        let text = "ERR Can not execute a script with write flag using *_ro command.";
        return Err(CmdError::fixed(text));
    }
    if declared.no_cluster && ctx.cluster.is_some() && !ctx.replays_records() {
        let text = "ERR Can not run script on cluster, 'no-cluster' flag is set.";
        return Err(CmdError::fixed(text));
    }
    let read_only = access == Access::ReadOnly || declared.no_writes;
    let vm = ctx.scripts.vm_of(&callee);
    debug_assert!(
        vm.is_some(),
        "a script is in the cache, but no VM has compiled it"
    );
    if let Some(vm) = vm {
        let mut words = vm.buffers().words.borrow_mut();
        words.clear();
        for word in args.iter_from(3) {
            if !words.push(word) {
                return Err(CmdError::fixed("ERR the request is too long"));
            }
        }
    }
    debug_assert!(
        ctx.scripts.next.is_none(),
        "the script of another client would not run"
    );
    ctx.scripts.set_next(ScriptRun {
        callee,
        keys,
        read_only,
    });
    ctx.effects.run_script = true;
    Ok(())
}

fn error_line(line: Vec<u8>) -> CmdError {
    CmdError::Bytes(line.into())
}

fn debug(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let has_unsent = ctx
        .clients
        .get(ctx.conn)
        .is_some_and(|conn| conn.unsent > 0);
    if has_unsent || !ctx.reply.buf.is_empty() {
        // The client could mistake a pending reply for output of the debugger.
        let text = "ERR SCRIPT DEBUG must be called outside a pipeline";
        return Err(CmdError::fixed(text));
    }
    let mode = match args.get(2) {
        word if is(word, "no") => SessionFlags::default(),
        word if is(word, "yes") => SessionFlags::DEBUGS_COPY,
        word if is(word, "sync") => SessionFlags::DEBUGS_SYNC,
        _ => return Err(CmdError::fixed("ERR Use SCRIPT DEBUG YES/SYNC/NO")),
    };
    if mode != SessionFlags::default() && !ctx.scripts.has_debugger() {
        return Err(CmdError::fixed("ERR The Lua debugger is not available"));
    }
    let session = ctx.session();
    session.flags.clear(SessionFlags::DEBUGGER);
    session.flags.set(mode);
    ctx.reply.ok();
    Ok(())
}

fn exists(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    ctx.reply.array(args.len() - 2);
    for name in args.iter_from(2) {
        let is_there = ctx.scripts.find(name).is_some();
        ctx.reply.integer(i64::from(is_there));
    }
    Ok(())
}

fn flush(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    match (args.len(), args.try_get(2)) {
        (2, _) => {}
        (3, Some(word)) if is(word, "async") || is(word, "sync") => {}
        _ => {
            let text = "ERR SCRIPT FLUSH only support SYNC|ASYNC option";
            return Err(CmdError::fixed(text));
        }
    }
    debug_assert!(
        !ctx.scripts.is_running,
        "the running script would have no end"
    );
    ctx.scripts.flush();
    ctx.reply.ok();
    Ok(())
}

fn kill(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    kill_running(ctx, Kind::Script)
}

/// The target of a kill command: a script (SCRIPT KILL) or a function (FUNCTION KILL).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Script,
    Function,
}

/// Ends the slow script or function, if it is of this kind and has not written yet.
fn kill_running(ctx: &mut Ctx<'_>, kind: Kind) -> Outcome {
    let Some(busy) = &mut ctx.scripts.busy else {
        let text = "NOTBUSY No scripts in execution right now.";
        return Err(CmdError::fixed(text));
    };
    if busy.function.is_some() != (kind == Kind::Function) {
        return Err(CmdError::fixed(busy.error()));
    }
    // A script in the debugger may be killed even after a write, because the debugger's `abort` can also end it
    // halfway.
    if busy.has_written && !busy.is_debugged {
        return Err(CmdError::fixed(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You \
             can either wait the script termination or kill the server in a hard way using the \
             SHUTDOWN NOSAVE command.",
        ));
    }
    busy.is_killed = true;
    ctx.reply.ok();
    Ok(())
}

fn load(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let script = ctx.scripts.load(args.get(2)).map_err(error_line)?;
    let name = ctx.scripts.sha(script);
    debug_assert_eq!(
        ctx.scripts.find(&name),
        Some(script),
        "EVALSHA would not find the script"
    );
    ctx.reply.bulk(&name);
    Ok(())
}
