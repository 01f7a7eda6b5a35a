//! MEMORY: memory use of keys and of the server.

use super::accounting::{facts, memory_of_keys};
use crate::admin::{human, ratio, row};
use crate::client::SessionFlags;
use crate::ctx::{Caller as _, ServerCtx, ServerHandler, ServerSpec, container, help, server_spec};
use crate::stats::Gauge;
use crate::stats::key_trace::trace;
use dovetail_command::ctx::ProcessStats;
use dovetail_command::options::is;
use dovetail_command::rows::{ADMIN, ALL_SHARDS, PER_SHARD};
use dovetail_command::spec::Traits;
use dovetail_command::{CmdError, Flags, Group, KeyFlags, Keys, Options, Outcome};
use dovetail_dataset::keyspace::cold::{PageFetch, ReadMode, TieredKeyspace};
use dovetail_dataset::keyspace::{Db, Entry};
use dovetail_dataset::value::{Value, hash, object_in_memory, string};
use dovetail_memory::heap_bytes;
use dovetail_resp::{Args, Reply};

const fn sub(name: &'static str, cost: &'static str, run: ServerHandler) -> ServerSpec {
    server_spec(name, 2, run)
        .of(Group::Server, "4.0.0", cost)
        .tips(PER_SHARD)
}

pub(crate) const SPECS: &[ServerSpec] = &[container("memory", Group::Server, "4.0.0")
    .doc("", "Reports memory use.")
    .subcommands(&[
        sub("doctor", "O(1)", doctor).doc("", "Explains whether the use of memory looks healthy."),
        help(Group::Server, "4.0.0"),
        sub("malloc-stats", "Depends on the allocator", malloc_stats)
            .flags(Flags::LOADING)
            .doc("", "Returns the report of the allocator."),
        sub("purge", "Depends on the allocator", purge)
            .flags(Flags::LOADING)
            .tips(ALL_SHARDS)
            .doc("", "Returns unused memory to the system."),
        sub("stats", "O(1)", stats).doc("", "Returns detailed figures about memory use."),
        row("tiers", 3, "8.1.0", Flags::READONLY, tiers)
            .cost("O(N) where N is the number of pages of the value")
            .traits(Traits::IGNORES_VALUES)
            .keys(&[Keys::at(2, KeyFlags::RO)])
            .doc(
                "key",
                "Returns how many bytes of a key are in memory, and how many are only on disk. It reads nothing from disk.",
            ),
        row("trace", 3, "8.1.0", ADMIN, trace)
            .cost("O(N) where N is the number of accesses since the last call")
            .tips(PER_SHARD)
            .doc(
                "one-in",
                "Traces the uses of one in so many keys, without their names, and returns those since the last call.",
            ),
        row("usage", -3, "4.0.0", Flags::READONLY, usage)
            .cost("O(1)")
            .traits(Traits::IGNORES_VALUES)
            .keys(&[Keys::at(2, KeyFlags::RO)])
            .doc(
                "key [SAMPLES count]",
                "Returns the memory use of a key and its value, in bytes. A value that is only on disk does not count.",
            ),
    ])];

/// Memory use of the server by purpose, in bytes.
#[derive(Debug)]
pub(crate) struct Usage {
    /// In use now.
    used: u64,
    /// In use right after the start.
    pub(super) startup: u64,
    /// The highest use so far.
    pub(super) peak: u64,
    /// Connections and their buffers.
    pub(super) clients: u64,
    /// Connections between the nodes of a cluster, and their buffers.
    pub(super) links: u64,
    /// Memory in use for a short time, which does not count towards `maxmemory`: see
    /// `Ctx::transient_memory`.
    pub(super) transient: u64,
    /// The part of `transient` that clients hold. Unlike in `clients`, what they share counts once.
    client_buffers: u64,
    /// The buffers of a running snapshot; they are part of `transient`.
    snapshot: u64,
    /// The part of `links` that is not unsent output, and so not part of `transient`.
    link_state: u64,
    /// The buffers of the append-only file; they are part of `transient`.
    pub(super) log: u64,
    /// The replication backlog within its configured size; it is part of `transient`.
    pub(super) backlog: u64,
    /// The part of the backlog beyond its configured size, kept for replicas that lag; it is part of `transient`.
    pub(super) replicas: u64,
    /// The index of the store for cold values.
    pub(super) tiered_index: u64,
    /// The buffers of the store for cold values; they are part of `transient`.
    pub(super) tiered_buffers: u64,
    /// The tables of all databases with their indexes by hash slot, records excluded.
    tables: u64,
    /// The indexes by expire time of all databases.
    expire_times: u64,
    /// The Lua VM and the script cache.
    scripts: u64,
    /// The tracking table for client-side caching.
    pub(super) tracked_keys: u64,
    keys: u64,
    /// The unused space in the memory pages that the keyspace has allocated.
    idle: u64,
    /// Metrics of the allocator: allocated, active, resident, muzzy.
    pub(super) allocator: [u64; 4],
}

impl Usage {
    /// Splits the memory that the process uses by purpose.
    pub(crate) fn of(ctx: &ServerCtx<'_>, facts: &ProcessStats) -> Self {
        let stats = &ctx.server.stats;
        let sum =
            |measure: fn(&Db) -> usize| ctx.keyspace.iter().map(measure).sum::<usize>() as u64;
        let [allocated, active, resident, muzzy] = facts.allocator;

        // The keyspace allocates whole pages. Only the used part of them counts as allocated.
        let idle = sum(|db| db.store().idle_memory());
        let allocated = allocated.saturating_sub(idle);

        let aof_buffers =
            ctx.server.persistence.progress().buffer_memory + ctx.propagation.memory();
        let functions = &ctx.server.scripts.functions;
        let functions = functions.vm_memory() + functions.memory();
        let scripts =
            ctx.server.scripts.vm_memory() + ctx.server.scripts.cache_memory() + functions;

        // Changes beyond the backlog's size are kept only because replicas still need them.
        let changes = ctx.server.replication.backlog().memory() as u64;
        let spare = ctx.server.replication.backlog().spare_memory() as u64;
        let backlog = changes.min(ctx.server.replication.backlog_bytes(ctx.config) + spare);
        let transient = ctx.transient_memory();
        let tier = ctx.keyspace.tier();
        debug_assert!(
            aof_buffers as u64 + changes <= transient,
            "the log and the backlog are a part of the transient memory"
        );

        let clients = &ctx.server.clients;
        let bus = ctx.server.cluster.as_deref();
        let links = bus.map_or(0, |bus| bus.links_memory());

        Self {
            used: facts.used_memory,
            startup: stats.gauge(Gauge::StartupMemory),
            peak: stats.gauge(Gauge::PeakMemory).max(facts.used_memory),
            clients: clients.memory() as u64,
            links: links as u64,
            link_state: links.saturating_sub(clients.server_output_memory()) as u64,
            client_buffers: (clients.transient_memory() + ctx.host.tls_memory()) as u64,
            snapshot: (ctx.server.persistence.save_memory() + ctx.host.child_output_memory())
                as u64,
            transient,
            log: aof_buffers as u64,
            backlog,
            replicas: changes - backlog,
            tiered_index: tier.map_or(0, |tier| tier.sizes().index_memory),
            tiered_buffers: tier.map_or(0, |tier| tier.buffer_memory() as u64),
            tables: sum(|db| db.store().table_memory() + db.store().groups_memory()),
            expire_times: sum(|db| db.store().expire_times_memory()),
            scripts: scripts as u64,
            tracked_keys: ctx.server.tracking.read_keys().memory() as u64,
            keys: sum(Db::len),
            idle,
            allocator: [allocated, active, resident, muzzy],
        }
    }

    /// All memory that is not keys and values.
    pub(super) fn overhead(&self) -> u64 {
        self.startup
            + self.transient
            + self.tables
            + self.expire_times
            + self.tiered_index
            + self.scripts
            + self.tracked_keys
            + self.link_state
    }

    /// The memory of keys and values.
    pub(super) fn dataset(&self) -> u64 {
        self.used.saturating_sub(self.overhead())
    }

    /// The used memory, split by purpose. The names appear in INFO, and as label values in `/metrics`.
    pub(crate) fn purposes(&self) -> [(&'static str, u64); 14] {
        let replication = self.backlog + self.replicas;
        let connections = self.client_buffers + (self.links - self.link_state);
        let named = connections + self.log + replication + self.snapshot + self.tiered_buffers;
        [
            ("data", self.dataset()),
            ("key_index", self.tables),
            ("expiry_index", self.expire_times),
            ("tiered_index", self.tiered_index),
            ("tiered_buffers", self.tiered_buffers),
            ("clients", self.client_buffers),
            ("cluster_links", self.links),
            ("replication", replication),
            ("append_only_file", self.log),
            ("snapshot", self.snapshot),
            ("other_buffers", self.transient.saturating_sub(named)),
            ("scripts", self.scripts),
            ("tracked_keys", self.tracked_keys),
            ("startup", self.startup),
        ]
    }

    /// Four measures of fragmentation, each as a ratio and as a difference in bytes: active to allocated memory,
    /// resident to active memory, `rss` to resident memory, and `rss` to used memory.
    pub(super) fn excesses(&self, rss: u64) -> [(f64, i64); 4] {
        let [allocated, active, resident, _] = self.allocator;
        let pairs = [
            (active, allocated),
            (resident, active),
            (rss, resident),
            (rss, self.used),
        ];
        let difference = |large: u64, small: u64| large.cast_signed() - small.cast_signed();
        pairs.map(|(large, small)| (ratio(large, small), difference(large, small)))
    }

    /// The memory that the server has taken since its start.
    pub(super) fn since_startup(&self) -> u64 {
        self.used.saturating_sub(self.startup)
    }
}

fn doctor(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let facts = facts(ctx);
    let usage = Usage::of(ctx, &facts);
    let problems = ctx.server.stats.alerts().present().iter();
    let problems = problems.filter(|alert| alert.name.starts_with("tiered-"));
    let problems = problems.map(|alert| format!("* Tiering: {alert}\n"));
    let text = diagnosis(ctx, &usage, facts.rss, problems.collect()) + &where_values_are(ctx);
    ctx.reply.verbatim("txt", text.as_bytes());
    Ok(())
}

/// The last line of MEMORY DOCTOR if the server has a store for cold values; empty otherwise.
fn where_values_are(ctx: &ServerCtx<'_>) -> String {
    let Some(tier) = ctx.keyspace.tier() else {
        return String::new();
    };
    let cold = ctx.keyspace.cold_counts().cold;
    let keys: usize = ctx.keyspace.iter().map(Db::len).sum();
    let disk = human(tier.sizes().disk_bytes);
    let memory = human(memory_of_keys(ctx));
    format!(
        "The values of {cold} of {keys} keys are only on disk, where the files take {disk}. All keys and their tables \
         take about {memory} of memory. INFO tiered has more.\n"
    )
}

/// MEMORY DOCTOR gives no diagnosis if less memory than this is in use.
const SMALL_BYTES: u64 = 5 << 20;
/// MEMORY DOCTOR reports a peak that exceeds the current use by this factor.
const PEAK_RATIO: f64 = 1.5;
/// MEMORY DOCTOR reports resident memory that exceeds used memory by this factor.
const RSS_RATIO: f64 = 1.4;
/// MEMORY DOCTOR reports a ratio above this of active to allocated memory, resident to active, or RSS to resident.
const ALLOCATOR_RATIO: f64 = 1.1;
/// MEMORY DOCTOR ignores differences below this size.
const WASTE_BYTES: u64 = 10 << 20;
/// MEMORY DOCTOR reports connections that use more memory than this on average.
const CLIENT_BYTES: u64 = 200 << 10;
/// MEMORY DOCTOR reports a script cache with more scripts than this.
const SCRIPTS: usize = 1000;

/// The text of MEMORY DOCTOR. `lines` has the problems that are known already.
fn diagnosis(ctx: &ServerCtx<'_>, usage: &Usage, rss: u64, mut lines: String) -> String {
    if usage.used < SMALL_BYTES && lines.is_empty() {
        return "Too little memory is in use for a diagnosis.\n".to_owned();
    }

    let [allocated, active, resident, _] = usage.allocator;
    let exceeds = |large: u64, small: u64, most: f64| {
        ratio(large, small) > most && large.saturating_sub(small) > WASTE_BYTES
    };
    let remarks = [
        (
            ratio(usage.peak, usage.used) > PEAK_RATIO,
            "Peak: in the past much more memory was in use than now. The allocator may not have \
             returned it to the system yet; MEMORY PURGE may help.",
        ),
        (
            exceeds(rss, usage.used, RSS_RATIO),
            "Resident memory: the process holds much more memory than is in use. The reason is \
             fragmentation, or freed memory that the allocator keeps.",
        ),
        (
            exceeds(active, allocated, ALLOCATOR_RATIO),
            "Allocator: its pages have much free room between used blocks (fragmentation). New data \
             of the same sizes fills this room first.",
        ),
        (
            exceeds(resident, active, ALLOCATOR_RATIO),
            "Allocator: it keeps many unused pages. MEMORY PURGE returns them to the system.",
        ),
        (
            exceeds(rss, resident, ALLOCATOR_RATIO),
            "Process: much of the resident memory does not belong to the allocator.",
        ),
        (
            usage.clients > CLIENT_BYTES.saturating_mul(ctx.server.clients.len() as u64),
            "Clients: the buffers of connections are large. Look for clients with very large \
             requests or replies, or that do not read their replies; maxmemory-clients limits them.",
        ),
        (
            ctx.server.scripts.len() > SCRIPTS,
            "Scripts: there are very many, probably because the client generates their source. \
             Pass the changing parts as KEYS and ARGV instead.",
        ),
    ];

    let remarks = remarks.iter().filter(|(applies, _)| *applies);
    lines.extend(remarks.map(|(_, remark)| format!("* {remark}\n")));
    if lines.is_empty() {
        "The use of memory looks healthy.\n".to_owned()
    } else {
        lines
    }
}

fn malloc_stats(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let report = ctx.host.malloc_stats();
    ctx.reply.verbatim("txt", report.as_bytes());
    Ok(())
}

fn purge(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    ctx.keyspace.return_pages(usize::MAX);
    ctx.host.purge_memory();
    ctx.reply.ok();
    Ok(())
}

/// The map that MEMORY STATS replies with, while it is being written.
struct Figures<'a, 'r> {
    reply: &'a mut Reply<'r>,
    names: Vec<String>,
}

impl<'r> Figures<'_, 'r> {
    /// Writes the name of the next metric. The caller writes its value.
    fn field(&mut self, name: &str) -> &mut Reply<'r> {
        debug_assert!(
            self.names.iter().all(|known| known != name),
            "{name} is in the map twice"
        );
        self.names.push(name.to_owned());
        self.reply.field(name)
    }

    fn put(&mut self, name: &str, number: u64) {
        self.field(name).unsigned(number);
    }

    /// Writes the bytes of a database's hash table and of its indexes. Only a cluster node has an index by hash slot.
    fn put_tables(&mut self, index: usize, db: &Db) {
        let reply = self.field(&format!("db.{index}"));
        let store = db.store();
        let table = store.table_memory();
        let expire_times = store.expire_times_memory();
        let slots = store.groups_memory();
        reply.map(2 + usize::from(slots > 0));
        reply.field("overhead.hashtable.main").count(table);
        reply
            .field("overhead.hashtable.expires")
            .count(expire_times);
        if slots > 0 {
            reply.field("overhead.hashtable.slot-to-keys").count(slots);
        }
    }
}

/// `MEMORY STATS`: replies with a map from names to values, with the names of Redis.
fn stats(ctx: &mut ServerCtx<'_>, _args: &Args<'_>) -> Outcome {
    let facts = facts(ctx);
    let usage = Usage::of(ctx, &facts);

    let start = ctx.reply.position();
    let names = Vec::new();
    let reply = &mut ctx.reply;
    let mut out = Figures { reply, names };
    out.put("peak.allocated", usage.peak);
    out.put("total.allocated", usage.used);
    out.put("startup.allocated", usage.startup);
    out.put("replication.backlog", usage.backlog);
    out.put("clients.slaves", usage.replicas);
    out.put("clients.normal", usage.clients);
    out.put("cluster.links", usage.links);
    out.put("aof.buffer", usage.log);
    out.put("lua.caches", ctx.server.scripts.cache_memory() as u64);
    let functions = &ctx.server.scripts.functions;
    out.put("functions.caches", functions.memory() as u64);
    let machines = ctx.server.scripts.vm_memory() + functions.vm_memory();
    out.put("script.VMs", machines as u64);
    out.put("tracked.keys", usage.tracked_keys);

    if let Some(tier) = ctx.keyspace.tier() {
        out.put("tiered.index", usage.tiered_index);
        out.put("tiered.buffers", usage.tiered_buffers);
        out.put("tiered.cold-keys", ctx.keyspace.cold_counts().cold as u64);
        out.put("tiered.disk-bytes", tier.sizes().disk_bytes);
    }

    let all = ctx.keyspace.iter().enumerate();
    for (index, db) in all.filter(|(_, db)| !db.is_empty()) {
        out.put_tables(index, db);
    }

    out.put("pages.idle", usage.idle);
    out.put("overhead.total", usage.overhead());
    out.put("keys.count", usage.keys);
    let per_key = usage.since_startup().checked_div(usage.keys).unwrap_or(0);
    out.put("keys.bytes-per-key", per_key);
    out.put("dataset.bytes", usage.dataset());
    let of_dataset = ratio(usage.dataset(), usage.since_startup());
    out.field("dataset.percentage").double(100.0 * of_dataset);
    let of_peak = ratio(usage.used, usage.peak);
    out.field("peak.percentage").double(100.0 * of_peak);

    let [allocated, active, resident, muzzy] = usage.allocator;
    out.put("allocator.allocated", allocated);
    out.put("allocator.active", active);
    out.put("allocator.resident", resident);
    out.put("allocator.muzzy", muzzy);
    let names = [
        ("allocator-fragmentation", ".ratio"),
        ("allocator-rss", ".ratio"),
        ("rss-overhead", ".ratio"),
        ("fragmentation", ""),
    ];
    for ((name, suffix), (ratio, bytes)) in names.iter().zip(usage.excesses(facts.rss)) {
        out.field(&format!("{name}{suffix}")).double(ratio);
        out.field(&format!("{name}.bytes")).integer(bytes);
    }

    out.reply.map_since(start, out.names.len());
    Ok(())
}

/// `MEMORY USAGE key [SAMPLES count]`: replies with bytes, or null when the key does not exist.
/// Values keep a running total of their memory, so SAMPLES has no effect.
fn usage(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let mut options = Options::from(args, 3);
    while let Some(arg) = options.next() {
        if !is(arg, "samples") || options.integer()? < 0 {
            return Err(CmdError::Syntax);
        }
    }

    match memory_of_key(ctx, args.get(2)) {
        Some(bytes) => ctx.reply.count(bytes),
        None => ctx.reply.null(),
    }
    Ok(())
}

/// `MEMORY TIERS key`: replies with a map, or null when the key does not exist. `disk-bytes` is the size before compression.
fn tiers(ctx: &mut ServerCtx<'_>, args: &Args<'_>) -> Outcome {
    let Some(memory_bytes) = memory_of_key(ctx, args.get(2)) else {
        ctx.reply.null();
        return Ok(());
    };

    let key = ctx.key(args.get(2));
    let (mut disk_bytes, mut disk_pages) = (0, 0);
    if let Some(tier) = ctx.keyspace.tier().cloned() {
        if let Some(handle) = ctx.keyspace.peek_db(ctx.db).cold_handle(&key) {
            disk_bytes = tier.value_bytes(handle);
        } else if let Some(mut tiering) = TieredKeyspace::of(ctx.keyspace)
            && let Some(value) = tiering.paged_value(ctx.db, &key)
        {
            let mut cold = PageFetch::new(&tier, ReadMode::Measure);
            value.page_in(&mut cold);
            (disk_bytes, disk_pages) = (cold.missing_bytes, cold.missing);
        }
    }

    ctx.reply.map(3);
    ctx.reply.bulk(b"memory-bytes");
    ctx.reply.count(memory_bytes);
    ctx.reply.bulk(b"disk-bytes");
    ctx.reply.unsigned(disk_bytes);
    ctx.reply.bulk(b"disk-pages");
    ctx.reply.count(disk_pages);
    Ok(())
}

/// The bytes of memory of the key `name`, including the spare capacity of a string. `None` if it does not exist.
fn memory_of_key(ctx: &mut ServerCtx<'_>, name: &[u8]) -> Option<usize> {
    let is_tenant = ctx.session().user().is_some_and(|user| user.is_tenant());
    let key = ctx.key(name);
    let entry = ctx.keyspace.peek_db(ctx.db).peek(&key)?;

    // Whether a hash shares its field names would tell this user that others have hashes with the same names.
    if is_tenant
        && !entry.is_cold()
        && let Some(pairs) = hash::to_listpack(entry)
    {
        return Some(heap_bytes(name.len() + pairs.len()) + SHARE_BYTES_MAX);
    }

    let bytes = bytes_of(ctx.keyspace.peek_db(ctx.db), entry);
    let spare = match object_in_memory(entry) {
        Some(Value::String(text)) => {
            let len = text.len();
            // Editing a long string leaves spare capacity. Such a string also has a separate header
            // of `HEAD_BYTES`.
            match string_capacity(ctx, name) {
                Some(capacity) if capacity != len => {
                    heap_bytes(capacity) - heap_bytes(len) + heap_bytes(HEAD_BYTES)
                }
                _ => 0,
            }
        }
        _ => 0,
    };
    Some(bytes + spare)
}

/// MEMORY USAGE charges a key at most this many bytes of the hash table, and of the index by expire time. Otherwise
/// the first keys of a database would seem very large, because the table has room for many more.
const SHARE_BYTES_MAX: usize = 24;

/// Bytes of a key: its record, its boxed value, and its shares of the hash table, of the index by
/// expire time, and of the template with its field names.
pub(crate) fn bytes_of(db: &Db, entry: Entry<'_>) -> usize {
    let behind = object_in_memory(entry).map_or(0, Value::memory);
    let store = db.store();
    let share = |bytes: usize, keys: usize| (bytes / keys.max(1)).min(SHARE_BYTES_MAX);
    let expire_time = match entry.expire_time() {
        Some(_) => share(store.expire_times_memory(), store.with_ttl()),
        None => 0,
    };
    let table = store.table_memory() + store.groups_memory();
    let names = entry
        .template()
        .map_or(0, |id| store.templates().bytes_per_user(id));
    let bytes = entry.footprint() + behind + share(table, db.len()) + expire_time + names;
    debug_assert!(bytes > entry.key().len(), "the key alone needs more");
    bytes
}

/// The capacity of the long string at the key `arg`; see [`string::capacity`].
pub(crate) fn string_capacity(ctx: &mut ServerCtx<'_>, arg: &[u8]) -> Option<usize> {
    let conn = ctx.server.clients.get(ctx.conn);
    let touching = conn.is_none_or(|conn| !conn.session().has(SessionFlags::NO_TOUCH));
    // This must not update the access time of the key.
    ctx.keyspace.set_touching(false);
    let key = ctx.key(arg);
    let mut entry = ctx.keyspace.db(ctx.db).edit(&key);
    let room = entry.as_mut().and_then(string::capacity);
    ctx.keyspace.set_touching(touching);
    room
}

/// A string with spare capacity has a second allocation of this size, for its header.
const HEAD_BYTES: usize = 24;
