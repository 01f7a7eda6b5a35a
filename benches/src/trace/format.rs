//! Reads Dovetail's own format of traces, `NAME.dvt`.
//!
//! All numbers are little-endian. The header has 32 bytes: `DVTRACE1`, the number of requests, the
//! number of keys, and the total size of all keys' objects. Each request has 20 bytes: key (8),
//! size (4), seconds since the first request (4), 0 for a read or 1 for a write (1), zeros (3).
//! Keys are numbered in the order of first appearance. Each key has one size; all sizes are 1 if
//! the source has none. The reader checks every value.

use std::fmt;
use std::io::{self, Read};

use super::Trace;

const MAGIC: &[u8; 8] = b"DVTRACE1";
const HEADER: usize = 32;
const RECORD: usize = 20;
/// The most requests for which memory is reserved before they are read.
const MAX_RESERVED: u64 = 1 << 20;

/// Why a file is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TraceError {
    /// The file cannot be read. Holds the reason.
    Read(String),
    /// The file is shorter than the header. Holds its length in bytes.
    Header(usize),
    /// The file does not begin with `DVTRACE1`. Holds its first bytes.
    Magic([u8; 8]),
    /// The header has an impossible number of requests or keys.
    TooMany(u64),
    /// The file ends before the last record.
    Truncated {
        /// Complete records in the file.
        found: u64,
        /// Records according to the header.
        announced: u64,
    },
    /// There are bytes after the last record. Holds the number of records according to the header.
    ExtraData(u64),
    /// A key is new but does not have the next free number.
    Key {
        /// The record, from 0.
        record: u64,
        /// The key.
        key: u64,
        /// The next free number.
        next: usize,
    },
    /// The size of a key is 0 or differs from its earlier size.
    Size {
        /// The record, from 0.
        record: u64,
        /// The key.
        key: u64,
        /// The size in this record.
        size: u32,
    },
    /// The time of a record is earlier than that of the record before. Holds the record, from 0.
    Time(u64),
    /// A record is neither a read nor a write, or its last bytes are not zero. Holds the record,
    /// from 0.
    Operation(u64),
    /// The keys and bytes in the header do not match the records.
    WrongTotals {
        /// Keys and bytes according to the header.
        announced: (u64, u64),
        /// Keys and bytes of the records.
        found: (u64, u64),
    },
}

impl fmt::Display for TraceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(text) => f.write_str(text),
            Self::Header(bytes) => {
                write!(f, "has only {bytes} bytes; the header alone takes {HEADER}")
            }
            Self::Magic(magic) => {
                let magic = magic.escape_ascii();
                write!(
                    f,
                    "is not a trace: it begins with '{magic}' instead of 'DVTRACE1'"
                )
            }
            Self::TooMany(count) => write!(
                f,
                "has an impossible number of requests or keys in its header: {count}"
            ),
            Self::Truncated { found, announced } => {
                write!(f, "ends after {found} of {announced} records")
            }
            Self::ExtraData(announced) => write!(
                f,
                "has more data than the {announced} records of its header"
            ),
            Self::Key { record, key, next } => write!(
                f,
                "record {record} has the new key {key}, but the next new key must be {next}"
            ),
            Self::Size { record, key, size } => write!(
                f,
                "record {record} gives key {key} the size {size}, which is 0 or differs from its earlier size"
            ),
            Self::Time(record) => write!(
                f,
                "record {record} has an earlier time than the record before"
            ),
            Self::Operation(record) => write!(f, "record {record} is neither a read nor a write"),
            Self::WrongTotals { announced, found } => write!(
                f,
                "has {} keys of {} bytes in its header, but its records have {} keys of {} bytes",
                announced.0, announced.1, found.0, found.1
            ),
        }
    }
}

impl std::error::Error for TraceError {}

/// Reads an uncompressed trace.
///
/// # Errors
/// If the data are damaged.
pub(crate) fn parse(name: &str, reader: &mut dyn Read) -> Result<Trace, TraceError> {
    let mut header = [0; HEADER];
    let length = fill(reader, &mut header)?;
    if length < HEADER {
        return Err(TraceError::Header(length));
    }
    let [magic, requests, keys, bytes] = [0, 8, 16, 24].map(|at| field(&header, at));
    if magic.to_le_bytes() != *MAGIC {
        return Err(TraceError::Magic(magic.to_le_bytes()));
    }
    if let Some(&count) = [requests, keys]
        .iter()
        .find(|&&count| count >= u64::from(u32::MAX))
    {
        return Err(TraceError::TooMany(count));
    }
    let mut trace = Trace {
        name: name.to_owned(),
        keys: Vec::with_capacity(usize::try_from(requests.min(MAX_RESERVED)).unwrap_or(0)),
        sizes: Vec::new(),
    };
    let (mut record, mut time) = ([0; RECORD], 0);
    for index in 0..requests {
        if fill(reader, &mut record)? < RECORD {
            return Err(TraceError::Truncated {
                found: index,
                announced: requests,
            });
        }
        add_record(&mut trace, index, &record)?;
        let own = field(&record, 8) >> 32;
        if own < time {
            return Err(TraceError::Time(index));
        }
        time = own;
    }
    if fill(reader, &mut [0])? > 0 {
        return Err(TraceError::ExtraData(requests));
    }
    let (announced, found) = ((keys, bytes), (trace.distinct() as u64, trace.footprint()));
    if announced == found {
        Ok(trace)
    } else {
        Err(TraceError::WrongTotals { announced, found })
    }
}

/// Checks a record and adds it to the trace.
fn add_record(trace: &mut Trace, record: u64, bytes: &[u8; RECORD]) -> Result<(), TraceError> {
    let key = field(bytes, 0);
    let size = u32::try_from(field(bytes, 8) & u64::from(u32::MAX)).unwrap_or(0);
    let next = trace.sizes.len();
    let (Ok(own), true) = (u32::try_from(key), key <= next as u64) else {
        return Err(TraceError::Key { record, key, next });
    };
    if key == next as u64 {
        trace.sizes.push(size);
    }
    if size == 0 || trace.size(own) != size {
        return Err(TraceError::Size { record, key, size });
    }
    if bytes[16] > 1 || bytes[17..] != [0; 3] {
        return Err(TraceError::Operation(record));
    }
    trace.keys.push(own);
    Ok(())
}

/// Reads eight bytes as a number.
pub(super) fn field(bytes: &[u8], at: usize) -> u64 {
    let mut number = [0; 8];
    number.copy_from_slice(&bytes[at..at + 8]);
    u64::from_le_bytes(number)
}

/// Reads until the buffer is full or the input ends. Returns the number of bytes read.
pub(super) fn fill(reader: &mut dyn Read, buffer: &mut [u8]) -> Result<usize, TraceError> {
    let mut length = 0;
    while length < buffer.len() {
        match reader.read(&mut buffer[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(TraceError::Read(error.to_string())),
        }
    }
    Ok(length)
}

/// Encodes a trace. All requests become reads at time 0.
#[cfg(test)]
pub(crate) fn encode(trace: &Trace) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    let head = [
        trace.keys.len() as u64,
        trace.distinct() as u64,
        trace.footprint(),
    ];
    bytes.extend(head.map(u64::to_le_bytes).as_flattened());
    for &key in &trace.keys {
        bytes.extend(u64::from(key).to_le_bytes());
        bytes.extend(trace.size(key).to_le_bytes());
        bytes.extend([0; 8]);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trace() -> Trace {
        let keys = (0..500).map(|at: u32| (at * at) % (at / 3 + 1));
        let mut trace = Trace {
            name: "t".to_owned(),
            ..Trace::default()
        };
        let mut known = std::collections::HashMap::new();
        for key in keys {
            let next = u32::try_from(known.len()).unwrap();
            let dense = *known.entry(key).or_insert(next);
            if dense == next {
                trace.sizes.push(key * 3 + 1);
            }
            trace.keys.push(dense);
        }
        trace
    }

    fn parse_error(bytes: &[u8]) -> TraceError {
        parse("t", &mut &*bytes).unwrap_err()
    }

    #[test]
    fn written_trace_is_read_back() {
        let bytes = encode(&trace());
        assert_eq!(parse("t", &mut bytes.as_slice()), Ok(trace()));
    }

    #[test]
    fn each_kind_of_damage_gets_its_own_error() {
        let good = encode(&trace());
        let with = |at: usize, byte: u8| {
            let mut bytes = good.clone();
            bytes[at] = byte;
            parse_error(&bytes)
        };
        let second = HEADER + RECORD;
        assert_eq!(parse_error(&good[..31]), TraceError::Header(31));
        assert!(matches!(with(0, b'X'), TraceError::Magic(_)));
        assert!(matches!(with(15, 1), TraceError::TooMany(_)));
        assert_eq!(with(8, 0), TraceError::ExtraData(256));
        assert_eq!(
            parse_error(&good[..good.len() - 1]),
            TraceError::Truncated {
                found: 499,
                announced: 500
            }
        );
        assert!(matches!(with(16, 0), TraceError::WrongTotals { .. }));
        assert!(matches!(with(24, 0), TraceError::WrongTotals { .. }));
        assert!(matches!(
            with(second, 9),
            TraceError::Key {
                record: 1,
                key: 9,
                ..
            }
        ));
        assert!(matches!(
            with(second + 7, 9),
            TraceError::Key { record: 1, .. }
        ));
        assert!(matches!(
            with(second + 8, 0),
            TraceError::Size {
                record: 1,
                size: 0,
                ..
            }
        ));
        assert!(matches!(
            with(good.len() - 12, 0),
            TraceError::Size { record: 499, .. }
        ));
        assert_eq!(with(second + 12, 1), TraceError::Time(2));
        assert_eq!(with(second + 16, 2), TraceError::Operation(1));
        assert_eq!(with(second + 19, 2), TraceError::Operation(1));
        let long = [good.as_slice(), b"x"].concat();
        assert_eq!(parse_error(&long), TraceError::ExtraData(500));
    }

    #[test]
    fn errors_contain_the_details() {
        for (error, text) in [
            (TraceError::Magic(*b"\x00BADXXXX"), "'\\x00BADXXXX'"),
            (
                TraceError::Truncated {
                    found: 3,
                    announced: 9,
                },
                "3 of 9",
            ),
        ] {
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
