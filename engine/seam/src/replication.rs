//! The seams of replication: how changes leave this server, and how many replicas must acknowledge a write.
//!
//! Direct replicas need no [`ReplicationLink`]. They connect through the poller, as clients do.

mod ack;
mod cursor;
mod feed;
pub mod handshake;
mod piece;
mod replay;
mod session;
mod upstream;
mod wire;

pub use ack::{
    ASYNCHRONOUS, AckPolicy, AckPolicyEntry, Asynchronous, OpenAckPolicy, replication_modes,
};
pub use feed::Feed;
pub use piece::{Piece, Position};
pub use upstream::Upstream;

use crate::counters::Counters;
use crate::parameters::{self, Parameter, ParameterTexts, ParameterValues, Seam, Tunable};
use crate::poller::Wake;
use dovetail_base::{DbIndex, Micros};
use dovetail_resp::ReplyBuf;
use std::path::PathBuf;
use std::sync::Arc;
use std::{fmt, io};

/// Carries this server's data to another system, such as Kafka: first a snapshot, and then every change.
///
/// # Contract
///
/// 1. A link is a replica inside the process. It opens a [`LinkConnection`] and speaks `PSYNC` on it.
/// 2. It connects whenever its role is not [`LinkRole::Replica`], and again if the engine closes the connection.
/// 3. It passes on each change once and in order. If the engine no longer has the next change, the link starts over
///    from a snapshot and says so in a [`LinkNotice`].
/// 4. It acknowledges only what it has stored, and a failure shows in its [`LinkStatus`].
/// 5. Its methods run on the event loop, so they never wait for the network or for an fsync. It calls
///    [`LinkSettings::waker`] when it has something for the engine.
///
/// A server has at most one link. It does not count as a replica for `WAIT`, and replies wait for it only under a policy
/// that [asks for that](AckPolicyEntry::waiting_for_link).
///
/// # A complete backend
///
/// [`Feed`] implements this trait and keeps rules 1 to 4 for you. You write a closure that stores each [`Piece`], as
/// in `engine/seam/src/replication/example.rs`:
///
#[doc = concat!("```\n", include_str!("replication/example.rs"), "# fn main() {}\n```")]
///
/// If storing can block, wrap the closure in `dovetail_backends::replication::on_thread`. [`Feed::numbered`] has several
/// pieces in flight, and [`Feed::with_followers`] lets servers follow your link, as in `benches/plugins/src/link.rs`.
///
/// # Running and testing it
///
/// Depend on `dovetail-seam` and `dovetail-server`, and register the entry:
///
/// ```text
/// #[global_allocator]
/// static ALLOCATOR: dovetail_server::CountingAllocator = dovetail_server::CountingAllocator;
///
/// fn main() -> Result<std::process::ExitCode, dovetail_server::BackendError> {
///     let backends = dovetail_server::Backends::default().with_link(MIRROR)?;
///     Ok(dovetail_server::main_with(std::env::args_os(), backends))
/// }
/// ```
///
/// Start it with `cargo run -- --replication-link mirror --repl-diskless-sync-delay 0`. Without the second option, the
/// first snapshot waits some seconds for other replicas. `INFO replication` shows the link as `replication_log_*`.
///
/// For `cargo test`, add `dovetail-conformance` to your `dev-dependencies`. Its suite needs a function that reads back
/// what the link has stored: the last snapshot, followed by the changes since then.
///
/// ```text
/// #[cfg(test)]
/// dovetail_conformance::replication_link!(suite: MIRROR => |dir| std::fs::read(dir.join("mirror.aof")));
/// ```
pub trait ReplicationLink: fmt::Debug {
    /// Tells the link this server's role. Called when the dataset is loaded, and after each change of the role.
    fn set_role(&mut self, role: LinkRole);

    /// Takes the link's next connection or notice. The engine calls this in each iteration of the event loop until it
    /// returns `None`, also while the server is idle. `now` is the monotonic time.
    fn next_update(&mut self, now: Micros) -> Option<LinkUpdate>;

    /// The state of the link, for INFO and for alerts.
    fn status(&self) -> LinkStatus;

    /// The ability to bring changes back from the other system, if the link has it.
    fn upstream(&mut self) -> Option<&mut dyn Upstream> {
        None
    }

    /// Reports the link's own counters. Only `INFO backends` calls it.
    fn report_counters(&self, _counters: &mut Counters) {}
}

/// What a link has for the engine.
#[derive(Debug)]
pub enum LinkUpdate {
    /// A new connection, on which the link acts as a replica of this server.
    Connected(Box<dyn LinkConnection>),
    /// A message for the server's log.
    Notice(LinkNotice),
}

/// An entry in the table of links.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct LinkEntry {
    /// The value of `replication-link` that selects the link.
    pub name: &'static str,
    /// Opens the link when the server starts.
    pub open: fn(LinkSettings) -> io::Result<Box<dyn ReplicationLink>>,
    /// See [`Self::confirming_primary`].
    pub confirms_primary: bool,
    /// See [`Self::with_parameters`].
    pub parameters: &'static [Parameter],
}

impl LinkEntry {
    /// The link that `replication-link NAME` selects.
    #[must_use]
    pub const fn new(
        name: &'static str,
        open: fn(LinkSettings) -> io::Result<Box<dyn ReplicationLink>>,
    ) -> Self {
        Self {
            name,
            open,
            confirms_primary: false,
            parameters: &[],
        }
    }

    /// Declares the parameters of the backend. Their values arrive in [`LinkSettings::parameters`] and [`LinkSettings::texts`].
    ///
    /// # Panics
    /// If there are more than eight. In a constant, that is a compile error.
    #[must_use]
    pub const fn with_parameters(mut self, parameters: &'static [Parameter]) -> Self {
        self.parameters = parameters::declared_with_texts(parameters);
        self
    }

    /// The backend with its parameters.
    #[must_use]
    pub const fn tunable(&self) -> Tunable {
        Tunable {
            seam: Seam::Link,
            name: self.name,
            parameters: self.parameters,
        }
    }

    /// Declares that the link can give a restarted primary the changes that it has lost, as its [`Upstream`]. Such a
    /// server serves no data until the link has offered them, or has sent `PSYNC` because nothing is missing.
    #[must_use]
    pub const fn confirming_primary(mut self) -> Self {
        self.confirms_primary = true;
        self
    }

    /// Opens the link for an engine.
    ///
    /// # Errors
    /// Those of [`Self::open`].
    pub fn start(&self, settings: LinkSettings) -> io::Result<OpenLink> {
        Ok(OpenLink {
            link: (self.open)(settings)?,
            confirms_primary: self.confirms_primary,
        })
    }
}

/// What a link gets when it is opened.
#[derive(Clone, Debug)]
pub struct LinkSettings {
    /// The server's folder for data: the directive `dir`.
    pub dir: PathBuf,
    /// Wakes the event loop, from any thread.
    pub waker: Arc<dyn Wake>,
    /// The values of the numeric parameters that the link's entry declares.
    pub parameters: ParameterValues,
    /// The values of its text parameters.
    pub texts: ParameterTexts,
}

/// A link as an engine takes it.
#[derive(Debug)]
pub struct OpenLink {
    /// The link itself.
    pub link: Box<dyn ReplicationLink>,
    /// See [`LinkEntry::confirming_primary`].
    pub confirms_primary: bool,
}

/// The replication role that the engine reports to a link. It decides whether the link gets changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkRole {
    /// The server has no changes for the link: it is a replica, is loading its data, or waits for a majority to
    /// confirm it as the primary.
    Replica,
    /// The server is a primary, and passes its changes to the link.
    Primary,
    /// The server is a primary that may have lost data since its last write to the link. The link first compares the
    /// server's data with its own.
    ReturnedPrimary,
    /// A majority of a linearizable shard has confirmed the server as the primary of this epoch. A [`LinkConnection`]
    /// gets a change only when a majority has it. A snapshot can be ahead of that: it is confirmed once the first
    /// byte after it arrives.
    Leader(Epoch),
}

/// The time in which one server is the primary of a linearizable shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// The random name of the shard.
    pub shard: u64,
    /// Grows with each election.
    pub number: u64,
    /// The random name of the primary. It orders two epochs that have the same number.
    pub primary: u64,
}

impl Epoch {
    /// Whether this epoch has replaced `other`. Epochs of different shards have no order.
    #[must_use]
    pub fn supersedes(self, other: Self) -> bool {
        self.shard == other.shard && (self.number, self.primary) > (other.number, other.primary)
    }

    /// Parses `SHARD:NUMBER@PRIMARY`, as [`fmt::Display`] writes it.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let (shard, rest) = text.split_once(':')?;
        let (number, primary) = rest.split_once('@')?;
        Some(Self {
            shard: u64::from_str_radix(shard, 16).ok()?,
            number: number.parse().ok()?,
            primary: u64::from_str_radix(primary, 16).ok()?,
        })
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            out,
            "{:016x}:{}@{:016x}",
            self.shard, self.number, self.primary
        )
    }
}

/// A transaction that begins with a `PING` of this argument belongs to a slot migration. It adds or deletes keys on
/// this server, but changes nothing in the cluster as a whole. Only servers with a replication log write it.
pub const MIGRATION_TAG: &[u8] = b"slot-migration";

/// The host name that makes a replica follow a link instead of a server: `replicaof replication-log 0`.
pub const LINK_HOST: &str = "replication-log";

/// A connection between the engine and a link in the same process. Dropping it closes it.
///
/// It passes the bytes that a replica and its primary would exchange over a socket. So the engine also closes it when
/// the link is silent for `repl-timeout`, or falls behind by more than the `client-output-buffer-limit` of replicas.
///
/// A connection that asks for a full resync, as a new replica does, and keeps what it gets:
///
/// ```
/// use dovetail_resp::ReplyBuf;
/// use dovetail_seam::replication::{Boundary, LinkConnection, LinkEvent};
///
/// #[derive(Debug)]
/// struct Recorder {
///     request: Option<Vec<u8>>,
///     stream: Vec<u8>,
/// }
///
/// impl LinkConnection for Recorder {
///     fn next_event(&mut self) -> Option<LinkEvent> {
///         self.request.take().map(LinkEvent::Received)
///     }
///     fn send(&mut self, output: &ReplyBuf, _: Option<Boundary>) {
///         self.stream.extend(output.to_vec());
///     }
///     fn unsent(&self) -> usize {
///         0
///     }
/// }
///
/// let mut conn = Recorder { request: Some(b"PSYNC ? -1\r\n".to_vec()), stream: Vec::new() };
/// assert!(matches!(conn.next_event(), Some(LinkEvent::Received(_))));
/// assert_eq!(conn.next_event(), None);
/// ```
pub trait LinkConnection: fmt::Debug {
    /// The next event. The link wakes the event loop when there is one.
    fn next_event(&mut self) -> Option<LinkEvent>;
    /// Passes output of the engine to the link. It must not wait for the network. `boundary` is the stream position
    /// at the end of `output`, if that is known to be between two changes.
    fn send(&mut self, output: &ReplyBuf, boundary: Option<Boundary>);
    /// How many of the sent bytes the link may need again. The engine keeps them in its backlog, and sends little
    /// more until the number falls.
    fn unsent(&self) -> usize;
}

/// A position in the replication stream between two changes: it is outside of commands and transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The number of bytes in the stream before this position.
    pub offset: u64,
    /// The database that is selected at this position of the stream.
    pub db: DbIndex,
}

/// An event of a connection with a link.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LinkEvent {
    /// Bytes from the link to the engine; never empty.
    Received(Vec<u8>),
    /// A heartbeat: the link has no changes to deliver, but can still reach the other servers.
    Alive,
    /// The link has closed the connection. This is the last event.
    Closed,
}

/// The state of a replication link, as INFO shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LinkStatus {
    /// The state of the link, in one word.
    pub state: &'static str,
    /// The number of the last message that the link has written or read.
    pub sequence: u64,
    /// The problem of the link, and its remedy. Empty if there is no problem.
    pub problem: String,
}

impl LinkStatus {
    /// The `state` of a link that refuses this server's changes until an operator intervenes.
    pub const REFUSED: &'static str = "refused";
    /// The `state` of a link that takes this server's changes. Its `problem`, if it has one, does not stop them.
    pub const PUBLISHING: &'static str = "publishing";
    /// The `state` of a link whose log has more for this follower.
    pub const CATCHING_UP: &'static str = "catching-up";
    /// The `state` of a link that passes changes on to this follower as they arrive. INFO shows it only once the server
    /// has executed all that it got.
    pub const FOLLOWING: &'static str = "following";
}

/// A message of a link for the server's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LinkNotice {
    /// Whether this needs the attention of an operator.
    pub is_problem: bool,
    /// The text of the message.
    pub text: String,
}

/// Whether the AOF and the replicas get the changes of a script. The script chooses with `redis.set_repl`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeTargets {
    /// The append-only file.
    pub log: bool,
    /// The replicas.
    pub replicas: bool,
}

impl ChangeTargets {
    /// Both.
    pub const ALL: Self = Self {
        log: true,
        replicas: true,
    };
}

impl Default for ChangeTargets {
    fn default() -> Self {
        Self::ALL
    }
}
