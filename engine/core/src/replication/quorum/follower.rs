//! A replica of a linearizable shard: it votes in the handshake, reads markers, and acknowledges rounds.

use super::{Stage, acknowledges_from_disk, file, repair};
use crate::NEVER;
use crate::ctx::ServerCtx;
use crate::outbound::send_bytes;
use crate::replication::primary::failover::{
    FailoverPhase, Promotion, end_promotion, on_promotion_refused,
};
use crate::replication::replica::disconnect::{PrimaryLost, disconnect_replicas};
use crate::replication::replica::primary_state::PrimaryConn;
use crate::replication::replica::rewind::rewind;
use crate::replication::roles::Purpose;
use crate::replication::stream::history::ReplicationId;
use crate::replication::trust::DataLossPolicy;
use crate::server_state::ServerState;
use dovetail_base::Micros;
use dovetail_cluster::ClusterBus;
use dovetail_quorum::{Answer, Refusal, Report, Role};
use dovetail_seam::log_event;

/// The shortest and the longest time between two reports to a server that may not be followed yet.
const REPORT_PERIOD_MIN: Micros = Micros::from_millis(2);
const REPORT_PERIOD_MAX: Micros = Micros::from_millis(50);
/// Within those limits, that time is the time without a connection divided by this.
const DOWNTIME_PER_REPORT_PERIOD: u64 = 8;

/// Whether a replica may send PSYNC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncPermission {
    /// It waits for the next report of the other server.
    Pending,
    /// It may, unless the other server seems to have lost data (`trust`).
    UnlessDataLoss,
    /// It may: the other server is in the same shard, and is not behind.
    Granted,
}

/// The reply to `REPLCONF quorum`.
enum Reply {
    /// The report, and the former replication ID of that server with the offset at which it has ended.
    Report(Report, Option<(ReplicationId, u64)>),
    /// The other server has another `replication-mode`, or is no Dovetail.
    OtherMode,
    /// The other server cannot answer now.
    Failed,
}

impl Reply {
    /// Parses the other server's reply to `REPLCONF quorum`.
    fn parse(line: &[u8]) -> Self {
        let line = String::from_utf8_lossy(line);
        let mut fields = line.strip_prefix('+').unwrap_or_default().split(' ');
        match fields.next().and_then(Report::parse) {
            Some(report) => {
                let id = fields
                    .next()
                    .map(str::as_bytes)
                    .and_then(ReplicationId::parse);
                Self::Report(
                    report,
                    id.zip(fields.next().and_then(|offset| offset.parse().ok())),
                )
            }
            None if line == "+OK" || line.starts_with("-ERR Unrecognized REPLCONF") => {
                Self::OtherMode
            }
            None => Self::Failed,
        }
    }
}

/// Takes the next step of the vote at the end of the handshake.
///
/// # Errors
/// Why this server does not follow the other one.
pub(crate) fn advance_vote(server: &mut ServerState) -> Result<SyncPermission, PrimaryLost> {
    let Some(PrimaryConn::Handshaking(_, handshake)) = server.replication.primary_conn_mut() else {
        return Ok(SyncPermission::Pending);
    };
    let Some(line) = handshake.quorum_reply.take() else {
        return send_report(server).map(|()| SyncPermission::Pending);
    };

    let is_promoting = server.replication.failover() == FailoverPhase::InProgress;
    match Reply::parse(&line) {
        Reply::Report(other, former) => {
            end_promotion(server);
            match answer_report(server, &other, former)? {
                SyncPermission::Granted if !repair::plan(server, &other, &line) => {
                    Ok(SyncPermission::Pending)
                }
                permission => Ok(permission),
            }
        }
        Reply::OtherMode if !is_promoting && !server.replication.is_copying_as_nominee() => {
            Ok(SyncPermission::UnlessDataLoss)
        }
        Reply::OtherMode | Reply::Failed => {
            on_promotion_refused(server);
            let why = String::from_utf8_lossy(&line);
            Err(PrimaryLost::new(format!("MASTER takes no vote: '{why}'")))
        }
    }
}

/// Decides from the report of the `other` server whether this replica reports again, waits, syncs
/// or refuses. `former` is that server's previous replication ID, and the offset at which it ends.
fn answer_report(
    server: &mut ServerState,
    other: &Report,
    former: Option<(ReplicationId, u64)>,
) -> Result<SyncPermission, PrimaryLost> {
    let now = server.now.monotonic;
    let replication = &mut server.replication;
    let (Some(quorum), Some(primary)) = (&mut replication.quorum, replication.role.upstream_mut())
    else {
        return Ok(SyncPermission::UnlessDataLoss);
    };

    if matches!(quorum.stage, Stage::Copying) {
        // This server remains a nominee: it neither votes for the other one, nor waits for it.
        if other.role != Role::Replica || other.position() < quorum.voter.position() {
            return Err(PrimaryLost::new("The replica has no data to copy"));
        }
        primary.data_loss_policy = DataLossPolicy::LastWrites;
    }
    let is_same_shard = other.data.map(|(shard, _)| shard) == quorum.voter.shard();
    if is_same_shard && quorum.voter.marker().is_some() {
        // The order of the operator is fulfilled. It must not apply to a server that later comes back without its data.
        primary.data_loss_policy = DataLossPolicy::LastWrites;
    }

    let may_leave =
        primary.data_loss_policy == DataLossPolicy::Everything && other.role != Role::Nominee;
    // The shard must not count on a replica that cannot be promoted yet.
    let is_ready = server
        .cluster
        .as_deref()
        .is_none_or(ClusterBus::shares_shard_id);
    let answer = if is_ready {
        quorum.voter.answer(other, may_leave)
    } else {
        Answer::Wait
    };

    match answer {
        Answer::Report => send_report(server).map(|()| SyncPermission::Pending),
        Answer::Wait => {
            // The longer the connection has been down, the less often this replica reports.
            let pause = Micros(now.minus(primary.down_since).0 / DOWNTIME_PER_REPORT_PERIOD);
            let pause = pause.clamp(REPORT_PERIOD_MIN, REPORT_PERIOD_MAX);
            if let Stage::Following(next_report) = &mut quorum.stage {
                *next_report = now.plus(pause);
            }
            Ok(SyncPermission::Pending)
        }
        Answer::Sync => {
            if other.role == Role::Primary {
                quorum.lease.millis = other.lease_ms;
            }
            let is_safe = other.data.is_some();
            primary.fork = former;
            rewind_to_fork(server, former);
            Ok(if is_safe {
                SyncPermission::Granted
            } else {
                SyncPermission::UnlessDataLoss
            })
        }
        Answer::Refuse(Refusal::SameId) => Err(PrimaryLost::new(
            "MASTER has the same quorum ID as this server. Each server needs a quorum-config-file of its own: \
             stop this one, and remove a file that was copied",
        )),
        Answer::Refuse(Refusal::OtherData) => {
            let command = match server.cluster {
                Some(_) => "CLUSTER REPLICATE",
                None => "REPLICAOF",
            };
            Err(PrimaryLost::new(format!(
                "MASTER does not have the data of this shard, so this replica keeps its own. To give them up, send it \
                 {command} NO ONE, and then {command} with its primary"
            )))
        }
    }
}

/// Forgets the end of the stream if the new primary lacks it, and it has no change of the data. Otherwise a request for an
/// acknowledgement that only this replica has received would cost a full resync.
fn rewind_to_fork(server: &mut ServerState, former: Option<(ReplicationId, u64)>) {
    let replication = &server.replication;
    let marked = replication.quorum.as_ref().and_then(|quorum| quorum.marked);
    if let Some(((id, end), marked)) = former.zip(marked)
        && id == replication.history.id
        && marked.offset <= end
        && marked.changes == server.keyspace.change_count()
    {
        rewind(server, end);
    }
}

/// Sends the report of this server, once its file has the promise.
fn send_report(server: &mut ServerState) -> Result<(), PrimaryLost> {
    if !file::save(server) {
        return Err(PrimaryLost::new("This replica cannot store its vote"));
    }
    let replication = &mut server.replication;
    let (Some(quorum), Some(primary)) = (&mut replication.quorum, replication.role.upstream_mut())
    else {
        return Ok(());
    };
    let PrimaryConn::Handshaking(ticket, handshake) = &mut primary.conn else {
        return Ok(());
    };

    let report = quorum.report(server.now.monotonic);
    let mut args = vec!["quorum".to_owned(), report.to_string()];
    if let Some(bus) = &server.cluster {
        args.extend(["node".to_owned(), bus.present_view().me().id.to_string()]);
    } else if let Some(election) = &replication.election {
        args.extend(["run".to_owned(), election.run().to_string()]);
    }
    if matches!(primary.purpose, Purpose::HandOver(_)) {
        args.extend(["failover".to_owned(), replication.history.id.to_string()]);
    }

    let ticket = *ticket;
    let mut request = Vec::new();
    handshake.send_report(&args, &mut request);
    primary.advance_promotion(Promotion::Pending, Promotion::Requested);
    send_bytes(server, ticket, &request);
    Ok(())
}

/// Sends the report again, if the pause after the last one is over.
///
/// # Errors
/// When this server cannot vote.
pub(crate) fn continue_vote(server: &mut ServerState) -> Result<(), PrimaryLost> {
    let quorum = server.replication.quorum.as_deref_mut();
    let Some(Stage::Following(next_report)) = quorum.map(|quorum| &mut quorum.stage) else {
        return Ok(());
    };
    if server.now.monotonic < *next_report {
        return Ok(());
    }
    *next_report = NEVER;
    match server.replication.primary_conn() {
        Some(PrimaryConn::Handshaking(_, handshake)) if handshake.is_between_reports() => {
            send_report(server)
        }
        _ => Ok(()),
    }
}

/// Leaves the shard, because this replica is about to sync from a server that writes no markers.
///
/// # Errors
/// When that cannot be stored.
pub(crate) fn leave_for_other_mode(server: &mut ServerState) -> Result<(), PrimaryLost> {
    let quorum = server.replication.quorum.as_deref_mut();
    let Some(quorum) = quorum.filter(|quorum| quorum.voter.shard().is_some()) else {
        return Ok(());
    };
    quorum.voter.leave_shard();
    let line =
        "MASTER does not have the same replication-mode: this shard is no longer linearizable";
    server.host.log(log_event::QUORUM_PROBLEM, line);
    disconnect_replicas(&server.replication, &mut server.clients);
    if file::save(server) {
        Ok(())
    } else {
        Err(PrimaryLost::new("This replica cannot store its vote"))
    }
}

/// Handles a marker of the primary, which ends at `offset` of the stream. It goes into the AOF of this replica too.
pub(crate) fn read_marker(ctx: &mut ServerCtx<'_>, text: &[u8], offset: u64) {
    if repair::hold_marker(ctx.server.replication, text) {
        return;
    }

    if let Some(quorum) = &mut ctx.server.replication.quorum {
        quorum.voter.read_marker(text);
        quorum.marked = Some(super::MarkedState {
            offset,
            changes: ctx.keyspace.change_count(),
        });
        ctx.propagation.record_between_units(&[b"PING", text]);

        if let Some(marker) = quorum.voter.marker() {
            quorum.synced.add(marker, ctx.propagation.last_record_end());
        }
    }
}

/// The offset up to which this replica confirms rounds, given that the stream is on disk up to `durable`. Sending it renews
/// the lease of the primary. `None` if this replica has no vote.
pub(crate) fn acknowledged_offset(server: &mut ServerState, durable: Option<u64>) -> Option<u64> {
    if !file::save(server) || server.replication.has_diverged_keys() {
        return None;
    }
    let offset = if acknowledges_from_disk(server) {
        if server.persistence.progress().needs_base {
            return None;
        }
        durable?
    } else {
        server.replication.backlog.end()
    };
    let quorum = server.replication.quorum.as_deref_mut()?;
    quorum.voter.marker()?;
    quorum.lease.is_renewed = quorum.lease.millis > 0;
    Some(offset)
}
