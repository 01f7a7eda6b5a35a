//! Tests of search: the commands `FT.*`, and how indexes follow the keys.
//!
//! The folder `transcripts` has commands with their exact replies. The modules have the tests that
//! need Rust.

#![forbid(unsafe_code)]

mod admission;
mod aggregate;
mod budget;
mod complete;
mod define;
mod hidden;
mod hybrid;
mod life;
mod memory;
#[cfg(not(any(feature = "chinese", feature = "phonetic")))]
mod missing_features;
mod quantized;
mod queries;
mod real_engine;
mod text;
mod top;
mod vectors;

use anyhow::{Context, Result};
use dovetail_tests::{Client, Setup, Value, one_poller, transcript, until};

one_poller!(transcripts_have_the_replies_of_the_server);

fn transcripts_have_the_replies_of_the_server(setup: &Setup) -> Result<()> {
    transcript::run(setup, "server/search/transcripts")
}

/// The value with this name in a map, or in an array of names and values.
fn named(pairs: &Value, name: &str) -> Result<Value> {
    let items = pairs.items().unwrap_or_default();
    let pair = items
        .as_chunks::<2>()
        .0
        .iter()
        .find(|pair| pair[0].text() == name);
    pair.map(|pair| pair[1].clone())
        .with_context(|| format!("no {name} in {pairs}"))
}

/// A reply without types and quotes.
fn brief(value: &Value) -> String {
    match (value.items(), value.integer()) {
        (Some(items), _) => format!(
            "[{}]",
            items.iter().map(brief).collect::<Vec<_>>().join(" ")
        ),
        (_, Some(number)) => number.to_string(),
        _ if value.is_null() => "nil".into(),
        _ => value.text(),
    }
}

/// Waits until the index has seen all keys.
fn await_index(client: &mut Client, index: &str) -> Result<()> {
    until(&format!("the index {index} is built"), || {
        let indexing = named(&client.call(&["FT.INFO", index])?, "indexing")?;
        let is_built = matches!(indexing.encode().as_slice(), b":0\r\n" | b",0\r\n");
        Ok(is_built.then_some(()))
    })
}
