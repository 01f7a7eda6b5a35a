//! Requests that make a lot from a little get an error, under small limits. The same request passes with smaller numbers.

use crate::{await_index, named};
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Server, Setup, one_poller};

one_poller! {
    a_row_cannot_multiply_its_document,
    the_start_of_a_query_has_a_budget,
    a_query_in_a_transaction_has_a_budget,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_pattern_can_stand_for_all_words_but_not_many_times,
    spelling_reads_a_dictionary_in_slices_and_limits_its_suggestions,
    an_index_cannot_multiply_a_document,
    a_long_text_can_be_in_several_fields_and_in_the_filter,
    a_transaction_can_search_an_index_that_it_has_created,
    many_indexes_take_a_key_in_the_background_and_queries_wait,
    a_transaction_finds_its_own_long_writes_in_each_index,
}

/// Starts a server with a hash and a JSON document of 4 KB each, and with small limits.
fn limited(setup: &Setup) -> Result<(Server, Client)> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let text = "go ".repeat(1300);
    let nested = format!("{}\"{text}\"{}", "[".repeat(100), "]".repeat(100));
    must(
        &mut client,
        "FT.CREATE i SCHEMA t TEXT s TEXT SORTABLE n NUMERIC",
    )?;
    must(&mut client, "FT.CREATE j ON JSON SCHEMA $.n AS n NUMERIC")?;
    client.call(&[
        "HSET",
        "h",
        "t",
        &text,
        "s",
        &"x".repeat(4000),
        "list",
        &"a,".repeat(200),
    ])?;
    client.call(&["JSON.SET", "j", "$", &nested])?;
    must(
        &mut client,
        "CONFIG SET command-max-steps 20000 command-max-memory 200000",
    )?;
    Ok((server, client))
}

/// Sends `line`, in which `^` stands for a space inside a word.
fn say(client: &mut Client, line: &str) -> Result<dovetail_tests::Value> {
    let words: Vec<_> = line.split(' ').map(|it| it.replace('^', " ")).collect();
    client.call(&words.iter().map(String::as_str).collect::<Vec<_>>())
}

fn must(client: &mut Client, line: &str) -> Result<()> {
    let reply = say(client, line)?;
    ensure!(!reply.is_error(), "{line:.200}: {reply}");
    Ok(())
}

/// `piece` so many times, each with its number in place of `#`.
fn times(count: usize, piece: &str) -> String {
    (0..count)
        .map(|n| piece.replace('#', &n.to_string()))
        .collect()
}

/// Checks that `request` passes with the number 1, and is over its budget with `large`.
fn is_limited(client: &mut Client, large: usize, request: impl Fn(usize) -> String) -> Result<()> {
    must(client, &request(1))?;
    let reply = say(client, &request(large))?;
    let is_refused = reply.is_error() && reply.text().contains("command-max-");
    ensure!(is_refused, "{}: {:.200}", request(1), reply.to_string());
    Ok(())
}

fn a_row_cannot_multiply_its_document(setup: &Setup) -> Result<()> {
    let (_server, mut client) = limited(setup)?;
    let client = &mut client;
    for (start, words, piece) in [
        ("FT.SEARCH i * RETURN", 3, " t AS c#"),
        ("FT.SEARCH j * RETURN", 3, " $ AS c#"),
        ("FT.AGGREGATE i * LOAD", 3, " t AS c#"),
    ] {
        is_limited(client, 150, |n| {
            format!("{start} {}{}", words * n, times(n, piece))
        })?;
    }
    for (start, piece) in [
        ("FT.AGGREGATE i *", " APPLY @s AS c#"),
        ("FT.AGGREGATE i *", " APPLY upper(@s) AS s"),
        (
            "FT.AGGREGATE i * LOAD 1 list APPLY split(@list) AS l GROUPBY 1 @l",
            " REDUCE COUNT 0 AS c#",
        ),
    ] {
        is_limited(client, 100, |n| format!("{start}{}", times(n, piece)))?;
    }
    let path = |n| if n == 1 { "$[0]" } else { "$..*" };
    is_limited(client, 2, |n| {
        format!("FT.SEARCH j * RETURN 1 {} DIALECT 3", path(n))
    })?;
    is_limited(client, 1000, |n| {
        format!("FT.SEARCH i go HIGHLIGHT TAGS {} >", "<".repeat(n))
    })?;
    is_limited(client, 60, |n| {
        format!("FT.SEARCH i go{} HIGHLIGHT", times(n, "|%word#%"))
    })?;
    is_limited(client, 20, |n| {
        format!("FT.SEARCH i \"go{}\" NOCONTENT", times(n, "^go"))
    })
}

fn the_start_of_a_query_has_a_budget(setup: &Setup) -> Result<()> {
    let (_server, mut client) = limited(setup)?;
    let client = &mut client;
    let long = "x".repeat(2000);
    is_limited(client, 200, |n| {
        format!(
            "FT.SEARCH i go{} PARAMS 2 p {long} DIALECT 2",
            times(n, "|$p")
        )
    })?;
    is_limited(client, 2000, |n| {
        format!("FT.EXPLAIN i go{}", times(n, "|x"))
    })?;
    is_limited(client, 900, |n| {
        format!("FT.AGGREGATE i x LOAD {n}{}", times(n, " c#"))
    })?;
    is_limited(client, 200, |n| {
        format!("FT.SYNUPDATE i {long}{}", times(n, " w#"))
    })?;
    must(client, &format!("FT.SEARCH i w'{long}*x' DIALECT 2"))?;
    let reply = say(client, &format!("FT.SEARCH i w'*{long}' DIALECT 2"))?;
    ensure!(reply.text().contains("at most 128 bytes"), "{reply}");
    Ok(())
}

fn a_query_in_a_transaction_has_a_budget(setup: &Setup) -> Result<()> {
    let server = setup
        .launch()
        .option("command-max-steps", "2500000")
        .start()?;
    let client = &mut server.client()?;
    must(client, "FT.CREATE i SCHEMA n NUMERIC SORTABLE")?;
    must(
        client,
        "EVAL for^n=1,1000^do^redis.call('HSET',n,'n',n)^end 0",
    )?;
    // The blanks count as steps, but cost no time.
    let filters = times(100, &format!(" FILTER @n{}", "^".repeat(3000)));
    let query = format!("FT.AGGREGATE i *{filters} GROUPBY 0 REDUCE COUNT 0");
    must(client, "MULTI")?;
    must(client, &query)?;
    ensure!(
        client
            .say("EXEC")?
            .to_string()
            .contains("command-max-steps")
    );
    must(client, &query)
}

fn a_pattern_can_stand_for_all_words_but_not_many_times(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    must(client, "FT.CREATE i SCHEMA g TAG")?;
    must(client, &format!("HSET a g {}", times(101_000, "id#,")))?;
    client.expect("FT.SEARCH i @g:{id*} LIMIT 0 0", "*1\r\n:1\r\n")?;
    let reply = client.say("FT.SEARCH i @g:{id*|i*} LIMIT 0 0")?;
    ensure!(reply.text().contains("more than 201000 words"), "{reply}");
    Ok(())
}

fn spelling_reads_a_dictionary_in_slices_and_limits_its_suggestions(setup: &Setup) -> Result<()> {
    let (_server, mut client) = limited(setup)?;
    let client = &mut client;
    must(client, &format!("FT.DICTADD d{}", times(2000, " Word#")))?;
    let check = format!(
        "FT.SPELLCHECK i word7^word1999{} TERMS EXCLUDE d",
        times(50, "^other#")
    );
    let reply = say(client, &format!("{check} TERMS INCLUDE d"))?;
    ensure!(reply.items().is_some_and(|it| it.len() == 50), "{reply}");
    is_limited(client, 4, |n| {
        format!("FT.SPELLCHECK i wordx^wordy DISTANCE {n} TERMS INCLUDE d")
    })
}

fn an_index_cannot_multiply_a_document(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    must(
        client,
        &format!("FT.CREATE fields SCHEMA{}", times(20, " big AS f# TAG")),
    )?;
    must(client, "FT.CREATE once SCHEMA big TAG")?;
    must(client, "FT.CREATE synonyms SCHEMA t TEXT")?;
    must(
        client,
        &format!("FT.SYNUPDATE synonyms {} go", "g".repeat(10_000)),
    )?;
    must(client, "FT.CREATE paths ON JSON SCHEMA $..[0]..text TAG")?;
    let big = "x".repeat(700_000);
    must(client, &format!("HSET a big {big}"))?;
    must(client, &format!("HSET b t {}", "go^".repeat(1000)))?;
    must(
        client,
        &format!(
            "JSON.SET c $ {}{{\"text\":\"{big}\"}}{}",
            "[".repeat(50),
            "]".repeat(50)
        ),
    )?;
    client.expect("FT.SEARCH once * LIMIT 0 0", "*1\r\n:2\r\n")?;
    for (index, key, others) in [("fields", "a", 1), ("synonyms", "b", 0), ("paths", "c", 0)] {
        let search = format!("FT.SEARCH {index} * LIMIT 0 0");
        let error = client.say(&search)?.text();
        let names_key = error.contains(&format!("the key '{key}' cannot be indexed"));
        ensure!(names_key && error.contains("repeat too much"), "{error}");
        must(client, &format!("DEL {key}"))?;
        client.expect(&search, &format!("*1\r\n:{others}\r\n"))?;
    }
    Ok(())
}

fn many_indexes_take_a_key_in_the_background_and_queries_wait(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    for index in 0..9 {
        must(client, &format!("FT.CREATE i{index} SCHEMA big TAG"))?;
    }
    let write = format!("HSET a big {}", "x".repeat(100_000));
    for line in [
        "MULTI",
        &write,
        "FT.INFO i0",
        "FT.INFO i8",
        "FT.SEARCH i7 * LIMIT 0 0",
    ] {
        must(client, line)?;
    }
    let replies = client.say("EXEC")?.items().unwrap_or_default();
    let documents = |at: usize| named(&replies[at], "num_docs").map(|it| it.integer());
    ensure!(documents(1)? == Some(1) && documents(2)? == Some(0));
    ensure!(replies[3].encode() == b"*1\r\n:1\r\n", "{}", replies[3]);
    ensure!(named(&replies[2], "indexing")?.integer() == Some(1));
    await_index(client, "i8")?;
    client.expect("FT.SEARCH i8 * LIMIT 0 0", "*1\r\n:1\r\n")
}

fn a_transaction_finds_its_own_long_writes_in_each_index(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    for index in 0..9 {
        must(client, &format!("FT.CREATE i{index} SCHEMA big TAG"))?;
    }
    must(client, "MULTI")?;
    for key in 0..30 {
        must(client, &format!("HSET {key} big {}", "x".repeat(100_000)))?;
    }
    must(client, "FT.SEARCH i8 * LIMIT 0 0")?;
    let replies = client.say("EXEC")?.items().unwrap_or_default();
    ensure!(replies[30].encode() == b"*1\r\n:30\r\n", "{}", replies[30]);
    Ok(())
}

fn a_long_text_can_be_in_several_fields_and_in_the_filter(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    must(
        client,
        &format!(
            "FT.CREATE fields PREFIX 1 a SCHEMA{}",
            times(8, " big AS f# TAG")
        ),
    )?;
    must(
        client,
        "FT.CREATE filter PREFIX 1 b FILTER startswith(@big,'x') SCHEMA n NUMERIC",
    )?;
    must(client, &format!("HSET a big {}", "x".repeat(200_000)))?;
    must(client, &format!("HSET b big {}", "x".repeat(40 << 20)))?;
    client.expect("FT.SEARCH fields * LIMIT 0 0", "*1\r\n:1\r\n")?;
    client.expect("FT.SEARCH filter * LIMIT 0 0", "*1\r\n:1\r\n")
}

fn a_transaction_can_search_an_index_that_it_has_created(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    must(client, &format!("MSET{}", times(10_000, " other:# x")))?;
    for line in [
        "MULTI",
        "FT.CREATE i PREFIX 1 doc: SCHEMA t TEXT",
        "HSET doc:1 t lamp",
        "FT.SEARCH i lamp LIMIT 0 0",
    ] {
        must(client, line)?;
    }
    client.expect("EXEC", "*3\r\n+OK\r\n:1\r\n*1\r\n:1\r\n")
}
