//! Client eviction: limits the memory of all clients together (`maxmemory-clients`), and the replies of one iteration.

use super::describe::describe;
use super::table::Clients;
use crate::server_state::ServerState;
use crate::stats::Counter;
use dovetail_base::ConnId;
use dovetail_config::{ClientClass, Config, MemoryOrPercent};
use dovetail_seam::log_event::{self, LogLevel};

/// The minimum for `maxmemory-clients`. A smaller limit would even disconnect the client that tries to raise it.
const LIMIT_MIN: u64 = 128 << 10;
/// Replies up to this many bytes are always written, without a check against a limit.
const REPLIES_MIN: usize = 1 << 20;

/// How many bytes of replies a connection may get in this iteration.
pub(crate) struct OutputRoom {
    pub(crate) bytes: usize,
    /// The directive that sets this limit.
    pub(crate) directive: &'static str,
}

/// Keeps the memory of clients below its limit.
#[derive(Debug)]
pub(crate) struct ClientLimit {
    /// How many bytes all clients together may use in this iteration.
    bytes: usize,
    /// Whether the server has already logged that clients use too much memory and none can be evicted.
    has_warned: bool,
}

impl Default for ClientLimit {
    /// Starts without a limit; the limit is first computed at the end of the first iteration.
    fn default() -> Self {
        Self {
            bytes: usize::MAX,
            has_warned: false,
        }
    }
}

impl ClientLimit {
    /// How many bytes of replies a connection may get in this iteration, and the directive that sets this limit: the
    /// tighter of `client-output-buffer-limit` and the room that all clients leave under `maxmemory-clients`.
    pub(crate) fn output_room(&self, id: ConnId, clients: &Clients, config: &Config) -> OutputRoom {
        let conn = clients.get(id);
        let class = conn.map_or(ClientClass::Normal, |conn| conn.session.class());
        let own_limit = match config.limits.output_limit(class).hard_bytes {
            0 => usize::MAX,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };

        let used = limited_memory(clients, config) + clients.replies();
        let shared_room = self.bytes.saturating_sub(used);
        let shared_room = if is_limit_automatic(config) {
            // Allow only half: while a buffer grows, its contents are in memory twice.
            shared_room / 2
        } else {
            shared_room
        };

        // Replies up to `REPLIES_MIN` bytes are always allowed.
        if own_limit <= shared_room {
            OutputRoom {
                bytes: own_limit.max(REPLIES_MIN),
                directive: "client-output-buffer-limit",
            }
        } else {
            OutputRoom {
                bytes: shared_room.max(REPLIES_MIN),
                directive: "maxmemory-clients",
            }
        }
    }

    /// Whether the next iteration must evict a client because of `maxmemory-clients`.
    pub(crate) fn has_work(&self, clients: &Clients, config: &Config) -> bool {
        limited_memory(clients, config) > self.bytes && clients.evictable_memory().next().is_some()
    }
}

/// Closes the clients that use the most memory until all together are below the limit.
#[inline]
pub(crate) fn limit_clients(server: &mut ServerState) {
    server.outputs.limit.bytes = present_limit(server);
    if is_exceeded(server) {
        evict_clients(server)
    } else {
        server.outputs.limit.has_warned = false
    }
}

#[inline]
fn is_exceeded(server: &ServerState) -> bool {
    limited_memory(&server.clients, &server.config) > server.outputs.limit.bytes
}

/// Closes clients, those with the most memory first, until the rest fit into `maxmemory-clients`.
#[cold]
fn evict_clients(server: &mut ServerState) {
    for id in server.clients.heaviest(is_limit_automatic(&server.config)) {
        log_eviction(server, id);
        server.stats.add(Counter::EvictedClients, 1);
        server.clients.close_now(id);

        // The shared pieces of this client no longer lower the limit.
        server.outputs.limit.bytes = present_limit(server).max(server.outputs.limit.bytes);
        if !is_exceeded(server) {
            return;
        }
    }

    if !server.outputs.limit.has_warned {
        server.outputs.limit.has_warned = true;
        let line = "Over client maxmemory after evicting all evictable clients";
        server.host.log(log_event::CLIENTS_MEMORY_LIMIT, line);
    }
}

fn log_eviction(server: &mut ServerState, id: ConnId) {
    if let Some(conn) = server.clients.get(id)
        && LogLevel::Notice.is_logged_at(server.config.logging.loglevel)
    {
        let client = if server.config.logging.hide_user_data_from_log {
            format!("id={}", conn.session.client_id)
        } else {
            let ages = server.clients.ages(server.now);
            describe(conn, &server.tracking, &server.commands, ages)
        };
        let text = format!("Evicting client: {client}");
        server.host.log(log_event::CLIENT_EVICTED, &text);
    }
}

/// How much memory all clients together may use now.
#[inline]
fn present_limit(server: &mut ServerState) -> usize {
    let maxmemory = server.config.memory.maxmemory.bytes;
    let bytes = server.config.limits.maxmemory_clients.bytes(maxmemory);
    if bytes == 0 {
        return usize::MAX;
    }
    let mut limit = bytes.max(LIMIT_MIN);
    if is_limit_automatic(&server.config) {
        // While the dataset is small, clients may also use the memory that is meant for the dataset. While other buffers
        // are large, such as that of a slow replica, clients give up to half of their share to them.
        let (least, most) = match maxmemory {
            0 => (limit, bytes.saturating_mul(3)),
            _ => (limit / 2, maxmemory.saturating_add(bytes)),
        };
        // Shared pieces belong to no single client, so they lower the limit for all.
        let least = least.saturating_sub(server.clients.evictable_pieces() as u64);

        let clients = server.clients.memory_beyond_data() as u64;
        let others = server.host.used_memory().saturating_sub(clients);
        limit = least.max(most.saturating_sub(others));
    }
    usize::try_from(limit).unwrap_or(usize::MAX)
}

/// Whether `maxmemory-clients` is automatic: the server computes the limit, because the operator has set none.
fn is_limit_automatic(config: &Config) -> bool {
    matches!(config.limits.maxmemory_clients, MemoryOrPercent::Auto(_))
}

/// The bytes that count towards `maxmemory-clients`.
#[inline]
fn limited_memory(clients: &Clients, config: &Config) -> usize {
    if is_limit_automatic(config) {
        clients.memory_beyond_data()
    } else {
        clients.limited_memory()
    }
}

/// Whether connections must be closed in the next iteration: they are marked, or use too much memory.
#[inline]
pub(crate) fn has_clients_to_close(server: &ServerState) -> bool {
    !server.clients.to_close.is_empty()
        || server
            .outputs
            .limit
            .has_work(&server.clients, &server.config)
}
