//! Opens the external log that carries writes to other servers (`replication-log`).

use anyhow::Result;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_config::Replication;
use dovetail_seam::replication::ReplicationLink;
use std::sync::Arc;

/// Opens the replication links that the configuration asks for.
///
/// # Errors
/// When the address is invalid, or this program was built without the client library for it.
pub(crate) fn open(
    config: &Replication,
    waker: &Arc<Waker>,
) -> Result<Vec<Box<dyn ReplicationLink>>> {
    if config.replication_log.is_empty() {
        Ok(Vec::new())
    } else {
        connect(config, waker)
    }
}

#[cfg(feature = "jetstream")]
fn connect(config: &Replication, waker: &Arc<Waker>) -> Result<Vec<Box<dyn ReplicationLink>>> {
    let addresses = String::from_utf8_lossy(config.replication_log.expose());
    let name = config.replication_log_name.to_text();
    let link = dovetail_log::LogLink::start::<dovetail_jetstream::JetStream>(
        &addresses,
        &name,
        Arc::<Waker>::clone(waker),
    )?;
    Ok(vec![Box::new(link)])
}

#[cfg(not(feature = "jetstream"))]
fn connect(_: &Replication, _: &Arc<Waker>) -> Result<Vec<Box<dyn ReplicationLink>>> {
    Err(anyhow::anyhow!(
        "replication-log needs the client of NATS, which this program was built without. The packages have it; with \
         cargo, build with `--features jetstream`"
    ))
}
