//! Tells a busy member from a dead one (decision 0038).
//!
//! Shape: a server that cannot answer heartbeats in time has its host send a *notice* instead: `AUTH "busy member" token`.
//! The token comes from the random names in the heartbeats of the sender and of the receiver, because a stranger can get the
//! notice for a member that has just died. AUTH needs no login and is never logged, and this one logs nobody in.
//! While a stalled disk call blocks the sender, the name is "stalled member", and `disk_lag` decides how long to wait for it.
//! Invariants: 1. a notice keeps a member up, but never brings one back, because its last status would be outdated;
//! 2. notices keep a member up for at most [`BUSY_MAX`] after its last answer.

use super::super::{Election, disk_lag, heartbeat_period, timeout};
use super::{Link, Peer};
use crate::client::PauseScope;
use crate::ctx::ServerCtx;
use crate::outbound::replication_tls_name;
use crate::replication::state::Replication;
use crate::scripting::kill_script_without_writes;
use crate::server_state::ServerState;
use crate::{AT_ONCE, NEVER};
use dovetail_acl::pair_token;
use dovetail_aof::write::command;
use dovetail_base::Micros;
use dovetail_base::number::{Digits, parse_u64};
use dovetail_command::options::is;
use dovetail_command::{Outcome, refuse};
use dovetail_config::Config;
use dovetail_quorum::{Fitness, ServerId, Status};
use dovetail_resp::Args;
use dovetail_seam::host::{BusyNotice, NoticeTexts};
use dovetail_seam::log_event;
use dovetail_seam::outbound::Target;

/// A member that is busy for longer counts as stuck. Sentinel waits as long by default.
pub(in crate::replication::quorum) const BUSY_MAX: Micros = Micros::from_secs(30);
/// A script counts as endless after this many times `busy-reply-threshold`. With the default, that is [`BUSY_MAX`].
const THRESHOLDS_PER_SCRIPT: u64 = 6;
/// Long iterations with less time between them count as one stretch of work.
const STRETCH_GAP_MAX: Micros = Micros::from_millis(10);
/// The user name in a notice. No ACL user has a space in its name.
const BUSY_USER: &[u8] = b"busy member";
/// The user name in the notice of a member whose disk stalls.
const STALLED_USER: &[u8] = b"stalled member";

/// Replies have waited `since` this time for the AOF to reach the offset `end`.
#[derive(Clone, Copy, Debug)]
pub(in crate::replication::quorum::election) struct DiskWait {
    pub(in crate::replication::quorum::election) since: Micros,
    pub(in crate::replication::quorum::election) end: u64,
    /// The part of the wait that was spent in long iterations, in which the write could not be sent or confirmed.
    pub(in crate::replication::quorum::election) excused: Micros,
}

/// What keeps this server from answering heartbeats or clients, and since when.
#[derive(Debug, Default)]
pub(in crate::replication::quorum::election) struct OwnLoad {
    /// The start and the end of the last stretch of long iterations.
    stretch_start: Micros,
    stretch_end: Micros,
    disk_wait: Option<DiskWait>,
    paused_since: Option<Micros>,
    /// Since when the changes of the primary wait for a snapshot to write a huge value.
    changes_held_since: Option<Micros>,
    /// The start of the iteration that has suspended a slow script, which is about when the script began.
    script_since: Option<Micros>,
}

impl OwnLoad {
    pub(in crate::replication::quorum::election) fn observe(&mut self, server: &ServerState) {
        let now = server.now.monotonic;
        let since = |holds: bool, before: Option<Micros>| holds.then(|| before.unwrap_or(now));

        let is_unsynced = |offset| server.persistence.delays_until(offset, 0).is_some();
        if !self.disk_wait.is_some_and(|wait| is_unsynced(wait.end)) {
            let end = server.propagation.last_record_end();
            self.disk_wait = is_unsynced(end).then_some(DiskWait {
                since: now,
                end,
                excused: Micros(0),
            });
        }

        let pause = server.clients.pause();
        let is_paused = pause.is_some_and(|pause| pause.scope == PauseScope::All);
        self.paused_since = since(is_paused, self.paused_since);
        let holds_changes = server.replication.is_replica() && server.keyspace.is_capture_awaited();
        self.changes_held_since = since(holds_changes, self.changes_held_since);
        let has_script = server.is_unit_suspended();
        self.script_since = since(has_script, self.script_since);
    }

    pub(in crate::replication::quorum::election) const fn disk_wait(&self) -> Option<DiskWait> {
        self.disk_wait
    }

    /// Since when the replies to heartbeats wait for a slow disk or for CLIENT PAUSE ALL. [`NEVER`] if they do not.
    pub(in crate::replication::quorum::election) fn replies_held_since(&self) -> Micros {
        let disk_wait_since = self.disk_wait.map_or(NEVER, |wait| wait.since);
        disk_wait_since.min(self.paused_since.unwrap_or(NEVER))
    }

    /// The last time at which this server is known to have answered heartbeats and its primary promptly.
    fn responsive_at(&self, now: Micros) -> Micros {
        let is_in_stretch = now.minus(self.stretch_end) <= STRETCH_GAP_MAX;
        let idle_at = if is_in_stretch {
            self.stretch_start
        } else {
            now
        };
        let changes_held_since = self.changes_held_since.unwrap_or(NEVER);
        idle_at
            .min(self.replies_held_since())
            .min(changes_held_since)
    }

    /// Whether a script has run for so long that another member should take over.
    pub(in crate::replication::quorum::election) fn has_endless_script(
        &self,
        server: &ServerState,
    ) -> bool {
        let threshold_ms = server.config.limits.busy_reply_threshold_ms;
        let limit =
            Micros::from_millis(threshold_ms.min(BUSY_MAX.as_millis()) * THRESHOLDS_PER_SCRIPT);
        let limit = limit.min(BUSY_MAX).max(timeout(&server.config));
        let has_lasted = |since| server.now.monotonic.minus(since) >= limit;
        self.script_since.is_some_and(has_lasted)
    }
}

impl Election {
    /// Lets the host speak for this server, unless the election runs again in time.
    pub(in crate::replication::quorum::election) fn schedule_notice(
        &self,
        server: &mut ServerState,
    ) {
        let (now, config) = (server.now.monotonic, &server.config);

        // An idle server runs the election once in each period.
        let period = heartbeat_period(config);
        let grace = Micros(period.0 * 3 / 2);
        let peers = self.peers.iter().filter(|peer| peer.is_up(now));
        let disk_call_max = timeout(config).times(disk_lag::patience(server));
        server.host.schedule_notice(BusyNotice {
            targets: peers
                .filter_map(|peer| peer.notice(self.own.run, config))
                .collect(),
            source: config.network.bind_source_addr.ip,
            due: self.load.responsive_at(now).plus(grace),
            period,
            disk_call_max,
        });
    }

    /// Ends a script that keeps this server from following the elected member, as Sentinel does with SCRIPT KILL. Otherwise
    /// a client that repeats its script on each new primary would take the majority away.
    pub(in crate::replication::quorum::election) fn end_obstructing_script(
        &self,
        server: &mut ServerState,
    ) {
        let elected = self.elected().map(Status::id);
        let is_following = self.accepted_primary == elected && server.replication.is_replica();
        if is_following || elected.is_none_or(|id| id == self.own.status.id()) {
            return;
        }

        if kill_script_without_writes(server) {
            let line =
                "Killing the running script, because the members have elected another primary";
            server.host.log(log_event::QUORUM_CHANGED, line);
        }
    }
}

impl Peer {
    /// The notice that the process with the name `run` sends to this member, and where it goes.
    fn notice(&self, run: u64, config: &Config) -> Option<(Target, NoticeTexts)> {
        let token = Digits::of_u64(pair_token(run, self.last.as_ref()?.run));
        let [busy, stalled] = [BUSY_USER, STALLED_USER].map(|user| {
            let mut request = Vec::new();
            command(&mut request, [b"AUTH", user, token.as_bytes()]);
            request
        });

        let target = Target {
            peer: self.resolved.clone()?,
            tls_host: replication_tls_name(config, &self.address().host),
        };
        Some((target, NoticeTexts { busy, stalled }))
    }

    /// Whether the member has answered a heartbeat within the timeout, and so needs no notices to be up.
    pub(in crate::replication::quorum::election) fn answers(
        &self,
        now: Micros,
        config: &Config,
    ) -> bool {
        self.is_up(now) && now.minus(self.answered_at) < timeout(config)
    }

    /// For how long a disk call has blocked the member. 0 if none does, or if the member is down.
    pub(in crate::replication::quorum::election) fn stalled_for(&self, now: Micros) -> Micros {
        let since = self.stalled_since.filter(|_| self.is_up(now));
        since.map_or(Micros(0), |since| now.minus(since))
    }

    fn on_notice(&mut self, user: &[u8], now: Micros, config: &Config) {
        let limit = self.answered_at.plus(BUSY_MAX);
        self.busy_until = now.plus(timeout(config)).min(limit);
        self.up_until = self.up_until.max(self.busy_until);

        // A call has lasted for at least one timeout when it is first reported.
        let since = self.stalled_since.unwrap_or(now.minus(timeout(config)));
        self.stalled_since = (user == STALLED_USER).then_some(since);

        // An election must not wait for a candidate that cannot take part. Its next heartbeat restores its fitness.
        if !self.answers(now, config)
            && let Some(last) = &mut self.last
            && !last.status.vote.is_elected
        {
            last.status.vote.fitness = Fitness::Unfit;
        }
    }

    /// Moves the deadlines that had not passed at the time `began` by `span`, but not beyond `latest`.
    fn extend_deadlines(&mut self, began: Micros, span: Micros, latest: Micros) {
        for deadline in [&mut self.up_until, &mut self.busy_until] {
            if *deadline > began {
                *deadline = deadline.plus(span).min(latest);
            }
        }

        match &mut self.link {
            Link::Connecting(_, since) => *since = since.plus(span),
            Link::Open(connection) if connection.awaits_reply => {
                connection.sent_at = connection.sent_at.map(|at| at.plus(span));
            }
            Link::Open(_) | Link::Down(_) => {}
        }
    }
}

impl Replication {
    /// Keeps the members from being blamed for the long iteration from `began` to `now`, in which this server has read nothing.
    pub(crate) fn excuse_members(&mut self, began: Micros, now: Micros, config: &Config) {
        let Some(election) = self.election.as_deref_mut() else {
            return;
        };

        let load = &mut election.load;
        if began.minus(load.stretch_end) > STRETCH_GAP_MAX {
            load.stretch_start = began;
        }
        load.stretch_end = now;

        // A part of each iteration counts. Otherwise a server that is always busy would never notice a failure.
        let counted = Micros(heartbeat_period(config).0 / 2);
        let excused = now.minus(began).minus(counted);
        if let Some(wait) = &mut load.disk_wait {
            wait.excused = wait.excused.plus(excused);
        }
        for peer in &mut election.peers {
            peer.extend_deadlines(began, excused, now.plus(timeout(config)));
        }
    }

    /// Whether the member `id`, which can be this server, has recently said that it is busy.
    pub(in crate::replication::quorum) fn is_member_busy(&self, id: ServerId, now: Micros) -> bool {
        let peer = self
            .election
            .as_ref()
            .and_then(|election| election.peer(id));
        peer.is_some_and(|peer| peer.is_up(now) && now < peer.busy_until)
    }
}

/// Draws the name of this process. Clients must not be able to guess it, because it authenticates the notices.
pub(in crate::replication::quorum::election) fn draw_run(server: &mut ServerState) -> u64 {
    let mut run = server.rng.bits().to_le_bytes();
    // A host without a source of secrets leaves the bytes as they are.
    let _ignored = server.host.secure_random(&mut run);
    u64::from_le_bytes(run)
}

/// Whether the request `args` is the notice of a busy member.
pub(crate) fn is_busy_notice(replication: &Replication, args: &Args<'_>) -> bool {
    replication.has_election()
        && args.len() == 3
        && is(args.get(0), "auth")
        && matches!(args.get(1), BUSY_USER | STALLED_USER)
}

/// Handles the notice of the member that `token` identifies.
pub(crate) fn on_busy_notice(ctx: &mut ServerCtx<'_>, user: &[u8], token: &[u8]) -> Outcome {
    let (now, token) = (ctx.now.monotonic, parse_u64(token));
    let election = ctx.server.replication.election.as_deref_mut();
    let own_run = election.as_ref().map_or(0, |election| election.own.run);
    let is_sender = |peer: &Peer| {
        let last = peer.last.as_ref();
        last.is_some_and(|last| Some(pair_token(last.run, own_run)) == token)
    };
    let Some(election) = election.filter(|election| election.peers.iter().any(is_sender)) else {
        return refuse("WRONGPASS invalid username-password pair or user is disabled.");
    };

    for peer in &mut election.peers {
        if is_sender(peer) && peer.is_up(now) {
            peer.on_notice(user, now, ctx.config);
        }
    }
    election.due = AT_ONCE;
    ctx.reply.ok();
    Ok(())
}
