//! The limit on the memory of all clients together (`maxmemory-clients`), that on a single reply, and the memory in use.

use super::Engine;
use dovetail_base::ConnId;
use dovetail_config::{ClientClass, MemoryOrPercent};
use dovetail_context::command::client_info::describe as line;
use dovetail_resp::ReplyBuf;
use dovetail_seam::log_event::{self, LogLevel};

/// The smallest effective limit: a smaller one would also close the client that comes to raise it.
const LIMIT_MIN: u64 = 128 << 10;
/// So many bytes of replies are always written before they are compared with a limit.
const REPLIES_MIN: usize = 1 << 20;

impl Engine {
    /// Bytes in use: those that the process has allocated, less the free space in the keyspace's pages.
    pub(super) fn used_memory(&mut self) -> u64 {
        let held = self.host.used_memory();
        held.saturating_sub(self.keyspace.idle_memory())
    }

    /// How much memory all clients together may use now.
    fn present_client_limit(&mut self) -> usize {
        let directive = self.config.limits.maxmemory_clients;
        let maxmemory = self.config.memory.maxmemory.bytes;
        let bytes = directive.bytes(maxmemory);
        if bytes == 0 {
            return usize::MAX;
        }
        let mut limit = bytes.max(LIMIT_MIN);
        if let MemoryOrPercent::Auto(_) = directive {
            // While the dataset is small, clients may use its part, too.
            let most = match maxmemory {
                0 => bytes.saturating_mul(3),
                _ => maxmemory.saturating_add(bytes),
            };
            let clients = self.clients.memory_beyond_data() as u64;
            let others = self.host.used_memory().saturating_sub(clients);
            limit = limit.max(most.saturating_sub(others));
        }
        usize::try_from(limit).unwrap_or(usize::MAX)
    }

    /// Whether the server has chosen `maxmemory-clients`.
    fn is_client_limit_chosen(&self) -> bool {
        let directive = self.config.limits.maxmemory_clients;
        matches!(directive, MemoryOrPercent::Auto(_))
    }

    /// What counts towards `maxmemory-clients`, in bytes.
    #[inline]
    fn limited_client_memory(&self) -> usize {
        match self.is_client_limit_chosen() {
            true => self.clients.memory_beyond_data(),
            false => self.clients.limited_memory(),
        }
    }

    /// By how many bytes the memory of all clients is over its limit.
    #[inline]
    fn client_memory_excess(&self) -> usize {
        self.limited_client_memory()
            .saturating_sub(self.client_memory_limit)
    }

    /// How many bytes the replies of this turn to a connection may have, and the directive that says so. What other clients
    /// get in this turn counts, too.
    pub(super) fn output_room(&self, id: ConnId) -> (usize, &'static str) {
        let conn = self.clients.get(id);
        let class = conn.map_or(ClientClass::Normal, |conn| conn.session.class());
        let own = match self.config.limits.output_limit(class).hard_bytes {
            0 => usize::MAX,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };
        let used = self.limited_client_memory() + self.clients.replies();
        let of_all = self.client_memory_limit.saturating_sub(used);
        let of_all = match self.is_client_limit_chosen() {
            // While a buffer grows, its contents are in memory twice.
            true => of_all / 2,
            false => of_all,
        };
        match own <= of_all {
            true => (own.max(REPLIES_MIN), "client-output-buffer-limit"),
            false => (of_all.max(REPLIES_MIN), "maxmemory-clients"),
        }
    }

    /// Closes a connection whose replies were cut, because they had more bytes than there is room for.
    #[cold]
    pub(super) fn close_after_cut(&mut self, id: ConnId, output: ReplyBuf) {
        drop(output);
        // The allocator would keep the pages of the buffer, and take others for the next one.
        self.host.purge_memory();
        self.observed.stats.output_limit_closes += 1;
        let (room, directive) = self.output_room(id);
        let reason = format!("output of more than {room} bytes is over {directive}");
        self.log_and_close(id, log_event::CLIENT_DROPPED, &reason);
    }

    /// Whether the next turn closes a client because of the limit.
    pub(super) fn is_over_client_limit(&self) -> bool {
        self.client_memory_excess() > 0 && self.clients.evictable_memory().next().is_some()
    }

    /// Closes the clients that use the most memory until all together are below the limit.
    #[inline]
    pub(super) fn evict_heavy_clients(&mut self) {
        self.client_memory_limit = self.present_client_limit();
        match self.client_memory_excess() {
            0 => self.has_logged_client_limit = false,
            _ => self.evict_clients(),
        }
    }

    #[cold]
    fn evict_clients(&mut self) {
        for id in self.clients.heaviest(self.is_client_limit_chosen()) {
            self.evict_client(id);
            if self.client_memory_excess() == 0 {
                return;
            }
        }
        if !std::mem::replace(&mut self.has_logged_client_limit, true) {
            let line = "Over client maxmemory after evicting all evictable clients";
            self.host.log(log_event::CLIENTS_MEMORY_LIMIT, line);
        }
    }

    fn evict_client(&mut self, id: ConnId) {
        if let Some(conn) = self.clients.get(id)
            && self.is_level_logged(LogLevel::Notice)
        {
            let client = line(conn, &self.tracking, &self.commands, self.keyspace.now());
            let text = format!("Evicting client: {client}");
            self.host.log(log_event::CLIENT_EVICTED, &text);
        }
        self.observed.stats.evicted_clients += 1;
        self.clients.close_now(id);
    }
}
