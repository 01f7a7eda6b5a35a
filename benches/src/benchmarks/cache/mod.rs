//! Measures eviction policies over sockets: servers are used as a cache, all with the same `maxmemory` and at the
//! same request rate.
//!
//! A new server is started for each measurement. A server that the user has started is emptied instead.

mod load;

use std::net::ToSocketAddrs as _;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_seam::eviction::Scope;
use dovetail_testkit::value::write_request;

use self::load::{Answered, CacheLoad, Values};
use super::common::{CORES, PIPELINE, megabytes, put_errors, values_beside};
use super::eviction::loaded::selection;
use super::eviction::replay::{Policy, Settings};
use super::eviction::sweep::{self, Variant};
use super::eviction::{
    COLUMNS, FORMAT, HEADER, HIT_RATIO, SKEW, TRACE, TRACE_KEYS, TRACE_REQUESTS, TRACES, WARM_UP,
    trace_of, warm_up_of,
};
use crate::load::{Client, key_name};
use crate::measure::Process;
use crate::parameters::{Parameter, Role, Scenario, number, values_of};
use crate::plugins;
use crate::record::row::ALL_MISSED;
use crate::record::{Row, distinct};
use crate::report::print_text;
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, System};
use crate::trace::Trace;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "cache",
    title: "Hit ratios of servers as a look-aside cache",
    text: "A trace is replayed against each server: a GET, and a SET after a miss. All servers get the same request \
        rate and the same maxmemory, which is a share of the working set.",
    params: &[
        Parameter::text(
            "policy",
            "",
            "values of maxmemory-policy, with or without allkeys-; default: all of Dovetail's",
        )
        .with_role(Role::List),
        TRACE,
        Parameter::text(
            "share",
            "10",
            "maxmemory, in percent of what the working set takes in the most compact peer",
        )
        .percent_within(0.0001, 1e4),
        Parameter::integer("maxmemory", "", "the memory limit in bytes")
            .within(1.0, 1e13)
            .instead_of("share"),
        Parameter::integer(
            WITH_TTL,
            "0",
            "the keys that are written with a TTL, in percent",
        )
        .within(0.0, 100.0),
        Parameter::integer(
            "bytes",
            "",
            "one size for all values; default: the sizes of the trace, or 200 if it has none",
        )
        .within(0.0, 5e8)
        .with_role(Role::Data),
        PIPELINE.with_default("16"),
        Parameter::integer(
            "rate",
            "",
            "GETs per second; default: 90 % of the slowest server's throughput",
        ),
        Parameter::integer("gets", "1M", "maximum number of GETs per trace")
            .with_role(Role::Setting),
        Parameter::text(
            "live",
            "",
            "running servers, as [NAME=]HOST:PORT; their keys are deleted",
        )
        .with_role(Role::List),
        Parameter::switch("flush", "allow a running server that has keys"),
        WARM_UP,
        TRACES,
        FORMAT,
        COLUMNS,
        HEADER,
        TRACE_KEYS,
        SKEW,
        TRACE_REQUESTS,
        CORES,
    ],
    has_servers: true,
    rounds: 1,
    measure: round,
};

pub(crate) const WITH_TTL: &str = "with-ttl";
/// The labels of the results that show what a policy does when memory is full.
pub(crate) const REFUSED: &str = "refused writes, %";
pub(crate) const EVICTED_WITH_TTL: &str = "evicted with TTL";
pub(crate) const EVICTED_WITHOUT_TTL: &str = "evicted without TTL";
pub(crate) const KEYS_AT_END: &str = "keys";

/// The size of the values if neither the trace nor the parameter `bytes` gives one.
const DEFAULT_BYTES: u32 = 200;

/// The most requests of the preparatory run that measures how many GETs per second a server can answer.
const TRIAL_REQUESTS: usize = 100_000;

/// The request rate for all servers, as a share of the slowest server's speed.
const RATE_SHARE: f64 = 0.9;

/// The labels of the preparatory measurements: `used_memory` of the empty server, its growth when all keys are
/// written, and GETs per second.
const EMPTY: &str = "empty";
const GROWTH: &str = "growth";
const SPEED: &str = "speed";

/// Measures in three passes: the memory that each trace needs without a limit, the highest rate of
/// each server, and then the hit ratio of each policy, with one `maxmemory` and rate for all.
fn round(round: &mut Round) -> Result<()> {
    let policies = policies(values_of(&round.params, "policy"));
    let variants = sweep::variants_of(round.benchmark, &round.params, &policies)?;
    let traces = load_reads(round)?;
    let live = values_of(&round.params, "live");
    if !live.is_empty() && values_of(&round.params, "server").is_empty() {
        round.systems.clear();
    }
    let running = live.iter().map(|text| running_server(text));
    round.systems.extend(running);
    let contenders = contenders(&round.systems, &variants)?;

    print_text("Step 1 of 3: measuring how much memory the keys take in each server");
    round.measure_each(|trial, row| {
        with_cache(trial, |client, _| {
            fill(trial, client, trace_of(trial, &traces)?, row)
        })
    })?;
    let sizes = std::mem::take(&mut round.results.rows);
    if sizes.is_empty() {
        return Ok(());
    }

    print_text("Step 2 of 3: choosing a request rate that every server can sustain");
    round.measure_each(|trial, row| {
        let trace = trace_of(trial, &traces)?;
        let maxmemory = maxmemory(trial, &sizes)?;
        if trial.scenario.given("rate").is_some() {
            return Ok(());
        }
        // The server's highest rate of GETs is measured under the first policy that it accepts.
        with_cache(trial, |client, _| {
            let mut limited = policies
                .iter()
                .map(|policy| limit(client, maxmemory, policy));
            if limited.any(|result| result.is_ok()) {
                let mut keys = trace.read_keys()?;
                keys.truncate(TRIAL_REQUESTS);
                let answered = cache_load(trial, trace, &keys, f64::INFINITY)?.send_all(client)?;
                row.detail(SPEED, answered.rate);
            }
            Ok(())
        })
    })?;
    let speeds = std::mem::take(&mut round.results.rows);

    let rate_of = |scenario: &Scenario| {
        let rows = speeds.iter().filter(|row| row.scenario == *scenario);
        let slowest = rows.filter_map(|row| row.value_of(SPEED)).reduce(f64::min);
        number(scenario.text_of("rate")).or(slowest.map(|rate| RATE_SHARE * rate))
    };

    round.systems = contenders.iter().map(|one| one.system.clone()).collect();
    announce_replays(round, &traces, rate_of);
    round.measure_each(|trial, row| {
        let contender = contenders
            .iter()
            .find(|one| one.system.name == trial.system.name);
        let Contender {
            server, variant, ..
        } = contender.context("the system is unknown")?;
        let rate = rate_of(trial.scenario).context("no server has any of the policies")?;
        let trace = trace_of(trial, &traces)?;
        let maxmemory = maxmemory(trial, &sizes)?;

        with_cache(trial, |client, process| {
            limit(client, maxmemory, &variant.policy)?;
            measure(trial, client, process, trace, rate, row)
        })?;
        row.detail("maxmemory", maxmemory);

        let is_same = |other: &Row| other.system == *server;
        let growth = values_beside(row, &sizes, GROWTH, is_same).next();
        let empty = values_beside(row, &sizes, EMPTY, is_same).next();
        let share = growth
            .zip(empty)
            .map(|(growth, empty)| (maxmemory - empty) / growth);
        simulate(trial, variant, trace, share, row)?;
        row.detail("B/key", growth.map(|bytes| bytes / trace.distinct() as f64));
        Ok(())
    })?;

    round.derive_detail("points above best peer", |row, all| {
        let is_same_policy_peer =
            |peer: &Row| peer.kind == Kind::Peer && policy_setting(peer) == policy_setting(row);
        Some(
            row.value_of(HIT_RATIO)?
                - values_beside(row, all, HIT_RATIO, is_same_policy_peer).reduce(f64::max)?,
        )
    });
    Ok(())
}

fn policy_setting(row: &Row) -> Option<&String> {
    row.settings
        .iter()
        .find(|setting| setting.starts_with("policy="))
}

/// A server with a policy.
struct Contender {
    system: System,
    /// The name of the server without the policy.
    server: String,
    variant: Variant,
}

/// Pairs each server with each variant of the policies. Only Dovetail has parameters, so a peer runs each policy once.
fn contenders(servers: &[System], variants: &[Variant]) -> Result<Vec<Contender>> {
    let is_swept = variants.iter().any(|variant| variant.values.is_some());
    ensure!(
        !is_swept || servers.iter().any(|server| server.kind != Kind::Peer),
        "the parameters of policies apply only to a Dovetail server that the benchmark starts: add server=dovetail"
    );

    let plain = distinct(
        variants
            .iter()
            .map(|variant| Variant::plain(&variant.policy)),
    );
    let mut all = Vec::new();
    for server in servers {
        let own = if server.kind == Kind::Peer {
            &plain
        } else {
            variants
        };
        for variant in own {
            let mut system = match variant.values {
                Some(_) => {
                    server.with_options(["--maxmemory-policy-parameters", &variant.directive()])
                }
                None => server.clone(),
            };
            system.name = format!("{} {}", server.name, variant.name());
            system.settings.push(format!("policy={}", variant.policy));
            system.settings.extend_from_slice(&variant.settings);
            all.push(Contender {
                system,
                server: server.name.clone(),
                variant: variant.clone(),
            });
        }
    }
    Ok(all)
}

/// Says how long the measurements will take. They run at fixed rates, so that is known in advance.
fn announce_replays(round: &Round, traces: &[Trace], rate_of: impl Fn(&Scenario) -> Option<f64>) {
    let seconds_of = |scenario: &Scenario| {
        let trace = traces
            .iter()
            .find(|trace| trace.name() == scenario.text_of("trace"))?;
        Some(trace.stats.requests as f64 / rate_of(scenario)?)
    };
    let scenarios = round.scenarios();
    let replays = scenarios.len() * round.systems.len();
    let seconds = scenarios.iter().filter_map(seconds_of).sum::<f64>() * round.systems.len() as f64;
    print_text(&format!(
        "Step 3 of 3: measuring hit ratios (replays: {replays}, at least {seconds:.0} s in total)"
    ));
}

/// Loads the reads of the traces. They keep their sizes unless the parameter `bytes` replaces them.
fn load_reads(round: &mut Round) -> Result<Vec<Trace>> {
    let gets = round.scenarios()[0].u32_of("gets");
    let has_one_size = !values_of(&round.params, "bytes").is_empty();

    let selection = selection(round, Some(gets))?;
    let sources = selection.sources()?;
    let names = sources.iter().map(|source| source.name.clone());
    round.set_values("trace", names.collect());

    let mut all = Vec::new();
    for source in &sources {
        let trace = selection.load_one(source)?;
        if trace.stats.operations.is_some() {
            let remark = format!(
                "{}: only its reads are sent; miss-ratio replays all operations",
                trace.name()
            );
            round.results.remarks.push(remark);
        }
        let mut reads = if trace.has_sizes() && !has_one_size {
            trace.reads_with_sizes(gets as usize)?
        } else {
            let mut keys = trace.read_keys()?;
            keys.truncate(gets as usize);
            Trace::of_keys(trace.name(), &keys)?
        };
        reads.stats.read_as.clone_from(&trace.stats.read_as);
        reads.timeline.copy_times_of_reads(&trace.timeline);
        all.push(reads);
    }

    round.results.traces = all.iter().map(|trace| trace.stats.clone()).collect();
    Ok(all)
}

/// Whether `policy` is a whole value of `maxmemory-policy`, and not only the name of an algorithm.
pub(crate) fn is_directive_value(policy: &str) -> bool {
    let prefixes = ["allkeys-", "volatile-", "noeviction"];
    prefixes.iter().any(|prefix| policy.starts_with(prefix))
}

/// Converts the values of the parameter `policy` to values of `maxmemory-policy`.
fn policies(given: &[String]) -> Vec<String> {
    let mut names: Vec<&str> = given.iter().map(String::as_str).collect();
    if names.is_empty() {
        let rows = plugins::backends()
            .eviction_policies()
            .iter()
            .filter(|row| !row.volatile_only);
        names.extend(rows.map(|row| row.name));
    }
    let complete = |name: &str| {
        if is_directive_value(name) {
            name.to_owned()
        } else {
            format!("allkeys-{name}")
        }
    };
    names.into_iter().map(complete).collect()
}

/// Describes a server that the user has started, given as `ADDR` or `NAME=ADDR`.
fn running_server(text: &str) -> System {
    let (name, addr) = text.split_once('=').unwrap_or((text, text));
    let mut system = System::new(name, Kind::Peer, []);
    system.running_at = Some(addr.to_owned());
    system
}

/// Runs `work` with an empty server, and with its process if that is on this machine. The settings of a running server are
/// restored even after an error.
fn with_cache(
    trial: Trial<'_>,
    work: impl FnOnce(&mut Client, Option<Process>) -> Result<()>,
) -> Result<()> {
    let Some(addr) = &trial.system.running_at else {
        let mut server = trial.start_server(&[])?;
        return server.watched(|server| work(&mut server.client()?, Some(server.process)));
    };

    let found = addr.to_socket_addrs().into_iter().flatten().next();
    let addr = found.with_context(|| format!("'{addr}' is not the HOST:PORT of a server"))?;
    let mut client = Client::connect(addr).with_context(|| format!("connecting to {addr}"))?;
    let keys = client.keys_in_all_databases()?;
    ensure!(
        keys == 0 || trial.scenario.text_of("flush") == "yes",
        "it has {keys} keys, which would be deleted; flush=yes allows this"
    );

    // A process ID means something only on this machine.
    let process = match client.info("server")?.integer("process_id") {
        Ok(id) if addr.ip().is_loopback() => Some(Process(u32::try_from(id)?)),
        _ => None,
    };
    let name = &trial.system.name;
    let version = client.product_version();
    trial.testbed.note_version(name, &version, process);

    let mut settings = Vec::new();
    for name in ["maxmemory", "maxmemory-policy"] {
        match client.call(&["CONFIG", "GET", name])?.elements() {
            [_, value] => settings.push((name, value.text())),
            other => bail!("CONFIG GET {name}: {other:?}"),
        }
    }

    client.call(&["FLUSHALL"])?;
    let result = work(&mut client, process);
    let restored = client.call(&["FLUSHALL"]).and_then(|_| {
        let restore = |(name, value): (&str, String)| client.configure(name, &value);
        settings.into_iter().try_for_each(restore)
    });
    result.and(restored)
}

/// Writes all keys of a trace with `maxmemory 0`, and records how much `used_memory` grows.
fn fill(trial: Trial<'_>, client: &mut Client, trace: &Trace, row: &mut Row) -> Result<()> {
    client.configure("maxmemory", "0")?;
    let empty = client.info("memory")?.integer("used_memory")?;
    let keys = u32::try_from(trace.distinct())?;
    let values = values_of_keys(trial, trace)?;
    client.send_each(keys, |key, out| {
        write_request(&["SET", &key_name(key), values.of(key)], out);
    })?;
    let full = client.info("memory")?.integer("used_memory")?;
    row.detail(EMPTY, empty as f64);
    row.detail(GROWTH, full.saturating_sub(empty) as f64);
    Ok(())
}

/// The default `maxmemory` for all servers: the memory of the empty reference server, plus a share of what all keys
/// take in it. The reference is the other server that needs the least memory, or Dovetail if there is none.
fn maxmemory(trial: Trial<'_>, sizes: &[Row]) -> Result<f64> {
    if trial.scenario.given("maxmemory").is_some() {
        return Ok(trial.scenario.number_of("maxmemory"));
    }
    let rows = sizes.iter().filter(|row| row.scenario == *trial.scenario);
    let sizes = rows.filter_map(|row| {
        let is_dovetail = row.kind != Kind::Peer;
        Some((is_dovetail, row.value_of(GROWTH)?, row.value_of(EMPTY)?))
    });
    let best = sizes.reduce(|one, other| if other < one { other } else { one });
    let (_, growth, empty) = best.context("no server could be filled")?;
    Ok((empty + growth * trial.scenario.number_of("share") / 100.0).floor())
}

fn limit(client: &mut Client, maxmemory: f64, policy: &str) -> Result<()> {
    let reply = client.ask(&["CONFIG", "SET", "maxmemory-policy", policy])?;
    if reply.is_error() {
        // Cut off the list of all valid names that some servers append to the error.
        bail!("{}", reply.text().split(" - ").next().unwrap_or_default());
    }
    client.configure("maxmemory", &maxmemory.to_string())
}

fn values_of_keys(trial: Trial<'_>, trace: &Trace) -> Result<Values> {
    if trace.has_sizes() {
        return Ok(Values::new(trace.largest_sizes()?));
    }
    let bytes = match trial.scenario.given("bytes") {
        Some(_) => trial.scenario.u32_of("bytes"),
        None => DEFAULT_BYTES,
    };
    Ok(Values::new(vec![bytes; trace.distinct()]))
}

fn cache_load<'a>(
    trial: Trial<'_>,
    trace: &Trace,
    keys: &'a [u32],
    rate: f64,
) -> Result<CacheLoad<'a>> {
    Ok(CacheLoad {
        keys,
        values: values_of_keys(trial, trace)?,
        ttl_percent: trial.scenario.u32_of(WITH_TTL),
        warm_up: usize::try_from(warm_up_of(trial.scenario, trace)?)?,
        depth: trial.scenario.usize_of("pipeline"),
        rate,
    })
}

/// Adds the hit ratios that the simulator gets with a cache as large as the server's. `share` is the part of all objects
/// that fits into the server's `maxmemory`.
fn simulate(
    trial: Trial<'_>,
    variant: &Variant,
    trace: &Trace,
    share: Option<f64>,
    row: &mut Row,
) -> Result<()> {
    let capacity = if trace.has_sizes() {
        share.map(|share| share * trace.footprint() as f64)
    } else {
        row.value_of(KEYS_AT_END)
    };
    let Some(capacity) = capacity else {
        return Ok(());
    };
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a positive size"
    )]
    let capacity = capacity.max(1.0) as u64;

    let mut columns = vec![
        ("LRU hit %", "exact-lru", None),
        ("Belady hit %", "belady", None),
    ];
    // A peer's policy of the same name is other code, and the simulated keys have no TTLs.
    let own = variant.policy.as_str();
    if trial.system.kind != Kind::Peer && own.starts_with(Scope::AllKeys.prefix()) {
        columns.insert(0, ("simulated hit %", own, variant.values));
    }
    for (label, policy, parameters) in columns {
        let settings = Settings {
            parameters,
            warm_up: warm_up_of(trial.scenario, trace)?,
            ..Settings::DEFAULT
        };
        let outcome = Policy::named(policy)?.replay(trace, capacity, &settings, trial.seed)?;
        row.detail(label, 100.0 * outcome.hits as f64 / outcome.reads as f64);
    }
    Ok(())
}

/// Sends the reads of the trace at `rate`, and adds the hit ratio and the costs to the row.
fn measure(
    trial: Trial<'_>,
    client: &mut Client,
    process: Option<Process>,
    trace: &Trace,
    rate: f64,
    row: &mut Row,
) -> Result<()> {
    let evicted = |client: &mut Client| client.info("stats")?.integer("evicted_keys");
    let usage = || process.map(Process::usage).transpose();

    let evicted_before = evicted(client)?;
    let gets = trace.read_keys()?;
    let before = usage()?;
    let load = cache_load(trial, trace, &gets, rate)?;
    let answered = load.send_all(client)?;
    let counted = (gets.len() - load.warm_up) as f64;
    let requests = gets.len() as f64;
    let both = usage()?.zip(before);

    row.higher_is_better(HIT_RATIO, 100.0 * answered.hits as f64 / counted);
    row.lower_is_better(
        "server CPU time per GET, including SETs on a miss, us",
        both.map(|(after, before)| 1e6 * (after.cpu - before.cpu) / requests),
    );
    put_writes(client, &answered, row)?;
    let evicted = evicted(client)?.saturating_sub(evicted_before);
    row.detail("evicted", evicted as f64);
    row.detail("used MB", client.used_memory()?.map(megabytes));
    row.detail("k ops/s", answered.rate / 1e3);
    put_errors(row, &answered.failed);
    if answered.hits == 0 {
        row.note(ALL_MISSED);
    }
    Ok(())
}

/// Adds how many writes were refused, how many keys were evicted, and how many remain.
fn put_writes(client: &mut Client, answered: &Answered, row: &mut Row) -> Result<()> {
    let info = client.info("keyspace")?;
    let count = |name: &str| {
        let mut counts = info.field("db0").unwrap_or_default().split(',');
        counts
            .find_map(|field| field.strip_prefix(name))
            .map_or(Ok(0), str::parse::<u64>)
    };
    let (keys, expiring) = (count("keys=")?, count("expires=")?);

    let [without_ttl, with_ttl] = answered.stored;
    let sets = without_ttl + with_ttl + answered.refused;
    row.detail(REFUSED, 100.0 * answered.refused as f64 / sets as f64);
    // No key expires or is deleted, so each key that was created and is gone was evicted.
    row.detail(EVICTED_WITH_TTL, with_ttl.saturating_sub(expiring) as f64);
    row.detail(
        EVICTED_WITHOUT_TTL,
        (without_ttl + expiring).saturating_sub(keys) as f64,
    );
    row.detail(KEYS_AT_END, keys as f64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;

    use dovetail_seam::eviction::ParameterValues;

    use super::*;
    use crate::server::Testbed;

    fn error_with(text: &str) -> String {
        let system = &running_server(text);
        let scenario = &Scenario::default();
        let testbed = &Testbed::default();
        let trial = Trial {
            system,
            scenario,
            testbed,
            seed: 1,
            is_first: true,
        };
        with_cache(trial, |_, _| Ok(())).unwrap_err().to_string()
    }

    #[test]
    fn only_dovetail_runs_each_variant_of_a_policy() {
        let variants = ["kin=0.1", "kin=0.2"].map(|setting| Variant {
            settings: vec![setting.to_owned()],
            values: Some(ParameterValues::default()),
            ..Variant::plain("allkeys-2q")
        });
        let servers = [
            System::new("dovetail", Kind::Dovetail(String::new()), []),
            System::new("redis", Kind::Peer, []),
        ];
        let all = contenders(&servers, &variants).unwrap();
        let names = Vec::from_iter(all.iter().map(|one| one.system.name.as_str()));
        assert_eq!(
            names,
            [
                "dovetail allkeys-2q kin=0.1",
                "dovetail allkeys-2q kin=0.2",
                "redis allkeys-2q"
            ]
        );
        let options = r#"["--maxmemory-policy-parameters", "2q.kin=0.2"]"#;
        assert!(format!("{:?}", all[1].system).contains(options));
        assert!(contenders(&servers[1..], &variants).is_err());
    }

    #[test]
    fn running_server_is_given_as_address_with_an_optional_name() {
        assert_eq!(running_server("old=127.0.0.1:7").name, "old");
        assert_eq!(running_server("127.0.0.1:8").name, "127.0.0.1:8");
        for bad in ["x=", "127.0.0.1", "x=127.0.0.1:port"] {
            assert!(error_with(bad).contains("HOST:PORT"), "{bad}");
        }
    }

    #[test]
    fn running_server_with_keys_in_any_database_is_not_flushed() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream
                .write_all(b"$22\r\ndb3:keys=5,expires=0\r\n\r\n:0\r\n")
                .unwrap();
            let mut asked = String::new();
            stream.read_to_string(&mut asked).unwrap();
            asked
        });
        let error = error_with(&addr);
        assert!(
            error.contains("has 5 keys") && error.contains("flush=yes"),
            "{error}"
        );
        assert!(server.join().unwrap().ends_with("DBSIZE\r\n"));
    }
}
