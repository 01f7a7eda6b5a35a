//! Ids of connections, listeners and databases.

/// Identifies a connection. Later connections reuse its table index (`slot`), but with another `generation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnId {
    /// The index of the connection in all tables with one entry for each connection.
    pub slot: u32,
    /// How many connections have used the slot before.
    pub generation: u32,
}

/// The `slot` of every connection to a `ReplicationLink`. These are inside the process: they have no socket or
/// poller.
const LINK_SLOT: u32 = u32::MAX - 3;

impl ConnId {
    /// The id of a connection between the engine and a `ReplicationLink`.
    #[must_use]
    pub const fn of_link(generation: u32) -> Self {
        Self {
            slot: LINK_SLOT,
            generation,
        }
    }

    /// Whether this is a connection between the engine and a `ReplicationLink`.
    #[must_use]
    pub const fn is_link(self) -> bool {
        self.slot == LINK_SLOT
    }

    /// The connection's `slot` as a `usize`, for indexing tables.
    #[must_use]
    pub const fn index(self) -> usize {
        self.slot as usize
    }

    /// Slot and generation in one word, for the user data of `epoll` and `io_uring`.
    #[must_use]
    pub const fn to_bits(self) -> u64 {
        (self.generation as u64) << 32 | self.slot as u64
    }

    /// The inverse of [`Self::to_bits`].
    #[must_use]
    #[expect(
        clippy::cast_possible_truncation,
        reason = "splits a word into its two halves"
    )]
    pub const fn from_bits(bits: u64) -> Self {
        Self {
            slot: bits as u32,
            generation: (bits >> 32) as u32,
        }
    }
}

/// The kind of connections that a listening socket accepts. It decides how the server treats a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ListenerPurpose {
    /// Clients, and servers that connect like clients: replicas and sentinels.
    Clients,
    /// Clients, replicas and sentinels, over TLS.
    TlsClients,
    /// Programs that watch the server over HTTP, such as Prometheus, and browsers.
    Monitoring,
    /// Other nodes of the cluster.
    ClusterBus,
    /// Other nodes of the cluster, over TLS.
    TlsClusterBus,
}

impl ListenerPurpose {
    /// Whether the listener's connections are encrypted.
    #[must_use]
    pub const fn uses_tls(self) -> bool {
        matches!(self, Self::TlsClients | Self::TlsClusterBus)
    }

    /// Whether the listener's connections come from clients, or from servers that connect like clients.
    #[must_use]
    pub const fn is_for_clients(self) -> bool {
        matches!(self, Self::Clients | Self::TlsClients)
    }

    /// Whether the listener's connections come from other nodes of the cluster.
    #[must_use]
    pub const fn is_for_nodes(self) -> bool {
        matches!(self, Self::ClusterBus | Self::TlsClusterBus)
    }
}

/// Identifies a listening socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerId {
    /// The kind of peers that connect to this listener.
    pub purpose: ListenerPurpose,
    /// Distinguishes the listeners of a process.
    pub number: u32,
}

impl ListenerId {
    /// A listener for clients.
    #[must_use]
    pub const fn clients(number: u32) -> Self {
        Self {
            purpose: ListenerPurpose::Clients,
            number,
        }
    }

    /// A listener for HTTP.
    #[must_use]
    pub const fn monitoring(number: u32) -> Self {
        Self {
            purpose: ListenerPurpose::Monitoring,
            number,
        }
    }

    /// A listener for clients that use TLS.
    #[must_use]
    pub const fn tls_clients(number: u32) -> Self {
        Self {
            purpose: ListenerPurpose::TlsClients,
            number,
        }
    }
}

/// The number of a database, from 0.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DbIndex(pub u32);

impl DbIndex {
    /// The number of the database as a `usize`, for indexing.
    #[must_use]
    pub const fn index(self) -> usize {
        self.0 as usize
    }
}

/// The connection id under which the changes of this server's primary run.
pub const PRIMARY: ConnId = ConnId {
    slot: u32::MAX - 2,
    generation: u32::MAX,
};

/// The connection id under which commands of the append-only log run.
pub const LOADER: ConnId = ConnId {
    slot: u32::MAX - 1,
    generation: u32::MAX,
};

/// The connection id under which this node stores the keys that another node of the cluster moves to it.
pub const IMPORTER: ConnId = ConnId {
    slot: u32::MAX - 3,
    generation: u32::MAX,
};
