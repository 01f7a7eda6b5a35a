//! Tests of the AOF: write it, then read it truncated, in chunks, or damaged.

mod last_file;

use super::names::BaseFormat;
use super::*;
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;
use proptest::prelude::*;

/// An owned copy of an item.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Read {
    Command(Vec<Vec<u8>>),
    Time(i64),
    Verified(u64),
    Note(Vec<u8>),
}

impl Read {
    fn of(item: AofItem<'_>) -> Self {
        match item {
            AofItem::Command { args, .. } => {
                Self::Command(args.iter_from(0).map(<[u8]>::to_vec).collect())
            }
            AofItem::Timestamp(at) => Self::Time(at),
            AofItem::Verified(len) => Self::Verified(len),
            AofItem::Annotation(text) => Self::Note(text.to_vec()),
        }
    }
}

/// The result of reading an AOF: the items up to its end or an error.
#[derive(Debug)]
struct ReadResult {
    items: Vec<Read>,
    end: Result<Tail, AofError>,
    reader: Reader,
}

/// Reads `log` in chunks. Their lengths are those of `pieces`, repeated.
fn read_in(log: &[u8], pieces: &[usize]) -> ReadResult {
    read_with(Reader::new(0), log, pieces)
}

fn read_with(mut reader: Reader, log: &[u8], pieces: &[usize]) -> ReadResult {
    let mut items = Vec::new();
    let mut rest = log;
    let mut lens = pieces.iter().cycle();
    let end = loop {
        match reader.next_item() {
            Ok(Some(item)) => items.push(Read::of(item)),
            Ok(None) if rest.is_empty() => break reader.end(),
            Ok(None) => {
                let wanted = lens.next().copied().unwrap_or(usize::MAX).max(1);
                let room = reader.room();
                let len = wanted.min(rest.len()).min(room.len());
                room[..len].copy_from_slice(&rest[..len]);
                reader.mark_filled(len);
                rest = &rest[len..];
            }
            Err(error) => {
                assert_eq!(reader.next_item().unwrap_err(), error, "a flaw stays");
                assert_eq!(reader.end(), Err(error));
                break Err(error);
            }
        }
    };
    ReadResult { items, end, reader }
}

fn read(log: &[u8]) -> ReadResult {
    read_in(log, &[usize::MAX])
}

/// An AOF with its items and the positions of their ends.
#[derive(Clone, Debug, Default)]
struct Log {
    bytes: Vec<u8>,
    /// Ends of items outside of transactions: the AOF can be truncated there.
    safe: Vec<usize>,
    /// Ends of items inside of transactions.
    inside: Vec<usize>,
    items: Vec<Read>,
}

impl Log {
    fn mark(&mut self, is_safe: bool) {
        if is_safe {
            self.safe.push(self.bytes.len());
        } else {
            self.inside.push(self.bytes.len());
        }
    }

    fn command(&mut self, argv: &[&[u8]], is_safe: bool) {
        write::command(&mut self.bytes, argv);
        let argv = argv.iter().map(|arg| arg.to_vec()).collect();
        self.items.push(Read::Command(argv));
        self.mark(is_safe);
    }

    fn time(&mut self, at: i64) {
        write::timestamp(&mut self.bytes, at);
        self.items.push(Read::Time(at));
        self.mark(true);
    }

    /// An AOF of random batches, with or without checksum lines.
    fn random(rng: &mut Rng, checksummed: bool) -> Self {
        let mut log = Self {
            safe: vec![0],
            ..Self::default()
        };
        let mut checksum_writer = ChecksumWriter::new();
        for batch in 0..1 + rng.below(4) {
            let from = log.bytes.len();
            if rng.below(2) == 0 {
                log.time(1_700_000_000 + i64::try_from(batch).unwrap());
            }
            for _ in 0..1 + rng.below(3) {
                if rng.below(3) == 0 {
                    log.command(&[b"MULTI"], false);
                    for _ in 0..1 + rng.below(3) {
                        log.random_command(rng, false);
                    }
                    log.command(&[b"EXEC"], true);
                } else {
                    log.random_command(rng, true);
                }
            }
            if checksummed {
                let covered = (log.bytes.len() - from) as u64;
                checksum_writer.append_line(&mut log.bytes, from);
                log.items.push(Read::Verified(covered));
                log.mark(true);
            }
        }
        log
    }

    fn random_command(&mut self, rng: &mut Rng, is_safe: bool) {
        let mut value = vec![0; usize::try_from(rng.below(60)).unwrap()];
        rng.fill(&mut value);
        // Some values contain text that looks like records or checksum lines.
        match rng.below(4) {
            0 => value.extend_from_slice(b"\r\n*1\r\n$4\r\nEXEC\r\n"),
            1 => value.extend_from_slice(b"\r\n#DT:crc=0123456789abcdef len=7\r\n"),
            _ => {}
        }
        self.command(&[b"SET", b"key", &value], is_safe);
    }

    /// The expected result for the first `len` bytes.
    fn expected(&self, len: usize) -> Tail {
        let cut = *self.safe.iter().rfind(|at| **at <= len).unwrap() as u64;
        if self.safe.contains(&len) {
            Tail::Complete
        } else if self.inside.contains(&len) {
            Tail::Transaction { cut }
        } else {
            Tail::Record { cut }
        }
    }
}

#[test]
fn a_log_is_read_back_in_chunks_of_any_length() {
    let mut rng = Rng::new(1);
    for round in 0..200 {
        let log = Log::random(&mut rng, round % 2 == 0);
        for pieces in [&[usize::MAX][..], &[1], &[2, 3], &[17, 1, 64]] {
            let result = read_in(&log.bytes, pieces);
            assert_eq!(result.end, Ok(Tail::Complete));
            assert_eq!(result.items, log.items);
        }
    }
}

#[test]
fn a_truncated_log_is_not_reported_as_damaged_and_keeps_complete_transactions() {
    let mut rng = Rng::new(2);
    for round in 0..by_depth(4, 60) {
        let log = Log::random(&mut rng, round % 2 == 0);
        for len in (0..=log.bytes.len()).step_by(by_depth(7, 1)) {
            let result = read_in(&log.bytes[..len], &[37]);
            let expected = log.expected(len);
            assert_eq!(result.end, Ok(expected), "{len} of {log:?}");
            // After truncation to the reported length, the AOF is complete and has the first items.
            if let Some(cut) = expected.cut() {
                let again = read(&log.bytes[..usize::try_from(cut).unwrap()]);
                assert_eq!(again.end, Ok(Tail::Complete));
                assert!(log.items.starts_with(&again.items));
            }
        }
    }
}

#[test]
fn a_file_that_ends_in_zeros_can_be_truncated_before_them() {
    let mut rng = Rng::new(3);
    for round in 0..by_depth(2, 20) {
        let log = Log::random(&mut rng, round % 2 == 0);
        for len in (0..log.bytes.len()).step_by(by_depth(7, 1)) {
            // An argument that itself ends in zeros looks the same; the result is correct for it, too.
            let mut zeroed = log.bytes[..len].to_vec();
            zeroed.resize(log.bytes.len().max(len + 700), 0);
            let result = read_in(&zeroed, &[100]);
            let cut = log.expected(len).cut().unwrap_or(len as u64);
            let Ok(Tail::Zeros { cut: found, zeros }) = result.end else {
                panic!("{:?} at {len} of {log:?}", result.end);
            };
            assert_eq!(found, cut, "at {len}");
            assert!(zeros >= cut);
        }
    }
}

#[test]
fn a_flipped_bit_in_a_checksummed_log_is_detected_or_changes_no_command() {
    let mut rng = Rng::new(4);
    let is_command = |read: &&Read| matches!(read, Read::Command(_));
    for _ in 0..by_depth(1, 12) {
        let log = Log::random(&mut rng, true);
        let commands: Vec<_> = log.items.iter().filter(is_command).collect();
        for at in (0..log.bytes.len()).step_by(by_depth(23, 1)) {
            for bit in 0..8 {
                let mut flipped = log.bytes.clone();
                flipped[at] ^= 1 << bit;
                let result = read_in(&flipped, &[50]);
                if result.end.is_err() {
                    continue;
                }
                // Damage to the last checksum line may stay undetected, but then the commands are unchanged.
                let found: Vec<_> = result.items.iter().filter(is_command).collect();
                assert_eq!(found, commands, "bit {bit} of byte {at}: {:?}", result.end);
            }
        }
    }
}

#[test]
fn a_wrong_length_before_the_last_checksum_is_reported_as_damage_not_as_truncation() {
    let mut log = Log::default();
    let mut checksum_writer = ChecksumWriter::new();
    for value in [b"aaaaa".repeat(9), b"b".repeat(10), b"c".repeat(10)] {
        let from = log.bytes.len();
        log.command(&[b"SET", b"k", &value], true);
        checksum_writer.append_line(&mut log.bytes, from);
    }
    // Make the first value seem longer than the file.
    let at = log.bytes.windows(5).position(|w| w == b"$45\r\n").unwrap();
    log.bytes.splice(at..at + 3, b"$4500".iter().copied());
    let error = read(&log.bytes).end.unwrap_err();
    let AofError::Corrupt { from, reason, .. } = error else {
        panic!("{error}")
    };
    assert_eq!((from, reason), (0, checksum::ChecksumError::Swallowed));
}

#[test]
fn a_missing_repeated_or_moved_batch_is_detected() {
    let mut rng = Rng::new(5);
    let mut batches = Vec::new();
    let mut checksum_writer = ChecksumWriter::new();
    for _ in 0..3 {
        let mut log = Log::default();
        log.random_command(&mut rng, true);
        checksum_writer.append_line(&mut log.bytes, 0);
        batches.push(log.bytes);
    }
    let order = |order: &[usize]| {
        let bytes: Vec<u8> = order.iter().flat_map(|i| batches[*i].clone()).collect();
        read(&bytes).end
    };
    assert_eq!(order(&[0, 1, 2]), Ok(Tail::Complete));
    for wrong in [&[0, 2][..], &[1, 2], &[0, 0, 1], &[0, 2, 1], &[2]] {
        assert!(order(wrong).is_err(), "{wrong:?}");
    }
}

#[test]
fn checksumming_continues_after_another_server_has_appended_commands() {
    let mut log = Log::default();
    log.command(&[b"SET", b"a", b"1"], true);
    ChecksumWriter::new().append_line(&mut log.bytes, 0);
    log.command(&[b"SET", b"b", b"2"], true);
    let plain = read(&log.bytes);
    assert_eq!(plain.end, Ok(Tail::Complete));
    let mut checksum_writer = plain.reader.checksum_writer();
    let from = log.bytes.len();
    log.command(&[b"SET", b"c", b"3"], true);
    checksum_writer.append_line(&mut log.bytes, from);
    let result = read(&log.bytes);
    assert_eq!(
        (result.end, result.reader.checksums()),
        (Ok(Tail::Complete), 2)
    );
    // When the file ends with a checksum line, no `open` line is needed.
    let mut checksum_writer = result.reader.checksum_writer();
    let from = log.bytes.len();
    log.command(&[b"SET", b"d", b"4"], true);
    checksum_writer.append_line(&mut log.bytes, from);
    assert_eq!(read(&log.bytes).end, Ok(Tail::Complete));
    assert_eq!(
        log.bytes.windows(9).filter(|w| w == b"#DT:open ").count(),
        1
    );
    let last = log.bytes.len() - 60;
    log.bytes[last] ^= 1;
    assert!(read(&log.bytes).end.is_err());
}

#[test]
fn checksums_written_after_a_truncation_continue_the_chain() {
    let mut rng = Rng::new(6);
    for _ in 0..20 {
        let log = Log::random(&mut rng, true);
        for len in 0..log.bytes.len() {
            let result = read(&log.bytes[..len]);
            let cut = result.end.unwrap().cut().unwrap_or(len as u64);
            let mut bytes = log.bytes[..usize::try_from(cut).unwrap()].to_vec();
            let from = bytes.len();
            let mut checksum_writer = result.reader.checksum_writer();
            write::command(&mut bytes, ["DEL", "x"]);
            checksum_writer.append_line(&mut bytes, from);
            let result = read(&bytes);
            assert_eq!(result.end, Ok(Tail::Complete), "cut to {cut}");
            assert!(result.reader.checksums() > 0);
        }
    }
}

/// The offset and the error of an invalid AOF.
fn reason(log: &[u8]) -> (u64, FormatError) {
    match read_in(log, &[1]).end {
        Err(AofError::Format { at, reason, .. }) => (at, reason),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_word_beyond_the_limit_must_be_whole() {
    let header = b"*1\r\n$536870913\r\n";
    let arg_ends = header.len() as u64 + 536_870_913;
    for (file_len, is_valid) in [(arg_ends - 1, false), (arg_ends, true)] {
        let mut reader = Reader::new(0).with_file_len(file_len);
        reader.room()[..header.len()].copy_from_slice(header);
        reader.mark_filled(header.len());
        assert_eq!(reader.next_item().is_ok(), is_valid, "{file_len}");
    }
}

#[test]
fn format_errors_have_the_offset_of_the_first_invalid_byte() {
    assert_eq!(reason(b"SET a b\r\n"), (0, FormatError::Record));
    assert_eq!(reason(b"*1\r\n$1\r\na\r\n\0x"), (11, FormatError::Record));
    assert_eq!(reason(b"*1\r\n:1\r\n"), (4, FormatError::Argument));
    assert_eq!(reason(b"*1\r\n$1\r\nabc"), (9, FormatError::ArgEnd));
    assert_eq!(reason(b"*1\r\n$1\r\na\rx"), (10, FormatError::ArgEnd));
    assert_eq!(reason(b"*-1\r\n"), (1, FormatError::Number));
    assert_eq!(reason(b"*\r\n"), (1, FormatError::Number));
    assert_eq!(reason(b"*1\n$1"), (2, FormatError::Number));
    assert_eq!(reason(b"*0\r\n"), (1, FormatError::Limit));
    assert_eq!(reason(b"*2147483648\r\n"), (1, FormatError::Limit));
    assert_eq!(reason(b"*1\r\n$536870913\r\n"), (5, FormatError::Limit));
    assert_eq!(
        reason(b"*99999999999999999999\r\n"),
        (1, FormatError::Limit)
    );
    assert_eq!(
        reason(&[b"#".as_slice(), &[b'x'; 2000]].concat()),
        (0, FormatError::Annotation)
    );
    assert_eq!(
        read(b"*1\r\n$1\r\na\r\n*1\r\n$1\r\nab")
            .end
            .unwrap_err()
            .to_string(),
        "Bad file format at offset 20: the end of a word was expected \
         (in the record at offset 11)"
    );
    let snapshot = read(b"REDIS0010\xfa").end.unwrap_err();
    assert!(snapshot.to_string().contains("the beginning of a snapshot"));
}

#[test]
fn a_stated_length_without_data_allocates_no_memory() {
    let mut reader = Reader::new(0);
    let log = b"*2147483647\r\n$536870912\r\nabc";
    reader.room()[..log.len()].copy_from_slice(log);
    reader.mark_filled(log.len());
    assert!(matches!(reader.next_item(), Ok(None)));
    assert!(reader.room().len() < 4 << 20);
    assert_eq!(reader.end(), Ok(Tail::Record { cut: 0 }));
}

#[test]
fn large_words_and_commands_of_many_words_are_read() {
    let mut log = Log::default();
    let large = vec![b'x'; 3 << 20];
    let many: Vec<Vec<u8>> = (0..50_000)
        .map(|i| format!("word{i}").into_bytes())
        .collect();
    let many: Vec<&[u8]> = many.iter().map(Vec::as_slice).collect();
    log.command(&[b"SET", b"k", &large], true);
    log.command(&many, true);
    log.command(&[b"GET", &large, b"", &large], true);
    for pieces in [&[usize::MAX][..], &[65536], &[9973]] {
        let result = read_in(&log.bytes, pieces);
        assert_eq!(result.end, Ok(Tail::Complete));
        assert!(result.items == log.items);
    }
}

#[test]
fn annotations_of_other_servers_are_returned() {
    let log = b"#TS:1700000000\r\n#anything\n*1\r\n$4\r\nPING\r\n#TS:x\r\n";
    let result = read(log);
    assert_eq!(result.end, Ok(Tail::Complete));
    let expected = [
        Read::Time(1_700_000_000),
        Read::Note(b"anything".to_vec()),
        Read::Command(vec![b"PING".to_vec()]),
        Read::Note(b"TS:x".to_vec()),
    ];
    assert_eq!(result.items, expected);
}

#[test]
fn a_repeated_multi_belongs_to_the_open_transaction() {
    let mut log = Vec::new();
    write::select(&mut log, 0);
    let before = log.len() as u64;
    write::multi(&mut log);
    write::command(&mut log, ["SET", "a", "1"]);
    write::multi(&mut log);
    assert_eq!(read(&log).end, Ok(Tail::Transaction { cut: before }));
    write::exec(&mut log);
    assert_eq!(read(&log).end, Ok(Tail::Complete));
    // MULTI as an argument, or with arguments, does not begin a transaction.
    write::command(&mut log, ["SET", "MULTI", "1"]);
    write::command(&mut log, ["multi", "x"]);
    assert_eq!(read(&log).end, Ok(Tail::Complete));
}

#[test]
fn a_manifest_is_parsed_and_written_back_unchanged() {
    let text = b"file \"a b.1.base.rdb\" seq 1 type b\nfile h seq 4 type h\n\
        file x seq 2 type i startoffset 10 endoffset 20\nfile y seq 7 type i startoffset 20\n\
        file z seq 8 type i bytes 77\n";
    let manifest = Manifest::parse(text).unwrap();
    assert_eq!(manifest.to_bytes(), text);
    assert_eq!(manifest.base.as_ref().unwrap().name, "a b.1.base.rdb");
    assert_eq!(manifest.incrs[0].end_offset, Some(20));
    let loaded: Vec<_> = manifest.loaded().map(|file| file.seq).collect();
    assert_eq!(loaded, [1, 2, 7, 8]);
    assert_eq!(manifest.incrs[2].bytes, Some(77));
    // Comments, the order of pairs, unknown pairs and the case of keys do not matter.
    let other = b"# by hand\n seq 1 TYPE b file 'a b.1.base.rdb' color blue\r\n";
    assert_eq!(Manifest::parse(other).unwrap().base, manifest.base);
    assert!(Manifest::parse(b"# nothing\n").unwrap().is_empty());
}

/// Invalid manifests and the beginning of their error messages.
const BAD_MANIFESTS: [(&[u8], &str); 21] = [
    (b"", "Found an empty AOF manifest"),
    (
        b"file a seq 1 type b",
        "The AOF manifest file contains too long line (line 1: ",
    ),
    (b"\n", "Invalid AOF manifest file format (line 1: '')"),
    (
        b"file a seq 1 type b\n\n",
        "Invalid AOF manifest file format (line 2: '')",
    ),
    (
        b"file a seq 1\n",
        "Invalid AOF manifest file format (line 1: 'file a seq 1')",
    ),
    (b"file a seq 1 type\n", "Invalid AOF manifest file format"),
    (b"seq 1 type b x y\n", "Invalid AOF manifest file format"),
    (b"file a seq 0 type b\n", "Invalid AOF manifest file format"),
    (b"file a seq x type b\n", "Invalid AOF manifest file format"),
    (
        b"file a seq -1 type b\n",
        "Invalid AOF manifest file format",
    ),
    (
        b"file a seq 9223372036854775807 type b\n",
        "Invalid AOF manifest file format",
    ),
    (
        b"file \"a seq 1 type b\n",
        "Invalid AOF manifest file format",
    ),
    (
        b"file \"\" seq 1 type b\n",
        "Invalid AOF manifest file format",
    ),
    (
        b"file \xff seq 1 type b\n",
        "Invalid AOF manifest file format",
    ),
    (b"file a seq 1 type z\n", "Unknown AOF file type (line 1: "),
    (
        b"file a seq 1 type b\nfile b seq 2 type b\n",
        "Found duplicate base file information (line 2: 'file b seq 2 type b')",
    ),
    (
        b"file a seq 2 type i\nfile b seq 2 type i\n",
        "Found a non-monotonic sequence number (line 2: ",
    ),
    (
        b"file a/b seq 1 type b\n",
        "File can't be a path, just a filename (line 1: ",
    ),
    (
        b"file .. seq 1 type b\n",
        "File can't be a path, just a filename",
    ),
    (
        b"file a seq 1 type b startoffset z\n",
        "Invalid AOF manifest file format",
    ),
    (
        b"file a seq 1 type i bytes -1\n",
        "Invalid AOF manifest file format",
    ),
];

#[test]
fn an_invalid_manifest_gets_the_error_of_redis() {
    let result = |text: &[u8]| Manifest::parse(text).unwrap_err().to_string();
    for (text, expected) in BAD_MANIFESTS {
        let result = result(text);
        assert!(
            result.starts_with(expected),
            "{result} of {}",
            text.escape_ascii()
        );
    }
    let long = [b"# ".as_slice(), &[b'x'; 1100], b"\n"].concat();
    assert!(result(&long).starts_with("The AOF manifest file contains too long line (line 1: "));
}

#[test]
fn new_files_never_have_the_name_of_a_listed_one() {
    let p = "appendonly.aof";
    let mut manifest = Manifest::default();
    assert_eq!(
        manifest.next_base(p, BaseFormat::Rdb).name,
        "appendonly.aof.1.base.rdb"
    );
    for seq in 1..=3 {
        let next = manifest.next_incr(p);
        assert_eq!(
            (next.seq, next.name.as_str()),
            (seq, names::incr(p, seq).as_str())
        );
        manifest.incrs.push(next);
    }
    let base = manifest.next_base(p, BaseFormat::Commands);
    manifest.replace_base(base, 3);
    let base = manifest.next_base(p, BaseFormat::Rdb);
    assert_eq!(base.seq, 2);
    manifest.replace_base(base, 4);
    assert!(manifest.incrs.is_empty());
    assert_eq!(manifest.history.len(), 4);
    // The server will delete the files of the history, so their numbers are not free.
    assert_eq!(manifest.next_incr(p).seq, 4);
    // An AOF of Redis 6 that became the base file has another name, but also the number 1.
    let old = Manifest::parse(b"file appendonly.aof seq 1 type b\n").unwrap();
    assert_eq!(old.next_incr(p).seq, 1);
    assert_eq!(old.next_base(p, BaseFormat::Rdb).seq, 2);
}

proptest! {
    #[test]
    fn the_reader_accepts_any_bytes_without_panic_and_the_chunk_size_does_not_matter(
        log in proptest::collection::vec(
            prop_oneof![
                Just(b"*".to_vec()), Just(b"$".to_vec()), Just(b"\r\n".to_vec()),
                Just(b"1".to_vec()), Just(b"3".to_vec()), Just(b"\0".to_vec()),
                Just(b"*1\r\n$5\r\nMULTI\r\n".to_vec()), Just(b"#DT:crc=".to_vec()),
                Just(b"#DT:open crc=0000000000000000\r\n".to_vec()), Just(b" len=".to_vec()),
                Just(b"#TS:1\r\n".to_vec()), Just(b"$1\r\nx\r\n".to_vec()),
                proptest::collection::vec(any::<u8>(), 0..4),
            ],
            0..40,
        ),
        pieces in proptest::collection::vec(1_usize..30, 1..4),
    ) {
        let log = log.concat();
        let whole = read(&log);
        let parts = read_in(&log, &pieces);
        prop_assert_eq!(whole.items, parts.items);
        // With larger chunks the reader may detect an error earlier, but it is the same error.
        prop_assert_eq!(whole.end, parts.end);
        if let Ok(tail) = whole.end {
            prop_assert!(tail.cut().unwrap_or(0) <= log.len() as u64);
        }
    }

    #[test]
    fn the_manifest_parser_accepts_any_text_without_panic(
        argv in proptest::collection::vec(
            prop_oneof![
                Just("file"), Just("seq"), Just("type"), Just("b"), Just("i"), Just("h"),
                Just("1"), Just("2"), Just("\n"), Just("\""), Just("a"), Just("#"),
            ],
            0..40,
        ),
    ) {
        let text = argv.join(" ").into_bytes();
        if let Ok(manifest) = Manifest::parse(&text)
            && !manifest.is_empty()
        {
            prop_assert_eq!(Manifest::parse(&manifest.to_bytes()), Ok(manifest));
        }
    }
}

#[test]
fn a_value_in_a_stream_may_look_like_a_checksum_line() {
    // The length is right: these are the bytes before the line.
    let line = "#DT:crc=0123456789abcdef len=9\r\n";
    let record = format!("*1\r\n${}\r\n{line}\r\n", line.len());
    let read = |reader| read_with(reader, record.as_bytes(), &[]).end;
    assert!(
        read(Reader::new(0)).is_err(),
        "a record of a file is damaged"
    );
    assert_eq!(read(Reader::for_stream(0)), Ok(Tail::Complete));
}

#[test]
fn an_optional_command_is_read_as_the_command_itself() {
    let argv: [&[u8]; 4] = [b"HPERSIST", b"*6", b"FIELDS", b"x"];
    let mut log = Vec::new();
    write::optional(&mut log, &argv);
    assert!(log.starts_with(b"*7\r\n$4\r\nEVAL\r\n"));
    let mut reader = Reader::new(0);
    reader.push(&log);
    let Ok(Some(AofItem::Command { args, .. })) = reader.next_item() else {
        panic!("a command was written");
    };
    let mut again = Vec::new();
    write::request(&mut again, &args);
    let mut plain = Vec::new();
    write::command(&mut plain, argv);
    assert_eq!(again, plain);
}

#[test]
fn peeking_shows_the_complete_commands_and_takes_none() {
    let log = b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n#TS:1\r\n*1\r\n$4\r\nPING\r\n";
    let peek = |bytes: &[u8], count: usize| {
        let mut reader = Reader::for_stream(100);
        let mut last_args = Vec::new();
        reader.push(bytes);
        let end = reader.peek_commands(count, &mut |args| {
            last_args.extend_from_slice(args.get(args.len() - 1));
            true
        });
        assert_eq!(reader.offset(), 100);
        (end - 100, last_args)
    };
    for len in 0..=log.len() {
        let (end, last_args) = match len {
            0..20 => (0, ""),
            20..27 => (20, "a"),
            27..41 => (27, "a"),
            _ => (41, "aPING"),
        };
        assert_eq!(peek(&log[..len], 3), (end, last_args.into()), "{len}");
    }
    assert_eq!(peek(log, 2), (27, b"a".into()));
    for invalid in ["*0\r\n", "*1\r\n$9999999999999999999\r\n", "*1\r\n:1\r\n"] {
        assert_eq!(peek(invalid.as_bytes(), 3), (0, Vec::new()));
    }
}

#[test]
fn every_change_to_the_manifest_of_a_backup_is_detected() {
    let plain = b"file a seq 1 type b bytes 90\nfile b seq 1 type i bytes 9\n";
    let mut manifest = Manifest::parse(plain).unwrap();
    manifest.incrs[0].checksum = Some(FileChecksum::of(b"123456789"));
    manifest.base.as_mut().unwrap().trailer = Some(0xfeed);
    let text = manifest.to_bytes();
    assert!(text.ends_with(b" bytes 9 crc64 995dc9bbdf1939fa\n"));
    assert_eq!(Manifest::parse(&text).unwrap(), manifest);

    for at in 0..text.len() {
        assert!(Manifest::parse(&text[..at]).is_err(), "cut at {at}");
        for bit in 0..8 {
            let mut damaged = text.clone();
            damaged[at] ^= 1 << bit;
            assert!(Manifest::parse(&damaged).is_err(), "bit {bit} of {at}");
        }
    }

    manifest.remove_checksums();
    assert_eq!(manifest.to_bytes(), plain);
}

#[test]
fn huge_arguments_are_read_like_others() {
    let huge = vec![b'x'; 8 << 20];
    let commands: [&[&[u8]]; 4] = [
        &[b"SET", b"before", b"1"],
        &[b"SET", b"key", &huge, b"PXAT", b"5"],
        &[b"MSET", b"a", &huge, b"b", &huge],
        &[b"SET", b"after", b"1"],
    ];
    let mut log = Vec::new();
    for args in commands {
        write::command(&mut log, args.iter().copied());
    }

    let read = read_in(&log, &[]);
    let expected =
        commands.map(|args| Read::Command(args.iter().map(|arg| arg.to_vec()).collect()));
    assert!(read.items == expected);
    assert_eq!(read.end, Ok(Tail::Complete));
    assert_eq!(read.reader.offset(), log.len() as u64);
}
