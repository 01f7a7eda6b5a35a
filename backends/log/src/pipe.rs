//! A connection between the engine and a task of this package, through memory.
//!
//! Shape: two ends share two queues. The engine never waits: it wakes the task only if that sleeps, so under load most
//! iterations of the event loop cost it a lock and a copy.
//! Limits: the task waits while the engine has not taken [`TO_ENGINE_BYTES_MAX`]. It receives at most [`PIECE_BYTES`] at a
//! time, and the rest of a large value stays in the blocks that the queue shares with the backlog.

use bytes::Bytes;
use dovetail_resp::ReplyBuf;
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{Boundary, LinkConnection, LinkEvent};
use std::collections::VecDeque;
use std::fmt;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// The maximum number of bytes that may wait for the engine to take them.
const TO_ENGINE_BYTES_MAX: usize = 8 << 20;
/// The maximum number of bytes that the task receives at once.
const PIECE_BYTES: usize = 1 << 20;
/// How many slices of the engine's output are looked up at once.
const SLICES: usize = 64;
/// The maximum number of empty buffers that are kept for the engine to reuse, and the maximum size of each.
const SPARE_MAX: usize = 4;
const SPARE_BYTES_MAX: usize = 512 << 10;
/// The engine sends less while the task may still need more than this many of its bytes (they are "unsettled"). The
/// engine is woken when the number falls to this limit.
const UNSETTLED_BYTES_LOW: usize = 256 << 10;

/// Bytes that the engine has sent to the task, with the boundaries between changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Received {
    pub(crate) bytes: Vec<u8>,
    /// The boundaries between changes in the replication stream, in order.
    pub(crate) boundaries: Vec<Boundary>,
}

impl Received {
    /// Appends the bytes and boundaries of `later`.
    pub(crate) fn append(&mut self, mut later: Self) {
        self.bytes.append(&mut later.bytes);
        self.boundaries.append(&mut later.boundaries);
    }
}

/// Output that waits for the task. Only the output of a single call can be longer than [`PIECE_BYTES`].
#[derive(Debug, Default)]
struct Batch {
    output: ReplyBuf,
    /// The number of bytes that the task has received.
    taken: usize,
    boundaries: Vec<Boundary>,
}

impl Batch {
    /// Takes the next piece, and returns what is left. The last piece has the boundaries.
    fn take_piece(mut self) -> (Received, Option<Self>) {
        let len = self.output.len();
        let end = len.min(self.taken + PIECE_BYTES);
        let bytes = if len <= PIECE_BYTES && self.output.as_contiguous().is_some() {
            std::mem::take(self.output.tail())
        } else {
            copy(&self.output, self.taken..end)
        };
        self.taken = end;

        let (boundaries, rest) = if end == len {
            (self.boundaries, None)
        } else {
            (Vec::new(), Some(self))
        };
        (Received { bytes, boundaries }, rest)
    }
}

fn copy(output: &ReplyBuf, range: Range<usize>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(range.len());
    let mut slices = [IoSlice::new(&[]); SLICES];
    while bytes.len() < range.len() {
        let count = output.slices_of(range.start + bytes.len()..range.end, &mut slices);
        for slice in &slices[..count] {
            bytes.extend_from_slice(slice);
        }
    }
    bytes
}

#[derive(Debug, Default)]
struct Queues {
    to_task: VecDeque<Batch>,
    /// Empty buffers for reuse, which saves requesting new pages from the system.
    spare: Vec<Vec<u8>>,
    to_engine: VecDeque<LinkEvent>,
    /// Bytes in `to_engine`.
    to_engine_bytes: usize,
    /// The number of bytes that the engine has sent and that the task has not released with `settle` yet.
    unsettled: usize,
    /// Set while the async task waits for bytes, so that the engine knows that it must wake the task.
    is_task_asleep: bool,
    has_engine_closed: bool,
}

impl Queues {
    /// The last batch if it has room for `bytes` more, or else a new one.
    fn batch_for(&mut self, bytes: usize) -> &mut Batch {
        let has_room = |batch: &Batch| batch.output.len() + bytes <= PIECE_BYTES;
        if !self.to_task.back().is_some_and(has_room) {
            let mut batch = Batch::default();
            *batch.output.tail() = self.spare.pop().unwrap_or_default();
            self.to_task.push_back(batch);
        }
        self.to_task.back_mut().expect("there is a batch now")
    }
}

#[derive(Debug)]
struct Shared {
    queues: Mutex<Queues>,
    /// Wakes the task when there are bytes for it, or the engine has closed the connection.
    arrived: Notify,
    /// Wakes the task when it may send more bytes, or the engine has closed the connection.
    room: Notify,
    waker: Arc<dyn Wake>,
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, Queues> {
        crate::lock(&self.queues)
    }
}

/// The engine's end of the pipe.
#[derive(Debug)]
pub(crate) struct EngineEnd(Arc<Shared>);

/// The async task's end of the pipe.
#[derive(Debug)]
pub(crate) struct TaskEnd(Arc<Shared>);

/// The error of a task that uses the pipe after the engine has closed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EngineHasClosed;

impl fmt::Display for EngineHasClosed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("the server has closed the connection with the log")
    }
}

impl std::error::Error for EngineHasClosed {}

/// Creates an in-memory connection between the engine and an async task. `waker` wakes the event loop.
pub(crate) fn pipe(waker: Arc<dyn Wake>) -> (EngineEnd, TaskEnd) {
    let shared = Arc::new(Shared {
        queues: Mutex::default(),
        arrived: Notify::new(),
        room: Notify::new(),
        waker,
    });
    (EngineEnd(Arc::clone(&shared)), TaskEnd(shared))
}

impl LinkConnection for EngineEnd {
    fn next_event(&mut self) -> Option<LinkEvent> {
        let mut queues = self.0.lock();
        let event = queues.to_engine.pop_front()?;
        if let LinkEvent::Received(bytes) = &event {
            queues.to_engine_bytes -= bytes.len();
            self.0.room.notify_one();
        }
        Some(event)
    }

    fn send(&mut self, output: &ReplyBuf, boundary: Option<Boundary>) {
        if output.is_empty() {
            return;
        }

        let mut queues = self.0.lock();
        queues.unsettled += output.len();
        let batch = queues.batch_for(output.len());
        batch.output.append_copy(output);
        batch.boundaries.extend(boundary);
        if std::mem::take(&mut queues.is_task_asleep) {
            self.0.arrived.notify_one();
        }
    }

    fn unsent(&self) -> usize {
        self.0.lock().unsettled
    }
}

impl Drop for EngineEnd {
    fn drop(&mut self) {
        self.0.lock().has_engine_closed = true;
        self.0.arrived.notify_one();
        self.0.room.notify_one();
    }
}

impl TaskEnd {
    /// Waits for bytes of the engine. Cancelling this loses nothing.
    ///
    /// # Errors
    /// When the engine has closed the connection and all its bytes were taken.
    pub(crate) async fn receive(&self) -> Result<Received, EngineHasClosed> {
        // The copy is made without the lock, so that the engine does not wait for it.
        let (piece, rest) = self.next_batch().await?.take_piece();
        if let Some(rest) = rest {
            self.0.lock().to_task.push_front(rest);
        }
        Ok(piece)
    }

    async fn next_batch(&self) -> Result<Batch, EngineHasClosed> {
        loop {
            {
                let mut queues = self.0.lock();
                if let Some(batch) = queues.to_task.pop_front() {
                    return Ok(batch);
                }
                if queues.has_engine_closed {
                    return Err(EngineHasClosed);
                }
                queues.is_task_asleep = true;
            }
            self.0.arrived.notified().await;
        }
    }

    /// Whether the next piece is complete, so that waiting would not make it larger.
    pub(crate) fn has_complete_piece(&self) -> bool {
        let queues = self.0.lock();
        let is_long = |batch: &Batch| batch.output.len() > PIECE_BYTES;
        queues.to_task.len() > 1 || queues.to_task.front().is_some_and(is_long)
    }

    /// Gives the buffer of `bytes` back to the engine for reuse, unless it is still shared.
    pub(crate) fn reuse(&self, bytes: Bytes) {
        if bytes.is_unique() {
            let mut memory = Vec::from(bytes);
            memory.clear();
            let mut queues = self.0.lock();
            if memory.capacity() <= SPARE_BYTES_MAX && queues.spare.len() < SPARE_MAX {
                queues.spare.push(memory);
            }
        }
    }

    /// Records that the task is done with this many of the bytes that the engine has sent.
    pub(crate) fn settle(&self, bytes: usize) {
        let mut queues = self.0.lock();
        debug_assert!(bytes <= queues.unsettled, "these bytes were never sent");
        let before = queues.unsettled;
        queues.unsettled = before.saturating_sub(bytes);
        let is_low = before > UNSETTLED_BYTES_LOW && queues.unsettled <= UNSETTLED_BYTES_LOW;
        drop(queues);
        if is_low {
            self.0.waker.wake();
        }
    }

    /// Sends bytes to the engine. Waits while too many earlier bytes are unread.
    ///
    /// # Errors
    /// When the engine has closed the connection.
    pub(crate) async fn send(&self, bytes: Vec<u8>) -> Result<(), EngineHasClosed> {
        if bytes.is_empty() {
            return Ok(());
        }
        loop {
            {
                let mut queues = self.0.lock();
                if queues.has_engine_closed {
                    return Err(EngineHasClosed);
                }
                if queues.to_engine_bytes < TO_ENGINE_BYTES_MAX {
                    queues.to_engine_bytes += bytes.len();
                    queues.to_engine.push_back(LinkEvent::Received(bytes));
                    break;
                }
            }
            self.0.room.notified().await;
        }
        self.0.waker.wake();
        Ok(())
    }

    /// Tells the engine that the log is still reachable, while no changes arrive.
    pub(crate) fn report_alive(&self) {
        self.0.lock().to_engine.push_back(LinkEvent::Alive);
        self.0.waker.wake();
    }
}

impl Drop for TaskEnd {
    fn drop(&mut self) {
        self.0.lock().to_engine.push_back(LinkEvent::Closed);
        self.0.waker.wake();
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use dovetail_base::DbIndex;

    /// Counts how often the event loop is woken.
    #[derive(Debug, Default)]
    pub(crate) struct CountingWaker(std::sync::atomic::AtomicUsize);

    impl Wake for CountingWaker {
        fn wake(&self) {
            self.0.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
    }

    fn output(bytes: &[u8]) -> ReplyBuf {
        let mut output = ReplyBuf::new();
        output.tail().extend_from_slice(bytes);
        output
    }

    #[tokio::test]
    async fn both_ends_get_all_bytes_in_order_and_then_the_end() {
        let (mut engine, task) = pipe(Arc::<CountingWaker>::default());
        let boundary = Boundary {
            offset: 3,
            db: DbIndex(0),
        };
        engine.send(&output(b"one"), Some(boundary));
        engine.send(&output(b"two"), None);
        let received = task.receive().await.unwrap();
        assert_eq!(received.bytes, b"onetwo");
        assert_eq!(received.boundaries, [boundary]);
        assert_eq!(engine.unsent(), 6);
        task.settle(6);
        assert_eq!(engine.unsent(), 0);
        let memory = received.bytes.as_ptr();
        task.reuse(received.bytes.into());
        // The engine reuses the returned buffer.
        engine.send(&output(b"three"), None);
        let received = task.receive().await.unwrap();
        assert_eq!(received.bytes, b"three");
        assert_eq!(received.bytes.as_ptr(), memory);
        task.send(b"ack".to_vec()).await.unwrap();
        drop(task);
        assert_eq!(
            engine.next_event(),
            Some(LinkEvent::Received(b"ack".to_vec()))
        );
        assert_eq!(engine.next_event(), Some(LinkEvent::Closed));
        assert_eq!(engine.next_event(), None);
    }

    #[tokio::test]
    async fn large_output_arrives_in_pieces_and_the_last_one_has_the_boundary() {
        let mut large = ReplyBuf::new();
        for byte in 0..=255 {
            large.tail().push(byte);
            large.splice(vec![byte; PIECE_BYTES / 64 - 1].into());
        }
        let boundary = Boundary {
            offset: large.len() as u64,
            db: DbIndex(0),
        };
        let (mut engine, task) = pipe(Arc::<CountingWaker>::default());
        engine.send(&large, Some(boundary));
        drop(engine);

        let mut all = Received::default();
        while let Ok(piece) = task.receive().await {
            assert_eq!(piece.bytes.len(), PIECE_BYTES);
            assert_eq!(all.boundaries, []);
            all.append(piece);
        }
        assert!(all.bytes == large.to_vec());
        assert_eq!(all.boundaries, [boundary]);
    }

    #[tokio::test]
    async fn bytes_before_the_end_are_not_lost() {
        let (mut engine, task) = pipe(Arc::<CountingWaker>::default());
        engine.send(&output(b"last"), None);
        drop(engine);
        assert_eq!(task.receive().await.unwrap().bytes, b"last");
        assert_eq!(task.receive().await, Err(EngineHasClosed));
        assert_eq!(task.send(b"x".to_vec()).await, Err(EngineHasClosed));
    }
}
