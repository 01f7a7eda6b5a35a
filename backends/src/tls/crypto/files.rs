//! Reads the files of certificates and keys, and notices when they change.

use dovetail_config::Text;
use std::ffi::OsStr;
use std::fs::{self, Metadata};
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

/// The metadata that change when a file is replaced or written: device and inode, size, and the time of the last change.
type Version = (u64, u64, u64, i64, i64);

/// All files that were read, each with the version that it had just before the read.
#[derive(Debug, Default)]
pub(super) struct Files(Vec<(PathBuf, Option<Version>)>);

impl Files {
    /// Reads a file, and remembers its version.
    ///
    /// # Errors
    /// When the file cannot be read. The text says why.
    pub(super) fn read(&mut self, name: &Text) -> Result<Vec<u8>, String> {
        self.read_path(Path::new(OsStr::from_bytes(name.as_bytes())))
            .map_err(|error| reason(&error))
    }

    /// Reads all files in a directory, but not those in its subdirectories. Returns the path and the content of each.
    ///
    /// # Errors
    /// When reading fails. The text says why.
    pub(super) fn read_folder(&mut self, name: &Text) -> Result<Vec<(PathBuf, Vec<u8>)>, String> {
        let folder = Path::new(OsStr::from_bytes(name.as_bytes()));
        let mut paths = Vec::new();
        self.remember(folder);
        for entry in fs::read_dir(folder).map_err(|error| reason(&error))? {
            paths.push(entry.map_err(|error| reason(&error))?.path());
        }
        paths.retain(|path| path.is_file());
        paths.sort();
        let read = |path: PathBuf| match self.read_path(&path) {
            Ok(text) => Ok((path, text)),
            Err(error) => Err(format!("{}: {}", path.display(), reason(&error))),
        };
        paths.into_iter().map(read).collect()
    }

    fn read_path(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        self.remember(path);
        fs::read(path)
    }

    /// Notes the version of a file before it is read, so that a change during the read is noticed later.
    fn remember(&mut self, path: &Path) {
        // Store an absolute path, because the working directory may change.
        let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        let version = version(&path);
        self.0.push((path, version));
    }

    /// Whether any of the certificate and key files has changed on disk since it was read.
    pub(super) fn have_changed(&self) -> bool {
        self.0.iter().any(|(path, read)| version(path) != *read)
    }
}

fn version(path: &Path) -> Option<Version> {
    let found: Metadata = fs::metadata(path).ok()?;
    Some((
        found.dev(),
        found.ino(),
        found.size(),
        found.mtime(),
        found.mtime_nsec(),
    ))
}

/// The description of an error, without the number that Rust appends.
fn reason(error: &io::Error) -> String {
    let mut text = error.to_string();
    text.truncate(text.find(" (os error ").unwrap_or(text.len()));
    text
}
