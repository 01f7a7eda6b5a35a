//! MIGRATE of a value that has cold pages, and may be larger than memory.
//!
//! RESTORE begins with the length of its payload. So the payload is written twice: the first time it is only counted.

use bytes::Bytes;
use dovetail_dataset::rdb::dump::PagedDump;
use dovetail_seam::cold::ColdResult;

/// The RESTORE of one such value.
#[derive(Debug)]
pub(super) struct PagedRestore {
    dump: PagedDump,
    pass: Pass,
}

#[derive(Clone, Copy, Debug)]
enum Pass {
    /// So many bytes were counted.
    Counting(usize),
    Sending,
}

/// The result of one step.
pub(super) enum RestoreProgress {
    /// Nothing can be sent yet.
    Counting,
    /// The payload has this length, and the next steps give its bytes.
    Counted(usize),
    /// The next bytes of the payload; the last ones if no [`PagedRestore`] is left.
    Pieces(Vec<Bytes>),
}

impl PagedRestore {
    pub(super) const fn new(dump: PagedDump) -> Self {
        Self {
            dump,
            pass: Pass::Counting(0),
        }
    }

    /// Whether a part of the request has been sent, so that nothing else may follow on the connection.
    pub(super) const fn has_begun(&self) -> bool {
        matches!(self.pass, Pass::Sending)
    }

    /// Whether the next step waits for the store, which wakes the event loop.
    pub(super) fn is_awaited(&self) -> bool {
        self.dump.awaited().is_some()
    }

    /// Does a step. Also returns what is left to do.
    pub(super) fn advance(mut self) -> ColdResult<(RestoreProgress, Option<Self>)> {
        let mut pieces = Vec::new();
        let has_more = self.dump.advance(&mut pieces, true)?.is_some();
        let Pass::Counting(counted) = self.pass else {
            return Ok((RestoreProgress::Pieces(pieces), has_more.then_some(self)));
        };
        let counted = counted + pieces.iter().map(Bytes::len).sum::<usize>();
        if has_more {
            self.pass = Pass::Counting(counted);
            return Ok((RestoreProgress::Counting, Some(self)));
        }
        let (dump, pass) = (self.dump.restarted(), Pass::Sending);
        Ok((RestoreProgress::Counted(counted), Some(Self { dump, pass })))
    }
}
