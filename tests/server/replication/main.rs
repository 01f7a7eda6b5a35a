//! Tests of replication between real processes of Dovetail and Redis, over good and bad networks.

#![forbid(unsafe_code)]

mod acknowledged_writes;
mod bad_primaries;
mod broken_links;
mod changes;
mod damaged_files;
mod discovery_port;
mod disk_backlog;
mod election;
mod empty_primaries;
mod encrypted;
mod every_poller;
mod every_write;
mod field_ttls;
mod filters;
mod idempotent_ids;
mod identity;
mod linearizable;
mod members;
mod mixed_servers;
mod new_replicas;
mod published_messages;
mod real_cuts;
mod replies;
mod role_changes;
mod scans;
mod shard;
mod skipped_writes;
mod snapshots;
mod tiering;
mod unneeded_snapshots;
mod unsupported_data;
