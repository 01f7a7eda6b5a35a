//! Reads traces that are text: one key per line, or columns with or without a header.
//!
//! The first lines decide how a file is read. If they allow more than one reading, the file is refused, and the error
//! names the parameter that settles the question. `production` parses the lines that have operations.

use std::io::BufRead;
use std::ops::Range;
use std::str::FromStr;

use anyhow::{Context as _, Result, bail, ensure};
use memchr::{memchr, memchr2_iter};
use xxhash_rust::xxh3::xxh3_64;

use super::builder::Builder;
use super::production::Layout;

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
/// The possible separators of columns. The reader takes the first of them that it finds in the first line.
const SEPARATORS: &[u8] = b",\t;| ";
/// How many lines, apart from comments, decide how a file is read.
const SAMPLE_LINES: usize = 20;
/// Spreadsheets begin their files with this.
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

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
    /// Whether the first line is a header.
    pub(crate) has_header: Option<bool>,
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

/// How the lines of a file are read.
#[derive(Clone, Copy)]
enum Lines {
    Keys,
    Table {
        separator: u8,
        /// The number of columns, which each line must have.
        width: usize,
        columns: Columns,
    },
    Operations(Layout),
}

/// How a file is read.
struct Plan {
    lines: Lines,
    /// The number of comment lines and header lines, including empty lines between them.
    skipped: usize,
    description: String,
}

/// Reads all lines. Returns a description of how they were read.
pub(super) fn read(
    reader: &mut dyn BufRead,
    dialect: Dialect,
    options: TextOptions,
    all: &mut Builder,
) -> Result<String> {
    let first_lines = first_lines(reader)?;
    let plan = plan(&first_lines, dialect, options)?;

    let mut cells = Vec::new();
    let mut number = plan.skipped;
    let mut add = |line: &[u8], all: &mut Builder| {
        number += 1;
        if all.is_full() || is_blank(line) {
            return Ok(());
        }
        let added = plan.lines.add(line, &mut cells, all);
        added.with_context(|| format!("line {number}"))
    };
    for line in &first_lines[plan.skipped..] {
        add(line, all)?;
    }

    // Lines are parsed in the reader's buffer. Only one that crosses its end is copied.
    let mut crossing = Vec::new();
    while !all.is_full() {
        let buffer = reader.fill_buf()?;
        let mut start = 0;
        while let Some(length) = memchr(b'\n', &buffer[start..]) {
            add(&buffer[start..start + length], all)?;
            start += length + 1;
        }
        reader.consume(start);

        crossing.clear();
        if reader.read_until(b'\n', &mut crossing)? == 0 {
            break;
        }
        add(&crossing, all)?;
    }
    Ok(plan.description)
}

fn is_blank(line: &[u8]) -> bool {
    line.iter().all(u8::is_ascii_whitespace)
}

fn is_comment(line: &[u8]) -> bool {
    line.starts_with(b"#")
}

/// Reads the comments at the start, and [`SAMPLE_LINES`] further lines.
fn first_lines(reader: &mut dyn BufRead) -> Result<Vec<Vec<u8>>> {
    let mut lines = Vec::new();
    let mut samples = 0;
    while samples < SAMPLE_LINES {
        let mut line = Vec::new();
        if reader.read_until(b'\n', &mut line)? == 0 {
            break;
        }
        if lines.is_empty() && line.starts_with(BYTE_ORDER_MARK) {
            line.drain(..BYTE_ORDER_MARK.len());
        }
        samples += usize::from(samples > 0 || !(is_blank(&line) || is_comment(&line)));
        lines.push(line);
    }
    Ok(lines)
}

/// Decides from the first lines how a file is read.
fn plan(lines: &[Vec<u8>], dialect: Dialect, options: TextOptions) -> Result<Plan> {
    let skips_comments = options.has_header != Some(false);
    let is_content = |line: &Vec<u8>| !(is_blank(line) || skips_comments && is_comment(line));
    let start = lines.iter().position(is_content);
    let start = start.context("has no requests")?;

    let separator = match dialect {
        Dialect::WholeLines => None,
        Dialect::Twitter => Some(b','),
        Dialect::Any => {
            let first = lines[start].trim_ascii();
            SEPARATORS.iter().copied().find(|one| first.contains(one))
        }
    };
    let content = lines[start..].iter().filter(|line| !is_blank(line));
    let rows: Vec<Vec<String>> = content.map(|line| texts_of(line, separator)).collect();
    let width = rows[0].len();

    if options.columns.is_none() {
        let layout = match dialect {
            Dialect::Twitter => Some(Layout::Twitter),
            _ => Layout::of(&rows[0]).filter(|_| separator == Some(b',')),
        };
        if let Some(layout) = layout {
            let names_columns = !matches!(layout, Layout::Twitter);
            ensure!(
                !names_columns || options.has_header != Some(false),
                "begins with the header of Meta's format: leave out header=no"
            );
            let has_header = names_columns || options.has_header == Some(true);
            return Ok(Plan {
                lines: Lines::Operations(layout),
                skipped: start + usize::from(has_header),
                description: layout.description(),
            });
        }
    }

    // libCacheSim writes the header as a comment.
    let comment = lines[..start].iter().rfind(|line| is_comment(line));
    let commented_names = comment.map(|line| texts_of(&line[1..], separator));
    let commented_names = commented_names.filter(|names| names.len() == width);
    let has_header_line = match options.has_header {
        _ if commented_names.is_some() && !looks_like_header(&rows) => false,
        Some(has_header) => has_header,
        None => starts_with_header(&rows)?,
    };
    let names = if has_header_line {
        Some(rows[0].clone())
    } else {
        commented_names
    };

    let columns = match options.columns {
        Some(columns) => columns,
        None if width == 1 => Columns { key: 0, size: None },
        None => {
            let names = names.as_deref().unwrap_or_default();
            let columns = named_columns(names, width)?;
            ensure_only_reads(names, columns)?;
            columns
        }
    };
    let last = columns.key.max(columns.size.unwrap_or(0));
    ensure!(last < width, "has no column {}, only {width}", last + 1);

    let skipped = start + usize::from(has_header_line);
    let table = |separator| Lines::Table {
        separator,
        width,
        columns,
    };
    Ok(Plan {
        lines: separator.map_or(Lines::Keys, table),
        skipped,
        description: describe(columns, names.as_deref(), width, skipped),
    })
}

fn is_number(text: &str) -> bool {
    let has_digit = text.contains(|letter: char| letter.is_ascii_digit());
    has_digit && text.parse::<f64>().is_ok()
}

fn is_among(names: &[&str], text: &str) -> bool {
    names.iter().any(|name| name.eq_ignore_ascii_case(text))
}

/// Whether the first row has no number, and has a known name or stands above a column of numbers.
fn looks_like_header(rows: &[Vec<String>]) -> bool {
    let (first, others) = (&rows[0], &rows[1..]);
    let is_known = |text: &String| is_among(KEY_NAMES, text) || is_among(SIZE_NAMES, text);
    let has_numbers_below = |column: usize| {
        let is_numeric = |row: &Vec<String>| row.get(column).is_some_and(|text| is_number(text));
        !others.is_empty() && others.iter().all(is_numeric)
    };
    !first.iter().any(|text| is_number(text))
        && (first.iter().any(is_known) || (0..first.len()).any(has_numbers_below))
}

/// Whether the first row is a header. Fails if there are several columns, and nothing tells names from values.
fn starts_with_header(rows: &[Vec<String>]) -> Result<bool> {
    if looks_like_header(rows) {
        return Ok(true);
    }
    ensure!(
        rows[0].len() == 1 || rows[0].iter().any(|text| is_number(text)),
        "its first line may be a header or a request: pass header=yes or header=no"
    );
    Ok(false)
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
         ignore sizes"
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
         deletes and TTLs, convert it to Twitter's format: time,key,key size,value size,client,operation,TTL",
        ignored.join(", "),
        columns.key + 1,
        size.unwrap_or_default()
    )
}

fn describe(columns: Columns, names: Option<&[String]>, width: usize, skipped: usize) -> String {
    let column = |index: usize| match names {
        Some(names) => format!("column {} ({})", index + 1, names[index]),
        None => format!("column {}", index + 1),
    };
    let keys = match width {
        1 => "one key per line".to_owned(),
        _ => format!("keys from {}", column(columns.key)),
    };
    let sizes = match columns.size {
        Some(index) => format!("sizes from {}", column(index)),
        None => "no sizes".to_owned(),
    };
    let text = format!("text, with {keys} and {sizes}, from line {}", skipped + 1);

    let unused = (0..width).filter(|&index| index != columns.key && Some(index) != columns.size);
    let name = |index: usize| names.map_or_else(|| column(index), |names| names[index].clone());
    let ignored = Vec::from_iter(unused.map(name));
    if ignored.is_empty() {
        return text;
    }
    format!(
        "{text} (every line is a read; ignored: {})",
        ignored.join(", ")
    )
}

impl Lines {
    /// Adds the requests of a line. `cells` is scratch space.
    fn add(self, line: &[u8], cells: &mut Vec<Range<usize>>, all: &mut Builder) -> Result<()> {
        match self {
            Self::Keys => all.add_access(xxh3_64(unquoted(line)), 1),
            Self::Table {
                separator,
                width,
                columns,
            } => {
                split(line, separator, cells);
                ensure!(
                    cells.len() == width,
                    "the number of columns changes from {width} to {}",
                    cells.len()
                );
                let cell = |column: usize| unquoted(&line[cells[column].clone()]);
                let key = cell(columns.key);
                ensure!(!key.is_empty(), "column {} is empty", columns.key + 1);
                let size = columns.size.map_or(Ok(1), |column| size_in(cell(column)))?;
                all.add_access(xxh3_64(key), size)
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

fn size_in(cell: &[u8]) -> Result<u32> {
    let size = str::from_utf8(cell).ok().and_then(|text| text.parse().ok());
    size.with_context(|| {
        let text = cell.escape_ascii();
        format!("'{text}' is not a size in bytes below 4 GiB")
    })
}

/// Replaces `cells` by the positions of the cells of a line. A separator within quotes does not split, and a run of
/// spaces counts as one.
fn split(line: &[u8], separator: u8, cells: &mut Vec<Range<usize>>) {
    cells.clear();
    let mut start = 0;
    let mut is_quoted = false;
    for at in memchr2_iter(separator, b'"', line) {
        if line[at] == b'"' {
            is_quoted = !is_quoted;
        } else if !is_quoted {
            cells.push(start..at);
            start = at + 1;
        }
    }
    cells.push(start..line.len());

    if separator == b' ' {
        cells.retain(|cell| !is_blank(&line[cell.clone()]));
    }
}

/// A cell without the spaces and quotes around it.
fn unquoted(cell: &[u8]) -> &[u8] {
    match cell.trim_ascii() {
        [b'"', inner @ .., b'"'] => inner,
        plain => plain,
    }
}

/// The cells of a line. Without a separator, the line is one cell.
fn texts_of(line: &[u8], separator: Option<u8>) -> Vec<String> {
    let mut cells = Vec::new();
    match separator {
        Some(separator) => split(line, separator, &mut cells),
        None => cells.push(0..line.len()),
    }
    let text = |cell| String::from_utf8_lossy(unquoted(&line[cell])).into_owned();
    cells.into_iter().map(text).collect()
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use super::*;
    use crate::trace::Trace;

    /// `given` has the value of `columns` or of `header`, or both.
    fn parsed(text: &str, given: &str) -> Result<Trace> {
        let mut options = TextOptions::default();
        for word in given.split_whitespace() {
            match word {
                "yes" | "no" => options.has_header = Some(word == "yes"),
                _ => options.columns = Some(word.parse()?),
            }
        }
        // With a small buffer, many lines cross its end.
        let mut reader = BufReader::with_capacity(16, text.as_bytes());
        Trace::parsed(|all| read(&mut reader, Dialect::Any, options, all))
    }

    #[test]
    fn columns_come_from_the_header_or_the_user() {
        for (text, given, sizes) in [
            ("a\nb\n\na", "", [1, 1, 1]),
            ("block\n7\n8\n7", "", [1, 1, 1]),
            ("#a\n#b\n#a", "no", [1, 1, 1]),
            ("\u{feff}Key\r\na\r\nb\r\na\r\n", "", [1, 1, 1]),
            ("size,key\n5,\"a,b\"\n1,\"a,c\"\n9,\"a,b\"\n", "", [5, 1, 9]),
            (
                "# by me\n# object, size\n7, 5\n8, 6\n\"7\", 5\n",
                "",
                [5, 6, 5],
            ),
            ("# made, today\nkey,size\n7,5\n8,6\n7,5\n", "", [5, 6, 5]),
            ("0\ta\t\t5\n0\tb\t\t6\n1\ta\t\t5\n", "2:4", [5, 6, 5]),
            ("time|key|size\n1|a|5\n2|b|6\n3|a|5\n", "", [5, 6, 5]),
            ("page size\na  5\nb 6 \na 5\n", "1", [1, 1, 1]),
            ("when,block\n1,a\n2,b\n3,a\n", "2", [1, 1, 1]),
            ("verb,page\nget,a\nget,b\nget,a\n", "2 yes", [1, 1, 1]),
            ("get,a\nget,b\nget,a\n", "2 no", [1, 1, 1]),
        ] {
            let expected = Vec::from_iter([0, 1, 0].into_iter().zip(sizes));
            assert_eq!(
                parsed(text, given).unwrap().keys_and_sizes(),
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn lines_after_the_sample_are_read_and_counted() {
        let lines = (0..100).map(|key| format!("{},{}\n", key % 50, key + 1));
        let text = format!("id,size\n{}", lines.collect::<String>());
        let trace = parsed(text.trim_end(), "").unwrap();
        let expected = Vec::from_iter((0..100).map(|key| (key % 50, key + 1)));
        assert_eq!(trace.keys_and_sizes(), expected);
        assert_eq!(
            trace.stats.read_as,
            "text, with keys from column 1 (id) and sizes from column 2 (size), from line 2"
        );

        let error = parsed(&format!("{text}1,x\n"), "").unwrap_err();
        assert_eq!(error.to_string(), "line 102");
    }

    #[test]
    fn ambiguous_or_damaged_text_is_refused_with_the_line_or_the_remedy() {
        for (text, given, part) in [
            ("1,a,5\n", "", "has 3 columns (no header)"),
            (
                "id,key\n1,a\n",
                "",
                "(1 id, 2 key), and it is not clear which has the keys",
            ),
            (
                "key,io_size\na,5\n",
                "",
                "which has the sizes: pass columns=",
            ),
            ("verb,page\nget,a\n", "2", "pass header=yes or header=no"),
            (
                "size,key\n5,a\n\n6\n",
                "",
                "line 4: the number of columns changes from 2 to 1",
            ),
            ("size,key\n5,\n", "", "line 2: column 2 is empty"),
            ("a,-5\n", "1:2", "line 1: '-5' is not a size"),
            ("a,5\n", "1:3", "has no column 3, only 2"),
            ("key,op,size,op_count\n", "no", "leave out header=no"),
            ("a\n", "0", "from 1"),
            ("# nothing\n", "", "has no requests"),
        ] {
            let error = format!("{:#}", parsed(text, given).unwrap_err());
            assert!(error.contains(part), "{error}");
        }
    }

    #[test]
    fn operations_are_ignored_only_on_request_or_in_a_block_trace() {
        let text = "key,op,size,ttl\na,get,5,9\na,delete,5,9\n";
        let error = parsed(text, "").unwrap_err().to_string();
        assert!(
            error.contains("(op, ttl): pass columns=1:3 to treat every line as a read"),
            "{error}"
        );

        for (text, given, ignored) in [
            (text, "1:3", "ignored: op, ttl)"),
            (
                "version,time,op,size,lbn\n1,7,2a,512,9\n",
                "",
                "ignored: version, time, op)",
            ),
            ("1,a,get\n", "2", "ignored: column 1, column 3)"),
        ] {
            let read_as = parsed(text, given).unwrap().stats.read_as;
            assert!(read_as.ends_with(ignored), "{read_as}");
        }
    }
}
