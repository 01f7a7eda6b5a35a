//! Directives for listening, connections and the event loop.

use super::{COUNT, PORT, int};
use crate::backend::{BackendName, Selector};
use crate::directive::group;
use crate::error::ConfigError;
use crate::lists::Addresses;
use crate::setting::{Kind, OrAuto, SourceAddress, Text};

const NO_RDMA: &str = "clients connect over TCP";

const NO_RDMA_PORT: &str =
    "Dovetail does not support RDMA. Remove this setting, and connect over TCP.";

const NO_MPTCP: &str = "connections use plain TCP";

const OWN_COPY_LIMIT: &str = "the server decides which values to copy";

const NO_MARKS: &str = "Dovetail cannot mark its sockets, so firewall and routing rules that match the mark would \
    miss its connections. Remove this setting, and match on the port or address instead.";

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

        /// After each event, the event loop polls for this many microseconds before it sleeps. A request that
        /// arrives in that time is answered sooner, but polling uses a whole CPU core while it lasts. Enable it
        /// only if the server has a core to itself. 0 (the default) disables busy polling.
        busy_poll_us: u32 = 0,
        "busy-poll-us", int(0, 100_000), Mutable(SocketOptions), Live;

        /// Lets one receive request of the `io_uring` poller serve many messages (Linux 6.0). With `no`, each
        /// message needs a new request. Turn it off only to measure what it is worth.
        io_uring_multishot: bool = true,
        "io-uring-multishot", Kind::Bool, StartOnly, Live;

        /// Lets the `io_uring` poller submit all replies together with its next wait. With `no`, each reply
        /// takes a system call, as with `epoll`. Turn it off only to measure what it is worth.
        io_uring_try_sends: bool = true,
        "io-uring-try-sends", Kind::Bool, StartOnly, Live;

        /// Lets the kernel complete requests of the `io_uring` poller only while the server waits (Linux 6.1). With
        /// `no`, it does so at the end of any system call. Turn it off only to measure what it is worth.
        io_uring_defer_taskrun: bool = true,
        "io-uring-defer-taskrun", Kind::Bool, StartOnly, Live;

        /// Addresses to listen on. `*` means every IPv4 address, and `::*` every IPv6 address. A leading `-`
        /// lets the server start even if that address is not available. If `bind` is not set, the server
        /// accepts only local clients. However, if you set `requirepass`, define users or set
        /// `protected-mode no`, it listens on every address (`* -::*`).
        bind: Addresses = Addresses::this_machine(),
        "bind", Kind::List { shape: "up to 16 addresses" }, Mutable(Listeners), Live;

        /// TCP port to listen on. 0 disables the TCP listener.
        port: u16 = 6379,
        "port", PORT, Mutable(Listeners, ClusterBus), Live;

        /// TCP port for HTTP monitoring, or 0 to disable it. It serves a status page at `/`, Prometheus
        /// metrics at `/metrics`, and health checks at `/livez` and `/readyz`. These endpoints require no
        /// password and never expose keys, values or command arguments.
        metrics_port: u16 = 0,
        "metrics-port", PORT, Mutable(Listeners), Live;

        /// Addresses that `metrics-port` listens on, in the same format as `bind`. By default, only local
        /// clients can connect. Anyone who can connect can read the server's metrics.
        metrics_bind: Addresses = Addresses::this_machine(),
        "metrics-bind", Kind::List { shape: "up to 16 addresses" }, Mutable(Listeners), Live;

        /// Number of search indexes that `/metrics` and the status page list by name. Indexes that are being
        /// built or have failures come first, then the largest. HTTP clients need no password, so ACL rules
        /// do not hide these names from them. With 0, they see only the totals.
        metrics_max_names: u16 = 0,
        "metrics-max-names", int(0, 1000), Mutable, Live;

        /// Path of an additional Unix socket to listen on. If empty, no socket is created.
        unixsocket: Text = Text::default(),
        "unixsocket", Kind::Text, StartOnly, Live;

        /// Permissions of the Unix socket, in octal. With 0, the process's umask applies.
        unixsocketperm: u32 = 0,
        "unixsocketperm", Kind::Octal { high: 0o777 }, StartOnly, Live;

        /// Name or ID of the group that owns the Unix socket. If empty, the process's group is used.
        unixsocketgroup: Text = Text::default(),
        "unixsocketgroup", Kind::Text, StartOnly, Live;

        /// Whether to refuse remote clients when no password is set. If a sentinel has neither this directive nor a
        /// password, it admits them, but refuses their commands that would reconfigure it. If the container image has
        /// neither, it admits only private addresses and its own subnets.
        protected_mode: bool = true,
        "protected-mode", Kind::Bool, Mutable, Live;

        /// Maximum number of connections waiting to be accepted. The operating system may impose a lower
        /// limit (somaxconn on Linux).
        tcp_backlog: u32 = 511,
        "tcp-backlog", COUNT, StartOnly, Live;

        /// Send TCP keepalive probes to a client after this many seconds without traffic. 0 disables
        /// keepalives.
        tcp_keepalive_secs: u32 = 300,
        "tcp-keepalive", COUNT, Mutable(SocketOptions), Live;

        /// Close a connection after the client has been idle for this many seconds. 0 disables the timeout.
        /// Subscribers, replicas and blocked clients are exempt.
        timeout_secs: u32 = 0,
        "timeout", COUNT, Mutable, Live;

        /// Maximum number of new connections accepted per event loop iteration. This keeps the server
        /// responsive to existing clients during a burst of new connections.
        max_new_connections_per_cycle: u32 = 10,
        "max-new-connections-per-cycle", int(1, 1000), Mutable(SocketOptions), Live;

        /// Maximum number of new TLS connections accepted per event loop iteration. TLS handshakes are
        /// CPU-intensive, so this limit is lower than for plain connections.
        max_new_tls_connections_per_cycle: u32 = 1,
        "max-new-tls-connections-per-cycle", int(1, 1000), Mutable(SocketOptions), Live;

        /// How many times per second the server runs background tasks, such as expiring keys and closing idle
        /// connections. Values are clamped to the range 1 to 500.
        hz: u32 = 10,
        "hz", Kind::Clamped { low: 1, high: 500 }, Mutable, Live;

        /// Whether to run background tasks more often when many clients are connected.
        dynamic_hz: bool = true,
        "dynamic-hz", Kind::Bool, Mutable, Ignored("each run checks a fraction of the clients, regardless of how many are connected");

        /// Maximum number of pipelined commands whose keys are prefetched into the CPU cache before the first
        /// one runs. 0 or 1 disables prefetching.
        prefetch_batch_max_size: u32 = 16,
        "prefetch-batch-max-size", int(0, 128), Mutable, Ignored("the server chooses its own batch size");

        /// Number of threads that receive requests and send replies, including the main thread, which runs
        /// the commands. The other threads are used only while the main thread is saturated, and only if they
        /// speed things up. `auto` allows one thread per CPU, up to 16.
        io_threads: OrAuto<u32> = OrAuto(Some(1)),
        "io-threads", Kind::OrAuto(&int(1, 128)), Mutable(IoThreads, SocketOptions), Live;

        /// Whether the I/O threads also read requests.
        io_threads_do_reads: bool = false,
        "io-threads-do-reads", Kind::Bool, StartOnly, Ignored("I/O threads always handle both reads and writes");

        /// Source IP address for outgoing connections, such as the link to the primary. A host name is resolved when it is
        /// set. If the value is empty or is not a local address, the operating system chooses one.
        bind_source_addr: SourceAddress = SourceAddress::default(),
        "bind-source-addr", Kind::Text, Mutable(SocketOptions), Live;

        /// Mark to set on all sockets, for use in routing and filtering rules. 0 sets no mark.
        socket_mark_id: u32 = 0,
        "socket-mark-id", int(0, u32::MAX as i64), StartOnly, Missing(NO_MARKS);

        /// Whether clients can use Multipath TCP.
        mptcp: bool = false,
        "mptcp", Kind::Bool, StartOnly, Ignored(NO_MPTCP);

        /// Whether replication uses Multipath TCP.
        repl_mptcp: bool = false,
        "repl-mptcp", Kind::Bool, StartOnly, Ignored(NO_MPTCP);

        /// Addresses to listen on for RDMA connections.
        rdma_bind: Text = Text::default(),
        "rdma-bind", Kind::Text, Mutable, Ignored(NO_RDMA);

        /// Port to listen on for RDMA connections. 0 disables RDMA.
        rdma_port: u16 = 0,
        "rdma-port", PORT, Mutable, Missing(NO_RDMA_PORT);

        /// Completion vector for RDMA connections. -1 lets the driver choose.
        rdma_completion_vector: i32 = -1,
        "rdma-completion-vector", int(-1, 1024), StartOnly, Ignored(NO_RDMA);

        /// Size of each RDMA connection's receive buffer, in bytes.
        rdma_rx_size: u64 = 1 << 20,
        "rdma-rx-size", Kind::Memory { low: 64 << 10, high: 16 << 20 }, StartOnly, Ignored(NO_RDMA);

        /// Name of this server's availability zone, so that clients can prefer a nearby server.
        availability_zone: Text = Text::default(),
        "availability-zone",
        Kind::Checked { shape: "name without spaces and commas", check: check_zone }, Mutable(ClusterBus), Live;

        /// Number of pipelined commands that the server parses ahead.
        lookahead: u32 = 16,
        "lookahead", int(1, i32::MAX as i64), Mutable, Ignored("the server chooses its own batch size");

        /// Minimum number of I/O threads at which replies reference large values instead of copying them.
        min_io_threads_avoid_copy_reply: u32 = 7,
        "min-io-threads-avoid-copy-reply", COUNT, Mutable, Ignored(OWN_COPY_LIMIT), Hidden;

        /// Minimum size at which replies reference a value instead of copying it, when I/O threads are off.
        min_string_size_avoid_copy_reply: u32 = 16 << 10,
        "min-string-size-avoid-copy-reply", COUNT, Mutable, Ignored(OWN_COPY_LIMIT), Hidden;

        /// Minimum size at which replies reference a value instead of copying it, when I/O threads are on.
        min_string_size_avoid_copy_reply_threaded: u32 = 64 << 10,
        "min-string-size-avoid-copy-reply-threaded", COUNT, Mutable, Ignored(OWN_COPY_LIMIT), Hidden;
    }
}
