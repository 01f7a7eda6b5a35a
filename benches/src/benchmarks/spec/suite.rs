//! Reads a scenario from a YAML file of the specification, and scales its dataset down.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use yaml_rust2::{Yaml, YamlLoader};

use super::memtier::Load;
use super::stream::Streams;
use crate::parameters::owned;
use crate::report::read_text;

/// The entries of `dbconfig` that are applied, and those that only describe a scenario or its environment.
const KNOWN: [&str; 12] = [
    "configuration-parameters",
    "preload_tool",
    "init_commands",
    "init_lua",
    "check",
    "rdb_checks",
    "resources",
    "dataset_name",
    "dataset_description",
    "low-throughput-benchmark",
    "skip_throughput_floor",
    "preload_before_replica",
];

/// Preloaded data must live for at least this many seconds.
const SHORTEST_TTL: f64 = 60.0;

/// `maxmemory` is not scaled below this, because the buffers of the clients do not shrink with it.
const LEAST_MAXMEMORY: u64 = 64 << 20;

/// The size of the ID of a stream entry.
const ID_BYTES: f64 = 16.0;

/// The state of a server before a load. Scenarios with equal datasets can share a server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dataset {
    pub(super) directives: Vec<(String, String)>,
    pub(super) preload: Option<Load>,
    /// The commands that follow the preload.
    pub(super) init: Vec<Vec<String>>,
    /// The declared number of keys after these.
    pub(super) keys: Option<u64>,
    /// If true, the data are then saved and removed, because the load reads them from the RDB file.
    pub(super) is_in_file: bool,
}

/// A scenario of the specification.
#[derive(Clone, Debug)]
pub(super) struct Test {
    pub(super) name: String,
    /// The first of the command groups that it tests.
    pub(super) group: String,
    pub(super) dataset: Dataset,
    pub(super) load: Load,
    /// By how much the dataset is smaller than specified.
    pub(super) divisor: u64,
    /// Whether the specification runs it only with I/O threads.
    pub(super) is_for_io_threads: bool,
}

/// The names and the files of all scenarios in `folder`, which is `test-suites` or the unpacked package.
pub(super) fn files_in(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let below = folder.join("redis_benchmarks_specification/test-suites");
    let folder = if below.is_dir() { &below } else { folder };

    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("reading {}", folder.display()))? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        if let Some(name) = file.strip_suffix(".yml").filter(|&name| name != "defaults") {
            let name = name.strip_prefix("memtier_benchmark-").unwrap_or(name);
            files.push((name.to_owned(), entry.path()));
        }
    }

    ensure!(!files.is_empty(), "{} has no .yml files", folder.display());
    files.sort();
    Ok(files)
}

pub(super) fn read_yaml(path: &Path) -> Result<Yaml> {
    let documents = YamlLoader::load_from_str(&read_text(path)?);
    let documents = documents.with_context(|| format!("in {}", path.display()))?;
    Ok(documents.into_iter().next().unwrap_or(Yaml::Null))
}

pub(super) fn group_of(yaml: &Yaml) -> &str {
    yaml["tested-groups"][0].as_str().unwrap_or("other")
}

impl Test {
    /// Fails with the reason if the scenario cannot be run as it is specified.
    pub(super) fn new(name: &str, yaml: &Yaml) -> Result<Self> {
        let topologies = items(&yaml["redis-topologies"]).iter();
        let topologies = Vec::from_iter(topologies.filter_map(Yaml::as_str));
        let is_single =
            |name: &&str| name.starts_with("oss-standalone") && !name.contains("replica");
        ensure!(
            topologies.iter().any(is_single),
            "it needs replicas or a cluster"
        );

        let clients = [&yaml["clientconfig"], &yaml["clientconfigs"]].map(items);
        let clients = Vec::from_iter(clients.into_iter().flatten().map(load_of));
        let mut clients = clients.into_iter().collect::<Result<Vec<_>>>()?;
        let load = clients.pop().context("it has no clientconfig")?;
        ensure!(clients.is_empty(), "it runs several loads at the same time");
        ensure!(
            !load
                .commands
                .iter()
                .any(|command| command.name().starts_with("BG")),
            "it measures a background save, not requests"
        );

        Ok(Self {
            name: name.to_owned(),
            group: group_of(yaml).to_owned(),
            dataset: Dataset::new(&yaml["dbconfig"])?,
            load,
            divisor: 1,
            is_for_io_threads: !topologies.contains(&"oss-standalone"),
        })
    }

    /// Divides the dataset so that its preload has at most `bytes` bytes, or comes as near to that as it can.
    ///
    /// The numbers of requests and the ranges of keys shrink alike, in the preload and in the load, so that the hit ratio
    /// and the elements per key stay. If the keys are random, or are named by `init_commands`, their range stays.
    pub(super) fn limit_to(&mut self, bytes: f64) {
        let needed = self.dataset.preload_bytes() / bytes;
        let dataset = &mut self.dataset;
        let preload = match &mut dataset.preload {
            Some(preload) if needed > 1.0 => preload,
            _ => return,
        };

        let requests = preload.requests.unwrap_or(1);
        let are_keys_named = !dataset.init.is_empty() && requests > preload.one_pass();
        let scales_keys = preload.is_sequential() && !are_keys_named;
        let mut directives = dataset.directives.iter_mut();
        let maxmemory = directives.find(|(name, _)| name == "maxmemory");
        let maxmemory = maxmemory.map(|(_, value)| (value.parse::<u64>().unwrap_or(0), value));
        let max_divisor = maxmemory
            .as_ref()
            .map_or(10_000, |(bytes, _)| bytes / LEAST_MAXMEMORY);

        // Only an exact division leaves each connection the same share of the keys.
        let pass = rounded(preload.one_pass()).0;
        let is_exact = |divisor: &u64| {
            rounded(requests).0.is_multiple_of(*divisor)
                && (!scales_keys || pass.is_multiple_of(*divisor))
        };
        let mut divisor = 1;
        for candidate in (2..=max_divisor)
            .filter(|candidate| 10_000_u64.is_multiple_of(*candidate))
            .filter(is_exact)
        {
            if (divisor as f64) < needed {
                divisor = candidate;
            }
        }

        let scaled = |number: u64| {
            let (round, rest) = rounded(number);
            (round / divisor).saturating_add_signed(rest)
        };
        for load in [preload, &mut self.load] {
            load.requests = load.requests.map(|requests| scaled(requests).max(1));
            if scales_keys {
                load.keys = (scaled(load.keys.0), scaled(load.keys.1));
            }
        }

        // A dataset of a few keys has fewer elements in them.
        let has_fewer_keys = |keys: &&mut u64| scales_keys && **keys > 100;
        if let Some(keys) = dataset.keys.as_mut().filter(has_fewer_keys) {
            *keys = scaled(*keys);
        }
        if divisor > 1
            && let Some((bytes, text)) = maxmemory
        {
            *text = (bytes / divisor).to_string();
        }
        self.divisor = divisor;
    }
}

/// Splits a number such as 1,000,001 or 999,999 into its round part and the rest. The rest makes up for an end of a
/// range that is left out, and must not be scaled.
fn rounded(number: u64) -> (u64, i64) {
    let is_round = |rest: &i64| {
        number
            .checked_add_signed(-rest)
            .is_some_and(|round| round.is_multiple_of(100))
    };
    let rest = (-2..=2).find(is_round).unwrap_or(0);
    (number.saturating_add_signed(-rest), rest)
}

impl Dataset {
    /// Reads the section `dbconfig`. Fails if it asks for something that is not supported.
    fn new(config: &Yaml) -> Result<Self> {
        for (name, _) in entries(config) {
            match text_of(name)?.as_str() {
                "dataset" => bail!("it downloads its dataset"),
                name => ensure!(KNOWN.contains(&name), "dbconfig.{name} is not supported"),
            }
        }

        let mut dataset = Self::default();
        for (name, value) in entries(&config["configuration-parameters"]) {
            let value = text_of(value)?.trim_matches('"').to_owned();
            dataset.directives.push((text_of(name)?, value));
        }
        if let [tool] = items(&config["preload_tool"]) {
            let preload = load_of(tool)?.into_preload()?;
            ensure!(
                preload.shortest_ttl().is_none_or(|ttl| ttl >= SHORTEST_TTL),
                "its preloaded data expire within seconds, so the servers would not hold the same data"
            );
            dataset.preload = Some(preload);
        }

        for command in items(&config["init_commands"]) {
            dataset.init.push(match command {
                Yaml::Array(args) => args.iter().map(text_of).collect::<Result<_>>()?,
                Yaml::String(line) if line.contains('"') => {
                    shlex::split(line).context("a quote in its init_commands is not closed")?
                }
                line => text_of(line)?
                    .split_whitespace()
                    .map(str::to_owned)
                    .collect(),
            });
        }
        ensure!(
            !dataset.init.iter().any(Vec::is_empty),
            "one of its init_commands is empty"
        );
        for script in items(&config["init_lua"]) {
            dataset.init.push(owned(&["EVAL", &text_of(script)?, "0"]));
        }

        if let [keys] = items(&config["check"]["keyspacelen"]) {
            dataset.keys = Some(text_of(keys)?.parse().context("keyspacelen")?);
        }
        dataset.is_in_file = config["rdb_checks"]["operation"].as_str() == Some("load");
        Ok(dataset)
    }

    /// The size of the IDs that `init_commands` make pending in consumer groups. A few short commands can do that for
    /// millions, and they cannot be scaled down.
    pub(super) fn pending_bytes(&self) -> f64 {
        let reads = self
            .init
            .iter()
            .filter(|args| args[0].eq_ignore_ascii_case("XREADGROUP"));
        let pairs = reads.flat_map(|args| args.windows(2));
        let counts = pairs.filter(|pair| pair[0].eq_ignore_ascii_case("COUNT"));
        ID_BYTES * counts.flat_map(|pair| pair[1].parse::<f64>()).sum::<f64>()
    }

    /// The size of all requests of the preload, estimated from the first cycle of its last connection.
    pub(super) fn preload_bytes(&self) -> f64 {
        let Some(load) = &self.preload else {
            return 0.0;
        };
        let mut streams = Streams::new(load, 0);
        let last = usize::try_from(load.connections - 1).unwrap_or(0);
        let mut sample = Vec::new();
        (0..load.cycle()).for_each(|_| streams.write_next(last, &mut sample));
        let requests = load.requests.unwrap_or(0) as f64 * load.connections as f64;
        requests * sample.len() as f64 / load.cycle() as f64
    }
}

fn load_of(client: &Yaml) -> Result<Load> {
    let tool = client["tool"].as_str().unwrap_or_default();
    ensure!(tool == "memtier_benchmark", "it needs the program {tool}");
    Load::parse(client["arguments"].as_str().unwrap_or_default())
}

/// The items of a list. Another value counts as one item, and a missing value as none.
fn items(yaml: &Yaml) -> &[Yaml] {
    match yaml {
        Yaml::Array(items) => items,
        Yaml::BadValue | Yaml::Null => &[],
        one => std::slice::from_ref(one),
    }
}

/// The entries of a mapping, or of a list of mappings.
fn entries(yaml: &Yaml) -> impl Iterator<Item = (&Yaml, &Yaml)> {
    items(yaml).iter().filter_map(Yaml::as_hash).flatten()
}

fn text_of(yaml: &Yaml) -> Result<String> {
    match yaml {
        Yaml::String(text) | Yaml::Real(text) => Ok(text.clone()),
        Yaml::Integer(number) => Ok(number.to_string()),
        other => bail!("{other:?} is neither a text nor a number"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = "
tested-groups: [string]
redis-topologies: [oss-standalone]
dbconfig:
  configuration-parameters: {save: '\"\"', maxmemory-samples: 5}
  check: {keyspacelen: 1000000}
  preload_tool:
    tool: memtier_benchmark
    arguments: --command 'SET __key__ __data__' --command-key-pattern P --key-minimum 1 --key-maximum 1000001 -n allkeys -c 1 -t 1
  init_commands: [ECHO a, 'ECHO \"b c\"', [ECHO, 4]]
  init_lua: return 1
clientconfig:
  tool: memtier_benchmark
  arguments: --ratio 0:1 --key-minimum 1 --key-maximum 2000000 --test-time 60
";

    fn test(text: &str) -> Result<Test> {
        Test::new("a", &YamlLoader::load_from_str(text)?[0])
    }

    #[test]
    fn dataset_has_its_directives_and_commands() {
        let dataset = test(FILE).unwrap().dataset;
        let directives = Vec::from_iter(
            dataset
                .directives
                .iter()
                .map(|(name, value)| format!("{name}={value}")),
        );
        assert_eq!(directives, ["save=", "maxmemory-samples=5"]);
        let init = Vec::from_iter(dataset.init.iter().map(|args| args.join("|")));
        assert_eq!(init, ["ECHO|a", "ECHO|b c", "ECHO|4", "EVAL|return 1|0"]);
    }

    #[test]
    fn scaling_keeps_the_hit_ratio_and_the_ends_of_ranges() {
        let mut test = test(FILE).unwrap();
        test.limit_to(1e9);
        assert_eq!((test.divisor, test.dataset.keys), (1, Some(1_000_000)));
        test.limit_to(test.dataset.preload_bytes() / 9.0);
        assert_eq!((test.divisor, test.dataset.keys), (10, Some(100_000)));
        let preload = test.dataset.preload.unwrap();
        assert_eq!(
            (preload.keys, preload.requests),
            ((1, 100_001), Some(100_000))
        );
        assert_eq!(test.load.keys, (1, 200_000));
    }

    #[test]
    fn scenario_that_cannot_be_run_as_specified_has_a_reason() {
        for (old, new, reason) in [
            ("oss-standalone", "oss-standalone-01-replicas", "replicas"),
            ("init_lua", "dataset", "downloads"),
            ("init_lua", "novelty", "dbconfig.novelty"),
            ("memtier_benchmark", "other", "the program other"),
            ("__data__", "__data__ EX 5", "expire"),
            ("--ratio 0:1", "--command BGSAVE", "background"),
        ] {
            let error = test(&FILE.replace(old, new)).unwrap_err().to_string();
            assert!(error.contains(reason), "{new}: {error}");
        }
    }
}
