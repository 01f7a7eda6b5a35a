//! Vector search without a server: the vectors go straight to backends of the seam `FieldIndex`.

use anyhow::{Context as _, Result, ensure};
use dovetail_backends::sys::alloc::Account;
use dovetail_indexes::INDEXES;
use dovetail_seam::index::{
    self, Component, FieldIndex, IndexType, Metric, Nearest, Progress, Settings, Steps, Value,
    VectorSettings,
};

use super::data::{Data, NEAREST, bytes_of};
use super::{Built, DIMENSION, EF_CONSTRUCTION, INDEX, LINKS, sweep};
use crate::Backends;
use crate::measure::{Process, timed};
use crate::parameters::Scenario;
use crate::parameters::values_of;
use crate::plugins;
use crate::record::Row;
use crate::round::{Round, Trial};
use crate::server::{Kind, System, variants};

/// The indexes of libraries.
static LIBRARIES: &[&IndexType] = &[
    #[cfg(feature = "index-libraries")]
    &super::libraries::HNSW_RS,
    #[cfg(feature = "index-libraries")]
    &super::libraries::USEARCH,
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

fn is_library(name: &str) -> bool {
    LIBRARIES.iter().any(|index_type| index_type.name == name)
}

/// Makes the values of the parameter `index` the systems of a round.
pub(super) fn replace_servers(round: &mut Round) -> Result<()> {
    for (param, values) in &round.params {
        let is_for_servers = param == "type" || variants::is_known(param);
        ensure!(
            values.is_empty() || !is_for_servers,
            "'index' is measured without a server, so '{param}' has no effect: for servers, use 'type' instead of 'index'"
        );
    }

    let system = |name: &String| {
        if is_library(name) {
            System::new(name, Kind::Peer, [])
        } else {
            System::in_process(
                name,
                Kind::Dovetail(name.clone()),
                Scenario(vec![(INDEX.name.to_owned(), name.clone())]),
            )
        }
    };
    let names = values_of(&round.params, INDEX.name);
    round.systems = names.iter().map(system).collect();

    let version = concat!("dovetail ", env!("CARGO_PKG_VERSION"));
    let testbed = &round.testbed;
    testbed.note_version("dovetail-bench", version, Some(Process::current()));
    Ok(())
}

/// Builds the trial's index in this process, and measures its memory, recall and CPU time.
pub(super) fn measure(trial: Trial<'_>, data: &Data, row: &mut Row) -> Result<()> {
    let name = &trial.system.name;
    let index_type = index_types(plugins::backends()).find(|index_type| index_type.name == name);
    let index_type = index_type.context("the index does not exist")?;
    ensure!(
        data.metric == Metric::Cosine || !is_library(name),
        "the adapter of this library has only the cosine"
    );

    let empty = Account::PROCESS.used();
    let (index, cpu_ns) = timed(|| build(trial, index_type, data));
    // The allocator does not see what a library in another language takes.
    let counted = Account::PROCESS.used().saturating_sub(empty) as u64;
    let bytes = counted.max(index.sizes().bytes);
    let built = Built {
        bytes_per_vector: Some(bytes as f64 / data.vectors.len() as f64),
        cpu_s: cpu_ns / 1e9,
        is_exact: index_type.is_exact,
    };

    let queries: Vec<_> = data.queries.iter().map(|query| bytes_of(query)).collect();
    sweep(trial.scenario, data, built, row, |ef| {
        let answers = queries.iter().map(|query| search(&*index, query, ef));
        let (found, cpu_ns) = timed(|| answers.collect());
        Ok((found, cpu_ns / 1e9))
    })
}

fn settings(trial: Trial<'_>, data: &Data) -> VectorSettings {
    let dimension = trial.get(DIMENSION);
    VectorSettings {
        links: trial.get(LINKS) as usize,
        ef_construction: EF_CONSTRUCTION,
        ef_runtime: NEAREST,
        ..VectorSettings::new(Component::Float32, dimension, data.metric)
    }
}

/// Makes an index with all vectors, which has no work left.
fn build(trial: Trial<'_>, index_type: &IndexType, data: &Data) -> Box<dyn FieldIndex> {
    let mut index = (index_type.open)(&Settings {
        seed: trial.seed,
        vector: Some(settings(trial, data)),
        ..Settings::default()
    });
    let mut steps = Steps::ALL;
    for (doc, vector) in (0..).zip(&data.vectors) {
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
    found.iter().map(|&(doc, _)| doc as usize).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parameters::scenario;
    use crate::server::Testbed;

    #[test]
    fn every_index_finds_the_nearest_of_a_few_vectors_by_every_metric() {
        for metric in ["cosine", "l2", "ip"] {
            let text = format!("data=random metric={metric} keys=100 dimension=6 M=16 recall=0.95");
            let scenario = scenario(&text);
            let data = Data::of(&scenario, 1).unwrap();
            let types = index_types(plugins::backends()).map(|index_type| index_type.name);
            for name in types.filter(|name| metric == "cosine" || !is_library(name)) {
                let trial = Trial {
                    system: &System::new(name, Kind::Peer, []),
                    scenario: &scenario,
                    testbed: &Testbed::default(),
                    seed: 1,
                    is_first: true,
                };
                let mut row = Row::new(&scenario, trial.system);
                measure(trial, &data, &mut row).unwrap();
                assert!(row.get(super::super::MAX_RECALL) > Some(0.95), "{row:?}");
            }
        }
    }
}
