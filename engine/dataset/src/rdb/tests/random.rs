//! Tests with random values of all types: they are the same after writing and reading.

use super::{Content, dataset_of, file_of, limits, load, load_bytes, new_store, options, put};
use crate::rdb::dump::{FooterCheck, dump, restore};
use crate::rdb::{Compression, Source, VerifyChecksum};
use crate::value::Value;
use crate::value::list::StoredNode;
use crate::value::restore::Limits;
use crate::value::stream::StreamId;
use dovetail_memory::Body;
use dovetail_test_depth::by_depth;
use proptest::collection::{btree_map, btree_set, vec};
use proptest::prelude::*;
use std::convert::Infallible;

/// Low limits, so that small collections already get their large encoding.
pub(super) fn tight() -> Limits {
    let mut tight = limits();
    tight.list.max_listpack_size = 5;
    tight.list.compress_depth = 1;
    tight.hash.entries = 6;
    tight.set.ints = 6;
    tight.set.entries = 4;
    tight.zset.entries = 6;
    tight
}

fn word() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => vec(any::<u8>(), 0..12),
        3 => any::<i64>().prop_map(|n| n.to_string().into_bytes()),
        2 => (-200_i64..200).prop_map(|n| n.to_string().into_bytes()),
        1 => (0_u8..4, 20_usize..200).prop_map(|(byte, len)| vec![byte; len]),
        1 => vec(any::<u8>(), 20..200),
    ]
}

fn score() -> impl Strategy<Value = f64> {
    prop_oneof![
        (-50_i32..50).prop_map(f64::from),
        any::<f64>().prop_filter("numbers only", |score| !score.is_nan()),
        Just(f64::INFINITY),
        Just(f64::NEG_INFINITY),
    ]
}

fn zset() -> impl Strategy<Value = Content> {
    btree_map(word(), score(), 1..30).prop_map(|pairs| {
        let pairs = pairs.into_iter();
        let pairs = pairs.map(|(member, score)| ((score + 0.0).to_bits(), member));
        let mut pairs: Vec<(u64, Vec<u8>)> = pairs.collect();
        pairs.sort_by(|left, right| {
            let scores = [left, right].map(|pair| f64::from_bits(pair.0));
            let by_score = scores[0].partial_cmp(&scores[1]).unwrap();
            by_score.then_with(|| left.1.cmp(&right.1))
        });
        Content::Zset(pairs)
    })
}

fn stream() -> impl Strategy<Value = Content> {
    let id = || (0_u64..90, 1_u64..9).prop_map(|(ms, seq)| StreamId { ms, seq });
    let words = vec(word(), 1..4).prop_map(|words| [words.clone(), words].concat());
    let pending = btree_map(id(), (word(), 0_u64..1 << 31), 0..30);
    (btree_map(id(), words, 0..40), pending).prop_map(|(entries, pending)| {
        let pending = pending.into_iter();
        let pending = pending.map(|(id, (consumer, count))| (id, consumer, count));
        Content::Stream(entries.into_iter().collect(), pending.collect())
    })
}

/// A list that is a few bytes short of the 8 KiB of a listpack is left out. Pushing its elements can make it a quicklist
/// that comes back as a listpack, with the same elements.
fn list_of_long_elements() -> impl Strategy<Value = Content> {
    let is_clear = |all: &Vec<Vec<u8>>| !(8100..8200).contains(&all.concat().len());
    vec(vec(any::<u8>(), 1000..20_000), 1..8)
        .prop_filter("its encoding is certain", is_clear)
        .prop_map(Content::List)
}

pub(super) fn content() -> impl Strategy<Value = Content> {
    let long = (any::<u8>(), 0_usize..200_000).prop_map(|(byte, len)| vec![byte; len]);
    prop_oneof![
        word().prop_map(Content::String),
        long.prop_map(Content::String),
        vec(any::<u8>(), 2000..5000).prop_map(Content::String),
        vec(word(), 1..60).prop_map(Content::List),
        list_of_long_elements(),
        btree_map(word(), word(), 1..30).prop_map(Content::Hash),
        btree_set(word(), 1..30).prop_map(Content::Set),
        btree_set(
            (-40_000_i64..40_000).prop_map(|n| n.to_string().into_bytes()),
            1..30
        )
        .prop_map(Content::Set),
        zset(),
        stream(),
    ]
}

/// A source that returns at most `piece` bytes per call.
struct Trickle<'a> {
    rest: &'a [u8],
    piece: usize,
}

impl Source for Trickle<'_> {
    type Error = Infallible;

    fn fill(&mut self, into: &mut [u8]) -> Result<usize, Infallible> {
        let piece = self.piece.min(into.len());
        self.rest.fill(&mut into[..piece])
    }
}

#[test]
fn compressed_nodes_of_a_list_are_copied_only_into_compressed_files() {
    let limits = tight();
    let mut store = new_store();
    let elements = (0..50).map(|byte| vec![byte; 100]).collect();
    put(&mut store, b"k", &Content::List(elements), &limits);

    let entry = store.find(limits.hash.hasher.hash_one(b"k".as_slice()), b"k");
    let Body::Object(Value::List(list)) = entry.unwrap().body() else {
        panic!("the list has several nodes");
    };
    let Some(StoredNode::Compressed { bytes, .. }) = list.stored_nodes(1).next() else {
        panic!("an inner node is compressed");
    };
    let lzf = bytes.as_lzf().unwrap();

    for (compression, is_copied) in [(Compression::On, true), (Compression::Off, false)] {
        let file = file_of(&store, compression);
        assert_eq!(file.windows(lzf.len()).any(|part| part == lzf), is_copied);

        let mut options = options();
        options.limits = tight();
        assert_eq!(load(file.as_slice(), options).unwrap(), dataset_of(&store));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(by_depth(4, 64)))]

    #[test]
    fn a_snapshot_is_read_back_unchanged(
        contents in btree_map(vec(any::<u8>(), 0..40), content(), 0..20),
        expire_times in vec(proptest::option::of(1_u64..1 << 45), 20),
        is_tight: bool,
        compresses: bool,
        piece in 1_usize..100_000,
    ) {
        let limits = if is_tight { tight() } else { limits() };
        let mut store = new_store();
        for ((key, content), expire_time) in contents.iter().zip(expire_times) {
            put(&mut store, key, content, &limits);
            let hash = limits.hash.hasher.hash_one(key.as_slice());
            store.find_mut(hash, key).unwrap().set_expire_time(expire_time);
        }
        let expected = dataset_of(&store);
        let compression = if compresses { Compression::On } else { Compression::Off };
        let file = file_of(&store, compression);
        let mut options = options();
        options.limits = limits;
        let source = Trickle { rest: &file, piece };
        prop_assert_eq!(&load(source, options.clone()).unwrap(), &expected);
        // With other limits, values may get another encoding, but their contents are the same.
        options.limits = super::limits();
        options.verify = VerifyChecksum::No;
        let again = load(file.as_slice(), options).unwrap();
        let contents = |all: &super::Dataset| -> Vec<Content> {
            all.values().map(|known| known.0.clone()).collect()
        };
        prop_assert_eq!(contents(&again), contents(&expected));
    }

    #[test]
    fn a_dumped_value_is_restored_unchanged(content in content(), is_tight: bool, compresses: bool) {
        let limits = if is_tight { tight() } else { limits() };
        let mut store = new_store();
        put(&mut store, b"key", &content, &limits);
        let compression = if compresses { Compression::On } else { Compression::Off };
        let payload = dump(store.sample(0).unwrap(), compression);
        let mut other = new_store();
        let restored = restore(&payload, limits, FooterCheck::STRICT).unwrap();
        restored.put(|tag, body| other.insert_new(3, b"key", tag, body, None));
        prop_assert_eq!(dataset_of(&other), dataset_of(&store));
    }

    #[test]
    fn the_reader_accepts_any_bytes_without_panic(inner in vec(any::<u8>(), 0..300)) {
        let mut file = b"REDIS0010".to_vec();
        file.extend_from_slice(&inner);
        let _either = load_bytes(&file);
    }
}
