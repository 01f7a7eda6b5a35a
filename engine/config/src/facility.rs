//! The facilities that directives need from the program around the engine.
//! A program that embeds the server or the engine may lack some of them.

use super::error::{ConfigError, Unsupported};
use super::{Config, Directive, SavePoints, all};

/// Something outside of the engine without which some directives have no effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Facility {
    /// An allocator that counts the memory in use.
    MemoryCounter,
    /// A process that the server has for itself.
    OwnProcess,
    /// The host of the server, which writes the log and changes settings of the kernel.
    ServerHost,
    /// An event loop with sockets.
    Network,
    /// A persistence backend.
    Persistence,
    /// A store for cold values.
    ColdStore,
    /// A cluster bus.
    ClusterBus,
    /// A replication link.
    ReplicationLink,
    /// A sink for change data capture.
    ChangeSink,
}

impl Facility {
    /// The directives that need it. A `*` stands for the rest of a name.
    const fn directives(self) -> &'static [&'static str] {
        match self {
            Self::MemoryCounter => &["maxmemory"],
            Self::OwnProcess => &[
                "daemonize",
                "pidfile",
                "supervised",
                "proc-title-template",
                "server-cpulist",
                "bio-cpulist",
                "aof-rewrite-cpulist",
                "bgsave-cpulist",
            ],
            Self::ServerHost => &[
                "logfile",
                "syslog-enabled",
                "oom-score-adj",
                "hide-user-data-from-log",
                "disk",
            ],
            Self::Network => &[
                "port",
                "metrics-port",
                "quorum-discovery-port",
                "unixsocket",
                "tls-*",
                "poller",
                "busy-poll-us",
                "io-uring-*",
                "io-threads",
                "replicaof",
                "quorum-members",
            ],
            Self::Persistence => &["save", "appendonly", "history-retention"],
            Self::ColdStore => &["tiering", "tiered-store"],
            Self::ClusterBus => &["cluster-enabled"],
            Self::ReplicationLink => &["replication-log", "replication-link"],
            Self::ChangeSink => &["cdc-url"],
        }
    }

    /// The error text: it names the missing facility, and tells the programmer how to provide it.
    const fn advice(self) -> &'static str {
        match self {
            Self::MemoryCounter => {
                "This engine cannot measure its memory usage, so it cannot enforce a limit. For a server, add \
                 `#[global_allocator] static ALLOCATOR: dovetail_db::CountingAllocator = dovetail_db::CountingAllocator;` \
                 to the program. An embedded engine needs a `host` that implements `counts_memory` and \
                 `used_memory`."
            }
            Self::OwnProcess => {
                "This server runs inside another program, and does not change that program's process. Remove this \
                 setting, or run the server with `main_with`."
            }
            Self::ServerHost => {
                "An embedded engine leaves logging and process settings to its `host`. Remove this setting, or use \
                 `Server`."
            }
            Self::Network => {
                "An embedded engine has no sockets. Remove this setting, or use `Server`."
            }
            Self::Persistence => {
                "This engine has no persistence. Set `persistence` and `disk` in its `EngineOptions`, or use \
                 `Server`."
            }
            Self::ColdStore => {
                "This engine has no store for cold values. Set `cold` in its `EngineOptions`, or use `Server`."
            }
            Self::ClusterBus => {
                "This engine has no cluster bus. Remove this setting, or use `Server`."
            }
            Self::ReplicationLink => {
                "This engine has no replication link. Set `replication_link` in its `EngineOptions`, or use `Server`."
            }
            Self::ChangeSink => {
                "This engine has no sink for change data capture. Set `change_sink` in its `EngineOptions`, or use `Server`."
            }
        }
    }

    fn is_needed_by(self, row: &Directive) -> bool {
        self.directives()
            .iter()
            .any(|name| match name.strip_suffix('*') {
                Some(prefix) => row.name.starts_with(prefix),
                None => row.name == *name,
            })
    }

    /// Turns off the directives that need it, and that `config` has on only by default.
    fn turn_off_defaults(self, config: &mut Config) {
        match self {
            Self::Network if config.network.port == Config::default().network.port => {
                config.network.port = 0;
            }
            Self::Persistence if config.persistence.save == Config::default().persistence.save => {
                config.persistence.save = SavePoints(Vec::new());
            }
            _ => {}
        }
    }
}

impl Config {
    /// Declares that the program lacks `facility`. From now on, [`Self::set`] and [`Self::check`] refuse the values that need it.
    pub fn declare_missing(&mut self, facility: Facility) {
        facility.turn_off_defaults(self);
        self.missing.push(facility);
    }

    /// Checks a configuration whose fields a program has set, as [`Self::load`] checks a file.
    ///
    /// # Errors
    /// For the first value that needs a missing feature or facility, or contradicts another one.
    pub fn check(&self) -> Result<(), Unsupported> {
        for row in all() {
            row.check_feature(self).map_err(|reason| Unsupported {
                directive: row.name,
                reason,
            })?;
        }
        match self.conflict() {
            Some((directive, why)) => Err(Unsupported {
                directive,
                reason: ConfigError::Invalid(why),
            }),
            None => Ok(()),
        }
    }

    /// Refuses the value of `row` if it needs a facility that is missing.
    pub(super) fn check_facilities(&self, row: &Directive) -> Result<(), ConfigError> {
        for facility in self
            .missing
            .iter()
            .filter(|facility| facility.is_needed_by(row))
        {
            let mut off = Self::default();
            facility.turn_off_defaults(&mut off);
            if !row.has_same_value(self, &off) {
                return Err(ConfigError::Missing(facility.advice()));
            }
        }
        Ok(())
    }
}
