//! The shapes of data: many keys, large values, and one huge value of each type that both servers have.

use std::sync::LazyLock;

use anyhow::{Result, ensure};
use dovetail_tests::value::request;
use dovetail_tests::{Client, Value};
use rand::distr::Alphanumeric;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

/// The filling is a series of pipelines. Together, they have enough data for the quarter in the guide's rule to count.
const BATCHES: usize = 160;
const BATCH_BYTES: usize = 800_000;

/// How many elements are read back.
const SAMPLES: usize = 16;
/// A prime, whose multiples spread over any range.
const STRIDE: usize = 7919;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    /// Many small strings.
    Keys,
    /// Strings of 800 KB.
    Pages,
    /// One string, which has its full length from the first write on.
    Bitmap,
    /// One string, which becomes longer with each write.
    GrowingString,
    List,
    Hash,
    Set,
    SortedSet,
    Stream,
    Array,
    VectorSet,
}

pub(crate) const SHAPES: [(&str, Shape); 11] = [
    ("keys", Shape::Keys),
    ("pages", Shape::Pages),
    ("bitmap", Shape::Bitmap),
    ("growing-string", Shape::GrowingString),
    ("list", Shape::List),
    ("hash", Shape::Hash),
    ("set", Shape::Set),
    ("zset", Shape::SortedSet),
    ("stream", Shape::Stream),
    ("array", Shape::Array),
    ("vector-set", Shape::VectorSet),
];

/// What a server shows of its data. The small writes do not change it, unless one is lost or applied twice.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) len: i64,
    pub(crate) samples: Vec<Value>,
}

/// The requests that fill a server. They are encoded once, because this program is not optimized.
pub(crate) struct Filling {
    pub(crate) batches: Vec<Vec<u8>>,
    pub(crate) requests_per_batch: usize,
}

impl Shape {
    fn element_bytes(self) -> usize {
        match self {
            Self::Pages => BATCH_BYTES,
            // A vector set has its bytes in few, long attributes, because a large graph takes long to build.
            Self::Bitmap | Self::GrowingString | Self::VectorSet => 8000,
            _ => 800,
        }
    }

    fn elements(self) -> usize {
        BATCHES * BATCH_BYTES / self.element_bytes()
    }

    pub(crate) fn filling(self) -> Filling {
        let requests_per_batch = self.elements() / BATCHES;
        let batch = |nth: usize| {
            let elements = (nth * requests_per_batch..).take(requests_per_batch);
            Vec::from_iter(elements.map(|nth| self.add(nth, &self.element(nth)))).concat()
        };
        Filling {
            batches: (0..BATCHES).map(batch).collect(),
            requests_per_batch,
        }
    }

    /// A text that no other element has, and that does not compress.
    fn element(self, nth: usize) -> String {
        const VARIANTS: usize = 1 << 20;
        static LETTERS: LazyLock<String> = LazyLock::new(|| {
            let letters = SmallRng::seed_from_u64(1).sample_iter(Alphanumeric);
            String::from_iter(letters.take(VARIANTS + BATCH_BYTES).map(char::from))
        });
        LETTERS[nth * STRIDE % VARIANTS..][..self.element_bytes()].to_owned()
    }

    /// The key and the offset of an element, if the data are strings.
    fn place_in_string(self, nth: usize) -> Option<(String, usize)> {
        let huge = |position: usize| Some(("k".to_owned(), position * self.element_bytes()));
        match self {
            Self::Keys | Self::Pages => Some((format!("item:{nth}"), 0)),
            Self::Bitmap => huge(self.elements() - 1 - nth),
            Self::GrowingString => huge(nth),
            _ => None,
        }
    }

    /// The request that adds `text` as the element `nth`.
    fn add(self, nth: usize, text: &str) -> Vec<u8> {
        let line = match self {
            Self::Keys | Self::Pages => format!("SET item:{nth}"),
            Self::Bitmap | Self::GrowingString => return self.overwrite(nth, text),
            Self::List => "RPUSH k".to_owned(),
            Self::Hash => format!("HSET k item:{nth}"),
            Self::Set => "SADD k".to_owned(),
            Self::SortedSet => format!("ZADD k {nth}"),
            Self::Stream => format!("XADD k {nth}-1 body"),
            Self::Array => format!("ARSET k {nth}"),
            Self::VectorSet => {
                let vector = format!("VALUES 3 {} {} 50", nth % 97, nth % 101);
                let line = format!("VADD k {vector} item:{nth} M 4 EF 8 SETATTR");
                return command_with(&line, &format!(r#"{{"body":"{text}"}}"#));
            }
        };
        command_with(&line, text)
    }

    fn overwrite(self, nth: usize, text: &str) -> Vec<u8> {
        let (key, offset) = self.place_in_string(nth).expect("the data are strings");
        command_with(&format!("SETRANGE {key} {offset}"), text)
    }

    fn is_collection(self) -> bool {
        self.place_in_string(0).is_none()
    }

    /// The small write `nth`. It adds a short element to a collection, or changes the first byte of an element in a string.
    pub(crate) fn small_write(self, nth: usize) -> Vec<u8> {
        if self.is_collection() {
            self.add(self.elements() + nth, &format!("write:{nth}"))
        } else {
            self.overwrite(nth * STRIDE % self.elements(), "!")
        }
    }

    /// A request whose reply depends on the element `nth`, but not on the small writes.
    fn read(self, nth: usize) -> String {
        match self {
            Self::Keys | Self::Pages | Self::Bitmap | Self::GrowingString => {
                let (key, offset) = self.place_in_string(nth).expect("the data are strings");
                format!("GETRANGE {key} {} {}", offset + 1, offset + 100)
            }
            Self::List => format!("LINDEX k {nth}"),
            Self::Hash => format!("HGET k item:{nth}"),
            Self::Set => format!("SISMEMBER k {}", self.element(nth)),
            Self::SortedSet => format!("ZSCORE k {}", self.element(nth)),
            Self::Stream => format!("XRANGE k {nth}-1 {nth}-1"),
            Self::Array => format!("ARGET k {nth}"),
            Self::VectorSet => format!("VGETATTR k item:{nth}"),
        }
    }

    /// Reads the data of a server that has got so many `small_writes` since its filling.
    pub(crate) fn fingerprint(
        self,
        client: &mut Client,
        small_writes: usize,
    ) -> Result<Fingerprint> {
        let len = client.say(match self {
            Self::Keys | Self::Pages => "DBSIZE",
            Self::Bitmap | Self::GrowingString => "STRLEN k",
            Self::List => "LLEN k",
            Self::Hash => "HLEN k",
            Self::Set => "SCARD k",
            Self::SortedSet => "ZCARD k",
            Self::Stream => "XLEN k",
            Self::Array => "ARCOUNT k",
            Self::VectorSet => "VCARD k",
        })?;
        let added = if self.is_collection() {
            small_writes
        } else {
            0
        };
        let filled = len.integer().unwrap_or(0) - i64::try_from(added)?;
        ensure!(
            filled >= i64::try_from(self.elements())?,
            "data are missing: the length is {len}, after {added} small additions"
        );

        let last = self.elements() - 1;
        let sample = |nth| client.say(&self.read(last * nth / (SAMPLES - 1)));
        Ok(Fingerprint {
            len: filled,
            samples: (0..SAMPLES).map(sample).collect::<Result<_>>()?,
        })
    }
}

/// Encodes a request whose arguments are the words of `line`, and then `value`.
pub(crate) fn command_with(line: &str, value: &str) -> Vec<u8> {
    request(&Vec::from_iter(line.split(' ').chain([value])))
}
