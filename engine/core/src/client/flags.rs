//! The modes of a connection, one bit each.

use bitflags::bitflags;

bitflags! {
    /// The modes of a connection. If no flag of [`Self::SLOW_PATH`] is set, a command skips most checks.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub(crate) struct SessionFlags: u64 {
        /// The client must authenticate first: it is [`Self::UNAUTHENTICATED`], and the default user needs a login now.
        const AUTH_REQUIRED = 1 << 0;
        /// The client is between MULTI and EXEC.
        const MULTI = 1 << 1;
        /// A watched key has changed.
        const DIRTY_WATCH = 1 << 2;
        /// The client has at least one subscription.
        const PUBSUB = 1 << 3;
        /// The client uses MONITOR.
        const MONITOR = 1 << 4;
        /// The client runs a blocking command.
        const BLOCKED = 1 << 5;
        /// CLIENT REPLY OFF.
        const REPLY_OFF = 1 << 6;
        /// The next command gets no reply.
        const REPLY_SKIP_NEXT = 1 << 7;
        /// This command gets no reply.
        const REPLY_SKIP = 1 << 8;
        /// The connection is not closed because of `maxmemory-clients`.
        const NO_EVICT = 1 << 9;
        /// CLIENT NO-TOUCH ON: the client's commands do not update the LRU or LFU data of keys.
        const NO_TOUCH = 1 << 10;
        /// The connection is closed after its replies are sent.
        const CLOSE_AFTER_REPLY = 1 << 11;
        /// The connection is closed at the end of the iteration, without sending its replies.
        const CLOSE_ASAP = 1 << 12;
        /// With [`Self::CLOSE_AFTER_REPLY`]: a reply was left out, so the client would take any later one for it.
        const HUNG_UP = 1 << 13;
        /// The request of the client is postponed. `Session::awaited` says what it waits for.
        const POSTPONED = 1 << 14;
        /// The client runs a transaction or a script.
        const EXECUTING = 1 << 15;
        /// CLIENT IMPORT-SOURCE ON: in `import-mode`, nothing has expired for the commands of this client.
        const IMPORT_SOURCE = 1 << 16;
        /// The client was unblocked and has buffered requests to run.
        const UNBLOCKED = 1 << 17;
        /// CLIENT CAPA REDIRECT: a replica outside of a cluster sends this client to its primary.
        const CAPA_REDIRECT = 1 << 18;
        /// The blocking command has a timeout.
        const HAS_TIMEOUT = 1 << 19;
        /// The client has closed its sending side. The connection is closed after all its requests are answered.
        const HALF_CLOSED = 1 << 20;

        /// The client is a replica of this server.
        const REPLICA = 1 << 21;
        /// The internal connection that runs the changes from this server's primary.
        const PRIMARY = 1 << 22;
        /// The running transaction or script has been allowed to write: its later writes are not refused, whatever
        /// happens meanwhile.
        const MAY_WRITE = 1 << 23;
        /// The running transaction or script began while this server refused reads because its data were stale.
        const DATA_IS_STALE = 1 << 24;

        /// The client has connected although `maxclients` was reached: it may only use commands for operators.
        const OPERATOR = 1 << 25;
        /// CLIENT TRACKING ON: the client caches keys.
        const TRACKING = 1 << 26;
        /// CLIENT TRACKING BCAST: the client gets invalidations for all keys with its prefixes.
        const TRACKING_BROADCAST = 1 << 27;
        /// The connection to which this client redirects its invalidation messages is closed.
        const TRACKING_REDIRECT_LOST = 1 << 28;
        /// The rules of the client's user forbid something, so each request is checked.
        const RESTRICTED = 1 << 29;

        /// SCRIPT DEBUG YES: the client debugs its scripts in a forked copy of the server.
        const DEBUGS_COPY = 1 << 30;
        /// SCRIPT DEBUG SYNC: the client debugs its scripts in the server's own process, which blocks all other clients.
        const DEBUGS_SYNC = 1 << 31;

        /// This server is a cluster node, so each request is checked for keys that need a redirection.
        const IN_CLUSTER = 1 << 32;
        /// READONLY: a replica answers the client's reads of its primary's keys.
        const READS_REPLICA = 1 << 33;
        /// ASKING: the next command, or the next transaction, may use keys of a slot that is arriving here.
        const ASKING = 1 << 34;
        /// The current command or transaction was preceded by ASKING.
        const ASKED = 1 << 35;
        /// The connection is encrypted.
        const ENCRYPTED = 1 << 36;
        /// The client has connected to `quorum-discovery-port`, and takes this server for a sentinel.
        const DISCOVERY = 1 << 37;

        /// The peer is the source of a slot migration. `cluster::slot_migration` reads its input.
        const SLOT_PEER = 1 << 38;
        /// The running command is a change from the primary outside any transaction or script, so it may wait for a long
        /// computation.
        const LONE_CHANGE = 1 << 39;
        /// Such a change has done only a part of its work, and must run again.
        const UNFINISHED_CHANGE = 1 << 40;
        /// Such a change runs again.
        const REPEATED_CHANGE = 1 << 41;
        /// The poller does not read from the client, because many of its requests wait.
        const INPUT_STOPPED = 1 << 42;
        /// The connection has ended, but requests that it has delivered still wait. Their replies are dropped.
        const GONE = 1 << 43;
        /// The client may have given up waiting for its replies, so a command such as BLPOP must not take data for it.
        const ABANDONED = 1 << 44;

        /// The client is in the middle of a streamed reply.
        const STREAMING = 1 << 45;

        /// The server has `enable-test-commands`, so a fault may hit each request.
        const TESTED = 1 << 46;
        /// TEST.FAULT LOSE-REPLY has hit the current request. The connection is closed when the request has ended.
        const LOSES_REPLY = 1 << 47;

        /// The connection was opened or reset while the default user needed a login, and has not logged in since.
        const UNAUTHENTICATED = 1 << 48;

        /// A turn has ended in the middle of the stored input, so its rest is no short pipeline.
        const LONG_PIPELINE = 1 << 49;
        /// No reply can reach the client any more, so its reads are skipped. The poller may still have input of it.
        const OUTPUT_LOST = 1 << 50;
        /// The client has closed or reset its connection during CLIENT PAUSE, a failover or a shutdown.
        const LEFT_DURING_PAUSE = 1 << 51;
        /// The poller gives the client `Share::Bulk`.
        const BULK_SHARE = 1 << 52;
    }
}

impl SessionFlags {
    /// Everything that a login clears.
    pub(crate) const LOGGED_OUT: Self = Self::UNAUTHENTICATED.union(Self::AUTH_REQUIRED);
    /// Everything that CLIENT TRACKING sets.
    pub(crate) const TRACKING_STATE: Self = Self::TRACKING
        .union(Self::TRACKING_BROADCAST)
        .union(Self::TRACKING_REDIRECT_LOST);
    /// The client debugs its scripts.
    pub(crate) const DEBUGGER: Self = Self::DEBUGS_COPY.union(Self::DEBUGS_SYNC);
    /// Everything that ASKING sets.
    pub(crate) const ASKING_STATE: Self = Self::ASKING.union(Self::ASKED);
    /// The server runs no request of the client until its wait ends.
    pub(crate) const WAITING: Self = Self::BLOCKED.union(Self::POSTPONED);
    /// The connection runs no further requests.
    pub(crate) const CLOSING: Self = Self::CLOSE_AFTER_REPLY.union(Self::CLOSE_ASAP);
    /// The poller gets no further output of the connection.
    pub(crate) const NO_OUTPUT: Self = Self::CLOSE_ASAP.union(Self::HUNG_UP);
    /// The input of the connection is not run as client requests.
    pub(crate) const NO_REQUESTS: Self = Self::CLOSING.union(Self::SLOT_PEER);
    /// The flags that stay fixed from the start to the end of a transaction or script. Otherwise some of its
    /// commands could run and others be refused.
    pub(crate) const UNIT: Self = Self::EXECUTING
        .union(Self::MAY_WRITE)
        .union(Self::DATA_IS_STALE);
    /// The current command gets no reply.
    pub(crate) const SILENT: Self = Self::REPLY_OFF
        .union(Self::REPLY_SKIP)
        .union(Self::LOSES_REPLY);
    /// The modes in which a command cannot take the fast path, and goes through all checks before it runs.
    pub(crate) const MODES: Self = Self::AUTH_REQUIRED
        .union(Self::MULTI)
        .union(Self::PUBSUB)
        .union(Self::MONITOR)
        .union(Self::BLOCKED)
        .union(Self::REPLY_OFF)
        .union(Self::REPLY_SKIP_NEXT)
        .union(Self::REPLY_SKIP)
        .union(Self::CLOSE_AFTER_REPLY)
        .union(Self::CLOSE_ASAP)
        .union(Self::REPLICA)
        .union(Self::OPERATOR)
        .union(Self::DISCOVERY)
        .union(Self::IMPORT_SOURCE)
        .union(Self::ABANDONED)
        .union(Self::OUTPUT_LOST)
        .union(Self::TESTED);
    /// If any of these flags is set, a command needs an extra check, or its keys must be remembered for CLIENT
    /// TRACKING.
    pub(crate) const SLOW_PATH: Self = Self::MODES
        .union(Self::CAPA_REDIRECT)
        .union(Self::RESTRICTED)
        .union(Self::IN_CLUSTER)
        .union(Self::TRACKING);
}
