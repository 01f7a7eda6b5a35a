//! SLOWLOG and COMMANDLOG: commands that were slow, or had a large request or reply.

use super::log::{SlowEntry, SlowLog};
use crate::acl::shows_request;
use crate::admin::row;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help};
use crate::stats::state::Stats;
use dovetail_acl::KeyScope;
use dovetail_command::options::{is, parse_as};
use dovetail_command::rows::{ALL_NODES, ANY_STATE};
use dovetail_command::{CmdError, CommandTable, Flags, Group, Outcome, refuse};
use dovetail_resp::{Args, OwnedArgs, Reply};

/// The default count of SLOWLOG GET.
const SHOWN: usize = 10;

const COST: &str = "O(N) where N is the number of entries";
const PER_NODE: &[&str] = &["request_policy:all_nodes", "nondeterministic_output"];
const SUMMED: &[&str] = &[
    "request_policy:all_nodes",
    "response_policy:agg_sum",
    "nondeterministic_output",
];
const TYPE: &str = "<SLOW | LARGE-REQUEST | LARGE-REPLY>";

const fn sub(
    name: &'static str,
    arity: i16,
    since: &'static str,
    run: ServerHandler,
) -> ServerSpec {
    row(name, arity, since, Flags::ADMIN.union(ANY_STATE), run).cost(COST)
}

pub(crate) const SPECS: &[ServerSpec] = &[
    container("commandlog", Group::Server, "8.1.0")
        .doc(
            "",
            "Shows commands that were slow, or had a large request or reply.",
        )
        .subcommands(&[
            sub("get", 4, "8.1.0", log_get)
                .tips(PER_NODE)
                .doc(
                    "count <SLOW | LARGE-REQUEST | LARGE-REPLY>",
                    "Returns the newest entries.",
                ),
            help(Group::Server, "8.1.0"),
            sub("len", 3, "8.1.0", log_len)
                .cost("O(1)")
                .tips(SUMMED)
                .doc(TYPE, "Counts the entries."),
            sub("reset", 3, "8.1.0", log_reset)
                .tips(ALL_NODES)
                .doc(TYPE, "Removes all entries."),
        ]),
    container("slowlog", Group::Server, "2.2.12")
        .doc("", "Shows slow commands.")
        .subcommands(&[
            sub("get", -2, "2.2.12", get)
                .tips(PER_NODE)
                .history(&[("4.0.0", "The client's address and name in each entry.")])
                .doc(
                    "[count]",
                    "Returns the newest entries, or all of them for -1.",
                ),
            help(Group::Server, "6.2.0"),
            sub("len", 2, "2.2.12", len)
                .cost("O(1)")
                .tips(SUMMED)
                .doc("", "Counts the entries."),
            sub("reset", 2, "2.2.12", reset)
                .tips(ALL_NODES)
                .doc("", "Removes all entries."),
            sub("times", -2, "8.1.0", times)
                .tips(PER_NODE)
                .doc(
                    "[count]",
                    "Returns the newest requests with a late reply, and what each has waited for: other requests, \
                     its own execution, the disk, or replicas.",
                ),
        ]),
];

fn log_get(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let count = count(args.get(2))?;
    let scope = ctx.key_scope();
    let log = log(ctx.server.stats, args.get(3))?;
    show(&mut ctx.reply, log, count, &scope, ctx.commands)
}

fn log_len(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let len = log(ctx.server.stats, args.get(2))?.len();
    ctx.reply.count(len);
    Ok(())
}

fn log_reset(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    log(ctx.server.stats, args.get(2))?.clear();
    ctx.reply.ok();
    Ok(())
}

fn get(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let count = optional_count(ctx, args)?;
    let scope = ctx.key_scope();
    let log = &ctx.server.stats.slowlog;
    show(&mut ctx.reply, log, count, &scope, ctx.commands)
}

/// Replies: where slow requests spent their time: queue, execution, disk and replicas. SLOWLOG GET omits these
/// times, because some clients accept exactly six fields per entry.
fn times(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let count = optional_count(ctx, args)?;
    let scope = ctx.key_scope();
    let reply = &mut ctx.reply;
    let log = &ctx.server.stats.slow_replies.log;

    reply.array(log.len().min(count));
    for entry in log.iter().take(count) {
        reply.map(10);
        for (name, number) in [
            ("id", entry.id),
            ("time", entry.unix_secs),
            ("total-usec", entry.amount),
            ("queue-usec", entry.times.queue),
            ("execution-usec", entry.times.execution),
            ("disk-usec", entry.times.disk),
            ("replicas-usec", entry.times.replicas),
        ] {
            reply.field(name).unsigned(number);
        }
        write_request(reply.field("command"), entry, &scope, ctx.commands);
        reply.field("client").bulk(entry.client.as_bytes());
        reply.field("client-name").bulk(&entry.name);
    }
    Ok(())
}

fn len(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.count(ctx.server.stats.slowlog.len());
    Ok(())
}

fn reset(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.server.stats.slowlog.clear();
    ctx.server.stats.slow_replies.log.clear();
    ctx.reply.ok();
    Ok(())
}

/// Parses the optional count at argument 2: how many entries to return.
fn optional_count(ctx: &ServerCtx<'_>, args: &Args<'_>) -> Result<usize, CmdError> {
    match args.len() {
        2 => Ok(SHOWN),
        3 => count(args.get(2)),
        _ => Err(ctx.usage_error(args)),
    }
}

/// Parses the number of entries; -1 means all.
fn count(arg: &[u8]) -> Result<usize, CmdError> {
    let text = "ERR count should be greater than or equal to -1";
    match arg {
        b"-1" => Ok(usize::MAX),
        _ => Ok(parse_as(arg).ok_or(text)?),
    }
}

/// Returns the log that `arg`, the type argument of COMMANDLOG, selects.
fn log<'o>(stats: &'o mut Stats, arg: &[u8]) -> Result<&'o mut SlowLog, CmdError> {
    match arg {
        arg if is(arg, "slow") => Ok(&mut stats.slowlog),
        arg if is(arg, "large-request") => Ok(&mut stats.large_requests),
        arg if is(arg, "large-reply") => Ok(&mut stats.large_replies),
        _ => refuse("ERR type should be one of the following: slow, large-request, large-reply"),
    }
}

/// Replies with the `count` newest entries of `log`.
fn show(
    reply: &mut Reply<'_>,
    log: &SlowLog,
    count: usize,
    scope: &KeyScope,
    commands: &CommandTable,
) -> Outcome {
    debug_assert!(
        log.iter()
            .take(count)
            .is_sorted_by(|one, next| one.id > next.id),
        "the newest entry comes first"
    );
    reply.array(log.len().min(count));
    for entry in log.iter().take(count) {
        reply.array(6);
        reply.unsigned(entry.id);
        reply.unsigned(entry.unix_secs);
        reply.unsigned(entry.amount);
        write_request(reply, entry, scope, commands);
        reply.bulk(entry.client.as_bytes());
        reply.bulk(&entry.name);
    }
    Ok(())
}

/// Writes the request of `entry`. If it has keys that the user may not read, only the name of its command appears.
fn write_request(
    reply: &mut Reply<'_>,
    entry: &SlowEntry,
    scope: &KeyScope,
    commands: &CommandTable,
) {
    let words: Vec<&[u8]> = entry.args.iter().map(AsRef::as_ref).collect();
    if shows_request(scope, commands, None, &OwnedArgs::from_argv(&words).args()) {
        reply.bulks(words);
    } else {
        reply.bulks([words[0], b"(redacted)"]);
    }
}
