//! A replication link: how changes travel to other programs. `docs/writing-a-link.md` explains it.

use dovetail_bench::backends::replication::on_thread;
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::replication::{Feed, LinkEntry, LinkSettings, Piece, ReplicationLink};
use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};

/// A snapshot and the commands after it, which another program can follow.
pub(crate) const FILE: &str = "changes.aof";
/// The name of that file until its snapshot is complete.
const DRAFT: &str = "changes.tmp";

const PAUSE: Parameter = Parameter::integer(
    "pause",
    0,
    0..=100_000,
    "the least microseconds between two fsyncs of changes",
);

/// The name is the value of `replication-link`, and the one in `replication ack=to-file`.
pub(crate) const ENTRY: LinkEntry = LinkEntry::new("to-file", open).with_parameters(&[PAUSE]);

/// Starts a thread that writes the file. While the disk is slow or full, changes wait in the server's backlog.
fn open(settings: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let mut files = ToFile {
        dir: settings.dir,
        pause: Duration::from_micros(settings.parameters.get_integer(PAUSE).into()),
        next_sync: Instant::now(),
        draft: None,
        current: None,
    };
    let store = on_thread(Arc::clone(&settings.waker), move |piece| files.store(piece))?;
    Ok(Box::new(Feed::new(settings.waker, store)))
}

struct ToFile {
    dir: PathBuf,
    pause: Duration,
    next_sync: Instant,
    draft: Option<Output>,
    current: Option<Output>,
}

impl ToFile {
    /// `Ok` acknowledges the piece, so it must be on disk by then.
    fn store(&mut self, piece: &Piece) -> io::Result<()> {
        match (piece, &mut self.draft, &mut self.current) {
            (Piece::SnapshotStart, draft, _) => {
                *draft = Some(Output::create(&self.dir.join(DRAFT))?);
            }
            (Piece::Snapshot(bytes), Some(draft), _) => draft.append(bytes)?,
            (Piece::SnapshotEnd(_), draft, current) => {
                // If only the fsync has failed, this piece comes again after the rename.
                if draft.is_some() {
                    fs::rename(self.dir.join(DRAFT), self.dir.join(FILE))?;
                    *current = draft.take();
                }
                File::open(&self.dir)?.sync_all()?;
            }
            (Piece::Changes { commands, .. }, ..) if commands.is_empty() => {}
            (Piece::Changes { commands, .. }, _, Some(current)) => {
                thread::sleep(self.next_sync.saturating_duration_since(Instant::now()));
                current.append(commands)?;
                self.next_sync = Instant::now() + self.pause;
            }
            _ => unreachable!("a feed begins with a snapshot"),
        }
        Ok(())
    }
}

struct Output {
    file: File,
    len: u64,
}

impl Output {
    fn create(path: &Path) -> io::Result<Self> {
        File::create(path).map(|file| Self { file, len: 0 })
    }

    /// A piece that fails comes again, and then overwrites the part of it that was written.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all_at(bytes, self.len)?;
        self.file.sync_data()?;
        self.len += bytes.len() as u64;
        Ok(())
    }
}
