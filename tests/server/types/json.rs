//! JSON commands that need special care from other features, such as the AOF and tracking.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{last_increment, records, start_in_dir, stop};
use dovetail_tests::process::TempDir;
use dovetail_tests::{Setup, Value, one_poller};

one_poller! {
    an_aof_of_redis_with_overflows_and_trailing_text_loads,
    debug_without_a_key_works_with_tracking_and_tiering,
    a_pop_with_a_format_is_logged_without_it_and_survives_a_restart,
    an_aof_of_redis_with_the_format_of_a_pop_loads,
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
