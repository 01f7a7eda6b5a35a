//! The default tests of redis-benchmark, run by redis-benchmark itself.
//!
//! All servers run for a whole round. Each test uses the data that the tests before have left, as in a normal run of
//! redis-benchmark.

use std::process::Command;

use anyhow::{Context as _, Result, bail};

use super::common::{CLIENTS, CORES, PIPELINE, PROGRAM};
use crate::parameters::Parameter;
use crate::record::Row;
use crate::round::{Benchmark, Round, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "redis-benchmark",
    title: "The default tests of redis-benchmark",
    text: "Throughput and latency as redis-benchmark reports them, with the server's CPU time per request.",
    params: &[
        Parameter::text("test", TESTS, "tests of redis-benchmark")
            .one_of(|| TESTS.split(',').chain(["XADD"]).collect()),
        Parameter::integer("requests", "100k", "requests of a test"),
        CLIENTS,
        PIPELINE,
        PROGRAM,
        CORES,
    ],
    has_servers: true,
    rounds: 4,
    measure: round,
};

/// The default tests of redis-benchmark 7.0.15, in its order.
const TESTS: &str = "PING_INLINE,PING_MBULK,SET,GET,INCR,LPUSH,RPUSH,LPOP,RPOP,SADD,HSET,SPOP,ZADD,ZPOPMIN,\
    LRANGE_100,LRANGE_300,LRANGE_500,LRANGE_600,MSET";
/// The length of the list for the LRANGE tests. Its elements have three bytes, as in
/// redis-benchmark.
const RANGED: u32 = 1_000;

fn round(round: &mut Round) -> Result<()> {
    round.measure_reusing(
        |trial| trial.start_server(&[]),
        |trial, server, row| server.watched(|server| measure(trial, server, row)),
    )
}

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let scenario = trial.scenario;
    let test = trial.scenario.text_of("test");
    let test = match test.strip_prefix("LRANGE_") {
        // Pass LRANGE as an explicit command: with `-t`, redis-benchmark would fill the list during the measurement.
        Some(count) => {
            let mut client = server.client()?;
            client.call(&["DEL", "ranged"])?;
            client.repeat_command(RANGED, "RPUSH ranged VXK", 0)?;
            format!("LRANGE ranged 0 {}", count.parse::<u32>()? - 1)
        }
        None if test == "XADD" => "XADD stream * myfield VXK".to_owned(),
        None => format!("-t {}", test.to_lowercase()),
    };
    let requests = scenario.u32_of("requests");
    let depth = scenario.u32_of("pipeline");
    let options = format!("-p {} -n {requests} -P {depth} {test}", server.addr.port());
    let run = || run_redis_benchmark(trial, &[], &options);
    let ([rate, p50_ms, p99_ms], usage) = server.process.usage_during(run)?;
    let cpu_us = 1e6 * usage.cpu / f64::from(requests);
    row.lower_is_better("server CPU time per request, us", cpu_us);
    row.higher_is_better("throughput, k ops/s", rate / 1e3);
    row.detail("p50 ms", p50_ms);
    row.detail("p99 ms", p99_ms);
    Ok(())
}

/// Runs redis-benchmark (the parameter `program`) with `clients` connections and the arguments `first` and
/// `options`. Returns the requests per second, and the median and the 99th percentile of the latency in
/// milliseconds.
pub(super) fn run_redis_benchmark(
    trial: Trial<'_>,
    first: &[&str],
    options: &str,
) -> Result<[f64; 3]> {
    let program = trial.scenario.text_of("program");
    let clients = trial.scenario.u32_of("clients").to_string();
    let mut command = Command::new(program);
    command.args(["-h", "127.0.0.1", "--csv", "-c", &clients]);
    let output = command.args(first).args(options.split(' ')).output();
    let output = output.with_context(|| format!("running {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    let said = String::from_utf8_lossy(&output.stderr);
    if !output.status.success() || said.contains("rror") || text.contains("rror") {
        let message = said.lines().chain(text.lines()).next();
        let message = message.unwrap_or("no message");
        bail!("{program} ended with {}: {message}", output.status);
    }
    parse_results(&text)
}

/// Reads rate, p50 and p99 from the last line. Its fields are: name, rate, average, minimum, p50,
/// p95, p99, maximum.
fn parse_results(csv: &str) -> Result<[f64; 3]> {
    let line = csv.lines().last();
    let line = line.context("redis-benchmark has printed nothing")?;
    // The name may contain commas, so count the fields from the end.
    let fields: Vec<&str> = line.rsplit(',').take(7).collect();
    let field = |at: usize| {
        let text = fields.get(at).context("the line has too few fields")?;
        let number = text.trim_matches('"').parse::<f64>();
        number.with_context(|| format!("'{text}' in {line}"))
    };
    Ok([field(6)?, field(3)?, field(1)?])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_are_read_from_the_last_line() {
        let csv = "\"test\",\"rps\",\"avg_latency_ms\",\"min_latency_ms\",\"p50_latency_ms\",\
            \"p95_latency_ms\",\"p99_latency_ms\",\"max_latency_ms\"\n\
            \"LRANGE a, b\",\"1000.5\",\"0.1\",\"0.2\",\"0.3\",\"0.4\",\"0.5\",\"0.6\"\n";
        assert_eq!(parse_results(csv).unwrap(), [1000.5, 0.3, 0.5]);
        assert!(parse_results("").is_err());
        assert!(parse_results("\"SET\",\"x\"").is_err());
    }
}
