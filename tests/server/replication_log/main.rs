//! Changes travel through a log of NATS JetStream or Kafka: followers have the data of their primary, whatever happens to
//! the log, to its servers and to the primary.

#![forbid(unsafe_code)]

mod bad_logs;
mod broker_settings;
mod cdc;
mod cdc_consumers;
mod failures;
mod group;
mod journal;
mod kafka;
mod limits;
mod log;
mod migration;
mod quorum;
mod random_failovers;
mod random_failures;
mod recovery;
mod restarts;
mod security;
mod shard;
mod two_primaries;
