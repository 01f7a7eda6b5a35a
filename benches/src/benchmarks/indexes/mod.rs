//! Indexes for vectors, without a server: recall against CPU time and against memory.
//!
//! The vectors, the queries and the steps of a measurement are those of [`super::vectors`].

#[cfg(feature = "index-libraries")]
mod libraries;

use anyhow::{Context as _, Result};
use dovetail_backends::sys::alloc::Account;
use dovetail_indexes::INDEXES;
use dovetail_seam::index::{
    self, Component, FieldIndex, IndexType, Metric, Nearest, Progress, Settings, Steps, Value,
    VectorSettings,
};

use super::common::CORES;
use super::vectors::{
    ADDING, DATA, DIMENSION, Data, FOUND, MEMORY, NEAREST, RECALL, VECTORS, bytes_of,
};
use crate::Backends;
use crate::measure::timed;
use crate::parameters::{Parameter, Role, Scenario, values_of};
use crate::plugins;
use crate::record::{Plot, Row};
use crate::round::{Benchmark, Round, Trial};
use crate::server::{Kind, System};

pub(super) static BENCHMARK: Benchmark = Benchmark {
    name: "indexes",
    title: "Vector indexes, in-process",
    text: "10-nearest-neighbour queries by cosine distance, without a server. HNSW graphs are built with \
        EF_CONSTRUCTION 200.",
    params: &[
        Parameter::text(
            "index",
            "all",
            "index types; those of other libraries need the feature index-libraries",
        )
        .one_of(|| {
            index_types(plugins::backends())
                .map(|index_type| index_type.name)
                .collect()
        })
        .with_role(Role::List),
        DATA,
        VECTORS.with_default("20k"),
        DIMENSION,
        Parameter::integer(LINKS, "8,16,32", "neighbours per node of an HNSW graph")
            .within(2.0, 128.0),
        RECALL,
        CORES,
    ],
    has_servers: false,
    rounds: 1,
    measure: round,
};

const LINKS: &str = "M";

/// The indexes of libraries.
static LIBRARIES: &[&IndexType] = &[
    #[cfg(feature = "index-libraries")]
    &libraries::HNSW_RS,
    #[cfg(feature = "index-libraries")]
    &libraries::USEARCH,
];

/// All indexes for vectors: those of Dovetail, of libraries, and of another crate.
pub(crate) fn index_types(backends: &Backends) -> impl Iterator<Item = &'static IndexType> {
    let all = INDEXES
        .iter()
        .chain(LIBRARIES)
        .chain(backends.added_indexes())
        .copied();
    all.filter(|index_type| index_type.kind == index::Kind::Vector)
}

fn round(round: &mut Round) -> Result<()> {
    let system = |name: &String| {
        if LIBRARIES.iter().any(|index_type| index_type.name == name) {
            System::new(name, Kind::Peer, [])
        } else {
            System::new(name, Kind::Dovetail(name.clone()), [])
        }
    };
    let names = values_of(&round.params, "index");
    round.systems = names.iter().map(system).collect();
    // The right answers take long to find, so all indexes and numbers of links share them.
    let mut kept: Option<(Scenario, Data)> = None;
    round.measure_each(|trial, row| {
        let scenario = trial.scenario.only(|param| param != LINKS);
        kept.take_if(|(earlier, _)| *earlier != scenario);
        let (_, data) = kept.get_or_insert_with(|| (scenario, Data::of(trial)));
        measure(trial, data, row)
    })
}

fn measure(trial: Trial<'_>, data: &Data, row: &mut Row) -> Result<()> {
    let index_type =
        index_types(plugins::backends()).find(|index_type| index_type.name == trial.system.name);
    let index_type = index_type.context("the index does not exist")?;
    let empty = Account::PROCESS.used();
    let (index, cpu_ns) = timed(|| build(trial, index_type, &data.vectors));
    // The allocator does not see what a library in another language takes.
    let counted = Account::PROCESS.used().saturating_sub(empty) as u64;
    let keys = data.vectors.len() as f64;
    let memory = counted.max(index.sizes().bytes) as f64 / keys;
    row.lower_is_better(MEMORY, memory);
    row.lower_is_better(ADDING, cpu_ns / 1e3 / keys);
    let queries: Vec<_> = data.queries.iter().map(|it| bytes_of(it)).collect();
    let recall = data.sweep(trial, index_type.is_exact, row, |ef| {
        let answers = queries.iter().map(|query| search(&*index, query, ef));
        let (found, cpu_ns) = timed(|| answers.collect());
        Ok((found, cpu_ns / 1e9))
    })?;
    let x = format!("{FOUND}, at EF 10");
    let mut plot = Plot::new("Memory against recall", &x, MEMORY);
    plot.along = LINKS.to_owned();
    row.draw_curve(&plot, false, vec![(recall, memory)]);
    Ok(())
}

/// Makes an index with all `vectors`, which has no work left.
fn build(trial: Trial<'_>, index_type: &IndexType, vectors: &[Vec<f32>]) -> Box<dyn FieldIndex> {
    let mut index = (index_type.open)(&Settings {
        seed: trial.seed,
        is_spherical: false,
        vector: Some(VectorSettings {
            component: Component::Float32,
            dimension: trial.scenario.usize_of("dimension"),
            metric: Metric::Cosine,
            links: trial.scenario.usize_of(LINKS),
            ef_construction: 200,
            ef_runtime: NEAREST,
            epsilon: 0.01,
        }),
    });
    let mut steps = Steps::ALL;
    for (doc, vector) in (0..).zip(vectors) {
        index.insert(doc, &[Value::Vector(&bytes_of(vector))]);
        while index.has_work() {
            index.work(&mut steps);
        }
    }
    index
}

/// The numbers of the vectors that `index` finds with `ef` candidates.
fn search(index: &dyn FieldIndex, vector: &[u8], ef: u32) -> Vec<usize> {
    let search = Nearest {
        vector,
        count: NEAREST,
        effort: Some(ef as usize),
        among: None,
    };
    let mut from = None;
    let mut steps = Steps::ALL;
    let mut found = Vec::new();
    while index.nearest(search, &mut from, &mut steps, &mut found) == Progress::More {}
    // An index that returns more than it was asked for must not get a better recall.
    found.iter().take(NEAREST).map(|it| it.0 as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;
    use crate::server::Testbed;

    #[test]
    fn every_index_finds_the_nearest_of_a_few_vectors() {
        let scenario = scenario("data=random keys=200 dimension=8 M=16 recall=0.95");
        for index_type in index_types(&Backends::default()) {
            let trial = Trial {
                system: &System::new(index_type.name, Kind::Peer, []),
                scenario: &scenario,
                testbed: &Testbed::default(),
                seed: 1,
                is_first: true,
            };
            let mut row = Row::new(&scenario, trial.system);
            measure(trial, &Data::of(trial), &mut row).unwrap();
            assert!(row.value_of("max recall") > Some(0.95), "{row:?}");
            assert_eq!(row.curves.len(), 2, "{row:?}");
        }
    }
}
