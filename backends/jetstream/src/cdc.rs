//! A JetStream stream for change data capture. It has a subject for each key, and keeps only the last message of each.
//!
//! Shape: a writer pipelines a *window* of messages, and waits for all answers. The first message expects the stream to end at a
//! sequence at which the writer was not fenced, and each further one expects the next sequence. If another writer takes one of these
//! places, the server refuses the message that was meant for it. The writer then checks its claim, and sends that message again.
//! The claims are headers of empty messages in the same stream, and replacing a claim by a message without that header fences its writer.
//!
//! The messages after a refused one can still be stored. So a window has no two messages whose order matters, and a new writer pads
//! the stream until it is past the last window of any fenced writer. Expecting the ID of the previous message would avoid both, but
//! a replica of the stream can forget that ID, and then drops messages that its leader confirms.
//!
//! A purge disturbs no window, because the stream keeps its last sequence. But it removes the claim, and the server accepts a renewal
//! only while the previous claim is still there.

use crate::connection::redundancy;
use crate::reader::Reader;
use crate::{Address, Connection};
use anyhow::{Context as _, Result, anyhow, ensure};
use async_nats::HeaderMap;
use async_nats::header::NATS_EXPECTED_LAST_SUBJECT_SEQUENCE;
use async_nats::jetstream::context::{PublishAckFuture, PublishErrorKind};
use async_nats::jetstream::message::{PublishMessage, StreamMessage};
use async_nats::jetstream::response::Response;
use async_nats::jetstream::stream::{LastRawMessageErrorKind, Stream};
use async_nats::jetstream::{self, Context, ErrorCode};
use bytes::Bytes;
use dovetail_cdc::{Broker, Claim, Lister, Writer};
use dovetail_config::Cdc;
use dovetail_log::COPIES;
use dovetail_seam::cdc::{Batch, Listed, Record, RecordKey, fingerprint};
use dovetail_seam::error::{ErrorKind, SeamError};
use futures_util::TryStreamExt as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::time::timeout;
use xxhash_rust::xxh3::xxh3_128;

/// The header with the key of a record.
const KEY_HEADER: &str = "Dovetail-Key";
/// The header with the slots of a claim.
const SLOTS_HEADER: &str = "Dovetail-Slots";
/// The bytes of a Redis key that are percent-encoded in its subject.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b':')
    .remove(b'-')
    .remove(b'_')
    .remove(b'{')
    .remove(b'}');
/// A longer Redis key is replaced by its hash in the subject, because NATS limits the length of a line.
const SUBJECT_KEY_BYTES_MAX: usize = 512;
/// A window has at most this many messages. All writers of a stream must agree on it, because it is also the length of the padding.
const WINDOW_MESSAGES: usize = 256;
/// A window has little more than this many bytes. Other shards can write between two windows.
const WINDOW_BYTES: usize = 1 << 20;
/// How long a deletion stays in the stream, if the server supports TTLs for messages (NATS 2.11).
const DELETION_TTL: &str = "24h";
/// How long a writer or a listing goes on without progress.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The stream that `cdc-url` and `cdc-topic` name.
#[derive(Clone, Debug)]
pub struct NatsTopic {
    address: Address,
    max_record_bytes: u32,
}

impl NatsTopic {
    /// Checks the settings, without connecting.
    ///
    /// # Errors
    /// When `url` is invalid.
    pub fn new(url: &str, config: &Cdc) -> Result<Self> {
        Ok(Self {
            address: Address::parse(url, &config.topic.to_text())?,
            max_record_bytes: config.max_record_size,
        })
    }
}

impl Broker for NatsTopic {
    type Writer = StreamWriter;

    fn connect(&self, name: &str) -> Result<StreamWriter, SeamError> {
        let client = BlockingClient::connect(&self.address)?;
        let appender = client.run(Appender::open(&client.connection, name))?;
        Ok(StreamWriter { appender, client })
    }

    fn list(&self, out: &mut Lister) -> Result<(), SeamError> {
        let client = BlockingClient::connect(&self.address)?;
        client.run(list(&client.connection, out))
    }

    fn warning(&self) -> Result<Option<String>, SeamError> {
        let client = BlockingClient::connect(&self.address)?;
        let connection = &client.connection;
        let stream = client.run(async {
            let context = jetstream::new(connection.client.clone());
            Ok(context.get_stream(&connection.name).await?)
        })?;

        let info = stream.cached_info();
        let limit = connection.message_limit(&info.config);
        let conflict = limit.conflict_with_records(self.max_record_bytes);
        Ok(conflict.or_else(|| redundancy(info).shortage()))
    }
}

/// A connection that only makes progress while its thread waits for a request.
struct BlockingClient {
    connection: Connection,
    runtime: Runtime,
}

impl BlockingClient {
    fn connect(address: &Address) -> Result<Self, SeamError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        let runtime =
            runtime.map_err(|error| SeamError::io("cannot start the client of NATS", error))?;
        let connection = runtime.block_on(Connection::start(address.clone()));
        Ok(Self {
            connection: connection.map_err(seam_error)?,
            runtime,
        })
    }

    fn run<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T, SeamError> {
        let result = self.runtime.block_on(work);
        result.map_err(|error| seam_error(self.connection.explain(error)))
    }
}

fn seam_error(error: anyhow::Error) -> SeamError {
    SeamError::new(ErrorKind::Io, format!("{error:#}"))
}

/// A writer of the stream.
pub struct StreamWriter {
    appender: Appender,
    client: BlockingClient,
}

impl fmt::Debug for StreamWriter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("StreamWriter")
            .field(&self.appender.writer)
            .finish()
    }
}

impl Writer for StreamWriter {
    fn write(&mut self, batches: &[Batch]) -> Result<(), SeamError> {
        self.client.run(self.appender.write(batches))
    }

    fn ensure_intact(&mut self) -> Result<(), SeamError> {
        // A purge could follow any check here, so the next claim carries the check as a condition.
        Ok(())
    }

    fn set_claim(&mut self, slots: Option<&str>) -> Result<(), SeamError> {
        let appender = &mut self.appender;
        match slots {
            Some(slots) => self.client.run(appender.store_claim(slots)),
            None => self.client.run(appender.fence(&appender.writer)),
        }
    }

    fn claims(&mut self) -> Result<Vec<Claim>, SeamError> {
        self.client.run(self.appender.claims())
    }

    fn fence(&mut self, writer: &str) -> Result<(), SeamError> {
        self.client.run(self.appender.fence(writer))
    }

    fn complete_fences(&mut self) -> Result<(), SeamError> {
        self.client.run(self.appender.pad())
    }
}

/// A message without the sequence that it expects.
struct Outgoing {
    /// `None` for a claim.
    key: Option<RecordKey>,
    deletes_part: bool,
    subject: String,
    headers: HeaderMap,
    payload: Bytes,
}

struct Appender {
    context: Context,
    stream: Stream<()>,
    topic: String,
    writer: String,
    supports_ttls: bool,
    /// The sequence of this writer's latest claim.
    claim_sequence: Option<u64>,
    /// The last sequence of the stream at a moment when this writer was not fenced. `None` after a refused message.
    last_sequence: Option<u64>,
}

impl Appender {
    async fn open(connection: &Connection, writer: &str) -> Result<Self> {
        let context = jetstream::new(connection.client.clone());
        let topic = connection.name.clone();
        let info = find_or_create(&context, &topic)
            .await
            .with_context(|| format!("cannot open the stream {topic}"))?;

        let config = &info["config"];
        ensure!(
            config["max_msgs_per_subject"] == 1 && config["retention"] == "limits",
            "the stream {topic} must have the retention `limits` and keep one message per subject. Change it, or choose another cdc-topic"
        );
        let is_limited = |limit: &str| config[limit].as_i64() > Some(0);
        let drops_when_full =
            config["discard"] != "new" && (is_limited("max_msgs") || is_limited("max_bytes"));
        ensure!(
            !is_limited("max_age") && !drops_when_full,
            "the stream {topic} has limits, so NATS would remove the keys that have not changed for a while. Remove max_age, and \
             use max_msgs or max_bytes only with the discard policy `new`"
        );

        Ok(Self {
            stream: context.get_stream_no_info(&topic).await?,
            context,
            topic,
            writer: writer.to_owned(),
            supports_ttls: config["allow_msg_ttl"] == true,
            claim_sequence: None,
            last_sequence: None,
        })
    }

    fn subject_of_claim(&self, writer: &str) -> String {
        format!("{}-writers.{writer}", self.topic)
    }

    async fn write(&mut self, batches: &[Batch]) -> Result<()> {
        let mut records = batches.iter().flat_map(Batch::iter).peekable();
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while let Some(record) = records.next() {
            // A tombstone would replace the deletion before any consumer has seen it, so the deletion stands in for it.
            let is_deletion = records
                .next_if(|next| next.key == record.key && next.value.is_none())
                .is_some();

            let message = self.message_of(record, is_deletion)?;
            bytes += message.payload.len();
            messages.push(message);

            if messages.len() == WINDOW_MESSAGES
                || bytes >= WINDOW_BYTES
                || records.peek().is_none()
            {
                self.append(std::mem::take(&mut messages)).await?;
                bytes = 0;
            }
        }
        Ok(())
    }

    fn message_of(&self, record: Record<'_>, is_deletion: bool) -> Result<Outgoing> {
        let key = RecordKey::parse(record.key).context("a record has an invalid key")?;
        let mut headers = HeaderMap::new();
        headers.insert(KEY_HEADER, str::from_utf8(record.key)?);
        if self.supports_ttls && is_deletion {
            headers.insert("Nats-TTL", DELETION_TTL);
        }
        Ok(Outgoing {
            subject: subject_of(&self.topic, &key),
            deletes_part: is_deletion && key.part > 0,
            key: Some(key),
            headers,
            payload: Bytes::copy_from_slice(record.value.unwrap_or_default()),
        })
    }

    async fn store_claim(&mut self, slots: &str) -> Result<()> {
        let mut headers = HeaderMap::new();
        headers.insert(SLOTS_HEADER, slots);
        if let Some(previous) = self.claim_sequence {
            headers.insert(NATS_EXPECTED_LAST_SUBJECT_SEQUENCE, previous.to_string());
        }
        let message = Outgoing {
            key: None,
            deletes_part: false,
            subject: self.subject_of_claim(&self.writer),
            headers,
            payload: Bytes::new(),
        };
        self.append(vec![message]).await?;
        self.claim_sequence = self.last_sequence;
        Ok(())
    }

    /// Publishes `messages` in as many windows as it takes. There must be at most [`WINDOW_MESSAGES`].
    async fn append(&mut self, mut messages: Vec<Outgoing>) -> Result<()> {
        let mut last_progress = Instant::now();
        while !messages.is_empty() {
            let stored = self.send_window(&messages).await?;
            for &index in stored.iter().rev() {
                messages.remove(index);
            }
            if !stored.is_empty() {
                last_progress = Instant::now();
            }
            ensure!(
                last_progress.elapsed() < TIMEOUT,
                "other writers keep the stream too busy"
            );
        }
        Ok(())
    }

    /// Sends the next window of `messages`. Returns the indexes of those that the stream has stored, in ascending order.
    async fn send_window(&mut self, messages: &[Outgoing]) -> Result<Vec<usize>> {
        let last_sequence = match self.last_sequence.take() {
            Some(sequence) => sequence,
            None => self.unfenced_sequence().await?,
        };

        let window = next_window(messages);
        let mut acks = Vec::with_capacity(window.len());
        for (&index, expected) in window.iter().zip(last_sequence..) {
            let message = &messages[index];
            let publish = PublishMessage::build()
                .headers(message.headers.clone())
                .payload(message.payload.clone())
                .expected_last_sequence(expected);
            acks.push((index, self.send(message.subject.clone(), publish).await?));
        }

        let mut stored = Vec::with_capacity(window.len());
        for (index, ack) in acks {
            match ack.await {
                Ok(_) => stored.push(index),
                Err(error) if error.kind() == PublishErrorKind::WrongLastSequence => {}
                Err(error) => return Err(error).context("cannot write to the stream"),
            }
        }
        self.last_sequence = (stored == window).then_some(last_sequence + window.len() as u64);
        Ok(stored)
    }

    async fn send(&self, subject: String, message: PublishMessage) -> Result<PublishAckFuture> {
        let sent = timeout(TIMEOUT, self.context.send_publish(subject, message))
            .await
            .context("NATS does not answer")?;
        sent.map_err(|error| match error.kind() {
            PublishErrorKind::MaxPayloadExceeded => {
                anyhow!("a record is too large, so lower cdc-max-record-size or raise max_payload")
            }
            _ => error.into(),
        })
    }

    /// Uses up every sequence that a writer without a claim can still expect. The stream keeps only the last of these messages.
    async fn pad(&mut self) -> Result<()> {
        self.last_sequence = None;
        let subject = self.subject_of_claim("padding");
        let mut acks = Vec::with_capacity(WINDOW_MESSAGES);
        for _ in 0..WINDOW_MESSAGES {
            acks.push(self.send(subject.clone(), PublishMessage::build()).await?);
        }
        for ack in acks {
            ack.await.context("cannot fence the previous writer")?;
        }
        Ok(())
    }

    /// The last sequence of the stream. The claim is checked afterwards, so a fence either fails this call or has a higher sequence.
    async fn unfenced_sequence(&self) -> Result<u64> {
        let sequence = self
            .stream
            .get_info()
            .await
            .context("cannot reach the stream")?
            .state
            .last_sequence;
        self.ensure_claimed().await?;
        Ok(sequence)
    }

    /// Fails if this writer has lost its claim. A purge removes the claims together with the records.
    async fn ensure_claimed(&self) -> Result<()> {
        if let Some(sequence) = self.claim_sequence {
            let claim = self.claim_of(&self.writer).await?;
            ensure!(
                claim.is_some_and(|claim| claim.version == sequence),
                "another server has taken over the stream, or the stream was purged"
            );
        }
        Ok(())
    }

    async fn claim_of(&self, writer: &str) -> Result<Option<Claim>> {
        let subject = self.subject_of_claim(writer);
        match self.stream.get_last_raw_message_by_subject(&subject).await {
            Ok(StreamMessage {
                headers, sequence, ..
            }) => Ok(headers.get(SLOTS_HEADER).map(|slots| Claim {
                writer: writer.to_owned(),
                slots: slots.to_string(),
                version: sequence,
            })),
            Err(error) if error.kind() == LastRawMessageErrorKind::NoMessageFound => Ok(None),
            Err(error) => Err(error).context("cannot read a claim"),
        }
    }

    async fn claims(&self) -> Result<Vec<Claim>> {
        let subjects = self
            .stream
            .info_with_subjects(self.subject_of_claim("*"))
            .await;
        let mut subjects = subjects.context("cannot read the claims")?;
        let mut claims = Vec::new();
        while let Some((subject, _)) = subjects.try_next().await? {
            let (_, writer) = subject.split_once('.').unwrap_or_default();
            claims.extend(self.claim_of(writer).await?);
        }
        Ok(claims)
    }

    async fn fence(&self, writer: &str) -> Result<()> {
        // Purging alone would disturb no window, because it adds no message.
        let subject = self.subject_of_claim(writer);
        let ack = self.context.publish(subject.clone(), Bytes::new()).await?;
        ack.await.context("cannot fence the previous writer")?;
        self.stream
            .purge()
            .filter(subject)
            .await
            .context("cannot remove a claim")?;
        Ok(())
    }
}

/// The indexes of the messages that can be stored in any order: the first one of each Redis key.
///
/// If that deletes a part, the deletions of parts right after it are included, because a value can leave thousands of them.
fn next_window(messages: &[Outgoing]) -> Vec<usize> {
    let mut only_deletes_parts = BTreeMap::new();
    let mut window = Vec::new();
    for (index, message) in messages.iter().enumerate() {
        let key = message.key.as_ref().map(|key| (key.db, &key.name));
        let so_far = only_deletes_parts.get(&key).copied();
        let continues_run = message.deletes_part && so_far.unwrap_or(true);
        if so_far.is_none() || continues_run {
            window.push(index);
        }
        only_deletes_parts.insert(key, continues_run);
    }
    window
}

/// Returns the description of the stream. The client's own type for it has no field for the TTLs of messages.
async fn find_or_create(context: &Context, topic: &str) -> Result<Value> {
    match context
        .request(format!("STREAM.INFO.{topic}"), &json!({}))
        .await?
    {
        Response::Ok(info) => return Ok(info),
        Response::Err { error } if error.error_code() == ErrorCode::STREAM_NOT_FOUND => {}
        Response::Err { error } => return Err(error.into()),
    }

    let mut config = json!({
        "name": topic,
        "description": "Change data capture of a Dovetail dataset",
        "subjects": [format!("{topic}.>"), format!("{topic}-writers.*")],
        "retention": "limits",
        "max_msgs_per_subject": 1,
        "allow_msg_ttl": true,
        "num_replicas": COPIES,
    });
    loop {
        match context
            .request(format!("STREAM.CREATE.{topic}"), &config)
            .await?
        {
            Response::Ok(info) => return Ok(info),
            // A NATS server outside a cluster cannot keep several copies.
            Response::Err { error }
                if error.error_code() == ErrorCode::STREAM_REPLICAS_NOT_SUPPORTED
                    && config["num_replicas"] != 1 =>
            {
                config["num_replicas"] = 1.into();
            }
            Response::Err { error } => return Err(error.into()),
        }
    }
}

/// `TOPIC.DB.KEY`, or `TOPIC.DB.KEY.PART`.
fn subject_of(topic: &str, key: &RecordKey) -> String {
    let db = key.db.0;
    let head = if (1..=SUBJECT_KEY_BYTES_MAX).contains(&key.name.len()) {
        format!("{topic}.{db}.{}", percent_encode(&key.name, ESCAPED))
    } else {
        format!("{topic}.{db}.#{:032x}", xxh3_128(&key.name))
    };
    match key.part {
        0 => head,
        part => format!("{head}.{part}"),
    }
}

/// Lists the stream, which is compacted already.
async fn list(connection: &Connection, out: &mut Lister) -> Result<()> {
    let context = jetstream::new(connection.client.clone());
    let stream = context
        .get_stream(&connection.name)
        .await
        .context("cannot open the stream")?;
    let end = stream.cached_info().state.last_sequence;

    // Without a filter, the read includes the claims. This session renews its own, so a message at or after `end` always arrives.
    let reader = Reader::open(connection, &stream, 1).await;
    let mut reader = reader.context("cannot read the stream")?;
    loop {
        let next = timeout(TIMEOUT, reader.next()).await.ok();
        let (sequence, message) =
            next.context("cannot read the stream: NATS does not answer")??;

        let key = message
            .headers
            .as_ref()
            .and_then(|headers| headers.get(KEY_HEADER));
        if let Some(key) = out.wanted(key.map_or(b"", |key| key.as_str().as_bytes()))?
            && let Some(fingerprint) = fingerprint(&message.payload)
        {
            out.add(Listed {
                key,
                fingerprint: Some(fingerprint),
            })?;
        }
        if sequence >= end {
            return Ok(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_has_no_two_messages_whose_order_matters() {
        let message = |name: &str, part: u64, deletes_part| {
            let key = format!(r#"{{"payload":{{"db":0,"key":"{name}","part":{part}}}}}"#);
            Outgoing {
                key: RecordKey::parse(key.as_bytes()),
                deletes_part,
                subject: String::new(),
                headers: HeaderMap::new(),
                payload: Bytes::new(),
            }
        };
        let messages = [
            message("a", 0, false),
            message("a", 1, false),
            message("a", 2, true),
            message("b", 1, true),
            message("b", 2, true),
            message("b", 1, false),
            message("b", 1, true),
            message("c", 0, false),
        ];
        assert_eq!(next_window(&messages), [0, 3, 4, 7]);
    }

    #[test]
    fn any_key_is_one_token_of_a_subject() {
        let subject = |row: &str| {
            let key = format!(r#"{{"payload":{row}}}"#);
            subject_of("shop", &RecordKey::parse(key.as_bytes()).unwrap())
        };
        assert_eq!(
            subject(r#"{"db":0,"key":"user:7","part":0}"#),
            "shop.0.user:7"
        );
        assert_eq!(
            subject(r#"{"db":2,"key":"a.* >","part":3}"#),
            "shop.2.a%2E%2A%20%3E.3"
        );
        assert!(subject(r#"{"db":0,"key":"","part":0}"#).starts_with("shop.0.#"));
    }
}
