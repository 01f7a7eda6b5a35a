//! Clients that send all commands, close their sending direction, and then read all replies, as a shell pipe
//! into a connection does.

use anyhow::{Result, ensure};
use dovetail_tests::{Client, Server, Setup, each_poller};

/// Sends these lines, closes the sending direction, and returns everything up to the end of the stream.
fn ask(server: &Server, lines: &str) -> Result<String> {
    let mut client = server.client()?;
    client.send_raw(lines.as_bytes())?;
    client.finish_sending()?;
    Ok(String::from_utf8_lossy(&client.read_to_close()?).into_owned())
}

fn a_half_closed_client_gets_replies_that_wait_for_the_log(setup: &Setup) -> Result<()> {
    let options = |always: &str| {
        let launch = setup.launch().option("appendonly", "yes");
        launch.option("appendfsync", always).start()
    };
    for policy in ["always", "everysec"] {
        let server = options(policy)?;
        for round in 1..=100 {
            let replies = ask(&server, "SET a 1\r\nINCR n\r\nGET a\r\n")?;
            let expected = format!("+OK\r\n:{round}\r\n$1\r\n1\r\n");
            ensure!(replies == expected, "{policy}, {round}: {replies:?}");
        }
        // Several clients at once; some of their commands do not wait for the log.
        let mut clients = (0..20)
            .map(|_| server.client())
            .collect::<Result<Vec<Client>>>()?;
        for client in &mut clients {
            client.send_raw(b"PING\r\nINCR m\r\nQUIT\r\n")?;
            client.finish_sending()?;
        }
        for client in &mut clients {
            let replies = String::from_utf8_lossy(&client.read_to_close()?).into_owned();
            let is_whole = replies.starts_with("+PONG\r\n:") && replies.ends_with("\r\n+OK\r\n");
            ensure!(is_whole, "{policy}: {replies:?}");
        }
        let mut judge = server.client()?;
        judge.expect("GET m", "$2\r\n20\r\n")?;
        judge.await_clients(1)?;
    }
    Ok(())
}

fn a_half_closed_client_that_blocks_is_closed(setup: &Setup) -> Result<()> {
    for policy in ["always", "everysec"] {
        let launch = setup.launch().option("appendonly", "yes");
        let server = launch.option("appendfsync", policy).start()?;
        let replies = ask(&server, "SET a 1\r\nBLPOP l 0\r\nSET b 1\r\n")?;
        ensure!(replies == "+OK\r\n", "{policy}: {replies:?}");
        let mut judge = server.client()?;
        judge.expect("RPUSH l x", ":1\r\n")?;
        judge.expect("EXISTS b", ":0\r\n")?;
        judge.expect("LRANGE l 0 -1", "*1\r\n$1\r\nx\r\n")?;
        let replies = ask(&server, "SET a 2\r\nSUBSCRIBE c\r\n")?;
        let subscribed = "+OK\r\n*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n";
        ensure!(replies == subscribed, "{policy}: {replies:?}");
        judge.expect("PUBLISH c x", ":0\r\n")?;
    }
    Ok(())
}

fn a_half_closed_client_gets_the_reply_of_a_slow_script(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("busy-reply-threshold", "1");
    let server = launch.start()?;
    let slow = "EVAL 'local n = 0 while n < 20000000 do n = n + 1 end return n' 0\r\nPING\r\n";
    let replies = ask(&server, slow)?;
    ensure!(replies == ":20000000\r\n+PONG\r\n", "{replies:?}");
    Ok(())
}

each_poller!(
    a_half_closed_client_gets_replies_that_wait_for_the_log,
    a_half_closed_client_that_blocks_is_closed,
    a_half_closed_client_gets_the_reply_of_a_slow_script,
);
