//! FT.SEARCH and FT.PROFILE: scores, options, both protocols, and long searches beside a writer.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Setup, Value, one_poller};

use crate::run_cases;

one_poller! {
    searches_reply_as_written,
    long_searches_find_each_lasting_hit_once_beside_a_writer,
}

fn searches_reply_as_written(setup: &Setup) -> Result<()> {
    // RESET returns to RESP2, so these replies need to be written only once.
    let lines = RESP2.lines().map(|line| match line.chars().next() {
        Some('#') => format!("{line}\n> RESET\n+RESET\n"),
        Some('[') => format!("resp2 {line}\n"),
        _ => format!("{line}\n"),
    });
    run_cases(setup, &(lines.collect::<String>() + BOTH_PROTOCOLS))
}

/// Enough documents for each search to take many iterations.
fn document_count() -> usize {
    by_depth(4_000, 30_000)
}

/// Writes a document in its `version`. Those named `yes` match all queries below, and those named `no` none.
fn document(name: &str, number: usize, version: usize) -> Vec<String> {
    let (word, sign) = if name == "yes" {
        ("red", "")
    } else {
        ("blue", "-")
    };
    let key = format!("{name}:{number}");
    let value = number + version + 1;
    let text = format!("{word} {word}{} end", value % 50);
    let value = format!("{sign}{value}");
    let vector = if name == "yes" { "\0\0\0\0" } else { "AAAA" };
    [
        "HSET", &key, "t", &text, "g", word, "n", &value, "v", vector,
    ]
    .map(str::to_owned)
    .into()
}

/// Updates hits, and gives the numbers of removed hits to documents that do not match, and the other way round.
fn write(mut client: Client, is_over: &AtomicBool) -> Result<()> {
    for round in (1..).take_while(|_| !is_over.load(Ordering::Relaxed)) {
        let lasting = round * 7919 % document_count();
        let passing = document_count() + round / 64 % 2 * 32 + round % 32;
        let (old, new) = if round / 32 % 2 == 0 {
            ("yes", "no")
        } else {
            ("no", "yes")
        };
        let remove = vec!["DEL".to_owned(), format!("{old}:{passing}")];
        client.pipeline(&[
            document("yes", lasting, round),
            remove,
            document(new, passing, 0),
        ])?;
    }
    Ok(())
}

/// Checks that a search returns all lasting hits, nothing twice, and nothing that has never matched.
fn check_search(client: &mut Client, query: &str, options: &str) -> Result<()> {
    let mut words = vec!["FT.SEARCH", "i", query, "PARAMS", "2", "v", "\0\0\0\0"];
    words.extend(
        "DIALECT 2 NOCONTENT LIMIT 0 100000"
            .split(' ')
            .chain(options.split_whitespace()),
    );
    let reply = client.call(&words)?;
    let items = reply.items().with_context(|| format!("{query}: {reply}"))?;
    let keys: BTreeSet<String> = items[1..].iter().map(Value::text).collect();
    ensure!(keys.len() == items.len() - 1, "{query}: a key comes twice");
    ensure!(
        items[0].integer() == keys.len().try_into().ok(),
        "{query}: a wrong total"
    );
    ensure!(
        keys.iter().all(|it| it.starts_with("yes:")),
        "{query}: a wrong key"
    );
    let missing = (0..document_count()).find(|it| !keys.contains(&format!("yes:{it}")));
    ensure!(missing.is_none(), "{query}: {missing:?} is missing");
    Ok(())
}

fn long_searches_find_each_lasting_hit_once_beside_a_writer(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    let writer = server.client()?;
    let schema = "t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";
    client.expect(&format!("FT.CREATE i SCHEMA {schema}"), "+OK\r\n")?;
    for first in (0..document_count()).step_by(1000) {
        let others = (first..first + 100).map(|it| document("no", it, 0));
        let hits = (first..first + 1000).map(|it| document("yes", it, 0));
        client.pipeline(&hits.chain(others).collect::<Vec<_>>())?;
    }
    let searches = [
        ("@g:{red}", ""),
        ("@n:[0 inf]", "SORTBY n DESC"),
        ("red* -blue", "SORTBY t"),
        ("-(blue end)=>{$slop:1}", "SCORER TFIDF"),
        ("@v:[VECTOR_RANGE 1 $v]", "SCORER BM25STD.NORM"),
        ("(red end)=>[KNN 100000 @v $v]", "SLOP 1"),
    ];
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| write(writer, &is_over));
        let outcome = searches
            .iter()
            .try_for_each(|(query, options)| check_search(&mut client, query, options));
        is_over.store(true, Ordering::Relaxed);
        outcome.and(writing.join().ok().context("the writer has panicked")?)
    })
}

/// The replies are those of Redis 8.2.3 with search 2.10 and `SCORER BM25STD`, except for intended differences.
const RESP2: &str = r##"
# scores agree with those of Redis in all digits; fields, phrases and slop also count below NOT and OR
> FT.CREATE fr PREFIX 1 fr: SCHEMA t TEXT ti TEXT WEIGHT 2
+OK
> HSET fr:1 t "apple banana cherry"
:1
> HSET fr:2 t "apple apple banana"
:1
> HSET fr:3 t "banana cherry date elder fig"
:1
> HSET fr:4 t cherry
:1
> HSET fr:5 t "apple the running dogs"
:1
> HSET fr:6 t grape
:1
> HSET fr:7 t "grape melon"
:1
> HSET fr:8 t kiwi ti "apple pie"
:2
> FT.SEARCH fr apple NOCONTENT WITHSCORES
[:4, "fr:2", "1.890741108725052", "fr:8", "1.4139329642106289", "fr:1", "1.3700487237855263", "fr:5", "1.3700487237855263"]
> FT.SEARCH fr "apple banana" NOCONTENT WITHSCORES
[:2, "fr:2", "2.8241347947994773", "fr:1", "2.3034424098599517"]
> FT.SEARCH fr apple NOCONTENT WITHSCORES SCORER TFIDF
[:4, "fr:1", "2", "fr:2", "2", "fr:5", "2", "fr:8", "1.5"]
> FT.SEARCH fr apple NOCONTENT WITHSCORES SCORER TFIDF.DOCNORM
[:4, "fr:2", "1.3333333333333333", "fr:1", "0.6666666666666666", "fr:5", "0.6666666666666666", "fr:8", "0.6"]
> FT.SEARCH fr apple NOCONTENT WITHSCORES SCORER BM25
[:4, "fr:2", "0.924855471573455", "fr:8", "0.7631796071293973", "fr:1", "0.6015037426853395", "fr:5", "0.6015037426853395"]
> FT.SEARCH fr apple NOCONTENT WITHSCORES SCORER DISMAX
[:4, "fr:2", "2", "fr:8", "2", "fr:1", "1", "fr:5", "1"]
> FT.SEARCH fr "(fig|date)=>{$weight:3}" NOCONTENT WITHSCORES SCORER TFIDF DIALECT 2
[:1, "fr:3", "9"]
> FT.SEARCH fr "banana ~date" NOCONTENT WITHSCORES DIALECT 2
[:3, "fr:3", "2.2771839713903645", "fr:1", "0.9333936860744252", "fr:2", "0.9333936860744252"]
> FT.SEARCH fr fig NOCONTENT WITHSCORES EXPLAINSCORE SCORER TFIDF
[:1, "fr:3", ["3", [+"Final TFIDF : words TFIDF 3.00 * document score 1.00 / norm 1 / slop 1",
  [+"(TFIDF 3.00 = Weight 1.00 * TF 1 * IDF 3.00)"]]]]
> FT.SEARCH fr grape NOCONTENT WITHSCORES SCORER BM25STD.NORM LIMIT 0 1
[:2, "fr:6", "1"]
> FT.SEARCH fr @ti:apple NOCONTENT
[:1, "fr:8"]
> FT.SEARCH fr apple NOCONTENT INFIELDS 1 t
[:3, "fr:2", "fr:1", "fr:5"]
> FT.SEARCH fr "apple -@t:apple" NOCONTENT DIALECT 2
[:1, "fr:8"]
> FT.SEARCH fr "\"banana cherry\" | grape" NOCONTENT DIALECT 2
[:4, "fr:1", "fr:3", "fr:6", "fr:7"]
> FT.SEARCH fr "cherry -\"cherry date\"" NOCONTENT DIALECT 2
[:2, "fr:4", "fr:1"]
> FT.SEARCH fr "\"apple apple\"" NOCONTENT
[:1, "fr:2"]
> FT.SEARCH fr "fig banana" NOCONTENT SLOP 2
[:0]
> FT.SEARCH fr "fig banana" NOCONTENT SLOP 3
[:1, "fr:3"]
> FT.SEARCH fr "fig banana" NOCONTENT INORDER
[:0]
> FT.SEARCH fr "ch* | *elo* | %kiwa%" NOCONTENT DIALECT 2
[:5, "fr:7", "fr:8", "fr:4", "fr:1", "fr:3"]
> FT.SEARCH fr c* NOCONTENT
[:0]
> FT.SEARCH fr run NOCONTENT
[:1, "fr:5"]
> FT.SEARCH fr run NOCONTENT VERBATIM
[:0]
> FT.SEARCH fr banana NOCONTENT INKEYS 3 fr:3 fr:4 fr:9
[:1, "fr:3"]
> FT.SEARCH fr -banana LIMIT 0 0
[:5]

# options choose the documents, their order and their values
> FT.CREATE fr PREFIX 1 fr: PAYLOAD_FIELD p SCHEMA t TEXT SORTABLE g TAG price AS n NUMERIC at GEO
+OK
> HSET fr:1 t Pear g x price 10.50 p ab at 1,1
:5
> HSET fr:2 t apple g x,y price 9 p ac
:4
> HSET fr:3 t fig price 9
:2
> HSET fr:4 t date g y
:2
> FT.SEARCH fr * SORTBY n NOCONTENT WITHSORTKEYS
[:4, "fr:2", "#9", "fr:3", "#9", "fr:1", "#10.5", "fr:4", nil]
> FT.SEARCH fr * SORTBY n DESC NOCONTENT
[:4, "fr:1", "fr:3", "fr:2", "fr:4"]
> FT.SEARCH fr * SORTBY t DESC LIMIT 1 2 RETURN 4 g AS tags t
[:4, "fr:3", ["t", "fig"], "fr:4", ["t", "date", "tags", "y"]]
> FT.SEARCH fr * SORTBY g DESC NOCONTENT
[:4, "fr:4", "fr:2", "fr:1", "fr:3"]
> FT.SEARCH fr "@g:{x} @n:[(9 inf]" SORTBY n WITHPAYLOADS
[:1, "fr:1", "ab", ["n", "10.5", "t", "Pear", "g", "x", "price", "10.50", "at", "1,1"]]
> FT.SEARCH fr @g:{y} RETURN 2 n other
[:2, "fr:2", ["n", "9"], "fr:4", []]
> FT.SEARCH fr * FILTER n (9 +inf RETURN 0
[:1, "fr:1"]
> FT.SEARCH fr * GEOFILTER at 1 1.001 1 km NOCONTENT
[:1, "fr:1"]
> FT.SEARCH fr @g:{x} SCORER HAMMING PAYLOAD ab WITHSCORES NOCONTENT
[:2, "fr:1", "1", "fr:2", "0.5"]
> FT.SEARCH fr pear HIGHLIGHT RETURN 1 t
[:1, "fr:1", ["t", "<b>Pear</b>"]]
> FT.SEARCH fr * LIMIT 9 1
[:4]
> FT.EXPLAINCLI fr "@g:{x} -@n:[1 2]" DIALECT 2
[+"INTERSECT \{", +"  TAG:@g \{", +"    x", +"  }", +"  NOT\{", +"    NUMERIC \{1.000000 <= @n <= 2.000000}", +"  }", +"}",
  +""]

# wrong options are refused
> FT.CREATE fr PREFIX 1 fr: SCHEMA t TEXT
+OK
> FT.SEARCH nope *
-nope: no such index
> FT.SEARCH fr * NOCONTENT FOO
-Unknown argument `FOO` at position 2 for <main>
> FT.SEARCH fr * LIMIT 0 1000001
-LIMIT exceeds maximum of 1000000
> FT.SEARCH fr * LIMIT -1 1
-LIMIT needs two numeric arguments
> FT.SEARCH fr * LIMIT 5 0
-The `offset` of the LIMIT must be 0 when `num` is 0
> FT.SEARCH fr * RETURN 2 t
-Bad arguments for RETURN: Expected an argument, but none provided
> FT.SEARCH fr * RETURN 2 t AS
-RETURN path AS name - must be accompanied with NAME
> FT.SEARCH fr * SORTBY n
-Property `n` not loaded nor in schema
> FT.SEARCH fr * SCORER NOPE
-No such scorer NOPE
> FT.SEARCH fr * EXPLAINSCORE
-EXPLAINSCORE must be accompanied with WITHSCORES
> FT.SEARCH fr * PARAMS 4 x 1 x 2
-Duplicate parameter `x`
> FT.SEARCH fr * DIALECT 5
-DIALECT requires a non negative integer >=1 and <= 4
> FT.SEARCH fr * FILTER n a 1
-Bad lower range: a

# KNN returns documents in their order, unless the page is too short for all
> FT.CREATE fr PREFIX 1 fr: SCHEMA n NUMERIC v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2
+OK
> HSET fr:1 n 1 v "\x00\x00\x40\x40"
:2
> HSET fr:2 n 2 v "\x00\x00\x00\x40"
:2
> HSET fr:3 n 3 v "\x00\x00\x80\x3f"
:2
> FT.SEARCH fr "*=>[KNN 2 @v $v AS d]" RETURN 2 n d DIALECT 2 PARAMS 2 v "\x00\x00\x00\x00"
[:2, "fr:2", ["d", "4", "n", "2"], "fr:3", ["d", "1", "n", "3"]]
> FT.SEARCH fr "*=>[KNN 3 @v $v]" NOCONTENT LIMIT 0 2 DIALECT 2 PARAMS 2 v "\x00\x00\x00\x00"
[:3, "fr:3", "fr:2"]
> FT.SEARCH fr "@n:[1 2]=>[KNN 1 @v $v]" NOCONTENT DIALECT 2 PARAMS 2 v "\x00\x00\x00\x00"
[:1, "fr:2"]
> FT.SEARCH fr "@v:[VECTOR_RANGE 4 $v]=>{$yield_distance_as:d} | @n:[1 1]" SORTBY d RETURN 1 d DIALECT 2 PARAMS 2 v "\x00\x00\x00\x00"
[:3, "fr:3", ["d", "1"], "fr:2", ["d", "4"], "fr:1", []]

# from dialect 3 on, a path gives all its values
> FT.CREATE fr ON JSON PREFIX 1 fr: SCHEMA $.a[*] AS a TAG $.n AS n NUMERIC
+OK
> JSON.SET fr:1 $ "{\"a\":[\"x\",\"y\"],\"n\":1.5,\"z\":null}"
+OK
> FT.SEARCH fr @a:{y} SORTBY n
[:1, "fr:1", ["n", "1.5", "$", "\{\"a\":[\"x\",\"y\"],\"n\":1.5,\"z\":null}"]]
> FT.SEARCH fr @a:{y} RETURN 3 a $.z $.other DIALECT 2
[:1, "fr:1", ["a", "x", "$.z", nil]]
> FT.SEARCH fr @a:{y} RETURN 2 a n DIALECT 3
[:1, "fr:1", ["a", "[\"x\",\"y\"]", "n", "[1.5]"]]

# a key that has expired is left out
> FT.CREATE fr SCHEMA t TEXT
+OK
> DEBUG SET-ACTIVE-EXPIRE 0
+OK
> HSET fr:1 t fig
:1
> PEXPIRE fr:1 1
:1
~> FT.SEARCH fr fig
[:0]
> DEBUG SET-ACTIVE-EXPIRE 1
+OK

# a profile follows the reply
> FT.CREATE fr SCHEMA t TEXT g TAG
+OK
> HSET fr:1 t fig g x
:2
> FT.PROFILE fr SEARCH QUERY "fig @g:{x}" NOCONTENT
[[:1, "fr:1"], [+Shards, [[+"Total profile time", "{*}", +Warning, +None, +"Iterators profile", [+Type, +INTERSECT, +Counter, :1,
  +"Child iterators", [[+Type, +TEXT, +Counter, :1, +Term, "fig", +Size, :1], [+Type, +TAG, +Counter, :1, +Term, "x", +Size, :1]]],
  +"Result processors profile", [[+Type, +Index, +Counter, :1]]]], +Coordinator, []]]
> FT.PROFILE fr AGGREGATE QUERY * WITHCURSOR
-FT.PROFILE does not support cursor
"##;

const BOTH_PROTOCOLS: &str = r##"
# in RESP3 the reply is a map
> FT.CREATE fr PREFIX 1 fr: PAYLOAD_FIELD p SCHEMA t TEXT n NUMERIC SORTABLE
+OK
> HSET fr:1 t fig n 2 p ab
:3
> FT.SEARCH fr fig WITHSCORES WITHPAYLOADS WITHSORTKEYS SORTBY n SCORER DISMAX
2| [:1, "fr:1", "1", "ab", "#2", ["n", "2", "t", "fig"]]
3| {+attributes => [], +total_results => :1, +format => +STRING, +results => [{+id => "fr:1", +score => double"1",
  +payload => "ab", +sortkey => "#2", +extra_attributes => {"n" => "2", "t" => "fig"}, +values => []}], +warning => []}
> FT.SEARCH fr fig NOCONTENT
2| [:1, "fr:1"]
3| {+attributes => [], +total_results => :1, +format => +STRING, +results => [{+id => "fr:1", +values => []}], +warning => []}
> FT.SEARCH fr fig LIMIT 0 0
2| [:1]
3| {+attributes => [], +total_results => :1, +format => +STRING, +results => [], +warning => []}
> FT.PROFILE fr AGGREGATE LIMITED QUERY * GROUPBY 0 REDUCE COUNT 0 AS n
2| [[:1, ["n", "1"]], [+Shards, [[+"Total profile time", "{*}", +Warning, +None, +"Iterators profile", [+Type, +WILDCARD, +Counter, :1],
  +"Result processors profile", [[+Type, +Index, +Counter, :1], [+Type, +Grouper, +Counter, :1]]]], +Coordinator, []]]
3| {+Results => {+attributes => [], +total_results => :1, +format => +STRING, +results => [{+extra_attributes => {"n" => "1"}, +values => []}],
  +warning => []}, +Profile => {+Shards => [{+"Total profile time" => double"{*}", +Warning => +None,
  +"Iterators profile" => {+Type => +WILDCARD, +Counter => :1},
  +"Result processors profile" => [{+Type => +Index, +Counter => :1}, {+Type => +Grouper, +Counter => :1}]}], +Coordinator => {}}}
"##;
