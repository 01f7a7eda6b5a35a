//! The last file of an AOF after flipped bits, power failures and edits by hand.

use super::{Read, ReadResult, read_with};
use crate::checksum::SECTOR_BYTES;
use crate::{ChecksumWriter, Reader, Tail, write};
use dovetail_base::rng::Rng;
use dovetail_test_depth::by_depth;

/// A file as the server writes it.
#[derive(Default)]
struct File {
    bytes: Vec<u8>,
    checksums: ChecksumWriter,
}

fn set(value: &[u8]) -> Vec<u8> {
    let mut record = Vec::new();
    write::command(&mut record, [b"SET".as_slice(), b"key", value]);
    record
}

impl File {
    fn batch(mut self, records: &[u8]) -> Self {
        self.checksums.begin_batch(&mut self.bytes, records.len());
        let from = self.bytes.len();
        self.bytes.extend_from_slice(records);
        self.checksums.append_line(&mut self.bytes, from);
        self
    }

    /// Its values are text, zeros like those of a lost sector, commands, and other AOFs.
    fn random(rng: &mut Rng) -> Self {
        let mut file = Self::default();
        for _ in 0..2 + rng.below(3) {
            let mut records = Vec::new();
            if rng.below(2) == 0 {
                write::timestamp(&mut records, 1_700_000_000);
                write::select(&mut records, 0);
            }
            let is_transaction = rng.below(4) == 0;
            if is_transaction {
                write::multi(&mut records);
            }
            for _ in 0..1 + rng.below(3) {
                let len = usize::try_from(rng.below(200)).unwrap();
                records.extend(set(&match rng.below(5) {
                    0 => vec![0; SECTOR_BYTES + len],
                    1 => set(b"1").repeat(len / 20),
                    2 => {
                        Self::default()
                            .batch(&set(b"1"))
                            .batch(&set(b"2"))
                            .batch(&set(b"3"))
                            .bytes
                    }
                    _ => vec![b'x'; len],
                }));
            }
            if is_transaction {
                write::exec(&mut records);
            }
            file = file.batch(&records);
        }
        file
    }
}

fn load(bytes: &[u8]) -> ReadResult {
    let reader = Reader::new(0).with_file_len(bytes.len() as u64);
    read_with(reader.with_last_file(true), bytes, &[300])
}

/// The commands that a start would run, if it had to keep only the first `len` bytes.
fn commands(bytes: &[u8], len: u64) -> Vec<Read> {
    let kept = &bytes[..usize::try_from(len).unwrap()];
    let mut result = read_with(Reader::new(0), kept, &[]);
    assert_eq!(result.end, Ok(Tail::Complete));
    result.items.retain(|item| matches!(item, Read::Command(_)));
    result.items
}

/// Whether the reader has returned only commands that were written.
fn ran_only(result: &ReadResult, written: &[Read]) -> bool {
    let ran = result
        .items
        .iter()
        .filter(|item| matches!(item, Read::Command(_)));
    ran.zip(written).all(|(ran, written)| ran == written)
}

#[test]
fn no_flipped_bit_loses_or_changes_a_write_without_a_refusal() {
    let mut rng = Rng::new(7);
    for round in 0..by_depth(2, 40) {
        let whole = File::random(&mut rng).bytes;
        let len = whole.len() as u64;
        let written = commands(&whole, len);

        // The end matters most, because no later checksum covers it.
        let last_bits = (len - 40) * 8..len * 8;
        let other_bits = (0..by_depth(30, 1500)).map(|_| rng.below(len * 8));
        for bit in last_bits.step_by(by_depth(13, 1)).chain(other_bits) {
            let mut bytes = whole.clone();
            bytes[usize::try_from(bit / 8).unwrap()] ^= 1 << (bit % 8);
            let result = load(&bytes);
            let kept = commands(&bytes, result.reader.intact_len());
            match result.end {
                Ok(_) => assert_eq!(kept, written, "round {round}, bit {bit}"),
                Err(_) => assert!(written.starts_with(&kept), "round {round}, bit {bit}"),
            }
        }
    }
}

#[test]
fn a_file_that_is_cut_anywhere_is_not_refused() {
    let mut rng = Rng::new(8);
    for _ in 0..by_depth(2, 10) {
        let whole = File::random(&mut rng).bytes;
        let written = commands(&whole, whole.len() as u64);
        for len in (0..whole.len()).step_by(by_depth(61, 1)) {
            for zeros in [0, 700] {
                let bytes = [&whole[..len], &vec![0; zeros]].concat();
                let result = load(&bytes);
                assert!(result.end.is_ok(), "{len} and {zeros}: {:?}", result.end);
                assert!(written.starts_with(&commands(&bytes, result.reader.intact_len())));
            }
        }
    }
}

#[test]
fn a_value_with_a_lost_sector_is_never_returned_and_is_cut_off_unless_it_was_synced() {
    let pipeline = [set(b"1"), set(&[b'x'; 2000]), set(b"2")].concat();
    let torn = || File::default().batch(&set(b"0")).batch(&pipeline);
    let torn_end = torn().bytes.len();
    let cut = torn()
        .bytes
        .windows(5)
        .position(|it| it == b"$2000")
        .unwrap() as u64
        - 22;
    let after_sync = |len: usize| {
        let mut records = Vec::new();
        write::synced(&mut records, len as u64);
        torn().batch(&set(b"3")).batch(&records).bytes
    };
    let hole = |is_last_batch| Some(Tail::Hole { cut, is_last_batch });

    for (mut bytes, expected) in [
        (torn().bytes, hole(true)),
        (torn().bytes[..torn_end - 30].to_vec(), hole(true)),
        (
            [&torn().bytes[..torn_end - 50], &[0; 900]].concat(),
            hole(true),
        ),
        (torn().batch(&set(b"3")).bytes, hole(false)),
        (after_sync(50), hole(false)),
        (after_sync(torn_end), None),
    ] {
        bytes[SECTOR_BYTES..2 * SECTOR_BYTES].fill(0);
        let result = load(&bytes);
        assert_eq!(result.end.ok(), expected);
        assert!(ran_only(&result, &commands(&torn().bytes, torn_end as u64)));
    }
}

#[test]
fn stale_bytes_are_cut_off_only_in_the_last_write() {
    let last = || File::default().batch(&set(b"0")).batch(&set(&[b'x'; 2000]));
    for (mut bytes, starts) in [
        (last().bytes, true),
        (last().batch(&set(b"1")).bytes, false),
    ] {
        bytes[SECTOR_BYTES..2 * SECTOR_BYTES].fill(b'y');
        assert_eq!(load(&bytes).end.is_ok(), starts);
    }
}

#[test]
fn zeros_in_the_values_of_another_server_are_no_hole() {
    let own = File::default().batch(&set(&[b'x'; 2000])).bytes;
    let whole = [own, set(&[0; 2000]), set(b"1")].concat();
    let cut = whole.len() as u64;
    assert_eq!(
        load(&[&whole, &b"*3"[..]].concat()).end,
        Ok(Tail::Record { cut })
    );
}

#[test]
fn a_value_that_imitates_its_checksum_line_is_loaded() {
    // The line would be right if it were no part of the value, but for its checksum.
    let value = [&b"#DT:crc=0123456789abcdef len=628\r\n"[..], b"."].concat();
    let zeros = set(&[0; 571]);
    let records = [zeros, set(&value)].concat();
    assert_eq!(records.windows(4).position(|it| it == b"#DT:"), Some(628));
    assert_eq!(
        load(&File::default().batch(&records).bytes).end,
        Ok(Tail::Complete)
    );
}

#[test]
fn a_command_can_be_removed_by_hand_only_if_none_follows_its_batch() {
    let flush = b"*1\r\n$8\r\nFLUSHALL\r\n";
    let flushed = || File::default().batch(&[&set(b"1")[..], flush].concat());
    let cut = set(b"1").len();
    let edited = Some(Tail::Edited { cut: cut as u64 });
    for (file, expected) in [
        (flushed(), edited),
        (flushed().batch(b"#TS:1\r\n"), edited),
        (flushed().batch(&set(b"2")), None),
    ] {
        let bytes = [&file.bytes[..cut], &file.bytes[cut + flush.len()..]].concat();
        assert_eq!(load(&bytes).end.ok(), expected);
    }
}

#[test]
fn without_checksums_a_changed_length_is_told_from_a_torn_value_of_commands() {
    let later = set(b"1").repeat(5);
    let mut record = Vec::new();
    write::command(
        &mut record,
        [b"SET".as_slice(), b"key", &[b'x'; 1000], b"PXAT", b"1"],
    );
    let mut changed = [&record[..], &later].concat();
    changed[23] = b'9';
    assert!(load(&changed).end.is_err());

    let torn = set(&later);
    for missing in [1, 2, 10, 50] {
        let result = load(&torn[..torn.len() - missing]);
        assert_eq!(result.end, Ok(Tail::Record { cut: 0 }), "{missing}");
    }
}
