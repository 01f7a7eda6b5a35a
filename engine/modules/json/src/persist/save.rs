//! Saves a document as its text. A long document is printed in parts, so that its text is never whole in memory.
//!
//! A snapshot has the length of a string before its bytes. So the parts go over the document twice: first they only
//! count the bytes of the text, then they write them.

use super::walk::{Token, Walk};
use crate::document::tree::Large;
use crate::document::{Document, Storage};
use crate::text;
use dovetail_seam::value_type::{ItemWriter, Position, ValueType, WHOLE_TEXT_BYTES_MAX};

/// A part usually ends when it has printed this many bytes.
const PART_BYTES: usize = 32 << 10;
/// The second number of a position during the pass that writes. Before that, it is the count of bytes so far.
const WRITING: usize = usize::MAX;

/// Saves the part of `document` that begins at `from`, and returns the position of the next part.
pub(super) fn save(
    document: &Document,
    from: Position,
    out: &mut dyn ItemWriter,
) -> Option<Position> {
    let is_in_parts = from != Position::START || (out.is_sliced() && document.is_long());
    let root = match document.root().0 {
        Storage::Large(root) if is_in_parts => root,
        Storage::Large(root) if document.memory() > WHOLE_TEXT_BYTES_MAX => {
            out.produced_text(&|take| print_in_parts(root, take));
            return None;
        }
        _ => {
            out.text(&text::text_of(document.root()));
            return None;
        }
    };

    // The length of the text precedes it, so a first pass counts the bytes and a second writes them.
    let Position(offset, counted) = from;
    let mut text = Vec::new();
    let next = print_part(&mut Walk::from(root, offset), &mut text);
    match (counted, next) {
        (WRITING, _) => {
            out.text_part(&text);
            next.map(|offset| Position(offset, WRITING))
        }
        (_, Some(offset)) => Some(Position(offset, counted + text.len())),
        (_, None) => {
            out.begin_text(counted + text.len());
            Some(Position(0, WRITING))
        }
    }
}

/// Passes the whole text to `take`, part by part.
fn print_in_parts(root: &Large, take: &mut dyn FnMut(&[u8])) {
    let mut walk = Walk::from(root, 0);
    let mut text = Vec::new();
    while !walk.is_finished() {
        text.clear();
        print_part(&mut walk, &mut text);
        take(&text);
    }
}

/// Prints the next part of the text, and returns the offset of the one after it.
fn print_part(walk: &mut Walk<'_>, out: &mut Vec<u8>) -> Option<usize> {
    let delimiters = |large: &Large| {
        large
            .container()
            .map_or([b'"'; 2], |container| text::brackets(container.has_names))
    };

    let part_bytes = walk.part_bytes(PART_BYTES);
    while out.len() < part_bytes {
        let token = walk.next()?;
        if let Token::Open { position: 1.., .. } | Token::Entries { position: 1.., .. } = token {
            out.push(b',');
        }
        match token {
            Token::Open { large, .. } => {
                text::print_name(&large.name, out);
                out.push(delimiters(large)[0]);
            }
            Token::Entries { run, .. } => text::print_run(run, out),
            Token::Characters(characters) => text::print_string_part(characters, out),
            Token::Close(large) => out.push(delimiters(large)[1]),
        }
    }
    (!walk.is_finished()).then_some(walk.offset)
}
