//! The event loop's side of an I/O thread: it sends requests to the thread, and processes the thread's completions.

use super::batches::{Completions, IoCompletion, IoRequest, Requests};
use super::exchange::Batch as _;
use super::meter::Meter;
use super::worker::{Queues, Thread, WAITING_BYTES_MAX};
use crate::poller::sockets::{Fill, conn_of};
use crate::sys::clock::ThreadClock;
use crate::sys::eventfd::Waker;
use dovetail_base::{ConnId, Micros};
use dovetail_seam::counters::Counters;
use dovetail_seam::poller::{CallCounts, Event, ThreadLoad};
use std::sync::Arc;

/// A thread counts as hung if it has not taken its requests for this many windows of the load measurement. That is at
/// least a minute, and more if the whole process was stopped meanwhile.
const STALLED_CHECKS_MAX: u32 = 3000;

/// A large value is received directly into its buffer if at least this many bytes are missing. For fewer, copying
/// costs less than sending the buffer to the thread and back.
pub(super) const DIRECT_BYTES: usize = 16 * 1024;

/// How the event loop checks for a thread's next batch of completions.
#[derive(Clone, Copy, Debug)]
pub(super) enum MailboxCheck {
    /// Takes no lock if the mailbox seems empty, so it may miss a batch that was sent a moment ago.
    Quick,
    /// Always takes the lock, and misses nothing.
    Locked,
}

/// The state of a connection is prefetched into the CPU cache this many events ahead.
const AHEAD: usize = 6;

/// The event loop's handle to an I/O thread.
#[derive(Debug)]
pub(super) struct IoThread {
    /// The handle for joining the thread. `None` once the thread has ended or hangs.
    pub(super) thread: Option<Thread>,
    waker: Arc<Waker>,
    pub(super) queues: Arc<Queues>,
    /// The requests collected in this iteration. `hand_over` sends them to the thread.
    pub(super) requests: Requests,
    /// The thread's batch of completions that the event loop is delivering to the engine.
    pub(super) completions: Completions,
    /// The index in `completions` of the next completion to process.
    pub(super) at: usize,
    /// The index in `completions` of the next completion whose connection has not been prefetched into the cache.
    ahead: usize,
    /// The index in `completions.received` of the next byte to deliver to the engine.
    pub(super) from: usize,
    /// How many connections the thread serves.
    pub(super) connections: usize,
    /// The system calls of the thread so far.
    pub(super) calls: CallCounts,
    /// What the thread's poller has last reported.
    pub(super) counters: Counters,
    /// The number of input events that the thread has reported.
    reads: u64,
    /// The number of replies that the thread was given.
    pub(super) writes: u64,
    meter: Meter,
    /// How many checks in a row have found that the thread did not take its requests. Detects a hung thread.
    stalled_checks: u32,
}

/// The event loop's record of a connection that an I/O thread may serve.
#[derive(Debug, Default)]
pub(super) struct Placement {
    /// The generation of the connection's id while an I/O thread serves it; otherwise `None`.
    pub(super) served: Option<u32>,
    /// The engine does not know the connection yet, because its TLS handshake is not complete.
    pub(super) is_unknown: bool,
    /// The index of the I/O thread that serves the connection.
    pub(super) io_thread: usize,
    /// Set once the engine gets no more input: the peer has ended its stream, or the engine closes the connection.
    pub(super) has_input_ended: bool,
    /// The reply bytes that still wait because the socket's send buffer was full.
    pub(super) unsent: usize,
    /// The total bytes of replies that the event loop has passed to the I/O thread for this connection.
    pub(super) given: u64,
    /// A large value that the event loop is assembling from the input that the I/O thread reports.
    pub(super) fill: Option<Box<Fill>>,
}

impl IoThread {
    pub(super) fn new(thread: Thread, waker: Arc<Waker>, queues: Arc<Queues>) -> Self {
        Self {
            thread: Some(thread),
            waker,
            queues,
            requests: Requests::default(),
            completions: Completions::default(),
            at: 0,
            ahead: 0,
            from: 0,
            connections: 0,
            calls: CallCounts::default(),
            counters: Counters::default(),
            reads: 0,
            writes: 0,
            meter: Meter::default(),
            stalled_checks: 0,
        }
    }

    /// Adds a request to those of this iteration.
    pub(super) fn request(&mut self, request: IoRequest) {
        self.requests.list.push(request);
    }

    /// Takes the next `len` received bytes of the batch.
    pub(super) fn take_bytes(&mut self, len: usize) -> &mut [u8] {
        self.from += len;
        &mut self.completions.received[self.from - len..self.from]
    }

    /// Gives the thread the requests of this iteration.
    pub(super) fn hand_over(&mut self) {
        if !self.requests.is_empty() {
            self.queues.requests.put(&mut self.requests);
            self.wake();
        }
    }

    /// Checks whether the thread hangs: it has not taken its requests during the last [`STALLED_CHECKS_MAX`] calls. The event
    /// loop must not wait for such a thread to end.
    pub(super) fn hangs(&mut self) -> bool {
        self.stalled_checks = if self.queues.requests.is_receiver_stalled() {
            self.stalled_checks + 1
        } else {
            0
        };
        if self.stalled_checks > STALLED_CHECKS_MAX {
            self.thread = None;
        }
        self.thread.is_none()
    }

    /// The load of the thread, for INFO.
    pub(super) fn load(&mut self, now: Micros) -> ThreadLoad {
        let clock = self.thread.as_ref().and_then(ThreadClock::of);
        let busy = clock.and_then(ThreadClock::read);
        ThreadLoad {
            connections: self.connections,
            reads: self.reads,
            writes: self.writes,
            busy_percent: self.meter.read(now, busy.unwrap_or(Micros(0))),
        }
    }

    fn wake(&self) {
        if self.queues.thread.needs_waking() {
            self.waker.nudge();
        }
    }

    /// Takes the thread's next batch of completions, once the last one is processed. Returns whether any completions wait.
    pub(super) fn take_completions(&mut self, check: MailboxCheck) -> bool {
        if self.at < self.completions.list.len() {
            return true;
        }

        self.completions.clear();
        self.at = 0;
        self.ahead = 0;
        self.from = 0;
        let has_some = match check {
            MailboxCheck::Quick => self.queues.completions.take(&mut self.completions),
            MailboxCheck::Locked => self.queues.completions.take_surely(&mut self.completions),
        };

        if has_some && !self.completions.is_last {
            self.calls = self.completions.calls;
            std::mem::swap(&mut self.counters, &mut self.completions.counters);
        }
        if self.completions.bytes() >= WAITING_BYTES_MAX {
            // The I/O thread may be asleep because too much of its input was unread: wake it.
            self.wake();
        }
        has_some
    }
}

impl Placement {
    /// The connection's unsent reply bytes. The I/O thread has reported `unsent` when it had got `taken` bytes in
    /// total; this adds the bytes that were passed to it since.
    pub(super) fn unsent_after(&self, unsent: usize, taken: u64) -> usize {
        unsent + usize::try_from(self.given - taken).unwrap_or(usize::MAX)
    }
}

/// The record of connection `id`, if an I/O thread serves it.
pub(super) fn served(placements: &mut [Placement], id: ConnId) -> Option<&mut Placement> {
    let place = placements.get_mut(id.index())?;
    (place.served == Some(id.generation)).then_some(place)
}

/// The result of processing one completion (`IoCompletion`) of an I/O thread.
pub(super) enum Delivery {
    Event(Event<'static>),
    /// The connection has input: this many bytes, next in the I/O thread's batch.
    Bytes(ConnId, usize),
    /// A connection has ended before the engine learned of it, during its TLS handshake.
    UnknownEnd(ConnId),
}

impl IoThread {
    /// Looks ahead to a completion with input, and returns its connection for prefetching. Returns each completion only
    /// once.
    pub(super) fn coming(&mut self) -> Option<ConnId> {
        self.ahead = self.ahead.max(self.at);
        while self.ahead < self.at + AHEAD {
            let completion = self.completions.list.get(self.ahead)?;
            self.ahead += 1;
            if let IoCompletion::Received(conn, _) = completion {
                return Some(*conn);
            }
        }
        None
    }

    /// Processes the thread's completions until one yields a result for the caller, and returns that result.
    pub(super) fn next_completion(&mut self, placements: &mut [Placement]) -> Option<Delivery> {
        while let Some(completion) = self.completions.list.get_mut(self.at) {
            self.at += 1;
            if let IoCompletion::Received(conn, len) = *completion {
                if let Some(delivery) = self.on_received(conn, len as usize, placements) {
                    return Some(delivery);
                }
                continue;
            }

            let delivery = match std::mem::replace(completion, IoCompletion::Done) {
                IoCompletion::Done | IoCompletion::Received(..) => None,
                // The thread has paused receiving, and waits for the buffer of a large value.
                IoCompletion::Held(conn) => {
                    self.on_held(conn, placements);
                    None
                }
                IoCompletion::Stalled(stalled) => {
                    let conn = stalled.conn;
                    let Some(place) = served(placements, conn) else {
                        continue;
                    };
                    let unsent = place.unsent_after(stalled.unsent, stalled.taken);
                    place.unsent = unsent;
                    Some(Delivery::Event(Event::Stalled { conn, unsent }))
                }
                IoCompletion::Event(event) => self.on_event(*event, placements),
            };
            if delivery.is_some() {
                return delivery;
            }
        }
        None
    }

    /// Passes the next `len` bytes of the batch to the engine, or appends them to the large value that it waits
    /// for.
    fn on_received(
        &mut self,
        conn: ConnId,
        len: usize,
        placements: &mut [Placement],
    ) -> Option<Delivery> {
        let place = served(placements, conn).filter(|place| !place.has_input_ended);
        let Some(place) = place else {
            // The engine no longer reads this input, so skip its bytes in the batch.
            self.from += len;
            return None;
        };

        let Some(fill) = &mut place.fill else {
            self.reads += 1;
            return Some(Delivery::Bytes(conn, len));
        };

        let taken = fill.missing().min(len);
        fill.buffer.extend_from_slice(self.take_bytes(taken));
        if taken < len {
            // The large value is complete. Put the remaining bytes back as a completion, to deliver them next.
            self.at -= 1;
            let rest = u32::try_from(len - taken).expect("it was a part of a completion");
            self.completions.list[self.at] = IoCompletion::Received(conn, rest);
        }

        let Some(fill) = place.fill.take_if(|fill| fill.missing() == 0) else {
            return Some(Delivery::Event(Event::Filling { conn }));
        };
        let buffer = fill.buffer;
        Some(Delivery::Event(Event::Filled { conn, buffer }))
    }

    /// Handles the confirmation that the thread has stopped receiving from `conn`. The event loop now has all earlier input,
    /// so the thread can receive the rest of a large value itself.
    fn on_held(&mut self, conn: ConnId, placements: &mut [Placement]) {
        let place = served(placements, conn).filter(|place| !place.has_input_ended);
        if let Some(place) = place {
            let fill = place.fill.take_if(|fill| fill.missing() >= DIRECT_BYTES);
            self.request(IoRequest::GoOn(conn, fill));
        }
    }

    /// Updates the record of the event's connection. Returns the event to pass on, or `None` to drop it.
    fn on_event(
        &mut self,
        event: Event<'static>,
        placements: &mut [Placement],
    ) -> Option<Delivery> {
        let place = served(placements, conn_of(&event)?)?;
        // A connection is unknown to the engine until its TLS handshake is complete.
        match &event {
            Event::Accepted { .. } => place.is_unknown = false,
            Event::Filling { .. } | Event::Filled { .. } if place.has_input_ended => return None,
            Event::EndOfInput { .. } => {
                place.fill = None;
                if std::mem::replace(&mut place.has_input_ended, true) {
                    return None;
                }
            }
            Event::Drained { .. } => place.unsent = 0,
            Event::Closed { conn, .. } => {
                self.connections -= 1;
                if std::mem::take(place).is_unknown {
                    return Some(Delivery::UnknownEnd(*conn));
                }
            }
            _ => {}
        }
        Some(Delivery::Event(event))
    }
}

#[cfg(test)]
mod tests {
    use super::super::exchange::Sleeper;
    use super::super::worker;
    use super::*;
    use std::sync::mpsc::channel;

    /// A thread that takes its requests each time that it is told to go on.
    fn thread_on_call() -> (IoThread, impl Fn()) {
        let waker = || Arc::new(Waker::new().expect("an eventfd"));
        let queues = Queues::new(&Arc::new((Sleeper::default(), waker())));
        let (go_on, calls) = channel::<()>();
        let (report, reports) = channel();
        let thread_queues = Arc::clone(&queues);
        let thread = std::thread::spawn(move || {
            for () in calls {
                let mut requests = Requests::default();
                thread_queues.requests.take_surely(&mut requests);
                report.send(()).expect("the test listens");
            }
            Ok(worker::Returned::default())
        });
        let io_thread = IoThread::new(thread, waker(), queues);
        (io_thread, move || {
            go_on.send(()).expect("the thread listens");
            reports.recv().expect("the thread answers");
        })
    }

    #[test]
    fn thread_that_leaves_its_requests_for_a_minute_hangs() {
        let (mut io_thread, take_requests) = thread_on_call();
        let looks = |io_thread: &mut IoThread, count| (0..count).any(|_| io_thread.hangs());
        // It has nothing to do.
        assert!(!looks(&mut io_thread, 2 * STALLED_CHECKS_MAX));
        io_thread.requests.list.push(IoRequest::MakeRoom);
        io_thread.hand_over();
        assert!(!looks(&mut io_thread, STALLED_CHECKS_MAX));
        take_requests();
        io_thread.requests.list.push(IoRequest::MakeRoom);
        io_thread.hand_over();
        assert!(!looks(&mut io_thread, STALLED_CHECKS_MAX));
        assert!(looks(&mut io_thread, 2), "it has left its requests");
        assert!(
            io_thread.thread.is_none(),
            "the event loop does not wait for its end"
        );
    }
}
