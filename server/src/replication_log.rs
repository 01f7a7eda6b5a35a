//! Opens the external log that carries writes to other servers (`replication-log`).

use anyhow::{Result, anyhow};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_config::Replication;
use dovetail_seam::replication::{OpenLink, ReplicationLink};
use std::sync::Arc;

/// The broker that an address names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BrokerKind {
    JetStream,
    Kafka,
}

impl BrokerKind {
    pub(crate) fn of(addresses: &str) -> Self {
        if addresses.trim_start().starts_with("kafka://") {
            Self::Kafka
        } else {
            Self::JetStream
        }
    }

    /// Finds the entry for this broker, which `directive` asks for. Fails if the program was built without its client.
    pub(crate) fn choose<T: Copy>(self, directive: &str, built_in: &[(Self, T)]) -> Result<T> {
        if let Some((_, entry)) = built_in.iter().find(|(kind, _)| *kind == self) {
            return Ok(*entry);
        }

        let (broker, feature) = match self {
            Self::JetStream => ("NATS", "jetstream"),
            Self::Kafka => ("Kafka", "kafka"),
        };
        Err(anyhow!(
            "{directive} needs the client of {broker}, which this program was built without: \
             build it with `cargo build --release --features {feature}`"
        ))
    }
}

/// Opens the link to the log, if the configuration names one.
///
/// # Errors
/// When the address is invalid, or this program was built without the client library for it.
pub(crate) fn open(config: &Replication, waker: &Arc<Waker>) -> Result<Option<OpenLink>> {
    if config.replication_log.is_empty() {
        return Ok(None);
    }
    let addresses = String::from_utf8_lossy(config.replication_log.expose());
    let start = starter(BrokerKind::of(&addresses))?;
    let name = config.replication_log_name.to_text();
    Ok(Some(OpenLink {
        link: start(&addresses, &name, Arc::clone(waker))?,
        confirms_primary: true,
    }))
}

/// Starts a link, for the addresses and the name of a log.
type Start = fn(&str, &str, Arc<Waker>) -> Result<Box<dyn ReplicationLink>>;

fn starter(kind: BrokerKind) -> Result<Start> {
    let built_in: &[(BrokerKind, Start)] = &[
        #[cfg(feature = "jetstream")]
        (
            BrokerKind::JetStream,
            start::<dovetail_jetstream::JetStream>,
        ),
        #[cfg(feature = "kafka")]
        (BrokerKind::Kafka, start::<dovetail_kafka::Kafka>),
    ];
    kind.choose("replication-log", built_in)
}

#[cfg(any(feature = "jetstream", feature = "kafka"))]
fn start<B: dovetail_log::Broker>(
    addresses: &str,
    name: &str,
    waker: Arc<Waker>,
) -> Result<Box<dyn ReplicationLink>> {
    Ok(Box::new(dovetail_log::LogLink::start::<B>(
        addresses, name, waker,
    )?))
}
