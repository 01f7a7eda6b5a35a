//! Compares replies about replication with those of redis-server: errors of replicas, ROLE, INFO, WAIT.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::Findings;
use dovetail_tests::oracle::launch_redis7;
use dovetail_tests::proxy::{Direction, Proxy, ProxyConditions};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from, start_chain,
};
use dovetail_tests::setup::Setup;
use dovetail_tests::value::Value;
use dovetail_tests::{Launch, Server, one_poller, until};

one_poller! {
    #[ignore = "needs Redis 7.0"]
    a_replica_refuses_writes_with_the_errors_of_redis,
    #[ignore = "needs Redis 7.0"]
    role_and_info_have_the_fields_of_redis_in_the_same_order,
    #[ignore = "needs Redis 7.0"]
    wait_and_waitaof_count_replicas_as_redis_does,
    #[ignore = "needs Redis 7.0"]
    min_replicas_to_write_refuses_writes_without_enough_replicas,
    waitaof_counts_a_new_replica_only_once_its_aof_has_the_snapshot,
    the_log_names_each_request_for_a_sync_and_each_error_for_a_replica,
    a_replica_connects_from_bind_source_addr,
}

/// Sends the same commands to both replicas and compares the replies.
fn compare(replicas: [&Server; 2], lines: &[&str], findings: &mut Findings) -> Result<()> {
    let [mut ours, mut theirs] = [replicas[0].client()?, replicas[1].client()?];
    for line in lines {
        let got = ours.say(line)?;
        let want = theirs.say(line)?;
        let same = (|| {
            ensure!(got == want, "{got}, not {want}");
            Ok(())
        })();
        findings.row(line, same);
    }
    Ok(())
}

fn a_replica_refuses_writes_with_the_errors_of_redis(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    primary.client()?.expect("SET key value", "+OK\r\n")?;
    let ours = setup.start()?;
    let theirs = launch_redis7()?.start()?;
    let proxy = Proxy::to(primary.port())?;
    for replica in [&ours, &theirs] {
        replicate_from(replica, proxy.port())?;
        await_replication(replica)?;
    }
    let mut findings = Findings::default();
    let online = [
        "GET key",
        "SET key other",
        "DEL none",
        "INCR key",
        "PUBLISH news hello",
        "EVAL return(redis.call('SET','key','x')) 0",
        "EVAL return(redis.call('GET','key')) 0",
        "EVAL_RO return(redis.call('GET','key')) 0",
        "MULTI",
        "SET key other",
        "EXEC",
        "MULTI",
        "GET key",
        "EXEC",
        "BLPOP none 0",
        "FLUSHALL",
        "SWAPDB 0 1",
        "WAIT 0 0",
        "REPLICAOF 127.0.0.1 none",
        "REPLICAOF 127.0.0.1 99999",
        "REPLCONF foo bar",
        "REPLCONF capa",
        "EXPIRE key 100",
        "GETEX key",
        "GETEX key PERSIST",
        "SORT key STORE other",
    ];
    compare([&ours, &theirs], &online, &mut findings)?;
    proxy.refuse(true);
    proxy.cut();
    for replica in [&ours, &theirs] {
        let mut client = replica.client()?;
        client.await_field("master_link_status", "down")?;
        client.expect("CONFIG SET replica-serve-stale-data no", "+OK\r\n")?;
    }
    let stale = [
        "GET key",
        "SET key other",
        "PING",
        "ECHO hello",
        "DBSIZE",
        "MULTI",
        "GET key",
        "EXEC",
        "EVAL return(1) 0",
        "PSYNC ? -1",
        "CONFIG GET replica-serve-stale-data",
        "PUBLISH news hello",
        "SELECT 1",
        "COMMAND COUNT extra",
    ];
    compare([&ours, &theirs], &stale, &mut findings)?;
    findings.verdict()
}

/// The field names of INFO replication. Of numbered fields only the first one counts.
fn names(server: &Server) -> Result<Vec<String>> {
    let info = server.client()?.info_of("replication")?;
    Ok(info.fields().map(|(name, _)| name.to_owned()).collect())
}

/// Checks that Dovetail has all fields of Redis in the same order. It may have further ones.
fn ensure_fields(ours: &Server, theirs: &Server) -> Result<()> {
    let got = names(ours)?;
    let want = names(theirs)?;
    let common: Vec<_> = got.iter().filter(|name| want.contains(name)).collect();
    let want: Vec<_> = want.iter().collect();
    ensure!(common == want, "{got:?} lacks something of {want:?}");
    Ok(())
}

/// The reply to ROLE without ports and offsets.
fn role(server: &Server) -> Result<Value> {
    let mut items = server.client()?.say("ROLE")?.items().context("ROLE")?;
    for item in &mut items {
        if matches!(item, Value::Integer(number) if *number > 0) {
            *item = Value::Integer(1);
        }
    }
    Ok(Value::Array(items))
}

fn role_and_info_have_the_fields_of_redis_in_the_same_order(setup: &Setup) -> Result<()> {
    let ours = quick_replication(setup.launch());
    let theirs = quick_replication(launch_redis7()?);
    let mut findings = Findings::default();
    let mine = ours.start()?;
    let other = theirs.start()?;
    findings.row("alone", ensure_fields(&mine, &other));
    let mut rows = Vec::new();
    for launch in [&ours, &theirs] {
        let limited = launch.clone().option("min-replicas-to-write", "1");
        let servers = start_chain(&[limited, launch.clone()])?;
        servers[0]
            .client()?
            .await_info("a replica that is online", |info| {
                Ok(info.online_replicas().count() == 1)
            })?;
        rows.push(servers);
    }
    findings.row("primary", ensure_fields(&rows[0][0], &rows[1][0]));
    findings.row("replica", ensure_fields(&rows[0][1], &rows[1][1]));
    let shape = |server: &Server| -> Result<Vec<String>> {
        let replica = server.client()?.info()?.record("slave0")?;
        Ok(replica
            .fields()
            .map(|(name, _)| name.to_owned())
            .take(5)
            .collect())
    };
    ensure!(
        shape(&rows[0][0])? == shape(&rows[1][0])?,
        "the fields of slave0"
    );
    for (ours, theirs) in rows[0].iter().zip(&rows[1]) {
        // Ports differ.
        let kinds = |value: Value| -> Result<Vec<_>> {
            let items = value.items().context("ROLE")?;
            Ok(items.iter().map(std::mem::discriminant).collect())
        };
        let got = role(ours)?;
        let want = role(theirs)?;
        ensure!(
            kinds(got.clone())? == kinds(want.clone())?,
            "{got}, not {want}"
        );
    }
    drop(rows.iter_mut().map(|row| row.remove(0)).collect::<Vec<_>>());
    for row in &rows {
        row[0].client()?.await_field("master_link_status", "down")?;
    }
    findings.row("left", ensure_fields(&rows[0][0], &rows[1][0]));
    findings.verdict()
}

fn waitaof_counts_a_new_replica_only_once_its_aof_has_the_snapshot(setup: &Setup) -> Result<()> {
    // Before its first replica, a primary without an AOF stays at offset 0, which any acknowledgement reaches.
    let primary = quick_replication(setup.launch()).start()?;
    let mut client = primary.client()?;
    client.expect("SET key value", "+OK\r\n")?;

    let logging = setup.launch().option("appendonly", "yes");
    let stalling = logging.clone().option("snapshot-method", "fork");
    let rewriting = stalling.option("rdb-key-save-delay", "600000000").start()?;
    replicate_from(&rewriting, primary.port())?;
    client.expect("WAITAOF 0 1 0", "*2\r\n:0\r\n:1\r\n")?;

    // The rewrite never ends, so only the received snapshot can have the key.
    let port = rewriting.port();
    let mut restarted = logging.spawn_in(rewriting.into_dir(), port)?;
    restarted.wait_ready()?;
    restarted.client()?.expect("GET key", "$5\r\nvalue\r\n")
}

fn wait_and_waitaof_count_replicas_as_redis_does(setup: &Setup) -> Result<()> {
    let logs = |launch: Launch| launch.option("appendonly", "yes");
    let primary = logs(quick_replication(setup.launch())).start()?;
    let first = logs(setup.launch()).start()?;
    let second = launch_redis7()?.start()?;
    let mut client = primary.client()?;
    client.expect("SET key value", "+OK\r\n")?;
    client.expect("WAIT 1 10", ":0\r\n")?;
    let proxy = Proxy::to(primary.port())?;
    replicate_from(&first, primary.port())?;
    replicate_from(&second, proxy.port())?;
    await_same_offset(&[&primary, &first, &second])?;
    client.expect("SET key other", "+OK\r\n")?;
    client.expect("WAIT 2 0", ":2\r\n")?;
    client.expect("WAIT 1 0", ":2\r\n")?;
    // The second replica has no log, so only the first one counts for WAITAOF.
    client.expect("SET key third", "+OK\r\n")?;
    client.expect("WAITAOF 1 1 0", "*2\r\n:1\r\n:1\r\n")?;
    client.expect("WAITAOF 1 2 50", "*2\r\n:1\r\n:1\r\n")?;
    let silent = ProxyConditions {
        silent: true,
        ..ProxyConditions::default()
    };
    proxy.set(Direction::ToServer, silent);
    client.expect("SET key fourth", "+OK\r\n")?;
    client.expect("WAIT 2 50", ":1\r\n")?;
    let mut waiting = primary.client()?;
    waiting.expect("SET key fifth", "+OK\r\n")?;
    waiting.send(&["WAIT", "2", "0"])?;
    proxy.set(Direction::ToServer, ProxyConditions::default());
    ensure!(waiting.read()? == Value::Integer(2));
    Ok(())
}

fn min_replicas_to_write_refuses_writes_without_enough_replicas(setup: &Setup) -> Result<()> {
    let limits = |launch: Launch| {
        quick_replication(launch)
            .option("min-replicas-to-write", "1")
            .option("min-replicas-max-lag", "2")
    };
    let ours = limits(setup.launch()).start()?;
    let theirs = limits(launch_redis7()?).start()?;
    let lines = [
        "SET key value",
        "GET key",
        "EVAL return(redis.call('SET','k','v')) 0",
        "DEL key",
    ];
    let mut findings = Findings::default();
    compare([&ours, &theirs], &lines, &mut findings)?;
    let replica = setup.start()?;
    let proxy = Proxy::to(ours.port())?;
    replicate_from(&replica, proxy.port())?;
    let mut client = ours.client()?;
    let mut await_answer = |wanted: &str| {
        until(wanted, || {
            let reply = client.say("SET key value")?;
            Ok(reply.text().starts_with(wanted).then_some(()))
        })
    };
    await_answer("OK")?;
    let silent = ProxyConditions {
        silent: true,
        ..ProxyConditions::default()
    };
    proxy.set(Direction::ToServer, silent);
    await_answer("NOREPLICAS Not enough good replicas to write.")?;
    proxy.set(Direction::ToServer, ProxyConditions::default());
    await_answer("OK")?;
    findings.verdict()
}

fn the_log_names_each_request_for_a_sync_and_each_error_for_a_replica(setup: &Setup) -> Result<()> {
    let mut primary = quick_replication(setup.launch()).start()?;
    let error = "-ERR value is not an integer or out of range\r\n";
    primary.client()?.expect("PSYNC ? none", error)?;
    primary.wait_log(":<unknown-replica-port> asks for synchronization but with a wrong offset")?;
    let mut replica = primary.client()?;
    replica.expect("REPLCONF listening-port 7001", "+OK\r\n")?;
    replica.send(&["PSYNC", "?", "-1"])?;
    primary.wait_log("Replica 127.0.0.1:7001 asks for synchronization")?;
    replica.send(&["NONSENSE"])?;
    primary.wait_log(
        "== CRITICAL == This master is sending an error to its replica: 'unknown command 'NONSENSE'",
    )?;
    let mut replica = setup.start()?;
    replica.client()?.expect("SET old value", "+OK\r\n")?;
    replicate_from(&replica, primary.port())?;
    replica.wait_log("MASTER <-> REPLICA sync: Loading DB in memory")
}

fn a_replica_connects_from_bind_source_addr(setup: &Setup) -> Result<()> {
    let primary = quick_replication(setup.launch()).start()?;
    let replica = setup.start()?;
    let mut client = replica.client()?;
    let refusal = client.say("CONFIG SET bind-source-addr non/sense")?;
    ensure!(
        refusal.text().contains("must be an IP address"),
        "{refusal}"
    );
    let mut seen_at = |address: &str, ip: &str| -> Result<()> {
        let line = format!("CONFIG SET bind-source-addr {address}");
        client.expect(&line, "+OK\r\n")?;
        client.expect("REPLICAOF NO ONE", "+OK\r\n")?;
        replicate_from(&replica, primary.port())?;
        until(ip, || {
            let first = primary.client()?.info()?.replicas().next();
            Ok(first
                .filter(|replica| replica.get("ip") == Some(ip))
                .map(drop))
        })
    };
    seen_at("127.0.0.2", "127.0.0.2")?;
    // Only the system's resolver understands this form, so it counts as a host name.
    seen_at("127.3", "127.0.0.3")?;
    seen_at("127.3", "127.0.0.3")?;
    // This machine does not have the address, so the system chooses one.
    seen_at("192.0.2.1", "127.0.0.1")
}
