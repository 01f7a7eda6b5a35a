//! Hashes with a long value and shared field names, together with the features that copy, move or read whole values.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::await_no_child;
use dovetail_tests::{Client, Setup, Value, one_poller, until};

const SESSIONS: usize = 60;
/// A session that was written after its field names had become a template.
const LATE: &str = "session:59";
/// A session needs about 140 bytes for its key and its values, and 110 more if it stores its field names.
const SHARED_BYTES_MAX: i64 = 210;

fn fields(number: usize) -> Vec<String> {
    let names = [
        "identifier_of_the_user",
        "agent_of_the_user",
        "token_against_request_forgery",
        "time_of_the_most_recent_request",
    ];
    let values = [
        number.to_string(),
        "a".repeat(100),
        format!("token{number}"),
        "1790000000".to_owned(),
    ];
    let pairs = names.into_iter().zip(values);
    pairs
        .flat_map(|(name, value)| [name.to_owned(), value])
        .collect()
}

fn write_sessions(client: &mut Client) -> Result<()> {
    for number in 0..SESSIONS {
        let fields = fields(number).join(" ");
        client.expect(&format!("HSET session:{number} {fields}"), ":4\r\n")?;
    }
    Ok(())
}

/// Checks that `key` has the fields of the session `number`, in their order.
fn expect_session(client: &mut Client, key: &str, number: usize) -> Result<()> {
    let reply = client.say(&format!("HGETALL {key}"))?;
    let found: Vec<String> = reply
        .items()
        .context("HGETALL")?
        .iter()
        .map(Value::text)
        .collect();
    ensure!(found == fields(number), "{key}: {found:?}");
    client.expect(&format!("OBJECT ENCODING {key}"), "$9\r\nhashtable\r\n")
}

fn is_shared(client: &mut Client, key: &str) -> Result<bool> {
    let usage = client.say(&format!("MEMORY USAGE {key}"))?;
    Ok(usage.integer().context("MEMORY USAGE")? <= SHARED_BYTES_MAX)
}

/// Checks all sessions, and that only the first few of them store their own field names.
fn expect_shared_sessions(client: &mut Client) -> Result<()> {
    for number in 0..SESSIONS {
        expect_session(client, &format!("session:{number}"), number)?;
    }

    // By now all cold sessions are fetched, and each pays only a small part of the template.
    let mut shared = 0;
    for number in 0..SESSIONS {
        shared += usize::from(is_shared(client, &format!("session:{number}"))?);
    }
    ensure!(
        shared >= SESSIONS - 8,
        "{shared} sessions share their names"
    );
    Ok(())
}

fn loaded_hashes_are_as_small_as_written_ones(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("tiered-spill-all", "no").start()?;
    let mut client = server.client()?;
    write_sessions(&mut client)?;
    expect_shared_sessions(&mut client)?;

    client.expect("DEBUG RELOAD", "+OK\r\n")?;
    expect_shared_sessions(&mut client)?;

    client.expect(
        "CONFIG SET aof-use-rdb-preamble no appendonly yes",
        "+OK\r\n",
    )?;
    await_no_child(&mut client)?;
    client.expect("DEBUG LOADAOF", "+OK\r\n")?;
    expect_shared_sessions(&mut client)
}

fn a_hash_with_many_ttls_keeps_its_encoding_when_it_is_copied_or_loaded(
    setup: &Setup,
) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for field in 0..100 {
        client.expect(&format!("HSETEX hash EX 9000 FIELDS 1 {field} v"), ":1\r\n")?;
    }
    client.expect("COPY hash copy", ":1\r\n")?;
    client.expect("OBJECT ENCODING copy", "$10\r\nlistpackex\r\n")?;
    client.expect("DEBUG RELOAD", "+OK\r\n")?;
    client.expect("OBJECT ENCODING hash", "$10\r\nlistpackex\r\n")?;
    client.expect("HLEN hash", ":100\r\n")
}

fn hashes_take_their_field_names_to_other_databases(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    write_sessions(&mut client)?;
    client.expect(&format!("COPY {LATE} copy DB 1"), ":1\r\n")?;
    client.expect("MOVE session:58 1", ":1\r\n")?;
    client.expect("RENAME session:57 renamed", "+OK\r\n")?;
    expect_session(&mut client, "renamed", 57)?;

    client.expect("SWAPDB 0 2", "+OK\r\n")?;
    client.expect("SELECT 2", "+OK\r\n")?;
    expect_session(&mut client, LATE, 59)?;

    client.expect("FLUSHDB ASYNC", "+OK\r\n")?;
    client.expect("SELECT 1", "+OK\r\n")?;
    expect_session(&mut client, "copy", 59)?;
    expect_session(&mut client, "session:58", 58)
}

fn a_snapshot_in_slices_keeps_the_names_of_changed_and_flushed_hashes(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("snapshot-method", "slices");
    let server = launch.option("tiered-spill-all", "no").start()?;
    let mut client = server.client()?;
    write_sessions(&mut client)?;

    // In one pipeline, the changes run before the snapshot has reached the keys.
    let requests = [
        vec!["BGSAVE"],
        vec!["HSET", LATE, "another", "field"],
        vec!["HDEL", "session:58", "agent_of_the_user"],
        vec!["FLUSHDB", "ASYNC"],
    ];
    ensure!(!client.pipeline(&requests)?.iter().any(Value::is_error));
    await_no_child(&mut client)?;

    client.expect("DEBUG RELOAD NOSAVE", "+OK\r\n")?;
    expect_shared_sessions(&mut client)
}

fn cold_hashes_do_not_depend_on_their_template(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("tiered-store", "log");
    let server = launch.option("tiered-spill-all", "no").start()?;
    let mut client = server.client()?;
    write_sessions(&mut client)?;
    client.expect("CONFIG SET tiered-spill-all yes", "+OK\r\n")?;
    client.await_field("tiered_entries", &SESSIONS.to_string())?;
    client.expect("CONFIG SET tiered-spill-all no", "+OK\r\n")?;

    // So many other templates come and go that the unused one of the sessions is freed.
    let script = "for i = 1, 2400 do \
                  redis.call('HSET', 'h', 'f' .. math.floor(i / 12), 1) redis.call('DEL', 'h') end";
    ensure!(!client.call(&["EVAL", script, "0"])?.is_error());
    expect_shared_sessions(&mut client)
}

fn commands_see_the_names_of_a_template(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("FT.CREATE index SCHEMA kind TAG", "+OK\r\n")?;
    for number in 0..20 {
        client.expect(&format!("HSET h{number} kind k{number} count 1"), ":2\r\n")?;
    }

    let pairs = "*4\r\n$4\r\nkind\r\n$3\r\nk19\r\n$5\r\ncount\r\n$1\r\n3\r\n";
    client.expect("HINCRBY h19 count 2", ":3\r\n")?;
    client.expect("OBJECT ENCODING h19", "$8\r\nlistpack\r\n")?;
    client.expect("HSCAN h19 0", &format!("*2\r\n$1\r\n0\r\n{pairs}"))?;
    client.expect("HRANDFIELD h19 5 WITHVALUES", pairs)?;
    client.expect("HTTL h19 FIELDS 2 count none", "*2\r\n:-1\r\n:-2\r\n")?;
    let found = format!("*3\r\n:1\r\n$3\r\nh19\r\n{pairs}");
    client.expect("FT.SEARCH index @kind:{k19}", &found)?;
    let text = client.say("DEBUG LISTPACK h19")?.text();
    ensure!(
        text.contains("elements:4\n0: bytes:6 text:\"kind\""),
        "{text}"
    );

    client.expect("HPEXPIRE h19 1 FIELDS 1 count", "*1\r\n:1\r\n")?;
    until("the field expires", || {
        Ok((client.say("HLEN h19")?.integer() == Some(1)).then_some(()))
    })?;
    client.expect("HKEYS h19", "*1\r\n$4\r\nkind\r\n")
}

one_poller!(
    loaded_hashes_are_as_small_as_written_ones,
    a_hash_with_many_ttls_keeps_its_encoding_when_it_is_copied_or_loaded,
    hashes_take_their_field_names_to_other_databases,
    a_snapshot_in_slices_keeps_the_names_of_changed_and_flushed_hashes,
    cold_hashes_do_not_depend_on_their_template,
    commands_see_the_names_of_a_template,
);
