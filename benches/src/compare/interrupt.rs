//! Ctrl-C during one of the four comparisons ends the measurements, and leaves time to show their results.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Result;
use dovetail_backends::sys::eventfd::Waker;
use dovetail_backends::sys::signal::{self, Arrived};

/// From now on, a signal only makes [`has_arrived`] true. A second Ctrl-C still ends the process.
pub(super) fn catch() -> Result<()> {
    Ok(signal::install(&Arc::new(Waker::new()?))?)
}

/// Whether the user has asked the run to end. A terminal sends Ctrl-C to the servers too, so what was being measured then is void.
pub(crate) fn has_arrived() -> bool {
    static HAS_OTHER_SIGNAL: AtomicBool = AtomicBool::new(false);

    // `arrived` resets the count by which the handler recognizes a second Ctrl-C.
    if signal::has_interrupt() {
        return true;
    }
    if signal::arrived() != Arrived::default() {
        HAS_OTHER_SIGNAL.store(true, Ordering::Relaxed);
    }
    HAS_OTHER_SIGNAL.load(Ordering::Relaxed)
}
