//! Blocked clients: they wait for keys (BLPOP), for replicas or the disk (WAIT, WAITAOF), for MIGRATE, for
//! the shutdown, or for the end of a pause or a long computation.
//!
//! A client that waits for keys is in a queue of each key (`Db`), in the order of arrival. When a key
//! changes, the command of the first client in its queue runs again. If it would block again, the client
//! keeps its place. So a blocking command needs no second implementation for the time when it is woken.
//! XREADGROUP with CLAIM also runs again at a certain time.
//! Cost: to block, serve or forget a client is logarithmic in the number of blocked clients.

use super::call::CommandStart;
use super::wait_end::WaitEnd;
use super::{CommandRunner, Engine, Flow, NEVER};
use dovetail_base::map::{Map, hasher};
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_context::command::ctx::{BlockedOn, UnblockReason, WakeOn};
use dovetail_context::command::{CommandId, Outcome};
use dovetail_context::conn::{Clients, SessionFlags};
use dovetail_context::persist::PersistRestriction;
use dovetail_context::replication::ReplicationRestriction;
use dovetail_dataset::keyspace::{Keyspace, Waiter};
use dovetail_dataset::value::{Kind, kind_of};
use dovetail_resp::{Args, OwnedArgs, ReplyBuf};
use dovetail_seam::machine::Outbox;
use std::collections::BTreeSet;

/// One blocked client.
#[derive(Debug)]
struct BlockedClient {
    on: BlockedOn,
    deadline: Micros,
    /// A number that grows with each blocked client: the order of arrival.
    ticket: u64,
    db: DbIndex,
    command: CommandId,
    args: OwnedArgs,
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

    /// Whether the client waits for copies of its writes, on replicas or on disk.
    fn waits_for_copies(&self) -> bool {
        matches!(
            self.on,
            BlockedOn::Durability { .. }
                | BlockedOn::Replicas { .. }
                | BlockedOn::SlotChange { .. }
                | BlockedOn::Shutdown
        )
    }

    /// Whether the client waits for entries of a consumer group.
    fn waits_for_group(&self) -> bool {
        matches!(self.wake(), Some(WakeOn::Group { .. }))
    }

    /// When the command runs again even if no key has changed.
    fn look_again(&self) -> Option<Micros> {
        match self.wake() {
            Some(WakeOn::Group { look_again, .. }) => look_again,
            _ => None,
        }
    }

    /// Which changes of its keys the client waits for.
    fn wake(&self) -> Option<WakeOn> {
        match self.on {
            BlockedOn::Keys { wake, .. } => Some(wake),
            _ => None,
        }
    }
}

/// All blocked clients.
#[derive(Debug)]
pub(super) struct Blocked {
    waiting: Map<ConnId, BlockedClient>,
    deadlines: BTreeSet<(Micros, u64, ConnId)>,
    /// When commands run again even if no key has changed. Few clients need this.
    look_again: BTreeSet<(Micros, u64, ConnId)>,
    tickets: u64,
    to_unblock: Vec<(ConnId, UnblockReason)>,
    /// How many of them wait for copies of their writes.
    copy_waits: usize,
    /// How many of them wait for entries of a consumer group.
    group_waits: usize,
    /// Clients that got their reply, and whose next requests may run.
    to_resume: Vec<ConnId>,
    /// Clients whose next command waits for the end of a pause or of a long computation.
    pub(super) paused: Vec<ConnId>,
    /// A pause has ended before its time, by a command or because a failover or MIGRATE is over; or a long computation
    /// has ended.
    pub(super) pause_ended: bool,
}

impl Blocked {
    /// No blocked clients; `seed` is for hashing.
    pub(super) fn new(seed: u64) -> Self {
        Self {
            waiting: Map::with_hasher(hasher(seed)),
            deadlines: BTreeSet::new(),
            look_again: BTreeSet::new(),
            tickets: 0,
            to_unblock: Vec::new(),
            copy_waits: 0,
            group_waits: 0,
            to_resume: Vec::new(),
            paused: Vec::new(),
            pause_ended: false,
        }
    }

    fn add(&mut self, conn: ConnId, mut waiting: BlockedClient, keyspace: &mut Keyspace) {
        debug_assert!(
            waiting.wake().is_none() || waiting.keys().next().is_some(),
            "{conn:?} waits for keys but names none: it would wait forever"
        );
        self.tickets += 1;
        waiting.ticket = self.tickets;
        for key in waiting.keys() {
            keyspace
                .db(waiting.db)
                .wait_for(key, waiting.ticket, conn, waiting.waits_for_group());
        }
        self.deadlines
            .insert((waiting.deadline, waiting.ticket, conn));
        self.look_again
            .extend((waiting.look_again()).map(|at| (at, waiting.ticket, conn)));
        self.copy_waits += usize::from(waiting.waits_for_copies());
        self.group_waits += usize::from(waiting.waits_for_group());
        let former = self.waiting.insert(conn, waiting);
        debug_assert!(
            former.is_none(),
            "{conn:?} was blocked already: it would stay in the queues of its first command"
        );
    }

    /// Removes `conn` from the blocked clients.
    fn take(&mut self, conn: ConnId, keyspace: &mut Keyspace) -> Option<BlockedClient> {
        let waiting = self.waiting.remove(&conn)?;
        self.copy_waits -= usize::from(waiting.waits_for_copies());
        self.group_waits -= usize::from(waiting.waits_for_group());
        let had_deadline = self
            .deadlines
            .remove(&(waiting.deadline, waiting.ticket, conn));
        debug_assert!(had_deadline, "{conn:?} would time out again");
        if let Some(at) = waiting.look_again() {
            self.look_again.remove(&(at, waiting.ticket, conn));
        }
        for key in waiting.keys() {
            keyspace
                .db(waiting.db)
                .stop_waiting_for(key, waiting.ticket);
        }
        Some(waiting)
    }

    /// The clients whose commands must run again now although no key has changed, in the order of these times. If such
    /// a command still waits, it says itself when it must run next.
    fn take_due(&mut self, now: Now) -> Vec<ConnId> {
        let mut due = Vec::new();
        while let Some((at, _, conn)) = self.look_again.first().copied()
            && at <= now.monotonic
        {
            self.look_again.pop_first();
            let waiting = self.waiting.get_mut(&conn);
            if let Some(BlockedOn::Keys { wake, .. }) = waiting.map(|waiting| &mut waiting.on)
                && let WakeOn::Group { look_again, .. } = wake
            {
                *look_again = None;
            }
            due.push(conn);
        }
        due
    }

    /// The command of `conn` has run again and still waits: notes what it waits for now.
    fn wait_on(&mut self, conn: ConnId, on: BlockedOn) {
        let Some(waiting) = self.waiting.get_mut(&conn) else {
            return;
        };
        if waiting.on == on {
            return;
        }
        if let Some(at) = waiting.look_again() {
            self.look_again.remove(&(at, waiting.ticket, conn));
        }
        waiting.on = on;
        self.look_again
            .extend((waiting.look_again()).map(|at| (at, waiting.ticket, conn)));
    }

    /// Unblocks `conn` at the end of this turn.
    pub(super) fn unblock(&mut self, conn: ConnId, how: UnblockReason) {
        self.to_unblock.push((conn, how));
    }

    /// All blocked clients in the order of arrival.
    pub(super) fn in_order_of_arrival(&self) -> Vec<ConnId> {
        let waiting = self.deadlines.iter();
        let mut all: Vec<_> = waiting.map(|(_, ticket, conn)| (*ticket, *conn)).collect();
        debug_assert_eq!(
            all.len(),
            self.waiting.len(),
            "a blocked client is left out"
        );
        all.sort_unstable();
        all.into_iter().map(|(_, conn)| conn).collect()
    }

    /// The clients that wait for keys, with their commands, in the order of arrival.
    pub(super) fn waiting_for_keys(&self) -> Vec<(ConnId, CommandId, OwnedArgs)> {
        let all = self.in_order_of_arrival().into_iter();
        let waiting = all.filter_map(|conn| {
            let waiting = self.waiting.get(&conn)?;
            waiting.wake()?;
            Some((conn, waiting.command, waiting.args.clone()))
        });
        waiting.collect()
    }

    /// The clients that wait for this, in the order of arrival.
    pub(super) fn waiting_for(&self, on: &BlockedOn) -> Vec<ConnId> {
        let waiting = self.waiting.iter().filter(|(_, waiting)| waiting.on == *on);
        let mut found: Vec<_> = waiting
            .map(|(conn, waiting)| (waiting.ticket, *conn))
            .collect();
        found.sort_unstable();
        found.into_iter().map(|(_, conn)| conn).collect()
    }

    /// The clients that wait for copies of their writes and have enough now, as `has` decides; in the order
    /// of arrival.
    pub(super) fn satisfied(&self, has: &dyn Fn(&BlockedOn) -> bool) -> Vec<ConnId> {
        if self.copy_waits == 0 {
            return Vec::new();
        }
        let mut done: Vec<(u64, ConnId)> = (self.waiting.iter())
            .filter(|(_, waiting)| waiting.waits_for_copies() && has(&waiting.on))
            .map(|(conn, waiting)| (waiting.ticket, *conn))
            .collect();
        debug_assert!(
            done.len() <= self.copy_waits,
            "more clients are done than wait for copies"
        );
        done.sort_unstable_by_key(|(ticket, _)| *ticket);
        done.into_iter().map(|(_, conn)| conn).collect()
    }

    /// Whether `conn` is blocked by its own MIGRATE.
    pub(super) fn waits_for_migration(&self, conn: ConnId) -> bool {
        let waiting = self.waiting.get(&conn);
        waiting.is_some_and(|waiting| waiting.on == BlockedOn::Migration)
    }

    /// Forgets a client that has disconnected. Returns what it has waited for.
    pub(super) fn forget(&mut self, conn: ConnId, keyspace: &mut Keyspace) -> Option<BlockedOn> {
        let waiting = self.take(conn, keyspace);
        self.to_unblock.retain(|(released, _)| *released != conn);
        self.to_resume.retain(|served| *served != conn);
        self.paused.retain(|paused| *paused != conn);
        waiting.map(|waiting| waiting.on)
    }

    /// Runs the next command of `conn` before those of all other paused clients, and in this turn.
    pub(super) fn resume_first(&mut self, conn: ConnId) {
        self.paused.retain(|paused| *paused != conn);
        self.paused.insert(0, conn);
        self.pause_ended = true;
    }

    /// If `conn` is paused again, runs its next command after those of the other paused clients. Otherwise one client
    /// could begin all long computations.
    fn resume_last(&mut self, conn: ConnId) {
        if let Some(at) = self.paused.iter().position(|paused| *paused == conn) {
            self.paused[at..].rotate_left(1);
        }
    }

    /// Whether a client must be unblocked or resumed now.
    pub(super) fn has_work(&self, now: Now) -> bool {
        !self.to_unblock.is_empty()
            || !self.to_resume.is_empty()
            || self.deadline() <= now.monotonic
    }

    /// When the first blocked client times out.
    pub(super) fn deadline(&self) -> Micros {
        self.deadlines.first().map_or(NEVER, |first| first.0)
    }

    /// When the first command runs again even if no key has changed.
    pub(super) fn next_look(&self) -> Micros {
        self.look_again.first().map_or(NEVER, |first| first.0)
    }

    /// The number of blocked clients. Clients that wait for the end of a pause do not count.
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    /// The places of all blocked clients in the queues of keys.
    pub(super) fn waiters(&self) -> BTreeSet<Waiter<'_>> {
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
    pub(super) fn check(&self, clients: &Clients, is_script_debugged: bool) {
        let has_flag = |conn, flag| {
            let conn = clients.get(conn);
            conn.is_some_and(|conn| conn.session.flags.intersects(flag))
        };
        for (deadline, ticket, conn) in &self.deadlines {
            let client = self.waiting.get(conn);
            assert_eq!(
                client.map(|client| (client.deadline, client.ticket)),
                Some((*deadline, *ticket)),
                "{conn:?} would time out although it is not blocked, or at the wrong time"
            );
            assert!(
                has_flag(*conn, SessionFlags::BLOCKED),
                "{conn:?} is blocked but runs requests"
            );
        }
        assert_eq!(
            self.deadlines.len(),
            self.waiting.len(),
            "a blocked client has no deadline"
        );
        let look_again = self.waiting.iter().filter_map(|(conn, client)| {
            let at = client.look_again()?;
            Some((at, client.ticket, *conn))
        });
        assert_eq!(
            self.look_again,
            look_again.collect::<BTreeSet<_>>(),
            "the times when commands run again"
        );
        let copy_waits = (self.waiting.values()).filter(|client| client.waits_for_copies());
        assert_eq!(
            self.copy_waits,
            copy_waits.count(),
            "the number of clients that wait for copies of their writes"
        );
        let group_waits = (self.waiting.values()).filter(|client| client.waits_for_group());
        assert_eq!(
            self.group_waits,
            group_waits.count(),
            "the number of clients that wait for entries of a group"
        );
        for conn in &self.paused {
            assert!(
                has_flag(*conn, SessionFlags::PAUSED),
                "{conn:?} waits for the end of a pause but runs requests"
            );
        }
        assert_eq!(
            self.paused.len(),
            clients.count_flagged(SessionFlags::PAUSED),
            "a client would wait forever for the end of a pause"
        );
        assert!(
            self.paused.is_empty() || self.pause_ended || clients.may_delay() || is_script_debugged,
            "clients wait for the end of a pause that is over"
        );
    }

    /// Asserts that no client waits for a key which has what the client waits for. A stream may have entries that
    /// the client has read already.
    pub(super) fn check_served(&self, clients: &Clients, keyspace: &Keyspace) {
        for waiter in self.waiters() {
            let wake = self.waiting.get(&waiter.conn).and_then(BlockedClient::wake);
            let wake = wake
                .filter(|wake| !matches!(wake, WakeOn::Value(Kind::Stream) | WakeOn::Group { .. }));
            let key = keyspace.key(waiter.key);
            // A lookup through the database would note expired keys, and so change it.
            let entry = keyspace
                .peek_db(waiter.db)
                .store()
                .find(key.hash, key.bytes);
            let is_alive = |at: Option<u64>| at.is_none_or(|at| !keyspace.is_past(at));
            let found = entry.filter(|entry| is_alive(entry.deadline()));
            let is_served = wake.is_some_and(|wake| wake.accepts(found));
            let flags = clients.get(waiter.conn).map(|conn| conn.session.flags);
            let over = SessionFlags(SessionFlags::UNBLOCKED.0 | SessionFlags::CLOSING.0);
            assert!(
                !is_served || flags.is_none_or(|flags| flags.intersects(over)),
                "{:?} waits for a key that has enough elements: {}",
                waiter.conn,
                waiter.key.escape_ascii()
            );
        }
    }

    /// Removes the clients that must be unblocked now: first those passed to [`Self::unblock`], then those
    /// that have timed out.
    fn take_unblocked(
        &mut self,
        now: Now,
        keyspace: &mut Keyspace,
    ) -> Vec<(ConnId, BlockedClient, UnblockReason)> {
        let mut over = Vec::new();
        for (conn, how) in std::mem::take(&mut self.to_unblock) {
            over.extend(
                self.take(conn, keyspace)
                    .map(|waiting| (conn, waiting, how)),
            );
        }
        while let Some((deadline, _, conn)) = self.deadlines.first().copied()
            && deadline <= now.monotonic
        {
            let waiting = self.take(conn, keyspace);
            debug_assert!(waiting.is_some(), "this loop would find {conn:?} forever");
            over.extend(waiting.map(|waiting| (conn, waiting, UnblockReason::Timeout)));
        }
        over
    }
}

impl Engine {
    /// Whether a command that writes may run although no client sends it now.
    pub(super) fn may_look_again(&self) -> bool {
        !self.clients.is_paused()
            && self.clients.held_slots().is_none()
            && self.persist.restriction() == PersistRestriction::None
            && self.replication.restriction() == ReplicationRestriction::None
    }

    /// Runs the commands of blocked clients again whose time has come.
    pub(super) fn look_again(&mut self, now: Now, out: &mut Outbox) {
        if self.blocked.next_look() > now.monotonic || !self.may_look_again() {
            return;
        }
        let due = self.blocked.take_due(now);
        self.as_internal(now, |runner| {
            for conn in due {
                runner.look_again(conn, out);
            }
        });
    }

    /// Replies to the clients that are unblocked now, and runs their next requests.
    pub(super) fn answer_unblocked_clients(&mut self, now: Now, out: &mut Outbox) {
        if !self.blocked.has_work(now) {
            return;
        }
        // Take all of them out first: a client that resumes may block again at once.
        for (conn, waiting, how) in self.blocked.take_unblocked(now, &mut self.keyspace) {
            self.answer_blocked_command(now, conn, &waiting, WaitEnd::Unblocked(how));
            if waiting.on == BlockedOn::Migration {
                self.cancel_migration(now, out);
            }
            self.clients.unblock(conn, now.monotonic);
            self.blocked.to_resume.push(conn);
        }
        // Requests that run now may serve other blocked clients, which resume as well.
        while !self.blocked.to_resume.is_empty() {
            for conn in std::mem::take(&mut self.blocked.to_resume) {
                self.resume_client(now, conn, out);
            }
        }
    }

    /// Unblocks `id` because its command has finished, and replies OK or the error. `written_to` is the offset
    /// where its changes end, if it has made any. Requests that the client sent meanwhile run at the end of this
    /// turn.
    pub(super) fn finish_blocked_command(
        &mut self,
        now: Now,
        id: ConnId,
        outcome: Outcome,
        written_to: Option<u64>,
    ) {
        let Some(waiting) = self.blocked.take(id, &mut self.keyspace) else {
            return;
        };
        let how = WaitEnd::Finished {
            outcome,
            written_to,
        };
        self.answer_blocked_command(now, id, &waiting, how);
        self.clients.unblock(id, now.monotonic);
        self.blocked.to_resume.push(id);
    }

    fn answer_blocked_command(
        &mut self,
        now: Now,
        id: ConnId,
        waiting: &BlockedClient,
        how: WaitEnd,
    ) {
        if self.clients.conn_to_write_to(id).is_none() {
            return;
        }
        let mut output = self.take_output(id);
        let mut runner = self.runner_for(now, id, &mut output);
        runner.end_blocked_command(waiting, how);
        self.return_output(id, output);
    }

    /// Ends a pause that has timed out. If it or another reason to wait is over, runs the commands that
    /// were held back, or tries to.
    pub(super) fn resume_paused_clients(&mut self, now: Now, out: &mut Outbox) {
        let is_over = self
            .clients
            .pause
            .is_some_and(|pause| pause.until <= now.monotonic);
        if is_over {
            self.clients.pause = None;
        }
        if !is_over && !std::mem::take(&mut self.blocked.pause_ended) {
            return;
        }
        self.as_internal(now, |runner| {
            runner.ctx.keyspace.keeps_expired = runner.ctx.keeps_expired();
        });
        self.clients.clear_computation_queue();
        let computation = self.clients.computation();
        let served = computation.filter(|it| it.is_complete).map(|it| it.client);
        for conn in std::mem::take(&mut self.blocked.paused) {
            self.begin_late_requests(now, conn);
            self.clients.unblock(conn, now.monotonic);
            self.resume_client(now, conn, out);
            self.drop_unused_result(conn);
            self.end_late_requests(conn);
        }
        if let Some(served) = served {
            self.blocked.resume_last(served);
        }
    }
}

impl CommandRunner<'_> {
    /// Blocks the running connection.
    pub(super) fn block(
        &mut self,
        on: BlockedOn,
        deadline: Option<Micros>,
        command: CommandId,
        args: &Args<'_>,
    ) {
        if !self.ctx.may_block() {
            return;
        }
        debug_assert!(
            deadline.is_none_or(|deadline| deadline > self.ctx.now.monotonic),
            "the client would time out before it waits"
        );
        let session = self.ctx.session();
        let on = match on {
            BlockedOn::SlotChange { arrived, .. } => BlockedOn::SlotChange {
                offset: session.last_write_offset,
                arrived,
            },
            on => on,
        };
        debug_assert!(
            !session.flags.intersects(SessionFlags::WAITING),
            "a client that waits already would be counted as blocked twice"
        );
        session.flags.set(SessionFlags::BLOCKED);
        session
            .flags
            .put(SessionFlags::HAS_TIMEOUT, deadline.is_some());
        self.ctx.clients.blocked += 1;
        self.ctx.clients.with_timeout += usize::from(deadline.is_some());
        let waiting = BlockedClient {
            on,
            deadline: deadline.unwrap_or(NEVER),
            ticket: 0,
            db: self.ctx.db,
            command,
            args: OwnedArgs::copy_of(args),
        };
        self.ctx.session().blocked_args_bytes = waiting.args.memory();
        self.ctx.clients.update_memory(self.ctx.conn);
        self.blocked.add(self.ctx.conn, waiting, self.ctx.keyspace);
    }

    /// Replies to a command that was blocked, and counts it in the statistics.
    fn end_blocked_command(&mut self, waiting: &BlockedClient, how: WaitEnd) {
        let mark = self.ctx.reply.buf.mark();
        let start = CommandStart {
            began_ns: self.measured_ns,
            reply_bytes: self.ctx.reply.buf.len(),
            db: self.ctx.db,
        };
        self.ctx.command = waiting.command;
        let reply_start = self.note_reply_start();
        if let WaitEnd::Finished {
            written_to: Some(end),
            ..
        } = how
        {
            self.ctx.session().last_write_offset = end;
        }
        let outcome = self.reply_to_waiting(&waiting.on, how);
        let args = waiting.args.args();
        self.finish_command(waiting.command, &args, outcome, start);
        debug_assert!(
            self.ctx.reply.buf.len() > start.reply_bytes,
            "a client that was blocked gets no reply"
        );
        self.classify_reply(waiting.command, reply_start);
        if self.ctx.session().flags.intersects(SessionFlags::SILENT) {
            self.ctx.reply.buf.truncate(mark);
        }
        self.ctx.reply.buf.append(&mut self.own_messages);
    }

    /// Serves the clients that are blocked on keys that have changed, in the order of arrival.
    pub(super) fn serve_ready_keys(&mut self, out: &mut Outbox) {
        // A command that is served may change keys that other clients wait for.
        while self.ctx.keyspace.has_ready() {
            for (db, key) in self.ctx.keyspace.take_ready() {
                self.serve_clients_blocked_on(db, &key, out);
            }
        }
    }

    fn serve_clients_blocked_on(&mut self, db: DbIndex, key: &[u8], out: &mut Outbox) {
        let mut from = 0;
        // Groups that have no entries for their consumers.
        let mut idle_groups: Vec<u64> = Vec::new();
        loop {
            let (key, keyspace) = (self.ctx.keyspace.key(key), &*self.ctx.keyspace);
            let entry = keyspace.peek_db(db).peek(&key);
            let is_useful = entry.is_some_and(|entry| kind_of(entry).unblocks_clients());
            if !is_useful && self.blocked.group_waits == 0 {
                return;
            }
            let Some((ticket, conn)) = keyspace.peek_db(db).next_waiter(key.bytes, from) else {
                return;
            };
            from = ticket + 1;
            debug_assert!(
                self.blocked.waiting.contains_key(&conn),
                "{conn:?} stands in the queue of a key but is not blocked"
            );
            let Some(waiting) = self.blocked.waiting.get(&conn) else {
                continue;
            };
            let group = match waiting.wake() {
                Some(WakeOn::Group { readers, .. }) if idle_groups.contains(&readers) => continue,
                Some(WakeOn::Group { readers, .. }) => Some(readers),
                Some(wake) if wake.accepts(entry) => None,
                _ => continue,
            };
            if self.look_again(conn, out) && self.blocked.waiting.contains_key(&conn) {
                idle_groups.extend(group);
            }
        }
    }

    /// Runs the command of a blocked client again. Returns false if the client is being unblocked or closed: it would
    /// remove an element and never deliver it.
    fn look_again(&mut self, conn: ConnId, out: &mut Outbox) -> bool {
        let over = SessionFlags(SessionFlags::UNBLOCKED.0 | SessionFlags::CLOSING.0);
        let other = self.ctx.clients.get(conn);
        if other.is_none_or(|other| other.closing || other.session.flags.intersects(over)) {
            return false;
        }
        let Some(waiting) = self.blocked.waiting.get(&conn) else {
            return false;
        };
        let (command, args) = (waiting.command, waiting.args.clone());
        self.rerun_blocked_command(conn, command, &args, out);
        true
    }

    /// Runs the command of a blocked client again. If it does not block this time, the client has its reply
    /// and resumes at the end of this turn.
    fn rerun_blocked_command(
        &mut self,
        conn: ConnId,
        command: CommandId,
        args: &OwnedArgs,
        out: &mut Outbox,
    ) {
        debug_assert!(
            conn != self.ctx.conn,
            "a running client cannot be blocked: its replies would change their order"
        );
        let Some(other) = self.ctx.clients.conn_to_write_to(conn) else {
            return;
        };
        // The runner writes to the blocked client's buffer for now; the buffers are swapped back below.
        std::mem::swap(self.ctx.reply.buf, &mut other.output);
        let (db, protocol) = (other.session.db, other.session.protocol);
        let silent = other.session.flags.intersects(SessionFlags::SILENT);
        let mine = (self.ctx.conn, self.ctx.db, self.ctx.reply.protocol);
        let own_messages = std::mem::replace(&mut self.own_messages, ReplyBuf::new());
        let command_before = self.ctx.command;
        (self.ctx.conn, self.ctx.db, self.ctx.reply.protocol) = (conn, db, protocol);
        self.ctx.first_key_hash = None;
        let mark = self.ctx.reply.buf.mark();
        let reply_start = self.note_reply_start();
        // The rules may have changed since the client was blocked.
        let flags = self.ctx.session().flags;
        match self.check_rules(flags, command, &args.args()) {
            Ok(()) => {
                self.execute(command, &args.args(), out);
                self.note_keys_if_tracking(command, &args.args());
            }
            Err(error) => {
                self.ctx.observed.commands[usize::from(command)].rejected += 1;
                self.reply_with_error(&error);
            }
        }
        self.classify_reply(command, reply_start);
        match self.ctx.effects.block.take() {
            Some((on, _)) => self.blocked.wait_on(conn, on),
            None => {
                drop(self.blocked.take(conn, self.ctx.keyspace));
                self.ctx.clients.unblock(conn, self.ctx.now.monotonic);
                self.blocked.to_resume.push(conn);
            }
        }
        if self.ctx.effects.any {
            let _flow: Flow = self.apply_effects(command, &args.args(), out);
        }
        if silent {
            self.ctx.reply.buf.truncate(mark);
        }
        if !self.own_messages.is_empty() {
            self.ctx.reply.buf.append(&mut self.own_messages);
        }
        self.own_messages = own_messages;
        (self.ctx.conn, self.ctx.db, self.ctx.reply.protocol) = mine;
        self.ctx.command = command_before;
        let other = self.ctx.clients.get_mut(conn);
        debug_assert!(other.is_some(), "{conn:?} would get the replies of another");
        if let Some(other) = other {
            std::mem::swap(self.ctx.reply.buf, &mut other.output);
        }
    }
}
