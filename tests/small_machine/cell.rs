//! A cell of the suite: one choice from each of six tables.
//!
//! The subject is the server that has the small machine. The first choice of each condition is the harmless one.

use std::fmt;

use crate::shape::{SHAPES, Shape};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Operation {
    /// Nothing but the filling, with which the other operations begin too.
    Fill,
    /// `FLUSHALL`, and the same data again.
    Refill,
    Save,
    Rewrite,
    /// The subject is the primary in a full resync.
    Serve,
    /// The subject is the replica in a full resync, and holds an older copy.
    Follow,
    /// The subject's primary crashes, and returns without its last write.
    PrimaryCrash,
    /// A restart from a snapshot.
    Load,
    /// A restart from an AOF of commands.
    Replay,
}

const OPERATIONS: [(&str, Operation); 9] = [
    ("fill", Operation::Fill),
    ("refill", Operation::Refill),
    ("save", Operation::Save),
    ("rewrite", Operation::Rewrite),
    ("serve", Operation::Serve),
    ("follow", Operation::Follow),
    ("primary-crash", Operation::PrimaryCrash),
    ("load", Operation::Load),
    ("replay", Operation::Replay),
];

/// How often a client writes to the data during a save, a rewrite or a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    Light,
    Steady,
}

const WRITES: [(&str, Writes); 2] = [
    ("light-writes", Writes::Light),
    ("steady-writes", Writes::Steady),
];

/// The way from the primary to the receiver of a full resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Link {
    Fast,
    /// It crawls for the first megabytes, and then recovers.
    Slow,
}

const LINKS: [(&str, Link); 2] = [("fast-link", Link::Fast), ("slow-link", Link::Slow)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Topology {
    /// A primary, with a replica if the operation needs one.
    Plain,
    /// Three `quorum-members`. Redis runs as a primary with two replicas, each with an AOF.
    Members,
}

const TOPOLOGIES: [(&str, Topology); 2] = [
    ("no-members", Topology::Plain),
    ("members", Topology::Members),
];

/// What the subject has as its `dir`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disk {
    Roomy,
    /// It has only the space that the sizing guide asks for.
    Small,
    ReadOnly,
    /// Its files count towards the memory limit.
    Tmpfs,
}

const DISKS: [(&str, Disk); 4] = [
    ("roomy-disk", Disk::Roomy),
    ("small-disk", Disk::Small),
    ("read-only-disk", Disk::ReadOnly),
    ("tmpfs", Disk::Tmpfs),
];

const TABLES: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) shape: Shape,
    pub(crate) operation: Operation,
    pub(crate) writes: Writes,
    pub(crate) link: Link,
    pub(crate) topology: Topology,
    pub(crate) disk: Disk,
    pub(crate) names: [&'static str; TABLES],
}

impl Cell {
    /// All cells that make sense, in the order of the tables.
    pub(crate) fn all() -> Vec<Self> {
        let sizes = tables().map(|table| table.len());
        let nth = |mut number: usize| {
            let mut positions = [0; TABLES];
            for (position, size) in positions.iter_mut().zip(sizes).rev() {
                *position = number % size;
                number /= size;
            }
            Self::at(positions)
        };

        let cells = (0..sizes.iter().product()).map(nth);
        cells.filter(|cell| cell.makes_sense()).collect()
    }

    fn at([shape, operation, writes, link, topology, disk]: [usize; TABLES]) -> Self {
        Self {
            shape: SHAPES[shape].1,
            operation: OPERATIONS[operation].1,
            writes: WRITES[writes].1,
            link: LINKS[link].1,
            topology: TOPOLOGIES[topology].1,
            disk: DISKS[disk].1,
            names: [
                SHAPES[shape].0,
                OPERATIONS[operation].0,
                WRITES[writes].0,
                LINKS[link].0,
                TOPOLOGIES[topology].0,
                DISKS[disk].0,
            ],
        }
    }

    /// Whether each choice has an effect, and Redis can finish if it has enough memory.
    fn makes_sense(self) -> bool {
        use Operation::{Fill, Load, PrimaryCrash, Refill, Rewrite, Save};

        let only_fills = matches!(self.operation, Fill | Refill);
        let has_writer = self.has_resync() || matches!(self.operation, Save | Rewrite);
        // Members start from their AOF, so they load no snapshot and lose no write.
        let suits_members = !matches!(self.operation, Load | PrimaryCrash);
        let suits_disk = match self.disk {
            Disk::Roomy => true,
            Disk::Small | Disk::Tmpfs => !only_fills,
            Disk::ReadOnly => self.has_resync() && !self.starts_with_aof(),
        };

        // Once it has grown, that string is like the bitmap.
        let suits_shape = self.shape != Shape::GrowingString || only_fills;

        suits_shape
            && suits_disk
            && (self.writes == Writes::Light || has_writer)
            && (self.link == Link::Fast || self.has_resync())
            && (self.topology == Topology::Plain || suits_members)
    }

    /// Whether the cell has all the names in `selection`, which spaces separate.
    pub(crate) fn matches(self, selection: &str) -> bool {
        let mut names = selection.split_whitespace();
        names.all(|name| self.names.contains(&name))
    }

    pub(crate) fn has_resync(self) -> bool {
        self.operation == Operation::Serve || self.subject_is_replica()
    }

    pub(crate) fn subject_is_replica(self) -> bool {
        matches!(self.operation, Operation::Follow | Operation::PrimaryCrash)
    }

    /// Whether the AOF is on before the filling. Otherwise, a rewrite is the one that turns it on.
    pub(crate) fn starts_with_aof(self) -> bool {
        self.topology == Topology::Members
            || self.operation == Operation::Replay
            || (self.operation == Operation::Rewrite && self.disk == Disk::Small)
    }

    /// Whether the subject has a disk on which a snapshot fits and takes no memory.
    pub(crate) fn has_usable_disk(self) -> bool {
        matches!(self.disk, Disk::Roomy | Disk::Small)
    }
}

/// The syntax of `DOVETAIL_CELLS`, so that a cell can be repeated.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names.join(" "))
    }
}

/// The names in each of the tables.
pub(crate) fn tables() -> [Vec<&'static str>; TABLES] {
    [
        SHAPES.map(|(name, _)| name).to_vec(),
        OPERATIONS.map(|(name, _)| name).to_vec(),
        WRITES.map(|(name, _)| name).to_vec(),
        LINKS.map(|(name, _)| name).to_vec(),
        TOPOLOGIES.map(|(name, _)| name).to_vec(),
        DISKS.map(|(name, _)| name).to_vec(),
    ]
}
