//! Converts a log: runs its commands as a starting server would, and converts the resulting dataset.
//!
//! Cost: as much memory as a server with this dataset, and space for a second snapshot beside the output.

use super::output::{Output, beside};
use super::report::Contents;
use super::snapshot::convert_with;
use super::{ConvertError, Request};
use crate::check::manifest_at;
use crate::folder::{folder_of, read_manifest};
use crate::report::Unreadable;
use crate::snapshot::read_options;
use crate::source::SourceFile;
use dovetail_aof::Manifest;
use dovetail_aof::names::BaseFormat;
use dovetail_backends::disk::SystemDisk;
use dovetail_backends::sys::memory::MappedPages;
use dovetail_backends::sys::{clock, entropy};
use dovetail_base::{ListenerId, Now};
use dovetail_config::{Config, RdbFormat, SavePoints, Text};
use dovetail_dataset::rdb::{Event, ReadError, Reader};
use dovetail_executor::Parts;
use dovetail_executor::embed::{Embedded, NullHost};
use dovetail_seam::host::{Host, HostError, ProcessStats, StopSignal};
use dovetail_seam::log_event::{LOAD_CARRIED, LogEvent, LogLevel};
use dovetail_seam::persistence::{
    FileRole, Format, LogStart, PersistError, PersistResult, Persistence, PersistenceEntry,
    Progress, Save, SaveKind, Settings, StoredFile, StoredFiles,
};
use std::cell::{Cell, RefCell};
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::task::Poll;

/// How many databases a log may use.
const DATABASES: u32 = 1024;
/// The prefix of the line that the engine logs when it skips a function library. The converter copies such libraries
/// itself.
const LIBRARY_SKIPPED: &str = "Skipped a function library";

/// Converts the log at `log`: a manifest, or a single file.
pub(super) fn convert_log(
    request: &Request<'_>,
    log: &Path,
    output: Output,
) -> Result<Contents, ConvertError> {
    let unreadable = |why| ConvertError::input(log, &why);
    let files = files_of(log).map_err(ConvertError::log)?;
    let snapshot = Temporary(beside(request.output, "dataset"));
    let has_skipped_libraries = run_commands(request, log, &snapshot.0)?;
    let libraries = match files.first().filter(|_| has_skipped_libraries) {
        Some(base) => libraries_in(&base.path).map_err(unreadable)?,
        None => Vec::new(),
    };
    let source = SourceFile::open(&snapshot.0).map_err(unreadable)?;
    convert_with(request, source, &output, &libraries)?.finish(request, output)
}

/// The path of a temporary file. Dropping the value removes the file.
struct Temporary(PathBuf);

impl Drop for Temporary {
    fn drop(&mut self) {
        // Ignore an error: the file does not exist if replaying the log has failed.
        let _ignored = fs::remove_file(&self.0);
    }
}

/// The function libraries of the snapshot at the beginning of a log, if there is one.
fn libraries_in(base: &Path) -> Result<Vec<Vec<u8>>, Unreadable> {
    let source = SourceFile::open(base)?;
    let mut libraries = Vec::new();
    if BaseFormat::of(source.head()) == BaseFormat::Commands {
        return Ok(libraries);
    }
    let mut reader = Reader::new(source, read_options(1));
    loop {
        match reader.next() {
            Ok(Event::Function(source)) => libraries.push(source.to_vec()),
            Ok(Event::Aux { .. } | Event::ModuleBlock(_)) => {}
            Err(ReadError::Source(error)) => return Err(Unreadable::reading(error)),
            // Libraries come before the keys, so stop here. The engine reports any damage when it loads the file.
            Ok(_) | Err(ReadError::Rdb(_)) => return Ok(libraries),
        }
    }
}

/// Replays a log and writes the dataset to the file `snapshot`. Returns whether the engine skipped function
/// libraries.
fn run_commands(request: &Request<'_>, log: &Path, snapshot: &Path) -> Result<bool, ConvertError> {
    let text = |path: &Path| {
        let text = path.to_str().map(Text::from);
        let why = || format!("the path {} is not valid UTF-8", path.display());
        text.ok_or_else(|| ConvertError::log(why()))
    };
    let mut config = Config::default();
    config.persistence.appendfilename = text(log)?;
    config.persistence.dbfilename = text(snapshot)?;
    config.persistence.save = SavePoints(Vec::new());
    config.persistence.aof_load_truncated = request.allows_loss;
    // This format stores more kinds of data than the default format.
    config.persistence.rdb_format = RdbFormat::Redis8;
    config.limits.databases = DATABASES;
    config.limits.proto_max_bulk_len = request.word_bytes;
    let seed = entropy::seed().map_err(ConvertError::log)?;
    let has_skipped_libraries = Rc::new(Cell::new(false));
    let parts = Parts {
        config,
        pages: Rc::new(MappedPages::new()),
        host: Box::new(ReplayHost(Rc::clone(&has_skipped_libraries))),
        disk: Rc::new(RefCell::new(SystemDisk::new())),
        persistence: &[READ_ONLY],
        ..dovetail_engine::parts(seed)
    };
    let mut engine = Embedded::new(parts, clock::now()).map_err(ConvertError::log)?;
    loop {
        let reply = engine.call(clock::now(), &[b"SAVE"]);
        if let Some(why) = engine.failure() {
            return Err(ConvertError::log(why));
        }
        // Each attempt loads a further part of the log, so retry until loading is done.
        if reply.starts_with(b"-LOADING") {
            continue;
        }
        return match &*reply {
            b"+OK\r\n" => Ok(has_skipped_libraries.get()),
            _ => Err(ConvertError::log(String::from_utf8_lossy(&reply).trim())),
        };
    }
}

/// Shows warnings to the user, and notes whether the engine has skipped function libraries. Warnings about the data of
/// modules are left out: the report of the conversion lists these data.
struct ReplayHost(Rc<Cell<bool>>);

impl Host for ReplayHost {
    fn log(&mut self, event: LogEvent, line: &str) {
        if line.starts_with(LIBRARY_SKIPPED) {
            self.0.set(true);
        } else if event.level == LogLevel::Warning && event != LOAD_CARRIED {
            // Nothing can be done if standard error is closed.
            let _ignored = writeln!(io::stderr(), "{line}");
        }
    }

    fn take_signals(&mut self) -> Vec<StopSignal> {
        NullHost.take_signals()
    }

    fn process_stats(&mut self) -> ProcessStats {
        NullHost.process_stats()
    }

    fn choose_poller(&mut self, name: &str) -> Result<&'static str, HostError> {
        NullHost.choose_poller(name)
    }

    fn update_listeners(&mut self, config: &Config) -> Result<Vec<ListenerId>, HostError> {
        NullHost.update_listeners(config)
    }

    fn reconfigure(&mut self, config: &mut Config) -> Result<(), HostError> {
        NullHost.reconfigure(config)
    }

    fn rewrite_config(&mut self, edit: &mut dyn FnMut(&[u8]) -> Vec<u8>) -> Result<(), HostError> {
        NullHost.rewrite_config(edit)
    }

    fn sleep(&mut self, micros: u64) {
        NullHost.sleep(micros);
    }

    fn purge_memory(&mut self) {
        NullHost.purge_memory();
    }

    fn allocator_report(&mut self) -> String {
        NullHost.allocator_report()
    }

    fn crash(&mut self, how: &str) {
        NullHost.crash(how);
    }
}

/// The files of the log at `log`, in the order in which they are loaded.
fn files_of(log: &Path) -> PersistResult<Vec<StoredFile>> {
    let invalid = |why: &dyn ToString| PersistError::Manifest(log.to_owned(), why.to_string());
    let stored = |path: PathBuf, name: String, role| match fs::metadata(&path) {
        Ok(found) => Ok(StoredFile {
            name,
            role,
            len: found.len(),
            path,
        }),
        Err(_) => Err(PersistError::Missing(path)),
    };
    let Some(manifest) = manifest_at(log).map_err(|why| invalid(&why))? else {
        let name = log.file_name().unwrap_or_default().to_string_lossy();
        let file = stored(log.to_owned(), name.into_owned(), FileRole::Base)?;
        return Ok(vec![file]);
    };
    let text = read_manifest(&manifest).map_err(|why| invalid(&why))?;
    let listed = Manifest::parse(&text).map_err(|why| invalid(&why))?;
    let mut files = Vec::new();
    for entry in listed.loaded() {
        let role = match files.is_empty() && listed.base.is_some() {
            true => FileRole::Base,
            false => FileRole::Increment,
        };
        let path = folder_of(&manifest).join(&entry.name);
        let file = stored(path, entry.name.clone(), role)?;
        if let Some(bytes) = entry.bytes.filter(|bytes| file.len < *bytes) {
            return Err(PersistError::Truncated(file.path, bytes));
        }
        files.push(file);
    }
    Ok(files)
}

/// Plugs [`ReadOnlyLog`] into the engine that replays the log. It has the name `rdb`, so that the engine selects it
/// when `appendonly` is off.
const READ_ONLY: PersistenceEntry = PersistenceEntry {
    name: "rdb",
    open: |_, settings| {
        Box::new(ReadOnlyLog {
            log: PathBuf::from(&settings.log),
            snapshot: PathBuf::from(&settings.snapshot),
        })
    },
};

/// Loads a log without changing it, and saves the dataset elsewhere.
#[derive(Debug)]
struct ReadOnlyLog {
    log: PathBuf,
    snapshot: PathBuf,
}

impl Persistence for ReadOnlyLog {
    fn name(&self) -> &'static str {
        READ_ONLY.name
    }

    fn keeps_log(&self) -> bool {
        false
    }

    fn apply(&mut self, _settings: &Settings) {}

    fn find_files(&mut self) -> PersistResult<StoredFiles> {
        Ok(StoredFiles {
            files: files_of(&self.log)?,
            notes: Vec::new(),
        })
    }

    fn truncate_file(&mut self, _part: &StoredFile, _len: u64) -> PersistResult<()> {
        // Do not truncate the user's file. The engine has already skipped its incomplete end.
        Ok(())
    }

    fn begin(&mut self, _: u64, _: LogStart, _: &[u8]) -> PersistResult<()> {
        Ok(())
    }

    fn append(&mut self, _now: Now, _records: &[u8], _end: u64) {}

    fn advance(&mut self, _now: Now) -> Progress {
        Progress {
            released: u64::MAX,
            durable_offset: u64::MAX,
            ..Progress::default()
        }
    }

    fn begin_save(&mut self, _now: Now, purpose: SaveKind) -> PersistResult<Save> {
        Ok(Save {
            purpose,
            format: Format::Rdb,
            temporary: self.snapshot.with_extension("unfinished"),
            target: self.snapshot.clone(),
            sync_bytes: None,
        })
    }

    fn finish_save(&mut self, _now: Now, _save: Save) -> Poll<PersistResult<()>> {
        Poll::Ready(Ok(()))
    }

    fn abort_save(&mut self, _now: Now, _save: Save) {}

    fn close(&mut self, _now: Now) -> PersistResult<()> {
        Ok(())
    }
}
