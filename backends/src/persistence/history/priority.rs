//! Decides what the history keeps, by one order of priority (decision 0069).
//!
//! 1. The age limit.
//! 2. Room for the next snapshot and rewrite of the live data.
//! 3. The pin.
//! 4. The rest, which is thinned out to fit the size.
//!
//! Not here: the disk. [`plan`] is a pure function, and `expiry` supplies its input and removes the files.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

/// A generation ends after this share of the age or the size.
pub(super) const GENERATIONS: u64 = 4;
/// At most this many bases without a log stay between the oldest and the newest one.
const SPARE_BASES_MAX: usize = 32;
/// Archiving leaves this much free for a burst of writes, but no more than a share of the disk.
const HEADROOM_BYTES: u64 = 1 << 30;
const HEADROOM_SHARE: u64 = 10;

/// A base, and the log up to the next one.
#[derive(Clone, Debug)]
pub(super) struct Generation {
    /// The unix second of the base, and the one at which the log ends.
    pub(super) time: u64,
    pub(super) end: u64,
    /// The base file and its cold files.
    pub(super) files: Vec<File>,
    /// Whether the base has no data, like the first one of a new server.
    pub(super) is_base_empty: bool,
    /// The length of the pinned log, if this is the pinned base.
    pub(super) pinned_bytes: Option<u64>,
    /// The length of the rest of the log.
    pub(super) log_bytes: u64,
}

/// A file of a base.
#[derive(Clone, Copy, Debug)]
pub(super) struct File {
    /// Links to the same file have the same ID.
    pub(super) id: usize,
    pub(super) len: u64,
    /// False if it also has a name outside the history.
    pub(super) frees_space: bool,
}

/// The file system of the history. The sizes of the live data are 0 if they are on another one.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Volume {
    pub(super) total: u64,
    pub(super) free: u64,
    /// The AOF and the snapshot.
    pub(super) live_bytes: u64,
    /// The size of the last snapshot or base file, and a generous estimate of the next one.
    pub(super) last_save: u64,
    pub(super) next_save: u64,
    pub(super) is_saving: bool,
    /// How much the AOF may grow before the next plan.
    pub(super) growth: u64,
}

/// What a plan depends on, apart from the files of the history.
#[derive(Clone, Copy, Debug)]
pub(super) struct Limits {
    /// The first unix second that the operator wants to be restorable.
    pub(super) oldest_wanted: u64,
    pub(super) bytes: u64,
    /// The length of the base that the history needs in order to go on.
    pub(super) next_base: u64,
    pub(super) volume: Volume,
}

/// How much of a generation stays. Each level includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Keep {
    Nothing,
    Base,
    PinnedLog,
    All,
}

/// The result of [`plan`].
#[derive(Debug)]
pub(super) struct Plan {
    /// One entry for each generation.
    pub(super) keep: Vec<Keep>,
    /// The size of what stays.
    pub(super) bytes: u64,
    /// The configured size, or less on a small disk.
    pub(super) bytes_max: u64,
    /// The newest generation should end when its log is longer than this.
    pub(super) log_bytes_max: u64,
    /// No thinning can make room for the next base, so archiving must pause.
    pub(super) is_full: bool,
}

/// Decides what stays of `generations`, which are ordered from the oldest to the newest.
pub(super) fn plan(generations: &[Generation], limits: &Limits) -> Plan {
    let ranking = Ranking::of(generations, limits);
    let mut plan = fit_size(generations, &ranking, limits);

    let disk_cost = |file: &File| if file.frees_space { file.len } else { 0 };
    let mut present = Selection::new(generations, disk_cost);
    present.add_all((0..generations.len()).map(|index| (index, Keep::All)));
    if let Some(room) = limits.volume.room_for_history(present.bytes) {
        let mut kept = Selection::new(generations, disk_cost);
        for (index, level) in ranking.all() {
            kept.add_within(room, (index, level.min(plan.keep[index])));
        }
        plan.keep = kept.levels;
    }

    let mut kept = Selection::new(generations, |file| file.len);
    kept.add_all(plan.keep.iter().copied().enumerate());
    plan.bytes = kept.bytes;
    plan
}

/// The plan for a disk on which the live data have enough room.
fn fit_size(generations: &[Generation], ranking: &Ranking, limits: &Limits) -> Plan {
    let bytes_max = limits.bytes.min(limits.volume.capacity());

    // The oldest base has a right to half of the size, or a writer that inflates the dataset would push out the last good copy.
    // A larger one stays as long as it fits beside the newest.
    let mut guaranteed = Selection::new(generations, |file| file.len);
    let mut ends = Selection::new(generations, |file| file.len);
    ends.add_all(ranking.newest.map(|index| (index, Keep::Base)));
    let newest_bytes = ends.bytes;
    let mut kept = Selection::new(generations, |file| file.len);
    kept.add_all(ranking.pinned.iter().copied());
    if let Some(index) = ranking.oldest {
        let part = (index, Keep::Base);
        let is_guaranteed = guaranteed.add_within(limits.bytes / 2, part);
        if ends.add_within(limits.bytes, part) || is_guaranteed {
            kept.add_all([part]);
        }
    }

    let needed = if ranking.pinned.is_empty() {
        guaranteed.bytes.saturating_add(limits.next_base)
    } else if kept.has_file_of(limits.next_base) {
        kept.bytes
    } else {
        kept.bytes.saturating_add(limits.next_base)
    };
    let is_full = needed > limits.bytes;

    // Bases that follow each other closely cost many rewrites, and only shorten the history.
    kept.add_all(ranking.newest.map(|index| (index, Keep::Base)));
    let share = (bytes_max / GENERATIONS).max(newest_bytes);
    let log_room = bytes_max.saturating_sub(kept.bytes);
    let log_bytes_max = log_room.clamp(share / GENERATIONS, share);

    // A burst must not push out older files, because its own log can go as soon as the next base is there.
    kept.add_all(ranking.newest.map(|index| (index, Keep::All)));
    let open_log = ranking
        .newest
        .map_or(0, |index| generations[index].log_bytes);
    let room = if is_full {
        u64::MAX
    } else {
        bytes_max.saturating_add(open_log.saturating_sub(log_bytes_max))
    };
    for part in ranking.all() {
        kept.add_within(room, part);
    }

    Plan {
        keep: kept.levels,
        bytes: kept.bytes,
        bytes_max,
        log_bytes_max,
        is_full,
    }
}

impl Volume {
    pub(super) fn headroom(&self) -> u64 {
        HEADROOM_BYTES.min(self.total / HEADROOM_SHARE)
    }

    /// The free bytes that the live data need for a snapshot and a rewrite. A running save is already taking its part.
    pub(super) const fn reserve(&self) -> u64 {
        let saves = if self.is_saving { 1 } else { 2 };
        saves * self.next_save + self.growth
    }

    /// The size at which the history can go on without a pause, if no other program uses the disk.
    fn capacity(&self) -> u64 {
        let taken = self.live_bytes + 2 * (self.next_save + self.headroom());
        self.total.saturating_sub(taken).max(self.headroom())
    }

    /// What the live data can spare for a history that now takes `bytes`. `None` if deleting all of it would not help them.
    fn room_for_history(&self, bytes: u64) -> Option<u64> {
        let available = self.free.saturating_add(bytes);
        // If the whole reserve is out of reach, room for one save still keeps the server writable.
        let needs = [self.reserve(), self.next_save, self.last_save];
        needs
            .into_iter()
            .find_map(|need| available.checked_sub(need))
    }
}

/// The index of a generation, and how much of it is meant.
type Part = (usize, Keep);

/// The parts that have not expired, the most valuable first.
struct Ranking {
    pinned: Vec<Part>,
    oldest: Option<usize>,
    newest: Option<usize>,
    rest: Vec<Part>,
}

impl Ranking {
    fn of(generations: &[Generation], limits: &Limits) -> Self {
        let mut wanted: Vec<_> = (0..generations.len()).collect();
        wanted.retain(|&index| generations[index].end > limits.oldest_wanted);
        // An older base is only of use with its log.
        let mut bases = wanted.clone();
        bases.retain(|&index| generations[index].time >= limits.oldest_wanted);

        let is_pinned = |index: &&usize| generations[**index].pinned_bytes.is_some();
        let pinned = wanted.iter().filter(is_pinned);
        let pinned = pinned.flat_map(|&index| [(index, Keep::Base), (index, Keep::PinnedLog)]);

        // An empty base has no data to restore, so it does not count as the oldest.
        let has_data = |index: &usize| !generations[*index].is_base_empty;
        let oldest = bases.iter().copied().find(has_data);

        // Two logs come before the spare bases. Otherwise those would fill the size, and each new base would end all recent seconds.
        let mut logs = wanted.iter().rev().map(|&index| (index, Keep::All));
        let mut rest = Vec::from_iter(logs.by_ref().take(2));
        rest.extend(spare_bases(generations, bases).take(SPARE_BASES_MAX));
        rest.extend(logs);

        Self {
            pinned: pinned.collect(),
            oldest,
            newest: wanted.last().copied(),
            rest,
        }
    }

    fn all(&self) -> impl Iterator<Item = Part> {
        let ends = self.oldest.into_iter().chain(self.newest);
        let ends = ends.map(|index| (index, Keep::Base));
        let pinned = self.pinned.iter().copied();
        pinned.chain(ends).chain(self.rest.iter().copied())
    }
}

/// Ranks the `bases` between the first and the last one by the gap in time that their loss would leave.
fn spare_bases(generations: &[Generation], mut bases: Vec<usize>) -> impl Iterator<Item = Part> {
    let gap = |around: &[usize]| {
        generations[around[0]]
            .time
            .abs_diff(generations[around[2]].time)
    };
    let mut dropped = Vec::new();
    while let Some((_, middle)) = bases.windows(3).map(gap).zip(1..).min() {
        dropped.push((bases.remove(middle), Keep::Base));
    }
    dropped.into_iter().rev()
}

/// Some parts and their size, in which a file with several names counts once.
struct Selection<'a> {
    generations: &'a [Generation],
    cost: fn(&File) -> u64,
    levels: Vec<Keep>,
    file_ids: BTreeSet<usize>,
    bytes: u64,
}

impl<'a> Selection<'a> {
    fn new(generations: &'a [Generation], cost: fn(&File) -> u64) -> Self {
        Self {
            generations,
            cost,
            levels: vec![Keep::Nothing; generations.len()],
            file_ids: BTreeSet::new(),
            bytes: 0,
        }
    }

    fn add_all(&mut self, parts: impl IntoIterator<Item = Part>) {
        for part in parts {
            self.add_within(u64::MAX, part);
        }
    }

    /// Adds a part, unless that would take the size beyond `bytes_max`. Returns whether the part is selected.
    fn add_within(&mut self, bytes_max: u64, (index, level): Part) -> bool {
        let (generation, before) = (&self.generations[index], self.levels[index]);
        if level <= before {
            return true;
        }

        let files = generation.files.iter();
        let new_files = files
            .clone()
            .filter(|file| !self.file_ids.contains(&file.id));
        let new_log = generation.log_bytes_at(level) - generation.log_bytes_at(before);
        let bytes = total(new_files.map(self.cost).chain([new_log, self.bytes]));
        if bytes > bytes_max.max(self.bytes) {
            return false;
        }

        self.file_ids.extend(files.map(|file| file.id));
        self.levels[index] = level;
        self.bytes = bytes;
        true
    }

    /// Whether a selected file has this length, which is all that is known of a base before it is archived.
    fn has_file_of(&self, len: u64) -> bool {
        let mut files = self.generations.iter().flat_map(|it| &it.files);
        files.any(|file| file.len == len && self.file_ids.contains(&file.id))
    }
}

impl Generation {
    fn log_bytes_at(&self, level: Keep) -> u64 {
        let pinned = self.pinned_bytes.unwrap_or(0);
        match level {
            Keep::Nothing | Keep::Base => 0,
            Keep::PinnedLog => pinned,
            Keep::All => pinned.saturating_add(self.log_bytes),
        }
    }
}

/// The lengths come from file names, so their sum could overflow.
pub(super) fn total(lens: impl IntoIterator<Item = u64>) -> u64 {
    lens.into_iter().fold(0, u64::saturating_add)
}
