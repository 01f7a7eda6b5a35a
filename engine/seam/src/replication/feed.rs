//! A replication link that hides `PSYNC`, and passes a snapshot and the later changes to a closure.
//!
//! Invariant: the next piece is read only when the last one is stored. Until then the engine's output counts as unsent,
//! so a slow consumer is held to the limits of a slow replica.

use super::session::Session;
use super::{LinkNotice, LinkRole, LinkStatus, LinkUpdate, ReplicationLink};
use crate::counters::Counters;
use crate::poller::Wake;
use bytes::Bytes;
use dovetail_base::Micros;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;
use std::{fmt, io};

/// The pause after a failure, and between two connections.
const RETRY: Micros = Micros::from_secs(1);
const DROPPED: &str = "The replication link was disconnected, and gets no changes until it has stored the earlier ones";

/// What a [`Feed`] asks its consumer to store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A snapshot begins. Keep the earlier data until it ends, because it may be abandoned.
    SnapshotStart,
    /// The next bytes of the snapshot, which is an RDB file.
    Snapshot(Bytes),
    /// The snapshot is complete, and replaces all earlier data.
    SnapshotEnd(Position),
    /// The next changes after the last complete snapshot.
    Changes {
        /// Whole commands and whole transactions in RESP, which [`dovetail_aof::Reader`] parses. A `SELECT` also holds
        /// for later pieces. Empty if only a heartbeat has moved the position.
        commands: Bytes,
        /// The position after these commands.
        end: Position,
    },
}

/// A position in the replication stream, from which a [`Feed`] can resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The replication ID.
    pub id: String,
    /// The replication offset.
    pub offset: u64,
}

type Consumer = Box<dyn FnMut(&Piece) -> Poll<io::Result<()>>>;
type CounterReporter = Box<dyn Fn(&mut Counters)>;

/// A [`ReplicationLink`] that passes the server's data to a closure, the consumer, one [`Piece`] at a time.
///
/// | the consumer returns | the feed |
/// | --- | --- |
/// | `Ready(Ok(()))` | acknowledges the piece as stored, and goes on |
/// | `Pending` | offers the same piece in the next iteration, which the consumer causes with the waker |
/// | `Ready(Err(_))` | reports the error in INFO and in the log, and offers the same piece a second later |
///
/// The feed pauses while the server is a replica. After that, or after the engine has dropped a consumer that is too far
/// behind, it resumes behind the last stored piece. If the backlog no longer reaches back there, it logs a warning and
/// sends a new snapshot. The consumer always follows the server: one that restarts without data sends an empty snapshot.
/// A shutdown waits up to `shutdown-timeout` for changes that are not stored, but not for a snapshot.
pub struct Feed {
    consumer: Consumer,
    counter_reporter: CounterReporter,
    waker: Arc<dyn Wake>,
    role: LinkRole,
    session: Option<Session>,
    /// The piece that the consumer has not stored yet.
    offered: Option<Piece>,
    /// The position of the consumer's data.
    stored: Option<Position>,
    stored_pieces: u64,
    retry_at: Micros,
    /// The last failure, until a piece is stored again.
    problem: Option<String>,
    updates: VecDeque<LinkUpdate>,
}

impl Feed {
    /// A feed that begins with a snapshot. `consumer` runs on the event loop.
    pub fn new(
        waker: Arc<dyn Wake>,
        consumer: impl FnMut(&Piece) -> Poll<io::Result<()>> + 'static,
    ) -> Self {
        Self {
            consumer: Box::new(consumer),
            counter_reporter: Box::new(|_| {}),
            waker,
            role: LinkRole::Replica,
            session: None,
            offered: None,
            stored: None,
            stored_pieces: 0,
            retry_at: Micros(0),
            problem: None,
            updates: VecDeque::new(),
        }
    }

    /// Begins after `stored` instead, if the server still can. This is for a consumer that stores each position atomically
    /// with its piece, and has found one from before a restart. A consumer that interprets the commands must also store the
    /// selected database, because the feed does not repeat the last `SELECT`.
    #[must_use]
    pub fn resuming(self, stored: Option<Position>) -> Self {
        Self { stored, ..self }
    }

    /// Lets `report` answer [`ReplicationLink::report_counters`]. It can share an `Rc<Cell<u64>>` with the consumer.
    #[must_use]
    pub fn with_counters(mut self, report: impl Fn(&mut Counters) + 'static) -> Self {
        self.counter_reporter = Box::new(report);
        self
    }

    /// Offers pieces until the consumer or the engine makes the feed wait.
    fn deliver(&mut self, now: Micros) {
        while let Some(piece) = self.offered.take().or_else(|| self.next_piece(now)) {
            match (self.consumer)(&piece) {
                Poll::Ready(Ok(())) => self.on_stored(piece),
                Poll::Ready(Err(error)) => {
                    self.offered = Some(piece);
                    self.fail(
                        now,
                        format!(
                            "The replication link cannot store changes, and keeps trying: {error}"
                        ),
                    );
                    return;
                }
                Poll::Pending => {
                    self.offered = Some(piece);
                    return;
                }
            }
        }
    }

    /// Reads the next piece from the engine. Connects first, if necessary.
    fn next_piece(&mut self, now: Micros) -> Option<Piece> {
        if self.session.is_none() && self.role != LinkRole::Replica {
            let (session, connection) =
                Session::open(self.stored.as_ref(), Arc::clone(&self.waker));
            self.session = Some(session);
            self.updates.push_back(LinkUpdate::Connected(connection));
        }

        let session = self.session.as_mut()?;
        match session.next_piece(self.role) {
            Ok(None) if session.is_closed() => self.retry_at = now.plus(RETRY),
            Ok(piece) => return piece,
            Err(why) => self.fail(
                now,
                format!("The replication link gets no changes, and keeps asking: {why}"),
            ),
        }
        self.session = None;
        None
    }

    fn on_stored(&mut self, piece: Piece) {
        self.stored_pieces += 1;
        if self.problem.take().is_some() {
            self.notify(false, "The replication link works again".to_owned());
        }
        if let Some(session) = &mut self.session {
            session.on_stored(&piece);
        }

        match (piece, &self.stored) {
            (Piece::SnapshotEnd(end) | Piece::Changes { end, .. }, _) => self.stored = Some(end),
            (Piece::SnapshotStart, Some(Position { id, offset })) => {
                let text = format!(
                    "The replication link cannot continue after {id}:{offset}, so it starts over from a snapshot. \
                     See last_full_sync_reason in INFO"
                );
                self.notify(true, text);
            }
            _ => {}
        }
    }

    /// Pauses the feed, and logs `problem` unless it is the same as the last one.
    fn fail(&mut self, now: Micros, problem: String) {
        self.retry_at = now.plus(RETRY);
        if self.problem.as_ref() != Some(&problem) {
            self.problem = Some(problem.clone());
            self.notify(true, problem);
        }
    }

    fn notify(&mut self, is_problem: bool, text: String) {
        let notice = LinkNotice { is_problem, text };
        self.updates.push_back(LinkUpdate::Notice(notice));
    }
}

impl ReplicationLink for Feed {
    fn set_role(&mut self, role: LinkRole) {
        self.role = role;
        // A replica asks for nothing, so only a piece that is still offered can be a problem.
        if role == LinkRole::Replica && self.offered.is_none() {
            self.problem = None;
        }
    }

    fn next_update(&mut self, now: Micros) -> Option<LinkUpdate> {
        if now >= self.retry_at {
            self.deliver(now);
        }
        if let Some(session) = &mut self.session {
            session.acknowledge(now);
        }
        self.updates.pop_front()
    }

    fn status(&self) -> LinkStatus {
        let is_dropped =
            self.offered.is_some() && self.session.as_ref().is_some_and(Session::is_closed);
        let problem = self.problem.as_deref().or(is_dropped.then_some(DROPPED));
        let state = match &self.session {
            _ if problem.is_some() => "waiting",
            Some(session) if session.is_streaming() => "publishing",
            None if self.role == LinkRole::Replica => "idle",
            _ => "syncing",
        };
        LinkStatus {
            state,
            sequence: self.stored_pieces,
            problem: problem.unwrap_or_default().to_owned(),
        }
    }

    fn report_counters(&self, counters: &mut Counters) {
        (self.counter_reporter)(counters);
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Feed")
            .field("role", &self.role)
            .field("stored", &self.stored)
            .finish_non_exhaustive()
    }
}
