//! HOTKEYS: sessions must count the same bytes for the same keys as Redis does, and refuse the same requests.

use std::cmp::Reverse;

use anyhow::{Result, ensure};
use dovetail_tests::generate::words;
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::value::Value;
use dovetail_tests::{Setup, one_poller};

/// Requests with the same reply from both servers.
const REQUESTS: &str = "\
    HOTKEYS GET
    HOTKEYS STOP
    HOTKEYS RESET
    HOTKEYS START
    HOTKEYS START METRICS
    HOTKEYS START METRICS 1
    HOTKEYS START METRICS 2 CPU
    HOTKEYS START METRICS 1 FOO
    HOTKEYS START METRICS 0
    HOTKEYS START METRICS 3 CPU NET CPU
    HOTKEYS START METRICS 2 CPU CPU
    HOTKEYS START METRICS 2 NET NET
    HOTKEYS START METRICS x CPU
    HOTKEYS START METRICS 1 CPU NET
    HOTKEYS START METRICS 1 CPU COUNT
    HOTKEYS START METRICS 1 CPU COUNT 0
    HOTKEYS START METRICS 1 CPU COUNT 65
    HOTKEYS START METRICS 1 CPU DURATION 0
    HOTKEYS START METRICS 1 CPU DURATION 1000001
    HOTKEYS START METRICS 1 CPU SAMPLE 0
    HOTKEYS START METRICS 1 CPU SLOTS 1 5
    HOTKEYS START METRICS 1 CPU SLOTS
    HOTKEYS START COUNT 10 METRICS 1 CPU
    HOTKEYS FOO
    HOTKEYS
    HOTKEYS GET x
    HOTKEYS START METRICS 2 NET CPU COUNT 5 DURATION 100000
    HOTKEYS START METRICS 0
    HOTKEYS RESET
    SET a 1
    GET a
    PING
    HOTKEYS GET
    HOTKEYS STOP
    SET a 1
    HOTKEYS GET
    HOTKEYS STOP
    HOTKEYS START METRICS 1 NET
    SET a 1
    GET a
    MGET a b c
    LPUSH a 1
    GET nokey
    RENAME a a2
    SORT l BY w_* GET x_*
    SELECT 1
    SET a 12345678
    SELECT 0
    EVAL return(redis.call('SET',KEYS[1],'1')) 1 scripted
    FLUSHALL
    HOTKEYS GET
    HOTKEYS STOP
    HOTKEYS GET
    HOTKEYS START METRICS 1 NET COUNT 1
    SET long_key 1
    SET k 1
    HOTKEYS GET
    HOTKEYS STOP
    HOTKEYS RESET
    HOTKEYS GET";

/// The fields of a session that depend on how fast the server is.
const TIMES: &[&str] = &[
    "all-commands-all-slots-us",
    "collection-start-time-unix-ms",
    "collection-duration-ms",
    "total-cpu-time-user-ms",
    "total-cpu-time-sys-ms",
];

/// The reply with 0 instead of each time, and with keys of equal weight in a fixed order.
fn without_times(reply: Value) -> Value {
    let hide = |(name, value): (Value, Value)| {
        let value = match (&*name.text(), value) {
            (field, _) if TIMES.contains(&field) => Value::Integer(0),
            ("by-cpu-time-us", Value::Array(keys)) => {
                Value::Array(keys.into_iter().step_by(2).collect())
            }
            ("by-net-bytes", Value::Array(keys)) => {
                let mut keys: Vec<_> = keys.chunks(2).map(<[Value]>::to_vec).collect();
                keys.sort_by_key(|key| (Reverse(key[1].integer()), key[0].text()));
                Value::Array(keys.concat())
            }
            (_, value) => value,
        };
        (name, value)
    };
    match reply {
        Value::Map(fields) => Value::Map(fields.into_iter().map(hide).collect()),
        Value::Array(items) if items.iter().any(|it| *it == Value::bulk("tracking-active")) => {
            let mut fields = Vec::new();
            for field in items.chunks(2) {
                if let [name, value] = field {
                    let (name, value) = hide((name.clone(), value.clone()));
                    fields.extend([name, value]);
                }
            }
            Value::Array(fields)
        }
        Value::Array(items) => Value::Array(items.into_iter().map(without_times).collect()),
        other => other,
    }
}

one_poller!(sessions_count_the_same_bytes_as_the_oracle);

fn sessions_count_the_same_bytes_as_the_oracle(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    for protocol in ["HELLO 2", "HELLO 3"] {
        pair.both(&words(protocol))?;
        for request in REQUESTS.lines().map(str::trim) {
            let (ours, theirs) = pair.both(&words(request))?;
            let ours = without_times(ours);
            let theirs = without_times(theirs);
            ensure!(ours == theirs, "{request}\n got {ours}\nwant {theirs}");
        }
    }
    Ok(())
}
