//! Directives for listening, connections and the event loop.

use super::{COUNT, PORT, int};
use crate::backend::{BackendName, Selector};
use crate::directive::group;
use crate::error::ConfigError;
use crate::lists::Addresses;
use crate::setting::{Kind, OrAuto, SourceAddress, Text};

const NO_RDMA: &str = "clients connect over TCP";

const NO_RDMA_PORT: &str =
    "Dovetail cannot listen for RDMA. Leave this setting out, and let clients connect over TCP.";

const NO_MPTCP: &str =
    "Dovetail has no Multipath TCP. Leave this setting out: connections then use plain TCP.";

const OWN_COPY_LIMIT: &str = "the server chooses which values it copies";

const NO_MARKS: &str = "Dovetail cannot mark its sockets yet, so rules of a firewall or of routing \
    would miss its connections. Leave this setting out, and let the rules select by port or address.";

/// The name must not contain the separators of `nodes.conf`: the nodes of a cluster pass it on, and drop such a name.
fn check_zone(name: &[u8]) -> Result<(), ConfigError> {
    let fits = |byte: &u8| *byte > b' ' && *byte != b',';
    let refusal = "Availability zones have at most 255 characters, without spaces and commas";
    ConfigError::unless(name.len() <= 255 && name.iter().all(fits), refusal)
}

group! {
    /// Listening, connections and the event loop.
    Network at network {
        /// The I/O multiplexing backend that the server uses to wait for socket events. `auto` picks the best
        /// one that the system supports. CONFIG SET changes it without closing any connection.
        poller: BackendName = BackendName::AUTO.into(),
        "poller", Kind::Backend(Selector::Poller), Mutable(Poller), Live;

        /// With at least this many active connections, the event loop waits a moment for more requests
        /// and then serves them together. 0, the default, turns this off. The benefit depends on the
        /// clients and the machine, so measure it.
        io_batch_connections: u32 = 0,
        "io-batch-connections", int(0, 1_000_000), Mutable, Live;

        /// How long the event loop waits for more requests, in microseconds. It stops waiting when half
        /// of the active connections have sent something. 0 turns this off.
        io_batch_grace_us: u32 = 15,
        "io-batch-grace-us", int(0, 1000), Mutable, Live;

        /// Addresses to listen on. `*` means every IPv4 address, and `::*` every IPv6 address. A leading `-`
        /// lets the server start even if that address is not available. If `bind` is not set, the server
        /// accepts only local clients. However, if you set `requirepass`, define users or set
        /// `protected-mode no`, it listens on every address (`* -::*`).
        bind: Addresses = Addresses::this_machine(),
        "bind", Kind::List { shape: "up to 16 addresses" }, Mutable(Listeners), Live;

        /// The TCP port to listen on; 0 for none.
        port: u16 = 6379,
        "port", PORT, Mutable(Listeners, ClusterBus), Live;

        /// TCP port for monitoring over HTTP; 0 for none. It serves a status page at `/`, Prometheus metrics
        /// at `/metrics`, and health checks at `/livez` and `/readyz`. HTTP clients need no password, and
        /// never see keys, values or command arguments.
        metrics_port: u16 = 0,
        "metrics-port", PORT, Mutable(Listeners), Live;

        /// Addresses on which `metrics-port` listens, written as for `bind`. By default only programs on this
        /// machine can connect. Every client that can connect sees the metrics of the server.
        metrics_bind: Addresses = Addresses::this_machine(),
        "metrics-bind", Kind::List { shape: "up to 16 addresses" }, Mutable(Listeners), Live;

        /// Number of search indexes that `/metrics` and the status page list by name. Indexes that are being
        /// built or have failures come first, then the largest. HTTP clients need no password, so ACL rules
        /// do not hide these names from them. With 0, they see only the totals.
        metrics_max_names: u16 = 0,
        "metrics-max-names", int(0, 1000), Mutable, Live;

        /// Path of a unix socket to listen on as well; empty for none.
        unixsocket: Text = Text::default(),
        "unixsocket", Kind::Text, StartOnly, Live;

        /// Permissions of the unix socket, in octal; 0 uses the umask of the process.
        unixsocketperm: u32 = 0,
        "unixsocketperm", Kind::Octal { high: 0o777 }, StartOnly, Live;

        /// Group that owns the unix socket, by name or number; empty for the group of the process.
        unixsocketgroup: Text = Text::default(),
        "unixsocketgroup", Kind::Text, StartOnly, Live;

        /// Whether the server refuses clients from other machines while no password is set.
        protected_mode: bool = true,
        "protected-mode", Kind::Bool, Mutable, Live;

        /// How many connections may wait to be accepted. The system may have a lower limit (somaxconn
        /// on Linux).
        tcp_backlog: u32 = 511,
        "tcp-backlog", COUNT, StartOnly, Live;

        /// After this many seconds without traffic the system sends TCP keepalive probes to the
        /// client; 0 sends none.
        tcp_keepalive_secs: u32 = 300,
        "tcp-keepalive", COUNT, Mutable(SocketOptions), Live;

        /// The server disconnects a client that sends nothing for this many seconds; 0 never does. This
        /// does not apply to subscribers, replicas and blocked clients.
        timeout_secs: u32 = 0,
        "timeout", COUNT, Mutable, Live;

        /// How many new connections the event loop accepts per iteration. The limit keeps the server
        /// responsive for connected clients while many new ones arrive.
        max_new_connections_per_cycle: u32 = 10,
        "max-new-connections-per-cycle", int(1, 1000), Mutable(SocketOptions), Live;

        /// How many new TLS connections the event loop accepts per iteration. The limit is lower than for
        /// other connections because TLS handshakes are expensive.
        max_new_tls_connections_per_cycle: u32 = 1,
        "max-new-tls-connections-per-cycle", int(1, 1000), Mutable(SocketOptions), Live;

        /// How often per second background tasks run, such as expiring keys and closing idle clients.
        /// Values below 1 become 1, values above 500 become 500.
        hz: u32 = 10,
        "hz", Kind::Clamped { low: 1, high: 500 }, Mutable, Live;

        /// Whether background tasks run more often while many clients are connected.
        dynamic_hz: bool = true,
        "dynamic-hz", Kind::Bool, Mutable, Later("each run checks a share of all clients, however many there are");

        /// Number of pipelined commands whose keys the server prefetches into the CPU cache before it runs
        /// the first one; 0 or 1 turns prefetching off.
        prefetch_batch_max_size: u32 = 16,
        "prefetch-batch-max-size", int(0, 128), Mutable, Later("the server chooses the size of its batches");

        /// Number of threads that receive requests and send replies, including the main thread, which runs
        /// the commands. The other threads are used only while the main thread is saturated, and only if they
        /// speed things up. `auto` allows one thread per CPU, up to 16.
        io_threads: OrAuto<u32> = OrAuto(Some(1)),
        "io-threads", Kind::OrAuto(&int(1, 128)), Mutable(IoThreads, SocketOptions), Live;

        /// Whether the I/O threads also read requests.
        io_threads_do_reads: bool = false,
        "io-threads-do-reads", Kind::Bool, StartOnly, Later("I/O threads always read and write");

        /// Local IP address from which the server connects to other servers, such as its primary. If it is
        /// empty or does not belong to this machine, the system chooses the address.
        bind_source_addr: SourceAddress = SourceAddress(None),
        "bind-source-addr", Kind::Text, Mutable(SocketOptions), Live;

        /// Mark on all sockets that the system can use for routing and filtering; 0 for none.
        socket_mark_id: u32 = 0,
        "socket-mark-id", int(0, u32::MAX as i64), StartOnly, Missing(NO_MARKS);

        /// Whether clients may use Multipath TCP.
        mptcp: bool = false,
        "mptcp", Kind::Bool, StartOnly, Missing(NO_MPTCP);

        /// Whether replication uses Multipath TCP.
        repl_mptcp: bool = false,
        "repl-mptcp", Kind::Bool, StartOnly, Missing(NO_MPTCP);

        /// Addresses to listen on for RDMA.
        rdma_bind: Text = Text::default(),
        "rdma-bind", Kind::Text, Mutable, Later(NO_RDMA);

        /// Port to listen on for RDMA; 0 for none.
        rdma_port: u16 = 0,
        "rdma-port", PORT, Mutable, Missing(NO_RDMA_PORT);

        /// Completion vector of RDMA connections; -1 lets the driver choose.
        rdma_completion_vector: i32 = -1,
        "rdma-completion-vector", int(-1, 1024), StartOnly, Later(NO_RDMA);

        /// Receive buffer of an RDMA connection, in bytes.
        rdma_rx_size: u64 = 1 << 20,
        "rdma-rx-size", Kind::Memory { low: 64 << 10, high: 16 << 20 }, StartOnly, Later(NO_RDMA);

        /// Name of the availability zone of this server, for clients that prefer a server nearby.
        availability_zone: Text = Text::default(),
        "availability-zone",
        Kind::Checked { shape: "name without spaces and commas", check: check_zone }, Mutable(ClusterBus), Live;

        /// Number of pipelined commands that the server parses ahead.
        lookahead: u32 = 16,
        "lookahead", int(1, i32::MAX as i64), Mutable, Later("the server chooses the size of its batches");

        /// Number of I/O threads from which replies refer to large values instead of copying them.
        min_io_threads_avoid_copy_reply: u32 = 7,
        "min-io-threads-avoid-copy-reply", COUNT, Mutable, Later(OWN_COPY_LIMIT), Hidden;

        /// Size from which replies refer to a value instead of copying it, without I/O threads.
        min_string_size_avoid_copy_reply: u32 = 16 << 10,
        "min-string-size-avoid-copy-reply", COUNT, Mutable, Later(OWN_COPY_LIMIT), Hidden;

        /// Size from which replies refer to a value instead of copying it, with I/O threads.
        min_string_size_avoid_copy_reply_threaded: u32 = 64 << 10,
        "min-string-size-avoid-copy-reply-threaded", COUNT, Mutable, Later(OWN_COPY_LIMIT), Hidden;
    }
}
