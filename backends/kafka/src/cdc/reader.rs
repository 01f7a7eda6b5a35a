//! Reads partitions to their end, and lists the topic.
//!
//! Consumers disagree about an aborted record: those with `read_uncommitted`, the default in Java, have it, and those with
//! `read_committed`, the default in librdkafka, do not. So each partition is read in both ways. If the last record of a key is not
//! committed, it is listed without a fingerprint, and the engine publishes the key again.

use super::KafkaTopic;
use crate::client::TIMEOUT;
use crate::connection_error::name_missing_acl;
use anyhow::{Context as _, Result, ensure};
use dovetail_cdc::Lister;
use dovetail_seam::cdc::{Listed, RecordKey, fingerprint};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Instant;

/// The bytes that a key takes in the table of a partition, not counting its name.
const KEY_BYTES: usize = 112;

/// A consumer that reads one partition at a time.
pub(super) struct PartitionReader(BaseConsumer);

impl PartitionReader {
    pub(super) fn new(mut config: ClientConfig) -> Result<Self> {
        // Compaction may have removed the offset at which a read begins.
        config.set("auto.offset.reset", "earliest");
        Ok(Self(config.create()?))
    }

    pub(super) const fn consumer(&self) -> &BaseConsumer {
        &self.0
    }

    /// Passes the records at `offsets` to `visit`, up to the present end of the partition.
    pub(super) fn read(
        &self,
        topic: &str,
        partition: i32,
        offsets: Range<i64>,
        mut visit: impl FnMut(&BorrowedMessage<'_>) -> Result<()>,
    ) -> Result<()> {
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(topic, partition, Offset::Offset(offsets.start))?;
        self.0.assign(&assignment)?;

        let mut last_progress = Instant::now();
        loop {
            match self.0.poll(TIMEOUT) {
                Some(Ok(record)) if record.offset() < offsets.end => {
                    visit(&record)?;
                    last_progress = Instant::now();
                }
                Some(Ok(_) | Err(KafkaError::PartitionEOF(_))) => break,
                // librdkafka connects again by itself. It also looks for the coordinator of the group, which this reader never needs.
                None
                | Some(Err(KafkaError::MessageConsumption(
                    Code::BrokerTransportFailure
                    | Code::AllBrokersDown
                    | Code::Resolve
                    | Code::GroupAuthorizationFailed,
                ))) => {
                    ensure!(
                        last_progress.elapsed() < TIMEOUT,
                        "cannot read {topic}: the brokers do not answer"
                    );
                }
                Some(Err(error)) => {
                    return Err(name_missing_acl(error).context(format!("cannot read {topic}")));
                }
            }
        }
        // The consumer would otherwise go on fetching.
        Ok(self.0.unassign()?)
    }
}

/// The last record of a key.
struct Last {
    offset: i64,
    is_tombstone: bool,
    fingerprint: Option<u64>,
    is_committed: bool,
}

/// Lists the topic. It holds the keys of one partition in memory.
pub(super) fn list(topic: &KafkaTopic, out: &mut Lister) -> Result<()> {
    let reader = |isolation| {
        let mut config = topic.address.consumer_config();
        config
            .set("isolation.level", isolation)
            .set("fetch.wait.max.ms", "1");
        PartitionReader::new(config)
    };
    let (uncommitted, committed) = (reader("read_uncommitted")?, reader("read_committed")?);
    let name = &topic.name;
    let metadata = uncommitted
        .0
        .fetch_metadata(Some(name), TIMEOUT)
        .context("cannot list the topic")?;
    let partitions = metadata
        .topics()
        .first()
        .map_or(&[][..], |found| found.partitions());
    ensure!(!partitions.is_empty(), "the topic {name} has no partitions");

    for partition in partitions.iter().map(|partition| partition.id()) {
        let watermarks = uncommitted.0.fetch_watermarks(name, partition, TIMEOUT);
        let (start, end) = watermarks.context("cannot list the topic")?;
        if start == end {
            continue;
        }

        let mut keys = BTreeMap::<RecordKey, Last>::new();
        let mut memory = 0;
        uncommitted.read(name, partition, start..end, |record| {
            if let Some(key) = out.wanted(record.key().unwrap_or_default())? {
                let bytes = KEY_BYTES + key.name.len();
                if keys.insert(key, Last::of(record)).is_none() {
                    memory += bytes;
                    out.set_memory(memory);
                }
            }
            Ok(())
        })?;
        if keys.is_empty() {
            continue;
        }

        committed.read(name, partition, start..end, |record| {
            let key = out.wanted(record.key().unwrap_or_default())?;
            if let Some(last) = key.and_then(|key| keys.get_mut(&key)) {
                last.is_committed = record.offset() == last.offset;
            }
            Ok(())
        })?;

        for (key, last) in keys {
            if !(last.is_tombstone && last.is_committed) {
                let fingerprint = last.fingerprint.filter(|_| last.is_committed);
                out.add(Listed { key, fingerprint })?;
            }
        }
    }
    Ok(())
}

impl Last {
    fn of(record: &BorrowedMessage<'_>) -> Self {
        Self {
            offset: record.offset(),
            is_tombstone: record.payload().is_none(),
            fingerprint: record.payload().and_then(fingerprint),
            is_committed: false,
        }
    }
}
