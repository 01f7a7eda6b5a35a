//! The names of the files of an AOF. `prefix` is always the value of `appendfilename`.

use dovetail_base::number::parse_u64;

/// The format of a base file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BaseFormat {
    /// An RDB snapshot (`aof-use-rdb-preamble yes`), which Valkey may have compressed as a whole.
    Rdb,
    /// Commands.
    Commands,
    /// A snapshot that has handles instead of the cold values (`persistence-backend checkpoint`).
    Checkpoint,
}

impl BaseFormat {
    /// Detects the format of a base file from its first `bytes`, because the name of the file may be misleading.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        if bytes.starts_with(b"REDIS") || bytes.starts_with(b"VALKEY") || bytes.starts_with(b"VCS")
        {
            Self::Rdb
        } else if bytes.starts_with(b"DOVETAIL") {
            Self::Checkpoint
        } else {
            Self::Commands
        }
    }
}

/// The role of a file in the AOF, according to its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileKind {
    /// The base file with this sequence number.
    Base(u64),
    /// The incremental file with this sequence number.
    Incr(u64),
    /// The manifest.
    Manifest,
    /// An unfinished file of an earlier process, which can be deleted.
    Temporary,
}

/// The name of the manifest.
#[must_use]
pub fn manifest(prefix: &str) -> String {
    format!("{prefix}.manifest")
}

/// The name of the manifest while the server writes it.
#[must_use]
pub fn manifest_temporary(prefix: &str) -> String {
    format!("temp-{prefix}.manifest")
}

/// The name of the file with the time and the size of the last hot backup.
#[must_use]
pub fn last_backup(prefix: &str) -> String {
    format!("{prefix}.last-backup")
}

/// The name of the base file with sequence number `seq`.
#[must_use]
pub fn base(prefix: &str, seq: u64, format: BaseFormat) -> String {
    debug_assert!(seq > 0, "`file_kind` would not recognize the file");
    let suffix = match format {
        BaseFormat::Rdb => "rdb",
        BaseFormat::Commands => "aof",
        BaseFormat::Checkpoint => "checkpoint",
    };
    format!("{prefix}.{seq}.base.{suffix}")
}

/// The name of the incremental file with sequence number `seq`.
#[must_use]
pub fn incr(prefix: &str, seq: u64) -> String {
    debug_assert!(seq > 0, "`file_kind` would not recognize the file");
    format!("{prefix}.{seq}.incr.aof")
}

/// The name of the incremental file `seq` after a rewrite has replaced it, while it is kept for replicas.
#[must_use]
pub fn backlog(prefix: &str, seq: u64) -> String {
    format!("{prefix}.{seq}.backlog")
}

/// The sequence number in a name from [`backlog`]; `None` for other files.
#[must_use]
pub fn backlog_seq(prefix: &str, name: &str) -> Option<u64> {
    let rest = name.strip_prefix(prefix)?.strip_prefix('.')?;
    parse_u64(rest.strip_suffix(".backlog")?.as_bytes())
}

/// The name of a file with bytes that were cut off the file `name`. `number` counts such files from 1.
#[must_use]
pub fn cut_off(name: &str, number: u64) -> String {
    format!("{name}.cut-{number}")
}

/// What stands between the name of a file and the number of its [`torn_end`].
const TORN_END: &str = ".torn.cut-";

/// The name of a file with the incomplete write that a start has cut off the file `name`. `number` counts such files of
/// the whole AOF.
#[must_use]
pub fn torn_end(name: &str, number: u64) -> String {
    format!("{name}{TORN_END}{number}")
}

/// The number in `torn`, if that is a name from [`torn_end`] for the AOF to which the file `name` belongs.
#[must_use]
pub fn torn_end_number(name: &str, torn: &str) -> Option<u64> {
    let (original, number) = torn.rsplit_once(TORN_END)?;
    parse_u64(number.as_bytes()).filter(|_| prefix_of(original) == prefix_of(name))
}

/// The prefix in a name from [`base`] or [`incr`]. The single file of Redis 6 has the prefix as its name.
fn prefix_of(name: &str) -> &str {
    let mut parts = name.rsplitn(4, '.');
    match (parts.nth(1), parts.nth(1)) {
        (Some("base" | "incr"), Some(prefix)) => prefix,
        _ => name,
    }
}

/// The temporary name of the incremental file after `appendonly` is turned on, until the first base file is written.
#[must_use]
pub fn incr_temporary(prefix: &str) -> String {
    format!("temp-{prefix}.incr")
}

/// The name of the temporary file in `dir` that a child of process `pid` writes during an AOF rewrite. It contains
/// `folder` and `prefix`, because servers in different containers may share `dir` and have the same process id.
#[must_use]
pub fn rewrite_temporary(folder: &str, prefix: &str, pid: u32) -> String {
    format!("{REWRITE}{}{pid}.aof", rewrite_stem(folder, prefix))
}

/// The name that the temporary file of a rewrite gets when the rewrite is complete.
#[must_use]
pub fn rewrite_done(folder: &str, prefix: &str, pid: u32) -> String {
    format!("{REWRITE}bg-{}{pid}.aof", rewrite_stem(folder, prefix))
}

/// The prefix of all temporary files of AOF rewrites.
const REWRITE: &str = "temp-rewriteaof-";
/// `folder` and `prefix` are each cut to this many bytes in the name of a rewrite file, because file systems limit
/// names to 255 bytes.
const REWRITE_STEM_BYTES_MAX: usize = 100;

fn rewrite_stem(folder: &str, prefix: &str) -> String {
    let beginning = |name: &str| {
        let end = name.floor_char_boundary(REWRITE_STEM_BYTES_MAX);
        name[..end].to_owned()
    };
    format!("{}.{}.", beginning(folder), beginning(prefix))
}

/// Extracts the process id from the name of a temporary file of an AOF rewrite; `None` for other files. Also accepts
/// the names that Redis uses, which lack `folder` and `prefix`.
#[must_use]
pub fn rewriting_process(folder: &str, prefix: &str, name: &str) -> Option<u32> {
    let rest = name.strip_prefix(REWRITE)?.strip_suffix(".aof")?;
    let stem = rewrite_stem(folder, prefix);
    let pid = |rest: &str| {
        let digits = rest.strip_prefix(&stem).unwrap_or(rest);
        u32::try_from(parse_u64(digits.as_bytes())?).ok()
    };
    pid(rest).or_else(|| pid(rest.strip_prefix("bg-")?))
}

/// The role of the file `name` in the directory of the AOF; `None` if it does not belong to the AOF.
#[must_use]
pub fn file_kind(prefix: &str, name: &str) -> Option<FileKind> {
    if name == manifest(prefix) {
        return Some(FileKind::Manifest);
    }
    if name == manifest_temporary(prefix) || name == incr_temporary(prefix) {
        return Some(FileKind::Temporary);
    }
    let rest = name.strip_prefix(prefix)?.strip_prefix('.')?;
    let (seq, kind) = rest.split_once('.')?;
    let seq = parse_u64(seq.as_bytes()).filter(|seq| *seq > 0)?;
    match kind {
        "base.rdb" | "base.aof" | "base.checkpoint" => Some(FileKind::Base(seq)),
        "incr.aof" => Some(FileKind::Incr(seq)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_the_same_as_in_redis() {
        let p = "appendonly.aof";
        assert_eq!(manifest(p), "appendonly.aof.manifest");
        assert_eq!(manifest_temporary(p), "temp-appendonly.aof.manifest");
        assert_eq!(base(p, 2, BaseFormat::Rdb), "appendonly.aof.2.base.rdb");
        assert_eq!(
            base(p, 2, BaseFormat::Commands),
            "appendonly.aof.2.base.aof"
        );
        assert_eq!(incr(p, 7), "appendonly.aof.7.incr.aof");
        assert_eq!(incr_temporary(p), "temp-appendonly.aof.incr");
    }

    #[test]
    fn the_kind_of_a_file_follows_from_its_name() {
        let p = "a.b";
        let cases = [
            (base(p, 3, BaseFormat::Rdb), Some(FileKind::Base(3))),
            (base(p, 4, BaseFormat::Commands), Some(FileKind::Base(4))),
            (incr(p, 5), Some(FileKind::Incr(5))),
            (manifest(p), Some(FileKind::Manifest)),
            (manifest_temporary(p), Some(FileKind::Temporary)),
            (incr_temporary(p), Some(FileKind::Temporary)),
            ("a.b".to_owned(), None),
            ("a.b.0.incr.aof".to_owned(), None),
            ("a.b.x.incr.aof".to_owned(), None),
            ("a.b.1.incr.rdb".to_owned(), None),
            ("a.c.1.incr.aof".to_owned(), None),
            ("a.b.99999999999999999999.incr.aof".to_owned(), None),
        ];
        for (name, expected) in cases {
            assert_eq!(file_kind(p, &name), expected, "{name}");
        }
    }

    #[test]
    fn a_file_of_a_rewrite_belongs_to_one_log() {
        let folder = "logs";
        let log = "a.aof";
        let names = [
            rewrite_temporary(folder, log, 42),
            rewrite_done(folder, log, 42),
        ];
        assert_eq!(names[0], "temp-rewriteaof-logs.a.aof.42.aof");
        assert_eq!(names[1], "temp-rewriteaof-bg-logs.a.aof.42.aof");
        for name in &names {
            assert_eq!(rewriting_process(folder, log, name), Some(42), "{name}");
            for (folder, log) in [("logs", "b.aof"), ("other", "a.aof")] {
                assert_eq!(rewriting_process(folder, log, name), None, "{name}");
            }
        }
        for name in ["temp-rewriteaof-7.aof", "temp-rewriteaof-bg-7.aof"] {
            assert_eq!(rewriting_process(folder, log, name), Some(7), "{name}");
        }
        for name in ["temp-rewriteaof-bg-.aof", "temp-7.rdb", "dump.rdb"] {
            assert_eq!(rewriting_process(folder, log, name), None, "{name}");
        }
        let long = "x".repeat(255);
        assert!(rewrite_done(&long, &long, u32::MAX).len() <= 255);
    }

    #[test]
    fn the_format_of_a_base_file_follows_from_its_first_bytes() {
        assert_eq!(BaseFormat::of(b"REDIS0010"), BaseFormat::Rdb);
        assert_eq!(BaseFormat::of(b"VALKEY080"), BaseFormat::Rdb);
        assert_eq!(BaseFormat::of(b"*1\r\n"), BaseFormat::Commands);
        assert_eq!(BaseFormat::of(b""), BaseFormat::Commands);
    }
}
