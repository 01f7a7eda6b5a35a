//! NATS JetStream as the broker of the replication log: a stream with changes and snapshot announcements, and an object
//! store with snapshots.
//!
//! Shape: each message states the sequence that it expects the log to end with. So only one of two primaries can write.

#![forbid(unsafe_code)]

mod address;
mod bucket;
mod cdc;
mod connection;
mod reader;

pub use address::Address;
pub use cdc::NatsTopic;
pub use connection::Connection;

use anyhow::{Context as _, Result, anyhow, ensure};
use async_nats::connection::State;
use async_nats::jetstream::context::{
    CreateStreamError, CreateStreamErrorKind, GetStreamErrorKind, PublishError, PublishErrorKind,
};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::object_store::{self, GetErrorKind, ObjectMetadata, ObjectStore};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, Info, LastRawMessageErrorKind, RawMessageErrorKind, Stream,
};
use async_nats::jetstream::{self, Context, ErrorCode};
use async_nats::{HeaderMap, RequestErrorKind};
use bucket::Contents;
use bytes::Bytes;
use dovetail_log::{
    Announcement, Broker, COPIES, Confirmation, Extent, Invalid, Message, MessageLimit, Messages,
    Pieces, Redundancy, Requests, Retention, StoredSnapshot, Writer,
};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use reader::Reader;
use std::fmt;
use std::rc::Rc;
use std::time::{Duration, SystemTime};
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{sleep, timeout};

/// The time between two checks of the connection to NATS.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for another primary to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times to ask for another primary. NATS servers are slow to notice that a machine has lost power.
const QUESTIONS: usize = 10;
/// Bytes of a snapshot that are read at a time.
const PIECE_BYTES: usize = 256 << 10;
/// Bytes of a snapshot that go into one message, if the server accepts as many.
const CHUNK_BYTES: u64 = 128 << 10;
/// How long a download waits for a piece. The client would wait forever for one that was removed meanwhile.
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
/// A primary that starts during an upload takes it for an interrupted one.
const PIECES_REMOVED: &str = "another server has removed pieces of the new snapshot";
/// How the versions of NATS say that they cannot place the replicas of a new stream.
const NO_ROOM: [ErrorCode; 2] = [
    ErrorCode::INSUFFICIENT_RESOURCES,
    ErrorCode::CLUSTER_NO_PEERS,
];

/// A handle to the log in NATS: its stream of messages, and its object store with snapshots.
#[derive(Clone)]
pub struct JetStream {
    connection: Connection,
    context: Context,
    stream: Stream,
    snapshots: ObjectStore,
    name: String,
}

impl fmt::Debug for JetStream {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("JetStream").field(&self.name).finish()
    }
}

impl JetStream {
    /// Opens the log, and creates what is missing.
    async fn create(connection: &Connection) -> Result<Self> {
        let Connection { client, name, .. } = connection;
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
            Err(error) if code_of(&error) == Some(ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED) => {
                let stream = context.get_or_create_stream(config(1)).await;
                stream.context("cannot create the stream")?
            }
            Err(error) if code_of(&error).is_some_and(|code| NO_ROOM.contains(&code)) => {
                let text =
                    "the cluster has too few servers with room for three replicas, so start more";
                return Err(error).context(text);
            }
            Err(error) => return Err(error).context("cannot open the stream"),
        };

        let copies = stream.cached_info().config.num_replicas;
        let bucket = bucket(name);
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
            connection: connection.clone(),
            context,
            stream,
            snapshots,
            name: name.to_owned(),
        })
    }

    /// Opens the log if it exists.
    async fn find(connection: &Connection) -> Result<Self> {
        let Connection { client, name, .. } = connection;
        let context = jetstream::new(client.clone());
        let stream = context
            .get_stream(name)
            .await
            .map_err(|error| match error.kind() {
                GetStreamErrorKind::JetStream(why)
                    if why.error_code() == ErrorCode::STREAM_NOT_FOUND =>
                {
                    anyhow!(
                        "there is no stream {name}: check the name of the log, or start its primary"
                    )
                }
                _ => anyhow!(error).context("cannot open the stream"),
            })?;

        let snapshots = context.get_object_store(bucket(name)).await;
        Ok(Self {
            snapshots: snapshots.context("cannot open the object store for snapshots")?,
            connection: connection.clone(),
            context,
            stream,
            name: name.to_owned(),
        })
    }

    /// The present settings of the stream of changes, and of the stream below the object store.
    async fn settings(&self) -> Result<[Info; 2]> {
        let changes = self.context.get_stream(&self.name).await?;
        let store = format!("OBJ_{}", bucket(&self.name));
        let store = self.context.get_stream(store).await?;
        Ok([changes, store].map(|stream| stream.cached_info().clone()))
    }

    async fn contents(&self) -> Result<Contents> {
        let contents = Contents::read(&self.context, bucket(&self.name)).await;
        contents.context("cannot list the snapshots")
    }

    /// The NATS subject on which the publisher answers other servers. These requests are not stored in the log.
    fn publisher_subject(&self) -> String {
        format!("{}.publisher", self.name)
    }
}

impl Broker for JetStream {
    type Address = Address;
    type Client = Connection;
    type Writer = Self;

    fn parse(addresses: &str, name: &str) -> Result<Address> {
        Address::parse(addresses, name).context("the address of the replication log is invalid")
    }

    async fn connect(address: Address) -> Result<Connection> {
        Connection::start(address).await
    }

    async fn open(connection: &Connection) -> Result<Self> {
        let opened = Self::create(connection).await;
        opened.map_err(|error| connection.explain(error))
    }

    async fn open_existing(connection: &Connection) -> Result<Self> {
        let opened = Self::find(connection).await;
        opened.map_err(|error| connection.explain(error))
    }

    /// Returns when two checks in a row find no connection to a NATS server.
    async fn until_cut_off(&self) {
        let mut looks = 0;
        while looks < 2 {
            sleep(LOOK_INTERVAL).await;
            looks = match self.connection.client.connection_state() {
                State::Connected => 0,
                State::Pending | State::Disconnected => looks + 1,
            };
        }
    }

    /// A handle only has names, so it also works with streams that were created again.
    async fn ensure_current(&self) -> Result<()> {
        self.context.get_object_store(bucket(&self.name)).await?;
        Ok(())
    }

    async fn retention(&self) -> Result<Retention> {
        let [changes, store] = self.settings().await?.map(|stream| stream.config);

        // In NATS, 0 and -1 mean no limit.
        let ages = [changes.max_age, store.max_age];
        let age = ages.into_iter().filter(|age| !age.is_zero()).min();
        // With the policy `new`, a full stream deletes nothing.
        let limit = |value: i64| match u64::try_from(value) {
            Ok(value @ 1..) if changes.discard == DiscardPolicy::Old => value,
            _ => u64::MAX,
        };
        Ok(Retention {
            age: age.unwrap_or(Duration::MAX),
            bytes: limit(changes.max_bytes),
            messages: limit(changes.max_messages),
        })
    }

    async fn message_limit(&self) -> Result<MessageLimit> {
        let [changes, store] = self.settings().await?;
        let limit = |stream: Info| self.connection.message_limit(&stream.config);
        let limit = limit(changes).min(limit(store));
        if limit.fit(CHUNK_BYTES).is_err() {
            // If the operator raises `max_payload` and reloads NATS, only new connections learn of it.
            self.connection.client.force_reconnect().await?;
        }
        Ok(limit)
    }

    async fn redundancy(&self) -> Result<Option<Redundancy>> {
        let streams = self.settings().await?;
        let of_streams = streams.iter().map(connection::redundancy);
        Ok(of_streams.min_by_key(|redundancy| redundancy.copies))
    }

    async fn extent(&self) -> Result<Extent> {
        let stream = self.context.get_stream(&self.name).await;
        let stream = stream.context("cannot reach the log")?;
        let state = &stream.cached_info().state;
        Ok(Extent {
            first: state.first_sequence,
            last: state.last_sequence,
        })
    }

    async fn read(&self, sequence: u64) -> Result<Option<Message>> {
        match self.stream.get_raw_message(sequence).await {
            Ok(message) => Ok(valid(&message.headers, &message.payload)),
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(error).with_context(|| format!("cannot read message {sequence}")),
        }
    }

    async fn last_announcement(&self) -> Result<Option<(u64, Announcement)>> {
        let subject = snapshots_subject(&self.name);
        let found = self.stream.get_last_raw_message_by_subject(&subject).await;
        let found = match found {
            Ok(message) => message,
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => {
                return Ok(None);
            }
            Err(error) => return Err(error).context("cannot read the last announcement"),
        };
        if let Some(Message::Snapshot(announcement)) = valid(&found.headers, &found.payload) {
            return Ok(Some((found.sequence, announcement)));
        }

        // The last announcement is invalid, probably written by another program: search the earlier messages.
        let extent = self.extent().await?;
        for sequence in (extent.first..found.sequence).rev() {
            if let Some(Message::Snapshot(announcement)) = self.read(sequence).await? {
                return Ok(Some((sequence, announcement)));
            }
        }
        Ok(None)
    }

    async fn read_from(&self, sequence: u64) -> Result<Messages> {
        let reader = Reader::open(&self.connection, &self.stream, sequence).await;
        let reader = reader.context("cannot read the log")?;
        Ok(Box::pin(stream::try_unfold(reader, async |mut reader| {
            let (sequence, message) = reader.next().await?;
            let read = parse(message.headers.as_ref(), &message.payload);
            Ok(Some(((sequence, read), reader)))
        })))
    }

    async fn writer(&self) -> Result<Self> {
        Ok(self.clone())
    }

    async fn put_snapshot(
        &self,
        name: &str,
        mut content: impl AsyncRead + Unpin,
    ) -> Result<StoredSnapshot> {
        let chunk_bytes = self.message_limit().await?.fit(CHUNK_BYTES)?;
        let metadata = ObjectMetadata {
            name: name.to_owned(),
            chunk_size: Some(chunk_bytes.try_into()?),
            ..ObjectMetadata::default()
        };
        let object = self.snapshots.put(metadata, &mut content).await;
        let object = object.map_err(|error| self.connection.explain(anyhow!("{error}")))?;
        ensure!(
            self.contents().await?.has_all_pieces(&object),
            PIECES_REMOVED
        );
        Ok(StoredSnapshot {
            name: object.name,
            bytes: object.size as u64,
        })
    }

    async fn get_snapshot(&self, name: &str) -> Result<Option<(u64, Pieces)>> {
        let object = match self.snapshots.get(name).await {
            Err(error) if error.kind() == GetErrorKind::NotFound => return Ok(None),
            found => found?,
        };
        // A primary that did not know of its successor yet may have taken the upload for an interrupted one.
        if !self.contents().await?.has_all_pieces(&object.info) {
            return Ok(None);
        }

        let bytes = object.info.size as u64;
        let pieces = stream::try_unfold(object, async |mut object| {
            let mut piece = vec![0; PIECE_BYTES];
            let len = timeout(PIECE_TIMEOUT, object.read(&mut piece)).await;
            let len = len.context("its next piece does not arrive")??;
            piece.truncate(len);
            Ok((len > 0).then_some((piece, object)))
        });
        Ok(Some((bytes, Box::pin(pieces))))
    }

    async fn snapshot_bytes(&self, name: &str) -> u64 {
        let found = self.snapshots.info(name).await;
        found.map_or(0, |object| object.size as u64)
    }

    async fn snapshot_time(&self, name: &str) -> Result<Option<SystemTime>> {
        let contents = self.contents().await?;
        let mut objects = contents.objects().await?.into_iter();
        let found = objects.find(|it| it.info.name == name && contents.has_all_pieces(&it.info));
        Ok(found.map(|object| object.stored_at))
    }

    async fn remove_unannounced(&self) -> Result<()> {
        let before = self.last_announcement().await?;
        let contents = self.contents().await?;
        let objects = contents.objects().await?;
        let last = self.last_announcement().await?;
        // Another primary has announced a snapshot meanwhile, and the list may lack it.
        if last.as_ref().map(|(sequence, _)| *sequence) != before.map(|(sequence, _)| sequence) {
            return Ok(());
        }

        let last =
            last.and_then(|(_, last)| objects.iter().position(|it| it.info.name == last.object));
        let announced = last.map_or(0, |index| index + 1);
        contents.remove_except(&objects[..announced]).await
    }

    async fn remove_before(&self, former: &Announcement, last: &Announcement) -> Result<()> {
        let contents = self.contents().await?;
        let mut kept = contents.objects().await?;
        let newest = kept.iter().find(|it| it.info.name == last.object);
        let newest = newest.filter(|it| contents.has_all_pieces(&it.info));
        let newest = newest.context(PIECES_REMOVED)?.sequence;
        // Later snapshots belong to a successor that this server does not know of yet.
        kept.retain(|it| it.info.name == former.object || it.sequence >= newest);

        let purged = self.stream.purge().sequence(former.next_sequence).await;
        purged.map_err(|error| anyhow!("cannot shorten the log: {error}"))?;
        contents.remove_except(&kept).await
    }

    async fn answer(&self, requests: Rc<Requests>) -> Result<LocalBoxFuture<'static, ()>> {
        let mut questions = self
            .connection
            .client
            .subscribe(self.publisher_subject())
            .await?;
        let client = self.connection.client.clone();
        Ok(Box::pin(async move {
            while let Some(question) = questions.next().await {
                let answer = requests.answer(&question.payload);
                if let Some(reply) = question.reply {
                    // If this reply is lost, the other server asks again.
                    let _ignored = client.publish(reply, answer.into()).await;
                }
            }
        }))
    }

    async fn other_primary(&self) -> Result<Option<String>> {
        for _ in 0..QUESTIONS {
            let subject = self.publisher_subject();
            let question = self
                .connection
                .client
                .request(subject, Requests::WHO.into());
            match timeout(ANSWER_TIMEOUT, question).await {
                Ok(Ok(answer)) => {
                    return Ok(Some(String::from_utf8_lossy(&answer.payload).into_owned()));
                }
                Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => break,
                // The primary may be too busy to answer in time, so ask again.
                Ok(Err(_)) | Err(_) => {}
            }
        }
        Ok(None)
    }

    async fn ask_for_snapshot(&self) -> bool {
        let subject = self.publisher_subject();
        let question = self
            .connection
            .client
            .request(subject, Requests::SNAPSHOT.into());
        question.await.is_ok()
    }
}

impl Writer for JetStream {
    const ENDS_WITH_AN_ERROR: bool = false;

    async fn append(&mut self, message: &Message, sequence: u64) -> Result<Confirmation> {
        let subject = match message {
            Message::Changes(_) => changes_subject(&self.name),
            Message::Snapshot(_) => snapshots_subject(&self.name),
        };
        let mut headers = HeaderMap::new();
        for (name, value) in message.headers() {
            headers.insert(name, value.as_str());
        }
        // A chain of message IDs would allow pipelining, but a restarted replica of the stream may have forgotten the
        // last ID. It then drops messages that its leader confirms.
        let message = PublishMessage::build()
            .headers(headers)
            .payload(message.payload())
            .expected_last_sequence(sequence - 1);
        let sent = self.context.send_publish(subject, message).await?;
        let connection = self.connection.clone();
        Ok(Box::pin(async move {
            let stored = sent.await.map_err(|error| connection.explain(error.into()));
            Ok(stored?.sequence)
        }))
    }

    async fn on_repeated_error(&mut self, error: &anyhow::Error) {
        let error = error.downcast_ref::<PublishError>();
        if error.is_some_and(|error| error.kind() == PublishErrorKind::TimedOut) {
            // The connected NATS server may be cut off from its leader, although it still answers requests.
            let _ignored = self.connection.client.force_reconnect().await;
        }
    }
}

fn parse(headers: Option<&HeaderMap>, payload: &Bytes) -> Result<Message, Invalid> {
    let header = |name: &str| Some(headers?.get(name)?.as_str());
    Message::read(header, payload)
}

fn valid(headers: &HeaderMap, payload: &Bytes) -> Option<Message> {
    parse(Some(headers), payload).ok()
}

/// The name of the object store with the snapshots of the log `name`.
fn bucket(name: &str) -> String {
    format!("{name}-snapshots")
}

/// Why the server has refused a stream, if it has answered.
fn code_of(error: &CreateStreamError) -> Option<ErrorCode> {
    match error.kind() {
        CreateStreamErrorKind::JetStream(error) => Some(error.error_code()),
        _ => None,
    }
}

fn changes_subject(name: &str) -> String {
    format!("{name}.changes")
}

fn snapshots_subject(name: &str) -> String {
    format!("{name}.snapshots")
}
