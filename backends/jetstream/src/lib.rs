//! NATS JetStream as the broker of the replication log: a stream with changes and snapshot announcements, and an object
//! store with snapshots.
//!
//! Shape: each message states the sequence that it expects the log to end with. So only one of two primaries can write.

#![forbid(unsafe_code)]

use anyhow::{Context as _, Result, anyhow};
use async_nats::connection::State;
use async_nats::jetstream::consumer::DeliverPolicy;
use async_nats::jetstream::consumer::pull::OrderedConfig;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::object_store::{self, GetErrorKind, ObjectStore};
use async_nats::jetstream::stream::{
    Config, DiscardPolicy, LastRawMessageErrorKind, RawMessageErrorKind, Stream,
};
use async_nats::jetstream::{self, Context};
use async_nats::{Client, ConnectOptions, HeaderMap, RequestErrorKind, ServerAddr};
use bytes::Bytes;
use dovetail_log::{
    Announcement, Broker, Confirmation, Extent, Invalid, Message, Messages, Pieces, Requests,
    StoredSnapshot, Writer,
};
use futures_util::future::LocalBoxFuture;
use futures_util::{StreamExt as _, stream};
use std::fmt;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{sleep, timeout};

/// The number of copies of the log and of its snapshots, if there are enough NATS servers.
const COPIES: usize = 3;
/// The time between two pings to the connected NATS server. After three intervals of silence the client uses another
/// server, because a machine without power or network does not close its connections.
const PING_INTERVAL: Duration = Duration::from_secs(2);
/// The time between two checks of the connection to NATS.
const LOOK_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait for another primary to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times to ask for another primary. NATS servers are slow to notice that a machine has lost power.
const QUESTIONS: usize = 10;
/// Bytes of a snapshot that are read at a time.
const PIECE_BYTES: usize = 256 << 10;

/// A handle to the log in NATS: its stream of messages, and its object store with snapshots.
#[derive(Clone)]
pub struct JetStream {
    client: Client,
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
    /// The NATS subject on which the publisher answers other servers. These requests are not stored in the log.
    fn publisher_subject(&self) -> String {
        format!("{}.publisher", self.name)
    }
}

impl Broker for JetStream {
    const NAME: &'static str = "jetstream";
    type Address = (Vec<ServerAddr>, String);
    type Client = (Client, String);
    type Writer = Self;

    fn parse(addresses: &str, name: &str) -> Result<Self::Address> {
        let servers = addresses.split(',').map(|address| {
            let server = address.trim().parse::<ServerAddr>();
            server.context("replication-log must be nats://host:port, several separated by commas")
        });
        Ok((servers.collect::<Result<_>>()?, name.to_owned()))
    }

    async fn connect((servers, name): Self::Address) -> Result<Self::Client> {
        let options = ConnectOptions::new()
            .name("dovetail")
            .ping_interval(PING_INTERVAL)
            .retry_on_initial_connect();
        Ok((options.connect(servers).await?, name))
    }

    async fn open((client, name): &Self::Client) -> Result<Self> {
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

    /// Returns when two checks in a row find no connection to a NATS server.
    async fn until_cut_off(&self) {
        let mut looks = 0;
        while looks < 2 {
            sleep(LOOK_INTERVAL).await;
            looks = match self.client.connection_state() {
                State::Connected => 0,
                State::Pending | State::Disconnected => looks + 1,
            };
        }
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

    async fn read_from(&self, sequence: u64) -> Result<Messages> {
        let config = OrderedConfig {
            deliver_policy: DeliverPolicy::ByStartSequence {
                start_sequence: sequence.max(1),
            },
            ..OrderedConfig::default()
        };
        let consumer = self.stream.create_consumer(config).await;
        let consumer = consumer.context("cannot read the log")?;
        let messages = consumer.messages().await.context("cannot read the log")?;
        Ok(Box::pin(messages.map(|message| {
            let message = message?;
            let info = message.info().map_err(|error| anyhow!("{error}"))?;
            let read = parse(message.headers.as_ref(), &message.payload);
            Ok((info.stream_sequence, read))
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
        let object = self.snapshots.put(name, &mut content).await;
        let object = object.map_err(|error| anyhow!("{error}"))?;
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
        let bytes = object.info.size as u64;
        let pieces = stream::try_unfold(object, async |mut object| {
            let mut piece = vec![0; PIECE_BYTES];
            let len = object.read(&mut piece).await?;
            piece.truncate(len);
            Ok((len > 0).then_some((piece, object)))
        });
        Ok(Some((bytes, Box::pin(pieces))))
    }

    async fn snapshot_bytes(&self, name: &str) -> u64 {
        let found = self.snapshots.info(name).await;
        found.map_or(0, |object| object.size as u64)
    }

    async fn discard_snapshot(&self, name: &str) {
        // This fails, harmlessly, if no part was stored.
        let _ignored = self.snapshots.delete(name).await;
    }

    async fn remove_before(&self, former: &Announcement, last: &Announcement) -> Result<()> {
        let purged = self.stream.purge().sequence(former.next_sequence).await;
        purged.map_err(|error| anyhow!("cannot shorten the log: {error}"))?;
        let mut objects = self.snapshots.list().await?;
        while let Some(object) = objects.next().await {
            let name = object?.name;
            if name != former.object && name != last.object {
                self.snapshots.delete(&name).await?;
            }
        }
        Ok(())
    }

    async fn answer(&self, requests: Rc<Requests>) -> Result<LocalBoxFuture<'static, ()>> {
        let mut questions = self.client.subscribe(self.publisher_subject()).await?;
        let client = self.client.clone();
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
            let question = self.client.request(subject, Requests::WHO.into());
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
        let question = self.client.request(subject, Requests::SNAPSHOT.into());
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
        // No message id: NATS would use it to drop duplicates, but followers detect those by their offsets.
        let message = PublishMessage::build()
            .headers(headers)
            .payload(message.payload())
            .expected_last_sequence(sequence - 1);
        let sent = self.context.send_publish(subject, message).await?;
        Ok(Box::pin(async move { Ok(sent.await?.sequence) }))
    }

    async fn on_repeated_error(&mut self, error: &anyhow::Error) {
        let error = error.downcast_ref::<PublishError>();
        if error.is_some_and(|error| error.kind() == PublishErrorKind::TimedOut) {
            // The connected NATS server may be cut off from its leader, although it still answers requests.
            let _ignored = self.client.force_reconnect().await;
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

fn changes_subject(name: &str) -> String {
    format!("{name}.changes")
}

fn snapshots_subject(name: &str) -> String {
    format!("{name}.snapshots")
}
