//! Directives for the memory limit, eviction, expiry and lazy freeing.

use super::{COUNT, int, memory};
use crate::backend::{BackendName, Selector};
use crate::choice::{ExpiryCycle, choice};
use crate::directive::group;
use crate::eviction::DatabasePolicies;
use crate::memory_limit::MemoryLimit;
use crate::setting::{Kind, Secret};

group! {
    /// The memory limit, eviction, expiry and lazy freeing.
    Memory at memory {
        /// Memory limit for the dataset; 0 means no limit. At the limit, the server evicts keys or refuses
        /// writes according to `maxmemory-policy`. With `tiered-store`, it first moves values to disk. `auto`
        /// uses 60% of the container's or machine's memory if persistence is on, because saving needs room
        /// for copies, or with less than 384 MB. Otherwise it is 80%.
        maxmemory: MemoryLimit = MemoryLimit { bytes: 0, is_auto: false },
        "maxmemory", Kind::OrAuto(&memory(0)), Mutable, Live;

        /// Which keys to evict when the memory limit is reached. Policies can evict the least recently used
        /// keys (lru, exact-lru), the least recently modified (lrm), the least frequently used (lfu,
        /// hyperbolic, tinylfu, wtinylfu), old keys that have not been reused (clock, sieve, s3fifo, 2q,
        /// slru, arc, lirs), keys with the fewest hits per byte (gdsf, lhd), keys closest to expiry (ttl), or
        /// random keys. `allkeys` policies consider every key, while `volatile` policies consider only keys
        /// with a TTL. `noeviction` refuses writes instead of evicting.
        maxmemory_policy: BackendName = "noeviction".into(),
        "maxmemory-policy", Kind::Backend(Selector::MaxmemoryPolicy), Mutable, Live;

        /// Per-database eviction policies, for example `0 noeviction 1 allkeys-s3fifo`. Databases that are
        /// not listed use `maxmemory-policy`. A write to any database can evict keys from every database that
        /// allows eviction. Multiple lines in a file are combined.
        maxmemory_policy_db: DatabasePolicies = DatabasePolicies::default(),
        "maxmemory-policy-db", Kind::List { shape: "pairs of database number and policy" }, Mutable, Live;

        /// Number of random keys to sample when choosing a key to evict.
        maxmemory_samples: u32 = 5,
        "maxmemory-samples", int(1, i32::MAX as i64), Mutable, Live;

        /// How long eviction is allowed to delay clients. 0 minimizes latency, and 100 lets eviction run for
        /// as long as it needs.
        maxmemory_eviction_tenacity: u32 = 10,
        "maxmemory-eviction-tenacity", int(0, 100), Mutable, Live;

        /// Controls how quickly a key's counter grows under the LFU policies. The higher the factor, the more
        /// accesses it takes to increase the counter.
        lfu_log_factor: u32 = 10,
        "lfu-log-factor", COUNT, Mutable, Live;

        /// Under the LFU policies, a key's counter decreases by one after this many idle minutes. 0 disables
        /// decay.
        lfu_decay_time_minutes: u32 = 1,
        "lfu-decay-time", COUNT, Mutable, Live;

        /// How active expiry finds expired keys that are never accessed. `ordered` removes them in order of
        /// expiry time. `sampled` checks random keys, so some expired keys linger.
        expiry_cycle: ExpiryCycle = ExpiryCycle::Ordered,
        "expiry-cycle", choice::<ExpiryCycle>(), Mutable, Live;

        /// The server extends every TTL by a random amount, up to this percentage, so that keys that are set
        /// together do not all expire at the same moment.
        expire_jitter_percent: u32 = 0,
        "expire-jitter", int(0, 100), Mutable, Live;

        /// How much CPU time to spend on active expiry, on a scale from 1 to 10. Active expiry removes
        /// expired keys that are never accessed.
        active_expire_effort: u32 = 1,
        "active-expire-effort", int(1, 10), Mutable, Live;

        /// Whether to free evicted values in a background thread.
        lazyfree_lazy_eviction: bool = false,
        "lazyfree-lazy-eviction", Kind::Bool, Mutable, Live;

        /// Whether to free expired values in a background thread.
        lazyfree_lazy_expire: bool = false,
        "lazyfree-lazy-expire", Kind::Bool, Mutable, Live;

        /// Whether values overwritten by commands such as RENAME are freed in a background thread.
        lazyfree_lazy_server_del: bool = false,
        "lazyfree-lazy-server-del", Kind::Bool, Mutable, Live;

        /// Whether DEL frees memory in a background thread, as UNLINK does.
        lazyfree_lazy_user_del: bool = false,
        "lazyfree-lazy-user-del", Kind::Bool, Mutable, Live;

        /// Whether FLUSHALL and FLUSHDB free memory in a background thread when neither SYNC nor ASYNC is
        /// specified.
        lazyfree_lazy_user_flush: bool = false,
        "lazyfree-lazy-user-flush", Kind::Bool, Mutable, Live;

        /// Whether the server uses idle time to finish rehashing.
        activerehashing: bool = true,
        "activerehashing", Kind::Bool, Mutable,
        Ignored("the key table grows incrementally and needs no idle time");

        /// Whether the server defragments memory. It moves values out of partly used pages in short time
        /// slices, so that it can release those pages.
        activedefrag: bool = true,
        "activedefrag", Kind::Bool, Mutable, Live;

        /// Defragmentation starts when at least this many bytes are lost to fragmentation.
        active_defrag_ignore_bytes: u64 = 10 << 20,
        "active-defrag-ignore-bytes", memory(1), Mutable, Live;

        /// Fragmentation percentage at which defragmentation starts.
        active_defrag_threshold_lower: u32 = 10,
        "active-defrag-threshold-lower", int(0, 1000), Mutable, Live;

        /// Fragmentation percentage at which defragmentation runs at maximum effort.
        active_defrag_threshold_upper: u32 = 100,
        "active-defrag-threshold-upper", int(0, 1000), Mutable, Live;

        /// Minimum percentage of CPU time to spend on defragmentation.
        active_defrag_cycle_min: u32 = 1,
        "active-defrag-cycle-min", int(1, 99), Mutable, Live;

        /// Maximum percentage of CPU time to spend on defragmentation.
        active_defrag_cycle_max: u32 = 25,
        "active-defrag-cycle-max", int(1, 99), Mutable, Live;

        /// Duration of each defragmentation step, in microseconds. Steps are longer on a saturated server, so that
        /// defragmentation still gets its percentage of CPU time.
        active_defrag_cycle_us: u32 = 500,
        "active-defrag-cycle-us", int(0, 100_000), Mutable, Live;

        /// Collections with more elements than this are defragmented in several steps.
        active_defrag_max_scan_fields: u64 = 1000,
        "active-defrag-max-scan-fields", int(1, i64::MAX), Mutable,
        Ignored("every collection is defragmented in steps, which `active-defrag-cycle-us` limits");

        /// Whether the allocator returns unused memory to the system in a background thread.
        jemalloc_bg_thread: bool = true,
        "jemalloc-bg-thread", Kind::Bool, Mutable,
        Ignored("the build decides this, and the default build for Linux with glibc has such a thread");

        /// Seed for hashing keys. Servers with the same version and seed return keys in the same order, so a
        /// SCAN can move between them. If empty, the server takes the seed of the snapshot that it loads, from
        /// disk or from its primary, and otherwise a random one. Keep it secret, because an attacker who
        /// knows it can choose keys that slow the server down. Set it to replace a seed that has leaked with a snapshot.
        hash_seed: Secret = Secret::default(),
        "hash-seed", Kind::Secret, StartOnly, Live;

        /// Whether SCAN and RANDOMKEY delete the expired keys that they encounter inside a transaction or
        /// script.
        lazyexpire_nested_arbitrary_keys: bool = true,
        "lazyexpire-nested-arbitrary-keys", Kind::Bool, Mutable,
        Ignored("they may delete such keys, and never return them"), Hidden;
    }
}
