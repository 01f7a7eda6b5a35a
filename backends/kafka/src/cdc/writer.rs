//! The transactional producer of one session.

use super::ends::Ends;
use super::reader::PartitionReader;
use super::{KafkaTopic, partition_of, seam_error};
use crate::client::TIMEOUT;
use crate::connection_error::{ConnectionError, name_missing_acl};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_cdc::{Claim, Writer};
use dovetail_seam::cdc::{Batch, Record};
use dovetail_seam::error::SeamError;
use rdkafka::admin::{AdminClient, AdminOptions, NewTopic, ResourceSpecifier, TopicReplication};
use rdkafka::client::DefaultClientContext;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _, ProducerContext};
use rdkafka::util::millis_to_epoch;
use rdkafka::{ClientContext, Message as _};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::thread;
use std::time::{Duration, Instant, SystemTime};

/// The number of copies of each topic, if there are enough brokers.
const COPIES: usize = 3;
/// The time between two checks whether the brokers have stored a transaction's records.
const DELIVERY_POLL: Duration = Duration::from_millis(1);
/// How many events of librdkafka are read to find the cause of an error.
const EVENTS_MAX: usize = 64;
/// The settings of the topic with the claims. Its writers add a record every second, so it is compacted early.
const WRITERS_SETTINGS: &[(&str, &str)] =
    &[("segment.ms", "600000"), ("delete.retention.ms", "3600000")];

/// Keeps the causes of a producer's errors.
#[derive(Debug, Default)]
struct Causes {
    connection: ConnectionError,
    /// The first record that was not stored. The transaction only says that it must be aborted.
    delivery: OnceLock<KafkaError>,
}

impl ClientContext for Causes {
    fn log(&self, level: RDKafkaLogLevel, facility: &str, line: &str) {
        self.connection.log(level, facility, line);
    }
}

impl ProducerContext for Causes {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        if let Err((error, _)) = result {
            self.delivery.get_or_init(|| error.clone());
        }
    }
}

/// A producer that can be fenced.
struct FencedProducer(BaseProducer<Causes>);

impl FencedProducer {
    fn new(topic: &KafkaTopic, writer: &str) -> Result<Self> {
        let mut config = topic.address.producer_config();
        config
            .set("transactional.id", format!("{}.{writer}", topic.name))
            // Consumers with `read_committed` wait this long for the open transaction of a dead server that has no successor.
            .set("transaction.timeout.ms", "20000")
            .set(
                "message.max.bytes",
                topic.max_record_bytes.max(1_000_000).to_string(),
            )
            // Without this delay, the first records of a transaction would be sent one by one.
            .set("linger.ms", "5")
            .set("batch.num.messages", "100000")
            // The engine limits the records that are on their way.
            .set("queue.buffering.max.messages", "0")
            .set("delivery.report.only.error", "true");
        topic.address.ensure_kept_in(&config)?;
        Ok(Self(config.create_with_context(Causes::default())?))
    }

    /// Fences every earlier producer with this ID, and aborts its open transaction.
    fn register(&self) -> Result<()> {
        self.0
            .init_transactions(TIMEOUT)
            .map_err(|error| self.explain(error))
    }

    /// Calls `send` in a transaction, and commits that.
    fn transact(&self, send: impl FnOnce(&Self) -> Result<(), KafkaError>) -> Result<()> {
        let sent = self.0.begin_transaction().and_then(|()| send(self));
        let committed = sent.and_then(|()| {
            // The commit would wait for the records too, but in steps of 100 ms.
            let deadline = Instant::now() + TIMEOUT;
            while self.0.in_flight_count() > 0 && Instant::now() < deadline {
                thread::sleep(DELIVERY_POLL);
                self.0.poll(Duration::ZERO);
            }
            self.0.commit_transaction(TIMEOUT)
        });
        committed.map_err(|error| self.explain(error))
    }

    fn send(&self, topic: &str, partition: i32, records: &[Record<'_>]) -> Result<(), KafkaError> {
        // Without a timestamp, librdkafka would read the clock for each record.
        let now_ms = millis_to_epoch(SystemTime::now());
        for record in records {
            let mut message = BaseRecord::to(topic)
                .partition(partition)
                .timestamp(now_ms)
                .key(record.key);
            message.payload = record.value;
            self.0.send(message).map_err(|(error, _)| error)?;
        }
        Ok(())
    }

    fn explain(&self, error: KafkaError) -> anyhow::Error {
        for _ in 0..EVENTS_MAX {
            self.0.poll(Duration::ZERO);
        }
        let is_fenced = |code| {
            matches!(
                code,
                Code::Fenced | Code::ProducerFenced | Code::InvalidProducerEpoch
            )
        };
        let causes = self.0.context();
        let error = causes.delivery.get().cloned().unwrap_or(error);
        let fatal = self.0.client().fatal_error().map(|(code, _)| code);

        match error.rdkafka_error_code() {
            code if code.into_iter().chain(fatal).any(is_fenced) => {
                anyhow!("another server has taken over the topic, or a transaction has timed out")
            }
            Some(Code::MessageSizeTooLarge) => {
                anyhow!(
                    "a record is too large for the topic, so lower cdc-max-record-size or raise max.message.bytes"
                )
            }
            _ => causes.connection.explain(error),
        }
    }
}

/// A writer of the topic, with its copy of the claims.
pub struct TopicWriter {
    topic: KafkaTopic,
    name: String,
    producer: FencedProducer,
    partitions: i32,
    ends: Ends,
    ends_of_claims: Ends,
    reader: PartitionReader,
    claims: BTreeMap<String, Claim>,
    /// The offset of the first claim that has not been read.
    next_offset: Option<i64>,
}

impl fmt::Debug for TopicWriter {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("TopicWriter").field(&self.name).finish()
    }
}

impl TopicWriter {
    pub(super) fn connect(topic: &KafkaTopic, name: &str) -> Result<Self> {
        let producer = FencedProducer::new(topic, name)?;
        let partitions = ensure_topic(topic, &producer, &topic.name, topic.partitions, &[])?;
        let writers = topic.writers_topic();
        let writers_partitions = ensure_topic(topic, &producer, &writers, 1, WRITERS_SETTINGS)?;
        ensure_compacted(topic, &[&topic.name, &writers])?;
        producer.register().context("cannot register as a writer")?;

        let mut config = topic.address.consumer_config();
        // The next read would wait for the end of the last fetch.
        config.set("fetch.wait.max.ms", "1");
        Ok(Self {
            topic: topic.clone(),
            name: name.to_owned(),
            producer,
            partitions,
            ends: Ends::new(topic.name.clone(), partitions),
            ends_of_claims: Ends::new(writers, writers_partitions),
            reader: PartitionReader::new(config)?,
            claims: BTreeMap::new(),
            next_offset: None,
        })
    }

    fn store_claim(&mut self, writer: &str, slots: Option<&str>) -> Result<()> {
        self.ends_of_claims.count_records(0, 1);
        let record = Record {
            key: writer.as_bytes(),
            value: slots.map(str::as_bytes),
        };
        self.producer
            .transact(|producer| producer.send(&self.topic.writers_topic(), 0, &[record]))
    }

    fn read_claims(&mut self) -> Result<Vec<Claim>> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let topic = self.topic.writers_topic();
        self.reader.read(
            &topic,
            0,
            self.next_offset.unwrap_or(0)..i64::MAX,
            |record| {
                self.next_offset = Some(record.offset() + 1);
                let writer = text(record.key().unwrap_or_default());
                match record.payload() {
                    None => self.claims.remove(&writer),
                    Some(slots) => {
                        let claim = Claim {
                            writer: writer.clone(),
                            slots: text(slots),
                            version: record.offset().unsigned_abs(),
                        };
                        self.claims.insert(writer, claim)
                    }
                };
                Ok(())
            },
        )?;
        Ok(self.claims.values().cloned().collect())
    }
}

impl Writer for TopicWriter {
    fn write(&mut self, batches: &[Batch]) -> Result<(), SeamError> {
        // librdkafka walks the records of a partition several times, which is much faster if they were allocated consecutively.
        let mut by_partition = vec![Vec::new(); self.partitions.unsigned_abs() as usize];
        for record in batches.iter().flat_map(Batch::iter) {
            let partition = partition_of(record.key, self.partitions);
            by_partition[partition.unsigned_abs() as usize].push(record);
        }

        let written = self.producer.transact(|producer| {
            for (partition, records) in (0..).zip(&by_partition) {
                producer.send(&self.topic.name, partition, records)?;
                self.ends
                    .count_records(partition, (records.len() as u64).cast_signed());
            }
            Ok(())
        });
        written.map_err(seam_error)
    }

    fn ensure_intact(&mut self) -> Result<(), SeamError> {
        let consumer = self.reader.consumer();
        self.ends.check(consumer).map_err(seam_error)?;
        self.ends_of_claims.check(consumer).map_err(seam_error)
    }

    fn set_claim(&mut self, slots: Option<&str>) -> Result<(), SeamError> {
        let name = self.name.clone();
        self.store_claim(&name, slots).map_err(seam_error)
    }

    fn claims(&mut self) -> Result<Vec<Claim>, SeamError> {
        self.read_claims().map_err(seam_error)
    }

    fn fence(&mut self, writer: &str) -> Result<(), SeamError> {
        let fenced =
            FencedProducer::new(&self.topic, writer).and_then(|successor| successor.register());
        let removed = fenced
            .context("cannot fence the previous writer")
            .and_then(|()| self.store_claim(writer, None));
        removed.map_err(seam_error)
    }
}

/// Creates the compacted topic `name` if it is missing. Returns the number of its partitions.
fn ensure_topic(
    topic: &KafkaTopic,
    producer: &FencedProducer,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<i32> {
    let deadline = Instant::now() + TIMEOUT;
    let mut is_created = false;
    loop {
        let metadata = producer.0.client().fetch_metadata(Some(name), TIMEOUT);
        let metadata = metadata
            .map_err(|error| producer.explain(error))
            .context("cannot reach Kafka")?;
        let found = metadata
            .topics()
            .first()
            .context("Kafka does not know the topic")?;
        match found.error().map(Code::from) {
            None if !found.partitions().is_empty() => {
                return Ok(found.partitions().len().try_into()?);
            }
            Some(Code::UnknownTopicOrPartition) if !is_created => {
                let copies = metadata.brokers().len().clamp(1, COPIES);
                create_topic(topic, name, partitions, copies, settings)
                    .with_context(|| format!("cannot create the topic {name}"))?;
                is_created = true;
            }
            // The brokers need a moment to learn of a new topic.
            None | Some(Code::UnknownTopicOrPartition | Code::LeaderNotAvailable) => {
                ensure!(
                    Instant::now() < deadline,
                    "the topic {name} is not available"
                );
                thread::sleep(Duration::from_millis(50));
            }
            Some(code) => bail!(
                "cannot open the topic {name}: {}",
                name_missing_acl(KafkaError::MetadataFetch(code))
            ),
        }
    }
}

/// Refuses topics whose records Kafka deletes by age or size, because keys that do not change would disappear.
fn ensure_compacted(topic: &KafkaTopic, names: &[&str]) -> Result<()> {
    let admin: AdminClient<DefaultClientContext> = topic.address.config().create()?;
    let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    let deadline = Instant::now() + TIMEOUT;

    for name in names {
        let resource = ResourceSpecifier::Topic(name);
        let policy = loop {
            let described = runtime
                .block_on(admin.describe_configs([&resource], &options))
                .with_context(|| format!("cannot read the settings of the topic {name}"))?;
            let mut settings = described.iter().flatten();
            if let Some(policy) =
                settings.find_map(|found| found.get("cleanup.policy")?.value.clone())
            {
                break policy;
            }

            // The client drops the error of a topic, so a missing ACL looks like a new topic that this broker does not know yet.
            ensure!(
                Instant::now() < deadline,
                "cannot read the settings of the topic {name}: this user probably needs an ACL that allows DescribeConfigs on the topic"
            );
            thread::sleep(Duration::from_millis(100));
        };
        ensure!(
            policy.contains("compact") && !policy.contains("delete"),
            "the topic {name} has the cleanup.policy `{policy}`, so Kafka would not keep the last record of each key. Change it to `compact`"
        );
    }
    Ok(())
}

fn create_topic(
    topic: &KafkaTopic,
    name: &str,
    partitions: i32,
    copies: usize,
    settings: &[(&str, &str)],
) -> Result<()> {
    let mut new = NewTopic::new(
        name,
        partitions,
        TopicReplication::Fixed(copies.try_into()?),
    )
    .set("cleanup.policy", "compact")
    .set("unclean.leader.election.enable", "false");
    if copies == COPIES {
        new = new.set("min.insync.replicas", "2");
    }
    new.config.extend_from_slice(settings);

    let admin: AdminClient<DefaultClientContext> = topic.address.config().create()?;
    let options = AdminOptions::new()
        .request_timeout(Some(TIMEOUT))
        .operation_timeout(Some(TIMEOUT / 2));
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    match runtime
        .block_on(admin.create_topics([&new], &options))?
        .pop()
    {
        // Another shard may have been faster.
        Some(Err((_, code))) if code != Code::TopicAlreadyExists => {
            Err(name_missing_acl(KafkaError::AdminOp(code)))
        }
        _ => Ok(()),
    }
}
