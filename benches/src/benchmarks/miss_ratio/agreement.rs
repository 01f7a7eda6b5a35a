//! Checks that the simulator predicts the server: both tell a policy the same, and get the same hit ratio from it.
//!
//! The server is its engine with the real allocator and a simulated clock, so each run has the same result.

use std::cell::Cell;

use dovetail_backends::sys::alloc::Account;
use dovetail_base::{Micros, Now};
use dovetail_engine::embed::Embedded;
use dovetail_engine::{EngineOptions, options};
use dovetail_seam::eviction::{Candidates, EvictionPolicy, Pick, PolicyEntry, PolicyMemory, Scope};
use dovetail_seam::host::{AllocatorHost, ConfigHost, ForkHost, LogHost, NetworkHost, ProcessHost};
use dovetail_seam::log_event::LogEvent;

use super::replay::{Policy, Settings};
use crate::load::key_name;
use crate::plugins;
use crate::trace::Trace;

/// The most by which the hit ratios of simulator and server may differ, in percentage points.
const MARGIN: f64 = 2.0;
const REQUESTS: usize = 40_000;
/// The size of the cache, in percent of all objects.
const CACHE_PERCENT: u64 = 10;
/// The TTL of all keys under a `volatile-` policy. No key lives that long.
const TTL_SECS: u32 = 86_400;

/// A host that counts the allocations of the calling thread.
struct CountingHost(Account);

impl AllocatorHost for CountingHost {
    fn counts_memory(&self) -> bool {
        true
    }

    fn used_memory(&mut self) -> u64 {
        self.0.used() as u64
    }
}

impl LogHost for CountingHost {
    fn log(&mut self, _event: LogEvent, _line: &str) {}
}

impl ConfigHost for CountingHost {}
impl ForkHost for CountingHost {}
impl NetworkHost for CountingHost {}
impl ProcessHost for CountingHost {}

/// An engine whose clock advances as that of the simulator does.
struct Server {
    engine: Embedded,
    micros: u64,
}

impl Server {
    /// Starts an engine. The caller has entered an account of its own.
    fn start(policies: &'static [PolicyEntry]) -> Self {
        let options = EngineOptions {
            host: Box::new(CountingHost(Account::current())),
            policies,
            ..options(1)
        };
        let engine = Embedded::new(options, now_at(0)).unwrap();
        Self { engine, micros: 0 }
    }

    fn call(&mut self, words: &[&str]) -> String {
        let argv: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let reply = String::from_utf8(self.engine.call(now_at(self.micros), &argv)).unwrap();
        assert!(!reply.starts_with('-'), "{}: {reply}", words[0]);
        reply
    }

    fn configure(&mut self, directive: &str, value: &str) {
        self.call(&["CONFIG", "SET", directive, value]);
    }
}

fn now_at(micros: u64) -> Now {
    Now {
        monotonic: Micros(1_000_000 + micros),
        unix_us: 1_700_000_000_000_000 + micros,
    }
}

/// The requests of a web shop. Their objects have 128 bytes to 32 KiB, so some fit into a key's record and some do not.
fn trace_with_sizes() -> Trace {
    let trace = Trace::named("web12", REQUESTS).unwrap();
    let size_of = |key: u32| {
        let bits = key.wrapping_mul(0x9e37_79b9) >> 8;
        let smallest = 128 << (bits % 8);
        smallest + bits / 8 % smallest
    };
    let keys = u32::try_from(trace.distinct()).unwrap();
    let sizes: Vec<u32> = (0..keys).map(size_of).collect();
    Trace::of(&trace.read_keys().unwrap(), &sizes)
}

/// The `maxmemory` at which the server holds [`CACHE_PERCENT`] of the objects.
fn maxmemory_for(trace: &Trace) -> u64 {
    let sizes = trace.largest_sizes().unwrap();
    let account = Account::open();
    let _entered = account.enter();

    let mut server = Server::start(&[]);
    let empty = account.used() as u64;
    for (key, &size) in (0..).zip(&sizes) {
        server.call(&["SET", &key_name(key), &"x".repeat(size as usize)]);
    }
    empty + (account.used() as u64 - empty) * CACHE_PERCENT / 100
}

fn hits_of_server(trace: &Trace, maxmemory: u64, policy: &str, scope: Scope) -> u64 {
    let (keys, sizes) = (trace.read_keys().unwrap(), trace.largest_sizes().unwrap());
    let ttl = TTL_SECS.to_string();
    let _entered = Account::open().enter();

    let mut server = Server::start(plugins::backends().eviction_policies());
    server.configure("maxmemory-policy", policy);
    server.configure("maxmemory", &maxmemory.to_string());

    let mut hits = 0;
    for key in keys {
        server.micros += 1_000_000 / u64::from(Settings::DEFAULT.rate);
        let name = key_name(key);
        // Reads the key as GET does, but does not copy the value.
        if server
            .call(&["GETRANGE", &name, "0", "0"])
            .starts_with("$1")
        {
            hits += 1;
            continue;
        }

        let value = "x".repeat(sizes[key as usize] as usize);
        match scope {
            Scope::AllKeys => server.call(&["SET", &name, &value]),
            Scope::Volatile => server.call(&["SET", &name, &value, "EX", &ttl]),
        };
    }
    hits
}

fn hits_of_simulator(trace: &Trace, policy: Policy) -> u64 {
    let capacity = trace.footprint() * CACHE_PERCENT / 100;
    let outcome = policy.replay(trace, capacity, &Settings::DEFAULT, 1);
    outcome.unwrap().hits
}

fn assert_hit_ratios_agree(scope: Scope) {
    let trace = trace_with_sizes();
    let maxmemory = maxmemory_for(&trace);
    let percent = |hits: u64| 100.0 * hits as f64 / REQUESTS as f64;

    let mut report = Vec::new();
    let mut all_agree = true;
    for entry in plugins::backends().eviction_policies() {
        // If all keys have the same TTL, the next to expire is the oldest.
        let simulated = match (entry.name, scope) {
            (_, Scope::AllKeys) if entry.volatile_only => continue,
            ("ttl", _) => Policy::named("fifo").unwrap(),
            _ => Policy::Served(entry, Scope::AllKeys),
        };
        let name = format!("{}{}", scope.prefix(), entry.name);
        let simulated = percent(hits_of_simulator(&trace, simulated));
        let served = percent(hits_of_server(&trace, maxmemory, &name, scope));

        report.push(format!(
            "{name}: {simulated:.2} % simulated, {served:.2} % served"
        ));
        all_agree &= (simulated - served).abs() <= MARGIN;
    }
    assert!(all_agree, "{report:#?}");
}

#[test]
fn each_policy_has_the_hit_ratio_of_its_simulation() {
    assert_hit_ratios_agree(Scope::AllKeys);
}

#[test]
fn each_volatile_policy_has_the_hit_ratio_of_its_simulation() {
    assert_hit_ratios_agree(Scope::Volatile);
}

thread_local! {
    /// The size of the key that [`Scale`] has seen last.
    static WEIGHED: Cell<u32> = const { Cell::new(0) };
}

/// A policy that notes the size of a key, and evicts nothing.
struct Scale;

impl EvictionPolicy for Scale {
    fn pick(&mut self, keys: &mut dyn Candidates, _steps: &mut u32) -> Pick {
        let mut samples = (0..10_000).filter_map(|_| keys.sample());
        WEIGHED.set(samples.next().map_or(0, |candidate| candidate.bytes));
        Pick::Nothing
    }

    fn memory(&self) -> PolicyMemory {
        PolicyMemory::default()
    }
}

static SCALE: [PolicyEntry; 1] = [PolicyEntry::new("scale", |_| Box::new(Scale)).weighs()];

#[test]
fn policy_sees_the_size_of_a_value_of_any_type() {
    let writes = [
        "APPEND k TEXT",
        "RPUSH k TEXT",
        "HSET k NUMBER TEXT",
        "HSETEX k EX 1000 FIELDS 1 NUMBER TEXT",
        "SADD k TEXT",
        "ZADD k NUMBER TEXT",
        "XADD k * field TEXT",
        "ARSET k NUMBER TEXT",
        "JSON.MERGE k $ {\"NUMBER\":\"TEXT\"}",
        "TS.ADD k NUMBER NUMBER",
    ];
    for (write, elements) in writes
        .into_iter()
        .flat_map(|write| [(write, 3), (write, 3000)])
    {
        let _entered = Account::open().enter();
        let mut server = Server::start(&SCALE);
        for number in 1..=elements {
            let line = write.replace("NUMBER", &number.to_string());
            let line = line.replace("TEXT", &format!("{number:x>100}"));
            server.call(&Vec::from_iter(line.split(' ')));
        }
        let usage = server.call(&["MEMORY", "USAGE", "k"]);
        let usage: f64 = usage[1..].trim_end().parse().unwrap();

        WEIGHED.set(0);
        server.configure("maxmemory-policy", "allkeys-scale");
        server.configure("maxmemory", "1");
        let refusal = server.engine.call(now_at(0), &[b"SET", b"other", b"v"]);
        assert!(refusal.starts_with(b"-OOM"));

        // MEMORY USAGE also counts the spare capacity of a string that has grown.
        let least = if write.starts_with("APPEND") {
            0.5
        } else {
            0.85
        };
        let ratio = f64::from(WEIGHED.get()) / usage;
        assert!(
            (least..1.15).contains(&ratio),
            "{elements} of {write}: {ratio}"
        );
    }
}
