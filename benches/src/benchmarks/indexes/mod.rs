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
use crate::parameters::{Load, Role, Word, values_of};
use crate::plugins;
use crate::record::{Plot, Row};
use crate::round::{Round, Subject, Trial};
use crate::server::{Kind, System};

pub(super) static SUBJECT: Subject = Subject {
    name: "indexes",
    title: "Indexes for vectors",
    text: "Searches for the ten nearest vectors by their cosine, in the process of the lab. Graphs are built with EF 200, \
        and links is their M.",
    words: &[
        Word::text(
            "index",
            "all",
            "indexes; those of libraries need the feature index-libraries",
        )
        .one_of(|| {
            members(plugins::backends())
                .map(|member| member.name)
                .collect()
        })
        .with_role(Role::List),
        DATA,
        VECTORS.usually("20k"),
        DIMENSION,
        Word::whole(LINKS, "8,16,32", "links of a vector in a graph").within(2.0, 128.0),
        RECALL,
        CORES,
    ],
    has_servers: false,
    rounds: 1,
    measure: round,
};

const LINKS: &str = "links";

/// The indexes of libraries.
static LIBRARIES: &[&IndexType] = &[
    #[cfg(feature = "index-libraries")]
    &libraries::HNSW_RS,
    #[cfg(feature = "index-libraries")]
    &libraries::USEARCH,
];

/// All indexes for vectors: those of Dovetail, of libraries, and of another crate.
pub(crate) fn members(backends: &Backends) -> impl Iterator<Item = &'static IndexType> {
    let all = INDEXES
        .iter()
        .chain(LIBRARIES)
        .chain(backends.added_indexes())
        .copied();
    all.filter(|member| member.kind == index::Kind::Vector)
}

fn round(round: &mut Round) -> Result<()> {
    let system = |name: &String| {
        if LIBRARIES.iter().any(|member| member.name == name) {
            System::new(name, Kind::Peer, [])
        } else {
            System::new(name, Kind::Dovetail(name.clone()), [])
        }
    };
    let names = values_of(&round.words, "index");
    round.systems = names.iter().map(system).collect();
    // The right answers take long to find, so all indexes and numbers of links share them.
    let mut kept: Option<(Load, Data)> = None;
    round.measure_each(|trial, row| {
        let load = trial.load.only(|word| word != LINKS);
        kept.take_if(|(earlier, _)| *earlier != load);
        let (_, data) = kept.get_or_insert_with(|| (load, Data::of(trial)));
        measure(trial, data, row)
    })
}

fn measure(trial: Trial<'_>, data: &Data, row: &mut Row) -> Result<()> {
    let member = members(plugins::backends()).find(|member| member.name == trial.system.name);
    let member = member.context("the index does not exist")?;
    let empty = Account::PROCESS.used();
    let (index, cpu_ns) = timed(|| build(trial, member, &data.vectors));
    // The allocator does not see what a library in another language takes.
    let counted = Account::PROCESS.used().saturating_sub(empty) as u64;
    let keys = data.vectors.len() as f64;
    let memory = counted.max(index.sizes().bytes) as f64 / keys;
    row.less(MEMORY, memory);
    row.less(ADDING, cpu_ns / 1e3 / keys);
    let queries: Vec<_> = data.queries.iter().map(|it| bytes_of(it)).collect();
    let recall = data.sweep(trial, member.is_exact, row, |ef| {
        let answers = queries.iter().map(|query| search(&*index, query, ef));
        let (found, cpu_ns) = timed(|| answers.collect());
        Ok((found, cpu_ns / 1e9))
    })?;
    let x = format!("{FOUND}, with EF 10");
    let mut plot = Plot::new("Memory against recall", &x, MEMORY);
    plot.along = LINKS.to_owned();
    row.draw_curve(&plot, false, vec![(recall, memory)]);
    Ok(())
}

/// Makes an index with all `vectors`, which has no work left.
fn build(trial: Trial<'_>, member: &IndexType, vectors: &[Vec<f32>]) -> Box<dyn FieldIndex> {
    let mut index = (member.open)(&Settings {
        seed: trial.seed,
        is_spherical: false,
        vector: Some(VectorSettings {
            component: Component::Float32,
            dimension: trial.load.size_of("dimension"),
            metric: Metric::Cosine,
            links: trial.load.size_of(LINKS),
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
    use crate::parameters::load;
    use crate::server::Stage;

    #[test]
    fn every_index_finds_the_nearest_of_a_few_vectors() {
        let load = load("data=random keys=200 dimension=8 links=16 recall=0.95");
        for member in members(&Backends::default()) {
            let trial = Trial {
                system: &System::new(member.name, Kind::Peer, []),
                load: &load,
                stage: &Stage::default(),
                seed: 1,
                is_first: true,
            };
            let mut row = Row::new(&load, trial.system);
            measure(trial, &Data::of(trial), &mut row).unwrap();
            assert!(row.value_of("best recall") > Some(0.95), "{row:?}");
            assert_eq!(row.curves.len(), 2, "{row:?}");
        }
    }
}
