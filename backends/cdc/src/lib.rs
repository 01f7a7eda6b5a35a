//! The sink for change data capture that works with any message broker.
//!
//! Shape: a session is a thread that makes blocking calls to a [`Broker`], and a listing and the inspection of the settings have threads of their own.
//! Each session is a
//! *writer* with a name of its own, which the broker can fence for good. `claims` decides which writers must be fenced.
//! Invariant: a writer ends with its first error. The engine then opens a new session and repairs the topic.

#![forbid(unsafe_code)]

mod claims;

use claims::Claims;
use dovetail_base::hash_slot::slot_of;
use dovetail_base::slot_set::SlotSet;
use dovetail_seam::cdc::{Batch, ChangeSink, Event, Listed, Listing, RecordKey, Request, Session};
use dovetail_seam::error::SeamError;
use dovetail_seam::poller::Wake;
use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, SyncSender, channel, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

/// Waiting batches are written together, as a group. Its size adapts to the speed of the broker, within these limits.
const GROUP_BYTES_MIN: usize = 64 << 10;
const GROUP_BYTES_MAX: usize = 8 << 20;
/// How long a group should take. A broker aborts a write that takes too long, and no claim is renewed meanwhile.
const GROUP_TIME: Duration = Duration::from_secs(1);
/// The number of records in a part of a listing.
const LISTING_RECORDS: usize = 256;
/// A listing pauses while the engine has not taken this many parts.
const LISTING_PARTS: usize = 16;
/// How often a session reads the settings of the broker. It does so more often until it has found them in order.
const INSPECTION_INTERVAL: Duration = Duration::from_secs(60);
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

/// The address of a topic. All calls block, and fail if the broker does not answer within some seconds.
pub trait Broker: fmt::Debug + Send + Sync + 'static {
    /// A connection that can write to the topic.
    type Writer: Writer;

    /// Creates the topic if it is missing, and registers a writer with a `name` that was never used before.
    ///
    /// # Errors
    /// When the broker cannot be reached, or refuses a request.
    fn connect(&self, name: &str) -> Result<Self::Writer, SeamError>;

    /// Passes the last record of each key to `out`, unless that is a tombstone.
    ///
    /// # Errors
    /// When the topic cannot be read, or `out` is closed.
    fn list(&self, out: &mut Lister) -> Result<(), SeamError>;

    /// A setting of the broker that puts the topic at risk, and its remedy.
    ///
    /// # Errors
    /// When the settings cannot be read.
    fn warning(&self) -> Result<Option<String>, SeamError> {
        Ok(None)
    }
}

/// A writer of a topic. The broker also keeps a table of claims, with at most one row for each writer.
pub trait Writer {
    /// Appends the records of `batches`, and waits until the broker has stored them.
    ///
    /// # Errors
    /// When that fails, for example because this writer was fenced.
    fn write(&mut self, batches: &[Batch]) -> Result<(), SeamError>;

    /// Checks that the broker still has what this writer has stored. It is called before each change or renewal of the claim.
    /// A broker that has conditional writes should check in [`Self::set_claim`] instead, which leaves no time for a loss in between.
    ///
    /// # Errors
    /// When records or the claim are gone, for example because somebody has deleted or purged the topic.
    fn ensure_intact(&mut self) -> Result<(), SeamError>;

    /// Sets the claim of this writer, or removes it. Each call gives the claim a new version.
    ///
    /// # Errors
    /// As [`Self::write`].
    fn set_claim(&mut self, slots: Option<&str>) -> Result<(), SeamError>;

    /// All claims, including every change that was complete before the call.
    ///
    /// # Errors
    /// When they cannot be read.
    fn claims(&mut self) -> Result<Vec<Claim>, SeamError>;

    /// Stops another writer for good, and then removes its claim. Its records can still arrive until [`Self::complete_fences`].
    ///
    /// # Errors
    /// When that fails.
    fn fence(&mut self, writer: &str) -> Result<(), SeamError>;

    /// Makes sure that the broker stores nothing more from any writer that has lost its claim, whoever has removed it.
    /// A broker whose fences work at once has nothing to do.
    ///
    /// # Errors
    /// When that fails.
    fn complete_fences(&mut self) -> Result<(), SeamError> {
        Ok(())
    }
}

/// A row in the table of claims.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The name of the writer.
    pub writer: String,
    /// Its hash slots, such as `0-5460 6000`.
    pub slots: String,
    /// A number that changes whenever the writer renews its claim.
    pub version: u64,
}

/// The [`ChangeSink`] for a topic of the broker `B`.
pub struct BrokerSink<B> {
    broker: Arc<B>,
    waker: Arc<dyn Wake>,
    /// The beginning of the names of all writers of this process.
    server: String,
    sessions: u64,
}

impl<B: Broker> fmt::Debug for BrokerSink<B> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.broker.fmt(out)
    }
}

impl<B: Broker> BrokerSink<B> {
    /// Creates the sink without connecting. `waker` wakes the event loop.
    pub fn new(broker: B, waker: Arc<dyn Wake>) -> Self {
        Self {
            broker: Arc::new(broker),
            waker,
            server: format!("{:016x}-", RandomState::new().hash_one(0)),
            sessions: 0,
        }
    }
}

impl<B: Broker> ChangeSink for BrokerSink<B> {
    fn open(&mut self) -> Box<dyn Session> {
        self.sessions += 1;
        let (requests, queue) = channel();
        let (event_sender, events) = channel();
        let (listing_sender, listing) = sync_channel(LISTING_PARTS);
        let shared = Arc::new(Shared {
            events: event_sender,
            listing: listing_sender,
            listing_memory: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
            waker: Arc::clone(&self.waker),
        });

        let broker = Arc::clone(&self.broker);
        let name = format!("{}{}", self.server, self.sessions);
        let claims = Claims::new(self.server.clone(), name.clone());
        spawn("cdc-writer", &shared, move |shared| {
            serve(&broker, &name, claims, &queue, shared)
        });
        Box::new(BrokerSession {
            requests,
            events,
            listing,
            shared,
        })
    }
}

/// What the threads of a session share with the engine.
struct Shared {
    events: Sender<Event>,
    listing: SyncSender<Listing>,
    listing_memory: AtomicUsize,
    /// The engine has dropped the session.
    is_closed: AtomicBool,
    waker: Arc<dyn Wake>,
}

impl Shared {
    fn report(&self, event: Event) {
        if self.events.send(event).is_ok() {
            self.waker.wake();
        }
    }

    fn ensure_open(&self) -> Result<(), SeamError> {
        if self.is_closed.load(Ordering::Relaxed) {
            return Err(closed());
        }
        Ok(())
    }
}

fn closed() -> SeamError {
    SeamError::invalid("the session is closed")
}

/// Runs `work` in a new thread. If it fails, the session fails.
fn spawn(
    name: &str,
    shared: &Arc<Shared>,
    work: impl FnOnce(&Arc<Shared>) -> Result<(), SeamError> + Send + 'static,
) {
    let for_thread = Arc::clone(shared);
    let started = thread::Builder::new().name(name.to_owned()).spawn(move || {
        if let Err(error) = work(&for_thread) {
            for_thread.report(Event::Failed(error));
        }
    });
    if let Err(error) = started {
        shared.report(Event::Failed(SeamError::io("cannot start a thread", error)));
    }
}

/// The engine's end of a session.
struct BrokerSession {
    requests: Sender<Request>,
    events: Receiver<Event>,
    listing: Receiver<Listing>,
    shared: Arc<Shared>,
}

impl fmt::Debug for BrokerSession {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("BrokerSession")
    }
}

impl Session for BrokerSession {
    fn request(&mut self, request: Request) {
        // If the thread has ended, it has reported why.
        let _ignored = self.requests.send(request);
    }

    fn next_event(&mut self) -> Option<Event> {
        self.events.try_recv().ok()
    }

    fn next_listing(&mut self) -> Option<Listing> {
        self.listing.try_recv().ok()
    }

    fn memory(&self) -> usize {
        self.shared.listing_memory.load(Ordering::Relaxed)
    }
}

impl Drop for BrokerSession {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Carries out the requests of a session until the engine drops it.
fn serve<B: Broker>(
    broker: &Arc<B>,
    name: &str,
    mut claims: Claims,
    queue: &Receiver<Request>,
    shared: &Arc<Shared>,
) -> Result<(), SeamError> {
    let mut writer = broker.connect(name)?;
    let (_is_serving, end) = channel();
    let inspected = Arc::clone(broker);
    spawn("cdc-inspector", shared, move |shared| {
        inspect(&*inspected, &end, shared);
        Ok(())
    });

    let mut group_bytes = GROUP_BYTES_MIN;
    let mut next = None;
    loop {
        let request = next
            .take()
            .map_or_else(|| queue.recv_timeout(claims.until_renewal()), Ok);
        match request {
            Ok(Request::Claim(slots, takeover)) => {
                claims.acquire(&mut writer, slots, takeover, shared)?;
                shared.report(Event::Claimed);
            }
            Ok(Request::Write(first)) => {
                let mut batches = vec![first];
                next = take_batches(queue, &mut batches, group_bytes);
                let begun = Instant::now();
                writer.write(&batches)?;
                let written = batches.iter().map(Batch::bytes).sum();
                group_bytes = next_group_bytes(group_bytes, written, begun.elapsed());

                for batch in batches {
                    // The engine counts the memory as free when it gets the event.
                    drop(batch);
                    shared.report(Event::Written);
                }
            }
            Ok(Request::List(slots)) => {
                let broker = Arc::clone(broker);
                spawn("cdc-lister", shared, move |shared| {
                    Lister::run(&*broker, slots, shared)
                });
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return claims.release(&mut writer),
        }
        claims.renew_if_due(&mut writer)?;
    }
}

/// Reports the broker's warnings until the sender of `end` is dropped. A slow or failed request must not disturb the writer.
fn inspect(broker: &impl Broker, end: &Receiver<()>, shared: &Shared) {
    loop {
        let found = broker.warning();
        let interval = match found {
            Ok(None) => INSPECTION_INTERVAL,
            Ok(Some(_)) | Err(_) => WARNING_INTERVAL,
        };
        if let Ok(warning) = found {
            shared.report(Event::Warning(warning));
        }

        if end.recv_timeout(interval) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

/// The limit for the next group, after one with `written` bytes has taken the time `elapsed`.
fn next_group_bytes(limit: usize, written: usize, elapsed: Duration) -> usize {
    let next = if elapsed > GROUP_TIME {
        written / 2
    } else {
        limit.max(written * 2)
    };
    next.clamp(GROUP_BYTES_MIN, GROUP_BYTES_MAX)
}

/// Adds the batches that are waiting in `queue`, until the group has `limit` bytes. Returns a request of another kind if
/// that has ended the group.
fn take_batches(
    queue: &Receiver<Request>,
    batches: &mut Vec<Batch>,
    limit: usize,
) -> Option<Request> {
    let mut bytes: usize = batches.iter().map(Batch::bytes).sum();
    while bytes < limit {
        match queue.try_recv().ok()? {
            Request::Write(batch) => {
                bytes += batch.bytes();
                batches.push(batch);
            }
            other => return Some(other),
        }
    }
    None
}

/// Receives a listing from a [`Broker`], and passes it to the engine in parts.
pub struct Lister {
    slots: SlotSet,
    records: Vec<Listed>,
    shared: Arc<Shared>,
}

impl fmt::Debug for Lister {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str("Lister")
    }
}

impl Lister {
    fn run(broker: &impl Broker, slots: SlotSet, shared: &Arc<Shared>) -> Result<(), SeamError> {
        let mut lister = Self {
            slots,
            records: Vec::new(),
            shared: Arc::clone(shared),
        };
        broker.list(&mut lister)?;
        lister.set_memory(0);
        lister.flush()?;
        lister.send(Listing::End)
    }

    /// Parses the key of a record. `None` if the record is in another slot, or comes from another program.
    ///
    /// # Errors
    /// When the engine no longer wants the listing.
    pub fn wanted(&self, key: &[u8]) -> Result<Option<RecordKey>, SeamError> {
        self.shared.ensure_open()?;
        Ok(RecordKey::parse(key).filter(|key| self.slots.has(slot_of(&key.name))))
    }

    /// Adds a record. It waits while the engine is behind.
    ///
    /// # Errors
    /// When the engine no longer wants the listing.
    pub fn add(&mut self, record: Listed) -> Result<(), SeamError> {
        self.records.push(record);
        if self.records.len() < LISTING_RECORDS {
            return Ok(());
        }
        self.flush()
    }

    /// Reports how many bytes the broker's client has allocated for the listing.
    pub fn set_memory(&self, bytes: usize) {
        self.shared.listing_memory.store(bytes, Ordering::Relaxed);
    }

    fn flush(&mut self) -> Result<(), SeamError> {
        let records = std::mem::take(&mut self.records);
        self.send(Listing::Records(records))
    }

    fn send(&self, listing: Listing) -> Result<(), SeamError> {
        self.shared.listing.send(listing).map_err(|_| closed())?;
        self.shared.waker.wake();
        Ok(())
    }
}
