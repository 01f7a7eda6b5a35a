//! Long searches beside a writer.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Context, Result, ensure};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Setup, Value, one_poller};

one_poller! {
    long_searches_find_each_lasting_hit_once_beside_a_writer,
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
