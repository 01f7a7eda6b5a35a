//! Reads the files of a history, compares them with their names, and finds the flushes in them.

use crate::checkpoint;
use crate::log::scan;
use crate::repair::io_error;
use crate::source::ProgressMeter;
use crate::text_report::{date_text, seconds_of};
use anyhow::{Context as _, Error, Result};
use dovetail_aof::history::{Base, ColdFile, Segment};
use dovetail_aof::names::BaseFormat;
use dovetail_aof::{AofItem, FileChecksum, Reader, Tail};
use dovetail_base::number::parse_u64;
use dovetail_dataset::rdb::Event;
use dovetail_resp::Args;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read as _, Write};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

const PIECE_BYTES: usize = 1 << 20;
/// A timestamp annotation is no longer than this.
const TIMESTAMP_BYTES: u64 = 32;

/// A file that cannot be used. Unlike other errors, this one need not end a restore.
#[derive(Debug)]
pub(super) struct DamagedFile {
    pub(super) name: String,
    why: String,
}

impl fmt::Display for DamagedFile {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} is damaged: {}", self.name, self.why)
    }
}

impl std::error::Error for DamagedFile {}

pub(super) fn damaged(file: impl fmt::Display, why: impl fmt::Display) -> Error {
    Error::new(DamagedFile {
        name: file.to_string(),
        why: why.to_string(),
    })
}

/// A `FLUSHALL` or `FLUSHDB` in an incremental file.
#[derive(Clone, Copy, Debug)]
pub(super) struct Flush {
    pub(super) second: i64,
    /// `None` for all databases.
    db: Option<u64>,
}

impl fmt::Display for Flush {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let time = date_text(self.second);
        match self.db {
            Some(db) => write!(out, "{time}  FLUSHDB of database {db}"),
            None => write!(out, "{time}  FLUSHALL"),
        }
    }
}

/// Follows the time and the selected database through one incremental file.
#[derive(Debug, Default)]
pub(super) struct FlushFinder {
    second: i64,
    db: u64,
}

impl FlushFinder {
    /// Takes the next item, and returns it if it is a flush.
    #[inline]
    pub(super) fn pass(&mut self, item: AofItem<'_>) -> Option<Flush> {
        match item {
            AofItem::Timestamp(second) => self.second = second,
            AofItem::Command { args, .. } if args.len() <= 2 => {
                return self.command(args);
            }
            _ => {}
        }
        None
    }

    fn command(&mut self, args: Args<'_>) -> Option<Flush> {
        let is = |name: &[u8]| args.get(0).eq_ignore_ascii_case(name);
        if is(b"SELECT") && args.len() == 2 {
            self.db = parse_u64(args.get(1))?;
        }
        (is(b"FLUSHALL") || is(b"FLUSHDB")).then(|| Flush {
            second: self.second,
            db: is(b"FLUSHDB").then_some(self.db),
        })
    }
}

/// Reads files of one history, with one progress bar for all of them.
#[derive(Debug)]
pub(super) struct Input<'h> {
    folder: &'h Path,
    meter: ProgressMeter,
}

impl<'h> Input<'h> {
    /// `lens` are the lengths of the files that will be read.
    pub(super) fn new(folder: &'h Path, lens: impl Iterator<Item = u64>) -> Self {
        let meter = ProgressMeter::new(folder, lens.fold(0, u64::saturating_add));
        Self { folder, meter }
    }

    /// Verifies a base, and the lengths of its cold files.
    pub(super) fn verify_base<'c>(
        &mut self,
        base: &Base,
        cold_files: impl Iterator<Item = &'c ColdFile>,
    ) -> Result<()> {
        for cold in cold_files {
            open(self.folder, cold, cold.len)?;
        }

        let mut file = open(self.folder, base, base.len)?;
        let mut checksum = FileChecksum::default();
        let mut piece = vec![0; PIECE_BYTES];
        while let got @ 1.. = file
            .read(&mut piece)
            .map_err(|error| damaged(base, error))?
        {
            checksum.add(&piece[..got]);
            self.meter.pass(got as u64);
        }
        expect_checksum(base, &checksum, base.checksum)
    }

    /// Reads the `segments` of one incremental file. Writes their bytes to `copy`, and passes each item to `visit`.
    pub(super) fn read_log(
        &mut self,
        segments: &[Segment],
        mut copy: impl Write,
        mut visit: impl FnMut(AofItem<'_>, u64),
    ) -> Result<()> {
        let len = segments
            .iter()
            .map(|segment| segment.len)
            .fold(0, u64::saturating_add);
        let mut reader = Reader::new(0).with_file_len(len);

        for segment in segments {
            let mut file = open(self.folder, segment, segment.len)?;
            let mut checksum = FileChecksum::default();
            let fill = |room: &mut [u8]| {
                let got = file.read(room).map_err(|error| damaged(segment, error))?;
                checksum.add(&room[..got]);
                copy.write_all(&room[..got])
                    .context("cannot write the new AOF")?;
                self.meter.pass(got as u64);
                anyhow::Ok(got)
            };
            let tail =
                scan(&mut reader, fill, &mut visit)?.map_err(|error| damaged(segment, error))?;

            expect_checksum(segment, &checksum, segment.checksum)?;
            if tail != Tail::Complete {
                return Err(damaged(
                    segment,
                    "it ends within a command or a transaction",
                ));
            }
        }
        Ok(())
    }
}

/// Opens the file `name` of the history in `folder`. It must be a regular file of `len` bytes.
pub(super) fn open(folder: &Path, name: impl fmt::Display, len: u64) -> Result<File> {
    let path = folder.join(name.to_string());
    let failed = |error: io::Error| match error.kind() {
        ErrorKind::NotFound => damaged(&name, "it has just been deleted"),
        _ => io_error("open", &path, &error),
    };

    // Look first: opening a named pipe would block.
    let found = fs::symlink_metadata(&path).map_err(failed)?;
    if !found.is_file() {
        return Err(damaged(name, "it is not a regular file"));
    }
    if found.len() != len {
        let why = format!("it has {} bytes instead of {len}", found.len());
        return Err(damaged(name, why));
    }

    let file = File::open(&path).map_err(failed)?;
    expect_same_file(name, &file, &path)?;
    Ok(file)
}

/// Fails unless `path` itself is the open `file`. Somebody may have put a symbolic link in its place.
pub(super) fn expect_same_file(name: impl fmt::Display, file: &File, path: &Path) -> Result<()> {
    match (file.metadata(), path.symlink_metadata()) {
        (Ok(open), Ok(named)) if (open.dev(), open.ino()) == (named.dev(), named.ino()) => Ok(()),
        _ => Err(damaged(name, "it has just been replaced")),
    }
}

/// The second in which the snapshot in `base` was taken, if its header says so. The time in its name can be much later.
pub(super) fn snapshot_second(folder: &Path, base: &Base) -> Option<i64> {
    let file = open(folder, base, base.len).ok()?;
    if base.format == BaseFormat::Commands {
        let mut head = Vec::new();
        file.take(TIMESTAMP_BYTES).read_to_end(&mut head).ok()?;
        let line = head.split(|byte| *byte == b'\r').next()?;
        return seconds_of(line.strip_prefix(b"#TS:")?);
    }

    let mut reader = checkpoint::open(&folder.join(base.to_string())).ok()?;
    while let Event::Aux { name, value } = reader.next().ok()? {
        if name == b"ctime" {
            return seconds_of(value);
        }
    }
    None
}

fn expect_checksum(file: impl fmt::Display, found: &FileChecksum, expected: u64) -> Result<()> {
    if found.value() == expected {
        return Ok(());
    }
    Err(damaged(file, "it does not match the checksum in its name"))
}
