//! Writes the RDB file of a forkless save on a background I/O thread.
//!
//! Shape: either the event loop or a job of the disk has the [`FileWriter`]. A job gets a part of the data, and returns
//! the writer with the result.

use super::jobs::Jobs;
use dovetail_seam::disk::{Disk, DiskResult};
use dovetail_seam::persistence::Save;
use dovetail_seam::save_file::{BackgroundSave, Packer, Part, RawData, SaveFile};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The file of a save, with the state that a background job needs to write to it.
#[derive(Debug)]
struct FileWriter {
    disk: Box<dyn Disk + Send>,
    save: Save,
    /// The open temporary file. `None` before the first write and after the last one.
    file: Option<SaveFile>,
    packer: Box<dyn Packer>,
    is_cancelled: Arc<AtomicBool>,
}

impl FileWriter {
    /// Compresses `raw` and appends it to the file, which the first call creates. The last part, or an
    /// error, completes or removes the file.
    fn write(&mut self, raw: RawData, part: Part) -> DiskResult<()> {
        let disk = &mut *self.disk;
        let mut file = match self.file.take() {
            Some(file) => file,
            None => SaveFile::create(disk, &self.save)?,
        };

        // Tell the packer which strings in these pieces it may compress.
        self.packer.announce(&raw.long_texts);
        // `Pieces` is a queue, so `pop` returns the oldest piece.
        let mut pieces = raw.pieces;
        let mut written = Ok(());
        while written.is_ok()
            && let Some(piece) = pieces.pop()
        {
            if self.is_cancelled.load(Ordering::Relaxed) {
                file.abandon(disk);
                return Ok(());
            }
            written = file.write(disk, self.packer.pack(&piece));
        }

        // `Part::Some` means that more data follow, so the file stays open.
        if written.is_ok() && part == Part::Some {
            self.file = Some(file);
            return Ok(());
        }
        let written = written.and_then(|()| file.write(disk, self.packer.end()));
        file.complete(disk, &self.save, written).map(drop)
    }
}

/// A save whose file is written by jobs of a disk: an implementation of [`Disk::write_in_background`].
#[derive(Debug)]
pub struct JobSave {
    jobs: Jobs<(Box<FileWriter>, DiskResult<()>)>,
    /// The file's writer. `None` while a running job owns it.
    writer: Option<Box<FileWriter>>,
    is_cancelled: Arc<AtomicBool>,
    /// The memory of the packer, and of the data that the running job was given to write.
    memory: usize,
}

impl JobSave {
    /// Creates the writer. The file does not exist until the first write.
    #[must_use]
    pub fn new(disk: &dyn Disk, save: &Save, packer: Box<dyn Packer>) -> Self {
        let is_cancelled = Arc::new(AtomicBool::new(false));
        let memory = packer.memory_for(&RawData::default());
        let writer = FileWriter {
            disk: disk.new_handle(),
            save: save.clone(),
            file: None,
            packer,
            is_cancelled: Arc::clone(&is_cancelled),
        };
        Self {
            jobs: Jobs::new(disk.new_handle()),
            writer: Some(Box::new(writer)),
            is_cancelled,
            memory,
        }
    }
}

impl BackgroundSave for JobSave {
    fn is_ready(&mut self) -> DiskResult<bool> {
        if let Some((writer, result)) = self.jobs.take_result() {
            self.memory = writer.packer.memory_for(&RawData::default());
            self.writer = Some(writer);
            result?;
        }
        Ok(self.writer.is_some())
    }

    fn write(&mut self, raw: RawData, part: Part) {
        let mut writer = self.writer.take().expect("the last data were written");
        self.memory = raw.memory() + writer.packer.memory_for(&raw);
        self.jobs.start(move || {
            let result = writer.write(raw, part);
            (writer, result)
        });
    }

    fn memory(&self) -> usize {
        self.memory
    }

    fn cancel(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        self.jobs.wait();
    }
}

impl Drop for JobSave {
    /// Closes an incomplete file, whose space would otherwise stay in use on a disk that outlives its handles.
    fn drop(&mut self) {
        let returned = self.jobs.take_result().map(|(writer, _)| writer);
        if let Some(mut writer) = self.writer.take().or(returned)
            && let Some(file) = writer.file.take()
        {
            file.abandon(&mut *writer.disk);
        }
    }
}
