//! Blocked clients: their command has run, and waits for keys (BLPOP), for replicas or the disk (WAIT, WAITAOF), for
//! MIGRATE, for the memory of a flush, or for the shutdown.
//!
//! A client that waits for keys is in a queue of each key (`Db`), in the order of arrival. When a key changes, the
//! command of the first client in its queue runs again (`wake`). If it would block again, the client keeps its
//! position. So a blocking command needs no separate code for being woken. XREADGROUP with CLAIM also runs again at
//! a set time.
//! Cost: blocking, serving or removing a client is logarithmic in the number of blocked clients.

use super::acks::AckWaits;
use super::flush::FlushWaits;
use crate::client::{Clients, SessionFlags};
use crate::ctx::{Caller as _, ServerCtx};
use crate::{AT_ONCE, NEVER};
use dovetail_base::map::{Map, hasher, shrink_map};
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_command::CommandId;
use dovetail_command::ctx::{BlockedOn, WakeOn};
use dovetail_dataset::keyspace::{Keyspace, Waiter};
use dovetail_dataset::value::Kind;
use dovetail_resp::{Args, OwnedArgs};
use std::collections::BTreeSet;

/// The memory of a key that a client waits for, in bytes, besides its name: its entry in the table of its database, and
/// the first node of its queue.
const QUEUE_BYTES: usize = 512;

/// Why a blocked client is unblocked; it decides the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnblockReason {
    /// CLIENT UNBLOCK TIMEOUT: the same reply as after the client's own timeout.
    Timeout,
    /// CLIENT UNBLOCK ERROR: the error `UNBLOCKED`.
    Error,
    /// Enough replicas or disks have the client's writes, or the memory of its flush is free.
    Satisfied,
    /// The server has become a primary or a replica.
    RoleChange,
    /// This primary of a linearizable shard is cut off from its majority.
    NoMajority,
}

/// One blocked client.
#[derive(Debug)]
pub(crate) struct BlockedClient {
    pub(super) on: BlockedOn,
    deadline: Micros,
    /// A number that grows with each blocked client: the order of arrival.
    ticket: u64,
    db: DbIndex,
    pub(super) command: CommandId,
    pub(super) args: OwnedArgs,
}

impl BlockedClient {
    /// The keys that the client waits for.
    fn keys(&self) -> impl Iterator<Item = &[u8]> {
        let range = match &self.on {
            BlockedOn::Keys { keys, .. } => keys.clone(),
            _ => 0..0,
        };
        let args = self.args.args();
        range.map(move |index| args.get(index))
    }

    /// The memory of the queues that the client adds to its database, in bytes. Joining a queue takes next to nothing.
    fn queue_memory(&self, keyspace: &Keyspace) -> usize {
        let db = keyspace.peek_db(self.db);
        let new_keys = self.keys().filter(|key| db.next_waiter(key, 0).is_none());
        new_keys.map(|key| QUEUE_BYTES + key.len()).sum()
    }

    /// Identifies the clients that wait for the same entries of a consumer group.
    fn group(&self) -> Option<u64> {
        match self.wake() {
            Some(WakeOn::Group { readers, .. }) => Some(readers),
            _ => None,
        }
    }

    /// When the command runs again even if no key has changed.
    fn retry_at(&self) -> Option<Micros> {
        match self.wake() {
            Some(WakeOn::Group { retry_at, .. }) => retry_at,
            _ => None,
        }
    }

    /// The kinds of changes to its keys that wake the client.
    pub(super) fn wake(&self) -> Option<WakeOn> {
        match self.on {
            BlockedOn::Keys { wake, .. } => Some(wake),
            _ => None,
        }
    }
}

/// All blocked clients.
#[derive(Debug)]
pub(crate) struct Blocked {
    waiting: Map<ConnId, BlockedClient>,
    deadlines: BTreeSet<(Micros, u64, ConnId)>,
    /// When commands run again even if no key has changed. Few clients need this.
    retry_at: BTreeSet<(Micros, u64, ConnId)>,
    tickets: u64,
    to_unblock: Vec<(ConnId, UnblockReason)>,
    pub(super) ack_waits: AckWaits,
    pub(super) flush_waits: FlushWaits,
    /// How often a change of a key has made the server look at a client in its queue.
    #[cfg(test)]
    pub(crate) visits: std::cell::Cell<usize>,
}

impl Blocked {
    /// Creates an empty table of blocked clients; `seed` is for hashing.
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            waiting: Map::with_hasher(hasher(seed)),
            deadlines: BTreeSet::new(),
            retry_at: BTreeSet::new(),
            tickets: 0,
            to_unblock: Vec::new(),
            ack_waits: AckWaits::default(),
            flush_waits: FlushWaits::default(),
            #[cfg(test)]
            visits: std::cell::Cell::new(0),
        }
    }

    /// The kinds of key changes that wake `conn`; `None` if it is not blocked on keys.
    pub(super) fn wake_of(&self, conn: ConnId) -> Option<WakeOn> {
        self.waiting.get(&conn)?.wake()
    }

    /// The command that `conn` is blocked in.
    pub(crate) fn request_of(&self, conn: ConnId) -> Option<(CommandId, OwnedArgs)> {
        let waiting = self.waiting.get(&conn)?;
        Some((waiting.command, waiting.args.clone()))
    }

    /// Gives an error to the clients that have called SHUTDOWN, because the shutdown has failed.
    pub(crate) fn fail_shutdown_callers(&mut self) {
        for conn in self.waiting_for(&|on| *on == BlockedOn::Shutdown) {
            self.unblock(conn, UnblockReason::Satisfied);
        }
    }

    /// Registers a blocked client with its keys, its timeout and whatever else can wake it.
    fn add(&mut self, conn: ConnId, mut waiting: BlockedClient, keyspace: &mut Keyspace) {
        debug_assert!(
            waiting.wake().is_none() || waiting.keys().next().is_some(),
            "{conn:?} waits for keys but names none: it would wait forever"
        );

        // The ticket is the order of arrival, in which clients are served.
        self.tickets += 1;
        waiting.ticket = self.tickets;
        for key in waiting.keys() {
            keyspace
                .db(waiting.db)
                .wait_for(key, waiting.ticket, conn, waiting.group());
        }

        self.deadlines
            .insert((waiting.deadline, waiting.ticket, conn));
        if let Some(at) = waiting.retry_at() {
            self.retry_at.insert((at, waiting.ticket, conn));
        }
        self.ack_waits.add(&waiting.on, waiting.ticket, conn);
        if waiting.on == BlockedOn::Flush {
            self.flush_waits.add(conn);
        }

        let former = self.waiting.insert(conn, waiting);
        debug_assert!(
            former.is_none(),
            "{conn:?} was blocked already: it would stay in the queues of its first command"
        );
    }

    /// Removes `conn` from the blocked clients.
    pub(crate) fn remove(
        &mut self,
        conn: ConnId,
        keyspace: &mut Keyspace,
    ) -> Option<BlockedClient> {
        let waiting = self.waiting.remove(&conn)?;
        shrink_map(&mut self.waiting);

        self.ack_waits.remove(&waiting.on, waiting.ticket);
        if waiting.on == BlockedOn::Flush {
            self.flush_waits.remove(conn);
        }
        let had_deadline = self
            .deadlines
            .remove(&(waiting.deadline, waiting.ticket, conn));
        debug_assert!(had_deadline, "{conn:?} would time out again");
        if let Some(at) = waiting.retry_at() {
            self.retry_at.remove(&(at, waiting.ticket, conn));
        }

        for key in waiting.keys() {
            keyspace
                .db(waiting.db)
                .stop_waiting_for(key, waiting.ticket);
        }

        Some(waiting)
    }

    /// Takes the clients whose retry time is reached, earliest first. A command that blocks again sets its next
    /// retry time itself.
    pub(super) fn take_due(&mut self, now: Now) -> Vec<ConnId> {
        let mut due = Vec::new();
        while let Some((at, _, conn)) = self.retry_at.first().copied()
            && at <= now.monotonic
        {
            self.retry_at.pop_first();
            let waiting = self.waiting.get_mut(&conn);
            if let Some(retry_at) = waiting.and_then(|waiting| retry_time(&mut waiting.on)) {
                *retry_at = None;
            }
            due.push(conn);
        }
        due
    }

    /// Updates what `conn` waits for, after its command has run again and still waits.
    fn wait_on(&mut self, conn: ConnId, on: BlockedOn) {
        let Some(waiting) = self.waiting.get_mut(&conn) else {
            return;
        };
        if waiting.on == on {
            return;
        }
        if let Some(at) = waiting.retry_at() {
            self.retry_at.remove(&(at, waiting.ticket, conn));
        }
        waiting.on = on;
        self.retry_at
            .extend(waiting.retry_at().map(|at| (at, waiting.ticket, conn)));
    }

    /// Makes the command of `conn` run again in this iteration, if it is one that retries at a set time.
    pub(crate) fn retry_at_once(&mut self, conn: ConnId) {
        if let Some(mut on) = self.awaited_by(conn).cloned()
            && let Some(retry_at) = retry_time(&mut on)
        {
            *retry_at = Some(AT_ONCE);
            self.wait_on(conn, on);
        }
    }

    /// Makes `conn` time out in this iteration, unless it is served first.
    pub(crate) fn time_out_at_once(&mut self, conn: ConnId) {
        if let Some(waiting) = self.waiting.get_mut(&conn) {
            let former = std::mem::replace(&mut waiting.deadline, AT_ONCE);
            self.deadlines.remove(&(former, waiting.ticket, conn));
            self.deadlines.insert((AT_ONCE, waiting.ticket, conn));
        }
    }

    /// Unblocks `conn` at the end of this iteration.
    pub(crate) fn unblock(&mut self, conn: ConnId, how: UnblockReason) {
        self.to_unblock.push((conn, how));
    }

    /// The blocked clients that wait for something that passes `is_wanted`, in the order of arrival.
    pub(crate) fn waiting_for(&self, is_wanted: &dyn Fn(&BlockedOn) -> bool) -> Vec<ConnId> {
        let waiting = self
            .waiting
            .iter()
            .filter(|(_, client)| is_wanted(&client.on));
        let mut found: Vec<_> = waiting
            .map(|(conn, client)| (client.ticket, *conn))
            .collect();
        found.sort();
        found.into_iter().map(|(_, conn)| conn).collect()
    }

    /// Whether a client waits until the memory of its FLUSHALL or FLUSHDB is free.
    #[inline]
    pub(crate) fn has_flush_waits(&self) -> bool {
        !self.flush_waits.is_empty()
    }

    /// The event that the blocked command of `conn` waits for.
    pub(crate) fn awaited_by(&self, conn: ConnId) -> Option<&BlockedOn> {
        self.waiting.get(&conn).map(|waiting| &waiting.on)
    }

    /// Forgets a client that has disconnected. Returns what it has waited for.
    pub(crate) fn forget(&mut self, conn: ConnId, keyspace: &mut Keyspace) -> Option<BlockedOn> {
        let waiting = self.remove(conn, keyspace);
        self.to_unblock.retain(|(released, _)| *released != conn);

        waiting.map(|waiting| waiting.on)
    }

    /// Whether a client must be unblocked now.
    #[inline]
    pub(crate) fn has_work(&self, now: Now) -> bool {
        !self.to_unblock.is_empty() || self.deadline() <= now.monotonic
    }

    /// When the first blocked client times out.
    #[inline]
    pub(crate) fn deadline(&self) -> Micros {
        self.deadlines.first().map_or(NEVER, |first| first.0)
    }

    /// The earliest time at which a blocked command is retried although no key has changed.
    #[inline]
    pub(crate) fn next_retry(&self) -> Micros {
        self.retry_at.first().map_or(NEVER, |first| first.0)
    }

    /// The number of blocked clients. Clients that wait for the end of a pause do not count.
    pub(crate) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// One entry for each pair of a blocked client and a key that it waits for.
    pub(crate) fn waiters(&self) -> BTreeSet<Waiter<'_>> {
        let waiting = self.waiting.iter();
        let places = waiting.flat_map(|(conn, client)| {
            client.keys().map(|key| Waiter {
                db: client.db,
                key,
                ticket: client.ticket,
                conn: *conn,
            })
        });
        places.collect()
    }

    /// Asserts that the tables and the flags of the clients agree.
    pub(crate) fn check(&self, clients: &Clients) {
        for (deadline, ticket, conn) in &self.deadlines {
            let client = self.waiting.get(conn);
            assert_eq!(
                client.map(|client| (client.deadline, client.ticket)),
                Some((*deadline, *ticket)),
                "{conn:?} would time out although it is not blocked, or at the wrong time"
            );
            assert!(
                clients.has_flag(*conn, SessionFlags::BLOCKED),
                "{conn:?} is blocked but runs requests"
            );
        }
        assert_eq!(
            self.deadlines.len(),
            self.waiting.len(),
            "a blocked client has no deadline"
        );

        let retry_at = self.waiting.iter().filter_map(|(conn, client)| {
            let at = client.retry_at()?;
            Some((at, client.ticket, *conn))
        });
        assert_eq!(
            self.retry_at,
            retry_at.collect::<BTreeSet<_>>(),
            "the times when commands run again"
        );

        let mut ack_waits = AckWaits::default();
        for (_, ticket, conn) in &self.deadlines {
            ack_waits.add(&self.waiting[conn].on, *ticket, *conn);
        }
        assert_eq!(
            self.ack_waits, ack_waits,
            "the clients that wait until replicas or the disk have their writes"
        );
    }

    /// Asserts that no client is still blocked on a key that could serve it. Streams and batches are exceptions: the
    /// client may have read their entries already.
    pub(super) fn check_served(&self, clients: &Clients, keyspace: &Keyspace) {
        for waiter in self.waiters() {
            let wake = match self.waiting.get(&waiter.conn).and_then(BlockedClient::wake) {
                None
                | Some(WakeOn::Value(Kind::Stream) | WakeOn::Batch { .. } | WakeOn::Group { .. }) =>
                {
                    continue;
                }
                Some(wake) => wake,
            };

            let key = keyspace.key(waiter.key);
            // A lookup through the database would note expired keys, and so change it.
            let entry = keyspace
                .peek_db(waiter.db)
                .store()
                .find(key.hash, key.bytes);
            let is_alive = |at: Option<u64>| at.is_none_or(|at| !keyspace.is_due(at));
            let found = entry.filter(|entry| is_alive(entry.expire_time()));

            // The number of elements of a cold value is not known.
            if matches!(wake, WakeOn::Elements(..)) && found.is_some_and(|entry| entry.is_cold()) {
                continue;
            }
            let could_be_served = wake.accepts(found);

            let flags = clients.get(waiter.conn).map(|conn| conn.session().flags());
            let ending = SessionFlags::UNBLOCKED | SessionFlags::CLOSING;
            assert!(
                !could_be_served || flags.is_none_or(|flags| flags.intersects(ending)),
                "{:?} waits for a key that has enough elements: {}",
                waiter.conn,
                waiter.key.escape_ascii()
            );
        }
    }

    /// Removes the clients that must be unblocked now: first those passed to [`Self::unblock`], then those
    /// that have timed out.
    pub(super) fn take_unblocked(
        &mut self,
        now: Now,
        keyspace: &mut Keyspace,
    ) -> Vec<(ConnId, BlockedClient, UnblockReason)> {
        let mut unblocked = Vec::new();
        for (conn, reason) in std::mem::take(&mut self.to_unblock) {
            if let Some(waiting) = self.remove(conn, keyspace) {
                unblocked.push((conn, waiting, reason));
            }
        }

        while let Some((deadline, _, conn)) = self.deadlines.first().copied()
            && deadline <= now.monotonic
        {
            let waiting = self.remove(conn, keyspace);
            debug_assert!(waiting.is_some(), "this loop would find {conn:?} forever");
            if let Some(waiting) = waiting {
                unblocked.push((conn, waiting, UnblockReason::Timeout));
            }
        }

        unblocked
    }
}

/// The time at which a blocked command runs again without a change of its keys; `None` for commands that never do.
pub(crate) const fn retry_time(on: &mut BlockedOn) -> Option<&mut Option<Micros>> {
    match on {
        BlockedOn::Keys {
            wake: WakeOn::Group { retry_at, .. },
            ..
        } => Some(retry_at),
        _ => None,
    }
}

/// Blocks the client of the running command. A client that blocks again after a retry keeps its position in the
/// queues.
pub(crate) fn block_client(
    ctx: &mut ServerCtx<'_>,
    mut on: BlockedOn,
    mut deadline: Option<Micros>,
    command: CommandId,
    args: &Args<'_>,
) {
    // The command was retried and blocks again: update only the event that it waits for.
    if ctx.server.blocked.waiting.contains_key(&ctx.conn) {
        if let Some(testing) = ctx.server.clients.testing_mut() {
            testing.take_retry(ctx.conn, &mut on, ctx.now);
        }
        ctx.server.blocked.wait_on(ctx.conn, on);
        return;
    }
    debug_assert!(
        deadline.is_none_or(|deadline| deadline > ctx.now.monotonic),
        "the client would time out before it waits"
    );

    if deadline.is_some() {
        ctx.server.clients.block_with_timeout(ctx.conn);
    } else {
        ctx.server.clients.block(ctx.conn);
    }
    if let Some(testing) = ctx.server.clients.testing_mut() {
        deadline = testing.take_timeout(ctx.conn, &on, deadline, ctx.now);
        testing.take_retry(ctx.conn, &mut on, ctx.now);
    }

    let db = ctx.db;
    let args = OwnedArgs::copy_of(args);
    let session = ctx.session();
    // A slot change waits for acknowledgements up to the client's last write.
    let on = match on {
        BlockedOn::SlotChange { arrived, .. } => BlockedOn::SlotChange {
            offset: session.last_write_offset(),
            arrived,
        },
        on => on,
    };
    let waiting = BlockedClient {
        on,
        deadline: deadline.unwrap_or(NEVER),
        // `Blocked::add` assigns the ticket, which is the client's position in the queues.
        ticket: 0,
        db,
        command,
        args,
    };

    // The copied arguments and the queue entries count as memory of the client while it waits.
    let queue_bytes = waiting.queue_memory(ctx.keyspace);
    ctx.session()
        .set_blocked_args_bytes(waiting.args.memory() + queue_bytes);
    ctx.server.clients.update_memory(ctx.conn);
    ctx.server.blocked.add(ctx.conn, waiting, ctx.keyspace);
}
