//! Compares the collections of the builders with those that insertions give.

use super::hash;
use crate::{PackedTable, PackedTableBuilder, RankTree, RankTreeBuilder, Shape};

/// A hash whose low 32 bits are often equal for different members.
fn colliding(member: &[u8]) -> u64 {
    hash(member) & !0xffff_f000
}

#[test]
fn a_built_table_is_like_one_from_insertions() {
    // The larger table gets its buckets in several steps.
    for (count, rehash) in [(2000, colliding as fn(&[u8]) -> u64), (75_000, hash)] {
        let mut builder = PackedTableBuilder::new(Shape::Pairs, count);
        let mut inserted = PackedTable::new(Shape::Pairs);
        for field in (0..count).map(usize::to_le_bytes) {
            builder.push(rehash(&field), &field, b"value");
            inserted.insert(rehash(&field), &field, b"value", &rehash);
        }

        let built = (0..).find_map(|_| builder.advance().unwrap()).unwrap();
        built.check(&rehash);
        assert!(built.iter().eq(inserted.iter()));
        assert_eq!(built.memory(), inserted.memory());
    }
}

#[test]
fn a_built_tree_is_like_one_from_insertions() {
    let mut builder = RankTreeBuilder::new(5000);
    let mut inserted = RankTree::new();
    for n in (0..5000_u32).rev() {
        let (member, score) = (n.to_be_bytes(), f64::from(n / 100));
        builder.push(colliding(&member), &member, score);
        inserted.insert(colliding(&member), &member, score, &colliding);
    }
    assert!(!builder.is_stuck());

    let built = (0..)
        .find_map(|_| builder.advance(&colliding).unwrap())
        .unwrap();
    built.check(&colliding);
    assert!(built.iter_from(0).eq(inserted.iter_from(0)));
    assert_eq!(built.memory(), inserted.memory());
}
