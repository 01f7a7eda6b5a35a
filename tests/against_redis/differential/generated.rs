//! Compares the replies to randomly generated commands, one test per command family.

use anyhow::{Result, ensure};
use dovetail_tests::generate::{Family, Plan};
use dovetail_tests::oracle::NewerServer;
use dovetail_tests::server_pair::ServerPair;
use dovetail_tests::setup::{self, Setup, ShortError, is_long};
use dovetail_tests::{each_poller, one_poller};

/// The number of commands per run.
const COMMANDS: usize = 6_000;
/// The number of seeds per test in a long run.
const LONG: u64 = 25;

fn run_plan(setup: &Setup, families: &[Family], listeners: usize) -> Result<()> {
    run_plan_with(setup, &[], families, listeners)
}

fn run_plan_with(
    setup: &Setup,
    options: &[(&str, &str)],
    families: &[Family],
    listeners: usize,
) -> Result<()> {
    let servers = ServerPair::start(setup, options)?;
    run_plan_on(servers, setup, families, listeners)
}

fn run_plan_on(
    mut servers: ServerPair,
    setup: &Setup,
    families: &[Family],
    listeners: usize,
) -> Result<()> {
    // Each poller uses another seed, so that the four runs test different commands.
    let base = setup
        .name()
        .bytes()
        .fold(7_u64, |sum, byte| sum * 31 + u64::from(byte));
    let rounds = if is_long() { LONG } else { 1 };
    for round in 0..rounds {
        servers.run_plan(&Plan {
            seed: base.wrapping_add(round * 1_000_003),
            families: families.to_vec(),
            commands: COMMANDS,
            senders: 3,
            listeners,
        })?;
    }
    Ok(())
}

/// Nothing may depend on whether a user without rights asks, except for the refusals. In the other families, requests can name a
/// wrong number of keys. Then the oracle takes other words for keys, or none.
fn limited_users_are_answered_as_by_the_oracle(setup: &Setup) -> Result<()> {
    use Family::{Hashes, Keys, Strings, Transactions};
    for rules in [
        // The oracle would list keys outside the patterns. `process::key_patterns` tests those two commands.
        "+@all -@dangerous -incr -scan -randomkey ~a ~key:1 %R~b %R~key:2 %W~c %W~key:3 &*",
        "+@read +@transaction +set +lpush +sadd ~* &*",
    ] {
        let servers = ServerPair::start(setup, &[])?.limited_to(rules);
        run_plan_on(servers, setup, &[Hashes, Keys, Strings, Transactions], 0)?;
    }
    Ok(())
}

fn strings_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Strings], 0)
}

#[test]
#[ignore = "needs the servers of `cargo x peers`"]
fn with_peers_conditions_answer_as_valkey_does() -> Result<(), ShortError> {
    setup::run("epoll", |setup| {
        let options = [("notify-keyspace-events", "KEA")];
        let servers = ServerPair::start_with(setup, NewerServer::Valkey9.launch()?, &options)?;
        run_plan_on(servers, setup, &[Family::Conditions], 2)
    })
}

fn newer_commands_and_their_events_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    let options = [("notify-keyspace-events", "KEAnSTIV")];
    for family in [Family::Newer, Family::Producers, Family::Arrays] {
        run_plan_with(setup, &options, &[family], 2)?;
    }
    Ok(())
}

/// With the events: many of these commands send one only if a bit has changed.
fn bitmaps_and_their_events_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    let options = [("notify-keyspace-events", "KEAmn")];
    run_plan_with(setup, &options, &[Family::Bitmaps], 2)
}

fn keys_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Keys, Family::Strings], 0)
}

fn transactions_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(
        setup,
        &[Family::Transactions, Family::Strings, Family::Keys],
        0,
    )
}

fn scripts_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Scripts, Family::Transactions], 0)
}

fn functions_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Functions, Family::Transactions], 0)
}

fn pubsub_answers_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Pubsub], 3)
}

fn connections_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Connection], 0)
}

fn the_server_answers_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Server], 0)
}

fn expiry_answers_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Expiry], 0)
}

/// The expiry time is long enough for the WATCH to happen before it, even on a busy machine.
fn a_watched_key_that_expires_answers_as_the_oracle_does(setup: &Setup) -> Result<()> {
    let servers = ServerPair::start(setup, &[])?;
    let mut pair = servers.pair()?;
    let mut same =
        |line: &str| pair.expect_same(&line.split(' ').map(Vec::from).collect::<Vec<_>>());
    for line in ["SET k 5 PX 900", "WATCH k", "DEBUG SLEEP 1", "MULTI"] {
        same(line)?;
    }
    same("PING")?;
    let aborted = same("EXEC")?;
    ensure!(aborted.is_null(), "aborted, not {}", aborted.text());
    same("GET k").map(drop)
}

fn keyspace_events_equal_those_of_the_oracle(setup: &Setup) -> Result<()> {
    let options = [("notify-keyspace-events", "KEAmn")];
    run_plan_with(setup, &options, &[Family::Strings, Family::Keys], 2)
}

fn lists_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Lists], 0)
}

fn hashes_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Hashes], 0)
}

fn hyperloglogs_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::HyperLogLogs], 0)
}

fn sets_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Sets], 0)
}

fn sorted_sets_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::SortedSets], 0)
}

fn places_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Places], 0)
}

fn sorting_answers_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Sorting], 0)
}

/// With small nodes, so that approximate trimming finds some to remove.
fn streams_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    let options = [
        ("stream-node-max-entries", "7"),
        ("notify-keyspace-events", "KEAn"),
    ];
    run_plan_with(setup, &options, &[Family::Streams], 2)
}

fn mixed_types_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    run_plan(setup, &[Family::Mixed], 0)
}

fn collections_in_transactions_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    use Family::{Hashes, Keys, Lists, Mixed, Sets, SortedSets, Sorting, Transactions};
    let all = [
        Transactions,
        Keys,
        Lists,
        Hashes,
        Sets,
        SortedSets,
        Sorting,
        Mixed,
    ];
    run_plan(setup, &all, 0)
}

/// Without events for missing keys: SORT looks weights up in the order of a set, which differs between
/// servers.
fn keyspace_events_of_collections_equal_those_of_the_oracle(setup: &Setup) -> Result<()> {
    use Family::{Hashes, Lists, Mixed, Sets, SortedSets, Sorting};
    let options = [("notify-keyspace-events", "KEAn")];
    let all = [Lists, Hashes, Sets, SortedSets, Sorting, Mixed];
    run_plan_with(setup, &options, &all, 2)
}

fn all_families_together_answer_as_the_oracle_does(setup: &Setup) -> Result<()> {
    use Family::{Connection, Keys, Pubsub, Server, Strings, Transactions};
    run_plan(
        setup,
        &[Strings, Keys, Transactions, Pubsub, Connection, Server],
        2,
    )
}

one_poller!(
    limited_users_are_answered_as_by_the_oracle,
    newer_commands_and_their_events_answer_as_the_oracle_does
);

each_poller!(
    strings_answer_as_the_oracle_does,
    bitmaps_and_their_events_answer_as_the_oracle_does,
    keys_answer_as_the_oracle_does,
    transactions_answer_as_the_oracle_does,
    scripts_answer_as_the_oracle_does,
    functions_answer_as_the_oracle_does,
    pubsub_answers_as_the_oracle_does,
    connections_answer_as_the_oracle_does,
    the_server_answers_as_the_oracle_does,
    expiry_answers_as_the_oracle_does,
    a_watched_key_that_expires_answers_as_the_oracle_does,
    keyspace_events_equal_those_of_the_oracle,
    lists_answer_as_the_oracle_does,
    hashes_answer_as_the_oracle_does,
    hyperloglogs_answer_as_the_oracle_does,
    sets_answer_as_the_oracle_does,
    sorted_sets_answer_as_the_oracle_does,
    places_answer_as_the_oracle_does,
    sorting_answers_as_the_oracle_does,
    streams_answer_as_the_oracle_does,
    mixed_types_answer_as_the_oracle_does,
    collections_in_transactions_answer_as_the_oracle_does,
    keyspace_events_of_collections_equal_those_of_the_oracle,
    all_families_together_answer_as_the_oracle_does,
);
