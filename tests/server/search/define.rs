//! The commands that define and show indexes, and which keys become documents.

use crate::{await_index, named};
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Setup, one_poller};

one_poller! {
    info_shows_the_definition,
    info_counts_refused_values,
    the_same_text_is_split_again_if_its_field_language_or_synonyms_change,
    a_large_database_is_scanned_in_the_background,
}

/// A part of FT.INFO of the index `i`, as the words of its protocol without lengths of strings.
fn info(client: &mut Client, name: &str) -> Result<String> {
    let bytes = named(&client.say("FT.INFO i")?, name)?.encode();
    let text = String::from_utf8(bytes)?;
    let lines = text.lines().filter(|line| !line.starts_with('$'));
    Ok(lines.collect::<Vec<_>>().join(" "))
}

fn info_shows_the_definition(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let create = "FT.CREATE i PREFIX 1 p: LANGUAGE german SCORE_FIELD s NOOFFSETS STOPWORDS 1 X SCHEMA \
        t AS u TEXT NOSTEM SORTABLE v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    client.expect(create, "+OK\r\n")?;
    let definition = "+key_type +HASH +prefixes *1 +p: +default_language +german +default_score 1 +score_field +s \
        +indexes_all +false";
    let text = "+identifier +t +attribute +u +type +TEXT +WEIGHT";
    let vector = "+identifier +v +attribute +v +type +VECTOR +algorithm +HNSW +data_type +FLOAT32 +dim :2 \
        +distance_metric +L2 +M :16 +ef_construction :200";
    assert_eq!(info(&mut client, "index_options")?, "*2 +NOOFFSETS +NOHL");
    assert_eq!(
        info(&mut client, "index_definition")?,
        format!("*12 {definition}")
    );
    assert_eq!(info(&mut client, "stopwords_list")?, "*1 x");
    let attributes = format!("*2 *10 {text} 1 +SORTABLE +NOSTEM *18 {vector}");
    assert_eq!(info(&mut client, "attributes")?, attributes);
    client.say("HELLO 3")?;
    let attributes = format!("*2 %5 {text} ,1 +flags *2 +SORTABLE +NOSTEM %10 {vector} +flags *0");
    assert_eq!(info(&mut client, "attributes")?, attributes);
    Ok(())
}

fn info_counts_refused_values(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let create = "FT.CREATE i ON JSON SCHEMA t TEXT n NUMERIC p GEO v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    client.expect(create, "+OK\r\n")?;
    let refused = [
        (
            r#"{"t":1}"#,
            "Invalid JSON type: Numeric type can represent only NUMERIC field",
        ),
        (
            r#"{"t":["a",true]}"#,
            "TEXT/TAG fields can only contain strings or nulls",
        ),
        (
            r#"{"t":"a","n":["1"]}"#,
            "NUMERIC fields can only contain numeric or nulls",
        ),
        (r#"{"p":"x"}"#, "Invalid geo string"),
        (r#"{"v":[1]}"#, "Invalid vector length. Expected 2, got 1"),
        (r#"{"v":[1,"a"]}"#, "Invalid vector element at index 1"),
    ];
    for (count, (document, error)) in (1..).zip(refused) {
        client.call(&["JSON.SET", "k", "$", r#"{"t":["a",null],"n":1,"v":[1,2]}"#])?;
        assert_eq!(info(&mut client, "num_docs")?, ":1");
        // A direct write of an invalid vector would be refused.
        client.run("SELECT 1")?;
        client.call(&["JSON.SET", "k", "$", document])?;
        client.run("COPY k k DB 0 REPLACE")?;
        client.run("SELECT 0")?;
        // Only an invalid vector keeps the whole document out.
        let documents = if document.contains("\"v\"") {
            ":0"
        } else {
            ":1"
        };
        assert_eq!(info(&mut client, "num_docs")?, documents);
        let errors = format!(
            "*6 +indexing failures :{count} +last indexing error +{error} +last indexing error key k"
        );
        assert_eq!(info(&mut client, "Index Errors")?, errors);
    }
    Ok(())
}

fn the_same_text_is_split_again_if_its_field_language_or_synonyms_change(
    setup: &Setup,
) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(
        "FT.CREATE i PREFIX 1 k LANGUAGE_FIELD l SCHEMA t TEXT u TEXT",
        "+OK\r\n",
    )?;
    client.expect("HSET moved u running", ":1\r\n")?;
    for (change, query, found) in [
        ("HSET k t running l german", "run", 0),
        ("HSET k l english", "run", 1),
        ("HSET k other 1", "@t:run", 1),
        ("RENAME moved k", "@t:run", 0),
        (
            "FT.SYNUPDATE i g SKIPINITIALSCAN running jogging",
            "jogging",
            0,
        ),
        ("HSET k other 2", "jogging", 1),
    ] {
        ensure!(!client.say(change)?.is_error(), "{change}");
        client.expect(
            &format!("FT.SEARCH i {query} LIMIT 0 0"),
            &format!("*1\r\n:{found}\r\n"),
        )?;
    }
    Ok(())
}

fn a_large_database_is_scanned_in_the_background(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let fill = "for n = 1, 3000 do redis.call('HSET', 'k' .. n, 'n', n) end";
    client.call(&["EVAL", fill, "0"])?;
    for command in ["MULTI", "FT.CREATE i SCHEMA n NUMERIC", "FT.INFO i"] {
        client.say(command)?;
    }
    let replies = client.say("EXEC")?;
    let during = &replies.items().unwrap_or_default()[1];
    ensure!(named(during, "indexing")?.encode() == b":1\r\n", "{during}");
    await_index(&mut client, "i")?;
    assert_eq!(info(&mut client, "num_docs")?, ":3000");
    assert_eq!(info(&mut client, "percent_indexed")?, "1");
    client.expect("FT.DROPINDEX i DD", "+OK\r\n")?;
    client.expect("DBSIZE", ":0\r\n")
}
