//! A snapshot in two steps is the same as in one, wherever its pieces begin and end.

use super::random::tight;
use super::{Content, file_by_hand, file_of, limits, load_bytes, new_store, put, write_store};
use crate::rdb::dump::{FooterCheck, dump, restore};
use crate::rdb::{Compression, FilePacker, RdbErrorKind, WriteChecksum, WriteOptions, Writer};
use crate::value::Value;
use dovetail_memory::Store;
use dovetail_seam::save_file::{Packer, RawData};

/// Strings and lists of up to 200 KB. Every second one can be compressed.
fn store() -> Store<Value> {
    let mut store = new_store();
    let mut state = 1_u64;
    for number in 0..40_usize {
        let mut byte = || {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1);
            (state >> 56) as u8
        };
        let text: Vec<u8> = match number % 2 {
            0 => vec![byte(); number * number * 125],
            _ => std::iter::repeat_with(byte)
                .take(number * number * 125)
                .collect(),
        };
        let content = match number % 3 {
            0 => Content::List(
                text.chunks(1000)
                    .map(<[u8]>::to_vec)
                    .chain([b"end".to_vec()])
                    .collect(),
            ),
            _ => Content::String(text),
        };
        put(
            &mut store,
            format!("key:{number}").as_bytes(),
            &content,
            &tight(),
        );
    }
    store
}

pub(super) fn pack(packer: &mut FilePacker, raw: RawData, file: &mut Vec<u8>) {
    packer.announce(&raw.long_texts);
    let mut pieces = raw.pieces;
    while let Some(piece) = pieces.pop() {
        file.extend_from_slice(packer.pack(&piece));
    }
}

#[test]
fn two_steps_write_the_same_file_as_one() {
    let store = store();
    for compression in [Compression::On, Compression::Off] {
        let expected = file_of(&store, compression);
        for keys_at_once in [1, 3, 1000] {
            let options = WriteOptions {
                compression,
                checksum: WriteChecksum::On,
            };
            let (mut writer, mut packer) = Writer::in_two_steps(options);
            writer.begin().unwrap();
            let mut file = Vec::new();
            let mut keys = 0;
            write_store(&mut writer, &store, &mut |writer, entry, usage| {
                writer.key(entry, usage).unwrap();
                keys += 1;
                if keys % keys_at_once == 0 {
                    pack(&mut packer, writer.take_raw(), &mut file);
                }
            });
            pack(&mut packer, writer.into_raw(), &mut file);
            file.extend_from_slice(packer.end());
            assert!(
                file == expected,
                "{compression:?}, {keys_at_once} keys at once"
            );
        }
    }
}

#[test]
fn a_very_long_string_is_compressed_in_blocks() {
    let repeating = (0..=250_u8).cycle().take((5 << 20) + 3);
    let content = Content::String(repeating.collect());
    let mut store = new_store();
    put(&mut store, b"k", &content, &tight());
    let entry = store.sample(0).unwrap();

    let payload = dump(entry, Compression::On);
    assert!(payload.len() < 1 << 20, "{} bytes", payload.len());
    let mut copy = new_store();
    let restored = restore(&payload, limits(), FooterCheck::STRICT).unwrap();
    restored.put(|tag, body| copy.insert_new(1, b"k", tag, body, None));
    assert!(dump(copy.sample(0).unwrap(), Compression::Off) == dump(entry, Compression::Off));
}

#[test]
fn a_string_is_decompressed_across_the_ends_of_the_read_buffer() {
    // Each number is a run of literals, and each repetition a copy.
    let words = (0..40_000_u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes());
    let content = Content::String(words.flat_map(|word| word.repeat(3)).collect());
    let mut store = new_store();
    put(&mut store, b"k", &content, &tight());
    let entry = store.sample(0).unwrap();

    let payload = dump(entry, Compression::On);
    assert!((256 << 10..800_000).contains(&payload.len()));
    let mut copy = new_store();
    let restored = restore(&payload, limits(), FooterCheck::STRICT).unwrap();
    restored.put(|tag, body| copy.insert_new(1, b"k", tag, body, None));
    assert!(dump(copy.sample(0).unwrap(), Compression::Off) == dump(entry, Compression::Off));
}

#[test]
fn an_impossible_length_is_refused_before_anything_is_decompressed() {
    // The key announces 1 MB that would expand to 1 TB. The file ends there, so reading on would find it truncated.
    let key = b"\0\x01k\xc3\x80\0\x10\0\0\x81\0\0\x01\0\0\0\0\0";
    let error = load_bytes(&file_by_hand(b"REDIS0010", key)).unwrap_err();
    assert_eq!(error.reason, RdbErrorKind::Compression);
}
