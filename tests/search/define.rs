//! The commands that define and show indexes, and which keys become documents.

use crate::{await_index, named, run_cases};
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Setup, one_poller};

one_poller! {
    wrong_definitions_are_refused,
    definitions_reply_as_written,
    keys_become_documents_as_written,
    info_shows_the_definition,
    info_counts_refused_documents,
    the_same_text_is_split_again_if_its_field_language_or_synonyms_change,
    a_large_database_is_scanned_in_the_background,
}

fn wrong_definitions_are_refused(setup: &Setup) -> Result<()> {
    run_cases(setup, ERRORS)
}

fn definitions_reply_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, DEFINITIONS)
}

fn keys_become_documents_as_written(setup: &Setup) -> Result<()> {
    run_cases(setup, DOCUMENTS)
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

fn info_counts_refused_documents(setup: &Setup) -> Result<()> {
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
        client.call(&["JSON.SET", "k", "$", document])?;
        assert_eq!(info(&mut client, "num_docs")?, ":0");
        assert_eq!(info(&mut client, "num_records")?, ":0");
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

/// The errors are those of Redis 8.2.3 with search 2.10.
const ERRORS: &str = r#"
# nothing is left of a definition with a fault
> FT.CREATE i FOO SCHEMA t TEXT
-Unknown argument `FOO`
> FT.CREATE i ON SCHEMA t TEXT
-Invalid rule type: SCHEMA
> FT.CREATE i ON hash PREFIX x SCHEMA t TEXT
-Bad arguments for PREFIX: Could not convert argument to expected type
> FT.CREATE i PREFIX 9 a SCHEMA t TEXT
-Bad arguments for PREFIX: Expected an argument, but none provided
> FT.CREATE i PREFIX -1 a SCHEMA t TEXT
-Bad arguments for PREFIX: Value is outside acceptable bounds
> FT.CREATE i SCORE x SCHEMA t TEXT
-Invalid score
> FT.CREATE i SCORE 2 SCHEMA t TEXT
-Invalid score
> FT.CREATE i LANGUAGE x SCHEMA t TEXT
-Invalid language
> FT.CREATE i TEMPORARY x SCHEMA t TEXT
-Bad arguments for TEMPORARY: Could not convert argument to expected type
> FT.CREATE i STOPWORDS x SCHEMA t TEXT
-Bad arguments for STOPWORDS: Could not convert argument to expected type
> FT.CREATE i ON HASH SCHEMA t
-Field `t` does not have a type
> FT.CREATE i SCHEMA t AS
-AS requires an argument
> FT.CREATE i SCHEMA t AS u
-Field `u` does not have a type
> FT.CREATE i SCHEMA t TEXT WEIGHT
-Bad arguments for weight: Could not convert argument to expected type
> FT.CREATE i SCHEMA t TEXT WEIGHT x
-Bad arguments for weight: Could not convert argument to expected type
> FT.CREATE i SCHEMA t TEXT PHONETIC
-PHONETIC requires an argument
> FT.CREATE i SCHEMA t TEXT UNF
-Field `UNF` does not have a type
> FT.CREATE i SCHEMA t TEXT INDEXMISSING NOINDEX
-'Field `t` cannot be defined with both `NOINDEX` and `INDEXMISSING`'
> FT.CREATE i SCHEMA t TAG SEPARATOR
-SEPARATOR requires an argument
> FT.CREATE i SCHEMA t TAG SEPARATOR ""
-Tag separator must be a single character. Got ``
> FT.CREATE i SCHEMA t TAG SORTABLE CASESENSITIVE
-Field `CASESENSITIVE` does not have a type
> FT.CREATE i SCHEMA t NUMERIC INDEXEMPTY
-Field `INDEXEMPTY` does not have a type
> FT.CREATE i SCHEMA v VECTOR
-Bad arguments for vector similarity algorithm: Expected an argument, but none provided
> FT.CREATE i SCHEMA v VECTOR X
-Bad arguments for vector similarity algorithm: Unknown argument
> FT.CREATE i SCHEMA v VECTOR FLAT
-Bad arguments for vector similarity number of parameters: Expected an argument, but none provided
> FT.CREATE i SCHEMA v VECTOR FLAT x
-Bad arguments for vector similarity number of parameters: Could not convert argument to expected type
> FT.CREATE i SCHEMA v VECTOR FLAT 3 TYPE FLOAT32 DIM
-Bad number of arguments for vector similarity index: got 3 but expected even number as algorithm parameters (should be submitted as named arguments)
> FT.CREATE i SCHEMA v VECTOR FLAT 0
-Missing mandatory parameter: cannot create FLAT index without specifying TYPE argument
> FT.CREATE i SCHEMA v VECTOR FLAT 2 TYPE FLOAT32
-Missing mandatory parameter: cannot create FLAT index without specifying DIM argument
> FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM
-Bad arguments for vector similarity FLAT index dim: Expected an argument, but none provided
> FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 0 DISTANCE_METRIC L2
-Bad arguments for vector similarity FLAT index dim: Value is outside acceptable bounds
> FT.CREATE i SCHEMA v VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC x
-Bad arguments for vector similarity FLAT index metric: Unknown argument
> FT.CREATE i SCHEMA v VECTOR FLAT 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 3
-Bad arguments for algorithm FLAT: M
> FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 BLOCK_SIZE 3
-Bad arguments for algorithm HNSW: BLOCK_SIZE
> FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 0
-Bad arguments for vector similarity HNSW index m: Value is outside acceptable bounds
> FT.CREATE i SCHEMA v VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 EPSILON -1
-Bad arguments for vector similarity HNSW index epsilon: Value is outside acceptable bounds
> FT.CREATE i SCHEMA v VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 SORTABLE
-Field `SORTABLE` does not have a type
> FT.CREATE i SCHEMA t TEXT t TAG
-Duplicate field in schema - t
> FT.CREATE i ON JSON SCHEMA $..[ AS x TEXT
-Invalid JSONPath '$..[' in attribute 'x' in index 'i'
> FT._LIST
~[]
"#;

const DEFINITIONS: &str = r#"
# an index is created once, and only in database 0
> FT.CREATE i SCHEMA t TEXT
+OK
> FT.CREATE i SCHEMA t TEXT
-Index already exists
> FT._CREATEIFNX i SCHEMA t TEXT
+OK
> FT._LIST
~[+i]
2> SELECT 1
+OK
2> FT.CREATE j SCHEMA t TEXT
-Cannot create index on db != 0
2> FT.DROPINDEX i DD
-Cannot use an index on db != 0

# ALTER adds all of its fields or none, and indexes the keys again
> FT.CREATE i SCHEMA t TEXT
+OK
> HSET k g "B, a" h c
:2
> FT.ALTER i SCHEMA ADD g TAG t TAG
-Duplicate field in schema - t
> FT.TAGVALS i g
-No such field
> FT.ALTER i SCHEMA ADD g TAG
+OK
> FT._ALTERIFNX i SCHEMA ADD g TAG
+OK
> FT.TAGVALS i g
~["a", "b"]
> FT.ALTER i SKIPINITIALSCAN SCHEMA ADD h TAG
+OK
> FT.TAGVALS i h
~[]
> FT.TAGVALS i t
-Not a tag field

# an alias leads to its index, and ends with it
> FT.CREATE i SCHEMA t TEXT
+OK
> FT.CREATE j SCHEMA t TAG
+OK
> FT.ALIASADD a i
+OK
> FT.ALIASADD a j
-Alias already exists
> FT.ALIASADD b a
-Unknown index name (or name is an alias itself)
> FT.ALIASADD j i
-Alias conflicts with an existing index name
> FT.ALIASUPDATE a j
+OK
> FT.DROPINDEX a
+OK
> FT._LIST
~[+i]
> FT.ALIASDEL a
-Alias does not exist
> FT._ALIASDELIFX a
+OK

# DD deletes the documents and no other keys, and tells subscribers
> CONFIG SET notify-keyspace-events Eg
+OK
> FT.CREATE i PREFIX 1 p: SCHEMA n NUMERIC
+OK
> FT.CREATE j PREFIX 1 p: SCHEMA n NUMERIC
+OK
> HSET p:1 n 1
:1
> HSET p:2 n x
:1
> FT.DROPINDEX j
+OK
2> SUBSCRIBE __keyevent@0__:del
>["subscribe", "__keyevent@0__:del", :1]
> FT.DROPINDEX i DD
+OK
2<
>["message", "__keyevent@0__:del", "p:1"]
> KEYS *
["p:2"]
> FT.DROPINDEX i
-Unknown Index name
> FT._DROPINDEXIFX i _FORCEKEEPDOCS
+OK

# a user needs the right to all keys with the prefix, and to change them for DD
> FT.CREATE i PREFIX 1 p: SCHEMA g TAG
+OK
> ACL SETUSER u reset on nopass +@all ~p: ~p:?
+OK
2> AUTH u any
+OK
2> FT.TAGVALS i g
-NOPERM User does not have the required permissions to query the index
> ACL SETUSER u %R~p*
+OK
2> FT.TAGVALS i g
~[]
2> FT.DROPINDEX i DD
-NOPERM User does not have the required permissions to query the index

# a user sees only the indexes that it may query
> FT.CREATE i PREFIX 1 p: SCHEMA g TAG
+OK
> FT.CREATE j PREFIX 1 q: SCHEMA g TAG
+OK
> ACL SETUSER u reset on nopass +@all %R~p:*
+OK
2> AUTH u any
+OK
2> FT._LIST
~[+i]

# the rules for keys apply to the names of dictionaries
> FT.CREATE i PREFIX 1 p: SCHEMA t TEXT
+OK
> FT.DICTADD foreign word
:1
> ACL SETUSER u reset on nopass +@all ~p:* %R~shared
+OK
2> AUTH u any
+OK
2> FT.DICTADD p:words word
:1
2> FT.DICTDUMP shared
~[]
2> FT.DICTADD shared word
-NOPERM No permissions to access a dictionary
2> FT.DICTDEL foreign word
-NOPERM No permissions to access a dictionary
2> FT.DICTDUMP foreign
-NOPERM No permissions to access a dictionary
2> FT.SPELLCHECK i wort TERMS INCLUDE foreign
-NOPERM No permissions to access a dictionary
2> FT.SPELLCHECK i word TERMS INCLUDE p:words TERMS EXCLUDE missing
-NOPERM No permissions to access a dictionary

# synonyms add up
> FT.CREATE i SCHEMA t TEXT
+OK
> FT.SYNUPDATE i G1 SKIPINITIALSCAN Boy child
+OK
> FT.SYNUPDATE i g2 boy
+OK
> FT.SYNDUMP i
{"boy" => ["G1", "g2"], "child" => ["G1"]}

# settings are checked and shown
> FT.CONFIG SET MAXSEARCHRESULTS -1
+OK
> FT.CONFIG GET maxsearchresults
2| [[+MAXSEARCHRESULTS, "unlimited"]]
3| {+MAXSEARCHRESULTS => "unlimited"}
> CONFIG GET search-max-search-results
{"search-max-search-results" => "-1"}
> CONFIG SET search-default-dialect 2
+OK
> FT.CONFIG GET DEFAULT_DIALECT
2| [[+DEFAULT_DIALECT, "2"]]
3| {+DEFAULT_DIALECT => "2"}
> CONFIG SET search-default-dialect 1 search-max-search-results 1000000
+OK
> FT.CONFIG SET DEFAULT_DIALECT 5
-Default dialect version cannot be higher than 4
> FT.CONFIG SET ON_TIMEOUT fail
+OK
> FT.CONFIG SET ON_TIMEOUT return
-ON_TIMEOUT must be FAIL: this server returns no partial results
> FT.CONFIG SET MINPREFIX 0
-Value is outside acceptable bounds
> FT.CONFIG SET NOGC true
-Invalid option
"#;

const DOCUMENTS: &str = r#"
# FILTER is asked at each write, and knows the names of the schema
> FT.CREATE i FILTER "startswith(@__key, 'a') && @m > 9" SCHEMA n AS m NUMERIC g TAG
+OK
> HSET a1 n 10 g one
:2
> HSET a2 n 9 g two
:2
> HSET a3 g three
:1
> HSET b n 10 g four
:2
> FT.TAGVALS i g
~["one"]
> HINCRBY a1 n -1
:9
> HINCRBY a2 n 1
:10
> FT.TAGVALS i g
~["two"]

# a bad number or vector refuses the document, but a bad figure does not
> FT.CREATE i SCHEMA g TAG n NUMERIC s GEOSHAPE v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2
+OK
> HSET k g a n 0x10 s nothing v abcd
:4
> FT.TAGVALS i g
~["a"]
> HSET k n 1e400
:0
> FT.TAGVALS i g
~[]
> HSET k n inf v abc
:0
> FT.TAGVALS i g
~[]
> HDEL k v
:1
> FT.TAGVALS i g
~["a"]

# tags of JSON are not split, and may be booleans or arrays
> FT.CREATE i ON JSON SCHEMA $..g AS g TAG
+OK
> JSON.SET a $ "{\"g\":\"x,y\"}"
+OK
> JSON.SET b $ "{\"g\":true}"
+OK
> JSON.SET c $ "{\"g\":[\"P\",null]}"
+OK
> JSON.SET d $ "{\"g\":\"q\",\"more\":{\"g\":\"r\"}}"
+OK
> HSET e g hash
:1
> FT.TAGVALS i g
~["p", "q", "r", "true", "x,y"]
"#;
