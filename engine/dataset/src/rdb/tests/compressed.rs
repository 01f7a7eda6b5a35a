//! Snapshots that are compressed as a whole. The frames were made by the `lz4` program.

use super::{hex, load, load_bytes, options};
use crate::rdb::{ChecksumStatus, Event, Reader, Source};
use std::convert::Infallible;

/// `lz4 -B4 -BD -BX --content-size`: two linked blocks, for 10,000 repetitions.
const LINKED: &str = "\
    04224d185c408a110100000000002f23010000ff0956414c4b455930383100016b8000011170616263646566670700ffffffffffffffffff \
    ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff \
    ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff \
    ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff \
    ffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffffff \
    ffffffffffffffffffffffffffffffffffffffffffffffd0506263646566678147531f0000000fe9ffffffffffffffffffffffffffffffff \
    ffff7f90ff000000000000000024cdd20c00000000eac4373e";
/// `lz4 -B4`: one block that is stored as it is, for one repetition.
const STORED: &str = "\
    04224d186440a72100008056414c4b455930383100016b800000000761626364656667ff0000000000000000000000003350fedf";

/// The content of the frames: a snapshot with one string.
fn plain(repetitions: usize) -> Vec<u8> {
    let value = b"abcdefg".repeat(repetitions);
    let len = u32::try_from(value.len()).unwrap().to_be_bytes();
    [
        b"VALKEY081\x00\x01k\x80".as_slice(),
        &len,
        &value,
        b"\xff",
        &[0; 8],
    ]
    .concat()
}

fn file(frame: &str) -> Vec<u8> {
    [b"VCS\x01\x01\x00\x01".as_slice(), &hex(frame)].concat()
}

struct ByteByByte<'b>(&'b [u8]);

impl Source for ByteByByte<'_> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        Source::fill(&mut self.0, &mut into[..1])
    }
}

#[test]
fn a_compressed_snapshot_has_the_keys_of_the_plain_one() {
    for (file, plain) in [(file(LINKED), plain(10_000)), (file(STORED), plain(1))] {
        let expected = load_bytes(&plain).unwrap();
        assert_eq!(load_bytes(&file).unwrap(), expected);
        assert_eq!(load(ByteByByte(&file), options()).unwrap(), expected);
        assert_eq!(load(ByteByByte(&plain), options()).unwrap(), expected);
    }
}

#[test]
fn the_reader_ends_where_the_frame_ends() {
    let bytes = [file(LINKED), b"*1\r\n".to_vec()].concat();
    let mut reader = Reader::new(bytes.as_slice(), options());
    while !matches!(reader.next().unwrap(), Event::End(ChecksumStatus::Valid)) {}
    assert_eq!(reader.offset(), file(LINKED).len() as u64);
    assert_eq!(reader.into_rest().1, b"*1\r\n");
}

#[test]
fn every_truncation_and_every_changed_byte_is_found() {
    for whole in [file(LINKED), file(STORED)] {
        for at in 0..whole.len() {
            assert!(load_bytes(&whole[..at]).is_err(), "cut at {at}");
            let mut changed = whole.clone();
            changed[at] ^= 1;
            assert!(load_bytes(&changed).is_err(), "changed at {at}");
        }
    }
}
