//! `maxmemory` under load: every policy keeps the limit, writes succeed as long as keys can be evicted, and
//! evicted keys stay deleted after a restart.

use anyhow::{Context, Result, ensure};
use dovetail_backends::eviction::POLICIES;
use dovetail_seam::eviction::maxmemory_policies;
use dovetail_tests::durable::{contents, ensure_same, start_in_dir, stop};
use dovetail_tests::process::has_io_threads;
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::value::request;
use dovetail_tests::{Client, Setup, each_poller, one_poller};

/// The limit, and how far the memory in use may exceed it: 1 MiB plus the largest command.
const LIMIT: i64 = 8 << 20;
const TOLERANCE: i64 = (1 << 20) + LARGEST;
const LARGEST: i64 = 300_000;
/// The number of commands per batch.
const BATCH: usize = 200;

fn info(client: &mut Client, section: &str, name: &str) -> Result<i64> {
    client.info_of(section)?.parse(name)
}

/// The bytes that count for the limit.
fn data_bytes(client: &mut Client) -> Result<i64> {
    let used = info(client, "memory", "used_memory")?;
    let passing = info(client, "memory", "mem_not_counted_for_evict")?;
    Ok(used - passing)
}

/// Repeatable random numbers.
struct Random(u64);

impl Random {
    fn below(&mut self, end: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % end
    }
}

/// Generates writes of all types and sizes, and some reads. With `volatile`, all keys get an expiry time.
fn command(random: &mut Random, volatile: bool) -> Vec<Vec<String>> {
    let key = format!("key:{}", random.below(200_000));
    let own = |words: &[&str]| words.iter().map(|&word| word.to_owned()).collect();
    let size = match random.below(1000) {
        0 => 300_000,
        1..20 => 5000,
        20..300 => 500,
        _ => 40,
    };
    let text = "v".repeat(size);
    let write: Vec<String> = match random.below(8) {
        0 => return vec![own(&["GET", &key])],
        1 => own(&["HSET", &format!("h{key}"), "field", &text[..size.min(5000)]]),
        2 => own(&["RPUSH", &format!("l{key}"), &text[..size.min(500)], "b"]),
        3 => own(&["SADD", &format!("s{key}"), "a", "b", "12"]),
        4 => own(&["ZADD", &format!("z{key}"), "1", "a", "2", "b"]),
        _ => own(&["SET", &key, &text]),
    };
    let name = write[1].clone();
    if volatile {
        vec![write, own(&["EXPIRE", &name, "10000"])]
    } else {
        vec![write]
    }
}

fn keeps_its_limit(client: &mut Client, policy: &str) -> Result<()> {
    client.say("FLUSHALL SYNC")?;
    client.say("CONFIG RESETSTAT")?;
    let volatile = policy.starts_with("volatile");
    client.expect(&format!("CONFIG SET maxmemory-policy {policy}"), "+OK\r\n")?;
    let mut random = Random(0x5eed);
    let mut most = 0;
    for round in 0..250 {
        client.say(&format!("SELECT {}", round % 3))?;
        let commands: Vec<_> = (0..BATCH)
            .flat_map(|_| command(&mut random, volatile))
            .collect();
        for (command, reply) in commands.iter().zip(client.pipeline(&commands)?) {
            let text = reply.text();
            let is_wrong_type = text.starts_with("WRONGTYPE");
            ensure!(
                !reply.is_error() || is_wrong_type,
                "{policy}: {} is answered by {text}",
                command[0]
            );
        }
        most = most.max(data_bytes(client)?);
    }
    ensure!(
        most <= LIMIT + TOLERANCE,
        "{policy}: {most} bytes in use under a limit of {LIMIT}"
    );
    let evicted = info(client, "stats", "evicted_keys")?;
    ensure!(evicted > 1000, "{policy}: {evicted} evicted");
    ensure!(
        data_bytes(client)? > LIMIT * 9 / 10,
        "{policy}: more is removed than need be"
    );
    Ok(())
}

fn every_eviction_policy_keeps_maxmemory(setup: &Setup) -> Result<()> {
    let server = setup.launch().start()?;
    let mut client = server.client()?;
    client.expect(&format!("CONFIG SET maxmemory {LIMIT}"), "+OK\r\n")?;
    let policies = maxmemory_policies(POLICIES);
    let evicting = policies.iter().filter(|policy| **policy != "noeviction");
    for policy in cases_by_depth(1, evicting) {
        keeps_its_limit(&mut client, policy)?;
    }
    Ok(())
}

fn evicted_keys_do_not_return_after_a_restart(setup: &Setup) -> Result<()> {
    // Most victims of `tinylfu` are new keys that it has not admitted.
    let policies = ["allkeys-s3fifo", "allkeys-tinylfu"];
    cases_by_depth(1, policies).try_for_each(|policy| restart_finds_the_same_keys(setup, policy))
}

fn restart_finds_the_same_keys(setup: &Setup, policy: &str) -> Result<()> {
    let logged = setup.launch().option("appendonly", "yes");
    let limited = logged
        .clone()
        .option("maxmemory", "2mb")
        .option("maxmemory-policy", policy);
    let server = limited.start()?;
    let mut client = server.client()?;
    let mut random = Random(0xd1ce);
    for _ in 0..150 {
        let commands: Vec<_> = (0..BATCH)
            .flat_map(|_| command(&mut random, false))
            .filter(|words| words.iter().all(|word| word.len() < 10_000))
            .collect();
        client.pipeline(&commands)?;
    }
    ensure!(info(&mut client, "stats", "evicted_keys")? > 100);
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    let before = contents(&mut client)?;
    let server = start_in_dir(&logged, stop(server)?)?;
    ensure_same(&before, &contents(&mut server.client()?)?)
}

fn a_lowered_maxmemory_is_reached_while_reads_continue(setup: &Setup) -> Result<()> {
    let server = setup.launch().start()?;
    let mut client = server.client()?;
    let value = "v".repeat(100);
    let fill: Vec<_> = (0..by_depth(50_000, 150_000))
        .map(|n| vec!["SET".to_owned(), format!("k{n}"), value.clone()])
        .collect();
    client.pipeline(&fill)?;
    client.expect("CONFIG SET maxmemory-policy allkeys-sieve", "+OK\r\n")?;
    client.expect("CONFIG SET maxmemory 4mb", "+OK\r\n")?;
    dovetail_tests::until("the limit is reached", || {
        client.expect("PING", "+PONG\r\n")?;
        Ok((data_bytes(&mut client)? <= (4 << 20) + 100_000).then_some(()))
    })?;
    client.expect("SET new v", "+OK\r\n")?;
    // A limit below what the server itself needs: all keys are evicted, and then writes fail.
    client.expect("CONFIG SET maxmemory 1", "+OK\r\n")?;
    dovetail_tests::until("no key is left", || {
        Ok((client.say("DBSIZE")?.integer() == Some(0)).then_some(()))
    })?;
    let refusal = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";
    client.expect("SET new v", refusal)?;
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    client.expect("SET new v", "+OK\r\n")
}

/// Evicting keys would not free the buffers of the log, so they must not count for the limit.
fn buffers_of_the_log_cause_no_evictions(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    let sets = |count: usize| -> Vec<_> {
        let value = "v".repeat(100);
        (0..count)
            .map(|n| vec!["SET".to_owned(), format!("k{n}"), value.clone()])
            .collect()
    };
    client.pipeline(&sets(20_000))?;
    client.expect("CONFIG SET maxmemory-policy allkeys-lfu", "+OK\r\n")?;
    // The buffers of I/O threads count as used memory.
    let limit = if has_io_threads() { "2mb" } else { "1mb" };
    client.expect(&format!("CONFIG SET maxmemory {limit}"), "+OK\r\n")?;
    for reply in client.pipeline(&sets(3000))? {
        ensure!(!reply.is_error(), "a SET is answered by {}", reply.text());
    }
    let keys = client.say("DBSIZE")?.integer().context("a number")?;
    ensure!(keys > 1000, "{keys} keys are left");
    Ok(())
}

/// `io_uring` can empty a socket at once, and the poller then holds megabytes of requests.
fn a_deep_pipeline_causes_no_evictions(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("maxmemory", "4mb");
    let server = launch.option("maxmemory-policy", "allkeys-lru").start()?;
    let mut client = server.client()?;

    let value = "v".repeat(1000);
    let set = |n| request(&["SET", &format!("k{}", n % 1000), &value]);
    let requests = Vec::from_iter((0..16_000).map(set));
    client.send_raw(&requests.concat())?;
    for _ in &requests {
        let reply = client.read()?;
        ensure!(!reply.is_error(), "a SET is answered by {reply}");
    }

    let evicted = info(&mut client, "stats", "evicted_keys")?;
    ensure!(evicted == 0, "{evicted} keys were evicted");
    Ok(())
}

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// The number of keys that a policy may evict.
fn evictable_keys(client: &mut Client, policy: &str) -> Result<i64> {
    let keyspace = client.info_of("keyspace")?;
    let name = match policy {
        "noeviction" => return Ok(0),
        _ if policy.starts_with("volatile") => "expires",
        _ => "keys",
    };
    keyspace
        .fields()
        .map(|(db, _)| keyspace.record(db)?.parse::<i64>(name))
        .sum()
}

/// Sets a limit far below what the server itself needs, and then the normal one again.
fn survives_a_tiny_limit(client: &mut Client, random: &mut Random, policy: &str) -> Result<()> {
    let volatile = policy.starts_with("volatile");
    let batch = |random: &mut Random| -> Vec<_> {
        let commands = (0..BATCH).flat_map(|_| command(random, volatile));
        commands.collect()
    };
    client.say("FLUSHALL")?;
    client.pipeline(&batch(random))?;
    let limit = 10 + random.below(91);
    client.expect(&format!("CONFIG SET maxmemory {limit}"), "+OK\r\n")?;
    dovetail_tests::until("no key is left to evict", || {
        let commands = batch(random);
        client.pipeline(&commands)?;
        let reply = client.say("SET last v EX 1000")?.text();
        let left = evictable_keys(client, policy)?;
        let is_refused = reply == OOM;
        ensure!(
            !is_refused || left == 0,
            "{policy}: refused while {left} keys might go"
        );
        ensure!(is_refused || reply == "OK", "{policy}: {reply}");
        client.expect("PING", "+PONG\r\n")?;
        Ok(is_refused.then_some(()))
    })?;
    client.expect("CONFIG SET maxmemory 100mb", "+OK\r\n")?;
    let evicted = info(client, "stats", "evicted_keys")?;
    client.say("FLUSHALL")?;
    let commands = batch(random);
    for (words, reply) in commands.iter().zip(client.pipeline(&commands)?) {
        ensure!(reply.text() != OOM, "{policy}: {} is refused", words[0]);
    }
    ensure!(info(client, "stats", "evicted_keys")? == evicted);
    ensure!(info(client, "stats", "current_eviction_exceeded_time")? == 0);
    Ok(())
}

fn extreme_maxmemory_settings_do_no_harm(setup: &Setup) -> Result<()> {
    let mut server = setup.launch().start()?;
    let mut client = server.client()?;
    let mut random = Random(0x0dd);
    for tenacity in [0, 50, 100] {
        for (policy, samples) in maxmemory_policies(POLICIES)
            .iter()
            .zip([1, 1000].iter().cycle())
            .step_by(by_depth(7, 1))
        {
            // Change the policy while the load continues.
            let request = format!(
                "CONFIG SET maxmemory-policy {policy} maxmemory-samples {samples} \
                 maxmemory-eviction-tenacity {tenacity}"
            );
            client.expect(&request, "+OK\r\n")?;
            survives_a_tiny_limit(&mut client, &mut random, policy)?;
        }
    }
    server.assert_alive()
}

const LOOP_KEYS: i64 = 1011;

/// The percentage of hits in the last of some passes over `LOOP_KEYS` keys, with room for this percentage of them.
fn hits_of_a_loop(client: &mut Client, percent_cached: i64) -> Result<i64> {
    // With a script that fills the key after a miss, the requests can be pipelined.
    const READ: &str = "if redis.call('GET', KEYS[1]) then return 1 end \
                        redis.call('SET', KEYS[1], string.rep('x', 4000)) return 0";
    let reads = (0..LOOP_KEYS).map(|key| ["EVAL", READ, "1", &key.to_string()].map(String::from));
    let reads = Vec::from_iter(reads.map(Vec::from));
    let pass = |client: &mut Client| -> Result<i64> {
        let mut hits = 0;
        for batch in reads.chunks(32) {
            for reply in client.pipeline(batch)? {
                hits += reply.integer().with_context(|| reply.text())?;
            }
        }
        Ok(100 * hits / LOOP_KEYS)
    };

    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    client.say("FLUSHALL SYNC")?;
    let empty = data_bytes(client)?;
    pass(client)?;
    let limit = empty + (data_bytes(client)? - empty) * percent_cached / 100;
    client.say("FLUSHALL SYNC")?;
    client.expect(&format!("CONFIG SET maxmemory {limit}"), "+OK\r\n")?;

    (0..30).try_fold(0, |_, _| pass(client))
}

/// Unlike a simulation, the server estimates its capacity, tells the policy late of new keys, and picks victims early.
fn tinylfu_keeps_most_of_a_loop_that_is_larger_than_the_cache(setup: &Setup) -> Result<()> {
    for policy in ["allkeys-wtinylfu", "allkeys-tinylfu"] {
        let server = setup.launch().option("maxmemory-policy", policy).start()?;
        let mut client = server.client()?;
        for percent_cached in [85, 92, 97] {
            let hits = hits_of_a_loop(&mut client, percent_cached)?;
            // The policy and the buffers of the server take memory too, so fewer keys may fit.
            let cached = 100 * client.say("DBSIZE")?.integer().context("a number")? / LOOP_KEYS;
            ensure!(
                hits >= cached - 10,
                "{policy}: {hits}% hits with {cached}% of the keys"
            );
        }
    }
    Ok(())
}

one_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    tinylfu_keeps_most_of_a_loop_that_is_larger_than_the_cache,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    buffers_of_the_log_cause_no_evictions,
    extreme_maxmemory_settings_do_no_harm,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    every_eviction_policy_keeps_maxmemory,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    evicted_keys_do_not_return_after_a_restart,
);

each_poller!(
    a_deep_pipeline_causes_no_evictions,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_lowered_maxmemory_is_reached_while_reads_continue,
);
