//! Reads the store of a stopped server without changing its files, for `dovetail-check`.

use super::super::index::{FileFault, Index};
use super::super::reads;
use super::super::sizes::LogSizes;
use super::super::system::ReadOnlyIo;
use super::LogStore;
use dovetail_seam::cold::{ColdResult, Handle};
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The state of the values of a checkpoint.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    /// The number of values in the index.
    pub values: u64,
    /// The values that cannot be read, in ascending order.
    pub damaged: Vec<Handle>,
    /// The files that have a fault or such values.
    pub files: Vec<DamagedFile>,
}

/// A data file that is not as the index says.
#[derive(Clone, Debug)]
pub struct DamagedFile {
    /// Where it should be.
    pub path: PathBuf,
    /// Why no store starts with this file, if that is so.
    pub fault: Option<FileFault>,
    /// The length that a start needs.
    pub len: u64,
    /// The number of its values that cannot be read.
    pub damaged: u64,
}

impl LogStore {
    /// Makes a store that reads the files in `folder`, and keeps all changes in memory.
    ///
    /// # Errors
    /// When a server uses `folder`.
    pub fn read_only(folder: &Path) -> ColdResult<Self> {
        let mut store = Self::new(Box::new(ReadOnlyIo::new(folder)?), LogSizes::DEFAULT);
        store.compacts = false;
        Ok(store)
    }

    /// Reads each value that `index` names in `folder`, and verifies its checksum. It needs about 22 bytes of memory for each.
    pub(in crate::cold) fn inspect(folder: &Path, index: &mut dyn Read) -> ColdResult<Inspection> {
        let mut store = Self::read_only(folder)?;
        let (contents, device) = (&mut store.contents, &mut store.device);
        let found = BTreeMap::from_iter(device.io.open()?);
        let index = Index::read(index, &mut device.pool)?;
        let faults = BTreeMap::from_iter(index.faults(&found, device));
        index.install(contents, &found);

        // Read the values in their order on the disk.
        let places = (0..contents.places.len()).map(Handle).filter_map(|handle| {
            let place = contents.places.get(handle)?;
            Some((place.file(), handle, place.offset()))
        });
        let mut places: Vec<_> = places.collect();
        places.sort_by_key(|&(file, _, offset)| (file, offset));

        let mut inspection = Inspection::default();
        let mut value = Vec::new();
        for in_file in places.chunk_by(|(left, ..), (right, ..)| left == right) {
            let (id, ..) = in_file[0];
            let mut damaged: Vec<_> = in_file.iter().map(|&(_, handle, _)| handle).collect();
            damaged
                .retain(|&handle| reads::read_now(handle, &mut value, contents, device).is_err());

            if !damaged.is_empty() || faults.contains_key(&id) {
                inspection.files.push(DamagedFile {
                    path: ReadOnlyIo::path_of(folder, id),
                    fault: faults.get(&id).copied(),
                    len: contents.files[id].written() as u64,
                    damaged: damaged.len() as u64,
                });
            }
            inspection.values += in_file.len() as u64;
            inspection.damaged.append(&mut damaged);
        }

        inspection.damaged.sort();
        Ok(inspection)
    }
}
