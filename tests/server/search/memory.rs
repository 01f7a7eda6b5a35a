//! Large indexes: building one keeps to `maxmemory`, and work on all its documents is done in slices.

use crate::life::{CREATE, OK, documents, fill, must};
use crate::{await_index, named};
use anyhow::{Result, ensure};
use dovetail_tests::durable::{aof_folder, manifest};
use dovetail_tests::replicas::{
    await_replication, await_same_offset, quick_replication, replicate_from,
};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Replicated, Setup, Value, one_poller, until};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_scan_waits_while_memory_is_full,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    an_index_that_waits_for_memory_can_be_dropped_with_all_documents,
    keys_are_evicted_for_a_scan,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_replica_that_ignores_maxmemory_does_not_wait,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    documents_are_deleted_in_slices_on_replicas_and_in_the_log_too,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    many_tags_are_listed_once_each,
}

/// The index of so many documents needs more memory than [`fill_memory`] leaves.
fn document_count() -> u16 {
    by_depth(12_000, 40_000)
}

fn used_memory(client: &mut Client) -> Result<u64> {
    client.info()?.number("used_memory")
}

/// Writes the documents, and leaves little more memory than they take. Returns the limit.
fn fill_memory(client: &mut Client, policy: &str) -> Result<u64> {
    fill(client, 0..document_count().into())?;
    client.expect(&format!("CONFIG SET maxmemory-policy {policy}"), OK)?;
    let limit = used_memory(client)? + 500_000;
    client.expect(&format!("CONFIG SET maxmemory {limit}"), OK)?;
    Ok(limit)
}

fn scan_status(client: &mut Client) -> Result<Option<String>> {
    let errors = named(&client.say("FT.INFO i")?, "Index Errors")?;
    let status = named(&errors, "background indexing status");
    Ok(status.ok().map(|it| it.text()))
}

/// Creates an index for which there is no room. Returns the limit.
fn hold_up_scan(client: &mut Client) -> Result<u64> {
    let limit = fill_memory(client, "noeviction")?;
    client.expect(CREATE, OK)?;
    ensure!(until("the scan waits", || scan_status(client))? == "OOM failure");
    Ok(limit)
}

fn a_scan_waits_while_memory_is_full(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let limit = hold_up_scan(&mut client)?;
    ensure!(used_memory(&mut client)? < limit + (2 << 20));
    ensure!(documents(&mut client)? < document_count().into());
    client.expect("CONFIG SET maxmemory 1gb", OK)?;
    await_index(&mut client, "i")?;
    ensure!(documents(&mut client)? == i64::from(document_count()));
    ensure!(scan_status(&mut client)?.is_none());
    Ok(())
}

fn an_index_that_waits_for_memory_can_be_dropped_with_all_documents(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    hold_up_scan(&mut client)?;
    must(
        &mut client,
        &["CONFIG SET maxmemory 1", "FT.DROPINDEX i DD"],
    )?;
    client.expect("DBSIZE", ":0\r\n")
}

fn keys_are_evicted_for_a_scan(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    fill_memory(&mut client, "allkeys-random")?;
    client.expect(CREATE, OK)?;
    await_index(&mut client, "i")?;
    ensure!(client.info()?.number("evicted_keys")? > 0);
    client.expect("CONFIG SET maxmemory 0", OK)?;
    ensure!(Value::Integer(documents(&mut client)?) == client.say("DBSIZE")?);
    Ok(())
}

fn a_replica_that_ignores_maxmemory_does_not_wait(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch());
    let primary = launch.start()?;
    let replica = launch.start()?;
    let mut client = primary.client()?;
    fill(&mut client, 0..1000)?;
    client.expect(CREATE, OK)?;
    replicate_from(&replica, primary.port())?;
    await_replication(&replica)?;
    let mut reader = replica.client()?;
    reader.expect("CONFIG SET maxmemory 1", OK)?;
    fill(&mut client, 1000..by_depth(4000, document_count()).into())?;
    client.expect("FT.ALTER i SCHEMA ADD more TAG", OK)?;
    await_same_offset(&[&primary, &replica])?;
    await_index(&mut reader, "i")
}

fn documents_are_deleted_in_slices_on_replicas_and_in_the_log_too(setup: &Setup) -> Result<()> {
    let launch = quick_replication(setup.launch()).option("appendonly", "yes");
    let mut group = Replicated::start(&launch, 1)?;
    let mut client = group.primary.client()?;
    must(&mut client, &[CREATE, "SET other 1"])?;
    fill(&mut client, 0..5000)?;
    client.expect("FT.DROPINDEX i DD", OK)?;
    ensure!(client.info()?.calls("ft.dropindex")? == 1);
    group.await_ready()?;
    // Each slice is recorded as a transaction.
    let log = aof_folder(group.primary.dir()).join(&manifest(group.primary.dir())?[1].0);
    ensure!(std::fs::read_to_string(log)?.matches("EXEC").count() > 10);
    group.primary.restart()?;
    for server in group.nodes() {
        server.client()?.expect("FT._LIST", "*0\r\n")?;
        server.client()?.expect("DBSIZE", ":1\r\n")?;
    }
    Ok(())
}

fn many_tags_are_listed_once_each(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("FT.CREATE i SCHEMA n TAG", OK)?;
    fill(&mut client, 0..document_count().into())?;
    let mut expected: Vec<_> = (0..document_count()).map(|n| n.to_string()).collect();
    expected.sort_unstable();
    let tags = client.say("FT.TAGVALS i n")?;
    ensure!(
        tags.items()
            .unwrap_or_default()
            .iter()
            .map(Value::text)
            .eq(expected)
    );
    Ok(())
}
