//! Parses the lines of the traces that Twitter and Meta have published of their caches.
//!
//! Both have operations, sizes and TTLs. An object's size is that of its key plus that of its value. A read without a
//! value has missed in the traced cache, so the size of its object is unknown.

use std::str::FromStr;

use anyhow::{Context as _, Result, bail};
use xxhash_rust::xxh3::xxh3_64;

use super::Op;
use super::builder::Record;

/// The format of a file, with the positions of its columns.
#[derive(Clone, Copy, Debug)]
pub(super) enum Layout {
    /// No header: time, key, key size, value size, client, operation, TTL.
    Twitter,
    /// The `kvcache` traces of CacheLib. Their columns differ from year to year, and a header names them.
    Meta {
        key: usize,
        op: usize,
        size: usize,
        op_count: usize,
        key_size: Option<usize>,
        ttl: Option<usize>,
        op_time: Option<usize>,
    },
}

impl Layout {
    /// Recognizes the format by the cells of the first line.
    pub(super) fn of(cells: &[String]) -> Option<Self> {
        if let [_, _, _, _, _, .., op, _] = cells
            && operation(op.as_bytes()).is_ok()
        {
            return Some(Self::Twitter);
        }
        let column = |name: &str| cells.iter().position(|cell| cell == name);
        Some(Self::Meta {
            key: column("key")?,
            op: column("op")?,
            size: column("size")?,
            op_count: column("op_count")?,
            key_size: column("key_size"),
            ttl: column("ttl"),
            op_time: column("op_time"),
        })
    }

    /// Says how the lines are read.
    pub(super) fn description(self) -> String {
        let (publisher, key, sizes) = match self {
            Self::Twitter => ("Twitter", 1, vec![2, 3]),
            Self::Meta {
                key,
                size,
                key_size,
                ..
            } => ("Meta", key, key_size.into_iter().chain([size]).collect()),
        };
        let sizes: Vec<String> = sizes
            .iter()
            .map(|index| format!("column {}", index + 1))
            .collect();
        format!(
            "{publisher}'s format with operations, with keys from column {} and sizes from {}",
            key + 1,
            sizes.join(" plus ")
        )
    }

    /// The request of a line, and how often it occurs in a row.
    pub(super) fn parse(self, line: &[u8]) -> Result<(Record, u32)> {
        let Self::Meta {
            key,
            op,
            size,
            op_count,
            key_size,
            ttl,
            op_time,
        } = self
        else {
            return Ok((twitter_record(line)?, 1));
        };

        let mut record = record(
            cell(line, key)?,
            cell(line, op)?,
            number(cell_or_zero(line, key_size)?)?,
            number(cell(line, size)?)?,
        )?;
        record.time = number(cell_or_zero(line, op_time)?)?;
        record.ttl = ttl_of(record.op, cell_or_zero(line, ttl)?)?;
        Ok((record, number(cell(line, op_count)?)?))
    }
}

/// The request in a line of Twitter's format.
fn twitter_record(line: &[u8]) -> Result<Record> {
    // A key may contain commas, so the other columns are counted from both ends.
    let mut cells = line.rsplitn(6, is_comma);
    let mut next = || {
        cells
            .next()
            .context("has fewer than the 7 columns of Twitter's format")
    };
    let [ttl, op, _client, size, key_size, rest] =
        [next()?, next()?, next()?, next()?, next()?, next()?];
    let comma = rest.iter().position(is_comma).context("has no key")?;

    let mut record = record(&rest[comma + 1..], op, number(key_size)?, number(size)?)?;
    record.time = number(&rest[..comma])?;
    record.ttl = ttl_of(record.op, ttl)?;
    Ok(record)
}

/// In these formats, only a write sets a TTL.
fn ttl_of(op: Op, cell: &[u8]) -> Result<u32> {
    let ttl = number(cell)?;
    Ok(if op == Op::Get { 0 } else { ttl })
}

const fn is_comma(byte: &u8) -> bool {
    *byte == b','
}

fn cell(line: &[u8], column: usize) -> Result<&[u8]> {
    let cell = line.split(is_comma).nth(column);
    cell.with_context(|| format!("column {} is missing", column + 1))
}

/// Like [`cell`], for a column that not every layout has.
fn cell_or_zero(line: &[u8], column: Option<usize>) -> Result<&[u8]> {
    match column {
        Some(column) => cell(line, column),
        None => Ok(b"0"),
    }
}

/// A record without a time and a TTL.
fn record(key: &[u8], name: &[u8], key_size: u32, value_size: u32) -> Result<Record> {
    let op = operation(name)?;
    let size = match op {
        Op::Get if value_size == 0 => 0,
        Op::Append if matches!(name, b"incr" | b"decr") => 0,
        Op::Append => value_size,
        _ => key_size.saturating_add(value_size).max(1),
    };
    Ok(Record {
        key: xxh3_64(key),
        op,
        size,
        time: 0,
        ttl: 0,
    })
}

fn operation(name: &[u8]) -> Result<Op> {
    Ok(match name {
        b"get" | b"gets" | b"GET" | b"GET_LEASE" => Op::Get,
        b"set" | b"SET" | b"SET_LEASE" => Op::Set,
        b"add" => Op::Add,
        b"replace" | b"cas" => Op::Replace,
        b"append" | b"prepend" | b"incr" | b"decr" => Op::Append,
        b"delete" | b"DELETE" => Op::Delete,
        _ => bail!("'{}' is not a known operation", name.escape_ascii()),
    })
}

fn number<T: FromStr>(cell: &[u8]) -> Result<T> {
    let number = str::from_utf8(cell)
        .ok()
        .and_then(|text| text.trim().parse().ok());
    number.with_context(|| {
        format!(
            "'{}' is not a whole number in the range of its column",
            cell.escape_ascii()
        )
    })
}

#[cfg(test)]
mod tests {
    use crate::trace::Trace;

    use super::*;

    fn read(text: &str) -> Vec<(u32, Op, u32, u32, u32)> {
        let requests = Trace::of_csv(text).requests();
        Vec::from_iter(requests.iter().map(|request| {
            (
                request.key,
                request.op,
                request.size,
                request.time,
                request.ttl,
            )
        }))
    }

    #[test]
    fn lines_of_twitter_have_times_sizes_and_ttls() {
        let text = "100,a,b,3,0,7,get,0\n101,a,b,3,50,7,set,60\r\n103,c,1,4,7,incr,0\n102,a,b,3,50,8,gets,7\n\
            104,c,1,0,7,delete,0\n";
        let expected = [
            (0, Op::Get, 0, 0, 0),
            (0, Op::Set, 53, 1, 60),
            (1, Op::Append, 0, 3, 0),
            (0, Op::Get, 53, 3, 60),
            (1, Op::Delete, 1, 4, 0),
        ];
        assert_eq!(read(text), expected);
    }

    #[test]
    fn lines_of_meta_are_repeated_by_their_op_count() {
        let old = "key,op,size,op_count,key_size\n7,GET,10,2,4\n8,SET,20,1,4\n";
        let get = (0, Op::Get, 14, 0, 0);
        assert_eq!(read(old), [get, get, (1, Op::Set, 24, 0, 0)]);
        let new = "op_time,key,key_size,op,op_count,size,cache_hits,ttl,usecase,sub_usecase\n\
            50,k,4,GET_LEASE,1,0,0,0,1,2\n52,k,4,SET_LEASE,1,6,0,30,1,2\n";
        assert_eq!(read(new), [(0, Op::Get, 0, 0, 0), (0, Op::Set, 10, 2, 30)]);
    }

    #[test]
    fn bad_lines_are_explained() {
        for (line, part) in [
            ("1,a,1,1,0,touch,0", "'touch' is not a known operation"),
            ("1,a,1,-1,0,get,0", "'-1' is not a whole number"),
            ("1,a,get,0", "fewer than the 7 columns"),
        ] {
            let error = Layout::Twitter
                .parse(line.as_bytes())
                .unwrap_err()
                .to_string();
            assert!(error.contains(part), "{error}");
        }
    }
}
