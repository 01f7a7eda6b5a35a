//! The transactional producer of one session.

use super::ends::Ends;
use super::reader::PartitionReader;
use super::{KafkaTopic, partition_of, seam_error};
use crate::client::{CREATION_POLL, TIMEOUT};
use crate::connection_error::{ConnectionError, explain_registration, name_missing_acl};
use crate::topics::{self, Admin, Settings};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use dovetail_cdc::{Claim, Writer};
use dovetail_seam::cdc::{Batch, Record};
use dovetail_seam::error::SeamError;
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

/// How long a transaction may take, in milliseconds. Consumers with `read_committed` wait this long for the open
/// transaction of a dead server that has no successor.
const TRANSACTION_MS: &str = "60000";
/// A transaction fails if the brokers store none of its records for this long. After a burst, a quota can hold a client
/// back for its whole window, which is 11 seconds by default.
const STALL_MAX: Duration = Duration::from_secs(15);
/// Room for the header of a batch, which Kafka counts towards `max.message.bytes`.
const BATCH_HEADER_BYTES: u64 = 128;
/// The time between two checks whether the brokers have stored a transaction's records.
const DELIVERY_POLL: Duration = Duration::from_millis(1);
/// How many events of librdkafka are read to find the cause of an error.
const EVENTS_MAX: usize = 64;
/// The settings of the topic with the claims. Its writers add a record every second, so it is compacted early.
const WRITERS_SETTINGS: &[(&str, &str)] = &[
    COMPACTED,
    ("segment.ms", "600000"),
    ("delete.retention.ms", "3600000"),
];
const COMPACTED: (&str, &str) = ("cleanup.policy", "compact");

/// Keeps the causes of a producer's errors.
#[derive(Debug)]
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
    /// `topic_limit` is the topic's `max.message.bytes`, if it is known.
    fn new(topic: &KafkaTopic, writer: &str, topic_limit: Option<u64>) -> Result<Self> {
        let mut config = topic.address.producer_config();
        // Kafka limits the size of a batch, and not that of its records.
        if config.get("batch.size").is_none() {
            let limit = topic_limit.unwrap_or(u64::MAX);
            let limit = limit.saturating_sub(BATCH_HEADER_BYTES);
            let bytes = limit.clamp(1, topic.max_record_bytes.into());
            config.set("batch.size", bytes.to_string());
        }

        config
            .set("transactional.id", format!("{}.{writer}", topic.name))
            .set("transaction.timeout.ms", TRANSACTION_MS)
            .set("message.timeout.ms", TRANSACTION_MS)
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

        let causes = Causes {
            connection: topic.address.connection_error(),
            delivery: OnceLock::new(),
        };
        Ok(Self(config.create_with_context(causes)?))
    }

    /// Fences every earlier producer with this ID, and aborts its open transaction.
    fn register(&self) -> Result<()> {
        self.0
            .init_transactions(TIMEOUT)
            .map_err(explain_registration)
    }

    /// Calls `send` in a transaction, and commits that.
    fn transact(&self, send: impl FnOnce(&Self) -> Result<(), KafkaError>) -> Result<()> {
        let sent = self.0.begin_transaction().and_then(|()| send(self));
        let stored = sent.and_then(|()| self.await_records());
        let committed = stored.and_then(|()| self.0.commit_transaction(TIMEOUT));
        committed.map_err(|error| self.explain(error))
    }

    /// Waits for as long as the brokers keep storing records. The commit would wait too, but in steps of 100 ms.
    fn await_records(&self) -> Result<(), KafkaError> {
        let mut waiting = self.0.in_flight_count();
        let mut last_progress = Instant::now();
        while waiting > 0 {
            thread::sleep(DELIVERY_POLL);
            self.0.poll(Duration::ZERO);

            let before = std::mem::replace(&mut waiting, self.0.in_flight_count());
            if waiting < before {
                last_progress = Instant::now();
            } else if last_progress.elapsed() > STALL_MAX {
                return Err(KafkaError::MessageProduction(Code::MessageTimedOut));
            }
        }
        Ok(())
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
        // The real producer depends on the settings of the topic, so one that never registers looks them up.
        let scout = FencedProducer::new(topic, name, None)?;
        let partitions = ensure_topic(topic, &scout, &topic.name, topic.partitions, &[COMPACTED])?;
        let writers = topic.writers_topic();
        let writers_partitions = ensure_topic(topic, &scout, &writers, 1, WRITERS_SETTINGS)?;
        let settings = ensure_compacted(topic, &topic.name)?;
        ensure_compacted(topic, &writers)?;

        let producer = FencedProducer::new(topic, name, settings.limit("max.message.bytes"))?;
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
        let fenced = FencedProducer::new(&self.topic, writer, None)
            .and_then(|successor| successor.register());
        let removed = fenced
            .context("cannot fence the previous writer")
            .and_then(|()| self.store_claim(writer, None));
        removed.map_err(seam_error)
    }
}

/// Creates the topic `name` if it is missing. Returns the number of its partitions.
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
        producer.0.context().connection.clear();

        let found = metadata
            .topics()
            .first()
            .context("Kafka does not know the topic")?;
        match found.error().map(Code::from) {
            None if !found.partitions().is_empty() => {
                return Ok(found.partitions().len().try_into()?);
            }
            Some(Code::UnknownTopicOrPartition) if !is_created => {
                let admin: Admin = topic.address.config().create()?;
                block_on(topics::create(
                    &admin,
                    &topic.address,
                    name,
                    partitions,
                    settings,
                ))?
                .with_context(|| format!("cannot create the topic {name}"))?;
                is_created = true;
            }
            // The brokers need a moment to learn of a new topic.
            None | Some(Code::UnknownTopicOrPartition | Code::LeaderNotAvailable) => {
                ensure!(
                    Instant::now() < deadline,
                    "the topic {name} is not available"
                );
                thread::sleep(CREATION_POLL);
            }
            Some(code) => bail!(
                "cannot open the topic {name}: {}",
                name_missing_acl(KafkaError::MetadataFetch(code))
            ),
        }
    }
}

/// Returns the settings of a topic. Refuses one whose records Kafka deletes by age or size, because keys that do not
/// change would disappear.
fn ensure_compacted(topic: &KafkaTopic, name: &str) -> Result<Settings> {
    let admin: Admin = topic.address.config().create()?;
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let settings = block_on(Settings::read(&admin, name))?
            .with_context(|| format!("cannot read the settings of the topic {name}"))?;
        if let Some(policy) = settings.get("cleanup.policy") {
            ensure!(
                policy.contains("compact") && !policy.contains("delete"),
                "the topic {name} has the cleanup.policy `{policy}`, so Kafka would not keep the last record of each key. \
                 Change it to `compact`. A consumer that started before this server may have created the topic"
            );
            return Ok(settings);
        }

        // A missing ACL looks like a new topic that this broker does not know yet.
        ensure!(
            Instant::now() < deadline,
            "cannot read the settings of the topic {name}: this user probably needs an ACL that allows DescribeConfigs on the topic"
        );
        thread::sleep(Duration::from_millis(100));
    }
}

/// Waits for a request of the admin client, which has no blocking calls.
pub(super) fn block_on<T>(request: impl Future<Output = T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().build()?;
    Ok(runtime.block_on(request))
}
