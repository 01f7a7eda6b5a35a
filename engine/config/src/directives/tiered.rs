//! Directives for keeping cold values on disk when memory is full.

use super::{MEMORY, int};
use crate::backend::{BackendName, Selector};
use crate::choice::{Compression, choice};
use crate::directive::group;
use crate::setting::{Kind, Text};

group! {
    /// Cold values on disk (tiering).
    Tiered at tiered {
        /// Where the server keeps cold values when `maxmemory` is reached, instead of evicting their keys:
        /// `log` (its own files), `redb` (a library, if the server was built with it), or
        /// `none`, which keeps all values in memory. Keys always stay in memory. It needs `maxmemory`;
        /// docs/operations/tiering.md explains the rest.
        store: BackendName = BackendName::NONE.into(),
        "tiered-store", Kind::Backend(Selector::ColdStore), StartOnly, Live;

        /// The directory for the files of cold values; a relative name is in `dir`. Use a local SSD. These
        /// files outlive a crash only with `persistence-backend checkpoint`.
        dir: Text = Text::from("tiered"),
        "tiered-dir", Kind::PlainText, StartOnly, Live;

        /// How cold values are compressed on disk. `zstd` saves more space than `lz4`, takes several times the CPU
        /// time, and needs a server that was built with it. Values that shrink by less than an eighth are stored as
        /// they are. A change applies to the values that are written from then on.
        compression: Compression = Compression::Lz4,
        "tiered-compression", choice::<Compression>(), Mutable, Live;

        /// The maximum space for cold values on disk; 0 is no limit. About two thirds of it hold values. At
        /// this limit the server evicts keys or refuses writes, as `maxmemory-policy` says.
        max_disk: u64 = 0,
        "tiered-max-disk", MEMORY, Mutable, Live;

        /// Strings and small collections of fewer bytes stay in memory, because moving them would free too little.
        min_value_size: u32 = 64,
        "tiered-min-value-size", int(0, 2048), StartOnly, Live;

        /// A list, stream, hash or set of 32 such pages or more moves to disk and back in pages, and a command reads only those
        /// that it needs. The pages of lists and streams are their nodes. With 0, each value moves as a whole,
        /// except for a time series with labels or rules.
        page_size: u32 = 4096,
        "tiered-page-size", int(0, 1 << 20), Mutable, Live;

        /// The eviction policy that chooses the values to move to disk. `auto` takes the eviction policy of
        /// each database, or `wtinylfu` if that is `noeviction` or `volatile-ttl`.
        policy: BackendName = BackendName::AUTO.into(),
        "tiered-policy", Kind::Backend(Selector::TieredPolicy), Mutable, Live;

        /// For tests: the server moves all values to disk after each request, whatever `maxmemory` is.
        spill_all: bool = false,
        "tiered-spill-all", Kind::Bool, Mutable, Live, Hidden;
    }
}
