//! Directives for the memory limit, eviction, expiry and lazy freeing.

use super::{COUNT, int, memory};
use crate::backend::{BackendName, Selector};
use crate::choice::{ExpiryCycle, choice};
use crate::directive::group;
use crate::eviction::{DatabasePolicies, PolicyParameters};
use crate::memory_limit::MemoryLimit;
use crate::setting::{Kind, Secret};

group! {
    /// The memory limit, eviction, expiry and lazy freeing.
    Memory at memory {
        /// Memory limit for the dataset; 0 means no limit. At the limit, the server evicts keys or refuses
        /// writes according to `maxmemory-policy`. With `tiered-store`, it first moves values to disk. `auto`
        /// uses 60% of the container's or machine's memory if persistence is on, because saving needs room
        /// for copies, and 80% otherwise.
        maxmemory: MemoryLimit = MemoryLimit { bytes: 0, is_auto: false },
        "maxmemory", Kind::OrAuto(&memory(0)), Mutable, Live;

        /// Which keys the server evicts at the memory limit: the least recently used (lru,
        /// exact-lru) or modified (lrm), the least frequently used (lfu, hyperbolic, tinylfu, wtinylfu), old keys that were not used
        /// again (clock, sieve, s3fifo, 2q, slru, arc, lirs), those with the fewest hits per byte (gdsf, lhd),
        /// those that expire soonest (ttl), or random ones. `allkeys` policies
        /// consider every key, `volatile` policies only keys with a TTL. `noeviction` evicts
        /// nothing and refuses writes.
        maxmemory_policy: BackendName = "noeviction".into(),
        "maxmemory-policy", Kind::Backend(Selector::MaxmemoryPolicy), Mutable, Live;

        /// Eviction policies for single databases, for example `0 noeviction 1 allkeys-s3fifo`. All other databases use
        /// `maxmemory-policy`. A write to any database evicts keys from the databases that allow it. Several lines in a
        /// file add up.
        maxmemory_policy_db: DatabasePolicies = DatabasePolicies::default(),
        "maxmemory-policy-db", Kind::List { shape: "pairs of database number and policy" }, Mutable, Live;

        /// Parameters of eviction policies, for example `2q.kin=0.1 2q.kout=0.5`. A name without a policy, such as `kin`,
        /// refers to the policies in use, and the server stores it with their names. The parameters also apply to
        /// `tiered-policy`. Several lines in a file add up.
        maxmemory_policy_parameters: PolicyParameters = PolicyParameters::default(),
        "maxmemory-policy-parameters", Kind::List { shape: "name=value or policy.name=value, for each parameter" }, Mutable, Live;

        /// How many random keys the server compares to find one to evict.
        maxmemory_samples: u32 = 5,
        "maxmemory-samples", int(1, i32::MAX as i64), Mutable, Live;

        /// How long an eviction may delay clients: 0 for the shortest time, 100 for as long as it needs.
        maxmemory_eviction_tenacity: u32 = 10,
        "maxmemory-eviction-tenacity", int(0, 100), Mutable, Live;

        /// How slowly the LFU counter of a key grows (LFU policies). A higher factor needs more
        /// accesses.
        lfu_log_factor: u32 = 10,
        "lfu-log-factor", COUNT, Mutable, Live;

        /// Number of idle minutes after which a key's LFU counter decreases by one (LFU policies); 0 turns
        /// decay off.
        lfu_decay_time_minutes: u32 = 1,
        "lfu-decay-time", COUNT, Mutable, Live;

        /// How active expiry finds expired keys that no client accesses: `ordered` removes them in the order
        /// of their expiry times; `sampled` checks random keys, so some expired keys stay longer.
        expiry_cycle: ExpiryCycle = ExpiryCycle::Ordered,
        "expiry-cycle", choice::<ExpiryCycle>(), Mutable, Live;

        /// The server extends every TTL by a random amount, up to this percentage, so that keys that are set
        /// together do not all expire at the same moment.
        expire_jitter_percent: u32 = 0,
        "expire-jitter", int(0, 100), Mutable, Live;

        /// How much CPU time the server spends on active expiry, which removes expired keys that no client accesses,
        /// from 1 to 10.
        active_expire_effort: u32 = 1,
        "active-expire-effort", int(1, 10), Mutable, Live;

        /// Whether a background thread frees the memory of evicted values.
        lazyfree_lazy_eviction: bool = false,
        "lazyfree-lazy-eviction", Kind::Bool, Mutable, Live;

        /// Whether a background thread frees the memory of expired values.
        lazyfree_lazy_expire: bool = false,
        "lazyfree-lazy-expire", Kind::Bool, Mutable, Live;

        /// Whether a background thread frees the memory of values that a command such as RENAME
        /// overwrites.
        lazyfree_lazy_server_del: bool = false,
        "lazyfree-lazy-server-del", Kind::Bool, Mutable, Live;

        /// Whether DEL frees memory in a background thread, as UNLINK does.
        lazyfree_lazy_user_del: bool = false,
        "lazyfree-lazy-user-del", Kind::Bool, Mutable, Live;

        /// Whether FLUSHALL and FLUSHDB free memory in a background thread when the client gives neither
        /// SYNC nor ASYNC.
        lazyfree_lazy_user_flush: bool = false,
        "lazyfree-lazy-user-flush", Kind::Bool, Mutable, Live;

        /// Whether the server uses idle time to finish rehashing.
        activerehashing: bool = true,
        "activerehashing", Kind::Bool, Mutable,
        Later("the table of keys grows in small steps and needs no idle time");

        /// Whether the server defragments memory. It moves values out of partly used pages in short time
        /// slices, so that it can release those pages.
        activedefrag: bool = true,
        "activedefrag", Kind::Bool, Mutable, Live;

        /// Defragmentation starts when at least this many bytes are lost to fragmentation.
        active_defrag_ignore_bytes: u64 = 10 << 20,
        "active-defrag-ignore-bytes", memory(1), Mutable, Live;

        /// Percentage of fragmentation at which defragmentation starts.
        active_defrag_threshold_lower: u32 = 10,
        "active-defrag-threshold-lower", int(0, 1000), Mutable, Live;

        /// Percentage of fragmentation at which defragmentation uses the most CPU time.
        active_defrag_threshold_upper: u32 = 100,
        "active-defrag-threshold-upper", int(0, 1000), Mutable, Live;

        /// Lowest percentage of CPU time that defragmentation uses.
        active_defrag_cycle_min: u32 = 1,
        "active-defrag-cycle-min", int(1, 99), Mutable, Live;

        /// Highest percentage of CPU time that defragmentation uses.
        active_defrag_cycle_max: u32 = 25,
        "active-defrag-cycle-max", int(1, 99), Mutable, Live;

        /// Microseconds that one step of defragmentation takes.
        active_defrag_cycle_us: u32 = 500,
        "active-defrag-cycle-us", int(0, 100_000), Mutable, Live;

        /// Defragmentation moves collections with more elements than this in several steps. Big collections are
        /// not moved at all yet.
        active_defrag_max_scan_fields: u64 = 1000,
        "active-defrag-max-scan-fields", int(1, i64::MAX), Mutable,
        Later("big collections stay where they are");

        /// Whether the allocator returns unused memory to the system in a background thread.
        jemalloc_bg_thread: bool = true,
        "jemalloc-bg-thread", Kind::Bool, Mutable,
        Later("the allocator returns memory without such a thread");

        /// Seed for hashing keys. Servers with the same version and seed return keys in the same order, so
        /// clients can continue a SCAN after a failover. Keep it secret, because an attacker who knows it can
        /// choose keys that slow the server down. If empty, the server picks a random seed at each start.
        /// With tiering, however, a start from a checkpoint or resume file keeps the previous seed. To
        /// replace a leaked seed in that case, set a new one once.
        hash_seed: Secret = Secret::default(),
        "hash-seed", Kind::Secret, StartOnly, Live;

        /// Whether SCAN and RANDOMKEY delete the expired keys that they encounter inside a transaction or
        /// script.
        lazyexpire_nested_arbitrary_keys: bool = true,
        "lazyexpire-nested-arbitrary-keys", Kind::Bool, Mutable,
        Later("they may delete such keys, and never return them"), Hidden;
    }
}
