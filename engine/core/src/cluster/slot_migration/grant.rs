//! The last step of an export: the target has the permission to take over, and this node waits for the outcome.
//!
//! Shape: a target that runs Dovetail has a lease, so time decides. Redis and Valkey use the permission whenever they read it, even
//! after they were frozen. For them the wait has no limit, and `nodes.conf` records it. Their slots are *undecided* once it takes
//! long: clients get TRYAGAIN. Linearizable shards decide by their slot records instead (`handover`).
//! Invariant: this node accepts no write to the slots while the target may still take over.

use super::jobs::fail_migration;
use super::state::{GRANT_VALID_FOR, Job, Operation, Stage};
use crate::NEVER;
use crate::cluster::SlotMigrations;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::{ClusterView, NodeId, SlotSet};
use dovetail_command::{CmdError, Outcome};

/// After this time the target can no longer use its permission to take over. The extra second allows for clocks that
/// differ in speed.
pub(super) const GRANT_OVER_AFTER: Micros = GRANT_VALID_FOR.plus(Micros::from_secs(1));

/// What the source knows about the permission of its target.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Grant {
    /// The target uses it only for [`GRANT_VALID_FOR`].
    pub(super) has_lease: bool,
    /// When the connection ended on which it is sent.
    closed_at: Option<Micros>,
    is_undecided: bool,
    /// It is from before the start of this process, so the job has no export.
    is_restored: bool,
    /// The version of `nodes.conf` which records that this node keeps the slots, after the target has failed.
    kept_in: Option<u64>,
}

impl SlotMigrations {
    /// The exports whose target has no lease, and has the permission or is about to get it.
    fn open_grants(&self) -> impl Iterator<Item = &Job> {
        let leaving = self.running().filter(|job| job.is_leaving());
        leaving.filter(|job| !job.grant.has_lease)
    }

    /// What `nodes.conf` must record of the open grants: each target with its slots.
    pub(super) fn granted_slots(&self) -> Vec<(NodeId, SlotSet)> {
        let grants = self.open_grants();
        grants.map(|job| (job.target, job.slots.clone())).collect()
    }

    /// Whether a replica must not replace this node now, because it would accept writes to slots that a target may take.
    pub(in crate::cluster) fn has_open_grant(&self) -> bool {
        self.open_grants().next().is_some()
    }

    /// Refuses to change the owner of a slot for which `is_affected` holds, or to empty it, while a target without a lease has
    /// the permission to take it. The target would undo that later.
    pub(crate) fn refuse_if_granted(&self, is_affected: impl Fn(u16) -> bool) -> Outcome {
        let mut granted = self.open_grants().filter(|job| job.has_handed_over());
        match granted.find(|job| job.slots.iter().any(&is_affected)) {
            Some(job) => Err(CmdError::text(format!(
                "TRYAGAIN Node {} may still take over slots of this node. Start it, or send CLUSTER FORGET if it stays down",
                job.target
            ))),
            None => Ok(()),
        }
    }

    /// A target that has made slots undecided, and these slots.
    pub(crate) fn silent_target(&self) -> Option<(NodeId, &SlotSet)> {
        let job = self.running().find(|job| job.grant.is_undecided)?;
        Some((job.target, &job.slots))
    }

    /// Collects the undecided slots of all jobs again.
    pub(super) fn update_undecided(&mut self) {
        let jobs = self.running().filter(|job| job.grant.is_undecided);
        self.undecided = jobs.flat_map(|job| job.slots.iter()).collect();
    }

    /// Notes that the connection for the changes of the export `name` has ended.
    pub(super) fn note_closed(&mut self, name: NodeId, now: Micros) {
        if let Some(job) = self.find_running(name) {
            job.grant.closed_at = Some(now);
        }
    }
}

/// Makes the slots of the export `name` undecided if its target has no lease, and is late. Returns whether they are.
pub(super) fn close_if_overdue(server: &mut ServerState, name: NodeId, granted_at: Micros) -> bool {
    let Some(Job { grant, .. }) = server.migrations.find_running(name) else {
        return false;
    };
    let is_overdue = !grant.has_lease && server.now.monotonic > granted_at.plus(GRANT_OVER_AFTER);
    if is_overdue && !std::mem::replace(&mut grant.is_undecided, true) {
        server.migrations.update_undecided();
    }
    is_overdue
}

/// Fails once it is certain that the target of the export `name` has not used its permission, and no longer can.
pub(super) fn check_grant(
    server: &mut ServerState,
    name: NodeId,
    granted_at: Micros,
) -> Result<(), &'static str> {
    let saved_version = server.saved_cluster_version();
    let (Some(job), Some(bus)) = (
        server.migrations.find_running(name),
        server.cluster.as_deref_mut(),
    ) else {
        return Ok(());
    };
    let grant = &mut job.grant;
    match grant.kept_in {
        Some(version) if version > saved_version => return Ok(()),
        Some(_) => {
            return Err("the target has failed before any node heard that it has taken over");
        }
        None => {}
    }
    if job.slots.iter().any(|slot| !bus.owns(slot)) {
        // The target has taken over. The next view shows it.
        return Ok(());
    }
    // Without a lease, the permission is valid for as long as it can arrive.
    let since = grant.has_lease.then_some(granted_at).or(grant.closed_at);
    let over_at = since.map_or(NEVER, |it| it.plus(GRANT_OVER_AFTER));
    if bus.has_answered_since(job.target, over_at) {
        return Err("the target has not taken over");
    }
    let is_gone = if grant.has_lease {
        server.now.monotonic > over_at && bus.is_unreachable(job.target)
    } else {
        // A target that does not answer may only be frozen, with the permission in its socket. So an operator must decide.
        let mut nodes = bus.present_view().nodes.iter();
        nodes.all(|node| node.id != job.target)
    };
    if is_gone && bus.present_view().is_ok {
        // Clients may write again once `nodes.conf` records that this node keeps the slots.
        bus.confirm_slots();
        grant.kept_in = Some(bus.next_version());
    }
    Ok(())
}

/// Makes a job of each grant that was open when the last process ended. `view` is the first one since the start.
pub(in crate::cluster) fn restore_grants(server: &mut ServerState, view: &ClusterView) {
    let granted = server
        .cluster
        .as_deref()
        .map(|bus| bus.granted_slots().to_vec());
    for (target, slots) in granted.unwrap_or_default() {
        if !slots.iter().all(|slot| view.is_mine(slot)) {
            continue;
        }
        let name = NodeId::random(&mut server.rng);
        let nodes = [view.me().id, target];
        let mut job = Job::new(name, Operation::Export, slots, nodes, server.now.unix_ms());
        job.stage = Stage::Granted;
        job.grant = Grant {
            closed_at: Some(server.now.monotonic),
            is_undecided: true,
            is_restored: true,
            ..Grant::default()
        };
        let most = server.config.cluster.cluster_slot_migration_log_max_len;
        server.migrations.add(job, most);
        server.migrations.update_undecided();
    }
}

/// Whether the target of the export `name` owns its slots in the present view.
///
/// # Errors
/// When this node has lost them in another way, such as a failover.
pub(super) fn has_taken_over(server: &ServerState, name: NodeId) -> Result<bool, &'static str> {
    let (Some(job), Some(bus)) = (server.migrations.find(name), server.cluster.as_deref()) else {
        return Ok(false);
    };
    let view = bus.present_view();
    let Some(lost) = job.slots.iter().find(|slot| !view.is_mine(*slot)) else {
        return Ok(false);
    };
    match view.owner(lost) {
        Some(owner) if owner.id == job.target => Ok(true),
        _ => Err("neither this node nor the target owns them now"),
    }
}

/// Ends the jobs of [`restore_grants`] whose outcome is known.
pub(super) fn check_restored_grants(server: &mut ServerState) {
    let restored = server
        .migrations
        .running()
        .filter(|it| it.grant.is_restored);
    let restored: Vec<_> = restored.map(|it| it.name).collect();
    for name in restored {
        let outcome = has_taken_over(server, name).and_then(|has_taken| {
            if has_taken {
                let unix_ms = server.now.unix_ms();
                server.migrations.end(name, Stage::Succeeded, "", unix_ms);
            }
            // The time of the grant matters only for a target with a lease.
            check_grant(server, name, Micros(0))
        });
        if let Err(why) = outcome {
            fail_migration(server, name, why);
        }
    }
}
