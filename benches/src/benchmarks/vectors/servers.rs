//! Vector search in a server: a vector set (`VADD`, `VSIM`), or an index over hashes (`FT.SEARCH`).

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use dovetail_seam::index::Metric;
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;

use super::data::{Data, NEAREST, bytes_of};
use super::{Built, DISTANCE, EF_CONSTRUCTION, KEYS, LINKS, TYPE, sweep};
use crate::benchmarks::common::growth_of_each;
use crate::load::{Client, texts};
use crate::measure::Process;
use crate::parameters::{Choice as _, Scenario, choice};
use crate::record::Row;
use crate::server::Server;

choice! {
    /// What holds the vectors: a vector set with this option of VADD, or a search index over hashes.
    pub(super) enum Storage {
        Quantized = "q8",
        Unquantized = "noquant",
        Hnsw = "ft-hnsw",
        Flat = "ft-flat",
    }
}

/// A server counts as idle once it uses less than a tenth of a core during this time.
const IDLE_WINDOW: Duration = Duration::from_millis(100);
/// The queries that are sent together.
const PIPELINE: usize = 20;

/// Fills the server with the vectors, and measures its memory, recall and CPU time.
pub(super) fn measure(
    scenario: &Scenario,
    server: &Server,
    data: &Data,
    row: &mut Row,
) -> Result<()> {
    let keys = scenario.get(KEYS);
    let index = scenario.get(TYPE);
    let process = server.process;
    let mut client = server.client()?;

    let empty = client.used_memory()?;
    let ((), usage) = process.usage_during(|| {
        fill(&mut client, scenario, data)?;
        await_cpu_idle(process)
    })?;
    let built = Built {
        bytes_per_vector: growth_of_each(empty, client.used_memory()?, keys),
        cpu_s: usage.cpu,
        is_exact: index == Storage::Flat,
    };

    sweep(scenario, data, built, row, |ef| {
        let (found, usage) =
            process.usage_during(|| search(&mut client, index, &data.queries, ef))?;
        Ok((found, usage.cpu))
    })
}

/// Waits until the server has done the work that it has left for later, such as linking vectors.
fn await_cpu_idle(process: Process) -> Result<()> {
    loop {
        let before = process.usage()?;
        thread::sleep(IDLE_WINDOW);
        if process.usage()?.since(before).cpu < IDLE_WINDOW.as_secs_f64() / 10.0 {
            return Ok(());
        }
    }
}

/// Appends a request. The `args` are separated by commas, and `vector` replaces the argument `?`.
fn write_command<'a>(args: &'a str, vector: &[f32], out: &mut Vec<u8>) {
    let vector = bytes_of(vector);
    let bytes = |arg: &'a str| match arg {
        "?" => &vector[..],
        _ => arg.as_bytes(),
    };
    write_request(&args.split(',').map(bytes).collect::<Vec<_>>(), out);
}

/// Adds all vectors, each under its number.
fn fill(client: &mut Client, scenario: &Scenario, data: &Data) -> Result<()> {
    let index = scenario.get(TYPE);
    let links = scenario.get(LINKS);
    let is_search = matches!(index, Storage::Hnsw | Storage::Flat);
    if is_search {
        let algorithm = match index {
            Storage::Flat => "FLAT 6".to_owned(),
            _ => format!("HNSW 10 M {links} EF_CONSTRUCTION {EF_CONSTRUCTION}"),
        };
        let dimension = data.vectors[0].len();
        let metric = scenario.get(DISTANCE).name().to_uppercase();
        let create = format!(
            "FT.CREATE index SCHEMA v VECTOR {algorithm} TYPE FLOAT32 DIM {dimension} DISTANCE_METRIC {metric}"
        );
        client.call(&create.split(' ').collect::<Vec<_>>())?;
    } else {
        ensure!(
            data.metric == Metric::Cosine,
            "vector sets have only the cosine: use type={}",
            Storage::Hnsw.name()
        );
    }

    client.send_each(u32::try_from(data.vectors.len())?, |number, out| {
        let args = if is_search {
            format!("HSET,{number},v,?")
        } else {
            format!(
                "VADD,set,FP32,?,{number},{},M,{links},EF,{EF_CONSTRUCTION}",
                index.name()
            )
        };
        write_command(&args, &data.vectors[number as usize], out);
    })
}

/// The numbers of the vectors that the server finds for each query.
fn search(
    client: &mut Client,
    index: Storage,
    queries: &[Vec<f32>],
    ef: u32,
) -> Result<Vec<Vec<usize>>> {
    // Without NOTHREAD, Redis starts a thread for each search, which takes more CPU time than the search.
    let args = match index {
        Storage::Hnsw => format!(
            "FT.SEARCH,index,*=>[KNN {NEAREST} @v $q EF_RUNTIME {ef}],NOCONTENT,PARAMS,2,q,?,DIALECT,2"
        ),
        Storage::Flat => {
            format!("FT.SEARCH,index,*=>[KNN {NEAREST} @v $q],NOCONTENT,PARAMS,2,q,?,DIALECT,2")
        }
        Storage::Quantized | Storage::Unquantized => {
            format!("VSIM,set,FP32,?,COUNT,{NEAREST},EF,{ef},NOTHREAD")
        }
    };

    let mut found = Vec::new();
    for batch in queries.chunks(PIPELINE) {
        let mut requests = Vec::new();
        for query in batch {
            write_command(&args, query, &mut requests);
        }
        client.send_requests(&requests)?;
        for _ in batch {
            let reply = client.answer()?;
            found.push(numbers(&reply).with_context(|| format!("a search answers {reply:?}"))?);
        }
    }
    Ok(found)
}

/// The names in a reply, as numbers. `None` if it has none.
fn numbers(reply: &Value) -> Option<Vec<usize>> {
    let numbers = Vec::from_iter(texts(reply).iter().flat_map(|text| text.parse::<usize>()));
    (!numbers.is_empty()).then_some(numbers)
}
