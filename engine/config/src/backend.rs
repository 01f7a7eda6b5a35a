//! Directives that select a backend by name, and the names that are registered for each of them.

use super::error::ConfigError;
use super::setting::{Kind, Setting, Source, single};
use super::{Config, Directive};
use std::fmt;
use std::sync::Arc;

/// A kind of backend that a directive selects by name. Each has its own list of registered names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector {
    /// `poller`.
    Poller,
    /// `persistence-backend`.
    Persistence,
    /// `disk`.
    Disk,
    /// `maxmemory-policy`.
    MaxmemoryPolicy,
    /// `tiered-policy`.
    TieredPolicy,
    /// `tiered-store`.
    ColdStore,
    /// `value-compression`.
    Compressor,
    /// `replication-mode`.
    AckPolicy,
    /// `replication-link`.
    Link,
}

/// The built-in links need an address, so another directive selects them.
const KAFKA_LINK: &str =
    "write 'replication-log kafka://HOST:PORT' instead, which needs the Cargo feature kafka";
const JETSTREAM_LINK: &str =
    "write 'replication-log nats://HOST:PORT' instead, which needs the Cargo feature jetstream";

impl Selector {
    /// The error for a `name` that is not among the `registered` ones.
    pub(super) fn refusal(self, name: &[u8], registered: &[String]) -> ConfigError {
        match (self, name.to_ascii_lowercase().as_slice()) {
            (Self::Link, b"kafka") => ConfigError::Missing(KAFKA_LINK),
            (Self::Link, b"nats" | b"jetstream") => ConfigError::Missing(JETSTREAM_LINK),
            _ => ConfigError::NotRegistered(registered.to_vec()),
        }
    }
}

/// The registered names of each [`Selector`]. A list is empty until its backends are registered. The lists are shared,
/// because each CONFIG SET copies the configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Registered(pub(super) [Arc<[String]>; Selector::Link as usize + 1]);

/// The value of a directive that selects a backend.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackendName(Box<str>);

impl BackendName {
    /// Lets the server choose the backend.
    pub const AUTO: &str = "auto";
    /// Selects no backend.
    pub const NONE: &str = "none";

    /// The name, as it is registered.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl From<&str> for BackendName {
    fn from(name: &str) -> Self {
        Self(name.into())
    }
}

impl PartialEq<&str> for BackendName {
    fn eq(&self, name: &&str) -> bool {
        self.as_str() == *name
    }
}

impl fmt::Display for BackendName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Setting for BackendName {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        Ok(Self(String::from_utf8_lossy(single(argv)?).into()))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        self.0.as_bytes().to_vec()
    }
}

impl Directive {
    /// The syntax of the value in words, with the backends that are registered in `config`.
    #[must_use]
    pub fn syntax(&self, config: &Config) -> String {
        match self.kind {
            Kind::Backend(selector) if !config.backend_names(selector).is_empty() => {
                format!("one of {}", config.backend_names(selector).join(", "))
            }
            kind => kind.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Locality, UnknownBackend};

    fn register(config: &mut Config, names: &[&str]) -> Result<(), UnknownBackend> {
        let names = names.iter().copied().map(String::from).collect();
        config.register_backends(Selector::Poller, names)
    }

    #[test]
    fn config_set_takes_only_registered_names_in_any_case() {
        let mut config = Config::default();
        register(&mut config, &["auto", "Mine"]).unwrap();
        let before = config.clone();
        let refused = config.set(&[(b"timeout", b"5"), (b"poller", b"x")], Locality::Local);
        let error = refused.unwrap_err().to_string();
        assert!(
            error.contains("one of the following: auto, Mine ("),
            "{error}"
        );
        assert_eq!(config, before);
        config
            .set(&[(b"poller", b"MINE")], Locality::Local)
            .unwrap();
        assert_eq!(config.network.poller, "Mine");
    }

    #[test]
    fn a_broker_as_a_link_gets_its_directive_and_its_feature() {
        for (name, advice) in [("Kafka", KAFKA_LINK), ("nats", JETSTREAM_LINK)] {
            let mut config = Config::default();
            config.replication.replication_link = name.into();
            let refused = config.register_backends(Selector::Link, vec!["none".to_owned()]);
            assert!(refused.unwrap_err().to_string().ends_with(advice));
        }
    }

    #[test]
    fn registering_again_keeps_the_order_and_checks_the_present_value() {
        let mut config = Config::default();
        register(&mut config, &["auto", "b", "gone"]).unwrap();
        register(&mut config, &["a", "b", "auto"]).unwrap();
        assert_eq!(config.backend_names(Selector::Poller), ["auto", "b", "a"]);
        config.network.poller = "b".into();
        assert_eq!(
            register(&mut config, &["auto"]).unwrap_err().to_string(),
            "poller b: argument(s) must be one of the following: auto"
        );
    }
}
