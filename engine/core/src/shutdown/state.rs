//! How far the shutdown of the process has got.

use dovetail_base::Micros;
use dovetail_config::ShutdownOptions;
use dovetail_seam::error::{ErrorKind, SeamError};

/// Whether the event loop goes on.
#[derive(Debug, Default)]
enum Phase {
    #[default]
    Running,
    /// The process ends after this iteration.
    Requested,
    /// The event loop may end.
    Done,
    /// The event loop ends because of this error.
    Failed(SeamError),
}

/// A shutdown that waits until all replicas have all changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingShutdown {
    pub(super) options: ShutdownOptions,
    pub(super) deadline: Micros,
    /// The replication offset at which the final snapshot began. `None` if it has not begun.
    pub(super) saved_at: Option<u64>,
}

impl PendingShutdown {
    /// When the wait ends.
    pub(crate) const fn deadline(&self) -> Micros {
        self.deadline
    }
}

/// The state of the shutdown.
#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    phase: Phase,
    pub(super) pending: Option<PendingShutdown>,
    /// The shutdown that a signal has asked for while a script was suspended, or changes of the primary were waiting.
    pub(super) deferred: Option<ShutdownOptions>,
    /// The shutdown that waits until the first rewrite has made the AOF complete.
    pub(super) after_rewrite: Option<ShutdownOptions>,
}

impl Shutdown {
    /// Whether the event loop goes on after this iteration. A shutdown may be pending.
    pub(crate) const fn is_running(&self) -> bool {
        matches!(self.phase, Phase::Running)
    }

    /// Whether the process ends after this iteration: no further request is run.
    pub(crate) const fn is_requested(&self) -> bool {
        matches!(self.phase, Phase::Requested)
    }

    /// Whether the event loop may end.
    pub(crate) const fn is_finished(&self) -> bool {
        matches!(self.phase, Phase::Done | Phase::Failed(_))
    }

    /// The error that ends the event loop.
    pub(crate) const fn error(&self) -> Option<&SeamError> {
        match &self.phase {
            Phase::Failed(error) => Some(error),
            _ => None,
        }
    }

    /// The message of that error.
    pub(crate) fn failure(&self) -> Option<&str> {
        self.error().map(SeamError::message)
    }

    /// The shutdown that waits for the replicas.
    pub(crate) const fn pending(&self) -> Option<PendingShutdown> {
        self.pending
    }

    /// Whether the final snapshot of that shutdown has begun, at the replication offset `offset`.
    pub(super) fn has_last_save(&self, offset: u64) -> bool {
        self.pending.and_then(|pending| pending.saved_at) == Some(offset)
    }

    /// Ends the event loop with an error of the kind [`ErrorKind::Io`].
    pub(crate) fn fail(&mut self, why: String) {
        self.fail_with(SeamError::new(ErrorKind::Io, why));
    }

    /// Ends the event loop with `error`.
    pub(crate) fn fail_with(&mut self, error: SeamError) {
        self.phase = Phase::Failed(error);
    }

    pub(super) fn request(&mut self) {
        self.phase = Phase::Requested;
    }

    pub(super) fn finish(&mut self) {
        self.phase = Phase::Done;
    }
}
