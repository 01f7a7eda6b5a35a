//! Large collections move in pages: each command gives the reply of a server without tiering, and reads only what it needs.

use super::behaviour::Rig;
use super::contents::{compare, contents, in_fixed_order, is_unordered, shortened};
use super::node::{Disks, Node};
use super::workload::pick;
use crate::recovery::server::at;
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_base::{ConnId, Micros};
use dovetail_tests::Value;
use dovetail_tests::setup::{by_depth, cases_by_depth};
use dovetail_tests::sim::SimDisk;
use std::collections::BTreeSet;

const RUNS: u64 = 8;
const LONG: u64 = 100;
const COMMANDS_PER_RUN: usize = 1_200;
/// The number of elements with which a collection begins.
const ELEMENTS: u64 = 300;

/// `@l`, `@h`, `@e`, `@x` and `@z` are the keys of a list, a hash, a set, a stream and a sorted set. `@m` is an element, `@i` an index,
/// `@n` a count, `@id` the id of an entry, and `@new` a higher one. A word with `|` is one of its parts.
const COMMANDS: &[&str] = &[
    "LPUSH|RPUSH|LPUSHX|RPUSHX @l @m @m @m",
    "LPUSH|RPUSH @l @long",
    "LPOP|RPOP|LLEN @l",
    "LPOP|RPOP @l @n",
    "LINDEX @l @i",
    "LSET @l @i @m|@long",
    "LRANGE @l @i @i",
    "LTRIM @l @n -3|-1|-20|200",
    "LINSERT @l BEFORE|AFTER @m @m",
    "LREM @l -1|0|1 @m",
    "LPOS @l @m",
    "LPOS @l @m RANK 1|2|-1|-2 COUNT 0|@n MAXLEN 0|@kept",
    "SORT @l BY nosort GET h:*->element-0001 GET *",
    "SORT digits BY h:*->element-0002 GET h:*->element-0003 GET h:*->counter ALPHA",
    "LMOVE @l @l LEFT|RIGHT LEFT|RIGHT",
    "RPOPLPUSH @l @l",
    "LMPOP 2 @l @l LEFT|RIGHT COUNT @n",
    "LMOVEM @l @l LEFT|RIGHT LEFT|RIGHT COUNT|EXACTLY @n OBO|BULK",
    "BLPOP|BRPOP @l @l 0.001",
    "SORT @l ALPHA LIMIT 0 3",
    "HSET @h @m @m @m @long",
    "HSETNX @h @m @m",
    "HINCRBY|HINCRBYFLOAT @h counter @n",
    "HGET|HEXISTS|HSTRLEN @h @m",
    "HMGET|HDEL @h @m @m @m",
    "HLEN|HLEN|HGETALL @h",
    "HGETDEL @h FIELDS 1 @m",
    "HPEXPIREAT @h 99999999999999 FIELDS 1 @m",
    "HSETEX @h FIELDS 2 @m @m @m @long KEEPTTL|FXX|FNX",
    "HGETEX @h FIELDS 2 @m @m PXAT 9999999999999",
    "SPEXPIREAT @e 9999999999999 MEMBERS 2 @m @m",
    "HPERSIST @h FIELDS 2 @m @m",
    "HPEXPIRETIME|HEXPIRETIME @h FIELDS 2 @m @m",
    "HKEYS|HVALS @h",
    "SADD|SREM|SMISMEMBER @e @m @m @m",
    "SISMEMBER @e @m",
    "SMOVE @e @e @m",
    "SCARD|SCARD|SMEMBERS @e",
    "SINTERCARD 2 @e @e",
    "SUNIONSTORE @e @e @e",
    "SPEXPIRETIME @e MEMBERS 2 @m @m",
    "SINTERSTORE|SDIFFSTORE e:2 few|@e|none @e few|@e|@e|@l",
    "SINTER|SDIFF few|few|none @e @e",
    "SINTER|SDIFF @e few",
    "SINTERCARD|SDIFFCARD 2|3 few|@e @e few|@e",
    "ZINTER|ZDIFF 2 few|few|@z|@e @z|@z|@e|few WITHSCORES",
    "ZINTERSTORE|ZDIFFSTORE z:2 3 few|@z @z|@e @z|few",
    "ZINTERCARD 2 few|@z @z|few LIMIT 0|1",
    "XADD @x @new field @m|@long",
    "XADD @x MAXLEN @kept @new field @m",
    "XADD @x MAXLEN ~ @kept @new field @m",
    "XTRIM @x MINID @low",
    "XTRIM @x MAXLEN @kept KEEPREF|DELREF|ACKED",
    "XDEL @x @id @id",
    "XDELEX @x KEEPREF|DELREF|ACKED IDS 2 @id @id",
    "XRANGE @x @id|- @id|+ COUNT @n",
    "XREVRANGE @x @id|+ @id|- COUNT @n",
    "XREAD COUNT @n STREAMS @x @x @id|+ @id",
    "XLEN @x",
    "XREAD MAXSIZE 1|50|400 STREAMS @x @id",
    "XREADGROUP GROUP group a MAXSIZE 1|50|400 STREAMS @x >|0",
    "XTRIM @x MAXLEN|MINID ~ @low DELREF|ACKED LIMIT @n",
    "GET|STRLEN|BITCOUNT|PFCOUNT|HKEYS|SPOP @l|@x|@z",
    "OBJECT ENCODING @l|@h|@e|@x|@z",
    "XIDMPRECORD @x producer @m @id",
    "XCFGSET @x IDMP-MAXSIZE @n",
    "XINFO STREAM|GROUPS @x",
    "XSETID @x @new",
    "XGROUP CREATE @x group @id",
    "XGROUP SETID @x group @id",
    "XREADGROUP GROUP group a|b COUNT @n STREAMS @x >|>|0|@id",
    "XACK @x group @id @id",
    "XACKDEL @x group IDS 1 @id",
    "XNACK @x group FAIL IDS 1 @id FORCE",
    "XCLAIM @x group a|b 0 @id @id FORCE",
    "XAUTOCLAIM @x group a|b 0 @id COUNT @n",
    "XPENDING @x group",
    "ZADD @z @score @m",
    "ZADD @z XX|NX|GT|CH @score @m @score @m @score @long @score @m",
    "ZINCRBY @z @i @m",
    "ZSCORE|ZRANK|ZREVRANK @z @m",
    "ZMSCORE|ZREM @z @m @m @m",
    "ZCARD|ZPOPMIN|ZPOPMAX @z",
    "ZPOPMIN|ZPOPMAX @z @n",
    "ZMPOP 2 @z @z MIN|MAX COUNT @n",
    "BZPOPMIN|BZPOPMAX @z 0.001",
    "ZCOUNT @z @score @score|+inf",
    "ZRANGE|ZREVRANGE @z @i @i WITHSCORES",
    "ZRANGEBYSCORE|ZREVRANGEBYSCORE @z @score @score LIMIT @kept|0|@n @n",
    "ZRANGE @z @score @score BYSCORE REV",
    "ZRANGESTORE z:2 @z @i @i",
    "ZREMRANGEBYRANK @z 100 103|170",
    "ZREMRANGEBYSCORE @z 200|300 (210|304",
    "ZINTERCARD 2 @z @z",
    "ZUNION|ZINTER 3 @z @z|@e @z|few WEIGHTS 0.1 -3|0 7|inf AGGREGATE SUM|MIN|MAX|COUNT WITHSCORES",
    "ZUNIONSTORE z:2 2 @z|none @z|@e|@l",
    "SUNION @e @e|few|none",
    "SUNIONCARD 2 @e @e LIMIT 0|@kept",
    "SORT @l|@e|@z ALPHA ASC|DESC LIMIT @n -1|@n STORE l:2",
    "ZMOVE @z @z MIN|MAX COUNT @n",
    "BZMOVE @z @z MIN|MAX 0.001",
    "ZMOVE @z @z BYSCORE 400|500 (410|504",
    "ZMOVEMEMBER @z @z NX|XX MEMBERS 3 @m @m @m",
    "GEOADD places @degrees @degrees @m @degrees @degrees @m",
    "GEOADD places XX|NX|CH @degrees @degrees @m",
    "GEOPOS|GEOHASH|GEODIST places @m @m",
    "GEOSEARCH places FROMMEMBER @m BYRADIUS @n|@score km ASC WITHDIST",
    "GEOSEARCH places FROMLONLAT @degrees @degrees BYBOX @score @score km COUNT @n ANY",
    "GEOSEARCH places BYPOLYGON 3 1 1 @degrees 2 3 @degrees ASC",
    "GEOSEARCHSTORE z:2 places FROMMEMBER @m BYRADIUS @score km",
    "GEORADIUS|GEORADIUS_RO places @degrees @degrees @score km",
    "GEORADIUSBYMEMBER|GEORADIUSBYMEMBER_RO places @m @score km",
    "GEORADIUSBYMEMBER places @m @score km STORE|STOREDIST z:2",
    "ZADD names 0 @m 0 @m 0 @m",
    "ZRANGEBYLEX|ZLEXCOUNT names -|[element-01|(element-04 +|[element-03",
    "ZREMRANGEBYLEX names [element-025 (element-027",
    "EVAL return(redis.call('LINDEX',ARGV[1],ARGV[2])) 0 @l @i",
    "EVAL return(redis.call('HSET',KEYS[1],ARGV[1],redis.call('XLEN',ARGV[2]))) 1 @h @m @x",
];

/// Commands on whole keys, which are rarer.
const KEY_COMMANDS: &[&str] = &[
    "COPY @z @z REPLACE",
    "COPY @e @e REPLACE",
    "COPY @l @l REPLACE",
    "COPY @h @h REPLACE",
    "COPY @x @x DB 1 REPLACE",
    "RENAME @e @e",
    "MOVE @h 1",
    "UNLINK @l|@h|@e|@x|@z",
    "SWAPDB 0 1",
    "DEBUG DIGEST-VALUE @l @h @e @z",
    "BGSAVE",
];

/// Commands for a run in which fields and members expire. `@soon` has just passed at one of the next jumps of the clock. The hashes `@s`
/// and the sets `@t` are so small that they move as a whole.
const EXPIRING_COMMANDS: &[&str] = &[
    "HPEXPIREAT @h|@s @soon FIELDS 8 @m @m @m @m @m @m @few @few",
    "HPEXPIREAT @h|@s @soon FIELDS 2 @m @few NX|XX|GT|LT",
    "HSETEX @h PXAT @soon FIELDS 5 @m @m @m @m @m @m @m @m @m @long",
    "HSETEX @s PXAT @soon FIELDS 2 @few @m @few @m|@long",
    "HSETEX @h|@s FNX|FXX|KEEPTTL FIELDS 1 @m|@few @m",
    "HGETEX @h|@s PXAT @soon FIELDS 3 @m @m @few",
    "HGETEX @h|@s PERSIST FIELDS 2 @m @few",
    "HPERSIST|HPEXPIRETIME|HGETDEL @h|@s FIELDS 3 @m @m @few",
    "HSET|HSETNX @h|@s @m|@few @m",
    "HMGET|HDEL @h|@s @m @m @few",
    "HINCRBY @h|@s @few 1",
    "HLEN|HGETALL|HKEYS|EXISTS|TYPE @h|@s",
    "SORT digits BY nosort GET h:*->element-0003 GET s:*->element-0003",
    "SPEXPIREAT @e|@t @soon MEMBERS 8 @m @m @m @m @m @m @few @few",
    "SADDEX @e PXAT @soon MEMBERS 6 @m @m @m @m @m @m",
    "SADDEX @t PXAT @soon MEMBERS 2 @few @few",
    "SPERSIST|SPEXPIRETIME @e|@t MEMBERS 3 @m @m @few",
    "SADD|SREM|SMISMEMBER @e|@t @m|@few @few",
    "SMOVE @e|@t @e|@t @m|@few",
    "SCARD|SMEMBERS|EXISTS @e|@t",
    "SINTER|SDIFF few|@t|@e @e",
    "SINTERSTORE|SUNIONSTORE e:2 @t|@e @e",
    "COPY @s @s REPLACE",
    "DEBUG DIGEST-VALUE @h @e @s @t",
];

/// Commands for a run with long strings. `@b` is the key of one, `@byte` an offset in or after it, and `@bit` that of a bit.
const STRING_COMMANDS: &[&str] = &[
    "SETBIT @b @bit 0|1|1",
    "GETBIT @b @bit",
    "SETRANGE @b @byte @m|@long",
    "GETRANGE @b @byte|@i @byte|@i",
    "APPEND @b @m|@long",
    "STRLEN|GET|BITCOUNT|PFCOUNT|INCR|DIGEST|LLEN|HGETALL @b",
    "BITFIELD @b SET i64 @edge @i GET u13 @edge OVERFLOW FAIL|SAT INCRBY u5 @bit @i",
    "BITFIELD @b SET i64 @edge 0 SET u8 @bit 0",
    "BITFIELD_RO @b GET i64 @edge GET u8 @bit",
    "BITPOS @b 0|1 @byte",
    "BITOP OR|XOR|DIFF b:2 @b @b",
    "MGET @b b:2",
    "SETRANGE b:2 @byte @m",
    "SET b:2 @m GET",
    "COPY @b b:2|@b REPLACE",
    "SORT digits BY nosort GET b:*",
    "OBJECT ENCODING @b",
    "DEBUG DIGEST-VALUE @b b:2",
    "EVAL return(redis.call('SETBIT',ARGV[1],ARGV[2],1)) 0 @b @bit",
    "EVAL redis.call('RESTORE',KEYS[2],0,redis.call('DUMP',KEYS[1]),'REPLACE') 2 @b b:2",
];
/// The length with which a string begins.
const STRING_BYTES: u64 = 6_000;

/// The clock jumps so far. The commands between two jumps take much less time.
const JUMP: Micros = Micros::from_secs(600);

/// Commands that draw random elements, each with one that finds or removes an element.
const DRAWS: [(&str, &str); 4] = [
    ("SPOP @e @n", "SREM"),
    ("SRANDMEMBER @e @n|@i", "SISMEMBER"),
    ("HRANDFIELD @h @n|@i", "HEXISTS"),
    ("ZRANDMEMBER @z @n|@i", "ZSCORE"),
];

/// A tiered server and one without tiering, which get the same commands.
struct Pair {
    rng: Rng,
    nodes: [(Node, ConnId); 2],
    last_id: u64,
    /// The time to which both clocks have last jumped.
    jumped_to: Micros,
}

impl Pair {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let shared = format!(
            "appendonly yes\nlist-max-listpack-size {}\nlist-compress-depth {}\nstream-node-max-entries {}\n",
            pick(&mut rng, &[1, 4, 16]),
            pick(&mut rng, &[0, 0, 1]),
            pick(&mut rng, &[2, 8]),
        );
        let compressor = if seed.is_multiple_of(2) {
            "lz4"
        } else {
            "none"
        };
        let tiered = format!("{shared}value-compression {compressor}\n");
        let start = |disks, lines: &str| {
            let mut node = Node::start(&disks, lines, seed, Micros::from_secs(1));
            let conn = node.connect();
            (node, conn)
        };
        Self {
            rng,
            nodes: [
                start(Disks::tiered(seed), &tiered),
                start(Disks::untiered(SimDisk::new(seed)), &shared),
            ],
            last_id: 0,
            jumped_to: Micros(0),
        }
    }

    fn word(&mut self, word: &str) -> String {
        let rng = &mut self.rng;
        let word = pick(rng, &word.split('|').collect::<Vec<_>>());
        let Some(name) = word.strip_prefix('@') else {
            return word.to_owned();
        };
        match name {
            "m" => format!("element-{:04}", rng.below(2 * ELEMENTS)),
            "few" => format!("element-{:04}", rng.below(12)),
            "soon" => {
                let later = Micros(JUMP.0 * (1 + rng.below(2)));
                at(self.jumped_to.plus(later).0).last_past_ms().to_string()
            }
            "long" => self.word("@m").repeat(30),
            "i" => (rng.below(2 * ELEMENTS).cast_signed() - ELEMENTS.cast_signed()).to_string(),
            "byte" => rng.below(STRING_BYTES * 3 / 2).to_string(),
            "bit" => rng.below(STRING_BYTES * 12).to_string(),
            // A field that begins here often spans two pages.
            "edge" => ((1 + rng.below(STRING_BYTES / 100)) * 1024 - rng.below(70)).to_string(),
            "score" => rng.below(2 * ELEMENTS).to_string(),
            "degrees" => format!("{}.{:02}", rng.below(10), rng.below(100)),
            "n" => pick(rng, &["1", "2", "5", "20"]).to_owned(),
            "kept" => (ELEMENTS / 2 + rng.below(ELEMENTS)).to_string(),
            "id" => format!("{}-1", rng.below(self.last_id + 2)),
            "low" => rng.below(self.last_id / 4 + 1).to_string(),
            "new" => {
                self.last_id += 1;
                format!("{}-1", self.last_id)
            }
            _ => format!("{name}:{}", rng.below(2)),
        }
    }

    fn expand(&mut self, template: &str) -> String {
        let words = template.split(' ').map(|word| self.word(word));
        words.collect::<Vec<_>>().join(" ")
    }

    fn ask(&mut self, commands: &[String]) -> Result<(), String> {
        let nodes = self.nodes.each_mut();
        let replies = seeds::catch(|| Ok(nodes.map(|(node, conn)| node.ask_all(*conn, commands))));
        let [found, expected] =
            replies.map_err(|why| format!("{}: {why}", shortened(&commands.join(", "))))?;
        for ((command, found), expected) in commands.iter().zip(found).zip(expected) {
            let [found, expected] = [found, expected].map(|it| in_fixed_order(command, &it));
            // Only one of the servers may still write its last snapshot.
            if found != expected && command != "BGSAVE" {
                let message = format!("{command} gives {found}\ninstead of {expected}");
                return Err(message.lines().map(shortened).collect());
            }
        }
        Ok(())
    }

    fn fill(&mut self) -> Result<(), String> {
        for _ in 0..ELEMENTS / 5 {
            let templates = [
                "RPUSH @l @m @m @m @m @m @m @m @m @m @long",
                "HSET @h @m @m @m @m @m @m @m @m @m @m @m @m @m @m @m @long",
                "SADD @e @m @m @m @m @m @m @m @m @m @m @m @m",
                "ZADD @z @score @m @score @m @score @m @score @m @score @m @score @long",
                "ZADD @z @score @m @score @m @score @m @score @m @score @m @score @m",
                "ZADD names 0 @m 0 @m 0 @m 0 @m 0 @m",
                "GEOADD places @degrees @degrees @m @degrees @degrees @m @degrees @degrees @m",
                "GEOADD places @degrees @degrees @m @degrees @degrees @m @degrees @degrees @m",
            ];
            let templates = templates.iter().chain(&["XADD @x @new field @m"; 10]);
            let commands: Vec<String> = templates.map(|it| self.expand(it)).collect();
            self.ask(&commands)?;
        }
        let templates = [
            "DEL few digits",
            "SADD few @m @m @m @m",
            "RPUSH digits 0 1 2",
        ];
        let commands = templates.map(|it| self.expand(it));
        self.ask(&commands)
    }

    /// Checks that random elements exist, and that there are as many as without tiering.
    fn draw(&mut self) -> Result<(), String> {
        let (draw, exists) = pick(&mut self.rng, &DRAWS);
        let command = self.expand(draw);
        let key = command.split(' ').nth(1).expect("a key");
        let [(tiered, conn), (plain, plain_conn)] = &mut self.nodes;
        let drawn = tiered.ask(*conn, &command);
        let expected = plain.ask(*plain_conn, &command.replace("SPOP", "SRANDMEMBER"));
        let names: BTreeSet<_> = drawn.elements().iter().map(Value::text).collect();
        let is_right = drawn.elements().len() == expected.elements().len()
            && (command.contains(" -") || names.len() == drawn.elements().len())
            && names.iter().all(|name| {
                let reply = plain.ask(*plain_conn, &format!("{exists} {key} {name}"));
                !reply.is_null() && (exists == "ZSCORE" || reply == Value::Integer(1))
            });
        is_right
            .then_some(())
            .ok_or(format!("{command} gives {drawn}"))
    }

    /// One command, a pipeline or a transaction.
    fn step(&mut self, usual: &[&str]) -> Result<(), String> {
        let kind = self.rng.below(60);
        let count = if kind < 10 { 4 } else { 1 };
        let templates = if kind == 59 { KEY_COMMANDS } else { usual };
        let mut commands = Vec::new();
        for _ in 0..count {
            let template = pick(&mut self.rng, templates);
            commands.push(self.expand(template));
        }
        if kind < 5 {
            commands.retain(|it| !it.starts_with("HGETALL") && !is_unordered(it));
            commands.insert(0, "MULTI".to_owned());
            commands.push("EXEC".to_owned());
        }
        self.ask(&commands)
    }

    /// Compares what a scan of each server finds.
    fn scan(&mut self) -> Result<(), String> {
        let template = pick(&mut self.rng, &["HSCAN @h", "SSCAN @e", "ZSCAN @z"]);
        let (scan, count) = (self.expand(template), self.word("@n"));
        let [found, expected] = self.nodes.each_mut().map(|(node, conn)| {
            let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
            loop {
                let reply = node.ask(*conn, &format!("{scan} {cursor} COUNT {count}"));
                let reply = reply.items().expect("a cursor and elements");
                seen.extend(reply[1].items().expect("elements").iter().map(Value::text));
                cursor = reply[0].text();
                if cursor == "0" {
                    return seen;
                }
            }
        });
        (found == expected)
            .then_some(())
            .ok_or(format!("{scan} differs"))
    }

    fn reload(&mut self) {
        for (node, conn) in &mut self.nodes {
            node.until("the snapshot ends", |node| {
                node.metric(*conn, "rdb_bgsave_in_progress") == 0
            });
            assert_eq!(node.ask(*conn, "DEBUG RELOAD"), Value::ok());
        }
    }

    /// Lets some fields and members expire. Sometimes they stay stored, and must be hidden.
    fn jump(&mut self) {
        let is_active = self.rng.below(2);
        let spills = pick(&mut self.rng, &["yes", "yes", "no"]);
        let (node, conn) = &mut self.nodes[0];
        node.ask(*conn, &format!("CONFIG SET tiered-spill-all {spills}"));
        node.ask(*conn, &format!("DEBUG SET-ACTIVE-EXPIRE {is_active}"));

        self.jumped_to = self.jumped_to.plus(JUMP);
        for (node, _) in &mut self.nodes {
            assert!(
                node.now < self.jumped_to,
                "the commands have taken too long"
            );
            node.advance(self.jumped_to);
        }
    }

    fn run_with_expiry(&mut self) -> Result<(), String> {
        self.fill()?;
        for step in 0..by_depth(150, COMMANDS_PER_RUN / 2) {
            if step % 50 == 0 {
                self.jump();
            }
            self.step(EXPIRING_COMMANDS)?;
            if step % 10 == 0 {
                self.draw()?;
            }
            if step % 150 == 100 {
                self.scan()?;
                self.reload();
            }
        }

        let [found, expected] = self.nodes.each_mut().map(|(node, _)| contents(node));
        compare("at the end", (&found, &expected), |_| true)
    }

    fn run_with_strings(&mut self) -> Result<(), String> {
        let fill = ["b:0", "b:1"].map(|key| format!("SETRANGE {key} {STRING_BYTES} end"));
        self.ask(&fill)?;
        self.ask(&["RPUSH digits 0 1 2".to_owned()])?;

        let mut most_pages = 0;
        for step in 0..by_depth(300, COMMANDS_PER_RUN) {
            if step % 25 == 0 {
                let spills = if step % 75 == 50 { "no" } else { "yes" };
                let (node, conn) = &mut self.nodes[0];
                node.ask(*conn, &format!("CONFIG SET tiered-spill-all {spills}"));
                most_pages = node.metric(*conn, "tiered_pages").max(most_pages);
            }
            self.step(STRING_COMMANDS)?;
            if step % 140 == 139 {
                self.reload();
            }
        }

        assert!(most_pages > 0, "nothing was paged");
        let [found, expected] = self.nodes.each_mut().map(|(node, _)| contents(node));
        compare("at the end", (&found, &expected), |_| true)
    }

    fn run(&mut self) -> Result<(), String> {
        let mut most_pages = 0;
        for step in 0..by_depth(300, COMMANDS_PER_RUN) {
            if step % 400 == 0 {
                self.fill()?;
            }
            if step % 25 == 0 {
                // Without it, the pages that commands have needed stay in memory.
                let spills = pick(&mut self.rng, &["yes", "yes", "no"]);
                let (node, conn) = &mut self.nodes[0];
                node.ask(*conn, &format!("CONFIG SET tiered-spill-all {spills}"));
            }
            self.step(COMMANDS)?;
            if step % 20 == 0 {
                self.draw()?;
            }
            if step % 300 == 299 {
                self.scan()?;
                let (node, conn) = &mut self.nodes[0];
                most_pages = node.metric(*conn, "tiered_pages").max(most_pages);
                self.reload();
            }
        }
        assert!(most_pages > 0, "nothing was paged");
        let [found, expected] = self.nodes.each_mut().map(|(node, _)| contents(node));
        compare("at the end", (&found, &expected), |_| true)
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn each_command_replies_as_without_tiering_whichever_pages_are_cold() {
    seeds::hold(RUNS, LONG, &|seed| seeds::catch(|| Pair::new(seed).run()));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn fields_and_members_expire_as_without_tiering_wherever_they_are() {
    seeds::hold(RUNS / 2, LONG, &|seed| {
        seeds::catch(|| Pair::new(seed).run_with_expiry())
    });
}

#[test]
fn strings_reply_as_without_tiering_whichever_pages_are_cold() {
    seeds::hold(RUNS / 2, LONG, &|seed| {
        seeds::catch(|| Pair::new(seed).run_with_strings())
    });
}

/// The bytes of a dropped page were cached, and the next page with its handle got them.
#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_read_that_outlives_its_page_is_not_taken_for_another_page() {
    let mut pair = Pair::new(21);
    pair.run().expect("the replies are equal");
    let (node, conn) = &mut pair.nodes[0];
    let deltas = node.metric(*conn, "tiered_total_deltas");
    assert!(deltas > 0, "these runs must cover pages with deltas");
}

/// The key `big` gets 3 MB, which is several times `maxmemory`.
pub(super) const BIG_ELEMENTS: usize = 15_000;
/// For each type: the command that adds element `#`, one that reads element 12345, and one that counts.
pub(super) const BIG_TYPES: [[&str; 3]; 5] = [
    ["RPUSH big #", "LINDEX big 12344", "LLEN big"],
    ["XADD big *-1 f #", "XRANGE big 12345 12345", "XLEN big"],
    ["HSET big * #", "HGET big 12345", "HLEN big"],
    ["SADD big #", "SISMEMBER big #", "SCARD big"],
    ["ZADD big * #", "ZSCORE big #", "ZCARD big"],
];
pub(super) const BIG_CONFIG: &str =
    "maxmemory 1mb\ntiered-page-size 1024\nlist-max-listpack-size 8\nstream-node-max-entries 8";

pub(super) fn with_element(template: &str, number: usize) -> String {
    let command = template.replace('*', &number.to_string());
    command.replace('#', &format!("{number:010}").repeat(20))
}

pub(super) fn with_big(add: &str) -> Rig {
    let mut rig = Rig::new(BIG_CONFIG);
    add_elements(&mut rig.node, add, BIG_ELEMENTS);
    rig
}

pub(super) fn add_elements(node: &mut Node, add: &str, count: usize) {
    let conn = node.connect();
    let commands: Vec<_> = (1..=count).map(|it| with_element(add, it)).collect();
    for commands in commands.chunks(100) {
        let replies = node.ask_all(conn, commands);
        let error = replies.iter().find(|it| matches!(it, Value::Error(_)));
        assert_eq!(error, None, "{add}");
    }
    node.close(conn);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_collection_larger_than_memory_is_read_in_pages_saved_and_loaded_within_memory() {
    for [add, read, count] in cases_by_depth(1, BIG_TYPES) {
        let mut rig = with_big(add);
        let read = with_element(read, 12_345);
        let fetches = rig.metric("tiered_total_fetches");
        let element = rig.ask(&read);
        assert!(rig.metric("tiered_total_fetches") <= fetches + 2, "{read}");

        assert!(rig.ask("GET big").text().starts_with("WRONGTYPE"));
        rig.ask("OBJECT ENCODING big");
        assert!(rig.metric("tiered_total_fetches") <= fetches + 2, "{add}");

        rig.node.meter.take_peak();
        rig.ask("BGSAVE");
        rig.pass(Micros::from_secs(5));
        assert_eq!(rig.metric("rdb_changes_since_last_save"), 0, "{add}");
        let peak = rig.node.meter.take_peak();
        assert!(peak < 4 << 20, "{add}: the snapshot has taken {peak} bytes");

        let conn = rig.node.connect();
        rig.node.send(conn, &["SHUTDOWN NOSAVE"]);
        let mut rig = rig.restarted(BIG_CONFIG);
        let peak = rig.node.meter.take_peak();
        assert!(peak < 2 << 20, "{add}: loading has taken {peak} bytes");
        assert_eq!(rig.ask(&read), element);
        assert_eq!(
            rig.ask(count).to_string(),
            Value::Integer(15_000).to_string()
        );

        rig.ask("DEL big");
        rig.pass(Micros::from_secs(1));
        assert_eq!(rig.metric("tiered_pages"), 0, "{add}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn a_scan_with_a_huge_count_reads_only_a_part_of_a_large_collection() {
    const ELEMENTS: usize = 2 * BIG_ELEMENTS;
    let cases = [
        ("HSET big * #", "HSCAN", "NOVALUES"),
        ("SADD big #", "SSCAN", ""),
        ("ZADD big * #", "ZSCAN", "NOSCORES"),
    ];
    for (add, scan, option) in cases {
        // The pages would fit into this much memory, so no error hides a call that reads them all.
        let mut rig = Rig::new(&format!("{BIG_CONFIG}\nmaxmemory 32mb"));
        add_elements(&mut rig.node, add, ELEMENTS);
        rig.ask("CONFIG SET maxmemory 2mb");
        rig.pass(Micros::from_secs(1));
        rig.ask("CONFIG SET maxmemory 32mb");
        let pages = rig.metric("tiered_pages");

        let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
        loop {
            let fetches = rig.metric("tiered_total_fetches");
            let command = format!("{scan} big {cursor} COUNT {} {option}", i64::MAX);
            let reply = rig.ask(command.trim_end());
            let fetched = rig.metric("tiered_total_fetches") - fetches;
            assert!(
                fetched < pages * 3 / 4,
                "{scan}: {fetched} of {pages} pages"
            );

            let [next, elements] = reply.elements() else {
                panic!("{scan}: {reply}");
            };
            seen.extend(elements.elements().iter().map(Value::text));
            cursor = next.text();
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(seen.len(), ELEMENTS, "{scan}");
    }
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn trimming_acknowledged_entries_reads_only_the_oldest_pages() {
    let mut rig = with_big(BIG_TYPES[1][0]);
    rig.ask("XGROUP CREATE big group $");
    let fetches = rig.metric("tiered_total_fetches");
    let trim = format!("XTRIM big MAXLEN {} ACKED", BIG_ELEMENTS - 3);
    assert_eq!(rig.ask(&trim), Value::Integer(3));
    assert_eq!(
        rig.ask("XTRIM big MAXLEN ~ 5 DELREF LIMIT 5"),
        Value::Integer(5)
    );
    assert!(rig.metric("tiered_total_fetches") <= fetches + 6);
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn limited_trimming_reads_the_pages_behind_pending_entries() {
    let mut rig = with_big(BIG_TYPES[1][0]);
    rig.ask("XGROUP CREATE big group 0");
    rig.ask("XREADGROUP GROUP group dead COUNT 50 STREAMS big >");
    rig.ask("XGROUP SETID big group $");

    let trimmed = rig.ask("XTRIM big MAXLEN ~ 0 ACKED LIMIT 20");
    assert_eq!(trimmed, Value::Integer(20));
}

#[test]
#[cfg_attr(not(feature = "slow-tests"), ignore = "slow")]
fn limited_trimming_reads_no_pages_for_later_pending_entries() {
    let mut rig = with_big(BIG_TYPES[1][0]);
    rig.ask("XGROUP CREATE big group 5000");
    for _ in 0..10 {
        rig.ask("XREADGROUP GROUP group busy COUNT 50 STREAMS big >");
    }

    let fetches = rig.metric("tiered_total_fetches");
    let trimmed = rig.ask("XTRIM big MAXLEN ~ 0 ACKED LIMIT 3");
    assert_eq!(trimmed, Value::Integer(3));
    assert!(rig.metric("tiered_total_fetches") <= fetches + 3);
}
