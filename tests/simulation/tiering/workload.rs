//! The commands that clients send: all types of values, on few keys, so that clients meet at the same ones.

use dovetail_base::rng::Rng;

/// The number of keys of each type in each database.
const KEYS_PER_TYPE: u64 = 6;
/// The first letters of the keys: string, list, hash, set, sorted set, stream, JSON, Bloom filter.
const TYPES: [&str; 10] = ["s", "s", "s", "l", "h", "e", "z", "x", "j", "b"];
/// The lengths of values, in pieces of eight bytes.
const LENGTHS: [usize; 8] = [1, 4, 12, 40, 120, 300, 500, 700];

/// The templates of commands. A word that begins with `@` is replaced: `@s` by the key of a string, and so on for the
/// letters of [`TYPES`]; `@any` by any key, `@queue` by the list for which a client blocks, `@value` by a value of any
/// length, `@short` by a short one, `@member` by one of few names, `@number` by a small number, `@db` by a database
/// and `@ms` by a time to live. The words after `*` are repeated. Each script writes only with its last command, so
/// a script that fails has changed nothing.
const COMMANDS: &[(u64, &str)] = &[
    (24, "SET @s @value"),
    (3, "SET @s @value PX @ms"),
    (2, "SET @s @value GET"),
    (1, "SET @any @value KEEPTTL"),
    (1, "SETNX @s @value"),
    (4, "MSET * @s @value"),
    (14, "GET @s"),
    (5, "MGET * @s"),
    (3, "APPEND @s @value"),
    (1, "SETRANGE @s 40000 @short"),
    (1, "SETBIT @s @number 1"),
    (1, "BITOP XOR @s @s @s"),
    (1, "GETDEL @s"),
    (1, "GETEX @s PX @ms"),
    (1, "STRLEN @any"),
    (1, "INCR counter"),
    (5, "RPUSH @l * @value"),
    (1, "RPOP @l"),
    (1, "LMOVE @l @l RIGHT LEFT"),
    (2, "LRANGE @l 0 -1"),
    (1, "LTRIM @l -3 -1"),
    (4, "RPUSH @queue @value"),
    (4, "HSET @h * @member @value"),
    (2, "HSET @h * @member @short"),
    (1, "HDEL @h * @member"),
    (2, "HGETALL @h"),
    (1, "HMGET @h * @member"),
    (3, "SADD @e * @value"),
    (2, "SADD @e * @number"),
    (1, "SREM @e * @number"),
    (2, "SMEMBERS @e"),
    (1, "SINTERSTORE @e @e @e"),
    (3, "ZADD @z * @number @value"),
    (2, "ZADD @z * @number @member"),
    (1, "ZPOPMIN @z 3"),
    (2, "ZRANGE @z 0 -1 WITHSCORES"),
    (1, "ZUNIONSTORE @z 2 @z @z"),
    (4, "XADD @x MAXLEN 8 @id field @value"),
    (1, "XGROUP CREATE @x group 0"),
    (1, "XREADGROUP GROUP group reader COUNT 1 STREAMS @x >"),
    (1, "XPENDING @x group"),
    (1, "XRANGE @x - +"),
    (2, "JSON.SET @j $ @document"),
    (1, "JSON.ARRAPPEND @j $.list @number"),
    (1, "JSON.GET @j"),
    (1, "BF.MADD @b * @member"),
    (1, "BF.MEXISTS @b * @member"),
    (2, "DEL @any"),
    (1, "UNLINK @any @any"),
    (1, "EXISTS * @any"),
    (1, "TYPE @any"),
    (3, "PEXPIRE @any @ms"),
    (1, "PERSIST @any"),
    (1, "PTTL @any"),
    (2, "RENAME @s @s"),
    (1, "RENAME @any @any"),
    (2, "MOVE @any @db"),
    (2, "COPY @s @s DB @db REPLACE"),
    (1, "COPY @l @l DB @db REPLACE"),
    (
        2,
        "EVAL return{redis.call('GET',KEYS[1]),redis.call('GET',ARGV[1])} 1 @s @s",
    ),
    (
        2,
        "EVAL return(redis.call('APPEND',ARGV[1],redis.call('GETRANGE',ARGV[2],0,999))) 0 @s @s",
    ),
    (
        1,
        "EVAL return(redis.call('RPUSH',KEYS[1],redis.call('HLEN',ARGV[1]))) 1 @l @h",
    ),
];

/// Commands that change a whole database.
const LARGE_CHANGES: [&str; 6] = [
    "SWAPDB 0 1",
    "SWAPDB 0 1",
    "SWAPDB 0 1",
    "FLUSHDB ASYNC",
    "FLUSHDB SYNC",
    "FLUSHALL ASYNC",
];

/// The number of documents that change, and the values of their fields for text and tags.
pub(super) const LIVE_DOCUMENTS: u64 = 10;
pub(super) const WORDS: [&str; 7] = ["fox", "owl", "elk", "ant", "bee", "cod", "yak"];
pub(super) const COLORS: [&str; 5] = ["red", "blue", "green", "pink", "gray"];

/// The templates for documents: `@d` is the key of one, and `@word`, `@color` and `@vector` are values of fields.
const DOCUMENT_COMMANDS: [&str; 14] = [
    "HSET @d title @word color @color n @number v @vector padding @value",
    "HSET @d title fox color red n 3 v @vector padding @value",
    "HSET @d title fox color red n 3 v @vector padding @value",
    "HSET @d title @word",
    "HSET @d color @color v @vector",
    "HINCRBY @d n 1",
    "HDEL @d title v",
    "DEL @d",
    "PEXPIRE @d @ms",
    "RENAME @d @d",
    "COPY @d @d DB @db REPLACE",
    "MOVE @d @db",
    "EVAL return(redis.call('HSET',ARGV[1],'color','red')) 0 @d",
    "HGETALL @d",
];

/// A vector with one component, whose four bytes are letters. It grows with `number` up to 3,363.
pub(super) fn vector(number: u64) -> String {
    let letter = |digit: u64| char::from(b'A' + (digit % 58) as u8);
    format!("A{}{}A", letter(number), letter(number / 58))
}

/// Draws one of `items`.
pub(super) fn pick<T: Copy>(rng: &mut Rng, items: &[T]) -> T {
    items[usize::try_from(rng.below(items.len() as u64)).expect("an index")]
}

/// Draws commands.
#[derive(Debug)]
pub(super) struct Workload {
    rng: Rng,
    /// The number of values so far. No two values are equal.
    values: u64,
    /// Set if there is an index. Its documents then change, and no flush drops it.
    has_index: bool,
}

impl Workload {
    pub(super) fn new(seed: u64, has_index: bool) -> Self {
        Self {
            rng: Rng::new(seed ^ 0x3041),
            values: 0,
            has_index,
        }
    }

    /// One command, or a whole transaction.
    pub(super) fn unit(&mut self) -> Vec<String> {
        match self.rng.below(100) {
            0..8 => {
                let queue = (0..=self.rng.below(4)).map(|_| self.command());
                let all = ["MULTI".to_owned()].into_iter().chain(queue);
                all.chain(["EXEC".to_owned()]).collect()
            }
            8..10 => vec![self.expand("WATCH @any @s")],
            _ => vec![self.command()],
        }
    }

    fn command(&mut self) -> String {
        match self.rng.below(150) {
            0 | 6 if self.has_index => return "SWAPDB 0 1".to_owned(),
            100.. if self.has_index => {
                let template = pick(&mut self.rng, &DOCUMENT_COMMANDS);
                return self.expand(template);
            }
            0 => return pick(&mut self.rng, &LARGE_CHANGES).to_owned(),
            1..6 => return self.expand("SELECT @db"),
            _ => {}
        }
        let mut left = self.rng.below(COMMANDS.iter().map(|row| row.0).sum());
        for (weight, template) in COMMANDS {
            match left.checked_sub(*weight) {
                Some(rest) => left = rest,
                None => return self.expand(template),
            }
        }
        unreachable!("the number is below the sum of the weights")
    }

    /// Makes a command from a template such as those of [`COMMANDS`].
    pub(super) fn expand(&mut self, template: &str) -> String {
        let (head, tail) = template.split_once(" * ").unwrap_or((template, ""));
        let repeats = pick(&mut self.rng, &[1, 1, 2, 2, 3, 4, 10]);
        let tails = std::iter::repeat_n(tail.split_terminator(' '), repeats).flatten();
        let words = head.split(' ').chain(tails).map(|word| self.word(word));
        words.collect::<Vec<_>>().join(" ")
    }

    fn word(&mut self, word: &str) -> String {
        let rng = &mut self.rng;
        match word.strip_prefix('@') {
            None => word.to_owned(),
            Some("any") => {
                let letter = pick(rng, &TYPES);
                self.word(&format!("@{letter}"))
            }
            Some("queue") => format!("queue:{}", rng.below(2)),
            Some("value") => {
                let pieces = pick(rng, &LENGTHS);
                self.word("@short").repeat(pieces)
            }
            Some("short") => {
                self.values += 1;
                format!("v{:07}", self.values)
            }
            Some("document") => format!(r#"{{"list":[],"text":"{}"}}"#, self.word("@value")),
            Some("d") => format!("d:{}", rng.below(LIVE_DOCUMENTS)),
            Some("word") => pick(rng, &WORDS).to_owned(),
            Some("color") => pick(rng, &COLORS).to_owned(),
            Some("vector") => vector(rng.below(120)),
            Some("id") => "*".to_owned(),
            Some("member") => format!("m{}", rng.below(14)),
            Some("number") => rng.below(14).to_string(),
            Some("db") => rng.below(2).to_string(),
            Some("ms") => pick(rng, &["1", "5", "30", "300", "3000000", "3000000"]).to_owned(),
            Some("s") => format!("s:{}", rng.below(4 * KEYS_PER_TYPE)),
            Some(letter) => format!("{letter}:{}", rng.below(KEYS_PER_TYPE)),
        }
    }
}
