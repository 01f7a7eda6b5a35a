//! The reasons to postpone a request: CLIENT PAUSE, operations that pause writes, and hash slots that migrate to another node.

use super::table::Clients;
use super::waiting::Awaited;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::SlotSet;

/// A CLIENT PAUSE that ends within this time is short.
const SHORT_PAUSE: Micros = Micros::from_millis(100);

/// Which commands CLIENT PAUSE delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PauseScope {
    /// All commands.
    All,
    /// Commands that may write.
    Writes,
}

/// A running CLIENT PAUSE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pause {
    /// When the pause ends.
    pub(crate) until: Micros,
    /// Which commands are delayed.
    pub(crate) scope: PauseScope,
}

/// Hash slots whose writes are held back, because they move to another node or are emptied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HeldSlots {
    /// The slots.
    pub(crate) slots: SlotSet,
    /// Whether scripts and writes without key arguments are postponed too. Set at the end of a slot migration, when the
    /// slots must not change any more.
    pub(crate) with_unnamed_keys: bool,
    /// The slots whose reads are postponed too, because a linearizable shard is handing them over.
    pub(crate) with_reads: SlotSet,
}

/// An operation that pauses all writes while it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WritePause {
    /// MIGRATE sends keys to another server.
    Migration,
    /// FAILOVER waits for its target.
    Failover,
    /// A shutdown waits for the replicas.
    Shutdown,
    /// A replica takes over from this node of a cluster.
    Takeover,
    /// This server has restarted, and may lack data that a replica has.
    RestartCheck,
}

impl WritePause {
    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A full buffer for which flow control holds back the writes of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Throttle {
    /// The changes that the replicas have not confirmed.
    Replicas,
    /// The old values that a snapshot in slices has not written.
    Snapshot,
}

impl Throttle {
    pub(super) const fn bit(self) -> u8 {
        1 << self as u8
    }
}

impl Clients {
    /// Whether an operator has asked for a pause: with CLIENT PAUSE, a failover or a shutdown. A client that leaves meanwhile
    /// takes its requests with it, as in Redis. The server's own pauses are no reason to lose a write.
    pub(super) const fn has_requested_pause(&self) -> bool {
        self.pause.is_some()
            || self.has_write_pause(WritePause::Failover)
            || self.has_write_pause(WritePause::Takeover)
            || self.has_write_pause(WritePause::Shutdown)
    }

    /// Whether writes may stay paused for long. Short pauses, such as those of MIGRATE, can follow each other closely, so work
    /// that started again after each might never end.
    pub(crate) fn has_long_pause(&self, now: Micros) -> bool {
        self.pause
            .is_some_and(|pause| pause.until > now.plus(SHORT_PAUSE))
            || self.has_other_write_pause(WritePause::Migration)
    }
}

/// Pauses all commands that may write, until [`resume_writes`].
pub(crate) fn pause_writes(ctx: &mut ServerCtx<'_>, by: WritePause) {
    ctx.server.clients.pause_writes(by);
    ctx.keyspace.keeps_expired = true;
}

/// Ends the pause of write commands that the operation `by` has requested.
pub(crate) fn resume_writes(ctx: &mut ServerCtx<'_>, by: WritePause) {
    ctx.server.clients.resume_writes(by);
    if !ctx.server.clients.are_writes_paused() {
        ctx.server.replication.clear_final_offset();
    }
    ctx.keyspace.keeps_expired = ctx.keeps_expired();
}

/// Begins or ends the write pause of the operation `by`. Does nothing if the pause is in that state already.
pub(crate) fn set_write_pause(ctx: &mut ServerCtx<'_>, by: WritePause, is_wanted: bool) {
    match (ctx.server.clients.has_write_pause(by), is_wanted) {
        (false, true) => pause_writes(ctx, by),
        (true, false) => resume_writes(ctx, by),
        _ => {}
    }
}

/// Begins or replaces the pause of CLIENT PAUSE. `None` ends it.
pub(super) fn set_client_pause(ctx: &mut ServerCtx<'_>, pause: Option<Pause>) {
    ctx.server.clients.pause = pause;
    ctx.keyspace.keeps_expired = ctx.keeps_expired();
    if pause.is_none() {
        ctx.server.clients.note_end_of_pause();
    }
}

/// Wakes all paused clients if CLIENT PAUSE has timed out, or any other pause has ended. Those that another pause still holds
/// back are postponed again.
#[inline]
pub(crate) fn wake_paused_clients(server: &mut ServerState) {
    if server.clients.next_end_of_pause() <= server.now.monotonic {
        end_pause(server);
    }
}

#[cold]
fn end_pause(server: &mut ServerState) {
    let now = server.now.monotonic;
    let clients = &mut server.clients;
    clients.pause.take_if(|pause| pause.until <= now);
    clients.has_pause_ended = false;
    clients.wake_all(Awaited::FlowControl);
    clients.wake_all(Awaited::EndOfPause);
    server.keyspace.keeps_expired = server.ctx().keeps_expired();
}
