//! Reads a file in pieces, and shows the progress for large files.

use super::preallocated::{self, Preallocated};
use super::report::Unreadable;
use dovetail_config::text::on_one_line;
use dovetail_dataset::rdb::Source;
use std::fs::{self, File};
use std::io::{self, ErrorKind, IsTerminal as _, Read as _, Write as _};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Instant;

/// The file size from which progress is shown. Smaller files are read too quickly to need it.
const SHOWN_FROM_BYTES: u64 = 256 << 20;
/// Bytes between two updates of the progress line.
const SHOWN_EACH_BYTES: u64 = 32 << 20;
/// The width of the progress bar.
const BAR_CELLS: u128 = 20;
/// Number of first bytes that are used to detect the type of a file.
const HEAD_BYTES: u64 = 16 << 10;

/// Reads a file up to the length that it had when it was opened.
#[derive(Debug)]
pub(crate) struct SourceFile {
    file: io::Take<File>,
    /// Bytes that `give_back` has pushed back to be read again. `taken` counts those that were read since.
    back: Vec<u8>,
    taken: usize,
    len: u64,
    preallocated: Option<Preallocated>,
    meter: ProgressMeter,
}

impl SourceFile {
    /// Opens a regular file and reads its first bytes. Bytes that are appended later are not read, and neither is
    /// preallocated space.
    pub(crate) fn open(path: &Path) -> Result<Self, Unreadable> {
        let failed = |error| Unreadable::Io("open", error);
        // Check first: opening a named pipe would block.
        if !fs::metadata(path).map_err(failed)?.is_file() {
            return Err(Unreadable::NO_FILE);
        }

        let file = File::open(path).map_err(failed)?;
        let size = file.metadata().map_err(failed)?.len();
        preallocated::expect_known_version(path, size, &file)?;
        let found = preallocated::find(path, size, |at, into| file.read_at(into, at).map(drop));
        let preallocated = found.map_err(Unreadable::reading)?;
        let len = preallocated.as_ref().map_or(size, Preallocated::intact_len);

        let mut file = file.take(len);
        let mut head = Vec::new();
        let read = file.by_ref().take(HEAD_BYTES).read_to_end(&mut head);
        read.map_err(Unreadable::reading)?;

        Ok(Self {
            file,
            back: head,
            taken: 0,
            len,
            preallocated,
            meter: ProgressMeter::new(path, len),
        })
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn preallocated(&self) -> Option<Preallocated> {
        self.preallocated.clone()
    }

    /// The first bytes of the file, without consuming them. Valid only before the first read.
    pub(crate) fn head(&self) -> &[u8] {
        &self.back
    }

    /// Pushes the bytes that were read last back, so that the next read returns them again. Bytes from an earlier
    /// call must have been read by then.
    pub(crate) fn give_back(&mut self, bytes: Vec<u8>) {
        debug_assert!(
            self.taken == self.back.len(),
            "earlier bytes were read first"
        );
        self.back = bytes;
        self.taken = 0;
    }

    /// Returns the next byte without consuming it; `None` at the end of the file.
    pub(crate) fn peek(&mut self) -> io::Result<Option<u8>> {
        if self.taken == self.back.len() {
            let mut next = [0];
            let got = self.fill(&mut next)?;
            self.give_back(next[..got].to_vec());
        }
        Ok(self.back.get(self.taken).copied())
    }
}

impl Source for SourceFile {
    type Error = io::Error;

    fn fill(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let back = &self.back[self.taken..];
        if !back.is_empty() {
            let len = back.len().min(into.len());
            into[..len].copy_from_slice(&back[..len]);
            self.taken += len;
            return Ok(len);
        }
        let got = loop {
            match self.file.read(into) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                got => break got?,
            }
        };
        self.meter.pass(got as u64);
        Ok(got)
    }
}

/// Shows the progress of reading a large file or directory, if standard error is a terminal.
#[derive(Debug)]
pub(crate) struct ProgressMeter {
    name: String,
    len: u64,
    done: u64,
    /// The next update comes when `done` reaches this; `u64::MAX` disables updates.
    next: u64,
    began: Instant,
}

impl ProgressMeter {
    pub(crate) fn new(path: &Path, len: u64) -> Self {
        let is_shown = len >= SHOWN_FROM_BYTES && io::stderr().is_terminal();
        Self {
            name: on_one_line(&path.to_string_lossy()).into_owned(),
            len,
            done: 0,
            next: if is_shown { SHOWN_EACH_BYTES } else { u64::MAX },
            began: Instant::now(),
        }
    }

    #[inline]
    pub(crate) fn pass(&mut self, bytes: u64) {
        self.done += bytes;
        if self.done >= self.next {
            self.show();
        }
    }

    #[cold]
    fn show(&mut self) {
        self.next = self.done + SHOWN_EACH_BYTES;
        let percent = 100 * u128::from(self.done) / u128::from(self.len.max(1));
        let millis = self.began.elapsed().as_millis().max(1);
        let rate = u128::from(self.done) / 1000 / millis;
        let cell = |index| {
            if index * 100 < percent * BAR_CELLS {
                '#'
            } else {
                '-'
            }
        };
        let bar: String = (0..BAR_CELLS).map(cell).collect();
        let mut err = io::stderr().lock();
        // Ignore errors: a closed terminal must not stop the check.
        write!(
            err,
            "\r\x1b[K{}: [{bar}] {percent}%, {rate} MB/s",
            self.name
        )
        .ok();
        err.flush().ok();
    }
}

impl Drop for ProgressMeter {
    fn drop(&mut self) {
        if self.next != u64::MAX && self.done >= SHOWN_EACH_BYTES {
            write!(io::stderr(), "\r\x1b[K").ok();
        }
    }
}
