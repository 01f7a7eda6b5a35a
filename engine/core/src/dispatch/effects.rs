//! The work that a handler leaves to the dispatcher, because it runs other commands or makes the client wait.

use dovetail_command::{Wait, Waiting};
use dovetail_resp::OwnedArgs;

/// The actions that the dispatcher performs after the handler has returned.
#[derive(Debug, Default)]
pub(crate) struct Effects {
    /// A shortcut, so that the dispatcher checks only one field after most commands: true if a field other than
    /// `run_script` is set, a key with blocked clients has changed, or the client may have to stop.
    pub(super) any: bool,
    /// EVAL: run the script that the handler has prepared, before all other effects. The outcome of the script is the
    /// outcome of the command.
    pub(super) run_script: bool,
    /// EXEC: run the queued commands; their replies follow.
    pub(super) run_transaction: bool,
    /// The nanoseconds that the dispatcher spent on this command's long computation, before the command ran again.
    pub(super) computed_ns: u64,
    /// The command has no reply yet, and waits for this; see `Server::wait`.
    pub(super) wait: Option<Wait>,
    /// A rewritten request, which runs instead of the original when the blocked client is woken.
    pub(super) retry_as: Option<OwnedArgs>,
}

impl Effects {
    /// Whether the dispatcher has work after the running command, besides a script.
    #[inline]
    pub(crate) const fn any(&self) -> bool {
        self.any
    }

    /// Whether the running command goes on after its handler: it waits, or runs a transaction.
    #[inline]
    pub(super) const fn continues_command(&self) -> bool {
        self.wait.is_some() || self.run_transaction
    }

    /// Makes the dispatcher check whether the client may run its next request. Call it after closing or blocking a
    /// client, or ending the process.
    pub(crate) const fn recheck_client(&mut self) {
        self.any = true;
    }

    /// Runs the script that the handler has prepared.
    pub(crate) const fn run_script(&mut self) {
        self.run_script = true;
    }

    /// Runs the client's queued commands.
    pub(crate) const fn run_transaction(&mut self) {
        self.any = true;
        self.run_transaction = true;
    }

    /// Makes the client wait for its reply.
    pub(crate) fn wait(&mut self, wait: Wait) -> Waiting {
        debug_assert!(
            self.wait.is_none(),
            "the command waits for {:?} already",
            self.wait
        );
        self.any = true;
        self.wait = Some(wait);
        Waiting
    }

    /// Runs `request` instead of the original one when the blocked client is woken.
    pub(crate) fn retry_as(&mut self, request: OwnedArgs) {
        self.any = true;
        self.retry_as = Some(request);
    }

    /// The nanoseconds that the running command has taken in earlier iterations.
    pub(crate) const fn computed_ns(&self) -> u64 {
        self.computed_ns
    }

    /// Adds the time of earlier iterations to the statistics of the running command.
    pub(crate) const fn set_computed_ns(&mut self, nanos: u64) {
        self.any = true;
        self.computed_ns = nanos;
    }

    /// Asserts that nothing is left over for the next command.
    pub(crate) fn check(&self) {
        assert!(
            !self.any && !self.run_script,
            "the effects of a command were not carried out"
        );
    }
}
