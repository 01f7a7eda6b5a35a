//! Directives for the sizes up to which values keep their compact encoding.

use super::{COUNT, LONG, MEMORY, int};
use crate::directive::group;
use crate::error::ConfigError;
use crate::setting::{Kind, Setting, Source};

/// The value of `array-slice-size`: a power of two.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceSize(u32);

impl SliceSize {
    /// The logarithm to the base 2.
    #[must_use]
    pub const fn exponent(self) -> u32 {
        self.0.trailing_zeros()
    }
}

impl Setting for SliceSize {
    fn parse(&self, kind: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        let size = self.0.parse(kind, argv, source)?;
        let error = ConfigError::Syntax("array-slice-size must be a power of two");
        size.is_power_of_two().then_some(Self(size)).ok_or(error)
    }

    fn render(&self, kind: &Kind) -> Vec<u8> {
        self.0.render(kind)
    }
}

group! {
    /// The sizes up to which values keep their compact encoding.
    Encodings at encodings {
        /// Maximum number of fields in a hash that uses the compact listpack encoding.
        hash_max_listpack_entries: u64 = 512,
        "hash-max-listpack-entries" | "hash-max-ziplist-entries", LONG, Mutable, Live;

        /// Maximum size in bytes of a field or value in a hash that uses the compact listpack encoding.
        hash_max_listpack_value: u64 = 64,
        "hash-max-listpack-value" | "hash-max-ziplist-value", MEMORY, Mutable, Live;

        /// Maximum size of each list node. A positive value limits the number of elements. The values -1 to
        /// -5 limit the size to 4, 8, 16, 32 and 64 KiB, respectively.
        list_max_listpack_size: i32 = -2,
        "list-max-listpack-size" | "list-max-ziplist-size",
        int(i32::MIN as i64, i32::MAX as i64), Mutable, Live;

        /// Number of nodes at each end of a list to leave uncompressed. All nodes in between are compressed,
        /// with the algorithm of `value-compression`, or with LZF if that is `none`. With 0, lists are compressed
        /// only if `value-compression` is on.
        list_compress_depth: u32 = 0,
        "list-compress-depth", COUNT, Mutable, Live;

        /// Maximum number of members in a set of integers that uses the compact intset encoding.
        set_max_intset_entries: u64 = 512,
        "set-max-intset-entries", LONG, Mutable, Live;

        /// Maximum number of members in a set that uses the compact listpack encoding.
        set_max_listpack_entries: u64 = 128,
        "set-max-listpack-entries", LONG, Mutable, Live;

        /// Maximum size in bytes of a member in a set that uses the compact listpack encoding.
        set_max_listpack_value: u64 = 64,
        "set-max-listpack-value", LONG, Mutable, Live;

        /// Maximum number of members in a sorted set that uses the compact listpack encoding.
        zset_max_listpack_entries: u64 = 128,
        "zset-max-listpack-entries" | "zset-max-ziplist-entries", LONG, Mutable, Live;

        /// Maximum size in bytes of a member in a sorted set that uses the compact listpack encoding.
        zset_max_listpack_value: u64 = 64,
        "zset-max-listpack-value" | "zset-max-ziplist-value", MEMORY, Mutable, Live;

        /// Maximum size in bytes of a HyperLogLog that uses the sparse encoding.
        hll_sparse_max_bytes: u64 = 3000,
        "hll-sparse-max-bytes", MEMORY, Mutable, Live;

        /// Maximum size of each stream node, in bytes; 0 means no limit.
        stream_node_max_bytes: u64 = 4096,
        "stream-node-max-bytes", MEMORY, Mutable, Live;

        /// Maximum number of entries per stream node; 0 means no limit.
        stream_node_max_entries: u64 = 100,
        "stream-node-max-entries", LONG, Mutable, Live;

        /// Number of seconds for which a stream remembers its producers' idempotent IDs (XADD with IDMP). A
        /// stream keeps the setting that was in effect when it got its first ID; use XCFGSET to change it.
        stream_idmp_duration: u32 = 100,
        "stream-idmp-duration", int(1, 86_400), Mutable, Live;

        /// Maximum number of idempotent IDs that a stream remembers per producer. A stream keeps the setting
        /// that was in effect when it got its first ID; use XCFGSET to change it.
        stream_idmp_maxsize: u32 = 100,
        "stream-idmp-maxsize", int(1, 10_000), Mutable, Live;

        /// Number of indexes per array slice, which must be a power of two. An existing array keeps the slice
        /// size it was created or loaded with.
        array_slice_size: SliceSize = SliceSize(4096),
        "array-slice-size", int(256, 65_536), Mutable, Live;

        /// A sparse array slice becomes dense when it holds more than this many elements. Sparse slices use
        /// no memory for gaps, while dense slices can look up an element without searching.
        array_sparse_kmax: u32 = 10,
        "array-sparse-kmax", int(0, 256), Mutable, Live;

        /// A dense array slice becomes sparse when it shrinks to this many elements, or to
        /// `array-sparse-kmax` if that is lower.
        array_sparse_kmin: u32 = 5,
        "array-sparse-kmin", int(0, 256), Mutable, Live;
    }
}
