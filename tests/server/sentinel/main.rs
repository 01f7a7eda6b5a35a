//! Tests of Sentinel with real processes: failovers, groups of Dovetail and Redis sentinels, configuration
//! files and replies.

#![forbid(unsafe_code)]

mod client_libraries;
mod configuration;
mod empty_servers;
mod encrypted;
mod failover;
mod group;
mod load;
mod partition;
mod replies;
mod requested_failover;
mod strangers;
mod trust;
mod under_load;
mod users;
