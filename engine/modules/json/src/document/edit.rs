//! Changing a document: a command lists all its edits, and one pass over the document applies them.
//!
//! All locations refer to the document as it was before the first edit. So no edit shifts the place of another, and
//! a command can check everything before anything is changed. Applying edits cannot fail.

use super::packed::{self, Run, Shape};
use super::read::ValueRef;
use super::tree::{self, Body, Container, Content, Large, PACKED_MAX, Piece};
use std::borrow::Cow;

#[derive(Debug)]
pub(crate) struct Edit<'e> {
    /// The position of one child for each level, from the root down. Empty for the root.
    pub(crate) location: Vec<usize>,
    pub(crate) action: Action<'e>,
}

/// The kinds of edits. Edits inside a value that is replaced or removed have no effect.
#[derive(Debug)]
pub(crate) enum Action<'e> {
    /// Replaces the value by this packed value. Of several such edits at one location the last counts.
    Set(Cow<'e, [u8]>),
    /// Appends this UTF-8 to the string.
    Extend(&'e [u8]),
    /// Inserts this run of entries before the child; a position at or beyond the end appends them. An object only gets
    /// members at its end, with names that it does not have.
    Insert(Cow<'e, [u8]>),
    /// Removes this many children, beginning with the one at the location.
    Remove(usize),
}

impl<'e> Edit<'e> {
    /// The position for an [`Action::Insert`] at the end of a container.
    pub(crate) const END: usize = usize::MAX;

    /// Makes an edit at the child `position` of the container at `parent`.
    pub(crate) fn below(parent: &[usize], position: usize, action: Action<'e>) -> Self {
        let location = [parent, &[position]].concat();
        Self { location, action }
    }

    /// Returns true if the edit changes the list of children of the parent, not the value at its location.
    pub(crate) fn is_for_parent(&self) -> bool {
        matches!(self.action, Action::Insert(_) | Action::Remove(_))
    }
}

/// Puts `edits` into the order of the document, which the functions that apply them need.
pub(crate) fn sort(edits: &mut [Edit<'_>]) {
    edits.sort_by(|one, other| {
        let by_kind = other.is_for_parent().cmp(&one.is_for_parent());
        one.location.cmp(&other.location).then(by_kind)
    });
}

/// Returns the new value if one of the sorted `edits` replaces the value at the level `depth`.
pub(crate) fn replacement<'e>(edits: &'e [Edit<'_>], depth: usize) -> Option<&'e [u8]> {
    let own = edits.iter().take_while(|edit| edit.location.len() == depth);
    match &own.last()?.action {
        Action::Set(value) => Some(value),
        _ => None,
    }
}

/// Applies the edits of a string to its UTF-8.
fn extend(text: &mut Vec<u8>, edits: &[Edit<'_>]) {
    for edit in edits {
        if let Action::Extend(more) = edit.action {
            if text.capacity() - text.len() < more.len() {
                text.reserve_exact(more.len() + text.len() / 8);
            }
            text.extend_from_slice(more);
        }
    }
}

/// Appends to `out` the packed `value` with the sorted `edits` applied. The locations of all edits begin with that
/// of the value, which has the length `depth`.
pub(crate) fn rewrite(value: &[u8], edits: &[Edit<'_>], depth: usize, out: &mut Vec<u8>) {
    if let Some(new) = replacement(edits, depth) {
        return out.extend_from_slice(new);
    }
    match packed::shape(value) {
        None => out.extend_from_slice(value),
        Some(Shape::Plain | Shape::Special) => {
            let mut text = packed::body(value).to_vec();
            extend(&mut text, edits);
            packed::push_string(out, &text);
        }
        Some(shape) => {
            let start = packed::open(out);
            Level::new(depth).rewrite_run(Run::of(value), 0, edits, out);
            packed::close(out, start, shape);
        }
    }
}

/// Applies the sorted `edits` to the node `large`, whose location has the length `depth`. Returns the packed value
/// that takes its place if it is replaced or has become small. Nodes that are cut out are moved to `garbage`.
pub(super) fn edit_large<'e>(
    large: &mut Large,
    edits: &'e [Edit<'_>],
    depth: usize,
    garbage: &mut Vec<Piece>,
) -> Option<Cow<'e, [u8]>> {
    if let Some(new) = replacement(edits, depth) {
        return Some(Cow::Borrowed(new));
    }

    match &mut large.content {
        Content::String(text) => extend(text, edits),
        Content::Container(container) => {
            Level::new(depth).edit_container(container, edits, garbage);
            // Half of the limit, so that a value near the limit does not change its form with each edit.
            if container.piece_memory <= PACKED_MAX / 2 {
                return Some(Cow::Owned(ValueRef::large(large).to_packed()));
            }
        }
    }
    None
}

/// Applies edits to the children of one container, in one pass from the first child to the last.
struct Level {
    /// The length of the location of the container: the index of a child's position in the location of an edit.
    depth: usize,
    /// The position after the last child that the edits so far remove.
    removed_until: usize,
}

impl Level {
    fn new(depth: usize) -> Self {
        Self {
            depth,
            removed_until: 0,
        }
    }

    /// Performs the insertions and notes the removals among `edits`, which all are at or below one child. Returns the
    /// other edits: those that change this child.
    fn arrive<'a, 'e>(&mut self, edits: &'a [Edit<'e>], out: &mut Vec<u8>) -> &'a [Edit<'e>] {
        for (index, edit) in edits.iter().enumerate() {
            match (&edit.location[self.depth..], &edit.action) {
                ([_], Action::Insert(entries)) => out.extend_from_slice(entries),
                ([position], Action::Remove(count)) => {
                    self.removed_until = self.removed_until.max(position + count);
                }
                _ => return &edits[index..],
            }
        }
        &[]
    }

    /// Appends to `out` the entries of `run` with `edits` applied. The first entry has the position `position`.
    fn rewrite_run(
        &mut self,
        mut run: Run<'_>,
        mut position: usize,
        edits: &[Edit<'_>],
        out: &mut Vec<u8>,
    ) {
        let depth = self.depth;
        for group in edits.chunk_by(|one, other| one.location[depth] == other.location[depth]) {
            let target = group[0].location[depth];
            self.copy_entries(&mut run, position, target, out);
            position = target;

            // `arrive` writes the insertions before this entry, notes removals in `removed_until`,
            // and returns the edits that change the entry itself.
            let inner = self.arrive(group, out);
            if !inner.is_empty()
                && target >= self.removed_until
                && let Some(entry) = run.next()
            {
                out.extend_from_slice(entry.name);
                rewrite(entry.value, inner, depth + 1, out);
                position += 1;
            }
        }

        self.copy_entries(&mut run, position, Edit::END, out);
    }

    /// Takes the entries at the positions `from..to` from `run`, and appends to `out` those that are not removed.
    fn copy_entries(&self, run: &mut Run<'_>, from: usize, to: usize, out: &mut Vec<u8>) {
        let kept_from = self.removed_until.clamp(from, to);
        run.advance(kept_from - from);
        out.extend_from_slice(run.advance(to - kept_from));
    }

    /// Applies `edits` to the pieces of `container` that they concern.
    fn edit_container(
        &mut self,
        container: &mut Container,
        mut edits: &[Edit<'_>],
        garbage: &mut Vec<Piece>,
    ) {
        let depth = self.depth;
        let last_position = |edit: &Edit<'_>| match (&edit.location[depth..], &edit.action) {
            ([position], Action::Remove(count @ 1..)) => position + count - 1,
            (below, _) => below[0],
        };
        let Some(last) = edits.iter().map(last_position).max() else {
            return;
        };
        let from = container.piece_at(edits[0].location[depth]);
        let to = container.piece_at(last) + 1;

        // A piece is a run of consecutive entries. A long object also has an index from the hashes
        // of its names to the labels of the pieces; `postings` lists those pairs for one piece.
        let mut new = Vec::new();
        let mut old_names = Vec::new();
        let mut new_names = Vec::new();
        for index in from..to {
            let piece = std::mem::take(&mut container.pieces[index]);
            let end = piece.first + piece.count;
            let is_own = |edit: &Edit<'_>| edit.location[depth] < end || index + 1 == to;
            let own;
            (own, edits) = edits.split_at(edits.partition_point(is_own));
            if own.is_empty() && self.removed_until <= piece.first {
                new.push(piece);
                continue;
            }

            // Most edits keep the names of the piece. Then the names need no hashing, unless the piece is split.
            let changes_list =
                |edit: &Edit<'_>| edit.is_for_parent() && edit.location.len() == depth + 1;
            let keeps_names = self.removed_until <= piece.first && !own.iter().any(changes_list);
            if container.index.is_some() && !keeps_names {
                piece.postings(&mut old_names);
            }

            let label = piece.label;
            let begin = new.len();
            container.piece_memory -= piece.body.memory();
            self.edit_piece(piece, container.has_names, own, &mut new, garbage);
            let new_pieces = &mut new[begin..];
            tree::set_labels(new_pieces, label);
            container.piece_memory += new_pieces
                .iter()
                .map(|piece| piece.body.memory())
                .sum::<usize>();

            if let Some(names) = &mut container.index
                && (!keeps_names || new_pieces.len() > 1)
            {
                for piece in &*new_pieces {
                    piece.postings(&mut new_names);
                }
                if keeps_names {
                    old_names.extend(new_names.iter().map(|(hash, _)| (*hash, label)));
                }
                names.update(&old_names, &new_names);
                old_names.clear();
                new_names.clear();
            }
        }

        // Put the new pieces in, and correct the position of the first entry in all later pieces.
        let intact = from + new.len();
        container.pieces.splice(from..to, new);
        if container.pieces.len() < container.pieces.capacity() / 4 {
            container.pieces.shrink_to_fit();
        }
        container.renumber(from, intact);
        container.index_if_long();
    }

    /// Applies `edits` to `piece`, and appends the pieces that it becomes to `new`.
    fn edit_piece(
        &mut self,
        mut piece: Piece,
        has_names: bool,
        edits: &[Edit<'_>],
        new: &mut Vec<Piece>,
        garbage: &mut Vec<Piece>,
    ) {
        // `removed_until` is the position after the last removed entry: the whole piece is removed.
        if edits.is_empty() && self.removed_until >= piece.first + piece.count {
            garbage.push(piece);
            return;
        }

        let mut out = Vec::new();
        match &mut piece.body {
            Body::Packed(bytes) => {
                out.reserve(bytes.len() + 64);
                self.rewrite_run(Run { bytes, has_names }, piece.first, edits, &mut out);
            }
            Body::Large(large) => {
                // The piece is one large child. `arrive` performs the insertions before it and
                // notes removals. The child is then removed, replaced by a packed value, or kept.
                let is_own = |edit: &Edit<'_>| edit.location[self.depth] == piece.first;
                let (own, after) = edits.split_at(edits.partition_point(is_own));
                let inner = self.arrive(own, &mut out);
                if piece.first < self.removed_until {
                    garbage.push(piece);
                } else if let Some(value) = edit_large(large, inner, self.depth + 1, garbage) {
                    out.extend_from_slice(&large.name);
                    out.extend_from_slice(&value);
                    garbage.push(piece);
                } else {
                    let bytes = &std::mem::take(&mut out);
                    tree::cut(Run { bytes, has_names }, new);
                    new.push(piece);
                }
                // The remaining edits come after this child, such as an append.
                self.arrive(after, &mut out);
            }
        }

        let bytes = &out;
        tree::cut(Run { bytes, has_names }, new);
    }
}
