//! The history directory: archived parts of the AOF, from which the dataset of any second can be restored (decision 0069).
//!
//! Shape: a background job calls [`Archive::update`] every few seconds. It links the incremental files that are complete, copies
//! the new bytes of the others, adds a base now and then, and removes what `priority` does not keep. It only reads the AOF.
//! Not here: when that job runs (`aof::open_aof::history`), and the names (`dovetail_aof::history`).
//!
//! Invariants:
//! - A file gets its name when its bytes are durable, and a base after its cold files. The names are the only stored state, so
//!   the process can die at any point.
//! - A timeline continues only if the AOF is known to continue its last bytes, and the clock repeats none of its seconds.

mod expiry;
mod pin;
mod priority;
mod staging;

use super::files::Files;
use dovetail_aof::FileChecksum;
use dovetail_aof::history::{Base, Catalog, ColdFile, Role, Segment, Timeline};
use dovetail_aof::names::{self, BaseFormat};
use dovetail_seam::backup::BackupFile;
use dovetail_seam::disk::{Access, DiskResult};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::{BacklogFile, HistoryRequest, HistoryStatus};
use pin::Pin;
use staging::{Staged, Staging};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Without changes, an empty segment covers this many seconds.
const IDLE_SECS: u64 = 60;
/// The format of a base file shows in this many of its first bytes.
const MAGIC_BYTES: usize = 8;

/// The AOF at one moment, as the input of a job.
#[derive(Debug)]
pub(super) struct Update {
    /// The job's own handle to the disk.
    pub(super) files: Files,
    pub(super) request: HistoryRequest,
    pub(super) unix_secs: u64,
    /// The covered span will not grow any more, so its end must be recorded even without changes.
    pub(super) ends_span: bool,
    /// The beginning of the names of the AOF's files (`appendfilename`).
    pub(super) prefix: String,
    /// The incremental files, replaced or not, oldest first.
    pub(super) increments: Vec<BacklogFile>,
    /// The number of the last file to archive, and its length if it can still grow.
    pub(super) last_seq: u64,
    pub(super) open_len: Option<u64>,
    /// The number of the incremental file that follows the AOF's base.
    pub(super) base_seq: u64,
    /// Whether that base lacks changes from before the history was switched on.
    pub(super) is_base_stale: bool,
    /// That base, if the history has asked for it.
    pub(super) base: Option<BaseFiles>,
    pub(super) live: LiveData,
}

/// The files of the live data, for which the history must leave room.
#[derive(Debug)]
pub(super) struct LiveData {
    pub(super) dir: PathBuf,
    /// The directory of the AOF's files.
    pub(super) aof_folder: PathBuf,
    /// The name of the snapshot in `dir`.
    pub(super) snapshot: String,
    /// The size of the whole AOF, of its base file, and of its changes since the last job.
    pub(super) aof_bytes: u64,
    pub(super) base_bytes: u64,
    pub(super) new_bytes: u64,
    pub(super) is_saving: bool,
}

/// The base of the AOF. Its files stay in place until the job has ended.
#[derive(Debug)]
pub(super) struct BaseFiles {
    /// `None` if the AOF has only incremental files.
    pub(super) path: Option<PathBuf>,
    pub(super) cold: Vec<BackupFile>,
}

/// What the event loop knows about the history between two jobs.
#[derive(Debug, Default)]
pub(super) struct Summary {
    pub(super) status: HistoryStatus,
    /// The first incremental file that is not wholly archived. `None` if the next job has to find or begin a timeline.
    pub(super) next_seq: Option<u64>,
    /// Whether the timeline that is being written has a base.
    pub(super) has_base: bool,
    /// Set if the history wants a base that is later than the one before this incremental file.
    pub(super) wants_base_after: Option<u64>,
    /// The [`Update::base_seq`] of the last job.
    pub(super) base_seq: u64,
}

/// The next byte to archive.
#[derive(Clone, Copy, Debug)]
struct Cursor {
    timeline: Timeline,
    /// Its offset in the timeline.
    start: u64,
    /// Its incremental file, and its offset in that file.
    seq: u64,
    offset: u64,
}

/// The files of the history, and the place in the AOF at which they end.
#[derive(Debug, Default)]
pub(super) struct Archive {
    catalog: Catalog,
    cursor: Option<Cursor>,
    /// The unix second in which the last changes were archived.
    changed_at: u64,
    shortage: Option<expiry::Shortage>,
    /// Whether the AOF has been compared with the history. A later break in the log is not a restore.
    has_compared: bool,
    is_paused: bool,
    pin: Option<Pin>,
    /// The unix second of the last flush that was considered for the pin.
    flushed_at: Option<u64>,
    /// The segment at the last gap in the log, and the unix second of the search for it.
    damage: Option<Segment>,
    checked_at: u64,
}

impl Archive {
    /// Archives the new parts of the AOF, and removes old files. After a failure, the next call goes on where this one stopped.
    pub(super) fn update(&mut self, update: &Update) -> Summary {
        let extended = self.extend(update);
        let pinned = self.update_pin(update);
        let plan = self.plan(update);
        let expired = self.expire(update, &plan);
        let checked = self.find_damage(update);

        let tidied = pinned.and(expired).and(checked).map_err(SeamError::from);
        self.summary(update, &plan, extended.and(tidied).err())
    }

    fn extend(&mut self, update: &Update) -> Result<(), SeamError> {
        let Update { files, request, .. } = update;
        if !self.can_continue(update)? {
            self.cursor = None;
            files.make_folders(&request.dir, Access::Like(&update.live.aof_folder))?;
            let names = files.names(&request.dir)?;
            self.catalog = Catalog::of(&names);
            self.pin = self
                .pin
                .or_else(|| names.iter().find_map(|name| Pin::parse(name)));
        }
        if self.awaits_fresh_base(update) {
            return Ok(());
        }

        let cursor = match (self.cursor, &update.base) {
            (Some(cursor), _) => cursor,
            (None, Some(_)) if self.has_compared => self.new_timeline(update),
            (None, Some(base)) => {
                let found = self.find_cursor(update, base)?;
                if found.is_none() {
                    self.pin_before_restore(update, base)?;
                }
                self.has_compared = true;
                found.unwrap_or_else(|| self.new_timeline(update))
            }
            (None, None) if self.is_paused => {
                return self.expect_room(update, self.new_timeline(update));
            }
            (None, None) => return Ok(()),
        };
        self.cursor = Some(cursor);
        self.expect_room(update, cursor)?;

        let cursor = self.add_segments(update, cursor)?;
        let is_wanted = |seq| seq < update.base_seq;
        if let Some(base) = &update.base
            && self
                .wants_base_after(update, &self.plan(update))
                .is_some_and(is_wanted)
        {
            self.add_base(update, base, cursor)?;
        }
        Ok(())
    }

    /// Whether a new history waits for a rewrite. Its first base outlasts the log, so it must have the data that exist already.
    const fn awaits_fresh_base(&self, update: &Update) -> bool {
        update.is_base_stale && self.catalog.bases.is_empty()
    }

    /// False without a cursor, if the operator has purged the directory, or if a replaced file was removed too early.
    fn can_continue(&self, update: &Update) -> DiskResult<bool> {
        let Some(cursor) = self.cursor else {
            return Ok(false);
        };
        let is_kept = |seq| update.increments.iter().any(|file| file.seq == seq);
        if !(cursor.seq..update.base_seq.min(update.last_seq + 1)).all(is_kept) {
            return Ok(false);
        }

        let base = self.current_base().map(Base::to_string);
        let segment = self.catalog.segments.last().map(Segment::to_string);
        match base.or(segment) {
            Some(name) => Ok(update
                .files
                .len_of(&update.request.dir.join(name))?
                .is_some()),
            None => Ok(false),
        }
    }

    /// Looks for the end of the last timeline in the AOF. They must have files in common, and agree on all of them.
    fn find_cursor(&self, update: &Update, aof_base: &BaseFiles) -> DiskResult<Option<Cursor>> {
        let last = self.catalog.bases.last();
        let Some(base) = last.filter(|base| base.seq <= update.base_seq) else {
            return Ok(None);
        };
        let covered_until = self
            .last_covering(base.timeline)
            .map_or(0, |last| last.covers.end);
        if update.unix_secs < covered_until.max(base.time) {
            return Ok(None);
        }
        if base.seq == update.base_seq && aof_base.checksum(&update.files)? != Some(base.checksum) {
            return Ok(None);
        }

        let mut cursor = Cursor {
            timeline: base.timeline,
            start: base.start,
            seq: base.seq,
            offset: 0,
        };
        for segment in self.segments_after(base.timeline, base.seq) {
            if (segment.timeline, segment.start) != (cursor.timeline, cursor.start) {
                return Ok(None);
            }
            let offset = cursor.offset_in(segment.seq);
            if segment.seq >= update.base_seq && !update.contains(segment, offset)? {
                return Ok(None);
            }
            if segment.len > 0 {
                cursor.advance(segment.seq, segment.len);
            }
        }
        // A replaced file proves nothing, because a full resync may have replaced it.
        Ok((cursor.seq >= update.base_seq).then_some(cursor))
    }

    /// Begins a timeline that sorts after all others and their seconds, even if the clock has gone back.
    fn new_timeline(&self, update: &Update) -> Cursor {
        let of_base = self.catalog.bases.last().map(|base| base.timeline);
        let of_segment = self.catalog.segments.last().map(|segment| segment.timeline);
        let last = of_base.max(of_segment).unwrap_or(Timeline(0));
        let covered_until = self.last_covering(last).map_or(0, |last| last.covers.end);
        let secs = update.unix_secs.max(last.second() + 1).max(covered_until);
        Cursor {
            timeline: Timeline((secs << u32::BITS) | (update.request.nonce >> u32::BITS)),
            start: 0,
            seq: update.base_seq,
            offset: 0,
        }
    }

    /// Archives the incremental files from `cursor` on, and returns the cursor after them.
    fn add_segments(&mut self, update: &Update, mut cursor: Cursor) -> Result<Cursor, SeamError> {
        let staging = Staging::new(&update.files, &update.request.dir);
        let uncovered = self.uncovered(update, cursor.timeline);
        let role = if update.request.is_replica {
            Role::Replica
        } else {
            Role::Primary
        };

        let first = update
            .increments
            .partition_point(|file| file.seq < cursor.seq);
        let mut increments = update.increments[first..].iter().peekable();
        while let Some(file) = increments.next() {
            // Only the last segment completes the covered seconds.
            let (open_len, covers) = match increments.peek() {
                None => (update.open_len, uncovered.clone()),
                Some(_) => (None, uncovered.start..uncovered.start),
            };
            let offset = cursor.offset_in(file.seq);
            let end = match open_len {
                Some(len) => len,
                None => update.with_path(file, |path| update.files.len(path))?,
            };

            if offset < end || self.is_worth_a_file(update, &covers) {
                let Staged { len, checksum } =
                    update.with_path(file, |path| match (offset, open_len) {
                        (0, None) => staging.link(path),
                        _ => staging.copy(path, offset..end),
                    })?;
                let segment = Segment {
                    timeline: cursor.timeline,
                    start: cursor.start,
                    covers,
                    seq: file.seq,
                    len,
                    checksum,
                    role,
                };
                staging.publish(&segment)?;
                self.catalog.segments.push(segment);
                cursor.advance(file.seq, len);
                self.cursor = Some(cursor);
                staging.sync_names()?;
            }

            if offset < end {
                self.changed_at = update.unix_secs;
            }
            if open_len.is_none() {
                cursor.advance(file.seq + 1, 0);
                self.cursor = Some(cursor);
            }
        }
        Ok(cursor)
    }

    /// The seconds of the request that `timeline` does not cover yet.
    fn uncovered(&self, update: &Update, timeline: Timeline) -> Range<u64> {
        let covers = &update.request.covers;
        let last = self.segments_after(timeline, 0).last();
        let covered_until = last.map_or(0, |last| last.covers.end);
        let was_primary = self
            .last_covering(timeline)
            .is_some_and(|last| last.role == Role::Primary);
        let since = if update.request.covers_downtime && was_primary {
            covered_until
        } else {
            covered_until.max(covers.start)
        };
        since..covers.end.max(since)
    }

    /// The last segment that covers any second, from `timeline` on.
    fn last_covering(&self, timeline: Timeline) -> Option<&Segment> {
        let mut segments = self.segments_after(timeline, 0).iter();
        segments.rfind(|segment| !segment.covers.is_empty())
    }

    /// Whether the seconds `covers` get an empty segment now, instead of waiting for the next one.
    fn is_worth_a_file(&self, update: &Update, covers: &Range<u64>) -> bool {
        // The second of the last change was not over when that change was archived.
        let completes_change = covers.start <= self.changed_at + 1;
        let begins_span = covers.start <= update.request.covers.start;
        let is_long = covers.end - covers.start >= IDLE_SECS;
        !covers.is_empty() && (completes_change || begins_span || update.ends_span || is_long)
    }

    fn add_base(&mut self, update: &Update, from: &BaseFiles, end: Cursor) -> DiskResult<()> {
        let staging = Staging::new(&update.files, &update.request.dir);
        let (timeline, seq) = (end.timeline, update.base_seq);
        self.remove_orphans(update)?;
        for file in &from.cold {
            let cold = ColdFile {
                timeline,
                seq,
                len: staging.add_unchecked(&file.contents)?,
                name: file.name.clone(),
            };
            staging.publish(&cold)?;
            self.catalog.cold_files.push(cold);
        }
        staging.sync_names()?;

        let (staged, magic) = match &from.path {
            Some(path) => (
                staging.link(path)?,
                update.files.read_start(path, MAGIC_BYTES)?,
            ),
            None => (staging.write(&[])?, Vec::new()),
        };
        let next = self.segments_after(timeline, seq).first();
        let base = Base {
            timeline,
            start: next.map_or(end.start, |segment| segment.start),
            time: update.unix_secs,
            seq,
            len: staged.len,
            checksum: staged.checksum,
            cold_files: from.cold.len() as u64,
            format: BaseFormat::of(&magic),
        };
        staging.publish(&base)?;
        self.catalog.bases.push(base);
        staging.sync_names()
    }

    /// The last base of the timeline that is being written.
    fn current_base(&self) -> Option<&Base> {
        let timeline = self.cursor?.timeline;
        self.catalog
            .bases
            .last()
            .filter(|base| base.timeline == timeline)
    }

    /// The segments from the incremental file `seq` of `timeline` on, including those of later timelines.
    fn segments_after(&self, timeline: Timeline, seq: u64) -> &[Segment] {
        let segments = &self.catalog.segments;
        let is_earlier = |segment: &Segment| (segment.timeline, segment.seq) < (timeline, seq);
        &segments[segments.partition_point(is_earlier)..]
    }
}

impl Cursor {
    /// How many bytes of the incremental file `seq` are archived. It must not be an earlier file.
    const fn offset_in(&self, seq: u64) -> u64 {
        if seq == self.seq { self.offset } else { 0 }
    }

    /// Moves past the next `len` bytes of the incremental file `seq`.
    const fn advance(&mut self, seq: u64, len: u64) {
        self.offset = self.offset_in(seq).saturating_add(len);
        self.seq = seq;
        self.start = self.start.saturating_add(len);
    }
}

impl BaseFiles {
    fn checksum(&self, files: &Files) -> DiskResult<Option<u64>> {
        match &self.path {
            Some(path) => files.checksum(path, 0..files.len(path)?),
            None => Ok(Some(FileChecksum::of(&[]))),
        }
    }
}

impl Update {
    /// Whether the incremental file of `segment` has the bytes of that segment at `offset`.
    fn contains(&self, segment: &Segment, offset: u64) -> DiskResult<bool> {
        let Some(file) = self.increments.iter().find(|file| file.seq == segment.seq) else {
            return Ok(false);
        };
        let range = offset..offset.saturating_add(segment.len);
        Ok(self.files.checksum(&file.path, range)? == Some(segment.checksum))
    }

    /// Runs `work` on an incremental file, which a rewrite may replace and rename at any moment.
    fn with_path<T>(
        &self,
        file: &BacklogFile,
        work: impl Fn(&Path) -> DiskResult<T>,
    ) -> DiskResult<T> {
        match work(&file.path) {
            Err(error) if error.cause.errno == libc::ENOENT => work(
                &file
                    .path
                    .with_file_name(names::backlog(&self.prefix, file.seq)),
            ),
            result => result,
        }
    }
}
