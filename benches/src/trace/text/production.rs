//! Parses the rows of the traces that Twitter and Meta have published of their caches.
//!
//! Both have operations, sizes and TTLs. An object's size is that of its key plus that of its value. A read without a
//! value has missed in the traced cache, so the size of its object is unknown.

use anyhow::{Context as _, Result, ensure};
use xxhash_rust::xxh3::xxh3_64;

use super::excerpt::{Row, Table};
use super::{Dialect, Separator, ensure_width};
use crate::trace::builder::{Builder, Record};
use crate::trace::numbers::{Clock, decimal, ensure_not_rounded, whole};
use crate::trace::rows::Rows;
use crate::trace::{Op, TimeUnit};

pub(super) const TWITTER_COLUMNS: &str = "time,key,key size,value size,client,operation,TTL";
/// The index of the operation among [`TWITTER_COLUMNS`].
const TWITTER_OP: usize = 5;

/// The names of the column of times in the published traces, which count seconds.
const TIME_NAMES: [&str; 3] = ["optime", "time", "timestamp"];

/// The operations by their names. The most frequent come first.
const OPERATIONS: [(&str, Op); 13] = [
    ("get", Op::Get),
    ("set", Op::Set),
    ("gets", Op::Get),
    ("get_lease", Op::Get),
    ("set_lease", Op::Set),
    ("delete", Op::Delete),
    ("add", Op::Add),
    ("replace", Op::Replace),
    ("cas", Op::Replace),
    ("append", Op::Append),
    ("prepend", Op::Append),
    ("incr", Op::Append),
    ("decr", Op::Append),
];

/// The indices of the columns, counted from 0.
#[derive(Clone, Copy, Debug)]
struct Positions {
    key: usize,
    op: usize,
    size: usize,
    key_size: Option<usize>,
    time: Option<usize>,
    ttl: Option<usize>,
    /// How often the request occurs in a row. Only Meta's `kvcache` traces have this column.
    count: Option<usize>,
    width: usize,
}

impl Positions {
    /// Finds the columns by their names. Meta's differ from year to year.
    fn named(names: &[String]) -> Option<Self> {
        let names: Vec<_> = names.iter().map(|name| plain(name)).collect();
        let column = |known: &[&str]| names.iter().position(|name| known.contains(&&**name));

        let count = column(&["opcount"]);
        let positions = Self {
            key: column(&["key", "anonymizedkey"])?,
            op: column(&["op", "operation"])?,
            size: column(if count.is_some() {
                &["size"]
            } else {
                &["valuesize"]
            })?,
            key_size: column(&["keysize"]),
            time: column(&TIME_NAMES),
            ttl: column(&["ttl"]),
            count,
            width: names.len(),
        };
        let of_twitter = [positions.key_size, positions.time, positions.ttl];
        (count.is_some() || !of_twitter.contains(&None)).then_some(positions)
    }

    /// The columns of Twitter's format in their order. `None` if the table may have others, unless `is_promised`.
    fn of_twitter(table: &Table, is_promised: bool) -> Option<Self> {
        // R and pandas put row numbers first, in a column without a name.
        let first = usize::from(table.names.first().is_some_and(String::is_empty));
        let op = first + TWITTER_OP;
        let after_op = |row: &Row| Some(row.cells.len() - operation_column(row)?);
        let width = op + table.rows.iter().find_map(after_op)?;

        let positions = Self {
            time: Some(first),
            key: first + 1,
            key_size: Some(first + 2),
            size: first + 3,
            op,
            ttl: Some(op + 1),
            count: None,
            width,
        };
        let is_clear =
            table.names.iter().all(|name| is_placeholder(name)) && !positions.may_be_shifted(table);
        (is_clear || is_promised).then_some(positions)
    }

    /// Whether the cell after the time is a number that would be taken for the beginning of a key with a comma.
    fn may_be_shifted(self, table: &Table) -> bool {
        let is_shifted = |row: &Row| {
            row.cells.len() > self.width && decimal(row.cell(self.key).as_bytes()).is_some()
        };
        self.time.is_some_and(|time| time + 1 == self.key) && table.rows.iter().all(is_shifted)
    }
}

fn plain(name: &str) -> String {
    name.to_ascii_lowercase().replace([' ', '_', '.', '-'], "")
}

/// Programs call columns without names V1, X1, Column1 or 0.
fn is_placeholder(name: &str) -> bool {
    name.is_empty() || name.ends_with(|last: char| last.is_ascii_digit())
}

/// The index of the operation, if the row ends like one of Twitter's.
pub(super) fn operation_column(row: &Row) -> Option<usize> {
    let is_operation = |cell: &String| operation(cell.as_bytes()).is_some();
    let column = row.cells.iter().rposition(is_operation)?;
    let after_ttl = row.cells.get(column + 2..)?;
    (column >= TWITTER_OP && after_ttl.iter().all(String::is_empty)).then_some(column)
}

/// How the rows of a file are read.
#[derive(Debug)]
pub(super) struct Layout {
    columns: Positions,
    clock: Clock,
}

impl Layout {
    /// `None` for a table of another kind. `has_operations` if its rows end like Twitter's.
    pub(super) fn of(
        table: &Table,
        has_operations: bool,
        dialect: Dialect,
        unit: Option<TimeUnit>,
    ) -> Result<Option<Self>> {
        ensure!(
            Positions::named(&table.rows[0].cells).is_none(),
            "begins with a header: leave out header=no"
        );
        let in_order = || Positions::of_twitter(table, dialect == Dialect::Twitter);
        let columns =
            Positions::named(&table.names).or_else(|| in_order().filter(|_| has_operations));
        let Some(columns) = columns else {
            return Ok(None);
        };

        let mut times = Vec::new();
        if let Some(column) = columns.time {
            times.extend(table.rows.iter().map(|row| row.cell(column).as_bytes()));
        }
        let clock = Clock::of(&times, unit);
        if let Some(column) = columns.time {
            let name = table.names.get(column).map_or("", String::as_str);
            ensure!(
                clock.is_certain
                    || is_placeholder(name)
                    || TIME_NAMES.contains(&plain(name).as_str()),
                "the column '{name}' may not count seconds: name its unit with time-unit=s, ms, us or ns"
            );
            ensure!(
                !columns.may_be_shifted(table),
                "each line has a number too many after its time, as with decimal commas: write the seconds with a decimal \
                 point, or put keys that have a comma in quotes"
            );
        }
        Ok(Some(Self { columns, clock }))
    }

    /// Says how the rows are read.
    pub(super) fn description(&self, table: &Table, separator: Separator) -> String {
        let columns = self.columns;
        let publisher = columns.count.map_or("Twitter", |_| "Meta");
        let sizes: Vec<_> = [columns.key_size, Some(columns.size)]
            .into_iter()
            .flatten()
            .map(|index| format!("column {}", index + 1))
            .collect();
        let times = match columns.time {
            Some(_) => format!("times in {}", self.clock),
            None => "no times".to_owned(),
        };
        format!(
            "{publisher}'s format with operations, separated by {}s, with keys from column {}, sizes from {} and {times}, \
             from line {}",
            separator.name,
            columns.key + 1,
            sizes.join(" plus "),
            table.first_line()
        )
    }

    /// Adds the requests of a row. `joined` is scratch space.
    #[inline]
    pub(super) fn add(
        &self,
        row: &Rows<'_>,
        joined: &mut Vec<u8>,
        all: &mut Builder,
    ) -> Result<()> {
        let columns = &self.columns;
        // Twitter has published keys with commas, but without quotes. They take several cells.
        let surplus = match (row.separator, columns.count) {
            (b',', None) => row.width().saturating_sub(columns.width),
            _ => 0,
        };
        ensure_width(row, columns.width + surplus)?;
        let cell = |column| row.cell(column + if column > columns.key { surplus } else { 0 });
        let number_or =
            |column: Option<usize>, default| column.map_or(Ok(default), |at| whole(cell(at)));

        let key = if surplus == 0 {
            cell(columns.key)
        } else {
            row.join(columns.key..=columns.key + surplus, joined)
        };
        ensure_not_rounded(key)?;
        let name = cell(columns.op);
        let op = operation(name)
            .with_context(|| format!("'{}' is not a known operation", name.escape_ascii()))?;
        let (key_size, value_size) = (number_or(columns.key_size, 0)?, whole(cell(columns.size))?);
        let record = Record {
            key: xxh3_64(key),
            op,
            size: match op {
                Op::Get if value_size == 0 => 0,
                Op::Append if is_counter(name) => 0,
                Op::Append => value_size,
                _ => u32::saturating_add(key_size, value_size).max(1),
            },
            time: columns
                .time
                .map_or(Ok(0), |at| self.clock.seconds(cell(at)))?,
            // Only a write sets a TTL.
            ttl: number_or(columns.ttl.filter(|_| op != Op::Get), 0)?,
        };

        for _ in 0..number_or(columns.count, 1)? {
            if all.is_full() {
                break;
            }
            all.add(record)?;
        }
        Ok(())
    }
}

#[inline]
fn operation(name: &[u8]) -> Option<Op> {
    let is_named = |(known, _): &&(&str, Op)| name.eq_ignore_ascii_case(known.as_bytes());
    OPERATIONS.iter().find(is_named).map(|&(_, op)| op)
}

/// Whether the operation changes a number in place, so that its object does not grow.
fn is_counter(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"incr") || name.eq_ignore_ascii_case(b"decr")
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
}
