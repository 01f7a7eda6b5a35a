//! When the server starts a save on its own: save points, automatic AOF rewrites, and postponed saves.

use super::state::PersistenceState;
use dovetail_base::{Micros, Now};
use dovetail_config::{Config, DisklessLoad, SavePoint, ShutdownOptions};
use dovetail_seam::disk::DiskError;
use dovetail_seam::persistence::{AofFailure, SaveKind};

/// Delay after a failed snapshot before the next automatic attempt.
const RETRY: Micros = Micros::from_secs(5);
/// After this many failed rewrites, automatic rewrites are delayed.
const FAILURES_WITHOUT_DELAY: u32 = 3;
/// The delay before the next automatic AOF rewrite after `FAILURES_WITHOUT_DELAY` failures in a row. Each further
/// failure doubles it, up to `DELAY_MAX`.
const FIRST_DELAY: Micros = Micros::from_secs(60);
/// The longest delay before an automatic AOF rewrite is retried.
const DELAY_MAX: Micros = Micros::from_secs(3600);
/// The first delay before a missing AOF base file is written again after a failure. It doubles after each failure.
const BASE_RETRY: Micros = Micros::from_secs(1);
/// `BASE_RETRY` doubles at most this many times, because the server refuses writes until the base file exists.
const BASE_DOUBLINGS_MAX: u32 = 3;

const _: () = assert!(
    BASE_RETRY.0 << BASE_DOUBLINGS_MAX < FIRST_DELAY.0,
    "a required base file is tried again sooner than an optional one"
);

/// A save that must start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DueSave {
    /// The kind of file to save.
    pub(super) purpose: SaveKind,
    /// Why the save starts, for the server's log. `None` if the reason was logged when the save was scheduled.
    pub(super) why: Option<String>,
}

/// The saves that have yet to begin, and the changes that no snapshot has.
#[derive(Debug, Default)]
pub(super) struct SaveSchedule {
    /// The dataset's change counter as of the last successful snapshot. Changes beyond it are unsaved.
    saved_changes: u64,
    /// A snapshot starts as soon as no other save is running.
    snapshot_scheduled: bool,
    /// Set from a switch to a backend without an AOF until it has the dataset: the value of `saves_begun` at that switch.
    owed_snapshot: Option<u64>,
    /// A full resync has replaced the dataset, and no snapshot has the new one.
    has_unsaved_resync: bool,
    /// A rewrite of the append-only file starts as soon as no other save is running.
    rewrite_scheduled: bool,
}

impl SaveSchedule {
    /// Saves a snapshot as soon as possible.
    pub(super) const fn request_snapshot(&mut self) {
        self.snapshot_scheduled = true;
    }

    /// Removes the request for a save, which begins or is cancelled. Returns whether there was one.
    pub(super) fn take_request(&mut self, purpose: SaveKind) -> bool {
        std::mem::take(match purpose {
            SaveKind::Snapshot => &mut self.snapshot_scheduled,
            SaveKind::Base => &mut self.rewrite_scheduled,
        })
    }

    pub(super) const fn has_snapshot(&self) -> bool {
        self.snapshot_scheduled
    }

    pub(super) const fn has_rewrite(&self) -> bool {
        self.rewrite_scheduled
    }

    pub(super) const fn owes_snapshot(&self) -> bool {
        self.owed_snapshot.is_some()
    }

    /// Saves snapshots until one has succeeded that is not among the first `saves_begun` saves.
    pub(super) const fn owe_snapshot(&mut self, saves_begun: u64) {
        self.request_snapshot();
        self.owed_snapshot = Some(saves_begun);
    }

    /// Notes a switch to a backend with an AOF, whose base file takes the place of an owed snapshot.
    pub(super) const fn on_aof_begun(&mut self) {
        self.owed_snapshot = None;
    }

    /// Notes that a snapshot has the first `changes` changes. `id` is that of a background save; a blocking one has none.
    pub(super) fn on_snapshot_saved(&mut self, changes: u64, id: Option<u64>) {
        self.saved_changes = changes;
        // A full resync cancels the running snapshot, so this one has the new dataset.
        self.has_unsaved_resync = false;
        // A save that began before the switch lacks later changes.
        self.owed_snapshot
            .take_if(|begun| id.is_none_or(|id| *begun < id));
    }
}

impl PersistenceState {
    /// Number of changes since the last successful snapshot. `changes` is the dataset's change counter.
    #[must_use]
    pub(crate) const fn unsaved(&self, changes: u64) -> u64 {
        changes.saturating_sub(self.schedule.saved_changes)
    }

    /// Whether nothing is left to save: the last snapshot succeeded, and the change counter `changes` has not grown
    /// since.
    #[must_use]
    pub(crate) const fn has_saved(&self, changes: u64) -> bool {
        self.unsaved(changes) == 0 && self.snapshots.failure.is_none()
    }

    /// Whether a shutdown saves a snapshot: with SAVE, or without NOSAVE if save points are configured, or if
    /// the backend lacks its first snapshot or the one after a full resync.
    #[must_use]
    pub(crate) fn saves_at_end(&self, options: ShutdownOptions, config: &Config) -> bool {
        let is_owed = self.schedule.owes_snapshot() || self.owes_snapshot_of_resync(config);
        let is_wanted = is_owed || !self.save_points(config).is_empty();
        options.save || (is_wanted && !options.nosave)
    }

    /// Notes that the dataset was loaded from its files: `changes` is the change counter afterwards.
    pub(super) const fn mark_saved(&mut self, changes: u64) {
        self.schedule.saved_changes = changes;
    }

    /// Notes that a full resync has replaced the dataset. It counts as one change, which no save point would save soon.
    pub(crate) const fn note_full_resync(&mut self) {
        self.schedule.has_unsaved_resync = true;
    }

    /// Whether the data of the last full resync have yet to be saved in a snapshot or an AOF.
    pub(super) fn is_resync_unsaved(&self, config: &Config) -> bool {
        self.owes_snapshot_of_resync(config) || (self.keeps_aof() && self.progress.needs_base)
    }

    /// Whether the data of the last full resync need a snapshot, and have none yet.
    fn owes_snapshot_of_resync(&self, config: &Config) -> bool {
        // Even without save points, a restart would bring back the replaced data from an old snapshot. Redis
        // overwrites that file with the one that it receives, unless it loads diskless.
        let replaces_old_snapshot = self.has_snapshot_file()
            && !self.keeps_aof()
            && config.replication.repl_diskless_load == DisklessLoad::Disabled;
        self.schedule.has_unsaved_resync
            && (replaces_old_snapshot || !self.save_points(config).is_empty())
    }

    /// Whether the configuration keeps the dataset on the disk, by save points or an AOF.
    #[must_use]
    pub(crate) fn stores_dataset(&self, config: &Config) -> bool {
        self.keeps_aof() || !self.save_points(config).is_empty()
    }

    /// Rewrites the AOF as soon as possible.
    pub(crate) const fn schedule_rewrite(&mut self) {
        self.schedule.rewrite_scheduled = true;
    }

    /// The save that must start now, if any. `changes` is the total number of changes of the dataset.
    #[must_use]
    pub(crate) fn due(&self, now: Now, changes: u64, config: &Config) -> Option<DueSave> {
        if self.running.is_some() || self.is_loading() {
            return None;
        }

        let due = |purpose, why| Some(DueSave { purpose, why });
        let may_rewrite = self.obstacle_to_rewrite().is_none();
        if may_rewrite && (self.needs_base(now) || self.schedule.rewrite_scheduled) {
            return due(SaveKind::Base, None);
        }

        if self.schedule.snapshot_scheduled {
            return due(SaveKind::Snapshot, None);
        }
        if self.schedule.owes_snapshot() && self.may_retry_snapshot(now) {
            let why = "The persistence backend has no snapshot of the dataset yet. Saving...";
            return due(SaveKind::Snapshot, Some(why.to_owned()));
        }
        let is_rested = self.snapshots.failure.is_none() || self.may_retry_snapshot(now);
        if self.owes_snapshot_of_resync(config) && is_rested {
            let why = "A full resync has replaced the dataset. Saving...";
            return due(SaveKind::Snapshot, Some(why.to_owned()));
        }
        // Without writes no save point is reached, so this retry cannot wait for one.
        if self.refuses_for_snapshot(config) && self.may_retry_snapshot(now) {
            let why = "Writes are refused because the last snapshot failed. Saving...";
            return due(SaveKind::Snapshot, Some(why.to_owned()));
        }
        // An erasure counts as a running rewrite. Saves that can wait would pause it, perhaps again and again.
        if self.erasure.is_pending() {
            return None;
        }
        if let Some(point) = self.save_point(now, changes, config) {
            let SavePoint { seconds, changes } = point;
            let why = format!("{changes} changes in {seconds} seconds. Saving...");
            return due(SaveKind::Snapshot, Some(why));
        }

        if !may_rewrite {
            return None;
        }
        let growth = self.growth(now, config)?;
        let why = format!("Starting automatic rewriting of AOF on {growth}% growth");
        due(SaveKind::Base, Some(why))
    }

    /// Whether an AOF rewrite that no client has asked for may start now.
    pub(super) fn may_start_rewrite(&self, now: Now) -> bool {
        let is_idle = self.running.is_none() && !self.is_loading();
        let rested =
            |last| self.rewrites.failure.is_none() || now.monotonic.minus(last) > BASE_RETRY;
        is_idle
            && self.keeps_aof()
            && self.obstacle_to_rewrite().is_none()
            && self.rewrites.last_try.is_none_or(rested)
            && !self.waits_after_failures(now)
    }

    /// The configured save points. Empty if persistence is not available.
    #[must_use]
    pub(crate) fn save_points<'c>(&self, config: &'c Config) -> &'c [SavePoint] {
        if self.backends.is_empty() {
            return &[];
        }
        &config.persistence.save.0
    }

    /// The write error of the append-only file, if any. It prevents a rewrite: the unwritten changes must first
    /// reach the current file. The usual cause is a full disk.
    pub(super) fn obstacle_to_rewrite(&self) -> Option<&DiskError> {
        match &self.progress.failure {
            Some(AofFailure::Write(error)) => Some(error),
            _ => None,
        }
    }

    /// Whether the append-only file has failed, so that writes are refused until a rewrite creates a new base file.
    fn is_base_urgent(&self) -> bool {
        self.progress.needs_base && self.progress.failure.is_some()
    }

    /// Whether a rewrite must start now because the AOF lacks its base file. False during the delay after a failed
    /// attempt.
    fn needs_base(&self, now: Now) -> bool {
        let doublings = self.rewrites.failures_in_a_row.min(BASE_DOUBLINGS_MAX);
        let short = Micros(BASE_RETRY.0 << doublings);
        let wait = match self.delay_after_failures() {
            Some(long) if !self.is_base_urgent() && !self.has_outdated_aof() => long,
            _ => short,
        };
        let rested = |last| now.monotonic.minus(last) >= wait;
        self.progress.needs_base && self.rewrites.last_try.is_none_or(rested)
    }

    fn save_point(&self, now: Now, changes: u64, config: &Config) -> Option<SavePoint> {
        let points = self.save_points(config);
        let unsaved = self.unsaved(changes);
        if unsaved == 0 || points.is_empty() {
            return None;
        }
        if self.snapshots.failure.is_some() && !self.may_retry_snapshot(now) {
            return None;
        }
        let age = now
            .unix_secs()
            .saturating_sub(self.snapshots.last_good_unix_secs);
        let is_reached =
            |point: &&SavePoint| unsaved >= u64::from(point.changes) && age > point.seconds;
        points.iter().find(is_reached).cloned()
    }

    /// Whether enough time has passed since the last snapshot began to try again after a failure.
    fn may_retry_snapshot(&self, now: Now) -> bool {
        let rested = |last| now.monotonic.minus(last) > RETRY;
        self.snapshots.last_try.is_none_or(rested)
    }

    /// The growth of the append-only file in percent, if it is enough for an automatic rewrite. Otherwise `None`.
    fn growth(&self, now: Now, config: &Config) -> Option<u64> {
        let this = &config.persistence;
        let percentage = u64::from(this.auto_aof_rewrite_percentage);
        let progress = &self.progress;
        let is_small = progress.size <= this.auto_aof_rewrite_min_size;
        if !self.keeps_aof() || percentage == 0 || is_small || self.waits_after_failures(now) {
            return None;
        }
        let base = progress.base_size.max(1);
        let growth = (progress.size.saturating_mul(100) / base).saturating_sub(100);
        (growth >= percentage).then_some(growth)
    }

    /// Whether automatic rewrites are delayed after several failures.
    fn waits_after_failures(&self, now: Now) -> bool {
        let delayed = self.delay_after_failures().zip(self.rewrites.last_try);
        delayed.is_some_and(|(wait, last)| now.monotonic.minus(last) < wait)
    }

    /// How long automatic rewrites are delayed after several failures: first by a minute, then by twice as
    /// long each time.
    pub(super) fn delay_after_failures(&self) -> Option<Micros> {
        let failures = self.rewrites.failures_in_a_row;
        let doublings = failures.checked_sub(FAILURES_WITHOUT_DELAY)?.min(6);
        Some(Micros(FIRST_DELAY.0 << doublings).min(DELAY_MAX))
    }

    /// After a failed rewrite: in how many minutes the next automatic one may start, if it is delayed.
    pub(super) fn minutes_until_next_rewrite(&self, purpose: SaveKind) -> Option<u64> {
        if purpose != SaveKind::Base || self.is_base_urgent() {
            return None;
        }
        let delay = self.delay_after_failures()?;
        Some(delay.as_secs() / 60)
    }

    /// Whether the first rewrite after `appendonly yes` has failed, so that the incremental file has no base and is
    /// useless.
    pub(super) const fn has_useless_increment(&self) -> bool {
        let has_failed = self.rewrites.failures_in_a_row > 0;
        self.progress.needs_base && self.progress.failure.is_none() && has_failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_seam::disk::NullDisk;
    use dovetail_seam::poller::SystemError;
    use std::cell::RefCell;
    use std::rc::Rc;

    /// The time of the last attempt.
    const LAST: Micros = Micros::from_secs(10_000);

    fn persistence(failures: u32) -> PersistenceState {
        let disk = Rc::new(RefCell::new(NullDisk));
        let mut persistence = PersistenceState::new(&[], disk, &mut Config::default(), 1)
            .expect("the default needs no log");
        persistence.rewrites.last_try = Some(LAST);
        persistence.rewrites.failures_in_a_row = failures;
        persistence
    }

    /// A time this many milliseconds after the last attempt.
    fn after_last_try(millis: u64) -> Now {
        Now {
            monotonic: LAST.plus(Micros::from_millis(millis)),
            unix_us: 0,
        }
    }

    #[test]
    fn automatic_rewrites_are_delayed_after_three_failures() {
        for failures in 0..3 {
            assert!(!persistence(failures).waits_after_failures(after_last_try(0)));
        }
        let minutes = [1, 2, 4, 8, 16, 32, 60, 60];
        for (failures, minutes) in (3..).zip(minutes) {
            let persistence = persistence(failures);
            let end = minutes * 60_000;
            assert!(
                persistence.waits_after_failures(after_last_try(end - 1)),
                "{failures}"
            );
            assert!(
                !persistence.waits_after_failures(after_last_try(end)),
                "{failures}"
            );
        }
        assert!(persistence(u32::MAX).waits_after_failures(after_last_try(3_599_999)));
        assert!(!persistence(u32::MAX).waits_after_failures(after_last_try(3_600_000)));
    }

    fn error() -> DiskError {
        DiskError {
            path: "log".into(),
            cause: SystemError {
                op: "write",
                errno: 28,
            },
        }
    }

    #[test]
    fn nothing_is_forked_for_a_log_that_cannot_be_written() {
        let config = Config::default();
        let mut persistence = persistence(0);
        persistence.progress.needs_base = true;
        persistence.schedule_rewrite();
        persistence.progress.failure = Some(AofFailure::Write(error()));
        assert_eq!(persistence.due(after_last_try(3_600_000), 0, &config), None);
        persistence.progress.failure = None;
        let due = persistence.due(after_last_try(3_600_000), 0, &config);
        assert_eq!(due.map(|due| due.purpose), Some(SaveKind::Base));
    }

    #[test]
    fn base_file_of_a_log_that_was_just_switched_on_is_retried_less_and_less_often() {
        let config = Config::default();
        for (failures, secs) in [(0, 1), (1, 2), (2, 4), (3, 60), (4, 120), (u32::MAX, 3600)] {
            let mut persistence = persistence(failures);
            persistence.progress.needs_base = true;
            let due = |millis| persistence.due(after_last_try(millis), 0, &config);
            assert_eq!(due(secs * 1000 - 1), None, "{failures}");
            assert!(due(secs * 1000).is_some(), "{failures}");
        }
    }

    #[test]
    fn base_file_without_which_writes_are_refused_is_retried_within_seconds() {
        let config = Config::default();
        for (failures, secs) in [(0, 1), (1, 2), (2, 4), (3, 8), (4, 8), (u32::MAX, 8)] {
            let mut persistence = persistence(failures);
            persistence.progress.needs_base = true;
            persistence.progress.failure = Some(AofFailure::Sync(error()));
            let due = |millis| persistence.due(after_last_try(millis), 0, &config);
            assert_eq!(due(secs * 1000 - 1), None, "{failures}");
            let purpose = due(secs * 1000).map(|due| due.purpose);
            assert_eq!(purpose, Some(SaveKind::Base), "{failures}");
        }
        let mut persistence = persistence(0);
        persistence.progress.needs_base = true;
        persistence.rewrites.last_try = None;
        assert!(
            persistence.due(after_last_try(0), 0, &config).is_some(),
            "at once"
        );
        // A rewrite requested by a client is not delayed.
        persistence.rewrites.last_try = Some(LAST);
        persistence.schedule_rewrite();
        assert!(persistence.due(after_last_try(0), 0, &config).is_some());
    }
}
