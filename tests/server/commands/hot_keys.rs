//! Tests of HOTKEYS: the keys that are used most are known at any time, and a session counts what they cost.

use anyhow::{Context, Result, ensure};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Setup, each_poller, until};

/// The entries of HOTKEYS LIST: key, database, requests per second.
fn list(client: &mut Client) -> Result<Vec<(String, i64, i64)>> {
    let entries = client.say("HOTKEYS LIST")?.items().context("an array")?;
    let entry = |fields: &Value| {
        let fields = fields.items()?;
        let names: Vec<String> = fields.iter().step_by(2).map(Value::text).collect();
        let is_complete = names == ["key", "db", "qps"];
        is_complete.then_some((fields[1].text(), fields[3].integer()?, fields[5].integer()?))
    };
    let entries = entries.iter().map(entry).collect::<Option<Vec<_>>>();
    entries.context("each entry has a key, its database and its rate")
}

fn the_hottest_key_is_known_without_a_session(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    ensure!(list(&mut client)?.is_empty(), "no key was used yet");
    client.expect("SELECT 3", "+OK\r\n")?;
    let mut number = 0;
    until("the hottest key comes first", || {
        // One in three keys is the same, and all others are different.
        for _ in 0..500 {
            number += 1;
            client.send(&["GET", &format!("key:{number}")])?;
            client.send(&["MGET", "hot", &format!("other:{number}")])?;
            client.send(&["PING"])?;
        }
        for _ in 0..1500 {
            client.read()?;
        }
        let listed = list(&mut client)?;
        let is_found = matches!(&*listed, [(key, 3, 1..)] if key == "hot");
        Ok(is_found.then_some(()))
    })?;
    client.expect("CONFIG RESETSTAT", "+OK\r\n")?;
    ensure!(list(&mut client)?.len() == 1, "these are no statistics");
    Ok(())
}

fn a_session_ends_after_its_duration(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("INFO hotkeys", "$11\r\n# Hotkeys\r\n\r\n")?;
    client.expect("HOTKEYS START METRICS 1 NET DURATION 1", "+OK\r\n")?;
    client.await_field("hotkeys-tracking-active", "0")?;
    client.expect("SET late 1", "+OK\r\n")?;
    client.expect("HOTKEYS STOP", "$-1\r\n")?;
    let session = client.say("HOTKEYS GET")?.text();
    ensure!(!session.contains("late"), "{session}");
    client.expect("HOTKEYS START METRICS 1 NET", "+OK\r\n")
}

each_poller!(
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_hottest_key_is_known_without_a_session,
    a_session_ends_after_its_duration,
);
