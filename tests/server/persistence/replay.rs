//! A restart from the AOF gives the same data, also in the cases in which Redis or Valkey lose some.

use anyhow::{Result, ensure};
use dovetail_tests::dataset::FAR_DEADLINE;
use dovetail_tests::durable::{await_no_child, records, start_in_dir, stop, write_aof};
use dovetail_tests::process::TempDir;
use dovetail_tests::{Client, Launch, Setup, one_poller, until};

one_poller! {
    resent_and_expired_idempotent_ids_cost_no_entry,
    a_counter_in_a_renewed_field_keeps_its_value,
    transactions_are_replayed_although_the_default_user_is_off,
    hsetex_works_on_keys_that_are_named_like_its_options,
    field_ttls_in_the_scripts_of_an_earlier_aof_are_loaded,
}

fn logging(setup: &Setup) -> Launch {
    setup.launch().option("appendonly", "yes")
}

fn say_all(client: &mut Client, lines: &[&str]) -> Result<()> {
    for line in lines {
        let reply = client.say(line)?;
        ensure!(!reply.is_error(), "{line}: {reply}");
    }
    Ok(())
}

/// Waits until the key `timer` has expired.
fn await_timer(client: &mut Client) -> Result<()> {
    until("the end of the timer", || {
        Ok(client.say("GET timer")?.is_null().then_some(()))
    })
}

fn resent_and_expired_idempotent_ids_cost_no_entry(setup: &Setup) -> Result<()> {
    let launch = logging(setup).option("stream-idmp-duration", "1");
    let server = launch.start()?;
    let mut client = server.client()?;
    let send = "XADD s IDMP producer id * f first";
    say_all(&mut client, &[send, "BGREWRITEAOF"])?;
    await_no_child(&mut client)?;
    let after_rewrite = [
        send,
        "XADD s * f later",
        "XADD s IDMP producer other * f second",
        "SET timer running PX 1100",
    ];
    say_all(&mut client, &after_rewrite)?;
    await_timer(&mut client)?;
    say_all(&mut client, &["XADD s IDMP producer other * f again"])?;
    let entries = client.say("XRANGE s - +")?;
    ensure!(entries.to_string().contains("again"), "{entries}");

    let server = start_in_dir(&launch, stop(server)?)?;
    let loaded = server.client()?.say("XRANGE s - +")?;
    ensure!(loaded == entries, "{loaded} instead of {entries}");
    Ok(())
}

fn a_counter_in_a_renewed_field_keeps_its_value(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    // The time stands still in a transaction, so the renewal is never too late.
    let lines = [
        "MULTI",
        "HSETEX user PX 20 FIELDS 1 visits 5",
        "HINCRBY user visits 1",
        "HEXPIRE user 100000 FIELDS 1 visits",
        "SET timer running PX 20",
        "EXEC",
    ];
    say_all(&mut client, &lines)?;
    await_timer(&mut client)?;

    let server = start_in_dir(&logging(setup), stop(server)?)?;
    server.client()?.expect("HGET user visits", "$1\r\n6\r\n")
}

fn transactions_are_replayed_although_the_default_user_is_off(setup: &Setup) -> Result<()> {
    let server = logging(setup).start()?;
    let lines = ["MULTI", "SET a 1", "SET b 2", "EXEC"];
    say_all(&mut server.client()?, &lines)?;

    let users = "user default off\nuser app on >secret ~* +@all\n";
    let launch = logging(setup).config(users);
    let port = server.port();
    let mut server = launch.spawn_in(stop(server)?, port)?;
    server.wait_log("DB loaded from append only file")?;
    let mut client = server.client()?;
    client.expect("AUTH app secret", "+OK\r\n")?;
    client.expect("EXISTS a b", ":2\r\n")
}

fn hsetex_works_on_keys_that_are_named_like_its_options(setup: &Setup) -> Result<()> {
    const KEYS: [&str; 8] = ["NX", "XX", "FNX", "FXX", "EX", "PXAT", "KEEPTTL", "FIELDS"];
    let server = logging(setup).start()?;
    let mut client = server.client()?;
    for key in KEYS {
        let write = format!("HSETEX {key} FNX PXAT {FAR_DEADLINE} FIELDS 1 f v");
        client.expect(&write, ":1\r\n")?;
    }

    let server = start_in_dir(&logging(setup), stop(server)?)?;
    let mut client = server.client()?;
    let deadline = format!("*1\r\n:{FAR_DEADLINE}\r\n");
    for key in KEYS {
        client.expect(&format!("HPEXPIRETIME {key} FIELDS 1 f"), &deadline)?;
    }
    Ok(())
}

fn field_ttls_in_the_scripts_of_an_earlier_aof_are_loaded(setup: &Setup) -> Result<()> {
    let script = "EVAL redis.pcall(ARGV[1],KEYS[1],unpack(ARGV,2)) 1 h";
    let expire = format!("{script} HPEXPIREAT {FAR_DEADLINE} FIELDS 2 a b");
    let persist = format!("{script} HPERSIST FIELDS 1 b");
    let log = records(&["MULTI", "HSET h a 1 b 2", &expire, "EXEC", &persist]);
    let dir = TempDir::new()?;
    let name = "appendonly.aof.1.incr.aof";
    let manifest = format!("file {name} seq 1 type i\n");
    write_aof(dir.path(), &manifest, &[(name, &log)])?;

    let server = start_in_dir(&logging(setup), dir)?;
    let deadlines = format!("*2\r\n:{FAR_DEADLINE}\r\n:-1\r\n");
    let mut client = server.client()?;
    client.expect("HPEXPIRETIME h FIELDS 2 a b", &deadlines)
}
