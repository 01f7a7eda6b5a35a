//! The interface that a message broker must implement to carry the log.
//!
//! Each message of the log has a *sequence*. Sequences begin with 1, and grow. A broker may skip some.

#![expect(async_fn_in_trait, reason = "all futures stay on one thread")]

use crate::limits::{MessageLimit, Redundancy};
use crate::message::{Announcement, Invalid, Message};
use crate::requests::Requests;
use anyhow::Result;
use futures_util::future::LocalBoxFuture;
use futures_util::stream::LocalBoxStream;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::io::AsyncRead;

/// The range of the sequences in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The first sequence.
    pub first: u64,
    /// The last sequence. Lower than `first` if the log is empty.
    pub last: u64,
}

/// A snapshot that the broker has stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The name by which the broker finds it.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// How much a broker keeps before it deletes the oldest data by itself. The highest value of a field means no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The age of a message or a snapshot.
    pub age: Duration,
    /// The size of all messages.
    pub bytes: u64,
    /// The number of messages.
    pub messages: u64,
}

/// Messages in the order of the log, each with its sequence. The stream waits for new ones.
pub type Messages = LocalBoxStream<'static, Result<(u64, Result<Message, Invalid>)>>;

/// The bytes of a snapshot, in order.
pub type Pieces = LocalBoxStream<'static, Result<Vec<u8>>>;

/// A future that gives the sequence of a message once the log has stored it.
pub type Confirmation = LocalBoxFuture<'static, Result<u64>>;

/// A handle to one log in a broker: its messages, its snapshots, and the requests to its primary.
///
/// A method fails when the broker refuses, or does not answer in time. The caller tries again later.
#[expect(clippy::missing_errors_doc, reason = "the same for all methods")]
pub trait Broker: Clone + 'static {
    /// Where the log is.
    type Address: Send;
    /// What a server keeps across failures of the broker: a connection, or what it needs to make one.
    type Client;
    /// Appends messages to the log.
    type Writer: Writer;

    /// Checks the value of `replication-log`, for the log `name`. An error does not quote it, because it may contain a
    /// password.
    fn parse(addresses: &str, name: &str) -> Result<Self::Address>;
    /// Begins to connect. Fails only if another attempt cannot help.
    async fn connect(address: Self::Address) -> Result<Self::Client>;
    /// Opens the log. Creates what is missing in the broker.
    async fn open(client: &Self::Client) -> Result<Self>;
    /// Opens the log for a reader. Creates nothing, and fails if the log is missing: its name may be mistyped.
    async fn open_existing(client: &Self::Client) -> Result<Self>;
    /// Returns when the connection is known to be lost.
    async fn until_cut_off(&self);
    /// Fails if the log must be opened again, because a part of it was deleted.
    async fn ensure_current(&self) -> Result<()>;
    /// How much the broker keeps, as far as this server can find out.
    async fn retention(&self) -> Result<Retention>;
    /// The broker's limit on the size of a message. The publisher cuts the changes to fit it.
    async fn message_limit(&self) -> Result<MessageLimit> {
        Ok(MessageLimit::NONE)
    }
    /// How many copies of the log there are. `None` if the broker does not tell.
    async fn redundancy(&self) -> Result<Option<Redundancy>> {
        Ok(None)
    }

    /// Returns the first and the last sequence.
    async fn extent(&self) -> Result<Extent>;
    /// Reads the message with this sequence. `None` if it is missing or invalid.
    async fn read(&self, sequence: u64) -> Result<Option<Message>>;
    /// Reads all messages from `sequence` on.
    async fn read_from(&self, sequence: u64) -> Result<Messages>;
    /// Finds the last valid message that announces a snapshot, and returns it with its sequence.
    async fn last_announcement(&self) -> Result<Option<(u64, Announcement)>>;
    /// Prepares to append messages. This may fence the writer of another server.
    async fn writer(&self) -> Result<Self::Writer>;

    /// Stores all bytes of `content`. The name of the result begins with `name`. If this fails or is cancelled, pieces
    /// may stay in the broker.
    async fn put_snapshot(
        &self,
        name: &str,
        content: impl AsyncRead + Unpin,
    ) -> Result<StoredSnapshot>;
    /// Returns the length and the bytes of a snapshot. `None` if it is missing.
    async fn get_snapshot(&self, name: &str) -> Result<Option<(u64, Pieces)>>;
    /// The length of a snapshot. 0 if it is missing.
    async fn snapshot_bytes(&self, name: &str) -> u64;
    /// When a snapshot was stored. `None` if it is missing, or lacks pieces.
    async fn snapshot_time(&self, name: &str) -> Result<Option<SystemTime>>;
    /// Removes the snapshots that were stored after the last announced one, whole or in part, by any process. A broker
    /// that can only remove its oldest data may leave them to [`Self::remove_before`].
    async fn remove_unannounced(&self) -> Result<()>;
    /// Removes the messages and snapshots that are older than the `former` snapshot. That one stays beside the `last`
    /// one, because followers may still be loading it. A broker may leave the messages to its own retention.
    async fn remove_before(&self, former: &Announcement, last: &Announcement) -> Result<()>;

    /// Subscribes to the requests of other servers. The returned future answers them until it is dropped.
    async fn answer(&self, requests: Rc<Requests>) -> Result<LocalBoxFuture<'static, ()>>;
    /// Asks whether another primary writes to the log. If so, returns its answer; see [`Requests::answer`].
    async fn other_primary(&self) -> Result<Option<String>>;
    /// Asks the primary for a new snapshot. Returns whether it has answered.
    async fn ask_for_snapshot(&self) -> bool;
}

/// Appends the messages of one primary.
///
/// Invariant: once another writer has appended a message, the log refuses the next message of this one.
pub trait Writer {
    /// Whether the primary needs a new writer after an error.
    const ENDS_WITH_AN_ERROR: bool;
    /// Whether the broker tells writers apart, and refuses all messages of a former one. A broker that only compares
    /// sequences may accept a message whose predecessor it has refused, so it gets one message at a time.
    const IS_FENCED_BY_NAME: bool = false;

    /// Sends `message` without waiting for its confirmation. `sequence` follows those of all messages before it. A broker
    /// that skips sequences may give the message a later one.
    async fn append(&mut self, message: &Message, sequence: u64) -> Result<Confirmation>;
    /// Called when an error follows another one, with no confirmation between them.
    async fn on_repeated_error(&mut self, _error: &anyhow::Error) {}
}
