//! Creates topics, and reads their settings.

use crate::client::TIMEOUT;
use crate::connection_error::name_missing_acl;
use anyhow::Result;
use dovetail_log::Retention;
use rdkafka::admin::{
    AdminClient, AdminOptions, ConfigResource, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::client::DefaultClientContext;
use rdkafka::error::{KafkaError, RDKafkaErrorCode as Code};
use std::time::Duration;

/// The number of copies of each topic, if the cluster has enough brokers.
const COPIES: i32 = 3;
/// Kafka's default for `retention.ms`.
const DEFAULT_RETENTION: Duration = Duration::from_hours(7 * 24);

pub(crate) type Admin = AdminClient<DefaultClientContext>;

/// Creates a topic with as many copies as the cluster accepts, up to [`COPIES`]. Another server may have been faster.
///
/// Only the controller knows how many brokers there are: the metadata leaves out those that are down.
pub(crate) async fn create(
    admin: &Admin,
    name: &str,
    partitions: i32,
    settings: &[(&str, &str)],
) -> Result<()> {
    let options = AdminOptions::new()
        .request_timeout(Some(TIMEOUT))
        .operation_timeout(Some(TIMEOUT / 2));

    let mut copies = COPIES;
    loop {
        let mut new = NewTopic::new(name, partitions, TopicReplication::Fixed(copies))
            .set("unclean.leader.election.enable", "false");
        if copies == COPIES {
            new = new.set("min.insync.replicas", "2");
        }
        new.config.extend_from_slice(settings);

        match admin.create_topics([&new], &options).await?.pop() {
            Some(Err((_, Code::InvalidReplicationFactor))) if copies > 1 => copies -= 1,
            Some(Err((_, code))) if code != Code::TopicAlreadyExists => {
                return Err(name_missing_acl(KafkaError::AdminOp(code)));
            }
            _ => return Ok(()),
        }
    }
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
