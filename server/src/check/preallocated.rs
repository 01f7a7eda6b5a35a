//! Files that `disk direct` has not trimmed, because its server has crashed or still runs.
//!
//! A server trims such a file before it loads it. This program may not, so it reads only the intact data.

use super::folder::{folder_of, manifests_in, read_manifest};
use super::report::{FileReport, Unreadable};
use dovetail_aof::Manifest;
use dovetail_aof::footer::{self, BLOCK_BYTES, BLOCK_LEN, DataEnd};
use dovetail_backends::disk::{Layer, Layered, SystemDisk};
use dovetail_seam::disk::{Access, Disk, DiskResult, FileId, Open};
use dovetail_seam::persistence::{PersistError, SharedDisk};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::rc::Rc;

pub(crate) const NEEDS_MANIFEST: Unreadable = Unreadable::because(
    "it ends with space that `disk direct` has preallocated, and only its manifest tells where the data end; check the whole directory",
);

/// A file with preallocated space.
#[derive(Clone, Debug)]
pub(crate) struct Preallocated {
    /// The length of the file with that space.
    pub(crate) size: u64,
    pub(crate) end: DataEnd,
}

impl Preallocated {
    pub(crate) const fn intact_len(&self) -> u64 {
        self.end.later.start
    }
}

/// Looks for a footer in the file at `path`, which has `size` bytes. Its key is in the manifest that lists the file. `read`
/// fills a buffer from an offset.
pub(crate) fn find<E>(
    path: &Path,
    size: u64,
    read: impl FnMut(u64, &mut [u8]) -> Result<(), E>,
) -> Result<Option<Preallocated>, E> {
    let Some(manifest) = manifest_ending_with(path, size) else {
        return Ok(None);
    };
    let end = footer::find_end(size, manifest.footer_key, read)?;
    Ok(end.map(|end| Preallocated { size, end }))
}

/// Fails if `file`, which is at `path` and has `size` bytes, ends with a footer that only a later version can read.
pub(crate) fn expect_known_version(path: &Path, size: u64, file: &File) -> Result<(), Unreadable> {
    if manifest_ending_with(path, size).is_none() {
        return Ok(());
    }
    let version = footer::later_version(size, |at, into| file.read_at(into, at).map(drop));
    let Some(version) = version.map_err(Unreadable::reading)? else {
        return Ok(());
    };
    let error = PersistError::LaterFooter(path.to_path_buf(), version);
    Err(Unreadable::Other(error.to_string().into()))
}

/// Whether the file of `report` seems to have a footer, but no manifest beside it has a key for that.
pub(crate) fn lacks_key(report: &FileReport) -> bool {
    let mut block = [0; BLOCK_LEN];
    let at = report.bytes.saturating_sub(BLOCK_BYTES);
    let read = File::open(&report.path).and_then(|file| file.read_exact_at(&mut block, at));
    let key = || manifest_ending_with(&report.path, report.bytes)?.footer_key;
    read.is_ok() && footer::resembles_footer(&block) && key().is_none()
}

/// The manifest whose last file is at `path`, if a file of `size` bytes can have a footer.
fn manifest_ending_with(path: &Path, size: u64) -> Option<Manifest> {
    if !size.is_multiple_of(BLOCK_BYTES) {
        return None;
    }
    let folder = folder_of(path);
    manifests_in(folder).ok()?.iter().find_map(|name| {
        let manifest = Manifest::parse(&read_manifest(&folder.join(name)).ok()?).ok()?;
        let is_last = path.ends_with(&manifest.incrs.last()?.name);
        is_last.then_some(manifest)
    })
}

/// The file system as a server would have it after trimming its AOF.
pub(crate) fn disk_without_space() -> SharedDisk {
    let system: SharedDisk = Rc::new(RefCell::new(SystemDisk::new()));
    Layered::shared(WithoutSpace::default(), &system)
}

/// The lengths of the data in the open files that have preallocated space.
#[derive(Debug, Default)]
struct WithoutSpace(BTreeMap<FileId, u64>);

impl Layer for WithoutSpace {
    fn for_new_handle(&self) -> Self {
        Self::default()
    }

    fn open(
        &mut self,
        below: &mut dyn Disk,
        path: &Path,
        how: Open,
        access: Access<'_>,
    ) -> DiskResult<FileId> {
        let file = below.open_with(path, how, access)?;
        let size = below.len(file)?;
        let found = find(path, size, |at, into| below.read(file, at, into).map(drop))?;
        self.0.extend(found.map(|found| (file, found.intact_len())));
        Ok(file)
    }

    fn read(
        &mut self,
        below: &mut dyn Disk,
        file: FileId,
        at: u64,
        into: &mut [u8],
    ) -> DiskResult<usize> {
        let rest = self.0.get(&file).unwrap_or(&u64::MAX).saturating_sub(at);
        let len = into.len().min(usize::try_from(rest).unwrap_or(usize::MAX));
        below.read(file, at, &mut into[..len])
    }
}
