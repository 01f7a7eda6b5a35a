//! The categories of commands, which rules such as `+@read` name.

use bitflags::bitflags;

bitflags! {
    /// ACL categories; names without the `@`.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    pub struct Categories: u32 {
        /// Commands on keys of any type.
        #[bitflags(flag_name = "keyspace")]
        const KEYSPACE = 1 << 0;
        /// Reads.
        #[bitflags(flag_name = "read")]
        const READ = 1 << 1;
        /// Writes.
        #[bitflags(flag_name = "write")]
        const WRITE = 1 << 2;
        /// Sets.
        #[bitflags(flag_name = "set")]
        const SET = 1 << 3;
        /// Sorted sets.
        #[bitflags(flag_name = "sortedset")]
        const SORTEDSET = 1 << 4;
        /// Lists.
        #[bitflags(flag_name = "list")]
        const LIST = 1 << 5;
        /// Hashes.
        #[bitflags(flag_name = "hash")]
        const HASH = 1 << 6;
        /// Strings.
        #[bitflags(flag_name = "string")]
        const STRING = 1 << 7;
        /// Arrays.
        #[bitflags(flag_name = "array")]
        const ARRAY = 1 << 29;
        /// Bitmaps.
        #[bitflags(flag_name = "bitmap")]
        const BITMAP = 1 << 8;
        /// HyperLogLogs.
        #[bitflags(flag_name = "hyperloglog")]
        const HYPERLOGLOG = 1 << 9;
        /// Geo.
        #[bitflags(flag_name = "geo")]
        const GEO = 1 << 10;
        /// Streams.
        #[bitflags(flag_name = "stream")]
        const STREAM = 1 << 11;
        /// Publish and subscribe.
        #[bitflags(flag_name = "pubsub")]
        const PUBSUB = 1 << 12;
        /// Administrative commands.
        #[bitflags(flag_name = "admin")]
        const ADMIN = 1 << 13;
        /// Fast.
        #[bitflags(flag_name = "fast")]
        const FAST = 1 << 14;
        /// All commands that are not in `@fast`.
        #[bitflags(flag_name = "slow")]
        const SLOW = 1 << 15;
        /// Commands that may block the client.
        #[bitflags(flag_name = "blocking")]
        const BLOCKING = 1 << 16;
        /// Commands that can harm the server or its data.
        #[bitflags(flag_name = "dangerous")]
        const DANGEROUS = 1 << 17;
        /// Connections.
        #[bitflags(flag_name = "connection")]
        const CONNECTION = 1 << 18;
        /// Transactions.
        #[bitflags(flag_name = "transaction")]
        const TRANSACTION = 1 << 19;
        /// Scripts.
        #[bitflags(flag_name = "scripting")]
        const SCRIPTING = 1 << 20;
        /// JSON documents.
        #[bitflags(flag_name = "json")]
        const JSON = 1 << 21;
        /// Bloom filters.
        #[bitflags(flag_name = "bloom")]
        const BLOOM = 1 << 22;
        /// Cuckoo filters.
        #[bitflags(flag_name = "cuckoo")]
        const CUCKOO = 1 << 23;
        /// Count-min sketches.
        #[bitflags(flag_name = "cms")]
        const CMS = 1 << 24;
        /// Top-k sketches.
        #[bitflags(flag_name = "topk")]
        const TOPK = 1 << 25;
        /// t-digests.
        #[bitflags(flag_name = "tdigest")]
        const TDIGEST = 1 << 26;
        /// Time series.
        #[bitflags(flag_name = "timeseries")]
        const TIMESERIES = 1 << 27;
        /// Search.
        #[bitflags(flag_name = "search")]
        const SEARCH = 1 << 28;
    }
}
