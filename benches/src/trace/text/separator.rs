//! Finds the separator of a table: the one that fits its first rows.

use anyhow::{Result, bail};

use super::excerpt::Excerpt;
use crate::parameters::Choice;
use crate::trace::numbers::decimal;
use crate::trace::rows::Text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Separator {
    pub(super) name: &'static str,
    pub(super) byte: u8,
}

impl Separator {
    pub(super) const COMMA: Self = Self::new("comma", b',');
    const fn new(name: &'static str, byte: u8) -> Self {
        Self { name, byte }
    }
}

impl Choice for Separator {
    const ALL: &[Self] = &[
        Self::COMMA,
        Self::new("tab", b'\t'),
        Self::new("semicolon", b';'),
        Self::new("pipe", b'|'),
        Self::new("space", b' '),
    ];

    fn name(self) -> &'static str {
        self.name
    }
}

/// The first rows of a table, as one separator splits them.
struct Candidate {
    separator: Separator,
    excerpt: Excerpt,
}

/// The separator of the text, or `None` if each line is one key. Fails if several separators fit equally well.
pub(super) fn find(text: &Text<'_>) -> Result<Option<Separator>> {
    let lines = Excerpt::of(text, None)?;
    let mut candidates = Vec::new();
    let mut failure = None;
    for &separator in Separator::ALL {
        if !lines.most_rows(|row| row.cells[0].contains(char::from(separator.byte))) {
            continue;
        }
        match Excerpt::of(text, Some(separator)) {
            Ok(excerpt) if excerpt.width > 1 => candidates.push(Candidate { separator, excerpt }),
            Ok(_) => {}
            Err(error) => failure = failure.or(Some(error)),
        }
    }

    // The strongest evidence comes first.
    if candidates.iter().any(|one| one.excerpt.is_known()) {
        candidates.retain(|one| one.excerpt.is_known());
    } else if lines.begins_with_name_of_keys() {
        return Ok(None);
    } else if let Some(error) = failure {
        return Err(error);
    }
    let mut candidates: Vec<_> = candidates.iter().collect();
    let rivals = candidates.clone();
    prefer(&mut candidates, |one| {
        !rivals.iter().any(|rival| rival.explains(one))
    });
    prefer(&mut candidates, |one| one.excerpt.fits_all_rows());
    prefer(&mut candidates, |one| one.excerpt.has_header());

    match candidates[..] {
        [] => Ok(None),
        [only] => Ok(Some(only.separator)),
        [first, second, ..] => {
            let (first, second) = (first.separator.name, second.separator.name);
            bail!(
                "its columns may be separated by {first}s or by {second}s: pass separator={first} or separator={second}, or \
                 format=txt if each line is one key"
            )
        }
    }
}

/// Keeps the candidates that pass a test, unless none does.
fn prefer(candidates: &mut Vec<&Candidate>, is_better: impl Fn(&Candidate) -> bool) {
    if candidates.iter().any(|one| is_better(one)) {
        candidates.retain(|one| is_better(one));
    }
}

impl Candidate {
    /// Whether this reading shows that the separator of `other` only occurs in values, or as padding around them.
    fn explains(&self, other: &Self) -> bool {
        let is_value = |cell: &str| match (self.separator.byte, other.separator.byte) {
            // Tabs are the choice of those whose values have other separators.
            (b'\t', _) => true,
            (b';', b',') => decimal(cell.as_bytes()).is_some(),
            (_, b' ') => is_date_and_time(cell),
            _ => false,
        };
        let mut cells = self.excerpt.settled_cells();
        let has_only_values =
            cells.all(|cell| !cell.contains(char::from(other.separator.byte)) || is_value(cell));
        let breaks_quotes = |one: &Self| one.excerpt.settled_cells().any(|cell| cell.contains('"'));

        self.separator != other.separator
            && (has_only_values || breaks_quotes(other) && !breaks_quotes(self))
    }
}

/// Whether this is a cell such as `2027-01-05 14:30:00` or `1/5/2027 2:30 PM`.
fn is_date_and_time(cell: &str) -> bool {
    let is_part = |letter: char| letter.is_ascii_digit() || "-/.:+ AMPUTCZ".contains(letter);
    cell.contains(':') && cell.chars().all(is_part)
}
