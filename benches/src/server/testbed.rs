//! The environment of the servers in a round: their cores and directories. Also records which programs ran.

use std::cell::RefCell;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::fs::{self, File, Permissions, set_permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};

use anyhow::Result;
use dovetail_testkit::process::TempDir;
use dovetail_testkit::{Node, Replicated};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::pinning::Pinning;
use super::process::Server;
use super::programs::launch;
use super::replicas::NO_SYNC_DELAY;
use super::systems::System;
use crate::load::Client;
use crate::measure::{CoreSet, Process};
use crate::record::Settings;

/// A server and its version, for the JSON record.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SystemVersion {
    pub(crate) name: String,
    /// The product and version according to INFO.
    pub(crate) version: String,
    /// A checksum of the program; empty if it is unknown.
    pub(crate) build: String,
    /// Whether the server has logged that it was built without optimizations.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unoptimized: bool,
}

/// Directories that outlast a round, by their names. They are removed with the last clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Originals(Arc<Mutex<HashMap<String, TempDir>>>);

/// Starts servers, and remembers their versions and settings.
#[derive(Debug, Default)]
pub(crate) struct Testbed {
    pub(crate) pinning: Pinning,
    /// The directory below which the servers have their data.
    parent: PathBuf,
    originals: Originals,
    versions: RefCell<Vec<SystemVersion>>,
    settings: RefCell<Settings>,
}

impl Testbed {
    pub(crate) fn new(pinning: Pinning, parent: PathBuf, originals: Originals) -> Self {
        Self {
            pinning,
            parent,
            originals,
            versions: RefCell::default(),
            settings: RefCell::default(),
        }
    }

    /// Creates an empty directory on the disk that is measured.
    pub(crate) fn scratch(&self) -> Result<TempDir> {
        let folder = TempDir::new_in(&self.parent)?;
        // A server that replays a recording saves the data of a real application.
        set_permissions(folder.path(), Permissions::from_mode(0o700))?;
        Ok(folder)
    }

    /// Creates a copy of the directory with this `name`. Only the first call has to `make` that.
    pub(crate) fn copy_of(
        &self,
        name: String,
        make: impl FnOnce() -> Result<TempDir>,
    ) -> Result<TempDir> {
        let mut originals = self
            .originals
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let original = match originals.entry(name) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(make()?),
        };
        let copy = self.scratch()?;
        copy_files(original.path(), copy.path())?;
        Ok(copy)
    }

    /// Starts a server without data, on the servers' core.
    pub(crate) fn start_empty(&self, system: &System) -> Result<Server> {
        self.start_in(system, self.scratch()?, self.pinning.server)
    }

    /// Starts a server with the files in a directory.
    pub(crate) fn start_in(
        &self,
        system: &System,
        directory: TempDir,
        core: Option<CoreSet>,
    ) -> Result<Server> {
        let server = Server::start(system, directory, core)?;
        self.note(system, server.node())?;
        Ok(server)
    }

    /// Starts a primary without data, on the servers' core. It begins a full resync without a delay.
    pub(crate) fn primary(&self, system: &System) -> Result<Node> {
        let mut node = self.stopped_primary(system)?;
        node.restart()?;
        self.note(&system.with_options(NO_SYNC_DELAY), &node)?;
        Ok(node)
    }

    /// The node of [`Self::primary`], which does not run yet.
    pub(super) fn stopped_primary(&self, system: &System) -> Result<Node> {
        let system = system.with_options(NO_SYNC_DELAY);
        system.node(self.scratch()?, self.pinning.server)
    }

    /// Nodes that do not run yet. They get the generator's core, so that they do not disturb the primary.
    pub(crate) fn replicas(&self, system: &System, count: usize) -> Result<Vec<Node>> {
        let system = system.with_options(NO_SYNC_DELAY);
        (0..count)
            .map(|_| system.node(self.scratch()?, self.pinning.client))
            .collect()
    }

    /// Starts a primary and `count` replicas.
    pub(crate) fn replicated(&self, system: &System, count: usize) -> Result<Replicated> {
        Replicated::of(self.primary(system)?, self.replicas(system, count)?)
    }

    /// Nodes for sentinels, which are the program of `system` without the options of a server.
    pub(crate) fn sentinels(&self, system: &System, count: usize) -> Result<Vec<Node>> {
        let subcommand = system.command[1..].iter().take_while(|arg| *arg == "serve");
        let launch = launch(&system.command[0], self.pinning.server).args(subcommand);
        (0..count)
            .map(|_| Node::new_in(&launch, self.scratch()?))
            .collect()
    }

    /// Remembers the version and the settings of the server that runs on `node`.
    pub(super) fn note(&self, system: &System, node: &Node) -> Result<()> {
        let version = Client::connect(node)?.product_version();
        self.note_version(&system.name, &version, Some(Process::of(node)?));
        self.note_settings(system);
        if node.log().contains(dovetail_server::UNOPTIMIZED_WARNING) {
            let mut versions = self.versions.borrow_mut();
            if let Some(noted) = versions.iter_mut().find(|noted| noted.name == system.name) {
                noted.is_unoptimized = true;
            }
        }
        Ok(())
    }

    /// Remembers the version of a system, and a checksum of its program if the process is known.
    pub(crate) fn note_version(&self, name: &str, version: &str, process: Option<Process>) {
        let mut versions = self.versions.borrow_mut();
        if versions.iter().all(|system| system.name != name) {
            let checksum = process.and_then(checksum_of_program);
            versions.push(SystemVersion {
                name: name.to_owned(),
                version: version.to_owned(),
                build: checksum.map_or_else(String::new, |checksum| format!("{checksum:016x}")),
                is_unoptimized: false,
            });
        }
    }

    pub(super) fn note_settings(&self, system: &System) {
        let mut settings = self.settings.borrow_mut();
        settings.add(system.name.clone(), system.directives());
    }

    /// The settings of all systems that have run.
    pub(crate) fn settings(&self) -> Settings {
        self.settings.borrow().clone()
    }

    /// Returns the versions of all systems that have run, sorted by name.
    pub(crate) fn versions(&self) -> Vec<SystemVersion> {
        let mut versions = self.versions.borrow().clone();
        versions.sort_by(|one, other| one.name.cmp(&other.name));
        versions
    }
}

/// Syncs the copies, because the kernel would otherwise write them during a measurement.
fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy_files(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), &target)?;
            File::open(&target)?.sync_data()?;
        }
    }
    Ok(())
}

fn checksum_of_program(process: Process) -> Option<u64> {
    if process.0 == Process::current().0 {
        return *OWN_CHECKSUM;
    }
    checksum_of_file(Path::new(&format!("/proc/{}/exe", process.0))).ok()
}

/// The checksum of this program. It is kept, because each round asks for it.
pub(crate) static OWN_CHECKSUM: LazyLock<Option<u64>> = LazyLock::new(|| {
    checksum_of_file(Path::new("/proc/self/exe"))
        .or_else(|_| checksum_of_file(&std::env::current_exe()?))
        .ok()
});

/// Reads the program in pieces, because the page faults of one large buffer would take longer than the checksum.
pub(crate) fn checksum_of_file(path: &Path) -> io::Result<u64> {
    let mut program = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut piece = vec![0; 1 << 16];
    loop {
        match program.read(&mut piece)? {
            0 => return Ok(hasher.digest()),
            length => hasher.update(&piece[..length]),
        }
    }
}
