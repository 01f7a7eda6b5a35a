//! The core workloads A to F of the Yahoo! Cloud Serving Benchmark (Cooper et al., SoCC 2010).
//!
//! Keys, distributions and commands are those of YCSB's defaults and of its binding for Redis. A record is a hash, and a
//! sorted set of all keys serves scans. An operation is one or several commands; each waits for the previous reply.

use std::collections::BTreeSet;
use std::ops::Range;

use anyhow::{Context as _, Result};
use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use super::client::Client;
use super::source::{Batch, Endless, Source};
use crate::measure::Recorder;

/// The bytes of each field of a record.
pub(crate) const FIELD_BYTES: usize = 100;
const FIELDS: [&str; 10] = [
    "field0", "field1", "field2", "field3", "field4", "field5", "field6", "field7", "field8",
    "field9",
];
/// The sorted set that has the keys of all records.
const INDEX: &str = "_indices";
/// A scan reads from 1 to this many records; all lengths are equally likely.
const MAX_SCAN: u32 = 100;

const THETA: f64 = 0.99;
/// The scrambled Zipfian distribution draws among this many ranks, and hashes the rank to a record. So the hottest
/// record gets about 4 % of the requests, whatever the number of records.
const RANKS: u64 = 10_000_000_000;
/// The sum of `rank^-THETA` over these ranks.
const ZETA_OF_RANKS: f64 = 26.469_028_201_783_02;

/// YCSB takes six characters from each random number. Each is a space plus these bits, five bits after the last.
const CHARACTER_MASKS: [u8; 6] = [31, 63, 95, 31, 63, 95];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    Read,
    Update,
    Insert,
    Scan,
    ReadModifyWrite,
}

impl Operation {
    fn name(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Update => "update",
            Self::Insert => "insert",
            Self::Scan => "scan",
            Self::ReadModifyWrite => "read-modify-write",
        }
    }
}

/// One of the core workloads: a mix of two operations.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CoreWorkload {
    pub(super) name: &'static str,
    /// The first operation has this share of all operations.
    share: f64,
    operations: [Operation; 2],
    /// Whether the newest records are the most popular ones.
    prefers_latest: bool,
}

impl CoreWorkload {
    /// The names of its operations that change a record.
    pub(super) fn writes(self) -> impl Iterator<Item = &'static str> {
        self.operations
            .into_iter()
            .filter(|operation| !matches!(operation, Operation::Read | Operation::Scan))
            .map(Operation::name)
    }
}

#[rustfmt::skip]
pub(super) const WORKLOADS: [CoreWorkload; 6] = {
    use Operation::{Insert, Read, ReadModifyWrite, Scan, Update};
    [
        CoreWorkload { name: "ycsb-a", share: 0.5, operations: [Read, Update], prefers_latest: false },
        CoreWorkload { name: "ycsb-b", share: 0.95, operations: [Read, Update], prefers_latest: false },
        CoreWorkload { name: "ycsb-c", share: 1.0, operations: [Read, Read], prefers_latest: false },
        CoreWorkload { name: "ycsb-d", share: 0.95, operations: [Read, Insert], prefers_latest: true },
        CoreWorkload { name: "ycsb-e", share: 0.95, operations: [Scan, Insert], prefers_latest: false },
        CoreWorkload { name: "ycsb-f", share: 0.5, operations: [Read, ReadModifyWrite], prefers_latest: false },
    ]
};

pub(crate) fn named(name: &str) -> Option<CoreWorkload> {
    WORKLOADS.into_iter().find(|known| known.name == name)
}

/// YCSB's approximation of a Zipf distribution, by the closed formula of Gray et al. (SIGMOD 1994).
#[derive(Debug)]
struct Zipf {
    ranks: u64,
    theta: f64,
    /// The sum of `rank^-theta` over all ranks.
    zeta: f64,
    second: f64,
    eta: f64,
}

impl Zipf {
    /// Takes one sum over all ranks.
    fn new(ranks: u32, theta: f64) -> Self {
        let mut zipf = Self::with_zeta(1, theta, 1.0);
        zipf.grow_to(ranks.into());
        zipf
    }

    fn with_zeta(ranks: u64, theta: f64, zeta: f64) -> Self {
        let second = 0.5_f64.powf(theta);
        let eta = (1.0 - (2.0 / ranks as f64).powf(1.0 - theta)) / (1.0 - (1.0 + second) / zeta);
        Self {
            ranks,
            theta,
            zeta,
            second,
            eta,
        }
    }

    /// Adds ranks until there are `ranks`.
    fn grow_to(&mut self, ranks: u64) {
        if ranks > self.ranks {
            let more = (self.ranks + 1..=ranks).map(|rank| (rank as f64).powf(-self.theta));
            *self = Self::with_zeta(ranks, self.theta, self.zeta + more.sum::<f64>());
        }
    }

    /// The rank, from 0, for a random number between 0 and 1.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the rank is rounded down, and the cast saturates"
    )]
    fn rank(&self, draw: f64) -> u64 {
        let scaled = draw * self.zeta;
        if scaled < 1.0 || self.ranks == 1 {
            return 0;
        }
        if scaled < 1.0 + self.second || self.ranks == 2 {
            return 1;
        }
        let share = (self.eta * draw - self.eta + 1.0).powf(1.0 / (1.0 - self.theta));
        ((self.ranks as f64 * share) as u64).min(self.ranks - 1)
    }
}

/// The next step of a connection after its reply has arrived.
#[derive(Clone, Debug, Default)]
enum Next {
    #[default]
    Finish,
    Update(u64),
    /// Add this new record to the index.
    Index(u64),
    /// Let other operations choose this new record.
    Acknowledge(u64),
    /// Read the records that the reply names. These are its bytes so far.
    ReadNamed(Vec<u8>),
    Read(std::vec::IntoIter<Value>),
}

/// An endless sequence of operations, and the state of those in flight.
#[derive(Debug)]
pub(crate) struct Ycsb {
    workload: CoreWorkload,
    /// The number of records of the load phase.
    loaded: u64,
    next_record: u64,
    /// The records whose inserts are in flight.
    inserting: BTreeSet<u64>,
    zipf: Zipf,
    rng: SmallRng,
    /// The next step of each connection.
    steps: Vec<Next>,
}

impl Ycsb {
    pub(crate) fn new(workload: CoreWorkload, records: u32, seed: u64) -> Self {
        let zipf = if workload.prefers_latest {
            Zipf::new(records, THETA)
        } else {
            Zipf::with_zeta(RANKS, THETA, ZETA_OF_RANKS)
        };
        Self {
            workload,
            loaded: records.into(),
            next_record: records.into(),
            inserting: BTreeSet::new(),
            zipf,
            rng: SmallRng::seed_from_u64(seed),
            steps: Vec::new(),
        }
    }

    /// The load phase: afterwards the server has exactly the first `records` records. Records that exist are kept, and
    /// those that an earlier run has inserted are deleted.
    pub(crate) fn load(client: &mut Client, records: u32) -> Result<()> {
        let existing = u32::try_from(client.call_for_number(&["ZCARD", INDEX])?)?;
        let mut for_each = |numbers: Range<u32>, write: &mut dyn FnMut(u64, &mut Vec<u8>)| {
            let count = numbers.end.saturating_sub(numbers.start);
            client.send_each(count, |at, out| write((numbers.start + at).into(), out))
        };
        let mut writer = Self::new(WORKLOADS[0], records, 0);
        for_each(existing..records, &mut |record, out| {
            writer.write_fields(record, &FIELDS, out);
        })?;
        for_each(existing..records, &mut write_index_entry)?;
        for_each(records..existing, &mut |record, out| {
            write_request(&["DEL", &key_of(record)], out);
        })?;
        for_each(records..existing, &mut |record, out| {
            write_request(&["ZREM", INDEX, &key_of(record)], out);
        })
    }

    /// Chooses a record that exists.
    fn choose_record(&mut self) -> u64 {
        if self.workload.prefers_latest {
            let complete = self.inserting.first().copied().unwrap_or(self.next_record);
            self.zipf.grow_to(complete);
            return complete - 1 - self.zipf.rank(self.rng.random());
        }
        // YCSB hashes to one number more than it has records, and draws again if it gets that one.
        loop {
            let record = hashed(self.zipf.rank(self.rng.random())) % (self.loaded + 1);
            if record < self.loaded {
                return record;
            }
        }
    }

    fn write_update(&mut self, record: u64, out: &mut Vec<u8>) {
        let field = FIELDS[self.rng.random_range(0..FIELDS.len())];
        self.write_fields(record, &[field], out);
    }

    fn write_fields(&mut self, record: u64, fields: &[&str], out: &mut Vec<u8>) {
        let key = key_of(record);
        let values = Vec::from_iter(fields.iter().map(|_| field_value(&mut self.rng)));
        let mut args = vec![&b"HMSET"[..], key.as_bytes()];
        for (field, value) in fields.iter().zip(&values) {
            args.extend([field.as_bytes(), value]);
        }
        write_request(&args, out);
    }
}

/// Each operation is a batch, and counts as one request.
impl Source for Ycsb {
    fn recorder(&self) -> Recorder {
        Recorder::of(self.workload.operations.map(Operation::name))
    }

    fn write(&mut self, connection: usize, out: &mut Vec<u8>) -> Option<Batch> {
        let id = self.skip();
        let operation = self.workload.operations[id];
        let record = match operation {
            Operation::Insert => self.next_record,
            _ => self.choose_record(),
        };

        let next = match operation {
            Operation::Read => {
                write_request(&["HGETALL", &key_of(record)], out);
                Next::Finish
            }
            Operation::Update => {
                self.write_update(record, out);
                Next::Finish
            }
            Operation::ReadModifyWrite => {
                write_request(&["HGETALL", &key_of(record)], out);
                Next::Update(record)
            }
            Operation::Insert => {
                self.next_record += 1;
                self.inserting.insert(record);
                self.write_fields(record, &FIELDS, out);
                Next::Index(record)
            }
            Operation::Scan => {
                let from = score_of(&key_of(record));
                let count = self.rng.random_range(1..=MAX_SCAN).to_string();
                let range = ["ZRANGEBYSCORE", INDEX, &from, "+inf", "LIMIT", "0", &count];
                write_request(&range, out);
                Next::ReadNamed(Vec::new())
            }
        };

        if self.steps.len() <= connection {
            self.steps.resize(connection + 1, Next::Finish);
        }
        self.steps[connection] = next;
        Some(Batch { id, requests: 1 })
    }

    fn receive(&mut self, connection: usize, bytes: &[u8]) {
        if let Some(Next::ReadNamed(reply)) = self.steps.get_mut(connection) {
            reply.extend_from_slice(bytes);
        }
    }

    fn proceed(&mut self, connection: usize, out: &mut Vec<u8>) -> Result<bool> {
        self.steps[connection] = match std::mem::take(&mut self.steps[connection]) {
            Next::Finish => return Ok(false),
            Next::Acknowledge(record) => {
                self.inserting.remove(&record);
                return Ok(false);
            }
            Next::Update(record) => {
                self.write_update(record, out);
                Next::Finish
            }
            Next::Index(record) => {
                write_index_entry(record, out);
                Next::Acknowledge(record)
            }
            Next::ReadNamed(reply) => {
                let reply = Value::decode(&reply).ok().flatten();
                let (reply, _) = reply.context("the reply to ZRANGEBYSCORE is malformed")?;
                self.steps[connection] = Next::Read(reply.items().unwrap_or_default().into_iter());
                return self.proceed(connection, out);
            }
            Next::Read(mut keys) => {
                let Some(key) = keys.next() else {
                    return Ok(false);
                };
                write_request(&[b"HGETALL", key.bytes().unwrap_or_default()], out);
                Next::Read(keys)
            }
        };
        Ok(true)
    }
}

impl Endless for Ycsb {
    fn depth(&self) -> usize {
        1
    }

    fn skip(&mut self) -> usize {
        usize::from(self.rng.random::<f64>() >= self.workload.share)
    }
}

/// Each value is new, so that it compresses no better than one of YCSB's.
fn field_value(rng: &mut SmallRng) -> [u8; FIELD_BYTES] {
    let mut value = [0; FIELD_BYTES];
    for characters in value.chunks_mut(CHARACTER_MASKS.len()) {
        let bits: u32 = rng.random();
        for (index, character) in characters.iter_mut().enumerate() {
            let [low, ..] = (bits >> (5 * index)).to_le_bytes();
            *character = b' ' + (low & CHARACTER_MASKS[index]);
        }
    }
    value
}

fn write_index_entry(record: u64, out: &mut Vec<u8>) {
    let key = key_of(record);
    write_request(&["ZADD", INDEX, &score_of(&key), &key], out);
}

fn key_of(record: u64) -> String {
    format!("user{}", hashed(record))
}

/// The 64-bit FNV-1a hash of a number, without the sign that it has in Java.
fn hashed(number: u64) -> u64 {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    let bytes = number.to_le_bytes().into_iter();
    let hash = bytes.fold(0xcbf2_9ce4_8422_2325, step);
    hash.cast_signed().unsigned_abs()
}

/// The score of a key in the index: its `hashCode` in Java.
fn score_of(key: &str) -> String {
    let step = |hash: i32, byte: u8| hash.wrapping_mul(31).wrapping_add(byte.into());
    key.bytes().fold(0, step).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::texts;

    #[test]
    fn values_compress_as_little_as_those_of_ycsb() {
        let mut rng = SmallRng::seed_from_u64(1);
        let values = Vec::from_iter((0..2000).flat_map(|_| field_value(&mut rng)));
        let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::default());
        std::io::Write::write_all(&mut packed, &values).unwrap();

        let percent = 100 * packed.finish().unwrap().len() / values.len();
        assert!((75..=83).contains(&percent), "{percent}");
    }

    fn workload(name: &str) -> Ycsb {
        Ycsb::new(named(name).expect("a core workload"), 1_000, 1)
    }

    /// The commands of the next operation. Each gets `reply`, in two parts.
    fn operation(ycsb: &mut Ycsb, reply: &[u8]) -> Vec<Vec<String>> {
        let mut out = Vec::new();
        ycsb.write(0, &mut out);
        loop {
            let (first, second) = reply.split_at(reply.len() / 2);
            ycsb.receive(0, first);
            ycsb.receive(0, second);
            if !ycsb.proceed(0, &mut out).expect("a valid reply") {
                let commands = Value::decode_all(&out).expect("valid commands");
                return commands.iter().map(texts).collect();
            }
        }
    }

    #[test]
    fn keys_and_scores_are_those_of_ycsb() {
        let keys = ["user6284781860667377211", "user8517097267634966620"];
        assert_eq!([key_of(0), key_of(1)], keys);
        assert_eq!(score_of("hello"), "99162322");
        assert_eq!(score_of("polygenelubricants"), "-2147483648");
    }

    #[test]
    fn operations_have_their_commands_and_shares() {
        let insert = "HMSET/22 ZADD/4";
        let scan = "ZRANGEBYSCORE/7 HGETALL/2 HGETALL/2";
        for (name, first, percent, second) in [
            ("ycsb-a", "HGETALL/2", 50, "HMSET/4"),
            ("ycsb-b", "HGETALL/2", 95, "HMSET/4"),
            ("ycsb-c", "HGETALL/2", 100, ""),
            ("ycsb-d", "HGETALL/2", 95, insert),
            ("ycsb-e", scan, 95, insert),
            ("ycsb-f", "HGETALL/2", 50, "HGETALL/2 HMSET/4"),
        ] {
            let mut ycsb = workload(name);
            let mut firsts = 0_u32;
            for _ in 0..2_000 {
                let commands = operation(&mut ycsb, b"*2\r\n$1\r\na\r\n$1\r\nb\r\n");
                let shapes = commands
                    .iter()
                    .map(|args| format!("{}/{}", args[0], args.len()));
                let shape = Vec::from_iter(shapes).join(" ");
                assert!(shape == first || shape == second, "{name}: {shape}");
                firsts += u32::from(shape == first);
                match &commands[..] {
                    [_, one, other] => assert_eq!([&one[1], &other[1]], ["a", "b"]),
                    [one, other] => assert!(other.contains(&one[1]), "{commands:?}"),
                    _ => {}
                }
            }
            assert!(firsts.abs_diff(20 * percent) < 60, "{name}: {firsts}");
        }
    }

    #[test]
    fn hottest_record_has_the_share_of_the_first_of_all_ranks() {
        let mut ycsb = workload("ycsb-c");
        let hottest = (0..50_000).filter(|_| ycsb.choose_record() == hashed(0) % 1_001);
        let share = hottest.count() as f64 / 50_000.0;
        assert!((share - 1.0 / ZETA_OF_RANKS).abs() < 0.004, "{share}");
    }

    #[test]
    fn latest_record_is_read_only_after_its_insert_is_complete() {
        let mut ycsb = workload("ycsb-d");
        let newest = |ycsb: &mut Ycsb| (0..500).map(|_| ycsb.choose_record()).max();
        let mut out = Vec::new();
        while ycsb.inserting.is_empty() {
            ycsb.write(0, &mut out);
        }
        assert!(ycsb.proceed(0, &mut out).unwrap());
        assert_eq!(newest(&mut ycsb), Some(999));
        assert!(!ycsb.proceed(0, &mut out).unwrap());
        assert_eq!(newest(&mut ycsb), Some(1_000));
    }
}
