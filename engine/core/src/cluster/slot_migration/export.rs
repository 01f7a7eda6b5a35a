//! The source side of a slot migration: drives an [`ExportMachine`], and performs its actions.
//!
//! Shape: keys and changes go into one queue, which is handed to the poller whenever that has sent
//! most of the previous data. Each time, some more keys are added, so the copy advances however much
//! clients write. When the queue grows too long, clients that write to these slots wait, so they
//! cannot outrun the target.
//! Invariant: only [`Export::step`] moves an export to another phase.

use super::changes::{ChangeFeed, end_slot_feed};
use super::copy::copy_keys;
use super::grant::{
    RestoredGrant, bus_event, moved_slots, offer_outcome, ping_target, revoke_grant,
};
use super::handover::{change_record, keeps_record};
use super::jobs::{ACK_PERIOD, fail_migration, hide_arriving_keys, show_stage, write_sync};
use super::paged_key::PagedKey;
use super::record::Offer;
use super::state::Stage;
use super::transfer::{ChangedKey, Transfer};
use crate::client::WritePause;
use crate::outbound::{Purpose, address_of_node, close_connection, connect_to_node};
use crate::server_state::{Pace, ServerState};
use crate::tiering::HeldValue;
use crate::{AT_ONCE, NEVER};
use dovetail_aof::write;
use dovetail_base::{DbIndex, Micros};
use dovetail_cluster::migration::Failure;
use dovetail_cluster::migration::export::{Action, Event, ExportMachine, Phase};
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_dataset::value::table::Presize;
use dovetail_resp::{Args, ValueReader};
use dovetail_seam::log_event;
use dovetail_seam::machine::ConnectTicket;
use dovetail_seam::poller::Close;
use std::rc::Rc;

/// More data is given to the poller while it has fewer unsent bytes than this.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Clients that write to the migrating slots wait when the queue for the target exceeds this many bytes.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// Throttled clients may write again when the queue for the target has shrunk to this many bytes.
const QUEUE_BYTES_LOW: usize = 256 << 10;
/// The maximum length of a message from the target, in bytes.
const MESSAGE_BYTES_MAX: usize = 64 << 10;

/// One slot migration from this node to another node.
#[derive(Debug)]
pub(super) struct Export {
    pub(super) name: NodeId,
    pub(super) target: NodeId,
    pub(super) machine: ExportMachine,
    /// The view of the cluster in which this node last checked that it still owns the slots.
    view: Option<Rc<ClusterView>>,

    /// The connection to the target.
    pub(super) ticket: ConnectTicket,
    pub(super) is_connected: bool,
    pub(super) reader: ValueReader,
    /// The number of replies that the handshake still needs.
    pub(super) missing_replies: usize,
    /// When the target last showed that it is alive.
    pub(super) heard_at: Micros,
    /// When this node last showed that to the target.
    keepalive_at: Micros,

    pub(super) transfer: Transfer,
    /// The next bytes for the target.
    pub(super) queue: Vec<u8>,
    /// The database of the last SELECT that was queued for the target.
    pub(super) db: Option<DbIndex>,
    /// The queue for the target is too long, so writes to the slots wait.
    is_throttled: bool,
    pub(super) pace: Pace,
    /// Keeps the value of the key that is sent next in memory, until its last part is queued.
    pub(super) value: HeldValue,
    /// The key that is partly sent, if it had cold pages.
    pub(super) paged: Option<PagedKey>,
    /// The announcement that precedes the first element of the key that is being sent.
    pub(super) presize: Option<Presize>,
}

impl Export {
    /// The slots that migrate.
    pub(super) const fn slots(&self) -> &SlotSet {
        self.transfer.slots()
    }

    /// Whether writes to the slots must wait.
    pub(super) fn holds_writes(&self) -> bool {
        self.machine.pauses_writes() || (self.is_throttled && self.machine.sends_changes())
    }

    /// Gives `event` to the machine, and fails the job if the machine says so.
    pub(super) fn handle(&mut self, server: &mut ServerState, event: Event) {
        if let Err(failure) = self.step(server, event) {
            fail_migration(server, self.name, failure);
        }
    }

    /// Gives `event` to the machine, and performs its action. Does nothing if the job has ended, for
    /// example because a client has cancelled it.
    ///
    /// # Errors
    /// When the export has failed. The caller must end the job.
    pub(super) fn step(&mut self, server: &mut ServerState, event: Event) -> Result<(), Failure> {
        let Some(job) = server.migrations.find_running(self.name) else {
            return Ok(());
        };
        let action = self.machine.step(event, server.now.monotonic)?;
        show_stage(job, self.machine.stage(), server.now);

        match action {
            None => {}
            Some(Action::RequestAck) => self.send(b"ACK"),
            Some(Action::EndSnapshot) => {
                self.send(b"SNAPSHOT-EOF");
                hide_arriving_keys(server);
            }
            Some(Action::AnnouncePause) => self.send(b"PAUSED"),
            Some(Action::SendGrant) => self.send(b"FAILOVER-GRANTED"),
            Some(Action::RecordOffer { shard }) => {
                let offset = self.record_offer(server, shard);
                self.step(server, Event::OfferRecorded { offset })?;
            }
            Some(Action::PingTarget) => ping_target(server, self.target),
            Some(Action::WithholdSlots) => {
                job.is_undecided = true;
                server.migrations.update_undecided();
            }
            Some(Action::Revoke) => {
                if let Some(revoked) = revoke_grant(server) {
                    self.step(server, revoked)?;
                }
            }
            Some(Action::Complete) => self.complete(server),
        }
        Ok(())
    }

    /// Adds a message of `CLUSTER SYNCSLOTS` to the queue.
    fn send(&mut self, subcommand: &[u8]) {
        write_sync(&mut self.queue, &[subcommand]);
    }

    /// Ends the job as successful and logs it, now that the target owns the slots.
    fn complete(&self, server: &mut ServerState) {
        server.fanouts.new_owners.push(self.target);

        let pause = server.now.monotonic.minus(self.machine.paused_at());
        let line = format!(
            "{} slots have moved to node {}. Writes to them were paused for {} ms",
            self.slots().len(),
            self.target,
            pause.as_millis()
        );
        server.host.log(log_event::SLOTS_MOVED, &line);

        if let Some(job) = server.migrations.find_running(self.name) {
            job.pause = pause;
        }
        server
            .migrations
            .end(self.name, Stage::Succeeded, "", server.now.unix_ms());
    }

    /// Adds the offer to the slot record. Returns the offset that a majority must confirm.
    fn record_offer(&self, server: &mut ServerState, shard: NodeId) -> u64 {
        let offer = Offer {
            name: self.name,
            shard,
            node: self.target,
            slots: self.slots().clone(),
        };
        change_record(server, |record| record.offer(offer));
        server.replication.confirm(&server.propagation)
    }

    /// The event for which a linearizable export waits before its grant, if it has happened.
    fn offer_progress(&self, server: &ServerState) -> Option<Event> {
        match self.machine.phase() {
            Phase::Queued { shard } => {
                let mut offers = server.migrations.known.record.offers().iter();
                let is_ready = keeps_record(server) && !offers.any(|offer| offer.shard == shard);
                is_ready.then_some(Event::ReadyToOffer)
            }
            Phase::Offered { offset, .. } if server.replication.has_confirmed(offset) => {
                Some(Event::OfferConfirmed)
            }
            _ => None,
        }
    }

    /// Adds a change to the queue, if the target needs it. `is_optional` says that a target may skip it.
    pub(super) fn on_change(
        &mut self,
        db: DbIndex,
        keys: &[ChangedKey<'_>],
        args: &Args<'_>,
        is_optional: bool,
    ) {
        if !self.machine.sends_changes() || !self.transfer.needs_change(keys) {
            return;
        }
        self.select(db);
        if is_optional {
            write::optional(&mut self.queue, &args.iter_from(0).collect::<Vec<_>>())
        } else {
            write::request(&mut self.queue, args)
        }
    }

    /// Queues a SELECT, unless the target is in the database `db` already.
    pub(super) fn select(&mut self, db: DbIndex) {
        if self.db.replace(db) != Some(db) {
            write::select(&mut self.queue, db.0);
        }
    }

    /// Whether the poller has sent enough to be given more data for the target.
    pub(super) fn has_room(&self, server: &ServerState) -> bool {
        server.outbound.unsent(self.ticket) < UNSENT_BYTES_MAX
    }

    /// Whether the bus has a view that [`Self::follow_view`] has not seen.
    fn has_new_view(&self, server: &ServerState) -> bool {
        let present = server.cluster.as_deref().map(|bus| bus.present_view());
        let seen = self.view.as_deref();
        !matches!((present, seen), (Some(present), Some(seen)) if std::ptr::eq(present, seen))
    }

    /// Tells the machine if a new view gives some of the slots to another node.
    fn follow_view(&mut self, server: &mut ServerState) -> Result<(), Failure> {
        if !self.has_new_view(server) {
            return Ok(());
        }
        self.view = server.cluster.as_deref().map(|bus| bus.view());
        match moved_slots(server, self.slots(), self.target) {
            Some(moved) => self.step(server, moved),
            None => Ok(()),
        }
    }

    /// Does the work of one iteration: tells the machine what has changed, and sends more data.
    fn advance(&mut self, server: &mut ServerState) -> Result<(), Failure> {
        self.follow_view(server)?;
        if let Some(progress) = self.offer_progress(server) {
            self.step(server, progress)?;
        }

        let config = &server.config.cluster;
        let tick = Event::Tick {
            is_target_silent: server.now.monotonic.minus(self.heard_at) > server.repl_timeout(),
            pause_timeout: Micros::from_millis(
                config.cluster_slot_migration_write_pause_timeout_ms,
            ),
        };
        self.step(server, tick)?;

        match self.machine.stage() {
            None => Ok(()),
            Some(Stage::Granted) => self.await_outcome(server),
            Some(stage) => self.send_more(server, stage),
        }
    }

    /// Sends what is left of the queue, and tells the machine what the bus or the slot record knows
    /// about the outcome.
    fn await_outcome(&mut self, server: &mut ServerState) -> Result<(), Failure> {
        self.give_queue(server);

        let outcome = match self.machine.phase() {
            Phase::Granted { .. } | Phase::Undecided(_) => {
                bus_event(server, self.slots(), self.target)
            }
            _ => offer_outcome(server, self.name, self.slots()),
        };
        match outcome {
            Some(outcome) => self.step(server, outcome),
            None => Ok(()),
        }
    }

    /// Sends keys, changes and keepalives, in any `stage` before the grant.
    fn send_more(&mut self, server: &mut ServerState, stage: Stage) -> Result<(), Failure> {
        if matches!(stage, Stage::Copying | Stage::Following) {
            copy_keys(server, self)?;
            self.offer_pause(server)?;
        }

        let now = server.now.monotonic;
        if stage != Stage::Connecting && now.minus(self.keepalive_at) >= ACK_PERIOD {
            self.keepalive_at = now;
            self.send(b"ACK");
        }

        self.give_queue(server);
        if let Some(job) = server.migrations.find_running(self.name) {
            job.unsent_bytes = self.queue.len() as u64;
        }
        Ok(())
    }

    /// Tells the machine if the last change could be queued now.
    fn offer_pause(&mut self, server: &mut ServerState) -> Result<(), Failure> {
        // MIGRATE and FLUSHSLOT remove keys even while writes are paused.
        let is_removing_keys = server.clients.has_write_pause(WritePause::Migration)
            || !server.migrations.flushes.is_empty();
        if !self.transfer.is_complete() || is_removing_keys {
            return Ok(());
        }

        // A negative limit means that any backlog is short enough.
        let limit = server.config.cluster.slot_migration_max_failover_repl_bytes;
        let unsent = server.outbound.unsent(self.ticket);
        let is_within_limit = usize::try_from(limit).is_ok_and(|limit| unsent <= limit);
        let ready = Event::ReadyToPause {
            is_backlog_short: is_within_limit || limit < 0,
            is_saved: server.is_cluster_settled(),
        };
        self.step(server, ready)
    }

    /// Hands the queue to the poller if most of the previous data was sent, and decides whether to
    /// throttle writes.
    fn give_queue(&mut self, server: &mut ServerState) {
        if self.has_room(server)
            && !self.queue.is_empty()
            && let Some(output) = server.outbound.output(self.ticket)
        {
            output.splice(std::mem::take(&mut self.queue).into());
        }
        let limit = if self.is_throttled {
            QUEUE_BYTES_LOW
        } else {
            QUEUE_BYTES_MAX
        };
        self.is_throttled = self.queue.len() > limit;
    }

    /// When this export has work without a new event.
    fn next_slice(&self, server: &ServerState) -> Micros {
        let has_keys = self.machine.phase() != Phase::Connecting && !self.transfer.is_complete();
        let can_send = server.outbound.is_open(self.ticket) && self.has_room(server);
        let has_event = self.has_new_view(server) || self.offer_progress(server).is_some();
        if has_event || (can_send && !self.queue.is_empty()) {
            AT_ONCE
        } else if can_send && has_keys && !self.waits_for_store() {
            self.pace.next()
        } else {
            NEVER
        }
    }
}

/// All running slot migrations from this node to other nodes.
#[derive(Debug, Default)]
pub(crate) struct Exports {
    pub(super) all: Vec<Export>,
    /// The exports of the former process whose outcome is still open.
    pub(super) restored: Vec<RestoredGrant>,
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
        job.enter(Stage::Connecting, now.unix_ms());

        let Some(address) = address_of_node(server, target) else {
            fail_migration(server, name, "the address of the target is unknown");
            return;
        };
        let ticket = connect_to_node(server, Purpose::SlotMigration, target, address);

        self.begin_slot_feed(server);
        self.all.push(Export {
            name,
            target,
            machine: ExportMachine::default(),
            view: None,
            ticket,
            is_connected: false,
            reader: ValueReader::new(MESSAGE_BYTES_MAX),
            missing_replies: 0,
            heard_at: now.monotonic,
            keepalive_at: now.monotonic,
            transfer: Transfer::new(slots),
            queue: Vec::new(),
            db: None,
            is_throttled: false,
            pace: Pace::default(),
            value: HeldValue::default(),
            paged: None,
            presize: None,
        });
    }

    /// Forgets the exports whose jobs have ended.
    pub(super) fn end_exports(&mut self, server: &mut ServerState) {
        self.all.retain(|export| {
            let is_running = server.migrations.find_running(export.name).is_some();
            if !is_running {
                close_connection(server, export.ticket, Close::Now);
            }
            is_running
        });
        if self.all.is_empty() {
            end_slot_feed(server);
        }
    }

    /// When the exports can send more data, unless an event comes first.
    pub(super) fn next_export_slice(&self, server: &ServerState) -> Micros {
        let slices = self.all.iter().map(|export| export.next_slice(server));
        slices.min().unwrap_or(NEVER)
    }

    /// Whether the target of the export `name` may be about to take its slots.
    pub(super) fn is_fresh(&self, name: NodeId) -> bool {
        let mut all = self.all.iter();
        all.any(|export| export.name == name && export.holds_writes() && export.is_connected)
    }

    /// Sends keys and changes, and lets each export take its next step.
    pub(super) fn continue_exports(&mut self, server: &mut ServerState) {
        for export in &mut self.all {
            if server.migrations.find_running(export.name).is_some()
                && let Err(failure) = export.advance(server)
            {
                fail_migration(server, export.name, failure);
            }
        }
    }

    /// Ends the exports whose slots belong to another node in the present view.
    pub(super) fn complete_exports(&mut self, server: &mut ServerState) {
        for export in &mut self.all {
            if let Err(failure) = export.follow_view(server) {
                fail_migration(server, export.name, failure);
            }
        }
    }
}
