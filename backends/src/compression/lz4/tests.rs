//! Compares the codec with `lz4_flex`.

use super::open;
use dovetail_base::rng::Rng;
use lz4_flex::block::{compress_with_dict, decompress_with_dict};

const DICTIONARY: &[u8] =
    br#"{"name":"Ann","email":"ann@example.com","roles":["reader","writer"],"visits":0}"#;

/// Pieces of the dictionary, runs of one byte, and noise.
fn value(rng: &mut Rng) -> Vec<u8> {
    let mut value = Vec::new();
    for _ in 0..rng.below(12) {
        let [kind, start, len, ..] = rng.bits().to_le_bytes().map(usize::from);
        match kind % 3 {
            0 => value.extend(DICTIONARY.iter().skip(start % 60).take(len % 70)),
            1 => value.extend(DICTIONARY[..1 + start % 5].repeat(len)),
            _ => value.extend((0..len % 40).map(|_| rng.bits().to_le_bytes()[0])),
        }
    }
    value
}

#[test]
fn blocks_cross_between_this_codec_and_lz4_flex() {
    let mut lz4 = open(DICTIONARY).unwrap();
    let mut rng = Rng::new(1);
    for _ in 0..500 {
        let value = value(&mut rng);
        let mut ours = Vec::new();
        lz4.compress(&value, &mut ours).unwrap();
        assert_eq!(
            decompress_with_dict(&ours, value.len(), DICTIONARY).unwrap(),
            value
        );

        for block in [ours, compress_with_dict(&value, DICTIONARY)] {
            let mut restored = vec![0; value.len()];
            lz4.decompress(&block, &mut restored).unwrap();
            assert_eq!(restored, value);
        }
    }
}

#[test]
fn damaged_blocks_decode_as_in_lz4_flex_or_fail() {
    let mut lz4 = open(DICTIONARY).unwrap();
    let mut rng = Rng::new(2);
    for _ in 0..2000 {
        let value = value(&mut rng);
        let mut block = Vec::new();
        lz4.compress(&value, &mut block).unwrap();
        let [at, byte, ..] = rng.bits().to_le_bytes();
        let at = usize::from(at) % block.len();
        block[at] = byte;

        let mut restored = vec![0; value.len()];
        if lz4.decompress(&block, &mut restored).is_ok() {
            assert_eq!(
                decompress_with_dict(&block, value.len(), DICTIONARY).unwrap(),
                restored
            );
        }
    }
}
