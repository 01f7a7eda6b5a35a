//! FT.HYBRID.

use anyhow::{Context, Result, ensure};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Setup, one_poller, until};
use std::collections::BTreeMap;

use crate::{brief, named};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    rankings_follow_from_ft_search_and_exact_distances,
    scores_of_vectors_follow_their_metric,
    replies_have_the_shape_of_each_protocol,
    each_search_gets_a_cursor,
    an_expired_key_takes_no_rank,
}

/// By the text `red` they rank a, b, c. Their distances from `a` are 9, 0, 1 and 4.
const DOCUMENTS: &str =
    "FT.CREATE i SCHEMA t TEXT g TAG n NUMERIC v VECTOR FLAT 6 TYPE UINT8 DIM 1 DISTANCE_METRIC L2
HSET a t red,red,red g x n 1 v d
HSET b t red,red g y n 2 v a
HSET c t red g x n 3 v b
HSET d t blue g y n 4 v c";

fn with_documents(client: &mut Client) -> Result<()> {
    for line in DOCUMENTS.lines() {
        ensure!(!client.say(line)?.is_error(), "{line}");
    }
    Ok(())
}

/// The total and the rows of `FT.HYBRID i request`, or its error.
fn outcome(client: &mut Client, request: &str) -> Result<String> {
    let reply = client.say(&format!("FT.HYBRID i {request}"))?;
    if reply.is_error() {
        return Ok(reply.text());
    }
    let (total, rows) = (named(&reply, "total_results")?, named(&reply, "results")?);
    Ok(format!("{} {}", brief(&total), brief(&rows)))
}

fn rankings_follow_from_ft_search_and_exact_distances(setup: &Setup) -> Result<()> {
    const WINDOW: usize = 40;
    let server = setup.start()?;
    let client = &mut server.client()?;
    client.say("FT.CREATE i SCHEMA t TEXT v VECTOR HNSW 6 TYPE UINT8 DIM 2 DISTANCE_METRIC L2")?;
    let mut nearest = Vec::new();
    for n in 0..by_depth(500, 3000_u32) {
        let text = format!(
            "w{} w{} w{}{}",
            n % 7,
            n % 11,
            n % 13,
            " pad".repeat(n as usize % 17)
        );
        let vector = [n * 7 % 61, n * 11 % 59].map(|it| 48 + it);
        let letters: String = vector.into_iter().filter_map(char::from_u32).collect();
        let key = format!("d{n}");
        client.call(&["HSET", &key, "t", &text, "v", &letters])?;
        let distance: u32 = vector.iter().map(|it| it.abs_diff(65).pow(2)).sum();
        nearest.push((key, 1.0 / (1.0 + f64::from(distance))));
    }
    nearest.sort_by(|a, b| b.1.total_cmp(&a.1));
    let found = client.say(&format!(
        "FT.SEARCH i w1|w5 WITHSCORES NOCONTENT LIMIT 0 {WINDOW}"
    ))?;
    let found = found.items().context("no hits")?;
    let pairs = found[1..].chunks(2);
    let best = pairs.map(|it| Ok((it[0].text(), it[1].text().parse()?)));
    let rankings = [best.collect::<Result<_>>()?, nearest[..WINDOW].to_vec()];
    for method in ["RRF 4 CONSTANT 10", "LINEAR 6 ALPHA 0.25 BETA 2"] {
        let mut expected = BTreeMap::<String, f64>::new();
        for (ranking, weight) in rankings.iter().zip([0.25, 2.0]) {
            for ((key, score), rank) in ranking.iter().zip(1..) {
                let shares = [weight * score, 1.0 / f64::from(10 + rank)];
                *expected.entry(key.clone()).or_default() +=
                    shares[usize::from(method.starts_with('R'))];
            }
        }
        let reply = client.say(&format!(
            "FT.HYBRID i SEARCH w1|w5 VSIM @v AA KNN 2 K 99 FILTER * POLICY ADHOC COMBINE {method} WINDOW {WINDOW} LIMIT 0 99"
        ))?;
        let mut previous = f64::INFINITY;
        for row in &named(&reply, "results")?.items().context("no rows")? {
            let score: f64 = named(row, "__score")?.text().parse()?;
            let wanted = expected.remove(&named(row, "__key")?.text());
            let is_right = wanted.is_some_and(|it| (it - score).abs() < 1e-9);
            ensure!(
                is_right && score <= previous,
                "{method}: {row}, not {wanted:?}"
            );
            previous = score;
        }
        ensure!(expected.is_empty(), "{method} lacks {expected:?}");
    }
    let reply = client.say("FT.HYBRID i SEARCH w1 VSIM @v AA")?;
    ensure!(named(&reply, "results")?.items().map(|it| it.len()) == Some(10));
    Ok(())
}

fn scores_of_vectors_follow_their_metric(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    for (key, vector) in [("a", "[-1,0]"), ("b", "[0,1]"), ("c", "[1,0]")] {
        client.say(&format!("JSON.SET {key} $ {vector}"))?;
    }
    for (metric, second, third) in [
        ("COSINE", "0.5", "0"),
        ("IP", "0.5", "0"),
        ("L2", "0.333333333333", "0.2"),
    ] {
        client.say(&format!(
            "FT.CREATE i ON JSON SCHEMA $ AS v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC {metric}"
        ))?;
        let found = outcome(client, "SEARCH none VSIM @v \x01\0 YIELD_SCORE_AS s LOAD 0")?;
        ensure!(
            found == format!("3 [[s 1] [s {second}] [s {third}]]"),
            "{metric}: {found}"
        );
        client.say("FT.DROPINDEX i")?;
    }
    Ok(())
}

fn replies_have_the_shape_of_each_protocol(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    with_documents(client)?;
    let request = "SEARCH red VSIM @v a LOAD 1 n LIMIT 0 1";
    for (protocol, head, row, time) in [(2, "*8", "*2", '$'), (3, "%4", "%1", ',')] {
        client.say(&format!("HELLO {protocol}"))?;
        let reply = client.say(&format!("FT.HYBRID i {request}"))?;
        let expected = format!(
            "{head} +total_results :4 +results *1 {row} $1 n $1 2 +warnings *0 +execution_time {time}"
        );
        let found = String::from_utf8(reply.encode())?.replace("\r\n", " ");
        ensure!(found.starts_with(&expected), "{found}");
        let profiled = brief(&client.say(&format!("FT.PROFILE i HYBRID QUERY {request}"))?);
        for part in [
            "results [[n 2]]",
            "Type VECTOR Counter 4",
            "Type Index Counter 7",
            "Hybrid Merger",
        ] {
            ensure!(profiled.contains(part), "{part} in {profiled}");
        }
    }
    Ok(())
}

fn each_search_gets_a_cursor(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    with_documents(client)?;
    let ids = client.say("FT.HYBRID i SEARCH red SCORER DISMAX VSIM @v a WITHCURSOR COUNT 2")?;
    client.say("DEL b")?;
    for (name, rows) in [
        ("SEARCH", "[[3 [__score 3 __key a] [__score 2 __key b]]"),
        ("VSIM", "[[4 [__score 1 __key b] [__score 0.5 __key c]]"),
        ("SEARCH", "[[0 [__score 1 __key c]] 0]"),
    ] {
        let id = brief(&named(&ids, name)?);
        let found = brief(&client.say(&format!("FT.CURSOR READ i {id}"))?);
        ensure!(found.starts_with(rows), "{name}: {found}");
    }
    Ok(())
}

fn an_expired_key_takes_no_rank(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    with_documents(client)?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", "+OK\r\n")?;
    client.expect("PEXPIRE a 1", ":1\r\n")?;
    until("the next key is the first", || {
        let found = outcome(
            client,
            "SEARCH red VSIM @v a FILTER none COMBINE RRF 4 CONSTANT 0 WINDOW 1",
        )?;
        Ok((found == "1 [[__score 1 __key b]]").then_some(()))
    })
}
