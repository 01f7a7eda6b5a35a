//! Requests that are encoded before the load starts. Sending a batch copies it and fills in the key
//! numbers, and the values if their sizes vary.

use std::io::Write as _;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng as _};

use super::keys::{DIGITS, Distribution, KeyStream, gcd, write_digits};
use super::sizes::{ValueSizes, write_random};
use super::source::{Batch, Endless, Source};
use crate::measure::Recorder;
use crate::record::distinct;

/// A number in a request that is filled in anew each time the request is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placeholder {
    /// A key's number: random during a load, and 0, 1, 2, ... while the server is filled before the load.
    Key,
    /// Repeats the number of the previous placeholder.
    Last,
    /// A number that grows by one each time, for timestamps and for items that must be new.
    Next,
    /// A random number below this bound.
    Below(u32),
}

/// A part of a request that depends on the size of a value, and is inserted each time the request is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Insertion {
    /// The length of an argument that has `other_bytes`, and `values` values of one size, which is drawn here.
    Length {
        sizes: ValueSizes,
        values: usize,
        other_bytes: usize,
    },
    /// A prefix of this longest value, with the size that was drawn last.
    Value(Arc<str>),
    /// A new value of that size, with this percentage of compressibility.
    Random(usize),
}

/// One or several encoded requests, and the numbers to fill in when they are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    /// The offset in `bytes` of each number to fill in, and its meaning.
    digits: Vec<(usize, Placeholder)>,
    /// The offset in `bytes` of each insertion. There is none if all values are the same.
    insertions: Vec<(usize, Insertion)>,
}

impl Request {
    /// A request without placeholders.
    #[cfg(test)]
    pub(crate) fn literal(args: &[impl AsRef<[u8]>]) -> Self {
        let mut request = Self::default();
        dovetail_testkit::value::write_request(args, &mut request.bytes);
        request
    }

    /// Parses a command with placeholders. Arguments with spaces need quotes.
    ///
    /// `__key__` becomes the number of a key, `__rand:N__` a number below N, `__last__` the
    /// number before it, and `__next__` a number that counts up (all with [`DIGITS`] digits). `__data__` becomes a
    /// value with one of the `sizes`. `__rand__` means `__key__`, as in redis-benchmark.
    pub(crate) fn parse(text: &str, sizes: impl Into<ValueSizes>) -> Result<Self> {
        let sizes = sizes.into();
        let args = split_args(text)?;
        ensure!(!args.is_empty(), "an empty command");
        let data = Self::of_value(sizes);
        let mut request = Self::default();
        request.add_text(&format!("*{}\r\n", args.len()));
        for template in args {
            let arg = Self::of_arg(&template.replace("__rand__", "__key__"), &data)?;
            request.add_text("$");
            request.add_length_of(&arg, sizes);
            request.add_text("\r\n");
            request.append(&arg);
            request.add_text("\r\n");
        }
        Ok(request)
    }

    /// What `__data__` stands for.
    fn of_value(sizes: ValueSizes) -> Self {
        let mut data = Self::default();
        if let Some(percent) = sizes.compressibility {
            data.insertions.push((0, Insertion::Random(percent)));
        } else if sizes.is_fixed() {
            data.bytes = value(sizes.most).into_bytes();
        } else {
            let longest = value(sizes.most);
            data.insertions.push((0, Insertion::Value(longest.into())));
        }
        data
    }

    /// The bytes of one argument: `template` with zeros for its placeholders, and `data` for `__data__`.
    fn of_arg(template: &str, data: &Self) -> Result<Self> {
        let mut arg = Self::default();
        let mut rest = template;
        while let Some((before, after)) = rest.split_once("__") {
            arg.add_text(before);
            let Some((name, tail)) = after.split_once("__") else {
                bail!("'{template}' has a placeholder that is not closed");
            };
            rest = tail;

            let placeholder = match (name, name.strip_prefix("rand:")) {
                ("data", _) => {
                    arg.append(data);
                    continue;
                }
                ("key", _) => Placeholder::Key,
                ("last", _) => Placeholder::Last,
                ("next", _) => Placeholder::Next,
                (_, Some(count)) => match count.parse() {
                    Ok(count @ 1..) => Placeholder::Below(count),
                    _ => bail!("'{count}' is not a positive number"),
                },
                _ => bail!("'__{name}__' is not a known placeholder"),
            };

            arg.digits.push((arg.bytes.len(), placeholder));
            arg.bytes.extend_from_slice(&[b'0'; DIGITS]);
        }
        arg.add_text(rest);
        Ok(arg)
    }

    /// Whether the request has the number of a key.
    pub(crate) fn has_key(&self) -> bool {
        self.digits
            .iter()
            .any(|digits| digits.1 == Placeholder::Key)
    }

    fn add_text(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }

    fn add_length_of(&mut self, arg: &Self, sizes: ValueSizes) {
        if arg.insertions.is_empty() {
            return self.add_text(&arg.bytes.len().to_string());
        }
        let length = Insertion::Length {
            sizes,
            values: arg.insertions.len(),
            other_bytes: arg.bytes.len(),
        };
        self.insertions.push((self.bytes.len(), length));
    }

    fn append(&mut self, other: &Self) {
        for (at, insertion) in &other.insertions {
            self.insertions
                .push((self.bytes.len() + at, insertion.clone()));
        }
        for &(at, placeholder) in &other.digits {
            self.digits.push((self.bytes.len() + at, placeholder));
        }
        self.bytes.extend_from_slice(&other.bytes);
    }

    /// Appends the bytes to `out`, with the result of `number_for` in the place of each placeholder.
    #[inline]
    fn write(&self, out: &mut Vec<u8>, mut number_for: impl FnMut(Placeholder) -> u32) {
        let base = out.len();
        out.extend_from_slice(&self.bytes);
        let copy = &mut out[base..];
        for &(at, placeholder) in &self.digits {
            write_digits(&mut copy[at..at + DIGITS], number_for(placeholder));
        }
    }

    /// Like [`Self::write`], for a request with insertions. The sizes are drawn from `rng`.
    fn write_with_insertions(
        &self,
        out: &mut Vec<u8>,
        mut number_for: impl FnMut(Placeholder) -> u32,
        rng: &mut SmallRng,
    ) {
        let mut digits = self.digits.iter().peekable();
        let mut copied = 0;
        let mut copy_until = |end: usize, out: &mut Vec<u8>| {
            let base = out.len();
            out.extend_from_slice(&self.bytes[copied..end]);
            while let Some(&(at, placeholder)) = digits.next_if(|(at, _)| *at < end) {
                let place = &mut out[base + at - copied..][..DIGITS];
                write_digits(place, number_for(placeholder));
            }
            copied = end;
        };

        let mut size = 0;
        for (at, insertion) in &self.insertions {
            copy_until(*at, out);
            match insertion {
                Insertion::Length {
                    sizes,
                    values,
                    other_bytes,
                } => {
                    size = sizes.draw(rng);
                    write!(out, "{}", other_bytes + values * size)
                        .expect("a vector takes all bytes");
                }
                Insertion::Value(longest) => out.extend_from_slice(&longest.as_bytes()[..size]),
                Insertion::Random(percent) => write_random(size, *percent, rng, out),
            }
        }
        copy_until(self.bytes.len(), out);
    }

    /// Appends the request for a load, with numbers drawn from `keys`, and sizes from `size_rng`.
    #[inline]
    fn write_with(&self, keys: &mut KeyStream, size_rng: &mut SmallRng, out: &mut Vec<u8>) {
        let number_for = |placeholder| match placeholder {
            Placeholder::Key => keys.draw_key(),
            Placeholder::Last => keys.last_number(),
            Placeholder::Next => keys.count_up(),
            Placeholder::Below(count) => keys.below(count),
        };
        if self.insertions.is_empty() {
            self.write(out, number_for);
        } else {
            self.write_with_insertions(out, number_for, size_rng);
        }
    }

    /// Appends the request for filling a server before a load. `number` is the number of the key; the other
    /// placeholders and the sizes are derived from it.
    pub(crate) fn write_numbered(&self, number: u32, out: &mut Vec<u8>) {
        let mut state = u64::from(number);
        let number_for = |placeholder| {
            let Placeholder::Below(count) = placeholder else {
                return number;
            };
            let mixed = state.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            state = mixed.rotate_left(29);
            u32::try_from((state >> 33) % u64::from(count)).unwrap_or(0)
        };
        if self.insertions.is_empty() {
            self.write(out, number_for);
        } else {
            let mut size_rng = SmallRng::seed_from_u64(number.into());
            self.write_with_insertions(out, number_for, &mut size_rng);
        }
    }

    pub(crate) fn command_name(&self) -> &[u8] {
        let lines = self.bytes.split(|&byte| byte == b'\n');
        lines.map(<[u8]>::trim_ascii_end).nth(2).unwrap_or_default()
    }
}

/// Splits a command at spaces, except within double or single quotes.
fn split_args(text: &str) -> Result<Vec<String>> {
    let mut args = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (template, after) = match first {
            '"' | '\'' => rest[1..]
                .split_once(first)
                .with_context(|| format!("a quote is not closed in '{text}'"))?,
            _ => rest.split_once(' ').unwrap_or((rest, "")),
        };
        args.push(template.to_owned());
        rest = after.trim_start();
    }
    Ok(args)
}

/// Limits the bytes of requests that are encoded in advance. More would evict other data from the CPU caches.
const RING_BYTES: usize = 256 * 1024;

/// The fewest requests that are encoded for a mixed workload, so that each command gets its exact share.
const RING_REQUESTS: usize = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MixOrder {
    Shuffled,
    /// In the order of the mix, repeated.
    AsGiven,
}

/// One command of a mix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    /// The name under which its latencies are recorded.
    pub(crate) name: String,
    pub(crate) request: Request,
    pub(crate) weight: u32,
}

impl Share {
    /// A share with the name of its command.
    pub(crate) fn new(request: Request, weight: u32) -> Self {
        Self {
            name: String::from_utf8_lossy(request.command_name()).to_lowercase(),
            request,
            weight,
        }
    }
}

/// An endless sequence of requests. It cycles through encoded batches, in which each command has its share of the
/// mix, and fills in new keys each time.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    batches: Vec<Request>,
    /// The number of requests in each batch.
    depth: usize,
    names: Vec<String>,
    /// For each request of all batches, the position of its name.
    commands: Vec<u8>,
    next: usize,
    keys: KeyStream,
    /// It is apart from `keys`, so that a range of sizes does not change which keys are drawn.
    size_rng: SmallRng,
}

impl Requests {
    /// Makes batches of `depth` requests, in which the share of each request follows its weight in `mix`.
    pub(crate) fn new(
        mix: &[Share],
        order: MixOrder,
        depth: usize,
        keys: KeyStream,
        seed: u64,
    ) -> Self {
        let mut rng = SmallRng::seed_from_u64(seed);
        let mut indices: Vec<usize> = (0..mix.len()).collect();
        if order == MixOrder::Shuffled {
            indices = weighted_indices(mix);
            indices.shuffle(&mut rng);
        }

        let mut batches = vec![Request::default(); indices.len() / gcd(indices.len(), depth)];
        let names = distinct(mix.iter().map(|share| share.name.clone()));
        let mut commands = Vec::new();
        for (position, &index) in (0..batches.len() * depth).zip(indices.iter().cycle()) {
            let Share { name, request, .. } = &mix[index];
            batches[position / depth].append(request);
            commands.push(position_of(name, &names));
        }

        let next = rng.random_range(0..batches.len());
        Self {
            batches,
            depth,
            names,
            commands,
            next,
            keys,
            size_rng: SmallRng::from_rng(&mut rng),
        }
    }

    /// One command with placeholders, `depth` times in each batch. All keys have the same probability.
    pub(crate) fn of_command(
        command: &str,
        sizes: impl Into<ValueSizes>,
        depth: usize,
        keys: u32,
        seed: u64,
    ) -> Result<Self> {
        let mix = [Share::new(Request::parse(command, sizes)?, 1)];
        let keys = KeyStream::new(Distribution::Uniform, keys, seed);
        Ok(Self::new(&mix, MixOrder::AsGiven, depth, keys, seed))
    }

    /// Records its commands under their positions in `names`, which has all of them.
    pub(super) fn with_names(mut self, names: &[String]) -> Self {
        for command in &mut self.commands {
            *command = position_of(&self.names[usize::from(*command)], names);
        }
        self.names = names.to_vec();
        self
    }

    /// Appends the next batch to `out`, and returns the number of its requests.
    #[inline]
    pub(crate) fn write_batch(&mut self, out: &mut Vec<u8>) -> u64 {
        let id = self.skip();
        self.batches[id].write_with(&mut self.keys, &mut self.size_rng, out);
        self.depth as u64
    }
}

fn position_of(name: &str, names: &[String]) -> u8 {
    let position = names.iter().take_while(|other| *other != name).count();
    u8::try_from(position).expect("there are fewer than 256 named commands")
}

impl Source for Requests {
    fn recorder(&self) -> Recorder {
        Recorder::of(&self.names)
    }

    fn write(&mut self, _connection: usize, out: &mut Vec<u8>) -> Option<Batch> {
        self.write_batch(out);
        Some(Batch {
            id: self.next,
            requests: self.depth,
        })
    }

    fn record(&self, id: usize, requests: Range<usize>, latency: Duration, into: &mut Recorder) {
        let commands = &self.commands[id * self.depth..][requests];
        for command in (0..=u8::MAX).take(self.names.len()) {
            let count = memchr::memchr_iter(command, commands).count();
            if count > 0 {
                into.record(command.into(), latency, count as u64);
            }
        }
    }
}

impl Endless for Requests {
    fn depth(&self) -> usize {
        self.depth
    }

    #[inline]
    fn skip(&mut self) -> usize {
        self.next += 1;
        if self.next >= self.batches.len() {
            self.next = 0;
        }
        self.next
    }
}

/// A value of `bytes` bytes that does not compress well.
pub(crate) fn value(bytes: usize) -> String {
    let letters = b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_";
    let mut state: u32 = 0x9e37_79b9;
    let letter = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        char::from(letters[(state >> 26) as usize])
    };
    (0..bytes).map(letter).collect()
}

/// The indices of the requests in the mix, each repeated according to its weight.
fn weighted_indices(mix: &[Share]) -> Vec<usize> {
    let mut weights = 0;
    let mut bytes = 0;
    for Share {
        request, weight, ..
    } in mix
    {
        weights += *weight as usize;
        bytes += *weight as usize * request.bytes.len();
    }
    let wanted = match mix.len() {
        1 => 1,
        _ => RING_REQUESTS.div_ceil(weights.max(1)),
    };
    let repeats = wanted.min(RING_BYTES / bytes.max(1)).max(1);
    let repeated = |index: usize| std::iter::repeat_n(index, mix[index].weight as usize * repeats);
    (0..mix.len()).flat_map(repeated).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get() -> Request {
        Request::parse("GET key:__key__", 0).unwrap()
    }

    fn ring(mix: &[(Request, u32)], depth: usize, order: MixOrder) -> Requests {
        let keys = KeyStream::new(Distribution::Uniform, 1, 5);
        let mix: Vec<_> = mix
            .iter()
            .map(|(request, weight)| Share::new(request.clone(), *weight))
            .collect();
        Requests::new(&mix, order, depth, keys, 5)
    }

    fn ping() -> Request {
        Request::literal(&["PING"])
    }

    #[test]
    fn request_is_a_resp_array() {
        assert_eq!(
            get().bytes,
            b"*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000000\r\n"
        );
        assert_eq!(get().digits, [(4 + 9 + 5 + 4, Placeholder::Key)]);
    }

    #[test]
    fn batch_fills_in_key_numbers() {
        let mut batch = get();
        batch.append(&ping());
        batch.append(&get());
        let mut keys = KeyStream::new(Distribution::Uniform, 1, 1);
        let mut size_rng = SmallRng::seed_from_u64(1);
        let mut out = b"before".to_vec();
        batch.write_with(&mut keys, &mut size_rng, &mut out);
        let one = "*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000000\r\n";
        let text = format!("before{one}*1\r\n$4\r\nPING\r\n{one}");
        assert_eq!(String::from_utf8(out).unwrap(), text);
        let mut keys = KeyStream::new(Distribution::Uniform, u32::MAX, 1);
        let mut out = Vec::new();
        batch.write_with(&mut keys, &mut size_rng, &mut out);
        assert_eq!(out.len(), batch.bytes.len());
        assert_ne!(out, batch.bytes);
    }

    #[test]
    fn command_is_parsed_with_its_placeholders() {
        let text = "EVAL \"return 1\" 1 key:__rand__ __data__ a__rand:5__b__last__";
        let request = Request::parse(text, 3).unwrap();
        let shown = String::from_utf8(request.bytes.clone()).unwrap();
        let data = value(3);
        let zeros = "0".repeat(DIGITS);
        assert_eq!(
            shown,
            format!(
                "*6\r\n$4\r\nEVAL\r\n$8\r\nreturn 1\r\n$1\r\n1\r\n$16\r\nkey:{zeros}\r\n\
                 $3\r\n{data}\r\n$26\r\na{zeros}b{zeros}\r\n"
            )
        );
        let draws = Vec::from_iter(request.digits.iter().map(|digit| digit.1));
        let expected = [Placeholder::Key, Placeholder::Below(5), Placeholder::Last];
        assert_eq!(draws, expected);
        let mut out = Vec::new();
        request.write_numbered(7, &mut out);
        assert!(String::from_utf8(out).unwrap().contains("key:000000000007"));
        for bad in [
            "",
            "GET __nosuch__",
            "GET \"open",
            "GET __rand:0__",
            "GET __key",
        ] {
            assert!(Request::parse(bad, 3).is_err(), "{bad}");
        }
    }

    #[test]
    fn next_counts_up_across_batches() {
        let request = Request::parse("ECHO __next__", 0).unwrap();
        let mut ring = ring(&[(request, 1)], 1, MixOrder::AsGiven);
        let mut out = Vec::new();
        for number in [b"01\r\n", b"02\r\n"] {
            ring.write_batch(&mut out);
            assert!(out.ends_with(number));
        }
    }

    #[test]
    fn underscores_in_a_large_value_are_no_placeholders() {
        let data = value(256 << 10);
        assert!(data.contains("__"));
        let request = Request::parse("ECHO __data__", data.len()).unwrap();
        assert_eq!(request, Request::literal(&["ECHO", &data]));
    }

    #[test]
    fn values_have_the_requested_size() {
        assert_eq!(value(16).len(), 16);
        assert_ne!(value(16)[..8], value(16)[8..]);
        assert!(value(0).is_empty());
    }

    fn sizes(range: &str) -> ValueSizes {
        <ValueSizes as crate::parameters::Value>::parse(range).unwrap()
    }

    /// The arguments of each request. Fails unless all have their announced lengths.
    fn decoded(bytes: &[u8]) -> Vec<Vec<String>> {
        let mut lines = str::from_utf8(bytes).unwrap().split_terminator("\r\n");
        let mut requests = Vec::new();
        while let Some(head) = lines.next() {
            let count = head.strip_prefix('*').unwrap().parse().unwrap();
            let args = (0..count).map(|_: usize| {
                let (length, arg) = (lines.next().unwrap(), lines.next().unwrap());
                assert_eq!(length, format!("${}", arg.len()));
                arg.to_owned()
            });
            requests.push(args.collect());
        }
        requests
    }

    /// 4,000 SETs.
    fn sets(range: &str, seed: u64) -> Vec<Vec<String>> {
        let command = "SET key:__key__ __data__";
        let mut sets = Requests::of_command(command, sizes(range), 4, 1000, seed).unwrap();
        let mut out = Vec::new();
        for _ in 0..1000 {
            sets.write_batch(&mut out);
        }
        decoded(&out)
    }

    #[test]
    fn all_sizes_of_a_range_are_equally_frequent() {
        let request = Request::parse("SET key:__key__ __data__", sizes("8..11")).unwrap();
        let mut preload = Vec::new();
        (0..4000).for_each(|number| request.write_numbered(number, &mut preload));

        for sets in [sets("8..11", 1), decoded(&preload)] {
            let mut counts = [0; 4];
            sets.iter().for_each(|set| counts[set[2].len() - 8] += 1);
            let is_near_share = |count| (900..1100).contains(count);
            assert!(counts.iter().all(is_near_share), "{counts:?}");
        }
    }

    #[test]
    fn sizes_follow_from_the_seed_and_change_no_key() {
        let column = |index: usize, range, seed| {
            Vec::from_iter(sets(range, seed).iter().map(|set| set[index].clone()))
        };
        assert!(column(2, "0..200", 1) == column(2, "0..200", 1));
        assert!(column(2, "0..200", 1) != column(2, "0..200", 2));
        assert!(column(1, "0..200", 1) == column(1, "16", 1));
    }

    #[test]
    fn values_of_varying_size_can_stand_anywhere_in_an_argument() {
        let text = "ECHO __key____data____key__:__data__ __data__ __key__";
        let request = Request::parse(text, sizes("0..1k")).unwrap();
        let mut out = Vec::new();
        request.write_numbered(7, &mut out);

        let args = &decoded(&out)[0];
        let key = "000000000007";
        let data = value((args[1].len() - 2 * DIGITS - 1) / 2);
        assert_eq!(args[1], format!("{key}{data}{key}:{data}"));
        assert_ne!(args[2].len(), data.len());
        assert_eq!(args[3], key);
    }

    #[test]
    fn values_differ_and_compress_as_chosen() {
        for percent in [0, 30, 90] {
            let mut sizes = sizes("4k");
            sizes.compressibility = Some(percent);
            let request = Request::parse("ECHO __data__", sizes).unwrap();
            let mut out = Vec::new();
            (0..25).for_each(|number| request.write_numbered(number, &mut out));

            // Equal values would vanish in the compressor's window.
            let mut encoder =
                flate2::write::DeflateEncoder::new(Vec::new(), flate2::Compression::default());
            encoder.write_all(&out).unwrap();
            let left = 100 * encoder.finish().unwrap().len() / out.len();
            assert!(left.abs_diff(100 - percent) <= 4, "{percent}: {left}");
        }
    }

    #[test]
    fn unshuffled_mix_keeps_its_order() {
        let mut ring = ring(&[(get(), 1), (ping(), 1)], 1, MixOrder::AsGiven);
        let kinds: Vec<usize> = (0..4)
            .map(|_| {
                let mut out = Vec::new();
                ring.write_batch(&mut out);
                usize::from(out.starts_with(b"*2"))
            })
            .collect();
        assert!(kinds == [0, 1, 0, 1] || kinds == [1, 0, 1, 0], "{kinds:?}");
    }

    #[test]
    fn ring_has_the_exact_shares_of_the_mix() {
        for depth in [1, 3, 16, 64] {
            let ring = ring(&[(get(), 80), (ping(), 20)], depth, MixOrder::Shuffled);
            let mut gets = 0;
            let mut all = 0;
            for batch in &ring.batches {
                let requests = batch.bytes.split(|&byte| byte == b'*').count() - 1;
                assert_eq!((requests, ring.depth), (depth, depth));
                gets += batch.digits.len();
                all += depth;
            }
            assert_eq!(gets * 100, all * 80, "depth {depth}");
        }
    }

    #[test]
    fn single_command_needs_one_batch() {
        assert_eq!(
            ring(&[(ping(), 1)], 64, MixOrder::Shuffled).batches.len(),
            1
        );
    }

    #[test]
    fn ring_of_large_values_stays_within_its_size() {
        let large = Request::parse("SET key:__key__ __data__", 65536).unwrap();
        let ring = ring(&[(large, 1), (get(), 1)], 4, MixOrder::Shuffled);
        let bytes: usize = ring.batches.iter().map(|batch| batch.bytes.len()).sum();
        assert!(bytes < 2 * RING_BYTES, "{bytes}");
    }
}
