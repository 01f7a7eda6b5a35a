//! Tests of CLIENT LIST, KILL, PAUSE and UNBLOCK, and of MONITOR, which need several connections.

use anyhow::{Context, Result, bail, ensure};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, Setup, each_poller, until};

/// The fields of Redis 7.2, in order. Newer servers have further fields between them.
const FIELDS: &str = "id addr laddr fd name age idle flags db sub psub ssub multi qbuf qbuf-free \
    argv-mem multi-mem rbs rbp obl oll omem tot-mem events cmd user redir resp lib-name lib-ver";
/// Fields that newer servers have added.
const NEWER: [&str; 6] = [
    "capa",
    "watch",
    "io-thread",
    "tot-net-in",
    "tot-net-out",
    "tot-cmds",
];

type Fields = Vec<(String, String)>;

fn fields(line: &str) -> Result<Fields> {
    line.split(' ')
        .map(|field| {
            let pair = field
                .split_once('=')
                .with_context(|| format!("{field:?} in {line:?}"))?;
            Ok((pair.0.to_owned(), pair.1.to_owned()))
        })
        .collect()
}

fn get<'a>(fields: &'a Fields, name: &str) -> &'a str {
    fields
        .iter()
        .find(|(known, _)| known == name)
        .map_or("missing", |(_, value)| value)
}

/// The entry of the client with this id in CLIENT LIST; `None` if it is not connected.
fn entry(observer: &mut Client, id: i64) -> Result<Option<Fields>> {
    let list = observer.say("CLIENT LIST")?.text();
    for line in list.lines() {
        let entry = fields(line)?;
        if get(&entry, "id") == id.to_string() {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Waits until a field of a client's entry has this value.
fn await_field(observer: &mut Client, id: i64, name: &str, value: &str) -> Result<()> {
    until(&format!("client {id} with {name}={value}"), || {
        let entry =
            entry(observer, id)?.with_context(|| format!("client {id} is not connected"))?;
        Ok((get(&entry, name) == value).then_some(()))
    })
}

fn id_of(client: &mut Client) -> Result<i64> {
    client
        .say("CLIENT ID")?
        .integer()
        .context("CLIENT ID is a number")
}

fn client_list_shows_all_fields_in_order(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("CLIENT SETNAME probe", "+OK\r\n")?;
    client.expect("CLIENT SETINFO LIB-NAME lib", "+OK\r\n")?;
    client.expect("CLIENT SETINFO LIB-VER 1.2", "+OK\r\n")?;
    client.expect("SELECT 3", "+OK\r\n")?;
    for command in ["CLIENT LIST", "CLIENT INFO"] {
        // The server may still have the connection with which the test has waited for its start.
        let text = until("one client, one line", || {
            let text = client.say(command)?.text();
            Ok((text.lines().count() == 1).then_some(text))
        })?;
        let line = text.strip_suffix('\n').context("a line ends with LF")?;
        let entry = fields(line)?;
        let names: Vec<&str> = entry
            .iter()
            .map(|(name, _)| name.as_str())
            .filter(|n| !NEWER.contains(n))
            .collect();
        ensure!(
            names.join(" ") == FIELDS,
            "{command} has the fields {names:?}"
        );
        let id = id_of(&mut client)?.to_string();
        let address = client.local_address()?;
        let laddr = format!("127.0.0.1:{}", server.port());
        let cmd = command.to_lowercase().replace(' ', "|");
        for (name, value) in [
            ("id", id.as_str()),
            ("addr", &address),
            ("laddr", &laddr),
            ("name", "probe"),
            ("flags", "N"),
            ("db", "3"),
            ("sub", "0"),
            ("psub", "0"),
            ("ssub", "0"),
            ("multi", "-1"),
            ("cmd", &cmd),
            ("user", "default"),
            ("redir", "-1"),
            ("resp", "2"),
            ("lib-name", "lib"),
            ("lib-ver", "1.2"),
        ] {
            ensure!(
                get(&entry, name) == value,
                "{command}: {name}={}",
                get(&entry, name)
            );
        }
    }
    Ok(())
}

fn client_list_flags_show_the_state_of_a_client(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    for (commands, flags, others) in [
        (&["SUBSCRIBE a b"][..], "P", [("sub", "2"), ("psub", "0")]),
        (&["PSUBSCRIBE a*"], "P", [("sub", "0"), ("psub", "1")]),
        (&["SSUBSCRIBE a"], "P", [("ssub", "1"), ("sub", "0")]),
        (
            &["MULTI", "PING", "PING"],
            "x",
            [("multi", "2"), ("cmd", "ping")],
        ),
        (&["MONITOR"], "O", [("cmd", "monitor"), ("multi", "-1")]),
        (&["WAIT 1 0"], "b", [("cmd", "wait"), ("multi", "-1")]),
        (
            &["CLIENT NO-EVICT on"],
            "e",
            [("cmd", "client|no-evict"), ("resp", "2")],
        ),
        (
            &["CLIENT NO-TOUCH on"],
            "T",
            [("cmd", "client|no-touch"), ("resp", "2")],
        ),
        (&["HELLO 3"], "N", [("cmd", "hello"), ("resp", "3")]),
    ] {
        let mut client = server.client()?;
        let id = id_of(&mut client)?;
        for command in commands {
            client.send(&command.split(' ').collect::<Vec<_>>())?;
        }
        for (name, value) in [("flags", flags)].into_iter().chain(others) {
            await_field(&mut observer, id, name, value).with_context(|| format!("{commands:?}"))?;
        }
    }
    Ok(())
}

fn a_modified_watched_key_sets_the_dirty_flag(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let mut client = server.client()?;
    let id = id_of(&mut client)?;
    client.expect("WATCH k", "+OK\r\n")?;
    client.expect("MULTI", "+OK\r\n")?;
    observer.expect("SET k v", "+OK\r\n")?;
    await_field(&mut observer, id, "flags", "xd")
}

/// The ids in the reply to CLIENT LIST with these filters.
fn listed(observer: &mut Client, filters: &str) -> Result<Vec<i64>> {
    let reply = observer.say(&format!("CLIENT LIST {filters}"))?;
    ensure!(!reply.is_error(), "CLIENT LIST {filters}: {reply}");
    let text = reply.text();
    text.lines()
        .map(|line| Ok(get(&fields(line)?, "id").parse()?))
        .collect()
}

fn client_list_filters_by_client_properties(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let mut named = server.client()?;
    let mut listener = server.client()?;
    let me = id_of(&mut observer)?;
    let a = id_of(&mut named)?;
    let b = id_of(&mut listener)?;
    named.expect("CLIENT SETNAME one", "+OK\r\n")?;
    named.expect("CLIENT SETINFO LIB-NAME lib", "+OK\r\n")?;
    named.expect("SELECT 7", "+OK\r\n")?;
    listener.say("SUBSCRIBE c")?;
    let address = named.local_address()?;
    await_clients(&mut observer, 3)?;
    for (filters, ids) in [
        (format!("ID {a} {b}"), vec![a, b]),
        (format!("ID {a} 999999"), vec![a]),
        ("TYPE pubsub".to_owned(), vec![b]),
        ("TYPE normal".to_owned(), vec![me, a]),
        ("NAME one".to_owned(), vec![a]),
        ("DB 7".to_owned(), vec![a]),
        ("LIB-NAME lib".to_owned(), vec![a]),
        ("FLAGS P".to_owned(), vec![b]),
        ("USER default".to_owned(), vec![me, a, b]),
        (format!("ADDR {address}"), vec![a]),
        (format!("LADDR 127.0.0.1:{}", server.port()), vec![me, a, b]),
        ("IP 127.0.0.1".to_owned(), vec![me, a, b]),
        (format!("NOT-ID {a}"), vec![me, b]),
        ("NOT-TYPE pubsub".to_owned(), vec![me, a]),
        ("NOT-NAME one".to_owned(), vec![me, b]),
        ("NOT-DB 7".to_owned(), vec![me, b]),
        ("NOT-FLAGS P".to_owned(), vec![me, a]),
        (format!("NOT-ADDR {address}"), vec![me, b]),
        ("SKIPME yes TYPE normal".to_owned(), vec![a]),
        (format!("TYPE normal ID {a} {b}"), vec![a]),
        // Of a repeated filter the last one counts, but ids add up.
        ("TYPE normal TYPE pubsub".to_owned(), vec![b]),
        ("NOT-DB 0 NOT-DB 7".to_owned(), vec![me, b]),
        (format!("ID {b} ID {a}"), vec![a, b]),
        (format!("NOT-ID {b} NOT-ID {a}"), vec![me]),
    ] {
        let mut got = listed(&mut observer, &filters)?;
        got.sort_unstable();
        let mut want = ids.clone();
        want.sort_unstable();
        ensure!(
            got == want,
            "CLIENT LIST {filters}: got {got:?}, want {want:?}"
        );
    }
    Ok(())
}

/// Waits until exactly `count` clients are connected: the connections from the start of the server must close
/// first.
fn await_clients(observer: &mut Client, count: usize) -> Result<()> {
    until(&format!("{count} clients"), || {
        let list = observer.say("CLIENT LIST")?.text();
        Ok((list.lines().count() == count).then_some(()))
    })
}

fn client_kill_closes_only_matching_clients(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    let mut bystander = server.client()?;
    for kind in ["ID", "ID twice", "ADDR", "old", "MAXAGE", "NOT-ID"] {
        let mut victim = server.client()?;
        let id = id_of(&mut victim)?;
        let address = victim.local_address()?;
        let me = id_of(&mut observer)?;
        let other = id_of(&mut bystander)?;
        let (command, reply) = match kind {
            "ID" => (format!("CLIENT KILL ID {id}"), ":1\r\n"),
            "ID twice" => (format!("CLIENT KILL ID {other} ID {id}"), ":1\r\n"),
            "ADDR" => (format!("CLIENT KILL ADDR {address} SKIPME yes"), ":1\r\n"),
            "old" => (format!("CLIENT KILL {address}"), "+OK\r\n"),
            "MAXAGE" => {
                let age = "waiting for an age of a second";
                until(age, || {
                    let entry = entry(&mut observer, id)?.context("it is connected")?;
                    Ok((get(&entry, "age") != "0").then_some(()))
                })?;
                (format!("CLIENT KILL MAXAGE 1 ID {id}"), ":1\r\n")
            }
            _ => {
                await_clients(&mut observer, 3)?;
                (format!("CLIENT KILL NOT-ID {me} {other}"), ":1\r\n")
            }
        };
        observer.expect(&command, reply)?;
        let rest = victim.read_to_close().with_context(|| command.clone())?;
        ensure!(rest.is_empty(), "{command}: the victim read {rest:?}");
        observer.expect("PING", "+PONG\r\n")?;
        bystander.expect("PING", "+PONG\r\n")?;
    }
    Ok(())
}

fn a_client_that_kills_itself_still_gets_the_reply(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let id = id_of(&mut client)?;
    client.expect(&format!("CLIENT KILL ID {id} SKIPME no"), ":1\r\n")?;
    ensure!(
        client.read_to_close()?.is_empty(),
        "nothing after the reply"
    );
    Ok(())
}

fn client_unblock_replies_null_or_an_error(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut observer = server.client()?;
    for (reason, reply) in [
        ("", ":0\r\n"),
        (" TIMEOUT", ":0\r\n"),
        (
            " ERROR",
            "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n",
        ),
    ] {
        let mut client = server.client()?;
        let id = id_of(&mut client)?;
        observer.expect(&format!("CLIENT UNBLOCK {id}{reason}"), ":0\r\n")?;
        client.send(&["WAIT", "1", "0"])?;
        await_field(&mut observer, id, "flags", "b")?;
        observer.expect(&format!("CLIENT UNBLOCK {id}{reason}"), ":1\r\n")?;
        let got = client.read()?.encode();
        ensure!(
            got == reply.as_bytes(),
            "UNBLOCK{reason}: {}",
            String::from_utf8_lossy(&got)
        );
        client.expect("PING", "+PONG\r\n")?;
    }
    Ok(())
}

/// Microseconds since 1970 by the server's clock.
fn micros(reply: &Value) -> Result<i64> {
    let parts = reply.items().context("TIME is an array")?;
    match parts.as_slice() {
        [seconds, micros] => {
            Ok(seconds.text().parse::<i64>()? * 1_000_000 + micros.text().parse::<i64>()?)
        }
        _ => bail!("TIME answered {reply}"),
    }
}

fn client_pause_all_delays_every_command(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut pauser = server.client()?;
    let mut other = server.client()?;
    let start = micros(&pauser.say("TIME")?)?;
    pauser.expect("CLIENT PAUSE 150 ALL", "+OK\r\n")?;
    let held = micros(&other.say("TIME")?)?;
    ensure!(
        held >= start + 150_000,
        "answered {} us after the pause began",
        held - start
    );
    Ok(())
}

fn a_paused_pipeline_keeps_its_order(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut pauser = server.client()?;
    let mut other = server.client()?;
    pauser.expect("CLIENT PAUSE 100000 WRITE", "+OK\r\n")?;
    let commands = ["PING", "SET k 1", "GET k", "INCR k", "ECHO end"];
    let commands: Vec<Vec<&str>> = commands.iter().map(|c| c.split(' ').collect()).collect();
    let bytes: Vec<u8> = commands
        .iter()
        .flat_map(|c| dovetail_tests::value::request(c))
        .collect();
    other.send_raw(&bytes)?;
    ensure!(
        other.read()?.encode() == b"+PONG\r\n",
        "reading is allowed before the first write"
    );
    pauser.expect("GET k", "$-1\r\n")?;
    pauser.expect("CLIENT UNPAUSE", "+OK\r\n")?;
    let rest: Vec<u8> = other.read_many(4)?.iter().flat_map(Value::encode).collect();
    ensure!(rest == b"+OK\r\n$1\r\n1\r\n:2\r\n$3\r\nend\r\n", "{rest:?}");
    Ok(())
}

fn a_client_that_leaves_during_a_pause_takes_its_requests_with_it(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut pauser = server.client()?;
    pauser.expect("CLIENT PAUSE 100000 WRITE", "+OK\r\n")?;

    let mut first = server.client()?;
    first.send(&["INCR", "n"])?;
    first.finish_sending()?;
    ensure!(first.read_to_close()?.is_empty());

    let mut retry = server.client()?;
    retry.send(&["INCR", "n"])?;
    pauser.expect("CLIENT UNPAUSE", "+OK\r\n")?;
    ensure!(retry.read()?.integer() == Some(1));
    Ok(())
}

fn the_reads_of_a_client_that_has_gone_are_skipped(setup: &Setup) -> Result<()> {
    /// More than the server stores for a client that waits, so the end of its input stays unread.
    const READS: usize = 300;
    let server = setup.start()?;
    let mut other = server.client()?;
    let padding = "x".repeat(600);
    let script = "local from = os.clock() repeat until os.clock() - from > 0.02";
    let read = dovetail_tests::value::request(&["EVAL_RO", script, "0", &padding]);

    let mut leaver = server.client()?;
    leaver.send_raw(&read.repeat(READS))?;
    leaver.read()?;
    drop(leaver);
    other.await_clients(1)?;

    let calls = other.info()?.calls("eval_ro")?;
    ensure!(
        (1..READS as u64 / 2).contains(&calls),
        "{calls} reads have run"
    );
    Ok(())
}

fn monitor_shows_the_commands_of_other_clients(setup: &Setup) -> Result<()> {
    let server: Server = setup.start()?;
    let mut monitor = server.client()?;
    let mut client = server.client()?;
    monitor.expect("MONITOR", "+OK\r\n")?;
    client.say("SET k v")?;
    client.say("AUTH nosuch secret")?;
    client.say("MULTI")?;
    client.say("INCR n")?;
    client.say("EXEC")?;
    client.say("GET")?;
    client.say("ECHO end")?;
    let mut seen = Vec::new();
    loop {
        let line = monitor.read()?.text();
        let command = line
            .split_once("] ")
            .context("a line of MONITOR")?
            .1
            .to_owned();
        let last = command == "\"ECHO\" \"end\"";
        seen.push(command);
        if last {
            break;
        }
    }
    let all = seen.join("; ");
    ensure!(all.contains("\"SET\" \"k\" \"v\""), "{all}");
    ensure!(!all.contains("secret"), "a password is not shown: {all}");
    ensure!(
        !all.contains("\"GET\""),
        "a refused command is not shown: {all}"
    );
    ensure!(all.contains("\"MULTI\""), "{all}");
    ensure!(all.contains("\"INCR\" \"n\""), "{all}");
    Ok(())
}

each_poller!(
    client_list_shows_all_fields_in_order,
    client_list_flags_show_the_state_of_a_client,
    a_modified_watched_key_sets_the_dirty_flag,
    client_list_filters_by_client_properties,
    client_kill_closes_only_matching_clients,
    a_client_that_kills_itself_still_gets_the_reply,
    client_unblock_replies_null_or_an_error,
    client_pause_all_delays_every_command,
    a_paused_pipeline_keeps_its_order,
    a_client_that_leaves_during_a_pause_takes_its_requests_with_it,
    the_reads_of_a_client_that_has_gone_are_skipped,
    monitor_shows_the_commands_of_other_clients,
);
