//! A cache with room to spare, a full cache, a cache in one hash, and records that must be durable. An operation is one command.

use std::rc::Rc;

use anyhow::{Result, ensure};

use super::batch::{Batch, Reply, command};
use super::data::Data;
use super::workload::{Definition, Workload, load_script, send_items};
use crate::load::Client;

pub(super) const CACHE: Definition = Definition::of::<Cache>("cache", 20_000);

pub(super) const EVICT_ALLKEYS: Definition = Definition::of::<FullCache>("evict-allkeys", 100_000)
    .with_directives(&["--maxmemory-policy", "allkeys-lru"]);

pub(super) const EVICT_VOLATILE: Definition =
    Definition::of::<FullCache>("evict-volatile", 100_000)
        .with_directives(&["--maxmemory-policy", "volatile-lru"]);

pub(super) const MAP_CACHE: Definition = Definition::of::<MapCache>("map-cache", 5_000);

#[rustfmt::skip]
pub(super) const FSYNC_ALWAYS: Definition = Definition::of::<Orders>("fsync-always", 5_000)
    .with_directives(&["--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"]);

const TTL_SECONDS: u32 = 86_400;

/// Nine GETs for each SET, of JSON documents from about 270 bytes to 4 KB.
#[derive(Default)]
struct Cache {
    pages: Vec<Rc<str>>,
}

impl Cache {
    fn write_set(&self, page: u32, batch: &mut Batch) {
        let key = format!("cache:page:{page}");
        let value = &self.pages[page as usize];
        // Applications vary their TTLs, so that the keys do not all expire at once.
        let ttl = TTL_SECONDS + page % 600;
        batch.push(command!["SET", key, value, "EX", ttl], Reply::OK);
    }
}

impl Workload for Cache {
    fn write_item(&mut self, page: u32, data: &mut Data, batch: &mut Batch) {
        let bytes = data.log_uniform(200.0, 4_000.0);
        self.pages.push(data.document(page, bytes).into());
        self.write_set(page, batch);
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let page = data.popular_item();
        if data.one_in(10) {
            self.write_set(page, batch);
        } else {
            let value = Reply::Text(Rc::clone(&self.pages[page as usize]));
            batch.push(command!["GET", format!("cache:page:{page}")], value);
        }
    }
}

/// Records of about 300 bytes. They are generated once, because a server can store one faster than we can generate it.
#[derive(Default)]
struct Records(Vec<String>);

impl Records {
    const COUNT: u32 = 5_000;

    fn any(&mut self, data: &mut Data) -> &str {
        if self.0.is_empty() {
            self.0
                .extend((0..Self::COUNT).map(|id| data.document(id, 300)));
        }
        &self.0[data.below(Self::COUNT) as usize]
    }
}

/// SETs of new keys with a TTL, each of which makes the server evict.
#[derive(Default)]
struct FullCache {
    rows: Records,
}

/// The number of keys that are written beyond the limit before the load starts.
const OVERFLOW: u32 = 2_000;

impl Workload for FullCache {
    fn write_item(&mut self, _item: u32, data: &mut Data, batch: &mut Batch) {
        self.write_turn(0, data, batch);
    }

    fn reports_memory(&self) -> bool {
        false
    }

    /// Limits the server to the memory that it uses now, so that all servers hold the same number of keys.
    fn prepare(&mut self, data: &mut Data, client: &mut Client) -> Result<()> {
        let memory = client.info("memory")?;
        let has_own_limit = memory.integer("maxmemory")? > 0;
        if !has_own_limit {
            client.configure("maxmemory", &memory.integer("used_memory")?.to_string())?;
        }

        send_items(self, OVERFLOW, data, client)?;
        let evicted = client.info("stats")?.integer("evicted_keys")?;
        ensure!(
            evicted > 0,
            "the server evicted nothing: give more items, or a lower maxmemory"
        );
        Ok(())
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("cache:row:{}", data.next_serial());
        let row = self.rows.any(data);
        batch.push(command!["SET", key, row, "EX", TTL_SECONDS], Reply::OK);
    }
}

/// One hash whose fields have TTLs, as Redisson's `RMapCacheNative` keeps it.
#[derive(Default)]
struct MapCache {
    rows: Records,
    sha: String,
}

/// Replaces a field, renews its TTL, and returns the old value.
const PUT: &str = "
    local old = redis.call('HGET', KEYS[1], ARGV[1])
    redis.call('HSET', KEYS[1], ARGV[1], ARGV[2])
    redis.call('HPEXPIRE', KEYS[1], 86400000, 'FIELDS', 1, ARGV[1])
    return old";

impl Workload for MapCache {
    fn write_item(&mut self, field: u32, data: &mut Data, batch: &mut Batch) {
        let row = self.rows.any(data);
        batch.push(command!["HSET", "map", field, row], Reply::Integer(1));
        let expire = command!["HEXPIRE", "map", TTL_SECONDS, "FIELDS", 1, field];
        batch.push(expire, Reply::Array(vec![Reply::Integer(1)]));
    }

    fn reports_memory(&self) -> bool {
        false
    }

    fn prepare(&mut self, _data: &mut Data, client: &mut Client) -> Result<()> {
        self.sha = load_script(client, PUT)?;
        Ok(())
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        let field = data.any_item();
        let put = command!["EVALSHA", self.sha, 1, "map", field, self.rows.any(data)];
        batch.push(put, Reply::AnyText);
    }
}

/// SETs that overwrite existing keys.
#[derive(Default)]
struct Orders {
    orders: Records,
}

impl Workload for Orders {
    fn write_item(&mut self, order: u32, data: &mut Data, batch: &mut Batch) {
        let key = format!("order:{order}");
        batch.push(command!["SET", key, self.orders.any(data)], Reply::OK);
    }

    fn reports_memory(&self) -> bool {
        false
    }

    fn write_turn(&mut self, _connection: u32, data: &mut Data, batch: &mut Batch) {
        self.write_item(data.any_item(), data, batch);
    }
}
