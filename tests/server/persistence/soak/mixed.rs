//! Workloads with many kinds of commands, whose model is a server without tiering.
//!
//! A workload is a table of scripts. A script has one or more commands, separated by `; `, with these placeholders:
//!
//! | placeholder | meaning |
//! | --- | --- |
//! | `@` | the hash tag that starts all keys of the workload |
//! | `$k` | the number of a key, the same in the whole script |
//! | `$n` | a position: the number of an element, or the offset of a byte; a new one each time |
//! | `$bit` | the offset of a bit; a new one each time |
//! | `$lo`, `$near`, `$hi` | a position, one that is 10 higher, and any that is not lower |
//! | `$name` | `$lo` as the start of an element, for ranges by name |
//!
//! No command depends on the time or on chance, so TTLs end in the past or in the far future. Large deletions work on a
//! copy, which keeps the size of the dataset steady.

use std::collections::VecDeque;

use anyhow::Result;
use dovetail_tests::{Client, Value};
use rand::RngExt as _;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;

use super::worker::{ELEMENT_BYTES, ELEMENTS_IN_STRING, Model, compare, expand};

/// The number of elements in a medium-sized collection, which has about 10 pages.
const MEDIUM_ELEMENTS: u32 = 200;
const BITMAPS: u32 = 2;
/// The server does not split a string below 128 KB into pages.
const BITMAP_BYTES_MIN: u32 = 160 << 10;
/// The number of elements that one command of the fill adds.
const FILL_BATCH: usize = 20;

struct Workload {
    tag: &'static str,
    /// The keys that must get cold pages.
    paged: &'static [&'static str],
    /// Scripts that touch a few pages.
    small: &'static [&'static str],
    /// Scripts that touch whole values.
    large: &'static [&'static str],
}

const MEDIUM_COLLECTIONS: Workload = Workload {
    tag: "{medium}",
    paged: &["@hash0", "@set0", "@zset0", "@list0"],
    small: &[
        "HSET @hash$k f$n #$n",
        "HSET @hash$k f$n #$n f$n short$n",
        "HDEL @hash$k f$n",
        "HMGET @hash$k f$n f$n",
        "HSETEX @hash$k PXAT 9000000000000 FIELDS 1 f$n #$n",
        "HPEXPIRETIME @hash$k FIELDS 2 f$n f$n",
        "SADD @set$k #$n #$n #$n",
        "SREM @set$k #$n",
        "SMISMEMBER @set$k #$n #$n",
        "ZADD @zset$k $n #$n $n #$n",
        "ZINCRBY @zset$k $n #$n",
        "ZREM @zset$k #$n",
        "ZRANK @zset$k #$n WITHSCORE",
        "LPUSH @list$k #$n",
        "RPUSH @list$k #$n short$n",
        "LPUSH @list$k #$n #$n; LTRIM @list$k 0 199",
        "RPOP @list$k",
        "LINDEX @list$k $n",
    ],
    large: &[
        "HGETALL @hash$k",
        "SMEMBERS @set$k",
        "ZRANGE @zset$k 0 -1 WITHSCORES",
        "LRANGE @list$k 0 -1",
        "COPY @hash$k @copy REPLACE; HSET @copy f$n #$n; HGETALL @copy",
        "SMOVE @set$k @set0 #$n",
        "SINTER @set$k @set0",
        "ZUNIONSTORE @out 2 @zset$k @set$k",
    ],
};

const LONG_STRINGS: Workload = Workload {
    tag: "{bits}",
    paged: &["@map0"],
    small: &[
        "SETBIT @map$k $bit 1",
        "SETBIT @map$k $bit 0",
        "SETBIT @map0 $bit 1",
        "GETBIT @map$k $bit",
        "SETRANGE @map$k $n #$n",
        "GETRANGE @map$k $lo $near",
        "BITFIELD @map$k INCRBY u13 $bit $n GET i64 $bit",
        "BITCOUNT @map$k $lo $near",
        "STRLEN @map$k",
    ],
    large: &[
        "GET @map$k",
        "GETRANGE @map$k $lo $hi",
        "BITCOUNT @map$k",
        "BITCOUNT @map$k $lo $hi BIT",
        "BITPOS @map$k 1 $lo",
        "BITPOS @map$k 0 $lo $hi",
        "BITOP AND @out @map0 @map1; BITCOUNT @out",
        "BITOP OR @out @map0 @map1; SETBIT @out $bit 1; GET @out",
        "BITOP NOT @out @map$k; APPEND @out #$n",
        "BITOP XOR @map1 @map0 @map1",
        "COPY @map$k @out REPLACE; SETRANGE @out $n %$n; GETDEL @out",
    ],
};

const LARGE_COLLECTIONS: Workload = Workload {
    tag: "{large}",
    paged: &["@set0", "@zset0", "@hash", "@list", "@stream"],
    small: &[
        "SADD @set$k #$n #$n",
        "SREM @set$k #$n",
        "SISMEMBER @set$k #$n",
        "ZADD @zset$k $n #$n $n #$n $n #$n $n #$n $n #$n $n #$n",
        "ZREMRANGEBYSCORE @zset$k $lo ($near",
        "ZRANGE @zset$k $lo $near BYSCORE WITHSCORES",
        "HSET @hash f$n #$n f$n #$n",
        "HPEXPIREAT @hash 9000000000000 FIELDS 1 f$n",
        "HPEXPIREAT @hash 1 FIELDS 1 f$n",
        "HGETEX @hash PXAT 8000000000000 FIELDS 1 f$n",
        "HPERSIST @hash FIELDS 2 f$n f$n",
        "HPEXPIRETIME @hash FIELDS 2 f$n f$n",
        "LPUSH @list #$n; RPOP @list",
    ],
    large: &[
        "SMEMBERS @set$k",
        "HGETALL @hash",
        "HKEYS @hash",
        "HVALS @hash",
        "XRANGE @stream - +",
        "XREVRANGE @stream $hi $lo",
        "ZRANGE @zset$k $hi $lo BYSCORE REV WITHSCORES",
        "SUNION @set0 @set1",
        "SINTER @set0 @set1",
        "SDIFF @set0 @set1",
        "SINTERCARD 2 @set0 @set1",
        "SUNIONSTORE @out @set0 @set1; SREM @out #$n; SINTERSTORE @out @out @set$k",
        "SDIFFSTORE @out @set1 @set0; SPOP @out 1000000000",
        "ZUNION 2 @zset0 @zset1 WITHSCORES",
        "ZINTER 2 @zset0 @set$k AGGREGATE MAX WITHSCORES",
        "ZDIFF 2 @zset0 @zset1 WITHSCORES",
        "ZINTERCARD 2 @zset0 @zset1",
        "ZUNIONSTORE @out 2 @zset0 @zset1 WEIGHTS 2 -1; ZREMRANGEBYRANK @out $lo $hi",
        "ZINTERSTORE @out 2 @zset0 @zset1 AGGREGATE MIN; ZADD @out $n #$n",
        "ZDIFFSTORE @out 2 @zset1 @zset0",
        "ZRANGESTORE @out @zset$k $lo $hi BYSCORE",
        "ZUNIONSTORE @out 1 @set$k; ZREMRANGEBYLEX @out [$name +",
        "COPY @zset$k @out REPLACE; ZREMRANGEBYSCORE @out $lo $hi; ZPOPMAX @out $n",
        "COPY @list @out REPLACE; LTRIM @out $lo $hi; LPOP @out $n",
        "COPY @stream @out REPLACE; XTRIM @out MINID $lo",
        "SORT @set$k ALPHA LIMIT $lo 100",
        "SORT @zset$k ALPHA DESC",
        "SORT @list ALPHA STORE @out",
    ],
};

/// The commands in the workloads that never write.
const READS: &str = "BITCOUNT BITPOS GET GETBIT GETRANGE HGETALL HKEYS HMGET HPEXPIRETIME HVALS LINDEX LRANGE SDIFF SINTER \
    SINTERCARD SISMEMBER SMEMBERS SMISMEMBER STRLEN SUNION XRANGE XREVRANGE ZDIFF ZINTER ZINTERCARD ZRANGE ZRANK ZUNION";

pub(super) struct Mixed {
    workload: &'static Workload,
    reference: Client,
    /// `$k` is below this number.
    keys: u32,
    /// `$n` is below this number.
    positions: u32,
    /// One script in this many is a large one, so that their share of the time does not depend on the size of the values.
    large_every: u32,
    /// Creates the commands of the fill.
    fill: fn(&Self, &mut SmallRng) -> Vec<String>,
    /// The rest of the current script.
    script: VecDeque<String>,
}

impl Mixed {
    /// Many collections of each type, which together have about half of `elements`.
    pub(super) fn medium_collections(reference: Client, elements: u32) -> Self {
        Self {
            workload: &MEDIUM_COLLECTIONS,
            reference,
            keys: (elements / MEDIUM_ELEMENTS / 8).max(2),
            positions: MEDIUM_ELEMENTS,
            large_every: 20,
            fill: Self::fill_medium_collections,
            script: VecDeque::new(),
        }
    }

    /// Bitmaps with holes, each a quarter as long as `elements`.
    pub(super) fn bitmaps(reference: Client, elements: u32) -> Self {
        Self {
            workload: &LONG_STRINGS,
            reference,
            keys: BITMAPS,
            positions: (elements / 4 * ELEMENT_BYTES).max(BITMAP_BYTES_MIN),
            large_every: 20 + elements / 500,
            fill: Self::fill_bitmaps,
            script: VecDeque::new(),
        }
    }

    /// Overlapping sets and sorted sets, a hash, a list and a stream, each with about a third of `elements`.
    pub(super) fn large_collections(reference: Client, elements: u32) -> Self {
        Self {
            workload: &LARGE_COLLECTIONS,
            reference,
            keys: 2,
            positions: elements / 2,
            large_every: 20 + elements / 200,
            fill: Self::fill_large_collections,
            script: VecDeque::new(),
        }
    }

    fn fill_medium_collections(&self, _: &mut SmallRng) -> Vec<String> {
        let all = Vec::from_iter(0..self.positions);
        let mut lines = Vec::new();
        for key in 0..self.keys {
            lines.extend(add(&format!("HSET @hash{key}"), "f$n #$n", &all));
            lines.extend(add(&format!("SADD @set{key}"), "#$n", &all));
            lines.extend(add(&format!("ZADD @zset{key}"), "$n #$n", &all));
            lines.extend(add(&format!("RPUSH @list{key}"), "#$n", &all));
        }
        lines
    }

    fn fill_bitmaps(&self, rng: &mut SmallRng) -> Vec<String> {
        let pieces = self.positions / (ELEMENT_BYTES * ELEMENTS_IN_STRING) / 2;
        let mut lines = Vec::new();
        for key in 0..self.keys {
            lines.push(format!("SETBIT @map{key} {} 1", 8 * self.positions));
            for piece in 0..pieces {
                // The last quarter stays empty.
                let offset = rng.random_range(0..self.positions / 4 * 3);
                lines.push(format!("SETRANGE @map{key} {offset} %{piece}"));
            }
        }
        lines
    }

    fn fill_large_collections(&self, rng: &mut SmallRng) -> Vec<String> {
        let mut some = || Vec::from_iter((0..self.positions).filter(|_| rng.random_ratio(2, 3)));
        let mut lines = Vec::new();
        for key in 0..self.keys {
            lines.extend(add(&format!("SADD @set{key}"), "#$n", &some()));
            lines.extend(add(&format!("ZADD @zset{key}"), "$n #$n", &some()));
        }
        lines.extend(add("HSET @hash", "f$n #$n", &some()));
        lines.extend(add("RPUSH @list", "#$n", &some()));

        let entry = |id| format!("XADD @stream {id}-1 job #{id}");
        lines.extend(some().into_iter().map(entry));
        lines
    }

    /// The commands of a script, with values for its placeholders.
    fn commands_of(&self, script: &str, rng: &mut SmallRng) -> Vec<String> {
        let low = rng.random_range(0..self.positions);
        let high = rng.random_range(low..self.positions);
        let mut text = script
            .replace('@', self.workload.tag)
            .replace("$k", &rng.random_range(0..self.keys).to_string())
            .replace("$lo", &low.to_string())
            .replace("$near", &(low + 10).to_string())
            .replace("$hi", &high.to_string())
            .replace("$name", &format!("{low:010}"));

        for (placeholder, end) in [("$n", self.positions), ("$bit", 8 * self.positions)] {
            while text.contains(placeholder) {
                text = text.replacen(placeholder, &rng.random_range(0..end).to_string(), 1);
            }
        }
        text.split("; ").map(str::to_owned).collect()
    }

    fn commands_of_all(&self, scripts: &[&str], rng: &mut SmallRng) -> Vec<String> {
        let commands = |script: &&str| self.commands_of(script, rng);
        scripts.iter().flat_map(commands).collect()
    }
}

/// The commands that start with `command`, and together have `arguments` once for each of the numbers.
fn add(command: &str, arguments: &str, numbers: &[u32]) -> Vec<String> {
    let line = |batch: &[u32]| {
        let with_number = |number: &u32| arguments.replace("$n", &number.to_string());
        let arguments = Vec::from_iter(batch.iter().map(with_number));
        format!("{command} {}", arguments.join(" "))
    };
    numbers.chunks(FILL_BATCH).map(line).collect()
}

/// The command that shows a whole value, with the TTLs of its fields.
fn digest(key: &str) -> String {
    format!("DEBUG DIGEST-VALUE {key}")
}

impl Model for Mixed {
    fn fill(&mut self, rng: &mut SmallRng) -> Vec<String> {
        let with_tag = |line: &String| line.replace('@', self.workload.tag);
        (self.fill)(self, rng).iter().map(with_tag).collect()
    }

    fn choose(&mut self, rng: &mut SmallRng) -> String {
        if self.script.is_empty() {
            let scripts = if rng.random_ratio(1, self.large_every) {
                self.workload.large
            } else {
                self.workload.small
            };
            let script = scripts.choose(rng).expect("the workload has scripts");
            self.script = self.commands_of(script, rng).into();
        }
        self.script.pop_front().expect("a script has a command")
    }

    fn small_commands(&self, rng: &mut SmallRng) -> Vec<String> {
        self.commands_of_all(self.workload.small, rng)
    }

    fn large_commands(&self, rng: &mut SmallRng) -> Vec<String> {
        self.commands_of_all(self.workload.large, rng)
    }

    fn paged_keys(&self) -> Vec<String> {
        let with_tag = |key: &&str| key.replace('@', self.workload.tag);
        self.workload.paged.iter().map(with_tag).collect()
    }

    fn execute(&mut self, words: &[&str]) -> Value {
        let arguments = Vec::from_iter(words.iter().copied().map(expand));
        let reply = self.reference.call(&arguments);
        let reply = reply.expect("the server without tiering replies");

        // WRONGTYPE is possible if a crash has lost the command that replaced the key. Any other error is a mistake in the script.
        let is_valid = !reply.is_error() || reply.text().starts_with("WRONGTYPE");
        assert!(is_valid, "{words:?} got {reply}");
        reply
    }

    fn witnesses(&self, words: &[&str]) -> Vec<String> {
        if READS.split(' ').any(|name| name == words[0]) {
            return Vec::new();
        }
        let is_key = |word: &&str| word.starts_with(self.workload.tag);
        words.iter().copied().filter(is_key).map(digest).collect()
    }

    fn compare_all(&mut self, client: &mut Client) -> Result<()> {
        let list_keys = format!("KEYS {}*", self.workload.tag);
        let keys = self.reference.say(&list_keys)?;
        let digests = keys.elements().iter().map(|key| digest(&key.text()));
        let reads = Vec::from_iter(digests.chain([list_keys]));
        compare(self, client, &reads)
    }
}
