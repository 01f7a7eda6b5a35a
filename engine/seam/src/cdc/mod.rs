//! The seam for change data capture: a topic that mirrors the dataset (decision 0054).
//!
//! The engine decides what the topic must contain, and encodes the records. A [`ChangeSink`] only stores them, keeps other
//! servers out, and says what the topic contains now. A primary opens a [`Session`], claims its hash slots, and then writes
//! batches. Whenever it is unsure about the topic, it asks for a listing and repairs the differences.
//!
//! Contract:
//! 1. A session carries out its requests in order. Records with the same [`RecordKey::head_of`] reach consumers in order.
//! 2. Once a session has reported [`Event::Claimed`], no record that another session has sent for one of these slots can
//!    enter the topic. A session that loses a slot in this way reports [`Event::Failed`], even if it is idle.
//! 3. A listing has the last record of each key in its slots, unless that is a tombstone. It can leave out keys that are
//!    written after the request.
//! 4. No call waits for the network. The sink wakes the event loop when it has an event or a part of a listing.
//!
//! A sink never sends a batch again after a failure, so it needs no buffer or state of its own.

mod batch;
mod format;

pub use batch::{Batch, Record};
pub use format::{Encoding, RecordKey, fingerprint};

use crate::error::SeamError;
use dovetail_base::slot_set::SlotSet;
use std::fmt;

/// A destination for the records of change data capture.
///
/// A sink for a single server that only counts records:
///
/// ```
/// use dovetail_seam::cdc::{Batch, ChangeSink, Event, Listing, Request, Session};
/// use std::collections::VecDeque;
///
/// #[derive(Debug, Default)]
/// struct Counter {
///     records: usize,
///     events: VecDeque<Event>,
///     listing: Option<Listing>,
/// }
///
/// impl ChangeSink for Counter {
///     fn open(&mut self) -> Box<dyn Session> {
///         Box::new(Self::default())
///     }
/// }
///
/// impl Session for Counter {
///     fn request(&mut self, request: Request) {
///         match request {
///             Request::Claim(..) => self.events.push_back(Event::Claimed),
///             Request::Write(batch) => {
///                 self.records += batch.len();
///                 self.events.push_back(Event::Written);
///             }
///             // With an empty listing, the engine publishes the whole dataset.
///             Request::List(_) => self.listing = Some(Listing::End),
///         }
///     }
///     fn next_event(&mut self) -> Option<Event> {
///         self.events.pop_front()
///     }
///     fn next_listing(&mut self) -> Option<Listing> {
///         self.listing.take()
///     }
/// }
///
/// let mut session = Counter::default().open();
/// session.request(Request::Write(Batch::default()));
/// assert!(matches!(session.next_event(), Some(Event::Written)));
/// ```
pub trait ChangeSink: fmt::Debug {
    /// Opens a session, which connects in the background. The engine has at most one session at a time.
    fn open(&mut self) -> Box<dyn Session>;
}

/// One period in which a primary writes to the topic. Dropping the session gives up its slots.
pub trait Session: fmt::Debug {
    /// Queues a request.
    fn request(&mut self, request: Request);
    /// The next event.
    fn next_event(&mut self) -> Option<Event>;
    /// The next part of the running listing. The engine asks only as fast as it can repair the topic.
    fn next_listing(&mut self) -> Option<Listing>;
    /// The bytes that the session has allocated for a listing. They do not count towards `maxmemory`.
    fn memory(&self) -> usize {
        0
    }
}

/// A request of the engine to a session.
#[derive(Debug)]
pub enum Request {
    /// Become the only writer of these hash slots, and give up all others. Outside a cluster, these are all slots. The engine
    /// waits for [`Event::Claimed`] before it sends another claim.
    Claim(SlotSet, Takeover),
    /// Append records for keys in the claimed slots, and report [`Event::Written`].
    Write(Batch),
    /// List the records in these slots, while later requests go on. Only one listing runs at a time.
    List(SlotSet),
}

/// What a session does if another server holds one of the slots that it claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Takeover {
    /// It fences the other server. This server has just been promoted or given the slots, or a majority has confirmed it.
    Now,
    /// It waits until the other server has given up the slots or gone silent, because that server may be the real primary.
    WhenSilent,
}

/// An event of a session.
#[derive(Clone, Debug)]
pub enum Event {
    /// The claim has succeeded.
    Claimed,
    /// The claim is waiting, because another server is writing to the topic.
    Contested,
    /// The topic has stored the oldest batch that was not reported yet.
    Written,
    /// A setting of the broker that puts the topic at risk, and its remedy. `None` ends an earlier warning.
    Warning(Option<String>),
    /// The session has ended. The topic can contain any part of the batches that were not reported.
    Failed(SeamError),
}

/// A part of a listing.
#[derive(Debug)]
pub enum Listing {
    /// Some hundred records at most, in any order.
    Records(Vec<Listed>),
    /// The listing is complete.
    End,
}

/// The last record of a key in the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listed {
    /// The key of the record.
    pub key: RecordKey,
    /// The [`fingerprint`] of its value. `None` if consumers can disagree about it, as after an aborted transaction.
    pub fingerprint: Option<u64>,
}
