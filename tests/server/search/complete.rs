//! At the defaults, a query finds all documents that match it, however large a pattern or a value is.

use crate::life::{OK, must};
use crate::{brief, named};
use anyhow::{Result, ensure};
use dovetail_tests::{Client, Cluster, Setup, one_poller, until};
use std::f64::consts::TAU;

one_poller! {
    a_pattern_stands_for_all_its_words,
    a_shard_searches_all_words_unless_it_has_a_cap_and_then_the_coordinator_warns,
    documents_in_any_language_are_found,
    a_polygon_with_many_points_is_found,
    no_part_of_a_split_and_no_highlight_is_dropped,
    a_missing_value_drops_no_row_from_a_sum,
    what_has_expired_is_not_counted_before_it_is_removed,
}

const CREATE: &str = "FT.CREATE i SCHEMA number TAG name TEXT amount NUMERIC";
const SUM: &str = "GROUPBY 0 REDUCE SUM 1 @amount AS sum";

/// Adds 500 documents, each with a word of its own. All are in the first slots of a cluster.
fn add_orders(client: &mut Client) -> Result<()> {
    let order = |number| {
        let line =
            format!("HSET {{b}}{number} number ab{number:03}yz name ab{number:03}yz amount 10");
        line.split(' ').map(str::to_owned).collect()
    };
    let orders: Vec<Vec<_>> = (0..500).map(order).collect();
    client.pipeline(&orders).map(drop)
}

fn ensure_all_are_found(client: &mut Client) -> Result<()> {
    for query in [
        "ab*",
        "a*",
        "*yz",
        "*b*",
        "w'ab???yz'",
        "%%%ab000yz%%%",
        "@number:{ab*}",
        "@number:{*yz}",
    ] {
        client.expect(
            &format!("FT.SEARCH i {query} LIMIT 0 0 DIALECT 2"),
            "*1\r\n:500\r\n",
        )?;
        client.expect(
            &format!("FT.SEARCH i -({query}) LIMIT 0 0 DIALECT 2"),
            "*1\r\n:0\r\n",
        )?;
    }
    let sum = client.say(&format!("FT.AGGREGATE i @number:{{ab*}} {SUM}"))?;
    assert_eq!(brief(&sum), "[1 [sum 5000]]");
    Ok(())
}

fn a_pattern_stands_for_all_its_words(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(CREATE, OK)?;
    add_orders(&mut client)?;
    ensure_all_are_found(&mut client)?;

    let words: Vec<_> = (0..1000).map(|number| format!("w{number}")).collect();
    client.call(&["HSET", "long", "name", &words.join(" ")])?;
    let reply = client.call(&["FT.SEARCH", "i", &"w* ".repeat(110)])?;
    let names_cap = reply.text().contains("search-max-prefix-expansions");
    ensure!(reply.is_error() && names_cap, "{reply}");
    Ok(())
}

fn a_shard_searches_all_words_unless_it_has_a_cap_and_then_the_coordinator_warns(
    setup: &Setup,
) -> Result<()> {
    let cluster = Cluster::start(&setup.launch(), &Cluster::even_slots(2))?;
    let (shard, coordinator) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut shard = shard.client()?;
    shard.expect(CREATE, OK)?;
    add_orders(&mut shard)?;
    ensure_all_are_found(&mut coordinator.client()?)?;

    let mut client = coordinator.server()?.client_resp3()?;
    for (cap, warnings) in [
        (500, "[]"),
        (499, "[Max prefix expansions limit was reached]"),
    ] {
        shard.expect(&format!("FT.CONFIG SET MAXEXPANSIONS {cap}"), OK)?;
        let found = client.say("FT.SEARCH i ab* LIMIT 0 1")?;
        assert_eq!(named(&found, "total_results")?.integer(), Some(cap));
        let sum = client.say(&format!("FT.AGGREGATE i ab* {SUM}"))?;
        for reply in [found, sum] {
            assert_eq!(brief(&named(&reply, "warning")?), warnings);
        }
    }
    Ok(())
}

fn documents_in_any_language_are_found(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(
        "FT.CREATE i LANGUAGE_FIELD language SCHEMA title TEXT kind TAG",
        OK,
    )?;
    for language in ["english", "de", "polish", "pl", "ja", "ko"] {
        must(
            &mut client,
            &[&format!(
                "HSET {language} title laptop kind computer language {language}"
            )],
        )?;
    }
    client.expect("FT.SEARCH i laptop LIMIT 0 0", "*1\r\n:6\r\n")?;
    client.expect("FT.SEARCH i @kind:{computer} LIMIT 0 0", "*1\r\n:6\r\n")
}

fn a_polygon_with_many_points_is_found(setup: &Setup) -> Result<()> {
    const POINTS: u32 = 10_500;
    let corner = |number| {
        let (y, x) = (TAU * f64::from(number) / f64::from(POINTS)).sin_cos();
        format!("{:.7} {:.7}", 10.0 + x, 50.0 + y)
    };
    let corners: Vec<_> = (0..POINTS).map(corner).collect();
    let border = format!("POLYGON(({}))", corners.join(","));

    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("FT.CREATE i SCHEMA area GEOSHAPE SPHERICAL", OK)?;
    client.call(&["HSET", "country", "area", &border])?;
    client.call(&["HSET", "town", "area", "POINT(10 50)"])?;
    for (query, shape, expected) in [
        ("@area:[CONTAINS $s]", "POINT(10 50)", "[1 country]"),
        ("@area:[CONTAINS $s]", "POINT(10.9 50.9)", "[0]"),
        ("@area:[WITHIN $s]", &border, "[1 town]"),
    ] {
        let options = ["PARAMS", "2", "s", shape, "NOCONTENT", "DIALECT", "3"];
        let keys = [
            "INKEYS",
            "1",
            if shape == border { "town" } else { "country" },
        ];
        let found = client.call(&[&["FT.SEARCH", "i", query], &options[..], &keys].concat())?;
        assert_eq!(brief(&found), expected, "{query}");
    }
    Ok(())
}

fn no_part_of_a_split_and_no_highlight_is_dropped(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect("FT.CREATE i SCHEMA t TEXT", OK)?;
    let parts: Vec<_> = (0..1100).map(|number| number.to_string()).collect();
    client.call(&["HSET", "k", "t", "last", "list", &parts.join(",")])?;

    let count =
        "LOAD 1 @list APPLY split(@list) AS part GROUPBY 1 @part GROUPBY 0 REDUCE COUNT 0 AS n";
    assert_eq!(
        brief(&client.say(&format!("FT.AGGREGATE i * {count}"))?),
        "[1 [n 1100]]"
    );
    let query = "no*|".repeat(300) + "la*";
    let found = client.say(&format!("FT.SEARCH i {query} HIGHLIGHT RETURN 1 t"))?;
    assert_eq!(brief(&found), "[1 k [t <b>last</b>]]");
    Ok(())
}

fn a_missing_value_drops_no_row_from_a_sum(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(CREATE, OK)?;
    must(&mut client, &["HSET a amount 10 tax 1", "HSET b amount 20"])?;

    for step in ["APPLY @tax*2 AS double", "FILTER @tax>0||@amount>10"] {
        let sum = client.say(&format!(
            "FT.AGGREGATE i * LOAD 2 @tax @amount {step} {SUM}"
        ))?;
        assert_eq!(brief(&sum), "[1 [sum 30]]", "{step}");
    }
    Ok(())
}

fn what_has_expired_is_not_counted_before_it_is_removed(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let mut client = server.client()?;
    client.expect(CREATE, OK)?;
    client.expect("DEBUG SET-ACTIVE-EXPIRE 0", OK)?;
    add_orders(&mut client)?;
    let mut expiries: Vec<_> = (3..500).map(|n| format!("PEXPIRE {{b}}{n} 1")).collect();
    expiries.push("HPEXPIRE {b}1 1 FIELDS 2 number amount".to_owned());
    expiries.push("HPEXPIRE {b}2 1 FIELDS 3 number name amount".to_owned());
    expiries.push("SET last x PX 1".to_owned());
    let words = |line: &String| line.split(' ').map(str::to_owned).collect();
    client.pipeline(&expiries.iter().map(words).collect::<Vec<Vec<_>>>())?;
    until("all have expired", || {
        Ok((client.say("EXISTS last")?.integer() == Some(0)).then_some(()))
    })?;

    for (request, expected) in [
        ("FT.SEARCH i * LIMIT 0 0", "[2]"),
        ("FT.SEARCH i @number:{ab*} NOCONTENT", "[1 {b}0]"),
        ("FT.TAGVALS i number", "[ab000yz]"),
        (&format!("FT.AGGREGATE i * {SUM}"), "[1 [sum 10]]"),
    ] {
        assert_eq!(brief(&client.say(request)?), expected, "{request}");
    }
    Ok(())
}
