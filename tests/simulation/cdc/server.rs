//! One engine without sockets that publishes to a topic in memory.

use super::consumer::ensure_mirrored;
use dovetail_backends::cold::InMemory;
use dovetail_backends::compression::COMPRESSORS;
use dovetail_backends::eviction::POLICIES;
use dovetail_base::{Micros, Now};
use dovetail_engine::embed::Embedded;
use dovetail_engine::{EngineOptions, options};
use dovetail_seam::cold::ColdStore;
use dovetail_tests::Info;
use dovetail_tests::Value;
use dovetail_tests::mirror::Mirror;
use dovetail_tests::sim::SimTopic;
use dovetail_tests::sim::cluster::read_config;

/// The wall clock at the start, in unix milliseconds.
pub(super) const START_MS: u64 = 1_700_000_000_000;
/// A wait that takes more iterations counts as hanging.
const ITERATIONS_MAX: u32 = 5_000;

pub(super) struct Server {
    engine: Embedded,
    pub(super) topic: SimTopic,
    elapsed: Micros,
}

impl Server {
    /// Starts an engine with these lines in its configuration, and a new topic.
    pub(super) fn new(seed: u64, lines: &[&str]) -> Self {
        Self::with_topic(seed, lines, &SimTopic::install(seed))
    }

    pub(super) fn with_topic(seed: u64, lines: &[&str], topic: &SimTopic) -> Self {
        let config = read_config(lines.join("\n").as_bytes());
        let is_tiered = lines.contains(&"tiered-store memory");
        let options = EngineOptions {
            config,
            change_sink: Some(topic.sink()),
            cold: is_tiered.then(|| Box::new(InMemory::default()) as Box<dyn ColdStore>),
            compressors: COMPRESSORS,
            policies: POLICIES,
            ..options(seed)
        };
        Self {
            engine: Embedded::new(options, now_after(Micros(0))).expect("a valid configuration"),
            topic: topic.clone(),
            elapsed: Micros(0),
        }
    }

    /// Runs a command, and ends the iteration.
    pub(super) fn call(&mut self, args: &[impl AsRef<[u8]>]) -> Value {
        let args: Vec<&[u8]> = args.iter().map(AsRef::as_ref).collect();
        let reply = self.engine.call(now_after(self.elapsed), &args);
        let mut replies = Value::decode_all(&reply).expect("valid replies");
        replies.pop().unwrap_or(Value::Null)
    }

    /// Runs a command whose arguments are separated by spaces. It must succeed.
    pub(super) fn say(&mut self, line: &str) -> Value {
        let reply = self.call(&line.split(' ').collect::<Vec<_>>());
        assert!(!reply.is_error(), "{line:.80}: {reply:?}");
        reply
    }

    pub(super) fn info(&mut self, name: &str) -> String {
        let info = Info::new(self.say("INFO cdc conditions").text());
        info.parse(name).expect("the field exists")
    }

    /// Lets time pass, and runs one iteration.
    pub(super) fn wait(&mut self, millis: u64) {
        self.elapsed = self.elapsed.plus(Micros::from_millis(millis));
        self.engine.raw(now_after(self.elapsed), &mut []);
    }

    /// Lets time pass until the server says that the topic has everything.
    pub(super) fn catch_up(&mut self) {
        for _ in 0..ITERATIONS_MAX {
            self.wait(25);
            // Keys and elements that have just expired are removed within a few iterations.
            if (0..4).all(|_| self.info("cdc_caught_up") == "1") {
                return;
            }
        }
        panic!(
            "the topic does not catch up: {}",
            self.say("INFO cdc").text()
        );
    }

    /// Catches up, and compares the topic with the dataset.
    pub(super) fn verify(&mut self) -> Result<(), String> {
        // With the clock stopped, whatever has expired can be removed and published.
        self.catch_up();
        let mut dataset = Mirror::default();
        loop {
            let records = self.info("cdc_records");
            dataset.0.clear();
            let read = dataset.read_server(&mut |db, args| {
                self.say(&format!("SELECT {db}"));
                Ok(self.call(args))
            });
            read.map_err(|error| error.to_string())?;
            self.say("SELECT 0");
            if self.info("cdc_caught_up") == "1" && self.info("cdc_records") == records {
                return ensure_mirrored(&self.topic, &dataset);
            }
            self.catch_up();
        }
    }
}

fn now_after(elapsed: Micros) -> Now {
    Now {
        monotonic: elapsed.plus(Micros::from_secs(1)),
        unix_us: START_MS * 1000 + elapsed.0,
    }
}
