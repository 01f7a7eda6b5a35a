//! Records how far the AOF is synced, so that a start notices if the AOF has lost acknowledged writes.
//!
//! Shape: a shorter AOF is a valid AOF, so the evidence must lie elsewhere. After each sync, a line with the shard, the position
//! of the last synced marker and a checksum is appended to a file beside `quorum-config-file`. That file is never synced, and
//! so may lack its last lines after a power failure.
//! Invariant: no line is ahead of what the AOF has had on disk, so no crash makes an intact AOF look truncated.

use crate::persistence::{append_text, folder, read_text_if_present};
use crate::server_state::ServerState;
use dovetail_base::crc64::checksum;
use dovetail_quorum::{Marker, Position, ShardId};
use dovetail_seam::disk::{Disk, DiskResult, FileId, Open};
use dovetail_seam::log_event;
use std::collections::VecDeque;
use std::path::PathBuf;

/// The file begins again after this many lines. Only the last one matters, but a [`Disk`] can only append.
const LINES_MAX: usize = 1024;
/// The maximum number of markers that wait for a sync. At the limit, a new one replaces the newest.
const UNSYNCED_MAX: usize = 256;

/// A line of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Line {
    shard: ShardId,
    position: Position,
}

impl Line {
    const fn of(marker: &Marker) -> Self {
        Self {
            shard: marker.shard,
            position: marker.position,
        }
    }

    fn text(self) -> String {
        let fields = format!("{} {}", self.shard, self.position);
        format!("{fields} {:016x}\n", checksum(fields.as_bytes()))
    }

    /// Parses a line with its newline. `None` if it is torn or damaged.
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let line = Self {
            shard: ShardId::parse(words.next()?)?,
            position: Position::parse(words.next()?)?,
        };
        (line.text() == text).then_some(line)
    }
}

/// The file, and the markers that it does not have yet.
#[derive(Debug)]
pub(super) struct SyncedFile {
    path: PathBuf,
    /// Opened for the first line, so that the lines of the last process stay until there is a better one.
    file: Option<FileId>,
    lines: usize,
    /// The markers that are not known to be on disk, each with the offset of the propagated changes at which it ends.
    unsynced: VecDeque<(u64, Line)>,
    /// The last marker that this process has seen reach the disk.
    last: Option<Line>,
    /// The last write has failed, and that was logged.
    is_failing: bool,
}

impl SyncedFile {
    pub(super) fn new(server: &ServerState) -> Self {
        let name = server.config.replication.quorum_config_file.to_text();
        Self {
            path: folder(&server.config).join(format!("{name}.synced")),
            file: None,
            lines: 0,
            unsynced: VecDeque::new(),
            last: None,
            is_failing: false,
        }
    }

    /// Whether the loaded AOF, which ends with `marker`, may have lost changes that were synced. Logs it if so.
    pub(super) fn reveals_loss(&self, server: &mut ServerState, marker: &Marker) -> bool {
        let disk = server.persistence.disk();
        let text = read_text_if_present(&mut *disk.borrow_mut(), &self.path);
        let last_line = text.map(|text| text?.split_inclusive('\n').rev().find_map(Line::parse));
        let end = marker.position;
        let why = match last_line {
            Ok(Some(Line { shard, position })) if shard == marker.shard && position > end => {
                format!(
                    "The AOF has lost writes: it ends at position {end}, but was synced up to {position}"
                )
            }
            Err(error) => {
                format!("Can't check whether the AOF has lost writes: {error}")
            }
            Ok(_) => return false,
        };

        let line = format!("{why}. This server has no vote until it is in sync again");
        server.host.log(log_event::QUORUM_PROBLEM, &line);
        true
    }

    /// The last position in `shard` that is known to be on disk.
    pub(super) fn position_in(&self, shard: ShardId) -> Option<Position> {
        let line = self.last.filter(|line| line.shard == shard)?;
        Some(line.position)
    }

    /// Notes that `marker` was propagated, and ends at offset `end`.
    pub(super) fn add(&mut self, marker: &Marker, end: u64) {
        if self.unsynced.len() >= UNSYNCED_MAX {
            self.unsynced.pop_back();
        }

        self.unsynced.push_back((end, Line::of(marker)));
    }

    /// Forgets the markers that wait for a sync, because their data were replaced.
    pub(super) fn forget_unsynced(&mut self) {
        self.unsynced.clear();
    }

    /// Removes the markers that end at or before `durable_offset`, and returns the last of them.
    fn take_synced(&mut self, durable_offset: u64) -> Option<Line> {
        let count = self
            .unsynced
            .partition_point(|(end, _)| *end <= durable_offset);
        let (_, line) = self.unsynced.drain(..count).next_back()?;
        self.last = Some(line);
        self.last
    }

    fn append(&mut self, disk: &mut dyn Disk, line: Line) -> DiskResult<()> {
        let file = match self.file {
            Some(file) => file,
            None => *self.file.insert(disk.open(&self.path, Open::Create)?),
        };
        if self.lines >= LINES_MAX {
            disk.truncate(file, 0)?;
            self.lines = 0;
        }

        self.lines += 1;
        append_text(disk, file, &line.text())
    }

    pub(super) fn close(&mut self, disk: &mut dyn Disk) {
        if let Some(file) = self.file.take() {
            disk.close(file);
        }
        self.lines = 0;
    }
}

/// Appends the last marker of the data, which must be on disk. Returns whether the file has it now.
pub(super) fn record_last(server: &mut ServerState) -> bool {
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return false;
    };
    let Some(line) = quorum.voter.marker().map(Line::of) else {
        return false;
    };

    let disk = server.persistence.disk();
    quorum.synced.append(&mut *disk.borrow_mut(), line).is_ok()
}

/// Appends the last marker that has reached the disk, if there is a new one. Call it before that marker is acknowledged.
pub(super) fn record(server: &mut ServerState) {
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return;
    };
    let progress = server.persistence.progress();
    // Any other server loses its vote in a crash.
    if !quorum.is_durable || progress.needs_base {
        return;
    }
    let synced = &mut quorum.synced;
    let Some(line) = synced.take_synced(progress.durable_offset) else {
        return;
    };

    let disk = server.persistence.disk();
    let mut disk = disk.borrow_mut();
    let Err(error) = synced.append(&mut *disk, line) else {
        synced.is_failing = false;
        return;
    };

    // The AOF has the writes, so the server goes on. The next line begins a new file, because this one may be torn.
    synced.close(&mut *disk);
    if !synced.is_failing {
        synced.is_failing = true;
        let line = format!("The next start may not notice a truncated AOF: {error}");
        server.host.log(log_event::QUORUM_PROBLEM, &line);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_torn_or_damaged_line_is_ignored() {
        let line = Line {
            shard: ShardId(7),
            position: Position::parse("2@a+15").unwrap(),
        };
        let text = line.text();
        assert_eq!(Line::parse(&text), Some(line));

        for len in 0..text.len() {
            assert_eq!(Line::parse(&text[..len]), None);
        }
        assert_eq!(Line::parse(&text.replace("+15", "+17")), None);
    }
}
