//! The table of all benchmarks. Each declares its parameters, its metrics and its other facts in its own module.

pub(crate) mod common;
mod engine;
pub(crate) mod eviction;
pub(crate) mod expiry;
mod latency;
mod memory;
pub(crate) mod miss_ratio;
mod on_disk;
pub(crate) mod persistence;
pub(crate) mod pollers;
pub(crate) mod real_work;
pub(crate) mod replication;
pub(crate) mod requests;
mod search;
pub(crate) mod spec;
mod stalls;
mod tiering;
mod tls_handshakes;
mod turnover;
pub(crate) mod vectors;

use crate::round::Benchmark;

/// The comparisons of the four traits. `--help` and `list` begin with them, and each prints only one screen.
pub(crate) static MAIN: &[&Benchmark] = &[
    &pollers::BENCHMARK,
    &persistence::BENCHMARK,
    &eviction::BENCHMARK,
    &replication::modes::BENCHMARK,
];

/// The other benchmarks that users see.
pub(crate) static CATALOG: &[&Benchmark] = &[
    &requests::BENCHMARK,
    &real_work::BENCHMARK,
    &latency::BENCHMARK,
    &spec::BENCHMARK,
    &memory::BENCHMARK,
    &turnover::BENCHMARK,
    &stalls::BENCHMARK,
    &expiry::BENCHMARK,
    &miss_ratio::BENCHMARK,
    &persistence::snapshots::BENCHMARK,
    &persistence::recovery::BENCHMARK,
    &replication::resync::BENCHMARK,
    &replication::consistency::BENCHMARK,
    &replication::failover::BENCHMARK,
    &replication::lock::BENCHMARK,
    &tiering::BENCHMARK,
    &on_disk::BENCHMARK,
    &search::BENCHMARK,
    &vectors::BENCHMARK,
];

/// The benchmarks for work on Dovetail itself. Only `list --all` shows them.
pub(crate) static INTERNAL: &[&Benchmark] = &[&engine::BENCHMARK, &tls_handshakes::BENCHMARK];

pub(crate) fn all() -> impl Iterator<Item = &'static Benchmark> {
    MAIN.iter().chain(CATALOG).chain(INTERNAL).copied()
}

pub(crate) fn named(name: &str) -> Option<&'static Benchmark> {
    all().find(|benchmark| benchmark.name == name)
}

pub(crate) fn is_main(name: &str) -> bool {
    MAIN.iter().any(|benchmark| benchmark.name == name)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::{Path, PathBuf};

    /// The modules that serve all benchmarks.
    const SHARED: &str =
        "compare experiment load measure parameters record report round server sweep";

    fn sources(path: &Path) -> Vec<PathBuf> {
        match fs::read_dir(path) {
            Ok(entries) => entries
                .flat_map(|entry| sources(&entry.unwrap().path()))
                .collect(),
            Err(_) => vec![path.with_extension("rs")],
        }
    }

    #[test]
    fn shared_modules_import_only_the_table() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
        let files = SHARED
            .split(' ')
            .flat_map(|module| sources(&root.join(module)));
        for file in files.filter(|file| file.exists()) {
            let text = fs::read_to_string(&file).unwrap();
            let code = text.split("\nmod tests {").next().unwrap();
            for import in code.split("benchmarks::").skip(1) {
                let is_table = ["all(", "named("]
                    .iter()
                    .any(|name| import.starts_with(name));
                assert!(is_table, "{}: benchmarks::{import:.40}", file.display());
            }
        }
    }
}
