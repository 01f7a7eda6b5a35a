//! A shape of data: so many values of one type, with elements of one size. It makes the requests that fill and check them.

use std::borrow::Cow;
use std::sync::LazyLock;

use anyhow::{Context as _, Result, ensure};
use dovetail_tests::value::{request, write_request};
use dovetail_tests::{Client, Value};
use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::group::run_all;
use crate::types::{Element, SmallWrite, Type};

pub(crate) const TYPICAL_BYTES: usize = 800;
pub(crate) const HUGE_BYTES: usize = 800_000;
const VECTOR_BYTES: usize = 768 * size_of::<f32>();
/// The size of a compressed sample of a time series.
const SAMPLE_BYTES: usize = 8;

/// A filling adds no more elements than this, so that it takes about a second.
const ELEMENTS_MAX: usize = 240_000;
/// The limits of one pipeline.
const BATCH_BYTES: usize = 800_000;
const BATCH_REQUESTS: usize = 2000;

/// How many elements are read back.
const SAMPLES: usize = 16;
/// A prime, whose multiples spread over any range.
pub(crate) const STRIDE: usize = 7919;
/// Texts and vectors are windows into random data, and begin at so many different places.
const VARIANTS: usize = 1 << 20;

pub(crate) type Word = Cow<'static, [u8]>;
pub(crate) type Words = Vec<Word>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub(crate) of: Type,
    pub(crate) values: usize,
    /// The size of an element, if the type has texts.
    pub(crate) text_bytes: usize,
    pub(crate) amount: Amount,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Amount {
    /// The size of all values together, unless that needs too many elements.
    pub(crate) bytes: usize,
    /// The number of small strings beside them.
    pub(crate) other_keys: usize,
    /// The length of one further list.
    pub(crate) list_elements: usize,
}

/// Encoded requests that are sent at once.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub(crate) bytes: Vec<u8>,
    pub(crate) requests: usize,
}

/// An element, and its size.
#[derive(Clone, Copy)]
struct Place {
    value: usize,
    position: usize,
    bytes: usize,
}

impl Pipeline {
    pub(crate) fn push<A: AsRef<[u8]>>(&mut self, words: &[A]) {
        write_request(words, &mut self.bytes);
        self.requests += 1;
    }

    /// Sends the requests, which must all succeed.
    pub(crate) fn run(&self, client: &mut Client) -> Result<Vec<Value>> {
        run_all(client, &self.bytes, self.requests)
    }
}

/// Adds a request to the last of the `batches`, or to a new one if that is full.
pub(crate) fn push_in_batches<A: AsRef<[u8]>>(batches: &mut Vec<Pipeline>, words: &[A]) {
    let is_full =
        |batch: &Pipeline| batch.bytes.len() >= BATCH_BYTES || batch.requests >= BATCH_REQUESTS;
    if batches.last().is_none_or(is_full) {
        batches.push(Pipeline::default());
    }
    batches.last_mut().expect("there is a batch").push(words);
}

impl Shape {
    pub(crate) fn makes_sense(self) -> bool {
        let (least, most) = self.of.values;
        (least..=most).contains(&self.values)
            && (self.of.element == Element::Text || self.text_bytes == TYPICAL_BYTES)
            && self.len() > 0
    }

    fn value_bytes(self) -> usize {
        self.amount.bytes / self.values
    }

    fn element_bytes(self) -> usize {
        match self.of.element {
            Element::Text | Element::Item => self.text_bytes,
            Element::Whole => self.value_bytes(),
            Element::Vector => VECTOR_BYTES,
            Element::Sample => SAMPLE_BYTES,
        }
    }

    /// How many values get their elements one by one. The others are copies.
    fn originals(self) -> usize {
        match self.of.element {
            Element::Sample => 1,
            _ => self.values,
        }
    }

    /// The number of elements in each value.
    pub(crate) fn len(self) -> usize {
        (self.value_bytes() / self.element_bytes()).min(ELEMENTS_MAX / self.originals())
    }

    fn place(self, value: usize, position: usize) -> Place {
        Place {
            value,
            position,
            bytes: self.element_bytes(),
        }
    }

    /// The requests that fill a server. They are encoded once, because this program is not optimized.
    pub(crate) fn filling(self) -> Vec<Pipeline> {
        let mut batches = Vec::new();
        let mut push = |command: &'static str, place: Place| {
            push_in_batches(&mut batches, &self.words(command, place));
        };

        if let Some(create) = self.of.create {
            (0..self.values).for_each(|value| push(create, self.place(value, 0)));
        }
        for position in 0..self.len() {
            (0..self.originals()).for_each(|value| push(self.of.add, self.place(value, position)));
        }
        for value in self.originals()..self.values {
            push("COPY k:0 %key", self.place(value, 0));
        }

        // A child writes the oldest records first. So these are still to be written when a burst hits them.
        let typical = |position| Place {
            bytes: TYPICAL_BYTES,
            ..self.place(0, position)
        };
        (0..self.amount.other_keys).for_each(|nth| push("SET %item %text", typical(nth)));
        (0..self.amount.list_elements).for_each(|nth| push("RPUSH recent %text", typical(nth)));
        batches
    }

    /// The small write `nth`, to one of these `values`.
    pub(crate) fn small_write(self, nth: usize, values: &[usize]) -> Words {
        let value = values[nth * STRIDE % values.len()];
        let mut place = self.place(value, nth * STRIDE / values.len() % self.len());
        match self.of.write {
            SmallWrite::Changes(command) => self.words(command, place),
            SmallWrite::Adds(_) => {
                (place.position, place.bytes) = (self.len() + nth, 16);
                self.words(self.of.add, place)
            }
        }
    }

    /// Replaces the placeholders in `command`.
    fn words(self, command: &'static str, place: Place) -> Words {
        let words = command.split(' ');
        words.map(|word| self.word(word, place)).collect()
    }

    /// Replaces `word` if it is a placeholder, for the element at `position` in a value.
    pub(crate) fn word_at(self, word: &'static str, value: usize, position: usize) -> Word {
        self.word(word, self.place(value, position))
    }

    fn word(self, word: &'static str, place: Place) -> Word {
        if !word.starts_with('%') {
            return word.as_bytes().into();
        }

        let (n, bytes) = (place.position, place.bytes);
        // No two elements of a value have the same variant.
        let variant = (place.value * self.len() + n) * STRIDE % VARIANTS;
        let made = match word {
            "%text" => return text(variant, bytes).as_bytes().into(),
            "%vector" => return vector(variant).into(),
            "%key" => key(place.value),
            "%n" => n.to_string(),
            "%len" => self.len().to_string(),
            "%item" => other_key(n),
            "%new-item" => format!("new:{n}"),
            "%id" => format!("{n}-1"),
            "%path" => format!("$[{n}]"),
            "%reading" => format!("{}.{}", variant % 100, variant % 997),
            "%document" => {
                let body = text(variant, bytes);
                format!(r#"{{"id":{n},"tags":["new","paid"],"body":"{body}"}}"#)
            }
            "%offset" => (n * bytes).to_string(),
            "%second-byte" => (n * bytes + 1).to_string(),
            "%last-byte" => (n * bytes + bytes - 1).to_string(),
            "%bytes" => self.value_bytes().to_string(),
            "%width" => (self.value_bytes() / 32).to_string(),
            _ => panic!("{word} is no placeholder"),
        };
        made.into_bytes().into()
    }

    /// Checks that these `values` have their filling and so many `small_writes`, each once, and that at least so many
    /// `other_keys` exist. Returns some elements.
    pub(crate) fn check(
        self,
        client: &mut Client,
        values: &[usize],
        other_keys: usize,
        small_writes: usize,
    ) -> Result<Vec<Value>> {
        let keys = client.run("DBSIZE")?.integer().unwrap_or(0);
        ensure!(
            usize::try_from(keys)? >= values.len() + other_keys,
            "data are missing: there are only {keys} keys"
        );

        if let SmallWrite::Adds(count) = self.of.write {
            let found = usize::try_from(self.count(client, count, values)?)?;
            let expected = values.len() * self.len() + small_writes;
            ensure!(
                found == expected,
                "there are {found} elements, not {expected}"
            );
        }

        let mut samples = Pipeline::default();
        for nth in 0..SAMPLES {
            let spread = |all: usize| (all - 1) * nth / (SAMPLES - 1);
            let place = self.place(values[spread(values.len())], spread(self.len()));
            samples.push(&self.words(self.of.read, place));
        }
        samples.run(client)
    }

    /// Sends `command` for these `values`, and adds up the first number of each reply.
    fn count(self, client: &mut Client, command: &'static str, values: &[usize]) -> Result<i64> {
        let mut sum = 0;
        for values in values.chunks(BATCH_REQUESTS) {
            let mut batch = Pipeline::default();
            for &value in values {
                batch.push(&self.words(command, self.place(value, 0)));
            }
            for reply in batch.run(client)? {
                let number = reply
                    .elements()
                    .iter()
                    .chain([&reply])
                    .find_map(Value::integer);
                sum += number.with_context(|| format!("{command}: {reply}"))?;
            }
        }
        Ok(sum)
    }
}

pub(crate) fn key(value: usize) -> String {
    format!("k:{value}")
}

/// The name of a small string beside the values, or of an item in a value.
pub(crate) fn other_key(number: usize) -> String {
    format!("item:{number}")
}

/// A text that does not compress.
pub(crate) fn text(variant: usize, bytes: usize) -> &'static str {
    static LETTERS: LazyLock<String> = LazyLock::new(|| {
        let letters = SmallRng::seed_from_u64(1).sample_iter(Alphanumeric);
        String::from_iter(letters.take(VARIANTS + HUGE_BYTES).map(char::from))
    });
    &LETTERS[variant..][..bytes]
}

fn vector(variant: usize) -> &'static [u8] {
    static FLOATS: LazyLock<Vec<u8>> = LazyLock::new(|| {
        let floats = SmallRng::seed_from_u64(1).random_iter::<f32>();
        let floats = floats.take(VARIANTS + VECTOR_BYTES);
        Vec::from_iter(floats.flat_map(|float| (float - 0.5).to_le_bytes()))
    });
    &FLOATS[variant * size_of::<f32>()..][..VECTOR_BYTES]
}

/// Encodes a request whose arguments are the words of `line`, and then `value`.
pub(crate) fn command_with(line: &str, value: &str) -> Vec<u8> {
    request(&Vec::from_iter(line.split(' ').chain([value])))
}
