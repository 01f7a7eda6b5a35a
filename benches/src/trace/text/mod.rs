//! Reads traces that are text: one key per line, or columns with or without a header.
//!
//! The first rows decide how a file is read. If they allow more than one reading, the file is refused, and the error
//! names the parameter that settles the question. Each later row must fit that reading.

mod excerpt;
mod production;
mod separator;
#[cfg(test)]
mod tests;

use std::str::FromStr;

use anyhow::{Result, bail, ensure};
use xxhash_rust::xxh3::xxh3_64;

use self::excerpt::{Excerpt, Table};
use self::production::Layout;
pub(crate) use self::separator::Separator;
use super::TimeUnit;
use super::builder::Builder;
use super::numbers::{ensure_not_rounded, whole};
use super::rows::{Rows, Text, unquoted};

/// The names by which a header marks the column of keys.
const KEY_NAMES: &[&str] = &["key", "obj_id", "object_id", "object", "id", BLOCK_NUMBER];
/// The names by which a header marks the column of sizes.
const SIZE_NAMES: &[&str] = &["size", "obj_size", "object_size"];
/// A column with one of these in its name may have sizes, so it is not ignored without asking.
const SIZE_HINTS: &[&str] = &["size", "bytes", "len"];
/// The names of columns that make a line more than a read. They are not ignored without asking either.
const OPERATION_NAMES: &[&str] = &[
    "op",
    "operation",
    "opcode",
    "op_type",
    "cmd",
    "command",
    "method",
    "verb",
    "ttl",
];
/// The name of the keys in a block trace. It has no deletes or TTLs, and a cache treats its writes like its reads.
const BLOCK_NUMBER: &str = "lbn";

/// The indices of the columns to read, counted from 0.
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

/// What the user has said about text files. The reader works out the rest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TextOptions {
    pub(crate) columns: Option<Columns>,
    pub(crate) separator: Option<Separator>,
    /// Whether a header stands above the requests.
    pub(crate) has_header: Option<bool>,
    pub(crate) time_unit: Option<TimeUnit>,
}

/// What the name of a file, or the user, says about its lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dialect {
    /// The first lines tell.
    Any,
    /// Each line is a key, even if it contains separators.
    WholeLines,
    Twitter,
}

/// Reads all lines. Returns a description of how they were read.
pub(super) fn read(
    text: Text<'_>,
    dialect: Dialect,
    options: TextOptions,
    all: &mut Builder,
) -> Result<String> {
    let separator = match (dialect, options.separator) {
        (Dialect::WholeLines, _) => None,
        (_, Some(separator)) => Some(separator),
        (Dialect::Any, None) => separator::find(&text)?,
        (Dialect::Twitter, None) => Some(separator::find(&text)?.unwrap_or(Separator::COMMA)),
    };
    let excerpt = Excerpt::of(&text, separator)?;
    let has_operations = excerpt.has_operations();
    ensure!(
        has_operations || dialect != Dialect::Twitter || options.columns.is_some(),
        "does not have the columns of Twitter's format: {}",
        production::TWITTER_COLUMNS
    );
    let table = excerpt.into_table(options.has_header)?;

    if let Some(separator) = separator
        && options.columns.is_none()
        && let Some(layout) = Layout::of(&table, has_operations, dialect, options.time_unit)?
    {
        let mut key = Vec::new();
        each_request(text.rows(separator.byte), &table, all, |row, all| {
            layout.add(row, &mut key, all)
        })?;
        return Ok(layout.description(&table, separator));
    }

    ensure!(
        options.time_unit.is_none(),
        "time-unit= applies only to the formats of Twitter and Meta, because no other times are read"
    );
    let columns = columns_of(&table, options.columns, has_operations)?;
    match separator {
        Some(separator) => each_request(text.rows(separator.byte), &table, all, |row, all| {
            ensure_width(row, table.width)?;
            columns.add(row, all)
        })?,
        None => read_keys(text, &table, all)?,
    }
    Ok(describe(columns, &table, separator))
}

/// Calls `add` with each row that is a request, until the text ends or `all` is full.
fn each_request(
    mut rows: Rows<'_>,
    table: &Table,
    all: &mut Builder,
    mut add: impl FnMut(&Rows<'_>, &mut Builder) -> Result<()>,
) -> Result<()> {
    let first_line = table.first_line();
    let mut requests = 0;
    while !all.is_full() && rows.advance()? {
        if rows.number < first_line || table.is_header(&rows) {
            continue;
        }
        // `with_context` can cost a call for each row.
        if let Err(error) = add(&rows, all) {
            return Err(error.context(format!("line {}", rows.number)));
        }
        requests += 1;
    }
    all.skip_lines(table.skipped_lines(rows.number, requests));
    Ok(())
}

/// Reads one key from each line.
fn read_keys(text: Text<'_>, table: &Table, all: &mut Builder) -> Result<()> {
    let first_line = table.first_line();
    let mut lines = text.lines();
    let mut requests = 0;
    while !all.is_full() && lines.advance()? {
        let key = unquoted(lines.line());
        if lines.number >= first_line && !key.is_empty() {
            if let Err(error) = ensure_not_rounded(key) {
                return Err(error.context(format!("line {}", lines.number)));
            }
            all.add_access(xxh3_64(key), 1)?;
            requests += 1;
        }
    }
    all.skip_lines(table.skipped_lines(lines.number, requests));
    Ok(())
}

impl Table {
    /// Whether a row repeats the header, as it does where two files were joined. Each may have a byte order mark.
    #[inline]
    fn is_header(&self, row: &Rows<'_>) -> bool {
        let is_name = |(column, name): (usize, &String)| {
            let cell = row.cell(column);
            let after_mark = cell.strip_prefix("\u{feff}".as_bytes());
            after_mark.map_or(cell, unquoted) == name.as_bytes()
        };
        !self.names.is_empty() && self.names.iter().enumerate().all(is_name)
    }

    /// How many of the `lines` are neither requests nor the header.
    fn skipped_lines(&self, lines: u64, requests: u64) -> u64 {
        (lines - requests).saturating_sub(u64::from(!self.names.is_empty()))
    }
}

#[inline]
fn ensure_width(row: &Rows<'_>, width: usize) -> Result<()> {
    ensure!(
        row.width() == width,
        "the number of columns changes from {width} to {}: correct or remove the line, or pass format=txt if each \
         line is one key",
        row.width()
    );
    Ok(())
}

impl Columns {
    #[inline]
    fn add(self, row: &Rows<'_>, all: &mut Builder) -> Result<()> {
        let key = row.cell(self.key);
        ensure!(!key.is_empty(), "column {} is empty", self.key + 1);
        ensure_not_rounded(key)?;
        let size = match self.size.map(|column| whole(row.cell(column))) {
            None => 1,
            Some(Ok(size)) => size,
            Some(Err(error)) => return Err(error.context("needs a size in bytes below 4 GiB")),
        };
        all.add_access(xxh3_64(key), size)
    }
}

fn is_among(names: &[&str], text: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(text))
}

/// The columns that the user has `given`, or else those that the header names.
fn columns_of(table: &Table, given: Option<Columns>, has_operations: bool) -> Result<Columns> {
    let Table { names, width, .. } = table;
    let columns = match given {
        Some(columns) => columns,
        None if *width == 1 => Columns { key: 0, size: None },
        None if has_operations => bail!(
            "has a column of operations, but its other columns are unclear: pass format=twitter if they are {}, or \
             columns=KEY:SIZE to treat every line as a read",
            production::TWITTER_COLUMNS
        ),
        None => {
            let columns = named_columns(names, *width)?;
            ensure_only_reads(names, columns)?;
            columns
        }
    };
    let last = columns.key.max(columns.size.unwrap_or(0));
    ensure!(last < *width, "has no column {}, only {width}", last + 1);
    Ok(columns)
}

/// Finds the columns of keys and sizes by the names in a header. `names` is empty if there is no header.
fn named_columns(names: &[String], width: usize) -> Result<Columns> {
    let matching = |is_wanted: &dyn Fn(&str) -> bool| -> Vec<usize> {
        let indices = 0..names.len();
        indices.filter(|&index| is_wanted(&names[index])).collect()
    };
    let keys = matching(&|name| is_among(KEY_NAMES, name));
    let sizes = matching(&|name| is_among(SIZE_NAMES, name));
    let possible_sizes = matching(&|name| {
        let name = name.to_ascii_lowercase();
        SIZE_HINTS.iter().any(|hint| name.contains(hint))
    });

    let problem = match (&keys[..], &sizes[..]) {
        (&[key], &[size]) => {
            let size = Some(size);
            return Ok(Columns { key, size });
        }
        (&[key], []) if possible_sizes.is_empty() => return Ok(Columns { key, size: None }),
        ([_], _) => "it is not clear which has the sizes",
        _ => "it is not clear which has the keys",
    };
    let numbered = (1..)
        .zip(names)
        .map(|(number, name)| format!("{number} {name}"));
    let header = match names {
        [] => "no header".to_owned(),
        _ => numbered.collect::<Vec<_>>().join(", "),
    };
    bail!(
        "has {width} columns ({header}), and {problem}: pass columns=KEY:SIZE, such as columns=2:3, or columns=KEY to \
         ignore sizes, or format=txt if each line is one key"
    )
}

/// Fails if the header names operations or TTLs, which `columns` would ignore.
fn ensure_only_reads(names: &[String], columns: Columns) -> Result<()> {
    let mut ignored = Vec::from_iter(names.iter().map(String::as_str));
    ignored.retain(|name| is_among(OPERATION_NAMES, name));
    if ignored.is_empty() || names[columns.key].eq_ignore_ascii_case(BLOCK_NUMBER) {
        return Ok(());
    }

    let size = columns.size.map(|index| format!(":{}", index + 1));
    bail!(
        "has columns that would be ignored ({}): pass columns={}{} to treat every line as a read. To replay writes, \
         deletes and TTLs, convert it to Twitter's format: {}",
        ignored.join(", "),
        columns.key + 1,
        size.unwrap_or_default(),
        production::TWITTER_COLUMNS
    )
}

fn describe(columns: Columns, table: &Table, separator: Option<Separator>) -> String {
    let name = |index: usize| table.names.get(index).filter(|name| !name.is_empty());
    let column = |index: usize| match name(index) {
        Some(name) => format!("column {} ({name})", index + 1),
        None => format!("column {}", index + 1),
    };
    let keys = match separator {
        Some(Separator { name, .. }) => {
            format!(
                " separated by {name}s, with keys from {}",
                column(columns.key)
            )
        }
        None => ", with one key per line".to_owned(),
    };
    let sizes = match columns.size {
        Some(index) => format!("sizes from {}", column(index)),
        None => "no sizes".to_owned(),
    };
    let text = format!("text{keys} and {sizes}, from line {}", table.first_line());

    let ignored: Vec<_> = (0..table.width)
        .filter(|&index| index != columns.key && Some(index) != columns.size)
        .map(|index| name(index).cloned().unwrap_or_else(|| column(index)))
        .collect();
    if ignored.is_empty() {
        return text;
    }
    format!(
        "{text} (every line is a read; ignored: {})",
        ignored.join(", ")
    )
}
