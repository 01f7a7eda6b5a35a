//! FAILOVER: a primary pauses writes, waits until a replica has all changes ([`PendingFailover`]), becomes its replica,
//! and asks it to promote itself ([`Promotion`]).
//!
//! Invariant: while it is unclear whether this server or the target of a failover is the primary, this
//! server accepts no writes.

use super::replicas::{Replica, Stage};
use super::skipped_writes::Verdict;
use crate::NEVER;
use crate::client::{Clients, WritePause, pause_writes, resume_writes};
use crate::ctx::ServerCtx;
use crate::replication::Replication;
use crate::replication::quorum::{check_role_change, handover_timeout};
use crate::replication::roles::{self, Target, replica_address};
use crate::server_state::ServerState;
use dovetail_base::{ConnId, Micros};
use dovetail_command::options::is;
use dovetail_command::{CmdError, Options, Outcome, refuse};
use dovetail_config::Text;
use dovetail_resp::Args;
use dovetail_seam::log_event;

/// A FAILOVER that waits until the target has all changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PendingFailover {
    /// Address and port of the target. `None` for the first replica that has all changes.
    target: Option<(String, u16)>,
    /// When the wait ends.
    deadline: Micros,
    /// Whether the target is promoted even if it lacks changes, which are then lost: at once if it has skipped them, and
    /// otherwise at the deadline.
    is_forced: bool,
}

impl PendingFailover {
    /// The replicas among which this failover chooses.
    fn candidates<'a>(
        &self,
        replication: &'a Replication,
        clients: &Clients,
    ) -> impl Iterator<Item = &'a Replica> {
        replication.replicas.servers().filter(move |row| {
            self.target.is_none() || self.target == target_address(replication, clients, row)
        })
    }

    /// Why no candidate may take over, if all of them have skipped a write.
    fn lost_write(&self, replication: &Replication, clients: &Clients) -> Option<String> {
        let skipped = |row: &'_ Replica| match row.verdict {
            Verdict::Skipped(command) if !self.is_forced => Some(command),
            _ => None,
        };
        let mut rows = self.candidates(replication, clients);
        let first = rows.next()?;
        let command = skipped(first).filter(|_| rows.all(|row| skipped(row).is_some()))?;

        let (host, port) = target_address(replication, clients, first)?;
        Some(format!(
            "target {host}:{port} lacks data, because it does not know the command {}. Upgrade it, and give it a full \
             resync. To lose those data, send: FAILOVER TO {host} {port} FORCE TIMEOUT 5000",
            command.to_ascii_uppercase()
        ))
    }
}

/// Whether a FAILOVER waits to learn if the replica `conn` has skipped a write.
pub(super) fn needs_verdict(replication: &Replication, clients: &Clients, conn: ConnId) -> bool {
    replication.pending_failover().is_some_and(|pending| {
        !pending.is_forced
            && pending
                .candidates(replication, clients)
                .any(|row| row.conn == conn)
    })
}

impl Replication {
    #[inline]
    pub(in crate::replication) fn pending_failover(&self) -> Option<&PendingFailover> {
        self.role.leading()?.failover.as_ref()
    }
}

/// The last step of a FAILOVER: the state of this server's request that the target become the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Promotion {
    /// The target was not asked yet, so this server can still become the primary again.
    Pending,
    /// The target was asked, and its reply is expected on this connection.
    Requested,
    /// The target was asked, but the connection was lost before the reply: it may have been promoted.
    Unknown,
}

/// Progress of a FAILOVER, for INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailoverPhase {
    /// There is no failover.
    None,
    /// The target does not have all changes yet.
    WaitingForSync,
    /// The target is promoting itself.
    InProgress,
}

impl FailoverPhase {
    /// The name in INFO.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "no-failover",
            Self::WaitingForSync => "waiting-for-sync",
            Self::InProgress => "failover-in-progress",
        }
    }
}

#[derive(Debug, Default)]
struct FailoverRequest {
    target: Option<(String, u16)>,
    is_forced: bool,
    is_abort: bool,
    timeout: Option<Micros>,
}

impl FailoverRequest {
    /// Parses the options of FAILOVER. Each may appear once, and ABORT only alone.
    fn parse(args: &Args<'_>) -> Result<Self, CmdError> {
        let mut request = Self::default();
        let mut options = Options::from(args, 1);
        while let Some(arg) = options.next() {
            if is(arg, "to") && request.target.is_none() && options.left() >= 2 {
                let host = String::from_utf8_lossy(options.value()?).into_owned();
                let port = u16::try_from(options.integer()?).map_err(|_| CmdError::NotInteger)?;
                request.target = Some((host, port));
            } else if is(arg, "timeout") && request.timeout.is_none() {
                let millis = u64::try_from(options.integer()?).unwrap_or(0);
                if millis == 0 {
                    return refuse("ERR FAILOVER timeout must be greater than 0");
                }
                request.timeout = Some(Micros::from_millis(millis));
            } else if is(arg, "force") && !request.is_forced {
                request.is_forced = true;
            } else if is(arg, "abort") && args.len() == 2 {
                request.is_abort = true;
            } else {
                return Err(CmdError::Syntax);
            }
        }
        Ok(request)
    }
}

/// `FAILOVER [TO host port [FORCE]] [TIMEOUT ms] | ABORT`: hands the role of primary to a replica.
/// Replies OK when the failover has begun or was cancelled.
pub(in crate::replication) fn failover(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    if ctx.server.cluster.is_some() {
        return refuse(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        );
    }
    check_role_change(ctx)?;

    let request = FailoverRequest::parse(args)?;
    let state = ctx.server.replication.failover();
    if request.is_abort {
        if state == FailoverPhase::None {
            return refuse("ERR No failover in progress.");
        }
        abort_failover(ctx);
        ctx.reply.ok();
        return Ok(());
    }
    begin_failover(ctx, request)
}

/// Like `FAILOVER` without options.
pub(in crate::replication) fn fail_over_to_any(ctx: &mut ServerCtx<'_>) -> Outcome {
    begin_failover(ctx, FailoverRequest::default())
}

/// Pauses writes so that the target can catch up, and replies OK.
fn begin_failover(ctx: &mut ServerCtx<'_>, mut request: FailoverRequest) -> Outcome {
    let state = ctx.server.replication.failover();
    if let Some(text) = refusal(ctx, &request, state) {
        return refuse(text);
    }

    let (replication, clients) = (&*ctx.server.replication, &*ctx.server.clients);
    if request.target.is_some() {
        let row = find_target(replication, clients, &request);
        request.target = row.and_then(|row| target_address(replication, clients, row));
    }

    // With an election, a target that has failed must not stop the shard.
    let default_timeout = ctx
        .config
        .has_members()
        .then(|| handover_timeout(ctx.config));
    let timeout = request.timeout.or(default_timeout).unwrap_or(Micros::NEVER);
    let pending = PendingFailover {
        target: request.target,
        deadline: ctx.now.monotonic.plus(timeout),
        is_forced: request.is_forced,
    };
    if let Some(why) = pending.lost_write(replication, clients) {
        return Err(CmdError::text(format!("ERR FAILOVER {why}")));
    }

    // A replica that has wanted a password can be asked now.
    let candidates: Vec<_> = pending
        .candidates(replication, clients)
        .map(|row| row.conn)
        .collect();
    let replication = &mut *ctx.server.replication;
    for conn in candidates {
        replication
            .skipped_writes
            .ask_again(conn, &mut replication.replicas);
    }

    let to = match &pending.target {
        Some((host, port)) => format!("{host}:{port}"),
        None => "any replica".to_owned(),
    };
    let line = format!("FAILOVER requested to {to}.");
    ctx.host.log(log_event::FAILOVER_REQUESTED, &line);

    pause_writes(ctx, WritePause::Failover);
    if let Some(leading) = ctx.server.replication.role.leading_mut() {
        leading.failover = Some(pending);
    }

    ctx.reply.ok();
    Ok(())
}

/// Returns the error text if FAILOVER cannot begin now; `None` if it can.
fn refusal(
    ctx: &ServerCtx<'_>,
    request: &FailoverRequest,
    state: FailoverPhase,
) -> Option<&'static str> {
    let replication = &ctx.server.replication;
    let target = find_target(replication, ctx.server.clients, request);
    // INFO shows a replica as online while it loads its snapshot, and operators wait for that word.
    let is_online = |row: &Replica| matches!(row.stage, Stage::Loading | Stage::Online);
    let lacks_timeout_or_target = request.timeout.is_none() || request.target.is_none();

    if state != FailoverPhase::None {
        Some("ERR FAILOVER already in progress.")
    } else if replication.is_replica() {
        Some("ERR FAILOVER is not valid when server is a replica.")
    } else if replication.replicas.count() == 0 {
        Some("ERR FAILOVER requires connected replicas.")
    } else if request.is_forced && lacks_timeout_or_target {
        Some("ERR FAILOVER with force option requires both a timeout and target HOST and IP.")
    } else if target.is_none() {
        Some("ERR FAILOVER target HOST and PORT is not a replica.")
    } else if request.target.is_some() && target.is_some_and(|row| !may_take_over(replication, row))
    {
        Some("ERR FAILOVER target has no vote, or is not in quorum-members.")
    } else if request.target.is_some() && !target.is_some_and(is_online) {
        Some("ERR FAILOVER target replica is not online.")
    } else {
        None
    }
}

/// The replica that `request` names. Any replica can announce the address of another, so one that may take over comes first.
fn find_target<'a>(
    replication: &'a Replication,
    clients: &Clients,
    request: &FailoverRequest,
) -> Option<&'a Replica> {
    let is_named = |row: &&Replica| {
        let announced = replica_address(row, clients).map(|address| (address, row.port));
        request.target.is_none()
            || request.target == announced
            || request.target == target_address(replication, clients, row)
    };
    let rows = replication.replicas.servers().filter(is_named);
    rows.min_by_key(|row| !may_take_over(replication, row))
}

/// Where this server connects to hand over to a replica. For a member that is its entry, whatever it has announced.
fn target_address(
    replication: &Replication,
    clients: &Clients,
    row: &Replica,
) -> Option<(String, u16)> {
    match row
        .ballot
        .and_then(|ballot| replication.member_address(ballot.id()))
    {
        Some(member) => Some((member.host.clone(), member.port)),
        None => Some((replica_address(row, clients)?, row.port)),
    }
}

/// Whether the replica may become the primary. In a linearizable shard it must vote, and take part in the election if there is one.
fn may_take_over(replication: &Replication, row: &Replica) -> bool {
    match row.ballot {
        Some(ballot) => replication.is_eligible(ballot.id()),
        None => !replication.is_linearizable(),
    }
}

/// How often a failover checks whether all delayed replies have been sent.
const CHECK_PERIOD: Micros = Micros::from_millis(1);

/// Notes the offset at which the stream ends, now that writes are stopped, and asks the replicas once to
/// acknowledge it.
pub(in crate::replication) fn note_final_offset(clients: &Clients, replication: &mut Replication) {
    debug_assert!(
        clients.are_writes_paused(),
        "the stream has no end while clients write"
    );
    // The offset is not final while a MIGRATE runs, because that will still remove keys.
    let is_first =
        replication.final_offset.is_none() && !clients.has_write_pause(WritePause::Migration);
    if is_first {
        replication.final_offset = Some(replication.backlog.end());
    }
    if let Some(leading) = replication.role.leading_mut() {
        leading.wants_acks = is_first;
    }
}

/// Fails over if a suitable replica has all changes. Aborts, or forces it, if the time is up.
pub(in crate::replication) fn continue_failover(server: &mut ServerState) {
    let Some(pending_failover) = server.replication.pending_failover().cloned() else {
        return;
    };

    if let Some(why) = pending_failover.lost_write(&server.replication, &server.clients) {
        let line = format!("FAILOVER aborted: {why}");
        server.host.log(log_event::FAILOVER_ABORTED, &line);
        abort_failover(&mut server.ctx());
        return;
    }

    let is_late = pending_failover.deadline <= server.now.monotonic;
    let synced_target = synced_failover_target(&server.replication, &server.clients);
    let (state, (address, port)) = match (synced_target, pending_failover.target) {
        // Send the delayed replies before failing over: a replica has now acknowledged their writes.
        (Some(_), _) if has_delayed_writes(server) && !is_late => return,
        (Some(target), _) => ("is synced", target),
        (None, Some(target)) if is_late && pending_failover.is_forced => {
            ("time out exceeded", target)
        }
        (None, _) if is_late => {
            let line = "FAILOVER aborted: no replica has caught up before the timeout";
            server.host.log(log_event::FAILOVER_ABORTED, line);
            abort_failover(&mut server.ctx());
            return;
        }
        (None, _) => return,
    };

    let line = format!("Failover target {address}:{port} {state}, failing over.");
    server.host.log(log_event::FAILOVER_STARTED, &line);
    let address = (Text::from(address.as_str()), port);
    roles::change(server, Target::HandOver(address));
}

fn has_delayed_writes(server: &ServerState) -> bool {
    let mut conns = server.clients.all();
    server.outputs.has_delayed_replies() && conns.any(|conn| conn.delayed().has_changes())
}

/// A replica that has all changes and may become the primary: its address and port.
fn synced_failover_target(replication: &Replication, clients: &Clients) -> Option<(String, u16)> {
    let pending_failover = replication.pending_failover()?;
    let offset = replication.final_offset?;
    let has_all = |row: &&Replica| {
        let is_trusted = row.verdict == Verdict::Counts || pending_failover.is_forced;
        row.is_follower() && row.acked_offset >= offset && is_trusted
    };
    let rows = pending_failover
        .candidates(replication, clients)
        .filter(has_all);
    let declines = |row: &Replica| {
        let is_named = pending_failover.target.is_some();
        !is_named
            && row
                .ballot
                .is_some_and(|ballot| replication.declines_election(ballot.id()))
    };
    rows.filter(|row| may_take_over(replication, row) && !declines(row))
        .find_map(|row| target_address(replication, clients, row))
}

/// Completes a failover once the target replies as a primary. From now on, this server refuses writes with READONLY.
pub(in crate::replication) fn end_promotion(server: &mut ServerState) {
    if server.replication.failover() == FailoverPhase::InProgress {
        roles::keep_following(&mut server.ctx());
    }
}

/// Handles the target's refusal to become the primary.
pub(in crate::replication) fn on_promotion_refused(server: &mut ServerState) {
    let target = server.replication.primary_mut();
    if !target.is_some_and(|it| it.advance_promotion(Promotion::Requested, Promotion::Pending)) {
        // The target got an earlier request before the connection was lost. It refuses this one because it is the
        // primary already.
        end_promotion(server);
    }
}

/// Handles the loss of the connection to the target of a failover. If the target was not yet asked to become the
/// primary, this server stays the primary.
pub(in crate::replication) fn on_failover_target_lost(server: &mut ServerState) {
    let timeout = server.repl_timeout();
    let Some(primary) = server.replication.primary_mut() else {
        return;
    };
    match primary.promotion() {
        // The target cannot be reached: an operator or Sentinel must decide which server is the primary.
        Some(Promotion::Unknown) if server.now.monotonic.minus(primary.down_since) > timeout => {
            end_promotion(server);
        }
        Some(Promotion::Pending) => abort_failover(&mut server.ctx()),
        _ => {
            primary.advance_promotion(Promotion::Requested, Promotion::Unknown);
        }
    }
}

/// When [`continue_failover`] must run next, if no event comes before.
pub(in crate::replication) fn next_failover_step(server: &ServerState) -> Micros {
    match server.replication.pending_failover() {
        // Check again soon: the last delayed replies may have been sent since the last check.
        Some(pending_failover)
            if synced_failover_target(&server.replication, &server.clients).is_some() =>
        {
            pending_failover
                .deadline
                .min(server.now.monotonic.plus(CHECK_PERIOD))
        }
        Some(pending_failover) => pending_failover.deadline,
        None => NEVER,
    }
}

/// Aborts a failover: this server stays the primary, or becomes it again.
pub(in crate::replication) fn abort_failover(ctx: &mut ServerCtx<'_>) {
    if let Some(leading) = ctx.server.replication.role.leading_mut() {
        leading.failover = None;
        resume_writes(ctx, WritePause::Failover);
    } else {
        let line = "MASTER MODE enabled (failover aborted)";
        ctx.host.log(log_event::FAILOVER_ABORTED, line);
        // A server that hands over has received no changes yet.
        roles::change_in_command(ctx, Target::Primary);
    }
}
