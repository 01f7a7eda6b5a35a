//! FCALL and FCALL_RO, and FUNCTION.
//!
//! Commands that change libraries are propagated unchanged. For a function call, the AOF and the replicas get the
//! changes that the function makes.

use super::commands::{ANY_READ, ANY_USE, Access, Kind, RUNS, error_line, key_count, kill_running};
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use dovetail_base::glob::CaseFold;
use dovetail_command::collections::propagate_list;
use dovetail_command::error::UNREADABLE_FOOTER;
use dovetail_command::options::{compression, is, is_flush_mode};
use dovetail_command::rows::{ALL_SHARDS, PER_SHARD, UNORDERED};
use dovetail_command::scan::NameFilter;
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Flags, Group, Outcome, refuse};
use dovetail_dataset::rdb::dump::{
    FunctionPayloadError, dump_functions, for_older_servers, restore_functions,
};
use dovetail_lua::{
    ApiSettings, BusyFunction, Callee, Function, Functions, Library, Loader, RestorePolicy,
};
use dovetail_resp::{Args, Reply};
use dovetail_seam::log_event;
use std::borrow::Cow;

const PER_FUNCTION: &str = "O(N) where N is the number of functions";
const SYNTAX: &str = "function numkeys [key [key ...]] [arg [arg ...]]";

const fn calls(name: &'static str, run: ServerHandler) -> ServerSpec {
    server_spec(name, -3, run)
        .of(
            Group::Scripting,
            "7.0.0",
            "Depends on the function that is executed.",
        )
        .traits(Traits::RUNS_FUNCTION)
}

pub(crate) const SPECS: &[ServerSpec] = &[
    calls("fcall", |ctx, args| call(ctx, args, Access::ReadWrite))
        .flags(RUNS)
        .keys(ANY_USE)
        .doc(SYNTAX, "Calls a function of a library."),
    calls("fcall_ro", |ctx, args| call(ctx, args, Access::ReadOnly))
        .flags(RUNS.union(Flags::READONLY))
        .keys(ANY_READ)
        .doc(SYNTAX, "Calls a function of a library that may not write."),
];

const fn sub(name: &'static str, arity: i16, flags: Flags, run: ServerHandler) -> ServerSpec {
    server_spec(name, arity, run)
        .of(Group::Scripting, "7.0.0", "O(1)")
        .flags(flags)
}

const CHANGES: Flags = Flags::NOSCRIPT.union(Flags::WRITE);
const DURING_SCRIPTS: Flags = Flags::NOSCRIPT.union(Flags::ALLOW_BUSY);

pub(crate) const CONTAINER_SPECS: &[ServerSpec] =
    &[container("function", Group::Scripting, "7.0.0")
        .doc("", "Manages the libraries of functions.")
        .subcommands(&[
            sub("delete", 3, CHANGES, delete)
                .tips(ALL_SHARDS)
                .doc("library-name", "Removes a library and its functions."),
            sub("dump", 2, Flags::NOSCRIPT, dump)
                .cost(PER_FUNCTION)
                .doc("", "Returns all libraries as bytes for FUNCTION RESTORE."),
            sub("flush", -2, CHANGES, flush)
                .cost(PER_FUNCTION)
                .tips(ALL_SHARDS)
                .doc("[ASYNC | SYNC]", "Removes all libraries."),
            help(Group::Scripting, "7.0.0"),
            sub("kill", 2, DURING_SCRIPTS, |ctx, _| {
                kill_running(ctx, Kind::Function)
            })
            .tips(&["request_policy:all_shards", "response_policy:one_succeeded"])
            .doc("", "Ends the running function if it has not written yet."),
            sub("list", -2, Flags::NOSCRIPT, list)
                .cost(PER_FUNCTION)
                .tips(UNORDERED)
                .doc(
                    "[LIBRARYNAME library-name-pattern] [WITHCODE]",
                    "Lists the libraries with their functions.",
                ),
            sub("load", -3, CHANGES.union(Flags::DENYOOM), load)
                .cost("O(N) where N is the length of the code")
                .tips(ALL_SHARDS)
                .doc("[REPLACE] function-code", "Adds a library."),
            sub("restore", -3, CHANGES.union(Flags::DENYOOM), restore)
                .cost("O(N) where N is the number of functions in the payload")
                .tips(ALL_SHARDS)
                .doc(
                    "serialized-value [FLUSH | APPEND | REPLACE]",
                    "Adds the libraries that FUNCTION DUMP has returned.",
                ),
            sub("stats", 2, DURING_SCRIPTS, stats)
                .cost("O(N) where N is the number of libraries")
                .tips(PER_SHARD)
                .doc("", "Returns the running function, and how many there are."),
        ])];

fn call(ctx: &mut ServerCtx<'_>, args: &Args<'_>, access: Access) -> Outcome {
    let functions = &mut ctx.server.scripts.functions;
    let function = functions.find(args.get(1)).cloned();
    let function = function.ok_or("ERR Function not found")?;
    functions
        .revive(ApiSettings::of(ctx.config))
        .map_err(error_line)?;
    let keys = key_count(args, CmdError::fixed("ERR Bad number of keys provided"))?;
    super::commands::prepare_run(ctx, args, Callee::Function(function), keys, access)
}

fn delete(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if !ctx.server.scripts.functions.delete(args.get(2)) {
        return refuse("ERR Library not found");
    }
    ctx.keyspace.count_change();
    ctx.reply.ok();
    Ok(())
}

fn dump(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let libraries = ctx.server.scripts.functions.libraries();
    let sources = libraries.map(|library| &*library.source);
    let payload = dump_functions(sources, compression(ctx));
    ctx.reply.bulk(&payload);
    Ok(())
}

/// FUNCTION FLUSH frees the memory at once even with ASYNC, because it only has to drop one Lua VM.
fn flush(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if args.len() > 3 {
        return Err(ctx.usage_error(args));
    }
    if !args.try_get(2).is_none_or(is_flush_mode) {
        return refuse("ERR FUNCTION FLUSH only supports SYNC|ASYNC option");
    }
    ctx.server.scripts.functions.flush();
    ctx.keyspace.count_change();
    ctx.reply.ok();
    Ok(())
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`
fn list(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut pattern = None;
    let mut has_code = false;
    let mut options = args.iter_from(2);
    while let Some(arg) = options.next() {
        if is(arg, "withcode") && !has_code {
            has_code = true;
        } else if is(arg, "libraryname") && pattern.is_none() {
            let missing = "ERR library name argument was not given";
            pattern = Some(options.next().ok_or(missing)?);
        } else {
            return Err(CmdError::quoting("ERR Unknown argument ", arg, ""));
        }
    }

    let budget = ctx.budget(args);
    let filter = NameFilter::new(pattern, CaseFold::Insensitive, &budget);
    let libraries = ctx.server.scripts.functions.libraries();
    let libraries: Vec<&Library> = libraries
        .filter(|library| filter.accepts(&library.name))
        .collect();
    filter.finish()?;

    let reply = &mut ctx.reply;
    reply.array(libraries.len());
    for library in libraries {
        reply.map(if has_code { 4 } else { 3 });
        reply.field("library_name").bulk(&library.name);
        reply.field("engine").bulk(b"LUA");
        reply.field("functions").array(library.functions.len());
        for function in &library.functions {
            describe(function, reply);
        }
        if has_code {
            reply.field("library_code").bulk(&library.source);
        }
    }
    Ok(())
}

fn describe(function: &Function, reply: &mut Reply<'_>) {
    reply.map(3);
    reply.field("name").bulk(&function.name);
    reply
        .field("description")
        .bulk_or_null(function.description.as_ref());
    let flags = function.flags.names();
    reply.field("flags").set(flags.len());
    for flag in flags {
        reply.simple(flag);
    }
}

/// Calls `change` with the function libraries and a loader for new ones. Propagates the command if `change`
/// succeeds.
fn change<T>(
    ctx: &mut ServerCtx<'_>,
    change: impl FnOnce(&mut Functions, &mut Loader<'_>) -> Result<T, Vec<u8>>,
) -> Result<T, CmdError> {
    let mut loader = Loader {
        is_replay: ctx.replays_records(),
        budget_bytes: usize::try_from(ctx.limits().memory).ok(),
        spare_bytes: super::eval::spare_for_script(ctx),
        settings: ApiSettings::of(ctx.config),
        log: &mut |level, line| ctx.host.log(log_event::SCRIPT_LINE.at(level), line),
    };
    let done = change(&mut ctx.server.scripts.functions, &mut loader).map_err(error_line)?;
    ctx.keyspace.count_change();
    Ok(done)
}

fn load(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let code = args.len() - 1;
    let mut options = (2..code).map(|index| args.get(index));
    if let Some(unknown) = options.find(|&arg| !is(arg, "replace")) {
        return Err(CmdError::quoting("ERR Unknown option given: ", unknown, ""));
    }
    let name = change(ctx, |functions, loader| {
        functions.load(args.get(code), code > 2, loader)
    })?;
    ctx.reply.bulk(&name);
    Ok(())
}

/// `FUNCTION RESTORE payload [FLUSH|APPEND|REPLACE]`: loads the libraries of a FUNCTION DUMP.
fn restore(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let policy = match args.try_get(3).unwrap_or(b"append") {
        _ if args.len() > 4 => return Err(ctx.usage_error(args)),
        arg if is(arg, "append") => RestorePolicy::Append,
        arg if is(arg, "replace") => RestorePolicy::Replace,
        arg if is(arg, "flush") => RestorePolicy::Flush,
        _ => {
            return refuse(
                "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.",
            );
        }
    };

    let sources = restore_functions(args.get(2), ctx.footer_check());
    let sources = sources.map_err(|error| match error {
        FunctionPayloadError::Footer => UNREADABLE_FOOTER,
        FunctionPayloadError::OtherType => CmdError::fixed("ERR given type is not a function"),
        FunctionPayloadError::Damaged => CmdError::fixed("ERR Failed loading library payload"),
    })?;

    change(ctx, |functions, loader| {
        functions.restore(&sources, policy, loader)
    })?;

    // Replicas and the AOF get the payload in a version that older servers can read.
    if let Some(Cow::Owned(payload)) = for_older_servers(args.get(2)) {
        propagate_list(ctx, &[b"FUNCTION", b"RESTORE", &payload], args.iter_from(3));
    }
    ctx.reply.ok();
    Ok(())
}

/// `FUNCTION STATS`: the running function, if any, and the number of libraries. It fails while an
/// EVAL is running.
fn stats(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let busy = ctx.server.scripts.busy.as_ref();
    if let Some(script) = busy.filter(|busy| busy.function.is_none()) {
        return Err(CmdError::fixed(script.error()));
    }

    let reply = &mut ctx.reply;
    reply.map(2);
    reply.bulk(b"running_script");
    match busy.and_then(|busy| busy.function.as_ref()) {
        None => reply.null(),
        Some(BusyFunction { name, argv, since }) => {
            reply.map(3);
            reply.field("name").bulk(name);
            reply.field("command").bulks(argv);
            let duration = ctx.now.monotonic.minus(since.monotonic);
            reply.field("duration_ms").unsigned(duration.as_millis());
        }
    }

    let functions = &ctx.server.scripts.functions;
    reply.field("engines").map(1);
    reply.field("LUA").map(2);
    reply
        .field("libraries_count")
        .count(functions.libraries().len());
    reply.field("functions_count").count(functions.count());
    Ok(())
}
