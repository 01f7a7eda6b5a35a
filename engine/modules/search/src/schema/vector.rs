//! The attributes of a vector field.

use super::{FieldKind, Members};
use crate::arguments::{self, ABSENT, MALFORMED, OUT_OF_BOUNDS, whole_number};
use crate::text::utf8_lossy;
use dovetail_base::number::parse_double;
use dovetail_command::Options as ArgReader;
use dovetail_command::options::is;
use dovetail_seam::index::{Component, Compression, Metric, VectorSettings};
use std::ops::RangeInclusive;

/// The algorithm that has no graph, and so no attributes for one.
pub(crate) const FLAT: &str = "flat";
pub(crate) const HNSW: &str = "hnsw";
/// The second graph of Redis. [`HNSW`] serves it, unless a backend has this name.
pub(crate) const VAMANA: &str = "svs-vamana";
/// The values of COMPRESSION. The built-in backends use the first for each of them.
pub(super) const COMPRESSIONS: [&str; 7] = [
    "SQ8",
    "LVQ8",
    "LVQ4",
    "LVQ4x4",
    "LVQ4x8",
    "LeanVec4x8",
    "LeanVec8x8",
];
/// The types of components with their names, in the order of their numbers in snapshots.
pub(crate) const COMPONENTS: &[(Component, &str)] = &[
    (Component::Float32, "FLOAT32"),
    (Component::Float64, "FLOAT64"),
    (Component::BFloat16, "BFLOAT16"),
    (Component::Float16, "FLOAT16"),
    (Component::Int8, "INT8"),
    (Component::Uint8, "UINT8"),
];
/// The metrics, in the same way.
pub(crate) const METRICS: &[(Metric, &str)] = &[
    (Metric::L2, "L2"),
    (Metric::InnerProduct, "IP"),
    (Metric::Cosine, "COSINE"),
];
/// The bounds of DIM, of M, of EF_CONSTRUCTION and EF_RUNTIME, and of TRAINING_THRESHOLD.
pub(super) const DIMENSIONS: RangeInclusive<usize> = 1..=32_768;
pub(super) const LINKS: RangeInclusive<usize> = 1..=4096;
pub(super) const EFFORTS: RangeInclusive<usize> = 1..=1_000_000;
pub(super) const THRESHOLDS: RangeInclusive<usize> = 0..=1_000_000_000;
/// The default of GRAPH_MAX_DEGREE.
pub(super) const VAMANA_LINKS: usize = 32;

const UNKNOWN: &str = "Unknown argument";

/// The attribute names that `algorithm` uses for the links of a node, and for the candidates for
/// building and for searching.
fn graph_attributes(algorithm: &str) -> [&'static str; 3] {
    match algorithm {
        VAMANA => [
            "GRAPH_MAX_DEGREE",
            "CONSTRUCTION_WINDOW_SIZE",
            "SEARCH_WINDOW_SIZE",
        ],
        _ => ["M", "EF_CONSTRUCTION", "EF_RUNTIME"],
    }
}

/// The attributes of a field, with their values, as [`parse`] reads them.
pub(super) fn attributes(
    algorithm: &str,
    settings: &VectorSettings,
) -> Vec<(&'static str, String)> {
    let mut all = vec![
        ("TYPE", name_of(COMPONENTS, &settings.component).to_owned()),
        ("DIM", settings.dimension.to_string()),
        (
            "DISTANCE_METRIC",
            name_of(METRICS, &settings.metric).to_owned(),
        ),
    ];

    if algorithm != FLAT {
        let [links, ef_construction, ef_runtime] = graph_attributes(algorithm);
        all.push((links, settings.links.to_string()));
        all.push((ef_construction, settings.ef_construction.to_string()));
        all.push((ef_runtime, settings.ef_runtime.to_string()));
        all.push(("EPSILON", settings.epsilon.to_string()));
    }

    if let Some(compression) = settings.compression {
        all.push(("COMPRESSION", compression.name.to_owned()));
        if let Some(reduce) = compression.reduce {
            all.push(("REDUCE", reduce.to_string()));
        }
        if let Some(threshold) = compression.training_threshold {
            all.push(("TRAINING_THRESHOLD", threshold.to_string()));
        }
    }
    all
}

/// Fails if the compression does not fit the other settings.
pub(super) fn check_compression(settings: &VectorSettings) -> Result<(), &'static str> {
    let Some(Compression { name, reduce, .. }) = settings.compression else {
        return Ok(());
    };
    if reduce.is_some() && !name.starts_with("LeanVec") {
        Err("REDUCE is irrelevant when compression is not of type LeanVec")
    } else if name.is_empty() {
        Err("TRAINING_THRESHOLD is irrelevant when compression was not requested")
    } else if reduce.is_some_and(|reduce| reduce > settings.dimension) {
        Err("REDUCE must not be more than DIM")
    } else if matches!(settings.component, Component::Int8 | Component::Uint8) {
        Err("COMPRESSION needs a TYPE of floats")
    } else {
        Ok(())
    }
}

/// The position of `value` in `table`, which has all values.
pub(super) fn number_of<T: PartialEq>(table: &[(T, &str)], value: &T) -> usize {
    table.iter().take_while(|(other, _)| other != value).count()
}

/// The name of `value` in `table`.
pub(crate) fn name_of<T: PartialEq>(table: &[(T, &'static str)], value: &T) -> &'static str {
    table[number_of(table, value)].1
}

/// The value that `arg` names in `table`.
fn choice<T: Copy>(arg: Option<&[u8]>, table: &[(T, &str)]) -> Result<T, &'static str> {
    let arg = arg.ok_or(ABSENT)?;
    let found = table.iter().find(|(_, name)| is(arg, name));
    found.map(|(value, _)| *value).ok_or(UNKNOWN)
}

/// Reads the arguments after VECTOR: `algorithm count name value ...`.
pub(super) fn parse(options: &mut ArgReader<'_>, members: &Members) -> Result<FieldKind, String> {
    let algorithm = options
        .next()
        .ok_or(ABSENT)
        .and_then(|name| members.algorithm(name).ok_or(UNKNOWN))
        .map_err(|problem| bad("algorithm", problem))?;
    let count = whole_number(options.next(), 0..=usize::MAX);
    let count = count.map_err(|problem| bad("number of parameters", problem))?;
    if count % 2 == 1 {
        return Err(format!(
            "Bad number of arguments for vector similarity index: got {count} but expected even number as algorithm \
             parameters (should be submitted as named arguments)"
        ));
    }

    let mut settings = VectorSettings::new(Component::Float32, 1, Metric::L2);
    if algorithm == VAMANA {
        settings.links = VAMANA_LINKS;
    }

    let mut absent = vec!["TYPE", "DIM", "DISTANCE_METRIC"];
    for got in (0..count).step_by(2) {
        let short = || format!("Expected {count} parameters but got {got}");
        let attribute = options.next().ok_or_else(short)?;
        read_attribute(&mut settings, algorithm, attribute, options.next())?;
        absent.retain(|name| !is(attribute, name));
    }

    if let Some(name) = absent.first() {
        return Err(format!(
            "Missing mandatory parameter: cannot create {} index without specifying {name} argument",
            algorithm.to_ascii_uppercase()
        ));
    }
    check_compression(&settings)?;
    Ok(FieldKind::Vector(algorithm, settings))
}

/// The compression of `settings`. It has no name until COMPRESSION is read.
fn compression(settings: &mut VectorSettings) -> &mut Compression {
    settings.compression.get_or_insert(Compression {
        name: "",
        reduce: None,
        training_threshold: None,
    })
}

/// Parses `arg` as the value of `attribute`, and stores it in `settings`.
fn read_attribute(
    settings: &mut VectorSettings,
    algorithm: &str,
    attribute: &[u8],
    arg: Option<&[u8]>,
) -> Result<(), String> {
    let title = algorithm.to_ascii_uppercase();
    let has_graph = algorithm != FLAT;
    let [links, ef_construction, ef_runtime] = graph_attributes(algorithm);
    // Errors for HNSW spell these attributes differently than the command does.
    let name_in_errors = |of_hnsw, attribute| {
        if algorithm == VAMANA {
            attribute
        } else {
            of_hnsw
        }
    };
    let error = |what: &str, problem| bad(&format!("{title} index {what}"), problem);
    let number = |what, bounds| whole_number(arg, bounds).map_err(|problem| error(what, problem));

    match attribute.to_ascii_uppercase().as_slice() {
        b"TYPE" => {
            settings.component =
                choice(arg, COMPONENTS).map_err(|problem| error("type", problem))?
        }
        b"DIM" => settings.dimension = number("dim", DIMENSIONS)?,
        b"DISTANCE_METRIC" => {
            settings.metric = choice(arg, METRICS).map_err(|problem| error("metric", problem))?
        }
        // These two are hints for reserving memory, and are only checked: the indexes grow in small blocks.
        b"INITIAL_CAP" => _ = number("initial cap", 0..=usize::MAX)?,
        b"BLOCK_SIZE" if !has_graph => _ = number("blocksize", 1..=usize::MAX)?,
        _ if has_graph && is(attribute, links) => {
            settings.links = number(name_in_errors("m", links), LINKS)?
        }
        _ if has_graph && is(attribute, ef_construction) => {
            settings.ef_construction =
                number(name_in_errors("efConstruction", ef_construction), EFFORTS)?
        }
        _ if has_graph && is(attribute, ef_runtime) => {
            settings.ef_runtime = number(name_in_errors("efRuntime", ef_runtime), EFFORTS)?
        }
        b"COMPRESSION" => {
            let name = choice(arg, &COMPRESSIONS.map(|name| (name, name)));
            compression(settings).name = name.map_err(|problem| error("compression", problem))?;
        }
        b"REDUCE" => compression(settings).reduce = Some(number("reduce", DIMENSIONS)?),
        b"TRAINING_THRESHOLD" => {
            compression(settings).training_threshold =
                Some(number("training threshold", THRESHOLDS)?);
        }
        b"EPSILON" if has_graph => {
            settings.epsilon = epsilon(arg).map_err(|problem| error("epsilon", problem))?
        }
        _ => {
            let context = format!("algorithm {title}");
            return Err(arguments::bad(&context, &utf8_lossy(attribute)));
        }
    }
    Ok(())
}

fn bad(what: &str, problem: &str) -> String {
    arguments::bad(&format!("vector similarity {what}"), problem)
}

fn epsilon(arg: Option<&[u8]>) -> Result<f64, &'static str> {
    let share = parse_double(arg.ok_or(ABSENT)?).ok_or(MALFORMED)?;
    (share >= 0.0).then_some(share).ok_or(OUT_OF_BOUNDS)
}
