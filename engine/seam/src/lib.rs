//! The seams: the interfaces between the engine and everything outside it, one trait in each file.
//!
//! Dovetail is one executor and these four traits. The documentation of each has its contract and a complete backend.
//!
//! | trait | what it hides | backends |
//! | --- | --- | --- |
//! | [`poller::Poller`] | how to wait for sockets | select, poll, epoll, io_uring, simulated |
//! | [`persistence::Persistence`] | how the dataset is stored | rdb, aof, hybrid, checkpoint |
//! | [`eviction::EvictionPolicy`] | which key to evict when memory is full | random, ttl, lru, lfu, sieve and others |
//! | [`replication::ReplicationLink`] | how changes travel, other than directly to a replica | Kafka, NATS JetStream |
//!
//! The other seams let tests simulate the system, or belong to a single feature:
//!
//! | trait | what it hides | backends |
//! | --- | --- | --- |
//! | [`host::Host`] | the process: log, signals, listeners, children | of the server, of the simulation |
//! | [`machine::Machine`] | the program that the event loop runs | the engine, Sentinel, a benchmark's responder |
//! | [`disk::Disk`] | files and when they are durable | of the system, of the simulation |
//! | [`cold::ColdStore`] | where values lie that do not fit into memory | log, redb, memory |
//! | [`compression::Compressor`] | how a value in memory is compressed | lz4, zstd |
//! | [`replication::AckPolicy`] | how many replicas must acknowledge a write before its reply | async, quorum, all |
//! | [`cdc::ChangeSink`] | where the records of change data capture go | Kafka, NATS JetStream |
//! | [`value_type::ValueType`] | how a value is kept, saved and freed | the types of Redis, JSON, sketches, time series |
//! | [`index::FieldIndex`] | how a search finds the documents with some value | text, tags, numbers, geo points, shapes, flat, hnsw |
//!
//! A trait says what must hold, never how. Its backends do not limit or log. They report a failure with an
//! [`error::ErrorKind`], so that no caller needs to read a message.
//!
//! Beside the traits stands what each machine needs with them: the [`event_loop`] with [`busy_poll`], its [`outbound`]
//! connections, and the events of its log ([`log_event`]). A backend can declare [`parameters`] that tune it,
//! and report [`counters`] of its work.

#![forbid(unsafe_code)]

pub mod backup;
pub mod busy_poll;
pub mod cdc;
pub mod cold;
pub mod compression;
pub mod counters;
pub mod disk;
pub mod error;
pub mod event_loop;
pub mod eviction;
pub mod host;
pub mod index;
pub mod log_event;
pub mod machine;
pub mod outbound;
pub mod parameters;
pub mod persistence;
pub mod poller;
pub mod replication;
pub mod save_file;
pub mod value_type;
