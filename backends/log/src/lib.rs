//! The replication backend that sends the replication stream through the log of a message broker.
//!
//! | module | what it does |
//! | --- | --- |
//! | `broker` | the trait that each broker implements in a package of its own |
//! | `limits` | the broker's limit on the size of a message, and its number of copies |
//! | `publisher` | writes the changes of a primary to the log |
//! | `admission` | decides whether a primary may write to the log |
//! | `fencing` | whether another primary has replaced this server in the log, also after a restart |
//! | `follower` | reads them from there for a replica |
//! | `renewal` | when the broker's retention calls for a new snapshot |
//! | `requests` | what servers ask the one that writes to the log |
//! | `source` | asks the engine for its changes and for snapshots |
//! | `cutter` | cuts the stream of changes into messages |
//! | `scanner` | finds the ends of changes for the cutter |
//! | `message` | the format of the messages |
//! | `log` | finds positions in the log |
//! | `tail` | reads the log in order |
//! | `pipe` | a connection with the engine through memory |
//! | `control` | the role of the server, and the state for INFO |
//!
//! Shape: to the primary the log is a replica, and to its followers it is the primary. So both use what replication has
//! already: offsets, the backlog, snapshots that are verified before old data are given up, and reconnecting. All work
//! with the network happens on a thread of this package.

#![forbid(unsafe_code)]

mod admission;
mod broker;
mod control;
mod cutter;
mod fencing;
mod follower;
mod limits;
mod log;
mod message;
mod pacing;
mod pipe;
mod publisher;
mod renewal;
mod requests;
mod scanner;
mod source;
mod tail;

pub use broker::{
    Broker, Confirmation, Extent, Messages, Pieces, Retention, StoredSnapshot, Writer,
};
pub use limits::{COPIES, MessageLimit, Redundancy};
pub use message::{Announcement, Changes, Invalid, Message, Part, Position};
pub use requests::Requests;

use anyhow::{Context as _, Result};
use control::Control;
use dovetail_base::Micros;
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{
    LinkConnection, LinkRole, LinkStatus, LinkUpdate, ReplicationLink, Upstream,
};
use pipe::TaskEnd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::task::LocalSet;

/// The replication link that carries changes between servers through a log.
#[derive(Debug)]
pub struct LogLink {
    control: Arc<Control>,
    followers: UnboundedSender<TaskEnd>,
}

impl LogLink {
    /// Starts the thread for the log `name` on the brokers at `addresses`. It connects in the background.
    /// `waker` wakes the event loop. A primary keeps the file `NAME.publisher` in the working directory.
    ///
    /// # Errors
    /// When an address is invalid, or the thread cannot start.
    pub fn start<B: Broker>(addresses: &str, name: &str, waker: Arc<dyn Wake>) -> Result<Self> {
        let address = B::parse(addresses, name)?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("cannot start the thread for replication-log")?;

        let control = Arc::new(Control::new(format!("{name}.publisher").into(), waker));
        let (followers, requests) = unbounded_channel();
        let shared = Arc::clone(&control);
        let thread = std::thread::Builder::new().name("replication-log".to_owned());
        let work = move || LocalSet::new().block_on(&runtime, run::<B>(shared, address, requests));
        let thread = thread.spawn(work);
        thread.context("cannot start the thread for replication-log")?;

        Ok(Self { control, followers })
    }
}

/// The work of the thread: connects, and then both publishes and follows, as the role demands.
async fn run<B: Broker>(
    control: Arc<Control>,
    address: B::Address,
    requests: UnboundedReceiver<TaskEnd>,
) {
    let connect = control.watch("its servers do not answer", B::connect(address));
    let client = match connect.await {
        Ok(client) => client,
        Err(error) => {
            control.report_problem("failed", format!("Cannot use replication-log: {error}"));
            return;
        }
    };

    tokio::select! {
        () = publisher::run::<B>(&control, &client) => {}
        () = serve_followers::<B>(&control, &client, requests) => {}
    }
}

/// Serves the connections of the engine one after the other, because a replica has one primary at a time.
async fn serve_followers<B: Broker>(
    control: &Control,
    client: &B::Client,
    mut requests: UnboundedReceiver<TaskEnd>,
) {
    let mut gap = None;
    while let Some(pipe) = requests.recv().await {
        follower::serve::<B>(control, client, pipe, &mut gap).await;
    }
}

impl ReplicationLink for LogLink {
    fn set_role(&mut self, role: LinkRole) {
        self.control.set_role(Some(role));
    }

    fn next_update(&mut self, _now: Micros) -> Option<LinkUpdate> {
        self.control.next_update()
    }

    fn status(&self) -> LinkStatus {
        self.control.status()
    }

    fn upstream(&mut self) -> Option<&mut dyn Upstream> {
        Some(self)
    }
}

impl Upstream for LogLink {
    fn connect(&mut self) -> Box<dyn LinkConnection> {
        let (engine, task) = self.control.pipe();
        // If the thread has ended, this drops `task`, which closes the connection.
        self.followers.send(task).ok();
        Box::new(engine)
    }
}

impl Drop for LogLink {
    fn drop(&mut self) {
        self.control.set_role(None);
    }
}

/// Locks `mutex`. A panicked thread cannot have left the data of this package half changed, so poisoning is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
