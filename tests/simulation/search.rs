//! An index of search while clients change, move, expire and reload its keys: each search finds what the keys say.
//!
//! Every run follows from a seed. After each iteration the engine lets the catalog check itself.

use crate::recovery::server::{SimServer, at};
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_config::{Config, Permission, SavePoints};
use dovetail_tests::Value;
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::SimDisk;

/// The number of seeds, and how many times as many a long run uses.
const RUNS: u64 = 3;
const LONG: u64 = 100;
/// The limit on the memory, which some iterations exceed.
const MAXMEMORY: u64 = 1 << 30;

const CREATE: &str = "FT.CREATE i PREFIX 1 doc: SCHEMA color TAG n NUMERIC SORTABLE title TEXT \
    v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2";

/// Each `#` becomes a random digit.
const CHANGES: &[&str] = &[
    "HSET doc:## color red n # title word# v ####",
    "HSET doc:## color red n # title word# v ####",
    "HSET doc:## color blue title word#",
    "HSET other:# color red",
    "HDEL doc:## color",
    "HINCRBY doc:## n #",
    "DEL doc:## doc:##",
    "SET doc:## text",
    "RENAME doc:## doc:##",
    "RENAME other:# doc:##",
    "COPY doc:## doc:## REPLACE",
    "MOVE doc:## 1",
    "PEXPIRE doc:## #",
    "HPEXPIRE doc:## # FIELDS 2 color n",
    "PERSIST doc:##",
    "EVAL redis.pcall('hset','doc:##','color','red');redis.call('del','doc:##') 0",
    "FT.SEARCH i word#|-@color:{blue} SORTBY n",
    "FT.AGGREGATE i * GROUPBY 1 @color REDUCE COUNT 0",
];

/// Commands that change much at once.
const LARGE_CHANGES: &[&str] = &[
    "SWAPDB 0 1",
    "DEBUG RELOAD",
    "FLUSHDB ASYNC",
    "FT.DROPINDEX i",
    "FT.DROPINDEX i DD",
    "FT.ALTER i SCHEMA ADD more## TAG",
];

/// Fails unless a search finds exactly the red hashes. Returns their number.
const COMPARE: &str = "local found, red = redis.call('FT.SEARCH', 'i', '@color:{red}', 'NOCONTENT', 'LIMIT', 0, 100), {}
    table.remove(found, 1)
    for _, key in ipairs(redis.call('KEYS', 'doc:*')) do
        if redis.pcall('HGET', key, 'color') == 'red' then table.insert(red, key) end
    end
    table.sort(found) table.sort(red)
    local a, b = table.concat(found, ' '), table.concat(red, ' ')
    return a == b and #red or redis.error_reply('found ' .. a .. ' instead of ' .. b)";

struct SearchRun {
    rng: Rng,
    disk: SimDisk,
    server: SimServer,
    conn: usize,
    us: u64,
}

impl SearchRun {
    fn new(seed: u64) -> Self {
        let mut config = Config::default();
        config.process.dir = SimDisk::HOME.into();
        config.persistence.save = SavePoints(Vec::new());
        config.security.enable_debug_command = Permission::Yes;
        config.memory.maxmemory.bytes = MAXMEMORY;
        config.memory.maxmemory_policy = "allkeys-random".into();
        let disk = SimDisk::new(seed);
        let us = 1_000_000;
        let mut server = SimServer::begin(&disk, config, 100, at(us));
        server.load(at(us));
        let rng = Rng::new(seed);
        let conn = server.connect(at(us));
        Self {
            rng,
            disk,
            server,
            conn,
            us,
        }
    }

    /// Sends a request, and runs turns until it is answered.
    fn call(&mut self, words: &[&str]) -> Value {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        self.server
            .deliver(at(self.us), self.conn, &crate::request(&words));
        for _ in 0..crate::ITERATIONS_MAX {
            self.disk.tick();
            if let Some((_, reply)) = self.server.tick(at(self.us)).pop() {
                return Value::decode_all(&reply).expect("a reply").remove(0);
            }
        }
        panic!("a request is not answered");
    }

    fn say_one_of(&mut self, lines: &[&str]) -> Value {
        let line = lines[usize::try_from(self.rng.below(lines.len() as u64)).expect("few lines")];
        let filled = line.chars().map(|letter| match letter {
            '#' => self.rng.below(7).to_string(),
            _ => letter.to_string(),
        });
        let line: String = filled.collect();
        self.call(&line.split(' ').collect::<Vec<_>>())
    }

    fn run(&mut self) -> Result<(), String> {
        let mut found = 0;
        for _ in 0..by_depth(100, 600) {
            self.us += self.rng.below(2_000);
            match self.rng.below(60) {
                0 => drop(self.say_one_of(LARGE_CHANGES)),
                1 => self.server.process.set_used_memory(MAXMEMORY + 100),
                _ => {}
            }
            self.say_one_of(CHANGES);
            self.server.process.set_used_memory(0);
            // The command fails while the index exists.
            self.say_one_of(&[CREATE]);
            while self.server.engine.is_busy() {
                self.server.tick(at(self.us));
            }
            let reply = self.call(&["EVAL", COMPARE, "0"]);
            found += reply.integer().ok_or_else(|| reply.text())?;
        }
        match found {
            0 => Err("no search has found anything".to_owned()),
            _ => Ok(()),
        }
    }
}

#[test]
fn a_search_finds_what_the_keys_say() {
    seeds::hold(RUNS, LONG, &|seed| {
        let ended = seeds::catch(|| SearchRun::new(seed).run());
        ended.map_err(|why| format!("seed {seed}: {why}"))
    });
}
