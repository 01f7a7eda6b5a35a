//! Rebuilds the replication backlog from the AOF, so that a replication log continues without a gap after a crash.
//!
//! Shape: the log trails the server, so after a crash the AOF has changes that the log still needs, at the same offsets.
//! The records of an AOF are the bytes of the replication stream, except that the stream also has commands that change
//! no data, such as PING and PUBLISH. Two annotations record the difference:
//!
//! | annotation | meaning |
//! | --- | --- |
//! | `#AT:offset` | what follows is the stream from this offset on; `-` says that it differs from the stream |
//! | `#SKIP:bytes count` | here the stream has `count` commands of this length that change no data |
//!
//! The loader replaces each skipped command by a filler of the same length.
//! Invariant: a rebuilt backlog has the same changes as the original stream, and its commands begin at the same offsets.

use super::aof_mark::AofMark;
use super::backlog::Backlog;
use super::history::ReplicationId;
use super::state::Replication;
use crate::persistence::STORED_OFFSET_LIMIT;
use dovetail_aof::write;
use dovetail_base::number::parse_u64;
use dovetail_config::Config;
use dovetail_quorum::Marker;
use dovetail_resp::Args;

const AT: &str = "AT:";
const SKIP: &str = "SKIP:";
/// Precedes records that differ from the stream.
const AT_UNKNOWN: &[u8] = b"#AT:-\r\n";
/// The commands that only replicas get, besides PING.
const SKIPPED: [&[u8]; 4] = [b"REPLCONF", b"PUBLISH", b"SPUBLISH", b"CLUSTER"];
/// The last argument of a filler consists of this byte.
const PADDING: u8 = b'.';
/// The length of a PING without an argument.
const PING_BYTES: usize = 14;
/// A longer part of the stream is not compared with the AOF, because that would stall the event loop.
const COMPARED_BYTES_MAX: u64 = 64 << 20;

/// A command in the replication stream.
struct Command<'a> {
    bytes: &'a [u8],
    name: &'a [u8],
    first_arg: Option<&'a [u8]>,
}

impl<'a> Command<'a> {
    /// The command with which `stream` begins. `None` if it is incomplete.
    fn first_of(stream: &'a [u8]) -> Option<Self> {
        let mut rest = stream;
        let mut words = [None; 2];
        for index in 0..take_length(&mut rest)? {
            let len = take_length(&mut rest)?;
            let (word, after) = rest.split_at_checked(len)?;
            rest = after.strip_prefix(b"\r\n")?;
            if let Some(kept) = words.get_mut(index) {
                *kept = Some(word);
            }
        }

        let [name, first_arg] = words;
        Some(Self {
            bytes: &stream[..stream.len() - rest.len()],
            name: name?,
            first_arg,
        })
    }

    fn is_marker(&self) -> bool {
        self.name == b"PING" && self.first_arg.is_some_and(Marker::is_one)
    }

    /// Whether a filler can stand for this command.
    fn is_skippable(&self) -> bool {
        let is_padding = |arg: &[u8]| arg.iter().all(|byte| *byte == PADDING);
        let is_heartbeat = self.name == b"PING" && self.first_arg.is_none_or(is_padding);
        (is_heartbeat || SKIPPED.contains(&self.name)) && Filler::of(self.bytes.len()).is_some()
    }
}

/// Removes a line such as `*3` or `$5` from `bytes`, and returns its number.
fn take_length(bytes: &mut &[u8]) -> Option<usize> {
    let end = memchr::memchr(b'\r', bytes)?;
    let number = parse_u64(bytes.get(1..end)?)?;
    *bytes = bytes.get(end + 2..)?;
    usize::try_from(number).ok()
}

/// A command of a given length that has no effect on the data.
struct Filler {
    words: &'static [&'static [u8]],
    /// The length of its last argument, if it has one besides `words`.
    padding: Option<usize>,
}

impl Filler {
    /// A filler of `len` bytes. `None` for a few very short lengths.
    fn of(len: usize) -> Option<Self> {
        if len == PING_BYTES {
            return Some(Self {
                words: &[b"PING"],
                padding: None,
            });
        }

        // Each form misses one length wherever the length of its padding gets another digit. The other form has it.
        // The number is the length of the form without the padding and these digits.
        let forms: [(&[&[u8]], usize); 2] = [(&[b"PING"], 19), (&[b"REPLCONF", b"GETACK"], 35)];
        forms.into_iter().find_map(|(words, fixed)| {
            let rest = len.checked_sub(fixed)?;
            let digits = |number: usize| number.max(1).ilog10() as usize + 1;
            let mut paddings = rest.saturating_sub(digits(rest))..rest;
            let padding = paddings.find(|padding| padding + digits(*padding) == rest)?;
            Some(Self {
                words,
                padding: Some(padding),
            })
        })
    }

    fn write(&self, out: &mut Vec<u8>) {
        let padding = self.padding.map(|len| vec![PADDING; len]);
        let mut argv = self.words.to_vec();
        argv.extend(padding.as_deref());
        write::command(out, argv);
    }
}

/// Removes the skippable commands at the beginning of `stream`, and writes their annotations to `out`.
fn write_skips(stream: &mut &[u8], out: &mut Vec<u8>) {
    let skippable_len = |stream: &[u8]| {
        let command = Command::first_of(stream).filter(Command::is_skippable)?;
        Some(command.bytes.len())
    };

    while let Some(len) = skippable_len(stream) {
        let mut count = 0;
        while skippable_len(stream) == Some(len) {
            *stream = &stream[len..];
            count += 1;
        }
        out.extend_from_slice(format!("#{SKIP}{len} {count}\r\n").as_bytes());
    }
}

fn at(offset: u64) -> Vec<u8> {
    format!("#{AT}{offset}\r\n").into_bytes()
}

/// The part of the stream that the AOF does not describe yet. `None` if it is gone, or too long.
fn undescribed(backlog: &Backlog) -> Option<Vec<u8>> {
    let (from, end) = (backlog.described, backlog.end());
    if !backlog.covers(from) || end - from > COMPARED_BYTES_MAX {
        return None;
    }

    let mut stream = Vec::new();
    backlog.copy(from..end, &mut stream);
    Some(stream)
}

/// Annotates the `records` of a primary for the AOF. `changes` is their form in the stream, and is about to be appended
/// to `backlog`.
pub(super) fn annotate_own(backlog: &mut Backlog, records: &[u8], changes: &[u8]) -> Vec<u8> {
    let skips = undescribed(backlog).and_then(|stream| {
        let mut rest = stream.as_slice();
        let mut out = at(backlog.described);
        write_skips(&mut rest, &mut out);
        rest.is_empty().then_some(out)
    });

    let mut out = if records == changes {
        skips.unwrap_or_else(|| at(backlog.end()))
    } else {
        AT_UNKNOWN.to_vec()
    };
    out.extend_from_slice(records);
    backlog.described = backlog.end() + changes.len() as u64;
    out
}

/// The records of a replica, annotated for the AOF.
pub(super) struct Annotated {
    pub(super) bytes: Vec<u8>,
    /// The offset in the stream at which the records end, if the last one is a marker of a linearizable shard.
    pub(super) marker_end: Option<u64>,
}

/// Annotates the `records` that a replica has made while it executed the end of `backlog`. `last_marker_end` is the offset
/// in the stream after the last marker that it has executed.
pub(super) fn annotate_received(
    backlog: &mut Backlog,
    records: &[u8],
    last_marker_end: Option<u64>,
) -> Annotated {
    if let Some(annotated) = match_stream(backlog, records) {
        return annotated;
    }

    // The backlog cannot be rebuilt from these records, but the position after them is still known.
    backlog.described = backlog.end();
    Annotated {
        bytes: [AT_UNKNOWN, records].concat(),
        marker_end: last_marker_end.filter(|_| ends_with_marker(records)),
    }
}

fn ends_with_marker(mut records: &[u8]) -> bool {
    while let Some(command) = Command::first_of(records) {
        records = &records[command.bytes.len()..];
        if records.is_empty() {
            return command.is_marker();
        }
    }
    false
}

/// Finds `records` in the stream. A replica encodes each change anew, which nearly always gives the same bytes.
fn match_stream(backlog: &mut Backlog, mut records: &[u8]) -> Option<Annotated> {
    let received = undescribed(backlog)?;
    let mut stream = received.as_slice();
    let mut bytes = at(backlog.described);
    let mut ends_with_marker = false;

    while !records.is_empty() {
        write_skips(&mut stream, &mut bytes);
        let command = Command::first_of(stream)?;
        match records.strip_prefix(command.bytes) {
            Some(rest) => records = rest,
            // The primary has selected the database that is selected already. In the AOF that does no harm.
            None if command.name == b"SELECT" => {}
            None => return None,
        }
        bytes.extend_from_slice(command.bytes);
        stream = &stream[command.bytes.len()..];
        ends_with_marker = command.is_marker();
    }

    backlog.described = backlog.end() - stream.len() as u64;
    Some(Annotated {
        bytes,
        marker_end: ends_with_marker.then_some(backlog.described),
    })
}

/// Rebuilds the end of the replication stream while an AOF is loaded.
#[derive(Debug, Default)]
pub(crate) struct BacklogLoader {
    /// How many bytes of the stream are kept. With 0, nothing is rebuilt.
    bytes_max: u64,
    /// The stream up to the last record. `None` while the records are not known to be those of the stream.
    backlog: Option<Backlog>,
    /// The replication ID of the last mark within `backlog`.
    id: Option<ReplicationId>,
    scratch: Vec<u8>,
}

impl BacklogLoader {
    /// A loader that keeps as much as the backlog of this server holds, or nothing if it has no replication log.
    pub(crate) fn new(replication: &Replication, config: &Config) -> Self {
        if !replication.has_confirming_link() {
            return Self::default();
        }
        Self {
            bytes_max: replication.backlog_bytes(config),
            ..Self::default()
        }
    }

    /// Takes an annotation, without its `#`.
    pub(crate) fn add_annotation(&mut self, text: &[u8]) {
        if self.bytes_max == 0 {
            return;
        }

        if let Some(offset) = text.strip_prefix(AT.as_bytes()) {
            let offset = parse_u64(offset).filter(|offset| *offset < STORED_OFFSET_LIMIT);
            if offset != self.end() {
                self.backlog = offset.map(Backlog::new);
                self.id = None;
            }
        } else if let Some(run) = text.strip_prefix(SKIP.as_bytes())
            && self.fill(run).is_none()
        {
            self.backlog = None;
        }
    }

    /// Appends the fillers for `bytes count`. `None` if that is invalid, or more than the backlog holds.
    fn fill(&mut self, run: &[u8]) -> Option<()> {
        let mut numbers = run.split(|byte| *byte == b' ').map(parse_u64);
        let (len, count) = (numbers.next()??, numbers.next()??);
        if count == 0 || len.checked_mul(count)? > self.bytes_max {
            return None;
        }

        self.scratch.clear();
        Filler::of(usize::try_from(len).ok()?)?.write(&mut self.scratch);
        for _ in 0..count {
            self.append_scratch();
        }
        Some(())
    }

    /// Takes a record.
    #[inline]
    pub(crate) fn add_command(&mut self, args: &Args<'_>) {
        if self.backlog.is_some() {
            self.scratch.clear();
            write::request(&mut self.scratch, args);
            self.append_scratch();
        }
    }

    fn append_scratch(&mut self) {
        if let Some(backlog) = &mut self.backlog {
            backlog.append(&self.scratch);
            backlog.forget(backlog.end().saturating_sub(self.bytes_max));
        }
    }

    /// Takes a mark, which confirms the offset and names the replication ID.
    pub(crate) fn add_mark(&mut self, mark: &AofMark) {
        self.backlog.take_if(|backlog| backlog.end() != mark.offset);
        let Some(backlog) = &mut self.backlog else {
            return;
        };

        if let Some(former) = self.id.replace(mark.id)
            && former != mark.id
            && let Some(end) = mark.ancestors.end_of(former)
        {
            backlog.end_id(former, end);
        }
    }

    fn end(&self) -> Option<u64> {
        self.backlog.as_ref().map(Backlog::end)
    }

    /// Gives `replication` the rebuilt backlog, if it ends at `offset` like the loaded data.
    pub(crate) fn finish(self, replication: &mut Replication, offset: u64) {
        if let Some(mut backlog) = self.backlog.filter(|backlog| backlog.end() == offset) {
            backlog.described = offset;
            replication.backlog = backlog;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use dovetail_aof::{AofItem, Reader};

    fn encode(lines: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        for line in lines {
            let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
            write::command(&mut out, words);
        }
        out
    }

    /// The offset at which the backlog of `aof` begins, and its bytes.
    fn rebuild(aof: &[u8]) -> Option<(u64, Vec<u8>)> {
        let mut loader = BacklogLoader {
            bytes_max: 1 << 20,
            ..BacklogLoader::default()
        };
        let mut reader = Reader::new(0);
        reader.push(aof);
        while let Some(item) = reader.next_item().unwrap() {
            match item {
                AofItem::Command { args, .. } => loader.add_command(&args),
                AofItem::Annotation(text) => loader.add_annotation(text),
                _ => {}
            }
        }

        let backlog = loader.backlog?;
        let mut bytes = Vec::new();
        backlog.copy(backlog.begin()..backlog.end(), &mut bytes);
        Some((backlog.begin(), bytes))
    }

    #[test]
    fn there_is_a_filler_for_each_length_above_30() {
        for len in (31..1100).chain(9_900..10_100).chain([PING_BYTES]) {
            let mut bytes = Vec::new();
            Filler::of(len).unwrap().write(&mut bytes);
            assert_eq!(bytes.len(), len);
            assert!(Command::first_of(&bytes).unwrap().is_skippable());
        }
    }

    #[test]
    fn the_aof_of_a_primary_restores_its_changes_at_their_offsets() {
        let mut backlog = Backlog::new(70);
        let mut aof = Vec::new();
        for change in ["SET a 1", "SET b 2"] {
            backlog.append(&encode(&["PING", "PING", "PUBLISH c m"]));
            let change = encode(&[change]);
            aof.extend(annotate_own(&mut backlog, &change, &change));
            backlog.append(&change);
        }

        let skipped = ["PING", "PING", "PING .........."];
        let expected = [&skipped[..], &["SET a 1"], &skipped, &["SET b 2"]].concat();
        assert_eq!(rebuild(&aof), Some((70, encode(&expected))));

        // A script has kept a change from the AOF.
        aof.extend(annotate_own(&mut backlog, &[], &encode(&["SET c 3"])));
        assert_eq!(rebuild(&aof), None);
    }

    #[test]
    fn the_aof_of_a_replica_restores_the_stream_only_if_it_has_the_same_changes() {
        let marker = "PING quorum:1@a+2";
        let stream = encode(&["PING", "SELECT 0", "SET a 1", marker]);
        let mut backlog = Backlog::new(70);
        backlog.append(&stream);
        backlog.append(&encode(&["PING"]));
        let same = annotate_received(&mut backlog, &encode(&["SET a 1", marker]), None);
        assert_eq!(same.marker_end, Some(70 + stream.len() as u64));
        assert_eq!(rebuild(&same.bytes), Some((70, stream)));

        backlog.append(&encode(&["SET b 2", marker]));
        let other = annotate_received(&mut backlog, &encode(&["SET b 3", marker]), Some(200));
        assert_eq!(other.marker_end, Some(200));
        let open = annotate_received(&mut backlog, &encode(&[marker, "SET c 4"]), Some(200));
        assert_eq!(open.marker_end, None);
        assert_eq!(rebuild(&[same.bytes, other.bytes].concat()), None);
    }
}
