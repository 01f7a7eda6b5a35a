//! Directive values of several arguments, such as save points, buffer limits, percentiles and addresses.

use super::error::ConfigError;
use super::number;
use super::setting::{EMPTY, Kind, Line, Need, Setting, Source, Text, single};
use super::text::quote_if_needed;
use dovetail_base::number::parse_double;
use std::fmt;

const WRONG_PERCENTILE: ConfigError =
    ConfigError::Syntax("Invalid latency-tracking-info-percentiles parameters");

/// A `save` rule: the server saves a snapshot when both the time and the number of changes are reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SavePoint {
    /// Seconds since the last snapshot.
    pub seconds: u64,
    /// Changes since the last snapshot.
    pub changes: u32,
}

/// The save points; if empty, the server saves no snapshots automatically.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavePoints(pub Vec<SavePoint>);

impl SavePoints {
    pub(super) fn standard() -> Self {
        let point = |seconds, changes| SavePoint { seconds, changes };
        Self(vec![point(3600, 1), point(300, 100), point(60, 10_000)])
    }

    /// Each save point as two arguments, such as `300 100`.
    fn texts(&self) -> Vec<Vec<u8>> {
        let text = |point: &SavePoint| format!("{} {}", point.seconds, point.changes).into_bytes();
        self.0.iter().map(text).collect()
    }
}

impl Setting for SavePoints {
    fn parse(&self, _: &Kind, argv: &[&[u8]], source: Source) -> Result<Self, ConfigError> {
        if argv.is_empty() {
            return Ok(Self(Vec::new()));
        }
        let mut points = match source {
            Source::LaterLine => self.0.clone(),
            Source::Client | Source::FirstLine => Vec::new(),
        };
        for pair in argv.chunks(2) {
            points.push(save_point(pair).ok_or(ConfigError::Syntax("Invalid save parameters"))?);
        }
        Ok(Self(points))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        self.texts().join(&b' ')
    }

    fn lines(&self, _: &Kind, default: &Self) -> Vec<Line> {
        let needed = if self == default {
            Need::IfAnyPresent
        } else {
            Need::Always
        };
        let texts = if self.0.is_empty() {
            vec![EMPTY.to_vec()]
        } else {
            self.texts()
        };
        let line = |value| Line { value, needed };
        texts.into_iter().map(line).collect()
    }

    /// Returns `""` and then the save points. `save` lines add up, so `save ""` must clear earlier ones first.
    fn replacing_lines(&self, _: &Kind) -> Vec<Vec<u8>> {
        [vec![EMPTY.to_vec()], self.texts()].concat()
    }
}

/// Parses a decimal number as [`number::c_integer`] does; `None` also if it does not fit into `T`.
fn decimal<T: TryFrom<i64>>(arg: &[u8]) -> Option<T> {
    number::c_integer(arg, 10)?.try_into().ok()
}

fn save_point(pair: &[&[u8]]) -> Option<SavePoint> {
    let [seconds, changes] = pair else {
        return None;
    };
    let seconds = decimal::<u64>(seconds).filter(|seconds| *seconds >= 1)?;
    let changes = decimal(changes)?;
    Some(SavePoint { seconds, changes })
}

/// The limits on unsent replies for one class of clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OutputLimit {
    /// The server closes a connection at once if its unsent replies exceed this size; 0 is no limit.
    pub hard_bytes: u64,
    /// The server closes a connection if its unsent replies exceed this size for `soft_secs`; 0 is no limit.
    pub soft_bytes: u64,
    /// How long a connection may exceed the soft limit, in seconds.
    pub soft_secs: u64,
}

/// The client classes of `client-output-buffer-limit`. The numbers are indexes of [`OutputLimits`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientClass {
    /// Ordinary clients, including those that use MONITOR.
    Normal = 0,
    /// Replicas.
    Replica = 1,
    /// Clients that subscribe to channels or patterns.
    PubSub = 2,
}

/// The output limits of all classes, indexed by [`ClientClass`].
pub type OutputLimits = [OutputLimit; 3];

/// The default of `client-output-buffer-limit`.
pub const STANDARD_OUTPUT_LIMITS: OutputLimits = [
    limit(0, 0, 0),
    limit(256 << 20, 64 << 20, 60),
    limit(32 << 20, 8 << 20, 60),
];

const fn limit(hard_bytes: u64, soft_bytes: u64, soft_secs: u64) -> OutputLimit {
    assert!(
        soft_bytes <= hard_bytes,
        "the soft limit has no effect above the hard one"
    );
    OutputLimit {
        hard_bytes,
        soft_bytes,
        soft_secs,
    }
}

const _: () = assert!(
    ClientClass::PubSub as usize + 1 == STANDARD_OUTPUT_LIMITS.len(),
    "each class of clients has its own limits"
);

impl Setting for OutputLimits {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        if !argv.len().is_multiple_of(4) {
            return Err(ConfigError::Syntax(
                "Wrong number of arguments in buffer limit configuration.",
            ));
        }
        let mut limits = *self;
        for four in argv.as_chunks::<4>().0 {
            let class = client_class(four[0]).ok_or(ConfigError::Syntax(
                "Invalid client class specified in buffer limit configuration.",
            ))?;
            limits[class as usize] = output_limit(four).ok_or(ConfigError::Syntax(
                "Error in hard, soft or soft_seconds setting in buffer limit configuration.",
            ))?;
        }
        Ok(limits)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let text = |(class, limit): (&str, &OutputLimit)| {
            let hard = limit.hard_bytes;
            let soft = limit.soft_bytes;
            format!("{class} {hard} {soft} {}", limit.soft_secs)
        };
        let classes = ["normal", "slave", "pubsub"].into_iter().zip(self);
        classes.map(text).collect::<Vec<_>>().join(" ").into_bytes()
    }

    fn lines(&self, _: &Kind, default: &Self) -> Vec<Line> {
        let line = |(at, class): (usize, &str)| {
            let limit = self[at];
            let [hard, soft] = [limit.hard_bytes, limit.soft_bytes].map(number::memory_text);
            let value = format!("{class} {hard} {soft} {}", limit.soft_secs);
            Line::new(value.into_bytes(), limit == default[at])
        };
        let classes = ["normal", "replica", "pubsub"].into_iter().enumerate();
        classes.map(line).collect()
    }
}

fn client_class(name: &[u8]) -> Option<ClientClass> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Some(ClientClass::Normal),
        b"replica" | b"slave" => Some(ClientClass::Replica),
        b"pubsub" => Some(ClientClass::PubSub),
        _ => None,
    }
}

fn output_limit(four: &[&[u8]]) -> Option<OutputLimit> {
    let [_, hard, soft, secs] = four else {
        return None;
    };
    Some(OutputLimit {
        hard_bytes: number::parse_memory(hard)?,
        soft_bytes: number::parse_memory(soft)?,
        soft_secs: decimal(secs)?,
    })
}

/// The value of `latency-tracking-info-percentiles`: numbers from 0 to 100.
#[derive(Clone, Debug, PartialEq)]
pub struct Percentiles(pub Vec<f64>);

impl Setting for Percentiles {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let parse = |arg: &&[u8]| match parse_double(arg).ok_or(WRONG_PERCENTILE)? {
            value @ 0.0..=100.0 => Ok(value),
            _ => Err(ConfigError::Syntax(
                "latency-tracking-info-percentiles parameters should sit between [0.0,100.0]",
            )),
        };
        argv.iter().map(parse).collect::<Result<_, _>>().map(Self)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        debug_assert!(
            self.0.iter().all(|value| (0.0..=100.0).contains(value)),
            "the next start would refuse the percentiles {:?}",
            self.0
        );
        let text = |value: &f64| {
            let fixed = format!("{value:.6}");
            fixed.trim_end_matches('0').trim_end_matches('.').to_owned()
        };
        let argv: Vec<_> = self.0.iter().map(text).collect();
        argv.join(" ").into_bytes()
    }

    fn file_text(&self, kind: &Kind) -> Vec<u8> {
        or_empty(self.render(kind))
    }
}

/// The arguments of a list for a line of the file: `""` if there are none.
fn or_empty(argv: Vec<u8>) -> Vec<u8> {
    if argv.is_empty() {
        EMPTY.to_vec()
    } else {
        argv
    }
}

/// The value of `redis-version`: the major, minor and patch version of Redis that the server claims to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClaimedVersion(pub [u16; 3]);

impl Default for ClaimedVersion {
    fn default() -> Self {
        Self([8, 8, 0])
    }
}

impl ClaimedVersion {
    /// Whether this is the version `major.minor`, or a newer one.
    #[must_use]
    pub fn has(self, major: u16, minor: u16) -> bool {
        self >= Self([major, minor, 0])
    }
}

impl fmt::Display for ClaimedVersion {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.0;
        write!(out, "{major}.{minor}.{patch}")
    }
}

impl Setting for ClaimedVersion {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let text = std::str::from_utf8(single(argv)?).unwrap_or_default();
        let numbers = text.split('.').map(|number| number.parse().ok());
        let numbers: Option<Vec<u16>> = numbers.collect();
        let numbers = numbers.and_then(|numbers| numbers.try_into().ok());
        numbers.map(Self).ok_or(ConfigError::Invalid(
            "argument must be a version such as 7.4.2",
        ))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        self.to_string().into_bytes()
    }
}

/// The value of `oom-score-adj-values`: the scores of a primary, a replica, and a child process, in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OomScores(pub [i32; 3]);

impl Setting for OomScores {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let &[primary, replica, child] = argv else {
            return Err(ConfigError::WRONG_ARITY);
        };
        let score = |arg| {
            let score = decimal::<i32>(arg).filter(|score| (-2000..=2000).contains(score));
            score.ok_or(ConfigError::Syntax(
                "Invalid oom-score-adj-values, elements must be between -2000 and 2000.",
            ))
        };
        Ok(Self([score(primary)?, score(replica)?, score(child)?]))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        debug_assert!(
            self.0.iter().all(|score| (-2000..=2000).contains(score)),
            "the next start would refuse the scores {:?}",
            self.0
        );
        let [primary, replica, child] = self.0;
        format!("{primary} {replica} {child}").into_bytes()
    }
}

/// Addresses to listen on. One with a leading `-` is skipped if it is unavailable; `*` is every IPv4 address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Addresses(pub Vec<Text>);

/// The maximum number of addresses that `bind` takes.
pub const MAX_BIND_ADDRESSES: usize = 16;

impl Addresses {
    /// The loopback addresses of IPv4 and IPv6: `bind 127.0.0.1 -::1`.
    pub(super) fn this_machine() -> Self {
        Self(vec![Text::from("127.0.0.1"), Text::from("-::1")])
    }

    /// All IPv4 and IPv6 addresses: `bind * -::*`.
    pub(super) fn everywhere() -> Self {
        Self(vec![Text::from("*"), Text::from("-::*")])
    }
}

impl Setting for Addresses {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        if argv.len() > MAX_BIND_ADDRESSES {
            return Err(ConfigError::Syntax("Too many bind addresses specified."));
        }
        let argv = argv.iter().filter(|arg| !arg.is_empty());
        Ok(Self(argv.map(|arg| Text::from(*arg)).collect()))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let argv: Vec<_> = self.0.iter().map(Text::as_bytes).collect();
        argv.join(&b' ')
    }

    fn file_text(&self, _: &Kind) -> Vec<u8> {
        let argv = self.0.iter().map(|arg| quote_if_needed(arg.as_bytes()));
        or_empty(argv.collect::<Vec<_>>().join(&b' '))
    }
}

/// Host and port of the primary that this server replicates; `None` if this server is a primary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaOf(pub Option<(Text, u16)>);

impl Setting for ReplicaOf {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let [host, port] = argv else {
            return Err(ConfigError::WRONG_ARITY);
        };
        if host.is_empty() || host.eq_ignore_ascii_case(b"no") && port.eq_ignore_ascii_case(b"one")
        {
            return Ok(Self(None));
        }
        let port = decimal(port).ok_or(ConfigError::Invalid("Invalid master port"))?;
        Ok(Self(Some((Text::from(*host), port))))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        match &self.0 {
            Some((host, port)) => format!("{host} {port}").into_bytes(),
            None => Vec::new(),
        }
    }

    fn lines(&self, _: &Kind, _: &Self) -> Vec<Line> {
        let Some((host, port)) = &self.0 else {
            return Vec::new();
        };
        let argv = [quote_if_needed(host.as_bytes()), port.to_string().into()];
        vec![Line::new(argv.join(&b' '), false)]
    }

    fn replacing_lines(&self, kind: &Kind) -> Vec<Vec<u8>> {
        match self.lines(kind, self).pop() {
            Some(line) => vec![line.value],
            None => vec![b"no one".to_vec()],
        }
    }
}

/// The value of `shutdown-on-sigint` or `shutdown-on-sigterm`. With no option set, it acts as a plain SHUTDOWN.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownOptions {
    /// Save a snapshot even without save points.
    pub save: bool,
    /// Save no snapshot even with save points.
    pub nosave: bool,
    /// Do not wait for replicas to catch up.
    pub now: bool,
    /// Shut down even if saving fails, or if `safe` forbids it.
    pub force: bool,
    /// Refuse to shut down while this node of a cluster serves hash slots.
    pub safe: bool,
    /// Try a failover to a replica first. The server tries this even without the option, unless `now` is set.
    pub failover: bool,
}

impl ShutdownOptions {
    pub(super) const KEYWORDS: &'static [&'static str] = &[
        "default", "save", "nosave", "now", "force", "safe", "failover",
    ];

    /// The flag that `arg` names, ignoring case.
    pub fn named(&mut self, arg: &[u8]) -> Option<&mut bool> {
        Some(match arg.to_ascii_lowercase().as_slice() {
            b"save" => &mut self.save,
            b"nosave" => &mut self.nosave,
            b"now" => &mut self.now,
            b"force" => &mut self.force,
            b"safe" => &mut self.safe,
            b"failover" => &mut self.failover,
            _ => return None,
        })
    }
}

impl Setting for ShutdownOptions {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let mut options = Self::default();
        if argv.is_empty() {
            return Err(ConfigError::NotOneOf(Self::KEYWORDS));
        }
        for arg in argv {
            match options.named(arg) {
                Some(option) => *option = true,
                None if arg.eq_ignore_ascii_case(b"default") => {}
                None => return Err(ConfigError::NotOneOf(Self::KEYWORDS)),
            }
        }
        let conflict = "shutdown options SAVE and NOSAVE can't be used simultaneously";
        ConfigError::unless(!(options.save && options.nosave), conflict)?;
        Ok(options)
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        let mut options = *self;
        debug_assert!(
            !(self.save && self.nosave),
            "the options exclude each other"
        );
        let argv = Self::KEYWORDS.iter().copied();
        let is_set = |arg: &&str| options.named(arg.as_bytes()).is_some_and(|option| *option);
        let set: Vec<_> = argv.filter(is_set).collect();
        if set.is_empty() {
            b"default".to_vec()
        } else {
            set.join(" ").into_bytes()
        }
    }
}

/// The value of `cluster-slot-stats-enabled`: a bit for each of its arguments except `no`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SlotStats(u8);

impl SlotStats {
    pub(super) const KEYWORDS: &'static [&'static str] = &["no", "yes", "cpu", "net", "mem"];

    /// Whether statistics are collected.
    #[must_use]
    pub const fn is_on(self) -> bool {
        self.0 != 0
    }

    /// Whether the statistics include `kind`: `cpu`, `net` or `mem`. `yes` stands for all three.
    #[must_use]
    pub fn includes(self, kind: &str) -> bool {
        let mut keywords = Self::KEYWORDS.iter().enumerate();
        keywords.any(|(index, keyword)| self.0 >> index & 1 == 1 && ["yes", kind].contains(keyword))
    }
}

impl Setting for SlotStats {
    fn parse(&self, _: &Kind, argv: &[&[u8]], _: Source) -> Result<Self, ConfigError> {
        let bit = |arg: &&[u8]| {
            let mut known = Self::KEYWORDS.iter();
            let index = known.position(|keyword| arg.eq_ignore_ascii_case(keyword.as_bytes()))?;
            Some(1_u8 << index)
        };
        let bits = argv.iter().try_fold(0, |all, arg| Some(all | bit(arg)?));
        let bits = bits.filter(|bits| *bits != 0);
        Ok(Self(
            bits.ok_or(ConfigError::NotOneOf(Self::KEYWORDS))? & !1,
        ))
    }

    fn render(&self, _: &Kind) -> Vec<u8> {
        if !self.is_on() {
            return b"no".to_vec();
        }
        let named = (0..Self::KEYWORDS.len()).filter(|index| self.0 >> index & 1 == 1);
        let named: Vec<_> = named.map(|index| Self::KEYWORDS[index]).collect();
        named.join(" ").into_bytes()
    }
}
