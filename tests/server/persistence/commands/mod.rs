//! Commands and settings of persistence: their effects, their replies, and INFO.

mod append_only_log;
mod info;
mod loading;
mod shutdown;
mod snapshots;

use anyhow::{Result, ensure};
use dovetail_tests::value::Value;
use dovetail_tests::{Client, Server, until};

/// So many keys that a slowed-down child takes minutes to save them.
const MANY: u32 = 500;

/// The reply when a rewrite has begun.
const REWRITING: &str = "+Background append only file rewriting started\r\n";

/// Creates `MANY` keys, from `key:0` on, with their numbers as values.
fn fill(client: &mut Client) -> Result<()> {
    let sets: Vec<Vec<String>> = (0..MANY)
        .map(|n| vec!["SET".to_owned(), format!("key:{n}"), n.to_string()])
        .collect();
    for reply in client.pipeline(&sets)? {
        ensure!(reply == Value::ok(), "{reply}");
    }
    Ok(())
}

/// Makes future children take this many microseconds per key.
fn slow_down(client: &mut Client, micros: u32) -> Result<()> {
    client.expect(
        &format!("CONFIG SET rdb-key-save-delay {micros}"),
        "+OK\r\n",
    )
}

/// A numeric field of INFO.
fn count(client: &mut Client, name: &str) -> Result<i64> {
    client.info()?.parse(name)
}

/// Sends commands one after the other and checks their replies.
fn expect_replies(client: &mut Client, lines: &[(&str, &str)]) -> Result<()> {
    for (words, reply) in lines {
        client.expect(words, &format!("{reply}\r\n"))?;
    }
    Ok(())
}

/// Waits until the server's folder has a file of this name.
fn await_file(server: &Server, name: &str) -> Result<()> {
    let path = server.dir().join(name);
    until(&format!("the file {name}"), || {
        Ok(path.is_file().then_some(()))
    })
}
