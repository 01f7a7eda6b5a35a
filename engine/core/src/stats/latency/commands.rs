//! LATENCY: slow events, and histograms of command durations.

use super::monitor::EventTimes;
use crate::admin::row;
use crate::ctx::{ServerCtx, ServerHandler, ServerSpec, container, help};
use dovetail_command::rows::ADMIN;
use dovetail_command::{CmdError, CommandId, Group, Outcome};
use dovetail_resp::Args;

const PER_COMMAND: &str = "O(N) where N is the number of commands";

const fn sub(name: &'static str, arity: i16, cost: &'static str, run: ServerHandler) -> ServerSpec {
    row(name, arity, "2.8.13", ADMIN, run).cost(cost).tips(&[
        "nondeterministic_output",
        "request_policy:all_nodes",
        "response_policy:special",
    ])
}

pub(crate) const SPECS: &[ServerSpec] = &[container("latency", Group::Server, "2.8.13")
    .doc("", "Reports slow events and command durations.")
    .subcommands(&[
        sub("doctor", 2, "O(1)", doctor)
            .doc("", "Explains which events were slow, and what helps."),
        sub("graph", 3, "O(1)", graph).doc("event", "Draws a graph of the samples of an event."),
        help(Group::Server, "2.8.13"),
        sub("histogram", -2, PER_COMMAND, histogram)
            .since("7.0.0")
            .doc(
                "[command [command ...]]",
                "Returns histograms of command durations.",
            ),
        sub("history", 3, "O(1)", history).doc("event", "Returns the samples of an event."),
        sub("latest", 2, "O(1)", latest).doc("", "Returns the last sample of every event."),
        sub("reset", -2, "O(1)", reset)
            .tips(&["request_policy:all_nodes", "response_policy:agg_sum"])
            .doc(
                "[event [event ...]]",
                "Removes the samples of events, or of all events.",
            ),
    ])];

fn doctor(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let text = report(ctx);
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The text of LATENCY DOCTOR: a line with statistics and advice for each recorded event.
fn report(ctx: &ServerCtx<'_>) -> String {
    let monitor = &ctx.server.stats.latency;
    if monitor.threshold_ms() == 0 {
        return "Latency monitoring is off. Set latency-monitor-threshold to a number of \
                milliseconds to record all events that take longer.\n"
            .to_owned();
    }
    if monitor.events().is_empty() {
        return "There has been no slow event so far.\n".to_owned();
    }

    let mut text = String::from("These events were slow:\n");
    for times in monitor.events() {
        let mean = times.sum_ms / times.count.max(1);
        text.push_str(&format!(
            "* {}: {} times, {mean} ms on average, {} ms at most. {}\n",
            times.event,
            times.count,
            times.max_ms,
            advice(times.event)
        ));
    }
    text
}

/// Advice for operators on how to avoid a latency event.
fn advice(event: &str) -> &'static str {
    match event {
        "command" => {
            "SLOWLOG GET shows the slow commands. Request less data per command, or use SCAN."
        }
        "fast-command" => {
            "Fast commands are only slow if the machine is overloaded: check for swapping and CPU load."
        }
        "expire-cycle" => {
            "Many keys expire at the same time: spread their expire times, or set expire-jitter."
        }
        "eviction-cycle" => {
            "Commands wait while keys are evicted or values are moved to disk: raise maxmemory, or lower maxmemory-eviction-tenacity."
        }
        "tiered-spill" => {
            "Moving a large value to disk takes time: store large values as several keys."
        }
        "tiered-blocking-read" => {
            "All clients wait while a cold value is read: pass all keys of scripts as KEYS, or raise maxmemory."
        }
        "tiered-blocking-write" => {
            "All clients wait while the disk catches up with the spilled values: use a faster disk for tiered-dir."
        }
        "fork" => {
            "A fork takes longer the more memory the server uses: save less often, or set snapshot-method slices."
        }
        "expire-del" | "eviction-del" => {
            "Freeing a long string takes time: store large values as several keys."
        }
        "aof-write-active-child" => {
            "A child process was writing to the same disk: save less often, or to another disk."
        }
        "aof-fsync-always" => {
            "Each reply to a write waits for the disk: use a faster one, or set appendfsync everysec."
        }
        "aof-rename" => {
            "Clients that write wait while a new base file replaces the old ones: rewrite less often, or use a faster disk."
        }
        "aof-write" | "aof-write-alone" | "aof-write-pending-fsync" => {
            "The disk of the append-only file is slow or busy: check what else uses it, or set appendfsync everysec."
        }
        _ => "LATENCY HISTORY shows when these events happened: check what ran at these times.",
    }
}

fn graph(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let name = args.get(2);
    let Some(times) = ctx.server.stats.latency.event(name) else {
        let name = String::from_utf8_lossy(name);
        return Err(CmdError::text(format!(
            "ERR No samples available for event '{name}'"
        )));
    };
    let text = draw_graph(times, ctx.now.unix_secs());
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The height of the graph, in lines.
const ROWS: u64 = 4;
/// The graph shows this many of the newest samples.
const COLUMNS: usize = 80;

/// Draws a column for each sample, relative to the longest, with the age of the sample below it.
fn draw_graph(times: &EventTimes, now: u64) -> String {
    let first = times.samples.len().saturating_sub(COLUMNS);
    let samples = &times.samples[first..];
    debug_assert!(!samples.is_empty(), "{} has no samples", times.event);
    let highest = samples.iter().map(|(_, millis)| *millis).max().unwrap_or(0);
    debug_assert!(
        highest <= times.max_ms,
        "{} took longer than its maximum",
        times.event
    );
    let lowest = samples.iter().map(|(_, millis)| *millis).min().unwrap_or(0);

    let mut text = format!(
        "{} - high {highest} ms, low {lowest} ms (all time high {} ms)\n{}\n",
        times.event,
        times.max_ms,
        "-".repeat(COLUMNS)
    );

    for row in (1..=ROWS).rev() {
        text.extend(
            samples
                .iter()
                .map(|&(_, millis)| bar_symbol(millis, highest, row)),
        );
        text.push('\n');
    }

    text.push('\n');
    let ages = samples
        .iter()
        .map(|(second, _)| age(now.saturating_sub(*second)));
    write_vertically(&Vec::from_iter(ages), &mut text);
    text
}

/// The character in `row` of the column for a sample. The rows count from 1 at the bottom.
fn bar_symbol(millis: u32, highest_millis: u32, row: u64) -> char {
    let height = u64::from(millis) * ROWS / u64::from(highest_millis.max(1));
    match height.max(1) {
        top if top == row => '#',
        top if top > row => '|',
        _ => ' ',
    }
}

/// Writes each label in a column of its own, one letter in each line.
fn write_vertically(labels: &[String], text: &mut String) {
    for line in 0..labels.iter().map(String::len).max().unwrap_or(0) {
        text.extend(
            labels
                .iter()
                .map(|label| label.chars().nth(line).unwrap_or(' ')),
        );
        text.push('\n');
    }
}

/// A duration in its largest unit: `5s`, `3m`, `2h`, `1d`.
fn age(secs: u64) -> String {
    match secs {
        0..60 => format!("{secs}s"),
        60..3_600 => format!("{}m", secs / 60),
        3_600..86_400 => format!("{}h", secs / 3_600),
        _ => format!("{}d", secs / 86_400),
    }
}

/// Replies: for each command, its number of calls and a cumulative histogram in microseconds. A command such as
/// CONFIG includes its subcommands. Unknown commands and those never called are left out.
fn histogram(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let commands = ctx.commands;
    let mut wanted: Vec<CommandId> = Vec::new();
    if args.len() == 2 {
        wanted.extend(commands.rows().map(|(id, _)| id));
    }
    for id in args
        .iter_from(2)
        .filter_map(|name| commands.find_full(name))
    {
        wanted.push(id);
        wanted.extend(&commands.row(id).subcommands);
    }

    let mut found = Vec::new();
    for id in wanted {
        if let Some(times) = &ctx.server.stats.commands[usize::from(id)].times {
            let name = &*commands.row(id).full_name;
            let calls = times.total();
            let counts = times.by_micros();
            debug_assert_eq!(
                counts.last().map_or(0, |(_, count)| *count),
                calls,
                "the last cumulative count of {name} has all calls"
            );
            found.push((name, calls, counts));
        }
    }
    let reply = &mut ctx.reply;

    reply.map(found.len());
    for (name, calls, counts) in found {
        reply.field(name).map(2);
        reply.field("calls").unsigned(calls);
        reply.field("histogram_usec").map(counts.len());
        for (bound, count) in counts {
            reply.unsigned(bound);
            reply.unsigned(count);
        }
    }
    Ok(())
}

/// Replies: an array of pairs: unix seconds and duration in milliseconds.
fn history(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let times = ctx.server.stats.latency.event(args.get(2));
    let samples = times.map_or(&[][..], |times| &times.samples);
    ctx.reply.array(samples.len());
    for (second, millis) in samples {
        ctx.reply.array(2);
        ctx.reply.unsigned(*second);
        ctx.reply.integer(i64::from(*millis));
    }
    Ok(())
}

/// Replies: for each event, its name, the time and duration of its latest sample, and its longest duration.
fn latest(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let events = ctx.server.stats.latency.events();
    ctx.reply.array(events.len());
    for times in events {
        debug_assert!(
            !times.samples.is_empty(),
            "{} would seem to have happened in 1970",
            times.event
        );
        let (second, millis) = times.samples.last().copied().unwrap_or_default();
        ctx.reply.array(4);
        ctx.reply.bulk(times.event.as_bytes());
        ctx.reply.unsigned(second);
        ctx.reply.integer(i64::from(millis));
        ctx.reply.integer(i64::from(times.max_ms));
    }
    Ok(())
}

/// Replies: how many events were reset.
fn reset(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let names: Vec<&[u8]> = args.iter_from(2).collect();
    let forgotten = ctx.server.stats.latency.reset(&names);
    ctx.reply.count(forgotten);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graph_has_a_column_per_sample() {
        let times = EventTimes {
            event: "command",
            samples: vec![(100, 10), (160, 40)],
            max_ms: 90,
            ..EventTimes::default()
        };
        let text = draw_graph(&times, 165);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(
            lines[0],
            "command - high 40 ms, low 10 ms (all time high 90 ms)"
        );
        assert_eq!(&lines[2..], [" #", " |", " |", "#|", "", "15", "ms"]);
    }
}
