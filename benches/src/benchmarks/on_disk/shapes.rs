//! The kinds of data, and the requests that load, read and change their elements.

use dovetail_testkit::Value;
use dovetail_testkit::value::write_request;
use rand::rngs::SmallRng;
use rand::{Rng as _, SeedableRng as _};

use crate::load::key_name;

/// The number of elements that one request loads into a hash, a sorted set or a timeline.
const LOADED_TOGETHER: u32 = 500;
/// Multiplying by this prime scatters the order of keys and of scores.
const SCATTER: u64 = 15_485_863;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    String,
    Hash,
    SortedSet,
    /// One long list that grows at its tail.
    List,
    /// Lists that grow at their heads.
    Timeline,
    Stream,
    /// A sparse bitmap. An element is a stretch of bytes, of which the first bit is set.
    Bitmap,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Shape {
    pub(super) kind: Type,
    /// The bytes of an element's key, field or score.
    name_bytes: u32,
    /// The bytes of a value or a member.
    value_bytes: u32,
    /// The default size of the data, as a multiple of `maxmemory`.
    pub(super) times: f64,
    /// The number of elements in each key, if the parameter `length` does not apply.
    length: Option<u32>,
}

impl Shape {
    const fn with_length(mut self, length: u32) -> Self {
        self.length = Some(length);
        self
    }
}

const fn shape(kind: Type, name_bytes: u32, value_bytes: u32, times: f64) -> Shape {
    Shape {
        kind,
        name_bytes,
        value_bytes,
        times,
        length: None,
    }
}

pub(super) const SHAPES: &[(&str, Shape)] = &[
    ("strings", shape(Type::String, 16, 1000, 8.0)),
    ("small", shape(Type::String, 16, 100, 4.0)),
    ("hashes", shape(Type::Hash, 8, 100, 1.25)),
    ("sorted-sets", shape(Type::SortedSet, 8, 36, 1.0)),
    ("list", shape(Type::List, 0, 1000, 3.0)),
    ("stream", shape(Type::Stream, 0, 1000, 3.0)),
    ("cold-hashes", shape(Type::Hash, 8, 200, 10.0)),
    ("cold-sorted-sets", shape(Type::SortedSet, 8, 400, 10.0)),
    (
        "medium-hashes",
        shape(Type::Hash, 8, 100, 10.0).with_length(800),
    ),
    (
        "medium-lists",
        shape(Type::Timeline, 0, 200, 10.0).with_length(400),
    ),
    (
        "bitmaps",
        shape(Type::Bitmap, 0, 4096, 10.0).with_length(1500),
    ),
];

/// Data of one shape. Their elements are numbered across all keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Data {
    pub(super) shape: Shape,
    pub(super) elements: u32,
    /// The number of elements in each key.
    length: u32,
}

impl Data {
    /// About `bytes` of data. A hash or a sorted set has `length` elements.
    pub(super) fn new(shape: Shape, bytes: f64, length: u32) -> Self {
        let wanted = bytes / f64::from(shape.name_bytes + shape.value_bytes);
        let wanted = crate::parameters::rounded_down(wanted).max(2);
        let length = match shape.kind {
            Type::String => 1,
            Type::Hash | Type::SortedSet | Type::Timeline | Type::Bitmap => {
                shape.length.unwrap_or(length).min(wanted)
            }
            Type::List | Type::Stream => wanted,
        };
        Self {
            shape,
            elements: wanted / length * length,
            length,
        }
    }

    pub(super) fn bytes(self) -> f64 {
        f64::from(self.elements) * f64::from(self.shape.name_bytes + self.shape.value_bytes)
    }

    /// The number of requests that load all elements.
    pub(super) fn loads(self) -> u32 {
        match self.shape.kind {
            Type::Hash | Type::SortedSet | Type::Timeline => {
                self.elements / self.length * self.length.div_ceil(LOADED_TOGETHER)
            }
            _ => self.elements,
        }
    }

    /// Appends the request with this number among [`Self::loads`].
    pub(super) fn load(self, number: u32, out: &mut Vec<u8>) {
        let (first, count) = match self.shape.kind {
            Type::String => (scattered(number, self.elements), 1),
            Type::List | Type::Stream => (number, 1),
            Type::Bitmap => return self.set_bit(number, 0, out),
            Type::Hash | Type::SortedSet | Type::Timeline => {
                let each = self.length.div_ceil(LOADED_TOGETHER);
                let at = number % each * LOADED_TOGETHER;
                let count = LOADED_TOGETHER.min(self.length - at);
                (number / each * self.length + at, count)
            }
        };
        let elements = (first..first + count).map(|element| (element, element));
        self.write(self.key(first), elements, out);
    }

    /// Appends write number `step` after the load. It replaces the value of `element`, or adds an element to its key.
    pub(super) fn change(self, element: u32, step: u32, out: &mut Vec<u8>) {
        let new = self.elements + step;
        let place = match self.shape.kind {
            Type::Bitmap => {
                let bit = 1 + scattered(step, 8 * self.shape.value_bytes - 1);
                return self.set_bit(element, bit, out);
            }
            Type::Stream => new,
            _ => element,
        };
        self.write(self.key(element), [(place, new)].into_iter(), out);
    }

    /// Appends a write that sets this `bit` among those of `element`.
    fn set_bit(self, element: u32, bit: u32, out: &mut Vec<u8>) {
        let offset = (self.first_bit(element) + bit).to_string();
        write_request(&["SETBIT", &self.key(element), &offset, "1"], out);
    }

    const fn first_bit(self, element: u32) -> u32 {
        element % self.length * 8 * self.shape.value_bytes
    }

    /// Appends one write. Each of `elements` is the number of a field, score or id, and the number of a value.
    fn write(self, key: String, elements: impl Iterator<Item = (u32, u32)>, out: &mut Vec<u8>) {
        let command = match self.shape.kind {
            Type::String => "SET",
            Type::Hash => "HSET",
            Type::SortedSet => "ZADD",
            Type::List => "RPUSH",
            Type::Timeline => "LPUSH",
            Type::Stream => "XADD",
            Type::Bitmap => unreachable!("bitmaps are written bit by bit"),
        };
        let mut args: Vec<Vec<u8>> = vec![command.into(), key.into()];
        for (place, value) in elements {
            args.extend(self.place(place).map(String::into_bytes));
            args.extend((self.shape.kind == Type::Stream).then(|| b"v".to_vec()));
            args.push(self.value(value));
        }
        write_request(&args, out);
    }

    /// Appends a read of an element. Returns the right reply, if the element is unchanged.
    pub(super) fn read(self, element: u32, out: &mut Vec<u8>) -> Value {
        let key = self.key(element);
        let place = self.place(element).unwrap_or_default();
        let value = self.value(element);

        match self.shape.kind {
            Type::String => write_request(&["GET", &key], out),
            Type::Hash => write_request(&["HGET", &key, &place], out),
            Type::List => write_request(&["LINDEX", &key, &element.to_string()], out),
            Type::Timeline => {
                let index = format!("-{}", element % self.length + 1);
                write_request(&["LINDEX", &key, &index], out);
            }
            Type::Bitmap => {
                write_request(&["GETBIT", &key, &self.first_bit(element).to_string()], out);
                return Value::Integer(1);
            }
            Type::SortedSet => {
                write_request(&[b"ZSCORE", key.as_bytes(), &value], out);
                return Value::bulk(&place);
            }
            Type::Stream => {
                write_request(&["XRANGE", &key, &place, &place], out);
                let entry = vec![Value::bulk(&place), Value::bulks(&[&b"v"[..], &value])];
                return Value::Array(vec![Value::Array(entry)]);
            }
        }
        Value::Bulk(value)
    }

    fn key(self, element: u32) -> String {
        key_name(element / self.length)
    }

    /// The field, score or id of an element.
    fn place(self, element: u32) -> Option<String> {
        match self.shape.kind {
            Type::String | Type::List | Type::Timeline | Type::Bitmap => None,
            Type::Hash => Some(format!("f{:07}", element % self.length)),
            Type::SortedSet => Some(scattered(element, self.length).to_string()),
            Type::Stream => Some(format!("{}-0", element + 1)),
        }
    }

    /// A member, or a value that is the same random bytes twice.
    fn value(self, number: u32) -> Vec<u8> {
        let bytes = self.shape.value_bytes as usize;
        if self.shape.kind == Type::SortedSet {
            return format!("member-{number:00$}", bytes - "member-".len()).into();
        }
        let mut half = vec![0; bytes / 2];
        SmallRng::seed_from_u64(number.into()).fill_bytes(&mut half);
        half.repeat(2)
    }
}

/// A permutation of the numbers below `count`.
fn scattered(number: u32, count: u32) -> u32 {
    let count = u64::from(count);
    let factor = if count % SCATTER == 0 { 1 } else { SCATTER };
    u32::try_from(u64::from(number) * factor % count).expect("it is below the count")
}
