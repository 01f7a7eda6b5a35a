//! Prints the results as text.

use super::checkpoint::ColdValues;
use super::counts::{Count, Tally};
use super::log::Log;
use super::report::{Checked, Damage, FileReport, Role, Verdict};
use super::snapshot::{Excerpt, Snapshot, type_name};
use dovetail_aof::AofError;
use dovetail_backends::sys::clock::local_time;
use dovetail_config::text::quote_if_needed;
use dovetail_dataset::rdb::{ChecksumStatus, value_types};
use jiff::Timestamp;
use std::cmp::Reverse;
use std::fmt::Write as _;

/// The maximum number of bytes that are shown of a key or argument.
const WORD_BYTES: usize = 48;
/// The maximum number of commands that are listed by name.
const COMMANDS_SHOWN: usize = 40;
/// The maximum number of names that the report shows in one list.
const NAMES_SHOWN: usize = 20;

/// Appends a line to a string.
macro_rules! put {
    ($($arguments:tt)+) => {{
        let _infallible = writeln!($($arguments)+);
    }};
}

pub(crate) use put;

/// The full report for one path of the command line.
pub(crate) fn whole_text(checked: &Checked) -> String {
    let mut out = String::new();
    for file in &checked.files {
        describe(&mut out, file);
    }
    if !checked.history.is_empty() {
        let names = listed(checked.history.iter().cloned());
        put!(out, "replaced by a rewrite, not checked: {names}");
    }
    out
}

/// The verdicts on all files, without details.
pub(crate) fn verdict_text(checked: &Checked) -> String {
    let mut out = String::new();
    for file in &checked.files {
        put!(out, "{}: {}", file.path.display(), file.verdict);
    }
    out
}

/// Appends the report on one file: the verdict, and then what the file contains.
fn describe(out: &mut String, file: &FileReport) {
    let role = match file.role {
        Role::Base => " (base)",
        Role::Increment => " (increment)",
        Role::Alone | Role::Manifest => "",
    };
    put!(out, "{}{role}: {}", file.path.display(), file.verdict);
    notes(out, file);

    if file.role == Role::Manifest {
        put!(out, "  manifest, {} bytes", grouped(file.bytes));
    }
    if let Some(snapshot) = &file.snapshot {
        describe_snapshot(out, snapshot, file.bytes);
    }
    if let Some(values) = &file.cold {
        describe_cold(out, values);
    }
    if let Some(log) = &file.log {
        describe_log(out, log, file.bytes);
    }
    out.push('\n');
}

/// Appends the remarks that explain the verdict on `file`.
fn notes(out: &mut String, file: &FileReport) {
    for problem in &file.problems {
        put!(out, "  {problem}");
    }
    if file.unused > 0 {
        let unused = grouped(file.unused);
        put!(
            out,
            "  after the end: {unused} bytes that are not part of the snapshot"
        );
    }

    if file.preallocated.is_some() && matches!(file.verdict, Verdict::Whole) {
        put!(
            out,
            "  it ends with space that `disk direct` has preallocated; Redis and Valkey load it only after --fix has removed that"
        );
    }

    match file.is_checksum_right {
        Some(true) => put!(
            out,
            "  but the checksum of the whole file is correct: the file is unchanged since it was written"
        ),
        Some(false) => put!(
            out,
            "  and the checksum of the whole file is wrong: the file has changed since it was written"
        ),
        None => {}
    }

    if let Verdict::Damaged(Damage::Log(AofError::Format { .. })) = &file.verdict
        && let Some(log) = &file.log
    {
        let lost = file.data_after(log.parsed_to.min(file.bytes));
        put!(
            out,
            "  if this is the last file of the AOF, a server with aof-load-corrupt-tail-max-size {lost} starts without the \
             writes from the damage on"
        );
    }

    if matches!(
        file.verdict,
        Verdict::Damaged(Damage::Log(_) | Damage::TornInMiddle(_))
    ) {
        put!(
            out,
            "  --drop-damaged moves the damaged write and all later ones into another file"
        );
    }

    let Verdict::Torn { tail, enclosed } = &file.verdict else {
        return;
    };
    if let Some(cut) = tail.cut() {
        let left = grouped(cut);
        let gone = grouped(file.data_after(cut));
        put!(out, "  --fix cuts it to {left} bytes and removes {gone}");
    }
    if let Some(enclosed) = enclosed {
        put!(out, "  {}", enclosed_text(enclosed));
    }
}

/// The text that explains why the damage is probably more than an incomplete end.
pub(crate) fn enclosed_text(enclosed: &super::log::EnclosedCommands) -> String {
    format!(
        "probably more than a torn tail: the record at byte {} is incomplete, but contains {} from \
         byte {} on; a length in that record may be damaged",
        enclosed.record,
        plural(enclosed.commands, "complete command"),
        enclosed.at
    )
}

/// Describes a snapshot in a file of `bytes` bytes: its format, fields, functions and keys.
fn describe_snapshot(out: &mut String, snapshot: &Snapshot, bytes: u64) {
    let end = match snapshot.checksum {
        Some(ChecksumStatus::Valid) => "its checksum is correct".to_owned(),
        Some(ChecksumStatus::Absent) => "it has no checksum".to_owned(),
        Some(ChecksumStatus::Unverified) => "its checksum was not checked".to_owned(),
        None => format!("read up to byte {}", snapshot.end),
    };
    let len = match snapshot.checksum {
        Some(_) => snapshot.end,
        None => bytes,
    };
    let magic = &snapshot.magic;
    let len = grouped(len);
    let (form, no_keys) = if snapshot.is_checkpoint() {
        ("checkpoint", "no hot keys")
    } else {
        ("snapshot", "no keys")
    };
    put!(out, "  {form}, {magic}, {len} bytes, {end}");

    let aux = snapshot.aux.iter().map(|(name, value)| {
        let field = format!("{} {}", excerpt_text(name), excerpt_text(value));
        if *name.text == *b"ctime"
            && let Some(time) = seconds_of(&value.text)
        {
            format!("{field} ({})", date_text(time))
        } else {
            field
        }
    });
    let aux: Vec<String> = aux.collect();
    if !aux.is_empty() {
        put!(out, "  fields: {}", aux.join(", "));
    }

    if snapshot.functions.number > 0 {
        let names = listed(snapshot.libraries.iter().map(excerpt_text));
        let Count { number, bytes } = snapshot.functions;
        let libraries = plural(number, "library");
        let bytes = grouped(bytes);
        put!(out, "  functions: {libraries} with {bytes} bytes: {names}");
    }
    if snapshot.skipped > 0 {
        let skipped = plural(snapshot.skipped, "key");
        put!(out, "  left out: {skipped} with an empty collection");
    }

    out.push_str(&modules_table(snapshot).print());
    if snapshot.total.keys.number == 0 {
        put!(out, "  {no_keys}");
        return;
    }
    for table in [kinds_table, databases_table, keys_table] {
        out.push_str(&table(snapshot).print());
    }
}

/// Describes the cold values of a checkpoint, and names each damaged file and key.
fn describe_cold(out: &mut String, values: &ColdValues) {
    put!(
        out,
        "\n  besides, in {}: {}, and {} with {}",
        values.folder.display(),
        plural(values.keys, "cold key"),
        plural(values.paged_keys, "paged key"),
        plural(values.pages, "page")
    );
    let (intact, damaged) = (grouped(values.intact), grouped(values.damaged.len() as u64));
    put!(
        out,
        "  values and pages: {intact} intact, {damaged} damaged"
    );
    if !values.lost.is_empty() {
        let lost = grouped(values.lost.len() as u64);
        put!(out, "  given up by --fix, and not loaded: {lost}");
    }

    for file in &values.files {
        let fault = file
            .fault
            .map_or("is damaged".to_owned(), |fault| fault.to_string());
        let (path, damaged) = (file.path.display(), grouped(file.damaged));
        put!(
            out,
            "  {path} {fault}; values and pages that cannot be read: {damaged}"
        );
    }

    for key in &values.damaged_keys {
        let part = key.pages.map_or("its value".to_owned(), |(damaged, all)| {
            format!(
                "{} of its {}",
                grouped(damaged as u64),
                plural(all as u64, "page")
            )
        });
        let name = quote_if_needed(&key.name);
        let name = String::from_utf8_lossy(&name);
        put!(out, "  damaged key in database {}: {name} ({part})", key.db);
    }

    if values.is_damaged() {
        put!(
            out,
            "  --fix gives up these values and pages, and keeps all others"
        );
    }
}

fn kinds_table(snapshot: &Snapshot) -> Table {
    let mut rows = snapshot.kinds.clone();
    rows.sort_by_key(|(kind, count)| (type_name(*kind), Reverse(count.bytes)));
    let mut table = Table::new(&["type", "encoding in the file", "", ">keys", ">bytes"]);
    for (kind, count) in rows {
        let texts = [
            type_name(kind),
            value_types::name(kind),
            &format!("({kind})"),
        ];
        table.row(&texts, &[count.number, count.bytes]);
    }
    let total = snapshot.total.keys;
    table.row(&["all", "", ""], &[total.number, total.bytes]);
    table
}

fn modules_table(snapshot: &Snapshot) -> Table {
    let mut table = Table::new(&["type", "module", "place", "checked", ">count", ">bytes"]);
    for (data, count) in &snapshot.modules.0 {
        let checked = match data.of.opaque_version {
            Some(version) => format!("no: version {version} is kept as it is"),
            None => "yes".to_owned(),
        };
        let name = data.of.name.to_string();
        let module = data.module().unwrap_or("unknown");
        let position = data.position_name().replace('_', " ");
        table.row(
            &[&name, module, &position, &checked],
            &[count.number, count.bytes],
        );
    }
    table
}

fn databases_table(snapshot: &Snapshot) -> Table {
    let mut table = Table::new(&["database", ">keys", ">with TTL", ">expired", ">bytes"]);
    for (db, it) in &snapshot.databases {
        let numbers = [it.keys.number, it.with_ttl, it.past, it.keys.bytes];
        table.row(&[&db.to_string()], &numbers);
    }
    table
}

fn keys_table(snapshot: &Snapshot) -> Table {
    let mut table = Table::new(&[
        "biggest keys",
        "db",
        "type",
        ">bytes",
        ">elements",
        ">at byte",
    ]);
    for (bytes, at, key) in snapshot.biggest.iter() {
        let name = excerpt_text(&key.name);
        let db = key.db.to_string();
        let elements = key
            .elements
            .map_or("-".to_owned(), |count| grouped(count as u64));
        let bytes = grouped(bytes);
        let at = at.to_string();
        table.row(&[&name, &db, key.type_name(), &bytes, &elements, &at], &[]);
    }
    table
}

/// Describes the commands of an AOF in a file of `bytes` bytes.
fn describe_log(out: &mut String, log: &Log, bytes: u64) {
    let number = log.commands.number;
    let len = grouped(bytes - log.from);
    let mut head = format!("  log, {len} bytes, {}", plural(number, "command"));
    if log.transactions > 0 {
        head.push_str(", ");
        head.push_str(&plural(log.transactions, "transaction"));
    }
    if log.whole_to < bytes {
        let _infallible = write!(head, ", intact up to byte {}", log.whole_to);
    }
    put!(out, "{head}");

    if let Some((first, last)) = log.time_range {
        let timestamps = plural(log.timestamps, "annotation");
        let dates = format!("{} to {}", date_text(first), date_text(last));
        put!(out, "  times: {first} to {last} ({dates}), {timestamps}");
    }
    if log.checksums.number > 0 {
        let checksums = plural(log.checksums.number, "checksum");
        let covered = grouped(log.checksums.bytes);
        put!(
            out,
            "  {checksums} (aof-checksum), all valid, of {covered} bytes"
        );
    }
    if log.notes > 0 {
        put!(out, "  other annotations: {}", grouped(log.notes));
    }
    if number == 0 {
        return;
    }

    let largest = &log.largest;
    let name = String::from_utf8_lossy(&quote_if_needed(&largest.name)).into_owned();
    let bytes = grouped(largest.bytes);
    let at = largest.at;
    put!(out, "  largest: {name} of {bytes} bytes at byte {at}");
    out.push_str(&commands_table(&log.names).print());

    // `>` aligns a column to the right.
    let mut table = Table::new(&["database", ">commands", ">bytes"]);
    for (db, count) in log.databases.rows() {
        table.row(&[&db.to_string()], &[count.number, count.bytes]);
    }
    out.push_str(&table.print());
}

fn commands_table(names: &Tally<Vec<u8>>) -> Table {
    let mut rows: Vec<_> = names.rows().collect();
    rows.sort_by_key(|(_, count)| Reverse(count.bytes));
    let mut rest = names.rest();
    for (_, count) in rows.iter().skip(COMMANDS_SHOWN) {
        rest.merge(**count);
    }
    let mut table = Table::new(&["command", ">count", ">bytes"]);
    let shown = rows.into_iter().take(COMMANDS_SHOWN);
    let named = shown.map(|(name, count)| (word(name, name.len()), *count));
    let others = (rest.number > 0).then(|| ("others".to_owned(), rest));
    for (name, count) in named.chain(others) {
        table.row(&[&name], &[count.number, count.bytes]);
    }
    table
}

/// Shows the start of an argument, quoted if it has special characters. `len` is its full length.
pub(crate) fn word(text: &[u8], len: usize) -> String {
    let start = &text[..text.len().min(WORD_BYTES)];
    if len > 0 && start.is_empty() {
        return format!("... ({})", plural(len as u64, "byte"));
    }
    let mut out = String::from_utf8_lossy(&quote_if_needed(start)).into_owned();
    if len > start.len() {
        let _infallible = write!(out, "... ({})", plural(len as u64, "byte"));
    }
    out
}

/// Shows the start of a text, quoted if it has special characters.
pub(crate) fn excerpt_text(text: &Excerpt) -> String {
    word(&text.text, text.len)
}

/// Joins the first `NAMES_SHOWN` names, and adds "and N more" for the rest.
fn listed(names: impl ExactSizeIterator<Item = String>) -> String {
    let more = names.len().saturating_sub(NAMES_SHOWN);
    let mut out = names.take(NAMES_SHOWN).collect::<Vec<_>>().join(" ");
    if more > 0 {
        let _infallible = write!(out, " and {more} more");
    }
    out
}

/// A number with a noun, in the plural if needed.
pub(crate) fn plural(number: u64, what: &str) -> String {
    let stem = what
        .strip_suffix('y')
        .filter(|stem| !stem.ends_with(['a', 'e']));
    match (number, stem) {
        (1, _) => format!("1 {what}"),
        (_, Some(stem)) => format!("{} {stem}ies", grouped(number)),
        (_, None) => format!("{} {what}s", grouped(number)),
    }
}

/// A number with commas between groups of three digits.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}

/// Parses unix seconds, as the field `ctime` of a snapshot has them.
pub(crate) fn seconds_of(text: &[u8]) -> Option<i64> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// Unix seconds as a local date and time.
pub(crate) fn date_text(unix_secs: i64) -> String {
    if unix_secs < 0 || Timestamp::from_second(unix_secs).is_err() {
        return "no date".to_owned();
    }
    let local = local_time(unix_secs.cast_unsigned());
    format!("{} {} {}", local.date(), local.time_of_day(), local.zone())
}

struct Table {
    /// Which columns are aligned to the right.
    is_right: Vec<bool>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// A table with these column titles. Columns whose title starts with `>` are aligned to the right.
    fn new(heads: &[&str]) -> Self {
        let plain = |head: &&str| head.trim_start_matches('>').to_owned();
        Self {
            is_right: heads.iter().map(|head| head.starts_with('>')).collect(),
            rows: vec![heads.iter().map(plain).collect()],
        }
    }

    /// Adds a row whose first cells are `texts`, and whose other cells are `numbers`.
    fn row(&mut self, texts: &[&str], numbers: &[u64]) {
        let texts = texts.iter().map(|text| (*text).to_owned());
        let numbers = numbers.iter().map(|number| grouped(*number));
        self.rows.push(texts.chain(numbers).collect());
    }

    /// Formats the table as text that starts with a blank line. Returns an empty string if it has no data rows.
    fn print(&self) -> String {
        if self.rows.len() == 1 {
            return String::new();
        }

        let columns = 0..self.is_right.len();
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| row[column].chars().count());
            cells.max().unwrap_or(0)
        };
        let widths: Vec<usize> = columns.map(width).collect();

        let mut out = String::from("\n");
        for row in &self.rows {
            let mut text = String::from("  ");
            for ((cell, width), is_right) in row.iter().zip(&widths).zip(&self.is_right) {
                let width = *width;
                let _infallible = if *is_right {
                    write!(text, "{cell:>width$}  ")
                } else {
                    write!(text, "{cell:<width$}  ")
                };
            }
            put!(out, "{}", text.trim_end());
        }
        out
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_commas_and_nouns_a_plural() {
        assert_eq!(grouped(0), "0");
        assert_eq!(grouped(999), "999");
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(plural(1, "key"), "1 key");
        assert_eq!(plural(2, "library"), "2 libraries");
        assert_eq!(plural(2, "key"), "2 keys");
    }

    #[test]
    fn times_out_of_range_are_not_shown_as_a_date() {
        assert_eq!(date_text(i64::MAX), "no date");
        assert_eq!(date_text(-1), "no date");
        assert!(date_text(1_795_406_497).starts_with("2026-11-2"));
        let year_10000 = 253_402_300_800;
        assert_eq!(date_text(year_10000), "no date");
    }

    #[test]
    fn arguments_are_quoted_and_shortened() {
        assert_eq!(word(b"plain", 5), "plain");
        assert_eq!(word(b"", 0), "\"\"");
        assert_eq!(word(b"", 1), "... (1 byte)");
        assert_eq!(word(b"a b\n", 4), "\"a b\\n\"");
        let long = word(&[b'x'; 100], 1000);
        assert_eq!(long, format!("{}... (1,000 bytes)", "x".repeat(48)));
    }

    #[test]
    fn columns_are_as_wide_as_their_longest_cell() {
        let mut table = Table::new(&["name", ">n"]);
        table.row(&["a"], &[100]);
        table.row(&["longer"], &[7]);
        let expected = "\n  name      n\n  a       100\n  longer    7\n";
        assert_eq!(table.print(), expected);
    }
}
