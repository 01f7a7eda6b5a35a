//! Tests of all commands.
//!
//! The folder `transcripts` has commands with their exact replies, by family. The modules have the
//! tests that need Rust.

#![forbid(unsafe_code)]

mod clients;
mod cold_values;
mod compact_hashes;
mod compression;
mod debug;
mod hot_keys;
mod limits;
mod memory;
mod observe;
mod script_replies;
mod streams;

use anyhow::Result;
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::{Setup, each_poller, transcript};

const TRANSCRIPTS: &str = "server/commands/transcripts";

each_poller!(transcripts_have_the_replies_of_the_server);

fn transcripts_have_the_replies_of_the_server(setup: &Setup) -> Result<()> {
    transcript::run(setup, TRANSCRIPTS)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_gives_the_same_replies() -> Result<()> {
    transcript::run_on_peer(NewerServer::Redis88, TRANSCRIPTS)
}
