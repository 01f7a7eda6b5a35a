//! The end of a file of the AOF: cuts off what a crash has left there, and refuses other damage.
//!
//! Invariant: bytes that may hold confirmed writes are cut off only after they have been copied into another file.

use super::{LoadResult, Loading};
use crate::replication::record_dropped_tail;
use crate::server_state::ServerState;
use dovetail_aof::checksum::SECTOR_BYTES;
use dovetail_aof::{AofError, Reader, Tail};
use dovetail_config::AppendFsync;
use dovetail_seam::log_event;
use dovetail_seam::persistence::{
    AofEnd, StoredFile, drop_damaged_command, keep_cut_off, keep_torn_end, shell_word,
};

/// The bytes that are to be cut off. The kind decides how long their copy stays, and whether the start needs one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cut {
    /// They hold no complete write. Only the newest such copies stay.
    TornEnd,
    /// They may hold complete writes, which the operator has given up.
    GivenUp,
    /// They have complete writes that were not synced yet. Without a copy, the start fails.
    UnsyncedWrites,
}

/// Finishes loading the current file, which `reader` has read as far as it can. If its end is incomplete, truncates the file if that
/// is allowed, and fails otherwise.
pub(super) fn end_aof(
    server: &mut ServerState,
    loading: &mut Loading,
    reader: &Reader,
) -> LoadResult<()> {
    let tail = match reader.end() {
        Ok(tail) => tail,
        Err(error) => return drop_damaged_tail(server, loading, reader, &error),
    };

    // A crash ends a file inside a record or after a disk sector. Any other end can be that of a record which was added by hand.
    let is_torn = match tail {
        Tail::Complete => reader.offset().is_multiple_of(SECTOR_BYTES as u64),
        Tail::Edited { .. } => false,
        _ => true,
    };
    if is_torn {
        loading.stream.note_torn_end();
    }

    let (what, cut, kind) = match tail {
        Tail::Complete => {
            loading.end = aof_end(reader.offset(), reader);
            return Ok(());
        }
        Tail::Record { cut } => ("ends inside a command", cut, Cut::TornEnd),
        Tail::Transaction { cut } => ("ends inside a transaction", cut, Cut::TornEnd),
        Tail::Zeros { cut, .. } => ("ends with zeros", cut, Cut::TornEnd),
        Tail::Edited { cut } => return drop_stale_checksum(server, loading, reader, cut),
        Tail::Hole {
            cut,
            is_last_batch: true,
        } => ("ends with a torn value", cut, Cut::TornEnd),
        Tail::Hole { cut, .. } if needs_writes_after_hole(server) => {
            let file = loading.file();
            let advice = advice_on_damage(server, file);
            return Err(format!(
                "The append only file {} has a damaged value at byte {cut}, before later writes. {advice}",
                file.name
            ));
        }
        Tail::Hole { cut, .. } => (
            "has a torn value among its unsynced writes",
            cut,
            Cut::UnsyncedWrites,
        ),
    };
    expect_truncatable(server, loading, &format!("it {what} at byte {cut}"))?;

    let name = loading.file().name.clone();
    let outcome = cut_off(server, loading, reader, cut, kind)?;
    let line = format!(
        "!!! Warning: short read while loading the AOF file {name}!!! It {what}: {outcome}"
    );
    server.host.log(log_event::AOF_TRUNCATED, &line);
    let line = "AOF loaded anyway because aof-load-truncated is enabled";
    server.host.log(log_event::AOF_TRUNCATED, line);
    Ok(())
}

/// Whether the writes after a damaged value count, although no line says that they were synced. The other members of a
/// linearizable shard may rely on them. Under `appendfsync no`, such lines are missing however old the writes are.
fn needs_writes_after_hole(server: &ServerState) -> bool {
    server.replication.is_linearizable() || server.config.persistence.appendfsync == AppendFsync::No
}

/// Cuts off the checksum line at `cut`, some of whose commands were removed by hand. That loses no write.
fn drop_stale_checksum(
    server: &mut ServerState,
    loading: &mut Loading,
    reader: &Reader,
    cut: u64,
) -> LoadResult<()> {
    let file = loading.file();
    let what = format!(
        "Commands were removed from the end of the append only file {}, but not their checksum",
        file.name
    );
    // The other members count on this one to have all that it has acknowledged.
    if server.replication.is_linearizable() {
        return Err(format!("{what}. {}", advice_on_damage(server, file)));
    }

    let outcome = cut_off(server, loading, reader, cut, Cut::TornEnd)?;
    let line = format!("{what}: {outcome}");
    server.host.log(log_event::AOF_TRUNCATED, &line);
    Ok(())
}

/// Fails unless the start may cut a torn end off the current file. `what` describes it.
fn expect_truncatable(server: &ServerState, loading: &Loading, what: &str) -> LoadResult<()> {
    let file = loading.file();
    let problem = format!(
        "Unexpected end of file reading the append only file {}: {what}",
        file.name
    );

    if !loading.is_at_last_file() {
        let advice = advice_on_damage(server, file);
        Err(format!(
            "{problem}, but it is not the last file of the log. {advice}"
        ))
    } else if !server.config.persistence.aof_load_truncated {
        Err(format!(
            "{problem}. All data before that are intact. To start with them, set aof-load-truncated to yes, or run: \
             dovetail-check --fix {}",
            shell_word(&file.path)
        ))
    } else {
        Ok(())
    }
}

/// Truncates the last file of the AOF before a damaged record, if `aof-load-corrupt-tail-max-size` allows that, and fails otherwise.
fn drop_damaged_tail(
    server: &mut ServerState,
    loading: &mut Loading,
    reader: &Reader,
    error: &AofError,
) -> LoadResult<()> {
    let file = loading.file().clone();
    let lost_max = server.config.persistence.aof_load_corrupt_tail_max_size;
    let cut = reader.cut_at();
    let lost = file.len.saturating_sub(cut);

    let obstacle = if !loading.is_at_last_file() {
        Some("this is not the last file".to_owned())
    } else if !matches!(error, AofError::Format { .. }) {
        Some("commands that fail their checksum may have run already".to_owned())
    } else if server.replication.is_linearizable() {
        Some("this replication-mode may not lose acknowledged writes".to_owned())
    } else if lost_max == 0 || lost > lost_max {
        Some(format!("the tail has {lost} bytes"))
    } else {
        None
    };
    if let Some(obstacle) = obstacle {
        let remark = format!("aof-load-corrupt-tail-max-size does not apply, because {obstacle}. ");
        return Err(refuse_damage(server, &file, error, &remark));
    }

    record_dropped_tail(server).map_err(|error| error.to_string())?;
    let outcome = cut_off(server, loading, reader, cut, Cut::GivenUp)?;
    let line = format!(
        "!!! Warning: corrupt AOF file tail in {}!!! {error}. AOF loaded anyway because \
         aof-load-corrupt-tail-max-size is {lost_max}: {outcome}",
        file.name
    );
    server.host.log(log_event::AOF_TRUNCATED, &line);
    loading.has_dropped_tail = true;
    loading.stream.note_torn_end();
    Ok(())
}

/// Moves the bytes of the current file from `cut` on into a file of their own. Returns words for the log that say so.
fn cut_off(
    server: &mut ServerState,
    loading: &mut Loading,
    reader: &Reader,
    cut: u64,
    kind: Cut,
) -> LoadResult<String> {
    let file = loading.file().clone();
    let lost = file.len.saturating_sub(cut);
    let mut outcome = format!("truncating it at byte {cut}, which drops {lost} bytes");

    if server.persistence.can_cut(&server.config) {
        let disk = server.persistence.disk();
        let keep = match kind {
            Cut::TornEnd => keep_torn_end,
            Cut::GivenUp | Cut::UnsyncedWrites => keep_cut_off,
        };
        let kept = keep(&mut *disk.borrow_mut(), &file.path, cut..file.len);
        outcome = match kept {
            Ok(kept) => format!("{outcome}. They are kept in {}", kept.display()),
            Err(error) if kind != Cut::UnsyncedWrites => {
                format!("{outcome}. They cannot be kept: {error}")
            }
            Err(error) => {
                return Err(format!(
                    "{} has a torn value at byte {cut}, and the {lost} bytes from there on cannot be kept: {error}. \
                     Make room for them, and start again",
                    file.name
                ));
            }
        };
    }

    let done = server.persistence.cut(&file, cut, &server.config);
    done.map_err(|error| error.to_string())?;
    loading.parts[loading.index].len = cut;
    loading.end = aof_end(cut, reader);
    Ok(outcome)
}

/// The error for a damaged `file`. `remark` is empty, or a sentence with a space after it.
pub(super) fn refuse_damage(
    server: &ServerState,
    file: &StoredFile,
    error: &AofError,
    remark: &str,
) -> String {
    format!(
        "Bad file format reading the append only file {}: {error}. {remark}{}",
        file.name,
        advice_on_damage(server, file)
    )
}

fn advice_on_damage(server: &ServerState, file: &StoredFile) -> String {
    if server.replication.is_linearizable() {
        return "Move this server's files aside, so that it gets the data from the other members"
            .to_owned();
    }
    format!(
        "Promote a replica or restore a backup, if you have one. To move the damaged write and all later ones into \
         another file, and start without them, run: {}",
        drop_damaged_command(&file.path)
    )
}

fn aof_end(len: u64, reader: &Reader) -> AofEnd {
    let (checksum, ends_with_checksum) = reader.checksum_writer().state();
    AofEnd {
        len,
        checksum,
        ends_with_checksum,
    }
}
