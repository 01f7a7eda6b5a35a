//! FT.AGGREGATE and its cursors.

use anyhow::{Context, Result, ensure};
use dovetail_tests::{Client, Setup, Value, one_poller, until};

use crate::{await_index, brief, named};

one_poller! {
    a_cursor_shows_the_documents_as_they_were_and_ends_with_its_index,
    a_cursor_fails_when_old_versions_need_too_much_memory,
    load_gives_all_of_a_sortable_json_array,
    writes_that_change_no_indexed_value_move_no_document,
    cursors_are_limited_and_expire,
    several_numbers_sort_by_the_first_and_an_alias_hides_no_field,
    the_limits_of_results_hold_without_limit_too,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    long_pipelines_give_the_same_in_slices_as_in_one_piece,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    the_rows_of_queries_are_limited_and_evict_no_keys,
}

const DOCUMENTS: &str = r#"FT.CREATE i PREFIX 1 d SCHEMA t TEXT SORTABLE u TEXT g TAG n NUMERIC SORTABLE m NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2
FT.CREATE j ON JSON SCHEMA $.g[*] AS g TAG $.n AS n NUMERIC
HSET d2 t old
HSET d1 t Alpha u hello g Red,blue n 10 m 1.50 x 007 v e
HSET d2 t beta u hello g red n 20.5 m 2 v a
HSET d3 t Gamma g red n 30 m 2 v c
HSET d4 u bye
JSON.SET j1 $ {"g":["a","B"],"n":1.5}"#;

/// Sends `request`, and compares the reply as [`brief`] shows it.
fn check(client: &mut Client, request: &str, expected: &str) -> Result<()> {
    let reply = brief(&client.say(request)?);
    ensure!(
        reply == expected,
        "{request}: {reply} instead of {expected}"
    );
    Ok(())
}

/// Sends `request`, checks the rows, and returns the id of the cursor.
fn page(client: &mut Client, request: &str, expected: &str) -> Result<i64> {
    let reply = client.say(request)?;
    let items = reply
        .items()
        .with_context(|| format!("{request}: {reply}"))?;
    ensure!(brief(&items[0]) == expected, "{request}: {}", brief(&reply));
    items[1].integer().context("no id")
}

/// Makes the indexes `i` and `j`.
fn fill(client: &mut Client) -> Result<()> {
    for line in DOCUMENTS.lines() {
        ensure!(!client.say(line)?.is_error(), "{line}");
    }
    Ok(())
}

fn a_cursor_shows_the_documents_as_they_were_and_ends_with_its_index(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let other = &mut server.client()?;
    fill(client)?;
    let start = "FT.AGGREGATE i -bye LOAD 1 n WITHCURSOR COUNT 1";
    let read = format!("FT.CURSOR READ i {}", page(client, start, "[1 [n 10]]")?);
    check(client, "DEL d2", "1")?;
    check(client, "HSET d3 n 31", "0")?;
    check(other, "ACL SETUSER guest on nopass +@all ~other*", "OK")?;
    check(other, "AUTH guest any", "OK")?;
    ensure!(other.say(&read)?.text().starts_with("NOPERM"));
    // The right to the documents does not give a user the cursors of another one.
    check(other, "ACL SETUSER guest allkeys", "OK")?;
    check(other, &read, "Cursor not found")?;
    check(other, &read.replace("READ", "DEL"), "Cursor does not exist")?;
    ensure!(page(client, &read, "[1 [n 20.5]]")? > 0);
    ensure!(page(client, &read, "[1 [n 30]]")? > 0);
    ensure!(page(client, &read, "[0]")? == 0);
    check(client, &read, "Cursor not found")?;

    check(client, "HSET d2 n 40 u old", "2")?;
    let sorted = "FT.AGGREGATE i -bye SORTBY 1 @n LOAD 1 u WITHCURSOR COUNT 1";
    let id = page(client, sorted, "[3 [n 10 u hello]]")?;
    check(client, "HSET d3 u new", "1")?;
    check(client, "DEL d2", "1")?;
    check(client, "HSET d5 n 50 u other", "2")?;
    let read = format!("FT.CURSOR READ i {id} COUNT 5");
    ensure!(page(client, &read, "[0 [n 31] [n 40 u old]]")? == 0);

    let read = format!("FT.CURSOR READ i {}", page(client, start, "[1 [n 10]]")?);
    check(client, "FT.DROPINDEX i", "OK")?;
    check(
        client,
        &read,
        "The index was dropped while the cursor was idle",
    )
}

fn a_cursor_fails_when_old_versions_need_too_much_memory(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    check(client, "FT.CREATE i SCHEMA n NUMERIC", "OK")?;
    let pad = "x".repeat(1 << 20);
    for n in 0..10 {
        client.call(&["HSET", &n.to_string(), "n", "1", "pad", &pad])?;
    }
    check(client, "CONFIG SET maxmemory 80mb", "OK")?;
    let start = "FT.AGGREGATE i * LOAD 1 x WITHCURSOR COUNT 1";
    let idle = page(client, start, "[1 []]")?;
    let busy = page(client, start, "[1 []]")?;
    // A cursor keeps nothing of the documents that it has returned.
    for n in 0..9 {
        check(client, &format!("HSET {n} x 1"), "1")?;
        page(client, &format!("FT.CURSOR READ i {busy}"), "[1 []]")?;
    }
    check(client, "DEL 9", "1")?;
    let reply = client.say(&format!("FT.CURSOR READ i {idle}"))?;
    ensure!(reply.text().contains("too many documents have changed"));
    Ok(())
}

fn load_gives_all_of_a_sortable_json_array(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let create = "FT.CREATE j ON JSON SCHEMA $.g AS g TAG SORTABLE $..n AS n NUMERIC SORTABLE";
    check(client, create, "OK")?;
    check(
        client,
        r#"JSON.SET a $ {"g":["x","y"],"n":1,"o":{"n":2}}"#,
        "OK",
    )?;
    check(client, r#"JSON.SET b $ {"g":"z","n":3}"#, "OK")?;
    let load = "FT.AGGREGATE j * LOAD 2 g n DIALECT";
    check(
        client,
        &format!("{load} 2"),
        r#"[2 [g ["x","y"] n 1] [g z n 3]]"#,
    )?;
    check(
        client,
        &format!("{load} 3"),
        r#"[2 [g [["x","y"]] n [1,2]] [g z n 3]]"#,
    )
}

fn writes_that_change_no_indexed_value_move_no_document(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    fill(client)?;
    let all = "FT.SEARCH i * NOCONTENT SCORER DOCSCORE";
    for write in [
        "EXPIRE d1 1000",
        "PERSIST d1",
        "HEXPIRE d1 1000 FIELDS 1 n",
        "HPERSIST d1 FIELDS 1 n",
        "HSET d1 n 10 t Alpha",
        "HSET d1 other 1",
        "FT.ALTER i SKIPINITIALSCAN SCHEMA ADD more TAG",
        "EXPIRE d1 1000",
    ] {
        ensure!(!client.say(write)?.is_error(), "{write}");
        check(client, all, "[4 d1 d2 d3 d4]")?;
    }
    check(client, "HSET d1 n 11", "0")?;
    check(client, all, "[4 d2 d3 d4 d1]")
}

fn cursors_are_limited_and_expire(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    fill(client)?;
    let start = "FT.AGGREGATE i * WITHCURSOR COUNT 1";
    let mut id = 0;
    for _ in 0..128 {
        id = page(client, start, "[1 []]")?;
    }
    check(client, start, "Too many cursors allocated for index")?;
    check(client, &format!("FT.CURSOR DEL i {id}"), "OK")?;
    page(client, &format!("{start} MAXIDLE 1"), "[1 []]")?;
    until("the idle cursor is deleted", || {
        let cursors = named(&client.say("FT.INFO i")?, "cursor_stats")?;
        Ok((named(&cursors, "index_total")?.integer() == Some(127)).then_some(()))
    })
}

fn long_pipelines_give_the_same_in_slices_as_in_one_piece(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let script = "for n = 1, 6000 do redis.call('HSET', n, 'n', n, 'g', n % 3000) end";
    check(client, "FT.CREATE i SCHEMA n NUMERIC SORTABLE g TAG", "OK")?;
    ensure!(client.call(&["EVAL", script, "0"])?.is_null());
    await_index(client, "i")?;
    for (steps, expected) in [
        ("LOAD 1 g LIMIT 5998 9", "[6000 [g 2999] [g 0]]"),
        ("SORTBY 2 @n DESC LIMIT 4000 1", "[6000 [n 2000]]"),
        (
            "GROUPBY 1 @g REDUCE SUM 1 n AS s SORTBY 2 @s DESC MAX 1",
            "[3000 [g 0 s 9000]]",
        ),
        ("GROUPBY 1 @g LIMIT 0 2", "[3000 [g 0] [g 1]]"),
        (
            "GROUPBY 0 REDUCE QUANTILE 2 n 0.5 AS q REDUCE COUNT_DISTINCT 1 g AS d",
            "[1 [q 3000 d 3000]]",
        ),
    ] {
        let request = format!("FT.AGGREGATE i * {steps}");
        check(client, &request, expected)?;
        check(client, "MULTI", "OK")?;
        check(client, &request, "QUEUED")?;
        check(client, "EXEC", &format!("[{expected}]"))?;
    }
    Ok(())
}

fn the_rows_of_queries_are_limited_and_evict_no_keys(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let script = "for n = 1, 10000 do redis.call('HSET', n, 'n', n, 'x', n .. ('x'):rep(2000)) end";
    check(client, "FT.CREATE i SCHEMA n NUMERIC SORTABLE", "OK")?;
    ensure!(client.call(&["EVAL", script, "0"])?.is_null());
    await_index(client, "i")?;
    // The queries then get 8 MB together, which is more than is free.
    let limit = client.info()?.number("used_memory")? + (3 << 20);
    let evicting = format!("CONFIG SET maxmemory {limit} maxmemory-policy allkeys-random");
    check(client, &evicting, "OK")?;
    let is_refused =
        |reply: &Value| reply.is_error() && reply.text().contains("command-max-memory");
    for request in [
        "FT.AGGREGATE i * LOAD 1 x SORTBY 1 @x MAX 10000",
        "FT.AGGREGATE i * LOAD 1 x GROUPBY 1 @x LIMIT 0 1",
        "FT.AGGREGATE i * LOAD 1 x GROUPBY 0 REDUCE COUNT_DISTINCT 1 x",
        "FT.AGGREGATE i * LOAD *",
        "FT.SEARCH i * LIMIT 0 10000",
    ] {
        ensure!(is_refused(&client.say(request)?), "{request}");
    }
    let large = "FT.AGGREGATE i * LOAD 1 x SORTBY 1 @x MAX 2000 WITHCURSOR COUNT 1";
    let id = client.say(large)?.items().and_then(|it| it[1].integer());
    ensure!(is_refused(&client.say(large)?), "two large cursors");
    check(
        client,
        "FT.AGGREGATE i * SORTBY 1 @n MAX 1",
        "[10000 [n 1]]",
    )?;
    let delete = format!("FT.CURSOR DEL i {}", id.context("no cursor")?);
    check(client, &delete, "OK")?;
    ensure!(!client.say(large)?.is_error(), "the room is free again");

    // These clients do not read their replies, so the server must keep the rows.
    let mut readers = Vec::new();
    for _ in 0..8 {
        readers.push(server.client()?);
        let request = "FT.SEARCH i * LIMIT 0 500\r\n".repeat(8);
        readers
            .last_mut()
            .context("a reader")?
            .send_raw(request.as_bytes())?;
    }
    for reader in &mut readers {
        check(client, "SET written 1", "OK")?;
        reader.read_many(8)?;
    }
    check(client, "DBSIZE", "10001")
}

fn the_limits_of_results_hold_without_limit_too(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    fill(client)?;
    client.say("FT.CONFIG SET MAXAGGREGATERESULTS 2")?;
    check(client, "FT.AGGREGATE i * LOAD 1 n", "[2 [n 10] [n 20.5]]")?;
    check(
        client,
        "FT.AGGREGATE i * SORTBY 2 @n DESC",
        "[4 [n 30] [n 20.5]]",
    )?;
    check(
        client,
        "FT.AGGREGATE i * LIMIT 0 3 GROUPBY 0",
        "LIMIT exceeds maximum of 2",
    )?;
    check(
        client,
        "FT.AGGREGATE i * GROUPBY 1 @g",
        "[3 [g nil] [g Red,blue]]",
    )?;
    page(
        client,
        "FT.AGGREGATE i * LOAD 1 n WITHCURSOR",
        "[2 [n 10] [n 20.5]]",
    )?;
    client.say("FT.CONFIG SET MAXSEARCHRESULTS 2")?;
    check(
        client,
        "FT.SEARCH i * NOCONTENT SORTBY n LIMIT 1 2",
        "[4 d2 d3]",
    )?;
    Ok(())
}

fn several_numbers_sort_by_the_first_and_an_alias_hides_no_field(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    fill(client)?;
    client.say(r#"JSON.SET j2 $ {"n":[10,1]}"#)?;
    client.say(r#"JSON.SET j3 $ {"n":[null,9,20]}"#)?;
    check(
        client,
        "FT.AGGREGATE j * SORTBY 1 @n",
        "[3 [n 1.5] [n [null,9,20]] [n [10,1]]]",
    )?;
    check(
        client,
        "FT.AGGREGATE j * SORTBY 2 @n DESC MAX 1 DIALECT 3",
        "[3 [n [[10,1]]]]",
    )?;
    client.say("FT.CREATE k PREFIX 1 k SCHEMA t AS a TEXT")?;
    client.say("HSET k1 a own")?;
    check(client, "FT.SEARCH k * SORTBY a", "[1 k1 [a own]]")?;
    Ok(())
}
