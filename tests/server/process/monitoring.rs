//! Monitoring over HTTP: `metrics-port`. Bad visitors must not disturb the clients.

use std::fs;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use dovetail_tests::deadline::TIMEOUT;
use dovetail_tests::durable::{start_in_dir, stop};
use dovetail_tests::process::{Launch, Server, free_port};
use dovetail_tests::setup::{by_depth, usable_pollers};
use dovetail_tests::{Client, Setup, each_poller, until};

/// A connection to `metrics-port`.
pub(crate) struct Visitor(TcpStream);

impl Visitor {
    pub(crate) fn connect(port: u16) -> Result<Self> {
        Self::connect_to(([127, 0, 0, 1], port).into())
    }

    fn connect_to(address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).context("metrics-port")?;
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.set_write_timeout(Some(TIMEOUT))?;
        Ok(Self(stream))
    }

    /// Requests a document. Returns the status line with the headers, and the document.
    pub(crate) fn get(&mut self, path: &str) -> Result<(String, String)> {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        self.0.write_all(request.as_bytes())?;
        self.read()
    }

    fn read(&mut self) -> Result<(String, String)> {
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            let mut byte = [0];
            self.0.read_exact(&mut byte).with_context(|| {
                format!(
                    "the response ends after: {}",
                    String::from_utf8_lossy(&head)
                )
            })?;
            head.push(byte[0]);
        }
        let head = String::from_utf8(head)?;
        let length = head
            .lines()
            .find_map(|line| line.strip_prefix("Content-Length: "))
            .context("Content-Length")?;
        let mut body = vec![0; length.parse()?];
        self.0.read_exact(&mut body)?;
        Ok((head, String::from_utf8(body)?))
    }

    /// Sends as much as the server takes.
    fn send_all(&mut self, bytes: &[u8]) {
        // The server may have closed the connection, as it should.
        let _ignored = self.0.write_all(bytes);
    }

    /// Waits until the server has closed the connection.
    fn await_end(mut self) -> Result<()> {
        // `copy` reads again when a signal interrupts it; a plain `read` would fail the test.
        match std::io::copy(&mut self.0, &mut std::io::sink()) {
            Ok(_) => Ok(()),
            Err(error) if error.kind() == ErrorKind::ConnectionReset => Ok(()),
            Err(error) => Err(error).context("the connection stays open"),
        }
    }
}

/// Starts a server with a metrics port.
pub(crate) fn start(launch: &Launch) -> Result<(Server, u16)> {
    let port = free_port()?;
    let launch = launch.clone().option("metrics-port", &port.to_string());
    Ok((launch.start()?, port))
}

fn the_alerting_rules_use_metrics_and_conditions_that_exist(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let (_server, port) = start(&launch.option("history-retention", "1h 1gb"))?;
    let (_, metrics) = Visitor::connect(port)?.get("/metrics")?;
    let rules = include_str!("../../../docs/prometheus-alerts.yml");
    let conditions = include_str!("../../../docs/reference/alerts.md");

    let expressions = rules.lines().filter(|line| line.contains("expr:"));
    for word in expressions.flat_map(|line| line.split([' ', '(', '{', '"', '|'])) {
        if word.starts_with("dovetail_") || word.starts_with("redis_") {
            ensure!(metrics.contains(&format!("# TYPE {word} ")), "{word}");
        } else if word.contains('-') && word != "-" {
            ensure!(conditions.contains(&format!("## {word}\n")), "{word}");
        }
    }

    let value = |name: &str| -> Result<u64> {
        let text = metrics.lines().find_map(|line| line.strip_prefix(name));
        Ok(text.context(name.to_owned())?.trim().parse()?)
    };
    let free = value("dovetail_disk_free_bytes{directive=\"dir\"}")?;
    ensure!(0 < free && free <= value("dovetail_disk_size_bytes{directive=\"dir\"}")?);
    ensure!(value("redis_memory_used_rss_bytes")? < value("dovetail_memory_limit_bytes")?);
    Ok(())
}

fn documents_are_served_beside_the_clients(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch())?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    let reply = client.call(&["CONFIG", "SET", "maxmemory-policy-db", "1 allkeys-sieve"])?;
    ensure!(!reply.is_error(), "{reply}");
    let mut visitor = Visitor::connect(port)?;
    // The server may still have the connection with which the test has waited for its start.
    let metrics = until("one client is connected", || {
        let (head, metrics) = visitor.get("/metrics")?;
        ensure!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{head}");
        let is_alone = metrics
            .lines()
            .any(|line| line == "redis_connected_clients 1");
        Ok(is_alone.then_some(metrics))
    })?;
    for line in [
        "redis_up 1",
        "redis_db_keys{db=\"db0\"} 1",
        "dovetail_db_info{db=\"db0\",maxmemory_policy=\"noeviction\"} 1",
        "dovetail_db_info{db=\"db1\",maxmemory_policy=\"allkeys-sieve\"} 1",
        "redis_commands_total{cmd=\"set\"} 1",
    ] {
        ensure!(
            metrics.lines().any(|it| it == line),
            "{line} is not in:\n{metrics}"
        );
    }
    for path in [
        "/",
        "/page.css",
        "/page.js",
        "/overview.json",
        "/livez",
        "/readyz",
    ] {
        let (head, body) = visitor.get(path)?;
        ensure!(head.starts_with("HTTP/1.1 200 OK\r\n"), "{path}: {head}");
        ensure!(!body.is_empty(), "{path}");
        client.expect("GET a", "$1\r\n1\r\n")?;
    }
    ensure!(visitor.get("/other")?.0.starts_with("HTTP/1.1 404 "));
    client.expect("GET a", "$1\r\n1\r\n")
}

fn the_port_can_be_opened_and_closed_at_runtime(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(
        "CONFIG GET metrics-port",
        "*2\r\n$12\r\nmetrics-port\r\n$1\r\n0\r\n",
    )?;
    let port = free_port()?;
    client.expect(&format!("CONFIG SET metrics-port {port}"), "+OK\r\n")?;
    let mut visitor = Visitor::connect(port)?;
    ensure!(visitor.get("/livez")?.1 == "ok\n");
    let other: SocketAddr = ([127, 0, 0, 2], port).into();
    ensure!(
        TcpStream::connect(other).is_err(),
        "it listens only on metrics-bind"
    );
    client.expect("CONFIG SET metrics-bind 127.0.0.2", "+OK\r\n")?;
    ensure!(visitor.get("/livez").is_err(), "the old address answers");

    let mut visitor = Visitor::connect_to(other)?;
    ensure!(visitor.get("/livez")?.1 == "ok\n");
    let taken = client.say(&format!("CONFIG SET metrics-port {}", server.port()))?;
    ensure!(taken.is_error(), "{taken}");
    ensure!(visitor.get("/livez")?.1 == "ok\n", "nothing has changed");

    client.expect("CONFIG SET metrics-port 0", "+OK\r\n")?;
    ensure!(visitor.get("/livez").is_err(), "the closed port answers");
    until("the port is closed", || {
        Ok(TcpStream::connect(other).is_err().then_some(()))
    })?;
    client.expect("PING", "+PONG\r\n")
}

fn clients_are_served_while_visitors_misbehave(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch())?;
    let mut client = server.client()?;
    let request = b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let mut useless = Vec::new();
    let mut busy = Vec::new();
    for round in 0..by_depth(10, 100) {
        let mut silent = Visitor::connect(port)?;
        silent.send_all(&request[..round % request.len()]);
        let mut giant = Visitor::connect(port)?;
        giant.send_all(&[b"GET / HTTP/1.1\r\nX: ", [b'x'; 100_000].as_slice()].concat());
        let mut random = Visitor::connect(port)?;
        random.send_all(&[0, 255, b'\r', b'\n', b'*', b'1', b'\n'].repeat(round));
        useless.extend([silent, giant, random]);
        let mut flood = Visitor::connect(port)?;
        flood.send_all(&request.repeat(50));
        busy.push(flood);
        client.expect("PING", "+PONG\r\n")?;
    }
    ensure!(Visitor::connect(port)?.get("/livez")?.1 == "ok\n");
    for visitor in useless {
        visitor.await_end()?;
    }
    client.expect("PING", "+PONG\r\n")?;
    client.await_clients(1)
}

fn readiness_tells_loading_from_ready(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let mut server = launch.start()?;
    let mut client = server.client()?;
    let keys: Vec<Vec<String>> = (0..3000)
        .map(|n| vec!["SET".to_owned(), format!("k{n}"), "v".to_owned()])
        .collect();
    client.pipeline(&keys)?;
    server.signal("KILL")?;
    server.wait_exit()?;
    let port = free_port()?;
    let launch = launch
        .option("key-load-delay", "5000")
        .option("loading-process-events-interval-bytes", "1024")
        .option("metrics-port", &port.to_string());
    let again = launch.spawn_in(server.into_dir(), free_port()?)?;
    let mut visitor = until("the port is open", || Ok(Visitor::connect(port).ok()))?;
    let (head, word) = visitor.get("/readyz")?;
    ensure!(
        head.starts_with("HTTP/1.1 503 ") && word == "loading\n",
        "{head}{word}"
    );
    ensure!(visitor.get("/livez")?.1 == "ok\n");
    ensure!(
        visitor
            .get("/metrics")?
            .1
            .contains("\nredis_loading_dump_file 1\n")
    );
    Client::connect(&again.address())?.expect("CONFIG SET key-load-delay 0", "+OK\r\n")?;
    until("the server is ready", || {
        let (_, word) = visitor.get("/readyz")?;
        Ok((word == "ready\n").then_some(()))
    })
}

fn a_server_is_not_ready_until_its_loaded_indexes_are_built(setup: &Setup) -> Result<()> {
    const FILL: &str = "for n = 1, 1000 do redis.call('HSET', n, 'n', n) end";
    let (server, port) = start(&setup.launch())?;
    let mut client = server.client()?;
    let mut visitor = Visitor::connect(port)?;
    client.call(&["EVAL", FILL, "0"])?;
    client.expect("FT.CREATE i SCHEMA n TAG", "+OK\r\n")?;
    ensure!(visitor.get("/readyz")?.1 == "ready\n");
    // Without memory, the scan after the load cannot begin. Indexes may exceed the limit by 1 MiB, so use more than that.
    client.expect("SETRANGE ballast 3999999 x", ":4000000\r\n")?;
    client.expect("CONFIG SET maxmemory 1", "+OK\r\n")?;
    client.expect("DEBUG RELOAD", "+OK\r\n")?;
    let (head, word) = visitor.get("/readyz")?;
    ensure!(head.starts_with("HTTP/1.1 503 ") && word == "indexing\n");
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    client.expect("FT.SEARCH i * LIMIT 0 0", "*1\r\n:1000\r\n")?;
    ensure!(visitor.get("/readyz")?.1 == "ready\n");
    Ok(())
}

/// The samples of a metric, with their labels: `name{label="text"} 1`.
fn has_sample(metrics: &str, name: &str, labels: &[&str]) -> bool {
    metrics.lines().any(|line| {
        let Some(rest) = line.strip_prefix(name) else {
            return false;
        };
        let names = rest.split(['{', ',']).skip(1);
        let names = names.filter_map(|label| label.split_once("=\"").map(|(name, _)| name));
        rest.starts_with(['{', ' ']) && names.eq(labels.iter().copied())
    })
}

/// Dashboards that were made for redis_exporter find every metric that they ask for.
fn metrics_have_the_names_types_and_labels_of_the_exporter(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch().option("latency-monitor-threshold", "1"))?;
    let mut client = server.client()?;
    client.expect("SET a 1 EX 1000", "+OK\r\n")?;
    client.expect("DEBUG SLEEP 0.01", "+OK\r\n")?;
    ensure!(client.say("LPUSH a 1")?.is_error());
    let primary = format!("127.0.0.1 {}", server.port());
    let launch = setup.launch().option("appendonly", "yes");
    let (_replica, replica_port) = start(&launch.option("replicaof", &primary))?;
    let mut metrics = String::new();
    until("the replica follows its primary", || {
        let of_replica = Visitor::connect(replica_port)?.get("/metrics")?.1;
        let is_up = of_replica
            .lines()
            .any(|line| line.starts_with("redis_master_link_up{") && line.ends_with(" 1"));
        metrics = of_replica + &Visitor::connect(port)?.get("/metrics")?.1;
        Ok(is_up.then_some(()))
    })?;
    let rows = include_str!("exporter_metrics.txt").lines();
    for row in rows.filter(|line| !line.starts_with('#')) {
        let words: Vec<&str> = row.split(' ').collect();
        let [kind, name, labels @ ..] = words.as_slice() else {
            anyhow::bail!("no metric: {row}");
        };
        let declared = format!("# TYPE {name} {kind}");
        ensure!(
            metrics.lines().any(|line| line == declared),
            "{declared} is missing"
        );
        ensure!(
            has_sample(&metrics, name, labels),
            "there is no sample for: {row}"
        );
    }
    Ok(())
}

fn the_last_backup_is_shown_also_after_a_restart(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let (server, port) = start(&launch)?;
    let sample = |name: &str| -> Result<i64> {
        let metrics = Visitor::connect(port)?.get("/metrics")?.1;
        let prefix = format!("dovetail_hotbackup_last_{name} ");
        let found = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
        Ok(found.context(prefix)?.parse()?)
    };
    ensure!(sample("age_seconds")? == -1 && sample("timestamp_seconds")? == 0);

    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    let backup = PathBuf::from(client.say("HOTBACKUP first")?.text());
    let mut bytes = 0;
    for folder in fs::read_dir(backup)? {
        for file in fs::read_dir(folder?.path())? {
            bytes += file?.metadata()?.len();
        }
    }
    let time = sample("timestamp_seconds")?;
    ensure!(time > 0 && sample("age_seconds")? >= 0);
    ensure!(sample("size_bytes")? == i64::try_from(bytes)?);

    // A failed backup does not count.
    client.expect("SET b 2", "+OK\r\n")?;
    ensure!(client.say("HOTBACKUP first")?.is_error());
    let server = start_in_dir(&launch, stop(server)?)?;
    let mut client = server.client()?;
    ensure!(client.info()?.text("hotbackup_last_time")? == time.to_string());
    ensure!(client.info()?.text("hotbackup_last_size")? == bytes.to_string());
    Ok(())
}

fn each_figure_of_a_cluster_has_a_metric(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch().option("cluster-enabled", "yes"))?;
    let info = server.client()?.cluster_info()?;
    let metrics = Visitor::connect(port)?.get("/metrics")?.1;
    let fields = info.fields().map(|(name, _)| name);
    // The exporter has other names for the numbers of messages.
    let fields = fields.filter(|it| it.starts_with("cluster_") && !it.contains("_messages_"));
    let fields: Vec<_> = fields.collect();
    ensure!(fields.len() > 10, "{info}");
    for field in fields {
        let sample = format!("\nredis_{field} ");
        ensure!(metrics.contains(&sample), "{field} has no metric");
    }
    Ok(())
}

fn health_checks_work_while_a_script_is_running(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch().option("busy-reply-threshold", "1"))?;
    let mut busy = server.client()?;
    busy.send(&["EVAL", "while true do end", "0"])?;
    let mut visitor = Visitor::connect(port)?;
    until("the script counts as slow", || {
        let (head, word) = visitor.get("/readyz")?;
        Ok((head.starts_with("HTTP/1.1 503 ") && word == "busy\n").then_some(()))
    })?;
    ensure!(visitor.get("/livez")?.1 == "ok\n");
    ensure!(visitor.get("/metrics")?.1.contains("\ndovetail_ready 0\n"));
    server.client()?.expect("SCRIPT KILL", "+OK\r\n")?;
    ensure!(busy.read()?.is_error());
    until("the server is ready", || {
        Ok((visitor.get("/readyz")?.1 == "ready\n").then_some(()))
    })
}

/// The sockets move to the new poller, with a request that is not complete.
fn visitors_stay_connected_when_the_poller_changes(setup: &Setup) -> Result<()> {
    let (server, port) = start(&setup.launch())?;
    let mut visitor = Visitor::connect(port)?;
    visitor.0.write_all(b"GET /livez HTTP/1.1\r\n")?;
    for poller in usable_pollers() {
        let changed = server
            .client()?
            .call(&["CONFIG", "SET", "poller", poller])?;
        ensure!(!changed.is_error(), "{changed}");
    }
    visitor.0.write_all(b"Host: localhost\r\n\r\n")?;
    ensure!(visitor.read()?.1 == "ok\n");
    Ok(())
}

each_poller!(
    each_figure_of_a_cluster_has_a_metric,
    the_alerting_rules_use_metrics_and_conditions_that_exist,
    health_checks_work_while_a_script_is_running,
    visitors_stay_connected_when_the_poller_changes,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    metrics_have_the_names_types_and_labels_of_the_exporter,
    documents_are_served_beside_the_clients,
    the_last_backup_is_shown_also_after_a_restart,
    the_port_can_be_opened_and_closed_at_runtime,
    clients_are_served_while_visitors_misbehave,
    readiness_tells_loading_from_ready,
    a_server_is_not_ready_until_its_loaded_indexes_are_built,
);
