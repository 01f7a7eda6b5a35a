//! Reads the pieces of a log in order, and keeps track of what they add up to.

use super::{Piece, Position};
use std::collections::VecDeque;
use std::io;
use std::task::{Poll, ready};

/// Returns the pieces of the log from a number on. See [`Feed::with_followers`](super::Feed::with_followers).
pub(super) type ReadPieces = Box<dyn FnMut(u64) -> Poll<io::Result<Vec<Piece>>>>;

/// A place between two pieces, and what the log has before it. The default is the beginning of the log.
#[derive(Clone, Debug, Default)]
pub(super) struct Place {
    /// The number of the next piece.
    pub(super) number: u64,
    /// The position of a server that has all changes up to here.
    pub(super) end: Option<Position>,
    /// The last complete snapshot.
    pub(super) snapshot: Option<(Span, Position)>,
    /// The snapshot that has begun last.
    draft: Span,
}

/// Where a snapshot lies in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Span {
    first_piece: u64,
    pub(super) bytes: u64,
}

impl Span {
    /// The place before the snapshot. What the log has earlier does not matter there.
    pub(super) fn start(self) -> Place {
        Place {
            number: self.first_piece,
            ..Place::default()
        }
    }
}

/// A read that has returned `Pending`, and so must be repeated until it ends.
#[derive(Clone, Copy)]
struct PendingRead {
    number: u64,
    is_wanted: bool,
}

/// A reader of the log, at a place.
pub(super) struct Cursor {
    read: ReadPieces,
    pending: Option<PendingRead>,
    place: Place,
    /// The pieces after `place` that have been read.
    ahead: VecDeque<Piece>,
}

impl Cursor {
    pub(super) fn new(read: ReadPieces) -> Self {
        Self {
            read,
            pending: None,
            place: Place::default(),
            ahead: VecDeque::new(),
        }
    }

    pub(super) const fn place(&self) -> &Place {
        &self.place
    }

    /// Moves to `place`. No earlier read counts any more, because the log may have grown since it began.
    pub(super) fn seek(&mut self, place: Place) {
        self.place = place;
        self.ahead.clear();
        if let Some(pending) = &mut self.pending {
            pending.is_wanted = false;
        }
    }

    /// The next piece. `None` if the log ends here for now.
    pub(super) fn peek(&mut self) -> Poll<io::Result<Option<Piece>>> {
        while self.ahead.is_empty() {
            let pending = *self.pending.get_or_insert(PendingRead {
                number: self.place.number,
                is_wanted: true,
            });
            let pieces = ready!((self.read)(pending.number));
            self.pending = None;
            if pending.is_wanted {
                self.ahead = pieces?.into();
                break;
            }
        }
        Poll::Ready(Ok(self.ahead.front().cloned()))
    }

    /// Moves behind the piece that [`Self::peek`] has returned.
    pub(super) fn advance(&mut self) {
        let Some(piece) = self.ahead.pop_front() else {
            return;
        };

        let place = &mut self.place;
        match piece {
            Piece::SnapshotStart => {
                place.draft = Span {
                    first_piece: place.number,
                    bytes: 0,
                }
            }
            Piece::Snapshot(bytes) => place.draft.bytes += bytes.len() as u64,
            Piece::SnapshotEnd(end) => {
                place.snapshot = Some((place.draft, end.clone()));
                place.end = Some(end);
            }
            Piece::Changes { end, .. } => place.end = Some(end),
        }
        place.number += 1;
    }
}
