//! Reads Dovetail's own format of traces, `NAME.dvt`.
//!
//! All numbers are little-endian. The header has 32 bytes: `DVTRACE1`, the number of requests, the
//! number of keys, and the total size of their objects. Each request has 20 bytes: key (8),
//! size (4), seconds since the first request (4), 0 for a read or 1 for a write (1), zeros (3).
//! Keys are numbered in the order of first appearance. Each key has one size; all sizes are 1 if
//! the source has none. The reader checks every value.

use std::io::{self, Read};

use anyhow::{Result, ensure};

use super::binary::u64_at;
use super::builder::Builder;

pub(super) const MAGIC: &[u8; 8] = b"DVTRACE1";
const NAME: &str = "dvt";
const HEADER: usize = 32;
const RECORD: usize = 20;

/// Reads an uncompressed trace. Returns the name of the format. An error says what is damaged.
pub(super) fn parse(reader: &mut dyn Read, all: &mut Builder) -> Result<String> {
    let mut header = [0; HEADER];
    let length = fill(reader, &mut header)?;
    ensure!(
        length == HEADER,
        "has only {length} bytes; the header alone takes {HEADER}"
    );
    let magic = header[..MAGIC.len()].escape_ascii();
    ensure!(
        header.starts_with(MAGIC),
        "is not a trace: it begins with '{magic}' instead of 'DVTRACE1'"
    );

    let [requests, keys, bytes] = [8, 16, 24].map(|at| u64_at(&header, at));
    let largest = requests.max(keys);
    ensure!(
        largest < u64::from(u32::MAX),
        "has an impossible number of requests or keys in its header: {largest}"
    );

    let mut sizes = Vec::new();
    let mut record = [0; RECORD];
    let mut time = 0;
    for index in 0..requests {
        if all.is_full() {
            return Ok(NAME.to_owned());
        }
        ensure!(
            fill(reader, &mut record)? == RECORD,
            "ends after {index} of {requests} records"
        );
        let (key, size) = checked(&mut sizes, index, &record)?;
        let earlier = std::mem::replace(&mut time, u64_at(&record, 8) >> 32);
        all.set_time(time);
        all.add_access(key, size)?;
        ensure!(
            earlier <= time,
            "record {index} has an earlier time than the record before"
        );
    }

    ensure!(
        fill(reader, &mut [0])? == 0,
        "has more data than the {requests} records of its header"
    );
    let found_keys = sizes.len() as u64;
    let found_bytes = sizes.iter().copied().map(u64::from).sum();
    ensure!(
        (keys, bytes) == (found_keys, found_bytes),
        "has {keys} keys of {bytes} bytes in its header, but its records have {found_keys} keys of {found_bytes} bytes"
    );
    Ok(NAME.to_owned())
}

/// The key and the size of a record, if it is valid. `sizes` has the size of each key so far.
fn checked(sizes: &mut Vec<u32>, record: u64, bytes: &[u8; RECORD]) -> Result<(u64, u32)> {
    let key = u64_at(bytes, 0);
    let next = sizes.len() as u64;
    ensure!(
        key <= next,
        "record {record} has the new key {key}, but the next new key must be {next}"
    );

    let size = u32::try_from(u64_at(bytes, 8) & u64::from(u32::MAX))?;
    if key == next {
        sizes.push(size);
    }
    ensure!(
        size > 0 && sizes[usize::try_from(key)?] == size,
        "record {record} gives key {key} the size {size}, which is 0 or differs from its earlier size"
    );
    ensure!(
        bytes[16] <= 1 && bytes[17..] == [0; 3],
        "record {record} is neither a read nor a write"
    );
    Ok((key, size))
}

/// Reads until the buffer is full or the input ends. Returns the number of bytes read.
pub(super) fn fill(reader: &mut dyn Read, buffer: &mut [u8]) -> io::Result<usize> {
    let mut length = 0;
    while length < buffer.len() {
        match reader.read(&mut buffer[length..]) {
            Ok(0) => break,
            Ok(more) => length += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(length)
}

/// Encodes a trace. All requests become reads at time 0.
#[cfg(test)]
pub(crate) fn encode(trace: &super::Trace) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    let head = [
        trace.stats.requests as u64,
        trace.distinct() as u64,
        trace.footprint(),
    ];
    bytes.extend(head.map(u64::to_le_bytes).as_flattened());
    for request in trace.requests() {
        bytes.extend(u64::from(request.key).to_le_bytes());
        bytes.extend(request.size.to_le_bytes());
        bytes.extend([0; 8]);
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Trace;

    fn trace() -> Trace {
        let keys = (0..500).map(|at: u32| (at * at) % (at / 3 + 1));
        let sizes = (0..500).map(|key| key * 3 + 1);
        Trace::of(&Vec::from_iter(keys), &Vec::from_iter(sizes))
    }

    fn read(mut bytes: &[u8]) -> Result<Trace> {
        Trace::parsed(|all| parse(&mut bytes, all))
    }

    #[test]
    fn written_trace_is_read_back() {
        let bytes = encode(&trace());
        assert_eq!(read(&bytes).unwrap().requests(), trace().requests());
    }

    #[test]
    fn each_kind_of_damage_gets_its_own_error() {
        let good = encode(&trace());
        let with = |at: usize, byte: u8| [&good[..at], &[byte], &good[at + 1..]].concat();
        let second = HEADER + RECORD;
        let end = good.len();
        for (bytes, part) in [
            (good[..31].to_vec(), "has only 31 bytes"),
            (with(0, 0), "it begins with '\\x00VTRACE1'"),
            (with(15, 1), "an impossible number"),
            (with(8, 0), "more data than the 256 records"),
            (good[..end - 1].to_vec(), "ends after 499 of 500"),
            (with(16, 0), "but its records have"),
            (with(24, 0), "but its records have"),
            (with(second, 9), "record 1 has the new key 9,"),
            (with(second + 7, 9), "record 1 has the new key"),
            (with(second + 8, 0), "the size 0,"),
            (with(end - 12, 0), "record 499 gives key"),
            (with(second + 12, 1), "record 2 has an earlier time"),
            (with(second + 16, 2), "record 1 is neither"),
            (with(second + 19, 2), "record 1 is neither"),
            ([&good[..], b"x"].concat(), "more data than the 500"),
        ] {
            let error = read(&bytes).unwrap_err().to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
