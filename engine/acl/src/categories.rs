//! The categories of commands, which rules such as `+@read` name.

use dovetail_base::bit_set::bit_set;

bit_set! {
    /// ACL categories; names without the `@`.
    Categories: u32 {
        /// Commands on keys of any type.
        KEYSPACE = 0, "keyspace";
        /// Reads.
        READ = 1, "read";
        /// Writes.
        WRITE = 2, "write";
        /// Sets.
        SET = 3, "set";
        /// Sorted sets.
        SORTEDSET = 4, "sortedset";
        /// Lists.
        LIST = 5, "list";
        /// Hashes.
        HASH = 6, "hash";
        /// Strings.
        STRING = 7, "string";
        /// Arrays.
        ARRAY = 29, "array";
        /// Bitmaps.
        BITMAP = 8, "bitmap";
        /// HyperLogLogs.
        HYPERLOGLOG = 9, "hyperloglog";
        /// Geo.
        GEO = 10, "geo";
        /// Streams.
        STREAM = 11, "stream";
        /// Publish and subscribe.
        PUBSUB = 12, "pubsub";
        /// Administrative commands.
        ADMIN = 13, "admin";
        /// Fast.
        FAST = 14, "fast";
        /// All commands that are not in `@fast`.
        SLOW = 15, "slow";
        /// Commands that may block the client.
        BLOCKING = 16, "blocking";
        /// Commands that can harm the server or its data.
        DANGEROUS = 17, "dangerous";
        /// Connections.
        CONNECTION = 18, "connection";
        /// Transactions.
        TRANSACTION = 19, "transaction";
        /// Scripts.
        SCRIPTING = 20, "scripting";
        /// JSON documents.
        JSON = 21, "json";
        /// Bloom filters.
        BLOOM = 22, "bloom";
        /// Cuckoo filters.
        CUCKOO = 23, "cuckoo";
        /// Count-min sketches.
        CMS = 24, "cms";
        /// Top-k sketches.
        TOPK = 25, "topk";
        /// t-digests.
        TDIGEST = 26, "tdigest";
        /// Time series.
        TIMESERIES = 27, "timeseries";
        /// Search.
        SEARCH = 28, "search";
    }
}
