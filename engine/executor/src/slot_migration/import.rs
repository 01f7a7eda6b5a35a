//! Gets hash slots from another node.
//!
//! Shape: after `ESTABLISH`, the bytes of the connection are a stream of changes like that of a primary, and the commands in
//! it run like those of a primary: without the checks for clients, and without replies. Clients cannot see their keys until
//! this node owns the slots.
//! Invariant: this node takes over only if it has executed every change, and if the replicas have got them as well. After
//! any error it takes nothing, and removes what has arrived.

use super::super::admission::{Caller, Refusal};
use super::super::call::error_text;
use super::super::{CommandRunner, Engine};
use super::pace::Pace;
use super::{NEVER, write_sync};
use dovetail_aof::{LogItem, Reader};
use dovetail_base::hash_slot::slot_of;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_cluster::{NodeId, SlotSet};
use dovetail_context::command::keys::keys_of;
use dovetail_context::conn::{Conn, IMPORTER, SessionFlags};
use dovetail_context::slot_migration::{GRANT_VALID_FOR, Stage};
use dovetail_dataset::keyspace::EventClasses;
use dovetail_resp::{Args, ReplyBuf};
use dovetail_seam::log_event;
use dovetail_seam::machine::{Action, Outbox};
use dovetail_seam::poller::{Endpoint, Reading, SocketInfo};

/// The poller stops to read when this many bytes have arrived that were not executed.
const WAITING_BYTES_MAX: u64 = 1 << 20;
/// How long the stream is executed in a turn, in nanoseconds. So long other clients wait. The target has more to do than the
/// source, so the move takes as long as it does.
const SLICE_NANOS: u64 = 500_000;
/// So many commands are executed between two looks at the stopwatch.
const COMMANDS_PER_LOOK: usize = 16;
/// The maximum number of these looks in a turn. This bounds a turn in simulations, where the stopwatch does not move.
const LOOKS_MAX: usize = 64;
/// How long the replicas have for the last changes while the source holds back writes.
const COPY_TIME_MAX: Micros = Micros::from_millis(1_500);

/// The next message to the source. It is sent when the replicas have everything that came before.
#[derive(Clone, Copy, Debug)]
struct Answer {
    word: &'static [u8],
    /// The end of the replication stream at that time; `None` until the changes of this turn are in it.
    offset: Option<u64>,
}

/// Slots on their way to this node.
#[derive(Debug)]
pub(super) struct Import {
    name: NodeId,
    conn: ConnId,
    slots: SlotSet,
    reader: Reader,
    /// How many bytes have arrived.
    received: u64,
    /// Commands may be left to execute.
    has_more: bool,
    /// The poller does not read the connection.
    is_paused: bool,
    db: DbIndex,
    heard_at: Micros,
    answer: Option<Answer>,
    /// When the source has paused writes.
    paused_at: Option<Micros>,
    /// When the permission to take over was requested.
    requested_at: Option<Micros>,
    /// The source gives the slots away.
    is_granted: bool,
    /// How many `ACK` are to be answered.
    acks: usize,
    pace: Pace,
}

impl Import {
    pub(super) const fn name(&self) -> NodeId {
        self.name
    }
}

/// Beginning and end.
impl Engine {
    /// Prepares for the keys of a source.
    pub(super) fn begin_import(&mut self, now: Now, name: NodeId, conn: ConnId) {
        let Some(job) = self.migrations.find_running(name) else {
            return;
        };
        job.enter(Stage::Copying, now.unix_ms());
        let (slots, source) = (job.slots.clone(), job.source);
        self.announce_import(source, name, &slots);
        // Keys that this node has given away not long ago, or that are left of an interrupted move.
        for slot in slots.iter() {
            if self.migrations.copies.remove(slot) {
                self.migrations.emptying.insert(slot);
            }
            self.empty_slot_now(now, slot);
        }
        if self.clients.get(IMPORTER).is_none() {
            self.clients.add_detached(Box::new(importer(now)));
        }
        self.slot_moves.imports.push(Import {
            name,
            conn,
            slots,
            reader: Reader::for_stream(0),
            received: 0,
            has_more: false,
            is_paused: false,
            db: DbIndex(0),
            heard_at: now.monotonic,
            answer: None,
            paused_at: None,
            requested_at: None,
            is_granted: false,
            acks: 0,
            pace: Pace::default(),
        });
    }

    /// Forgets the imports whose jobs have ended. The keys of those without success are removed. The others end when this node
    /// cannot forget any more that it owns the slots.
    pub(super) fn end_imports(&mut self) {
        let imports = std::mem::take(&mut self.slot_moves.imports);
        let adopted = &self.slot_moves.adopted;
        let (kept, ended): (Vec<_>, Vec<_>) = imports.into_iter().partition(|import| {
            self.migrations.find_running(import.name).is_some()
                || import.slots.iter().any(|slot| adopted.has(slot))
        });
        self.slot_moves.imports = kept;
        for import in ended {
            let job = self.migrations.find(import.name);
            let stage = job.map_or(Stage::Failed, |job| job.stage);
            let why = job.map_or_else(String::new, |job| job.message.clone());
            self.announce_end(import.name, stage, &why);
            if stage == Stage::Succeeded {
                self.clients.close_after_reply(import.conn);
            } else {
                self.clients.close_now(import.conn);
            }
        }
        if self.slot_moves.imports.is_empty() && self.clients.get(IMPORTER).is_some() {
            drop(self.clients.remove(IMPORTER));
        }
    }

    /// The connection of a source was closed.
    pub(in super::super) fn on_slot_source_closed(&mut self, now: Now, conn: ConnId) {
        let job = self.migrations.running().find(|job| job.conn == Some(conn));
        if let Some(name) = job.map(|job| job.name) {
            self.fail_move(now, name, "the connection was lost");
        }
    }
}

/// The client in whose name the commands run.
fn importer(now: Now) -> Conn {
    let here = Endpoint::Unix(String::new());
    let socket_info = SocketInfo {
        peer: here.clone(),
        local: here,
        descriptor: -1,
    };
    let mut conn = Conn::new(IMPORTER, 0, socket_info, now.monotonic);
    // As inside a transaction, its commands must never block.
    conn.session.flags.set(SessionFlags::EXECUTING);
    conn
}

/// The stream.
impl Engine {
    /// A source has sent bytes. They are executed at the end of the turn.
    pub(in super::super) fn on_slot_source_received(
        &mut self,
        now: Now,
        conn: ConnId,
        bytes: &[u8],
        out: &mut Outbox,
    ) {
        if self.migrations.has_news {
            self.begin_and_end_moves(now, out);
        }
        let mut imports = std::mem::take(&mut self.slot_moves.imports);
        if let Some(import) = imports.iter_mut().find(|import| import.conn == conn) {
            import.heard_at = now.monotonic;
            import.reader.push(bytes);
            import.received += bytes.len() as u64;
            import.has_more = true;
        }
        self.slot_moves.imports = imports;
    }

    /// Executes a slice of what has arrived, unless something else must end first.
    fn execute_stream(&mut self, now: Now, import: &mut Import, out: &mut Outbox) {
        if self.migrations.find_running(import.name).is_none() {
            return;
        }
        if !self.must_stream_wait()
            && let Err(why) = self.execute_slice(now, import, out)
        {
            return self.fail_move(now, import.name, &why);
        }
        let waiting = import.received - import.reader.offset();
        let is_paused = import.has_more && (import.is_paused || waiting > WAITING_BYTES_MAX);
        if is_paused != import.is_paused {
            import.is_paused = is_paused;
            let reading = if is_paused { Reading::Off } else { Reading::On };
            out.actions.push(Action::Pause(import.conn, reading));
        }
    }

    fn execute_slice(
        &mut self,
        now: Now,
        import: &mut Import,
        out: &mut Outbox,
    ) -> Result<(), String> {
        self.keyspace.suspend_expiry(true);
        let notify = self.keyspace.set_notify(EventClasses::NONE);
        if let Some(conn) = self.clients.get_mut(IMPORTER) {
            conn.session.db = import.db;
        }
        let stopwatch = self.stopwatch;
        let begun = stopwatch();
        let until = begun + SLICE_NANOS;
        let mut replies = ReplyBuf::new();
        let mut runner = self.runner_for(now, IMPORTER, &mut replies);
        let mut done = Ok(());
        for _ in 0..LOOKS_MAX {
            done = runner.execute_imported(import, out);
            if done.is_err() || !import.has_more || stopwatch() >= until {
                break;
            }
        }
        if import.has_more {
            import.pace.rest(now, stopwatch().saturating_sub(begun));
        }
        self.keyspace.suspend_expiry(false);
        self.keyspace.set_notify(notify);
        if let Some(conn) = self.clients.get(IMPORTER) {
            import.db = conn.session.db;
        }
        done
    }
}

impl CommandRunner<'_> {
    /// Executes the next complete commands.
    ///
    /// # Errors
    /// When one of them fails: the keys here would differ from those of the source.
    fn execute_imported(&mut self, import: &mut Import, out: &mut Outbox) -> Result<(), String> {
        for _ in 0..COMMANDS_PER_LOOK {
            let item = import.reader.next_item();
            let item =
                item.map_err(|error| format!("the source has sent invalid data: {error}"))?;
            let Some(item) = item else {
                import.has_more = false;
                return Ok(());
            };
            let LogItem::Command { args, .. } = item else {
                continue;
            };
            let is = |index: usize, word: &[u8]| {
                args.try_get(index)
                    .is_some_and(|it| it.eq_ignore_ascii_case(word))
            };
            // No client sees the keys, so transactions need not be executed as a whole.
            if is(0, b"multi") || is(0, b"exec") || is(0, b"ping") {
                continue;
            }
            if !is(0, b"cluster") {
                self.execute_one(&import.slots, &args, out)?;
                continue;
            }
            let answer = |word| Some(Answer { word, offset: None });
            if is(2, b"ack") {
                import.acks += 1;
            } else if is(2, b"snapshot-eof") {
                import.answer = answer(b"REQUEST-PAUSE".as_slice());
            } else if is(2, b"paused") {
                import.paused_at = Some(self.ctx.now.monotonic);
                import.answer = answer(b"REQUEST-FAILOVER".as_slice());
            } else if is(2, b"failover-granted") && import.requested_at.is_some() {
                import.is_granted = true;
            } else {
                let word = args.try_get(2).unwrap_or_default().escape_ascii();
                return Err(format!("the source has sent an unexpected message: {word}"));
            }
        }
        Ok(())
    }

    fn execute_one(
        &mut self,
        slots: &SlotSet,
        args: &Args<'_>,
        out: &mut Outbox,
    ) -> Result<(), String> {
        let shown = || args.get(0).escape_ascii().to_string();
        let command = self.find_command(args);
        let command =
            command.map_err(|_| format!("this node does not know the command {}", shown()))?;
        let row = self.ctx.commands.row(command);
        let flags = row.flags;
        // Most commands have one key. Its hash is computed once, with its slot.
        let index = usize::from(row.only_key);
        let only = args.try_get(index).filter(|_| index > 0);
        let only = only.map(|word| self.ctx.keyspace.key(word));
        self.ctx.first_key_hash = only.map(|key| (key.bytes.as_ptr(), key.hash));
        let are_arriving = match only {
            Some(key) => slots.has(key.slot()),
            None => {
                let keys = keys_of(row.spec, args).unwrap_or_default();
                let mut keys = keys.iter().map(|key| slot_of(args.get(key.index)));
                keys.all(|slot| slots.has(slot))
            }
        };
        if !are_arriving {
            return Err(format!(
                "the source has sent a key of another slot with {}",
                shown()
            ));
        }
        if self.ctx.config.memory.maxmemory.bytes != 0 && self.out_of_memory_error(flags).is_some()
        {
            return Err("this node has no memory for them (see maxmemory)".to_owned());
        }
        let failures = |runner: &Self| runner.ctx.observed.commands[usize::from(command)].failed;
        let before = failures(self);
        if let Err(Refusal::Error(error)) = self.admit(Caller::Primary, command, args) {
            return Err(format!("{} is refused here: {error}", shown()));
        }
        self.execute(command, args, out);
        if self.ctx.effects.any {
            self.apply_all_effects(command, args, out);
        }
        let reply = (failures(self) > before).then(|| self.ctx.reply.buf.to_vec());
        self.ctx.reply.buf.clear(usize::MAX);
        match reply {
            None => Ok(()),
            Some(reply) => {
                let error = error_text(&reply).unwrap_or_default();
                Err(format!("{} fails here: {error}", shown()))
            }
        }
    }
}

/// Work at the end of a turn.
impl Engine {
    /// Executes what has arrived.
    pub(super) fn execute_streams(&mut self, now: Now, out: &mut Outbox) {
        let mut imports = std::mem::take(&mut self.slot_moves.imports);
        for import in &mut imports {
            if import.has_more && import.pace.is_due(now) {
                self.execute_stream(now, import, out);
            }
        }
        self.slot_moves.imports = imports;
    }

    /// When more commands can be executed without a new event.
    pub(super) fn next_import_slice(&self) -> Micros {
        let imports = self.slot_moves.imports.iter();
        let waiting = imports.filter(|import| import.has_more && !import.is_granted);
        match waiting.map(|import| import.pace.next()).min() {
            Some(next) if !self.must_stream_wait() => next,
            _ => NEVER,
        }
    }

    /// Answers the sources, and takes over what they have given away.
    pub(super) fn continue_imports(&mut self, now: Now) {
        let mut imports = std::mem::take(&mut self.slot_moves.imports);
        for import in &mut imports {
            if self.migrations.find_running(import.name).is_none() {
                continue;
            }
            if let Err(why) = self.continue_import(now, import) {
                self.fail_move(now, import.name, &why);
            }
        }
        self.slot_moves.imports = imports;
    }

    fn continue_import(&mut self, now: Now, import: &mut Import) -> Result<(), String> {
        let timeout = Micros::from_secs(u64::from(self.config.replication.repl_timeout_secs));
        if now.monotonic.minus(import.heard_at) > timeout {
            return Err("the source does not answer".to_owned());
        }
        for _ in 0..std::mem::take(&mut import.acks) {
            self.answer_source(import.conn, b"ACK");
            self.note_ack(now, import.name);
        }
        if import.is_granted {
            return self.take_slots_over(now, import);
        }
        let Some(answer) = &mut import.answer else {
            return Ok(());
        };
        let end = self.replication.backlog.end();
        let offset = *answer.offset.get_or_insert_with(|| {
            self.replication.wants_acks = true;
            end
        });
        if let Some(replica) = self.replication.lagging(offset).next() {
            let is_late = |since| now.monotonic.minus(since) > COPY_TIME_MAX;
            return match import.paused_at.is_some_and(is_late) {
                true => {
                    let conn = self.clients.get(replica.conn);
                    let name = conn.map_or_else(String::new, |conn| conn.session.peer_text());
                    Err(format!(
                        "the replica {name} of this node has not got all keys in time"
                    ))
                }
                false => Ok(()),
            };
        }
        let word = answer.word;
        import.answer = None;
        let stage = match import.paused_at {
            Some(_) => {
                import.requested_at = Some(now.monotonic);
                Stage::Paused
            }
            None => Stage::Following,
        };
        // The answer waits until the log has the changes, if the replies to writes do so.
        let end = self.propagation.last_record_end();
        if let Some(conn) = self.clients.get_mut(import.conn) {
            conn.session.last_write_offset = end;
        }
        self.answer_source(import.conn, word);
        self.enter_stage(now, import.name, stage);
        Ok(())
    }

    fn answer_source(&mut self, conn: ConnId, word: &[u8]) {
        let mut bytes = Vec::new();
        write_sync(&mut bytes, &[word]);
        self.append_output(conn, &bytes);
    }

    /// Owns the slots from now on. The bus saves that, and then it tells all nodes, and clients can use the keys.
    fn take_slots_over(&mut self, now: Now, import: &Import) -> Result<(), String> {
        let requested_at = import.requested_at.unwrap_or_default();
        if now.monotonic.minus(requested_at) > GRANT_VALID_FOR {
            return Err("the permission of the source has come too late".to_owned());
        }
        let Some(bus) = self.cluster.as_deref_mut() else {
            return Err("this node is in no cluster".to_owned());
        };
        bus.adopt_slots(&import.slots)
            .map_err(|why| why.to_string())?;
        self.slot_moves.adopted.extend(import.slots.iter());
        let source = self
            .migrations
            .find(import.name)
            .map(|job| job.source.to_string());
        let line = format!(
            "{} slots have arrived from node {}",
            import.slots.len(),
            source.unwrap_or_default()
        );
        self.host.log(log_event::SLOTS_MOVED, &line);
        self.migrations
            .end(import.name, Stage::Succeeded, "", now.unix_ms());
        self.hide_arriving_keys(now);
        Ok(())
    }
}
