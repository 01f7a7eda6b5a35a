//! A walk over a large document in steps of bounded size, which can be interrupted and resumed.
//!
//! An *offset* is a number that says how far the walk has come: the memory of all that lies behind it. Each node knows
//! the memory of its descendants, so a walk finds an offset again without entering the nodes before it.

use crate::document::packed::Run;
use crate::document::tree::{Body, Content, Large};

/// The most bytes of a large string in one step.
const STRING_STEP_BYTES: usize = 16 << 10;
/// A part has at least this many bytes for each step that it took to find its beginning.
const BYTES_PER_SKIPPED_STEP: usize = 4;

/// One step of a [`Walk`]. `position` is that of the first entry in its container.
#[derive(Debug)]
pub(super) enum Token<'a> {
    /// A large string or container begins.
    Open { large: &'a Large, position: usize },
    /// Some small entries of the open container.
    Entries { run: Run<'a>, position: usize },
    /// Some whole characters of the open string.
    Characters(&'a [u8]),
    /// The open string or container ends.
    Close(&'a Large),
}

/// A node that the walk has entered and not left.
#[derive(Debug)]
pub(super) struct OpenNode<'a> {
    pub(super) large: &'a Large,
    pub(super) position: usize,
    /// The index of the next piece of a container, or of the next byte of a string.
    next: usize,
    /// The value that [`Walk::offset`] has when the walk has left this node.
    end: usize,
}

/// An iterator over the [`Token`]s of a tree.
#[derive(Debug)]
pub(super) struct Walk<'a> {
    /// The root, until it is opened.
    root: Option<&'a Large>,
    /// The open nodes, from the root down.
    pub(super) open: Vec<OpenNode<'a>>,
    /// The current offset: 0 at the beginning, and higher after each step.
    pub(super) offset: usize,
    /// The number of steps that it took to find the first offset.
    skipped: usize,
}

impl<'a> Walk<'a> {
    /// Begins a walk at `offset`, which is 0 or an offset of an earlier walk over the unchanged tree.
    pub(super) fn from(root: &'a Large, offset: usize) -> Self {
        let mut walk = Self {
            root: Some(root),
            open: Vec::new(),
            offset: 0,
            skipped: 0,
        };
        while walk.offset < offset && walk.next().is_some() {
            walk.skipped += 1;
            if walk.open.last().is_some_and(|node| node.end <= offset) {
                walk.leave();
            }
        }
        walk
    }

    /// The size of the part that begins here. Far into a wide container it exceeds `usual`, or the searches for the
    /// beginnings would take quadratic time.
    pub(super) fn part_bytes(&self, usual: usize) -> usize {
        usual.max(self.skipped * BYTES_PER_SKIPPED_STEP)
    }

    /// Skips the rest of the innermost open node, and its [`Token::Close`].
    pub(super) fn leave(&mut self) {
        if let Some(node) = self.open.pop() {
            self.offset = node.end;
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.root.is_none() && self.open.is_empty()
    }

    fn enter(&mut self, large: &'a Large, position: usize) -> Token<'a> {
        self.open.push(OpenNode {
            large,
            position,
            next: 0,
            end: self.offset + large.memory(),
        });
        self.offset += 1;
        Token::Open { large, position }
    }
}

impl<'a> Iterator for Walk<'a> {
    type Item = Token<'a>;

    fn next(&mut self) -> Option<Token<'a>> {
        if let Some(root) = self.root.take() {
            return Some(self.enter(root, 0));
        }

        let node = self.open.last_mut()?;
        let large = node.large;
        match &large.content {
            Content::String(text) if node.next < text.len() => {
                let rest = &text[node.next..];
                // A step must not end inside a UTF-8 character.
                let begins_character = |index: &usize| rest[*index] & 0xc0 != 0x80;
                let len = (STRING_STEP_BYTES..rest.len()).find(begins_character);
                let characters = &rest[..len.unwrap_or(rest.len())];
                node.next += characters.len();
                self.offset += characters.len();
                Some(Token::Characters(characters))
            }
            Content::Container(container) if node.next < container.pieces.len() => {
                let piece = &container.pieces[node.next];
                let has_names = container.has_names;
                node.next += 1;
                let position = piece.first;
                Some(match &piece.body {
                    Body::Large(child) => self.enter(child, position),
                    Body::Packed(bytes) => {
                        self.offset += piece.body.memory();
                        let run = Run { bytes, has_names };
                        Token::Entries { run, position }
                    }
                })
            }
            _ => {
                self.leave();
                Some(Token::Close(large))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Walk;
    use crate::document::{Document, LOADED_DEPTH_MAX, Storage};
    use crate::text;

    #[test]
    fn the_searches_for_all_parts_of_a_wide_array_take_linear_time() {
        let element = format!("\"{}\"", "x".repeat(1000));
        let json = format!("[{}]", vec![element; 4000].join(","));
        let document = Document::new(&text::parse(&json, LOADED_DEPTH_MAX).unwrap().bytes);
        let Storage::Large(root) = document.root().0 else {
            panic!("the array is packed");
        };

        let mut walk = Walk::from(root, 0);
        let mut skipped = 0;
        loop {
            let end = walk.offset + walk.part_bytes(1);
            while walk.offset < end && walk.next().is_some() {}
            if walk.is_finished() {
                break;
            }
            walk = Walk::from(root, walk.offset);
            skipped += walk.skipped;
        }

        assert!((1..root.memory() / 3).contains(&skipped), "{skipped} steps");
    }
}
