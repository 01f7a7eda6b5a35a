//! A client's transaction state: the queue between MULTI and EXEC, and the keys that it watches.

use super::queue::Queue;
use crate::client::{Clients, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use dovetail_base::{ConnId, DbIndex};
use dovetail_dataset::keyspace::Watched;

/// The memory of a watched key in its database, in bytes, besides its name: its entry in the table.
const WATCH_ENTRY_BYTES: usize = 120;

/// The queue of a transaction.
#[derive(Debug, Default)]
pub(crate) struct Multi {
    /// The queued commands, in order.
    pub(super) queue: Queue,
    /// Whether a command could not be queued. EXEC then replies with EXECABORT.
    pub(super) broken: bool,
    /// The database that the next command will use, if a queued SELECT changes it.
    pub(super) db: Option<DbIndex>,
    /// The size of the queued commands that may add data, in bytes.
    pub(super) write_bytes: usize,
}

impl Multi {
    /// The size of the queued commands that may add data, in bytes.
    pub(crate) const fn write_bytes(&self) -> usize {
        self.write_bytes
    }

    /// Memory of the queue in bytes.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        size_of::<Self>() + self.queue.memory()
    }

    /// The queued commands, in order.
    pub(crate) const fn queue(&self) -> &Queue {
        &self.queue
    }

    /// The database that the next command will use, if a queued SELECT changes it.
    pub(crate) const fn db(&self) -> Option<DbIndex> {
        self.db
    }
}

/// The state of one client.
#[derive(Debug, Default)]
pub(crate) struct Transaction {
    /// The queue between MULTI and EXEC.
    pub(super) multi: Option<Box<Multi>>,
    /// The keys of WATCH.
    watched: Vec<Watched>,
    /// The length of their names.
    watched_bytes: usize,
}

impl Transaction {
    /// The queue, if the client is between MULTI and EXEC.
    #[inline]
    pub(crate) fn multi(&self) -> Option<&Multi> {
        self.multi.as_deref()
    }

    /// The keys that the client watches.
    pub(crate) fn watched(&self) -> &[Watched] {
        &self.watched
    }

    /// Makes EXEC fail, because a command could not be queued.
    pub(crate) fn abort(&mut self) {
        if let Some(multi) = &mut self.multi {
            multi.broken = true;
        }
    }

    /// The memory of the queue and of the watched keys, in bytes.
    pub(crate) fn memory(&self) -> usize {
        let in_client = self.watched.capacity() * size_of::<Watched>() + self.watched_bytes;
        let in_databases = self.watched.len() * WATCH_ENTRY_BYTES + self.watched_bytes;
        self.multi().map_or(0, Multi::memory) + in_client + in_databases
    }

    pub(super) fn watch(&mut self, watched: Watched) {
        self.watched_bytes += watched.key.len();
        self.watched.push(watched);
    }
}

/// Ends the client's transaction without running its commands, and unwatches all keys.
pub(crate) fn discard_transaction(ctx: &mut ServerCtx<'_>) {
    let session = ctx.session();
    session.transaction_mut().multi = None;
    session.clear_flags(SessionFlags::MULTI);
    unwatch_all(ctx);
    ctx.server.clients.update_memory(ctx.conn);
}

/// Stops watching all keys.
pub(super) fn unwatch_all(ctx: &mut ServerCtx<'_>) {
    ctx.session().clear_flags(SessionFlags::DIRTY_WATCH);
    forget_watched_keys(ctx, ctx.conn);
}

/// Makes the next EXEC of `conn` fail, because a watched key has changed. Further changes make no difference, so the client
/// stops watching. Otherwise each write to a contended key would visit all clients that have lost already.
pub(crate) fn fail_watch(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    if let Some(session) = ctx.server.clients.session_mut(conn) {
        session.set_flags(SessionFlags::DIRTY_WATCH);
    }
    forget_watched_keys(ctx, conn);
}

/// Removes `conn` from the watchers of its keys.
pub(crate) fn forget_watched_keys(ctx: &mut ServerCtx<'_>, conn: ConnId) {
    let Some(session) = ctx.server.clients.session_mut(conn) else {
        return;
    };
    let transaction = session.transaction_mut();
    if transaction.watched.is_empty() {
        return;
    }
    transaction.watched_bytes = 0;
    for watched in std::mem::take(&mut transaction.watched) {
        ctx.keyspace.db(watched.db).unwatch(&watched.key, conn);
    }
    ctx.server.clients.watching -= 1;
    ctx.server.clients.update_memory(conn);
}

/// Asserts that flags and sizes agree with the state of each client.
pub(crate) fn check(clients: &Clients) {
    let transactions = clients.all().map(|conn| conn.session().transaction());
    let watching = transactions.filter(|transaction| !transaction.watched.is_empty());
    assert_eq!(
        clients.watching,
        watching.count(),
        "the number of clients that watch keys"
    );

    for conn in clients.all() {
        let id = conn.id();
        let transaction = conn.session().transaction();
        assert_eq!(
            transaction.watched_bytes,
            transaction
                .watched
                .iter()
                .map(|watched| watched.key.len())
                .sum::<usize>(),
            "the size of the keys that {id:?} watches"
        );
        assert_eq!(
            conn.session().has(SessionFlags::MULTI),
            transaction.multi.is_some(),
            "whether {id:?} is in a transaction"
        );
        if let Some(multi) = transaction.multi() {
            multi.queue.check();
        }
    }
}
