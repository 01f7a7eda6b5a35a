//! The rows of a run: which scenario is cut how often, with which disk, on which file system.

use std::fmt;

use crate::machine::FileSystem::{self, Btrfs, Ext4, Xfs};
use crate::machine::Volume;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The single server under `appendfsync no`. If it loses no write, the cuts prove nothing.
    Control,
    Single,
    FailedWrite,
    Shard,
    Replica,
    Backup,
}

/// The value of the directive `disk`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    System,
    Direct,
    /// Whatever the user's command says.
    Given,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Row {
    pub(crate) kind: Kind,
    pub(crate) disk: Disk,
    pub(crate) volume: Volume,
    pub(crate) cuts: usize,
}

impl Row {
    fn new(
        kind: Kind,
        disk: Disk,
        (file_system, sector_bytes): (FileSystem, usize),
        cuts: usize,
    ) -> Self {
        let volume = Volume {
            file_system,
            sector_bytes,
        };
        Self {
            kind,
            disk,
            volume,
            cuts,
        }
    }

    /// Whether the row's name has all words of one of the alternatives in `selection`, which commas separate.
    pub(crate) fn is_in(&self, selection: &str) -> bool {
        let name = self.to_string();
        let has = |word| name.split_whitespace().any(|own| own == word);
        selection
            .split(',')
            .any(|words| words.split_whitespace().all(has))
    }
}

impl fmt::Display for Row {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            Kind::Control => "control",
            Kind::Single => "single",
            Kind::FailedWrite => "failed-write",
            Kind::Shard => "shard",
            Kind::Replica => "replica",
            Kind::Backup => "backup",
        };
        let disk = match self.disk {
            Disk::System => "system",
            Disk::Direct => "direct",
            Disk::Given => "given",
        };
        let (file_system, sector) = (self.volume.file_system.name(), self.volume.sector_bytes);
        write!(out, "{kind:<14}{disk:<8}{file_system:<13}{sector:>6}")
    }
}

/// Every row, with the slow ones first. A single server gets over 500 cuts with each disk, and so does a shard.
pub(crate) fn long(disks: &[Disk]) -> Vec<Row> {
    const TWO: &[(FileSystem, usize)] = &[(Ext4, 512), (Xfs, 4096)];
    // Btrfs gets only large sectors, because its superblock has 4,096 bytes and must not be torn.
    const ALL: &[(FileSystem, usize)] = &[
        (Ext4, 512),
        (Ext4, 4096),
        (Xfs, 512),
        (Xfs, 4096),
        (Btrfs, 4096),
    ];

    let mut rows = Vec::new();
    for (kind, volumes, cuts) in [
        (Kind::Shard, TWO, 140),
        (Kind::Replica, TWO, 60),
        (Kind::Single, ALL, 140),
        (Kind::Backup, TWO, 60),
        (Kind::FailedWrite, TWO, 20),
    ] {
        for disk in disks {
            let supported = volumes
                .iter()
                .filter(|volume| *disk != Disk::Direct || volume.0 != Btrfs);
            rows.extend(supported.map(|volume| Row::new(kind, *disk, *volume, cuts)));
        }
    }
    rows
}

/// Each scenario with each disk, on the one file system that every machine has.
pub(crate) fn short(disks: &[Disk]) -> Vec<Row> {
    let mut rows = long(disks);
    rows.retain(|row| row.is_in("ext4 512"));
    for row in &mut rows {
        row.cuts = if row.kind == Kind::Single { 30 } else { 10 };
    }
    rows
}

pub(crate) fn control(disk: Disk) -> Row {
    Row::new(Kind::Control, disk, (Ext4, 512), 5)
}

#[cfg(test)]
mod tests {
    use super::{Disk, long};

    #[test]
    fn each_disk_and_the_shard_get_500_cuts() {
        for selection in ["single system", "single direct", "shard"] {
            let mut rows = long(&[Disk::System, Disk::Direct]);
            rows.retain(|row| row.is_in(selection));
            let cuts: usize = rows.iter().map(|row| row.cuts).sum();
            assert!((500..1000).contains(&cuts), "{selection}: {cuts}");
        }
    }
}
