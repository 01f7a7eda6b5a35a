//! Apache Flink and Pathway keep a table equal to the dataset, with the code in `docs/operations/cdc-consumers.md`.

use std::process::Command;

use anyhow::{Result, bail};
use dovetail_tests::deadline::patiently;
use dovetail_tests::process::free_port;
use dovetail_tests::programs;
use dovetail_tests::replicas::{await_replication, await_same_offset, replicate_from};
use dovetail_tests::until;

use crate::cdc::{Consumer, await_field, code_blocks, launch, say_all, write};
use crate::log::Log;

/// Python that runs `driver` with the guide's only block of code in `language`.
fn script(language: &str, driver: &str) -> Result<String> {
    let [block] = &code_blocks("cdc-consumers.md", language)?[..] else {
        bail!("the guide must have one block of {language}");
    };
    let rows = include_str!("rows.py");
    Ok(format!("GUIDE = r'''{block}'''\n{rows}{driver}"))
}

#[test]
fn flink_keeps_a_table_equal_to_the_dataset_on_kafka() -> Result<()> {
    let mut python = programs::flink()?;
    python.env("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1");
    follow(python, &script("sql", include_str!("run_flink.py"))?)
}

#[test]
fn pathway_keeps_a_table_equal_to_the_dataset_on_kafka() -> Result<()> {
    let python = programs::pathway()?;
    follow(python, &script("python", include_str!("run_pathway.py"))?)
}

fn follow(python: Command, script: &str) -> Result<()> {
    let log = Log::on_kafka()?;
    let first = launch(&log)?.start()?;
    let mut client = first.client()?;
    write(&first, 0)?;
    await_field(&first, "cdc_state", "streaming")?;
    let mut consumer = Consumer::start_with(&log, python, script)?;

    // In records, the second key would look like the first if only binary keys were encoded.
    client.call(&[&b"SET"[..], b"\xff", b"\0"])?;
    let small_values = [
        "MSET base64:/w== text brief 1 changes-type 1",
        "RPUSH small-list a b a",
        "XADD small-stream * field value",
    ];
    say_all(&mut client, &small_values)?;
    // These programs take long to start, and Flink starts a job for each comparison.
    patiently(|| consumer.await_equal(&[&first]))?;

    write(&first, 1)?;
    let changes = [
        "PEXPIRE brief 1",
        "DEL scores changes-type",
        "SADD changes-type a",
        "SET set small-again",
        "EXPIRE hash 900",
        "MOVE small:0 3",
    ];
    say_all(&mut client, &changes)?;
    until("the expiry", || {
        Ok((client.say("EXISTS brief")?.integer() == Some(0)).then_some(()))
    })?;
    patiently(|| consumer.await_equal(&[&first]))?;
    say_all(&mut client, &["DEL set"])?;

    // The failover loses writes that the table has. The new primary publishes all keys again, because it adds a schema.
    let second = launch(&log)?.option("cdc-schema", "yes").start()?;
    replicate_from(&second, first.port())?;
    await_replication(&second)?;
    await_same_offset(&[&first, &second])?;
    replicate_from(&second, free_port()?)?;
    write(&first, 2)?;
    patiently(|| consumer.await_equal(&[&first]))?;
    drop(first);
    say_all(&mut second.client()?, &["REPLICAOF NO ONE"])?;
    write(&second, 3)?;
    patiently(|| consumer.await_equal(&[&second]))?;

    say_all(&mut second.client()?, &["FLUSHALL", "SET last 1"])?;
    patiently(|| consumer.await_equal(&[&second]))
}
