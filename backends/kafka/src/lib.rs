//! Kafka as the broker of the replication log.
//!
//! | module | what it does |
//! | --- | --- |
//! | `address` | the value of `replication-log`, and the settings of librdkafka |
//! | `cdc` | the topic for change data capture, which has nothing to do with the log |
//! | `client` | opens the log, and reads and writes single records |
//! | `topics` | creates topics, and reads their settings |
//! | `connection_error` | why the brokers cannot be reached, or refuse a request |
//! | `security` | checks the properties for TLS and SASL |
//! | `writer` | the transactional producer of a primary |
//! | `snapshots` | snapshots, as pieces in a topic |
//! | `requests` | requests to the primary and its answers, in a topic |
//!
//! Shape: each topic has one partition. The sequence of a message is its offset plus one. Transactions only fence former
//! primaries: all readers use `read_uncommitted`, so a message that the broker has confirmed stays in the log.

#![cfg(feature = "client")]
#![forbid(unsafe_code)]

mod address;
mod cdc;
mod client;
mod connection_error;
mod requests;
mod security;
mod snapshots;
#[cfg(test)]
mod tests;
mod topics;
mod writer;

pub use address::Address;
pub use cdc::KafkaTopic;
pub use client::KafkaConnector;
pub use writer::KafkaWriter;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use client::{Client, Topic, header};
use dovetail_log::{
    Announcement, Broker, Extent, Invalid, Message, MessageLimit, Messages, Pieces, Redundancy,
    Requests, Retention, StoredSnapshot,
};
use futures_util::future::LocalBoxFuture;
use futures_util::stream;
use rdkafka::Message as _;
use rdkafka::message::OwnedMessage;
use std::rc::Rc;
use std::time::SystemTime;
use tokio::io::AsyncRead;

/// The header with the sequence of the last announcement before a message. Kafka cannot search for one.
const LAST_ANNOUNCEMENT: &str = "Dovetail-Last-Announcement";

/// A handle to the log in Kafka.
#[derive(Clone, Debug)]
pub struct Kafka(Rc<Client>);

impl Kafka {
    async fn record(&self, sequence: u64) -> Result<Option<OwnedMessage>> {
        let record = self.0.read(Topic::Changes, offset_of(sequence)).await;
        record.with_context(|| format!("cannot read message {sequence}"))
    }
}

impl Broker for Kafka {
    type Address = Address;
    type Client = KafkaConnector;
    type Writer = KafkaWriter;

    fn parse(addresses: &str, name: &str) -> Result<Address> {
        Address::parse(addresses, name).context("the address of the replication log is invalid")
    }

    async fn connect(address: Address) -> Result<KafkaConnector> {
        KafkaConnector::new(address)
    }

    async fn open(connector: &KafkaConnector) -> Result<Self> {
        let client = Client::new(connector)?;
        client.create_topics().await?;
        Ok(Self(Rc::new(client)))
    }

    async fn open_existing(connector: &KafkaConnector) -> Result<Self> {
        let client = Client::new(connector)?;
        client.ensure_topics().await?;
        Ok(Self(Rc::new(client)))
    }

    /// Never returns: librdkafka has no such state. A reader notices the loss when it asks for the extent.
    async fn until_cut_off(&self) {
        std::future::pending().await
    }

    async fn ensure_current(&self) -> Result<()> {
        for topic in Topic::ALL {
            self.0.offsets(topic).await?;
        }
        Ok(())
    }

    async fn retention(&self) -> Result<Retention> {
        Ok(self.0.retention().await)
    }

    async fn message_limit(&self) -> Result<MessageLimit> {
        Ok(self.0.message_limit().await)
    }

    async fn redundancy(&self) -> Result<Option<Redundancy>> {
        self.0.redundancy().await
    }

    async fn extent(&self) -> Result<Extent> {
        let offsets = self.0.offsets(Topic::Changes).await?;
        Ok(Extent {
            first: sequence_of(offsets.start),
            last: sequence_of(offsets.end - 1),
        })
    }

    async fn read(&self, sequence: u64) -> Result<Option<Message>> {
        let record = self.record(sequence).await?;
        Ok(record.and_then(|record| parse(&record).ok()))
    }

    async fn read_from(&self, sequence: u64) -> Result<Messages> {
        // Retention may have deleted the message. The caller then notices the gap by the offsets of the changes.
        let sequence = sequence.max(self.extent().await?.first);
        let reader = self.0.reader(Topic::Changes, offset_of(sequence))?;
        Ok(Box::pin(stream::try_unfold(reader, async |reader| {
            let record = reader.next().await?;
            let message = (sequence_of(record.offset()), parse(&record));
            Ok(Some((message, reader)))
        })))
    }

    async fn last_announcement(&self) -> Result<Option<(u64, Announcement)>> {
        let Extent { first, last } = self.extent().await?;
        for sequence in (first..=last).rev() {
            let Some(record) = self.record(sequence).await? else {
                continue;
            };
            match parse(&record) {
                Ok(Message::Snapshot(announcement)) => return Ok(Some((sequence, announcement))),
                Ok(Message::Changes(_)) => {}
                Err(_) => continue,
            }

            // Each message with changes names the last announcement before it, so no search is needed.
            let named = header(&record, LAST_ANNOUNCEMENT).and_then(|text| text.parse().ok());
            let Some(sequence) = named.filter(|named| *named >= first) else {
                break;
            };
            if let Some(Message::Snapshot(announcement)) = self.read(sequence).await? {
                return Ok(Some((sequence, announcement)));
            }
            break;
        }
        Ok(None)
    }

    async fn writer(&self) -> Result<KafkaWriter> {
        let writer = KafkaWriter::start(self.0.address(), self.0.last_limit.get()).await?;
        let last = self.last_announcement().await?;
        writer.set_last_announcement(last.map(|(sequence, _)| sequence));
        Ok(writer)
    }

    async fn put_snapshot(
        &self,
        name: &str,
        content: impl AsyncRead + Unpin,
    ) -> Result<StoredSnapshot> {
        snapshots::put(&self.0, name, content).await
    }

    async fn get_snapshot(&self, name: &str) -> Result<Option<(u64, Pieces)>> {
        snapshots::get(&self.0, name).await
    }

    async fn snapshot_bytes(&self, name: &str) -> u64 {
        snapshots::bytes(name)
    }

    async fn snapshot_time(&self, name: &str) -> Result<Option<SystemTime>> {
        snapshots::time(&self.0, name).await
    }

    /// Kafka deletes only from the start of a topic, so pieces after an announced snapshot stay as long as it does.
    async fn remove_unannounced(&self) -> Result<()> {
        let pieces = self.0.offsets(Topic::Snapshots).await?;
        if pieces.is_empty() || self.last_announcement().await?.is_some() {
            return Ok(());
        }
        self.0.delete_before(Topic::Snapshots, pieces.end).await
    }

    /// Removes only snapshots: the retention of their topic decides how long the changes can be read.
    async fn remove_before(&self, former: &Announcement, last: &Announcement) -> Result<()> {
        // The last snapshot may have the lower offset, if the topic was deleted and created again.
        let kept = snapshots::offset(&former.object).min(snapshots::offset(&last.object));
        self.0.delete_before(Topic::Snapshots, kept).await
    }

    async fn answer(&self, requests: Rc<Requests>) -> Result<LocalBoxFuture<'static, ()>> {
        requests::answer(Rc::clone(&self.0), requests).await
    }

    async fn other_primary(&self) -> Result<Option<String>> {
        requests::ask(&self.0, Requests::WHO).await
    }

    async fn ask_for_snapshot(&self) -> bool {
        let answer = requests::ask(&self.0, Requests::SNAPSHOT).await;
        answer.is_ok_and(|answer| answer.is_some())
    }
}

fn parse(record: &OwnedMessage) -> Result<Message, Invalid> {
    let payload = Bytes::copy_from_slice(record.payload().unwrap_or_default());
    Message::read(|name| header(record, name), &payload)
}

fn sequence_of(offset: i64) -> u64 {
    u64::try_from(offset + 1).unwrap_or(0)
}

fn offset_of(sequence: u64) -> i64 {
    i64::try_from(sequence.saturating_sub(1)).unwrap_or(i64::MAX)
}
