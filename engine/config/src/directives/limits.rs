//! Directives that limit connections, requests, replies and client memory.

use super::{LONG, int, memory};
use crate::directive::group;
use crate::lists::{ClientClass, OutputLimit, OutputLimits, STANDARD_OUTPUT_LIMITS};
use crate::setting::{Kind, MemoryOrPercent};

group! {
    /// Limits on connections, requests, replies and client memory.
    Limits at limits {
        /// How many clients may be connected at once. The server sends any further client an error and
        /// closes the connection. It lowers this limit at start if the system does not allow enough
        /// open files. Connections that have not finished their TLS handshake do not count: they give way to clients.
        /// So do up to 10,000 clients that have left while their requests wait, for example for the end of a pause.
        maxclients: u32 = 10_000,
        "maxclients", int(1, u32::MAX as i64), Mutable(Process, SocketOptions), Live;

        /// How many more clients of this machine may connect when `maxclients` is reached, to find out why and to
        /// help. They may use only commands about the server and connections, such as INFO, CLIENT and CONFIG.
        maxclients_reserved: u32 = 3,
        "maxclients-reserved", int(0, 16), Mutable, Live;

        /// Number of databases. SELECT numbers them from 0.
        databases: u32 = 16,
        "databases", int(1, i32::MAX as i64), StartOnly, Live;

        /// Maximum number of bytes that a client may send without completing a request. The server
        /// disconnects a client that exceeds this limit.
        client_query_buffer_limit: u64 = 1 << 30,
        "client-query-buffer-limit", memory(1 << 20), Mutable, Live;

        /// Maximum number of bytes of unsent replies per client, for each class of clients (normal,
        /// replica, pubsub). The server disconnects a client at once above the hard limit, or after the
        /// given seconds above the soft limit; 0 is no limit. Setting one class does not change the
        /// others. The snapshot for a replica does not count. If the changes during a full resync exceed the
        /// limit, the next attempt of that replica may keep them in a quarter of the free memory.
        output_buffer: OutputLimits = STANDARD_OUTPUT_LIMITS,
        "client-output-buffer-limit",
        Kind::List { shape: "class, hard limit, soft limit, soft seconds; for one or more classes" },
        Mutable(ReplicaBuffers), Live;

        /// Maximum number of bytes of a single argument of a request.
        proto_max_bulk_len: u64 = 512 << 20,
        "proto-max-bulk-len", memory(1 << 20), Mutable, Live;

        /// Memory that the buffers of all clients may use together, in bytes or in percent of maxmemory.
        /// Above this limit the server disconnects the clients with the largest buffers first. 0 is no
        /// limit. `auto` keeps the system from killing the server, because maxmemory does not count these
        /// buffers: they may always take half of the memory that maxmemory leaves, or a quarter of all
        /// memory without maxmemory, and more while the dataset is small. Ordinary clients need less: 50
        /// that read 10 MB at a time took 200 MB. Large values that clients are reading do not count,
        /// because the dataset has them as well.
        maxmemory_clients: MemoryOrPercent = MemoryOrPercent::Auto(0),
        "maxmemory-clients", Kind::MemoryOrPercent, Mutable, Live;

        /// Memory that one command may use for its work and for the reply to a read, and that it may add beyond
        /// maxmemory: bytes, or percent of maxmemory (at least 8 MB). A command that needs more gets an error and
        /// changes nothing; a script keeps its changes so far. A command may always use four times the size of its
        /// request and of the values that it names. A script may use four times this amount, and what maxmemory has free.
        /// Queries that run in slices, and their cursors, share one such amount. `auto` is 10%, or a quarter of all
        /// memory without maxmemory; 0 is no limit.
        command_max_memory: MemoryOrPercent = MemoryOrPercent::Auto(0),
        "command-max-memory", Kind::MemoryOrPercent, Mutable, Live;

        /// Steps that one command may take while other clients wait; a step is about 10 ns of CPU time, or 10 bytes
        /// of a reply. A command that needs more gets an error and changes nothing; only a script, or a Bloom or
        /// cuckoo filter that fills up during the command, keeps the changes so far. A command may always make a few
        /// passes over its request and the values that it names, and process any number of items of a usual sketch or
        /// time series. 0 is no limit.
        command_max_steps: u64 = 2_500_000,
        "command-max-steps", LONG, Mutable, Live;

        /// Maximum number of keys that the server tracks for client-side caching; 0 is no limit. Above
        /// this limit the server stops tracking random keys, and tells the clients that these have
        /// changed. It does the same when the keys take more than a quarter of maxmemory.
        tracking_table_max_keys: u64 = 1_000_000,
        "tracking-table-max-keys", LONG, Mutable, Live;

        /// When a script runs for more than this many milliseconds, other clients get a BUSY error; 0
        /// never sends it.
        busy_reply_threshold_ms: u64 = 5000,
        "busy-reply-threshold" | "lua-time-limit", LONG, Mutable, Live;
    }
}

impl Limits {
    /// The output buffer limit of clients of `class`.
    #[must_use]
    pub const fn output_limit(&self, class: ClientClass) -> OutputLimit {
        self.output_buffer[class as usize]
    }
}
