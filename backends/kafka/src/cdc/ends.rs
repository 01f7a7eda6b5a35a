//! Notices when a topic has lost records, for example because it was deleted and created again.

use anyhow::{Result, bail, ensure};
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::RDKafkaErrorCode as Code;
use rdkafka::{Offset, TopicPartitionList};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a request can delay the renewal of a claim.
const PATIENCE: Duration = Duration::from_millis(500);

/// The offsets that the partitions of a topic are known to have reached.
#[derive(Debug)]
pub(super) struct Ends {
    topic: String,
    /// For each partition, its end at the last check plus the records that this writer has sent since then.
    offsets: BTreeMap<i32, i64>,
}

impl Ends {
    pub(super) fn new(topic: String, partitions: i32) -> Self {
        let offsets = (0..partitions).map(|partition| (partition, 0)).collect();
        Self { topic, offsets }
    }

    /// Notes `count` records for `partition`. If the broker does not store them, the writer ends before the next check.
    pub(super) fn count_records(&mut self, partition: i32, count: i64) {
        *self.offsets.entry(partition).or_default() += count;
    }

    /// Fails if the topic is gone, has other partitions, or has a partition that ends too early.
    ///
    /// A request without an answer is left to the next check. Otherwise each election of a partition leader would cause a snapshot.
    pub(super) fn check(&mut self, consumer: &BaseConsumer) -> Result<()> {
        let topic = &self.topic;
        let Ok(metadata) = consumer.fetch_metadata(Some(topic), PATIENCE) else {
            return Ok(());
        };
        for found in metadata.topics() {
            match found.error().map(Code::from) {
                Some(Code::UnknownTopicOrPartition) => bail!("the topic {topic} was deleted"),
                Some(_) => return Ok(()),
                None => ensure!(
                    found.partitions().len() == self.offsets.len(),
                    "the number of partitions of {topic} has changed"
                ),
            }
        }

        let mut query = TopicPartitionList::new();
        for partition in self.offsets.keys() {
            query.add_partition_offset(topic, *partition, Offset::End)?;
        }
        let Ok(answers) = consumer.offsets_for_times(query, PATIENCE) else {
            return Ok(());
        };
        for answer in answers.elements() {
            if let (Ok(()), Offset::Offset(end)) = (answer.error(), answer.offset()) {
                let known = self.offsets.insert(answer.partition(), end);
                ensure!(
                    known <= Some(end),
                    "the topic {topic} has lost records, for example because it was created again"
                );
            }
        }
        Ok(())
    }
}
