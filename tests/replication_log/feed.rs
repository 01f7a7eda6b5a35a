//! The feed of changes: `dovetail-server --feed`.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::deadline::patiently;
use dovetail_tests::process::{TempDir, free_port};
use dovetail_tests::replicas::await_same_offset;
use dovetail_tests::{Launch, Server, until};

use crate::group::{await_problem, await_state, await_stored, follower, launch, program};
use crate::log::{Log, Place as _, each_log};

each_log! {
    on_kafka:
        the_feed_has_each_command_and_goes_on_after_any_line,
        the_feed_goes_on_with_a_promoted_follower,
        readers_with_a_mistyped_name_create_nothing;
    on_own_kafka:
        a_gap_ends_the_feed_and_a_snapshot_begins_it_again;
}

/// Starts a feed. The log of the result is its output.
fn feed(log: &Log, options: &[&str]) -> Result<Server> {
    let mut command = Command::new(program()?);
    command
        .args(["--feed", &log.addresses(), "--name", log.name()])
        .args(options);
    Server::spawn(command, TempDir::new()?, 0)
}

/// Waits for the line of the key `last`. Returns the position and the rest of each line up to it, without heartbeats.
fn read(feed: &Server, last: &str) -> Result<Vec<(String, String)>> {
    let wanted = format!(r#""keys":["{last}"]"#);
    let complete =
        || Ok(Some(feed.log()).filter(|text| text.contains(&wanted) && text.ends_with('\n')));
    let text = patiently(|| until(&wanted, complete)).with_context(|| feed.log())?;
    let mut lines = Vec::new();
    for line in text
        .lines()
        .filter(|line| !line.contains(r#""command":"PING""#))
    {
        let rest = line
            .strip_prefix(r#"{"position":""#)
            .and_then(|rest| rest.split_once("\","));
        let (position, rest) = rest.with_context(|| line.to_owned())?;
        lines.push((position.to_owned(), rest.to_owned()));
        if line.contains(&wanted) {
            break;
        }
    }
    Ok(lines)
}

fn the_feed_has_each_command_and_goes_on_after_any_line(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    let mut client = primary.client()?;
    let long = "v".repeat(600 << 10);
    client.call(&[b"set".as_slice(), b"\xff\0", "\"\u{e9}\n".as_bytes()])?;
    for line in [
        "SELECT 3",
        "MULTI",
        "MSET a 1 b 2",
        "SET long VALUE",
        "DEL a",
        "EXEC",
        "SET last 1",
    ] {
        let words: Vec<_> = line
            .split(' ')
            .map(|word| word.replace("VALUE", &long))
            .collect();
        client.pipeline(&[words])?;
    }
    let lines = read(&feed(&log, &[])?, "last")?;
    let found: Vec<_> = lines
        .iter()
        .map(|(_, rest)| rest.replace(&long, "VALUE"))
        .collect();
    let expected = [
        "\"db\":0,\"command\":\"SET\",\"keys\":[{\"base64\":\"/wA=\"}],\"args\":[{\"base64\":\"/wA=\"},\"\\\"\u{e9}\\n\"]}",
        r#""db":0,"command":"MULTI","keys":[],"args":[]}"#,
        r#""db":3,"command":"MSET","keys":["a","b"],"args":["a","1","b","2"]}"#,
        r#""db":3,"command":"SET","keys":["long"],"args":["long","VALUE"]}"#,
        r#""db":3,"command":"DEL","keys":["a"],"args":["a"]}"#,
        r#""db":3,"command":"EXEC","keys":[],"args":[]}"#,
        r#""db":3,"command":"SET","keys":["last"],"args":["last","1"]}"#,
    ];
    ensure!(found == expected, "{found:#?}");
    for (index, (position, _)) in lines[..lines.len() - 1].iter().enumerate() {
        let rest = read(&feed(&log, &["--after", position])?, "last")?;
        ensure!(rest == lines[index + 1..], "other lines after line {index}");
    }
    Ok(())
}

fn the_feed_goes_on_with_a_promoted_follower(log: Log) -> Result<()> {
    let primary = launch(&log)?.start()?;
    await_stored(&primary)?;
    let (copy, running) = (follower(&log)?.start()?, feed(&log, &[])?);
    primary.client()?.expect("SET first 1", "+OK\r\n")?;
    await_same_offset(&[&primary, &copy])?;
    primary.signal("KILL")?;
    copy.client()?.expect("REPLICAOF NO ONE", "+OK\r\n")?;
    patiently(|| await_state(&copy, "publishing"))?;
    copy.client()?.expect("SET second 2", "+OK\r\n")?;
    let lines = read(&running, "second")?;
    ensure!(
        lines.len() == 2 && lines[0].0[..40] != lines[1].0[..40],
        "{lines:?}"
    );
    let rest = read(&feed(&log, &["--after", &lines[0].0])?, "second")?;
    ensure!(rest == lines[1..], "{rest:?}");
    Ok(())
}

fn a_gap_ends_the_feed_and_a_snapshot_begins_it_again(log: Log) -> Result<()> {
    let primary = launch(&log)?.without("repl-ping-replica-period");
    let primary = primary.option("repl-ping-replica-period", "3600").start()?;
    await_stored(&primary)?;
    let mut sequences = Vec::new();
    for key in ["before", "lost", "after"] {
        primary
            .client()?
            .expect(&format!("SET {key} 1"), "+OK\r\n")?;
        sequences.push(await_stored(&primary)?);
    }
    log.delete_message(sequences[1])?;
    let mut broken = feed(&log, &[])?;
    ensure!(broken.wait_exit()? == 3, "{}", broken.log());
    let position = read(&broken, "before")?.remove(0).0;
    let error = format!("The log does not have the changes after {position}: a message is missing");
    ensure!(
        broken.log().contains(&error) && !broken.log().contains(r#"["after"]"#),
        "{}",
        broken.log()
    );
    for position in [position, format!("{}:5", "7".repeat(40))] {
        ensure!(
            feed(&log, &["--after", &position])?.wait_exit()? == 3,
            "{position}"
        );
    }

    // The feed has asked for a snapshot that lies after the gap.
    let again = patiently(|| {
        let mut again = feed(&log, &["--snapshot", "dump.rdb"])?;
        primary.client()?.say("INCR new")?;
        until("a line or the end", || {
            Ok((again.poll_exit()?.is_some() || again.log().contains(r#"["new"]"#)).then_some(()))
        })?;
        again.assert_alive().map(|()| again)
    })?;
    let mut copy = Launch::new(&program()?).spawn_in(again.into_dir(), free_port()?)?;
    copy.wait_ready()?;
    copy.client()?.expect("EXISTS before lost after", ":3\r\n")
}

fn readers_with_a_mistyped_name_create_nothing(log: Log) -> Result<()> {
    let copy = follower(&log)?.start()?;
    await_problem(&copy, "No changes from the log: there is no ")?;

    // The second feed would find what the follower or the first feed has created.
    for _ in 0..2 {
        let mut feed = feed(&log, &[])?;
        ensure!(feed.wait_exit()? == 1, "{}", feed.log());
        ensure!(
            feed.log().contains("check the name of the log"),
            "{}",
            feed.log()
        );
    }
    Ok(())
}
