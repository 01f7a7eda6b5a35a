//! Directives for the compression of values in memory.

use crate::backend::{BackendName, Selector};
use crate::directive::group;
use crate::setting::Kind;

group! {
    /// Compression of values in memory.
    ValueCompression at compression {
        /// Algorithm that compresses strings and the inner nodes of lists and streams in memory. For strings,
        /// the server trains a dictionary on its own data. `zstd` saves more memory than `lz4`, but reads are
        /// slower and it must be included in the build. After a change, the server converts existing values in
        /// the background. See docs/operations/compression.md.
        backend: BackendName = BackendName::NONE.into(),
        "value-compression", Kind::Backend(Selector::Compressor), Mutable, Live;

        /// Strings below this size in bytes are not compressed.
        min_size: u32 = 128,
        "value-compression-min-size", Kind::Memory { low: 32, high: 2 << 10 }, Mutable, Live;

        /// Strings above this size in bytes are not compressed. Reading any part of a compressed string
        /// decompresses all of it, and other clients wait meanwhile.
        max_size: u32 = 64 << 10,
        "value-compression-max-size", Kind::Memory { low: 2 << 10, high: 256 << 10 }, Mutable, Live;

        /// Memory for uncompressed copies of frequently read strings. It counts towards `maxmemory`. With 0,
        /// every read decompresses its string.
        cache_size: u32 = 4 << 20,
        "value-compression-cache-size", Kind::Memory { low: 0, high: 256 << 20 }, Mutable, Live;

        /// For testing only. Compresses strings however short or incompressible they are, and replaces the
        /// dictionary as often as once a second.
        always: bool = false,
        "value-compression-always", Kind::Bool, Mutable, Live, Hidden;
    }
}
