//! The source side of a slot migration: exports hash slots to another node.
//!
//! Shape: keys and changes go into one queue, which is handed to the poller whenever that has sent most of the
//! previous data. Each time, some more keys are added, so the copy advances however much clients write. When the
//! queue grows too long, clients that write to these slots wait, so they cannot outrun the target.
//! Invariant: once the target has the permission to take over, this node accepts no write to the slots until it is
//! certain that the target has not taken over.

use super::changes::{ChangeFeed, end_slot_feed};
use super::grant::{GRANT_OVER_AFTER, check_grant, close_if_overdue, has_taken_over};
use super::handover::{change_record, keeps_record};
use super::jobs::{ACK_PERIOD, enter_stage, fail_migration, hide_arriving_keys, write_sync};
use super::paged_key::{Output, PagedKey};
use super::record::Offer;
use super::redis::target::{RedisTarget, check_if_complete};
use super::state::{Dialect, Stage};
use super::transfer::{ChangedKey, Place, Step, Transfer};
use crate::client::WritePause;
use crate::outbound::{Purpose, address_of_node, connect_to_node};
use crate::server_state::{Pace, ServerState, TimeSlice};
use crate::stats::Job;
use crate::tiering::{HeldValue, fetch_soon};
use crate::{AT_ONCE, NEVER};
use dovetail_aof::write;
use dovetail_base::{DbIndex, Micros};
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_command::CmdError;
use dovetail_command::key_commands::{CommandOutput as _, StringBatch, write_key_part};
use dovetail_dataset::keyspace::cold::paged_value;
use dovetail_dataset::keyspace::{Entry, Keyspace};
use dovetail_dataset::value::module::linked_keys;
use dovetail_dataset::value::write_position::PartStart;
use dovetail_resp::{Args, ValueReader};
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use std::rc::Rc;

/// The minimum and the maximum number of bytes of keys that are added to the queue at a time.
const PIECE_BYTES: [usize; 2] = [64 << 10, 256 << 10];
/// How long adding keys may take in an iteration, in nanoseconds. Other clients wait that long.
const SLICE_NANOS: u64 = 200_000;
/// The maximum number of steps (batches of keys) that an export takes in one iteration.
const STEPS_MAX: u32 = 64;
/// How many keys of a slot an export scans at a time.
const KEYS_PER_STEP: usize = 64;
/// While an export waits for a cold value, it fetches those of about so many further keys.
const KEYS_AHEAD: usize = 128;
/// It looks for them in at most so many steps of the scan.
const STEPS_AHEAD: usize = 1024;
/// More data is given to the poller while it has fewer unsent bytes than this.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Clients that write to the migrating slots wait when the queue for the target exceeds this many bytes.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Throttled clients may write again when the queue for the target has shrunk to this many bytes.
const QUEUE_BYTES_LOW: usize = 256 << 10;
/// The maximum length of a message from the target, in bytes.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// How long to wait for the target to process the last keys, before telling it that all keys were sent.
const SETTLING_MAX: Micros = Micros::from_millis(1_500);
/// How long to wait for the queue of changes to shrink, before writes are held back anyway.
const CATCH_UP_MAX: Micros = Micros::from_secs(1);
/// The longest time that writes stay paused while waiting for the target to ask for permission to take over.
const PAUSE_MAX: Micros = Micros::from_secs(3);

/// The stages of waiting for the target to process all keys, before it is told that the copy is complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Settling {
    /// Keys are still being sent to the target.
    Copying,
    /// At this time the target was asked to confirm that it has processed all keys.
    Asked(Micros),
    /// The target has confirmed that it has processed all keys.
    Done,
}

/// The last steps of an export from a linearizable shard.
#[derive(Clone, Copy, Debug)]
pub(super) enum Handover {
    /// The target, whose slot record has this ID, has asked for the permission to take over.
    Asked(NodeId),
    /// The record has the offer. The permission is sent when this offset is confirmed.
    Offered(u64),
    /// The permission was sent. Clients wait for the new owner.
    Granted,
    /// Clients no longer wait. They get MOVED, or TRYAGAIN until the outcome is known.
    Released,
}

/// One slot migration from this node to another node.
#[derive(Debug)]
pub(super) struct Export {
    pub(super) name: NodeId,
    pub(super) target: NodeId,
    /// The connection to the target. With Redis, it carries only questions.
    pub(super) ticket: ConnectTicket,
    /// The other connections, if the target runs Redis.
    pub(super) redis: Option<RedisTarget>,
    pub(super) transfer: Transfer,
    /// The next bytes for the target.
    pub(super) queue: Vec<u8>,
    /// The database of the last SELECT that was queued for the target.
    pub(super) db: Option<DbIndex>,
    pub(super) reader: ValueReader,
    /// The number of replies that must arrive before the copy begins.
    pub(super) missing_replies: usize,
    pub(super) is_connected: bool,
    pub(super) heard_at: Micros,
    pub(super) acked_at: Micros,
    pub(super) settling: Settling,
    /// The view of the cluster in which this node last checked that it still owns the migrating slots.
    pub(super) view: Option<Rc<ClusterView>>,
    /// When the target sent `REQUEST-PAUSE`: it has all keys, and wants the last changes.
    pub(super) pause_asked_at: Option<Micros>,
    /// The queue for the target is too long, so writes to the slots wait.
    pub(super) is_throttled: bool,
    pub(super) paused_at: Option<Micros>,
    pub(super) granted_at: Option<Micros>,
    pub(super) handover: Option<Handover>,
    /// Clients no longer wait for the outcome. They get TRYAGAIN until it is known.
    is_undecided: bool,
    /// The migration has succeeded: the target owns the slots.
    is_over: bool,
    pace: Pace,
    /// Keeps the value of the key that is sent next in memory, until its last part is queued.
    value: HeldValue,
    /// The key that is partly sent, if it had cold pages.
    paged: Option<PagedKey>,
}

impl Export {
    /// The slots that migrate.
    pub(super) const fn slots(&self) -> &SlotSet {
        self.transfer.slots()
    }

    /// Whether writes to the slots must wait.
    pub(super) const fn holds_writes(&self) -> bool {
        !self.is_over
            && !self.is_undecided
            && !matches!(self.handover, Some(Handover::Released))
            && (self.is_throttled || self.is_final())
    }

    /// Whether the export can take the next step of its handover.
    fn may_hand_over(&self, server: &ServerState) -> bool {
        let offers = server.migrations.known.record.offers();
        match self.handover {
            // The target keeps one receipt for this shard, so an earlier offer must be settled first.
            Some(Handover::Asked(shard)) => {
                keeps_record(server) && !offers.iter().any(|offer| offer.shard == shard)
            }
            Some(Handover::Offered(offset)) => server.replication.has_confirmed(offset),
            _ => false,
        }
    }

    /// Whether the last change was queued for the target, so that no further change may follow.
    pub(super) const fn is_final(&self) -> bool {
        self.paused_at.is_some()
    }

    /// Adds a change to the queue, if the target needs it. `is_newer` says that Redis 7.0 lacks the command.
    pub(super) fn on_change(
        &mut self,
        db: DbIndex,
        keys: &[ChangedKey<'_>],
        args: &Args<'_>,
        is_newer: bool,
    ) {
        if self.is_final() || !self.transfer.needs_change(keys) {
            return;
        }
        self.select(db);
        if is_newer {
            self.output()
                .optional(&args.iter_from(0).collect::<Vec<_>>())
        } else {
            write::request(&mut self.queue, args)
        }
    }

    const fn output(&mut self) -> Output<'_> {
        Output::new(&mut self.queue, self.redis.is_some())
    }

    fn select(&mut self, db: DbIndex) {
        if self.db.replace(db) != Some(db) {
            write::select(&mut self.queue, db.0);
        }
    }

    /// Serializes a key into the queue, stopping when the queue has `most` bytes. The rest of a large key follows
    /// later.
    fn add_key(&mut self, db: DbIndex, entry: Entry<'_>, mut from: PartStart, most: usize) {
        self.select(db);
        if !linked_keys(entry).is_empty() {
            self.transfer.note_linked(entry.key());
        }
        while let Some(next) = write_key_part(&mut self.output(), entry, from) {
            if self.queue.len() >= most {
                let key = (db, entry.key().to_vec());
                return self.transfer.continue_later(key, next);
            }
            from = next;
        }
    }

    /// Queues the next part of `entry`, if that has or had cold pages. Returns false for any other key.
    fn add_paged(
        &mut self,
        keyspace: &Keyspace,
        (db, entry): (DbIndex, Entry<'_>),
        from: PartStart,
    ) -> Result<bool, CmdError> {
        let next = if from == PartStart::BEGINNING {
            self.paged = PagedKey::of(keyspace, entry);
            Some(PagedKey::START)
        } else {
            self.select(db);
            let output = Output::new(&mut self.queue, self.redis.is_some());
            let part = self.paged.as_mut().map(|it| it.add_part(output, from));
            part.transpose()?.flatten()
        };
        if let Some(next) = next.filter(|_| self.paged.is_some()) {
            self.transfer
                .continue_later((db, entry.key().to_vec()), next);
        }
        Ok(self.paged.is_some())
    }

    fn waits_for_store(&self) -> bool {
        self.value.is_awaited() || self.paged.as_ref().is_some_and(PagedKey::is_awaited)
    }

    /// Adds a message of `CLUSTER SYNCSLOTS` to the queue.
    pub(super) fn send(&mut self, arg: &[u8]) {
        write_sync(&mut self.queue, &[arg]);
    }

    /// How many bytes of keys may be added to the queue now. The budget grows with the queued changes, so that the
    /// copy finishes even if clients write a lot.
    fn key_budget(&self) -> usize {
        let [least, most] = PIECE_BYTES;
        (self.queue.len() / 2).clamp(least, most)
    }
}

/// All running slot migrations from this node to other nodes.
#[derive(Debug, Default)]
pub(crate) struct Exports {
    pub(super) all: Vec<Export>,
    pub(super) feed: ChangeFeed,
}

impl Exports {
    /// Begins the export `name` by connecting to its target.
    pub(super) fn begin_export(&mut self, server: &mut ServerState, name: NodeId) {
        let now = server.now;
        let Some(job) = server.migrations.find_running(name) else {
            return;
        };
        let target = job.target;
        let slots = job.slots.clone();
        let main = job.conn.filter(|_| job.dialect == Dialect::Redis);
        job.enter(Stage::Connecting, now.unix_ms());
        let Some(to) = address_of_node(server, target) else {
            main.into_iter()
                .for_each(|conn| server.clients.close_now(conn));
            return fail_migration(server, name, "the address of the target is unknown");
        };
        let ticket = connect_to_node(server, Purpose::SlotMigration, target, to);
        self.begin_slot_feed(server);
        self.all.push(Export {
            name,
            target,
            ticket,
            redis: main.map(RedisTarget::new),
            transfer: Transfer::new(slots),
            queue: Vec::new(),
            db: None,
            reader: ValueReader::new(MESSAGE_BYTES_MAX),
            missing_replies: usize::from(main.is_some()),
            is_connected: false,
            heard_at: now.monotonic,
            acked_at: now.monotonic,
            // Redis asks for the pause only when it has processed all keys.
            settling: main.map_or(Settling::Copying, |_| Settling::Done),
            view: None,
            pause_asked_at: None,
            is_throttled: false,
            paused_at: None,
            granted_at: None,
            handover: None,
            is_undecided: false,
            is_over: false,
            pace: Pace::default(),
            value: HeldValue::default(),
            paged: None,
        });
    }

    /// Forgets the exports whose jobs have ended.
    pub(super) fn end_exports(&mut self, server: &mut ServerState) {
        self.all.retain(|export| {
            let is_running = server.migrations.find_running(export.name).is_some();
            if !is_running {
                export.close(server);
            }
            is_running
        });
        if self.all.is_empty() {
            end_slot_feed(server);
        }
    }

    /// When the exports can send more data, unless an event comes first.
    pub(super) fn next_export_slice(&self, server: &ServerState) -> Micros {
        let exports = self.all.iter().map(|export| {
            let has_keys = export.missing_replies == 0 && !export.transfer.is_complete();
            let is_free = server.outbound.is_open(export.ticket) && has_room(server, export);
            let has_step = has_new_view(server, export) || export.may_hand_over(server);
            if has_step || (is_free && !export.queue.is_empty()) {
                AT_ONCE
            } else if is_free && has_keys && !export.waits_for_store() {
                export.pace.next()
            } else {
                NEVER
            }
        });
        exports.min().unwrap_or(NEVER)
    }

    /// Whether the target of the export `name` may be about to take its slots.
    pub(super) fn is_fresh(&self, name: NodeId) -> bool {
        let mut all = self.all.iter();
        all.any(|export| export.name == name && export.holds_writes() && export.is_connected)
    }

    /// Sends keys and changes, and lets each export take its next step.
    pub(super) fn continue_exports(&mut self, server: &mut ServerState) {
        for export in &mut self.all {
            if let Err(why) = continue_export(server, export) {
                fail_migration(server, export.name, &why);
            }
        }
    }

    /// Ends the exports whose slots belong to another node in the present view.
    pub(super) fn complete_exports(&mut self, server: &mut ServerState) {
        for export in &mut self.all {
            if let Err(why) = is_over(server, export) {
                fail_migration(server, export.name, &why);
            }
        }
    }
}

/// Whether the poller has sent enough to be given more data for the target.
fn has_room(server: &ServerState, export: &Export) -> bool {
    export.unsent(server) < UNSENT_BYTES_MAX
}

fn has_new_view(server: &ServerState, export: &Export) -> bool {
    let present = server.cluster.as_deref().map(|bus| bus.present_view());
    let known = export.view.as_deref();
    !matches!((present, known), (Some(present), Some(known)) if std::ptr::eq(present, known))
}

/// Completes the export if the newest view shows that the target has taken over. Returns whether the export is
/// complete.
///
/// # Errors
///
/// When this node has lost some of the slots before it gave the target the permission to take over, or undecided ones to
/// another node.
fn is_over(server: &mut ServerState, export: &mut Export) -> Result<bool, String> {
    if !has_new_view(server, export) {
        return Ok(export.is_over);
    }
    export.view = server.cluster.as_deref().map(|bus| bus.view());
    let is_mine = |slot| export.view.as_ref().is_some_and(|view| view.is_mine(slot));
    if export.slots().iter().all(is_mine) {
        return Ok(export.is_over);
    }
    if export.granted_at.is_none() {
        return Err("this node does not own all of them any more".to_owned());
    }
    if export.handover.is_some() {
        // The view is only a hint: the answer of the target ends the export.
        export.handover = Some(Handover::Released);
        return Ok(false);
    }
    if export.is_undecided {
        has_taken_over(server, export.name)?;
    }
    complete_export(server, export);
    Ok(true)
}

/// Records the offer, or sends the permission once a majority has the offer.
fn hand_over(server: &mut ServerState, export: &mut Export) {
    if let Some(Handover::Asked(shard)) = export.handover {
        let offer = Offer {
            name: export.name,
            shard,
            node: export.target,
            slots: export.slots().clone(),
        };
        change_record(server, |record| record.offer(offer));
        let offset = server.replication.confirm(&server.propagation);
        export.handover = Some(Handover::Offered(offset));
        export.granted_at = Some(server.now.monotonic);
        enter_stage(
            &mut server.migrations,
            server.now,
            export.name,
            Stage::Granted,
        );
    } else {
        export.send(b"FAILOVER-GRANTED");
        export.handover = Some(Handover::Granted);
    }
}

/// Ends an export when the slot record has the outcome of its offer. Clients wait until `over_at` at most.
fn check_offer(
    server: &mut ServerState,
    export: &mut Export,
    over_at: Micros,
) -> Result<(), String> {
    if server.now.monotonic > over_at {
        export.handover = Some(Handover::Released);
    }
    let record = &server.migrations.known.record;
    if record.offers().iter().any(|it| it.name == export.name) {
        return Ok(());
    }
    if export.slots().common(record.foreign()).is_empty() {
        return Err("the target has not taken over".to_owned());
    }
    if !export.holds_writes() {
        complete_export(server, export);
    }
    Ok(())
}

fn continue_export(server: &mut ServerState, export: &mut Export) -> Result<(), String> {
    let now = server.now;
    let job = server.migrations.find_running(export.name);
    let Some(stage) = job.map(|job| job.stage) else {
        return Ok(());
    };
    if is_over(server, export)? {
        return Ok(());
    }
    if export.may_hand_over(server) {
        hand_over(server, export);
    }
    if let Some(granted_at) = export.granted_at {
        give_queue(server, export);
        if export.handover.is_some() {
            return check_offer(server, export, granted_at.plus(GRANT_OVER_AFTER));
        }
        export.is_undecided = close_if_overdue(server, export.name, granted_at);
        return Ok(check_grant(server, export.name, granted_at)?);
    }
    if now.monotonic.minus(export.heard_at) > server.repl_timeout() {
        return Err("the target does not answer".to_owned());
    }
    if matches!(stage, Stage::Copying | Stage::Following) {
        copy_keys(server, export)?;
        pause_if_asked(server, export);
    }
    let has_waited = export.paused_at.map(|since| now.monotonic.minus(since));
    let timeout_ms = server
        .config
        .cluster
        .cluster_slot_migration_write_pause_timeout_ms;
    if has_waited.is_some_and(|waited| waited > PAUSE_MAX.min(Micros::from_millis(timeout_ms))) {
        return Err("the target did not take over in time".to_owned());
    }
    if stage != Stage::Connecting && now.monotonic.minus(export.acked_at) >= ACK_PERIOD {
        export.acked_at = now.monotonic;
        export.keep_alive(server);
    }
    give_queue(server, export);
    check_if_complete(server, export);
    if let Some(job) = server.migrations.find_running(export.name) {
        job.unsent_bytes = export.queue.len() as u64;
    }
    Ok(())
}

/// Queues more keys if the poller has sent most of its data. After the last key, tells the target that the copy is
/// complete.
///
/// # Errors
/// When a cold value cannot be read.
fn copy_keys(server: &mut ServerState, export: &mut Export) -> Result<(), String> {
    let now = server.now;
    if !has_room(server, export) || (!export.transfer.is_complete() && !export.pace.is_due(now)) {
        return Ok(());
    }
    let most = export.queue.len() + export.key_budget();
    let mut slice = TimeSlice::begin(server, Job::SlotExport).limited(SLICE_NANOS, STEPS_MAX);
    let mut is_hot = hold_next_value(&mut server.keyspace, export)?;
    while is_hot && export.queue.len() < most {
        match export.transfer.next_step() {
            Step::Nothing => break,
            Step::Read(place) => copy_keys_at(&server.keyspace, export, place, most),
            Step::Send {
                key: (db, key),
                from,
                is_old,
            } => {
                let entry = server.keyspace.peek_db(db).peek(&server.keyspace.key(&key));
                // Delete the partial key on the target if it has changed, or has expired after its first part: the
                // target's copy would have no deadline.
                if is_old || from != PartStart::BEGINNING && entry.is_none() {
                    export.select(db);
                    write::command(&mut export.queue, [b"DEL".as_slice(), &key]);
                }
                if let Some(entry) = entry
                    && !export
                        .add_paged(&server.keyspace, (db, entry), from)
                        .map_err(|it| line_of(&it))?
                {
                    // The key has changed while it was sent in parts, so send it in one piece now.
                    let most = if is_old { usize::MAX } else { most };
                    export.add_key(db, entry, from, most);
                }
            }
        }
        is_hot = hold_next_value(&mut server.keyspace, export)?;
        if !slice.goes_on() {
            break;
        }
    }
    if export.value.is_awaited() {
        fetch_upcoming(&server.keyspace, &export.transfer);
    }
    let taken = slice.finish(server);
    if export.transfer.is_complete() {
        end_copy(server, export)
    } else {
        export.pace.rest(now, taken)
    }
    Ok(())
}

/// Keeps the value of the key that is sent next in memory. Returns false if it is still being fetched from the store.
///
/// # Errors
/// When it cannot be read.
fn hold_next_value(keyspace: &mut Keyspace, export: &mut Export) -> Result<bool, String> {
    export
        .paged
        .take_if(|_| export.transfer.begun_slot().is_none());
    if let Some(paged) = &mut export.paged {
        export.value.release();
        return Ok(paged.read_ahead());
    }
    let Some((db, name)) = export.transfer.next_key() else {
        export.value.release();
        return Ok(true);
    };
    let held = export.value.hold(keyspace, db, name);
    held.map_err(|error| line_of(&error))
}

/// Starts to fetch the cold values that the scan meets next. A slot may have too few keys to keep the disk busy.
fn fetch_upcoming(keyspace: &Keyspace, transfer: &Transfer) {
    let mut seen = 0;
    let places = transfer
        .upcoming(keyspace.count())
        .take(STEPS_AHEAD * keyspace.count());
    for place in places
        .filter(|it| !keyspace.peek_db(it.db).is_empty())
        .take(STEPS_AHEAD)
    {
        let db = keyspace.peek_db(place.db);
        let cursor = db.scan_slot(place.slot, place.cursor, KEYS_PER_STEP, &mut |entry| {
            seen += 1;
            if entry.is_cold() {
                fetch_soon(keyspace, place.db, entry.key());
            }
        });
        // The values of later slots would be spilled again before the rest of this one is sent.
        if cursor != 0 || seen >= KEYS_AHEAD {
            break;
        }
    }
}

fn line_of(error: &CmdError) -> String {
    String::from_utf8_lossy(&error.line()).into_owned()
}

/// Tells the target that the copy is complete, unless it knows that already. All keys must have been queued.
fn end_copy(server: &mut ServerState, export: &mut Export) {
    let now = server.now;
    let stage = server.migrations.find(export.name).map(|job| job.stage);
    if stage != Some(Stage::Copying) {
        return;
    }
    // Let the target process the last keys before telling it that the copy is complete. It then asks this node to
    // pause writes, and unprocessed keys would make that pause longer.
    match export.settling {
        Settling::Copying => {
            export.send(b"ACK");
            export.settling = Settling::Asked(now.monotonic);
        }
        Settling::Asked(at) if now.monotonic.minus(at) < SETTLING_MAX => {}
        Settling::Asked(_) | Settling::Done => {
            export.end_snapshot(server);
            enter_stage(
                &mut server.migrations,
                server.now,
                export.name,
                Stage::Following,
            );
            hide_arriving_keys(server);
        }
    }
}

/// Adds the next keys of a slot to the queue until it has `most` bytes. Keys with cold values follow when these
/// have been fetched.
fn copy_keys_at(keyspace: &Keyspace, export: &mut Export, place: Place, most: usize) {
    let db = keyspace.peek_db(place.db);
    let mut strings = StringBatch::default();
    let cursor = db.scan_slot(place.slot, place.cursor, KEYS_PER_STEP, &mut |entry| {
        let is_hot = !entry.is_cold() && paged_value(entry).is_none();
        if !is_hot || export.queue.len() + strings.bytes() >= most {
            fetch_soon(keyspace, place.db, entry.key());
            let key = entry.key().to_vec();
            export.transfer.send_later((place.db, key));
        } else if !strings.add(entry) {
            export.add_key(place.db, entry, PartStart::BEGINNING, most);
        }
    });
    if !strings.is_empty() {
        export.select(place.db);
        strings.write(&mut export.queue);
    }
    export.transfer.advance(cursor, keyspace.count());
}

/// Pauses writes to the slots and sends the last changes, if the target has asked for the pause.
fn pause_if_asked(server: &mut ServerState, export: &mut Export) {
    // Wait for MIGRATE and FLUSHSLOT, which still remove keys. Also wait until `nodes.conf` is saved: after a
    // restart, this node must know that its keys in these slots may be only copies.
    let is_ready = is_pause_short(server, export)
        && export.transfer.is_complete()
        && server.is_cluster_settled()
        && !server.clients.has_write_pause(WritePause::Migration)
        && server.migrations.flushes.is_empty();
    if is_ready && !export.is_final() {
        if export.redis.is_none() {
            export.send(b"PAUSED");
        }
        export.paused_at = Some(server.now.monotonic);
        enter_stage(
            &mut server.migrations,
            server.now,
            export.name,
            Stage::Paused,
        );
    }
}

/// Whether the write pause may begin: the target has asked for it, and few bytes are unsent or `CATCH_UP_MAX` has
/// passed.
fn is_pause_short(server: &ServerState, export: &Export) -> bool {
    let waiting = export.unsent(server);
    let limit = server.config.cluster.slot_migration_max_failover_repl_bytes;
    let is_short = usize::try_from(limit).is_ok_and(|limit| waiting <= limit) || limit < 0;
    let asked_at = export.pause_asked_at;
    asked_at.is_some_and(|at| is_short || server.now.monotonic.minus(at) > CATCH_UP_MAX)
}

/// Hands the queue to the poller if most of the previous data was sent, and decides whether to throttle writes.
fn give_queue(server: &mut ServerState, export: &mut Export) {
    if has_room(server, export) && !export.queue.is_empty() {
        export.flush(server);
    }
    let limit = if export.is_throttled {
        QUEUE_BYTES_LOW
    } else {
        QUEUE_BYTES_MAX
    };
    export.is_throttled = export.queue.len() > limit;
}

/// Marks an export as successful and logs it, now that the target owns the slots.
fn complete_export(server: &mut ServerState, export: &mut Export) {
    export.is_over = true;
    server.fanouts.new_owners.push(export.target);
    let pause = export
        .paused_at
        .map_or(Micros(0), |since| server.now.monotonic.minus(since));
    let line = format!(
        "{} slots have moved to node {}. Writes to them have waited for {} ms",
        export.slots().len(),
        export.target,
        pause.as_millis()
    );
    server.host.log(log_event::SLOTS_MOVED, &line);
    if let Some(job) = server.migrations.find_running(export.name) {
        job.pause = pause;
    }
    server
        .migrations
        .end(export.name, Stage::Succeeded, "", server.now.unix_ms());
}
