//! Verifies the cold values of a checkpoint in `tiered-dir`, and names the keys of those that are damaged.

use super::report::Unreadable;
use super::snapshot::read_options;
use super::source::SourceFile;
use dovetail_aof::names::BaseFormat;
use dovetail_backends::cold::value_log::{DamagedFile, Inspection, LogStore};
use dovetail_backends::cold::{self, Compressed};
use dovetail_config::Tiered;
use dovetail_dataset::keyspace::cold::{
    CheckpointField, IndexReader, handles_of_cold_keys, pages_of_paged_key,
};
use dovetail_dataset::rdb::{Event, Reader};
use dovetail_seam::cold::{ColdStore, Handle};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const BAD_FIELD: Unreadable = Unreadable::because("its cold keys have an unknown format");

/// The state of the cold values of a checkpoint.
#[derive(Clone, Debug, Default)]
pub(crate) struct ColdValues {
    /// The directory of the store.
    pub(crate) folder: PathBuf,
    /// The keys whose whole value is in the store.
    pub(crate) keys: u64,
    pub(crate) paged_keys: u64,
    pub(crate) pages: u64,
    /// The values and pages that are intact.
    pub(crate) intact: u64,
    /// The values and pages that an earlier repair has given up.
    pub(crate) lost: BTreeSet<Handle>,
    /// The other ones that a key needs, and that cannot be read.
    pub(crate) damaged: BTreeSet<Handle>,
    pub(crate) damaged_keys: Vec<DamagedKey>,
    /// Empty unless the checkpoint needs a repair.
    pub(crate) files: Vec<DamagedFile>,
}

#[derive(Clone, Debug)]
pub(crate) struct DamagedKey {
    pub(crate) db: u32,
    pub(crate) name: Box<[u8]>,
    /// The numbers of its damaged pages and of all its pages in the store. `None` if the value is not paged.
    pub(crate) pages: Option<(usize, usize)>,
}

impl ColdValues {
    pub(crate) fn is_damaged(&self) -> bool {
        !self.files.is_empty()
    }

    /// Counts a field of the checkpoint. Fails if it cannot be parsed.
    fn count_field(
        &mut self,
        field: CheckpointField,
        value: &[u8],
        store: &Inspection,
    ) -> Result<(), Unreadable> {
        let in_database = value.split_first_chunk();
        let in_database = in_database.map(|(db, packed)| (u32::from_le_bytes(*db), packed));

        match field {
            CheckpointField::Index
            | CheckpointField::Types
            | CheckpointField::Dictionary
            | CheckpointField::Seed => {}
            CheckpointField::Lost => {
                let handles = value.as_chunks().0.iter();
                self.lost
                    .extend(handles.map(|bytes| Handle(u32::from_le_bytes(*bytes))));
            }
            CheckpointField::Keys => {
                let (db, packed) = in_database.ok_or(BAD_FIELD)?;
                for (name, handle) in handles_of_cold_keys(packed).ok_or(BAD_FIELD)? {
                    self.keys += 1;
                    if self.note_damage(handle, store) {
                        let (name, pages) = (name.into(), None);
                        self.damaged_keys.push(DamagedKey { db, name, pages });
                    }
                }
            }
            CheckpointField::PagedKey => {
                let (db, packed) = in_database.ok_or(BAD_FIELD)?;
                let (name, handles) = pages_of_paged_key(packed).map_err(unreadable)?;
                self.paged_keys += 1;
                self.pages += handles.len() as u64;
                let mut damaged = 0;
                for &handle in &handles {
                    if self.note_damage(handle, store) {
                        damaged += 1;
                    }
                }
                if damaged > 0 {
                    let (name, pages) = (name.into(), Some((damaged, handles.len())));
                    self.damaged_keys.push(DamagedKey { db, name, pages });
                }
            }
        }
        Ok(())
    }

    /// Returns whether a value that a key names is damaged, and not given up yet.
    fn note_damage(&mut self, handle: Handle, store: &Inspection) -> bool {
        let is_damaged =
            store.damaged.binary_search(&handle).is_ok() && !self.lost.contains(&handle);
        if is_damaged {
            self.damaged.insert(handle);
        }
        is_damaged
    }
}

/// The directory of the store for the checkpoint at `path`: the `given` one, or where a server has it by default.
fn folder_of_store(path: &Path, given: Option<&Path>) -> PathBuf {
    given.map_or_else(
        || {
            let path = path.canonicalize().unwrap_or_else(|_| path.to_owned());
            let dir = path.ancestors().nth(2);
            let name = Tiered::default().dir.to_string();
            dir.unwrap_or(Path::new("")).join(name)
        },
        Path::to_owned,
    )
}

/// Opens a checkpoint or a snapshot.
pub(crate) fn open(path: &Path) -> Result<Reader<SourceFile>, Unreadable> {
    Ok(Reader::new(SourceFile::open(path)?, read_options(1)).accepting_checkpoint())
}

fn unreadable(why: impl ToString) -> Unreadable {
    Unreadable::Other(why.to_string().into())
}

/// Reads all cold values of the intact checkpoint at `path`. `given` is the option `--tiered-dir`.
pub(crate) fn verify(path: &Path, given: Option<&Path>) -> Result<ColdValues, Unreadable> {
    let folder = folder_of_store(path, given);
    let mut index = IndexReader::new(open(path)?);
    let store = cold::inspect(&folder, &mut index);
    let store = store.map_err(|why| unreadable(index.failure().unwrap_or(why.message())))?;

    if !store.files.is_empty() && !folder.exists() {
        let folder = folder.display();
        return Err(unreadable(format!(
            "its cold values are in tiered-dir, and {folder} does not exist. Name that directory with --tiered-dir"
        )));
    }

    let mut values = ColdValues {
        folder,
        intact: store.values - store.damaged.len() as u64,
        ..ColdValues::default()
    };

    // A second pass over the checkpoint finds the keys to which the damaged values belong.
    let mut reader = open(path)?;
    loop {
        match reader.next().map_err(unreadable)? {
            Event::Aux { name, value } if let Some(field) = CheckpointField::of(name) => {
                values.count_field(field, value, &store)?;
            }
            Event::End(_) => break,
            _ => {}
        }
    }

    if !values.damaged.is_empty() || store.files.iter().any(|file| file.fault.is_some()) {
        values.files = store.files;
    }
    Ok(values)
}

/// The store that an engine needs to load the file `base`, if that is a checkpoint. It changes no file.
pub(crate) fn store_for(
    base: &Path,
    given: Option<&Path>,
) -> Result<Option<Box<dyn ColdStore>>, String> {
    let format = SourceFile::open(base).map(|source| BaseFormat::of(source.head()));
    if !matches!(format, Ok(BaseFormat::Checkpoint)) {
        return Ok(None);
    }
    let log = LogStore::read_only(&folder_of_store(base, given)).map_err(|why| why.to_string())?;
    Ok(Some(Box::new(Compressed::new(Box::new(log)))))
}
