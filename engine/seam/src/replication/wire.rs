//! A connection between a feed and its engine, as two buffers on the thread of the event loop.

use super::{Boundary, LinkConnection, LinkEvent};
use crate::poller::Wake;
use bytes::BytesMut;
use dovetail_resp::ReplyBuf;
use std::cell::RefCell;
use std::mem;
use std::rc::Rc;
use std::sync::Arc;

/// With so many bytes that the engine has not taken, a wire is full.
const FULL_BYTES: usize = 256 << 10;

/// The bytes between the feed and the engine. It is closed when one of the two drops its end.
#[derive(Debug, Default)]
pub(super) struct Wire {
    pub(super) to_engine: Vec<u8>,
    pub(super) from_engine: BytesMut,
}

impl Wire {
    /// Returns the feed's end and the engine's.
    pub(super) fn open(waker: Arc<dyn Wake>) -> (Rc<RefCell<Self>>, Box<dyn LinkConnection>) {
        let wire = Rc::default();
        let connection = Connection {
            wire: Rc::clone(&wire),
            waker,
            has_ended: false,
        };
        (wire, Box::new(connection))
    }

    pub(super) fn is_closed(end: &Rc<RefCell<Self>>) -> bool {
        Rc::strong_count(end) == 1
    }

    /// Whether the feed should wait with more. The event loop is woken when there is room again.
    pub(super) const fn is_full(&self) -> bool {
        self.to_engine.len() >= FULL_BYTES
    }
}

/// The engine's end of a connection.
#[derive(Debug)]
struct Connection {
    wire: Rc<RefCell<Wire>>,
    waker: Arc<dyn Wake>,
    has_ended: bool,
}

impl LinkConnection for Connection {
    fn next_event(&mut self) -> Option<LinkEvent> {
        let mut wire = self.wire.borrow_mut();
        if wire.is_full() {
            self.waker.wake();
        }

        let bytes = mem::take(&mut wire.to_engine);
        if !bytes.is_empty() {
            return Some(LinkEvent::Received(bytes));
        }
        let ends = Wire::is_closed(&self.wire) && !mem::replace(&mut self.has_ended, true);
        ends.then_some(LinkEvent::Closed)
    }

    fn send(&mut self, output: &ReplyBuf, _boundary: Option<Boundary>) {
        let input = &mut self.wire.borrow_mut().from_engine;
        match output.as_contiguous() {
            Some(bytes) => input.extend_from_slice(bytes),
            None => input.extend_from_slice(&output.to_vec()),
        }

        // The engine sends just before it sleeps, and the feed reads in the next iteration.
        if !output.is_empty() {
            self.waker.wake();
        }
    }

    fn unsent(&self) -> usize {
        self.wire.borrow().from_engine.len()
    }
}
