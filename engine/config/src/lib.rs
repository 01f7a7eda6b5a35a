//! The configuration: a table of all directives, and one struct with typed fields per group of directives.
//!
//! The rest of the program reads plain fields, such as `config.limits.maxclients`. The table in
//! `directives/` has the name, syntax, default and description of each directive. Parsing, CONFIG GET, SET
//! and REWRITE, `dovetail.conf` and `docs/reference/config.md` use this table. This module reads and writes text only;
//! the server opens the files.
//!
//! Units: field names end in `_secs`, `_ms`, `_us`, `_minutes` or `_bytes`. Sizes without a unit are bytes.
//! Source: the public documentation of redis.conf, and the ranges and error texts of running servers.
//!
//! Invariant: every accepted directive takes effect, unless it only tunes Redis internals. A directive is rejected if
//! it needs something that the engine's options or the embedding program do not provide, such as a network
//! ([`Facility`]).

#![forbid(unsafe_code)]

mod backend;
mod choice;
mod default_aof;
mod directive;
mod directives;
mod document;
mod error;
mod events;
mod eviction;
mod facility;
mod get_set;
mod history;
mod host_names;
pub mod invisible;
mod lists;
mod load;
mod members;
mod memory_limit;
mod modules;
mod number;
mod parameters;
mod passwords;
mod rewrite;
mod setting;
mod subnet;
mod suggest;
pub mod text;
mod tiering;

use std::collections::{BTreeMap, BTreeSet};

pub use backend::{BackendName, Selector};
pub use choice::{
    AppendFsync, BloomFormat, Choice, ChunkEncoding, ClusterConfigSave, Compression, DisklessLoad,
    DuplicatePolicy, EndpointType, ExpiryCycle, Locality, LogFormat, LogLevel, LogTimestamp,
    OnSearchTimeout, OomScoreAdj, Permission, PropagationError, PubsubDefault, RdbFormat,
    RdbVersionCheck, SanitizePayload, Scorer, SnapshotMethod, Supervision, SyslogFacility,
    TlsAuthClients, TlsCheckHostnames, TlsClientUser,
};
pub use directive::{Apply, Directive, Effect, Mutability, Visibility};
pub use directives::cdc::Cdc;
pub use directives::cluster::Cluster;
pub use directives::compression::ValueCompression;
pub use directives::encodings::{Encodings, SliceSize};
pub use directives::limits::Limits;
pub use directives::logging::Logging;
pub use directives::memory::Memory;
pub use directives::network::Network;
pub use directives::observe::Observe;
pub use directives::persistence::Persistence;
pub use directives::process::Process;
pub use directives::replication::Replication;
pub use directives::search::Search;
pub use directives::security::{NO_ROLES, Security};
pub use directives::sketches::{Fraction, Sketches};
pub use directives::startup::{Declarations, Rename, Renames, Startup};
pub use directives::test_aids::TestAids;
pub use directives::tiered::Tiered;
pub use directives::timeseries::{AGGREGATORS, Compaction, TimeSeries};
pub use directives::tls::Tls;
pub use directives::{all, find};
pub use document::{render_default_conf, render_help, render_ignored, render_markdown};
pub use error::{BusPortError, ConfigError, SetError, UnknownBackend, Unsupported};
pub use events::EventClasses;
pub use eviction::DatabasePolicies;
pub use facility::Facility;
pub use get_set::{Changes, matching};
pub use history::{HistoryLimits, HistoryRetention};
pub use lists::{
    Addresses, ClaimedVersion, ClientClass, MAX_BIND_ADDRESSES, OomScores, OutputLimit,
    OutputLimits, Percentiles, ReplicaOf, STANDARD_OUTPUT_LIMITS, SavePoint, SavePoints,
    ShutdownOptions, SlotStats,
};
pub use load::{ConfigSource, FATAL_HEADLINE, LoadError};
pub use members::{MemberAddress, MemberList};
pub use memory_limit::MemoryLimit;
pub use number::{memory_text, parse_memory};
pub use parameters::{BackendParameters, ParameterSetting};
pub use passwords::{PasswordPlaces, Place, holds_password};
pub use rewrite::rewrite_users;
pub use setting::{
    CommandMemory, Kind, MemoryOrPercent, OrAuto, Secret, Setting, Source, SourceAddress, Text,
};
pub use subnet::Subnet;
pub use suggest::suggestion_for;

/// The version of Redis that written files and payloads name as their origin. Clients, scripts and operators
/// see the value of the directive `redis-version` instead.
pub const REDIS_VERSION: &str = "7.2.4";

/// All settings. The default is the configuration of a server without a file and options.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Config {
    /// Listening, connections and the event loop.
    pub network: Network,
    /// Limits on connections, requests, replies and client memory.
    pub limits: Limits,
    /// Passwords, users and permissions.
    pub security: Security,
    /// The process: its directory, start, shutdown and system settings.
    pub process: Process,
    /// The level, destination and format of the log.
    pub logging: Logging,
    /// The slow log, latency monitoring and keyspace notifications.
    pub observe: Observe,
    /// The memory limit, eviction, expiry and lazy freeing.
    pub memory: Memory,
    /// Cold values on disk.
    pub tiered: Tiered,
    /// Compression of values in memory.
    pub compression: ValueCompression,
    /// The sizes up to which values keep their compact encoding.
    pub encodings: Encodings,
    /// The defaults and limits of Bloom and cuckoo filters.
    pub sketches: Sketches,
    /// The defaults of time series.
    pub timeseries: TimeSeries,
    /// The defaults and limits of search.
    pub search: Search,
    /// Snapshots and the append-only file.
    pub persistence: Persistence,
    /// Replication between a primary and its replicas.
    pub replication: Replication,
    /// Change data capture.
    pub cdc: Cdc,
    /// Encrypted connections (TLS).
    pub tls: Tls,
    /// Redis Cluster, in which several servers share the keys.
    pub cluster: Cluster,
    /// Directives such as `include`, which perform an action at start instead of setting a value.
    pub startup: Startup,
    /// Directives for tests and debugging.
    pub test_aids: TestAids,
    /// The host of the primary, if Sentinel or another server has supplied it, and not the operator.
    pub supplied_primary: Option<Text>,
    /// Where `requirepass` and the default user were set at the start.
    pub password_places: PasswordPlaces,
    /// The subnets of the server's container; `None` unless it runs in the image, which has its own defaults.
    container_subnets: Option<Vec<Subnet>>,
    /// The memory limit of the process in bytes, if the host has found one.
    process_memory_limit: Option<u64>,
    /// Whether the kernel kills the process at that limit, instead of swapping or slowing it down.
    is_process_limit_hard: bool,
    /// Whether the AOF follows from a configuration that says nothing about persistence.
    default_aof: default_aof::DefaultAof,
    /// The directives whose present value the server has chosen.
    derived: rewrite::Derived,
    /// For each directive that is set in an included file: its value once the whole configuration was loaded. If the
    /// current value differs, CONFIG REWRITE writes the directive after the last `include` line.
    included: BTreeMap<&'static str, Secret>,
    /// The values that environment variables have given to directives. CONFIG REWRITE does not write them.
    from_environment: BTreeMap<&'static str, Secret>,
    /// The names in the lines that have set a directive of an ignored group, such as `search-workers` for `search-*`.
    ignored_in_groups: BTreeSet<String>,
    /// The names that the directives which select a backend take.
    backends: backend::Registered,
    /// The facilities that the program around the engine lacks.
    missing: Vec<Facility>,
}

impl Config {
    /// The defaults of the image, for a container with these `subnets`.
    #[must_use]
    pub fn in_container(subnets: Vec<Subnet>) -> Self {
        let mut config = Self {
            container_subnets: Some(subnets),
            ..Self::default()
        };
        // Other containers must be able to connect. While the value is derived, the image still refuses public addresses.
        config.network.protected_mode = false;
        config.set_derived("protected-mode", true);
        config
    }

    /// Whether the server runs in the container image.
    #[must_use]
    pub const fn is_in_container(&self) -> bool {
        self.container_subnets.is_some()
    }

    /// The addresses to listen on if no line sets `bind`: all addresses if `requirepass` is set, ACL users are
    /// configured, or `protected-mode` is off; otherwise only the loopback addresses.
    #[must_use]
    pub fn default_bind(&self) -> Addresses {
        let is_open = self.security.requirepass.is_empty() && self.security.first_user().is_none();
        if is_open && self.network.protected_mode {
            Addresses::this_machine()
        } else {
            Addresses::everywhere()
        }
    }

    /// The names of the directives that are set to a non-default value although this version ignores them.
    #[must_use]
    pub fn ignored_directives(&self) -> Vec<&str> {
        let default = Self::default();
        let is_idle = |row: &Directive| {
            matches!(row.effect, Effect::Ignored(_)) && !row.has_same_value(self, &default)
        };
        all()
            .filter(|row| is_idle(row) && !row.is_ignored_group())
            .map(|row| row.name)
            .chain(self.ignored_in_groups.iter().map(String::as_str))
            .collect()
    }
}

#[cfg(test)]
mod tests;
