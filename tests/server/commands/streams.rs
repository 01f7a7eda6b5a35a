//! Tests of streams that need more entries than a transcript can show.

use anyhow::Result;
use dovetail_tests::{Setup, one_poller};

fn acked_trimming_steps_over_more_pending_entries_than_its_limit(setup: &Setup) -> Result<()> {
    // With such nodes, the default limit is 100 entries.
    let server = setup
        .launch()
        .option("stream-node-max-entries", "1")
        .start()?;
    let mut client = server.client()?;
    for id in 1..=240 {
        client.say(&format!("XADD jobs {id} job x"))?;
    }
    client.say("XGROUP CREATE jobs workers 0")?;
    client.say("XREADGROUP GROUP workers dead COUNT 110 STREAMS jobs >")?;
    client.say("XREADGROUP GROUP workers alive NOACK STREAMS jobs >")?;

    client.expect("XTRIM jobs MAXLEN ~ 0 LIMIT 5 ACKED", ":5\r\n")?;
    client.expect("XTRIM jobs MINID ~ 240 LIMIT 5 ACKED", ":5\r\n")?;
    client.expect("XTRIM jobs MAXLEN ~ 0 ACKED", ":100\r\n")?;

    client.say("XADD jobs ACKED MAXLEN ~ 115 * job x")?;
    client.expect("XLEN jobs", ":115\r\n")
}

fn acked_trimming_returns_to_entries_that_are_no_longer_pending(setup: &Setup) -> Result<()> {
    const TRIM: &str = "XTRIM jobs MAXLEN 0 ACKED";
    let server = setup.start()?;
    let mut client = server.client()?;
    client.say("XGROUP CREATE jobs ahead 9 MKSTREAM")?;
    client.say("XGROUP CREATE jobs workers 0")?;
    for id in 1..=3 {
        client.say(&format!("XADD jobs {id} job x"))?;
        client.say(&format!("XREADGROUP GROUP workers w{id} STREAMS jobs >"))?;
    }

    for release in [
        "XACK jobs workers 1",
        "XGROUP DELCONSUMER jobs workers w2",
        "XGROUP DESTROY jobs workers",
    ] {
        client.expect(TRIM, ":0\r\n")?;
        client.expect(release, ":1\r\n")?;
        client.expect(TRIM, ":1\r\n")?;
    }

    client.expect("XSETID jobs 1", "+OK\r\n")?;
    client.say("XADD jobs 2 job x")?;
    client.expect(TRIM, ":1\r\n")
}

one_poller!(
    acked_trimming_returns_to_entries_that_are_no_longer_pending,
    acked_trimming_steps_over_more_pending_entries_than_its_limit
);
