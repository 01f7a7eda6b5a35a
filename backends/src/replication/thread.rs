//! Runs the closures of a feed on threads of their own, where they may block.

use dovetail_seam::poller::Wake;
use dovetail_seam::replication::Piece;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::task::Poll;
use std::{io, iter, thread};

/// Turns `store`, which may wait for a disk or the network, into a consumer for a
/// [`Feed`](dovetail_seam::replication::Feed). The changes that arrive during one call form the next piece.
///
/// # Errors
/// When the thread cannot start.
pub fn on_thread(
    waker: Arc<dyn Wake>,
    mut store: impl FnMut(&Piece) -> io::Result<()> + Send + 'static,
) -> io::Result<impl FnMut(&Piece) -> Poll<io::Result<()>>> {
    let mut worker = Worker::start(waker, move |piece: Piece| store(&piece))?;
    Ok(move |piece: &Piece| worker.poll(0, || piece.clone()))
}

/// Like [`on_thread`], for a [numbered](dovetail_seam::replication::Feed::numbered) feed. Each of `window` threads runs a
/// clone of `store`, so that so many calls overlap. They can end in any order.
///
/// # Errors
/// When a thread cannot start.
pub fn store_on_threads(
    waker: Arc<dyn Wake>,
    window: usize,
    store: impl FnMut(u64, &Piece) -> io::Result<()> + Clone + Send + 'static,
) -> io::Result<impl FnMut(u64, &Piece) -> Poll<io::Result<()>>> {
    let mut workers = Vec::new();
    for mut store in iter::repeat_n(store, window) {
        let work = move |(number, piece): (u64, Piece)| store(number, &piece);
        workers.push(Worker::start(Arc::clone(&waker), work)?);
    }

    Ok(move |number: u64, piece: &Piece| {
        let with_job = |job| workers.iter().position(|worker| worker.job == job);
        match with_job(Some(number)).or_else(|| with_job(None)) {
            Some(index) => workers[index].poll(number, || (number, piece.clone())),
            None => Poll::Pending,
        }
    })
}

/// Like [`on_thread`], for the closure of [`Feed::with_followers`](dovetail_seam::replication::Feed::with_followers). At the
/// end of the log, `read` is called again at once, so it should wait a moment for new pieces before it returns none.
///
/// # Errors
/// When the thread cannot start.
pub fn read_on_thread(
    waker: Arc<dyn Wake>,
    read: impl FnMut(u64) -> io::Result<Vec<Piece>> + Send + 'static,
) -> io::Result<impl FnMut(u64) -> Poll<io::Result<Vec<Piece>>>> {
    let mut worker = Worker::start(waker, read)?;
    Ok(move |number: u64| worker.poll(number, || number))
}

/// A thread that does one job at a time, and wakes the event loop after each.
struct Worker<Input, Output> {
    inputs: Sender<Input>,
    results: Receiver<io::Result<Output>>,
    /// The number of the job whose result has not been taken.
    job: Option<u64>,
}

impl<Input: Send + 'static, Output: Send + 'static> Worker<Input, Output> {
    fn start(
        waker: Arc<dyn Wake>,
        mut work: impl FnMut(Input) -> io::Result<Output> + Send + 'static,
    ) -> io::Result<Self> {
        let (inputs, jobs) = channel();
        let (to_feed, results) = channel();
        let run = move || {
            for input in jobs {
                // If the feed is gone, the loop ends too.
                to_feed.send(work(input)).ok();
                waker.wake();
            }
        };
        thread::Builder::new()
            .name("repl-link".to_owned())
            .spawn(run)?;

        Ok(Self {
            inputs,
            results,
            job: None,
        })
    }

    /// Begins the job `number` unless it runs already, and returns its result once it has ended.
    fn poll(&mut self, number: u64, input: impl FnOnce() -> Input) -> Poll<io::Result<Output>> {
        if self.job.replace(number).is_none() {
            // If the thread has ended, the next line says so.
            self.inputs.send(input()).ok();
        }

        let result = match self.results.try_recv() {
            Ok(result) => result,
            Err(TryRecvError::Empty) => return Poll::Pending,
            Err(TryRecvError::Disconnected) => Err(io::Error::other("its thread has panicked")),
        };
        self.job = None;
        Poll::Ready(result)
    }
}
