//! Limits for clients: maxclients, timeouts, buffer limits, passwords and protected mode.

use std::net::UdpSocket;

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::value::{escape, request};
use dovetail_tests::{Address, Client, Setup, each_poller, one_poller, until};

fn clients_beyond_maxclients_are_refused(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("maxclients", "3");
    let launch = if setup.is_dovetail() {
        launch.option("maxclients-reserved", "0")
    } else {
        launch
    };
    let server = launch.start()?;
    let mut admitted = Vec::new();
    until("three clients admitted", || {
        let mut client = server.client()?;
        // The server may not have noticed yet that the connection from its start has closed.
        match client.say("PING") {
            Ok(reply) if !reply.is_error() => admitted.push(client),
            _ => {}
        }
        Ok((admitted.len() == 3).then_some(()))
    })?;
    let refusal = server.client()?.read_to_close()?;
    ensure!(
        refusal == b"-ERR max number of clients reached\r\n",
        "{}",
        escape(&refusal)
    );
    admitted[0].expect("PING", "+PONG\r\n")?;
    admitted[0].expect("CONFIG SET maxclients 4", "+OK\r\n")?;
    server.client()?.expect("PING", "+PONG\r\n")
}

fn operators_can_connect_when_maxclients_is_reached(setup: &Setup) -> Result<()> {
    if !setup.is_dovetail() {
        return Ok(());
    }
    let launch = setup.launch().option("maxclients", "2");
    let mut server = launch.option("maxclients-reserved", "1").start()?;
    let mut admitted = Vec::new();
    until("two clients admitted", || {
        let mut client = server.client()?;
        // The server may not have noticed yet that the connection from its start has closed.
        match client.say("GET k") {
            Ok(reply) if !reply.is_error() => admitted.push(client),
            _ => {}
        }
        Ok((admitted.len() == 2).then_some(()))
    })?;
    let mut operator = server.client()?;
    until("a place for an operator", || {
        if matches!(operator.say("PING"), Ok(reply) if !reply.is_error()) {
            return Ok(Some(()));
        }
        operator = server.client()?;
        Ok(None)
    })?;
    let reply = operator.say("CONFIG GET maxclients")?;
    ensure!(!reply.is_error(), "{reply}");
    let refusal = server.client()?.read_to_close()?;
    ensure!(refusal == b"-ERR max number of clients reached\r\n");
    server.wait_log("2 clients are connected, as many as maxclients allows")?;
    let reply = operator.say("GET k")?.text();
    ensure!(
        reply.starts_with("ERR max number of clients reached. This connection is for operators"),
        "{reply}"
    );
    ensure!(operator.read_to_close()?.is_empty(), "its place is free");
    until("another operator to become a usual client", || {
        let mut operator = server.client()?;
        if !matches!(operator.say("PING"), Ok(reply) if !reply.is_error()) {
            return Ok(None);
        }
        admitted.pop();
        let is_usual = matches!(operator.say("GET k"), Ok(reply) if !reply.is_error());
        Ok(is_usual.then_some(()))
    })
}

fn timeout_closes_idle_clients_but_not_subscribers(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("timeout", "1").start()?;
    let mut idle = server.client()?;
    let mut listener = server.client()?;
    idle.expect("PING", "+PONG\r\n")?;
    listener.say("SUBSCRIBE a")?;
    let rest = idle.read_to_close()?;
    ensure!(
        rest.is_empty(),
        "closed silently, not with {}",
        escape(&rest)
    );
    server.client()?.expect("PUBLISH a x", ":1\r\n")?;
    ensure!(
        listener.read()?.items().is_some(),
        "the subscriber still listens"
    );
    Ok(())
}

fn a_request_over_the_query_buffer_limit_closes_the_client(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("client-query-buffer-limit", "1mb")
        .start()?;
    let mut client = server.client()?;
    let mut bytes = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5000000\r\n".to_vec();
    bytes.resize(4_000_000, b'x');
    // The server may close the connection while the test still sends.
    let sent = client.send_raw(&bytes);
    let rest = client.read_to_close()?;
    ensure!(
        rest.is_empty(),
        "closed silently, not with {} ({sent:?})",
        escape(&rest)
    );
    server.client()?.expect("EXISTS k", ":0\r\n")
}

fn bulks_beyond_proto_max_bulk_len_are_protocol_errors(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("proto-max-bulk-len", "1mb").start()?;
    let mut client = server.client()?;
    let fits = "x".repeat(1_048_576);
    ensure!(
        client.call(&["SET", "k", &fits])?.encode() == b"+OK\r\n",
        "a megabyte fits"
    );
    client.expect("STRLEN k", ":1048576\r\n")?;
    let refusal = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
    client.expect("APPEND k x", refusal)?;
    client.send_raw(b"*2\r\n$4\r\nECHO\r\n$1048577\r\n")?;
    let rest = client.read_to_close()?;
    ensure!(
        rest == b"-ERR Protocol error: invalid bulk length\r\n",
        "{}",
        escape(&rest)
    );
    Ok(())
}

/// Sends commands with long replies and reads no reply, until the server has closed the connection.
fn flood(server: &dovetail_tests::Server, reads: usize) -> Result<()> {
    let mut greedy = server.client()?;
    let mut watcher = server.client()?;
    greedy.expect("CLIENT SETNAME greedy", "+OK\r\n")?;
    let bytes = request(&["GET", "big"]).repeat(reads);
    greedy.send_raw(&bytes).unwrap_or_default();
    until("the client that doesn't read is closed", || {
        let list = watcher.say("CLIENT LIST")?.text();
        Ok((!list.contains("name=greedy")).then_some(()))
    })?;
    watcher.expect("PING", "+PONG\r\n")
}

fn a_client_over_its_hard_output_limit_is_closed(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("client-output-buffer-limit", "normal 1mb 0 0")
        .start()?;
    let big = "x".repeat(100_000);
    let stored = server.client()?.call(&["SET", "big", &big])?;
    ensure!(!stored.is_error(), "{stored}");
    flood(&server, 1_000)
}

fn a_client_over_its_soft_output_limit_is_closed_after_the_set_time(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("client-output-buffer-limit", "normal 0 1mb 1")
        .start()?;
    let big = "x".repeat(100_000);
    let stored = server.client()?.call(&["SET", "big", &big])?;
    ensure!(!stored.is_error(), "{stored}");
    flood(&server, 300)
}

fn output_of_a_single_iteration_counts_for_the_output_limit(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("client-output-buffer-limit", "normal 100mb 1mb 1")
        .start()?;
    let big = "x".repeat(1_000_000);
    let mut observer = server.client()?;
    let stored = observer.call(&["SET", "big", &big])?;
    ensure!(!stored.is_error(), "{stored}");
    let mut non_reader = server.client()?;
    non_reader.expect("CLIENT SETNAME deaf", "+OK\r\n")?;

    // Outside a transaction, each of these replies would end the client's turn.
    let reads = request(&["GET", "big"]).repeat(20);
    non_reader.send_raw(&[request(&["MULTI"]), reads, request(&["EXEC"])].concat())?;

    let mut list = || -> Result<String> { Ok(observer.say("CLIENT LIST")?.text()) };
    until("what the deaf one has not taken is counted", || {
        let list = list()?;
        let line = list.lines().find(|line| line.contains("name=deaf"));
        Ok(line
            .is_none_or(|line| !line.contains("omem=0 "))
            .then_some(()))
    })?;
    until("it is closed", || {
        Ok((!list()?.contains("name=deaf")).then_some(()))
    })
}

fn a_subscriber_that_never_reads_is_closed(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("client-output-buffer-limit", "pubsub 1mb 0 0")
        .start()?;
    let mut non_reader = server.client()?;
    non_reader.say("SUBSCRIBE a")?;
    let mut speaker = server.client()?;
    let message = "x".repeat(100_000);
    until("the subscriber that doesn't read is closed", || {
        let heard = speaker.call(&["PUBLISH", "a", &message])?;
        Ok((heard.integer() == Some(0)).then_some(()))
    })
}

fn renamed_commands_exist_only_under_their_new_name(setup: &Setup) -> Result<()> {
    let config = "rename-command GET FETCH\nrename-command FLUSHALL \"\"\n";
    let server = setup.launch().config(config).start()?;
    let mut client = server.client()?;
    client.expect("SET k v", "+OK\r\n")?;
    client.expect("FETCH k", "$1\r\nv\r\n")?;
    client.expect(
        "GET k",
        "-ERR unknown command 'GET', with args beginning with: 'k' \r\n",
    )?;
    client.expect("FLUSHALL", "-ERR unknown command 'FLUSHALL'\r\n")
}

fn requirepass_can_be_set_and_removed_at_runtime(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut known = server.client()?;
    let mut stranger = server.client()?;
    known.expect("CONFIG SET requirepass secret", "+OK\r\n")?;
    known.expect("PING", "+PONG\r\n")?;
    let mut newcomer = server.client()?;
    newcomer.expect("PING", "-NOAUTH Authentication required.\r\n")?;
    let wrong = "-WRONGPASS invalid username-password pair or user is disabled.\r\n";
    newcomer.expect("AUTH wrong", wrong)?;
    newcomer.expect("AUTH secret", "+OK\r\n")?;
    newcomer.expect("PING", "+PONG\r\n")?;
    newcomer.expect("AUTH default secret", "+OK\r\n")?;
    newcomer.expect("RESET", "+RESET\r\n")?;
    newcomer.expect("PING", "-NOAUTH Authentication required.\r\n")?;
    known.expect(
        "CONFIG GET requirepass",
        "*2\r\n$11\r\nrequirepass\r\n$6\r\nsecret\r\n",
    )?;
    known.say("CONFIG SET requirepass")?;
    ensure!(
        !known
            .call(&["CONFIG", "SET", "requirepass", ""])?
            .is_error(),
        "taken away"
    );
    newcomer.expect("PING", "+PONG\r\n")?;
    stranger.expect("PING", "+PONG\r\n")
}

fn unauthenticated_clients_that_never_read_are_closed(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("requirepass", "secret").start()?;
    let mut stranger = server.client()?;
    let mut friend = server.client()?;
    friend.expect("AUTH secret", "+OK\r\n")?;
    stranger.expect("PING", "-NOAUTH Authentication required.\r\n")?;
    let bytes = request(&["PING"]).repeat(2_000_000);
    let sent = stranger.send_raw(&bytes);
    friend.expect("PING", "+PONG\r\n")?;
    ensure!(
        sent.is_err(),
        "28 MB without an answer read, and still connected"
    );
    Ok(())
}

fn debug_and_protected_configs_are_refused_by_default(setup: &Setup) -> Result<()> {
    let launch = setup.launch().without("enable-debug-command");
    let server = launch.without("enable-protected-configs").start()?;
    let mut client = server.client()?;
    client.expect(
        "DEBUG SLEEP 0",
        "-ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", \
         you can run it from a local connection, otherwise you need to set this option in the \
         configuration file, and then restart the server.\r\n",
    )?;
    client.expect(
        "CONFIG SET dbfilename other.rdb",
        "-ERR CONFIG SET failed (possibly related to argument 'dbfilename') - can't set protected \
         config\r\n",
    )?;
    client.expect(
        "CONFIG SET databases 3",
        "-ERR CONFIG SET failed (possibly related to argument 'databases') - can't set immutable \
         config\r\n",
    )
}

/// An address of this machine that is not loopback. Finding it sends no packet.
fn outer_address() -> Result<Option<std::net::IpAddr>> {
    let socket = UdpSocket::bind(("0.0.0.0", 0)).context("a UDP socket")?;
    match socket.connect(("192.0.2.1", 9)) {
        Ok(()) => Ok(Some(socket.local_addr()?.ip()).filter(|ip| !ip.is_loopback())),
        Err(_) => Ok(None),
    }
}

/// If this machine has only loopback addresses, no client can connect from outside, and the test checks only
/// the directive.
fn protected_mode_refuses_clients_from_outside(setup: &Setup) -> Result<()> {
    let Some(ip) = outer_address()? else {
        let server = setup.start()?;
        let reply = "*2\r\n$14\r\nprotected-mode\r\n$3\r\nyes\r\n";
        return server.client()?.expect("CONFIG GET protected-mode", reply);
    };
    let server = setup
        .launch()
        .option("bind", &format!("127.0.0.1 {ip}"))
        .start()?;
    let outside = Address::Tcp((ip, server.port()).into());
    let refusal = Client::connect(&outside)?.read_to_close()?;
    let text = String::from_utf8_lossy(&refusal).into_owned();
    ensure!(text.starts_with("-DENIED "), "{}", escape(&refusal));
    ensure!(text.contains("protected mode"), "{}", escape(&refusal));
    ensure!(text.ends_with("\r\n"), "{}", escape(&refusal));
    server
        .client()?
        .expect("CONFIG SET protected-mode no", "+OK\r\n")?;
    Client::connect(&outside)?.expect("PING", "+PONG\r\n")?;
    server
        .client()?
        .expect("CONFIG SET protected-mode yes", "+OK\r\n")?;
    server
        .client()?
        .expect("CONFIG SET requirepass secret", "+OK\r\n")?;
    let mut client = Client::connect(&outside)?;
    client.expect("PING", "-NOAUTH Authentication required.\r\n")
}

fn a_string_never_grows_over_proto_max_bulk_len(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let refusal = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)\r\n";
    for command in ["SETRANGE k 536870912 x", "SETRANGE k 4294967296 x"] {
        client.expect(command, refusal)?;
    }
    let reply = client.say("SETRANGE k 9223372036854775807 x")?;
    if !reply.is_error() {
        bail!("an offset that overflows is refused, not answered with {reply}");
    }
    client.expect("EXISTS k", ":0\r\n")
}

fn a_full_cache_accepts_a_value_that_an_empty_one_would(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("maxmemory", "32mb");
    let server = launch.start()?;
    let mut client = server.client()?;
    // The second string has 21 MB, which exceeds what is free and the 8 MB of the automatic budget together.
    client.expect("SETRANGE first 26000000 x", ":26000001\r\n")?;
    client.expect("SETBIT second 168000000 1", ":0\r\n")?;
    client.expect("DEL first second", ":2\r\n")?;

    if setup.is_dovetail() {
        let reply = client.say("SETRANGE larger 100000000 x")?;
        ensure!(reply.text().starts_with("OOM the command"), "{reply}");
    }
    Ok(())
}

one_poller!(a_full_cache_accepts_a_value_that_an_empty_one_would);

each_poller!(
    clients_beyond_maxclients_are_refused,
    operators_can_connect_when_maxclients_is_reached,
    timeout_closes_idle_clients_but_not_subscribers,
    a_request_over_the_query_buffer_limit_closes_the_client,
    bulks_beyond_proto_max_bulk_len_are_protocol_errors,
    a_client_over_its_hard_output_limit_is_closed,
    a_client_over_its_soft_output_limit_is_closed_after_the_set_time,
    output_of_a_single_iteration_counts_for_the_output_limit,
    a_subscriber_that_never_reads_is_closed,
    renamed_commands_exist_only_under_their_new_name,
    requirepass_can_be_set_and_removed_at_runtime,
    unauthenticated_clients_that_never_read_are_closed,
    debug_and_protected_configs_are_refused_by_default,
    protected_mode_refuses_clients_from_outside,
    a_string_never_grows_over_proto_max_bulk_len,
);
