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

one_poller!(acked_trimming_steps_over_more_pending_entries_than_its_limit);
