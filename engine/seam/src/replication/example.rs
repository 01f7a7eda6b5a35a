//! A link that mirrors the dataset in one file: a snapshot and the commands after it, which is a valid AOF.

use dovetail_seam::replication::{Feed, LinkEntry, LinkSettings, Piece, ReplicationLink};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::task::Poll;

pub(crate) const MIRROR: LinkEntry = LinkEntry::new("mirror", open);

fn open(LinkSettings { dir, waker, .. }: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let (mirror, draft) = (dir.join("mirror.aof"), dir.join("mirror.tmp"));
    let (mut mirror_len, mut draft_len) = (0, 0);

    let store = move |piece: &Piece| {
        match piece {
            Piece::SnapshotStart => {
                File::create(&draft)?;
                draft_len = 0;
            }
            Piece::Snapshot(bytes) => draft_len = write_at(&draft, draft_len, bytes)?,
            Piece::SnapshotEnd(_) => {
                fs::rename(&draft, &mirror)?;
                mirror_len = draft_len;
            }
            Piece::Changes { commands, .. } => {
                mirror_len = write_at(&mirror, mirror_len, commands)?
            }
        }
        Poll::Ready(Ok(()))
    };
    Ok(Box::new(Feed::new(waker, store)))
}

/// Returns the end of the written bytes. A piece that fails comes again, so appending could store a part of it twice.
fn write_at(path: &Path, offset: u64, bytes: &[u8]) -> io::Result<u64> {
    let file = File::options().write(true).open(path)?;
    file.write_all_at(bytes, offset)?;
    Ok(offset + bytes.len() as u64)
}
