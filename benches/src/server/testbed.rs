//! The environment of the servers in a round: their cores and directories. Also records which programs ran.

use std::cell::RefCell;
use std::fs::{File, Permissions, set_permissions};
use std::io::{self, Read as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::sync::LazyLock;

use anyhow::Result;
use dovetail_testkit::process::TempDir;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3;

use super::process::Server;
use super::programs::Pinning;
use super::systems::System;
use crate::measure::Process;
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

/// Starts servers, and remembers their versions and settings.
#[derive(Debug, Default)]
pub(crate) struct Testbed {
    pub(crate) pinning: Pinning,
    /// The directory below which the servers have their data.
    parent: PathBuf,
    versions: RefCell<Vec<SystemVersion>>,
    settings: RefCell<Settings>,
}

impl Testbed {
    pub(crate) fn new(pinning: Pinning, parent: PathBuf) -> Self {
        Self {
            pinning,
            parent,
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

    /// Starts a server without data, on the servers' core.
    pub(crate) fn start_empty(&self, system: &System) -> Result<Server> {
        self.start_in(system, self.scratch()?, self.pinning.server)
    }

    /// Starts a server with the files in a directory.
    pub(crate) fn start_in(
        &self,
        system: &System,
        directory: TempDir,
        core: Option<usize>,
    ) -> Result<Server> {
        self.noted(system, Server::start(system, directory, core)?)
    }

    /// Like [`Self::start_in`], on a port that others already know.
    pub(crate) fn start_on(
        &self,
        system: &System,
        directory: TempDir,
        core: Option<usize>,
        port: u16,
    ) -> Result<Server> {
        self.noted(system, Server::start_on(system, directory, core, port)?)
    }

    /// Remembers the version and the settings of a `server` that has started.
    fn noted(&self, system: &System, server: Server) -> Result<Server> {
        let version = server.client()?.product_version();
        self.note_version(&system.name, &version, Some(server.process));
        self.note_settings(system);
        if server.is_unoptimized() {
            let mut versions = self.versions.borrow_mut();
            if let Some(noted) = versions.iter_mut().find(|noted| noted.name == system.name) {
                noted.is_unoptimized = true;
            }
        }
        Ok(server)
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
    pub(crate) fn into_versions(self) -> Vec<SystemVersion> {
        let mut versions = self.versions.into_inner();
        versions.sort_by(|one, other| one.name.cmp(&other.name));
        versions
    }
}

/// The checksum of this program is kept, because each round asks for it.
fn checksum_of_program(process: Process) -> Option<u64> {
    static OWN: LazyLock<Option<u64>> = LazyLock::new(|| read_checksum(Process::current()).ok());
    if process.0 == Process::current().0 {
        return *OWN;
    }
    read_checksum(process).ok()
}

/// Reads the program in pieces, because the page faults of one large buffer would take longer than the checksum.
fn read_checksum(process: Process) -> io::Result<u64> {
    let mut program = File::open(format!("/proc/{}/exe", process.0))?;
    let mut hasher = Xxh3::new();
    let mut piece = vec![0; 1 << 16];
    loop {
        match program.read(&mut piece)? {
            0 => return Ok(hasher.digest()),
            length => hasher.update(&piece[..length]),
        }
    }
}
