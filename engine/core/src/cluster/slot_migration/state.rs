//! The jobs and the protocol of slot migrations: which hash slots migrate, and how far they have come.
//!
//! Shape: a [`Job`] is what clients see of one migration. Commands add jobs and cancel them.
//! `export` and `import` run them with the state machines of [`dovetail_cluster::migration`], and
//! copy the stage of the machine into the job.
//!
//! The protocol is that of Valkey 9, on a connection from the source to the target. Each line is a command; those of
//! the cluster are `CLUSTER SYNCSLOTS` with the subcommand in the table.
//!
//! | from | what | afterwards |
//! | --- | --- | --- |
//! | source | `ESTABLISH`: its own name, that of the job, and the slots | the target hides the keys that arrive |
//! | source | the keys as commands, and changes of keys that were sent | |
//! | source | `SNAPSHOT-EOF`, when the target has all keys | |
//! | target | `REQUEST-PAUSE` | the source holds back writes to these slots |
//! | source | the last changes, `PAUSED` | the data are complete |
//! | target | `REQUEST-FAILOVER`, when they are as safe as other writes | |
//! | source | `FAILOVER-GRANTED` | the target owns the slots, and tells all nodes |
//!
//! Both send `ACK` at least every second.
//!
//! Invariant: at any time only one of the two nodes accepts writes to the slots. The state machines
//! have the rules for that.
//!
//! Linearizable shards decide by their slot records (`handover`). They add the IDs of these records: `SHARD id` to
//! `ESTABLISH`, and the ID alone to `REQUEST-FAILOVER`.

use super::handover::KnownRecord;
use super::table::{SlotEvent, SlotTable};
use crate::cluster::trim_stats::Trims;
use dovetail_base::{ConnId, Micros};
use dovetail_cluster::{NodeId, SlotSet};
use dovetail_dataset::keyspace::Keyspace;
use std::collections::VecDeque;

pub(crate) use dovetail_cluster::migration::{Operation, Stage};

/// The reply to ESTABLISH, by which the target promises to keep to its lease. Valkey replies `OK`,
/// and accepts any status.
pub(crate) const ESTABLISHED: &str = "OK lease";

/// A slot migration from one node to another.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    /// The id by which clients refer to the job. If the target has asked for the slots, the source has its id too.
    pub(in crate::cluster) id: NodeId,
    /// The name by which the source and the target identify the migration to each other.
    pub(in crate::cluster) name: NodeId,
    /// Whether this node exports or imports the slots.
    pub(in crate::cluster) operation: Operation,
    /// The slots.
    pub(in crate::cluster) slots: SlotSet,
    /// The node that gives the slots away.
    pub(in crate::cluster) source: NodeId,
    /// The node that receives the slots.
    pub(in crate::cluster) target: NodeId,
    /// The progress of the migration.
    pub(in crate::cluster) stage: Stage,
    /// Why the migration has failed; empty otherwise.
    pub(in crate::cluster) message: String,
    /// When it was requested, in unix milliseconds.
    pub(in crate::cluster) created_ms: u64,
    /// When `stage` last changed, in unix milliseconds.
    pub(in crate::cluster) updated_ms: u64,
    /// When this node last heard from the other node, in unix milliseconds.
    pub(in crate::cluster) acked_ms: u64,
    /// The changes that the source has not sent yet, in bytes.
    pub(in crate::cluster) unsent_bytes: u64,
    /// How long the source has held back writes.
    pub(in crate::cluster) pause: Micros,
    /// For an import: the connection from the source.
    pub(in crate::cluster) conn: Option<ConnId>,
    /// This node is a replica of the target, and only copies the keys that its primary receives.
    pub(in crate::cluster) is_inherited: bool,
    /// The ID of the source's slot record, if the shards are linearizable.
    pub(in crate::cluster) source_shard: Option<NodeId>,
    /// For an export: the target has the grant and is late, so clients get TRYAGAIN.
    pub(super) is_undecided: bool,
}

impl Job {
    /// A new job.
    #[must_use]
    pub(crate) fn new(
        name: NodeId,
        operation: Operation,
        slots: SlotSet,
        [source, target]: [NodeId; 2],
        unix_ms: u64,
    ) -> Self {
        Self {
            id: name,
            name,
            operation,
            slots,
            source,
            target,
            stage: Stage::Requested,
            message: String::new(),
            created_ms: unix_ms,
            updated_ms: unix_ms,
            acked_ms: 0,
            unsent_bytes: 0,
            pause: Micros(0),
            conn: None,
            is_inherited: false,
            source_shard: None,
            is_undecided: false,
        }
    }

    /// Whether this node may hold keys of this running migration: it is the target and the copy has begun, or it is the
    /// target's replica.
    fn has_keys(&self) -> bool {
        self.operation == Operation::Import && self.stage != Stage::Requested
    }

    /// Whether this node gets the keys of this running migration from the source itself.
    pub(super) fn is_receiving(&self) -> bool {
        self.has_keys() && !self.is_inherited
    }

    /// Whether this node is the source, and the target has all keys, so that the last step may begin at any moment.
    pub(super) fn is_leaving(&self) -> bool {
        self.operation == Operation::Export
            && matches!(
                self.stage,
                Stage::Following | Stage::Paused | Stage::Granted
            )
    }

    /// Whether this node is the source, and has given the target all changes of the slots.
    pub(in crate::cluster) fn has_handed_over(&self) -> bool {
        self.operation == Operation::Export
            && matches!(self.stage, Stage::Granted | Stage::Succeeded)
    }

    /// Sets the stage of the migration, and the time of that change.
    pub(in crate::cluster) fn enter(&mut self, stage: Stage, unix_ms: u64) {
        debug_assert!(!self.stage.is_over(), "a job ends only once");
        self.stage = stage;
        self.updated_ms = unix_ms;
    }
}

/// All jobs of this node, those that have ended included.
#[derive(Debug, Default)]
pub(crate) struct SlotMigrations {
    /// The deletions of keys whose slots belong to other nodes.
    pub(in crate::cluster) trims: Trims,
    jobs: VecDeque<Job>,
    /// The number of jobs that have not ended.
    running: usize,
    /// Whether the executor has work to do here, for example because a job was added or has ended.
    pub(in crate::cluster) has_news: bool,
    /// Whether the running imports must be announced to the replicas again, because they were told that this node
    /// takes over a slot, and that takeover failed.
    pub(in crate::cluster) has_misled_replicas: bool,
    /// For each hash slot, whether a migration has left keys on this node that it does not serve.
    pub(in crate::cluster) slots: SlotTable,
    /// Slots that clients empty with CLUSTER FLUSHSLOT. The first one is in progress.
    pub(in crate::cluster) flushes: VecDeque<u16>,
    /// Outside a cluster: the database and the cursor at which an unfinished TRIMSLOTS continues its scan.
    pub(in crate::cluster) trimmed_to: (usize, u64),
    /// The slot record of a linearizable shard.
    pub(in crate::cluster) known: KnownRecord,
    /// The slots that a silent target may still take; see `grant`.
    pub(super) undecided: SlotSet,
    /// The bytes of the buffers in which imports keep received commands.
    pub(super) received_memory: usize,
}

impl SlotMigrations {
    /// The bytes that do not count towards `maxmemory`. With tiering, most values are on disk already, so spilling could not
    /// make room for the commands that an import has received.
    pub(crate) fn uncounted_memory(&self, keyspace: &Keyspace) -> u64 {
        keyspace.tier().map_or(0, |_| self.received_memory as u64)
    }

    /// Whether the slot record forbids this shard to serve `slot`, whatever the bus says.
    #[must_use]
    #[inline]
    pub(crate) fn is_closed(&self, slot: u16) -> bool {
        !self.known.closed.is_empty() && self.known.closed.has(slot)
    }

    /// Whether clients cannot use `slot`, because it [is closed](Self::is_closed) or undecided.
    #[must_use]
    #[inline]
    pub(crate) fn withholds(&self, slot: u16) -> bool {
        self.is_closed(slot) || !self.undecided.is_empty() && self.undecided.has(slot)
    }

    /// Whether this node [withholds](Self::withholds) one of `slots`.
    pub(crate) fn withholds_any(&self, slots: &SlotSet) -> bool {
        let meets = |closed: &SlotSet| !closed.is_empty() && !closed.common(slots).is_empty();
        meets(&self.known.closed) || meets(&self.undecided)
    }

    /// The node to which slots were offered in a migration that has ended, if it has not said whether it has taken them.
    pub(crate) fn unanswered_offer(&self) -> Option<(NodeId, &SlotSet)> {
        let mut offers = self.known.record.offers().iter();
        let offer = offers.find(|offer| self.running().all(|job| job.name != offer.name))?;
        Some((offer.node, &offer.slots))
    }

    /// Notes that the target has taken the slots of the migration `name`, although that has failed here.
    pub(super) fn note_taken(&mut self, name: NodeId, unix_ms: u64) {
        let has_failed = |job: &&mut Job| job.name == name && job.stage == Stage::Failed;
        if let Some(job) = self.jobs.iter_mut().find(has_failed) {
            (job.stage, job.updated_ms) = (Stage::Succeeded, unix_ms);
            job.message.clear();
        }
    }

    /// Notes that a client no longer waits to complete an import, of which the replicas were told already.
    pub(crate) const fn note_abandoned_import(&mut self) {
        self.has_misled_replicas = true;
    }

    /// All jobs, the latest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Job> + Clone {
        self.jobs.iter()
    }

    /// Whether no slot migration is running.
    #[must_use]
    pub(crate) const fn is_idle(&self) -> bool {
        self.running == 0
    }

    /// The jobs that have not ended.
    pub(crate) fn running(&self) -> impl Iterator<Item = &Job> {
        self.jobs.iter().filter(|job| !job.stage.is_over())
    }

    /// The jobs that have not ended, for modification.
    pub(in crate::cluster) fn running_mut(&mut self) -> impl Iterator<Item = &mut Job> {
        self.jobs.iter_mut().filter(|job| !job.stage.is_over())
    }

    /// The job with this name, if it has not ended.
    pub(in crate::cluster) fn find_running(&mut self, name: NodeId) -> Option<&mut Job> {
        self.running_mut().find(|job| job.name == name)
    }

    /// The job with this name.
    #[must_use]
    pub(crate) fn find(&self, name: NodeId) -> Option<&Job> {
        self.jobs.iter().find(|job| job.name == name)
    }

    /// Whether this node holds keys of a running import. The source node decides when those keys expire.
    #[must_use]
    pub(crate) fn has_arriving_keys(&self) -> bool {
        self.running().any(Job::has_keys)
    }

    /// A running job that moves one of these slots.
    #[must_use]
    pub(in crate::cluster) fn overlapping(&self, slots: &SlotSet) -> Option<&Job> {
        let mut running = self.running();
        running.find(|job| job.slots.iter().any(|slot| slots.has(slot)))
    }

    /// Adds a job. Of the jobs that have ended, keeps only the latest `log_max_len`, and no earlier attempt of this one.
    pub(crate) fn add(&mut self, job: Job, log_max_len: u64) {
        debug_assert!(!job.stage.is_over(), "a new job has not ended");
        self.jobs
            .retain(|other| other.name != job.name || !other.stage.is_over());

        self.running += 1;
        self.jobs.push_front(job);
        self.has_news = true;

        let mut ended = 0;
        self.jobs.retain(|job| {
            if !job.stage.is_over() {
                return true;
            }
            ended += 1;
            ended <= log_max_len
        });
    }

    /// Ends all jobs that bring keys to this node.
    pub(crate) fn fail_imports(&mut self, why: &str, unix_ms: u64) {
        self.fail_where(|job| job.operation == Operation::Import, why, unix_ms);
    }

    fn fail_where(&mut self, fails: fn(&Job) -> bool, why: &str, unix_ms: u64) {
        let failing = self.running().filter(|job| fails(job));
        for name in failing.map(|job| job.name).collect::<Vec<_>>() {
            self.end(name, Stage::Failed, why, unix_ms);
        }
    }

    /// Ends the imports that this replica has inherited from its former primary, because a full resync has replaced
    /// all keys.
    pub(crate) fn forget_inherited(&mut self, unix_ms: u64) {
        let why = "the keys were copied again";
        self.fail_where(|job| job.is_inherited, why, unix_ms);
        self.slots.forget_foreign();
        self.has_news = true;
    }

    /// Ends all imports because this node now follows another primary. Keeps the imported keys until that primary
    /// decides about them: the former primary may have taken the slots over, and then this node may have the only
    /// copy.
    pub(in crate::cluster) fn leave_imports(&mut self, unix_ms: u64) {
        let arriving = self.running().filter(|job| job.has_keys());
        let arriving: SlotSet = arriving.flat_map(|job| job.slots.iter()).collect();
        self.fail_imports("this node follows another primary now", unix_ms);
        self.slots.apply(SlotEvent::Interrupted, arriving.iter());
    }

    /// Marks `slot` as empty before its keys arrive: no keys of an earlier migration remain.
    pub(in crate::cluster) fn expect_keys(&mut self, slot: u16) {
        self.has_news |= self.slots.apply(SlotEvent::Emptied, [slot]);
    }

    /// Ends a running job. Does nothing if it has ended already.
    pub(crate) fn end(&mut self, name: NodeId, stage: Stage, message: &str, unix_ms: u64) {
        debug_assert!(stage.is_over(), "{stage:?} is not the end");
        let Some(job) = self.find_running(name) else {
            return;
        };

        let has_keys = job.is_receiving();
        message.clone_into(&mut job.message);
        job.enter(stage, unix_ms);
        job.unsent_bytes = 0;
        let slots = job.slots.clone();
        if has_keys && stage != Stage::Succeeded {
            self.slots.apply(SlotEvent::Lost, slots.iter());
        }
        self.running -= 1;
        self.has_news = true;
    }
}
