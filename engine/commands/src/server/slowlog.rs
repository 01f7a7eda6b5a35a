//! SLOWLOG and COMMANDLOG: commands that were slow, or had a large request or reply.

use crate::rows::{ALL_NODES, ANY_STATE, container, help};
use dovetail_base::number::parse_i64;
use dovetail_context::options::is;
use dovetail_context::spec::Handler;
use dovetail_context::{CmdError, Ctx, Flags, Group, Outcome, Spec};
use dovetail_monitoring::slowlog::{RequestTimes, SlowEntry, SlowLog};
use dovetail_resp::Args;

/// The default count of SLOWLOG GET.
const SHOWN: usize = 10;

const COST: &str = "O(N) where N is the number of entries";
const TYPE: &str = "<SLOW | LARGE-REQUEST | LARGE-REPLY>";

const fn sub(name: &'static str, arity: i16, run: Handler, since: &'static str) -> Spec {
    Spec::new(name, arity, run)
        .of(Group::Server, since, COST)
        .flags(Flags::ADMIN.union(ANY_STATE))
}

pub(crate) const SPECS: &[Spec] = &[
    container("commandlog", Group::Server, "8.1.0")
        .doc(
            "",
            "Shows commands that were slow, or had a large request or reply.",
        )
        .subcommands(&[
            sub("get", 4, log_get, "8.1.0")
                .tips(&["request_policy:all_nodes", "nondeterministic_output"])
                .doc(
                    "count <SLOW | LARGE-REQUEST | LARGE-REPLY>",
                    "Returns the newest entries.",
                ),
            help(Group::Server, "8.1.0"),
            sub("len", 3, log_len, "8.1.0")
                .of(Group::Server, "8.1.0", "O(1)")
                .tips(&[
                    "request_policy:all_nodes",
                    "response_policy:agg_sum",
                    "nondeterministic_output",
                ])
                .doc(TYPE, "Counts the entries."),
            sub("reset", 3, log_reset, "8.1.0")
                .tips(ALL_NODES)
                .doc(TYPE, "Removes all entries."),
        ]),
    container("slowlog", Group::Server, "2.2.12")
        .doc("", "Shows slow commands.")
        .subcommands(&[
            sub("get", -2, get, "2.2.12")
                .tips(&["request_policy:all_nodes", "nondeterministic_output"])
                .history(&[("4.0.0", "The client's address and name in each entry.")])
                .doc(
                    "[count]",
                    "Returns the newest entries, or all of them for -1.",
                ),
            help(Group::Server, "6.2.0"),
            sub("len", 2, len, "2.2.12")
                .of(Group::Server, "2.2.12", "O(1)")
                .tips(&[
                    "request_policy:all_nodes",
                    "response_policy:agg_sum",
                    "nondeterministic_output",
                ])
                .doc("", "Counts the entries."),
            sub("reset", 2, reset, "2.2.12")
                .tips(ALL_NODES)
                .doc("", "Removes all entries."),
            sub("times", -2, times, "8.1.0")
                .tips(&["request_policy:all_nodes", "nondeterministic_output"])
                .doc(
                    "[count]",
                    "Returns the newest requests with a late reply, and what each has waited for: other requests, \
                     its own execution, the disk, or replicas.",
                ),
        ]),
];

fn log_get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let count = count(args.get(2))?;
    let entries = newest(log(ctx, args.get(3))?, count);
    show(ctx, &entries);
    Ok(())
}

fn log_len(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let len = log(ctx, args.get(2))?.len();
    ctx.reply.count(len);
    Ok(())
}

fn log_reset(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    log(ctx, args.get(2))?.clear();
    ctx.reply.ok();
    Ok(())
}

fn get(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let count = optional_count(ctx, args)?;
    let entries = newest(&ctx.observed.slowlog, count);
    show(ctx, &entries);
    Ok(())
}

/// Replies: where slow requests spent their time: queue, execution, disk and replicas. SLOWLOG GET omits these
/// times, because some clients accept exactly six fields per entry.
fn times(ctx: &mut Ctx<'_>, args: &Args<'_>) -> Outcome {
    let count = optional_count(ctx, args)?;
    let entries = newest(&ctx.observed.late.log, count);
    let reply = &mut ctx.reply;
    reply.array(entries.len());
    for entry in entries {
        let RequestTimes {
            queue,
            execution,
            disk,
            replicas,
        } = entry.times;
        reply.map(10);
        for (name, number) in [
            ("id", entry.id),
            ("time", entry.unix_secs),
            ("total-usec", entry.amount),
            ("queue-usec", queue),
            ("execution-usec", execution),
            ("disk-usec", disk),
            ("replicas-usec", replicas),
        ] {
            reply.field(name).unsigned(number);
        }
        reply.field("command").bulks(&entry.words);
        reply.field("client").bulk(entry.client.as_bytes());
        reply.field("client-name").bulk(&entry.name);
    }
    Ok(())
}

fn len(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.reply.count(ctx.observed.slowlog.len());
    Ok(())
}

fn reset(ctx: &mut Ctx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.observed.slowlog.clear();
    ctx.observed.late.log.clear();
    ctx.reply.ok();
    Ok(())
}

/// Parses the optional count at word 2: how many entries to return.
fn optional_count(ctx: &Ctx<'_>, args: &Args<'_>) -> Result<usize, CmdError> {
    match args.len() {
        2 => Ok(SHOWN),
        3 => count(args.get(2)),
        _ => Err(ctx.usage_error(args)),
    }
}

/// Parses the number of entries; -1 means all.
fn count(word: &[u8]) -> Result<usize, CmdError> {
    let text = "ERR count should be greater than or equal to -1";
    match parse_i64(word) {
        Some(-1) => Ok(usize::MAX),
        count => count
            .and_then(|n| usize::try_from(n).ok())
            .ok_or(CmdError::fixed(text)),
    }
}

/// Returns the log that `word`, the type argument of COMMANDLOG, selects.
fn log<'o>(ctx: &'o mut Ctx<'_>, word: &[u8]) -> Result<&'o mut SlowLog, CmdError> {
    match word {
        word if is(word, "slow") => Ok(&mut ctx.observed.slowlog),
        word if is(word, "large-request") => Ok(&mut ctx.observed.large_requests),
        word if is(word, "large-reply") => Ok(&mut ctx.observed.large_replies),
        _ => Err(CmdError::fixed(
            "ERR type should be one of the following: slow, large-request, large-reply",
        )),
    }
}

fn newest(log: &SlowLog, count: usize) -> Vec<SlowEntry> {
    log.iter().take(count).cloned().collect()
}

fn show(ctx: &mut Ctx<'_>, entries: &[SlowEntry]) {
    debug_assert!(
        entries.is_sorted_by(|one, next| one.id > next.id),
        "the newest entry comes first"
    );
    let reply = &mut ctx.reply;
    reply.array(entries.len());
    for entry in entries {
        reply.array(6);
        reply.unsigned(entry.id);
        reply.unsigned(entry.unix_secs);
        reply.unsigned(entry.amount);
        reply.bulks(&entry.words);
        reply.bulk(entry.client.as_bytes());
        reply.bulk(&entry.name);
    }
}
