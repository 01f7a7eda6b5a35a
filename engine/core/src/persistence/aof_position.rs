//! Stores the replication position at which the append-only file ends, so that a restart needs no full resync.
//!
//! Shape: one line in a file beside the AOF, written at shutdown and removed at the next start. The line also has
//! the name of the AOF's last file and the length of all files, so it is ignored if another server or an operator
//! has changed the AOF meanwhile.

use super::text_file::{append_text, read_text, with_file};
use crate::replication::{Ancestors, ReplicationId, StreamPosition};
use dovetail_base::DbIndex;
use dovetail_config::Config;
use dovetail_seam::disk::{Disk, Open};
use dovetail_seam::persistence::{FileRole, PersistResult, StoredFile};
use std::path::PathBuf;

/// A replication offset read from a file is valid only below this limit. No stream gets that long, so a higher
/// offset means damage, and could soon overflow the signed 64-bit offsets of the protocol.
pub(crate) const STORED_OFFSET_LIMIT: u64 = 1 << 62;
/// The word that stands for [`StreamPosition::has_own_changes`].
const OWN_CHANGES: &str = "own-changes";

/// Returns the path of the file that stores the AOF's replication position, and the text that ties that file to this
/// AOF: total size and last file name. `None` if `log` is not an append-only file.
fn describe(log: &[StoredFile], config: &Config) -> Option<(PathBuf, String)> {
    let last = log.last().filter(|last| last.role != FileRole::Snapshot)?;
    let name = format!("{}.position", config.persistence.appendfilename.to_text());
    let bytes: u64 = log.iter().map(|file| file.len).sum();
    let end = format!(" {bytes} {}\n", last.name);
    Some((last.path.with_file_name(name), end))
}

/// Writes the position file, which says that the closed AOF ends at `position`. A power failure may lose that
/// file.
pub(super) fn write(
    disk: &mut dyn Disk,
    log: &[StoredFile],
    position: StreamPosition,
    config: &Config,
) -> PersistResult<()> {
    let Some((path, end)) = describe(log, config) else {
        return Ok(());
    };
    let id = position.id;
    let offset = position.offset;
    let db = position.db.0;
    let mut line = format!("{id} {offset} {db} {}", position.ancestors);
    if position.has_own_changes {
        line = format!("{line} {OWN_CHANGES}");
    }
    line.push_str(&end);

    // After a crash in between, the next start ignores the incomplete line.
    let write = |disk: &mut dyn Disk, file| append_text(disk, file, &line);
    Ok(with_file(disk, &path, Open::Create, write)?)
}

/// Reads from the position file the replication position at which this AOF ends, if there is one. Removes that
/// file, because the AOF will grow again.
pub(super) fn take(
    disk: &mut dyn Disk,
    log: &[StoredFile],
    config: &Config,
) -> Option<StreamPosition> {
    let (path, end) = describe(log, config)?;
    let line = read_text(disk, &path);
    disk.remove(&path).ok()?;

    let line = line.ok()?;
    let mut fields = line.strip_suffix(&end)?.split(' ');
    let id = ReplicationId::parse(fields.next()?.as_bytes())?;
    let offset = fields.next()?.parse().ok()?;
    let db = fields.next()?.parse().ok()?;
    if offset >= STORED_OFFSET_LIMIT || db >= config.limits.databases {
        return None;
    }
    Some(StreamPosition {
        id,
        offset,
        last_change: offset,
        db: DbIndex(db),
        ancestors: Ancestors::read(fields.next()?.as_bytes()),
        has_own_changes: fields.next() == Some(OWN_CHANGES),
    })
}
