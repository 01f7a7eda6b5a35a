//! Fields and members with expire times: random commands against a plain model, with a replica that follows, and with
//! restarts.

mod cases;
mod commands;
mod model;

use super::expiry::ticking;
use super::replication::{follow_primary, rig_with};
use super::snapshot_loading::{await_snapshot, snapshot_of};
use super::*;
use dovetail_base::DbIndex;
use dovetail_base::rng::Rng;
use dovetail_config::RdbVersionCheck;
use dovetail_dataset::keyspace::{Db, Entry, Expired};
use dovetail_dataset::rdb::{Event, ReadOptions, Reader, VerifyChecksum};
use dovetail_dataset::value::expiring::hidden_len;
use dovetail_dataset::value::restore::Limits;
use dovetail_test_depth::by_depth;
use model::Model;
use std::collections::BTreeMap;

const KEYS: [&str; 6] = ["h0", "h1", "h2", "s0", "s1", "s2"];
/// Low limits, so that small collections already get their large encoding.
const TIGHT: &[(&[u8], &[u8])] = &[
    (b"hash-max-listpack-entries", b"4"),
    (b"set-max-listpack-entries", b"4"),
    (b"set-max-intset-entries", b"3"),
];

/// A primary whose changes a replica executes.
pub(super) struct Pair {
    pub(super) primary: (Rig, usize),
    pub(super) replica: (Rig, usize),
    /// The connection of the replica to its primary.
    link: usize,
}

impl Pair {
    pub(super) fn new(options: &[(&[u8], &[u8])]) -> Self {
        let (mut replica, client) = rig_with(options);
        let link = follow_primary(&mut replica, client);
        let primary = rig_with(options);
        Self::of(primary, (replica, client), link)
    }

    fn of(mut primary: (Rig, usize), replica: (Rig, usize), link: usize) -> Self {
        primary.0.engine.set_recording(true);
        Self {
            primary,
            replica,
            link,
        }
    }

    pub(super) fn run(&mut self, line: &str) -> String {
        let (rig, client) = &mut self.primary;
        rig.run(*client, &[line])
    }

    /// The replica executes what the primary has propagated, and its clock shows the same time.
    pub(super) fn replicate(&mut self) {
        let feed = self.primary.0.engine.propagation();
        let stream = feed.complete_units().to_vec();
        feed.clear();
        let (rig, _) = &mut self.replica;
        rig.millis = self.primary.0.millis;
        rig.send(self.link, &stream);
        rig.end_iteration();
    }

    /// Starts both again with the snapshot of the primary.
    pub(super) fn restart(&mut self, options: &[(&[u8], &[u8])]) {
        let bytes = snapshot_of(&mut self.primary.0);
        let millis = self.primary.0.millis;
        let (mut replica, client) = rig_with(options);
        replica.millis = millis;
        let link = await_snapshot(&mut replica, client, bytes.len());
        replica.send(link, &bytes);
        replica.end_iteration();
        replica.end_iteration();
        let mut primary = rig_with(options);
        primary.0.millis = millis;
        primary.0.end_iteration();
        load(&mut primary.0, &bytes);
        *self = Self::of(primary, (replica, client), link);
    }
}

/// Loads a snapshot as a primary does when it starts.
fn load(rig: &mut Rig, bytes: &[u8]) {
    let encodings = &rig.engine.server.config.encodings;
    let keyspace = &mut rig.engine.server.keyspace;
    let options = ReadOptions {
        limits: Limits::of(encodings, keyspace.hasher()),
        adopts_seed: false,
        verify: VerifyChecksum::Yes,
        versions: RdbVersionCheck::Strict,
        batch: 3,
    };
    let mut reader = Reader::new(bytes, options);
    loop {
        match reader.next().unwrap() {
            Event::Keys(batch) => {
                keyspace.load(DbIndex(0), batch, Expired::Dropped).unwrap();
            }
            Event::End(_) => return,
            _ => {}
        }
    }
}

/// All elements of a key with their values and expire times, as its clients see them.
fn contents(rig: &mut Rig, client: usize, key: &str) -> BTreeMap<String, (String, Option<u64>)> {
    let words = |reply: &str| -> Vec<String> {
        let lines = reply.split("\r\n").skip(1);
        let lines = lines.filter(|line| !line.is_empty() && !line.starts_with('$'));
        lines.map(str::to_owned).collect()
    };
    let is_hash = key.starts_with('h');
    let (all, times) = if is_hash {
        ("HGETALL", "HPEXPIRETIME")
    } else {
        ("SMEMBERS", "SPEXPIRETIME")
    };
    let all = words(&rig.run(client, &[&format!("{all} {key}")]));
    let mut all = all.into_iter();
    let mut contents = BTreeMap::new();
    while let Some(name) = all.next() {
        let value = if is_hash {
            all.next().unwrap()
        } else {
            String::new()
        };
        let keyword = if is_hash { "FIELDS" } else { "MEMBERS" };
        let line = format!("{times} {key} {keyword} 1 {name}");
        let time = words(&rig.run(client, &[&line])).remove(0);
        let time: i64 = time.strip_prefix(':').unwrap().parse().unwrap();
        contents.insert(name, (value, u64::try_from(time).ok()));
    }
    contents
}

fn check_contents(pair: &mut Pair, model: &Model, shown: &str) {
    for key in KEYS {
        let wanted = model.elements(key);
        let (rig, client) = &mut pair.primary;
        assert_eq!(contents(rig, *client, key), wanted, "{key} after {shown}");
        let (rig, client) = &mut pair.replica;
        let copy = contents(rig, *client, key);
        assert_eq!(copy, wanted, "{key} of the replica after {shown}");
    }
}

/// Keys and elements that are stored, but that no client sees.
fn hidden(rig: &Rig) -> usize {
    let of_db = |db: &Db| {
        let mut hidden = 0;
        let mut look = |entry: Entry<'_>| {
            hidden += hidden_len(entry);
            Ok::<(), ()>(())
        };
        db.store().each_in_memory_order(&mut look).unwrap();
        hidden
    };
    rig.engine.server.keyspace.iter().map(of_db).sum()
}

fn run_random_commands(seed: u64) {
    let options = if seed.is_multiple_of(2) { TIGHT } else { &[] };
    let mut rng = Rng::new(seed);
    let mut pair = Pair::new(options);
    let mut model = Model::default();
    let mut log = Vec::new();
    for step in 0..400_u32 {
        // Without active expiry, expired elements stay hidden for a long time.
        pair.primary.0.engine.server.keyspace.active_expire = rng.below(3) == 0;
        if rng.below(4) == 0 {
            pair.primary.0.millis += rng.below(30);
        }
        model.set_now(pair.primary.0.now().unix_ms());
        let expected = commands::command(&mut rng, &mut model);
        let reply = pair.run(&expected.line);
        log.push(format!("{} {}", model.now, expected.line));
        let last = || log[log.len().saturating_sub(60)..].join("\n");
        assert_eq!(
            reply,
            expected.reply,
            "seed {seed}, step {step}:\n{}",
            last()
        );
        if rng.below(10) == 0 {
            pair.replicate();
            check_contents(&mut pair, &model, &last());
        }
        if rng.below(100) == 0 {
            pair.replicate();
            pair.restart(options);
            log.push("restart".to_owned());
        }
    }
    // In the end nothing that has expired is left on either server.
    pair.primary.0.engine.server.keyspace.active_expire = true;
    pair.primary.0.millis += 2_000_000;
    while {
        pair.primary.0.end_iteration();
        pair.primary.0.must_continue()
    } {}
    pair.replicate();
    model.set_now(pair.primary.0.now().unix_ms());
    check_contents(&mut pair, &model, "the end");
    assert_eq!(hidden(&pair.primary.0), 0, "seed {seed}");
    assert_eq!(
        hidden(&pair.replica.0),
        0,
        "seed {seed}:\n{}",
        log.join("\n")
    );
}

#[test]
fn hashes_and_sets_with_ttls_behave_like_the_model_on_primaries_and_replicas() {
    for seed in 0..by_depth(1, 24) {
        run_random_commands(seed);
    }
}

#[test]
fn many_fields_that_expire_together_are_removed_in_slices() {
    let mut parts = parts_with(&[]);
    parts.clock_ns = ticking;
    let mut rig = Rig::with(parts);
    let conn = rig.connect();
    rig.run(conn, &["HSET h stays 1"]);
    for n in 0..40 {
        let fields: String = (0..50).map(|m| format!(" f{n}-{m} v")).collect();
        let line = format!("HSETEX h PXAT 2000000 FIELDS 50{fields}");
        assert_eq!(rig.run(conn, &[&line]), ":1\r\n");
    }
    rig.millis = 2_000_001;
    // Commands hide expired elements, but the server removes them later, in small steps.
    assert_eq!(
        rig.run(conn, &["HLEN h", "HGETALL h"]),
        ":1\r\n*2\r\n$5\r\nstays\r\n$1\r\n1\r\n"
    );
    let left = hidden(&rig);
    assert!((1_000..2_000).contains(&left), "{left} are left");
    // A write does not wait for all of them.
    assert_eq!(rig.run(conn, &["HINCRBY h f9-9 5"]), ":5\r\n");
    assert!(hidden(&rig) > 1_000);
    let mut iterations = 0;
    while rig.must_continue() {
        rig.end_iteration();
        iterations += 1;
    }
    assert!(iterations > 20, "{iterations} turns");
    assert_eq!(hidden(&rig), 0);
    assert_eq!(rig.run(conn, &["HLEN h"]), ":2\r\n");
    let info = rig.run(conn, &["INFO stats"]);
    assert!(info.contains("expired_subkeys:2000\r\n"), "{info}");
}
