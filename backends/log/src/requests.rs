//! Requests from other servers to the primary that writes to the log. They are not part of the log.

use crate::broker::Broker;
use crate::control::Control;
use anyhow::{Error, Result};
use dovetail_core::psync::ReplicationId;
use dovetail_seam::replication::Epoch;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::task::{JoinHandle, spawn_local};

/// The state that the publisher shares with the task that answers.
#[derive(Debug)]
pub struct Requests {
    control: Arc<Control>,
    id: Cell<Option<ReplicationId>>,
    epoch: Option<Epoch>,
    /// Set when a follower needs a new snapshot, because the log no longer has the changes that it lacks.
    wants_snapshot: Cell<bool>,
}

impl Requests {
    /// The request that asks which primary writes to the log.
    pub const WHO: &'static str = "who";
    /// The request for a new snapshot.
    pub const SNAPSHOT: &'static str = "snapshot";

    /// Takes a request, and returns the answer: the replication ID of this server, once it is known. The primary of a
    /// linearizable shard adds a space and its epoch.
    pub fn answer(&self, request: &[u8]) -> String {
        if request == Self::SNAPSHOT.as_bytes() {
            self.wants_snapshot.set(true);
        }

        let id = self.id.get().map(|id| id.to_string()).unwrap_or_default();
        match self.epoch {
            Some(epoch) => format!("{id} {epoch}"),
            None => id,
        }
    }

    /// Warns that this server cannot answer requests now.
    pub fn report_failure(&self, error: &Error) {
        self.control.warn(format!(
            "This primary does not hear the requests of other servers, so one of them could take the log over: {error:#}"
        ));
    }
}

/// Answers the requests of other servers until it is dropped.
#[derive(Debug)]
pub(crate) struct Responder {
    task: JoinHandle<()>,
    requests: Rc<Requests>,
}

impl Responder {
    pub(crate) async fn start(
        control: &Arc<Control>,
        log: &impl Broker,
        epoch: Option<Epoch>,
    ) -> Result<Self> {
        let requests = Rc::new(Requests {
            control: Arc::clone(control),
            id: Cell::new(None),
            epoch,
            wants_snapshot: Cell::new(false),
        });
        let task = spawn_local(log.answer(Rc::clone(&requests)).await?);
        Ok(Self { task, requests })
    }

    /// Listens through a new handle from now on.
    pub(crate) async fn move_to(&mut self, log: &impl Broker) -> Result<()> {
        let task = spawn_local(log.answer(Rc::clone(&self.requests)).await?);
        std::mem::replace(&mut self.task, task).abort();
        Ok(())
    }

    /// Whether a follower has asked for a new snapshot since the last call.
    pub(crate) fn take_snapshot_request(&self) -> bool {
        self.requests.wants_snapshot.take()
    }

    pub(crate) fn set_id(&self, id: ReplicationId) {
        self.requests.id.set(Some(id));
    }
}

impl Drop for Responder {
    fn drop(&mut self) {
        self.task.abort();
    }
}
