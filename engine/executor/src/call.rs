//! Running one command of a client: the checks before it, and the statistics, records and messages
//! after it.
//!
//! [`admission`](super::admission) has the checks. A connection and a server without any special mode skip
//! nearly all of them with one test of flags.

use super::admission::{ACCESSES_KEYS, Caller, Refusal};
use super::redact::redacted;
use super::requests::RequestEnd;
use super::script::ScriptEnd;
use super::{CommandRunner, Flow};
use dovetail_base::DbIndex;
use dovetail_context::command::keys::keys_of;
use dovetail_context::command::propagation::RemovalCommand;
use dovetail_context::command::spec::{Flags, Traits};
use dovetail_context::command::table::{LookupError, Row};
use dovetail_context::command::{CmdError, CommandId, Group, KeyFlags, Outcome};
use dovetail_context::conn::SessionFlags;
use dovetail_context::observe::slowlog::{EntryLimits, LoggedRun, RunCost};
use dovetail_context::persist::PersistRestriction;
use dovetail_dataset::keyspace::{Change, EventClasses, KeyEvent};
use dovetail_resp::{Args, OwnedArgs};
use dovetail_seam::log_event::{self, LogValue};
use dovetail_seam::machine::Outbox;

/// Log lines show at most this many bytes of an error.
const ERROR_LOGGED_MAX: usize = 256;

/// The state before a command runs, which its statistics are compared with afterwards.
#[derive(Clone, Copy, Debug)]
pub(super) struct CommandStart {
    /// The stopwatch, in nanoseconds.
    pub(super) began_ns: u64,
    /// The length of the connection's replies, in bytes.
    pub(super) reply_bytes: usize,
    /// The selected database.
    pub(super) db: DbIndex,
}

/// The state before a command's reply is written.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReplyStart {
    /// The offset of the client's last write.
    pub(super) last_write: u64,
    /// The length of the connection's replies, in bytes.
    pub(super) reply_bytes: usize,
    /// The command is EXEC, and none of the queued commands shows data.
    pub(super) is_exec_without_data: bool,
}

impl CommandRunner<'_> {
    /// Finds a command by the name that clients use, or by any name in a record of the primary or the log.
    pub(super) fn find_command(&self, args: &Args<'_>) -> Result<CommandId, LookupError> {
        match self.ctx.replays_records() {
            true => self.ctx.commands.resolve_record(args),
            false => self.ctx.commands.resolve(args),
        }
    }

    /// Runs one request of a client, or refuses it, or postpones it.
    #[inline]
    pub(super) fn handle_request(
        &mut self,
        command: Result<CommandId, LookupError>,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> RequestEnd {
        let Some(conn) = self.ctx.clients.get_mut(self.ctx.conn) else {
            return RequestEnd::Done(Flow::Halt);
        };
        let flags = conn.session.flags;
        debug_assert!(
            !flags.intersects(SessionFlags::WAITING),
            "a request overtakes the one before it"
        );
        conn.session.commands += 1;
        let command = match command {
            Ok(command) if self.ctx.commands.row(command).spec.accepts(args) => command,
            faulty => return self.refuse_malformed(faulty, args),
        };
        conn.session.last_command = command;
        if flags.intersects(SessionFlags::SLOW_PATH) || self.has_special_mode(command) {
            if flags.intersects(SessionFlags::MODES) || self.has_special_mode(command) {
                return self.handle_on_slow_path(flags, command, args, out);
            }
            if flags.intersects(SessionFlags::RESTRICTED)
                || flags.intersects(SessionFlags::TRACKING)
                || !self.serves_only_key(flags, command)
            {
                return self.handle_with_few_checks(flags, command, args, out);
            }
        }
        if let Err(error) = self.check_maxmemory(command, args) {
            return self.refuse(command, &error);
        }
        let reply_start = self.note_reply_start();
        let flow = self.run(command, args, out);
        self.classify_reply(command, reply_start);
        RequestEnd::Done(flow)
    }

    /// Runs a request of a client that keeps copies of keys, or of which only the user's rules and the hash slots are to be
    /// checked. This takes one step each, and none of the other checks.
    fn handle_with_few_checks(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> RequestEnd {
        let keeps_copies = flags.intersects(SessionFlags::TRACKING);
        if keeps_copies {
            self.begin_tracked_request(Some(command));
        }
        let admitted = self.check_rules(flags, command, args);
        let admitted = admitted.and_then(|()| self.check_slots(flags, command, args));
        let admitted = admitted.and_then(|()| self.check_maxmemory(command, args));
        let end = match admitted {
            Ok(()) => {
                let reply_start = self.note_reply_start();
                let flow = match keeps_copies {
                    true => self.run_and_note_keys(command, args, out),
                    false => self.run(command, args, out),
                };
                self.classify_reply(command, reply_start);
                RequestEnd::Done(flow)
            }
            Err(error) => self.refuse(command, &error),
        };
        self.send_own_messages();
        end
    }

    /// Evicts keys if there is a limit for the memory. Returns the error if that does not help.
    #[inline]
    fn check_maxmemory(&mut self, command: CommandId, args: &Args<'_>) -> Result<(), CmdError> {
        if self.ctx.config.memory.maxmemory.bytes == 0 {
            return Ok(());
        }
        let flags = self.effective_flags(command, args);
        self.out_of_memory_error(flags).map_or(Ok(()), Err)
    }

    /// Whether the state of the server may forbid or delay the command.
    #[inline]
    fn has_special_mode(&self, command: CommandId) -> bool {
        let may_write = || {
            let writes = Flags::WRITE.union(Flags::SKIP_MONITOR);
            self.ctx.commands.row(command).flags.intersects(writes)
        };
        self.ctx.replication.may_restrict(may_write)
            || self.ctx.clients.may_delay()
            || !self.ctx.clients.monitors.is_empty()
            || self.suspended_script.is_some()
            || self.ctx.persist.restriction() != PersistRestriction::None
    }

    /// All checks, for a connection or a server in a special mode.
    #[cold]
    fn handle_on_slow_path(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> RequestEnd {
        if flags.intersects(SessionFlags::TRACKING) {
            self.begin_tracked_request(Some(command));
        }
        match self.admit(Caller::Client(flags), command, args) {
            Ok(()) => {}
            Err(Refusal::Error(error)) => {
                let end = self.refuse(command, &error);
                // Keys may have been evicted before the command was refused.
                self.send_own_messages();
                return end;
            }
            Err(Refusal::Paused) => return self.postpone_request(),
            Err(Refusal::Closing) => return RequestEnd::Done(Flow::Halt),
        }
        let traits = self.ctx.commands.row(command).spec.traits;
        if flags.intersects(SessionFlags::MULTI) && !traits.intersects(Traits::RUNS_INSIDE_MULTI) {
            let before = self.ctx.reply.buf.len();
            let end = self.queue(command, args);
            self.send_own_messages();
            let bytes = self.ctx.reply.buf.len() - before;
            if let Some(conn) = self.ctx.clients.get_mut(self.ctx.conn) {
                conn.delayed.note_unrelated(bytes);
            }
            return end;
        }
        self.run_on_slow_path(flags, command, args, out)
    }

    /// Runs a command that has passed all checks, where its reply may be suppressed, taken back later, or
    /// shown to MONITOR clients.
    fn run_on_slow_path(
        &mut self,
        flags: SessionFlags,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> RequestEnd {
        let (mark, before) = (self.ctx.reply.buf.mark(), self.ctx.reply.buf.len());
        if flags.intersects(SessionFlags::REPLY_SKIP_NEXT) {
            let session = self.ctx.session();
            session.flags.clear(SessionFlags::REPLY_SKIP_NEXT);
            session.flags.set(SessionFlags::REPLY_SKIP);
        }
        let mut reply_start = self.note_reply_start();
        if let Some(start) = &mut reply_start
            && self.runs_queue(command)
        {
            // The conditions of EXEC show what keys contain.
            start.is_exec_without_data = args.len() == 1 && self.queue_shows_nothing();
        }
        self.show_script_to_monitors(command, args);
        let flow = match flags.intersects(SessionFlags::TRACKING) {
            true => self.run_and_note_keys(command, args, out),
            false => self.run(command, args, out),
        };
        if flow == Flow::Postponed {
            let session = self.ctx.session();
            if session.flags.intersects(SessionFlags::REPLY_SKIP) {
                session.flags.clear(SessionFlags::REPLY_SKIP);
                session.flags.set(SessionFlags::REPLY_SKIP_NEXT);
            }
            self.send_own_messages();
            return RequestEnd::MustWait;
        }
        self.classify_reply(command, reply_start);
        self.feed_monitors(command, args);
        let flags = self.ctx.session().flags;
        if flags.intersects(SessionFlags::SILENT) {
            // Replies to SUBSCRIBE and the like are messages, which CLIENT REPLY OFF does not suppress.
            let traits = self.ctx.commands.row(command).spec.traits;
            if !traits.intersects(Traits::REPLIES_WITH_MESSAGES) {
                self.ctx.reply.buf.truncate(mark);
            }
            if !flags.intersects(SessionFlags::BLOCKED) {
                self.ctx.session().flags.clear(SessionFlags::REPLY_SKIP);
            }
        }
        self.send_own_messages();
        if flags.intersects(SessionFlags::REPLICA) && self.ctx.reply.buf.mark() != mark {
            let reply = self.ctx.reply.buf.to_vec().split_off(before);
            return self.disconnect_replica(Some(command), &reply);
        }
        RequestEnd::Done(flow)
    }

    /// Appends the messages for the running connection to its replies.
    fn send_own_messages(&mut self) {
        if !self.own_messages.is_empty() {
            self.ctx.reply.buf.append(&mut self.own_messages);
        }
    }

    /// Disconnects a replica that sent a command with a reply. The reply would stand between the changes
    /// that the replica is sent, and the replica would execute it as one of them.
    pub(super) fn disconnect_replica(
        &mut self,
        command: Option<CommandId>,
        reply: &[u8],
    ) -> RequestEnd {
        let name = command.map_or("<unknown>", |command| {
            &*self.ctx.commands.row(command).full_name
        });
        let replica = self.ctx.clients.get(self.ctx.conn);
        let replica = replica.map_or_else(String::new, |conn| conn.session.peer_text());
        let line =
            format!("Replica generated a reply to command '{name}', disconnecting it: {replica}");
        self.ctx.host.log(log_event::REPLICA_REPLIED, &line);
        if let Some(error) = error_text(reply) {
            let line = format!(
                "== CRITICAL == This master is sending an error to its replica: '{error}' after processing \
                 the command '{name}'"
            );
            self.ctx.host.log(log_event::REPLICA_REPLIED, &line);
        }
        self.ctx.clients.close_now(self.ctx.conn);
        RequestEnd::Done(Flow::Halt)
    }

    /// Blocks the connection until a pause or a long computation ends; then this request runs again.
    pub(super) fn postpone_request(&mut self) -> RequestEnd {
        let session = self.ctx.session();
        debug_assert!(
            !session.flags.intersects(SessionFlags::WAITING),
            "a client that waits already would be counted as blocked twice"
        );
        session.flags.set(SessionFlags::PAUSED);
        if session.flags.take(SessionFlags::ASKED) {
            session.flags.set(SessionFlags::ASKING);
        }
        session.commands -= 1;
        self.ctx.clients.blocked += 1;
        if let Some(client) = self.ctx.tracking.get_mut(self.ctx.conn) {
            client.postpone_request();
        }
        self.blocked.paused.push(self.ctx.conn);
        RequestEnd::MustWait
    }

    /// Runs a command that has passed all checks, applies its effects, and serves clients that are blocked
    /// on keys it changed.
    #[inline]
    fn run(&mut self, command: CommandId, args: &Args<'_>, out: &mut Outbox) -> Flow {
        let flow = self.execute(command, args, out);
        if self.ctx.effects.any {
            return self.apply_all_effects(command, args, out);
        }
        flow
    }

    /// Applies the effects of a command that is not part of a transaction or script, and serves clients
    /// that are blocked on keys it changed.
    #[cold]
    pub(super) fn apply_all_effects(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Flow {
        let flow = self.apply_effects(command, args, out);
        // While a script is suspended, no other command may change the dataset: blocked clients stay blocked.
        if self.suspended_script.is_none() {
            self.serve_ready_keys(out);
        }
        flow
    }

    /// Call before a command's reply is written. Returns what [`Self::classify_reply`] needs, or `None` if
    /// replies wait neither for the log nor for replicas.
    #[inline]
    pub(super) fn note_reply_start(&mut self) -> Option<ReplyStart> {
        // A replica may become a primary in this turn: then the replies before that wait as well.
        let may_wait = self.ctx.persist.has_log() || self.ctx.replication.would_wait_for_acks();
        may_wait.then(|| ReplyStart {
            last_write: self.ctx.session().last_write_offset,
            reply_bytes: self.ctx.reply.buf.len(),
            is_exec_without_data: false,
        })
    }

    /// Call after the reply is written. Notes whether it confirms a change, and so becomes an error if the log
    /// cannot take that or too few replicas acknowledge it, or shows no data, and so need not wait.
    #[inline]
    pub(super) fn classify_reply(&mut self, command: CommandId, start: Option<ReplyStart>) {
        if let Some(start) = start {
            self.classify_noted_reply(command, start);
        }
    }

    fn classify_noted_reply(&mut self, command: CommandId, start: ReplyStart) {
        let suspended = self.suspended_script.as_ref();
        if suspended.is_some_and(|script| script.conn == self.ctx.conn) {
            // The reply is classified when it is complete.
            return;
        }
        let end = self.ctx.reply.buf.len();
        let Some(conn) = self.ctx.clients.get_mut(self.ctx.conn) else {
            return;
        };
        if conn.session.flags.intersects(SessionFlags::SILENT) {
            // The client gets no reply at all.
            return;
        }
        debug_assert!(
            start.reply_bytes <= end,
            "replies before this one were taken back"
        );
        debug_assert!(
            start.last_write <= conn.session.last_write_offset,
            "the client's last write has moved back"
        );
        if conn.session.last_write_offset != start.last_write {
            let place = start.reply_bytes..end;
            self.ctx.clients.note_write_reply(self.ctx.conn, place);
            return;
        }
        if self.ctx.replication.would_wait_for_acks()
            && (start.is_exec_without_data || shows_nothing(self.ctx.commands.row(command)))
        {
            conn.delayed.note_unrelated(end - start.reply_bytes);
        }
    }

    /// Whether the reply to EXEC shows no data: none of the queued commands does, and no key is watched. A sentinel
    /// promotes a replica with such a transaction, and waits for the reply.
    fn queue_shows_nothing(&self) -> bool {
        let conn = self.ctx.clients.get(self.ctx.conn);
        let conn = conn.filter(|conn| conn.session.watched.is_empty());
        let multi = conn.and_then(|conn| conn.session.multi.as_ref());
        multi.is_some_and(|multi| {
            let mut rows = (multi.queue.iter()).map(|it| self.ctx.commands.row(it.command));
            rows.all(shows_nothing)
        })
    }

    /// Runs the command's handler and the script that it may start, then does the statistics and records
    /// the changes. The caller applies the other effects. Returns `Halt` if the script was suspended.
    #[inline]
    pub(super) fn execute(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Flow {
        let spec = self.ctx.commands.row(command).spec;
        debug_assert!(
            spec.accepts(args),
            "{} reads words that the request does not have",
            spec.name
        );
        debug_assert!(
            !self.ctx.effects.any,
            "{} would carry out the effects of the command before it",
            spec.name
        );
        self.ctx.command = command;
        let mut start = CommandStart {
            began_ns: self.measured_ns,
            reply_bytes: self.ctx.reply.buf.len(),
            db: self.ctx.db,
        };
        let changes = self.begin_record();
        if self.ctx.keyspace.has_expired_elements() {
            self.expire_elements_before(command, args);
        }
        let mut result = (spec.run)(&mut self.ctx, args);
        if self.ctx.effects.run_script {
            match self.run_script(command, args, start.began_ns, out) {
                ScriptEnd::Over(outcome) => result = outcome,
                ScriptEnd::Suspended => return Flow::Halt,
            }
        }
        if self.ctx.effects.any && self.ctx.effects.is_unfinished() {
            // A command that waits is counted when it ends.
            self.measured_ns = (self.stopwatch)();
        } else {
            if self.ctx.effects.any {
                let computed_ns = self.ctx.effects.computed_ns;
                start.began_ns = start.began_ns.saturating_sub(computed_ns);
                self.ctx.observed.stats.count_earlier(computed_ns);
            }
            self.finish_command(command, args, result, start);
        }
        if self.ctx.keyspace.has_changes() {
            self.pass_on_changes();
            // Blocked clients must wait until the whole transaction or script has ended.
            self.ctx.effects.any |= self.ctx.keyspace.has_ready();
        }
        if let Some(changes) = changes {
            self.end_record(command, args, changes, start.db);
        }
        Flow::Continue
    }

    /// Begins to record the changes of a command. Returns the number of changes before it, or `None` if
    /// neither the log nor a replica wants changes.
    #[inline]
    fn begin_record(&mut self) -> Option<u64> {
        self.ctx.propagation.is_recording().then(|| {
            self.ctx.propagation.begin_unit();
            self.ctx.propagation.begin_command();
            self.ctx.keyspace.change_count()
        })
    }

    /// Records a command if it has changed something. `changes` is the number of changes before the command,
    /// `db` the database that was selected then.
    #[inline(never)]
    pub(super) fn end_record(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        changes: u64,
        db: DbIndex,
    ) {
        let commands = self.ctx.commands;
        let row = commands.row(command);
        let writes = row.flags.intersects(Flags::WRITE);
        debug_assert!(
            !row.flags.intersects(Flags::READONLY)
                || self.ctx.propagation.is_forced()
                || self.ctx.keyspace.change_count() == changes,
            "{} has changed data, but neither the log nor a replica will know",
            row.full_name
        );
        let has_changed = writes && self.ctx.keyspace.change_count() != changes;
        let is_needed = has_changed || self.ctx.propagation.is_forced();
        if is_needed && (row.is_renamed || row.is_newer) && self.ctx.propagation.is_as_sent() {
            self.choose_record(command, args);
        }
        self.ctx.propagation.end_command(db, args, is_needed);
        if is_needed {
            let end = self.ctx.propagation.end_offset();
            self.ctx.session().last_write_offset = end;
        }
        if !writes && row.spec.keys.is_empty() {
            self.ctx.propagation.end_unit_of_removals();
        } else {
            self.ctx.propagation.end_unit();
        }
    }

    /// Records a command whose name the readers may not know. If it is newer than Redis 7.0 and has not said what it has done
    /// in older words, they get the values of its keys.
    #[cold]
    fn choose_record(&mut self, command: CommandId, args: &Args<'_>) {
        let row = self.ctx.commands.row(command);
        if !row.is_newer {
            return self.ctx.propagation.rename_command(row.spec.name, args);
        }
        let words = keys_of(row.spec, args).unwrap_or_default();
        for word in words
            .iter()
            .filter(|word| !word.flags.intersects(KeyFlags::RO))
        {
            let key = self.ctx.keyspace.key(args.get(word.index));
            let entry = self.ctx.keyspace.peek_db(self.ctx.db).peek(&key);
            self.ctx.propagation.replace_with_value(key.bytes, entry);
        }
    }

    /// Ends a command after its handler: statistics, the error reply, and the slow log.
    #[inline]
    pub(super) fn finish_command(
        &mut self,
        command: CommandId,
        args: &Args<'_>,
        result: Outcome,
        start: CommandStart,
    ) {
        let spec = self.ctx.commands.row(command).spec;
        let measured_ns = (self.stopwatch)();
        let nanos = measured_ns.saturating_sub(start.began_ns);
        self.measured_ns = measured_ns;
        let observed = &mut *self.ctx.observed;
        observed.stats.commands += 1;
        observed.record(command, nanos);
        if let Err(error) = result {
            self.ctx.observed.commands[usize::from(command)].failed += 1;
            self.reply_with_error(&error);
        }
        debug_assert!(
            !spec.flags.intersects(ACCESSES_KEYS)
                || self.ctx.effects.any
                || self.ctx.reply.buf.is_cut()
                || self.ctx.reply.buf.len() > start.reply_bytes,
            "{} has no reply: the client would take the next one for it",
            spec.name
        );
        let cost = RunCost {
            nanos,
            request_bytes: args.extent(),
            reply_bytes: self.ctx.reply.buf.len().saturating_sub(start.reply_bytes),
        };
        let observed = &*self.ctx.observed;
        if observed.hot_keys.is_counted(observed.stats.commands) {
            self.count_keys(command, args, cost);
        }
        if self.ctx.observed.exceeds_threshold(cost) && !spec.flags.intersects(Flags::SKIP_SLOWLOG)
        {
            self.report_run(command, args, cost);
        }
    }

    /// Replies with an error and counts it.
    #[cold]
    pub(super) fn reply_with_error(&mut self, error: &CmdError) {
        let line = error.line();
        self.ctx
            .observed
            .stats
            .count_error(&String::from_utf8_lossy(&line));
        self.ctx.reply.error(&line);
    }

    /// Passes on what has happened to keys: fails the transactions of clients that WATCH them, records a DEL
    /// for each key that the server itself removed, publishes keyspace notifications, and tells clients whose copies
    /// are not valid any more.
    #[cold]
    pub(super) fn pass_on_changes(&mut self) {
        let mut replaced = Vec::new();
        for change in self.ctx.keyspace.take_changes() {
            match change {
                Change::Watched(conn) => {
                    if let Some(conn) = self.ctx.clients.get_mut(conn) {
                        conn.session.flags.set(SessionFlags::DIRTY_WATCH);
                    }
                }
                Change::Event(event) => {
                    if event.is_removal() {
                        self.record_removal(&event);
                        self.announce_change(event.db, &event.key, None);
                    }
                    self.publish_event(&event);
                }
                Change::ElementsExpired(removed) => {
                    self.record_expired_elements(&removed);
                    self.announce_change(removed.db, &removed.key, None);
                }
                Change::Dropped((db, key)) => self.record_dropped(db, &key),
                Change::Changed((db, key)) => {
                    self.announce_change(db, &key, Some(self.ctx.conn));
                }
                Change::Replaced(db) => replaced.push(db),
            }
        }
        if !replaced.is_empty() {
            self.announce_replaced(&replaced);
        }
    }

    /// Records that the server itself has removed a key.
    fn record_removal(&mut self, event: &KeyEvent) {
        if self.ctx.propagation.is_recording() {
            let memory = &self.ctx.config.memory;
            let by = RemovalCommand::of(match event.class == EventClasses::EVICTED {
                true => memory.lazyfree_lazy_eviction,
                false => memory.lazyfree_lazy_expire,
            });
            self.ctx
                .propagation
                .record_removal(event.db, &event.key, by);
        }
    }

    /// Records that the server itself has removed a key together with its hash slot.
    fn record_dropped(&mut self, db: DbIndex, key: &[u8]) {
        if self.ctx.propagation.is_recording() {
            let is_lazy = self.ctx.config.memory.lazyfree_lazy_server_del;
            let by = RemovalCommand::of(is_lazy);
            self.ctx.propagation.record_removal(db, key, by);
        }
    }

    /// Reports a call that has exceeded a threshold: to the slow log and its kin, and to the log of the server if the
    /// watchdog is on.
    #[cold]
    fn report_run(&mut self, command: CommandId, args: &Args<'_>, cost: RunCost) {
        let Some(conn) = self.ctx.clients.get(self.ctx.conn) else {
            return;
        };
        let redacted = redacted(self.ctx.commands.row(command), args);
        let request = LoggedRun {
            args: &redacted.as_ref().map_or(*args, OwnedArgs::args),
            limits: EntryLimits::of(self.ctx.config),
            cost: RunCost {
                request_bytes: args.wire_bytes(),
                ..cost
            },
            unix_secs: self.ctx.now.unix_secs(),
            client: conn.session.peer_text(),
            name: &conn.session.name,
            is_fast: self.ctx.commands.row(command).flags.intersects(Flags::FAST),
            stalled_ns: cost.nanos.saturating_sub(self.ctx.effects.computed_ns),
        };
        let client = (!self.ctx.replays_records()).then_some(self.ctx.conn);
        self.ctx.observed.note(&request, client);
        let period = u64::from(self.ctx.config.test_aids.watchdog_period_ms);
        let millis = request.stalled_ns / 1_000_000;
        if period > 0 && millis >= period {
            let name = &self.ctx.commands.row(command).full_name;
            let client = &request.client;
            let line = format!(
                "WATCHDOG TIMER EXPIRED: the command '{name}' of the client {client} has blocked the server for \
                 {millis} ms"
            );
            let fields = [
                ("command", LogValue::Text(name)),
                ("client", LogValue::Text(client)),
                ("millis", LogValue::Number(millis)),
            ];
            (self.ctx.host).log_with(log_event::SERVER_BLOCKED, &line, &fields);
        }
    }
}

/// The text of a reply for the log if it is an error: without the generic prefix `ERR`.
pub(super) fn error_text(reply: &[u8]) -> Option<String> {
    let line = reply.strip_prefix(b"-")?;
    let line = line.strip_prefix(b"ERR ").unwrap_or(line);
    let line = line[..line.len().min(ERROR_LOGGED_MAX)].trim_ascii_end();
    Some(String::from_utf8_lossy(line).into_owned())
}

/// Whether the reply to a command never depends on the data.
fn shows_nothing(row: &Row) -> bool {
    match row.spec.group {
        Group::Connection | Group::Server => !row.flags.intersects(ACCESSES_KEYS),
        Group::Transactions => !row.spec.traits.intersects(Traits::RUNS_QUEUE),
        Group::Pubsub => true,
        _ => false,
    }
}
