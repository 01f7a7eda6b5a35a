//! A cell of the suite: one choice from each table. The first four tables make its shape.
//!
//! The subject is the server that has the small machine. The first choice of each condition is the harmless one.

use std::fmt;
use std::ops::Range;

use anyhow::{Result, ensure};

use crate::shape::{Amount, HUGE_BYTES, Shape, TYPICAL_BYTES};
use crate::types::{Element, GROWING_STRING, TYPES};

const COUNTS: [(&str, usize); 7] = [
    ("1-value", 1),
    ("2-values", 2),
    ("16-values", 16),
    ("160-values", 160),
    ("1600-values", 1600),
    ("16000-values", 16_000),
    ("160000-values", 160_000),
];

const TEXTS: [(&str, usize); 4] = [
    ("typical-elements", TYPICAL_BYTES),
    ("tiny-elements", 80),
    ("large-elements", 8000),
    ("huge-elements", HUGE_BYTES),
];

/// The first is enough for the quarter in the guide's rule to count.
const AMOUNTS: [(&str, Amount); 3] = [
    ("128-mb", amount(128, 0)),
    ("64-mb", amount(64, 0)),
    ("48-mb-among-keys", amount(48, 40_000)),
];

const fn amount(megabytes: usize, other_keys: usize) -> Amount {
    Amount {
        bytes: megabytes * 1_000_000,
        other_keys,
    }
}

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
    /// One request whose reply is a whole value.
    Dump,
    /// `SORT ... ALPHA STORE` of a whole value.
    Sort,
    /// The subject is a full cache, into which many clients pipe requests.
    BulkLoaders,
    /// The subject is a full cache, and some clients do not read their replies.
    StalledReaders,
}

const OPERATIONS: [(&str, Operation); 13] = [
    ("fill", Operation::Fill),
    ("refill", Operation::Refill),
    ("save", Operation::Save),
    ("rewrite", Operation::Rewrite),
    ("serve", Operation::Serve),
    ("follow", Operation::Follow),
    ("primary-crash", Operation::PrimaryCrash),
    ("load", Operation::Load),
    ("replay", Operation::Replay),
    ("dump", Operation::Dump),
    ("sort", Operation::Sort),
    ("bulk-loaders", Operation::BulkLoaders),
    ("stalled-readers", Operation::StalledReaders),
];

/// How a client writes to the data during a save, a rewrite or a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Writes {
    Light,
    Steady,
    /// Each writes to hundreds of values, or to all.
    Transactions,
    /// The same with `TS.MADD`.
    Madd,
    /// Light writes by a script that gets its key in `ARGV`.
    UndeclaredKeys,
    /// Light writes to half of the values, while the others expire.
    Expiry,
}

const WAYS_TO_WRITE: [(&str, Writes); 6] = [
    ("light-writes", Writes::Light),
    ("steady-writes", Writes::Steady),
    ("transactions", Writes::Transactions),
    ("madd", Writes::Madd),
    ("undeclared-keys", Writes::UndeclaredKeys),
    ("expiry", Writes::Expiry),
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
    /// During the operation, it needs some seconds for a snapshot.
    Throttled,
    /// It is throttled, and takes no write for a while after the save has begun.
    Pausing,
}

const DISKS: [(&str, Disk); 6] = [
    ("roomy-disk", Disk::Roomy),
    ("small-disk", Disk::Small),
    ("read-only-disk", Disk::ReadOnly),
    ("tmpfs", Disk::Tmpfs),
    ("throttled-disk", Disk::Throttled),
    ("pausing-disk", Disk::Pausing),
];

pub(crate) const TABLES: usize = 9;
pub(crate) const SHAPE_TABLES: usize = 4;

/// The positions of some tables.
pub(crate) const TYPE: usize = 0;
pub(crate) const VALUES: usize = 1;
pub(crate) const OPERATION: usize = 4;
pub(crate) const WRITES: usize = 5;
pub(crate) const DISK: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    pub(crate) shape: Shape,
    pub(crate) operation: Operation,
    pub(crate) writes: Writes,
    pub(crate) link: Link,
    pub(crate) topology: Topology,
    pub(crate) disk: Disk,
    pub(crate) names: [&'static str; TABLES],
    positions: [usize; TABLES],
}

impl Cell {
    /// The first choice of each table.
    pub(crate) fn first() -> Self {
        Self::at([0; TABLES])
    }

    /// The cell with the names in `selection`, and with the first choice of each other table.
    pub(crate) fn named(selection: &str) -> Result<Self> {
        let is_named = |name: &&str| selection.split_whitespace().any(|word| word == *name);
        let cell = Self::at(tables().map(|table| table.iter().position(is_named).unwrap_or(0)));
        ensure!(
            cell.matches(selection),
            "no cell has all of {selection:?}; a cell has one name from each of {:?}",
            tables()
        );
        ensure!(cell.makes_sense(), "the cell `{cell}` makes no sense");
        Ok(cell)
    }

    /// All cells that make sense, and differ from this one only in these tables.
    pub(crate) fn variations(self, varied: Range<usize>) -> Vec<Self> {
        let sizes = tables().map(|table| table.len());
        let nth = |mut number: usize| {
            let mut positions = self.positions;
            for table in varied.clone() {
                positions[table] = number % sizes[table];
                number /= sizes[table];
            }
            Self::at(positions)
        };

        let cells = (0..sizes[varied.clone()].iter().product()).map(nth);
        cells.filter(|cell| cell.makes_sense()).collect()
    }

    /// The cell that only fills a single server with the same shape.
    pub(crate) fn only_filling(mut self) -> Self {
        self.positions[SHAPE_TABLES..].fill(0);
        Self::at(self.positions)
    }

    fn at(positions: [usize; TABLES]) -> Self {
        let [
            of,
            values,
            text,
            amount,
            operation,
            writes,
            link,
            topology,
            disk,
        ] = positions;
        Self {
            shape: Shape {
                of: TYPES[of],
                values: COUNTS[values].1,
                text_bytes: TEXTS[text].1,
                amount: AMOUNTS[amount].1,
            },
            operation: OPERATIONS[operation].1,
            writes: WAYS_TO_WRITE[writes].1,
            link: LINKS[link].1,
            topology: TOPOLOGIES[topology].1,
            disk: DISKS[disk].1,
            names: [
                TYPES[of].name,
                COUNTS[values].0,
                TEXTS[text].0,
                AMOUNTS[amount].0,
                OPERATIONS[operation].0,
                WAYS_TO_WRITE[writes].0,
                LINKS[link].0,
                TOPOLOGIES[topology].0,
                DISKS[disk].0,
            ],
            positions,
        }
    }

    /// Whether each choice has an effect, and Redis can finish if it has enough memory.
    fn makes_sense(self) -> bool {
        // Members start from their AOF, so they load no snapshot and lose no write.
        let suits_members = (self.persists() || self.only_fills())
            && !matches!(self.operation, Operation::Load | Operation::PrimaryCrash);

        self.shape.makes_sense()
            && self.operation_suits_shape()
            && self.writes_make_sense()
            && self.disk_makes_sense()
            && (self.link == Link::Fast || self.has_resync())
            && (self.topology == Topology::Plain || suits_members)
    }

    fn operation_suits_shape(self) -> bool {
        let Shape { of, values, .. } = self.shape;
        match self.operation {
            Operation::Fill | Operation::Refill => true,
            // Once it has grown, that string is like the bitmap.
            _ if of == GROWING_STRING => false,
            Operation::Dump => values <= 2,
            Operation::Sort => values <= 2 && matches!(of.name, "list" | "set" | "zset"),
            Operation::BulkLoaders | Operation::StalledReaders => of.element == Element::Whole,
            _ => true,
        }
    }

    fn writes_make_sense(self) -> bool {
        let has_snapshot =
            self.has_resync() || matches!(self.operation, Operation::Save | Operation::Rewrite);
        match self.writes {
            Writes::Light => true,
            Writes::Steady => has_snapshot,
            // A replica gets these like any other writes.
            _ if !has_snapshot || self.subject_is_replica() => false,
            Writes::UndeclaredKeys => true,
            Writes::Transactions | Writes::Expiry => self.shape.values > 1,
            Writes::Madd => self.shape.of.element == Element::Sample,
        }
    }

    fn disk_makes_sense(self) -> bool {
        use Operation::{Rewrite, Save, Serve};

        let is_of_module = self.shape.of.is_of_module;
        match self.disk {
            Disk::Roomy => true,
            // The guide's rule needs the automatic rewrites if the commands are much larger than their data.
            Disk::Small => {
                self.persists() && !is_of_module && self.shape.text_bytes >= TYPICAL_BYTES
            }
            // A cache then makes no last save.
            Disk::Tmpfs => self.persists() || self.is_cache(),
            // The Redis that has the modules cannot drop its data before a diskless load.
            Disk::ReadOnly => self.has_resync() && !self.starts_with_aof() && !is_of_module,
            Disk::Throttled => matches!(self.operation, Save | Rewrite | Serve),
            // With an AOF, Redis pauses with its disk.
            Disk::Pausing => self.operation == Save && !self.starts_with_aof(),
        }
    }

    fn only_fills(self) -> bool {
        matches!(self.operation, Operation::Fill | Operation::Refill)
    }

    /// Whether the operation writes or loads a snapshot or an AOF.
    pub(crate) fn persists(self) -> bool {
        use Operation::{Load, Replay, Rewrite, Save};
        self.has_resync() || matches!(self.operation, Save | Rewrite | Load | Replay)
    }

    /// Whether the subject has a `maxmemory`, and evicts.
    pub(crate) fn is_cache(self) -> bool {
        matches!(
            self.operation,
            Operation::BulkLoaders | Operation::StalledReaders
        )
    }

    pub(crate) fn has_slow_disk(self) -> bool {
        matches!(self.disk, Disk::Throttled | Disk::Pausing)
    }

    /// Whether the cell spends most of its time waiting for a disk or a link.
    pub(crate) fn mostly_waits(self) -> bool {
        self.has_slow_disk() || self.link == Link::Slow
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
        !matches!(self.disk, Disk::ReadOnly | Disk::Tmpfs)
    }
}

/// The syntax of `DOVETAIL_CELLS`, so that a cell can be repeated.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.names.join(" "))
    }
}

/// The names in each of the tables.
fn tables() -> [Vec<&'static str>; TABLES] {
    [
        TYPES.map(|of| of.name).to_vec(),
        COUNTS.map(|(name, _)| name).to_vec(),
        TEXTS.map(|(name, _)| name).to_vec(),
        AMOUNTS.map(|(name, _)| name).to_vec(),
        OPERATIONS.map(|(name, _)| name).to_vec(),
        WAYS_TO_WRITE.map(|(name, _)| name).to_vec(),
        LINKS.map(|(name, _)| name).to_vec(),
        TOPOLOGIES.map(|(name, _)| name).to_vec(),
        DISKS.map(|(name, _)| name).to_vec(),
    ]
}
