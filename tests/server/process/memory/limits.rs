//! Lets a client ask for far more memory than the limits allow, in each way that is not a write of data.

use super::{MB, used_memory};
use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Server, Setup, Value, one_poller};

/// The number of requests of a client. With [`NAME_BYTES`] in each, they ask for 12 MB or more.
const REQUESTS: usize = 120;
const NAME_BYTES: usize = 100_000;
/// The size of `maxmemory` and of `maxmemory-clients`.
const LIMIT: i64 = 4 * MB;
/// What a server may use beyond the limit: `command-max-memory`, the last request, and the buffers of the test.
const TOLERANCE: i64 = 3 * MB;

/// How the server stops the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    /// With the OOM error, because of `maxmemory`.
    Refusal,
    /// By closing its connection, because of `maxmemory-clients`.
    Eviction,
    /// Not at all: the server forgets older things, or keeps only a part.
    Forgetting,
}

/// The requests that prepare, the ones that are repeated, and the result. `$name` is a long name that differs each time.
type Row = (
    &'static [&'static str],
    &'static [&'static [&'static str]],
    Stop,
);

const LIMIT_CLIENTS: &[&str] = &["CONFIG SET maxmemory-clients 4mb"];
const GROUP: &[&str] = &["XGROUP CREATE k group 0 MKSTREAM"];

const ROWS: &[Row] = &[
    (LIMIT_CLIENTS, &[&["SUBSCRIBE", "$name"]], Stop::Eviction),
    (LIMIT_CLIENTS, &[&["PSUBSCRIBE", "$name"]], Stop::Eviction),
    (LIMIT_CLIENTS, &[&["SSUBSCRIBE", "$name"]], Stop::Eviction),
    (&[], &[&["SCRIPT", "LOAD", "return '$name'"]], Stop::Refusal),
    (&["MULTI"], &[&["SET", "k", "$name"]], Stop::Refusal),
    (
        GROUP,
        &[&["XREADGROUP", "GROUP", "group", "$name", "STREAMS", "k", ">"]],
        Stop::Refusal,
    ),
    (
        GROUP,
        &[&["XAUTOCLAIM", "k", "group", "$name", "0", "0"]],
        Stop::Refusal,
    ),
    (
        GROUP,
        &[&["XCLAIM", "k", "group", "$name", "0", "1-1"]],
        Stop::Refusal,
    ),
    (&[], &[&["FT.DICTADD", "words", "$name"]], Stop::Refusal),
    (LIMIT_CLIENTS, &[&["WATCH", "$name"]], Stop::Eviction),
    (
        &["CONFIG SET maxmemory-clients 4mb", "MULTI"],
        &[&["GET", "$name"]],
        Stop::Eviction,
    ),
    (
        LIMIT_CLIENTS,
        &[&["CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "$name"]],
        Stop::Eviction,
    ),
    (
        &["CLIENT TRACKING ON"],
        &[&["GET", "$name"]],
        Stop::Forgetting,
    ),
    (
        &[],
        &[&["EVAL", "local name = '$name'", "0"]],
        Stop::Forgetting,
    ),
    (
        &[],
        &[&["EVAL", "return {err = ARGV[1] .. ' text'}", "0", "$name"]],
        Stop::Forgetting,
    ),
    (
        &[],
        &[&["CLIENT", "SETNAME", "$name"], &["AUTH", "$name", "wrong"]],
        Stop::Forgetting,
    ),
    (
        &["CONFIG SET slowlog-log-slower-than 0"],
        &[&["CLIENT", "SETNAME", "$name"]],
        Stop::Forgetting,
    ),
];

fn start(setup: &Setup) -> Result<Server> {
    let launch = setup.launch().option("maxmemory", &LIMIT.to_string());
    launch.option("command-max-memory", "1mb").start()
}

fn check_row(setup: &Setup, (preparation, repeated, expected): &Row) -> Result<()> {
    let server = start(setup)?;
    let mut observer = server.client()?;
    let mut client = server.client()?;
    for line in *preparation {
        ensure!(!client.say(line)?.is_error(), "{line} fails");
    }

    let mut stop = Stop::Forgetting;
    'requests: for number in 0..REQUESTS {
        let name = format!("{number}:{}", "n".repeat(NAME_BYTES));
        for request in *repeated {
            let args: Vec<String> = request
                .iter()
                .map(|word| word.replace("$name", &name))
                .collect();
            stop = match client.call(&args) {
                Ok(reply) if is_oom(&reply) => Stop::Refusal,
                Ok(_) => continue,
                Err(_) => Stop::Eviction,
            };
            break 'requests;
        }

        if number % 20 == 19 {
            let used = used_memory(&mut observer)?;
            ensure!(
                used < LIMIT + TOLERANCE,
                "{used} bytes are in use after {number} requests"
            );
        }
    }

    ensure!(stop == *expected, "the result is {stop:?}");
    let evicted = observer.info()?.number("evicted_clients")?;
    ensure!(
        (evicted == 1) == (stop == Stop::Eviction),
        "{evicted} clients were evicted"
    );
    Ok(())
}

fn is_oom(reply: &Value) -> bool {
    reply.is_error() && reply.text().starts_with("OOM ")
}

fn all_that_a_client_allocates_is_stopped_by_a_limit(setup: &Setup) -> Result<()> {
    let failures: Vec<String> = ROWS
        .iter()
        .filter_map(|row| Some(format!("{:?}: {:#}", row.1, check_row(setup, row).err()?)))
        .collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// With short names, most of the memory is in the tables of the server, not in the names.
fn short_names_count_with_their_tables(setup: &Setup) -> Result<()> {
    for (command, last) in [("WATCH", "key"), ("BLPOP", "0")] {
        let server = setup.start()?;
        let mut observer = server.client()?;
        let before = used_memory(&mut observer)?;

        let mut args = vec![command.to_owned()];
        args.extend((0..20_000).map(|number| format!("key:{number}")));
        args.push(last.to_owned());
        let mut client = server.client()?;
        client.send(&args)?;
        observer.await_info("the command has run", |info| {
            Ok(info.number("total_watched_keys")? + info.number("total_blocking_keys")? > 0)
        })?;

        check_growth_is_counted(&mut observer, before).context(command)?;
    }
    Ok(())
}

fn short_prefixes_count_with_their_tables(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let before = used_memory(&mut observer)?;

    // Just above a power of two, the tables have the most unused room.
    let mut line = String::from("CLIENT TRACKING ON BCAST");
    line.extend((0..2100).map(|number| format!(" PREFIX {number}:")));
    let mut client = server.client()?;
    client.expect(&line, "+OK\r\n")?;

    check_growth_is_counted(&mut observer, before)
}

/// Checks that the clients count with about the memory that the server has gained since it used `before`.
fn check_growth_is_counted(observer: &mut Client, before: i64) -> Result<()> {
    let grown = used_memory(observer)? - before;
    let counted: i64 = observer.info()?.parse("mem_clients_normal")?;
    ensure!(
        (counted - grown).abs() < grown / 3,
        "it takes {grown} bytes, and counts with {counted}"
    );
    Ok(())
}

fn a_full_server_still_loads_a_script_and_accepts_a_new_consumer(setup: &Setup) -> Result<()> {
    let server = start(setup)?;
    let mut client = server.client()?;
    client.expect(GROUP[0], "+OK\r\n")?;
    let value = "v".repeat(10_000);
    while !is_oom(&client.call(&["XADD", "k", "*", "field", &value])?) {}

    for line in [
        "SCRIPT LOAD return",
        "XREADGROUP GROUP group new COUNT 1 STREAMS k >",
    ] {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    Ok(())
}

fn a_worker_with_a_new_name_drains_a_stream_that_is_far_over_the_limit(
    setup: &Setup,
) -> Result<()> {
    let server = start(setup)?;
    let mut client = server.client()?;
    client.expect(GROUP[0], "+OK\r\n")?;
    let value = "v".repeat(NAME_BYTES);
    for id in 1..=30 {
        client.call(&["XADD", "k", &format!("{id}-0"), "field", &value])?;
    }
    client.say("XREADGROUP GROUP group pod-1 COUNT 2 STREAMS k >")?;
    client.expect("CONFIG SET maxmemory 1", "+OK\r\n")?;

    for line in [
        "XREADGROUP GROUP group pod-2 STREAMS k 0",
        "XREADGROUP GROUP group pod-3 COUNT 1 STREAMS k >",
        "XAUTOCLAIM k group pod-4 0 0 COUNT 1 JUSTID",
        "XCLAIM k group pod-5 0 2-0 JUSTID",
    ] {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    client.expect("XACK k group 1-0 2-0 3-0", ":3\r\n")
}

fn a_cache_that_evicts_keys_loads_scripts_beyond_their_share(setup: &Setup) -> Result<()> {
    let server = start(setup)?;
    let mut client = server.client()?;
    client.expect("CONFIG SET maxmemory-policy allkeys-lru", "+OK\r\n")?;
    let padding = "x".repeat(NAME_BYTES);
    for number in 0..11 {
        client.call(&["SCRIPT", "LOAD", &format!("return {number} --{padding}")])?;
    }

    for number in 0..100 {
        client.call(&["SET", &number.to_string(), &padding])?;
        let reply = client.call(&["SCRIPT", "LOAD", &format!("return {number}")])?;
        ensure!(!reply.is_error(), "{reply}");
    }
    Ok(())
}

one_poller!(
    a_cache_that_evicts_keys_loads_scripts_beyond_their_share,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    all_that_a_client_allocates_is_stopped_by_a_limit,
    a_worker_with_a_new_name_drains_a_stream_that_is_far_over_the_limit,
    short_names_count_with_their_tables,
    short_prefixes_count_with_their_tables,
    a_full_server_still_loads_a_script_and_accepts_a_new_consumer,
);
