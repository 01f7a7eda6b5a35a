//! Reads the binary formats of libCacheSim and its collections of traces: oracleGeneral, lcs and vscsi.
//!
//! All numbers are little-endian. Only times, keys and sizes are used, and each request is a read, as in libCacheSim. Each
//! reader checks a field of every record, so that a file in another format is refused.

use std::io::Read;

use anyhow::{Context as _, Result, bail, ensure};

use super::builder::Builder;
use super::format::fill;

/// The number of records that are read at a time.
const BLOCK_RECORDS: usize = 8192;

/// The first and the last eight bytes of the header of an lcs file.
pub(super) const LCS_MAGIC: [u8; 8] = 0x1234_5678_9abc_def0_u64.to_le_bytes();
const LCS_HEADER_BYTES: usize = 8192;

/// The `N` bytes at an offset. With `copy_from_slice`, a release build can call `memcpy` for each number.
#[inline(always)]
fn bytes_at<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..]
        .first_chunk()
        .expect("the record has this field")
}

#[inline]
pub(super) fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(bytes_at(bytes, at))
}

#[inline]
pub(super) fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes_at(bytes, at))
}

struct Access {
    seconds: u64,
    key: u64,
    size: u32,
}

impl Access {
    #[inline(always)]
    fn of_oracle_general(record: &[u8]) -> Self {
        Self {
            seconds: u32_at(record, 0).into(),
            key: u64_at(record, 4),
            size: u32_at(record, 12),
        }
    }
}

/// Reads records of 24 bytes: time (4), key (8), size (4), and the position of the key's next request (8). Returns a
/// description of the format, as all readers do.
pub(super) fn oracle_general(reader: &mut dyn Read, all: &mut Builder) -> Result<String> {
    let read = records(reader, 24, all, |record| {
        check_next_request(u64_at(record, 16))?;
        Ok(Access::of_oracle_general(record))
    });
    read.context("cannot be read as oracleGeneral")?;
    Ok("oracleGeneral, with keys from obj_id and sizes from obj_size".to_owned())
}

/// Reads a header, and records that begin like those of oracleGeneral. Version 2 adds an operation and a tenant. Version
/// 3 widens the size to 8 bytes and adds a TTL. Versions 4 to 8 append 1, 2, 4, 8 and 16 features of 4 bytes.
pub(super) fn lcs(reader: &mut dyn Read, all: &mut Builder) -> Result<String> {
    let mut header = vec![0; LCS_HEADER_BYTES];
    fill(reader, &mut header)?;
    ensure!(
        header.starts_with(&LCS_MAGIC) && header.ends_with(&LCS_MAGIC),
        "does not have the header of an lcs file"
    );
    let version = u64_at(&header, 8);
    let (record_bytes, next_request_at) = match version {
        1 => (24, 16),
        2 => (28, 20),
        3 => (36, 28),
        4..=8 => (36 + (4 << (version - 4)), 28),
        _ => bail!(
            "has version {version} of the lcs format, and only versions 1 to 8 can be read: convert it to oracleGeneral \
             with libCacheSim"
        ),
    };

    let read = records(reader, record_bytes, all, |record| {
        check_next_request(u64_at(record, next_request_at))?;
        ensure!(
            version < 3 || u32_at(record, 16) == 0,
            "its size is negative, or 4 GiB or more"
        );
        Ok(Access::of_oracle_general(record))
    });
    let found = read.with_context(|| format!("cannot be read as lcs version {version}"))?;

    let announced = u64_at(&header, 24);
    ensure!(
        found == announced || (all.is_full() && found < announced),
        "has {found} requests, but its header announces {announced}"
    );
    Ok(format!(
        "lcs version {version}, with keys from obj_id and sizes from obj_size"
    ))
}

/// Reads the block traces of VMware's `vscsiStats`. `head` has the first bytes of the file.
pub(super) fn vscsi(head: &[u8], reader: &mut dyn Read, all: &mut Builder) -> Result<String> {
    // Each record has its version in one byte. Both versions have the block number at offset 16, and then microseconds.
    let (version, version_at, size_at, record_bytes) = match (head.get(15), head.get(3)) {
        (Some(1), _) => (1, 15, 4, 32),
        (_, Some(2)) => (2, 3, 8, 40),
        _ => bail!("does not begin with a record of vscsi version 1 or 2"),
    };

    let read = records(reader, record_bytes, all, |record| {
        ensure!(record[version_at] == version, "it has another version");
        Ok(Access {
            seconds: u64_at(record, 24) / 1_000_000,
            key: u64_at(record, 16),
            size: u32_at(record, size_at),
        })
    });
    read.with_context(|| format!("cannot be read as vscsi version {version}"))?;
    Ok(format!(
        "vscsi version {version}, with keys from the block number and sizes from the transfer length"
    ))
}

/// A negative position and `i64::MAX` mean "never requested again".
#[inline(always)]
fn check_next_request(position: u64) -> Result<()> {
    let position = position.cast_signed();
    let is_plausible = (position == i64::MAX) | (position.unsigned_abs() < 1 << 48);
    // The braces make a copy, so that the loop need not keep `position` in memory.
    ensure!(is_plausible, "its next request would be at {}", {
        position
    });
    Ok(())
}

/// Adds records until the input ends or `all` is full. Returns the number of records.
fn records(
    reader: &mut dyn Read,
    record_bytes: usize,
    all: &mut Builder,
    parse: impl Fn(&[u8]) -> Result<Access>,
) -> Result<u64> {
    let mut block = vec![0; BLOCK_RECORDS * record_bytes];
    let mut count = 0;
    loop {
        let length = fill(reader, &mut block)?;
        let mut records = block[..length].chunks_exact(record_bytes);
        for record in &mut records {
            if all.is_full() {
                return Ok(count);
            }
            // `with_context` can cost a call for each record.
            match parse(record) {
                Ok(Access { seconds, key, size }) => {
                    all.set_time(seconds);
                    all.add_access(key, size)?;
                }
                Err(error) => return Err(error.context(format!("record {count}"))),
            }
            count += 1;
        }

        ensure!(
            records.remainder().is_empty() || all.is_full(),
            "ends within record {count}, which should have {record_bytes} bytes"
        );
        if length < block.len() {
            return Ok(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Trace;

    /// Keys and sizes. The first key changes its size, and the request of size 0 is skipped.
    const REQUESTS: [(u64, u32); 4] = [(7, 500), (7 + (1 << 56), 70_000), (9, 0), (7, 9)];
    const EXPECTED: [(u32, u32); 3] = [(0, 500), (1, 70_000), (0, 9)];

    type Reader = fn(&mut dyn Read, &mut Builder) -> Result<String>;

    fn read(reader: Reader, mut bytes: &[u8]) -> Result<Vec<(u32, u32)>, String> {
        let trace = Trace::parsed(|all| reader(&mut bytes, all));
        let trace = trace.map_err(|error| format!("{error:#}"))?;
        Ok(trace.keys_and_sizes())
    }

    /// Records of `length` bytes that have the key and the size at these offsets, and zeros elsewhere.
    fn encoded(length: usize, key_at: usize, size_at: usize) -> [Vec<u8>; 4] {
        REQUESTS.map(|(key, size)| {
            let mut record = vec![0; length];
            record[key_at..][..8].copy_from_slice(&key.to_le_bytes());
            record[size_at..][..4].copy_from_slice(&size.to_le_bytes());
            record
        })
    }

    fn lcs_file(version: u8, record_bytes: usize) -> Vec<u8> {
        let mut header = [&LCS_MAGIC[..], &[0; LCS_HEADER_BYTES - 16], &LCS_MAGIC].concat();
        (header[8], header[24]) = (version, 4);
        [header, encoded(record_bytes, 4, 12).concat()].concat()
    }

    #[test]
    fn records_of_oracle_general_are_read_and_other_data_refused() {
        let mut records = encoded(24, 4, 12);
        for (record, next) in records.iter_mut().zip([4, -1, -2, i64::MAX]) {
            record[16..].copy_from_slice(&next.to_le_bytes());
        }
        let bytes = records.concat();
        assert_eq!(read(oracle_general, &bytes).unwrap(), EXPECTED);

        let error = |bytes: &[u8]| read(oracle_general, bytes).unwrap_err();
        assert!(error(&bytes[..50]).contains("ends within record 2"));
        assert!(error(&[b'x'; 48]).starts_with("cannot be read as oracleGeneral: record 0"));
    }

    #[test]
    fn times_are_read_in_seconds() {
        let (mut general, mut blocks) = (encoded(24, 4, 12), encoded(32, 16, 4));
        for (index, seconds) in [50_u32, 51, 52, 59].into_iter().enumerate() {
            general[index][..4].copy_from_slice(&seconds.to_le_bytes());
            blocks[index][24..].copy_from_slice(&(u64::from(seconds) * 1_000_000).to_le_bytes());
            blocks[index][15] = 1;
        }

        let (general, blocks) = (general.concat(), blocks.concat());
        for trace in [
            Trace::parsed(|all| oracle_general(&mut &general[..], all)),
            Trace::parsed(|all| vscsi(&blocks, &mut &blocks[..], all)),
        ] {
            let timeline = trace.unwrap().timeline;
            assert_eq!(
                (timeline.seconds(), timeline.requests_within(5).unwrap()),
                (9, 2)
            );
        }
    }

    #[test]
    fn each_version_of_lcs_is_read_or_refused_by_name() {
        // The lengths of the records that libCacheSim 0.3.5 writes.
        for (version, record_bytes) in (1..).zip([24, 28, 36, 40, 44, 52, 68, 100]) {
            assert_eq!(
                read(lcs, &lcs_file(version, record_bytes)).unwrap(),
                EXPECTED
            );
        }

        let error = |bytes: &[u8]| read(lcs, bytes).unwrap_err();
        let file = lcs_file(1, 24);
        assert!(error(&lcs_file(9, 24)).starts_with("has version 9"));
        assert!(error(&file[..100]).starts_with("does not have the header"));
        assert_eq!(
            error(&file[..file.len() - 24]),
            "has 3 requests, but its header announces 4"
        );
    }

    #[test]
    fn both_versions_of_vscsi_are_read_and_each_record_is_checked() {
        for (version, version_at, size_at, length) in [(1, 15, 4, 32), (2, 3, 8, 40)] {
            let mut records = encoded(length, 16, size_at);
            records
                .iter_mut()
                .for_each(|record| record[version_at] = version);
            let read = |bytes: Vec<u8>| Trace::parsed(|all| vscsi(&bytes, &mut &bytes[..], all));
            assert_eq!(read(records.concat()).unwrap().keys_and_sizes(), EXPECTED);

            records[3][version_at] = 0;
            let error = format!("{:#}", read(records.concat()).unwrap_err());
            assert!(
                error.ends_with("record 3: it has another version"),
                "{error}"
            );
        }
    }
}
