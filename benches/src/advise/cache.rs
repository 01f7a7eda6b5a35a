//! What the advice needs to know about a cache apart from its traffic: its settings, and where its memory goes.

use crate::sweep;
use anyhow::{Context as _, Result, bail, ensure};
use dovetail_seam::eviction::{NO_EVICTION, Scope, maxmemory_policies};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;

use super::peer_policies;
use crate::benchmarks::miss_ratio::replay::{Policy, Settings};
use crate::load::{Client, Fields};
use crate::parameters::{owned, rounded_down};
use crate::plugins;

/// The policies of all versions of Redis and Valkey that have `MEMORY USAGE`.
const PEER_POLICIES: [&str; 7] = [
    "allkeys-lru",
    "allkeys-lfu",
    "allkeys-random",
    "volatile-lru",
    "volatile-lfu",
    "volatile-random",
    "volatile-ttl",
];
/// Redis has these since version 8.6.
const LRM_POLICIES: [&str; 2] = ["allkeys-lrm", "volatile-lrm"];
/// About the memory of an empty Redis with some clients.
const TYPICAL_FIXED_BYTES: u64 = 1 << 20;
/// The number of random keys that are measured.
const CENSUS_KEYS: u64 = 1000;
/// `MEMORY USAGE` leaves out a key's share of the hash tables, which is never more than this.
const OVERHEAD_MAX: f64 = 64.0;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Directive {
    /// `maxmemory-policy`.
    ForServer,
    /// `maxmemory-policy-db`, at least for some databases.
    PerDatabase,
}

#[derive(Clone, Debug)]
pub(crate) struct Cache {
    /// Such as "Redis 8.8.0 at redis://host:6379".
    pub(crate) name: String,
    pub(crate) is_dovetail: bool,
    /// 0 for no limit.
    pub(crate) maxmemory: u64,
    /// The directive that sets `policy`.
    pub(crate) directive: Directive,
    /// The databases that evict nothing, although others do.
    pub(crate) protected: Vec<u32>,
    /// The policy of the other databases.
    pub(crate) policy: String,
    /// The values that it can take.
    pub(super) known_policies: Vec<String>,
    pub(super) settings: Settings,
    /// The memory that the other sizes are compared with: `maxmemory` if the cache is full, or else the memory in use.
    pub(crate) memory: u64,
    /// The memory that counts towards `maxmemory`, and by how many bytes a second it has grown during the observation.
    pub(crate) used: u64,
    pub(crate) growth: f64,
    /// The part of the memory that does not hold keys that may be evicted.
    pub(crate) fixed: u64,
    /// The bytes that each key takes beyond its `MEMORY USAGE`.
    pub(super) overhead: u32,
    /// Whether the server has ever evicted a key.
    pub(crate) has_evicted: bool,
    /// How many commands the server has refused for lack of memory.
    pub(super) refused_writes: u64,
    has_permanent_keys: bool,
    /// What the user should know about the server.
    pub(crate) notes: Vec<String>,
}

impl Cache {
    /// A full cache of which only the settings are known. It is taken for Redis, unless only Dovetail has its policy.
    pub(super) fn assumed(maxmemory: u64, policy: &str) -> Result<Self> {
        let all = maxmemory_policies(plugins::backends().eviction_policies());
        ensure!(
            all.iter().any(|known| known == policy),
            "--policy must be one of {}",
            all.join(", ")
        );
        ensure!(
            maxmemory > TYPICAL_FIXED_BYTES,
            "--maxmemory leaves no room for keys: an empty server takes about 1 MB"
        );

        let is_dovetail = policy != NO_EVICTION
            && !PEER_POLICIES.contains(&policy)
            && !LRM_POLICIES.contains(&policy);
        Ok(Self {
            name: "The recorded server".to_owned(),
            is_dovetail,
            maxmemory,
            directive: Directive::ForServer,
            protected: Vec::new(),
            policy: policy.to_owned(),
            known_policies: if is_dovetail {
                all
            } else {
                owned(&PEER_POLICIES)
            },
            settings: Settings::DEFAULT,
            memory: maxmemory,
            used: maxmemory,
            growth: 0.0,
            fixed: TYPICAL_FIXED_BYTES,
            overhead: 0,
            has_evicted: true,
            refused_writes: 0,
            has_permanent_keys: true,
            notes: Vec::new(),
        })
    }

    /// Asks the server at `address`, and measures some random keys. Fails if the simulation cannot model the server.
    pub(super) fn inspect(client: &mut Client, address: &str) -> Result<Self> {
        let info = client.info("default")?;
        let (policy, protected) = evicting_policy(&info)?;
        ensure!(
            info.field("mem_tiered_index").is_none(),
            "the server moves values to disk (tiering), which advise does not simulate"
        );

        let is_dovetail = info.field("dovetail_version").is_some();
        let maxmemory = info.integer("maxmemory")?;
        let mut cache = Self {
            name: format!(
                "{} at {address}",
                crate::report::capital(&client.product_version())
            ),
            is_dovetail,
            maxmemory,
            directive: if info.0.contains("maxmemory_policy_db") {
                Directive::PerDatabase
            } else {
                Directive::ForServer
            },
            protected,
            policy: policy.to_owned(),
            known_policies: known_policies(client, &info)?,
            settings: Settings::DEFAULT,
            memory: maxmemory,
            used: maxmemory,
            growth: 0.0,
            fixed: 0,
            overhead: 0,
            has_evicted: info.integer("evicted_keys")? > 0,
            refused_writes: info
                .field("errorstat_OOM")
                .and_then(|text| text.strip_prefix("count=")?.parse().ok())
                .unwrap_or(0),
            has_permanent_keys: databases(&info).iter().any(|db| db.keys > db.expiring),
            notes: Vec::new(),
        };
        cache.simulated(cache.baseline())?;
        cache.read_settings(client)?;
        cache.account_for_memory(client, &info)?;

        if info.field("cluster_enabled") == Some("1") {
            cache
                .notes
                .push("The figures are for this node of the cluster alone.".to_owned());
        }
        if info.field("role") == Some("slave") {
            bail!(
                "the server is a replica, which evicts only what its primary evicts: watch the primary"
            );
        }
        Ok(cache)
    }

    /// Fails if the server has refused writes since `earlier`, because it had no key that it may evict. The keys that it
    /// has not stored would look as if they missed at any size.
    pub(super) fn ensure_no_refusals_since(&self, earlier: &Self) -> Result<()> {
        let refused = self.refused_writes.saturating_sub(earlier.refused_writes);
        ensure!(
            refused == 0 || self.policy.starts_with(Scope::AllKeys.prefix()),
            "the server is full and has refused {refused} writes (OOM), because {} leaves it no key to evict. Raise maxmemory, \
             or delete keys that you no longer need. Then run advise again",
            self.policy
        );
        Ok(())
    }

    fn read_settings(&mut self, client: &mut Client) -> Result<()> {
        let mut get = |name: &str| {
            let reply = client.ask(&["CONFIG", "GET", name])?;
            anyhow::Ok(reply.elements().get(1).map(Value::text))
        };
        let mut defaults = Vec::new();
        for (name, value) in [
            ("maxmemory-samples", &mut self.settings.samples),
            ("lfu-log-factor", &mut self.settings.log_factor),
            ("lfu-decay-time", &mut self.settings.decay_minutes),
        ] {
            match get(name)?.and_then(|text| text.parse().ok()) {
                Some(number) => *value = number,
                // Managed services often refuse CONFIG.
                None => defaults.push(name),
            }
        }
        if get(sweep::DIRECTIVE)?.is_some_and(|text| !text.is_empty()) {
            defaults.push(sweep::DIRECTIVE);
        }

        if !defaults.is_empty() {
            let names = defaults.join(", ");
            self.notes
                .push(format!("The simulation uses the defaults of {names}."));
        }
        Ok(())
    }

    /// Divides the memory in use into a part that grows with the keys, and one that does not.
    fn account_for_memory(&mut self, client: &mut Client, info: &Fields) -> Result<()> {
        let field = |name| info.integer(name).unwrap_or(0) as f64;
        let used = info.integer("used_memory")? as f64 - field("mem_not_counted_for_evict");
        self.used = bytes(used);
        // The keys of a full cache can have expired since the last eviction, so half of the limit is enough.
        if self.maxmemory == 0 || !self.has_evicted || used < 0.5 * self.maxmemory as f64 {
            self.memory = bytes(used);
        }

        let census = Census::take(client, info, self)?;
        let clients = if self.is_dovetail {
            0.0
        } else {
            field("mem_clients_normal")
        };
        let known = field("used_memory_startup") + clients;
        let without_policy = used - field("mem_eviction_policy");
        let per_key = (without_policy - known) / census.keys.max(1.0);
        let overhead = (per_key - census.mean).clamp(0.0, OVERHEAD_MAX);
        // The rest, such as scripts and backlogs, counts only where the census cannot have missed it.
        let at_most_for_keys = census.keys * (census.mean + census.margin + overhead);
        let permanent = census.permanent_keys * (census.permanent_mean + overhead);
        self.fixed = bytes(known.max(without_policy - at_most_for_keys) + permanent);
        self.overhead = rounded_down(overhead.round());
        Ok(())
    }

    /// The keys that the server may evict. For a server that evicts none, the advice considers all.
    pub(crate) fn scope(&self) -> Scope {
        if self.policy.starts_with(Scope::Volatile.prefix()) {
            Scope::Volatile
        } else {
            Scope::AllKeys
        }
    }

    /// The policy that stands for the present one in the simulation.
    pub(crate) fn baseline(&self) -> &str {
        if self.policy == NO_EVICTION {
            PEER_POLICIES[0]
        } else {
            &self.policy
        }
    }

    /// Whether the baseline evicts in the order of the idle times.
    pub(super) fn is_lru(&self) -> bool {
        matches!(
            self.baseline().split_once('-'),
            Some((_, "lru" | "exact-lru"))
        )
    }

    /// The policies to compare, starting with the baseline. None of them evicts keys that the present one protects.
    pub(super) fn candidates(&self) -> Vec<String> {
        let is_comparable = |name: &&String| {
            let has_scope = name.starts_with(self.scope().prefix())
                || (*name == "volatile-ttl" && !self.has_permanent_keys);
            has_scope && *name != self.baseline() && self.simulated(name).is_ok()
        };
        let others = self.known_policies.iter().filter(is_comparable).cloned();
        std::iter::once(self.baseline().to_owned())
            .chain(others)
            .collect()
    }

    /// The model of the policy `name` of this server.
    pub(super) fn simulated(&self, name: &str) -> Result<Policy> {
        Ok(match Policy::named(name)? {
            Policy::Served(entry, scope) if !self.is_dovetail => {
                Policy::Served(peer_policies::entry(entry.name).unwrap_or(entry), scope)
            }
            policy => policy,
        })
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the cast saturates"
)]
pub(super) fn bytes(amount: f64) -> u64 {
    amount as u64
}

/// The policy of the databases that evict, and the numbers of those that have keys and do not.
fn evicting_policy(info: &Fields) -> Result<(&str, Vec<u32>)> {
    let default = info.field("maxmemory_policy");
    let default = default.context("the server does not report a maxmemory-policy")?;
    let (mut policies, mut protected) = (Vec::new(), Vec::new());
    for db in databases(info) {
        let own = info.field(&format!("maxmemory_policy_db{}", db.number));
        match own.unwrap_or(default) {
            NO_EVICTION => protected.push(db.number),
            policy => policies.push(policy),
        }
    }

    policies.dedup();
    match policies[..] {
        [] if protected.is_empty() => Ok((default, Vec::new())),
        [] => Ok((NO_EVICTION, Vec::new())),
        [policy] => Ok((policy, protected)),
        _ => bail!(
            "the databases evict with different policies (maxmemory-policy-db), and advise can simulate only one"
        ),
    }
}

fn known_policies(client: &mut Client, info: &Fields) -> Result<Vec<String>> {
    if info.field("dovetail_version").is_some() {
        let reply = client.ask(&["CONFIG", "INFO", "maxmemory-policy"])?;
        let fields = reply.elements().first().map_or(&[][..], Value::elements);
        let values = fields
            .as_chunks::<2>()
            .0
            .iter()
            .find(|pair| pair[0].text() == "values");
        return Ok(match values {
            Some(pair) => pair[1].text().split(' ').map(str::to_owned).collect(),
            None => maxmemory_policies(dovetail_backends::eviction::POLICIES),
        });
    }

    let version = info.field("redis_version").unwrap_or_default().split('.');
    let version: Vec<u32> = version.filter_map(|part| part.parse().ok()).collect();
    let mut names = owned(&PEER_POLICIES);
    if version[..] >= [8, 6][..] {
        names.extend(owned(&LRM_POLICIES));
    }
    Ok(names)
}

/// A line of `INFO keyspace`.
pub(super) struct Database {
    pub(super) number: u32,
    pub(super) keys: u64,
    pub(super) expiring: u64,
}

pub(super) fn databases(info: &Fields) -> Vec<Database> {
    let parse = |line: &str| {
        let (number, counts) = line.strip_prefix("db")?.split_once(':')?;
        let count = |name| {
            counts
                .split(',')
                .find_map(|pair| pair.strip_prefix(name)?.parse().ok())
        };
        Some(Database {
            number: number.parse().ok()?,
            keys: count("keys=")?,
            expiring: count("expires=")?,
        })
    };
    info.0.lines().filter_map(parse).collect()
}

/// What a server has reported about a key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Measurement {
    /// 0 if the key does not exist.
    pub(super) bytes: u32,
    /// The reply of PTTL, if it was asked for.
    pub(super) ttl_ms: Option<i64>,
}

impl Measurement {
    /// Whether the key is known to have no TTL.
    pub(super) fn is_permanent(self) -> bool {
        self.ttl_ms == Some(-1)
    }
}

/// Sends requests to one database. The pipelines are short, because their buffers take memory from the cache.
pub(super) fn ask_each(
    client: &mut Client,
    db: u32,
    requests: &[Vec<&[u8]>],
) -> Result<Vec<Value>> {
    // A cluster refuses SELECT in some versions, and has only database 0.
    if db != 0 {
        client.call(&["SELECT", &db.to_string()])?;
    }
    let mut replies = Vec::new();
    for chunk in requests.chunks(256) {
        let mut pipeline = Vec::new();
        for request in chunk {
            write_request(request, &mut pipeline);
        }
        client.send_requests(&pipeline)?;
        for _ in chunk {
            replies.push(client.answer()?);
        }
    }
    if db != 0 {
        client.call(&["SELECT", "0"])?;
    }
    Ok(replies)
}

/// Measures keys of one database, each with or without its TTL. This does not count as a use of them for eviction.
pub(super) fn measure(
    client: &mut Client,
    db: u32,
    keys: &[(&[u8], bool)],
) -> Result<Vec<Measurement>> {
    let mut requests = Vec::new();
    for &(name, wants_ttl) in keys {
        requests.push(vec![&b"MEMORY"[..], b"USAGE", name]);
        if wants_ttl {
            requests.push(vec![&b"PTTL"[..], name]);
        }
    }

    let replies = ask_each(client, db, &requests)?;
    for error in replies
        .iter()
        .filter(|reply| reply.is_error())
        .map(Value::text)
    {
        // A key whose slot has moved counts as missing. Other messages are cut if they may repeat its name.
        let cut = error.split(['\'', ',']).next().unwrap_or_default();
        ensure!(
            error.starts_with("MOVED ") || error.starts_with("ASK "),
            "measuring keys with MEMORY USAGE and PTTL: {}",
            if cut.ends_with("to run the ") {
                &error
            } else {
                cut
            }
        );
    }

    let mut replies = replies.iter();
    let mut number = || replies.next()?.integer();
    let measurements = keys.iter().map(|&(_, wants_ttl)| Measurement {
        bytes: u32::try_from(number().unwrap_or(0)).unwrap_or(u32::MAX),
        ttl_ms: if wants_ttl { number() } else { None },
    });
    Ok(measurements.collect())
}

/// Random keys of the databases that evict. A key can be drawn more than once.
pub(super) struct KeySample {
    /// The names, by database.
    pub(super) names: Vec<(u32, Vec<Vec<u8>>)>,
    /// The number of keys that each name stands for.
    pub(super) weight: f64,
}

impl KeySample {
    pub(super) fn draw(client: &mut Client, cache: &Cache) -> Result<Self> {
        const DRAWS_MAX: u64 = 16_000;
        let mut evicting = databases(&client.info("keyspace")?);
        evicting.retain(|db| !cache.protected.contains(&db.number));
        let keys: u64 = evicting.iter().map(|db| db.keys).sum();
        // RANDOMKEY can repeat itself, so a small cache needs more draws than it has keys.
        let draws = DRAWS_MAX.min(4 * keys);

        let mut names = Vec::new();
        for db in evicting {
            let count = draws * db.keys / keys.max(1);
            names.push((db.number, random_keys(client, db.number, count)?));
        }
        Ok(Self {
            names,
            weight: keys as f64 / draws.max(1) as f64,
        })
    }
}

/// The sizes of the keys in the cache, from a random sample.
struct Census {
    keys: f64,
    mean: f64,
    /// Twice the standard error of `mean`.
    margin: f64,
    /// The keys that a `volatile-` policy or their database protects.
    permanent_keys: f64,
    permanent_mean: f64,
}

impl Census {
    fn take(client: &mut Client, info: &Fields, cache: &Cache) -> Result<Self> {
        let is_volatile = cache.scope() == Scope::Volatile;
        let databases = databases(info);
        let keys: u64 = databases.iter().map(|db| db.keys).sum();
        let mut all = Vec::new();
        let (mut permanent, mut permanent_keys) = (Vec::new(), 0);
        for db in &databases {
            let names = random_keys(client, db.number, CENSUS_KEYS * db.keys / keys.max(1))?;
            let asked = Vec::from_iter(names.iter().map(|name| (name.as_slice(), is_volatile)));
            let measured = measure(client, db.number, &asked)?;
            if cache.protected.contains(&db.number) {
                permanent_keys += db.keys;
                permanent.extend_from_slice(&measured);
            } else if is_volatile {
                permanent_keys += db.keys.saturating_sub(db.expiring);
                permanent.extend(measured.iter().filter(|key| key.is_permanent()));
            }
            all.extend(measured);
        }
        all.retain(|key| key.bytes > 0);

        let mean_of = |values: Vec<f64>| values.iter().sum::<f64>() / values.len().max(1) as f64;
        let size = |key: &Measurement| f64::from(key.bytes);
        let mean = mean_of(all.iter().map(size).collect());
        let variance = mean_of(all.iter().map(|key| (size(key) - mean).powi(2)).collect());
        Ok(Self {
            keys: keys as f64,
            mean,
            margin: 2.0 * (variance / all.len().max(1) as f64).sqrt(),
            permanent_keys: permanent_keys as f64,
            permanent_mean: mean_of(permanent.iter().map(size).collect()),
        })
    }
}

fn random_keys(client: &mut Client, db: u32, count: u64) -> Result<Vec<Vec<u8>>> {
    let requests = vec![vec![&b"RANDOMKEY"[..]]; usize::try_from(count)?];
    let mut names = Vec::new();
    for reply in ask_each(client, db, &requests)? {
        match reply {
            Value::Bulk(name) => names.push(name),
            reply if reply.is_error() => bail!("RANDOMKEY: {}", reply.text()),
            _ => {}
        }
    }
    Ok(names)
}
