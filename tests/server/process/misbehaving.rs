//! Clients that disconnect, stop reading or read slowly must not affect other clients.

use anyhow::{Context, Result, ensure};
use dovetail_tests::value::request;
use dovetail_tests::{Server, Setup, each_poller, until};

fn disconnected_clients_leave_nothing_behind(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut observer = server.client()?;
    let big = request(&["SET", "big", &"x".repeat(3_000_000)]);
    let cuts: [&[u8]; 6] = [
        b"",
        b"*3\r\n$3\r\nSET\r\n",
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$100\r\nhalf",
        &big[..100_000],
        &big[..2_999_999],
        b"*1000000\r\n$1\r\n",
    ];
    for _ in 0..20 {
        for cut in cuts {
            let mut client = server.client()?;
            client.send_raw(cut)?;
            drop(client);
        }
    }
    observer.await_clients(1)?;
    observer.expect("DBSIZE", ":0\r\n")?;
    server.assert_alive()
}

/// If a client closes with unread replies, the kernel resets the connection.
fn clients_disconnected_with_unread_replies_leave_nothing_behind(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut observer = server.client()?;
    let stored = observer.call(&["SET", "big", &"x".repeat(1_000_000)])?;
    ensure!(!stored.is_error(), "{stored}");
    for _ in 0..20 {
        let mut client = server.client()?;
        client.send_raw(&request(&["GET", "big"]).repeat(30))?;
        drop(client);
        let mut listener = server.client()?;
        listener.send_raw(b"SUBSCRIBE c\r\n")?;
        drop(listener);
        let mut blocked = server.client()?;
        blocked.send_raw(b"WAIT 1 0\r\nPING\r\n")?;
        drop(blocked);
    }
    // Some clients may not have been accepted yet when the observer is alone for the first time.
    until("the memory of the clients is released", || {
        observer.await_clients(1)?;
        let is_quiet = observer.say("PUBSUB CHANNELS")?.encode() == b"*0\r\n";
        let blocked = observer.info_of("clients")?.number("blocked_clients")?;
        Ok((is_quiet && blocked == 0).then_some(()))
    })?;
    server.assert_alive()
}

fn a_client_that_never_reads_does_not_slow_others_down(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let stored = observer.call(&["SET", "big", &"x".repeat(1_000_000)])?;
    ensure!(!stored.is_error(), "{stored}");
    let before = observer.info_of("memory")?.number("used_memory")?;
    let mut deaf = server.client()?;
    deaf.expect("CLIENT SETNAME deaf", "+OK\r\n")?;
    deaf.send_raw(&request(&["GET", "big"]).repeat(50))?;
    until("its unread replies are in memory", || {
        let list = observer.say("CLIENT LIST")?.text();
        let line = list
            .lines()
            .find(|line| line.contains("name=deaf"))
            .context("the client")?;
        let omem = line
            .split(' ')
            .find_map(|field| field.strip_prefix("omem="))
            .context("omem")?
            .parse::<u64>()?;
        Ok((omem > 1_000_000).then_some(()))
    })?;
    for _ in 0..100 {
        observer.expect("PING", "+PONG\r\n")?;
    }
    for at in 0..50 {
        let reply = deaf.read().with_context(|| format!("reply {at}"))?;
        ensure!(
            reply.bytes().is_some_and(|bytes| bytes.len() == 1_000_000),
            "reply {at}"
        );
    }
    deaf.expect("PING", "+PONG\r\n")?;
    until("the memory is released", || {
        let now = observer.info_of("memory")?.number("used_memory")?;
        Ok((now < before + 4_000_000).then_some(()))
    })
}

fn a_long_pipeline_is_answered_in_order(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let commands: Vec<Vec<String>> = (0..20_000)
        .map(|n| vec!["ECHO".to_owned(), n.to_string()])
        .collect();
    let replies = client.pipeline(&commands)?;
    for (n, reply) in replies.iter().enumerate() {
        ensure!(reply.text() == n.to_string(), "reply {n} is {reply}");
    }
    Ok(())
}

fn a_slow_reader_gets_every_byte(setup: &Setup) -> Result<()> {
    let server: Server = setup.start()?;
    let mut client = server.client()?;
    let big: String = (0..500_000)
        .map(|n: u32| char::from(b'a' + (n % 23) as u8))
        .collect();
    ensure!(!client.call(&["SET", "big", &big])?.is_error(), "stored");
    for _ in 0..5 {
        client.send(&["GET", "big"])?;
        server.client()?.expect("PING", "+PONG\r\n")?;
    }
    for _ in 0..5 {
        ensure!(client.read()?.text() == big, "the bytes are those stored");
    }
    Ok(())
}

fn strangers_cannot_flood_the_log(setup: &Setup) -> Result<()> {
    const ATTEMPTS: usize = 20;
    let server = setup.start()?;
    let mut admin = server.client()?;
    admin.expect("CONFIG SET requirepass secret", "+OK\r\n")?;

    for _ in 0..ATTEMPTS {
        let mut stranger = server.client()?;
        stranger.send_raw(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
        stranger.read_to_close()?;
    }

    // On a slow machine, each minute adds a line.
    let log = server.log();
    let warnings = log.matches("Possible SECURITY ATTACK").count();
    ensure!((1..ATTEMPTS / 2).contains(&warnings), "{log}");
    Ok(())
}

each_poller!(
    strangers_cannot_flood_the_log,
    disconnected_clients_leave_nothing_behind,
    clients_disconnected_with_unread_replies_leave_nothing_behind,
    a_client_that_never_reads_does_not_slow_others_down,
    a_long_pipeline_is_answered_in_order,
    a_slow_reader_gets_every_byte,
);
