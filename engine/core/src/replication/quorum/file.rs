//! The file with the ID and the promise of this server (`quorum-config-file`).
//!
//! Shape: a line such as `id 5e0c promise 3@a41f shard 77b2 durable true lease-ms 0`, and one with the last marker that has changed
//! the members or the state of the shard. The first line ends with a checksum of the rest. The file is replaced as a whole, while clients wait: it changes only with these, the
//! primary or the configuration. With `quorum-members`, the last line is the [`Roster`].
//!
//! If only a clean shutdown has made the server durable, the line ends with `stopped`, and a second file has the stamp of
//! this one ([`Disk::stamp`]). A copy has another stamp. It gives no vote, because the server may have run since it was made.

use super::lineage::is_restored;
use super::roster::Roster;
use crate::persistence::{folder, read_text, replace_text};
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_base::crc64::checksum;
use dovetail_quorum::{Epoch, Marker, Members, ServerId, ShardId};
use dovetail_seam::disk::{Disk, DiskResult};
use dovetail_seam::log_event;
use std::fmt;
use std::path::{Path, PathBuf};

/// The time between two attempts to write the file.
const RETRY: Micros = Micros::from_secs(1);
/// The text that precedes the checksum in the file.
const CHECKSUM: &str = " checksum ";
/// The word that stands for [`PersistentState::is_stopped`].
const STOPPED: &str = "stopped";

/// The first line of the file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct PersistentState {
    pub(super) id: ServerId,
    pub(super) promise: Epoch,
    pub(super) shard: Option<ShardId>,
    /// The AOF has all that this server has acknowledged.
    pub(super) is_durable: bool,
    /// The lease that this server grants with each acknowledgement, in milliseconds.
    pub(super) lease_ms: u32,
    /// `is_durable` comes from a clean shutdown, and so does not hold for a copy of the file.
    is_stopped: bool,
}

impl PersistentState {
    fn parse(text: &str) -> Option<Self> {
        let mut words = text.split(' ');
        let mut value = |name| words.next().filter(|word| *word == name).and(words.next());
        Some(Self {
            id: ServerId::parse(value("id")?)?,
            promise: Epoch::parse(value("promise")?)?,
            shard: ShardId::parse(value("shard")?),
            is_durable: value("durable")?.parse().ok()?,
            lease_ms: value("lease-ms")?.parse().ok()?,
            is_stopped: words.next() == Some(STOPPED),
        })
    }
}

impl fmt::Display for PersistentState {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shard = self.shard.map_or("none".to_owned(), |id| id.to_string());
        write!(
            out,
            "id {} promise {} shard {shard} durable {} lease-ms {}",
            self.id, self.promise, self.is_durable, self.lease_ms
        )?;
        if self.is_stopped {
            write!(out, " {STOPPED}")?;
        }
        writeln!(out)
    }
}

/// The file, and what it holds.
#[derive(Debug)]
pub(super) struct PromiseFile {
    path: PathBuf,
    /// `None` if there is no valid file, or a failed write has left its contents unknown.
    stored: Option<PersistentState>,
    /// The last change of the members or of the state. It outlives data that were lost in a restart.
    change: Option<Marker>,
    roster: Roster,
    /// This process has found an invalid file.
    pub(super) was_damaged: bool,
    /// The file may say that the AOF has all that this server has acknowledged.
    says_durable: bool,
    /// This process ends, and its shutdown has synced the AOF.
    is_stopped: bool,
    /// Why the last write has failed, and when the next may be tried.
    failure: Option<(String, Micros)>,
}

impl PromiseFile {
    /// Reads the file. Without a valid one, this is a new server: that is safe, because its vote counts nowhere.
    /// `has_aof` says that the data were loaded from an AOF.
    pub(super) fn open(server: &mut ServerState, has_aof: bool) -> (Self, PersistentState) {
        let name = server.config.replication.quorum_config_file.to_text();
        let path = folder(&server.config).join(name);
        let text = read_text(&mut *server.persistence.disk().borrow_mut(), &path).ok();

        let verified = text.as_deref().and_then(without_checksum);
        let mut lines = verified.iter().flat_map(|text| text.lines());
        let stored = lines.next().and_then(PersistentState::parse);
        let change = lines
            .next()
            .and_then(|line| Marker::read(line.as_bytes(), None));
        let roster = verified.as_deref().and_then(Roster::find_in);
        let was_damaged = text.is_some() && stored.is_none();
        if was_damaged {
            let line = format!("{} is damaged: this server gets a new ID", path.display());
            server.host.log(log_event::QUORUM_PROBLEM, &line);
        }

        // The vote describes other data. As a new server, this one keeps the snapshot until an operator decides.
        let stored = stored.filter(|stored| !is_restored(server, stored, has_aof));

        let mut state = stored.unwrap_or_else(|| PersistentState {
            id: ServerId(server.rng.bits()),
            ..PersistentState::default()
        });
        let disk = server.persistence.disk();
        if state.is_stopped && state.is_durable && !is_original(&mut *disk.borrow_mut(), &path) {
            state.is_durable = false;
            let line = format!(
                "{} was copied or changed after the shutdown, so the data may be old. This server has no vote until it \
                 is in sync again",
                path.display()
            );
            server.host.log(log_event::QUORUM_PROBLEM, &line);
        }

        let file = Self {
            path,
            stored,
            change: stored.and(change),
            roster: roster.unwrap_or_default(),
            was_damaged,
            says_durable: stored.is_some_and(|stored| stored.is_durable),
            is_stopped: false,
            failure: None,
        };
        (file, state)
    }

    /// The last members of the shard that this server has known.
    pub(super) fn members(&self) -> Option<&Members> {
        self.change.as_ref().map(|change| &change.members)
    }

    pub(super) const fn roster(&self) -> &Roster {
        &self.roster
    }

    /// Replaces the roster. The next [`save`] writes it, if it differs.
    pub(super) fn set_roster(&mut self, roster: Roster) {
        if self.roster != roster {
            self.roster = roster;
            self.stored = None;
        }
    }

    /// Gives the `marker` of loaded data the newer state of the file. Other shards rely on that state, so it must not go back
    /// with data that no disk had.
    pub(super) fn restore_state(&self, marker: &mut Marker) {
        if let Some(change) = &self.change
            && change.shard == marker.shard
            && change.position > marker.position
        {
            marker.state.clone_from(&change.state);
        }
    }

    /// Notes the last `marker` of a server in `shard`, if the file must have it.
    fn note_marker(&mut self, shard: Option<ShardId>, marker: Option<&Marker>) {
        let has_left = self
            .change
            .take_if(|change| Some(change.shard) != shard)
            .is_some();
        let new = marker.filter(|marker| {
            self.change.as_ref().is_none_or(|stored| {
                marker.position > stored.position
                    && (marker.members != stored.members || marker.state != stored.state)
            })
        });
        if has_left || new.is_some() {
            self.change = new.cloned();
            self.stored = None;
        }
    }

    pub(super) const fn says_durable(&self) -> bool {
        self.says_durable
    }

    /// Why the file cannot be written.
    pub(super) fn failure(&self) -> Option<&str> {
        self.failure.as_ref().map(|(why, _)| why.as_str())
    }
}

/// Writes the file if it lacks something. Returns whether it is up to date.
/// The file holds this server's ID and its promise: the epoch whose primary it has voted for.
pub(super) fn save(server: &mut ServerState) -> bool {
    let now = server.now.monotonic;
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return false;
    };
    let wanted = PersistentState {
        id: quorum.voter.id(),
        promise: quorum.voter.promise(),
        shard: quorum.voter.shard(),
        is_durable: quorum.is_durable && quorum.voter.is_complete(),
        lease_ms: quorum.lease.millis,
        is_stopped: quorum.file.is_stopped,
    };

    let file = &mut quorum.file;
    file.note_marker(wanted.shard, quorum.voter.marker());
    if file.stored == Some(wanted) {
        return true;
    }
    if file.failure.as_ref().is_some_and(|(_, again)| now < *again) {
        return false;
    }

    let disk = server.persistence.disk();
    let change = file.change.as_ref().map(|marker| format!("{marker}\n"));
    let roster = (!file.roster.is_empty()).then(|| format!("{}\n", file.roster));
    let (change, roster) = (change.unwrap_or_default(), roster.unwrap_or_default());
    let text = with_checksum(&format!("{wanted}{change}{roster}"));
    match replace_text(&mut *disk.borrow_mut(), &file.path, &text) {
        Ok(()) => {
            file.stored = Some(wanted);
            file.says_durable = wanted.is_durable;
            file.failure = None;
        }
        Err(error) => {
            let why = format!("this server cannot store its vote: {error}");
            if file.failure.is_none() {
                let line = format!("No quorum with this server, because {why}");
                server.host.log(log_event::QUORUM_PROBLEM, &line);
            }
            // The failed write may have reached the disk or not, so assume nothing about the file.
            file.stored = None;
            file.says_durable |= wanted.is_durable;
            file.failure = Some((why, now.plus(RETRY)));
        }
    }
    file.failure.is_none()
}

/// Writes the file even if it is up to date. That tests the disk with the very calls that a failover needs.
pub(super) fn save_again(server: &mut ServerState) {
    if let Some(quorum) = &mut server.replication.quorum {
        quorum.file.stored = None;
    }
    save(server);
}

/// Like [`save`], for a server that is durable only because it has synced its AOF in a shutdown.
pub(super) fn save_stopped(server: &mut ServerState) {
    let Some(quorum) = &mut server.replication.quorum else {
        return;
    };
    quorum.file.is_stopped = true;
    let path = quorum.file.path.clone();

    let disk = server.persistence.disk();
    if save(server)
        && let Err(error) = write_stamp(&mut *disk.borrow_mut(), &path)
    {
        let line = format!("This server will have no vote after its next start: {error}");
        server.host.log(log_event::QUORUM_PROBLEM, &line);
    }
}

fn stamp_path(path: &Path) -> PathBuf {
    path.with_added_extension("stamp")
}

fn write_stamp(disk: &mut dyn Disk, path: &Path) -> DiskResult<()> {
    let stamp = disk.stamp(path)?;
    replace_text(disk, &stamp_path(path), &stamp.to_string())
}

/// Whether the file at `path` is the very one that the last shutdown has left.
fn is_original(disk: &mut dyn Disk, path: &Path) -> bool {
    let written = read_text(disk, &stamp_path(path));
    matches!((disk.stamp(path), written), (Ok(stamp), Ok(text)) if text == stamp.to_string())
}

/// Adds the checksum of `text` to its first line, where it outlives a truncation.
fn with_checksum(text: &str) -> String {
    let sum = checksum(text.as_bytes());
    text.replacen('\n', &format!("{CHECKSUM}{sum:016x}\n"), 1)
}

/// Removes the checksum from `text`. `None` if it is wrong or missing.
fn without_checksum(text: &str) -> Option<String> {
    let (head, rest) = text.split_once(CHECKSUM)?;
    let (_, tail) = rest.split_once('\n')?;
    let plain = format!("{head}\n{tail}");
    (with_checksum(&plain) == text).then_some(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_without_a_checksum_is_damaged() {
        let plain = "id 5e0c promise 3@a41f shard 77b2 durable true lease-ms 0\n";
        assert_eq!(without_checksum(plain), None);
    }

    #[test]
    fn no_flipped_bit_changes_the_promise() {
        let plain = "id 5e0c promise 3@a41f shard 77b2 durable true lease-ms 0\nmarker\n";
        let text = with_checksum(plain);
        assert_eq!(without_checksum(&text).as_deref(), Some(plain));
        let parse = |text: &str| PersistentState::parse(without_checksum(text)?.lines().next()?);
        let original = parse(&text).unwrap();

        for bit in 0..text.len() * 8 {
            let mut bytes = text.clone().into_bytes();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let read = parse(&String::from_utf8_lossy(&bytes));
            assert!(read.is_none_or(|read| read == original), "bit {bit}");
        }
    }
}
