//! Approximate nearest neighbour (KNN) queries: their recall against their CPU time, and the memory of a vector.
//!
//! Servers and in-process indexes get the same vectors and queries. The queries are repeated with more and more
//! candidates (`EF`), and the CPU time at the target recall is interpolated between the two nearest measurements.

mod data;
mod file;
pub(crate) mod indexes;
#[cfg(feature = "index-libraries")]
mod libraries;
mod servers;

use anyhow::{Context as _, Result, ensure};

use self::data::{Data, GENERATED, held_out};
use self::file::{MAX_DIMENSION, VectorFile};
use super::common::CORES;
use crate::parameters::{Parameter, Role, Scenario, number, values_of};
use crate::plugins;
use crate::record::{Plot, Row};
use crate::round::{Benchmark, Round};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "vectors",
    title: "Vector search (KNN): recall, CPU time and memory",
    text: "10-nearest-neighbour queries. HNSW graphs are built with EF_CONSTRUCTION 200. The curves have a measured point \
        for each EF; the CPU time at the target recall is interpolated between two of them.",
    params: &[
        Parameter::text(
            "type",
            "q8",
            "in servers: a vector set, or FT.SEARCH over hashes",
        )
        .one_of(|| servers::TYPES.into()),
        Parameter::text("index", "", "instead of servers: indexes in this process")
            .one_of(|| {
                let types = indexes::index_types(plugins::backends());
                types.map(|index_type| index_type.name).collect()
            })
            .with_role(Role::List)
            .instead_of("type"),
        Parameter::text(
            "data",
            "clustered",
            "clustered, random, or a file: .fvecs, .bvecs, .npy",
        )
        .with_role(Role::Data),
        Parameter::text(
            "queries",
            "",
            "a file with queries; otherwise rows of the data are held out",
        )
        .with_role(Role::Data),
        Parameter::text("metric", "cosine", "the distance")
            .one_of(|| vec!["cosine", "l2", "ip"])
            .with_role(Role::Data),
        KEYS,
        DIMENSION,
        Parameter::integer(LINKS, "16", "neighbours per node of an HNSW graph").within(4.0, 128.0),
        Parameter::text(
            "recall",
            "0.95",
            "target recall@10, at which CPU times are compared",
        )
        .within(0.01, 1.0)
        .with_role(Role::Setting),
        CORES,
    ],
    has_servers: true,
    rounds: 1,
    measure: round,
};

const KEYS: Parameter = Parameter::integer("keys", "", "number of vectors: 100k, or all of a file")
    .within(100.0, 1e8)
    .with_role(Role::Data);
const DIMENSION: Parameter = Parameter::integer(
    "dimension",
    "",
    "dimensions per vector: 100, or those of a file",
)
.within(2.0, MAX_DIMENSION as f64)
.with_role(Role::Data);
const LINKS: &str = "M";
const MEMORY: &str = "memory per vector, bytes";
const RECALL: &str = "recall@10, %";
const FIRST_RECALL: &str = "recall at EF 10";
const EF_CONSTRUCTION: usize = 200;
const EFS: [u32; 10] = [10, 14, 20, 30, 50, 100, 200, 400, 800, 1600];

/// Measures either servers, or indexes in this process if the parameter `index` is given.
fn round(round: &mut Round) -> Result<()> {
    complete_sizes(round)?;
    let is_in_process = !values_of(&round.params, "index").is_empty();
    if is_in_process {
        indexes::replace_servers(round)?;
    }

    // The ground truth takes long to find, so all measurements of the same data share it.
    let mut kept: Option<(Scenario, Data)> = None;
    round.measure_each(|trial, row| {
        let of_data = trial
            .scenario
            .only(|param| param != LINKS && param != "type");
        let data = match kept.take().filter(|(earlier, _)| *earlier == of_data) {
            Some((_, data)) => data,
            None => Data::of(&of_data, trial.seed)?,
        };
        let (_, data) = kept.insert((of_data, data));

        if is_in_process {
            return indexes::measure(trial, data, row);
        }
        let mut server = trial.start_server(&[])?;
        server.watched(|server| servers::measure(trial.scenario, server, data, row))
    })?;

    if values_of(&round.params, LINKS).len() > 1 {
        round.results.rows.iter_mut().for_each(draw_memory);
    }
    Ok(())
}

/// Gives `keys` and `dimension` their values, so that the results state the sizes that were really used.
fn complete_sizes(round: &mut Round) -> Result<()> {
    let given = |param| values_of(&round.params, param);
    let is_file = |name: &&String| !GENERATED.contains(&name.as_str());
    let has_queries = !given("queries").is_empty();
    let (keys, dimension) = match given("data").iter().find(is_file) {
        None => {
            ensure!(!has_queries, "queries=FILE needs data=FILE");
            (100_000, 100)
        }
        Some(path) => {
            ensure!(
                given("data").len() == 1,
                "a file must be the only value of 'data'"
            );
            let file = VectorFile::open(path)?;
            let rows = file.rows - if has_queries { 0 } else { held_out(&file) };
            let dimension = file.dimension();
            let numbers = |param| given(param).iter().filter_map(|text| number(text));
            ensure!(
                numbers("keys").all(|keys| keys <= rows as f64),
                "{path} has only {rows} vectors to insert"
            );
            ensure!(
                numbers("dimension").all(|given| given == dimension as f64),
                "{path} has {dimension} dimensions"
            );
            (rows, dimension)
        }
    };

    for (param, value) in [(KEYS, keys), (DIMENSION, dimension)] {
        if values_of(&round.params, param.name).is_empty() {
            let values = param.checked(&[value.to_string()]);
            round.set_values(param.name, values.context("the size of the data")?);
        }
    }
    Ok(())
}

/// An index that has all vectors, and what it has cost.
#[derive(Clone, Copy)]
struct Built {
    bytes_per_vector: Option<f64>,
    cpu_s: f64,
    /// True if the index compares all vectors, so that `EF` has no effect.
    is_exact: bool,
}

/// Searches with more and more candidates, and adds all results to `row`. `search` gets that number, and returns the
/// answers to all queries with their CPU time in seconds.
fn sweep(
    scenario: &Scenario,
    data: &Data,
    built: Built,
    row: &mut Row,
    mut search: impl FnMut(u32) -> Result<(Vec<Vec<usize>>, f64)>,
) -> Result<()> {
    row.lower_is_better(MEMORY, built.bytes_per_vector);
    let insert_us = 1e6 * built.cpu_s / data.vectors.len() as f64;
    row.lower_is_better("CPU time per insert, us", insert_us);

    // Warm up, so that the first point does not pay for cold caches.
    search(EFS[0])?;
    let mut points = Vec::new();
    for ef in EFS {
        let (found, cpu) = search(ef)?;
        let recall = data.recall(found);
        points.push((recall, 1e6 * cpu / data.queries.len() as f64));
        if built.is_exact || recall == 1.0 {
            break;
        }
    }

    let time = time_at(&points, scenario.number_of("recall"));
    row.lower_is_better("CPU time per query at the target recall, us", time);
    if time.is_none() {
        row.note("the target recall is not reached");
    }
    row.detail(FIRST_RECALL, points[0].0);
    row.detail(
        "max recall",
        points.iter().map(|point| point.0).reduce(f64::max),
    );
    row.detail("queries", data.queries.len() as f64);

    let mut plot = Plot::new(
        "CPU time against recall",
        RECALL,
        "CPU time per KNN query, us",
    );
    plot.is_log = true;
    points.iter_mut().for_each(|point| point.0 *= 100.0);
    row.draw_curve(&plot, false, points);
    Ok(())
}

/// Adds the point of a row to a line that has one for each `M`.
fn draw_memory(row: &mut Row) {
    if let Some((recall, memory)) = row.value_of(FIRST_RECALL).zip(row.value_of(MEMORY)) {
        let mut plot = Plot::new(
            "Memory against recall",
            &format!("{RECALL}, at EF 10"),
            MEMORY,
        );
        plot.along = LINKS.to_owned();
        row.draw_curve(&plot, false, vec![(100.0 * recall, memory)]);
    }
}

/// The time at `recall`, from `points` of recall and time. `None` if no point reaches it.
fn time_at(points: &[(f64, f64)], recall: f64) -> Option<f64> {
    let first = points.iter().position(|point| point.0 >= recall)?;
    let [.., low, high] = points[..=first] else {
        return Some(points[first].1);
    };
    Some(low.1 + (high.1 - low.1) * (recall - low.0) / (high.0 - low.0))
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
