//! Measures the history and its disk, removes what `priority` does not keep, and reports the result.
//!
//! The oldest bases go before their logs, which nothing then leads to. Any other log is removed from its end. If a crash or a
//! power loss still leaves a gap after a base, a restore finds it and refuses.

use super::priority::{self, File, GENERATIONS, Generation, Keep, Limits, Plan, Volume, total};
use super::{Archive, Cursor, Summary, Update};
use dovetail_aof::base::{EMPTY_BYTES_MAX, is_empty};
use dovetail_aof::history::{Base, ColdFile, Segment};
use dovetail_seam::disk::DiskResult;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::persistence::HistoryStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::Range;
use std::path::PathBuf;

/// To keep restores short, the history takes a base that the AOF has anyway once the log after the last one is this many times
/// as large as that one, and has [`REPLAY_BYTES_MIN`].
const REPLAY_FACTOR: u64 = 4;
const REPLAY_BYTES_MIN: u64 = 256 << 20;
/// The search for missing segments lists the directory, so it runs less often in a long history.
const CHECKED_NAMES_PER_SEC: u64 = 500;

/// The last removal of files before their age.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortage {
    /// Some seconds before this one are lost.
    time: u64,
    /// The size that the history had to fit, and the configured one.
    bytes_max: u64,
    limit: u64,
}

impl Archive {
    pub(super) fn plan(&self, update: &Update) -> Plan {
        let limits = Limits {
            oldest_wanted: update.oldest_wanted(),
            bytes: update.request.limits.bytes,
            next_base: update.live.base_bytes.min(update.request.dataset_bytes),
            volume: update.volume(),
        };
        priority::plan(&self.generations(update), &limits)
    }

    fn generations(&self, update: &Update) -> Vec<Generation> {
        let generation = |(index, files)| {
            let base: &Base = &self.catalog.bases[index];
            let pin = self.pin.filter(|pin| pin.holds_base(base));
            let pinned = self.catalog.segments.iter().filter(|it| self.is_pinned(it));
            let rest = self.log_of(index).iter().filter(|it| !self.is_pinned(it));
            Generation {
                time: base.time,
                end: self.end_of(update, index),
                files,
                is_base_empty: update.is_empty(base),
                pinned_bytes: pin.map(|_| total(pinned.map(|segment| segment.len))),
                log_bytes: total(rest.map(|segment| segment.len)),
            }
        };
        self.files_of_bases(update)
            .into_iter()
            .enumerate()
            .map(generation)
            .collect()
    }

    /// The files of each base. Linked files with the same length and the same checksum or cold name count as one.
    fn files_of_bases(&self, update: &Update) -> Vec<Vec<File>> {
        let bases = &self.catalog.bases;
        let mut owners: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for (index, base) in bases.iter().enumerate() {
            let cold = self.catalog.cold_files_of(base);
            let cold = cold.map(|file| (update.path_of(file), file.len, file.name.clone()));
            let own = (update.path_of(base), base.len, base.checksum.to_string());
            for (path, len, contents) in cold.chain([own]) {
                let sole_name = (!update.files.disk().is_linked(&path)).then_some(path);
                owners
                    .entry((len, contents, sole_name))
                    .or_default()
                    .push(index);
            }
        }

        let mut files = vec![Vec::new(); bases.len()];
        for (id, ((len, _, sole_name), owners)) in owners.into_iter().enumerate() {
            // The newest base shares its files with the live data.
            let links_old_bases = owners.len() > 1 && !owners.contains(&(bases.len() - 1));
            let frees_space = sole_name.is_some() || links_old_bases;
            for index in owners {
                files[index].push(File {
                    id,
                    len,
                    frees_space,
                });
            }
        }
        files
    }

    /// The segments between the base with this index and the next one.
    fn log_of(&self, index: usize) -> &[Segment] {
        let after = |base: &Base| self.segments_after(base.timeline, base.seq);
        let all = after(&self.catalog.bases[index]);
        let later = self
            .catalog
            .bases
            .get(index + 1)
            .map_or(0, |next| after(next).len());
        &all[..all.len() - later]
    }

    /// The first unix second that does not need the base with this index.
    fn end_of(&self, update: &Update, index: usize) -> u64 {
        let (base, last) = (&self.catalog.bases[index], self.log_of(index).last());
        let log_end = (base.timeline, last.map_or(base.start, Segment::end));
        match self.catalog.bases.get(index + 1) {
            Some(next) if (next.timeline, next.start) == log_end => next.time,
            None if !self.is_paused && self.current_base().is_some() => update.unix_secs,
            _ => last.map_or(0, |last| last.covers.end).max(base.time),
        }
    }

    fn is_pinned(&self, segment: &Segment) -> bool {
        self.pin.is_some_and(|pin| pin.holds(segment))
    }

    /// Removes the files that `plan` does not keep.
    pub(super) fn expire(&mut self, update: &Update, plan: &Plan) -> DiskResult<()> {
        let mut levels = self.catalog.bases.iter().zip(&plan.keep);
        let keeps_pin = levels.any(|(base, keep)| {
            *keep >= Keep::PinnedLog && self.pin.is_some_and(|pin| pin.holds_base(base))
        });

        let first_kept = plan.keep.iter().position(|keep| *keep != Keep::Nothing);
        for (index, &keep) in plan.keep.iter().enumerate().rev() {
            let log = self.log_of(index);
            let kept =
                log.partition_point(|it| keep == Keep::All || (keeps_pin && self.is_pinned(it)));
            let surplus = kept..log.len();
            if surplus.is_empty() && keep != Keep::Nothing {
                continue;
            }

            let time = self.end_of(update, index);
            if time > update.oldest_wanted() {
                self.shortage = Some(Shortage {
                    time: self.shortage.map_or(time, |last| last.time.max(time)),
                    bytes_max: plan.bytes_max,
                    limit: update.request.limits.bytes,
                });
            }
            if index + 1 == plan.keep.len() {
                self.cursor = None;
            }

            // The next base must be durable before these files go.
            update.files.sync_folder(&update.request.dir)?;
            let becomes_orphan = first_kept.is_some_and(|first| index < first);
            if !becomes_orphan {
                self.remove_segments(update, index, surplus)?;
            }
            if keep == Keep::Nothing {
                update.remove(&self.catalog.bases[index])?;
                self.catalog.bases.remove(index);
                // The base must be gone for good before the files that it needs.
                update.files.sync_folder(&update.request.dir)?;
            }
        }
        self.remove_orphans(update)
    }

    /// Removes the segments `range` of the log of the base with this index.
    fn remove_segments(
        &mut self,
        update: &Update,
        index: usize,
        range: Range<usize>,
    ) -> DiskResult<()> {
        for segment in self.log_of(index)[range.clone()].iter().rev() {
            update.remove(segment)?;
        }
        let base = &self.catalog.bases[index];
        let first =
            self.catalog.segments.len() - self.segments_after(base.timeline, base.seq).len();
        self.catalog
            .segments
            .drain(first + range.start..first + range.end);
        Ok(())
    }

    /// Removes the files that no base leads to: it has expired, or was never finished.
    pub(super) fn remove_orphans(&mut self, update: &Update) -> DiskResult<()> {
        let bases = &self.catalog.bases;
        let has_base = |file: &ColdFile| {
            let is_owner = |base: &Base| (base.timeline, base.seq) == (file.timeline, file.seq);
            bases.iter().any(is_owner)
        };
        for file in self
            .catalog
            .cold_files
            .iter()
            .filter(|file| !has_base(file))
        {
            update.remove(file)?;
        }
        self.catalog.cold_files.retain(has_base);

        let Some(oldest) = bases.first() else {
            return Ok(());
        };
        let kept = self.segments_after(oldest.timeline, oldest.seq).len();
        let orphans = self.catalog.segments.len() - kept;
        for segment in &self.catalog.segments[..orphans] {
            update.remove(segment)?;
        }
        self.catalog.segments.drain(..orphans);
        Ok(())
    }

    /// Fails if archiving must pause, because the size or the disk has no room for the AOF from `cursor` on.
    pub(super) fn expect_room(&mut self, update: &Update, cursor: Cursor) -> Result<(), SeamError> {
        let new_bytes = match update.bytes_after(cursor) {
            // A paused history holds no file, so a rewrite can remove one at any moment.
            Err(error) if self.is_paused && error.cause.errno == libc::ENOENT => {
                self.cursor = None;
                let why = "it has paused for lack of room, and will begin a new timeline";
                return Err(SeamError::new(ErrorKind::Io, why));
            }
            result => result?,
        };

        let volume = update.volume();
        let needed = volume.reserve() + volume.headroom() + new_bytes;
        let why = if volume.free < needed {
            format!(
                "it is paused until its disk has {} MB free, to leave room for the live data",
                needed.div_ceil(1 << 20)
            )
        } else if self.plan(update).is_full {
            let remedy = match self.pin {
                Some(_) => "the state before a flush or restore has been kept for a day",
                None => "the dataset fits beside its oldest copy",
            };
            format!("it is paused until you raise the size in history-retention, or {remedy}")
        } else {
            self.is_paused = false;
            return Ok(());
        };

        self.is_paused = true;
        // Starting again from the AOF's base takes less room than catching up.
        self.cursor.take_if(|cursor| cursor.seq < update.base_seq);
        Err(SeamError::new(ErrorKind::Io, why))
    }

    /// Looks for the last segment that has vanished, or that follows a gap.
    pub(super) fn find_damage(&mut self, update: &Update) -> DiskResult<()> {
        let period = self.catalog.segments.len() as u64 / CHECKED_NAMES_PER_SEC;
        if update.unix_secs.abs_diff(self.checked_at) < period {
            return Ok(());
        }

        let names = BTreeSet::from_iter(update.files.names(&update.request.dir)?);
        let mut damage = None;
        for (index, base) in self.catalog.bases.iter().enumerate() {
            let mut end = base.start;
            for segment in self
                .log_of(index)
                .iter()
                .filter(|it| it.timeline == base.timeline)
            {
                if segment.start != end || !names.contains(&segment.to_string()) {
                    damage = Some(segment);
                }
                end = segment.end();
            }
        }
        self.damage = damage.cloned();
        self.checked_at = update.unix_secs;
        Ok(())
    }

    /// See [`Summary::wants_base_after`].
    pub(super) fn wants_base_after(&self, update: &Update, plan: &Plan) -> Option<u64> {
        if self.awaits_fresh_base(update) {
            return Some(update.base_seq);
        }
        let Some(base) = self.current_base() else {
            return Some(0);
        };
        let replay_bytes_max = self.bytes_of(base).saturating_mul(REPLAY_FACTOR);
        let is_replay_long = self.bytes_after(base) >= replay_bytes_max.max(REPLAY_BYTES_MIN);
        (is_replay_long || self.is_overdue(update, plan, base)).then_some(base.seq)
    }

    pub(super) fn summary(
        &self,
        update: &Update,
        plan: &Plan,
        failure: Option<SeamError>,
    ) -> Summary {
        // The room varies with each rewrite, so only twice as much or a higher limit ends a shortage early.
        let persists = |shortage: Shortage| {
            shortage.time > update.oldest_wanted()
                && shortage.bytes_max > plan.bytes_max / 2
                && shortage.limit >= update.request.limits.bytes
        };
        let needs_rewrite = if self.is_paused {
            !plan.is_full && update.would_rewrite_make_room()
        } else {
            let is_overdue = |base| self.is_overdue(update, plan, base);
            failure.is_none()
                && (self.awaits_fresh_base(update) || self.current_base().is_some_and(is_overdue))
        };
        Summary {
            next_seq: self.cursor.map(|cursor| cursor.seq),
            has_base: self.current_base().is_some(),
            wants_base_after: self.wants_base_after(update, plan),
            base_seq: update.base_seq,
            status: HistoryStatus {
                bytes: plan.bytes,
                span: self.span().unwrap_or_default(),
                needs_rewrite,
                lacks_space: self.shortage.is_some_and(persists) || plan.bytes > plan.bytes_max,
                gap_at: self.damage.as_ref().map(Segment::to_string),
                failure,
            },
        }
    }

    /// Whether the log after the last base, `base`, has a gap or more than its share of a limit.
    fn is_overdue(&self, update: &Update, plan: &Plan, base: &Base) -> bool {
        let age = update.unix_secs.saturating_sub(base.time);
        let follows_base = |it: &Segment| (it.timeline, it.seq) >= (base.timeline, base.seq);
        age > update.request.limits.age_secs / GENERATIONS
            || self.bytes_after(base) > plan.log_bytes_max
            || self.damage.as_ref().is_some_and(follows_base)
    }

    /// From the first to the last second that a segment covers. Bases without a log do not count.
    fn span(&self) -> Option<Range<u64>> {
        let leads_to_log = |base: &&Base| {
            let next = self.segments_after(base.timeline, base.seq).first();
            next.is_some_and(|next| (next.timeline, next.start) == (base.timeline, base.start))
        };
        let first = self.catalog.bases.iter().find(leads_to_log)?;
        let last = self.catalog.bases.last()?;
        let is_restorable = |segment: &&Segment| {
            segment.timeline <= last.timeline
                && segment.covers.end > segment.covers.start.max(first.time)
        };
        let segments = &self.catalog.segments;
        let oldest = segments.iter().find(is_restorable)?;
        let newest = segments.iter().rfind(is_restorable)?;
        Some(oldest.covers.start.max(first.time)..newest.covers.end)
    }

    fn bytes_of(&self, base: &Base) -> u64 {
        let cold = self.catalog.cold_files_of(base).map(|file| file.len);
        total(cold.chain([base.len]))
    }

    /// The length of the log after `base`, which is in the current timeline.
    fn bytes_after(&self, base: &Base) -> u64 {
        self.cursor
            .map_or(0, |end| end.start.saturating_sub(base.start))
    }
}

impl Update {
    /// Whether `base` has no data. One that cannot be read may have some, so it keeps its priority.
    fn is_empty(&self, base: &Base) -> bool {
        let contents = || self.files.read_start(&self.path_of(base), EMPTY_BYTES_MAX);
        base.len <= EMPTY_BYTES_MAX as u64 && contents().is_ok_and(|bytes| is_empty(&bytes))
    }

    /// The first unix second that the operator wants to be restorable.
    const fn oldest_wanted(&self) -> u64 {
        self.unix_secs.saturating_sub(self.request.limits.age_secs)
    }

    /// A disk that does not report its space counts as unlimited.
    fn volume(&self) -> Volume {
        let Self {
            files,
            live,
            request,
            ..
        } = self;
        let space = files.disk().space(&request.dir);
        let (total, free) =
            space.map_or((u64::MAX, u64::MAX), |it| (it.total_bytes, it.free_bytes));
        let live_space = files.disk().space(&live.dir);
        // Some file systems report a size that varies a little from call to call.
        if live_space.is_ok_and(|space| space.total_bytes.abs_diff(total) > total / 100) {
            return Volume {
                total,
                free,
                ..Volume::default()
            };
        }

        let snapshot_bytes = files.len(&live.dir.join(&live.snapshot)).unwrap_or(0);
        let last_save = snapshot_bytes.max(live.base_bytes);
        Volume {
            total,
            free: free.saturating_add(request.transfer_bytes),
            live_bytes: live.aof_bytes + snapshot_bytes,
            last_save,
            // A snapshot is rarely larger than the data in memory, or than the AOF.
            next_save: request.dataset_bytes.min(live.aof_bytes).max(last_save),
            is_saving: live.is_saving,
            growth: 2 * live.new_bytes,
        }
    }

    /// Whether archiving could resume without the log of the AOF, and that log is long enough to be worth a rewrite.
    fn would_rewrite_make_room(&self) -> bool {
        let volume = self.volume();
        let log_bytes = self.live.aof_bytes.saturating_sub(self.live.base_bytes);
        log_bytes > self.live.base_bytes.max(volume.headroom() / 2)
            && volume.free >= volume.next_save + volume.growth
            && volume.free.saturating_add(log_bytes) >= 2 * volume.last_save + volume.headroom()
    }

    /// The length of the incremental files from `cursor` on.
    fn bytes_after(&self, cursor: Cursor) -> DiskResult<u64> {
        let mut bytes = 0;
        for file in self.increments.iter().filter(|file| file.seq >= cursor.seq) {
            let len = self.with_path(file, |path| self.files.len(path))?;
            bytes += len.saturating_sub(cursor.offset_in(file.seq));
        }
        Ok(bytes)
    }

    pub(super) fn path_of(&self, name: &impl Display) -> PathBuf {
        self.request.dir.join(name.to_string())
    }

    pub(super) fn remove(&self, name: &impl Display) -> DiskResult<()> {
        let path = self.path_of(name);
        self.files.expect_not_cancelled(&path)?;
        self.files.remove_if_present(&path)
    }
}
