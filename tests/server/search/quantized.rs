//! Vector indexes with 8 bits for a component: they answer as those with all bits do, and also serve `SVS-VAMANA`.

use anyhow::{Result, ensure};
use dovetail_tests::durable::{await_no_child, start_in_dir};
use dovetail_tests::generate::words;
use dovetail_tests::setup::cases_by_depth;
use dovetail_tests::{Client, Setup, one_poller};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::vectors::{create, floats, search, with_vector};
use crate::{await_index, named};

one_poller! {
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    quantized_indexes_give_the_results_and_distances_of_exact_ones,
    expired_keys_make_room_for_the_next_nearest,
    a_vector_is_not_held_twice,
    a_schema_with_vamana_works_and_outlasts_a_restart,
}

const DIMENSION: usize = 64;

/// `R` stands for a radius.
const QUERIES: &[&str] = &[
    "*=>[KNN 10 @v $q AS d]",
    "@n:[20 120]=>[KNN 3 @v $q AS d]",
    "(-@v:[VECTOR_RANGE R $q])=>[KNN 4 @v $q AS d]",
    "(@n:[0 5] | @v:[VECTOR_RANGE R $q])=>[KNN 9 @v $q AS d]",
    "@v:[VECTOR_RANGE R $q]=>{$yield_distance_as:d}",
    "@n:[0 99] @v:[VECTOR_RANGE R $q]=>{$yield_distance_as:d}",
];

/// The distance of the seventh document, which is so at the very edge of a range with this radius.
fn seventh_distance(client: &mut Client, index: &str, vector: &[u8]) -> Result<String> {
    let found = search(client, index, "*=>[KNN 7 @v $q AS d]", vector)?;
    Ok(found
        .rsplit('=')
        .next()
        .unwrap_or_default()
        .replace('-', ""))
}

fn quantized_indexes_give_the_results_and_distances_of_exact_ones(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let mut rng = SmallRng::seed_from_u64(1);
    // With the large offset, 8 bits tell nothing about a vector.
    let cases = [("COSINE", 0.0), ("IP", 0.0), ("L2", 0.0), ("L2", 1000.0)];
    for (metric, offset) in cases_by_depth(1, cases) {
        let mut vector = || [(); DIMENSION].map(|()| offset + (rng.random::<f32>() - 0.5) / 4.0);
        client.say("FLUSHALL")?;
        for n in 0..300 {
            let vector = vector();
            // Only a JSON document has its exact vector in the index.
            let json = format!(r#"{{"n":{n},"v":{:?}}}"#, vector.map(f64::from)).replace(' ', "");
            client.call(&with_vector(&format!("HSET h{n} n {n} v"), &vector))?;
            client.call(&["JSON.SET", &format!("j{n}"), "$", &json])?;
        }
        let plain = format!("TYPE FLOAT32 DIM {DIMENSION} DISTANCE_METRIC {metric}");
        let compressed = format!("{plain} COMPRESSION SQ8");
        let of_json = "ON JSON SCHEMA $.n AS n NUMERIC $.v AS v VECTOR FLAT";
        create(client, "exact", of_json, &plain)?;
        create(client, "json", of_json, &compressed)?;
        create(client, "flat", "SCHEMA n NUMERIC v VECTOR FLAT", &plain)?;
        create(
            client,
            "graph",
            "SCHEMA n NUMERIC v VECTOR HNSW",
            &compressed,
        )?;
        for _ in 0..5 {
            let vector = floats(&vector());
            let radius = seventh_distance(client, "exact", &vector)?;
            for query in QUERIES
                .iter()
                .map(|it| it.replace(" R ", &format!(" {radius} ")))
            {
                let exact = search(client, "exact", &query, &vector)?;
                ensure!(
                    exact.starts_with('j') || query.starts_with("@n:[0 99]"),
                    "{query}: {exact}"
                );
                for index in ["json", "flat", "graph"] {
                    let found = search(client, index, &query, &vector)?.replace('h', "j");
                    ensure!(
                        found == exact,
                        "{metric} {index} {query}: {found}, not {exact}"
                    );
                }
            }
        }
    }
    Ok(())
}

fn expired_keys_make_room_for_the_next_nearest(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let attributes = "TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2 COMPRESSION SQ8";
    create(client, "i", "SCHEMA v VECTOR FLAT", attributes)?;
    client.say("DEBUG SET-ACTIVE-EXPIRE 0")?;
    for n in 1..=20_u8 {
        client.call(&with_vector(&format!("HSET {n} other x v"), &[n.into()]))?;
    }
    for n in 1..=12 {
        client.say(&format!("PEXPIRE {n} 1"))?;
    }
    client.say("HPEXPIRE 14 1 FIELDS 1 v")?;
    dovetail_tests::until("the keys have expired", || {
        let found = search(client, "i", "*=>[KNN 3 @v $q AS d]", &[0; 4])?;
        Ok((found == "13=169 15=225 16=256").then_some(()))
    })
}

fn a_vector_is_not_held_twice(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    create(
        client,
        "i",
        "SCHEMA v VECTOR FLAT",
        "TYPE FLOAT32 DIM 384 DISTANCE_METRIC L2",
    )?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut vector = || [(); 384].map(|()| rng.random::<f32>() - 0.5);
    let writes = (0..1024).map(|n| with_vector(&format!("HSET {n} v"), &vector()));
    client.pipeline(&writes.collect::<Vec<_>>())?;
    let size = named(&client.call(&["FT.INFO", "i"])?, "vector_index_sz_mb")?;
    let bytes = size.text().parse::<f64>()? * 1024.0;
    // With tiering the index keeps the exact vectors, so that no query reads the disk.
    let is_tiered = !client
        .call(&["CONFIG", "GET", "tiered-store"])?
        .to_string()
        .contains("none");
    ensure!((bytes < 500.0) != is_tiered, "{bytes} bytes for a vector");
    Ok(())
}

fn a_schema_with_vamana_works_and_outlasts_a_restart(setup: &Setup) -> Result<()> {
    const ATTRIBUTES: &str = "TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 41 CONSTRUCTION_WINDOW_SIZE 250 \
        SEARCH_WINDOW_SIZE 20 COMPRESSION leanvec4x8 REDUCE 1 TRAINING_THRESHOLD 1024";
    const SHOWN: &str = "identifier v attribute v type VECTOR algorithm SVS-VAMANA data_type FLOAT32 dim 2 \
        distance_metric L2 graph_max_degree 41 construction_window_size 250 search_window_size 20 epsilon 0.01 \
        compression LeanVec4x8 reduce 1 training_threshold 1024 served_by HNSW vectors_in_index QUANTIZED";
    const QUERY: &str = "*=>[KNN 2 @v $q SEARCH_WINDOW_SIZE 30 USE_SEARCH_HISTORY on SEARCH_BUFFER_CAPACITY 40 AS d]";
    for preamble in ["yes", "no"] {
        let launch = setup.launch().option("appendonly", "yes");
        let launch = launch.option("aof-use-rdb-preamble", preamble);
        let server = launch.start()?;
        let client = &mut server.client()?;
        create(client, "i", "SCHEMA v VECTOR SVS-VAMANA", ATTRIBUTES)?;
        client.pipeline(&[
            with_vector("HSET a v", &[3.0, 4.0]),
            with_vector("HSET b v", &[0.5, 1.0]),
            with_vector("HSET c v", &[9.0, 1.0]),
            words("BGREWRITEAOF"),
        ])?;
        await_no_child(client)?;
        let server = start_in_dir(&launch, server.into_dir())?;
        let client = &mut server.client()?;
        await_index(client, "i")?;
        let attributes = named(&client.call(&["FT.INFO", "i"])?, "attributes")?;
        let field = attributes
            .items()
            .and_then(|it| it.first()?.items())
            .unwrap_or_default();
        let shown = field
            .iter()
            .map(|it| it.integer().map_or_else(|| it.text(), |it| it.to_string()))
            .collect::<Vec<_>>()
            .join(" ");
        ensure!(shown == SHOWN, "{shown}");
        let found = search(client, "i", QUERY, &[0; 8])?;
        ensure!(found == "b=1.25 a=25", "{found}");
    }
    Ok(())
}
