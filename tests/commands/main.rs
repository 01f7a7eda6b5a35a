//! Tests of all commands by family: the cases contain the commands and their exact replies, in RESP2 and RESP3.

#![forbid(unsafe_code)]

mod acl;
mod arrays;
mod bitmaps;
mod clients;
mod cold_values;
mod connection;
mod counters;
mod debug;
mod events;
mod filters;
mod functions;
mod geo;
mod hash_field_ttls;
mod hashes;
mod hot_keys;
mod hyperloglog;
mod json;
mod keys;
mod limits;
mod lists;
mod memory;
mod newer;
mod observe;
mod pubsub;
mod scripting;
mod series;
mod server;
mod set_deadlines;
mod sets;
mod sorting;
mod streams;
mod strings;
mod tracking;
mod transactions;
mod vectors;
mod zsets;

use anyhow::Result;
use dovetail_tests::case_language::run_cases_on;
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::{Setup, each_poller};

/// Runs all cases of a family on one server, in both protocols.
fn run_cases(setup: &Setup, cases: &str) -> Result<()> {
    run_cases_on(&setup.start()?, cases)
}

fn strings_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, strings::CASES)
}

fn bitmaps_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, bitmaps::CASES)
}

fn keys_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, keys::CASES)
}

fn lists_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, lists::CASES)
}

fn hashes_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, hashes::CASES)?;
    run_cases(setup, hash_field_ttls::CASES)
}

fn hyperloglogs_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, hyperloglog::CASES)
}

fn json_documents_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, json::CASES)
}

fn filters_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, filters::BLOOM)?;
    run_cases(setup, filters::CUCKOO)?;
    run_cases(setup, filters::BEYOND_REDIS)
}

fn counting_sketches_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, counters::CASES)
}

fn places_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, geo::positions::CASES)?;
    run_cases(setup, geo::searches::CASES)
}

fn sets_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, sets::CASES)?;
    run_cases(setup, set_deadlines::CASES)
}

fn sorted_sets_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, zsets::CASES)?;
    run_cases(setup, zsets::ranges::CASES)?;
    run_cases(setup, zsets::multiple_keys::CASES)
}

/// `XINFO` has newer fields only if the server says that it is a version that has them.
fn streams_reply_as_written(setup: &Setup) -> Result<()> {
    let launch = setup.launch().option("redis-version", "8.10.0");
    for cases in [
        streams::CASES,
        streams::read::CASES,
        streams::groups::CASES,
        streams::claims::CASES,
        streams::idempotent::CASES,
    ] {
        run_cases_on(&launch.start()?, cases)?;
    }
    Ok(())
}

fn newer_commands_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, newer::strings::CASES)?;
    run_cases(setup, newer::collections::CASES)?;
    run_cases(setup, newer::streams::CASES)?;
    run_cases(setup, newer::events::CASES)?;
    run_cases(setup, newer::events::FIELD_CASES)
}

fn arrays_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, arrays::CASES)?;
    run_cases(setup, arrays::OWN_CASES)
}

fn vector_sets_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, vectors::CASES)?;
    run_cases(setup, vectors::OWN_CASES)
}

fn time_series_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, series::CASES)?;
    run_cases(setup, series::NEWER_CASES)?;
    run_cases(setup, series::OWN_CASES)
}

fn sorting_replies_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, sorting::CASES)
}

fn transactions_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, transactions::CASES)
}

fn scripts_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, scripting::CASES)
}

fn functions_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, functions::CASES)
}

fn pubsub_replies_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, pubsub::CASES)
}

fn keyspace_events_are_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, events::CASES)
}

fn connections_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, connection::CASES)
}

fn client_side_caching_is_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, tracking::CASES)
}

fn users_and_rules_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, acl::CASES)
}

fn the_server_replies_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, server::CASES)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_gives_the_same_replies_for_fields_with_deadlines() -> Result<()> {
    run_cases_on(
        &NewerServer::Redis88.launch()?.start()?,
        hash_field_ttls::CASES,
    )
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_10_gives_the_same_replies_for_idempotent_ids() -> Result<()> {
    run_cases_on(
        &NewerServer::Redis810.launch()?.start()?,
        streams::idempotent::CASES,
    )
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_gives_the_same_replies_for_field_events_and_idempotent_ids() -> Result<()> {
    for cases in [newer::events::FIELD_CASES, streams::idempotent::CASES] {
        run_cases_on(&NewerServer::Redis88.launch()?.start()?, cases)?;
    }
    Ok(())
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_redis_8_8_gives_the_same_replies_for_arrays() -> Result<()> {
    run_cases_on(&NewerServer::Redis88.launch()?.start()?, arrays::CASES)
}

each_poller!(
    strings_reply_as_written,
    bitmaps_reply_as_written,
    keys_reply_as_written,
    lists_reply_as_written,
    hashes_reply_as_written,
    hyperloglogs_reply_as_written,
    json_documents_reply_as_written,
    filters_reply_as_written,
    counting_sketches_reply_as_written,
    places_reply_as_written,
    sets_reply_as_written,
    sorted_sets_reply_as_written,
    streams_reply_as_written,
    arrays_reply_as_written,
    newer_commands_reply_as_written,
    time_series_reply_as_written,
    vector_sets_reply_as_written,
    sorting_replies_as_written,
    transactions_reply_as_written,
    scripts_reply_as_written,
    functions_reply_as_written,
    pubsub_replies_as_written,
    keyspace_events_are_as_written,
    connections_reply_as_written,
    client_side_caching_is_as_written,
    users_and_rules_reply_as_written,
    the_server_replies_as_written,
);
