//! Opens the external log that carries writes to other servers (`replication-log`).

use anyhow::{Error, Result, anyhow};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_config::Replication;
use dovetail_seam::replication::ReplicationLink;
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

    /// Finds the entry for this broker. Fails if the program was built without its client.
    pub(crate) fn choose<T: Copy>(self, built_in: &[(Self, T)]) -> Result<T> {
        let found = built_in.iter().find(|(kind, _)| *kind == self);
        found.map(|(_, entry)| *entry).ok_or_else(|| self.missing())
    }

    fn missing(self) -> Error {
        match self {
            Self::JetStream => anyhow!(
                "replication-log needs the client of NATS, which this program was built without. The packages have it; \
                 with cargo, build with `--features jetstream`"
            ),
            Self::Kafka => anyhow!(
                "replication-log needs the client of Kafka, which this program was built without. The packages have \
                 it; with cargo, build with `--features kafka`"
            ),
        }
    }
}

/// Opens the replication links that the configuration asks for.
///
/// # Errors
/// When the address is invalid, or this program was built without the client library for it.
pub(crate) fn open(
    config: &Replication,
    waker: &Arc<Waker>,
) -> Result<Vec<Box<dyn ReplicationLink>>> {
    if config.replication_log.is_empty() {
        return Ok(Vec::new());
    }
    let addresses = String::from_utf8_lossy(config.replication_log.expose());
    let start = starter(BrokerKind::of(&addresses))?;
    let name = config.replication_log_name.to_text();
    Ok(vec![start(&addresses, &name, Arc::clone(waker))?])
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
    kind.choose(built_in)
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
