//! Creates topics, and reads their settings.

use crate::address::Address;
use crate::client::TIMEOUT;
use crate::connection_error::name_missing_acl;
use anyhow::{Result, ensure};
use dovetail_log::{COPIES, MessageLimit, Redundancy, Retention};
use rdkafka::admin::{
    AdminClient, AdminOptions, ConfigResource, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use rdkafka::metadata::{Metadata, MetadataTopic};
use std::time::Duration;

/// Kafka's default for `retention.ms`.
const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);
const ADD_REPLICAS: &str = "Add replicas to each topic with kafka-reassign-partitions.sh. With three, also set min.insync.replicas=2";

pub(crate) type Admin = AdminClient<DefaultClientContext>;

/// Creates a topic with as many copies as the cluster accepts, up to [`COPIES`]. Another server may have been faster.
///
/// Only the controller knows how many brokers there are: the metadata leaves out those that are down. In a new cluster, even
/// the controller knows only those that have started, so this fails until it knows as many as the `address` names.
pub(crate) async fn create(
    admin: &Admin,
    address: &Address,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<()> {
    let options = AdminOptions::new()
        .request_timeout(Some(TIMEOUT))
        .operation_timeout(Some(TIMEOUT / 2));

    let needed = address.broker_count().min(COPIES);
    let mut copies = COPIES;
    loop {
        let mut new = NewTopic::new(
            name,
            partitions,
            TopicReplication::Fixed(copies.try_into()?),
        )
        .set("unclean.leader.election.enable", "false");
        if copies == COPIES {
            new = new.set("min.insync.replicas", "2");
        }
        new.config.extend_from_slice(settings);

        match admin.create_topics([&new], &options).await?.pop() {
            Some(Err((_, Code::InvalidReplicationFactor))) => {
                ensure!(
                    copies > needed,
                    "the cluster has too few brokers for {needed} replicas, so start all that the address names, or remove \
                     the others from it"
                );
                copies -= 1;
            }
            Some(Err((_, code))) if code != Code::TopicAlreadyExists => {
                return Err(name_missing_acl(KafkaError::AdminOp(code)));
            }
            _ => return Ok(()),
        }
    }
}

/// The number of replicas of the partition that has the fewest, and the number of brokers that run.
pub(crate) fn redundancy(answers: &[Metadata]) -> Option<Redundancy> {
    let topics = answers.iter().flat_map(Metadata::topics);
    let partitions = topics.flat_map(MetadataTopic::partitions);
    Some(Redundancy {
        copies: partitions.map(|it| it.replicas().len()).min()?,
        brokers: answers.last()?.brokers().len(),
        remedy: ADD_REPLICAS,
    })
}

/// The settings of a topic.
#[derive(Debug, Default)]
pub(crate) struct Settings(Option<ConfigResource>);

impl Settings {
    /// The client drops the error of a topic, so the result is empty if the topic is new or an ACL hides its settings.
    pub(crate) async fn read(admin: &Admin, name: &str) -> Result<Self, KafkaError> {
        let options = AdminOptions::new().request_timeout(Some(TIMEOUT));
        let resource = ResourceSpecifier::Topic(name);
        let described = admin.describe_configs([&resource], &options).await?;
        Ok(Self(described.into_iter().flatten().next()))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.as_ref()?.get(name)?.value.as_deref()
    }

    /// A setting for which -1 means no limit.
    pub(crate) fn limit(&self, name: &str) -> Option<u64> {
        Some(self.get(name)?.parse().unwrap_or(u64::MAX))
    }

    /// The limit on a batch of records, if it is known.
    pub(crate) fn message_limit(&self) -> Option<MessageLimit> {
        let setting = "max.message.bytes";
        Some(MessageLimit {
            bytes: self.limit(setting)?,
            setting,
        })
    }

    /// What the topic keeps. Kafka's defaults stand in for settings that cannot be read.
    pub(crate) fn retention(&self) -> Retention {
        let millis = self.limit("retention.ms");
        Retention {
            age: millis.map_or(DEFAULT_RETENTION, Duration::from_millis),
            bytes: self.limit("retention.bytes").unwrap_or(u64::MAX),
            messages: u64::MAX,
        }
    }
}
