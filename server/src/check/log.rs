//! Reads an AOF, counts its commands, and finds out how it ends.

use super::counts::{Count, Tally};
use super::preallocated::Preallocated;
use super::source::SourceFile;
use super::unusable::Unusable;
use dovetail_aof::{AofError, AofItem, Reader, Tail};
use dovetail_dataset::rdb::Source as _;
use dovetail_resp::Args;
use dovetail_server::command_line::check::Arguments;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// Longest command name; the rest of a longer one is ignored.
const NAME_BYTES: usize = 32;
/// Bytes that are searched at a time for the start of a record.
const WINDOW_BYTES: usize = 1 << 20;
/// The maximum length of the bytes that mark a record's start. Search windows overlap by this much.
const BEGINNING_BYTES: usize = 32;
/// The maximum number of offsets that are tried as the start of a record.
const TRIED_MAX: usize = 16;

/// The longest command of an AOF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Largest {
    pub(crate) name: Vec<u8>,
    /// The offset of the command in the file.
    pub(crate) at: u64,
    pub(crate) bytes: u64,
}

/// The first timestamp annotation after the time of `--truncate-to-timestamp`. The AOF can be cut before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Later {
    /// The length of the file without this timestamp and everything after it.
    pub(crate) cut: u64,
    /// The timestamp, in unix seconds.
    pub(crate) time: i64,
}

/// The contents of an AOF.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    /// Offset of the first command.
    pub(crate) from: u64,
    pub(crate) commands: Count,
    /// Commands by name.
    pub(crate) names: Tally<Vec<u8>>,
    /// Commands by database.
    pub(crate) databases: Tally<u64>,
    /// The number of complete transactions.
    pub(crate) transactions: u64,
    pub(crate) timestamps: u64,
    /// The earliest and the latest timestamp.
    pub(crate) time_range: Option<(i64, i64)>,
    /// The first timestamp after the time of `--truncate-to-timestamp`.
    pub(crate) later: Option<Later>,
    /// The number of annotations other than timestamps.
    pub(crate) notes: u64,
    /// The number and size of the batches of commands that have a valid checksum.
    pub(crate) checksums: Count,
    pub(crate) largest: Largest,
    pub(crate) unusable: Unusable,
    /// Offset up to which the AOF is intact.
    pub(crate) whole_to: u64,
    /// Offset up to which its format is valid. A checksum can show that some of these records are damaged.
    pub(crate) parsed_to: u64,
}

/// Complete commands found inside a record that seems incomplete. They suggest that the record has a damaged length,
/// and was not cut off by a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EnclosedCommands {
    /// Offset of the incomplete record.
    pub(crate) record: u64,
    /// Offset of the first complete command inside the incomplete record.
    pub(crate) at: u64,
    /// Number of these commands.
    pub(crate) commands: u64,
}

/// The result of reading an AOF.
pub(crate) struct Outcome {
    pub(crate) log: Log,
    /// How the AOF ends, or why it could not be read to its end.
    pub(crate) end: Result<Tail, AofError>,
    /// Offset of the incomplete record at the end, if there is one.
    pub(crate) unfinished: u64,
    pub(crate) preallocated: Option<Preallocated>,
}

/// Reads the commands of an AOF. They begin at the offset `from`, which is the position of `source`.
pub(crate) fn read(
    mut source: SourceFile,
    from: u64,
    is_last: bool,
    args: &Arguments,
) -> io::Result<Outcome> {
    let mut reader = Reader::new(from)
        .with_arg_limit(args.proto_max_bulk_len)
        .with_file_len(source.len())
        .with_last_file(is_last);
    let mut counter = Counter {
        until: args.truncate_to_timestamp,
        ..Counter::default()
    };

    let count = |item: AofItem<'_>, cut| counter.count_item(item, cut);
    let end = scan(&mut reader, |room| source.fill(room), count)?;

    let mut preallocated = source.preallocated();
    if let Some(preallocated) = preallocated.as_mut().filter(|_| end.is_ok()) {
        preallocated.end.note_last_record(&reader);
    }

    counter.leave_database();
    let mut log = counter.log;
    log.checksums.number = reader.checksums();
    log.from = from;
    log.whole_to = reader.intact_len();
    log.parsed_to = reader.cut_at();
    Ok(Outcome {
        log,
        end,
        unfinished: reader.offset(),
        preallocated,
    })
}

/// Passes each item to `visit`, until `fill` has no more bytes. Returns how they end, or why they are not an AOF.
/// `visit` also gets the length of the file without the item, its transaction, and everything after it.
pub(crate) fn scan<E>(
    reader: &mut Reader,
    mut fill: impl FnMut(&mut [u8]) -> Result<usize, E>,
    mut visit: impl FnMut(AofItem<'_>, u64),
) -> Result<Result<Tail, AofError>, E> {
    loop {
        let cut = reader.cut_at();
        match reader.next_item() {
            Ok(Some(item)) => visit(item, cut),
            Ok(None) => match fill(reader.room())? {
                0 => return Ok(reader.end()),
                got => reader.mark_filled(got),
            },
            Err(error) => return Ok(Err(error)),
        }
    }
}

#[derive(Default)]
struct Counter {
    log: Log,
    /// The time of `--truncate-to-timestamp`.
    until: Option<i64>,
    db: u64,
    /// Counters of the current database.
    database: Count,
    is_in_transaction: bool,
}

impl Counter {
    /// Counts an item. `cut` is the length of the AOF without this item and everything after it.
    #[inline]
    fn count_item(&mut self, item: AofItem<'_>, cut: u64) {
        match item {
            AofItem::Command { args, start, end } => self.command(args, start, end - start),
            AofItem::Timestamp(time) => self.time(time, cut),
            AofItem::Verified(bytes) => self.log.checksums.bytes += bytes,
            AofItem::Annotation(_) => self.log.notes += 1,
        }
    }

    fn time(&mut self, time: i64, cut: u64) {
        self.log.timestamps += 1;
        let (first, last) = self.log.time_range.unwrap_or((time, time));
        self.log.time_range = Some((first.min(time), last.max(time)));
        if self.until.is_some_and(|until| time > until) {
            self.log.later.get_or_insert(Later { cut, time });
        }
    }

    /// Counts a command of `bytes` bytes at the offset `at`, and follows transactions and SELECT.
    #[inline]
    fn command(&mut self, args: Args<'_>, at: u64, bytes: u64) {
        let count = Count { number: 1, bytes };
        let raw_name = args.get(0);
        let mut name = [0; NAME_BYTES];
        let len = raw_name.len().min(NAME_BYTES);
        name[..len].copy_from_slice(&raw_name[..len]);
        let name = &mut name[..len];
        name.make_ascii_uppercase();

        self.log.commands.merge(count);
        self.log.names.add(&*name, count);
        if bytes > self.log.largest.bytes {
            self.log.largest = Largest {
                name: name.to_vec(),
                at,
                bytes,
            };
        }

        match (&*name, args.len()) {
            (b"MULTI", 1) => self.is_in_transaction = true,
            (b"EXEC", 1) => {
                if self.is_in_transaction {
                    self.log.transactions += 1;
                }
                self.is_in_transaction = false;
            }
            (b"SELECT", 2) => self.select(args.get(1)),
            (b"RESTORE" | b"RESTORE-ASKING", 4..) => {
                let (key, payload) = (args.get(1), args.get(3));
                self.log.unusable.check_payload(self.db, key, payload);
                self.database.merge(count);
            }
            _ => self.database.merge(count),
        }
    }

    fn select(&mut self, word: &[u8]) {
        let index = str::from_utf8(word).ok().and_then(|text| text.parse().ok());
        if let Some(index) = index {
            self.leave_database();
            self.db = index;
        }
    }

    /// Adds the counters of the current database to the result.
    fn leave_database(&mut self) {
        let left = std::mem::take(&mut self.database);
        if left.number > 0 {
            self.log.databases.add(&self.db, left);
        }
    }
}

/// Searches for complete commands inside the incomplete record at the offset `record`. They suggest
/// that its length is damaged, and that no crash has cut it off. Reads the file again from there to
/// its length `len`. `arg_bytes` is the longest valid argument.
pub(crate) fn find_enclosed_commands(
    path: &Path,
    record: u64,
    len: u64,
    arg_bytes: u64,
) -> io::Result<Option<EnclosedCommands>> {
    let file = File::open(path)?;
    let mut buffer = vec![0; WINDOW_BYTES];
    let mut at = record;
    let mut tried = 0;

    while at < len {
        let got = read_range(&file, at..len, &mut buffer)?;
        if got == 0 {
            break;
        }
        for begins in beginnings(&buffer[..got]) {
            let begins = at + begins as u64;
            if let Some(commands) = whole_commands(&file, begins..len, arg_bytes)? {
                return Ok(Some(EnclosedCommands {
                    record,
                    at: begins,
                    commands,
                }));
            }
            tried += 1;
            if tried == TRIED_MAX {
                return Ok(None);
            }
        }
        // Let the windows overlap, to find a pattern that crosses their border.
        let has_more = at + (got as u64) < len;
        let overlap = if has_more && got > BEGINNING_BYTES {
            BEGINNING_BYTES
        } else {
            0
        };
        at += (got - overlap) as u64;
    }
    Ok(None)
}

/// The offsets in `bytes` at which a command seems to start: after a line end come `*`, digits, a line end, `$` and
/// a digit.
fn beginnings(bytes: &[u8]) -> impl Iterator<Item = usize> {
    let ends = bytes.windows(3).enumerate();
    let places = ends.filter_map(|(at, end)| (end == b"\r\n*").then_some(at + 2));
    places.filter(|at| {
        let rest = &bytes[at + 1..];
        let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let behind = rest[digits..].strip_prefix(b"\r\n$");
        (1..=10).contains(&digits)
            && behind.is_some_and(|behind| behind.first().is_some_and(u8::is_ascii_digit))
    })
}

/// Reads the beginning of `range` into `buffer`. Returns how many bytes that were.
fn read_range(file: &File, range: Range<u64>, buffer: &mut [u8]) -> io::Result<usize> {
    let len = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
    let len = len.min(buffer.len());
    file.read_at(&mut buffer[..len], range.start)
}

/// The number of complete commands in `range`. `None` if these bytes are not a valid AOF; its last record may be torn.
fn whole_commands(file: &File, range: Range<u64>, arg_bytes: u64) -> io::Result<Option<u64>> {
    let mut reader = Reader::new(range.start).with_arg_limit(arg_bytes);
    let mut at = range.start;
    let mut commands = 0;
    loop {
        match reader.next_item() {
            Ok(Some(AofItem::Command { .. })) => commands += 1,
            Ok(Some(_)) => {}
            Ok(None) => {
                let got = read_range(file, at..range.end, reader.room())?;
                if got == 0 {
                    break;
                }
                at += got as u64;
                reader.mark_filled(got);
            }
            Err(_) => return Ok(None),
        }
    }

    let is_log = matches!(
        reader.end(),
        Ok(Tail::Complete | Tail::Record { .. } | Tail::Transaction { .. })
    );
    Ok((is_log && commands > 0).then_some(commands))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starts_of_records_are_found_inside_other_records() {
        let text =
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$99\r\nv\r\n*1\r\n$4\r\nPING\r\n\r\n*x\r\n*2\r\n";
        let found: Vec<_> = beginnings(text).collect();
        assert_eq!(found, [28]);
        assert!(text[28..].starts_with(b"*1\r\n$4\r\nPING"));
        assert_eq!(beginnings(b"\r\n*12").count(), 0);
    }
}
