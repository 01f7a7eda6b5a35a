//! A server that was made a primary: it collects the promises of its replicas, and copies data that it lacks.

use super::term::{Term, write_marker};
use super::{Stage, file, lineage, repair};
use crate::ctx::ServerCtx;
use crate::dispatch::flush_propagation;
use crate::outbound::address_of_node;
use crate::replication::primary::catch_up::Goal;
use crate::replication::primary::replicas::Replica;
use crate::replication::roles::{self, Target};
use crate::server_state::ServerState;
use dovetail_base::{Endpoint, Micros};
use dovetail_cluster::NodeId;
use dovetail_command::{CmdError, Outcome};
use dovetail_config::Text;
use dovetail_quorum::{CampaignAction, Epoch, Report, Role, ServerId, ShardId};
use dovetail_seam::log_event;

/// A replica repeats its report many times in this period, so an older one is that of a broken connection.
const REPORT_VALID_FOR: Micros = Micros::from_secs(2);
/// After copying has failed, the nominee tries for this long to win without the replicas that are ahead.
const COPY_PAUSE: Micros = Micros::from_secs(1);
/// How often a nominee checks its timers.
const CHECK_PERIOD: Micros = Micros::from_millis(100);

/// The last report of a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ballot {
    pub(super) report: Report,
    /// The replica's name in the cluster.
    node: Option<NodeId>,
    /// The random name of its process in the election, with `quorum-members`.
    pub(super) run: Option<u64>,
    /// Whether its votes and acknowledgements count. See `identity`.
    pub(in crate::replication) is_identified: bool,
    pub(super) received_at: Micros,
    /// The replica has confirmed the rounds up to this offset of the stream.
    pub(crate) offset: u64,
}

impl Ballot {
    /// The sender.
    pub(crate) const fn id(&self) -> ServerId {
        self.report.id
    }

    /// Whether the sender is a nominee, which wants to copy the data of this server.
    pub(crate) fn is_of_nominee(&self) -> bool {
        self.report.role == Role::Nominee
    }
}

/// The state of a nominee.
#[derive(Debug)]
pub(super) struct Campaign {
    pub(super) since: Micros,
    /// The epoch that this server has begun since then.
    epoch: Option<Epoch>,
    /// No data are copied before this time.
    next_copy: Micros,
}

impl Campaign {
    pub(super) const fn new(now: Micros) -> Self {
        Self {
            since: now,
            epoch: None,
            next_copy: now,
        }
    }
}

/// Handles `REPLCONF quorum report [node id] [run name]`, and replies with the report of this server.
pub(crate) fn on_report(
    ctx: &mut ServerCtx<'_>,
    report: &[u8],
    node: Option<&[u8]>,
    run: Option<u64>,
) -> Outcome {
    let now = ctx.now.monotonic;
    let report = str::from_utf8(report).ok().and_then(Report::parse);
    let report = report.ok_or(CmdError::Syntax)?;

    let is_loading = ctx.server.persistence.is_loading();
    let replication = &mut *ctx.server.replication;
    let quorum = match replication.quorum.as_deref() {
        Some(quorum) if !is_loading => quorum,
        _ => return Err(CmdError::LOADING),
    };
    if let Some(why) = quorum.file.failure() {
        return Err(CmdError::text(format!("MISCONF {why}")));
    }

    let own = quorum.report(now);
    let reply = match replication.history.previous {
        Some((id, end)) => format!("{own} {id} {end}"),
        None => own.to_string(),
    } + &replication.repair_offer();
    replication.replicas.get_or_insert(ctx.conn, now).ballot = Some(Ballot {
        report,
        node: node.and_then(NodeId::parse),
        run,
        is_identified: false,
        received_at: now,
        offset: 0,
    });
    replication.identify_replicas();
    ctx.reply.simple(&reply);
    Ok(())
}

/// The replicas that wait in their handshake, each server once, with their reports.
fn waiting_replicas(server: &ServerState) -> Vec<(&Replica, Ballot)> {
    let oldest = server.now.monotonic.minus(REPORT_VALID_FOR);
    let rows = server.replication.replicas.in_handshake();
    let mut rows: Vec<_> = rows.filter_map(|row| Some((row, row.ballot?))).collect();
    rows.retain(|(_, ballot)| ballot.received_at >= oldest && ballot.is_identified);
    rows.retain(|(_, ballot)| {
        server
            .replication
            .counts_report(&ballot.report, &server.config)
    });
    if let Some(bus) = &server.cluster {
        // A replica may follow this node from the time when it was in another shard. Its keys belong to other slots.
        rows.retain(|(_, ballot)| !ballot.node.is_some_and(|id| bus.is_in_other_shard(id)));

        // After CLUSTER RESET, the former replicas still connect. This node must not copy the shard that it has left.
        let quorum = server.replication.quorum.as_deref();
        if quorum.is_some_and(|quorum| quorum.voter.shard().is_none()) {
            rows.retain(|(_, ballot)| ballot.node.is_none_or(|id| bus.knows(id)));
        }
    }
    rows.sort_by_key(|(_, ballot)| (ballot.report.id, std::cmp::Reverse(ballot.received_at)));
    rows.dedup_by_key(|(_, ballot)| ballot.report.id);
    rows
}

/// Takes the next step of a nominee: a server that was made a primary, and that no majority has
/// confirmed yet. It decides from the reports (ballots) that replicas have sent since its
/// nomination.
pub(super) fn campaign(server: &mut ServerState) {
    let now = server.now.monotonic;
    let Some(quorum) = server.replication.quorum.as_deref() else {
        return;
    };
    let Stage::Nominated(campaign) = &quorum.stage else {
        return;
    };
    if !server.replication.may_campaign() {
        return;
    }

    let voter = &quorum.voter;
    let rows = waiting_replicas(server).into_iter();
    let rows = rows.filter(|(_, ballot)| ballot.received_at >= campaign.since);
    let mut reports: Vec<_> = rows.map(|(_, ballot)| ballot.report).collect();
    // Only the servers that take part in the election may be founders.
    reports.retain(|report| {
        report.data.is_some()
            || voter.marker().is_some()
            || server.replication.is_eligible(report.id)
    });
    // During the pause after a failed copy, ignore the replicas that are ahead.
    if now < campaign.next_copy && voter.marker().is_some() {
        reports.retain(|report| report.position() <= voter.position());
    }
    let copies = server.config.replication.replication_copies as usize;
    let action = voter.campaign(
        campaign.epoch,
        &reports,
        quorum.report(now).is_leased,
        copies,
    );

    // Spare replicas must not found a second shard while a majority of the members may still have the data.
    let is_here = |id| id == voter.id() || reports.iter().any(|report| report.id == id);
    let may_found = quorum
        .file
        .members()
        .is_none_or(|members| members.has_majority(is_here));
    let may_copy = now >= campaign.next_copy && may_give_up_data(server);

    // Replicas that still get the stream of an earlier epoch must vote again.
    for conn in server
        .replication
        .replicas
        .conns(&|row| row.ballot.is_some())
    {
        server.clients.close_now(conn);
    }
    if server.is_loading_any() || !file::save(server) {
        return;
    }

    match action {
        CampaignAction::Copy(id) if may_copy => begin_copying(server, id),
        CampaignAction::Found(..) if !may_found => {}
        CampaignAction::Win if server.replication.has_diverged_keys() => {
            repair::give_up_position(&mut server.ctx());
        }
        CampaignAction::Wait | CampaignAction::Copy(_) => {}
        action => carry_out(server, action),
    }
}

/// Whether this nominee may replace its data: they are those of its shard, or there are none.
fn may_give_up_data(server: &ServerState) -> bool {
    let quorum = server.replication.quorum.as_deref();
    quorum.is_some_and(|quorum| quorum.voter.shard().is_some()) || !lineage::has_data(server)
}

/// Carries out an action of the campaign: begins an epoch, or becomes the primary by founding a shard
/// or by winning a majority.
fn carry_out(server: &mut ServerState, action: CampaignAction) {
    let replication = &mut server.replication;
    // A log between the servers may have data that this server has lost: let it say so first.
    let awaits_log = replication.may_lack_data() && replication.has_confirming_link();
    let Some(quorum) = replication.quorum.as_deref_mut() else {
        return;
    };

    let line = match (action, &mut quorum.stage) {
        (CampaignAction::Begin(epoch), Stage::Nominated(campaign)) => {
            quorum.voter.begin_epoch(epoch);
            campaign.epoch = Some(epoch);
            file::save(server);
            return;
        }
        (CampaignAction::Found(epoch, members), _) if !awaits_log => {
            let line = format!("Created a new shard with the members {members}");
            let shard = ShardId(server.rng.bits());
            quorum.voter.found(shard, epoch, members);
            line
        }
        (CampaignAction::Win, _) => {
            quorum.voter.win();
            let epoch = quorum.voter.promise().number;
            format!("A majority has confirmed this server as the primary of epoch {epoch}")
        }
        _ => return,
    };

    let term = Term::new(server.now.monotonic, &server.config);
    quorum.stage = Stage::Leading(Box::new(term));
    if let Some(leading) = replication.role.leading_mut() {
        leading.end_restart_check();
        leading.is_complete = true;
    }
    server.host.log(log_event::QUORUM_CHANGED, &line);
    file::save(server);
    roles::start_streaming(&mut server.ctx());
    // The position has advanced. Write its marker now: even if this server is demoted at once, a
    // server that copies its stream must reach that position too.
    write_marker(server);
    flush_propagation(&mut server.ctx());
    server.update_restriction();
}

/// Makes this nominee a replica of its replica `id`, until it has the data of that one.
fn begin_copying(server: &mut ServerState, id: ServerId) {
    let mut rows = waiting_replicas(server).into_iter();
    let Some((row, ballot)) = rows.find(|(_, ballot)| ballot.report.id == id) else {
        return;
    };

    // Behind NAT, only the address that the node has announced on the bus, or the one in `quorum-members`, leads to it.
    let announced = ballot.node.and_then(|node| address_of_node(server, node));
    let listed = server.replication.member_address(id);
    let (host, port) = match (announced.map(|target| target.peer), listed) {
        (None, Some(member)) => (member.host.clone(), member.port),
        (Some(Endpoint::Ip(address)), _) => (address.ip().to_string(), address.port()),
        _ => {
            let host = roles::replica_address(row, &server.clients);
            (host.unwrap_or_default(), row.port)
        }
    };

    let line = format!("The replica {host}:{port} is ahead: copying from it before serving");
    server.host.log(log_event::QUORUM_CHANGED, &line);
    let goal = Goal::Position {
        position: ballot.report.position(),
        node: ballot.node,
    };
    let address = (Text::from(host.as_str()), port);
    roles::change(server, Target::CatchUp(address, goal));
}

/// When [`campaign`] must run next, unless a report comes first.
pub(super) fn due(server: &ServerState) -> Micros {
    server.now.monotonic.plus(CHECK_PERIOD)
}

impl super::Replication {
    /// Counts the time of this nominee's campaign from `now`, because it has only just been elected.
    pub(super) fn restart_campaign(&mut self, now: Micros) {
        if let Some(quorum) = self.quorum.as_deref_mut()
            && let Stage::Nominated(campaign) = &mut quorum.stage
        {
            *campaign = Campaign::new(now);
        }
    }

    /// Lets this nominee try to win without the replicas that are ahead, because it has failed to copy their data.
    pub(in crate::replication) fn postpone_copying(&mut self, now: Micros) {
        if let Some(quorum) = self.quorum.as_deref_mut()
            && let Stage::Nominated(campaign) = &mut quorum.stage
        {
            campaign.next_copy = now.plus(COPY_PAUSE);
        }
    }
}
