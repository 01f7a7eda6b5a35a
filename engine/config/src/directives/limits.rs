//! Directives that limit connections, requests, replies and client memory.

use super::{LONG, int, memory};
use crate::directive::group;
use crate::lists::{ClientClass, OutputLimit, OutputLimits, STANDARD_OUTPUT_LIMITS};
use crate::setting::{CommandMemory, Kind, MemoryOrPercent};

group! {
    /// Limits on connections, requests, replies and client memory.
    Limits at limits {
        /// Maximum number of connected clients. Further clients get an error and are disconnected. The server
        /// lowers this limit at startup if the system does not allow enough open files. Two kinds of
        /// connection do not count, and are closed to make room for clients: unfinished TLS handshakes, and
        /// up to 10,000 clients that disconnected while their requests were waiting, for example for a slow
        /// disk. A disconnected client that has not logged in does count while its requests run.
        maxclients: u32 = 10_000,
        "maxclients", int(1, u32::MAX as i64), Mutable(Process, SocketOptions), Live;

        /// Extra connections reserved for local clients, so that an operator can troubleshoot once
        /// `maxclients` is reached. They can run only server and connection commands, such as INFO, CLIENT
        /// and CONFIG.
        maxclients_reserved: u32 = 3,
        "maxclients-reserved", int(0, 16), Mutable, Live;

        /// Number of databases. They are numbered from 0, and clients choose one with SELECT.
        databases: u32 = 16,
        "databases", int(1, i32::MAX as i64), StartOnly, Live;

        /// Maximum number of bytes that a client can send without completing a request. Clients that exceed
        /// the limit are disconnected.
        client_query_buffer_limit: u64 = 1 << 30,
        "client-query-buffer-limit", memory(1 << 20), Mutable, Live;

        /// Maximum number of bytes of unsent replies per client, for each class of client (normal, replica,
        /// pubsub). The server disconnects a client as soon as it exceeds the hard limit, or after it has
        /// exceeded the soft limit for the given number of seconds; 0 means no limit. Setting one class does
        /// not change the others. A replica's snapshot does not count. If the writes during a full resync
        /// exceed the limit, that replica's next attempt can buffer them in a quarter of the free memory.
        /// With the default for replicas, the slowest one also reaches its limit when memory runs out.
        output_buffer: OutputLimits = STANDARD_OUTPUT_LIMITS,
        "client-output-buffer-limit",
        Kind::List { shape: "class, hard limit, soft limit, soft seconds; for one or more classes" },
        Mutable(ReplicaBuffers), Live;

        /// Maximum size of a single request argument, in bytes.
        proto_max_bulk_len: u64 = 512 << 20,
        "proto-max-bulk-len", memory(1 << 20), Mutable, Live;

        /// Maximum total memory for client buffers, in bytes or as a percentage of maxmemory; 0 means no
        /// limit. Above it, the server disconnects the clients with the largest buffers first. These buffers
        /// do not count toward maxmemory, so `auto` limits them to keep the system from killing the server.
        /// It allows half of the memory above maxmemory (or a quarter of all memory without maxmemory): more
        /// while the dataset is small, and down to half as much while other buffers are large. Typical
        /// clients need less: 50 clients that each read 10 MB at a time used 200 MB. With `auto`, a large
        /// value or message counts once, however many clients are reading it.
        maxmemory_clients: MemoryOrPercent = MemoryOrPercent::Auto(0),
        "maxmemory-clients", Kind::MemoryOrPercent, Mutable, Live;

        /// Maximum memory that a single command can use for scratch space and for the reply to a read, or add
        /// beyond maxmemory. Specify it in bytes or as a percentage of maxmemory (at least 8 MB). `auto`
        /// means 10%, or a quarter of total memory if maxmemory is not set; 0 means no limit. A command that
        /// needs more fails without changing anything, except that a script keeps the changes it has already
        /// made. A command can always use four times the combined size of its request and the values it
        /// refers to. A script can use four times this limit, plus any free memory below maxmemory. With
        /// `auto`, a script or a new value of up to maxmemory can also use a sixteenth of the memory above
        /// maxmemory. Without maxmemory, a bitmap or a new sketch can use the free memory.
        /// All time-sliced queries and their cursors share a single budget of this size.
        command_max_memory: CommandMemory = CommandMemory(MemoryOrPercent::Auto(0)),
        "command-max-memory", Kind::MemoryOrPercent, Mutable, Live;

        /// Maximum number of steps that one command can take while other clients wait; 0 means no limit. A
        /// step is about 10 ns of CPU time or 10 bytes of reply. A command that needs more fails and changes
        /// nothing. The exceptions are scripts, and Bloom or cuckoo filters that fill up during the command,
        /// which keep the changes already made. A command can always make a few passes over its request and
        /// the values that it names, and process any number of items for a typical sketch or time series.
        command_max_steps: u64 = 10_000_000,
        "command-max-steps", LONG, Mutable, Live;

        /// Maximum number of keys that the server tracks for client-side caching; 0 means no limit. Above
        /// this limit, the server invalidates random keys and stops tracking them. It does the same when the
        /// tracked keys take more than a quarter of maxmemory.
        tracking_table_max_keys: u64 = 1_000_000,
        "tracking-table-max-keys", LONG, Mutable, Live;

        /// Once a script has run for more than this many milliseconds, other clients get a BUSY error. 0
        /// disables BUSY errors.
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
