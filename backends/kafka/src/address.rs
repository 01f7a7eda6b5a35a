//! The value of `replication-log` for Kafka, and the settings of librdkafka that follow from it.

use crate::client::Topic;
use crate::connection_error::ConnectionError;
use crate::security;
use anyhow::{Context as _, Result, bail, ensure};
use dovetail_log::MessageLimit;
use percent_encoding::percent_decode_str;
use rdkafka::ClientConfig;
use rdkafka::config::RDKafkaLogLevel;
use rdkafka::error::KafkaError;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

const SHAPE: &str = "a Kafka address must be kafka://host:port, several separated by commas, and may end with \
    ?property=value&property=value";

/// The property with which librdkafka limits the size of a message.
const MESSAGE_LIMIT: &str = "message.max.bytes";
/// How much a consumer fetches at a time.
const FETCH_BYTES: u64 = 1 << 20;

/// Other names of the properties that this crate reads or sets. If both names were set, either value could win.
const ALIASES: [(&str, &str); 5] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("request.required.acks", "acks"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("delivery.timeout.ms", "message.timeout.ms"),
    ("sasl.mechanisms", "sasl.mechanism"),
];

/// The brokers, the properties that the operator has chosen for librdkafka, and the name of the log.
#[derive(Clone)]
pub struct Address {
    config: ClientConfig,
    name: String,
    /// False with `dovetail.commit=false`, for a broker that lacks the request EndTxn. A transaction then never ends.
    pub(crate) commits: bool,
    /// Whether the brokers have ever answered a client with these properties. Clones share it.
    has_worked: Arc<AtomicBool>,
}

impl fmt::Debug for Address {
    /// Leaves out the properties, which may have a password.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_tuple("Address").field(&self.name).finish()
    }
}

impl Address {
    /// Parses `kafka://HOST:PORT,...?KEY=VALUE&...`. The values are percent-decoded. The properties go to librdkafka,
    /// except for `dovetail.commit`. No error quotes the text, because it may contain a password.
    pub(crate) fn parse(text: &str, name: &str) -> Result<Self> {
        let (brokers, properties) = text.split_once('?').unwrap_or((text, ""));
        let brokers = brokers.split(',').map(|broker| {
            let broker = broker.trim().strip_prefix("kafka://");
            let is_plain = |broker: &&str| !broker.is_empty() && !broker.contains(['@', '/']);
            broker.filter(is_plain).context(SHAPE)
        });

        let mut config = ClientConfig::new();
        config
            .set(
                "bootstrap.servers",
                brokers.collect::<Result<Vec<_>>>()?.join(","),
            )
            .set("client.id", "dovetail")
            // A primary must be connected again before another server has given up waiting for its answer.
            .set("reconnect.backoff.max.ms", "500")
            .set("socket.keepalive.enable", "true")
            .set("socket.nagle.disable", "true");

        let mut commits = true;
        let mut previous = "";
        for property in properties.split('&').filter(|text| !text.is_empty()) {
            let (key, value) = property.split_once('=').context(SHAPE)?;
            let value = percent_decode_str(value).decode_utf8().ok();
            let value = value.context("a property is not valid UTF-8. Write a % in it as %25")?;
            if key == "dovetail.commit" {
                commits = value
                    .parse()
                    .context("dovetail.commit must be true or false")?;
            } else {
                check_property(key, &value, previous)?;
                let alias = ALIASES.iter().find(|(alias, _)| *alias == key);
                config.set(alias.map_or(key, |(_, name)| name), value);
            }
            previous = key;
        }

        security::check(&config)?;
        security::find_system_authorities(&mut config);
        let address = Self {
            config,
            name: name.to_owned(),
            commits,
            has_worked: Arc::default(),
        };

        address.ensure_kept_in(&address.consumer_config())?;
        address.ensure_kept_in(&address.writer_config())?;
        for key in ["debug", "log_level"] {
            ensure!(
                address.config.get(key).is_none(),
                "{key} has no effect, because the server does not keep the log of librdkafka"
            );
        }
        Ok(address)
    }

    /// Fails if the settings of a client have replaced a property that the operator has chosen.
    pub(crate) fn ensure_kept_in(&self, client: &ClientConfig) -> Result<()> {
        for key in self.config.config_map().into_keys() {
            ensure!(
                client.get(key) == self.config.get(key),
                "the server sets the property {key} itself, so remove it from the address"
            );
        }
        Ok(())
    }

    /// A place for the connection errors of a new producer.
    pub(crate) fn connection_error(&self) -> ConnectionError {
        ConnectionError::new(Arc::clone(&self.has_worked))
    }

    /// The number of different brokers in the address.
    pub(crate) fn broker_count(&self) -> usize {
        let brokers = self.config.get("bootstrap.servers").unwrap_or_default();
        brokers.split(',').collect::<BTreeSet<_>>().len()
    }

    /// The limit that the operator has given to librdkafka, if any.
    pub(crate) fn message_limit(&self) -> Option<MessageLimit> {
        Some(MessageLimit {
            bytes: self.config.get(MESSAGE_LIMIT)?.parse().ok()?,
            setting: MESSAGE_LIMIT,
        })
    }

    pub(crate) fn topic(&self, topic: Topic) -> String {
        let ending = match topic {
            Topic::Changes => "changes",
            Topic::Snapshots => "snapshots",
            Topic::Requests => "requests",
        };
        format!("{}.{ending}", self.name)
    }

    /// The settings of all clients. The methods below add those that the operator cannot change.
    pub(crate) fn config(&self) -> ClientConfig {
        let mut config = self.config.clone();
        // A topic that the broker creates by itself would have the wrong settings.
        config.set("allow.auto.create.topics", "false");
        config
    }

    pub(crate) fn consumer_config(&self) -> ClientConfig {
        // librdkafka refuses a consumer that fetches less than its limit on a message.
        let fetch_bytes = self
            .message_limit()
            .map_or(FETCH_BYTES, |limit| limit.bytes.max(FETCH_BYTES));

        let mut config = self.config();
        config
            // librdkafka needs the name of a group. No consumer joins it, or commits an offset.
            .set("group.id", format!("{}.readers", self.name))
            .set("enable.auto.commit", "false")
            .set("isolation.level", "read_uncommitted")
            .set("auto.offset.reset", "error")
            .set("enable.partition.eof", "true")
            .set("fetch.wait.max.ms", "100")
            .set("fetch.max.bytes", fetch_bytes.to_string())
            .set("queued.max.messages.kbytes", "8192")
            .set("fetch.queue.backoff.ms", "10");
        config
    }

    pub(crate) fn producer_config(&self) -> ClientConfig {
        let mut config = self.config();
        config
            .set("acks", "all")
            // The publisher has already collected changes for each message.
            .set("linger.ms", "0")
            .set("message.timeout.ms", "10000")
            // `ConnectionError` needs the lines about closed connections.
            .set_log_level(RDKafkaLogLevel::Info);
        config
    }

    pub(crate) fn writer_config(&self) -> ClientConfig {
        let mut config = self.producer_config();
        config.set("transactional.id", format!("{}.primary", self.name));
        config
    }
}

/// Lets librdkafka check a property now, so that a mistake fails the start. `previous` is the key before it.
fn check_property(key: &str, value: &str, previous: &str) -> Result<()> {
    let why = match ClientConfig::new().set(key, value).create_native_config() {
        Ok(_) => return Ok(()),
        Err(KafkaError::ClientConfig(_, why, _, _)) => why,
        Err(_) => bail!(SHAPE),
    };

    // If a password contains `&`, its rest looks like a property.
    if previous.ends_with("password") {
        bail!(
            "the property after {previous} is invalid. If the password contains &, write it as %26"
        );
    }
    if why.contains(value) {
        bail!("librdkafka refuses the property {key}, or its value");
    }
    bail!("librdkafka refuses the property {key}: {}", why.trim());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_brokers_and_properties() {
        let text = "kafka://a:1, kafka://b:2?client.id=x&acks=all&client.rack=a=b%26c";
        let address = Address::parse(text, "shop").unwrap();
        let config = address.writer_config();
        assert_eq!(config.get("bootstrap.servers"), Some("a:1,b:2"));
        assert_eq!(config.get("client.id"), Some("x"));
        assert_eq!(config.get("client.rack"), Some("a=b&c"));
        assert_eq!(config.get("acks"), Some("all"));
        assert_eq!(config.get("transactional.id"), Some("shop.primary"));
        assert_eq!(address.topic(Topic::Changes), "shop.changes");
    }

    #[test]
    fn an_error_names_the_mistake_and_shows_no_password() {
        let refuses = |text: &str, mistake: &str| {
            let error = format!("{:#}", Address::parse(text, "shop").unwrap_err());
            assert!(error.contains(mistake), "{text}: {error}");
            assert!(!error.contains("secret"), "{error}");
        };
        refuses("kafka://", SHAPE);
        refuses("kafka://a:1,nats://secret", SHAPE);
        refuses("kafka://user:secret@a:1", SHAPE);

        for (properties, mistake) in [
            ("secret", SHAPE),
            ("pasword=secret", "the property pasword"),
            ("sasl.password=a&secret=b", "write it as %26"),
            ("security.protocol=secret", "the property security.protocol"),
            ("sasl.jaas.config=secret", "JAAS"),
            ("sasl.password=secret", "sasl.password has no effect"),
            ("sasl.password=secret%ff", "as %25"),
            ("acks=0", "sets the property acks itself"),
            ("request.required.acks=0", "sets the property acks itself"),
            ("group.id=secret", "sets the property group.id itself"),
            ("debug=all", "debug has no effect"),
            (
                "enable.ssl.certificate.verification=true",
                "verification has no effect",
            ),
            (
                "security.protocol=sasl_ssl&sasl.kerberos.principal=secret",
                "Kerberos and OAuth are not supported",
            ),
            (
                "security.protocol=ssl&ssl.certificate.location=Cargo.toml",
                "needs both",
            ),
            ("ssl.ca.location=.", "ssl.ca.location has no effect"),
            (
                "security.protocol=SSL&ssl.key.location=secret",
                "cannot read the file in ssl.key.location",
            ),
            (
                "security.protocol=sasl_ssl",
                "sasl.mechanism must be one of",
            ),
            (
                "security.protocol=sasl_ssl&sasl.mechanism=GSSAPI",
                "sasl.mechanism must be one of",
            ),
            (
                "security.protocol=sasl_ssl&sasl.mechanism=PLAIN&sasl.password=secret",
                "needs the property sasl.username",
            ),
        ] {
            refuses(&format!("kafka://a:1?{properties}"), mistake);
        }
    }
}
