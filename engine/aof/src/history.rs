//! The names of the files in a history directory, from which the dataset of any second can be restored.
//!
//! Shape: there is no index. A name says everything about its file, so a partial copy of the directory is valid or shows a gap.
//! Source: `docs/internals/formats/history.md`.

use crate::names::BaseFormat;
use std::fmt;
use std::ops::Range;

/// The name of the file that is being written.
pub const TEMPORARY: &str = "temp-history";

/// Identifies a log without a break. The later timelines of a server have higher numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeline(pub u64);

impl Timeline {
    /// The unix second in which it began, or a later one if its server had already used that second.
    #[must_use]
    pub const fn second(self) -> u64 {
        self.0 >> u32::BITS
    }
}

/// The role of the server that has written a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The timestamps say when the commands ran.
    Primary,
    /// The timestamps say when the commands arrived.
    Replica,
}

/// A part of the log: consecutive bytes of one incremental file. It can be empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Segment {
    /// The log that it belongs to.
    pub timeline: Timeline,
    /// The offset of its first byte in that log.
    pub start: u64,
    /// The unix seconds that can be restored from the log up to the end of this segment. There may be none.
    pub covers: Range<u64>,
    /// The sequence number of the incremental file.
    pub seq: u64,
    /// Its length in bytes.
    pub len: u64,
    /// Its [`FileChecksum`](crate::FileChecksum).
    pub checksum: u64,
    /// The role of the server during the covered seconds.
    pub role: Role,
}

/// A base file of the AOF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Base {
    /// The log that it belongs to.
    pub timeline: Timeline,
    /// The offset in that log of the first change that the base lacks.
    pub start: u64,
    /// The first unix second that may be restored from it.
    pub time: u64,
    /// The sequence number of the incremental file that follows it.
    pub seq: u64,
    /// Its length in bytes.
    pub len: u64,
    /// Its [`FileChecksum`](crate::FileChecksum).
    pub checksum: u64,
    /// How many [`ColdFile`]s belong to it.
    pub cold_files: u64,
    /// The format of its contents.
    pub format: BaseFormat,
}

/// A file of the cold store that a base needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdFile {
    /// The timeline of the base.
    pub timeline: Timeline,
    /// The `seq` of the base.
    pub seq: u64,
    /// Its length in bytes.
    pub len: u64,
    /// Its name in `tiered-dir`.
    pub name: String,
}

/// The files of a history directory. Each one displays as its name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Catalog {
    /// By timeline, and then oldest first.
    pub bases: Vec<Base>,
    /// By timeline, and then in the order of the log.
    pub segments: Vec<Segment>,
    /// In any order.
    pub cold_files: Vec<ColdFile>,
}

impl Catalog {
    /// Parses the `names` in a directory, and ignores those of other files.
    #[must_use]
    pub fn of(names: &[String]) -> Self {
        let mut catalog = Self {
            bases: parse_all(names, Base::parse),
            segments: parse_all(names, Segment::parse),
            cold_files: parse_all(names, ColdFile::parse),
        };
        catalog.bases.sort_by_key(|base| (base.timeline, base.seq));
        catalog.segments.sort_by_key(Segment::order);
        catalog
    }

    /// The cold files of `base` that are present.
    pub fn cold_files_of(&self, base: &Base) -> impl Iterator<Item = &ColdFile> {
        let owner = (base.timeline, base.seq);
        let all = self.cold_files.iter();
        all.filter(move |file| (file.timeline, file.seq) == owner)
    }
}

/// Accepts only names that display as they are spelled, because their files are opened by the displayed name.
fn parse_all<T: fmt::Display>(names: &[String], parse: fn(&str) -> Option<T>) -> Vec<T> {
    let exact = |name: &String| parse(name).filter(|file| file.to_string() == *name);
    names.iter().filter_map(exact).collect()
}

fn fields<const N: usize>(name: &str) -> Option<[&str; N]> {
    name.splitn(N, '.').collect::<Vec<_>>().try_into().ok()
}

fn hex(digits: &str) -> Option<u64> {
    u64::from_str_radix(digits, 16).ok()
}

impl Segment {
    /// The offset in the log at which the next segment starts.
    #[must_use]
    pub const fn end(&self) -> u64 {
        self.start.saturating_add(self.len)
    }

    const fn order(&self) -> (Timeline, [u64; 4]) {
        (
            self.timeline,
            [self.start, self.seq, self.len, self.covers.end],
        )
    }

    fn parse(name: &str) -> Option<Self> {
        let [timeline, seq, start, since, until, len, checksum, suffix] = fields(name)?;
        let role = match suffix {
            "primary.aof" => Role::Primary,
            "replica.aof" => Role::Replica,
            _ => return None,
        };
        Some(Self {
            timeline: Timeline(hex(timeline)?),
            start: start.parse().ok()?,
            covers: since.parse().ok()?..until.parse().ok()?,
            seq: seq.parse().ok()?,
            len: len.parse().ok()?,
            checksum: hex(checksum)?,
            role,
        })
    }
}

impl Base {
    fn parse(name: &str) -> Option<Self> {
        let [
            timeline,
            seq,
            start,
            time,
            cold_files,
            len,
            checksum,
            suffix,
        ] = fields(name)?;
        let format = match suffix {
            "base.rdb" => BaseFormat::Rdb,
            "base.aof" => BaseFormat::Commands,
            "base.checkpoint" => BaseFormat::Checkpoint,
            _ => return None,
        };
        Some(Self {
            timeline: Timeline(hex(timeline)?),
            start: start.parse().ok()?,
            time: time.parse().ok()?,
            seq: seq.parse().ok()?,
            len: len.parse().ok()?,
            checksum: hex(checksum)?,
            cold_files: cold_files.parse().ok()?,
            format,
        })
    }
}

impl ColdFile {
    fn parse(name: &str) -> Option<Self> {
        let [timeline, seq, "cold", len, name] = fields(name)? else {
            return None;
        };
        if matches!(name, "" | "." | "..") {
            return None;
        }
        Some(Self {
            timeline: Timeline(hex(timeline)?),
            seq: seq.parse().ok()?,
            len: len.parse().ok()?,
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

impl fmt::Display for Segment {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = match self.role {
            Role::Primary => "primary",
            Role::Replica => "replica",
        };
        write!(out, "{}.{}.{}.", self.timeline, self.seq, self.start)?;
        write!(out, "{}.{}.", self.covers.start, self.covers.end)?;
        write!(out, "{}.{:016x}.{role}.aof", self.len, self.checksum)
    }
}

impl fmt::Display for Base {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let format = match self.format {
            BaseFormat::Rdb => "rdb",
            BaseFormat::Commands => "aof",
            BaseFormat::Checkpoint => "checkpoint",
        };
        write!(out, "{}.{}.{}.", self.timeline, self.seq, self.start)?;
        write!(out, "{}.{}.", self.time, self.cold_files)?;
        write!(out, "{}.{:016x}.base.{format}", self.len, self.checksum)
    }
}

impl fmt::Display for ColdFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}.{}.cold.", self.timeline, self.seq)?;
        write!(out, "{}.{}", self.len, self.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_catalog_orders_its_files_and_ignores_others() {
        let names = [
            "6b37a8f012345678.10.90.105.110.7.00000000000000ff.replica.aof",
            "6b37a8f012345678.9.0.100.105.90.00000000000000ff.primary.aof",
            "6b37a8f012345678.9.0.100.1.88.00000000000000ff.base.checkpoint",
            "6b37a8f012345678.9.cold.4096.values.1",
            "6b37a8f012345678.9.cold.4096...",
            "6b37a8f012345678.+9.0.100.105.90.00000000000000ff.primary.aof",
            "6b37a8f012345678.9.0.100.105.90.00000000000000ff.primary.aof.partial",
            TEMPORARY,
        ];
        let catalog = Catalog::of(&names.map(str::to_owned));

        let ends: Vec<_> = catalog.segments.iter().map(Segment::end).collect();
        assert_eq!(ends, [90, 97]);
        assert_eq!(catalog.segments[1].covers, 105..110);
        let cold: Vec<_> = catalog.cold_files_of(&catalog.bases[0]).collect();
        assert_eq!(cold.len(), 1);
        assert_eq!(cold[0].name, "values.1");
    }
}
