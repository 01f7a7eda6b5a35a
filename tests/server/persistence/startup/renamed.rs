//! Commands that clients may not call, or only by another name: the server's own log still has them.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{
    await_no_child, contents, ensure_same, records, start_in_dir, stop, strings,
};
use dovetail_tests::{Launch, Setup, one_poller, until};

use super::{Folder, INCR, LONE, logging};

/// Hides every command that the server itself writes to its log.
fn hiding(setup: &Setup) -> Launch {
    let commands = [
        "del",
        "unlink",
        "srem",
        "pexpireat",
        "select",
        "flushall",
        "multi",
        "exec",
        "rpush",
        "sadd",
        "hmset",
        "zadd",
    ];
    let lines = commands.map(|name| format!("rename-command {name} \"\"\n"));
    logging(setup)
        .option("aof-use-rdb-preamble", "no")
        .config(&format!("{}rename-command set put\n", lines.concat()))
}

fn a_log_loads_although_its_commands_are_renamed(setup: &Setup) -> Result<()> {
    let launch = hiding(setup);
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("PUT a 1", "+OK\r\n")?;
    client.expect("PUT late 1 PX 1", "+OK\r\n")?;
    client.expect("INCRBYFLOAT a 1.5", "$3\r\n2.5\r\n")?;
    client.expect("PUT b 1 EX 100000", "+OK\r\n")?;
    until("the key expires", || {
        Ok((client.say("DBSIZE")?.integer() == Some(2)).then_some(()))
    })?;
    let expected = contents_without_select(&server)?;
    let server = start_in_dir(&launch, stop(server)?).context("a new log")?;
    ensure_same(&expected, &contents_without_select(&server)?).context("a new log")?;
    let mut client = server.client()?;
    client.call(&["BGREWRITEAOF"])?;
    await_no_child(&mut client)?;
    let server = start_in_dir(&launch, stop(server)?).context("a rewritten log")?;
    ensure_same(&expected, &contents_without_select(&server)?).context("a rewritten log")
}

/// `contents` selects databases, which these clients may not do.
fn contents_without_select(
    server: &dovetail_tests::Server,
) -> Result<dovetail_tests::durable::Contents> {
    let mut client = server.client()?;
    let mut all = strings(&[]);
    for key in client.say("KEYS *")?.items().context("KEYS")? {
        let name = key.text();
        let mut one = strings(&[(&name, &client.say(&format!("GET {name}"))?.text())]);
        for content in one.values_mut() {
            content.deadline = client.say(&format!("PEXPIRETIME {name}"))?;
        }
        all.extend(one);
    }
    Ok(all)
}

/// `SET` of a client is APPEND here. In the log it must not become SET.
fn commands_with_exchanged_names_do_the_same_after_a_restart(setup: &Setup) -> Result<()> {
    let exchange =
        "rename-command set other\nrename-command append set\nrename-command other append\n";
    let launch = logging(setup).config(exchange);
    let server = launch.start()?;
    let mut client = server.client()?;
    client.expect("APPEND a 1", "+OK\r\n")?;
    client.expect("SET a 2", ":2\r\n")?;
    let server = start_in_dir(&launch, stop(server)?)?;
    server.client()?.expect("GET a", "$2\r\n12\r\n")
}

/// Redis writes the names that clients use.
fn the_log_of_another_server_loads_with_its_renamed_commands(setup: &Setup) -> Result<()> {
    let log = records(&["PUT a 1", "SET b 2"]);
    let dir = Folder::new(LONE).file(INCR, log).make()?;
    let server = start_in_dir(&logging(setup).config("rename-command set put\n"), dir)?;
    let held = contents(&mut server.client()?)?;
    ensure!(!held.is_empty(), "it is empty");
    ensure_same(&strings(&[("a", "1"), ("b", "2")]), &held)
}

one_poller!(
    a_log_loads_although_its_commands_are_renamed,
    commands_with_exchanged_names_do_the_same_after_a_restart,
    the_log_of_another_server_loads_with_its_renamed_commands,
);
