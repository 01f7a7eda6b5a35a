//! Directives for keeping cold values on disk when memory is full.

use super::{MEMORY, int};
use crate::backend::{BackendName, Selector};
use crate::choice::{Compression, choice};
use crate::directive::group;
use crate::setting::{Kind, Text};

group! {
    /// Cold values on disk (tiering).
    Tiered at tiered {
        /// Whether the server keeps more data than fits in memory, by moving cold values to disk. `yes` changes
        /// four defaults: `tiered-store log`, `maxmemory auto`, `persistence-backend checkpoint` (unless you
        /// set `appendonly no`), and with checkpoints `save ""`. Keys always stay in memory. See
        /// docs/operations/tiering.md.
        enabled: bool = false,
        "tiering", Kind::Bool, StartOnly, Live;

        /// Where the server moves cold values when it reaches `maxmemory`, instead of evicting their keys.
        /// `log` is the built-in store, `redb` is for comparisons in builds that include it, and `none` keeps
        /// all values in memory. A store requires `maxmemory`. Unlike `tiering yes`, this directive leaves
        /// the persistence settings as they are.
        store: BackendName = BackendName::NONE.into(),
        "tiered-store", Kind::Backend(Selector::ColdStore), StartOnly, Live;

        /// Directory for the cold store; a relative path is resolved against `dir`. Use a local SSD. The
        /// store survives a restart only with `persistence-backend checkpoint`.
        dir: Text = Text::from("tiered"),
        "tiered-dir", Kind::PlainText, StartOnly, Live;

        /// Compression algorithm for cold values on disk. `zstd` saves more space than `lz4`, but uses
        /// several times as much CPU and must be included in the build. Values that would shrink by less than
        /// an eighth are stored uncompressed. Changing this setting affects only values written afterward.
        compression: Compression = Compression::Lz4,
        "tiered-compression", choice::<Compression>(), Mutable, Live;

        /// Maximum disk space for the cold store; 0 means no limit. About two thirds of it is available for
        /// values. At the limit, the server evicts keys or refuses writes according to `maxmemory-policy`.
        max_disk: u64 = 0,
        "tiered-max-disk", MEMORY, Mutable, Live;

        /// Strings and small collections below this size in bytes stay in memory, because moving them would
        /// save too little.
        min_value_size: u32 = 64,
        "tiered-min-value-size", int(0, 2048), StartOnly, Live;

        /// Page size for large collections. A list, stream, hash, set or sorted set of at least 4 pages and
        /// 16 KB, or of at least 32 pages, moves to and from disk page by page, and a command reads only the
        /// pages that it needs. Lists and streams use their nodes as pages. With 0, every value moves as a
        /// whole, except for time series with labels or rules.
        /// A string is split if it has at least 256 pages, or if it has at least 32 and commands use parts of it.
        page_size: u32 = 4096,
        "tiered-page-size", int(0, 1 << 20), Mutable, Live;

        /// Eviction policy used to choose which values move to disk. `auto` uses each database's eviction
        /// policy, or `wtinylfu` if that policy is `noeviction` or `volatile-ttl`.
        policy: BackendName = BackendName::AUTO.into(),
        "tiered-policy", Kind::Backend(Selector::TieredPolicy), Mutable, Live;

        /// For testing only. Moves all values to disk after every request, regardless of `maxmemory`.
        spill_all: bool = false,
        "tiered-spill-all", Kind::Bool, Mutable, Live, Hidden;
    }
}
