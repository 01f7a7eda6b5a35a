//! Keeps the history within its age, its size and the free disk space.
//!
//! Shape: the oldest base expires together with the segments up to the next base, so the history asks for a base whenever it
//! has grown by a share of a limit. The last base and its segments always stay.

use super::{Archive, Summary, Update};
use dovetail_aof::history::{Base, ColdFile, Segment};
use dovetail_seam::disk::DiskResult;
use dovetail_seam::error::{ErrorKind, SeamError};
use dovetail_seam::persistence::HistoryStatus;
use std::fmt::Display;
use std::ops::Range;

/// A full history has at least this many bases, if they are small enough.
const BASES: u64 = 4;
/// To keep restores short, the history takes a base that the AOF has anyway once the log after the last one is this many times
/// as large as that one, and has [`REPLAY_BYTES_MIN`].
const REPLAY_FACTOR: u64 = 4;
const REPLAY_BYTES_MIN: u64 = 256 << 20;
/// The history leaves room for two more base files and this many bytes, but for no more than a share of the disk.
const RESERVE_BYTES: u64 = 1 << 30;
const RESERVE_SHARE: u64 = 10;

/// The free bytes of the disk, and how many of them the history must leave alone.
struct Room {
    free: u64,
    reserve: u64,
}

/// The last removal of a base before its age.
#[derive(Clone, Copy, Debug)]
pub(super) struct Shortage {
    /// The seconds before this one are lost.
    time: u64,
    /// The size that did not fit, and the configured one.
    bytes: u64,
    limit: u64,
}

impl Archive {
    /// Removes the oldest bases with their segments while the history exceeds a limit.
    pub(super) fn expire(&mut self, update: &Update) -> DiskResult<()> {
        let bytes_max = self.bytes_max(update);
        self.remove_orphans(update)?;

        while let [oldest, next, ..] = &self.catalog.bases[..] {
            let is_expired = next.time <= update.oldest_wanted();
            if !is_expired && self.bytes() <= bytes_max {
                break;
            }
            // The next base must be durable before this one goes.
            update.files.sync_folder(&update.request.dir)?;
            update.remove(oldest)?;
            self.shortage = (!is_expired).then(|| Shortage {
                time: next.time,
                bytes: self.bytes(),
                limit: update.request.limits.bytes,
            });
            self.catalog.bases.remove(0);
            self.remove_orphans(update)?;
        }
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

    /// Fails if half of the reserve is used up, although old files have made room.
    pub(super) fn expect_free_space(&self, update: &Update) -> Result<(), SeamError> {
        match self.room(update) {
            Some(Room { free, reserve }) if free < reserve / 2 => {
                let why = format!("its disk has only {} MB free", free >> 20);
                Err(SeamError::new(ErrorKind::Io, why))
            }
            _ => Ok(()),
        }
    }

    /// See [`Summary::wants_base_after`].
    pub(super) fn wants_base_after(&self, update: &Update) -> Option<u64> {
        let Some(base) = self.current_base() else {
            return Some(0);
        };
        let replay_bytes_max = self.bytes_of(base).saturating_mul(REPLAY_FACTOR);
        let is_replay_long = self.bytes_after(base) >= replay_bytes_max.max(REPLAY_BYTES_MIN);
        (is_replay_long || self.blocks_expiry(update, base)).then_some(base.seq)
    }

    pub(super) fn summary(&self, update: &Update, failure: Option<SeamError>) -> Summary {
        let bytes = self.bytes();
        let is_overdue = |base| self.blocks_expiry(update, base);
        let bytes_max = self.bytes_max(update);
        // Free space varies with each rewrite, so only twice the room or a higher limit ends a shortage early.
        let persists = |shortage: Shortage| {
            shortage.time > update.oldest_wanted()
                && shortage.bytes > bytes_max / 2
                && shortage.limit >= update.request.limits.bytes
        };
        Summary {
            next_seq: self.cursor.map(|cursor| cursor.seq),
            has_base: self.current_base().is_some(),
            wants_base_after: self.wants_base_after(update),
            status: HistoryStatus {
                bytes,
                span: self.span().unwrap_or_default(),
                needs_rewrite: failure.is_none() && self.current_base().is_some_and(is_overdue),
                lacks_space: self.shortage.is_some_and(persists) || bytes > bytes_max,
                failure,
            },
        }
    }

    /// Whether the last base, `base`, has more than its share of a limit behind it.
    fn blocks_expiry(&self, update: &Update, base: &Base) -> bool {
        let age = update.unix_secs.saturating_sub(base.time);
        // A base that is larger than the log before it would only shorten the history.
        let share = (self.bytes_max(update) / BASES).max(self.bytes_of(base));
        age > update.request.limits.age_secs / BASES || self.bytes_after(base) > share
    }

    fn span(&self) -> Option<Range<u64>> {
        let (first, last) = (self.catalog.bases.first()?, self.catalog.bases.last()?);
        let is_restorable = |segment: &&Segment| {
            segment.timeline <= last.timeline
                && segment.covers.end > segment.covers.start.max(first.time)
        };
        let segments = &self.catalog.segments;
        let oldest = segments.iter().find(is_restorable)?;
        let newest = segments.iter().rfind(is_restorable)?;
        Some(oldest.covers.start.max(first.time)..newest.covers.end)
    }

    /// The configured size, or less if the disk lacks the room.
    fn bytes_max(&self, update: &Update) -> u64 {
        let fitting = self
            .room(update)
            .map_or(u64::MAX, |Room { free, reserve }| {
                self.bytes().saturating_add(free).saturating_sub(reserve)
            });
        update.request.limits.bytes.min(fitting)
    }

    /// `None` if the disk does not report its space.
    fn room(&self, update: &Update) -> Option<Room> {
        let space = update.files.disk().space(&update.request.dir).ok()?;
        let base_len = self.catalog.bases.last().map_or(0, |base| base.len);
        let wanted = total([RESERVE_BYTES, base_len, base_len]);
        Some(Room {
            free: space.free_bytes,
            reserve: wanted.min(space.total_bytes / RESERVE_SHARE),
        })
    }

    fn bytes(&self) -> u64 {
        let bases = self.catalog.bases.iter().map(|base| base.len);
        let segments = self.catalog.segments.iter().map(|segment| segment.len);
        let cold = self.catalog.cold_files.iter().map(|file| file.len);
        total(bases.chain(segments).chain(cold))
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
    /// The first unix second that the operator wants to be restorable.
    const fn oldest_wanted(&self) -> u64 {
        self.unix_secs.saturating_sub(self.request.limits.age_secs)
    }

    fn remove(&self, name: &impl Display) -> DiskResult<()> {
        let path = self.request.dir.join(name.to_string());
        self.files.expect_not_cancelled(&path)?;
        self.files.remove_if_present(&path)
    }
}

/// The lengths come from file names, so their sum could overflow.
fn total(lens: impl IntoIterator<Item = u64>) -> u64 {
    lens.into_iter().fold(0, u64::saturating_add)
}
