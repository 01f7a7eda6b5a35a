//! The workloads: which commands a load sends, in which mix and order, and the data that must exist before.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use dovetail_engine::command::spec::Flags;
use dovetail_engine::command::table::CommandTable;
use dovetail_engine::commands::FAMILIES;
use dovetail_engine::core::commands::SERVER_FAMILIES;
use dovetail_resp::OwnedArgs;
use dovetail_testkit::Value;

use super::client::SET;
use super::documents::{flat, nested};
use super::keys::Distribution;
use super::recorded::{Recording, WRITES};
use super::request::{MixOrder, Request, Share};
use super::sizes::ValueSizes;
use super::ycsb::{self, CoreWorkload};
use crate::measure::{Latencies, Recorder};
use crate::null::can_answer;
use crate::record::add_new;

/// The channel of the workload `pubsub`, and the number of its subscribers.
pub(super) const CHANNEL: &str = "news";
pub(super) const SUBSCRIBERS: usize = 100;

/// The mix that has a distribution of keys of its own.
pub(crate) const SKEWED_MIX: &str = "mixed80:20";

/// How many times a command is sent to fill the server before a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Times {
    /// The command is sent once for each key of the load.
    Keys,
    /// The command is sent this many times.
    Fixed(u32),
}

/// Commands that write data before a load, so that its commands find them and the dataset does not grow during the
/// measurement. `__key__` counts up from 0.
type Preloads = &'static [(&'static str, Times)];

macro_rules! ten {
    ($text:expr) => {
        concat!(
            $text, $text, $text, $text, $text, $text, $text, $text, $text, $text
        )
    };
}

macro_rules! ten_fields {
    ($head:literal) => {
        concat!(
            $head,
            " f0 __data__ f1 __data__ f2 __data__ f3 __data__ f4 __data__",
            " f5 __data__ f6 __data__ f7 __data__ f8 __data__ f9 __data__"
        )
    };
}

/// Compare-and-delete: the script with which client libraries release a lock.
macro_rules! compare_and_delete {
    ($tail:literal) => {
        concat!(
            "EVAL \"if redis.call('get',KEYS[1]) == ARGV[1] then return ",
            "redis.call('del',KEYS[1]) else return 0 end\" 1 ",
            $tail
        )
    };
}

const STRINGS: Preloads = &[(SET, Times::Keys)];
/// Writes a thousand lists of about 4,000 elements each: more than one measurement can pop.
const POPPED: Preloads = &[
    ("DEL list:__key__", Times::Fixed(1_000)),
    (
        concat!("RPUSH list:__rand:1000__", ten!(ten!(" __data__"))),
        Times::Fixed(40_000),
    ),
];
/// Writes a thousand lists of a hundred elements each.
const LISTS: Preloads = &[
    ("DEL hundred:__key__", Times::Fixed(1_000)),
    (
        concat!("RPUSH hundred:__key__", ten!(ten!(" __data__"))),
        Times::Fixed(1_000),
    ),
];
const HASHES: Preloads = &[(ten_fields!("HSET hash:__key__"), Times::Fixed(100_000))];
const SESSIONS: Preloads = &[(ten_fields!("HSET session:__key__"), Times::Fixed(100_000))];
const ZSET: Preloads = &[(
    "ZADD zset __rand:1000000__ member:__key__",
    Times::Fixed(10_000),
)];
const MILLION: Preloads = &[(
    "ZADD million __rand:1000000__ member:__key__",
    Times::Fixed(1_000_000),
)];
const ARRAY: Preloads = &[("ARSET array __key__ __data__", Times::Fixed(1_000_000))];
/// Writes a stream with 100,000 entries, and creates a consumer group for it.
const ENTRIES: Preloads = &[
    ("DEL entries", Times::Fixed(1)),
    (
        "XADD entries __key__-1 f0 __data__ f1 __data__ f2 __data__",
        Times::Fixed(100_000),
    ),
    ("XGROUP CREATE entries group 0", Times::Fixed(1)),
];
/// Writes eight HyperLogLogs of about a hundred thousand elements each.
const HYPERLOGLOGS: Preloads = &[(
    "PFADD estimate:__rand:8__ element:__key__",
    Times::Fixed(800_000),
)];
/// Adds a million geo members, with longitudes from 0 to 180 and latitudes from 0 to 85.
const GEO_POINTS: Preloads = &[(
    "GEOADD points __rand:180000000__e-6 __rand:85000000__e-6 member:__key__",
    Times::Fixed(1_000_000),
)];
/// Sets `maxmemory`, and writes more keys than fit.
const FULL: Preloads = &[
    (
        "CONFIG SET maxmemory 200mb maxmemory-policy allkeys-lru",
        Times::Fixed(1),
    ),
    ("SET full:__key__ __data__", Times::Fixed(2_000_000)),
];
const USERS: Preloads = &[(
    concat!("JSON.SET user:__key__ $ ", flat!()),
    Times::Fixed(100_000),
)];
const ORDERS: Preloads = &[(
    concat!("JSON.SET order:__key__ $ ", nested!()),
    Times::Fixed(10_000),
)];
/// Creates an empty Bloom filter, with room for more items than one measurement adds.
const EMPTY_FILTER: Preloads = &[
    ("DEL empty", Times::Fixed(1)),
    ("BF.RESERVE empty 0.01 5000000", Times::Fixed(1)),
];
/// Fills a Bloom filter with half a million items.
const FILTER: Preloads = &[
    ("BF.RESERVE filter 0.01 500000", Times::Fixed(1)),
    ("BF.ADD filter item:__key__", Times::Fixed(500_000)),
];
/// Creates ten thousand empty time series.
const EMPTY_SERIES: Preloads = &[
    ("DEL series:__key__", Times::Fixed(10_000)),
    ("TS.CREATE series:__key__", Times::Fixed(10_000)),
];
/// Writes a time series of a thousand samples, with values from 0.0 to 24.9.
const SAMPLES: Preloads = &[(
    "TS.ADD samples 1__key__ 0.__rand:250__e11",
    Times::Fixed(1_000),
)];

/// The named commands: name, request (see [`Request::parse`]), and the data to write first. Each is a workload, and
/// can be part of a mix.
#[rustfmt::skip]
const COMMANDS: &[(&str, &str, Preloads)] = &[
    ("ping", "PING", &[]),
    ("get", "GET key:__key__", STRINGS),
    ("set", SET, STRINGS),
    ("incr", "INCR cnt:__key__", &[("SET cnt:__key__ 10000000", Times::Keys)]),
    ("mset10", concat!("MSET", ten!(" key:__key__ __data__")), STRINGS),
    ("mget10", concat!("MGET", ten!(" key:__key__")), STRINGS),
    // A read that fills the cache if it misses. The cache starts empty.
    ("read-through", "SET key:__key__ __data__ NX GET", &[]),
    ("publish", "PUBLISH news __data__", &[]),
    // One list that starts empty and grows.
    ("lpush", "LPUSH list __data__", &[("DEL list", Times::Fixed(1))]),
    ("lpop", "LPOP list:__rand:1000__", POPPED),
    ("lrange100", "LRANGE hundred:__rand:1000__ 0 99", LISTS),
    ("sadd", "SADD set member:__rand:1000000__", &[("SADD set member:__key__", Times::Fixed(1_000_000))]),
    ("hset", "HSET hash:__rand:100000__ f7 __data__", HASHES),
    ("hget", "HGET hash:__rand:100000__ f7", HASHES),
    // ZADD gives existing members a new score, which moves them within the sorted set.
    ("zadd", "ZADD zset __rand:1000000__ member:__rand:10000__", ZSET),
    ("zrange10", "ZRANGE zset 0 9", ZSET),
    ("zadd-1Mset", "ZADD million __rand:1000000__ member:__rand:1000000__", MILLION),
    ("zrank-1Mset", "ZRANK million member:__rand:1000000__", MILLION),
    ("zrangebyscore10-1Mset", "ZRANGEBYSCORE million __rand:999000__ +inf LIMIT 0 10", MILLION),
    ("arset", "ARSET array __rand:1000000__ __data__", ARRAY),
    ("arget", "ARGET array __rand:1000000__", ARRAY),
    ("arinsert", "ARINSERT inserted __data__", &[("DEL inserted", Times::Fixed(1))]),
    ("hsetex", "HSETEX session:__rand:100000__ EX 3600 FIELDS 1 f7 __data__", SESSIONS),
    ("hgetex", "HGETEX session:__rand:100000__ EX 3600 FIELDS 1 f7", SESSIONS),
    // One stream that starts empty and grows.
    ("xadd", "XADD stream * f0 __data__ f1 __data__ f2 __data__", &[("DEL stream", Times::Fixed(1))]),
    // The stream is capped: each new entry removes the oldest one.
    ("xadd-maxlen", "XADD capped MAXLEN = 1000 * f0 __data__ f1 __data__ f2 __data__", &[]),
    ("xrange100", "XRANGE entries __rand:99000__ + COUNT 100", ENTRIES),
    ("xgroup-setid", "XGROUP SETID entries group __rand:99000__", ENTRIES),
    ("xreadgroup10", "XREADGROUP GROUP group consumer COUNT 10 STREAMS entries >", ENTRIES),
    ("pfcount8", "PFCOUNT estimate:000000000000 estimate:000000000001 estimate:000000000002 estimate:000000000003 \
        estimate:000000000004 estimate:000000000005 estimate:000000000006 estimate:000000000007", HYPERLOGLOGS),
    // The search finds about a hundred members.
    ("geosearch100-1Mset", "GEOSEARCH points FROMLONLAT __rand:180000000__e-6 45 BYRADIUS 65 km", GEO_POINTS),
    ("json-get", "JSON.GET user:__rand:100000__ $.email", USERS),
    ("json-set", "JSON.SET user:__rand:100000__ $.age 31", USERS),
    ("json-get-whole", "JSON.GET user:__rand:100000__", USERS),
    ("json-set-whole", concat!("JSON.SET user:__rand:100000__ $ ", flat!()), USERS),
    ("json-get-nested", "JSON.GET order:__rand:10000__ $.customer.address.city", ORDERS),
    ("json-set-nested", r#"JSON.SET order:__rand:10000__ $.customer.address.city '"Madrid"'"#, ORDERS),
    ("json-set-nested-long", r#"JSON.SET order:__rand:10000__ $.customer.address.city '"__data__"'"#, ORDERS),
    ("json-get-nested-whole", "JSON.GET order:__rand:10000__", ORDERS),
    ("json-set-nested-whole", concat!("JSON.SET order:__rand:10000__ $ ", nested!()), ORDERS),
    ("bf-add", "BF.ADD empty item:__next__", EMPTY_FILTER),
    // Half of the items are in the filter.
    ("bf-exists", "BF.EXISTS filter item:__rand:1000000__", FILTER),
    // The digits before the placeholders avoid leading zeros, which timestamps and values must not have.
    ("ts-add", "TS.ADD series:__rand:10000__ 1__next__ 0.__rand:250__e11", EMPTY_SERIES),
    ("ts-range1000", "TS.RANGE samples - +", SAMPLES),
    ("lock-take", "SET lock:__rand:10000__ token NX PX 30000", &[]),
    ("lock-release", compare_and_delete!("lock:__last__ token"), &[]),
    // Another client holds the lock, so the script reads, compares, and returns 0; the lock stays.
    ("eval-cad", compare_and_delete!("held:__rand:100000__ token"), &[("SET held:__key__ another", Times::Fixed(100_000))]),
    // Nearly always a new key, so the server must evict another one.
    ("set-evicting", "SET full:__rand:100000000__ __data__", FULL),
    // Anybody can send these without a login. The names have 12 and 100 bytes, and never repeat.
    ("unknown", "__next__ key", &[]),
    ("unknown-long", concat!(ten!("nosuchme"), "nosuchme__next__ key"), &[]),
];

/// The named mixes of commands. Each command of a mix counts as one request.
#[rustfmt::skip]
const MIXES: &[(&str, &str, MixOrder)] = &[
    (SKEWED_MIX, "get:80+set:20", MixOrder::Shuffled),
    ("pubsub", "publish", MixOrder::AsGiven),
    // XGROUP SETID rewinds the consumer group, so that it always has entries to read.
    ("xreadgroup10", "xgroup-setid+xreadgroup10", MixOrder::AsGiven),
    // Half of the changes alter the length of the string.
    ("json-resize", "json-set-nested+json-set-nested-long", MixOrder::Shuffled),
    ("lock", "lock-take+lock-release", MixOrder::AsGiven),
];

/// Where the requests of a workload come from.
#[derive(Clone, Debug)]
pub(crate) enum Traffic {
    /// From [`Workload::mix`].
    Mix,
    Ycsb(CoreWorkload),
    Recorded(Arc<Recording>),
}

#[derive(Clone, Debug)]
pub(crate) struct Workload {
    pub(crate) traffic: Traffic,
    pub(crate) mix: Vec<Share>,
    pub(crate) order: MixOrder,
    /// The commands that write the workload's data before the load, without duplicates.
    pub(crate) preloads: Vec<(String, Times)>,
    /// The distribution of keys, if the workload requires one.
    pub(crate) distribution: Option<Distribution>,
    /// Whether one client publishes to [`CHANNEL`], and [`SUBSCRIBERS`] others receive the messages.
    pub(crate) has_subscribers: bool,
    /// Whether it measures the refusal of unknown commands, so that these errors are the right replies.
    pub(crate) has_unknown_commands: bool,
}

impl Workload {
    /// The workload for a name, a mix such as `get:80+set:20`, the path of a recording, or a command with arguments.
    pub(crate) fn parse(text: &str, sizes: impl Into<ValueSizes>) -> Result<Self> {
        let sizes = sizes.into();
        let named = MIXES.iter().find(|(name, ..)| *name == text);
        let unnamed = ("", text, MixOrder::Shuffled);
        let &(_, shares, order) = named.unwrap_or(&unnamed);
        let mut workload = Self {
            traffic: Traffic::Mix,
            mix: Vec::new(),
            order,
            preloads: Vec::new(),
            distribution: (text == SKEWED_MIX).then_some(Distribution::Zipf { theta: 0.99 }),
            has_subscribers: text == "pubsub",
            has_unknown_commands: matches!(text, "unknown" | "unknown-long"),
        };

        if let Some(core) = ycsb::named(text) {
            workload.traffic = Traffic::Ycsb(core);
        } else if is_recording(text) {
            workload.traffic = Traffic::Recorded(Recording::shared(text)?);
        } else if is_command(text) {
            workload
                .mix
                .push(Share::new(Request::parse(text, sizes)?, 1));
        } else {
            for share in split_mix(shares) {
                workload.add_share(share, sizes)?;
            }
            ensure!(workload.mix.len() <= 100, "a mix has at most 100 commands");
        }
        Ok(workload)
    }

    pub(crate) fn recording(&self) -> Option<&Arc<Recording>> {
        match &self.traffic {
            Traffic::Recorded(recording) => Some(recording),
            _ => None,
        }
    }

    /// Whether each request is one command, and its reply comes on the same connection.
    pub(crate) fn is_plain_mix(&self) -> bool {
        matches!(self.traffic, Traffic::Mix) && !self.has_subscribers
    }

    pub(crate) fn has_writes(&self) -> bool {
        match &self.traffic {
            Traffic::Mix => self.mix.iter().any(|share| is_write(&share.request)),
            Traffic::Ycsb(core) => core.writes().next().is_some(),
            Traffic::Recorded(recording) => recording.writes_per_second() > 0.0,
        }
    }

    /// The latencies of the commands that may change data, in a run of this workload.
    pub(crate) fn writes(&self, run: &Recorder) -> Latencies {
        run.latencies_of(|command| self.is_write(command))
    }

    /// The latencies of the other commands.
    pub(crate) fn reads(&self, run: &Recorder) -> Latencies {
        run.latencies_of(|command| !self.is_write(command))
    }

    fn is_write(&self, command: &str) -> bool {
        match &self.traffic {
            Traffic::Mix => self
                .mix
                .iter()
                .any(|share| share.name == command && is_write(&share.request)),
            Traffic::Ycsb(core) => core.writes().any(|name| name == command),
            Traffic::Recorded(_) => command == WRITES,
        }
    }

    /// Whether the data is the same after a run as before, so that another measurement can use it.
    pub(crate) fn leaves_data(&self) -> bool {
        let only_reads = |share: &Share| {
            share.request.command_name() == b"PING"
                || flags_of(&share.request).is_some_and(|flags| flags.contains(Flags::READONLY))
        };
        matches!(self.traffic, Traffic::Mix) && self.mix.iter().all(only_reads)
    }

    /// Whether the null responder knows the replies to all its requests.
    pub(crate) fn suits_null_responder(&self) -> bool {
        let mut names = self.mix.iter().map(|share| share.request.command_name());
        self.is_plain_mix() && names.all(can_answer)
    }

    /// Whether the workload may read values. Other commands can answer nil as intended, such as SET with NX.
    pub(crate) fn has_gets(&self) -> bool {
        let is_get = |request: &Request| {
            let mut parts = request.command_name().windows(3);
            parts.any(|part| part.eq_ignore_ascii_case(b"GET"))
        };
        !matches!(self.traffic, Traffic::Mix) || self.mix.iter().any(|share| is_get(&share.request))
    }

    fn add_share(&mut self, share: &str, sizes: ValueSizes) -> Result<()> {
        if let Some(rest) = share.strip_prefix('(') {
            let parts = rest.rsplit_once(')');
            let (command, after) =
                parts.with_context(|| format!("'{share}' lacks a closing parenthesis"))?;
            let weight = if after.is_empty() {
                "1"
            } else {
                after.trim_prefix(':')
            };
            let request = Request::parse(command, sizes)?;
            self.mix
                .push(Share::new(request, weight_of(command, weight)?));
            return Ok(());
        }

        let (name, weight) = share.split_once(':').unwrap_or((share, "1"));
        let Some((_, command, preloads)) = COMMANDS.iter().find(|row| row.0 == name) else {
            let known = names().join(", ");
            bail!(
                "'{name}' is neither a workload ({known}), nor a command in capitals, nor the path of a recording"
            );
        };
        self.mix.push(Share {
            name: name.to_owned(),
            request: Request::parse(command, sizes)?,
            weight: weight_of(name, weight)?,
        });
        let preloads = preloads.iter().map(|row| (row.0.to_owned(), row.1));
        add_new(&mut self.preloads, preloads);
        Ok(())
    }
}

/// Whether a workload is one command. In a mix, a command stands in parentheses.
fn is_command(text: &str) -> bool {
    let first_word = text.split(' ').next().unwrap_or_default();
    let is_capitals = text.bytes().all(|byte| byte.is_ascii_uppercase());
    !first_word.contains('(') && (text.contains(' ') || is_capitals)
}

/// Splits a mix at each `+` that is outside of parentheses and quotes.
fn split_mix(text: &str) -> Vec<&str> {
    let (mut depth, mut quote) = (0, None);
    let is_separator = |letter| {
        match (quote, letter) {
            (None, '"' | '\'') => quote = Some(letter),
            (None, '(') => depth += 1,
            (None, ')') => depth -= 1,
            _ if quote == Some(letter) => quote = None,
            _ => {}
        }
        letter == '+' && depth == 0
    };
    text.split(is_separator).map(str::trim).collect()
}

fn weight_of(name: &str, text: &str) -> Result<u32> {
    let Ok(weight @ 1..=1000) = text.parse() else {
        bail!("'{text}': the weight of {name} must be between 1 and 1000");
    };
    Ok(weight)
}

impl Times {
    /// How many times the command is sent before a load with `keys` keys.
    pub(crate) fn with_keys(self, keys: u32) -> u32 {
        match self {
            Self::Keys => keys,
            Self::Fixed(times) => times,
        }
    }
}

pub(crate) fn names() -> Vec<&'static str> {
    let mut names: Vec<&str> = COMMANDS.iter().map(|row| row.0).collect();
    names.retain(|name| MIXES.iter().all(|mix| mix.0 != *name));
    names.extend(MIXES.iter().map(|mix| mix.0));
    names.extend(ycsb::WORKLOADS.map(|workload| workload.name));
    names
}

/// Whether a value of the parameter `workload` is the path of a recording.
pub(crate) fn is_recording(text: &str) -> bool {
    // `JSON.GET` is a command, and `get:0.5` a mix with a wrong weight.
    let has_extension = text
        .rsplit_once('.')
        .is_some_and(|(_, end)| end.starts_with(|first: char| first.is_ascii_lowercase()));
    let looks_like_path = (text.contains('/') || has_extension) && !text.contains(' ');
    !names().contains(&text) && (looks_like_path || Path::new(text).is_file())
}

/// Whether a request is known to change data, or to be replicated.
fn is_write(request: &Request) -> bool {
    flags_of(request).is_some_and(|flags| flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE))
}

/// The flags of a request in the engine's command table. `None` for a command that only other servers may have.
fn flags_of(request: &Request) -> Option<Flags> {
    let mut bytes = Vec::new();
    request.write_numbered(0, &mut bytes);
    let (command, _) = Value::decode(&bytes).ok()??;
    let argv: Vec<_> = command.elements().iter().filter_map(Value::bytes).collect();

    let table = CommandTable::new(SERVER_FAMILIES, FAMILIES, dovetail_engine::MODULES);
    let id = table.resolve(&OwnedArgs::from_argv(&argv).args()).ok()?;
    Some(table.row(id).spec.flags)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_workloads_that_are_known_to_read_leave_their_data() {
        let leaves_data = |text| Workload::parse(text, 16).unwrap().leaves_data();
        for text in ["get", "ping", "get+hget", "TTL key:__rand__"] {
            assert!(leaves_data(text), "{text}");
        }
        for text in [
            "get:9+set",
            "lock",
            "ycsb-a",
            "CONFIG SET hz 9",
            "OTHER.MODULE key",
        ] {
            assert!(!leaves_data(text), "{text}");
        }
    }

    #[test]
    fn mix_of_commands_is_accepted_as_a_workload() {
        let workload = Workload::parse("get:7+incr:3+set", 16).unwrap();
        let shares: Vec<_> = workload
            .mix
            .iter()
            .map(|share| (share.request.command_name(), share.weight))
            .collect();
        assert_eq!(shares, [(&b"GET"[..], 7), (b"INCR", 3), (b"SET", 1)]);
        assert_eq!(workload.preloads.len(), 2);
    }

    #[test]
    fn mix_can_have_commands_of_the_user() {
        let text = "get:7+(ZCOUNT z '(1' +inf):2+(EVAL \"return (1+1)\" 0)+(TIME):3";
        let mix = Workload::parse(text, 16).unwrap().mix;
        let shares = Vec::from_iter(mix.iter().map(|share| (share.name.as_str(), share.weight)));
        assert_eq!(
            shares,
            [("get", 7), ("zcount", 2), ("eval", 1), ("time", 3)]
        );
        assert_eq!(
            mix[1].request,
            Request::literal(&["ZCOUNT", "z", "(1", "+inf"])
        );
        assert_eq!(Workload::parse("ZCOUNT z (1 +(2", 16).unwrap().mix.len(), 1);
        for wrong in ["get+(TIME", "(TIME):0", "get+()"] {
            assert!(Workload::parse(wrong, 16).is_err(), "{wrong}");
        }
    }

    #[test]
    fn workloads_are_valid_and_known_to_the_null_responder() {
        for name in names()
            .into_iter()
            .filter(|name| ycsb::named(name).is_none())
        {
            let workload = Workload::parse(name, 16).unwrap();
            let unknown = ["x", "geo", "hgetex", "json-", "bf-", "ts-", "unknown"];
            let is_answered = !unknown.iter().any(|begin| name.starts_with(begin));
            assert_eq!(
                can_answer(workload.mix[0].request.command_name()),
                is_answered,
                "{name}"
            );
            for (command, _) in &workload.preloads {
                assert!(Request::parse(command, 16).is_ok(), "{command}");
            }
        }
    }

    #[test]
    fn writes_are_told_from_reads() {
        for (text, command, expected) in [
            ("get+set", "get", false),
            ("get+set", "set", true),
            ("lock", "lock-release", true),
            ("xreadgroup10", "xgroup-setid", true),
            ("json-get", "json-get", false),
            ("PING", "ping", false),
            ("ycsb-e", "scan", false),
            ("ycsb-e", "insert", true),
        ] {
            let workload = Workload::parse(text, 1).unwrap();
            assert_eq!(workload.is_write(command), expected, "{command}");
        }
        for (text, expected) in [("get", false), ("ycsb-c", false), ("ycsb-b", true)] {
            assert_eq!(Workload::parse(text, 1).unwrap().has_writes(), expected);
        }
    }

    #[test]
    fn user_command_is_accepted_as_a_workload() {
        let workload = Workload::parse("OBJECT ENCODING a/k:__rand__", 16).unwrap();
        assert_eq!(workload.mix[0].request.command_name(), b"OBJECT");
        assert!(Workload::parse("RANDOMKEY", 16).is_ok());
        assert!(Workload::parse("GET __x__", 16).is_err());
    }

    #[test]
    fn unknown_name_or_weight_gets_a_helpful_message() {
        for (text, part) in [("frobnicate", "mixed80:20"), ("get:0", "weight")] {
            let error = Workload::parse(text, 16).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
