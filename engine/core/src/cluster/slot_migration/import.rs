//! The target side of a slot migration: drives an [`ImportMachine`], and performs its actions.
//!
//! Shape: after the handshake, the bytes from the source are a stream of changes like that of a primary, and the commands in
//! it run like those of a primary: without the checks for clients, and without replies. Clients cannot see their keys until
//! this node owns the slots.
//! Invariant: this node takes over only if it has executed every change, and if the replicas have got them as well. After
//! any error it takes nothing, and removes what has arrived.

use super::handover::{change_record, keeps_record};
use super::jobs::{fail_migration, hide_arriving_keys, note_ack, show_stage, write_sync};
use super::replicas::{announce_end, announce_import};
use super::state::Stage;
use super::table::SlotEvent;
use crate::client::{Conn, SessionFlags};
use crate::cluster::slot_cleanup::empty_slot_now;
use crate::ctx::{Caller as _, ServerCtx};
use crate::dispatch::{
    Dispatcher, ReplayError, Source, check_maxmemory, find_command, replay_change,
};
use crate::replication::has_arg;
use crate::server_state::{Pace, ServerState, TimeSlice};
use crate::stats::{Job, error_text};
use crate::tiering::ReadAhead;
use crate::{AT_ONCE, NEVER};
use dovetail_aof::{AofItem, Reader};
use dovetail_base::hash_slot::slot_of;
use dovetail_base::ids::IMPORTER;
use dovetail_base::{ConnId, DbIndex, Micros, Now};
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::import::{Action, Event, ImportMachine, Phase};
use dovetail_cluster::{NodeId, SlotSet};
use dovetail_command::CommandId;
use dovetail_command::keys::keys_of;
use dovetail_dataset::keyspace::EventClasses;
use dovetail_resp::{Args, ReplyBuf};
use dovetail_seam::log_event;
use dovetail_seam::machine;
use dovetail_seam::poller::Reading;

/// Reading from the source stops when this many received bytes are waiting to be executed.
const WAITING_BYTES_MAX: u64 = 1 << 20;
/// The number of commands that are executed in a step.
const COMMANDS_PER_STEP: usize = 16;

/// The wait until this node's replicas have all that was imported before the end of the keys, or
/// of the changes.
#[derive(Clone, Copy, Debug, Default)]
struct ReplicaWait {
    /// The offset that the replicas must reach first. `None` until the changes of this iteration are in the replication
    /// stream.
    offset: Option<u64>,
    /// In a linearizable shard, the offset that a majority must confirm instead.
    round: Option<u64>,
}

impl ReplicaWait {
    fn is_confirmed(&self, server: &ServerState) -> bool {
        self.round
            .is_some_and(|round| server.replication.has_confirmed(round))
    }

    /// Returns [`Event::Replicated`], or [`Event::ReplicasLag`] with the replicas that are behind.
    /// The first call asks the replicas to acknowledge.
    fn poll(&mut self, server: &mut ServerState) -> Event {
        if server.replication.is_linearizable() {
            self.round
                .get_or_insert_with(|| server.replication.confirm(&server.propagation));
            if self.is_confirmed(server) {
                return Event::Replicated;
            }
            return Event::ReplicasLag("a majority of the copies".to_owned());
        }

        let end = server.replication.backlog().end();
        let offset = *self.offset.get_or_insert_with(|| {
            server.replication.request_acks();
            end
        });
        let Some(replica) = server.replication.lagging(offset).next() else {
            return Event::Replicated;
        };
        let name = server.clients.peer_text(replica.conn());
        Event::ReplicasLag(format!("the replica {name}"))
    }
}

/// One slot migration from another node to this node.
#[derive(Debug)]
pub(super) struct Import {
    pub(super) name: NodeId,
    machine: ImportMachine,
    /// The connection from the source.
    conn: ConnId,
    slots: SlotSet,
    reader: Reader,
    /// Fetches the cold values for the received commands.
    ahead: ReadAhead,
    /// How many bytes have arrived.
    received: u64,
    /// Some received commands may not have been executed yet.
    has_more: bool,
    /// Reading from the source is paused.
    is_paused: bool,
    db: DbIndex,
    heard_at: Micros,
    /// Set from [`Action::AwaitReplicas`] until the next request to the source.
    replica_wait: Option<ReplicaWait>,
    /// The number of `ACK` messages from the source that still need an answer.
    acks: usize,
    pace: Pace,
}

impl Import {
    fn add_input(&mut self, now: Now, bytes: &[u8]) {
        self.heard_at = now.monotonic;
        self.reader.push(bytes);
        self.received += bytes.len() as u64;
        self.has_more |= !bytes.is_empty();
    }

    /// Handles `CLUSTER SYNCSLOTS subcommand` in the stream. `subcommand` is in upper case.
    fn on_message(&mut self, now: Now, subcommand: &[u8]) -> Result<(), String> {
        let unexpected = |failure: Failure| format!("{failure}: {}", subcommand.escape_ascii());
        let event = match subcommand {
            b"ACK" => {
                self.acks += 1;
                return Ok(());
            }
            b"SNAPSHOT-EOF" => Event::SnapshotEnded,
            b"PAUSED" => Event::ChangesEnded,
            b"FAILOVER-GRANTED" => Event::Granted,
            _ => return Err(unexpected(Failure::UnexpectedFromSource)),
        };

        // The commands before the message are not propagated yet. So a message can only begin a wait,
        // and all other actions follow at the end of the iteration.
        match self
            .machine
            .step(event, now.monotonic)
            .map_err(unexpected)?
        {
            Some(Action::AwaitReplicas) => self.replica_wait = Some(ReplicaWait::default()),
            action => debug_assert!(action.is_none(), "{action:?} must wait"),
        }
        Ok(())
    }

    /// Gives `event` to the machine, and performs its action.
    ///
    /// # Errors
    /// When the import has failed. The caller must end the job.
    fn step(&mut self, server: &mut ServerState, event: Event) -> Result<(), Failure> {
        let action = self.machine.step(event, server.now.monotonic)?;
        if let Some(job) = server.migrations.find_running(self.name) {
            show_stage(job, self.machine.stage(), server.now);
        }

        match action {
            None => {}
            Some(Action::AwaitReplicas) => self.replica_wait = Some(ReplicaWait::default()),
            Some(Action::RequestPause) => self.send_request(server, &[b"REQUEST-PAUSE"]),
            Some(Action::RequestGrant) => match server.migrations.known.record.id {
                Some(shard) => self.send_request(server, &[b"REQUEST-FAILOVER", &shard.digits()]),
                None => self.send_request(server, &[b"REQUEST-FAILOVER"]),
            },
            Some(Action::TakeOver) => take_slots_over(server, self)?,
        }
        Ok(())
    }

    /// Ends the wait for the replicas, and sends a request to the source.
    fn send_request(&mut self, server: &mut ServerState, argv: &[&[u8]]) {
        self.replica_wait = None;

        // If replies to writes wait for the AOF, the request must wait for it too.
        let end = server.propagation.last_record_end();
        if let Some(conn) = server.clients.get_mut(self.conn) {
            conn.session_mut().note_write(end);
        }
        send_to_source(server, self.conn, argv);
    }
}

/// All running slot migrations to this node.
#[derive(Debug, Default)]
pub(crate) struct Imports {
    pub(super) all: Vec<Import>,
}

impl Imports {
    /// Begins the import `name`.
    pub(super) fn begin_import(&mut self, server: &mut ServerState, name: NodeId) {
        let now = server.now;
        let Some(job) = server.migrations.find_running(name) else {
            return;
        };
        let Some(conn) = job.conn else {
            return;
        };
        job.enter(Stage::Copying, now.unix_ms());
        let slots = job.slots.clone();

        announce_import(&server.migrations, &mut server.replication, name);
        // Delete old keys in these slots. They may be left from an earlier export or from an interrupted migration.
        for slot in slots.iter() {
            empty_slot_now(server, slot);
        }

        if server.clients.get(IMPORTER).is_none() {
            let mut importer = Conn::internal(IMPORTER, now.monotonic);
            // Imported commands must never block, just like those inside a transaction.
            importer.session_mut().set_flags(SessionFlags::EXECUTING);
            server.clients.add_detached(importer);
        }

        self.all.push(Import {
            name,
            machine: ImportMachine::default(),
            conn,
            slots,
            reader: Reader::for_stream(0),
            ahead: ReadAhead::default(),
            received: 0,
            has_more: false,
            is_paused: false,
            db: DbIndex(0),
            heard_at: now.monotonic,
            replica_wait: None,
            acks: 0,
            pace: Pace::default(),
        });
    }

    /// Forgets the imports whose jobs have ended, and removes the keys of failed imports. A successful import ends
    /// when `nodes.conf` records that this node owns the slots.
    pub(super) fn end_imports(&mut self, server: &mut ServerState) {
        let ended = self.all.extract_if(.., |import| {
            let is_running = server.migrations.find_running(import.name).is_some();
            let adopted = server.migrations.slots.adopted();
            !is_running && !import.slots.iter().any(|slot| adopted.has(slot))
        });

        for import in ended.collect::<Vec<_>>() {
            let job = server.migrations.find(import.name);
            let stage = job.map_or(Stage::Failed, |job| job.stage);
            let why = job.map_or_else(String::new, |job| job.message.clone());
            announce_end(&mut server.replication, import.name, stage, &why);
            if stage == Stage::Succeeded {
                server.clients.close_after_reply(import.conn);
            } else {
                server.clients.close_now(import.conn);
            }
        }

        if self.all.is_empty() && server.clients.get(IMPORTER).is_some() {
            drop(server.clients.remove(IMPORTER));
        }
        self.report_memory(server);
    }

    /// Buffers bytes received from a source; they are executed at the end of the iteration.
    pub(super) fn add_input(&mut self, server: &mut ServerState, conn: ConnId, bytes: &[u8]) {
        if let Some(import) = self.all.iter_mut().find(|import| import.conn == conn) {
            import.add_input(server.now, bytes);
        }
        self.report_memory(server);
    }

    fn report_memory(&self, server: &mut ServerState) {
        let buffers = self.all.iter().map(|import| import.reader.memory());
        server.migrations.received_memory = buffers.sum();
    }

    /// Executes the commands that the sources have sent.
    pub(super) fn execute_streams(&mut self, server: &mut ServerState) {
        for import in &mut self.all {
            if import.has_more && import.pace.is_due(server.now) {
                execute_stream(server, import);
            }
        }
        self.report_memory(server);
    }

    /// When more commands can be executed without a new event.
    pub(super) fn next_import_slice(&self, server: &ServerState) -> Micros {
        let mut waits = self.all.iter().filter_map(|import| import.replica_wait);
        if waits.any(|wait| wait.is_confirmed(server)) {
            return AT_ONCE;
        }

        let imports = self.all.iter();
        let imports = imports.filter(|import| !import.ahead.is_waiting(&server.keyspace));
        let is_granted = |import: &Import| matches!(import.machine.phase(), Phase::Granted { .. });
        let waiting = imports.filter(|import| import.has_more && !is_granted(import));
        match waiting.map(|import| import.pace.next()).min() {
            Some(next) if !server.must_stream_wait() => next,
            _ => NEVER,
        }
    }

    /// Answers the sources, and takes over the slots that they have given away.
    pub(super) fn continue_imports(&mut self, server: &mut ServerState) {
        for import in &mut self.all {
            if server.migrations.find_running(import.name).is_some()
                && let Err(why) = continue_import(server, import)
            {
                fail_migration(server, import.name, &why);
            }
        }
    }
}

/// Executes a slice of the received commands, unless they must wait for other work.
fn execute_stream(server: &mut ServerState, import: &mut Import) {
    if server.migrations.find_running(import.name).is_none() {
        return;
    }
    if !server.must_stream_wait()
        && let Err(why) = execute_slice(server, import)
    {
        fail_migration(server, import.name, &why);
        return;
    }

    // Stop reading when too much waits, and go on only when all of it is executed.
    let waiting = import.received - import.reader.offset();
    let is_paused = import.has_more && (import.is_paused || waiting > WAITING_BYTES_MAX);
    if std::mem::replace(&mut import.is_paused, is_paused) != is_paused {
        let reading = if is_paused { Reading::Off } else { Reading::On };
        server
            .out
            .actions
            .push(machine::Action::Pause(import.conn, reading));
    }
}

/// Executes received commands for one time slice. Meanwhile no key expires, because the source
/// sends the deletions, and clients get no notifications about keys that they cannot see.
fn execute_slice(server: &mut ServerState, import: &mut Import) -> Result<(), String> {
    server.keyspace.suspend_expiry(true);
    let notify = server.keyspace.set_notify(EventClasses::empty());
    if let Some(conn) = server.clients.get_mut(IMPORTER) {
        conn.session_mut().select(import.db);
    }

    let mut slice = TimeSlice::begin(server, Job::SlotImport);
    let mut replies = ReplyBuf::new();
    let mut dispatcher = server.dispatcher(IMPORTER, &mut replies);
    let mut done = execute_imported(&mut dispatcher, import);
    while done.is_ok() && import.has_more && !import.ahead.has_stopped() && slice.goes_on() {
        done = execute_imported(&mut dispatcher, import);
    }
    drop(dispatcher);
    let taken = slice.finish(server);
    if import.has_more {
        import.pace.rest(server.now, taken);
    }

    server.keyspace.suspend_expiry(false);
    server.keyspace.set_notify(notify);
    if let Some(conn) = server.clients.get(IMPORTER) {
        import.db = conn.session().db();
    }
    done
}

/// Executes the next complete commands.
///
/// # Errors
/// When one of them fails: the keys here would differ from those of the source.
fn execute_imported(dispatcher: &mut Dispatcher<'_>, import: &mut Import) -> Result<(), String> {
    for _ in 0..COMMANDS_PER_STEP {
        if import.ahead.must_wait(&mut dispatcher.ctx, &import.reader) {
            return Ok(());
        }
        let item = import.reader.next_item();
        let item = item.map_err(|error| format!("the source has sent invalid data: {error}"))?;
        let Some(item) = item else {
            import.has_more = false;
            return Ok(());
        };
        let AofItem::Command { args, .. } = item else {
            continue;
        };

        let is = |index: usize, name: &[u8]| has_arg(&args, index, name);
        // Skip MULTI and EXEC: clients cannot see the imported keys yet, so atomicity does not matter.
        if is(0, b"multi") || is(0, b"exec") || is(0, b"ping") {
            continue;
        }
        if !is(0, b"cluster") {
            execute_one(dispatcher, &import.slots, &args)?;
            continue;
        }
        let subcommand = args.try_get(2).unwrap_or_default().to_ascii_uppercase();
        import.on_message(dispatcher.ctx.now, &subcommand)?;
    }
    Ok(())
}

/// Executes one command of the source, if all its keys are in `slots`.
fn execute_one(
    dispatcher: &mut Dispatcher<'_>,
    slots: &SlotSet,
    args: &Args<'_>,
) -> Result<(), String> {
    let command_name = || args.get(0).escape_ascii().to_string();
    let command = find_command(&dispatcher.ctx, args);
    let command =
        command.map_err(|_| format!("this node does not know the command {}", command_name()))?;

    if !are_keys_in(&mut dispatcher.ctx, slots, command, args) {
        return Err(format!(
            "the source has sent a key of another slot with {}",
            command_name()
        ));
    }

    if check_maxmemory(&mut dispatcher.ctx, dispatcher.eviction, command, args).is_err() {
        return Err("this node has no memory for them (see maxmemory)".to_owned());
    }

    let ctx = &mut dispatcher.ctx;
    let db = ctx.session().db();
    ctx.server.replication.begin_migrated(ctx.propagation, db);
    let done = replay_change(dispatcher, Source::Import, command, args);
    let ctx = &mut dispatcher.ctx;
    ctx.server.replication.end_migrated(ctx.propagation);

    done.map_err(|error| match error {
        ReplayError::Refused(error) => format!("{} is refused here: {error}", command_name()),
        ReplayError::Failed(error) | ReplayError::Unreadable(error) => {
            format!(
                "{} fails here: {}",
                command_name(),
                error_text(&error.line())
            )
        }
    })
}

/// Whether all keys of a command are in `slots`. Most commands have one key: its hash is computed
/// here with its slot, and is left in `ctx` for the command.
fn are_keys_in(
    ctx: &mut ServerCtx<'_>,
    slots: &SlotSet,
    command: CommandId,
    args: &Args<'_>,
) -> bool {
    let row = ctx.commands.row(command);
    // `row.only_key` is the index of that argument, or 0 if the keys must be looked up.
    let only_key = match usize::from(row.only_key) {
        0 => None,
        index => args.try_get(index),
    };
    let only_key = only_key.map(|name| ctx.keyspace.key(name));
    ctx.first_key_hash = only_key.map(|key| (key.bytes.as_ptr(), key.hash));
    if let Some(key) = only_key {
        return slots.has(key.slot());
    }

    let keys = keys_of(row.spec, args).unwrap_or_default();
    keys.iter()
        .all(|key| slots.has(slot_of(args.get(key.index))))
}

/// Does the work at the end of an iteration: tells the machine what has changed, and answers the
/// source.
fn continue_import(server: &mut ServerState, import: &mut Import) -> Result<(), Failure> {
    if server.now.monotonic.minus(import.heard_at) > server.repl_timeout() {
        return Err("the source does not answer".into());
    }

    for _ in 0..std::mem::take(&mut import.acks) {
        send_to_source(server, import.conn, &[b"ACK"]);
        note_ack(&mut server.migrations, server.now, import.name);
    }

    let event = match &mut import.replica_wait {
        Some(wait) => wait.poll(server),
        None => Event::Tick,
    };
    import.step(server, event)
}

fn send_to_source(server: &mut ServerState, conn: ConnId, argv: &[&[u8]]) {
    let mut bytes = Vec::new();
    write_sync(&mut bytes, argv);
    server.append_output(conn, &bytes);
}

/// Makes this node the owner of the imported slots. The bus first saves `nodes.conf` and then tells
/// all nodes. After that, clients can use the keys.
fn take_slots_over(server: &mut ServerState, import: &Import) -> Result<(), String> {
    let job = server.migrations.find(import.name);
    let source_node = job.map(|job| job.source.to_string()).unwrap_or_default();
    let source_shard = job.and_then(|job| job.source_shard);
    // Between linearizable shards, the takeover must also go into the replicated slot record.
    if source_shard.is_some() && !keeps_record(server) {
        return Err("this node is not the confirmed primary any more".to_owned());
    }
    let Some(bus) = server.cluster.as_deref_mut() else {
        return Err("this node is in no cluster".to_owned());
    };

    bus.adopt_slots(&import.slots)
        .map_err(|why| why.to_string())?;
    if let Some(source) = source_shard {
        change_record(server, |record| {
            record.accept(source, import.name, &import.slots)
        });
    }
    server
        .migrations
        .slots
        .apply(SlotEvent::Granted, import.slots.iter());

    let count = import.slots.len();
    let line = format!("{count} slots have arrived from node {source_node}");
    server.host.log(log_event::SLOTS_MOVED, &line);

    server
        .migrations
        .end(import.name, Stage::Succeeded, "", server.now.unix_ms());
    hide_arriving_keys(server);
    Ok(())
}
