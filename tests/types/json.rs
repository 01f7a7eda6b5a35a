//! JSON commands that Dovetail refuses from clients, and that older versions of Redis accept and propagate.

use anyhow::Result;
use dovetail_tests::durable::start_in_dir;
use dovetail_tests::process::TempDir;
use dovetail_tests::{Setup, Value, one_poller};

one_poller! {
    an_aof_of_redis_with_overflows_and_trailing_text_loads,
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
