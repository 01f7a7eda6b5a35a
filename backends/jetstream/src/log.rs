//! The log in JetStream: a stream with changes and snapshot announcements, and an object store with snapshots.
//!
//! Invariant: an invalid message counts as missing. So messages that another program writes into the stream never
//! affect the changes that a follower reads.

use crate::message::{Announcement, Changes, Message, Position};
use anyhow::{Context as _, Result, anyhow};
use async_nats::jetstream::consumer::DeliverPolicy;
use async_nats::jetstream::consumer::pull::{Ordered, OrderedConfig};
use async_nats::jetstream::object_store::{self, ObjectStore};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, LastRawMessageErrorKind, RawMessageErrorKind, Stream,
};
use async_nats::jetstream::{self, Context};
use async_nats::{Client, HeaderMap};
use bytes::Bytes;
use dovetail_core::psync::ReplicationId;
use futures_util::StreamExt as _;

/// The number of copies of the log and of its snapshots, if there are enough NATS servers.
const COPIES: usize = 3;

/// A handle to the log in NATS: its stream of messages, and its object store with snapshots.
#[derive(Clone)]
pub(crate) struct Log {
    pub(crate) client: Client,
    pub(crate) context: Context,
    stream: Stream,
    pub(crate) snapshots: ObjectStore,
    name: String,
}

/// The range of sequence numbers of the messages in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Extent {
    /// The sequence of the first message.
    pub(crate) first: u64,
    /// The sequence of the last message. Lower than `first` if the log is empty.
    pub(crate) last: u64,
}

/// The end of the log, where a publisher appends its next message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct End {
    /// Where the last complete change ends. `None` if the log has no valid message.
    pub(crate) position: Option<Position>,
    /// The database that is selected at `position`.
    pub(crate) db: u32,
    /// The sequence of the last message, valid or not.
    pub(crate) last: u64,
}

/// Where a follower continues to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Start {
    /// The sequence of the first message to read.
    pub(crate) sequence: u64,
    /// The replication ID of the next changes.
    pub(crate) id: ReplicationId,
}

impl Log {
    /// Opens the log `name`. Creates its stream and its object store if they are missing.
    pub(crate) async fn open(client: &Client, name: &str) -> Result<Self> {
        let context = jetstream::new(client.clone());
        let config = |copies| Config {
            name: name.to_owned(),
            subjects: vec![changes_subject(name), snapshots_subject(name)],
            description: Some("Changes of a Dovetail server".to_owned()),
            // A full log refuses the primary's new messages. If it deleted old ones instead, a slow follower would miss
            // changes that the faster followers have.
            discard: DiscardPolicy::New,
            num_replicas: copies,
            ..Config::default()
        };
        let stream = match context.get_or_create_stream(config(COPIES)).await {
            Ok(stream) => stream,
            // A NATS server outside a cluster cannot keep several copies.
            Err(error) if error.to_string().contains("non-clustered") => {
                let stream = context.get_or_create_stream(config(1)).await;
                stream.context("cannot create the stream")?
            }
            Err(error) => return Err(error).context("cannot open the stream"),
        };
        let copies = stream.cached_info().config.num_replicas;
        let bucket = format!("{name}-snapshots");
        let snapshots = match context.get_object_store(&bucket).await {
            Ok(store) => store,
            Err(_) => {
                let config = object_store::Config {
                    bucket,
                    num_replicas: copies,
                    ..object_store::Config::default()
                };
                let store = context.create_object_store(config).await;
                store.context("cannot create the object store for snapshots")?
            }
        };
        Ok(Self {
            client: client.clone(),
            context,
            stream,
            snapshots,
            name: name.to_owned(),
        })
    }

    /// The NATS subject of the messages with changes.
    pub(crate) fn changes_subject(&self) -> String {
        changes_subject(&self.name)
    }

    /// The NATS subject of the messages that announce snapshots.
    pub(crate) fn snapshots_subject(&self) -> String {
        snapshots_subject(&self.name)
    }

    /// The NATS subject on which the publisher answers other servers. These requests are not stored in the log.
    pub(crate) fn publisher_subject(&self) -> String {
        format!("{}.publisher", self.name)
    }

    /// Returns the sequences of the first and the last message.
    ///
    /// # Errors
    /// When the servers do not answer, or the stream was deleted.
    pub(crate) async fn extent(&self) -> Result<Extent> {
        let stream = self.context.get_stream(&self.name).await;
        let stream = stream.context("cannot reach the log")?;
        let state = &stream.cached_info().state;
        Ok(Extent {
            first: state.first_sequence,
            last: state.last_sequence,
        })
    }

    /// Reads the message with this sequence. `None` if it is missing or invalid.
    pub(crate) async fn read(&self, sequence: u64) -> Result<Option<Message>> {
        match self.stream.get_raw_message(sequence).await {
            Ok(message) => Ok(valid(&message.headers, &message.payload)),
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read message {sequence}")),
        }
    }

    /// Finds the last valid message that announces a snapshot, and returns it with its sequence.
    pub(crate) async fn last_announcement(&self) -> Result<Option<(u64, Announcement)>> {
        let subject = self.snapshots_subject();
        let found = self.stream.get_last_raw_message_by_subject(&subject).await;
        let found = match found {
            Ok(message) => message,
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                return Ok(None);
            }
            Err(error) => return Err(error).context("cannot read the last announcement"),
        };
        if let Some(Message::Snapshot(known)) = valid(&found.headers, &found.payload) {
            return Ok(Some((found.sequence, known)));
        }
        // The last announcement is invalid, probably written by another program: search the earlier messages.
        let extent = self.extent().await?;
        for sequence in (extent.first..found.sequence).rev() {
            if let Some(Message::Snapshot(known)) = self.read(sequence).await? {
                return Ok(Some((sequence, known)));
            }
        }
        Ok(None)
    }

    /// Finds the end of the last complete change in the log, where a publisher continues.
    pub(crate) async fn end(&self) -> Result<End> {
        let Extent { first, last } = self.extent().await?;
        for sequence in (first.max(1)..=last).rev() {
            let (position, db) = match self.read(sequence).await? {
                // Skip a long change whose last part is missing: the publisher writes that change again.
                Some(Message::Changes(changes)) if changes.part.is_unfinished() => continue,
                Some(Message::Changes(changes)) => (changes.end(), changes.next_db),
                Some(Message::Snapshot(known)) if known.begin == sequence => (known.at, 0),
                Some(Message::Snapshot(_)) | None => continue,
            };
            return Ok(End {
                position: Some(position),
                db,
                last,
            });
        }
        Ok(End {
            position: None,
            db: 0,
            last,
        })
    }

    /// Finds the message at which a follower continues, if it has executed everything before `position`. `None` if
    /// the log lacks some of the changes after `position`.
    pub(crate) async fn find(&self, position: Position) -> Result<Option<Start>> {
        let Some((_, known)) = self.last_announcement().await? else {
            return Ok(None);
        };
        let extent = self.extent().await?;
        if known.snapshot == position && extent.first <= known.next_sequence {
            let sequence = known.next_sequence;
            let id = self.next_id(sequence, extent.last, position).await?;
            return Ok(Some(Start { sequence, id }));
        }
        // Binary search for the last message that begins before `position`: it has the follower's last change.
        let mut low = known.begin.max(extent.first);
        let mut high = extent.last + 1;
        let mut found = None;
        while low < high {
            let middle = low + (high - low) / 2;
            match self.next_changes(middle, high).await? {
                Some((sequence, changes)) if changes.start.offset < position.offset => {
                    found = Some((sequence, changes));
                    low = sequence + 1;
                }
                _ => high = middle,
            }
        }
        let Some((sequence, changes)) = found else {
            return Ok(None);
        };
        if changes.start.id != position.id || changes.end().offset < position.offset {
            return Ok(None);
        }
        let id = if changes.end() == position {
            self.next_id(sequence + 1, extent.last, position).await?
        } else {
            position.id
        };
        Ok(Some(Start { sequence, id }))
    }

    /// The replication ID of the changes that follow `position`. It differs from the ID in `position` after a change
    /// of the primary.
    async fn next_id(&self, from: u64, last: u64, position: Position) -> Result<ReplicationId> {
        let next = self.next_changes(from, last + 1).await?;
        let next = next.filter(|(_, next)| next.start.offset == position.offset);
        Ok(next.map_or(position.id, |(_, next)| next.start.id))
    }

    /// The first message that has changes, among the sequences `from..end`.
    async fn next_changes(&self, from: u64, end: u64) -> Result<Option<(u64, Changes)>> {
        for sequence in from..end {
            if let Some(Message::Changes(changes)) = self.read(sequence).await? {
                return Ok(Some((sequence, changes)));
            }
        }
        Ok(None)
    }

    /// Reads all messages from `sequence` on, in order.
    pub(crate) async fn read_from(&self, sequence: u64) -> Result<Ordered> {
        let config = OrderedConfig {
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: sequence.max(1),
            },
            ..OrderedConfig::default()
        };
        let consumer = self.stream.create_consumer(config).await;
        let consumer = consumer.context("cannot read the log")?;
        consumer.messages().await.context("cannot read the log")
    }

    /// The length of a snapshot. 0 if it is missing.
    pub(crate) async fn snapshot_bytes(&self, name: &str) -> u64 {
        let found = self.snapshots.info(name).await;
        found.map_or(0, |object| object.size as u64)
    }

    /// Removes all snapshots except for those with these names.
    pub(crate) async fn remove_snapshots(&self, kept: &[&String]) -> Result<()> {
        let mut objects = self.snapshots.list().await?;
        while let Some(object) = objects.next().await {
            let name = object?.name;
            if !kept.contains(&&name) {
                self.snapshots.delete(&name).await?;
            }
        }
        Ok(())
    }

    /// Removes all messages before `sequence`.
    pub(crate) async fn forget(&self, sequence: u64) -> Result<()> {
        let purged = self.stream.purge().sequence(sequence).await;
        purged.map_err(|error| anyhow!("cannot shorten the log: {error}"))?;
        Ok(())
    }
}

fn valid(headers: &HeaderMap, payload: &Bytes) -> Option<Message> {
    Message::read(Some(headers), payload).ok()
}

fn changes_subject(name: &str) -> String {
    format!("{name}.changes")
}

fn snapshots_subject(name: &str) -> String {
    format!("{name}.snapshots")
}
