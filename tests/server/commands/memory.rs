//! Tests of memory accounting: MEMORY USAGE against the memory in use, the memory of clients, and
//! `maxmemory-clients`.

use anyhow::{Context, Result, ensure};
use dovetail_tests::process::{compresses_all_strings, has_io_threads};
use dovetail_tests::setup::by_depth;
use dovetail_tests::value::request;
use dovetail_tests::{Client, Info, Setup, each_poller, setup, until};
use std::collections::BTreeSet;

/// A numeric field of INFO.
fn info(client: &mut Client, section: &str, name: &str) -> Result<i64> {
    client.info_of(section)?.parse(name)
}

/// The bytes in use for data, without those of clients. Other threads, such as those of a store for cold values, may
/// allocate while the server reads the two metrics. So the result counts only if it comes twice.
fn data_bytes(client: &mut Client) -> Result<i64> {
    let mut seen = BTreeSet::new();
    until("the memory of the data is steady", || {
        let info = client.info_of("memory")?;
        let bytes =
            info.parse::<i64>("used_memory")? - info.parse::<i64>("mem_not_counted_for_evict")?;
        Ok((!seen.insert(bytes)).then_some(bytes))
    })
}

/// The line of a client in CLIENT LIST, if it is connected.
fn line_of(client: &mut Client, name: &str) -> Result<Option<String>> {
    let name = format!(" name={name} ");
    let list = client.say("CLIENT LIST")?.text();
    let line = list.lines().find(|line| line.contains(&name));
    Ok(line.map(str::to_owned))
}

fn field(line: &str, name: &str) -> Result<i64> {
    let value = line
        .split(' ')
        .find_map(|field| field.strip_prefix(name)?.strip_prefix('='))
        .with_context(|| format!("{name} in {line}"))?;
    Ok(value.parse()?)
}

/// Makes the arguments after the key for this many elements.
type Words = fn(usize) -> Vec<String>;

/// Keys of one kind: their number, their number of elements, and the command that creates one.
struct Kind {
    name: &'static str,
    keys: usize,
    elements: usize,
    words: Words,
    verb: &'static str,
    deadline: bool,
}

fn text(len: usize) -> Vec<String> {
    vec!["x".repeat(len)]
}

fn pairs(elements: usize) -> Vec<String> {
    (0..elements)
        .flat_map(|at| [format!("field:{at}"), format!("value:{at}")])
        .collect()
}

fn scores(elements: usize) -> Vec<String> {
    (0..elements)
        .flat_map(|at| [format!("{at}.5"), format!("member:{at}")])
        .collect()
}

fn members(elements: usize) -> Vec<String> {
    (0..elements).map(|at| format!("member:{at}")).collect()
}

fn numbers(elements: usize) -> Vec<String> {
    (0..elements).map(|at| (at * 7).to_string()).collect()
}

fn kinds() -> Vec<Kind> {
    let mut kinds = Vec::new();
    for (len, keys) in [
        (1, 60_000),
        (16, 60_000),
        (45, 40_000),
        (200, 20_000),
        (2000, 3000),
        (2100, 2000),
        (10_000, 400),
        (16_384, 250),
        (20_000, 200),
        (1_000_000, 8),
    ] {
        for deadline in [false, true] {
            kinds.push(Kind {
                name: "a string of",
                keys,
                elements: len,
                words: text,
                verb: "SET",
                deadline,
            });
        }
    }
    let collections: [(&str, &str, Words); 5] = [
        ("a hash of", "HSET", pairs),
        ("a set of", "SADD", members),
        ("a set of numbers,", "SADD", numbers),
        ("a list of", "RPUSH", members),
        ("a sorted set of", "ZADD", scores),
    ];
    for (name, verb, words) in collections {
        for (elements, keys) in [
            (1, 30_000),
            (10, 10_000),
            (100, 2000),
            (1000, 100),
            (100_000, 2),
        ] {
            kinds.push(Kind {
                name,
                keys,
                elements,
                words,
                verb,
                deadline: elements == 10,
            });
        }
    }
    kinds
}

fn fill(client: &mut Client, kind: &Kind, prefix: &str, keys: usize) -> Result<()> {
    let words = (kind.words)(kind.elements);
    let bytes: usize = words.iter().map(String::len).sum();
    let batch = (1_000_000 / (bytes + 30)).clamp(1, 1000);
    for first in (0..keys).step_by(batch) {
        let names = first..(first + batch).min(keys);
        let mut commands = Vec::new();
        for at in names {
            let key = format!("{prefix}:{at:08}");
            let mut command = vec![kind.verb.to_owned(), key.clone()];
            command.extend_from_slice(&words);
            commands.push(command);
            if kind.deadline {
                let ttl = (10_000_000 + at * 100).to_string();
                commands.push(vec!["PEXPIRE".to_owned(), key, ttl]);
            }
        }
        client.pipeline(&commands)?;
    }
    Ok(())
}

/// The difference in percent between the sum of MEMORY USAGE and the memory that the keys really use.
fn error_of(client: &mut Client, kind: &Kind) -> Result<f64> {
    client.say("FLUSHALL SYNC")?;
    fill(client, kind, "before", (kind.keys / 20).max(1))?;
    let before = data_bytes(client)?;
    fill(client, kind, "key", kind.keys)?;
    let grown = data_bytes(client)? - before;
    let step = (kind.keys / 200).max(1);
    let asked: Vec<Vec<String>> = (0..kind.keys)
        .step_by(step)
        .map(|at| {
            ["MEMORY", "USAGE", &format!("key:{at:08}")]
                .map(str::to_owned)
                .to_vec()
        })
        .collect();
    let count = i32::try_from(asked.len())?;
    let mut sum = 0;
    for reply in client.pipeline(&asked)? {
        sum += reply.integer().context("a number")?;
    }
    let mean = sum as f64 / f64::from(count);
    let said = mean * f64::from(i32::try_from(kind.keys)?);
    Ok(100.0 * (said / grown as f64 - 1.0))
}

fn memory_usage_differs_by_less_than_ten_percent_from_used_memory(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut wrong = Vec::new();
    for kind in kinds().into_iter().step_by(by_depth(5, 1)) {
        let error = error_of(&mut client, &kind)?;
        let line = format!(
            "{} {}{}: {error:+.1}%",
            kind.name,
            kind.elements,
            if kind.deadline {
                " with a deadline"
            } else {
                ""
            }
        );
        if error.abs() > 10.0 {
            wrong.push(line);
        }
    }
    ensure!(wrong.is_empty(), "{}", wrong.join("\n"));
    Ok(())
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn memory_usage_of_every_type() -> Result<(), setup::ShortError> {
    setup::run(
        "epoll",
        memory_usage_differs_by_less_than_ten_percent_from_used_memory,
    )
}

fn memory_usage_counts_each_node_of_an_uneven_value(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("list-max-listpack-size", "1");
    let server = launch.option("stream-node-max-entries", "1").start()?;
    let mut client = server.client()?;

    let usage = |client: &mut Client| client.say("MEMORY USAGE k")?.integer().context("a number");

    for (add, remove_long) in [
        ("RPUSH k #", "LSET k 65 x"),
        ("XADD k # field", "XDEL k 33"),
    ] {
        let lines = Vec::from_iter((1..1100).map(|number| {
            let len = if number == 33 { 40_000 } else { 1 };
            let add = add.replace('#', &number.to_string());
            format!("{add} {}", "x".repeat(len))
        }));
        let requests = Vec::from_iter(lines.iter().map(|line| Vec::from_iter(line.split(' '))));
        client.pipeline(&requests)?;

        let with_long = usage(&mut client)?;
        client.expect("MEMORY USAGE k SAMPLES 1", &format!(":{with_long}\r\n"))?;
        client.say(remove_long)?;
        let freed = with_long - usage(&mut client)?;
        ensure!((40_000..42_000).contains(&freed), "{remove_long}: {freed}");
        client.say("DEL k")?;
    }
    Ok(())
}

/// Passes batches of new names to `add`, and fails if one batch takes much more memory than its share. That shows a table
/// that doubles, which stalls the server while it moves all its entries.
fn ensure_even_growth(
    observer: &mut Client,
    mut add: impl FnMut(&[String]) -> Result<()>,
) -> Result<()> {
    const BATCH: usize = 200;
    const SHARE_PERCENT_MAX: i64 = 8;

    let names: Vec<_> = (0..15_000).map(|number| format!("name:{number}")).collect();
    let mut used = Vec::new();
    for batch in names.chunks(BATCH) {
        add(batch)?;
        used.push(info(observer, "memory", "used_memory")?);
    }

    // The server may free unrelated buffers meanwhile.
    let steps: Vec<_> = used
        .windows(2)
        .map(|pair| (pair[1] - pair[0]).max(0))
        .collect();
    let step_max = steps.iter().sum::<i64>() * SHARE_PERCENT_MAX / 100;
    ensure!(steps.iter().all(|step| *step <= step_max), "{steps:?}");
    Ok(())
}

fn the_tables_of_channels_grow_in_small_steps(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut gateway = server.client()?;

    ensure_even_growth(&mut server.client()?, |names| {
        gateway.send_raw(format!("SUBSCRIBE {}\r\n", names.join(" ")).as_bytes())?;
        names.iter().try_for_each(|_| gateway.read().map(drop))
    })
}

fn the_table_of_blocking_keys_grows_in_small_steps(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let mut workers = Vec::new();

    ensure_even_growth(&mut server.client()?, |names| {
        let mut worker = server.client()?;
        worker.send_raw(format!("BLPOP {} 0\r\n", names.join(" ")).as_bytes())?;
        workers.push(worker);
        until("the worker is blocked", || {
            let blocked = info(&mut observer, "clients", "blocked_clients")?;
            Ok((usize::try_from(blocked)? == workers.len()).then_some(()))
        })
    })
}

/// Redis 8.8 and Valkey 9.1 need 300 bytes or more for such a hash.
fn a_hash_with_one_long_value_and_a_ttl_is_small(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let value = "x".repeat(100);
    client.say(&format!("HSETEX at-once EX 3600 FIELDS 1 token {value}"))?;
    client.say(&format!("HSET later token {value}"))?;
    client.say("HEXPIRE later 3600 FIELDS 1 token")?;

    for _ in 0..2 {
        for key in ["at-once", "later"] {
            let usage = client.say(&format!("MEMORY USAGE {key}"))?;
            let bytes = usage.integer().context("a number")?;
            ensure!(bytes < 200, "{key} takes {bytes} bytes");
            client.expect(&format!("OBJECT ENCODING {key}"), "$9\r\nhashtable\r\n")?;
        }
        client.expect("DEBUG RELOAD", "+OK\r\n")?;
    }
    Ok(())
}

fn memory_usage_includes_the_spare_room_of_an_edited_string(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.call(&["SET", "k", &"x".repeat(100_000)])?;
    let whole = client.say("MEMORY USAGE k")?.integer().context("whole")?;
    client.say("APPEND k yyyyyyyyyy")?;
    let edited = client.say("MEMORY USAGE k")?.integer().context("edited")?;
    ensure!(edited > whole + 90_000, "{whole} and then {edited} bytes");
    client.expect("STRLEN k", ":100010\r\n")
}

/// A client called `name` that has sent `bytes` of an incomplete request.
fn client_with_partial_request(
    address: &dovetail_tests::Address,
    name: &str,
    bytes: usize,
) -> Result<Client> {
    let mut client = Client::connect(address)?;
    client.call(&["CLIENT", "SETNAME", name])?;
    // Arguments that are too small to get a buffer of their own.
    let word = "x".repeat(1000);
    let mut half = b"*100001\r\n$4\r\nMSET\r\n".to_vec();
    for _ in 0..bytes / 1000 {
        half.extend_from_slice(format!("$1000\r\n{word}\r\n").as_bytes());
    }
    client.send_raw(&half)?;
    Ok(client)
}

fn maxmemory_clients_closes_the_largest_clients_first_except_no_evict(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let address = server.address();
    let _small = client_with_partial_request(&address, "small", 300_000)?;
    let mut exempt = Client::connect(&address)?;
    exempt.expect("CLIENT NO-EVICT on", "+OK\r\n")?;
    exempt.expect("CLIENT SETNAME exempt", "+OK\r\n")?;
    exempt.say("MULTI")?;
    exempt.call(&["SET", "k", &"x".repeat(900_000)])?;
    let _large = client_with_partial_request(&address, "large", 700_000)?;
    for (name, least) in [("small", 300_000), ("exempt", 900_000), ("large", 700_000)] {
        until("what they have sent is known", || {
            let line = line_of(&mut observer, name)?.context("it is there")?;
            Ok((field(&line, "tot-mem")? >= least).then_some(()))
        })?;
    }
    let clients = info(&mut observer, "memory", "mem_clients_normal")?;
    ensure!(clients > 1_900_000, "{clients} bytes of clients");
    let uncounted = info(&mut observer, "memory", "mem_not_counted_for_evict")?;
    ensure!(
        uncounted > 1_900_000,
        "{uncounted} bytes do not count for eviction"
    );
    observer.expect("CONFIG SET maxmemory-clients 1700000", "+OK\r\n")?;
    until("the large one is closed", || {
        Ok(line_of(&mut observer, "large")?.is_none().then_some(()))
    })?;
    ensure!(
        line_of(&mut observer, "small")?.is_some(),
        "the small one stays"
    );
    ensure!(
        line_of(&mut observer, "exempt")?.is_some(),
        "the exempt one stays"
    );
    ensure!(
        info(&mut observer, "stats", "evicted_clients")? == 1,
        "one was closed"
    );
    observer.expect("CLIENT NO-EVICT on", "+OK\r\n")?;
    observer.expect(
        "CONFIG SET maxmemory 10000000 maxmemory-clients 1%",
        "+OK\r\n",
    )?;
    until("the small one is closed", || {
        Ok(line_of(&mut observer, "small")?.is_none().then_some(()))
    })?;
    exempt.expect("EXEC", "*1\r\n+OK\r\n")?;
    ensure!(
        info(&mut observer, "stats", "evicted_clients")? == 2,
        "two were closed"
    );
    until("the buffers are freed", || {
        let left = info(&mut observer, "memory", "mem_clients_normal")?;
        Ok((left < 300_000).then_some(()))
    })
}

fn maxmemory_clients_closes_a_client_that_does_not_read(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("maxmemory-clients", "8mb").start()?;
    let mut observer = server.client()?;
    observer.call(&["SET", "big", &"x".repeat(1_000_000)])?;
    let mut non_reader = server.client()?;
    non_reader.expect("CLIENT SETNAME deaf", "+OK\r\n")?;
    non_reader.send_raw(&request(&["GET", "big"]).repeat(40))?;
    until("it is closed", || {
        Ok(line_of(&mut observer, "deaf")?.is_none().then_some(()))
    })?;
    ensure!(
        info(&mut observer, "stats", "evicted_clients")? == 1,
        "it was evicted"
    );
    until("its memory is free", || {
        let clients = info(&mut observer, "memory", "mem_clients_normal")?;
        Ok((clients < 300_000).then_some(()))
    })?;
    observer.expect("STRLEN big", ":1000000\r\n")
}

fn client_buffers_are_counted_and_released(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let total = |observer: &mut Client| info(observer, "memory", "mem_clients_normal");
    let before = total(&mut observer)?;
    let mut other = server.client()?;
    other.expect("CLIENT SETNAME other", "+OK\r\n")?;
    let long = "k".repeat(50_000);
    let mut last = field(
        &line_of(&mut observer, "other")?.context("other")?,
        "tot-mem",
    )?;
    for command in [
        vec!["WATCH", &long],
        vec!["SUBSCRIBE", &long],
        vec!["UNSUBSCRIBE", &long],
        vec!["UNWATCH"],
        vec!["MULTI"],
        vec!["SET", "k", &long],
        vec!["DISCARD"],
        vec!["BLPOP", &long, "0"],
    ] {
        let gives_back = ["UNSUBSCRIBE", "UNWATCH", "DISCARD"].contains(&command[0]);
        let is_small = command[0] == "MULTI";
        if command[0] == "BLPOP" {
            other.send(&command)?;
        } else {
            ensure!(!other.call(&command)?.is_error(), "{} is done", command[0]);
        }
        let now = until("the sum is that of the lines", || {
            let line = line_of(&mut observer, "other")?.context("other")?;
            let now = field(&line, "tot-mem")?;
            let grown = now - last;
            let fits = match (is_small, gives_back) {
                (true, _) => true,
                (_, true) => grown < -49_000,
                _ => grown > 49_000,
            };
            let sum: i64 = total(&mut observer)? - before;
            Ok((fits && (sum - now).abs() < 40_000).then_some(now))
        })
        .with_context(|| format!("after {}", command[0]))?;
        last = now;
    }
    drop(other);
    until("all of it is given back", || {
        Ok((total(&mut observer)? < before + 20_000).then_some(()))
    })
}

fn memory_purge_returns_memory_to_the_system(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let empty = info(&mut client, "memory", "used_memory")?;
    client.say("DEBUG POPULATE 20000 key 3000")?;
    let doctor = client.say("MEMORY DOCTOR")?.text();
    ensure!(!doctor.contains("little memory"), "{doctor}");
    let full = info(&mut client, "memory", "used_memory")?;
    ensure!(full > empty + 60_000_000, "{empty} and then {full} bytes");
    client.say("FLUSHALL SYNC")?;
    client.expect("MEMORY PURGE", "+OK\r\n")?;
    until("it comes back", || {
        let used = info(&mut client, "memory", "used_memory")?;
        let rss = info(&mut client, "memory", "used_memory_rss")?;
        Ok((used < empty + 2_000_000 && rss < full).then_some(()))
    })?;
    let doctor = client.say("MEMORY DOCTOR")?.text();
    ensure!(doctor.contains("little memory"), "{doctor}");
    ensure!(
        info(&mut client, "memory", "used_memory_peak")? >= full - 1_000_000,
        "the peak stays"
    );
    Ok(())
}

/// Creates and flushes large values of every type. The slow log is off, because it would keep arguments.
fn flushall_releases_all_memory_of_the_data(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(
        "CONFIG SET slowlog-log-slower-than -1 commandlog-request-larger-than -1",
        "+OK\r\n",
    )?;
    let mut seen = Vec::new();
    for _ in 0..8 {
        for (at, kind) in kinds().iter().enumerate() {
            if (1000..=20_000).contains(&kind.elements) {
                fill(&mut client, kind, &format!("k{at}"), 2)?;
            }
        }
        client.expect("FLUSHALL SYNC", "+OK\r\n")?;
        seen.push(data_bytes(&mut client)?);
    }

    // The first rounds allocate buffers that stay for the next ones. One buffer may still grow later. Each I/O thread has
    // several, which take turns.
    let allowed = if has_io_threads() { 200_000 } else { 8000 };
    let growth = if compresses_all_strings() {
        // Such a server replaces its dictionary every second, and its size varies. A leak also shows in the calmest round.
        let rounds = seen[3..].windows(2).map(|pair| pair[1] - pair[0]);
        4 * rounds.min().unwrap_or_default()
    } else {
        seen[7] - seen[3]
    };
    ensure!(growth <= allowed, "{seen:?} bytes in use");
    Ok(())
}

/// The requests are one pipeline, so INFO would overtake the lazyfree thread if FLUSHALL did not hold its client.
fn flushall_frees_in_the_background_before_it_replies(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let fill = "for n = 1, 3000 do redis.call('HSET', n, 'text', string.rep('x', 200)) end";
    ensure!(!client.call(&["EVAL", fill, "0"])?.is_error());

    let requests = ["FLUSHALL", "INFO"].map(|name| vec![name.to_owned()]);
    let replies = client.pipeline(&requests)?;
    ensure!(replies[0].text() == "OK");

    let info = Info::new(replies[1].text());
    ensure!(info.number("lazyfree_pending_objects")? == 0, "{info}");
    ensure!(info.number("lazyfreed_objects")? >= 3000, "{info}");
    Ok(())
}

each_poller!(
    the_tables_of_channels_grow_in_small_steps,
    the_table_of_blocking_keys_grows_in_small_steps,
    memory_usage_counts_each_node_of_an_uneven_value,
    flushall_frees_in_the_background_before_it_replies,
    flushall_releases_all_memory_of_the_data,
    a_hash_with_one_long_value_and_a_ttl_is_small,
    memory_usage_includes_the_spare_room_of_an_edited_string,
    maxmemory_clients_closes_the_largest_clients_first_except_no_evict,
    maxmemory_clients_closes_a_client_that_does_not_read,
    client_buffers_are_counted_and_released,
    memory_purge_returns_memory_to_the_system,
);
