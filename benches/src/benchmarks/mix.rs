//! Tail latency while the server does everything at once: writes of all types, expiry,
//! eviction, an AOF, snapshots and rewrites.
//!
//! One server runs at a time. It is filled up to its memory limit. The load is an open loop: it has a fixed
//! rate and does not wait for replies. The latency probes have their own connections.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use dovetail_testkit::Value;

use super::common::{CLIENTS, CORES, SECONDS, put_errors};
use crate::load::{
    Client, Distribution, KeyStream, MixOrder, OpenLoop, Pace, ReplyCounts, Request, Requests,
    Samples, Worker, wait_until,
};
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Trial};
use crate::server::{Server, save, saves_in, saves_since};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "mix",
    title: "Tail latency under a mixed workload",
    text: "Open loop: writes of all types arrive at a fixed rate, while the server expires and evicts keys, appends to \
        the AOF, and runs snapshots and AOF rewrites. Five reading and five writing clients measure the latency.",
    params: &[
        Parameter::integer(
            "rate",
            "10k",
            "offered load in requests per second (open loop)",
        ),
        CLIENTS,
        Parameter::integer(
            "client-rate",
            "200",
            "requests per second of each latency probe",
        )
        .within(1.0, 1e4),
        Parameter::integer(
            "maxmemory",
            "256",
            "the memory limit in MB; the data would need about twice as much",
        )
        .within(16.0, 65_536.0),
        SECONDS.with_default("60"),
        CORES.with_default("free"),
    ],
    has_servers: true,
    rounds: 3,
    measure: |round| {
        round.measure_each(|trial, row| start(trial)?.watched(|server| measure(trial, server, row)))
    },
};

/// One entry of a mix: a command, the size in bytes of its `__data__` value, and its weight.
type Share = (&'static str, usize, u32);

/// The load: strings from 16 bytes to 256 KiB, keys that expire soon, counters, collections, and
/// deletions. The shares add up to 1000.
#[rustfmt::skip]
const MIX: &[Share] = &[
    ("SET string:__key__ __data__", 16, 200),
    ("SET string:__key__ __data__", 256, 120),
    ("SET string:__key__ __data__", 4 << 10, 40),
    ("SET string:__key__ __data__", 64 << 10, 4),
    ("SET string:__key__ __data__", 256 << 10, 1),
    ("SETEX brief:__key__ 1 __data__", 64, 60),
    ("SETEX brief:__key__ 5 __data__", 64, 40),
    ("INCR counter:__rand:10000__", 0, 80),
    ("HSET hash:__rand:10000__ field:__rand:100__ __data__", 64, 110),
    ("RPUSH list:__rand:10000__ __data__", 64, 90),
    ("LPOP list:__rand:10000__", 0, 60),
    ("SADD set:__rand:10000__ member:__rand:1000__", 0, 80),
    ("ZADD zset:__rand:10000__ __rand:1000000__ member:__rand:1000__", 0, 90),
    ("DEL string:__key__", 0, 20),
    ("DEL hash:__rand:10000__ list:__last__ set:__last__ zset:__last__", 0, 5),
];

/// The commands of the clients whose latency is measured: for each type of value, a read and a write of 64 bytes.
#[rustfmt::skip]
const MEASURED: [[&str; 2]; 5] = [
    ["GET string:__key__", "SET string:__key__ __data__"],
    ["HGETALL hash:__rand:10000__", "HSET hash:__rand:10000__ field:__rand:100__ __data__"],
    ["LRANGE list:__rand:10000__ 0 99", "RPUSH list:__rand:10000__ __data__"],
    ["SMEMBERS set:__rand:10000__", "SADD set:__rand:10000__ member:__rand:1000__"],
    ["ZRANGE zset:__rand:10000__ 0 99", "ZADD zset:__rand:10000__ __rand:1000000__ member:__rand:1000__"],
];

/// The servers' `latency-monitor-threshold`. The results also count the replies that take at least this long.
const LONG: Duration = Duration::from_millis(10);
/// The time limit for filling a server until it begins to evict keys.
const FILL_TIMEOUT: Duration = Duration::from_secs(600);

/// How many commands are sent between two checks of `evicted_keys` while a server is filled.
const FILL_COMMANDS: u32 = 3_000;
/// The interval at which the benchmark requests a snapshot or a rewrite.
const SAVE_EVERY: Duration = Duration::from_secs(10);

/// The commands with which the benchmark alternately requests a snapshot and a rewrite.
const SAVES: [&[&str]; 2] = [&["BGSAVE", "SCHEDULE"], &["BGREWRITEAOF"]];

/// How often the benchmark checks that the server is alive.
const PAUSE: Duration = Duration::from_millis(100);

/// A result gets a warning if the server has answered less than this share of the requested rate.
const HELD: f64 = 0.98;

/// A row has a warning if the server had to wait for a core in more than this share of the time.
const MAX_RUN_QUEUE_SHARE: f64 = 0.1;

/// Makes the requests for a mix of commands, with 1,000 keys for each MB of `maxmemory`. A string has about 2 KB on
/// average, so the strings alone would need about twice the limit.
fn requests(trial: Trial<'_>, shares: &[Share], stream: u64) -> Result<Requests> {
    let request =
        |&(command, value_bytes, share): &Share| Ok((Request::parse(command, value_bytes)?, share));
    let mix = shares.iter().map(request).collect::<Result<Vec<_>>>()?;
    let seed = trial.seed.wrapping_mul(1_000).wrapping_add(stream);
    let keys = 1_000 * trial.scenario.u32_of("maxmemory");
    let keys = KeyStream::new(Distribution::Uniform, keys, seed);
    Ok(Requests::new(&mix, MixOrder::Shuffled, 1, keys, seed))
}

/// Starts a server and sends it the mix until it evicts keys. Then rewrites the AOF, so that every
/// measurement begins with a small one.
fn start(trial: Trial<'_>) -> Result<Server> {
    let options = format!(
        "--appendonly yes --appendfsync everysec --auto-aof-rewrite-percentage 0 --maxmemory {}mb \
         --maxmemory-policy allkeys-lru --latency-monitor-threshold {}",
        trial.scenario.u32_of("maxmemory"),
        LONG.as_millis()
    );
    let server = trial.start_server(&options.split(' ').collect::<Vec<_>>())?;
    let mut client = server.client()?;
    let mut mix = requests(trial, MIX, 0)?;
    let otherwise = "the server has not reached its maxmemory";
    wait_until(FILL_TIMEOUT, otherwise, || {
        client.send_each(FILL_COMMANDS, |_, out| _ = mix.write_batch(out))?;
        Ok(evicted_keys(&mut client)? > 0)
    })?;
    save(&mut client, "BGREWRITEAOF")?;
    trial.testbed.flush_page_cache();
    Ok(server)
}

fn evicted_keys(client: &mut Client) -> Result<u64> {
    client.info("stats")?.integer("evicted_keys")
}

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let mut client = server.client()?;
    let process = server.process;
    client.configure("save", "20 10000")?;
    client.configure("auto-aof-rewrite-min-size", "64mb")?;
    client.configure("auto-aof-rewrite-percentage", "100")?;
    client.call(&["LATENCY", "RESET"])?;
    let evicted = evicted_keys(&mut client)?;
    let saves = saves_in(&client.info("persistence")?);
    let clock = process.busiest_thread()?;
    let before = process.usage()?;
    let times = clock.times()?;
    let begin = Instant::now();
    let (mut counts, classes) = run_load(trial, server, &mut client)?;
    let seconds = begin.elapsed().as_secs_f64();
    let run_queue_wait = clock.times()?.since(times).wait_ns as f64 / 1e9 / seconds;
    let events = latency_events(&client.call(&["LATENCY", "LATEST"])?)?;
    let cpu = process.usage()?.since(before).cpu;
    // Stop new saves and wait for the running one: a child's CPU time is counted only after it exits.
    client.configure("save", "")?;
    client.configure("auto-aof-rewrite-percentage", "0")?;
    let saves = saves_since(&mut client, saves)?;
    let mut long = 0;
    for (class, samples) in ["read", "write"].into_iter().zip(classes) {
        let us = samples.latencies.percentiles();
        long += samples.latencies.at_least(LONG);
        let label = format!("p99.9 {class} latency, us");
        row.lower_is_better(&label, us.p999);
        row.latency_details(&format!("{class} "), us);
        counts.add(samples.counts);
    }
    let requests = counts.replies as f64;
    let evicted = evicted_keys(&mut client)? - evicted;
    row.total("ops >= 10 ms", long as f64);
    row.detail("CPU us", 1e6 * cpu / requests);
    let children = process.usage()?.since(before).children;
    row.detail("child CPU us", 1e6 * children / requests);
    row.detail("run queue %", 100.0 * run_queue_wait);
    row.detail("evicted", evicted as f64);
    row.detail("saves", saves);
    for (event, longest) in events {
        row.highest("LATENCY max ms", longest);
        row.highest(&format!("{event} ms"), longest);
    }
    put_errors(row, &counts);
    let is_slow = requests / seconds < HELD * trial.scenario.number_of("rate");
    let is_busy = run_queue_wait > MAX_RUN_QUEUE_SHARE;
    let warnings = [
        is_slow.then_some("throughput is below the offered load"),
        is_busy.then_some("the machine was busy: do not compare"),
        (evicted == 0).then_some("a round without evictions"),
        (saves == Some(0.0)).then_some("a round without snapshots"),
    ];
    warnings.into_iter().flatten().for_each(|it| row.note(it));
    Ok(())
}

/// Runs the mix and the measured clients, and requests a snapshot or a rewrite from time to time. Returns the
/// replies to the mix, and the latencies of the reading and of the writing clients.
fn run_load(
    trial: Trial<'_>,
    server: &Server,
    client: &mut Client,
) -> Result<(ReplyCounts, [Samples; 2])> {
    let scenario = trial.scenario;
    let mix = OpenLoop {
        rate: scenario.u32_of("rate"),
        connections: scenario.usize_of("clients"),
        pause: Duration::ZERO,
    };
    let mix = mix.send_to(server.addr, requests(trial, MIX, 1)?)?;
    let interval = Duration::from_secs(1) / scenario.u32_of("client-rate");
    let commands = MEASURED.as_flattened();
    let mut classes = [Vec::new(), Vec::new()];
    for (index, &command) in (0..).zip(commands) {
        // Stagger the clients' first requests, so that they do not all send at the same time.
        let first = interval * index / u32::try_from(commands.len())?;
        let requests = requests(trial, &[(command, 64, 1)], 2 + u64::from(index))?;
        let pace = Pace::queuing(interval, first);
        classes[index as usize % 2].push(pace.send_to(server.addr, requests)?);
    }
    let begin = Instant::now();
    let length = scenario.duration_of("seconds");
    let mut saves = 0;
    while begin.elapsed() < length && !mix.is_finished() {
        thread::sleep(PAUSE.min(length.saturating_sub(begin.elapsed())));
        if begin.elapsed() >= SAVE_EVERY / 2 + SAVE_EVERY * saves {
            let command = SAVES[saves as usize % SAVES.len()];
            saves += 1;
            // The server may just have begun to save for another reason.
            let reply = client.ask(command)?;
            if reply.is_error() && !reply.text().contains("in progress") {
                bail!("{}: {}", command.join(" "), reply.text());
            }
        }
    }
    // Ask all workers to stop before waiting for any, because the wait for one may take long.
    mix.ask_to_stop();
    classes.iter().flatten().for_each(Worker::ask_to_stop);
    let [reads, writes] = classes.map(Samples::of);
    Ok((mix.finish()?, [reads?, writes?]))
}

/// The name and the longest duration of each event in the reply to `LATENCY LATEST`. Newer servers add more numbers.
fn latency_events(reply: &Value) -> Result<Vec<(String, f64)>> {
    let event = |row: &Value| match row.elements() {
        [name, _, _, Value::Integer(longest), ..] => Ok((name.text(), *longest as f64)),
        _ => bail!("LATENCY LATEST: unexpected event {row:?}"),
    };
    reply.elements().iter().map(event).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_of_the_mix_add_up_and_all_commands_are_valid() {
        assert_eq!(MIX.iter().map(|share| share.2).sum::<u32>(), 1000);
        for command in MIX.iter().map(|share| share.0).chain(MEASURED.concat()) {
            assert!(Request::parse(command, 1).is_ok(), "{command}");
        }
    }

    #[test]
    fn latency_events_have_a_name_and_the_longest_time() {
        let mut event = vec![Value::bulk("fork")];
        event.extend([1, 12, 30, 5].map(Value::Integer));
        let events = latency_events(&Value::Array(vec![Value::Array(event)]));
        assert_eq!(events.unwrap(), [("fork".to_owned(), 30.0)]);
        assert!(latency_events(&Value::Array(vec![Value::Integer(1)])).is_err());
    }
}
