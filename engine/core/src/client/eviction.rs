//! Client eviction: closes the largest clients when all together use more than `maxmemory-clients`.
//!
//! The limit is checked whenever long output has been written, and at the end of each iteration. A reply that is still being
//! written cannot wait for that check, so [`Clients::room_before_eviction`] says in advance at which size it would lose.
//!
//! The automatic limit leaves much room for many clients that grow at once. A *lone* request, beside which the clients hold
//! little, may use most of that room too: otherwise a large value could be neither read nor moved, however often one tries.
//!
//! Replicas, the primary and clients with CLIENT NO-EVICT are never evicted.

use super::connection::Conn;
use super::describe::describe;
use super::flags::SessionFlags;
use super::memory::{ClientMemory, EXEMPT, EvictionClass};
use super::table::Clients;
use crate::ctx::ServerCtx;
use crate::server_state::ServerState;
use crate::stats::Counter;
use dovetail_base::ConnId;
use dovetail_config::{Config, MemoryOrPercent};
use dovetail_seam::host::{Claim, Headroom, Host};
use dovetail_seam::log_event::{self, LogLevel};
use std::cmp::Reverse;

/// The minimum for `maxmemory-clients`. A smaller limit would even disconnect the client that tries to raise it.
const LIMIT_MIN: u64 = 128 << 10;
/// Within an iteration, clients may exceed the limit by the limit divided by this. Otherwise one message for thousands of
/// subscribers could sort all clients once for each of them.
const SLACK_SHARE: usize = 16;
/// A request is lone if all else that clients hold is at most what they may always use, divided by this.
const LONE_SHARE: u64 = 4;
/// Closing a client that holds less than this would not save the server.
const LARGE_CLIENT_BYTES: usize = 1 << 20;

/// `maxmemory-clients` as it was last computed.
#[derive(Debug)]
pub(super) struct ClientLimit {
    /// How many bytes all clients together may use.
    bytes: usize,
    /// How many they can have before the kernel kills a server without `maxmemory`, whose dataset may have taken their share.
    possible_bytes: usize,
    /// Whether the server has already logged that clients use too much memory and none can be evicted.
    has_warned: bool,
    lone: Option<LoneRequest>,
}

/// A request or its reply, for which the automatic limit is raised.
#[derive(Clone, Copy, Debug)]
struct LoneRequest {
    conn: ConnId,
    /// What the whole server may use meanwhile, in place of [`AutoLimit::server`].
    server: u64,
}

impl Default for ClientLimit {
    /// Starts without a limit; the limit is first computed at the end of the first iteration.
    fn default() -> Self {
        Self {
            bytes: usize::MAX,
            possible_bytes: usize::MAX,
            has_warned: false,
            lone: None,
        }
    }
}

/// What `maxmemory-clients auto` allows, in bytes. Clients are closed only if both figures are exceeded.
#[derive(Clone, Copy)]
struct AutoLimit {
    /// What clients may always use.
    clients: u64,
    /// What the whole server may use. So clients get the memory that the dataset and the other buffers do not need.
    server: u64,
}

impl AutoLimit {
    /// `None` if the operator has set the limit.
    #[inline]
    fn of(config: &Config) -> Option<Self> {
        let MemoryOrPercent::Auto(share) = config.limits.maxmemory_clients else {
            return None;
        };
        let (clients, server) = match config.memory.maxmemory.bytes {
            0 => (share, share.saturating_mul(3)),
            maxmemory => (share / 2, maxmemory.saturating_add(share)),
        };
        Some(Self { clients, server })
    }
}

impl Clients {
    /// The bytes with which `memory` counts. A limit that the operator has set applies to `tot-mem`, as in Redis. The
    /// automatic one only protects the machine, so it goes by what closing would free.
    #[inline]
    fn weight(&self, memory: ClientMemory, config: &Config) -> usize {
        match AutoLimit::of(config) {
            Some(_) => self.totals.without_repeats(memory),
            None => self.totals.without_new_repeats(memory),
        }
    }

    /// The bytes that count towards `maxmemory-clients`. Protected clients count if the operator has set it, as in Redis.
    #[inline]
    fn limited_memory(&self, config: &Config) -> usize {
        let evictable = self.weight(self.totals.of(EvictionClass::Evictable), config);
        match AutoLimit::of(config) {
            Some(_) => evictable,
            None => evictable + self.weight(self.totals.of(EvictionClass::Protected), config),
        }
    }

    /// Whether the limit has room for `bytes` in each client.
    pub(super) fn may_each_hold(&self, bytes: usize) -> bool {
        self.len().saturating_mul(bytes) <= self.limit.bytes
    }

    /// Whether clients use more than `bytes`, and one of them may be closed.
    #[inline]
    fn must_evict_above(&self, bytes: usize, config: &Config) -> bool {
        self.limited_memory(config) > bytes && self.totals.of(EvictionClass::Evictable).sum() > 0
    }

    /// Computes the limit again, and returns whether clients exceed it.
    #[inline]
    fn update_limit(&mut self, config: &Config, host: &mut dyn Host) -> bool {
        let used = self.limited_memory(config);
        let configured = config
            .limits
            .maxmemory_clients
            .bytes(config.memory.maxmemory.bytes);
        let bytes = match AutoLimit::of(config) {
            _ if configured == 0 => u64::MAX,
            None => configured,
            Some(auto) => {
                let closing = self.weight(self.totals.of(EvictionClass::Closing), config);
                let others = host.used_memory().saturating_sub((used + closing) as u64);
                let server = match self.limit.lone {
                    None => auto.server,
                    Some(lone) => self.server_limit_with(lone, auto, config),
                };
                auto.clients.max(server.saturating_sub(others))
            }
        };

        self.limit.bytes = usize::try_from(bytes.max(LIMIT_MIN)).unwrap_or(usize::MAX);
        self.limit.possible_bytes = used.saturating_add(room_below_hard_limit(config, host));
        used > self.limit.bytes
    }

    /// What the whole server may use after `lone` was admitted. Ends the exception if it is no longer needed or safe.
    #[cold]
    fn server_limit_with(&mut self, lone: LoneRequest, auto: AutoLimit, config: &Config) -> u64 {
        let is_large = self.limited_memory(config) as u64 > auto.clients / LONE_SHARE;
        let conn = self.get(lone.conn);
        if is_large && conn.is_some_and(|conn| self.is_alone(conn, auto, config)) {
            return auto.server.max(lone.server);
        }
        self.limit.lone = None;
        auto.server
    }

    /// Whether clients hold little memory, apart from the request of `conn` and its reply.
    fn is_alone(&self, conn: &Conn, auto: AutoLimit, config: &Config) -> bool {
        // Subscriptions and queued commands come from many requests.
        let mut ordinary = conn.session.memory();
        // A request that has not begun may store as much again. A server with `maxmemory` must keep room for that.
        if config.memory.maxmemory.bytes > 0 && !conn.session.has(SessionFlags::WAITING) {
            ordinary += conn.input.memory();
        }

        let own = self.weight(conn.counted_memory, config);
        let own = own.saturating_sub(ordinary);
        self.limited_memory(config).saturating_sub(own) as u64 <= auto.clients / LONE_SHARE
    }

    /// The exception that the client `id` can get. There is none for a client whose earlier replies pile up.
    fn lone_request(
        &self,
        id: ConnId,
        config: &Config,
        host: &mut dyn Host,
    ) -> Option<LoneRequest> {
        let auto = AutoLimit::of(config)?;
        let conn = self.get(id)?;
        if conn.unsent > 0 || !self.is_alone(conn, auto, config) {
            return None;
        }

        let spare = Headroom::measure_purged(host)?.spare(Claim::LargeRequest);
        let server = (spare > 0).then(|| host.used_memory() + spare)?;
        Some(LoneRequest { conn: id, server })
    }

    /// How many more bytes of replies `conn` can get until it is certain to be evicted: the limit is exceeded, and it is
    /// larger than all other clients together.
    #[inline]
    pub(super) fn room_before_eviction(&self, conn: &Conn, config: &Config) -> usize {
        if conn.session.flags.intersects(EXEMPT) {
            return usize::MAX;
        }

        let used = self.limited_memory(config);
        let free = self.limit.bytes.saturating_sub(used);
        // The automatic limit is near the end of the machine's memory, and a buffer is in memory twice while it grows.
        let free = if AutoLimit::of(config).is_some() {
            free / 2
        } else {
            free
        };
        let possible = self.limit.possible_bytes.saturating_sub(used) / 2;
        if free >= used {
            return free.min(possible);
        }
        free.max(self.lead_of_others(conn, config)).min(possible)
    }

    /// By how many bytes the other evictable clients together are larger than `conn`. Their memory is freed only after
    /// the reply is written, so the automatic limit caps this at what the machine can spare meanwhile.
    #[cold]
    fn lead_of_others(&self, conn: &Conn, config: &Config) -> usize {
        let own = self.weight(conn.counted_memory, config);
        let all = self.weight(self.totals.of(EvictionClass::Evictable), config);
        let others = all.saturating_sub(own);

        let spare = AutoLimit::of(config).and_then(|auto| usize::try_from(auto.clients / 2).ok());
        others.saturating_sub(own).min(spare.unwrap_or(usize::MAX))
    }

    /// Measures a connection that has got long output. Returns whether the caller must call [`evict_clients`].
    #[must_use]
    pub(super) fn count_long_output(&mut self, id: ConnId, config: &Config) -> bool {
        self.update_memory(id);
        let tolerated = self
            .limit
            .bytes
            .saturating_add(self.limit.bytes / SLACK_SHARE);
        self.must_evict_above(tolerated, config)
    }
}

/// The bytes that replies may take if only the hard limit of the container bounds the dataset.
#[inline]
fn room_below_hard_limit(config: &Config, host: &mut dyn Host) -> usize {
    if !config.depends_on_hard_limit() {
        return usize::MAX;
    }
    let spare = Headroom::measure(host).map_or(u64::MAX, |it| it.spare(Claim::Command));
    usize::try_from(spare).unwrap_or(usize::MAX)
}

/// Whether the automatic limit applies, and the server as a whole is within it.
pub(super) fn has_memory_to_spare(ctx: &mut ServerCtx<'_>) -> bool {
    AutoLimit::of(ctx.config).is_some_and(|auto| ctx.host.used_memory() <= auto.server)
}

/// The size that the running client's reply buffer can have if its request is lone. 0 if it is not.
#[cold]
pub(crate) fn room_for_lone_reply(ctx: &mut ServerCtx<'_>) -> usize {
    let clients = &*ctx.server.clients;
    let (Some(lone), Some(conn)) = (
        clients.lone_request(ctx.conn, ctx.config, ctx.host),
        clients.get(ctx.conn),
    ) else {
        return 0;
    };

    let free = lone.server.saturating_sub(ctx.host.used_memory());
    let room = usize::try_from(free).unwrap_or(usize::MAX);
    let room = room.saturating_add(ctx.reply.buf.capacity());
    // The allocator would round up to one of its four sizes for each doubling.
    let step = 1 << (room / 4).max(1).ilog2();
    (room - room % step).min(conn.hard_output_limit(ctx.config))
}

/// Enforces `maxmemory-clients` at the end of an iteration.
#[inline]
pub(crate) fn limit_clients(server: &mut ServerState) {
    if server
        .clients
        .update_limit(&server.config, &mut *server.host)
    {
        evict_clients(&mut server.ctx());
    } else {
        server.clients.limit.has_warned = false;
    }

    if server.config.depends_on_hard_limit()
        && server.clients.limited_memory(&server.config) > LARGE_CLIENT_BYTES
    {
        evict_at_hard_limit(server);
    }
}

/// Closes the largest client if the kernel is about to kill the server. The dataset may have taken the share of the clients, and
/// a long request needs its memory before it can be refused.
#[inline(never)]
fn evict_at_hard_limit(server: &mut ServerState) {
    let headroom = Headroom::measure(&mut *server.host);
    let Some(headroom) = headroom.filter(|it| it.spare(Claim::ClientBuffers) == 0) else {
        return;
    };

    let (clients, config) = (&server.clients, &server.config);
    let weigh = |conn: &Conn| (clients.weight(conn.counted_memory, config), conn.id);
    if let Some((LARGE_CLIENT_BYTES.., id)) = clients.evictable().map(weigh).max() {
        evict_client(&mut server.ctx(), id, &format!(" ({headroom})"));
    }
}

/// Closes clients until the rest fit into `maxmemory-clients`: the largest first, and among equals the oldest.
#[cold]
pub(super) fn evict_clients(ctx: &mut ServerCtx<'_>) {
    if !ctx.server.clients.update_limit(ctx.config, ctx.host) {
        return;
    }

    let clients = &*ctx.server.clients;
    let rank = |conn: &Conn| {
        let weight = clients.weight(conn.counted_memory, ctx.config);
        (Reverse(weight), conn.session.client_id, conn.id)
    };
    let mut ranked: Vec<_> = clients.evictable().map(rank).collect();
    ranked.sort();

    if let Some(&(_, _, largest)) = ranked.first()
        && let Some(lone) = clients.lone_request(largest, ctx.config, ctx.host)
    {
        ctx.server.clients.limit.lone = Some(lone);
        if !ctx.server.clients.update_limit(ctx.config, ctx.host) {
            return;
        }
    }

    let figures = Headroom::measure(ctx.host).map_or(String::new(), |it| format!(" ({it})"));
    for (_, _, id) in ranked {
        evict_client(ctx, id, &figures);
        if !ctx.server.clients.update_limit(ctx.config, ctx.host) {
            return;
        }
    }

    if !std::mem::replace(&mut ctx.server.clients.limit.has_warned, true) {
        let line = "Over client maxmemory after evicting all evictable clients";
        ctx.host.log(log_event::CLIENTS_MEMORY_LIMIT, line);
    }
}

/// Closes one client because of `maxmemory-clients`. `remark` ends the line in the log.
pub(super) fn evict_client(ctx: &mut ServerCtx<'_>, id: ConnId, remark: &str) {
    if let Some(conn) = ctx.server.clients.get(id)
        && LogLevel::Notice.is_logged_at(ctx.config.logging.loglevel)
    {
        let client = if ctx.config.logging.hide_user_data_from_log {
            format!("id={}", conn.session.client_id)
        } else {
            let ages = ctx.server.clients.ages(ctx.now);
            describe(conn, ctx.server.tracking, ctx.commands, ages)
        };
        let text = format!("Evicting client: {client}{remark}");
        ctx.host.log(log_event::CLIENT_EVICTED, &text);
    }

    ctx.server.stats.add(Counter::EvictedClients, 1);
    ctx.server.clients.close_and_free_output(id);
}

/// Whether connections must be closed in the next iteration: they are marked, or use too much memory.
#[inline]
pub(crate) fn has_clients_to_close(server: &ServerState) -> bool {
    let clients = &server.clients;
    !clients.to_close.is_empty() || clients.must_evict_above(clients.limit.bytes, &server.config)
}
