//! A replication link that hides `PSYNC`, and passes a snapshot and the later changes to a closure.
//!
//! Invariants:
//! - The next piece is read only when there is room for it in flight. Until then the engine's output counts as unsent, so a
//!   slow consumer is held to the limits of a slow replica.
//! - A piece is acknowledged only when all earlier ones are stored.
//! - A feed with followers never replaces changes that it has not written itself, or whose server has followed the log since.
//!
//! Not here: the connection to a primary's engine (`session`), and that to a follower's (`replay`).

use super::replay::Replay;
use super::session::{Readers, Session};
use super::{
    LinkNotice, LinkRole, LinkStatus, LinkUpdate, Piece, Position, ReplicationLink, Upstream,
};
use crate::counters::Counters;
use crate::poller::Wake;
use dovetail_base::Micros;
use std::collections::VecDeque;
use std::sync::Arc;
use std::task::Poll;
use std::{fmt, io, mem};

/// The pause after a failure, and between two connections.
const RETRY: Micros = Micros::from_secs(1);
const DROPPED: &str = "The replication link was disconnected, and gets no changes until it has stored the earlier ones";
const MAY_LACK_CHANGES: &str = "The log of the replication link may have changes that this server lacks, so it gets none \
    of this server's. To take over its data, send REPLICAOF replication-log 0, and REPLICAOF NO ONE once the state is \
    'following'. To keep the data of this server instead, restart it with an empty log";

type Consumer = Box<dyn FnMut(u64, &Piece) -> Poll<io::Result<()>>>;
type CounterReporter = Box<dyn Fn(&mut Counters)>;

/// A [`ReplicationLink`] that passes the server's data to a closure, the consumer, as a sequence of [`Piece`]s.
///
/// | the consumer returns | the feed |
/// | --- | --- |
/// | `Ready(Ok(()))` | acknowledges the piece as stored, and goes on |
/// | `Pending` | offers the same piece in the next iteration, which the consumer causes with the waker |
/// | `Ready(Err(_))` | reports the error in INFO and in the log, and offers the same piece a second later |
///
/// The feed pauses while the server is a replica. After that, or after the engine has dropped a consumer that is too far
/// behind, it resumes behind the last stored piece. If the backlog no longer reaches back there, it logs a warning and
/// sends a new snapshot. Without [followers](Self::with_followers), the consumer always mirrors the server: one that
/// restarts without data sends an empty snapshot.
/// A shutdown waits up to `shutdown-timeout` for changes that are not stored, but not for a snapshot.
pub struct Feed {
    consumer: Consumer,
    counter_reporter: CounterReporter,
    waker: Arc<dyn Wake>,
    role: LinkRole,
    session: Option<Session>,
    /// The pieces that are not acknowledged yet, in order.
    in_flight: VecDeque<Flight>,
    window: usize,
    /// The position of the consumer's data.
    stored: Option<Position>,
    stored_pieces: u64,
    log: Option<SharedLog>,
    retry_at: Micros,
    /// The last failure, until a piece is stored again, or a follower has caught up.
    problem: Option<String>,
    updates: VecDeque<LinkUpdate>,
}

struct Flight {
    number: u64,
    piece: Piece,
    is_stored: bool,
    /// Whether the consumer has begun its present attempt before all earlier pieces were stored.
    has_overlapped: bool,
}

/// What a feed with followers knows about its log, to which other servers may write too.
struct SharedLog {
    replay: Replay,
    access: Access,
    /// The end of the last piece that this feed has stored, while the server may replace the log's data up to there.
    written: Option<Position>,
    /// Whether the server has followed the log since the feed last found its end.
    has_followed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// The server has started, or has been a replica. Before it writes, it must find the end of the log.
    Reads,
    Writes,
    /// The server cannot continue at that end.
    Refused,
}

impl Feed {
    /// A feed that begins with a snapshot, and has one piece in flight. `consumer` runs on the event loop.
    pub fn new(
        waker: Arc<dyn Wake>,
        mut consumer: impl FnMut(&Piece) -> Poll<io::Result<()>> + 'static,
    ) -> Self {
        Self::numbered(waker, 1, move |_, piece| consumer(piece))
    }

    /// Like [`Self::new`], but `consumer` also gets the number of each piece, from 0 on, and up to `window` pieces are in
    /// flight.
    ///
    /// The feed offers a piece again, with the same number, until the consumer returns `Ready(Ok(()))` for it. It offers them
    /// in order, and they may be stored in any order. It acknowledges them in order. Only [`Piece::Changes`] overlap: each
    /// piece of a snapshot is in flight alone. If a piece fails that has overlapped an earlier one, the feed offers it again
    /// without a pause.
    ///
    /// # Panics
    /// If `window` is 0.
    pub fn numbered(
        waker: Arc<dyn Wake>,
        window: usize,
        consumer: impl FnMut(u64, &Piece) -> Poll<io::Result<()>> + 'static,
    ) -> Self {
        assert!(window > 0, "a feed needs room for one piece");
        Self {
            consumer: Box::new(consumer),
            counter_reporter: Box::new(|_| {}),
            waker,
            role: LinkRole::Replica,
            session: None,
            in_flight: VecDeque::new(),
            window,
            stored: None,
            stored_pieces: 0,
            log: None,
            retry_at: Micros(0),
            problem: None,
            updates: VecDeque::new(),
        }
    }

    /// Lets servers follow the link, with `replicaof replication-log 0`. The consumer of a [numbered](Self::numbered) feed then
    /// keeps a log that all servers reach, and `read` returns one or more of its pieces, from the given number on.
    ///
    /// | `read` returns | the feed |
    /// | --- | --- |
    /// | `Ready(Ok(pieces))` | goes on after them. If there are none, the log ends there for now, and it asks again at once |
    /// | `Pending` | asks for the same number in the next iteration, which `read` causes with the waker |
    /// | `Ready(Err(_))` | reports the error in INFO and in the log, and tries again later |
    ///
    /// The log must keep three rules:
    ///
    /// - It keeps each piece for good, and unchanged. [`Piece::encode`] makes bytes of one.
    /// - The consumer fails if its number already has another piece. That fences a primary that has been replaced.
    /// - Of several pieces in flight, the consumer stores each only after it has stored the earlier ones. If one fails, so
    ///   do the later ones.
    ///
    /// After a start or a promotion, the feed reads the log to its end, and continues there. If the server cannot, the state
    /// is [`LinkStatus::REFUSED`] until it becomes a replica. The feed does not stop the server from answering clients, and it
    /// chooses no primary.
    #[must_use]
    pub fn with_followers(
        mut self,
        read: impl FnMut(u64) -> Poll<io::Result<Vec<Piece>>> + 'static,
    ) -> Self {
        self.log = Some(SharedLog {
            replay: Replay::new(Arc::clone(&self.waker), Box::new(read)),
            access: Access::Reads,
            written: None,
            has_followed: false,
        });
        self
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
        loop {
            let offered = self.offer_pieces();
            while let Some(flight) = self.in_flight.pop_front_if(|flight| flight.is_stored) {
                self.on_stored(flight);
            }
            if let Err((number, error)) = offered {
                return self.on_store_failed(now, number, &error);
            }

            let Some(piece) = self.next_piece(now) else {
                return;
            };
            self.in_flight.push_back(Flight {
                number: self.stored_pieces + self.in_flight.len() as u64,
                piece,
                is_stored: false,
                has_overlapped: false,
            });
        }
    }

    /// Offers each piece that is not stored yet, and stops at one that fails. Returns its number, unless the failure may
    /// only be the consequence of an earlier one.
    fn offer_pieces(&mut self) -> Result<(), (u64, io::Error)> {
        let has_stepped_down = self.access() == Access::Reads;
        let mut is_oldest = true;
        for flight in self.in_flight.iter_mut().filter(|it| !it.is_stored) {
            flight.has_overlapped |= !is_oldest;
            match (self.consumer)(flight.number, &flight.piece) {
                Poll::Pending => is_oldest = false,
                Poll::Ready(Ok(())) => flight.is_stored = true,
                // One failure fails the whole window. A pause for each piece would stall the feed for `window` seconds.
                Poll::Ready(Err(_)) if flight.has_overlapped && !has_stepped_down => {
                    flight.has_overlapped = false;
                    // Otherwise the end of the oldest piece wakes the event loop.
                    if is_oldest {
                        self.waker.wake();
                    }
                    break;
                }
                Poll::Ready(Err(error)) => return Err((flight.number, error)),
            }
        }
        Ok(())
    }

    fn on_store_failed(&mut self, now: Micros, number: u64, error: &io::Error) {
        if self.access() == Access::Reads {
            // The server has stepped down, and its successor may have taken this number. Trying again would never end.
            self.in_flight.retain(|flight| flight.number != number);
            self.session = None;
            self.problem = None;
            self.waker.wake();
        } else {
            let problem =
                format!("The replication link cannot store changes, and keeps trying: {error}");
            self.fail(now, problem);
        }
    }

    /// Reads the next piece from the engine, if there is room for it. Connects first, if necessary.
    fn next_piece(&mut self, now: Micros) -> Option<Piece> {
        match self.in_flight.back().map(|flight| &flight.piece) {
            None if self.session.is_none() && self.role != LinkRole::Replica => self.connect(now),
            None => {}
            Some(Piece::Changes { .. }) if self.in_flight.len() < self.window => {}
            Some(_) => return None,
        }

        let session = self.session.as_mut()?;
        let (piece, is_closed) = (session.next_piece(self.role), session.is_closed());
        match (piece, &mut self.log) {
            (Ok(None), _) if is_closed && self.in_flight.is_empty() => {
                self.retry_at = now.plus(RETRY)
            }
            (Ok(Some(Piece::SnapshotStart)), Some(log)) if log.written != self.stored => {
                // A server that has stepped down meanwhile will compare again.
                if log.access == Access::Writes {
                    log.access = Access::Refused;
                    self.report(MAY_LACK_CHANGES.to_owned());
                }
            }
            (Ok(piece), _) => return piece,
            (Err(why), _) => self.fail(
                now,
                format!("The replication link gets no changes, and keeps asking: {why}"),
            ),
        }
        self.session = None;
        None
    }

    /// Asks the engine for the changes that the consumer lacks, once it is known which those are.
    fn connect(&mut self, now: Micros) {
        if self.access() == Access::Reads {
            self.take_over_log(now);
        }
        if self.access() != Access::Writes {
            return;
        }

        let readers = match self.log {
            Some(_) => Readers::Followers,
            None => Readers::Programs,
        };
        let (session, connection) =
            Session::open(self.stored.as_ref(), readers, Arc::clone(&self.waker));
        self.session = Some(session);
        self.updates.push_back(LinkUpdate::Connected(connection));
    }

    /// Goes on reading the log. At its end, the feed may write.
    fn take_over_log(&mut self, now: Micros) {
        let Some(log) = &mut self.log else {
            return;
        };
        match log.replay.find_end() {
            Poll::Pending => {}
            Poll::Ready(Ok(place)) => {
                (self.stored, self.stored_pieces) = (place.end.clone(), place.number);
                log.access = Access::Writes;
                // A full resync may have taken the server back to before its own changes. They are forgotten only now,
                // because a piece that was in flight can be stored after the promotion.
                if mem::take(&mut log.has_followed) {
                    log.written = None;
                }
            }
            Poll::Ready(Err(error)) => self.fail(now, cannot_read(&error)),
        }
    }

    /// A feed without followers is the only writer.
    fn access(&self) -> Access {
        self.log.as_ref().map_or(Access::Writes, |log| log.access)
    }

    /// Passes the log on to the engine, if that follows it.
    fn serve_follower(&mut self, now: Micros) {
        let Some(log) = &mut self.log else {
            return;
        };
        log.has_followed |= log.replay.state().is_some();
        match log.replay.serve(now) {
            Ok(()) if log.replay.state() == Some(LinkStatus::FOLLOWING) => self.end_problem(),
            Ok(()) => {}
            Err(error) => self.report(cannot_read(&error)),
        }
    }

    fn on_stored(&mut self, Flight { number, piece, .. }: Flight) {
        self.stored_pieces = number + 1;
        self.end_problem();
        if let Some(session) = &mut self.session {
            session.on_stored(&piece);
        }

        match (piece, &self.stored) {
            (Piece::SnapshotEnd(end) | Piece::Changes { end, .. }, _) => {
                if let Some(log) = &mut self.log {
                    log.written = Some(end.clone());
                }
                self.stored = Some(end);
            }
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

    /// Pauses the feed, and reports `problem`.
    fn fail(&mut self, now: Micros, problem: String) {
        self.retry_at = now.plus(RETRY);
        self.report(problem);
    }

    /// Logs `problem`, unless it is the same as the last one.
    fn report(&mut self, problem: String) {
        if self.problem.as_ref() != Some(&problem) {
            self.problem = Some(problem.clone());
            self.notify(true, problem);
        }
    }

    fn end_problem(&mut self) {
        if self.problem.take().is_some() {
            self.notify(false, "The replication link works again".to_owned());
        }
    }

    fn notify(&mut self, is_problem: bool, text: String) {
        let notice = LinkNotice { is_problem, text };
        self.updates.push_back(LinkUpdate::Notice(notice));
    }
}

fn cannot_read(error: &io::Error) -> String {
    format!("The replication link cannot read its log, and keeps trying: {error}")
}

impl ReplicationLink for Feed {
    fn set_role(&mut self, role: LinkRole) {
        let was_replica = mem::replace(&mut self.role, role) == LinkRole::Replica;
        let is_replica = role == LinkRole::Replica;
        if was_replica == is_replica {
            return;
        }

        // Only a piece that is still in flight can be a problem in the other role too.
        if self.in_flight.is_empty() {
            self.problem = None;
        }
        match &mut self.log {
            Some(log) if is_replica => log.access = Access::Reads,
            Some(log) => log.replay.stop(),
            None => {}
        }
    }

    fn next_update(&mut self, now: Micros) -> Option<LinkUpdate> {
        if now >= self.retry_at {
            self.deliver(now);
        }
        if let Some(session) = &mut self.session {
            session.acknowledge(now);
        }
        self.serve_follower(now);
        self.updates.pop_front()
    }

    fn status(&self) -> LinkStatus {
        let first = self.in_flight.front().map(|flight| &flight.piece);
        let is_dropped = first.is_some() && self.session.as_ref().is_some_and(Session::is_closed);
        let problem = self.problem.as_deref().or(is_dropped.then_some(DROPPED));
        let replay = self.log.as_ref().map(|log| &log.replay);
        let following = replay.and_then(|replay| Some((replay.state()?, replay.pieces_read())));

        let own_state = match &self.session {
            _ if self.access() == Access::Refused => LinkStatus::REFUSED,
            _ if problem.is_some() => "waiting",
            _ if matches!(first, Some(Piece::SnapshotEnd(_))) => "syncing",
            Some(session) if session.is_streaming() => LinkStatus::PUBLISHING,
            None if self.role == LinkRole::Replica => "idle",
            _ => "syncing",
        };
        let (state, sequence) = following.unwrap_or((own_state, self.stored_pieces));
        LinkStatus {
            state,
            sequence,
            problem: problem.unwrap_or_default().to_owned(),
        }
    }

    fn upstream(&mut self) -> Option<&mut dyn Upstream> {
        Some(&mut self.log.as_mut()?.replay)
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
