//! Writes the RDB file of a forkless save on a background I/O thread.
//!
//! Shape: either the event loop or a job of the disk has the [`FileWriter`]. A job gets a part of the data, and returns
//! the writer with the result.

use super::jobs::Jobs;
use bytes::Bytes;
use dovetail_seam::disk::{Disk, DiskResult};
use dovetail_seam::persistence::Save;
use dovetail_seam::save_file::{BackgroundSave, Packer, Part, RawData, SaveFile};
use std::mem;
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
    /// The result of [`BackgroundSave::pack`], until it is taken.
    packed: Vec<Bytes>,
    is_cancelled: Arc<AtomicBool>,
}

impl FileWriter {
    /// Compresses `raw` and appends it to the file. The last part, or an error, completes or removes the file.
    fn write(&mut self, raw: RawData, part: Part) -> DiskResult<()> {
        let mut file = self.take_file()?;
        let disk = &mut *self.disk;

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

        if part == Part::Last {
            written = written.and_then(|()| file.write(disk, self.packer.end()));
        }
        self.keep_or_complete(file, written, part)
    }

    fn write_packed(&mut self, packed: &[Bytes], part: Part) -> DiskResult<()> {
        let mut file = self.take_file()?;
        let written = packed
            .iter()
            .try_for_each(|bytes| file.write(&mut *self.disk, bytes));
        self.keep_or_complete(file, written, part)
    }

    /// Takes the open file. The first call creates it.
    fn take_file(&mut self) -> DiskResult<SaveFile> {
        match self.file.take() {
            Some(file) => Ok(file),
            None => SaveFile::create(&mut *self.disk, &self.save),
        }
    }

    /// Keeps `file` open if more data follow. Otherwise completes it, or removes it if `written` is an error.
    fn keep_or_complete(
        &mut self,
        file: SaveFile,
        written: DiskResult<()>,
        part: Part,
    ) -> DiskResult<()> {
        if written.is_ok() && part == Part::Some {
            self.file = Some(file);
            return Ok(());
        }
        file.complete(&mut *self.disk, &self.save, written)
            .map(drop)
    }

    /// The bytes of memory between two jobs.
    fn memory(&self) -> usize {
        self.packer.memory_for(&RawData::default()) + total_len(&self.packed)
    }
}

fn total_len(packed: &[Bytes]) -> usize {
    packed.iter().map(Bytes::len).sum()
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
        let writer = FileWriter {
            disk: disk.new_handle(),
            save: save.clone(),
            file: None,
            packer,
            packed: Vec::new(),
            is_cancelled: Arc::clone(&is_cancelled),
        };
        Self {
            jobs: Jobs::new(disk.new_handle()),
            memory: writer.memory(),
            writer: Some(Box::new(writer)),
            is_cancelled,
        }
    }

    fn idle_writer(&mut self) -> &mut FileWriter {
        self.writer.as_mut().expect("the last job has ended")
    }

    fn start(&mut self, job: impl FnOnce(&mut FileWriter) -> DiskResult<()> + Send + 'static) {
        let mut writer = self.writer.take().expect("the last job has ended");
        self.jobs.start(move || {
            let result = job(&mut writer);
            (writer, result)
        });
    }
}

impl BackgroundSave for JobSave {
    fn is_ready(&mut self) -> DiskResult<bool> {
        if let Some((writer, result)) = self.jobs.take_result() {
            self.memory = writer.memory();
            self.writer = Some(writer);
            result?;
        }
        Ok(self.writer.is_some())
    }

    fn write(&mut self, raw: RawData, part: Part) {
        self.memory = raw.memory() + self.idle_writer().packer.memory_for(&raw);
        self.start(move |writer| writer.write(raw, part));
    }

    fn pack(&mut self, raw: RawData, part: Part) {
        // Each piece is replaced with a copy of the packer's output, and both exist for a moment.
        self.memory = raw.memory() + 2 * self.idle_writer().packer.memory_for(&raw);
        self.start(move |writer| {
            writer.packed = raw.pack_with(&mut *writer.packer, part);
            Ok(())
        });
    }

    fn take_packed(&mut self) -> Vec<Bytes> {
        let packed = mem::take(&mut self.idle_writer().packed);
        self.memory = self.idle_writer().memory();
        packed
    }

    fn write_packed(&mut self, packed: Vec<Bytes>, part: Part) {
        self.memory = self.idle_writer().memory() + total_len(&packed);
        self.start(move |writer| writer.write_packed(&packed, part));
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
