//! Slow scripts, and scripts while memory is full or writes are paused, when their declared flags matter.

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Server, Setup, each_poller, one_poller, until};

const BUSY: &str = "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN \
                    NOSAVE.\r\n";
const ENDLESS: &str = "while true do pcall(function() while true do end end) end";
const ENDLESS_WRITER: &str = "redis.call('SET','written','1') while true do end";

/// Starts a server on which the first client runs `source`, and waits until the script counts as slow.
fn with_slow_script(setup: &Setup, source: &str) -> Result<(Server, Client, Client)> {
    let server = setup.start()?;
    let mut runner = server.client()?;
    let mut other = server.client()?;
    other.expect("CONFIG SET busy-reply-threshold 20", "+OK\r\n")?;
    runner.send(&["EVAL", source, "0"])?;
    runner.send(&["PING"])?;
    until("the script is slow", || {
        let reply = other.say("GET k")?;
        Ok((reply.encode() == BUSY.as_bytes()).then_some(()))
    })?;
    Ok((server, runner, other))
}

fn other_clients_get_busy_during_a_slow_script_and_can_kill_it(setup: &Setup) -> Result<()> {
    let (mut server, mut runner, mut other) = with_slow_script(setup, ENDLESS)?;
    for command in ["PING", "SET a b", "INFO", "EVAL x 0", "SHUTDOWN"] {
        other.expect(command, BUSY)?;
    }
    other.expect("MULTI", "+OK\r\n")?;
    other.expect("DISCARD", "+OK\r\n")?;
    server.client()?.expect("PING", BUSY)?;
    other.expect("SCRIPT KILL", "+OK\r\n")?;
    let reply = runner.read()?.text();
    let killed = "ERR Script killed by user with SCRIPT KILL... script: ";
    ensure!(reply.contains(killed), "{reply}");
    ensure!(
        runner.read()?.encode() == b"+PONG\r\n",
        "what was sent after the script is answered after it"
    );
    other.expect("PING", "+PONG\r\n")?;
    other.expect(
        "SCRIPT KILL",
        "-NOTBUSY No scripts in execution right now.\r\n",
    )?;
    ensure!(
        server.log().contains("Slow script detected"),
        "it is logged"
    );
    server.assert_alive()
}

fn a_script_that_has_written_can_only_be_stopped_by_shutdown(setup: &Setup) -> Result<()> {
    let (mut server, mut runner, mut other) = with_slow_script(setup, ENDLESS_WRITER)?;
    let refused = other.say("SCRIPT KILL")?.text();
    ensure!(refused.contains("UNKILLABLE"), "{refused}");
    other.expect("SHUTDOWN", BUSY)?;
    other.send(&["SHUTDOWN", "NOSAVE"])?;
    ensure!(other.read_to_close()?.is_empty(), "the close is the answer");
    ensure!(runner.read_to_close()?.is_empty(), "nothing came of it");
    let code = server.wait_exit()?;
    ensure!(code == 0, "exit code {code}\n{}", server.log());
    Ok(())
}

fn a_script_continues_after_its_client_has_disconnected(setup: &Setup) -> Result<()> {
    let (mut server, runner, mut other) = with_slow_script(setup, ENDLESS)?;
    drop(runner);
    // One of these clients gets the slot of the disconnected one.
    let mut others = Vec::new();
    for _ in 0..8 {
        let mut next = server.client()?;
        next.expect("GET k", BUSY)?;
        others.push(next);
    }
    drop(others);
    other.expect("SCRIPT KILL", "+OK\r\n")?;
    until("the script is over", || {
        let reply = other.say("PING")?;
        Ok((reply.encode() == b"+PONG\r\n").then_some(()))
    })?;
    other.await_clients(1)?;
    other.expect("EVAL return(1) 0", ":1\r\n")?;
    server.assert_alive()
}

fn a_slow_function_is_shown_and_only_function_kill_ends_it(setup: &Setup) -> Result<()> {
    let busy = BUSY.replace("SCRIPT KILL", "FUNCTION KILL");
    let server = setup.start()?;
    let mut runner = server.client()?;
    let mut other = server.client()?;
    other.expect("CONFIG SET busy-reply-threshold 20", "+OK\r\n")?;
    let library =
        format!("#!lua name=lib\nredis.register_function('Endless', function() {ENDLESS} end)");
    other.call(&["FUNCTION", "LOAD", &library])?;
    runner.send(&["FCALL", "endless", "1", "key", "argument"])?;
    until("the function is slow", || {
        let reply = other.say("GET k")?;
        Ok((reply.encode() == busy.as_bytes()).then_some(()))
    })?;
    for refused in ["SCRIPT KILL", "FUNCTION LIST", "FUNCTION FLUSH", "SHUTDOWN"] {
        other.expect(refused, &busy)?;
    }
    let stats = other.say("FUNCTION STATS")?.items().context("STATS")?;
    let running = stats[1].items().context("the running function")?;
    let shown: Vec<String> = running[..4]
        .iter()
        .map(dovetail_tests::Value::text)
        .collect();
    ensure!(shown[..3] == ["name", "Endless", "command"], "{shown:?}");
    let words = ["FCALL", "endless", "1", "key", "argument"];
    let command = running[3].items().context("the command")?;
    ensure!(
        command == words.map(dovetail_tests::Value::bulk),
        "{command:?}"
    );
    ensure!(running[5].integer().is_some(), "{:?}", running[5]);
    other.expect("FUNCTION KILL", "+OK\r\n")?;
    let reply = runner.read()?.text();
    ensure!(reply.contains("Script killed by user"), "{reply}");
    other.expect(
        "FUNCTION KILL",
        "-NOTBUSY No scripts in execution right now.\r\n",
    )?;
    runner.send(&["EVAL", ENDLESS, "0"])?;
    until("the script is slow", || {
        let reply = other.say("FUNCTION KILL")?;
        Ok((reply.encode() == BUSY.as_bytes()).then_some(()))
    })?;
    other.expect("FUNCTION STATS", BUSY)?;
    other.expect("SCRIPT KILL", "+OK\r\n")
}

fn a_transaction_continues_after_a_slow_script(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("CONFIG SET busy-reply-threshold 1", "+OK\r\n")?;
    let slow = "local n = 0 while n < 3e6 do n = n + 1 end return redis.call('INCR','n')";
    client.expect("MULTI", "+OK\r\n")?;
    for _ in 0..2 {
        client.call(&["EVAL", slow, "0"])?;
    }
    client.expect("INCR n", "+QUEUED\r\n")?;
    client.expect("EXEC", "*3\r\n:1\r\n:2\r\n:3\r\n")?;
    client.expect("GET n", "$1\r\n3\r\n")
}

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const WRITE: &str = "return redis.call('SET','a','1')";
const READ: &str = "return redis.call('STRLEN','a')";

fn with_full_memory(setup: &Setup) -> Result<(Server, Client)> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("SET a 1", "+OK\r\n")?;
    client.expect("CONFIG SET maxmemory 1", "+OK\r\n")?;
    Ok((server, client))
}

/// Runs a script with EVAL and with EVALSHA, and checks both replies.
fn evaluates(client: &mut Client, suffix: &str, source: &str, expected: &str) -> Result<()> {
    let sha = client.call(&["SCRIPT", "LOAD", source])?.text();
    for (command, script) in [("EVAL", source), ("EVALSHA", sha.as_str())] {
        let reply = client.call(&[&format!("{command}{suffix}"), script, "0"])?;
        let line = String::from_utf8(reply.encode())?;
        ensure!(
            line.starts_with(expected),
            "{command}{suffix} {source:?}: {line}"
        );
    }
    Ok(())
}

/// The numbers of calls, rejected calls and failed calls of a command.
fn calls(client: &mut Client, command: &str) -> Result<[u64; 3]> {
    let Ok(stats) = client.info()?.record(&format!("cmdstat_{command}")) else {
        // The server lists only the commands that it has received.
        return Ok([0; 3]);
    };
    Ok([
        stats.number("calls")?,
        stats.number("rejected_calls")?,
        stats.number("failed_calls")?,
    ])
}

fn with_full_memory_the_flags_of_a_script_decide(setup: &Setup) -> Result<()> {
    let (_server, mut client) = with_full_memory(setup)?;
    let refusal = format!("-{OOM}");
    let oom = refusal.as_str();
    let read_only = "-ERR Write commands are not allowed from read-only scripts.";
    let wrong_kind = "-ERR Can not execute a script with write flag using *_ro command.";
    for (head, suffix, write, read) in [
        ("", "", oom, ":1"),
        ("", "_RO", read_only, ":1"),
        ("#!lua\n", "", oom, oom),
        ("#!lua\n", "_RO", oom, oom),
        ("#!lua flags=allow-stale\n", "", oom, oom),
        ("#!lua flags=allow-oom\n", "", "+OK", ":1"),
        ("#!lua flags=allow-oom\n", "_RO", wrong_kind, wrong_kind),
        ("#!lua flags=no-writes\n", "", read_only, ":1"),
        ("#!lua flags=no-writes,allow-oom\n", "_RO", read_only, ":1"),
    ] {
        evaluates(&mut client, suffix, &format!("{head}{WRITE}"), write)?;
        evaluates(&mut client, suffix, &format!("{head}{READ}"), read)?;
    }
    // A script that has already written may continue.
    let second = "redis.call('DEL','none') return redis.call('SET','a','2')";
    evaluates(&mut client, "", second, "+OK")?;
    // The refusal depends only on the declared flags, not on what the script does.
    client.call(&["SCRIPT", "FLUSH"])?;
    for request in [
        ["EVAL", "#!lua\nreturn 1 +", "0"],
        ["EVAL", "#!lua\nreturn 1", "x"],
    ] {
        let text = client.call(&request)?.text();
        ensure!(text == OOM, "{request:?}: {text}");
    }
    let text = client.call(&["EVAL", "#!lua flags=no\nreturn 1", "0"])?;
    ensure!(text.text() == "ERR Unexpected flag in script shebang: no");
    client.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
    evaluates(&mut client, "", &format!("#!lua\n{WRITE}"), "+OK")?;
    evaluates(&mut client, "_RO", &format!("#!lua\n{READ}"), wrong_kind)
}

fn rejected_and_failed_calls_of_scripts_are_counted(setup: &Setup) -> Result<()> {
    let (_server, mut client) = with_full_memory(setup)?;
    let caught = "redis.pcall('SET','a','1') return 1";
    let returned = "return redis.pcall('SET','a','1')";
    let nested = "local e = redis.pcall('SET','a','1') return {e,{redis.error_reply('FOO b'),e}}";
    let declared = format!("#!lua\n{WRITE}");
    for (source, eval, set, ooms) in [
        (WRITE, [1, 0, 1], [0, 1, 0], 1),
        (caught, [1, 0, 0], [0, 1, 0], 1),
        (returned, [1, 0, 1], [0, 1, 0], 1),
        (nested, [1, 0, 3], [0, 1, 0], 1),
        (&declared, [0, 1, 0], [0, 0, 0], 1),
        ("return redis.pcall('SET','a')", [1, 0, 1], [0, 1, 0], 0),
        ("return redis.call('BLPOP','a')", [1, 0, 1], [0, 0, 0], 0),
        (
            "redis.pcall('DEL','b') return redis.call('SET','a','1','x')",
            [1, 0, 1],
            [1, 0, 1],
            0,
        ),
    ] {
        client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
        client.call(&["EVAL", source, "0"])?;
        let counted = (calls(&mut client, "eval")?, calls(&mut client, "set")?);
        ensure!(counted == (eval, set), "{source:?}: {counted:?}");
        let errors = client.info_of("errorstats")?;
        let expected = (ooms > 0).then(|| format!("count={ooms}"));
        ensure!(
            errors.get("errorstat_OOM") == expected.as_deref(),
            "{source:?}: {errors}"
        );
    }
    Ok(())
}

fn a_transaction_respects_the_flags_of_its_scripts(setup: &Setup) -> Result<()> {
    let (server, mut client) = with_full_memory(setup)?;
    let aborted = format!("EXECABORT Transaction discarded because of: {OOM}");
    let mut other = server.client()?;
    for (head, expected) in [
        ("#!lua\n", aborted.as_str()),
        ("#!lua flags=no-writes\n", ":1"),
        ("#!lua flags=allow-oom\n", ":1"),
        ("", ":1"),
    ] {
        other.expect("CONFIG SET maxmemory 0", "+OK\r\n")?;
        client.expect("MULTI", "+OK\r\n")?;
        client.call(&["EVAL", &format!("{head}{READ}"), "0"])?;
        other.expect("CONFIG SET maxmemory 1", "+OK\r\n")?;
        let reply = client.say("EXEC")?.encode();
        let reply = String::from_utf8_lossy(&reply);
        ensure!(reply.contains(expected), "{head:?}: {reply}");
    }
    Ok(())
}

fn client_pause_write_does_not_delay_scripts_without_writes(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let mut other = server.client()?;
    let declared = format!("#!lua flags=no-writes\n{READ}");
    for (command, source, waits) in [
        ("EVAL", READ, true),
        ("EVAL_RO", READ, false),
        ("EVAL", &declared, false),
        ("EVAL_RO", &declared, false),
    ] {
        other.expect("CLIENT PAUSE 60000 WRITE", "+OK\r\n")?;
        client.send(&[command, source, "0"])?;
        if waits {
            other.await_field("blocked_clients", "1")?;
            other.expect("CLIENT UNPAUSE", "+OK\r\n")?;
        }
        ensure!(client.read()?.integer() == Some(0), "{command} {source:?}");
        other.expect("CLIENT UNPAUSE", "+OK\r\n")?;
    }
    Ok(())
}

/// Stores `count` keys with names of 1 KB, and sets `maxmemory` to 500 KB more than they take.
fn fill_cache(client: &mut Client, count: usize) -> Result<()> {
    let fill = "local prefix = 'seen:' .. ('x'):rep(1000) \
                for i = 1, ARGV[1] do redis.call('SET', prefix .. i, 1) end";
    client.call(&["EVAL", fill, "0", &count.to_string()])?;
    client.expect("SCRIPT FLUSH", "+OK\r\n")?;

    let used = client.info()?.number("used_memory")?;
    let limit = format!("CONFIG SET maxmemory {}", used + 500_000);
    client.expect(&limit, "+OK\r\n")
}

fn a_script_can_clear_a_full_cache_whatever_its_budget_is(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("command-max-memory", "100kb");
    let server = launch.start()?;
    let mut client = server.client()?;
    fill_cache(&mut client, 3000)?;

    let clear = "local keys = redis.call('KEYS', 'seen:*') \
                 for i = 1, #keys, 500 do redis.call('DEL', unpack(keys, i, math.min(i + 499, #keys))) end \
                 return #keys";
    let reply = client.call(&["EVAL", clear, "0"])?;
    ensure!(reply.integer() == Some(3000), "{reply}");
    client.expect("DBSIZE", ":0\r\n")
}

fn a_script_on_a_full_cache_may_use_spare_memory_of_the_machine(setup: &Setup) -> Result<()> {
    let (_server, mut client) = with_full_memory(setup)?;
    // Each takes 40 MB, which is more than four times the smallest automatic budget.
    let hold = "local text, list = ('x'):rep(1e6), {} for i = 1, 40 do list[i] = text .. i end return #list";
    let repeat = "local text, list = ('x'):rep(1e6), {} for i = 1, 40 do list[i] = text end \
                  return redis.call('EXISTS', unpack(list))";
    for (source, expected) in [(hold, 40), (repeat, 0)] {
        client.expect("CONFIG SET command-max-memory 8mb", "+OK\r\n")?;
        let reply = client.call(&["EVAL", source, "0"])?;
        ensure!(reply.text().contains("not enough memory"), "{reply}");

        client.expect("CONFIG SET command-max-memory auto", "+OK\r\n")?;
        let reply = client.call(&["EVAL", source, "0"])?;
        ensure!(reply.integer() == Some(expected), "{reply}");
    }
    Ok(())
}

fn garbage_of_a_script_does_not_fill_the_cache(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    fill_cache(&mut client, 3000)?;

    // In one pipeline, so that no idle time lets the server collect the garbage.
    let count = vec!["EVAL", "return #redis.call('KEYS', '*')", "0"];
    let replies = client.pipeline(&[count, vec!["SET", "k", "v"]])?;
    ensure!(!replies[1].is_error(), "{}", replies[1]);
    Ok(())
}

fn the_deprecated_api_can_be_enabled(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("lua-enable-deprecated-api", "yes");
    let server = launch.start()?;
    let mut client = server.client()?;
    let body = "local function read() return answer end setfenv(read, { answer = 42 }) \
                return getfenv(1) == _G and getfenv(read).answer + read()";
    let library = format!("#!lua name=l\nredis.register_function('f', function() {body} end)");
    client.call(&["FUNCTION", "LOAD", &library])?;

    for request in [["EVAL", body, "0"], ["FCALL", "f", "0"]] {
        let reply = client.call(&request)?;
        ensure!(reply.integer() == Some(84), "{reply}");
    }
    Ok(())
}

one_poller!(
    a_script_can_clear_a_full_cache_whatever_its_budget_is,
    a_script_on_a_full_cache_may_use_spare_memory_of_the_machine,
    garbage_of_a_script_does_not_fill_the_cache,
    the_deprecated_api_can_be_enabled,
    with_full_memory_the_flags_of_a_script_decide,
    rejected_and_failed_calls_of_scripts_are_counted,
    a_transaction_respects_the_flags_of_its_scripts,
    client_pause_write_does_not_delay_scripts_without_writes,
);

each_poller!(
    other_clients_get_busy_during_a_slow_script_and_can_kill_it,
    a_script_that_has_written_can_only_be_stopped_by_shutdown,
    a_script_continues_after_its_client_has_disconnected,
    a_slow_function_is_shown_and_only_function_kill_ends_it,
    a_transaction_continues_after_a_slow_script,
);
