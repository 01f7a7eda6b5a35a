//! Tests of INFO, statistics, the slow log, latency monitoring, digests and help texts.

use anyhow::{Context, Result, ensure};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Info, Setup, each_poller, scope, until};

/// The sections of INFO with the fields that tools need.
const SECTIONS: &[(&str, &str, &str)] = &[
    (
        "server",
        "# Server",
        "redis_version redis_git_sha1 redis_git_dirty redis_build_id redis_mode os arch_bits \
         monotonic_clock multiplexing_api process_id process_supervised run_id tcp_port \
         server_time_usec uptime_in_seconds uptime_in_days hz configured_hz lru_clock executable \
         config_file io_threads_active",
    ),
    (
        "clients",
        "# Clients",
        "connected_clients cluster_connections maxclients client_recent_max_input_buffer \
         client_recent_max_output_buffer blocked_clients tracking_clients \
         clients_in_timeout_table",
    ),
    (
        "memory",
        "# Memory",
        "used_memory used_memory_human used_memory_rss used_memory_peak used_memory_overhead \
         used_memory_startup used_memory_dataset total_system_memory maxmemory maxmemory_human \
         maxmemory_policy mem_fragmentation_ratio mem_not_counted_for_evict mem_clients_slaves \
         mem_clients_normal mem_total_replication_buffers mem_allocator lazyfree_pending_objects \
         lazyfreed_objects",
    ),
    (
        "persistence",
        "# Persistence",
        "loading async_loading current_cow_size rdb_changes_since_last_save \
         rdb_bgsave_in_progress rdb_last_save_time rdb_last_bgsave_status rdb_saves_consecutive_failures aof_enabled \
         aof_rewrite_in_progress aof_rewrite_scheduled aof_last_bgrewrite_status \
         aof_last_write_status",
    ),
    (
        "stats",
        "# Stats",
        "total_connections_received total_commands_processed instantaneous_ops_per_sec \
         total_net_input_bytes total_net_output_bytes instantaneous_input_kbps \
         instantaneous_output_kbps rejected_connections sync_full sync_partial_ok \
         sync_partial_err expired_keys evicted_keys evicted_clients keyspace_hits keyspace_misses \
         pubsub_channels pubsub_patterns pubsubshard_channels latest_fork_usec total_forks \
         unexpected_error_replies total_error_replies total_reads_processed \
         total_writes_processed eventloop_cycles eventloop_duration_sum \
         eventloop_duration_cmd_sum instantaneous_eventloop_cycles_per_sec \
         instantaneous_eventloop_duration_usec",
    ),
    (
        "replication",
        "# Replication",
        "role connected_slaves master_failover_state master_replid master_replid2 \
         master_repl_offset second_repl_offset repl_backlog_active repl_backlog_size \
         repl_backlog_first_byte_offset repl_backlog_histlen",
    ),
    (
        "cpu",
        "# CPU",
        "used_cpu_sys used_cpu_user used_cpu_sys_children used_cpu_user_children",
    ),
    ("cluster", "# Cluster", "cluster_enabled"),
    ("keyspace", "# Keyspace", ""),
];

/// The scan of 30,000 keys takes several slices, except in a transaction.
fn info_keysizes_has_a_histogram_for_each_type(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for line in [
        "DEBUG POPULATE 30000 key 20",
        "SETBIT bits 40000 1",
        "SET number 12345",
        "XADD stream 1 a b",
        "SELECT 9",
        "RPUSH list a b c",
        "SADD set 1",
        "ZADD zset 1 a 2 b",
        "HSET hash a 1",
    ] {
        ensure!(!client.say(line)?.is_error(), "{line}");
    }
    let expected = "# Keysizes\r\ndb0_distrib_strings_sizes:4=1,16=30000,4K=1\r\ndb9_distrib_lists_items:2=1\r\n\
                    db9_distrib_sets_items:1=1\r\ndb9_distrib_zsets_items:2=1\r\ndb9_distrib_hashes_items:1=1\r\n";
    let text = client.say("INFO keysizes")?.text();
    if text.contains("_cold_values") {
        // This run moves each value to the cold store.
        return Ok(());
    }
    ensure!(text == expected, "{text}");
    client.expect("MULTI", "+OK\r\n")?;
    client.expect("INFO keysizes", "+QUEUED\r\n")?;
    client.expect(
        "EXEC",
        &format!("*1\r\n${}\r\n{expected}\r\n", expected.len()),
    )?;
    ensure!(!client.say("INFO everything")?.text().contains("Keysizes"));
    Ok(())
}

fn info_counts_active_expiry_slow_commands_and_pipelines(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("slowlog-log-slower-than", "0")
        .start()?;
    let mut client = server.client()?;
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
    client.expect("SET k v PX 1", "+OK\r\n")?;
    client.expect("HSETEX h PX 50 FIELDS 2 a 1 b 2", ":1\r\n")?;
    client.expect("DEBUG SLEEP 0.01", "+OK\r\n")?;
    let number = |client: &mut Client, name| client.info_of("default")?.parse::<f64>(name);
    ensure!(
        client
            .info_of("default")?
            .number("slowlog_commands_count")?
            == 4
    );
    let slowest = number(&mut client, "slowlog_commands_time_ms_max")?;
    ensure!(slowest >= 10.0 && slowest < number(&mut client, "slowlog_commands_time_ms_sum")?);
    for (name, count) in [
        ("expired_keys_active", "1"),
        ("expired_subkeys_active", "2"),
    ] {
        client.await_field(name, count)?;
    }
    client.await_field("active_clients", "1")?;
    client.await_field("avg_pipeline_length", "1.00")?;
    ensure!(number(&mut client, "used_memory_peak_time")? > 1e9);
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
    ensure!(client.info_of("default")?.number("expired_subkeys")? == 0);
    client.pipeline(&vec![vec![b"PING".to_vec()]; 100])?;
    ensure!(number(&mut client, "avg_pipeline_length")? > 2.0);
    Ok(())
}

fn info_has_all_sections_and_fields(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let default = client.say("INFO")?.text();
    for (name, header, fields) in SECTIONS {
        let text = client.say(&format!("INFO {name}"))?.text();
        ensure!(
            text.starts_with(&format!("{header}\r\n")),
            "INFO {name}: {text:?}"
        );
        ensure!(
            default.contains(&format!("{header}\r\n")),
            "INFO has no {header}"
        );
        let info = Info::new(text);
        for field in fields.split_whitespace() {
            info.text(field).context(*name)?;
        }
        let is_well_formed =
            |line: &str| line.is_empty() || line.starts_with('#') || line.contains(':');
        ensure!(info.to_string().split("\r\n").all(is_well_formed), "{info}");
    }
    let all = client.say("INFO everything")?.text();
    for header in ["# Commandstats", "# Errorstats", "# Latencystats"] {
        ensure!(all.contains(header), "INFO everything has no {header}");
    }
    let two = client.say("INFO keyspace SERVER")?.text();
    ensure!(
        two.contains("# Server") && two.contains("# Keyspace"),
        "{two:?}"
    );
    ensure!(!two.contains("# Clients"), "{two:?}");
    Ok(())
}

fn info_debug_describes_the_event_loop(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("appendonly", "yes").start()?;
    let mut client = server.client()?;
    client.expect("DEBUG SLEEP 0.05", "+OK\r\n")?;
    client.expect("SET k v", "+OK\r\n")?;
    let metric = |client: &mut Client, name| client.info_of("debug")?.number(name);
    for name in ["eventloop_duration_aof_sum", "eventloop_duration_cron_sum"] {
        until(name, || Ok((metric(&mut client, name)? > 0).then_some(())))?;
    }
    ensure!(metric(&mut client, "eventloop_cmd_per_cycle_max")? > 0);
    let all = client.say("INFO everything")?.text();
    ensure!(!all.contains("# Debug"), "only on request");
    Ok(())
}

fn forks_are_reported_to_the_latency_monitor(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("latency-monitor-threshold", "1")
        .start()?;
    let mut client = server.client()?;
    let mut keys = 50_000;
    until("a fork takes a millisecond", || {
        client.say(&format!("DEBUG POPULATE {keys} key 200"))?;
        keys *= 2;
        client.say("BGSAVE")?;
        client.await_field("rdb_bgsave_in_progress", "0")?;
        let micros = client.info_of("stats")?.number("latest_fork_usec")?;
        Ok((micros >= 1000).then_some(()))
    })?;
    let latest = client.say("LATENCY HISTORY fork")?.items();
    ensure!(latest.is_some_and(|samples| !samples.is_empty()));
    Ok(())
}

fn info_values_are_correct(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for command in [
        "SET a 1",
        "SET b 1 EX 1000",
        "GET a",
        "GET missing",
        "NOSUCH",
        "GET",
    ] {
        client.say(command)?;
    }
    let pid = server.pid().to_string();
    let port = server.port().to_string();
    for (section, name, value) in [
        ("server", "process_id", pid.as_str()),
        ("server", "tcp_port", &port),
        ("server", "redis_mode", "standalone"),
        ("replication", "role", "master"),
        ("persistence", "loading", "0"),
        ("stats", "keyspace_hits", "1"),
        ("stats", "keyspace_misses", "1"),
        ("stats", "total_error_replies", "2"),
        ("errorstats", "errorstat_ERR", "count=2"),
        ("memory", "maxmemory_policy", "noeviction"),
    ] {
        client.info_of(section)?.expect(name, value)?;
    }
    let keyspace = client.info_of("keyspace")?.text("db0")?.to_owned();
    ensure!(
        keyspace.starts_with("keys=2,expires=1,avg_ttl="),
        "{keyspace}"
    );
    let get = client
        .info_of("commandstats")?
        .text("cmdstat_get")?
        .to_owned();
    ensure!(get.starts_with("calls=2,usec="), "{get}");
    ensure!(get.contains(",rejected_calls=1,failed_calls=0"), "{get}");
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
    ensure!(
        client.info_of("stats")?.number("keyspace_hits")? == 0,
        "RESETSTAT resets"
    );
    client.expect("CMS.QUERY missing a", "-CMS: key does not exist\r\n")?;
    ensure!(client.info_of("errorstats")?.text("errorstat_CMS_")? == "count=1");
    Ok(())
}

fn info_names_the_version_and_the_poller(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    if let Some(poller) = setup.poller {
        for (name, value) in [
            ("redis_version", "8.8.0"),
            ("server_name", "dovetail"),
            ("multiplexing_api", poller),
        ] {
            client.info_of("server")?.expect(name, value)?;
        }
        ensure!(
            !client
                .info_of("server")?
                .text("dovetail_version")?
                .is_empty(),
            "a version"
        );
    }
    Ok(())
}

fn info_is_verbatim_text_in_resp3(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client_resp3()?;
    for command in [
        "INFO",
        "INFO nosuch",
        "CLIENT LIST",
        "CLIENT INFO",
        "LOLWUT",
        "MEMORY DOCTOR",
    ] {
        let reply = client.say(command)?;
        let Value::Verbatim(bytes) = &reply else {
            anyhow::bail!("{command}: {reply}")
        };
        ensure!(bytes.starts_with(b"txt:"), "{command}: {reply}");
    }
    Ok(())
}

fn info_counts_connected_clients(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut watcher = server.client()?;
    let mut blocked = server.client()?;
    blocked.send(&["WAIT", "1", "0"])?;
    watcher.await_field("blocked_clients", "1")?;
    watcher.await_clients(2)?;
    drop(blocked);
    watcher.await_clients(1)
}

fn expired_keys_are_removed_and_counted(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for key in 0..100 {
        let reply = client.say(&format!("SET key:{key} v PX 1"))?;
        ensure!(!reply.is_error(), "{reply}");
    }
    until("keys that are never read expire", || {
        Ok((client.say("DBSIZE")?.integer() == Some(0)).then_some(()))
    })?;
    ensure!(
        client.info_of("stats")?.number("expired_keys")? == 100,
        "all are counted"
    );
    Ok(())
}

fn slow_commands_are_logged(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("CLIENT SETNAME me", "+OK\r\n")?;
    client.expect("CONFIG SET slowlog-log-slower-than 15000", "+OK\r\n")?;
    client.expect("DEBUG SLEEP 0.02", "+OK\r\n")?;
    let log = client.say("SLOWLOG GET")?.items().context("an array")?;
    let entry = log.first().and_then(Value::items).context("an entry")?;
    ensure!(entry.len() == 6, "{log:?}");
    ensure!(
        entry[2].integer().is_some_and(|micros| micros >= 20_000),
        "{}",
        entry[2]
    );
    ensure!(
        entry[3] == Value::bulks(&["DEBUG", "SLEEP", "0.02"]),
        "{}",
        entry[3]
    );
    ensure!(entry[4].text() == client.local_address()?, "{}", entry[4]);
    ensure!(entry[5].text() == "me", "{}", entry[5]);
    client.expect("SLOWLOG RESET", "+OK\r\n")?;
    client.expect("SLOWLOG LEN", ":0\r\n")?;
    client.expect("CONFIG SET slowlog-log-slower-than 0", "+OK\r\n")?;
    let many: Vec<String> = std::iter::once("MGET".to_owned())
        .chain((0..40).map(|n| n.to_string().repeat(if n == 1 { 200 } else { 1 })))
        .collect();
    client.call(&many)?;
    let log = client.say("SLOWLOG GET 1")?.items().context("an array")?;
    let args = log[0]
        .items()
        .and_then(|entry| entry[3].items())
        .context("arguments")?;
    ensure!(args.len() == 32, "{} arguments are kept", args.len());
    ensure!(args[31].text() == "... (10 more arguments)", "{}", args[31]);
    ensure!(
        args[2].text().ends_with("... (72 more bytes)"),
        "{}",
        args[2]
    );
    Ok(())
}

fn large_requests_and_replies_are_logged(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("commandlog-request-larger-than", "36")
        .option("commandlog-reply-larger-than", "14")
        .start()?;
    let mut client = server.client()?;
    client.expect("SET key 1234567", "+OK\r\n")?;
    client.expect("GET key", "$7\r\n1234567\r\n")?;
    client.expect("SET key 12345678", "+OK\r\n")?;
    client.expect("GET key", "$8\r\n12345678\r\n")?;
    let large = "x".repeat(100_000);
    client.expect(&format!("SET key {large}"), "+OK\r\n")?;
    client.say("GET key")?;
    let mut expect = |log: &str, amounts: &[i64], words: [&str; 2]| -> Result<()> {
        let entries = client.say(&format!("COMMANDLOG GET -1 {log}"))?;
        let entries = entries.items().context("an array")?;
        let found: Vec<_> = entries
            .iter()
            .filter_map(Value::items)
            .filter(|entry| entry[3].items().is_some_and(|it| it[0].text() == words[0]))
            .map(|entry| (entry[2].integer().unwrap_or(-1), entry[3].clone()))
            .collect();
        let sizes: Vec<i64> = found.iter().map(|(size, _)| *size).collect();
        ensure!(sizes == amounts, "{log}: {found:?}");
        let key = found[0].1.items().map(|words| words[1].text());
        ensure!(key.as_deref() == Some(words[1]), "{log}: {key:?}");
        Ok(())
    };
    expect("large-request", &[100_033, 36], ["SET", "key"])?;
    expect("large-reply", &[100_011, 14], ["GET", "key"])?;
    client.expect("COMMANDLOG RESET large-reply", "+OK\r\n")?;
    client.expect("COMMANDLOG LEN large-reply", ":0\r\n")?;
    client.expect("CONFIG SET commandlog-request-larger-than -1", "+OK\r\n")?;
    client.expect("COMMANDLOG RESET large-request", "+OK\r\n")?;
    client.expect("SET key 12345678", "+OK\r\n")?;
    client.expect("COMMANDLOG LEN large-request", ":0\r\n")
}

fn the_slow_log_never_exceeds_its_maximum_length(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("slowlog-log-slower-than", "0")
        .start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET slowlog-max-len 5", "+OK\r\n")?;
    for _ in 0..20 {
        client.expect("PING", "+PONG\r\n")?;
    }
    client.expect("SLOWLOG LEN", ":5\r\n")?;
    ensure!(
        client
            .say("SLOWLOG GET -1")?
            .items()
            .is_some_and(|log| log.len() == 5),
        "five"
    );
    ensure!(
        client
            .say("SLOWLOG GET 2")?
            .items()
            .is_some_and(|log| log.len() == 2),
        "two"
    );
    Ok(())
}

fn latency_spikes_are_recorded(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("latency-monitor-threshold", "10")
        .start()?;
    let mut client = server.client()?;
    client.expect("DEBUG SLEEP 0.03", "+OK\r\n")?;
    let latest = client.say("LATENCY LATEST")?.items().context("an array")?;
    let event = latest
        .iter()
        .filter_map(Value::items)
        .find(|event| event[0].text() == "command")
        .with_context(|| format!("no event `command` in {latest:?}"))?;
    ensure!(
        event[3].integer().is_some_and(|worst| worst >= 30),
        "{event:?}"
    );
    let history = client
        .say("LATENCY HISTORY command")?
        .items()
        .context("an array")?;
    ensure!(!history.is_empty(), "a sample is kept");
    ensure!(
        client
            .say("LATENCY GRAPH command")?
            .text()
            .contains("command"),
        "a graph"
    );
    client.expect("LATENCY RESET command", ":1\r\n")?;
    client.expect("LATENCY LATEST", "*0\r\n")
}

fn latency_histogram_counts_calls(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for _ in 0..3 {
        client.say("GET k")?;
    }
    let reply = client
        .say("LATENCY HISTOGRAM get")?
        .items()
        .context("an array")?;
    ensure!(reply.len() == 2 && reply[0].text() == "get", "{reply:?}");
    let parts = reply[1].items().context("calls and histogram")?;
    ensure!(
        parts[0].text() == "calls" && parts[1] == Value::Integer(3),
        "{parts:?}"
    );
    ensure!(parts[2].text() == "histogram_usec", "{parts:?}");
    Ok(())
}

fn help_is_a_list_of_lines(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for name in [
        "CLIENT", "COMMAND", "CONFIG", "DEBUG", "LATENCY", "MEMORY", "OBJECT", "PUBSUB",
    ]
    .iter()
    .chain(&["SLOWLOG"])
    {
        let reply = client.say(&format!("{name} HELP"))?;
        let lines = reply
            .items()
            .with_context(|| format!("{name} HELP: {reply}"))?;
        ensure!(
            lines.iter().all(|line| matches!(line, Value::Simple(_))),
            "{reply}"
        );
        let first = lines.first().map(Value::text).unwrap_or_default();
        ensure!(first.starts_with(name), "{name} HELP begins with {first:?}");
        ensure!(lines.len() > 3, "{name} HELP is short: {reply}");
    }
    Ok(())
}

fn command_docs_describes_every_command(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client_resp3()?;
    for name in scope::COMMANDS {
        let reply = client.say(&format!("COMMAND DOCS {name}"))?;
        let Value::Map(commands) = &reply else {
            anyhow::bail!("COMMAND DOCS {name}: {reply}")
        };
        let (known, docs) = commands
            .first()
            .with_context(|| format!("no docs of {name}"))?;
        ensure!(known.text() == *name, "{name}: {known}");
        let Value::Map(docs) = docs else {
            anyhow::bail!("docs of {name}: {docs}")
        };
        let of = |field: &str| docs.iter().find(|(key, _)| key.text() == field);
        for field in ["summary", "since", "group"] {
            let text = of(field).map(|(_, value)| value.text()).unwrap_or_default();
            ensure!(!text.is_empty(), "{name} has no {field}");
        }
    }
    Ok(())
}

fn info_and_command_name_the_modules(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let server = setup.start()?;
    let mut client = server.client()?;
    let info = client.say("INFO modules")?.text();
    let line = "module:name=ReJSON,ver=80800,api=1,filters=0,usedby=[],using=[],options=[]\r\n";
    ensure!(info.contains(line), "{info}");
    for (request, part, is_there) in [
        ("COMMAND INFO json.get", "+module\r\n", true),
        ("COMMAND INFO get", "+module\r\n", false),
        ("COMMAND DOCS bf.add", "module\r\n$2\r\nbf\r\n", true),
        ("COMMAND DOCS", "ft.aggregate", true),
        ("COMMAND LIST FILTERBY MODULE bf", "bf.add", true),
        ("COMMAND LIST FILTERBY MODULE bf", "json.get", false),
    ] {
        let reply = client.say(request)?.encode();
        let reply = String::from_utf8_lossy(&reply);
        ensure!(reply.contains(part) == is_there, "{request}: {reply}");
    }
    Ok(())
}

fn command_count_and_list_agree(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let count = client.say("COMMAND COUNT")?.integer().context("a number")?;
    for command in ["COMMAND", "COMMAND LIST", "COMMAND INFO"] {
        let entries = client.say(command)?.items().context("an array")?;
        let length = entries
            .iter()
            .filter(|entry| !entry.text().contains('|'))
            .count();
        ensure!(
            i64::try_from(length)? == count,
            "{command} has {length} of {count}"
        );
    }
    Ok(())
}

fn digest(client: &mut Client) -> Result<String> {
    let digest = client.say("DEBUG DIGEST")?.text();
    ensure!(digest.len() == 40, "{digest:?}");
    Ok(digest)
}

fn equal_datasets_have_equal_digests(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let zeros = "0".repeat(40);
    ensure!(digest(&mut client)? == zeros, "nothing has no digest");
    client.say("MSET a 1 b 2 c three")?;
    let first = digest(&mut client)?;
    ensure!(first != zeros, "something has one");
    client.say("SET b 3")?;
    ensure!(digest(&mut client)? != first, "a value counts");
    client.say("FLUSHALL")?;
    for command in ["SET c thr", "SET b 1", "APPEND c ee", "INCR b", "SET a 1"] {
        client.say(command)?;
    }
    ensure!(digest(&mut client)? == first, "order and history don't");
    client.say("RENAME a z")?;
    ensure!(digest(&mut client)? != first, "a name counts");
    client.say("RENAME z a")?;
    client.say("SELECT 1")?;
    client.say("SWAPDB 0 1")?;
    ensure!(digest(&mut client)? != first, "the database counts");
    client.say("FLUSHALL")?;
    ensure!(digest(&mut client)? == zeros, "the dataset is empty");
    client.say("MSET x 12 y 12 z 13")?;
    let values = client
        .say("DEBUG DIGEST-VALUE x y z")?
        .items()
        .context("an array")?;
    ensure!(
        values[0] == values[1] && values[1] != values[2],
        "{values:?}"
    );
    Ok(())
}

fn memory_commands_report_plausible_values(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let long = "x".repeat(10_000);
    client.call(&["MSET", "short", "x", "long", &long])?;
    let short = client
        .say("MEMORY USAGE short")?
        .integer()
        .context("a number")?;
    let long = client
        .say("MEMORY USAGE long")?
        .integer()
        .context("a number")?;
    ensure!(
        short > 0 && long >= short + 9_000,
        "{short} and {long} bytes"
    );
    let stats = client.say("MEMORY STATS")?.items().context("a list")?;
    let names: Vec<String> = stats.iter().step_by(2).map(Value::text).collect();
    for name in [
        "peak.allocated",
        "total.allocated",
        "startup.allocated",
        "replication.backlog",
        "clients.slaves",
        "clients.normal",
        "aof.buffer",
        "db.0",
        "overhead.total",
        "keys.count",
        "keys.bytes-per-key",
        "dataset.bytes",
        "dataset.percentage",
        "fragmentation",
    ] {
        ensure!(
            names.iter().any(|known| known == name),
            "MEMORY STATS has no {name}: {names:?}"
        );
    }
    let before: i64 = client.info_of("memory")?.parse("used_memory")?;
    client.say("DEBUG POPULATE 10000 key 1000")?;
    let after: i64 = client.info_of("memory")?.parse("used_memory")?;
    ensure!(
        after - before > 9_000_000,
        "10 MB more make {}",
        after - before
    );
    Ok(())
}

fn debug_object_shows_the_encoding(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.say("SET k value")?;
    let text = client.say("DEBUG OBJECT k")?.text();
    for part in [
        "refcount:1",
        "encoding:embstr",
        "serializedlength:",
        "lru:",
        "lru_seconds_idle:",
    ] {
        ensure!(text.contains(part), "{text}");
    }
    Ok(())
}

each_poller!(
    info_has_all_sections_and_fields,
    info_keysizes_has_a_histogram_for_each_type,
    info_counts_active_expiry_slow_commands_and_pipelines,
    info_values_are_correct,
    info_debug_describes_the_event_loop,
    forks_are_reported_to_the_latency_monitor,
    info_names_the_version_and_the_poller,
    info_is_verbatim_text_in_resp3,
    info_counts_connected_clients,
    expired_keys_are_removed_and_counted,
    slow_commands_are_logged,
    large_requests_and_replies_are_logged,
    the_slow_log_never_exceeds_its_maximum_length,
    latency_spikes_are_recorded,
    latency_histogram_counts_calls,
    help_is_a_list_of_lines,
    command_docs_describes_every_command,
    command_count_and_list_agree,
    info_and_command_name_the_modules,
    equal_datasets_have_equal_digests,
    memory_commands_report_plausible_values,
    debug_object_shows_the_encoding,
);
