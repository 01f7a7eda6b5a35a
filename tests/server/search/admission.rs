//! A client's write of a vector that no index can take is refused, and stores nothing.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{records, start_in_dir, write_aof};
use dovetail_tests::process::TempDir;
use dovetail_tests::{Client, Setup, one_poller};

one_poller! {
    every_write_of_a_misfit_is_refused_and_changes_nothing,
    a_vector_is_stored_if_any_index_takes_it_or_none_covers_it,
    a_stored_misfit_keeps_its_effect_and_blocks_no_other_write,
    redisvl_may_write_other_components_only_to_an_index_in_use,
}

/// Creates an index whose vectors have one byte for each of their `dimension` components.
fn create(client: &mut Client, definition: &str, path: &str, dimension: u8) -> Result<()> {
    let vector = format!("VECTOR FLAT 6 TYPE UINT8 DIM {dimension} DISTANCE_METRIC L2");
    client
        .run(&format!(
            "FT.CREATE {definition} SCHEMA {path} AS v {vector}"
        ))
        .map(drop)
}

fn ensure_refused(client: &mut Client, write: &str) -> Result<()> {
    let reply = client.say(write)?;
    ensure!(
        reply.is_error() && reply.to_string().contains("does not fit the field 'v'"),
        "{write}: {reply}"
    );
    Ok(())
}

fn every_write_of_a_misfit_is_refused_and_changes_nothing(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    create(&mut client, "hashes", "v", 2)?;
    create(&mut client, "documents ON JSON", "$.v", 2)?;
    client.run("HSET h v ab")?;
    client.run(r#"JSON.SET j $ {"v":[1,2]}"#)?;
    let changes = client.info()?.number("rdb_changes_since_last_save")?;

    for write in [
        "HSET new tag a v abcd",
        "HSET h v ab v a",
        "HMSET h v abc",
        "HSETNX new v a",
        "HSETEX h EX 100 FIELDS 1 v abc",
        "HINCRBY new v 100",
        "EVAL return(redis.call('HSET','h','v','a')) 0",
        r#"JSON.SET new $ {"v":[1]}"#,
        r#"JSON.SET j $.v [1,"a"]"#,
        r#"JSON.SET j $.v "ab""#,
        r#"JSON.MERGE j $ {"v":[1,2,3]}"#,
        r#"JSON.MSET other $ {} new $ {"v":[1]}"#,
        "JSON.MSET j $.a 1 j $.v [1]",
        "JSON.ARRAPPEND j $.v 3",
        "JSON.ARRINSERT j $.v 0 3",
        "JSON.ARRPOP j $.v",
        "JSON.ARRTRIM j $.v 0 0",
        "JSON.DEL j $.v[0]",
    ] {
        ensure_refused(&mut client, write)?;
    }
    ensure!(client.info()?.number("rdb_changes_since_last_save")? == changes);

    // Only the result counts, and an empty value is no vector.
    for write in [
        "HSET h v a v cd",
        "JSON.MSET j $.v [1] j $.v [3,4]",
        "JSON.CLEAR j $.v",
    ] {
        client.run(write)?;
    }
    client.call(&["HSET", "empty", "v", ""])?;
    client.expect("FT.SEARCH hashes * LIMIT 0 0", "*1\r\n:2\r\n")?;
    client.expect("FT.SEARCH documents * LIMIT 0 0", "*1\r\n:1\r\n")
}

fn a_vector_is_stored_if_any_index_takes_it_or_none_covers_it(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    create(&mut client, "small PREFIX 1 h:", "v", 2)?;
    create(&mut client, "large PREFIX 1 h:", "v", 3)?;
    create(
        &mut client,
        "filtered PREFIX 1 f: FILTER @model=='a'",
        "v",
        2,
    )?;
    create(&mut client, "dotted ON JSON PREFIX 1 j:", "$.v", 2)?;
    create(&mut client, "quoted ON JSON PREFIX 1 j:", "$['v']", 3)?;

    for write in [
        "HSET h:1 v ab",
        "HSET h:1 v abc",
        "HSET elsewhere v a",
        // Redis OM writes Base64.
        "HSET f:0 model a v YWI=",
        "HSET j:hash v a",
        "HSET f:1 model b v a",
        "HSET f:2 model a",
        r#"JSON.SET j:1 $ {"v":[1,2,3]}"#,
    ] {
        client.run(write)?;
    }
    for write in [
        "HSET h:1 v a",
        "HSET f:1 model a v a",
        "HSET f:2 v a",
        "JSON.SET j:1 $.v [1]",
    ] {
        ensure_refused(&mut client, write)?;
    }

    client.run("SELECT 1")?;
    client.run("HSET h:1 v a").map(drop)
}

fn a_stored_misfit_keeps_its_effect_and_blocks_no_other_write(setup: &Setup) -> Result<()> {
    let vector = "AS v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
    let log = records(&[
        &format!("FT.CREATE hashes SCHEMA v {vector}"),
        &format!("FT.CREATE documents ON JSON SCHEMA $.v {vector}"),
        "HSET h v a",
        r#"JSON.SET j $ {"v":[1]}"#,
    ]);
    let dir = TempDir::new()?;
    write_aof(
        dir.path(),
        "file log.aof seq 1 type i\n",
        &[("log.aof", &log)],
    )?;
    let server = start_in_dir(&setup.launch().option("appendonly", "yes"), dir)?;

    let mut client = server.client()?;
    client.expect("HSET h other 1", ":1\r\n")?;
    client.expect("JSON.SET j $.other 1", "+OK\r\n")?;
    client.expect("HGET h v", "$1\r\na\r\n")
}

fn redisvl_may_write_other_components_only_to_an_index_in_use(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.run("CLIENT SETINFO LIB-NAME redis-py(redisvl_v0.30.0)")?;
    create(&mut client, "hashes", "v", 2)?;
    ensure_refused(&mut client, "HSET bad v abcd")?;

    client.run("HSET good v ab")?;
    ensure_refused(&mut client, "HSET bad v abc")?;
    ensure_refused(&mut server.client()?, "HSET bad v abcd")?;
    client.expect("HSET bad v abcd", ":1\r\n")?;
    client.expect("HSET good v abcd", ":0\r\n")
}
