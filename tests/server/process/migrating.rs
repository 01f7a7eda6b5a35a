//! MIGRATE between Dovetail servers, to and from redis-server, and to misbehaving targets.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread::{self, JoinHandle};

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{contents, ensure_same};
use dovetail_tests::oracle::redis7;
use dovetail_tests::setup::usable_pollers;
use dovetail_tests::{Client, Server, Setup, Value, each_poller, uninterrupted};

const READING: &str = "-IOERR error or timeout reading to target instance\r\n";
const WRITING: &str = "-IOERR error or timeout writing to target instance\r\n";
const TARGET: &str = "-ERR Target instance replied with error: ";
const BUSY: &str = "BUSYKEY Target key name already exists.\r\n";

/// Creates small and large keys of every type; returns the KEYS argument for MIGRATE.
fn fill(client: &mut Client) -> Result<String> {
    let mut keys = Vec::new();
    let pad = "x".repeat(100);
    for size in [3, 1000] {
        let names = ["string", "list", "set", "hash", "zset"].map(|kind| format!("{kind}-{size}"));
        let commands = ["SET", "RPUSH", "SADD", "HSET", "ZADD"];
        for (at, (name, command)) in names.iter().zip(commands).enumerate() {
            let mut words = vec![command.to_owned(), name.clone()];
            match at {
                0 => words.push(pad.repeat(size)),
                1 | 2 => words.extend((0..size).map(|n| format!("{n}{pad}"))),
                _ => words.extend((0..size).flat_map(|n| [n.to_string(), format!("{n}{pad}")])),
            }
            let reply = client.call(&words)?;
            ensure!(!reply.is_error(), "{command}: {reply}");
        }
        keys.extend(names);
    }
    Ok(keys.join(" "))
}

/// Migrates all keys in one request and checks that they arrive.
fn cross(from: &Server, to: &Server) -> Result<()> {
    let mut here = from.client()?;
    let mut there = to.client()?;
    let port = to.port();
    let keys = fill(&mut here)?;
    let expected = contents(&mut here)?;
    let request = format!("MIGRATE 127.0.0.1 {port}  0 10000 COPY KEYS {keys} nosuch");
    here.expect(&request, "+OK\r\n")?;
    ensure_same(&expected, &contents(&mut there)?)?;
    ensure_same(&expected, &contents(&mut here)?)?;
    // Some of the keys exist at the target already, and some do not.
    there.expect("DEL set-1000 string-3", ":2\r\n")?;
    let request = format!("MIGRATE 127.0.0.1 {port}  0 10000 KEYS {keys}");
    here.expect(&request, &format!("{TARGET}{BUSY}"))?;
    here.expect("DBSIZE", ":8\r\n")?;
    let request = format!("MIGRATE 127.0.0.1 {port}  0 10000 REPLACE KEYS {keys}");
    here.expect(&request, "+OK\r\n")?;
    here.expect("DBSIZE", ":0\r\n")?;
    ensure_same(&expected, &contents(&mut there)?)?;
    here.expect(&request, "+NOKEY\r\n")?;
    // One key with an expiry time, to another database.
    here.expect("SET k v PX 100000", "+OK\r\n")?;
    here.expect(&format!("MIGRATE localhost {port} k 3 1000"), "+OK\r\n")?;
    here.expect("EXISTS k", ":0\r\n")?;
    there.expect("SELECT 3", "+OK\r\n")?;
    there.expect("GET k", "$1\r\nv\r\n")?;
    let left = there.say("PTTL k")?;
    let is_right = matches!(left, Value::Integer(1..=100_000));
    ensure!(is_right, "{left} ms are left");
    here.expect("SET k v", "+OK\r\n")?;
    let request = format!("MIGRATE 127.0.0.1 {port} k 3 1000");
    here.expect(&request, &format!("{TARGET}{BUSY}"))?;
    let request = format!("MIGRATE 127.0.0.1 {port} k 99 1000");
    let error = format!("{TARGET}ERR DB index is out of range\r\n");
    here.expect(&request, &error)?;
    here.expect("GET k", "$1\r\nv\r\n")
}

fn migrate_moves_keys_between_dovetail_servers(setup: &Setup) -> Result<()> {
    cross(&setup.start()?, &setup.start()?)
}

fn migrate_moves_keys_to_redis(setup: &Setup) -> Result<()> {
    cross(&setup.start()?, &redis7()?)
}

fn migrate_moves_keys_from_redis(setup: &Setup) -> Result<()> {
    let from = redis7()?;
    let to = setup.start()?;
    let mut here = from.client()?;
    let mut there = to.client()?;
    let keys = fill(&mut here)?;
    let expected = contents(&mut here)?;
    let request = format!("MIGRATE 127.0.0.1 {}  0 10000 KEYS {keys}", to.port());
    here.expect(&request, "+OK\r\n")?;
    ensure_same(&expected, &contents(&mut there)?)?;
    here.expect("DBSIZE", ":0\r\n")
}

fn migrate_authenticates_with_a_password(setup: &Setup) -> Result<()> {
    let from = setup.start()?;
    let targets = [
        setup.launch().option("requirepass", "pw").start()?,
        redis7()?,
    ];
    targets[1]
        .client()?
        .expect("CONFIG SET requirepass pw", "+OK\r\n")?;
    let mut here = from.client()?;
    for to in &targets {
        let request = |rest: &str| format!("MIGRATE 127.0.0.1 {} k 0 5000 {rest}", to.port());
        here.expect("SET k v", "+OK\r\n")?;
        for (rest, error) in [
            ("COPY", "NOAUTH Authentication required."),
            ("AUTH no", "WRONGPASS "),
            ("AUTH2 default no", "WRONGPASS "),
        ] {
            let reply = here.say(&request(rest))?.text();
            let expected = format!("{}{error}", TARGET.trim_start_matches('-'));
            ensure!(reply.starts_with(&expected), "{rest}: {reply}");
        }
        here.expect(&request("COPY AUTH pw"), "+OK\r\n")?;
        here.expect(&request("REPLACE AUTH2 default pw"), "+OK\r\n")?;
        here.expect("EXISTS k", ":0\r\n")?;
    }
    Ok(())
}

/// A fake target server: runs `part` with the first connection.
fn listener(
    part: impl FnOnce(TcpStream) -> Result<()> + Send + 'static,
) -> Result<(u16, JoinHandle<Result<()>>)> {
    let listener = TcpListener::bind(("127.0.0.1", 0))?;
    let port = listener.local_addr()?.port();
    let player = thread::spawn(move || part(listener.accept()?.0));
    Ok((port, player))
}

fn done(player: JoinHandle<Result<()>>) -> Result<()> {
    player.join().ok().context("the listener has panicked")?
}

/// Reads until the received bytes contain `mark`.
fn read_until(line: &mut TcpStream, mark: &str) -> Result<()> {
    let mut heard = Vec::new();
    while !String::from_utf8_lossy(&heard).contains(mark) {
        let mut bytes = [0; 4096];
        let len = uninterrupted(|| line.read(&mut bytes))?;
        ensure!(len > 0, "the connection has ended before {mark}");
        heard.extend_from_slice(&bytes[..len]);
    }
    Ok(())
}

fn read_to_end(line: &mut TcpStream) -> Result<()> {
    // The server may reset the connection when it gives up.
    drop(line.read_to_end(&mut Vec::new()));
    Ok(())
}

fn migrate_gives_up_on_misbehaving_targets(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    client.expect("MSET a 1 b 2 c 3", "+OK\r\n")?;
    // No server listens on the port.
    let port = TcpListener::bind(("127.0.0.1", 0))?.local_addr()?.port();
    client.expect(&format!("MIGRATE 127.0.0.1 {port} a 0 5000"), WRITING)?;
    let reply = client.say("MIGRATE some.name 1 a 0 5000")?.text();
    ensure!(reply.starts_with("IOERR "), "{reply}");
    // The target accepts and does not answer.
    let (port, player) = listener(|mut line| read_to_end(&mut line))?;
    client.expect(&format!("MIGRATE 127.0.0.1 {port} a 0 50"), READING)?;
    done(player)?;
    // The target closes the connection at once, or in the middle.
    let (port, player) = listener(|line| {
        drop(line);
        Ok(())
    })?;
    client.expect(&format!("MIGRATE 127.0.0.1 {port} a 0 5000"), READING)?;
    done(player)?;
    let (port, player) = listener(|mut line| {
        read_until(&mut line, "$1\r\nc\r\n")?;
        line.write_all(b"+OK\r\n+OK\r\n+O")?;
        Ok(())
    })?;
    let request = format!("MIGRATE 127.0.0.1 {port}  0 5000 KEYS a b c");
    client.expect(&request, READING)?;
    done(player)?;
    client.expect("EXISTS a", ":0\r\n")?;
    client.expect("EXISTS b c", ":2\r\n")?;
    // The target speaks another protocol.
    let (port, player) = listener(|mut line| {
        line.write_all(b"220 smtp.example ESMTP\r\n")?;
        read_to_end(&mut line)
    })?;
    client.expect(&format!("MIGRATE 127.0.0.1 {port} b 0 5000"), READING)?;
    done(player)?;
    // The target sends endless bytes that are never a complete reply.
    let (port, player) = listener(|mut line| {
        while line.write_all(b">1\r\n+news\r\n").is_ok() {}
        Ok(())
    })?;
    client.expect(&format!("MIGRATE 127.0.0.1 {port} b 0 5000"), READING)?;
    done(player)?;
    client.expect("SET b 3", "+OK\r\n")?;
    ensure!(
        client.info()?.number("blocked_clients")? == 0,
        "no client waits"
    );
    ensure!(
        client.info()?.number("connected_clients")? == 1,
        "others are no clients"
    );
    server.assert_alive()
}

fn writes_of_other_clients_wait_for_migrate(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut writer = server.client()?;
    let mut reader = server.client()?;
    client.expect("MSET a 1 b 2", "+OK\r\n")?;
    let (tell, told) = std::sync::mpsc::channel::<()>();
    let (port, player) = listener(move |mut line| {
        read_until(&mut line, "$1\r\na\r\n")?;
        told.recv()?;
        line.write_all(b"+OK\r\n+OK\r\n")?;
        read_to_end(&mut line)
    })?;
    client.send(&["MIGRATE", "127.0.0.1", &port.to_string(), "a", "0", "20000"])?;
    reader.await_field("blocked_clients", "1")?;
    writer.send(&["SET", "a", "new"])?;
    reader.await_field("blocked_clients", "2")?;
    reader.expect("MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2\r\n")?;
    tell.send(())?;
    ensure!(client.read()?.encode() == b"+OK\r\n", "MIGRATE");
    ensure!(writer.read()?.encode() == b"+OK\r\n", "SET");
    reader.expect("MGET a b", "*2\r\n$3\r\nnew\r\n$1\r\n2\r\n")?;
    // The connection stays open for the next MIGRATE, until the server ends.
    drop(server);
    done(player)
}

/// Switches through all pollers while the target has not answered yet.
fn migrate_survives_a_switch_of_the_poller(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut operator = server.client()?;
    let mut players = Vec::new();
    for poller in usable_pollers() {
        client.expect("SET a 1", "+OK\r\n")?;
        let (tell, told) = std::sync::mpsc::channel::<()>();
        let (port, player) = listener(move |mut line| {
            read_until(&mut line, "$1\r\na\r\n")?;
            line.write_all(b"+OK\r\n+")?;
            told.recv()?;
            line.write_all(b"OK\r\n")?;
            read_to_end(&mut line)
        })?;
        client.send(&["MIGRATE", "127.0.0.1", &port.to_string(), "a", "0", "20000"])?;
        operator.await_field("blocked_clients", "1")?;
        operator.expect(&format!("CONFIG SET poller {poller}"), "+OK\r\n")?;
        operator.expect("PING", "+PONG\r\n")?;
        tell.send(())?;
        ensure!(client.read()?.encode() == b"+OK\r\n", "over {poller}");
        players.push(player);
        client.expect("EXISTS a", ":0\r\n")?;
    }
    // The connections stay open for the next MIGRATE, until the server ends.
    drop(server);
    players.into_iter().try_for_each(done)
}

fn migrated_keys_are_deleted_in_the_log(setup: &Setup) -> Result<()> {
    let launch = setup
        .launch()
        .option("appendonly", "yes")
        .option("appendfsync", "always");
    let from = launch.start()?;
    let to = setup.start()?;
    let mut client = from.client()?;
    client.expect("MSET a 1 b 2 c 3", "+OK\r\n")?;
    let request = format!("MIGRATE 127.0.0.1 {}  0 5000 KEYS a b", to.port());
    client.expect(&request, "+OK\r\n")?;
    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    client.expect("KEYS *", "*1\r\n$1\r\nc\r\n")
}

fn migrate_works_in_transactions_and_scripts(setup: &Setup) -> Result<()> {
    let from = setup.launch().option("appendonly", "yes").start()?;
    let to = setup.start()?;
    let port = to.port().to_string();
    let mut here = from.client()?;
    fill(&mut here)?;
    let expected = contents(&mut here)?;

    here.expect("MULTI", "+OK\r\n")?;
    let request = format!("MIGRATE 127.0.0.1 {port} hash-1000 0 60000");
    here.expect(&request, "+QUEUED\r\n")?;
    here.expect("DBSIZE", "+QUEUED\r\n")?;
    here.expect("EXEC", "*2\r\n+OK\r\n:9\r\n")?;

    let script = "for _, key in ipairs(redis.call('KEYS', '*')) do \
                  redis.call('MIGRATE', '127.0.0.1', ARGV[1], key, 0, 60000) end \
                  return redis.call('DBSIZE')";
    let left = here.call(&["EVAL", script, "0", &port])?;
    ensure!(left.integer() == Some(0), "{left}");
    ensure_same(&expected, &contents(&mut to.client()?)?)?;

    here.expect("DEBUG LOADAOF", "+OK\r\n")?;
    here.expect("DBSIZE", ":0\r\n")
}

each_poller!(
    migrate_works_in_transactions_and_scripts,
    migrate_moves_keys_between_dovetail_servers,
    #[ignore = "needs Redis 7.0"]
    migrate_moves_keys_to_redis,
    #[ignore = "needs Redis 7.0"]
    migrate_moves_keys_from_redis,
    #[ignore = "needs Redis 7.0"]
    migrate_authenticates_with_a_password,
    migrate_gives_up_on_misbehaving_targets,
    writes_of_other_clients_wait_for_migrate,
    migrate_survives_a_switch_of_the_poller,
    migrated_keys_are_deleted_in_the_log,
);
