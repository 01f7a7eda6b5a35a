//! What operators see of tiering: INFO, MEMORY, conditions, `/metrics`, and the records of late replies.

use std::fs::OpenOptions;

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::process::Launch;
use dovetail_tests::{Client, Setup, Value, one_poller, until};

use crate::monitoring::{Visitor, start};

/// The bytes of each value, and a number of values that is more than fits into the memory of [`tiered`].
const VALUE_BYTES: usize = 20_000;
const VALUES: usize = 400;

/// A server with the store `log` and little memory. Its policy spills the oldest values first, and they take their full
/// length on the disk.
fn tiered(setup: &Setup) -> Launch {
    let launch = setup.launch().without("tiered-spill-all");
    launch
        .option("tiered-store", "log")
        .option("tiered-compression", "none")
        .option("tiered-policy", "exact-lru")
        .option("maxmemory", "6mb")
}

/// Writes the keys `key:0`, `key:1` and so on, and waits until the first of their values are on the disk.
fn overfill(client: &mut Client) -> Result<()> {
    let value = "v".repeat(VALUE_BYTES);
    for index in 0..VALUES {
        let reply = client.call(&["SET", &format!("key:{index}"), &value])?;
        ensure!(!reply.is_error(), "{reply}");
    }
    client.await_field("tiered_pending_stash_bytes", "0")
}

fn number(client: &mut Client, name: &str) -> Result<usize> {
    client.info()?.parse(name)
}

/// Waits until these are all conditions that concern tiering or memory.
fn await_conditions(client: &mut Client, names: &[&str]) -> Result<()> {
    let mut text = String::new();
    let found = until(&format!("the conditions {names:?}"), || {
        let conditions = client.info_of("conditions")?;
        text = conditions.to_string();
        // The disk and the processors of a busy test machine may be slow.
        let present = conditions.fields().map(|(name, _)| name).filter(|name| {
            name.starts_with("tiered-") && !matches!(*name, "tiered-slow" | "tiered-blocking")
                || *name == "memory-full"
        });
        Ok(present.eq(names.iter().copied()).then_some(()))
    });
    found.with_context(|| text)
}

fn a_server_without_a_store_shows_tiering_only_when_asked(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch().without("tiered-store"))?;
    let mut client = server.client()?;
    for command in ["INFO everything", "MEMORY STATS"] {
        let reply = client.say(command)?.encode();
        let text = String::from_utf8_lossy(&reply).to_lowercase();
        ensure!(
            !text.contains("\ntiered") && !text.contains("# tiered"),
            "{text}"
        );
    }
    ensure!(client.say("INFO tiered")?.text() == "# Tiered\r\ntiered_store:none\r\n");
    let metrics = Visitor::connect(port)?.get("/metrics")?.1;
    ensure!(!metrics.contains("dovetail_tiered_"), "{metrics}");
    Ok(())
}

fn info_counts_hits_misses_and_waits_until_a_reset(setup: &Setup) -> Result<()> {
    let server = tiered(setup).start()?;
    let client = &mut server.client()?;
    overfill(client)?;
    let info = client.say("INFO")?.text();
    let head = "# Tiered\r\ntiered_store:log\r\ntiered_state:ok\r\ntiered_policy:exact-lru\r\n";
    ensure!(info.contains(head), "{info}");
    let cold = number(client, "tiered_entries")?;
    ensure!(number(client, "tiered_entries_bytes")? > cold * VALUE_BYTES);
    ensure!(number(client, "tiered_total_written_bytes")? > cold * VALUE_BYTES);
    // From here on nothing is spilled.
    client.expect("CONFIG SET maxmemory 1gb", "+OK\r\n")?;
    let cold = number(client, "tiered_entries")?;
    ensure!(cold > 10 && cold + number(client, "tiered_hot_entries")? == VALUES);
    client.await_field("tiered_pending_stash_bytes", "0")?;
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
    client.say("GET key:0")?;
    client.say("GET key:0")?;
    client.say("PING")?;
    client.say("MGET key:1 key:2")?;
    client.call(&["EVAL", "return redis.call('STRLEN', 'key:3')", "0"])?;
    for (name, expected) in [
        ("tiered_entries", cold - 4),
        ("tiered_hot_entries_with_copy", 4),
        ("tiered_total_fetches", 4),
        ("tiered_ram_hits", 2),
        ("tiered_ram_misses", 2),
        ("tiered_blocking_reads", 1),
        ("tiered_clients_waiting", 0),
        ("tiered_total_stashes", 0),
        ("tiered_total_written_bytes", 0),
    ] {
        let found = number(client, name)?;
        ensure!(found == expected, "{name}: {found} instead of {expected}");
    }
    // MGET waits a second time if its last value arrives first.
    ensure!((2..=3).contains(&number(client, "tiered_read_waits")?));
    Ok(())
}

/// The bytes of `key` in memory, its bytes on disk, and its pages on disk.
fn tiers(client: &mut Client, key: &str) -> Result<[i64; 3]> {
    let map = client.call(&["MEMORY", "TIERS", key])?;
    let items = map.items().context("a map")?;
    let numbers: Vec<_> = items.iter().filter_map(Value::integer).collect();
    numbers.try_into().ok().with_context(|| map.to_string())
}

fn one_directive_keeps_a_list_larger_than_memory_across_a_crash(setup: &Setup) -> Result<()> {
    let launch = setup.launch().without("tiered-spill-all");
    let launch = launch.without("tiered-store").without("save");
    let launch = launch.option("tiering", "yes").option("maxmemory", "6mb");
    let server = launch.start()?;
    let client = &mut server.client()?;
    let value = "v".repeat(VALUE_BYTES);
    for _ in 0..VALUES {
        ensure!(!client.call(&["RPUSH", "list", &value])?.is_error());
    }

    let [memory, disk, pages] = tiers(client, "list")?;
    ensure!(pages > 0 && disk >= pages * i64::try_from(VALUE_BYTES)?);
    ensure!(memory + disk >= (VALUES * VALUE_BYTES).try_into()?);
    ensure!(number(client, "tiered_total_fetches")? == 0);

    // This waits until the AOF has all writes, even if the disk is busy.
    client.say("WAITAOF 1 0 0")?;
    // `into_dir` kills the server.
    let server = start_in_dir(&launch, server.into_dir())?;
    let client = &mut server.client()?;
    let length = until("the end of loading", || {
        Ok(client.say("LLEN list")?.integer())
    })?;
    ensure!(length == i64::try_from(VALUES)?);
    ensure!(client.say("LINDEX list 1")?.text() == value);
    Ok(())
}

fn memory_commands_describe_cold_values_without_fetching_them(setup: &Setup) -> Result<()> {
    let server = tiered(setup).start()?;
    let client = &mut server.client()?;
    overfill(client)?;
    let cold = client.say("MEMORY USAGE key:0")?.integer();
    ensure!(cold.is_some_and(|bytes| bytes < 100), "{cold:?}");
    let [memory, disk, pages] = tiers(client, "key:0")?;
    ensure!(Some(memory) == cold && disk >= VALUE_BYTES.try_into()? && pages == 0);
    ensure!(client.say("MEMORY TIERS missing")? == Value::NullBulk);
    ensure!(number(client, "tiered_total_fetches")? == 0);

    client.expect("CONFIG SET maxmemory 1gb", "+OK\r\n")?;
    client.say("GET key:0")?;
    ensure!(tiers(client, "key:0")?[1] == 0);
    let hot = client.say("MEMORY USAGE key:0")?.integer();
    ensure!(hot > Some(VALUE_BYTES.try_into()?), "{hot:?}");
    let stats = client.say("MEMORY STATS")?.items().context("a map")?;
    for (name, in_info) in [
        ("tiered.cold-keys", "tiered_entries"),
        ("tiered.index", "tiered_index_memory"),
        ("tiered.index", "mem_tiered_index"),
    ] {
        let pair = stats.chunks(2).find(|pair| pair[0].text() == name);
        let metric = pair.and_then(|pair| pair[1].integer()).context(name)?;
        ensure!(
            metric > 0 && metric == client.info()?.parse::<i64>(in_info)?,
            "{name}"
        );
    }
    let cold = number(client, "tiered_entries")?;
    let doctor = client.say("MEMORY DOCTOR")?.text();
    ensure!(
        doctor.contains(&format!("{cold} of {VALUES} keys are only on disk")),
        "{doctor}"
    );
    Ok(())
}

/// The disk time of the last request in SLOWLOG TIMES, unless it is 0.
fn last_disk_time(client: &mut Client) -> Result<Option<i64>> {
    let entries = client.say("SLOWLOG TIMES 1")?.items().context("entries")?;
    let entry = entries
        .first()
        .and_then(|it| it.items())
        .context("an entry")?;
    let disk = entry.chunks(2).find(|pair| pair[0].text() == "disk-usec");
    Ok(disk
        .and_then(|pair| pair[1].integer())
        .filter(|micros| *micros > 0))
}

fn a_late_reply_names_its_wait_for_the_disk(setup: &Setup) -> Result<()> {
    let server = tiered(setup).start()?;
    let client = &mut server.client()?;
    overfill(client)?;
    client.expect("CONFIG SET slowlog-log-slower-than 0", "+OK\r\n")?;
    // A read may end within the iteration in which it has begun, and then no time is counted.
    let mut keys = (0..VALUES).cycle();
    until("a GET with disk time", || {
        client.say(&format!("GET key:{}", keys.next().unwrap_or(0)))?;
        last_disk_time(client)
    })?;
    ensure!(number(client, "tiered_read_wait_usec")? > 0);
    // A script reads the keys that it has not declared at once.
    let script = format!("for i = 0, {VALUES} do redis.call('STRLEN', 'key:' .. i) end");
    client.call(&["EVAL", &script, "0"])?;
    ensure!(last_disk_time(client)?.is_some());
    Ok(())
}

fn the_documents_have_what_the_dashboard_and_the_page_need(setup: &Setup) -> Result<()> {
    let (server, port) = start(&tiered(setup))?;
    let client = &mut server.client()?;
    overfill(client)?;
    client.expect("CONFIG SET maxmemory 1gb", "+OK\r\n")?;
    let cold = number(client, "tiered_entries")?;
    let mut visitor = Visitor::connect(port)?;
    let metrics = visitor.get("/metrics")?.1;
    for line in [
        &format!("dovetail_tiered_cold_values {cold}"),
        &format!("dovetail_tiered_requests_total {VALUES}"),
        "dovetail_tiered_state{state=\"ok\"} 1",
        "dovetail_tiered_state{state=\"failed\"} 0",
        "dovetail_tiered_read_wait_seconds_total 0.000000",
    ] {
        ensure!(metrics.lines().any(|it| it == line), "{line}:\n{metrics}");
    }
    let dashboard = include_str!("../../../docs/grafana-dashboard.json");
    for name in names_after(dashboard, "dovetail_tiered_") {
        ensure!(
            metrics.contains(&format!("\ndovetail_tiered_{name} ")),
            "{name}"
        );
    }
    let overview = visitor.get("/overview.json")?.1;
    let script = visitor.get("/page.js")?.1;
    ensure!(
        overview.contains(&format!("\"cold_values\":{cold},")),
        "{overview}"
    );
    for name in names_after(&script, "tiered.").chain(names_after(&script, "done.")) {
        ensure!(overview.contains(&format!("\"{name}\":")), "{name}");
    }
    Ok(())
}

/// The names that follow `prefix` in `text`.
fn names_after<'t>(text: &'t str, prefix: &'t str) -> impl Iterator<Item = &'t str> {
    let ends_name = |letter: char| !letter.is_ascii_lowercase() && letter != '_';
    let rests = text.split(prefix).skip(1);
    rests.filter_map(move |rest| rest.split(ends_name).next())
}

fn settings_that_defeat_tiering_are_conditions(setup: &Setup) -> Result<()> {
    let mut server = tiered(setup).without("maxmemory").start()?;
    server.wait_log("cold values go to the store log in /")?;
    let client = &mut server.client()?;
    await_conditions(client, &["tiered-without-maxmemory", "tiered-unsaved"])?;
    ensure!(
        client
            .say("MEMORY DOCTOR")?
            .text()
            .contains("Set maxmemory")
    );
    let keys = (0..1200).map(|index| {
        let key = format!("{index:04000}");
        vec!["SET".to_owned(), key, "v".repeat(2000)]
    });
    client.pipeline(&keys.collect::<Vec<_>>())?;
    client.expect(
        "CONFIG SET maxmemory 6mb maxmemory-policy volatile-lru",
        "+OK\r\n",
    )?;
    await_conditions(client, &["tiered-keys-fill-memory"])
}

fn full_memory_is_a_condition_only_when_the_store_is_full_too(setup: &Setup) -> Result<()> {
    let server = tiered(setup).option("save", "3600 1").start()?;
    let client = &mut server.client()?;
    overfill(client)?;
    client.expect("CONFIG SET tiered-max-disk 2mb", "+OK\r\n")?;
    await_conditions(client, &["tiered-full"])?;
    client.info()?.expect("tiered_state", "full")?;
    client.expect("CONFIG SET tiered-max-disk 0", "+OK\r\n")?;
    await_conditions(client, &[])
}

fn a_damaged_file_is_counted_and_reported(setup: &Setup) -> Result<()> {
    let mut server = tiered(setup).option("save", "3600 1").start()?;
    let client = &mut server.client()?;
    overfill(client)?;
    for file in server.dir().join("tiered").read_dir()? {
        OpenOptions::new()
            .write(true)
            .open(file?.path())?
            .set_len(0)?;
    }
    let reply = client.say("GET key:0")?.to_string();
    ensure!(reply.contains("IOERR"), "{reply}");
    ensure!(number(client, "tiered_read_errors")? == 1);
    server.wait_log("Alert (tiered-read-errors)")
}

one_poller!(
    a_server_without_a_store_shows_tiering_only_when_asked,
    info_counts_hits_misses_and_waits_until_a_reset,
    memory_commands_describe_cold_values_without_fetching_them,
    one_directive_keeps_a_list_larger_than_memory_across_a_crash,
    a_late_reply_names_its_wait_for_the_disk,
    the_documents_have_what_the_dashboard_and_the_page_need,
    settings_that_defeat_tiering_are_conditions,
    full_memory_is_a_condition_only_when_the_store_is_full_too,
    a_damaged_file_is_counted_and_reported,
);
