//! Notes for each reply whether it confirms a write, shows data, or does neither. That decides how long the reply is delayed.

use crate::client::{Session, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{ACCESSES_KEYS, USES_DATA};
use crate::pubsub::send_own_messages;
use dovetail_command::spec::Traits;
use dovetail_command::table::Row;
use dovetail_command::{CommandId, Group};
use dovetail_resp::{Args, Mark};

/// The state before a command's reply is written.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyStart {
    /// The offset of the client's last write.
    pub(super) last_write: u64,
    /// The length of the connection's replies, in bytes.
    pub(super) reply_bytes: usize,
    /// The reply shows no data although its command can, as with an EXEC whose queued commands show none.
    pub(super) shows_no_data: bool,
}

impl ReplyStart {
    /// The state for a command that began in an earlier iteration, when the client's last write ended at `last_write`.
    pub(crate) const fn with_last_write(self, last_write: u64) -> Self {
        Self { last_write, ..self }
    }

    /// Notes that the command is EXEC, with `args`.
    pub(crate) fn note_exec(&mut self, ctx: &ServerCtx<'_>, args: &Args<'_>) {
        // An EXEC with arguments has conditions on keys, so its reply reveals data.
        self.shows_no_data = args.len() == 1 && queue_shows_nothing(ctx);
    }
}

/// Call before a command's reply is written. Returns what [`classify_reply`] needs, or `None` if
/// replies wait neither for the AOF nor for replicas.
#[inline]
pub(crate) fn note_reply_start(ctx: &mut ServerCtx<'_>) -> Option<ReplyStart> {
    // Check even on a replica: if it is promoted in this iteration, its earlier replies of the iteration wait as well.
    let may_wait = ctx.server.persistence.has_aof() || ctx.server.replication.would_wait_for_acks();
    may_wait.then(|| ReplyStart {
        last_write: ctx.session().last_write_offset(),
        reply_bytes: ctx.reply.buf.len(),
        shows_no_data: false,
    })
}

/// Notes the kind of a reply; call it after the reply is written. A reply that confirms a change becomes an error if
/// the AOF cannot store the change or too few replicas acknowledge it. A reply that shows no data need not wait.
#[inline]
pub(crate) fn classify_reply(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    args: &Args<'_>,
    start: Option<ReplyStart>,
) {
    if let Some(start) = start {
        if ctx.propagation.unsynced().is_some() {
            note_if_durable(ctx, command, args, start.reply_bytes);
        }
        classify_noted_reply(ctx, command, start);
    }
}

/// Exempts the reply from byte `from` on from waiting for the disk and the replicas, if it shows no unsynced change.
#[inline(never)]
fn note_if_durable(ctx: &mut ServerCtx<'_>, command: CommandId, args: &Args<'_>, from: usize) {
    let row = ctx.commands.row(command);
    let unsynced = ctx.propagation.unsynced();
    if !unsynced.is_some_and(|unsynced| unsynced.is_reply_durable(row, args)) {
        return;
    }

    // The output of these sessions is more than their replies, or less.
    let special = SessionFlags::PUBSUB
        | SessionFlags::TRACKING
        | SessionFlags::MONITOR
        | SessionFlags::SILENT;
    if let Some(conn) = ctx.server.clients.get_mut(ctx.conn)
        && !conn.session().has(special)
    {
        conn.delayed_mut().note_durable(ctx.reply.buf.len() - from);
    }
}

/// Tells the client's queue of delayed replies what the reply from `start` on must wait for: the
/// disk and the replicas after a write, the acknowledgements of what a read shows, or nothing.
fn classify_noted_reply(ctx: &mut ServerCtx<'_>, command: CommandId, start: ReplyStart) {
    if ctx
        .server
        .clients
        .has_flag(ctx.conn, SessionFlags::EXECUTING)
    {
        // The command's script is suspended. The reply is classified when it is complete.
        return;
    }

    let end = ctx.reply.buf.len();
    let Some(conn) = ctx.server.clients.get_mut(ctx.conn) else {
        return;
    };
    if conn.session().has(SessionFlags::SILENT) {
        // Nothing to classify: this client's reply is suppressed.
        return;
    }

    debug_assert!(
        start.reply_bytes <= end,
        "replies before this one were taken back"
    );
    debug_assert!(
        start.last_write <= conn.session().last_write_offset(),
        "the client's last write has moved back"
    );

    if ctx.server.replication.is_without_shard() {
        // A new node has no shard yet, so no majority could confirm the commands that set it up.
        conn.delayed_mut().note_unrelated(end - start.reply_bytes);
        return;
    }

    // The client's last write offset has moved, so this command has written.
    if conn.session().last_write_offset() != start.last_write {
        // A command that has written and then blocks, such as FLUSHALL, has no reply yet.
        if start.reply_bytes < end {
            let range = start.reply_bytes..end;
            ctx.server.clients.note_write_reply(ctx.conn, range);
        }
        return;
    }

    let replication = &ctx.server.replication;
    if !replication.would_wait_for_acks() {
        return;
    }

    let row = ctx.commands.row(command);
    // The replies of SYNCSLOTS show the slot record, which a majority must confirm like data.
    let is_handover = replication.is_linearizable() && row.spec.name == "syncslots";
    if start.shows_no_data || (shows_nothing(row) && !is_handover) {
        // The reply does not depend on the dataset, so it need not wait for replicas.
        conn.delayed_mut().note_unrelated(end - start.reply_bytes);
        return;
    }

    let uses_data = is_handover
        || row.flags.intersects(USES_DATA)
        || row.spec.traits.intersects(Traits::RUNS_QUEUE);
    if uses_data && !replication.is_replica() {
        let range = start.reply_bytes..end;
        ctx.server.clients.note_read_reply(ctx.conn, range);
    }
}

/// Whether the reply to EXEC shows no data: no queued command shows any, and no key is watched. Sentinel promotes a
/// replica with such a transaction, so its reply must not be delayed.
fn queue_shows_nothing(ctx: &ServerCtx<'_>) -> bool {
    let session = ctx.server.clients.session(ctx.conn);
    if session.is_some_and(Session::is_watching) {
        return false;
    }

    ctx.multi().is_some_and(|multi| {
        let mut queue = multi.queue().iter();
        queue.all(|queued| shows_nothing(ctx.commands.row(queued.command)))
    })
}

/// Whether the reply to a command never depends on the data.
fn shows_nothing(row: &Row) -> bool {
    match row.spec.group {
        Group::Connection | Group::Server | Group::Cluster => !row.flags.intersects(ACCESSES_KEYS),
        Group::Transactions => !row.spec.traits.intersects(Traits::RUNS_QUEUE),
        Group::Pubsub => true,
        _ => false,
    }
}

/// Finishes a reply that is written after a wait, not while the request runs. The reply begins at `mark`.
pub(crate) fn end_late_reply(
    ctx: &mut ServerCtx<'_>,
    command: CommandId,
    mark: Mark,
    start: Option<ReplyStart>,
) {
    if let Some(start) = start {
        classify_noted_reply(ctx, command, start);
    }
    if ctx.server.clients.has_flag(ctx.conn, SessionFlags::SILENT) {
        ctx.reply.buf.truncate(mark);
    }
    send_own_messages(ctx);
}
