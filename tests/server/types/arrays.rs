//! Arrays decide the format of a snapshot, and reach the AOF as the commands that clients have sent.

use std::fs;

use anyhow::{Result, ensure};
use dovetail_tests::{Server, Setup, one_poller};

one_poller! {
    a_snapshot_has_the_format_of_redis_8_8_only_while_there_is_an_array,
    a_change_is_propagated_without_the_rest_of_its_array,
    a_search_through_a_large_array_is_within_the_budget,
}

/// The first bytes of a new snapshot.
fn magic(server: &Server) -> Result<String> {
    server.client()?.expect("SAVE", "+OK\r\n")?;
    let file = fs::read(server.dir().join("dump.rdb"))?;
    Ok(String::from_utf8_lossy(&file[..9]).into_owned())
}

fn a_snapshot_has_the_format_of_redis_8_8_only_while_there_is_an_array(
    setup: &Setup,
) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    for (request, expected) in [
        ("ARSET a 0 x", "REDIS0014"),
        ("MOVE a 1", "REDIS0014"),
        ("SWAPDB 0 1", "REDIS0014"),
        ("DEBUG RELOAD", "REDIS0014"),
        ("SET a x", "REDIS0010"),
        ("ARINSERT b x", "REDIS0014"),
        ("SADDEX s EX 100000 MEMBERS 1 m", "REDIS0017"),
        ("FLUSHALL", "REDIS0010"),
        ("CONFIG SET rdb-format valkey9", "VALKEY080"),
        ("ARINSERT b x", "REDIS0014"),
        ("ARDEL b 0", "VALKEY080"),
    ] {
        let reply = client.say(request)?;
        ensure!(!reply.is_error(), "{request}: {reply}");
        let found = magic(&server)?;
        ensure!(found == expected, "after {request}: {found}");
    }
    let why = "because REDIS0010 (rdb-format auto) cannot store arrays";
    ensure!(server.log().contains(why));
    Ok(())
}

fn a_change_is_propagated_without_the_rest_of_its_array(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("appendonly", "yes");
    let server = launch.option("appendfsync", "always").start()?;
    let mut client = server.client()?;
    client.expect("ARINSERT a first", ":0\r\n")?;
    client.expect("ARRING a 9 second", ":1\r\n")?;
    let log = fs::read(server.dir().join("appendonlydir/appendonly.aof.1.incr.aof"))?;
    let log = String::from_utf8_lossy(&log);
    ensure!(
        log.contains("ARRING") && log.matches("first").count() == 1,
        "{log}"
    );
    Ok(())
}

fn a_search_through_a_large_array_is_within_the_budget(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("command-max-steps", "50000")
        .start()?;
    let mut client = server.client()?;
    let lines = (0..3000)
        .map(|it| format!("GET /articles/{it} 200 Mozilla/5.0 (X11; Linux x86_64) Gecko/20100101"));
    let request = ["ARINSERT", "log"]
        .map(String::from)
        .into_iter()
        .chain(lines);
    client.call(&request.collect::<Vec<_>>())?;
    client.expect(
        "ARGREP log - + RE /2999.[245]0[0-9] MATCH POST NOCASE",
        "*1\r\n:2999\r\n",
    )?;
    let reply = client.say(&format!("ARGREP log - +{}", " MATCH POST".repeat(250)))?;
    ensure!(reply.to_string().contains("command-max-steps"), "{reply}");
    Ok(())
}
