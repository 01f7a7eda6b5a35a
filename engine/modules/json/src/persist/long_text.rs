//! Loads a document from a long text, and frees the text as the document grows.
//!
//! Shape: a first pass finds the [`Outline`] of the text, which cuts its long containers into batches of entries. The batches are
//! then parsed from the last to the first, because a block of memory can shrink only at its end.
//! The first pass checks only the punctuation between the batches. All other bytes go through the parser.

use super::{INVALID_TEXT, parse};
use crate::document::packed::Run;
use crate::document::tree::{self, Body, Container, Content, Large, Piece};
use crate::document::{Document, LOADED_DEPTH_MAX, UniqueNames};
use crate::text;
use dovetail_seam::value_type::Damaged;
use std::ops::Range;

/// A batch ends with the entry that gives it this many bytes.
pub(super) const BATCH_BYTES: usize = 64 << 10;
/// The text gives its memory back in steps of this size.
const FREED_BYTES: usize = 1 << 20;

/// A long array or object.
struct Outline {
    has_names: bool,
    /// The number of containers around it.
    depth: usize,
    parts: Vec<Part>,
}

enum Part {
    /// Whole entries, with the commas between them.
    Batch(Range<usize>),
    /// One entry that is a long container. In an object, `name` includes the colon.
    Nested { name: Range<usize>, value: Outline },
}

/// Makes the document for `text`.
pub(super) fn load(text: Vec<u8>) -> Result<Document, Damaged> {
    let outline = (text.len() > BATCH_BYTES).then(|| outline_of(&text));
    let Some(outline) = outline.flatten() else {
        return Ok(Document::new(&parse(&text, 0)?));
    };

    let mut builder = Builder {
        text,
        has_equal_names: false,
    };
    let document = Document::of_tree(builder.build(&outline, &[])?);
    if builder.has_equal_names {
        // The parser has removed them only within each batch.
        return Ok(Document::new(&parse(&text::text_of(document.root()), 0)?));
    }
    Ok(document)
}

/// `None` unless `text` is one long container, without white space around its long parts.
fn outline_of(text: &[u8]) -> Option<Outline> {
    let (outline, end) = scan(text, 0, 0)?;
    (end == text.len() && !outline.parts.is_empty()).then_some(outline)
}

/// Scans the container that opens at `start`. Returns the offset behind it, and its outline, which has no parts if it is short.
fn scan(text: &[u8], start: usize, depth: usize) -> Option<(Outline, usize)> {
    let has_names = text[start] == b'{';
    let [opening, closing] = text::brackets(has_names);
    if text[start] != opening || depth == LOADED_DEPTH_MAX {
        return None;
    }

    let mut parts = Vec::new();
    // Where the open batch and the current entry begin.
    let (mut batch, mut entry) = (start + 1, start + 1);
    let mut nested = None;
    let mut at = start + 1;
    loop {
        let byte = *text.get(at)?;
        if byte == b',' || byte == closing {
            let is_last = byte == closing;
            if let Some(nested) = nested.take() {
                parts.extend((batch < entry).then(|| Part::Batch(batch..entry - 1)));
                parts.push(nested);
                batch = at + 1;
            } else if at - batch >= BATCH_BYTES || (is_last && !parts.is_empty()) {
                if text[batch..at].trim_ascii_start().is_empty() {
                    return None;
                }
                parts.push(Part::Batch(batch..at));
                batch = at + 1;
            }

            at += 1;
            entry = at;
            if is_last {
                break;
            }
        } else if nested.is_some() {
            return None;
        } else if byte == b'[' || byte == b'{' {
            let (value, end) = scan(text, at, depth + 1)?;
            let name = entry..at;
            nested = (!value.parts.is_empty()).then_some(Part::Nested { name, value });
            at = end;
        } else if byte == b'"' {
            at = end_of_string(text, at + 1)?;
        } else {
            at += 1;
        }
    }

    let outline = Outline {
        has_names,
        depth,
        parts,
    };
    Some((outline, at))
}

/// The offset behind the string whose characters begin at `at`.
fn end_of_string(text: &[u8], mut at: usize) -> Option<usize> {
    loop {
        at += memchr::memchr2(b'"', b'\\', text.get(at..)?)?;
        if text[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
}

struct Builder {
    /// The part of the text that is not parsed yet.
    text: Vec<u8>,
    has_equal_names: bool,
}

impl Builder {
    /// Makes the node for the container at the end of the text. `name` is packed.
    fn build(&mut self, outline: &Outline, name: &[u8]) -> Result<Large, Damaged> {
        let mut pieces = Vec::new();
        for part in outline.parts.iter().rev() {
            match part {
                Part::Batch(range) => {
                    let batch = self.parse_entries(outline, range.clone(), b"")?;
                    let first = pieces.len();
                    tree::cut(Run::of(&batch), &mut pieces);
                    pieces[first..].reverse();
                    self.free_from(range.start);
                }
                Part::Nested { name, value } => {
                    let stand_in = self.parse_entries(outline, name.clone(), b"null")?;
                    let name = Run::of(&stand_in).next().map_or(&[][..], |it| it.name);
                    let child = Box::new(self.build(value, name)?);
                    pieces.push(Piece::new(1, Body::Large(child)));
                }
            }
        }

        pieces.reverse();
        pieces.shrink_to_fit();
        self.has_equal_names |= outline.has_names && UniqueNames::may_repeat_in(&pieces);
        Ok(Large {
            name: name.into(),
            content: Content::Container(Container::of_pieces(pieces, outline.has_names)),
        })
    }

    /// Parses the bytes in `range`, and then `suffix`, as entries of `container`. Returns a packed container with at least one.
    fn parse_entries(
        &self,
        container: &Outline,
        range: Range<usize>,
        suffix: &[u8],
    ) -> Result<Vec<u8>, Damaged> {
        let [opening, closing] = text::brackets(container.has_names);
        let text = [&[opening], &self.text[range], suffix, &[closing]].concat();
        let packed = parse(&text, container.depth)?;
        if Run::of(&packed).bytes.is_empty() {
            return Err(INVALID_TEXT);
        }
        Ok(packed)
    }

    fn free_from(&mut self, offset: usize) {
        self.text.truncate(offset);
        self.text.shrink_to(offset.next_multiple_of(FREED_BYTES));
    }
}
