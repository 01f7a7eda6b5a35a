//! A link with a deliberate bug, which `consistency` finds: it acknowledges changes before it has stored them.

use crate::link::{self, FOLDER};
use dovetail_bench::backends::replication::{read_on_thread, store_on_threads};
use dovetail_bench::seam::parameters::Parameter;
use dovetail_bench::seam::replication::{Feed, LinkEntry, LinkSettings, Piece, ReplicationLink};
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::time::{Duration, Instant};
use std::{io, thread};

const LAG: Parameter = Parameter::integer(
    "lag-ms",
    100,
    0..=10_000,
    "the milliseconds for which acknowledged changes are only in memory",
);
const QUEUED_PIECES_MAX: usize = 1024;

pub(crate) const ENTRY: LinkEntry = LinkEntry::new("hasty", open).with_parameters(&[FOLDER, LAG]);

fn open(settings: LinkSettings) -> io::Result<Box<dyn ReplicationLink>> {
    let folder = link::create_folder(&settings)?;
    let lag = Duration::from_millis(settings.parameters.get_integer(LAG).into());

    let (queue, queued) = sync_channel::<(Instant, u64, Piece)>(QUEUED_PIECES_MAX);
    let target = folder.clone();
    thread::Builder::new().spawn(move || {
        queued.into_iter().try_for_each(|(due, number, piece)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            link::store(&target, number, &piece)
        })
    })?;

    let target = folder.clone();
    let enqueue = move |number, piece: &Piece| match piece {
        // The bug: `Ok` acknowledges the piece.
        Piece::Changes { .. } => queue
            .send((Instant::now() + lag, number, piece.clone()))
            .map_err(|_| io::Error::other("an acknowledged piece could not be stored")),
        _ => link::store(&target, number, piece),
    };

    let waker = settings.waker;
    let consumer = store_on_threads(Arc::clone(&waker), 1, enqueue)?;
    let reader = read_on_thread(Arc::clone(&waker), move |first| link::read(&folder, first))?;
    let feed = Feed::numbered(waker, 1, consumer).with_followers(reader);
    Ok(Box::new(feed))
}
