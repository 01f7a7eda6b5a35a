//! An aggregation in a cluster gives the rows of a single server.

use crate::life::dovetail;
use crate::rig::Cluster;
use anyhow::{Context, Result, ensure};
use dovetail_tests::Client;
use dovetail_tests::value::Value;

const CREATE: &str = "FT.CREATE i SCHEMA n NUMERIC SORTABLE m NUMERIC g TAG t TEXT \
                      v VECTOR FLAT 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2";
/// With their padding, each shard has several batches of them.
const DOCUMENTS: usize = 1500;

/// What follows `FT.AGGREGATE i`. A tab is a space inside a word. The rows have only one correct order.
const ORDERED: &[&str] = &[
    "* LIMIT 0 0",
    "* SORTBY 1 @n MAX 3 LOAD * GROUPBY 0 REDUCE COLLECT 2 FIELDS *",
    "* GROUPBY 1 @g REDUCE COLLECT 11 FIELDS 2 @n @t SORTBY 2 @n DESC LIMIT 1 3",
    "odd FILTER @n>9 LIMIT 0 0",
    "odd FILTER @n>9 SORTBY 1 @n MAX 3",
    "* GROUPBY 1 @g REDUCE MIN 1 n AS low FILTER @low>2 SORTBY 1 @low",
    "nothing GROUPBY 0 REDUCE COUNT 0",
    "* GROUPBY 1 @g REDUCE COUNT 0 REDUCE SUM 1 n REDUCE MIN 1 m REDUCE MAX 1 m REDUCE AVG 1 n REDUCE STDDEV 1 n",
    "* LOAD 1 pad GROUPBY 1 @pad REDUCE COUNT 0 AS c GROUPBY 1 @c REDUCE COUNT 0",
    "* LOAD * LOAD 1 pad GROUPBY 1 @g REDUCE QUANTILE 2 n 0.3 REDUCE TOLIST 1 m REDUCE FIRST_VALUE 4 pad BY n DESC",
    "* LOAD 1 t APPLY split(@t,'d') AS s GROUPBY 1 @s REDUCE COUNT_DISTINCT 1 g",
    "* APPLY 1+@n/1e15 AS x SORTBY 2 @x DESC MAX 3 APPLY (@x-1)*1e15 AS y",
    "* SORTBY 2 @n DESC LIMIT 5 20 APPLY -@n AS n LOAD 2 m __key FILTER @m>2 LOAD *",
    "odd|even SORTBY 1 @n MAX 2 APPLY matched_terms() AS w",
    "* LOAD * SORTBY 3 @g DESC @n LIMIT 3 1400",
    "* SORTBY 1 @n MAX 1200 LOAD 1 pad WITHCURSOR COUNT 500",
    "* LIMIT 100 1000 LOAD 1 pad GROUPBY 0 REDUCE COUNT 0",
    "*=>[KNN\t7\t@v\t$to\tAS\td] FILTER @n>0 LOAD 1 g WITHCOUNT PARAMS 2 to !! DIALECT 2",
    "*=>[KNN\t3\t@v\t$to\tAS\td] GROUPBY 0 REDUCE SUM 1 d PARAMS 2 to !! DIALECT 2",
];
/// These give their rows in any order.
const UNORDERED: &[&str] = &[
    "* LOAD *",
    "odd LOAD 2 n pad FILTER @n>100 WITHCOUNT WITHCURSOR COUNT 70",
];

/// Gives `write` the command for each document. No two have the same distance among the nearest seven.
fn fill(mut write: impl FnMut(&[&str]) -> Result<Value>) -> Result<()> {
    for n in 0..DOCUMENTS {
        let t = ["even", "odd"][n % 2];
        let v = ('!'..='~').nth(n).unwrap_or('~');
        let g = n % 7;
        let m = n % 5;
        let line = format!("HSET d{n} n {n} m {m}.50 g g{g} t {t} v {v}! pad {n:0200}");
        write(&line.split(' ').collect::<Vec<_>>())?;
    }
    Ok(())
}

/// The total of an aggregation, and all its rows.
fn rows(client: &mut Client, text: &str) -> Result<Vec<String>> {
    let line = format!("FT.AGGREGATE i {text}");
    let words: Vec<_> = line.split(' ').map(|it| it.replace('\t', " ")).collect();
    let mut reply = client.call(&words)?;
    let mut rows = Vec::new();
    loop {
        let parts = reply.items().with_context(|| format!("{text}: {reply}"))?;
        let (page, id) = if text.contains("WITHCURSOR") {
            (parts[0].items().context("no page")?, parts[1].integer())
        } else {
            (parts, Some(0))
        };
        let skipped = usize::from(!rows.is_empty());
        rows.extend(page.iter().skip(skipped).map(|it| format!("{it:?}")));
        match id.context("no id")? {
            0 => return Ok(rows),
            id => reply = client.say(&format!("FT.CURSOR READ i {id}"))?,
        }
    }
}

fn three_shards() -> Result<Cluster> {
    let cluster = Cluster::create(&vec![dovetail()?; 3], 0)?;
    cluster.nodes[0].run(CREATE)?;
    let mut client = cluster.client();
    fill(|words| client.call(words))?;
    Ok(cluster)
}

#[test]
fn aggregations_give_the_rows_of_a_single_server() -> Result<()> {
    let cluster = three_shards()?;
    let single = dovetail()?.start()?;
    let one = &mut single.client()?;
    let node = &mut cluster.nodes[1].client()?;
    one.expect(CREATE, "+OK\r\n")?;
    fill(|words| one.call(words))?;
    for text in ORDERED.iter().chain(UNORDERED) {
        let mut expected = rows(one, text)?;
        let mut found = rows(node, text)?;
        if UNORDERED.contains(text) {
            expected.sort();
            found.sort();
        }
        let differing = expected.iter().zip(&found).find(|it| it.0 != it.1);
        ensure!(expected == found, "{text}: {differing:?}");
    }
    let all = rows(node, "* LOAD *")?;
    let page = rows(node, "* LOAD * LIMIT 700 300")?;
    ensure!(page[1..] == all[701..1001], "pages have the same order");
    Ok(())
}

#[test]
fn a_cursor_ends_with_an_error_when_slots_change() -> Result<()> {
    let cluster = three_shards()?;
    let node = &mut cluster.nodes[0].client()?;
    let mut open = || {
        let reply = node.say("FT.AGGREGATE i * LOAD * WITHCURSOR COUNT 1")?;
        let id = reply.items().and_then(|it| it[1].integer());
        id.context("no cursor")
    };
    let deleted = open()?;
    let id = open()?;
    node.expect(&format!("FT.CURSOR DEL i {deleted}"), "+OK\r\n")?;
    let read = format!("FT.CURSOR READ i {id} COUNT {DOCUMENTS}");
    // The last primary gives a slot without keys to the first one.
    let owner = cluster.nodes[0].id()?;
    let mut source = cluster.nodes[2].client()?;
    let is_empty = |slot: &u16| {
        let count = source.say(&format!("CLUSTER COUNTKEYSINSLOT {slot}"));
        count.is_ok_and(|it| it.integer() == Some(0))
    };
    let slot = (16_000..16_384).find(is_empty).context("no empty slot")?;
    // Only the end of an import gives the new owner the higher epoch. Without it, gossip could undo the change.
    let from = cluster.nodes[2].id()?;
    cluster.nodes[0].run(&format!("CLUSTER SETSLOT {slot} IMPORTING {from}"))?;
    for member in &cluster.nodes {
        member.run(&format!("CLUSTER SETSLOT {slot} NODE {owner}"))?;
    }
    cluster.await_owner(slot, 0)?;
    let reply = node.say(&read)?;
    ensure!(reply.is_error(), "rows of other slots");
    ensure!(reply.text().contains("slots have changed"), "{reply}");
    Ok(())
}

/// What follows `FT.HYBRID i`. The scorer needs no statistics, and no two hits of a window are equal.
const HYBRID: &[&str] = &[
    "SEARCH rank SCORER DISMAX VSIM @v !!",
    "SEARCH rank SCORER DISMAX YIELD_SCORE_AS s VSIM @v !! KNN 2 K 7 FILTER odd YIELD_SCORE_AS w LOAD 2 pad __score LIMIT 2 30",
    "SEARCH rank SCORER DISMAX VSIM @v !! RANGE 2 RADIUS 999 COMBINE LINEAR 6 ALPHA 0.01 BETA 1 WINDOW 9 LOAD * FILTER @m>1",
    "SEARCH rank SCORER DISMAX VSIM @v !! GROUPBY 1 @g REDUCE TOLIST 1 __key REDUCE MAX 1 __score AS s SORTBY 1 @s",
    "SEARCH * VSIM @v !! COMBINE RRF 2 WINDOW 2000 LOAD 1 pad SORTBY 1 @n LIMIT 1400 3",
    "SEARCH none VSIM @v !! LIMIT 0 0",
];

#[test]
fn hybrid_searches_have_the_ranks_of_a_single_server() -> Result<()> {
    let cluster = three_shards()?;
    let single = dovetail()?.start()?;
    let one = &mut single.client()?;
    let node = &mut cluster.nodes[1].client()?;
    one.expect(CREATE, "+OK\r\n")?;
    fill(|words| one.call(words))?;
    let mut routed = cluster.client();
    for n in (0..60).step_by(2) {
        let words = ["HSET", &format!("d{n}"), "t", &"rank ".repeat(1 + n)];
        one.call(&words)?;
        routed.call(&words)?;
    }
    let ask = |client: &mut Client, text: &str| -> Result<Vec<Value>> {
        let reply = client.say(&format!("FT.HYBRID i {text}"))?;
        Ok(reply.items().with_context(|| format!("{text}: {reply}"))?[..4].to_vec())
    };
    for text in HYBRID {
        let (expected, found) = (ask(one, text)?, ask(node, text)?);
        ensure!(
            found == expected,
            "{text}: {} and {}",
            found[3],
            expected[3]
        );
    }
    let first_pages = |client: &mut Client| -> Result<Vec<Value>> {
        let ids = ask(
            client,
            "SEARCH rank SCORER DISMAX VSIM @v !! WITHCURSOR COUNT 99",
        )?;
        let ids = ids.iter().filter_map(Value::integer);
        ids.map(|id| client.say(&format!("FT.CURSOR READ i {id}")))
            .collect()
    };
    ensure!(first_pages(node)? == first_pages(one)?, "cursors");
    // The nearest six are in one slot, and each shard looks for only its third of them.
    for n in 0..6 {
        routed.call(&["HSET", &format!("{{a}}{n}"), "v", "AA"])?;
    }
    let rows = &ask(node, "SEARCH none VSIM @v AA KNN 4 K 6 SHARD_K_RATIO 0.1")?[3];
    ensure!(rows.to_string().matches("{a}").count() == 2, "{rows}");
    Ok(())
}
