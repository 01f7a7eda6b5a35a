//! The replication backend that sends the replication stream through NATS JetStream.
//!
//! | module | what it does |
//! | --- | --- |
//! | `publisher` | writes the changes of a primary to the log |
//! | `follower` | reads them from there for a replica |
//! | `requests` | what servers ask the one that writes to the log |
//! | `source` | asks the engine for its changes and for snapshots |
//! | `cutter` | cuts the stream of changes into messages |
//! | `message` | the format of the messages |
//! | `log` | what both need from JetStream |
//! | `pipe` | a connection with the engine through memory |
//! | `control` | the role of the server, and the state for INFO |
//!
//! Shape: to the primary the log is a replica, and to its followers it is the primary. So both use what replication has
//! already: offsets, the backlog, snapshots that are verified before old data are given up, and reconnecting. All work
//! with the network happens on a thread of this package.

#![forbid(unsafe_code)]

mod control;
mod cutter;
mod follower;
mod log;
mod message;
mod pipe;
mod publisher;
mod requests;
mod source;

use anyhow::{Context as _, Result};
use async_nats::{Client, ConnectOptions, ServerAddr};
use control::Control;
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{
    ChangeBatch, LinkConnection, LinkNotice, LinkRole, LinkStatus, ReplicationLink,
};
use pipe::TaskEnd;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The time between two pings to the connected NATS server. After three intervals of silence the client uses another
/// server, because a machine without power or network does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(2);

/// The replication link that carries changes between servers through a log in NATS JetStream.
#[derive(Debug)]
pub struct JetStream {
    control: Arc<Control>,
    followers: UnboundedSender<TaskEnd>,
}

impl JetStream {
    /// Starts the thread for the log `name` on the servers `addresses`, which are separated by commas. It connects in the
    /// background. `waker` wakes the event loop.
    ///
    /// # Errors
    /// When an address is invalid, or the thread cannot start.
    pub fn start(addresses: &str, name: &str, waker: Arc<dyn Wake>) -> Result<Self> {
        let servers = addresses.split(',').map(|address| {
            let server = address.trim().parse::<ServerAddr>();
            // The error does not quote the address, which may contain a password.
            server.context("replication-log must be nats://host:port, several separated by commas")
        });
        let servers: Vec<ServerAddr> = servers.collect::<Result<_>>()?;
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime = runtime.context("cannot start the thread for replication-log")?;
        let control = Arc::new(Control::new(waker));
        let (followers, requests) = unbounded_channel();
        let shared = Arc::clone(&control);
        let name = name.to_owned();
        let thread = std::thread::Builder::new().name("replication-log".to_owned());
        let work = move || runtime.block_on(run(shared, servers, name, requests));
        let thread = thread.spawn(work);
        thread.context("cannot start the thread for replication-log")?;
        Ok(Self { control, followers })
    }
}

async fn run(
    control: Arc<Control>,
    servers: Vec<ServerAddr>,
    name: String,
    requests: UnboundedReceiver<TaskEnd>,
) {
    let options = ConnectOptions::new()
        .name("dovetail")
        .ping_interval(PING_INTERVAL)
        .retry_on_initial_connect();
    let client = match options.connect(servers).await {
        Ok(client) => client,
        Err(error) => {
            return control
                .report_problem("failed", format!("Cannot use replication-log: {error}"));
        }
    };
    tokio::select! {
        () = publisher::run(&control, &client, &name) => {}
        () = serve_followers(&control, &client, &name, requests) => {}
    }
}

/// Serves the connections of the engine one after the other, because a replica has one primary at a time.
async fn serve_followers(
    control: &Control,
    client: &Client,
    name: &str,
    mut requests: UnboundedReceiver<TaskEnd>,
) {
    let mut gap = None;
    while let Some(pipe) = requests.recv().await {
        follower::serve(control, client, name, pipe, &mut gap).await;
    }
}

impl ReplicationLink for JetStream {
    fn name(&self) -> &'static str {
        "jetstream"
    }

    /// Always false: the log gets the changes over a connection, as a replica does, and not through `send`.
    fn is_active(&self) -> bool {
        false
    }

    fn send(&mut self, _changes: ChangeBatch<'_>) {}

    fn set_role(&mut self, role: LinkRole) {
        self.control.set_role(Some(role));
    }

    fn accept(&mut self) -> Option<Box<dyn LinkConnection>> {
        Some(Box::new(self.control.accept()?))
    }

    fn connect(&mut self) -> Option<Box<dyn LinkConnection>> {
        let (engine, task) = self.control.pipe();
        self.followers.send(task).ok()?;
        Some(Box::new(engine))
    }

    fn status(&self) -> Option<LinkStatus> {
        Some(self.control.status())
    }

    fn take_notice(&mut self) -> Option<LinkNotice> {
        self.control.take_notice()
    }
}

impl Drop for JetStream {
    fn drop(&mut self) {
        self.control.set_role(None);
    }
}

/// Locks `mutex`. A panicked thread cannot have left the data of this package half changed, so poisoning is ignored.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
