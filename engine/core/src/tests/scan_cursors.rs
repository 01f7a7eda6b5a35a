//! A scan that continues on a server with another hash seed.

use super::Rig;
use crate::EngineOptions;
use dovetail_commands::FAMILIES;
use std::collections::BTreeSet;

const NAMES: usize = 600;
const SCANS: [&str; 4] = ["SCAN", "HSCAN hash", "SSCAN set", "ZSCAN zset"];

/// A server whose keys and collections have the same names, in an order that depends on `seed`.
fn server(seed: u64) -> (Rig, usize) {
    let mut rig = Rig::with(EngineOptions::bare(FAMILIES, seed));
    let client = rig.connect();
    let each = |words: &dyn Fn(usize) -> String| (0..NAMES).map(words).collect::<String>();
    let requests = [
        format!("MSET{}", each(&|n| format!(" name{n} 1"))),
        format!("HSET hash{}", each(&|n| format!(" name{n} 1"))),
        format!("SADD set{}", each(&|n| format!(" name{n}"))),
        format!("ZADD zset{}", each(&|n| format!(" 1 name{n}"))),
    ];
    for request in requests {
        rig.run(client, &[&request]);
    }
    (rig, client)
}

/// Adds the names of one page to `found`. Returns the next cursor, or the error.
fn page(
    (rig, client): &mut (Rig, usize),
    scan: &str,
    cursor: i32,
    found: &mut BTreeSet<String>,
) -> Result<i32, String> {
    let reply = rig.run(*client, &[&format!("{scan} {cursor} COUNT 50")]);
    if reply.starts_with('-') {
        return Err(reply);
    }
    let names = reply.lines().filter(|line| line.starts_with("name"));
    found.extend(names.map(str::to_owned));

    Ok(reply.lines().nth(2).unwrap().parse().unwrap())
}

#[test]
fn a_scan_that_continues_on_another_server_misses_nothing() {
    let (mut old, mut new) = (server(1), server(2));
    for scan in SCANS {
        let mut found = BTreeSet::new();
        let mut cursor = 0;
        while found.len() < NAMES / 2 {
            cursor = page(&mut old, scan, cursor, &mut found).unwrap();
        }
        while cursor != 0 {
            cursor = page(&mut new, scan, cursor, &mut found).unwrap();
        }
        assert_eq!(found.len(), NAMES, "{scan}");
    }
}

#[test]
fn a_scan_that_alternates_between_servers_gets_an_error() {
    let mut servers = [server(1), server(2)];
    for scan in SCANS {
        let mut found = BTreeSet::new();
        let outcome = (0..4).try_fold(0, |cursor, turn| {
            page(&mut servers[turn % 2], scan, cursor, &mut found)
        });
        let error = outcome.unwrap_err();
        assert!(
            error.starts_with("-ERR invalid cursor: it comes from another server."),
            "{scan}: {error}"
        );
    }
}

/// Benchmarks send such cursors, and so does a client that has begun its scan on Redis.
#[test]
fn a_small_number_is_never_refused() {
    let mut server = server(1);
    for cursor in (0..30).flat_map(|bits| [1 << bits, (2 << bits) - 1]) {
        page(&mut server, "SCAN", cursor, &mut BTreeSet::new()).unwrap();
    }
}
