//! Reads the formats in which others publish traces: CSV and oracleGeneral.
//!
//! Only keys and sizes are used, and each request is a read. `production` parses the CSV files that have operations.

use std::io::BufRead;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail, ensure};
use xxhash_rust::xxh3::xxh3_64;

use super::builder::Builder;
use super::format::{field, fill};
use super::production::Layout;

/// The header names by which the column of keys is recognized, in order of preference.
const KEY_NAMES: &[&str] = &["key", "obj_id", "object_id", "id", "lbn"];
/// The header names by which the column of sizes is recognized, in order of preference.
const SIZE_NAMES: &[&str] = &["size", "obj_size", "object_size"];
/// The possible separators of columns. The reader takes the first of them that it finds in the first line.
const SEPARATORS: &[u8] = b",\t; ";
/// The size of one request in the oracleGeneral format, in bytes.
const RECORD: usize = 24;

/// The indices of the columns to read from a CSV file, counted from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Columns {
    key: usize,
    size: Option<usize>,
}

impl FromStr for Columns {
    type Err = anyhow::Error;

    /// Parses `KEY` or `KEY:SIZE`, with numbers from 1.
    fn from_str(text: &str) -> Result<Self> {
        let index = |text: &str| match text.parse::<usize>() {
            Ok(number @ 1..) => Ok(number - 1),
            _ => bail!(
                "give the number of the column with the keys, from 1, such as 2; or 2:4 with sizes"
            ),
        };
        let (key, size) = text.split_once(':').unzip();
        Ok(Self {
            key: index(key.unwrap_or(text))?,
            size: size.map(index).transpose()?,
        })
    }
}

/// Reads little-endian records: time (4 bytes), key (8), size (4), and the position of the key's next request (8).
pub(super) fn oracle_general(reader: &mut dyn BufRead, all: &mut Builder) -> Result<()> {
    let mut record = [0; RECORD];
    loop {
        let length = fill(reader, &mut record)?;
        let index = all.requests();
        if length == 0 || all.is_full() {
            return Ok(());
        }
        ensure!(
            length == RECORD,
            "ends within record {index}: a record of oracleGeneral has {RECORD} bytes"
        );

        // The format has no header, so only an implausible value here reveals a file in another format. A negative
        // value and `i64::MAX` mean "never requested again".
        let next = field(&record, 16).cast_signed();
        ensure!(
            next == i64::MAX || next.unsigned_abs() < 1 << 48,
            "is not in the format oracleGeneral: record {index} has its next request at {next}"
        );
        all.add_access(field(&record, 4), u32::try_from(field(&record, 8) >> 32)?)?;
    }
}

/// How the lines of a CSV file are read.
#[derive(Clone, Copy)]
enum Lines {
    /// A separator, and the columns with keys and sizes.
    Accesses(u8, Columns),
    Operations(Layout),
}

impl Lines {
    /// Examines the first line. Also returns whether it is a header.
    fn of(line: &[u8], given: Option<Columns>) -> Result<(Self, bool)> {
        let found = SEPARATORS
            .iter()
            .find(|one| line.trim_ascii().contains(one));
        let separator = *found.unwrap_or(&b',');
        let cells: Vec<&[u8]> = cells(line, separator).collect();
        if let Some(layout) = Layout::of(&cells)
            && given.is_none()
        {
            return Ok((Self::Operations(layout), !matches!(layout, Layout::Twitter)));
        }
        let (columns, is_header) = first_line(cells, given)?;
        Ok((Self::Accesses(separator, columns), is_header))
    }

    fn add(self, line: &[u8], all: &mut Builder) -> Result<()> {
        match self {
            Self::Accesses(separator, columns) => {
                let (key, size) = request(line, separator, columns)?;
                all.add_access(key, size)
            }
            Self::Operations(layout) => {
                let (record, mut times) = layout.parse(line.trim_ascii())?;
                while times > 0 && !all.is_full() {
                    all.add(record)?;
                    times -= 1;
                }
                Ok(())
            }
        }
    }
}

/// Reads the lines of a CSV file. The first tells the format, unless the columns are `given`.
pub(super) fn csv(
    reader: &mut dyn BufRead,
    given: Option<Columns>,
    all: &mut Builder,
) -> Result<()> {
    let mut format = None;
    let mut buffer = Vec::new();
    for number in 1_u64.. {
        buffer.clear();
        if all.is_full() || reader.read_until(b'\n', &mut buffer)? == 0 {
            break;
        }

        // Skip the UTF-8 byte order mark with which spreadsheets begin their files.
        let line = buffer.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&buffer);
        if line.trim_ascii().is_empty() {
            continue;
        }

        let (lines, is_header) = match format {
            Some(lines) => (lines, false),
            None => Lines::of(line, given)?,
        };
        format = Some(lines);
        if !is_header {
            lines
                .add(line, all)
                .with_context(|| format!("line {number}"))?;
        }
    }
    Ok(())
}

/// Examines the first line of a CSV file. Returns the columns to read, and whether the line is a header.
fn first_line(cells: Vec<&[u8]>, given: Option<Columns>) -> Result<(Columns, bool)> {
    let find = |names: &[&str]| {
        let is = |cell: &[u8], name: &str| {
            let cell = cell.strip_prefix(b"#").unwrap_or(cell).trim_ascii();
            cell.eq_ignore_ascii_case(name.as_bytes())
        };
        let position = |name: &&str| cells.iter().position(|cell| is(cell, name));
        names.iter().find_map(position)
    };

    let key = find(KEY_NAMES);
    let size = find(SIZE_NAMES);
    let columns = match (given, key, cells.len()) {
        (Some(given), ..) => given,
        (None, Some(key), _) => Columns { key, size },
        (None, None, 1) => Columns { key: 0, size: None },
        (None, None, count) => bail!(
            "has {count} columns, and its first line calls none of them {}. Say which have keys and sizes, such as \
             columns=2 or columns=2:4 ",
            KEY_NAMES.join(", ")
        ),
    };
    Ok((columns, key.or(size).is_some()))
}

/// The hash of the key in a line, and its size.
fn request(line: &[u8], separator: u8, columns: Columns) -> Result<(u64, u32)> {
    let cell = |column: usize| {
        let cell = cells(line, separator)
            .nth(column)
            .filter(|cell| !cell.is_empty());
        cell.with_context(|| format!("column {} is missing or empty", column + 1))
    };
    let size = |column: usize| {
        let text = String::from_utf8_lossy(cell(column)?);
        let size = text.parse::<u32>().ok();
        size.with_context(|| format!("'{text}' is not a size in bytes below 4 GiB"))
    };
    let key = xxh3_64(cell(columns.key)?);
    Ok((key, columns.size.map_or(Ok(1), size)?))
}

/// Splits a line into cells, and trims spaces and quotes from each. A separator within quotes does not split.
fn cells(line: &[u8], separator: u8) -> impl Iterator<Item = &[u8]> {
    let mut is_quoted = false;
    let cells = line.split(move |&byte| {
        is_quoted ^= byte == b'"';
        byte == separator && !is_quoted
    });
    cells.map(|cell| match cell.trim_ascii() {
        [b'"', inner @ .., b'"'] => inner,
        plain => plain,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::Trace;

    fn read(text: &str, columns: Option<&str>) -> Result<(Vec<u32>, Vec<u32>), String> {
        let columns = columns.map(str::parse::<Columns>).transpose();
        let columns = columns.map_err(|error| error.to_string())?;
        let trace = Trace::parsed(|all| csv(&mut text.as_bytes(), columns, all));
        Ok(keys_and_sizes(
            &trace.map_err(|error| format!("{error:#}"))?,
        ))
    }

    fn keys_and_sizes(trace: &Trace) -> (Vec<u32>, Vec<u32>) {
        trace
            .requests()
            .iter()
            .map(|request| (request.key, request.size))
            .unzip()
    }

    #[test]
    fn columns_come_from_the_header_or_the_user() {
        for (text, columns, sizes) in [
            ("a\nb\n\na", None, [1, 1]),
            ("\u{feff}Key\r\na\r\nb\r\na\r\n", None, [1, 1]),
            (
                "id,size,key\n1,5,\"a,b\"\n2,0,\"a,c\"\n3,9,\"a,b\"\n",
                None,
                [5, 1],
            ),
            ("# obj_id, obj_size\n7, 5\n8, 6\n\"7\", 5\n", None, [5, 6]),
            ("0\ta\t\t5\n0\tb\t\t6\n1\ta\t\t5\n", Some("2:4"), [5, 6]),
            ("page size\na 5\nb 6\na 5\n", Some("1"), [1, 1]),
        ] {
            assert_eq!(
                read(text, columns),
                Ok((vec![0, 1, 0], vec![sizes[0], sizes[1], sizes[0]])),
                "{text}"
            );
        }
    }

    #[test]
    fn errors_of_csv_name_the_line_or_the_remedy() {
        for (text, columns, part) in [
            ("1,a,5\n", None, "has 3 columns"),
            (
                "size,key\n5,a\n\n6\n",
                None,
                "line 4: column 2 is missing or empty",
            ),
            ("a,-5\n", Some("1:2"), "line 1: '-5' is not a size"),
            ("a\n", Some("0"), "from 1"),
        ] {
            let error = read(text, columns).unwrap_err();
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn records_of_oracle_general_are_read_and_other_data_refused() {
        let record = |(key, size, next): (u64, u32, i64)| {
            [
                &[9; 4][..],
                &key.to_le_bytes(),
                &size.to_le_bytes(),
                &next.to_le_bytes(),
            ]
            .concat()
        };
        let bytes = [(7, 500, 3), (7 + (1 << 56), 70_000, -1), (7, 9, i64::MAX)]
            .map(record)
            .concat();
        let read = |mut bytes: &[u8]| Trace::parsed(|all| oracle_general(&mut bytes, all));
        assert_eq!(
            keys_and_sizes(&read(&bytes).unwrap()),
            (vec![0, 1, 0], vec![500, 70_000, 500])
        );
        let error = |bytes: &[u8]| read(bytes).unwrap_err().to_string();
        assert!(error(&bytes[..50]).starts_with("ends within record 2"));
        assert!(error(&[b'x'; 48]).starts_with("is not in the format"));
    }
}
