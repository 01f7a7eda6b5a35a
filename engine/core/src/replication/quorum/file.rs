//! The file with the ID and the promise of this server (`quorum-config-file`).
//!
//! Shape: one line, such as `id 5e0c promise 3@a41f shard 77b2 durable true lease-ms 0 members 5e0c,a41f,c3d9`. The file is
//! replaced as a whole, while clients wait: it changes only with the primary, the members or the configuration.

use crate::persistence::folder;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_quorum::{Epoch, Members, ServerId, ShardId};
use dovetail_seam::disk::{Disk, DiskResult, Open, Sync};
use dovetail_seam::log_event;
use std::fmt;
use std::path::{Path, PathBuf};

/// The longest valid file, in bytes.
const BYTES_MAX: usize = 4096;
/// The time between two attempts to write the file.
const RETRY: Micros = Micros::from_secs(1);

/// The contents of the file, without the members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Stored {
    pub(super) id: ServerId,
    pub(super) promise: Epoch,
    pub(super) shard: Option<ShardId>,
    /// The AOF has all that this server has acknowledged.
    pub(super) is_durable: bool,
    /// The lease that this server grants with each acknowledgement, in milliseconds.
    pub(super) lease_ms: u32,
}

impl Stored {
    fn parse(text: &str) -> Option<(Self, Option<Members>)> {
        let mut words = text.strip_suffix('\n')?.split(' ');
        let mut value = |name| words.next().filter(|word| *word == name).and(words.next());
        let stored = Self {
            id: ServerId::parse(value("id")?)?,
            promise: Epoch::parse(value("promise")?)?,
            shard: ShardId::parse(value("shard")?),
            is_durable: value("durable")?.parse().ok()?,
            lease_ms: value("lease-ms")?.parse().ok()?,
        };
        Some((stored, Members::parse(value("members")?)))
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let shard = self.shard.map_or("none".to_owned(), |id| id.to_string());
        write!(
            out,
            "id {} promise {} shard {shard} durable {} lease-ms {}",
            self.id, self.promise, self.is_durable, self.lease_ms
        )
    }
}

/// The file, and what it holds.
#[derive(Debug)]
pub(super) struct PromiseFile {
    path: PathBuf,
    /// `None` if there is no valid file, or a failed write has left its contents unknown.
    stored: Option<Stored>,
    /// The last members of the shard that this server has known. They outlive data that were lost in a restart.
    members: Option<Members>,
    /// The shard of `members`.
    shard: Option<ShardId>,
    /// The file may say that the AOF has all that this server has acknowledged.
    says_durable: bool,
    /// Why the last write has failed, and when the next may be tried.
    failure: Option<(String, Micros)>,
}

impl PromiseFile {
    /// Reads the file. Without a valid one, this is a new server: that is safe, because its vote counts nowhere.
    pub(super) fn open(server: &mut ServerState) -> (Self, Stored) {
        let name = server.config.replication.quorum_config_file.to_text();
        let path = folder(&server.config).join(name);
        let text = read(&mut *server.persistence.disk().borrow_mut(), &path).ok();
        let (stored, members) = text.as_deref().and_then(Stored::parse).unzip();
        if text.is_some() && stored.is_none() {
            let line = format!("{} is damaged: this server gets a new ID", path.display());
            server.host.log(log_event::QUORUM_PROBLEM, &line);
        }
        let file = Self {
            path,
            stored,
            members: members.flatten(),
            shard: stored.and_then(|stored| stored.shard),
            says_durable: stored.is_some_and(|stored| stored.is_durable),
            failure: None,
        };
        let new = || Stored {
            id: ServerId(server.rng.bits()),
            ..Stored::default()
        };
        (file, stored.unwrap_or_else(new))
    }

    pub(super) const fn members(&self) -> Option<&Members> {
        self.members.as_ref()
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
pub(super) fn save(server: &mut ServerState) -> bool {
    let now = server.now.monotonic;
    let Some(quorum) = server.replication.quorum.as_deref_mut() else {
        return false;
    };
    let wanted = Stored {
        id: quorum.voter.id(),
        promise: quorum.voter.promise(),
        shard: quorum.voter.shard(),
        is_durable: quorum.is_durable && quorum.voter.is_complete(),
        lease_ms: quorum.lease.millis,
    };
    let file = &mut quorum.file;
    let members = match quorum.voter.marker() {
        Some(marker) => Some(&marker.members),
        None => file.members().filter(|_| file.shard == wanted.shard),
    };
    if members != file.members() {
        file.members = members.cloned();
        file.stored = None;
    }
    file.shard = wanted.shard;
    if file.stored == Some(wanted) {
        return true;
    }
    if file.failure.as_ref().is_some_and(|(_, again)| now < *again) {
        return false;
    }
    let disk = server.persistence.disk();
    let members = file.members().map_or("none".to_owned(), Members::to_string);
    let text = format!("{wanted} members {members}\n");
    match replace(&mut *disk.borrow_mut(), &file.path, &text) {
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
            file.stored = None;
            file.says_durable |= wanted.is_durable;
            file.failure = Some((why, now.plus(RETRY)));
        }
    }
    file.failure.is_none()
}

fn read(disk: &mut dyn Disk, path: &Path) -> DiskResult<String> {
    let file = disk.open(path, Open::Read)?;
    let mut bytes = [0; BYTES_MAX];
    let len = disk.read(file, 0, &mut bytes);
    disk.close(file);
    Ok(String::from_utf8_lossy(&bytes[..len?]).into_owned())
}

fn replace(disk: &mut dyn Disk, path: &Path, text: &str) -> DiskResult<()> {
    let temporary = path.with_added_extension("tmp");
    let file = disk.open(&temporary, Open::Create)?;
    let mut write = || {
        let mut rest = text.as_bytes();
        while !rest.is_empty() {
            rest = &rest[disk.write(file, rest)?..];
        }
        disk.sync(file, Sync::Data)
    };
    let written = write();
    disk.close(file);
    written?;
    disk.rename(&temporary, path)?;
    disk.sync_folder(path.parent().unwrap_or(path))
}
