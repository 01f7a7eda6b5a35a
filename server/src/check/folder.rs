//! Finds and reads the manifests of AOFs, and creates private files.

use super::report::Unreadable;
use dovetail_aof::Manifest;
use dovetail_config::Persistence;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

/// The name of every manifest ends with `SUFFIX`. The name of an unfinished one also begins with `TEMPORARY`.
const SUFFIX: &str = ".manifest";
const TEMPORARY: &str = "temp-";
/// Largest size of a manifest. A real one is far smaller: one line per file, of at most 1024 bytes.
const BYTES_MAX: u64 = 1 << 20;
/// The mode of all new directories. The inner ones need it too, because the operator moves them out.
pub(crate) const PRIVATE_FOLDER: u32 = 0o700;

/// Creates a file that only its owner can read. This program often runs as root, and its inputs may be secret.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create_new(true).mode(0o600).open(path)
}

/// The path of the only manifest in a directory.
pub(crate) fn manifest_in(folder: &Path) -> Result<PathBuf, Unreadable> {
    let mut names = manifests_in(folder)?;
    match names.len() {
        0 => manifest_in(&aof_folder_in(folder)?),
        1 => Ok(folder.join(names.remove(0))),
        _ => {
            let why = "there are several manifests in this folder; check one of them";
            Err(Unreadable::Other(
                format!("{why}: {}", names.join(", ")).into(),
            ))
        }
    }
}

/// Finds the AOF in the directory of a server or a backup: the default `appenddirname`, or else the only subdirectory
/// with a manifest.
fn aof_folder_in(folder: &Path) -> Result<PathBuf, Unreadable> {
    let standard = folder.join(Persistence::default().appenddirname.to_string());
    if standard.is_dir() {
        return Ok(standard);
    }

    let entries = fs::read_dir(folder).map_err(|error| Unreadable::Io("list", error))?;
    let paths = Vec::from_iter(entries.filter_map(|entry| Some(entry.ok()?.path())));
    let mut candidates = paths
        .iter()
        .filter(|path| manifests_in(path).is_ok_and(|names| !names.is_empty()));
    match (candidates.next(), candidates.next()) {
        (Some(only), None) => Ok(only.clone()),
        _ => Err(no_manifest_among(&paths)),
    }
}

/// The error for a directory that has these `paths` and no AOF. The user has probably meant its snapshot.
fn no_manifest_among(paths: &[PathBuf]) -> Unreadable {
    const NO_MANIFEST: &str = "there is no manifest in this folder";

    let snapshots = paths
        .iter()
        .filter(|path| path.extension() == Some(OsStr::new("rdb")));
    match snapshots.min() {
        Some(snapshot) => {
            let advice = format!("name its snapshot instead: {}", snapshot.display());
            Unreadable::Other(format!("{NO_MANIFEST}; {advice}").into())
        }
        None => Unreadable::because(NO_MANIFEST),
    }
}

/// The names of all manifests in a directory, sorted.
pub(crate) fn manifests_in(folder: &Path) -> Result<Vec<String>, Unreadable> {
    let failed = |error| Unreadable::Io("list", error);
    let mut names = Vec::new();
    for entry in fs::read_dir(folder).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let name = name.to_str().filter(|name| is_manifest_name(name));
        names.extend(name.map(str::to_owned));
    }
    names.sort();
    Ok(names)
}

fn is_manifest_name(name: &str) -> bool {
    name.ends_with(SUFFIX) && !name.starts_with(TEMPORARY)
}

/// The manifest in the same directory that lists the file at `path` for loading, with its path.
pub(crate) fn manifest_listing(path: &Path) -> Result<Option<(PathBuf, Manifest)>, Unreadable> {
    let folder = folder_of(path);
    for name in manifests_in(folder)? {
        let manifest = folder.join(name);
        let listed = Manifest::parse(&read_manifest(&manifest)?).unwrap_or_default();
        if listed.loaded().any(|file| path.ends_with(&file.name)) {
            return Ok(Some((manifest, listed)));
        }
    }
    Ok(None)
}

/// The `appendfilename` of the server that has written the manifest at `path`.
pub(crate) fn aof_name(path: &Path) -> Option<&str> {
    path.file_name()?.to_str()?.strip_suffix(SUFFIX)
}

/// The text of a manifest.
pub(crate) fn read_manifest(path: &Path) -> Result<Vec<u8>, Unreadable> {
    let failed = Unreadable::reading;
    // Check first: opening a named pipe would block.
    if !fs::metadata(path).map_err(failed)?.is_file() {
        return Err(Unreadable::NO_FILE);
    }
    let mut text = Vec::new();
    let mut file = File::open(path).map_err(failed)?.take(BYTES_MAX + 1);
    file.read_to_end(&mut text).map_err(failed)?;
    if text.len() as u64 > BYTES_MAX {
        return Err(Unreadable::because("it is too long to be a manifest"));
    }
    Ok(text)
}

/// The directory that a file is in.
pub(crate) fn folder_of(path: &Path) -> &Path {
    match path.parent() {
        Some(parent) if parent != OsStr::new("") => parent,
        _ => Path::new("."),
    }
}
