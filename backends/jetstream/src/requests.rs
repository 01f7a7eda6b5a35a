//! Requests from other servers to the primary that writes to the log. They are not stored in the log.

use crate::lock;
use crate::log::Log;
use anyhow::Result;
use async_nats::RequestErrorKind;
use dovetail_core::psync::ReplicationId;
use futures_util::StreamExt as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinHandle;
use tokio::time::timeout;

/// How long to wait for another primary to answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How many times to ask for another primary. NATS servers are slow to notice that a machine has lost power.
const QUESTIONS: usize = 10;

/// Asks whether another primary writes to the log. If so, returns a text with its replication ID.
pub(crate) async fn other_primary(log: &Log) -> Option<String> {
    for _ in 0..QUESTIONS {
        let question = log.client.request(log.publisher_subject(), "who".into());
        match timeout(ANSWER_TIMEOUT, question).await {
            Ok(Ok(answer)) => {
                let id = String::from_utf8_lossy(&answer.payload).into_owned();
                return Some(format!(", with the replication id {id}"));
            }
            Ok(Err(error)) if error.kind() == RequestErrorKind::NoResponders => return None,
            // The primary may be too busy to answer in time, so ask again.
            Ok(Err(_)) | Err(_) => {}
        }
    }
    None
}

/// Answers the requests of other servers: which primary writes to the log, and whether it can make a new snapshot.
#[derive(Debug)]
pub(crate) struct Requests {
    task: JoinHandle<()>,
    shared: Arc<Shared>,
}

/// The state that the publisher shares with the task that answers.
#[derive(Debug, Default)]
struct Shared {
    id: Mutex<String>,
    /// Set when a follower needs a new snapshot, because the log no longer has the changes that it lacks.
    wants_snapshot: AtomicBool,
}

impl Requests {
    pub(crate) async fn answer(log: &Log) -> Result<Self> {
        let mut questions = log.client.subscribe(log.publisher_subject()).await?;
        let shared = Arc::<Shared>::default();
        let client = log.client.clone();
        let state = Arc::clone(&shared);
        let task = tokio::spawn(async move {
            while let Some(question) = questions.next().await {
                if question.payload.as_ref() == b"snapshot" {
                    state.wants_snapshot.store(true, Ordering::Relaxed);
                }
                if let Some(reply) = question.reply {
                    let id = lock(&state.id).clone();
                    // If this reply is lost, the other server asks again.
                    let _ignored = client.publish(reply, id.into()).await;
                }
            }
        });
        Ok(Self { task, shared })
    }

    /// Whether a follower has asked for a new snapshot since the last call.
    pub(crate) fn take_wish_for_snapshot(&self) -> bool {
        self.shared.wants_snapshot.swap(false, Ordering::Relaxed)
    }

    pub(crate) fn set_id(&self, id: ReplicationId) {
        *lock(&self.shared.id) = id.to_string();
    }
}

impl Drop for Requests {
    fn drop(&mut self) {
        self.task.abort();
    }
}
