//! The resume file, with which a restart after a clean shutdown does not read the cold values again.
//!
//! Shape: the file has a head and a checkpoint. The head identifies the program and the stored files (the snapshot or the AOF).
//! `docs/formats/resume.md` has the format.
//! Invariant: the file never holds the only copy of any data. If there is any doubt that it is valid, the stored files
//! are loaded instead.
//! Not here: loading the snapshot (`load`), and deciding whether the stored files have all changes
//! (`exit`).

use super::checkpoint::StoreStart;
use super::load::source::FileSource;
use super::save::SaveContext;
use super::state::{PersistenceState, folder, snapshot_file};
use super::write_dataset::{FileSink, SnapshotOptions, write_head, write_hot_key};
use dovetail_base::DbIndex;
use dovetail_base::crc64::checksum;
use dovetail_config::Config;
use dovetail_dataset::keyspace::cold::{CheckpointWriter, KeyNames};
use dovetail_dataset::keyspace::{AfterVisit, Entry, Keyspace};
use dovetail_dataset::rdb::{BlockPosition, Compression, Sink as _, Writer};
use dovetail_dataset::value::module::ModuleTypes;
use dovetail_seam::cold::CheckpointEnd;
use dovetail_seam::disk::{Disk, DiskResult, FileId, Open};
use dovetail_seam::error::SeamError;
use dovetail_seam::persistence::{
    self, AofEnd, Save, SaveKind, SharedDisk, StoredFile, unfinished_stem,
};
use dovetail_seam::save_file::SaveFile;
use std::path::{Path, PathBuf};

/// The first eight bytes of the file. The digit is the version of the format.
const MAGIC: u64 = u64::from_le_bytes(*b"DTRESUM2");
/// The head has this many numbers of eight bytes. The last one is the checksum of the others.
const HEAD_NUMBERS: usize = 7;
/// The offset in the file at which its checkpoint begins.
pub(super) const HEAD_BYTES: u64 = HEAD_NUMBERS as u64 * 8;
/// The fingerprint of a file covers this many bytes at its beginning, and as many at its end.
const SAMPLE_BYTES: usize = 4096;
/// `ENOENT` ("No such file or directory").
pub(super) const NO_SUCH_FILE: i32 = 2;

/// Identifies the files that a start would load.
struct StoredFingerprint {
    /// A checksum over the files, and over the directives that decide how they are loaded.
    checksum: u64,
    /// The total length of the files.
    bytes: u64,
}

/// If `bytes` are the beginning of a resume file, the offset at which its checkpoint begins.
#[must_use]
pub fn checkpoint_in_resume_file(bytes: &[u8]) -> Option<usize> {
    let offset = HEAD_NUMBERS * 8;
    (bytes.starts_with(&MAGIC.to_le_bytes()) && bytes.len() > offset).then_some(offset)
}

/// A resume file whose cold values are in the store.
#[derive(Debug)]
pub(crate) struct Resumable {
    /// The file.
    pub(super) file: StoredFile,
    /// The end of the AOF, if there is one.
    pub(super) aof_end: AofEnd,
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

impl Resuming {
    /// The state at the start of the program at the path `executable`, which has these module `types`.
    pub(super) fn new(disk: &SharedDisk, executable: &Path, types: &ModuleTypes) -> Self {
        let built = fingerprint(&mut *disk.borrow_mut(), executable).ok();
        let types: Vec<String> = types.names().map(|name| name.to_string()).collect();
        let program = format!("{} {built:?} {types:?}", env!("CARGO_PKG_VERSION"));
        Self {
            program: checksum(program.as_bytes()),
            ..Self::default()
        }
    }
}

impl PersistenceState {
    /// Starts the store with the values of the last process, if there is a valid resume file. Returns whether it did.
    /// [`Resuming::found`] has the file, or the reason.
    pub(super) fn resume_cold_store(&mut self, start: &mut StoreStart<'_>) -> bool {
        let Some(found) = self.read_head(start.config).transpose() else {
            return false;
        };
        let found = found.and_then(|found| {
            let source = FileSource::open(self.disk(), &found.file.path)?;
            let started = start.with_index_in(source.starting_at(HEAD_BYTES));
            started.map_err(|why| {
                format!("the store does not have the cold values that belong to it: {why}")
            })?;
            Ok(found)
        });

        match start.store.checkpoints() {
            // The file is used once, and the stored files have all values.
            Some(checkpoints) if found.is_ok() => checkpoints.release(),
            _ => self
                .disk
                .borrow_mut()
                .start_removal(&resume_save(start.config).target),
        }
        self.resuming.found.insert(found).is_ok()
    }

    /// Reads the head of the resume file. `None` if there is no such file.
    ///
    /// # Errors
    /// Why the file cannot be used.
    fn read_head(&mut self, config: &Config) -> Result<Option<Resumable>, String> {
        let path = resume_save(config).target;
        let mut head = [[0; 8]; HEAD_NUMBERS];
        let read = with_file(&mut *self.disk.borrow_mut(), &path, |disk, file| {
            disk.read(file, 0, head.as_flattened_mut())?;
            disk.len(file)
        });
        let len = match read {
            Err(error) if error.cause.errno == NO_SUCH_FILE => return Ok(None),
            read => read.map_err(|error| error.to_string())?,
        };

        let [
            magic,
            program,
            files,
            aof_len,
            aof_checksum,
            ends_with_checksum,
            sum,
        ] = head.map(u64::from_le_bytes);
        if magic != MAGIC || sum != checksum(head[..HEAD_NUMBERS - 1].as_flattened()) {
            return Err("its head is damaged, or has another format".to_owned());
        }
        if program != self.resuming.program {
            return Err("another build of the server has written it".to_owned());
        }
        if files != self.fingerprint_of_stored(config)?.checksum {
            let why = "the snapshot, the append-only file or their configuration has changed since the shutdown";
            return Err(why.to_owned());
        }

        Ok(Some(Resumable {
            file: snapshot_file(path, len),
            aof_end: AofEnd {
                len: aof_len,
                checksum: aof_checksum,
                ends_with_checksum: ends_with_checksum != 0,
            },
        }))
    }

    /// Computes the fingerprint of the files that a start would load.
    fn fingerprint_of_stored(&mut self, config: &Config) -> Result<StoredFingerprint, String> {
        let files = self.stored().map_err(|error| error.to_string())?.files;
        if files.is_empty() {
            return Err("there is no snapshot and no append-only file".to_owned());
        }
        let faulty = self.resuming.faulty_file.as_ref();
        if let Some(StoredFile { name, .. }) = files.iter().find(|file| Some(&file.path) == faulty)
        {
            return Err(format!(
                "a command in {name} has failed while it was loaded. BGREWRITEAOF replaces that file"
            ));
        }

        let mut identity = format!("{} {}", self.name(), config.limits.databases).into_bytes();
        for file in &files {
            let file_fingerprint = fingerprint(&mut *self.disk.borrow_mut(), &file.path);
            let file_fingerprint = file_fingerprint.map_err(|error| error.to_string())?;
            identity.extend(file_fingerprint.to_le_bytes());
            identity.extend(file.name.bytes());
        }
        Ok(StoredFingerprint {
            checksum: checksum(&identity),
            bytes: files.iter().map(|file| file.len).sum(),
        })
    }

    /// Writes the resume file, and lets the store keep its values. The stored files must have all changes, and
    /// nothing may use the store afterwards.
    ///
    /// # Errors
    /// Why the next start must load the stored files. No resume file is left then.
    pub(super) fn write_resume_file(
        &mut self,
        context: &mut SaveContext<'_>,
    ) -> Result<(), String> {
        let stored = self.fingerprint_of_stored(context.config)?;
        let end = match self.store.aof_end() {
            _ if !self.keeps_aof() => AofEnd::default(),
            Some(end) if stored.bytes == self.progress.size => end,
            Some(_) => return Err("another program has changed the append-only file".to_owned()),
            None => return Err("the end of the append-only file is not known".to_owned()),
        };

        let numbers: [u64; HEAD_NUMBERS - 1] = [
            MAGIC,
            self.resuming.program,
            stored.checksum,
            end.len,
            end.checksum,
            end.ends_with_checksum.into(),
        ];
        let mut head = numbers.map(u64::to_le_bytes).concat();
        head.extend(checksum(&head).to_le_bytes());

        let mut options = context.checkpoint_options();
        // The file lives for a short time, and the shutdown waits for it.
        options.encoding.compression = Compression::Off;
        options.backlog = context.replication.save_backlog();

        let save = resume_save(context.config);
        let written = write_checkpoint(&self.disk, &save, &head, &options, context);
        let mut checkpoint = written.map_err(|error| error.to_string())?;
        checkpoint.set_end(CheckpointEnd::Possible);
        Ok(())
    }
}

/// The names of the resume file, which lies beside the snapshot.
fn resume_save(config: &Config) -> Save {
    let snapshot = config.persistence.dbfilename.to_text();
    let stem = unfinished_stem(&snapshot);
    Save {
        purpose: SaveKind::Snapshot,
        format: persistence::Format::Checkpoint,
        temporary: folder(config).join(format!("temp-{stem}.resume")),
        target: folder(config).join(format!("{stem}.resume")),
        sync_bytes: None,
    }
}

/// Makes the store durable, and writes `head` and a checkpoint to the file of `save` while everything else waits. The file is a
/// resume file or a base file. The caller must report its fate with [`CheckpointWriter::set_end`].
pub(super) fn write_checkpoint(
    disk: &SharedDisk,
    save: &Save,
    head: &[u8],
    options: &SnapshotOptions,
    context: &mut SaveContext<'_>,
) -> Result<CheckpointWriter, SeamError> {
    let Some(mut checkpoint) = CheckpointWriter::begin(context.keyspace) else {
        let why = "this store keeps no values across a restart";
        return Err(SeamError::unsupported(why));
    };
    checkpoint.wait_until_durable()?;

    let disk = &mut *disk.borrow_mut();
    let mut file = SaveFile::create(disk, save)?;
    let mut sink = FileSink(disk, &mut file);
    let written = sink
        .chunk(head)
        .and_then(|()| write_contents(sink, save.purpose, options, &mut checkpoint, context));
    file.complete(disk, save, written)?;
    Ok(checkpoint)
}

fn write_contents(
    sink: FileSink<'_>,
    purpose: SaveKind,
    options: &SnapshotOptions,
    checkpoint: &mut CheckpointWriter,
    context: &mut SaveContext<'_>,
) -> Result<(), SeamError> {
    let mut writer = Writer::new(sink, options.encoding);
    writer.read_pages_from(checkpoint.tier());

    write_head(&mut writer, purpose, context.functions, options)?;
    CheckpointWriter::write_head(&mut writer, context.keyspace)?;
    while checkpoint.write_index(&mut writer)? {}
    options.module_caches.write_all(&mut writer)?;
    options.backlog.write_all(&mut writer)?;

    for index in (0..).map(DbIndex).take(context.keyspace.count()) {
        write_database(
            &mut writer,
            checkpoint,
            context.keyspace,
            index,
            purpose,
            options.key_names,
        )?;
    }

    checkpoint.flush(&mut writer)?;
    writer.module_blocks(&options.module_blocks, BlockPosition::AfterKeys)?;
    writer.finish().map(drop)
}

/// Writes the keys of one database: hot keys with their values, and cold keys without them.
fn write_database(
    writer: &mut Writer<FileSink<'_>>,
    checkpoint: &mut CheckpointWriter,
    keyspace: &mut Keyspace,
    index: DbIndex,
    purpose: SaveKind,
    key_names: KeyNames,
) -> Result<(), SeamError> {
    let db = keyspace.peek_db(index);
    if db.is_empty() {
        return Ok(());
    }
    writer.select(index.0.into(), db.len() as u64, db.with_ttl() as u64)?;

    let usage = keyspace.usage_reader();
    let mut write = |entry: Entry<'_>| {
        // A resume file keeps a hot value hot, although the store may have its copy. A base file stays small instead.
        let may_stay_in_store = purpose == SaveKind::Base || entry.copy().is_none();
        if may_stay_in_store && checkpoint.write_key(writer, index, entry)? {
            return Ok(());
        }
        write_hot_key(writer, index, entry, usage.of(index, entry), key_names)
    };

    if usage.is_recorded(index) {
        keyspace.walk_with_clocks(index, &mut write)
    } else {
        keyspace.walk(index, AfterVisit::Keep, &mut write)
    }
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
