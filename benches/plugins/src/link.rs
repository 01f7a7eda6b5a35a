//! A replication link: a log that other servers can follow. `docs/writing-a-link.md` explains it.

use dovetail_bench::backends::replication::{read_on_thread, store_on_threads};
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::replication::{Feed, LinkEntry, LinkSettings, Piece, ReplicationLink};
use std::fs::{self, File};
use std::hash::{BuildHasher as _, RandomState};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

pub(crate) const FOLDER: Parameter =
    Parameter::shared_folder("folder", "changes", "the folder of the log");
const PAUSE: Parameter = Parameter::integer(
    "pause",
    0,
    0..=100_000,
    "the least microseconds between two pieces of changes",
);
/// The pieces in flight. With more, `store` would have to wait for the piece before its own.
const WINDOW: usize = 1;
const REPLACED: &str = "another primary has taken the log over";

/// The name is the value of `replication-link`, and the one in `replication ack=to-file`.
pub(crate) const ENTRY: LinkEntry =
    LinkEntry::new("to-file", open).with_parameters(&[FOLDER, PAUSE]);

/// While the disk is slow or full, changes wait in the server's backlog.
fn open(settings: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let folder = create_folder(&settings)?;
    let pause = Duration::from_micros(settings.parameters.get_integer(PAUSE).into());
    let (target, mut next_store) = (folder.clone(), Instant::now());
    let store_with_pause = move |number, piece: &Piece| {
        if let Piece::Changes { .. } = piece {
            thread::sleep(next_store.saturating_duration_since(Instant::now()));
        }
        store(&target, number, piece)?;
        next_store = Instant::now() + pause;
        Ok(())
    };

    let waker = settings.waker;
    let consumer = store_on_threads(Arc::clone(&waker), WINDOW, store_with_pause)?;
    let reader = read_on_thread(Arc::clone(&waker), move |number| read(&folder, number))?;
    let feed = Feed::numbered(waker, WINDOW, consumer).with_followers(reader);
    Ok(Box::new(feed))
}

pub(crate) fn create_folder(settings: &LinkSettings) -> io::Result<PathBuf> {
    let folder = settings.dir.join(settings.texts.get(FOLDER));
    fs::create_dir_all(&folder)?;
    File::open(folder.join(".."))?.sync_all()?;
    Ok(folder)
}

/// Gives the piece a file of its own, unless its number is taken. `Ok` acknowledges it, so it must be on disk by then.
pub(crate) fn store(folder: &Path, number: u64, piece: &Piece) -> io::Result<()> {
    let (path, message) = (folder.join(number.to_string()), piece.encode());
    let draft = folder.join(format!("{:x}.tmp", RandomState::new().hash_one(number)));

    // A hard link appears with all its content, and never replaces a file.
    let linked = write_new(&draft, &message).and_then(|()| fs::hard_link(&draft, &path));
    let removed = fs::remove_file(&draft);
    match linked {
        Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
        // If only a later step has failed, the same piece comes again.
        Err(_) if fs::read(&path)? != message => Err(io::Error::other(REPLACED)),
        _ => removed.and_then(|()| File::open(folder)?.sync_all()),
    }
}

fn write_new(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create_new(path)?;
    file.write_all(bytes)?;
    file.sync_data()
}

/// Returns the piece with this number, or none after a pause.
pub(crate) fn read(folder: &Path, number: u64) -> io::Result<Vec<Piece>> {
    match fs::read(folder.join(number.to_string())) {
        Err(error) if error.kind() == ErrorKind::NotFound => {
            thread::sleep(Duration::from_millis(1));
            Ok(Vec::new())
        }
        message => Ok(vec![Piece::decode(&message?)?]),
    }
}
