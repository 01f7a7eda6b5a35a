//! A replication link: how changes travel to other programs.

use dovetail_bench::backends::replication::on_thread;
use dovetail_bench::seam::replication::{Feed, LinkEntry, LinkSettings, Piece, ReplicationLink};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The name is the value of `replication-link`, and the one in `requests link=to-file`.
pub(crate) const ENTRY: LinkEntry = LinkEntry::new("to-file", open);
/// A snapshot and the commands after it, which another program can follow.
pub(crate) const FILE: &str = "changes.aof";
/// The name of that file until its snapshot is complete.
const DRAFT: &str = "changes.tmp";

/// Starts a thread that writes the file. While the disk is slow or full, changes wait in the server's backlog.
fn open(LinkSettings { dir, waker, .. }: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let mut files = ToFile {
        dir,
        draft: None,
        current: None,
    };
    let store = on_thread(Arc::clone(&waker), move |piece| files.store(piece))?;
    Ok(Box::new(Feed::new(waker, store)))
}

struct ToFile {
    dir: PathBuf,
    draft: Option<Output>,
    current: Option<Output>,
}

impl ToFile {
    fn store(&mut self, piece: &Piece) -> io::Result<()> {
        match (piece, &mut self.draft, &mut self.current) {
            (Piece::SnapshotStart, draft, _) => {
                *draft = Some(Output::create(&self.dir.join(DRAFT))?)
            }
            (Piece::Snapshot(bytes), Some(draft), _) => draft.append(bytes)?,
            (Piece::SnapshotEnd(_), draft, current) => {
                fs::rename(self.dir.join(DRAFT), self.dir.join(FILE))?;
                *current = draft.take();
            }
            (Piece::Changes { commands, .. }, _, Some(current)) => current.append(commands)?,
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
        self.len += bytes.len() as u64;
        Ok(())
    }
}
