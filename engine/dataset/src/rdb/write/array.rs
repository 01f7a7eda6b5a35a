//! Writes arrays. A number with a fraction is written as its text.

use super::Encoder;
use super::parts::PART_BYTES;
use crate::rdb::values::array::{INTEGER, SHORT_BYTES_MAX, SHORT_TEXT, TEXT};
use crate::value::array::{Array, INDEX_MAX};
use dovetail_base::number::parse_i64;
use std::ops::Range;

/// The integers that Redis keeps as such.
const INTEGERS: Range<i64> = -(1 << 61)..1 << 61;

impl Encoder<'_> {
    /// Writes the part of `array` that begins at the index `from`. Returns where the next part begins.
    pub(super) fn array_part(&mut self, array: &Array, from: u64) -> Option<u64> {
        let until = self.written() + PART_BYTES;
        if from == 0 {
            self.length(array.count() as u64);
            // A flag for whether the array has an insert cursor, and then the index inserted last.
            self.length((array.cursor > 0).into());
            if let Some(last) = array.cursor.checked_sub(1) {
                self.length(last);
            }
        }

        for (index, text) in array.range(from, INDEX_MAX) {
            if self.written() >= until {
                return Some(index);
            }
            self.length(index);
            let text = text.as_bytes();
            if let Some(number) = parse_i64(text).filter(|number| INTEGERS.contains(number)) {
                self.length(INTEGER);
                self.raw(&number.to_le_bytes());
            } else {
                let is_short = text.len() <= SHORT_BYTES_MAX;
                self.length(if is_short { SHORT_TEXT } else { TEXT });
                self.long_text(text);
            }
        }
        None
    }
}
