//! Programs from Debian's packages: nutcracker, prometheus-redis-exporter, promtool, ccache, and PHP with phpredis and Symfony
//! Messenger.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, ensure};
use dovetail_tests::oracle::on_path;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::programs::{Background, run};
use dovetail_tests::{Address, Client, Server, Setup, Value, each_poller};

fn tool(name: &str) -> Result<Command> {
    // The PATH of ordinary users lacks this folder.
    let daemon = Path::new("/usr/sbin").join(name);
    let found = on_path(name).or_else(|| Some(daemon).filter(|path| path.is_file()));
    let program = found
        .with_context(|| format!("{name} is missing: `cargo x setup --programs` installs it"))?;
    Ok(Command::new(program))
}

/// A proxy that spreads the keys over these servers. Returns it with the address that it listens on.
fn start_proxy(dir: &TempDir, servers: &[Server]) -> Result<(Background, Address)> {
    let socket = dir.path().join("proxy.sock");
    let mut text = format!(
        "pool:\n  listen: {}\n  redis: true\n  hash: fnv1a_64\n  distribution: ketama\n  servers:\n",
        socket.display()
    );
    for (number, server) in servers.iter().enumerate() {
        text.push_str(&format!("   - 127.0.0.1:{}:1 s{number}\n", server.port()));
    }
    let file = dir.path().join("proxy.yml");
    fs::write(&file, text)?;
    let mut command = tool("nutcracker")?;
    command.arg("--conf-file").arg(file);
    command.args(["--stats-addr", "127.0.0.1", "--stats-port"]);
    command.arg(free_port()?.to_string());
    let mut proxy = Background::start(&mut command, dir.path().join("proxy.log"))?;
    let address = Address::Unix(socket);
    proxy.until("nutcracker listens", || {
        Ok(Client::connect(&address).ok().map(drop))
    })?;
    Ok((proxy, address))
}

fn nutcracker_spreads_keys_over_servers(setup: &Setup) -> Result<()> {
    const KEYS: usize = 300;
    let servers = [setup.start()?, setup.start()?, setup.start()?];
    let dir = TempDir::new()?;
    let (_proxy, address) = start_proxy(&dir, &servers)?;
    let mut client = Client::connect(&address)?;
    let names: Vec<String> = (0..KEYS).map(|n| format!("key:{n}")).collect();
    let pairs = names.iter().flat_map(|name| [name.as_str(), name]);
    let words: Vec<&str> = ["MSET"].into_iter().chain(pairs).collect();
    let written = client.call(&words)?.encode();
    ensure!(written == b"+OK\r\n", "MSET: {written:?}");
    let words = ["MGET"].into_iter().chain(names.iter().map(String::as_str));
    let read = client.call(&words.collect::<Vec<_>>())?;
    let values = names
        .iter()
        .map(|name| Value::Bulk(name.clone().into_bytes()));
    ensure!(read == Value::Array(values.collect()), "MGET: {read:?}");
    client.expect(
        "EVAL return(redis.call('GET',KEYS[1])) 1 key:7",
        "$5\r\nkey:7\r\n",
    )?;
    client.expect(
        "INCR key:7",
        "-ERR value is not an integer or out of range\r\n",
    )?;
    let mut sum = 0;
    for server in &servers {
        let size = server
            .client()?
            .say("DBSIZE")?
            .integer()
            .context("DBSIZE")?;
        ensure!(size > 0, "a server has no keys");
        sum += size;
    }
    ensure!(usize::try_from(sum)? == KEYS, "{sum} keys on all servers");
    client.expect("DEL key:1 key:2 key:3 key:4 nosuch", ":4\r\n")
}

/// The exporter's page. `None` while it does not listen.
fn metrics(port: u16) -> Result<Option<String>> {
    let Ok(mut stream) = TcpStream::connect(("127.0.0.1", port)) else {
        return Ok(None);
    };
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut page = String::new();
    stream.read_to_string(&mut page)?;
    Ok(Some(page))
}

#[test]
fn the_alerting_rules_fire_only_for_their_problems() -> Result<()> {
    let tests =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/ecosystem/programs/alerts.yml");
    run(tool("promtool")?.args(["test", "rules"]).arg(tests), b"").map(drop)
}

fn prometheus_exporter_reads_metrics(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("MSET a 1 b 2", "+OK\r\n")?;
    client.expect("RPUSH jobs 1 2 3", ":3\r\n")?;
    client.expect("SET session x EX 1000", "+OK\r\n")?;
    let dir = TempDir::new()?;
    let port = free_port()?;
    let mut command = tool("prometheus-redis-exporter")?;
    command.arg(format!("-redis.addr=redis://127.0.0.1:{}", server.port()));
    command.arg(format!("-web.listen-address=127.0.0.1:{port}"));
    command.arg("-check-single-keys=jobs");
    let mut exporter = Background::start(&mut command, dir.path().join("exporter.log"))?;
    let page = exporter.until("the exporter answers", || metrics(port))?;
    for line in [
        "redis_up 1",
        "redis_exporter_last_scrape_error{err=\"\"} 0",
        "redis_db_keys{db=\"db0\"} 4",
        "redis_db_keys_expiring{db=\"db0\"} 1",
        "redis_key_size{db=\"db0\",key=\"jobs\"} 3",
        "redis_commands_total{cmd=\"rpush\"} 1",
        "redis_connected_slaves 0",
    ] {
        ensure!(
            page.lines().any(|found| found == line),
            "no `{line}` in\n{page}"
        );
    }
    let names: BTreeSet<&str> = page
        .lines()
        .filter(|line| line.starts_with("redis_"))
        .filter_map(|line| line.split(['{', ' ']).next())
        .collect();
    ensure!(names.len() > 100, "only {} metrics: {names:?}", names.len());
    Ok(())
}

/// Compiles a file on a machine with an empty cache of its own. Returns the statistics of ccache.
fn compile(dir: &Path, machine: &str, server: &Server) -> Result<(PathBuf, String)> {
    let object = dir.join(format!("{machine}.o"));
    let ccache = || -> Result<Command> {
        let mut command = tool("ccache")?;
        command.current_dir(dir);
        command.env("CCACHE_DIR", dir.join(machine));
        let storage = format!("redis://127.0.0.1:{}", server.port());
        command.env("CCACHE_REMOTE_STORAGE", storage);
        Ok(command)
    };
    run(ccache()?.args(["cc", "-c", "a.c", "-o"]).arg(&object), b"")?;
    Ok((object, run(ccache()?.arg("--print-stats"), b"")?))
}

fn ccache_compiles_once_for_two_machines(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let dir = TempDir::new()?;
    fs::write(dir.path().join("a.c"), "int f(int x) { return x + 1; }\n")?;
    let (first, before) = compile(dir.path(), "first", &server)?;
    let (second, after) = compile(dir.path(), "second", &server)?;
    for (text, line) in [
        (&before, "cache_miss\t1"),
        (&before, "remote_storage_miss\t1"),
        (&after, "cache_miss\t0"),
        (&after, "remote_storage_hit\t1"),
        (&after, "remote_storage_error\t0"),
    ] {
        ensure!(
            text.lines().any(|found| found == line),
            "no `{line}` in\n{text}"
        );
    }
    ensure!(fs::read(first)? == fs::read(second)?, "the objects differ");
    Ok(())
}

fn script(name: &str) -> PathBuf {
    Path::new(dovetail_tests::SOURCES)
        .join("ecosystem/programs")
        .join(name)
}

/// One visit of the session `id`. Returns the number of visits so far.
fn visit(server: &Server, id: &str, page: usize) -> Result<usize> {
    let mut php = tool("php")?;
    let path = format!(
        "session.save_path=\"tcp://127.0.0.1:{}?prefix=php:\"",
        server.port()
    );
    for setting in [
        "session.save_handler=redis",
        &path,
        "session.use_cookies=0",
        "session.cache_limiter=",
        "redis.session.locking_enabled=1",
        "redis.session.lock_expire=60",
        "redis.session.lock_retries=-1",
    ] {
        php.arg("-d").arg(setting);
    }
    php.arg(script("sessions.php"))
        .args([id, &page.to_string()]);
    let text = run(&mut php, b"")?;
    text.trim()
        .parse()
        .with_context(|| format!("PHP says {text:?}"))
}

fn php_sessions_are_locked(setup: &Setup) -> Result<()> {
    const VISITS: usize = 12;
    let server = setup.start()?;
    let counts: Result<BTreeSet<usize>> = thread::scope(|scope| {
        let visits: Vec<_> = (0..VISITS)
            .map(|page| {
                scope.spawn({
                    let server = &server;
                    move || visit(server, "ann", page)
                })
            })
            .collect();
        let joined = visits.into_iter().map(|visit| visit.join());
        joined
            .map(|count| count.map_err(|_| anyhow::anyhow!("a visit panicked"))?)
            .collect()
    });
    let counts = counts?;
    ensure!(
        counts == (1..=VISITS).collect(),
        "visits were lost: {counts:?}"
    );
    let mut client = server.client()?;
    client.expect("EXISTS php:ann_LOCK", ":0\r\n")?;
    let stored = client.say("GET php:ann")?.text();
    ensure!(stored.starts_with("visits|i:12;pages|a:12:"), "{stored}");
    Ok(())
}

fn symfony_messenger_handles_each_message(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut php = tool("php")?;
    php.arg(script("message_bus.php"))
        .arg(server.port().to_string());
    let text = run(&mut php, b"")?;
    ensure!(text.contains("all is well"), "{text}");
    Ok(())
}

each_poller!(
    nutcracker_spreads_keys_over_servers,
    prometheus_exporter_reads_metrics,
    ccache_compiles_once_for_two_machines,
    php_sessions_are_locked,
    symfony_messenger_handles_each_message,
);
