//! Clients debug their scripts: in a copy of the server, or in the server while all others wait.

use anyhow::{Result, ensure};
use dovetail_tests::process::free_port;
use dovetail_tests::value::request;
use dovetail_tests::{Client, Server, Setup, each_poller, one_poller, until};
use std::fs;

const WRITER: &str =
    "redis.call('SET','first','1')\nlocal a = 1\nredis.call('SET','last','1')\nreturn a";
const STOPPED_AT_1: &str = "*2\r\n+* Stopped at 1, stop reason = step over\r\n+-> 1   ";

/// Begins to debug `script`, which stops at its first line.
fn debug(server: &Server, mode: &str, script: &str) -> Result<Client> {
    let mut client = server.client()?;
    client.expect(&format!("SCRIPT DEBUG {mode}"), "+OK\r\n")?;
    let reply = client.call(&["EVAL", script, "0"])?.encode();
    let reply = String::from_utf8_lossy(&reply).into_owned();
    ensure!(reply.starts_with(STOPPED_AT_1), "{reply}");
    Ok(client)
}

/// Sends a command that ends the script, and checks what the client gets until it is disconnected.
fn expect_end(client: &mut Client, command: &str, replies: &str) -> Result<()> {
    client.send(&command.split(' ').collect::<Vec<_>>())?;
    let rest = client.read_to_close()?;
    let rest = String::from_utf8_lossy(&rest);
    ensure!(rest.starts_with(replies), "{command}: {rest}");
    Ok(())
}

/// Waits until the server has no child process.
fn wait_for_end_of_copies(server: &Server) -> Result<()> {
    let path = format!("/proc/{0}/task/{0}/children", server.pid());
    until("the copy of the server has ended", || {
        Ok(fs::read_to_string(&path)?.trim().is_empty().then_some(()))
    })
}

fn a_session_in_a_copy_changes_nothing_and_stops_nobody(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut other = server.client()?;
    let mut client = debug(&server, "YES", WRITER)?;
    let mut second = debug(&server, "YES", "return redis.call('GET','first')")?;
    client.expect(
        "s",
        "*4\r\n+<redis> SET first 1\r\n+<reply> \"+OK\"\r\n+* Stopped at 2, stop reason = step over\r\n\
         +-> 2   local a = 1\r\n",
    )?;
    other.expect("SET first other", "+OK\r\n")?;
    client.expect(
        "r GET first",
        "*2\r\n+<redis> GET first\r\n+<reply> \"1\"\r\n",
    )?;
    // It was copied before any of these writes.
    expect_end(&mut second, "c", "*1\r\n+<endsession>\r\n$-1\r\n")?;
    expect_end(&mut client, "c", "*1\r\n+<endsession>\r\n:1\r\n")?;
    other.expect("GET first", "$5\r\nother\r\n")?;
    other.expect("EXISTS last", ":0\r\n")?;
    wait_for_end_of_copies(&server)?;
    server.assert_alive()
}

fn all_others_wait_during_a_session_in_the_server(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut other = server.client()?;
    other.expect("PING", "+PONG\r\n")?;
    let mut client = debug(&server, "SYNC", WRITER)?;
    other.send(&["GET", "first"])?;
    let mut late = server.client()?;
    late.send(&["GET", "last"])?;
    // The other requests have arrived before the last command of the debugger.
    client.send_raw(&[request(&["s"]), request(&["s"]), request(&["t"])].concat())?;
    client.read_many(3)?;
    ensure!(other.unread().is_empty(), "another client got a reply");
    expect_end(&mut client, "c", "*1\r\n+<endsession>\r\n:1\r\n")?;
    for waiting in [&mut other, &mut late] {
        ensure!(waiting.read()?.encode() == b"$1\r\n1\r\n");
    }
    server.assert_alive()
}

fn a_script_runs_to_its_end_when_its_debugger_has_gone(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = debug(&server, "SYNC", WRITER)?;
    client.say("b 3")?;
    drop(client);
    server
        .client()?
        .expect("MGET first last", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n")?;
    for mode in ["SYNC", "YES"] {
        let mut client = debug(&server, mode, "local a = 1\nreturn a")?;
        client.finish_sending()?;
        let rest = client.read_to_close()?;
        ensure!(rest == b"*1\r\n+<endsession>\r\n:1\r\n", "{mode}: {rest:?}");
    }
    drop(debug(&server, "YES", "while true do end")?);
    wait_for_end_of_copies(&server)?;
    server.assert_alive()
}

fn others_can_end_a_session_in_the_server(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut other = server.client()?;
    let mut client = debug(&server, "SYNC", WRITER)?;
    client.say("s")?;
    other.expect("SCRIPT KILL", "+OK\r\n")?;
    let rest = String::from_utf8(client.read_to_close()?)?;
    let killed = "*1\r\n+<endsession>\r\n-ERR Script killed by user with SCRIPT KILL... script: ";
    ensure!(rest.starts_with(killed), "{rest}");
    other.expect("MGET first last", "*2\r\n$1\r\n1\r\n$-1\r\n")?;
    let _client = debug(&server, "SYNC", WRITER)?;
    other.send(&["SHUTDOWN", "NOSAVE"])?;
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}\n{}", server.log());
    Ok(())
}

fn a_signal_ends_the_server_after_the_debugged_script(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("save", "3600 1");
    let mut server = launch.start()?;
    let mut client = debug(&server, "SYNC", WRITER)?;
    client.say("s")?;
    server.signal("TERM")?;
    let rest = client.read_to_close()?;
    ensure!(rest == b"*1\r\n+<endsession>\r\n:1\r\n", "{rest:?}");
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}\n{}", server.log());
    let mut server = launch.spawn_in(server.into_dir(), free_port()?)?;
    server.wait_ready()?;
    server
        .client()?
        .expect("MGET first last", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n")
}

fn endless_loops_can_be_stopped(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut other = server.client()?;
    other.expect("CONFIG SET busy-reply-threshold 50", "+OK\r\n")?;
    for mode in ["SYNC", "YES"] {
        let mut client = debug(
            &server,
            mode,
            "local a = 1\nwhile a do a = a + 1 end\nreturn a",
        )?;
        let reply = client.say("c")?.encode();
        let stopped = b"*2\r\n+* Stopped at 2, stop reason = timeout reached, infinite loop?\r\n\
                        +-> 2   while a do a = a + 1 end\r\n";
        ensure!(
            reply == stopped,
            "{mode}: {}",
            String::from_utf8_lossy(&reply)
        );
        client.expect(
            "e while true do pcall(function() while true do end end) end",
            "*1\r\n+<error> The code has run for longer than busy-reply-threshold.\r\n",
        )?;
        client.expect("e 1", "*1\r\n+<retval> 1\r\n")?;
        client.expect(
            "s",
            "*2\r\n+* Stopped at 2, stop reason = step over\r\n+-> 2   while a do a = a + 1 end\r\n",
        )?;
        let aborted = "*1\r\n+<endsession>\r\n-ERR script aborted for user request script: ";
        expect_end(&mut client, "abort", aborted)?;
    }
    other.expect("PING", "+PONG\r\n")?;
    server.assert_alive()
}

fn what_cannot_be_debugged_is_refused(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    let mut client = server.client()?;
    client.expect(
        "SCRIPT DEBUG MAYBE",
        "-ERR Use SCRIPT DEBUG YES/SYNC/NO\r\n",
    )?;
    let replies = client.pipeline(&[vec!["PING"], vec!["SCRIPT", "DEBUG", "YES"]])?;
    let piped = "ERR SCRIPT DEBUG must be called outside a pipeline";
    ensure!(replies[1].text() == piped, "{}", replies[1]);
    client.expect("MULTI", "+OK\r\n")?;
    client.expect("SCRIPT DEBUG YES", "+QUEUED\r\n")?;
    client.expect("EXEC", &format!("*1\r\n-{piped}\r\n"))?;
    let reply = client.call(&["EVAL", "return redis.call('SCRIPT','DEBUG','YES')", "0"])?;
    let refused = "ERR This Redis command is not allowed from script";
    ensure!(reply.text().starts_with(refused), "{reply}");
    for mode in ["YES", "SYNC"] {
        client.expect(&format!("SCRIPT DEBUG {mode}"), "+OK\r\n")?;
        client.expect(
            "EVALSHA e0e1f9fabfc9d4800c877a703b823ac0578ff8db 0",
            "-ERR Please use EVAL instead of EVALSHA for debugging\r\n",
        )?;
        client.expect("MULTI", "+OK\r\n")?;
        client.call(&["EVAL", "return 1", "0"])?;
        let refused = "*1\r\n-ERR A script cannot be debugged inside a transaction\r\n";
        client.expect("EXEC", refused)?;
    }
    client.expect("SCRIPT DEBUG NO", "+OK\r\n")?;
    ensure!(client.call(&["EVAL", "return 1", "0"])?.integer() == Some(1));
    client.expect("ACL SETUSER u on nopass +@all -script|debug ~*", "+OK\r\n")?;
    client.expect("AUTH u x", "+OK\r\n")?;
    let reply = client.say("SCRIPT DEBUG YES")?.text();
    ensure!(reply.starts_with("NOPERM"), "{reply}");
    server.assert_alive()
}

fn bad_input_ends_the_session(setup: &Setup) -> Result<()> {
    let mut server = setup.start()?;
    for mode in ["YES", "SYNC"] {
        let unknown =
            "*1\r\n+<error> Unknown Redis Lua debugger command or wrong number of arguments.\r\n";
        let mut client = debug(&server, mode, WRITER)?;
        client.expect("GET first", unknown)?;
        client.send_raw(b"*1\r\n$x\r\n")?;
        let rest = String::from_utf8(client.read_to_close()?)?;
        let error = "*1\r\n+<endsession>\r\n-ERR protocol error script: ";
        ensure!(rest.starts_with(error), "{mode}: {rest}");
        let mut client = debug(&server, mode, WRITER)?;
        // The client may be disconnected before it has sent all of this.
        let _ignored = client.send_raw(&request(&["e", &"x".repeat(3 << 20)]));
        client.read_to_close()?;
    }
    server.client()?.expect("PING", "+PONG\r\n")?;
    server.assert_alive()
}

/// Replies wait until changes are on disk, but those of a script are only recorded when it ends.
fn a_session_goes_on_although_its_changes_are_not_logged_yet(setup: &Setup) -> Result<()> {
    let launch = setup.launch();
    let launch = launch
        .option("appendonly", "yes")
        .option("appendfsync", "always");
    let mut server = launch.start()?;
    server.client()?.expect("SET before 1", "+OK\r\n")?;
    let mut client = debug(&server, "SYNC", WRITER)?;
    for lines in [4, 2, 4] {
        let reply = client.say("s")?;
        let shown = reply.items().unwrap_or_default();
        ensure!(shown.len() == lines, "{reply}");
    }
    expect_end(&mut client, "s", "*1\r\n+<endsession>\r\n:1\r\n")?;
    server.signal("KILL")?;
    server.wait_exit()?;
    let mut server = launch.spawn_in(server.into_dir(), free_port()?)?;
    server.wait_ready()?;
    server
        .client()?
        .expect("MGET first last", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n")
}

each_poller!(
    a_session_in_a_copy_changes_nothing_and_stops_nobody,
    all_others_wait_during_a_session_in_the_server,
);

one_poller!(
    a_script_runs_to_its_end_when_its_debugger_has_gone,
    others_can_end_a_session_in_the_server,
    a_signal_ends_the_server_after_the_debugged_script,
    endless_loops_can_be_stopped,
    what_cannot_be_debugged_is_refused,
    bad_input_ends_the_session,
    a_session_goes_on_although_its_changes_are_not_logged_yet,
);
