//! Requests that are encoded before the load starts. Sending a batch copies it and fills in the key
//! numbers.

use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng as _};

use super::keys::{DIGITS, Distribution, KeyStream, write_digits};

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

/// Byte offsets of the numbers to fill in, and their meaning.
type PlaceholderOffsets = Vec<(usize, Placeholder)>;

/// One encoded request, and the numbers to fill in when it is sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    digits: PlaceholderOffsets,
}

impl Request {
    /// Starts a request of `args` arguments, the command's name included. [`Self::arg`] appends them.
    pub(crate) fn of(args: usize) -> Self {
        let bytes = format!("*{args}\r\n").into_bytes();
        Self {
            bytes,
            digits: Vec::new(),
        }
    }

    /// Parses a command with placeholders. Arguments with spaces need quotes.
    ///
    /// `__key__` becomes the number of a key, `__rand:N__` a number below N, `__last__` the
    /// number before it, and `__next__` a number that counts up (all with [`DIGITS`] digits). `__data__` becomes a
    /// value of `value_bytes` bytes. `__rand__` means `__key__`, as in redis-benchmark.
    ///
    /// # Errors
    /// With a message for the user.
    pub(crate) fn parse(text: &str, value_bytes: usize) -> Result<Self> {
        let words = words(text)?;
        ensure!(!words.is_empty(), "an empty command");
        let data = value(value_bytes);
        let mut request = Self::of(words.len());
        for word in words {
            let word = word.replace("__rand__", "__key__");
            let (arg, digits) = fill_in(&word, &data)?;
            request = request.arg(&arg);
            let base = request.bytes.len() - 2 - arg.len();
            let offsets = digits
                .into_iter()
                .map(|(at, placeholder)| (base + at, placeholder));
            request.digits.extend(offsets);
        }
        Ok(request)
    }

    /// Appends the request for filling a server before a load. `number` is the number of the key; the other
    /// placeholders are derived from it.
    pub(crate) fn write_numbered(&self, number: u32, out: &mut Vec<u8>) {
        let base = out.len();
        out.extend_from_slice(&self.bytes);
        let copy = &mut out[base..];
        let mut state = u64::from(number);
        for &(at, placeholder) in &self.digits {
            let drawn = match placeholder {
                Placeholder::Key | Placeholder::Last | Placeholder::Next => number,
                Placeholder::Below(count) => {
                    state = state
                        .wrapping_add(1)
                        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
                        .rotate_left(29);
                    u32::try_from((state >> 33) % u64::from(count)).unwrap_or(0)
                }
            };
            write_digits(&mut copy[at..at + DIGITS], drawn);
        }
    }

    /// The command's name.
    pub(crate) fn command_name(&self) -> &[u8] {
        let lines = self.bytes.split(|&byte| byte == b'\n');
        lines.map(<[u8]>::trim_ascii_end).nth(2).unwrap_or_default()
    }

    /// Appends a literal argument.
    pub(crate) fn arg(mut self, arg: &[u8]) -> Self {
        self.bytes
            .extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        self.bytes.extend_from_slice(arg);
        self.bytes.extend_from_slice(b"\r\n");
        self
    }
}

/// Splits a command at spaces, except within double or single quotes.
fn words(text: &str) -> Result<Vec<String>> {
    let mut words = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let (word, after) = match first {
            '"' | '\'' => rest[1..]
                .split_once(first)
                .with_context(|| format!("a quote is not closed in '{text}'"))?,
            _ => rest.split_once(' ').unwrap_or((rest, "")),
        };
        words.push(word.to_owned());
        rest = after.trim_start();
    }
    Ok(words)
}

/// Replaces the placeholders of a word by zeros, and `__data__` by `data`. Returns the bytes and the offsets of the
/// numbers.
fn fill_in(word: &str, data: &[u8]) -> Result<(Vec<u8>, PlaceholderOffsets)> {
    let mut arg = Vec::new();
    let mut digits = PlaceholderOffsets::new();
    let mut rest = word;
    while let Some((before, after)) = rest.split_once("__") {
        arg.extend_from_slice(before.as_bytes());
        let (name, tail) = after
            .split_once("__")
            .with_context(|| format!("'{word}' has a placeholder that is not closed"))?;
        rest = tail;
        if name == "data" {
            arg.extend_from_slice(data);
            continue;
        }
        let placeholder = match name.split_once(':') {
            None if name == "key" => Placeholder::Key,
            None if name == "last" => Placeholder::Last,
            None if name == "next" => Placeholder::Next,
            Some(("rand", count)) => match count.parse() {
                Ok(count @ 1..) => Placeholder::Below(count),
                _ => bail!("'{count}' is not a positive number"),
            },
            _ => bail!("'__{name}__' is not a known placeholder"),
        };
        digits.push((arg.len(), placeholder));
        arg.extend_from_slice(&[b'0'; DIGITS]);
    }
    arg.extend_from_slice(rest.as_bytes());
    Ok((arg, digits))
}

/// Several encoded requests that are sent together.
#[derive(Clone, Debug, Default)]
struct Batch {
    bytes: Vec<u8>,
    digits: PlaceholderOffsets,
    requests: u64,
}

impl Batch {
    fn add_request(&mut self, request: &Request) {
        let base = self.bytes.len();
        self.bytes.extend_from_slice(&request.bytes);
        self.digits.extend(
            request
                .digits
                .iter()
                .map(|&(at, placeholder)| (base + at, placeholder)),
        );
        self.requests += 1;
    }

    /// Appends the batch to `out` with keys drawn from `keys`.
    #[inline]
    fn write_with(&self, keys: &mut KeyStream, out: &mut Vec<u8>) {
        let base = out.len();
        out.extend_from_slice(&self.bytes);
        let copy = &mut out[base..];
        for &(at, placeholder) in &self.digits {
            let number = match placeholder {
                Placeholder::Key => keys.draw_key(),
                Placeholder::Last => keys.last_number(),
                Placeholder::Next => keys.count_up(),
                Placeholder::Below(count) => keys.below(count),
            };
            write_digits(&mut copy[at..at + DIGITS], number);
        }
    }
}

/// Limits the bytes of requests that are encoded in advance. More would evict other data from the CPU caches.
const RING_BYTES: usize = 256 * 1024;

/// The fewest requests that are encoded for a mixed workload, so that each command gets its exact share.
const RING_REQUESTS: usize = 1000;

/// The order of the requests in a mix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MixOrder {
    /// Shuffled.
    Shuffled,
    /// In the order of the mix, repeated.
    AsGiven,
}

/// An endless sequence of requests. It cycles through encoded batches, in which each command has its share of the
/// mix, and fills in new keys each time.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    batches: Vec<Batch>,
    next: usize,
    keys: KeyStream,
}

impl Requests {
    /// Makes batches of `depth` requests, in which the share of each request follows its weight in `mix`.
    pub(crate) fn new(
        mix: &[(Request, u32)],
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
        let mut batches = vec![Batch::default(); indices.len() / gcd(indices.len(), depth)];
        for (at, &index) in (0..batches.len() * depth).zip(indices.iter().cycle()) {
            batches[at / depth].add_request(&mix[index].0);
        }
        let next = rng.random_range(0..batches.len());
        Self {
            batches,
            next,
            keys,
        }
    }

    /// One command with placeholders, `depth` times in each batch. All keys have the same probability.
    pub(crate) fn of_command(
        command: &str,
        value_bytes: usize,
        depth: usize,
        keys: u32,
        seed: u64,
    ) -> Result<Self> {
        let mix = [(Request::parse(command, value_bytes)?, 1)];
        let keys = KeyStream::new(Distribution::Uniform, keys, seed);
        Ok(Self::new(&mix, MixOrder::AsGiven, depth, keys, seed))
    }

    /// Appends the next batch to `out`, and returns the number of its requests.
    #[inline]
    pub(crate) fn write_batch(&mut self, out: &mut Vec<u8>) -> u64 {
        self.next += 1;
        if self.next >= self.batches.len() {
            self.next = 0;
        }
        let batch = &self.batches[self.next];
        batch.write_with(&mut self.keys, out);
        batch.requests
    }
}

/// A value of `bytes` bytes that does not compress well.
pub(crate) fn value(bytes: usize) -> Vec<u8> {
    let mut state: u32 = 0x9e37_79b9;
    let letter = |_| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        b"abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"[(state >> 26) as usize]
    };
    (0..bytes).map(letter).collect()
}

/// The indices of the requests in the mix, each repeated according to its weight.
fn weighted_indices(mix: &[(Request, u32)]) -> Vec<usize> {
    let weights = mix
        .iter()
        .map(|(_, weight)| *weight as usize)
        .sum::<usize>()
        .max(1);
    let bytes = mix
        .iter()
        .map(|(request, weight)| request.bytes.len() * *weight as usize);
    let bytes = bytes.sum::<usize>().max(1);
    let wanted = if mix.len() == 1 {
        1
    } else {
        RING_REQUESTS.div_ceil(weights)
    };
    let repeats = wanted.min(RING_BYTES / bytes).max(1);
    let mut weighted_indices = Vec::with_capacity(weights * repeats);
    for (index, (_, weight)) in mix.iter().enumerate() {
        weighted_indices.extend(std::iter::repeat_n(index, *weight as usize * repeats));
    }
    weighted_indices
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn get() -> Request {
        Request::parse("GET key:__key__", 0).unwrap()
    }

    fn ring(mix: &[(Request, u32)], depth: usize, order: MixOrder) -> Requests {
        Requests::new(
            mix,
            order,
            depth,
            KeyStream::new(Distribution::Uniform, 1, 5),
            5,
        )
    }

    fn ping() -> Request {
        Request::of(1).arg(b"PING")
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
        let mut batch = Batch::default();
        batch.add_request(&get());
        batch.add_request(&ping());
        batch.add_request(&get());
        let mut keys = KeyStream::new(Distribution::Uniform, 1, 1);
        let mut out = b"before".to_vec();
        batch.write_with(&mut keys, &mut out);
        let one = "*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000000\r\n";
        let text = format!("before{one}*1\r\n$4\r\nPING\r\n{one}");
        assert_eq!(String::from_utf8(out).unwrap(), text);
        let mut keys = KeyStream::new(Distribution::Uniform, u32::MAX, 1);
        let mut out = Vec::new();
        batch.write_with(&mut keys, &mut out);
        assert_eq!(out.len(), batch.bytes.len());
        assert_ne!(out, batch.bytes);
    }

    #[test]
    fn command_is_parsed_with_its_placeholders() {
        let text = "EVAL \"return 1\" 1 key:__rand__ __data__ a__rand:5__b__last__";
        let request = Request::parse(text, 3).unwrap();
        let shown = String::from_utf8(request.bytes.clone()).unwrap();
        let data = String::from_utf8(value(3)).unwrap();
        let zeros = "0".repeat(DIGITS);
        assert_eq!(
            shown,
            format!(
                "*6\r\n$4\r\nEVAL\r\n$8\r\nreturn 1\r\n$1\r\n1\r\n$16\r\nkey:{zeros}\r\n\
                 $3\r\n{data}\r\n$26\r\na{zeros}b{zeros}\r\n"
            )
        );
        let draws: Vec<Placeholder> = request
            .digits
            .iter()
            .map(|(_, placeholder)| *placeholder)
            .collect();
        assert_eq!(
            draws,
            [Placeholder::Key, Placeholder::Below(5), Placeholder::Last]
        );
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
        let (mut ring, mut out) = (ring(&[(request, 1)], 1, MixOrder::AsGiven), Vec::new());
        for number in [b"01\r\n", b"02\r\n"] {
            ring.write_batch(&mut out);
            assert!(out.ends_with(number));
        }
    }

    #[test]
    fn underscores_in_a_large_value_are_no_placeholders() {
        let data = value(256 << 10);
        assert!(data.windows(2).any(|pair| pair == b"__"));
        let request = Request::parse("ECHO __data__", data.len()).unwrap();
        assert_eq!(request, Request::of(2).arg(b"ECHO").arg(&data));
    }

    #[test]
    fn values_have_the_requested_size() {
        assert_eq!(value(16).len(), 16);
        assert_ne!(value(16)[..8], value(16)[8..]);
        assert!(value(0).is_empty());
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
            let (mut gets, mut all) = (0, 0);
            for batch in &ring.batches {
                assert_eq!(batch.requests, depth as u64);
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
