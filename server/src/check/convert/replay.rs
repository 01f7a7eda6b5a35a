//! Converts an AOF: runs its commands as a starting server would, and converts the resulting dataset.
//!
//! Cost: as much memory as a server with this dataset, and space for a second snapshot beside the output.

use super::output::{Output, beside};
use super::report::Contents;
use super::snapshot::convert_with;
use super::{ConvertError, Request};
use crate::check::manifest_at;
use crate::checkpoint::store_for;
use crate::folder::read_manifest;
use crate::preallocated;
use crate::report::Unreadable;
use crate::source::SourceFile;
use crate::terminal::warn;
use dovetail_aof::Manifest;
use dovetail_backends::persistence::{expect_trimmable, files_in_manifest};
use dovetail_backends::sys::clock;
use dovetail_base::Now;
use dovetail_config::{Config, RdbFormat, SavePoints, Text};
use dovetail_core::EngineOptions;
use dovetail_core::embed::Embedded;
use dovetail_seam::host::{
    AllocatorHost, ConfigHost, ForkHost, Host, LogHost, NetworkHost, ProcessHost,
};
use dovetail_seam::log_event::{
    CONDITION_BEGAN, LISTPACK_FORM, LOAD_CARRIED, LogEvent, LogLevel, QUORUM_PROBLEM,
};
use dovetail_seam::persistence::{
    FileRole, Format, PersistError, PersistResult, Persistence, PersistenceEntry, Save, SaveKind,
    Settings, SharedDisk, StoredFile, StoredFiles,
};
use dovetail_server::Backends;
use std::fs;
use std::path::{Path, PathBuf};

/// A path that never exists, by convention.
const NO_DIRECTORY: &str = "/nonexistent/dovetail-check";

/// How many databases an AOF may use.
const DATABASES: u32 = 1024;

/// Converts the AOF at `log`: a manifest, or a single file.
pub(super) fn convert_log(
    request: &Request<'_>,
    log: &Path,
    output: Output,
) -> Result<Contents, ConvertError> {
    let unreadable = |why| ConvertError::input(log, &why);
    let snapshot = Temporary(beside(request.output, "dataset"));
    run_commands(request, log, &snapshot.0)?;
    let source = SourceFile::open(&snapshot.0).map_err(unreadable)?;
    convert_with(request, source, &output)?.finish(request, output)
}

/// The path of a temporary file. Dropping the value removes the file.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // Ignore an error: the file does not exist if replaying the AOF has failed.
        let _ignored = fs::remove_file(&self.0);
    }
}

/// Replays an AOF and writes the dataset to the file `snapshot`.
fn run_commands(request: &Request<'_>, log: &Path, snapshot: &Path) -> Result<(), ConvertError> {
    let mut config = Config::default();
    config.persistence.dbfilename = text_of(snapshot).map_err(ConvertError::log)?;
    config.persistence.aof_load_truncated = request.allows_loss;
    // This format stores more kinds of data than the default format.
    config.persistence.rdb_format = RdbFormat::Redis8;
    config.limits.databases = DATABASES;
    config.limits.proto_max_bulk_len = request.arg_bytes;
    let engine = begin_replay(log, request.tiered_dir, config, Box::new(ReplayHost));
    let mut engine = engine.map_err(ConvertError::log)?;
    while !replay_more(&mut engine).map_err(ConvertError::log)? {}
    match &*engine.call(clock::now(), &[b"SAVE"]) {
        b"+OK\r\n" => Ok(()),
        reply => Err(ConvertError::log(String::from_utf8_lossy(reply).trim())),
    }
}

fn text_of(path: &Path) -> Result<Text, String> {
    let text = path.to_str().map(Text::from);
    text.ok_or_else(|| format!("the path {} is not valid UTF-8", path.display()))
}

/// Starts an engine that loads the AOF at `log` as a server does, but never changes it. It can save to `dbfilename`,
/// unless that is empty. `tiered_dir` is the option `--tiered-dir`.
pub(crate) fn begin_replay(
    log: &Path,
    tiered_dir: Option<&Path>,
    mut config: Config,
    host: Box<dyn Host>,
) -> Result<Embedded, String> {
    config.persistence.appendfilename = text_of(log)?;
    config.persistence.save = SavePoints(Vec::new());
    // The engine keeps some state in its directory, such as its vote. The current directory may be that of a real server.
    config.process.dir = Text::from(NO_DIRECTORY);

    let cold = match first_file(log) {
        Some(base) => store_for(&base, tiered_dir)?,
        None => None,
    };
    if cold.is_some() {
        config.tiered.store = "log".into();
    }

    // The engine differs from that of a server only in the two parts that would change files.
    let disk = preallocated::disk_without_space();
    let of_server = Backends::default().engine_options(config, host, disk);
    let options = EngineOptions {
        cold,
        persistence: &[READ_ONLY],
        ..of_server.map_err(|error| error.to_string())?
    };
    Embedded::new(options, clock::now()).map_err(|error| error.to_string())
}

/// The first file of the AOF at `log`. `None` if it cannot be found, which loading reports.
fn first_file(log: &Path) -> Option<PathBuf> {
    let Some(manifest) = manifest_at(log).ok()? else {
        return Some(log.to_owned());
    };
    Some(manifest.with_file_name(parse_manifest(&manifest)?.base?.name))
}

fn parse_manifest(path: &Path) -> Option<Manifest> {
    Manifest::parse(&read_manifest(path).ok()?).ok()
}

/// Loads the next part of the AOF. Returns whether all is loaded, or why a server refuses the AOF.
pub(crate) fn replay_more(engine: &mut Embedded) -> Result<bool, String> {
    let reply = engine.call(clock::now(), &[b"DBSIZE"]);
    match engine.failure() {
        Some(why) => Err(why.to_owned()),
        None => Ok(!reply.starts_with(b"-LOADING")),
    }
}

/// Shows warnings to the user. Warnings about the data of modules and about listpacks are left out: the report of the
/// conversion has them. So are alerts and the state of a quorum, which concern only a server.
struct ReplayHost;

impl LogHost for ReplayHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        let is_left_out =
            [LOAD_CARRIED, LISTPACK_FORM, CONDITION_BEGAN, QUORUM_PROBLEM].contains(&event);
        if event.level == LogLevel::Warning && !is_left_out {
            warn(line);
        }
    }
}

impl ProcessHost for ReplayHost {}

impl AllocatorHost for ReplayHost {}

impl ForkHost for ReplayHost {}

impl NetworkHost for ReplayHost {}

impl ConfigHost for ReplayHost {}

/// The files of the AOF that `settings` name, in the order in which they are loaded.
fn files_of(disk: &SharedDisk, settings: &Settings) -> PersistResult<Vec<StoredFile>> {
    let log = PathBuf::from(&settings.log);
    let invalid = |why: Unreadable| PersistError::Manifest(log.clone(), why.to_string());
    if let Some(manifest) = manifest_at(&log).map_err(invalid)? {
        return files_in_manifest(disk, settings, &manifest);
    }
    let found = fs::metadata(&log).map_err(|_| PersistError::Missing(log.clone()))?;
    let name = log.file_name().unwrap_or_default().to_string_lossy();
    Ok(vec![StoredFile {
        name: name.into_owned(),
        role: FileRole::Base,
        len: found.len(),
        path: log,
    }])
}

/// Plugs [`ReadOnlyLog`] into the engine that replays the AOF. It has the name `rdb`, so that the engine selects it
/// when `appendonly` is off.
const READ_ONLY: PersistenceEntry = PersistenceEntry::new("rdb", |disk, settings| {
    Box::new(ReadOnlyLog {
        disk,
        settings: settings.clone(),
        snapshot: PathBuf::from(&settings.snapshot),
    })
});

/// Loads an AOF and saves the dataset elsewhere. It offers no `AppendLog`, so the engine cannot change the AOF.
#[derive(Debug)]
struct ReadOnlyLog {
    disk: SharedDisk,
    settings: Settings,
    /// Fixed at the start, so that no command in the AOF can choose a file to overwrite.
    snapshot: PathBuf,
}

impl Persistence for ReadOnlyLog {
    fn apply(&mut self, settings: &Settings) {
        self.settings = settings.clone();
    }

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        let mut files = files_of(&self.disk, &self.settings)?;

        // The engine sees only the intact data of a file with preallocated space.
        if let Some(last) = files.last_mut()
            && let Some(found) = SourceFile::open(&last.path)
                .ok()
                .and_then(|it| it.preallocated())
        {
            last.len = found.end.later.end;
            let disk = &mut *self.disk.borrow_mut();
            expect_trimmable(disk, &last.path, found.end, &self.settings)?;
        }
        let notes = Vec::new();
        Ok(StoredFiles { files, notes })
    }

    fn has_found_own_files(&self) -> bool {
        let manifest = manifest_at(Path::new(&self.settings.log)).ok().flatten();
        let listed = manifest.and_then(|path| parse_manifest(&path));
        listed.is_some_and(|listed| listed.is_own)
    }

    fn begin_save(&mut self, _now: Now, purpose: SaveKind) -> PersistResult<Save> {
        if self.snapshot.as_os_str().is_empty() {
            return Err(PersistError::NoPersistence);
        }
        Ok(Save {
            purpose,
            format: Format::Rdb,
            temporary: self.snapshot.with_extension("unfinished"),
            target: self.snapshot.clone(),
            sync_bytes: None,
            is_private: true,
        })
    }

    fn abort_save(&mut self, _now: Now, save: Save) {
        self.disk.borrow_mut().start_removal(&save.temporary);
    }
}
