//! The reading counterpart of a feed: it hides `PSYNC`, and replays the pieces of a log to a server that follows it.
//!
//! Shape: after the handshake, it reads to the end of the log, because a later snapshot may have replaced the changes at
//! the follower's position. It then goes back to that position, or to the last snapshot.
//! Invariant: the engine gets each byte of the stream once and in order, and nothing beyond a gap.

use super::cursor::{Cursor, Place, ReadPieces};
use super::wire::Wire;
use super::{LinkConnection, LinkStatus, Piece, Position, Upstream, handshake};
use crate::poller::Wake;
use dovetail_base::Micros;
use std::cell::RefCell;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Poll, ready};

/// The most pieces in one iteration, so that a long log does not keep clients waiting.
const STEPS_MAX: usize = 256;
/// How often a search sends a newline, because the engine leaves a primary that is silent.
const ALIVE_INTERVAL: Micros = Micros::from_millis(500);
const NO_SNAPSHOT: &str = "no primary has written a snapshot to the log yet";

/// The [`Upstream`] of a feed.
pub(super) struct Replay {
    /// It stays between connections, so that neither a reconnect nor a promotion reads the log from its beginning.
    cursor: Cursor,
    waker: Arc<dyn Wake>,
    follower: Option<Follower>,
}

/// The connection of the engine.
struct Follower {
    wire: Rc<RefCell<Wire>>,
    stage: Stage,
}

enum Stage {
    /// With the bytes of a request that is not complete.
    Handshake(Vec<u8>),
    Search(Box<Search>),
    Snapshot,
    Changes {
        /// The position of the engine, once it has executed what it got.
        sent: Position,
        /// Whether the last read has found nothing more.
        is_at_end: bool,
    },
    /// The engine must send a new `PSYNC`.
    Ended,
}

/// The search for the place at which a follower can continue.
struct Search {
    wanted: Option<Position>,
    /// That place, and the follower's position under the replication ID with which the log goes on there.
    found: Option<(Place, Position)>,
    alive_at: Micros,
}

impl Replay {
    pub(super) fn new(waker: Arc<dyn Wake>, read: ReadPieces) -> Self {
        Self {
            cursor: Cursor::new(read),
            waker,
            follower: None,
        }
    }

    /// The state for INFO, while a server follows.
    pub(super) fn state(&self) -> Option<&'static str> {
        let Follower { wire, stage } = self.follower.as_ref()?;
        Some(match stage {
            Stage::Changes {
                is_at_end: true, ..
            } if wire.borrow().to_engine.is_empty() => LinkStatus::FOLLOWING,
            _ => LinkStatus::CATCHING_UP,
        })
    }

    /// The number of pieces before the next one.
    pub(super) const fn pieces_read(&self) -> u64 {
        self.cursor.place().number
    }

    /// Serves the follower, if there is one, until it or the log makes it wait. An error closes the connection.
    pub(super) fn serve(&mut self, now: Micros) -> io::Result<()> {
        let open = self.follower.take();
        let Some(mut follower) = open.filter(|it| !Wire::is_closed(&it.wire)) else {
            return Ok(());
        };

        for steps_left in (0..STEPS_MAX).rev() {
            if follower.step(&mut self.cursor, now)?.is_pending() {
                break;
            }
            if steps_left == 0 {
                self.waker.wake();
            }
        }
        self.follower = Some(follower).filter(|it| !matches!(it.stage, Stage::Ended));
        Ok(())
    }

    /// Closes the connection, because the server has become a primary.
    pub(super) fn stop(&mut self) {
        self.follower = None;
        self.cursor.seek(self.cursor.place().clone());
    }

    /// Reads on to the end of the log, where a new primary must continue it.
    pub(super) fn find_end(&mut self) -> Poll<io::Result<&Place>> {
        for _ in 0..STEPS_MAX {
            if ready!(self.cursor.peek())?.is_none() {
                return Poll::Ready(Ok(self.cursor.place()));
            }
            self.cursor.advance();
        }
        self.waker.wake();
        Poll::Pending
    }
}

impl Upstream for Replay {
    fn connect(&mut self) -> Box<dyn LinkConnection> {
        let (wire, connection) = Wire::open(Arc::clone(&self.waker));
        let stage = Stage::Handshake(Vec::new());
        self.follower = Some(Follower { wire, stage });
        connection
    }
}

impl Follower {
    /// Handles the engine's requests, or one piece.
    fn step(&mut self, cursor: &mut Cursor, now: Micros) -> Poll<io::Result<()>> {
        let mut wire = self.wire.borrow_mut();
        // After the handshake, the input is only acknowledgements, which nobody needs.
        let (input, is_full) = (wire.from_engine.split(), wire.is_full());
        let output = &mut wire.to_engine;

        let next_stage = match &mut self.stage {
            Stage::Handshake(_) if input.is_empty() => return Poll::Pending,
            Stage::Handshake(requests) => {
                requests.extend_from_slice(&input);
                let request = handshake::answer(requests, output)?;
                request.map(|request| Search::begin(request.position, cursor, now))
            }
            Stage::Ended => return Poll::Pending,
            _ if is_full => return Poll::Pending,
            Stage::Search(search) => ready!(search.step(cursor, output, now))?,
            Stage::Snapshot => ready!(send_snapshot(cursor, output))?,
            Stage::Changes { sent, is_at_end } => {
                let mut piece = ready!(cursor.peek())?;
                *is_at_end = piece.is_none();
                if *is_at_end {
                    // This begins the next read, whose end wakes the event loop.
                    piece = ready!(cursor.peek())?;
                    *is_at_end = piece.is_none();
                }
                let Some(piece) = piece else {
                    return Poll::Pending;
                };
                send_changes(&piece, cursor, sent, output)?
            }
        };

        if let Some(stage) = next_stage {
            self.stage = stage;
        }
        Poll::Ready(Ok(()))
    }
}

impl Search {
    fn begin(wanted: Option<Position>, cursor: &mut Cursor, now: Micros) -> Stage {
        let is_here = wanted.is_some() && cursor.place().end == wanted;
        let start = is_here.then(|| cursor.place().clone());
        cursor.seek(start.unwrap_or_default());

        Stage::Search(Box::new(Self {
            wanted,
            found: None,
            alive_at: now.plus(ALIVE_INTERVAL),
        }))
    }

    /// Looks at one piece. At the end of the log, answers the `PSYNC` and returns the next stage.
    fn step(
        &mut self,
        cursor: &mut Cursor,
        output: &mut Vec<u8>,
        now: Micros,
    ) -> Poll<io::Result<Option<Stage>>> {
        let piece = ready!(cursor.peek())?;
        if self.found.is_none() {
            let position = self.continuation(cursor.place(), piece.as_ref());
            self.found = position.map(|position| (cursor.place().clone(), position));
        }

        match piece {
            None => return Poll::Ready(self.answer(cursor, output).map(Some)),
            Some(Piece::SnapshotEnd(end)) if Some(&end) != self.wanted.as_ref() => {
                self.found = None
            }
            Some(_) => {}
        }
        cursor.advance();

        if now >= self.alive_at {
            self.alive_at = now.plus(ALIVE_INTERVAL);
            output.push(b'\n');
        }
        Poll::Ready(Ok(None))
    }

    /// The follower's new position, if it can continue with `piece`, which comes after `place`.
    fn continuation(&self, place: &Place, piece: Option<&Piece>) -> Option<Position> {
        let wanted = self.wanted.as_ref()?;
        let is_here = place.end.as_ref() == Some(wanted);
        let Some(Piece::Changes { commands, end }) = piece else {
            return is_here.then(|| wanted.clone());
        };

        let start = end.offset.saturating_sub(commands.len() as u64);
        let is_inside = end.id == wanted.id && (start..end.offset).contains(&wanted.offset);
        if is_inside || (is_here && start == wanted.offset) {
            let (id, offset) = (end.id.clone(), wanted.offset);
            return Some(Position { id, offset });
        }
        is_here.then(|| wanted.clone())
    }

    fn answer(&mut self, cursor: &mut Cursor, output: &mut Vec<u8>) -> io::Result<Stage> {
        if let Some((place, sent)) = self.found.take() {
            output.extend(handshake::partial_resync(&sent.id));
            cursor.seek(place);
            let is_at_end = false;
            return Ok(Stage::Changes { sent, is_at_end });
        }

        let Some((span, Position { id, offset })) = cursor.place().snapshot.clone() else {
            output.extend(handshake::refusal(NO_SNAPSHOT));
            return Err(io::Error::other(NO_SNAPSHOT));
        };
        output.extend(handshake::full_resync(id, offset, span.bytes));
        cursor.seek(span.start());
        Ok(Stage::Snapshot)
    }
}

/// Sends one piece of the snapshot. Returns the next stage after the last one.
fn send_snapshot(cursor: &mut Cursor, output: &mut Vec<u8>) -> Poll<io::Result<Option<Stage>>> {
    let next_stage = match ready!(cursor.peek())? {
        Some(Piece::SnapshotStart) => None,
        Some(Piece::Snapshot(bytes)) => {
            output.extend_from_slice(&bytes);
            None
        }
        Some(Piece::SnapshotEnd(sent)) => {
            let is_at_end = false;
            Some(Stage::Changes { sent, is_at_end })
        }
        Some(Piece::Changes { .. }) | None => {
            let why = "the pieces of a snapshot differ from those of an earlier read";
            return Poll::Ready(Err(io::Error::other(why)));
        }
    };
    cursor.advance();
    Poll::Ready(Ok(next_stage))
}

/// Sends the changes in `piece` that come after `sent`. Returns [`Stage::Ended`] if it belongs to other data.
fn send_changes(
    piece: &Piece,
    cursor: &mut Cursor,
    sent: &mut Position,
    output: &mut Vec<u8>,
) -> io::Result<Option<Stage>> {
    match piece {
        Piece::SnapshotEnd(end) if end != sent => return Ok(Some(Stage::Ended)),
        Piece::SnapshotStart | Piece::Snapshot(_) | Piece::SnapshotEnd(_) => {}
        Piece::Changes { commands, end } => {
            let place = cursor.place();
            let previous = place.end.as_ref().map(|previous| previous.offset);
            let start = end.offset.checked_sub(commands.len() as u64);
            let Some(start) = start.filter(|start| Some(*start) == previous) else {
                let number = place.number;
                let why = format!("piece {number} does not begin where the one before it ends");
                return Err(io::Error::other(why));
            };
            if end.id != sent.id {
                return Ok(Some(Stage::Ended));
            }

            // A follower that has restarted may have the first part of the piece already.
            let known = usize::try_from(sent.offset - start).map_err(io::Error::other)?;
            output.extend_from_slice(&commands[known..]);
            sent.offset = end.offset;
        }
    }
    cursor.advance();
    Ok(None)
}
