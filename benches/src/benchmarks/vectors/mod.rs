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

use self::data::{Data, Distance, GENERATED, held_out};
use self::file::{MAX_DIMENSION, VectorFile};
use self::servers::Storage;
use super::common::CORES;
use crate::parameters::{Only, Parameter, Role, Scenario, parameters, values_of};
use crate::plugins;
use crate::record::{Metric, Plot, Row, Section, Unit};
use crate::round::{Benchmark, Round};
use crate::server::{DOVETAIL, Kind};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "vectors",
    title: "Vector search (KNN): recall, CPU time and memory",
    text: "10-nearest-neighbour queries. HNSW graphs are built with EF_CONSTRUCTION 200. The curves have a measured point \
        for each EF; the CPU time at the target recall is interpolated between two of them.",
    examples: ["", "index=hnsw,flat M=8,16,32 keys=20k"],
    params: parameters![
        TYPE,
        INDEX,
        DATA,
        QUERY_FILE,
        DISTANCE,
        // A file decides these two, unless they are given.
        KEYS.with_default(""),
        DIMENSION.with_default(""),
        LINKS.unless(TYPE, &[Storage::Flat]),
        TARGET_RECALL,
        CORES,
    ],
    rounds: 1,
    measure: round,
    uses_servers: Only::Without(INDEX.name),
    need: |params, param, _| {
        let has_graph = Only::Unless(INDEX.name, &["flat"]);
        has_graph.need(params).filter(|_| param == LINKS.name)
    },
    upgrade: add_indexes,
    ..Benchmark::DEFAULT
};

const TYPE: Parameter<Storage> = Parameter::new(
    "type",
    "q8",
    "in servers: a vector set, or FT.SEARCH over hashes",
);
const INDEX: Parameter<&str> =
    Parameter::list("index", "", "instead of servers: indexes in this process")
        .one_of(|| {
            let types = indexes::index_types(plugins::backends());
            types.map(|index_type| index_type.name).collect()
        })
        .instead_of(TYPE);
const DATA: Parameter<&str> = Parameter::new(
    "data",
    "clustered",
    "clustered, random, or a file: .fvecs, .bvecs, .npy",
)
.with_role(Role::Data);
const QUERY_FILE: Parameter<Option<&str>> = Parameter::new(
    "queries",
    "",
    "a file with queries; otherwise rows of the data are held out",
)
.with_role(Role::Data);
const DISTANCE: Parameter<Distance> =
    Parameter::new("metric", "cosine", "the distance").with_role(Role::Data);
const LINKS: Parameter<u32> =
    Parameter::new("M", "16", "neighbours per node of an HNSW graph").within(4.0, 128.0);
const TARGET_RECALL: Parameter<f64> = Parameter::new(
    "recall",
    "0.95",
    "target recall@10, at which CPU times are compared",
)
.within(0.01, 1.0)
.with_role(Role::Setting);

const KEYS: Parameter<u32> =
    Parameter::new("keys", "100k", "number of vectors: 100k, or all of a file")
        .within(100.0, 1e8)
        .with_role(Role::Data);
const DIMENSION: Parameter<usize> = Parameter::new(
    "dimension",
    "100",
    "dimensions per vector: 100, or those of a file",
)
.within(2.0, MAX_DIMENSION as f64)
.with_role(Role::Data);
const MEMORY: Metric = Metric::lower_is_better("memory per vector", Unit::Bytes);
const RECALL: &str = "recall@10, %";
const FIRST_RECALL: Metric = Metric::detail("recall at EF 10", Unit::Number);
const INSERT_CPU: Metric = Metric::lower_is_better("CPU time per insert", Unit::Micros);
const QUERY_CPU: Metric =
    Metric::lower_is_better("CPU time per query at the target recall", Unit::Micros);
const MAX_RECALL: Metric = Metric::detail("max recall", Unit::Number);
const QUERY_COUNT: Metric = Metric::detail("queries", Unit::Number);
const EF_CONSTRUCTION: usize = 200;
const EFS: [u32; 10] = [10, 14, 20, 30, 50, 100, 200, 400, 800, 1600];

/// Measures either servers, or indexes in this process if the parameter `index` is given.
fn round(round: &mut Round) -> Result<()> {
    complete_sizes(round)?;
    let is_in_process = !values_of(&round.params, INDEX.name).is_empty();
    if is_in_process {
        indexes::replace_servers(round)?;
    }

    let compares_links = LINKS.all_in(&round.params).len() > 1;
    // The ground truth takes long to find, so all measurements of the same data share it.
    let mut kept: Option<(Scenario, Data)> = None;
    round.measure_each(|trial, row| {
        let of_data = trial
            .scenario
            .only(|param| param != LINKS.name && param != TYPE.name);
        let data = match kept.take().filter(|(earlier, _)| *earlier == of_data) {
            Some((_, data)) => data,
            None => Data::of(&of_data, trial.seed)?,
        };
        let (_, data) = kept.insert((of_data, data));

        if is_in_process {
            indexes::measure(trial, data, row)?;
        } else {
            let mut server = trial.start_server(&[])?;
            server.watched(|server| servers::measure(trial.scenario, server, data, row))?;
        }
        if compares_links {
            draw_memory(row);
        }
        Ok(())
    })
}

/// In results of version 1, an index of Dovetail was only the name of its row.
fn add_indexes(section: &mut Section) {
    for row in section.rows.iter_mut().chain(&mut section.failures) {
        if row.kind == Kind::Dovetail(row.system.clone()) {
            DOVETAIL.clone_into(&mut row.server);
            row.settings.push(INDEX.name, &row.system);
        }
    }
}

/// Gives `keys` and `dimension` their values, so that the results state the sizes that were really used.
fn complete_sizes(round: &mut Round) -> Result<()> {
    let data = DATA.all_in(&round.params);
    let has_queries = QUERY_FILE.first_in(&round.params).is_some();
    let (keys, dimension) = match data.iter().find(|name| !GENERATED.contains(name)) {
        None => {
            ensure!(!has_queries, "queries=FILE needs data=FILE");
            (100_000, 100)
        }
        Some(path) => {
            ensure!(data.len() == 1, "a file must be the only value of 'data'");
            let file = VectorFile::open(path)?;
            let rows = file.rows - if has_queries { 0 } else { held_out(&file) };
            let dimension = file.dimension();

            ensure!(
                KEYS.all_in(&round.params)
                    .iter()
                    .all(|&keys| keys as usize <= rows),
                "{path} has only {rows} vectors to insert"
            );
            ensure!(
                DIMENSION
                    .all_in(&round.params)
                    .iter()
                    .all(|&given| given == dimension),
                "{path} has {dimension} dimensions"
            );
            (rows, dimension)
        }
    };

    for (param, value) in [(KEYS.untyped(), keys), (DIMENSION.untyped(), dimension)] {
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
    row.put(MEMORY, built.bytes_per_vector);
    let insert_us = 1e6 * built.cpu_s / data.vectors.len() as f64;
    row.put(INSERT_CPU, insert_us);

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

    let time = time_at(&points, scenario.get(TARGET_RECALL));
    row.put(QUERY_CPU, time);
    if time.is_none() {
        row.note("the target recall is not reached");
    }
    row.put(FIRST_RECALL, points[0].0);
    row.put(
        MAX_RECALL,
        points.iter().map(|point| point.0).reduce(f64::max),
    );
    row.put(QUERY_COUNT, data.queries.len() as f64);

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
    if let Some((recall, memory)) = row.get(FIRST_RECALL).zip(row.get(MEMORY)) {
        let mut plot = Plot::new(
            "Memory against recall",
            &format!("{RECALL}, at EF 10"),
            &MEMORY.label(),
        );
        plot.along = LINKS.name.to_owned();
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
