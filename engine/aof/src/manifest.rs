//! The manifest: the list of the files of a multi-part AOF, in loading order.
//!
//! Format: one line per file, `file NAME seq NUMBER type b|h|i` (base, history, incremental). Some servers
//! add the replication offsets at the beginning and end of an incremental file. This server adds the length
//! of every incremental file except the last. The manifest of a hot backup also has checksums: of the files, and
//! in its first line, which other servers take for a comment, of itself. Other comments hold the key of the [footers](super::footer),
//! and say who has begun the AOF.
//! Source: the behaviour and error texts of Redis 7.0 to 8.0 and Valkey 9.

use super::checksum::{FileChecksum, hex};
use super::names::{self, BaseFormat, FileKind};
use dovetail_base::number::{parse_i64, parse_u64};
use dovetail_config::text;
use dovetail_resp::split_args;
use std::fmt;

/// The maximum number of bytes of a line, including its newline.
const LINE_BYTES_MAX: usize = 1024;
/// Each line has these keys, with a value after each.
const REQUIRED_KEYS: [&[u8]; 3] = [b"file", b"seq", b"type"];
const ARGS_MIN: usize = 2 * REQUIRED_KEYS.len();

/// The beginning of the line that has the checksum of all later lines. It comes first, so that a truncation cannot remove it.
const OWN_CHECKSUM: &str = "#DT:backup crc64=";

/// The beginning of the line that has [`Manifest::footer_key`].
const FOOTER_KEY: &str = "#DT:footer key=";

/// The line that stands for [`Manifest::is_own`].
const OWN: &str = "#DT:own";

/// The highest allowed sequence number.
const SEQ_MAX: u64 = 1 << 62;

/// One file of the AOF.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestEntry {
    /// The name of the file in the directory of the AOF.
    pub name: String,
    /// The sequence number of the file, from 1.
    pub seq: u64,
    /// The replication offset at the beginning of the file, if the manifest has it.
    pub start_offset: Option<i64>,
    /// The replication offset at the end of the file, if the manifest has it.
    pub end_offset: Option<i64>,
    /// The length of the file when the server started the next one. Only this server writes it; others ignore it.
    pub bytes: Option<u64>,
    /// In a hot backup, the [`FileChecksum`] of the first `bytes` bytes. `None` for a file that ends with its own checksum.
    pub checksum: Option<u64>,
    /// In a hot backup, that own checksum: the last eight of the `bytes` bytes, as a little-endian number. It tells the file
    /// from an intact one of another backup.
    pub trailer: Option<u64>,
}

impl ManifestEntry {
    /// An entry without offsets and length.
    #[must_use]
    pub fn new(name: String, seq: u64) -> Self {
        Self {
            name,
            seq,
            start_offset: None,
            end_offset: None,
            bytes: None,
            checksum: None,
            trailer: None,
        }
    }

    /// Whether the entry belongs to a hot backup, and says which bytes its file has.
    #[must_use]
    pub const fn has_checksum(&self) -> bool {
        self.checksum.is_some() || self.trailer.is_some()
    }
}

/// The kind of a [`ManifestError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ManifestErrorKind {
    /// The manifest has no bytes.
    Empty,
    /// A line is too long, or the last line has no newline.
    LongLine,
    /// A line does not consist of pairs of words with a file, a sequence number and a type.
    Format,
    /// The type is none of `b`, `h` and `i`.
    UnknownType,
    /// There is a second base file.
    DuplicateBase,
    /// The sequence numbers of the incremental files do not increase.
    NonMonotonic,
    /// The file name is a path.
    Path,
    /// The manifest belongs to a hot backup, and its own checksum is wrong or missing.
    Checksum,
}

/// Why a manifest is invalid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestError {
    /// The number of the line, from 1; 0 if the error concerns the whole manifest.
    pub line: usize,
    /// The beginning of the line, without its newline.
    pub text: String,
    /// The reason.
    pub reason: ManifestErrorKind,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self.reason {
            ManifestErrorKind::Empty => "Found an empty AOF manifest",
            ManifestErrorKind::LongLine => "The AOF manifest file contains too long line",
            ManifestErrorKind::Format => "Invalid AOF manifest file format",
            ManifestErrorKind::UnknownType => "Unknown AOF file type",
            ManifestErrorKind::DuplicateBase => "Found duplicate base file information",
            ManifestErrorKind::NonMonotonic => "Found a non-monotonic sequence number",
            ManifestErrorKind::Path => "File can't be a path, just a filename",
            ManifestErrorKind::Checksum => {
                "It does not match its checksum, so this hot backup is damaged"
            }
        })?;
        if self.line > 0 {
            write!(out, " (line {}: '{}')", self.line, self.text)?;
        }
        Ok(())
    }
}

impl std::error::Error for ManifestError {}

/// The files of an AOF.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The base file, which is loaded first.
    pub base: Option<ManifestEntry>,
    /// Files that a rewrite has replaced and that the server will delete.
    pub history: Vec<ManifestEntry>,
    /// The incremental files in loading order. The server appends to the last one.
    pub incrs: Vec<ManifestEntry>,
    /// The key of the [footer](super::footer) with which the last incremental file may end.
    pub footer_key: Option<u64>,
    /// Whether the base file was made by a version that notes in the AOF when a script withholds a write. Any other server
    /// drops this mark when it writes the manifest.
    pub is_own: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Base,
    History,
    Incr,
}

impl Manifest {
    /// Parses the text of a manifest. Lines that begin with `#` are comments.
    ///
    /// # Errors
    /// At the first invalid line, or if the checksum is wrong.
    pub fn parse(text: &[u8]) -> Result<Self, ManifestError> {
        let of_whole = |reason| ManifestError {
            line: 0,
            text: String::new(),
            reason,
        };
        if text.is_empty() {
            return Err(of_whole(ManifestErrorKind::Empty));
        }

        let mut manifest = Self::default();
        for (index, line) in text.split_inclusive(|byte| *byte == b'\n').enumerate() {
            manifest.take_line(line).map_err(|reason| ManifestError {
                line: index + 1,
                text: excerpt(line),
                reason,
            })?;
        }

        // Damage can hide either the first line or the checksums of the files, so each of them demands the check.
        let is_backup = manifest.has_checksums() || text.starts_with(OWN_CHECKSUM.as_bytes());
        if is_backup && !matches_own_checksum(text) {
            return Err(of_whole(ManifestErrorKind::Checksum));
        }
        Ok(manifest)
    }

    fn has_checksums(&self) -> bool {
        let mut files = self.loaded().chain(&self.history);
        files.any(ManifestEntry::has_checksum)
    }

    /// Removes the checksums of a hot backup, whose files are about to become live data.
    pub fn remove_checksums(&mut self) {
        let loaded = self.base.iter_mut().chain(&mut self.incrs);
        for file in loaded.chain(&mut self.history) {
            file.checksum = None;
            file.trailer = None;
        }
    }

    fn take_line(&mut self, line: &[u8]) -> Result<(), ManifestErrorKind> {
        let content = line.strip_suffix(b"\n");
        let content = content.filter(|_| line.len() <= LINE_BYTES_MAX);
        let content = content.ok_or(ManifestErrorKind::LongLine)?;
        if let Some(digits) = content.strip_prefix(FOOTER_KEY.as_bytes()) {
            self.footer_key = hex(digits);
        }
        self.is_own |= content == OWN.as_bytes();
        if content.starts_with(b"#") {
            return Ok(());
        }
        let (listed, kind) = parse_line(content)?;
        match kind {
            Kind::Base if self.base.is_some() => return Err(ManifestErrorKind::DuplicateBase),
            Kind::Base => self.base = Some(listed),
            Kind::History => self.history.push(listed),
            Kind::Incr if self.incrs.last().is_some_and(|last| last.seq >= listed.seq) => {
                return Err(ManifestErrorKind::NonMonotonic);
            }
            Kind::Incr => self.incrs.push(listed),
        }
        Ok(())
    }

    /// The text of the manifest.
    #[must_use]
    pub fn to_bytes(&self) -> Vec<u8> {
        debug_assert!(
            self.are_incrs_ordered(),
            "the next start would refuse the manifest: {self:?}"
        );
        let mut out = Vec::new();
        let groups = [
            (self.base.as_slice(), 'b'),
            (self.history.as_slice(), 'h'),
            (self.incrs.as_slice(), 'i'),
        ];
        for (files, kind) in groups {
            for file in files {
                write_line(&mut out, file, kind);
            }
        }
        if self.is_own {
            out.extend(format!("{OWN}\n").as_bytes());
        }
        if let Some(key) = self.footer_key {
            out.extend(format!("{FOOTER_KEY}{key:016x}\n").as_bytes());
        }

        if self.has_checksums() {
            return [own_checksum_line(&out).into_bytes(), out].concat();
        }
        out
    }

    fn are_incrs_ordered(&self) -> bool {
        let incrs = &self.incrs;
        incrs.is_sorted_by(|left, right| left.seq < right.seq)
    }

    /// The files to load, in order.
    pub fn loaded(&self) -> impl Iterator<Item = &ManifestEntry> {
        self.base.iter().chain(&self.incrs)
    }

    /// Whether the manifest lists no files.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.base.is_none() && self.history.is_empty() && self.incrs.is_empty()
    }

    /// An entry with a new name and sequence number for the next base file. It does not add the entry.
    #[must_use]
    pub fn next_base(&self, prefix: &str, format: BaseFormat) -> ManifestEntry {
        let is_base =
            |name: &str| matches!(names::file_kind(prefix, name), Some(FileKind::Base(_)));
        self.next(self.base.as_slice(), is_base, |seq| {
            names::base(prefix, seq, format)
        })
    }

    /// An entry with a new name and sequence number for the next incremental file. It does not add the entry.
    #[must_use]
    pub fn next_incr(&self, prefix: &str) -> ManifestEntry {
        let is_incr =
            |name: &str| matches!(names::file_kind(prefix, name), Some(FileKind::Incr(_)));
        self.next(&self.incrs, is_incr, |seq| names::incr(prefix, seq))
    }

    /// Makes an entry whose sequence number is above those in `present` and those of history files of the same kind.
    /// The history files are about to be deleted, so a new file must not reuse one of their names.
    fn next(
        &self,
        present: &[ManifestEntry],
        is_alike: impl Fn(&str) -> bool,
        name: impl Fn(u64) -> String,
    ) -> ManifestEntry {
        let past = self.history.iter().filter(|file| is_alike(&file.name));
        let seqs = present.iter().chain(past).map(|file| file.seq);
        let mut seq = seqs.max().unwrap_or(0) + 1;

        let listed = || self.loaded().chain(&self.history);
        while listed().any(|file| file.name == name(seq)) {
            seq += 1;
        }

        debug_assert!(
            is_alike(&name(seq)),
            "the server would not recognize its file {}",
            name(seq)
        );
        ManifestEntry::new(name(seq), seq)
    }

    /// Sets a new base file. The old base file and the incremental files before number `first_kept` move to
    /// the history, because the new base file contains their data.
    pub fn replace_base(&mut self, base: ManifestEntry, first_kept: u64) {
        debug_assert!(
            self.loaded().all(|file| file.name != base.name),
            "the new base file would be deleted with the old one"
        );
        debug_assert!(
            self.are_incrs_ordered(),
            "a file that is not in the new base file would be deleted"
        );
        self.history.extend(self.base.replace(base));
        let kept = self.incrs.partition_point(|incr| incr.seq < first_kept);
        self.history.extend(self.incrs.drain(..kept));
    }
}

/// The first line of a hot backup's manifest, whose other lines are `rest`.
fn own_checksum_line(rest: &[u8]) -> String {
    format!("{OWN_CHECKSUM}{:016x}\n", FileChecksum::of(rest))
}

fn matches_own_checksum(text: &[u8]) -> bool {
    let first_len = memchr::memchr(b'\n', text).map_or(0, |end| end + 1);
    let (first, rest) = text.split_at(first_len);
    first == own_checksum_line(rest).as_bytes()
}

/// Parses a line of `key value` pairs. Unknown keys are ignored.
fn parse_line(line: &[u8]) -> Result<(ManifestEntry, Kind), ManifestErrorKind> {
    use ManifestErrorKind::{Format, UnknownType};
    let argv = split_args::split(line).map_err(|_| Format)?;
    let (pairs, rest) = argv.as_chunks::<2>();

    // A repeated key means that the newline between two lines was lost.
    let is_repeated = |required_key: &[u8]| {
        let mut found = pairs
            .iter()
            .filter(|[key, _]| key.eq_ignore_ascii_case(required_key));
        found.nth(1).is_some()
    };
    if argv.len() < ARGS_MIN || !rest.is_empty() || REQUIRED_KEYS.into_iter().any(is_repeated) {
        return Err(Format);
    }

    let mut listed = ManifestEntry::new(String::new(), 0);
    let mut kind = None;
    for [key, value] in pairs {
        match (key.to_ascii_lowercase().as_slice(), value.as_slice()) {
            (b"file", _) => listed.name = file_name(value)?,
            (b"seq", _) => listed.seq = seq(value).ok_or(Format)?,
            (b"type", b"b") => kind = Some(Kind::Base),
            (b"type", b"h") => kind = Some(Kind::History),
            (b"type", b"i") => kind = Some(Kind::Incr),
            (b"type", _) => return Err(UnknownType),
            (b"startoffset", _) => listed.start_offset = Some(parse_i64(value).ok_or(Format)?),
            (b"endoffset", _) => listed.end_offset = Some(parse_i64(value).ok_or(Format)?),
            (b"bytes", _) => listed.bytes = Some(parse_u64(value).ok_or(Format)?),
            (b"crc64", _) => listed.checksum = Some(hex(value).ok_or(Format)?),
            (b"trailer", _) => listed.trailer = Some(hex(value).ok_or(Format)?),
            _ => {}
        }
    }

    match kind {
        Some(kind) if !listed.name.is_empty() && listed.seq > 0 => Ok((listed, kind)),
        _ => Err(Format),
    }
}

/// Parses a sequence number. The limit makes sure that the next number cannot overflow.
fn seq(text: &[u8]) -> Option<u64> {
    parse_i64(text)
        .and_then(|seq| u64::try_from(seq).ok())
        .filter(|seq| (1..=SEQ_MAX).contains(seq))
}

fn file_name(arg: &[u8]) -> Result<String, ManifestErrorKind> {
    let name = str::from_utf8(arg).map_err(|_| ManifestErrorKind::Format)?;
    if name.is_empty() || name.contains('\0') {
        return Err(ManifestErrorKind::Format);
    }
    if name.contains('/') || matches!(name, "." | "..") {
        return Err(ManifestErrorKind::Path);
    }
    Ok(name.to_owned())
}

/// Appends the line of `file`. `kind` is the letter of its type: `b`, `h` or `i`.
fn write_line(out: &mut Vec<u8>, file: &ManifestEntry, kind: char) {
    debug_assert_ne!(file.seq, 0, "a server refuses the number 0");
    debug_assert!(
        !file.name.is_empty() && !file.name.contains('/'),
        "a server refuses the name '{}'",
        file.name
    );

    out.extend_from_slice(b"file ");
    out.extend_from_slice(&text::quote_if_needed(file.name.as_bytes()));
    out.extend_from_slice(format!(" seq {} type {kind}", file.seq).as_bytes());

    let offsets = [
        ("startoffset", file.start_offset),
        ("endoffset", file.end_offset),
    ];
    for (key, offset) in offsets {
        if let Some(offset) = offset {
            out.extend_from_slice(format!(" {key} {offset}").as_bytes());
        }
    }
    if let Some(bytes) = file.bytes {
        out.extend_from_slice(format!(" bytes {bytes}").as_bytes());
    }
    for (key, checksum) in [("crc64", file.checksum), ("trailer", file.trailer)] {
        if let Some(checksum) = checksum {
            out.extend_from_slice(format!(" {key} {checksum:016x}").as_bytes());
        }
    }

    out.push(b'\n');
}

/// The beginning of a line, for an error message.
fn excerpt(line: &[u8]) -> String {
    const SHOWN: usize = 120;
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    line[..line.len().min(SHOWN)].escape_ascii().to_string()
}
