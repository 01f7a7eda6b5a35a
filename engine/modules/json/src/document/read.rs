//! Reading a document: one type that refers to a value in either form, packed or large.

use super::packed::{self, Run, Shape};
use super::tree::{Body, Container, Content, Large, Piece};
use crate::path::PathBudget;
use crate::path::{Node, Path, PathError, View, Visit};

/// A reference to a value in a document. Its methods for reading are those of [`Node`].
#[derive(Clone, Copy, Debug)]
pub struct ValueRef<'a>(pub(crate) Storage<'a>);

/// The two forms in which a value is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Storage<'a> {
    /// The bytes of exactly one packed value.
    Packed(&'a [u8]),
    /// A node of a tree.
    Large(&'a Large),
}

impl<'a> ValueRef<'a> {
    pub(crate) fn packed(bytes: &'a [u8]) -> Self {
        Self(Storage::Packed(bytes))
    }

    pub(crate) fn large(large: &'a Large) -> Self {
        Self(Storage::Large(large))
    }

    pub(crate) fn to_packed(self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.memory());
        self.pack(&mut bytes);
        bytes
    }

    pub(crate) fn pack(self, out: &mut Vec<u8>) {
        match self.0 {
            Storage::Packed(value) => out.extend_from_slice(value),
            Storage::Large(large) => large.pack(out),
        }
    }

    /// Returns the bytes of memory that the value takes.
    pub(crate) fn memory(self) -> usize {
        match self.0 {
            Storage::Packed(bytes) => bytes.len(),
            Storage::Large(large) => large.memory(),
        }
    }

    /// Returns true if both values are the same. The order of members does not count; `1` and `1.0` differ.
    pub(crate) fn equals(self, other: ValueRef<'_>) -> bool {
        // Each scalar has only one packed form, so equal values have equal lengths.
        if let (Storage::Packed(ours), Storage::Packed(theirs)) = (self.0, other.0)
            && ours.len() != theirs.len()
        {
            return false;
        }

        match (self.view(), other.view()) {
            (View::Array, View::Array) => {
                let mut pairs = self.children().zip(other.children());
                pairs.all(|(ours, theirs)| ours.1.equals(theirs.1))
                    && self.child_count() == other.child_count()
            }
            (View::Object, View::Object) => {
                let is_in_other = |(name, ours): (_, Self)| {
                    other
                        .member(name)
                        .is_some_and(|(_, theirs)| ours.equals(theirs))
                };
                self.children().all(is_in_other) && self.child_count() == other.child_count()
            }
            (ours, theirs) => ours == theirs,
        }
    }

    /// Returns the children from `position` on, without reading all those before it.
    pub(crate) fn children_from(self, position: usize) -> Children<'a> {
        let mut children = Children::of(self);
        let mut skipped = position;
        if let Some(container) = self.container() {
            let index = container.piece_at(position);
            children.pieces = container.pieces[index..].iter();
            skipped -= container.pieces[index].first;
        }
        children.by_ref().take(skipped).for_each(drop);
        children
    }

    fn container(self) -> Option<&'a Container> {
        match self.0 {
            Storage::Packed(_) => None,
            Storage::Large(large) => large.container(),
        }
    }
}

impl Path<'_> {
    /// Calls `visit` for each match in the document `root`, in the order of RFC 9535. A value can match more than once,
    /// and can lie inside another match, so the matches together can be far larger than the document.
    ///
    /// # Errors
    /// The path is computed, or exceeds a limit or `budget`; `visit` may have been called before that.
    pub fn select<'a>(
        &self,
        root: ValueRef<'a>,
        budget: &PathBudget,
        visit: Visit<'_, ValueRef<'a>>,
    ) -> Result<(), PathError> {
        // This method is not generic, so that other packages do not compile the evaluator again.
        self.select_in(root, budget, visit)
    }
}

impl<'a> Node<'a> for ValueRef<'a> {
    #[inline]
    fn view(self) -> View<'a> {
        match self.0 {
            Storage::Packed(bytes) => packed::view(bytes),
            Storage::Large(large) => match &large.content {
                Content::String(text) => View::String(text),
                Content::Container(container) if container.has_names => View::Object,
                Content::Container(_) => View::Array,
            },
        }
    }

    fn child_count(self) -> usize {
        match self.0 {
            Storage::Packed(bytes) => Run::of(bytes).count(),
            Storage::Large(large) => large.container().map_or(0, Container::len),
        }
    }

    fn member(self, name: &[u8]) -> Option<(usize, Self)> {
        let in_run = |bytes| {
            let (position, value) = Run::members(bytes).member(name)?;
            Some((position, Self::packed(value)))
        };
        if let Storage::Packed(bytes) = self.0 {
            if packed::shape(bytes) != Some(Shape::Object) {
                return None;
            }
            return in_run(packed::body(bytes));
        }

        let object = self.container().filter(|container| container.has_names)?;
        object.search_for(name, |piece| match &piece.body {
            Body::Packed(bytes) => {
                in_run(bytes).map(|(offset, value)| (piece.first + offset, value))
            }
            Body::Large(large) => {
                (packed::body(&large.name) == name).then(|| (piece.first, Self::large(large)))
            }
        })
    }

    fn element(self, position: usize) -> Option<Self> {
        let in_run = |bytes, position| {
            let entry = Run::elements(bytes).nth(position)?;
            Some(Self::packed(entry.value))
        };
        if let Storage::Packed(bytes) = self.0 {
            if packed::shape(bytes) != Some(Shape::Array) {
                return None;
            }
            return in_run(packed::body(bytes), position);
        }

        let array = self
            .container()
            .filter(|container| !container.has_names && position < container.len())?;
        let piece = &array.pieces[array.piece_at(position)];
        match &piece.body {
            Body::Packed(bytes) => in_run(bytes, position - piece.first),
            Body::Large(large) => Some(Self::large(large)),
        }
    }

    #[inline]
    fn children(self) -> impl Iterator<Item = (&'a [u8], Self)> {
        Children::of(self)
    }
}

/// The children of a value, each with its name. The elements of an array have empty names.
#[derive(Debug, Default)]
pub(crate) struct Children<'a> {
    /// The rest of the current run.
    run: Run<'a>,
    /// The pieces after that run.
    pieces: std::slice::Iter<'a, Piece>,
}

impl<'a> Children<'a> {
    #[inline]
    fn of(parent: ValueRef<'a>) -> Self {
        let mut children = Self::default();
        if let Storage::Packed(bytes) = parent.0 {
            children.run = Run::of(bytes);
        } else if let Some(container) = parent.container() {
            children.run.has_names = container.has_names;
            children.pieces = container.pieces.iter();
        }
        children
    }
}

impl<'a> Iterator for Children<'a> {
    type Item = (&'a [u8], ValueRef<'a>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.run.bytes.is_empty() {
            match &self.pieces.next()?.body {
                Body::Packed(bytes) => self.run.bytes = bytes,
                Body::Large(large) => {
                    return Some((packed::name_text(&large.name), ValueRef::large(large)));
                }
            }
        }
        let entry = self.run.next()?;
        Some((packed::name_text(entry.name), ValueRef::packed(entry.value)))
    }
}
