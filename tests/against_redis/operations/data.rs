//! The data of the scripts: random writes to a few keys, and the reads that show all of them.
//!
//! Invariant: the result of a write does not depend on when it runs, because each group gets it at another moment.

use anyhow::Result;
use dovetail_tests::dataset::FAR_DEADLINE;
use dovetail_tests::{Client, Value};
use rand::RngExt;
use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;

/// Sets the only key that expires during a script, often while a server is down or cut off. No other write uses this key.
pub(crate) const SET_FLEETING_KEY: &str = "SET fleeting value PX";
/// Its TTL, which lasts for a few steps.
pub(crate) const FLEETING_MS: u64 = 700;

/// Redis answers clients once per KB that it loads, so some values must be larger.
const PAGE_BYTES: usize = 1100;

/// Takes a server many megabytes beyond `maxmemory`, as a stream does whose workers have stopped.
const FILL_MEMORY: &str = "SETRANGE ballast 12000000 x; CONFIG SET maxmemory 1";
const FREE_MEMORY: &str = "CONFIG SET maxmemory 0; DEL ballast";

/// The keys that move to other servers. They have no TTL, which `MIGRATE` would shift.
pub(crate) const MOVED_KEYS: &str = "price:0 price:1 page:0 tags";

/// Between them, these commands return all keys except the fleeting one, with their TTLs.
const READS: &[&str] = &[
    "GET session",
    "PEXPIRETIME session",
    "MGET price:0 price:1 price:2",
    "GET visits",
    "MGET page:0 page:1",
    "LRANGE queue 0 -1",
    "PEXPIRETIME queue",
    "HMGET cart item:0 item:1 item:2",
    "HPEXPIRETIME cart FIELDS 3 item:0 item:1 item:2",
    "SORT_RO tags",
    "ZRANGE scores 0 -1 WITHSCORES",
    "XRANGE events - +",
    "XPENDING events workers",
    "SELECT 1",
    "GET other",
    "SELECT 0",
];

/// `count` changes. A change can take several commands.
pub(crate) fn random_writes(rng: &mut SmallRng, count: usize) -> Vec<String> {
    let changes: Vec<String> = (0..count).map(|_| random_change(rng)).collect();
    let commands = changes.iter().flat_map(|change| change.split("; "));
    commands.map(str::to_owned).collect()
}

/// The first change that a restarted primary gets. It is often a deletion, which changes nothing if the key was lost.
pub(crate) fn random_early_writes(rng: &mut SmallRng) -> Vec<String> {
    if rng.random() {
        vec!["DEL session".to_owned()]
    } else {
        random_writes(rng, 1)
    }
}

fn random_change(rng: &mut SmallRng) -> String {
    let value = rng.random_range(0..1000);
    let index = rng.random_range(0..3);
    match rng.random_range(0..100) {
        0..4 => format!("{}; {}", add_event(value), take_over_events(value)),
        4..6 => format!(
            "{}; {FILL_MEMORY}; {}; {FREE_MEMORY}",
            add_event(value),
            take_over_events(value)
        ),
        6..20 => format!("SET session {value} PXAT {FAR_DEADLINE}"),
        20..26 => "DEL session".to_owned(),
        26..28 => "PERSIST session".to_owned(),
        28..42 => format!("SET price:{index} {value}"),
        42..48 => "INCR visits".to_owned(),
        48..56 => {
            let letters = (0..PAGE_BYTES).map(|_| char::from(rng.sample(Alphanumeric)));
            let page: String = letters.collect();
            format!("SET page:{} {page}", index % 2)
        }
        56..60 => format!("RPUSH queue {value}"),
        60..62 => format!("PEXPIREAT queue {FAR_DEADLINE}"),
        62..65 => "MULTI; LPOP queue; INCR visits; EXEC".to_owned(),
        65..69 => format!("HSET cart item:{index} {value}"),
        69..75 => format!("HSETEX cart PXAT {FAR_DEADLINE} FIELDS 1 item:{index} {value}"),
        75..77 => format!("HPEXPIREAT cart {FAR_DEADLINE} FIELDS 1 item:{index}"),
        77..79 => format!("HPERSIST cart FIELDS 1 item:{index}"),
        79..82 => format!("SADD tags {value}"),
        82..85 => format!("ZINCRBY scores {value} player:{index}"),
        85..88 => format!("XADD events 1-* number {value}"),
        88..92 => format!("SELECT 1; SET other {value}; SELECT 0"),
        92..98 => format!("{SET_FLEETING_KEY} {FLEETING_MS}"),
        _ => "FLUSHALL".to_owned(),
    }
}

/// Adds an event for the workers. In the transaction, it does not matter if their group exists.
fn add_event(number: u32) -> String {
    format!("MULTI; XADD events 1-* number {number}; XGROUP CREATE events workers 0; EXEC")
}

/// A worker with a new name, as after a deployment, claims an old event and reads a new one.
fn take_over_events(worker: u32) -> String {
    format!(
        "XAUTOCLAIM events workers worker:{worker} 0 0 COUNT 1; \
         XREADGROUP GROUP workers worker:{worker} COUNT 1 STREAMS events >"
    )
}

/// All data of a server, as the replies to the commands that read them.
pub(crate) fn read(client: &mut Client) -> Result<Vec<(&'static str, Value)>> {
    let commands: Vec<Vec<&str>> = READS.iter().map(|line| line.split(' ').collect()).collect();
    let replies = client.pipeline(&commands)?;
    Ok(READS.iter().copied().zip(replies).collect())
}

/// Whether `reply` says that a replica has never had the data of its primary.
pub(crate) fn is_awaited(reply: &Value) -> bool {
    reply.is_error()
        && reply
            .text()
            .starts_with("LOADING This replica has not received")
}
