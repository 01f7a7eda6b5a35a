//! Searches for vectors: the nearest ones, with a filter, within a radius, in JSON, and of each type.

use anyhow::{Context, Result, ensure};
use dovetail_tests::durable::{await_no_child, start_in_dir};
use dovetail_tests::generate::{Command, words};
use dovetail_tests::replicas::{await_replication, quick_replication, replicate_from};
use dovetail_tests::setup::by_depth;
use dovetail_tests::{Client, Server, Setup, Value, one_poller};
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use crate::await_index;

one_poller! {
    both_algorithms_answer_queries_for_the_nearest_and_for_a_radius,
    wrong_queries_are_refused,
    a_changed_vector_counts_in_the_next_query,
    each_type_has_the_distances_of_redis,
    the_nearest_vector_of_a_json_document_counts,
    #[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
    a_graph_finds_what_comparing_all_finds,
    a_graph_outlasts_a_restart_and_a_full_resync,
}

const NEAREST: &str = "*=>[KNN 10 @v $q AS d]";
const ORIGIN: [u8; 8] = [0; 8];

pub(crate) fn floats(numbers: &[f32]) -> Vec<u8> {
    numbers.iter().flat_map(|it| it.to_le_bytes()).collect()
}

/// A command whose last argument is a vector.
pub(crate) fn with_vector(command: &str, vector: &[f32]) -> Command {
    let mut command = words(command);
    command.push(floats(vector));
    command
}

/// Creates an index whose last field is one of vectors. `definition` ends with its algorithm.
pub(crate) fn create(
    client: &mut Client,
    name: &str,
    definition: &str,
    attributes: &str,
) -> Result<()> {
    let count = attributes.split(' ').count();
    client.expect(
        &format!("FT.CREATE {name} {definition} {count} {attributes}"),
        "+OK\r\n",
    )?;
    await_index(client, name)
}

/// The results of a query as `key=distance`, the nearest first; or its error.
pub(crate) fn search(
    client: &mut Client,
    index: &str,
    query: &str,
    vector: &[u8],
) -> Result<String> {
    let mut command = words(&format!("FT.SEARCH {index}"));
    command.push(query.into());
    command.extend(words("RETURN 1 d SORTBY d DIALECT 2 PARAMS 2 q"));
    command.push(vector.into());
    let reply = client.call(&command)?;
    if let Value::Error(text) = reply {
        return Ok(String::from_utf8(text)?);
    }
    let items = reply.items().context("a search answers with an array")?;
    let shown = items[1..].as_chunks::<2>().0.iter().map(|result| {
        let distance = crate::named(&result[1], "d")?;
        Ok(format!("{}={}", result[0].text(), distance.text()))
    });
    Ok(shown.collect::<Result<Vec<_>>>()?.join(" "))
}

fn expect(
    client: &mut Client,
    index: &str,
    query: &str,
    vector: &[u8],
    wanted: &str,
) -> Result<()> {
    let found = search(client, index, query, vector)?;
    ensure!(
        found == wanted,
        "{index} {query}: got {found}, want {wanted}"
    );
    Ok(())
}

/// Four hashes with a vector, one without, and one with a wrong one, in the indexes `FLAT` and `HNSW`.
fn points(client: &mut Client) -> Result<()> {
    client.pipeline(&[
        with_vector("HSET a t x n 1 v", &[4.0, 0.0]),
        with_vector("HSET b t y n 2 v", &[1.0, 0.0]),
        with_vector("HSET c t x n 3 v", &[0.0, 2.0]),
        with_vector("HSET d t y n 4 v", &[3.0, 0.0]),
        words("HSET e t x n 5"),
        words("HSET f t x v short"),
    ])?;
    for name in ["FLAT", "HNSW"] {
        let schema = format!("SCHEMA t TAG n NUMERIC v VECTOR {name}");
        create(
            client,
            name,
            &schema,
            "TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
        )?;
    }
    Ok(())
}

#[rustfmt::skip]
const QUERIES: &[(&str, &str)] = &[
    ("*=>[KNN 3 @v $q AS d]", "b=1 c=4 d=9"),
    ("*=>[KNN 0 @v $q AS d]", ""),
    ("*=>[KNN 9 @v $q]=>{$yield_distance_as:d}", "b=1 c=4 d=9 a=16"),
    ("@t:{x}=>[KNN 9 @v $q AS d]", "c=4 a=16"),
    ("@t:{z}=>[KNN 3 @v $q AS d]", ""),
    ("(@t:{y} @n:[3 9])=>[KNN 1 @v $q HYBRID_POLICY ADHOC_BF AS d]", "d=9"),
    ("(-@t:{y})=>[KNN 1 @v $q HYBRID_POLICY BATCHES BATCH_SIZE 2 AS d]", "c=4"),
    ("@v:[VECTOR_RANGE 9 $q]=>{$yield_distance_as:d}", "b=1 c=4 d=9"),
    ("@v:[VECTOR_RANGE 0.5 $q]=>{$yield_distance_as:d}", ""),
    ("@t:{y} @v:[VECTOR_RANGE 4 $q]=>{$yield_distance_as:d}", "b=1"),
];

/// Queries with options that only a graph has.
#[rustfmt::skip]
const GRAPH_QUERIES: &[(&str, &str)] = &[
    ("*=>[KNN 1 @v $q EF_RUNTIME 50 AS d]", "b=1"),
    ("@v:[VECTOR_RANGE 4 $q]=>{$yield_distance_as:d; $epsilon:0.5}", "b=1 c=4"),
];

#[rustfmt::skip]
const WRONG_QUERIES: &[(&str, usize, &str)] = &[
    ("*=>[KNN 1 @v $zz AS d]", 8, "No such parameter `zz`"),
    ("*=>[KNN 1 @v $q AS n]", 8, "Property `n` already exists in schema"),
    ("@v:[VECTOR_RANGE -1 $q]=>{$yield_distance_as:d}", 8,
        "Error parsing vector similarity query: negative radius (-1) given in a range query"),
    (NEAREST, 4,
        "Error parsing vector similarity query: query vector blob size (4) does not match index's expected size (8)."),
];

fn both_algorithms_answer_queries_for_the_nearest_and_for_a_radius(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    points(client)?;
    for (query, wanted) in QUERIES {
        expect(client, "FLAT", query, &ORIGIN, wanted)?;
    }
    for (query, wanted) in QUERIES.iter().chain(GRAPH_QUERIES) {
        expect(client, "HNSW", query, &ORIGIN, wanted)?;
    }
    Ok(())
}

fn wrong_queries_are_refused(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    points(client)?;
    for &(query, bytes, error) in WRONG_QUERIES {
        expect(client, "HNSW", query, &ORIGIN[..bytes], error)?;
    }
    for (query, _) in GRAPH_QUERIES {
        let error = "Error parsing vector similarity parameters: Invalid option";
        expect(client, "FLAT", query, &ORIGIN, error)?;
    }
    Ok(())
}

fn a_changed_vector_counts_in_the_next_query(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    points(client)?;
    for (change, wanted) in [
        (with_vector("HSET a v", &[0.0, 0.5]), "a=0.25 b=1 c=4 d=9"),
        (words("HSET a n 7"), "a=0.25 b=1 c=4 d=9"),
        (words("DEL b"), "a=0.25 c=4 d=9"),
        (words("HDEL c v"), "a=0.25 d=9"),
        (words("HSET d v short"), "a=0.25 d=9"),
        (words("HSET d v "), "a=0.25"),
        (with_vector("HSET f v", &[0.0, 0.0]), "f=0 a=0.25"),
    ] {
        client.call(&change)?;
        expect(client, "FLAT", NEAREST, &ORIGIN, wanted)?;
        expect(client, "HNSW", NEAREST, &ORIGIN, wanted)?;
    }
    Ok(())
}

/// Each type, the vector (2, 0) in it, and its distance to (3, 4) by the cosine. Those of floats are from Redis.
const TYPES: [(&str, &[u8], &str); 6] = [
    ("FLOAT64", b"\0\0\0\0\0\0\0\x40\0\0\0\0\0\0\0\0", "0.4"),
    ("FLOAT32", b"\0\0\0\x40\0\0\0\0", "0.399999976158"),
    ("FLOAT16", b"\0\x40\0\0", "0.39990234375"),
    ("BFLOAT16", b"\0\x40\0\0", "0.3984375"),
    ("INT8", b"\x02\0", "0.40000000596"),
    ("UINT8", b"\x02\0", "0.40000000596"),
];

fn each_type_has_the_distances_of_redis(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    client.expect(r#"JSON.SET a $ {"v":[3,4]}"#, "+OK\r\n")?;
    for (component, vector, cosine) in TYPES {
        for (metric, distance) in [("L2", "17"), ("IP", "-5"), ("COSINE", cosine)] {
            let name = format!("{component}-{metric}");
            let attributes = format!("TYPE {component} DIM 2 DISTANCE_METRIC {metric}");
            create(
                client,
                &name,
                "ON JSON SCHEMA $.v AS v VECTOR HNSW",
                &attributes,
            )?;
            expect(client, &name, NEAREST, vector, &format!("a={distance}"))?;
        }
    }
    Ok(())
}

fn the_nearest_vector_of_a_json_document_counts(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let schema = "ON JSON SCHEMA $.v[*] AS v VECTOR HNSW";
    create(client, "i", schema, "TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2")?;
    for (key, vectors) in [
        ("a", "[[9,0],[2,0],[1,0]]"),
        ("b", "[[0,1.5]]"),
        ("none", "[]"),
    ] {
        client.expect(&format!(r#"JSON.SET {key} $ {{"v":{vectors}}}"#), "+OK\r\n")?;
    }
    for misfit in ["[[0,0],[1]]", r#"[[0,"x"]]"#] {
        assert!(client.say(&format!("JSON.SET a $.v {misfit}"))?.is_error());
    }
    expect(client, "i", NEAREST, &ORIGIN, "a=1 b=2.25")?;
    client.expect("JSON.SET a $.v[2][0] 5", "+OK\r\n")?;
    expect(client, "i", NEAREST, &ORIGIN, "b=2.25 a=4")
}

/// It holds whether the vectors are linked already, or still wait for that.
fn a_graph_finds_what_comparing_all_finds(setup: &Setup) -> Result<()> {
    let server = setup.start()?;
    let client = &mut server.client()?;
    let mut rng = SmallRng::seed_from_u64(1);
    let mut vector = || [(); 8].map(|()| rng.random::<f32>() - 0.5);
    let attributes = "TYPE FLOAT32 DIM 8 DISTANCE_METRIC COSINE";
    create(client, "flat", "SCHEMA n NUMERIC v VECTOR FLAT", attributes)?;
    let attributes = format!("{attributes} M 8 EF_CONSTRUCTION 30 EF_RUNTIME 30");
    create(
        client,
        "graph",
        "SCHEMA n NUMERIC v VECTOR HNSW",
        &attributes,
    )?;
    let writes =
        (0..by_depth(3000, 8000)).map(|n| with_vector(&format!("HSET {n} n {n} v"), &vector()));
    client.pipeline(&writes.collect::<Vec<_>>())?;
    for query in [
        NEAREST,
        "@n:[2000 +inf]=>[KNN 10 @v $q AS d]",
        "@n:[0 99]=>[KNN 10 @v $q AS d]",
        "@v:[VECTOR_RANGE 0.3 $q]=>{$yield_distance_as:d}",
    ] {
        let mut hits = 0;
        for _ in 0..20 {
            let vector = floats(&vector());
            let exact = search(client, "flat", query, &vector)?;
            let found = search(client, "graph", query, &vector)?;
            let is_exact = |result: &&str| exact.split(' ').any(|it| it == *result);
            hits += found.split_whitespace().filter(is_exact).count();
        }
        ensure!(hits >= 190, "{query}: {hits} of 200");
    }
    Ok(())
}

/// Writes a snapshot, and returns the length of the saved graph in it. That tells the number of links, which depends on
/// the order in which the vectors were linked.
fn saved_graph_length(server: &Server) -> Result<[u8; 2]> {
    const NAME: &[u8] = b"cache:search:0:i";
    let client = &mut server.client()?;
    await_index(client, "i")?;
    client.say("BGSAVE")?;
    await_no_child(client)?;
    let file = std::fs::read(server.dir().join("dump.rdb"))?;
    let at = file.windows(NAME.len()).position(|it| it == NAME);
    let at = at.context("the snapshot has no graph")? + NAME.len();
    Ok([file[at], file[at + 1]])
}

fn a_graph_outlasts_a_restart_and_a_full_resync(setup: &Setup) -> Result<()> {
    for way in ["fork", "slices"] {
        let launch = quick_replication(setup.launch()).option("rdbcompression", "no");
        let launch = launch.option("snapshot-method", way);
        let server = launch.start()?;
        let replica = launch.start()?;
        let client = &mut server.client()?;
        let mut rng = SmallRng::seed_from_u64(1);
        let mut vector = || [(); 8].map(|()| rng.random::<f32>());
        let writes = (0..100).map(|n| with_vector(&format!("HSET {n} v"), &vector()));
        client.pipeline(&writes.collect::<Vec<_>>())?;
        let attributes = "TYPE FLOAT32 DIM 8 DISTANCE_METRIC L2";
        create(client, "i", "SCHEMA v VECTOR HNSW", attributes)?;
        let length = saved_graph_length(&server)?;
        let nearest = search(client, "i", NEAREST, &[0; 32])?;
        replicate_from(&replica, server.port())?;
        await_replication(&replica)?;
        for copy in [replica, start_in_dir(&launch, server.into_dir())?] {
            ensure!(search(&mut copy.client()?, "i", NEAREST, &[0; 32])? == nearest);
            ensure!(saved_graph_length(&copy)? == length, "{way}");
        }
    }
    Ok(())
}
