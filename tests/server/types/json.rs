//! JSON commands that need special care from other features, such as the AOF and tracking.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{await_no_child, last_increment, records, start_in_dir, stop};
use dovetail_tests::process::TempDir;
use dovetail_tests::{Server, Setup, Value, one_poller};

one_poller! {
    an_aof_of_redis_with_overflows_and_trailing_text_loads,
    debug_without_a_key_works_with_tracking_and_tiering,
    a_pop_with_a_format_is_logged_without_it_and_survives_a_restart,
    an_aof_of_redis_with_the_format_of_a_pop_loads,
    a_replayed_path_selects_what_it_did_on_the_server_that_wrote_the_aof,
    a_replica_remembers_across_a_rewrite_that_it_follows_redis,
    a_client_follows_the_rfc_and_its_writes_survive_in_an_aof_of_redis,
}

/// The values are those that Redis 8.2 has after these commands.
fn an_aof_of_redis_with_overflows_and_trailing_text_loads(setup: &Setup) -> Result<()> {
    let commands = [
        [
            "JSON.SET",
            "k",
            "$",
            "[9223372036854775807,9223372036854775807,3,3] 2",
        ],
        ["JSON.NUMINCRBY", "k", "$[0]", "1"],
        ["JSON.NUMMULTBY", "k", "$[1]", "2"],
        ["JSON.NUMPOWBY", "k", "$[2]", "50"],
        ["JSON.NUMPOWBY", "k", "$[3]", "-1"],
    ];
    let encoded = commands.map(|words| Value::Array(words.map(Value::bulk).into()).encode());
    let dir = TempDir::new()?;
    std::fs::write(dir.path().join("appendonly.aof"), encoded.concat())?;
    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;
    let mut client = server.client()?;
    let document = "[-9223372036854775808,-2,6048575297968530377,830436559519656619]";
    client.expect(
        "JSON.GET k",
        &format!("${}\r\n{document}\r\n", document.len()),
    )?;
    client.expect("JSON.NUMINCRBY k $[0] -1", "-ERR numeric overflow\r\n")?;
    client.expect("JSON.NUMPOWBY k $[1] -1", "-ERR numeric overflow\r\n")
}

fn debug_without_a_key_works_with_tracking_and_tiering(setup: &Setup) -> Result<()> {
    let server = setup.launch().option("tiered-store", "log").start()?;
    let mut client = server.client()?;
    client.expect("CLIENT TRACKING ON", "+OK\r\n")?;

    let help = client.say("JSON.DEBUG HELP")?;
    ensure!(help.elements().len() == 2, "{help}");
    client.expect(
        "JSON.DEBUG MEMORY",
        "-ERR wrong number of arguments for 'json.debug' command\r\n",
    )
}

fn a_pop_with_a_format_is_logged_without_it_and_survives_a_restart(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.start()?;
    let mut client = server.client_resp3()?;
    client.call(&["JSON.SET", "k", "$", r#"{"format":[1,2,3]}"#])?;
    client.expect("JSON.ARRPOP k FORMAT EXPAND $.format", "*1\r\n:3\r\n")?;
    client.expect("JSON.ARRPOP k FORMAT STRINGS format 0", "$1\r\n1\r\n")?;

    let dir = stop(server)?;
    let log = std::fs::read_to_string(last_increment(dir.path())?)?;
    ensure!(!log.contains("FORMAT"), "{log}");
    let server = start_in_dir(&launch, dir)?;
    server
        .client()?
        .expect("JSON.GET k .format", "$3\r\n[2]\r\n")
}

fn an_aof_of_redis_with_the_format_of_a_pop_loads(setup: &Setup) -> Result<()> {
    let dir = TempDir::new()?;
    let log = records(&["JSON.SET k $ [1,2,3]", "JSON.ARRPOP k FORMAT EXPAND $"]);
    std::fs::write(dir.path().join("appendonly.aof"), log)?;
    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;
    server.client()?.expect("JSON.GET k", "$5\r\n[1,2]\r\n")
}

const ITEMS: &str = r#"JSON.SET k $ [{"x":1,"y":1},{"x":1},{}]"#;

/// Starts a server on an AOF with `commands`, after an empty snapshot that has this `version` of Redis.
fn start_on_aof(setup: &Setup, version: &str, commands: &[&str]) -> Result<Server> {
    let length = [u8::try_from(version.len())?];
    let end_without_checksum = b"\xff\0\0\0\0\0\0\0\0";
    let aof = [
        b"REDIS0010\xfa\x09redis-ver".as_slice(),
        &length,
        version.as_bytes(),
        end_without_checksum,
        &records(commands),
    ];
    let dir = TempDir::new()?;
    std::fs::write(dir.path().join("appendonly.aof"), aof.concat())?;
    start_in_dir(&setup.launch().option("appendonly", "yes"), dir)
}

fn document(server: &Server, key: &str) -> Result<String> {
    Ok(server.client()?.call(&["JSON.GET", key])?.text())
}

fn a_replayed_path_selects_what_it_did_on_the_server_that_wrote_the_aof(
    setup: &Setup,
) -> Result<()> {
    let delete = "JSON.DEL k $[?(@.x==@.y)]";
    let of_dovetail = start_on_aof(setup, dovetail_config::REDIS_VERSION, &[ITEMS, delete])?;
    assert_eq!(document(&of_dovetail, "k")?, r#"[{"x":1}]"#);

    let commands = [
        ITEMS,
        delete,
        r#"JSON.SET other $ {"a":1}"#,
        "JSON.DEL other $.a",
        "JSON.MSET other $.no.place 1 other $.b [1,2]",
        "JSON.DEL other $.b[-9]",
    ];
    let of_redis = start_on_aof(setup, "7.4.2", &commands)?;
    assert_eq!(document(&of_redis, "k")?, r#"[{"x":1},{}]"#);
    assert_eq!(document(&of_redis, "other")?, r#"{"b":[2]}"#);
    Ok(())
}

fn a_replica_remembers_across_a_rewrite_that_it_follows_redis(setup: &Setup) -> Result<()> {
    let replica = start_on_aof(setup, "7.4.2", &[ITEMS])?;
    let mut client = replica.client()?;
    client.expect("REPLICAOF 127.0.0.1 1", "+OK\r\n")?;
    client.say("BGREWRITEAOF")?;
    await_no_child(&mut client)?;

    let dir = stop(replica)?;
    let delete = records(&["JSON.DEL k $[?(@.x==@.y)]"]);
    let path = last_increment(dir.path())?;
    std::fs::write(&path, [std::fs::read(&path)?, delete].concat())?;
    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;
    assert_eq!(document(&server, "k")?, r#"[{"x":1},{}]"#);
    Ok(())
}

fn a_client_follows_the_rfc_and_its_writes_survive_in_an_aof_of_redis(setup: &Setup) -> Result<()> {
    let server = start_on_aof(setup, "7.4.2", &[ITEMS])?;
    let mut client = server.client()?;
    client.expect("JSON.DEL k $[?(@.x==@.y)]", ":2\r\n")?;
    client.expect("JSON.SET other $ [{},{}]", "+OK\r\n")?;
    client.expect("JSON.MSET k $[0].x 2 other $[?(@.x==@.y)] 3", "+OK\r\n")?;

    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), stop(server)?)?;
    assert_eq!(document(&server, "k")?, r#"[{"x":2}]"#);
    assert_eq!(document(&server, "other")?, "[3,3]");
    Ok(())
}
