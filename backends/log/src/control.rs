//! The state that the engine and the thread of the log share: the role, new connections, and reports for INFO.

use crate::fencing::{Claim, FencingState};
use crate::pipe::{EngineEnd, TaskEnd, pipe};
use dovetail_seam::poller::Wake;
use dovetail_seam::replication::{Epoch, LinkNotice, LinkRole, LinkStatus, LinkUpdate};
use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A step that keeps the log from advancing is reported as a problem once it has taken this long.
const STALL: Duration = Duration::from_secs(10);
/// The beginning of that problem.
const STALLED: &str = "The log does not advance: ";

/// The epoch of a server in this `role`, if it leads a linearizable shard.
const fn epoch_of(role: Option<LinkRole>) -> Option<Epoch> {
    match role {
        Some(LinkRole::Leader(epoch)) => Some(epoch),
        _ => None,
    }
}

#[derive(Debug)]
struct Reports {
    status: LinkStatus,
    notices: VecDeque<LinkNotice>,
    /// Connections that the engine has not accepted yet.
    opened: VecDeque<EngineEnd>,
    fencing: FencingState,
}

/// The state that the engine and the thread of the log share.
#[derive(Debug)]
pub(crate) struct Control {
    reports: Mutex<Reports>,
    /// The replication role of the server. `None` when the server shuts down.
    role: watch::Sender<Option<LinkRole>>,
    waker: Arc<dyn Wake>,
    claim_file: PathBuf,
}

impl Control {
    pub(crate) fn new(claim_file: PathBuf, waker: Arc<dyn Wake>) -> Self {
        let reports = Reports {
            status: LinkStatus {
                state: "idle",
                ..LinkStatus::default()
            },
            notices: VecDeque::new(),
            opened: VecDeque::new(),
            fencing: FencingState::new(Claim::load(&claim_file)),
        };
        Self {
            reports: Mutex::new(reports),
            role: watch::Sender::new(Some(LinkRole::Replica)),
            waker,
            claim_file,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Reports> {
        crate::lock(&self.reports)
    }

    /// Tells the thread of the log the new role of the server. `None` means that the server shuts down.
    pub(crate) fn set_role(&self, role: Option<LinkRole>) {
        if let Some(role) = role {
            self.lock().fencing.on_role(role);
        }
        self.role.send_replace(role);
    }

    /// Reads or changes what this server knows about other primaries of the log.
    pub(crate) fn with_fencing<T>(&self, visit: impl FnOnce(&mut FencingState) -> T) -> T {
        visit(&mut self.lock().fencing)
    }

    /// Notes what this server is about to write to the log, also for its next start.
    pub(crate) fn claim(&self, claim: Claim) {
        self.lock().fencing.on_admitted(claim);
        if let Err(error) = claim.store(&self.claim_file) {
            let path = self.claim_file.display();
            let text = format!(
                "Cannot write {path}: {error}. After a crash, the log may refuse this server"
            );
            self.warn(text);
        }
    }

    /// Waits until the server is a primary (if `is_primary`) or a replica (if not). Also returns if the server shuts
    /// down.
    pub(crate) async fn until_primary(&self, is_primary: bool) {
        let mut changes = self.role.subscribe();
        let is_reached = |role: &Option<LinkRole>| {
            role.is_none_or(|role| (role != LinkRole::Replica) == is_primary)
        };
        // This cannot fail: `self` owns the sender of the channel.
        let _always = changes.wait_for(is_reached).await;
    }

    /// The epoch of this server, if it leads a linearizable shard.
    pub(crate) fn epoch(&self) -> Option<Epoch> {
        epoch_of(*self.role.borrow())
    }

    /// Waits until the server is no longer a primary, or has another `epoch`.
    pub(crate) async fn until_replaced(&self, epoch: Option<Epoch>) {
        let mut changes = self.role.subscribe();
        let is_over = |role: &Option<LinkRole>| {
            matches!(role, None | Some(LinkRole::Replica)) || epoch_of(*role) != epoch
        };
        // This cannot fail: `self` owns the sender of the channel.
        let _always = changes.wait_for(is_over).await;
    }

    /// Runs a `step` during which the log does not advance. If it takes long, reports the `cause` as a problem, unless
    /// an earlier problem is still shown.
    pub(crate) async fn watch<T>(&self, cause: &str, step: impl Future<Output = T>) -> T {
        let mut step = std::pin::pin!(step);
        if let Ok(done) = timeout(STALL, &mut step).await {
            return done;
        }

        let shown = self.status().problem;
        if shown.is_empty() || shown.starts_with(STALLED) {
            self.report_problem("waiting", format!("{STALLED}{cause}"));
        }
        step.await
    }

    /// Whether this primary may have lost changes that it wrote to the log, and so must compare its data with the
    /// log.
    pub(crate) fn must_compare(&self) -> bool {
        *self.role.borrow() == Some(LinkRole::ReturnedPrimary)
    }

    /// Whether the server is shutting down.
    pub(crate) fn has_ended(&self) -> bool {
        self.role.borrow().is_none()
    }

    /// Returns the state of the link, for INFO.
    pub(crate) fn status(&self) -> LinkStatus {
        self.lock().status.clone()
    }

    /// Sets the state that INFO shows, and clears the last problem.
    pub(crate) fn report_state(&self, state: &'static str) {
        let mut reports = self.lock();
        reports.status.state = state;
        reports.status.problem.clear();
    }

    /// Reports the sequence of the last message that was written or read.
    pub(crate) fn report_sequence(&self, sequence: u64) {
        self.lock().status.sequence = sequence;
    }

    /// Shows a problem in INFO. Also writes it to the server's log, unless it is the same as the last problem.
    pub(crate) fn report_problem(&self, state: &'static str, problem: String) {
        let mut reports = self.lock();
        let status = &mut reports.status;
        let is_new = status.problem != problem;
        status.state = state;
        status.problem = problem.clone();
        if is_new {
            drop(reports);
            self.notify(true, problem);
        }
    }

    /// Writes a line to the log of the server.
    pub(crate) fn note(&self, text: String) {
        self.notify(false, text);
    }

    /// Writes a warning to the log of the server.
    pub(crate) fn warn(&self, text: String) {
        self.notify(true, text);
    }

    fn notify(&self, is_problem: bool, text: String) {
        self.lock()
            .notices
            .push_back(LinkNotice { is_problem, text });
        self.waker.wake();
    }

    /// Opens a connection to the engine.
    pub(crate) fn connect_to_engine(&self) -> TaskEnd {
        let (engine, task) = self.pipe();
        self.lock().opened.push_back(engine);
        self.waker.wake();
        task
    }

    /// Takes the next line for the server's log, or else the next connection that the engine has not accepted yet.
    pub(crate) fn next_update(&self) -> Option<LinkUpdate> {
        let mut reports = self.lock();
        if let Some(notice) = reports.notices.pop_front() {
            return Some(LinkUpdate::Notice(notice));
        }
        Some(LinkUpdate::Connected(Box::new(reports.opened.pop_front()?)))
    }

    /// Creates both ends of a connection that the engine opens.
    pub(crate) fn pipe(&self) -> (EngineEnd, TaskEnd) {
        pipe(Arc::clone(&self.waker))
    }
}
