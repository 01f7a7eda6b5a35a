//! Runs the consumer of a feed on a thread of its own, where it may block.

use dovetail_seam::poller::Wake;
use dovetail_seam::replication::Piece;
use std::sync::Arc;
use std::sync::mpsc::{TryRecvError, channel};
use std::task::Poll;
use std::{io, thread};

/// Turns `store`, which may wait for a disk or the network, into a consumer for a
/// [`Feed`](dovetail_seam::replication::Feed). The changes that arrive during one call form the next piece.
///
/// # Errors
/// When the thread cannot start.
pub fn on_thread(
    waker: Arc<dyn Wake>,
    mut store: impl FnMut(&Piece) -> io::Result<()> + Send + 'static,
) -> io::Result<impl FnMut(&Piece) -> Poll<io::Result<()>>> {
    let (to_thread, pieces) = channel::<Piece>();
    let (to_feed, results) = channel();
    let work = move || {
        for piece in pieces {
            // If the feed is gone, the loop ends too.
            to_feed.send(store(&piece)).ok();
            waker.wake();
        }
    };
    thread::Builder::new()
        .name("repl-link".to_owned())
        .spawn(work)?;

    let mut is_storing = false;
    Ok(move |piece: &Piece| {
        if !is_storing {
            is_storing = to_thread.send(piece.clone()).is_ok();
        }

        let result = match results.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return Poll::Pending,
            Err(TryRecvError::Disconnected) => Err(io::Error::other("its thread has panicked")),
        };
        is_storing = false;
        Poll::Ready(result)
    })
}
