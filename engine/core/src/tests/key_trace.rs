//! MEMORY TRACE.

use super::*;
use crate::{KeyAccess, KeyUse};

/// The accesses since the last call.
fn fetch(rig: &mut Rig, conn: usize, one_in: u32) -> Vec<KeyAccess> {
    rig.send(conn, format!("MEMORY TRACE {one_in}\r\n").as_bytes());
    rig.end_iteration();
    let reply = std::mem::take(&mut rig.peers[conn].received);
    assert_eq!(reply[0], b'$', "{}", reply.escape_ascii());
    let start = reply.iter().position(|&byte| byte == b'\n').unwrap() + 1;
    let records = reply[start..reply.len() - 2].chunks(KeyAccess::BYTES);
    records
        .map(|record| KeyAccess::decode(record).unwrap())
        .collect()
}

#[test]
fn trace_has_each_use_with_the_state_after_it() {
    let mut rig = Rig::new();
    let (tracer, app) = (rig.connect(), rig.connect());
    assert_eq!(fetch(&mut rig, tracer, 1), []);

    let usage = rig.run(app, &["GET k", "SET k value EX 10", "MEMORY USAGE k"]);
    let bytes: u32 = usage.rsplit(':').next().unwrap().trim().parse().unwrap();
    rig.advance_ms(4000);
    rig.run(app, &["GETEX k PX 500", "PING", "DEL k"]);

    let accesses = fetch(&mut rig, tracer, 1);
    let states = accesses.iter().map(|one| (one.kind, one.bytes, one.ttl_ms));
    let expected = [
        (KeyUse::Read, 0, 0),
        (KeyUse::Write, bytes, 10_000),
        (KeyUse::Read, bytes, 500),
        (KeyUse::Change, bytes, 500),
        (KeyUse::Remove, 0, 0),
    ];
    assert_eq!(Vec::from_iter(states), expected);
    assert!(accesses.iter().all(|one| one.id == accesses[0].id));
    assert_eq!(accesses[2].micros - accesses[1].micros, 4_000_000);
    assert_eq!(fetch(&mut rig, tracer, 1), []);
}

#[test]
fn sample_has_the_same_keys_whichever_way_they_are_read() {
    let mut rig = Rig::new();
    let (tracer, app) = (rig.connect(), rig.connect());
    fetch(&mut rig, tracer, 8);
    let keys: Vec<String> = (0..400).map(|number| format!("k{number}")).collect();
    let gets: Vec<String> = keys.iter().map(|key| format!("GET {key}")).collect();
    let gets: Vec<&str> = gets.iter().map(String::as_str).collect();
    let mut ids_of = |lines: &[&str]| {
        rig.run(app, lines);
        Vec::from_iter(fetch(&mut rig, tracer, 8).iter().map(|one| one.id))
    };

    let sampled = ids_of(&gets);
    assert!((25..=80).contains(&sampled.len()), "{}", sampled.len());
    assert_eq!(ids_of(&[&format!("MGET {}", keys.join(" "))]), sampled);
    assert_eq!(
        ids_of(&[&["MULTI"], &gets[..], &["EXEC"]].concat()),
        sampled
    );
    let script = "EVAL_RO \"for i = 0, 399 do redis.call('GET', 'k' .. i) end\" 2 k0 k1";
    assert_eq!(ids_of(&[script]), sampled);

    let in_other_db = ids_of(&[&["SELECT 1"], &gets[..]].concat());
    assert!(in_other_db.iter().all(|id| !sampled.contains(id)));
}

#[test]
fn one_client_traces_at_a_time_until_it_leaves() {
    let mut rig = Rig::new();
    let (first, second) = (rig.connect(), rig.connect());
    assert!(rig.run(first, &["MEMORY TRACE 0"]).starts_with("-ERR"));
    fetch(&mut rig, first, 1);
    let refusal = rig.run(second, &["MEMORY TRACE 1"]);
    assert!(refusal.contains("already tracing"), "{refusal}");

    rig.run(first, &["RESET"]);
    fetch(&mut rig, second, 1);
    rig.run(first, &["GET k"]);
    assert!(rig.engine.server.stats.key_trace_memory() > 0);
    rig.finish(second);
    assert_eq!(rig.engine.server.stats.key_trace_memory(), 0);
    assert_eq!(fetch(&mut rig, first, 1), []);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn trace_that_is_not_fetched_ends_with_an_error_and_frees_its_memory() {
    let mut rig = Rig::new();
    let (tracer, app) = (rig.connect(), rig.connect());
    fetch(&mut rig, tracer, 1);
    let exists = format!("EXISTS{}", " k".repeat(10_000));
    for _ in 0..70 {
        rig.run(app, &[&exists]);
    }
    assert_eq!(rig.engine.server.stats.key_trace_memory(), 0);
    let refusal = rig.run(tracer, &["MEMORY TRACE 1"]);
    assert!(refusal.contains("its buffer was full"), "{refusal}");
    assert_eq!(fetch(&mut rig, tracer, 1), []);
}
