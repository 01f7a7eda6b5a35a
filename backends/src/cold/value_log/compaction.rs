//! Compaction (garbage collection) reclaims the space of dead records: copies the live ones out of the emptiest file, a
//! part at a time.
//!
//! The emptied file is then obsolete, and the module `files` removes it. If some records of a file cannot be read, the
//! file stays, and is tried again after a pause that doubles each time.

use super::appender::Stream;
use super::buffer::Buffer;
use super::device::Device;
use super::files::{DataFile, FILES_MAX, Files};
use super::io::{BLOCK_BYTES, FileId};
use super::reads::Contents;
use super::walk::{Walk, WalkEvent};
use dovetail_base::Micros;

/// A file is not compacted if more than this share of it is live, in percent.
const LIVE_PERCENT_MAX: u64 = 90;
/// The bytes that one step passes.
const STEP_BYTES: usize = 128 << 10;
/// The pause after a step, unless compaction is behind the puts. Without pauses, compaction would use the whole speed
/// of the disk and the CPUs, and a container or virtual machine with a quota would be throttled for that.
const REST: Micros = Micros::from_millis(4);
/// For each byte that is put while it runs, compaction must go through this many bytes of a file. It then frees more
/// space than the puts take, as long as less than three quarters of the bytes in the files are live.
const DEBT_PER_BYTE: usize = 4;
/// The pause after the first failure with a file, and how often it is doubled at most.
const FIRST_PAUSE: Micros = Micros::from_secs(1);
const DOUBLINGS_MAX: u32 = 10;
/// A search looks at all files, so it is not repeated for each removed value, but only after this
/// many bytes per file have changed.
const SEARCH_BYTES_PER_FILE: u64 = 256;

/// When to search again for a file to compact: as soon as one of the two is reached. The default is at once.
#[derive(Clone, Copy, Debug, Default)]
struct NextSearch {
    /// A value of [`Files::changed_bytes`].
    changed_bytes: u64,
    time: Micros,
}

/// The state of compaction.
#[derive(Debug, Default)]
pub(super) struct Compaction {
    /// The file that is being compacted. Compaction counts as one of the `users` of that file.
    running: Option<(FileId, Walk)>,
    /// How far the file is read ahead.
    ahead_bytes: usize,
    /// The bytes by which compaction is behind the puts.
    debt: usize,
    /// When the rest after the last step ends.
    rests_until: Micros,
    next_search: NextSearch,
    copied_bytes: u64,
}

impl Compaction {
    pub(super) fn new(ahead_bytes: usize) -> Self {
        Self {
            ahead_bytes,
            ..Self::default()
        }
    }

    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The file that is being compacted.
    pub(super) fn file(&self) -> Option<FileId> {
        self.running.as_ref().map(|(id, _)| *id)
    }

    pub(super) fn copied_bytes(&self) -> u64 {
        self.copied_bytes
    }

    pub(super) fn walk(&mut self) -> Option<&mut Walk> {
        self.running.as_mut().map(|(_, walk)| walk)
    }

    pub(super) fn on_put(&mut self, size: usize) {
        if self.is_running() {
            self.debt = self.debt.saturating_add(size * DEBT_PER_BYTE);
        }
    }

    /// Whether compaction is behind by more than `put_bytes` of puts.
    pub(super) fn is_behind(&self, put_bytes: usize) -> bool {
        self.is_running() && self.debt / DEBT_PER_BYTE > put_bytes
    }

    /// When the next step should run, if nothing waits for space.
    pub(super) fn next_step(&self) -> Micros {
        if self.debt >= STEP_BYTES {
            Micros(0)
        } else {
            self.rests_until
        }
    }

    /// Forgets the debt, because there is no space to reclaim.
    pub(super) fn forget_debt(&mut self) {
        self.debt = 0;
    }

    /// Lets the next search run at once.
    pub(super) fn search_again(&mut self) {
        self.next_search = NextSearch::default();
    }

    /// Begins to compact a file whose sync has failed, or else the emptiest one.
    /// If no file is worth that now, returns when the pause of a failed file ends. `Micros::NEVER`
    /// means that no timer is needed. `token` identifies the reads of this compaction.
    pub(super) fn begin(&mut self, token: u64, contents: &mut Contents, now: Micros) -> Micros {
        let files = &mut contents.files;
        // After a search without a result, wait until enough bytes have changed or a pause ends.
        if files.changed_bytes() < self.next_search.changed_bytes && now < self.next_search.time {
            return self.next_search.time;
        }

        let ready = candidates(files).filter(|(_, file)| file.compact_from <= now);
        let emptiest = ready.min_by_key(|(_, file)| {
            // The live share of the file, as a fixed-point number.
            let live_share = (file.live_bytes() << 20) / file.len as u64;
            (file.failed_sync.is_none(), live_share)
        });
        if let Some((id, _)) = emptiest {
            self.begin_file(token, id, files);
            return Micros::NEVER;
        }

        let due = candidates(files).map(|(_, file)| file.compact_from).min();
        self.next_search = NextSearch {
            changed_bytes: files.changed_bytes() + files.count() as u64 * SEARCH_BYTES_PER_FILE,
            time: due.unwrap_or(Micros::NEVER),
        };
        // The debt is how far compaction is behind the puts. There is no space to reclaim now.
        self.forget_debt();
        self.next_search.time
    }

    /// Begins to compact the closed file `id`.
    pub(super) fn begin_file(&mut self, token: u64, id: FileId, files: &mut Files) {
        let walk = Walk::new(token, [(id, files[id].end())], self.ahead_bytes);
        self.running = Some((id, walk));
        self.search_again();
        // The walk counts as a user, which keeps the file.
        files[id].users += 1;
    }

    /// Copies the next records, as far as they are read and the write buffers have room. Returns false if it had to
    /// wait at once.
    pub(super) fn step(&mut self, contents: &mut Contents, device: &mut Device) -> bool {
        let Some((id, walk)) = &mut self.running else {
            return false;
        };
        let id = *id;
        let begun = walk.walked();
        walk.read_ahead(contents, device);

        let mut has_moved = false;
        let mut is_over = false;
        while walk.walked() - begun < STEP_BYTES && !is_over {
            // Stop if nothing is left to copy, or if no file id is free for the copies.
            if contents.files[id].values == 0 || contents.files.count() == FILES_MAX {
                is_over = true;
                break;
            }
            if contents.appender.is_busy(Stream::Copies) {
                break;
            }
            match walk.step(contents, device) {
                WalkEvent::Live(record, old) => {
                    let from = contents.files[id].identity;
                    let copy = |buffer: &mut Buffer, to| record.copy(from, to, buffer);
                    let appender = &mut contents.appender;
                    let files = &mut contents.files;
                    let new = appender.append(Stream::Copies, record.size(), files, device, copy);
                    contents.places.set(record.handle, new);
                    contents.files.remove_record(old);
                    self.copied_bytes += record.size() as u64;
                }
                WalkEvent::Skipped => {}
                WalkEvent::FileEnd(..) | WalkEvent::End => is_over = true,
                WalkEvent::Waiting => break,
            }
            has_moved = true;
        }

        // The debt is the number of bytes by which compaction is behind the puts. Without debt, it
        // rests after a step, so that it does not use the whole speed of the disk.
        self.debt = self.debt.saturating_sub(walk.walked() - begun);
        if has_moved {
            self.rests_until = device.now.plus(REST);
        }
        if is_over {
            self.end(&mut contents.files, device.now)
        } else {
            walk.read_ahead(contents, device)
        }
        has_moved || is_over
    }

    /// Stops compacting the current file. If the file still has values, it is not tried again before a pause has passed.
    fn end(&mut self, files: &mut Files, now: Micros) {
        let Some((id, _)) = self.running.take() else {
            return;
        };
        let file = &mut files[id];
        file.users -= 1;
        if file.values > 0 {
            let doublings = file.failed_compactions.min(DOUBLINGS_MAX);
            file.compact_from = now.plus(Micros(FIRST_PAUSE.0 << doublings));
            file.failed_compactions = doublings + 1;
        }
    }
}

/// The files that are worth compacting.
fn candidates(files: &Files) -> impl Iterator<Item = (FileId, &DataFile)> {
    files.iter().filter(|(_, file)| {
        // Do not count padding as dead bytes: the copy might need as much padding, and be copied again and again.
        let has_dead_bytes = file.live_bytes() * 100 <= file.record_bytes * LIVE_PERCENT_MAX;
        // Even in a copy, records that fit badly into the buffers can take three times their size. A file that takes
        // more than four times the size of its records gets smaller by a copy.
        let is_mostly_padding = file.record_bytes * 4 < file.len as u64 && file.len > BLOCK_BYTES;
        let is_worth_it = has_dead_bytes || is_mostly_padding || file.failed_sync.is_some();
        file.is_closed && file.values > 0 && is_worth_it
    })
}
