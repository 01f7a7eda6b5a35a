//! Traces of cache requests: built in, read from files, or generated.

mod builder;
mod foreign;
mod format;
mod production;
mod spool;
mod stats;
pub(crate) mod synthetic;
mod zstd;

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};

use self::builder::Builder;
use self::foreign::Columns;
use self::spool::Spool;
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

/// The position of a request that never comes.
pub(crate) const NEVER: u64 = u64::MAX >> 8;

/// The operation of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    /// Reads an object. After a miss, the client stores it.
    Get,
    /// Stores an object.
    Set,
    /// Stores an object if it is not cached.
    Add,
    /// Stores an object if it is cached.
    Replace,
    /// Adds bytes to a cached object, or changes it in place. The object keeps its TTL.
    Append,
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// Keys are numbered in the order of their first requests.
    pub(crate) key: u32,
    pub(crate) op: Op,
    /// The size of the object in bytes; 1 if the trace has no sizes. For [`Op::Append`], the bytes that are added. 0 for
    /// a read that has missed in the traced cache: there is no object to store, unless a write follows.
    pub(crate) size: u32,
    /// Seconds since the first request.
    pub(crate) time: u32,
    /// The TTL of the key's last write, in seconds; 0 for none.
    pub(crate) ttl: u32,
    /// The position of the next read that would find this object, or [`NEVER`].
    pub(crate) next_read: u64,
}

/// A sequence of requests to a cache. They are in a file, not in memory.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) stats: TraceStats,
    spool: Spool,
}

impl Trace {
    /// Loads the first `limit` requests of one built-in or generated trace, or of the file with this path.
    #[cfg(test)]
    pub(crate) fn named(name: &str, limit: usize) -> Result<Self> {
        let selection = TraceSelection {
            names: vec![name.to_owned()],
            limit: Some(limit as u64),
            ..TraceSelection::default()
        };
        Ok(selection.load()?.remove(0))
    }

    /// A trace that reads `keys`, without sizes.
    pub(crate) fn of_keys(name: &str, keys: &[u32]) -> Result<Self> {
        let mut builder = Builder::new(None)?;
        keys.iter()
            .try_for_each(|&key| builder.add_access(key.into(), 1))?;
        builder.finish(name)
    }

    /// A trace with only the first `limit` reads of this one. Each object has the size of [`Self::largest_sizes`].
    pub(crate) fn reads_with_sizes(&self, limit: usize) -> Result<Self> {
        let sizes = self.largest_sizes()?;
        let mut builder = Builder::new(None)?;
        for key in self.read_keys()?.into_iter().take(limit) {
            builder.add_access(key.into(), sizes[key as usize])?;
        }
        builder.finish(self.name())
    }

    /// For each key, the largest size that a request gives its object, in bytes.
    pub(crate) fn largest_sizes(&self) -> Result<Vec<u32>> {
        let mut sizes = vec![0; self.distinct()];
        self.each_chunk(|requests| {
            for request in requests {
                let size = &mut sizes[request.key as usize];
                *size = request.size.max(*size);
            }
            Ok(())
        })?;
        Ok(sizes)
    }

    pub(crate) fn name(&self) -> &str {
        &self.stats.trace
    }

    /// The number of different keys.
    pub(crate) fn distinct(&self) -> usize {
        self.stats.keys
    }

    /// The total size of all objects: the working set.
    pub(crate) fn footprint(&self) -> u64 {
        self.stats.bytes.unwrap_or(self.stats.keys as u64)
    }

    /// Whether the objects have sizes. Otherwise each counts as 1.
    pub(crate) fn has_sizes(&self) -> bool {
        self.stats.bytes.is_some()
    }

    pub(crate) fn has_ttls(&self) -> bool {
        self.stats
            .operations
            .is_some_and(|operations| operations.writes_with_ttl > 0)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.stats
            .operations
            .is_some_and(|operations| operations.seconds > 0)
    }

    /// Calls `visit` with all requests in order, some thousands at a time.
    pub(crate) fn each_chunk(&self, visit: impl FnMut(&[Request]) -> Result<()>) -> Result<()> {
        self.spool.each_chunk(visit)
    }

    /// The key of each read. They are in memory, so the trace should have been loaded with a limit.
    pub(crate) fn read_keys(&self) -> Result<Vec<u32>> {
        let mut keys = Vec::new();
        self.each_chunk(|requests| {
            keys.extend(
                requests
                    .iter()
                    .filter(|request| request.op == Op::Get)
                    .map(|request| request.key),
            );
            Ok(())
        })?;
        Ok(keys)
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
            self.name(),
            f64::from(millionths) / 1e4
        )
    }
}

#[cfg(test)]
impl Trace {
    /// A trace that reads `keys`, whose objects have `sizes`.
    pub(crate) fn of(keys: &[u32], sizes: &[u32]) -> Self {
        let mut builder = Builder::new(None).expect("a temporary file");
        for &key in keys {
            builder
                .add_access(key.into(), sizes[key as usize])
                .expect("room");
        }
        builder.finish("t").expect("requests")
    }

    pub(crate) fn of_csv(text: &str) -> Self {
        Self::parsed(|all| foreign::csv(&mut text.as_bytes(), None, all)).expect("a valid trace")
    }

    fn parsed(read: impl FnOnce(&mut Builder) -> Result<()>) -> Result<Self> {
        let mut builder = Builder::new(None)?;
        read(&mut builder)?;
        builder.finish("t")
    }

    fn requests(&self) -> Vec<Request> {
        let mut all = Vec::new();
        let read = self.each_chunk(|requests| {
            all.extend(requests);
            Ok(())
        });
        read.expect("the spool can be read");
        all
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
    /// The most requests to take from a file or a built-in trace.
    pub(crate) limit: Option<u64>,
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
            if let Some((_, path)) = files.iter().find(|(other, _)| other == name) {
                self.read(name, path)
            } else if let Some((_, bytes)) = BUILT_IN.iter().find(|(other, _)| *other == name) {
                let mut all = Builder::new(self.limit)?;
                format::parse(&mut BufReader::new(Frames::new(*bytes)), &mut all)?;
                all.finish(name)
            } else if let Some(shape) = SHAPES.iter().find(|(other, _)| *other == name) {
                self.synthetic.make(*shape)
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
            let mut all = Builder::new(self.limit)?;
            match Format::of(path) {
                Some((_, Format::Dvt)) => format::parse(&mut reader, &mut all)?,
                Some((_, Format::Csv)) => foreign::csv(&mut reader, self.columns, &mut all)?,
                Some((_, Format::OracleGeneral)) => foreign::oracle_general(&mut reader, &mut all)?,
                None => bail!("its name does not tell its format: {FILE_NAMES}"),
            }
            all.finish(name)
        };
        read().with_context(|| path.display().to_string())
    }
}

/// The supported patterns of file names, for error messages.
const FILE_NAMES: &str = "NAME.csv, NAME.sort, NAME.oracleGeneral or NAME.dvt, each also with .zst";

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
            // Twitter's traces have names such as `cluster52.sort.zst`.
            (name, "csv" | "sort") => Some((name.to_owned(), Self::Csv)),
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
        Trace::of(&[0, 1, 0], &[5, 7])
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
        assert_eq!((by_path[0].name(), by_path.len()), (path.as_str(), 1));
        fs::remove_dir_all(&folder).unwrap();
        assert_eq!(own[0].requests(), small().requests());
        assert!(unknown.to_string().contains("web12, orm-busy, zipf"));
    }

    #[test]
    fn compressed_trace_of_twitter_is_read_up_to_the_limit() {
        let folder = folder("twitter");
        let text = "0,a,1,9,0,set,5
1,a,1,9,0,get,0
not read
";
        let packed = ruzstd::encoding::compress_to_vec(
            text.as_bytes(),
            ruzstd::encoding::CompressionLevel::Fastest,
        );
        let path = folder.join("cluster1.sort.zst");
        fs::write(&path, packed).unwrap();
        let [part, whole] = [2, 3].map(|limit| Trace::named(path.to_str().unwrap(), limit));
        fs::remove_dir_all(&folder).unwrap();
        assert!(
            part.is_ok_and(|trace| trace.has_ttls()
                && trace.has_times()
                && trace.footprint() == 10)
        );
        assert!(format!("{:#}", whole.unwrap_err()).contains("line 3"));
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
        let trace = Trace::of(&Vec::from_iter(0..13_756), &vec![3; 13_756]);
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
        let traces = ["web12", "orm-busy"].map(|name| Trace::named(name, usize::MAX).unwrap());
        let sums = traces.map(|trace| (trace.stats.requests, trace.distinct()));
        assert_eq!(sums, [(95_607, 13_756), (5_000_000, 76_349)]);
    }
}
