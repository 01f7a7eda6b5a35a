//! Traces of cache requests: built in, read from files, or generated.

mod foreign;
mod format;
mod stats;
pub(crate) mod synthetic;
mod zstd;

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use self::foreign::Columns;
pub(crate) use self::stats::TraceStats;
use self::synthetic::{SHAPES, Synthetic};
use self::zstd::Frames;
use crate::record::add_new;

/// The traces that are built into this program. They are licensed under CC BY 4.0, see
/// `benches/traces/ATTRIBUTION.md`.
static BUILT_IN: &[(&str, &[u8])] = &[
    ("web12", include_bytes!("../../traces/web12.dvt.zst")),
    ("orm-busy", include_bytes!("../../traces/orm-busy.dvt.zst")),
];

/// The notice that the licence of a trace requires wherever the trace is used.
pub(crate) fn attribution(trace: &str) -> Option<&'static str> {
    let is_built_in = BUILT_IN.iter().any(|(name, _)| *name == trace);
    is_built_in.then_some(ATTRIBUTION)
}

const ATTRIBUTION: &str = "web12 and orm-busy: cache2k benchmark traces, copyright headissue GmbH, Jens Wilke, CC BY 4.0, \
     keys renumbered";

/// A sequence of requests to a cache.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Trace {
    pub(crate) name: String,
    /// The key of each request; keys are numbered in the order of first appearance.
    pub(crate) keys: Vec<u32>,
    /// The size of each key's object in bytes; 1 for all keys if the source has no sizes.
    pub(crate) sizes: Vec<u32>,
}

impl Trace {
    /// Loads one built-in or generated trace, or the file with this path.
    pub(crate) fn named(name: &str) -> Result<Self> {
        let selection = TraceSelection {
            names: vec![name.to_owned()],
            ..TraceSelection::default()
        };
        Ok(selection.load()?.remove(0))
    }

    #[cfg(test)]
    pub(crate) fn of(name: &str, keys: &[u32], sizes: &[u32]) -> Self {
        let name = name.to_owned();
        let keys = keys.to_vec();
        let sizes = sizes.to_vec();
        Self { name, keys, sizes }
    }

    /// The number of different keys.
    pub(crate) fn distinct(&self) -> usize {
        self.sizes.len()
    }

    /// The total size of all objects.
    pub(crate) fn footprint(&self) -> u64 {
        self.sizes.iter().copied().map(u64::from).sum()
    }

    /// Whether the objects have sizes. Otherwise each counts as 1.
    pub(crate) fn has_sizes(&self) -> bool {
        self.sizes.iter().any(|&size| size != 1)
    }

    #[inline]
    pub(crate) fn size(&self, key: u32) -> u32 {
        self.sizes[key as usize]
    }

    /// The total size of the objects in all requests.
    pub(crate) fn bytes_asked(&self) -> u64 {
        let sizes = self.keys.iter().map(|&key| u64::from(self.size(key)));
        sizes.sum()
    }

    /// The size of a cache that holds `millionths` of the total size of all objects. `None` if it would hold fewer
    /// than [`MIN_OBJECTS`] objects of mean size.
    pub(crate) fn capacity(&self, millionths: u32) -> Option<u64> {
        let part = |whole: u64| {
            let part = u128::from(whole) * u128::from(millionths) / 1_000_000;
            u64::try_from(part).unwrap_or(u64::MAX)
        };
        (part(self.distinct() as u64) >= MIN_OBJECTS).then(|| part(self.footprint()))
    }

    /// The message for a cache size that [`Self::capacity`] rejects: why it is too small, and what the user can do.
    pub(crate) fn why_too_small(&self, millionths: u32) -> String {
        let keys = self.distinct() as u64;
        let remedy = match (100 * MIN_OBJECTS).div_ceil(keys.max(1)) {
            least @ ..=100 => format!("try a cache of {least} % or more"),
            _ => "take a trace with more keys".to_owned(),
        };
        format!(
            "{} has {keys} keys, so a cache of {} % would hold fewer than {MIN_OBJECTS}: {remedy}",
            self.name,
            f64::from(millionths) / 1e4
        )
    }
}

/// The fewest objects that a measured cache must hold.
const MIN_OBJECTS: u64 = 40;

/// The user's choice of the cache traces to load.
#[derive(Clone, Debug, Default)]
pub(crate) struct TraceSelection {
    /// A directory with further trace files.
    pub(crate) folder: Option<PathBuf>,
    /// The names of the traces, or paths of files. If empty, all traces in `folder` are used, or without a folder
    /// all built-in and generated ones.
    pub(crate) names: Vec<String>,
    /// The columns to read from CSV files, for files whose first line does not name them.
    pub(crate) columns: Option<Columns>,
    /// The number of keys and requests, and the seed, for generated traces.
    pub(crate) synthetic: Synthetic,
}

impl TraceSelection {
    /// Loads the traces. A file of the directory replaces a built-in or generated trace of the same name.
    /// Fails if a file is damaged, the directory has no traces, or a name is unknown.
    pub(crate) fn load(&self) -> Result<Vec<Trace>> {
        let files = self.folder.as_deref().map_or(Ok(Vec::new()), files)?;
        let mut known: Vec<&str> = files.iter().map(|(name, _)| name.as_str()).collect();
        add_new(&mut known, BUILT_IN.iter().map(|(name, _)| *name));
        add_new(&mut known, SHAPES.map(|(name, _)| name));
        let load = |name: &str| {
            if let Some((_, path)) = files.iter().find(|(known, _)| known == name) {
                self.read(name, path)
            } else if let Some((_, bytes)) = BUILT_IN.iter().find(|(known, _)| *known == name) {
                format::parse(name, &mut BufReader::new(Frames::new(*bytes)))
            } else if let Some(shape) = SHAPES.iter().find(|(known, _)| *known == name) {
                Ok(self.synthetic.make(*shape))
            } else if Path::new(name).is_dir() {
                bail!("{name} is a folder: for all its traces, write traces={name} ")
            } else if name.contains(['/', '.']) || Path::new(name).exists() {
                self.read(name, Path::new(name))
            } else {
                let known = known.join(", ");
                bail!("no trace is called '{name}'; there are {known}, and files by their path")
            }
        };
        match (self.names.len(), files.len()) {
            (0, 0) => known.iter().map(|name| load(name)).collect(),
            (0, _) => files.iter().map(|(name, _)| load(name)).collect(),
            _ => self.names.iter().map(|name| load(name)).collect(),
        }
    }

    fn read(&self, name: &str, path: &Path) -> Result<Trace> {
        let read = || {
            let mut reader: Box<dyn BufRead> = Box::new(BufReader::new(File::open(path)?));
            if path.extension().is_some_and(|end| end == "zst") {
                reader = Box::new(BufReader::new(Frames::new(reader)));
            }
            let mut trace = match Format::of(path) {
                Some((_, Format::Dvt)) => format::parse(name, &mut reader)?,
                Some((_, Format::Csv)) => foreign::csv(&mut reader, self.columns)?,
                Some((_, Format::OracleGeneral)) => foreign::oracle_general(&mut reader)?,
                None => bail!("its name does not tell its format: {FILE_NAMES}"),
            };
            ensure!(!trace.keys.is_empty(), "has no requests");
            name.clone_into(&mut trace.name);
            Ok(trace)
        };
        read().with_context(|| path.display().to_string())
    }
}

/// The supported patterns of file names, for error messages.
const FILE_NAMES: &str = "NAME.csv, NAME.oracleGeneral or NAME.dvt, each also with .zst";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Dovetail's own format, `.dvt`.
    Dvt,
    /// Lines of text with columns.
    Csv,
    /// The binary format of the public collections of traces.
    OracleGeneral,
}

impl Format {
    /// Derives the name of a trace and its format from the name of its file.
    pub(crate) fn of(path: &Path) -> Option<(String, Self)> {
        let file = path.file_name()?.to_str()?;
        let file = file.strip_suffix(".zst").unwrap_or(file);
        let file = file.strip_suffix(".bin").unwrap_or(file);
        match file.rsplit_once('.')? {
            (name, "dvt") => Some((name.to_owned(), Self::Dvt)),
            (name, "csv") => Some((name.to_owned(), Self::Csv)),
            // Published file names may have further suffixes, as in `cluster52.oracleGeneral.sample10.zst`.
            _ => {
                let (name, rest) = file.split_once(".oracleGeneral")?;
                Some((format!("{name}{rest}"), Self::OracleGeneral))
            }
        }
    }
}

/// The traces in a directory, sorted by name.
fn files(folder: &Path) -> Result<Vec<(String, PathBuf)>> {
    let shown = folder.display();
    let mut files = Vec::new();
    for entry in fs::read_dir(folder).with_context(|| format!("reading {shown}"))? {
        let path = entry.with_context(|| format!("reading {shown}"))?.path();
        files.extend(Format::of(&path).map(|(name, _)| (name, path)));
    }
    files.sort();
    if let Some(pair) = files.windows(2).find(|pair| pair[0].0 == pair[1].0) {
        bail!("{shown} contains the trace {} twice", pair[0].0);
    }
    ensure!(!files.is_empty(), "{shown} contains no trace: {FILE_NAMES}");
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn folder(name: &str) -> PathBuf {
        let name = format!("dovetail-bench-{name}-{}", std::process::id());
        let folder = std::env::temp_dir().join(name);
        fs::create_dir_all(&folder).unwrap();
        folder
    }

    fn load(folder: &Path, name: &str) -> Result<Vec<Trace>> {
        let selection = TraceSelection {
            folder: Some(folder.to_owned()),
            names: vec![name.to_owned()],
            ..TraceSelection::default()
        };
        selection.load()
    }

    fn small() -> Trace {
        Trace::of("small", &[0, 1, 0], &[5, 7])
    }

    #[test]
    fn file_replaces_the_built_in_trace_of_the_same_name() {
        let folder = folder("own");
        let bytes = format::encode(&small());
        fs::write(folder.join("web12.dvt"), bytes).unwrap();
        fs::write(folder.join("README.md"), "words").unwrap();
        let own = load(&folder, "web12").unwrap();
        let unknown = load(&folder, "web13").unwrap_err();
        let path = folder.join("web12.dvt").display().to_string();
        let by_path = load(&folder, &path).unwrap();
        assert_eq!(
            (by_path[0].name.as_str(), by_path.len()),
            (path.as_str(), 1)
        );
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(own[0].keys, small().keys);
        assert!(unknown.to_string().contains("web12, orm-busy, zipf"));
    }

    #[test]
    fn name_of_a_file_tells_the_format_and_the_name_of_the_trace() {
        for (file, expected) in [
            ("a/keys.dvt.zst", Some(("keys", Format::Dvt))),
            ("w.1.csv", Some(("w.1", Format::Csv))),
            (
                "w44.oracleGeneral.bin.zst",
                Some(("w44", Format::OracleGeneral)),
            ),
            (
                "c.oracleGeneral.sample10.zst",
                Some(("c.sample10", Format::OracleGeneral)),
            ),
            ("README.md", None),
        ] {
            let expected = expected.map(|(name, format)| (name.to_owned(), format));
            assert_eq!(Format::of(Path::new(file)), expected);
        }
    }

    #[test]
    fn error_names_the_damaged_file() {
        let folder = folder("sick");
        let empty = format!("{:#}", load(&folder, "web12").unwrap_err());
        let bytes = format::encode(&small());
        fs::write(folder.join("torn.dvt"), &bytes[..60]).unwrap();
        let torn = format!("{:#}", load(&folder, "torn").unwrap_err());
        fs::create_dir(folder.join("dir.dvt.zst")).unwrap();
        let unreadable = format!("{:#}", load(&folder, "dir").unwrap_err());
        fs::remove_dir_all(&folder).unwrap();
        let gone = format!("{:#}", load(&folder, "web12").unwrap_err());
        assert!(empty.contains("contains no trace"), "{empty}");
        assert!(
            torn.contains("torn.dvt: ends after 1 of 3 records"),
            "{torn}"
        );
        assert!(unreadable.contains("dir.dvt.zst"), "{unreadable}");
        assert!(gone.contains(&folder.display().to_string()), "{gone}");
    }

    #[test]
    fn capacity_is_a_share_of_the_footprint_or_none_if_too_small() {
        let trace = Trace {
            sizes: vec![3; 13_756],
            ..Trace::default()
        };
        assert_eq!(trace.capacity(1_000), None);
        assert!(
            trace
                .why_too_small(1_000)
                .ends_with("try a cache of 1 % or more")
        );
        assert!(
            small()
                .why_too_small(1_000)
                .ends_with("take a trace with more keys")
        );
        assert_eq!(trace.capacity(10_000), Some(412));
        assert_eq!(trace.capacity(1_000_000), Some(trace.footprint()));
    }

    #[test]
    fn built_in_traces_are_complete() {
        let traces = ["web12", "orm-busy"].map(|name| Trace::named(name).unwrap());
        let sums = traces.map(|trace| (trace.keys.len(), trace.distinct()));
        assert_eq!(sums, [(95_607, 13_756), (5_000_000, 76_349)]);
    }
}
