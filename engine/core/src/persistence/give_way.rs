//! Cancels a background save before it exhausts the memory, and begins it again.
//!
//! Shape: ending a child or dropping the buffers of slices needs no consistent dataset, so it happens wherever memory is taken.
//!
//! | where | a child | slices |
//! | --- | --- | --- |
//! | between turns, and before each write of a client, a script, a transaction or a primary | [`watch_save`] | the same |
//! | inside one command, and in expiry or eviction | the host (`ForkHost::watch_child`) | the encoder stops at its ceiling |
//!
//! A cancelled save still counts as running, and has not failed. It begins again between iterations, once its disk has answered, and
//! `save_method` then prefers the other method.
//! Invariant: a save ends under any load. After two cancellations, all writers wait for it, so it has next to nothing to copy.

use super::state::{PersistenceState, RunningSave, SavedBy};
use crate::ctx::ServerCtx;
use dovetail_base::Micros;
use dovetail_dataset::keyspace::Keyspace;
use dovetail_seam::host::{Claim, Headroom, Host};
use dovetail_seam::log_event;

/// After this many cancellations, a save has tried both methods, or its only one twice.
const ATTEMPTS_BESIDE_WRITES: u32 = 2;
/// A save that begins within this time after a cancellation is its next attempt. A replica must first reconnect.
const RETRY_TIME: Micros = Micros::from_secs(60);
/// A cancellation is forgotten after this time. The writes that caused it may have been a burst.
const MEMORY_OF_CANCELLATION: Micros = Micros::from_secs(3600);

/// How a save stands towards the free memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    /// It gives way when memory runs out.
    Watched,
    /// It has given way too often, so writers wait until it has ended.
    HoldsWriters,
    /// It has given way, but its child has not ended yet, perhaps because the disk stalls.
    Ending,
    /// It has given way, and waits to begin again.
    Cancelled,
}

/// The two methods of a background save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Child,
    Slices,
}

/// The saves that have been cancelled for lack of memory.
#[derive(Debug, Default)]
pub(crate) struct Cancellations {
    /// The method of the latest one, and its time.
    latest: Option<(Method, Micros)>,
    /// Those of the save that is running or about to begin.
    in_a_row: u32,
    /// Those since a save last ended at its first attempt.
    recent: u32,
    pub(super) total: u64,
}

impl Cancellations {
    fn within(&self, time: Micros, now: Micros) -> Option<Method> {
        let (method, at) = self.latest?;
        (now.minus(at) < time).then_some(method)
    }

    /// The method that has lately run out of memory, if one has.
    pub(super) fn method_to_avoid(&self, now: Micros) -> Option<Method> {
        self.within(MEMORY_OF_CANCELLATION, now)
    }

    /// The standing of a save that begins `now`.
    pub(super) fn next_standing(&self, now: Micros) -> Standing {
        if self.in_a_row >= ATTEMPTS_BESIDE_WRITES && self.within(RETRY_TIME, now).is_some() {
            Standing::HoldsWriters
        } else {
            Standing::Watched
        }
    }

    /// The number of recent cancellations, if it is high enough to concern the operator.
    pub(crate) fn repeated(&self, now: Micros) -> Option<u32> {
        self.method_to_avoid(now)?;
        (self.recent >= ATTEMPTS_BESIDE_WRITES).then_some(self.recent)
    }

    /// Notes that a cancelled attempt is cleared away, which a stalled disk can delay for any time.
    pub(super) fn on_attempt_ended(&mut self, now: Micros) {
        if self.in_a_row > 0
            && let Some((_, at)) = &mut self.latest
        {
            *at = now;
        }
    }

    pub(super) fn on_save_begun(&mut self, now: Micros) {
        if self.within(RETRY_TIME, now).is_none() {
            self.in_a_row = 0;
        }
    }

    pub(super) fn on_save_ended(&mut self) {
        if std::mem::take(&mut self.in_a_row) == 0 {
            self.recent = 0;
        }
    }

    fn add(&mut self, method: Method, now: Micros) {
        self.latest = Some((method, now));
        self.in_a_row += 1;
        self.recent += 1;
        self.total += 1;
    }
}

impl RunningSave {
    /// See [`PersistenceState::is_save_full`].
    pub(super) fn is_full(&self) -> bool {
        let holds_writers = self.standing == Standing::HoldsWriters;
        match &self.by {
            SavedBy::Child(_) => holds_writers && self.written_at.is_none(),
            SavedBy::Slices(slices) => slices.is_full() || (holds_writers && slices.is_capturing()),
        }
    }

    /// Whether it has been cancelled, and no write to its file is left that the next attempt would have to wait for.
    pub(super) fn may_begin_again(&self) -> bool {
        match &self.by {
            SavedBy::Child(_) => self.standing == Standing::Cancelled,
            SavedBy::Slices(slices) => {
                slices.is_abandoned() && (self.is_for_replicas() || !slices.is_writing())
            }
        }
    }
}

/// Cancels the running save if it is about to exhaust the memory. The dataset may be in the middle of a script or transaction.
#[inline]
pub(crate) fn watch_save(ctx: &mut ServerCtx<'_>) {
    let persistence = &mut *ctx.server.persistence;
    persistence.watch_save(ctx.keyspace, ctx.host, ctx.now.monotonic);
}

impl PersistenceState {
    /// The saves that have been cancelled for lack of memory.
    pub(crate) const fn cancellations(&self) -> &Cancellations {
        &self.cancellations
    }

    /// See [`watch_save`].
    #[inline]
    pub(super) fn watch_save(&mut self, keyspace: &mut Keyspace, host: &mut dyn Host, now: Micros) {
        if self.running.is_some()
            && let Some(headroom) = self.shortage(keyspace, host)
        {
            self.give_way(Some(headroom), keyspace, host, now);
        }
    }

    /// The figures, if the running save must give way.
    #[inline(never)]
    fn shortage(&self, keyspace: &Keyspace, host: &mut dyn Host) -> Option<Headroom> {
        let running = self.running.as_ref()?;
        let has_given_way = matches!(running.standing, Standing::Ending | Standing::Cancelled);
        if has_given_way || running.written_at.is_some() {
            return None;
        }

        let headroom = Headroom::measure(host)?;
        let spare = headroom.spare(Claim::Save);
        let is_exhausted = spare == 0 && running.standing == Standing::Watched;
        let must_give_way = match &running.by {
            SavedBy::Child(_) => is_exhausted,
            SavedBy::Slices(slices) => {
                slices.allow_copies(spare);
                slices.has_overrun() || (is_exhausted && slices.holds_much_memory(keyspace))
            }
        };
        must_give_way.then_some(headroom)
    }

    /// Frees the memory of the running save, and marks it as cancelled. There is no `headroom` if the kernel has killed its child.
    #[cold]
    pub(super) fn give_way(
        &mut self,
        headroom: Option<Headroom>,
        keyspace: &mut Keyspace,
        host: &mut dyn Host,
        now: Micros,
    ) {
        let Some(running) = &mut self.running else {
            return;
        };
        let figures = headroom.map_or("the kernel has killed it".to_owned(), |it| it.to_string());

        running.standing = Standing::Cancelled;
        let (method, cause) = match &mut running.by {
            SavedBy::Child(_) => {
                if !host.release_child() {
                    running.standing = Standing::Ending;
                }
                keyspace.set_forked(false);
                (Method::Child, "the copy-on-write of its child process")
            }
            SavedBy::Slices(slices) => {
                slices.abandon(keyspace);
                (Method::Slices, "the old values that its slices must keep")
            }
        };
        host.purge_memory();
        self.cancellations.add(method, now);

        let meanwhile = match self.cancellations.next_standing(now) {
            Standing::HoldsWriters => ", and all writes wait until it has ended",
            Standing::Watched | Standing::Ending | Standing::Cancelled => "",
        };
        let line = format!(
            "Cancelling the save before {cause} can exhaust the memory ({figures}). It begins again{meanwhile}. More memory \
             avoids that"
        );
        host.log(log_event::SAVE_BEGUN_AGAIN, &line);
    }
}
