//! Tests with the mock cluster of librdkafka. Unlike Tansu it commits transactions and has several brokers, but it fences
//! no writer.

use crate::Kafka;
use bytes::Bytes;
use dovetail_core::psync::ReplicationId;
use dovetail_log::{Announcement, Broker as _, Changes, Message, Part, Position, Writer as _};
use futures_util::{StreamExt as _, TryStreamExt as _};
use rdkafka::mocking::MockCluster;
use rdkafka::producer::DefaultProducerContext;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use std::time::{Duration, Instant};

const PATIENCE: Duration = Duration::from_secs(60);

async fn open() -> (MockCluster<'static, DefaultProducerContext>, Kafka) {
    let cluster = MockCluster::new(3).unwrap();
    for topic in ["log.changes", "log.snapshots", "log.requests"] {
        cluster.create_topic(topic, 1, 3).unwrap();
    }
    let addresses = format!(
        "kafka://{}",
        cluster.bootstrap_servers().replace(',', ",kafka://")
    );
    let client = Kafka::connect(Kafka::parse(&addresses, "log").unwrap()).await;
    (cluster, Kafka::open(&client.unwrap()).await.unwrap())
}

fn position(offset: u64) -> Position {
    Position {
        id: ReplicationId::NONE,
        offset,
    }
}

fn change(offset: u64) -> Message {
    Message::Changes(Changes {
        start: position(offset),
        db: 0,
        next_db: 0,
        part: Part::Whole,
        bytes: Bytes::from_static(b"x"),
    })
}

#[tokio::test]
async fn messages_stay_in_order_across_transactions_and_changes_of_the_leader() {
    let (cluster, log) = open().await;
    let mut writer = log.writer().await.unwrap();
    let known = Announcement {
        at: position(0),
        object: "x".to_owned(),
        snapshot: position(0),
        next_sequence: 2,
        begin: 1,
    };
    let first = writer.append(&Message::Snapshot(known.clone()), 1).await;
    assert_eq!(first.unwrap().await.unwrap(), 1);
    let mut written = Vec::new();
    for leader in 1..=3 {
        let end = Instant::now() + crate::writer::TRANSACTION_TIME;
        cluster
            .partition_leader("log.changes", 0, Some(leader))
            .unwrap();
        // The mock keeps only some megabytes.
        let mut ticks = tokio::time::interval(Duration::from_millis(10));
        while ticks.tick().await.into_std() < end {
            let message = change(written.len() as u64);
            let sequence = writer.append(&message, 0).await.unwrap().await.unwrap();
            written.push((sequence, Ok(message)));
        }
    }
    let read = log.read_from(2).await.unwrap().take(written.len());
    assert_eq!(read.try_collect::<Vec<_>>().await.unwrap(), written);
    assert_eq!(log.last_announcement().await.unwrap(), Some((1, known)));
}

#[tokio::test]
async fn a_writer_that_is_fenced_at_a_commit_writes_nothing_more() {
    let (cluster, log) = open().await;
    let mut writer = log.writer().await.unwrap();
    let fenced = RDKafkaRespErr::RD_KAFKA_RESP_ERR_PRODUCER_FENCED;
    cluster.request_errors(RDKafkaApiKey::EndTxn, &[fenced]);
    let end = Instant::now() + PATIENCE;
    while writer.append(&change(0), 0).await.unwrap().await.is_ok() {
        assert!(Instant::now() < end, "the writer does not commit");
    }
    let before = log.extent().await.unwrap();
    assert!(writer.append(&change(1), 0).await.unwrap().await.is_err());
    assert_eq!(log.extent().await.unwrap(), before);
}
