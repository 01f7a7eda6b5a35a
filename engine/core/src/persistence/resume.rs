//! The resume file, with which a restart after a clean shutdown does not read the cold values again.
//!
//! Shape: the file has a head and a snapshot. The snapshot has the hot keys with their values, and the cold keys with
//! their handles. The head identifies the program and the stored files (the snapshot or the AOF), and its checksum gives
//! the stamp under which the store keeps the cold values. `docs/formats/resume.md` has the format.
//! Invariant: the file never holds the only copy of any data. If there is any doubt that it is valid, the stored files
//! are loaded instead.
//! Not here: loading the snapshot (`load`), and deciding whether the stored files have all changes
//! (`exit`).

use super::save::SaveContext;
use super::state::{PersistenceState, folder, snapshot_file};
use super::write_dataset::{FileSink, SnapshotOptions, write_head, write_hot_key};
use dovetail_base::DbIndex;
use dovetail_base::crc64::checksum;
use dovetail_config::Config;
use dovetail_dataset::keyspace::cold::{HandleSet, Tiering, pack_cold_key};
use dovetail_dataset::keyspace::{AfterVisit, Entry, Keyspace};
use dovetail_dataset::rdb::{
    BlockPosition, Compression, Format, Sink as _, WriteChecksum, WriteOptions, Writer,
};
use dovetail_dataset::value::module::ModuleTypes;
use dovetail_seam::cold::{ColdError, ColdResult, ColdStore};
use dovetail_seam::disk::{Disk, DiskResult, FileId, Open};
use dovetail_seam::persistence::{self, AofEnd, Save, SaveKind, StoredFile, unfinished_stem};
use dovetail_seam::save_file::SaveFile;
use std::path::{Path, PathBuf};

/// The name of the auxiliary fields that hold cold keys.
pub(crate) const COLD_KEYS_FIELD: &[u8] = b"cold-keys";
/// The first eight bytes of the file. The digit is the version of the format.
const MAGIC: u64 = u64::from_le_bytes(*b"DTRESUM1");
/// The head begins with this many numbers of eight bytes.
const HEAD_NUMBERS: usize = 8;
/// The most bytes of a set with a bit for each possible handle.
const HANDLE_SET_BYTES_MAX: u64 = 1 << 29;
/// The cold keys in one auxiliary field take about this many bytes.
const COLD_KEYS_BYTES: usize = 32 << 10;
/// The fingerprint of a file covers this many bytes at its beginning, and as many at its end.
const SAMPLE_BYTES: usize = 4096;
/// `ENOENT` ("No such file or directory").
pub(super) const NO_SUCH_FILE: i32 = 2;

/// A resume file whose cold values are in the store.
#[derive(Debug)]
pub(crate) struct Resumable {
    /// The file.
    pub(super) file: StoredFile,
    /// The offset in the file at which its snapshot begins.
    pub(super) snapshot_at: u64,
    /// The end of the AOF, if there is one.
    pub(super) aof_end: AofEnd,
    /// The handles of all values in the store.
    pub(super) handles: HandleSet,
}

/// The state of resuming, at the start and at the end of the process.
#[derive(Debug, Default)]
pub(crate) struct Resuming {
    /// The fingerprint of this program. It is taken at the start, because an upgrade may replace the file later.
    program: u64,
    /// The resume file that was found at the start, or why it cannot be used. `None` if there was none.
    pub(super) found: Option<Result<Resumable, String>>,
    /// Set by a shutdown after which the stored files have all changes: the counters of changes and of keys, and the
    /// replication offset. If one of them changes afterwards, no resume file is written.
    pub(super) stored_at: Option<[u64; 3]>,
    /// The last file of the AOF in which a command has failed while it was loaded. Until a rewrite replaces this file,
    /// each start must replay it, because the failure must be reported, or must stop the start.
    pub(super) faulty_file: Option<PathBuf>,
}

impl PersistenceState {
    /// Starts the store for cold values: with the values of the last process if the resume file is valid, and else
    /// empty. `executable` is the path of this program. [`Resuming::found`] has the outcome.
    ///
    /// # Errors
    /// When the store cannot start.
    pub(crate) fn start_cold_store(
        &mut self,
        store: &mut dyn ColdStore,
        config: &Config,
        executable: &Path,
        types: &ModuleTypes,
    ) -> ColdResult<()> {
        let built = fingerprint(&mut *self.disk.borrow_mut(), executable).ok();
        let types: Vec<String> = types.names().map(|name| name.to_string()).collect();
        let program = format!("{} {built:?} {types:?}", env!("CARGO_PKG_VERSION"));
        self.resuming.program = checksum(program.as_bytes());
        let Some(found) = self.read_head(config).transpose() else {
            return store.start(None).map(drop);
        };
        let has_values = store.start(found.as_ref().ok().map(|(_, stamp)| *stamp))?;
        let found = found.and_then(|(found, _)| {
            if has_values {
                Ok(found)
            } else {
                Err("the store does not have the cold values that belong to it".to_owned())
            }
        });
        match &found {
            Ok(found) if found.handles.count() != store.sizes().values => {
                let why = "it has lost some of the values that it has kept. The next start loads the stored files";
                return Err(ColdError(why.to_owned()));
            }
            Ok(_) => {}
            Err(_) => self
                .disk
                .borrow_mut()
                .start_removal(&resume_save(config).target),
        }
        self.resuming.found = Some(found);
        Ok(())
    }

    /// Reads the head of the resume file, and returns the file with its stamp. `None` if there is no such file.
    ///
    /// # Errors
    /// Why the file cannot be used.
    fn read_head(&mut self, config: &Config) -> Result<Option<(Resumable, u64)>, String> {
        let path = resume_save(config).target;
        let read = with_file(&mut *self.disk.borrow_mut(), &path, head_of);
        let (head, len) = match read {
            Err(error) if error.cause.errno == NO_SUCH_FILE => return Ok(None),
            read => read.map_err(|error| error.to_string())?,
        };
        let Some([MAGIC, program, files, _, aof_len, checksum, is_covered, _]) = numbers_of(&head)
        else {
            return Err("its head is damaged, or has another format".to_owned());
        };
        if program != self.resuming.program {
            return Err("another build of the server has written it".to_owned());
        }
        if files != self.fingerprint_of_stored(config)?.0 {
            let why = "the snapshot, the append-only file or their configuration has changed since the shutdown";
            return Err(why.to_owned());
        }
        let found = Resumable {
            file: snapshot_file(path, len),
            snapshot_at: head.len() as u64,
            aof_end: AofEnd {
                len: aof_len,
                checksum,
                ends_with_checksum: is_covered != 0,
            },
            handles: HandleSet(head[HEAD_NUMBERS * 8..].to_vec()),
        };
        let stamp = stamp_of(&head, found.handles.count());
        Ok(Some((found, stamp)))
    }

    /// A number that identifies the files that a start would load, and the directives that decide how. Also returns
    /// the total length of these files.
    fn fingerprint_of_stored(&mut self, config: &Config) -> Result<(u64, u64), String> {
        let files = self.stored().map_err(|error| error.to_string())?.files;
        if files.is_empty() {
            return Err("there is no snapshot and no append-only file".to_owned());
        }
        let faulty = self.resuming.faulty_file.as_ref();
        if let Some(StoredFile { name, .. }) = files.iter().find(|it| Some(&it.path) == faulty) {
            return Err(format!(
                "a command in {name} has failed while it was loaded. BGREWRITEAOF replaces that file"
            ));
        }
        let mut all = format!("{} {}", self.name(), config.limits.databases).into_bytes();
        for file in &files {
            let print = fingerprint(&mut *self.disk.borrow_mut(), &file.path);
            all.extend(print.map_err(|error| error.to_string())?.to_le_bytes());
            all.extend(file.name.bytes());
        }
        Ok((checksum(&all), files.iter().map(|file| file.len).sum()))
    }

    /// Writes the resume file, and lets the store keep its values. The stored files must have all changes, and
    /// nothing may use the store afterwards. The random number `nonce` tells this file from all others.
    ///
    /// # Errors
    /// Why the next start must load the stored files. No resume file is left then.
    pub(super) fn write_resume_file(
        &mut self,
        context: &mut SaveContext<'_>,
        nonce: u64,
    ) -> Result<(), String> {
        let (files, stored_bytes) = self.fingerprint_of_stored(context.config)?;
        let end = match self.store.aof_end() {
            _ if !self.keeps_aof() => AofEnd::default(),
            Some(end) if stored_bytes == self.progress.size => end,
            Some(_) => return Err("another program has changed the append-only file".to_owned()),
            None => return Err("the end of the append-only file is not known".to_owned()),
        };
        let Some(mut tiering) = Tiering::of(context.keyspace) else {
            return Ok(());
        };
        let handles = tiering.stored_handles().map_err(|error| error.0)?;
        let numbers: [u64; HEAD_NUMBERS] = [
            MAGIC,
            self.resuming.program,
            files,
            nonce,
            end.len,
            end.checksum,
            end.ends_with_checksum.into(),
            handles.0.len() as u64,
        ];
        let head = [numbers.map(u64::to_le_bytes).as_flattened(), &handles.0].concat();
        let save = resume_save(context.config);
        let disk = &mut *self.disk.borrow_mut();
        let written = SaveFile::create(disk, &save).and_then(|mut file| {
            let written = write_contents(FileSink(disk, &mut file), &head, context);
            file.complete(disk, &save, written)
        });
        let kept = written.map_err(|error| error.to_string()).and_then(|_| {
            let tier = context.keyspace.tier();
            let kept = tier.map_or(Ok(()), |tier| {
                let stamp = stamp_of(&head, tier.sizes().values);
                tier.store().keep(stamp)
            });
            kept.map_err(|error| error.0)
        });
        // If the file cannot be removed, the next start finds that the store has no values for it.
        kept.inspect_err(|_| drop(disk.remove(&save.target)))
    }
}

/// The stamp of a store with this number of values. A store whose values differ from those in `head` gets a stamp that
/// the next start does not ask for, so that start loads the stored files.
fn stamp_of(head: &[u8], values: u64) -> u64 {
    checksum(head) ^ values
}

/// The names of the resume file, which lies beside the snapshot.
fn resume_save(config: &Config) -> Save {
    let snapshot = config.persistence.dbfilename.to_text();
    let stem = unfinished_stem(&snapshot);
    Save {
        purpose: SaveKind::Snapshot,
        format: persistence::Format::Rdb,
        temporary: folder(config).join(format!("temp-{stem}.resume")),
        target: folder(config).join(format!("{stem}.resume")),
        sync_bytes: None,
    }
}

/// Writes the head and the snapshot of a resume file.
fn write_contents(
    mut sink: FileSink<'_>,
    head: &[u8],
    context: &mut SaveContext<'_>,
) -> DiskResult<()> {
    sink.chunk(head)?;
    let options = SnapshotOptions {
        // The file lives for a short time, and the shutdown waits for it.
        encoding: WriteOptions {
            compression: Compression::Off,
            checksum: WriteChecksum::On,
        },
        // Only this program reads the file, so it has the format that loses least.
        format: Format::Redis812,
        ..context.options_without_cold_values()
    };
    let mut writer = Writer::new(sink, options.encoding);
    if let Some(tier) = context.keyspace.tier() {
        writer.read_pages_from(tier);
    }
    write_head(&mut writer, SaveKind::Snapshot, context.functions, &options)?;
    options.module_caches.write_all(&mut writer)?;
    for index in (0..).map(DbIndex).take(context.keyspace.count()) {
        write_database(&mut writer, context.keyspace, index)?;
    }
    writer.module_blocks(&options.module_blocks, BlockPosition::AfterKeys)?;
    writer.finish().map(drop)
}

/// Writes the hot keys of a database with their values, and its cold keys with their handles.
fn write_database(
    writer: &mut Writer<FileSink<'_>>,
    keyspace: &mut Keyspace,
    index: DbIndex,
) -> DiskResult<()> {
    let db = keyspace.peek_db(index);
    if db.is_empty() {
        return Ok(());
    }
    writer.select(index.0.into(), db.len() as u64, db.with_ttl() as u64)?;
    let usage_of = keyspace.usage_reader();
    let mut cold = Vec::new();
    let mut write = |entry: Entry<'_>| {
        if !entry.is_cold() {
            return write_hot_key(writer, entry, usage_of(entry));
        }
        if cold.len() >= COLD_KEYS_BYTES {
            writer.aux(COLD_KEYS_FIELD, &cold)?;
            cold.clear();
        }
        pack_cold_key(entry, &mut cold);
        Ok(())
    };
    if keyspace.records_usage() {
        keyspace.walk_with_clocks(index, &mut write)?
    } else {
        keyspace.walk(index, AfterVisit::Keep, &mut write)?
    }
    writer.aux(COLD_KEYS_FIELD, &cold)
}

/// The numbers with which `head` begins. `None` if it is too short.
fn numbers_of(head: &[u8]) -> Option<[u64; HEAD_NUMBERS]> {
    let numbers = head.as_chunks().0.first_chunk()?;
    Some(numbers.map(u64::from_le_bytes))
}

/// Reads the head of a resume file, and returns it with the length of the file. A damaged head may come back empty.
fn head_of(disk: &mut dyn Disk, file: FileId) -> DiskResult<(Vec<u8>, u64)> {
    let mut head = vec![0; HEAD_NUMBERS * 8];
    let len = disk.len(file)?;
    disk.read(file, 0, &mut head)?;
    let set_bytes = numbers_of(&head).map(|[.., bytes]| bytes);
    let set_bytes = set_bytes.filter(|bytes| *bytes < len.min(HANDLE_SET_BYTES_MAX + 1));
    let Some(set_bytes) = set_bytes.and_then(|bytes| usize::try_from(bytes).ok()) else {
        return Ok((Vec::new(), len));
    };
    head.resize(head.len() + set_bytes, 0);
    disk.read(file, 0, &mut head)?;
    Ok((head, len))
}

/// A number that changes when a file is changed or replaced: the checksum of its length, the time of its last change,
/// and its first and last bytes. The last bytes of a snapshot or AOF usually have a checksum of the whole file.
fn fingerprint(disk: &mut dyn Disk, path: &Path) -> DiskResult<u64> {
    with_file(disk, path, |disk, file| {
        let len = disk.len(file)?;
        let mut samples = vec![0; 2 * SAMPLE_BYTES];
        let (first, last) = samples.split_at_mut(SAMPLE_BYTES);
        disk.read(file, 0, first)?;
        disk.read(file, len.saturating_sub(SAMPLE_BYTES as u64), last)?;
        samples.extend(len.to_le_bytes());
        samples.extend(disk.modified(file)?.to_le_bytes());
        Ok(checksum(&samples))
    })
}

/// Opens a file for reading, calls `with`, and closes the file.
pub(super) fn with_file<T>(
    disk: &mut dyn Disk,
    path: &Path,
    with: impl FnOnce(&mut dyn Disk, FileId) -> DiskResult<T>,
) -> DiskResult<T> {
    let file = disk.open(path, Open::Read)?;
    let result = with(disk, file);
    disk.close(file);
    result
}
