//! A compacted Kafka topic for change data capture.
//!
//! Shape: each writer is a transactional producer, and registering its ID again fences it. The claims are in a second topic, keyed
//! by writer. A writer renews its claim in a transaction too, so a fenced writer cannot.

mod ends;
mod reader;
mod writer;

use crate::address::Address;
use crate::client::TIMEOUT;
use crate::topics::{self, Admin, Settings};
use anyhow::{Result, ensure};
use dovetail_backends::sys::alloc::keep_freed_memory_of_c_libraries;
use dovetail_base::murmur::murmur32;
use dovetail_cdc::{Broker, Lister};
use dovetail_config::Cdc;
use dovetail_log::Redundancy;
use dovetail_seam::cdc::RecordKey;
use dovetail_seam::error::{ErrorKind, SeamError};
use writer::{TopicWriter, block_on};

/// The seed with which Kafka's Java client hashes keys.
const MURMUR_SEED: u32 = 0x9747_b28c;

/// The topic that `cdc-url` and `cdc-topic` name.
#[derive(Clone, Debug)]
pub struct KafkaTopic {
    address: Address,
    name: String,
    /// The number of partitions, if the topic has to be created.
    partitions: i32,
    max_record_bytes: u32,
}

impl KafkaTopic {
    /// Checks the settings, without connecting.
    ///
    /// # Errors
    /// When `url` is invalid.
    pub fn new(url: &str, config: &Cdc) -> Result<Self> {
        let name = config.topic.to_text();
        let address = Address::parse(url, &name)?;
        ensure!(
            address.commits,
            "change data capture needs a broker that can commit, so remove dovetail.commit"
        );
        Ok(Self {
            address,
            name,
            partitions: config.partitions.try_into()?,
            max_record_bytes: config.max_record_size,
        })
    }

    /// The name of the topic with the claims.
    fn writers_topic(&self) -> String {
        format!("{}.writers", self.name)
    }

    fn read_warning(&self) -> Result<Option<String>> {
        let admin: Admin = self.address.config().create()?;
        let settings = block_on(Settings::read(&admin, &self.name))??;
        let conflict = settings
            .message_limit()
            .and_then(|limit| limit.conflict_with_records(self.max_record_bytes));

        let describe = |name: &str| admin.inner().fetch_metadata(Some(name), TIMEOUT);
        let answers = [describe(&self.name)?, describe(&self.writers_topic())?];
        let shortage = topics::redundancy(&answers).and_then(Redundancy::shortage);
        Ok(conflict.or(shortage))
    }
}

impl Broker for KafkaTopic {
    type Writer = TopicWriter;

    fn connect(&self, name: &str) -> Result<TopicWriter, SeamError> {
        // librdkafka allocates a block for each record, and frees them all at the end of a transaction.
        keep_freed_memory_of_c_libraries();
        TopicWriter::connect(self, name).map_err(seam_error)
    }

    fn list(&self, out: &mut Lister) -> Result<(), SeamError> {
        reader::list(self, out).map_err(seam_error)
    }

    fn warning(&self) -> Result<Option<String>, SeamError> {
        self.read_warning().map_err(seam_error)
    }
}

fn seam_error(error: anyhow::Error) -> SeamError {
    SeamError::new(ErrorKind::Io, format!("{error:#}"))
}

/// The partition that the Java client would choose for the head of `key`.
fn partition_of(key: &[u8], partitions: i32) -> i32 {
    let hash = murmur32(&RecordKey::head_of(key), MURMUR_SEED);
    (hash.cast_signed() & i32::MAX) % partitions
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_hashed_as_by_the_java_client() {
        // From `UtilsTest.testMurmur2` of Apache Kafka.
        for (key, hash) in [
            ("21", -973_932_308),
            ("foobar", -790_332_482),
            ("abc", 479_470_107),
        ] {
            assert_eq!(partition_of(key.as_bytes(), i32::MAX), hash & i32::MAX);
        }
        let head = br#"{"payload":{"db":0,"key":"k","part":0}}"#;
        let part = br#"{"payload":{"db":0,"key":"k","part":7}}"#;
        assert_eq!(partition_of(head, 1000), partition_of(part, 1000));
    }
}
