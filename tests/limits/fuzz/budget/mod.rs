//! Asks each command for as much as it can be made to do: no request may end the server, take much memory, or hold other clients.
//!
//! The requests come from the syntax in the rows of the commands, so a new command takes part at once. A run with `--nocapture` prints
//! the longest waits and the highest peaks; in a long run it has the default limits, and more and larger requests.

mod named;
mod values;

use crate::{data, requests};
use anyhow::{Context, Result, ensure};
use dovetail_engine::command::table::Row;
use dovetail_engine::command::{CommandTable, Flags, Group};
use dovetail_engine::commands::FAMILIES;
use dovetail_engine::core::commands::SERVER_FAMILIES;
use dovetail_tests::durable::seed;
use dovetail_tests::setup::{is_long, subject};
use dovetail_tests::value::request;
use dovetail_tests::{Client, Launch, Server};
use rand::SeedableRng;
use rand::rngs::SmallRng;
use std::time::Duration;
use std::{fs, thread};

/// A wait of this much CPU time means that a guard is missing, even in a slow build on a slow machine.
const UNGUARDED: Duration = Duration::from_secs(5);

/// The sizes of the data, the requests and the limits.
#[derive(Clone, Copy, Debug)]
struct Scale {
    /// The elements of a large collection, and the repetitions of an argument.
    many: usize,
    /// The bytes of a long value or argument.
    long: usize,
    /// The requests for each command.
    rounds: usize,
    maxmemory: u64,
    /// `command-max-steps` and `command-max-memory`, unless they are the defaults.
    limits: Option<(&'static str, &'static str)>,
}

const SMALL: Scale = Scale {
    many: 1000,
    long: 100_000,
    rounds: 4,
    maxmemory: 48 << 20,
    limits: Some(("50000", "1mb")),
};

const LARGE: Scale = Scale {
    many: 10_000,
    long: 400_000,
    rounds: 40,
    maxmemory: 100 << 20,
    limits: None,
};

/// What one request has cost.
#[derive(Debug)]
struct Cost {
    request: String,
    /// The most CPU time that the server has used between two replies to another client.
    wait: Duration,
    /// The growth of resident memory at its peak, in bytes.
    peak: u64,
    /// The beginning of the reply.
    reply: String,
}

/// The CPU time of the thread that runs commands.
fn executor_time(server: &Server) -> Result<Duration> {
    // A kernel without scheduler statistics has only ticks of 10 ms.
    let Ok(text) = fs::read_to_string(format!("/proc/{}/schedstat", server.pid())) else {
        return Ok(Duration::from_micros(server.cpu_micros()?));
    };
    let nanos = text.split(' ').next().unwrap_or_default();
    Ok(Duration::from_nanos(nanos.parse()?))
}

/// The highest resident memory since [`reset_peak`], in bytes.
fn peak_memory(server: &Server) -> Result<u64> {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid()))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kilobytes = line.context("no VmHWM")?.trim_end_matches("kB").trim();
    Ok(kilobytes.parse::<u64>()? << 10)
}

fn reset_peak(server: &Server) -> Result<()> {
    Ok(fs::write(
        format!("/proc/{}/clear_refs", server.pid()),
        "5",
    )?)
}

/// The beginning of each argument, and how many there are.
fn summary(args: &[Vec<u8>]) -> String {
    let show = |arg: &Vec<u8>| match arg.len() {
        ..=40 => arg.escape_ascii().to_string(),
        len => format!("{}...({len})", arg[..30].escape_ascii()),
    };
    let shown: Vec<_> = args.iter().take(16).map(show).collect();
    format!("{} [{} arguments]", shown.join(" "), args.len())
}

/// Sends one request on a connection of its own, while `other` keeps sending PING.
fn measure(server: &Server, other: &mut Client, args: &[Vec<u8>]) -> Result<Cost> {
    reset_peak(server)?;
    let before = peak_memory(server)?;
    let mut client = server.client()?;
    let mut last = executor_time(server)?;
    let mut wait = Duration::ZERO;
    let reply = thread::scope(|scope| {
        let sender = scope.spawn(|| {
            client.send_raw(&request(args))?;
            // The end of the input also ends a command that blocks.
            client.finish_sending()?;
            client.read_to_close()
        });
        let mut is_last = false;
        while !is_last {
            is_last = sender.is_finished();
            other.expect("PING", "+PONG\r\n")?;
            let now = executor_time(server)?;
            wait = wait.max(now - std::mem::replace(&mut last, now));
        }
        sender.join().expect("the sender does not panic")
    })?;
    Ok(Cost {
        request: summary(args),
        wait,
        peak: peak_memory(server)?.saturating_sub(before),
        reply: reply[..reply.len().min(90)].escape_ascii().to_string(),
    })
}

/// Whether a request for this command is generated. Operators' commands may stop or change the server, and those of a cluster or of
/// Sentinel are refused here.
fn takes_part(row: &Row) -> bool {
    let is_for_operators = row.flags.intersects(Flags::ADMIN);
    let connects = &*row.full_name == "migrate";
    !is_for_operators
        && !connects
        && row.subcommands.is_empty()
        && !matches!(row.spec.group, Group::Cluster | Group::Sentinel)
        && requests::is_selected(row)
}

/// Replaces all data by those for the commands of `group`.
fn load(client: &mut Client, group: Group, scale: Scale) -> Result<()> {
    let Scale { many, long, .. } = scale;
    client.expect("FLUSHALL SYNC", "+OK\r\n")?;
    data::send(client, &data::writes(group, data::Sizes { many, long }))
}

fn start(scale: Scale) -> Result<Server> {
    let mut launch = Launch::new(&subject()?)
        .option("maxmemory", &scale.maxmemory.to_string())
        .option("slowlog-log-slower-than", "-1");
    if let Some((steps, memory)) = scale.limits {
        launch = launch
            .option("command-max-steps", steps)
            .option("command-max-memory", memory);
    }
    launch.start()
}

#[expect(clippy::print_stderr, reason = "the metrics of a run")]
fn report(costs: &mut [Cost]) {
    let show = |cost: &Cost| {
        let millis = cost.wait.as_millis();
        let megabytes = cost.peak >> 20;
        eprintln!(
            "{millis:5} ms {megabytes:4} MB  {} -> {}",
            cost.request, cost.reply
        );
    };
    let errors = costs.iter().filter(|it| it.reply.starts_with('-')).count();
    eprintln!(
        "{} requests, {errors} errors. The longest waits:",
        costs.len()
    );
    costs.sort_by_key(|cost| std::cmp::Reverse(cost.wait));
    costs.iter().take(40).for_each(show);
    eprintln!("The highest peaks:");
    costs.sort_by_key(|cost| std::cmp::Reverse(cost.peak));
    costs.iter().take(15).for_each(show);
}

#[test]
#[expect(clippy::print_stderr, reason = "the metrics of a run")]
fn no_request_ends_the_server_takes_its_memory_or_holds_other_clients() -> Result<()> {
    let scale = if is_long() { LARGE } else { SMALL };
    let seed = seed()?;
    eprintln!("seed {seed}");
    let mut rng = SmallRng::seed_from_u64(seed);
    let server = start(scale)?;
    let mut other = server.client()?;
    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, dovetail_engine::MODULES);
    let mut costs = Vec::new();
    let mut intact = None;
    for (_, row) in table.rows().filter(|(_, row)| takes_part(row)) {
        for round in 0..scale.rounds {
            if round % 4 == 0 && intact != Some(row.spec.group) {
                load(&mut other, row.spec.group, scale)?;
                intact = Some(row.spec.group);
            }
            let args = values::demanding_request(row, scale, &mut rng)?;
            let cost = measure(&server, &mut other, &args);
            let cost = cost.with_context(|| format!("seed {seed}: {}", summary(&args)))?;
            if !row.flags.intersects(Flags::READONLY) && !cost.reply.starts_with('-') {
                intact = None;
            }
            costs.push(cost);
        }
    }
    report(&mut costs);
    for cost in &costs {
        // A script may use all that `maxmemory` has free, and its budget on top.
        let is_script = cost.request.starts_with("eval");
        let most = scale.maxmemory + if is_script { scale.maxmemory / 2 } else { 0 };
        let is_harmless = cost.wait < UNGUARDED && cost.peak < most;
        ensure!(is_harmless, "seed {seed}: {cost:?}");
    }
    let is_refused = |cost: &&Cost| cost.reply.contains("command-max-");
    let refused = costs.iter().filter(is_refused).count();
    ensure!(
        refused * 200 > costs.len(),
        "only {refused} requests reach a limit"
    );
    Ok(())
}
