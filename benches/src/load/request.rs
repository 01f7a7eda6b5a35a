//! Requests that are encoded before the load starts. Sending a batch copies it and fills in the key
//! numbers.

use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng as _};

use super::keys::{DIGITS, Distribution, KeyStream, gcd, write_digits};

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

/// One or several encoded requests, and the numbers to fill in when they are sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Request {
    bytes: Vec<u8>,
    /// The offset in `bytes` of each number to fill in, and its meaning.
    digits: Vec<(usize, Placeholder)>,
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
    /// value of `value_bytes` bytes. `__rand__` means `__key__`, as in redis-benchmark.
    pub(crate) fn parse(text: &str, value_bytes: usize) -> Result<Self> {
        let args = split_args(text)?;
        ensure!(!args.is_empty(), "an empty command");
        let data = value(value_bytes);
        let mut request = Self::default();
        request.add_text(&format!("*{}\r\n", args.len()));
        for template in args {
            let arg = Self::of_arg(&template.replace("__rand__", "__key__"), &data)?;
            request.add_text(&format!("${}\r\n", arg.bytes.len()));
            request.append(&arg);
            request.add_text("\r\n");
        }
        Ok(request)
    }

    /// The bytes of one argument: `template` with zeros for its placeholders, and `data` for `__data__`.
    fn of_arg(template: &str, data: &str) -> Result<Self> {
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
                    arg.add_text(data);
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
    pub(super) fn has_key(&self) -> bool {
        self.digits
            .iter()
            .any(|digits| digits.1 == Placeholder::Key)
    }

    fn add_text(&mut self, text: &str) {
        self.bytes.extend_from_slice(text.as_bytes());
    }

    fn append(&mut self, other: &Self) {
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

    /// Appends the request for a load, with numbers drawn from `keys`.
    #[inline]
    fn write_with(&self, keys: &mut KeyStream, out: &mut Vec<u8>) {
        self.write(out, |placeholder| match placeholder {
            Placeholder::Key => keys.draw_key(),
            Placeholder::Last => keys.last_number(),
            Placeholder::Next => keys.count_up(),
            Placeholder::Below(count) => keys.below(count),
        });
    }

    /// Appends the request for filling a server before a load. `number` is the number of the key; the other
    /// placeholders are derived from it.
    pub(crate) fn write_numbered(&self, number: u32, out: &mut Vec<u8>) {
        let mut state = u64::from(number);
        self.write(out, |placeholder| {
            let Placeholder::Below(count) = placeholder else {
                return number;
            };
            let mixed = state.wrapping_add(1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            state = mixed.rotate_left(29);
            u32::try_from((state >> 33) % u64::from(count)).unwrap_or(0)
        });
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

/// An endless sequence of requests. It cycles through encoded batches, in which each command has its share of the
/// mix, and fills in new keys each time.
#[derive(Clone, Debug)]
pub(crate) struct Requests {
    batches: Vec<Request>,
    /// The number of requests in each batch.
    depth: u64,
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

        let mut batches = vec![Request::default(); indices.len() / gcd(indices.len(), depth)];
        for (position, &index) in (0..batches.len() * depth).zip(indices.iter().cycle()) {
            batches[position / depth].append(&mix[index].0);
        }

        let next = rng.random_range(0..batches.len());
        Self {
            batches,
            depth: depth as u64,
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

    /// The number of requests in each batch.
    pub(super) fn depth(&self) -> u64 {
        self.depth
    }

    /// Appends the next batch to `out`, and returns the number of its requests.
    #[inline]
    pub(crate) fn write_batch(&mut self, out: &mut Vec<u8>) -> u64 {
        self.next += 1;
        if self.next >= self.batches.len() {
            self.next = 0;
        }
        self.batches[self.next].write_with(&mut self.keys, out);
        self.depth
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
fn weighted_indices(mix: &[(Request, u32)]) -> Vec<usize> {
    let mut weights = 0;
    let mut bytes = 0;
    for (request, weight) in mix {
        weights += *weight as usize;
        bytes += *weight as usize * request.bytes.len();
    }
    let wanted = match mix.len() {
        1 => 1,
        _ => RING_REQUESTS.div_ceil(weights.max(1)),
    };
    let repeats = wanted.min(RING_BYTES / bytes.max(1)).max(1);
    let repeated = |index: usize| std::iter::repeat_n(index, mix[index].1 as usize * repeats);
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
        Requests::new(mix, order, depth, keys, 5)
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
                assert_eq!((requests, ring.depth), (depth, depth as u64));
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
