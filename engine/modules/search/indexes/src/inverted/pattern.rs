//! Prefix, suffix, wildcard and fuzzy matching: decides whether a pattern selects a term.

use dovetail_seam::index::Pattern;

/// The largest distance of a fuzzy pattern.
const MAX_DISTANCE: usize = 4;

/// The result of matching a term against a pattern.
#[derive(Debug)]
pub(super) enum Verdict<'w> {
    Yes,
    No,
    /// Not this term, and no later one that begins with its `shared` part, until this `letter` follows that part.
    NoneUntil {
        shared: &'w [u8],
        letter: Option<u32>,
    },
}

/// Sets `next` to the first bytes that a [`Verdict::NoneUntil`] does not rule out. `None` if there are none.
pub(super) fn write_next(shared: &[u8], letter: Option<u32>, next: &mut Vec<u8>) -> Option<()> {
    next.clear();
    if let Some(letter) = letter {
        next.extend_from_slice(shared);
        next.extend(bytes_of(letter));
    } else {
        let last = shared.iter().rposition(|&byte| byte < u8::MAX)?;
        next.extend_from_slice(&shared[..=last]);
        next[last] += 1;
    }
    Some(())
}

/// The bytes of one of [`letters`].
fn bytes_of(letter: u32) -> impl Iterator<Item = u8> {
    let unused = (letter.leading_zeros() / 8).min(3);
    letter.to_be_bytes().into_iter().skip(unused as usize)
}

/// A number with the order of [`bytes_of`].
fn order_of(letter: u32) -> (u32, u32) {
    (letter << (letter.leading_zeros() / 8 * 8).min(24), letter)
}

/// A pattern that is prepared for many terms.
#[derive(Debug)]
pub(super) struct Matcher<'p> {
    pattern: &'p Pattern,
    /// The characters of a fuzzy pattern.
    letters: Vec<u32>,
}

/// A test of whether `pattern` selects a term, for terms that are in no index.
pub fn selector(pattern: &Pattern) -> impl Fn(&[u8]) -> bool {
    let matcher = Matcher::new(pattern);
    move |term| matches!(matcher.classify(term), Verdict::Yes)
}

/// The first character. Its first byte decides its length, also in text that is not UTF-8.
fn first_letter(text: &[u8]) -> &[u8] {
    let ones = text.first().map_or(0, |byte| byte.leading_ones() as usize);
    &text[..ones.clamp(1, 4).min(text.len())]
}

/// A number for each character, and how many bytes follow it.
fn letters(mut text: &[u8]) -> impl Iterator<Item = (u32, usize)> {
    std::iter::from_fn(move || {
        let letter = first_letter(text);
        text = &text[letter.len()..];
        let number = letter.iter().map(|&byte| u32::from(byte));
        Some((number.reduce(|high, low| high << 8 | low)?, text.len()))
    })
}

impl<'p> Matcher<'p> {
    pub(super) fn new(pattern: &'p Pattern) -> Self {
        let letters = match pattern {
            Pattern::Fuzzy(text, _) => letters(text).map(|(letter, _)| letter).collect(),
            _ => Vec::new(),
        };
        Self { pattern, letters }
    }

    /// All selected terms begin with these bytes.
    pub(super) fn prefix(&self) -> &'p [u8] {
        match self.pattern {
            Pattern::Exact(text) | Pattern::Prefix(text) => text,
            Pattern::Wildcard(text) => {
                &text[..memchr::memchr3(b'*', b'?', b'\\', text).unwrap_or(text.len())]
            }
            Pattern::Suffix(_) | Pattern::Infix(_) | Pattern::Fuzzy(..) => &[],
        }
    }

    /// About the steps for fetching a term and judging it.
    pub(super) fn steps(&self, term: &[u8]) -> u64 {
        let work = match self.pattern {
            Pattern::Wildcard(text) => term.len() * (2 + text.len().min(128) / 16),
            Pattern::Fuzzy(_, distance) => 4 * usize::from(*distance) * term.len(),
            _ => term.len(),
        };
        4 + work as u64 / 4
    }

    pub(super) fn classify<'w>(&self, term: &'w [u8]) -> Verdict<'w> {
        let is_selected = match self.pattern {
            Pattern::Exact(text) => term == text,
            Pattern::Prefix(text) => term.starts_with(text),
            Pattern::Suffix(text) => term.ends_with(text),
            Pattern::Infix(text) => {
                text.len() <= term.len() && memchr::memmem::find(term, text).is_some()
            }
            Pattern::Wildcard(text) => fits_wildcard(text, term),
            Pattern::Fuzzy(_, distance) => return classify_fuzzy(&self.letters, *distance, term),
        };
        if is_selected {
            Verdict::Yes
        } else {
            Verdict::No
        }
    }
}

/// Whether `term` matches a wildcard pattern: `*` stands for any text, `?` for one character, and
/// `\` escapes. After a mismatch, the last star takes one more character.
fn fits_wildcard(mut pattern: &[u8], mut term: &[u8]) -> bool {
    // The pattern after the last star, and the rest of the term at which it was tried.
    let mut retry = None;
    loop {
        (pattern, term) = match (pattern, term) {
            ([], []) | ([b'*'], _) => return true,
            ([b'*', rest @ ..], _) => *retry.insert((rest, term)),
            (_, []) => return false,
            ([b'?', rest @ ..], _) => (rest, &term[first_letter(term).len()..]),
            ([b'\\', plain, rest @ ..], [byte, tail @ ..]) if plain == byte => (rest, tail),
            ([plain, rest @ ..], [byte, tail @ ..])
                if plain == byte && (*plain != b'\\' || rest.is_empty()) =>
            {
                (rest, tail)
            }
            _ => match retry {
                Some((rest, tried)) => *retry.insert((rest, &tried[first_letter(tried).len()..])),
                None => return false,
            },
        };
    }
}

/// Decides whether `term` is within the Levenshtein `distance` of `pattern`. Computes the table row
/// by row, but only the cells within `distance` of its diagonal.
fn classify_fuzzy<'w>(pattern: &[u32], distance: u8, term: &'w [u8]) -> Verdict<'w> {
    const FAR: usize = usize::MAX / 2;
    let distance = usize::from(distance).min(MAX_DISTANCE);
    // After `read` characters of the term, `row[cell]` is their distance to the first
    // `read + cell - distance` characters of the pattern.
    let length = |read: usize, cell: usize| {
        let length = (read + cell).checked_sub(distance);
        length.filter(|&length| length <= pattern.len() && cell <= 2 * distance)
    };
    let mut row: [usize; 2 * MAX_DISTANCE + 2] =
        std::array::from_fn(|cell| length(0, cell).unwrap_or(FAR));

    let mut read: usize = 0;
    let mut shared: &[u8] = &[];
    for (letter, left) in letters(term) {
        read += 1;
        let mut before = FAR;
        let mut least = FAR;
        for cell in 0..=2 * distance {
            before = match length(read, cell) {
                None => FAR,
                Some(0) => read,
                Some(length) => {
                    let replaced = row[cell] + usize::from(pattern[length - 1] != letter);
                    replaced.min(row[cell + 1] + 1).min(before + 1)
                }
            };
            row[cell] = before;
            least = least.min(before);
        }

        // The last character may be cut off, and is then the beginning of other characters.
        if least > distance && left > 0 {
            // Only a letter that the row compares with could do better than this one, as in a Levenshtein automaton.
            let compared = pattern
                .iter()
                .take(read + distance)
                .skip(read.saturating_sub(distance + 1));
            let later = compared
                .copied()
                .filter(|other| order_of(*other) > order_of(letter));
            let letter = later.min_by_key(|other| order_of(*other));
            return Verdict::NoneUntil { shared, letter };
        }
        shared = &term[..term.len() - left];
    }

    let whole = (pattern.len() + distance).checked_sub(read);
    match whole.and_then(|cell| row.get(cell)) {
        Some(&found) if found <= distance => Verdict::Yes,
        _ => Verdict::No,
    }
}
