//! Approximate nearest neighbour (KNN) queries: their recall against their CPU time, and the memory of a vector.
//!
//! The benchmark finds the truly nearest vectors itself. Each search is then repeated with more and more candidates
//! (`EF`), and the CPU time at the wanted recall is interpolated between the two nearest measurements.

use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use super::common::{CORES, KEYS, growth_of_each};
use crate::load::Client;
use crate::load::texts;
use crate::measure::Process;
use crate::parameters::{Parameter, Role};
use crate::record::{Plot, Row};
use crate::round::{Benchmark, Trial};
use crate::server::Server;

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "vectors",
    title: "Vector search (KNN): recall, CPU time and memory",
    text: "10-nearest-neighbour queries by cosine distance, in an HNSW graph with M 16 and EF_CONSTRUCTION 200.",
    params: &[
        Parameter::text("index", "q8", "a vector set, or FT.SEARCH over hashes")
            .one_of(|| vec!["q8", "noquant", SEARCH, FLAT]),
        DATA,
        VECTORS,
        DIMENSION,
        RECALL,
        CORES,
    ],
    has_servers: true,
    rounds: 1,
    measure: |round| round.measure_on_new_servers(measure),
};

pub(super) const DATA: Parameter =
    Parameter::text("data", "clustered", "how the vectors are distributed")
        .one_of(|| vec!["clustered", "random"]);
pub(super) const VECTORS: Parameter = KEYS.with_default("100k").within(100.0, 1e8);
pub(super) const DIMENSION: Parameter =
    Parameter::integer("dimension", "100", "dimensions per vector").within(2.0, 32768.0);
pub(super) const RECALL: Parameter = Parameter::text(
    "recall",
    "0.95",
    "target recall@10, at which CPU times are compared",
)
.within(0.01, 1.0)
.with_role(Role::Setting);

/// The labels of results.
pub(super) const MEMORY: &str = "memory per vector, bytes";
pub(super) const ADDING: &str = "CPU time per insert, us";
pub(super) const FOUND: &str = "recall@10, %";
/// The values of `index` that use FT.SEARCH: with a graph, and without one.
const SEARCH: &str = "search";
const FLAT: &str = "flat";
/// A server counts as idle once it uses less than a tenth of a core during this time.
const IDLE_WINDOW: Duration = Duration::from_millis(100);
/// The number of vectors that a search asks for.
pub(super) const NEAREST: usize = 10;
const QUERIES: usize = 1000;
/// The queries that are sent together.
const PIPELINE: usize = 20;
const EFS: [u32; 10] = [10, 14, 20, 30, 50, 100, 200, 400, 800, 1600];
/// Clustered vectors are one of this many random centres, plus noise of this strength.
const CENTRES: usize = 500;
const NOISE: f32 = 0.6;

pub(super) struct Data {
    /// The vectors that are stored. The name of each is its index here.
    pub(super) vectors: Vec<Vec<f32>>,
    /// The vectors whose neighbours are searched.
    pub(super) queries: Vec<Vec<f32>>,
    /// The right answer to each query.
    truth: Vec<Vec<usize>>,
}

impl Data {
    /// Makes the vectors that the parameters `keys`, `dimension` and `data` describe.
    pub(super) fn of(trial: Trial<'_>) -> Self {
        let keys = trial.scenario.usize_of("keys");
        let mut vectors = generate(trial, keys + QUERIES);
        let queries = vectors.split_off(keys);
        let truth = queries.iter().map(|it| nearest(it, &vectors)).collect();
        Self {
            vectors,
            queries,
            truth,
        }
    }

    /// Searches with more and more candidates, and adds the results to `row`. `search` gets that number, and returns the
    /// answers to all queries with their CPU time in seconds. Returns the recall with the fewest candidates, in percent.
    pub(super) fn sweep(
        &self,
        trial: Trial<'_>,
        is_exact: bool,
        row: &mut Row,
        mut search: impl FnMut(u32) -> Result<(Vec<Vec<usize>>, f64)>,
    ) -> Result<f64> {
        let mut points = Vec::new();
        for ef in EFS {
            let (found, cpu) = search(ef)?;
            let hits = found.iter().zip(&self.truth).map(|(found, truth)| {
                let right = truth.iter().filter(|it| found.contains(it));
                right.count()
            });
            let recall = hits.sum::<usize>() as f64 / (NEAREST * QUERIES) as f64;
            points.push((recall, 1e6 * cpu / QUERIES as f64));
            if is_exact || recall == 1.0 {
                break;
            }
        }
        let time = time_at(&points, trial.scenario.number_of("recall"));
        row.lower_is_better("CPU time per query at the target recall, us", time);
        row.detail("max recall", points.iter().map(|it| it.0).reduce(f64::max));
        let mut plot = Plot::new(
            "CPU time against recall",
            FOUND,
            "CPU time per KNN query, us",
        );
        plot.is_log = true;
        points.iter_mut().for_each(|point| point.0 *= 100.0);
        let first = points[0].0;
        row.draw_curve(&plot, false, points);
        Ok(first)
    }
}

fn measure(trial: Trial<'_>, server: &Server, row: &mut Row) -> Result<()> {
    let keys = trial.scenario.u32_of("keys");
    let index = trial.scenario.text_of("index");
    let data = Data::of(trial);
    let process = server.process;
    let mut client = server.client()?;
    let empty = client.used_memory()?;
    let ((), usage) = process.usage_during(|| {
        fill(&mut client, index, &data.vectors)?;
        await_cpu_idle(process)
    })?;
    row.lower_is_better(MEMORY, growth_of_each(empty, client.used_memory()?, keys));
    row.lower_is_better(ADDING, 1e6 * usage.cpu / f64::from(keys));
    data.sweep(trial, index == FLAT, row, |ef| {
        let (found, usage) =
            process.usage_during(|| search(&mut client, index, &data.queries, ef))?;
        Ok((found, usage.cpu))
    })?;
    Ok(())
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

/// The time at `recall`, from `points` of recall and time. `None` if no point reaches it.
fn time_at(points: &[(f64, f64)], recall: f64) -> Option<f64> {
    let first = points.iter().position(|it| it.0 >= recall)?;
    let [.., low, high] = points[..=first] else {
        return Some(points[first].1);
    };
    Some(low.1 + (high.1 - low.1) * (recall - low.0) / (high.0 - low.0))
}

/// Random vectors of length 1.
fn generate(trial: Trial<'_>, count: usize) -> Vec<Vec<f32>> {
    let mut rng = SmallRng::seed_from_u64(trial.seed);
    let dimension = trial.scenario.usize_of("dimension");
    // The sum of twelve uniform numbers is nearly normal.
    let normal = |rng: &mut SmallRng| (0..12).map(|_| rng.random::<f32>()).sum::<f32>() - 6.0;
    let centres: Vec<f32> = match trial.scenario.text_of("data") {
        "random" => vec![0.0; CENTRES * dimension],
        _ => (0..CENTRES * dimension).map(|_| normal(&mut rng)).collect(),
    };
    let vector = |_| {
        let centre = &centres[rng.random_range(0..CENTRES) * dimension..][..dimension];
        let noisy = centre.iter().map(|it| it + NOISE * normal(&mut rng));
        let vector: Vec<f32> = noisy.collect();
        let length = product(&vector, &vector).sqrt();
        vector.iter().map(|it| it / length).collect()
    };
    (0..count).map(vector).collect()
}

fn product(left: &[f32], right: &[f32]) -> f32 {
    let mut sums = [0.0; 4];
    let (left, left_rest) = left.as_chunks::<4>();
    let (right, right_rest) = right.as_chunks::<4>();
    for (left, right) in left.iter().zip(right) {
        sums = std::array::from_fn(|lane| sums[lane] + left[lane] * right[lane]);
    }
    let rest = left_rest.iter().zip(right_rest).map(|(a, b)| a * b);
    rest.chain(sums).sum()
}

/// The numbers of the vectors that are nearest to `query`.
fn nearest(query: &[f32], vectors: &[Vec<f32>]) -> Vec<usize> {
    let products = vectors.iter().map(|it| product(query, it));
    let mut all: Vec<(usize, f32)> = products.enumerate().collect();
    all.select_nth_unstable_by(NEAREST, |one, other| other.1.total_cmp(&one.1));
    all[..NEAREST].iter().map(|it| it.0).collect()
}

/// A vector as clients send it.
pub(super) fn bytes_of(vector: &[f32]) -> Vec<u8> {
    vector.iter().flat_map(|it| it.to_le_bytes()).collect()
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
fn fill(client: &mut Client, index: &str, vectors: &[Vec<f32>]) -> Result<()> {
    if matches!(index, SEARCH | FLAT) {
        let algorithm = if index == FLAT { "FLAT" } else { "HNSW" };
        let dimension = vectors[0].len();
        let create = format!(
            "FT.CREATE index SCHEMA v VECTOR {algorithm} 6 TYPE FLOAT32 DIM {dimension} DISTANCE_METRIC COSINE"
        );
        client.call(&create.split(' ').collect::<Vec<_>>())?;
    }
    client.send_each(u32::try_from(vectors.len())?, |number, out| {
        let args = match index {
            SEARCH | FLAT => format!("HSET,{number},v,?"),
            _ => format!("VADD,set,FP32,?,{number},{index}"),
        };
        write_command(&args, &vectors[number as usize], out);
    })
}

/// The numbers of the vectors that the server finds for each query.
fn search(
    client: &mut Client,
    index: &str,
    queries: &[Vec<f32>],
    ef: u32,
) -> Result<Vec<Vec<usize>>> {
    // Without NOTHREAD, Redis starts a thread for each search, which takes more CPU time than the search.
    let args = match index {
        SEARCH => format!(
            "FT.SEARCH,index,*=>[KNN {NEAREST} @v $q EF_RUNTIME {ef}],NOCONTENT,PARAMS,2,q,?,DIALECT,2"
        ),
        FLAT => {
            format!("FT.SEARCH,index,*=>[KNN {NEAREST} @v $q],NOCONTENT,PARAMS,2,q,?,DIALECT,2")
        }
        _ => format!("VSIM,set,FP32,?,COUNT,{NEAREST},EF,{ef},NOTHREAD"),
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
    let numbers = Vec::from_iter(texts(reply).iter().flat_map(|it| it.parse::<usize>()));
    (!numbers.is_empty()).then_some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_is_interpolated_between_the_points_around_the_recall() {
        let points = [(0.5, 10.0), (0.75, 20.0), (1.0, 60.0)];
        let times = [0.25, 0.875, 1.0].map(|recall| time_at(&points, recall));
        assert_eq!(times, [10.0, 40.0, 60.0].map(Some));
        assert_eq!(time_at(&points[..2], 0.875), None);
    }
}
