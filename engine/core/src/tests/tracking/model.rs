//! Clients that keep copies of keys until they are told of a change. Whatever happens to the keys, every copy must
//! equal what the server has.

use crate::tests::evict::{self, MemoryHost};
use crate::tests::*;
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;
use std::collections::BTreeMap;

const STEPS: usize = 800;
const STRINGS: [&str; 5] = ["s0", "s1", "s2", "s3", "s4"];
const HASHES: [&str; 2] = ["h0", "h1"];

/// How clients keep copies: the protocol of the client, and the options of CLIENT TRACKING.
const KINDS: [(u8, &str); 7] = [
    (3, "on"),
    (3, "on NOLOOP"),
    (3, "on OPTOUT"),
    (3, "on BCAST"),
    (3, "on BCAST PREFIX s PREFIX h NOLOOP"),
    (2, "on"),
    (2, "on NOLOOP"),
];

/// The writes that other clients send. `$s` stands for a string, `$h` for a hash.
const WRITES: &[&str] = &[
    "SET $s 1",
    "SET $s 2 PX 5",
    "SET $s 3 KEEPTTL",
    "SETNX $s 4",
    "MSET $s 5 $s 6",
    "APPEND $s 7",
    "INCR $s",
    "DEL $s $s $h",
    "GETDEL $s",
    "PEXPIRE $s 3",
    "PEXPIRE $h 3",
    "PERSIST $s",
    "RENAME $s $s",
    "COPY $s $s REPLACE",
    "COPY $s $s DB 1 REPLACE",
    "MOVE $s 1",
    "HSET $h f 1 g 2",
    "HSET $h f 2",
    "HINCRBY $h g 1",
    "HPEXPIRE $h 4 FIELDS 1 f",
    "HDEL $h f g",
    "EVAL \"redis.call('SET', '$s', 8) redis.call('DEL', '$s', '$h')\" 0",
    "RESTORE $s 0 \"\\x00\\xc0\\x05\\n\\x00c/_f\\x83/\\xb3Q\" REPLACE",
    "GETEX $s PX 2",
    "FLUSHDB",
    "FLUSHALL",
    "SWAPDB 0 1",
    "CONFIG SET tracking-table-max-keys 4",
    "CONFIG SET tracking-table-max-keys 0",
];

/// A client with its copies.
struct Cache {
    kind: (u8, &'static str),
    db: u64,
    reader: usize,
    /// The connection that gets the messages: the reader itself in RESP3.
    receiver: usize,
    /// The replies by key.
    copies: BTreeMap<String, String>,
}

struct Model {
    rig: Rig,
    memory: MemoryHost,
    rng: Rng,
    caches: Vec<Cache>,
    writer: usize,
    /// An observer in RESP2 and one in RESP3.
    observers: [usize; 2],
    /// The last commands.
    played: Vec<String>,
}

/// The command that reads a key.
fn reading(key: &str) -> String {
    if key.starts_with('h') {
        format!("HGETALL {key}")
    } else {
        format!("GET {key}")
    }
}

/// Splits what a client has received into a reply and the changed keys; `None`: all keys.
fn without_messages(text: &str) -> (String, Vec<Option<String>>) {
    const HEADS: [&str; 2] = [
        ">2\r\n$10\r\ninvalidate\r\n",
        "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n",
    ];
    let mut reply = String::new();
    let mut changed = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let Some(message) = HEADS.iter().find_map(|head| rest.strip_prefix(head)) else {
            let (line, after) = rest.split_at(rest.find("\r\n").unwrap() + 2);
            reply.push_str(line);
            rest = after;
            continue;
        };
        let (header, mut after) = message.split_once("\r\n").unwrap();
        if matches!(header, "_" | "$-1") {
            changed.push(None);
        } else {
            for _ in 0..header[1..].parse::<usize>().unwrap() {
                let (_, key) = after.split_once("\r\n").unwrap();
                let (key, behind) = key.split_once("\r\n").unwrap();
                changed.push(Some(key.to_owned()));
                after = behind;
            }
        }
        rest = after;
    }
    (reply, changed)
}

impl Model {
    fn new(seed: u64) -> Self {
        let (mut rig, writer, memory) = evict::rig("allkeys-random");
        rig.run(writer, &["CONFIG SET maxmemory 100000000"]);
        let observers = [rig.connect(), rig.connect()];
        rig.run(observers[1], &["HELLO 3"]);
        let mut model = Self {
            rig,
            memory,
            rng: Rng::new(seed),
            caches: Vec::new(),
            writer,
            observers,
            played: Vec::new(),
        };
        for kind in KINDS {
            let cache = model.connect(kind);
            model.caches.push(cache);
        }
        model
    }

    fn pick<T: Copy>(&mut self, from: &[T]) -> T {
        from[usize::try_from(self.rng.below(from.len() as u64)).unwrap()]
    }

    fn connect(&mut self, kind: (u8, &'static str)) -> Cache {
        let db = self.rng.below(2);
        let (protocol, options) = kind;
        let reader = self.rig.connect();
        let mut receiver = reader;
        let mut redirect = String::new();
        if protocol == 2 {
            receiver = self.rig.connect();
            let id = self.rig.run(receiver, &["CLIENT ID"]);
            redirect = format!(" REDIRECT {}", id[1..].trim_end());
            self.rig.run(receiver, &["SUBSCRIBE __redis__:invalidate"]);
        }
        let lines = [
            format!("HELLO {protocol}"),
            format!("CLIENT TRACKING {options}{redirect}"),
            format!("SELECT {db}"),
        ];
        let answer = self.rig.run(reader, &lines.each_ref().map(String::as_str));
        assert!(answer.ends_with("+OK\r\n+OK\r\n"), "{answer}");
        Cache {
            kind,
            db,
            reader,
            receiver,
            copies: BTreeMap::new(),
        }
    }

    /// A random command of other clients.
    fn write(&mut self) -> String {
        let line = self.pick(WRITES);
        let mut parts = line.split('$');
        let mut filled = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let (kind, rest) = part.split_at(1);
            let key = match kind {
                "h" => self.pick(&HASHES),
                _ => self.pick(&STRINGS),
            };
            filled.push_str(key);
            filled.push_str(rest);
        }
        filled
    }

    /// Lets each client give up the copies that it is told of.
    fn read_messages(&mut self) {
        for cache in &mut self.caches {
            let mut text = self.rig.received(cache.reader);
            if cache.receiver != cache.reader {
                text += &self.rig.received(cache.receiver);
            }
            for key in without_messages(&text).1 {
                match key {
                    Some(key) => drop(cache.copies.remove(&key)),
                    None => cache.copies.clear(),
                }
            }
        }
    }

    /// Lets a client run a command, and keep `copy` of the key, or else the reply. The messages of this iteration come
    /// after the reply, so they concern the new copy as well.
    fn run(&mut self, of: usize, line: &str, key: &str, copy: Option<String>) {
        self.played.push(format!("{of}> {line}"));
        let reader = self.caches[of].reader;
        self.rig.send(reader, format!("{line}\r\n").as_bytes());
        self.rig.end_iteration();
        let text = String::from_utf8_lossy(&self.rig.peers[reader].received).into_owned();
        let copy = copy.unwrap_or_else(|| without_messages(&text).0);
        self.caches[of].copies.insert(key.to_owned(), copy);
        self.read_messages();
    }

    fn step(&mut self) {
        let of = usize::try_from(self.rng.below(self.caches.len() as u64)).unwrap();
        let (_, options) = self.caches[of].kind;
        match self.rng.below(20) {
            0 => {
                self.played.push(format!("{of} reconnects"));
                self.rig.run(self.caches[of].reader, &["QUIT"]);
                let kind = self.caches[of].kind;
                self.caches[of] = self.connect(kind);
            }
            1 => {
                let millis = self.rng.below(8);
                self.played.push(format!("{millis} ms pass"));
                self.rig.advance_ms(millis);
            }
            2 => {
                self.played.push("keys are evicted".to_owned());
                let memory = self.memory.clone();
                self.rig.set_excess(&memory, 50_000_000);
                self.rig.run(self.writer, &["SET s0 1"]);
                memory.held.set(0);
            }
            3..=6 if options.ends_with("NOLOOP") => {
                // With NOLOOP, a client may keep what it has written.
                let key = self.pick(&STRINGS);
                let value = self.rng.below(100).to_string();
                let copy = format!("${}\r\n{value}\r\n", value.len());
                self.run(of, &format!("SET {key} {value}"), key, Some(copy));
            }
            3..=11 => {
                let key = match self.rng.below(3) {
                    0 => self.pick(&HASHES),
                    _ => self.pick(&STRINGS),
                };
                if !self.caches[of].copies.contains_key(key) {
                    self.run(of, &reading(key), key, None);
                }
            }
            _ => {
                let line = self.write();
                let db = self.rng.below(2);
                self.played.push(format!("writer in {db}> {line}"));
                self.rig.run(self.writer, &[&format!("SELECT {db}"), &line]);
            }
        }
    }

    /// Compares all copies with the keys. The observers find expired keys, and so have them removed.
    fn check(&mut self) {
        let keys: Vec<&str> = STRINGS.into_iter().chain(HASHES).collect();
        // The replies to PING separate the others.
        let lines: Vec<String> = keys
            .iter()
            .flat_map(|key| [reading(key), "PING".to_owned()])
            .collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let mut stored = BTreeMap::new();
        for (protocol, observer) in [2, 3].into_iter().zip(self.observers) {
            for db in 0..2 {
                self.rig.run(observer, &[&format!("SELECT {db}")]);
                let replies = self.rig.run(observer, &lines);
                for (key, reply) in keys.iter().zip(replies.split("+PONG\r\n")) {
                    stored.insert((protocol, db, *key), reply.to_owned());
                }
            }
        }
        self.read_messages();
        for (at, cache) in self.caches.iter().enumerate() {
            for (key, copy) in &cache.copies {
                let now = &stored[&(cache.kind.0, cache.db, key.as_str())];
                let last = self.played.len().saturating_sub(20);
                assert_eq!(
                    copy,
                    now,
                    "client {at} ({:?}) has an old copy of {key} in database {}, after\n{}",
                    cache.kind,
                    cache.db,
                    self.played[last..].join("\n")
                );
            }
        }
    }
}

#[test]
fn no_copy_is_ever_out_of_date() {
    for seed in 0..by_depth(1, 3) {
        let mut model = Model::new(seed);
        for _ in 0..by_depth(STEPS / 4, STEPS) {
            model.step();
            model.check();
        }
        let kept: usize = model.caches.iter().map(|cache| cache.copies.len()).sum();
        assert!(kept > 0, "clients that give up every copy prove nothing");
    }
}
