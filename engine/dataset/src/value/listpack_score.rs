//! Converts the scores of sorted sets from and to elements of listpacks, for loading values.

use super::{Item, zset};
use dovetail_base::double::{DoubleText, integral, parse_score};

/// The score in `item`; `None` if it is not a number.
#[must_use]
pub(super) fn read(item: Item<'_>) -> Option<f64> {
    match item {
        #[expect(
            clippy::cast_precision_loss,
            reason = "a large integer is rounded, as it would be when parsed from text"
        )]
        Item::Int(whole) => Some(whole as f64),
        Item::Bytes(text) => parse_score(text),
    }
}

/// Whether `item` encodes `score` exactly as this server would, so that it need not be encoded again.
#[must_use]
pub(super) fn is_canonical(item: Item<'_>, score: f64) -> bool {
    match (item, integral(score)) {
        (Item::Int(whole), Some(same)) => whole == same,
        (Item::Bytes(text), None) => DoubleText::of(score).as_bytes() == text,
        _ => false,
    }
}

/// Appends a member with its score to `pack`. It must sort after all members there.
pub(super) fn push_pair(pack: &mut Vec<u8>, member: &[u8], score: f64) {
    zset::push_pair(pack, member, score);
}
