//! Traces of cache requests: built in, read from files, or generated.

mod binary;
mod blocks;
mod builder;
mod files;
mod format;
mod input;
pub(crate) mod monitor;
mod numbering;
mod numbers;
mod overflow;
mod rows;
mod sample;
mod source;
mod spool;
mod stats;
pub(crate) mod synthetic;
mod text;
pub(crate) mod timeline;
mod zstd;

use std::path::PathBuf;

use anyhow::{Context as _, Result};

use self::builder::Builder;
pub(crate) use self::files::Format;
use self::input::Input;
pub(crate) use self::input::decoded;
pub(crate) use self::numbers::TimeUnit;
pub(crate) use self::rows::Text;
pub(crate) use self::sample::Sample;
pub(crate) use self::source::{Source, Stamp};
use self::spool::{Spool, Writer};
pub(crate) use self::stats::TraceStats;
use self::synthetic::{SHAPES, Synthetic};
pub(crate) use self::text::{Separator, TextOptions};
use self::timeline::Timeline;

/// The traces that are built into this program. They are licensed under CC BY 4.0, see
/// `benches/traces/ATTRIBUTION.md`.
static BUILT_IN: &[(&str, &[u8])] = &[
    ("web12", include_bytes!("../../traces/web12.dvt.zst")),
    ("orm-busy", include_bytes!("../../traces/orm-busy.dvt.zst")),
    (
        "cloudphysics",
        include_bytes!("../../traces/cloudphysics-io.dvt.zst"),
    ),
];

/// The notice that the licence of a trace requires wherever the trace is used. A file gets none, even if it has the
/// name of a built-in trace.
pub(crate) fn attribution(stats: &TraceStats) -> Option<&'static str> {
    if !stats.read_as.is_empty() {
        return None;
    }
    match stats.trace.as_str() {
        "web12" | "orm-busy" => Some(
            "web12 and orm-busy: cache2k benchmark traces, copyright headissue GmbH, Jens Wilke, CC BY 4.0, keys \
             renumbered",
        ),
        "cloudphysics" => Some(
            "cloudphysics: a block trace by CloudPhysics (Waldspurger et al., FAST 2015), CC BY 4.0, keys renumbered, \
             one size per key",
        ),
        _ => None,
    }
}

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
    /// Keys are numbered from 0 without gaps: the first 131,072 in the order of their first requests.
    pub(crate) key: u32,
    pub(crate) op: Op,
    /// The size of the object in bytes; 1 if the trace has no sizes. For [`Op::Append`], the bytes that are added. 0 for
    /// a read that has missed in the traced cache: there is no object to store, unless a write follows.
    pub(crate) size: u32,
    /// Seconds since the first request.
    pub(crate) time: u32,
    /// The TTL of the key's last write, in seconds; 0 for none.
    pub(crate) ttl: u32,
    /// The position of the next read that would find this object, or [`NEVER`]. Set only under
    /// [`Lookahead::NextRead`].
    pub(crate) next_read: u64,
}

impl Request {
    /// A request of a trace without operations.
    #[inline]
    pub(crate) fn read(key: u32, size: u32) -> Self {
        Self {
            key,
            op: Op::Get,
            size,
            time: 0,
            ttl: 0,
            next_read: NEVER,
        }
    }
}

/// Consecutive requests of a trace without operations. Each reads an object whose size is not 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accesses<'a> {
    pub(crate) keys: &'a [u32],
    /// As many as `keys`.
    pub(crate) sizes: &'a [u32],
}

impl Accesses<'_> {
    /// The first `count` accesses, or all if there are fewer, and the others.
    pub(crate) fn split_at(self, count: u64) -> (Self, Self) {
        let count = usize::try_from(count)
            .unwrap_or(usize::MAX)
            .min(self.keys.len());
        let part = |keys, sizes| Self { keys, sizes };
        (
            part(&self.keys[..count], &self.sizes[..count]),
            part(&self.keys[count..], &self.sizes[count..]),
        )
    }

    pub(crate) fn count(self) -> u64 {
        self.keys.len() as u64
    }

    /// The total size of the objects.
    pub(crate) fn bytes(self) -> u64 {
        self.sizes.iter().map(|&size| u64::from(size)).sum()
    }
}

/// What a replay needs to know about the future.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lookahead {
    Nothing,
    /// [`Request::next_read`], which costs one more pass over the trace.
    NextRead,
}

/// A sequence of requests to a cache. They are in a file, not in memory.
#[derive(Debug)]
pub(crate) struct Trace {
    pub(crate) stats: TraceStats,
    /// Describes the full trace, also if only a sample of it is kept.
    pub(crate) timeline: Timeline,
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

    /// A trace that reads objects, each given by its key and its size.
    pub(crate) fn of_accesses(
        name: &str,
        accesses: impl Iterator<Item = (u32, u32)>,
    ) -> Result<Self> {
        let mut builder = Builder::new(None)?;
        for (key, size) in accesses {
            builder.add_access(key.into(), size)?;
        }
        builder.finish(name, String::new())
    }

    /// A trace that reads `keys`, without sizes.
    pub(crate) fn of_keys(name: &str, keys: &[u32]) -> Result<Self> {
        Self::of_accesses(name, keys.iter().map(|&key| (key, 1)))
    }

    /// A trace with only the first `limit` reads of this one. Each object has the size of [`Self::largest_sizes`].
    pub(crate) fn reads_with_sizes(&self, limit: usize) -> Result<Self> {
        let sizes = self.largest_sizes()?;
        let keys = self.read_keys()?.into_iter().take(limit);
        // A key that only missed in the traced cache has no size, but its reads still count.
        Self::of_accesses(
            self.name(),
            keys.map(|key| (key, sizes[key as usize].max(1))),
        )
    }

    /// A copy of the trace in which each object has the size 1.
    pub(crate) fn without_sizes(&self) -> Result<Self> {
        let mut copy = Writer::new()?;
        if self.has_operations() {
            self.each_chunk(Lookahead::Nothing, |requests| {
                requests.iter().try_for_each(|request| {
                    // An object does not grow, and a read without an object still has none.
                    let size = if request.op == Op::Append {
                        0
                    } else {
                        request.size.min(1)
                    };
                    copy.push_operation(&Request { size, ..*request })
                })
            })?;
        } else {
            self.each_chunk_of_accesses(|Accesses { keys, .. }| {
                let sizes = &vec![1; keys.len()];
                copy.push_accesses(Accesses { keys, sizes })
            })?;
        }

        let stats = TraceStats {
            bytes: None,
            ..self.stats.clone()
        };
        Ok(Self {
            stats,
            spool: copy.finish(self.distinct())?,
            timeline: self.timeline.without_sizes(),
        })
    }

    /// For each key, the largest size that a request gives its object, in bytes.
    pub(crate) fn largest_sizes(&self) -> Result<Vec<u32>> {
        let mut sizes = vec![0; self.distinct()];
        self.each_chunk(Lookahead::Nothing, |requests| {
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

    /// The share of the keys that this trace has kept, from 0 to 1. A cache must be smaller by the same factor.
    pub(crate) fn sampled_share(&self) -> f64 {
        self.stats.sample.map_or(1.0, Sample::share)
    }

    /// Whether the objects have sizes. Otherwise each counts as 1.
    pub(crate) fn has_sizes(&self) -> bool {
        self.stats.bytes.is_some()
    }

    /// Whether the format has operations. Otherwise each request is a read.
    pub(crate) fn has_operations(&self) -> bool {
        self.stats.operations.is_some()
    }

    pub(crate) fn has_ttls(&self) -> bool {
        self.stats
            .operations
            .is_some_and(|operations| operations.writes_with_ttl + operations.reads_with_ttl > 0)
    }

    pub(crate) fn has_times(&self) -> bool {
        self.stats
            .operations
            .is_some_and(|operations| operations.seconds > 0)
    }

    /// Calls `visit` with all requests in order, some thousands at a time.
    pub(crate) fn each_chunk(
        &self,
        lookahead: Lookahead,
        visit: impl FnMut(&[Request]) -> Result<()>,
    ) -> Result<()> {
        self.spool.each_chunk(lookahead, visit)
    }

    /// Like [`Self::each_chunk`], but faster. Fails if the trace has operations.
    pub(crate) fn each_chunk_of_accesses(
        &self,
        visit: impl FnMut(Accesses<'_>) -> Result<()>,
    ) -> Result<()> {
        self.spool.each_chunk_of_accesses(visit)
    }

    /// The key of each read. They are in memory, so the trace should have been loaded with a limit.
    pub(crate) fn read_keys(&self) -> Result<Vec<u32>> {
        let mut keys = Vec::new();
        self.each_chunk(Lookahead::Nothing, |requests| {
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
            least @ ..=100 => format!("try cache={least}% or more"),
            _ => "take a trace with more keys".to_owned(),
        };
        let (name, remedy) = match self.stats.sample.map(Sample::percent) {
            Some(percent) => (
                format!("the {percent} % sample of {}", self.name()),
                format!("{remedy}, or a larger sample"),
            ),
            None => (self.name().to_owned(), remedy),
        };
        format!(
            "{name} has {keys} keys, so a cache of {} % would hold fewer than {MIN_OBJECTS}: {remedy}",
            f64::from(millionths) / 1e4
        )
    }
}

#[cfg(test)]
impl Trace {
    /// A trace that reads `keys`, whose objects have `sizes`.
    pub(crate) fn of(keys: &[u32], sizes: &[u32]) -> Self {
        let accesses = keys.iter().map(|&key| (key, sizes[key as usize]));
        Self::of_accesses("t", accesses).expect("a temporary file")
    }

    pub(crate) fn of_csv(text: &str) -> Self {
        Self::sample_of_csv(text, None, None)
    }

    pub(crate) fn sample_of_csv(text: &str, sample: Option<Sample>, limit: Option<u64>) -> Self {
        let (dialect, options) = (text::Dialect::Any, TextOptions::default());
        let read = |all: Builder| {
            let mut all = all.with_sample(sample);
            let read_as = text::read(Text::open(text.as_bytes())?, dialect, options, &mut all)?;
            all.finish("t", read_as)
        };
        Builder::new(limit).and_then(read).expect("a valid trace")
    }

    fn parsed(read: impl FnOnce(&mut Builder) -> Result<String>) -> Result<Self> {
        let mut builder = Builder::new(None)?;
        let read_as = read(&mut builder)?;
        builder.finish("t", read_as)
    }

    fn keys_and_sizes(&self) -> Vec<(u32, u32)> {
        let requests = self.requests().into_iter();
        requests
            .map(|request| (request.key, request.size))
            .collect()
    }

    fn requests(&self) -> Vec<Request> {
        let mut all = Vec::new();
        let read = self.each_chunk(Lookahead::NextRead, |requests| {
            all.extend(requests);
            Ok(())
        });
        read.expect("the spool can be read");
        all
    }
}

/// The fewest objects that a measured cache must hold.
pub(crate) const MIN_OBJECTS: u64 = 40;

/// The user's choice of the cache traces to load.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct TraceSelection {
    /// A directory with further trace files.
    pub(crate) folder: Option<PathBuf>,
    /// The names of the traces, or paths of files. If empty, all traces in `folder` are used, or without a folder
    /// all built-in and generated ones.
    pub(crate) names: Vec<String>,
    /// The format of all files. Without it, their names tell their formats.
    pub(crate) format: Option<Format>,
    pub(crate) text: TextOptions,
    /// The most requests to take from a file or a built-in trace.
    pub(crate) limit: Option<u64>,
    /// The keys to keep; `None` for all.
    pub(crate) sample: Option<Sample>,
    /// The number of keys and requests, and the seed, for generated traces.
    pub(crate) synthetic: Synthetic,
}

impl TraceSelection {
    /// Loads all traces.
    #[cfg(test)]
    pub(crate) fn load(&self) -> Result<Vec<Trace>> {
        let sources = self.sources()?;
        sources.iter().map(|source| self.load_one(source)).collect()
    }

    /// Loads one of [`Self::sources`]. Fails if the file is damaged or ambiguous.
    pub(crate) fn load_one(&self, Source { name, path, .. }: &Source) -> Result<Trace> {
        match path {
            Some(path) => files::read(name, path, self).with_context(|| path.display().to_string()),
            None => self
                .without_file(name)?
                .context("the trace is not built in"),
        }
    }

    fn builder(&self) -> Result<Builder> {
        Ok(Builder::new(self.limit)?.with_sample(self.sample))
    }

    /// The built-in or generated trace with this name, if there is one.
    fn without_file(&self, name: &str) -> Result<Option<Trace>> {
        if let Some((_, bytes)) = BUILT_IN.iter().find(|(other, _)| *other == name) {
            let mut all = self.builder()?;
            format::parse(&mut Input::open(*bytes)?.reader, &mut all)?;
            return all.finish(name, String::new()).map(Some);
        }
        let shape = SHAPES.iter().find(|(other, _)| *other == name);
        shape
            .map(|shape| self.synthetic.make_sample(*shape, self.sample))
            .transpose()
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::files::Folder;
    use super::*;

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
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let bytes = format::encode(&small());
        fs::write(folder.join("web12.dvt"), bytes).unwrap();
        fs::write(folder.join("README.md"), "words").unwrap();
        let own = load(folder, "web12").unwrap();
        let unknown = load(folder, "web13").unwrap_err();
        let path = folder.join("web12.dvt").display().to_string();
        let by_path = load(folder, &path).unwrap();
        assert_eq!((by_path[0].name(), by_path.len()), (path.as_str(), 1));
        assert_eq!(own[0].requests(), small().requests());
        assert_eq!(attribution(&own[0].stats), None);
        assert!(attribution(&Trace::named("web12", 10).unwrap().stats).is_some());
        assert!(
            unknown
                .to_string()
                .contains("web12, orm-busy, cloudphysics, zipf")
        );
    }

    #[test]
    fn compressed_trace_of_twitter_is_read_up_to_the_limit() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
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
        assert!(
            part.is_ok_and(|trace| trace.has_ttls()
                && trace.has_times()
                && trace.footprint() == 10)
        );
        assert!(format!("{:#}", whole.unwrap_err()).contains("line 3"));
    }

    #[test]
    fn format_reads_files_of_any_name_and_is_checked_against_their_contents() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        fs::write(folder.join("queries"), "a b\nc\na b\n").unwrap();
        fs::write(folder.join("own"), format::encode(&small())).unwrap();
        fs::write(folder.join("zeros.csv"), [0; 24]).unwrap();
        let load = |file: &str, format: &str| {
            let selection = TraceSelection {
                names: vec![file.replace('@', &folder.display().to_string())],
                format: <Format as crate::parameters::Value>::parse(format),
                ..TraceSelection::default()
            };
            match selection.load() {
                Ok(traces) => format!("{:?}", traces[0].keys_and_sizes()),
                Err(error) => format!("{error:#}"),
            }
        };

        let results = [
            (load("@/queries", "txt"), "[(0, 1), (1, 1), (0, 1)]"),
            (load("@/own", ""), "[(0, 5), (1, 7), (0, 5)]"),
            (
                load("@/queries", ""),
                "does not tell its format: pass format=",
            ),
            (
                load("@/queries", "twitter"),
                "does not have the columns of Twitter's format",
            ),
            (
                load("@/own", "oracleGeneral"),
                "has the header of another format",
            ),
            (load("@/zeros.csv", ""), "is not text, or is UTF-16 without"),
            (load("cloudphysics", "csv"), "format= applies to files"),
        ];
        for (result, part) in results {
            assert!(result.contains(part), "{result}");
        }
    }

    #[test]
    fn folder_tells_apart_formats_of_one_trace_and_names_unknown_files() {
        let temporary = tempfile::tempdir().unwrap();
        let path = temporary.path();
        for file in ["a.csv", "a.txt", "b.lcs.zst", "c.dat", "README.txt"] {
            fs::write(path.join(file), "").unwrap();
        }
        let folder = Folder::list(path, None).unwrap();
        let names = Vec::from_iter(folder.traces.iter().map(|(name, _)| name));
        assert_eq!(names, ["a.csv", "a.txt", "b"]);
        assert_eq!(folder.unknown, ["c.dat"]);
    }

    #[test]
    fn file_in_which_no_key_repeats_is_refused() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let lines = Vec::from_iter((0..200).map(|row| format!("{row},{},512\n", row % 7)));
        fs::write(
            folder.join("rows.csv"),
            format!("id,offset,size\n{}", lines.concat()),
        )
        .unwrap();
        fs::write(
            folder.join("keys.csv"),
            format!("row,key,size\n{}", lines.concat()),
        )
        .unwrap();
        let [rows, keys] = ["rows", "keys"].map(|name| load(folder, name));

        assert_eq!(keys.unwrap()[0].distinct(), 7);
        let error = format!("{:#}", rows.unwrap_err());
        for part in [
            "no key repeats in 200 requests",
            "column 1 (id)",
            "columns=2",
        ] {
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn error_names_the_damaged_file() {
        let temporary = tempfile::tempdir().unwrap();
        let folder = temporary.path();
        let empty = format!("{:#}", load(folder, "web12").unwrap_err());
        let bytes = format::encode(&small());
        fs::write(folder.join("torn.dvt"), &bytes[..60]).unwrap();
        let torn = format!("{:#}", load(folder, "torn").unwrap_err());
        fs::create_dir(folder.join("dir.dvt.zst")).unwrap();
        let unreadable = format!("{:#}", load(folder, "dir").unwrap_err());
        fs::remove_dir_all(folder).unwrap();
        let gone = format!("{:#}", load(folder, "web12").unwrap_err());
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
        assert!(trace.why_too_small(1_000).ends_with("try cache=1% or more"));
        assert!(
            small()
                .why_too_small(1_000)
                .ends_with("take a trace with more keys")
        );
        assert_eq!(trace.capacity(10_000), Some(412));
        assert_eq!(trace.capacity(1_000_000), Some(trace.footprint()));
    }

    #[test]
    fn copy_without_sizes_keeps_operations_times_and_ttls() {
        assert_eq!(
            small().without_sizes().unwrap().keys_and_sizes(),
            [(0, 1), (1, 1), (0, 1)]
        );

        let trace = Trace::of_csv(
            "5,a,1,9,0,set,7\n6,a,1,4,0,append,0\n8,b,1,0,0,get,0\n9,a,1,13,0,get,0\n",
        );
        let mut expected = trace.requests();
        for (request, size) in expected.iter_mut().zip([1, 0, 0, 1]) {
            request.size = size;
        }
        let copy = trace.without_sizes().unwrap();
        assert_eq!(copy.requests(), expected);
        assert!(copy.has_ttls() && !copy.has_sizes());
    }

    #[test]
    fn built_in_traces_are_complete() {
        let traces = ["web12", "orm-busy", "cloudphysics"]
            .map(|name| Trace::named(name, usize::MAX).unwrap());
        let sums = traces.map(|trace| (trace.stats.requests, trace.distinct()));
        assert_eq!(
            sums,
            [(95_607, 13_756), (5_000_000, 76_349), (113_872, 48_974)]
        );
    }
}
