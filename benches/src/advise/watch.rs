//! Observes a running server: Dovetail through MEMORY TRACE, and the peers through MONITOR.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use dovetail_engine::core::{KeyAccess, KeyUse};

use super::cache::{Cache, KeySample, databases, measure};
use super::countdown;
use super::idle::IdleTimes;
use super::monitor::{MONITOR_WARNING, Monitor, Next, backlog_limit, without_unread_bytes};
use super::observation::Observation;
use super::survivors::spared_share;
use crate::load::{Client, Endpoint};
use crate::report::print_text;
use crate::server::Remote;
use crate::trace::monitor::{Decoder, KeyState, Mention, Misses};

/// The pause between two calls of MEMORY TRACE.
const TRACE_PAUSE: Duration = Duration::from_millis(100);
/// Buffers that come and go can add fewer bytes than this to the memory.
const LEAST_GROWTH: u64 = 512 << 10;
/// The time between two readings of the server's totals.
const TOTALS_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the server for `time`, or until a signal arrives.
pub(super) fn run(remote: &Remote, time: Duration) -> Result<(Cache, Observation)> {
    observe(remote, time).map_err(without_unread_bytes)
}

fn observe(remote: &Remote, time: Duration) -> Result<(Cache, Observation)> {
    let endpoint = remote.own_endpoint()?;
    ensure!(
        endpoint.login.database == 0,
        "all databases share the memory, so advise watches all: leave the number out of the URL"
    );
    let address = remote.to_string();
    let mut client = Client::connect(&endpoint)?;
    // If the server cannot be advised, the user should hear that now.
    let cache = Cache::inspect(&mut client, &address)?;
    let inspected_at = Instant::now();
    let sample = KeySample::draw(&mut client, &cache)?;
    let idle_times = IdleTimes::read(&mut client, &cache, &sample)?;

    let seconds = time.as_secs_f64();
    print_text(&format!(
        "Watching {} for {seconds:.0} s. Press Ctrl-C to stop earlier.",
        cache.name
    ));
    let source = if cache.is_dovetail {
        Source::Trace
    } else {
        print_text(&format!(
            "{MONITOR_WARNING} No key name or value is written anywhere."
        ));
        Source::monitor(&endpoint, backlog_limit(cache.maxmemory, cache.used))?
    };

    let observation = Watcher::new(client, source).watch(countdown(time)?);
    let mut observation =
        observation.context("the observation has failed, so there is no advice")?;

    // The cache may have filled meanwhile. The watcher's connections are closed, so their buffers no longer count.
    let mut client = Client::connect(&endpoint)?;
    let mut at_end = Cache::inspect(&mut client, &address)?;
    let added = at_end.used.saturating_sub(cache.used);
    if added >= LEAST_GROWTH {
        at_end.growth = added as f64 / inspected_at.elapsed().as_secs_f64();
    }
    // A cache that was full needs its memory, even if most of its keys have just expired.
    if cache.memory == at_end.maxmemory {
        at_end.memory = cache.memory;
    }
    at_end.ensure_no_refusals_since(&cache)?;

    observation.residents = idle_times.residents(&mut client)?;
    observation.spared_share = spared_share(&mut client, &cache, &sample)?;
    Ok((at_end, observation))
}

enum Source {
    Trace,
    Monitor(Box<Monitor>, Box<Decoder>),
}

impl Source {
    fn monitor(endpoint: &Endpoint, backlog_limit: u64) -> Result<Self> {
        let monitor = Monitor::start(endpoint, backlog_limit)?;
        Ok(Self::Monitor(Box::new(monitor), Box::default()))
    }
}

struct Watcher {
    client: Client,
    source: Source,
    observation: Observation,
    /// The hits and misses that the watcher's own PTTL commands have added to the server's statistics.
    own_hits: u64,
    own_misses: u64,
}

impl Watcher {
    fn new(client: Client, source: Source) -> Self {
        let misses = match source {
            Source::Trace => Misses::Reported,
            Source::Monitor(..) => Misses::Inferred,
        };
        Self {
            client,
            source,
            observation: Observation::new(misses),
            own_hits: 0,
            own_misses: 0,
        }
    }

    /// Collects accesses as long as `goes_on` returns true.
    fn watch(mut self, mut goes_on: impl FnMut() -> bool) -> Result<Observation> {
        self.observation.fit_to(cached_keys(&mut self.client)?);
        let mut totals_due = Instant::now();
        loop {
            let is_last = !goes_on();
            let has_totals = is_last || Instant::now() >= totals_due;
            // The totals are read right before the fetch, so both end at nearly the same request.
            let totals = has_totals.then(|| self.totals()).transpose()?;
            let Next::Pause(pause) = self.fetch()? else {
                break;
            };

            if let Some((reads, misses)) = totals {
                totals_due = Instant::now() + TOTALS_INTERVAL;
                self.observation.add_totals(reads, Some(misses));
                if is_last || !self.observation.fit_to(cached_keys(&mut self.client)?) {
                    break;
                }
            }
            std::thread::sleep(pause);
        }

        if let Source::Monitor(_, decoder) = &self.source {
            self.observation.note_ignored(decoder.ignored);
        }
        Ok(self.observation)
    }

    /// The reads and the misses of the server's other clients.
    fn totals(&mut self) -> Result<(u64, u64)> {
        let stats = self.client.info("stats")?;
        let hits = stats
            .integer("keyspace_hits")?
            .saturating_sub(self.own_hits);
        let misses = stats
            .integer("keyspace_misses")?
            .saturating_sub(self.own_misses);
        let before = self.observation.totals.last();
        ensure!(
            before.is_none_or(|before| before.reads <= hits + misses),
            "the statistics of the server were reset during the observation"
        );
        Ok((hits + misses, misses))
    }

    fn fetch(&mut self) -> Result<Next> {
        let Source::Monitor(monitor, decoder) = &mut self.source else {
            let one_in = self.observation.one_in.to_string();
            let reply = self.client.call(&["MEMORY", "TRACE", &one_in])?;
            for record in reply.bytes().unwrap_or_default().chunks(KeyAccess::BYTES) {
                let access = KeyAccess::decode(record);
                self.observation
                    .add(access.context("the reply of MEMORY TRACE has an unknown format")?);
            }
            return Ok(Next::Pause(TRACE_PAUSE));
        };

        let highest_id = self.observation.highest_id();
        let mut mentions = Vec::new();
        let next = monitor.catch_up(&mut self.client, |_, line, is_own| {
            if !is_own {
                mentions.extend(decoder.mentions(line, highest_id));
            }
            Ok(())
        })?;
        let Next::Pause(pause) = next else {
            let note = "The observation ended early, because the output of MONITOR piled up in the server, where it \
                takes memory from the keys. Run advise closer to the server.";
            self.observation.notes.push(note.to_owned());
            return Ok(Next::Stop);
        };

        let mut measured = BTreeMap::new();
        for (db, keys) in keys_to_measure(decoder, &mentions) {
            let asked = Vec::from_iter(
                keys.values()
                    .map(|&(key, wants_ttl)| (&key.name[..], wants_ttl)),
            );
            let measurements = measure(&mut self.client, db, &asked)?;
            for (&id, key) in keys.keys().zip(measurements) {
                const MISSING: i64 = -2;
                self.own_misses += u64::from(key.ttl_ms == Some(MISSING));
                self.own_hits += u64::from(key.ttl_ms.is_some_and(|ttl| ttl != MISSING));
                measured.insert(id, key);
            }
        }

        let now_ms = mentions.last().map_or(0, |last| last.micros / 1000);
        for mention in &mentions {
            let state = measured.get(&mention.id).map(|key| KeyState {
                bytes: key.bytes,
                expire_time: key
                    .ttl_ms
                    .and_then(|ttl| Some(now_ms + u64::try_from(ttl).ok()?)),
            });
            self.observation.add(decoder.access(mention, state));
        }
        Ok(Next::Pause(pause))
    }
}

/// By database and ID: a mention of a key, and whether its TTL must be asked for.
type KeysToMeasure<'a> = BTreeMap<u32, BTreeMap<u64, (&'a Mention, bool)>>;

/// The keys that are new or have changed. The arguments show each TTL, unless it was set before the observation.
fn keys_to_measure<'a>(decoder: &Decoder, mentions: &'a [Mention]) -> KeysToMeasure<'a> {
    let mut all = KeysToMeasure::new();
    for mention in mentions {
        let is_new = !decoder.knows(mention.id);
        if is_new || mention.kind != KeyUse::Read {
            let keys = all.entry(mention.db).or_default();
            keys.entry(mention.id)
                .or_insert((mention, is_new && !mention.is_whole));
        }
    }
    all
}

fn cached_keys(client: &mut Client) -> Result<u64> {
    let info = client.info("keyspace")?;
    Ok(databases(&info).iter().map(|db| db.keys).sum())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::TcpListener;

    use dovetail_server::TestServer;

    use super::*;
    use crate::advise::idle::Fate;
    use crate::advise::monitor::{BACKLOG_LIMIT_MAX, BACKLOG_LIMIT_MIN};
    use crate::trace::monitor::Fills;

    #[test]
    fn error_of_a_broken_connection_shows_no_key() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut client = Client::connect(listener.local_addr().unwrap()).unwrap();
        let (mut server, _) = listener.accept().unwrap();
        server.write_all(b"+1.000000 [0 lua] GET secret").unwrap();
        drop(server);

        let error = client.answer().unwrap_err();
        assert!(format!("{error:#}").contains("secret"));
        let shown = format!("{:#}", without_unread_bytes(error));
        assert_eq!(shown, "the server closed the connection");
    }

    #[test]
    fn second_monitor_gives_way() {
        let server = TestServer::start().unwrap();
        let endpoint = Endpoint::from(server.address());
        let watcher = || {
            let source = Source::monitor(&endpoint, BACKLOG_LIMIT_MAX).unwrap();
            Watcher::new(Client::connect(&endpoint).unwrap(), source)
        };
        let (mut first, mut second) = (watcher(), watcher());
        first.fetch().unwrap();
        assert!(
            second
                .fetch()
                .is_err_and(|error| error.to_string().contains("another advise"))
        );
        first.fetch().unwrap();
    }

    #[test]
    fn watcher_stops_if_output_waits_in_the_server() {
        let server = TestServer::start().unwrap();
        let endpoint = Endpoint::from(server.address());
        let source = Source::monitor(&endpoint, BACKLOG_LIMIT_MIN).unwrap();
        let mut client = Client::connect(&endpoint).unwrap();
        let most_waiting = |client: &mut Client| {
            let list = client.call(&["CLIENT", "LIST"]).unwrap().text();
            let sizes = list
                .split(' ')
                .filter_map(|field| field.strip_prefix("omem="));
            sizes
                .map(|size| size.parse::<u64>().unwrap())
                .max()
                .unwrap()
        };
        let value = "v".repeat(1 << 20);
        while most_waiting(&mut client) < BACKLOG_LIMIT_MAX / 2 {
            client.call(&["SET", "key", &value]).unwrap();
        }

        let observation = Watcher::new(client, source).watch(|| false).unwrap();
        assert!(observation.accesses.is_empty());
        assert!(observation.notes[0].contains("piled up"));
    }

    #[test]
    fn idle_times_give_the_order_of_the_keys_outside_of_protected_databases() {
        let server = TestServer::start().unwrap();
        let mut client = Client::connect(server.address()).unwrap();
        client
            .configure("maxmemory-policy-db", "1 allkeys-lru")
            .unwrap();
        let mut application = Client::connect(server.address()).unwrap();
        application
            .repeat_command(50, "SET job:__key__ data", 0)
            .unwrap();
        application.call(&["SELECT", "1"]).unwrap();
        application
            .repeat_command(50, "SET old:__key__ page", 0)
            .unwrap();
        server.advance_clock(Duration::from_secs(1000)).unwrap();
        application
            .repeat_command(50, "SET new:__key__ page", 0)
            .unwrap();

        let cache = Cache::inspect(&mut client, "test").unwrap();
        assert_eq!(
            (&cache.policy[..], &cache.protected[..]),
            ("allkeys-lru", &[0][..])
        );
        let sample = KeySample::draw(&mut client, &cache).unwrap();
        let idle_times = IdleTimes::read(&mut client, &cache, &sample).unwrap();
        application
            .repeat_command(50, "GET old:__key__", 0)
            .unwrap();
        application
            .repeat_command(50, "DEL new:__key__", 0)
            .unwrap();

        let residents = idle_times.residents(&mut client).unwrap();
        let mut fates = Vec::from_iter(residents.iter().map(|key| key.fate));
        fates.dedup();
        assert_eq!(fates, [Fate::Gone, Fate::Used]);
    }

    #[test]
    fn server_that_refuses_writes_gets_no_advice() {
        let server = TestServer::start().unwrap();
        let mut client = Client::connect(server.address()).unwrap();
        client.configure("maxmemory", "1").unwrap();
        let before = Cache::inspect(&mut client, "test").unwrap();
        assert!(client.ask(&["SET", "key", "value"]).unwrap().is_error());

        let after = Cache::inspect(&mut client, "test").unwrap();
        let error = after.ensure_no_refusals_since(&before).unwrap_err();
        assert!(error.to_string().contains("refused 1 writes"), "{error}");
        after.ensure_no_refusals_since(&after).unwrap();
    }

    #[test]
    fn monitor_and_trace_observe_the_same_requests() {
        const STEPS: [&str; 9] = [
            "GET old",
            "GET new",
            "SET new some-value EX 60",
            "HGETALL hash",
            "HSET hash field value",
            "EXPIRE hash 30",
            "MGET new absent old",
            "DEL new",
            "GET new",
        ];
        let observe = |source: fn(&Endpoint) -> Result<Source>| {
            let server = TestServer::start().unwrap();
            server.freeze_clock().unwrap();
            let endpoint = Endpoint::from(server.address());
            let mut application = Client::connect(&endpoint).unwrap();
            application
                .call(&["SET", "old", "value", "EX", "90"])
                .unwrap();

            // The first step only starts the observation.
            let mut steps = ["PING"].into_iter().chain(STEPS);
            let watcher = Watcher::new(
                Client::connect(&endpoint).unwrap(),
                source(&endpoint).unwrap(),
            );
            let observation = watcher.watch(|| {
                let step = steps.next().map(|step| Vec::from_iter(step.split(' ')));
                step.is_some_and(|step| application.call(&step).is_ok())
            });
            let observation = observation.unwrap();
            let (first, last) = (observation.totals[0], observation.totals.last().unwrap());
            assert_eq!(last.reads - first.reads, 7);
            assert_eq!(last.misses.unwrap() - first.misses.unwrap(), 4);

            let mut fills = Fills::new(observation.misses);
            for &access in &observation.accesses {
                assert_eq!(fills.push(access).count(), 0);
            }
            Vec::from_iter(
                fills
                    .finish()
                    .map(|one| (one.op, one.bytes, one.ttl_ms, one.has_missed)),
            )
        };

        let traced = observe(|_| Ok(Source::Trace));
        let ttls = Vec::from_iter(traced.iter().map(|request| request.2));
        assert_eq!(ttls, [90_000, 60_000, 30_000, 0, 0, 0, 0, 0]);
        assert_eq!(
            observe(|endpoint| Source::monitor(endpoint, BACKLOG_LIMIT_MAX)),
            traced
        );
    }
}
