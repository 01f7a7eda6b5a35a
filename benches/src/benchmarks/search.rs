//! The costs of an index over hashes: building it, queries, writes, and how long other clients wait meanwhile.
//!
//! Each server gets the same documents and indexes them. The phases use that index until one of them has written to it.

use std::sync::atomic::Ordering;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::common::{CORES, KEYS, SECONDS, growth_of_each};
use crate::load::{Client, Worker};
use crate::measure::{Latencies, Percentiles};
use crate::parameters::{Parameter, Role, choice, parameters, rounded_down};
use crate::record::{Metric, Row, Unit};
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "search",
    title: "Search over hashes: indexing and queries",
    text: "Each hash has one of 1,000 tags, a sortable number, and a text of 20 terms. A query returns ten hashes.",
    examples: ["", "server=dovetail keys=1M phase=create,scan"],
    params: parameters![
        PHASE,
        KEYS.with_default("100k").within(10_000.0, 1e8),
        SECONDS
            .unless(
                PHASE,
                &[Phase::Create, Phase::Scan, Phase::Add, Phase::Replace]
            )
            .with_default("0.5")
            .with_role(Role::Setting),
        CORES,
    ],
    rounds: 3,
    measure: |round| {
        let only_reads =
            |trial: Trial<'_>| !matches!(trial.get(PHASE), Phase::Add | Phase::Replace);
        round.measure_reusing(index, only_reads, |trial, (server, built), row| {
            server.watched(|server| measure(trial, server, built, row))
        })
    },
    ..Benchmark::DEFAULT
};

const PHASE: Parameter<Phase> = Parameter::new(
    "phase",
    "all",
    "index build, full scan, a query, or a write",
);

const PING_MAX: Metric = Metric::lower_is_better("max latency of a concurrent PING", Unit::Micros);
const PING_P99: Metric = Metric::detail("PING p99", Unit::Micros);
const INDEX_MEMORY: Metric = Metric::lower_is_better("index memory per document", Unit::Bytes);
const HASH: Metric = Metric::detail("hash", Unit::Bytes);
const CPU_PER_DOCUMENT: Metric =
    Metric::detail("CPU time per document", Unit::Micros).labeled("CPU us/document");
const WRITE_CPU: Metric = Metric::lower_is_better("CPU time per HSET", Unit::Micros);
const HITS: Metric = Metric::detail("hits", Unit::Number);
const QUERY_CPU: Metric = Metric::lower_is_better("CPU time per query", Unit::Micros);

const CREATE: &str = "FT.CREATE,index,SCHEMA,tag,TAG,number,NUMERIC,SORTABLE,text,TEXT";
const GROUP: &str = "FT.AGGREGATE,index,*,GROUPBY,1,@tag,REDUCE,COUNT,0,LIMIT,0,10";
/// Queries that read a field of every document.
const SCANS: [&str; 2] = [GROUP, "FT.SEARCH,index,*,SORTBY,tag"];
const TAGS: u32 = 1000;
const NUMBERS: u32 = 10_000;
const VOCABULARY: f64 = 20_000.0;
/// The queries that are sent together, and the writes of a measurement.
const PIPELINE: u32 = 10;
const WRITES: u32 = 10_000;
/// The pauses between two PINGs of the other client, and between two looks at the progress of the index.
const PING_PAUSE: Duration = Duration::from_micros(200);
const INFO_PAUSE: Duration = Duration::from_millis(50);

choice! {
    enum Phase {
        Create = "create",
        Scan = "scan",
        Tag = "tag",
        TagAndRange = "tag-range",
        Range = "range",
        SortedRange = "range-sorted",
        Term = "term",
        TwoTerms = "two-terms",
        Prefix = "prefix",
        Fuzzy = "fuzzy",
        GroupBy = "groupby",
        Add = "add",
        Replace = "replace",
    }
}

/// The cost of building the index. Memory and CPU time are for one document.
struct Built {
    samples: Percentiles,
    cpu_us: f64,
    bytes: Option<f64>,
    hash_bytes: Option<f64>,
}

/// The term with this frequency rank.
fn term(rank: u32) -> String {
    let bits = u64::from(rank).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let letters = bits.to_be_bytes().map(|byte| char::from(b'a' + byte % 26));
    letters[..6].iter().collect()
}

/// Writes `count` random documents, with the keys from `first` on.
fn write(client: &mut Client, first: u32, count: u32, seed: u64) -> Result<()> {
    let mut rng = SmallRng::seed_from_u64(seed);
    client.send_each(count, |number, out| {
        let key = format!("doc:{}", first + number);
        let tag = format!("t{}", rng.random_range(0..TAGS));
        let number = rng.random_range(0..NUMBERS).to_string();
        // The frequency of a term falls with its rank, as by Zipf's law.
        let terms = [(); 20].map(|()| term(rounded_down(VOCABULARY.powf(rng.random()))));
        let text = terms.join(" ");
        let request = ["HSET", &key, "tag", &tag, "number", &number, "text", &text];
        write_request(&request, out);
    })
}

/// The arguments of a query. Without a timeout, no server returns only a part of the results.
fn args_of(query: &str) -> Vec<&str> {
    let options = ["TIMEOUT", "0", "DIALECT", "2"];
    query.split(',').chain(options).collect()
}

/// Runs `work`, and returns how long another client has waited for each of its PINGs meanwhile.
fn ping_latency_during(server: &Server, work: impl FnOnce() -> Result<()>) -> Result<Percentiles> {
    let mut other = server.client()?;
    let pings = Worker::start(move |stop| {
        let mut samples = Latencies::default();
        while !stop.load(Ordering::Relaxed) {
            let sent = Instant::now();
            other.call(&["PING"])?;
            samples.record(sent.elapsed(), 1);
            thread::sleep(PING_PAUSE);
        }
        Ok(samples.percentiles())
    });
    work().and(pings.finish())
}

/// A whole number in the reply to FT.INFO.
fn info(client: &mut Client, name: &str) -> Result<i64> {
    let reply = client.call(&["FT.INFO", "index"])?;

    let pair = reply
        .elements()
        .as_chunks::<2>()
        .0
        .iter()
        .find(|pair| pair[0].text() == name);
    match pair.with_context(|| format!("FT.INFO has no {name}"))?[1].clone() {
        Value::Integer(number) => Ok(number),
        other => Ok(other.text().parse()?),
    }
}

/// Starts a server, writes the documents, and then builds the index.
fn index(trial: Trial<'_>) -> Result<(Server, Built)> {
    let mut server = trial.start_server(&[])?;
    let keys = trial.get(KEYS);
    let built = server.watched(|server| {
        let mut client = server.client()?;
        let empty = client.used_memory()?;
        write(&mut client, 0, keys, trial.seed)?;
        let filled = client.used_memory()?;

        let build = || {
            client.call(&CREATE.split(',').collect::<Vec<_>>())?;
            while info(&mut client, "indexing")? != 0 {
                thread::sleep(INFO_PAUSE);
            }
            Ok(())
        };
        let watched = || ping_latency_during(server, build);
        let (samples, usage) = server.process.usage_during(watched)?;

        let indexed = info(&mut client, "num_docs")?;
        ensure!(
            indexed == i64::from(keys),
            "the index has {indexed} documents"
        );
        Ok(Built {
            samples,
            cpu_us: 1e6 * usage.cpu / f64::from(keys),
            bytes: growth_of_each(filled, client.used_memory()?, keys),
            hash_bytes: growth_of_each(empty, filled, keys),
        })
    })?;
    Ok((server, built))
}

fn put_latency(row: &mut Row, samples: Percentiles) {
    row.put(PING_MAX, samples.max);
    row.put(PING_P99, samples.p99);
}

/// Measures the scenario's phase: building the index, scans, writes, or one kind of query.
fn measure(trial: Trial<'_>, server: &Server, built: &Built, row: &mut Row) -> Result<()> {
    let process = server.process;
    let mut client = server.client()?;
    let ask = |row, query: fn(u32) -> String| measure_query(trial, server, query, row);
    match trial.get(PHASE) {
        Phase::Create => {
            put_latency(row, built.samples);
            row.put(INDEX_MEMORY, built.bytes);
            row.put(HASH, built.hash_bytes);
            row.put(CPU_PER_DOCUMENT, built.cpu_us);
        }
        Phase::Scan => {
            let mut scans = SCANS.repeat(3).into_iter();
            let scan = || scans.try_for_each(|query| client.call(&args_of(query)).map(drop));
            put_latency(row, ping_latency_during(server, scan)?);
        }
        phase @ (Phase::Add | Phase::Replace) => {
            let keys = trial.get(KEYS);
            let first = if phase == Phase::Add { keys } else { 0 };
            let writes = || write(&mut client, first, WRITES, !trial.seed);
            let cpu_us = 1e6 * process.usage_during(writes)?.1.cpu;
            row.put(WRITE_CPU, cpu_us / f64::from(WRITES));
        }
        Phase::Tag => ask(row, |n| format!("FT.SEARCH,index,@tag:{{t{n}}}"))?,
        Phase::TagAndRange => ask(row, |n| {
            format!(
                "FT.SEARCH,index,@tag:{{t{n}}} @number:[{n} ({}]",
                n + NUMBERS / 2
            )
        })?,
        Phase::Range => ask(row, range)?,
        Phase::SortedRange => ask(row, |n| range(n) + ",SORTBY,number")?,
        Phase::Term => ask(row, |_| format!("FT.SEARCH,index,{}", term(11)))?,
        Phase::TwoTerms => ask(row, |_| {
            format!("FT.SEARCH,index,{} {}", term(11), term(22))
        })?,
        Phase::Prefix => ask(row, |_| format!("FT.SEARCH,index,{}*", &term(11)[..2]))?,
        Phase::Fuzzy => ask(row, |_| format!("FT.SEARCH,index,%{}%", term(17)))?,
        Phase::GroupBy => ask(row, |_| GROUP.to_owned())?,
    }
    Ok(())
}

fn range(first: u32) -> String {
    format!(
        "FT.SEARCH,index,@number:[{first} ({}]",
        first + NUMBERS / 10
    )
}

/// Repeats a kind of query. `query` gives its arguments, separated by commas, for a number below [`TAGS`].
fn measure_query(
    trial: Trial<'_>,
    server: &Server,
    query: fn(u32) -> String,
    row: &mut Row,
) -> Result<()> {
    let mut client = server.client()?;
    if let [Value::Integer(hits), ..] = client.call(&args_of(&query(0)))?.elements() {
        row.put(HITS, *hits as f64);
    }

    let end = Instant::now() + trial.get(SECONDS);
    let mut sent = 0;
    let ((), usage) = server.process.usage_during(|| {
        while sent == 0 || Instant::now() < end {
            let ask = |n, out: &mut _| write_request(&args_of(&query((sent + n) % TAGS)), out);
            client.send_each(PIPELINE, ask)?;
            sent += PIPELINE;
        }
        Ok(())
    })?;
    row.put(QUERY_CPU, 1e6 * usage.cpu / f64::from(sent));
    Ok(())
}
