//! Tests with the mock cluster of librdkafka. It has several brokers and can inject errors, but it fences no writer.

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

type Cluster = MockCluster<'static, DefaultProducerContext>;

/// `properties` follow the addresses.
async fn connect(cluster: &Cluster, name: &str, properties: &str) -> crate::KafkaConnector {
    let brokers = cluster.bootstrap_servers().replace(',', ",kafka://");
    let address = Kafka::parse(&format!("kafka://{brokers}{properties}"), name);
    Kafka::connect(address.unwrap()).await.unwrap()
}

async fn open() -> (Cluster, Kafka) {
    let cluster = MockCluster::new(3).unwrap();
    for topic in ["log.changes", "log.snapshots", "log.requests"] {
        cluster.create_topic(topic, 1, 3).unwrap();
    }
    let client = connect(&cluster, "log", "").await;
    (cluster, Kafka::open(&client).await.unwrap())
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
        epoch: None,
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
        epoch: None,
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

#[tokio::test]
async fn messages_are_read_with_each_codec() {
    let (cluster, log) = open().await;
    let message = Message::Changes(Changes {
        start: position(0),
        db: 0,
        next_db: 0,
        part: Part::Whole,
        // librdkafka does not compress what would not shrink.
        bytes: Bytes::from(vec![b'x'; 10_000]),
        epoch: None,
    });

    for codec in ["gzip", "snappy", "lz4", "zstd"] {
        let compressing = connect(&cluster, "log", &format!("?compression.type={codec}")).await;
        let compressing = Kafka::open(&compressing).await.unwrap();
        let mut writer = compressing.writer().await.unwrap();
        let sequence = writer.append(&message, 0).await.unwrap().await.unwrap();

        let read = log.read(sequence).await.unwrap();
        assert_eq!(read.as_ref(), Some(&message), "{codec}");
    }
}

#[tokio::test]
async fn a_reader_with_a_mistyped_name_creates_no_topic() {
    let (cluster, _log) = open().await;
    Kafka::open_existing(&connect(&cluster, "log", "").await)
        .await
        .unwrap();

    let mistyped = connect(&cluster, "lgo", "").await;
    // The second attempt would find the topics of the first.
    for _ in 0..2 {
        let error = Kafka::open_existing(&mistyped)
            .await
            .unwrap_err()
            .to_string();
        assert!(
            error.starts_with("there is no topic lgo.changes"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_failed_authentication_is_named() {
    // The mock has no users, so it accepts nobody.
    let cluster = MockCluster::new(1).unwrap();
    let login = "?security.protocol=sasl_plaintext&sasl.mechanism=PLAIN&sasl.username=ann&sasl.password=secret";
    let client = connect(&cluster, "log", login).await;

    let error = format!("{:#}", Kafka::open(&client).await.unwrap_err());
    assert!(error.contains("authentication has failed"), "{error}");
    assert!(!error.contains("secret"), "{error}");
}
