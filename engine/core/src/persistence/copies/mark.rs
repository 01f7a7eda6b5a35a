//! The mark in the header of a snapshot or base file, which relates it to the other copy of the dataset.

use dovetail_aof::FileChecksum;
use dovetail_base::Now;
use std::fmt;

/// The name of the aux field. A base file of commands has an annotation that begins with this name and a space.
pub(in crate::persistence) const MARK_FIELD: &str = "other-copy";

/// Identifies a snapshot or base file by its header. The writer knows it in advance, and files of Redis have one too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stamp(u64);

impl Stamp {
    pub(super) fn of(bytes: &[u8]) -> Self {
        Self(FileChecksum::of(bytes))
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        u64::from_str_radix(text, 16).ok().map(Self)
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:016x}", self.0)
    }
}

/// The fields of a header that tell files apart. A base file of commands has only a mark.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Header {
    pub(super) unix_secs: u64,
    pub(super) used_memory: u64,
    pub(super) mark: Option<Mark>,
}

impl Header {
    pub(super) fn stamp(&self) -> Stamp {
        let mark = self.mark.map(|mark| mark.to_string()).unwrap_or_default();
        Stamp::of(format!("{} {} {mark}", self.unix_secs, self.used_memory).as_bytes())
    }
}

/// What a file has beyond the other copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Lead {
    /// Nothing: the AOF was on, and had all changes.
    Level,
    /// At most changes that were on their way to the AOF.
    Pending,
    /// Changes that the other copy never gets.
    Ahead,
    /// The other copy was no longer written, but no change is known since.
    Unknown,
}

impl Lead {
    const ALL: [Self; 4] = [Self::Level, Self::Pending, Self::Ahead, Self::Unknown];

    const fn keyword(self) -> &'static str {
        match self {
            Self::Level => "level",
            Self::Pending => "pending",
            Self::Ahead => "ahead",
            Self::Unknown => "unknown",
        }
    }
}

/// Says that a file supersedes the other copy, as that was when the save began.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::persistence) struct Mark {
    /// The stamp of the other copy. That of an AOF is the stamp of its first file.
    pub(super) stamp: Stamp,
    /// The length of all files of the AOF. 0 if the other copy is the snapshot.
    pub(super) aof_bytes: u64,
    pub(super) lead: Lead,
}

impl Mark {
    /// The mark of an AOF that begins empty. It names no snapshot, but gives each such AOF a stamp of its own.
    pub(in crate::persistence) const fn of_empty_base(now: Now) -> Self {
        Self {
            stamp: Stamp(now.unix_us),
            aof_bytes: 0,
            lead: Lead::Unknown,
        }
    }

    pub(super) fn parse(text: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(text).ok()?.split_ascii_whitespace();
        let stamp = Stamp::parse(words.next()?)?;
        let aof_bytes = words.next()?.parse().ok()?;
        let keyword = words.next()?;
        let lead = Lead::ALL
            .into_iter()
            .find(|lead| lead.keyword() == keyword)?;
        Some(Self {
            stamp,
            aof_bytes,
            lead,
        })
    }
}

impl fmt::Display for Mark {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{} {} {}",
            self.stamp,
            self.aof_bytes,
            self.lead.keyword()
        )
    }
}
