//! Writes the output of a conversion under a temporary name, and renames it when it is complete.

use super::ConvertError;
use crate::folder::{PRIVATE_FOLDER, create_private, folder_of};
use crate::report::Status;
use dovetail_aof::names::{self, BaseFormat};
use dovetail_aof::{Manifest, ManifestEntry};
use dovetail_backends::sys::file::is_device_or_pipe;
use dovetail_dataset::rdb::Sink;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The output: a file, or a directory with the files of an AOF. Dropping it before `finish` removes what was written.
#[derive(Debug)]
pub(super) struct Output {
    target: PathBuf,
    /// The temporary path of the file or directory, until it is complete.
    temporary: PathBuf,
    /// The prefix of the file names of an AOF; `None` for a single file.
    log: Option<String>,
    /// The file with the snapshot.
    file: PathBuf,
}

/// Fails if there is something at `path`.
pub(super) fn ensure_free(path: &Path) -> Result<(), ConvertError> {
    match fs::symlink_metadata(path) {
        Ok(_) => {
            let path = path.display();
            let why = format!("{path} exists already, and is not replaced: name another output");
            Err(ConvertError::new(Status::Unreadable, why))
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(ConvertError::output("look at", path)(error)),
    }
}

/// A temporary path, unique to this process. It is in the directory of `target`, or in the working directory if `target`
/// is a device or a pipe.
pub(super) fn beside(target: &Path, what: &str) -> PathBuf {
    let name = target.file_name().unwrap_or_default().to_string_lossy();
    let name = &name[..name.floor_char_boundary(NAME_BYTES)];
    let folder = if is_device_or_pipe(target) {
        Path::new(".")
    } else {
        folder_of(target)
    };
    folder.join(format!("temp-{name}.{}.{what}", std::process::id()))
}

/// How many bytes of the target's name a temporary name includes at most. File systems allow names of 255 bytes.
const NAME_BYTES: usize = 128;

impl Output {
    pub(super) fn file(target: &Path) -> Self {
        let temporary = beside(target, "converted");
        Self {
            target: target.to_owned(),
            file: temporary.clone(),
            temporary,
            log: None,
        }
    }

    /// Starts an output that is a directory with a multi-part AOF. Its files are named like those of `manifest`.
    pub(super) fn folder(target: &Path, manifest: &Path) -> Result<Self, ConvertError> {
        ensure_free(target)?;
        let name = manifest.file_name().unwrap_or_default().to_string_lossy();
        let prefix = name.strip_suffix(".manifest").unwrap_or(&name).to_owned();
        let temporary = beside(target, "converted");
        let created = DirBuilder::new().mode(PRIVATE_FOLDER).create(&temporary);
        created.map_err(ConvertError::output("create", &temporary))?;
        Ok(Self {
            target: target.to_owned(),
            file: temporary.join(names::base(&prefix, 1, BaseFormat::Rdb)),
            temporary,
            log: Some(prefix),
        })
    }

    /// Whether the output is a directory with a multi-part AOF, so that the snapshot is written as its base file.
    pub(super) fn is_log(&self) -> bool {
        self.log.is_some()
    }

    pub(super) fn open(&self) -> Result<FileSink, ConvertError> {
        let failed = ConvertError::output("create", &self.file);
        Ok(FileSink {
            file: create_private(&self.file).map_err(failed)?,
            is_discarding: false,
        })
    }

    pub(super) fn write_error(&self, error: io::Error) -> ConvertError {
        ConvertError::output("write", &self.file)(error)
    }

    /// Makes the output durable, and renames it to its final path. A device or a pipe gets a copy instead.
    pub(super) fn finish(self, sink: FileSink) -> Result<(), ConvertError> {
        let failed = ConvertError::output;
        if !self.is_log() && is_device_or_pipe(&self.target) {
            let copy = || {
                let mut device = File::options().write(true).open(&self.target)?;
                io::copy(&mut File::open(&self.file)?, &mut device).map(drop)
            };
            return copy().map_err(failed("write", &self.target));
        }

        sink.file.sync_all().map_err(failed("sync", &self.file))?;

        // A multi-part AOF also needs a manifest, which lists the snapshot as its base.
        if let Some(prefix) = &self.log {
            let manifest = self.temporary.join(names::manifest(prefix));
            let name = names::base(prefix, 1, BaseFormat::Rdb);
            let listed = Manifest {
                base: Some(ManifestEntry::new(name, 1)),
                ..Manifest::default()
            };
            let written = File::create_new(&manifest).and_then(|mut file| {
                file.write_all(&listed.to_bytes())?;
                file.sync_all()
            });
            written.map_err(failed("write", &manifest))?;
            sync_folder(&self.temporary).map_err(failed("sync", &self.temporary))?;
        }

        ensure_free(&self.target)?;
        let renamed = fs::rename(&self.temporary, &self.target);
        renamed.map_err(failed("create", &self.target))?;
        let folder = folder_of(&self.target);
        sync_folder(folder).map_err(failed("sync", folder))
    }
}

impl Drop for Output {
    fn drop(&mut self) {
        // After a rename there is nothing at this path. Nothing can be done if the removal fails.
        let _ignored = match self.log {
            Some(_) => fs::remove_dir_all(&self.temporary),
            None => fs::remove_file(&self.temporary),
        };
    }
}

/// Syncs a directory, so that new and renamed files in it survive a power failure.
fn sync_folder(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

#[derive(Debug)]
pub(super) struct FileSink {
    file: File,
    is_discarding: bool,
}

impl FileSink {
    /// Makes the sink drop all further writes, because the output will be discarded.
    pub(super) fn discard(&mut self) {
        self.is_discarding = true;
    }
}

impl Sink for FileSink {
    type Error = io::Error;

    fn chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.is_discarding {
            Ok(())
        } else {
            self.file.write_all(bytes)
        }
    }
}
