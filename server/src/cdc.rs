//! Opens the sink for change data capture that `cdc-url` names.

use crate::backends::SinkEntry;
use crate::replication_log::BrokerKind;
use anyhow::{Context as _, Result};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_config::{Cdc, Config};
use dovetail_seam::cdc::ChangeSink;
use std::sync::Arc;

/// Opens a sink for an address.
type Open = fn(&str, &Cdc, Arc<Waker>) -> Result<Box<dyn ChangeSink>>;

const BUILT_IN: &[(BrokerKind, Open)] = &[
    #[cfg(feature = "jetstream")]
    (BrokerKind::JetStream, |url, config, waker| {
        let topic = dovetail_jetstream::NatsTopic::new(url, config)?;
        Ok(Box::new(dovetail_cdc::BrokerSink::new(topic, waker)))
    }),
    #[cfg(feature = "kafka")]
    (BrokerKind::Kafka, |url, config, waker| {
        let topic = dovetail_kafka::KafkaTopic::new(url, config)?;
        Ok(Box::new(dovetail_cdc::BrokerSink::new(topic, waker)))
    }),
];

/// Opens the sink that the configuration asks for. The sinks in `added` take precedence over the built-in ones.
///
/// # Errors
/// When the address is invalid, or this program was built without the client library for it.
pub(crate) fn open(
    config: &Config,
    added: &[SinkEntry],
    waker: &Arc<Waker>,
) -> Result<Option<Box<dyn ChangeSink>>> {
    if config.cdc.url.is_empty() {
        return Ok(None);
    }
    let url = String::from_utf8_lossy(config.cdc.url.expose());
    let waker = Arc::clone(waker);

    let scheme = url.split_once("://").map(|(scheme, _)| scheme);
    if let Some(entry) = added.iter().find(|entry| scheme == Some(entry.scheme)) {
        return (entry.open)(&config.cdc, waker, entry.tunable().values(config))
            .map(Some)
            .context("Can't open the sink in cdc-url");
    }

    let open = BrokerKind::of(&url).choose("cdc-url", BUILT_IN)?;
    open(&url, &config.cdc, waker)
        .map(Some)
        .context("cdc-url is invalid")
}
