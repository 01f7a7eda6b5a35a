//! The handling of a failed send on a connection, shared by all pollers.

use super::sockets::{Conn, Output, Phase};
use dovetail_seam::poller::SystemError;

impl Conn {
    /// Handles a failed send. If the peer has gone, the kernel may still have its last input. The output is dropped then,
    /// and the connection ends when that input is read. Returns false if it must end now.
    pub(super) fn outlives(&mut self, fault: SystemError) -> bool {
        let is_gone = matches!(fault.errno, libc::EPIPE | libc::ECONNRESET);
        let goes_on = is_gone && self.phase == Phase::Open;
        if goes_on {
            self.note_fault(fault);
            self.output = Output::default();
        }
        goes_on
    }
}
