//! The suite for compressors of values in memory.

use dovetail_seam::compression::{Compressor, CompressorEntry, Samples, VALUE_BYTES_MAX};
use dovetail_seam::error::ErrorKind;
use dovetail_tests::setup::by_depth;
use dovetail_tests::until;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::task::Poll;

/// Tests the `Compressor` of a `CompressorEntry`: `compressor!(lz4: LZ4);`.
#[macro_export]
macro_rules! compressor {
    ($($module:ident: $entry:expr);* $(;)?) => { $(
        mod $module {
            use super::*;
            $crate::compressor!(@cases $entry =>
                values_of_all_lengths_and_kinds_come_back_exactly [1, 3],
                another_compressor_with_the_same_dictionary_restores_the_values [2],
                a_dictionary_saves_what_all_values_have_in_common [],
                training_on_useless_samples_gives_a_dictionary_that_works [3],
                a_compressor_works_while_it_trains_and_a_new_training_replaces_the_old [4],
                damage_causes_no_panic [6],
            );
        }
    )* };
    (@cases $entry:expr => $($case:ident $rules:tt,)*) => { $(
        #[test]
        fn $case() {
            $crate::rules::COMPRESSOR.check(&$rules, || $crate::compressors::$case($entry));
        }
    )* };
}

fn random_bytes(random: &mut SmallRng, len: usize) -> Vec<u8> {
    (0..len).map(|_| random.random()).collect()
}

/// A value whose first 200 bytes are those of all values of its `family`. They are random, so only a dictionary helps.
fn member_of(family: u64, number: u64) -> Vec<u8> {
    let shared = random_bytes(&mut SmallRng::seed_from_u64(family), 200);
    let own = format!("{{\"id\":{number},\"visits\":{}}}", number * 7919 % 1000);
    [shared, own.into_bytes()].concat()
}

fn samples_of(values: impl IntoIterator<Item = Vec<u8>>) -> Samples {
    let mut samples = Samples::default();
    for value in values {
        samples.push(&value);
    }
    samples
}

fn samples_of_family(family: u64) -> Samples {
    samples_of((0..200).map(|number| member_of(family, number)))
}

fn await_dictionary(compressor: &mut dyn Compressor) -> Vec<u8> {
    let poll = || match compressor.poll_training() {
        Poll::Ready(dictionary) => Ok(Some(dictionary)),
        Poll::Pending => Ok(None),
    };
    until("the training ends", poll).unwrap()
}

fn train(entry: CompressorEntry, samples: Samples) -> Vec<u8> {
    let mut compressor = entry.start(&[]).unwrap();
    compressor.start_training(samples);
    await_dictionary(&mut *compressor)
}

/// The empty dictionary, and one for the family 0.
fn dictionaries(entry: CompressorEntry) -> [Vec<u8>; 2] {
    [Vec::new(), train(entry, samples_of_family(0))]
}

/// Compresses `value`, and checks that the bytes which were in the buffer stay.
fn compress(compressor: &mut dyn Compressor, value: &[u8]) -> Vec<u8> {
    let mut buffer = b"head".to_vec();
    compressor.compress(value, &mut buffer).unwrap();
    buffer.strip_prefix(b"head").unwrap().to_vec()
}

fn assert_restores(compressor: &mut dyn Compressor, compressed: &[u8], value: &[u8]) {
    let mut restored = vec![0xaa; value.len()];
    compressor.decompress(compressed, &mut restored).unwrap();
    assert!(restored == value, "a value of {} bytes", value.len());
}

/// A value of `len` bytes that mixes random bytes, runs, repetitions, and parts of the family 0.
fn mixed(random: &mut SmallRng, len: usize) -> Vec<u8> {
    let member = member_of(0, 1);
    let mut value = Vec::new();
    while value.len() < len {
        let longest = [20, 20, 600][random.random_range(0..3)];
        let piece = random.random_range(1..=longest);
        match random.random_range(0..4) {
            0 => value.extend(random_bytes(random, piece)),
            1 => value.resize(value.len() + piece, random.random_range(0..3)),
            2 => value.extend(member.iter().skip(random.random_range(0..40)).take(piece)),
            _ => {
                let from = random.random_range(0..=value.len());
                value.extend_from_within(from..value.len().min(from + piece));
            }
        }
    }
    value.truncate(len);
    value
}

pub fn values_of_all_lengths_and_kinds_come_back_exactly(entry: CompressorEntry) {
    let random = &mut SmallRng::seed_from_u64(1);
    let long = [4096, 65_535, 65_536, VALUE_BYTES_MAX];
    let mut values = Vec::new();
    for len in (1..by_depth(40, 600)).chain(long) {
        values.extend([vec![0; len], random_bytes(random, len), mixed(random, len)]);
    }

    for dictionary in dictionaries(entry) {
        let compressor = &mut *entry.start(&dictionary).unwrap();
        for value in &values {
            let compressed = compress(compressor, value);
            assert_restores(compressor, &compressed, value);
        }
    }
}

pub fn another_compressor_with_the_same_dictionary_restores_the_values(entry: CompressorEntry) {
    let random = &mut SmallRng::seed_from_u64(2);
    let values = Vec::from_iter((1..50).map(|number| mixed(random, number * 40)));
    for dictionary in dictionaries(entry) {
        let mut writer = entry.start(&dictionary).unwrap();
        let compressed = Vec::from_iter(values.iter().map(|value| compress(&mut *writer, value)));
        drop(writer);

        let reader = &mut *entry.start(&dictionary).unwrap();
        for (compressed, value) in compressed.iter().zip(&values).rev() {
            assert_restores(reader, compressed, value);
            assert_restores(reader, compressed, value);
        }
    }
}

fn assert_suits_family(entry: CompressorEntry, dictionary: &[u8], family: u64) {
    let compressor = &mut *entry.start(dictionary).unwrap();
    let unseen = member_of(family, 1_000_000);
    let compressed = compress(compressor, &unseen);
    assert_restores(compressor, &compressed, &unseen);
    let len = compressed.len();
    assert!(len < unseen.len() / 2, "{len} of {} bytes", unseen.len());
}

pub fn a_dictionary_saves_what_all_values_have_in_common(entry: CompressorEntry) {
    assert_suits_family(entry, &train(entry, samples_of_family(0)), 0);
}

pub fn training_on_useless_samples_gives_a_dictionary_that_works(entry: CompressorEntry) {
    let random = &mut SmallRng::seed_from_u64(3);
    let useless = [
        Samples::default(),
        samples_of([b"x".to_vec()]),
        samples_of(vec![vec![0; 4096]; 4]),
        samples_of((0..100).map(|_| random_bytes(random, 100))),
    ];
    for samples in useless {
        let compressor = &mut *entry.start(&train(entry, samples)).unwrap();
        let value = mixed(random, 1000);
        let compressed = compress(compressor, &value);
        assert_restores(compressor, &compressed, &value);
    }
}

pub fn a_compressor_works_while_it_trains_and_a_new_training_replaces_the_old(
    entry: CompressorEntry,
) {
    let compressor = &mut *entry.start(&[]).unwrap();
    let value = member_of(1, 1);
    compressor.start_training(samples_of_family(1));
    let compressed = compress(compressor, &value);
    compressor.start_training(samples_of_family(2));
    assert_restores(compressor, &compressed, &value);

    assert_suits_family(entry, &await_dictionary(compressor), 2);
    // The training has not changed the compressor's own dictionary.
    assert_restores(compressor, &compressed, &value);
}

pub fn damage_causes_no_panic(entry: CompressorEntry) {
    let random = &mut SmallRng::seed_from_u64(4);
    let damage = |random: &mut SmallRng, bytes: &[u8]| {
        let mut bytes = bytes.to_vec();
        let at = random.random_range(0..bytes.len().min(300));
        if random.random_bool(0.3) {
            bytes.truncate(at);
        } else {
            bytes[at] ^= 1 << random.random_range(0..8);
        }
        bytes
    };

    let dictionary = train(entry, samples_of_family(0));
    let compressor = &mut *entry.start(&dictionary).unwrap();
    for round in 0..by_depth(100, 2000) {
        let value = mixed(random, 400);
        let compressed = compress(compressor, &value);
        let mut restored = vec![0; value.len()];
        if let Err(error) = compressor.decompress(&damage(random, &compressed), &mut restored) {
            assert_eq!(error.kind(), ErrorKind::Damaged);
        }
        assert_restores(compressor, &compressed, &value);

        if round % 10 == 0
            && let Ok(mut other) = entry.start(&damage(random, &dictionary))
        {
            drop(other.decompress(&compressed, &mut restored));
        }
    }
}

#[cfg(test)]
mod built_in {
    use dovetail_backends::compression::COMPRESSORS;
    use dovetail_seam::compression::CompressorEntry;
    use dovetail_seam::error::ErrorKind;

    fn row(name: &str) -> CompressorEntry {
        *COMPRESSORS.iter().find(|row| row.name == name).unwrap()
    }

    crate::compressor!(lz4: row("lz4"));

    /// The suite `optional-libraries` of `cargo x test` runs this with the cargo feature.
    #[test]
    fn zstd_keeps_the_contract_or_names_its_cargo_feature() {
        let zstd = row("zstd");
        if let Err(error) = zstd.start(&[]) {
            assert_eq!(error.kind(), ErrorKind::Unsupported);
            assert!(
                error
                    .to_string()
                    .ends_with("`cargo build --release --features zstd`")
            );
            return;
        }
        super::values_of_all_lengths_and_kinds_come_back_exactly(zstd);
        super::another_compressor_with_the_same_dictionary_restores_the_values(zstd);
        super::a_dictionary_saves_what_all_values_have_in_common(zstd);
        super::training_on_useless_samples_gives_a_dictionary_that_works(zstd);
        super::a_compressor_works_while_it_trains_and_a_new_training_replaces_the_old(zstd);
        super::damage_causes_no_panic(zstd);
    }

    #[test]
    fn no_compressor_is_left_out() {
        assert!(COMPRESSORS.iter().map(|row| row.name).eq(["lz4", "zstd"]));
    }
}
