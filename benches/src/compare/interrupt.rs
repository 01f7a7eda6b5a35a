//! Ctrl-C or SIGTERM ends the measurements, and leaves time to restore remote servers and to show the results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, ensure};
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::signal::{self, Arrived};

/// From now on, a signal only makes [`has_arrived`] true. A second Ctrl-C before anything has asked for the first still ends
/// the process, which then seems to be stuck.
pub(crate) fn catch() -> Result<()> {
    Ok(signal::install_respecting_nohup(&Arc::new(Waker::new()?))?)
}

/// Whether the user has asked the run to end. A terminal sends Ctrl-C to the servers too, so what was being measured then is void.
pub(crate) fn has_arrived() -> bool {
    static HAS_ARRIVED: AtomicBool = AtomicBool::new(false);

    if signal::arrived() != Arrived::default() {
        HAS_ARRIVED.store(true, Ordering::Relaxed);
    }
    HAS_ARRIVED.load(Ordering::Relaxed)
}

/// Ends a load at once, so that the user has no reason to kill the process before it has cleaned up.
pub(crate) fn ensure_none() -> Result<()> {
    ensure!(!has_arrived(), "interrupted");
    Ok(())
}
