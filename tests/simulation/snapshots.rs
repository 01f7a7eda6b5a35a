//! Snapshots that the server writes in slices: each file has the dataset of the instant at which it was begun, whatever
//! clients do meanwhile.
//!
//! Every run follows from a seed. Clients send random commands of all families, and databases are filled, flushed and
//! swapped. Values that are so long that the snapshot takes them in parts change, expire and are evicted. Before each BGSAVE the
//! digest of the dataset is noted. A second server loads the file at the same time of the clock, and must show the same
//! digest.

use crate::recovery::server::{SimServer, at};
use crate::seeds;
use dovetail_base::rng::Rng;
use dovetail_config::{Config, Permission, SavePoints, SnapshotMethod};
use dovetail_tests::generate::{Family, Plan, Step};
use dovetail_tests::setup::by_depth;
use dovetail_tests::sim::SimDisk;
use std::path::Path;

/// The number of seeds, and how many times as many a long run uses.
const RUNS: u64 = 8;
const LONG: u64 = 50;
/// Another database than 0, where clients write as well.
const OTHER_DB: &str = "3";

const FAMILIES: &[Family] = &[
    Family::Strings,
    Family::Bitmaps,
    Family::Conditions,
    Family::Keys,
    Family::Transactions,
    Family::Scripts,
    Family::Functions,
    Family::Lists,
    Family::Hashes,
    Family::HyperLogLogs,
    Family::Sets,
    Family::SortedSets,
    Family::Streams,
    Family::Producers,
    Family::Places,
    Family::Sorting,
    Family::Mixed,
    Family::Json,
    Family::Filters,
    Family::Counters,
    Family::Series,
    Family::Vectors,
    Family::Arrays,
    Family::ModuleKeys,
];

/// Commands that change much at once.
const LARGE_CHANGES: &[&str] = &[
    "DEBUG POPULATE 700 many",
    "DEBUG POPULATE 60 wide 300",
    "FLUSHDB ASYNC",
    "FLUSHDB SYNC",
    "FLUSHALL",
    "SWAPDB 0 3",
    "SWAPDB 0 1",
    "EVAL return(#redis.call('del',unpack(redis.call('keys','many*')))) 0",
];

/// The limit on the memory. Only [`SnapshotRun::evict_some`] exceeds it.
const MAXMEMORY: u64 = 1 << 30;

/// The length of the elements of long values.
const LONG_BYTES: usize = 3000;

/// Requests that make or change a long value of one of the types.
fn change_long_value(rng: &mut Rng) -> Vec<u8> {
    const TYPES: [&[&str]; 5] = [
        &["RPUSH"],
        &["SADD"],
        &["ZADD", "1"],
        &["HSET", "field"],
        &["XADD", "*", "field"],
    ];
    const CHANGES: [&str; 8] = [
        "DEL",
        "PERSIST",
        "PEXPIRE 3",
        "HPEXPIRE 3 FIELDS 2 field1 field7",
        "SPEXPIRE 3 MEMBERS 1 LONG",
        "RPOP",
        "SPOP",
        "ZPOPMIN",
    ];
    let kind = TYPES[usize::try_from(rng.below(5)).expect("a small number")];
    let key = format!("long{}{}", kind[0], rng.below(2));
    if rng.below(3) > 0 {
        let change = CHANGES[usize::try_from(rng.below(8)).expect("a small number")];
        let (name, rest) = change.split_once(' ').unwrap_or((change, ""));
        let member = format!("{:0LONG_BYTES$}", 7);
        let rest = rest.split_terminator(' ').map(|word| match word {
            "LONG" => &member,
            _ => word,
        });
        return wire(&[name, &key].into_iter().chain(rest).collect::<Vec<_>>());
    }
    let elements = 20 + rng.below(60);
    let add = |number: u64| {
        let mut words: Vec<String> = vec![kind[0].to_owned(), key.clone()];
        words.extend(kind[1..].iter().map(|word| (*word).to_owned()));
        if kind[0] == "HSET" {
            words[2] = format!("field{number}");
        }
        words.push(format!("{number:0LONG_BYTES$}"));
        wire(&words)
    };
    (0..elements).flat_map(add).collect()
}

/// A snapshot that is being written.
struct Begun {
    digest: Vec<u8>,
    us: u64,
}

struct SnapshotRun {
    rng: Rng,
    disk: SimDisk,
    config: Config,
    server: SimServer,
    us: u64,
    admin: usize,
    begun: Option<Begun>,
    compared: usize,
    changes: usize,
}

fn wire(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let words: Vec<_> = words.iter().map(AsRef::as_ref).collect();
    crate::request(&words)
}

fn config() -> Config {
    let mut config = Config::default();
    config.process.dir = SimDisk::HOME.into();
    config.persistence.save = SavePoints(Vec::new());
    config.persistence.snapshot_method = SnapshotMethod::Slices;
    config.security.enable_debug_command = Permission::Yes;
    config.memory.maxmemory.bytes = MAXMEMORY;
    config.memory.maxmemory_policy = "allkeys-random".into();
    config
}

impl SnapshotRun {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed ^ 0x51ce);
        let disk = SimDisk::new(seed);
        disk.set_job_steps(0..=rng.below(5));
        let mut config = config();
        let delay = i32::try_from(rng.below(1_000)).expect("a small number");
        config.test_aids.rdb_key_save_delay_us = delay;
        let us = 1_000_000;
        let mut server = SimServer::begin(&disk, config.clone(), 100, at(us));
        server.load(at(us));
        let admin = server.connect(at(us));
        Self {
            rng,
            disk,
            config,
            server,
            us,
            admin,
            begun: None,
            compared: 0,
            changes: 0,
        }
    }

    /// Runs an iteration with these requests. Returns the replies to the administrator.
    fn tick(&mut self, conn: usize, bytes: &[u8]) -> Result<Vec<u8>, String> {
        self.us += 1 + self.rng.below(1_000);
        let now = at(self.us);
        if !bytes.is_empty() {
            self.server.deliver(now, conn, bytes);
        }
        let received = self.server.tick(now).into_iter();
        let replies = received.filter(|(conn, _)| *conn == self.admin);
        let replies = replies.flat_map(|(_, bytes)| bytes).collect();
        self.disk.tick();
        for (_, line) in self.server.process.take_lines() {
            if line == "Background saving terminated with success" {
                self.compare()?;
            } else if line.starts_with("Cancelling the running snapshot") {
                self.begun = None;
            } else if line.starts_with("Background saving error") {
                return Err(line);
            }
        }
        Ok(replies)
    }

    /// Lets the next command evict some keys.
    fn evict_some(&mut self) -> Result<(), String> {
        self.server.process.set_used_memory(MAXMEMORY + 1000);
        self.tick(self.admin, &wire(&["SET", "some", "value"]))?;
        self.server.process.set_used_memory(0);
        Ok(())
    }

    /// Notes the digest of the dataset, and begins a snapshot in the same iteration.
    fn begin(&mut self) -> Result<(), String> {
        let requests = [wire(&["DEBUG", "DIGEST"]), wire(&["BGSAVE"])].concat();
        let replies = self.tick(self.admin, &requests)?;
        let Some((digest, rest)) = replies.split_at_checked(43) else {
            return Err(format!("{} is no digest", replies.escape_ascii()));
        };
        if rest == b"+Background saving started\r\n" {
            let digest = digest.to_vec();
            let us = self.us;
            self.changes = 0;
            self.begun = Some(Begun { digest, us });
        }
        Ok(())
    }

    /// Loads the finished file into another server, at the time at which it was begun.
    fn compare(&mut self) -> Result<(), String> {
        let Some(begun) = self.begun.take() else {
            // It was complete in the iteration in which it began, so nothing has changed meanwhile.
            return Ok(());
        };
        let path = Path::new(SimDisk::HOME).join("dump.rdb");
        let file = self.disk.peek(&path).ok_or("there is no file")?;
        let disk = SimDisk::new(1);
        disk.put_file(&path, &file);
        let now = at(begun.us);
        let mut other = SimServer::begin(&disk, self.config.clone(), 200, now);
        other.load(now);
        if let Some(why) = other.engine.failure() {
            return Err(format!("the file cannot be loaded: {why}"));
        }
        let conn = other.connect(now);
        other.deliver(now, conn, &wire(&["DEBUG", "DIGEST"]));
        let replies = other.tick(now).into_iter();
        let digest: Vec<u8> = replies.flat_map(|(_, bytes)| bytes).collect();
        if digest != begun.digest {
            return Err(format!(
                "the file has the digest {}, but the dataset had {}",
                digest.escape_ascii(),
                begun.digest.escape_ascii()
            ));
        }
        self.compared += usize::from(self.changes > 0);
        Ok(())
    }

    fn run(&mut self, seed: u64) -> Result<(), String> {
        let plan = Plan {
            seed,
            families: FAMILIES.to_vec(),
            commands: by_depth(400, 2_500),
            senders: 3,
            listeners: 0,
        };
        let conns: Vec<_> = (0..4).map(|_| self.server.connect(at(self.us))).collect();
        self.tick(conns[2], &wire(&["SELECT", OTHER_DB]))?;
        for step in plan.stream() {
            let Step::Send { conn, commands } = step else {
                continue;
            };
            let requests: Vec<u8> = commands.iter().flat_map(|words| wire(words)).collect();
            self.tick(conns[conn % conns.len()], &requests)?;
            self.changes += 1;
            if self.rng.below(30) == 0 {
                let at = self.rng.below(LARGE_CHANGES.len() as u64);
                let change = LARGE_CHANGES[usize::try_from(at).expect("a small number")];
                let words: Vec<_> = change.split(' ').collect();
                self.tick(conns[3], &wire(&words))?;
            }
            if self.rng.below(8) == 0 {
                let requests = change_long_value(&mut self.rng);
                self.tick(conns[3], &requests)?;
            }
            if self.rng.below(50) == 0 {
                self.evict_some()?;
            }
            if self.begun.is_none() && self.rng.below(10) == 0 {
                self.begin()?;
            }
        }
        while self.begun.is_some() {
            self.tick(self.admin, b"")?;
        }
        match self.compared {
            0 => Err("no snapshot was written during changes".to_owned()),
            _ => Ok(()),
        }
    }
}

fn run(seed: u64) -> Result<(), String> {
    let mut run = SnapshotRun::new(seed);
    let ended = seeds::catch(|| run.run(seed));
    ended.map_err(|why| format!("seed {seed}: {why}"))
}

#[test]
fn a_snapshot_in_slices_has_the_dataset_of_its_instant() {
    seeds::hold(RUNS, LONG, &run);
}
