//! What the replay must know about a recorded command, and how it frees the command from the clock.

use std::time::Duration;

use dovetail_base::number::parse_i64;
use dovetail_engine::command::options::is;

use crate::trace::monitor::Line;

/// The commands that are not replayed. MONITOR itself hides most administrative commands.
#[rustfmt::skip]
pub(super) const SKIPPED: &[&str] = &[
    // They wait for replicas or for an AOF, which the measured server may not have.
    "WAIT", "WAITAOF",
    // The recording already shows their result: an aborted transaction is empty.
    "UNWATCH", "WATCH",
    // After them, a connection no longer gets exactly one reply for each command.
    "CLIENT", "MONITOR", "PSYNC", "QUIT", "REPLCONF", "SYNC",
    // The recording has no passwords.
    "AUTH", "RESET",
    // They administer the server, or reach other servers.
    "ACL", "ASKING", "CLUSTER", "CONFIG", "DEBUG", "FAILOVER", "MIGRATE", "MODULE", "READONLY", "READWRITE", "REPLICAOF",
    "SHUTDOWN", "SLAVEOF",
];

pub(super) fn name_of(line: &Line) -> String {
    String::from_utf8_lossy(&line.args[0]).to_ascii_uppercase()
}

pub(crate) fn is_message(line: &Line) -> bool {
    is(&line.args[0], "publish") || is(&line.args[0], "spublish")
}

/// Whether the command begins or ends a subscription.
pub(crate) fn is_subscription(line: &Line) -> bool {
    let names = [
        "subscribe",
        "psubscribe",
        "ssubscribe",
        "unsubscribe",
        "punsubscribe",
        "sunsubscribe",
    ];
    names.iter().any(|name| is(&line.args[0], name))
}

/// Makes a blocking command wait forever, and returns the timeout that it had. `None` for other commands.
pub(super) fn take_timeout(line: &mut Line) -> Option<Duration> {
    let after_block = |from: usize| {
        let options = line.args.iter().skip(from);
        let mut options = options.take_while(|arg| !is(arg, "streams"));
        Some(from + options.position(|arg| is(arg, "block"))? + 1)
    };
    let (index, unit_seconds) = match name_of(line).as_str() {
        "BLMOVE" | "BLPOP" | "BRPOP" | "BRPOPLPUSH" | "BZPOPMAX" | "BZPOPMIN" => {
            (line.args.len() - 1, 1.0)
        }
        "BLMPOP" | "BZMPOP" => (1, 1.0),
        "XREAD" => (after_block(1)?, 0.001),
        "XREADGROUP" => (after_block(4)?, 0.001),
        _ => return None,
    };

    let arg = line.args.get_mut(index)?;
    let amount: f64 = std::str::from_utf8(arg).ok()?.parse().ok()?;
    let timeout = Duration::try_from_secs_f64(amount * unit_seconds).ok()?;
    *arg = b"0".to_vec();
    Some(if timeout.is_zero() {
        Duration::MAX
    } else {
        timeout
    })
}

/// Changes the arguments that would mean something else on another day or server.
pub(super) fn make_portable(line: &mut Line) {
    match name_of(line).as_str() {
        // Keep the protocol version, and drop the credentials.
        "HELLO" => line.args.truncate(2),
        "XADD" => pin_stream_id(line),
        "EXPIREAT" => make_relative(line, (0, "PEXPIRE"), 2, 1000),
        "PEXPIREAT" => make_relative(line, (0, "PEXPIRE"), 2, 1),
        "HEXPIREAT" => make_relative(line, (0, "HPEXPIRE"), 2, 1000),
        "HPEXPIREAT" => make_relative(line, (0, "HPEXPIRE"), 2, 1),
        "GETEX" | "HGETEX" | "HSETEX" => make_option_relative(line, 2),
        "SET" => make_option_relative(line, 3),
        _ => {}
    }
}

/// Later commands, such as XACK, name the entry by the ID that the original server has made from its time.
fn pin_stream_id(line: &mut Line) {
    let is_id = |index: &usize| {
        let arg = &line.args[*index];
        let is_threshold = ["minid", "~", "="]
            .iter()
            .any(|word| is(&line.args[index - 1], word));
        arg == b"*" || (arg.contains(&b'-') && !is_threshold)
    };
    if let Some(index) = (2..line.args.len()).find(is_id)
        && line.args[index] == b"*"
        // An idempotent XADD accepts no other ID.
        && !line.args[..index].iter().any(|arg| is(arg, "idmp") || is(arg, "idmpauto"))
    {
        line.args[index] = format!("{}-*", line.time.as_millis()).into_bytes();
    }
}

fn make_option_relative(line: &mut Line, first_option: usize) {
    for index in first_option..line.args.len() {
        match &line.args[index] {
            arg if is(arg, "exat") => make_relative(line, (index, "PX"), index + 1, 1000),
            arg if is(arg, "pxat") => make_relative(line, (index, "PX"), index + 1, 1),
            arg if is(arg, "fields") => return,
            _ => {}
        }
    }
}

/// Turns the Unix time at `time_index` into a TTL in milliseconds, and puts `keyword` at its index.
fn make_relative(
    line: &mut Line,
    (index, keyword): (usize, &str),
    time_index: usize,
    unit_millis: u128,
) {
    let time = line.args.get(time_index).and_then(|arg| parse_i64(arg));
    if let Some(time) = time.and_then(|time| u128::try_from(time).ok()) {
        let ttl = (time * unit_millis).saturating_sub(line.time.as_millis());
        line.args[time_index] = ttl.max(1).to_string().into_bytes();
        line.args[index] = keyword.into();
    }
}

/// Whether the command leaves the `old` expire time of its key in place, although it names a `new` one.
pub(super) fn keeps_expire_time(line: &Line, old: Duration, new: Duration) -> bool {
    let has = |option| line.args.iter().skip(3).any(|arg| is(arg, option));
    match name_of(line).as_str() {
        "SETNX" | "MSETNX" => true,
        "SET" | "EXPIRE" | "PEXPIRE" => {
            has("nx") || (has("gt") && new < old) || (has("lt") && new > old)
        }
        _ => false,
    }
}
