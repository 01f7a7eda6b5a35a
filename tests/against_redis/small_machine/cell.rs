//! A cell of the suite: one choice from each table. The first four tables make its shape.
//!
//! The subject is the server that has the small machine. The first choice of each condition is the harmless one.

use std::fmt;
use std::sync::LazyLock;

use anyhow::{Result, ensure};

use crate::burst::{Burst, SHARES, WAYS, Way};
use crate::commands::COMMANDS;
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
const AMOUNTS: [(&str, Amount); 4] = [
    ("128-mb", amount(128, 0, 0)),
    ("64-mb", amount(64, 0, 0)),
    ("48-mb-among-keys", amount(48, 40_000, 0)),
    ("96-mb-beside-a-list", amount(96, 0, 2500)),
];

const fn amount(megabytes: usize, other_keys: usize, list_elements: usize) -> Amount {
    Amount {
        bytes: megabytes * 1_000_000,
        other_keys,
        list_elements,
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
    /// The subject is a replica, and saves while its primary takes the writes.
    ReplicaSave,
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

const OPERATIONS: [(&str, Operation); 14] = [
    ("fill", Operation::Fill),
    ("refill", Operation::Refill),
    ("save", Operation::Save),
    ("rewrite", Operation::Rewrite),
    ("replica-save", Operation::ReplicaSave),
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

/// How a client sends small writes during a save, a rewrite or a resync.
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
    /// Light writes by a script that computes the name of its key.
    ComputedKeys,
    /// Light writes to a queue, from which a blocked `BLMOVE` takes each into a list.
    BlockedMoves,
}

const WAYS_TO_WRITE: [(&str, Writes); 7] = [
    ("light-writes", Writes::Light),
    ("steady-writes", Writes::Steady),
    ("transactions", Writes::Transactions),
    ("madd", Writes::Madd),
    ("undeclared-keys", Writes::UndeclaredKeys),
    ("computed-keys", Writes::ComputedKeys),
    ("blocked-moves", Writes::BlockedMoves),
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

/// The names of the smallest machines, in ascending order. A cell begins with one of them.
const MEMORIES: [&str; 3] = ["tight-memory", "more-memory", "ample-memory"];

pub(crate) const TABLES: usize = 13;
pub(crate) const SHAPE_TABLES: usize = 4;

/// The positions of the tables. Whether a choice makes sense depends only on those of earlier tables.
pub(crate) const TYPE: usize = 0;
pub(crate) const VALUES: usize = 1;
const TEXT: usize = 2;
const AMOUNT: usize = 3;
const OPERATION: usize = 4;
const WRITES: usize = 5;
const LINK: usize = 6;
const TOPOLOGY: usize = 7;
const DISK: usize = 8;
pub(crate) const BURST: usize = 9;
const WAY: usize = 10;
const SHARE: usize = 11;
const MEMORY: usize = 12;

/// The tables whose first choice should be the most frequent.
pub(crate) const CONDITIONS: [usize; 5] = [WRITES, LINK, TOPOLOGY, DISK, MEMORY];

/// The names in each of the tables.
pub(crate) static NAMES: LazyLock<[Vec<&str>; TABLES]> = LazyLock::new(|| {
    let commands = COMMANDS.iter().map(|command| command.name);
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
        ["no-burst"].into_iter().chain(commands).collect(),
        WAYS.map(|(name, _)| name).to_vec(),
        SHARES.map(|(name, _)| name).to_vec(),
        MEMORIES.to_vec(),
    ]
});

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell {
    pub(crate) shape: Shape,
    pub(crate) operation: Operation,
    pub(crate) writes: Writes,
    pub(crate) link: Link,
    pub(crate) topology: Topology,
    pub(crate) disk: Disk,
    pub(crate) burst: Option<Burst>,
    /// How many of the smallest machines it leaves out.
    pub(crate) skipped_machines: usize,
    pub(crate) names: [&'static str; TABLES],
    positions: [usize; TABLES],
}

impl Cell {
    /// For each shape, the cell that only fills a single server.
    pub(crate) fn all_shapes() -> Vec<Self> {
        let mut cells = vec![Self::at([0; TABLES])];
        for (table, names) in NAMES.iter().enumerate().take(SHAPE_TABLES) {
            let variations = |cell: Self| (0..names.len()).map(move |nth| cell.with(table, nth));
            cells = cells.into_iter().flat_map(variations).collect();
        }
        cells.retain(|cell| cell.makes_sense());
        cells
    }

    /// For each table, the position of the name that `selection` has from it.
    pub(crate) fn positions_in(selection: &str) -> [Option<usize>; TABLES] {
        let is_named = |name: &&str| selection.split_whitespace().any(|word| word == *name);
        NAMES
            .each_ref()
            .map(|table| table.iter().position(is_named))
    }

    /// The cell with the names in `selection`, and with the first choice of each other table.
    pub(crate) fn named(selection: &str) -> Result<Self> {
        let cell = Self::at(Self::positions_in(selection).map(Option::unwrap_or_default));
        ensure!(
            cell.matches(selection),
            "no cell has all of {selection:?}; a cell has one name from each of {:?}",
            *NAMES
        );
        ensure!(cell.makes_sense(), "the cell `{cell}` makes no sense");
        Ok(cell)
    }

    /// This cell, with another choice from one table.
    pub(crate) fn with(mut self, table: usize, position: usize) -> Self {
        self.positions[table] = position;
        Self::at(self.positions)
    }

    /// The cell that only fills a single server with the same shape.
    pub(crate) fn only_filling(mut self) -> Self {
        self.positions[SHAPE_TABLES..].fill(0);
        Self::at(self.positions)
    }

    fn at(positions: [usize; TABLES]) -> Self {
        let shape = Shape {
            of: TYPES[positions[TYPE]],
            values: COUNTS[positions[VALUES]].1,
            text_bytes: TEXTS[positions[TEXT]].1,
            amount: AMOUNTS[positions[AMOUNT]].1,
        };
        let burst = positions[BURST].checked_sub(1).map(|command| Burst {
            command: COMMANDS[command],
            way: WAYS[positions[WAY]].1,
            digits: SHARES[positions[SHARE]].1,
            shape,
        });
        Self {
            shape,
            operation: OPERATIONS[positions[OPERATION]].1,
            writes: WAYS_TO_WRITE[positions[WRITES]].1,
            link: LINKS[positions[LINK]].1,
            topology: TOPOLOGIES[positions[TOPOLOGY]].1,
            disk: DISKS[positions[DISK]].1,
            burst,
            skipped_machines: positions[MEMORY],
            names: std::array::from_fn(|table| NAMES[table][positions[table]]),
            positions,
        }
    }

    /// Whether each choice has an effect, and Redis can finish if it has enough memory.
    pub(crate) fn makes_sense(self) -> bool {
        // Members start from their AOF, so they load no snapshot and lose no write.
        let suits_members = (self.persists() || self.only_fills())
            && !matches!(self.operation, Operation::Load | Operation::PrimaryCrash);

        self.shape.makes_sense()
            && self.operation_suits_shape()
            && self.writes_make_sense()
            && self.disk_makes_sense()
            && self.burst_makes_sense()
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
        match self.writes {
            Writes::Light => true,
            Writes::Steady => self.subject_writes_snapshot() || self.has_resync(),
            // The receiver of a full resync gets the others like any writes.
            _ if !self.subject_writes_snapshot() => false,
            Writes::UndeclaredKeys | Writes::ComputedKeys => true,
            Writes::Transactions => self.shape.values > 1,
            Writes::Madd => self.shape.of.element == Element::Sample,
            Writes::BlockedMoves => self.shape.of.name == "list",
        }
    }

    fn burst_makes_sense(self) -> bool {
        let Some(burst) = self.burst else {
            return self.positions[WAY] == 0 && self.positions[SHARE] == 0;
        };

        let suits_disk = match self.disk {
            // Their space is made for the data of the filling.
            Disk::Small | Disk::Tmpfs => false,
            // An AOF would need many times as long for the burst as for the snapshot.
            Disk::Throttled => burst.way != Way::Saturating || !self.propagates(),
            _ => true,
        };
        self.subject_writes_snapshot() && suits_disk && burst.makes_sense()
    }

    fn disk_makes_sense(self) -> bool {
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
            Disk::Throttled => self.subject_writes_snapshot(),
            // With an AOF, Redis pauses with its disk.
            Disk::Pausing => self.operation == Operation::Save && !self.starts_with_aof(),
        }
    }

    fn only_fills(self) -> bool {
        matches!(self.operation, Operation::Fill | Operation::Refill)
    }

    fn subject_writes_snapshot(self) -> bool {
        use Operation::{ReplicaSave, Rewrite, Save, Serve};
        matches!(self.operation, Save | Rewrite | ReplicaSave | Serve)
    }

    /// Whether the operation writes or loads a snapshot or an AOF.
    pub(crate) fn persists(self) -> bool {
        self.subject_writes_snapshot()
            || self.has_resync()
            || matches!(self.operation, Operation::Load | Operation::Replay)
    }

    /// Whether the writes during the operation go to an AOF or a replica.
    pub(crate) fn propagates(self) -> bool {
        self.operation != Operation::Save || self.starts_with_aof()
    }

    /// Whether the operation leaves a snapshot in the folder of Redis.
    pub(crate) fn asks_for_snapshot_file(self) -> bool {
        self.subject_is_replica()
            || matches!(self.operation, Operation::Save | Operation::Load)
            || (self.operation == Operation::Rewrite && self.disk == Disk::Small)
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
        use Operation::{Follow, PrimaryCrash, Serve};
        matches!(self.operation, Serve | Follow | PrimaryCrash)
    }

    pub(crate) fn subject_is_replica(self) -> bool {
        use Operation::{Follow, PrimaryCrash, ReplicaSave};
        matches!(self.operation, Follow | PrimaryCrash | ReplicaSave)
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

impl PartialEq for Cell {
    fn eq(&self, other: &Self) -> bool {
        self.positions == other.positions
    }
}

/// The syntax of `DOVETAIL_CELLS`, so that a cell can be repeated.
impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let matters = |table: &usize| self.burst.is_some() || !matches!(*table, WAY | SHARE);
        let names = (0..TABLES).filter(matters).map(|table| self.names[table]);
        f.write_str(&Vec::from_iter(names).join(" "))
    }
}
