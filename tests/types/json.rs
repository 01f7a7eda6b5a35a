//! JSON commands that need special care from other features, such as the AOF and tracking.

use anyhow::{Result, ensure};
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Setup, Value, one_poller};

one_poller! {
    an_aof_of_redis_with_overflows_and_trailing_text_loads,
    debug_without_a_key_works_with_tracking_and_tiering,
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
