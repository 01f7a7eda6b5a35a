//! Trains a dictionary on a thread of its own, so that the event loop never waits for it.

use crate::sys::cpus::spawn_background;
use dovetail_seam::compression::Samples;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::task::Poll;

/// Implements the two training methods of a [`Compressor`](dovetail_seam::compression::Compressor), given a function
/// that computes a dictionary.
#[derive(Debug, Default)]
pub struct Training {
    result: Option<Receiver<Vec<u8>>>,
}

impl Training {
    /// Runs `train` on a new thread, which ends with it.
    pub fn start(&mut self, samples: Samples, train: fn(&Samples) -> Vec<u8>) {
        let (sender, result) = channel();
        self.result = Some(result);
        // The send fails if the compressor was dropped meanwhile, and then the dictionary is no longer needed.
        let work = move || drop(sender.send(train(&samples)));
        // If the thread cannot start, the sender is dropped, and `poll` reports a failed training.
        drop(spawn_background("dictionary", Box::new(work)));
    }

    /// The dictionary, once the thread has computed it. It is empty if the thread has failed.
    pub fn poll(&mut self) -> Poll<Vec<u8>> {
        let dictionary = match self.result.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return Poll::Pending,
            Some(Ok(dictionary)) => dictionary,
            Some(Err(TryRecvError::Disconnected)) | None => Vec::new(),
        };
        self.result = None;
        Poll::Ready(dictionary)
    }
}
