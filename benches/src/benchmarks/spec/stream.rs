//! The requests that each connection of a load sends. The same seed gives the same requests.

use std::f64::consts::TAU;

use rand::rngs::SmallRng;
use rand::{Rng as _, RngExt as _, SeedableRng as _};

use super::memtier::{Command, Load, Pattern, find};
use crate::parameters::rounded_down;

/// Random values begin at one of this many offsets in the same random bytes.
const OFFSETS: usize = 4096;

/// The part of a request that varies.
#[derive(Debug)]
enum Blank {
    /// An argument with the number of a key between these bytes.
    Key(Vec<u8>, Vec<u8>),
    Data,
    Cursor,
}

/// An encoded command: the bytes before each blank, and the bytes at the end.
#[derive(Debug)]
struct Template {
    parts: Vec<(Vec<u8>, Blank)>,
    end: Vec<u8>,
}

impl Template {
    /// Encodes the fixed parts of a command once, and leaves blanks for keys, data and the cursor.
    fn new(command: &Command, load: &Load) -> Self {
        let cursor = command.cursor_position().filter(|_| load.follows_cursor);
        let mut parts = Vec::new();
        let mut end = format!("*{}\r\n", command.args.len()).into_bytes();

        for (position, arg) in command.args.iter().enumerate() {
            let blank = if let Some(at) = find(arg, b"__key__") {
                let before = [&arg[..at], load.key_prefix.as_bytes()].concat();
                Blank::Key(before, arg[at + "__key__".len()..].to_vec())
            } else if arg == b"__data__" {
                Blank::Data
            } else if cursor == Some(position) {
                Blank::Cursor
            } else {
                write_bulk(&[arg], &mut end);
                continue;
            };
            parts.push((std::mem::take(&mut end), blank));
        }
        Self { parts, end }
    }
}

#[derive(Debug)]
struct Connection {
    rng: SmallRng,
    keys: (u64, u64),
    /// For each command: its next key, if it takes keys in order.
    next_keys: Vec<u64>,
    /// The current command, and how often it has been sent in this cycle.
    command: usize,
    repeats: u64,
    sent: usize,
    /// Counts the random values, from a start that differs for each connection.
    values: u64,
}

/// The endless sequences of requests of all connections.
#[derive(Debug)]
pub(super) struct Streams<'a> {
    load: &'a Load,
    templates: Vec<Template>,
    connections: Vec<Connection>,
    data: Vec<u8>,
    /// If the load follows a cursor: the cursor of each request of a connection.
    pub(super) cursors: Vec<String>,
}

impl<'a> Streams<'a> {
    pub(super) fn new(load: &'a Load, seed: u64) -> Self {
        let mut data = vec![b'x'; load.sizes.1 + OFFSETS];
        if load.has_random_data {
            SmallRng::seed_from_u64(seed).fill_bytes(&mut data);
        }

        let connection = |index: u64| {
            let own = if load.has_distinct_seeds { index } else { 0 };
            let keys = load.keys_of(index);
            let (command, repeats) = start_of(load, index);
            Connection {
                rng: SmallRng::seed_from_u64(seed ^ (own << 32)),
                keys,
                next_keys: vec![keys.0; load.commands.len()],
                command,
                repeats,
                sent: 0,
                values: seed ^ (index << 40),
            }
        };

        Self {
            load,
            templates: Vec::from_iter(
                load.commands
                    .iter()
                    .map(|command| Template::new(command, load)),
            ),
            connections: (0..load.connections).map(connection).collect(),
            data,
            cursors: vec!["0".to_owned()],
        }
    }

    /// Appends the next request of a connection.
    pub(super) fn write_next(&mut self, index: usize, out: &mut Vec<u8>) {
        let load = self.load;
        let connection = &mut self.connections[index];
        let command = &load.commands[connection.command];
        let template = &self.templates[connection.command];

        for (bytes, blank) in &template.parts {
            out.extend_from_slice(bytes);
            match blank {
                Blank::Key(before, after) => {
                    let key = connection.draw_key(command.pattern);
                    write_bulk(&[before, decimal(key, &mut [0; 20]), after], out);
                }
                Blank::Data => connection.write_value(load, &self.data, out),
                Blank::Cursor => {
                    let cursor = &self.cursors[connection.sent % self.cursors.len()];
                    write_bulk(&[cursor.as_bytes()], out);
                }
            }
        }
        out.extend_from_slice(&template.end);

        connection.sent += 1;
        connection.repeats += 1;
        if connection.repeats == command.ratio {
            connection.repeats = 0;
            connection.command = (connection.command + 1) % load.commands.len();
        }
    }
}

/// Whether the connections begin at different places in the cycle of commands. Otherwise a short measurement of a
/// mix such as 70:30 would see only its first command. Sequences such as MULTI, SET, EXEC begin at their start.
pub(super) fn is_staggered(load: &Load) -> bool {
    load.requests.is_none() && load.commands.iter().any(|command| command.ratio > 1)
}

/// The first command of a connection, and how many of its repetitions are skipped.
fn start_of(load: &Load, connection: u64) -> (usize, u64) {
    if !is_staggered(load) {
        return (0, 0);
    }
    // Multiples of the golden ratio are spread evenly, also if only some of the connections send.
    let fraction = (connection * 40_503) % 65_536;
    let mut skipped = fraction * load.cycle() / 65_536;
    let mut command = 0;
    while skipped >= load.commands[command].ratio {
        skipped -= load.commands[command].ratio;
        command += 1;
    }
    (command, skipped)
}

impl Connection {
    fn draw_key(&mut self, pattern: Pattern) -> u64 {
        let (low, high) = self.keys;
        match pattern {
            Pattern::Uniform => self.rng.random_range(low..=high),
            Pattern::Gaussian => gaussian(&mut self.rng, low as f64, high as f64),
            Pattern::Zipf => zipf(&mut self.rng, low.max(1) as f64, high.max(1) as f64),
            Pattern::Sequential | Pattern::Parallel => {
                let next = &mut self.next_keys[self.command];
                let key = *next;
                *next = if key < high { key + 1 } else { low };
                key
            }
        }
    }

    /// Appends a value of the load's size: fixed bytes, unless the load asks for random data.
    fn write_value(&mut self, load: &Load, data: &[u8], out: &mut Vec<u8>) {
        let (low, high) = load.sizes;
        let size = if low == high {
            low
        } else {
            self.rng.random_range(low..=high)
        };
        if !load.has_random_data {
            write_bulk(&[&data[..size]], out);
            return;
        }

        // The first bytes make each value unique, which members of sets and of HyperLogLogs need.
        self.values = self.values.wrapping_add(1);
        let unique = self
            .values
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .to_be_bytes();
        let offset = usize::from(u16::from_be_bytes([unique[0], unique[1]])) % OFFSETS;
        let head = size.min(unique.len());
        write_bulk(&[&unique[..head], &data[offset..][head..size]], out);
    }
}

/// Draws by the Box-Muller transform until a value is within the range.
fn gaussian(rng: &mut SmallRng, low: f64, high: f64) -> u64 {
    loop {
        let radius = (-2.0 * (1.0 - rng.random::<f64>()).ln()).sqrt();
        let normal = radius * (TAU * rng.random::<f64>()).cos();
        let key = (f64::midpoint(low, high) + normal * (high - low) / 6.0).round();
        if (low..=high).contains(&key) {
            return rounded_down(key).into();
        }
    }
}

/// Draws k with a probability proportional to ln(1 + 1/k), and corrects that to 1/k by rejection.
fn zipf(rng: &mut SmallRng, low: f64, high: f64) -> u64 {
    let excess = |key: f64| key * key.recip().ln_1p();
    loop {
        let key = (low * ((high + 1.0) / low).powf(rng.random())).floor();
        if key <= high && rng.random::<f64>() * excess(key) <= excess(low) {
            return rounded_down(key).into();
        }
    }
}

fn decimal(mut number: u64, digits: &mut [u8; 20]) -> &[u8] {
    let mut at = digits.len();
    loop {
        at -= 1;
        digits[at] = b'0' + (number % 10) as u8;
        number /= 10;
        if number == 0 {
            return &digits[at..];
        }
    }
}

/// Appends one bulk string that consists of `pieces`.
fn write_bulk(pieces: &[&[u8]], out: &mut Vec<u8>) {
    let length: usize = pieces.iter().map(|piece| piece.len()).sum();
    out.push(b'$');
    out.extend_from_slice(decimal(length as u64, &mut [0; 20]));
    out.extend_from_slice(b"\r\n");
    for piece in pieces {
        out.extend_from_slice(piece);
    }
    out.extend_from_slice(b"\r\n");
}

#[cfg(test)]
mod tests {
    use dovetail_testkit::Value;

    use super::*;
    use crate::load::texts;

    /// The first requests of a connection, with spaces between their arguments.
    fn sent(line: &str, connection: usize, count: usize) -> Vec<String> {
        let load = Load::parse(line).unwrap();
        let mut streams = Streams::new(&load, 1);
        let mut out = Vec::new();
        (0..count).for_each(|_| streams.write_next(connection, &mut out));
        let requests = Value::decode_all(&out).unwrap();
        requests
            .iter()
            .map(|request| texts(request).join(" "))
            .collect()
    }

    #[test]
    fn each_placeholder_takes_the_next_key_of_its_command() {
        let line = "--command 'MSET {__key__}a __data__ __key__ \"\\x41 b\"' --command-key-pattern S \
            --command 'GET __key__' --command-key-pattern S --key-prefix k --key-minimum 9 --key-maximum 11 -d 2";
        let expected = ["MSET {k9}a xx k10 A b", "GET k9", "MSET {k11}a xx k9 A b"];
        assert_eq!(sent(line, 0, 3), expected);
    }

    #[test]
    fn connections_draw_the_same_keys_unless_their_seeds_are_distinct() {
        assert_eq!(sent("", 0, 5), sent("", 1, 5));
        let line = "--distinct-client-seed";
        assert_ne!(sent(line, 0, 5), sent(line, 1, 5));
    }

    #[test]
    fn first_requests_of_a_timed_mix_have_its_shares() {
        let firsts = (0..100).map(|index| sent("--ratio 70:30 --test-time 1", index, 1));
        let sets = firsts.filter(|first| first[0].starts_with("SET")).count();
        assert!((68..=72).contains(&sets), "{sets}");
    }

    #[test]
    fn random_values_differ() {
        let mut all = sent("--command 'ECHO __data__' -R -d 100", 0, 500);
        all.sort();
        all.dedup();
        assert_eq!(all.len(), 500);
    }

    #[test]
    fn skewed_keys_have_their_distributions() {
        let mut rng = SmallRng::seed_from_u64(1);
        let mut counts = [0_u32; 4];
        for _ in 0..11_000 {
            counts[usize::try_from(zipf(&mut rng, 1.0, 3.0)).unwrap()] += 1;
        }
        for (count, expected) in counts.into_iter().zip([0, 6000, 3000, 2000]) {
            assert!(count.abs_diff(expected) < 200, "{counts:?}");
        }
        let keys = (0..10_000).map(|_| gaussian(&mut rng, 0.0, 6000.0));
        let near = keys.filter(|key| (2000..4000).contains(key)).count();
        assert!(near.abs_diff(6845) < 200, "{near}");
    }
}
