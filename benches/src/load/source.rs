//! Where a generator gets its requests.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;

use crate::measure::Recorder;

/// Requests that are sent together.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch {
    /// The number by which its source knows its commands.
    pub(crate) id: usize,
    pub(crate) requests: usize,
}

pub(crate) trait Source {
    /// An empty recorder for the commands of this source.
    fn recorder(&self) -> Recorder;

    /// Appends the next batch of a connection to `out`. `None` if that connection has sent all its batches.
    fn write(&mut self, connection: usize, out: &mut Vec<u8>) -> Option<Batch>;

    /// Takes the bytes that have arrived on a connection.
    fn receive(&mut self, _connection: usize, _bytes: &[u8]) {}

    /// Called after a reply. If the request has a further command, this appends it to `out` and returns true.
    fn proceed(&mut self, _connection: usize, _out: &mut Vec<u8>) -> Result<bool> {
        Ok(false)
    }

    /// Records the latency of some requests of the batch `id`. Unless a source mixes commands in a batch, `id` is the command.
    fn record(&self, id: usize, requests: Range<usize>, latency: Duration, into: &mut Recorder) {
        into.record(id, latency, requests.len() as u64);
    }
}

/// A source whose batches have one size and never run out, as a schedule needs them.
pub(crate) trait Endless: Source {
    /// The requests in each batch.
    fn depth(&self) -> usize;

    /// Draws the next batch without encoding it, and returns its `id`.
    fn skip(&mut self) -> usize;

    /// Takes the next batches from the phase with this index.
    fn enter(&mut self, _phase: usize) {}
}

/// A given number of batches for each connection, which the caller writes. So every server gets the same requests.
pub(crate) struct Script<W, R> {
    pub(crate) batches: Vec<u64>,
    /// Appends a batch for a connection, and returns the number of its requests.
    pub(crate) write: W,
    /// Gets a connection, and the bytes that have arrived on it.
    pub(crate) read: R,
}

impl<W, R> Source for Script<W, R>
where
    W: FnMut(usize, &mut Vec<u8>) -> u64,
    R: FnMut(usize, &[u8]),
{
    fn recorder(&self) -> Recorder {
        Recorder::of(["requests"])
    }

    fn write(&mut self, connection: usize, out: &mut Vec<u8>) -> Option<Batch> {
        self.batches[connection] = self.batches[connection].checked_sub(1)?;
        let requests = usize::try_from((self.write)(connection, out)).ok()?;
        Some(Batch { id: 0, requests })
    }

    fn receive(&mut self, connection: usize, bytes: &[u8]) {
        (self.read)(connection, bytes);
    }
}
