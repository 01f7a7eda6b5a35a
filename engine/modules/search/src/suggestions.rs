//! The value type of `FT.SUGADD`: autocomplete strings with scores, which are found by prefix.
//!
//! The saved form is that of Redis: the number of suggestions, and for each one its text, its score and its payload.
//! Both strings end with a NUL.

use crate::text::lower;
use dovetail_memory::Mover;
use dovetail_seam::value_type::{
    Damaged, ItemReader, ItemWriter, ModuleId, ModuleType, ModuleValue, Position, TypeName,
    ValueType,
};
use std::collections::BTreeMap;
use std::ops::Bound;

const NAME: TypeName = TypeName::new("trietype0");

/// The type of keys with suggestions.
pub(crate) static TYPE: ModuleType = ModuleType::new(NAME, 1..=SINCE_COUNTER, load);
/// In this version, which Redis writes since 8.8, each entry ends with a number that suggestions do not use.
const SINCE_COUNTER: u16 = 2;

/// The most characters in a suggestion.
const CHARACTERS_MAX: usize = 255;
/// The score of a suggestion that is the prefix itself, so that it comes first.
const EXACT_SCORE: f32 = 2_147_483_648.0;
/// The factor by which a typing error lowers a score: e to the power of -2.
const ERROR_FACTOR: f64 = 0.135_335_283_236_612_7;

/// A text that can be suggested.
#[derive(Clone, Debug)]
pub(crate) struct Suggestion {
    pub(crate) text: Box<[u8]>,
    /// Never NaN.
    pub(crate) score: f32,
    /// With the NUL of the saved form.
    payload: Box<[u8]>,
}

impl Suggestion {
    /// The PAYLOAD that the client gave FT.SUGADD with the text.
    pub(crate) fn payload(&self) -> Option<&[u8]> {
        Some(&self.payload[..self.payload.len() - 1]).filter(|payload| !payload.is_empty())
    }

    /// About how many bytes it takes, with its place in the order.
    fn memory(&self) -> usize {
        112 + 3 * self.text.len() + self.payload.len()
    }

    /// The score for a search: lower for a longer text, and after a typing error.
    #[expect(clippy::cast_possible_truncation, reason = "scores have 32 bits")]
    fn score_for(&self, prefix: &[u8], has_error: bool) -> f32 {
        let mut score = if *self.text == *prefix {
            EXACT_SCORE
        } else {
            self.score
        };
        if has_error {
            score = (f64::from(score) * ERROR_FACTOR) as f32;
        }
        let missing = characters(&self.text).abs_diff(prefix.len());
        (f64::from(score) / (1.0 + missing as f64).sqrt()) as f32
    }
}

/// The value of a key.
#[derive(Clone, Debug, Default)]
pub(crate) struct Suggestions {
    /// In no particular order; a list, so that saving can continue at a position.
    all: Vec<Suggestion>,
    /// The position in `all` for each [`order_key`].
    order: BTreeMap<Box<[u8]>, usize>,
    memory: usize,
}

/// The text in lower case, a NUL, and the text itself.
fn order_key(text: &[u8]) -> Box<[u8]> {
    [&lower(text), b"\0".as_slice(), text].concat().into()
}

/// Whether `byte` continues a character of UTF-8.
fn continues(byte: u8) -> bool {
    byte & 0xc0 == 0x80
}

/// The number of characters in `text`.
pub(crate) fn characters(text: &[u8]) -> usize {
    text.iter().filter(|byte| !continues(**byte)).count()
}

/// The number of bytes with which both texts begin.
fn common(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(a, b)| a == b).count()
}

/// Returns `Ok(false)` if `key` begins with `prefix`, and `Ok(true)` if it does after one character is replaced, added
/// or left out. Otherwise returns the number of bytes at the start of `key` that rule out a match.
fn needs_edit(key: &[u8], prefix: &[u8]) -> Result<bool, usize> {
    let mut mismatch = common(key, prefix);
    if mismatch == prefix.len() {
        return Ok(false);
    }

    // Go back to the start of the UTF-8 character.
    while mismatch > 0 && continues(prefix[mismatch]) {
        mismatch -= 1;
    }
    let after = |text: &[u8]| {
        let rest = text.iter().skip(mismatch + 1);
        text.len()
            .min(mismatch + 1 + rest.take_while(|byte| continues(**byte)).count())
    };

    // Try each edit at the mismatch: a character is replaced, left out, or added.
    let mut seen = 0;
    let key_next = after(key);
    let prefix_next = after(prefix);
    for (in_key, in_prefix) in [
        (key_next, prefix_next),
        (mismatch, prefix_next),
        (key_next, mismatch),
    ] {
        let same = common(&key[in_key..], &prefix[in_prefix..]);
        // A match must not reach over the NUL into the second half of the key.
        if in_prefix + same == prefix.len()
            && (key.get(mismatch) != Some(&0) || in_key + same <= mismatch + 1)
        {
            return Ok(true);
        }
        seen = seen.max(in_key + same + 1);
    }
    Err(seen)
}

impl Suggestions {
    /// The number of suggestions.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// The suggestion with exactly this text.
    pub(crate) fn get(&self, text: &[u8]) -> Option<&Suggestion> {
        Some(&self.all[*self.order.get(&order_key(text))?])
    }

    /// Whether `text` can be a suggestion.
    pub(crate) fn accepts(text: &[u8]) -> bool {
        !text.is_empty()
            && !text.contains(&0)
            && text.len() <= 4 * CHARACTERS_MAX
            && characters(text) <= CHARACTERS_MAX
    }

    /// Adds a text that it [accepts](Self::accepts), or replaces its score. An empty `payload` keeps the old one.
    pub(crate) fn set(&mut self, text: &[u8], score: f32, payload: &[u8]) {
        let at = *self.order.entry(order_key(text)).or_insert(self.all.len());
        if at == self.all.len() {
            let text = text.into();
            let payload = [0].into();
            self.all.push(Suggestion {
                text,
                score,
                payload,
            });
            self.memory += self.all[at].memory();
        }
        let own = &mut self.all[at];
        own.score = score;
        if !payload.is_empty() {
            self.memory = self.memory - own.payload.len() + payload.len() + 1;
            own.payload = [payload, b"\0"].concat().into();
        }
    }

    /// Removes a text. Returns whether it was there.
    pub(crate) fn remove(&mut self, text: &[u8]) -> bool {
        let Some(at) = self.order.remove(&order_key(text)) else {
            return false;
        };
        self.memory -= self.all.swap_remove(at).memory();
        if let Some(moved) = self.all.get(at) {
            self.order.insert(order_key(&moved.text), at);
        }
        true
    }

    /// Calls `visit` with each suggestion that begins with `prefix` in any case, and with whether it needs an edit for
    /// that.
    fn each(&self, prefix: &[u8], is_fuzzy: bool, mut visit: impl FnMut(usize, bool)) {
        let mut from = Vec::from(if is_fuzzy { &[] } else { prefix });
        'seek: loop {
            let rest = (Bound::Included(from.as_slice()), Bound::Unbounded);
            for (key, position) in self.order.range::<[u8], _>(rest) {
                match needs_edit(key, prefix) {
                    Ok(has_error) if is_fuzzy || !has_error => visit(*position, has_error),
                    Err(seen) if is_fuzzy => {
                        // No key with this beginning can fit: continue after them all.
                        if let Some([head @ .., last @ 0..=0xfe]) = key.get(..seen) {
                            from = [head, &[last + 1]].concat();
                            continue 'seek;
                        }
                    }
                    _ => return,
                }
            }
            return;
        }
    }

    /// The `limit` best suggestions for `prefix` with their scores, the best first. `is_fuzzy`
    /// allows one typing error.
    pub(crate) fn best(
        &self,
        prefix: &[u8],
        is_fuzzy: bool,
        limit: usize,
    ) -> Vec<(&Suggestion, f32)> {
        let prefix = lower(prefix);
        let mut found = Vec::new();
        let cut = |found: &mut Vec<(&Suggestion, f32)>| {
            // The sort is stable, so equal scores stay in alphabetical order.
            found.sort_by(|one, other| other.1.total_cmp(&one.1));
            found.truncate(limit);
        };

        self.each(&prefix, is_fuzzy, |position, has_error| {
            found.push((
                &self.all[position],
                self.all[position].score_for(&prefix, has_error),
            ));
            if found.len() / 2 > limit {
                cut(&mut found);
            }
        });
        cut(&mut found);
        found
    }
}

impl ValueType for Suggestions {
    fn memory(&self) -> usize {
        size_of::<Self>() + self.memory
    }

    fn free_effort(&self) -> usize {
        self.all.len()
    }

    fn drain(&mut self, budget: &mut u32) {
        while *budget > 0 && self.all.pop().is_some() {
            self.order.pop_last();
            *budget -= 1;
        }
    }

    fn check(&self) {
        assert_eq!(self.order.len(), self.all.len());
        for (key, at) in &self.order {
            assert_eq!(*key, order_key(&self.all[*at].text));
        }
        assert_eq!(self.memory, self.all.iter().map(Suggestion::memory).sum());
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.vec(&mut self.all);
        mover.items(&mut self.all, |mover, suggestion| {
            mover.slice(&mut suggestion.text);
            mover.slice(&mut suggestion.payload);
            // A map gives no mutable access to its keys.
            if let Some((mut key, at)) = self.order.remove_entry(&order_key(&suggestion.text)) {
                mover.slice(&mut key);
                self.order.insert(key, at);
            }
        });
        mover.map(&mut self.order);
    }
}

impl ModuleValue for Suggestions {
    fn id(&self) -> ModuleId {
        const { ModuleId::new(NAME, 1) }
    }

    /// A `Position` is the index of a suggestion, and the offset of the next byte of its payload.
    fn save(&self, from: Position, out: &mut dyn ItemWriter) -> Option<Position> {
        if from == Position::START {
            out.unsigned(self.all.len() as u64);
        }
        let Position(first, mut byte) = from;
        for (at, own) in self.all.iter().enumerate().skip(first) {
            if at > first && out.is_full() {
                return Some(Position(at, 0));
            }
            if byte == 0 {
                out.text(&[&own.text, b"\0".as_slice()].concat());
                out.double(own.score.into());
            }
            if let Some(next) = out.text_from(&own.payload, std::mem::take(&mut byte)) {
                return Some(Position(at, next));
            }
        }
        None
    }

    fn duplicate(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }
}

#[expect(clippy::cast_possible_truncation, reason = "scores have 32 bits")]
fn load(version: u16, items: &mut ItemReader) -> Result<Box<dyn ModuleValue>, Damaged> {
    let mut suggestions = Suggestions::default();
    for _ in 0..items.unsigned()? {
        let text = items.text()?;
        let score = items.double()?;
        let payload = items.text()?;
        if version >= SINCE_COUNTER {
            items.unsigned()?;
        }

        // Redis does not always set the last byte of a payload.
        match (text.strip_suffix(b"\0"), payload.split_last()) {
            (Some(text), Some((_, payload))) if Suggestions::accepts(text) && !score.is_nan() => {
                suggestions.set(text, score as f32, payload);
            }
            _ => return Err(Damaged("a suggestion is not valid")),
        }
    }
    Ok(Box::new(suggestions))
}

#[cfg(test)]
mod tests {
    use super::Suggestions;

    /// The Levenshtein distance.
    fn distance(one: &[char], other: &[char]) -> usize {
        match (one, other) {
            ([a, rest @ ..], [b, others @ ..]) => (distance(rest, others) + usize::from(a != b))
                .min(distance(rest, other) + 1)
                .min(distance(one, others) + 1),
            _ => one.len() + other.len(),
        }
    }

    #[test]
    fn a_fuzzy_search_finds_exactly_the_texts_that_begin_within_one_edit() {
        let mut texts = vec![Vec::new()];
        for at in 0..40 {
            let longer =
                ['a', '\u{e8}', '\u{e9}'].map(|letter| [texts[at].as_slice(), &[letter]].concat());
            texts.extend(longer);
        }
        let bytes = |text: &[char]| String::from_iter(text).into_bytes();
        let mut all = Suggestions::default();
        texts[1..]
            .iter()
            .for_each(|text| all.set(&bytes(text), 1.0, b""));
        for prefix in &texts {
            let found = all.best(&bytes(prefix), true, usize::MAX);
            for text in &texts[1..] {
                let fits = (0..=text.len()).any(|len| distance(&text[..len], prefix) <= 1);
                let times = found
                    .iter()
                    .filter(|hit| *hit.0.text == bytes(text))
                    .count();
                assert_eq!(times, usize::from(fits), "{prefix:?} in {text:?}");
            }
        }
    }
}
